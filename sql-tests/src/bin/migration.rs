//! What changes of the schema take. It runs on PostgreSQL, too.
//!
//! ```text
//! migration URL [TABLES]    a migration of 1,000 statements, one by one and in one block; then single changes of a table with 50
//!                           rows, before and after so many other tables are made (5,000)
//! ```
//! It works in the schemas `one_by_one`, `block` and `many`, which must not be there, and leaves them behind.

#![allow(clippy::unwrap_used, reason = "a developer's tool")]

use std::time::{Duration, Instant};

use meridian_sql_tests::connect;
use tokio_postgres::Client;

/// The history of a table, with `#` for its number and `@` for that of the one before.
const HISTORY: [&str; 10] = [
    "CREATE TABLE t# (id serial PRIMARY KEY, name text NOT NULL, made timestamptz DEFAULT now())",
    "INSERT INTO t# (name) SELECT 'row ' || n FROM generate_series(1, 50) n",
    "ALTER TABLE t# ADD COLUMN parent int",
    "ALTER TABLE t# ADD FOREIGN KEY (parent) REFERENCES t@",
    "CREATE INDEX ON t# (parent)",
    "ALTER TABLE t# ADD UNIQUE (name)",
    "ALTER TABLE t# ADD COLUMN state text NOT NULL DEFAULT 'new'",
    "ALTER TABLE t# ADD CHECK (state <> '')",
    "ALTER TABLE t# RENAME COLUMN made TO created",
    "ALTER TABLE t# DROP COLUMN created",
];

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut args = std::env::args().skip(1);
    let client = connect(&args.next().expect("usage: migration URL [TABLES]")).await.unwrap();
    let tables: usize = args.next().map_or(5_000, |tables| tables.parse().unwrap());

    enter(&client, "one_by_one").await;
    let few = histories(&client, 100).await;
    println!("1,000 statements, one by one: {:.2?}", few.iter().flatten().sum::<Duration>());
    enter(&client, "block").await;
    let begun = Instant::now();
    client.batch_execute("BEGIN").await.unwrap();
    histories(&client, 100).await;
    client.batch_execute("COMMIT").await.unwrap();
    println!("1,000 statements in one block: {:.2?}", begun.elapsed());

    enter(&client, "many").await;
    let begun = Instant::now();
    for n in 0..tables {
        client
            .batch_execute(&format!("CREATE TABLE other{n} (id int PRIMARY KEY, name text)"))
            .await
            .unwrap();
    }
    println!("{tables} tables: {:.2?}\nmedians without and with them:", begun.elapsed());
    let many = histories(&client, 21).await;
    for ((statement, few), many) in HISTORY.iter().zip(few).zip(many) {
        println!("{:>9.1?} {:>9.1?}  {statement}", median(few), median(many));
    }
}

async fn enter(client: &Client, schema: &str) {
    client.batch_execute(&format!("CREATE SCHEMA {schema}")).await.unwrap();
    client.batch_execute(&format!("SET search_path = {schema}")).await.unwrap();
}

/// Takes so many tables through the history. Returns the times of each of its statements.
async fn histories(client: &Client, tables: usize) -> [Vec<Duration>; HISTORY.len()] {
    let mut times = [const { Vec::new() }; HISTORY.len()];
    for n in 0..tables {
        for (statement, times) in HISTORY.iter().zip(&mut times) {
            let statement =
                statement.replace('#', &n.to_string()).replace('@', &n.saturating_sub(1).to_string());
            let begun = Instant::now();
            client.batch_execute(&statement).await.unwrap();
            times.push(begun.elapsed());
        }
    }
    times
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
