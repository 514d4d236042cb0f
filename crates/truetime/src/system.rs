//! What can be known of the error of a machine's own clock, which a daemon disciplines.
//!
//! ```text
//!   the kernel: time, bound, estimate, correction, leap --+
//!   chronyd, where it answers: correction, root distance --+--> bound() --> absolute time is in this interval, or why not
//!   the operator's own least error -----------------------+
//! ```
//! The kernel passes on what the daemon told it, and not every daemon tells an error that it has measured:
//!
//! | daemon | what it tells the kernel | what bounds the clock |
//! |---|---|---|
//! | chronyd | half the root delay and the root dispersion; not what it has yet to correct | chronyd itself, asked for all three |
//! | ntpd | the same, and steers by the kernel's loop, which knows what is left to correct | the kernel |
//! | systemd-timesyncd | no error, no estimate | nothing |
//! | linuxptp | no error, and leaves the estimate alone | the operator's word |
//!
//! Chronyd's own bound is too narrow in two cases. It takes a reference clock for exact, although a hypervisor's is
//! only as good as its host. And it keeps its last good bound while it rejects sources that have all moved.

use meridian_types::{Duration, KernelReading, Leap, Timestamp, TtInterval, limits};

use crate::planted::Planted;
use crate::{drift_allowance, majority};

/// Up to this bound the kernel may only have widened what was zero: it does so by 500 us, once a second.
const NOT_MEASURED: Duration = Duration::from_micros(500);

/// The estimate that the kernel begins with, when no daemon has told one.
const ESTIMATE_UNSET: Duration = Duration::from_secs(16);

/// What chronyd calls its source while it serves the machine's own clock (`local` in its configuration): 127.127.1.1.
const LOCAL_REFERENCE: u32 = 0x7f7f_0101;

/// Chronyd moves the time of its last update along with the clock that it corrects, by less than this.
const CORRECTED_MEANWHILE: Duration = Duration::from_secs(1);

/// The error of a reference clock for which the operator declares none.
const REFERENCE_CLOCK_ERROR: Duration = Duration::from_millis(5);

/// A source that has missed so many polls before another one answered has no vote.
const POLLS_MISSED_MAX: u64 = 4;

/// Chronyd's last measurement of one source (`chronyc sources`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChronySample {
    /// The distance between the source and the time that chronyd holds.
    pub offset: Duration,
    /// The error of the measurement, with the source's own.
    pub error: Duration,
    pub age: Duration,
    /// The interval between two polls of the source.
    pub interval: Duration,
}

/// What chronyd says of the clock that it keeps (`chronyc tracking`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChronyReport {
    /// Its source, as an address of IPv4 or a hash.
    pub reference: u32,
    /// It has a source.
    pub is_synchronised: bool,
    /// When it last compared the clock with its source, by this clock.
    pub updated: Timestamp,
    /// The leap second that its sources announce.
    pub leap: Leap,
    /// How far the clock is from what chronyd holds for the time, which it is correcting.
    pub correction: Duration,
    /// The round trip to the reference clock.
    pub root_delay: Duration,
    /// What has been added up of errors on that way, and since.
    pub root_dispersion: Duration,
    /// Its source is a device, such as the hypervisor's clock, which tells no error of its own.
    pub follows_reference_clock: bool,
    /// The error by the measurements of its sources, if most of them contradict this report.
    pub disputed: Option<Duration>,
}

impl ChronyReport {
    /// The error that chronyd claims for the time that it holds.
    fn root_distance(&self) -> Duration {
        self.root_delay.half_up() + self.root_dispersion
    }

    /// Compares the report with the last measurements of chronyd's sources.
    pub fn checked_against(self, samples: &[ChronySample]) -> ChronyReport {
        let youngest = samples.iter().map(|sample| sample.age).min().unwrap_or_default();
        let votes = |sample: &&ChronySample| {
            sample.age.saturating_sub(youngest).as_nanos() / POLLS_MISSED_MAX <= sample.interval.as_nanos()
        };
        let contradicts = |sample: &&ChronySample| {
            let drift = drift_allowance(sample.age, limits::DRIFT_BOUND_PPM);
            sample.offset > sample.error + self.root_distance() + drift
        };
        let voters = samples.iter().filter(votes);
        let against = voters.clone().filter(contradicts);
        let is_outvoted = against.clone().count() >= majority(voters.count());
        let disputed = against.map(|sample| sample.offset + sample.error).max().filter(|_| is_outvoted);
        ChronyReport { disputed, ..self }
    }

    /// Advice for the operator, if the clock is so far off that chronyd needs minutes to correct it.
    pub fn advice(&self) -> Option<String> {
        let trouble = match self.disputed {
            Some(error) => {
                format!("chronyd's sources put the clock up to {error:?} off, and it rejects them")
            }
            None if self.correction > limits::EPSILON_MAX => {
                format!("chronyd has yet to correct {:?}", self.correction)
            }
            None => return None,
        };
        Some(format!("{trouble}; `systemctl restart chrony` sets the clock at once"))
    }
}

/// Why a machine's clock has no bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unbounded {
    /// No daemon keeps it, or none has for too long.
    #[error(
        "the kernel's clock is not synchronised: let chronyd (with rtcsync in its configuration) or ntpd discipline it"
    )]
    Unsynchronised,
    /// Chronyd has no source of time.
    #[error("chronyd has no source to synchronise the clock with")]
    NoSource,
    /// Systemd's simple client writes an error of zero at each update, whatever it is.
    #[error("systemd-timesyncd keeps the clock and measures no error: let chronyd or ntpd discipline it")]
    Timesyncd,
    /// The daemon has told no error.
    #[error(
        "the daemon that keeps the kernel's clock tells no error (PTP clients do not): set --clock-error to what it never \
         exceeds, or let chronyd or ntpd discipline the clock"
    )]
    NotMeasured,
    /// The bound leaves out what has yet to be corrected.
    #[error(
        "no chronyd answers that could tell how much of the clock's error it has yet to correct: start it, name its address \
         with --chronyd, or set --clock-error to what the clock's error never exceeds"
    )]
    CorrectionUnknown,
    /// Linux counts a suspension by a battery clock, which may be a second off, and tells no daemon.
    #[error(
        "the machine was suspended or moved, and the daemon that keeps its clock has not measured its error since"
    )]
    Disrupted,
    /// Chronyd knows of a leap second that the kernel will not apply, or the other way round.
    #[error(
        "chronyd and the kernel disagree about a leap second at the end of the day: chronyd needs leapsecmode system"
    )]
    LeapDisputed,
}

/// Judges readings of a machine's clock.
///
/// Invariant: after a break no bound is believed that was measured before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SystemClock {
    /// The operator's word for what the clock's error never exceeds when its daemon has just updated it. It widens a
    /// measured bound that is narrower, and stands for one that was not measured.
    pub assumed: Option<Duration>,
    /// What the clock showed at the last break, until its daemon has measured it again.
    disrupted: Option<Timestamp>,
    /// The kernel's bound at the last reading. It falls when a daemon has measured the clock, and only then.
    error_max: Duration,
    /// The bug that the simulation must find.
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<Planted>,
}

impl SystemClock {
    /// A judge who has the operator's word, or none.
    pub fn new(assumed: Option<Duration>) -> Self {
        SystemClock {
            assumed,
            disrupted: None,
            error_max: Duration::ZERO,
            #[cfg(feature = "planted-bugs")]
            planted: None,
        }
    }

    /// The machine was suspended, moved or restored before this reading of its clock.
    pub fn disrupt(&mut self, kernel: &KernelReading) {
        self.disrupted = Some(kernel.time);
    }

    /// Where absolute time is at a reading of the kernel's clock.
    ///
    /// # Errors
    /// The error has no bound that was measured or that the operator vouches for.
    pub fn bound(
        &mut self,
        kernel: &KernelReading,
        chrony: Option<&ChronyReport>,
    ) -> Result<TtInterval, Unbounded> {
        let is_measured_since = |then: Timestamp| match chrony {
            Some(report) => report.updated > then + CORRECTED_MEANWHILE,
            None => kernel.error_max < self.error_max,
        };
        self.disrupted = self.disrupted.filter(|then| !is_measured_since(*then));
        self.error_max = kernel.error_max;
        if self.disrupted.is_some() {
            return Err(Unbounded::Disrupted);
        }
        let measured = match chrony {
            _ if self.has(Planted::TrustKernelBound) => kernel.error_max,
            Some(report) => by_chrony(report, kernel, self.assumed)?,
            None => by_kernel(kernel, self.assumed)?,
        };
        let error = measured.max(self.assumed.unwrap_or_default());
        let leap = if self.has(Planted::LeapIgnored) { Leap::None } else { kernel.leap };
        let time = spread_leap(kernel.time, leap);
        Ok(TtInterval::new(time.saturating_sub(error), time + error))
    }
}

/// Chronyd's manual calls the sum of the three parts an absolute bound of the error, if its source is right.
fn by_chrony(
    report: &ChronyReport,
    kernel: &KernelReading,
    assumed: Option<Duration>,
) -> Result<Duration, Unbounded> {
    if !report.is_synchronised {
        return Err(Unbounded::NoSource);
    }
    if report.reference == LOCAL_REFERENCE && assumed.is_none() {
        return Err(Unbounded::NoSource);
    }
    if is_spreading(kernel.time) && report.leap != kernel.leap {
        return Err(Unbounded::LeapDisputed);
    }
    let is_undeclared = report.follows_reference_clock && assumed.is_none();
    let reference = if is_undeclared { REFERENCE_CLOCK_ERROR } else { Duration::ZERO };
    Ok(report.correction + report.disputed.unwrap_or(report.root_distance()) + reference)
}

fn by_kernel(kernel: &KernelReading, assumed: Option<Duration>) -> Result<Duration, Unbounded> {
    if !kernel.is_synchronised {
        return Err(Unbounded::Unsynchronised);
    }
    if kernel.error_estimated == Duration::ZERO && kernel.is_steered_by_kernel {
        return Err(Unbounded::Timesyncd);
    }
    let grown = kernel.error_max + kernel.correction;
    // The reading includes the step that is still to come.
    let is_measured = kernel.error_max > NOT_MEASURED + NOT_MEASURED
        && kernel.error_estimated > Duration::ZERO
        && kernel.error_estimated < ESTIMATE_UNSET;
    match assumed {
        _ if is_measured && kernel.is_steered_by_kernel => Ok(grown),
        // What the kernel has added since the update comes on top of the error at the update.
        Some(assumed) => Ok(grown + assumed),
        None if is_measured => Err(Unbounded::CorrectionUnknown),
        None => Err(Unbounded::NotMeasured),
    }
}

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;

/// A leap second is spread over this time before it: 50 ppm, which leaves the oscillators most of their drift bound. Daemons
/// announce it from the beginning of the day.
const SPREAD: u64 = 20_000 * SECOND;

/// True in the part of the day over which a leap second at its end would be spread.
fn is_spreading(time: Timestamp) -> bool {
    DAY - time.as_nanos() % DAY <= SPREAD
}

/// The time of day without its jump at a leap second.
///
/// Linux repeats a second that is inserted, and leaves out one that is deleted. Absolute time does neither: it begins to lag
/// (or lead) 20,000 s before, and is off by the whole second when the kernel's clock jumps to where it is.
///
/// ```text
///   kernel    ...57 58 59 | 59 00 01         absolute time is a line, which the kernel's clock joins at the jump
///   absolute  ...56 57 58 | 59 00 01
/// ```
pub fn spread_leap(time: Timestamp, leap: Leap) -> Timestamp {
    let end = match leap {
        Leap::None => return time,
        Leap::Insert => DAY,
        Leap::Delete => DAY - SECOND,
    };
    let left = end.saturating_sub(time.as_nanos() % DAY);
    let spread = Duration::from_nanos(SPREAD.saturating_sub(left) / (SPREAD / SECOND));
    if leap == Leap::Insert { time.saturating_sub(spread) } else { time + spread }
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: fn(u64) -> Duration = Duration::from_micros;

    fn bound(
        kernel: &KernelReading,
        chrony: Option<&ChronyReport>,
        assumed: Option<Duration>,
    ) -> Result<TtInterval, Unbounded> {
        SystemClock::new(assumed).bound(kernel, chrony)
    }

    fn ntpd() -> KernelReading {
        KernelReading {
            time: Timestamp::from_nanos(1_800_000_000 * SECOND),
            error_max: US(9_000),
            error_estimated: US(300),
            correction: US(250),
            is_steered_by_kernel: true,
            leap: Leap::None,
            is_synchronised: true,
        }
    }

    fn chronyd() -> (KernelReading, ChronyReport) {
        let kernel = KernelReading { correction: US(0), is_steered_by_kernel: false, ..ntpd() };
        let report = ChronyReport {
            reference: 0x0a00_0001,
            is_synchronised: true,
            updated: ntpd().time,
            leap: Leap::None,
            correction: US(20),
            root_delay: US(401),
            root_dispersion: US(100),
            follows_reference_clock: false,
            disputed: None,
        };
        (kernel, report)
    }

    fn epsilon(bound: Result<TtInterval, Unbounded>) -> Result<Duration, Unbounded> {
        bound.map(TtInterval::epsilon)
    }

    #[test]
    fn ntpd_s_bound_and_what_is_left_to_correct_add_up() {
        assert_eq!(epsilon(bound(&ntpd(), None, None)), Ok(US(9_250)));
        let unsynchronised = KernelReading { is_synchronised: false, ..ntpd() };
        assert_eq!(bound(&unsynchronised, None, Some(US(5_000))), Err(Unbounded::Unsynchronised));
    }

    #[test]
    fn a_bound_of_zero_was_not_measured() {
        // As linuxptp leaves it, right after an update and before the next.
        let ptp = KernelReading {
            error_max: US(500),
            error_estimated: ESTIMATE_UNSET,
            correction: US(0),
            is_steered_by_kernel: false,
            ..ntpd()
        };
        for reading in [ptp, KernelReading { error_max: US(1_000), error_estimated: US(20), ..ptp }] {
            assert_eq!(bound(&reading, None, None), Err(Unbounded::NotMeasured));
        }
        assert_eq!(epsilon(bound(&ptp, None, Some(US(50)))), Ok(US(550)), "the operator vouches for 50 us");
        let timesyncd = KernelReading { error_max: US(15_000), error_estimated: US(0), ..ntpd() };
        assert_eq!(bound(&timesyncd, None, Some(US(50))), Err(Unbounded::Timesyncd));
    }

    #[test]
    fn chronyd_is_asked_for_what_it_has_yet_to_correct() {
        let (kernel, report) = chronyd();
        assert_eq!(bound(&kernel, None, None), Err(Unbounded::CorrectionUnknown));
        assert_eq!(epsilon(bound(&kernel, Some(&report), None)), Ok(Duration::from_nanos(320_500)));
        let behind = ChronyReport { correction: US(80_000), ..report };
        assert_eq!(epsilon(bound(&kernel, Some(&behind), None)), Ok(Duration::from_nanos(80_300_500)));
        assert_eq!(epsilon(bound(&kernel, Some(&report), Some(US(2_000)))), Ok(US(2_000)), "the least error");
        // Without rtcsync the kernel holds the clock for unsynchronised, and chronyd knows better.
        let no_rtcsync = KernelReading { is_synchronised: false, ..kernel };
        assert!(bound(&no_rtcsync, Some(&report), None).is_ok());
        let local = ChronyReport { reference: LOCAL_REFERENCE, root_delay: US(0), ..report };
        assert_eq!(bound(&kernel, Some(&local), None), Err(Unbounded::NoSource));
        let lost = ChronyReport { is_synchronised: false, ..report };
        assert_eq!(bound(&kernel, Some(&lost), Some(US(2_000))), Err(Unbounded::NoSource));
    }

    #[test]
    fn a_reference_clock_has_an_error_of_its_own() {
        let (kernel, report) = chronyd();
        let guest = ChronyReport { follows_reference_clock: true, root_delay: US(0), ..report };
        assert_eq!(epsilon(bound(&kernel, Some(&guest), None)), Ok(US(5_120)));
        assert_eq!(epsilon(bound(&kernel, Some(&guest), Some(US(200)))), Ok(US(200)));
    }

    #[test]
    fn a_bound_covers_the_sources_that_outvote_it() {
        let (kernel, report) = chronyd();
        let sample = |offset, age| ChronySample {
            offset: US(offset),
            error: US(500),
            age: Duration::from_secs(age),
            interval: Duration::from_secs(64),
        };
        let error = |samples: &[ChronySample]| {
            epsilon(bound(&kernel, Some(&report.checked_against(samples)), None)).unwrap().as_micros()
        };
        let (right, moved) = (sample(100, 60), sample(30_000_000, 1));
        assert_eq!(error(&[]), 320);
        assert_eq!(error(&[right, right, moved]), 320, "one source is a falseticker");
        assert_eq!(error(&[right, moved, moved]), 30_000_520);
        assert_eq!(error(&[sample(100, 900), sample(100, 900), moved]), 30_000_520, "two are long gone");
        assert_eq!(error(&[sample(9_000, 60)]), 320, "the clock may have drifted that far");
        assert!(report.checked_against(&[moved]).advice().is_some() && report.advice().is_none());
    }

    #[test]
    fn a_bound_from_before_a_suspension_is_not_believed() {
        let (kernel, report) = chronyd();
        let mut clock = SystemClock::new(None);
        assert!(clock.bound(&kernel, Some(&report)).is_ok());
        clock.disrupt(&kernel);
        assert_eq!(clock.bound(&kernel, Some(&report)), Err(Unbounded::Disrupted));
        let updated = ChronyReport { updated: kernel.time + US(1_500_000), ..report };
        assert!(clock.bound(&kernel, Some(&updated)).is_ok());

        let mut clock = SystemClock::new(None);
        clock.disrupt(&ntpd());
        assert_eq!(clock.bound(&ntpd(), None), Err(Unbounded::Disrupted));
        let grown = KernelReading { error_max: US(9_500), ..ntpd() };
        assert_eq!(clock.bound(&grown, None), Err(Unbounded::Disrupted));
        assert!(clock.bound(&ntpd(), None).is_ok(), "the bound fell: ntpd has measured the clock");
    }

    #[test]
    fn absolute_time_runs_through_a_leap_second() {
        let midnight = 20_000 * DAY;
        let at = |ns: u64, leap| spread_leap(Timestamp::from_nanos(ns), leap).as_nanos();
        // The kernel's clock as it shows a second that is inserted, with real time beside it.
        let mut last = at(midnight - DAY, Leap::Insert);
        assert_eq!(last, midnight - DAY, "it is not spread over the whole day");
        for elapsed in (1..=90_000).map(|s| s * SECOND) {
            let utc = midnight - DAY + elapsed;
            let shown = if utc < midnight { at(utc, Leap::Insert) } else { at(utc - SECOND, Leap::None) };
            assert!((SECOND - 50_000..=SECOND).contains(&(shown - last)), "{} after {elapsed}", shown - last);
            last = shown;
        }
        let deleted = midnight - SECOND;
        assert!((midnight - 2..midnight).contains(&at(deleted - 1, Leap::Delete)));
        assert_eq!(at(deleted - SPREAD, Leap::Delete), deleted - SPREAD);
    }

    #[test]
    fn a_leap_second_that_chronyd_corrects_by_itself_leaves_no_bound() {
        let (kernel, report) = chronyd();
        let announced = ChronyReport { leap: Leap::Insert, ..report };
        let evening = KernelReading { time: Timestamp::from_nanos(20_000 * DAY - SECOND), ..kernel };
        assert_eq!(bound(&evening, Some(&announced), None), Err(Unbounded::LeapDisputed));
        let applied = KernelReading { leap: Leap::Insert, ..evening };
        assert!(bound(&applied, Some(&announced), None).is_ok());
        let morning = KernelReading { time: Timestamp::from_nanos(20_000 * DAY), ..kernel };
        assert!(bound(&morning, Some(&announced), None).is_ok());
    }
}
