//! The clients of `meridian workload` against a server that answers late.

use std::time::Duration;

use meridian_history::Isolation;
use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use meridian_workload::{Options, by_name, places};
use tokio::time::timeout;

const HOLD_COMMITS: &str = "
    CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON element INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION hold()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_ends_after_its_commits_that_timed_out() {
    let cluster = Cluster::start(ClusterKind::Demo, "late-commits").await;
    let (workload, places) = (by_name("set").unwrap(), places(&[cluster.url(0)]));
    meridian_workload::setup(workload.as_ref(), &places).await.unwrap();
    let holder = connect(&cluster.url(0)).await.unwrap();
    holder.batch_execute(HOLD_COMMITS).await.unwrap();
    holder.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();

    let limit = Duration::from_millis(500);
    let options = Options { places, clients: 1, seed: 1, limit, isolation: Isolation::ReadCommitted };
    let running = meridian_workload::start(workload, options, None);
    eventually("a commit times out", Duration::from_secs(60), || async { running.counts().unknown > 0 })
        .await;
    let mut finishing = std::pin::pin!(running.finish());
    assert!(timeout(4 * limit, &mut finishing).await.is_err(), "the run ended before its commits");

    holder.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    let summary = finishing.await.unwrap();
    let rows = holder.query("SELECT id FROM element", &[]).await.unwrap();
    assert_eq!(rows.len() as u64, summary.counts.unknown);
    assert!(summary.violations.is_empty(), "{:?}", summary.violations);
}
