//! How much of the processor time that it could get this process uses.

use std::time::{Duration, Instant};

/// The unit of times in `/proc`, on all architectures that matter.
const TICK: Duration = Duration::from_millis(10);

/// The kernel's counters at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ProcessorTimes {
    at: Instant,
    /// The time of all threads of the process.
    pub used: Duration,
    /// The time for which the machine's processors have had no work.
    idle: Duration,
}

/// The sum of two neighbouring fields that count ticks.
fn two_fields(line: &str, first: usize) -> Option<Duration> {
    let mut fields = line.split_whitespace().skip(first).map(|field| field.parse::<u64>().ok());
    Some(Duration::from_millis((fields.next()?? + fields.next()??) * TICK.as_millis() as u64))
}

impl ProcessorTimes {
    /// Returns `None` without `/proc`. Where it hides the machine's counters, no processor counts as idle.
    pub fn read() -> Option<ProcessorTimes> {
        let process = std::fs::read_to_string("/proc/self/stat").ok()?;
        let machine = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        // The program's name may contain spaces. `utime` and `stime` are the 12th and 13th fields after it.
        let used = two_fields(process.rsplit_once(')')?.1, 11)?;
        Some(ProcessorTimes { at: Instant::now(), used, idle: two_fields(&machine, 4).unwrap_or_default() })
    }

    /// The used share, in per cent, of the time that was to be had since `earlier`. That is at most `cores`, and less if
    /// other processes keep the machine busy.
    pub fn share_since(&self, earlier: &ProcessorTimes, cores: u32) -> u64 {
        let used = self.used.saturating_sub(earlier.used);
        let offered = (used + self.idle.saturating_sub(earlier.idle)).min((self.at - earlier.at) * cores);
        (100 * used.as_micros()).checked_div(offered.as_micros()).unwrap_or_default() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_and_busy_neighbours_both_bound_the_offered_time() {
        let start = ProcessorTimes::read().unwrap();
        let share = |used: u32, idle: u32, cores| {
            let later = ProcessorTimes {
                at: start.at + 100 * TICK,
                used: start.used + used * TICK,
                idle: start.idle + idle * TICK,
            };
            later.share_since(&start, cores)
        };
        assert_eq!(
            [share(100, 300, 4), share(100, 6_300, 2), share(90, 10, 4), share(0, 0, 4)],
            [25, 50, 90, 0]
        );
    }
}
