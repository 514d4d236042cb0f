//! The versions of shared keys that became visible in an interval of time: to copy them to a standby, or to erase them.
//!
//! ```text
//!   row a    90: "z"   60: -   25: "y", shown at 50   20: "x"       after 30, up to 70
//!                      ^^^^^^^^^^^^^^^^^^^^^^^^^^^^                 copied as 60: -, 50: "y"
//! ```
//! Unlike [`history`](crate::history), pages follow the order of keys, so a span is read once however many pages it has.

use bytes::Bytes;
use meridian_keys::{Scope, scope_of, shared_parts, version};
use meridian_storage::{Cursor, Family, Reader, StorageError};
use meridian_types::{Key, KeyVersion, Span, Timestamp, VersionsPage, VersionsResume};

use crate::member::{MemberFilter, SKIPS_MAX};
use crate::{Marks, corrupt, leave_row, shown_since, split, split_stored};

/// The versions to look for, and the limits of one page.
#[derive(Clone, Copy, Debug)]
pub struct Interval<'a> {
    /// Site keys in the span are passed over.
    pub span: &'a Span,
    /// Exclusive lower bound; `None` selects the newest version of each key.
    pub after: Option<Timestamp>,
    /// Inclusive upper bound.
    pub until: Timestamp,
    /// A further upper bound for the span's first key, where an earlier page had its newer versions.
    pub first_until: Timestamp,
    /// The only keys of the span that can have such versions, in order, if they are known.
    pub keys: Option<&'a [Key]>,
    /// Without `keys`: the only parts of the span to scan, ascending and disjoint.
    pub parts: Option<&'a [Span]>,
    /// Without marks, a load's versions count from when they were written.
    pub marks: Option<&'a Marks>,
    /// The page ends with the version that reaches this size.
    pub max_bytes: usize,
    /// The page ends after this many rows, whether or not they had such versions.
    pub max_rows: usize,
}

/// Stored versions, as [`crate::erase_versions`] takes them.
#[derive(Debug)]
pub struct Stored {
    /// Each with the timestamp in its stored key.
    pub versions: Vec<(Key, Timestamp)>,
    /// The first key that may have more.
    pub rest: Option<Key>,
}

/// Reads a page of versions, each with the timestamp from which reads see it.
pub fn versions_during(reader: &dyn Reader, interval: &Interval<'_>) -> Result<VersionsPage, StorageError> {
    let mut versions: Vec<KeyVersion> = Vec::new();
    let resume = walk(reader, interval, &mut |found| {
        // A load may have written a key several times. Reads see only the last write, which comes first.
        if versions.last().is_some_and(|last| last.at == found.shown && last.key == *found.key) {
            return 0;
        }
        let value = found.value.map(Bytes::copy_from_slice);
        let version = KeyVersion { key: found.key.clone(), at: found.shown, value };
        let bytes = version.bytes();
        versions.push(version);
        bytes
    })?;
    Ok(VersionsPage { versions, resume })
}

/// Finds a page of stored versions, including those that a later write of the same load covers.
pub fn stored_during(reader: &dyn Reader, interval: &Interval<'_>) -> Result<Stored, StorageError> {
    let mut versions = Vec::new();
    let resume = walk(reader, interval, &mut |found| {
        versions.push((found.key.clone(), found.stored_at));
        found.key.as_bytes().len() + version::SUFFIX_LEN
    })?;
    Ok(Stored { versions, rest: resume.map(|resume| resume.key) })
}

struct Found<'a> {
    key: &'a Key,
    stored_at: Timestamp,
    shown: Timestamp,
    value: Option<&'a [u8]>,
}

/// The cursor's place after a row was read.
enum Left {
    InRow,
    InNextRow,
    AtEnd,
    PageFull(VersionsResume),
}

struct Walk<'a> {
    interval: &'a Interval<'a>,
    /// Returns the bytes that it has added to the page.
    take: &'a mut dyn FnMut(Found<'_>) -> usize,
    first_row: Vec<u8>,
    bytes: usize,
    rows: usize,
}

fn walk(
    reader: &dyn Reader,
    interval: &Interval<'_>,
    take: &mut dyn FnMut(Found<'_>) -> usize,
) -> Result<Option<VersionsResume>, StorageError> {
    let mut walk = Walk { interval, take, first_row: Vec::new(), bytes: 0, rows: 0 };
    version::push_row_prefix(&mut walk.first_row, interval.span.start.as_bytes());
    match interval.keys {
        Some([]) => Ok(None),
        Some(keys) => walk.read_keys(&mut *reader.rows(), keys),
        None => {
            let parts = interval.parts.unwrap_or(std::slice::from_ref(interval.span));
            let mut filter = MemberFilter::new(interval.span.member(), SKIPS_MAX.get());
            for part in parts.iter().flat_map(shared_parts) {
                let mut cursor = reader.cursor(Family::Data, &version::versions_in(&part));
                let resume = filter.read(&mut *cursor, |cursor| walk.read_all(cursor))?;
                let resume = resume.or_else(|| filter.stopped_at.take().map(VersionsResume::before));
                if resume.is_some() {
                    return Ok(resume);
                }
            }
            Ok(None)
        }
    }
}

fn key_of(row: &[u8]) -> Result<Key, StorageError> {
    version::user_key(row).map_err(|error| corrupt(row, &error.to_string()))
}

fn seek(cursor: &mut dyn Cursor, row: &[u8], at: Timestamp) -> Result<bool, StorageError> {
    let mut sought = row.to_vec();
    version::push_timestamp(&mut sought, at);
    cursor.seek(&sought)
}

impl Walk<'_> {
    fn read_keys(
        &mut self,
        cursor: &mut dyn Cursor,
        keys: &[Key],
    ) -> Result<Option<VersionsResume>, StorageError> {
        let mut row = Vec::new();
        for key in keys.iter().filter(|key| scope_of(key.as_bytes()) == Scope::Shared) {
            row.clear();
            version::push_row_prefix(&mut row, key.as_bytes());
            if seek(cursor, &row, self.interval.until)?
                && let Left::PageFull(resume) = self.read_row(cursor, &row)?
            {
                return Ok(Some(resume));
            }
        }
        Ok(None)
    }

    fn read_all(&mut self, cursor: &mut dyn Cursor) -> Result<Option<VersionsResume>, StorageError> {
        let mut row = Vec::new();
        let mut more = cursor.first()?;
        while more {
            split(cursor)?.0.clone_into(&mut row);
            more = match self.read_row(cursor, &row)? {
                Left::InRow => leave_row(cursor, &mut row)?,
                Left::InNextRow => true,
                Left::AtEnd => false,
                Left::PageFull(resume) => return Ok(Some(resume)),
            };
        }
        Ok(None)
    }

    fn read_row(&mut self, cursor: &mut dyn Cursor, row: &[u8]) -> Result<Left, StorageError> {
        let Interval { after, until, first_until, marks, max_bytes, max_rows, .. } = *self.interval;
        if self.rows >= max_rows.max(1) {
            return Ok(Left::PageFull(VersionsResume::before(key_of(row)?)));
        }
        self.rows += 1;
        let until = if row == self.first_row.as_slice() { until.min(first_until) } else { until };
        let mut taken: Option<(Key, Timestamp)> = None;
        while cursor.key().starts_with(row) {
            let (_, stored_at) = split(cursor)?;
            let (mark, value) = split_stored(cursor.value(), row)?;
            if let Some(shown) = shown_since(mark, stored_at, marks).filter(|shown| *shown <= until) {
                if after.is_some_and(|after| shown <= after) {
                    return Ok(Left::InRow);
                }
                let (key, is_same_commit) = match taken.take() {
                    Some((key, newer)) => (key, newer == shown),
                    None => (key_of(row)?, false),
                };
                if self.bytes >= max_bytes.max(1) && !is_same_commit {
                    // A copy of newest versions may go on at a later `until`, so its place names no timestamp.
                    let at = if after.is_some() { shown } else { Timestamp::MAX };
                    return Ok(Left::PageFull(VersionsResume { key, at }));
                }
                self.bytes += (self.take)(Found { key: &key, stored_at, shown, value });
                if after.is_none() {
                    return Ok(Left::InRow);
                }
                taken = Some((key, shown));
            }
            let more = if stored_at > until { seek(cursor, row, until)? } else { cursor.next()? };
            if !more {
                return Ok(Left::AtEnd);
            }
        }
        Ok(Left::InNextRow)
    }
}

#[cfg(test)]
mod tests {
    use meridian_keys::SystemKey;
    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};
    use meridian_types::SeededRng;

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_nanos(n)
    }

    /// Commits at multiples of ten. Some are loads that write a key twice, and some loads never commit.
    fn random_rows(rng: &mut SeededRng, keys: &[Key]) -> (MemoryEngine, Marks) {
        let (engine, mut batch, mut marks) = (MemoryEngine::new(), WriteBatch::new(), Marks::default());
        for at in (10..400_u64).step_by(10) {
            let (key, bytes) = (keys[rng.below(keys.len() as u64) as usize].as_bytes(), at.to_be_bytes());
            let value = (rng.below(4) > 0).then_some(&bytes[..]);
            if rng.below(3) > 0 {
                crate::write_version(&mut batch, key, ts(at), value);
                continue;
            }
            crate::hide_version(&mut batch, key, ts(at - 8), ts(at - 8), Some(b"covered"));
            crate::hide_version(&mut batch, key, ts(at - 6), ts(at - 8), value);
            marks.shown.insert(ts(at - 8), (rng.below(4) > 0).then_some(ts(at)));
        }
        engine.write(batch, Durability::Buffered).unwrap();
        (engine, marks)
    }

    fn pages(engine: &MemoryEngine, all: Interval<'_>) -> Vec<KeyVersion> {
        let (mut found, mut resume) = (Vec::new(), Some(VersionsResume::before(Key::MIN)));
        while let Some(VersionsResume { key, at }) = resume {
            let keys = all.keys.map(|keys| &keys[keys.partition_point(|other| *other < key)..]);
            let span = Span::new(key, None);
            let page =
                versions_during(engine, &Interval { span: &span, first_until: at, keys, ..all }).unwrap();
            found.extend(page.versions);
            resume = page.resume;
        }
        found
    }

    #[test]
    fn pages_have_each_shared_version_once_and_erasing_them_leaves_the_others() {
        let keys = [
            SystemKey::History(2).encode(),
            SystemKey::Site.encode(),
            Key::copy_from(b"a"),
            Key::copy_from(b"a\0"),
        ];
        let everything = Span::ALL;
        for seed in 0..200 {
            let mut rng = SeededRng::new(seed);
            let (engine, marks) = random_rows(&mut rng, &keys);
            let shown = || {
                let mut all = Vec::new();
                for key in &keys {
                    let versions = crate::shown_versions(&engine, key.as_bytes(), &marks).unwrap();
                    all.extend(versions.into_iter().map(|(at, value)| KeyVersion {
                        key: key.clone(),
                        at,
                        value,
                    }));
                }
                all
            };
            let (after, until) = (ts(rng.below(200)), ts(150 + rng.below(300)));
            let interval = Interval {
                span: &everything,
                after: Some(after),
                until,
                first_until: Timestamp::MAX,
                keys: (seed % 2 == 0).then_some(&keys[..]),
                parts: None,
                marks: Some(&marks),
                max_bytes: rng.below(120) as usize,
                max_rows: rng.below(5) as usize,
            };
            let is_copied = |version: &KeyVersion| version.key != keys[1] && version.at <= until;
            let mut newest: Vec<KeyVersion> = shown().into_iter().filter(is_copied).collect();
            newest.dedup_by(|older, newer| older.key == newer.key);
            assert_eq!(pages(&engine, Interval { after: None, ..interval }), newest, "seed {seed}");
            let (inside, outside): (Vec<KeyVersion>, Vec<KeyVersion>) =
                shown().into_iter().partition(|version| is_copied(version) && version.at > after);
            assert_eq!(pages(&engine, interval), inside, "seed {seed}");
            let mut rest = Some(Key::MIN);
            while let Some(start) = rest {
                let (span, mut batch) = (Span::new(start, None), WriteBatch::new());
                let stored =
                    stored_during(&engine, &Interval { span: &span, keys: None, ..interval }).unwrap();
                crate::erase_versions(&mut batch, stored.versions.iter().map(|(key, at)| (key, *at)));
                engine.write(batch, Durability::Buffered).unwrap();
                rest = stored.rest;
            }
            assert_eq!(shown(), outside, "seed {seed}");
        }
    }
}
