//! A copy of available tables that is cut off, and is then decommissioned in its absence.

use std::process::{Command, Stdio};
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually, meridian_binary};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

const PATIENCE: Duration = Duration::from_secs(90);

/// The first value of a query's answer.
async fn value(client: &Client, sql: &str) -> Option<String> {
    client.simple_query(sql).await.ok()?.into_iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_is_away_turns_strict_clients_away_and_loses_no_write_in_silence() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "copy-away").await;
    let copy = cluster.add_node();
    cluster.wait_ready(copy).await;
    let in_shop = |url: String| url.replace("defaultdb", "shop");
    connect(&cluster.url(0)).await.unwrap().batch_execute("CREATE DATABASE shop").await.unwrap();
    let client = connect(&in_shop(cluster.url(0))).await.unwrap();
    client.batch_execute("ALTER DATABASE shop SET AVAILABLE (nodes = '4')").await.unwrap();
    client.batch_execute("CREATE TABLE sale (item text PRIMARY KEY) LOCALITY AVAILABLE").await.unwrap();
    let now = value(&client, "SELECT clock_timestamp()").await.unwrap();
    let at_copy = connect(&in_shop(cluster.url(copy))).await.unwrap();
    let has_base = format!("SELECT base > '{now}' FROM meridian.copies WHERE is_local");
    eventually("the copy has the table", PATIENCE, || async {
        value(&at_copy, &has_base).await.is_some_and(|v| v == "t")
    })
    .await;

    (0..3).for_each(|node| cluster.kill(node));
    eventually("a strict session is read-only", PATIENCE, || async {
        let Ok(client) = connect(&in_shop(cluster.url(copy))).await else { return false };
        value(&client, "SHOW transaction_read_only").await.is_some_and(|v| v == "on")
    })
    .await;
    let other_database = tokio::time::timeout(Duration::from_secs(5), connect(&cluster.url(copy))).await;
    assert!(!matches!(other_database, Ok(Ok(_))), "the node is no copy of that database");
    let seller = connect(&in_shop(cluster.url(copy))).await.unwrap();
    seller.batch_execute("SET consistency = available").await.unwrap();
    seller.batch_execute("INSERT INTO sale VALUES ('kettle')").await.unwrap();
    let receipt = value(&seller, "SHOW receipt").await.unwrap();

    cluster.kill(copy);
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        cluster.wait_ready(node).await;
    }
    let host = cluster.host(0);
    let decommission = |flags: &[&str]| {
        let mut command = Command::new(meridian_binary());
        command.args(["node", "decommission", "--host", &host, "--node", "4"]).args(flags);
        tokio::task::block_in_place(|| command.stdin(Stdio::null()).output().unwrap())
    };
    let unconfirmed = decommission(&[]);
    assert!(!unconfirmed.status.success());
    assert!(String::from_utf8_lossy(&unconfirmed.stdout).contains("tentative writes"), "{unconfirmed:?}");
    let confirmed = decommission(&["--yes"]);
    assert!(confirmed.status.success(), "{confirmed:?}");

    let client = connect(&in_shop(cluster.url(0))).await.unwrap();
    let outcome = format!("SELECT meridian.outcome('{receipt}')");
    eventually("the write is lost", PATIENCE, || async {
        value(&client, &outcome).await.is_some_and(|v| v == "lost")
    })
    .await;
    let after =
        client.batch_execute(&format!("SET after_receipt = '{receipt}'; TABLE sale")).await.unwrap_err();
    assert_eq!(after.code(), Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));

    cluster.restart(copy);
    let file = cluster.folder(copy).join("tentative-writes.jsonl");
    eventually("the node writes its log out", PATIENCE, || async {
        std::fs::read_to_string(&file).is_ok_and(|text| text.contains(r#""key": {"item": "kettle"}"#))
    })
    .await;
}
