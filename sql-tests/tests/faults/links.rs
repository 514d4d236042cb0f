//! Calls and replication take links of their own, and find them again after a crash.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};

/// Writes at every node until all receive over links, and the two that do not lead have called over them.
async fn until_links_carry(cluster: &Cluster) {
    let counts = |name| [0, 1, 2].map(|node| cluster.metric(node, name).unwrap_or(0));
    let (frames, calls) = ("meridian_link_frames_total", "meridian_link_calls_total");
    let (frames_before, calls_before) = (counts(frames), counts(calls));
    let grown =
        |name, before: [usize; 3]| counts(name).iter().zip(before).filter(|(now, then)| *now > then).count();
    eventually("links carry calls and entries", Duration::from_secs(120), || async {
        for node in 0..3 {
            let Ok(client) = connect(&cluster.url(node)).await else { return false };
            if client.batch_execute("UPDATE hits SET n = n + 1 WHERE id = 1").await.is_err() {
                return false;
            }
        }
        grown(frames, frames_before) == 3 && grown(calls, calls_before) >= 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_open_again_after_a_crash() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "links").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE hits (id int PRIMARY KEY, n int)").await.unwrap();
    client.batch_execute("INSERT INTO hits VALUES (1, 0)").await.unwrap();
    until_links_carry(&cluster).await;
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_ready(1).await;
    until_links_carry(&cluster).await;
}

/// Draws at each node in turn, until most rounds have used a link. Each value must follow the one before it.
async fn until_draws_take_links(cluster: &Cluster, last: &AtomicI64) {
    const ROUNDS: usize = 200;
    let calls =
        || (0..3).map(|node| cluster.metric(node, "meridian_link_calls_total").unwrap_or(0)).sum::<usize>();
    eventually("links carry draws", Duration::from_secs(120), || async {
        let mut clients = Vec::new();
        for node in 0..3 {
            let Ok(client) = connect(&cluster.url(node)).await else { return false };
            clients.push(client);
        }
        let before = calls();
        for client in clients.iter().cycle().take(3 * ROUNDS) {
            let Ok(row) = client.query_one("SELECT nextval('ids')", &[]).await else { return false };
            let value = row.get::<_, i64>(0);
            assert!(last.swap(value, Ordering::Relaxed) < value, "O-1: {value} is out of order");
        }
        calls() >= before + ROUNDS
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draws_take_links_and_stay_in_order_across_a_crash() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "draws").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE SEQUENCE ids").await.unwrap();
    let last = AtomicI64::new(0);
    until_draws_take_links(&cluster, &last).await;
    cluster.kill(0);
    cluster.restart(0);
    cluster.wait_ready(0).await;
    until_draws_take_links(&cluster, &last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_numbers_of_turns_keep_all_rows() {
    let mut cluster = Cluster::start_with("turns", &["--turns", "4", "--shards-per-table", "8"]).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE hits (id int PRIMARY KEY, n int)").await.unwrap();
    client.batch_execute("INSERT INTO hits SELECT i, 0 FROM generate_series(1, 64) i").await.unwrap();
    for (node, turns) in [(1, "1"), (2, "2")] {
        cluster.kill(node);
        cluster.restart_with(node, &["--turns", turns]);
        cluster.wait_ready(node).await;
        until_links_carry(&cluster).await;
        client.batch_execute("UPDATE hits SET n = n + 1 WHERE id > 1").await.unwrap();
    }
    let client = connect(&cluster.url(2)).await.unwrap();
    let row = client.query_one("SELECT count(*) FROM hits WHERE id > 1 AND n = 2", &[]).await.unwrap();
    assert_eq!(row.get::<_, i64>(0), 63);
}
