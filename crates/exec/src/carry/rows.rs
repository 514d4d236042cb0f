//! Reads a transaction's changes of one table back from its write buffer.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, ColumnDesc, ObjectId, TableDesc, TableId, TableRef};
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{DataType, Datum, Result, decode_values, encode_values};
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadLock, ReadOnlyOptions};
use meridian_plan::same_value;
use meridian_types::{Key, Timestamp};

use super::{Carry, Departure, row_span};
use crate::context::{Environment, Statement};
use crate::dml::{TableRow, WRITE_ROWS};
use crate::large::{in_row, load_row};
use crate::table::{Entries, IndexReader, IndexWriter, Occasion, TableWriter, all_entries, outdated_plan};

const LOCKS: [ReadLock; 4] =
    [ReadLock::Exclusive, ReadLock::NoKeyExclusive, ReadLock::Shared, ReadLock::KeyShare];

/// The net change at one primary key, in the columns of the new descriptor.
pub(crate) struct RowChange {
    /// The committed row.
    pub(crate) before: Option<TableRow>,
    /// The transaction's row.
    pub(crate) after: Option<TableRow>,
    /// The update mark of `after`, by which the cursors of other sessions recognise the row.
    pub(crate) mark: Option<Mark>,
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

    /// `true` if a stored value is the expected row.
    async fn is_row(
        &self,
        stmt: &Statement,
        key: &Key,
        value: Option<&Bytes>,
        expected: &[Datum],
    ) -> Result<bool> {
        let found = self.read(stmt, key, value).await?;
        Ok(found.is_some_and(|found| found.iter().zip(expected).all(|(a, b)| same_value(a, b))))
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
    let rewrite = Rewrite::of(carry, old, new)?;
    let catalog = rewrite.as_ref().map_or(&*stmt.catalog, |rewrite| &rewrite.departures[0].catalog);
    let table =
        catalog.table(old.id).filter(|table| table.storage == old.storage).ok_or_else(outdated_plan)?;
    let rows = Rows::of(catalog, table)?;
    // Interleaved tables share the span.
    writes.retain(|write| rows.reader.is_row(write.key.as_bytes()).unwrap_or(true));
    if !table.numbered_columns().is_empty() {
        Box::pin(stmt.number_buffered(table, &mut writes)).await?;
    }

    let committed = on_snapshot(stmt, rewrite.as_ref().map(|_| carry.old_at));
    let is_added = |column: &ColumnDesc| old.columns.iter().all(|known| known.id != column.id);
    let mut changes = Vec::with_capacity(writes.len());
    for writes in writes.chunks(WRITE_ROWS.piece_of(writes.len())) {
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
            let mark = write.value.as_deref().map(Mark::of).transpose()?.flatten();
            changes.push(RowChange { before, after, mark });
        }
    }
    let Some(rewrite) = rewrite else { return Ok(changes) };
    rewrite.check_between(stmt, changes.iter().filter_map(|change| change.before.as_ref()).collect()).await?;
    let convert = |row: Option<TableRow>| row.map(|row| rewrite.convert(&row)).transpose();
    changes
        .into_iter()
        .map(|RowChange { before, after, mark }| {
            Ok(RowChange { before: convert(before)?, after: convert(after)?, mark })
        })
        .collect()
}

fn missing(column: &ColumnDesc) -> Datum {
    column.missing.clone().unwrap_or(Datum::Null)
}

/// A row of one version of a table, as a later version of the same storage reads it.
fn as_row_of(row: &[Datum], from: &TableDesc, to: &TableDesc) -> Result<TableRow> {
    let value = |column: &ColumnDesc| match from.columns.iter().position(|known| known.id == column.id) {
        None => Ok(missing(column)),
        Some(at) if from.columns[at].ty == column.ty && column.ty.user_type().is_none() => {
            Ok(row[at].clone())
        }
        Some(at) => as_value_of(&row[at], &column.ty),
    };
    to.columns.iter().map(value).collect()
}

/// A value of a type that is stored alike. A composite gets the attributes that its type has gained.
fn as_value_of(value: &Datum, ty: &DataType) -> Result<Datum> {
    if value.is_null() {
        return Ok(Datum::Null);
    }
    let mut stored = Vec::new();
    encode_values(std::slice::from_ref(value), &mut stored);
    Ok(decode_values(&stored, std::slice::from_ref(ty))?.pop().unwrap_or_default())
}

/// The way of rows from a table's old storage to its new one, through one rewrite or several.
struct Rewrite<'a> {
    /// A late descriptor of the old storage.
    table: &'a TableDesc,
    departures: &'a [Departure],
    /// Each successor, with the later version of it that the next rewrite, or the transaction, has found.
    steps: Vec<(Entries<'a>, &'a TableDesc)>,
}

impl<'a> Rewrite<'a> {
    /// `None` if the table has kept its storage.
    fn of(carry: &Carry<'a>, old: &TableDesc, new: &'a TableDesc) -> Result<Option<Self>> {
        let Some(departures) = carry.rewrites.get(&old.id) else { return Ok(None) };
        let tables = departures.iter().map(|left| left.catalog.table(old.id).map(|table| &**table));
        let tables: Vec<&TableDesc> =
            tables.chain([Some(new)]).collect::<Option<_>>().ok_or_else(outdated_plan)?;
        // Only the rows of the transaction's own storage can be numbered.
        if tables[0].storage != old.storage
            || tables[1..departures.len()].iter().any(|table| !table.numbered_columns().is_empty())
        {
            return Err(outdated_plan());
        }
        let mut steps = Vec::with_capacity(departures.len());
        for (Departure { catalog, .. }, pair) in departures.iter().zip(tables.windows(2)) {
            let successor = all_entries(catalog, pair[0], Occasion::Written)?.into_iter().next();
            let successor = successor.filter(|entries| entries.table.storage == pair[1].storage);
            steps.push((successor.ok_or_else(outdated_plan)?, pair[1]));
        }
        Ok(Some(Rewrite { table: tables[0], departures, steps }))
    }

    /// Turns a row into each successor, and adds the columns that the table has got after it.
    fn convert(&self, row: &[Datum]) -> Result<TableRow> {
        self.steps.iter().try_fold(row.to_vec(), |row, (successor, later)| {
            as_row_of(&successor.writer.convert(&row)?, successor.table, later)
        })
    }

    /// Checks that committed rows have not changed between two rewrites, where the transaction had no lock. The new
    /// storage alone does not tell, because a conversion may turn different rows into equal ones.
    async fn check_between(&self, stmt: &Statement, committed: Vec<&TableRow>) -> Result<()> {
        for committed in
            committed.chunks(WRITE_ROWS.piece_of(committed.len())).filter(|_| self.steps.len() > 1)
        {
            let mut expected: Vec<TableRow> = committed.iter().map(|row| row.to_vec()).collect();
            for ((successor, table), Departure { catalog, at }) in
                self.steps.iter().zip(&self.departures[1..])
            {
                let (then, rows) = (on_snapshot(stmt, Some(*at)), Rows::of(catalog, table)?);
                let primary = IndexWriter::new(catalog, table, &table.primary)?;
                let mut keys = Vec::with_capacity(expected.len());
                for row in &mut expected {
                    *row = as_row_of(&successor.writer.convert(row)?, successor.table, table)?;
                    keys.push(primary.key(row)?);
                }
                let stored = stmt.wait(then.txn.multi_get(keys.clone(), Locking::PLAIN)).await?;
                for ((row, key), stored) in expected.iter().zip(&keys).zip(&stored) {
                    if !rows.is_row(&then, key, stored.as_ref(), row).await? {
                        return Err(outdated_plan());
                    }
                }
            }
        }
        Ok(())
    }
}

/// Gives the rows of a table's deferred triggers the columns of its new descriptor.
pub(super) fn carry_calls(carry: &Carry<'_>, old: &TableDesc, new: &TableRef) -> Result<()> {
    let deferred = &carry.statement.deferred;
    if !deferred.has_calls(old.id) {
        return Ok(());
    }
    let rewrite = Rewrite::of(carry, old, new)?;
    deferred.carry_calls(new, &|row, from| match &rewrite {
        // The pieces of a large value stay behind in the old storage.
        Some(_) if in_row(row) => Err(outdated_plan()),
        Some(rewrite) => rewrite.convert(&as_row_of(row, from, rewrite.table)?),
        None if from.storage == new.storage => as_row_of(row, from, new),
        None => Err(outdated_plan()),
    })
}

/// Locks the committed rows in the storage that they have moved to.
///
/// # Errors
/// A conflict if one has changed there, which its lock in the old storage could not prevent.
pub(super) async fn lock_moved(
    stmt: &Statement,
    table: &TableDesc,
    committed: Vec<&TableRow>,
    lock: ReadLock,
) -> Result<()> {
    let rows = Rows::of(&stmt.catalog, table)?;
    let primary = IndexWriter::new(&stmt.catalog, table, &table.primary)?;
    for before in committed.chunks(WRITE_ROWS.piece_of(committed.len())) {
        let keys = before.iter().map(|row| primary.key(row)).collect::<Result<Vec<Key>>>()?;
        let stored = stmt.written(keys.clone(), Locking { lock, ..Locking::PLAIN }).await?;
        stmt.deferred.footprint(|footprint| footprint.note_held(keys.iter().cloned(), lock));
        for ((expected, key), stored) in before.iter().zip(&keys).zip(&stored) {
            // FOR KEY SHARE lets others change the row's values.
            if lock == ReadLock::KeyShare && stored.is_some() {
                continue;
            }
            if !rows.is_row(stmt, key, stored.as_ref(), expected).await? {
                return Err(outdated_plan());
            }
        }
    }
    Ok(())
}

/// The committed rows that locking reads hold with `lock` and that the transaction has not written, from the lock
/// `first` on.
async fn held_rows(
    stmt: &Statement,
    (catalog, table): (&CatalogSnapshot, &TableDesc),
    (lock, first): (ReadLock, usize),
    at: Option<Timestamp>,
) -> Result<Vec<TableRow>> {
    let (span, rows) = (row_span(catalog, table)?, Rows::of(catalog, table)?);
    let mut keys: Vec<Key> = stmt.deferred.footprint(|footprint| {
        let held = footprint.held()[first..].iter().filter(|(_, own)| *own == lock);
        held.map(|(key, _)| key.clone()).collect()
    });
    keys.retain(|key| {
        span.contains(key.as_bytes())
            && rows.reader.is_row(key.as_bytes()).unwrap_or(true)
            && stmt.txn.buffered(&meridian_types::Span::point(key)).is_none_or(|writes| writes.is_empty())
    });
    keys.sort_unstable();
    keys.dedup();
    let (committed, mut held) = (on_snapshot(stmt, at), Vec::with_capacity(keys.len()));
    for keys in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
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
    if let Some(rewrite) = Rewrite::of(carry, old, new)? {
        for lock in LOCKS {
            let held = held_rows(
                stmt,
                (&*rewrite.departures[0].catalog, rewrite.table),
                (lock, 0),
                Some(carry.old_at),
            )
            .await?;
            if lock != ReadLock::KeyShare {
                rewrite.check_between(stmt, held.iter().collect()).await?;
            }
            let moved = held.iter().map(|row| rewrite.convert(row)).collect::<Result<Vec<TableRow>>>()?;
            lock_moved(stmt, new, moved.iter().collect(), lock).await?;
        }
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
                let writer = TableWriter::ignoring_lock(&self.catalog, table)?;
                // Every update locks the successor exclusively, so FOR KEY SHARE would stop writers there.
                for lock in LOCKS.into_iter().filter(|lock| *lock != ReadLock::KeyShare) {
                    let held = held_rows(self, (&*self.catalog, &**table), (lock, first), None).await?;
                    let rows = held.iter().map(Vec::as_slice).collect();
                    self.lock_successors(&writer, rows, Locking { lock, ..Locking::PLAIN }).await?;
                }
            }
            Ok(())
        })
    }
}
