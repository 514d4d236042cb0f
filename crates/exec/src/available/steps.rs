//! The order in which an available transaction has written its rows. A [rehearsal](super::rehearsal) needs it to show
//! each trigger the rows of its own moment, and a difference of rows does not have it.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

use meridian_available::WRITE_BYTES_MAX;
use meridian_catalog::{TableDesc, TableId, TriggerEvent};
use meridian_datum::{Datum, Result};
use meridian_plan::same_value;
use prost::Message;

use super::record::{Values, value_bytes};
use super::stamping::Stamping;
use crate::changes::Written;
use crate::context::Statement;
use crate::large;
use crate::memory::Reservation;

/// The steps that an open transaction keeps in memory.
const OPEN_BYTES_MAX: usize = 16 * WRITE_BYTES_MAX;

/// The steps that a write records. They lack the last values of each row.
const RECORDED_BYTES_MAX: usize = 2 * WRITE_BYTES_MAX;

/// About the memory of a map with a few values, without these. It is often far more than their size.
const MAP_BYTES: usize = 320;

/// Rows of one table that a statement has written together. Writes store it, so tags never change.
///
/// A batch without steps marks the moment at which deferred triggers began to run.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Batch {
    #[prost(uint32, tag = "1")]
    pub(super) table: u32,
    /// A [`TriggerEvent`].
    #[prost(uint32, tag = "2")]
    pub(super) event: u32,
    /// The number of batches before the statement came to its first row. With `depth` it names the statement.
    #[prost(uint32, tag = "3")]
    pub(super) start: u32,
    /// The number of triggers around the statement.
    #[prost(uint32, tag = "4")]
    pub(super) depth: u32,
    /// A position among the write's authors. The action of a foreign key has one only for its triggers.
    #[prost(uint32, optional, tag = "5")]
    pub(super) author: Option<u32>,
    /// The table has triggers for this event, and triggers have written rows of the write.
    #[prost(bool, tag = "6")]
    pub(super) has_triggered: bool,
    #[prost(message, repeated, tag = "7")]
    pub(super) steps: Vec<Step>,
    /// The number of foreign keys' actions around the rows.
    #[prost(uint32, tag = "8")]
    pub(super) actions: u32,
    /// The columns that an update's statement has assigned.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) assigned: Vec<u32>,
    /// With `wait`, the [modes](crate::Deferred::modes) of the constraints.
    #[prost(bool, optional, tag = "10")]
    pub(super) all_wait: Option<bool>,
    #[prost(btree_map = "uint32, bool", tag = "11")]
    pub(super) wait: BTreeMap<u32, bool>,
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
    #[prost(message, optional, tag = "7")]
    pub(super) edits: Option<Edits>,
}

/// The changes of BEFORE triggers to a row, which a rehearsal takes back before it calls them. Tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Edits {
    /// The changed columns to which the statement has given no value.
    #[prost(uint32, repeated, tag = "1")]
    pub(super) unassigned: Vec<u32>,
    /// The statement's values of the others, unless an update combines them.
    #[prost(btree_map = "uint32, bytes", tag = "2")]
    pub(super) given: Values,
    /// The old values and the statement's, in the columns that an update combines.
    #[prost(btree_map = "uint32, bytes", tag = "3")]
    pub(super) old: Values,
    #[prost(btree_map = "uint32, bytes", tag = "4")]
    pub(super) new: Values,
}

impl Batch {
    pub(super) fn is(&self, event: TriggerEvent) -> bool {
        self.event == event as u32
    }

    /// An estimate of its memory.
    fn held_bytes(&self) -> usize {
        let maps = self.steps.iter().flat_map(|step| [&step.key, &step.old, &step.new, &step.moves_to]);
        let maps = maps.filter(|map| !map.is_empty()).count();
        size_of::<Batch>() + self.steps.len() * size_of::<Step>() + maps * MAP_BYTES + self.encoded_len()
    }
}

impl Step {
    fn new(
        table: &TableDesc,
        layout: &Stamping,
        old: Option<&[Datum]>,
        new: &[Datum],
        assigned: &[usize],
    ) -> Step {
        let (key, next_key) = (layout.key_values(old.unwrap_or(new)), layout.key_values(new));
        let moves_to = if next_key == key { Values::new() } else { next_key };
        let mut step = Step { key, moves_to, ..Step::default() };
        for column in layout.columns.iter().filter(|column| !table.columns[column.ordinal].hidden) {
            let (old, new) = (old.map(|old| &old[column.ordinal]), &new[column.ordinal]);
            // An assignment of the value that the write saw may replace an unseen one.
            let is_assigned = assigned.contains(&column.ordinal) && !large::in_row(from_ref(new));
            if is_assigned || !same_value(old.unwrap_or(&Datum::Null), new) {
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
    /// The memory of the same batches.
    held_bytes: usize,
    /// Charges that memory to the latest statement that has written, and to its role and its node.
    reservation: Option<Reservation>,
    /// The ordinals that the latest update of each table has assigned.
    assigned: BTreeMap<TableId, Vec<usize>>,
    /// The edits of the latest row that has passed BEFORE triggers, with its table, its key, and whether it is new.
    edits: Option<((TableId, Values, bool), Edits)>,
    /// The author with the settings that the latest BEFORE triggers have found, which they may have changed since.
    pub(super) firing: Option<(TableId, TriggerEvent, u32)>,
}

impl Steps {
    pub(super) fn note_assigned(&mut self, table: TableId, assigned: &[usize]) {
        assigned.clone_into(self.assigned.entry(table).or_default());
    }

    pub(super) fn note_edits(
        &mut self,
        (table, layout): (&TableDesc, &Stamping),
        old: Option<&[Datum]>,
        [given, edited]: [&[Datum]; 2],
        assigned: &[usize],
    ) {
        let mut edits = Edits::default();
        for (at, column) in table.columns.iter().enumerate() {
            if column.hidden || column.generated || same_value(&given[at], &edited[at]) {
                continue;
            }
            let combines = layout.columns.iter().any(|merged| merged.ordinal == at && merged.combines());
            match old {
                _ if large::in_row(from_ref(&given[at])) => edits.unassigned.extend(old.map(|_| column.id.0)),
                Some(_) if !assigned.contains(&at) => edits.unassigned.push(column.id.0),
                Some(old) if combines => {
                    edits.old.insert(column.id.0, value_bytes(&old[at]));
                    edits.new.insert(column.id.0, value_bytes(&given[at]));
                }
                _ => drop(edits.given.insert(column.id.0, value_bytes(&given[at]))),
            }
        }
        let row = || (table.id, layout.key_values(old.unwrap_or(edited)), old.is_none());
        self.edits = (edits != Edits::default()).then(|| (row(), edits));
    }

    pub(super) fn note(
        &mut self,
        stmt: &Statement,
        (table, layout): (&TableDesc, &Stamping),
        author: Option<u32>,
        rows: Written<'_>,
    ) -> Result<()> {
        let assigned = self.assigned.get(&table.id).filter(|_| matches!(rows, Written::Updated(..)));
        let assigned = assigned.cloned().unwrap_or_default();
        let step = |old: Option<&Vec<Datum>>, new: &[Datum]| {
            Step::new(table, layout, old.map(Vec::as_slice), new, &assigned)
        };
        let (event, mut steps): (_, Vec<Step>) = match rows {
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
        let Some(last) = steps.last_mut() else { return Ok(()) };
        let row = (table.id, last.key.clone(), event == TriggerEvent::Insert);
        let edits = self.edits.take().filter(|(of, _)| *of == row && event != TriggerEvent::Delete);
        last.edits = edits.map(|(_, edits)| edits);
        let firing = self.firing.take().filter(|of| (of.0, of.1) == (table.id, event));
        let author = firing.map(|of| of.2).or(author);
        let (all_wait, wait) = stmt.deferred.modes();
        let batch = Batch {
            table: table.id.0,
            event: event as u32,
            start: stmt.first_batch(),
            depth: stmt.trigger_depth,
            author,
            has_triggered: false,
            steps,
            actions: stmt.action_depth,
            assigned: assigned.iter().filter_map(|at| Some(table.columns.get(*at)?.id.0)).collect(),
            all_wait,
            wait,
        };
        let held_bytes = self.held_bytes + batch.held_bytes();
        self.reservation.insert(stmt.memory.reservation()).grow(held_bytes)?;
        self.held_bytes = held_bytes;
        self.push(stmt, batch);
        Ok(())
    }

    /// Notes that deferred triggers begin to run, under the role of this author.
    pub(super) fn note_deferred_triggers(&mut self, stmt: &Statement, is_end: bool, author: u32) {
        let (all_wait, wait) = if is_end { (Some(false), BTreeMap::new()) } else { stmt.deferred.modes() };
        self.push(stmt, Batch { all_wait, wait, author: Some(author), ..Batch::default() });
    }

    fn push(&mut self, stmt: &Statement, batch: Batch) {
        self.bytes += batch.encoded_len();
        if self.bytes > OPEN_BYTES_MAX {
            (self.batches, self.held_bytes, self.reservation) = (Vec::new(), 0, None);
            return;
        }
        self.batches.truncate(stmt.deferred.batches() as usize);
        self.batches.push(batch);
        stmt.deferred.set_batches(self.batches.len() as u32);
    }

    /// The ids of the written tables, in the order of their first batches.
    pub(super) fn tables(&self, stmt: &Statement) -> Vec<u32> {
        let mut known = BTreeSet::new();
        let batches = self.batches.iter().take(stmt.deferred.batches() as usize);
        batches.map(|batch| batch.table).filter(|table| known.insert(*table)).collect()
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
            *step = Step { row: step.row, is_last: true, key, edits: step.edits.take(), ..Step::default() };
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
