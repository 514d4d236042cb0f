//! Shards and replicas that follow the rows, and what a policy says.

use std::time::Duration;

use meridian_sql_tests::growth::{self, Mishap};
use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};

use super::bank::{Load, check_bank, create_bank, single_i64};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_while_nodes_come_and_go() {
    let grown = growth::run(200, &[Mishap::Kill, Mishap::Replace], 1).await;
    assert!(grown.wrong.is_empty(), "{:#?}", grown.wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_are_split_ahead_of_a_load() {
    let cluster = Cluster::start(ClusterKind::Processes, "ahead").await;
    let (client, other) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(1)).await.unwrap());
    client.batch_execute("SET CLUSTER SETTING shards.bytes_max = '8MB'").await.unwrap();
    client.batch_execute("CREATE TABLE wide (id int PRIMARY KEY, body text)").await.unwrap();
    let shards = async || single_i64(&other, "SELECT count(*) FROM meridian.shards").await.unwrap();
    let before = shards().await;
    // The node heeds the setting within seconds.
    let load = "BEGIN; INSERT INTO wide SELECT n, repeat('x', 1000) FROM generate_series(1, 50000) n";
    eventually("a load splits its shard", Duration::from_secs(120), || async {
        client.batch_execute("ROLLBACK").await.unwrap();
        client.batch_execute(load).await.unwrap();
        shards().await >= before + 3
    })
    .await;
    let refused = other.batch_execute("SELECT meridian.split_at('wide', 100)").await.unwrap_err();
    assert!(refused.as_db_error().unwrap().to_string().contains("a large transaction"), "{refused:?}");
    assert_eq!(single_i64(&other, "SELECT count(*) FROM wide").await.unwrap(), 0);
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(single_i64(&other, "SELECT sum(id) FROM wide").await.unwrap(), 50_000 * 50_001 / 2);
}

/// The primary key's entries go as sorted files, and those of the index in chunks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_killed_during_a_load_ends_with_the_same_rows() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "files").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for statement in [
        "SET CLUSTER SETTING scrubs.bytes_per_second = '256MB'",
        "CREATE TABLE loaded (id int PRIMARY KEY, body text, scattered int)",
        "CREATE INDEX ON loaded (scattered)",
        "SELECT meridian.transfer_leader(shard, 1) FROM meridian.shards",
        "BEGIN",
    ] {
        client.batch_execute(statement).await.unwrap();
    }
    let follower = 2;
    for part in 0..3 {
        let load = format!(
            "INSERT INTO loaded SELECT {part} * 140000 + n, md5(n::text), n % 997 FROM generate_series(1, 140000) n"
        );
        client.batch_execute(&load).await.unwrap();
        match part {
            0 => cluster.kill(follower),
            1 => cluster.restart(follower),
            _ => client.batch_execute("COMMIT").await.unwrap(),
        }
    }
    eventually("all replicas are equal", Duration::from_secs(120), || async {
        client.query_one("SELECT meridian.scrub()", &[]).await.is_ok_and(|row| row.get(0))
    })
    .await;
    let mended = "SELECT count(*) FROM meridian.scrubs WHERE differed IS NOT NULL";
    assert_eq!(single_i64(&client, mended).await.unwrap(), 0);
    assert_eq!(single_i64(&client, "SELECT sum(id) FROM loaded").await.unwrap(), 420_000 * 420_001 / 2);
    assert_eq!(
        single_i64(&client, "SELECT count(*) FROM loaded WHERE scattered = 1").await.unwrap(),
        3 * 141
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_gets_the_voters_and_witnesses_that_its_placement_names() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "placement").await;
    for node in [cluster.add_node(), cluster.add_node()] {
        cluster.wait_ready(node).await;
    }
    let client = connect(&cluster.url(0)).await.unwrap();
    create_bank(&client).await;
    let load = Load::start((0..3).map(|node| cluster.url(node)).collect());
    // The members of the shard with the accounts, which ends where the journal begins.
    let members = "SELECT string_agg(kind, ' ' ORDER BY kind) FROM meridian.replicas WHERE shard =
                     (SELECT shard FROM meridian.shards WHERE end_key =
                       (SELECT start_key FROM meridian.shards WHERE table_name = 'journal'))";
    for (placement, kinds) in [
        ("voters = 5, witnesses = 1", "voter voter voter voter witness"),
        ("voters = 3, witnesses = 1", "voter voter witness"),
    ] {
        client.batch_execute(&format!("ALTER TABLE account SET PLACEMENT ({placement})")).await.unwrap();
        eventually(kinds, Duration::from_secs(120), || async {
            client.query_one(members, &[]).await.is_ok_and(|row| row.get::<_, Option<&str>>(0) == Some(kinds))
        })
        .await;
    }
    check_bank(&client, &load.stop().await).await;
}
