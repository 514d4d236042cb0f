//! Hidden versions: uncommitted writes of large transactions, stored among the committed versions.
//!
//! A hidden version is stored at the time of its write and refers to a *mark*. The mark's state decides the visibility
//! of all its versions at once:
//!
//! ```text
//!   stored       02 mark            a hidden tombstone          03 mark value          a hidden value
//!   row a        90: hidden, mark 80         40: "x"
//!   mark 80      undecided   read at 95 sees "x"
//!                shown at 93 read at 95 sees the hidden version, at 92 "x"
//!                settled     no mark any more: the version is like any other, and committed at 90
//! ```
//! The shard ensures that the row gets no other version between a hidden one and the time at which it becomes visible.
//! Versions therefore become visible in the order of their timestamps.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Family, Reader, StorageError, WriteBatch};
use meridian_types::{Key, KeyValues, Span, Timestamp};

use crate::member::{MemberFilter, SKIPS_MAX};
use crate::{corrupt, split, split_stored};

/// The states of the marks, as of one read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Marks {
    /// When each mark's versions became visible; `None` while they are hidden.
    pub shown: BTreeMap<Timestamp, Option<Timestamp>>,
    /// A mark up to here that is not in `shown` is committed, with each version at its own timestamp. Later unlisted
    /// marks were created after the read was admitted, and stay hidden.
    pub settled: Timestamp,
}

impl Marks {
    /// Whether a read at `at` sees a version at or below `at` that has this mark.
    pub(crate) fn show(&self, mark: Timestamp, at: Timestamp) -> bool {
        match self.shown.get(&mark) {
            Some(shown) => shown.is_some_and(|s| s <= at),
            None => mark <= self.settled,
        }
    }
}

/// Writes a version that its mark hides, a tombstone for `None`.
pub fn hide_version(
    batch: &mut WriteBatch,
    key: &[u8],
    at: Timestamp,
    mark: Timestamp,
    value: Option<&[u8]>,
) {
    hide_versions(batch, at, mark, std::iter::once((key, value)));
}

/// Like [`hide_version`], for many keys.
pub fn hide_versions<'a>(
    batch: &mut WriteBatch,
    at: Timestamp,
    mark: Timestamp,
    writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
) {
    let count = writes.clone().count();
    let bytes = writes
        .clone()
        .fold((0, 0), |sum, (key, value)| (sum.0 + key.len(), sum.1 + value.map_or(0, <[u8]>::len)));
    let (mut keys, mut stored) =
        (Vec::with_capacity(bytes.0 + 16 * count), Vec::with_capacity(bytes.1 + 9 * count));
    let mut ends = Vec::with_capacity(count);
    for (key, value) in writes {
        push_hidden((&mut keys, &mut stored), key, (at, mark), value);
        ends.push((keys.len(), stored.len()));
    }
    batch.put_rows(KeyValues::new(keys, stored, ends));
}

/// As [`push_version`](crate::push_version), of a version that a mark hides.
pub fn push_hidden(
    (row, stored): (&mut Vec<u8>, &mut Vec<u8>),
    key: &[u8],
    (at, mark): (Timestamp, Timestamp),
    value: Option<&[u8]>,
) {
    version::push(row, key, at);
    stored.push(if value.is_some() { crate::HIDDEN_VALUE } else { crate::HIDDEN_TOMBSTONE });
    stored.extend_from_slice(&mark.as_nanos().to_be_bytes());
    stored.extend_from_slice(value.unwrap_or_default());
}

/// The marks of the hidden versions of `key` that lie above all others, newest first.
pub fn marks_of<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Vec<Timestamp>, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_from(key, Timestamp::MAX));
    let mut marks = Vec::new();
    let mut more = cursor.first()?;
    while more {
        let Some(mark) = split_stored(cursor.value(), cursor.key())?.0 else { break };
        marks.push(mark);
        more = cursor.next()?;
    }
    Ok(marks)
}

/// Hidden versions that were found in a part of a span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hidden {
    /// Each with its key, its timestamp and its mark.
    pub versions: Vec<(Key, Timestamp, Timestamp)>,
    /// The part of the span that was not scanned.
    pub rest: Option<Span>,
}

/// Looks for hidden versions in a span, at `limit` versions at most.
pub fn hidden_in<R: Reader + ?Sized>(reader: &R, span: &Span, limit: usize) -> Result<Hidden, StorageError> {
    let mut found = Hidden { versions: Vec::new(), rest: None };
    if span.is_empty() {
        return Ok(found);
    }
    let mut cursor = reader.cursor(Family::Data, &version::versions_in(span));
    let mut filter = MemberFilter::new(span.member(), limit.clamp(1, SKIPS_MAX.get()));
    let next = filter.read(&mut *cursor, |cursor| find_hidden(cursor, limit, &mut found))?;
    found.rest = next.or(filter.stopped_at).map(|next| span.starting_at(next));
    Ok(found)
}

/// Returns the first key that was not looked at, if there is one.
fn find_hidden(
    cursor: &mut dyn Cursor,
    limit: usize,
    found: &mut Hidden,
) -> Result<Option<Key>, StorageError> {
    let mut more = cursor.first()?;
    let mut seen = 0;
    let mut row = Vec::new();
    while more {
        let (prefix, at) = split(&*cursor)?;
        if seen >= limit && prefix != row {
            let next = version::user_key(prefix).map_err(|e| corrupt(cursor.key(), &e.to_string()))?;
            return Ok(Some(next));
        }
        row.clear();
        row.extend_from_slice(prefix);
        if let Some(mark) = split_stored(cursor.value(), cursor.key())?.0 {
            let key = version::user_key(prefix).map_err(|e| corrupt(cursor.key(), &e.to_string()))?;
            found.versions.push((key, at, mark));
        }
        seen += 1;
        more = cursor.next()?;
    }
    Ok(None)
}

/// Removes versions without a trace.
pub fn erase_versions<'a>(batch: &mut WriteBatch, versions: impl Iterator<Item = (&'a Key, Timestamp)>) {
    for (key, at) in versions {
        batch.delete(Family::Data, version::encode(key.as_bytes(), at));
    }
}

/// All versions of `key` that the marks show, newest first, each with the time from which it is seen.
pub fn shown_versions<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    marks: &Marks,
) -> Result<crate::Versions, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_from(key, Timestamp::MAX));
    let mut all = Vec::new();
    let mut more = cursor.first()?;
    while more {
        let (_, at) = split(&*cursor)?;
        let (mark, value) = split_stored(cursor.value(), cursor.key())?;
        let seen_from = match mark.map(|mark| (mark, marks.shown.get(&mark))) {
            Some((_, Some(shown))) => *shown,
            Some((mark, None)) => (mark <= marks.settled).then_some(at),
            None => Some(at),
        };
        if let Some(from) = seen_from
            && all.last().is_none_or(|(newer, _)| *newer != from)
        {
            all.push((from, value.map(Bytes::copy_from_slice)));
        }
        more = cursor.next()?;
    }
    Ok(all)
}
