//! A cluster keeps its own time (docs/decisions/0201).
//!
//! **T-1**: no reading has a `latest` below an `earliest` that any node returned before it began. This is all that
//! leases, timestamps and snapshots need. It holds with any system clocks, if the oscillators keep their drift bound.
//!
//! ```text
//!   every node --poll--> the keepers --their clocks, each promised for 3 s--> a reading by a majority
//!                        each stores a ceiling above its promises, and steers towards the others
//! ```
//! | module | job |
//! |---|---|
//! | `bounds` | from answers to a reading |
//! | `keeper` | one keeper's promises, ceiling and silences |
//! | `target`, `steps` | where the keepers steer, and the steps of system clocks that they refuse |
//! | `set`, `change` | who the keepers are, and how that changes |

mod bounds;
mod change;
mod keeper;
mod message;
mod planted;
mod set;
#[cfg(test)]
mod simulation;
mod status;
mod steps;
mod target;

use std::collections::BTreeMap;

use meridian_types::{Duration, NodeId, Timestamp, TtInterval, limits};

use self::bounds::{Clocks, FRESH, Seen, Series};
use self::change::Waits;
use self::keeper::Keeper;
pub use self::keeper::{KeeperMemory, Silence};
pub use self::message::{Telling, TimeAnswer, TimeMessage};
use self::planted::{Bug, Bugs};
pub use self::set::{Source, SourceSet, Stage};
pub use self::status::{KeeperStatus, KeepersStatus};
pub use self::steps::RefusedStep;
use crate::{ClockSnapshot, Mono, drift_allowance, majority};

/// An answer promises that the keeper's clock keeps its rate for this long, counted from the sending of the poll.
pub const PROMISE: Duration = Duration::from_secs(3);

/// The distance of a stored ceiling from the clock. Time stops if most disks hang for this long, less a promise.
pub const CEILING_LEAD: Duration = Duration::from_secs(10);

/// How much faster or slower than its oscillator a keeper's clock may run.
const SLEW_MAX_PPM: u64 = 700;

/// A keeper's clock against an asker's oscillator: the slew, both drifts, and a margin for their products and rounding.
pub(crate) const RATE_BOUND_PPM: u64 = SLEW_MAX_PPM + 2 * limits::DRIFT_BOUND_PPM + 10;

/// Polls of one keeper in a row. The first round trip is spent mostly in waking threads.
const POLLS_IN_A_ROW: u8 = 2;

/// A moment at which no asker uses a promise of `mono` any more, however the oscillators differ.
fn promise_end(mono: Mono) -> Mono {
    mono.plus(PROMISE + drift_allowance(PROMISE, RATE_BOUND_PPM))
}

/// `time - other` in nanoseconds, saturating.
fn gap(time: Timestamp, other: Timestamp) -> i64 {
    let nanos = |d: Duration| i64::try_from(d.as_nanos()).unwrap_or(i64::MAX);
    nanos(time.since(other)) - nanos(other.since(time))
}

/// True if the hull of two sources leaves epsilon well below its limit.
fn are_close(a: TtInterval, b: TtInterval) -> bool {
    a.latest().max(b.latest()).since(a.earliest().min(b.earliest())) <= limits::EPSILON_MAX
}

/// What a node has at hand at a step.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub mono: Mono,
    /// The machine's time of day, right or wrong.
    pub system: Timestamp,
    /// The node's bound on UTC, if it has one.
    pub utc: Option<ClockSnapshot>,
    /// The latest time that the node has used.
    pub past: Timestamp,
}

impl Moment {
    /// The middle of the node's bound on UTC.
    fn bounded_time(&self) -> Option<Timestamp> {
        self.utc?.now(self.mono).map(TtInterval::midpoint)
    }

    /// The best guess of UTC, towards which a keeper steers.
    fn time_of_day(&self) -> Timestamp {
        self.bounded_time().unwrap_or(self.system)
    }
}

/// How a node takes part.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeepersConfig {
    pub node: NodeId,
    /// A random number, so that an answer to an earlier process fits no poll.
    pub salt: u64,
    /// The node's readings cover its bound on UTC also while the set does not ask for that.
    pub reads_utc: bool,
    /// As a keeper it follows every step of its system clock.
    pub follows_jumps: bool,
}

/// What this node has heard from another.
#[derive(Default)]
struct Peer {
    /// Its last answer, and when that came.
    answer: Option<(TimeAnswer, Mono)>,
    promised: Series,
    /// Its clock, promised or not.
    told: Series,
    system: Series,
    polls_left: u8,
    /// Rounds of polls since its last answer.
    unanswered: u64,
}

/// A node's part in the cluster's time: it reads the keepers, and may be one. Steps come in order of `mono`.
pub struct ClusterTime {
    me: NodeId,
    config: KeepersConfig,
    set: SourceSet,
    /// The number of the set on the disk.
    stored: u64,
    /// Stays after the node has left the set, because its promises count if it comes back.
    keeper: Option<Keeper>,
    is_stopped: bool,
    peers: BTreeMap<NodeId, Peer>,
    /// Further nodes that are polled until then.
    surveyed: (Vec<NodeId>, Mono),
    /// A node whose beat has named a later set.
    informant: Option<NodeId>,
    /// Answers to earlier polls are dropped.
    unbroken_since: Mono,
    waits: Waits,
    /// The hull of the keepers' readings, as of the last step.
    reading: Option<ClockSnapshot>,
    bugs: Bugs,
}

impl ClusterTime {
    /// Goes on from what the node has stored.
    pub fn new(config: KeepersConfig, set: SourceSet, memory: Option<KeeperMemory>, mono: Mono) -> Self {
        Self::with_bugs(config, set, memory, mono, Bugs::default())
    }

    fn with_bugs(
        config: KeepersConfig,
        set: SourceSet,
        memory: Option<KeeperMemory>,
        mono: Mono,
        bugs: Bugs,
    ) -> Self {
        // A keeper that has made no promise begins anew, from its system clock.
        let memory = memory.filter(|memory| memory.ceiling > Timestamp::ZERO);
        let mut keeper = memory.map(|memory| Keeper::new(Some(memory), memory.clock, mono, bugs));
        if set.recovered_past > Timestamp::ZERO {
            let past = set.recovered_past;
            keeper.get_or_insert_with(|| Keeper::new(None, past, mono, bugs)).recover(past, mono);
        }
        ClusterTime {
            me: config.node,
            config,
            stored: set.number,
            set,
            keeper,
            is_stopped: false,
            peers: BTreeMap::new(),
            surveyed: (Vec::new(), mono),
            informant: None,
            unbroken_since: mono,
            waits: Waits::default(),
            reading: None,
            bugs,
        }
    }

    pub fn set(&self) -> &SourceSet {
        &self.set
    }

    /// True if this node's readings cover its bound on UTC.
    pub fn uses_utc(&self) -> bool {
        self.config.reads_utc || self.set.needs_utc()
    }

    /// The time by all sources that the set and the node's own flags name.
    pub fn snapshot(&self, utc: Option<ClockSnapshot>, mono: Mono) -> Option<ClockSnapshot> {
        if self.set.read().all(|source| *source == Source::Utc) {
            return utc;
        }
        let keepers = self.reading.filter(|reading| mono <= reading.valid_until)?;
        if !self.uses_utc() {
            return Some(keepers);
        }
        keepers.hull(&utc?, mono)
    }

    /// True if [`ClusterTime::poll`] has work. In a cluster on UTC it has none.
    pub fn has_polls(&self, mono: Mono) -> bool {
        self.set.has_keepers() || self.informant.is_some() || mono < self.surveyed.1
    }

    /// A round of polls, five times a second. Returns the messages to send.
    pub fn poll(&mut self, moment: &Moment) -> Vec<(NodeId, TimeMessage)> {
        let mut nodes: Vec<NodeId> = self.set.keepers().chain(self.informant.take()).collect();
        if moment.mono <= self.surveyed.1 {
            nodes.extend(&self.surveyed.0);
        }
        nodes.sort_unstable();
        nodes.dedup();
        self.peers.retain(|node, _| nodes.contains(node));
        if nodes.contains(&self.me) {
            let answer = self.answer(moment);
            self.take_answer(self.me, answer, moment.mono, moment.mono);
        }
        self.reconsider(moment);
        nodes.retain(|node| *node != self.me);
        for node in &nodes {
            let peer = self.peers.entry(*node).or_default();
            (peer.polls_left, peer.unanswered) = (POLLS_IN_A_ROW - 1, peer.unanswered + 1);
        }
        nodes.into_iter().map(|node| (node, self.question(moment.mono))).collect()
    }

    fn question(&self, mono: Mono) -> TimeMessage {
        TimeMessage {
            set: self.set.clone(),
            token: mono.as_nanos().wrapping_add(self.config.salt),
            answer: None,
        }
    }

    /// Takes in a poll or an answer. Returns the message for its sender.
    pub fn receive(&mut self, from: NodeId, message: TimeMessage, moment: &Moment) -> Option<TimeMessage> {
        let (TimeMessage { set, token, answer }, mono) = (message, moment.mono);
        self.adopt(set, moment);
        let Some(answer) = answer else {
            let answer = Some(self.answer(moment));
            self.keeper.iter_mut().for_each(|keeper| keeper.note_asker(mono));
            return Some(TimeMessage { answer, set: self.set.clone(), token });
        };
        let sent = Mono::from_nanos(token.wrapping_sub(self.config.salt));
        if !(self.unbroken_since..=mono).contains(&sent) || mono.since(sent) >= PROMISE {
            return None;
        }
        self.take_answer(from, answer, sent, mono);
        self.reconsider(moment);
        let peer =
            self.peers.get_mut(&from).filter(|peer| peer.polls_left > 0 && answer.telling.is_some())?;
        peer.polls_left -= 1;
        Some(self.question(mono))
    }

    /// A beat of `from` names the number of its set. The next round asks it for a later one.
    pub fn hear_of(&mut self, from: NodeId, number: u64) {
        if number > self.set.number {
            self.informant = Some(from);
        }
    }

    /// Goes on to a set that the system shard or a recovery has decided, unless it knows a later one.
    pub fn adopt(&mut self, set: SourceSet, moment: &Moment) {
        if set.number <= self.set.number {
            return;
        }
        let was_keeper = self.is_keeper();
        (self.set, self.waits) = (set, Waits::default());
        let past = self.set.recovered_past;
        if past > Timestamp::ZERO {
            self.forget_answers(moment.mono);
            if let Some(keeper) = self.own_keeper(moment) {
                keeper.recover(past, moment.mono);
            }
        }
        self.reconsider(moment);
        // Nothing steers former keepers while the cluster is on UTC, and they would follow each other's drift.
        if !was_keeper && self.set.current == Source::Utc {
            self.keeper.iter_mut().for_each(|keeper| keeper.go_to(moment.time_of_day(), moment.mono));
        }
    }

    /// The oscillator has skipped ahead after a break.
    pub fn note_break(&mut self, mono: Mono) {
        self.forget_answers(mono);
        self.keeper.iter_mut().for_each(|keeper| keeper.note_break(mono));
    }

    fn forget_answers(&mut self, mono: Mono) {
        self.peers.clear();
        (self.unbroken_since, self.reading, self.waits) = (mono, None, Waits::default());
    }

    /// An operator says that this machine's system clock is right.
    pub fn accept(&mut self, moment: &Moment) {
        self.keeper.iter_mut().for_each(|keeper| keeper.see_system(moment.time_of_day(), true, moment.mono));
    }

    /// Ends the promises before a clean stop, so that the last record has no ceiling beyond them.
    pub fn stop(&mut self, mono: Mono) {
        self.is_stopped = true;
        self.forget_answers(mono);
        self.keeper.iter_mut().for_each(|keeper| keeper.stop(mono));
    }

    /// The set, if it has to be stored. [`ClusterTime::set_stored`] follows the write.
    pub fn unstored_set(&self) -> Option<SourceSet> {
        (self.stored < self.set.number).then(|| self.set.clone())
    }

    pub fn set_stored(&mut self, number: u64) {
        self.stored = self.stored.max(number);
    }

    /// True if [`ClusterTime::begin_store`] should be called.
    pub fn is_store_due(&self, mono: Mono) -> bool {
        self.is_keeper() && self.keeper.as_ref().is_some_and(|keeper| keeper.is_store_due(mono))
    }

    /// The keeper's record. One write ends before the next begins, and [`ClusterTime::end_store`] follows a synced one.
    pub fn begin_store(&mut self, mono: Mono) -> Option<KeeperMemory> {
        Some(self.keeper.as_mut()?.begin_store(mono))
    }

    pub fn end_store(&mut self, memory: KeeperMemory) {
        self.keeper.iter_mut().for_each(|keeper| keeper.stored(memory));
    }

    fn is_keeper(&self) -> bool {
        self.set.keepers().any(|node| node == self.me)
    }

    /// The keeper, while the set names this node.
    fn own_keeper(&mut self, moment: &Moment) -> Option<&mut Keeper> {
        if self.is_stopped || !self.is_keeper() {
            self.keeper.iter_mut().for_each(Keeper::fall_silent);
            return None;
        }
        let bugs = self.bugs;
        Some(self.keeper.get_or_insert_with(|| Keeper::new(None, moment.time_of_day(), moment.mono, bugs)))
    }

    fn answer(&mut self, moment: &Moment) -> TimeAnswer {
        let (mono, follows) = (moment.mono, self.config.follows_jumps);
        // A node that reads UTC needs the keepers near it. Its system clock could lead them too far to come back, so
        // it stands by its own clock while its source fails.
        let system = if self.uses_utc() { moment.bounded_time() } else { Some(moment.time_of_day()) };
        let telling = self.own_keeper(moment).map(|keeper| {
            if let Some(system) = system {
                keeper.see_system(system, follows, mono);
            }
            let system = system.unwrap_or(keeper.clock(mono));
            keeper.tell(system, mono)
        });
        let now = self.reading.and_then(|reading| reading.now(mono));
        let utc = moment.utc.and_then(|utc| utc.now(mono));
        let has_utc = utc.is_some_and(|utc| now.is_none_or(|now| are_close(now, utc)));
        TimeAnswer { stored: self.stored, has_utc, past: moment.past, telling }
    }

    fn take_answer(&mut self, from: NodeId, answer: TimeAnswer, sent: Mono, received: Mono) {
        let (peer, bugs) = (self.peers.entry(from).or_default(), self.bugs);
        (peer.answer, peer.unanswered) = (Some((answer, received)), 0);
        let Some(telling) = answer.telling else { return };
        let seen = |time| Seen { sent, received, time };
        peer.told.add(seen(telling.clock), bugs);
        if telling.is_promise && !seen(telling.clock).is_late(bugs) {
            peer.promised.add(seen(telling.clock), bugs);
        }
        match telling.system {
            Some(system) => peer.system.add(seen(system), bugs),
            None => peer.system.clear(),
        }
    }

    fn answer_of(&self, node: NodeId, mono: Mono) -> Option<TimeAnswer> {
        let (answer, received) = self.peers.get(&node)?.answer?;
        (mono.since(received) <= FRESH).then_some(answer)
    }

    fn is_answering(&self, node: NodeId, mono: Mono) -> bool {
        self.answer_of(node, mono).and_then(|answer| answer.telling).is_some_and(|telling| telling.is_promise)
    }

    /// A reading of one set of keepers, and the end of its first promise.
    fn read(&self, source: &Source, mono: Mono) -> Option<(TtInterval, Mono)> {
        let series = source.keepers().iter().filter_map(|node| Some(&self.peers.get(node)?.promised));
        let needed = if self.bugs.has(Bug::Minority) { 1 } else { majority(source.keepers().len()) };
        Clocks::of(series, needed, mono, self.bugs).map(|clocks| (clocks.reading(), clocks.valid_until))
    }

    fn reconsider(&mut self, moment: &Moment) {
        let mono = moment.mono;
        let readings = self.set.read().filter(|source| **source != Source::Utc).map(|source| {
            let (time, valid_until) = self.read(source, mono)?;
            Some(ClockSnapshot::of(time, mono, self.bugs.rate_bound_ppm(), valid_until))
        });
        self.reading = readings.reduce(|a, b| a?.hull(&b?, mono)).flatten();
        if self.own_keeper(moment).is_none() {
            return;
        }
        let now = self.snapshot(moment.utc, mono).and_then(|snapshot| snapshot.now(mono));
        let (target, has_stepped) = (self.target(mono), self.has_stepped(&self.set.current, mono));
        let Some(keeper) = &mut self.keeper else { return };
        if let Some(now) = now {
            keeper.see_reading(now, mono);
        }
        if has_stepped {
            keeper.fall_silent();
        }
        keeper.steer(target, mono);
    }
}
