//! The change log: every step of a transaction, in order, with the schema of its moment.

use meridian_datum::SqlState;
use meridian_exec::trim_change_log;
use meridian_keys::change_log;
use meridian_kv_api::Kv;
use meridian_stream::Lsn;
use meridian_types::{Duration, Gate};

use super::{PUBLICATION, TABLE, changes, read, run, start, with_slot, world};
use crate::{TextSink, World};

async fn sent_after(setup: &[&str], statements: &[&str]) -> Vec<String> {
    changes(world(setup).await, statements).await
}

#[tokio::test]
async fn changes_come_in_the_order_of_their_statements() {
    let setup = [
        "CREATE TABLE child (id int PRIMARY KEY, parent int)",
        TABLE,
        "ALTER TABLE child ADD FOREIGN KEY (parent) REFERENCES t ON UPDATE CASCADE ON DELETE CASCADE",
        PUBLICATION,
    ];
    let block = "BEGIN; INSERT INTO t VALUES (1, 0); INSERT INTO child VALUES (5, 1); UPDATE t SET id = 2;
                 DELETE FROM t; COMMIT";
    let expected =
        ["I t N:1,0", "I child N:5,1", "U t K:1,- N:2,0", "U child N:5,2", "D t K:2,-", "D child K:5,-"];
    assert_eq!(sent_after(&setup, &[block]).await, expected);
}

#[tokio::test]
async fn a_pending_commit_timestamp_is_sent_with_its_value() {
    let table = "CREATE TABLE t (at spanner.commit_timestamp PRIMARY KEY, u int)";
    let (world, mut client, replica) = with_slot(World::at(Gate::Sql5).await, &[table, PUBLICATION]).await;
    run(&mut client, "INSERT INTO t VALUES (spanner.pending_commit_timestamp(), 1); UPDATE t SET u = 2")
        .await;
    let stored = crate::run_block(&mut client, "SELECT at FROM t").await;
    let at = stored.lines().nth(1).unwrap();
    assert_eq!(
        changes((world, client, replica), &[]).await,
        [format!("I t N:{at},1"), format!("U t N:{at},2")]
    );
}

#[tokio::test]
async fn a_migration_sends_each_row_as_its_statement_saw_it() {
    let block = "BEGIN; INSERT INTO t VALUES (1, 1); CREATE TYPE size AS ENUM ('s');
                 ALTER TABLE t ALTER u TYPE size USING 's'; INSERT INTO t VALUES (2, 's');
                 ALTER TYPE size RENAME VALUE 's' TO 'small'; ALTER TABLE t ADD n serial; ALTER TABLE t RENAME TO r;
                 UPDATE r SET n = 7 WHERE id = 1; CREATE TABLE c AS SELECT 'r'::regclass; DROP TABLE r, c; DROP TYPE size;
                 COMMIT";
    let sent = sent_after(&[TABLE, PUBLICATION], &[block]).await;
    assert_eq!(sent, ["I t N:1,1", "I t N:2,s", "U r N:1,small,7", "I c N:public.r"]);
}

#[tokio::test]
async fn no_scaffold_is_sent_and_a_carried_row_is_sent_as_it_was_written() {
    for end in ["COMMIT", "ROLLBACK"] {
        // From version 5 on, the block's commit waits for the transaction.
        let gate = if end == "COMMIT" { Gate::Migrations4 } else { Gate::Migrations5 };
        let (world, mut client, mut replica) =
            with_slot(World::at(gate).await, &[TABLE, "INSERT INTO t VALUES (1, 1)", PUBLICATION]).await;
        let (mut tool, mut open) = (world.session().await, world.session().await);
        let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
        run(&mut open, "SET transparent_retries = off").await;
        run(&mut open, "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO t VALUES (2, 2)").await;
        let block = "BEGIN; ALTER TABLE t ADD c int DEFAULT 7; CREATE UNIQUE INDEX ON t (u, c);
                     ALTER TABLE t ALTER u TYPE text USING 'x' || u";
        run(&mut tool, block).await;
        run(&mut client, "UPDATE t SET u = 9 WHERE id = 1").await;
        let during = ["BEGIN", "RELATION public.t d (id*,u)", "U t N:1,9", "COMMIT"];
        assert_eq!(read(&mut replica, &mut subscriber).await, during);
        run(&mut open, "INSERT INTO t VALUES (3, 3)").await;
        run(&mut tool, end).await;
        run(&mut open, "INSERT INTO t (id) VALUES (4)").await;
        run(&mut open, "COMMIT").await;
        let mut sent = read(&mut replica, &mut subscriber).await;
        sent.retain(|line| line != "RELATION public.t d (id*,u)");
        let last: &[&str] =
            if end == "COMMIT" { &["RELATION public.t d (id*,u,c)", "I t N:4,-,7"] } else { &["I t N:4,-"] };
        assert_eq!(sent, [&["BEGIN", "I t N:2,2", "I t N:3,3"], last, &["COMMIT"]].concat(), "{end}");
    }
}

#[tokio::test]
async fn undone_changes_are_not_sent_however_large() {
    let statements = [
        "CREATE FUNCTION undone() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
         DELETE FROM t; PERFORM 1 / count(*) FROM t; EXCEPTION WHEN division_by_zero THEN NULL; END $$",
        "BEGIN; INSERT INTO t VALUES (0, 0); SAVEPOINT s; INSERT INTO t SELECT g, 1 FROM generate_series(1, 4000) g",
        "ROLLBACK TO s; INSERT INTO t SELECT g, 0 FROM generate_series(1, 2000) g; SELECT undone(); COMMIT",
        "BEGIN; DELETE FROM t; ROLLBACK",
    ];
    let expected: Vec<String> = (0..=2000).map(|id| format!("I t N:{id},0")).collect();
    assert_eq!(sent_after(&[TABLE, PUBLICATION], &statements).await, expected);
}

#[tokio::test]
async fn one_update_takes_no_unique_value_before_it_is_free() {
    let setup = [
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE)",
        "INSERT INTO t VALUES (1, 1), (2, 2)",
        PUBLICATION,
    ];
    let sent = sent_after(&setup, &["UPDATE t SET u = u + 1", "UPDATE t SET u = 5 - u"]).await;
    assert_eq!(sent, ["U t N:2,3", "U t N:1,2", "D t K:1,-", "U t N:2,2", "I t N:1,3"]);
}

#[tokio::test]
async fn messages_go_with_their_transaction_or_by_themselves() {
    let statements = [
        "BEGIN; INSERT INTO t VALUES (1, 1); SELECT pg_logical_emit_message(true, 'a', 'kept'); DELETE FROM t; COMMIT",
        "BEGIN; SELECT pg_logical_emit_message(true, 'b', 'undone'), pg_logical_emit_message(false, 'c', 'stays'); ROLLBACK",
        "SELECT pg_logical_emit_message(true, 'd', '\\x00ff'::bytea)",
    ];
    let expected = ["I t N:1,1", "MESSAGE a kept", "D t K:1,-", "LONE c stays", "MESSAGE d \\x00\\xff"];
    assert_eq!(sent_after(&[TABLE, PUBLICATION], &statements).await, expected);
}

#[tokio::test]
async fn a_truncated_partition_leaves_its_root_row_by_row() {
    let setup = [
        "CREATE TABLE t (id int) PARTITION BY LIST (id)",
        "CREATE TABLE one PARTITION OF t (PRIMARY KEY (id)) FOR VALUES IN (1)",
        "CREATE TABLE two PARTITION OF t FOR VALUES IN (2)",
        "INSERT INTO t VALUES (1), (2)",
        "CREATE PUBLICATION p FOR TABLE t WITH (publish_via_partition_root)",
    ];
    assert_eq!(sent_after(&setup, &["TRUNCATE one", "TRUNCATE t"]).await, ["D t K:1", "TRUNCATE t"]);
}

/// Statements that write the row `(1, 1)` of `t`. Only the first one names the table.
const WRITES: [&str; 3] = ["INSERT INTO t VALUES (1, 1)", "SELECT add()", "INSERT INTO other VALUES (1)"];
const WRITERS: [&str; 5] = [
    TABLE,
    "CREATE TABLE other (n int)",
    "CREATE FUNCTION add() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (1, 1); END'",
    "CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM add(); RETURN NULL; END'",
    "CREATE TRIGGER fire AFTER INSERT ON other EXECUTE FUNCTION fire()",
];

#[tokio::test]
async fn a_table_that_is_published_under_an_open_transaction_loses_no_row() {
    for write in WRITES {
        let (world, mut client, replica) = world(&WRITERS).await;
        run(&mut client, &format!("BEGIN; {write}")).await;
        run(&mut world.session().await, "CREATE PUBLICATION p FOR TABLE t").await;
        assert_eq!(
            changes((world, client, replica), &["SELECT 1", "COMMIT"]).await,
            ["I t N:1,1"],
            "{write}"
        );
    }
}

#[tokio::test]
async fn an_index_that_is_built_under_an_open_transaction_loses_no_row() {
    for write in WRITES {
        let (world, mut client, _replica) = world(&WRITERS).await;
        run(&mut client, &format!("BEGIN; {write}")).await;
        run(&mut world.session().await, "CREATE UNIQUE INDEX ON t (u)").await;
        run(&mut client, "COMMIT").await;
        let twice = client.simple_query("INSERT INTO t VALUES (2, 1)", &mut TextSink::default()).await;
        assert_eq!(twice.map_err(|e| e.state), Err(SqlState::UNIQUE_VIOLATION), "{write}");
    }
}

#[tokio::test]
async fn an_open_cascade_heeds_a_new_index_and_a_new_publication_at_any_depth() {
    let setup = [
        "CREATE TABLE a (a int PRIMARY KEY)",
        "INSERT INTO a VALUES (1)",
        "CREATE TABLE b (a int, b int, PRIMARY KEY (a, b)) INTERLEAVE IN PARENT a ON DELETE CASCADE",
        "CREATE TABLE c (a int, b int, c int, PRIMARY KEY (a, b, c)) INTERLEAVE IN PARENT b ON DELETE CASCADE",
        "INSERT INTO b VALUES (1, 2); INSERT INTO c VALUES (1, 2, 3)",
    ];
    let (world, mut client, replica) = world(&setup).await;
    run(&mut client, "BEGIN; DELETE FROM a").await;
    for change in ["CREATE INDEX ON c (c)", "CREATE PUBLICATION p FOR TABLE c"] {
        run(&mut world.session().await, change).await;
    }
    let sent =
        changes((world, client, replica), &["COMMIT", "SELECT * FROM meridian.check_table('c')"]).await;
    assert_eq!(sent, ["D c K:1,2,3"]);
}

#[tokio::test]
async fn a_stream_stops_where_it_would_miss_rows() {
    let cases = [
        (&["DROP PUBLICATION p", "INSERT INTO t VALUES (0, 0)", PUBLICATION][..], SqlState::UNDEFINED_OBJECT),
        (&["INSERT INTO t VALUES (0, 0)"], SqlState::DATA_EXCEPTION),
    ];
    for (statements, state) in cases {
        let (_world, mut client, mut replica) =
            world(&[TABLE, "CREATE PUBLICATION p FOR TABLE t WHERE (1 / id = 1)"]).await;
        for sql in ["INSERT INTO t VALUES (1, 1)"].iter().chain(statements) {
            run(&mut client, sql).await;
        }
        let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
        replica.next_changes(&mut subscriber).await.unwrap();
        assert_eq!(subscriber.lines[2..], ["I t N:1,1", "COMMIT"]);
        assert_eq!(replica.next_changes(&mut subscriber).await.map_err(|e| e.state), Err(state));
    }
}

#[tokio::test]
async fn only_published_changes_take_room_and_only_until_the_horizon() {
    let setup = [TABLE, "CREATE TABLE other (n int)", "CREATE PUBLICATION p FOR TABLE t WHERE (id > 0)"];
    let (world, mut client, mut replica) = world(&setup).await;
    let (kv, hour) = (&world.kv, Duration::from_secs(3_600));
    run(&mut client, "INSERT INTO other VALUES (1); INSERT INTO t VALUES (0, 0)").await;
    assert_eq!(kv.versions_in(&change_log::span()), 0);
    run(&mut client, "INSERT INTO t SELECT g, g FROM generate_series(1, 2000) g").await;
    kv.advance(hour);
    run(&mut client, "DELETE FROM t WHERE id = 1").await;
    let catalog = world.factory.services().catalog.latest();
    assert_eq!(
        trim_change_log(kv, &catalog, hour).await.unwrap(),
        2,
        "the head and the chunks of the insert"
    );
    assert_eq!(trim_change_log(kv, &catalog, hour).await.unwrap(), 0, "the next trim is not due");
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    read(&mut replica, &mut subscriber).await;
    assert_eq!(subscriber.rows.len(), 2001);
    kv.set_horizon(kv.now().unwrap().latest());
    assert_eq!(kv.versions_in(&change_log::span()), 1, "the delete is too young to be trimmed");
}

#[tokio::test]
async fn a_transaction_is_refused_whose_first_changes_may_be_trimmed() {
    let (world, mut client, _replica) = world(&[TABLE, PUBLICATION]).await;
    run(&mut client, "BEGIN; INSERT INTO t SELECT g, g FROM generate_series(1, 2000) g").await;
    world.kv.advance(Duration::from_secs(13 * 3_600));
    let refused = client.simple_query("COMMIT", &mut TextSink::default()).await.unwrap_err();
    assert_eq!(refused.state, SqlState::SNAPSHOT_TOO_OLD);
}
