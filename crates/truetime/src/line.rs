//! A known time, carried forward by the oscillator.

use meridian_types::{Duration, TtInterval, limits};

use crate::{Mono, drift_allowance};

/// The time at one moment. Its `latest` is [`meridian_types::Timestamp::MAX`] if it has no upper bound.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    pub(crate) mono: Mono,
    pub(crate) time: TtInterval,
}

impl Line {
    /// The time at a later moment, if the oscillator keeps its bound.
    pub(crate) fn at(self, mono: Mono) -> TtInterval {
        self.within(mono, limits::DRIFT_BOUND_PPM)
    }

    /// The time at a later moment, if its rate stays this close to the oscillator's.
    pub(crate) fn within(self, mono: Mono, drift_ppm: u64) -> TtInterval {
        let elapsed = mono.since(self.mono);
        let allowance = drift_allowance(elapsed, drift_ppm);
        let earliest = self.time.earliest() + elapsed.saturating_sub(allowance);
        TtInterval::new(earliest, self.time.latest() + elapsed + allowance)
    }
}

/// The gap between two intervals in nanoseconds: positive if the first is ahead, zero if they share a point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Offset(pub i64);

impl Offset {
    pub(crate) fn of(time: TtInterval, against: TtInterval) -> Offset {
        let nanos = |gap: Duration| i64::try_from(gap.as_nanos()).unwrap_or(i64::MAX);
        Offset(
            nanos(time.earliest().since(against.latest())) - nanos(against.earliest().since(time.latest())),
        )
    }

    /// The gap without its sign.
    pub fn size(self) -> Duration {
        Duration::from_nanos(self.0.unsigned_abs())
    }

    pub(crate) fn is_zero(self) -> bool {
        self.0 == 0
    }
}

/// As in "3600 s ahead of" and "4.998 s behind".
impl std::fmt::Display for Offset {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seconds, side) =
            (self.0.unsigned_abs() as f64 / 1e9, if self.0 < 0 { "behind" } else { "ahead of" });
        if seconds >= 10.0 {
            write!(f, "{seconds:.0} s {side}")
        } else if seconds >= 1.0 {
            write!(f, "{seconds:.3} s {side}")
        } else {
            write!(f, "{:.3} ms {side}", seconds * 1e3)
        }
    }
}
