//! Scans of an index: by whole keys, or by ranges page after page.

use std::sync::Arc;

use bytes::Bytes;
use meridian_catalog::{Direction, IndexDesc, IndexId};
use meridian_datum::{Batch, Datum, Result, SqlError};
use meridian_kv_api::{LockWait, Locking, ReadLock, ScanRequest};
use meridian_plan::physical::Scan;
use meridian_tuning::tunable;
use meridian_types::{Key, KeyValues, Span};

use super::buckets::Merged;
use super::filter::{keep, limit_value};
use super::kept_rows::passing_kept;
use super::locks::{UnwrittenLocks, lock_between, lock_found};
use super::partial::Partial;
use super::points::{PointReader, by_value};
use super::read_ahead::{self, BytesRead, Page, ReadAhead, Work};
use super::short_spans::{SHORT_ROWS, ShortSpans};
use super::{BATCH_ROWS, JoinFilter, Next, Operator, PAGE_ROWS};
use crate::context::Ctx;
use crate::fragment::RowsAlong;
use crate::large::{self, Unread};
use crate::table::{Decoded, Homes, IndexReader, IndexWriter, KeySpans, Prefix, evaluate_spans, push_datum};

tunable! {
    /// A batch of partitioned DML locks fewer rows than this one by one.
    const DENSE_ROWS_MIN: usize = 64, eager = 1;
}

pub(super) struct ScanOp<'a> {
    ctx: Ctx<'a>,
    scan: &'a Scan,
    reader: IndexReader,
    locking: Locking,
    /// Ranges are read without locks, and only the rows that pass the filter are then locked.
    locks_matches: bool,
    unwritten: UnwrittenLocks,
    /// Locks primary rows of a covering secondary scan.
    primary: Option<RowLocker>,
    state: State,
    points: PointReader,
    /// Rows left until the LIMIT; `u64::MAX` if there is none.
    wanted: u64,
    /// Key filters from hash joins above. The first `joins_applied` of them have already narrowed the spans.
    joins: Vec<JoinFilter>,
    joins_applied: usize,
    /// A partial aggregate to apply to each page.
    partial: Option<Arc<Partial>>,
    /// Counts the bytes read, under EXPLAIN ANALYZE.
    bytes: Option<Arc<BytesRead>>,
    /// Rows that have passed the filter, and whose large values are not read yet.
    unread: Option<Unread>,
}

enum State {
    New,
    Points(std::vec::IntoIter<Key>),
    /// Unique values of a regional index, each with the keys that it may have.
    Places(std::vec::IntoIter<Vec<Key>>),
    /// A stack of the spans still to read, and the number of pages read so far.
    Ranges(Vec<Span>, usize),
    Ahead(ReadAhead),
    /// A scan that merges the spans of all buckets or regions.
    Merged(Merged, usize),
    /// Many spans with few rows each, and the number of pages read so far.
    Short(ShortSpans, usize),
    Done,
}

/// Rows that are not decoded yet.
enum Stored {
    /// The result of reads by key.
    Found(Vec<(Key, Bytes)>),
    /// A page of a span.
    Page(KeyValues),
}

/// Finds and locks the primary row behind a secondary entry.
struct RowLocker {
    key_columns: IndexReader,
    writer: IndexWriter,
}

pub(crate) fn index_of(table: &meridian_catalog::TableDesc, id: IndexId) -> Result<&IndexDesc> {
    table.index(id).ok_or_else(|| SqlError::internal("a plan names an index that its table lacks"))
}

impl<'a> ScanOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, scan: &'a Scan) -> Result<Self> {
        let index = index_of(&scan.table, scan.index)?;
        let catalog = &ctx.stmt.catalog;
        let reader = IndexReader::new(catalog, &scan.table, index, &scan.columns)?.with_stand_ins();
        let primary = if scan.for_update && scan.index != IndexId::PRIMARY {
            Some(RowLocker {
                key_columns: IndexReader::new(catalog, &scan.table, index, &scan.table.locator_ordinals())?,
                writer: IndexWriter::new(catalog, &scan.table, &scan.table.primary)?,
            })
        } else {
            None
        };
        let wait = ctx
            .stmt
            .window_of(scan)
            .filter(|_| scan.for_update)
            .map_or(scan.locking.wait, |window| window.wait);
        let locking = Locking { wait, ..scan.locking };
        let locks_matches = scan.for_update && locking.lock != ReadLock::None;
        let (state, wanted) = (State::New, u64::MAX);
        let (joins, bytes) = (Vec::new(), ctx.stmt.stats.as_ref().map(|_| Arc::default()));
        Ok(ScanOp {
            ctx,
            points: PointReader::new(),
            scan,
            reader,
            locking,
            locks_matches,
            unwritten: UnwrittenLocks::default(),
            primary,
            state,
            wanted,
            joins,
            joins_applied: 0,
            partial: None,
            unread: None,
            bytes,
        })
    }

    /// A scan that only finds index entries. An operator above reads and locks their rows.
    pub(super) fn entries(ctx: Ctx<'a>, scan: &'a Scan) -> Result<Self> {
        let scan = Self::new(ctx, scan)?;
        Ok(ScanOp { locking: scan.locking.to_find(), locks_matches: false, primary: None, ..scan })
    }

    async fn start(&mut self) -> Result<()> {
        self.ctx.stmt.note_scan(self.scan, 1, 0);
        self.wanted = limit_value(self.ctx, self.scan.limit.as_ref()).await?.unwrap_or(u64::MAX);
        let index = index_of(&self.scan.table, self.scan.index)?;
        let spans = match self.ctx.stmt.distribution.assignment().and_then(|task| task.spans(self.scan)) {
            Some(spans) => spans,
            None => evaluate_spans(self.ctx, self.scan).await?,
        };
        let prefix = Prefix::of(&self.ctx.stmt.catalog, &self.scan.table, index)?;
        let spans = match self.ctx.stmt.window_of(self.scan) {
            Some(window) => window.narrow(spans, prefix.member()),
            None => spans,
        };
        let is_spread = prefix.is_regional() && spans_regions(&spans)?;
        let is_limited = self.wanted != u64::MAX || self.scan.likely.is_some();
        // A long scan is better served by fragments, which ask the regions side by side too.
        let is_long = !is_limited
            && read_ahead::REMOTE_ROWS_MIN.is_reached_by(self.scan.read)
            && self.ctx.stmt.planned.is_read_only;
        let is_merged =
            (self.scan.ordered && prefix.buckets() > 0) || (is_spread && (self.scan.ordered || !is_long));
        // One range of the plan becomes a span for each bucket or region.
        if matches!(&spans, KeySpans::Ranges(spans) if is_merged || spans.len() > 1) {
            self.ctx.stmt.txn.expect_several_reads().map_err(crate::sql_error)?;
        }
        self.state = match spans {
            KeySpans::Ranges(spans) if is_merged => {
                let merged = Merged::new(prefix, &self.homes(), &spans, self.scan.reverse)?;
                State::Merged(
                    if is_limited && !self.scan.ordered { merged.at_home_first() } else { merged },
                    0,
                )
            }
            KeySpans::Points(keys) if prefix.is_regional() => {
                State::Places(by_value(&prefix, keys, self.scan.reverse)?.into_iter())
            }
            KeySpans::Points(mut keys) => {
                if is_merged {
                    let columns = |key: &Key| prefix.behind_bucket(key.as_bytes()).map(<[u8]>::to_vec);
                    let mut sorted: Vec<(Vec<u8>, Key)> =
                        keys.into_iter().map(|key| Ok((columns(&key)?, key))).collect::<Result<_>>()?;
                    sorted.sort_unstable();
                    keys = sorted.into_iter().map(|(_, key)| key).collect();
                }
                if self.scan.reverse {
                    keys.reverse();
                }
                State::Points(keys.into_iter())
            }
            KeySpans::Ranges(spans) if self.are_short(spans.len()) && prefix.buckets() == 0 => {
                let wanted = self.scan.likely.unwrap_or(usize::try_from(self.wanted).unwrap_or(usize::MAX));
                State::Short(ShortSpans::new(spans, self.scan.reverse, wanted), 0)
            }
            KeySpans::Ranges(mut spans) => {
                if !is_limited && self.locking.lock == ReadLock::None && !self.scan.for_update {
                    read_ahead::close_abroad(self.ctx.stmt, &spans, self.locking).await?;
                }
                if !self.scan.reverse {
                    spans.reverse();
                }
                State::Ranges(spans, 0)
            }
        };
        Ok(())
    }

    fn homes(&self) -> Homes<'a> {
        if self.scan.table.row_region.is_some() {
            Homes::of(self.ctx.stmt, &self.scan.table)
        } else {
            Homes::NONE
        }
    }

    /// `true` if so many spans are better read together. A read that locks must not run ahead of a LIMIT.
    fn are_short(&self, spans: usize) -> bool {
        spans > 1
            && !SHORT_ROWS.is_exceeded_by(self.scan.read / spans as f64)
            && (self.locks_matches || self.locking.lock == ReadLock::None)
    }

    /// The rows to ask for after so many pages. Each page that was not enough is followed by a longer one.
    fn page_rows(&self, pages: usize) -> usize {
        let grown = |rows: usize| rows.saturating_mul(1 << (2 * pages).min(12));
        let drops = self.locking.wait == LockWait::SkipLocked || self.scan.filter.is_some();
        let limit = match self.scan.likely {
            Some(rows) => grown(rows.max(16)),
            None if drops => grown(page_limit(self.wanted, true)),
            None => page_limit(self.wanted, false),
        };
        PAGE_ROWS.cap(limit).min(self.reader.page_rows())
    }

    /// Reads the next encoded rows and counts them in the statistics. `None` at the end.
    async fn page(&mut self) -> Result<Option<Stored>> {
        let page = self.read_page().await?;
        match &page {
            Some(Stored::Found(rows)) => self.ctx.stmt.note_scan(self.scan, 0, rows.len()),
            Some(Stored::Page(rows)) => {
                self.ctx.stmt.note_scan(self.scan, 0, rows.len());
                self.bytes.iter().for_each(|bytes| bytes.add(rows));
            }
            None => {}
        }
        Ok(page)
    }

    async fn read_page(&mut self) -> Result<Option<Stored>> {
        let stmt = self.ctx.stmt;
        stmt.read_nearby(&self.scan.table, self.scan.index);
        let locking = if self.locks_matches { self.locking.to_find() } else { self.locking };
        let limit = match self.state {
            State::Ranges(_, pages) | State::Short(_, pages) | State::Merged(_, pages) => {
                self.page_rows(pages)
            }
            _ => 0,
        };
        let homes = if matches!(self.state, State::Places(_)) { self.homes() } else { Homes::NONE };
        match &mut self.state {
            State::New | State::Ahead(_) | State::Done => Ok(None),
            State::Points(keys) => {
                let chunk: Vec<Key> =
                    keys.by_ref().take(self.points.at_once().min(self.reader.page_rows())).collect();
                if chunk.is_empty() {
                    return Ok(None);
                }
                if keys.len() > 0 {
                    stmt.txn.expect_several_reads().map_err(crate::sql_error)?;
                }
                let values = self.points.look_up(stmt, &chunk, self.locking).await?;
                let found = chunk.into_iter().zip(values).filter_map(|(k, v)| Some((k, v?)));
                Ok(Some(Stored::Found(found.collect())))
            }
            State::Places(places) => {
                let chunk: Vec<Vec<Key>> =
                    places.by_ref().take(self.points.at_once().min(self.reader.page_rows())).collect();
                if chunk.is_empty() {
                    return Ok(None);
                }
                if places.len() > 0 {
                    stmt.txn.expect_several_reads().map_err(crate::sql_error)?;
                }
                let hits = self.points.find(stmt, &homes, &chunk, self.locking).await?;
                Ok(Some(Stored::Found(hits.into_iter().flatten().collect())))
            }
            State::Merged(merged, pages) => {
                *pages += 1;
                Ok(merged
                    .page(stmt, &*stmt.txn, limit, stmt.rows().locking(locking))
                    .await?
                    .map(Stored::Page))
            }
            State::Short(spans, pages) => {
                *pages += 1;
                Ok(spans.page(stmt, limit, locking).await?.map(Stored::Page))
            }
            State::Ranges(spans, pages) => {
                *pages += 1;
                let Some(span) = spans.pop() else { return Ok(None) };
                let request = ScanRequest { span, reverse: self.scan.reverse, limit, locking };
                let page = stmt.wait(stmt.rows().scan(request)).await?;
                spans.extend(page.resume);
                Ok(Some(Stored::Page(page.rows)))
            }
        }
    }

    /// Narrows the spans to the key range of each new join filter on the index's first column.
    fn narrow_spans(&mut self) -> Result<()> {
        let State::Ranges(spans, _) = &mut self.state else { return Ok(()) };
        for join in &self.joins[std::mem::replace(&mut self.joins_applied, self.joins.len())..] {
            let (table, index) = (&self.scan.table, index_of(&self.scan.table, self.scan.index)?);
            let first = &index.columns[0];
            if join.range().is_empty() {
                spans.clear();
            } else if table.ordinal(first.column) == self.scan.columns[join.column]
                && join.has_range()
                && first.direction == Direction::Ascending
                && index.buckets == 0
                && !table.is_regional(index)
            {
                let prefix = Prefix::of(&self.ctx.stmt.catalog, table, index)?;
                let key = |value: &i64| {
                    let mut key = prefix.start();
                    push_datum(&mut key, &Datum::Int(*value), first.direction);
                    key.finish()
                };
                let between = Span::new(key(join.range().start()), key(join.range().end()).prefix_end());
                *spans = spans
                    .iter()
                    .map(|span| span.intersect(&between))
                    .filter(|span| !span.is_empty())
                    .collect();
            }
        }
        Ok(())
    }

    /// Hands the rest of a long scan to other threads, or to the nodes that have the rows.
    fn read_ahead(&mut self) {
        let State::Ranges(spans, pages) = &mut self.state else { return };
        let is_whole = self.wanted == u64::MAX && self.scan.likely.is_none();
        let is_due = *pages <= read_ahead::OWN_PAGES.get() && read_ahead::OWN_PAGES.is_reached_by(*pages);
        let is_long =
            is_due || (*pages == 0 && is_whole && read_ahead::REMOTE_ROWS_MIN.is_reached_by(self.scan.read));
        if self.locking.lock != ReadLock::None || self.primary.is_some() || self.locks_matches {
            return;
        }
        // An estimate may be wrong, and then each page from another region would cost a round trip.
        let is_abroad = is_whole && self.scan.ships && read_ahead::has_abroad(self.ctx.stmt, spans);
        if !is_long && !is_abroad {
            return;
        }
        // A scan that may stop early runs remotely only if it has a filter, which saves network traffic.
        let is_remote = self.scan.ships
            && (is_whole || self.scan.filter.is_some())
            && read_ahead::has_remote(self.ctx.stmt, spans);
        if is_abroad || is_remote || (is_whole && is_due && !spans.is_empty()) {
            let work = Work {
                columns: &self.reader,
                joins: &self.joins,
                partial: &self.partial,
                bytes: &self.bytes,
            };
            if let Some(ahead) = ReadAhead::begin(self.ctx, self.scan, work, spans) {
                self.state = State::Ahead(ahead);
            }
        }
    }

    /// Truncates the batch to the rest of the LIMIT.
    fn apply_limit(&mut self, mut batch: Batch) -> Batch {
        if self.wanted != u64::MAX {
            batch.truncate(batch.len().min(usize::try_from(self.wanted).unwrap_or(usize::MAX)));
            self.wanted -= batch.len() as u64;
        }
        batch
    }

    /// Keeps filtered rows that have stand-ins, to hand them on as their values are read.
    fn keep_unread(&mut self, batch: Batch) {
        let (batch, address) = (self.apply_limit(batch), large::address(self.scan));
        self.unread = Some(Unread::of(self.ctx.stmt, address, batch, self.reader.types(), self.locking));
    }

    /// Decodes and filters a page. Returns the passing rows and their primary keys.
    async fn matching(&self, rows: &KeyValues) -> Result<(Batch, Vec<Key>)> {
        let mut batch = self.reader.batch(rows.len().min(4 * BATCH_ROWS.get()));
        let mut places = Vec::with_capacity(rows.len());
        for (place, (key, value)) in rows.iter().enumerate() {
            if self.reader.read(key, value, &mut batch)? == Decoded::Row {
                places.push(place);
            }
        }
        let mut kept =
            large::passing(self.ctx, self.scan.filter.as_ref(), &batch, self.locking.to_find()).await?;
        if self.locking.wait != LockWait::SkipLocked {
            kept.truncate(usize::try_from(self.wanted).unwrap_or(usize::MAX));
        }
        let mut keys = Vec::with_capacity(kept.len());
        for row in &kept {
            let (key, value) = rows.get(places[*row as usize]);
            keys.push(match &self.primary {
                None => Key::copy_from(key),
                Some(locker) => locker.writer.key_of_values(&locker.key_columns.read_row(key, value)?)?,
            });
        }
        Ok((if kept.len() == batch.len() { batch } else { batch.gather(&kept) }, keys))
    }

    /// Locks and returns the rows of a page that pass the filter. After many unwritten rows it locks ranges.
    async fn lock_matching(&mut self, rows: &KeyValues) -> Result<Batch> {
        let (batch, keys) = self.matching(rows).await?;
        // A batch of partitioned DML soon commits, and one lock is much cheaper than one for most rows of a page.
        let is_dense = keys.len() >= rows.len() / 2
            && self.ctx.stmt.window_of(self.scan).is_some()
            && DENSE_ROWS_MIN.is_reached_by(keys.len());
        // A page of short spans leaves out much that lies between its rows.
        let is_many = (self.unwritten.add(self.ctx.stmt, keys.len()) || is_dense)
            && self.primary.is_none()
            && !matches!(self.state, State::Short(..));
        if is_many && self.locking.wait != LockWait::SkipLocked {
            for keys in by_region(&self.scan.table, keys)? {
                lock_between(self.ctx.stmt, &keys, self.locking).await?;
            }
            return Ok(batch);
        }
        let have = lock_found(self.ctx.stmt, keys, self.locking, self.wanted).await?;
        Ok(only(batch, &have))
    }

    /// Locks the primary rows of secondary entries, and drops the entries whose row is skipped.
    async fn lock_rows(&self, rows: Stored) -> Result<Stored> {
        let Some(locker) = &self.primary else { return Ok(rows) };
        let rows = match rows {
            Stored::Found(rows) => rows,
            Stored::Page(rows) => rows.into_iter().collect(),
        };
        if rows.is_empty() {
            return Ok(Stored::Found(rows));
        }
        let stmt = self.ctx.stmt;
        let mut keys = Vec::with_capacity(rows.len());
        for (key, value) in &rows {
            let values = locker.key_columns.read_row(key.as_bytes(), value)?;
            keys.push(locker.writer.key_of_values(&values)?);
        }
        let locked = stmt.wait(stmt.rows().multi_get(keys, self.locking)).await?;
        if self.locking.wait != LockWait::SkipLocked {
            return Ok(Stored::Found(rows));
        }
        Ok(Stored::Found(rows.into_iter().zip(locked).filter_map(|(row, v)| v.map(|_| row)).collect()))
    }

    fn decode<'r>(&self, rows: impl ExactSizeIterator<Item = (&'r [u8], &'r [u8])>) -> Result<Batch> {
        let mut batch = self.reader.batch(rows.len().min(4 * BATCH_ROWS.get()));
        self.reader.read_all(rows, &mut batch)?;
        Ok(batch)
    }
}

fn region_of(key: &Key) -> Result<String> {
    Ok(meridian_keys::regional::split(key).map_err(crate::table::corrupted)?.0)
}

/// Whether the ranges of a regional index lie in several regions.
fn spans_regions(spans: &KeySpans) -> Result<bool> {
    let KeySpans::Ranges(spans) = spans else { return Ok(false) };
    let [first, .., last] = &spans[..] else { return Ok(false) };
    Ok(region_of(&first.start)? != region_of(&last.start)?)
}

/// The keys of a table's rows, in one list for each region if they have any.
fn by_region(table: &meridian_catalog::TableDesc, keys: Vec<Key>) -> Result<Vec<Vec<Key>>> {
    if table.row_region.is_none() {
        return Ok(vec![keys]);
    }
    let mut lists = std::collections::BTreeMap::<String, Vec<Key>>::new();
    for key in keys {
        lists.entry(region_of(&key)?).or_default().push(key);
    }
    Ok(lists.into_values().collect())
}

/// Keeps the rows whose flag in `have` is set.
pub(super) fn only(batch: Batch, have: &[bool]) -> Batch {
    if have.iter().all(|have| *have) {
        return batch;
    }
    let rows: Vec<u32> = (0..).zip(have).filter_map(|(row, have)| have.then_some(row)).collect();
    batch.gather(&rows)
}

/// Rows to ask for in one page.
fn page_limit(wanted: u64, filtered: bool) -> usize {
    let most = PAGE_ROWS.usual();
    match usize::try_from(wanted) {
        Ok(n) if !filtered => n.clamp(1, most),
        // A filter may drop rows, but a small limit is seldom worth a large page.
        Ok(n) => n.saturating_mul(4).clamp(64, most),
        Err(_) => most,
    }
}

impl Operator for ScanOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if matches!(self.state, State::New) {
                self.start().await?;
            }
            while self.wanted > 0 || self.unread.is_some() {
                self.ctx.stmt.checkpoint().await?;
                if let Some(unread) = &mut self.unread {
                    match (unread.next(self.ctx.stmt).await?, &self.partial) {
                        (Some(rows), Some(partial)) => {
                            return partial.apply(self.ctx.scope(), &rows).map(Some);
                        }
                        (Some(rows), None) => return Ok(Some(rows)),
                        (None, _) => self.unread = None,
                    }
                    continue;
                }
                self.narrow_spans()?;
                self.read_ahead();
                if let State::Ahead(ahead) = &mut self.state {
                    let next = ahead.next(self.ctx.stmt).await?;
                    self.ctx.stmt.note_scan(self.scan, 0, ahead.take_rows_read());
                    match next {
                        Some(Page::Unread(batch)) => {
                            let batch =
                                large::keep(self.ctx, self.scan.filter.as_ref(), batch, self.locking).await?;
                            self.keep_unread(batch);
                            continue;
                        }
                        Some(Page::Finished(batch)) if batch.is_empty() => continue,
                        Some(Page::Finished(batch)) => return Ok(Some(self.apply_limit(batch))),
                        None => break,
                    }
                }
                let locks_matches = self.locks_matches;
                let Some(rows) = self.page().await? else { break };
                let kept = match &rows {
                    Stored::Page(page) if !locks_matches && self.primary.is_none() => passing_kept(
                        self.ctx.scope(),
                        (&self.reader, page),
                        &self.joins,
                        self.scan.filter.as_ref(),
                    )?,
                    _ => None,
                };
                let batch = match (kept, rows) {
                    (Some(batch), _) => batch,
                    (None, Stored::Page(rows)) if locks_matches => self.lock_matching(&rows).await?,
                    (None, rows) => {
                        let batch = match &self.lock_rows(rows).await? {
                            Stored::Found(rows) => {
                                self.decode(rows.iter().map(|(key, value)| (key.as_bytes(), &value[..])))?
                            }
                            Stored::Page(rows) => self.reader.read_page(rows)?,
                        };
                        let batch = JoinFilter::thin(&self.joins, batch);
                        match &self.scan.filter {
                            filter if self.reader.left_stand_ins(&batch) => {
                                large::keep(self.ctx, filter.as_ref(), batch, self.locking).await?
                            }
                            Some(filter) if !batch.is_empty() => keep(self.ctx, filter, batch).await?,
                            _ => batch,
                        }
                    }
                };
                if batch.is_empty() {
                    continue;
                }
                if self.reader.left_stand_ins(&batch) {
                    self.keep_unread(batch);
                    continue;
                }
                return Ok(Some(match &self.partial {
                    Some(partial) => partial.apply(self.ctx.scope(), &batch)?,
                    None => self.apply_limit(batch),
                }));
            }
            self.state = State::Done;
            Ok(None)
        })
    }

    fn bytes_read(&self) -> (u64, u64) {
        self.bytes.as_ref().map(|bytes| bytes.get()).unwrap_or_default()
    }

    fn bring_rows(&mut self, along: &Arc<RowsAlong>) {
        self.points.along = Some(along.clone());
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if self.scan.limit.is_none() && !self.scan.for_update {
            self.joins.push(filter);
        }
    }

    fn aggregate(&mut self, partial: &Arc<Partial>) {
        assert!(self.scan.limit.is_none(), "a limit would count groups");
        self.partial = Some(partial.clone());
    }
}
