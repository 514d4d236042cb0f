//! INSERT.

use std::collections::HashSet;

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, Datum, Result, SqlError, SqlState};
use meridian_kv_api::{KvWrite, Locking};
use meridian_plan::PlanMethod;
use meridian_plan::modify::{ConflictAction, InsertSource, OnConflict};
use meridian_tuning::tunable;
use meridian_types::Key;

use super::{
    Loader, Pace, Pipeline, TableRow, Target, Upserted, WRITE_ROWS, duplicate_key, literal_row, partitioned,
    refuse_newer, upsert,
};
use crate::changes::Written;
use crate::ops::{self, BoxOperator};
use crate::table::{Wanted, holders};

/// Runs an INSERT; returns how many rows were written.
pub(super) async fn run(
    target: &Target<'_>,
    source: &InsertSource,
    on_conflict: Option<&OnConflict>,
    out: &mut Vec<Batch>,
) -> Result<u64> {
    let mut inserter = Inserter::new(target, on_conflict);
    match source {
        InsertSource::Rows(rows) => {
            for (at, exprs) in rows.iter().enumerate() {
                target.ctx.stmt.expect_rows((rows.len() - at - 1) as u64);
                let row = literal_row(target.ctx, exprs).await?;
                inserter.push(row, out).await?;
            }
        }
        InsertSource::Query { input, row } => {
            let mut rows = ops::project_all(target.ctx, target.input(input)?, row);
            if target.pace == Pace::Batch {
                rows = ops::before_writes(target.ctx, rows);
            }
            return Box::pin(inserter.take_all(rows, out)).await;
        }
    }
    inserter.finish(out).await
}

impl Target<'_> {
    /// Gives new rows narrow row ids in place of the wide ones that they were made with, if the table has such. Call it
    /// before the rows are completed, because a rewrite's columns copy the id. Also fills a scaffold's serial columns.
    pub(super) async fn number(&self, rows: &mut [TableRow]) -> Result<()> {
        let (stmt, table) = (self.ctx.stmt, &self.plan.table);
        if !table.numbered_columns().is_empty() {
            Box::pin(stmt.number_rows(table, rows)).await?;
        }
        if self.parts.is_some() || !table.has_row_id() {
            return Ok(());
        }
        let taking = stmt.session.row_ids(&stmt.catalog, table, rows.len() as u64);
        if let Some(first) = stmt.cancel.guard(taking).await?? {
            let at = table.ordinal(table.primary.columns[0].column);
            rows.iter_mut().zip(first..).for_each(|(row, id)| row[at] = Datum::Int(id));
        }
        Ok(())
    }
}

/// Adds rows in batches.
pub(crate) struct Inserter<'t, 'a> {
    target: &'t Target<'a>,
    on_conflict: Option<&'t OnConflict>,
    rows: Vec<TableRow>,
    /// The heap size of `rows`.
    bytes: usize,
    upsert: upsert::Touched,
    affected: u64,
    /// The number of input rows in earlier batches, for [`FailedRow::row`].
    taken: usize,
    failed: Option<FailedRow>,
    pipeline: Pipeline<'t, 'a>,
    is_row_by_row: bool,
}

/// The row that made an insert fail, so that COPY can name its line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FailedRow {
    /// The position among the pushed rows, from 0.
    pub(crate) row: usize,
    /// `true` if the row itself violates a constraint; `false` if it conflicts with another row.
    pub(crate) is_constraint: bool,
}

impl<'t, 'a> Inserter<'t, 'a> {
    pub(crate) fn new(target: &'t Target<'a>, on_conflict: Option<&'t OnConflict>) -> Self {
        let pipeline = Pipeline::of(target, TriggerEvent::Insert);
        // The conflicts of a batch are read together, so a trigger must not change those of its later rows.
        let may_change_conflicts = on_conflict
            .is_some_and(|c| matches!(c.action, ConflictAction::Update { .. }))
            && target.triggers_may_write_own_table();
        Inserter {
            target,
            on_conflict,
            rows: Vec::new(),
            upsert: upsert::Touched::default(),
            affected: 0,
            taken: 0,
            bytes: 0,
            failed: None,
            is_row_by_row: pipeline.is_row_by_row() || may_change_conflicts,
            pipeline,
        }
    }

    /// The row that caused the last error, if known.
    pub(crate) fn failed(&self) -> Option<FailedRow> {
        self.failed
    }

    /// Adds a row; writes when a batch is full.
    pub(crate) async fn push(&mut self, mut row: TableRow, out: &mut Vec<Batch>) -> Result<()> {
        self.target.number(std::slice::from_mut(&mut row)).await?;
        self.push_numbered(row, out).await
    }

    /// Like [`Self::push`], for a row that has its final row id.
    pub(super) async fn push_numbered(&mut self, mut row: TableRow, out: &mut Vec<Batch>) -> Result<()> {
        if self.is_row_by_row {
            self.target.ctx.stmt.end_series();
        }
        if !self.pipeline.prepare(None, Some(&mut row)).await? {
            self.taken += 1;
            return Ok(());
        }
        self.bytes += row.iter().map(meridian_datum::Datum::heap_size).sum::<usize>();
        self.rows.push(row);
        let has_room = self.rows.len() < WRITE_ROWS.get();
        if !self.is_row_by_row && has_room && !crate::ops::BATCH_BYTES.is_reached_by(self.bytes) {
            return Ok(());
        }
        self.flush(out).await
    }

    /// Adds all rows of an operator, and finishes.
    pub(crate) async fn take_all(mut self, mut rows: BoxOperator<'_>, out: &mut Vec<Batch>) -> Result<u64> {
        let mut loader = if self.on_conflict.is_some() { Loader::unused() } else { Loader::default() };
        loop {
            self.target.ctx.stmt.checkpoint().await?;
            let (lot, end) = match rows.next().await {
                Ok(Some(batch)) => (loader.push(self.target, batch, ()).await?, None),
                Ok(None) => (loader.finish(self.target).await?, Some(Ok(()))),
                Err(error) if loader.comes_before(&error) => {
                    (loader.finish(self.target).await?, Some(Err(error)))
                }
                Err(error) => return Err(error),
            };
            for (batch, ()) in lot {
                for row in 0..batch.len() {
                    self.push(batch.row(row), out).await?;
                }
            }
            if let Some(end) = end {
                end?;
                return Ok(self.finish(out).await? + loader.written());
            }
        }
    }

    /// Writes the last batch. Returns the total number of rows written.
    pub(crate) async fn finish(&mut self, out: &mut Vec<Batch>) -> Result<u64> {
        self.flush(out).await?;
        Ok(self.affected)
    }

    /// The unique violation of the first row that has one.
    async fn first_duplicate(&mut self, rows: &[TableRow]) -> Result<Option<SqlError>> {
        if rows.is_empty() || self.on_conflict.is_some() {
            return Ok(None);
        }
        match new_entries(self.target, rows).await {
            Err((Some(at), e)) => {
                self.failed = Some(FailedRow { row: self.taken + at, is_constraint: false });
                Ok(Some(e))
            }
            Err((None, e)) => Err(e),
            Ok(_) => Ok(None),
        }
    }

    async fn flush(&mut self, out: &mut Vec<Batch>) -> Result<()> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        if rows.is_empty() {
            return Ok(());
        }
        self.target.ctx.stmt.checkpoint().await?;
        if let Some(parts) = &self.target.parts {
            let count = rows.len();
            let written = Box::pin(partitioned::insert(self.target, parts, rows, &mut self.upsert)).await;
            let written = written.map_err(|(failed, e)| {
                self.failed = failed.map(|failed| FailedRow { row: self.taken + failed.row, ..failed });
                e
            })?;
            self.taken += count;
            self.affected += written.new.len() as u64;
            self.target.inserted_into_parts(&written).await?;
            return self.target.returning(&written, out).await;
        }
        if let Err((at, error)) = self.target.constraints.check(self.target.ctx, &rows).await {
            self.failed = Some(FailedRow { row: self.taken + at, is_constraint: true });
            // Errors are reported in row order, so a duplicate key in an earlier row comes first.
            return Err(self.first_duplicate(&rows[..at]).await?.unwrap_or(error));
        }
        check_parents(self.target, &rows).await?;
        let written = match self.on_conflict {
            None => {
                let is_together = checks_together(self.target, &rows);
                let writes = match is_together {
                    true => Box::pin(new_entries_with_parents(self.target, &rows)).await,
                    false => new_entries(self.target, &rows).await,
                };
                let writes = writes.map_err(|(at, e)| {
                    self.failed = at.map(|at| FailedRow { row: self.taken + at, is_constraint: false });
                    e
                })?;
                self.target.ctx.stmt.write(writes).await?;
                self.target.note_rows(Written::Inserted(&rows)).await?;
                self.target.check_excluded(&rows, |_| true).await?;
                if !is_together {
                    self.target.added(&rows).await?;
                }
                self.taken += rows.len();
                Upserted { new: rows, old: Vec::new() }
            }
            Some(on_conflict) => {
                let mut rows = rows;
                if self.target.ctx.stmt.deferred.is_tentative() {
                    Box::pin(crate::available::mark_upserts(self.target, on_conflict, &mut rows)).await?;
                }
                upsert::run(self.target, on_conflict, rows, &mut self.upsert, on_conflict.keeps_old()).await?
            }
        };
        self.affected += written.new.len() as u64;
        self.target.returning(&written, out).await
    }
}

/// True if the rows' parents may be looked for before the rows are written. It pays only for few rows, whose time goes
/// into round trips.
fn checks_together(target: &Target<'_>, rows: &[TableRow]) -> bool {
    tunable! {
        const ROWS_MAX: usize = 64, small = 2;
    }
    let table = &target.plan.table;
    !ROWS_MAX.is_exceeded_by(rows.len())
        && !table.foreign_keys.is_empty()
        && table.foreign_keys.iter().all(|key| key.parent != table.id)
        && table.partition.is_none()
        && target.triggers.is_none()
        && target.writer.exclusions.is_empty()
        && target.ctx.stmt.is_enabled(PlanMethod::BatchedChecks)
}

/// Like [`new_entries`], and checks the foreign keys in the same round trip. A unique violation comes first.
async fn new_entries_with_parents(
    target: &Target<'_>,
    rows: &[TableRow],
) -> Result<Vec<KvWrite>, (Option<usize>, SqlError)> {
    let parents = async { Ok(target.added(rows).await) };
    let (writes, parents) = futures::future::try_join(new_entries(target, rows), parents).await?;
    parents.map_err(|e| (None, e))?;
    Ok(writes)
}

/// Inserts rows, and fails on a duplicate key.
pub(crate) async fn insert_new(target: &Target<'_>, rows: &[TableRow]) -> Result<()> {
    insert_without_events(target, rows, false).await?;
    target.added(rows).await
}

/// Like [`insert_new`], but leaves foreign keys and AFTER triggers to the caller. `are_moved`: an update brings
/// the rows from another partition.
pub(super) async fn insert_without_events(
    target: &Target<'_>,
    rows: &[TableRow],
    are_moved: bool,
) -> Result<()> {
    for rows in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
        let mut writes = new_entries(target, rows).await.map_err(|(_, e)| e)?;
        if are_moved {
            let keys: HashSet<Key> = rows.iter().map(|row| target.key(row)).collect::<Result<_>>()?;
            for write in writes.iter_mut().filter(|write| keys.contains(&write.key)) {
                target.writer.mark_updated(target.ctx.stmt, write.value.as_mut(), true)?;
            }
        }
        target.ctx.stmt.write(writes).await?;
        target.note_rows(Written::Inserted(rows)).await?;
        target.check_excluded(rows, |_| true).await?;
    }
    Ok(())
}

/// Encodes new rows, and locks and checks their unique keys. A unique violation comes with the row's position.
async fn new_entries(
    target: &Target<'_>,
    rows: &[TableRow],
) -> Result<Vec<KvWrite>, (Option<usize>, SqlError)> {
    let other = |e: SqlError| (None, e);
    let stmt = target.ctx.stmt;
    let table = &target.plan.table;
    let mut writes = Vec::with_capacity(rows.len() * (1 + target.writer.secondary.len()));
    let mut keys: Vec<Key> = Vec::with_capacity(rows.len());
    let mut owners = Vec::with_capacity(rows.len());
    // Also true if the key has a hidden region column. A unique index on the other key columns then finds duplicates.
    let has_row_id = table.hides_key();
    let is_regional = target.writer.is_regional();
    if is_regional {
        target.writer.check_regions(stmt, &[], rows).map_err(other)?;
    }
    for (at, row) in rows.iter().enumerate() {
        let primary_key = target.writer.primary.key(row).map_err(other)?;
        for index in target.writer.unique_indexes() {
            let key = match index.is_table_primary() {
                // A generated row id is new, so it needs no check.
                true if has_row_id => None,
                true => Some(primary_key.clone()),
                false => index.constrained_key(row).map_err(other)?,
            };
            owners.extend(key.is_some().then_some((at, index)));
            keys.extend(key);
        }
        target.writer.insert_by(Some(stmt), primary_key, row, &mut writes).map_err(other)?;
    }
    if is_regional {
        let wanted: Vec<Wanted<'_>> = owners.iter().map(|(_, index)| *index).zip(keys).collect();
        if let Some(at) = Box::pin(first_taken(target, &wanted)).await.map_err(other)? {
            let (row, index) = owners[at];
            return Err((Some(row), duplicate_key(stmt, table, index, &rows[row])));
        }
    } else if let [_] = keys.as_slice() {
        let key = keys.pop().expect("there is one key");
        if stmt.written_at(key, Locking::EXCLUSIVE).await.map_err(other)?.is_some() {
            let (row, index) = owners[0];
            return Err((Some(row), duplicate_key(stmt, table, index, &rows[row])));
        }
    } else if !keys.is_empty() {
        let mut seen: HashSet<&Key> = HashSet::with_capacity(keys.len());
        let twice = keys.iter().position(|k| !seen.insert(k));
        let found = stmt.written(keys.clone(), Locking::EXCLUSIVE).await.map_err(other)?;
        let exists = found.iter().position(Option::is_some);
        let first = match (exists, twice) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        if let Some(at) = first {
            let (row, index) = owners[at];
            return Err((Some(row), duplicate_key(stmt, table, index, &rows[row])));
        }
    }
    if !table.has_row_id() {
        refuse_newer(stmt, || rows.iter().map(|row| target.key(row)).collect()).await.map_err(other)?;
    }
    Ok(writes)
}

/// Locks the values of new entries in a regional table. Returns the first that another row has, in any region.
async fn first_taken(target: &Target<'_>, wanted: &[Wanted<'_>]) -> Result<Option<usize>> {
    let mut seen: HashSet<Key> = HashSet::with_capacity(wanted.len());
    for (at, holder) in holders(target.ctx.stmt, wanted).await?.into_iter().enumerate() {
        let (index, key) = &wanted[at];
        if holder.is_some() || !seen.insert(index.identity(key)?) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Checks that each row of an interleaved table has its parent row, and locks that row.
pub(super) async fn check_parents(target: &Target<'_>, rows: &[TableRow]) -> Result<()> {
    let (Some(parent), Some(interleave)) = (&target.plan.parent, target.plan.table.interleave) else {
        return Ok(());
    };
    let stmt = target.ctx.stmt;
    let writer = crate::table::IndexWriter::new(&stmt.catalog, parent, &parent.primary)?;
    let shared = &target.plan.table.key_ordinals()[..interleave.shared_columns];
    let mut keys = Vec::with_capacity(rows.len());
    for row in rows {
        let values: Vec<Datum> = shared.iter().map(|&o| row[o].clone()).collect();
        keys.push(writer.key_of_values(&values)?);
    }
    let mut distinct = keys.clone();
    distinct.sort_unstable();
    distinct.dedup();
    let found = stmt.written(distinct.clone(), Locking::KEY_SHARE).await?;
    let Some(missing) = distinct.iter().zip(&found).find(|(_, v)| v.is_none()).map(|(k, _)| k) else {
        return Ok(());
    };
    let row = keys.iter().position(|k| k == missing).expect("every distinct key is some row's");
    Err(orphan(target, parent, shared, &rows[row]))
}

#[cold]
fn orphan(
    target: &Target<'_>,
    parent: &meridian_catalog::TableDesc,
    shared: &[usize],
    row: &[Datum],
) -> SqlError {
    let table = &target.plan.table;
    let eval = &target.ctx.stmt.eval;
    let names: Vec<&str> = shared.iter().map(|&o| table.columns[o].name.as_str()).collect();
    let values: Vec<String> =
        shared.iter().map(|&o| meridian_datum::to_text(eval, &row[o], &table.columns[o].ty)).collect();
    let message = format!(
        "insert or update on table \"{}\" violates interleaving in parent \"{}\"",
        table.name, parent.name
    );
    let detail = || {
        format!(
            "Key ({})=({}) is not present in table \"{}\".",
            names.join(", "),
            values.join(", "),
            parent.name
        )
    };
    let error = SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message);
    target
        .ctx
        .stmt
        .with_values(error, table, shared.iter().copied(), detail)
        .with_table(target.ctx.stmt.catalog.schema_name(table), table.name.clone())
}
