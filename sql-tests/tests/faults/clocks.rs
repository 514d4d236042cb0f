//! Time masters that are wrong together.

use std::process::Command;
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually, meridian_binary};

use super::bank::single_i64;

const PATIENCE: Duration = Duration::from_secs(90);

/// The processes after the three nodes.
const MASTERS: std::ops::Range<usize> = 3..6;

fn set_masters(cluster: &mut Cluster, offset: &str) {
    MASTERS.for_each(|master| cluster.kill(master));
    MASTERS.for_each(|master| cluster.restart_with(master, &["--offset", offset]));
}

async fn all_say(cluster: &Cluster, words: &str) {
    for node in 0..3 {
        eventually(words, PATIENCE, || async { cluster.readiness(node).contains(words) }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_waits_for_an_operator_and_a_start_below_the_past_is_refused() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "jump").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE t (n bigint PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();

    set_masters(&mut cluster, "3600s");
    all_say(&cluster, "has jumped").await;
    eventually("the log has the size", PATIENCE, || async { cluster.log(0).contains("3600 s ahead of") })
        .await;
    let accept = |flags: &[&str]| {
        let mut command = Command::new(meridian_binary());
        command.args(["clock", "accept", "--host", &cluster.host(1)]).args(flags).output().unwrap()
    };
    assert!(!accept(&[]).status.success(), "without a yes nothing is accepted");
    all_say(&cluster, "has jumped").await;
    eventually("all nodes accept", PATIENCE, || async { accept(&["--yes"]).status.success() }).await;
    eventually("the cluster writes", PATIENCE, || async {
        let Ok(client) = connect(&cluster.url(0)).await else { return false };
        client.batch_execute("INSERT INTO t VALUES (2) ON CONFLICT DO NOTHING").await.is_ok()
    })
    .await;
    let client = connect(&cluster.url(0)).await.unwrap();
    assert_eq!(single_i64(&client, "SELECT count(*) FROM t").await.unwrap(), 2);

    (0..3).for_each(|node| cluster.kill(node));
    set_masters(&mut cluster, "0s");
    (0..3).for_each(|node| cluster.restart(node));
    // A node that was slow to follow has stored no later past, and is contradicted by the others.
    all_say(&cluster, " s behind ").await;
}
