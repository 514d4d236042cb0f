//! Transactions that write more than a gateway keeps.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv_api::{Kv, KvError, KvTxn, LockWait, Locking, NewRows, RetryReason, Swap};
use meridian_shard::{AbortReason, ShardError};

use super::fake::{begin, descriptor, k, put, settle, span, v, warm_cluster};

#[track_caller]
fn expect(trace: &str, lines: &[&str]) {
    assert_eq!(trace.lines().collect::<Vec<_>>(), lines);
}

/// Six megabytes for each of the keys: every third one makes the buffer too large.
async fn write(txn: &dyn KvTxn, keys: &[&str], letter: &str) {
    let value = letter.repeat(6 << 20);
    for key in keys {
        txn.write(put(key, &value)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_too_much_is_hidden_at_the_shards_and_committed_without_writes() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1", "b2", "i1"], "x").await;
    expect(
        &fake.trace(),
        &[
            "n1 g2 Hide t4 #0 in 0 1 writes",
            "n1 g2 Hide t4 r2 #1 in 0 1 writes",
            "n2 g3 Hide t4 #2 in 0 1 writes",
        ],
    );
    assert_eq!(txn.written_bytes(), 0);
    write(&*txn, &["b3"], "x").await;
    txn.commit().await.unwrap();
    settle().await;
    expect(
        &fake.trace(),
        &[
            "n1 g2 Hide t4 r2 #3 in 1 1 writes",
            "n1 g2 Prepare t4 r2 {} -> b3 with [i1]",
            "n2 g3 Prepare t4 r3 {} -> b3",
            "n1 g2 Resolve t4 committed",
            "n2 g3 Resolve t4 committed",
            "n1 g2 Forget t4",
        ],
    );
    for key in ["b1", "b2", "b3", "i1"] {
        assert_eq!(fake.value(key).unwrap().len(), 6 << 20);
    }
}

#[tokio::test(start_paused = true)]
async fn savepoints_are_returned_to_whether_their_writes_are_hidden_or_not() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1"], "1").await;
    let first = txn.savepoint();
    write(&*txn, &["b1"], "2").await;
    let second = txn.savepoint();
    txn.write(put("c", "held")).await.unwrap();
    txn.rollback_to(second).await.unwrap();
    write(&*txn, &["b2", "b3"], "2").await;
    let third = txn.savepoint();
    txn.write(put("d", "undone")).await.unwrap();
    txn.rollback_to(third).await.unwrap();
    fake.trace();
    txn.rollback_to(first).await.unwrap();
    expect(&fake.trace(), &["n1 g2 Withdraw t4 r2 1..3"]);
    txn.write(put("e", "new")).await.unwrap();
    txn.commit().await.unwrap();
    assert_eq!(&fake.value("b1").unwrap()[..1], b"1");
    assert_eq!(fake.value("e").as_deref(), Some(&b"new"[..]));
    assert!(["b2", "b3", "c", "d"].iter().all(|key| fake.value(key).is_none()));
}

#[tokio::test(start_paused = true)]
async fn a_load_whose_locks_are_lost_is_dead_and_rolled_back_everywhere() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1", "b2", "i1"], "x").await;
    fake.answer("Hide", Err(ShardError::Aborted { reason: AbortReason::LocksLost }));
    write(&*txn, &["b3", "b4"], "x").await;
    let value = "x".repeat(6 << 20);
    assert_eq!(txn.write(put("b5", &value)).await, Err(KvError::Retry { reason: RetryReason::LocksLost }));
    assert!(matches!(txn.commit().await, Err(KvError::Retry { .. })));
    fake.trace();
    drop(txn);
    settle().await;
    expect(&fake.trace(), &["n1 g2 Rollback t4", "n2 g3 Rollback t4"]);
    assert_eq!(fake.value("b1"), None);
}

#[tokio::test(start_paused = true)]
async fn the_limit_counts_what_is_hidden() {
    let (_, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    txn.limit_bytes(20 << 20);
    write(&*txn, &["b1", "b2", "i1"], "x").await;
    let value = "x".repeat(6 << 20);
    assert!(
        matches!(txn.write(put("b3", &value)).await, Err(KvError::TooLarge { limit, .. }) if limit == 20 << 20)
    );
}

fn new_rows(unique: &[&str], others: &[&str]) -> NewRows {
    let pairs = |keys: &[&str]| vec![keys.iter().map(|key| (key, "new")).collect()];
    NewRows { unique: pairs(unique), others: pairs(others) }
}

#[tokio::test(start_paused = true)]
async fn new_rows_are_written_all_or_none() {
    let (fake, gateway) = warm_cluster().await;
    let first = begin(&gateway);
    first.write(put("i5", "old")).await.unwrap();
    first.commit().await.unwrap();
    let txn: Arc<dyn KvTxn> = begin(&gateway).into();
    let load = async |unique: &[&str], others: &[&str]| {
        txn.clone().begin_load(new_rows(unique, others)).await.unwrap().await.unwrap()
    };
    assert!(!load(&["b1", "i5"], &["c1"]).await, "one is there");
    assert!(!load(&["b2", "b2"], &["c2"]).await, "one comes twice");
    assert!(load(&["i6", "b3", "i4"], &["c3"]).await, "another one lies between them");
    txn.commit().await.unwrap();
    settle().await;
    assert!(["b3", "c3", "i4", "i6"].iter().all(|key| fake.value(key).as_deref() == Some(b"new")));
    assert!(["b1", "b2", "c1", "c2"].iter().all(|key| fake.value(key).is_none()));
    assert_eq!(fake.value("i5").as_deref(), Some(&b"old"[..]));
}

#[tokio::test(start_paused = true)]
async fn large_lots_go_as_files_and_what_is_refused_follows_in_chunks() {
    let (fake, gateway) = warm_cluster().await;
    let (keys, value) = (["b1", "b2", "b3", "b4", "b5"], "x".repeat(200 << 10));
    let unique = vec![keys.iter().map(|key| (key, value.as_str())).collect()];
    let txn: Arc<dyn KvTxn> = begin(&gateway).into();
    fake.answer("HideFile [b3", Err(ShardError::WouldBlock));
    fake.trace();
    assert!(txn.clone().begin_load(NewRows { unique, others: Vec::new() }).await.unwrap().await.unwrap());
    expect(
        &fake.trace(),
        &[
            "n1 g2 OpenMark [b1,b5\\x00)",
            "n1 g2 HideFile [b1,b2\\x00)",
            "n1 g2 HideFile [b3,b4\\x00)",
            "n1 g2 Hide t4 r2 #3 in 1 3 writes",
        ],
    );
    txn.commit().await.unwrap();
    settle().await;
    assert!(keys.iter().all(|key| fake.value(key).as_deref() == Some(value.as_bytes())));
}

#[tokio::test(start_paused = true)]
async fn rows_that_were_given_up_on_their_way_are_never_committed() {
    let (_, gateway) = warm_cluster().await;
    let txn: Arc<dyn KvTxn> = begin(&gateway).into();
    let before = txn.savepoint();
    drop(txn.clone().begin_load(new_rows(&["b1"], &[])).await.unwrap());
    assert!(matches!(txn.commit().await, Err(KvError::Retry { .. })));
    txn.rollback_to(before).await.unwrap();
    assert_eq!(txn.commit().await, Ok(None));
}

/// Drops a call once it waits, as a cancelled statement does.
async fn cancel<T>(call: impl Future<Output = T>) {
    assert!(tokio::time::timeout(Duration::from_millis(1), call).await.is_err(), "the call should wait");
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_outlasts_a_buffer_that_was_sent_in_part() {
    for lock_timeout in [None, Some(Duration::from_millis(10))] {
        let (fake, gateway) = warm_cluster().await;
        let txn = begin(&gateway);
        txn.set_lock_timeout(lock_timeout);
        txn.write(put("b", "kept")).await.unwrap();
        let before = txn.savepoint();
        txn.write([put("b", "undone"), put("c", "undone"), put("i", "undone")].concat()).await.unwrap();
        fake.state.lock().waits.push("g3 Hide");
        match lock_timeout {
            None => cancel(txn.send_buffer()).await,
            Some(_) => assert_eq!(txn.send_buffer().await, Err(KvError::LockTimeout)),
        }
        txn.rollback_to(before).await.unwrap();
        let trace = fake.trace();
        assert!(trace.contains("g3 CancelWaits") && trace.ends_with("g2 Withdraw t4 r2 0..2"), "{trace}");
        txn.send_buffer().await.unwrap();
        expect(&fake.trace(), &["n1 g2 Hide t4 r2 #3 in 2 1 writes"]);
        txn.commit().await.unwrap();
        settle().await;
        assert_eq!(["b", "c", "i"].map(|key| fake.value(key)), [Some(v("kept")), None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sight_outlasts_a_buffer_that_was_sent_in_part() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    txn.write(put("b", "shown")).await.unwrap();
    let locking = Locking { sight: txn.open_sight(), ..Locking::SHARED };
    let before = txn.savepoint();
    txn.write(put("i", "undone")).await.unwrap();
    fake.state.lock().waits.push("g3 Hide");
    cancel(txn.send_buffer()).await;
    txn.rollback_to(before).await.unwrap();
    txn.send_buffer().await.unwrap();
    assert_eq!(txn.get(k("b"), locking).await.unwrap(), Some(v("shown")));
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_outlasts_a_cancelled_lot() {
    for is_overloaded in [false, true] {
        let (fake, gateway) = warm_cluster().await;
        let txn: Arc<dyn KvTxn> = begin(&gateway).into();
        txn.write(put("b", "kept")).await.unwrap();
        let before = txn.savepoint();
        match is_overloaded {
            true => fake.answer("g3 Hide", Err(ShardError::Overloaded)),
            false => fake.state.lock().waits.push("g3 Hide"),
        }
        cancel(txn.clone().begin_load(new_rows(&["c", "i"], &[])).await.unwrap()).await;
        txn.rollback_to(before).await.unwrap();
        txn.write(put("j", "later")).await.unwrap();
        txn.commit().await.unwrap();
        settle().await;
        let values = ["b", "c", "i", "j"].map(|key| fake.value(key));
        assert_eq!(values, [Some(v("kept")), None, None, Some(v("later"))]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_chunk_that_may_still_arrive_forbids_the_return_to_a_savepoint() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    let before = txn.savepoint();
    txn.write(put("b", "undone")).await.unwrap();
    fake.lose_request("Hide");
    fake.answer("Hide", Err(ShardError::LockTimeout));
    assert_eq!(txn.send_buffer().await, Err(KvError::LockTimeout));
    assert_eq!(txn.rollback_to(before).await, Err(KvError::Retry { reason: RetryReason::LocksLost }));
}

#[tokio::test(start_paused = true)]
async fn a_load_that_outlives_its_rollback_ends_with_an_error() {
    let (fake, gateway) = warm_cluster().await;
    let txn: Arc<dyn KvTxn> = begin(&gateway).into();
    fake.answer("Hide", Err(ShardError::Overloaded));
    let loading = txn.clone().begin_load(new_rows(&["b1"], &[])).await.unwrap();
    let (loaded, ()) = tokio::join!(biased; loading, txn.rollback());
    assert!(matches!(loaded, Err(KvError::Internal { .. })), "{loaded:?}");
}

#[tokio::test(start_paused = true)]
async fn a_load_follows_a_split_beyond_what_it_has_written() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1", "b2", "b3"], "x").await;
    fake.split(2, "c", 9);
    // As another gateway does after its split. This one's cache stays as old as before.
    let records = [descriptor(2, 2, "a", Some("c")), descriptor(9, 2, "c", Some("h"))].map(Into::into);
    gateway.publish(&records).await.unwrap();
    write(&*txn, &["b4", "c1", "c2"], "x").await;
    txn.commit().await.unwrap();
    settle().await;
    assert!(["b1", "b4", "c1", "c2"].iter().all(|key| fake.value(key).is_some()));
}

#[tokio::test(start_paused = true)]
async fn a_discarded_write_is_not_hidden_and_a_savepoint_brings_it_back() {
    for (target, expected) in [(None, None), (Some(2), None), (Some(1), Some("two")), (Some(0), Some("one"))]
    {
        let (fake, gateway) = warm_cluster().await;
        let txn = begin(&gateway);
        txn.write([put("b", "one"), put("c", "kept")].concat()).await.unwrap();
        let first = txn.savepoint();
        txn.write(put("b", "two")).await.unwrap();
        let second = txn.savepoint();
        txn.discard_writes(&span("b", "c"));
        let savepoints = [first, second, txn.savepoint()];
        txn.send_buffer().await.unwrap();
        if let Some(target) = target {
            txn.rollback_to(savepoints[target]).await.unwrap();
            txn.write(put("b", "undone")).await.unwrap();
            fake.trace();
            txn.rollback_to(savepoints[target]).await.unwrap();
            expect(&fake.trace(), &[]);
        }
        txn.commit().await.unwrap();
        assert_eq!((fake.value("b"), fake.value("c")), (expected.map(v), Some(v("kept"))), "{target:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_swap_that_outgrows_the_buffer_still_compares() {
    let (fake, gateway) = warm_cluster().await;
    let first = begin(&gateway);
    first.write(put("b", "taken")).await.unwrap();
    first.commit().await.unwrap();
    let write = put("b", &"x".repeat(16 << 20)).remove(0);
    let swapped = gateway.swap(Swap { write, seen: None, until: meridian_types::Timestamp::MAX }).await;
    assert_eq!(swapped, Err(KvError::Retry { reason: RetryReason::Changed }));
    assert_eq!(fake.value("b"), Some(v("taken")));
}

/// The plain read of a subquery in a SKIP LOCKED query.
const BESIDE_SKIP_LOCKED: Locking = Locking { wait: LockWait::SkipLocked, ..Locking::PLAIN };

#[tokio::test(start_paused = true)]
async fn after_a_load_a_skip_locked_query_skips_only_its_candidates() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1", "b2", "b3"], "x").await;
    txn.write(put("b2", "own")).await.unwrap();
    fake.trace();

    assert_eq!(txn.get(k("b2"), BESIDE_SKIP_LOCKED).await.unwrap(), Some(v("own")));
    assert_eq!(txn.multi_get(vec![k("b2")], BESIDE_SKIP_LOCKED).await.unwrap(), [Some(v("own"))]);
    let trace = fake.trace();
    assert!(trace.contains("S Wait") && !trace.contains("SkipLocked"), "{trace}");

    let candidates = Locking { wait: LockWait::SkipLocked, ..Locking::ROW }.to_find();
    txn.get(k("b2"), candidates).await.unwrap();
    assert!(fake.trace().contains("X SkipLocked"));
}

#[tokio::test(start_paused = true)]
async fn a_load_does_not_lock_the_queue_that_it_has_not_written() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    write(&*txn, &["b1", "b2", "b3"], "x").await;
    fake.trace();
    let candidates = Locking { wait: LockWait::SkipLocked, ..Locking::ROW }.to_find();
    for locking in [candidates, BESIDE_SKIP_LOCKED] {
        txn.get(k("q"), locking).await.unwrap();
        let trace = fake.trace();
        assert!(trace.contains("Read at") && !trace.contains("SkipLocked"), "{trace}");
    }
}
