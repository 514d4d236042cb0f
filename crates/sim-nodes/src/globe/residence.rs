//! W-1 and its consequences: European values reach no disk elsewhere, whichever feature has handled them.

use super::{AMERICA, ASIA, EUROPE, Globe, GlobeOptions, Sql, globe};
use crate::planted::Planted;
use crate::run::Violation;

const DATABASE: &str =
    r#"CREATE DATABASE shop PRIMARY REGION "us-east" REGIONS "europe-west", "asia-northeast""#;

/// Each way to make storage. `$` stands for a marked value, which must be stored in Europe alone afterwards.
const NEW_STORAGE: [&[&str]; 7] = [
    &[
        "CREATE TABLE alone (v text PRIMARY KEY, n int) LOCALITY REGIONAL IN @",
        "INSERT INTO alone VALUES ($, 1)",
    ],
    &["BEGIN; CREATE TABLE beside (v text PRIMARY KEY); INSERT INTO beside VALUES ('american');
       CREATE TABLE inside (v text) LOCALITY REGIONAL IN @; INSERT INTO inside VALUES ($); COMMIT"],
    &["INSERT INTO alone VALUES ($, 2)", "ALTER TABLE alone ALTER n TYPE text"],
    &["BEGIN; TRUNCATE inside; INSERT INTO inside VALUES ($); COMMIT"],
    &[
        "CREATE TABLE parts (k int, v text) PARTITION BY LIST (k)",
        "CREATE TABLE part PARTITION OF parts FOR VALUES IN (1) LOCALITY REGIONAL IN @",
        "INSERT INTO parts VALUES (1, $)",
    ],
    &[
        "CREATE TABLE by_row (id int PRIMARY KEY, v text) LOCALITY REGIONAL BY ROW",
        "INSERT INTO by_row (id, v, meridian_region) VALUES (1, $, @), (2, 'american', 'us-east')",
    ],
    &["INSERT INTO by_row (id, v, meridian_region) VALUES (3, $, @)", "CREATE INDEX ON by_row (v)"],
];

/// Each way to derive data from rows, which an American row precedes.
const DERIVED: [&[&str]; 4] = [
    &["INSERT INTO by_row (id, v, meridian_region) VALUES (4, $, @), (5, $, @)", "ANALYZE by_row"],
    &["BEGIN; INSERT INTO beside VALUES ('two shards'); INSERT INTO alone VALUES ($, 3); COMMIT"],
    &[
        "BEGIN; INSERT INTO beside VALUES ('prepared'); INSERT INTO alone VALUES ($, 4); PREPARE TRANSACTION 'p'",
        "COMMIT PREPARED 'p'",
    ],
    &[
        "CREATE PUBLICATION everything FOR TABLE beside, alone",
        "BEGIN; INSERT INTO beside VALUES ('logged'); INSERT INTO alone VALUES ($, 5); COMMIT",
    ],
];

fn mark(g: &mut Globe, session: &Sql, marker: &str, statements: &[&str]) -> Result<(), String> {
    for statement in statements {
        g.run(session, &statement.replace('$', &format!("'{marker}'")).replace('@', &format!("'{EUROPE}'")))?;
    }
    // Far replicas get their entries later.
    g.pass(300);
    let regions = g.regions_storing(marker.as_bytes());
    match regions.iter().eq([&EUROPE]) {
        true => Ok(()),
        false => Err(format!("W-1: a European value is stored in {regions:?} after {statements:?}")),
    }
}

fn expect_error(g: &mut Globe, session: &Sql, sql: &str, state: &str) -> Result<(), String> {
    match g.run(session, sql) {
        Err(error) if error.starts_with(state) => Ok(()),
        other => Err(format!("`{sql}` should fail with {state}: {other:?}")),
    }
}

/// Writes marked values through all that makes storage or derives data, and searches every disk.
///
/// # Errors
/// A value is found abroad, or a statement fails.
pub fn residence(seed: u64, planted: Planted) -> Result<(), Violation> {
    globe(seed, GlobeOptions { planted, ..GlobeOptions::default() }, |g| {
        let first = g.connect(AMERICA, "defaultdb")?;
        g.run(&first, DATABASE)?;
        let session = g.connect(AMERICA, "shop")?;
        for (number, statements) in NEW_STORAGE.iter().chain(&DERIVED).enumerate() {
            mark(g, &session, &format!("marked-{number}-value"), statements)?;
        }
        let far = g.connect(ASIA, "shop")?;
        let values = "SELECT most_common_vals FROM pg_stats WHERE tablename = 'by_row' AND attname = 'v'";
        let known = g.run(&far, values)?.text();
        if !known.contains("marked-7-value") {
            return Err(format!("Asia plans without Europe's values: {known}"));
        }
        for statement in [
            "CREATE TYPE mood AS ENUM ('calm')",
            "CREATE TABLE moods (id int PRIMARY KEY, m mood)",
            "INSERT INTO moods SELECT g, 'calm' FROM generate_series(1, 20) g",
            "ANALYZE moods",
            "ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet'",
        ] {
            g.run(&session, statement)?;
        }
        let labels = "SELECT most_common_vals FROM pg_stats WHERE tablename = 'moods' AND attname = 'm'";
        let known = g.run(&session, labels)?.text();
        if !known.contains("quiet") {
            return Err(format!("fetched values keep a label's old name: {known}"));
        }
        let drop = r#"ALTER DATABASE shop DROP REGION "asia-northeast""#;
        g.run(&far, "INSERT INTO by_row VALUES (6, 'asian')")?;
        expect_error(g, &session, drop, "2BP01")?;
        g.run(&far, "DELETE FROM by_row WHERE id = 6")?;
        g.run(&session, drop)?;
        expect_error(
            g,
            &far,
            "INSERT INTO by_row (id, meridian_region) VALUES (6, 'asia-northeast')",
            "42704",
        )
    })
}
