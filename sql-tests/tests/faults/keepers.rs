//! A cluster that keeps its own time: what it cannot have, and how a keeper leaves.

use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};

const PATIENCE: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regional_autonomy_needs_utc() {
    const AUTONOMY: &str = "ALTER DATABASE shop SET REGIONAL AUTONOMY '1h'";
    const OWN_TIME: &[&str] = &["clock", "source", "cluster"];
    let cluster = Cluster::start(ClusterKind::Processes, "autonomy-utc").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute(r#"CREATE DATABASE shop PRIMARY REGION "default""#).await.unwrap();
    eventually(AUTONOMY, PATIENCE, || async { client.batch_execute(AUTONOMY).await.is_ok() }).await;
    let backups = cluster.folder(0).with_file_name("backups");
    std::fs::create_dir(&backups).unwrap();
    let location = format!("'file://{}'", backups.display());
    client.batch_execute(&format!("BACKUP DATABASE shop INTO {location}")).await.unwrap();
    let refusal = cluster.ask(0, OWN_TIME).await.unwrap_err();
    assert!(refusal.contains("regional autonomy needs UTC"), "{refusal}");

    client.batch_execute("ALTER DATABASE shop RESET REGIONAL AUTONOMY").await.unwrap();
    eventually("the source changes", PATIENCE, || async { cluster.ask(0, OWN_TIME).await.is_ok() }).await;
    let error = client.batch_execute(AUTONOMY).await.unwrap_err();
    let error = error.as_db_error().unwrap();
    assert_eq!(error.code().code(), "55000");
    assert!(error.message().contains("keeps its own time"), "{error}");

    client.batch_execute(&format!("RESTORE DATABASE shop FROM {location} INTO copy")).await.unwrap();
    let autonomy = "SELECT autonomy::text FROM meridian.database_regions WHERE database = 'copy'";
    assert_eq!(client.query_one(autonomy, &[]).await.unwrap().get::<_, Option<String>>(0), None);
}

/// Replicas move sooner than the keepers change, so a command that waited only for them would leave the node a keeper.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decommissioned_node_is_no_keeper() {
    let mut cluster = Cluster::start_with_keepers("keeper-leaves").await;
    let before = cluster.ask(0, &["clock", "source"]).await.unwrap();
    assert_eq!(before, "source: cluster, by the keepers n1, n2, n3\n");
    let added = cluster.add_node();
    cluster.wait_ready(added).await;
    eventually("the node leaves", PATIENCE, || async { cluster.decommission(0, 3).await.is_ok() }).await;
    let after = cluster.ask(0, &["clock", "source"]).await.unwrap();
    assert!(after.starts_with("source: cluster") && !after.contains("n3"), "{after}");
}
