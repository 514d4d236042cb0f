//! Nodes that have only a clock, a folder and beats, and commit to one shard.

use std::collections::VecDeque;

use meridian_truetime::{
    ClockConfig, ClockEvent, ClockInput, ClockMemory, ClockReport, DisciplinedClock, MasterId, Mono, SKIP,
    Sample, Skip, Unsure, majority,
};
use meridian_types::{Duration, NodeId, SeededRng, Timestamp, TtInterval, limits};

const TICK_MS: u64 = 50;
const UNCERTAINTY: Duration = Duration::from_micros(500);

/// How far a GLOBAL commit lies in the future.
const GLOBAL_LEAD: Duration = Duration::from_millis(900);

/// The checkers' demands on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Duty {
    /// Its clock is right, and stays sure.
    Serves,
    /// It may be unsure, but never sure of a wrong time.
    IsRightOrUnsure,
    /// It cannot know that its time is wrong. Its reads must be current all the same.
    Reads,
}

struct Beat {
    from: usize,
    arrives: Timestamp,
    report: ClockReport,
}

pub(super) struct Node {
    pub(super) duty: Duty,
    /// The error of its time source.
    pub(super) offset_ms: i64,
    pub(super) is_cut: bool,
    /// Its process stands still until then, while its oscillator goes on.
    pub(super) paused_until: Timestamp,
    clock: Option<DisciplinedClock>,
    mono: Mono,
    rate_ppm: u64,
    inbox: VecDeque<Beat>,
    stored: ClockMemory,
    logged: Timestamp,
}

pub(super) struct World {
    pub(super) rng: SeededRng,
    pub(super) now: Timestamp,
    pub(super) nodes: Vec<Node>,
    /// So many of the first nodes have the shard's replicas.
    pub(super) members: usize,
    /// Beats take up to this long.
    pub(super) delay_ms: u64,
    pub(super) is_idle: bool,
    config: ClockConfig,
    ticks: u64,
    /// Commits that wait for their timestamps to pass.
    waiting: Vec<Timestamp>,
    acknowledged: Timestamp,
}

fn id(node: usize) -> NodeId {
    NodeId::new(node as u32 + 1)
}

impl Node {
    fn time(&self) -> Option<TtInterval> {
        self.clock.as_ref()?.now(self.mono)
    }

    fn step(&mut self, input: ClockInput) -> Result<(), String> {
        let Some(clock) = &mut self.clock else { return Ok(()) };
        let events = clock.step(input, self.mono).events;
        match events.iter().find(|event| matches!(event, ClockEvent::Unsure(_))) {
            Some(event) if self.duty == Duty::Serves => Err(format!("a right clock is stopped: {event:?}")),
            _ => Ok(()),
        }
    }

    fn poll(&mut self, now: Timestamp) -> Result<(), String> {
        let shown = Timestamp::from_nanos(now.as_nanos().saturating_add_signed(self.offset_ms * 1_000_000));
        let sample = Sample {
            sent_mono: self.mono,
            received_mono: self.mono,
            master_earliest: shown.saturating_sub(UNCERTAINTY),
            master_latest: shown + UNCERTAINTY,
        };
        self.step(ClockInput::PollResult { master: MasterId(0), sample })
    }
}

impl World {
    pub(super) fn new(seed: u64, config: ClockConfig) -> World {
        let mut rng = SeededRng::new(seed);
        let (count, members) = [(3, 3), (5, 3), (1, 1), (5, 5), (2, 2)][(seed % 5) as usize];
        let node = |_| Node {
            duty: Duty::IsRightOrUnsure,
            offset_ms: 0,
            is_cut: false,
            paused_until: Timestamp::ZERO,
            clock: None,
            mono: Mono::default(),
            rate_ppm: 1_000_000 - 150 + rng.below(300),
            inbox: VecDeque::new(),
            stored: ClockMemory::default(),
            logged: Timestamp::ZERO,
        };
        let nodes = (0..count).map(node).collect();
        World {
            rng,
            now: Timestamp::from_nanos(1 << 60),
            nodes,
            members,
            delay_ms: 100,
            is_idle: false,
            config,
            ticks: 0,
            waiting: Vec::new(),
            acknowledged: Timestamp::ZERO,
        }
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].clock.is_some()
    }

    pub(super) fn is_sure(&self, node: usize) -> bool {
        self.nodes[node].time().is_some()
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.nodes[node].clock = None;
        self.nodes[node].inbox.clear();
    }

    /// Starts a new process on the node's folder, in place of any that runs.
    pub(super) fn start(&mut self, node: usize) -> Result<(), String> {
        self.stop(node);
        let referees = if node < self.members { self.members } else { self.nodes.len() };
        let referees = (0..referees).filter(|other| *other != node).map(id).collect();
        let (salt, node) = (self.rng.next_u64(), &mut self.nodes[node]);
        (node.clock, node.mono) = (Some(DisciplinedClock::new(self.config.clone())), Mono::from_nanos(1));
        node.step(ClockInput::Opened { memory: node.stored, salt })?;
        node.step(ClockInput::Committed(node.logged))?;
        node.step(ClockInput::Referees(referees))
    }

    pub(super) fn accept(&mut self, node: usize) -> Result<(), String> {
        self.nodes[node].step(ClockInput::Accepted)
    }

    /// Time passes that the oscillators of `sleepers` do not count, and in which no node does anything.
    pub(super) fn sleep(
        &mut self,
        sleepers: &[usize],
        time: Duration,
        is_reported: bool,
    ) -> Result<(), String> {
        self.now += time;
        for (number, node) in self.nodes.iter_mut().enumerate() {
            let from = node.mono;
            if !sleepers.contains(&number) {
                // Its polls go on meanwhile.
                for second in (0..time.as_millis() / 1_000).rev() {
                    node.mono = node.mono.plus(Duration::from_secs(1));
                    node.poll(self.now.saturating_sub(Duration::from_secs(second)))?;
                }
            } else if is_reported {
                node.mono = from.plus(SKIP);
                node.step(ClockInput::Skipped(Skip { from }))?;
            }
            node.poll(self.now)?;
        }
        Ok(())
    }

    pub(super) fn run(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / TICK_MS).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Result<(), String> {
        self.ticks += 1;
        self.now += Duration::from_millis(TICK_MS);
        for node in &mut self.nodes {
            node.mono = node.mono.plus(Duration::from_nanos(TICK_MS * node.rate_ppm));
        }
        for number in 0..self.nodes.len() {
            self.work(number).map_err(|what| format!("node {}: {what}", id(number)))?;
        }
        self.commit();
        self.check()
    }

    fn work(&mut self, number: usize) -> Result<(), String> {
        let (now, phase) = (self.now, self.ticks + number as u64);
        let node = &mut self.nodes[number];
        if node.paused_until > now {
            return Ok(());
        }
        if phase.is_multiple_of(4) {
            node.poll(now)?;
        }
        while node.inbox.front().is_some_and(|beat| beat.arrives <= now) {
            let Some(Beat { from, report, .. }) = node.inbox.pop_front() else { break };
            node.step(ClockInput::Heard { from: id(from), report: Some(report) })?;
        }
        let unsure = || node.clock.as_ref()?.status(node.mono).unsure;
        if phase.is_multiple_of(20) && matches!(unsure(), Some(Unsure::NeedsRestart { .. })) {
            return self.start(number);
        }
        let Some(memory) = node.clock.as_ref().map(|clock| clock.memory(node.mono)) else { return Ok(()) };
        if phase.is_multiple_of(20) || memory.refusal.is_some() != node.stored.refusal.is_some() {
            node.stored = memory;
        }
        if node.is_cut || !phase.is_multiple_of(2) {
            return Ok(());
        }
        for to in (0..self.nodes.len()).filter(|to| *to != number) {
            let Node { clock: Some(clock), mono, .. } = &mut self.nodes[number] else { break };
            let report = clock.report(id(to), *mono);
            let arrives = now + Duration::from_millis(self.rng.below(self.delay_ms));
            if self.is_up(to) && !self.nodes[to].is_cut {
                self.nodes[to].inbox.push_back(Beat { from: number, arrives, report });
            }
        }
        Ok(())
    }

    /// The time of a member that gets the lease votes of a majority, and those voters.
    fn leader(&self) -> Option<(TtInterval, Vec<usize>)> {
        let time_of = |node: usize| {
            let node = &self.nodes[node];
            node.time().filter(|_| !node.is_cut && node.paused_until <= self.now)
        };
        (0..self.members).filter_map(time_of).find_map(|time| {
            let grants = |own: TtInterval| time.earliest() <= own.latest() + limits::EPSILON_MAX;
            let voters: Vec<usize> =
                (0..self.members).filter(|node| time_of(*node).is_some_and(grants)).collect();
            (voters.len() >= majority(self.members)).then_some((time, voters))
        })
    }

    fn commit(&mut self) {
        let Some((time, voters)) = self.leader() else { return };
        for at in self.waiting.extract_if(.., |at| time.after(*at)) {
            self.acknowledged = self.acknowledged.max(at);
        }
        if self.is_idle {
            return;
        }
        let at = time.latest() + if self.rng.chance(1, 4) { GLOBAL_LEAD } else { Duration::ZERO };
        self.waiting.push(at);
        for voter in voters {
            self.nodes[voter].logged = self.nodes[voter].logged.max(at);
        }
    }

    fn check(&self) -> Result<(), String> {
        let is_served = self.leader().is_some();
        for (number, node) in self.nodes.iter().enumerate() {
            let Some(time) = node.time() else { continue };
            if is_served && time.latest() < self.acknowledged {
                return Err(format!("a stale read at node {}", id(number)));
            }
            if node.duty != Duty::Reads && (time.after(self.now) || time.before(self.now)) {
                return Err(format!("node {} is sure of a wrong time: {time:?} at {}", id(number), self.now));
            }
        }
        Ok(())
    }
}
