//! A writer that changes primary keys keeps each row as due, or as done, as it was for the walks of its table (J-1).
//!
//! The shared lock on the checkpoint lasts until the commit, so no batch runs between the verdict and the move.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, Checkpoint, TableId};
use meridian_datum::Result;
use meridian_keys::JobId;
use meridian_kv_api::Locking;
use meridian_types::Key;

use crate::context::Statement;
use crate::dml::{TableRow, WRITE_ROWS};
use crate::kv_error::sql_error;
use crate::table::IndexWriter;

/// Rows between their old and their new keys. Rows may trade keys, so all must leave before the first arrives.
#[derive(Default)]
pub(crate) struct Moves {
    walks: Vec<Verdicts>,
}

/// For each moving row, whether one walk has yet to change it.
struct Verdicts {
    job: JobId,
    checkpoint: Checkpoint,
    are_due: Vec<bool>,
}

/// The jobs that walk the table. A partition that was attached after a job's start has no mark of its own.
fn walks(catalog: &CatalogSnapshot, table: TableId) -> BTreeSet<JobId> {
    let Some(table) = catalog.table(table) else { return BTreeSet::new() };
    let above = catalog.partition_ancestors(table);
    above.into_iter().chain([table]).flat_map(|table| table.notes.walks.iter().copied()).collect()
}

fn keys_of(primary: &IndexWriter, rows: &[TableRow]) -> Result<Vec<Key>> {
    rows.iter().map(|row| primary.key(row)).collect()
}

impl Moves {
    /// Takes rows from their keys in a table.
    pub(crate) async fn leave(
        stmt: &Statement,
        table: TableId,
        primary: &IndexWriter,
        rows: &[TableRow],
    ) -> Result<Moves> {
        let jobs = walks(&stmt.catalog, table);
        if jobs.is_empty() {
            return Ok(Moves::default());
        }
        Moves::leave_keys(stmt, jobs, &keys_of(primary, rows)?).await
    }

    async fn leave_keys(stmt: &Statement, jobs: BTreeSet<JobId>, keys: &[Key]) -> Result<Moves> {
        let mut walks = Vec::new();
        for job in jobs {
            let stored = stmt.cancel.guard(Checkpoint::get(&*stmt.txn, job, Locking::SHARED)).await?;
            let Some(checkpoint) = stored.map_err(|e| e.into_sql(sql_error))? else { continue };
            let mut are_due = Vec::with_capacity(keys.len());
            for chunk in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
                let wanted = chunk.iter().map(|key| checkpoint.note_key(job, key)).collect();
                let notes = stmt.wait(stmt.txn.multi_get(wanted, Locking::EXCLUSIVE)).await?;
                let mut removals = Vec::new();
                for (key, note) in chunk.iter().zip(notes) {
                    are_due.push(checkpoint.is_starting || checkpoint.is_ahead(key) != note.is_some());
                    removals.extend(note.map(|_| checkpoint.note(job, key, false)));
                }
                stmt.wait(stmt.txn.write(removals)).await?;
            }
            walks.push(Verdicts { job, checkpoint, are_due });
        }
        Ok(Moves { walks })
    }

    /// Puts the same rows, in the same order, on their new keys.
    pub(crate) async fn arrive(
        &self,
        stmt: &Statement,
        primary: &IndexWriter,
        rows: &[TableRow],
    ) -> Result<()> {
        if self.walks.is_empty() {
            return Ok(());
        }
        self.arrive_keys(stmt, &keys_of(primary, rows)?).await
    }

    async fn arrive_keys(&self, stmt: &Statement, keys: &[Key]) -> Result<()> {
        for Verdicts { job, checkpoint, are_due } in &self.walks {
            assert_eq!(keys.len(), are_due.len(), "each row that has left arrives");
            // A key without need of a note may still have that of a deleted row, which this removes.
            let note = |(key, is_due): (&Key, &bool)| {
                checkpoint.note(*job, key, checkpoint.is_ahead(key) != *is_due)
            };
            let notes = keys.iter().zip(are_due).map(note).collect();
            stmt.wait(stmt.txn.write(notes)).await?;
        }
        Ok(())
    }
}

/// Notes the rows of an UPDATE whose primary key changes within one table.
pub(crate) async fn note_moves(
    stmt: &Statement,
    (table, primary): (TableId, &IndexWriter),
    old: &[TableRow],
    new: &[TableRow],
) -> Result<()> {
    let jobs = walks(&stmt.catalog, table);
    if jobs.is_empty() {
        return Ok(());
    }
    let pairs = keys_of(primary, old)?.into_iter().zip(keys_of(primary, new)?);
    let (from, to): (Vec<Key>, Vec<Key>) = pairs.filter(|(old, new)| old != new).unzip();
    if from.is_empty() {
        return Ok(());
    }
    Moves::leave_keys(stmt, jobs, &from).await?.arrive_keys(stmt, &to).await
}
