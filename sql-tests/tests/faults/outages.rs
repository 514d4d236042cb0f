//! Full ports, shards without a replica, and folders that must outlast a loss of power.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually, package_folder};

const PATIENCE: Duration = Duration::from_secs(90);

/// Shorter than the time after which a node gives up on a client that does not log in.
const BEFORE_LOGIN_ENDS: Duration = Duration::from_secs(50);

/// Connections that send nothing, or an opening that leads nowhere, in turns.
fn idle_connections(address: &str, opening: &[u8]) -> Vec<TcpStream> {
    let open = |number: usize| {
        let mut stream = TcpStream::connect(address).unwrap();
        // The node may have closed it already.
        let _sent = stream.write_all(&opening[..opening.len() * (number % 2)]);
        stream
    };
    (0..300).map(open).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_keep_out_no_client_peer_or_probe() {
    let mut cluster = Cluster::start_limited("full-ports", 400).await;
    let early = connect(&cluster.url(0)).await.unwrap();
    early.batch_execute("CREATE TABLE note (id int PRIMARY KEY)").await.unwrap();
    let _idle = [
        idle_connections(&format!("127.0.0.1:{}", cluster.pg_port(0)), b"\0\0\0\x08\x04\xd2\x16\x2f"),
        idle_connections(
            &format!("127.0.0.1:{}", cluster.http_port(0)),
            b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n",
        ),
        idle_connections(&cluster.host(0), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        idle_connections(&cluster.host(3), b"PRI"),
        idle_connections(&cluster.host(3), b"PRI"),
    ];
    // The second node must dial the first one and the time master anew, and the first one is its only partner.
    cluster.kill(2);
    cluster.kill(1);
    cluster.restart(1);
    eventually("a client, a probe and an operator are served", BEFORE_LOGIN_ENDS, || async {
        let Ok(client) = connect(&cluster.url(0)).await else { return false };
        client.batch_execute("INSERT INTO note VALUES (1) ON CONFLICT DO NOTHING").await.is_ok()
            && cluster.readiness(0) == "ready"
            && cluster.status(0).contains("\ng1 ")
            && cluster.metric(1, "meridian_clock_masters_rejected") == Some(0)
            && cluster.metric(0, "meridian_connections_evicted_total") > Some(0)
    })
    .await;
    assert!(!early.is_closed(), "a session is never evicted");
    assert!(!cluster.log(0).contains("Too many open files"), "{}", cluster.log(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_without_a_replica_stays_listed_and_takes_no_node_out() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "no-replica").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for sql in [
        "SET CLUSTER SETTING placement.automatic = off",
        "CREATE TABLE far (id int PRIMARY KEY)",
        "SELECT meridian.split_at('far', 0)",
        "SELECT meridian.split_at('far', 10)",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    let of_rows = "SELECT shard FROM meridian.shards WHERE start_key LIKE '%/1/0'";
    let shard: i64 = client.query_one(of_rows, &[]).await.unwrap().get(0);
    let mut doomed = vec![2];
    for stays in [1, 2] {
        let added = cluster.add_node();
        cluster.wait_ready(added).await;
        doomed.push(added);
        let moved = format!(
            "SELECT meridian.move_replica(shard, {stays}, {}) FROM meridian.shards
             WHERE shard = {shard} AND {stays} = ANY (replicas)",
            stays + 3
        );
        eventually("the replica moves", PATIENCE, || async { client.batch_execute(&moved).await.is_ok() })
            .await;
    }
    doomed.iter().for_each(|node| cluster.kill(*node));

    let listed = format!("SELECT 1 FROM meridian.shards WHERE shard = {shard} AND leader IS NULL");
    eventually("the shard is listed, with an alert and its metrics", PATIENCE, || async {
        let status = cluster.status(0);
        let sum = |name| [0, 1].iter().filter_map(|node| cluster.metric(*node, name)).sum::<usize>();
        status.contains(&format!("\ng{shard} "))
            && status.contains(&format!("alert: shard {shard} has no replica"))
            && sum("meridian_shards_without_replica") == 1
            && client.query_one(&listed, &[]).await.is_ok()
    })
    .await;
    eventually("failed calls are reported, and the nodes stay ready", PATIENCE, || async {
        assert!(client.batch_execute("SELECT * FROM far WHERE id = 1").await.is_err());
        cluster.metric(0, "meridian_shards_unserved") == Some(1)
            && [0, 1].iter().all(|node| cluster.readiness(*node) == "ready")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_folders_are_synced_with_their_parents() {
    let cluster = Cluster::start_preloaded("syncs", &package_folder().join("tests/faults/syncs.c")).await;
    let root = cluster.data().canonicalize().unwrap();
    let is_synced = |folder: &Path| {
        std::fs::read_to_string(root.join("synced")).unwrap().lines().any(|line| Path::new(line) == folder)
    };
    for folder in [root.join("n1/log"), root.join("n1/data"), root.join("n1"), root.clone()] {
        assert!(is_synced(&folder), "{}", folder.display());
    }
    // An operator makes the location, and does not sync it.
    let location = root.join("a/b/c/d");
    std::fs::create_dir_all(&location).unwrap();
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    client.batch_execute(&format!("BACKUP TABLE t INTO 'file://{}'", location.display())).await.unwrap();
    for folder in location.ancestors().take(4) {
        assert!(is_synced(folder), "{}", folder.display());
    }
}
