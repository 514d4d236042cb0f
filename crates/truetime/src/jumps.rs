//! A large jump of the time source is refused (docs/decisions/0122).
//!
//! ```text
//!   Unknown --the clock is sure--> Following --a jump--> Refusing --a restart or a break--> Inherited
//!      ^                            |     ^                | | ^                                |
//!      +-----------a break----------+     +--the source is-+ | +------the source is still off---+
//!      +--------the operator or the peers agree---- back ----+
//! ```

use meridian_types::{Duration, Timestamp, TtInterval};

use crate::Mono;
use crate::line::{Line, Offset};

/// A larger step is a jump. A smaller one is followed, since its correction costs only as long a wait.
pub const JUMP_MIN: Duration = Duration::from_secs(10);

/// A source that has come this close to the expected time is right again.
const RETURNED_WITHIN: Duration = Duration::from_secs(5);

/// A source that shows this much less than before a restart has been corrected.
const CORRECTED_BY: Duration = Duration::from_secs(1);

/// The refused time is noted anew this often, so that its allowance for drift never hides a correction.
const NOTE_EVERY: Duration = Duration::from_secs(60);

/// A refused jump at one moment, as a node stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The time by the oscillator.
    pub expected: TtInterval,
    /// The time by the source.
    pub shown: Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Jumps {
    /// The oscillator knows no time to compare with.
    Unknown,
    /// The last time of which the clock was sure.
    Following(Line),
    Refusing {
        expected: Line,
        shown: Line,
    },
    /// A refusal from before a pause of unknown length.
    Inherited(Refusal),
}

impl Jumps {
    /// Compares the time on which the masters agree with the expected one.
    pub(crate) fn see(&mut self, agreed: TtInterval, mono: Mono) {
        let seen = Line { mono, time: agreed };
        match *self {
            Jumps::Unknown => {}
            Jumps::Following(expected) => {
                if Offset::of(agreed, expected.at(mono)).size() > JUMP_MIN {
                    *self = Jumps::Refusing { expected, shown: seen };
                }
            }
            Jumps::Refusing { expected, shown } => {
                // The expected interval widens with time, which alone must not end a refusal.
                let has_moved = !Offset::of(agreed, shown.at(mono)).is_zero();
                if has_moved && Offset::of(agreed, expected.at(mono)).size() <= RETURNED_WITHIN {
                    *self = Jumps::Following(expected);
                } else if has_moved || mono.since(shown.mono) > NOTE_EVERY {
                    *self = Jumps::Refusing { expected, shown: seen };
                }
            }
            Jumps::Inherited(Refusal { expected, shown }) => {
                let is_corrected = if shown > expected.latest() {
                    agreed.latest() + CORRECTED_BY < shown
                } else {
                    agreed.earliest() >= expected.earliest()
                };
                // A source that is still off has measured the pause.
                let time =
                    TtInterval::new(expected.earliest(), expected.latest() + agreed.latest().since(shown));
                let refusing = Jumps::Refusing { expected: Line { mono, time }, shown: seen };
                *self = if is_corrected { Jumps::Unknown } else { refusing };
            }
        }
    }

    /// The time by the oscillator.
    pub(crate) fn expected(&self, mono: Mono) -> Option<TtInterval> {
        match self {
            Jumps::Unknown => None,
            Jumps::Following(expected) | Jumps::Refusing { expected, .. } => Some(expected.at(mono)),
            Jumps::Inherited(refusal) => Some(TtInterval::new(refusal.expected.earliest(), Timestamp::MAX)),
        }
    }

    pub(crate) fn refusal(&self, mono: Mono) -> Option<Refusal> {
        match self {
            Jumps::Unknown | Jumps::Following(_) => None,
            Jumps::Refusing { expected, shown } => {
                Some(Refusal { expected: expected.at(mono), shown: shown.at(mono).earliest() })
            }
            Jumps::Inherited(refusal) => Some(*refusal),
        }
    }

    /// The size of the refused jump.
    pub(crate) fn refused(&self, mono: Mono) -> Option<Offset> {
        self.refusal(mono).map(|refusal| Offset::of(TtInterval::exact(refusal.shown), refusal.expected))
    }
}
