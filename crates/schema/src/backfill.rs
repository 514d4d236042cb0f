//! Writes the index entries of existing rows, for an index that writers already maintain and that no query reads yet
//! (docs/decisions/0019).
//!
//! Each page of rows is read at a snapshot `S` after the index became writable. Its entries are written *at timestamp
//! `S`*, below any later writes. So no row is locked and no writer waits:
//!
//! ```text
//!   row changed at t <= S       the snapshot has it, and so has its entry at S
//!   row changed at t >  S       the writer writes the new entry and removes the old one at t, which is above S
//! ```
//!
//! The snapshot must contain every commit at or below `S`, so the gateway chooses `S` and not a shard's leader. It
//! takes a new snapshot every second, so a build can run for longer than old versions are kept.
//!
//! # Uniqueness
//! A writer checks for duplicates in the index, and misses rows that are not backfilled yet. So after the backfill the
//! table gets another version. Writers that saw the incomplete index commit below its activation. The job then compares
//! the index with the table at a later timestamp: if two rows have the same key, one of them has no entry.
//!
//! # Throughput
//! One scan fills several indexes, and the spans of several shards are filled concurrently. The entries of many pages
//! are written together, so that the store can build sorted files. To protect other statements, pages are small and the
//! job pauses between them, for longer on a busy node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, FuturesOrdered, FuturesUnordered, StreamExt};
use meridian_catalog::{CatalogChange, CatalogSnapshot, IndexDesc, IndexId, JobPhase, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::{Check, Disagreement, Exclusion, key_text};
use meridian_exec::table::{Decoded, Entries, EntryBuffer, IndexReader, IndexWriter, Prefix};
use meridian_exec::{Statement, sql_error};
use meridian_kv_api::{KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanPage, ScanRequest};
use meridian_types::{Key, KeyValues, Span, Timestamp, limits};
use parking_lot::Mutex;

use crate::DdlServices;
use crate::index::has_all;
use crate::jobs::{Directive, Running};
use crate::rows::commit_writes;

/// Spans that are filled at a time: enough to keep the logs of several shards busy.
const SPANS_AT_A_TIME: usize = 4;
/// Rows per read. Other statements queue behind a page, and one of [`limits::SCAN_PAGE_ROWS`] would delay commits by
/// about ten milliseconds.
const PAGE_ROWS: usize = 2_048;
/// Entries buffered before a write, over all spans: about 15 MB of memory. Files of different writes overlap, so larger
/// writes leave less to compact. But sorting the last write cannot overlap with reading, so it should not be too large.
const GATHERED_ENTRIES: usize = 1 << 18;
/// Limit on the buffered keys and values in bytes, for long entries.
const GATHERED_BYTES: usize = 32 << 20;
/// Written entries are ingested after this many bytes and at the end, because replicas store them twice until then.
/// Each ingestion briefly stalls the replicas' writes and causes compaction.
const SETTLED_BYTES: usize = 128 << 20;
/// Pages that may be in encoding while the next one is read.
const PAGES_AHEAD: usize = 4;
/// A snapshot is replaced at this age, long before garbage collection can reach it.
const SNAPSHOT_AGE: Duration = Duration::from_secs(1);

/// The table's rows, as one span for each shard.
pub(crate) async fn spans(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
) -> Result<Vec<Span>> {
    spans_of(services, catalog, table, &table.primary).await
}

/// All keys of an index.
fn whole(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<Span> {
    Ok(Span::prefix(&Prefix::of(catalog, table, index)?.start().finish()))
}

/// An index's keys, as one span for each shard.
async fn spans_of(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<Vec<Span>> {
    let all = whole(catalog, table, index)?;
    let shards = services.cluster.shards().await.map_err(sql_error)?;
    let mut spans: Vec<Span> = shards
        .into_iter()
        .map(|s| Span::new(s.start, s.end).intersect(&all))
        .filter(|s| !s.is_empty())
        .collect();
    spans.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    // During a split or a merge the shard list may have gaps or overlaps. Fall back to a single span then.
    let is_whole = spans.first().is_some_and(|s| s.start == all.start)
        && spans.last().is_some_and(|s| s.end == all.end)
        && spans.windows(2).all(|w| w[0].end.as_ref() == Some(&w[1].start));
    Ok(if is_whole { spans } else { vec![all] })
}

/// The table's row count, for progress reports. Without statistics it scans the table, which costs little compared with
/// writing the entries.
pub(crate) async fn count(
    services: &DdlServices,
    statement: &Statement,
    table: &TableDesc,
    spans: &[Span],
) -> Result<u64> {
    if let Some(known) = statement.catalog.statistics(table.id) {
        return Ok(known.rows as u64);
    }
    count_rows(services, statement, spans).await
}

/// Counts the keys of the spans in the statement's snapshot.
pub(crate) async fn count_rows(services: &DdlServices, statement: &Statement, spans: &[Span]) -> Result<u64> {
    let mut rows = 0;
    for span in spans {
        let mut rest = Some(span.clone());
        while let Some(span) = rest {
            statement.checkpoint().await?;
            let limit = limits::SCAN_PAGE_ROWS;
            let request = ScanRequest { span, reverse: false, limit, locking: Locking::SHARED };
            let page = statement.wait(statement.txn.scan(request)).await?;
            rows += page.rows.len() as u64;
            rest = page.resume;
            services.pace.rest().await;
        }
    }
    Ok(rows)
}

/// The writers of the indexes with these ids.
pub(crate) fn entries<'a>(
    catalog: &CatalogSnapshot,
    table: &'a TableDesc,
    ids: &[IndexId],
) -> Result<Vec<Entries<'a>>> {
    let missing = || SqlError::internal("an index was made and is not there");
    ids.iter().map(|id| Entries::new(catalog, table, table.index(*id).ok_or_else(missing)?)).collect()
}

/// Backfills the rows of `spans`. On return, the written entries are visible to every new read.
pub(crate) async fn fill(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    running: &Running,
    table: &TableDesc,
    indexes: &[Entries<'_>],
    spans: Vec<Span>,
) -> Result<Directive> {
    let work = Filler {
        services,
        running,
        encoder: Arc::new(Encoder::new(catalog, table, indexes)?),
        left: Mutex::new(spans.iter().cloned().map(Some).collect()),
        spans: indexes.iter().map(|i| whole(catalog, i.table, i.index)).collect::<Result<_>>()?,
        unsettled: AtomicUsize::new(0),
    };
    let mut waiting = spans.into_iter().enumerate();
    let mut under_way = FuturesUnordered::new();
    let mut failure = None;
    loop {
        while under_way.len() < SPANS_AT_A_TIME
            && failure.is_none()
            && let Some((at, span)) = waiting.next()
        {
            under_way.push(work.span(at, span));
        }
        // Wait for all started spans even after an error, so that nothing is written after the job has ended.
        let Some(ended) = under_way.next().await else { break };
        if let Err(e) = ended {
            failure.get_or_insert(e);
        }
    }
    if let Some(e) = failure {
        return Err(e);
    }
    services.wait_until(work.settle().await?).await?;
    for index in indexes {
        touch_shards(services, catalog, index.table, index.index).await?;
    }
    Ok(running.directive())
}

/// Commits a delete of a nonexistent key on every shard of an index. A leader serves a strong read of one shard at its
/// newest commit timestamp, and on an idle shard that could be below the backfilled entries.
pub(crate) async fn touch_shards(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<()> {
    let whole = Prefix::of(catalog, table, index)?.start().finish();
    let spans = spans_of(services, catalog, table, index).await?;
    // Neither the bare index prefix nor a complete key with a byte appended is the key of an entry.
    let key = |start: Key| if start == whole { start } else { start.next() };
    let touched = spans.into_iter().map(|span| KvWrite { key: key(span.start), value: None }).collect();
    commit_writes(&*services.kv, touched).await.map_err(sql_error)
}

/// Turns pages of stored rows into index entries.
pub(crate) struct Encoder {
    indexes: Vec<IndexWriter>,
    reader: IndexReader,
    /// Ordinals of the columns that are decoded. `width` is the number of the table's columns.
    columns: Vec<usize>,
    width: usize,
}

impl Encoder {
    pub(crate) fn new(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        indexes: &[Entries<'_>],
    ) -> Result<Encoder> {
        let indexes: Vec<IndexWriter> = indexes.iter().map(|i| i.writer.clone()).collect();
        // Decode only the columns that the indexes use. A successor needs the whole row.
        let needs = |column: usize| {
            indexes.iter().any(|writer| writer.is_of_successor() || !writer.is_untouched_by(&[column]))
        };
        let width = table.columns.len();
        let columns: Vec<usize> = (0..width).filter(|column| needs(*column)).collect();
        let reader = IndexReader::new(catalog, table, &table.primary, &columns)?;
        Ok(Encoder { indexes, reader, columns, width })
    }

    /// The entries of a page that was read at `at`.
    pub(crate) fn encode(&self, at: Timestamp, page: ScanPage) -> Result<Page> {
        let mut entries = EntryBuffer::default();
        let mut rows = 0;
        let (mut read, mut row) = (vec![Datum::Null; self.columns.len()], vec![Datum::Null; self.width]);
        for (key, value) in page.rows.iter() {
            if self.reader.read_datums(key, value, &mut read)? == Decoded::Foreign {
                continue;
            }
            rows += 1;
            for (datum, column) in read.iter_mut().zip(&self.columns) {
                row[*column] = std::mem::replace(datum, Datum::Null);
            }
            // The indexes all belong to the table or all to its successor, so one conversion serves them all.
            let Some(first) = self.indexes.first() else { continue };
            let row = first.convert(&row)?;
            for index in &self.indexes {
                index.push_entries(&row, &mut entries)?;
            }
        }
        Ok(Page { rows, at, entries: vec![entries.finish()], rest: page.resume })
    }
}

/// The state that the concurrent spans of one backfill share.
struct Filler<'a> {
    services: &'a DdlServices,
    running: &'a Running,
    encoder: Arc<Encoder>,
    /// The unwritten rest of each span: the job's checkpoint.
    left: Mutex<Vec<Option<Span>>>,
    /// The key span of each index.
    spans: Vec<Span>,
    /// Bytes of entries written since the last ingestion.
    unsettled: AtomicUsize,
}

/// The entries of a page, or of several that were read at one timestamp.
pub(crate) struct Page {
    rows: u64,
    at: Timestamp,
    pub(crate) entries: Vec<KeyValues>,
    /// The rest of the span after this page.
    rest: Option<Span>,
}

impl Page {
    /// Appends the following page.
    fn add(&mut self, next: Page) {
        assert!(self.at == next.at, "pages of one snapshot have one timestamp");
        self.rows += next.rows;
        self.entries.extend(next.entries);
        self.rest = next.rest;
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(KeyValues::bytes).sum()
    }

    /// `true` if the page has used its share of the buffer, which `spans` concurrent spans divide equally.
    fn is_full(&self, spans: usize) -> bool {
        let count: usize = self.entries.iter().map(KeyValues::len).sum();
        count >= GATHERED_ENTRIES / spans || self.bytes() >= GATHERED_BYTES / spans
    }
}

/// The scan position within one span.
struct Reading {
    rest: Option<Span>,
    snapshot: Option<(Box<dyn KvTxn>, tokio::time::Instant)>,
    pages: usize,
}

impl Filler<'_> {
    /// Backfills one span. Stops early if the job is paused or cancelled.
    async fn span(&self, place: usize, span: Span) -> Result<()> {
        let spans = self.left.lock().len().min(SPANS_AT_A_TIME);
        let reading = Reading { rest: Some(span), snapshot: None, pages: 0 };
        let pages = stream::unfold(reading, |reading| self.next_page(reading));
        let mut pages: BoxStream<'_, Result<Page>> = pages.buffered(PAGES_AHEAD).boxed();
        let mut writes = FuturesOrdered::new();
        let mut gathered: Option<Page> = None;
        let mut is_read = false;
        let mut failure = None;
        loop {
            // Reading overlaps with one write. It stops while a second write is pending, which bounds memory.
            let page = tokio::select! {
                biased;
                Some(written) = writes.next(), if !writes.is_empty() => {
                    if let Err(e) = written {
                        failure.get_or_insert(e);
                        is_read = true;
                    }
                    continue;
                }
                page = pages.next(), if !is_read && writes.len() <= 1 => page.transpose(),
                else => break,
            };
            let page = page.unwrap_or_else(|e| {
                failure.get_or_insert(e);
                None
            });
            // The buffered entries are written even on a pause, so their rows need not be read again.
            is_read = page.is_none();
            let is_whole = |gathered: &mut Page| {
                page.as_ref().is_none_or(|next| next.at != gathered.at) || gathered.is_full(spans)
            };
            writes.extend(gathered.take_if(is_whole).map(|page| self.write(place, page)));
            match (&mut gathered, page) {
                (Some(gathered), Some(page)) => gathered.add(page),
                (None, page) => gathered = page,
                (Some(_), None) => unreachable!("the last pages were taken"),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Reads a page and spawns a task to encode it. Returns `None` at the end, or if the job is paused or cancelled.
    async fn next_page(&self, mut reading: Reading) -> Option<(BoxFuture<'static, Result<Page>>, Reading)> {
        let span = reading.rest.take().filter(|_| self.running.directive() == Directive::Go)?;
        self.services.pace.before_page(reading.pages).await;
        reading.pages += 1;
        let encoding = match self.read(&mut reading, span).await {
            Ok((at, page)) => {
                reading.rest = page.resume.clone();
                let encoder = Arc::clone(&self.encoder);
                Ok(tokio::spawn(async move { encoder.encode(at, page) }))
            }
            Err(e) => Err(e),
        };
        let encoded = async move {
            encoding?.await.map_err(|e| SqlError::internal(format!("a page of rows was not encoded: {e}")))?
        };
        Some((encoded.boxed(), reading))
    }

    async fn read(&self, reading: &mut Reading, span: Span) -> Result<(Timestamp, ScanPage)> {
        if reading.snapshot.as_ref().is_none_or(|(_, since)| since.elapsed() > SNAPSHOT_AGE) {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
            reading.snapshot = Some((self.services.kv.begin_read_only(options), tokio::time::Instant::now()));
        }
        let (txn, _) = reading.snapshot.as_ref().expect("a snapshot was begun");
        let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS, locking: Locking::SHARED };
        let page = txn.scan(request).await.map_err(sql_error)?;
        let at = txn.read_timestamp().expect("a snapshot that was read has a timestamp");
        Ok((at, page))
    }

    async fn write(&self, place: usize, page: Page) -> Result<()> {
        let bytes = page.bytes();
        if bytes > 0 {
            self.services.wait_until(page.at).await?;
            let until = self.running.lease_end();
            self.services.kv.fill(page.at, until, page.entries).await.map_err(sql_error)?;
            if self.unsettled.fetch_add(bytes, Ordering::Relaxed) + bytes >= SETTLED_BYTES {
                self.unsettled.store(0, Ordering::Relaxed);
                self.settle().await?;
            }
        }
        let left = {
            let mut left = self.left.lock();
            left[place] = page.rest;
            left.iter().flatten().cloned().collect()
        };
        self.running.advance(page.rows, left);
        Ok(())
    }

    /// Makes the replicas ingest the entries of this runner and of earlier ones. Returns the timestamp above which they
    /// are readable.
    async fn settle(&self) -> Result<Timestamp> {
        let settled = self.spans.iter().map(|span| self.services.kv.settle_fills(span.clone()));
        let closed = try_join_all(settled).await.map_err(sql_error)?;
        Ok(closed.into_iter().max().unwrap_or(Timestamp::ZERO))
    }
}

/// Activates another version of the table, together with the job's validation phase. After that no writer can commit
/// whose duplicate check saw the incomplete index.
pub(crate) async fn fence_writers(
    services: &DdlServices,
    running: &Running,
    ids: &[IndexId],
) -> Result<Directive> {
    loop {
        let desc = services.current(running.table()).await?;
        let Some(desc) = desc.filter(|t| has_all(t, ids)) else { return running.abandon().await };
        let next = CatalogChange::ReplaceTable(Box::new(desc.next()));
        match services.change(vec![next, running.in_phase(JobPhase::Validation)]).await {
            Ok(_) => break,
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
    let total = running.job().rows_total;
    running.begin_phase(JobPhase::Validation, total, Vec::new());
    Ok(Directive::Go)
}

/// Validates unique indexes and exclusion constraints against the table at one timestamp.
///
/// # Errors
/// 23505 for a duplicate key, 23P01 for conflicting rows.
pub(crate) async fn validate(
    running: &Running,
    statement: &Statement,
    table: &TableDesc,
    indexes: Vec<Entries<'_>>,
) -> Result<Directive> {
    let exclusions = Exclusion::of(&statement.catalog, &indexes)?;
    let indexes = indexes.into_iter().filter(|i| i.index.unique).collect();
    let check = Check::new(statement, &*statement.txn, table, indexes)?;
    let mut stop = None;
    let mut on_page = |rows| {
        running.count(rows);
        match running.directive() {
            Directive::Go => Ok(()),
            directive => {
                stop = Some(directive);
                Err(crate::jobs::cancelled())
            }
        }
    };
    let mut found = check.find_duplicates(&mut on_page).await;
    for exclusion in exclusions {
        if matches!(found, Ok(None)) {
            found = exclusion.check_all(statement, &*statement.txn, table, &mut on_page).await.map(|()| None);
        }
    }
    if let Some(directive) = stop {
        return Ok(directive);
    }
    match found? {
        None => Ok(Directive::Go),
        Some((index, Disagreement::NoEntry(row))) => Err(duplicated(statement, &index, &row)),
        Some((_, Disagreement::NoRow(entry))) => {
            Err(SqlError::internal(format!("a backfill has left an entry without a row: {entry:?}")))
        }
    }
}

#[cold]
fn duplicated(statement: &Statement, entries: &Entries<'_>, row: &[Datum]) -> SqlError {
    let Entries { table, index, writer } = entries;
    let message = format!("could not create unique index \"{}\"", index.name);
    SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .with_detail(format!("{} is duplicated.", key_text(statement, table, writer, row)))
        .with_table(statement.catalog.schema_name(table), table.name.clone())
        .with_constraint(index.name.clone())
}
