use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_mvcc as mvcc;
use meridian_storage::{Durability, Engine, Family, MemoryEngine, NextRow, Reader, StorageError, WriteBatch};
use meridian_types::{Key, SeededRng, Span, Timestamp};

use super::*;

/// A folder that goes away with the test.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new() -> Self {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("meridian-rocksdb-{}-{number}", std::process::id()));
        Folder(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Leaving files behind in the temporary folder is no reason to fail a test.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

struct Temporary {
    engine: RocksEngine,
    _folder: Folder,
}

fn all_families() -> Options {
    Options { families: Family::ALL.to_vec(), ..Options::data(SharedCache::new(8 << 20)) }
}

fn open(path: &Path) -> RocksEngine {
    RocksEngine::open(path, &all_families()).unwrap()
}

impl Temporary {
    fn with(options: &Options) -> Self {
        let folder = Folder::new();
        Temporary { engine: RocksEngine::open(&folder.0, options).unwrap(), _folder: folder }
    }
}

impl Reader for Temporary {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<bytes::Bytes>, StorageError> {
        self.engine.get(family, key)
    }
    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn meridian_storage::Cursor + 'a> {
        self.engine.cursor(family, span)
    }
}

impl Engine for Temporary {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.engine.write(batch, durability)
    }
    fn sync(&self) -> Result<(), StorageError> {
        self.engine.sync()
    }
    fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.engine.snapshot()
    }
    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<bytes::Bytes, StorageError> {
        self.engine.sorted_file(bytes, next)
    }
    fn file_bounds(&self, file: &[u8]) -> Option<(Key, Key)> {
        self.engine.file_bounds(file)
    }
    fn place(&self, files: &Span) -> Result<(), StorageError> {
        self.engine.place(files)
    }
}

fn ts(ns: u64) -> Timestamp {
    Timestamp::from_nanos(ns)
}

fn flush(engine: &RocksEngine) {
    engine.db().flush_cf(engine.handle(Family::Data)).unwrap();
}

/// Flips a bit of the value in a write-ahead log of the folder.
fn flip(folder: &Path, value: &[u8]) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|e| e != "log") {
            continue;
        }
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|w| w == value) {
            bytes[at] ^= 1;
            return std::fs::write(&path, bytes).unwrap();
        }
    }
    panic!("the value is in no log");
}

#[test]
fn damage_inside_of_the_log_is_refused_and_a_torn_tail_is_cut_off() {
    let folder = Folder::new();
    let options = Options::log(SharedCache::new(8 << 20));
    let values: Vec<String> = (0..40).map(|i| format!("value-{i:03}-{}", "x".repeat(i * 200))).collect();
    let write = |range: std::ops::Range<usize>| {
        let engine = RocksEngine::open(&folder.0, &options).unwrap();
        for i in range {
            let mut batch = WriteBatch::new();
            batch.put(Family::Log, vec![i as u8], values[i].clone());
            engine.write(batch, Durability::Synced).unwrap();
        }
    };
    let held = || {
        let engine = RocksEngine::open(&folder.0, &options)?;
        let held = (0..values.len()).map(|i| engine.get(Family::Log, &[i as u8]).unwrap().is_some());
        Ok::<Vec<bool>, StorageError>(held.collect())
    };
    write(0..20);
    assert_eq!(held().unwrap().iter().filter(|is_held| **is_held).count(), 20);
    write(20..40);
    flip(&folder.0, b"value-039-");
    assert!(matches!(held(), Err(StorageError::Corruption { .. })), "the last record was synced");
    std::fs::remove_file(folder.0.join(reach::REACH)).unwrap();
    assert_eq!(held().unwrap().iter().filter(|is_held| **is_held).count(), 39, "the last record is repaired");
    write(39..40);
    write(20..40);
    flip(&folder.0, b"value-030-");
    let refused = held().unwrap_err();
    assert!(matches!(&refused, StorageError::Corruption { detail } if detail.contains("is damaged at byte")));
    flip(&folder.0, b"walue-030-");
    assert!(held().unwrap().iter().all(|is_held| *is_held), "the check changes nothing");
}

fn write_rows(engine: &RocksEngine, rows: std::ops::Range<u32>) {
    let mut batch = WriteBatch::new();
    for row in rows {
        mvcc::put_version(&mut batch, format!("row-{row:08}-{:040}", 0).as_bytes(), ts(10), &[7; 200]);
    }
    engine.write(batch, Durability::Buffered).unwrap();
    flush(engine);
}

#[test]
fn a_cached_read_misses_until_its_block_is_fetched_and_never_says_absent() {
    // With few open files, the file itself may be out of memory.
    for open_files in [None, Some(20)] {
        let (folder, options) = (Folder::new(), || Options { open_files, ..all_families() });
        let engine = RocksEngine::open(&folder.0, &options()).unwrap();
        write_rows(&engine, 0..5_000);
        let mut batch = WriteBatch::new();
        batch.put(Family::State, &b"outcome"[..], &b"committed"[..]);
        engine.write(batch, Durability::Synced).unwrap();
        drop(engine);
        let engine = RocksEngine::open(&folder.0, &options()).unwrap();
        let cached = meridian_storage::Cached(&engine);
        assert_eq!(cached.get(Family::State, b"outcome"), Err(StorageError::Miss));
        let stored = engine.get(Family::State, b"outcome").unwrap();
        assert!(stored.is_some() && cached.get(Family::State, b"outcome") == Ok(stored));

        let key = format!("row-{:08}-{:040}", 2_500, 0);
        assert_eq!(mvcc::get(&cached, key.as_bytes(), ts(20)), Err(StorageError::Miss));
        assert_eq!(mvcc::Rows::new(&cached, None).get(key.as_bytes(), ts(20)), Err(StorageError::Miss));
        let row = mvcc::get(&engine, key.as_bytes(), ts(20)).unwrap();
        assert!(row.is_some() && mvcc::get(&cached, key.as_bytes(), ts(20)) == Ok(row));

        // A scan that leaves the cached blocks fails, in either direction. It does not end early.
        let (key, at, limit_rows, limit_bytes) = (Key::copy_from(key.as_bytes()), ts(20), 5_000, usize::MAX);
        let spans = [(Span::new(key.clone(), None), false), (Span::new(Key::default(), Some(key)), true)];
        for (span, reverse) in &spans {
            let scan =
                mvcc::ScanOptions { span, at, reverse: *reverse, limit_rows, limit_bytes, marks: None };
            assert_eq!(mvcc::scan(&cached, &scan), Err(StorageError::Miss));
            let page = mvcc::scan(&engine, &scan).unwrap();
            assert_eq!(page.rows.len(), 2_500);
            assert_eq!(mvcc::scan(&cached, &scan), Ok(page));
        }
    }
}

#[test]
fn filters_and_indexes_of_rows_are_charged_to_the_cache_and_hardly_pinned() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    write_rows(&engine, 0..60_000);
    write_rows(&engine, 0..1);
    engine.compact(Family::Data, &Span::ALL);
    drop(engine);
    let engine = open(&folder.0);
    for row in (0..60_000).step_by(1_000) {
        assert!(mvcc::get(&engine, format!("row-{row:08}-{:040}", 0).as_bytes(), ts(20)).unwrap().is_some());
    }
    let metrics = engine.metrics();
    // The filters alone have 75 kB, at ten bits a row.
    assert!(metrics.block_cache > 75_000, "{metrics:?}");
    assert!(metrics.block_cache_pinned + metrics.table_readers < 30_000, "{metrics:?}");
}

#[test]
fn conforms() {
    meridian_storage::conformance::run(&mut || Temporary::with(&all_families()));
}

#[test]
fn what_was_written_is_there_after_opening_again() {
    let folder = Folder::new();
    let mut batch = WriteBatch::new();
    batch.put(Family::Log, &b"k"[..], &b"v"[..]);
    open(&folder.0).write(batch, Durability::Buffered).unwrap();
    assert_eq!(open(&folder.0).get(Family::Log, b"k").unwrap().as_deref(), Some(&b"v"[..]));
}

/// Lengths of the write-ahead log's files, ascending.
fn wal_lengths(folder: &Path) -> Vec<u64> {
    let entries = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
    let logs = entries.filter(|e| e.path().extension().is_some_and(|x| x == "log"));
    let mut lengths: Vec<u64> = logs.map(|e| e.metadata().unwrap().len()).collect();
    lengths.sort_unstable();
    lengths
}

#[test]
fn the_log_overwrites_a_file_that_was_written_ahead() {
    let folder = Folder::new();
    let options = Options::log(SharedCache::new(8 << 20));
    let put = |engine: &RocksEngine, n: u8| {
        let mut batch = WriteBatch::new();
        batch.put(Family::Log, vec![n], vec![n; 1000]);
        engine.write(batch, Durability::Synced).unwrap();
    };
    for round in 0..5 {
        let engine = RocksEngine::open(&folder.0, &options).unwrap();
        let before = wal_lengths(&folder.0);
        assert!(before.last().is_some_and(|n| *n >= options.wal_ahead_bytes as u64), "{before:?}");
        put(&engine, 2 * round);
        put(&engine, 2 * round + 1);
        assert_eq!(wal_lengths(&folder.0), before, "no file grows");
        // Nothing was flushed: the next opening reads the overwritten file.
        drop(engine);
        let engine = RocksEngine::open(&folder.0, &options).unwrap();
        for n in 0..2 * round + 2 {
            assert_eq!(engine.get(Family::Log, &[n]).unwrap().as_deref(), Some(&[n; 1000][..]), "{n}");
        }
    }
}

#[test]
fn a_folder_belongs_to_one_engine() {
    let folder = Folder::new();
    let _first = open(&folder.0);
    let second = RocksEngine::open(&folder.0, &all_families());
    assert!(matches!(second.err(), Some(StorageError::Locked { .. })));
}

#[test]
fn a_corrupted_record_is_reported() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    let mut batch = WriteBatch::new();
    let value = vec![7u8; 1 << 12];
    (0..64u8).for_each(|i| batch.put(Family::Data, vec![i], value.clone()));
    engine.write(batch, Durability::Synced).unwrap();
    flush(&engine);
    drop(engine);
    let tables = std::fs::read_dir(&folder.0).unwrap().map(|e| e.unwrap().path());
    for table in tables.filter(|p| p.extension().is_some_and(|e| e == "sst")) {
        let mut bytes = std::fs::read(&table).unwrap();
        bytes[..256].iter_mut().for_each(|b| *b ^= 0xff);
        std::fs::write(&table, bytes).unwrap();
    }
    let found = RocksEngine::open(&folder.0, &all_families()).and_then(|e| e.get(Family::Data, &[0]));
    assert!(matches!(found, Err(StorageError::Damaged { family: Family::Data, .. })), "{found:?}");
}

#[test]
fn after_a_failed_sync_every_write_is_refused() {
    let Temporary { engine, _folder } = Temporary::with(&all_families());
    let failed = engine.health.note(Err(StorageError::Io { detail: "injected".to_owned() }), true);
    assert!(failed.is_err() && engine.has_failed());
    assert!(matches!(engine.write(WriteBatch::new(), Durability::Buffered), Err(StorageError::Io { .. })));
    assert!(matches!(engine.write(WriteBatch::new(), Durability::Synced), Err(StorageError::Io { .. })));
    assert!(matches!(engine.sync(), Err(StorageError::Io { .. })));
    assert_eq!(engine.get(Family::Data, b"k"), Ok(None), "reads still work");
}

#[test]
fn a_full_device_does_not_stick() {
    let Temporary { engine, _folder } = Temporary::with(&all_families());
    let full = engine.health.note(Err(StorageError::NoSpace { detail: "injected".to_owned() }), true);
    assert!(full.is_err() && !engine.has_failed());
}

#[test]
fn level_zero_counts_as_taken_until_it_is_compacted() {
    let rocks = Temporary::with(&all_families());
    let mut rng = SeededRng::new(1);
    let value: Vec<u8> = (0..3 << 17).flat_map(|_| rng.next_u64().to_be_bytes()).collect();
    let mut batch = WriteBatch::new();
    mvcc::write_version(&mut batch, b"k", ts(1), Some(&value[..]));
    rocks.write(batch, Durability::Buffered).unwrap();
    flush(&rocks.engine);
    assert_eq!(rocks.engine.uncompacted(), 3 << 20);
    rocks.engine.compact(Family::Data, &Span::ALL);
    assert_eq!(rocks.engine.uncompacted(), 0);
}

/// The same versions in both engines, spread over files and the memtable.
fn versioned_pair(seed: u64) -> (Temporary, MemoryEngine, Vec<Vec<u8>>) {
    let mut rng = SeededRng::new(seed);
    let (rocks, memory) = (Temporary::with(&all_families()), MemoryEngine::new());
    let keys: Vec<Vec<u8>> = (0..40)
        .map(|_| (0..rng.below(6)).map(|_| [0, 1, b'k', 0xfe][rng.below(4) as usize]).collect())
        .collect();
    for round in 0..6 {
        let mut batch = WriteBatch::new();
        for _ in 0..60 {
            let key = &keys[rng.below(keys.len() as u64) as usize];
            let value = rng.chance(3, 4).then(|| rng.next_u64().to_be_bytes());
            mvcc::write_version(&mut batch, key, ts(rng.below(500)), value.as_ref().map(|v| &v[..]));
        }
        memory.write(batch.clone(), Durability::Buffered).unwrap();
        rocks.write(batch, Durability::Buffered).unwrap();
        if round < 5 {
            flush(&rocks.engine);
        }
    }
    (rocks, memory, keys)
}

#[test]
fn versioned_reads_match_the_memory_engine() {
    for seed in 0..8 {
        let (rocks, memory, keys) = versioned_pair(seed);
        let mut rng = SeededRng::new(seed ^ 0xabc);
        let mut rows = mvcc::Rows::new(&rocks.engine, None);
        for _ in 0..400 {
            let key = &keys[rng.below(keys.len() as u64) as usize];
            let at = ts(rng.below(520));
            assert_eq!(mvcc::get(&rocks, key, at), mvcc::get(&memory, key, at), "seed {seed}");
            assert_eq!(rows.get(key, at), mvcc::get(&memory, key, at), "seed {seed}");
            assert_eq!(mvcc::versions(&rocks, key), mvcc::versions(&memory, key), "seed {seed}");
            let span = Span::new(Key::copy_from(key), Some(Key::copy_from(&keys[rng.below(40) as usize])));
            let options = mvcc::ScanOptions {
                span: &span,
                at,
                reverse: rng.chance(1, 2),
                limit_rows: 1 + rng.below(9) as usize,
                limit_bytes: 1 << 20,
                marks: None,
            };
            assert_eq!(mvcc::scan(&rocks, &options), mvcc::scan(&memory, &options), "seed {seed}");
        }
    }
}

#[test]
fn cursors_over_one_row_move_in_every_direction() {
    for seed in 0..4 {
        let (rocks, memory, keys) = versioned_pair(seed);
        let mut rng = SeededRng::new(seed);
        for key in &keys {
            let span = meridian_keys::version::versions_from(key, ts(400));
            let mut cursors = [rocks.cursor(Family::Data, &span), memory.cursor(Family::Data, &span)];
            let mut on_key = false;
            for _ in 0..30 {
                let target =
                    meridian_keys::version::encode(&keys[rng.below(40) as usize], ts(rng.below(500)));
                let choice = rng.below(if on_key { 6 } else { 4 });
                let [rocks, memory] = cursors.each_mut().map(|cursor| {
                    let found = match choice {
                        0 => cursor.first(),
                        1 => cursor.last(),
                        2 => cursor.seek(&target),
                        3 => cursor.seek_before(&target),
                        4 => cursor.next(),
                        _ => cursor.prev(),
                    };
                    found.unwrap().then(|| (cursor.key().to_vec(), cursor.value().to_vec()))
                });
                assert_eq!(rocks, memory, "seed {seed}, move {choice}");
                on_key = rocks.is_some();
            }
        }
    }
}

#[test]
fn reclaiming_drops_deletion_markers_that_overlap_nothing() {
    let Temporary { engine, _folder } = Temporary::with(&all_families());
    let mut batch = WriteBatch::new();
    (1..=100).for_each(|at| batch.delete(Family::Data, meridian_keys::version::encode(b"job", ts(at))));
    engine.write(batch, Durability::Buffered).unwrap();
    engine.reclaim(Family::Data, &Span::ALL);
    assert_eq!(engine.metrics().live_data, 0);
}

#[test]
fn metrics_and_sizes_follow_the_data() {
    let Temporary { engine, _folder } = Temporary::with(&all_families());
    assert_eq!(engine.metrics().live_data, 0);
    let mut batch = WriteBatch::new();
    let mut rng = SeededRng::new(1);
    for i in 0..2_000u64 {
        let value: Vec<u8> = (0..64).flat_map(|_| rng.next_u64().to_be_bytes()).collect();
        mvcc::put_version(&mut batch, &i.to_be_bytes(), ts(1), &value);
    }
    engine.write(batch, Durability::Buffered).unwrap();
    assert!(engine.metrics().memtables > 1_000_000);
    flush(&engine);
    let metrics = engine.metrics();
    assert!(metrics.live_data > 1_000_000, "{metrics:?}");
    assert!(!metrics.write_stopped);
    let half = Span::new(Key::MIN, Some(Key::new(1_000u64.to_be_bytes().to_vec())));
    let half = meridian_keys::version::versions_in(&half);
    let (half, all) =
        (engine.approximate_bytes(Family::Data, &half), engine.approximate_bytes(Family::Data, &Span::ALL));
    assert!(half > all / 3 && half < all / 3 * 2, "half {half} of {all}");
}

/// A file of versions at `at` of the rows `from..to`, each with its number as the value.
fn versions_file(engine: &RocksEngine, at: u64, rows: std::ops::Range<u32>) -> bytes::Bytes {
    let mut rows = rows;
    let file = engine.sorted_file(usize::MAX, &mut |key, value| {
        let row = rows.next().map(u32::to_be_bytes);
        row.map(|row| mvcc::push_version((key, value), &row, ts(at), Some(&row))).is_some()
    });
    file.unwrap()
}

#[test]
fn files_that_overlap_nothing_go_to_the_last_level_where_small_ones_are_merged() {
    let Temporary { engine, _folder } = Temporary::with(&all_families());
    let ingest = |rows| {
        let mut batch = WriteBatch::new();
        batch.ingest(Span::ALL, versions_file(&engine, 1, rows));
        engine.write(batch, Durability::Buffered).unwrap();
    };
    let levels = || engine.db().live_files().unwrap().iter().map(|file| file.level).collect::<Vec<_>>();
    (0..40).for_each(|row| ingest(row..row + 1));
    engine.merge_small_files();
    assert_eq!(levels(), [6; 40], "they are few in all");
    ingest(40..600_000);
    engine.merge_small_files();
    assert_eq!(levels(), [6; 2]);
    assert!((0..=40).all(|row| value(&engine, row).is_some()));
}

fn put_file(engine: &RocksEngine, key: &'static [u8], file: bytes::Bytes) {
    let mut batch = WriteBatch::new();
    batch.put(Family::Files, key, file);
    engine.write(batch, Durability::Buffered).unwrap();
}

fn settle(engine: &RocksEngine) {
    let mut batch = WriteBatch::new();
    batch.settle(Span::ALL);
    engine.write(batch, Durability::Buffered).unwrap();
}

fn value(engine: &RocksEngine, row: u32) -> Option<bytes::Bytes> {
    mvcc::get(engine, &row.to_be_bytes(), Timestamp::MAX).unwrap().map(|(_, value)| value)
}

#[test]
fn settling_nothing_leaves_no_range_deletion() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    let writes_of_settling = || {
        let before = engine.db().latest_sequence_number();
        settle(&engine);
        engine.db().latest_sequence_number() - before
    };
    put_file(&engine, b"1", versions_file(&engine, 5, 0..10));
    assert!(writes_of_settling() > 0);
    assert_eq!(writes_of_settling(), 0);
}

/// The process ends between the ingestion of files and the batch that removes them: they are taken in once more.
#[test]
fn files_that_were_placed_before_a_crash_are_settled_after_it() {
    let folder = Folder::new();
    {
        let engine = open(&folder.0);
        put_file(&engine, b"1", versions_file(&engine, 5, 0..1_000));
        engine.place(&Span::ALL).unwrap();
        put_file(&engine, b"2", versions_file(&engine, 5, 900..2_000));
    }
    std::fs::create_dir_all(folder.0.join("arriving")).unwrap();
    std::fs::write(folder.0.join("arriving/7.sst"), b"half a file").unwrap();
    let engine = open(&folder.0);
    assert!(!folder.0.join("arriving").exists(), "what a crash left is removed");
    assert!(value(&engine, 5).is_some() && value(&engine, 1_500).is_none());
    settle(&engine);
    // Each row by its own: filters of the files are asked.
    assert!((0..2_000).all(|row| value(&engine, row).as_deref() == Some(&row.to_be_bytes()[..])));
    assert_eq!(std::fs::read_dir(folder.0.join("arriving")).unwrap().count(), 0, "nothing is left aside");
    drop(engine);
    let engine = open(&folder.0);
    assert!((0..2_000).all(|row| value(&engine, row).is_some()), "durable");
}

#[test]
fn writers_go_on_while_files_come_beneath_what_they_write() {
    let temporary = Temporary::with(&all_families());
    let engine = &temporary.engine;
    for round in 0..4 {
        let first = round * 1_000;
        put_file(engine, b"1", versions_file(engine, 5, first..first + 1_000));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for row in (first..first + 1_000).step_by(3) {
                    let mut batch = WriteBatch::new();
                    mvcc::put_version(&mut batch, &row.to_be_bytes(), ts(9), b"newer");
                    engine.write(batch, Durability::Buffered).unwrap();
                }
            });
            scope.spawn(|| settle(engine));
        });
    }
    for row in 0..4_000u32 {
        let expected = if row % 1_000 % 3 == 0 { b"newer".to_vec() } else { row.to_be_bytes().to_vec() };
        assert_eq!(value(engine, row).as_deref(), Some(&expected[..]), "row {row}");
    }
}

/// Without it `bytes_per_sync` has no effect, and nothing else tells (docs/decisions/0034).
#[test]
fn rocksdb_is_told_of_sync_file_range() {
    assert_eq!(crate::missing_build_flags(), Vec::<String>::new());
}

/// Each write to a log has a checksum. RocksDB says in its own log whether the processor computes it.
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
#[test]
fn rocksdb_has_checksums_computed_by_the_processor() {
    let folder = Folder::new();
    drop(open(&folder.0));
    let log = std::fs::read_to_string(folder.0.join("LOG")).unwrap();
    let line = log.lines().find(|line| line.contains("Fast CRC32 supported"));
    let is_fast = line.unwrap().contains("supported: Supported");
    assert_eq!(is_fast, is_x86_feature_detected!("sse4.2"), "{line:?}");
}

#[test]
fn the_history_of_a_short_key_with_many_versions_is_read() {
    let store = Temporary::with(&all_families());
    let (key, at) = (Key::new(b"k".to_vec()), Timestamp::from_nanos);
    let mut batch = WriteBatch::new();
    for commit in 1..=40 {
        mvcc::put_version(&mut batch, key.as_bytes(), at(commit), b"v");
    }
    store.write(batch, Durability::Buffered).unwrap();
    // It leaves the row by a seek to its end, which is too short to have a prefix.
    let options = mvcc::HistoryOptions {
        span: &Span::ALL,
        after: meridian_types::ChangePosition::end_of(at(39)),
        end: meridian_types::ChangePosition::end_of(at(40)),
        max_bytes: 1 << 20,
        keys: Some(&[key]),
        marks: None,
    };
    let (page, _) = mvcc::history(&store.engine, &options).unwrap();
    assert_eq!(page.changes.iter().map(|change| change.at).collect::<Vec<_>>(), [at(40)]);
}

#[test]
fn a_search_for_changes_passes_over_old_files_after_a_restart() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    let flush = |write: &dyn Fn(&mut WriteBatch)| {
        let mut batch = WriteBatch::new();
        write(&mut batch);
        engine.write(batch, Durability::Buffered).unwrap();
        engine.db().flush_cf(engine.handle(Family::Data)).unwrap();
    };
    // Compactions would mix the files.
    engine.db().set_options_cf(engine.handle(Family::Data), &[("disable_auto_compactions", "true")]).unwrap();
    flush(&|batch| (1..=200).for_each(|key| mvcc::put_version(batch, &[key], ts(10), b"old")));
    engine.compact(Family::Data, &Span::ALL);
    flush(&|batch| mvcc::hide_version(batch, &[3], ts(20), ts(20), Some(b"loaded")));
    flush(&|batch| [7, 9].into_iter().for_each(|key| mvcc::put_version(batch, &[key], ts(40), b"new")));
    flush(&|batch| mvcc::erase_versions(batch, [(&Key::new(vec![9]), ts(40))].into_iter()));
    // A file of an earlier release has no timestamp.
    let (plain, path) = (rocksdb::Options::default(), folder.0.join("earlier"));
    let mut file = rocksdb::SstFileWriter::create(&plain);
    file.open(&path).unwrap();
    file.put(meridian_keys::version::encode(&[250], ts(45)), b"\x01earlier").unwrap();
    file.finish().unwrap();
    engine.db().ingest_external_file_cf(engine.handle(Family::Data), vec![path]).unwrap();
    drop(engine);

    let engine = open(&folder.0);
    let (mut cursor, mut shown) = (engine.versions_above(&Span::ALL, ts(30)), Vec::new());
    let mut more = cursor.first().unwrap();
    while more {
        shown.push(cursor.key()[0]);
        more = cursor.next().unwrap();
    }
    assert_eq!(shown, [7, 9, 250]);
    let marks = mvcc::Marks { shown: [(ts(20), Some(ts(35)))].into(), settled: ts(20) };
    let options = mvcc::HistoryOptions {
        span: &Span::ALL,
        after: meridian_types::ChangePosition::end_of(ts(30)),
        end: meridian_types::ChangePosition::end_of(ts(50)),
        max_bytes: 1 << 20,
        keys: None,
        marks: Some(&marks),
    };
    let changes = mvcc::history(&engine, &options).unwrap().0.changes;
    let found: Vec<_> = changes.iter().map(|c| (c.key.as_bytes()[0], c.at, c.before.is_some())).collect();
    assert_eq!(found, [(3, ts(35), true), (7, ts(40), true), (250, ts(45), false)]);
}

fn bytes_in_files(folder: &Folder, extension: &str) -> u64 {
    let files = std::fs::read_dir(&folder.0).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|e| e == extension));
    // RocksDB may delete an obsolete file after it was listed.
    files.map(|path| path.metadata().map_or(0, |file| file.len())).sum()
}

/// Stores a snapshot chunk of incompressible bytes, and flushes it to level 0.
fn flush_snapshot_chunk(engine: &RocksEngine, number: u8) -> bytes::Bytes {
    let mut rng = SeededRng::new(number.into());
    let chunk: bytes::Bytes = (0..8 << 10).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    let mut batch = WriteBatch::new();
    batch.put(Family::Node, vec![number], chunk.clone());
    engine.write(batch, Durability::Buffered).unwrap();
    engine.db().flush_cf(engine.handle(Family::Node)).unwrap();
    chunk
}

#[test]
fn snapshot_chunks_go_to_blob_files_that_are_freed_with_them() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    let chunks = [0, 1, 2].map(|number| flush_snapshot_chunk(&engine, number));
    let bytes: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
    assert!(bytes_in_files(&folder, "sst") < bytes / 10, "compactions would rewrite the chunks");
    assert!(bytes_in_files(&folder, "blob") >= bytes);

    drop(engine);
    let engine = open(&folder.0);
    for (number, chunk) in (0..).zip(chunks) {
        assert_eq!(engine.get(Family::Node, &[number]).unwrap(), Some(chunk));
    }
    let mut batch = WriteBatch::new();
    batch.delete_span(Family::Node, Span::ALL);
    engine.write(batch, Durability::Buffered).unwrap();
    engine.compact(Family::Node, &Span::ALL);
    let live = engine.db().property_int_value_cf(engine.handle(Family::Node), "rocksdb.num-blob-files");
    assert_eq!(live.unwrap(), Some(0));
}

#[test]
fn the_log_is_not_slowed_by_dozens_of_uncompacted_files() {
    let folder = Folder::new();
    let engine = open(&folder.0);
    let log = engine.handle(Family::Log);
    engine.db().set_options_cf(log, &[("level0_file_num_compaction_trigger", "100")]).unwrap();
    for number in 0..30 {
        let mut batch = WriteBatch::new();
        batch.put(Family::Log, vec![0], vec![number]);
        engine.write(batch, Durability::Buffered).unwrap();
        engine.db().flush_cf(log).unwrap();
    }
    let metrics = engine.metrics();
    assert_eq!((metrics.level0_files, metrics.delayed_write_rate), (30, 0));
}
