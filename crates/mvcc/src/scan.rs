//! Scans of a span at one timestamp, in pages.

use meridian_keys::version;
use meridian_storage::{Cursor, Entry, Family, Narrowed, Reader, Since, StorageError};
use meridian_tuning::tunable;
use meridian_types::{HeldBytes, Key, KeyValues, Span, Timestamp, limits};

use crate::dead_rows::{Runs, stretches};
use crate::member::{MemberFilter, SKIPS_MAX};
use crate::{Marks, STEPS_BEFORE_SEEK, corrupt, is_shown, shown_since, split, split_stored, value_of};

tunable! {
    /// A page of user data ends after this many rows that the read does not see, so that no read holds its thread for long.
    /// System spans are exempt: their locking readers may count on a single page.
    const UNSEEN_ROWS_MAX: usize = 10_000, small = 2;

    /// A page is not kept if more of its rows have versions that its read does not see.
    const NEWER_MAX: usize = limits::SCAN_PAGE_ROWS / 8, small = 1;
}

/// What to scan.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions<'a> {
    /// The user keys.
    pub span: &'a Span,
    /// The timestamp of the read.
    pub at: Timestamp,
    /// Descending order of keys.
    pub reverse: bool,
    /// At most this many rows.
    pub limit_rows: usize,
    /// Stop once this many bytes of keys and values are collected; at least one row is returned.
    pub limit_bytes: usize,
    /// Which versions are hidden; `None` where none is.
    pub marks: Option<&'a Marks>,
}

/// Rows of a scan, in its order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    pub rows: KeyValues,
    /// What is left of the span, `None` when the scan is complete. May hold no rows.
    pub resume: Option<Span>,
    /// The time of the latest write or deletion that the scan saw.
    pub newest: Timestamp,
}

impl Page {
    fn empty(resume: Option<Span>) -> Page {
        Page { rows: KeyValues::default(), resume, newest: Timestamp::ZERO }
    }
}

/// Reads one page of the rows that a read at `options.at` sees.
pub fn scan<R: Reader + ?Sized>(reader: &R, options: &ScanOptions<'_>) -> Result<Page, StorageError> {
    Scanner::new(reader, None).scan(options)
}

/// Scans that can share one cursor. Opening a cursor costs more than reading a short span.
pub struct Scanner<'a, R: ?Sized> {
    reader: &'a R,
    /// The versions of all spans to be scanned, if the cursor is shared.
    hull: Option<Span>,
    shared: Option<Box<dyn Cursor + 'a>>,
}

impl<'a, R: Reader + ?Sized> Scanner<'a, R> {
    /// Scans inside `hull` share a cursor.
    pub fn new(reader: &'a R, hull: Option<&Span>) -> Self {
        Scanner { reader, hull: hull.map(version::versions_in), shared: None }
    }

    /// As [`scan`].
    pub fn scan(&mut self, options: &ScanOptions<'_>) -> Result<Page, StorageError> {
        if options.span.is_empty() {
            return Ok(Page::empty(None));
        }
        if options.limit_rows == 0 {
            return Ok(Page::empty(Some(options.span.clone())));
        }
        Ok(self.collect(options, version::versions_in(options.span))?.finish(None))
    }

    /// Collects one page from `versions`, which are those of the span in `options`.
    pub(crate) fn collect<'o>(
        &mut self,
        options: &'o ScanOptions<'o>,
        versions: Span,
    ) -> Result<PageBuilder<'o>, StorageError> {
        let reader = self.reader;
        let mut page = PageBuilder::new(options, Runs::new(reader.gaps()));
        let (member, mut filter) =
            (options.span.sole_member(), MemberFilter::new(options.span.member(), SKIPS_MAX.get()));
        for stretch in stretches(reader.gaps(), member, versions, options.at, options.reverse) {
            let span = &stretch.versions;
            // A cursor must end at a gap: after a vacuum, the engine would step over its own deletion markers there.
            match self.hull.as_ref().filter(|hull| stretch.gap.is_none() && hull.contains_span(span)) {
                _ if span.is_empty() => {}
                Some(hull) => {
                    let cursor = self.shared.get_or_insert_with(|| reader.cursor(Family::Data, hull));
                    filter
                        .read(&mut Narrowed::new(&mut **cursor, span), |cursor| visit(cursor, &mut page))?;
                }
                None => {
                    filter.read(&mut *reader.cursor(Family::Data, span), |cursor| visit(cursor, &mut page))?
                }
            }
            if let Some(unread) = filter.stopped_at.take().filter(|_| !page.is_full()) {
                SKIPS_MAX.note_crossing();
                (page.unread, page.full) = (Some(unread), true);
            }
            let Some((gap, deleted)) = stretch.gap.filter(|_| !page.is_full()) else { break };
            page.newest = page.newest.max(deleted);
            page.runs.pass_gap(&gap);
        }
        page.skips = filter.skips;
        page.runs.survey(reader, member, options.at, options.marks)?;
        Ok(page)
    }
}

/// Adds the rows under a cursor to a page, until it is full.
pub(crate) fn visit(cursor: &mut dyn Cursor, page: &mut PageBuilder<'_>) -> Result<(), StorageError> {
    if page.options.reverse { backward(cursor, page) } else { forward(cursor, page) }
}

/// Visits rows in ascending order. The cursor moves from version to version, and looks at each key once.
fn forward(cursor: &mut dyn Cursor, page: &mut PageBuilder<'_>) -> Result<(), StorageError> {
    let ScanOptions { at, marks, .. } = *page.options;
    let mut row = Vec::new();
    // `is_read`: the row's visible version was found. `steps`: cursor moves since then, or since the row began.
    let (mut is_read, mut steps) = (false, 0);
    let mut entry = entry_if(cursor.first()?, cursor);
    while let Some((key, stored)) = entry {
        let (prefix, commit) = version::split(key).map_err(|e| corrupt(key, &e.to_string()))?;
        if prefix != row {
            if !page.enters(prefix)? {
                return Ok(());
            }
            row.clear();
            row.extend_from_slice(prefix);
            (is_read, steps) = (false, 0);
        }
        let mut is_hidden = false;
        if !is_read && commit <= at {
            let (mark, value) = split_stored(stored, &row)?;
            is_hidden = !is_shown(mark, at, marks);
            if !is_hidden {
                page.newest = page.newest.max(shown_since(mark, commit, marks).unwrap_or(commit));
                page.has_marks |= mark.is_some();
                if let Some(value) = value {
                    page.push(&row, value).map_err(|what| corrupt(key, &what))?;
                    if page.is_full() {
                        return Ok(());
                    }
                } else {
                    page.runs.pass_row(&row);
                }
                (is_read, steps) = (true, 0);
            }
        }
        if !is_read && steps == 0 {
            page.note_newer(&row)?;
        }
        // Always step over a hidden version: a seek to `at` would not get past it.
        entry = match (is_hidden || !STEPS_BEFORE_SEEK.is_reached_by(steps), is_read) {
            (true, _) => cursor.next_entry()?,
            (false, false) => entry_if(seek_version(cursor, &mut row, at)?, cursor),
            (false, true) => {
                version::make_row_end(&mut row);
                entry_if(cursor.seek(&row)?, cursor)
            }
        };
        steps += 1;
    }
    Ok(())
}

fn entry_if(is_on_key: bool, cursor: &dyn Cursor) -> Option<Entry<'_>> {
    is_on_key.then(|| (cursor.key(), cursor.value()))
}

/// Visits rows in descending order. Each iteration starts on a row's oldest version and moves to newer ones. The last
/// visible version at or below `at` is the result.
fn backward(cursor: &mut dyn Cursor, page: &mut PageBuilder<'_>) -> Result<(), StorageError> {
    let at = page.options.at;
    let mut row = Vec::new();
    let mut visible = Vec::new();
    let mut more = cursor.last()?;
    while more {
        let (prefix, mut commit) = split(cursor)?;
        if !page.enters(prefix)? {
            return Ok(());
        }
        row.clear();
        row.extend_from_slice(prefix);
        let mut found = false;
        let existed = commit <= at;
        let mut in_row = true;
        let mut steps = 0;
        while in_row && commit <= at {
            if is_visible(cursor, page.options)? {
                page.newest = page.newest.max(seen_since(cursor, page.options)?);
                found = take_visible(cursor, &mut visible)?;
            }
            if STEPS_BEFORE_SEEK.is_reached_by(steps) {
                more = seek_version(cursor, &mut row, at)?;
                assert!(more && cursor.key().starts_with(&row), "a version that was there is gone");
                // The newest ones may be hidden.
                while in_row && !is_visible(cursor, page.options)? {
                    in_row = cursor.next()? && cursor.key().starts_with(&row);
                }
                if in_row {
                    page.newest = page.newest.max(seen_since(cursor, page.options)?);
                }
                found = in_row && take_visible(cursor, &mut visible)?;
                if !in_row {
                    more = cursor.seek_before(&row)?;
                }
                break;
            }
            steps += 1;
            more = cursor.prev()?;
            in_row = more && cursor.key().starts_with(&row);
            if in_row {
                commit = split(cursor)?.1;
            }
        }
        if found {
            page.push(&row, &visible).map_err(|what| corrupt(cursor.key(), &what))?;
            if page.is_full() {
                return Ok(());
            }
        } else if existed {
            page.runs.pass_row(&row);
        }
        if in_row {
            more = skip_backward(cursor, &row)?;
        }
    }
    Ok(())
}

/// True unless a mark hides the version under the cursor, which must be at or below `at`.
fn is_visible(cursor: &dyn Cursor, options: &ScanOptions<'_>) -> Result<bool, StorageError> {
    match options.marks {
        None => Ok(true),
        marks => Ok(is_shown(split_stored(cursor.value(), cursor.key())?.0, options.at, marks)),
    }
}

/// When the visible version under the cursor became visible.
fn seen_since(cursor: &dyn Cursor, options: &ScanOptions<'_>) -> Result<Timestamp, StorageError> {
    let commit = split(cursor)?.1;
    match options.marks {
        None => Ok(commit),
        marks => {
            let mark = split_stored(cursor.value(), cursor.key())?.0;
            Ok(shown_since(mark, commit, marks).unwrap_or(commit))
        }
    }
}

/// Copies the value under the cursor; false where it is a tombstone.
fn take_visible(cursor: &dyn Cursor, visible: &mut Vec<u8>) -> Result<bool, StorageError> {
    visible.clear();
    let value = value_of(cursor)?;
    visible.extend_from_slice(value.unwrap_or_default());
    Ok(value.is_some())
}

/// Seeks to the newest version of `row` at or below `at`.
fn seek_version(cursor: &mut dyn Cursor, row: &mut Vec<u8>, at: Timestamp) -> Result<bool, StorageError> {
    let len = row.len();
    version::push_timestamp(row, at);
    let more = cursor.seek(row);
    row.truncate(len);
    more
}

/// Moves from a version of `row` to the oldest version of the row before.
fn skip_backward(cursor: &mut dyn Cursor, row: &[u8]) -> Result<bool, StorageError> {
    for _ in 0..STEPS_BEFORE_SEEK.get() {
        if !cursor.prev()? {
            return Ok(false);
        }
        if !cursor.key().starts_with(row) {
            return Ok(true);
        }
    }
    cursor.seek_before(row)
}

/// After this many rows, the builder expects a full page and reserves its memory at once.
const ROWS_BEFORE_ROOM: usize = 256;

/// Collects rows.
pub(crate) struct PageBuilder<'a> {
    options: &'a ScanOptions<'a>,
    keys: Vec<u8>,
    values: Vec<u8>,
    /// Where each row's key and value end.
    ends: Vec<(usize, usize)>,
    full: bool,
    newest: Timestamp,
    /// The rows in which the forward scan skipped a version that a later read might see. `None` if they are too many.
    newer: Option<Vec<Key>>,
    /// The forward scan saw a version that has a mark.
    has_marks: bool,
    /// Rows that the scan has met, seen or not.
    met: usize,
    /// How often it has moved over the keys of other members.
    skips: usize,
    /// The first row that was not read, if the page ended after too many unseen ones or skips.
    unread: Option<Key>,
    runs: Runs,
}

impl<'a> PageBuilder<'a> {
    pub(crate) fn new(options: &'a ScanOptions<'a>, runs: Runs) -> Self {
        let (keys, values, ends, newest) = (Vec::new(), Vec::new(), Vec::new(), Timestamp::ZERO);
        PageBuilder {
            options,
            keys,
            values,
            ends,
            full: false,
            newest,
            newer: Some(Vec::new()),
            has_marks: false,
            met: 0,
            skips: 0,
            unread: None,
            runs,
        }
    }

    /// Counts the next row. False if the page ends before it.
    #[inline]
    fn enters(&mut self, row: &[u8]) -> Result<bool, StorageError> {
        if self.met - self.len() == UNSEEN_ROWS_MAX.get() && meridian_keys::user_span().contains(row) {
            UNSEEN_ROWS_MAX.note_crossing();
            self.unread = Some(version::user_key(row).map_err(|e| corrupt(row, &e.to_string()))?);
            self.full = true;
        }
        self.met += 1;
        Ok(!self.full)
    }

    #[cold]
    fn note_newer(&mut self, row: &[u8]) -> Result<(), StorageError> {
        match &mut self.newer {
            Some(newer) if !NEWER_MAX.is_reached_by(newer.len()) => {
                newer.push(version::user_key(row).map_err(|e| corrupt(row, &e.to_string()))?);
            }
            _ => self.newer = None,
        }
        Ok(())
    }

    #[inline]
    fn push(&mut self, row: &[u8], value: &[u8]) -> Result<(), String> {
        self.runs.close();
        version::push_user_key(&mut self.keys, row).map_err(|e| e.to_string())?;
        self.values.extend_from_slice(value);
        self.ends.push((self.keys.len(), self.values.len()));
        self.full = self.len() >= self.options.limit_rows || self.bytes() >= self.options.limit_bytes;
        if self.len() == ROWS_BEFORE_ROOM && !self.full {
            let by_bytes = self.options.limit_bytes / self.bytes().max(1);
            let times = by_bytes.min(self.options.limit_rows.min(limits::SCAN_PAGE_ROWS) / ROWS_BEFORE_ROOM);
            self.keys.reserve_exact(times * self.keys.len());
            self.values.reserve_exact(times * self.values.len());
            self.ends.reserve_exact(times * self.ends.len());
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.full
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The work that a cached copy would save, in rows. A page without rows cannot be cached.
    pub(crate) fn cost(&self) -> usize {
        if self.ends.is_empty() { 0 } else { self.len() + self.skips }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.keys.len() + self.values.len()
    }

    /// The times from which reads see this page until the next write, and the rows that have newer versions
    /// already. `None` if those are too many.
    pub(crate) fn take_lasting(&mut self) -> Option<(Since, Vec<Key>)> {
        // A read without marks knows only that marked versions are visible at its own timestamp.
        let is_unknown = self.has_marks && self.options.marks.is_none();
        let shown = if is_unknown { self.options.at } else { self.newest };
        Some((Since { written: self.newest, shown }, self.newer.take()?))
    }

    /// Builds the page. `held` accounts for its memory if it goes into the page cache.
    pub(crate) fn finish(self, held: Option<HeldBytes>) -> Page {
        let rows = match held {
            Some(held) => KeyValues::kept((self.keys, self.values), self.ends, held),
            None => KeyValues::new(self.keys, self.values, self.ends),
        };
        let span = self.options.span;
        let last = || rows.last().filter(|_| self.full).map(|(last, _)| Key::copy_from(last));
        let resume = if self.options.reverse {
            let end = self.unread.map(|unread| unread.next()).or_else(last);
            end.map(|end| span.ending_at(Some(end)))
        } else {
            let start = self.unread.or_else(|| Some(last()?.next()));
            start.map(|start| span.starting_at(start))
        };
        Page { rows, resume: resume.filter(|rest| !rest.is_empty()), newest: self.newest }
    }
}
