//! The engine itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use meridian_storage::{
    Cursor, Durability, Engine, Family, MarkHole, Mutation, NextRow, Reader, Room, Scope, Space,
    StorageError, Verified, WriteBatch,
};
use meridian_types::{Key, Span, Timestamp};
use rocksdb::{
    ColumnFamily, CompactOptions, DB, DBPinnableSlice, ReadOptions, ReadTier, Snapshot, WriteOptions,
};

use crate::cursor::{RocksCursor, Source};
use crate::encryption::Census;
use crate::failure::{Health, io_error, open_error, read_error, storage_error};
use crate::files::{ARRIVING, Files};
use crate::manifest::{check_manifest, restore_log};
use crate::mend::{self, Mender};
use crate::probe::Probe;
use crate::reach::ReachFile;
use crate::seal::Seal;
use crate::space::{self, Ballast, Reserve, SpaceGuard};
use crate::wal::Wal;
use crate::{Keyring, Options, SharedCache, small_files, wal_ahead};

/// Stands for "beyond every key" where RocksDB wants an end. Keyspaces start with bytes far below `ff`, and
/// [`Engine::write`] asserts it.
const INFINITY: [u8; 64] = [0xff; 64];

/// A key of RocksDB's own family, which is never there: to delete it tells whether writes pass.
const NOTHING: &[u8] = b"nothing";

/// Room that is held back, by the log engine for both. On a small device it is less.
const BALLAST: Reserve = Reserve { bytes: 64 << 20, part: 16 };

/// RocksDB behind the storage seam.
pub struct RocksEngine {
    db: DB,
    /// After `db`, so that its lock outlives RocksDB.
    pub(crate) reach: ReachFile,
    seal: Seal,
    pub(crate) path: PathBuf,
    pub(crate) keys: Option<Arc<Keyring>>,
    pub(crate) census: Census,
    families: [bool; Family::COUNT],
    synced: WriteOptions,
    buffered: WriteOptions,
    cached: ReadOptions,
    cache: SharedCache,
    space: SpaceGuard,
    ballast: Option<Ballast>,
    probe: Probe,
    pub(crate) files: Files,
    pub(crate) health: Health,
    pub(crate) mender: Mender,
    /// `false` for the log, whose damage is never mended: it is the node's memory of its promises.
    mends: bool,
}

/// What an engine says of its health; bytes unless said otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EngineMetrics {
    /// In live files.
    pub live_data: u64,
    /// In memtables, including flushed ones that cursors still hold.
    pub memtables: u64,
    /// In the block cache, which the engines of a node share.
    pub block_cache: u64,
    /// The part of the block cache that cannot be evicted.
    pub block_cache_pinned: u64,
    /// Held for open files, outside of the block cache.
    pub table_readers: u64,
    /// That compactions have yet to rewrite.
    pub pending_compaction: u64,
    /// Files in level zero, a count: many of them slow reads.
    pub level0_files: u64,
    /// Writes are stopped until compactions catch up.
    pub write_stopped: bool,
    /// Writes are slowed to this many bytes per second; 0 when they are not.
    pub delayed_write_rate: u64,
    /// Errors of background work, a count.
    pub background_errors: u64,
}

impl RocksEngine {
    /// Opens the engine in a folder, which is created if needed, and replays its write-ahead log. Fails with
    /// [`StorageError::Corruption`] if the folder lacks a write that was synced.
    pub fn open(path: &Path, options: &Options) -> Result<Self, StorageError> {
        Self::open_after(path, options, |_| Wal::read(path, options)?.cut(path, options.keys.as_deref()))
    }

    /// Says how the write-ahead log of an engine that is not open has lost synced writes, if it has. It changes no
    /// file.
    pub fn lost_writes(path: &Path, options: &Options) -> Result<Option<String>, StorageError> {
        Ok(Wal::read(path, options)?.loss)
    }

    /// Restores single wrong bits in the write-ahead log of an engine that is not open.
    pub fn restore_wal(path: &Path, options: &Options) -> Result<(), StorageError> {
        restore_log(path, options.keys.as_deref(), true)?;
        // A last record that was synced is not torn.
        if Self::lost_writes(path, options)?.is_some() {
            restore_log(path, options.keys.as_deref(), false)?;
        }
        Ok(())
    }

    /// Makes an engine with [lost writes](Self::lost_writes) open again. Any key may then have an older value.
    pub fn give_up_lost_writes(path: &Path, options: &Options) -> Result<(), StorageError> {
        let give_up = |reach: &ReachFile| {
            let wal = Wal::read(path, options)?;
            wal.cut_despite_loss(path, options.keys.as_deref()).and_then(|()| reach.clear()).map_err(io_error)
        };
        Self::open_after(path, options, give_up).map(drop)
    }

    /// `prepare` runs under the folder's lock, before RocksDB reads a file.
    fn open_after(
        path: &Path,
        options: &Options,
        prepare: impl FnOnce(&ReachFile) -> Result<(), StorageError>,
    ) -> Result<Self, StorageError> {
        std::fs::create_dir_all(path)
            .and_then(|()| meridian_kernel::sync_with_parents(path))
            .map_err(io_error)?;
        let options = &options.clone().fit(space::device_of(path).map(|(_, total)| total));
        let space = SpaceGuard::of_folder(path.to_owned(), options.reserve());
        let ballast = options.ballast.then(|| Ballast::new(path.join("ballast"), BALLAST));
        // To open takes some room, too.
        if let Some(ballast) = &ballast {
            ballast.trim(space.look());
        }
        let reach = ReachFile::lock(path, options.keys.clone())?;
        prepare(&reach)?;
        let mends = !options.all_synced;
        let base = if mends { mend::base_options(path, options)? } else { rocksdb::Options::default() };
        let database = options.database(base).map_err(open_error)?;
        let db = DB::open_cf_descriptors(&database, path, options.descriptors()).map_err(open_error)?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        let mut families = [false; Family::COUNT];
        for family in &options.families {
            families[*family as usize] = true;
        }
        let buffered = WriteOptions::default();
        let mut cached = ReadOptions::default();
        cached.set_read_tier(ReadTier::BlockCache);
        let files = Files::new(path.join(ARRIVING), options.sorted_files().map_err(storage_error)?)?;
        let seal = Seal::new();
        if space.look().room == Room::Ample {
            wal_ahead::write(&db, seal, options.wal_ahead_bytes).map_err(storage_error)?;
        }
        reach.begin();
        let probe = Probe::new(path.join("probe"));
        let (path, health, cache) = (path.to_owned(), Health::default(), options.cache.clone());
        Ok(RocksEngine {
            mender: Mender::new(&path, options),
            keys: options.keys.clone(),
            census: Census::default(),
            mends,
            db,
            reach,
            seal,
            path,
            families,
            synced,
            buffered,
            cached,
            cache,
            space,
            ballast,
            probe,
            files,
            health,
        })
    }

    /// Opens a data engine, and first mends its log, and the tables that keep it from opening.
    /// See [`Engine::verify`] for `mark`.
    pub fn open_mending(
        path: &Path,
        options: &Options,
        mark: &mut MarkHole<'_>,
    ) -> Result<Self, StorageError> {
        check_manifest(path, options.keys.as_deref())?;
        Self::restore_wal(path, options)?;
        let opened = match Self::open(path, options) {
            Err(StorageError::Corruption { .. } | StorageError::Io { .. })
                if Self::lost_writes(path, options)?.is_none()
                    && Mender::new(path, options).mend_closed(options, mark)? =>
            {
                Self::open(path, options)
            }
            opened => opened,
        };
        opened.inspect(|engine| engine.mender.doubt_records())
    }

    /// Reads one key of an engine that is not open, and changes no file. `None` also if there is no engine.
    pub fn peek(
        path: &Path,
        options: &Options,
        family: Family,
        key: &[u8],
    ) -> Result<Option<Bytes>, StorageError> {
        if !path.exists() {
            return Ok(None);
        }
        let mut database = rocksdb::Options::default();
        database.set_env(&options.env().map_err(storage_error)?);
        // A torn tail of a recycled log looks different from that of a new one.
        database.set_recycle_log_file_num(options.wal_recycled);
        let db = DB::open_cf_descriptors_read_only(&database, path, options.descriptors(), false)
            .map_err(open_error)?;
        let Some(handle) = db.cf_handle(family.name()) else { return Ok(None) };
        db.get_pinned_cf(handle, key).map(to_bytes).map_err(storage_error)
    }

    /// Translates the error of a read that began at `key`.
    pub(crate) fn read_failure(&self, error: rocksdb::Error, family: Family, key: &[u8]) -> StorageError {
        if self.mends { self.mender.blame(error, family, key) } else { read_error(error) }
    }

    /// True once a synced write has failed; only a new process may go on.
    pub fn has_failed(&self) -> bool {
        self.health.has_failed()
    }

    /// Compacts a span of a family now.
    pub fn compact(&self, family: Family, span: &Span) {
        let end = span.end.as_ref().map(|e| e.as_bytes());
        self.db.compact_range_cf(self.handle(family), Some(span.start.as_bytes()), end);
    }

    /// How the engine is.
    pub fn metrics(&self) -> EngineMetrics {
        let of_all = |name: &str| -> u64 {
            let handles = Family::ALL.iter().filter(|f| self.families[**f as usize]).map(|f| self.handle(*f));
            handles.filter_map(|h| self.db.property_int_value_cf(h, name).ok().flatten()).sum()
        };
        let of_db = |name: &str| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        let level0 = |family: Family| -> u64 {
            let value = self.db.property_value_cf(self.handle(family), "rocksdb.num-files-at-level0");
            value.ok().flatten().and_then(|v| v.parse().ok()).unwrap_or(0)
        };
        EngineMetrics {
            live_data: of_all("rocksdb.live-sst-files-size"),
            memtables: of_all("rocksdb.size-all-mem-tables"),
            block_cache: self.cache.used_bytes() as u64,
            block_cache_pinned: self.cache.0.get_pinned_usage() as u64,
            table_readers: of_all("rocksdb.estimate-table-readers-mem"),
            pending_compaction: of_all("rocksdb.estimate-pending-compaction-bytes"),
            level0_files: Family::ALL
                .iter()
                .filter(|f| self.families[**f as usize])
                .map(|f| level0(*f))
                .sum(),
            write_stopped: of_db("rocksdb.is-write-stopped") != 0,
            delayed_write_rate: of_db("rocksdb.actual-delayed-write-rate"),
            background_errors: of_db("rocksdb.background-errors"),
        }
    }

    pub(crate) fn db(&self) -> &DB {
        &self.db
    }

    pub(crate) fn handle(&self, family: Family) -> &ColumnFamily {
        let handle = self.db.cf_handle(family.name());
        handle.unwrap_or_else(|| panic!("family {} is not part of this engine", family.name()))
    }

    /// See [`Options::all_synced`].
    fn syncs_all(&self) -> bool {
        !self.mends
    }

    /// Tells whether RocksDB, which has met a full device, writes again. It may hold writes up until it has flushed others, which takes
    /// room: that is not waited for.
    fn try_again(&self) -> Result<(), StorageError> {
        let mut options = WriteOptions::default();
        options.set_no_slowdown(true);
        options.set_sync(self.syncs_all());
        match self.db.write_opt(self.seal.deletion(NOTHING), &options) {
            Err(error) if error.kind() == rocksdb::ErrorKind::Incomplete => {
                Err(StorageError::NoSpace { detail: "earlier writes wait to be flushed".to_owned() })
            }
            result => self.health.note(result.map_err(storage_error), self.syncs_all()),
        }
    }

    /// Goes on in another file of the write-ahead log, and frees the earlier ones. RocksDB recycles the oldest first.
    pub(crate) fn switch_log(&self) -> Result<(), StorageError> {
        self.health.check()?;
        // RocksDB switches only at the flush of a memtable that has an entry.
        let written = self.db.write_opt(self.seal.deletion(NOTHING), &self.synced);
        self.health.note(written.map_err(storage_error), true)?;
        self.db.flush().map_err(storage_error)?;
        let mut families = Family::ALL.into_iter().filter(|family| self.families[*family as usize]);
        families.try_for_each(|family| self.db.flush_cf(self.handle(family)).map_err(storage_error))
    }

    /// Bytes in memtables: they are flushed into files before their part of the write-ahead log goes.
    fn unflushed(&self) -> u64 {
        let bytes = |family: &Family| {
            let found =
                self.db.property_int_value_cf(self.handle(*family), "rocksdb.cur-size-all-mem-tables");
            found.ok().flatten().unwrap_or(0)
        };
        Family::ALL.iter().filter(|family| self.families[**family as usize]).map(bytes).sum()
    }

    /// Bytes of rows in level 0, rounded to MiB. One compaction may rewrite them all before it deletes any. Without
    /// room for that, RocksDB compacts nothing more, and not even a dropped table frees space.
    pub(crate) fn uncompacted(&self) -> u64 {
        let levels = self
            .db
            .cf_handle(Family::Data.name())
            .and_then(|data| self.db.property_value_cf(data, "rocksdb.levelstats").ok().flatten());
        // The columns are level, files and MiB.
        let level_zero =
            |line: &str| line.trim_start().strip_prefix("0 ")?.split_whitespace().nth(1)?.parse::<u64>().ok();
        levels.and_then(|text| text.lines().find_map(level_zero)).map_or(0, |mebibytes| mebibytes << 20)
    }

    fn rocks_batch(&self, batch: &WriteBatch) -> rocksdb::WriteBatch {
        let overhead = 32 * batch.mutations().len();
        let mut rocks = self.seal.batch(batch.bytes() + overhead);
        for mutation in crate::write_order::of(batch) {
            match mutation {
                Mutation::Put { family, key, value } => {
                    assert!(key[..] < INFINITY[..], "a key lies beyond the end of every span");
                    rocks.put_cf(self.handle(*family), key, value);
                }
                Mutation::PutRows { rows } => {
                    let data = self.handle(Family::Data);
                    for (key, value) in rows.iter() {
                        assert!(key < &INFINITY[..], "a key lies beyond the end of every span");
                        rocks.put_cf(data, key, value);
                    }
                }
                Mutation::Delete { family, key } => rocks.delete_cf(self.handle(*family), key),
                Mutation::DeleteSpan { family, span } if !span.is_empty() => {
                    let end = span.end.as_ref().map_or(&INFINITY[..], |e| e.as_bytes());
                    rocks.delete_range_cf(self.handle(*family), span.start.as_bytes(), end);
                }
                // Most settle nothing. RocksDB sorts all range deletions in memory anew after each new one.
                Mutation::Settle { files } if self.cursor(Family::Files, files).first() != Ok(false) => {
                    let end = files.end.as_ref().map_or(&INFINITY[..], |e| e.as_bytes());
                    rocks.delete_range_cf(self.handle(Family::Files), files.start.as_bytes(), end);
                }
                Mutation::DeleteSpan { .. } | Mutation::Settle { .. } | Mutation::Ingest { .. } => {}
            }
        }
        rocks
    }
}

impl Engine for RocksEngine {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.write_kept(&batch, durability)
    }

    fn write_kept(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.health.check()?;
        self.space.admit(batch)?;
        let placed = self.prepare_files(batch)?;
        let rocks = self.rocks_batch(batch);
        let is_synced = durability == Durability::Synced || self.syncs_all();
        let options = if is_synced { &self.synced } else { &self.buffered };
        let at_least = self.db.latest_sequence_number() + rocks.len() as u64;
        self.health.note(self.db.write_opt(rocks, options).map_err(storage_error), is_synced)?;
        if is_synced {
            // Buffered writes of other threads may have followed this one.
            self.reach.note_sequence(if self.syncs_all() {
                self.db.latest_sequence_number()
            } else {
                at_least
            });
        }
        if let Some(mut placed) = placed {
            Self::forget_files(&mut placed, batch);
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.health.check()?;
        if self.health.is_stopped() {
            // While RocksDB looks for room, to sync a log that it could not extend would end it for good.
            self.try_again()?;
        }
        let written = self.db.latest_sequence_number();
        self.health.note(self.db.flush_wal(true).map_err(storage_error), true)?;
        self.reach.note_sequence(written);
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        let holes_known = self.mender.holes_made();
        Box::new(RocksSnapshot { engine: self, snapshot: self.db.snapshot(), holes_known })
    }

    fn cached_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if self.mender.may_have_emptied_records() {
            return seek_value(Source::Cached(self), family, key);
        }
        let found = self.db.get_pinned_cf_opt(self.handle(family), key, &self.cached);
        found.map(to_bytes).map_err(|error| self.read_failure(error, family, key))
    }

    fn cached_cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::new(Source::Cached(self), family, span))
    }

    fn cached_rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::rows(Source::Cached(self)))
    }

    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        self.make_file(bytes, next)
    }

    fn file_bounds(&self, file: &[u8]) -> Option<(Key, Key)> {
        crate::table_file::bounds(file)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        self.health.check()?;
        self.place_files(files)
    }

    fn space(&self) -> Space {
        let promised = self.unflushed() + self.uncompacted();
        let mut space = self.space.look_beyond(promised);
        if self.ballast.as_ref().is_some_and(|ballast| ballast.trim(space)) {
            space = self.space.look_beyond(promised);
        }
        let writes = !self.health.is_stopped() || self.try_again().is_ok();
        if !writes || self.health.needs_reopening() {
            space.room = Room::Full;
        }
        space
    }

    fn approximate_bytes(&self, family: Family, span: &Span) -> u64 {
        if span.is_empty() {
            return 0;
        }
        let end = span.end.as_ref().map_or(&INFINITY[..], |e| e.as_bytes());
        let range = rocksdb::Range::new(span.start.as_bytes(), end);
        self.db.get_approximate_sizes_cf(self.handle(family), &[range]).iter().sum()
    }

    fn reclaim(&self, family: Family, span: &Span) {
        let mut options = CompactOptions::default();
        // Beside those that RocksDB chooses.
        options.set_exclusive_manual_compaction(false);
        if family != Family::Log {
            // A file of deletion markers that overlaps no other would only be moved to the last level, and what a
            // snapshot has kept there would stay.
            options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::ForceOptimized);
        }
        let end = span.end.as_ref().map(|e| e.as_bytes());
        self.db.compact_range_cf_opt(self.handle(family), Some(span.start.as_bytes()), end, &options);
    }

    fn merge_small_files(&self) -> bool {
        small_files::merge(&self.db, self.handle(Family::Data))
    }

    fn drop_files(&self, family: Family, first: &[u8], last: &[u8]) {
        if let Err(error) = self.db.delete_file_in_range_cf(self.handle(family), first, last) {
            tracing::warn!(%error, family = family.name(), "files of deleted rows can't be removed yet");
        }
    }

    fn probe(&self) -> Result<(), StorageError> {
        if self.mends {
            self.mender.hear_compactions();
        }
        self.reach.note_manifest();
        crate::options::note_crossings(&self.db, &self.cache);
        self.probe.run().map_err(io_error)
    }

    fn verify(&self, scope: Scope, mark: &mut MarkHole<'_>) -> Result<Verified, StorageError> {
        assert!(self.mends, "the log is not mended");
        self.mender.verify(&self.db, scope, mark, |detail| self.health.give_up(detail))
    }

    fn has_suspects(&self) -> bool {
        self.mender.has_suspects()
    }

    fn drop_remains(&self) {
        self.mender.drop_remains();
    }

    fn is_throttled(&self) -> bool {
        let is_set =
            |name: &str| self.db.property_int_value(name).ok().flatten().is_some_and(|value| value != 0);
        is_set("rocksdb.is-write-stopped") || is_set("rocksdb.actual-delayed-write-rate")
    }

    fn needs_reopening(&self) -> bool {
        self.health.is_stuck(|| self.space.look().room == Room::Ample) && space::takes_more(&self.path)
    }
}

fn to_bytes(found: Option<DBPinnableSlice<'_>>) -> Option<Bytes> {
    found.map(|value| Bytes::copy_from_slice(&value))
}

/// A lookup by a cursor, which asks no filter.
#[cold]
fn seek_value(source: Source<'_>, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
    let mut cursor = RocksCursor::new(source, family, &Span::point(&Key::copy_from(key)));
    let is_found = cursor.first()?;
    Ok(is_found.then(|| Bytes::copy_from_slice(cursor.value())))
}

impl Reader for RocksEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if self.mender.may_have_emptied_records() {
            return seek_value(Source::Latest(self), family, key);
        }
        let found = self.db.get_pinned_cf(self.handle(family), key);
        found.map(to_bytes).map_err(|error| self.read_failure(error, family, key))
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::new(Source::Latest(self), family, span))
    }

    fn versions_above<'a>(&'a self, span: &Span, floor: Timestamp) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::new(Source::Above(self, floor), Family::Data, span))
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::rows(Source::Latest(self)))
    }
}

struct RocksSnapshot<'a> {
    engine: &'a RocksEngine,
    snapshot: Snapshot<'a>,
    /// See [`Mender::holes_made`].
    holes_known: usize,
}

impl Reader for RocksSnapshot<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if self.engine.mender.may_have_emptied_records() {
            return seek_value(Source::Snapshot(self.engine, &self.snapshot, self.holes_known), family, key);
        }
        let found = self.snapshot.get_pinned_cf(self.engine.handle(family), key);
        self.engine.mender.check(self.holes_known, family, &Span::point(&Key::copy_from(key)))?;
        found.map(to_bytes).map_err(|error| self.engine.read_failure(error, family, key))
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::new(
            Source::Snapshot(self.engine, &self.snapshot, self.holes_known),
            family,
            span,
        ))
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        Box::new(RocksCursor::rows(Source::Snapshot(self.engine, &self.snapshot, self.holes_known)))
    }
}
