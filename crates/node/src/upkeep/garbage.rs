//! Raises the horizons of the shards that this node leads, as far as the settings, backups and copies allow.
//!
//! ```text
//!   housekeeping, on leaders:  Collect(now - retention) -> replicated horizon (meridian_shard's `garbage.rs`)
//!   the vacuum, on all:        deletes what no read at or above the horizon sees (`vacuum.rs`)
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_shard::Input;
use meridian_storage::{Room, Space};
use meridian_types::{Duration, Span, SpanSet, Timestamp};
use parking_lot::RwLock;

use super::Upkeep;
use crate::host::Host;
use crate::replicas::cell::Cell;

/// Backups keep no versions on a disk of which less than this part is free. Compactions need time to make room.
const PIN_YIELDS_PART: u64 = 32;

/// The limits within which a node's leaders raise their horizons.
#[derive(Debug)]
pub struct Horizons {
    retention_ns: AtomicU64,
    dropped_retention_ns: AtomicU64,
    backup_pin_ns: AtomicU64,
    ceilings: RwLock<(Timestamp, Timestamp)>,
    pinned: RwLock<(SpanSet, Duration)>,
}

impl Default for Horizons {
    /// Keeps everything. A node may lead before it has read the cluster's settings, and what it lets go does not come back.
    fn default() -> Self {
        Horizons {
            retention_ns: AtomicU64::new(u64::MAX),
            dropped_retention_ns: AtomicU64::new(u64::MAX),
            backup_pin_ns: AtomicU64::new(u64::MAX),
            ceilings: RwLock::new((Timestamp::MAX, Timestamp::MAX)),
            pinned: RwLock::default(),
        }
    }
}

impl Horizons {
    /// For how long versions are kept after they were overwritten or deleted.
    pub fn retention(&self) -> Duration {
        Duration::from_nanos(self.retention_ns.load(Ordering::Acquire))
    }

    /// Changes that. What a shorter time let go does not come back with a longer one.
    pub fn set_retention(&self, retention: Duration) {
        self.retention_ns.store(retention.as_nanos(), Ordering::Release);
    }

    /// For how long dropped tables and indexes take room, where that is shorter.
    pub fn dropped_retention(&self) -> Duration {
        Duration::from_nanos(self.dropped_retention_ns.load(Ordering::Relaxed))
    }

    /// Changes that.
    pub fn set_dropped_retention(&self, retention: Duration) {
        self.dropped_retention_ns.store(retention.as_nanos(), Ordering::Relaxed);
    }

    /// Counts the retentions back from these timestamps where they precede the present: `all` for both, and `dropped` for
    /// that of dropped tables. A member sets them before its first retention.
    pub fn set_ceilings(&self, all: Timestamp, dropped: Timestamp) {
        *self.ceilings.write() = (all, dropped.min(all));
    }

    /// Keeps the versions of shards with these keys for at least `age`, whatever the retentions say.
    pub fn pin(&self, keys: SpanSet, age: Duration) {
        *self.pinned.write() = (keys, age);
    }

    /// Keeps a moment readable in all shards, for backups (docs/decisions/0050). The retention of dropped
    /// tables and a disk that fills up override it. A member sets it before each retention.
    pub fn pin_for_backups(&self, moment: Option<Timestamp>) {
        self.backup_pin_ns.store(moment.map_or(u64::MAX, Timestamp::as_nanos), Ordering::SeqCst);
    }

    /// The greatest horizon that backups allow a shard, given its leader's disk and the rooms of its other replicas.
    fn backup_limit(&self, space: Space, mut others: impl Iterator<Item = Room>) -> Timestamp {
        let pin = Timestamp::from_nanos(self.backup_pin_ns.load(Ordering::SeqCst));
        let is_short = space.room != Room::Ample || space.free < space.total / PIN_YIELDS_PART;
        if is_short || others.any(|room| room != Room::Ample) { Timestamp::MAX } else { pin }
    }

    /// The greatest horizon that [`Horizons::pin`] allows a shard at `now`.
    pub(crate) fn limit(&self, shard: &Span, now: Timestamp) -> Timestamp {
        let now = now.min(self.ceilings.read().0);
        let (keys, age) = &*self.pinned.read();
        if keys.overlaps(shard) { now.saturating_sub(*age) } else { Timestamp::MAX }
    }

    /// The horizon for all shards at `now`, and the one for shards with dropped rows.
    pub(crate) fn due(&self, now: Timestamp) -> (Timestamp, Timestamp) {
        // Under the lock, so that a first retention never meets the ceilings from before it.
        let ceilings = self.ceilings.read();
        (
            now.min(ceilings.0).saturating_sub(self.retention()),
            now.min(ceilings.1).saturating_sub(self.dropped_retention()),
        )
    }
}

/// A horizon is raised in steps of this part of the retention: each costs every shard that is written a log entry.
const COLLECT_PART: u64 = 64;

impl Upkeep {
    /// Raises the horizons of the shards that this node leads.
    pub(crate) fn collect_garbage(&self, host: &dyn Host) {
        let retention = self.horizons.retention();
        let step = Duration::from_nanos(retention.as_nanos() / COLLECT_PART);
        if let Some(tt) = self.clock.now().tt {
            let (horizon, purge) = self.horizons.due(tt.earliest());
            let is_due = |cell: &Arc<Cell>, horizon| {
                let core = cell.core.lock();
                core.replica.wants_horizon(horizon) && horizon >= core.replica.gc_horizon() + step
            };
            // A horizon that takes dropped rows along takes other old versions of their shard, too.
            let is_dropped = |cell: &Arc<Cell>, purge| cell.core.lock().replica.would_purge(purge);
            let (rooms, space) = (self.disk.rooms(), self.disk.rooms().space());
            for cell in host.cells().leading() {
                let shard = cell.core.lock().replica.descriptor().clone();
                let limit = self.horizons.limit(&shard.span, tt.earliest());
                let others =
                    shard.replicas.iter().filter(|(node, _)| *node != self.node && host.is_live(*node));
                let pin = self.horizons.backup_limit(space, others.map(|(node, _)| rooms.of_peer(*node)));
                let (horizon, purge) = (horizon.min(limit).min(pin), purge.min(limit));
                if purge > horizon && is_dropped(&cell, purge) {
                    host.step(&cell, Input::Collect(purge));
                } else if is_due(&cell, horizon) {
                    host.step(&cell, Input::Collect(horizon));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retentions_count_back_from_the_ceilings() {
        let (horizons, ts) = (Horizons::default(), Timestamp::from_nanos);
        assert_eq!(horizons.due(ts(100)), (ts(0), ts(0)), "nothing is known yet");
        horizons.set_retention(Duration::from_nanos(30));
        horizons.set_dropped_retention(Duration::from_nanos(5));
        horizons.set_ceilings(Timestamp::MAX, ts(80));
        assert_eq!(horizons.due(ts(100)), (ts(70), ts(75)));
        horizons.set_ceilings(ts(80), Timestamp::MAX);
        assert_eq!(horizons.due(ts(100)), (ts(50), ts(75)));
    }

    #[test]
    fn the_pin_of_backups_yields_to_a_disk_that_fills_up() {
        let (horizons, pin) = (Horizons::default(), Timestamp::from_nanos(7));
        horizons.pin_for_backups(Some(pin));
        let limit = |free, room, other| {
            horizons.backup_limit(Space { free, total: 3_200, room }, [other].into_iter())
        };
        assert_eq!(limit(100, Room::Ample, Room::Ample), pin);
        assert_eq!(limit(99, Room::Ample, Room::Ample), Timestamp::MAX);
        assert_eq!(limit(800, Room::Short, Room::Ample), Timestamp::MAX);
        assert_eq!(limit(800, Room::Ample, Room::Short), Timestamp::MAX);
    }
}
