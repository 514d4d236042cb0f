//! Turns an available transaction into a write: the difference between its rows and those that it began with.
//! Savepoints, triggers and rows that change twice therefore need no care.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_available::{Stamp, WRITE_BYTES_MAX};
use meridian_catalog::{MergeRule, StampsRecord, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys::{IndexId, IndexKey};
use meridian_kv_api::{KvTxn, Locking};
use meridian_types::Key;
use prost::Message;

use super::record::{RowRecord, TableRecord, WriteRecord, stamps_in, types_sum, value_bytes};
use super::stamping::{OPEN, Stamping};
use super::table::{read_rows, row_reader};
use crate::context::{Environment, Statement};
use crate::dml::WRITE_ROWS;

/// The payload of a write.
#[derive(Clone, Debug)]
pub struct WrittenRows {
    pub bytes: Bytes,
    /// The greatest stamp in the old rows. The write's stamp must exceed it.
    pub seen: Stamp,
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
) -> BoxFuture<'_, Result<Option<WrittenRows>>> {
    Box::pin(compare(stmt, before, keys))
}

async fn compare(stmt: &Statement, txn: Arc<dyn KvTxn>, keys: Vec<Key>) -> Result<Option<WrittenRows>> {
    let used =
        stmt.deferred.used_rights().ok_or_else(|| SqlError::internal("a strict transaction has no write"))?;
    let before = Statement::new(stmt.planned.clone(), Environment { txn, ..stmt.within(Vec::new()) });
    let mut write =
        WriteRecord { role: stmt.session.user().into_owned(), rights: used.held(stmt), tables: Vec::new() };
    let (mut seen, mut bytes) = (Stamp::default(), 0);
    for (storage, keys) in rows_by_storage(keys) {
        let table = stmt.catalog.tables().find(|table| u64::from(table.storage.0) == storage);
        // Any other storage is the successor of a table that is being rewritten.
        let Some(table) = table else { continue };
        let ordinary =
            || SqlError::unsupported(format!("table \"{}\" in an available transaction", table.name));
        let (layout, reader) = (Stamping::of(table).ok_or_else(ordinary)?, row_reader(&stmt.catalog, table)?);
        let mut rows = Vec::new();
        for keys in keys.chunks(WRITE_ROWS) {
            let old = read_rows(&before, table, &reader, keys, Locking::PLAIN).await?;
            let new = read_rows(stmt, table, &reader, keys, Locking::PLAIN).await?;
            for (old, new) in old.iter().zip(&new) {
                let Some(row) = difference(table, &layout, old.as_deref(), new.as_deref())? else { continue };
                if let Some(old) = old {
                    seen = seen.max(stamps_in(&old[layout.ordinal])?.newest());
                }
                bytes += row.encoded_len();
                check_size(bytes)?;
                rows.push(row);
            }
        }
        if !rows.is_empty() {
            // A column that is being added may get its rule or its default later.
            let known = table.columns.iter().filter(|c| !c.hidden).map(|c| c.id.0 + 1).max();
            let (stamps, next_column) = (table.columns[layout.ordinal].id.0, known.unwrap_or_default());
            write.tables.push(TableRecord {
                types: types_sum(table, next_column),
                id: table.id.0,
                name: table.name.clone(),
                stamps,
                next_column,
                rows,
            });
        }
    }
    check_size(write.encoded_len())?;
    Ok((!write.tables.is_empty()).then(|| WrittenRows { bytes: write.encode_to_vec().into(), seen }))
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

fn difference(
    table: &TableDesc,
    layout: &Stamping,
    old: Option<&[Datum]>,
    new: Option<&[Datum]>,
) -> Result<Option<RowRecord>> {
    let Some(either) = new.or(old) else { return Ok(None) };
    let stamps = new.map(|new| stamps_in(&new[layout.ordinal])).transpose()?.unwrap_or_default();
    let inserts = stamps.born.contains(&OPEN);
    let mut row = RowRecord {
        key: layout.key.iter().map(|at| (table.columns[*at].id.0, value_bytes(&either[*at]))).collect(),
        seen: old.map(|old| StampsRecord::of(&old[layout.ordinal])).transpose()?,
        deletes: old.is_some() && (inserts || new.is_none()),
        inserts,
        ..RowRecord::default()
    };
    row.seen.iter_mut().flat_map(|seen| &mut seen.siblings).for_each(|sibling| sibling.value.clear());
    for column in layout.columns.iter().filter(|column| !table.columns[column.ordinal].hidden) {
        let entry = |row: &[Datum]| (column.id, value_bytes(&row[column.ordinal]));
        let is_changed = stamps.columns.get(&column.id) == Some(&OPEN);
        let combines = !matches!(column.rule, MergeRule::Last | MergeRule::Siblings);
        let needs_old = combines && (is_changed || row.deletes);
        row.new.extend(new.filter(|_| is_changed).map(entry));
        row.old.extend(old.filter(|_| needs_old).map(entry));
    }
    Ok((row.inserts || row.deletes || !row.new.is_empty()).then_some(row))
}
