//! The priority of a role's work.

use crate::{Duration, Timestamp};

/// One step of priority is worth so much age under wound-wait.
const HEAD_START: Duration = Duration::from_secs(5);

/// The ages below this one belong to finishers and to transactions with precedence.
const OLDEST: Timestamp = Timestamp::from_nanos(2);

/// Decides which statements go first where the processor, the disk or a lock is contended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Priority {
    Low,
    #[default]
    Normal,
    High,
}

impl Priority {
    /// In ascending order. A priority cast to a number is its index here.
    pub const ALL: [Priority; 3] = [Priority::Low, Priority::Normal, Priority::High];

    /// The value of the setting `priority`.
    pub fn name(self) -> &'static str {
        match self {
            Priority::Low => "low",
            Priority::Normal => "normal",
            Priority::High => "high",
        }
    }

    /// The inverse of [`Priority::name`], without regard to case.
    pub fn named(name: &str) -> Option<Priority> {
        Priority::ALL.into_iter().find(|priority| priority.name().eq_ignore_ascii_case(name))
    }

    /// The wound-wait age of a transaction that begins at `start`. Ages stay totally ordered, so there is no deadlock.
    /// The shift is bounded, so a low transaction is older than every one that begins ten seconds after it.
    pub fn age(self, start: Timestamp) -> Timestamp {
        match self {
            Priority::Low => start + HEAD_START,
            Priority::Normal => start,
            Priority::High => start.saturating_sub(HEAD_START).max(OLDEST),
        }
    }

    /// The inverse of [`Priority::age`].
    pub fn start(self, age: Timestamp) -> Timestamp {
        match self {
            Priority::Low => age.saturating_sub(HEAD_START),
            Priority::Normal => age,
            Priority::High => age + HEAD_START,
        }
    }
}
