//! Shards that merge, replicas that are compared, and a majority that is lost for good.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually, meridian_binary};
use tokio_postgres::Client;

use super::bank::{Load, check_bank, create_bank, single_i64};
use super::disks::{NEEDLE, damage};
use super::members::await_replacement;

const PATIENCE: Duration = Duration::from_secs(90);

async fn shards(client: &Client) -> i64 {
    single_i64(client, "SELECT count(*) FROM meridian.shards").await.unwrap()
}

async fn goes_on(load: &Load) {
    let before = load.count();
    eventually("transfers go on", PATIENCE, || async { load.count() > before + 10 }).await;
}

/// Transfers cross the borders that go. A node is killed in the middle of the merges, and misses some of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_merge_under_load_while_a_node_is_killed() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "merges").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    create_bank(&client).await;
    let at_first = shards(&client).await;
    let call = |function: &str, key: i32| format!("SELECT meridian.{function}('account', {key})");
    let borders = [4, 8, 12, 16];
    for key in borders {
        client.batch_execute(&call("split_at", key)).await.unwrap();
    }
    let load = Load::start((0..3).map(|i| cluster.url(i)).collect());
    goes_on(&load).await;
    client.batch_execute(&call("merge_at", 5)).await.unwrap();
    assert_eq!(shards(&client).await, at_first + 4, "no shard begins there");

    let merge = async |key: i32| {
        eventually("a merge", PATIENCE, || async {
            client.batch_execute(&call("merge_at", key)).await.is_ok()
        })
        .await;
    };
    merge(8).await;
    assert_eq!(shards(&client).await, at_first + 3);
    let kill = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.kill(2);
    };
    // It may end either way.
    let interrupted = call("merge_at", 12);
    let _ = tokio::join!(client.batch_execute(&interrupted), kill);
    goes_on(&load).await;
    cluster.restart(2);
    cluster.wait_ready(2).await;
    for key in borders {
        merge(key).await;
    }
    assert_eq!(shards(&client).await, at_first);
    goes_on(&load).await;

    let acknowledged = load.stop().await;
    for node in 0..3 {
        eventually("the replicas of absorbed shards are gone", PATIENCE, || async {
            cluster.metric(node, "meridian_replicas") == Some(at_first as usize)
        })
        .await;
        check_bank(&connect(&cluster.url(node)).await.unwrap(), &acknowledged).await;
    }
    assert!(client.query_one("SELECT meridian.scrub()", &[]).await.unwrap().get::<_, bool>(0));

    client.batch_execute(&call("split_at", 8)).await.unwrap();
    for statement in [
        "CREATE TABLE dropped (k int PRIMARY KEY)",
        "SELECT meridian.split_at('dropped', 1)",
        "DROP TABLE dropped",
        "SET CLUSTER SETTING shards.merge_after = '1s'",
    ] {
        client.batch_execute(statement).await.unwrap();
    }
    eventually("the placer merges what a dropped table has left", PATIENCE, || async {
        shards(&client).await < at_first + 2
    })
    .await;
    let asked_for = "SELECT count(*) FROM meridian.shards WHERE start_key LIKE '%/1/8'";
    assert_eq!(single_i64(&client, asked_for).await.unwrap(), 1, "a border that a user has asked for stays");
}

/// What a scrub reads first after a bit has flipped on a running node's disk. The node ends, is started again as a service
/// would be, and gets the rows from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_finds_a_flipped_bit_that_no_client_reads() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "scrub").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    // Rows around it, so that its block is none that a start reads.
    let create = format!(
        "CREATE TABLE note (id int PRIMARY KEY, body text);
         INSERT INTO note SELECT x, CASE x WHEN 500 THEN '{NEEDLE}' ELSE md5(x::text) || md5((-x)::text) END
         FROM generate_series(1, 1000) x"
    );
    client.batch_execute(&create).await.unwrap();
    let scrub =
        async || client.query_one("SELECT meridian.scrub()", &[]).await.map(|row| row.get::<_, bool>(0));
    assert!(scrub().await.unwrap());
    let equal =
        "SELECT count(*) FROM meridian.scrubs WHERE state = 'equal' AND proved_equal > now() - interval '1h'";
    assert_eq!(single_i64(&client, equal).await.unwrap(), shards(&client).await);
    assert!(single_i64(&client, "SELECT sum(rows)::bigint FROM meridian.scrubs").await.unwrap() >= 1000);

    // What the write-ahead log of the data has goes into files at a start.
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait_ready(2).await;
    assert!(damage(&cluster.folder(2).join("data"), "sst", NEEDLE.as_bytes()) > 0, "no block to damage");
    eventually("the scrub meets the damage", PATIENCE, || async {
        let is_equal = matches!(scrub().await, Ok(true));
        let is_found = cluster.log(2).contains("the data is damaged");
        assert!(is_found || !is_equal, "a damaged replica is proved equal");
        is_found
    })
    .await;
    eventually("the replicas are equal again", PATIENCE, || async { matches!(scrub().await, Ok(true)) })
        .await;
    assert_eq!(cluster.ended(2), None, "a repair needs no restart");
}

/// `meridian node recover` with an answer on its terminal: whether it succeeds, and all that it prints.
async fn recover(cluster: &Cluster, lost: &str, answer: &'static str) -> (bool, String) {
    let mut command = Command::new(meridian_binary());
    command.args(["node", "recover", "--host", &cluster.host(0), "--lost", lost]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = move || {
        let mut child = command.spawn().unwrap();
        // It does not read where it refuses at once.
        let _ = child.stdin.take().unwrap().write_all(answer.as_bytes());
        child.wait_with_output().unwrap()
    };
    let out = tokio::task::spawn_blocking(run).await.unwrap();
    (out.status.success(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

/// Two of three nodes are lost with their folders, and with them the majority of every shard, the shard map's included.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_three_brings_the_cluster_back() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "recover").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    create_bank(&client).await;
    client.batch_execute("SELECT meridian.split_at('account', 10)").await.unwrap();
    let load = Load::start(vec![cluster.url(0)]);
    goes_on(&load).await;
    let mut acknowledged = load.stop().await;
    // The survivor has every commit once it has taken part in a scrub.
    client.batch_execute("SELECT meridian.scrub()").await.unwrap();

    let (is_done, said) = recover(&cluster, "2,3", "yes\n").await;
    assert!(!is_done && said.contains("is not lost: it answers"), "{said}");
    for node in [1, 2] {
        cluster.kill(node);
        std::fs::remove_dir_all(cluster.folder(node)).unwrap();
    }
    let (is_done, said) = recover(&cluster, "2", "yes\n").await;
    assert!(!is_done && said.contains("node 3 does not answer"), "{said}");
    let (is_done, said) = recover(&cluster, "2,3", "no\n").await;
    assert!(
        !is_done && said.contains("shard 1, keys from the start") && said.contains("may be lost"),
        "{said}"
    );
    assert!(said.contains("nothing was changed"), "{said}");
    let (is_done, said) = recover(&cluster, "2,3", "yes\n").await;
    assert!(is_done, "{said}");

    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("INSERT INTO journal VALUES (-1, 0, 0, 0)").await.unwrap();
    acknowledged.push(-1);
    check_bank(&client, &acknowledged).await;

    cluster.restart(1);
    cluster.restart(2);
    assert_eq!(await_replacement(&cluster, 0, 2).await, [1, 4, 5]);
    eventually("all of them vote", PATIENCE, || async {
        single_i64(&client, "SELECT count(*) FROM meridian.replicas WHERE kind <> 'voter'").await.ok()
            == Some(0)
    })
    .await;
    cluster.wait_ready(1).await;
    check_bank(&connect(&cluster.url(1)).await.unwrap(), &acknowledged).await;
}
