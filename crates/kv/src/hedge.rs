//! Hedged reads: a slow read is also sent to a second replica, and the first answer wins.
//!
//! Tail latency comes mostly from replicas that are briefly slow. A snapshot read is hedged once it takes longer than
//! the 95th percentile for its kind and replica. The hedge goes to the quickest other replica that can serve it, and
//! the losing request is cancelled (Dean and Barroso, "The Tail at Scale", 2013).
//!
//! ```text
//!   asked --answer at once (this node)--------------------------> answer, nothing is counted
//!     |
//!     +--answer within p95------------------------------------> answer, counted
//!     +--p95 has passed, budget--> second replica asked
//!                                      +--first answers---------> answer; the second is slower than that
//!                                      +--second answers--------> answer; the first is slower than that
//! ```
//! *Budget.* Each read earns a fraction of a hedge ([`BUDGET_PER_READ`]), which caps the extra load. Hedging therefore
//! cannot hide a replica that is always slow; [`Hedging::nearest`] avoids it instead, by median latency. An unknown or
//! old median is measured by an immediate hedge, within the same budget. Old medians decay, so that a replica that has
//! recovered is tried again.
//!
//! Which replica answers changes nothing about what is read: the timestamp is the same (I-8).
//!
//! This module only keeps statistics and decides. It does no I/O, and takes the time as an argument.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use meridian_tuning::{shortcut, tunable};
use meridian_types::{NodeId, ReadMostly};
use parking_lot::Mutex;
use tokio::time::Instant;

shortcut! {
    /// A slow read is sent to a second replica.
    const HEDGES;
}

tunable! {
    /// Budget earned per read, in thousandths of a hedge: at most 2% of reads are hedged.
    const BUDGET_PER_READ: u32 = 20, eager = HEDGE;
}

/// The cost of one hedge.
const HEDGE: u32 = 1_000;
/// Cap on the budget. It allows a short burst of hedges when a replica stalls.
const BUDGET_MAX: u32 = 10 * HEDGE;

/// The hedge delay for a replica without latency samples.
const DELAY_AT_FIRST: Duration = Duration::from_millis(50);

tunable! {
    /// A release has no bound on the wait before a hedge.
    const DELAY_MAX: Duration = Duration::MAX, eager = Duration::ZERO;
}

/// The resolution of the timers.
const DELAY_MIN: Duration = Duration::from_millis(1);

/// A replica that is this many times quicker, and by [`CLEAR_LEAD`], is asked instead of the usual one.
const CLEARLY_QUICKER: u32 = 2;
/// See [`CLEARLY_QUICKER`].
const CLEAR_LEAD: Duration = Duration::from_millis(1);
/// Age at which a latency is measured again; also the half-life of a median.
const OLD: Duration = Duration::from_secs(10);

/// A leader that takes longer than this to answer is in another region.
pub(crate) const FAR: Duration = Duration::from_millis(5);

/// Points and scans take different times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    /// Single keys.
    Points,
    /// A page of a span.
    Scan,
    /// A fragment of a query, over many pages.
    Fragment,
}

/// Latency estimates for one kind of read at one node.
#[derive(Clone, Copy, Debug)]
struct Latency {
    median: Duration,
    p95: Duration,
    seen: Instant,
}

/// Moves an estimate of a quantile by one sample. In balance, the steps up and down cancel out: a share `1 - quantile`
/// of the samples is above.
fn step(estimate: Duration, sample: Duration, quantile: f64, gain: f64) -> Duration {
    let factor = if sample > estimate { 1.0 + gain * quantile } else { 1.0 - gain * (1.0 - quantile) };
    estimate.mul_f64(factor).max(Duration::from_micros(1))
}

impl Latency {
    fn of(sample: Duration, now: Instant) -> Self {
        Latency { median: sample, p95: sample, seen: now }
    }

    fn add(&mut self, sample: Duration, now: Instant) {
        self.median = step(self.faded(now), sample, 0.5, 0.4);
        self.p95 = step(self.p95, sample, 0.95, 0.1);
        self.seen = now;
    }

    /// The median, halved for each [`OLD`] since the last sample.
    fn faded(&self, now: Instant) -> Duration {
        let halvings = now.saturating_duration_since(self.seen).as_secs() / OLD.as_secs();
        self.median / 2u32.saturating_pow(u32::try_from(halvings).unwrap_or(u32::MAX))
    }
}

/// The target and the delay of a hedge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Hedge {
    pub(crate) node: NodeId,
    pub(crate) after: Duration,
}

/// Latencies of other replicas, and the budget of hedges, of one gateway.
///
/// Invariant: hedges that were granted are at most reads x [`BUDGET_PER_READ`] / [`HEDGE`].
#[derive(Debug, Default)]
pub(crate) struct Hedging {
    latencies: ReadMostly<BTreeMap<(NodeId, Kind), Mutex<Latency>>>,
    budget: AtomicU32,
    sent: AtomicU64,
    won: AtomicU64,
}

impl Hedging {
    /// The replica to ask first: `usual`, unless one of `others` is clearly quicker.
    pub(crate) fn nearest(
        &self,
        kind: Kind,
        usual: NodeId,
        others: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> NodeId {
        let median = |node| self.latency(node, kind).map(|l| l.faded(now));
        let Some(usually) = median(usual) else { return usual };
        let quickest = others.filter_map(|node| median(node).map(|m| (m, node))).min();
        match quickest {
            Some((m, node)) if usually > m * CLEARLY_QUICKER && usually > m + CLEAR_LEAD => node,
            _ => usual,
        }
    }

    /// True if the leader is so far away that closing a timestamp once is better than sending it each read.
    pub(crate) fn is_far(&self, leader: NodeId, now: Instant) -> bool {
        self.latency(leader, Kind::Points).is_some_and(|l| l.faded(now) > FAR)
    }

    /// Plans the hedge for a read that is pending at `first`, and credits the budget. `None` if `others` is empty.
    pub(crate) fn plan(
        &self,
        kind: Kind,
        first: NodeId,
        others: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> Option<Hedge> {
        // A full budget is only read, so that cores do not take turns at it.
        let earn =
            |budget: u32| (budget < BUDGET_MAX).then(|| (budget + BUDGET_PER_READ.get()).min(BUDGET_MAX));
        let _full = self.budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, earn);
        let known = |node: &NodeId| self.latency(*node, kind);
        let is_fresh = |l: &Latency| now.saturating_duration_since(l.seen) < OLD;
        // Nodes without a fresh estimate sort first, so that they get measured.
        let second = others.min_by_key(|node| known(node).filter(is_fresh).map(|l| l.median))?;
        let after = match (known(&second), known(&first)) {
            (Some(latency), Some(first)) if is_fresh(&latency) => first.p95.max(DELAY_MIN),
            (_, Some(_)) => Duration::ZERO,
            (_, None) => DELAY_AT_FIRST,
        };
        HEDGES.is_allowed().then(|| Hedge { node: second, after: DELAY_MAX.cap(after) })
    }

    /// The time after which a read at `node` is unusually slow; `None` before the first sample.
    pub(crate) fn p95(&self, kind: Kind, node: NodeId) -> Option<Duration> {
        self.latency(node, kind).map(|latency| latency.p95.max(DELAY_MIN))
    }

    /// Takes a hedge from the budget, if there is one.
    pub(crate) fn take(&self) -> bool {
        let spend = |budget: u32| budget.checked_sub(HEDGE);
        let is_granted = self.budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok();
        if is_granted {
            BUDGET_PER_READ.note_crossing();
            self.sent.fetch_add(1, Ordering::Relaxed);
        }
        is_granted
    }

    /// Counts a hedge that answered before the original read.
    pub(crate) fn note_won(&self) {
        self.won.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a latency sample. For the loser of a hedged read, `took` is a lower bound.
    pub(crate) fn note(&self, kind: Kind, node: NodeId, took: Duration, now: Instant) {
        if let Some(latency) = self.latencies.read().get(&(node, kind)) {
            return latency.lock().add(took, now);
        }
        self.latencies.write().insert((node, kind), Mutex::new(Latency::of(took, now)));
    }

    fn latency(&self, node: NodeId, kind: Kind) -> Option<Latency> {
        self.latencies.read().get(&(node, kind)).map(|latency| *latency.lock())
    }

    /// Hedges sent, and those that were answered first.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.won.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn node(n: u32) -> NodeId {
        NodeId::new(n)
    }

    fn learn(hedging: &Hedging, n: u32, took: Duration, now: Instant) {
        for _ in 0..200 {
            hedging.note(Kind::Points, node(n), took, now);
        }
    }

    fn plan(hedging: &Hedging, first: u32, others: &[u32], now: Instant) -> Option<Hedge> {
        hedging.plan(Kind::Points, node(first), others.iter().copied().map(node), now)
    }

    #[test]
    fn estimates_find_the_quantiles_of_what_comes() {
        let now = Instant::now();
        let mut latency = Latency::of(MS * 500, now);
        let mut rng = meridian_types::SeededRng::new(7);
        let (mut medians, mut p95s) = (0.0, 0.0);
        for i in 0..20_000 {
            // Uniform from 0 to 100 ms.
            latency.add(Duration::from_micros(rng.below(100_000)), now);
            if i >= 10_000 {
                medians += latency.median.as_secs_f64() / 10.0;
                p95s += latency.p95.as_secs_f64() / 10.0;
            }
        }
        assert!((40.0..60.0).contains(&medians), "{medians} ms");
        assert!((85.0..103.0).contains(&p95s), "{p95s} ms");
    }

    #[test]
    fn a_read_waits_for_the_95th_percentile_of_its_replica_and_goes_to_the_quickest_other() {
        let (hedging, now) = (Hedging::default(), Instant::now());
        learn(&hedging, 1, 20 * MS, now);
        learn(&hedging, 2, 9 * MS, now);
        learn(&hedging, 3, 5 * MS, now);
        let hedge = plan(&hedging, 1, &[2, 3], now).unwrap();
        assert_eq!(hedge.node, node(3));
        assert!((18 * MS..22 * MS).contains(&hedge.after), "{hedge:?}");
        assert_eq!(plan(&hedging, 1, &[], now), None, "nobody else can answer");
    }

    #[test]
    fn unknown_and_forgotten_replicas_are_learned_by_hedging_at_once() {
        let (hedging, now) = (Hedging::default(), Instant::now());
        assert_eq!(plan(&hedging, 1, &[2], now), Some(Hedge { node: node(2), after: DELAY_AT_FIRST }));
        learn(&hedging, 1, 20 * MS, now);
        learn(&hedging, 2, 9 * MS, now);
        assert_eq!(plan(&hedging, 1, &[2, 3], now), Some(Hedge { node: node(3), after: Duration::ZERO }));
        assert!(plan(&hedging, 1, &[2], now).unwrap().after > Duration::ZERO);
        let later = now + OLD;
        assert_eq!(plan(&hedging, 1, &[2], later), Some(Hedge { node: node(2), after: Duration::ZERO }));
    }

    #[test]
    fn hedges_are_two_of_a_hundred_reads() {
        let (hedging, now) = (Hedging::default(), Instant::now());
        assert!(!hedging.take(), "nothing is saved up yet");
        let mut granted = 0;
        for _ in 0..10_000 {
            plan(&hedging, 1, &[2], now);
            granted += u32::from(hedging.take());
        }
        assert_eq!(granted, 200);
        for _ in 0..10_000 {
            plan(&hedging, 1, &[2], now);
        }
        let at_once = std::iter::repeat_with(|| hedging.take()).take_while(|granted| *granted).count();
        assert_eq!(at_once, 10, "so many are saved up");
        assert_eq!(hedging.counts().0, 210);
    }

    #[test]
    fn a_replica_that_is_slow_all_the_time_is_avoided_until_it_is_forgotten() {
        let (hedging, now) = (Hedging::default(), Instant::now());
        let nearest = |now| hedging.nearest(Kind::Points, node(1), [node(2), node(3)].into_iter(), now);
        assert_eq!(nearest(now), node(1), "nothing is known");
        learn(&hedging, 2, 5 * MS, now);
        assert_eq!(nearest(now), node(1), "nothing is known of the usual one");
        learn(&hedging, 1, 8 * MS, now);
        assert_eq!(nearest(now), node(1), "not by so much");
        learn(&hedging, 1, 40 * MS, now);
        assert_eq!(nearest(now), node(2));
        // Meanwhile only the other one is asked.
        let later = now + 4 * OLD;
        learn(&hedging, 2, 5 * MS, later);
        assert_eq!(nearest(later), node(1), "it may have recovered");
        for _ in 0..10 {
            hedging.note(Kind::Points, node(1), 40 * MS, later);
        }
        assert_eq!(nearest(later), node(2), "it has not");
    }
}
