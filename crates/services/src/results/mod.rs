//! The result cache (docs/develop/result-cache.md, docs/decisions/0087).
//!
//! **C-1: a hit gives the rows that the statement could give at its read timestamp.** An execution is a function of its
//! [`key`], the catalog and the rows in the spans that it [`notes`]. A result therefore holds until one of those spans
//! gets a version. Readers ask the shards about that ([`look`]), so writers do nothing for the cache.
//!
//! ```text
//!   key --> entry --unchanged--> hit
//!    |        | changed
//!    v        v
//!   lease --taken by another--> wait, then look at that result; twice at most
//!    |
//!    v
//!   execute, and note the inputs --> entry
//! ```

pub mod habits;
pub mod look;
pub mod notes;
pub mod planted;
mod renewal;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod slow_store;
pub mod store;

use std::time::Duration;

use meridian_tuning::tunable;

pub use habits::{Habits, Reason};
pub use notes::Fill;
pub(crate) use store::ResultCache;

tunable! {
    /// Under `auto`, a quicker statement is not worth an entry.
    pub const COSTLY: Duration = Duration::from_millis(1), eager = Duration::ZERO;

    /// A statement this slow takes a lease even for a key that is new, because others may come while it runs.
    const SLOW: Duration = Duration::from_millis(10), eager = Duration::ZERO;
}

/// `result_cache`
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Off,
    Auto,
    On,
}

impl Mode {
    pub(crate) fn named(name: &str) -> Mode {
        match name {
            "off" => Mode::Off,
            "on" => Mode::On,
            _ => Mode::Auto,
        }
    }
}
