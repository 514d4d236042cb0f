//! A write takes its table's lock before its snapshot, its defaults and its triggers, as in PostgreSQL.

use super::{begun, open, run, until, value};
use crate::{World, run_block};
use meridian_session::Session;

const OBJECTS: &str = "create table item (id serial primary key, name text);
    create function add() returns void language plpgsql
        as 'begin insert into item (name) select ''x'' where not exists (table item); end'";
const ADD: &str = "insert into item (name) select 'x' where not exists (table item)";

/// The tool's session, the application's, and one that watches them.
async fn three() -> (World, [Session; 3]) {
    let world = World::new().await;
    let mut sessions = [open(&world, 1).await, open(&world, 2).await, open(&world, 3).await];
    run(&mut sessions[0], OBJECTS).await;
    run(&mut sessions[1], "set default_transaction_isolation = 'read committed'").await;
    (world, sessions)
}

/// Runs `work`, which must wait until the tool has run `rest`.
async fn behind([tool, app, other]: &mut [Session; 3], work: &str, rest: &str) {
    let ends = async {
        until(other, "select pg_blocking_pids(2)", "{1}").await;
        run(tool, rest).await;
    };
    tokio::join!(run(app, work), ends);
}

#[tokio::test]
async fn a_write_neither_reads_nor_draws_under_the_lock_of_another() {
    for work in [
        ADD.to_owned(),
        format!("begin; {ADD}; commit"),
        format!("with w as ({ADD} returning id) table w"),
        format!("do $$ begin {ADD}; end $$"),
        format!("explain analyze {ADD}"),
        "select add()".to_owned(),
    ] {
        let (_world, mut sessions) = three().await;
        run(&mut sessions[0], "begin; lock item in share row exclusive mode").await;
        behind(&mut sessions, &work, "insert into item default values; commit").await;
        assert_eq!(value(&mut sessions[2], "select array_agg(id) from item").await, "{1}", "{work}");
    }
}

#[tokio::test]
async fn a_lock_waits_for_a_lone_statement_that_has_only_drawn() {
    let (_world, [mut tool, mut app, mut other]) = three().await;
    run(&mut other, "select pg_advisory_lock(1)").await;
    let reader = async {
        until(&mut other, "select pg_blocking_pids(2)", "{3}").await;
        assert!(run_block(&mut tool, "begin; lock item in share mode nowait").await.contains("55P03"));
        run(&mut other, "select pg_advisory_unlock(1)").await;
    };
    tokio::join!(run(&mut app, "insert into item (name) values (pg_advisory_xact_lock(1)::text)"), reader);
}

#[tokio::test]
async fn a_share_lock_waits_for_the_writes_under_another() {
    let (_world, mut sessions) = three().await;
    run(&mut sessions[0], "create table log (a int); create table seen (n bigint)").await;
    run(&mut sessions[0], "begin; lock log in share mode; insert into log values (1)").await;
    assert!(run_block(&mut sessions[2], "begin; lock log in share mode nowait").await.contains("55P03"));
    run(&mut sessions[2], "rollback").await;
    let counts = "begin; lock log in share mode; insert into seen select count(*) from log; commit";
    behind(&mut sessions, counts, "commit").await;
    assert_eq!(value(&mut sessions[2], "select n from seen").await, "1");
}

#[tokio::test]
async fn a_write_under_a_share_lock_waits_for_another() {
    let (_world, mut sessions) = three().await;
    run(&mut sessions[0], "create table log (a int)").await;
    run(&mut sessions[0], "begin; lock log in share mode").await;
    run(&mut sessions[1], "begin; lock log in share mode").await;
    behind(&mut sessions, "insert into log values (1)", "commit").await;
}

#[tokio::test]
async fn a_share_lock_waits_for_the_writes_under_a_guard() {
    let (_world, mut sessions) = three().await;
    run(&mut sessions[0], "create table log (a int)").await;
    run(&mut sessions[0], "begin; create index on log (a); table log; insert into log values (1)").await;
    assert!(run_block(&mut sessions[2], "begin; lock log in share mode nowait").await.contains("55P03"));
}

#[tokio::test]
async fn a_read_only_block_locks_a_table_until_it_ends() {
    for level in ["read committed", "repeatable read"] {
        let (_world, mut sessions) = three().await;
        run(&mut sessions[0], &format!("begin read only, isolation level {level}; lock item in share mode"))
            .await;
        assert!(run_block(&mut sessions[2], "begin; lock item nowait").await.contains("55P03"), "{level}");
        run(&mut sessions[2], "rollback").await;
        behind(&mut sessions, ADD, "commit").await;
        let [tool, app, _] = &mut sessions;
        run(tool, &format!("begin read only, isolation level {level}; lock item in access share mode")).await;
        run(app, "set lock_timeout = '5s'; delete from item").await;
    }
}

#[tokio::test]
async fn a_mode_below_share_stops_a_strong_lock_and_no_writer() {
    for mode in ["access share", "row share", "row exclusive", "share update exclusive"] {
        let (_world, [mut tool, mut app, mut other]) = three().await;
        run(&mut app, "insert into item values (1); set lock_timeout = '5s'").await;
        run(&mut tool, &format!("begin; lock item in {mode} mode")).await;
        run(&mut app, "insert into item values (2)").await;
        run(&mut app, "update item set name = 'x' where id = 1").await;
        assert!(run_block(&mut other, "begin; lock item nowait").await.contains("55P03"), "{mode}");
    }
}

#[tokio::test]
async fn a_locked_table_is_neither_dropped_nor_renamed() {
    for change in ["drop table item", "alter table item rename to thing"] {
        let (_world, [mut tool, mut app, _]) = three().await;
        run(&mut app, "begin; lock item").await;
        run(&mut tool, "set lock_timeout = '200ms'").await;
        assert!(run_block(&mut tool, change).await.contains("55P03"), "{change}");
        assert_eq!(value(&mut app, "select count(*) from item").await, "0");
    }
}

#[tokio::test]
async fn a_read_only_block_at_read_committed_sees_later_commits() {
    let (_world, [mut tool, mut app, _]) = three().await;
    run(&mut app, "begin read only; table item").await;
    run(&mut tool, ADD).await;
    assert_eq!(value(&mut app, "select count(*) from item").await, "1");
    run(&mut tool, "alter table item add size int default 7").await;
    assert_eq!(value(&mut app, "select size from item").await, "7");
    assert!(run_block(&mut app, "delete from item").await.contains("25006"));
}

#[tokio::test]
async fn a_rollback_to_the_first_savepoint_frees_the_table() {
    let (_world, [mut tool, mut app, _]) = three().await;
    run(&mut app, "begin; savepoint s; lock item; rollback to s").await;
    run(&mut tool, &format!("set lock_timeout = '5s'; {ADD}")).await;
}

#[tokio::test]
async fn a_block_that_alters_a_sequence_stops_its_draws() {
    let alter = "begin; alter sequence item_id_seq";
    for (change, rest, id) in [
        ("restart 7", "commit", "7"),
        ("restart 7", "rollback", "2"),
        ("increment 10", "commit", "11"),
        ("minvalue 0", "select setval('item_id_seq', 0); rollback", "2"),
    ] {
        let (_world, mut sessions) = three().await;
        run(&mut sessions[2], "select nextval('item_id_seq')").await;
        run(&mut sessions[0], &format!("{alter} {change}")).await;
        behind(&mut sessions, ADD, rest).await;
        assert_eq!(value(&mut sessions[2], "select id from item").await, id, "{change}; {rest}");
    }
}

#[tokio::test]
async fn an_old_snapshot_draws_from_the_newest_counter() {
    let (_world, [mut tool, mut app, _]) = three().await;
    run(&mut app, "begin isolation level repeatable read; table item").await;
    run(&mut tool, "alter sequence item_id_seq restart 7").await;
    assert_eq!(value(&mut app, "select nextval('item_id_seq')").await, "7");
    assert_eq!(value(&mut tool, "select nextval('item_id_seq')").await, "8");
}

#[tokio::test]
async fn no_transaction_writes_both_tables_of_a_swapped_name() {
    let swap = "alter table t rename to x; alter table twin rename to t; alter table x rename to twin";
    let (world, mut tool, mut app) = begun("read committed", "commit; reset transparent_retries").await;
    run(&mut tool, "create table twin (like t including all)").await;
    run(&mut app, "begin isolation level read committed; insert into t values (4, 4)").await;
    let mut other = open(&world, 3).await;
    let goes_on = async {
        until(&mut other, "select pg_blocking_pids(1)", "{2}").await;
        run(&mut app, "insert into t values (5, 5); commit").await;
    };
    tokio::join!(run(&mut tool, swap), goes_on);
    assert_eq!(value(&mut tool, "select count(*) from twin where id > 3").await, "2");
}
