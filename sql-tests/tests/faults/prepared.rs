//! Prepared transactions outlive splits and processes.

use meridian_sql_tests::{Cluster, ClusterKind, connect};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_transaction_keeps_its_locks_through_a_split_and_a_crash() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "prepared").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (5, 0), (9, 0)",
        "BEGIN; UPDATE t SET n = 1 WHERE id IN (1, 9); PREPARE TRANSACTION 'both'",
        "SELECT meridian.split_at('t', 5)",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_ready(1).await;
    let client = connect(&cluster.url(1)).await.unwrap();
    let look = "SELECT (SELECT sum(n) FROM t), count(*) FROM (SELECT FROM t FOR UPDATE SKIP LOCKED) free";
    let before = client.query_one(look, &[]).await.unwrap();
    assert_eq!((before.get::<_, i64>(0), before.get::<_, i64>(1)), (0, 1));
    client.batch_execute("COMMIT PREPARED 'both'").await.unwrap();
    let after = client.query_one(look, &[]).await.unwrap();
    assert_eq!((after.get::<_, i64>(0), after.get::<_, i64>(1)), (2, 3));
}
