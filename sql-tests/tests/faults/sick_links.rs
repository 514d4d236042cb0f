//! Links that lose packets or are cut, between real processes with certificates.
//!
//! The simulation checks the deadlines. Here the kernel's TCP is the subject, on a machine that may be overloaded.

use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use meridian_sql_tests::{Cluster, eventually};

const PATIENCE: Duration = Duration::from_secs(90);

/// Writes and reads rows that need large packets, on all shards of the table.
const LARGE: &str =
    "UPDATE t SET v = (SELECT string_agg(md5(k || '-' || n), '') FROM generate_series(1, 200) n);
    SELECT count(DISTINCT v) FROM t";

fn psql(cluster: &Cluster, node: usize, sql: &str) -> Command {
    let certs = cluster.certs().display();
    let keys =
        format!("sslrootcert={certs}/ca.crt sslcert={certs}/client.root.crt sslkey={certs}/client.root.key");
    let mut psql = Command::new("psql");
    psql.args(["-XwAtq", "-c", sql, &format!("{} sslmode=verify-full {keys}", cluster.url(node))]);
    psql.env("PGOPTIONS", "-c statement_timeout=20s");
    psql
}

/// The output of statements that succeed.
fn ask(cluster: &Cluster, node: usize, sql: &str) -> Option<String> {
    let out = psql(cluster, node, sql).output().unwrap();
    if !out.status.success() {
        eprint!("node {node}: {}", String::from_utf8_lossy(&out.stderr));
        return None;
    }
    Some(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

/// Repeats statements at a node until they print `answer`.
async fn until(cluster: &Cluster, node: usize, sql: &str, answer: &str) {
    eventually(sql, PATIENCE, || async { ask(cluster, node, sql).as_deref() == Some(answer) }).await;
}

async fn until_metric(cluster: &Cluster, node: usize, name: &str, value: usize) {
    eventually(name, PATIENCE, || async { cluster.metric(node, name) == Some(value) }).await;
}

/// A cluster whose first node leads all shards, and the id of that node.
async fn led_by_the_first(name: &str) -> Option<(Cluster, String)> {
    let cluster = Cluster::start_secure_apart(name).await?;
    until(&cluster, 1, "SET CLUSTER SETTING leaders.follow_clients = off", "").await;
    until(&cluster, 1, "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v text)", "").await;
    until(&cluster, 1, "INSERT INTO t SELECT k, '' FROM generate_series(1, 8) k ON CONFLICT DO NOTHING", "")
        .await;
    let find = format!("SELECT node_id FROM meridian.nodes WHERE address = '{}'", cluster.host(0));
    let id = OnceLock::new();
    eventually(&find, PATIENCE, || async {
        let found = ask(&cluster, 0, &find).filter(|found| !found.is_empty());
        found.is_some_and(|found| id.set(found).is_ok())
    })
    .await;
    let id = id.into_inner().unwrap();
    let elsewhere = format!("FROM meridian.shards WHERE leader IS DISTINCT FROM {id}");
    let transfer =
        format!("SELECT meridian.transfer_leader(shard, {id}) {elsewhere}; SELECT count(*) {elsewhere}");
    until(&cluster, 1, &transfer, "0").await;
    Some((cluster, id))
}

/// Checks that the first node gives way and sends its clients away, and that the others serve.
async fn the_others_take_over(cluster: &Cluster, id: &str) {
    until_metric(cluster, 0, "meridian_links_unfit", 1).await;
    until_metric(cluster, 0, "meridian_leaders", 0).await;
    until(cluster, 1, LARGE, "8").await;
    eventually("clients are sent to the sound nodes", PATIENCE, || async {
        cluster.readiness(0).contains("lose packets") && cluster.readiness(1) == cluster.readiness(2)
    })
    .await;
    for node in 1..3 {
        assert!(!cluster.log(node).contains("its links lose packets"), "a sound node has given way");
        until_metric(cluster, node, "meridian_links_lossy", 1).await;
        assert!(cluster.log(node).contains(&format!("node {id} loses packets")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_that_loses_large_packets_gives_way() {
    let Some((mut cluster, id)) = led_by_the_first("large-packets").await else { return };
    let network = cluster.network().unwrap();
    for (from, to) in [(0, 1), (0, 2), (1, 0), (2, 0)] {
        network.lose_large(from, to);
    }
    the_others_take_over(&cluster, &id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_misses_a_fifth_of_its_incoming_packets_gives_way() {
    let Some((mut cluster, id)) = led_by_the_first("lossy").await else { return };
    (1..3).for_each(|from| cluster.network().unwrap().lose_share(from, 0, 20));
    the_others_take_over(&cluster, &id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_from_the_leader_serves_by_way_of_the_third() {
    let Some((mut cluster, _)) = led_by_the_first("detour").await else { return };
    cluster.network().unwrap().cut(2, 0);
    for node in [0, 2] {
        until_metric(&cluster, node, "meridian_links_bypassed", 1).await;
    }
    until(&cluster, 2, LARGE, "8").await;
    until(&cluster, 2, "ALTER TABLE t ADD COLUMN IF NOT EXISTS w int DEFAULT 1", "").await;
    until(&cluster, 0, "SELECT sum(w) FROM t", "8").await;
    // Listing and cancelling the sessions of another node are administrative calls.
    let mut sleeper = psql(&cluster, 0, "SET statement_timeout = 0; SELECT pg_sleep(600)").spawn().unwrap();
    let cancel = "SELECT bool_or(pg_cancel_backend(pid)) FROM pg_stat_activity
        WHERE query LIKE '%pg_sleep(600)%' AND pid <> pg_backend_pid()";
    let waiting = std::thread::spawn(move || sleeper.wait().unwrap());
    eventually("a statement is cancelled across the cut", PATIENCE, || async {
        ask(&cluster, 2, cancel).is_some() && waiting.is_finished()
    })
    .await;
    cluster.network().unwrap().heal();
    for node in [0, 2] {
        until_metric(&cluster, node, "meridian_links_bypassed", 0).await;
    }
    until(&cluster, 2, LARGE, "8").await;
}
