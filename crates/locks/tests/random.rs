//! Random requests against the table's invariants, and against the one promise that no trace can show: everybody who
//! waits is granted in the end when pinned and older transactions finish.

use std::collections::BTreeSet;

use meridian_locks::{Acquired, Discipline, Event, LockTable, Mode, Need, Target, Ticket};
use meridian_types::{Duration, Key, NodeId, Priority, SeededRng, Span, Timestamp, TxnId};

/// A transaction that begins at this second.
fn begun(second: u64, priority: Priority) -> TxnId {
    let start = Timestamp::from_nanos(0) + Duration::from_secs(100 + second);
    TxnId { first_start: priority.age(start), node: NodeId::new(1), seq: second }
}

/// The priorities take turns, so that the order of age is not that of the starts.
fn txn(number: u64) -> TxnId {
    begun(2 * number, Priority::ALL[number as usize % 3])
}

fn key(n: u64) -> Key {
    Key::copy_from(&[b'a' + n as u8])
}

fn need(rng: &mut SeededRng) -> Need {
    let mode = [
        Mode::KeyShare,
        Mode::Proof,
        Mode::Shared,
        Mode::NoKeyExclusive,
        Mode::Exclusive,
        Mode::NoKeyCertify,
        Mode::Certify,
    ][rng.below(7) as usize];
    let start = rng.below(8);
    let target = if rng.chance(2, 3) {
        Target::Point(key(start))
    } else {
        let end = (!rng.chance(1, 6)).then(|| key(start + rng.below(5)));
        Target::Span(Span::new(key(start), end))
    };
    Need { target, mode }
}

struct World {
    table: LockTable,
    waiting: BTreeSet<(TxnId, Ticket)>,
    pinned: BTreeSet<TxnId>,
    preparing: BTreeSet<Ticket>,
    has_patient: bool,
}

impl World {
    fn absorb(&mut self, events: &mut Vec<Event>) {
        for event in events.drain(..) {
            match event {
                Event::Granted(t) | Event::WouldDeadlock(t) => {
                    let entry = self.waiting.iter().copied().find(|(_, ticket)| *ticket == t);
                    let entry = entry.expect("only waiters are answered by events");
                    self.waiting.remove(&entry);
                    let granted = matches!(event, Event::Granted(_));
                    if granted && self.preparing.contains(&t) {
                        self.pinned.insert(entry.0);
                    }
                }
                Event::Outlived(t) => {
                    let entry = self.waiting.iter().copied().find(|(_, ticket)| *ticket == t);
                    self.waiting.remove(&entry.expect("only waiters are outlived"));
                }
                Event::Wounded { txn, by, tickets, .. } => {
                    assert!(by.is_older_than(&txn), "{by} wounded the older {txn}");
                    assert!(!self.pinned.contains(&txn), "pinned {txn} was wounded");
                    for ticket in tickets {
                        assert!(self.waiting.remove(&(txn, ticket)), "{ticket:?} did not wait");
                    }
                }
            }
        }
        self.table.check_invariants();
    }

    fn finish(&mut self, txn: TxnId) {
        let mut events = Vec::new();
        for ticket in self.table.release(txn, &mut events) {
            self.waiting.remove(&(txn, ticket));
        }
        self.pinned.remove(&txn);
        self.absorb(&mut events);
    }
}

fn step(world: &mut World, rng: &mut SeededRng, ticket: &mut u64) {
    let who = txn(1 + rng.below(10));
    let prepares = world.waiting.iter().any(|(t, k)| *t == who && world.preparing.contains(k));
    if world.pinned.contains(&who) || prepares || rng.chance(1, 6) {
        return world.finish(who);
    }
    if rng.chance(1, 8) {
        let mut events = Vec::new();
        world.table.pin(who, &mut events);
        world.pinned.insert(who);
        return world.absorb(&mut events);
    }
    *ticket += 1;
    let needs = (0..1 + rng.below(3)).map(|_| need(rng)).collect();
    let discipline = match rng.below(6) {
        0 => Discipline::NoWait,
        1 => Discipline::Prepare,
        2..=4 if world.has_patient => Discipline::Patient,
        _ => Discipline::WoundWait,
    };
    if discipline == Discipline::Prepare {
        world.preparing.insert(Ticket(*ticket));
    }
    let mut events = Vec::new();
    let answer = world.table.acquire(Ticket(*ticket), who, needs, discipline, &mut events);
    if answer == Acquired::Waiting {
        world.waiting.insert((who, Ticket(*ticket)));
    }
    if answer == Acquired::Granted && discipline == Discipline::Prepare {
        world.pinned.insert(who);
    }
    world.absorb(&mut events);
}

#[test]
fn random_requests_keep_the_invariants_and_nobody_waits_forever() {
    for seed in 0..800 {
        let mut rng = SeededRng::new(seed);
        let mut world = World {
            table: LockTable::new(),
            waiting: BTreeSet::new(),
            pinned: BTreeSet::new(),
            preparing: BTreeSet::new(),
            has_patient: seed >= 400,
        };
        let mut ticket = 0;
        for _ in 0..120 {
            step(&mut world, &mut rng, &mut ticket);
        }
        let everybody: Vec<TxnId> = (1..=10).map(txn).collect();
        for who in everybody {
            world.finish(who);
        }
        assert!(world.waiting.is_empty(), "seed {seed}: {:?} wait forever", world.waiting);
        assert!(world.table.views().is_empty(), "seed {seed}: locks are left over");
    }
}

#[test]
fn waiters_go_by_priority_but_a_low_one_is_passed_for_ten_seconds_only() {
    for seed in 0..200 {
        let (mut rng, mut table, mut events) = (SeededRng::new(seed), LockTable::new(), Vec::new());
        let exclusive = || vec![Need { target: Target::Point(key(0)), mode: Mode::Exclusive }];
        let mut holder = begun(0, Priority::Normal);
        table.acquire(Ticket(0), holder, exclusive(), Discipline::WoundWait, &mut events);
        table.pin(holder, &mut events);
        // A waiter comes each second, which is also its ticket.
        let priorities: Vec<Priority> = (0..30).map(|_| Priority::ALL[rng.below(3) as usize]).collect();
        let of = |second: u64| priorities[second as usize];
        for second in 1..30 {
            let txn = begun(second, of(second));
            let answer = table.acquire(Ticket(second), txn, exclusive(), Discipline::WoundWait, &mut events);
            assert_eq!(answer, Acquired::Waiting);
        }
        let mut served: Vec<u64> = Vec::new();
        for _ in 1..30 {
            events.clear();
            table.release(holder, &mut events);
            let [Event::Granted(Ticket(next))] = events[..] else { panic!("seed {seed}: {events:?}") };
            for earlier in served.iter().copied() {
                let has_passed = earlier > next;
                assert!(!has_passed || (of(earlier) > of(next) && earlier - next <= 10), "seed {seed}");
                assert!(has_passed || of(earlier) >= of(next) || next - earlier >= 5, "seed {seed}");
            }
            served.push(next);
            holder = begun(next, of(next));
        }
    }
}
