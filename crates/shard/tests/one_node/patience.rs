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
    let mode = ReadMode::Locking { txn: blind(10), mode: LockMode::Exclusive, wait: WaitPolicy::Patient };
    let old = shard.ask(Request::Read { mode, ops: get("a") });
    assert_eq!(shard.replica.waits_for(), [(txn(10), txn(20))]);
    shard.commit(young, vec![put("a", "1")]).unwrap();
    assert_eq!(shard.locked(old).0, [ReadResult::Value(Some("1".into()))]);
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
