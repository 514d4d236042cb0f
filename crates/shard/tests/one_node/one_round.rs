//! Commits of several written shards in one round: what a coordinator and a participant promise, and to whom.

use super::*;

fn stage(txn: TxnRef, writes: Vec<Write>, participants: Vec<Key>) -> Request {
    let (coordinator, max_ts) = (key("c"), Timestamp::MAX);
    Request::Prepare {
        since: Timestamp::MAX,
        txn,
        writes,
        staged_chunks: 0,
        coordinator,
        max_ts,
        participants,
        reads: ReadSet::default(),
        is_prompt: true,
        is_exact: false,
    }
}

/// A prepare at the coordinator, whose shard holds c.
fn decision(age: u64) -> Request {
    stage(blind(age), vec![put("c", "1")], vec![key("p"), key("q")])
}

/// A prepare at a participant, whose shard holds p.
fn part(txn: TxnRef) -> Request {
    stage(txn, vec![put("p", "1")], vec![])
}

fn ask(age: u64, k: &str) -> Request {
    Request::QueryOutcome { id: txn(age), key: key(k), abort_unknown: true, sent: None }
}

fn resolve(age: u64, outcome: Outcome) -> Request {
    Request::Resolve { id: txn(age), outcome, key: Some(key("c")) }
}

fn voted(answer: Result<Response, ShardError>) -> Vote {
    match answer {
        Ok(Response::Voted(vote)) => vote,
        other => panic!("not voted: {other:?}"),
    }
}

#[test]
fn a_staged_decision_is_no_outcome_until_it_is_explicit() {
    let mut shard = Shard::new();
    let own = voted(shard.call(decision(10)));
    let peek = Request::QueryOutcome { id: txn(10), key: key("c"), abort_unknown: false, sent: None };
    assert_eq!(shard.call(peek), Ok(Response::Outcome(None)));
    let strong = shard.ask(Request::Read { mode: ReadMode::Strong, ops: get("c") });
    assert_eq!(shard.recovery, vec![]);
    let first = shard.ask(ask(10, "c"));
    let second = shard.ask(ask(10, "c"));
    shard.pass(Duration::from_millis(20));
    assert!(shard.answers.is_empty(), "it may be committed, and it may be aborted");
    let participants = vec![key("p"), key("q")];
    let collect =
        Recovery::CollectVotes { id: txn(10), own, participants: participants.clone(), here: key("c") };
    assert_eq!(shard.recovery, vec![collect], "it is looked for at once, and once");

    let outcome = Outcome::Committed(own.prepare_ts + Duration::from_millis(1));
    shard.recovery.clear();
    assert_eq!(shard.call(resolve(10, outcome)), Ok(Response::Done));
    for question in [first, second] {
        assert_eq!(shard.answer(question), Ok(Response::Outcome(Some(outcome))));
    }
    assert!(matches!(shard.answer(strong), Ok(Response::Read { results, .. })
        if results == [ReadResult::Value(Some(Bytes::from_static(b"1")))]));
    shard.pass(Duration::from_millis(1_500));
    let tell = Recovery::TellParticipants { id: txn(10), outcome, participants, here: Key::MIN };
    assert_eq!(shard.recovery, vec![tell], "the record waits for them");
    assert_eq!(shard.call(Request::Forget { id: txn(10), key: key("c") }), Ok(Response::Done));
    assert_eq!(shard.call(ask(10, "c")), Ok(Response::Outcome(Some(outcome))));
}

#[test]
fn the_first_outcome_stands() {
    for first in [true, false] {
        let mut shard = Shard::new();
        let s = voted(shard.call(decision(10))).prepare_ts;
        let mut outcomes = [Outcome::Committed(s), Outcome::Aborted];
        if !first {
            outcomes.reverse();
        }
        for outcome in outcomes {
            assert_eq!(shard.call(resolve(10, outcome)), Ok(Response::Done));
        }
        assert_eq!(shard.call(ask(10, "c")), Ok(Response::Outcome(Some(outcomes[0]))));
        assert_eq!(shard.strong("c").0.is_some(), first);
        let late = shard.call(decision(10));
        assert_eq!(late, Err(ShardError::AlreadyDecided { outcome: outcomes[0] }), "a late copy");
        assert_eq!(shard.replica.locks(), vec![]);
    }
}

#[test]
fn a_participant_that_is_prepared_says_what_it_has_said() {
    let mut shard = Shard::new();
    shard.held = Some(Slot::ZERO);
    let prepare = shard.ask(part(blind(10)));
    let question = shard.ask(ask(10, "p"));
    assert!(shard.answers.is_empty(), "the record may not be chosen");
    let applied = shard.held.take().unwrap();
    shard.step(Input::Applied(applied));
    let vote = voted(shard.answer(prepare));
    assert_eq!(voted(shard.answer(question)), vote);
    assert_eq!(voted(shard.call(ask(10, "p"))), vote);
    assert_eq!(voted(shard.call(part(blind(10)))), vote, "and to a late copy");
}

#[test]
fn a_participant_that_is_not_prepared_never_will_be() {
    let mut shard = Shard::new();
    let holder = shard.lock(blind(1), LockMode::Exclusive, get("p"));
    let (_, registration) = shard.locked(holder);
    shard.replica.check_invariants();
    assert_eq!(shard.call(ask(10, "p")), Ok(Response::Outcome(Some(Outcome::Aborted))));
    let refused = Err(ShardError::AlreadyDecided { outcome: Outcome::Aborted });
    assert_eq!(shard.call(part(blind(10))), refused);
    // A read that was on its way for long registers the transaction again, which proves nothing.
    let late = shard.lock(blind(10), LockMode::Shared, get("x"));
    shard.locked(late);
    assert_eq!(shard.call(part(blind(10))), refused);

    // What has its locks loses them first.
    let reader = shard.lock(blind(11), LockMode::Shared, get("y"));
    let (_, mine) = shard.locked(reader);
    assert_eq!(shard.call(ask(11, "p")), Ok(Response::Outcome(Some(Outcome::Aborted))));
    let proven = TxnRef { id: txn(11), registration: Some(mine) };
    assert!(shard.call(part(proven)).is_err());
    // And what waits for some is refused.
    let holder = TxnRef { id: txn(1), registration: Some(registration) };
    voted(shard.call(part(holder)));
    let waits = shard.ask(part(blind(12)));
    assert!(!shard.answers.contains_key(&waits), "it waits for what is prepared");
    assert_eq!(shard.call(ask(12, "p")), Ok(Response::Outcome(Some(Outcome::Aborted))));
    assert!(shard.answer(waits).is_err());
}

#[test]
fn a_prepare_that_meets_the_abort_on_its_way_is_refused() {
    let mut shard = Shard::new();
    shard.held = Some(Slot::ZERO);
    let question = shard.ask(ask(10, "p"));
    let late = shard.ask(part(blind(10)));
    assert!(shard.answers.is_empty());
    let applied = shard.held.take().unwrap();
    shard.step(Input::Applied(applied));
    assert_eq!(shard.answer(question), Ok(Response::Outcome(Some(Outcome::Aborted))));
    assert_eq!(shard.answer(late), Err(ShardError::AlreadyDecided { outcome: Outcome::Aborted }));
    assert_eq!(shard.replica.locks(), vec![]);
}

/// A key that was read and not written is locked by this leader alone.
#[test]
fn a_record_over_read_locks_ends_with_its_lease_whoever_leads_then() {
    let mut shard = Shard::new();
    let read = shard.lock(blind(10), LockMode::Shared, get("r"));
    let (_, registration) = shard.locked(read);
    let lease_end = shard.replica.status(shard.now()).lease_end.unwrap();
    let vote = voted(shard.call(part(TxnRef { id: txn(10), registration: Some(registration) })));
    assert!(vote.max_ts < lease_end);
    shard.pass(Duration::from_secs(5));
    assert_eq!(voted(shard.call(ask(10, "p"))), vote, "a longer lease changes nothing");

    let recovered = recover(&shard.engine, GROUP).unwrap().unwrap();
    shard.replica = Replica::new(config(2), recovered, Shard::now_at(shard.time));
    shard.step(Input::Campaign);
    shard.pass(Duration::from_secs(10));
    assert_eq!(voted(shard.call(ask(10, "p"))), vote);
    let written = shard.commit(blind(5), vec![put("r", "1")]).unwrap();
    assert!(written > vote.max_ts, "nobody has written below what was read");
}

#[test]
fn a_leader_that_is_lost_with_a_record_in_flight_does_not_refuse() {
    let mut shard = Shard::new();
    shard.held_log = Some(None);
    let prepare = shard.ask(part(blind(10)));
    shard.step(Input::StorageFailed);
    assert_eq!(shard.answer(prepare), Err(ShardError::OutcomeUnknown));
}

/// Outcomes live for one to two epochs of ten minutes by the clock of decisions.
#[test]
fn a_decision_that_was_open_for_long_is_remembered_all_the_same() {
    for committed in [true, false] {
        let mut shard = Shard::new();
        let s = voted(shard.call(decision(10))).prepare_ts;
        shard.pass(Duration::from_secs(3_600));
        shard.commit(blind(11), vec![put("x", "1")]).unwrap();
        let outcome = if committed { Outcome::Committed(s) } else { Outcome::Aborted };
        assert_eq!(shard.call(resolve(10, outcome)), Ok(Response::Done));
        shard.call(Request::Forget { id: txn(10), key: key("c") }).unwrap();
        let late = Err(ShardError::AlreadyDecided { outcome });
        assert_eq!(shard.call(decision(10)), late, "nothing was decided anew");
    }
}

/// A session gives up a statement that waits for a lock, goes on behind a savepoint and commits, before its shard has heard that
/// nobody waits any more.
#[test]
fn a_read_that_was_given_up_gets_no_lock_when_its_transaction_prepares() {
    let mut shard = Shard::new();
    let holder = shard.lock(blind(10), LockMode::Exclusive, get("a"));
    let (_, holds) = shard.locked(holder);
    let reader = shard.lock(blind(20), LockMode::Exclusive, get("p"));
    let (_, registration) = shard.locked(reader);
    let txn20 = TxnRef { id: txn(20), registration: Some(registration) };
    let given_up = shard.lock(txn20, LockMode::Exclusive, get("a"));
    assert!(!shard.answers.contains_key(&given_up), "it waits for the older one");
    voted(shard.call(part(txn20)));
    assert_eq!(shard.answer(given_up), Err(aborted(AbortReason::LocksLost)));
    let txn10 = TxnRef { id: txn(10), registration: Some(holds) };
    shard.commit(txn10, vec![put("a", "1")]).unwrap();
    let locked: Vec<Span> = shard.replica.locks().into_iter().map(|l| l.span).collect();
    assert_eq!(locked, vec![Span::point(&key("p"))]);
    let late = shard.lock(txn20, LockMode::Shared, get("x"));
    assert_eq!(shard.answer(late), Err(aborted(AbortReason::LocksLost)));
}

#[test]
fn a_concluded_part_is_free_at_once_and_keeps_the_outcome_for_the_others() {
    let mut shard = Shard::new();
    let at = voted(shard.call(part(blind(10)))).prepare_ts;
    shard.held_log = Some(None);
    let told =
        shard.ask(Request::Conclude { id: txn(10), at, key: key("p"), others: vec![key("a"), key("c")] });
    let one = Some(Bytes::from_static(b"1"));
    assert_eq!(shard.strong("p"), (one.clone(), at));
    assert_eq!(shard.reads(11, "p").1, one);
    assert_eq!(voted(shard.call(ask(10, "p"))).prepare_ts, at);
    assert!(shard.answers.is_empty(), "nothing is durable yet");

    let token = shard.held_log.take().flatten().unwrap();
    shard.step(Input::Persisted(token));
    assert_eq!(shard.answer(told), Ok(Response::Done));
    let outcome = Outcome::Committed(at);
    assert_eq!(shard.call(ask(10, "p")), Ok(Response::Outcome(Some(outcome))));
    shard.pass(Duration::from_secs(4));
    let participants = vec![key("c"), key("a")];
    let tell = Recovery::TellParticipants { id: txn(10), outcome, participants, here: Key::MIN };
    assert_eq!(std::mem::take(&mut shard.recovery), [tell], "the coordinator comes first");
    shard.call(Request::ForgetAll { ids: vec![txn(10), txn(12)] }).unwrap();
    shard.pass(Duration::from_secs(60));
    assert_eq!(shard.recovery, []);
}

#[test]
fn a_participant_keeps_its_vote_if_it_gets_the_outcome_for_its_coordinator() {
    let mut shard = Shard::new();
    shard
        .call(Request::Split { at: key("b"), new_group: GroupId::new(8), generation: None, is_lean: true })
        .unwrap();
    let vote = voted(shard.call(stage(blind(10), vec![put("a", "1")], vec![])));
    for outcome in [Outcome::Committed(vote.prepare_ts), Outcome::Aborted] {
        assert!(matches!(shard.call(resolve(10, outcome)), Err(ShardError::WrongShard { .. })));
        assert_eq!(voted(shard.call(ask(10, "a"))), vote);
    }
}

/// The only part of a commit at exactly `at`.
fn exact(age: u64, at: Timestamp) -> Request {
    let mut request = stage(blind(age), vec![put("c", "1")], vec![key("c")]);
    if let Request::Prepare { max_ts, is_exact, .. } = &mut request {
        (*max_ts, *is_exact) = (at, true);
    }
    request
}

#[test]
fn an_exact_timestamp_delays_no_other_commit_and_is_found_by_recovery() {
    let mut shard = Shard::new();
    let at = shard.time + Duration::from_millis(200);
    let own = voted(shard.call(exact(10, at)));
    assert_eq!(own, Vote { prepare_ts: at, max_ts: at });
    assert!(shard.commit(blind(20), vec![put("d", "1")]).unwrap() < at);
    assert!(shard.call(Request::Read { mode: ReadMode::At(shard.time), ops: get("c") }).is_ok());
    shard.ask(ask(10, "c"));
    shard.pass(Duration::from_millis(20));
    let collect = Recovery::CollectVotes { id: txn(10), own, participants: vec![], here: key("c") };
    assert_eq!(shard.recovery, vec![collect]);
}

#[test]
fn an_exact_timestamp_is_refused_after_a_read_at_it() {
    let mut shard = Shard::new();
    let at = shard.time + Duration::from_millis(200);
    assert!(shard.call(Request::Read { mode: ReadMode::At(at), ops: get("c") }).is_ok());
    assert_eq!(shard.call(exact(10, at)), Err(aborted(AbortReason::NoTimestamp)));
}

/// A shard that has once absorbed a neighbour.
fn merged() -> Shard {
    let engine = MemoryEngine::new();
    let mut batch = initial_state(&descriptor(), Timestamp::ZERO, true);
    batch.put(Family::State, meridian_keys::local::border(GROUP), 0u64.to_be_bytes().to_vec());
    engine.write(batch, Durability::Synced).unwrap();
    let recovered = recover(&engine, GROUP).unwrap().unwrap();
    Shard::start(engine, recovered, Timestamp::from_nanos(1_000_000_000_000))
}

#[test]
fn a_merged_shard_knows_its_part_by_its_first_key() {
    for concludes in [false, true] {
        let mut shard = merged();
        let vote = voted(shard.call(part(blind(10))));
        assert_eq!(shard.call(ask(10, "")), Ok(Response::Voted(vote)));
        let absorbed = shard.call(ask(10, "m"));
        assert_eq!(absorbed, Ok(Response::Outcome(Some(Outcome::Aborted))), "the border that is gone");
        let (id, at) = (txn(10), vote.prepare_ts);
        let end = match concludes {
            true => Request::Conclude { id, at, key: Key::MIN, others: vec![key("c")] },
            false => Request::Resolve { id, outcome: Outcome::Committed(at), key: Some(Key::MIN) },
        };
        let told = shard.ask(end);
        shard.pass(Duration::from_millis(50));
        assert_eq!(shard.answer(told), Ok(Response::Done));
        assert_eq!(shard.strong("p"), (Some(Bytes::from_static(b"1")), at));
    }
}
