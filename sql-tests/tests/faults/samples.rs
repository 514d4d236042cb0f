//! ANALYZE reads only pieces of a table whose files are large.

use meridian_sql_tests::{Cluster, ClusterKind, connect};

use super::backup::rows;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_table_is_estimated_from_pieces() {
    let cluster = Cluster::start(ClusterKind::Processes, "samples").await.without_limit();
    let client = connect(&cluster.url(0)).await.unwrap();
    rows(
        &client,
        "CREATE EXTENSION pgcrypto; CREATE TABLE t (k int PRIMARY KEY, run int, spread int, v bytea)",
    )
    .await;
    rows(
        &client,
        "INSERT INTO t SELECT k, k / 4, k % 7, gen_random_bytes(1000) FROM generate_series(1, 110000) k",
    )
    .await;
    let figures = "SELECT reltuples, a.n_distinct, b.n_distinct FROM pg_class, pg_stats a, pg_stats b \
                   WHERE relname = 't' AND a.attname = 'run' AND b.attname = 'spread'";
    // A whole scan always counts exactly. An estimate does so only by chance, and the next one reads other pieces.
    for _ in 0..20 {
        rows(&client, "ANALYZE t").await;
        let found = rows(&client, figures).await.remove(0);
        for (found, right) in found.iter().zip([110_000.0, -0.25, 7.0]) {
            assert!(
                (0.75..1.25).contains(&(found.parse::<f64>().unwrap() / right)),
                "{found} is far from {right}"
            );
        }
        if found[0] != "110000" {
            return;
        }
    }
    panic!("ANALYZE has counted every row");
}
