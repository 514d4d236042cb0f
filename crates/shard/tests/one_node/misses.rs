//! Steps whose reads are not in memory.

use super::*;

impl Shard {
    /// From now on every read of a step misses, until [`Shard::fetch`].
    fn chill(&mut self) {
        self.engine.miss_by(0, 1);
    }

    /// Runs the fetches that are under way. With `warms`, later reads hit.
    fn fetch(&mut self, warms: bool) {
        assert!(!self.fetches.is_empty(), "no fetch was asked for");
        if warms {
            self.engine.miss_by(0, u64::MAX);
        }
        for fetch in std::mem::take(&mut self.fetches) {
            let fetched = fetch.run(&self.engine).unwrap();
            self.step(Input::Fetched(fetched));
        }
        self.pass(Duration::from_millis(20));
    }

    fn is_waiting(&mut self, id: RequestId) -> bool {
        self.pass(Duration::from_millis(20));
        !self.answers.contains_key(&id)
    }
}

fn query(age: u64) -> Request {
    Request::QueryOutcome { id: txn(age), key: key("a"), abort_unknown: true, sent: None }
}

#[test]
fn an_outcome_that_is_not_in_memory_is_not_taken_for_absent() {
    let mut shard = Shard::new();
    let s = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    shard.chill();
    let asked = shard.ask(query(1));
    let again = shard.ask(commit_of(blind(1), vec![put("a", "1")]));
    assert!(shard.is_waiting(asked) && shard.is_waiting(again));
    shard.fetch(true);
    assert_eq!(shard.answer(asked), Ok(Response::Outcome(Some(Outcome::Committed(s)))));
    assert_eq!(shard.committed(again), s);
}

#[test]
fn a_request_that_always_misses_is_refused_without_a_verdict() {
    let mut shard = Shard::new();
    shard.commit(blind(1), vec![put("a", "1")]).unwrap();
    shard.chill();
    let asked = shard.ask(query(1));
    while shard.is_waiting(asked) {
        shard.fetch(false);
    }
    assert_eq!(shard.answer(asked), Err(ShardError::Overloaded));
}

#[test]
fn an_expectation_sees_the_commit_that_came_during_its_fetch() {
    let mut shard = Shard::new();
    let (inserter, _) = shard.reads(1, "x");
    let (other, _) = shard.reads(2, "y");
    shard.chill();
    let mut insert = commit_of(inserter, vec![put("a", "late")]);
    let Request::Commit { reads, .. } = &mut insert else { panic!() };
    reads.expected.push(Expectation { key: key("a"), exists: false });
    let insert = shard.ask(insert);
    assert!(shard.is_waiting(insert));
    let fetched = shard.fetches.pop().unwrap().run(&shard.engine).unwrap();
    shard.commit(other, vec![put("a", "early")]).unwrap();
    shard.engine.miss_by(0, u64::MAX);
    shard.step(Input::Fetched(fetched));
    assert_eq!(shard.answer(insert), Err(aborted(AbortReason::Changed)));
}

#[test]
fn a_rollback_does_not_overtake_a_deferred_request() {
    for is_cancelled in [false, true] {
        let mut shard = Shard::new();
        let since = shard.commit(blind(1), vec![put("a", "1")]).unwrap();
        shard.chill();
        let wait = WaitPolicy::SkipLocked { most: 1, since };
        let mode = ReadMode::Locking { txn: blind(2), mode: LockMode::Exclusive, wait, below_layer: None };
        let read = shard.ask(Request::Read { mode, ops: get("a") });
        let rollback = shard.ask(Request::Rollback { id: txn(2) });
        assert!(shard.is_waiting(read) && shard.is_waiting(rollback));
        if is_cancelled {
            shard.step(Input::Cancel(read));
        } else {
            shard.fetch(true);
            assert_eq!(shard.locked(read).0, [ReadResult::Value(Some("1".into()))]);
        }
        assert_eq!(shard.answer(rollback), Ok(Response::Done));
        assert_eq!(shard.replica.status(shard.now()).lock_holders, 0);
    }
}

#[test]
fn an_entry_waits_for_its_chunks_with_all_behind_it_and_needs_no_cache() {
    let mut shard = Shard::new();
    let stage = Request::Stage {
        by_keys: false,
        txn: blind(1),
        chunk: 0,
        lock: Span::point(&key("a")),
        writes: vec![put("a", "1")],
    };
    let Ok(Response::Staged { registration }) = shard.call(stage) else { panic!("the chunk was refused") };
    let (other, _) = shard.reads(2, "b");
    shard.chill();
    let mut commit = commit_of(TxnRef { id: txn(1), registration: Some(registration) }, vec![]);
    let Request::Commit { staged_chunks, .. } = &mut commit else { panic!() };
    *staged_chunks = 1;
    let commit = shard.ask(commit);
    let behind = shard.ask(commit_of(other, vec![put("b", "2")]));
    assert!(shard.is_waiting(commit) && shard.is_waiting(behind));
    assert_eq!(shard.fetches.len(), 1);
    shard.fetch(false);
    let s = shard.committed(commit);
    assert!(shard.committed(behind) > s);
    assert_eq!(meridian_mvcc::get(&shard.engine, b"a", s).unwrap(), Some((s, "1".into())));
}

#[test]
fn the_parts_of_a_read_answer_as_the_whole() {
    let mut shard = Shard::new();
    let s = shard.commit(blind(1), vec![put("a", "1"), put("c", "3"), put("e", "5")]).unwrap();
    let ops = ["a", "b", "c", "d", "e"].map(|name| ReadOp::Get(key(name))).to_vec();
    let overlay = vec![(2, None), (3, Some("4".into()))];
    let whole = Serve { overlay, ..Serve::at(RequestId(0), ops, s, None) };
    for count in 1..7 {
        let parts = whole.divide(count);
        let answers = parts.iter().map(|part| serve(&shard.engine, part).unwrap());
        assert_eq!(whole.join(answers), serve(&shard.engine, &whole).unwrap(), "{count} parts");
    }
}
