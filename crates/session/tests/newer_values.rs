//! Functions and values of PostgreSQL 16 to 18 during an upgrade.

use meridian_types::Gate;

use super::{World, run_block};

const GATED: &[&str] = &[
    "SELECT uuidv7()",
    "SELECT any_value(id) FROM t",
    "SELECT 1::bytea",
    "ALTER TABLE t ALTER span SET DEFAULT 'infinity'",
    "INSERT INTO t (id, span) SELECT 2, name::interval FROM t WHERE id = 1",
    "CREATE TABLE halves (v halfvec(2))",
    "CREATE INDEX ON t USING hnsw (v vector_l1_ops)",
    "CREATE EXTENSION cube",
    "CREATE COLLATION tailored (provider = icu, locale = 'und', rules = '&a < g')",
    "CREATE STATISTICS sums ON (id + 1) FROM t",
    "SELECT pg_clear_relation_stats('public', 't')",
    "SELECT 'a' COLLATE pg_unicode_fast",
    "CREATE TABLE papers (p xml[])",
    "CREATE VIEW tagged AS SELECT xmlelement(NAME a, name)::text AS a FROM t",
    "CREATE VIEW spread AS SELECT n FROM JSON_TABLE('[1]', '$' COLUMNS (n int PATH '$')) j",
    "CREATE TABLE checked (c text CHECK (c IS JSON))",
    "CREATE EXTENSION tablefunc",
    "CREATE EXTENSION moddatetime",
    "CREATE FUNCTION pivot(text) RETURNS SETOF record LANGUAGE C AS '$libdir/tablefunc', 'crosstab'",
];

#[tokio::test(start_paused = true)]
async fn newer_values_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let mut session = world.session().await;
    for sql in [
        "CREATE EXTENSION vector",
        "CREATE TABLE t (id int PRIMARY KEY, name text, span interval, v vector(2))",
        "INSERT INTO t VALUES (1, 'infinity', '1 day')",
    ] {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
    for sql in GATED {
        let out = run_block(&mut session, sql).await;
        assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
    }
    world.factory.services().open_gate(Gate::Sql4).await.unwrap();
    for sql in GATED {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
}
