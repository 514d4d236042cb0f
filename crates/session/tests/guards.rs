//! A block that changes the schema loses no write that PostgreSQL would have kept waiting (docs/decisions/0104).

use super::{World, run_block};
use meridian_session::Session;

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn value(session: &mut Session, query: &str) -> String {
    run(session, query).await.lines().nth(1).unwrap().to_owned()
}

/// A table `t` with so many rows, a tool's table of versions, the tool's session and the application's.
async fn world(rows: usize) -> (World, Session, Session) {
    let world = World::new().await;
    let (mut tool, app) = (world.session().await, world.session().await);
    run(
        &mut tool,
        "create table t (id int primary key, a int); create table version (id int primary key, n int)",
    )
    .await;
    run(&mut tool, &format!("insert into t select g, 1 from generate_series(1, {rows}) g")).await;
    run(&mut tool, "insert into version values (1, 1)").await;
    (world, tool, app)
}

/// `true` if the write meets a lock.
async fn waits(app: &mut Session, write: &str) -> bool {
    run(app, "set lock_timeout = '1ms'").await;
    let told = run_block(app, write).await;
    run(app, "reset lock_timeout").await;
    assert!(told.contains("55P03") || !told.contains("ERROR"), "{write}: {told}");
    told.contains("55P03")
}

#[tokio::test]
async fn a_replaced_column_keeps_the_rows_that_come_before_and_after_it_is_filled() {
    for (level, rows) in LEVELS.into_iter().flat_map(|level| [(level, 3), (level, 1_100)]) {
        let (_world, mut tool, mut app) = world(rows).await;
        run(&mut tool, &format!("begin isolation level {level}; select n from version")).await;
        run(&mut tool, "alter table t add wide bigint").await;
        assert!(!waits(&mut app, "insert into t values (-1, 7)").await);
        assert!(run(&mut tool, "update t set wide = a").await.starts_with(&format!("UPDATE {}\n", rows + 1)));
        assert!(waits(&mut app, "insert into t values (-2, 7)").await, "{level}");
        run(&mut tool, "alter table t drop a; alter table t rename wide to a").await;
        tokio::join!(run(&mut app, "insert into t (id, a) values (-2, 7)"), run(&mut tool, "commit"));
        assert_eq!(value(&mut app, "select sum(a) from t where id < 0").await, "14", "{level}");
    }
}

#[tokio::test]
async fn every_way_to_read_takes_the_locks() {
    let (_world, mut tool, mut app) = world(3).await;
    run(
        &mut tool,
        "create table copy (n bigint); create view v as select * from version;
         create function counted() returns bigint stable language plpgsql as 'begin return (select count(*) from t); end';
         create function fill() returns trigger language plpgsql as 'begin new.n := counted(); return new; end';
         create table filled (n bigint); create trigger fill before insert on filled for each row execute function fill()",
    )
    .await;
    for level in LEVELS {
        for read in [
            "select * from t where id = 1",
            "select * from t where id = 1 for key share",
            "select * from version",
            "select * from v",
            "insert into copy values (counted())",
            "insert into filled values (0)",
            "create table made as select * from t",
            "copy t to stdout",
            "do 'begin perform from t; end'",
            "declare c cursor for select * from t; fetch c",
            "savepoint s; select * from t; rollback to s",
            "create temp table own as select * from t",
        ] {
            run(&mut tool, &format!("begin isolation level {level}; alter table t add b int; {read}")).await;
            assert!(waits(&mut app, "insert into t values (-1, 7)").await, "{level}: {read}");
            run(&mut tool, "rollback").await;
        }
    }
}

#[tokio::test]
async fn a_tool_notes_its_version_without_stopping_a_writer() {
    let (_world, mut tool, mut app) = world(3).await;
    run(&mut tool, "create table child (version int references version)").await;
    for level in LEVELS {
        for harmless in [
            "select count(*) from pg_class",
            "insert into version values (2, 2)",
            "insert into child values (1)",
            "update version set n = 2 where id = 1",
            "update version set n = 2 where n = 1",
            "delete from version where id = 1",
            "delete from version",
        ] {
            run(&mut tool, &format!("begin isolation level {level}; select * from version")).await;
            run(&mut tool, &format!("alter table t add b int; {harmless}")).await;
            assert!(!waits(&mut app, "update t set a = a + 1 where id = 1").await, "{level}: {harmless}");
            run(&mut tool, "rollback").await;
        }
    }
    run(&mut tool, "begin; savepoint s; alter table t add b int; rollback to s; select * from t").await;
    assert!(!waits(&mut app, "delete from t where id = 1").await, "the guard has gone with its statement");
}

#[tokio::test]
async fn writers_behind_a_guarded_relation_wait() {
    let (_world, mut tool, mut app) = world(3).await;
    run(
        &mut tool,
        "create view v as select * from t; create table parent (n int); create table heir () inherits (parent);
         create table whole (n int) partition by list (n); create table part partition of whole default;
         create function change() returns bigint language plpgsql
           as 'begin alter table t add b int; return (select count(*) from version); end'",
    )
    .await;
    for level in LEVELS {
        for (block, write) in [
            ("drop view v; select * from t", "insert into v values (-1, 7)"),
            ("alter table parent rename to old; select * from old", "insert into heir values (1)"),
            ("alter table whole rename to old; select * from old", "insert into whole values (1)"),
            ("create table c (id int references t); select * from version", "insert into t values (-1, 7)"),
            ("select change()", "insert into t values (-1, 7)"),
            ("do 'begin alter table t add b int; perform from t; end'", "insert into t values (-1, 7)"),
            ("create table copy as select * from t; drop table t cascade", "insert into t values (-1, 7)"),
        ] {
            run(&mut tool, &format!("begin isolation level {level}; {block}")).await;
            assert!(waits(&mut app, write).await, "{level}: {block}");
            run(&mut tool, "rollback").await;
        }
    }
}

#[tokio::test]
async fn a_snapshot_does_not_move_past_a_change_of_what_the_block_has_read() {
    for level in ["repeatable read", "serializable"] {
        let (_world, mut tool, mut app) = world(3).await;
        run(&mut tool, &format!("begin isolation level {level}; select n from version")).await;
        run(&mut tool, "alter table t add b int").await;
        run(&mut app, "update version set n = 2").await;
        let told = run_block(&mut tool, "select * from t").await;
        assert!(told.contains("40001"), "{level}: {told}");
    }
}

#[tokio::test]
async fn a_retry_repeats_what_was_read_under_a_table_lock() {
    let (world, mut tool, mut app) = world(3).await;
    run(&mut tool, "begin isolation level read committed; lock t in share mode; select count(*) from t")
        .await;
    run(&mut tool, "update version set n = 3 where id = 1").await;
    world.kv.wound(tool.attempt_id().unwrap());
    run(&mut app, "insert into t values (-1, 7)").await;
    assert!(run_block(&mut tool, "commit").await.contains("40001"));
}

#[tokio::test]
async fn a_retry_takes_the_table_locks_first() {
    let (world, mut tool, mut app) = world(3).await;
    let mut older = world.session().await;
    run(&mut older, "begin; insert into version values (2, 2)").await;
    run(
        &mut tool,
        "begin; update version set n = 5 where id = 1; alter table t add b int; update t set b = a",
    )
    .await;
    // This wounds the block, and then stops its retry at the first statement.
    run(&mut older, "update version set n = 4 where id = 1").await;
    let observer = async {
        let mut is_locked = false;
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
            is_locked |= run_block(&mut app, "begin; lock t in share mode nowait").await.contains("55P03");
            run(&mut app, "rollback").await;
        }
        run(&mut older, "rollback").await;
        is_locked
    };
    assert!(tokio::join!(run(&mut tool, "commit"), observer).1);
    assert_eq!(value(&mut app, "select sum(b) from t").await, "3");
}
