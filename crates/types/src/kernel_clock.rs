//! A reading of the kernel's clock. `meridian-kernel` takes it and `meridian-truetime` judges it.
//!
//! It stands below both, so that SQL's crates do not depend on TrueTime, and are not compiled again with its planted bugs.

use crate::{Duration, Timestamp};

/// A leap second at the end of the current day of UTC.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Leap {
    /// None, or it has begun.
    #[default]
    None,
    /// The day gets one second more.
    Insert,
    /// The day lacks its last second.
    Delete,
}

/// What the kernel says of its clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KernelReading {
    /// The time of day.
    pub time: Timestamp,
    /// How far off it may be, by what the daemon said last and the drift since.
    pub error_max: Duration,
    /// The daemon's estimate of the error. The kernel keeps it as it was told.
    pub error_estimated: Duration,
    /// What the kernel has yet to correct by slewing the clock.
    pub correction: Duration,
    /// The daemon steers the clock by the kernel's own loop, so that `correction` is all that is left to correct.
    pub is_steered_by_kernel: bool,
    /// The leap second that was announced.
    pub leap: Leap,
    /// The kernel holds the clock synchronised.
    pub is_synchronised: bool,
}
