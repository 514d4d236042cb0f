//! REGIONAL BY ROW tables without their primary region.

use meridian_sim_nodes::{AMERICA, ASIA, EUROPE, GlobeOptions, globe};

#[test]
fn regions_go_on_with_their_rows_while_the_primary_one_is_cut_off() {
    super::listen();
    globe(1, GlobeOptions::default(), |g| {
        let america = g.connect(AMERICA, "defaultdb")?;
        let regions = format!("PRIMARY REGION \"{AMERICA}\" REGIONS \"{EUROPE}\", \"{ASIA}\"");
        g.run(&america, &format!("CREATE DATABASE shop {regions}"))?;
        let europe = g.connect(EUROPE, "shop")?;
        g.run(
            &europe,
            "CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), mail text UNIQUE, v int)
             LOCALITY REGIONAL BY ROW",
        )?;
        g.run(
            &europe,
            &format!(
                "INSERT INTO t (mail, v, meridian_region) VALUES ('e', 1, '{EUROPE}'), ('a', 2, '{ASIA}')"
            ),
        )?;
        g.settle()?;
        g.cut_off(AMERICA);
        g.pass(15_000);
        for (sql, answer) in [
            ("UPDATE t SET v = v + 10 WHERE mail = 'e' RETURNING v", "11"),
            ("INSERT INTO t (v) VALUES (3) RETURNING v", "3"),
            ("SELECT sum(v) FROM t WHERE meridian_region = gateway_region()", "14"),
            ("SELECT v FROM t WHERE mail = 'a'", "2"),
        ] {
            assert_eq!(g.run(&europe, sql)?.rows, [[answer]], "{sql}");
        }
        // A value of the client's choice has its claim in America.
        let chosen = g.send(&europe, "INSERT INTO t (mail) VALUES ('a')");
        g.pass(1_000);
        assert!(!g.is_done(&chosen));
        g.heal();
        assert!(g.receive(chosen).is_err_and(|error| error.starts_with("23505")));
        Ok(())
    })
    .unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn a_locking_scan_finds_a_row_that_moves_while_it_waits() {
    super::listen();
    globe(1, GlobeOptions { nodes_per_region: 1, ..GlobeOptions::default() }, |g| {
        let admin = g.connect(AMERICA, "defaultdb")?;
        let regions = format!("PRIMARY REGION \"{AMERICA}\" REGIONS \"{EUROPE}\"");
        g.run(&admin, &format!("CREATE DATABASE shop {regions}"))?;
        let (mover, scanner) = (g.connect(AMERICA, "shop")?, g.connect(EUROPE, "shop")?);
        g.run(&mover, "CREATE TABLE t (id int PRIMARY KEY, k int, v int) LOCALITY REGIONAL BY ROW")?;
        g.run(&mover, "CREATE INDEX ON t (k)")?;
        g.run(&mover, "INSERT INTO t VALUES (1, 1, 0)")?;
        let mut targets = [EUROPE, AMERICA].into_iter().cycle();
        for level in ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"] {
            // An odd number of scans lets each meet both directions.
            for scan in [
                "SELECT v FROM t WHERE id > 0 FOR UPDATE",
                "SELECT v FROM t WHERE k > 0 ORDER BY k LIMIT 1 FOR UPDATE",
                "SELECT id FROM t WHERE k = 1 LIMIT 1 FOR SHARE",
                "UPDATE t SET v = v + 1 WHERE k = 1",
                "UPDATE t SET v = v + 1 WHERE v >= 0",
            ] {
                g.run(&mover, "BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE")?;
                g.run(&scanner, &format!("BEGIN ISOLATION LEVEL {level}"))?;
                let waiting = g.send(&scanner, scan);
                g.pass(400);
                assert!(!g.is_done(&waiting), "{level}: {scan}");
                let to = targets.next().expect("a cycle has no end");
                g.run(&mover, &format!("UPDATE t SET meridian_region = '{to}' WHERE id = 1; COMMIT"))?;
                assert_eq!(g.receive(waiting)?.count, 1, "{level}: {scan}");
                g.run(&scanner, "COMMIT")?;
            }
        }
        assert_eq!(g.run(&mover, "SELECT v FROM t")?.text(), "6");
        Ok(())
    })
    .unwrap_or_else(|found| panic!("{found}"));
}
