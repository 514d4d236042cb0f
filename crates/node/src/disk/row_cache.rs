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
//! A sorted file evicts what lies between its first and its last row. One that cannot be read evicts its whole shard.
//!
//! Memory is bounded. A stripe has parts, each with a young and an old half, and a hit moves a row to the young one. When
//! the young half is full, it replaces the old one. A larger cache has more parts, so no rehash or eviction takes longer.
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
use meridian_types::{Key, Span, Timestamp};
use parking_lot::{Mutex, MutexGuard};

/// Number of independently locked partitions.
const STRIPES: usize = 64;

/// The most bytes of a part. Its tables are rehashed under the stripe's lock, and its halves are freed at once.
const PART_BYTES_MAX: usize = 2 << 20;

tunable! {
    /// Larger rows are not cached: reading them costs more than finding them.
    const STORED_BYTES_MAX: usize = 4 << 10, small = 128;
}

/// Overhead per entry: the hash table slot and two allocations.
const ENTRY_BYTES: usize = 96;

tunable! {
    /// Dropped spans that a stripe remembers apart. Older ones are merged.
    const DROPPED_MAX: usize = 32, small = 2;

    /// A bound on half a part, beside the cache's share of the memory.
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

struct Stripe {
    /// Counts writes to rows of this stripe.
    ticket: u64,
    dropped: Dropped,
    parts: Vec<Part>,
}

#[derive(Default)]
struct Part {
    young: Rows,
    young_bytes: usize,
    old: Rows,
    /// The size of the old half when it was young. Rows that leave a half are not deducted.
    old_bytes: usize,
}

impl Part {
    /// `ticket` and `dropped` are the stripe's.
    fn recall(&mut self, row: &[u8], ticket: u64, dropped: &Dropped, half: usize) -> Recall {
        if let Some(entry) = self.young.get_mut(row) {
            if !dropped.covers(row, std::mem::replace(&mut entry.checked, ticket)) {
                return Recall::Newest { at: entry.at, stored: entry.stored.clone() };
            }
            self.forget(row);
        }
        let old = self.old.remove_entry(row).filter(|(row, entry)| !dropped.covers(row, entry.checked));
        let Some((row, entry)) = old else { return Recall::Unknown(Some(Ticket(ticket))) };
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
    /// Parts of each stripe.
    parts: usize,
    /// Bytes of half a part.
    half: usize,
    pages: PageCache,
    gaps: Gaps,
}

impl RowCache {
    /// Caches up to `bytes` of rows. From now on all writes that change a read of `engine` must go through the cache.
    pub(crate) fn new(engine: Arc<dyn Engine>, bytes: usize, pages: PageCache, gaps: Gaps) -> Self {
        let parts = (bytes / STRIPES).div_ceil(PART_BYTES_MAX).max(1);
        let stripe = |_| {
            let parts = std::iter::repeat_with(Part::default).take(parts).collect();
            Mutex::new(Stripe { ticket: 0, dropped: Dropped::default(), parts })
        };
        let half = HALF_BYTES_MAX.get().min(bytes / STRIPES / parts / 2);
        RowCache { engine, stripes: (0..STRIPES).map(stripe).collect(), parts, half, pages, gaps }
    }

    /// The memory of the cached rows, roughly.
    pub(crate) fn bytes(&self) -> usize {
        self.sum_over_parts(|part| part.young_bytes + part.old_bytes)
    }

    fn sum_over_parts(&self, measure: impl Fn(&Part) -> usize) -> usize {
        self.stripes.iter().map(|stripe| stripe.lock().parts.iter().map(&measure).sum::<usize>()).sum()
    }

    /// Locks a row's stripe, and returns it with the number of the row's part.
    fn lock(&self, row: &[u8]) -> (MutexGuard<'_, Stripe>, usize) {
        let hash = crc32c::crc32c(row) as usize;
        (self.stripes[hash % STRIPES].lock(), hash / STRIPES % self.parts)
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

    /// The versions that a group's files can hold: those of its shard, since a split settles all files first.
    pub(super) fn versions_of(&self, files: &Span) -> Span {
        let group =
            local::group_of(files.start.as_bytes()).ok().filter(|group| local::group_span(*group) == *files);
        let stored =
            group.and_then(|group| self.engine.get(Family::State, &local::descriptor(group)).ok()?);
        let shard = stored.and_then(|bytes| ShardDescriptor::decode(bytes).ok());
        shard.map_or(Span::ALL, |shard| version::versions_in(&shard.span))
    }

    /// The versions between the bounds of each file. `None` if a file is lost, or its bounds cannot be read.
    fn bounds_of(&self, files: &Span) -> Option<Vec<Span>> {
        let (mut cursor, mut spans) = (self.engine.cursor(Family::Files, files), Vec::new());
        let mut more = cursor.first().ok()?;
        while more {
            let (first, last) = self.engine.file_bounds(cursor.value())?;
            // The caches speak for whole rows.
            let (first, last) =
                (version::split(first.as_bytes()).ok()?.0, version::split(last.as_bytes()).ok()?.0);
            spans.push(Span::new(Key::copy_from(first), Key::copy_from(last).prefix_end()));
            more = cursor.next().ok()?;
        }
        Some(spans)
    }

    /// The versions that these files may bring in. Empty if there are no files.
    fn reach_of(&self, files: &Span) -> Vec<Span> {
        self.bounds_of(files).unwrap_or_else(|| vec![self.versions_of(files)])
    }

    /// The versions that the batch may bring in by files. Every split and every removal of a table settles, mostly nothing.
    fn settled_by(&self, batch: &WriteBatch) -> Vec<Span> {
        let settled = |mutation: &Mutation| match mutation {
            Mutation::Settle { files } => self.reach_of(files),
            _ => Vec::new(),
        };
        if batch.moves_files() { batch.mutations().iter().flat_map(settled).collect() } else { Vec::new() }
    }

    /// Updates a cached row with a new version. `None` evicts the row.
    fn note_version(&self, key: &[u8], stored: Option<&[u8]>) {
        let Ok((row, at)) = version::split(key) else { return self.forget(&Span::ALL) };
        let (mut stripe, part) = self.lock(row);
        stripe.ticket += 1;
        match stored {
            Some(stored) if stored.len() <= STORED_BYTES_MAX.get() => {
                let evicted = stripe.parts[part].update(row, at, stored, self.half);
                drop(stripe);
                drop(evicted);
            }
            _ => stripe.parts[part].forget(row),
        }
    }

    /// Evicts the rows, pages and gaps in a span.
    fn forget(&self, versions: &Span) {
        // Gaps come first, as in `note`: a scan that still skipped one would keep a page without the new rows.
        self.gaps.forget(versions);
        self.pages.forget(versions);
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
        let (mut stripe, part) = self.lock(row);
        let Stripe { ticket, dropped, parts } = &mut *stripe;
        parts[part].recall(row, *ticket, dropped, self.half)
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
        let (mut stripe, part) = self.lock(&row);
        if stripe.ticket == ticket.0 {
            let dropped = stripe.parts[part].insert(row, entry, self.half);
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

    fn file_bounds(&self, file: &[u8]) -> Option<(Key, Key)> {
        self.engine.file_bounds(file)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        let before = self.reach_of(files);
        if before.is_empty() {
            return Ok(());
        }
        let placed = self.engine.place(files);
        before.iter().for_each(|versions| self.forget(versions));
        // More files may have come meanwhile, or the shard may have grown.
        for versions in self.reach_of(files).iter().filter(|versions| !before.contains(versions)) {
            self.forget(versions);
        }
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

    fn merge_small_files(&self) -> bool {
        self.engine.merge_small_files()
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
mod tests;
