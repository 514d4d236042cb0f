//! A short form of `chaos available`.

use meridian_sql_tests::{Cluster, available_drill};

/// One partition leaves a majority and has no time masters. The other leaves each region alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn carts_and_counters_outlive_partitions_and_kills() {
    let Some(mut cluster) = Cluster::start_in_regions("available").await else { return };
    let counts = available_drill::run(&mut cluster, 2, 1).await;
    assert!(counts.committed > counts.rejected, "{counts:?}");
}
