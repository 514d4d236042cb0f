//! Which versions the data engine need not keep: horizons from the replicas to the engine's compactions.
//!
//! ```text
//!   housekeeping, on leaders:  Collect(now - retention) -> replicated horizon (meridian_shard's `garbage.rs`)
//!   housekeeping, on all:      replicas' horizons -> Horizons::publish
//!   compaction threads:        Horizons::sweep -> drop what is shadowed below the horizon of its shard
//! ```
//! Invariant: a compaction uses no horizon before the replica whose horizon it is refuses reads below it. A read that was
//! let in earlier looks at its replica's horizon again when it has been done (`driver.rs`).
//!
//! Compactions ignore the engine's snapshots. A reader that copies a replica from one takes a [`Hold`] first.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use meridian_keys::version;
use meridian_mvcc::Garbage;
use meridian_shard::Input;
use meridian_storage::{Room, Space};
use meridian_types::{Duration, Span, SpanSet, Timestamp};
use parking_lot::{Mutex, RwLock};

use super::Upkeep;
use crate::host::Host;
use crate::replicas::cell::Cell;

/// Backups keep no versions on a disk of which less than this part is free. Compactions need time to make room.
const PIN_YIELDS_PART: u64 = 32;

/// Spans of versions with their horizons, in order. Replicas of a node overlap for a moment only, while one takes
/// another's place.
type Published = Arc<[(Span, Timestamp)]>;

/// The horizons of a node's replicas, shared with the compactions of its data engine.
#[derive(Debug)]
pub struct Horizons {
    retention_ns: AtomicU64,
    dropped_retention_ns: AtomicU64,
    backup_pin_ns: AtomicU64,
    ceilings: RwLock<(Timestamp, Timestamp)>,
    pinned: RwLock<(SpanSet, Duration)>,
    spans: RwLock<Published>,
    held: Mutex<Vec<Weak<Published>>>,
}

/// Until it is dropped, compactions use no later horizons than those that were published when it was taken.
#[derive(Debug)]
pub(crate) struct Hold {
    _published: Arc<Published>,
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
            spans: RwLock::new(Arc::from([])),
            held: Mutex::default(),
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

    /// Keeps a moment readable in all shards, for backups (docs/decisions/0177). The retention of dropped tables and a
    /// disk that fills up override it. A member sets it before each retention.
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

    /// Makes horizons that the replicas heed known to compactions that begin from here on.
    pub(crate) fn publish(&self, mut spans: Vec<(Span, Timestamp)>) {
        spans.iter_mut().for_each(|(span, _)| *span = version::versions_in(span));
        spans.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));
        *self.spans.write() = spans.into();
    }

    /// Keeps the versions that compactions keep now.
    pub(crate) fn hold(&self) -> Hold {
        let mut held = self.held.lock();
        let published = Arc::new(self.spans.read().clone());
        held.retain(|hold| hold.strong_count() > 0);
        held.push(Arc::downgrade(&published));
        Hold { _published: published }
    }

    /// For one compaction.
    pub fn sweep(&self) -> Sweep {
        // Under the lock, so that a hold is either seen here or has horizons at least as late as these.
        let held = self.held.lock();
        let earlier = held.iter().filter_map(Weak::upgrade).map(|hold| Published::clone(&hold));
        Sweep { limits: earlier.chain([self.spans.read().clone()]).collect(), within: None }
    }
}

/// Decides about the versions that one compaction meets, in ascending order of key.
#[derive(Debug)]
pub struct Sweep {
    /// The newest horizons and those of each hold. The earliest one counts.
    limits: Vec<Published>,
    within: Option<(Span, Garbage)>,
}

impl Sweep {
    /// True when the version may go. Rows of no replica here are kept: they may be on their way.
    pub fn is_garbage(&mut self, version_key: &[u8]) -> bool {
        let Ok((row, _)) = version::split(version_key) else { return false };
        if !self.within.as_ref().is_some_and(|(span, _)| span.contains(row)) {
            self.within = self.horizon_of(row).map(|(span, horizon)| (span, Garbage::new(horizon)));
        }
        self.within.as_mut().is_some_and(|(_, garbage)| garbage.is_garbage(version_key))
    }

    /// The horizon of a row, and the span around it that has the same one.
    fn horizon_of(&self, row: &[u8]) -> Option<(Span, Timestamp)> {
        self.limits.iter().try_fold((Span::ALL, Timestamp::MAX), |(common, earliest), spans| {
            let at = spans.partition_point(|(span, _)| span.start.as_bytes() <= row);
            let (span, horizon) =
                at.checked_sub(1).map(|i| &spans[i]).filter(|(span, _)| span.contains(row))?;
            Some((common.intersect(span), earliest.min(*horizon)))
        })
    }
}

/// A horizon is raised in steps of this part of the retention: each costs every shard that is written a log entry.
const COLLECT_PART: u64 = 64;

impl Upkeep {
    /// Raises the horizons of the shards that this node leads, and tells compactions of those that its replicas heed.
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
        let heeded = |cell: Arc<Cell>| {
            let core = cell.core.lock();
            (core.replica.descriptor().span.clone(), core.replica.gc_horizon())
        };
        self.horizons.publish(host.cells().all().into_iter().map(heeded).collect());
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Key;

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

    #[test]
    fn each_shard_has_its_own_horizon_and_foreign_rows_stay() {
        let key = |s: &str| Key::copy_from(s.as_bytes());
        let ts = Timestamp::from_nanos;
        let horizons = Horizons::default();
        let at = |horizons: &Horizons, rows: &[(&str, u64)]| {
            let mut sweep = horizons.sweep();
            let version = |(row, t): &(&str, u64)| version::encode(row.as_bytes(), ts(*t));
            rows.iter().map(|row| sweep.is_garbage(&version(row))).collect::<Vec<_>>()
        };
        let rows = [("a", 60), ("a", 40), ("a", 30), ("g", 40), ("g", 30), ("m", 40), ("m", 30), ("x", 1)];
        assert_eq!(at(&horizons, &rows), [false; 8], "nothing is known yet");
        horizons.publish(vec![
            (Span::new(key("m"), Some(key("n"))), ts(20)),
            (Span::new(key("a"), Some(key("c"))), ts(50)),
        ]);
        assert_eq!(at(&horizons, &rows), [false, false, true, false, false, false, false, false]);
        horizons.publish(vec![(Span::ALL, ts(35))]);
        assert_eq!(at(&horizons, &rows), [false, false, false, false, false, false, false, false]);
        horizons.publish(vec![(Span::ALL, ts(40))]);
        assert_eq!(at(&horizons, &rows), [false, false, true, false, true, false, true, false]);
    }

    #[test]
    fn a_hold_keeps_versions_until_it_ends() {
        let (horizons, ts) = (Horizons::default(), Timestamp::from_nanos);
        let swept = || {
            let mut sweep = horizons.sweep();
            [30, 20, 10].map(|at| sweep.is_garbage(&version::encode(b"a", ts(at))))
        };
        horizons.publish(vec![(Span::ALL, ts(15))]);
        let first = horizons.hold();
        horizons.publish(vec![(Span::ALL, ts(25))]);
        let second = horizons.hold();
        horizons.publish(vec![(Span::ALL, ts(35))]);
        assert_eq!(swept(), [false, false, false]);
        drop(first);
        assert_eq!(swept(), [false, false, true], "holds that overlap do not stop the horizon for good");
        drop(second);
        assert_eq!(swept(), [false, true, true]);
    }
}
