//! Schema changes between far regions, and regions that stand alone. All times are virtual.

use meridian_sim_nodes::{
    AMERICA, ASIA, EUROPE, Globe, GlobeOptions, Planted, Sql, change_after_a_return, change_that_fails, globe,
};

use super::listen;

/// The round trips from America to Europe and to Asia, and from Europe to Asia.
const NEAR: u64 = 86;
const FAR: u64 = 155;
const FARTHEST: u64 = 222;

fn script(nodes_per_region: u32, script: fn(&mut Globe) -> Result<(), String>) {
    listen();
    let options = GlobeOptions { nodes_per_region, ..GlobeOptions::default() };
    globe(1, options, script).unwrap_or_else(|violation| panic!("{violation}"));
}

fn fails(globe: &mut Globe, session: &Sql, sql: &str, says: &str) -> Result<(), String> {
    match globe.run(session, sql) {
        Err(error) if error.contains(says) => Ok(()),
        other => Err(format!("{sql} should fail with {says}: {other:?}")),
    }
}

/// Fails if the statements take a round trip more than `limit`.
fn takes(globe: &mut Globe, session: &Sql, statements: &[&str], limit: u64) -> Result<(), String> {
    let times: Vec<u64> =
        statements.iter().map(|sql| Ok(globe.run(session, sql)?.millis)).collect::<Result<_, String>>()?;
    if times.iter().sum::<u64>() < limit + NEAR {
        Ok(())
    } else {
        Err(format!("{statements:?} took {times:?} ms"))
    }
}

#[test]
fn a_node_that_returns_sees_each_change_and_none_sees_a_failed_one() {
    listen();
    for run in [change_after_a_return, change_that_fails] {
        run(1, Planted::default()).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

#[test]
fn a_change_takes_one_announcement_and_one_commit() {
    script(1, |globe| {
        let (america, europe) = (globe.connect(AMERICA, "defaultdb")?, globe.connect(EUROPE, "defaultdb")?);
        let asia = globe.connect(ASIA, "defaultdb")?;
        globe.run(&america, "SELECT meridian.transfer_leader(1, 1)")?;
        globe.run(&america, "CREATE TABLE old (id int PRIMARY KEY)")?;
        globe.pass(4_000);
        let steps =
            ["CREATE TABLE tag (id int PRIMARY KEY)", "ALTER TABLE tag ADD COLUMN a int", "DROP TABLE tag"];
        // The removal of the dropped tables must not get in the way of the later rounds.
        for sql in steps.repeat(6) {
            takes(globe, &america, &[sql], FAR + NEAR)?;
        }
        globe.pass(20_000);
        let block = [
            "BEGIN",
            "CREATE TABLE team (id serial PRIMARY KEY, name text)",
            "CREATE TABLE player (id serial PRIMARY KEY, team int)",
            "ALTER TABLE player ADD FOREIGN KEY (team) REFERENCES team",
            "CREATE INDEX ON team (name)",
            "ALTER TABLE team ALTER COLUMN name SET NOT NULL",
            "ALTER TABLE team ADD COLUMN motto text",
            "ALTER TABLE team DROP COLUMN motto",
            "ALTER TABLE old ADD COLUMN remark text",
            "COMMIT",
        ];
        // The commit is one trip with the voter beside the gateway, and two without.
        takes(globe, &europe, &block, FARTHEST + 2 * NEAR)?;
        globe.run(&asia, "SELECT remark FROM old, team")?;

        // The claims of an open block keep another change waiting, although the block has not waited for them.
        globe.run(&europe, "BEGIN; ALTER TABLE old ADD COLUMN b int")?;
        globe.pass(200);
        let rival = globe.send(&america, "ALTER TABLE old ADD COLUMN b text");
        globe.pass(1_000);
        globe.run(&europe, "COMMIT")?;
        match globe.receive(rival) {
            Err(error) if error.starts_with("42701") => Ok(()),
            other => Err(format!("the second change should find the column: {other:?}")),
        }
    });
}

#[test]
fn autonomy_is_refused_where_a_region_has_too_few_nodes() {
    script(1, |globe| {
        let admin = globe.connect(AMERICA, "defaultdb")?;
        globe.run(&admin, r#"CREATE DATABASE shop PRIMARY REGION "us-east" REGIONS "europe-west""#)?;
        let says = "55000: ERROR: regional autonomy needs 3 nodes in region";
        fails(globe, &admin, "ALTER DATABASE shop SET REGIONAL AUTONOMY '1h'", says)?;
        let set = globe.run(&admin, "SELECT count(autonomy) FROM meridian.database_regions")?.text();
        if set == "0" { Ok(()) } else { Err(format!("{set} regions have autonomy after the refusal")) }
    });
}

#[test]
fn a_region_that_is_cut_off_goes_on_with_its_own_rows() {
    script(3, |globe| {
        let admin = globe.connect(AMERICA, "defaultdb")?;
        globe.run(&admin, r#"CREATE DATABASE shop PRIMARY REGION "us-east" REGIONS "europe-west""#)?;
        let shop = globe.connect(AMERICA, "shop")?;
        globe.run(
            &shop,
            r#"CREATE TABLE own (id serial PRIMARY KEY, n int) LOCALITY REGIONAL BY TABLE IN "europe-west""#,
        )?;
        globe.run(&shop, "CREATE TABLE far (id int PRIMARY KEY); CREATE ROLE ann LOGIN")?;
        globe.run(&shop, "INSERT INTO own (n) VALUES (0); INSERT INTO far VALUES (1)")?;
        globe.run(&shop, "ALTER DATABASE shop SET REGIONAL AUTONOMY '50s'")?;
        globe.settle()?;
        let (open, plain) = (globe.connect(EUROPE, "shop")?, globe.connect(EUROPE, "defaultdb")?);
        globe.run(&open, "BEGIN; UPDATE own SET n = 1 WHERE id = 1")?;
        globe.cut_off(EUROPE);
        let cut_at = globe.now();
        globe.pass(7_000);
        globe.run(&open, "COMMIT")?;
        for node in globe.nodes_in(EUROPE) {
            let session = globe.connect_to(node, "shop")?;
            globe.run(&session, "UPDATE own SET n = n + 1 WHERE id = 1")?;
            globe.run(&session, "INSERT INTO own (n) VALUES (0)")?;
        }
        let elsewhere = globe.send(&plain, "SELECT 1");
        let abroad = globe.send(&open, "SELECT * FROM far");

        // Rights and other databases change without the region. This schema waits for it.
        globe.run(&shop, "ALTER ROLE ann PASSWORD 'new'; GRANT SELECT ON own TO ann")?;
        globe.run(&admin, "CREATE TABLE other (id int)")?;
        globe.run(&shop, "SET lock_timeout = '1s'")?;
        fails(globe, &shop, "ALTER TABLE own ADD COLUMN c int", "55P03")?;
        globe.run(&shop, "RESET lock_timeout")?;
        for (sent, says) in [(elsewhere, "this region is cut off"), (abroad, "cannot be reached")] {
            match globe.receive(sent) {
                Err(error) if error.starts_with("57P03") && error.contains(says) => {}
                other => return Err(format!("a statement should fail with {says}: {other:?}")),
            }
        }
        globe.run(&shop, "ALTER TABLE own ADD COLUMN c int")?;
        if globe.now() < cut_at + 44_000 {
            return Err("the change has not waited for the region's lease".to_owned());
        }
        fails(globe, &open, "UPDATE own SET n = 100 WHERE id = 1", "57P03")?;
        globe.heal();
        globe.pass(3_000);
        let found = globe.run(&open, "SELECT count(*), sum(n), count(c) FROM own")?.text();
        if found == "4|4|0" { Ok(()) } else { Err(format!("the rows are {found}")) }
    });
}

/// Makes the change while each writer repeats its transaction in its region. No transaction may fail.
fn change_beside(globe: &mut Globe, change: &str, load: &[(&str, String)]) -> Result<(), String> {
    let (tool, mut writers) = (globe.connect(AMERICA, "defaultdb")?, Vec::new());
    for (region, work) in load {
        let session = globe.connect(region, "defaultdb")?;
        globe.run(&session, "SET transparent_retries = off")?;
        let work = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {work}; COMMIT");
        writers.push((globe.send(&session, &work), session, work));
    }
    globe.pass(1_000);
    let (changing, deadline) = (globe.send(&tool, change), globe.now() + 45_000);
    while !globe.is_done(&changing) {
        if globe.now() > deadline {
            return Err(format!("{change} starves"));
        }
        globe.pass(5);
        for (sent, session, work) in &mut writers {
            if globe.is_done(sent) {
                let ended = std::mem::replace(sent, globe.send(session, work));
                globe.receive(ended)?;
            }
        }
    }
    globe.receive(changing)?;
    writers.into_iter().try_for_each(|(sent, ..)| globe.receive(sent).map(drop))
}

/// Changes and locks the table `t` in several ways beside the load.
fn changes_beside(load: Vec<(&'static str, String)>) {
    listen();
    let script = move |globe: &mut Globe| {
        let admin = globe.connect(AMERICA, "defaultdb")?;
        globe.run(
            &admin,
            "CREATE TABLE t (id int PRIMARY KEY, a int); CREATE TABLE u (id int PRIMARY KEY, a int)",
        )?;
        globe.run(
            &admin,
            "INSERT INTO t SELECT g, 0 FROM generate_series(1, 5) g; INSERT INTO u VALUES (1, 0)",
        )?;
        let changes = [
            "ALTER TABLE t ADD more int",
            "ALTER TABLE t DROP more",
            "BEGIN; ALTER TABLE t ADD one int; ALTER TABLE t ADD other int; COMMIT",
            "BEGIN; LOCK t IN SHARE MODE; COMMIT",
        ];
        changes.into_iter().try_for_each(|change| change_beside(globe, change, &load))
    };
    let options = GlobeOptions { nodes_per_region: 1, ..GlobeOptions::default() };
    globe(1, options, script).unwrap_or_else(|violation| panic!("{violation}"));
}

fn write_and_sleep(id: u32, seconds: f64) -> String {
    format!("UPDATE t SET a = a + 1 WHERE id = {id}; SELECT pg_sleep({seconds})")
}

/// A short transaction ends during a search for a deadlock, and its successor then waits for the change.
#[test]
fn overlapping_writers_do_not_starve_a_change() {
    let lengths = [(EUROPE, 2.1), (ASIA, 2.7), (EUROPE, 0.6), (ASIA, 0.9), (AMERICA, 0.2)];
    let writer = |(id, (region, seconds))| (region, write_and_sleep(id, seconds));
    changes_beside((1..).zip(lengths).map(writer).collect());
}

/// Each closure closes a cycle: the change waits for a writer, whose lock is held by a session that the closure stops.
#[test]
fn writers_that_share_another_lock_do_not_starve_a_change() {
    let row = "UPDATE u SET a = a + 1 WHERE id = 1";
    let write = "UPDATE t SET a = a + 1 WHERE id = 3";
    let cursor = "DECLARE k CURSOR FOR SELECT id FROM t WHERE id = 3 FOR UPDATE; FETCH k";
    for (lock, stopped) in [(row, write), (row, cursor), ("SELECT pg_advisory_xact_lock(1)", write)] {
        changes_beside(vec![
            (AMERICA, format!("{}; {lock}", write_and_sleep(1, 0.5))),
            (AMERICA, format!("{}; {lock}", write_and_sleep(2, 0.7))),
            (AMERICA, format!("{lock}; SELECT pg_sleep(0.1); {stopped}")),
            (ASIA, write_and_sleep(4, 2.7)),
        ]);
    }
}
