//! The order in which an available transaction has written its rows. A [rehearsal](super::rehearsal) needs it to show
//! each trigger the rows of its own moment, and a difference of rows does not have it.

use std::collections::{BTreeMap, BTreeSet};

use meridian_available::WRITE_BYTES_MAX;
use meridian_catalog::{TableDesc, TriggerEvent};
use meridian_datum::Datum;
use meridian_plan::same_value;
use prost::Message;

use super::record::{Values, value_bytes};
use super::stamping::Stamping;
use crate::changes::Written;
use crate::context::Statement;

/// The steps that an open transaction keeps in memory.
const OPEN_BYTES_MAX: usize = 16 * WRITE_BYTES_MAX;

/// The steps that a write records. They lack the last values of each row.
const RECORDED_BYTES_MAX: usize = 2 * WRITE_BYTES_MAX;

/// Rows of one table that a statement has written together. Writes store it, so tags never change.
///
/// A batch without steps marks the moment at which deferred triggers began to run.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Batch {
    #[prost(uint32, tag = "1")]
    pub(super) table: u32,
    /// A [`TriggerEvent`].
    #[prost(uint32, tag = "2")]
    event: u32,
    /// The number of batches before the statement came to its first row. With `depth` it names the statement.
    #[prost(uint32, tag = "3")]
    pub(super) start: u32,
    /// The number of triggers around the statement.
    #[prost(uint32, tag = "4")]
    pub(super) depth: u32,
    /// A position among the write's authors. The action of a foreign key has none.
    #[prost(uint32, optional, tag = "5")]
    pub(super) author: Option<u32>,
    /// The table has triggers for this event, and triggers have written rows of the write.
    #[prost(bool, tag = "6")]
    pub(super) has_triggered: bool,
    #[prost(message, repeated, tag = "7")]
    pub(super) steps: Vec<Step>,
}

/// One change of one row. Writes store it, so tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Step {
    /// The steps of a row have the same number, whichever keys it passes through.
    #[prost(uint32, tag = "1")]
    pub(super) row: u32,
    /// A last step has no values, since the merge decides them. Its key is that of the row's record.
    #[prost(bool, tag = "2")]
    pub(super) is_last: bool,
    #[prost(btree_map = "uint32, bytes", tag = "3")]
    pub(super) key: Values,
    /// The old values of the changed columns whose rules combine values.
    #[prost(btree_map = "uint32, bytes", tag = "4")]
    pub(super) old: Values,
    #[prost(btree_map = "uint32, bytes", tag = "5")]
    pub(super) new: Values,
    /// The new key of an update that changes it.
    #[prost(btree_map = "uint32, bytes", tag = "6")]
    pub(super) moves_to: Values,
}

impl Batch {
    pub(super) fn is(&self, event: TriggerEvent) -> bool {
        self.event == event as u32
    }
}

impl Step {
    fn new(table: &TableDesc, layout: &Stamping, old: Option<&[Datum]>, new: &[Datum]) -> Step {
        let (key, next_key) = (layout.key_values(old.unwrap_or(new)), layout.key_values(new));
        let moves_to = if next_key == key { Values::new() } else { next_key };
        let mut step = Step { key, moves_to, ..Step::default() };
        for column in layout.columns.iter().filter(|column| !table.columns[column.ordinal].hidden) {
            let (old, new) = (old.map(|old| &old[column.ordinal]), &new[column.ordinal]);
            if !same_value(old.unwrap_or(&Datum::Null), new) {
                step.new.insert(column.id, value_bytes(new));
                step.old.extend(old.filter(|_| column.combines()).map(|old| (column.id, value_bytes(old))));
            }
        }
        step
    }
}

/// The steps of an open available transaction. [`Deferred`](crate::Deferred) counts the batches that are in force, so a
/// savepoint or a statement's retry undoes the others.
#[derive(Debug, Default)]
pub(super) struct Steps {
    batches: Vec<Batch>,
    /// The size of all batches so far, also of undone ones.
    bytes: usize,
}

impl Steps {
    pub(super) fn note(
        &mut self,
        stmt: &Statement,
        (table, layout): (&TableDesc, &Stamping),
        author: Option<u32>,
        rows: Written<'_>,
    ) {
        let step =
            |old: Option<&Vec<Datum>>, new: &[Datum]| Step::new(table, layout, old.map(Vec::as_slice), new);
        let (event, steps): (_, Vec<Step>) = match rows {
            Written::Inserted(rows) => {
                (TriggerEvent::Insert, rows.iter().map(|row| step(None, row)).collect())
            }
            Written::Updated(old, new) => {
                (TriggerEvent::Update, old.iter().zip(new).map(|(old, new)| step(Some(old), new)).collect())
            }
            Written::Deleted(rows) => {
                (TriggerEvent::Delete, rows.iter().map(|row| step(Some(row), row)).collect())
            }
        };
        if !steps.is_empty() {
            let (table, event, start, depth) =
                (table.id.0, event as u32, stmt.first_batch(), stmt.trigger_depth);
            self.push(stmt, Batch { table, event, start, depth, author, has_triggered: false, steps });
        }
    }

    /// Notes that deferred triggers begin to run.
    pub(super) fn note_deferred_triggers(&mut self, stmt: &Statement) {
        self.push(stmt, Batch::default());
    }

    fn push(&mut self, stmt: &Statement, batch: Batch) {
        self.bytes += batch.encoded_len();
        if self.bytes > OPEN_BYTES_MAX {
            self.batches = Vec::new();
            return;
        }
        self.batches.truncate(stmt.deferred.batches() as usize);
        self.batches.push(batch);
        stmt.deferred.set_batches(self.batches.len() as u32);
    }

    /// The ids of the tables in the batches.
    pub(super) fn tables(&self) -> BTreeSet<u32> {
        self.batches.iter().map(|batch| batch.table).collect()
    }

    /// The batches for the write's record. There are none if they would be too large.
    pub(super) fn recorded(&self, stmt: &Statement) -> Vec<Batch> {
        struct Row {
            is_inserted: bool,
            /// The key in the transaction's snapshot, or else the last one.
            key: Values,
            last_step: (usize, usize),
        }
        let mut batches: Vec<Batch> =
            self.batches.iter().take(stmt.deferred.batches() as usize).cloned().collect();
        let (mut rows, mut by_key) = (Vec::<Row>::new(), BTreeMap::new());
        for (number, batch) in batches.iter_mut().enumerate() {
            let (table, is_inserted) = (batch.table, batch.is(TriggerEvent::Insert));
            // The rows of a batch may trade their keys, so all leave the old ones first.
            for (at, step) in batch.steps.iter_mut().enumerate() {
                step.row = by_key.remove(&(table, step.key.clone())).unwrap_or_else(|| {
                    rows.push(Row { is_inserted, key: step.key.clone(), last_step: (0, 0) });
                    rows.len() as u32 - 1
                });
                rows[step.row as usize].last_step = (number, at);
            }
            for step in batch.steps.iter().filter(|_| !batch.is(TriggerEvent::Delete)) {
                let key = if step.moves_to.is_empty() { &step.key } else { &step.moves_to };
                by_key.insert((table, key.clone()), step.row);
                let row = &mut rows[step.row as usize];
                if row.is_inserted {
                    row.key.clone_from(key);
                }
            }
        }
        for Row { key, last_step: (batch, at), .. } in rows {
            let step = &mut batches[batch].steps[at];
            *step = Step { row: step.row, is_last: true, key, ..Step::default() };
        }
        let bytes: usize = batches.iter().map(Batch::encoded_len).sum();
        if bytes > RECORDED_BYTES_MAX { Vec::new() } else { batches }
    }
}

impl Statement {
    /// The number of batches before this statement's first row. The first call fixes it, so it must come before the
    /// row's BEFORE triggers.
    pub(crate) fn first_batch(&self) -> u32 {
        self.events.first_batch(self.deferred.batches())
    }
}
