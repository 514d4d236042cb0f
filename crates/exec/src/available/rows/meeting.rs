//! An insertion that meets an unseen row becomes an update of it, and must pass all guards of one.

use meridian_available::merge::RowStamps;
use meridian_catalog::{ColumnId, Privileges, TriggerDesc, TriggerEvent, TriggerTime};
use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::same_value;

use super::TableTurn;
use crate::available::children::Arrival;
use crate::available::conflicts::{MERGED, SKIPPED};
use crate::available::guards::{Deed, Guard};
use crate::available::intent::{Assignments, Upsert};
use crate::available::record::{RowRecord, Values, stamps_in, value_bytes};
use crate::available::rehearsal::{Doubt, Fate};
use crate::available::table::{Change, Current, Outcomes};
use crate::available::triggers::{RowChange, undone};
use crate::dml::{TableRow, duplicate_key};

impl TableTurn<'_> {
    /// Merges a plain insertion into another one.
    pub(super) async fn join(
        &mut self,
        row: &RowRecord,
        current: TableRow,
        out: &mut Outcomes,
    ) -> Result<()> {
        let table = self.merger.table();
        let columns: Vec<ColumnId> =
            table.columns.iter().map(|c| c.id).filter(|id| row.new.contains_key(&id.0)).collect();
        for author in self.write.authors_of(&self.stmt.catalog, table, row, Privileges::INSERT) {
            author.may_update(self.stmt, self.write, table, &columns)?;
        }
        let mut guards = self.guards(row, Privileges::INSERT, Deed::Change)?;
        guards.extend(self.guards(row, Privileges::UPDATE, Deed::Change)?);
        for guard in &guards {
            guard.check_current(self.stmt, &current).await?;
        }
        let new = self.meet(row, &[(&Values::new(), &row.new)], &current).await?;
        self.check_merged(&guards, &new).await?;
        let (assigned, doubt) = (self.ordinals(&[&row.new]), Doubt::of_meeting(row));
        self.note_fate(row, Privileges::INSERT, || Fate {
            assigned,
            ..Fate::new(Some(&current), Some(&new), Some(doubt))
        })?;
        self.findings.own_rows.note(self.merger, &new, &[&row.new], Arrival::Met);
        let given = self.ordinals(&[&row.key, &row.new]);
        let unseen = (0..new.len()).filter(|at| !given.contains(at) && !new[*at].is_null()).collect();
        self.findings.own_rows.note_found(self.merger, [&current, &new], unseen);
        self.replace(row, current, new, out);
        if row.has_triggered {
            self.list(MERGED, row);
        }
        Ok(())
    }

    /// Resolves a conflict of the primary key. The statement has proved the privileges for DO UPDATE already.
    pub(super) async fn upsert(
        &mut self,
        row: &RowRecord,
        upsert: &Upsert,
        current: TableRow,
        out: &mut Outcomes,
    ) -> Result<()> {
        if row.has_triggered && !upsert.updates {
            // The write has the effects of triggers for a row that is not inserted.
            return Err(self.duplicate(&current));
        }
        // The mark of an action also stays with a key whose earlier row it has deleted.
        let has_followed = !upsert.later.is_empty() && self.write.has_followed(row);
        if !upsert.updates && has_followed && self.merger.table().notes.security.enabled {
            // No policy judges an action, and DO NOTHING gives no right to the row that it meets.
            return Err(self.duplicate(&current));
        }
        let of_later = self.guards(row, Privileges::UPDATE, Deed::Change)?;
        let of_set = match upsert.updates {
            true => self.guards(row, Privileges::INSERT, Deed::Change)?,
            false => Vec::new(),
        };
        for guard in of_later.iter().chain(&of_set) {
            guard.check_current(self.stmt, &current).await?;
        }
        let [mut set, later] = upsert.changes(&row.new);
        let (assigned, mut proposed) = (self.ordinals(&[&set.new, &later.new]), None);
        if !self.write.is_guarded {
            let edits = |t: &TriggerDesc| {
                t.time == TriggerTime::Before
                    && t.is_of_rows
                    && t.is_about(TriggerEvent::Update)
                    && t.enabled.holds_for(false)
            };
            if upsert.has_own_values() && self.merger.table().notes.triggers.iter().any(edits) {
                return Err(self.duplicate(&current));
            }
        } else if let Some(guard) = of_set.last() {
            proposed = Box::pin(self.edit(row, guard, &current, &mut set)).await?;
        }
        let new = self.meet(row, &[(&set.old, &set.new), (&later.old, &later.new)], &current).await?;
        self.check_merged(&of_set, &new).await?;
        self.check_merged(&of_later, &new).await?;
        if upsert.updates || !later.new.is_empty() {
            let doubt = if upsert.updates { Doubt::of_meeting(row) } else { Doubt::Changed };
            let proposed = proposed.filter(|_| later.new.is_empty());
            let fate = || Fate { assigned, proposed, ..Fate::new(Some(&current), Some(&new), Some(doubt)) };
            self.note_fate(row, Privileges::INSERT, fate)?;
        }
        let arrival =
            if set.new.is_empty() && later.new.is_empty() { Arrival::Updated } else { Arrival::Met };
        self.findings.own_rows.note(self.merger, &new, &[&set.new, &later.new], arrival);
        // The write has chosen its parent by the row that it proposed.
        let own = self.merger.fill(self.merger.fill(Vec::new(), &row.key)?, &row.new)?;
        let unseen = (0..new.len()).filter(|at| !same_value(&own[*at], &new[*at])).collect();
        self.findings.own_rows.note_found(self.merger, [&current, &new], unseen);
        self.replace(row, current, new, out);
        if !upsert.updates || row.has_triggered || upsert.has_stand_in {
            self.list(if upsert.updates { MERGED } else { SKIPPED }, row);
        }
        Ok(())
    }

    /// Shows the values of SET to the BEFORE triggers for UPDATE, which have not run at the origin, and takes their
    /// changes. Returns the row that they were shown.
    async fn edit(
        &self,
        row: &RowRecord,
        guard: &Guard,
        current: &TableRow,
        set: &mut Assignments,
    ) -> Result<Option<TableRow>> {
        let (merger, table) = (self.merger, self.merger.table());
        let Some(mut caller) = guard.caller(self.stmt, table, TriggerEvent::Update) else { return Ok(None) };
        let mut insertions = self.write.batches.iter().filter(|batch| batch.is(TriggerEvent::Insert));
        if let Some(batch) = insertions.find(|batch| {
            batch.table == table.id.0 && batch.author.is_some_and(|at| row.authors.contains(&at))
        }) {
            caller.place(batch, batch.actions);
        }
        // Without stamps in the row, no value of SET loses.
        let mut proposed = Current { row: current.clone(), stamps: RowStamps::default() };
        let change = Change { key: &row.key, old: &set.old, new: &set.new, seen: &RowStamps::default() };
        merger.merge(self.stmt, change, &mut proposed, self.turn, &mut Vec::new()).await?;
        let (proposed, assigned) = (merger.finish(proposed, self.turn)?, self.ordinals(&[&set.new]));
        let change = RowChange { old: Some(current), new: Some(&proposed), assigned: &assigned };
        let mut edited = undone(self.stmt, [guard], caller.before(change)).await?;
        merger.writer.complete(&mut edited)?;
        let is_edited = |at: usize| !same_value(&edited[at], &proposed[at]);
        if merger.layout.key.iter().any(|at| is_edited(*at)) {
            return Err(self.duplicate(current));
        }
        for column in merger.layout.columns.iter().filter(|column| is_edited(column.ordinal)) {
            // The trigger has computed from the current value, and not from that of an empty row.
            if column.combines() {
                set.old.insert(column.id, value_bytes(&current[column.ordinal]));
            }
            set.new.insert(column.id, value_bytes(&edited[column.ordinal]));
        }
        Ok(Some(proposed))
    }

    /// Applies pairs of old and new values to the row that an insertion meets.
    async fn meet(
        &mut self,
        row: &RowRecord,
        changes: &[(&Values, &Values)],
        current: &[Datum],
    ) -> Result<TableRow> {
        let mut merged =
            Current { stamps: stamps_in(&current[self.merger.layout.ordinal])?, row: current.to_vec() };
        // Later writes that saw the insertion find this row, even if the insertion has changed no value.
        merged.stamps.born.insert(self.turn.stamp);
        for &(old, new) in changes {
            self.merge(row, Change { key: &row.key, old, new, seen: &RowStamps::default() }, &mut merged)
                .await?;
        }
        self.merger.finish(merged, self.turn)
    }

    fn replace(&self, row: &RowRecord, current: TableRow, new: TableRow, out: &mut Outcomes) {
        let out = out.of(self.write.is_replicated(row, Privileges::INSERT));
        out.old.push(current);
        out.new.push(new);
    }

    fn duplicate(&self, row: &[Datum]) -> SqlError {
        duplicate_key(self.stmt, self.merger.table(), &self.merger.writer.primary, row)
    }
}
