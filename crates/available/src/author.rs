//! Gives a copy's own writes their dots and stamps.

use bytes::Bytes;
use meridian_types::Timestamp;

use crate::planted::{Bug, is_planted};
use crate::vector::{Context, Dot, Origin, Stamp};
use crate::write::Write;

/// One origin. It lives in memory only, so a start cannot use a dot again.
#[derive(Clone, Copy, Debug)]
pub struct Author {
    last: Dot,
    stamped: Timestamp,
}

impl Author {
    /// `token` is random. The origin also [names its node](Origin::node), so two nodes may have the same seed.
    pub fn new(node: u32, token: u64) -> Author {
        let token = if is_planted(Bug::DotsUsedAgain) { 0 } else { token };
        let origin = Origin(((token << u16::BITS) | u64::from(u16::try_from(node).unwrap_or(0))).max(1));
        Author { last: Dot { origin, number: 0 }, stamped: Timestamp::ZERO }
    }

    /// The next write. `newest` is the greatest stamp of the tentative writes in `context`. The base bounds the stamps
    /// of the committed ones, because a write commits at or above its stamp.
    pub fn write(&mut self, now: Timestamp, newest: Timestamp, context: Context, payload: Bytes) -> Write {
        let seen = if is_planted(Bug::RawClock) { Timestamp::ZERO } else { newest.max(context.base) };
        self.stamped = now.max(seen.max(self.stamped).next());
        self.last.number += 1;
        Write {
            dot: self.last,
            stamp: Stamp { at: self.stamped, origin: self.last.origin },
            context,
            payload,
        }
    }
}
