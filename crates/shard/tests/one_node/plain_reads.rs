//! What transactions need that read without locks: whether what they have read still holds, and rows that are free.

use super::*;

fn changed(from: &str, to: &str, since: Timestamp) -> ReadOp {
    ReadOp::Changed { span: Span::new(key(from), Some(key(to))), since }
}

fn rows(results: Vec<ReadResult>) -> Vec<bool> {
    results.into_iter().map(|result| matches!(result, ReadResult::Value(Some(_)))).collect()
}

#[test]
fn what_was_read_is_compared_and_stays_locked() {
    let mut shard = Shard::new();
    let first = shard.commit(blind(1), vec![put("a", "1"), put("c", "1")]).unwrap();
    let second = shard.commit(blind(2), vec![put("c", "2")]).unwrap();
    let ops = vec![changed("a", "b", first), changed("a", "d", first), changed("a", "d", second)];
    let expected = [false, true, false].map(ReadResult::Changed).to_vec();
    let at = shard.now().latest();
    match shard.call(Request::Read { mode: ReadMode::At(at), ops: ops.clone() }) {
        Ok(Response::Read { results, .. }) => assert_eq!(results, expected),
        other => panic!("{other:?}"),
    }
    let id = shard.lock(blind(10), LockMode::Shared, ops);
    assert_eq!(shard.locked(id).0, expected);
    // A row that appears there waits.
    let younger = shard.ask(commit_of(blind(20), vec![put("bb", "3")]));
    shard.pass(Duration::from_millis(50));
    assert!(!shard.answers.contains_key(&younger));
    shard.call(Request::Rollback { id: txn(10) }).unwrap();
    shard.pass(Duration::from_millis(50));
    shard.committed(younger);
}

#[test]
fn a_commit_in_flight_is_a_change() {
    let mut shard = Shard::new();
    let before = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    let commit = shard.ask(commit_of(blind(2), vec![put("a", "2")]));
    // Its locks are released, and its versions are not in the data engine yet.
    let id = shard.lock(blind(3), LockMode::Shared, vec![changed("a", "b", before)]);
    assert!(!shard.answers.contains_key(&id));
    shard.pass(Duration::from_millis(20));
    shard.committed(commit);
    assert_eq!(shard.locked(id).0, [ReadResult::Changed(true)]);
}

#[test]
fn a_locking_read_tells_how_new_its_rows_are() {
    let mut shard = Shard::new();
    let first = shard.commit(blind(1), vec![put("a", "1"), put("b", "1")]).unwrap();
    let second = shard.commit(blind(2), vec![Write { key: key("b"), value: None }]).unwrap();
    let mut newest = |age, ops| {
        let id = shard.lock(blind(age), LockMode::Shared, ops);
        let Ok(Response::Read { read_ts, .. }) = shard.answer(id) else { panic!("it waits for nobody") };
        read_ts
    };
    assert_eq!(newest(3, get("a")), first);
    assert_eq!(newest(4, get("b")), second, "a deletion counts");
    assert_eq!(newest(5, vec![scan("a", "b")]), first);
    assert_eq!(newest(5, vec![scan("a", "c")]), second);
    assert_eq!(newest(6, get("c")), Timestamp::ZERO);
    // In flight it has its timestamp already.
    let commit = shard.ask(commit_of(blind(7), vec![put("d", "2")]));
    let id = shard.lock(blind(8), LockMode::Shared, get("d"));
    let Ok(Response::Read { read_ts, .. }) = shard.answer(id) else { panic!("it waits for nobody") };
    shard.pass(Duration::from_millis(20));
    assert_eq!(read_ts, shard.committed(commit));
}

#[test]
fn the_first_free_rows_that_have_not_changed_are_locked() {
    let mut shard = Shard::new();
    let all = ["a", "b", "c", "d", "e"];
    let since = shard.commit(blind(1), all.iter().map(|k| put(k, "1")).collect()).unwrap();
    shard.commit(blind(2), vec![put("b", "2")]).unwrap();
    let held = shard.lock(blind(3), LockMode::Exclusive, get("a"));
    shard.locked(held);
    let wait = WaitPolicy::SkipLocked { most: 2, since };
    let mode = ReadMode::Locking { txn: blind(4), mode: LockMode::Exclusive, wait, below_layer: None };
    let id = shard.ask(Request::Read { mode, ops: all.iter().map(|k| ReadOp::Get(key(k))).collect() });
    let (results, _) = shard.locked(id);
    assert_eq!(rows(results), [false, false, true, true, false]);
    let held: Vec<Span> = shard.replica.locks().into_iter().map(|l| l.span).collect();
    assert_eq!(held, ["a", "c", "d"].map(|k| Span::point(&key(k))));
}

#[test]
fn a_proof_does_not_wait_for_who_has_locked_and_commits_wait_for_the_proof() {
    let mut shard = Shard::new();
    let since = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    let (writer, read) = shard.reads(20, "a");
    assert!(read.is_some());
    let id = shard.lock(blind(10), LockMode::Shared, vec![changed("a", "c", since)]);
    let (results, registration) = shard.locked(id);
    assert_eq!(results, [ReadResult::Changed(false)]);
    // Another row is locked there meanwhile, and only its commit waits.
    let (other, _) = shard.reads(30, "b");
    let commits =
        [shard.ask(commit_of(writer, vec![put("a", "2")])), shard.ask(commit_of(other, vec![put("b", "2")]))];
    shard.pass(Duration::from_millis(50));
    assert!(commits.iter().all(|id| !shard.answers.contains_key(id)));
    // What has proved votes, and is committed later than it voted.
    let reader = TxnRef { id: txn(10), registration: Some(registration) };
    let vote = shard.prepare(reader, Vec::new()).unwrap();
    let s = shard.now().latest();
    assert!(vote.prepare_ts <= s && s <= vote.max_ts);
    shard.call(Request::Resolve { id: txn(10), outcome: Outcome::Committed(s), key: None }).unwrap();
    shard.pass(Duration::from_millis(50));
    for id in commits {
        assert!(shard.committed(id) > s, "the writes come after the reads");
    }
}
