//! Decides what each row of a write does at its turn, by its intent and by the rights of its authors.

use std::sync::Arc;

use meridian_available::merge::{RowStamps, Step};
use meridian_catalog::{MergeRule, Privileges};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::same_value;

use super::children::{Arrival, OwnRows};
use super::conflicts::{Conflict, DELETED, MERGED, SKIPPED};
use super::guards::{Deed, Guard, Guards};
use super::intent::Upsert;
use super::legend::{Legend, row_json};
use super::record::{RowRecord, TableRecord, Values, WriteRecord, stamps_in, stamps_of};
use super::rehearsal::{Doubt, Fate, Fates};
use super::sums::triggers_sum;
use super::table::{Change, Current, Outcomes, TableMerger};
use super::transfer::{Transfer, directions};
use super::turn::Turn;
use crate::context::Statement;
use crate::dml::{TableRow, duplicate_key};
use crate::table::IndexWriter;

mod meeting;

/// The findings of a write's turn, over all its tables.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) conflicts: Vec<Conflict>,
    pub(super) transfer: Transfer,
    pub(super) own_rows: OwnRows,
    /// `None` if no trigger can judge the write.
    pub(super) fates: Option<Fates>,
}

/// One write's rows of one table, at its turn.
pub(super) struct TableTurn<'a> {
    /// Runs as the table's owner.
    pub(super) stmt: &'a Statement,
    pub(super) merger: &'a TableMerger,
    pub(super) write: &'a WriteRecord,
    pub(super) written: &'a TableRecord,
    pub(super) turn: &'a Turn,
    pub(super) guards: &'a Guards,
    pub(super) findings: &'a mut Findings,
}

impl<'a> TableTurn<'a> {
    /// Writes the merged rows. Insertions come last, so that they find the keys free that other rows give up.
    /// Foreign keys are settled once all tables of the write are done.
    pub(super) async fn apply(&mut self) -> Result<()> {
        let (mut insertions, changes): (Vec<&'a RowRecord>, Vec<&'a RowRecord>) =
            self.written.rows.iter().partition(|row| row.inserts && !row.deletes);
        let mut out = Outcomes::default();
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
        out: &mut Outcomes,
    ) -> Result<bool> {
        let (stmt, merger, Some(current)) = (self.stmt, self.merger, current) else { return Ok(false) };
        let seen = row.seen.clone().map(stamps_of).unwrap_or_default();
        let stamps = stamps_in(&current[merger.layout.ordinal])?;
        let step = row.action().step(&seen, Some(&stamps));
        if matches!(step, Step::Skip | Step::Join) {
            return Ok(false);
        }
        let as_seen = merger.fill(current.clone(), &row.old)?;
        let differs = |at: usize| !same_value(&as_seen[at], &current[at]);
        let has_news = stamps.has_news_for(&seen) || (0..current.len()).any(differs);
        // The row may also lack a change that the write saw, and that was rejected.
        let lacks_seen = seen.has_news_for(&stamps);
        let has_changed = has_news
            || lacks_seen
            || row.combined.is_some() && row.combined != merger.layout.combined_sum(&current);
        let (table, privilege) =
            (merger.table(), if row.deletes { Privileges::DELETE } else { Privileges::UPDATE });
        let mut guards = Vec::new();
        // An update may have brought the row into the deletion's reach.
        let judges_update = row.deletes && self.write.is_guarded;
        let has_new_guards = self.has_new_guards(row, privilege)?
            || judges_update && self.write.has_new_guards(stmt, table, row, Privileges::UPDATE)?;
        if has_changed || has_new_guards {
            guards = self.guards(row, privilege, Deed::Change)?;
            if judges_update {
                guards.extend(self.guards(row, Privileges::UPDATE, Deed::Change)?);
            }
            // A plain write has no settings. Its origin has checked the policies that read no unseen change.
            if self.write.is_plain() && stamps.born == seen.born {
                guards.retain(|guard| {
                    guard.reads(|at| table.columns[at].generated || self.is_unseen(at, &seen, &stamps))
                });
            }
        }
        for guard in &guards {
            guard.check_current(stmt, &current).await?;
        }
        let acts_on_change = has_changed && self.is_action(row, privilege);
        if acts_on_change {
            self.check_action([&seen, &stamps])?;
        }
        let is_replicated = self.write.is_replicated(row, privilege);
        let doubt = self.doubt(row, has_changed, has_new_guards);
        if step == Step::Change {
            let unseen = (0..current.len()).filter(|at| self.is_unseen(*at, &seen, &stamps)).collect();
            let new = self.update(row, &seen, Current { row: current.clone(), stamps }).await?;
            self.check_merged(&guards, &new).await?;
            let assigned = self.ordinals(&[&row.new, &row.moves_to]);
            self.note_fate(row, privilege, || Fate {
                assigned,
                ..Fate::new(Some(&current), Some(&new), doubt)
            })?;
            self.findings.own_rows.note(merger, &new, &[&row.new, &row.moves_to], Arrival::Updated);
            self.findings.own_rows.note_found(merger, [&current, &new], unseen);
            out.of(is_replicated).old.push(current);
            out.of(is_replicated).new.push(new);
            return Ok(true);
        }
        self.note_fate(row, privilege, || Fate::new(Some(&current), None, doubt))?;
        if has_news || acts_on_change && lacks_seen {
            self.findings.conflicts.push(Conflict::new(DELETED, table, &row.key, row_json(table, &current)));
        }
        // The write may have passed on the amount that it saw, and no check meets the row any more.
        let ways = directions(stmt, merger, &row.old, row.values_left())?;
        // A credit that has grown still covers that amount. The deletion wins over the rest, which is listed.
        let takes_credit = !row.inserts && ways.iter().all(|way| way.is_lt());
        let falls_short = |at: usize| differs(at) && (!takes_credit || current[at] < as_seen[at]);
        if merger.layout.columns.iter().any(|c| c.rule == MergeRule::Counter && falls_short(c.ordinal)) {
            self.findings.transfer.note_lost(ways, &table.name);
        } else {
            self.findings.transfer.note_applied(ways);
        }
        out.of(is_replicated).removed.push(current);
        if step == Step::Create {
            let new = merger.create(stmt, row, self.written.next_column, self.turn).await?;
            self.add(row, new, out).await?;
        }
        Ok(true)
    }

    /// `true` if the action of a foreign key has a part in the change of a row.
    fn is_action(&self, row: &RowRecord, privilege: Privileges) -> bool {
        let has_no_author = self.write.recorded_authors(row, privilege).next().is_none();
        self.write.is_guarded && (has_no_author || self.write.has_followed(row))
    }

    /// Refuses a referential action on a row under row security that may have got another parent. No policy judges an action,
    /// so it could delete another tenant's row, or bring it back to the author.
    fn check_action(&self, [seen, stamps]: [&RowStamps; 2]) -> Result<()> {
        let table = self.merger.table();
        // Nothing tells whether a column was set before it was dropped.
        let may_be_set = |id: &u32| {
            let ordinal = table.columns.iter().position(|column| column.id.0 == *id);
            ordinal.is_none_or(|at| self.is_unseen(at, seen, stamps))
        };
        if table.notes.security.enabled && self.written.acting.iter().any(may_be_set) {
            let message = format!(
                "a referential action of the write meets a row of table \"{}\" whose foreign key was set since",
                table.name
            );
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }

    /// Merges an update into the row that it saw.
    async fn update(&mut self, row: &RowRecord, seen: &RowStamps, mut merged: Current) -> Result<TableRow> {
        let merger = self.merger;
        // The triggers have acted on an old value that another write has replaced, perhaps by the same new one.
        let mut replaced =
            merger.layout.columns.iter().filter(|c| !c.combines() && row.new.contains_key(&c.id));
        if row.has_triggered && replaced.any(|column| self.is_unseen(column.ordinal, seen, &merged.stamps)) {
            self.list(MERGED, row);
        }
        self.merge(row, Change { key: &row.key, old: &row.old, new: &row.new, seen }, &mut merged).await?;
        if !row.moves_to.is_empty() {
            merger.move_row(&mut merged, &row.key, &row.moves_to, self.write.is_guarded)?;
            merger.check_key(self.stmt, &merged.row).await?;
        }
        merger.finish(merged, self.turn)
    }

    fn is_unseen(&self, ordinal: usize, seen: &RowStamps, stamps: &RowStamps) -> bool {
        let columns = &self.merger.table().columns;
        let is_set = |at: usize| seen.columns.get(&columns[at].id.0) != stamps.columns.get(&columns[at].id.0);
        if columns[ordinal].generated { self.merger.derives_from(ordinal, is_set) } else { is_set(ordinal) }
    }

    /// Lists a change whose row was deleted or has another key, or rejects a write whose other parts depend on it.
    fn miss(&mut self, row: &RowRecord) -> Result<()> {
        let table = self.merger.table();
        if row.has_triggered {
            let message = format!(
                "a row of table \"{}\" was deleted, but the write has the effects of its triggers",
                table.name
            );
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let ways = directions(self.stmt, self.merger, &row.old, row.values_left())?;
        self.findings.transfer.note_lost(ways, &table.name);
        // A deletion is listed too: its row may live on under another key.
        self.list(DELETED, row);
        Ok(())
    }

    async fn insert(&mut self, row: &RowRecord, current: Option<TableRow>, out: &mut Outcomes) -> Result<()> {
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
        self.add(row, new, out).await
    }

    /// Adds the row of an insertion that meets none.
    async fn add(&mut self, row: &RowRecord, new: TableRow, out: &mut Outcomes) -> Result<()> {
        let has_new_guards = self.has_new_guards(row, Privileges::INSERT)?;
        if has_new_guards {
            self.check_merged(&self.guards(row, Privileges::INSERT, Deed::Insertion)?, &new).await?;
        }
        if self.write.has_new_guards(self.stmt, self.merger.table(), row, Privileges::UPDATE)? {
            self.check_merged(&self.guards(row, Privileges::UPDATE, Deed::Change)?, &new).await?;
        }
        let doubt = self.doubt(row, false, has_new_guards);
        self.note_fate(row, Privileges::INSERT, || Fate::new(None, Some(&new), doubt))?;
        self.count(row, &Values::new(), &row.new)?;
        self.findings.own_rows.note(self.merger, &new, &[&row.key, &row.new], Arrival::Added);
        // A later update in the same write may have set the keys.
        let mut updaters = self.write.recorded_authors(row, Privileges::UPDATE);
        let is_replicated =
            self.write.is_replicated(row, Privileges::INSERT) && updaters.all(|author| author.is_replica);
        out.of(is_replicated).added.push(new);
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

    async fn merge(&mut self, row: &RowRecord, change: Change<'_>, merged: &mut Current) -> Result<()> {
        self.count(row, change.old, change.new)?;
        self.merger.merge(self.stmt, change, merged, self.turn, &mut self.findings.conflicts).await
    }

    /// Notes the counters that a change moves. A replacement is one change, which its deletion has counted.
    fn count(&mut self, row: &RowRecord, old: &Values, new: &Values) -> Result<()> {
        if !row.deletes {
            let ways = directions(self.stmt, self.merger, old, Some(new))?;
            self.findings.transfer.note_applied(ways);
        }
        Ok(())
    }

    async fn check_merged(&self, guards: &[Arc<Guard>], new: &[Datum]) -> Result<()> {
        for guard in guards {
            guard.check_merged(self.stmt, new).await?;
        }
        Ok(())
    }

    /// The reason for which triggers must judge a change again, if there is one.
    fn doubt(&self, row: &RowRecord, has_changed: bool, has_new_guards: bool) -> Option<Doubt> {
        match has_new_guards {
            true => Some(Doubt::NewGuards(Box::new(self.conflict(MERGED, row)))),
            false => has_changed.then_some(Doubt::Changed),
        }
    }

    /// Keeps the change of a row for the rehearsal, if there may be one.
    fn note_fate(
        &mut self,
        row: &RowRecord,
        privilege: Privileges,
        fate: impl FnOnce() -> Fate,
    ) -> Result<()> {
        let Some(fates) = &mut self.findings.fates else { return Ok(()) };
        let has_used = |at: &u32| self.write.authors.get(*at as usize).is_some_and(|a| a.has_used(privilege));
        let author = row.authors.iter().copied().rfind(has_used);
        let (table, key) = (self.written.id, self.merger.key(&row.key)?);
        fates.insert((table, key, privilege == Privileges::INSERT), Fate { author, ..fate() });
        Ok(())
    }

    /// `true` if the change of a row has passed other guards at the origin than those that apply now.
    fn has_new_guards(&self, row: &RowRecord, privilege: Privileges) -> Result<bool> {
        let (stmt, table) = (self.stmt, self.merger.table());
        // The action of a foreign key has no author.
        if self.write.is_guarded && self.write.recorded_authors(row, privilege).next().is_none() {
            return Ok(triggers_sum(&stmt.catalog, table, false) != self.written.triggers);
        }
        self.write.has_new_guards(stmt, table, row, privilege)
    }

    /// The guards of the authors that have used a privilege on a row.
    fn guards(&self, row: &RowRecord, privilege: Privileges, deed: Deed) -> Result<Vec<Arc<Guard>>> {
        let table = self.merger.table();
        let authors = self.write.authors_of(&self.stmt.catalog, table, row, privilege).into_iter();
        authors.filter_map(|author| self.guards.of(self.stmt, table, author, deed).transpose()).collect()
    }

    /// The ordinals of the columns that have one of these values.
    fn ordinals(&self, values: &[&Values]) -> Vec<usize> {
        let columns = &self.merger.table().columns;
        (0..columns.len()).filter(|at| values.iter().any(|of| of.contains_key(&columns[*at].id.0))).collect()
    }

    fn list(&mut self, kind: &str, row: &RowRecord) {
        self.findings.conflicts.push(self.conflict(kind, row));
    }

    fn conflict(&self, kind: &str, row: &RowRecord) -> Conflict {
        let table = self.merger.table();
        Conflict::new(kind, table, &row.key, Legend::of_table(table).change_json(row))
    }
}
