//! The number of cores by which a process sizes its pools.

use std::num::NonZeroUsize;
use std::sync::OnceLock;

static CORES: OnceLock<usize> = OnceLock::new();

/// The cores that were [set](set_cores), or else those of the machine or the control group. It is at least 1.
pub fn cores() -> usize {
    *CORES.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from))
}

/// Overrides the number of cores.
///
/// # Panics
/// If something was already sized by another number.
pub fn set_cores(cores: NonZeroUsize) {
    assert_eq!(*CORES.get_or_init(|| cores.get()), cores.get(), "the cores are set before their first use");
}
