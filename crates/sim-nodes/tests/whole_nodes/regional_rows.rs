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
