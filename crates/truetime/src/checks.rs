//! The source's time is checked against all that the node knows, before any reader sees it (docs/decisions/0122).
//!
//! ```text
//!   the masters' time --> no large jump? --> not below the node's past? --> accepted by the peers? --> readers
//! ```

use meridian_types::{Duration, NodeId, Timestamp, TtInterval, limits};

use crate::jumps::{Jumps, Refusal};
use crate::line::{Line, Offset};
use crate::peers::{ClockReport, Peers, Tally};
use crate::planted::Planted;
use crate::{ClockConfig, ClockSnapshot, Mono, Unsure, majority};

/// A commit timestamp lies within its leader's lease (I-5), so it may be this far in the future by design.
const COMMIT_LEAD_MAX: Duration = limits::LEASE;

/// The part of a clock that outlives its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockMemory {
    /// A time that has passed, as the clock and its peers agreed.
    pub past: Timestamp,
    /// The jump that the clock refuses.
    pub refusal: Option<Refusal>,
}

/// Invariant: `earliest` of `served` is at or above [`Checks::floor`] as it was when `served` was last `None`.
pub(crate) struct Checks {
    /// The snapshot for readers.
    pub(crate) served: Option<ClockSnapshot>,
    /// Why the source's time is not served, if it has one.
    pub(crate) objection: Option<Unsure>,
    pub(crate) jumps: Jumps,
    pub(crate) peers: Peers,
    past: Timestamp,
    /// The greatest timestamp of a commit that the replicas had when they were loaded.
    committed: Timestamp,
    /// The greatest `earliest` of the snapshots that were withdrawn.
    used: Timestamp,
    /// The peers have let the present time pass. A step of the source ends that.
    is_admitted: bool,
    /// Since when the clock waits for its peers.
    waits_since: Option<Mono>,
}

impl Checks {
    pub(crate) fn new(memory: ClockMemory, peers: Peers, config: &ClockConfig) -> Checks {
        let past = if config.has(Planted::PastForgotten) { Timestamp::ZERO } else { memory.past };
        let refusal =
            memory.refusal.filter(|_| !config.follows_jumps && !config.has(Planted::RefusalForgotten));
        Checks {
            served: None,
            objection: None,
            jumps: refusal.map_or(Jumps::Unknown, Jumps::Inherited),
            peers,
            past,
            committed: Timestamp::ZERO,
            used: Timestamp::ZERO,
            is_admitted: false,
            waits_since: None,
        }
    }

    pub(crate) fn memory(&self, mono: Mono) -> ClockMemory {
        ClockMemory { past: self.past, refusal: self.jumps.refusal(mono) }
    }

    /// The floor that the node's next process would have too.
    pub(crate) fn lasting_floor(&self) -> Timestamp {
        self.past.max(self.committed)
    }

    /// No time below this is served.
    pub(crate) fn floor(&self) -> Timestamp {
        self.lasting_floor().max(self.used)
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    pub(crate) fn note_commit(&mut self, at: Timestamp, config: &ClockConfig) {
        if config.has(Planted::CommitsForgotten) {
            return;
        }
        let lead = if config.has(Planted::FutureCommitBelieved) { Duration::ZERO } else { COMMIT_LEAD_MAX };
        self.committed = self.committed.max(at);
        self.past = self.past.max(at.saturating_sub(lead));
    }

    /// Takes in an agreement of the masters, also one that is not steady yet.
    pub(crate) fn see(&mut self, agreed: TtInterval, mono: Mono, config: &ClockConfig) {
        if self.jumps.expected(mono).is_some_and(|expected| !Offset::of(agreed, expected).is_zero()) {
            self.is_admitted = false;
        }
        if config.has(Planted::RefusalKept) && self.jumps.refusal(mono).is_some() {
            return;
        }
        self.jumps.see(agreed, mono);
        if config.follows_jumps || config.has(Planted::JumpFollowed) {
            self.accept(mono);
        }
    }

    /// Ends a refusal. Peers that are gone cannot follow the jump, so their reports no longer count.
    pub(crate) fn accept(&mut self, mono: Mono) {
        if self.jumps.refusal(mono).is_some() {
            self.jumps = Jumps::Unknown;
            self.peers.forget(mono);
        }
    }

    /// The oscillator stopped counting at `from`, for an unknown time.
    pub(crate) fn note_break(&mut self, from: Mono, mono: Mono, config: &ClockConfig) {
        self.withdraw(from);
        if !config.has(Planted::BreakRefused) {
            self.jumps = self.jumps.refusal(from).map_or(Jumps::Unknown, Jumps::Inherited);
        }
        self.peers.forget(mono);
        self.is_admitted = false;
    }

    /// Decides whether readers get `source`.
    pub(crate) fn judge(&mut self, source: Option<ClockSnapshot>, mono: Mono, config: &ClockConfig) {
        let Some(now) = source.and_then(|source| source.now(mono)) else {
            (self.objection, self.waits_since) = (None, None);
            return self.withdraw(mono);
        };
        let passed = self.served.map(|served| served.earliest_at(mono.min(served.valid_until)));
        if passed.is_some_and(|passed| passed > now.latest()) {
            self.withdraw(mono);
        }
        let tally = self.peers.tally(now, mono);
        self.objection = self.object(now, tally, mono, config);
        if self.objection.is_some() {
            return self.withdraw(mono);
        }
        let latest = self.peers.cover(now, mono);
        let floor = passed.filter(|passed| *passed > now.earliest()).unwrap_or_default();
        self.served = source.map(|source| match latest > now.latest() {
            true => ClockSnapshot { latest_mono: mono, latest, floor, ..source },
            false => ClockSnapshot { floor, ..source },
        });
        self.jumps = Jumps::Following(Line { mono, time: now });
        // A time that only silence has admitted may be far ahead, and would keep the node out after its correction.
        if tally.is_some_and(Tally::confirms) || config.has(Planted::PastUnconfirmed) {
            self.past = self.past.max(now.earliest());
        }
    }

    fn object(
        &mut self,
        now: TtInterval,
        tally: Option<Tally>,
        mono: Mono,
        config: &ClockConfig,
    ) -> Option<Unsure> {
        if let Some(by) = self.jumps.refused(mono) {
            let needed =
                |tally: Tally| if config.has(Planted::OnePeerVouches) { 1 } else { majority(tally.referees) };
            let is_vouched_for = tally.is_some_and(|tally| tally.sure_agreeing >= needed(tally));
            if !is_vouched_for || config.has(Planted::VouchingIgnored) {
                return Some(Unsure::Jumped { by });
            }
            self.jumps = Jumps::Unknown;
        }
        if self.served.is_none() && now.earliest() < self.floor() {
            let by = Offset::of(now, TtInterval::new(self.floor(), Timestamp::MAX));
            let is_only_in_memory = now.earliest() >= self.lasting_floor();
            return Some(if by.size() <= COMMIT_LEAD_MAX {
                Unsure::Comparing
            } else if is_only_in_memory && tally.is_some_and(Tally::confirms) {
                Unsure::NeedsRestart { by }
            } else {
                Unsure::BehindPast { by }
            });
        }
        let Some(tally) = tally else { return Some(Unsure::Comparing) };
        if config.has(Planted::PeersIgnored) {
            return None;
        }
        if tally.dismisses(config) {
            self.is_admitted = false;
            return Some(Unsure::Contradicted);
        }
        // A new node with a source of UTC may have joined a cluster that keeps its own time, or is changing to it.
        let missed = self.peers.latest_set.saturating_sub(self.peers.set);
        if self.peers.set == 0 && missed > u64::from(self.is_admitted) {
            return Some(Unsure::Comparing);
        }
        if !self.is_admitted && !tally.confirms() {
            let waited = mono.since(*self.waits_since.get_or_insert(mono));
            if waited < config.peer_patience && !config.has(Planted::PeersNotAwaited) {
                return Some(Unsure::Comparing);
            }
            if tally.contradicting > tally.agreeing {
                return Some(Unsure::Contradicted);
            }
        }
        (self.is_admitted, self.waits_since) = (true, None);
        None
    }

    fn withdraw(&mut self, mono: Mono) {
        if let Some(served) = self.served.take() {
            self.used = self.used.max(served.earliest_at(mono.min(served.valid_until)));
        }
    }

    /// `source` is the masters' steady time. The node believes it unless it has evidence of its own against it.
    pub(crate) fn report(&mut self, to: NodeId, source: Option<TtInterval>, mono: Mono) -> ClockReport {
        let since_past = TtInterval::new(self.past, Timestamp::MAX);
        let time = match source.filter(|_| self.jumps.refusal(mono).is_none()) {
            Some(source) if source.latest() >= self.past => source,
            _ => self.jumps.expected(mono).unwrap_or(since_past),
        };
        self.peers.report(to, time, source.is_some() && self.served.is_some(), mono)
    }
}
