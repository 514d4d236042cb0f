//! Requests that come after the outcome records of their transactions have expired.

use super::*;

fn query(age: u64, sent: Timestamp, abort_unknown: bool) -> Request {
    Request::QueryOutcome { id: txn(age), key: key("x"), abort_unknown, sent: Some(sent) }
}

/// Lets two epochs pass, and commits, which drops the older records.
fn expire(shard: &mut Shard) {
    shard.pass(Duration::from_secs(1_200));
    shard.commit(blind(99), vec![put("a", "1")]).unwrap();
}

#[track_caller]
fn assert_unknown(shard: &mut Shard, request: Request) {
    let answer = shard.call(request);
    assert!(matches!(answer, Err(ShardError::BelowHorizon { .. })), "{answer:?}");
}

#[test]
fn a_dropped_commit_is_no_abort() {
    let mut shard = Shard::new();
    let sent = shard.time;
    let committed = Outcome::Committed(shard.commit(blind(1), vec![put("x", "1")]).unwrap());
    shard.pass(OUTCOME_KEPT);
    shard.commit(blind(2), vec![put("a", "1")]).unwrap();
    assert_eq!(shard.call(query(1, sent, true)), Ok(Response::Outcome(Some(committed))));
    let aborted = Ok(Response::Outcome(Some(Outcome::Aborted)));
    assert_eq!(shard.call(query(3, sent, true)), aborted, "no record of that time is gone");

    expire(&mut shard);
    assert_unknown(&mut shard, query(1, sent, true));
    assert_unknown(&mut shard, query(1, sent, false));
    let recovery = Request::QueryOutcome { id: txn(1), key: key("x"), abort_unknown: true, sent: None };
    assert_eq!(shard.call(recovery), aborted);
    assert_unknown(&mut shard, query(1, sent, true));
    let late = shard.call(query(99, sent, true));
    assert!(matches!(late, Ok(Response::Outcome(Some(Outcome::Committed(_))))), "{late:?}");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_dropped_commit_that_counts_as_an_abort_is_found() {
    let mut shard = Shard::new();
    shard.replica.plant(Planted::DroppedCommitIsAborted);
    let sent = shard.time;
    shard.commit(blind(1), vec![put("x", "1")]).unwrap();
    expire(&mut shard);
    assert_eq!(shard.call(query(1, sent, true)), Ok(Response::Outcome(Some(Outcome::Aborted))));
}

#[test]
fn both_halves_of_a_split_know_that_records_were_dropped() {
    let (mut shard, right) = (Shard::new(), GroupId::new(8));
    let sent = shard.time;
    shard.commit(blind(1), vec![put("x", "1")]).unwrap();
    expire(&mut shard);
    shard.call(Request::Split { at: key("y"), new_group: right, generation: None, is_lean: true }).unwrap();
    assert_unknown(&mut shard, query(1, sent, true));
    let decided = |group| recover(&shard.engine, group).unwrap().unwrap().decided;
    assert_eq!(decided(right), decided(GROUP));
}

#[test]
fn a_vote_does_not_outlast_the_record_of_its_abort() {
    let (mut participant, mut coordinator) = (Shard::new(), Shard::new());
    let vote = participant.prepare(blind(10), vec![put("p", "1")]).unwrap();
    let recovery = Request::QueryOutcome { id: txn(10), key: key("c"), abort_unknown: true, sent: None };
    assert_eq!(coordinator.call(recovery), Ok(Response::Outcome(Some(Outcome::Aborted))));
    expire(&mut coordinator);

    let mut late = decide(10, vote.prepare_ts);
    let Request::Decide { window, .. } = &mut late else { panic!("it is a decision") };
    *window = vote;
    assert_eq!(coordinator.call(late), Err(aborted(AbortReason::NoTimestamp)));
    let late = coordinator.prepare(blind(10), vec![put("c", "1")]).unwrap();
    assert_eq!(vote.and(late).outcome(), Outcome::Aborted, "one round");
}
