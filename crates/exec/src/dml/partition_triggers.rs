//! Row triggers in writes to partitioned tables.
//!
//! Each row calls the triggers of its partition, which include those of the tables above it. As in PostgreSQL, an UPDATE that
//! moves a row is a DELETE at one partition and an INSERT at another:
//!
//! ```text
//!   BEFORE UPDATE (old) ── BEFORE DELETE (old) ── removal ── BEFORE INSERT (new) ── write
//!     ── AFTER DELETE (old) ── AFTER INSERT (new)
//! ```

use std::slice::from_ref;

use meridian_catalog::TriggerEvent;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::partition::PARTITION_CHECK;

use super::TableRow;
use super::constraints::check_violation;
use super::delete::remove_quietly;
use super::partitioned::{Parts, conflict_of};

impl Parts<'_> {
    /// `true` if some partition has a row trigger.
    pub(super) fn have_triggers(&self) -> bool {
        !self.triggers.is_empty()
    }

    /// `true` if a trigger may be called before a row is written.
    pub(super) fn have_before_triggers(&self, event: TriggerEvent) -> bool {
        let events = match event {
            TriggerEvent::Update => &[TriggerEvent::Update, TriggerEvent::Delete, TriggerEvent::Insert],
            _ => from_ref(&event),
        };
        self.triggers.iter().flatten().any(|triggers| events.iter().any(|event| triggers.come_before(*event)))
    }

    /// Calls what comes before a row of the table is written: the row to write, or `None` for none. A row that moves
    /// has left its partition afterwards.
    pub(super) async fn before(
        &self,
        event: TriggerEvent,
        old: Option<&TableRow>,
        new: Option<TableRow>,
        changed: &[usize],
    ) -> Result<Option<TableRow>> {
        let Some(old) = old else { return self.before_insert(new.expect("an INSERT has a new row")).await };
        let home = self.home(old)?;
        let Some(mut new) = self.before_at(home, event, Some(old), new, changed).await? else {
            return Ok(None);
        };
        if event == TriggerEvent::Delete || self.place(&new)? == home {
            return Ok(Some(new));
        }
        if self.before_at(home, TriggerEvent::Delete, Some(old), None, &[]).await?.is_none() {
            return Ok(None);
        }
        // A trigger that keeps values unique across partitions must not find the row in its own way.
        let leaving = [self.lower_old(home, old)?];
        remove_quietly(self.target(home)?, &leaving).await?;
        // Its row id is the other partition's to give.
        *new.last_mut().expect("a row has its row id behind its columns") = Datum::Null;
        let Some(moved) = self.before_insert(new).await? else {
            // PostgreSQL deletes the row, and the trigger may rely on that: it may have stored the row elsewhere.
            let what = "skipping a row that moves to another partition in a BEFORE INSERT trigger";
            return Err(SqlError::unsupported(what).with_hint("Delete the row, and insert it again."));
        };
        Ok(Some(moved))
    }

    async fn before_insert(&self, new: TableRow) -> Result<Option<TableRow>> {
        let leaf = self.place(&new)?;
        let Some(row) = self.before_at(leaf, TriggerEvent::Insert, None, Some(new), &[]).await? else {
            return Ok(None);
        };
        if self.place(&row).is_ok_and(|place| place == leaf) {
            return Ok(Some(row));
        }
        let table = &self.routing.leaves[leaf].write.table;
        if table.notes.triggers.iter().any(|trigger| trigger.is_of_rows) {
            return Err(check_violation(self.ctx.stmt, table, PARTITION_CHECK, &self.lower(leaf, &row)?));
        }
        let message = "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }

    /// Calls the triggers of one partition. Rows go in and come out as rows of the table.
    async fn before_at(
        &self,
        leaf: usize,
        event: TriggerEvent,
        old: Option<&TableRow>,
        new: Option<TableRow>,
        changed: &[usize],
    ) -> Result<Option<TableRow>> {
        let mut row = new.as_ref().or(old).expect("a write has a row").clone();
        let triggers = self.triggers.get(leaf).and_then(Option::as_ref);
        let Some(triggers) = triggers.filter(|triggers| triggers.come_before(event)) else {
            return Ok(Some(row));
        };
        let old = old.map(|old| self.lower_old(leaf, old)).transpose()?;
        let new = new.map(|new| self.lower_unprepared(leaf, &new));
        let changed = self.lower_columns(leaf, changed);
        let Some(own) = triggers.before(self.ctx.stmt, event, old.as_ref(), new, &changed).await? else {
            return Ok(None);
        };
        self.raise(leaf, &own, &mut row);
        Ok(Some(row))
    }

    /// Notes what is to be called for rows of the table that were written.
    pub(super) async fn after(
        &self,
        event: TriggerEvent,
        old: &[TableRow],
        new: &[TableRow],
        changed: &[usize],
    ) -> Result<()> {
        // With ON CONFLICT the partitions have done so as they wrote.
        if self.routing.leaves.first().and_then(conflict_of).is_some() {
            return Ok(());
        }
        for at in 0..old.len().max(new.len()) {
            let (old, new) = (old.get(at), new.get(at));
            let home = |row: Option<&TableRow>| row.map(|row| self.home(row)).transpose();
            match (home(old)?, home(new)?) {
                (Some(from), Some(to)) if from != to => {
                    self.after_at(from, TriggerEvent::Delete, old, None, &[]).await?;
                    self.after_at(to, TriggerEvent::Insert, None, new, &[]).await?;
                }
                (from, to) => {
                    self.after_at(from.or(to).expect("a write has a row"), event, old, new, changed).await?
                }
            }
        }
        Ok(())
    }

    async fn after_at(
        &self,
        leaf: usize,
        event: TriggerEvent,
        old: Option<&TableRow>,
        new: Option<&TableRow>,
        changed: &[usize],
    ) -> Result<()> {
        let Some(triggers) = &self.triggers[leaf] else { return Ok(()) };
        let old = old.map(|old| self.lower_old(leaf, old)).transpose()?;
        let new = new.map(|new| self.lower(leaf, new)).transpose()?;
        let changed = self.lower_columns(leaf, changed);
        triggers.queue_after(self.ctx.stmt, event, old.as_slice(), new.as_slice(), &changed).await
    }

    /// Ordinals of the table as ordinals of a partition.
    pub(super) fn lower_columns(&self, leaf: usize, ordinals: &[usize]) -> Vec<usize> {
        let columns = self.routing.leaves[leaf].columns.iter().enumerate();
        columns.filter(|(_, at)| at.is_some_and(|at| ordinals.contains(&at))).map(|(own, _)| own).collect()
    }
}
