//! SKIP LOCKED for a transaction that chose its rows from a snapshot.

use super::*;

/// `true` if a transaction with the snapshot `since` gets the row. It then rolls back.
fn gets_row(shard: &mut Shard, age: u64, row: &str, since: Timestamp) -> bool {
    let wait = WaitPolicy::SkipLocked { most: 1, since };
    let mode = ReadMode::Locking { txn: blind(age), mode: LockMode::Exclusive, wait };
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
