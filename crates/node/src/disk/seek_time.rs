//! Chooses the number of threads for a read that has missed.
//!
//! A device serves many seeks at once, so a slow one needs many threads. Blocks in the kernel's cache cost only processor
//! time, and more threads than cores just add cursors and changes of thread.

use std::sync::atomic::{AtomicU64, Ordering};

/// A key that takes less has not waited for a device.
const QUICK_NANOS: u64 = 50_000;

/// The latest part makes up one in so many shares of the mean.
const SHARES: u64 = 8;

/// A moving mean of the nanoseconds that the readers take for a key. Racing updates may lose a sample.
pub(super) struct SeekTime(AtomicU64);

/// A disk counts as slow until it has been measured, because too few threads cost more than too many.
impl Default for SeekTime {
    fn default() -> Self {
        SeekTime(AtomicU64::new(20 * QUICK_NANOS))
    }
}

impl SeekTime {
    /// Records that a thread has read so many keys in this time.
    pub(super) fn note(&self, keys: usize, nanos: u64) {
        let Some(each) = nanos.checked_div(keys as u64) else { return };
        let mean = self.0.load(Ordering::Relaxed);
        self.0.store(mean - mean / SHARES + each / SHARES, Ordering::Relaxed);
    }

    /// The number of parts for the next read, up to `parts_max`. Even one core gets two, in case one of them waits.
    pub(super) fn parts(&self, parts_max: usize, cores: usize) -> usize {
        if self.0.load(Ordering::Relaxed) < QUICK_NANOS { parts_max.min(cores.max(2)) } else { parts_max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_seeks_take_a_thread_for_each_core_and_one_slow_part_ends_that() {
        let time = SeekTime::default();
        assert_eq!(time.parts(32, 4), 32);
        (0..32).for_each(|_| time.note(10, 100_000));
        assert_eq!([1, 4, 64].map(|cores| time.parts(32, cores)), [2, 4, 32]);
        time.note(75, 75_000_000);
        assert_eq!(time.parts(32, 4), 32);
    }
}
