//! The lock table's state, and the operations that acquire and release locks.

mod conflicts;
mod queues;
mod waits_for;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use meridian_tuning::tunable;
use meridian_types::{Key, Span, TxnId};

use self::conflicts::Obstacle;
use crate::request::{Acquired, Discipline, Event, LockView, Mode, Need, Target, Ticket, Tried};
use crate::segments::{Holders, SpanLocks, add_holder, remove_holder};

tunable! {
    /// Most released keys that may stay in [`Owner::points`] before the list is compacted.
    const STALE_MAX: usize = 1 << 18, small = 1;
    /// More locks than this are released in one pass over the table, if they are most of it.
    const MANY_LOCKS: usize = 64, small = 2;
}

#[derive(Default, Debug)]
struct Owner {
    /// The locked keys, and some that were released since.
    points: Vec<Key>,
    /// The number of released keys in `points`.
    stale: usize,
    spans: Vec<Span>,
    pinned: bool,
}

#[derive(Debug)]
struct Waiter {
    needs: Vec<Need>,
    /// Index of the need that is waited for; those before it are held.
    next: usize,
    discipline: Discipline,
}

impl Waiter {
    fn need(&self) -> &Need {
        &self.needs[self.next]
    }
}

/// Waiters in order of age.
type WaiterKey = (TxnId, Ticket);

/// The lock table.
#[derive(Default, Debug)]
pub struct LockTable {
    points: BTreeMap<Key, Holders>,
    segments: SpanLocks,
    owners: BTreeMap<TxnId, Owner>,
    waiters: BTreeMap<WaiterKey, Waiter>,
    tickets: BTreeMap<Ticket, TxnId>,
    /// Per-key queues of the waiters for shared and exclusive point locks.
    waiting_points: BTreeMap<Key, BTreeSet<WaiterKey>>,
    /// All other waiters: for spans, or in another mode.
    waiting_unqueued: BTreeSet<WaiterKey>,
    /// Waiters under [`Discipline::Prepare`]. They must not wait for an unpinned transaction, so they are checked again
    /// when an older one takes or queues for an overlapping lock.
    preparing: BTreeSet<WaiterKey>,
}

impl LockTable {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Fast path: takes a free point lock without allocating a request. An upgrade from `Exclusive` to `Certify` counts
    /// as [`Tried::Held`], because other writers were already excluded.
    pub fn try_point(&mut self, txn: TxnId, key: &Key, mode: Mode) -> Tried {
        if !self.waiters.is_empty() {
            let need = Need { target: Target::Point(key.clone()), mode };
            if self.holds(&txn, &need.target, mode) {
                return Tried::Held;
            }
            let free = matches!(self.obstacle(&txn, &need, Discipline::NoWait), Obstacle::None);
            if free && self.certifies(&txn, &need) {
                self.hold(txn, &need);
                return Tried::Held;
            }
            // A new lock may change the verdict on other requests, which only `acquire` examines again.
            let may_take = if free {
                self.preparing.is_empty()
                    && self.waiters.range((txn, Ticket(0))..=(txn, Ticket(u64::MAX))).next().is_none()
            } else {
                self.deletes_own_row(&txn, key, &need)
            };
            if may_take {
                self.hold(txn, &need);
                return Tried::Taken;
            }
            return Tried::Refused;
        }
        let certifies = |held: Mode| mode >= Mode::NoKeyCertify && held >= Mode::NoKeyExclusive;
        let mut answer = Tried::Taken;
        for holders in self.segments.at(key) {
            if holders.iter().any(|(t, m)| *t != txn && m.conflicts(mode)) {
                return Tried::Refused;
            }
            match holders.iter().find(|(t, _)| *t == txn) {
                Some((_, held)) if held.includes(mode) => return Tried::Held,
                Some((_, held)) if certifies(*held) => answer = Tried::Held,
                _ => {}
            }
        }
        // A new entry has no holder that could refuse, so it does not stay empty.
        let holders = self.points.entry(key.clone()).or_default();
        if holders.iter().any(|(t, m)| *t != txn && m.conflicts(mode)) {
            return Tried::Refused;
        }
        let known = holders.iter().find(|(t, _)| *t == txn).map(|(_, m)| *m);
        if known.is_some_and(|known| known.includes(mode)) {
            return Tried::Held;
        }
        add_holder(holders, txn, mode);
        if known.is_none() {
            self.owners.entry(txn).or_default().points.push(key.clone());
        }
        if known.is_some_and(certifies) { Tried::Held } else { answer }
    }

    /// Takes a point lock for SKIP LOCKED. `false` only if another transaction holds or awaits a conflicting lock on
    /// this key.
    pub fn take_if_free(&mut self, txn: TxnId, key: &Key, mode: Mode) -> bool {
        if self.try_point(txn, key, mode) != Tried::Refused {
            return true;
        }
        let need = Need { target: Target::Point(key.clone()), mode };
        let is_free = !self.is_blocked(&txn, &need) && !self.is_wanted_by_prepare(&need);
        if is_free {
            self.hold(txn, &need);
        }
        is_free
    }

    /// Takes the locks in `needs` in order, and keeps the granted ones while it waits for the rest. Effects on other
    /// requests are appended to `events`.
    ///
    /// # Panics
    /// When `ticket` waits already, or `txn` is pinned and asks for more than it has.
    pub fn acquire(
        &mut self,
        ticket: Ticket,
        txn: TxnId,
        needs: Vec<Need>,
        discipline: Discipline,
        events: &mut Vec<Event>,
    ) -> Acquired {
        assert!(!self.tickets.contains_key(&ticket), "ticket {ticket:?} waits already");
        if discipline == Discipline::NoWait {
            return self.acquire_at_once(txn, &needs, events);
        }
        assert!(!self.owners.get(&txn).is_some_and(|o| o.pinned), "pinned transaction {txn} asks for locks");
        self.tickets.insert(ticket, txn);
        self.waiters.insert((txn, ticket), Waiter { needs, next: 0, discipline });
        let mut work = BTreeSet::new();
        let answer = self.attempt((txn, ticket), &mut work, events);
        self.settle(work, events);
        answer
    }

    fn acquire_at_once(&mut self, txn: TxnId, needs: &[Need], events: &mut Vec<Event>) -> Acquired {
        let free = |n: &Need| matches!(self.obstacle(&txn, n, Discipline::NoWait), Obstacle::None);
        if !needs.iter().all(free) {
            return Acquired::WouldBlock;
        }
        let mut work = BTreeSet::new();
        for need in needs {
            self.hold(txn, need);
            self.recheck_own(txn, &mut work);
            self.recheck_preparing(txn, &need.target, &mut work);
        }
        self.settle(work, events);
        Acquired::Granted
    }

    /// Marks a transaction as committing or prepared: it can no longer be wounded or take locks.
    pub fn pin(&mut self, txn: TxnId, events: &mut Vec<Event>) {
        let mut work = BTreeSet::new();
        self.pin_owner(txn, &mut work, events);
        self.settle(work, events);
    }

    /// True from [`LockTable::pin`], or the grant of a request that prepares, until the end.
    pub fn is_pinned(&self, txn: &TxnId) -> bool {
        self.owners.get(txn).is_some_and(|owner| owner.pinned)
    }

    fn pin_owner(&mut self, txn: TxnId, work: &mut BTreeSet<WaiterKey>, events: &mut Vec<Event>) {
        self.owners.entry(txn).or_default().pinned = true;
        if self.waiters.is_empty() {
            return;
        }
        // A duplicate of the pinning request already holds all its locks, so it stays.
        let lacks = |waiter: &Waiter| waiter.needs.iter().any(|n| !self.holds(&txn, &n.target, n.mode));
        let mine = self.waiters.range((txn, Ticket(0))..=(txn, Ticket(u64::MAX)));
        let outlived: Vec<WaiterKey> =
            mine.filter(|(_, waiter)| lacks(waiter)).map(|(key, _)| *key).collect();
        for key in outlived {
            self.dequeue(key, work);
            events.push(Event::Outlived(key.1));
        }
    }

    /// Drops a transaction's locks and waiting requests. Returns the tickets of those requests.
    pub fn release(&mut self, txn: TxnId, events: &mut Vec<Event>) -> Vec<Ticket> {
        let mut work = BTreeSet::new();
        let tickets = self.drop_owner(txn, &mut work);
        self.settle(work, events);
        tickets
    }

    /// Releases point locks whose keys the caller now protects by other means. Span locks stay.
    pub fn release_points(&mut self, txn: TxnId, keys: Vec<Key>, events: &mut Vec<Event>) {
        if self.owners.get(&txn).is_none_or(|owner| owner.points.is_empty()) {
            return;
        }
        let mut work = BTreeSet::new();
        let mut released = 0;
        for key in keys {
            let Some(holders) = self.points.get_mut(&key) else { continue };
            if !remove_holder(holders, &txn) {
                continue;
            }
            released += 1;
            if holders.is_empty() {
                self.points.remove(&key);
            }
            if !self.waiters.is_empty() {
                self.candidates(&Target::Point(key), &mut work);
            }
        }
        let owner = self.owners.get_mut(&txn).expect("it was there, and keeps its spans");
        owner.stale += released;
        if owner.stale == owner.points.len() {
            owner.points.clear();
            owner.stale = 0;
        } else if STALE_MAX.is_exceeded_by(owner.stale) {
            // Compaction looks up every key, so it runs rarely.
            let holds = |key: &Key| self.points.get(key).is_some_and(|h| h.iter().any(|(t, _)| *t == txn));
            owner.points.retain(holds);
            owner.stale = 0;
        }
        self.settle(work, events);
    }

    /// Forgets all locks outside of `keys`. No request may wait for one of them.
    pub fn narrow_to(&mut self, keys: &Span) {
        self.points.retain(|key, _| keys.contains(key.as_bytes()));
        self.owners.values_mut().for_each(|owner| owner.spans.clear());
        let before = std::mem::take(&mut self.segments);
        for (span, holders) in before.iter().filter(|(span, _)| span.overlaps(keys)) {
            let span = span.intersect(keys);
            for (txn, mode) in holders {
                self.segments.add(&span, *txn, *mode);
                self.owners.entry(*txn).or_default().spans.push(span.clone());
            }
        }
    }

    /// Cancels a waiting request. The transaction keeps the locks already granted.
    pub fn cancel(&mut self, ticket: Ticket, events: &mut Vec<Event>) {
        let Some(txn) = self.tickets.get(&ticket).copied() else { return };
        let mut work = BTreeSet::new();
        self.dequeue((txn, ticket), &mut work);
        self.settle(work, events);
    }

    /// True when `txn` holds `target` at `mode` or stronger.
    pub fn holds(&self, txn: &TxnId, target: &Target, mode: Mode) -> bool {
        match target {
            Target::Point(key) => {
                let strong = |h: &Holders| h.iter().any(|(t, m)| t == txn && m.includes(mode));
                self.points.get(key).is_some_and(strong) || self.segments.at(key).any(strong)
            }
            Target::Span(span) => span.is_empty() || self.segments.covers(span, txn, mode),
        }
    }

    /// True if the need conflicts with another transaction's lock, or with an older waiter.
    pub fn is_blocked(&self, txn: &TxnId, need: &Need) -> bool {
        !matches!(self.obstacle(txn, need, Discipline::NoWait), Obstacle::None)
    }

    /// Transactions that hold a lock on some key of `span`.
    pub fn holders_in(&self, span: &Span) -> BTreeSet<TxnId> {
        self.locks_in(span).flatten().map(|(holder, _)| *holder).collect()
    }

    /// True when no other transaction holds a lock on any key of `span`.
    pub fn is_alone_in(&self, txn: &TxnId, span: &Span) -> bool {
        self.locks_in(span).flatten().all(|(holder, _)| holder == txn)
    }

    /// Transactions that hold locks.
    pub fn holder_count(&self) -> usize {
        self.owners.len()
    }

    /// Requests that wait.
    pub fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    /// Everything that is held or waited for, in order of keys, then waiters by age.
    pub fn views(&self) -> Vec<LockView> {
        let view = |span: Span, holders: &Holders| {
            let mut sorted: Vec<_> = holders.iter().copied().collect();
            sorted.sort();
            sorted.into_iter().map(move |(txn, mode)| LockView {
                span: span.clone(),
                txn,
                mode,
                granted: true,
            })
        };
        let mut all: Vec<LockView> = self.points.iter().flat_map(|(k, h)| view(Span::point(k), h)).collect();
        all.extend(self.segments.iter().flat_map(|(span, h)| view(span, h)));
        for ((txn, _), waiter) in &self.waiters {
            let need = waiter.need();
            let span = match &need.target {
                Target::Point(key) => Span::point(key),
                Target::Span(span) => span.clone(),
            };
            all.push(LockView { span, txn: *txn, mode: need.mode, granted: false });
        }
        all
    }

    /// The locks on a key, including those of spans.
    fn holders_at<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a (TxnId, Mode)> {
        self.points.get(key).into_iter().chain(self.segments.at(key)).flatten()
    }

    /// True if `txn` has a lock of any mode on `key`.
    fn has_key(&self, txn: &TxnId, key: &Key) -> bool {
        self.holders_at(key).any(|(holder, _)| holder == txn)
    }

    /// The holders of the points and segments that meet a span.
    fn locks_in<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = &'a Holders> {
        span.entries(&self.points).map(|(_, holders)| holders).chain(self.segments.overlapping(span))
    }

    fn hold(&mut self, txn: TxnId, need: &Need) {
        if self.holds(&txn, &need.target, need.mode) {
            return;
        }
        let owner = self.owners.entry(txn).or_default();
        assert!(!owner.pinned, "pinned transaction {txn} took another lock");
        match &need.target {
            Target::Point(key) => {
                let holders = self.points.entry(key.clone()).or_default();
                if !holders.iter().any(|(t, _)| *t == txn) {
                    owner.points.push(key.clone());
                }
                add_holder(holders, txn, need.mode);
            }
            Target::Span(span) => {
                self.segments.add(span, txn, need.mode);
                owner.spans.push(span.clone());
            }
        }
    }

    /// Removes the locks of an owner that has left `owners`.
    fn remove_locks(&mut self, txn: &TxnId, owner: &Owner) {
        let is_large = MANY_LOCKS.is_exceeded_by(owner.points.len() + owner.spans.len());
        if is_large && self.owners.is_empty() {
            (self.points, self.segments) = (BTreeMap::new(), SpanLocks::default());
            return;
        }
        if is_large && 4 * owner.points.len() > self.points.len() {
            self.points.retain(|_, holders| !remove_holder(holders, txn) || !holders.is_empty());
        } else {
            for key in &owner.points {
                if let Entry::Occupied(mut entry) = self.points.entry(key.clone())
                    && remove_holder(entry.get_mut(), txn)
                    && entry.get().is_empty()
                {
                    entry.remove();
                }
            }
        }
        self.segments.remove(&owner.spans, txn);
    }

    /// Removes a transaction from every index, and retries those that it may have kept waiting.
    fn drop_owner(&mut self, txn: TxnId, work: &mut BTreeSet<WaiterKey>) -> Vec<Ticket> {
        let mine: Vec<WaiterKey> =
            self.waiters.range((txn, Ticket(0))..=(txn, Ticket(u64::MAX))).map(|(k, _)| *k).collect();
        for key in &mine {
            self.dequeue(*key, work);
        }
        if let Some(owner) = self.owners.remove(&txn) {
            self.remove_locks(&txn, &owner);
            if !self.waiters.is_empty() {
                owner.points.into_iter().for_each(|k| self.candidates(&Target::Point(k), work));
                owner.spans.into_iter().for_each(|s| self.candidates(&Target::Span(s), work));
            }
        }
        for key in &mine {
            work.remove(key);
        }
        mine.into_iter().map(|(_, ticket)| ticket).collect()
    }

    /// Checks the invariants listed in the crate documentation.
    ///
    /// # Panics
    /// When one does not hold.
    pub fn check_invariants(&self) {
        self.segments.check_invariants();
        for (key, holders) in &self.points {
            assert!(!holders.is_empty(), "point without holders at {key:?}");
            let mut all: Vec<(TxnId, Mode)> = holders.to_vec();
            all.extend(self.segments.at(key).flatten().copied());
            assert_compatible(&all);
            for (txn, _) in holders {
                assert!(self.owners.contains_key(txn), "{txn} holds {key:?} and is no owner");
            }
        }
        for (_, holders) in self.segments.iter() {
            assert_compatible(holders);
        }
        for (key, waiter) in &self.waiters {
            assert_eq!(self.tickets.get(&key.1), Some(&key.0), "ticket index is off for {:?}", key.1);
            let obstacle = self.obstacle(&key.0, waiter.need(), waiter.discipline);
            assert!(
                matches!(obstacle, Obstacle::Wait),
                "{} waits although its obstacle is {obstacle:?}",
                key.0
            );
        }
        let indexed =
            self.waiting_points.values().map(BTreeSet::len).sum::<usize>() + self.waiting_unqueued.len();
        assert_eq!(indexed, self.waiters.len(), "every waiter is indexed exactly once");
        assert!(self.segments.is_empty() || !self.owners.is_empty(), "segments without owners");
    }
}

fn assert_compatible(holders: &[(TxnId, Mode)]) {
    for (i, (a, mode)) in holders.iter().enumerate() {
        for (b, other) in &holders[i + 1..] {
            assert!(a == b || !mode.conflicts(*other), "{a} and {b} hold conflicting locks");
        }
    }
}
