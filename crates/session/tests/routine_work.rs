//! The rows that routines and conditional subqueries read.

use super::{World, run_block};

#[tokio::test]
async fn rows_that_are_not_wanted_are_not_read() {
    const ROWS: u64 = 40_000;
    let world = World::new().await;
    let mut root = world.session().await;
    run_block(&mut root, "create table t (a int primary key, b int)").await;
    run_block(&mut root, &format!("insert into t select g, g from generate_series(1, {ROWS}) g")).await;
    run_block(
        &mut root,
        "create function one() returns int language plpgsql stable as 'begin return 1; end'",
    )
    .await;
    let (count, mut before) =
        ("select seq_tup_read + idx_tup_fetch from pg_stat_user_tables where relname = 't'", 0);
    for steps in [
        "select * into r from t",
        "for r in select * from t loop exit when r.a = 5; end loop",
        "for q in c loop exit; end loop",
        "open c; fetch c into r; close c",
        "perform coalesce(n, (select sum(b) from t))",
        "perform coalesce(one(), (select sum(b) from t))",
        "perform a from t where a < 9 and (one() <= b or b < (select sum(b) from t))",
        "perform x.a from t x, lateral (select sum(b) from t where b > x.a) y where x.a < 3",
    ] {
        let sql = format!(
            "do $$ declare r record; n int := 1; c cursor for select * from t; begin {steps}; end $$"
        );
        let out = run_block(&mut root, &sql).await;
        assert!(!out.contains("ERROR"), "{steps}: {out}");
        let read: u64 = run_block(&mut root, count).await.lines().nth(1).unwrap().trim().parse().unwrap();
        assert!(read - before < ROWS / 2, "{steps} has read {} rows", read - before);
        before = read;
    }
}

#[tokio::test]
async fn a_stable_helper_sees_the_writes_of_a_locks_last_holder() {
    let world = World::new().await;
    let (mut waiter, mut holder) = (world.session().await, world.session().await);
    for sql in [
        "create table t (a int primary key, b int)",
        "insert into t values (1, 0)",
        "create function helper() returns int language plpgsql stable as 'begin return (select b from t); end'",
        "create function locked() returns int language plpgsql as
         'begin perform pg_advisory_xact_lock(1); return helper(); end'",
        "select pg_advisory_lock(1)",
    ] {
        let out = run_block(&mut holder, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
    run_block(&mut waiter, "set default_transaction_isolation = 'read committed'").await;
    let write = async {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        run_block(&mut holder, "update t set b = 7").await;
        run_block(&mut holder, "select pg_advisory_unlock(1)").await;
    };
    let (out, ()) = tokio::join!(run_block(&mut waiter, "select locked() from t"), write);
    assert_eq!(out.lines().nth(1).map(str::trim), Some("7"), "{out}");
}
