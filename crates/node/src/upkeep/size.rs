//! How large shards are, and where a large one splits.
//!
//! The engine knows by its files how many bytes lie below a key, so the key that halves a shard is found by halving the
//! space of keys again and again, without a look at rows. It is then cut back to the start of its directory, or to
//! the root of its nested rows. Only a directory that is alone in its shard is split, and nested rows never are.

use meridian_keys::{KeyError, family, root_row, user_span, version};
use meridian_storage::{Family, Reader, StorageError};
use meridian_types::{Duration, Key, Slot, Span, Timestamp};

use super::Upkeep;
use crate::disk::no_wait::is_on_loop;
use crate::replicas::cell::{Cell, Phase};

/// A size is looked up again after this time, if anything was written since.
const STALE_AFTER: Duration = Duration::from_secs(1);
/// Flushes and compactions change the files of a shard that is not written, so its size is looked up after this time.
const STALE_AT_REST_AFTER: Duration = Duration::from_secs(300);

/// Halvings of the space of keys: one for each bit by which keys differ at the most.
const HALVINGS: usize = 512;

/// They end when no more than this part of the shard lies between the last two keys.
const PRECISION: u64 = 256;
/// A cut lies within so many bytes of its offset. The engine counts whole blocks, so it knows no better.
const CUT_BYTES: u64 = 16 << 10;

/// A size and when it was that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    bytes: u64,
    applied: Slot,
    /// By the oscillator.
    at: Timestamp,
}

impl Size {
    fn is_fresh(self, applied: Slot, now: Timestamp) -> bool {
        now.since(self.at) < if self.applied == applied { STALE_AT_REST_AFTER } else { STALE_AFTER }
    }
}

impl Upkeep {
    /// The bytes that a replica takes on the disk, roughly.
    pub(crate) fn bytes_of(&self, cell: &Cell) -> u64 {
        let now = self.clock.mono();
        let (span, applied) = {
            let core = cell.core.lock();
            match core.size {
                Some(size) if size.is_fresh(core.applied, now) => return size.bytes,
                // The estimate reads files, and a disk that hangs must not hold up the status that reports it.
                size if self.disk.health().hangs() || is_on_loop() => {
                    return size.map_or(0, |size| size.bytes);
                }
                _ => (core.replica.descriptor().span.clone(), core.applied),
            }
        };
        let bytes = self.disk.bytes_in(&version::versions_in(&span));
        cell.core.lock().size = Some(Size { bytes, applied, at: now });
        bytes
    }

    /// The key at which a shard of more than `most` bytes is to be split.
    pub(crate) fn split_point(&self, cell: &Cell, most: u64) -> Option<Key> {
        if self.disk.health().hangs() || self.bytes_of(cell) <= most {
            return None;
        }
        let span = {
            let core = cell.core.lock();
            if core.phase != Phase::Serving || core.replica.has_loads() {
                return None;
            }
            // The system's own rows stay together.
            core.replica.descriptor().span.intersect(&user_span())
        };
        let middle = middle(self.disk.reader(), |versions| self.disk.bytes_in(versions), &span);
        middle.inspect_err(|error| tracing::warn!(%error, "no key halves a shard")).ok().flatten()
    }

    pub(crate) fn cut(&self, span: &Span, offsets: &[u64]) -> (u64, Vec<Key>) {
        cut(|rows| self.disk.bytes_in(&version::versions_in(rows)), span, offsets, CUT_BYTES)
    }
}

/// A key between two that is about as far from either.
fn between(low: &Key, high: &Key) -> Option<Key> {
    let (low, high) = (low.as_bytes(), high.as_bytes());
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let mut bytes = [0; 16];
        let next = &key[shared..key.len().min(shared + 16)];
        bytes[..next.len()].copy_from_slice(next);
        u128::from_be_bytes(bytes)
    };
    let (low, end) = (number(low), number(high));
    let middle = low + end.checked_sub(low)? / 2;
    if middle == low {
        return None;
    }
    let digits = middle.to_be_bytes();
    let length = 16 - middle.trailing_zeros() as usize / 8;
    Some(Key::new([&high[..shared], &digits[..length]].concat()))
}

/// The size of a span, and the keys at ascending offsets. One bisection finds all, so they ascend even if files change
/// meanwhile. An offset beyond the size counts as the last byte.
fn cut(bytes_in: impl Fn(&Span) -> u64, span: &Span, offsets: &[u64], precision: u64) -> (u64, Vec<Key>) {
    let Some(end) = span.end.clone() else { return (0, Vec::new()) };
    let (bytes, mut keys) = (bytes_in(span), Vec::with_capacity(offsets.len()));
    let mut open = vec![((span.start.clone(), 0), (end, bytes), offsets, 0)];
    while let Some((low, high, offsets, halvings)) = open.pop() {
        let is_wide = !offsets.is_empty() && high.1 - low.1 > precision && halvings < HALVINGS;
        let Some(middle) = between(&low.0, &high.0).filter(|_| is_wide) else {
            keys.extend(offsets.iter().map(|_| low.0.clone()));
            continue;
        };
        let below = bytes_in(&Span::new(span.start.clone(), Some(middle.clone()))).clamp(low.1, high.1);
        let (left, right) =
            offsets.split_at(offsets.partition_point(|offset| (bytes - 1).min(*offset) < below));
        open.push(((middle.clone(), below), high, right, halvings + 1));
        open.push((low, (middle, below), left, halvings + 1));
    }
    (bytes, keys)
}

/// The first row of a span.
fn first_row(reader: &dyn Reader, span: &Span) -> Result<Option<Key>, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_in(span));
    if !cursor.first()? {
        return Ok(None);
    }
    let corrupt = |_: KeyError| StorageError::Corruption {
        detail: format!("version key {}", cursor.key().escape_ascii()),
    };
    let (row, _) = version::split(cursor.key()).map_err(corrupt)?;
    version::user_key(row).map(Some).map_err(corrupt)
}

/// The first key of the right half of a span, if both halves are to have rows.
fn middle(
    reader: &dyn Reader,
    size_of: impl Fn(&Span) -> u64,
    span: &Span,
) -> Result<Option<Key>, StorageError> {
    let bytes_in = |rows: &Span| size_of(&version::versions_in(rows));
    let below = |key: &Key| bytes_in(&Span::new(span.start.clone(), Some(key.clone())));
    let total = bytes_in(span);
    let end = span.end.clone().expect("user data has an end");
    let (mut low, mut high) = ((span.start.clone(), 0), (end, total));
    for _ in 0..HALVINGS {
        if high.1.saturating_sub(low.1) <= total / PRECISION {
            break;
        }
        let Some(middle) = between(&low.0, &high.0) else { break };
        let bytes = below(&middle);
        *if bytes < total / 2 { &mut low } else { &mut high } = (middle, bytes);
    }
    let (low, high) = (low.0, high.0);
    let found = match first_row(reader, &Span::new(high, span.end.clone()))? {
        None => first_row(reader, &Span::new(low, span.end.clone()))?,
        found => found,
    };
    found.map_or(Ok(None), |found| border_near(reader, span, found))
}

/// The border of a directory or a root row that is next to `key`, and leaves rows on both sides.
fn border_near(reader: &dyn Reader, span: &Span, key: Key) -> Result<Option<Key>, StorageError> {
    let root_of = |key: &Key| {
        root_row(key.as_bytes()).map_err(|_| StorageError::Corruption { detail: format!("key {key:?}") })
    };
    let Some(first) = first_row(reader, span)? else { return Ok(None) };
    let root = root_of(&key)?;
    if root > first {
        return Ok(Some(root));
    }
    // The keys under this root are half of the shard, or more, so those behind them go.
    if let Some(behind) = root.prefix_end().filter(|behind| span.encloses(behind.as_bytes()))
        && let Some(next) = first_row(reader, &span.starting_at(behind))?
    {
        return root_of(&next).map(Some);
    }
    Ok(Some(key).filter(|key| *key > first && family::of(key.as_bytes()).is_some()))
}

#[cfg(test)]
mod tests {
    use meridian_keys::{Direction, IndexId, KeyBuilder, TableId};
    use meridian_mvcc::put_version;
    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};

    use super::*;

    fn row(id: i64, child: Option<i64>) -> Key {
        let mut key = KeyBuilder::index(TableId::new(100), IndexId::PRIMARY);
        key.push_int(id, Direction::Ascending);
        if let Some(child) = child {
            key.push_child(TableId::new(101), IndexId::PRIMARY);
            key.push_int(child, Direction::Ascending);
        }
        key.finish()
    }

    #[test]
    fn the_size_of_a_shard_at_rest_expires_too() {
        let at = |seconds: u64| Timestamp::from_nanos(seconds * 1_000_000_000);
        let size = Size { bytes: 0, applied: Slot::new(7), at: at(10) };
        let fresh = |slot| [10, 11, 309, 310].map(|now| size.is_fresh(Slot::new(slot), at(now)));
        assert_eq!(fresh(7), [true, true, true, false]);
        assert_eq!(fresh(8), [true, false, false, false]);
    }

    #[test]
    fn a_key_between_two_lies_between_them() {
        for (low, high) in
            [("a", "b"), ("a", "a\0\0\x01"), ("", "\x01"), ("abc", "abd"), ("a\0\0\0\0\0\0\0\0\0", "b")]
        {
            let (low, high) = (Key::copy_from(low.as_bytes()), Key::copy_from(high.as_bytes()));
            let middle = between(&low, &high).unwrap();
            assert!(low < middle && middle < high, "{low:?} {middle:?} {high:?}");
        }
        assert_eq!(between(&Key::copy_from(b"a"), &Key::copy_from(b"a\0")), None, "there is none");
    }

    #[test]
    fn cuts_follow_the_bytes_and_not_the_keys() {
        let children = |id| (0..if id == 7 { 1_000 } else { 1 }).map(move |child| row(id, Some(child)));
        let rows: Vec<Key> = (0..1_000).flat_map(children).collect();
        let below = |key: &Key| rows.partition_point(|row| row < key) as u64;
        let (bytes, keys) =
            cut(|span| below(span.end.as_ref().unwrap()), &user_span(), &[0, 500, 1_500, u64::MAX], 1);
        assert_eq!((bytes, keys.iter().map(below).collect()), (1_999, vec![0, 500, 1_500, 1_998]));
        assert_eq!(cut(|_| 0, &user_span(), &[u64::MAX], 1).1, [user_span().start]);
    }

    #[test]
    fn a_shard_splits_between_root_rows() {
        let rows = |last: i64, heavy: i64| {
            let engine = MemoryEngine::new();
            let mut batch = WriteBatch::new();
            for id in 0..last {
                put_version(&mut batch, row(id, None).as_bytes(), Timestamp::from_nanos(5), b"v");
                for child in 0..if id == heavy { 3 * last } else { 2 } {
                    put_version(&mut batch, row(id, Some(child)).as_bytes(), Timestamp::from_nanos(5), b"v");
                }
            }
            engine.write(batch, Durability::Synced).unwrap();
            engine
        };
        let at =
            |engine: MemoryEngine, span: Span| middle(&engine, |some| count(&engine, some), &span).unwrap();
        assert_eq!(at(rows(100, -1), user_span()), Some(row(50, None)));
        assert_eq!(
            at(rows(100, 90), user_span()),
            Some(row(90, None)),
            "one that is heavy begins the right half"
        );
        assert_eq!(at(rows(100, 0), user_span()), Some(row(1, None)), "or is all of the left one");
        assert_eq!(at(rows(1, 0), user_span()), None, "and can't be parted");
        assert_eq!(at(rows(0, 0), user_span()), None);
        let some = Span::new(row(20, None), Some(row(40, None)));
        assert_eq!(at(rows(100, -1), some), Some(row(30, None)));
    }

    #[test]
    fn a_directory_is_split_only_when_it_is_alone() {
        let directory = |tenant: i64| {
            let mut key = KeyBuilder::index(TableId::new(100), family::INDEX);
            key.push_int(tenant, Direction::Ascending);
            key
        };
        let row = |tenant: i64, id: i64| {
            let mut key = directory(tenant);
            key.push_child(TableId::new(101), IndexId::PRIMARY);
            key.push_int(id, Direction::Ascending);
            key.finish()
        };
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for key in (0..100).map(|id| row(2, id)).chain([row(1, 0), row(3, 0)]) {
            put_version(&mut batch, key.as_bytes(), Timestamp::from_nanos(5), b"v");
        }
        engine.write(batch, Durability::Synced).unwrap();
        let at = |start: Key, end: i64| {
            let span = Span::new(start, Some(directory(end).finish()));
            middle(&engine, |some| count(&engine, some), &span).unwrap()
        };
        assert_eq!(at(directory(1).finish(), 4), Some(directory(2).finish()));
        assert_eq!(at(directory(2).finish(), 4), Some(directory(3).finish()));
        assert_eq!(at(directory(2).finish(), 3), Some(row(2, 50)));
        assert_eq!(at(row(2, 50), 3), Some(row(2, 75)));
        assert_eq!(at(row(2, 99), 3), None);
    }

    /// Versions stand for bytes here.
    fn count(engine: &MemoryEngine, versions: &Span) -> u64 {
        let mut cursor = engine.cursor(Family::Data, versions);
        let mut more = cursor.first().unwrap();
        let mut count = 0;
        while more {
            count += 1;
            more = cursor.next().unwrap();
        }
        count
    }
}
