//! Snapshot reads through the [`PageCache`].
//!
//! Locking reads bypass the cache: they must see their transaction's hidden versions, and need each row's timestamp.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use meridian_keys::version;
use meridian_storage::{Filling, KeptPage, PageCache, Reader, StorageError};
use meridian_types::{FamilyMember, Key, KeyValues, Span, Timestamp, limits};

use crate::Marks;
use crate::planted::{self, Planted};
use crate::repair::repair;
use crate::scan::{ScanOptions, Scanner};

/// A scan repairs a changed page if it wants one part in so many of its rows. A shorter one leaves it to other reads.
const REPLACING_PART: usize = 4;

/// The timestamp of a read, and the versions that are hidden from it.
#[derive(Clone, Copy)]
struct View<'a> {
    at: Timestamp,
    marks: Option<&'a Marks>,
}

impl View<'_> {
    fn sees(self, page: &KeptPage) -> bool {
        self.at >= if self.marks.is_some() { page.since.shown } else { page.since.written }
    }
}

/// The member under which the pages of a read are kept.
fn page_owner(member: Option<FamilyMember>) -> Option<FamilyMember> {
    member.filter(|_| !planted::has(Planted::PageSpeaksForAll))
}

/// A reader of cached pages at one timestamp.
pub struct KeptRows<'a> {
    reader: &'a dyn Reader,
    scanner: Scanner<'a, dyn Reader + 'a>,
    pages: &'a PageCache,
    view: View<'a>,
    /// The request has many scans. They keep no new pages, which would each need a cursor of their own.
    shares_cursor: bool,
    /// The page used last. The keys of one request are usually close together.
    last: Option<Arc<KeptPage>>,
    row: Vec<u8>,
    copies: Copies,
}

/// Copies of values, so that the caller does not keep whole pages alive. Those of a long request share chunks.
#[derive(Default)]
struct Copies {
    chunk: BytesMut,
    /// The bytes copied so far, which is also the size of the next chunk.
    bytes: usize,
}

impl Copies {
    const CHUNK_BYTES_MAX: usize = 8 << 10;

    fn of(&mut self, value: &[u8]) -> Bytes {
        let chunk_bytes = self.bytes.min(Self::CHUNK_BYTES_MAX);
        self.bytes += value.len();
        if value.len() > self.chunk.capacity() {
            // A chunk takes two allocations, so it must have room for several values.
            if chunk_bytes < 4 * value.len() {
                return Bytes::copy_from_slice(value);
            }
            self.chunk = BytesMut::with_capacity(chunk_bytes);
        }
        self.chunk.extend_from_slice(value);
        self.chunk.split().freeze()
    }
}

impl<'a> KeptRows<'a> {
    /// `None` where the reader keeps no pages. Scans inside `hull` share a cursor.
    pub fn new(
        reader: &'a dyn Reader,
        at: Timestamp,
        marks: Option<&'a Marks>,
        hull: Option<&Span>,
    ) -> Option<Self> {
        assert!(at < Timestamp::MAX, "a read under locks asks for kept pages");
        let scanner = Scanner::new(reader, hull);
        Some(KeptRows {
            reader,
            scanner,
            pages: reader.pages()?,
            view: View { at, marks },
            shares_cursor: hull.is_some(),
            last: None,
            row: Vec::new(),
            copies: Copies::default(),
        })
    }

    /// A member's page at a position, to reads at some timestamps.
    fn page_of(&mut self, member: Option<FamilyMember>, key: &[u8]) -> Option<&Arc<KeptPage>> {
        if !self.last.as_ref().is_some_and(|page| page.span.member() == member && page.span.encloses(key)) {
            self.last = self.find(member, key, PageCache::find);
        }
        self.last.as_ref()
    }

    fn find(
        &mut self,
        member: Option<FamilyMember>,
        key: &[u8],
        find: fn(&PageCache, Option<FamilyMember>, &[u8]) -> Option<Arc<KeptPage>>,
    ) -> Option<Arc<KeptPage>> {
        if !self.pages.is_in_use() {
            return None;
        }
        self.row.clear();
        version::push_row_prefix(&mut self.row, key);
        find(self.pages, member, &self.row)
    }

    /// `None` if no cached page knows the key; `Some(None)` if the row does not exist.
    pub fn get(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        self.page_of(page_owner(FamilyMember::of(key)), key)?;
        let value = self.last.as_ref().filter(|page| self.view.sees(page))?.get(key)?;
        Some(value.map(|value| self.copies.of(value)))
    }

    /// Like [`Scanner::scan`], but the page may be shorter. Returns the rows and the rest of the span.
    pub fn scan(&mut self, options: &ScanOptions<'_>) -> Result<(KeyValues, Option<Span>), StorageError> {
        assert!(options.at == self.view.at, "kept rows are read at one timestamp");
        let span = options.span;
        if span.is_empty() || options.limit_rows == 0 {
            return self.scanner.scan(options).map(|page| (page.rows, page.resume));
        }
        if options.reverse {
            return self.scan_backward(options);
        }
        let (view, pages, member) = (self.view, self.pages, page_owner(span.sole_member()));
        let (mut fills, mut is_older) = (pages.counts(options.limit_rows), false);
        if let Some(page) = self.page_of(member, span.start.as_bytes()) {
            let (part, end) = first_part(&page.rows, &page.span, options);
            is_older = !view.sees(page);
            if !is_older && page.is_current(&part) {
                pages.note_read(part.len());
                return Ok((page.rows.slice(part), rest_from(end, span)));
            }
            fills &= part.len() * REPLACING_PART >= page.rows.len();
            if fills && !is_older {
                let page = Arc::clone(page);
                self.last = None;
                if let Some((covered, rows)) = repair(self.reader, pages, page, options)? {
                    let (part, end) = first_part(&rows, &covered, options);
                    pages.note_read(part.len());
                    return Ok((rows.slice(part), rest_from(end, span)));
                }
            }
        } else {
            fills &= !self.shares_cursor;
        }
        let filling = fills.then(|| pages.begin(member, &version::versions_in(span))).flatten();
        // An older read replaces a page only by one that serves the present too.
        let read =
            self.read(options, filling, |rows, newer| pages.counts(rows) && !(is_older && newer > 0))?;
        pages.note_read(read.rows.len());
        Ok((read.rows, rest_from(read.end, span)))
    }

    fn scan_backward(
        &mut self,
        options: &ScanOptions<'_>,
    ) -> Result<(KeyValues, Option<Span>), StorageError> {
        let span = options.span;
        let member = page_owner(span.sole_member());
        let page =
            span.end.as_ref().and_then(|end| self.find(member, end.as_bytes(), PageCache::find_before));
        if let Some(page) = page.filter(|page| self.view.sees(page)) {
            let (part, start) = last_part(&page, options);
            if page.is_current(&part) {
                let rest = span.ending_at(Some(start));
                let rows = part.rev().map(|at| page.rows.get(at)).collect();
                return Ok((rows, (!rest.is_empty()).then_some(rest)));
            }
        }
        self.scanner.scan(options).map(|page| (page.rows, page.resume))
    }

    /// Brings the first page of a span into the cache, unless it is there.
    pub fn warm(&mut self, span: &Span) -> Result<Warmed, StorageError> {
        let member = page_owner(span.sole_member());
        if let Some(page) = self.find(member, span.start.as_bytes(), PageCache::find) {
            return Ok(Warmed::Passed(rest_from(page.span.end.clone(), span)));
        }
        let Some(filling) = self.pages.begin(member, &version::versions_in(span)) else {
            return Ok(Warmed::Refused);
        };
        let (limit_rows, limit_bytes) = (limits::SCAN_PAGE_ROWS, limits::SCAN_PAGE_BYTES);
        let View { at, marks } = self.view;
        let options = ScanOptions { span, at, reverse: false, limit_rows, limit_bytes, marks };
        let read = self.read(&options, Some(filling), |rows, _| rows > 0)?;
        let rest = rest_from(read.end, span);
        Ok(match (read.is_kept, read.rows.is_empty()) {
            (true, _) => Warmed::Kept(rest),
            (false, true) => Warmed::Passed(rest),
            (false, false) => Warmed::Refused,
        })
    }

    /// Reads a page from the engine. With a filling it is kept, if it `counts` and there is room. That is asked with
    /// its cost in rows, and the number of rows that have newer versions.
    fn read(
        &mut self,
        options: &ScanOptions<'_>,
        filling: Option<Filling<'_>>,
        counts: impl FnOnce(usize, usize) -> bool,
    ) -> Result<Read, StorageError> {
        let (mut span, member) = (options.span.clone(), page_owner(options.span.sole_member()));
        if let Some(next) = filling.as_ref().and_then(|filling| filling.next.as_ref())
            && span.encloses(next.span.start.as_bytes())
        {
            span.end = Some(next.span.start.clone());
        }
        let (options, versions) = (ScanOptions { span: &span, ..*options }, version::versions_in(&span));
        // A page to be kept needs a cursor that is younger than its filling.
        let mut page = match filling {
            Some(_) => Scanner::new(self.reader, None).collect(&options, versions)?,
            None => self.scanner.collect(&options, versions)?,
        };
        let lasting = page.take_lasting();
        let counts = counts(page.cost(), lasting.as_ref().map_or(usize::MAX, |(_, newer)| newer.len()));
        let lasting = filling.zip(lasting).filter(|_| counts);
        let held = lasting.as_ref().and_then(|(filling, _)| filling.room(page.bytes()));
        let lasting = lasting.filter(|_| held.is_some());
        let page = page.finish(held);
        let end = page.resume.map_or(span.end, |rest| Some(rest.start));
        let Some((filling, (since, newer))) = lasting else {
            return Ok(Read { rows: page.rows, end, is_kept: false });
        };
        // The caller treats these rows as the engine's: it reads further pages side by side, and keeps no columns yet.
        let rows = page.rows.without_derived();
        let span = Span::new(span.start, end.clone()).of_member(member);
        let kept = KeptPage::new(version::versions_in(&span), span, page.rows, since);
        newer.iter().for_each(|row| kept.mark(row.as_bytes()));
        Ok(Read { rows, end, is_kept: filling.keep(kept) })
    }
}

/// A page from the engine.
struct Read {
    rows: KeyValues,
    /// The key up to which the rows are complete.
    end: Option<Key>,
    is_kept: bool,
}

/// The outcome of [`KeptRows::warm`], with the rest of the span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Warmed {
    /// The cache has a new page.
    Kept(Option<Span>),
    /// It had the page, or the page has no rows.
    Passed(Option<Span>),
    /// It has no room, or the rows change too quickly.
    Refused,
}

fn rest_from(start: Option<Key>, span: &Span) -> Option<Span> {
    let start = start.filter(|start| span.end.as_ref().is_none_or(|end| start < end))?;
    Some(span.starting_at(start))
}

/// The rows of a cached page that lie in a span.
fn inside(rows: &KeyValues, span: &Span) -> Range<usize> {
    let end = span.end.as_ref().map_or(rows.len(), |end| rows.count_before(end.as_bytes()));
    rows.count_before(span.start.as_bytes())..end
}

/// The rows that a scan wants of a page with all rows of `covered`, and the key up to which they are complete.
fn first_part(page: &KeyValues, covered: &Span, options: &ScanOptions<'_>) -> (Range<usize>, Option<Key>) {
    let inside = inside(page, options.span);
    let mut rows = page.slice(inside.clone());
    rows.truncate(options.limit_rows);
    rows.truncate_bytes(options.limit_bytes);
    let end = match rows.last() {
        Some((last, _)) if rows.len() < inside.len() => Some(Key::copy_from(last).next()),
        _ => covered.end.clone(),
    };
    (inside.start..inside.start + rows.len(), end)
}

/// The rows of a cached page that a reverse scan wants, and the key from which they are complete.
fn last_part(page: &KeptPage, options: &ScanOptions<'_>) -> (Range<usize>, Key) {
    let inside = inside(&page.rows, options.span);
    let (mut first, mut bytes) = (inside.end, 0);
    while first > inside.start
        && inside.end - first < options.limit_rows
        && bytes < options.limit_bytes.max(1)
    {
        first -= 1;
        let (key, value) = page.rows.get(first);
        bytes += key.len() + value.len();
    }
    let start =
        if first > inside.start { Key::copy_from(page.rows.get(first).0) } else { page.span.start.clone() };
    (first..inside.end, start)
}
