//! Snapshot reads through the [`PageCache`].
//!
//! Locking reads bypass the cache: they must see their transaction's hidden versions, and need each row's timestamp.

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{KeptPage, PageCache, Reader, StorageError};
use meridian_types::{Key, KeyValues, Span, Timestamp};

use crate::scan::{ScanOptions, Scanner};

/// A reader of cached pages at one timestamp.
pub struct KeptRows<'a> {
    reader: &'a dyn Reader,
    scanner: Scanner<'a, dyn Reader + 'a>,
    pages: &'a PageCache,
    at: Timestamp,
    /// The page used last. The keys of one request are usually close together.
    last: Option<Arc<KeptPage>>,
    row: Vec<u8>,
}

impl<'a> KeptRows<'a> {
    /// `None` where the reader keeps no pages. Scans inside `hull` share a cursor.
    pub fn new(reader: &'a dyn Reader, at: Timestamp, hull: Option<&Span>) -> Option<Self> {
        assert!(at < Timestamp::MAX, "a read under locks asks for kept pages");
        let scanner = Scanner::new(reader, hull);
        Some(KeptRows { reader, scanner, pages: reader.pages()?, at, last: None, row: Vec::new() })
    }

    fn page_of(&mut self, key: &[u8]) -> Option<&KeptPage> {
        if !self.last.as_ref().is_some_and(|page| page.span.contains(key)) {
            if !self.pages.is_in_use() {
                return None;
            }
            self.row.clear();
            version::push_row_prefix(&mut self.row, key);
            self.last = self.pages.find(&self.row, self.at);
        }
        self.last.as_deref()
    }

    /// `None` if no cached page covers the key; `Some(None)` if the row does not exist.
    pub fn get(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let rows = &self.page_of(key)?.rows;
        let at = rows.count_before(key);
        let found = (at < rows.len()).then(|| rows.get(at)).filter(|(found, _)| *found == key);
        // Copy the value, so that the caller does not keep the whole page alive.
        Some(found.map(|(_, value)| Bytes::copy_from_slice(value)))
    }

    /// Like [`Scanner::scan`], but the page may be shorter. Returns the rows and the rest of the span.
    pub fn scan(&mut self, options: &ScanOptions<'_>) -> Result<(KeyValues, Option<Span>), StorageError> {
        assert!(options.at == self.at, "kept rows are read at one timestamp");
        let span = options.span;
        if options.reverse || span.is_empty() || options.limit_rows == 0 {
            return self.scanner.scan(options).map(|page| (page.rows, page.resume));
        }
        let (rows, end) = match self.page_of(span.start.as_bytes()) {
            Some(page) => part_of(page, options),
            None => self.read(options)?,
        };
        self.pages.note_read(rows.len());
        Ok((rows, end.map(|end| Span::new(end, span.end.clone())).filter(|rest| !rest.is_empty())))
    }

    /// Reads a page from the engine, and caches it if the cache admits it. Returns its rows and its end key.
    fn read(&mut self, options: &ScanOptions<'_>) -> Result<(KeyValues, Option<Key>), StorageError> {
        let mut versions = version::versions_in(options.span);
        let mut span = options.span.clone();
        let filling =
            if self.pages.counts(options.limit_rows) { self.pages.begin(&versions.start) } else { None };
        if let Some(next) = filling.as_ref().and_then(|filling| filling.next.as_ref())
            && span.contains(next.span.start.as_bytes())
        {
            (span.end, versions.end) = (Some(next.span.start.clone()), Some(next.versions.start.clone()));
        }
        let options = ScanOptions { span: &span, ..*options };
        // A page to be kept needs a cursor that is younger than its filling.
        let page = match filling {
            Some(_) => Scanner::new(self.reader, None).collect(&options, versions)?,
            None => self.scanner.collect(&options, versions)?,
        };
        let counts = self.pages.counts(page.len());
        let lasting = filling.zip(page.lasts_since()).filter(|_| counts);
        let held = lasting.as_ref().and_then(|(filling, _)| filling.room(page.bytes()));
        let lasting = lasting.filter(|_| held.is_some());
        let page = page.finish(held);
        let end = page.resume.map_or(span.end, |rest| Some(rest.start));
        if counts {
            let span = Span::new(span.start, end.clone());
            let versions = version::versions_in(&span);
            self.pages.note_scanned(versions.clone());
            if let Some((filling, since)) = lasting {
                filling.keep(KeptPage { versions, span, rows: page.rows.clone(), since });
            }
        }
        Ok((page.rows, end))
    }
}

/// The rows of a cached page that a scan wants, and the key up to which they are complete.
fn part_of(page: &KeptPage, options: &ScanOptions<'_>) -> (KeyValues, Option<Key>) {
    let span = options.span;
    let from = page.rows.slice(page.rows.count_before(span.start.as_bytes())..page.rows.len());
    let inside = span.end.as_ref().map_or(from.len(), |end| from.count_before(end.as_bytes()));
    let mut rows = from;
    rows.truncate(inside.min(options.limit_rows));
    rows.truncate_bytes(options.limit_bytes);
    let end = match rows.last() {
        Some((last, _)) if rows.len() < inside => Some(Key::copy_from(last).next()),
        _ => page.span.end.clone(),
    };
    (rows, end)
}
