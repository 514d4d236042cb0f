//! What connectors rely on beside `pgoutput`: the logging of all tables, dense ids, and the system identifier.

use std::sync::Arc;

use meridian_session::{ClusterSettings, ServerSettings, Session};
use meridian_types::{ClusterVersion, Gate};

use super::{World, replicating, run};
use crate::run_block;

const CHANGES: &str = "SELECT string_agg(data, '; ') FROM pg_logical_slot_get_changes('lines', NULL, NULL, 'include-xids', 'off')";

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

/// A cluster whose node knows the version too, as snapshots need.
async fn upgraded() -> World {
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Sql6.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    World::with_settings(World::new().await.kv, ServerSettings { cluster, ..ServerSettings::default() }).await
}

async fn logs_all_tables(world: &World) -> bool {
    let services = world.factory.services();
    services.unlist_slots().await.unwrap();
    services.catalog.refresh().await.unwrap();
    services.catalog.latest().database("defaultdb").unwrap().logs_all_tables()
}

#[tokio::test]
async fn all_tables_are_logged_for_as_long_as_a_slot_needs_it() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, replicating(&world).await);
    run(&mut a, "SELECT pg_create_logical_replication_slot('published', 'pgoutput')").await;
    assert!(!logs_all_tables(&world).await);
    run(&mut a, "SELECT pg_create_logical_replication_slot('lines', 'test_decoding')").await;
    run(&mut b, "CREATE_REPLICATION_SLOT passing TEMPORARY LOGICAL wal2json").await;
    run(&mut a, "SELECT pg_drop_replication_slot('lines')").await;
    assert!(logs_all_tables(&world).await);
    b.terminate().await;
    assert!(!logs_all_tables(&world).await);
}

#[tokio::test]
async fn a_new_slot_has_the_rows_of_a_transaction_that_was_open() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "CREATE TABLE t (id int PRIMARY KEY)").await;
    run(&mut a, "BEGIN; INSERT INTO t VALUES (1)").await;
    run(&mut b, "SELECT pg_create_logical_replication_slot('lines', 'test_decoding')").await;
    run(&mut a, "COMMIT").await;
    assert_eq!(value(&mut b, CHANGES).await, "BEGIN; table public.t: INSERT: id[integer]:1; COMMIT");
}

#[tokio::test]
async fn snapshots_list_dense_ids_and_no_id_crosses_the_switch() {
    let world = upgraded().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "CREATE TABLE t (id int PRIMARY KEY)").await;
    run(&mut a, "BEGIN; INSERT INTO t VALUES (1); SELECT txid_current()").await;
    run(&mut b, "ALTER DATABASE defaultdb SET transaction_ids = dense").await;
    assert!(run_block(&mut a, "COMMIT").await.contains("ERROR 40001"));
    assert_eq!(value(&mut world.session().await, "SHOW transaction_ids").await, "dense");

    run(&mut a, "BEGIN").await;
    let open: i64 = value(&mut a, "SELECT txid_current()").await.parse().unwrap();
    assert_eq!(value(&mut b, "SELECT txid_current()").await, (open + 1).to_string());
    assert_eq!(value(&mut b, "SELECT txid_current_snapshot()").await, format!("{open}:{}:{open}", open + 2));
    run(&mut a, "COMMIT").await;
    assert_eq!(value(&mut b, "SELECT txid_current_snapshot()").await, format!("{0}:{0}:", open + 2));
}

#[tokio::test]
async fn a_snapshot_beside_a_slot_warns_once() {
    let world = upgraded().await;
    let mut a = world.session().await;
    run(&mut a, "CREATE PUBLICATION everything FOR ALL TABLES").await;
    let snapshot = "SELECT pg_current_snapshot()";
    assert!(!run(&mut a, snapshot).await.contains("do not compare"));
    run(&mut a, "SELECT pg_create_logical_replication_slot('s', 'pgoutput')").await;
    assert!(run(&mut a, snapshot).await.contains("do not compare"));
    assert!(!run(&mut a, snapshot).await.contains("do not compare"));
}

#[tokio::test]
async fn the_system_identifier_follows_the_lineage_but_not_for_subscriptions() {
    let world = World::new().await;
    let mut replica = replicating(&world).await;
    let identify = async |session: &mut Session| {
        value(session, "IDENTIFY_SYSTEM").await.split(' ').next().unwrap().to_owned()
    };
    let first = identify(&mut replica).await;
    assert_eq!(first, value(&mut replica, "SELECT system_identifier FROM pg_control_system()").await);
    world.kv.change_site(|site| site.lineage += 1);
    assert_ne!(identify(&mut replica).await, first);
    run(&mut replica, "SELECT pg_catalog.current_setting('lineage', true)").await;
    let oid = value(&mut replica, "SELECT oid FROM pg_database WHERE datname = 'defaultdb'").await;
    assert_eq!(identify(&mut replica).await, oid);
}

#[tokio::test]
async fn the_plugins_and_dense_ids_wait_for_version_6() {
    let world = World::at(Gate::Sql5).await;
    let mut a = world.session().await;
    let later = [
        "SELECT pg_create_logical_replication_slot('s', 'wal2json')",
        "ALTER DATABASE defaultdb SET transaction_ids = dense",
    ];
    for sql in later {
        assert!(run_block(&mut a, sql).await.contains("ERROR 0A000"), "{sql}");
    }
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    for sql in later {
        run(&mut a, sql).await;
    }
}
