//! Locks that move to the right half of a split.

use super::*;

const RIGHT: GroupId = GroupId::new(9);

/// A shard that was split at "m" while the returned transaction had locked "a" to "z".
fn divided() -> (Shard, TxnRef) {
    let mut shard = Shard::new();
    let read = shard.lock(blind(10), LockMode::Exclusive, vec![scan("a", "z")]);
    let holder = TxnRef { id: txn(10), registration: Some(shard.locked(read).1) };
    let split = Request::Split { at: key("m"), new_group: RIGHT, generation: None, is_lean: true };
    let split = shard.ask(Request::WithLocks(Box::new(split)));
    assert!(shard.created.is_empty(), "a young transaction gets time to end");
    shard.pass(Duration::from_millis(800));
    assert!(matches!(shard.answer(split), Ok(Response::Split { .. })));
    assert!(shard.created[0].locks.is_some());
    (shard, holder)
}

#[test]
fn the_left_half_confirms_nothing_until_the_gateway_knows_of_the_right() {
    let (mut shard, holder) = divided();
    let writes = || vec![put("b", "1")];
    let hold = Request::Hold { txn: holder, keys: Span::ALL };
    for end in
        [commit_of(holder, writes()), prepare_of(holder, writes()), Request::EndReads { txn: holder }, hold]
    {
        assert_eq!(shard.call(end), Err(aborted(AbortReason::LocksLost)));
    }
    let follow = |known| Request::FollowLocks { id: holder.id, known };
    for question in [Request::Heartbeat { ids: vec![holder.id] }, follow(None), follow(Some(GROUP))] {
        assert!(matches!(shard.call(question), Ok(Response::Split { right, .. }) if right.group == RIGHT));
    }
    assert!(matches!(shard.call(follow(Some(RIGHT))), Ok(Response::Changed { .. })));
    shard.commit(holder, writes()).unwrap();
}

#[test]
fn a_rollback_frees_the_left_half_and_names_the_right() {
    let (mut shard, holder) = divided();
    let rival = shard.lock(blind(20), LockMode::Exclusive, get("b"));
    assert_eq!(shard.replica.waits_for(), [(txn(20), txn(10))]);
    assert!(matches!(shard.call(Request::Rollback { id: holder.id }), Ok(Response::Split { .. })));
    shard.locked(rival);
}

fn split_for_load() -> Request {
    let split = Request::Split { at: key("m"), new_group: RIGHT, generation: None, is_lean: true };
    Request::WithLocks(Box::new(Request::WhenQuiet(Box::new(split))))
}

#[test]
fn a_split_for_load_passes_the_locks_of_a_long_transaction_on_at_once() {
    let mut shard = Shard::new();
    shard.reads(10, "x");
    shard.pass(Duration::from_millis(800));
    let split = shard.ask(split_for_load());
    shard.pass(Duration::from_millis(50));
    assert!(matches!(shard.answer(split), Ok(Response::Split { .. })));
    assert!(shard.created[0].locks.is_some());
}

#[test]
fn a_split_that_waits_for_a_vote_gives_no_newcomer_a_lock_in_the_right_half() {
    let mut shard = Shard::new();
    shard.prepare(blind(10), vec![put("a", "1")]).unwrap();
    let split = shard.ask(split_for_load());
    let newcomer = shard.lock(blind(20), LockMode::Exclusive, get("x"));
    shard.reads(30, "b");
    assert!(shard.answers.is_empty(), "{:?}", shard.answers);
    let abort = Request::Resolve { id: txn(10), outcome: Outcome::Aborted, key: None };
    assert_eq!(shard.call(abort), Ok(Response::Done));
    shard.pass(Duration::from_millis(50));
    assert!(matches!(shard.answer(split), Ok(Response::Split { .. })));
    assert!(matches!(shard.answer(newcomer), Err(ShardError::WrongShard { .. })));
}

#[test]
fn a_rollback_ends_a_read_that_waits_for_a_split() {
    let mut shard = Shard::new();
    shard.prepare(blind(10), vec![put("a", "1")]).unwrap();
    shard.ask(split_for_load());
    let read = shard.lock(blind(20), LockMode::Exclusive, get("x"));
    assert_eq!(shard.call(Request::Rollback { id: txn(20) }), Ok(Response::Done));
    assert_eq!(shard.answer(read), Err(aborted(AbortReason::LocksLost)));
}

#[test]
fn a_split_for_load_yields_to_locks_that_cannot_move() {
    let mut shard = Shard::new();
    let lock = Span::new(key("x"), Some(key("z")));
    let stage =
        Request::Stage { by_keys: false, txn: blind(10), chunk: 0, lock, writes: vec![put("x", "1")] };
    shard.call(stage).unwrap();
    let split = shard.ask(split_for_load());
    assert_eq!(shard.answer(split), Err(ShardError::WouldBlock));
}

#[test]
fn a_hand_over_for_load_does_not_begin_without_the_successors_vote() {
    let mut shard = Shard::new();
    shard.prepare(blind(10), vec![put("a", "1")]).unwrap();
    let transfer = Request::WhenQuiet(Box::new(Request::TransferLeader { to: NodeId::new(2) }));
    let transfer = shard.ask(Request::WithLocks(Box::new(transfer)));
    assert_eq!(shard.answer(transfer), Err(ShardError::Overloaded));
    shard.reads(20, "b");
}

#[test]
fn a_rollback_names_the_right_half_after_an_abort_at_the_left() {
    let (mut shard, holder) = divided();
    let abort = Request::Resolve { id: holder.id, outcome: Outcome::Aborted, key: None };
    assert_eq!(shard.call(abort), Ok(Response::Done));
    let answer = shard.call(Request::Rollback { id: holder.id });
    assert!(matches!(answer, Ok(Response::Split { right, .. }) if right.group == RIGHT));
}
