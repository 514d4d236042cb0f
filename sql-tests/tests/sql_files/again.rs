//! The variant `again` makes transactions run again where no client can notice, and only there.

use meridian_sql_tests::{Cluster, connect};
use tokio_postgres::Client;

use super::retries::{metric, number};

const BUMP: &str = "UPDATE t SET n = n + 1 WHERE id = 1";

/// Runs a block of `first` and 39 updates. Returns how often it was replayed.
async fn replays(cluster: &Cluster, client: &Client, first: &str) -> u64 {
    let before = metric(cluster, "retried_blocks");
    for statement in ["BEGIN", first].into_iter().chain([BUMP; 39]).chain(["COMMIT"]) {
        client.batch_execute(statement).await.unwrap();
    }
    metric(cluster, "retried_blocks") - before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_lose_without_a_rival() {
    let cluster = Cluster::start_with("again", &["--variants", "again"]).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE t (id serial PRIMARY KEY, n int DEFAULT 0)").await.unwrap();

    let before = metric(&cluster, "retried_statements");
    assert_eq!(number(&client, "INSERT INTO t DEFAULT VALUES RETURNING id::int8").await, 1);
    assert!(metric(&cluster, "retried_statements") > before);

    // After steps 1 to 8, 16 and 32, and at the commit. A real conflict adds one, and a session of the node spares one.
    assert!((9..14).contains(&replays(&cluster, &client, "SELECT now()").await));
    assert!(replays(&cluster, &client, "SELECT clock_timestamp()").await < 3);
    assert!(replays(&cluster, &client, "EXPLAIN ANALYZE SELECT 1").await < 3);
    let _neighbour = connect(&cluster.url(0)).await.unwrap();
    assert!(replays(&cluster, &client, "SELECT now()").await < 3);
    assert_eq!(number(&client, "SELECT sum(n) FROM t").await, 4 * 39);
}
