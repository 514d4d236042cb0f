//! A machine's own clock and the daemon that keeps it: what `--clock system` has to judge.
//!
//! The time of day is off by an offset that moves in a straight line from one event to the next: the crystal's drift, and the
//! correction that the daemon makes by slewing. Daemons differ in what they tell of it.

use meridian_truetime::{ChronyReport, SystemClock, Unbounded};
use meridian_types::{Duration, KernelReading, Leap, SeededRng, Timestamp, TtInterval};

const SECOND: u64 = 1_000_000_000;

/// How often a daemon compares the clock with its source.
const UPDATE: Duration = Duration::from_millis(2_500);

/// The kernel widens the bound by this.
const TOLERANCE_PPM: u64 = 500;

/// What keeps a clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Daemon {
    /// Tells the kernel a bound that lacks the correction, and all of it when asked.
    Chronyd,
    /// Steers by the kernel's loop, which knows the correction.
    Ntpd,
    /// Tells no error and no estimate.
    Timesyncd,
    /// Tells no error.
    Ptp,
}

/// A leap second at the end of this day: when it comes, in absolute time, and what the clock would show a second later.
#[derive(Clone, Copy, Debug)]
struct LeapSecond {
    at: Timestamp,
    midnight: u64,
}

/// See the module.
pub struct MachineClock {
    daemon: Daemon,
    judge: SystemClock,
    leap: Option<LeapSecond>,
    /// The last event: an update, or a disruption.
    since: Timestamp,
    /// How far the clock was ahead of absolute time then.
    offset_ns: i64,
    /// How fast the crystal is, as far as the daemon does not know it.
    drift_ppm: i64,
    /// What the daemon set out to correct at the last update, and how fast it does.
    correcting_ns: i64,
    slewing_ppm: u64,
    /// The error of the last measurement, at most.
    measured: Duration,
    updated: Timestamp,
}

impl MachineClock {
    /// A machine whose daemon has just measured the clock, which may be far off; at `start`.
    pub fn new(judge: SystemClock, start: Timestamp, rng: &mut SeededRng) -> Self {
        let daemons = [Daemon::Chronyd, Daemon::Chronyd, Daemon::Ntpd, Daemon::Ntpd];
        let mut clock = MachineClock {
            daemon: daemons[rng.below(4) as usize],
            judge,
            leap: None,
            since: start,
            offset_ns: signed(rng, 20_000_000),
            drift_ppm: signed(rng, 50),
            correcting_ns: 0,
            slewing_ppm: 0,
            measured: Duration::ZERO,
            updated: start,
        };
        clock.update(start, rng);
        clock
    }

    /// The day ends with a leap second at `at`.
    pub fn announce_leap(&mut self, at: Timestamp) {
        // Any midnight will do that is far enough from the clock's zero.
        self.leap = Some(LeapSecond { at, midnight: 20_000 * 86_400 * SECOND });
    }

    /// Another daemon takes over: one that tells no error, or one that does.
    pub fn change_daemon(&mut self, at: Timestamp, rng: &mut SeededRng) {
        self.settle(at);
        let daemons = [Daemon::Chronyd, Daemon::Ntpd, Daemon::Timesyncd, Daemon::Ptp];
        self.daemon = daemons[rng.below(4) as usize];
        self.update(at, rng);
    }

    /// The network is back after a long time, in which the clock has gone far astray; the daemon finds out and corrects it.
    pub fn end_outage(&mut self, at: Timestamp, rng: &mut SeededRng) {
        self.settle(at);
        self.offset_ns += signed(rng, 150_000_000);
        self.update(at, rng);
    }

    /// An operator sets the clock, and has chronyd keep it.
    pub fn mend(&mut self, at: Timestamp, rng: &mut SeededRng) {
        self.settle(at);
        self.offset_ns = 0;
        self.daemon = Daemon::Chronyd;
        self.update(at, rng);
    }

    /// The machine wakes up at `at`, and has guessed how long it slept.
    pub fn disrupt(&mut self, at: Timestamp, rng: &mut SeededRng) {
        self.settle(at);
        self.offset_ns += signed(rng, 900_000_000);
        let reading = self.kernel(at);
        self.judge.disrupt(&reading);
    }

    /// Where the clock puts absolute time at `at`.
    pub fn read(&mut self, at: Timestamp, rng: &mut SeededRng) -> Result<TtInterval, Unbounded> {
        if at.since(self.updated) >= UPDATE {
            self.settle(at);
            self.update(at, rng);
        }
        let kernel = self.kernel(at);
        let report = (self.daemon == Daemon::Chronyd).then(|| self.chronyd(at, &kernel));
        let bound = self.judge.bound(&kernel, report.as_ref())?;
        let base = Duration::from_nanos(self.base());
        Ok(TtInterval::new(bound.earliest().saturating_sub(base), bound.latest().saturating_sub(base)))
    }

    /// What the calendar is ahead of the simulation's time.
    fn base(&self) -> u64 {
        self.leap.map_or(0, |leap| leap.midnight - SECOND - leap.at.as_nanos())
    }

    /// The line so far ends, and another begins at `at`.
    fn settle(&mut self, at: Timestamp) {
        self.offset_ns = self.offset(at);
        self.correcting_ns = self.left(at);
        self.since = at;
    }

    /// The daemon compares the clock with its source.
    fn update(&mut self, at: Timestamp, rng: &mut SeededRng) {
        self.measured = Duration::from_micros(1 + rng.below(2_000));
        // Those that tell no error have no better one.
        if matches!(self.daemon, Daemon::Timesyncd | Daemon::Ptp) {
            self.measured = Duration::from_millis(20);
        }
        self.correcting_ns = self.offset_ns + signed(rng, self.measured.as_nanos());
        self.slewing_ppm = [500, 10_000, 80_000][rng.below(3) as usize];
        self.since = at;
        self.updated = at;
    }

    /// What is left to correct.
    fn left(&self, at: Timestamp) -> i64 {
        let done = at.since(self.since).as_nanos() * self.slewing_ppm / 1_000_000;
        let left = self.correcting_ns.unsigned_abs().saturating_sub(done) as i64;
        left * self.correcting_ns.signum()
    }

    fn offset(&self, at: Timestamp) -> i64 {
        let drifted = at.since(self.since).as_nanos() as i64 * self.drift_ppm / 1_000_000;
        self.offset_ns + drifted - (self.correcting_ns - self.left(at))
    }

    fn kernel(&self, at: Timestamp) -> KernelReading {
        let (utc, mut leap) = self.calendar(at);
        let mut time = Timestamp::from_nanos(utc.saturating_add_signed(self.offset(at)));
        // The kernel repeats the second at its own midnight, which comes early to a clock that is ahead.
        if let Some(end) = self.leap
            && leap == Leap::Insert
            && time.as_nanos() >= end.midnight
        {
            (time, leap) = (time.saturating_sub(Duration::from_nanos(SECOND)), Leap::None);
        }
        let grown = Duration::from_nanos(at.since(self.updated).as_nanos() / SECOND * TOLERANCE_PPM * 1_000);
        let step = Duration::from_micros(TOLERANCE_PPM);
        let is_told = matches!(self.daemon, Daemon::Chronyd | Daemon::Ntpd);
        let is_steered_by_kernel = matches!(self.daemon, Daemon::Ntpd | Daemon::Timesyncd);
        let left = Duration::from_nanos(self.left(at).unsigned_abs());
        KernelReading {
            time,
            error_max: if is_told { self.measured + grown + step } else { grown + step },
            error_estimated: match self.daemon {
                Daemon::Chronyd | Daemon::Ntpd => Duration::from_micros(50),
                Daemon::Timesyncd => Duration::ZERO,
                Daemon::Ptp => Duration::from_secs(16),
            },
            correction: if is_steered_by_kernel { left } else { Duration::ZERO },
            is_steered_by_kernel,
            leap,
            is_synchronised: true,
        }
    }

    fn chronyd(&self, at: Timestamp, kernel: &KernelReading) -> ChronyReport {
        let since = at.since(self.updated).as_nanos();
        let updated = kernel.time.saturating_sub(Duration::from_nanos(since));
        ChronyReport {
            reference: 0x0a00_0001,
            is_synchronised: true,
            updated,
            leap: kernel.leap,
            correction: Duration::from_nanos(self.left(at).unsigned_abs()),
            root_delay: self.measured,
            root_dispersion: self.measured.half_up() + Duration::from_nanos(since * 60 / 1_000_000 + 1),
            follows_reference_clock: false,
            disputed: None,
        }
    }

    /// What a perfect clock shows, as Linux keeps it, and the leap second that it announces.
    fn calendar(&self, at: Timestamp) -> (u64, Leap) {
        let shown = at.as_nanos() + self.base();
        match self.leap {
            // The inverse of `meridian_truetime::spread_leap`: of `left` to midnight a 20,000th is spread already.
            Some(leap) if at < leap.at => {
                let left = u128::from(leap.midnight - SECOND - shown) * 20_000 / 19_999;
                (leap.midnight - left as u64, Leap::Insert)
            }
            Some(_) | None => (shown, Leap::None),
        }
    }
}

/// A number between `-reach` and `reach`.
fn signed(rng: &mut SeededRng, reach: u64) -> i64 {
    rng.below(2 * reach + 1) as i64 - reach as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_judged_holds_absolute_time_or_has_none() {
        let at = |ms: u64| Timestamp::from_nanos(1_000_000 * SECOND + ms * 1_000_000);
        let (mut bounded, mut refused) = (0, 0);
        for seed in 0..300 {
            let mut rng = SeededRng::new(seed);
            let mut clock = MachineClock::new(SystemClock::new(None), at(0), &mut rng);
            if seed % 2 == 0 {
                clock.announce_leap(at(15_000));
            }
            for ms in (0..30_000).step_by(97) {
                match rng.below(100) {
                    0 => clock.change_daemon(at(ms), &mut rng),
                    1 => clock.end_outage(at(ms), &mut rng),
                    2 => clock.disrupt(at(ms), &mut rng),
                    _ => {}
                }
                match clock.read(at(ms), &mut rng) {
                    Ok(tt) => {
                        bounded += 1;
                        assert!(!tt.after(at(ms)) && !tt.before(at(ms)), "seed {seed}, {ms} ms: {tt:?}");
                    }
                    Err(_) => refused += 1,
                }
            }
        }
        assert!(bounded > 1_000 && refused > 1_000, "{bounded} bounded, {refused} refused");
    }
}
