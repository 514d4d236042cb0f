//! Reads a transaction's changes of one table back from its write buffer.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, ColumnDesc, ObjectId, TableDesc, TableId};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions};
use meridian_plan::same_value;
use meridian_types::{Key, Timestamp};

use super::{Carry, row_span};
use crate::context::{Environment, Statement};
use crate::dml::{TableRow, WRITE_ROWS};
use crate::large::{in_row, load_row};
use crate::table::{IndexReader, IndexWriter, Occasion, TableWriter, all_entries, outdated_plan};

/// The net change at one primary key, in the columns of the new descriptor.
pub(crate) struct RowChange {
    /// The committed row.
    pub(crate) before: Option<TableRow>,
    /// The transaction's row.
    pub(crate) after: Option<TableRow>,
}

/// The committed rows at `at`, or at present.
pub(super) fn snapshot(stmt: &Statement, at: Option<Timestamp>) -> Arc<dyn KvTxn> {
    let bound = at.map_or(ReadBound::Strong, ReadBound::At);
    stmt.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false }).into()
}

/// A statement that reads a [`snapshot`].
fn on_snapshot(stmt: &Statement, at: Option<Timestamp>) -> Statement {
    stmt.nested(stmt.planned.clone(), Environment { txn: snapshot(stmt, at), ..stmt.within(Vec::new()) }, 0)
}

/// Decodes whole rows, with their large values.
struct Rows<'a> {
    table: &'a TableDesc,
    reader: IndexReader,
}

impl<'a> Rows<'a> {
    fn of(catalog: &CatalogSnapshot, table: &'a TableDesc) -> Result<Self> {
        let all: Vec<usize> = (0..table.columns.len()).collect();
        Ok(Rows { table, reader: IndexReader::new(catalog, table, &table.primary, &all)?.with_stand_ins() })
    }

    async fn read(&self, stmt: &Statement, key: &Key, value: Option<&Bytes>) -> Result<Option<TableRow>> {
        let Some(value) = value else { return Ok(None) };
        let mut row = self.reader.read_row(key.as_bytes(), value)?;
        if in_row(&row) {
            load_row(stmt, &self.table.columns, &mut row).await?;
        }
        Ok(Some(row))
    }
}

/// The transaction's changes of a table.
///
/// # Errors
/// A conflict if they cannot be told: the transaction is a load, or no successor leads to the table's new storage.
pub(super) async fn changes(carry: &Carry<'_>, old: &TableDesc, new: &TableDesc) -> Result<Vec<RowChange>> {
    let stmt = carry.statement;
    let Some(mut writes) = stmt.txn.buffered(&row_span(carry.old, old)?) else {
        let has_written = stmt.deferred.footprint(|footprint| footprint.has_written(old.id));
        return if has_written { Err(outdated_plan()) } else { Ok(Vec::new()) };
    };
    if writes.is_empty() {
        return Ok(Vec::new());
    }
    // The last descriptor of the storage decodes them, as it does the stored rows.
    let rewrite = carry.rewrites.iter().find(|(id, _)| *id == old.id).map(|(_, catalog)| catalog);
    let catalog: &CatalogSnapshot = rewrite.unwrap_or(&stmt.catalog);
    let table =
        catalog.table(old.id).filter(|table| table.storage == old.storage).ok_or_else(outdated_plan)?;
    let rows = Rows::of(catalog, table)?;
    // Interleaved tables share the span.
    writes.retain(|write| rows.reader.is_row(write.key.as_bytes()).unwrap_or(true));
    if !table.numbered_columns().is_empty() {
        Box::pin(stmt.number_buffered(table, &mut writes)).await?;
    }

    let committed = on_snapshot(stmt, rewrite.map(|_| carry.old_at));
    let is_added = |column: &ColumnDesc| old.columns.iter().all(|known| known.id != column.id);
    let mut changes = Vec::with_capacity(writes.len());
    for writes in writes.chunks(WRITE_ROWS) {
        stmt.checkpoint().await?;
        let keys = writes.iter().map(|write| write.key.clone()).collect();
        let stored = stmt.wait(committed.txn.multi_get(keys, Locking::PLAIN)).await?;
        for (write, stored) in writes.iter().zip(&stored) {
            let before = rows.read(&committed, &write.key, stored.as_ref()).await?;
            let after = rows.read(stmt, &write.key, write.value.as_ref()).await?;
            // A row that was encoded without a new column would erase the value that another writer has given it.
            let mut values = table.columns.iter().zip(before.iter().flatten());
            if after.is_some() && values.any(|(c, value)| is_added(c) && !same_value(value, &missing(c))) {
                return Err(outdated_plan());
            }
            changes.push(RowChange { before, after });
        }
    }
    if rewrite.is_some() { convert(catalog, table, new, changes) } else { Ok(changes) }
}

fn missing(column: &ColumnDesc) -> Datum {
    column.missing.clone().unwrap_or(Datum::Null)
}

/// Turns rows into their successors, and adds the columns that `new` has got since.
fn convert(
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    new: &TableDesc,
    changes: Vec<RowChange>,
) -> Result<Vec<RowChange>> {
    let successor = all_entries(catalog, table, Occasion::Written)?.into_iter().next();
    let successor =
        successor.filter(|entries| entries.table.storage == new.storage).ok_or_else(outdated_plan)?;
    let mut sources = Vec::with_capacity(new.columns.len());
    for column in &new.columns {
        let source = successor.table.columns.iter().position(|source| source.id == column.id);
        if source.is_some_and(|at| successor.table.columns[at].ty != column.ty) {
            return Err(outdated_plan());
        }
        sources.push(source);
    }
    let convert = |row: TableRow| -> Result<TableRow> {
        let row = successor.writer.convert(&row)?;
        let value = |(source, column): (&Option<usize>, &ColumnDesc)| {
            source.map_or_else(|| missing(column), |at| row[at].clone())
        };
        Ok(sources.iter().zip(&new.columns).map(value).collect())
    };
    let mut converted = Vec::with_capacity(changes.len());
    for RowChange { before, after } in changes {
        // A deletion without a committed row cannot be checked against the new storage.
        if before.is_none() && after.is_none() {
            return Err(outdated_plan());
        }
        converted.push(RowChange {
            before: before.map(convert).transpose()?,
            after: after.map(convert).transpose()?,
        });
    }
    Ok(converted)
}

/// Locks the committed rows in the storage that they have moved to.
///
/// # Errors
/// A conflict if one has changed there, which its lock in the old storage could not prevent.
pub(super) async fn lock_moved(stmt: &Statement, table: &TableDesc, changes: &[RowChange]) -> Result<()> {
    let rows = Rows::of(&stmt.catalog, table)?;
    let primary = IndexWriter::new(&stmt.catalog, table, &table.primary)?;
    let before: Vec<&TableRow> = changes.iter().filter_map(|change| change.before.as_ref()).collect();
    for before in before.chunks(WRITE_ROWS) {
        let keys = before.iter().map(|row| primary.key(row)).collect::<Result<Vec<Key>>>()?;
        let stored = stmt.written(keys.clone(), Locking::EXCLUSIVE).await?;
        stmt.deferred.footprint(|footprint| footprint.note_held(keys.iter().cloned()));
        for ((expected, key), stored) in before.iter().zip(&keys).zip(&stored) {
            let found = rows.read(stmt, key, stored.as_ref()).await?;
            if !found.is_some_and(|found| found.iter().zip(expected.iter()).all(|(a, b)| same_value(a, b))) {
                return Err(outdated_plan());
            }
        }
    }
    Ok(())
}

/// The committed rows that locking reads hold and that the transaction has not written, from the lock `first` on.
async fn held_rows(
    stmt: &Statement,
    (catalog, table): (&CatalogSnapshot, &TableDesc),
    first: usize,
    at: Option<Timestamp>,
) -> Result<Vec<TableRow>> {
    let (span, rows) = (row_span(catalog, table)?, Rows::of(catalog, table)?);
    let mut keys = stmt.deferred.footprint(|footprint| footprint.held()[first..].to_vec());
    keys.retain(|key| {
        span.contains(key.as_bytes())
            && rows.reader.is_row(key.as_bytes()).unwrap_or(true)
            && stmt.txn.buffered(&meridian_types::Span::point(key)).is_none_or(|writes| writes.is_empty())
    });
    let (committed, mut held) = (on_snapshot(stmt, at), Vec::with_capacity(keys.len()));
    for keys in keys.chunks(WRITE_ROWS) {
        let stored = stmt.wait(committed.txn.multi_get(keys.to_vec(), Locking::PLAIN)).await?;
        for (key, stored) in keys.iter().zip(&stored) {
            held.extend(rows.read(&committed, key, stored.as_ref()).await?);
        }
    }
    Ok(held)
}

/// Makes the locks of locking reads follow their rows: to the table's new storage, or to its successor.
pub(super) async fn keep_locks(carry: &Carry<'_>, old: &TableDesc, new: &TableDesc) -> Result<()> {
    let stmt = carry.statement;
    if !stmt.deferred.footprint(|footprint| footprint.locked().contains(&old.id.into())) {
        return Ok(());
    }
    if let Some((_, catalog)) = carry.rewrites.iter().find(|(id, _)| *id == old.id) {
        let table =
            catalog.table(old.id).filter(|table| table.storage == old.storage).ok_or_else(outdated_plan)?;
        let held = held_rows(stmt, (&**catalog, &**table), 0, Some(carry.old_at)).await?;
        let changes = held.into_iter().map(|row| RowChange { before: Some(row), after: None }).collect();
        lock_moved(stmt, new, &convert(catalog, table, new, changes)?).await?;
    }
    stmt.lock_held_successors(&[new.id.into()], 0).await
}

impl Statement {
    /// Locks the successors of the rows that locking reads hold in these tables, from the lock `first` on.
    ///
    /// # Errors
    /// The store's.
    pub fn lock_held_successors<'a>(
        &'a self,
        tables: &'a [ObjectId],
        first: usize,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for id in tables {
                let Some(table) = self.catalog.table(TableId(id.0)).filter(|table| table.successor.is_some())
                else {
                    continue;
                };
                let held = held_rows(self, (&*self.catalog, &**table), first, None).await?;
                let writer = TableWriter::ignoring_lock(&self.catalog, table)?;
                self.lock_successors(&writer, held.iter().map(Vec::as_slice).collect()).await?;
            }
            Ok(())
        })
    }
}
