//! Disks that hang, by a library that holds up system calls (`hanging.c`).

use std::path::Path;
use std::time::Duration;

use meridian_sql_tests::{Cluster, connect, eventually, package_folder};
use tokio_postgres::Client;

const PATIENCE: Duration = Duration::from_secs(90);

/// A cluster whose first node leads every shard, and a client of the second node.
async fn led_by_the_first(name: &str) -> (Cluster, Client) {
    let cluster = Cluster::start_preloaded(name, &package_folder().join("tests/faults/hanging.c")).await;
    let client = connect(&cluster.url(1)).await.unwrap();
    let setup = [
        "SET CLUSTER SETTING leaders.follow_clients = off",
        "SET CLUSTER SETTING placement.automatic = off",
        "CREATE TABLE counter (id int PRIMARY KEY, n int)",
        "INSERT INTO counter VALUES (1, 0)",
    ];
    for statement in setup {
        client.batch_execute(statement).await.unwrap();
    }
    let transfer =
        format!("SELECT meridian.transfer_leader(shard, {}) FROM meridian.shards", first_id(&cluster));
    eventually("the first node leads every shard", PATIENCE, || async {
        client.batch_execute(&transfer).await.is_ok() && cluster.led_shards(1) + cluster.led_shards(2) == 0
    })
    .await;
    client.batch_execute("UPDATE counter SET n = n + 1").await.unwrap();
    (cluster, client)
}

fn first_id(cluster: &Cluster) -> u64 {
    let page = cluster.http(0, "/api/v1/cluster").unwrap();
    let view: serde_json::Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
    let nodes = view["nodes"].as_array().unwrap();
    nodes.iter().find(|node| node["address"] == cluster.host(0)).unwrap()["node"].as_u64().unwrap()
}

/// Lets calls of one kind wait, for all files whose paths begin with `files`.
fn hang(cluster: &Cluster, kind: char, files: &Path) {
    std::fs::write(cluster.data().join("hang"), format!("{kind}{}", files.display())).unwrap();
}

fn heal(cluster: &Cluster) {
    std::fs::remove_file(cluster.data().join("hang")).unwrap();
}

async fn others_take_over(name: &str, kind: char, engine: &str, is_at_rest: bool) {
    let (cluster, client) = led_by_the_first(name).await;
    let shards = cluster.metric(0, "meridian_replicas").unwrap();
    hang(&cluster, kind, &cluster.folder(0).join(engine));
    let update = || async {
        let update = client.batch_execute("UPDATE counter SET n = n + 1");
        tokio::time::timeout(PATIENCE, update).await.expect("a write ends while the disk hangs").unwrap();
    };
    if !is_at_rest {
        update().await;
    }
    eventually("the others lead", PATIENCE, || async {
        cluster.led_shards(1) + cluster.led_shards(2) >= shards
    })
    .await;
    update().await;
    eventually("the node says why", PATIENCE, || async {
        cluster.readiness(0).contains("the disk is late")
            && cluster.metric(0, "meridian_disk_late") == Some(2)
            && cluster.status(1).contains("its disk is late")
            && cluster.log(0).contains("the disk is late")
    })
    .await;
    let n: i32 = client.query_one("SELECT n FROM counter", &[]).await.unwrap().get(0);
    assert_eq!(n, if is_at_rest { 2 } else { 3 });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_syncs_hang_gives_way() {
    others_take_over("hanging-syncs", 's', "", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_goes_on_hanging_exits() {
    let (mut cluster, _) = led_by_the_first("hanging-exit").await;
    // At the node itself, which then knows the setting at once.
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("SET CLUSTER SETTING disks.exit_after = '5s'").await.unwrap();
    hang(&cluster, 's', &cluster.folder(0));
    let began = std::time::Instant::now();
    while cluster.ended(0).is_none() {
        assert!(began.elapsed() < PATIENCE, "the node does not exit");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(cluster.log(0).contains("disks.exit_after"));
    heal(&cluster);
    cluster.restart(0);
    cluster.wait_ready(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_writes_hang_gives_way() {
    others_take_over("hanging-writes", 'w', "", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_reads_hang_gives_way_without_a_client() {
    others_take_over("hanging-reads", 'r', "", true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_engine_hangs_gives_way() {
    others_take_over("hanging-data", 'w', "data", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_all_disks_makes_no_node_give_up_a_lease() {
    let (cluster, client) = led_by_the_first("hanging-all").await;
    hang(&cluster, 's', cluster.data());
    let stall = async {
        let delay = |node| -> Option<f64> {
            let metrics = cluster.metrics(node)?;
            metrics.lines().find_map(|line| line.strip_prefix("meridian_disk_delay_seconds ")?.parse().ok())
        };
        eventually("the stall outlasts a lease", PATIENCE, || async {
            (0..3).all(|node| delay(node) > Some(5.0))
        })
        .await;
        assert_eq!([0, 1, 2].map(|node| cluster.metric(node, "meridian_disk_late")), [Some(1); 3]);
        heal(&cluster);
    };
    let (updated, ()) = tokio::join!(client.batch_execute("UPDATE counter SET n = n + 1"), stall);
    updated.unwrap();
    assert_eq!(cluster.metric(0, "meridian_leases_given_up_total"), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_answers_probes_while_it_opens_its_data() {
    let library = package_folder().join("tests/faults/hanging.c");
    let mut cluster = Cluster::start_preloaded("hanging-start", &library).await;
    cluster.kill(0);
    hang(&cluster, 's', &cluster.folder(0));
    cluster.restart(0);
    eventually("the node is alive", PATIENCE, || async {
        cluster.http(0, "/healthz").is_some_and(|page| page.ends_with("\r\n\r\nok\n"))
    })
    .await;
    assert_eq!(cluster.readiness(0), "the node is opening its data");
    heal(&cluster);
    eventually("the node is ready", PATIENCE, || async { cluster.readiness(0) == "ready" }).await;
}
