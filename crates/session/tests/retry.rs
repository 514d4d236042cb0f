//! The rules that all retries share, whichever way the statements reach the session.

use meridian_kv_api::{KvError, RetryReason};
use tracing_subscriber::layer::SubscriberExt;

use super::slow::Log;
use super::{TextSink, World, error_text, run_block};
use meridian_session::{BindParams, Session};

const CONFLICT: KvError = KvError::Retry { reason: RetryReason::LocksLost };

async fn world() -> (World, Session) {
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create table t (a int primary key, b int)").await;
    run_block(&mut session, "insert into t values (1, 1), (2, 2)").await;
    (world, session)
}

fn retries(world: &World) -> u64 {
    let is_retry = |name: &str| ["retried_statements", "retried_blocks"].contains(&name);
    world
        .factory
        .services()
        .counters()
        .iter()
        .filter(|(name, _)| is_retry(name))
        .map(|(_, count)| count)
        .sum()
}

/// Sends Parse, Bind and Execute.
async fn execute(session: &mut Session, sql: &str, sink: &mut TextSink) {
    session.parse("", sql, &[]).await.unwrap();
    let params = BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] };
    session.bind("", "", params).await.unwrap();
    session.execute("", 0, sink).await.unwrap();
}

/// Runs one statement through the extended protocol, and returns what the client sees.
async fn run_prepared(session: &mut Session, sql: &str, mut sink: TextSink) -> String {
    execute(session, sql, &mut sink).await;
    match session.sync(&mut sink).await {
        Ok(()) => sink.out,
        Err(e) => sink.out + &error_text(&e),
    }
}

/// A sink that makes the commit fail after each of the next `times` command tags.
fn failing_commits(world: &World, mut times: u32) -> TextSink {
    let kv = world.kv.clone();
    let fail = move || {
        if times > 0 {
            times -= 1;
            kv.fail_next_commit(CONFLICT);
        }
    };
    TextSink { on_complete: Some(Box::new(fail)), ..TextSink::default() }
}

#[tokio::test]
async fn a_lone_prepared_statement_is_retried_under_read_locks() {
    let (world, mut session) = world().await;
    let mut older = world.session().await;
    run_block(&mut older, "begin; select b from t where a = 2 for update").await;
    run_block(&mut session, "set lock_timeout = '1ms'").await;
    let sql = "update t set b = (select b from t where a = 2) where a = 1";
    let out = run_prepared(&mut session, sql, TextSink::default()).await;
    assert_eq!(out, "UPDATE 1\n", "a first attempt reads row 2 without a lock");
    let out = run_prepared(&mut session, sql, failing_commits(&world, 1)).await;
    assert!(out.starts_with("ERROR 55P03"), "a retry waits for the lock on row 2: {out}");
}

#[tokio::test(start_paused = true)]
async fn a_commit_at_sync_gets_as_many_attempts_as_any_other() {
    let (world, mut session) = world().await;
    let sql = "update t set b = b + 1 where a = 1";
    let simple = session.simple_query(sql, &mut failing_commits(&world, u32::MAX)).await;
    assert_eq!((simple.unwrap_err().state.code(), retries(&world)), ("40001", 999));
    let out = run_prepared(&mut session, sql, failing_commits(&world, u32::MAX)).await;
    assert!(out.starts_with("ERROR 40001"), "{out}");
    assert_eq!(retries(&world), 2 * 999);
}

#[tokio::test]
async fn the_slow_log_shows_the_conflict_of_a_query_string_that_starts_over() {
    let log = Log::default();
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
    let (world, mut session) = world().await;
    // The journal overflows, so the query string can only start over.
    run_block(&mut session, "set transparent_retry_limit = '1kB'; set log_min_duration_statement = 0").await;
    world.kv.fail_next_commit(CONFLICT);
    let out = run_block(&mut session, &"update t set b = b + 1 where a = 1;".repeat(3)).await;
    assert_eq!((out, retries(&world)), ("UPDATE 1\n".repeat(3), 1));
    let line = log.take(&["retries", "conflict"]).concat();
    assert!(line.starts_with("1|The transaction's locks were lost"), "{line}");
}

#[tokio::test(start_paused = true)]
async fn a_raised_40001_is_not_retried() {
    let (world, mut session) = world().await;
    let body = "$$ begin raise serialization_failure using message = 'mine'; end $$";
    run_block(&mut session, &format!("create function f() returns int language plpgsql as {body}")).await;
    for sql in ["select f()", &format!("do {body}"), "select 1; select f()", "begin; update t set b = f()"] {
        let out = run_block(&mut session, sql).await;
        assert!(out.contains("ERROR 40001: mine") && !out.contains("DETAIL"), "{sql}: {out}");
        assert_eq!(retries(&world), 0, "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_catches_a_raised_40001_but_no_conflict() {
    let (world, mut session) = world().await;
    let guarded = |statement: &str| {
        format!(
            "do $$ begin {statement}; exception when serialization_failure then raise notice 'caught'; end $$"
        )
    };
    assert_eq!(run_block(&mut session, &guarded("raise sqlstate '40001'")).await, "NOTICE: caught\nDO\n");

    run_block(&mut session, "begin; update t set b = 0 where a = 1").await;
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    assert_eq!(run_block(&mut session, &guarded("update t set b = 0 where a = 2")).await, "DO\n(T)\n");
    assert_eq!(retries(&world), 1);
}

#[tokio::test]
async fn a_retry_keeps_a_set_that_came_before_the_same_sync() {
    let (world, mut session) = world().await;
    run_block(&mut session, "set app.b = 1").await;
    execute(&mut session, "set local app.b = 7", &mut TextSink::default()).await;
    let sql = "update t set b = current_setting('app.b')::int where a = 1 returning b";
    assert_eq!(run_prepared(&mut session, sql, failing_commits(&world, 1)).await, "7\nUPDATE 1\n");
    assert_eq!(retries(&world), 1);
}

#[tokio::test]
async fn retries_reuse_the_sequence_values_of_the_first_attempt() {
    let (world, mut session) = world().await;
    run_block(&mut session, "create sequence s start 10").await;
    let sql = "insert into t values (nextval('s'), 0) returning a";
    assert_eq!(run_prepared(&mut session, sql, failing_commits(&world, 2)).await, "10\nINSERT 0 1\n");
    session.simple_query(sql, &mut failing_commits(&world, 2)).await.unwrap();
    run_block(&mut session, &format!("begin; {sql}")).await;
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    run_block(&mut session, &format!("{sql}; commit")).await;
    let out = run_block(&mut session, "select a from t where b = 0 order by a").await;
    assert_eq!((&*out, retries(&world)), ("[a]\n10\n11\n12\n13\nSELECT 4\n", 5));
}

#[tokio::test]
async fn a_restarted_statement_does_not_reuse_the_sequence_values_of_earlier_ones() {
    let (world, mut session) = world().await;
    let mut older = world.session().await;
    run_block(&mut session, "create sequence s start 10").await;
    run_block(&mut session, "set cluster setting isolation.weakest = 'read committed'").await;
    run_block(&mut session, "set default_transaction_isolation = 'read committed'").await;
    run_block(&mut older, "begin; update t set b = 3 where a = 2").await;
    let sql = "do $$ begin raise notice '%', nextval('s'); update t set b = 0 where b > 1; \
               raise notice '%', nextval('s'); end $$";
    // Reserves a range, so that the routine waits for nothing but the row.
    run_block(&mut session, "select nextval('s')").await;
    let mut routine = Box::pin(run_block(&mut session, sql));
    assert!(futures::poll!(&mut routine).is_pending(), "the update waits for row 2");
    run_block(&mut older, "commit").await;
    assert_eq!(routine.await, "NOTICE: 11\nNOTICE: 12\nDO\n");
}

#[tokio::test]
async fn log_and_debug_messages_reach_a_client_that_asks_for_them() {
    let (_world, mut session) = world().await;
    let sql = "do $$ begin raise debug 'd'; raise log 'l'; end $$";
    for (level, sent) in [("notice", ""), ("log", "LOG: l\n"), ("debug1", "DEBUG: d\nLOG: l\n")] {
        run_block(&mut session, &format!("set client_min_messages = {level}")).await;
        assert_eq!(run_block(&mut session, sql).await, format!("{sent}DO\n"));
    }
}

#[tokio::test]
async fn a_restarted_statement_keeps_the_notices_of_earlier_ones() {
    let (world, mut session) = world().await;
    let mut older = world.session().await;
    let function = "create function f() returns int language plpgsql
        as $$ begin raise notice 'before'; return 1; end $$";
    run_block(&mut session, function).await;
    run_block(&mut session, "set cluster setting isolation.weakest = 'read committed'").await;
    run_block(&mut session, "set default_transaction_isolation = 'read committed'").await;
    run_block(&mut older, "begin; update t set b = 3 where a = 2").await;
    let sql = "do $$ begin if f() > 0 then update t set b = 0 where b > 1; end if; end $$";
    let mut routine = Box::pin(run_block(&mut session, sql));
    assert!(futures::poll!(&mut routine).is_pending(), "the update waits for row 2");
    run_block(&mut older, "commit").await;
    assert_eq!(routine.await, "NOTICE: before\nDO\n");
}

#[tokio::test]
async fn a_lone_execute_is_retried() {
    let (world, mut session) = world().await;
    run_block(&mut session, "prepare bump (int) as update t set b = b + $1 where a = 1 returning b").await;
    session.simple_query("execute bump (10)", &mut failing_commits(&world, 1)).await.unwrap();
    let out = run_prepared(&mut session, "execute bump (100)", failing_commits(&world, 1)).await;
    assert_eq!((&*out, retries(&world)), ("111\nUPDATE 1\n", 2));
}

#[tokio::test]
async fn a_retry_keeps_a_listen_that_came_before_the_same_sync() {
    let (world, mut session) = world().await;
    // A first LISTEN registers the node in a commit of its own, which would take the injected conflict.
    run_block(&mut session, "listen first").await;
    execute(&mut session, "listen orders", &mut TextSink::default()).await;
    run_prepared(&mut session, "update t set b = 7 where a = 1", failing_commits(&world, 1)).await;
    let out = run_block(&mut session, "select pg_listening_channels() as name").await;
    assert_eq!((&*out, retries(&world)), ("[name]\nfirst\norders\nSELECT 2\n", 1));
}

#[tokio::test]
async fn a_restarted_statement_keeps_the_advisory_locks_of_earlier_ones() {
    let (world, mut session) = world().await;
    let mut older = world.session().await;
    run_block(&mut session, "set cluster setting isolation.weakest = 'read committed'").await;
    run_block(&mut session, "set default_transaction_isolation = 'read committed'").await;
    run_block(&mut older, "begin; update t set b = 3 where a = 2").await;
    // The routine takes the lock a second time, so that it waits for nothing but the row.
    run_block(&mut session, "select pg_advisory_lock(1)").await;
    let sql = "do $$ begin perform pg_advisory_lock(1); update t set b = 0 where b > 1; end $$";
    let mut routine = Box::pin(run_block(&mut session, sql));
    assert!(futures::poll!(&mut routine).is_pending(), "the update waits for row 2");
    run_block(&mut older, "commit").await;
    assert_eq!(routine.await, "DO\n");
    let out = run_block(&mut session, "select pg_advisory_unlock(1) as a, pg_advisory_unlock(1) as b").await;
    assert_eq!(out, "[a | b]\nt | t\nSELECT 1\n");
}

#[tokio::test]
async fn a_batch_is_replayed_like_a_block_or_a_savepoint() {
    let (add, start) = ("update t set b = b + 1 where a = 1", "start batch dml");
    let alone = [start, add, "run batch"];
    let within = ["begin", start, add, "abort batch", start, add, "run batch", "commit"];
    for script in [&alone[..], &within[..], &[alone.join("; ").as_str()]] {
        let (world, mut session) = world().await;
        world.kv.fail_next_commit(CONFLICT);
        for sql in script {
            let out = run_block(&mut session, sql).await;
            assert!(!out.contains("ERROR"), "{sql}: {out}");
        }
        assert_eq!(retries(&world), 1);
        assert_eq!(run_block(&mut session, "select b from t where a = 1").await, "[b]\n2\nSELECT 1\n");
    }
}
