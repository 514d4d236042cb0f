//! This table's part of the cluster's waits-for graph.

use meridian_types::TxnId;

use super::LockTable;
use crate::request::{Mode, Target, Ticket, overlaps};
use crate::segments::Holders;

impl LockTable {
    /// Edges from each waiter to the holders and older waiters in its way. Some edges that follow from others are left
    /// out, so that the queue of a hot row yields a chain.
    pub fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        let mut edges = Vec::new();
        for (&(txn, _), waiter) in &self.waiters {
            let need = waiter.need();
            let holders = self.holders_of(&need.target).into_iter().flatten();
            let blockers = holders.filter(|(holder, held)| *holder != txn && held.conflicts(need.mode));
            edges.extend(blockers.map(|(holder, _)| (txn, *holder)));

            let certifies = self.certifies(&txn, need);
            let is_upgrade = self.is_holder(&txn, &need.target);
            for (&(older, _), ahead) in self.waiters.range(..(txn, Ticket(0))).rev() {
                let may_pass = is_upgrade && !certifies && ahead.discipline.is_patient_with(&txn);
                let ahead = ahead.need();
                let is_rival =
                    if certifies { ahead.mode == Mode::Proof } else { ahead.mode.conflicts(need.mode) };
                if !is_rival || !overlaps(&ahead.target, &need.target) {
                    continue;
                }
                // A hot row may have many holders, which are not searched again for each of its waiters.
                let is_same_key =
                    matches!((&need.target, &ahead.target), (Target::Point(_), Target::Point(_)));
                if may_pass && (is_same_key || self.passes(&txn, &need.target, ahead)) {
                    continue;
                }
                edges.push((txn, older));
                // An equal request waits for the same older ones, unless it passes them.
                if ahead == need && !self.is_holder(&older, &need.target) {
                    break;
                }
            }
        }
        edges.sort();
        edges.dedup();
        edges
    }

    fn is_holder(&self, txn: &TxnId, target: &Target) -> bool {
        self.holders_of(target).into_iter().flatten().any(|(holder, _)| holder == txn)
    }

    fn holders_of<'a>(&'a self, target: &'a Target) -> Vec<&'a Holders> {
        match target {
            Target::Point(key) => self.points.get(key).into_iter().chain(self.segments.at(key)).collect(),
            Target::Span(span) => self.locks_in(span).collect(),
        }
    }
}
