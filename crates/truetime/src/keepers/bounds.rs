//! What a node knows of the keepers' clocks, and what follows for a majority of them.

use meridian_types::{Duration, Timestamp, TtInterval, limits};

use super::planted::{Bug, Bugs};
use super::{PROMISE, RATE_BOUND_PPM};
use crate::{Mono, drift_allowance};

/// Older answers are used only where no majority has newer ones. So a reading does not end with a dead keeper's promise.
pub(super) const FRESH: Duration = Duration::from_secs(1);

/// A clock showed `time` between the sending of a poll and the receipt of its answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) sent: Mono,
    pub(super) received: Mono,
    pub(super) time: Timestamp,
}

impl Seen {
    /// The clock at `mono`, if it has kept its rate.
    fn at(&self, mono: Mono, bugs: Bugs) -> TtInterval {
        let ppm = bugs.rate_bound_ppm();
        let (least, most) = (mono.since(self.received), mono.since(self.sent));
        let most = if bugs.has(Bug::NoRoundTrip) { least } else { most };
        let earliest = self.time + least.saturating_sub(drift_allowance(least, ppm));
        TtInterval::new(earliest, self.time + most + drift_allowance(most, ppm))
    }

    /// A late answer, as after a keeper's pause, is too wide for a reading, and would displace promises that still hold.
    pub(super) fn is_late(&self, bugs: Bugs) -> bool {
        self.received.since(self.begin(bugs)) >= limits::EPSILON_MAX + limits::EPSILON_MAX
    }

    /// The moment from which its promise is counted.
    fn begin(&self, bugs: Bugs) -> Mono {
        if bugs.has(Bug::PromiseFromReceipt) { self.received } else { self.sent }
    }
}

/// The recent answers about one clock that still add something, oldest first.
#[derive(Default, Debug)]
pub(super) struct Series(Vec<Seen>);

impl Series {
    pub(super) fn add(&mut self, seen: Seen, bugs: Bugs) {
        if self.last().is_some_and(|last| last.sent > seen.sent) {
            return;
        }
        let new = seen.at(seen.received, bugs);
        self.0.retain(|old| {
            let known = old.at(seen.received, bugs);
            let is_better = known.earliest() > new.earliest() || known.latest() < new.latest();
            // An answer that the new one contradicts is from before a jump.
            let fits = known.earliest() <= new.latest() && new.earliest() <= known.latest();
            is_better && fits && seen.received.since(old.sent) < FRESH
        });
        self.0.push(seen);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn last(&self) -> Option<&Seen> {
        self.0.last()
    }

    /// The clock at `mono`, by the answers whose promises are counted from `since` or later.
    pub(super) fn at(&self, mono: Mono, since: Mono, bugs: Bugs) -> Option<TtInterval> {
        let each = self.0.iter().filter(|seen| seen.begin(bugs) >= since).map(|seen| seen.at(mono, bugs));
        each.reduce(|a, b| {
            let latest = a.latest().min(b.latest());
            TtInterval::new(a.earliest().max(b.earliest()).min(latest), latest)
        })
    }
}

/// The clocks of some keepers at one moment.
pub(super) struct Clocks {
    pub(super) each: Vec<TtInterval>,
    needed: usize,
    /// No promise among them ends before this.
    pub(super) valid_until: Mono,
}

impl Clocks {
    /// `None` unless `needed` of the series have an answer that is younger than a promise.
    pub(super) fn of<'a>(
        series: impl Iterator<Item = &'a Series> + Clone,
        needed: usize,
        mono: Mono,
        bugs: Bugs,
    ) -> Option<Clocks> {
        let mut begins: Vec<Mono> = series.clone().filter_map(|s| Some(s.last()?.begin(bugs))).collect();
        begins.sort_unstable_by(|a, b| b.cmp(a));
        let fresh = Mono::from_nanos(mono.as_nanos().saturating_sub(FRESH.as_nanos()));
        let since = fresh.min(*begins.get(needed - 1)?);
        let valid_until = since.plus(PROMISE);
        let each = series.filter_map(|s| s.at(mono, since, bugs)).collect();
        (mono <= valid_until).then_some(Clocks { each, needed, valid_until })
    }

    fn sorted(&self, bound: fn(TtInterval) -> Timestamp) -> Vec<Timestamp> {
        let mut times: Vec<Timestamp> = self.each.iter().copied().map(bound).collect();
        times.sort_unstable();
        times
    }

    /// The greatest time that a majority has passed, by this bound of each clock.
    pub(super) fn passed(&self, bound: fn(TtInterval) -> Timestamp) -> Timestamp {
        self.sorted(bound)[self.each.len() - self.needed]
    }

    /// The least time that a majority has not passed, by this bound of each clock.
    pub(super) fn not_passed(&self, bound: fn(TtInterval) -> Timestamp) -> Timestamp {
        self.sorted(bound)[self.needed - 1]
    }

    /// Two majorities meet, so no later reading has a `latest` below this one's `earliest` (T-1).
    pub(super) fn reading(&self) -> TtInterval {
        let latest = self.not_passed(TtInterval::latest);
        TtInterval::new(self.passed(TtInterval::earliest).min(latest), latest)
    }
}

impl Bugs {
    pub(super) fn rate_bound_ppm(self) -> u64 {
        RATE_BOUND_PPM - if self.has(Bug::NoSlew) { super::SLEW_MAX_PPM } else { 0 }
    }
}
