//! Partitions are left out only where they have no row: a partitioned table answers as its plain copy does, whatever
//! the types of its key and of the values that it is compared with.

use super::{World, run_block};
use meridian_session::Session;

/// Types that compare with each other, and values in ascending order that each of the types can be cast from.
struct Family {
    source: &'static str,
    types: &'static [&'static str],
    values: &'static [&'static str],
    /// The values at which ranges meet.
    bounds: [&'static str; 2],
}

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

const PARTITIONED: [&str; 3] = ["ranges", "lists", "hashes"];

/// Makes `plain` and the tables of [`PARTITIONED`], all with the same rows and a key `k`.
async fn create_tables(s: &mut Session, family: &Family, key: &str) {
    let [low, high] = family.bounds.map(|bound| format!("'{bound}'::{}::{key}", family.source));
    let rows: Vec<String> =
        family.values.iter().map(|v| format!("('{v}'::{}::{key})", family.source)).collect();
    let script = format!(
        "drop table if exists plain, ranges, lists, hashes;
         create table plain (k {key});
         create table ranges (k {key}) partition by range (k);
         create table r0 partition of ranges for values from (minvalue) to ({low});
         create table r1 partition of ranges for values from ({low}) to ({high});
         create table r2 partition of ranges default;
         create table lists (k {key}) partition by list (k);
         create table l0 partition of lists for values in ({low}, null);
         create table l1 partition of lists for values in ({high});
         create table l2 partition of lists default;
         create table hashes (k {key}) partition by hash (k);
         create table h0 partition of hashes for values with (modulus 2, remainder 0);
         create table h1 partition of hashes for values with (modulus 2, remainder 1);
         insert into plain values (null), {}",
        rows.join(", ")
    );
    for sql in script.split(';') {
        run(s, sql).await;
    }
    for table in PARTITIONED {
        run(s, &format!("insert into {table} select * from plain")).await;
    }
}

/// Conditions on `k`, with `value` as a constant, and as a value that is known only when the statement runs.
fn conditions(value: &str, other: &str, ty: &str) -> Vec<String> {
    let late = format!("current_setting('test.value')::{ty}");
    let mut all = vec![format!("k in ({value}, {other})"), format!("k = any (array[{value}, {other}])")];
    for operator in ["=", "<", "<=", ">", ">="] {
        all.extend([format!("k {operator} {value}"), format!("{late} {operator} k")]);
    }
    all
}

async fn compare_with_plain_table(family: Family) {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "set time zone 'America/Denver'").await;
    for key in family.types {
        create_tables(s, &family, key).await;
        for (ty, value) in family.types.iter().flat_map(|ty| family.values.iter().map(move |v| (ty, v))) {
            let [value, other] = [value, family.bounds[1]].map(|v| format!("'{v}'::{}::{ty}", family.source));
            run(s, &format!("select set_config('test.value', {value}::text, false)")).await;
            for condition in conditions(&value, &other, ty) {
                let count = |table: &str| format!("(select count(*) from {table} where {condition})");
                let counts = [count("plain"), PARTITIONED.map(count).join(", ")].join(", ");
                let out = run(s, &format!("select {counts}")).await;
                let counts: Vec<&str> = out.lines().nth(1).unwrap().split(" | ").collect();
                assert_eq!(
                    counts, [counts[0]; 4],
                    "plain and {PARTITIONED:?} with a key of {key}: {condition}"
                );
            }
        }
    }
}

#[tokio::test]
async fn keys_and_values_of_any_two_number_types() {
    let types = &["int2", "int8", "numeric", "float4", "float8"];
    compare_with_plain_table(Family {
        source: "numeric",
        types,
        values: &["-1", "1", "1.1", "3"],
        bounds: ["1", "3"],
    })
    .await;
}

#[tokio::test]
async fn keys_and_values_of_any_two_text_types() {
    let types = &["text", "varchar(3)", "char(3)", "name"];
    compare_with_plain_table(Family {
        source: "text",
        types,
        values: &["a", "b", "b ", "d"],
        bounds: ["b", "d"],
    })
    .await;
}

/// Denver's clocks skip from 02:00 to 03:00 on 2024-03-10.
#[tokio::test]
async fn keys_and_values_of_any_two_time_types() {
    compare_with_plain_table(Family {
        source: "timestamp",
        types: &["date", "timestamp", "timestamptz"],
        values: &[
            "-infinity",
            "2024-03-01",
            "2024-03-10 02:30",
            "2024-03-10 03:00",
            "2024-03-10 03:15",
            "2025-01-01",
        ],
        bounds: ["2024-03-01", "2024-03-10 03:00"],
    })
    .await;
}

#[tokio::test]
async fn a_value_of_another_type_still_spares_partitions() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "create table p (day date) partition by range (day)").await;
    run(s, "create table old partition of p for values from (minvalue) to ('1900-01-01')").await;
    run(s, "create table new partition of p for values from ('1900-01-01') to (maxvalue)").await;
    run(s, "insert into p values ('1800-01-01'), ('3000-01-01')").await;
    let query = "select * from p where day > now() - interval '1 year'";
    assert_eq!(run(s, query).await, "[day]\n3000-01-01\nSELECT 1\n");
    let plan = run(s, &format!("explain {query}")).await;
    // This condition mentions no column, so the scan of `old` does not begin.
    assert!(plan.contains("Filter: ((now() - '1 year'::interval) < '1900-01-02'::date)"), "{plan}");
}
