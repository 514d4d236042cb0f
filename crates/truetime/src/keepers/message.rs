//! Polls and their answers. Each carries its sender's set, which the receiver adopts before it uses the rest.

use meridian_types::Timestamp;

use super::SourceSet;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimeMessage {
    pub set: SourceSet,
    /// Names the moment at which the poll left, for the asker alone.
    pub token: u64,
    /// `None` in a poll.
    pub answer: Option<TimeAnswer>,
}

/// What any node answers, keeper or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeAnswer {
    /// The number of the set on its disk.
    pub stored: u64,
    /// It has a bound on UTC now, which is close to the keepers' time.
    pub has_utc: bool,
    /// The latest time that it has used.
    pub past: Timestamp,
    /// `None` unless it is a keeper.
    pub telling: Option<Telling>,
}

/// A keeper's clocks at the moment of its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Telling {
    pub clock: Timestamp,
    /// The clock keeps its rate for [`PROMISE`](super::PROMISE).
    pub is_promise: bool,
    /// The machine's time of day; `None` while the keeper refuses a step of it.
    pub system: Option<Timestamp>,
}
