//! The log in the directories of families, and the labels by which replicas filter it.

use std::sync::Arc;

use meridian_exec::{record_logging_families, trim_change_log};
use meridian_keys::change_log::{self, Minute};
use meridian_kv_api::{ChangePosition, ChangesRequest, Kv, KvWrite, write_blindly};
use meridian_session::{ClusterSettings, ServerSettings, Session};
use meridian_stream::Lsn;
use meridian_types::{ClusterVersion, Duration, Gate, Span, Timestamp};

use super::{PUBLICATION, changes, read, run, start, with_slot};
use crate::World;

const HOUR: Duration = Duration::from_secs(3_600);
const TABLES: [&str; 3] = [
    "CREATE TABLE shops (id int PRIMARY KEY)",
    "CREATE TABLE sales (shop int, id int, PRIMARY KEY (shop, id)) INTERLEAVE IN shops",
    "CREATE TABLE notes (id int PRIMARY KEY)",
];

async fn shops(gate: Gate, publications: &[&str]) -> (World, Session, Session) {
    let version = Arc::new(ClusterVersion::default());
    version.learn(gate.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    let settings = ServerSettings { cluster, ..ServerSettings::default() };
    let world = World::with_settings(World::at(gate).await.kv, settings).await;
    with_slot(world, &[&TABLES[..], publications].concat()).await
}

fn in_lanes(world: &World) -> usize {
    world.kv.versions_in(&change_log::span())
}

/// The number of heads in lanes and families that are sent to a reader with these labels.
async fn heads(world: &World, after: Timestamp, labels: &[u32]) -> usize {
    let until = world.kv.now().unwrap().latest();
    let all = ChangesRequest::new(Span::ALL, ChangePosition::end_of(after), until, usize::MAX);
    let page =
        world.kv.changes(ChangesRequest { labels: labels.iter().copied().collect(), ..all }).await.unwrap();
    page.changes.iter().filter(|change| change_log::contains(change.key.as_bytes())).count()
}

#[tokio::test]
async fn a_tenants_commit_leaves_the_lanes_alone_once_the_gate_is_open() {
    for (gate, expected) in [(Gate::Families, 1), (Gate::Sql6, 0)] {
        let (world, mut client, replica) = shops(gate, &[PUBLICATION]).await;
        let block = "BEGIN; INSERT INTO notes VALUES (1); INSERT INTO sales VALUES (7, 1); COMMIT";
        run(&mut client, block).await;
        assert_eq!(in_lanes(&world), expected);
        assert_eq!(changes((world, client, replica), &[]).await, ["I notes N:1", "I sales N:7,1"]);
    }
}

#[tokio::test]
async fn commits_keep_their_order_across_tenants_lanes_pauses_and_layouts() {
    let (world, mut client, replica) = shops(Gate::Sql6, &[PUBLICATION]).await;
    let mut expected = Vec::new();
    // The store's clock stands still after a pause, so the jobs come first.
    let between = [
        ("ALTER TABLE sales SET NO INTERLEAVE", 0),
        ("ALTER TABLE shops SET NO INTERLEAVE", 0),
        ("ALTER TABLE shops SET INTERLEAVE IN shops", 0),
        ("ALTER TABLE sales SET INTERLEAVE IN shops", 59),
        ("SELECT 1", 2),
        ("SELECT 1", 3 * 3_600),
        ("SELECT 1", 200),
        ("SELECT 1", 0),
    ];
    for (id, (sql, seconds)) in between.into_iter().enumerate() {
        let shop = 9 - id;
        run(&mut client, &format!("INSERT INTO sales VALUES ({shop}, {id})")).await;
        run(&mut client, &format!("INSERT INTO notes VALUES ({id})")).await;
        run(&mut client, &format!("INSERT INTO shops VALUES ({shop})")).await;
        expected.extend([
            format!("I sales N:{shop},{id}"),
            format!("I notes N:{id}"),
            format!("I shops N:{shop}"),
        ]);
        run(&mut client, sql).await;
        world.kv.advance(Duration::from_secs(seconds));
    }
    assert_eq!(changes((world, client, replica), &[]).await, expected);
}

#[tokio::test]
async fn a_long_or_prepared_transaction_takes_a_lane() {
    let (world, mut client, mut replica) = shops(Gate::Sql6, &[PUBLICATION]).await;
    run(&mut client, "INSERT INTO sales SELECT 1, generate_series(1, 3000)").await;
    assert_eq!(in_lanes(&world), 0, "a head holds several chunks");
    run(&mut client, "BEGIN; INSERT INTO sales VALUES (2, 1); PREPARE TRANSACTION 'one'").await;
    run(&mut client, "COMMIT PREPARED 'one'").await;
    assert_eq!(in_lanes(&world), 1);
    run(&mut client, "INSERT INTO sales SELECT 3, generate_series(1, 20000)").await;
    assert!(in_lanes(&world) > 16);
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut subscriber).await;
    assert_eq!(subscriber.rows.len(), 23_001);
}

#[tokio::test]
async fn a_replica_sends_only_the_heads_of_the_readers_publications() {
    let publications = [
        "CREATE PUBLICATION a FOR TABLE sales WHERE (shop < 5)",
        "CREATE PUBLICATION p FOR TABLE sales WHERE (shop > 3)",
    ];
    let (world, mut client, replica) = shops(Gate::Sql6, &publications).await;
    let before = world.kv.now().unwrap().latest();
    for shop in 3..=6 {
        run(&mut client, &format!("INSERT INTO sales VALUES ({shop}, 1)")).await;
    }
    let label_of_a = 0xe40c_292c;
    assert_eq!((heads(&world, before, &[]).await, heads(&world, before, &[label_of_a]).await), (4, 2));
    let later = [
        "UPDATE sales SET shop = 1 WHERE shop = 6",
        "SELECT pg_logical_emit_message(true, 'x', 'y')",
        "TRUNCATE sales",
    ];
    let expected =
        ["I sales N:4,1", "I sales N:5,1", "I sales N:6,1", "D sales K:6,1", "MESSAGE x y", "TRUNCATE sales"];
    assert_eq!(changes((world, client, replica), &later).await, expected);
}

#[tokio::test]
async fn after_a_time_shift_the_last_hours_are_abandoned_again() {
    let (world, mut client, _replica) = shops(Gate::Sql6, &[PUBLICATION]).await;
    let (kv, catalog, day) =
        (&world.kv, world.factory.services().catalog.latest(), Duration::from_secs(86_400));
    record_logging_families(kv, &catalog, day, &mut Vec::new()).await.unwrap();
    run(&mut client, "INSERT INTO sales VALUES (1, 1)").await;
    kv.advance(HOUR + HOUR);
    assert_eq!(trim_change_log(kv, &catalog, day).await.unwrap(), 1);
    write_blindly(kv, &[KvWrite { key: change_log::last_trim(), value: None }]).await.unwrap();
    assert_eq!(trim_change_log(kv, &catalog, day).await.unwrap(), 1);
}

#[tokio::test]
async fn the_log_of_a_dropped_family_is_read_and_then_trimmed() {
    let (world, mut client, replica) = shops(Gate::Sql6, &[PUBLICATION]).await;
    let (kv, services) = (world.kv.clone(), world.factory.services().clone());
    let family =
        meridian_keys::TableId::new(services.catalog.latest().families().next().unwrap().id.0.into());
    let first = Minute::of(kv.now().unwrap().earliest());
    let stored = || -> usize {
        [first, first.next_hour()].iter().map(|hour| kv.versions_in(&hour.heads_of_hour(family))).sum()
    };
    record_logging_families(&kv, &services.catalog.latest(), HOUR, &mut Vec::new()).await.unwrap();
    run(&mut client, "INSERT INTO sales VALUES (1, 1)").await;
    run(&mut client, "DROP TABLE sales, shops").await;
    let mut abandoned = Vec::new();
    for _ in 0..3 {
        abandoned.push(trim_change_log(&kv, &services.catalog.latest(), HOUR).await.unwrap());
        kv.advance(HOUR + HOUR);
    }
    assert_eq!(abandoned, [0, 1, 0]);
    assert_eq!(stored(), 1);
    assert_eq!(changes((world, client, replica), &[]).await, ["I sales N:1,1"]);
    kv.set_horizon(kv.now().unwrap().latest());
    assert_eq!(stored(), 0);
}
