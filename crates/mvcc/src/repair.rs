//! Renews a cached page that has marks: copies its unmarked rows, and reads only the marked slots from the engine.
//!
//! ```text
//!   begin a filling -> check that the page is cached -> read its marks -> read those slots -> keep the new page
//! ```
//! Invariant: a write before the first step has marked the old page, and a later one marks the new page through the
//! filling. In any other order a write could do neither. A repair reads no key outside the span of its scan.

use std::ops::Range;
use std::sync::Arc;

use meridian_keys::version;
use meridian_storage::{KeptPage, PageCache, Reader, Since, StorageError};
use meridian_types::{HeldBytes, Key, KeyValues, Span, limits};

use crate::planted::{self, Planted};
use crate::scan::{ScanOptions, Scanner};

/// Inserts may grow a page to so many times the limits of a scan. Then it is read anew, which divides it.
const GROWTH_MAX: usize = 2;

/// Returns the span of `old`, and its rows as of `read`, which must see that page. They replace it in the cache, if
/// possible. After `None` the page has left the cache, and must be read anew.
pub(crate) fn repair(
    reader: &dyn Reader,
    pages: &PageCache,
    old: Arc<KeptPage>,
    read: &ScanOptions<'_>,
) -> Result<Option<(Span, KeyValues)>, StorageError> {
    let early = planted::has(Planted::MarksBeforeFilling).then(|| old.changes());
    planted::pause();
    let filling = match planted::has(Planted::RepairOfFormerPage) {
        true => pages.begin(old.span.member(), &old.versions),
        false => pages.begin_repair(&old),
    };
    let Some(filling) = filling else { return Ok(None) };
    planted::pause();
    // After a split a page reaches into another shard, whose hidden versions the marks of this read do not describe.
    let asked = read.span.bounds();
    let changes = early
        .unwrap_or_else(|| old.changes())
        .filter(|changes| changes.iter().all(|(_, span)| asked.contains_span(span)));
    planted::pause();
    // After a miss the old page stays, so that a reader's thread can repair it.
    let renewed = changes.map(|changes| renew(reader, &old, &changes, read)).transpose()?.flatten();
    planted::pause();

    let (versions, span) = (old.versions.clone(), old.span.clone());
    // The old page goes first, so that its memory serves the new one.
    pages.discard(&old);
    drop(old);
    let Some(Renewed { rows, since, newer }) = renewed else { return Ok(None) };
    let held = if rows.ends.is_empty() { None } else { filling.room(rows.keys.len() + rows.values.len()) };
    let has_room = held.is_some();
    let rows = rows.finish(held);
    if has_room {
        let page = KeptPage::new(versions, span.clone(), rows.clone(), since);
        if !planted::has(Planted::RepairForgetsNewer) {
            newer.iter().for_each(|row| page.mark(row.as_bytes()));
        }
        filling.keep(page);
    }
    Ok(Some((span, rows)))
}

/// The contents of a repaired page.
struct Renewed {
    rows: Joined,
    since: Since,
    /// The rows with versions that the read did not see.
    newer: Vec<Key>,
}

/// `None` if the changed slots have too many rows, or too many unseen versions.
fn renew(
    reader: &dyn Reader,
    old: &KeptPage,
    changes: &[(Range<usize>, Span)],
    read: &ScanOptions<'_>,
) -> Result<Option<Renewed>, StorageError> {
    // This cursor is younger than the filling, unlike the one that the request shares.
    let mut scanner = Scanner::new(reader, Some(&old.span));
    let (limit_rows, limit_bytes) = (limits::SCAN_PAGE_ROWS, limits::SCAN_PAGE_BYTES);
    let (mut parts, mut newer, mut since) = (Vec::new(), Vec::new(), old.since);
    let (mut copied, mut rows, mut bytes) = (0, old.rows.len(), old.rows.bytes());
    for (replaced, span) in changes.iter().filter(|(_, span)| !span.is_empty()) {
        let options =
            ScanOptions { span, at: read.at, reverse: false, limit_rows, limit_bytes, marks: read.marks };
        let mut slots = scanner.collect(&options, version::versions_in(span))?;
        let Some((own, unseen)) = slots.take_lasting() else { return Ok(None) };
        let found = slots.finish(None);
        rows = rows + found.rows.len() - replaced.len();
        bytes = bytes + found.rows.bytes() - old.rows.slice(replaced.clone()).bytes();
        if found.resume.is_some() || rows > GROWTH_MAX * limit_rows || bytes > GROWTH_MAX * limit_bytes {
            return Ok(None);
        }
        if !planted::has(Planted::RepairKeepsSince) {
            since = Since { written: since.written.max(own.written), shown: since.shown.max(own.shown) };
        }
        newer.extend(unseen);
        parts.extend([old.rows.slice(copied..replaced.start), found.rows]);
        copied = replaced.end;
    }
    parts.push(old.rows.slice(copied..old.rows.len()));
    Ok(Some(Renewed { rows: Joined::of(&parts), since, newer }))
}

/// A copy of the rows of several parts.
struct Joined {
    keys: Vec<u8>,
    values: Vec<u8>,
    ends: Vec<(usize, usize)>,
}

impl Joined {
    fn of(parts: &[KeyValues]) -> Joined {
        let key_bytes: usize = parts.iter().flat_map(|part| part.iter()).map(|(key, _)| key.len()).sum();
        let bytes: usize = parts.iter().map(KeyValues::bytes).sum();
        let (mut keys, mut values) = (Vec::with_capacity(key_bytes), Vec::with_capacity(bytes - key_bytes));
        let mut ends = Vec::with_capacity(parts.iter().map(KeyValues::len).sum());
        for (key, value) in parts.iter().flat_map(|part| part.iter()) {
            keys.extend_from_slice(key);
            values.extend_from_slice(value);
            ends.push((keys.len(), values.len()));
        }
        Joined { keys, values, ends }
    }

    /// `held` accounts for the rows if they go into the cache.
    fn finish(self, held: Option<HeldBytes>) -> KeyValues {
        match held {
            Some(held) => KeyValues::kept((self.keys, self.values), self.ends, held),
            None => KeyValues::new(self.keys, self.values, self.ends),
        }
    }
}
