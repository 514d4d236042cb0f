//! Locks on the secondary index entries that foreign keys refer to.
//!
//! A new child takes a key-share lock on its parent's entry in the referenced index. Unless that is the primary index, a
//! lock on the parent's row does not meet it. So FOR UPDATE and DELETE lock the entry too, after the row.

use meridian_catalog::{CatalogSnapshot, TableDesc, TableRef};
use meridian_datum::Result;
use meridian_kv_api::{LockWait, Locking};
use meridian_types::Key;

use crate::context::Statement;
use crate::dml::{TableRow, WRITE_ROWS};
use crate::table::{IndexReader, IndexWriter};

/// The referenced secondary indexes of one table.
#[derive(Debug)]
pub(crate) struct ReferencedEntries {
    indexes: Vec<IndexWriter>,
    rows: IndexReader,
    /// The table, if it has children that lock none of its keys.
    global: Option<TableRef>,
}

impl ReferencedEntries {
    /// `None` if all children lock the primary key.
    pub(crate) fn of(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<Option<Self>> {
        let indexes = catalog.referenced_indexes(table);
        let has_votes = !catalog.keys_checked_by_vote(table).is_empty();
        let global = if has_votes { catalog.table(table.id).cloned() } else { None };
        if indexes.is_empty() && global.is_none() {
            return Ok(None);
        }
        let indexes = indexes.into_iter().map(|index| IndexWriter::new(catalog, table, index));
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let rows = IndexReader::new(catalog, table, &table.primary, &all)?.with_stand_ins();
        Ok(Some(ReferencedEntries { indexes: indexes.collect::<Result<_>>()?, rows, global }))
    }

    /// Like [`Self::lock_of_rows`], for the locked rows with these primary keys. Also locks the places of the
    /// children of a GLOBAL table.
    pub(crate) async fn lock_of_keys(
        &self,
        stmt: &Statement,
        keys: &[Key],
        wait: LockWait,
    ) -> Result<Vec<bool>> {
        let mut have = Vec::with_capacity(keys.len());
        for keys in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
            let values = stmt.wait(stmt.txn.multi_get(keys.to_vec(), Locking::EXCLUSIVE)).await?;
            let found = keys.iter().zip(&values).filter_map(|(key, value)| Some((key, value.as_ref()?)));
            let rows: Vec<TableRow> =
                found.map(|(key, value)| self.rows.read_row(key.as_bytes(), value)).collect::<Result<_>>()?;
            let mut locked = self.lock_of_rows(stmt, &rows, wait).await?;
            if let Some(table) = &self.global {
                let of_children = super::global::lock_children(stmt, table, &rows, wait).await?;
                locked.iter_mut().zip(of_children).for_each(|(has, too)| *has &= too);
            }
            let mut locked = locked.into_iter();
            have.extend(values.iter().map(|value| value.is_none() || locked.next() == Some(true)));
        }
        Ok(have)
    }

    /// Locks the entries of rows exclusively. Returns for each row `false` if SKIP LOCKED has left one out.
    pub(crate) async fn lock_of_rows(
        &self,
        stmt: &Statement,
        rows: &[TableRow],
        wait: LockWait,
    ) -> Result<Vec<bool>> {
        let mut have = vec![true; rows.len()];
        for index in &self.indexes {
            let entries = rows
                .iter()
                .enumerate()
                .filter_map(|(at, row)| Some((at, index.existing_constrained_key(row)?)));
            let (places, keys): (Vec<usize>, Vec<Key>) = entries.unzip();
            if !keys.is_empty() {
                let values =
                    stmt.wait(stmt.txn.multi_get(keys, Locking { wait, ..Locking::EXCLUSIVE })).await?;
                for (at, value) in places.into_iter().zip(values) {
                    have[at] &= value.is_some() || wait != LockWait::SkipLocked;
                }
            }
        }
        Ok(have)
    }
}
