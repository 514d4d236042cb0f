//! Decides what each row of a write does at its turn, by its intent and by the rights of its authors.

use std::cmp::Ordering;
use std::sync::Arc;

use meridian_available::merge::{RowStamps, Step};
use meridian_catalog::{ColumnId, MergeRule, Privileges};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::same_value;

use super::conflicts::{Conflict, DELETED, MERGED, SKIPPED};
use super::intent::Upsert;
use super::legend::{Legend, row_json};
use super::policies::{Guard, Policies};
use super::record::{RowRecord, TableRecord, Values, WriteRecord, stamps_in, stamps_of, value_of};
use super::table::{Change, Current, Outcome, TableMerger, zero};
use super::turn::Turn;
use crate::context::Statement;
use crate::dml::{TableRow, duplicate_key};
use crate::table::IndexWriter;

/// The findings of a write's turn, over all its tables.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) conflicts: Vec<Conflict>,
    /// The directions in which counters have changed.
    applied: Vec<Ordering>,
    /// The directions of the changes of counters whose rows are gone, with the names of their tables.
    lost: Vec<(Ordering, String)>,
}

impl Findings {
    /// A write that lowers one counter and raises another is a transfer. It must not lose one of its sides.
    pub(super) fn check_transfer(&self) -> Result<()> {
        match self.lost.iter().find(|(way, _)| self.applied.contains(&way.reverse())) {
            Some((_, table)) => Err(gone(table, "the write moves an amount from or to it")),
            None => Ok(()),
        }
    }
}

fn gone(table: &str, but: &str) -> SqlError {
    let message = format!("a row of table \"{table}\" was deleted, but {but}");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// One write's rows of one table, at its turn.
pub(super) struct TableTurn<'a> {
    /// Runs as the table's owner.
    pub(super) stmt: &'a Statement,
    pub(super) merger: &'a TableMerger,
    pub(super) write: &'a WriteRecord,
    pub(super) written: &'a TableRecord,
    pub(super) turn: &'a Turn,
    pub(super) policies: &'a Policies,
    pub(super) findings: &'a mut Findings,
}

impl<'a> TableTurn<'a> {
    /// Writes the merged rows. Insertions come last, so that they find the keys free that other rows give up.
    /// Foreign keys are settled once all tables of the write are done.
    pub(super) async fn apply(&mut self) -> Result<()> {
        let (mut insertions, changes): (Vec<&'a RowRecord>, Vec<&'a RowRecord>) =
            self.written.rows.iter().partition(|row| row.inserts && !row.deletes);
        let mut out = Outcome::default();
        for (row, current) in changes.iter().zip(self.merger.read(self.stmt, &changes).await?) {
            self.stmt.checkpoint().await?;
            if !self.change(row, current, &mut out).await? {
                self.miss(row)?;
                insertions.extend(row.inserts.then_some(*row));
            }
        }
        self.merger.write(self.stmt, std::mem::take(&mut out)).await?;
        for (row, current) in insertions.iter().zip(self.merger.read(self.stmt, &insertions).await?) {
            self.stmt.checkpoint().await?;
            self.insert(row, current, &mut out).await?;
        }
        self.merger.write(self.stmt, out).await
    }

    /// Updates, moves, replaces or deletes the row that the write saw. Returns `false` if that row is gone.
    async fn change(
        &mut self,
        row: &RowRecord,
        current: Option<TableRow>,
        out: &mut Outcome,
    ) -> Result<bool> {
        let (stmt, merger, Some(current)) = (self.stmt, self.merger, current) else { return Ok(false) };
        let seen = row.seen.clone().map(stamps_of).unwrap_or_default();
        let stamps = stamps_in(&current[merger.layout.ordinal])?;
        let step = row.action().step(&seen, Some(&stamps));
        if matches!(step, Step::Skip | Step::Join) {
            return Ok(false);
        }
        let as_seen = merger.fill(current.clone(), &row.old)?;
        let has_news =
            stamps.has_news_for(&seen) || !as_seen.iter().zip(&current).all(|(a, b)| same_value(a, b));
        let mut guards = Vec::new();
        // The row may also lack a change that the write saw, and that was rejected.
        if has_news || seen.has_news_for(&stamps) {
            guards = self.guards(row, if row.deletes { Privileges::DELETE } else { Privileges::UPDATE })?;
            // A plain write has no settings. Its origin has checked the policies that read no unseen change.
            if self.write.is_plain() && stamps.born == seen.born {
                guards.retain(|guard| guard.reads(|at| self.is_unseen(at, &seen, &stamps)));
            }
        }
        for guard in &guards {
            guard.check_current(stmt, &current).await?;
        }
        if step == Step::Change {
            // The triggers have acted on an old value that another write has replaced, perhaps by the same new one.
            let mut replaced =
                merger.layout.columns.iter().filter(|c| !c.combines() && row.new.contains_key(&c.id));
            if row.has_triggered && replaced.any(|column| self.is_unseen(column.ordinal, &seen, &stamps)) {
                self.list(MERGED, row);
            }
            let mut merged = Current { row: current.clone(), stamps };
            let change = Change { key: &row.key, old: &row.old, new: &row.new, seen: &seen };
            self.merge(change, &mut merged).await?;
            merged.row = merger.fill(merged.row, &row.moves_to)?;
            if !row.moves_to.is_empty() {
                merger.check_key(stmt, &merged.row).await?;
            }
            self.replace(current, merged, &guards, out).await?;
            return Ok(true);
        }
        if has_news {
            let table = merger.table();
            self.findings.conflicts.push(Conflict::new(DELETED, table, &row.key, row_json(table, &current)));
        }
        if step == Step::Remove {
            out.removed.push(current);
        } else {
            out.new.push(merger.create(stmt, row, self.written.next_column, self.turn).await?);
            out.old.push(current);
        }
        Ok(true)
    }

    fn is_unseen(&self, ordinal: usize, seen: &RowStamps, stamps: &RowStamps) -> bool {
        let column = &self.merger.table().columns[ordinal];
        column.generated || seen.columns.get(&column.id.0) != stamps.columns.get(&column.id.0)
    }

    /// Lists a change whose row was deleted or has another key, or rejects a write whose other parts depend on it.
    fn miss(&mut self, row: &RowRecord) -> Result<()> {
        let table = self.merger.table();
        if row.has_triggered {
            return Err(gone(&table.name, "the write has the effects of its triggers"));
        }
        if !row.deletes {
            let ways = self.directions(&row.old, &row.new)?;
            self.findings.lost.extend(ways.into_iter().map(|way| (way, table.name.clone())));
        }
        // A deletion is listed too: its row may live on under another key.
        self.list(DELETED, row);
        Ok(())
    }

    async fn insert(&mut self, row: &RowRecord, current: Option<TableRow>, out: &mut Outcome) -> Result<()> {
        let (stmt, merger, table) = (self.stmt, self.merger, self.merger.table());
        let current = match (current, &row.upsert) {
            (Some(current), None) if !table.quorums().rejects_duplicates => {
                return self.join(row, current, out).await;
            }
            (Some(current), Some(upsert)) if upsert.resolves(&table.primary) => {
                return self.upsert(row, upsert, current, out).await;
            }
            (current, _) => current,
        };
        let new = merger.create(stmt, row, self.written.next_column, self.turn).await?;
        // Later statements have changed the row by its primary key, so they could not follow it to another one.
        if let Some(upsert) =
            row.upsert.as_ref().filter(|u| !u.updates && u.later.is_empty() && !row.has_triggered)
            && self.meets_other_key(upsert, &new).await?
        {
            self.list(SKIPPED, row);
            return Ok(());
        }
        if current.is_some() {
            return Err(duplicate_key(stmt, table, &merger.writer.primary, &new));
        }
        self.count(&Values::new(), &row.new)?;
        out.added.push(new);
        Ok(())
    }

    /// `true` if a new row conflicts in a secondary index that its ON CONFLICT names.
    async fn meets_other_key(&self, upsert: &Upsert, new: &[Datum]) -> Result<bool> {
        let (stmt, writer, table) = (self.stmt, &self.merger.writer, self.merger.table());
        let is_arbiter = |index: &IndexWriter| {
            !index.is_of_successor() && table.index(index.id).is_some_and(|index| upsert.resolves(index))
        };
        for index in writer.unique_indexes().skip(1) {
            if is_arbiter(index)
                && let Some(key) = index.constrained_key(new)?
                && stmt.written_at(key, Locking::EXCLUSIVE).await?.is_some()
            {
                return Ok(true);
            }
        }
        for exclusion in &writer.exclusions {
            if is_arbiter(exclusion.index()) && !Box::pin(exclusion.admits(stmt, new)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Merges a plain insertion into another one. That is an update, and needs the rights of one.
    async fn join(&mut self, row: &RowRecord, current: TableRow, out: &mut Outcome) -> Result<()> {
        let table = self.merger.table();
        let columns: Vec<ColumnId> =
            table.columns.iter().map(|c| c.id).filter(|id| row.new.contains_key(&id.0)).collect();
        for author in self.write.authors_of(&self.stmt.catalog, table, row, Privileges::INSERT) {
            author.may_update(self.stmt, self.write, table, &columns)?;
        }
        let mut guards = self.guards(row, Privileges::INSERT)?;
        guards.extend(self.guards(row, Privileges::UPDATE)?);
        self.meet(row, &[(&Values::new(), &row.new)], &guards, current, out).await?;
        if row.has_triggered {
            self.list(MERGED, row);
        }
        Ok(())
    }

    /// Resolves a conflict of the primary key. The statement has proved the privileges for DO UPDATE already.
    async fn upsert(
        &mut self,
        row: &RowRecord,
        upsert: &Upsert,
        current: TableRow,
        out: &mut Outcome,
    ) -> Result<()> {
        if row.has_triggered && !upsert.updates {
            // The write has the effects of triggers for a row that is not inserted.
            return Err(duplicate_key(self.stmt, self.merger.table(), &self.merger.writer.primary, &current));
        }
        let mut guards = self.guards(row, Privileges::UPDATE)?;
        if upsert.updates {
            guards.extend(self.guards(row, Privileges::INSERT)?);
        }
        let [set, later] = upsert.changes(&row.new);
        self.meet(row, &[(&set.old, &set.new), (&later.old, &later.new)], &guards, current, out).await?;
        if !upsert.updates || row.has_triggered {
            self.list(if upsert.updates { MERGED } else { SKIPPED }, row);
        }
        Ok(())
    }

    /// Applies pairs of old and new values to the row that an insertion meets.
    async fn meet(
        &mut self,
        row: &RowRecord,
        changes: &[(&Values, &Values)],
        guards: &[Arc<Guard>],
        current: TableRow,
        out: &mut Outcome,
    ) -> Result<()> {
        for guard in guards {
            guard.check_current(self.stmt, &current).await?;
        }
        let mut merged =
            Current { stamps: stamps_in(&current[self.merger.layout.ordinal])?, row: current.clone() };
        // Later writes that saw the insertion find this row, even if the insertion has changed no value.
        merged.stamps.born.insert(self.turn.stamp);
        for &(old, new) in changes {
            self.merge(Change { key: &row.key, old, new, seen: &RowStamps::default() }, &mut merged).await?;
        }
        self.replace(current, merged, guards, out).await
    }

    async fn merge(&mut self, change: Change<'_>, merged: &mut Current) -> Result<()> {
        self.count(change.old, change.new)?;
        self.merger.merge(self.stmt, change, merged, self.turn, &mut self.findings.conflicts).await
    }

    async fn replace(
        &self,
        current: TableRow,
        merged: Current,
        guards: &[Arc<Guard>],
        out: &mut Outcome,
    ) -> Result<()> {
        let new = self.merger.finish(merged, self.turn)?;
        for guard in guards {
            guard.check_merged(self.stmt, &new).await?;
        }
        out.old.push(current);
        out.new.push(new);
        Ok(())
    }

    /// The policies of the authors that have used a privilege on a row.
    fn guards(&self, row: &RowRecord, privilege: Privileges) -> Result<Vec<Arc<Guard>>> {
        let table = self.merger.table();
        if !table.notes.security.enabled {
            return Ok(Vec::new());
        }
        let authors = self.write.authors_of(&self.stmt.catalog, table, row, privilege);
        authors
            .into_iter()
            .filter_map(|author| self.policies.guard(self.stmt, table, author).transpose())
            .collect()
    }

    fn list(&mut self, kind: &str, row: &RowRecord) {
        let table = self.merger.table();
        self.findings.conflicts.push(Conflict::new(
            kind,
            table,
            &row.key,
            Legend::of_table(table).change_json(row),
        ));
    }

    fn count(&mut self, old: &Values, new: &Values) -> Result<()> {
        for way in self.directions(old, new)? {
            if !self.findings.applied.contains(&way) {
                self.findings.applied.push(way);
            }
        }
        Ok(())
    }

    /// The directions in which a change moves counters.
    fn directions(&self, old: &Values, new: &Values) -> Result<Vec<Ordering>> {
        let mut ways = Vec::new();
        for column in self.merger.layout.columns.iter().filter(|column| column.rule == MergeRule::Counter) {
            let (Some(new), ty) = (new.get(&column.id), &self.merger.table().columns[column.ordinal].ty)
            else {
                continue;
            };
            let old = old.get(&column.id).map_or_else(|| zero(self.stmt, ty), |old| value_of(old, ty))?;
            ways.extend(Some(value_of(new, ty)?.cmp(&old)).filter(|way| way.is_ne()));
        }
        Ok(ways)
    }
}
