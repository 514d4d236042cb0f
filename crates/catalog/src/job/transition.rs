//! The descriptor versions of a table during an online ALTER TABLE.

use crate::descriptor::{CheckDesc, ColumnDesc, IndexDesc, IndexState, TableDesc};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{IndexId, TableId};
use crate::successor::Successor;

/// The start and the goal of an ALTER TABLE that runs concurrently with reads and writes.
///
/// ```text
/// before ──> enforced ──┬──> after     all existing rows are valid
///                       └──> before    a row is invalid, or the change was cancelled
/// ```
///
/// Invariant: if both descriptors use the same storage, columns keep their names, and their values are stored alike
/// under both types. Otherwise writers maintain a converted copy of each row in the new storage meanwhile
/// ([`Successor`]).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transition {
    /// The descriptor before the change.
    pub before: TableDesc,
    /// The descriptor if the change succeeds.
    pub after: TableDesc,
}

impl Transition {
    /// Describes the violation if the two descriptors break the invariant above.
    pub fn fault(&self) -> Option<String> {
        let Transition { before, after } = self;
        let is_kept = |old: &ColumnDesc| after.columns.iter().all(|c| c.id != old.id || c.name == old.name);
        let changed = before.columns.iter().find(|old| !self.moves() && !is_kept(old));
        changed.map(|column| format!("column {} keeps its name", column.name))
    }

    /// `true` if the rows move to another storage.
    pub fn moves(&self) -> bool {
        self.before.storage != self.after.storage
    }

    /// The intermediate version of a table whose rows move.
    pub fn replaced(&self, successor: Successor) -> TableDesc {
        let table = self.with_id_counters(&self.before, self.before.version + 1);
        TableDesc { successor: Some(Box::new(successor)), ..table }
    }

    /// The data to delete after the change has succeeded (`is_made`) or failed: single indexes, or a whole storage
    /// (`None`).
    pub fn unused(&self, is_made: bool) -> Vec<(TableId, Option<IndexId>)> {
        let (gone, kept) = if is_made { (&self.before, &self.after) } else { (&self.after, &self.before) };
        if self.moves() {
            return vec![(gone.storage, None)];
        }
        indexes_not_in(gone, kept).into_iter().map(|id| (gone.storage, Some(id))).collect()
    }

    /// The intermediate version. Writers enforce the new constraints and maintain the new indexes, but readers do not
    /// rely on them yet. Dropped columns, indexes and constraints are still present.
    ///
    /// # Panics
    /// If the rows move to another storage.
    pub fn enforced(&self) -> TableDesc {
        let Transition { before, after } = self;
        assert!(before.storage == after.storage, "table {}: rows do not move", before.name);
        assert_eq!(self.fault(), None, "table {}", before.name);
        let mut table = self.with_id_counters(before, before.version + 1);
        for column in &mut table.columns {
            let next = after.columns.iter().find(|c| c.id == column.id);
            column.refuses_null = column.nullable && next.is_some_and(|next| !next.nullable);
        }
        let added = after.columns.iter().filter(|c| before.columns.iter().all(|b| b.id != c.id));
        for column in added {
            table.columns.push(unvalidated(column.clone()));
            table.set_collation(column.id, after.collation(column.id));
        }
        let new = self.new_indexes();
        let new = after.indexes.iter().filter(|i| new.contains(&i.id)).cloned();
        table.indexes.extend(new.map(|index| IndexDesc { state: IndexState::WriteOnly, ..index }));
        let new = after.checks.iter().filter(|c| before.checks.iter().all(|b| b.oid != c.oid)).cloned();
        table.checks.extend(new.map(|check| CheckDesc { validated: false, ..check }));
        let is_new = |k: &&ForeignKeyDesc| before.foreign_keys.iter().all(|b| b.oid != k.oid);
        let new = after.foreign_keys.iter().filter(is_new).cloned();
        new.for_each(|key| table.add_unfinished(key));
        table
    }

    /// The CHECK constraints to validate against existing rows.
    pub fn checks(&self) -> impl Iterator<Item = &CheckDesc> {
        let is_validated = |c: &CheckDesc| self.before.checks.iter().any(|b| b.oid == c.oid && b.validated);
        self.after.checks.iter().filter(move |c| c.validated && !is_validated(c))
    }

    /// The foreign keys to validate against existing rows.
    pub fn foreign_keys(&self) -> impl Iterator<Item = &ForeignKeyDesc> {
        let is_validated =
            |k: &ForeignKeyDesc| self.before.foreign_keys.iter().any(|b| b.oid == k.oid && b.validated);
        self.after.foreign_keys.iter().filter(move |k| k.validated && !is_validated(k))
    }

    /// The indexes to backfill.
    pub fn new_indexes(&self) -> Vec<IndexId> {
        indexes_not_in(&self.after, &self.before)
    }

    /// The version after `current` that completes the change (`is_made`) or rolls it back.
    pub fn end(&self, current: &TableDesc, is_made: bool) -> TableDesc {
        let table =
            self.with_id_counters(if is_made { &self.after } else { &self.before }, current.version + 1);
        let mut table = TableDesc { notes: current.notes.clone(), owner: current.owner.clone(), ..table };
        if is_made {
            table.repeat_hints(&self.before, &self.after);
        }
        table
    }

    /// Copies `table` with the id counters of `after`. Column and index ids are not reused even after a rollback,
    /// because stored rows and entries may carry them.
    fn with_id_counters(&self, table: &TableDesc, version: u64) -> TableDesc {
        let TableDesc { next_column, next_index, .. } = self.after;
        TableDesc { version, quiet_changes: 0, next_column, next_index, ..table.clone() }
    }
}

/// An added column in the intermediate version: hidden from queries, but maintained by writers. If existing rows read
/// it as NULL, it stays nullable until validation, and NOT NULL applies only to new writes.
fn unvalidated(column: ColumnDesc) -> ColumnDesc {
    let may_be_null = column.nullable || column.missing.is_none();
    ColumnDesc {
        hidden: true,
        refuses_null: may_be_null && !column.nullable,
        nullable: may_be_null,
        ..column
    }
}

fn indexes_not_in(table: &TableDesc, other: &TableDesc) -> Vec<IndexId> {
    table.indexes.iter().map(|i| i.id).filter(|id| other.index(*id).is_none()).collect()
}
