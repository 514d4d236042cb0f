//! The wound-wait rules: whether a request is granted, waits, wounds or fails.

use std::ops::Bound;

use meridian_types::{Key, TxnId};
use smallvec::SmallVec;

use super::{LockTable, WaiterKey};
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
        let is_settled = verdict.deadlock || (verdict.wait && discipline != Discipline::Prepare);
        if !is_settled {
            self.judge_waiters(txn, need, &mut verdict);
        }
        verdict.into_obstacle()
    }

    /// True if the need upgrades the transaction's own exclusive lock to `Certify`. Only `Proof` locks can block that:
    /// all other waiters are waiting for this transaction anyway.
    pub(super) fn certifies(&self, txn: &TxnId, need: &Need) -> bool {
        need.mode >= Mode::NoKeyCertify && self.holds(txn, &need.target, Mode::NoKeyExclusive)
    }

    /// True if a transaction that may update `key` can lock it for a deletion ahead of all older waiters. No other
    /// holder is in its way.
    pub(super) fn deletes_own_row(&self, txn: &TxnId, key: &Key, need: &Need) -> bool {
        need.mode == Mode::Exclusive
            && self.holds(txn, &need.target, Mode::NoKeyExclusive)
            && !self.holders_at(key).any(|(holder, held)| holder != txn && held.conflicts(need.mode))
            && !self.is_wanted_by_prepare(need)
    }

    /// True if a request of `txn` for `wanted` passes an overlapping patient waiter, which needs `ahead`.
    ///
    /// A waiter for a key may wait for any of its holders, directly or through the queue. A waiter for a span is passed
    /// only by those that it waits for, or newcomers could starve it by taking a weak lock first.
    pub(super) fn passes(&self, txn: &TxnId, wanted: &Target, ahead: &Need) -> bool {
        let blocks = |(holder, held): &(TxnId, Mode)| holder == txn && held.conflicts(ahead.mode);
        match (wanted, &ahead.target) {
            (_, Target::Point(key)) => self.has_key(txn, key),
            (Target::Point(key), Target::Span(_)) => self.holders_at(key).any(blocks),
            (Target::Span(wanted), Target::Span(other)) => {
                let both = wanted.intersect(other);
                !both.is_empty() && self.locks_in(&both).flatten().any(blocks)
            }
        }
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
            if pinned
                || verdict.discipline == Discipline::NoWait
                || verdict.discipline.is_patient_with(holder)
            {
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
            let passes = || {
                waiter.discipline.is_patient_with(txn)
                    && !certifies
                    && self.passes(txn, &need.target, waiter.need())
            };
            if is_rival && overlaps(&waiter.need().target, &need.target) && !passes() {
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
