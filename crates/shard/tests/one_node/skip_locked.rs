//! Which rows SKIP LOCKED and NOWAIT find free.

use super::*;

/// `true` if a transaction with the snapshot `since` gets the row. It then rolls back.
fn gets_row(shard: &mut Shard, age: u64, row: &str, since: Timestamp) -> bool {
    let wait = WaitPolicy::SkipLocked { most: 1, since };
    let mode = ReadMode::Locking { txn: blind(age), mode: LockMode::Exclusive, wait, below_layer: None };
    let id = shard.ask(Request::Read { mode, ops: get(row) });
    let (results, _) = shard.locked(id);
    shard.call(Request::Rollback { id: txn(age) }).unwrap();
    matches!(results[..], [ReadResult::Value(Some(_))])
}

/// Once the horizon passes a load, its rows carry the time of their write, which precedes the commit. A snapshot
/// between the two did not see them, although they look older.
#[test]
fn a_snapshot_below_the_horizon_skips_a_row_that_it_did_not_see() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "old"), put("b", "old")]).unwrap();
    let writes = vec![put("a", "loaded")];
    let chunk = Request::Hide { txn: blind(10), chunk: 0, layer: 0, writes, into_void: false };
    let Ok(Response::Staged { registration }) = shard.call(chunk) else { panic!("the chunk was refused") };
    shard.pass(Duration::from_secs(1));
    let load = TxnRef { id: txn(10), registration: Some(registration) };
    let snapshot = shard.commit(load, vec![]).unwrap().prev();
    assert!(!gets_row(&mut shard, 20, "a", snapshot));
    assert!(gets_row(&mut shard, 21, "b", snapshot));

    shard.pass(Duration::from_secs(1));
    let horizon = shard.time.saturating_sub(Duration::from_millis(10));
    shard.step(Input::Collect(horizon));
    assert_eq!(shard.replica.gc_horizon(), horizon);
    assert!(!gets_row(&mut shard, 22, "a", snapshot), "the row changed after the snapshot");
    assert!(gets_row(&mut shard, 23, "a", horizon));
    assert!(gets_row(&mut shard, 24, "a", Timestamp::MAX));
}

fn try_lock(shard: &mut Shard, row: &str, wait: WaitPolicy) -> RequestId {
    let mode = ReadMode::Locking { txn: blind(30), mode: LockMode::Exclusive, wait, below_layer: None };
    shard.ask(Request::Read { mode, ops: get(row) })
}

#[test]
fn rows_are_free_once_their_transaction_has_an_outcome() {
    let endings: [(fn(Timestamp) -> Request, _); 3] = [
        (|at| Request::Resolve { id: txn(10), outcome: Outcome::Committed(at), key: Some(key("a0")) }, "new"),
        (|_| Request::Resolve { id: txn(10), outcome: Outcome::Aborted, key: Some(key("a0")) }, "old"),
        (|at| Request::Conclude { id: txn(10), at, key: key("a0"), others: vec![key("z")] }, "new"),
    ];
    for (ending, value) in endings {
        for wait in [WaitPolicy::NoWait, WaitPolicy::SKIP_LOCKED] {
            for rows in [1, 100] {
                let mut shard = Shard::new();
                shard.commit(blind(1), vec![put("a0", "old")]).unwrap();
                let mut writes: Vec<Write> = (0..rows).map(|row| put(&format!("a{row}"), "new")).collect();
                writes.sort_by(|a, b| a.key.cmp(&b.key));
                let vote = shard.prepare(blind(10), writes).unwrap();
                shard.held = Some(Slot::ZERO);
                shard.ask(ending(vote.prepare_ts));
                let read = try_lock(&mut shard, "a0", wait);
                shard.pass(Duration::from_millis(50));
                let applied = shard.held.take().unwrap();
                shard.step(Input::Applied(applied));
                assert_eq!(shard.locked(read).0, [ReadResult::Value(Some(value.into()))], "{wait:?}, {rows}");
            }
        }
    }
}

#[test]
fn nowait_waits_neither_for_an_undecided_transaction_nor_for_a_later_outcome() {
    let mut shard = Shard::new();
    shard.prepare(blind(10), vec![put("a", "1")]).unwrap();
    shard.prepare(blind(11), vec![put("b", "1")]).unwrap();
    let early = try_lock(&mut shard, "b", WaitPolicy::NoWait);
    assert_eq!(shard.answer(early), Err(ShardError::WouldBlock));

    let abort = |age, row| Request::Resolve { id: txn(age), outcome: Outcome::Aborted, key: Some(key(row)) };
    shard.held = Some(Slot::ZERO);
    shard.ask(abort(10, "a"));
    let first = shard.held.unwrap();
    let read = try_lock(&mut shard, "b", WaitPolicy::NoWait);
    shard.ask(abort(11, "b"));
    shard.step(Input::Applied(first));
    assert_eq!(shard.answer(read), Err(ShardError::WouldBlock));
}

#[test]
fn a_waiting_prepare_makes_no_other_row_look_locked() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("job", "free"), put("stock", "1")]).unwrap();
    shard.prepare(blind(10), vec![put("stock", "2")]).unwrap();
    let waiting = shard.ask(prepare_of(blind(11), vec![put("stock", "3")]));
    assert!(!shard.answers.contains_key(&waiting));
    for age in [5, 20] {
        assert!(gets_row(&mut shard, age, "job", Timestamp::MAX));
        assert!(!gets_row(&mut shard, age + 1, "stock", Timestamp::MAX));
    }
}

#[test]
fn a_holder_strengthens_its_lock_ahead_of_an_older_transaction_that_waits_for_it() {
    for wait in [WaitPolicy::Patient, WaitPolicy::SKIP_LOCKED] {
        let mut shard = Shard::new();
        shard.commit(blind(1), vec![put("parent", "1")]).unwrap();
        let mut read = |age, mode, wait| {
            let mode = ReadMode::Locking { txn: blind(age), mode, wait, below_layer: None };
            shard.ask(Request::Read { mode, ops: get("parent") })
        };
        read(20, LockMode::KeyShare, WaitPolicy::Patient);
        let older = read(10, LockMode::Exclusive, WaitPolicy::Patient);
        let update = read(20, LockMode::NoKeyExclusive, wait);
        assert_eq!(shard.locked(update).0, [ReadResult::Value(Some("1".into()))]);
        assert!(!shard.answers.contains_key(&older));
    }
}

#[test]
fn a_scan_leaves_out_a_row_that_arrives_between_its_locks_and_its_read() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "1"), put("c", "1")]).unwrap();
    let mode = ReadMode::Locking {
        txn: blind(20),
        mode: LockMode::Exclusive,
        wait: WaitPolicy::SKIP_LOCKED,
        below_layer: None,
    };
    let ops = vec![ReadOp::Scan { span: Span::ALL, reverse: false, limit_rows: 9, limit_bytes: 99 }];
    let (input, now) =
        (Input::Request { id: RequestId(99), request: Request::Read { mode, ops } }, shard.now());
    let mut out = Outputs::default();
    shard.replica.step(input, now, &shard.engine, &mut out);
    shard.commit(blind(30), vec![put("b", "1")]).unwrap();
    let Ok(Response::Read { results, .. }) = serve(&shard.engine, &out.serve[0]) else { panic!("not read") };
    let [ReadResult::Rows { rows, resume: None }] = &results[..] else { panic!("{results:?}") };
    assert_eq!(rows.iter().map(|(key, _)| key).collect::<Vec<_>>(), [b"a", b"c"]);
}
