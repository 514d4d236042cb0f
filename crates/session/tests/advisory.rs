//! Advisory locks: between sessions and nodes, through transactions, and when their holder is gone.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_catalog::advisory::{AdvisoryLock, Holder, LockOwner, LockRequest, encode_lease};
use meridian_keys::{AdvisoryId, AdvisoryKey, DescriptorId, SystemKey};
use meridian_kv_api::{
    Kv, KvError, KvWrite, Locking, MemoryPeers, ReadWriteOptions, RetryReason, SessionStatus,
};
use meridian_types::{Key, NodeId, Timestamp};
use tokio::sync::Notify;

use super::carry::open;
use super::{TextSink, World, run_block};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// Whether a function that tries says that it did.
async fn does(session: &mut Session, call: &str) -> bool {
    let out = run(session, &format!("select {call} as done")).await;
    match out.lines().nth(1) {
        Some("t") => true,
        Some("f") => false,
        _ => panic!("{out}"),
    }
}

async fn shown(session: &mut Session) -> String {
    let sql = "select classid, objid, objsubid, mode, granted from pg_locks where mode <> 'AccessShareLock' \
               order by 1, 2, 3, 4, 5";
    run(session, sql).await
}

#[tokio::test]
async fn one_session_has_a_lock_as_often_as_it_asked() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "select pg_advisory_lock(7)").await;
    assert!(does(&mut a, "pg_try_advisory_lock(7)").await, "it is its own");
    assert!(!does(&mut b, "pg_try_advisory_lock(7)").await);
    assert!(!does(&mut b, "pg_advisory_unlock(7)").await, "it is not its own");
    assert!(does(&mut b, "pg_try_advisory_lock(0, 7)").await, "two numbers are another lock");
    assert!(does(&mut a, "pg_advisory_unlock(7)").await);
    assert!(!does(&mut b, "pg_try_advisory_lock(7)").await, "it was locked twice");
    assert!(does(&mut a, "pg_advisory_unlock(7)").await);
    assert!(!does(&mut a, "pg_advisory_unlock(7)").await);
    assert!(does(&mut b, "pg_try_advisory_lock(7)").await);
    let seen = shown(&mut a).await;
    assert!(seen.contains("0 | 7 | 1 | ExclusiveLock | t\n0 | 7 | 2 | ExclusiveLock | t\n"), "{seen}");
    run(&mut b, "select pg_advisory_unlock_all()").await;
    assert!(shown(&mut a).await.contains("SELECT 0"));
    assert!(run_block(&mut a, "select pg_advisory_lock()").await.contains("42883"));
    assert_eq!(run(&mut a, "select pg_advisory_lock(null)").await.lines().nth(1), Some("NULL"));
}

#[tokio::test]
async fn giving_up_what_one_does_not_have_is_warned_of() {
    let world = World::new().await;
    let mut a = world.session().await;
    let out = run(&mut a, "select pg_advisory_unlock(7)").await;
    assert!(out.contains("f\nWARNING: you don't own a lock of type ExclusiveLock\nSELECT 1"), "{out}");
    let out = run(&mut a, "select pg_advisory_unlock_shared(g) from generate_series(1, 2) g").await;
    assert_eq!(out.matches("WARNING: you don't own a lock of type ShareLock\n").count(), 2, "{out}");
    let out = run(
        &mut a,
        "select pg_advisory_lock(7); select pg_advisory_unlock(7); select pg_advisory_unlock(null)",
    )
    .await;
    assert!(!out.contains("WARNING"), "{out}");
    run(&mut a, "begin; declare c cursor for select pg_advisory_unlock(g) from generate_series(1, 2) g")
        .await;
    assert!(run(&mut a, "fetch 1 from c").await.contains("WARNING"));
    run(&mut a, "rollback; set client_min_messages = error").await;
    assert!(!run(&mut a, "select pg_advisory_unlock(7)").await.contains("WARNING"));
}

#[tokio::test]
async fn shared_locks_keep_only_others_out() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "select pg_advisory_lock_shared(1, 2)").await;
    assert!(does(&mut b, "pg_try_advisory_lock_shared(1, 2)").await);
    assert!(!does(&mut b, "pg_try_advisory_lock(1, 2)").await);
    assert!(does(&mut a, "pg_advisory_unlock_shared(1, 2)").await);
    assert!(does(&mut b, "pg_try_advisory_lock(1, 2)").await, "only itself reads");
    assert!(!does(&mut a, "pg_try_advisory_lock_shared(1, 2)").await);
    run(&mut b, "discard all").await;
    assert!(does(&mut a, "pg_try_advisory_lock(1, 2)").await);
}

#[tokio::test]
async fn a_lock_of_a_transaction_ends_with_it() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    for end in ["commit", "rollback"] {
        run(&mut a, "begin").await;
        run(&mut a, "select pg_advisory_xact_lock(3)").await;
        assert!(!does(&mut b, "pg_try_advisory_lock(3)").await);
        assert!(!does(&mut a, "pg_advisory_unlock(3)").await, "it is not the session's");
        run(&mut a, end).await;
        assert!(does(&mut b, "pg_try_advisory_xact_lock(3)").await, "after {end}");
    }
    run(&mut a, "begin").await;
    run(&mut a, "select pg_advisory_lock(3)").await;
    run(&mut a, "rollback").await;
    assert!(!does(&mut b, "pg_try_advisory_lock(3)").await, "the session has it");
    run(&mut a, "begin").await;
    run(&mut a, "select pg_advisory_xact_lock(4)").await;
    assert!(run_block(&mut a, "select 1 / 0").await.contains("22012"));
    assert!(does(&mut b, "pg_try_advisory_lock(4)").await, "a failed block has nothing any more");
}

#[tokio::test]
async fn a_rollback_releases_the_locks_since_its_savepoint() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    let take = "pg_advisory_xact_lock(1), pg_advisory_xact_lock(2)";
    let body = format!("begin perform {take}; raise 'no'; exception when others then null; end");
    run(&mut a, &format!("create function caught() returns void language plpgsql as $$ {body} $$")).await;
    run(
        &mut a,
        &format!("create function owned() returns void security definer language plpgsql as $$ {body} $$"),
    )
    .await;
    for work in [
        format!("savepoint s; select {take}; rollback to s"),
        format!("savepoint s; savepoint t; select {take}; release t; rollback to s"),
        format!("savepoint s; select {take}; select 1 / 0"),
        format!("do $$ {body} $$"),
        "select caught()".to_owned(),
        "select owned()".to_owned(),
    ] {
        run(&mut a, "begin; select pg_advisory_xact_lock(1)").await;
        let out = run_block(&mut a, &work).await;
        assert_eq!(out.contains("ERROR"), work.contains("1 / 0"), "{out}");
        assert!(!does(&mut b, "pg_try_advisory_xact_lock(1)").await, "{work}");
        assert!(does(&mut b, "pg_try_advisory_xact_lock(2)").await, "{work}");
        run(&mut a, "rollback").await;
    }
}

#[tokio::test]
async fn a_replayed_rollback_releases_no_later_lock() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (a int primary key)").await;
    run(&mut a, "begin; savepoint s; select pg_advisory_xact_lock(1); rollback to s").await;
    run(&mut a, "select pg_advisory_xact_lock(1); insert into t values (1)").await;
    let waiting = tokio::spawn(async move { run(&mut b, "select pg_advisory_lock(1)").await });
    let mut c = world.session().await;
    while !shown(&mut c).await.contains("ExclusiveLock | f") {
        tokio::task::yield_now().await;
    }
    assert!(world.kv.wound(a.attempt_id().unwrap()));
    run(&mut a, "insert into t values (2)").await;
    assert!(!waiting.is_finished());
    run(&mut a, "commit").await;
    waiting.await.unwrap();
}

#[tokio::test]
async fn a_statement_that_is_run_again_has_its_locks_once() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (a int primary key, b int); insert into t values (1, 6), (2, 0)").await;
    // An older transaction takes the row away while the statement waits for another lock.
    let waits = "select pg_advisory_lock(9), pg_advisory_unlock(9)";
    for (held, free) in [(6, 7), (7, 6)] {
        let change = &format!("update t set b = {held} where a = 1; commit");
        run(&mut b, "select pg_advisory_lock(9)").await;
        run(&mut b, "begin; update t set b = 0 where a = 2").await;
        let sql = format!(
            "do $$ declare n int; begin update t set b = b where a = 1 returning b into n;
            perform pg_advisory_lock(n); execute '{waits}'; end $$"
        );
        let rival = async {
            while !shown(&mut b).await.contains("ExclusiveLock | f") {
                tokio::task::yield_now().await;
            }
            run(&mut b, change).await;
            run(&mut b, "select pg_advisory_unlock(9)").await;
        };
        tokio::join!(run(&mut a, &sql), rival);
        assert!(does(&mut b, &format!("pg_try_advisory_xact_lock({free})")).await, "{change}");
        assert!(does(&mut a, &format!("pg_advisory_unlock({held})")).await, "{change}");
        assert!(does(&mut b, &format!("pg_try_advisory_xact_lock({held})")).await, "it was locked once");
    }
}

#[tokio::test]
async fn blocks_that_are_run_again_keep_their_locks() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (a int primary key)").await;
    for (call, unlocks) in [
        ("select pg_advisory_xact_lock(1)", 0),
        ("select pg_advisory_lock(1)", 1),
        ("do 'begin perform pg_advisory_lock(1), pg_try_advisory_lock(1); end'", 2),
        ("select pg_advisory_lock(1); select pg_advisory_unlock_all(); select pg_advisory_lock(1)", 1),
    ] {
        run(&mut a, &format!("begin; {call}")).await;
        run(&mut a, "insert into t values (1)").await;
        assert!(world.kv.wound(a.attempt_id().unwrap()));
        run(&mut a, "insert into t values (2)").await;
        assert!(!does(&mut b, "pg_try_advisory_xact_lock(1)").await, "{call}");
        run(&mut a, "rollback").await;
        for _ in 0..unlocks {
            assert!(does(&mut a, "pg_advisory_unlock(1)").await, "{call}");
        }
        assert!(does(&mut b, "pg_try_advisory_xact_lock(1)").await, "{call}");
    }
}

#[tokio::test]
async fn after_a_failed_replay_a_session_has_the_locks_that_it_was_told_of() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (a int primary key)").await;
    run(&mut b, "select pg_advisory_lock(1)").await;
    run(&mut a, "begin; insert into t values (1)").await;
    assert!(!does(&mut a, "pg_try_advisory_lock(1)").await);
    assert!(does(&mut a, "pg_try_advisory_lock(2)").await);
    assert!(world.kv.wound(a.attempt_id().unwrap()));
    run(&mut b, "select pg_advisory_unlock(1)").await;
    assert!(run_block(&mut a, "commit").await.contains("40001"));
    assert!(does(&mut b, "pg_try_advisory_lock(1)").await);
    assert!(!does(&mut b, "pg_try_advisory_lock(2)").await);
    assert!(does(&mut a, "pg_advisory_unlock(2)").await);
}

#[tokio::test]
async fn work_under_a_lock_that_is_released_since_does_not_run_again() {
    let world = World::new().await;
    let mut a = world.session().await;
    run(&mut a, "create table t (a int primary key)").await;
    let work = "do 'begin insert into t values (1); perform pg_advisory_unlock(1); end'";
    run(&mut a, "select pg_advisory_lock(1)").await;
    run(&mut a, &format!("begin; {work}")).await;
    assert!(world.kv.wound(a.attempt_id().unwrap()));
    assert!(run_block(&mut a, "commit").await.contains("has released an advisory lock"));

    run(&mut a, "select pg_advisory_lock(1)").await;
    let mut kv = Some(world.kv.clone());
    let fail = move || {
        kv.take().iter().for_each(|kv| kv.fail_next_commit(KvError::Retry { reason: RetryReason::LocksLost }))
    };
    let mut sink = TextSink { on_complete: Some(Box::new(fail)), ..TextSink::default() };
    assert_eq!(a.simple_query(work, &mut sink).await.unwrap_err().state.code(), "40001");
}

#[tokio::test]
async fn a_session_has_so_many_locks_and_no_more() {
    let world = World::new().await;
    let mut a = world.session().await;
    let out = run_block(&mut a, "select l from generate_series(1, 5000) g, pg_try_advisory_lock(g) l").await;
    assert!(out.contains("53200"), "{out}");
    run(&mut a, "select pg_advisory_unlock_all()").await;
    assert!(shown(&mut a).await.contains("SELECT 0"));
}

#[tokio::test]
async fn who_waits_gets_it_from_who_goes() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "select pg_advisory_lock(5)").await;
    let waiting = tokio::spawn(async move { run(&mut b, "select pg_advisory_lock(5)").await });
    let mut c = world.session().await;
    while !shown(&mut c).await.contains("ExclusiveLock | f") {
        tokio::task::yield_now().await;
    }
    run(&mut c, "set lock_timeout = '1ms'").await;
    assert!(run_block(&mut c, "select pg_advisory_lock(5)").await.contains("55P03"));
    // A session that is gone has nothing, whether it said good-bye or not.
    a.terminate().await;
    let out = waiting.await.unwrap();
    assert!(out.contains("SELECT 1"), "{out}");
    world.factory.services().locks.tend().await;
    assert_eq!(shown(&mut c).await.matches("ExclusiveLock").count(), 0, "its session is gone, too");
}

#[tokio::test]
async fn a_circle_is_broken() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "select pg_advisory_lock(1)").await;
    run(&mut b, "select pg_advisory_lock(2)").await;
    let first = tokio::spawn(async move { run_block(&mut a, "select pg_advisory_lock(2)").await });
    let second = run_block(&mut b, "select pg_advisory_lock(1)").await;
    assert!(second.contains("40P01"), "the later session gives up: {second}");
    run(&mut b, "select pg_advisory_unlock_all()").await;
    assert!(!first.await.unwrap().contains("ERROR"));
}

#[tokio::test]
async fn a_session_that_queues_beside_a_circle_is_no_victim() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    let (mut bystander, mut observer) = (world.session().await, world.session().await);
    run(&mut a, "select pg_advisory_lock(1)").await;
    run(&mut b, "select pg_advisory_lock(2)").await;
    let queued =
        tokio::spawn(async move { run_block(&mut bystander, "select pg_advisory_xact_lock(1)").await });
    while !shown(&mut observer).await.contains("ExclusiveLock | f") {
        tokio::task::yield_now().await;
    }
    let first = tokio::spawn(async move {
        let taken = run_block(&mut a, "select pg_advisory_lock(2)").await;
        run(&mut a, "select pg_advisory_unlock_all()").await;
        taken
    });
    assert!(run_block(&mut b, "select pg_advisory_lock(1)").await.contains("40P01"));
    run(&mut b, "select pg_advisory_unlock_all()").await;
    for other in [first, queued] {
        let answer = other.await.unwrap();
        assert!(!answer.contains("ERROR"), "{answer}");
    }
}

async fn lock_named(world: &World, n: i64) -> AdvisoryKey {
    let catalog = world.factory.services().catalog.acquire().await.unwrap();
    let database = catalog.snapshot().database("defaultdb").unwrap().id;
    AdvisoryKey { database: DescriptorId::new(u64::from(database.0)), id: AdvisoryId::One(n) }
}

async fn put(world: &World, key: Key, value: bytes::Bytes) {
    let txn = world.kv.begin(ReadWriteOptions::default());
    txn.write(vec![KvWrite { key, value: Some(value) }]).await.unwrap();
    txn.commit().await.unwrap();
}

#[tokio::test]
async fn the_locks_of_a_dead_node_are_free_and_not_before() {
    let world = World::new().await;
    let mut s = world.session().await;
    let key = lock_named(&world, 9).await;
    let holder = Holder { node: NodeId::new(77), start: Timestamp::from_nanos(5) };
    let mut lock = AdvisoryLock::default();
    let owner = LockOwner { holder, session: 1 };
    assert!(lock.request(LockRequest { owner, is_exclusive: true, is_granted: false, number: 1, pid: 0 }));
    let lease = SystemKey::LockHolder { node: holder.node, start: holder.start }.encode();
    let end = world.kv.now().unwrap().latest() + Duration::from_millis(400).into();
    put(&world, lease, encode_lease(end)).await;
    // Its first lock lets a node look at what others have left.
    run(&mut s, "select pg_advisory_lock(1)").await;
    put(&world, SystemKey::AdvisoryLock(key).encode(), lock.encode().unwrap()).await;
    assert!(!does(&mut s, "pg_try_advisory_lock(9)").await, "its lease is not over");
    run(&mut s, "select pg_advisory_lock(9)").await;
    assert!(world.kv.now().unwrap().latest() > end, "it was waited for");
}

#[tokio::test]
async fn a_release_that_is_cut_short_is_finished_by_the_node() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    // This lock keeps the node's lease, whose end would free the others too.
    run(&mut b, "select pg_advisory_lock(0)").await;
    run(&mut a, "select pg_advisory_lock(g) from generate_series(1, 100) g").await;
    let rival = world.kv.begin(ReadWriteOptions::default());
    let row = SystemKey::AdvisoryLock(lock_named(&world, 50).await).encode();
    rival.get(row, Locking::EXCLUSIVE).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), a.terminate()).await.is_err());
    drop(a);
    rival.rollback().await;
    world.factory.services().locks.tend().await;
    assert_eq!(shown(&mut b).await.matches("ExclusiveLock").count(), 1);
}

#[tokio::test]
async fn a_circle_through_partitioned_dml_is_broken() {
    let world = World::new().await;
    // A job waits only for the writers whose pid is not its own, which is 0.
    let (mut client, mut writer) = (open(&world, 1).await, open(&world, 2).await);
    run(&mut client, "create table t (id int primary key, n int)").await;
    run(&mut client, "insert into t values (1, 0)").await;
    run(&mut client, "select pg_advisory_lock(1)").await;
    run(&mut client, "set autocommit_dml_mode = 'partitioned_non_atomic'").await;
    run(&mut writer, "begin; update t set n = 1 where id = 1").await;
    let job = tokio::spawn(async move { run_block(&mut client, "update t set n = n + 2").await });
    // On a slow machine, the search outlasts the lease of the locks.
    let keep_lease = async {
        loop {
            world.factory.services().locks.tend().await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let told = tokio::select! {
        told = run_block(&mut writer, "select pg_advisory_xact_lock(1)") => told,
        () = keep_lease => unreachable!(),
    };
    assert!(told.contains("40P01"), "{told}");
    run(&mut writer, "rollback").await;
    let answer = job.await.unwrap();
    assert!(!answer.contains("ERROR"), "{answer}");
}

/// Peers that never list their sessions, so that a search for deadlocks does not end.
#[derive(Debug, Default)]
struct HangingPeers {
    asked: Notify,
}

#[async_trait]
impl MemoryPeers for HangingPeers {
    fn local_node(&self) -> NodeId {
        NodeId::new(1)
    }

    fn others(&self) -> Vec<NodeId> {
        Vec::new()
    }

    async fn call(&self, _node: NodeId, _message: bytes::Bytes) -> Option<bytes::Bytes> {
        None
    }

    async fn sessions(&self) -> Vec<SessionStatus> {
        self.asked.notify_one();
        std::future::pending().await
    }
}

/// The answer to a session that waits for a lock. With `releases`, the holder unlocks once the waiter's search hangs.
/// The clock must be paused: it then advances only while all tasks wait, so the machine's speed decides nothing.
async fn answer_beside_hanging_node(lock_timeout: &str, releases: bool) -> String {
    let peers = Arc::new(HangingPeers::default());
    let first = World::new().await;
    let world = World::node(first.kv.among(peers.clone())).await;
    let (mut holder, mut waiter) = (world.session().await, world.session().await);
    run(&mut holder, "select pg_advisory_lock(1)").await;
    run(&mut waiter, &format!("set lock_timeout = '{lock_timeout}'")).await;
    let waiting = tokio::spawn(async move { run_block(&mut waiter, "select pg_advisory_lock(1)").await });
    let patience = Duration::from_secs(60);
    tokio::time::timeout(patience, peers.asked.notified()).await.expect("the waiter searches for a deadlock");
    if releases {
        assert!(does(&mut holder, "pg_advisory_unlock(1)").await);
    }
    tokio::time::timeout(patience, waiting).await.expect("the search holds the waiter up").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_hanging_node_delays_no_grant() {
    let answer = answer_beside_hanging_node("0", true).await;
    assert!(answer.contains("SELECT 1"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_node_delays_no_lock_timeout() {
    let answer = answer_beside_hanging_node("3s", false).await;
    assert!(answer.contains("55P03"), "{answer}");
}
