//! The queue of notifications keeps up with its listeners.

use std::time::Duration;

use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, Locking, ReadBound, ReadOnlyOptions, ReadWriteOptions, ScanRequest};

use super::{World, run_block};

#[tokio::test(start_paused = true)]
async fn a_burst_that_was_read_soon_leaves_the_queue() {
    let world = World::new().await;
    let services = world.factory.services().clone();
    let database = services.catalog.latest().database("defaultdb").unwrap().id;
    let delivery = tokio::spawn(services.deliver_notifications(std::future::pending()));
    let (mut listener, mut sender) = (world.session().await, world.session().await);
    assert_eq!(run_block(&mut listener, "listen c").await, "LISTEN\n");
    let out =
        run_block(&mut sender, "select count(pg_notify('c', g::text)) from generate_series(1, 10000) g")
            .await;
    assert!(!out.contains("ERROR"), "{out}");
    let mut heard = 0;
    while heard < 10_000 {
        listener.notified().await;
        heard += listener.notifications().await.len();
    }
    // A lease is extended only after five seconds.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let usage = run_block(&mut sender, "select pg_notification_queue_usage()").await;
    assert_eq!(usage.lines().nth(1), Some("0"), "{usage}");
    let span = SystemKey::notifications(DescriptorId::new(u64::from(database.0)), 0..u64::MAX);
    let txn = world.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
    let page =
        txn.scan(ScanRequest { span, reverse: false, limit: 1, locking: Locking::PLAIN }).await.unwrap();
    assert_eq!(page.rows.len(), 0);
    delivery.abort();
}

#[tokio::test(start_paused = true)]
async fn a_listen_during_an_outage_outlives_the_lost_place_of_its_node() {
    let world = World::new().await;
    let services = world.factory.services().clone();
    let database = services.catalog.latest().database("defaultdb").unwrap().id;
    let (mut lost, mut listener) = (world.session().await, world.session().await);
    assert_eq!(run_block(&mut lost, "listen c").await, "LISTEN\n");
    // The node's lease ends, and the queue stays out of reach until its extension is due.
    world.kv.advance(meridian_types::Duration::from_secs(31));
    let outage = world.kv.begin(ReadWriteOptions::default());
    let queue = SystemKey::NotificationQueue(DescriptorId::new(u64::from(database.0))).encode();
    outage.get(queue, Locking::EXCLUSIVE).await.unwrap();
    world.kv.advance(meridian_types::Duration::from_secs(1));
    let delivery = tokio::spawn(services.deliver_notifications(std::future::pending()));
    let recovery = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        outage.rollback().await;
    };
    let (out, ()) = tokio::join!(run_block(&mut listener, "listen c"), recovery);
    assert_eq!(out, "LISTEN\n");
    tokio::time::sleep(Duration::from_secs(1)).await;

    let mut sender = world.session().await;
    assert_eq!(run_block(&mut sender, "notify c").await, "NOTIFY\n");
    tokio::time::timeout(Duration::from_secs(5), listener.notified()).await.expect("the listener is woken");
    assert_eq!(listener.notifications().await.len(), 1);
    delivery.abort();
}

#[tokio::test(start_paused = true)]
async fn the_functions_of_alter_table_notify() {
    let world = World::new().await;
    let delivery =
        tokio::spawn(world.factory.services().clone().deliver_notifications(std::future::pending()));
    let (mut listener, mut sender) = (world.session().await, world.session().await);
    assert_eq!(run_block(&mut listener, "listen c").await, "LISTEN\n");
    for sql in [
        "create table t (n int)",
        "insert into t values (1)",
        "create function told() returns int language plpgsql as 'begin notify c; return 1; end'",
    ] {
        let out = run_block(&mut sender, sql).await;
        assert!(!out.contains("ERROR"), "{out}");
    }
    for action in [
        "add a int default told()",
        "alter n type text using pg_notify('c', '')::text",
        "add check (told() = 1)",
    ] {
        let out = run_block(&mut sender, &format!("alter table t {action}")).await;
        assert!(!out.contains("ERROR"), "{out}");
        tokio::time::timeout(Duration::from_secs(60), listener.notified()).await.expect(action);
        assert_eq!(listener.notifications().await.len(), 1, "{action}");
    }
    delivery.abort();
}
