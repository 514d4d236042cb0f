//! The load of a loop, without the time that it has waited for a processor. Another loop would only wait too.

use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// The kernel's account of a thread.
struct Account {
    thread: ThreadId,
    ran: Duration,
    queued: Duration,
}

impl Account {
    fn own() -> Option<Account> {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        let mut times = text.split(' ').map(|field| field.parse().ok().map(Duration::from_nanos));
        Some(Account { thread: std::thread::current().id(), ran: times.next()??, queued: times.next()?? })
    }
}

/// The beginning of a measurement.
pub(crate) struct Usage {
    begun: Instant,
    account: Option<Account>,
}

impl Usage {
    pub(crate) fn begin() -> Usage {
        Usage { begun: Instant::now(), account: Account::own() }
    }

    /// The share of the time, in percent, in which the loop has computed or was blocked, as by the disk.
    pub(crate) fn load(self, slept: Duration) -> u32 {
        let elapsed = self.begun.elapsed();
        let mut busy = elapsed.saturating_sub(slept);
        // A long computation hands the loop to another thread.
        if let Some((before, now)) = self.account.zip(Account::own()).filter(|(a, b)| a.thread == b.thread) {
            busy = busy
                .saturating_sub(now.queued.saturating_sub(before.queued))
                .max(now.ran.saturating_sub(before.ran));
        }
        (100 * busy.as_micros() / elapsed.as_micros().max(1)).min(100) as u32
    }
}
