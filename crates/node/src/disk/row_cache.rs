//! A cache of hot rows in front of the data engine (life of a read).
//!
//! Most of a point read's cost is building an iterator over memtables and files. This cache holds the newest version of
//! recently read rows, which answers any read at or above its timestamp. All data writes pass through the cache and
//! update it before they return. A ticket keeps a slow reader from caching a stale version:
//!
//! ```text
//!   reader                             writer
//!     recall(row) -> ticket 7
//!     reads version 10 from files        writes version 20 to the engine
//!                                        stripe: remembered? replace; ticket 8
//!     remember(7, row, version 10)
//!       -> 7 is not 8: forgotten
//! ```
//! Invariant: a cached version is the newest of its row, except for writes that have not returned. The replica holds
//! back any read that such a write could affect (I-8).
//!
//! Reads of older versions and engine snapshots bypass the cache. Scans have their own [`PageCache`] and [`Gaps`], which
//! are told of writes in the same way. The vacuum alone writes past the caches, because it changes no answer.
//!
//! Memory is bounded. Each stripe has a young and an old half, and a hit moves a row to the young one. When the young
//! half is full, it replaces the old one.
//!
//! A span is dropped lazily, because a large cache takes long to scan: each stripe notes the span, and compares a row with
//! the spans that came since the row was last used.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::{local, version};
use meridian_shard::ShardDescriptor;
use meridian_storage::{
    Cursor, Durability, Engine, Family, Gaps, Mutation, NextRow, PageCache, Reader, Recall, Space,
    StorageError, Ticket, WriteBatch,
};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Span, Timestamp};
use parking_lot::Mutex;

/// Number of independently locked partitions.
const STRIPES: usize = 64;

tunable! {
    /// Larger rows are not cached: reading them costs more than finding them.
    const STORED_BYTES_MAX: usize = 4 << 10, small = 128;
}

/// Overhead per entry: the hash table slot and two allocations.
const ENTRY_BYTES: usize = 96;

tunable! {
    /// Dropped spans that a stripe remembers apart. Older ones are merged.
    const DROPPED_MAX: usize = 32, small = 2;

    /// A bound on half a stripe, beside the cache's share of the memory.
    const HALF_BYTES_MAX: usize = usize::MAX, small = 256;
}

shortcut! {
    /// Rows that were read are cached.
    const HOT_ROWS;
}

/// A row's newest version.
struct Entry {
    at: Timestamp,
    stored: Bytes,
    /// The stripe's ticket when the entry was last known to be valid.
    checked: u64,
}

/// Spans of versions that have changed as a whole, oldest first, each with its ticket.
#[derive(Default)]
struct Dropped(VecDeque<(u64, Span)>);

impl Dropped {
    fn push(&mut self, ticket: u64, versions: Span) {
        self.0.push_back((ticket, versions));
        if DROPPED_MAX.is_exceeded_by(self.0.len())
            && let (Some((_, first)), Some((_, second))) = (self.0.pop_front(), self.0.front_mut())
        {
            second.start = first.start.min(second.start.clone());
            second.end = first.end.zip(second.end.take()).map(|(a, b)| a.max(b));
        }
    }

    fn covers(&self, row: &[u8], since: u64) -> bool {
        let mut later = self.0.iter().rev().take_while(|(ticket, _)| *ticket > since);
        later.any(|(_, span)| span.contains(row) || span.start.as_bytes().starts_with(row))
    }
}

type Rows = HashMap<Box<[u8]>, Entry>;

#[derive(Default)]
struct Stripe {
    /// Counts writes to rows of this stripe.
    ticket: u64,
    young: Rows,
    young_bytes: usize,
    old: Rows,
    /// The size of the old half when it was young. Rows that leave a half are not deducted.
    old_bytes: usize,
    dropped: Dropped,
}

impl Stripe {
    fn recall(&mut self, row: &[u8], half: usize) -> Recall {
        if let Some(entry) = self.young.get_mut(row) {
            if !self.dropped.covers(row, std::mem::replace(&mut entry.checked, self.ticket)) {
                return Recall::Newest { at: entry.at, stored: entry.stored.clone() };
            }
            self.forget(row);
        }
        let old = self.old.remove_entry(row).filter(|(row, entry)| !self.dropped.covers(row, entry.checked));
        let Some((row, entry)) = old else { return Recall::Unknown(Some(Ticket(self.ticket))) };
        let found = Recall::Newest { at: entry.at, stored: entry.stored.clone() };
        drop(self.insert(row, entry, half));
        found
    }

    /// Returns the evicted rows, so that the caller can free them outside the lock.
    fn insert(&mut self, row: Box<[u8]>, entry: Entry, half: usize) -> Rows {
        self.young_bytes += row.len() + entry.stored.len() + ENTRY_BYTES;
        self.young.insert(row, entry);
        self.turn_over(half)
    }

    /// Replaces the version of a cached row, unless that is newer. Returns the evicted rows.
    fn update(&mut self, row: &[u8], at: Timestamp, stored: &[u8], half: usize) -> Rows {
        // The value is copied: a slice could keep a much larger buffer alive.
        let replace = |entry: &mut Entry| (entry.at, entry.stored) = (at, Bytes::copy_from_slice(stored));
        if let Some(entry) = self.young.get_mut(row) {
            if entry.at <= at {
                self.young_bytes = self.young_bytes + stored.len() - entry.stored.len();
                replace(entry);
            }
            return self.turn_over(half);
        }
        let Some(entry) = self.old.get_mut(row).filter(|entry| entry.at <= at) else { return Rows::new() };
        let grows = stored.len() > entry.stored.len();
        replace(entry);
        // Only the young half counts new bytes.
        match grows.then(|| self.old.remove_entry(row)).flatten() {
            Some((row, entry)) => self.insert(row, entry, half),
            None => Rows::new(),
        }
    }

    /// Lets a full young half replace the old one, and returns that.
    fn turn_over(&mut self, half: usize) -> Rows {
        if self.young_bytes <= half {
            return Rows::new();
        }
        HALF_BYTES_MAX.note_crossing();
        self.old_bytes = std::mem::take(&mut self.young_bytes);
        std::mem::replace(&mut self.old, std::mem::take(&mut self.young))
    }

    fn forget(&mut self, row: &[u8]) {
        self.young.remove(row);
        self.old.remove(row);
    }
}

/// Appends the user key of a version. A malformed key belongs to no row, so a mark for any other does no harm.
fn push_row(row: &mut Vec<u8>, key: &[u8]) {
    push_key(row, version::row_prefix(key).unwrap_or_default());
}

/// Like [`push_row`], for the prefix of a row's versions.
fn push_key(key: &mut Vec<u8>, prefix: &[u8]) {
    version::push_user_key(key, prefix).ok();
}

/// See the module's documentation.
pub(crate) struct RowCache {
    engine: Arc<dyn Engine>,
    stripes: Vec<Mutex<Stripe>>,
    /// Bytes of half a stripe.
    half: usize,
    pages: PageCache,
    gaps: Gaps,
}

impl RowCache {
    /// Caches up to `bytes` of rows. From now on all writes that change a read of `engine` must go through the cache.
    pub(crate) fn new(engine: Arc<dyn Engine>, bytes: usize, pages: PageCache, gaps: Gaps) -> Self {
        let stripes = std::iter::repeat_with(Mutex::default).take(STRIPES).collect();
        RowCache { engine, stripes, half: HALF_BYTES_MAX.get().min(bytes / STRIPES / 2), pages, gaps }
    }

    /// The memory of the cached rows, roughly.
    pub(crate) fn bytes(&self) -> usize {
        self.stripes
            .iter()
            .map(|stripe| stripe.lock())
            .map(|stripe| stripe.young_bytes + stripe.old_bytes)
            .sum()
    }

    fn stripe(&self, row: &[u8]) -> &Mutex<Stripe> {
        &self.stripes[crc32c::crc32c(row) as usize % STRIPES]
    }

    /// Updates the caches after a write. If the write failed, its effect is unknown and its rows are evicted.
    fn note(&self, batch: &WriteBatch, is_written: bool) {
        // Only a rewind revives rows by removing versions.
        self.gaps.written(
            batch.mutations().iter().filter_map(|mutation| match mutation {
                Mutation::Put { family: Family::Data, key, .. } => version::row_prefix(key),
                Mutation::Delete { family: Family::Data, key } if batch.revives_rows() => {
                    version::row_prefix(key)
                }
                _ => None,
            }),
            push_key,
        );
        let keys = batch.mutations().iter().filter_map(|mutation| match mutation {
            Mutation::Put { family: Family::Data, key, .. }
            | Mutation::Delete { family: Family::Data, key } => Some(&key[..]),
            _ => None,
        });
        self.pages.written(keys, push_row);
        for mutation in batch.mutations() {
            match mutation {
                Mutation::Put { family: Family::Data, key, value } => {
                    self.note_version(key, is_written.then_some(&value[..]));
                }
                Mutation::PutRows { rows } => {
                    self.gaps.written(rows.iter().filter_map(|(key, _)| version::row_prefix(key)), push_key);
                    self.pages.written(rows.iter().map(|(key, _)| key), push_row);
                    rows.iter().for_each(|(key, value)| self.note_version(key, is_written.then_some(value)));
                }
                Mutation::Delete { family: Family::Data, key } => self.note_version(key, None),
                Mutation::DeleteSpan { family: Family::Data, span } => self.forget(span),
                Mutation::Ingest { versions, .. } => self.forget(versions),
                Mutation::Put { .. }
                | Mutation::Delete { .. }
                | Mutation::DeleteSpan { .. }
                | Mutation::Settle { .. } => {}
            }
        }
    }

    fn has_files(&self, files: &Span) -> bool {
        self.engine.cursor(Family::Files, files).first() != Ok(false)
    }

    /// The versions that a group's files can hold: those of its shard, since a split settles all files first.
    pub(super) fn versions_of(&self, files: &Span) -> Span {
        let group =
            local::group_of(files.start.as_bytes()).ok().filter(|group| local::group_span(*group) == *files);
        let stored =
            group.and_then(|group| self.engine.get(Family::State, &local::descriptor(group)).ok()?);
        let shard = stored.and_then(|bytes| ShardDescriptor::decode(bytes).ok());
        shard.map_or(Span::ALL, |shard| version::versions_in(&shard.span))
    }

    /// The versions that the batch may bring in by files. Every split and every removal of a table settles, mostly nothing.
    fn settled_by(&self, batch: &WriteBatch) -> Vec<Span> {
        let settled = |mutation: &Mutation| match mutation {
            Mutation::Settle { files } if self.has_files(files) => Some(self.versions_of(files)),
            _ => None,
        };
        if batch.moves_files() { batch.mutations().iter().filter_map(settled).collect() } else { Vec::new() }
    }

    /// Updates a cached row with a new version. `None` evicts the row.
    fn note_version(&self, key: &[u8], stored: Option<&[u8]>) {
        let Ok((row, at)) = version::split(key) else { return self.forget(&Span::ALL) };
        let mut stripe = self.stripe(row).lock();
        stripe.ticket += 1;
        match stored {
            Some(stored) if stored.len() <= STORED_BYTES_MAX.get() => {
                let evicted = stripe.update(row, at, stored, self.half);
                drop(stripe);
                drop(evicted);
            }
            _ => stripe.forget(row),
        }
    }

    /// Evicts the rows, pages and gaps in a span.
    fn forget(&self, versions: &Span) {
        self.pages.forget(versions);
        self.gaps.forget(versions);
        for stripe in &self.stripes {
            let stripe = &mut *stripe.lock();
            stripe.ticket += 1;
            stripe.dropped.push(stripe.ticket, versions.clone());
        }
    }
}

impl Reader for RowCache {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.engine.cursor(family, span)
    }

    fn versions_above<'a>(&'a self, span: &Span, floor: Timestamp) -> Box<dyn Cursor + 'a> {
        self.engine.versions_above(span, floor)
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.engine.rows()
    }

    fn recall(&self, row: &[u8]) -> Recall {
        self.stripe(row).lock().recall(row, self.half)
    }

    fn pages(&self) -> Option<&PageCache> {
        Some(&self.pages)
    }

    fn gaps(&self) -> Option<&Gaps> {
        Some(&self.gaps)
    }

    fn remember(&self, ticket: Ticket, row: &[u8], at: Timestamp, stored: &[u8]) {
        if STORED_BYTES_MAX.is_exceeded_by(stored.len()) || !HOT_ROWS.is_allowed() {
            return;
        }
        let entry = Entry { at, stored: Bytes::copy_from_slice(stored), checked: ticket.0 };
        let row: Box<[u8]> = row.into();
        let mut stripe = self.stripe(&row).lock();
        if stripe.ticket == ticket.0 {
            let dropped = stripe.insert(row, entry, self.half);
            drop(stripe);
            drop(dropped);
        }
    }
}

impl Engine for RowCache {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.write_kept(&batch, durability)
    }

    fn write_kept(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let settled = self.settled_by(batch);
        let written = self.engine.write_kept(batch, durability);
        settled.iter().for_each(|versions| self.forget(versions));
        self.note(batch, written.is_ok());
        written
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.engine.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.engine.snapshot()
    }

    fn cached_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.cached_get(family, key)
    }

    fn cached_cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.engine.cached_cursor(family, span)
    }

    fn cached_rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.engine.cached_rows()
    }

    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        self.engine.sorted_file(bytes, next)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        if !self.has_files(files) {
            return Ok(());
        }
        let before = self.versions_of(files);
        let placed = self.engine.place(files);
        self.forget(&before);
        // The shard may have grown meanwhile.
        self.forget(&self.versions_of(files));
        placed
    }

    fn space(&self) -> Space {
        self.engine.space()
    }

    fn approximate_bytes(&self, family: Family, span: &Span) -> u64 {
        self.engine.approximate_bytes(family, span)
    }

    fn reclaim(&self, family: Family, span: &Span) {
        self.engine.reclaim(family, span);
    }

    fn merge_small_files(&self) {
        self.engine.merge_small_files();
    }

    fn drop_files(&self, family: Family, first: &[u8], last: &[u8]) {
        self.engine.drop_files(family, first, last);
    }

    fn probe(&self) -> Result<(), StorageError> {
        self.engine.probe()
    }

    fn is_throttled(&self) -> bool {
        self.engine.is_throttled()
    }

    fn needs_reopening(&self) -> bool {
        self.engine.needs_reopening()
    }
}

#[cfg(test)]
mod tests {
    use meridian_mvcc::{KeptRows, Marks, ScanOptions};
    use meridian_storage::MemoryEngine;
    use meridian_types::{Key, KeyValues};
    use rand::rngs::SmallRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_nanos(n)
    }

    fn put(cache: &RowCache, key: &[u8], at: u64, value: &[u8]) {
        let mut batch = WriteBatch::new();
        meridian_mvcc::put_version(&mut batch, key, ts(at), value);
        cache.write(batch, Durability::Buffered).unwrap();
    }

    fn value(reader: &dyn Reader, key: &[u8], at: u64) -> Option<(Timestamp, Bytes)> {
        meridian_mvcc::get(reader, key, ts(at)).unwrap()
    }

    fn row(key: &[u8]) -> Vec<u8> {
        let mut row = Vec::new();
        version::push_row_prefix(&mut row, key);
        row
    }

    #[test]
    fn a_read_row_is_remembered_and_a_write_replaces_it() {
        let cache = RowCache::new(
            Arc::new(MemoryEngine::default()),
            1 << 20,
            PageCache::new(1 << 20, 1),
            Gaps::new(1 << 20, 1),
        );
        put(&cache, b"a", 10, b"x");
        assert!(matches!(cache.recall(&row(b"a")), Recall::Unknown(Some(_))));
        assert_eq!(value(&cache, b"a", 50), Some((ts(10), Bytes::from("x"))));
        assert!(matches!(cache.recall(&row(b"a")), Recall::Newest { at, .. } if at == ts(10)));
        put(&cache, b"a", 20, b"y");
        assert!(matches!(cache.recall(&row(b"a")), Recall::Newest { at, .. } if at == ts(20)));
        assert_eq!(
            value(&cache, b"a", 19),
            Some((ts(10), Bytes::from("x"))),
            "the older version is asked for"
        );
        assert_eq!(value(&cache, b"a", 20), Some((ts(20), Bytes::from("y"))));
        assert_eq!(value(&cache, b"a", 9), None);
    }

    #[test]
    fn what_was_overwritten_while_it_was_read_is_not_remembered() {
        let cache = RowCache::new(
            Arc::new(MemoryEngine::default()),
            1 << 20,
            PageCache::new(1 << 20, 1),
            Gaps::new(1 << 20, 1),
        );
        put(&cache, b"a", 10, b"x");
        let Recall::Unknown(Some(ticket)) = cache.recall(&row(b"a")) else { panic!("it was not read yet") };
        put(&cache, b"a", 20, b"y");
        cache.remember(ticket, &row(b"a"), ts(10), b"\x01x");
        assert_eq!(value(&cache, b"a", 50), Some((ts(20), Bytes::from("y"))));
    }

    #[test]
    fn an_erased_span_is_forgotten() {
        let cache = RowCache::new(
            Arc::new(MemoryEngine::default()),
            1 << 20,
            PageCache::new(1 << 20, 1),
            Gaps::new(1 << 20, 1),
        );
        put(&cache, b"a", 10, b"x");
        assert!(value(&cache, b"a", 50).is_some());
        let mut batch = WriteBatch::new();
        meridian_mvcc::erase_span(&mut batch, &Span::ALL);
        cache.write(batch, Durability::Buffered).unwrap();
        assert_eq!(value(&cache, b"a", 50), None);
    }

    #[test]
    fn rows_beside_erased_spans_stay() {
        let engine = Arc::new(MemoryEngine::default());
        let cache = RowCache::new(engine, 1 << 20, PageCache::new(0, 1), Gaps::new(0, 1));
        for key in 0..100 {
            put(&cache, &[key], 10, b"x");
            value(&cache, &[key], 50);
        }
        for key in 1..99 {
            let mut batch = WriteBatch::new();
            meridian_mvcc::erase_span(
                &mut batch,
                &Span::new(Key::new(vec![key]), Some(Key::new(vec![key + 1]))),
            );
            cache.write(batch, Durability::Buffered).unwrap();
        }
        let kept = (0..100).filter(|key| matches!(cache.recall(&row(&[*key])), Recall::Newest { .. }));
        assert_eq!(kept.collect::<Vec<u8>>(), [0, 99]);
    }

    #[test]
    fn memory_is_bounded_and_rows_in_demand_stay() {
        let cache = RowCache::new(
            Arc::new(MemoryEngine::default()),
            64 * 2 * 1024,
            PageCache::new(1 << 20, 1),
            Gaps::new(1 << 20, 1),
        );
        put(&cache, b"hot", 10, b"x");
        for i in 0..4_000u32 {
            put(&cache, &i.to_be_bytes(), 10, &[7; 100]);
            assert!(value(&cache, &i.to_be_bytes(), 50).is_some());
            assert!(value(&cache, b"hot", 50).is_some());
        }
        let rows = |stripe: &Mutex<Stripe>| {
            let stripe = stripe.lock();
            stripe.young.len() + stripe.old.len()
        };
        let kept: usize = cache.stripes.iter().map(rows).sum();
        assert!((64..1_000).contains(&kept), "{kept} rows of some 200 bytes in 128 KiB");
        assert!(matches!(cache.recall(&row(b"hot")), Recall::Newest { .. }));
    }

    #[test]
    fn rows_that_grow_in_the_cache_stay_within_its_memory() {
        const BYTES: usize = 1 << 20;
        // Few rows stay in the young halves, and many fill the old ones too.
        for rows in [2_000u32, 8_000] {
            let engine = Arc::new(MemoryEngine::default());
            let cache = RowCache::new(engine, BYTES, PageCache::new(0, 1), Gaps::new(0, 1));
            let keys = || (0..rows).map(u32::to_be_bytes);
            for key in keys() {
                put(&cache, &key, 10, b"");
                value(&cache, &key, 50);
            }
            keys().for_each(|key| put(&cache, &key, 20, &[7; 1_000]));
            let held_by = |stripe: &Mutex<Stripe>| -> usize {
                let stripe = stripe.lock();
                stripe.young.values().chain(stripe.old.values()).map(|entry| entry.stored.len()).sum()
            };
            let (held, counted) = (cache.stripes.iter().map(held_by).sum::<usize>(), cache.bytes());
            assert!(held <= counted && counted <= BYTES + STRIPES * 1_200, "{held} bytes count as {counted}");
            assert!(keys().all(|key| value(&cache, &key, 50).is_some_and(|(at, _)| at == ts(20))));
        }
    }

    /// A strong read of one shard is at its last commit, and so below an earlier read of several shards.
    #[test]
    fn a_page_of_loaded_rows_serves_reads_below_the_one_that_kept_it() {
        let engine = Arc::new(MemoryEngine::default());
        let cache = RowCache::new(engine, 0, PageCache::new(1 << 20, 1), Gaps::new(0, 1));
        let mut batch = WriteBatch::new();
        meridian_mvcc::hide_version(&mut batch, b"a", ts(10), ts(10), Some(b"x"));
        cache.write(batch, Durability::Buffered).unwrap();
        KeptRows::new(&cache, ts(90), None, None).unwrap().warm(&Span::ALL).unwrap();
        let get = |at, marks| KeptRows::new(&cache, ts(at), marks, None).unwrap().get(b"a");
        let marks = Marks { shown: [(ts(10), Some(ts(20)))].into(), ..Marks::default() };
        assert_eq!([get(20, None), get(15, Some(&marks))], [Some(Some(Bytes::from("x"))), None]);
    }

    /// Whatever is written, hidden and shown, pages answer as the engine does, at any timestamp.
    #[test]
    fn pages_read_as_the_engine_behind_them() {
        let key = |n: u8| Key::new(vec![n / 4, n % 4]);
        let mut from_pages = 0;
        for seed in 0..40 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
            let cache = RowCache::new(
                engine.clone(),
                0,
                PageCache::new(rng.random_range(300..3_000), 1),
                Gaps::new(1 << 20, 1),
            );
            let (mut marks, mut open) = (Marks::default(), None::<(Timestamp, u8)>);
            let mut shown = Timestamp::ZERO;
            for now in 1..1_500u64 {
                let (n, mut batch) = (rng.random_range(0..40), WriteBatch::new());
                let span = Span::new(key(n), rng.random_bool(0.7).then(|| key(n + rng.random_range(1..30))));
                let value = rng.random_bool(0.8).then_some(now.to_be_bytes());
                let value = value.as_ref().map(|value| &value[..]);
                match (rng.random_range(0..100), open) {
                    (0..8, _) if open.is_none_or(|(_, hidden)| hidden != n) => {
                        meridian_mvcc::write_version(&mut batch, key(n).as_bytes(), ts(now), value);
                    }
                    (8, None) => meridian_mvcc::erase_span(&mut batch, &span),
                    (9..12, None) => {
                        meridian_mvcc::hide_version(&mut batch, key(n).as_bytes(), ts(now), ts(now), value);
                        marks.shown.insert(ts(now), None);
                        open = Some((ts(now), n));
                    }
                    (9..16, Some((mark, _))) => {
                        marks.shown.insert(mark, Some(ts(now)));
                        (open, shown) = (None, ts(now));
                    }
                    _ => {
                        let at = ts(now - rng.random_range(0..now.min(30)) * u64::from(rng.random_bool(0.3)));
                        let marks = (open.is_some() || at < shown).then_some(&marks);
                        let (limit_rows, limit_bytes) = (rng.random_range(1..12), rng.random_range(1..200));
                        let reverse = rng.random_bool(0.3);
                        let all =
                            ScanOptions { span: &span, at, reverse, limit_rows: 99, limit_bytes: 999, marks };
                        let wanted = meridian_mvcc::scan(&*engine, &all).unwrap().rows;
                        let mut kept =
                            KeptRows::new(&cache, at, marks, (now % 2 == 0).then_some(&Span::ALL)).unwrap();
                        if rng.random_bool(0.1) {
                            kept.warm(&span).unwrap();
                        }
                        if let Some(value) = kept.get(key(n).as_bytes()) {
                            let wanted =
                                meridian_mvcc::get_marked(&*engine, key(n).as_bytes(), at, marks).unwrap();
                            assert_eq!(value, wanted.map(|(_, value)| value), "seed {seed}, {now}");
                            from_pages += 1;
                        }
                        let (mut rest, mut found) = (Some(span.clone()), Vec::new());
                        while let Some(span) = rest {
                            let options = ScanOptions { span: &span, limit_rows, limit_bytes, ..all };
                            let (rows, resume) = kept.scan(&options).unwrap();
                            assert!(rows.len() <= limit_rows);
                            found.extend(rows);
                            rest = resume;
                        }
                        assert_eq!(found.into_iter().collect::<KeyValues>(), wanted, "seed {seed}, {now}");
                    }
                }
                cache.write(batch, Durability::Buffered).unwrap();
            }
        }
        assert!(from_pages > 5_000, "only {from_pages} reads found a page");
    }

    /// Whatever is written and read, the cache answers as the engine does.
    #[test]
    fn it_reads_as_the_engine_behind_it() {
        for seed in 0..50 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
            let cache =
                RowCache::new(engine.clone(), 16 << 10, PageCache::new(1 << 20, 1), Gaps::new(1 << 20, 1));
            let key = |rng: &mut SmallRng| vec![rng.random_range(0..3u8); rng.random_range(1..4)];
            let mut pending: Vec<(Ticket, Vec<u8>, Timestamp, Vec<u8>)> = Vec::new();
            for now in 1..2_000u64 {
                let k = key(&mut rng);
                match rng.random_range(0..100) {
                    0..40 => {
                        let at = rng.random_range(now.saturating_sub(20)..=now);
                        assert_eq!(value(&cache, &k, at), value(&*engine, &k, at), "seed {seed}, {now}");
                        assert_eq!(value(&cache, &k, u64::MAX), value(&*engine, &k, u64::MAX), "seed {seed}");
                    }
                    // A reader that stops between its look at the engine and telling the cache of it.
                    40..50 => {
                        let newest = meridian_mvcc::versions(&*engine, &k).unwrap().into_iter().next();
                        if let (Recall::Unknown(Some(ticket)), Some((at, value))) =
                            (cache.recall(&row(&k)), newest)
                        {
                            let stored = value.map_or(vec![0], |v| [&[1], &v[..]].concat());
                            pending.push((ticket, row(&k), at, stored));
                        }
                    }
                    50..60 => {
                        for (ticket, row, at, stored) in pending.drain(..) {
                            cache.remember(ticket, &row, at, &stored);
                        }
                    }
                    60..96 => {
                        let mut batch = WriteBatch::new();
                        for k in [k, key(&mut rng)] {
                            let value = now.to_be_bytes();
                            let value = rng.random_bool(0.8).then_some(&value[..]);
                            meridian_mvcc::write_version(&mut batch, &k, ts(now), value);
                        }
                        cache.write(batch, Durability::Buffered).unwrap();
                    }
                    96..98 => {
                        let mut batch = WriteBatch::new();
                        batch.delete(Family::Data, version::encode(&k, ts(now - 1)));
                        cache.write(batch, Durability::Buffered).unwrap();
                    }
                    _ => {
                        let mut batch = WriteBatch::new();
                        let span = Span::new(Key::new(vec![1]), Some(Key::new(vec![2])));
                        meridian_mvcc::erase_span(&mut batch, &span);
                        cache.write(batch, Durability::Buffered).unwrap();
                    }
                }
            }
        }
    }
}
