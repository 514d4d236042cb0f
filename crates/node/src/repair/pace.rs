//! The pace at which a node verifies its table files. It follows the size of the store and the speed of the disk.

use meridian_types::Duration;

/// The rate of a store that needs no more. Reading faster would only push rows out of the kernel's cache.
const BYTES_A_SECOND_MIN: u64 = 8 << 20;

/// A larger store is read within so many seconds, if its disk can spare that.
const PASS_SECONDS: u64 = 86_400;

/// A pause is at least this multiple of its step, so the verification takes a tenth of the disk's time at most.
const PAUSE_FACTOR: u64 = 9;

/// The bytes a second for a store of this size. A step reads as many.
pub(super) fn rate(stored: u64) -> u64 {
    (stored / PASS_SECONDS).max(BYTES_A_SECOND_MIN)
}

/// The pause after a step that has read so many bytes in the time `took`.
pub(super) fn pause(rate: u64, bytes: u64, took: Duration) -> Duration {
    let by_rate = Duration::from_millis(bytes * 1_000 / rate).saturating_sub(took);
    by_rate.max(Duration::from_nanos(took.as_nanos() * PAUSE_FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The megabytes a second at which a store of so many gigabytes is read from a disk of this speed.
    fn verified(gigabytes: u64, disk_megabytes: u64) -> u64 {
        let rate = rate(gigabytes << 30);
        let took = Duration::from_micros(rate * 1_000_000 / (disk_megabytes << 20));
        (rate * 1_000_000 / (took + pause(rate, rate, took)).as_micros()) >> 20
    }

    #[test]
    fn a_large_store_is_read_faster_and_a_slow_disk_keeps_nine_tenths_of_its_time() {
        assert_eq!([verified(0, 1_000), verified(500, 1_000), verified(4_096, 1_000)], [8, 8, 48]);
        assert_eq!([verified(500, 25), verified(4_096, 125)], [2, 12]);
    }
}
