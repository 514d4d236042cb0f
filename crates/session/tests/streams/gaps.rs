//! A subscriber misses no change, and gets each with the key, the type and the place that PostgreSQL would send.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv_api::Kv;
use meridian_stream::Lsn;
use meridian_types::{ClusterVersion, Gate};

use super::{PUBLICATION, TABLE, changes, confirm, read, run, start, with_slot, world};
use crate::World;
use meridian_session::{ClusterSettings, ServerSettings, Session};

/// Like [`world`], on a node that knows of cluster version 4.
async fn upgraded(setup: &[&str]) -> (World, Session, Session) {
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Jobs4.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    let settings = ServerSettings { cluster, ..ServerSettings::default() };
    with_slot(World::with_settings(World::new().await.kv, settings).await, setup).await
}

#[tokio::test]
async fn a_key_with_another_spelling_is_sent_with_the_old_one() {
    let setup = [
        "CREATE EXTENSION citext; CREATE TABLE m (mail citext PRIMARY KEY, n int); INSERT INTO m VALUES ('Ann', 1)",
        "CREATE TABLE d (k numeric PRIMARY KEY); INSERT INTO d VALUES (1.0)",
        "CREATE TABLE i (k interval PRIMARY KEY); INSERT INTO i VALUES ('1 day')",
        PUBLICATION,
    ];
    let updates = [
        "UPDATE m SET mail = 'ann'",
        "UPDATE m SET n = 2",
        "UPDATE d SET k = 1.00",
        "UPDATE i SET k = '24 hours'",
    ];
    let sent = changes(world(&setup).await, &updates).await;
    assert_eq!(sent, ["U m K:Ann,- N:ann,1", "U m N:ann,2", "U d K:1.0 N:1.00", "U i K:1 day N:24:00:00"]);
}

#[tokio::test]
async fn a_domain_has_the_name_of_its_base_type_and_a_table_its_declared_identity() {
    let setup = [
        "CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN doc AS jsonb; CREATE DOMAIN page AS doc",
        "CREATE DOMAIN feeling AS mood; CREATE TABLE t (a page, b feeling, c doc[])",
        "CREATE TABLE k (id int PRIMARY KEY); ALTER TABLE k REPLICA IDENTITY USING INDEX k_pkey",
        "CREATE TABLE n (id int PRIMARY KEY); ALTER TABLE n REPLICA IDENTITY NOTHING",
        PUBLICATION,
    ];
    let (_world, mut client, mut replica) = world(&setup).await;
    run(&mut client, "INSERT INTO t DEFAULT VALUES; INSERT INTO k VALUES (1); INSERT INTO n VALUES (1)")
        .await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    let mut lines = read(&mut replica, &mut subscriber).await;
    lines.retain(|line| line.starts_with("TYPE") || line.starts_with("RELATION"));
    let types = ["TYPE .jsonb", "TYPE public.mood", "TYPE public._doc"];
    let relations = ["RELATION public.t d (a,b,c)", "RELATION public.k i (id*)", "RELATION public.n n (id)"];
    assert_eq!(lines, [types, relations].concat());
}

#[tokio::test]
async fn rows_have_places_between_their_statement_and_their_commit() {
    let (world, mut client, mut replica) = upgraded(&[TABLE, PUBLICATION]).await;
    let before = world.kv.now().unwrap().earliest().as_nanos();
    run(
        &mut client,
        "BEGIN; INSERT INTO t VALUES (1, 1), (2, 2); SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT",
    )
    .await;
    run(&mut client, "BEGIN; INSERT INTO t VALUES (3, 3), (4, 4); PREPARE TRANSACTION 'x'").await;
    run(&mut client, "COMMIT PREPARED 'x'").await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut subscriber).await;
    let places = [&[before][..], &subscriber.rows, &[subscriber.place]].concat();
    assert!(places.len() == 6 && places.is_sorted_by(|a, b| a < b), "{places:?}");
}

#[tokio::test]
async fn a_publication_is_followed_through_its_former_names() {
    let statements = [
        "INSERT INTO t VALUES (1, 1); INSERT INTO other VALUES (1)",
        "ALTER PUBLICATION first RENAME TO second",
        "CREATE PUBLICATION first FOR TABLE other",
        "INSERT INTO t VALUES (2, 2); INSERT INTO other VALUES (2)",
        "ALTER PUBLICATION second RENAME TO p",
        "INSERT INTO t VALUES (3, 3)",
    ];
    let setup = [TABLE, "CREATE TABLE other (n int)", "CREATE PUBLICATION first FOR TABLE t"];
    assert_eq!(changes(world(&setup).await, &statements).await, ["I t N:1,1", "I t N:2,2", "I t N:3,3"]);
}

#[tokio::test]
async fn a_transaction_that_was_prepared_before_a_rename_is_sent() {
    let (world, mut client, mut replica) = upgraded(&[TABLE, "CREATE PUBLICATION old FOR TABLE t"]).await;
    run(&mut client, "BEGIN; INSERT INTO t VALUES (1, 1); PREPARE TRANSACTION 'x'").await;
    run(&mut client, "ALTER PUBLICATION old RENAME TO p").await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut subscriber).await;
    confirm(&mut replica, &subscriber);
    replica.end_changes(None).await.unwrap();
    assert_eq!(changes((world, client, replica), &["COMMIT PREPARED 'x'"]).await, ["I t N:1,1"]);
}

#[tokio::test]
async fn a_transaction_that_is_prepared_after_a_new_publication_is_logged_for_it() {
    let (world, mut client, replica) = upgraded(&[TABLE]).await;
    run(&mut client, "BEGIN; INSERT INTO t VALUES (1, 1)").await;
    run(&mut world.session().await, PUBLICATION).await;
    let statements = ["PREPARE TRANSACTION 'x'", "COMMIT PREPARED 'x'"];
    assert_eq!(changes((world, client, replica), &statements).await, ["I t N:1,1"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_slot_waits_for_prepared_transactions() {
    let (_world, mut client, mut replica) = upgraded(&[TABLE]).await;
    for create in [
        "CREATE_REPLICATION_SLOT a LOGICAL pgoutput",
        "SELECT pg_create_logical_replication_slot('b', 'pgoutput')",
    ] {
        run(&mut client, "BEGIN; DELETE FROM t; INSERT INTO t VALUES (1, 1); PREPARE TRANSACTION 'x'").await;
        let mut created = Box::pin(run(&mut replica, create));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut created).await.is_err(), "{create}");
        run(&mut client, "COMMIT PREPARED 'x'").await;
        created.await;
    }
}
