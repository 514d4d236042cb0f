//! The engines of a node, and what is kept on them.
//!
//! [`Disk`] owns both engines and hands out neither. The rest of the crate gets readers, and writes through its methods.
//! Each operation is [timed](timing), and the disk is [judged](health) by those times.
//! It asserts that [no loop, and no holder of a replica's mutex](no_wait), waits for it.

pub(crate) mod damage;
pub(crate) mod health;
pub(crate) mod log_store;
pub(crate) mod no_wait;
pub(crate) mod readers;
pub(crate) mod room;
pub(crate) mod row_cache;
pub(crate) mod snapshot_rows;
mod timed_reader;
pub(crate) mod timing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_keys::local;
use meridian_rpc::peer::SnapshotRow;
use meridian_storage::{
    Cached, Durability, Engine, Family, Gaps, NextRow, PageCache, Reader, Space, StorageError, WriteBatch,
};
use meridian_types::{GroupId, Slot, Span, Timestamp};

use self::health::{DiskHealth, Health, Side};
use self::log_store::LogState;
use self::no_wait::assert_may_wait;
use self::room::Rooms;
use self::row_cache::RowCache;
use self::timing::{Operation, Throttled, Timed, Timings};
use crate::{Counters, NodeClock, NodeOptions};

/// The most memory for spans of deleted rows.
const GAP_BYTES_MAX: usize = 16 << 20;

/// A larger batch for the data engine takes milliseconds on a good disk.
pub(crate) const SMALL_BYTES: usize = 256 << 10;

/// The log engine and the data engine of a node, with the state of their devices.
pub(crate) struct Disk {
    data: RowCache,
    log: Arc<dyn Engine>,
    rooms: Rooms,
    timings: Timings,
    health: Health,
    /// Never cleared: the node neither votes nor leads until its process starts again.
    has_failed: AtomicBool,
}

impl Disk {
    pub(crate) fn new(
        data: Arc<dyn Engine>,
        log: Arc<dyn Engine>,
        options: &NodeOptions,
        clock: &Arc<NodeClock>,
        counters: &Arc<Counters>,
    ) -> Disk {
        let pages = PageCache::new(0, options.page_rows_min);
        let gaps = Gaps::new((options.row_cache_bytes / 4).min(GAP_BYTES_MAX), options.page_rows_min);
        Disk {
            data: RowCache::new(data, options.row_cache_bytes, pages, gaps),
            log,
            rooms: Rooms::default(),
            timings: Timings::new(clock, counters),
            health: Health::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    pub(crate) fn rooms(&self) -> &Rooms {
        &self.rooms
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// Times work that the methods here do not see whole.
    pub(crate) fn begin(&self, kind: Operation) -> Timed {
        self.timings.begin(kind)
    }

    /// Begins an operation on the calling thread.
    #[track_caller]
    fn enter(&self, kind: Operation) -> Timed {
        assert_may_wait();
        self.begin(kind)
    }

    /// Judges the disk by the operations under way and the last probes. It touches no file.
    pub(crate) fn look(&self, now: Timestamp) -> DiskHealth {
        self.health.look(now, |throttled| self.timings.look(now, throttled))
    }

    /// Carries out a probe that was begun as `timed`.
    pub(crate) fn probe(&self, side: Side, timed: Timed) -> Result<(), StorageError> {
        let probed = match side {
            Side::Log => self.log.probe(),
            Side::Data => self.data.probe(),
        };
        self.health.note_probe(side, timed.elapsed());
        probed
    }

    /// Asks the engines whether they hold writes back, which is no fault of the disk.
    pub(crate) fn look_for_throttling(&self) {
        self.health.set_throttled(Throttled { log: self.log.is_throttled(), data: self.data.is_throttled() });
    }

    /// Asks both devices, and returns the one with less room.
    pub(crate) fn measure_space(&self) -> Space {
        assert_may_wait();
        let (data, log) = (self.data.space(), self.log.space());
        if log.room > data.room { log } else { data }
    }

    /// True if an engine works again only after a restart.
    pub(crate) fn needs_reopening(&self) -> bool {
        self.log.needs_reopening() || self.data.needs_reopening()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Returns `true` if it was marked before.
    pub(crate) fn mark_failed(&self) -> bool {
        self.has_failed.swap(true, Ordering::AcqRel)
    }
}

/// The log engine.
impl Disk {
    pub(crate) fn log_reader(&self) -> &dyn Reader {
        &*self.log
    }

    /// Writes and syncs.
    pub(crate) fn write_log(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::LogWrite);
        self.log.write_kept(batch, Durability::Synced)
    }

    pub(crate) fn load_log(&self, group: GroupId) -> Result<LogState, StorageError> {
        let _timed = self.enter(Operation::Background);
        log_store::load(&*self.log, group)
    }

    /// See [`log_store::truncated`].
    pub(crate) fn truncated(&self, group: GroupId) -> Result<Slot, StorageError> {
        let _timed = self.enter(Operation::Read);
        log_store::truncated(&*self.log, group)
    }

    /// See [`log_store::removed_at`].
    pub(crate) fn removed_at(&self, group: GroupId) -> Result<u64, StorageError> {
        let _timed = self.enter(Operation::Read);
        log_store::removed_at(&*self.log, group)
    }

    /// See [`log_store::forget`].
    pub(crate) fn forget_log(&self, group: GroupId, generation: u64) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::LogWrite);
        log_store::forget(&*self.log, group, generation)
    }

    /// Records that the data engine is damaged, so that the next start does without it.
    pub(crate) fn note_damage(&self, detail: &str) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::LogWrite);
        damage::note(&*self.log, detail)
    }

    /// Frees the space of these groups' truncated entries. Most files of the log hold entries of one group alone.
    pub(crate) fn reclaim_logs(&self, groups: impl Iterator<Item = GroupId>) {
        let _timed = self.enter(Operation::Background);
        for group in groups {
            match self.truncated(group) {
                Ok(Slot::ZERO) | Err(_) => {}
                Ok(last) => {
                    let [first, last] = [Slot::ZERO, last].map(|slot| local::log_entry(group, slot));
                    self.log.drop_files(Family::Log, &first, &last);
                }
            }
        }
        self.log.reclaim(Family::Log, &Span::ALL);
    }
}

/// The data engine.
impl Disk {
    /// Reads through the caches, and waits for the disk where they miss.
    pub(crate) fn reader(&self) -> &dyn Reader {
        assert_may_wait();
        &self.data
    }

    pub(crate) fn pages(&self) -> Option<&PageCache> {
        self.data.pages()
    }

    pub(crate) fn row_cache_bytes(&self) -> usize {
        self.data.bytes()
    }

    /// Reads from the caches alone, for loops and steps. A read that needs the disk fails with [`StorageError::Miss`].
    pub(crate) fn cached(&self) -> impl Reader {
        Cached(&self.data)
    }

    /// A view that later writes do not change.
    pub(crate) fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.data.snapshot()
    }

    pub(crate) fn write_data(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let is_small =
            batch.bytes() <= SMALL_BYTES && !batch.moves_files() && durability == Durability::Buffered;
        let _timed = self.enter(if is_small { Operation::Apply } else { Operation::LargeWrite });
        self.data.write_kept(batch, durability)
    }

    pub(crate) fn sync_data(&self) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        self.data.sync()
    }

    /// See [`Engine::sorted_file`].
    pub(crate) fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        let _timed = self.enter(Operation::Background);
        self.data.sorted_file(bytes, next)
    }

    /// Puts the rows of a group's sorted files in place; see [`Engine::place`].
    pub(crate) fn place_files(&self, group: GroupId) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::LargeWrite);
        self.data.place(&local::group_span(group))
    }

    /// The approximate size of a span of versions in the engine's files.
    pub(crate) fn bytes_in(&self, versions: &Span) -> u64 {
        let _timed = self.enter(Operation::Background);
        self.data.approximate_bytes(Family::Data, versions)
    }

    /// See [`Engine::reclaim`].
    pub(crate) fn reclaim(&self, family: Family, span: &Span) {
        let _timed = self.enter(Operation::Background);
        self.data.reclaim(family, span);
    }

    pub(crate) fn merge_small_files(&self) {
        let _timed = self.enter(Operation::Background);
        self.data.merge_small_files();
    }

    /// Stores one chunk of a snapshot beside the data.
    pub(crate) fn keep_chunk(
        &self,
        group: GroupId,
        sequence: u32,
        rows: &[SnapshotRow],
    ) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::LargeWrite);
        snapshot_rows::keep_chunk(&self.data, group, sequence, rows)
    }

    pub(crate) fn discard_chunks(&self, group: GroupId) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Apply);
        snapshot_rows::discard(&self.data, group)
    }

    /// Replaces the rows in `erase` by a group's chunks. On a full disk it waits for room, until `is_stopped`.
    pub(crate) fn install_chunks(
        &self,
        group: GroupId,
        erase: &[(GroupId, Span)],
        is_stopped: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        let write = |batch: &WriteBatch| {
            self.rooms.note_deletions(batch);
            self.rooms.wait(&is_stopped, || self.write_data(batch, Durability::Buffered))
        };
        snapshot_rows::install(&self.data, group, erase, &write)
    }

    /// Finishes or drops the snapshots that a crash has interrupted.
    pub(crate) fn recover_chunks(&self) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        snapshot_rows::recover(&self.data)
    }
}

/// The groups that the data engine holds, found by their descriptors.
pub(crate) fn groups(data: &dyn Reader) -> Result<Vec<GroupId>, StorageError> {
    let mut found = Vec::new();
    let mut cursor = data.cursor(Family::State, &Span::ALL);
    let mut more = cursor.first()?;
    while more {
        let key = cursor.key();
        let corrupt = |_| StorageError::Corruption { detail: format!("state key {}", key.escape_ascii()) };
        let group = local::group_of(key).map_err(corrupt)?;
        found.push(group);
        let beyond = local::group_span(group).end;
        more = match beyond {
            Some(end) => cursor.seek(end.as_bytes())?,
            None => false,
        };
    }
    Ok(found)
}
