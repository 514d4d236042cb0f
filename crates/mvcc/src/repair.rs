//! Renews a cached page that has marks: reads only the marked slots from the engine, and splices them in.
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
use meridian_types::{Key, KeyValues, Span, limits};

use crate::planted::{self, Planted};
use crate::scan::{ScanOptions, Scanner};
use crate::splice::{Replacement, Spliced};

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

    let (versions, span, rows) = (old.versions.clone(), old.span.clone(), old.rows.clone());
    // The old page goes first, so that the new one can take over its memory.
    pages.discard(&old);
    drop(old);
    let Some(Renewed { replacements, since, newer }) = renewed else { return Ok(None) };
    let rows = Spliced::of(rows, &replacements);
    let held = if rows.is_empty() { None } else { filling.room(rows.bytes()) };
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

/// The new contents of a page's marked slots.
struct Renewed {
    replacements: Vec<Replacement>,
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
    let (mut replacements, mut newer, mut since) = (Vec::new(), Vec::new(), old.since);
    let (mut rows, mut bytes) = (old.rows.len(), old.rows.bytes());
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
        replacements.push(Replacement { old: replaced.clone(), new: found.rows });
    }
    Ok(Some(Renewed { replacements, since, newer }))
}
