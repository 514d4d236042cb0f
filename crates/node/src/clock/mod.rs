//! The node's clock: what disciplines it, and how every step reads it.
//!
//! ```text
//!   time masters --poll, one task each--> DisciplinedClock --publish--> SharedClock --> now(), on every thread
//!   the cluster's keepers --`keeping`-----------^
//! ```
//! A poll reads the oscillator before it asks and after it is answered; everything that follows from that is
//! `meridian-truetime`'s business. Reading the clock takes no lock.

pub(crate) mod ceiling;
mod checks;
pub(crate) mod chronyd;
pub(crate) mod keeping;
pub(crate) mod oscillator;
pub(crate) mod past;
pub(crate) mod system_clock;

use std::sync::{Arc, OnceLock};
use std::time::{Duration as StdDuration, SystemTime};

use async_trait::{async_trait, boxed};
use meridian_paxos::Now;
use meridian_rpc::admin::{ClockSourceStatus, ClockStatus, EpsilonParts};
use meridian_rpc::{PollError, TimeClient, TimeReading, TimeService};
use meridian_truetime::{
    ClockConfig, ClockEvent, ClockInput, ClockMemory, ClockSnapshot, DisciplinedClock, MasterId, MasterModel,
    Mono, Sample, SharedClock, Unsure,
};
use meridian_types::{Duration, Timestamp, TtInterval};
use parking_lot::Mutex;

use self::ceiling::CeilingStore;
use crate::Oscillator;

/// The time of day of this machine: the reference of simulated masters, and absolute time in tests.
pub fn machine_time() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_nanos(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX))
}

/// A reference that a clock can be disciplined by.
#[async_trait]
pub trait TimeMaster: Send {
    /// Names it for operators.
    fn name(&self) -> String;

    /// Prepares the next poll, so that its round trip is not longer than it need be.
    async fn connect(&mut self) -> Result<(), PollError>;

    /// Asks it: absolute time lies in the answer.
    async fn poll(&mut self) -> Result<TtInterval, PollError>;

    /// What the operator can do if its last answer was too wide.
    fn advice(&self) -> Option<String> {
        None
    }
}

#[async_trait]
impl TimeMaster for TimeClient {
    fn name(&self) -> String {
        self.master().to_owned()
    }

    async fn connect(&mut self) -> Result<(), PollError> {
        TimeClient::connect(self).await
    }

    async fn poll(&mut self) -> Result<TtInterval, PollError> {
        let reading = TimeClient::poll(self).await?;
        let (time, uncertainty) = (reading.time, reading.uncertainty);
        Ok(TtInterval::new(time.saturating_sub(uncertainty), time + uncertainty))
    }
}

/// A simulated master in this process, and what `meridian time-master` serves.
#[derive(Clone)]
pub struct SimulatedMaster {
    name: String,
    model: Arc<Mutex<MasterModel>>,
}

impl SimulatedMaster {
    /// A master that follows `model` over the time of day of this machine.
    pub fn new(name: &str, model: MasterModel) -> Self {
        SimulatedMaster { name: name.to_owned(), model: Arc::new(Mutex::new(model)) }
    }

    /// Changes its behaviour: makes it lie, drift, stall or stop.
    pub fn set_model(&self, model: MasterModel) {
        *self.model.lock() = model;
    }

    fn answer(&self) -> Option<TtInterval> {
        self.model.lock().answer(machine_time())
    }
}

#[async_trait]
impl TimeMaster for SimulatedMaster {
    fn name(&self) -> String {
        self.name.clone()
    }

    async fn connect(&mut self) -> Result<(), PollError> {
        Ok(())
    }

    async fn poll(&mut self) -> Result<TtInterval, PollError> {
        let stopped = || PollError { master: self.name.clone(), detail: "stopped".to_owned() };
        self.answer().ok_or_else(stopped)
    }
}

#[async_trait]
impl TimeService for SimulatedMaster {
    async fn now(&self) -> Result<TimeReading, String> {
        let answer = self.answer().ok_or("stopped")?;
        let uncertainty = answer.epsilon();
        Ok(TimeReading { time: answer.earliest() + uncertainty, uncertainty })
    }
}

/// Polls of one master in a row. A round trip that a busy processor has stretched widens the interval until the next
/// poll; the next one mostly is not stretched, and the clock keeps the narrower sample.
const POLLS_MAX: usize = 4;

/// A master within this round trip is polled several times anyway. Most of the first trip is spent waking threads and
/// filling caches, and every commit would wait that out.
const NEARBY: Duration = Duration::from_millis(1);
const POLLS_NEARBY: usize = 3;

/// Whether a round trip is about as short as they have been lately. What "usual" means grows a little with each one, so
/// that a longer way to the master is accepted in time.
fn is_usual(usual: &mut Option<Duration>, round_trip: Duration) -> bool {
    let known = usual.map_or(round_trip, |known| known + Duration::from_nanos(known.as_nanos() / 16));
    *usual = Some(known.min(round_trip));
    round_trip.as_nanos() <= known.as_nanos() + known.as_nanos() / 2
}

/// The checks that a clock leaves out.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockPolicy {
    /// It follows every jump of its source without an operator.
    pub follows_jumps: bool,
    /// All nodes have its masters and its machine, so it does not wait for their word at a start.
    pub shares_source: bool,
    /// Its masters count only while the cluster's source is UTC.
    pub is_inherited: bool,
}

/// The clock of a node, shared by everything on it.
pub struct NodeClock {
    oscillator: Oscillator,
    shared: SharedClock,
    disciplined: Option<Mutex<DisciplinedClock>>,
    masters: Vec<String>,
    /// Why the last poll of each master had no answer; empty where it had one.
    failures: Mutex<Vec<String>>,
    /// The record in the node's folder.
    stored: Mutex<ClockMemory>,
    /// Locked during a write.
    ceiling: Mutex<Option<Box<dyn CeilingStore>>>,
    storing_set: Mutex<()>,
    /// Stands in for the machine's time of day.
    system_clock: OnceLock<Box<dyn Fn() -> Timestamp + Send + Sync>>,
    /// The masters may never be needed, so their failures appear only in the reason of an unsure clock.
    is_inherited: bool,
}

impl NodeClock {
    /// A clock that is unsure until a majority of `masters` has answered [`NodeClock::discipline`]. `patience` is the
    /// longest interval between polls: how old a sample may be, and what is taken for drift, is counted in it. Without
    /// masters the clock needs a cluster that keeps its own time.
    pub fn new(oscillator: Oscillator, masters: &[Box<dyn TimeMaster>], patience: Duration) -> Arc<Self> {
        Self::with_policy(oscillator, masters, patience, ClockPolicy::default())
    }

    /// Like [`NodeClock::new`], with fewer checks.
    pub fn with_policy(
        oscillator: Oscillator,
        masters: &[Box<dyn TimeMaster>],
        patience: Duration,
        policy: ClockPolicy,
    ) -> Arc<Self> {
        let mut config = ClockConfig::new((0..masters.len() as u32).map(MasterId).collect(), patience);
        config.follows_jumps = policy.follows_jumps;
        config.is_inherited = policy.is_inherited;
        if policy.shares_source {
            config.peer_patience = Duration::ZERO;
        }
        let disciplined = DisciplinedClock::new(config);
        Arc::new(NodeClock {
            oscillator,
            shared: SharedClock::new(),
            disciplined: Some(Mutex::new(disciplined)),
            masters: masters.iter().map(|m| m.name()).collect(),
            failures: Mutex::new(vec![String::new(); masters.len()]),
            stored: Mutex::default(),
            ceiling: Mutex::default(),
            storing_set: Mutex::default(),
            system_clock: OnceLock::new(),
            is_inherited: policy.is_inherited,
        })
    }

    /// A clock that nothing disciplines, within `epsilon` of this machine's time of day at its creation, for tests.
    pub fn free_running(epsilon: Duration) -> Arc<Self> {
        Self::undisciplined(Oscillator::beside_time_of_day(0, 0), machine_time, epsilon)
    }

    /// A clock for simulations, which advances by the nanoseconds that its owner adds to `time`.
    pub fn set_by_hand(time: Arc<std::sync::atomic::AtomicU64>, epsilon: Duration) -> Arc<Self> {
        Self::undisciplined(Oscillator::set_by_hand(time), || Timestamp::from_nanos(1 << 60), epsilon)
    }

    fn undisciplined(oscillator: Oscillator, time: fn() -> Timestamp, epsilon: Duration) -> Arc<Self> {
        let shared = SharedClock::new();
        let (mono, now) = (oscillator.now(), time());
        let time = TtInterval::new(now.saturating_sub(epsilon), now + epsilon);
        shared.publish(Some(ClockSnapshot::of(time, mono, 0, Mono::from_nanos(u64::MAX))));
        Arc::new(NodeClock {
            oscillator,
            shared,
            disciplined: None,
            masters: Vec::new(),
            failures: Mutex::default(),
            stored: Mutex::default(),
            ceiling: Mutex::default(),
            storing_set: Mutex::default(),
            system_clock: OnceLock::new(),
            is_inherited: false,
        })
    }

    /// Gives a simulated node its own time of day, by which it steers as a keeper.
    ///
    /// # Panics
    /// At a second call.
    pub fn simulate_system_clock(&self, read: impl Fn() -> Timestamp + Send + Sync + 'static) {
        assert!(self.system_clock.set(Box::new(read)).is_ok(), "a node has one system clock");
    }

    fn time_of_day(&self) -> Timestamp {
        self.system_clock.get().map_or_else(machine_time, |read| read())
    }

    /// The moment of a step.
    #[inline]
    pub fn now(&self) -> Now {
        let mono = self.oscillator.now();
        Now { mono: Timestamp::from_nanos(mono.as_nanos()), tt: self.shared.now(mono) }
    }

    /// The oscillator alone.
    pub fn mono(&self) -> Timestamp {
        Timestamp::from_nanos(self.oscillator.now().as_nanos())
    }

    /// Polls `masters`, those that the clock was made with, until dropped. One task per master, which ends when the
    /// returned guard is dropped.
    ///
    /// # Panics
    /// Outside of a tokio runtime, or when these are not the masters that the clock was made with.
    pub fn discipline(
        self: &Arc<Self>,
        masters: Vec<Box<dyn TimeMaster>>,
        interval: StdDuration,
    ) -> tokio_util::sync::DropGuard {
        assert_eq!(
            masters.len(),
            self.masters.len(),
            "a clock is disciplined by the masters it was made with"
        );
        let stop = tokio_util::sync::CancellationToken::new();
        for (i, master) in masters.into_iter().enumerate() {
            let polls = self.clone().poll_forever(MasterId(i as u32), master, interval);
            tokio::spawn(stop.clone().run_until_cancelled_owned(polls));
        }
        stop.drop_guard()
    }

    async fn poll_forever(
        self: Arc<Self>,
        id: MasterId,
        mut master: Box<dyn TimeMaster>,
        interval: StdDuration,
    ) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut usual: Option<Duration> = None;
        loop {
            ticks.tick().await;
            for polls in 1..=POLLS_MAX {
                let polled = poll_once(&self.oscillator, &mut *master).await;
                let advice = master.advice().map(|detail| PollError { master: master.name(), detail });
                self.note_failure(id, polled.as_ref().err().or(advice.as_ref()));
                let Ok(sample) = polled else {
                    self.feed(ClockInput::PollFailed { master: id });
                    break;
                };
                self.feed(ClockInput::PollResult { master: id, sample });
                let is_cold = polls < POLLS_NEARBY && sample.round_trip() < NEARBY;
                if is_usual(&mut usual, sample.round_trip()) && !is_cold {
                    break;
                }
            }
        }
    }

    /// Polls each of `masters` once, in order, for callers that want a sure clock before they go on.
    #[boxed]
    pub async fn poll_now(&self, masters: &mut [Box<dyn TimeMaster>]) {
        for (i, master) in masters.iter_mut().enumerate() {
            let id = MasterId(i as u32);
            match poll_once(&self.oscillator, &mut **master).await {
                Ok(sample) => self.feed(ClockInput::PollResult { master: id, sample }),
                Err(_) => self.feed(ClockInput::PollFailed { master: id }),
            }
        }
    }

    /// Remembers why a poll had no answer, and says so once.
    fn note_failure(&self, id: MasterId, error: Option<&PollError>) {
        let detail = error.map(|e| e.detail.clone()).unwrap_or_default();
        let mut failures = self.failures.lock();
        let known = &mut failures[id.0 as usize];
        if let Some(error) = error
            && known.is_empty()
            && !self.is_inherited
        {
            tracing::warn!(%error, "no time");
        }
        *known = detail;
    }

    /// Calls `work` with the state machine and the oscillator's reading; `None` for a clock that nothing disciplines.
    fn with_clock<T>(&self, work: impl FnOnce(&mut DisciplinedClock, Mono) -> T) -> Option<T> {
        let mut clock = self.disciplined.as_ref()?.lock();
        // Read under the lock: steps come in order of the oscillator.
        let mut mono = self.oscillator.now();
        // A reading notices a break of the oscillator; the clock hears of it before anything that came after.
        while let Some(skip) = self.oscillator.take_skip() {
            self.shared.publish(clock.step(ClockInput::Skipped(skip), self.oscillator.now()).snapshot);
            mono = self.oscillator.now();
        }
        Some(work(&mut clock, mono))
    }

    pub(crate) fn feed(&self, input: ClockInput) {
        let events = self.with_clock(|clock, mono| {
            let output = clock.step(input, mono);
            self.shared.publish(output.snapshot);
            output.events
        });
        events.iter().flatten().for_each(|event| self.log(event));
    }

    fn log(&self, event: &ClockEvent) {
        let name = |id: &MasterId| self.masters.get(id.0 as usize).map_or("", String::as_str);
        match event {
            ClockEvent::Sure => tracing::info!("clock is sure"),
            ClockEvent::Unsure(why) => {
                let why = self.core_status().map_or(why.to_string(), |status| self.why_unsure(*why, &status));
                tracing::error!(%why, "clock is unsure: no leases and no timestamps");
            }
            ClockEvent::Rejected(id) => tracing::warn!(master = name(id), "time master disagrees"),
            ClockEvent::Accepted(id) => tracing::info!(master = name(id), "time master agrees"),
        }
    }

    fn core_status(&self) -> Option<meridian_truetime::ClockStatus> {
        self.with_clock(|clock, mono| clock.status(mono))
    }

    /// What operators see.
    pub fn status(&self) -> ClockStatus {
        let Some(status) = self.core_status() else {
            let interval = self.now().tt.map(|tt| (tt.earliest(), tt.latest()));
            return ClockStatus { interval, detects_migrations: Some(false), ..ClockStatus::default() };
        };
        let unsure = status.unsure.map(|why| self.why_unsure(why, &status));
        let failures = self.failures.lock();
        let source = |m| source_status(&self.masters, &failures, m, status.now);
        let keepers =
            status.keepers.keepers.iter().map(|keeper| keeping::keeper_as_source(keeper, status.now));
        let keeping = keeping::keeping_status(&status.keepers);
        let refused_step = status.keepers.refused_step.and_then(|by| i64::try_from(by.as_nanos()).ok());
        let masters = status.masters.iter().filter(|_| status.keepers.uses_utc);
        ClockStatus {
            interval: status.now.map(|tt| (tt.earliest(), tt.latest())),
            unsure: unsure.unwrap_or_default(),
            parts: parts(&status),
            drift_faults: status.drift_faults,
            detects_migrations: Some(oscillator::detects_migrations()),
            sources: masters.map(source).chain(keepers).collect(),
            past: status.past,
            source: status
                .source
                .map(TtInterval::midpoint)
                .or_else(|| (!status.keepers.uses_utc).then(|| self.time_of_day())),
            jump_ns: status.jump.map(|jump| jump.0).or(refused_step),
            keeping,
            contradictions: status.contradictions.iter().map(|(node, offset)| (*node, offset.0)).collect(),
        }
    }

    /// Why the clock is unsure: with the nodes that contradict it, the masters that tell the doubted time, and what
    /// keeps the others from telling any.
    fn why_unsure(&self, why: Unsure, status: &meridian_truetime::ClockStatus) -> String {
        let mut parts = vec![why.to_string()];
        if why.is_conflict() {
            parts.extend(status.contradictions.iter().map(|(node, by)| format!("it is {by} node {node}")));
            let agreeing =
                status.masters.iter().zip(&self.masters).filter(|(m, _)| m.interval.is_some() && !m.rejected);
            let names: Vec<&str> = agreeing.map(|(_, name)| name.as_str()).collect();
            parts.extend((!names.is_empty()).then(|| format!("the time comes from {}", names.join(", "))));
        }
        let silent =
            status.keepers.keepers.iter().filter(|keeper| why == Unsure::NoKeepers && !keeper.is_answering);
        let silent = silent.map(|keeper| keeping::keeper_as_source(keeper, None));
        parts.extend(silent.map(|keeper| format!("{}: {}", keeper.master, keeper.reason)));
        let failures = self.failures.lock();
        let failed = self.masters.iter().zip(&*failures);
        let failed = failed.filter(|(_, failure)| status.keepers.uses_utc && !failure.is_empty());
        parts.extend(failed.map(|(master, failure)| format!("{master}: {failure}")));
        parts.join("; ")
    }
}

/// What epsilon is made of. Of what came with the last agreement the masters themselves are charged with what the best of
/// those that agree did not know; the rest is the way to them.
fn parts(status: &meridian_truetime::ClockStatus) -> Option<EpsilonParts> {
    let sampled = status.epsilon_sampled?.as_nanos();
    let agreeing = status.masters.iter().filter(|m| status.keepers.uses_utc && !m.rejected);
    let best = agreeing.filter_map(|m| m.uncertainty).min().map_or(0, Duration::as_nanos);
    let masters_ns = best.min(sampled);
    let drift_ns = status.epsilon_drift?.as_nanos();
    Some(EpsilonParts { masters_ns, network_ns: sampled - masters_ns, drift_ns })
}

/// The bounds of a source's interval relative to the middle of the node's own, in nanoseconds.
fn offsets(interval: Option<TtInterval>, now: Option<TtInterval>) -> (i64, i64) {
    let Some(interval) = interval else { return (0, 0) };
    let reference = now.unwrap_or(interval);
    let middle = (reference.earliest() + reference.epsilon()).as_nanos();
    let offset =
        |t: Timestamp| i64::try_from(i128::from(t.as_nanos()) - i128::from(middle)).unwrap_or(i64::MAX);
    (offset(interval.earliest()), offset(interval.latest()))
}

fn source_status(
    names: &[String],
    failures: &[String],
    master: &meridian_truetime::MasterStatus,
    now: Option<TtInterval>,
) -> ClockSourceStatus {
    let (low_ns, high_ns) = offsets(master.interval, now);
    let failure = failures.get(master.id.0 as usize).map_or("", String::as_str);
    let reason = match (master.interval, master.rejected) {
        (None, _) if !failure.is_empty() => failure,
        (None, _) => "no recent answer",
        (Some(_), true) => "disagrees with the majority",
        (Some(_), false) => "",
    };
    ClockSourceStatus {
        master: names.get(master.id.0 as usize).cloned().unwrap_or_default(),
        low_ns,
        high_ns,
        accepted: master.interval.is_some() && !master.rejected,
        reason: reason.to_owned(),
        round_trip_ns: master.round_trip.map_or(0, Duration::as_nanos),
        uncertainty_ns: master.uncertainty.map_or(0, Duration::as_nanos),
        age_ns: master.age.map_or(0, Duration::as_nanos),
        failures: master.failures,
    }
}

async fn poll_once(oscillator: &Oscillator, master: &mut dyn TimeMaster) -> Result<Sample, PollError> {
    master.connect().await?;
    let sent_mono = oscillator.now();
    let answer = master.poll().await?;
    Ok(Sample {
        sent_mono,
        received_mono: oscillator.now(),
        master_earliest: answer.earliest(),
        master_latest: answer.latest(),
    })
}

#[cfg(test)]
mod tests {
    use meridian_truetime::MasterFault;

    use super::*;

    fn three() -> (Vec<SimulatedMaster>, Vec<Box<dyn TimeMaster>>) {
        let us = Duration::from_micros(100);
        let masters: Vec<SimulatedMaster> =
            ["a", "b", "c"].iter().map(|n| SimulatedMaster::new(n, MasterModel::gps(us))).collect();
        let boxed = masters.iter().map(|m| Box::new(m.clone()) as Box<dyn TimeMaster>).collect();
        (masters, boxed)
    }

    #[tokio::test]
    async fn a_majority_of_masters_bounds_absolute_time_and_a_liar_is_named() {
        let (masters, mut boxed) = three();
        let lie = MasterFault::Lie { offset_ns: 5_000_000_000 };
        masters[1].set_model(MasterModel { fault: lie, ..MasterModel::gps(Duration::from_micros(100)) });
        let clock = NodeClock::new(
            Oscillator::beside_time_of_day(-7_000_000_000, 150),
            &boxed,
            Duration::from_secs(1),
        );
        assert_eq!(clock.now().tt, None, "nothing has been heard yet");
        clock.poll_now(&mut boxed).await;
        let before = machine_time();
        let tt = clock.now().tt.expect("two of three masters agree");
        assert!(tt.latest() >= before, "absolute time is not in the interval");
        assert!(tt.earliest() <= machine_time(), "absolute time is not in the interval");
        let status = clock.status();
        let accepted: Vec<bool> = status.sources.iter().map(|s| s.accepted).collect();
        assert_eq!(accepted, [true, false, true]);
        assert_eq!(status.sources[1].reason, "disagrees with the majority");
        let (earliest, latest) = status.interval.unwrap();
        let parts = status.parts.unwrap();
        let sum = parts.masters_ns + parts.network_ns + parts.drift_ns;
        assert_eq!(sum, TtInterval::new(earliest, latest).epsilon().as_nanos(), "{parts:?}");
        assert_eq!(parts.masters_ns, Duration::from_micros(100).as_nanos());
    }

    #[test]
    fn a_stretched_round_trip_is_not_usual_until_it_stays() {
        let us = Duration::from_micros;
        let mut usual = None;
        assert!(is_usual(&mut usual, us(100)));
        assert!(is_usual(&mut usual, us(120)));
        assert!(!is_usual(&mut usual, us(900)));
        assert!(is_usual(&mut usual, us(110)), "one that was stretched changes nothing");
        let polls = (0..100).position(|_| is_usual(&mut usual, us(900)));
        assert!(polls.is_some_and(|polls| polls > 10), "a longer way is accepted in time: {polls:?}");
    }

    #[tokio::test]
    async fn stopped_masters_leave_the_clock_unsure() {
        let (masters, mut boxed) = three();
        for master in &masters[..2] {
            master.set_model(MasterModel { fault: MasterFault::Stop, ..MasterModel::gps(Duration::ZERO) });
        }
        let clock = NodeClock::new(Oscillator::os(), &boxed, Duration::from_secs(1));
        clock.poll_now(&mut boxed).await;
        assert_eq!(clock.now().tt, None);
        assert!(!clock.status().unsure.is_empty());
    }
}
