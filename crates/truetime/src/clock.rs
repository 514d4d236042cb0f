//! The clock that time masters keep right, or the cluster's keepers.

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;

use meridian_types::{Duration, NodeId, Timestamp, TtInterval, limits};

use crate::checks::{Checks, ClockMemory};
use crate::jumps::Jumps;
use crate::keepers::RATE_BOUND_PPM;
use crate::peers::{ClockReport, Peers};
use crate::planted::Planted;
use crate::status::{ClockStatus, MasterStatus, Unsure};
use crate::{
    Agreement, ClockSnapshot, ClusterTime, Disagreement, KeeperMemory, KeepersConfig, MasterId, Moment, Mono,
    Sample, Skip, Source, SourceSet, agree, drift_allowance, majority,
};

/// Agreements that are remembered to find out about drift.
const HISTORY_MAX: usize = 64;

/// Covers the nodes of a cluster that start one after the other.
const PEER_PATIENCE: Duration = Duration::from_secs(5);

/// How a clock is set up. [`ClockConfig::new`] derives everything from the poll interval.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockConfig {
    /// The time masters. A node without any needs a cluster that keeps its own time.
    pub masters: Vec<MasterId>,
    /// The drift that the oscillator is assumed not to exceed.
    pub drift_ppm: u64,
    /// Above it the clock is unsure.
    pub epsilon_max: Duration,
    /// A sample younger than this is kept where a fresh one would be wider (a slow round trip).
    pub sample_reuse: Duration,
    /// A master whose sample is older than this does not count.
    pub sample_max_age: Duration,
    /// Without agreement for this long the clock is unsure.
    pub agreement_timeout: Duration,
    /// Agreements are compared over this time to find out about drift.
    pub drift_window: Duration,
    /// After a contradiction agreements must be consistent for this long.
    pub recovery_time: Duration,
    /// A jump of any size is followed without an operator.
    pub follows_jumps: bool,
    /// The masters count only while the cluster's source is UTC.
    pub is_inherited: bool,
    /// A clock that its peers have not confirmed waits this long for the silent ones.
    pub peer_patience: Duration,
    /// The bug that the simulation must find.
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<crate::Planted>,
}

impl ClockConfig {
    /// The defaults for masters that are polled once in `poll_interval`.
    pub fn new(masters: Vec<MasterId>, poll_interval: Duration) -> Self {
        let polls = |n: u64| Duration::from_nanos(poll_interval.as_nanos().saturating_mul(n));
        ClockConfig {
            masters,
            drift_ppm: limits::DRIFT_BOUND_PPM,
            epsilon_max: limits::EPSILON_MAX,
            sample_reuse: polls(3),
            sample_max_age: polls(5),
            agreement_timeout: polls(10),
            drift_window: polls(60),
            recovery_time: polls(10),
            follows_jumps: false,
            is_inherited: false,
            peer_patience: PEER_PATIENCE,
            #[cfg(feature = "planted-bugs")]
            planted: None,
        }
    }
}

/// What happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClockInput {
    /// A master answered.
    PollResult {
        /// Which.
        master: MasterId,
        /// What.
        sample: Sample,
    },
    /// A master did not answer.
    PollFailed {
        /// Which.
        master: MasterId,
    },
    /// The oscillator skipped ahead ([`crate::Continuity`]): what was known before does not hold any more.
    Skipped(Skip),
    /// The node opens its folder, and has not used the clock yet. The clock is unsure until it knows its referees.
    Opened {
        /// As the node's last process left it.
        memory: ClockMemory,
        /// A random number.
        salt: u64,
    },
    /// A replica of the node holds a commit with this timestamp.
    Committed(Timestamp),
    /// The peers with which the clock is compared.
    Referees(Vec<NodeId>),
    /// A beat has come.
    Heard {
        /// Its sender.
        from: NodeId,
        /// `None` from an older release.
        report: Option<ClockReport>,
    },
    /// An operator says that the source is right.
    Accepted,
    /// Follows [`DisciplinedClock::with_cluster`].
    Kept,
}

/// What operators should hear of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockEvent {
    /// The clock answers again.
    Sure,
    /// The clock answers no more: no leases and no timestamps are taken.
    Unsure(Unsure),
    /// A master disagrees with the majority.
    Rejected(MasterId),
    /// It agrees again.
    Accepted(MasterId),
}

/// What a step leads to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockOutput {
    /// To be published before anything else; `None` while unsure.
    pub snapshot: Option<ClockSnapshot>,
    /// To be logged.
    pub events: Vec<ClockEvent>,
}

#[derive(Default)]
struct Master {
    sample: Option<Sample>,
    rejected: bool,
    failures: u64,
}

/// The clock's state machine.
///
/// Invariants: while sure, the snapshot's bounds hold absolute time (I-1) provided at most `(n - 1) / 2` masters lie and
/// the oscillator keeps its bound; a snapshot's `earliest` at any moment is at or above that of all earlier snapshots
/// at that moment; steps come in order of `mono`.
pub struct DisciplinedClock {
    config: ClockConfig,
    masters: BTreeMap<MasterId, Master>,
    /// The masters' time. Readers get it once it has passed the checks.
    snapshot: Option<ClockSnapshot>,
    cluster: ClusterTime,
    checks: Checks,
    /// The last `earliest` of a step, and its moment.
    last_served: Option<(Timestamp, Mono)>,
    /// Half the width and the moment of the agreement that the snapshot is from.
    sampled: (Duration, Mono),
    history: VecDeque<(Mono, TtInterval)>,
    /// When agreements last contradicted each other, until they have been consistent for a while.
    drifting: Option<Mono>,
    drift_faults: u64,
    disagreement: Disagreement,
    /// No majority has agreed since the oscillator skipped.
    skipped: bool,
    /// The state that the last event told of.
    told: Option<Unsure>,
    last_step: Mono,
}

impl DisciplinedClock {
    /// A clock that has heard nothing yet.
    ///
    /// # Panics
    /// When a master is named twice.
    pub fn new(config: ClockConfig) -> Self {
        let masters: BTreeMap<_, _> = config.masters.iter().map(|id| (*id, Master::default())).collect();
        assert!(masters.len() == config.masters.len(), "a time master is named twice");
        let disagreement = Disagreement { reporting: 0, agreeing: 0, needed: majority(masters.len()) };
        DisciplinedClock {
            checks: Checks::new(ClockMemory::default(), Peers::new(Some(Vec::new()), 0), &config),
            cluster: ClusterTime::new(KeepersConfig::default(), SourceSet::default(), None, Mono::default()),
            config,
            masters,
            snapshot: None,
            last_served: None,
            sampled: (Duration::ZERO, Mono::default()),
            history: VecDeque::new(),
            drifting: None,
            drift_faults: 0,
            disagreement,
            skipped: false,
            told: Some(Unsure::Starting(disagreement)),
            last_step: Mono::default(),
        }
    }

    /// Tells the clock whose it is, and what that node has stored of the cluster's own time.
    pub fn join(
        &mut self,
        node: NodeId,
        salt: u64,
        set: SourceSet,
        memory: Option<KeeperMemory>,
        mono: Mono,
    ) {
        let reads_utc = !self.masters.is_empty() && !self.config.is_inherited;
        let follows_jumps = self.config.follows_jumps;
        let config = KeepersConfig { node, salt, reads_utc, follows_jumps };
        self.cluster = ClusterTime::new(config, set, memory, mono);
    }

    /// Lends out the node's part in the cluster's own time. `system` is the machine's time of day. A step with
    /// [`ClockInput::Kept`] publishes what has changed.
    pub fn with_cluster<T>(
        &mut self,
        system: Timestamp,
        mono: Mono,
        work: impl FnOnce(&mut ClusterTime, &Moment) -> T,
    ) -> T {
        let used = self.now(mono).map_or(Timestamp::ZERO, TtInterval::earliest);
        let utc = self.snapshot.filter(|_| self.checks.jumps.refusal(mono).is_none());
        work(&mut self.cluster, &Moment { mono, system, utc, past: self.checks.floor().max(used) })
    }

    /// The node's part in the cluster's own time.
    pub fn cluster(&self) -> &ClusterTime {
        &self.cluster
    }

    /// Takes in what happened; `mono` is the oscillator's reading now.
    ///
    /// # Panics
    /// When steps are out of order, or a master is not one of the configuration.
    pub fn step(&mut self, input: ClockInput, mono: Mono) -> ClockOutput {
        assert!(mono >= self.last_step, "the oscillator went back");
        self.last_step = mono;
        let mut events = Vec::new();
        match input {
            ClockInput::PollResult { master, sample } if sample.is_well_formed() => {
                assert!(sample.received_mono <= mono, "a sample comes from the future");
                self.take_sample(master, sample);
                self.reconsider(mono, &mut events);
            }
            ClockInput::PollResult { master, .. } | ClockInput::PollFailed { master } => {
                self.master(master).failures += 1;
                self.reconsider(mono, &mut events);
            }
            ClockInput::Skipped(skip) => {
                self.forget(skip, mono);
                self.reconsider(mono, &mut events);
            }
            ClockInput::Opened { memory, salt } => {
                self.checks = Checks::new(memory, Peers::new(None, salt), &self.config);
                self.told = Some(Unsure::Comparing);
            }
            ClockInput::Committed(at) => self.checks.note_commit(at, &self.config),
            ClockInput::Referees(referees) => self.checks.peers.referees = Some(referees),
            ClockInput::Heard { from, report } => {
                self.cluster.hear_of(from, report.map_or(0, |report| report.set));
                self.checks.peers.hear(from, report, mono, &self.config);
            }
            ClockInput::Accepted => self.checks.accept(mono),
            ClockInput::Kept => {}
        }
        let set = self.cluster.set();
        self.checks.peers.set = set.number;
        self.checks.peers.drift_ppm =
            if set.has_keepers() { RATE_BOUND_PPM } else { limits::DRIFT_BOUND_PPM };
        self.checks.judge(self.combined(mono), mono, &self.config);
        self.last_served = self.now(mono).map(|now| (now.earliest(), mono)).or(self.last_served);
        // Keepers judge the steps of their system clocks themselves.
        if !self.cluster.uses_utc() {
            self.checks.jumps = Jumps::Unknown;
        }
        let unsure = self.unsure(mono);
        let is_news = match (self.told, unsure) {
            (Some(told), Some(why)) => why.is_conflict() && discriminant(&told) != discriminant(&why),
            (told, unsure) => told.is_some() != unsure.is_some(),
        };
        if is_news {
            self.told = unsure;
            events.push(unsure.map_or(ClockEvent::Sure, ClockEvent::Unsure));
        }
        ClockOutput { snapshot: self.checks.served, events }
    }

    /// Absolute time at `mono`, `None` while unsure.
    pub fn now(&self, mono: Mono) -> Option<TtInterval> {
        self.checks.served?.now(mono)
    }

    /// The last time that was served, carried forward by the oscillator. `None` in a cluster on UTC, where a cut
    /// takes no time away, and after a start or a break.
    pub fn guess(&self, mono: Mono) -> Option<Timestamp> {
        let (time, at) = self.last_served.filter(|_| !self.cluster.set().needs_utc())?;
        Some(time + mono.since(at))
    }

    /// The time by the masters and the keepers, as far as each is in use.
    fn combined(&self, mono: Mono) -> Option<ClockSnapshot> {
        let snapshot = self.cluster.snapshot(self.snapshot, mono)?;
        snapshot.now(mono).filter(|now| now.epsilon() <= self.config.epsilon_max).map(|_| snapshot)
    }

    /// The steady time of the sources, whether or not it passes the checks.
    fn source(&self, mono: Mono) -> Option<TtInterval> {
        self.combined(mono)?.now(mono)
    }

    /// The report for a beat that leaves at or after `mono`.
    pub fn report(&mut self, to: NodeId, mono: Mono) -> ClockReport {
        let source = self.source(mono);
        self.checks.report(to, source, mono)
    }

    /// The peers that should get a report now: those that asked, and the referees if they are due or awaited.
    pub fn addressees(&self, are_referees_due: bool) -> Vec<NodeId> {
        let is_due = are_referees_due || !self.checks.is_admitted();
        let referees = self.checks.peers.referees.iter().flatten().filter(|_| is_due);
        self.checks.peers.owed().chain(referees.copied()).collect()
    }

    /// The state that the node stores for [`ClockInput::Opened`].
    pub fn memory(&self, mono: Mono) -> ClockMemory {
        self.checks.memory(mono)
    }

    /// Gives the clock a bug for the simulation to find, before it is opened.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Planted) {
        self.config.planted = Some(bug);
    }

    /// The clock and its masters at `mono`, which is at or after the last step.
    pub fn status(&self, mono: Mono) -> ClockStatus {
        let (now, source) = (self.now(mono), self.source(mono));
        let epsilon = now.map(TtInterval::epsilon);
        // A reading of the keepers is drawn anew at each answer.
        let has_keepers = self.cluster.set().read().any(|source| *source != Source::Utc);
        let sampled = epsilon.map(|e| if has_keepers { e } else { e.min(self.sampled.0) });
        ClockStatus {
            now,
            unsure: self.unsure(mono),
            epsilon,
            epsilon_sampled: sampled,
            epsilon_drift: epsilon.zip(sampled).map(|(whole, part)| whole.saturating_sub(part)),
            masters: self.masters.iter().map(|(id, m)| self.master_status(*id, m, mono)).collect(),
            drift_faults: self.drift_faults,
            source: self.snapshot.and_then(|utc| utc.now(mono)),
            keepers: self.cluster.status(mono),
            past: self.checks.lasting_floor(),
            jump: self.checks.jumps.refused(mono),
            contradictions: source
                .map(|source| self.checks.peers.contradictions(source, mono, now.is_some()))
                .unwrap_or_default(),
        }
    }

    fn master_status(&self, id: MasterId, master: &Master, mono: Mono) -> MasterStatus {
        let sample = master.sample.filter(|s| self.counts(s, mono));
        MasterStatus {
            id,
            interval: sample.map(|s| s.at(mono, self.config.drift_ppm)),
            round_trip: sample.map(|s| s.round_trip()),
            uncertainty: sample.map(|s| s.master_uncertainty()),
            age: sample.map(|s| mono.since(s.received_mono)),
            rejected: master.rejected,
            failures: master.failures,
        }
    }

    fn unsure(&self, mono: Mono) -> Option<Unsure> {
        let uses_masters = self.cluster.uses_utc() && !self.masters.is_empty();
        if let Some(why) = self.why_no_utc(mono).filter(|_| uses_masters) {
            return Some(why);
        }
        if self.combined(mono).is_some() {
            return self.checks.objection;
        }
        Some(match self.cluster.snapshot(self.snapshot, mono).and_then(|snapshot| snapshot.now(mono)) {
            Some(now) if uses_masters => Unsure::SourcesApart { epsilon: now.epsilon() },
            Some(now) => Unsure::EpsilonTooLarge { epsilon: now.epsilon() },
            None if self.masters.is_empty() && self.cluster.set().needs_utc() => Unsure::NoSource,
            None if self.cluster.status(mono).has_stepped => Unsure::KeepersStepped,
            None => Unsure::NoKeepers,
        })
    }

    fn why_no_utc(&self, mono: Mono) -> Option<Unsure> {
        if let Some(by) = self.checks.jumps.refused(mono) {
            return Some(Unsure::Jumped { by });
        }
        if self.drifting.is_some() {
            return Some(Unsure::Drifting);
        }
        if self.skipped {
            return Some(Unsure::Skipped);
        }
        let Some(snapshot) = &self.snapshot else {
            return Some(Unsure::Starting(self.disagreement));
        };
        if mono <= snapshot.valid_until {
            return None;
        }
        let epsilon = TtInterval::new(snapshot.earliest_at(mono), snapshot.latest_at(mono)).epsilon();
        if epsilon > self.config.epsilon_max {
            return Some(Unsure::EpsilonTooLarge { epsilon });
        }
        Some(Unsure::NoMajority(self.disagreement))
    }

    /// Begins anew after the oscillator skipped. Of what was answered before only the lower bound remains, as one that
    /// answers must not fall below.
    fn forget(&mut self, skip: Skip, mono: Mono) {
        self.masters.values_mut().for_each(|master| master.sample = None);
        self.history.clear();
        self.skipped = true;
        self.drifting = self.drifting.map(|_| mono);
        self.cluster.note_break(mono);
        self.last_served = None;
        self.checks.note_break(skip.from, mono, &self.config);
        self.snapshot = self.snapshot.map(|s| {
            let floor = s.earliest_at(skip.from.min(s.valid_until));
            ClockSnapshot::of(TtInterval::exact(floor), mono, s.drift_ppm, Mono::default())
        });
    }

    fn master(&mut self, id: MasterId) -> &mut Master {
        self.masters.get_mut(&id).expect("only masters of the configuration are polled")
    }

    fn counts(&self, sample: &Sample, mono: Mono) -> bool {
        mono.since(sample.received_mono) <= self.config.sample_max_age
    }

    /// Keeps the better of the old and the new sample. An old one that contradicts the new one goes: either the master
    /// has changed its mind, or the oscillator has drifted, and both are for [`Self::reconsider`] to find out.
    fn take_sample(&mut self, id: MasterId, sample: Sample) {
        let (ppm, reuse) = (self.config.drift_ppm, self.config.sample_reuse);
        let master = self.master(id);
        master.failures = 0;
        let keep_old = master.sample.is_some_and(|old| {
            // Answers may overtake each other.
            if old.received_mono > sample.received_mono {
                return true;
            }
            let fresh = sample.at_receipt(ppm);
            let aged = old.at(sample.received_mono, ppm);
            sample.received_mono.since(old.received_mono) < reuse
                && aged.epsilon() < fresh.epsilon()
                && aged.earliest() <= fresh.latest()
                && fresh.earliest() <= aged.latest()
        });
        if !keep_old {
            master.sample = Some(sample);
        }
    }

    fn reconsider(&mut self, mono: Mono, events: &mut Vec<ClockEvent>) {
        if self.masters.is_empty() {
            return;
        }
        let ppm = self.config.drift_ppm;
        let fresh = |m: &Master| m.sample.filter(|s| self.counts(s, mono)).map(|s| s.at(mono, ppm));
        let intervals: Vec<_> = self.masters.iter().filter_map(|(id, m)| Some((*id, fresh(m)?))).collect();
        let trusted =
            if self.config.has(Planted::TrustAnybody) { intervals.len().min(1) } else { intervals.len() };
        let masters = if self.config.has(Planted::TrustAnybody) { 1 } else { self.masters.len() };
        match agree(&intervals[..trusted], masters) {
            Err(disagreement) => self.disagreement = disagreement,
            Ok(Agreement { interval, rejected }) => {
                for (id, _) in &intervals {
                    let now_rejected = rejected.contains(id);
                    let master = self.master(*id);
                    if master.rejected != now_rejected {
                        master.rejected = now_rejected;
                        let event = if now_rejected { ClockEvent::Rejected } else { ClockEvent::Accepted };
                        events.push(event(*id));
                    }
                }
                self.take_agreement(interval, mono);
            }
        }
    }

    fn take_agreement(&mut self, agreed: TtInterval, mono: Mono) {
        self.skipped = false;
        if agreed.epsilon() <= self.config.epsilon_max {
            self.checks.see(agreed, mono, &self.config);
        }
        if !self.is_consistent(agreed, mono) {
            self.drifting = Some(mono);
            self.drift_faults += 1;
            self.snapshot = None;
            self.history.clear();
        }
        self.remember(agreed, mono);
        if self.drifting.is_some_and(|since| mono.since(since) < self.config.recovery_time) {
            return;
        }
        self.drifting = None;
        self.snapshot = Some(self.extend(agreed, mono));
        self.sampled = (agreed.epsilon(), mono);
    }

    /// True when every remembered agreement, extrapolated by an oscillator within its bound, shares a point with this
    /// one. The farther back, the smaller a drift is noticed.
    fn is_consistent(&self, agreed: TtInterval, mono: Mono) -> bool {
        let fits = |(at, past): &(Mono, TtInterval)| {
            let elapsed = mono.since(*at);
            let allowance = drift_allowance(elapsed, self.config.drift_ppm);
            let earliest = past.earliest() + elapsed.saturating_sub(allowance);
            let latest = past.latest() + elapsed + allowance;
            earliest <= agreed.latest() && agreed.earliest() <= latest
        };
        let bounds_fit = |s: &ClockSnapshot| s.earliest_at(mono) <= agreed.latest();
        self.history.iter().all(fits) && self.snapshot.as_ref().is_none_or(bounds_fit)
    }

    fn remember(&mut self, agreed: TtInterval, mono: Mono) {
        let window = self.config.drift_window;
        while self.history.front().is_some_and(|(at, _)| mono.since(*at) > window) {
            self.history.pop_front();
        }
        let spacing = window.as_nanos() / HISTORY_MAX as u64;
        let due = self.history.back().is_none_or(|(at, _)| mono.since(*at).as_nanos() >= spacing);
        if due {
            if self.history.len() == HISTORY_MAX {
                self.history.pop_front();
            }
            self.history.push_back((mono, agreed));
        }
    }

    /// The next snapshot. The upper bound is always the agreement's; the lower one stays where it is still better.
    fn extend(&self, agreed: TtInterval, mono: Mono) -> ClockSnapshot {
        let kept = self.snapshot.filter(|s| s.earliest_at(mono) >= agreed.earliest());
        let (earliest_mono, earliest) =
            kept.map_or((mono, agreed.earliest()), |s| (s.earliest_mono, s.earliest));
        let mut next = ClockSnapshot {
            earliest_mono,
            earliest,
            latest_mono: mono,
            latest: agreed.latest(),
            drift_ppm: if self.config.has(Planted::NoDrift) { 0 } else { self.config.drift_ppm },
            valid_until: mono,
            floor: Timestamp::ZERO,
        };
        let epsilon = TtInterval::new(next.earliest_at(mono), next.latest_at(mono)).epsilon();
        next.valid_until = match self.epsilon_runway(epsilon) {
            // Valid until just before this moment, that is: unsure at once.
            None => Mono::from_nanos(mono.as_nanos().saturating_sub(1)),
            Some(runway) => mono.plus(runway.min(self.config.agreement_timeout)),
        };
        next
    }

    /// How long it takes from `epsilon` to its limit at the drift bound, rounded down; `None` where it is above.
    fn epsilon_runway(&self, epsilon: Duration) -> Option<Duration> {
        if epsilon > self.config.epsilon_max {
            return None;
        }
        let room = self.config.epsilon_max.saturating_sub(epsilon).as_nanos();
        let ppm = self.config.drift_ppm;
        // Two nanoseconds of the room go to rounding.
        let runway =
            u128::from(room.saturating_sub(2)) * u128::from(1_000_000 - ppm) / u128::from(ppm.max(1));
        Some(Duration::from_nanos(u64::try_from(runway).unwrap_or(u64::MAX)))
    }
}
