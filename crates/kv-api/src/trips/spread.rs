//! The costs of distribution that arise within a region too: trips to other nodes, and the shards of commits.

use std::ops::AddAssign;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::with;

/// The costs of a statement or a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Spread {
    /// Calls to other nodes that were waited for in a row. Rounds of replication are not among them.
    pub node_trips: u64,
    /// The shards that commits have written.
    pub shards_written: u64,
    /// The further shards that have voted in commits, because rows were locked or checked there.
    pub shards_voting: u64,
    /// The time that locking reads and commits in one shard have waited for other transactions.
    pub blocked: Duration,
}

impl AddAssign for Spread {
    fn add_assign(&mut self, more: Spread) {
        self.node_trips += more.node_trips;
        self.shards_written += more.shards_written;
        self.shards_voting += more.shards_voting;
        self.blocked += more.blocked;
    }
}

/// A meter's sums for [`Spread`].
#[derive(Debug, Default)]
pub(super) struct Sums {
    /// The longest chain of calls so far, and its length at the last take.
    pub(super) hops: AtomicU64,
    hops_taken: AtomicU64,
    written: AtomicU64,
    voting: AtomicU64,
    blocked_nanos: AtomicU64,
}

impl Sums {
    pub(super) fn so_far(&self) -> Spread {
        Spread {
            node_trips: self.hops.load(Relaxed).saturating_sub(self.hops_taken.load(Relaxed)),
            shards_written: self.written.load(Relaxed),
            shards_voting: self.voting.load(Relaxed),
            blocked: Duration::from_nanos(self.blocked_nanos.load(Relaxed)),
        }
    }

    pub(super) fn take(&self) -> Spread {
        let spread = self.so_far();
        self.hops_taken.store(self.hops.load(Relaxed), Relaxed);
        [&self.written, &self.voting, &self.blocked_nanos].into_iter().for_each(|sum| sum.store(0, Relaxed));
        spread
    }
}

/// A call to another node that is under way. Like a [`Wait`](super::Wait), it counts once among calls side by side.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Hop {
    after: Option<u64>,
}

impl Hop {
    /// A call that stays on its node counts nothing.
    pub fn begin_if(is_remote: bool) -> Hop {
        Hop { after: if is_remote { with(|meter| meter.spread.hops.load(Relaxed)) } else { None } }
    }

    /// The call was answered.
    pub fn end(self) {
        self.end_after(1);
    }

    pub(super) fn end_after(self, trips: u64) {
        if let Some(after) = self.after {
            with(|meter| meter.spread.hops.fetch_max(after + trips, Relaxed));
        }
    }
}

/// Counts the shards of an attempt to commit.
pub fn note_commit(written: usize, voting: usize) {
    with(|meter| {
        meter.spread.written.fetch_add(written as u64, Relaxed);
        meter.spread.voting.fetch_add(voting as u64, Relaxed);
    });
}

/// Counts a wait for another transaction.
pub fn note_blocked(time: Duration) {
    with(|meter| meter.spread.blocked_nanos.fetch_add(time.as_nanos() as u64, Relaxed));
}
