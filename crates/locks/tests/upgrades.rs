//! Holders that ask for more on their keys while older, patient transactions wait for them.

use meridian_locks::{Acquired, Discipline, Event, LockTable, Mode, Need, Target, Ticket, Tried};
use meridian_types::{Key, NodeId, Span, Timestamp, TxnId};

fn txn(age: u64) -> TxnId {
    TxnId { first_start: Timestamp::from_nanos(age), node: NodeId::new(1), seq: age }
}

fn key(name: &str) -> Key {
    Key::copy_from(name.as_bytes())
}

/// A patient request, whose ticket is the age of its transaction.
fn ask(table: &mut LockTable, age: u64, target: Target, mode: Mode) -> Acquired {
    let needs = vec![Need { target, mode }];
    let answer = table.acquire(Ticket(age), txn(age), needs, Discipline::Patient, &mut Vec::new());
    table.check_invariants();
    answer
}

fn lock(table: &mut LockTable, age: u64, mode: Mode) -> Acquired {
    ask(table, age, Target::Point(key("k")), mode)
}

fn release(table: &mut LockTable, age: u64) -> Vec<Event> {
    let mut events = Vec::new();
    table.release(txn(age), &mut events);
    table.check_invariants();
    events
}

#[test]
fn an_upgrade_that_waits_for_another_holder_passes_the_queue() {
    for (own, other) in [(Mode::Shared, Mode::Shared), (Mode::KeyShare, Mode::NoKeyExclusive)] {
        let mut table = LockTable::new();
        assert_eq!(lock(&mut table, 2, own), Acquired::Granted);
        assert_eq!(lock(&mut table, 3, other), Acquired::Granted);
        assert_eq!(lock(&mut table, 1, Mode::Exclusive), Acquired::Waiting);
        assert_eq!(lock(&mut table, 2, Mode::NoKeyExclusive), Acquired::Waiting);
        assert_eq!(table.waits_for(), [(txn(1), txn(2)), (txn(1), txn(3)), (txn(2), txn(3))]);
        assert_eq!(release(&mut table, 3), [Event::Granted(Ticket(2))]);
        assert_eq!(release(&mut table, 2), [Event::Granted(Ticket(1))]);
    }
}

#[test]
fn an_upgrade_passes_those_that_wait_for_it_through_the_queue() {
    let mut table = LockTable::new();
    assert_eq!(lock(&mut table, 3, Mode::KeyShare), Acquired::Granted);
    assert_eq!(lock(&mut table, 1, Mode::Exclusive), Acquired::Waiting);
    assert_eq!(lock(&mut table, 2, Mode::NoKeyExclusive), Acquired::Waiting);
    assert_eq!(table.try_point(txn(4), &key("k"), Mode::NoKeyExclusive), Tried::Refused);
    assert_eq!(table.try_point(txn(3), &key("k"), Mode::NoKeyExclusive), Tried::Taken);
    assert_eq!(release(&mut table, 3), [Event::Granted(Ticket(1))]);
}

#[test]
fn a_span_passes_the_waiters_for_its_own_keys_only() {
    let span = || Target::Span(Span::new(key("a"), Some(key("z"))));
    let mut table = LockTable::new();
    assert_eq!(lock(&mut table, 2, Mode::NoKeyExclusive), Acquired::Granted);
    assert_eq!(lock(&mut table, 1, Mode::NoKeyExclusive), Acquired::Waiting);
    assert_eq!(ask(&mut table, 2, span(), Mode::Exclusive), Acquired::Granted);

    let mut table = LockTable::new();
    assert_eq!(lock(&mut table, 3, Mode::KeyShare), Acquired::Granted);
    assert_eq!(lock(&mut table, 1, Mode::Exclusive), Acquired::Waiting);
    assert_eq!(ask(&mut table, 2, Target::Point(key("b")), Mode::Shared), Acquired::Granted);
    assert_eq!(ask(&mut table, 2, span(), Mode::Shared), Acquired::Waiting);
}

#[test]
fn a_waiter_behind_an_upgrade_also_waits_for_those_that_it_has_passed() {
    let mut table = LockTable::new();
    assert_eq!(lock(&mut table, 2, Mode::KeyShare), Acquired::Granted);
    assert_eq!(lock(&mut table, 4, Mode::NoKeyExclusive), Acquired::Granted);
    assert_eq!(lock(&mut table, 1, Mode::Exclusive), Acquired::Waiting);
    assert_eq!(lock(&mut table, 2, Mode::NoKeyExclusive), Acquired::Waiting);
    assert_eq!(lock(&mut table, 3, Mode::NoKeyExclusive), Acquired::Waiting);
    assert!(table.waits_for().contains(&(txn(3), txn(1))));
}

#[test]
fn a_waiting_span_is_passed_only_by_those_that_it_waits_for() {
    let mut table = LockTable::new();
    assert_eq!(ask(&mut table, 2, Target::Point(key("b")), Mode::NoKeyExclusive), Acquired::Granted);
    let span = Target::Span(Span::new(key("a"), Some(key("z"))));
    assert_eq!(ask(&mut table, 1, span, Mode::Shared), Acquired::Waiting);
    assert_eq!(lock(&mut table, 3, Mode::KeyShare), Acquired::Granted);
    assert_eq!(lock(&mut table, 3, Mode::NoKeyExclusive), Acquired::Waiting);
    assert_eq!(ask(&mut table, 2, Target::Point(key("b")), Mode::Exclusive), Acquired::Granted);
}
