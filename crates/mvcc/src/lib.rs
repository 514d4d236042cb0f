//! Multi-version reads and writes over a [`Reader`].
//!
//! A row is a user key with all its versions, stored together, newest first (see [`meridian_keys::version`]). The first
//! stored byte tells a value from a tombstone. A read at `t` returns the newest version at or below `t`, or nothing if
//! that is a tombstone.
//!
//! Large transactions write hidden versions, whose visibility the shard describes by [`Marks`]. A read without marks
//! treats them as committed, so it is correct only if all of them are.
//!
//! ```text
//!              newest                        oldest
//!   row a      90: -        40: "x"   10: "w"            read at 50 sees "x"; at 95 nothing
//!   row b      70: "y"                                   read at 50 sees nothing
//!   cursor     ------------------------------------->
//! ```
//! The crate knows nothing of locks, of safe time or of who may read when: a caller reads at `t` only once no commit at
//! or below `t` can come any more (I-8), and not below the garbage-collection horizon.
//!
//! Cost: a point read is one seek, bounded to its row so that the engine can use its bloom filter. A cached row needs
//! no seek, and [`Rows`] shares one cursor among many reads. A scan steps over unwanted versions, and seeks past long
//! runs of them (`STEPS_BEFORE_SEEK`), so its cost follows the number of rows, not of versions. All rows of a page
//! share one allocation. Long runs of deleted rows are read once and skipped afterwards. A read of one member of a family
//! seeks over the others.
//!
//! Versioned storage as in Spanner (OSDI 2012), section 4; the layout of keys in `meridian-keys`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod changes;
mod dead_rows;
mod history;
mod interval;
mod kept;
mod marks;
mod member;
mod planted;
mod repair;
mod rows;
mod scan;
mod sections;
mod shift;
mod splice;
mod vacuum;

pub use changes::has_changed;
pub use history::{HistoryOptions, history};
pub use interval::{Interval, Stored, stored_during, versions_during};
pub use kept::{KeptRows, Warmed};
pub use marks::{
    Hidden, Marks, erase_versions, hidden_in, hide_version, hide_versions, marks_of, push_hidden,
    shown_versions,
};
pub use rows::Rows;
pub use scan::{Page, ScanOptions, Scanner, scan};
pub use sections::{Directories, Erasure, directories_in};
pub use shift::shifted_version;
pub use vacuum::{Expired, Expiry, Pending, TOMBSTONES_PER_SAMPLE, expired_in};

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Family, Reader, Recall, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Span, Timestamp};

use crate::member::MemberFilter;

tunable! {
    /// So many versions are stepped over before a seek: a step costs a tenth of a seek, and most rows have few versions.
    const STEPS_BEFORE_SEEK: u32 = 8, small = 1;
}

/// The single byte of a stored tombstone.
const TOMBSTONE: u8 = 0x00;
/// First byte of a stored value.
const VALUE: u8 = 0x01;
/// First byte of a tombstone that is hidden, before its mark.
const HIDDEN_TOMBSTONE: u8 = 0x02;
/// First byte of a value that is hidden, before its mark and the value.
const HIDDEN_VALUE: u8 = 0x03;

/// A row's versions with their commit timestamps, newest first; `None` is a tombstone.
pub type Versions = Vec<(Timestamp, Option<Bytes>)>;

/// The version of a row that a read sees.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seen {
    /// The timestamp in the version's key.
    pub commit: Timestamp,
    /// When the version became visible. Above `commit` if it was hidden at first.
    pub since: Timestamp,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The newest version of `key` at or below `at`, with its commit timestamp; `None` where there is none or it is a
/// tombstone.
pub fn get<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<(Timestamp, Bytes)>, StorageError> {
    get_marked(reader, key, at, None)
}

/// As [`get`], where some versions may be hidden.
pub fn get_marked<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    at: Timestamp,
    marks: Option<&Marks>,
) -> Result<Option<(Timestamp, Bytes)>, StorageError> {
    Ok(look(reader, key, at, marks)?.and_then(|seen| Some((seen.commit, seen.value?))))
}

/// Like [`get_marked`], but also returns tombstones, and the time at which the version became visible.
pub fn look<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    at: Timestamp,
    marks: Option<&Marks>,
) -> Result<Option<Seen>, StorageError> {
    let mut row = Vec::new();
    version::push_row_prefix(&mut row, key);
    let ticket = match reader.recall(&row) {
        Recall::Newest { at: commit, stored } => match recalled(&row, (commit, &stored), at, marks)? {
            None => None,
            seen => return Ok(seen),
        },
        Recall::Unknown(ticket) => ticket,
    };
    // The row cache needs the newest version, which is usually also the one that the read wants.
    let from = if ticket.is_some() { Timestamp::MAX } else { at };
    let mut cursor = reader.cursor(Family::Data, &version::versions_from(key, from));
    if !cursor.first()? {
        return Ok(None);
    }
    let (_, commit) = split(&*cursor)?;
    if let Some(ticket) = ticket {
        reader.remember(ticket, &row, commit, cursor.value());
    }
    if commit > at {
        assert!(ticket.is_some(), "the newest version at or below {at} is at {commit}");
        version::push_timestamp(&mut row, at);
        if !cursor.seek(&row)? {
            return Ok(None);
        }
    }
    newest_shown(&mut *cursor, at, marks, |_| true)
}

/// A cached version, if a read at `at` sees it.
fn recalled(
    row: &[u8],
    (commit, stored): (Timestamp, &Bytes),
    at: Timestamp,
    marks: Option<&Marks>,
) -> Result<Option<Seen>, StorageError> {
    let (mark, value) = split_stored(stored, row)?;
    let since = shown_since(mark, commit, marks).filter(|since| commit <= at && *since <= at);
    Ok(since.map(|since| Seen {
        commit,
        since,
        value: value.map(|value| stored.slice(stored.len() - value.len()..)),
    }))
}

/// The first visible version of the row, from the cursor's position on.
fn newest_shown(
    cursor: &mut dyn Cursor,
    at: Timestamp,
    marks: Option<&Marks>,
    in_row: impl Fn(&[u8]) -> bool,
) -> Result<Option<Seen>, StorageError> {
    loop {
        let (_, commit) = split(cursor)?;
        assert!(commit <= at, "the newest version at or below {at} is at {commit}");
        let (mark, value) = split_stored(cursor.value(), cursor.key())?;
        if let Some(since) = shown_since(mark, commit, marks).filter(|since| *since <= at) {
            return Ok(Some(Seen { commit, since, value: value.map(Bytes::copy_from_slice) }));
        }
        if !cursor.next()? || !in_row(cursor.key()) {
            return Ok(None);
        }
    }
}

/// The commit timestamp of the newest version of `key`, tombstones included.
pub fn newest_commit<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Option<Timestamp>, StorageError> {
    newest_commit_at_or_below(reader, key, Timestamp::MAX)
}

/// The commit timestamp of the newest version of `key` at or below `at`, tombstones included.
pub fn newest_commit_at_or_below<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Timestamp>, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_from(key, at));
    if cursor.first()? { Ok(Some(split(&*cursor)?.1)) } else { Ok(None) }
}

/// True when no row in `span` has any version, tombstones included.
pub fn is_empty<R: Reader + ?Sized>(reader: &R, span: &Span) -> Result<bool, StorageError> {
    Ok(is_empty_within(reader, span, usize::MAX)? == Some(true))
}

/// Like [`is_empty`], but answers `None` rather than seek over other members more than `skips_max` times.
pub fn is_empty_within<R: Reader + ?Sized>(
    reader: &R,
    span: &Span,
    skips_max: usize,
) -> Result<Option<bool>, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_in(span));
    let mut filter = MemberFilter::new(span.member(), skips_max);
    let has_version = filter.read(&mut *cursor, |cursor| cursor.first())?;
    Ok((has_version || filter.stopped_at.is_none()).then_some(!has_version))
}

/// All versions of `key`, newest first.
pub fn versions<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Versions, StorageError> {
    let mut cursor = reader.cursor(Family::Data, &version::versions_from(key, Timestamp::MAX));
    let mut all = Vec::new();
    let mut more = cursor.first()?;
    while more {
        let (_, commit) = split(&*cursor)?;
        all.push((commit, value_of(&*cursor)?.map(Bytes::copy_from_slice)));
        more = cursor.next()?;
    }
    Ok(all)
}

/// Writes a value of `key` that was committed at `at`.
pub fn put_version(batch: &mut WriteBatch, key: &[u8], at: Timestamp, value: &[u8]) {
    let mut stored = Vec::with_capacity(1 + value.len());
    stored.push(VALUE);
    stored.extend_from_slice(value);
    batch.put(Family::Data, version::encode(key, at), stored);
}

/// Writes that `key` was deleted at `at`: a tombstone, which hides older versions from reads at or above `at`.
pub fn delete_version(batch: &mut WriteBatch, key: &[u8], at: Timestamp) {
    batch.put(Family::Data, version::encode(key, at), Bytes::from_static(&[TOMBSTONE]));
}

/// Writes a value, or a tombstone for `None`.
pub fn write_version(batch: &mut WriteBatch, key: &[u8], at: Timestamp, value: Option<&[u8]>) {
    match value {
        Some(value) => put_version(batch, key, at, value),
        None => delete_version(batch, key, at),
    }
}

/// Appends a version's stored key and value to two buffers, for sorted files.
pub fn push_version(
    (row, stored): (&mut Vec<u8>, &mut Vec<u8>),
    key: &[u8],
    at: Timestamp,
    value: Option<&[u8]>,
) {
    version::push(row, key, at);
    stored.push(if value.is_some() { VALUE } else { TOMBSTONE });
    stored.extend_from_slice(value.unwrap_or_default());
}

/// `Some` if a stored version is a tombstone, with its mark if it was written hidden.
#[inline]
pub fn as_tombstone(stored: &[u8]) -> Option<Option<Timestamp>> {
    if !matches!(stored.first(), Some(&(TOMBSTONE | HIDDEN_TOMBSTONE))) {
        return None;
    }
    split_stored(stored, &[]).ok().map(|(mark, _)| mark)
}

/// Removes every version of every key in `span` without a trace: a replica leaves the node, or is built anew.
pub fn erase_span(batch: &mut WriteBatch, span: &Span) {
    assert!(span.member().is_none(), "erasing {span:?} would take its neighbours");
    batch.delete_span(Family::Data, version::versions_in(span));
}

/// Moves to the first version of the next row.
fn leave_row(cursor: &mut dyn Cursor, row: &mut Vec<u8>) -> Result<bool, StorageError> {
    for _ in 0..STEPS_BEFORE_SEEK.get() {
        if !cursor.next()? {
            return Ok(false);
        }
        if split(cursor)?.0 != row.as_slice() {
            return Ok(true);
        }
    }
    version::make_row_end(row);
    cursor.seek(row)
}

/// Splits the version key under the cursor into row prefix and commit timestamp.
fn split(cursor: &dyn Cursor) -> Result<(&[u8], Timestamp), StorageError> {
    version::split(cursor.key()).map_err(|e| corrupt(cursor.key(), &e.to_string()))
}

/// The value under the cursor, `None` for a tombstone, hidden or not.
fn value_of(cursor: &dyn Cursor) -> Result<Option<&[u8]>, StorageError> {
    Ok(split_stored(cursor.value(), cursor.key())?.1)
}

/// True if a read at `at` sees a version with this mark. The version itself must be at or below `at`.
fn is_shown(mark: Option<Timestamp>, at: Timestamp, marks: Option<&Marks>) -> bool {
    match (mark, marks) {
        (Some(mark), Some(marks)) => marks.show(mark, at),
        _ => true,
    }
}

/// When a version with this mark became visible; `None` while it is hidden.
fn shown_since(mark: Option<Timestamp>, commit: Timestamp, marks: Option<&Marks>) -> Option<Timestamp> {
    let (Some(mark), Some(marks)) = (mark, marks) else { return Some(commit) };
    match marks.shown.get(&mark) {
        Some(shown) => *shown,
        None => (mark <= marks.settled).then_some(commit),
    }
}

/// Splits a stored version into its mark and its value, which is `None` for a tombstone. `key` is for error messages.
pub fn split_stored<'a>(
    stored: &'a [u8],
    key: &[u8],
) -> Result<(Option<Timestamp>, Option<&'a [u8]>), StorageError> {
    let marked = |rest: &'a [u8]| {
        let (mark, value) = rest.split_first_chunk::<8>()?;
        Some((Some(Timestamp::from_nanos(u64::from_be_bytes(*mark))), value))
    };
    let parsed = match stored.split_first() {
        Some((&VALUE, value)) => Some((None, Some(value))),
        Some((&TOMBSTONE, [])) => Some((None, None)),
        Some((&HIDDEN_VALUE, rest)) => marked(rest).map(|(mark, value)| (mark, Some(value))),
        Some((&HIDDEN_TOMBSTONE, rest)) => marked(rest).filter(|(_, v)| v.is_empty()).map(|(m, _)| (m, None)),
        _ => None,
    };
    parsed.ok_or_else(|| corrupt(key, "neither a value nor a tombstone"))
}

#[cold]
fn corrupt(key: &[u8], what: &str) -> StorageError {
    StorageError::Corruption { detail: format!("version k'{}': {what}", key.escape_ascii()) }
}

#[cfg(test)]
mod tests;
