//! The way to a shard, whatever has moved; and nodes that come back as somebody else, or from somewhere else.

use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, chaos, connect, eventually};

use super::bank::{Load, check_bank, create_bank};
use super::members::await_replacement;

/// User data moves from three nodes to one of them and two new ones, and then that one dies. The two new ones elect a
/// leader, whom every node must find. So must a former member that restarts, whose gateway knows nothing but where the
/// cluster began.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_whose_replicas_moved_is_found_whoever_dies_or_restarts() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "moved").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    chaos::create_beat(&client).await;
    let (fourth, fifth) = (cluster.add_node(), cluster.add_node());
    cluster.wait_ready(fourth).await;
    cluster.wait_ready(fifth).await;
    let groups = client.query("SELECT shard FROM meridian.shards WHERE shard > 1", &[]).await.unwrap();
    for group in groups.iter().map(|row| row.get::<_, i64>(0)) {
        for (from, to) in [(2, 4), (3, 5)] {
            let moving = format!("SELECT meridian.move_replica({group}, {from}, {to})");
            client.batch_execute(&moving).await.unwrap();
        }
    }
    chaos::write_at(&cluster, &[0, 1, 2, fourth, fifth]).await;
    for former in [1, 2] {
        cluster.kill(former);
        cluster.restart(former);
        cluster.wait_ready(former).await;
        chaos::write_at(&cluster, &[former]).await;
    }
    cluster.kill(0);
    chaos::write_at(&cluster, &[1, 2, fourth, fifth]).await;
    cluster.kill(1);
    cluster.restart(1);
    chaos::write_at(&cluster, &[1]).await;
}

fn copy_folder(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_folder(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// A folder is put back as it was before some transactions that its node had a part in. The node must not vote with it:
/// it finds out, sets the folder aside and takes the place of the node that it was.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_folder_was_restored_from_a_copy_joins_as_a_new_one() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "restored").await;
    create_bank(&connect(&cluster.url(0)).await.unwrap()).await;
    let load = Load::start((0..3).map(|i| cluster.url(i)).collect());
    eventually("load is under way", Duration::from_secs(30), || async { load.count() > 20 }).await;
    let (folder, copy) = (cluster.folder(1), cluster.data().join("copy"));
    cluster.kill(1);
    copy_folder(&folder, &copy);
    cluster.restart(1);
    cluster.wait_ready(1).await;
    let before = load.count();
    eventually("the node takes part in more", Duration::from_secs(60), || async {
        load.count() > before + 500
    })
    .await;

    cluster.kill(1);
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::rename(&copy, &folder).unwrap();
    cluster.restart(1);
    let homes = await_replacement(&cluster, 0, 2).await;
    assert!(homes.iter().any(|node| *node > 3), "no replica is on a new node: {homes:?}");
    cluster.wait_ready(1).await;
    assert!(cluster.log(1).contains("remembers a later state of this node"), "it says why");
    let acknowledged = load.stop().await;
    for node in 0..3 {
        check_bank(&connect(&cluster.url(node)).await.unwrap(), &acknowledged).await;
    }
}

/// A node restarts with a member of another cluster in its `--join`, and a copy of its folder starts beside it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_stranger_nor_a_copy_stops_a_member() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "member").await;
    let strangers = Cluster::start(ClusterKind::Processes, "strangers").await;
    chaos::create_beat(&connect(&cluster.url(0)).await.unwrap()).await;
    cluster.kill(1);
    let copy = cluster.data().join("copy");
    copy_folder(&cluster.folder(1), &copy);
    cluster.set_flag(1, "--join", &format!("{},{}", cluster.host(0), strangers.host(0)));
    cluster.restart(1);
    cluster.wait_ready(1).await;
    let twin = cluster.add_node_with(&["--data", copy.to_str().unwrap()]);
    eventually("both are refused", Duration::from_secs(60), || async {
        cluster.log(1).contains("another cluster")
            && cluster.log(twin).contains("a copy of its data directory")
    })
    .await;
    cluster.kill(2);
    chaos::write_at(&cluster, &[0, 1]).await;
}

/// All nodes are stopped, two come back at each other's addresses, and one listens at every address of its machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_known_by_their_folders_and_not_by_their_addresses() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "addresses").await;
    chaos::create_beat(&connect(&cluster.url(0)).await.unwrap()).await;
    let hosts = [0, 1, 2].map(|node| cluster.host(node));
    (0..3).for_each(|node| cluster.kill(node));
    cluster.set_flag(1, "--listen", &hosts[2]);
    cluster.set_flag(2, "--listen", &hosts[1]);
    cluster.set_flag(0, "--listen", &hosts[0].replace("127.0.0.1", "0.0.0.0"));
    (0..3).for_each(|node| cluster.restart(node));
    chaos::write_at(&cluster, &[0, 1, 2]).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let book = "SELECT node_id, address FROM meridian.nodes WHERE is_live ORDER BY 1";
    eventually("each node is known where it is", Duration::from_secs(30), || async {
        let Ok(rows) = client.query(book, &[]).await else { return false };
        let known: Vec<(i32, String)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        known == [(1, hosts[0].clone()), (2, hosts[2].clone()), (3, hosts[1].clone())]
    })
    .await;
}
