//! Work on the rows of another region costs one trip.

use meridian_sim_nodes::{AMERICA, EUROPE, Globe, GlobeOptions, Planted, Sql, far_transactions, globe};

/// More than one round trip between America and Europe, and less than two.
const ONE_TRIP: u64 = 130;

const SCHEMA: [&str; 7] = [
    "CREATE TABLE seat (id int PRIMARY KEY, n int) LOCALITY REGIONAL BY ROW",
    "INSERT INTO seat (id, n, meridian_region) VALUES (1, 0, 'europe-west')",
    "CREATE TABLE bin (id int PRIMARY KEY, next int, n int) LOCALITY REGIONAL BY TABLE IN \"europe-west\";
     CREATE TABLE log (id serial PRIMARY KEY, origin text DEFAULT gateway_region())
         LOCALITY REGIONAL BY TABLE IN \"europe-west\"",
    "CREATE FUNCTION fill(first int) RETURNS int LANGUAGE plpgsql AS
         'BEGIN FOR k IN 0..3 LOOP UPDATE bin SET n = n + 1 WHERE id = first + k; END LOOP; RETURN first; END'",
    "CREATE FUNCTION fill_alone() RETURNS void LANGUAGE plpgsql AS
         'BEGIN UPDATE bin SET n = n + 1 WHERE id = 40; PERFORM pg_advisory_xact_lock(1); END'",
    "CREATE PROCEDURE refill(first int) LANGUAGE plpgsql AS 'BEGIN PERFORM fill(first); END'",
    "INSERT INTO bin SELECT i, i + 1, 0 FROM generate_series(1, 50) i",
];

fn expect(globe: &mut Globe, session: &Sql, sql: &str, expected: &str) -> Result<(), String> {
    let found = globe.run(session, sql)?.text();
    if found == expected { Ok(()) } else { Err(format!("{sql} has returned {found} instead of {expected}")) }
}

fn fails(globe: &mut Globe, session: &Sql, sql: &str, code: &str) -> Result<(), String> {
    match globe.run(session, sql) {
        Err(error) if error.starts_with(code) => Ok(()),
        other => Err(format!("{sql} should fail with {code}: {other:?}")),
    }
}

fn requests_take_one_trip(globe: &mut Globe, america: &Sql) -> Result<(), String> {
    for sql in [
        "UPDATE bin SET n = n + 1 WHERE id = 1",
        "SELECT c.n FROM bin a JOIN bin b ON b.id = a.next JOIN bin c ON c.id = b.next WHERE a.id = 1",
        "SELECT fill(2)",
        "CALL refill(2)",
        "INSERT INTO log DEFAULT VALUES",
        "UPDATE seat SET n = n + 1 WHERE id = 1 AND meridian_region = 'europe-west'",
        "BEGIN; UPDATE bin SET n = n + 1 WHERE id = 6; DELETE FROM bin WHERE n < 0; COMMIT",
    ] {
        // The first runs show a function's tables, and fill the caches of both nodes.
        globe.run(america, sql)?;
        globe.run(america, sql)?;
        let millis = globe.run(america, sql)?.millis;
        if millis > ONE_TRIP {
            return Err(format!("{sql} has taken {millis} ms"));
        }
    }
    expect(globe, america, "SELECT sum(n) FROM bin", "30")?;
    globe.run(america, "SET send_statements = off")?;
    let millis = globe.run(america, "SELECT fill(2)")?.millis;
    globe.run(america, "RESET send_statements")?;
    if millis > ONE_TRIP {
        Ok(())
    } else {
        Err("a statement was sent although that is switched off".to_owned())
    }
}

fn the_session_stays_the_same(globe: &mut Globe, america: &Sql) -> Result<(), String> {
    let database = globe.run(america, "SELECT current_database()")?.text();
    let seeded = globe.connect(AMERICA, &database)?;
    for _ in 0..3 {
        globe.run(&seeded, "SELECT setseed(0.5)")?;
        expect(
            globe,
            &seeded,
            "SELECT random()::numeric(5, 4) FROM bin a JOIN bin b USING (id) LIMIT 1",
            "0.9852",
        )?;
    }
    let inserted = globe.run(america, "INSERT INTO log DEFAULT VALUES RETURNING id, origin")?.text();
    expect(globe, america, "SELECT lastval(), 'us-east'", &inserted)?;
    globe.run(america, "SELECT set_config('app.bins', count(*)::text, false) FROM bin")?;
    expect(globe, america, "SHOW app.bins", "50")?;
    fails(globe, america, "BEGIN; INSERT INTO bin VALUES (1); COMMIT", "23505")?;
    fails(globe, america, "SELECT 1", "25P02")?;
    globe.run(america, "ROLLBACK")?;
    for _ in 0..3 {
        globe.run(america, "SELECT fill_alone()")?;
    }
    expect(globe, america, "SELECT n FROM bin WHERE id = 40", "3")?;
    let long = globe.run(america, "SELECT repeat('x', id * 1000000) FROM bin WHERE id <= 4 ORDER BY id")?;
    let lengths: Vec<usize> = long.rows.iter().map(|row| row[0].len() / 1_000_000).collect();
    if lengths == [1, 2, 3, 4] { Ok(()) } else { Err(format!("a long answer has come as {lengths:?} MB")) }
}

fn waits_outlast_calls_and_can_be_cancelled(globe: &mut Globe, america: &Sql) -> Result<(), String> {
    let (europe, update) = (globe.connect(EUROPE, "shop")?, "UPDATE bin SET n = n + 1 WHERE id = 41");
    globe.run(&europe, &format!("BEGIN; {update}"))?;
    globe.run(america, "SET statement_timeout = 300")?;
    fails(globe, america, update, "57014")?;
    globe.run(america, "RESET statement_timeout")?;
    let waiting = globe.send(america, update);
    globe.pass(7_000);
    globe.run(&europe, "COMMIT")?;
    globe.receive(waiting)?;
    expect(globe, america, "SELECT n FROM bin WHERE id = 41", "2")?;
    // A query string lifts its own timeout.
    globe.run(&europe, &format!("BEGIN; {update}"))?;
    globe.run(america, "SET statement_timeout = 3000")?;
    let waiting = globe.send(america, &format!("SET statement_timeout = 0; {update}"));
    globe.pass(7_000);
    globe.run(&europe, "COMMIT")?;
    globe.receive(waiting)?;
    expect(globe, america, "SELECT n FROM bin WHERE id = 41", "4")
}

/// The cut takes the request, or else the answer.
fn a_write_happens_once(globe: &mut Globe, america: &Sql) -> Result<(), String> {
    for (id, cut_after) in [(42, 10), (43, 46)] {
        let sent = globe.send(america, &format!("UPDATE bin SET n = n + 1 WHERE id = {id} RETURNING n"));
        globe.pass(cut_after);
        globe.cut_off(EUROPE);
        globe.pass(150);
        globe.heal();
        let answer = globe.receive(sent)?.text();
        expect(globe, america, &format!("SELECT n, {answer} FROM bin WHERE id = {id}"), "1|1")?;
        globe.pass(2_000);
    }
    Ok(())
}

#[test]
fn statements_go_to_their_rows() {
    let script = |globe: &mut Globe| {
        let admin = globe.connect(AMERICA, "defaultdb")?;
        globe.run(&admin, r#"CREATE DATABASE shop PRIMARY REGION "us-east" REGIONS "europe-west""#)?;
        let america = globe.connect(AMERICA, "shop")?;
        for sql in SCHEMA {
            globe.run(&america, sql)?;
        }
        globe.settle()?;
        requests_take_one_trip(globe, &america)?;
        the_session_stays_the_same(globe, &america)?;
        waits_outlast_calls_and_can_be_cancelled(globe, &america)?;
        a_write_happens_once(globe, &america)
    };
    globe(1, GlobeOptions::default(), script).unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn a_far_transaction_takes_one_trip_and_loses_nothing() {
    far_transactions(1, Planted::default()).unwrap_or_else(|found| panic!("{found}"));
}
