//! Turns an available transaction into a write: the difference between its rows and those that it began with.
//! Savepoints, triggers and rows that change twice therefore need no care.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_available::{Stamp, WRITE_BYTES_MAX};
use meridian_catalog::{StampsRecord, TableDesc, TableId, TriggerEvent};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys::{IndexId, IndexKey};
use meridian_kv_api::{KvTxn, Locking};
use meridian_types::Key;
use prost::Message;

use super::authors::Authors;
use super::intent::Intent;
use super::legend::{SHOWN_BYTES, describe_columns};
use super::record::{RowRecord, TableRecord, Values, WriteRecord, stamps_in, types_sum, value_bytes};
use super::rights::UsedRights;
use super::stamping::{OPEN, Stamping};
use super::steps::Batch;
use super::sums::triggers_sum;
use super::table::{read_rows, row_reader};
use crate::context::{Environment, Statement};
use crate::dml::WRITE_ROWS;

const EVENTS: [TriggerEvent; 3] = [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete];

/// The payload of a write.
#[derive(Clone, Debug)]
pub struct WrittenRows {
    pub bytes: Bytes,
    /// The greatest stamp in the old rows. The write's stamp must exceed it.
    pub seen: Stamp,
}

/// The contents of a write. All nodes must understand them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteForm {
    /// Only differences of rows.
    Plain,
    /// Also authors, intents and types. Needs `Gate::Available4`.
    Authored,
    /// Also what a turn needs for views, triggers and foreign keys, and its moves keep the rows' first keys. Needs
    /// `Gate::Replication6`.
    Guarded,
}

/// Compares the statement's transaction with the state `before` it, at the `keys` that it has written. Returns `None`
/// if no row has changed.
///
/// # Errors
/// 54000 for a write that is too large.
pub fn written_rows(
    stmt: &Statement,
    before: Arc<dyn KvTxn>,
    keys: Vec<Key>,
    form: WriteForm,
) -> BoxFuture<'_, Result<Option<WrittenRows>>> {
    Box::pin(compare(stmt, before, keys, form))
}

async fn compare(
    stmt: &Statement,
    txn: Arc<dyn KvTxn>,
    keys: Vec<Key>,
    form: WriteForm,
) -> Result<Option<WrittenRows>> {
    let is_plain = form == WriteForm::Plain;
    let used =
        stmt.deferred.used_rights().ok_or_else(|| SqlError::internal("a strict transaction has no write"))?;
    let before = Statement::new(stmt.planned.clone(), Environment { txn, ..stmt.within(Vec::new()) });
    let mut write = WriteRecord {
        role: stmt.session.user().into_owned(),
        rights: used.held(stmt),
        is_guarded: form == WriteForm::Guarded,
        ..WriteRecord::default()
    };
    let batches = if write.is_guarded { batches_for_triggers(stmt, used) } else { Vec::new() };
    let (mut seen, mut bytes, mut room, mut legends) = (Stamp::default(), 0, SHOWN_BYTES, Vec::new());
    for (storage, keys) in rows_by_storage(keys) {
        let table = stmt.catalog.table_of_storage(storage);
        // Any other storage is the successor of a table that is being rewritten.
        let Some(table) = table else { continue };
        let ordinary =
            || SqlError::unsupported(format!("table \"{}\" in an available transaction", table.name));
        let (layout, reader) = (Stamping::of(table).ok_or_else(ordinary)?, row_reader(&stmt.catalog, table)?);
        let mut differences =
            Differences { table, layout: &layout, form, rows: Vec::new(), moves: BTreeMap::new() };
        for keys in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
            let old = read_rows(&before, table, &reader, keys, Locking::PLAIN).await?;
            let new = read_rows(stmt, table, &reader, keys, Locking::PLAIN).await?;
            for (old, new) in old.iter().zip(&new) {
                bytes += differences.add(old.as_deref(), new.as_deref())?;
                check_size(bytes)?;
                if let Some(old) = old {
                    seen = seen.max(stamps_in(&old[layout.ordinal])?.newest());
                }
            }
        }
        let rows = differences.finish(stmt, &used.authors.lock())?;
        if !rows.is_empty() || batches.iter().any(|batch| batch.table == table.id.0) {
            // A column that is being added may get its rule or its default later.
            let known = table.columns.iter().filter(|c| !c.hidden).map(|c| c.id.0 + 1).max();
            let (stamps, next_column) = (table.columns[layout.ordinal].id.0, known.unwrap_or_default());
            legends.push(if is_plain { Vec::new() } else { describe_columns(table, &rows, &mut room)? });
            let generated = table.columns.iter().filter(|c| c.generated && form == WriteForm::Guarded);
            let keys = table.foreign_keys.iter().filter(|_| form == WriteForm::Guarded);
            let acting = keys.filter(|key| key.on_delete.writes() || key.on_update.writes());
            write.tables.push(TableRecord {
                acting: acting.flat_map(|key| &key.columns).map(|id| id.0).collect(),
                generated: generated.map(|c| c.id.0).collect(),
                types: types_sum(table, next_column),
                id: table.id.0,
                name: table.name.clone(),
                stamps,
                next_column,
                rows,
                columns: Vec::new(),
                triggers: if write.is_guarded { triggers_sum(&stmt.catalog, table, false) } else { 0 },
            });
        }
    }
    write.last_author = write.is_guarded.then(|| used.authors.lock().of_moment(stmt));
    if !is_plain {
        write.authors = used.authors.lock().recorded(write.is_guarded);
    }
    if write.is_guarded {
        write.keeps_roles = crate::dml::keeps_role(stmt);
        write.handed_over = used.handed_over.lock().iter().copied().collect();
    }
    // The description and the batches have their own limits.
    check_size(write.encoded_len())?;
    write.tables.iter_mut().zip(legends).for_each(|(table, columns)| table.columns = columns);
    if write.is_guarded {
        // Policies and the BEFORE triggers of DO UPDATE run during the merge, and may read the tables that came earlier.
        let order = used.steps.lock().tables(stmt);
        write.tables.sort_by_cached_key(|table| order.iter().position(|id| *id == table.id));
    }
    write.batches = batches;
    let has_rows = write.tables.iter().any(|table| !table.rows.is_empty());
    Ok(has_rows.then(|| WrittenRows { bytes: write.encode_to_vec().into(), seen }))
}

/// The transaction's batches, if one of their tables has triggers. A row trigger that comes later must not find the
/// effects of a statement trigger too early.
fn batches_for_triggers(stmt: &Statement, used: &UsedRights) -> Vec<Batch> {
    let (steps, authors) = (used.steps.lock(), used.authors.lock());
    let tables = steps.tables(stmt).into_iter().filter_map(|id| stmt.catalog.table(TableId(id)));
    let tables: Vec<_> = tables.filter(|table| !table.notes.triggers.is_empty()).collect();
    let mut batches = if tables.is_empty() { Vec::new() } else { steps.recorded(stmt) };
    for (table, event) in tables.into_iter().flat_map(|table| EVENTS.map(|event| (table, event))) {
        let has_triggered = authors.have_triggered(&stmt.catalog, table, event);
        for batch in batches.iter_mut().filter(|batch| batch.table == table.id.0 && batch.is(event)) {
            batch.has_triggered = has_triggered;
        }
    }
    batches
}

fn rows_by_storage(keys: Vec<Key>) -> BTreeMap<u64, Vec<Key>> {
    let mut rows: BTreeMap<u64, Vec<Key>> = BTreeMap::new();
    for key in keys {
        let row = IndexKey::parse(key.as_bytes()).ok().filter(|k| k.index == IndexId::PRIMARY);
        if let Some(storage) = row.map(|row| row.table.get()) {
            rows.entry(storage).or_default().push(key);
        }
    }
    rows
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes <= WRITE_BYTES_MAX {
        return Ok(());
    }
    let message = format!("an available transaction can write {WRITE_BYTES_MAX} bytes at most");
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .with_hint("Use smaller transactions, or a strict one."))
}

/// The changed rows of one table.
struct Differences<'a> {
    table: &'a TableDesc,
    layout: &'a Stamping,
    /// A plain write has no intents, and its change of key is a deletion and an insertion.
    form: WriteForm,
    /// Each record with the key of the old row that it deletes, if any.
    rows: Vec<(Option<Values>, RowRecord)>,
    /// The new keys and values of the rows that have moved, by their old keys.
    moves: BTreeMap<Values, (Values, Values)>,
}

impl Differences<'_> {
    /// Compares the rows at one key, and returns the size of their difference.
    fn add(&mut self, old: Option<&[Datum]>, mut new: Option<&[Datum]>) -> Result<usize> {
        let layout = self.layout;
        let stamps = new.map(|new| stamps_in(&new[layout.ordinal])).transpose()?.unwrap_or_default();
        let intent = new.map(|new| Intent::of(&new[layout.ordinal])).transpose()?.unwrap_or_default();
        let (has_moved, mut bytes) = (!intent.moved_from.is_empty(), 0);
        let columns = || layout.columns.iter().filter(|column| !self.table.columns[column.ordinal].hidden);
        let is_assigned = |id: u32| stamps.columns.get(&id) == Some(&OPEN);
        if let Some(moved) = new.take_if(|_| has_moved && self.form != WriteForm::Plain) {
            let assigned = columns().filter(|column| is_assigned(column.id));
            let values: Values =
                assigned.map(|column| (column.id, value_bytes(&moved[column.ordinal]))).collect();
            bytes += values.values().map(Vec::len).sum::<usize>();
            self.moves.insert(intent.moved_from, (layout.key_values(moved), values));
        }
        let Some(either) = new.or(old) else { return Ok(bytes) };
        let inserts = new.is_some() && (has_moved || stamps.born.contains(&OPEN));
        let mut row = RowRecord {
            key: layout.key_values(either),
            seen: old.map(|old| StampsRecord::of(&old[layout.ordinal])).transpose()?,
            deletes: old.is_some() && (inserts || new.is_none()),
            inserts,
            upsert: intent.upsert.filter(|_| self.form != WriteForm::Plain),
            combined: old
                .filter(|_| self.form == WriteForm::Guarded)
                .and_then(|old| layout.combined_sum(old)),
            ..RowRecord::default()
        };
        if let Some(upsert) = &mut row.upsert {
            upsert.has_stand_in &= self.form == WriteForm::Guarded;
        }
        row.seen.iter_mut().flat_map(|seen| &mut seen.siblings).for_each(|sibling| sibling.value.clear());
        for column in columns() {
            let entry = |row: &[Datum]| (column.id, value_bytes(&row[column.ordinal]));
            let changed =
                new.filter(|new| is_assigned(column.id) || has_moved && !new[column.ordinal].is_null());
            row.new.extend(changed.map(entry));
            row.old
                .extend(old.filter(|_| column.combines() && (changed.is_some() || row.deletes)).map(entry));
        }
        if row.inserts || row.deletes || !row.new.is_empty() {
            bytes += row.encoded_len();
            self.rows.push((old.filter(|_| row.deletes).map(|old| layout.key_values(old)), row));
        }
        Ok(bytes)
    }

    /// Turns the deletions of the rows that have moved into updates, and names the authors.
    fn finish(mut self, stmt: &Statement, authors: &Authors) -> Result<Vec<RowRecord>> {
        if self.form == WriteForm::Plain {
            return Ok(self.rows.into_iter().map(|(_, row)| row).collect());
        }
        let mut rows = Vec::with_capacity(self.rows.len());
        for (deleted, mut row) in self.rows {
            row.authors = authors.of_row(self.table, &row.key);
            if let Some(key) = deleted {
                let of_old_row = authors.of_row(self.table, &key);
                if let Some((mut moves_to, new)) = self.moves.remove(&key) {
                    let (seen, mut old) = (row.seen.take(), std::mem::take(&mut row.old));
                    old.retain(|id, _| new.contains_key(id));
                    // A row that has come back must not follow a former parent of that key once more.
                    if moves_to == key && self.form != WriteForm::Guarded {
                        moves_to.clear();
                    }
                    rows.push(RowRecord {
                        key,
                        seen,
                        old,
                        new,
                        moves_to,
                        authors: of_old_row,
                        combined: row.combined.take(),
                        ..RowRecord::default()
                    });
                    row.deletes = false;
                    if !row.inserts {
                        continue;
                    }
                } else if key != row.key {
                    row.authors.extend(of_old_row);
                }
            }
            rows.push(row);
        }
        if !self.moves.is_empty() {
            return Err(SqlError::internal("a row has moved from a key that the snapshot lacks"));
        }
        let [inserts, updates, deletes] =
            EVENTS.map(|event| authors.have_triggered(&stmt.catalog, self.table, event));
        for row in &mut rows {
            row.has_triggered = row.inserts && inserts
                || row.deletes && deletes
                || row.deletes && authors.have_updated(row) && updates
                || !row.inserts && !row.deletes && updates;
        }
        Ok(rows)
    }
}
