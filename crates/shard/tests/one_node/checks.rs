//! Keys that a commit expects to exist, or not to.

use super::*;

fn expecting(mut request: Request, k: &str, exists: bool) -> Request {
    let (Request::Commit { reads, .. } | Request::Prepare { reads, .. }) = &mut request else { panic!() };
    reads.expected.push(Expectation { key: key(k), exists });
    request
}

fn insert_child(age: u64, k: &str) -> Request {
    expecting(expecting(commit_of(blind(age), vec![put(k, "1")]), k, false), "parent", true)
}

fn delete_parent(age: u64) -> Request {
    commit_of(blind(age), vec![Write { key: key("parent"), value: None }])
}

#[test]
fn expectations_heed_commits_in_flight_and_locks() {
    let mut shard = Shard::new();
    let changed = Err(aborted(AbortReason::Changed));
    assert_eq!(shard.call(insert_child(1, "a")), changed);
    shard.ask(commit_of(blind(2), vec![put("parent", "1")]));
    shard.call(insert_child(3, "a")).unwrap();
    assert_eq!(shard.call(insert_child(4, "a")), changed);
    shard.ask(insert_child(5, "b"));
    assert_eq!(shard.call(insert_child(6, "b")), changed);
    let (younger, _) = shard.reads(99, "c");
    assert_eq!(shard.call(insert_child(7, "c")), changed);
    shard.commit(younger, vec![put("c", "1")]).expect("it is not wounded");
    shard.ask(delete_parent(8));
    assert_eq!(shard.call(insert_child(9, "d")), changed);
}

#[test]
fn a_vote_keeps_an_expected_key_until_the_outcome() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("parent", "1")]).unwrap();
    shard.call(expecting(prepare_of(blind(3), vec![]), "parent", true)).unwrap();
    let deletion = shard.ask(delete_parent(2));
    shard.pass(Duration::from_millis(20));
    let s = shard.time;
    shard.call(Request::Resolve { id: txn(3), outcome: Outcome::Committed(s), key: None }).unwrap();
    assert!(shard.committed(deletion) > s);
}
