//! Streams where they meet changes of the schema, large transactions, and clients that keep places of their own.

use meridian_datum::SqlState;
use meridian_kv_api::Kv;
use meridian_stream::Lsn;

use super::{PUBLICATION, TABLE, changes, confirm, read, run, start, world, world_without_log};
use meridian_session::Session;

/// The changes of some statements, which are the same with the change log and without it.
async fn sent_after(setup: &[&str], statements: &[&str]) -> Vec<String> {
    let logged = changes(world(setup).await, statements).await;
    assert_eq!(logged, changes(world_without_log(setup).await, statements).await);
    logged
}

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn a_replica_identity_counts_for_as_long_as_it_is_there() {
    let statements = [
        "INSERT INTO log VALUES (1), (2)",
        "ALTER TABLE log REPLICA IDENTITY FULL",
        "UPDATE log SET n = 3 WHERE n = 1",
        "BEGIN; DELETE FROM log WHERE n = 2; ALTER TABLE log REPLICA IDENTITY NOTHING; COMMIT",
    ];
    let sent = sent_after(&["CREATE TABLE log (n int)", PUBLICATION], &statements).await;
    assert_eq!(sent[2..], ["U log O:1 N:3", "D log O:2"]);
}

#[tokio::test]
async fn rows_have_the_labels_of_their_time() {
    let setup =
        ["CREATE TYPE size AS ENUM ('s')", "CREATE TABLE t (id int PRIMARY KEY, s size)", PUBLICATION];
    let statements = [
        "INSERT INTO t VALUES (1, 's')",
        "ALTER TYPE size RENAME VALUE 's' TO 'small'",
        "INSERT INTO t VALUES (2, 'small')",
        "ALTER TYPE size ADD VALUE 'large'",
        "INSERT INTO t VALUES (3, 'large')",
    ];
    assert_eq!(sent_after(&setup, &statements).await, ["I t N:1,s", "I t N:2,small", "I t N:3,large"]);
}

#[tokio::test]
async fn a_block_may_rewrite_a_table_behind_its_rows_and_write_to_others() {
    let block =
        "BEGIN; INSERT INTO t VALUES (1, 1); ALTER TABLE t ALTER u TYPE text; INSERT INTO done VALUES (7);
                 SAVEPOINT s; INSERT INTO t VALUES (2, 'x'); ROLLBACK TO s; COMMIT";
    let sent = sent_after(&[TABLE, "CREATE TABLE done (n int)", PUBLICATION], &[block]).await;
    assert_eq!(sent, ["I t N:1,1", "I done N:7"]);
}

#[tokio::test]
async fn rows_that_lie_by_region_are_known_by_their_key() {
    let setup = [
        "ALTER DATABASE defaultdb SET PRIMARY REGION \"local\"",
        "CREATE TABLE t (id int PRIMARY KEY, u int) LOCALITY REGIONAL BY ROW",
        "INSERT INTO t VALUES (1, 1)",
        PUBLICATION,
    ];
    let statements =
        ["UPDATE t SET u = 2", "ALTER TABLE t REPLICA IDENTITY USING INDEX t_pkey", "DELETE FROM t"];
    assert_eq!(sent_after(&setup, &statements).await, ["U t N:1,2", "D t K:1,-"]);
}

#[tokio::test]
async fn a_subscriber_that_asks_is_sent_the_regions() {
    let setup = [
        "ALTER DATABASE defaultdb SET PRIMARY REGION \"local\"",
        "CREATE TABLE t (id int PRIMARY KEY, u int) LOCALITY REGIONAL BY ROW",
        PUBLICATION,
    ];
    let (world, client, mut replica) = world(&setup).await;
    run(&mut replica, "SET meridian.show_regions = on").await;
    let sent = changes((world, client, replica), &["INSERT INTO t VALUES (1, 1)", "DELETE FROM t"]).await;
    assert_eq!(sent, ["I t N:1,1,local", "D t K:1,-,-"]);
}

#[tokio::test]
async fn a_subscriber_is_heard_and_answered_within_a_transaction() {
    let (_world, mut client, mut replica) = world(&[TABLE, PUBLICATION]).await;
    run(&mut client, "INSERT INTO t SELECT g, g FROM generate_series(1, 5000) g").await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    replica.next_changes(&mut subscriber).await.unwrap();
    replica.heed_subscriber(&[&b"r"[..], &[0; 32], &[1]].concat()).unwrap();
    replica.next_changes(&mut subscriber).await.unwrap();
    assert!(matches!(subscriber.signs[..], [1..5000]), "{:?}", subscriber.signs);
    // The sign of life has promised nothing of the transaction: who confirms it is sent all of it again.
    confirm(&mut replica, &subscriber);
    replica.end_changes(None).await.unwrap();
    let mut again = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut again).await;
    assert_eq!(again.rows.len(), 5000);
}

#[tokio::test]
async fn a_row_has_one_place_in_all_connections_and_the_slot_reaches_back_to_it() {
    let (_world, mut client, mut replica) = world(&[TABLE, PUBLICATION]).await;
    let mut first = start(&mut replica, Lsn(0), "p").await.unwrap();
    run(&mut client, "INSERT INTO t VALUES (1, 1)").await;
    read(&mut replica, &mut first).await;
    let confirmed = Lsn(first.place);
    confirm(&mut replica, &first);
    run(&mut client, "INSERT INTO t VALUES (2, 2)").await;
    read(&mut replica, &mut first).await;
    replica.end_changes(None).await.unwrap();
    let row = Lsn(first.rows[1]);
    let sql = format!("SELECT confirmed_flush_lsn, restart_lsn <= '{row}' FROM pg_replication_slots");
    assert_eq!(value(&mut client, &sql).await, format!("{confirmed} | t"));
    let mut second = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut second).await;
    assert_eq!(second.rows, first.rows[1..]);
}

#[tokio::test]
async fn the_server_shows_itself_as_a_primary_that_can_be_followed() {
    let (_world, mut client, _replica) = world(&[]).await;
    let sql = "SELECT current_setting('wal_level'), pg_last_wal_receive_lsn() IS NULL,
               (CASE pg_is_in_recovery() WHEN 't' THEN pg_last_wal_receive_lsn() ELSE pg_current_wal_lsn() END) > '0/0'";
    assert_eq!(value(&mut client, sql).await, "logical | t | t");
}

#[tokio::test]
async fn a_slot_is_lost_once_the_store_has_given_up_its_changes() {
    let (world, mut client, mut replica) = world(&[TABLE, PUBLICATION]).await;
    run(&mut client, "INSERT INTO t VALUES (1, 1)").await;
    let status = "SELECT wal_status FROM pg_replication_slots";
    assert_eq!(value(&mut client, status).await, "reserved");
    world.kv.set_horizon(world.kv.now().unwrap().earliest());
    assert_eq!(value(&mut client, status).await, "lost");
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    let refused = replica.next_changes(&mut subscriber).await.unwrap_err();
    assert_eq!(refused.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
}
