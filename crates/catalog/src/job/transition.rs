//! The descriptor versions of a table during an online ALTER TABLE.

use crate::descriptor::{CheckDesc, ColumnDesc, IndexColumn, IndexDesc, IndexState, TableDesc};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::IndexId;
use crate::successor::Successor;

/// The storage parameter that marks a check or a foreign key while its ALTER TABLE may still fail. Its value is the
/// constraint's oid. Nodes of every release keep such a parameter, and their backups leave it out.
const UNFINISHED: &str = "meridian_unfinished_key";

impl TableDesc {
    /// `true` for a check or a foreign key whose change may still fail. It must neither refuse a row nor act.
    pub fn is_unfinished(&self, oid: u32) -> bool {
        let names_it = |(name, value): &(String, String)| name == UNFINISHED && value.parse() == Ok(oid);
        self.is_scaffold_constraint(oid) || self.storage_parameters.iter().any(names_it)
    }

    fn mark_unfinished(&mut self, oid: u32) {
        self.storage_parameters.push((UNFINISHED.to_owned(), oid.to_string()));
    }
}

/// The start and the goal of an ALTER TABLE that runs concurrently with reads and writes.
///
/// ```text
/// before ──> [prepared] ──> enforced ──┬──> after     all existing rows are valid
///                                      └──> before    a row is invalid, or the change was cancelled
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
    pub fn unused(&self, is_made: bool) -> Vec<(&TableDesc, Option<IndexId>)> {
        let (gone, kept) = if is_made { (&self.before, &self.after) } else { (&self.after, &self.before) };
        if self.moves() {
            return vec![(gone, None)];
        }
        indexes_not_in(gone, kept).into_iter().map(|id| (gone, Some(id))).collect()
    }

    /// The hidden indexes that must be complete before writers enforce a new foreign key, because the deletion of a
    /// parent looks for its children there. An index on a new column is complete for that purpose at once.
    pub fn finders(&self) -> Vec<IndexId> {
        let Transition { before, after } = self;
        let is_old = |part: &IndexColumn| before.columns.iter().any(|column| column.id == part.column);
        let has_new_key = self.new_keys().next().is_some() && !self.moves();
        let new = after.indexes.iter().filter(|index| has_new_key && before.index(index.id).is_none());
        new.filter(|index| index.is_internal && index.columns.iter().all(is_old))
            .map(|index| index.id)
            .collect()
    }

    /// The foreign keys that the change adds.
    pub fn new_keys(&self) -> impl Iterator<Item = &ForeignKeyDesc> {
        self.after.foreign_keys.iter().filter(|key| self.before.foreign_keys.iter().all(|b| b.oid != key.oid))
    }

    /// The version in which the job builds the [finders](Self::finders).
    pub fn prepared(&self) -> TableDesc {
        let (mut table, finders) =
            (self.with_id_counters(&self.before, self.before.version + 1), self.finders());
        let new = self.after.indexes.iter().filter(|index| finders.contains(&index.id)).cloned();
        table.indexes.extend(new.map(|index| IndexDesc { state: IndexState::WriteOnly, ..index }));
        table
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
        let (new, finders) = (self.new_indexes(), self.finders());
        let state = |id| if finders.contains(&id) { IndexState::Public } else { IndexState::WriteOnly };
        let new = after.indexes.iter().filter(|i| new.contains(&i.id)).cloned();
        table.indexes.extend(new.map(|index| IndexDesc { state: state(index.id), ..index }));
        for check in after.checks.iter().filter(|c| before.checks.iter().all(|b| b.oid != c.oid)) {
            table.checks.push(CheckDesc { validated: false, ..check.clone() });
            table.mark_unfinished(check.oid);
        }
        for key in self.new_keys() {
            table.foreign_keys.push(ForeignKeyDesc { validated: false, ..key.clone() });
            table.mark_unfinished(key.oid);
        }
        table
    }

    /// The same as the version after `current`, which is [prepared](Self::prepared) and may have got other notes.
    pub fn enforced_after(&self, current: &TableDesc) -> TableDesc {
        let (version, notes, owner) = (current.version + 1, current.notes.clone(), current.owner.clone());
        let mut table = TableDesc { version, notes, owner, ..self.enforced() };
        for column in self.after.columns.iter().filter(|c| current.columns.iter().all(|b| b.id != c.id)) {
            table.set_collation(column.id, self.after.collation(column.id));
        }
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
            table.notes.conversions = self.after.notes.conversions;
            table.notes.dropped_columns.extend(&self.after.notes.dropped_columns);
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
