//! Queries that the release before cannot read: during an upgrade they run, and views of them wait.

use meridian_types::Gate;

use super::{World, run_block};

const QUERIES: &[&str] = &[
    "SELECT n FROM t GROUP BY id, ROLLUP (id + 1)",
    "SELECT * FROM ROWS FROM (abs(-1), generate_series(1, 2)) AS r (a, b)",
];

#[tokio::test(start_paused = true)]
async fn views_of_newer_queries_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let mut session = world.session().await;
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE VIEW plain AS SELECT id FROM t";
    let out = run_block(&mut session, setup).await;
    assert!(!out.contains("ERROR"), "{out}");
    for sql in QUERIES {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
        let out = run_block(&mut session, &format!("CREATE VIEW v AS {sql}")).await;
        assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
    }
    world.factory.services().open_gate(Gate::Sql4).await.unwrap();
    for sql in QUERIES {
        let out = run_block(&mut session, &format!("CREATE VIEW v AS {sql}; DROP VIEW v")).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
}
