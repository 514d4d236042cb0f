//! Short sleeps that end on time. The runtime's timers count in milliseconds and round up twice, which would make a
//! commit wait of 0.3 ms last up to 2 ms.

use std::time::Duration;

use tokio::net::unix::pipe::Receiver;
use tokio::sync::Semaphore;

/// A longer sleep gains too little to be worth five system calls.
const EXACT_BELOW: Duration = Duration::from_millis(10);

/// Each alarm is a file descriptor. With more sleepers than these, a loop has other work to do meanwhile.
const ALARMS: usize = 4;

/// The alarms of one loop.
pub(crate) struct Alarms(Semaphore);

impl Alarms {
    pub(crate) fn new() -> Alarms {
        Alarms(Semaphore::new(ALARMS))
    }

    /// Returns `false` at once if the sleep is left to the runtime.
    pub(crate) async fn try_sleep(&self, time: Duration) -> bool {
        let Some(_permit) = self.0.try_acquire().ok().filter(|_| time < EXACT_BELOW) else { return false };
        // The runtime's safe wrapper for a pipe waits for any descriptor. This one is never read.
        match meridian_kernel::alarm(time).and_then(Receiver::from_owned_fd_unchecked) {
            Ok(alarm) => alarm.readable().await.is_ok(),
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_sleeps_need_no_timer_of_the_runtime() {
        let (runtime, alarms) =
            (tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap(), Alarms::new());
        let sleeps = |time| runtime.block_on(alarms.try_sleep(time));
        assert!((0..3 * ALARMS as u64).all(|n| sleeps(Duration::from_micros(20 * n))));
        assert!(!sleeps(EXACT_BELOW));
        let _taken = alarms.0.try_acquire_many(ALARMS as u32).unwrap();
        assert!(!sleeps(Duration::ZERO));
    }
}
