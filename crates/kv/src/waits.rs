//! What a read-write transaction has waited for, for statistics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_kv_api::Waits;

/// Sums of nanoseconds since they were taken last.
#[derive(Debug, Default)]
pub(crate) struct Waited {
    locks: AtomicU64,
    commit: AtomicU64,
    /// The whole commit wait, also the part that replication hides.
    whole: AtomicU64,
}

fn add(sum: &AtomicU64, time: Duration) {
    sum.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
}

impl Waited {
    /// Adds the duration of a locking read, or a commit's wait for locks.
    pub(crate) fn note_locks(&self, time: Duration) {
        add(&self.locks, time);
    }

    /// Adds commit wait that remained after replication.
    pub(crate) fn note_commit(&self, time: Duration) {
        add(&self.commit, time);
    }

    /// Adds the time from the start of a commit until its timestamp had certainly passed.
    pub(crate) fn note_whole(&self, time: Duration) {
        add(&self.whole, time);
    }

    /// The sum for locks so far.
    pub(crate) fn locks(&self) -> Duration {
        Duration::from_nanos(self.locks.load(Ordering::Relaxed))
    }

    /// Returns and resets the sums.
    pub(crate) fn take(&self) -> Waits {
        let take = |sum: &AtomicU64| Duration::from_nanos(sum.swap(0, Ordering::Relaxed));
        let (locks, commit, whole) = (take(&self.locks), take(&self.commit), take(&self.whole));
        Waits { locks, commit, hidden: whole.saturating_sub(commit) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_replication_hides_is_the_rest_of_the_commit_wait() {
        let (waited, ms) = (Waited::default(), Duration::from_millis);
        waited.note_locks(ms(2));
        waited.note_locks(ms(1));
        waited.note_commit(ms(3));
        waited.note_whole(ms(10));
        assert_eq!(waited.take(), Waits { locks: ms(3), commit: ms(3), hidden: ms(7) });
        assert_eq!(waited.take(), Waits::default());
    }
}
