//! Machines with oscillators, system clocks, disks and links. T-1 is checked before and after every event.

use std::collections::BTreeMap;

use meridian_types::{NodeId, SeededRng, Timestamp, TtInterval};

use crate::keepers::planted::{Bug, Bugs};
use crate::keepers::{ClusterTime, KeeperMemory, KeepersConfig, Moment, Source, SourceSet, TimeMessage};
use crate::{ClockSnapshot, Mono, SKIP};

pub(super) const US: u64 = 1_000;
pub(super) const MS: u64 = 1_000_000;
pub(super) const SECOND: u64 = 1_000_000_000;
const EPOCH: u64 = 1_800_000_000 * SECOND;
const POLL_EVERY: u64 = 200 * MS;

/// A broken promise of the design.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// T-1.
    Order(String),
    /// Time has stopped, has not returned, or is too wide.
    Liveness(String),
}

pub(super) type Outcome = Result<(), Failure>;

pub(super) struct Machine {
    pub(super) time: Option<ClusterTime>,
    /// Counts its starts. Events of an earlier process are dropped.
    starts: u64,
    pub(super) rate_ppm: i64,
    /// Is added to the oscillator's count.
    pub(super) mono_offset: i64,
    pub(super) system_offset: i64,
    /// The error that its source of UTC claims, and the one that it has.
    pub(super) utc: Option<(u64, i64)>,
    pub(super) disk_hangs_until: u64,
    is_writing: bool,
    /// It runs nothing until then.
    pub(super) paused_until: u64,
    memory: Option<KeeperMemory>,
    set: SourceSet,
    /// The greatest `earliest` that it has returned.
    pub(super) past: Timestamp,
}

enum Event {
    Round,
    Message(usize, TimeMessage),
    Written(Option<KeeperMemory>, Option<SourceSet>),
}

pub(super) struct World {
    pub(super) rng: SeededRng,
    /// True time since [`EPOCH`].
    pub(super) now: u64,
    pub(super) machines: Vec<Machine>,
    /// The delay from one machine to another; `None` for a cut.
    pub(super) links: Vec<Vec<Option<u64>>>,
    /// The system shard's record, and the source that it should come to name.
    pub(super) decided: SourceSet,
    pub(super) wanted: Source,
    /// The machine that leads changes.
    pub(super) leader: usize,
    /// These machines must have a time at every moment.
    pub(super) must_read: Vec<usize>,
    pub(super) is_lost: Vec<bool>,
    events: BTreeMap<(u64, u64), (usize, u64, Event)>,
    scheduled: u64,
    /// The greatest `earliest` so far, and the machine that returned it.
    returned: (Timestamp, usize),
    bugs: Bugs,
}

pub(super) fn id(machine: usize) -> NodeId {
    NodeId::new(machine as u32 + 1)
}

impl World {
    /// Machines that are switched off, of which the first ones are keepers.
    pub(super) fn new(seed: u64, count: usize, keepers: usize, planted: Option<Bug>) -> World {
        let (mut rng, first) = (SeededRng::new(seed), SourceSet::first((0..keepers).map(id)));
        let machine = |index| Machine {
            time: None,
            starts: 0,
            rate_ppm: [-199, 199, rng.below(101) as i64 - 50][rng.below(3) as usize],
            mono_offset: 0,
            system_offset: 0,
            utc: None,
            disk_hangs_until: 0,
            is_writing: false,
            paused_until: 0,
            memory: None,
            set: if index < keepers { first.clone() } else { SourceSet::default() },
            past: Timestamp::ZERO,
        };
        let machines = (0..count).map(machine).collect();
        World {
            rng,
            now: 0,
            machines,
            links: vec![vec![Some(50 * US); count]; count],
            wanted: first.current.clone(),
            decided: first,
            leader: 0,
            must_read: Vec::new(),
            is_lost: vec![false; count],
            events: BTreeMap::new(),
            scheduled: 0,
            returned: (Timestamp::ZERO, 0),
            bugs: Bugs { planted },
        }
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|at| !self.is_lost[*at]).collect()
    }

    pub(super) fn true_time(&self) -> Timestamp {
        Timestamp::from_nanos(EPOCH + self.now)
    }

    pub(super) fn moment(&self, at: usize) -> Moment {
        let machine = &self.machines[at];
        let drift = (i128::from(self.now) * i128::from(machine.rate_ppm) / 1_000_000) as i64;
        let mono =
            Mono::from_nanos((3_600 * SECOND + self.now).saturating_add_signed(machine.mono_offset + drift));
        let shown = |offset: i64| Timestamp::from_nanos((EPOCH + self.now).saturating_add_signed(offset));
        let utc = machine.utc.map(|(error, off)| {
            let time = TtInterval::new(shown(off - error as i64), shown(off + error as i64));
            ClockSnapshot::of(time, mono, 200, mono)
        });
        Moment { mono, system: shown(machine.system_offset), utc, past: machine.past }
    }

    pub(super) fn reading(&self, at: usize) -> Option<TtInterval> {
        let time = self.machines[at].time.as_ref().filter(|_| self.machines[at].paused_until <= self.now)?;
        // A node that joins learns the set before it reads.
        let moment = (time.set().number > 0).then(|| self.moment(at))?;
        time.snapshot(moment.utc, moment.mono)?.now(moment.mono)
    }

    /// Starts a process, in place of any that runs.
    pub(super) fn start(&mut self, at: usize) {
        self.crash(at);
        self.machines[at].mono_offset = self.rng.below(1_000 * SECOND) as i64;
        let (mono, salt, machine) = (self.moment(at).mono, self.rng.next_u64(), &mut self.machines[at]);
        let config =
            KeepersConfig { node: id(at), salt, reads_utc: machine.utc.is_some(), follows_jumps: false };
        machine.time =
            Some(ClusterTime::with_bugs(config, machine.set.clone(), machine.memory, mono, self.bugs));
        let phase = self.rng.below(POLL_EVERY);
        self.schedule(phase, at, Event::Round);
    }

    pub(super) fn crash(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        (machine.time, machine.is_writing, machine.paused_until) = (None, false, 0);
        machine.starts += 1;
    }

    pub(super) fn stop_cleanly(&mut self, at: usize) {
        let (mono, machine) = (self.moment(at).mono, &mut self.machines[at]);
        if let Some(time) = &mut machine.time {
            time.stop(mono);
            machine.memory = time.begin_store(mono).or(machine.memory);
        }
        self.crash(at);
    }

    /// The machine sleeps for this long, and its kernel says so.
    pub(super) fn suspend(&mut self, at: usize, time: u64) {
        self.machines[at].paused_until = self.now + time;
        self.machines[at].mono_offset += SKIP.as_nanos() as i64;
        let mono = self.moment(at).mono;
        self.machines[at].time.iter_mut().for_each(|time| time.note_break(mono));
    }

    pub(super) fn with_time(&mut self, at: usize, work: impl FnOnce(&mut ClusterTime, &Moment)) {
        let moment = self.moment(at);
        if let Some(time) = &mut self.machines[at].time {
            work(time, &moment);
        }
    }

    fn schedule(&mut self, after: u64, at: usize, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + after, self.scheduled), (at, self.machines[at].starts, event));
    }

    fn send(&mut self, from: usize, to: usize, message: TimeMessage) {
        if let Some(delay) = self.links[from][to] {
            let delay = delay + self.rng.below(40 * US);
            self.schedule(delay, to, Event::Message(from, message));
        }
    }

    pub(super) fn run(&mut self, time: u64) -> Outcome {
        let end = self.now + time;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((when, _), (at, starts, event)) = next.remove_entry();
            self.now = when;
            let machine = &self.machines[at];
            if machine.time.is_none() || machine.starts != starts && !matches!(event, Event::Message(..)) {
                continue;
            }
            let hangs_until = if matches!(event, Event::Written(..)) { machine.disk_hangs_until } else { 0 };
            if let Some(wait) =
                machine.paused_until.max(hangs_until).checked_sub(when).filter(|wait| *wait > 0)
            {
                self.schedule(wait.min(SECOND), at, event);
                continue;
            }
            self.check(&self.all())?;
            self.handle(at, event);
            self.check(&[at])?;
        }
        self.now = end;
        self.check(&self.all())
    }

    /// Runs until `is_done`, for at most `limit`. Returns whether it is.
    pub(super) fn run_until(
        &mut self,
        limit: u64,
        is_done: impl Fn(&World) -> bool,
    ) -> Result<bool, Failure> {
        let end = self.now + limit;
        while !is_done(self) && self.now < end {
            self.run(20 * MS)?;
        }
        Ok(is_done(self))
    }

    fn handle(&mut self, at: usize, event: Event) {
        let (moment, machine) = (self.moment(at), &mut self.machines[at]);
        let Some(time) = &mut machine.time else { return };
        match event {
            Event::Round => {
                for (to, message) in time.poll(&moment) {
                    self.send(at, to.get() as usize - 1, message);
                }
                self.beat(at);
                self.write(at);
                self.lead(at);
                self.schedule(POLL_EVERY, at, Event::Round);
            }
            Event::Message(from, message) => {
                if let Some(reply) = time.receive(id(from), message, &moment) {
                    self.send(at, from, reply);
                }
            }
            Event::Written(memory, set) => {
                machine.is_writing = false;
                if let Some(memory) = memory {
                    machine.memory = Some(memory);
                    time.end_store(memory);
                }
                if let Some(set) = set {
                    time.set_stored(set.number);
                    if !self.bugs.has(Bug::SetForgotten) || machine.set.number == 0 {
                        machine.set = set;
                    }
                }
            }
        }
    }

    /// Tells some other machine the number of the set.
    fn beat(&mut self, at: usize) {
        let to = self.rng.below(self.machines.len() as u64) as usize;
        let number = self.machines[at].time.as_ref().map_or(0, |time| time.set().number);
        if self.links[at][to].is_some() {
            self.with_time(to, |time, _| time.hear_of(id(at), number));
        }
    }

    fn write(&mut self, at: usize) {
        let (mono, machine) = (self.moment(at).mono, &mut self.machines[at]);
        let Some(time) = machine.time.as_mut().filter(|_| !machine.is_writing) else { return };
        let memory = if time.is_store_due(mono) { time.begin_store(mono) } else { None };
        let set = time.unstored_set();
        if memory.is_some() || set.is_some() {
            machine.is_writing = true;
            let takes = self.rng.below(20 * MS);
            self.schedule(takes, at, Event::Written(memory, set));
        }
    }

    /// The system shard decides only while its leader has a time.
    fn lead(&mut self, at: usize) {
        let Some(now) = self.reading(at).filter(|_| at == self.leader) else { return };
        let (moment, members) = (self.moment(at), self.all().into_iter().map(id).collect::<Vec<_>>());
        let Some(time) = &mut self.machines[at].time else { return };
        if time.set().number == self.decided.number {
            let aimed = time.set().aimed_at(self.wanted.clone());
            if let Some(next) = aimed.or_else(|| time.successor(&members, Some(now), moment.mono)) {
                self.decided = next;
            }
        }
        time.adopt(self.decided.clone(), &moment);
    }

    fn check(&mut self, machines: &[usize]) -> Outcome {
        for at in machines.iter().copied() {
            let Some(now) = self.reading(at) else {
                if self.must_read.contains(&at) {
                    return Err(Failure::Liveness(format!("node {} has lost the time", id(at))));
                }
                continue;
            };
            let (earliest, by) = self.returned;
            if now.latest() < earliest {
                let (gap, at, by) = (earliest.since(now.latest()), id(at), id(by));
                return Err(Failure::Order(format!("node {at} reads {gap:?} below a reading of node {by}")));
            }
            self.returned = self.returned.max((now.earliest(), at));
            self.machines[at].past = self.machines[at].past.max(now.earliest());
        }
        Ok(())
    }
}
