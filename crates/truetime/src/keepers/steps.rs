//! A keeper refuses a large forward step of its system clock (docs/decisions/0122). Time could not come back from there.

use meridian_types::{Duration, Timestamp};

use super::gap;
use crate::{JUMP_MIN, Mono};

/// A system clock that has come back this far is right again.
const RETURNED_WITHIN: Duration = Duration::from_secs(5);

/// A system clock that shows this much less than before a pause has been corrected.
const CORRECTED_BY: Duration = Duration::from_secs(1);

/// A refused step, as a keeper stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RefusedStep {
    /// The system clock's lead over what the oscillator has counted.
    pub by: Duration,
    /// What the system clock showed last.
    pub shown: Timestamp,
}

#[derive(Default, Debug)]
pub(super) struct Steps {
    /// The last look; `None` after a start or a break, when the oscillator has counted nothing.
    last: Option<(Mono, Timestamp)>,
    pub(super) refused: Option<RefusedStep>,
}

impl Steps {
    pub(super) fn resumed(refused: Option<RefusedStep>) -> Steps {
        Steps { last: None, refused }
    }

    /// Looks at the system clock. A step up to the keeper's own `clock` is a correction, and is not refused.
    pub(super) fn see(&mut self, system: Timestamp, clock: Timestamp, mono: Mono) {
        let step = self.last.replace((mono, system)).map(|(at, shown)| gap(system, shown + mono.since(at)));
        let by = match (self.refused, step) {
            (Some(refused), Some(step)) => refused.by.as_nanos().saturating_add_signed(step),
            (Some(refused), None) if system + CORRECTED_BY >= refused.shown => refused.by.as_nanos(),
            (None, Some(step)) if system > clock + JUMP_MIN && step > JUMP_MIN.as_nanos() as i64 => {
                step as u64
            }
            _ => 0,
        };
        let by = Duration::from_nanos(by);
        let is_refused = by > RETURNED_WITHIN && system > clock + RETURNED_WITHIN;
        self.refused = is_refused.then_some(RefusedStep { by, shown: system });
    }
}
