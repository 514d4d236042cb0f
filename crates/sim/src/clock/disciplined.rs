//! A node's clock as the server runs it: `DisciplinedClock`, polled against simulated masters over a bad network.
//!
//! ```text
//!   Poll ---d1---> master answers for absolute time at + d1 ---d2---> PollDone: sample, agreement, snapshot
//! ```
//! `d1` and `d2` are drawn apart, so round trips are as asymmetric as Cristian's method must bear. A crash forgets what
//! the process knew; the oscillator, which is the machine's, goes on.

use meridian_truetime::{
    ClockConfig, ClockInput, Continuity, DisciplinedClock, MasterId, MasterModel, Mono, Sample,
};
use meridian_types::{Duration, SeededRng, Timestamp, TtInterval};

use super::{MachineClock, Oscillator, Standstill};

/// Time masters of a cluster. One of them may be wrong.
pub const MASTERS: u32 = 3;

/// How often each node polls each master.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1_000);

/// A poll without an answer fails after this time.
const POLL_TIMEOUT: Duration = Duration::from_millis(700);

/// A poll on its way.
#[derive(Clone, Copy, Debug)]
pub struct Poll {
    master: MasterId,
    sent: Mono,
    answer: Option<TtInterval>,
}

/// Where a node's time comes from.
pub enum Source {
    /// Time masters.
    Masters,
    /// The machine's own clock.
    Machine(Box<MachineClock>),
}

/// See the module.
pub struct DisciplinedNode {
    /// The machine's.
    oscillator: Oscillator,
    continuity: Continuity,
    source: Source,
    clock: DisciplinedClock,
    /// The bug in the clock.
    #[cfg(feature = "planted-bugs")]
    planted: Option<meridian_truetime::Planted>,
}

impl DisciplinedNode {
    /// A node that has heard of no master yet.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn new(oscillator: Oscillator, source: Source, at: Timestamp) -> Self {
        let continuity = Continuity::new(&oscillator.counters(at), Duration::ZERO);
        let clock = DisciplinedClock::new(config(&source));
        DisciplinedNode { oscillator, continuity, source, clock }
    }

    /// A node that has heard of no master yet.
    #[cfg(feature = "planted-bugs")]
    pub fn new(
        oscillator: Oscillator,
        source: Source,
        at: Timestamp,
        planted: Option<meridian_truetime::Planted>,
    ) -> Self {
        let mut continuity = Continuity::new(&oscillator.counters(at), Duration::ZERO);
        continuity.planted = planted;
        let clock = DisciplinedClock::new(ClockConfig { planted, ..config(&source) });
        DisciplinedNode { oscillator, continuity, source, clock, planted }
    }

    /// The process starts again and knows nothing.
    pub fn restart(&mut self) {
        #[cfg(feature = "planted-bugs")]
        let config = ClockConfig { planted: self.planted, ..config(&self.source) };
        #[cfg(not(feature = "planted-bugs"))]
        let config = config(&self.source);
        self.clock = DisciplinedClock::new(config);
    }

    /// What the oscillator shows at the absolute time `at`.
    pub fn mono(&self, at: Timestamp) -> Timestamp {
        Timestamp::from_nanos(self.reading(at).as_nanos())
    }

    /// The absolute time at which the oscillator will show at least `mono`, if nothing disturbs it.
    pub fn when(&self, mono: Timestamp) -> Timestamp {
        self.oscillator.when(mono.saturating_sub(Duration::from_nanos(self.continuity.added)))
    }

    /// The crystal changes its rate.
    pub fn set_rate(&mut self, at: Timestamp, rate_ppm: u64) {
        self.oscillator.set_rate(at, rate_ppm);
    }

    /// The machine does nothing for `length`, and finds out when it wakes up. No one asks it before.
    pub fn stand_still(&mut self, at: Timestamp, length: Duration, cause: Standstill, rng: &mut SeededRng) {
        self.oscillator.stand_still(at, length, cause);
        if let Source::Machine(machine) = &mut self.source {
            machine.disrupt(at, rng);
        }
        let counters = self.oscillator.counters(at);
        if self.continuity.is_broken(&counters) {
            let skip = self.continuity.mend(&counters);
            self.clock.step(ClockInput::Skipped(skip), self.reading(at));
        }
    }

    /// The machine's own clock, where that is the source.
    pub fn machine(&mut self) -> Option<&mut MachineClock> {
        match &mut self.source {
            Source::Masters => None,
            Source::Machine(machine) => Some(machine),
        }
    }

    /// How many sources are polled.
    pub fn sources(&self) -> u32 {
        sources(&self.source)
    }

    /// What TrueTime answers at the absolute time `at`.
    pub fn tt(&self, at: Timestamp) -> Option<TtInterval> {
        self.clock.now(self.reading(at))
    }

    fn reading(&self, at: Timestamp) -> Mono {
        self.continuity.mono(&self.oscillator.counters(at))
    }

    /// Asks a master; the poll is over at the moment returned.
    pub fn poll(
        &mut self,
        index: u32,
        master: &MasterModel,
        at: Timestamp,
        rng: &mut SeededRng,
    ) -> (Timestamp, Poll) {
        if let Source::Machine(machine) = &mut self.source {
            // The machine asks itself, which takes no time.
            let answer = machine.read(at, rng).ok();
            return (at, Poll { master: MasterId(index), sent: self.reading(at), answer });
        }
        let there = way(rng);
        let back = way(rng);
        let answer = if rng.chance(1, 50) { None } else { master.answer(at + there) };
        let answer = answer.filter(|_| there + back < POLL_TIMEOUT);
        let done = if answer.is_some() { there + back } else { POLL_TIMEOUT };
        (at + done, Poll { master: MasterId(index), sent: self.reading(at), answer })
    }

    /// A poll is over. True when the clock is sure afterwards.
    pub fn poll_done(&mut self, poll: Poll, at: Timestamp) -> bool {
        let received = self.reading(at);
        let input = match poll.answer {
            Some(answer) => ClockInput::PollResult {
                master: poll.master,
                sample: Sample {
                    sent_mono: poll.sent,
                    received_mono: received,
                    master_earliest: answer.earliest(),
                    master_latest: answer.latest(),
                },
            },
            None => ClockInput::PollFailed { master: poll.master },
        };
        self.clock.step(input, received);
        self.clock.now(received).is_some()
    }
}

fn sources(source: &Source) -> u32 {
    match source {
        Source::Masters => MASTERS,
        Source::Machine(_) => 1,
    }
}

fn config(source: &Source) -> ClockConfig {
    // These runs have no operator. Refusals are tested by `crate::wrong_clocks`.
    let config = ClockConfig::new((0..sources(source)).map(MasterId).collect(), POLL_INTERVAL);
    ClockConfig { follows_jumps: true, ..config }
}

/// One way between a node and a master: mostly short, now and then stuck in a queue.
fn way(rng: &mut SeededRng) -> Duration {
    let us = if rng.chance(1, 30) { rng.below(60_000) } else { 50 + rng.below(1_500) };
    Duration::from_micros(us)
}
