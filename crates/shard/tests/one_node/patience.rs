//! Requests that wait where others would take a transaction's locks away.

use super::*;

fn quiet_split() -> Request {
    Request::WhenQuiet(Box::new(Request::Split {
        at: key("m"),
        new_group: GroupId::new(9),
        generation: None,
        is_lean: true,
    }))
}

#[test]
fn a_patient_read_waits_for_a_younger_holder() {
    let mut shard = Shard::new();
    let (young, _) = shard.reads(20, "a");
    let mode = ReadMode::Locking {
        txn: blind(10),
        mode: LockMode::Exclusive,
        wait: WaitPolicy::Patient,
        below_layer: None,
    };
    let old = shard.ask(Request::Read { mode, ops: get("a") });
    assert_eq!(shard.replica.waits_for(), [(txn(10), txn(20))]);
    shard.commit(young, vec![put("a", "1")]).unwrap();
    assert_eq!(shard.locked(old).0, [ReadResult::Value(Some("1".into()))]);
}

#[test]
fn a_sparing_read_wounds_only_a_serializable_holder() {
    for (age, is_spared) in [(20, false), (21, true)] {
        let mut shard = Shard::new();
        assert_eq!(txn(age).is_spared(), is_spared);
        let (young, _) = shard.reads(age, "a");
        let mode = ReadMode::Locking {
            txn: blind(10),
            mode: LockMode::Exclusive,
            wait: WaitPolicy::Sparing,
            below_layer: None,
        };
        let old = shard.ask(Request::Read { mode, ops: get("a") });
        assert_eq!(shard.replica.waits_for().is_empty(), !is_spared);
        assert_eq!(shard.commit(young, vec![put("a", "1")]).is_ok(), is_spared);
        shard.locked(old);
    }
}

#[test]
fn a_quiet_split_lets_a_short_transaction_end_and_holds_new_ones_back() {
    let mut shard = Shard::new();
    let (holder, _) = shard.reads(10, "x");
    let split = shard.ask(quiet_split());
    let newcomer = shard.lock(blind(20), LockMode::Exclusive, get("y"));
    shard.commit(holder, vec![put("x", "1")]).unwrap();
    shard.pass(Duration::from_millis(50));
    assert!(matches!(shard.answer(split), Ok(Response::Split { .. })));
    assert!(matches!(shard.answer(newcomer), Err(ShardError::WrongShard { .. })));
}

#[test]
fn a_quiet_split_lets_in_an_older_transaction_for_which_a_holder_may_wait_elsewhere() {
    let mut shard = Shard::new();
    let (holder, _) = shard.reads(20, "x");
    let split = shard.ask(quiet_split());
    let (older, _) = shard.reads(10, "y");
    let younger = shard.lock(blind(30), LockMode::Exclusive, get("z"));
    shard.commit(older, vec![put("y", "1")]).unwrap();
    shard.commit(holder, vec![put("x", "1")]).unwrap();
    shard.pass(Duration::from_millis(50));
    assert!(matches!(shard.answer(split), Ok(Response::Split { .. })));
    assert!(matches!(shard.answer(younger), Err(ShardError::WrongShard { .. })));
}

#[test]
fn a_quiet_split_gives_way_to_a_long_transaction() {
    let mut shard = Shard::new();
    let (holder, _) = shard.reads(10, "x");
    let split = shard.ask(quiet_split());
    let newcomer = shard.lock(blind(20), LockMode::Exclusive, get("y"));
    shard.pass(Duration::from_millis(800));
    assert_eq!(shard.answer(split), Err(ShardError::WouldBlock));
    shard.locked(newcomer);
    let again = shard.ask(quiet_split());
    assert_eq!(shard.answer(again), Err(ShardError::WouldBlock), "nobody is held back a second time");
    shard.commit(holder, vec![put("x", "1")]).unwrap();
}

/// A shard on which so many transactions have each taken a second, and another has been open for as long.
fn after_slow_transactions(count: u64) -> (Shard, TxnRef) {
    let mut shard = Shard::new();
    let slow: Vec<_> = (100..100 + count).map(|n| shard.reads(n, &format!("a{n}")).0).collect();
    let (holder, _) = shard.reads(10, "x");
    shard.pass(Duration::from_secs(1));
    for txn in slow {
        shard.ask(Request::Rollback { id: txn.id });
    }
    (shard, holder)
}

#[test]
fn slow_transactions_do_not_make_a_quiet_split_wait() {
    for count in [3, 50] {
        let (mut shard, _) = after_slow_transactions(count);
        let split = shard.ask(quiet_split());
        assert_eq!(shard.answer(split), Err(ShardError::WouldBlock));
    }
}

#[test]
fn among_slow_transactions_a_newcomer_is_held_for_the_usual_time() {
    let (mut shard, slow) = after_slow_transactions(50);
    shard.ask(Request::Rollback { id: slow.id });
    shard.reads(11, "x");
    let split = shard.ask(quiet_split());
    let newcomer = shard.lock(blind(20), LockMode::Exclusive, get("y"));
    shard.pass(Duration::from_millis(800));
    assert_eq!(shard.answer(split), Err(ShardError::WouldBlock));
    shard.locked(newcomer);
}

/// Whether a newcomer has its answer after 700 and after 760 ms, while a split or a hand-over waits for a transaction that
/// does not end.
fn newcomer_is_answered(new_shard: impl Fn() -> Shard) -> [[bool; 2]; 2] {
    let hand_over = Request::WhenQuiet(Box::new(Request::TransferLeader { to: NodeId::new(2) }));
    [quiet_split(), hand_over].map(|change| {
        let mut shard = new_shard();
        shard.reads(10, "x");
        shard.ask(change);
        let newcomer = shard.lock(blind(20), LockMode::Exclusive, get("y"));
        [700, 60].map(|millis| {
            shard.pass(Duration::from_millis(millis));
            shard.answers.contains_key(&newcomer)
        })
    })
}

#[test]
fn a_split_or_a_hand_over_holds_a_newcomer_for_750_ms() {
    assert_eq!(newcomer_is_answered(Shard::new), [[false, true]; 2]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_hold_that_lasts_too_long_is_found() {
    let planted = || {
        let mut shard = Shard::new();
        shard.replica.plant(Planted::HoldTooLong);
        shard
    };
    assert_eq!(newcomer_is_answered(planted), [[false, false]; 2]);
}

#[test]
fn a_drain_shortens_the_wait() {
    let mut shard = Shard::new();
    shard.reads(10, "x");
    shard.replica.limit_quiet_wait(Some(Duration::from_millis(200)));
    let split = shard.ask(quiet_split());
    shard.pass(Duration::from_millis(250));
    assert_eq!(shard.answer(split), Err(ShardError::WouldBlock));
}

#[test]
fn a_commit_says_how_long_it_has_waited_for_a_lock() {
    let mut shard = Shard::new();
    let (holder, _) = shard.reads(1, "a");
    let behind = shard.ask(commit_of(blind(2), vec![put("a", "2")]));
    shard.pass(Duration::from_millis(500));
    let first = shard.call(commit_of(holder, vec![put("a", "1")]));
    assert!(matches!(first, Ok(Response::Committed { blocked: Duration::ZERO, .. })), "{first:?}");
    shard.pass(Duration::from_millis(20));
    let Ok(Response::Committed { blocked, .. }) = shard.answer(behind) else { panic!("not committed") };
    assert!((Duration::from_millis(500)..Duration::from_millis(520)).contains(&blocked), "{blocked:?}");
}
