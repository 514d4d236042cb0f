//! Streams of a cluster that has no change log yet, and their turn to it.

use std::collections::HashMap;

use meridian_datum::SqlState;
use meridian_stream::Lsn;

use super::{PUBLICATION, TABLE, changes, read, run, start, world_without_log};
use crate::TextSink;

#[tokio::test]
async fn a_subscriber_is_sent_the_net_effect_of_each_transaction() {
    let (_world, mut client, mut replica) = world_without_log(&[
        "CREATE TYPE mood AS ENUM ('ok', 'sad')",
        "CREATE TABLE t (id int PRIMARY KEY, v text UNIQUE, m mood)",
        "CREATE TABLE log (line text)",
        "CREATE TABLE other (id int PRIMARY KEY)",
        "CREATE PUBLICATION p FOR TABLE t, log",
        "INSERT INTO t VALUES (1, 'before', 'ok')",
    ])
    .await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    run(&mut client, "INSERT INTO t VALUES (2, 'b', 'sad'), (3, 'c', NULL)").await;
    run(&mut client, "INSERT INTO other VALUES (1)").await;
    run(
        &mut client,
        "BEGIN; INSERT INTO log VALUES ('x'); DELETE FROM t WHERE id = 1; UPDATE t SET v = 'd' WHERE id = 3; COMMIT",
    )
    .await;
    let expected = [
        "BEGIN",
        "TYPE public.mood",
        "RELATION public.t d (id*,v,m)",
        "I t N:2,b,sad",
        "I t N:3,c,-",
        "COMMIT",
        "BEGIN",
        "D t K:1,-,-",
        "U t N:3,d,-",
        "RELATION public.log d (line)",
        "I log N:x",
        "COMMIT",
    ];
    assert_eq!(read(&mut replica, &mut subscriber).await, expected);
    // Two rows exchange what is unique.
    run(&mut client, "BEGIN; UPDATE t SET v = 'x' WHERE id = 2; UPDATE t SET v = 'b' WHERE id = 3; UPDATE t SET v = 'd' WHERE id = 2; COMMIT").await;
    let exchanged = read(&mut replica, &mut subscriber).await;
    assert_eq!(exchanged.len(), 5, "{exchanged:?}");
    assert!(exchanged[1].starts_with("D t K:") && exchanged[3].starts_with("I t N:"), "{exchanged:?}");
    // A new primary key is another row.
    run(&mut client, "UPDATE t SET id = 9 WHERE id = 2").await;
    let moved = read(&mut replica, &mut subscriber).await;
    assert_eq!(moved, ["BEGIN", "D t K:2,-,-", "I t N:9,d,sad", "COMMIT"]);
}

#[tokio::test]
async fn a_block_is_refused_whose_rows_a_stream_would_miss() {
    let (_world, mut client, _replica) =
        world_without_log(&[TABLE, "INSERT INTO t VALUES (1, 1)", PUBLICATION]).await;
    let blocks = [
        "ALTER TABLE t ADD x serial; INSERT INTO t VALUES (2, 2)",
        "ALTER TABLE t ALTER u TYPE text; DELETE FROM t WHERE id = 1",
        "ALTER TABLE t ALTER u TYPE text; UPDATE t SET u = 'x'",
        "ALTER TABLE t ALTER u TYPE text; TRUNCATE t",
        "ALTER TABLE t ADD w int; UPDATE t SET w = id; ALTER TABLE t ALTER u TYPE text",
    ];
    for block in blocks {
        let sql = format!("BEGIN; {block}; COMMIT");
        let refused = client.simple_query(&sql, &mut TextSink::default()).await.unwrap_err();
        assert_eq!(refused.state, SqlState::FEATURE_NOT_SUPPORTED, "{block}");
        assert_eq!(run(&mut client, "SELECT * FROM t").await, "[id | u]\n1 | 1\nSELECT 1\n");
    }
    run(&mut client, "DROP PUBLICATION p").await;
    run(&mut client, &format!("BEGIN; {}; COMMIT", blocks[0])).await;
}

#[tokio::test]
async fn a_large_transaction_takes_no_unique_value_before_it_is_free() {
    let setup = [
        "CREATE TABLE t (id int PRIMARY KEY, place int UNIQUE, v text)",
        "INSERT INTO t SELECT g, g, repeat('a', 100000) FROM generate_series(1, 120) g",
        PUBLICATION,
    ];
    let block = "BEGIN; UPDATE t SET place = -place; UPDATE t SET place = 1 - place; COMMIT";
    let mut places: HashMap<i32, i32> = (1..=120).map(|id| (id, id)).collect();
    for line in changes(world_without_log(&setup).await, &[block]).await {
        let mut numbers = line.split([':', ',']).skip(1).map_while(|text| text.parse::<i32>().ok());
        let id = numbers.next().unwrap();
        assert_eq!(places.remove(&id).is_none(), line.starts_with('I'), "row {id}");
        if let Some(place) = numbers.next() {
            assert!(places.values().all(|taken| *taken != place), "row {id} takes {place}");
            places.insert(id, place);
        }
    }
    assert_eq!(places, (1..=120).map(|id| (id, id + 1)).collect());
}

#[tokio::test]
async fn each_change_is_sent_once_when_the_log_begins() {
    let (world, mut client, replica) = world_without_log(&[TABLE, PUBLICATION]).await;
    let emit = "SELECT pg_logical_emit_message(true, 'p', 'x')";
    let refused = client.simple_query(emit, &mut TextSink::default()).await.unwrap_err();
    assert_eq!(refused.state, SqlState::FEATURE_NOT_SUPPORTED);
    for sql in ["PREPARE add AS INSERT INTO t VALUES ($1, 0)", "EXECUTE add(1)", "BEGIN", "EXECUTE add(2)"] {
        run(&mut client, sql).await;
    }
    assert_eq!(world.kv.versions_in(&meridian_keys::change_log::span()), 0, "the gate is closed");
    world.factory.services().begin_change_log().await.unwrap();
    let sent = changes((world, client, replica), &["COMMIT", "EXECUTE add(3)", emit]).await;
    assert_eq!(sent, ["I t N:1,0", "I t N:2,0", "I t N:3,0", "MESSAGE p x"]);
}
