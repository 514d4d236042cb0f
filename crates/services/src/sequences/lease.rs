//! Committed values that a node may give from memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{Counter, Run};
use meridian_tuning::tunable;
use meridian_types::{NodeId, Timestamp};
use tokio::time::Instant;

use super::store::Record;
use super::terms::{HELD_MIN, Terms};
use crate::planted::{self, Bug};

/// The length of a lease near its counter. A dead holder stops its sequences for so long.
pub(super) const LEASE: Duration = Duration::from_secs(1);
/// A lease in steady use is renewed so long before its end.
const RENEW_BEFORE: Duration = Duration::from_millis(400);
tunable! {
    /// The most values that the pace of calls asks for. CACHE and a statement of many rows may ask for more.
    const RANGE_MAX: u64 = 1 << 16, small = 4;
}
/// A range is at most so many times the values given since the last commit, so that a short burst wastes few.
const GROWTH_MAX: u64 = 8;
/// The holder compares its callers after so many calls and so much time.
const TALLY: (u64, Duration) = (10, Duration::from_millis(250));

/// The node's clock and site, read after a call has arrived.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) latest: Timestamp,
    pub(super) epoch: u64,
}

/// Invariants: `runs` is not empty, and its last run ends at the counter of `left`. An ordered lease has one run.
pub(super) struct Lease {
    pub(super) terms: Arc<Terms>,
    pub(super) runs: VecDeque<Run>,
    /// The record as this node has left it.
    pub(super) left: Record,
    /// The end of the lease, and the site's epoch in which it counts.
    pub(super) end: Moment,
    /// The end of other nodes' batches.
    pub(super) others_until: Timestamp,
    /// The time of a commit at a far counter, by which the lease is longer; zero for a near one.
    pub(super) reach: Duration,
    /// It is worth renewing.
    pub(super) is_steady: bool,
    /// It gives no more values, because a transaction may have written its rest back.
    pub(super) is_stopped: bool,
    /// The number of values given since the last commit, and the time of that.
    pub(super) pace: (u64, Instant),
}

impl Lease {
    pub(super) fn is_valid(&self, now: Moment) -> bool {
        !self.is_stopped
            && now.epoch == self.end.epoch
            && (now.latest < self.end.latest || planted::has(Bug::ValueAfterLease))
    }

    /// Up to `count` values; `None` if there are none.
    pub(super) fn give(&mut self, count: u64, now: Moment) -> Option<Run> {
        while self.runs.len() > 1 && self.runs[0].left() == 0 {
            self.runs.pop_front();
        }
        let given = if self.is_valid(now) { self.runs[0].split_off(count)? } else { return None };
        self.pace.0 += given.left();
        Some(given)
    }

    pub(super) fn values_left(&self) -> u64 {
        self.runs.iter().map(Run::left).sum()
    }

    /// The value before the rest of the last run. In an ordered lease, that is the last one given.
    pub(super) fn position(&self) -> i64 {
        self.runs.back().expect("a lease has a run").given()
    }

    /// Stops the lease. Returns the record that replaces `left` to put the rest back.
    pub(super) fn stop(&mut self) -> Record {
        self.is_stopped = true;
        self.left.with(Counter {
            last: self.position(),
            until: self.others_until,
            ..self.left.stored.counter
        })
    }

    /// `true` if half of the values are gone, or the end is near.
    pub(super) fn is_due(&self, now: Moment) -> bool {
        let (left, soon) =
            (self.values_left(), now.latest + meridian_types::Duration::from(RENEW_BEFORE + self.reach));
        self.is_steady && (left < self.pace.0 || soon >= self.end.latest)
    }

    /// The number of values that the next lease should have: twice those that it will give at the present pace.
    pub(super) fn next_range(&self) -> u64 {
        let (given, since) = self.pace;
        let paced =
            u128::from(given) * 2 * (LEASE + self.reach).as_micros() / since.elapsed().as_micros().max(1);
        if given >= HELD_MIN.get() {
            HELD_MIN.note_crossing();
        }
        let most = RANGE_MAX.cap(given.saturating_mul(GROWTH_MAX));
        u64::try_from(paced).map_or(most, |paced| paced.min(most)).max(self.terms.least_range())
    }

    /// Continues with a renewal, whose values follow those that are left.
    pub(super) fn extend(&mut self, mut renewal: Lease) {
        let (last, next) = (self.runs.back_mut().expect("a lease has a run"), renewal.runs[0]);
        match last.followed_by(next) {
            Some(joined) => *last = joined,
            None => {
                assert!(!self.terms.rule.is_ordered, "a holder's range has no gap");
                self.runs.push_back(next);
            }
        }
        renewal.runs = std::mem::take(&mut self.runs);
        *self = renewal;
    }
}

/// Counts a holder's recent calls, to find a node that makes nearly all of them.
#[derive(Default)]
pub(super) struct Tally {
    /// The first remote caller, and the time of its call.
    candidate: Option<(NodeId, Instant)>,
    of_candidate: u64,
    of_others: u64,
}

impl Tally {
    pub(super) fn note_local(&mut self) {
        self.of_others += 1;
    }

    /// Counts remote calls. Returns `true` if their node should hold the lease, because it makes nine tenths of all
    /// calls, or every call if it is `outranked`.
    pub(super) fn note_remote(&mut self, from: NodeId, calls: u64, outranked: impl FnOnce() -> bool) -> bool {
        if self.candidate.is_none() {
            self.of_others = 0;
        }
        let (candidate, since) = *self.candidate.get_or_insert_with(|| (from, Instant::now()));
        *(if from == candidate { &mut self.of_candidate } else { &mut self.of_others }) += calls;
        if self.of_candidate + self.of_others < TALLY.0 || since.elapsed() < TALLY.1 {
            return false;
        }
        let Tally { of_candidate, of_others, .. } = std::mem::take(self);
        from == candidate && of_candidate >= 9 * of_others && (of_others == 0 || !outranked())
    }
}
