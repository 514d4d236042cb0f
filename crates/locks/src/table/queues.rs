//! Waiting requests: their queues, and their retries after a release.

use std::collections::BTreeSet;
use std::ops::Bound;

use meridian_types::{Key, TxnId};

use super::conflicts::Obstacle;
use super::{LockTable, WaiterKey};
use crate::request::{Acquired, Discipline, Event, Mode, Need, Target, Ticket, overlaps};

impl LockTable {
    /// Grants a waiter's needs in order. If one is blocked, queues the waiter for it.
    pub(super) fn attempt(
        &mut self,
        key: WaiterKey,
        work: &mut BTreeSet<WaiterKey>,
        events: &mut Vec<Event>,
    ) -> Acquired {
        let (txn, ticket) = key;
        let mut waiter = self.waiters.remove(&key).expect("a waiter is attempted only while it waits");
        while waiter.next < waiter.needs.len() {
            match self.obstacle(&txn, waiter.need(), waiter.discipline) {
                Obstacle::None => {}
                Obstacle::Wound(victims) => {
                    let key = self.contested_key(&waiter.need().target);
                    for victim in victims {
                        let tickets = self.drop_owner(victim, work);
                        events.push(Event::Wounded { txn: victim, by: txn, key: key.clone(), tickets });
                    }
                }
                Obstacle::Wait => {
                    let need = waiter.need().clone();
                    self.index(key, &need);
                    self.recheck_preparing(txn, &need.target, work);
                    if waiter.discipline == Discipline::Prepare {
                        self.preparing.insert(key);
                    }
                    self.waiters.insert(key, waiter);
                    return Acquired::Waiting;
                }
                Obstacle::Deadlock => {
                    self.tickets.remove(&ticket);
                    return Acquired::WouldDeadlock;
                }
            }
            self.hold(txn, waiter.need());
            self.recheck_own(txn, work);
            self.recheck_preparing(txn, &waiter.need().target, work);
            waiter.next += 1;
        }
        self.tickets.remove(&ticket);
        if waiter.discipline == Discipline::Prepare {
            self.pin_owner(txn, work, events);
        }
        Acquired::Granted
    }

    /// The key that a wound names. The start of a member's span may name no table, so a locked key in it is preferred.
    fn contested_key(&self, target: &Target) -> Key {
        match target {
            Target::Point(key) => key.clone(),
            Target::Span(span) => {
                let locked = span.member().and_then(|_| span.entries(&self.points).next());
                locked.map_or(&span.start, |(key, _)| key).clone()
            }
        }
    }

    fn index(&mut self, key: WaiterKey, need: &Need) {
        match need.queue() {
            Some(point) => {
                self.waiting_points.entry(point.clone()).or_default().insert(key);
            }
            None => {
                self.waiting_unqueued.insert(key);
            }
        }
    }

    fn unindex(&mut self, key: WaiterKey, need: &Need) {
        self.preparing.remove(&key);
        match need.queue() {
            Some(point) => {
                if let Some(queue) = self.waiting_points.get_mut(point) {
                    queue.remove(&key);
                    if queue.is_empty() {
                        self.waiting_points.remove(point);
                    }
                }
            }
            None => {
                self.waiting_unqueued.remove(&key);
            }
        }
    }

    /// Retries the waiters that a release may have helped, the oldest first.
    pub(super) fn settle(&mut self, mut work: BTreeSet<WaiterKey>, events: &mut Vec<Event>) {
        while let Some(key) = work.pop_first() {
            let Some(waiter) = self.waiters.get(&key) else { continue };
            let need = waiter.need().clone();
            self.unindex(key, &need);
            match self.attempt(key, &mut work, events) {
                Acquired::Granted => events.push(Event::Granted(key.1)),
                Acquired::WouldDeadlock => {
                    self.candidates(&need.target, &mut work);
                    events.push(Event::WouldDeadlock(key.1));
                }
                Acquired::Waiting => {}
                Acquired::WouldBlock => unreachable!("a waiter may wait"),
            }
            work.extend(self.next_upgrade(key, &need));
        }
    }

    /// The next waiter behind `retried` in its key's queue that has a lock on that key. It passes patient waiters, so it
    /// may be grantable while the front is not.
    fn next_upgrade(&self, retried: WaiterKey, need: &Need) -> Option<WaiterKey> {
        let key = need.queue()?;
        let queue = self.waiting_points.get(key)?;
        // The usual case on a hot row: the rest of the queue can neither share this lock nor wound its holder.
        if self
            .holders_at(key)
            .any(|(holder, held)| *holder <= retried.0 && held.includes(Mode::NoKeyExclusive))
        {
            return None;
        }
        queue
            .range((Bound::Excluded(retried), Bound::Unbounded))
            .find(|(txn, _)| self.has_key(txn, key))
            .copied()
    }

    /// Removes a waiter; those behind it are retried.
    pub(super) fn dequeue(&mut self, key: WaiterKey, work: &mut BTreeSet<WaiterKey>) {
        if let Some(waiter) = self.waiters.remove(&key) {
            self.tickets.remove(&key.1);
            let need = waiter.need().clone();
            self.unindex(key, &need);
            self.candidates(&need.target, work);
        }
        work.remove(&key);
    }

    /// A new lock may satisfy another request of its transaction, or let that one pass the waiters.
    pub(super) fn recheck_own(&self, txn: TxnId, work: &mut BTreeSet<WaiterKey>) {
        work.extend(self.waiters.range((txn, Ticket(0))..=(txn, Ticket(u64::MAX))).map(|(key, _)| *key));
    }

    pub(super) fn recheck_preparing(&self, txn: TxnId, target: &Target, work: &mut BTreeSet<WaiterKey>) {
        let hit = |key: &&WaiterKey| {
            txn.is_older_than(&key.0) && overlaps(&self.waiters[*key].need().target, target)
        };
        work.extend(self.preparing.iter().filter(|k| self.waiters.contains_key(*k)).filter(hit));
    }

    /// Adds to `work` the waiters that a release of `target` may unblock. In a key's queue only the front qualifies: a
    /// conflicting older waiter blocks the rest, whether it keeps waiting or gets the lock. The key's holders are
    /// retried after the front, by [`LockTable::next_upgrade`].
    pub(super) fn candidates(&self, target: &Target, work: &mut BTreeSet<WaiterKey>) {
        let front = |queue: &BTreeSet<WaiterKey>, work: &mut BTreeSet<WaiterKey>| {
            let first = queue.first().map(|key| key.0);
            let mut exclusive: Option<TxnId> = None;
            for key in queue {
                if exclusive.is_some_and(|txn| txn != key.0) {
                    break;
                }
                let is_exclusive = self.waiters[key].need().mode != Mode::Shared;
                if !is_exclusive || first == Some(key.0) {
                    work.insert(*key);
                }
                if is_exclusive {
                    exclusive = Some(key.0);
                }
            }
        };
        for key in self.waiting_unqueued.iter().chain(&self.preparing) {
            if overlaps(&self.waiters[key].need().target, target) {
                work.insert(*key);
            }
        }
        match target {
            Target::Point(point) => {
                if let Some(queue) = self.waiting_points.get(point) {
                    front(queue, work);
                }
            }
            Target::Span(span) => {
                let queues = span.entries(&self.waiting_points);
                queues.for_each(|(_, queue)| front(queue, work));
            }
        }
    }
}
