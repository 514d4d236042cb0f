//! Backups, restores and index builds cost what has changed, are shared by the nodes, and outlast their runners.

use std::time::Duration;

use meridian_sql_tests::{Cluster, connect, eventually};
use tokio_postgres::Client;

use super::backup::rows;

const PATIENCE: Duration = Duration::from_secs(120);

/// Three nodes with a table `t` of about 12 MB in four shards, and a location for backups.
async fn start(name: &str) -> (Cluster, Client, String) {
    start_with(name, &[]).await
}

async fn start_with(name: &str, flags: &[&str]) -> (Cluster, Client, String) {
    let flags = [&["--log", "warn,meridian_schema=info"][..], flags].concat();
    let cluster = Cluster::start_with(name, &flags).await.without_limit();
    let place = cluster.data().join("backups");
    std::fs::create_dir_all(&place).unwrap();
    let client = connect(&cluster.url(0)).await.unwrap();
    rows(&client, "CREATE TABLE t (k int PRIMARY KEY, n int, v text)").await;
    rows(&client, "SELECT meridian.split_at('t', g * 1500) FROM generate_series(1, 3) g").await;
    rows(&client, "INSERT INTO t SELECT g, g, repeat(md5(g::text), 60) FROM generate_series(1, 6000) g")
        .await;
    (cluster, client, format!("'file://{}'", place.display()))
}

async fn digest(client: &Client, table: &str) -> Vec<Vec<String>> {
    rows(client, &format!("SELECT count(*), sum(hashtext(k || ' ' || n || left(v, 40))) FROM {table}")).await
}

/// `false` also while the query fails.
async fn has_rows(client: &Client, sql: &str) -> bool {
    client.query(sql, &[]).await.is_ok_and(|found| !found.is_empty())
}

/// The number of nodes that have joined another node's job of this kind.
fn workers(cluster: &Cluster, work: &str) -> usize {
    let has_joined = |line: &str| line.contains("joined a job") && line.contains(work);
    (0..3).filter(|node| cluster.log(*node).lines().any(has_joined)).count()
}

/// Has a fourth node lead all shards. It has their versions only from snapshots.
async fn lead_at_new_node(cluster: &mut Cluster, client: &Client) {
    for setting in ["placement.automatic", "leaders.follow_clients"] {
        rows(client, &format!("SET CLUSTER SETTING {setting} = off")).await;
    }
    let new = cluster.add_node();
    cluster.wait_ready(new).await;
    let steps = "SELECT meridian.move_replica(shard, 3, 4) FROM meridian.replicas WHERE node_id = 3;
                 SELECT meridian.transfer_leader(shard, 4) FROM meridian.shards";
    eventually("the new node leads", PATIENCE, || async { client.batch_execute(steps).await.is_ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_backups_agree_with_both_moments_through_loads_splits_merges_and_repairs() {
    let (mut cluster, mut client, url) = start("backup-oracle").await;
    let backup = format!("BACKUP TABLE t INTO {url}");
    let mut since = rows(&client, &backup).await[0][2].clone();
    assert_eq!(workers(&cluster, "backup"), 2);
    // The load's rows are stored before one backup, and commit before the next.
    let loader = connect(&cluster.url(1)).await.unwrap();
    for (change, restarts) in [
        (
            "UPDATE t SET n = -n WHERE k % 100 = 0; SELECT meridian.merge_at('t', 3000); CREATE INDEX ON t (n)",
            false,
        ),
        ("DELETE FROM t WHERE k % 70 = 0; SELECT meridian.split_at('t', 700)", false),
        (
            "BEGIN; INSERT INTO t SELECT g, g, repeat(md5(g::text), 60) FROM generate_series(6001, 16000) g",
            false,
        ),
        ("COMMIT; UPDATE t SET n = n + 1 WHERE k % 500 = 1", true),
    ] {
        for statement in change.split("; ") {
            rows(&loader, statement).await;
        }
        if restarts {
            for node in 0..3 {
                cluster.kill(node);
                cluster.restart(node);
                cluster.wait_ready(node).await;
            }
            client = connect(&cluster.url(0)).await.unwrap();
            lead_at_new_node(&mut cluster, &client).await;
        }
        let made = rows(&client, &backup).await.remove(0);
        let at = |moment: &str| format!("(SELECT k, n FROM t AS OF SYSTEM TIME '{moment}')");
        let compare = format!(
            "SELECT count(b.k), count(*) FILTER (WHERE a.n IS DISTINCT FROM b.n) FROM {} a FULL JOIN {} b ON a.k = b.k",
            at(&since),
            at(&made[2])
        );
        let shown = rows(&client, &format!("SHOW BACKUPS IN {url}")).await.pop().unwrap();
        assert_eq!(shown[4..6], rows(&client, &compare).await[0], "after {change}");
        since.clone_from(&made[2]);
    }
    rows(&client, &format!("RESTORE TABLE t FROM {url} INTO copy")).await;
    assert_eq!(workers(&cluster, "restore"), 2);
    assert_eq!(digest(&client, "copy").await, digest(&client, "t").await);
    rows(&client, "SELECT meridian.check_table('copy')").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_nodes_build_and_restore_all_rows_in_several_lanes() {
    let (cluster, client, url) = start_with("backup-lanes", &["--cores", "32"]).await;
    rows(&client, "CREATE UNIQUE INDEX ON t (n)").await;
    rows(&client, &format!("BACKUP TABLE t INTO {url}")).await;
    rows(&client, &format!("RESTORE TABLE t FROM {url} INTO copy")).await;
    assert_eq!(workers(&cluster, "restore"), 2);
    assert_eq!(digest(&client, "copy").await, digest(&client, "t").await);
    rows(&client, "SELECT meridian.check_table('t'), meridian.check_table('copy')").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_that_reaches_a_location_does_all_the_work() {
    let (cluster, client, url) = start("backup-one-mount").await;
    // This path exists only for the first node's process.
    let url = url.replace("file://", &format!("file:///proc/self/task/{}/root", cluster.pid(0)));
    for kind in ["full", "incremental"] {
        rows(&client, "UPDATE t SET n = n + 1 WHERE k % 100 = 0").await;
        assert_eq!(rows(&client, &format!("BACKUP TABLE t INTO {url}")).await[0][3], kind);
    }
    rows(&client, &format!("RESTORE TABLE t FROM {url} INTO copy")).await;
    assert_eq!(digest(&client, "copy").await, digest(&client, "t").await);
    assert_eq!([workers(&cluster, "backup"), workers(&cluster, "restore")], [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_a_family_goes_on_when_its_node_dies() {
    let (mut cluster, client, url) = start("restore-family").await;
    rows(&client, "ALTER TABLE t SET INTERLEAVE IN t").await;
    rows(&client, "CREATE INDEX ON t (k, n)").await;
    rows(&client, "CREATE TABLE u (k int PRIMARY KEY, n int, v text) INTERLEAVE IN t").await;
    rows(&client, "INSERT INTO u SELECT g * 60, g, 'u' FROM generate_series(1, 100) g").await;
    rows(&client, "SELECT meridian.split_at('t', g * 1500) FROM generate_series(1, 3) g").await;
    rows(&client, &format!("BACKUP TABLE t, u INTO {url}")).await;
    assert_eq!(workers(&cluster, "backup"), 2);
    let expected = [digest(&client, "t").await, digest(&client, "u").await];
    rows(&client, "DROP TABLE t, u").await;
    rows(&client, "SET CLUSTER SETTING schema_changes.rest = '5s'").await;
    let other = connect(&cluster.url(1)).await.unwrap();
    tokio::spawn(async move { client.batch_execute(&format!("RESTORE TABLE t, u FROM {url}")).await });
    let is_halfway = "SELECT 1 FROM meridian.jobs WHERE kind = 'restore' AND rows_done > 4500";
    eventually("some slices are loaded", PATIENCE, || has_rows(&other, is_halfway)).await;
    cluster.kill(0);
    eventually("the tables are in force", PATIENCE, || has_rows(&other, "SELECT 1 FROM u LIMIT 1")).await;
    assert!((1..3).any(|node| cluster.log(node).contains("a restore goes on from its checkpoint")));
    assert_eq!([digest(&other, "t").await, digest(&other, "u").await], expected);
    assert_eq!(rows(&other, "SELECT index_name FROM meridian.families").await.len(), 3);
    rows(&other, "SELECT meridian.check_table('t')").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_its_ids_and_rows_when_its_node_dies() {
    let (mut cluster, client, url) = start("restore-resumed").await;
    rows(&client, "CREATE INDEX ON t (n)").await;
    rows(&client, &format!("BACKUP TABLE t INTO {url}")).await;
    rows(&client, "SET CLUSTER SETTING schema_changes.rest = '5s'").await;
    let (other, restore) =
        (connect(&cluster.url(1)).await.unwrap(), format!("RESTORE TABLE t FROM {url} INTO copy"));
    tokio::spawn(async move { client.batch_execute(&restore).await });
    let job = |condition: &str| format!("SELECT 1 FROM meridian.jobs WHERE kind = 'restore' AND {condition}");
    let (is_halfway, is_done) =
        (job("state = 'running' AND rows_done > 4500"), job("state = 'succeeded' AND rows_done = 6000"));
    eventually("some slices are loaded", PATIENCE, || has_rows(&other, &is_halfway)).await;
    cluster.kill(0);
    eventually("another node ends the restore", PATIENCE, || has_rows(&other, &is_done)).await;
    assert!((1..3).any(|node| cluster.log(node).contains("a restore goes on from its checkpoint")));
    eventually("the table is in force", PATIENCE, || has_rows(&other, "SELECT 1 FROM copy LIMIT 1")).await;
    assert_eq!(digest(&other, "copy").await, digest(&other, "t").await);
    rows(&other, "SELECT meridian.check_table('copy')").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_share_an_index_build_and_its_runner_reports_their_errors() {
    let (cluster, client, _) = start("index-shared").await;
    rows(&client, "INSERT INTO t SELECT g, g FROM generate_series(6001, 110000) g").await;
    rows(&client, "ANALYZE t").await;
    rows(&client, "CREATE INDEX ON t (n)").await;
    assert_eq!(workers(&cluster, "index"), 2);
    assert!(!cluster.log(0).contains("has not done its part"));
    rows(&client, "SELECT meridian.check_table('t')").await;
    let refused = client.batch_execute("CREATE INDEX ON t ((1 / (n - 2000)))").await.unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "22012");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_schedule_keeps_its_versions_with_an_alert_until_it_is_dropped() {
    let (cluster, client, url) = start("backup-pins").await;
    rows(&client, &format!("CREATE SCHEDULE s FOR BACKUP TABLE t INTO {url} EVERY '10 seconds'")).await;
    let is_made = "SELECT 1 FROM meridian.jobs WHERE kind = 'backup' AND state = 'succeeded'";
    eventually("the first backup is made", PATIENCE, || has_rows(&client, is_made)).await;
    let schedule = rows(&client, "SELECT job_id FROM meridian.jobs WHERE kind = 'schedule'").await;
    rows(&client, &format!("PAUSE JOB {}", schedule[0][0])).await;
    let is_paused = "SELECT 1 FROM meridian.jobs WHERE state = 'paused'";
    eventually("the schedule rests", PATIENCE, || has_rows(&client, is_paused)).await;
    let past = format!(
        "SELECT 1 FROM t AS OF SYSTEM TIME '{}' WHERE k = 1",
        rows(&client, "SELECT now()").await[0][0]
    );
    rows(&client, "SET CLUSTER SETTING gc.ttl = '10s'").await;
    rows(&client, "SET result_cache = off; DELETE FROM t WHERE k = 1").await;
    eventually("the alert comes", PATIENCE, || async { cluster.status(0).contains("keeps old versions") })
        .await;
    assert!(has_rows(&client, &past).await);
    rows(&client, "DROP SCHEDULE s").await;
    eventually("the versions go", PATIENCE, || async { !has_rows(&client, &past).await }).await;
}
