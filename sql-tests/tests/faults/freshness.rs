//! A statement sees every commit before it, even if its first read goes to a shard that was last written long ago.

use meridian_sql_tests::{Cluster, ClusterKind, connect};

use super::bank::single_i64;

/// Leaves the rows of `spread` below 100 in an idle shard that node 4 leads. Node 4 has no replica of the other rows.
const SETUP: [&str; 12] = [
    "CREATE TABLE spread (id int PRIMARY KEY, n bigint)",
    "CREATE TABLE hashed (id int PRIMARY KEY USING HASH WITH (buckets = 4))",
    "CREATE TABLE counter (id int PRIMARY KEY, n bigint)",
    "INSERT INTO spread SELECT i, i FROM generate_series(1, 5000) i",
    "INSERT INTO counter VALUES (1, 0)",
    "ANALYZE",
    "SELECT meridian.split_at('spread', 0)",
    "SELECT meridian.split_at('spread', 100)",
    "SELECT meridian.split_at('counter', 0)",
    "CREATE TABLE idle AS SELECT shard FROM meridian.shards WHERE table_name = 'spread' ORDER BY start_key LIMIT 1",
    "SELECT meridian.move_replica(shard, 3, 4) FROM idle",
    "SELECT meridian.transfer_leader(shard, 4) FROM idle",
];

/// Each of these answers the number of the round.
const QUERIES: [&str; 7] = [
    "SELECT count(*) - 5000 FROM spread WHERE id > 0",
    "SELECT count(*) FROM hashed WHERE id > 0",
    "SELECT id::bigint FROM hashed ORDER BY id DESC LIMIT 1",
    "SELECT n FROM counter LIMIT (SELECT n FROM spread WHERE id = 1)",
    "SELECT n FROM counter OFFSET (SELECT n - 1 FROM spread WHERE id = 1)",
    "SELECT max((SELECT n FROM counter WHERE id = 1)) OVER () FROM spread WHERE id = 1",
    "SELECT (array_agg(n ORDER BY n <> (SELECT n FROM counter WHERE id = 1)))[1] FROM spread WHERE id BETWEEN 1 AND 50",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_shard_does_not_choose_the_timestamp_for_others() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "freshness").await;
    let writer = connect(&cluster.url(0)).await.unwrap();
    writer.batch_execute("SET CLUSTER SETTING placement.automatic = off").await.unwrap();
    let node = cluster.add_node();
    cluster.wait_ready(node).await;
    let reader = connect(&cluster.url(node)).await.unwrap();
    for sql in SETUP {
        writer.batch_execute(sql).await.unwrap();
    }
    let mut stale = Vec::new();
    for round in 1..=20 {
        let writes = format!(
            "INSERT INTO spread VALUES (5000 + {round}); INSERT INTO hashed VALUES ({round}); UPDATE counter SET n = {round}"
        );
        writer.batch_execute(&writes).await.unwrap();
        for sql in QUERIES {
            if single_i64(&reader, sql).await.unwrap() != round && !stale.contains(&sql) {
                stale.push(sql);
            }
        }
    }
    assert!(stale.is_empty(), "{stale:#?}");
}
