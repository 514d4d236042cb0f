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
//! takes a new snapshot for each round, so a build can run for longer than old versions are kept.
//!
//! # Uniqueness
//! A writer checks for duplicates in the index, and misses rows that are not backfilled yet. So after the backfill the
//! table gets another version. Writers that saw the incomplete index commit below its activation. The job then compares
//! the index with the table at a later timestamp: if two rows have the same key, one of them has no entry.
//!
//! # Throughput
//! One scan fills several indexes. A *round* reads rows for some seconds into sorted runs (`round`, `runs`), and then
//! writes them merged. Its files thus do not overlap, and no replica has to sort them again by compactions.
//! The nodes that have the shards of a large table run rounds side by side (`tasks`).

mod round;
mod runs;
mod tasks;

pub(crate) use tasks::prepare;

use std::sync::Arc;

use futures::future::try_join_all;
use meridian_catalog::{CatalogChange, CatalogSnapshot, IndexDesc, IndexId, JobPhase, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::{Check, Disagreement, Exclusion, key_text};
use meridian_exec::table::{Decoded, Entries, EntryBuffer, IndexReader, IndexWriter, Prefix};
use meridian_exec::{Statement, sql_error};
use meridian_kv_api::{Locking, ScanRequest};
use meridian_types::{KeyValues, Span, Timestamp, limits};

use crate::index::has_all;
use crate::jobs::{Directive, Running};
use crate::{DdlServices, claims};

/// Rows that are counted for a progress report. Counting all would be a large part of the build.
const COUNTED_MAX: u64 = 100_000;

/// The table's rows, as one span for each shard.
pub(crate) async fn spans(
    services: &DdlServices,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
) -> Result<Vec<Span>> {
    let all = whole(catalog, table, &table.primary)?;
    let shards = services.cluster.holders(all.clone(), true).await.map_err(sql_error)?;
    Ok(shards.into_iter().map(|shard| shard.span.of_member(all.member())).collect())
}

/// All keys of an index.
pub(crate) fn whole(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<Span> {
    Ok(Prefix::of(catalog, table, index)?.span())
}

/// The table's row count, for progress reports. Unknown for a large table without statistics.
pub(crate) async fn count(
    services: &DdlServices,
    statement: &Statement,
    table: &TableDesc,
    spans: &[Span],
) -> Result<Option<u64>> {
    if let Some(known) = statement.catalog.statistics(table.id) {
        return Ok(Some(known.rows as u64));
    }
    let rows = count_beyond(services, statement, spans, COUNTED_MAX).await?;
    Ok((rows <= COUNTED_MAX).then_some(rows))
}

/// Counts the keys of the spans in the statement's snapshot, until it has found more than `most`.
async fn count_beyond(
    services: &DdlServices,
    statement: &Statement,
    spans: &[Span],
    most: u64,
) -> Result<u64> {
    let mut rows = 0;
    for span in spans {
        let mut rest = Some(span.clone());
        while let Some(span) = rest.take().filter(|_| rows <= most) {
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
    let filler = tasks::Filler::new(services, catalog, table, indexes)?;
    let is_filled = match filler.clone().fill(running, spans).await {
        Ok(is_filled) => is_filled,
        Err(error) => {
            let Some((error, row)) = filler.encoder.failed.get().cloned() else { return Err(error) };
            let statement = services.reading(&Arc::new(crate::placeholder())).await?;
            return Err(statement.name_row(error, table, &row));
        }
    };
    // The user may take a pause back at any moment, and an incomplete index must not count as filled then.
    let stop = if is_filled { Directive::Go } else { Directive::Pause };
    services.wait_until(settle(services, &filler.filled).await?).await?;
    Ok(if running.directive() == Directive::Go { stop } else { running.directive() })
}

/// Makes the replicas ingest the entries of this runner and of earlier ones. Returns the timestamp above which they are
/// readable.
async fn settle(services: &DdlServices, spans: &[Span]) -> Result<Timestamp> {
    let settled: Vec<_> = spans.iter().map(|span| services.kv.settle_fills(span.clone())).collect();
    let closed = try_join_all(settled).await.map_err(sql_error)?;
    Ok(closed.into_iter().max().unwrap_or(Timestamp::ZERO))
}

/// Turns pages of stored rows into index entries.
pub(crate) struct Encoder {
    indexes: Vec<IndexWriter>,
    pub(crate) reader: IndexReader,
    /// Ordinals of the columns that are decoded. `width` is the number of the table's columns.
    columns: Vec<usize>,
    width: usize,
    /// The first row that could not be converted for the successor, with its error.
    failed: std::sync::OnceLock<(SqlError, Vec<Datum>)>,
}

impl Encoder {
    pub(crate) fn new(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        indexes: &[Entries<'_>],
    ) -> Result<Encoder> {
        let indexes: Vec<IndexWriter> = indexes.iter().map(|i| i.writer.clone()).collect();
        // Decode only the columns that the indexes use. A successor needs the whole row.
        let locator = table.locator_ordinals();
        let needs = |column: usize| {
            indexes.iter().any(|writer| match writer.is_table_primary() {
                true => locator.contains(&column),
                false => writer.is_of_successor() || !writer.is_untouched_by(&[column]),
            })
        };
        let width = table.columns.len();
        let columns: Vec<usize> = (0..width).filter(|column| needs(*column)).collect();
        let reader = IndexReader::new(catalog, table, &table.primary, &columns)?;
        Ok(Encoder { indexes, reader, columns, width, failed: Default::default() })
    }

    /// The number of the table's rows in a page, and their entries.
    pub(crate) fn encode(&self, page: &KeyValues) -> Result<(u64, KeyValues)> {
        let (mut entries, mut claimed) = (EntryBuffer::default(), Vec::new());
        let mut rows = 0;
        let (mut read, mut row) = (vec![Datum::Null; self.columns.len()], vec![Datum::Null; self.width]);
        for (key, value) in page.iter() {
            if self.reader.read_datums(key, value, &mut read)? == Decoded::Foreign {
                continue;
            }
            rows += 1;
            for (datum, column) in read.iter_mut().zip(&self.columns) {
                row[*column] = std::mem::replace(datum, Datum::Null);
            }
            // The indexes all belong to the table or all to its successor, so one conversion serves them all.
            let Some(first) = self.indexes.first() else { continue };
            let converted = first.convert(&row).inspect_err(|error| {
                if crate::failed_row::is_of_row(error) {
                    self.failed.get_or_init(|| (error.clone(), row.clone()));
                }
            })?;
            for index in &self.indexes {
                // A row has its entry already, and only its claim to be made.
                if !index.is_table_primary() {
                    index.push_entries(&converted, &mut entries)?;
                }
                claimed.extend(claims::of_row(index, &row)?);
            }
        }
        if claimed.is_empty() {
            return Ok((rows, entries.finish()));
        }
        let claimed = claimed.into_iter().map(|claim| (claim.key, claim.value.unwrap_or_default()));
        Ok((rows, entries.finish().into_iter().chain(claimed).collect()))
    }
}

/// Activates another version of the table, together with the job's validation phase. After that no writer can commit
/// whose duplicate check saw the incomplete index.
pub(crate) async fn fence_writers(
    services: &DdlServices,
    running: &Running,
    ids: &[IndexId],
) -> Result<Directive> {
    let total = running.job().rows_total;
    if services.scaffolding.job.is_some() {
        running.begin_phase(JobPhase::Validation, total, Vec::new());
        return crate::scaffold::fence_writers(services, running).await.map(|()| Directive::Go);
    }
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
    let with_claims = indexes.iter().filter(|i| i.writer.has_claims());
    let with_claims =
        with_claims.map(|i| Entries { table: i.table, index: i.index, writer: i.writer.clone() }).collect();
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
        None => claims::settle(running, statement, table, with_claims).await,
        Some((index, Disagreement::NoEntry(row))) => {
            // The row has only the columns of its entries, which name it if it has a key.
            let error = duplicated(statement, &index, &row);
            Err(if table.key_index().is_some() { statement.name_row(error, table, &row) } else { error })
        }
        Some((_, Disagreement::NoRow(entry))) => {
            Err(SqlError::internal(format!("a backfill has left an entry without a row: {entry:?}")))
        }
    }
}

#[cold]
pub(crate) fn duplicated(statement: &Statement, entries: &Entries<'_>, row: &[Datum]) -> SqlError {
    let Entries { table, index, writer } = entries;
    let message = format!("could not create unique index \"{}\"", index.name);
    SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .with_detail(format!("{} is duplicated.", key_text(statement, table, writer, row)))
        .with_table(statement.catalog.schema_name(table), table.name.clone())
        .with_constraint(index.name.clone())
}
