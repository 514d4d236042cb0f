//! The wound-wait rules: whether a request is granted, waits, wounds or fails.

use std::ops::Bound;

use meridian_types::{Key, TxnId};
use smallvec::SmallVec;

use super::{LockTable, Waiter, WaiterKey};
use crate::request::{Discipline, Mode, Need, Target, Ticket, overlaps};
use crate::segments::Holders;

/// What stands in the way of one need.
#[derive(Debug)]
pub(super) enum Obstacle {
    None,
    Wound(SmallVec<[TxnId; 4]>),
    Wait,
    Deadlock,
}

struct Verdict<'a> {
    discipline: Discipline,
    requester: &'a TxnId,
    wounds: SmallVec<[TxnId; 4]>,
    wait: bool,
    deadlock: bool,
}

impl Verdict<'_> {
    fn into_obstacle(self) -> Obstacle {
        if self.deadlock {
            Obstacle::Deadlock
        } else if self.wait {
            Obstacle::Wait
        } else if self.wounds.is_empty() {
            Obstacle::None
        } else {
            Obstacle::Wound(self.wounds)
        }
    }
}

impl LockTable {
    /// Applies the wound-wait rules to the holders and the older waiters that conflict with `need`.
    pub(super) fn obstacle(&self, txn: &TxnId, need: &Need, discipline: Discipline) -> Obstacle {
        if self.holds(txn, &need.target, need.mode) {
            return Obstacle::None;
        }
        let mut verdict =
            Verdict { discipline, requester: txn, wounds: SmallVec::new(), wait: false, deadlock: false };
        match &need.target {
            Target::Point(key) => {
                let at = self.points.get(key).into_iter().chain(self.segments.at(key));
                at.for_each(|holders| self.judge(holders, need.mode, &mut verdict));
            }
            Target::Span(span) => {
                self.locks_in(span).for_each(|holders| self.judge(holders, need.mode, &mut verdict));
            }
        }
        if !verdict.deadlock {
            self.judge_waiters(txn, need, &mut verdict);
        }
        verdict.into_obstacle()
    }

    /// True if the need upgrades the transaction's own exclusive lock to `Certify`. Only `Proof` locks can block that:
    /// all other waiters are waiting for this transaction anyway.
    pub(super) fn certifies(&self, txn: &TxnId, need: &Need) -> bool {
        need.mode >= Mode::NoKeyCertify && self.holds(txn, &need.target, Mode::NoKeyExclusive)
    }

    /// True if a holder of `key` may strengthen its lock ahead of older waiters. They wait for it, so queuing behind them
    /// would be a deadlock.
    pub(super) fn overtakes(&self, txn: &TxnId, key: &Key, mode: Mode) -> bool {
        let holders = || self.points.get(key).into_iter().chain(self.segments.at(key)).flatten();
        let own = || holders().filter(|(holder, _)| holder == txn).map(|(_, held)| *held);
        if own().next().is_none() || holders().any(|(holder, held)| holder != txn && held.conflicts(mode)) {
            return false;
        }
        let need = Need { target: Target::Point(key.clone()), mode };
        let deletes = mode == Mode::Exclusive && own().any(|held| held.includes(Mode::NoKeyExclusive));
        // Under the other disciplines an older waiter wounds this holder, and needs no such rule.
        let waits_for_it = |waiter: &Waiter| {
            waiter.discipline == Discipline::Patient && own().any(|held| held.conflicts(waiter.need().mode))
        };
        let older = self.waiters.range(..(*txn, Ticket(0))).map(|(_, waiter)| waiter);
        (deletes || older.filter(|waiter| waiter.need().conflicts(&need)).all(waits_for_it))
            && !self.is_wanted_by_prepare(&need)
    }

    /// True if granting the need would make a [`Discipline::Prepare`] wait for an unpinned holder.
    pub(super) fn is_wanted_by_prepare(&self, need: &Need) -> bool {
        self.preparing.iter().any(|key| self.waiters[key].need().conflicts(need))
    }

    fn judge(&self, holders: &Holders, mode: Mode, verdict: &mut Verdict<'_>) {
        for (holder, held) in holders {
            if holder == verdict.requester || !held.conflicts(mode) {
                continue;
            }
            let pinned = self.owners.get(holder).is_some_and(|o| o.pinned);
            if pinned || matches!(verdict.discipline, Discipline::NoWait | Discipline::Patient) {
                verdict.wait = true;
            } else if verdict.requester.is_older_than(holder) {
                if !verdict.wounds.contains(holder) {
                    verdict.wounds.push(*holder);
                }
            } else if verdict.discipline == Discipline::Prepare {
                verdict.deadlock = true;
            } else {
                verdict.wait = true;
            }
        }
    }

    fn judge_waiters(&self, txn: &TxnId, need: &Need, verdict: &mut Verdict<'_>) {
        if self.waiters.is_empty() {
            return;
        }
        let older = (Bound::Unbounded, Bound::Excluded((*txn, Ticket(0))));
        let certifies = self.certifies(txn, need);
        let mut judge = |key: &WaiterKey| {
            let waiter = &self.waiters[key];
            let mode = waiter.need().mode;
            let is_rival = if certifies { mode == Mode::Proof } else { mode.conflicts(need.mode) };
            if is_rival && overlaps(&waiter.need().target, &need.target) {
                let may_queue =
                    verdict.discipline != Discipline::Prepare || waiter.discipline == Discipline::Prepare;
                if may_queue {
                    verdict.wait = true;
                } else {
                    verdict.deadlock = true;
                }
            }
            verdict.deadlock || (verdict.wait && verdict.discipline != Discipline::Prepare)
        };
        if self.waiting_unqueued.range(older).any(&mut judge) {
            return;
        }
        match &need.target {
            // Point queues hold only shared and exclusive waiters, which block neither of these.
            _ if certifies || need.mode == Mode::Proof => {}
            Target::Point(key) => {
                if let Some(queue) = self.waiting_points.get(key) {
                    queue.range(older).any(&mut judge);
                }
            }
            Target::Span(span) => {
                let queues = span.entries(&self.waiting_points);
                queues.flat_map(|(_, queue)| queue.range(older)).any(judge);
            }
        }
    }
}
