//! The engines of a node, and what is kept on them.
//!
//! [`Disk`] owns both engines and hands out neither. The rest of the crate gets readers, and writes through its methods.
//! Each operation is [timed](timing), and the disk is [judged](health) by those times.
//! It asserts that [no loop, and no holder of a replica's mutex](no_wait), waits for it.

pub(crate) mod damage;
pub(crate) mod health;
pub(crate) mod log_store;
pub mod lost_entries;
pub(crate) mod no_wait;
pub mod odd_rows;
pub(crate) mod readers;
pub(crate) mod room;
pub(crate) mod row_cache;
mod seek_time;
pub mod shift;
pub(crate) mod snapshot_rows;
mod timed_reader;
pub(crate) mod timing;
pub(crate) mod tombstones;
mod warming;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_keys::local;
use meridian_paxos::{LogEntry, Recall};
use meridian_rpc::peer::SnapshotRow;
use meridian_storage::{
    Cached, Durability, Engine, Era, Erasures, Family, Gaps, Hole, Mutation, NextRow, PageCache, Reader,
    Scope, Space, StorageError, Verified, WriteBatch,
};
use meridian_tuning::tunable;
use meridian_types::{GroupId, Slot, Span, Timestamp};

use self::damage::Fenced;
use self::health::{DiskHealth, Health, Side};
use self::log_store::LogState;
use self::no_wait::assert_may_wait;
use self::odd_rows::OddCopies;
use self::room::Rooms;
use self::row_cache::RowCache;
use self::timing::{Operation, Throttled, Timed, Timings};
use self::tombstones::Tombstones;
use crate::planted::Bugs;
use crate::{Counters, NodeClock, NodeOptions};

/// The most memory for spans of deleted rows.
const GAP_BYTES_MAX: usize = 16 << 20;

tunable! {
    /// A larger batch for the data engine takes milliseconds on a good disk.
    pub(crate) const SMALL_BYTES: usize = 256 << 10, small = 512;
}

/// The log engine and the data engine of a node, with the state of their devices.
pub(crate) struct Disk {
    data: RowCache,
    /// The engine beneath `data`.
    fence: Arc<Fenced>,
    counters: Arc<Counters>,
    log: Arc<dyn Engine>,
    rooms: Rooms,
    odd: OddCopies,
    tombstones: Tombstones,
    erasures: Erasures,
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
        bugs: &Bugs,
    ) -> Result<Disk, StorageError> {
        let fence = Arc::new(Fenced::new(data, log.clone(), bugs.clone())?);
        let pages = PageCache::new(0, options.page_rows_min);
        let gaps = Gaps::new((options.row_cache_bytes / 4).min(GAP_BYTES_MAX), options.page_rows_min);
        Ok(Disk {
            data: RowCache::new(fence.clone(), options.row_cache_bytes, pages, gaps),
            fence,
            counters: counters.clone(),
            log,
            rooms: Rooms::default(),
            odd: OddCopies::default(),
            tombstones: Tombstones::default(),
            erasures: Erasures::default(),
            timings: Timings::new(clock, counters),
            health: Health::default(),
            has_failed: AtomicBool::new(false),
        })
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

    /// See [`Timings::saturation`].
    pub(crate) fn saturation(&self) -> u64 {
        self.timings.saturation()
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

    /// See [`log_store::recall`].
    pub(crate) fn recall(&self, group: GroupId, recall: Recall) -> Result<Vec<LogEntry>, StorageError> {
        let _timed = self.enter(Operation::Background);
        log_store::recall(&*self.log, group, recall)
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

    /// True if this node was removed from the group, and has not come back.
    pub(crate) fn has_left(&self, group: GroupId) -> Result<bool, StorageError> {
        let log = self.load_log(group)?;
        Ok(self.removed_at(group)? > 0 && log.entries.is_empty() && log.truncated == Slot::ZERO)
    }

    /// Frees the space of these groups' truncated entries. Most files of the log hold entries of one group alone.
    pub(crate) fn reclaim_logs(&self, groups: impl Iterator<Item = GroupId>) {
        let _timed = self.enter(Operation::Background);
        for group in groups {
            match log_store::deleted(&*self.log, group) {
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
            batch.bytes() <= SMALL_BYTES.get() && !batch.moves_files() && durability == Durability::Buffered;
        let _timed = self.enter(if is_small { Operation::Apply } else { Operation::LargeWrite });
        self.erasures.note(batch, || {
            if batch.moves_files() {
                self.write_files(batch, durability)
            } else {
                self.data.write_kept(batch, durability)
            }
        })?;
        self.tombstones.note(batch);
        self.rooms.note_deletions(batch);
        Ok(())
    }

    pub(crate) fn erasures(&self) -> &Erasures {
        &self.erasures
    }

    /// Deletes versions that the vacuum has found in `era`. Returns `false`, and deletes none, if that has ended.
    ///
    /// The caches are not told: no read sees these versions, so hot rows and pages may stay.
    pub(crate) fn delete_expired(&self, era: Era, versions: &[Bytes]) -> Result<bool, StorageError> {
        let _timed = self.enter(Operation::Apply);
        let mut batch = WriteBatch::new();
        versions.iter().for_each(|key| batch.delete(Family::Data, key.clone()));
        let written = self.erasures.within(era, || self.fence.write(batch, Durability::Buffered));
        written.transpose().map(|written| written.is_some())
    }

    /// The tombstones that wait for a survey. Those of gaps that were forgotten join them.
    pub(crate) fn tombstones(&self) -> &Tombstones {
        let forgotten = self.data.gaps().map(Gaps::take_forgotten).unwrap_or_default();
        forgotten.iter().for_each(|row| self.tombstones.add(row.as_bytes(), None));
        &self.tombstones
    }

    /// Only a batch that takes in files makes the engine read, and so it may meet a bad block.
    fn write_files(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        loop {
            self.mark_rows_of_lost_files(batch)?;
            match self.data.write_kept(batch, durability) {
                Err(StorageError::Damaged { .. }) => {}
                // The hole may have come during the write.
                written => return written.and_then(|()| self.mark_rows_of_lost_files(batch)),
            }
            let mended = self.mend(Scope::Suspects)?;
            if mended.removed + mended.restored == 0 {
                // Another thread has mended the block, or the incoming file itself is bad.
                self.mark_rows_of_lost_files(batch)?;
                return self.data.write_kept(batch, durability);
            }
        }
    }

    /// A lost file may have had rows anywhere in its shard, so settling without it makes a hole of them all.
    fn mark_rows_of_lost_files(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        for mutation in batch.mutations() {
            if let Mutation::Settle { files } = mutation
                && self.fence.holes().overlaps(Family::Files, files)
            {
                let span = self.data.versions_of(files);
                self.fence.mark(&Hole { family: Family::Data, span })?;
            }
        }
        Ok(())
    }

    pub(crate) fn fence(&self) -> &Fenced {
        &self.fence
    }

    /// See [`Engine::has_suspects`].
    pub(crate) fn has_suspects(&self) -> bool {
        self.fence.has_suspects()
    }

    /// See [`Fenced::mend`].
    pub(crate) fn mend(&self, scope: Scope) -> Result<Verified, StorageError> {
        let _timed = self.enter(Operation::Background);
        let verified = self.fence.mend(scope)?;
        self.counters.verified_bytes.add(verified.bytes);
        self.counters.blocks_restored.add(verified.restored);
        self.counters.blocks_removed.add(verified.removed);
        Ok(verified)
    }

    /// See [`Fenced::record_repairs`].
    pub(crate) fn record_repairs(&self) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        self.fence.record_repairs()
    }

    /// The groups with records in the data engine, and those of the log whose records may all lie in holes.
    pub(crate) fn stored_groups(&self) -> Result<Vec<GroupId>, StorageError> {
        let _timed = self.enter(Operation::Background);
        let (mut found, holes) = (groups(self.fence.unfenced(), Family::State)?, self.fence.holes());
        if holes.overlaps(Family::State, &Span::ALL) {
            let logged = groups(&*self.log, Family::Log)?.into_iter();
            found.extend(logged.filter(|group| holes.overlaps(Family::State, &local::group_span(*group))));
            found.sort_unstable();
            found.dedup();
        }
        Ok(found)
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

    pub(crate) fn merge_small_files(&self) -> bool {
        let _timed = self.enter(Operation::Background);
        self.data.merge_small_files()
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
        self.delete_chunks(&local::snapshot_chunks(group), || snapshot_rows::discard(&self.data, group))
    }

    /// Runs `delete`, and has the space of the chunks given back. No other compaction would come for it.
    fn delete_chunks(
        &self,
        chunks: &Span,
        delete: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let had_any = self.data.cursor(Family::Node, chunks).first() != Ok(false);
        delete()?;
        self.rooms.discarded.fetch_or(had_any, Ordering::AcqRel);
        Ok(())
    }

    /// True if all `count` chunks of a group can be read back.
    pub(crate) fn has_chunks(&self, group: GroupId, count: u32) -> Result<bool, StorageError> {
        let _timed = self.enter(Operation::Background);
        Ok(snapshot_rows::count_chunks(&self.data, group)? == Some(count))
    }

    /// Replaces the rows in `erase` by a group's chunks, durably. On a full disk it waits for room, until `is_stopped`.
    pub(crate) fn install_chunks(
        &self,
        group: GroupId,
        erase: &[(GroupId, Span)],
        is_stopped: impl Fn() -> bool,
    ) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        let write = |batch: &WriteBatch| {
            self.rooms.wait(&is_stopped, || self.write_data(batch, Durability::Buffered))
        };
        snapshot_rows::install(&self.data, group, erase, &write)?;
        self.rooms.discarded.store(true, Ordering::Release);
        self.rooms.wait(&is_stopped, || self.data.sync())
    }

    /// Finishes or drops the snapshots that a crash has interrupted.
    pub(crate) fn recover_chunks(&self) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        self.delete_chunks(&local::all_snapshot_chunks(), || snapshot_rows::recover(&self.data))
    }
}

/// The groups that have records in a family.
pub(crate) fn groups(engine: &dyn Reader, family: Family) -> Result<Vec<GroupId>, StorageError> {
    let mut found = Vec::new();
    let mut cursor = engine.cursor(family, &Span::ALL);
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
