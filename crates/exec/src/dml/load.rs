//! Many new rows at once, for COPY and INSERT ... SELECT (docs/decisions/0063).
//!
//! ```text
//!   batches --gathered, 8 MB--> entries, packed --KvTxn::begin_load--> the shards
//!                    | the last ones, if they are few        | a row is refused, or is there already
//!                    +-------------> given back <------------+
//! ```
//! The loader only tries. What it gives back, the caller inserts as any rows, which is how errors get their words and their
//! order. While one lot is on its way the next one is gathered.

use std::collections::BTreeMap;

use meridian_catalog::{IndexState, TableRef};
use meridian_datum::{Batch, Datum, Result, SqlError, SqlState};
use meridian_kv_api::{KvError, NewRows};
use meridian_tuning::{shortcut, tunable};

use super::{Parts, TableRow, Target, WRITE_ROWS};
use crate::changes::Written;
use crate::foreign_keys::References;
use crate::run::AbortOnDrop;
use crate::table::EntryBuffer;

shortcut! {
    /// Many new rows go to their shards in lots, past the write buffer.
    const LOAD;
}

tunable! {
    /// A lot has so many bytes or rows. Loads leave marks at their shards for as long as old versions are kept, so a statement with
    /// less than one lot is no load.
    const LOT_BYTES: usize = 8 << 20, small = 1 << 10;
    const LOT_ROWS: usize = 1 << 16, small = 3;

    /// The first rows are given back at once: most statements have no more, and lock them and fail on them as they come.
    const FIRST_ROWS: usize = 4_096, small = 2;
}

/// Rows of the table, in batches, each with what its caller knows of it.
pub(crate) type Lot<T> = Vec<(Batch, T)>;

/// See the module's documentation.
pub(crate) struct Loader<T> {
    /// `None` until it has seen its table. Once it has given rows back, it gives all back.
    tries: Option<bool>,
    /// Rows that it was given.
    seen: usize,
    gathered: Lot<T>,
    bytes: usize,
    rows: usize,
    sent: Option<Sent<T>>,
    written: u64,
}

/// A lot that is on its way.
struct Sent<T> {
    lot: Lot<T>,
    counts: Counts,
    loading: AbortOnDrop<Result<bool, KvError>>,
}

/// The number of a lot's rows in its table, or in each of its partitions.
type Counts = Vec<(TableRef, usize)>;

impl<T> Default for Loader<T> {
    fn default() -> Self {
        Loader { tries: None, seen: 0, gathered: Vec::new(), bytes: 0, rows: 0, sent: None, written: 0 }
    }
}

impl Target<'_> {
    /// Whether nothing looks at the table, or writes, between one new row and the next.
    fn is_left_alone(&self) -> bool {
        let (stmt, table) = (self.ctx.stmt, &self.plan.table);
        self.parts.as_ref().is_none_or(|parts| !parts.have_triggers() && self.writer.log.is_none())
            && self.triggers.is_none()
            && self.plan.returning.is_none()
            && self.plan.parent.is_none()
            && self.writer.exclusions.is_empty()
            && self.writer.stamping.is_none()
            && !stmt.deferred.has_pending()
            && self
                .writer
                .secondary
                .iter()
                .all(|index| index.state == IndexState::Public && !index.is_of_successor())
            && table.foreign_keys.iter().all(|key| key.parent != table.id)
            && !stmt.nested_writes.has_parts()
            && self.is_unknown_to_routines()
    }

    /// `true` if the checks of new rows may write flags, which a transaction can't while a lot is on its way.
    fn may_flag(&self) -> bool {
        self.watch.as_ref().is_some_and(|watch| watch.flags_parents())
    }
}

impl<T> Loader<T> {
    /// One that gives all rows back.
    pub(super) fn unused() -> Self {
        Loader { tries: Some(false), ..Loader::default() }
    }

    /// How many rows it has written itself.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Takes rows, and gives back those that the caller has to insert now.
    pub(crate) async fn push(&mut self, target: &Target<'_>, rows: Batch, origin: T) -> Result<Lot<T>> {
        self.seen += rows.len();
        if !FIRST_ROWS.is_exceeded_by(self.seen)
            || !*self.tries.get_or_insert_with(|| target.is_left_alone() && LOAD.is_allowed())
        {
            return Ok(vec![(rows, origin)]);
        }
        self.bytes += rows.heap_size();
        self.rows += rows.len();
        self.gathered.push((rows, origin));
        if !LOT_BYTES.is_reached_by(self.bytes) && !LOT_ROWS.is_reached_by(self.rows) {
            return Ok(Vec::new());
        }
        Box::pin(self.send(target)).await
    }

    /// `true` if the caller must finish before it reports this error, because earlier rows may have one too.
    pub(crate) fn comes_before(&self, error: &SqlError) -> bool {
        let is_of_rows = error.state != SqlState::QUERY_CANCELED && !error.is_conflict;
        is_of_rows && (self.sent.is_some() || !self.gathered.is_empty())
    }

    /// Writes what is left, or gives it back.
    pub(crate) async fn finish(&mut self, target: &Target<'_>) -> Result<Lot<T>> {
        let mut back = Vec::new();
        if self.sent.is_some() && !self.gathered.is_empty() {
            back = Box::pin(self.send(target)).await?;
        }
        back.extend(self.settle(target).await?);
        back.append(&mut self.gathered);
        Ok(back)
    }

    /// Sends what is gathered, once the lot before it is there.
    async fn send(&mut self, target: &Target<'_>) -> Result<Lot<T>> {
        let lot = std::mem::take(&mut self.gathered);
        crate::supervisor::current_account().iter().for_each(|account| account.note_written(self.bytes));
        (self.bytes, self.rows) = (0, 0);
        let mut back = if target.may_flag() { self.settle(target).await? } else { Vec::new() };
        let entries = encode(target, lot.iter().map(|(batch, _)| batch).collect()).await;
        back.extend(self.settle(target).await?);
        let Some((entries, counts)) = entries?.filter(|_| back.is_empty()) else {
            self.tries = Some(false);
            back.extend(lot);
            return Ok(back);
        };
        let stmt = target.ctx.stmt;
        stmt.deferred
            .footprint(|footprint| counts.iter().for_each(|(table, _)| footprint.note_written(table.id)));
        stmt.pin_written_tables().await?;
        let loading = stmt.wait(stmt.txn.clone().begin_load(entries)).await?;
        let loading = meridian_trace::scope(meridian_trace::current(), loading);
        let threads = stmt.session.long_statements().cloned().unwrap_or_else(tokio::runtime::Handle::current);
        let loading = AbortOnDrop(threads.spawn(meridian_kv_api::trips::inherit(loading)));
        self.sent = Some(Sent { lot, counts, loading });
        Ok(back)
    }

    /// Waits for the lot that is on its way; gives it back if it was not written.
    async fn settle(&mut self, target: &Target<'_>) -> Result<Lot<T>> {
        let Some(Sent { lot, counts, loading }) = self.sent.take() else { return Ok(Vec::new()) };
        let stmt = target.ctx.stmt;
        if !stmt.wait(loading).await? {
            self.tries = Some(false);
            return Ok(lot);
        }
        if target.writer.log.is_none() {
            for (table, rows) in &counts {
                stmt.count_rows(table, meridian_kv_api::Use::Inserted, *rows);
                stmt.note_inserted(table.id);
            }
        } else {
            for (batch, _) in &lot {
                let mut rows: Vec<TableRow> = (0..batch.len()).map(|row| batch.row(row)).collect();
                rows.iter_mut().try_for_each(|row| target.generate(None, row, &[]))?;
                target.note_rows(Written::Inserted(&rows)).await?;
            }
        }
        self.written += counts.iter().map(|(_, rows)| *rows as u64).sum::<u64>();
        Ok(Vec::new())
    }
}

/// The entries of a lot in all indexes, once its foreign keys are checked; `None` where a row is refused.
async fn encode(target: &Target<'_>, batches: Vec<&Batch>) -> Result<Option<(NewRows, Counts)>> {
    let stmt = target.ctx.stmt;
    let (mut new, mut references) = (NewRows::default(), References::default());
    let (mut rows, mut count) = (Vec::<TableRow>::new(), 0);
    let mut by_leaf: BTreeMap<usize, Vec<TableRow>> = BTreeMap::new();
    for batch in batches {
        stmt.checkpoint().await?;
        count += batch.len();
        rows.resize(batch.len(), vec![Datum::Null; batch.columns().len()]);
        for (at, column) in batch.columns().iter().enumerate() {
            rows.iter_mut().enumerate().for_each(|(row, values)| values[at] = column.get(row));
        }
        let is_taken = match &target.parts {
            Some(parts) => route(target, parts, &mut rows, &mut by_leaf).await,
            None => encode_rows(target, &mut rows, &mut new, &mut references).await?,
        };
        if !is_taken {
            return Ok(None);
        }
    }
    let mut counts = Vec::new();
    if let Some(parts) = &target.parts {
        for (leaf, mut rows) in by_leaf {
            let leaf = parts.target(leaf)?;
            if !leaf.is_left_alone() || leaf.may_flag() || leaf.writer.log.is_some() {
                return Ok(None);
            }
            counts.push((leaf.plan.table.clone(), rows.len()));
            let at_once = WRITE_ROWS.piece_of(rows.len());
            for rows in rows.chunks_mut(at_once) {
                stmt.checkpoint().await?;
                if !encode_rows(leaf, rows, &mut new, &mut references).await? {
                    return Ok(None);
                }
            }
        }
    } else {
        counts.push((target.plan.table.clone(), count));
    }
    references.check(stmt).await?;
    Ok(Some((new, counts)))
}

/// Adds rows of a partitioned table to those of their partitions. Returns `false` if one is refused.
async fn route(
    target: &Target<'_>,
    parts: &Parts<'_>,
    rows: &mut [TableRow],
    by_leaf: &mut BTreeMap<usize, Vec<TableRow>>,
) -> bool {
    if rows.iter_mut().any(|row| target.generate(None, row, &[]).is_err())
        || target.constraints.check(target.ctx, rows).await.is_err()
    {
        return false;
    }
    for row in &*rows {
        let Ok(leaf) = parts.place(row) else { return false };
        let Ok(own) = parts.lower(leaf, row) else { return false };
        by_leaf.entry(leaf).or_default().push(own);
    }
    true
}

/// Adds the entries and the references of rows. Returns `false` if one is refused.
async fn encode_rows<'t>(
    target: &'t Target<'_>,
    rows: &mut [TableRow],
    new: &mut NewRows,
    references: &mut References<'t>,
) -> Result<bool> {
    let (stmt, table, writer) = (target.ctx.stmt, &target.plan.table, &target.writer);
    if let Some(at) = table.key_ordinals().last().copied().filter(|_| table.has_row_id()) {
        rows.iter_mut().for_each(|row| row[at] = Datum::Int(stmt.eval.next_row_id()));
    }
    target.number(rows).await?;
    if rows.iter_mut().any(|row| target.generate(None, row, &[]).is_err())
        || target.constraints.check(target.ctx, rows).await.is_err()
        || writer.check_regions(stmt, &[], rows).is_err()
        || stmt.has_late_timestamps(table, rows)
    {
        return Ok(false);
    }
    rows.iter().try_for_each(|row| writer.types.check(row))?;
    for index in std::iter::once(&writer.primary).chain(&writer.secondary) {
        let mut entries = EntryBuffer::default();
        if rows.iter().any(|row| index.push_entries(row, &mut entries).is_err()) {
            return Ok(false);
        }
        // A row id is drawn fresh and cannot be there already.
        let may_meet = index.unique && !(index.is_table_primary() && table.hides_key());
        if may_meet { &mut new.unique } else { &mut new.others }.push(entries.finish());
        if index.has_claims() {
            // A claim that is there may be stale. The ordinary insertion finds out.
            let claims = rows.iter().filter_map(|row| index.new_claim(None, row).transpose());
            let claims = claims.map(|claim| claim.map(|claim| (claim.key, claim.value.unwrap_or_default())));
            new.unique.push(claims.collect::<Result<_>>()?);
        }
    }
    if let Some(watch) = &target.watch {
        Box::pin(watch.gather(stmt, rows, |_, _| true, references)).await?;
    }
    Ok(true)
}
