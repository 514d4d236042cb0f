//! Modes of transactions, and settings that depend on them, as PostgreSQL 15 answers.

use super::{World, run_block};
use meridian_session::Session;

async fn last(session: &mut Session, script: &[&str]) -> String {
    let mut told = String::new();
    for sql in script {
        told = run_block(session, sql).await;
    }
    told
}

#[tokio::test]
async fn modes_are_said_before_anything_happens() {
    let world = World::new().await;
    let mut s = world.session().await;
    last(&mut s, &["create table t (x int primary key)"]).await;
    for (script, told) in [
        (
            &["begin read only", "savepoint s", "set transaction read write"][..],
            "25001: cannot set transaction read-write mode inside a read-only transaction",
        ),
        (
            &["begin read only", "select 1", "set transaction read write"],
            "25001: transaction read-write mode must be set before any query",
        ),
        (
            &["begin", "select 1", "set transaction isolation level serializable"],
            "25001: SET TRANSACTION ISOLATION LEVEL must be called before any query",
        ),
        (
            &["begin", "savepoint s", "set transaction isolation level repeatable read"],
            "25001: SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction",
        ),
        (
            &["begin", "savepoint s", "set transaction deferrable"],
            "25001: SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction",
        ),
        (&["begin", "select 1", "begin isolation level repeatable read"], "25001: SET TRANSACTION ISOLATION"),
        (&["begin", "begin read only", "insert into t values (1)"], "25006"),
        (&["begin", "create database d"], "25001: CREATE DATABASE cannot run inside a transaction block"),
        (&["rollback and chain"], "25P01: ROLLBACK AND CHAIN can only be used in transaction blocks"),
        (
            &["select 1; rollback and chain"],
            "25P01: ROLLBACK AND CHAIN can only be used in transaction blocks",
        ),
    ] {
        let answer = last(&mut s, script).await;
        assert!(answer.contains(told), "{script:?}: {answer}");
        last(&mut s, &["rollback"]).await;
    }
    let fine =
        ["begin isolation level serializable", "select 1", "set transaction isolation level serializable"];
    assert_eq!(last(&mut s, &fine).await, "SET\n(T)\n");
    let fine = ["rollback", "begin", "select 1", "set transaction isolation level read committed"];
    assert_eq!(last(&mut s, &fine).await, "SET\n(T)\n");
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn settings_know_the_transaction() {
    let world = World::new().await;
    let mut s = world.session().await;
    let ask = "select current_setting('transaction_isolation') as i, current_setting('transaction_read_only') as r, \
               (select setting from pg_settings where name = 'transaction_deferrable') as d";
    let told = last(&mut s, &["begin isolation level repeatable read read only deferrable", ask]).await;
    assert_eq!(told, "[i | r | d]\nrepeatable read | on | on\nSELECT 1\n(T)\n");
    assert_eq!(last(&mut s, &["rollback", ask]).await, "[i | r | d]\nserializable | off | off\nSELECT 1\n");
    let told =
        last(&mut s, &["set default_transaction_deferrable = on", "show transaction_deferrable"]).await;
    assert_eq!(told, "[transaction_deferrable]\non\nSHOW\n");
    let told = last(&mut s, &["set local search_path to pg_catalog; show search_path"]).await;
    assert_eq!(told, "SET\n[search_path]\npg_catalog\nSHOW\n");
    assert_eq!(last(&mut s, &["show search_path"]).await, "[search_path]\n\"$user\", public\nSHOW\n");
    let told = last(
        &mut s,
        &["begin", "set my.name = 'x'", "rollback", "select current_setting('my.name', true) = '' as e"],
    )
    .await;
    assert_eq!(told, "[e]\nt\nSELECT 1\n");
    for setting in ["role", "session authorization"] {
        let told = last(&mut s, &[&format!("set {setting} nosuch")]).await;
        assert!(told.contains("22023: role \"nosuch\" does not exist"), "{told}");
    }
    assert_eq!(last(&mut s, &["set role root; set role none"]).await, "SET\nSET\n");
}

#[tokio::test]
async fn a_transaction_begins_with_its_first_statement() {
    let world = World::new().await;
    let mut s = world.session().await;
    last(&mut s, &["create table t (x int primary key)"]).await;
    assert_eq!(last(&mut s, &["select now() = statement_timestamp() as e"]).await, "[e]\nt\nSELECT 1\n");
    let id = "select txid_current_if_assigned() is null as e";
    assert_eq!(last(&mut s, &["begin", id]).await, "[e]\nt\nSELECT 1\n(T)\n");
    assert_eq!(last(&mut s, &["insert into t values (1)", id]).await, "[e]\nf\nSELECT 1\n(T)\n");
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn transactions_of_different_sessions_have_ascending_ids() {
    let world = World::new().await;
    let mut before = 0;
    for _ in 0..3 {
        let told = last(&mut world.session().await, &["select txid_current()"]).await;
        let id: i64 = told.lines().nth(1).unwrap().parse().unwrap();
        assert!(id > before, "{id} after {before}");
        before = id;
    }
}

#[tokio::test]
async fn a_prepared_statement_follows_the_search_path() {
    let world = World::new().await;
    let mut s = world.session().await;
    last(&mut s, &["create schema a", "create table a.t (x int)", "insert into a.t values (1)"]).await;
    last(&mut s, &["create schema b", "create table b.t (x int)", "insert into b.t values (2)"]).await;
    let first =
        last(&mut s, &["set search_path = a", "prepare p (int) as select x, $1 from t", "execute p (7)"])
            .await;
    assert_eq!(first, "[x | ?column?]\n1 | 7\nSELECT 1\n");
    assert_eq!(
        last(&mut s, &["set search_path = b", "execute p (7)"]).await,
        "[x | ?column?]\n2 | 7\nSELECT 1\n"
    );
    let told = last(
        &mut s,
        &["select parameter_types, from_sql, prepare_time <= now() as e from pg_prepared_statements"],
    )
    .await;
    assert_eq!(told, "[parameter_types | from_sql | e]\n{integer} | t | t\nSELECT 1\n");
}

#[tokio::test]
async fn a_database_is_not_dropped_under_its_sessions() {
    let world = World::new().await;
    let mut s = world.session().await;
    last(&mut s, &["create database d"]).await;
    let params =
        meridian_session::SessionParams { user: "root".into(), database: "d".into(), ..Default::default() };
    let other = world.factory.open(params).await.unwrap();
    let (told, ()) = tokio::join!(run_block(&mut s, "drop database d"), async {
        tokio::time::sleep(std::time::Duration::from_millis(120)).await;
        drop(other);
    });
    assert_eq!(told, "DROP DATABASE\n", "it waits for a client that leaves");
}

#[tokio::test]
async fn a_large_object_is_read_as_it_was_opened() {
    let world = World::new().await;
    let (mut reader, mut writer) = (world.session().await, world.session().await);
    last(&mut writer, &["select lo_from_bytea(7, 'old')"]).await;
    last(&mut reader, &["begin isolation level read committed", "select lo_open(7, 262144)"]).await;
    last(&mut writer, &["select lo_put(7, 0, 'new')"]).await;
    let read = "select encode(loread(0, 3), 'escape') || encode(lo_get(7), 'escape')";
    assert!(last(&mut reader, &[read]).await.contains("\noldnew\n"));
    let told = last(&mut reader, &["select lo_put(7, 0, 'own')", "select loread(0, 1)"]).await;
    assert!(told.contains("0A000"), "{told}");
}

#[tokio::test]
async fn a_cursor_gives_no_row_whose_writes_are_undone() {
    let mut session = World::new().await.session().await;
    let objects = "create table log (n int primary key);
        create function logged(n int) returns int language plpgsql as 'begin insert into log values (n); return n; end';
        create function same(n int) returns int language plpgsql as 'begin return n; end'";
    run_block(&mut session, objects).await;
    // A call waits for its fetch. One in a subquery precedes the transaction's next write.
    for (list, condition, expected, logged) in [
        ("logged(n)", "true", "FETCH 3", Some("3")),
        ("same(n)", "true", "FETCH 3", Some("0")),
        ("n", "logged(n) > 0", "FETCH 3", Some("3")),
        ("n", "(select logged(n)) > 0", "ERROR 55000", None),
        ("n", "(select same(n)) > 0", "FETCH 3", Some("0")),
        ("n", "same(n) > 0", "FETCH 3", Some("0")),
    ] {
        let declare =
            format!("declare c cursor for select {list} from generate_series(1, 3) n where {condition}");
        let script =
            ["begin", &declare, "savepoint a", "insert into log values (9)", "rollback to a", "fetch all c"];
        let told = last(&mut session, &script).await;
        assert!(told.contains(expected), "{declare}: {told}");
        let count = run_block(&mut session, "select count(*) from log").await;
        assert_eq!(count.lines().find(|line| line.parse::<u32>().is_ok()), logged, "{declare}: {count}");
        run_block(&mut session, "rollback").await;
    }
}

#[tokio::test]
async fn a_read_after_a_lock_sees_its_last_holder_at_read_committed() {
    let world = World::new().await;
    let (mut reader, mut writer) = (world.session().await, world.session().await);
    run_block(&mut writer, "set cluster setting isolation.weakest = 'read committed'").await;
    let objects = "create table t (n int primary key);
        create function wait_and_count() returns bigint language plpgsql as
            'begin perform count(*) from t; perform pg_advisory_xact_lock(1); return (select count(*) from t); end'";
    run_block(&mut writer, objects).await;
    run_block(&mut reader, "set default_transaction_isolation = 'read committed'").await;
    let reads = [
        ("off", "select count(*) from t; select pg_advisory_xact_lock(1); select count(*) as n from t"),
        ("on", "select wait_and_count() as n"),
    ];
    for ((read_only, read), rows) in reads.into_iter().zip(1..) {
        run_block(&mut reader, &format!("set default_transaction_read_only = {read_only}")).await;
        run_block(&mut writer, "select pg_advisory_lock(1)").await;
        let write = async {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            run_block(&mut writer, &format!("insert into t values ({rows})")).await;
            run_block(&mut writer, "select pg_advisory_unlock(1)").await;
        };
        let (told, ()) = tokio::join!(run_block(&mut reader, read), write);
        assert!(told.ends_with(&format!("[n]\n{rows}\nSELECT 1\n")), "{read}: {told}");
    }
}

#[tokio::test]
async fn modes_that_were_undone_are_gone() {
    let world = World::new().await;
    let mut s = world.session().await;
    let ask = "select current_setting('transaction_isolation'), current_setting('transaction_read_only')";
    let (begin, read_only, fail) =
        ("begin isolation level repeatable read", "set transaction read only", "select 1 / 0");
    for (script, modes) in [
        (&[begin, read_only, fail, "rollback and chain"][..], "serializable | off"),
        (&[begin, read_only, fail, "commit and chain"], "serializable | off"),
        (&[begin, read_only, "rollback and chain", fail, "rollback and chain"], "repeatable read | on"),
        (&[begin, "savepoint s", read_only, "rollback and chain"], "repeatable read | off"),
        (&[begin, "savepoint s", read_only, fail, "commit and chain"], "repeatable read | off"),
        (&[begin, "savepoint s", read_only, "commit and chain"], "repeatable read | on"),
        (&[begin, read_only, "reset transaction_read_only"], "repeatable read | off"),
        (&[begin, "reset transaction_isolation"], "serializable | off"),
    ] {
        last(&mut s, script).await;
        assert_eq!(last(&mut s, &[ask]).await.lines().nth(1), Some(modes), "{script:?}");
        last(&mut s, &["rollback"]).await;
    }
}
