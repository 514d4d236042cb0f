//! Asks row triggers about a change that they have not seen at the write's origin.
//!
//! The write has their effects already, so they run behind a savepoint, and all that they write is undone.

use std::slice::from_ref;

use meridian_catalog::{TableDesc, TableRef, TriggerEvent};
use meridian_datum::{Result, SqlError, SqlState};

use super::guards::{Guard, Watched};
use super::reconcile::bounded;
use crate::context::{Environment, Statement};
use crate::dml::{TableRow, Triggers};
use crate::table::TableWriter;
use crate::{Deferred, sql_error};

/// One row's change. An insertion has no old row, and a deletion no new one.
#[derive(Clone, Copy)]
pub(super) struct RowChange<'a> {
    pub(super) old: Option<&'a TableRow>,
    pub(super) new: Option<&'a TableRow>,
    /// The ordinals of the assigned columns, for `UPDATE OF`.
    pub(super) assigned: &'a [usize],
}

impl RowChange<'_> {
    fn event(self) -> TriggerEvent {
        match (self.old, self.new) {
            (None, _) => TriggerEvent::Insert,
            (_, None) => TriggerEvent::Delete,
            _ => TriggerEvent::Update,
        }
    }
}

/// The answer of triggers that have accepted a change.
#[derive(Default)]
pub(super) struct Accepted {
    /// The row to store; `None` if the table has no triggers.
    pub(super) row: Option<TableRow>,
    /// They have run a statement that writes.
    pub(super) has_written: bool,
    /// Such a statement has changed a row.
    pub(super) has_effects: bool,
}

/// `true` if the table has a row trigger for the event, enabled or not.
pub(super) fn has_row_triggers(table: &TableDesc, event: TriggerEvent) -> bool {
    table.notes.triggers.iter().any(|trigger| trigger.is_of_rows && trigger.is_about(event))
}

impl Guard {
    /// Runs the table's row triggers as the author, and undoes their writes. The changes that BEFORE triggers make to
    /// the row count only with an `editor`, which completes that row.
    ///
    /// # Errors
    /// A trigger's own error, 55000 if it skips the row, and 42501 if it reads a setting that the write lacks.
    pub(super) async fn ask_triggers(
        &self,
        stmt: &Statement,
        table: &TableRef,
        change: RowChange<'_>,
        editor: Option<&TableWriter>,
    ) -> Result<Accepted> {
        if !has_row_triggers(table, change.event()) {
            return Ok(Accepted::default());
        }
        let mut env = Environment { deferred: Deferred::default(), ..self.environment(stmt) };
        let inputs = self.observe(&mut env, Watched::Settings);
        let mut own = Box::new(Statement::new(stmt.planned.clone(), env).as_role(self.user()));
        // A statement with a turn finds no triggers, so those of other tables do not fire.
        let Some(triggers) = Triggers::of(&own, table) else { return Ok(Accepted::default()) };
        own.turn.clone_from(&stmt.turn);
        let (savepoint, settings) = (stmt.txn.savepoint(), own.session.mark_settings());
        let row = bounded(stmt, Box::pin(fire(&own, table, &triggers, change, editor))).await;
        own.session.restore_settings(&settings);
        stmt.txn.rollback_to(savepoint).await.map_err(sql_error)?;
        stmt.txn.release(savepoint);
        inputs.check(&format!("a trigger of table \"{}\"", table.name))?;
        let (has_written, has_effects) =
            own.deferred.footprint(|footprint| (footprint.may_hold_locks, footprint.has_new_writes));
        Ok(Accepted { row: Some(row?), has_written, has_effects })
    }

    /// Like [`Guard::ask_triggers`], for a change whose triggers have run at the origin. They go on behind a statement
    /// that collides with its first run, since a guard may follow. Returns `true` if they have effects.
    pub(super) async fn ask_triggers_again(
        &self,
        stmt: &Statement,
        table: &TableRef,
        change: RowChange<'_>,
    ) -> Result<bool> {
        let turn = stmt.turn.as_ref().expect("triggers are asked at a turn");
        turn.begin_repetition();
        let asked = self.ask_triggers(stmt, table, change, None).await;
        let has_collided = turn.end_repetition();
        Ok(asked?.has_effects || has_collided)
    }
}

async fn fire(
    stmt: &Statement,
    table: &TableDesc,
    triggers: &Triggers,
    change: RowChange<'_>,
    editor: Option<&TableWriter>,
) -> Result<TableRow> {
    let (event, RowChange { old, new, assigned }) = (change.event(), change);
    let Some(mut row) = triggers.before(stmt, event, old, new.cloned(), assigned).await? else {
        let message = format!("a trigger of table \"{}\" skips the row that the write meets", table.name);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    };
    // AFTER triggers judge the row that will be stored, with its generated columns.
    match (editor, new) {
        (Some(writer), _) => writer.complete(&mut row)?,
        (None, Some(new)) => row.clone_from(new),
        (None, None) => {}
    }
    let (old, new) = (old.map(from_ref).unwrap_or_default(), new.map(|_| from_ref(&row)).unwrap_or_default());
    triggers.after(stmt, event, old, new, assigned).await?;
    let excuse = |error: SqlError| {
        if stmt.turn.as_ref().is_some_and(|turn| turn.excuses(&error)) { Ok(()) } else { Err(error) }
    };
    stmt.settle().await.or_else(excuse)?;
    stmt.look_at_deferred(true).await.or_else(excuse)?;
    Ok(row)
}
