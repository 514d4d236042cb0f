//! How much of the processor time that it could get this process uses.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

/// The unit of times in `/proc`, on all architectures that matter.
const TICK: Duration = Duration::from_millis(10);

/// The cores by which a process under a quota sizes itself. Returns `None` without a quota.
pub fn cores_of_quota() -> Option<NonZeroUsize> {
    cores_within(crate::cgroups::processor_quota()?, allowed_processors()?)
}

/// Rounds the quota up. With the threads of one core, a node would count as full at about half of 1.9 cores.
fn cores_within(quota: u64, allowed: usize) -> Option<NonZeroUsize> {
    NonZeroUsize::new(usize::try_from(quota.div_ceil(1_000)).ok()?.min(allowed))
}

/// The number of processors that the calling thread may run on.
fn allowed_processors() -> Option<usize> {
    // SAFETY: `cpu_set_t` is a C structure of integers, for which all zeroes is a value.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes no more than the given size to the set, which outlives the call.
    let code = unsafe { libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &raw mut set) };
    // SAFETY: the function only reads the set.
    let count = unsafe { libc::CPU_COUNT(&set) };
    usize::try_from(count).ok().filter(|_| code == 0)
}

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

    /// The used share, in per cent, of the time that was to be had since `earlier`. That is at most `quota`, in
    /// thousandths of a core, and less if other processes keep the machine busy.
    pub fn share_since(&self, earlier: &ProcessorTimes, quota: u32) -> u64 {
        let used = self.used.saturating_sub(earlier.used);
        let offered =
            (used + self.idle.saturating_sub(earlier.idle)).min((self.at - earlier.at) * quota / 1_000);
        (100 * used.as_micros()).checked_div(offered.as_micros()).unwrap_or_default() as u64
    }
}

/// Tells other threads how busy one thread is.
#[derive(Debug)]
pub struct ThreadClock {
    id: libc::clockid_t,
    /// When it was last read, and the thread's processor time then.
    last: (Instant, Duration),
}

impl ThreadClock {
    /// The clock of the calling thread.
    pub fn of_this_thread() -> ThreadClock {
        let mut id = 0;
        // SAFETY: the calling thread is alive, and the library writes one id, which outlives the call.
        let code = unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) };
        assert_eq!(code, 0, "every thread has a clock");
        ThreadClock { id, last: (Instant::now(), crate::thread_time()) }
    }

    /// The share of the time since the last call for which the thread has run, in per cent. It is 0 after its end.
    pub fn share(&mut self) -> u64 {
        let Some(used) = crate::threads::processor_time(self.id) else { return 0 };
        let (at, earlier) = std::mem::replace(&mut self.last, (Instant::now(), used));
        let share = (100 * used.saturating_sub(earlier).as_micros()).checked_div(at.elapsed().as_micros());
        share.unwrap_or_default() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_and_busy_neighbours_both_bound_the_offered_time() {
        let start = ProcessorTimes::read().unwrap();
        let share = |used: u32, idle: u32, quota| {
            let later = ProcessorTimes {
                at: start.at + 100 * TICK,
                used: start.used + used * TICK,
                idle: start.idle + idle * TICK,
            };
            later.share_since(&start, quota)
        };
        assert_eq!(
            [share(100, 300, 4_000), share(100, 6_300, 2_000), share(90, 10, 4_000), share(0, 0, 4_000)],
            [25, 50, 90, 0]
        );
        assert_eq!(share(45, 6_300, 500), 90, "half a core is no whole one");
    }

    #[test]
    fn a_fraction_of_a_quota_counts_as_a_core_if_the_machine_has_one() {
        let cores = |quota, allowed| cores_within(quota, allowed).map_or(0, NonZeroUsize::get);
        assert_eq!([500, 1_000, 1_900, 2_500, 64_000].map(|quota| cores(quota, 8)), [1, 1, 2, 3, 8]);
        assert!(allowed_processors().is_some_and(|count| count > 0));
    }

    #[test]
    fn another_thread_reads_the_time_of_a_thread() {
        let mut clock = ThreadClock::of_this_thread();
        let spent = clock.last.1 + TICK;
        while crate::thread_time() < spent {}
        std::thread::scope(|scope| drop(scope.spawn(|| clock.share())));
        assert!((spent..=crate::thread_time()).contains(&clock.last.1));
    }
}
