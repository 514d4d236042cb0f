//! One keeper's clock: its promises, its ceiling, its silences and its steering.
//!
//! ```text
//!              a start, a break, far off target, no target
//!   answering -------------------------------------------> silent: jumps to the target
//!       ^                                                     |
//!       +---- its promises have ended, it is on target and above its floor
//! ```

use meridian_types::{Duration, Timestamp, TtInterval};

use super::planted::{Bug, Bugs};
use super::steps::{RefusedStep, Steps};
use super::{CEILING_LEAD, PROMISE, SLEW_MAX_PPM, Telling, gap, promise_end};
use crate::Mono;

/// A keeper that is surely this far from the target falls silent, if the others can do without it.
pub(super) const OFF_TARGET: Duration = Duration::from_millis(2);

/// From this distance on it always does. Slewing would take minutes.
pub(super) const FAR_OFF_TARGET: Duration = Duration::from_millis(100);

const STORE_EVERY: Duration = Duration::from_secs(1);

/// The slew towards the system clocks, which is meant to reach them in [`PULL_SECONDS`].
const PULL_MAX_PPM: i64 = 250;
const PULL_SECONDS: i64 = 60;

/// The slew for a distance that lies within the round trips. Where answers are slower one way, all keepers seem ahead
/// of each other, so this stays well below the pull.
const GUESS_MAX_PPM: i64 = 50;

/// The part of a keeper that outlives its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeeperMemory {
    pub clock: Timestamp,
    /// No promise reaches beyond it. Zero if the keeper has made none.
    pub ceiling: Timestamp,
    pub refused: Option<RefusedStep>,
    /// It has stopped cleanly while no other node had a promise of it, so its next start need not wait.
    pub is_quiet: bool,
}

/// Why a keeper promises nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Silence {
    /// Its earlier promises may still be in use.
    Waiting,
    /// It hears no majority, or most system clocks have stepped.
    NoTarget,
    /// Its clock has yet to pass what it may have promised.
    BelowFloor,
    /// Its clock is ahead of the others, and goes back once they tell the time.
    Ahead,
    /// Its disk has not stored a ceiling that is high enough.
    NoCeiling,
}

impl std::fmt::Display for Silence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Silence::Waiting => "it waits until its earlier promises have ended",
            Silence::NoTarget => "it has no majority of keepers to follow",
            Silence::BelowFloor => "its clock has yet to pass the time that it had promised",
            Silence::Ahead => "its clock is ahead of the other keepers",
            Silence::NoCeiling => "its disk has not stored the clock",
        })
    }
}

/// The time at which a keeper aims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) time: TtInterval,
    /// The distance from there to the system clocks, in nanoseconds.
    pub(super) pull: i64,
    /// A majority of the other keepers answers and is on target.
    pub(super) can_spare: bool,
    /// Every keeper has told its clock.
    pub(super) is_unanimous: bool,
}

/// The sure distance from `clock` to `time` in nanoseconds: zero within the interval.
pub(super) fn distance(clock: Timestamp, time: TtInterval) -> i64 {
    gap(clock.clamp(time.earliest(), time.latest()), clock)
}

/// Invariants: while a promise lasts, the clock keeps within [`SLEW_MAX_PPM`] of the oscillator. No promise reaches
/// beyond the ceiling on the disk. The clock of each promise is at or above every `earliest` that ended promises of this
/// keeper have led to.
#[derive(Debug)]
pub(super) struct Keeper {
    /// The clock showed `time` at `at`, and has run fast by `slew_ppm` since.
    at: Mono,
    time: Timestamp,
    slew_ppm: i64,
    /// `None` while it answers.
    silence: Option<Silence>,
    /// No reading uses its promises after this.
    quiet_from: Mono,
    /// The same for the readings of other nodes.
    others_quiet_from: Mono,
    /// See [`KeeperMemory::is_quiet`].
    has_stopped_alone: bool,
    /// It answers again only from this time on.
    floor: Timestamp,
    /// The floor is from a reading, or there were no promises.
    may_go_back: bool,
    /// The lesser of the ceiling on the disk and the one that is being written.
    ceiling: Timestamp,
    /// The last record that was handed out, and when.
    handed: Option<(KeeperMemory, Mono)>,
    /// When it last had a target, or began to look for one.
    targeted: Mono,
    steps: Steps,
    bugs: Bugs,
}

impl Keeper {
    /// A silent keeper. Without a memory it has never promised anything, and begins at `system`.
    pub(super) fn new(memory: Option<KeeperMemory>, system: Timestamp, mono: Mono, bugs: Bugs) -> Keeper {
        let ceiling = memory.map_or(Timestamp::ZERO, |memory| memory.ceiling);
        let is_new = ceiling == Timestamp::ZERO;
        let is_quiet = is_new || memory.is_some_and(|memory| memory.is_quiet);
        let quiet_from = if is_quiet { mono } else { promise_end(mono) };
        Keeper {
            at: mono,
            time: memory.filter(|_| !is_new).map_or(system, |memory| memory.clock),
            slew_ppm: 0,
            silence: Some(Silence::Waiting),
            quiet_from,
            others_quiet_from: quiet_from,
            has_stopped_alone: false,
            floor: if bugs.has(Bug::NoCeiling) && !is_new { Timestamp::ZERO.next() } else { ceiling },
            may_go_back: is_new,
            ceiling,
            handed: None,
            targeted: mono,
            steps: Steps::resumed(memory.and_then(|memory| memory.refused)),
            bugs,
        }
    }

    pub(super) fn clock(&self, mono: Mono) -> Timestamp {
        let elapsed = mono.since(self.at);
        let slewed = elapsed.ppm(self.slew_ppm.unsigned_abs());
        self.time + if self.slew_ppm < 0 { elapsed.saturating_sub(slewed) } else { elapsed + slewed }
    }

    fn set(&mut self, time: Timestamp, slew_ppm: i64, mono: Mono) {
        assert!(slew_ppm.unsigned_abs() <= SLEW_MAX_PPM, "a slew of {slew_ppm} ppm breaks a promise");
        (self.at, self.time, self.slew_ppm) = (mono, time, slew_ppm);
    }

    pub(super) fn silence(&self, mono: Mono) -> Option<Silence> {
        let reach = if self.bugs.has(Bug::CeilingWithoutPromise) { Duration::ZERO } else { PROMISE };
        self.silence.or((self.clock(mono) + reach > self.ceiling).then_some(Silence::NoCeiling))
    }

    pub(super) fn refused(&self) -> Option<RefusedStep> {
        self.steps.refused
    }

    /// Looks at the system clock, and with `accepts` believes it.
    pub(super) fn see_system(&mut self, system: Timestamp, accepts: bool, mono: Mono) {
        self.steps.see(system, self.clock(mono), mono);
        self.steps.refused = self.steps.refused.filter(|_| !accepts);
    }

    /// The answer to a poll, after [`Keeper::see_system`].
    pub(super) fn tell(&mut self, system: Timestamp, mono: Mono) -> Telling {
        let (clock, is_promise) = (self.clock(mono), self.silence(mono).is_none());
        if is_promise {
            (self.quiet_from, self.floor, self.may_go_back) = (promise_end(mono), clock + PROMISE, false);
        }
        Telling { clock, is_promise, system: self.steps.refused.is_none().then_some(system) }
    }

    /// Notes that an answer goes to another node.
    pub(super) fn note_asker(&mut self, mono: Mono) {
        self.others_quiet_from = promise_end(mono);
    }

    /// Falls silent for good. This node reads its clock no more.
    pub(super) fn stop(&mut self, mono: Mono) {
        self.has_stopped_alone = self.silence.is_none() && mono > self.others_quiet_from;
        self.fall_silent();
    }

    pub(super) fn fall_silent(&mut self) {
        self.silence = self.silence.or(Some(Silence::Waiting));
    }

    /// The oscillator has not counted for an unknown time, and then skipped ahead.
    pub(super) fn note_break(&mut self, mono: Mono) {
        self.set(self.time, 0, mono);
        self.steps = Steps::resumed(self.steps.refused);
        self.begin_anew(self.floor, mono);
    }

    /// Lost keepers may have made promises that reach up to the ceiling above the survivors' `past`.
    pub(super) fn recover(&mut self, past: Timestamp, mono: Mono) {
        self.set(self.clock(mono).max(past), 0, mono);
        self.begin_anew(past + CEILING_LEAD, mono);
    }

    fn begin_anew(&mut self, floor: Timestamp, mono: Mono) {
        self.fall_silent();
        (self.quiet_from, self.floor, self.may_go_back) = (promise_end(mono), self.floor.max(floor), false);
    }

    /// Takes in a reading of this node. Once no promise of this keeper is in use, its `latest` covers them all (T-1).
    pub(super) fn see_reading(&mut self, now: TtInterval, mono: Mono) {
        let is_quiet = mono > self.quiet_from || self.bugs.has(Bug::FloorReadEarly);
        if self.silence.is_some() && is_quiet {
            let read = if self.bugs.has(Bug::FloorFromEarliest) { now.earliest() } else { now.latest() };
            (self.floor, self.may_go_back) = (self.floor.min(read), true);
        }
    }

    /// Sets the clock, if its earlier promises allow a jump either way.
    pub(super) fn go_to(&mut self, time: Timestamp, mono: Mono) {
        if self.silence.is_some() && self.may_go_back {
            self.set(time, 0, mono);
        }
    }

    /// Slews or jumps towards the target, and begins or ends a silence.
    pub(super) fn steer(&mut self, target: Option<Target>, mono: Mono) {
        let is_overdue = mono.since(self.targeted) > PROMISE;
        // The first clocks wait for each other. The later of two may be minutes from the median of three.
        let is_first = self.floor == Timestamp::ZERO;
        let Some(target) = target.filter(|target| target.is_unanimous || !is_first || is_overdue) else {
            self.set(self.clock(mono), 0, mono);
            if is_overdue || self.silence.is_some() {
                self.silence = Some(Silence::NoTarget);
            }
            return;
        };
        if !is_first {
            self.targeted = mono;
        }
        let mut clock = self.clock(mono);
        let off = distance(clock, target.time);
        if off.unsigned_abs() > if target.can_spare { OFF_TARGET } else { FAR_OFF_TARGET }.as_nanos() {
            self.fall_silent();
        }
        if self.silence.is_some() {
            if off > 0 || off < 0 && self.may_go_back {
                clock = target.time.midpoint();
            }
            self.silence = if mono < self.quiet_from && !self.bugs.has(Bug::NoSilence) {
                Some(Silence::Waiting)
            } else if distance(clock, target.time).unsigned_abs() > OFF_TARGET.as_nanos() {
                Some(Silence::Ahead)
            } else {
                (clock < self.floor).then_some(Silence::BelowFloor)
            };
        }
        // A microsecond in a second is one ppm.
        let sure = distance(clock, target.time) / 1_000;
        let guess = (gap(target.time.midpoint(), clock) / 1_000 - sure).clamp(-GUESS_MAX_PPM, GUESS_MAX_PPM);
        let pull = (target.pull / 1_000 / PULL_SECONDS).clamp(-PULL_MAX_PPM, PULL_MAX_PPM);
        self.set(clock, (sure + guess + pull).clamp(-(SLEW_MAX_PPM as i64), SLEW_MAX_PPM as i64), mono);
    }

    fn memory(&self, mono: Mono) -> KeeperMemory {
        let clock = self.clock(mono);
        let lead = if self.silence.is_none() { clock + CEILING_LEAD } else { Timestamp::ZERO };
        let ceiling = if self.has_stopped_alone { clock } else { self.floor.max(lead) };
        KeeperMemory { clock, ceiling, refused: self.steps.refused, is_quiet: self.has_stopped_alone }
    }

    /// True if the record has aged, lacks a refusal, or holds up the promises.
    pub(super) fn is_store_due(&self, mono: Mono) -> bool {
        self.handed.is_none_or(|(handed, at)| {
            mono.since(at) >= STORE_EVERY
                || handed.refused.is_some() != self.steps.refused.is_some()
                || self.silence.is_none() && handed.ceiling < self.clock(mono) + PROMISE
        })
    }

    /// The record to write now. One write ends before the next begins.
    pub(super) fn begin_store(&mut self, mono: Mono) -> KeeperMemory {
        let memory = self.memory(mono);
        self.ceiling = self.ceiling.min(memory.ceiling);
        self.handed = Some((memory, mono));
        memory
    }

    pub(super) fn stored(&mut self, memory: KeeperMemory) {
        self.ceiling = memory.ceiling;
    }
}
