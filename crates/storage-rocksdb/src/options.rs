//! How RocksDB is set up, per role of an engine and per family.

use std::sync::Arc;

use meridian_keys::version;
use meridian_storage::Family;
use meridian_tuning::{Variant, tunable};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache, ColumnFamilyDescriptor, DB,
    DBCompressionType, DBRecoveryMode, Env, LogLevel, SliceTransform,
};

use crate::Keyring;
use crate::encryption::encrypted_env;
use crate::space::Reserve;

const MIB: usize = 1 << 20;

/// Below this many bytes a device is a small one.
const SMALL_DEVICE: u64 = 4 << 30;

/// A memtable takes at most one part of so many of a small device.
const SMALL_PART: u64 = 128;

/// The data engine's sizes grow once for each such amount of memory, up to a limit.
const LARGE_MEMORY: usize = 16 << 30;
const SCALE_MAX: usize = 4;

/// More than memtables have there.
const SMALL_MEMTABLE: usize = 65 * MIB;

tunable! {
    /// A bound on the block cache, beside its share of the memory.
    const CACHE_BYTES_MAX: usize = usize::MAX, small = 256 << 10;

    /// A bound on the memtables of rows and state. RocksDB has none below 64 KiB.
    const MEMTABLE_BYTES_MAX: usize = usize::MAX, small = 64 << 10;

    /// The same for the log, whose writes must not wait for flushes.
    const LOG_MEMTABLE_BYTES_MAX: usize = usize::MAX, small = 256 << 10;

    /// Bytes of a file of rows in the first level below zero. That level holds four.
    const FILE_BYTES: usize = 4 * MIB, small = 4 << 10;

    /// So many files of rows in level zero start a compaction. The usual number is RocksDB's.
    const LEVEL_ZERO_FILES: i32 = 4, small = 2;
}

/// Counts the sizes that RocksDB has crossed, by its files: it compares with them out of our sight.
pub(crate) fn note_crossings(db: &DB, cache: &SharedCache) {
    if !Variant::Small.is_on() {
        return;
    }
    // The cache evicts before it is quite full.
    CACHE_BYTES_MAX.is_reached_by(2 * cache.used_bytes());
    for file in db.live_files().unwrap_or_default() {
        if file.column_family_name == Family::Log.name() {
            LOG_MEMTABLE_BYTES_MAX.note_crossing();
        } else if file.column_family_name == Family::Data.name() {
            for block in [DATA_BLOCK_BYTES, SORTED_BLOCK_BYTES, METADATA_BLOCK_BYTES] {
                block.is_exceeded_by(file.size / 8);
            }
            if file.level == 0 {
                MEMTABLE_BYTES_MAX.note_crossing();
            } else if FILE_BYTES.is_reached_by(file.size) {
                LEVEL_ZERO_FILES.note_crossing();
            }
        }
    }
}

/// The block cache that a node's engines share.
#[derive(Clone)]
pub struct SharedCache(pub(crate) Cache);

impl SharedCache {
    /// A cache of this many bytes of uncompressed blocks, filters and indexes.
    pub fn new(bytes: usize) -> Self {
        // Without locks, unlike the LRU cache; the charge of an entry is found out by itself.
        SharedCache(Cache::new_hyper_clock_cache(bytes.min(CACHE_BYTES_MAX.get()), 0))
    }

    /// Bytes in use.
    pub fn used_bytes(&self) -> usize {
        self.0.get_usage()
    }
}

tunable! {
    /// Bytes of a block of rows, before they are packed.
    const DATA_BLOCK_BYTES: usize = 8 << 10, small = 256;
    /// The same in sorted files. They pass through the logs of all replicas, and larger blocks pack better. But a read
    /// of one cold row copies, checks and unpacks its whole block.
    const SORTED_BLOCK_BYTES: usize = 16 << 10, small = 256;

    /// Bytes of a partition of a filter or an index.
    const METADATA_BLOCK_BYTES: usize = 4 << 10, small = 128;
}

/// LZ4's acceleration above the last level, where blocks are soon rewritten. It passes quickly over bytes that do not
/// compress, such as UUIDs and digests.
const UPPER_ACCELERATION: i32 = 8;
/// RocksDB's default, which LZ4 ignores.
const WINDOW_BITS: i32 = -14;

/// Files that are never part of a compaction are rewritten at this age, so that deletions reach the versions beneath them.
const REWRITE_SECONDS: u64 = 3 * 86_400;

/// How to open an engine.
#[derive(Clone)]
pub struct Options {
    /// The families of this engine. Using another one is a bug, and panics.
    pub families: Vec<Family>,
    /// Shared by the engines of a node.
    pub cache: SharedCache,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
    /// Bytes of a memtable of the Data family.
    pub data_memtable_bytes: usize,
    /// Files of rows, and the levels that hold them, are this many times their usual size.
    pub level_scale: usize,
    /// Bytes of a memtable of the State, Staged and Node families. One of the Log family has half as many.
    pub state_memtable_bytes: usize,
    /// And of any family at most.
    pub memtable_bytes_max: usize,
    /// What is kept free on the device for making room; see the `space` module.
    pub reserve_bytes: u64,
    /// On a small device the reserve is at most one part of so many of it.
    pub reserve_part: u64,
    /// The write-ahead log goes on in a new file when this much of it is in memtables alone.
    pub wal_bytes_max: u64,
    /// Bytes of the files that the write-ahead log begins with, written when the engine opens.
    pub wal_ahead_bytes: usize,
    /// Files of the write-ahead log that are kept to be overwritten.
    pub wal_recycled: usize,
    /// Holds some room back in a file, for when another program has filled the device.
    pub ballast: bool,
    /// Files of rows that are open at a time. `None` for all of them: the fastest, and some for each gigabyte.
    pub open_files: Option<u32>,
    /// Every write is synced, also one that asks for less: a bad record that others follow is damage, and the engine does not open.
    pub all_synced: bool,
    /// Encrypts the files. A folder is opened either always with its keys, or never.
    pub keys: Option<Arc<Keyring>>,
}

/// A job for each core, within bounds. RocksDB gives a quarter of them to flushes and the rest to compactions, at least one each.
fn background_jobs() -> i32 {
    let cores = meridian_types::cores();
    i32::try_from(cores).unwrap_or(i32::MAX).clamp(2, 16)
}

impl Options {
    /// For the engine of the Paxos log. Its reserve is smaller than that of the data: a node that has no room for data
    /// can still vote and keep its leases, and so serve reads.
    pub fn log(cache: SharedCache) -> Self {
        Options {
            families: vec![Family::Log, Family::Node],
            cache,
            background_jobs: background_jobs(),
            data_memtable_bytes: 64 * MIB,
            level_scale: 1,
            state_memtable_bytes: 16 * MIB,
            memtable_bytes_max: usize::MAX,
            reserve_bytes: 128 * MIB as u64,
            reserve_part: 32,
            wal_bytes_max: 32 * MIB as u64,
            wal_ahead_bytes: 4 * MIB,
            wal_recycled: 4,
            ballast: true,
            open_files: None,
            all_synced: true,
            keys: None,
        }
    }

    /// For the engine of replicated state and data.
    pub fn data(cache: SharedCache) -> Self {
        Options {
            families: vec![Family::State, Family::Staged, Family::Data, Family::Node, Family::Files],
            reserve_bytes: 256 * MIB as u64,
            reserve_part: 16,
            wal_bytes_max: 256 * MIB as u64,
            wal_ahead_bytes: 0,
            ballast: false,
            all_synced: false,
            ..Self::log(cache)
        }
    }

    /// Grows the data engine's buffers and files for a node with much memory. Larger flushes need fewer compactions,
    /// and larger files fewer descriptors. The reserve must hold what concurrent compactions write.
    #[must_use]
    pub fn for_memory(self, bytes: usize) -> Self {
        let scale = (bytes / LARGE_MEMORY).clamp(1, SCALE_MAX);
        let writers = (self.background_jobs as usize / 2).max(scale);
        Options {
            data_memtable_bytes: self.data_memtable_bytes * scale,
            level_scale: scale,
            wal_bytes_max: self.wal_bytes_max * scale as u64,
            reserve_bytes: self.reserve_bytes * writers as u64,
            ..self
        }
    }

    pub(crate) fn reserve(&self) -> Reserve {
        Reserve { bytes: self.reserve_bytes, part: self.reserve_part }
    }

    /// What is buffered must fit into the reserve when it is flushed, so on a small device there is less of it.
    pub(crate) fn fit(mut self, device: Option<u64>) -> Self {
        let Some(total) = device.filter(|total| *total < SMALL_DEVICE) else { return self };
        let part = usize::try_from(total / SMALL_PART).unwrap_or(usize::MAX).max(MIB);
        self.memtable_bytes_max = part;
        self.wal_bytes_max = self.wal_bytes_max.min(4 * part as u64);
        self.wal_ahead_bytes = self.wal_ahead_bytes.min(part);
        self.wal_recycled = if self.all_synced { 2 } else { 0 };
        self
    }

    pub(crate) fn database(&self, mut db: rocksdb::Options) -> Result<rocksdb::Options, rocksdb::Error> {
        db.set_env(&self.threads()?);
        db.create_if_missing(true);
        db.create_missing_column_families(true);
        db.set_max_background_jobs(self.background_jobs);
        // A compaction out of level 0 runs alone, so on a large machine it is divided.
        db.set_max_subcompactions((self.background_jobs / 4).max(1).unsigned_abs());
        db.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        // Overwriting a file's blocks spares the sync a commit of the file system's journal.
        db.set_recycle_log_file_num(self.wal_recycled);
        if self.all_synced {
            // Linux caches a file in pieces as large as the writes that first filled it, and each later sync handles a whole
            // piece. With this buffer no write exceeds a block of the write-ahead log.
            db.set_writable_file_max_buffer_size(16 << 10);
        }
        // A family that is rarely written would otherwise keep the logs of all others alive, and unfit to be recycled.
        db.set_max_total_wal_size(self.wal_bytes_max);
        // Files reach the disk as they are written. All at once at their end, they would hold up the commits' syncs by a tenth of a
        // second. It needs `ROCKSDB_RANGESYNC_PRESENT` among the definitions in `build/compile.rs`.
        db.set_bytes_per_sync(MIB as u64);
        db.set_paranoid_checks(true);
        db.set_max_open_files(self.open_files.map_or(-1, |files| i32::try_from(files).unwrap_or(i32::MAX)));
        // RocksDB's `LOG` is not encrypted, and some of its errors quote keys in hexadecimal.
        db.set_log_level(if self.keys.is_some() { LogLevel::Header } else { LogLevel::Warn });
        db.set_keep_log_file_num(4);
        db.set_max_log_file_size(8 * MIB);
        db.set_stats_dump_period_sec(0);
        db.set_stats_persist_period_sec(0);
        Ok(db)
    }

    /// The file system through which RocksDB reaches the engine's folder.
    pub(crate) fn env(&self) -> Result<Env, rocksdb::Error> {
        self.keys.as_ref().map_or_else(Env::new, |keys| Ok(encrypted_env(keys)))
    }

    /// Compactions can wait, and are seconds of computing at a time; statements can't, and jobs had better not. Flushes have
    /// threads of their own.
    fn threads(&self) -> Result<Env, rocksdb::Error> {
        let mut env = self.env()?;
        let threads = self.background_jobs;
        // The two engines of a node share these threads, and the log's flushes must not wait behind those of the data.
        env.set_high_priority_background_threads(2 * (threads / 4).max(1));
        // Threads are as the one that starts them.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // A small device has no room for a backlog of compactions.
                if self.memtable_bytes_max >= SMALL_MEMTABLE {
                    meridian_kernel::give_way_to_jobs();
                }
                env.set_low_priority_background_threads(threads);
            });
        });
        Ok(env)
    }

    pub(crate) fn descriptors(&self) -> Vec<ColumnFamilyDescriptor> {
        // RocksDB's own family has next to nothing in it. After a full device RocksDB waits for room for the largest buffer.
        let mut own = rocksdb::Options::default();
        own.set_write_buffer_size(8 * MIB);
        let own = ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, own);
        let families = self.families.iter().map(|f| ColumnFamilyDescriptor::new(f.name(), self.family(*f)));
        families.chain([own]).collect()
    }

    pub(crate) fn family(&self, family: Family) -> rocksdb::Options {
        self.family_in_blocks(family, DATA_BLOCK_BYTES.get())
    }

    /// For sorted files with rows of the Data family.
    pub(crate) fn sorted_files(&self) -> Result<rocksdb::Options, rocksdb::Error> {
        let mut options = self.family_in_blocks(Family::Data, SORTED_BLOCK_BYTES.get());
        options.set_env(&self.env()?);
        Ok(options)
    }

    fn family_in_blocks(&self, family: Family, data_block: usize) -> rocksdb::Options {
        let mut options = rocksdb::Options::default();
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_compression_options(WINDOW_BITS, -UPPER_ACCELERATION, 0, 0);
        crate::bottommost::spare_young_files(&mut options);
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache.0);
        table.set_cache_index_and_filter_blocks(true);
        // Filters and indexes without partitions are pinned. The small families have such, and files of rows from earlier
        // releases, until compactions have rewritten them.
        table.set_unpartitioned_pinning_tier(BlockBasedTablePinningTier::All);
        table.set_format_version(6);
        match family {
            Family::Log => {
                table.set_block_size(16 << 10);
                options.set_write_buffer_size(
                    self.memtable(self.state_memtable_bytes / 2).min(LOG_MEMTABLE_BYTES_MAX.get()),
                );
                options.set_max_write_buffer_number(6);
                options.set_min_write_buffer_number_to_merge(2);
                options.set_target_file_size_base(32 * MIB as u64);
                // A bulk load on a busy node outruns compactions by dozens of files, whose entries are mostly dead. If
                // RocksDB slowed the log for them, the leases of all shards would wait behind the load.
                options.set_level_zero_slowdown_writes_trigger(256);
                options.set_level_zero_stop_writes_trigger(512);
            }
            Family::Data => self.tune_data(&mut options, &mut table, data_block),
            Family::Files => {
                // Room for the files of an ingestion, which are gone before they would be flushed.
                options.set_write_buffer_size(self.memtable(32 * MIB));
                options.set_max_write_buffer_number(4);
                options.set_compression_type(DBCompressionType::None);
            }
            Family::State | Family::Staged | Family::Node => {
                table.set_bloom_filter(10.0, false);
                options.set_write_buffer_size(
                    self.memtable(self.state_memtable_bytes).min(MEMTABLE_BYTES_MAX.get()),
                );
                options.set_max_write_buffer_number(4);
                if family == Family::Node {
                    tune_for_snapshots(&mut options);
                }
            }
        }
        options.set_block_based_table_factory(&table);
        if self.memtable_bytes_max < SMALL_MEMTABLE {
            // Merges need room, too: on a small device they are small.
            let part = self.memtable_bytes_max as u64;
            options.set_target_file_size_base(part);
            options.set_target_file_size_multiplier(1);
            options.set_max_bytes_for_level_base(4 * part);
            options.set_max_compaction_bytes(4 * part);
        }
        options
    }

    fn memtable(&self, bytes: usize) -> usize {
        bytes.min(self.memtable_bytes_max)
    }

    fn tune_data(&self, options: &mut rocksdb::Options, table: &mut BlockBasedOptions, block: usize) {
        crate::newest::record(options);
        options.set_prefix_extractor(row_prefix_extractor());
        options.set_memtable_prefix_bloom_ratio(0.05);
        options.set_write_buffer_size(self.memtable(self.data_memtable_bytes).min(MEMTABLE_BYTES_MAX.get()));
        options.set_max_write_buffer_number(4);
        // Rows of all tables are written all the time, so that a compaction from level 0 rewrites the whole next level: it is
        // better small. So are files, of which a compaction further down takes as few as it must, and which take the disk the
        // longer to delete the larger they are.
        let file_bytes = (FILE_BYTES.get() * self.level_scale) as u64;
        options.set_max_bytes_for_level_base(4 * file_bytes);
        options.set_target_file_size_base(file_bytes);
        options.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_FILES.get());
        options.set_target_file_size_multiplier(2);

        options.set_bottommost_compression_type(DBCompressionType::Lz4);
        options.set_bottommost_compression_options(WINDOW_BITS, -1, 0, 0, true);
        // Sorted files that are taken in come many at a time, small, and side by side: they are no sign that compactions
        // lag, and a read looks into few of them.
        options.set_level_zero_slowdown_writes_trigger(64);
        options.set_level_zero_stop_writes_trigger(128);
        // Old versions of a row lie behind the visible one; iterators seek over them early.
        options.set_max_sequential_skip_in_iterations(8);
        table.set_block_size(block);
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(false);
        table.set_optimize_filters_for_memory(true);
        partition_metadata(table);
        options.set_periodic_compaction_seconds(REWRITE_SECONDS);
        #[cfg(test)]
        crate::model::tune(options);
    }
}

/// Filters and indexes take about a hundredth of the data, so they cannot all stay in memory. They come in partitions,
/// which the cache holds like blocks of rows. Only the index of the partitions is pinned, and it is charged, too.
fn partition_metadata(table: &mut BlockBasedOptions) {
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(METADATA_BLOCK_BYTES.get());
    table.set_top_level_index_pinning_tier(BlockBasedTablePinningTier::All);
    table.set_partition_pinning_tier(BlockBasedTablePinningTier::None);
}

/// The chunks of a snapshot are written once, read once, and deleted. They lie in files of their own, which compactions do not
/// rewrite. However many come, they must not make RocksDB slow down the writes of all families: leases would run out behind them.
fn tune_for_snapshots(options: &mut rocksdb::Options) {
    options.set_enable_blob_files(true);
    options.set_min_blob_size(16 << 10);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.set_level_zero_slowdown_writes_trigger(i32::MAX / 2);
    options.set_level_zero_stop_writes_trigger(i32::MAX / 2);
}

/// The name is kept in every file: files of another extractor are not asked.
fn row_prefix_extractor() -> SliceTransform {
    fn prefix(key: &[u8]) -> &[u8] {
        // RocksDB transforms the target of a seek without asking whether it is in the domain.
        version::row_prefix(key).unwrap_or(key)
    }
    fn in_domain(key: &[u8]) -> bool {
        version::row_prefix(key).is_some()
    }
    SliceTransform::create("meridian.row", prefix, Some(in_domain))
}
