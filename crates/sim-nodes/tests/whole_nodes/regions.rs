//! Three regions with the world's delays. `SEED=3` or `SEED=1-20` chooses the seeds.

use std::ops::RangeInclusive;
use std::time::Duration;

use meridian_sim_nodes::{
    AMERICA, EUROPE, Globe, GlobeOptions, Planted, Sql, Violation, globe, regional_histories, round_trips,
};

use super::{listen, more_seeds};

fn seeds(usual: u64, more: u64) -> RangeInclusive<u64> {
    let Ok(seeds) = std::env::var("SEED") else { return 1..=if more_seeds() { more } else { usual } };
    let (first, last) = seeds.split_once('-').unwrap_or((seeds.as_str(), seeds.as_str()));
    first.parse().expect("SEED is a number")..=last.parse().expect("SEED is a number")
}

/// Runs all seeds, also those behind one that fails.
fn hold<T: std::fmt::Display>(seeds: RangeInclusive<u64>, run: impl Fn(u64) -> Result<T, Violation>) {
    listen();
    let mut failed = Vec::new();
    for seed in seeds {
        match run(seed) {
            Ok(report) => println!("seed {seed}: {report}"),
            Err(violation) => {
                println!("{violation}");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "these seeds have failed, and SEED=n runs one again: {failed:?}");
}

#[test]
fn own_rows_take_no_trip_and_other_work_keeps_its_count() {
    let grammar =
        std::fs::read_to_string("tests/whole_nodes/regions.grammar").expect("tests run in their crate");
    hold(seeds(1, 12), |seed| round_trips(seed, grammar.clone()));
}

#[test]
fn histories_are_valid_while_regions_are_cut_off() {
    let time = Duration::from_secs(if more_seeds() { 90 } else { 30 });
    hold(seeds(1, 24), |seed| regional_histories(seed, time, Planted::default()));
}

/// Checks the line of EXPLAIN ANALYZE, on a second run, which finds the node's caches filled.
fn explains(globe: &mut Globe, session: &Sql, sql: &str, expected: &str) -> Result<(), String> {
    let sql = format!("EXPLAIN ANALYZE {sql}");
    globe.run(session, &sql)?;
    let plan = globe.run(session, &sql)?.text();
    let is_right = plan.lines().any(|line| line.strip_prefix("Round Trips: ") == Some(expected));
    if is_right { Ok(()) } else { Err(format!("{sql} should wait for {expected}:\n{plan}")) }
}

fn is_refused(globe: &mut Globe, session: &Sql, sql: &str) -> Result<(), String> {
    match globe.run(session, sql) {
        Err(error) if error.starts_with("55000") => Ok(()),
        other => Err(format!("{sql} should be refused: {other:?}")),
    }
}

/// The table `far` begins in America, whose nodes learn of its replicas there. Then it moves to Europe.
fn shop(globe: &mut Globe) -> Result<(), String> {
    let admin = globe.connect(AMERICA, "defaultdb")?;
    globe.run(
        &admin,
        r#"CREATE DATABASE shop PRIMARY REGION "us-east" REGIONS "europe-west", "asia-northeast""#,
    )?;
    let admin = globe.connect(AMERICA, "shop")?;
    for sql in [
        "CREATE TABLE near (id int PRIMARY KEY, n int); CREATE TABLE far (id int PRIMARY KEY, n int)",
        "CREATE TABLE wide (id int PRIMARY KEY, n int); CREATE TABLE price (id int PRIMARY KEY, n int) LOCALITY GLOBAL",
        "ALTER TABLE wide SET PLACEMENT (regions = 'us-east, europe-west, asia-northeast')",
        "INSERT INTO near VALUES (1, 0); INSERT INTO wide VALUES (1, 0); INSERT INTO price VALUES (1, 0)",
        "INSERT INTO far SELECT generate_series(1, 20000), 0",
    ] {
        globe.run(&admin, sql)?;
    }
    for node in globe.nodes_in(AMERICA) {
        let session = globe.connect_to(node, "shop")?;
        globe.run(&session, "SELECT n FROM far WHERE id = 1")?;
    }
    globe.run(&admin, &format!("ALTER TABLE far SET LOCALITY REGIONAL BY TABLE IN \"{EUROPE}\""))?;
    globe.settle()
}

fn trips_are_shown(globe: &mut Globe) -> Result<(), String> {
    for node in globe.nodes_in(AMERICA) {
        let session = globe.connect_to(node, "shop")?;
        globe.run(&session, "BEGIN READ ONLY")?;
        explains(globe, &session, "SELECT count(*) FROM far", "1 (1 fragment in europe-west)")?;
        explains(globe, &session, "SELECT n FROM far WHERE id = 1", "1 (1 read in europe-west)")?;
        globe.run(&session, "COMMIT")?;
    }
    let session = globe.connect(AMERICA, "shop")?;
    explains(globe, &session, "UPDATE near SET n = n WHERE id = 1", "0")?;
    explains(globe, &session, "UPDATE wide SET n = n + 0 WHERE id = 1", "1 (1 quorum in europe-west)")?;
    explains(globe, &session, "UPDATE price SET n = n + 0 WHERE id = 1", "1 (1 commit wait)")?;
    let listed = "SELECT round_trip_causes FROM meridian.statements WHERE statement ILIKE '%UPDATE wide%' AND round_trips > 1";
    let causes = globe.run(&session, listed)?.text();
    if causes.contains("2 quorum in europe-west") {
        Ok(())
    } else {
        Err(format!("statements lists {causes}"))
    }
}

fn trips_are_refused(globe: &mut Globe) -> Result<(), String> {
    let session = globe.connect(AMERICA, "shop")?;
    globe.run(&session, "SET enforce_home_region = on")?;
    for sql in [
        "SELECT n FROM far WHERE id = 1",
        "UPDATE far SET n = 1 WHERE id = 1",
        "INSERT INTO far VALUES (0, 1)",
        "UPDATE wide SET n = 1",
        "UPDATE price SET n = 1",
        "UPDATE near SET n = 1; UPDATE wide SET n = 1",
        "BEGIN; UPDATE near SET n = 1; UPDATE wide SET n = 1; COMMIT",
        "DO 'BEGIN UPDATE near SET n = 1; UPDATE far SET n = 1 WHERE id = 2; COMMIT; END'",
    ] {
        is_refused(globe, &session, sql)?;
        globe.run(&session, "ROLLBACK")?;
    }
    globe.run(&session, "UPDATE near SET n = n + 100 + (SELECT n FROM price WHERE id = 1)")?;
    globe.run(&session, "ALTER TABLE near ADD COLUMN note text")?;
    globe.run(&session, "RESET enforce_home_region")?;
    let all =
        "SELECT sum(n) FROM (SELECT n FROM near UNION ALL SELECT n FROM far UNION ALL SELECT n FROM wide) a";
    let sum = globe.run(&session, all)?.text();
    if sum == "100" {
        Ok(())
    } else {
        Err(format!("a refused statement has left its rows: the sum is {sum}"))
    }
}

#[test]
fn trips_are_shown_with_their_causes_and_can_be_refused() {
    hold(1..=1, |seed| {
        globe(seed, GlobeOptions::default(), |globe| {
            shop(globe)?;
            let wrong = [trips_are_shown(globe), trips_are_refused(globe)];
            let wrong: Vec<String> = wrong.into_iter().filter_map(Result::err).collect();
            if wrong.is_empty() { Ok(globe.now()) } else { Err(wrong.join("\n")) }
        })
    });
}
