//! Calls a table's row triggers at a turn, as the author of a change.
//!
//! The write has their effects already, so all that they write is [undone].

use std::slice::from_ref;
use std::sync::Arc;

use meridian_catalog::{TableDesc, TableRef, TriggerEvent};
use meridian_datum::{Result, SqlError, SqlState};

use super::guards::{Guard, Inputs, Watched};
use super::reconcile::bounded;
use super::steps::Batch;
use crate::context::{Environment, Statement};
use crate::dml::{TableRow, Triggers};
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
    pub(super) fn event(self) -> TriggerEvent {
        match (self.old, self.new) {
            (None, _) => TriggerEvent::Insert,
            (_, None) => TriggerEvent::Delete,
            _ => TriggerEvent::Update,
        }
    }
}

/// `true` if the table has a row trigger, enabled or not.
pub(super) fn has_row_triggers(table: &TableDesc) -> bool {
    table.notes.triggers.iter().any(|trigger| trigger.is_of_rows)
}

/// `true` if the table has a row trigger for the event, enabled or not.
pub(super) fn has_row_triggers_for(table: &TableDesc, event: TriggerEvent) -> bool {
    table.notes.triggers.iter().any(|trigger| trigger.is_of_rows && trigger.is_about(event))
}

/// Does some work behind a savepoint, and undoes its writes and its changes of the guards' settings.
pub(super) async fn undone<'g, T>(
    stmt: &Statement,
    guards: impl IntoIterator<Item = &'g Guard>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let settings: Vec<_> = guards.into_iter().map(|guard| (guard, guard.session.mark_settings())).collect();
    let savepoint = stmt.txn.savepoint();
    let result = work.await;
    for (guard, mark) in settings.iter().rev() {
        guard.session.restore_settings(mark);
    }
    stmt.txn.rollback_to(savepoint).await.map_err(sql_error)?;
    stmt.txn.release(savepoint);
    result
}

/// The statement in which the triggers of one row run.
///
/// Its calls fail with a trigger's own error, and with 42501 if one reads a setting that the write lacks.
pub(super) struct Caller {
    stmt: Box<Statement>,
    table: TableRef,
    triggers: Triggers,
    inputs: Arc<Inputs>,
}

impl Guard {
    /// `None` if the event fires no row trigger for this author.
    pub(super) fn caller(&self, stmt: &Statement, table: &TableRef, event: TriggerEvent) -> Option<Caller> {
        if !has_row_triggers_for(table, event) {
            return None;
        }
        let mut env = Environment { deferred: Deferred::default(), ..self.environment(stmt) };
        let inputs = self.observe(&mut env, Watched::Settings);
        let mut own = Box::new(Statement::new(stmt.planned.clone(), env).as_role(self.user()));
        // A statement with a turn finds triggers only within another trigger.
        let triggers = Triggers::of(&own, table)?;
        own.turn.clone_from(&stmt.turn);
        Some(Caller { stmt: own, table: table.clone(), triggers, inputs })
    }
}

impl Caller {
    /// Gives the next calls the depth and the constraints' modes of a batch at the origin.
    pub(super) fn place(&mut self, batch: &Batch, actions: u32) {
        (self.stmt.trigger_depth, self.stmt.action_depth) = (batch.depth, actions);
        self.stmt.deferred.set_modes(batch.all_wait, &batch.wait);
    }

    /// Makes the next calls as `role`, except those of triggers that keep the role which has written their row.
    pub(super) fn act_as(&mut self, role: &str) {
        if self.stmt.session.user() != role {
            *self.stmt = self.stmt.as_role(role);
        }
    }

    /// Calls the BEFORE triggers, and returns their row. 55000 if one skips it.
    pub(super) async fn before(&self, change: RowChange<'_>) -> Result<TableRow> {
        let RowChange { old, new, assigned } = change;
        let calls = self.triggers.before(&self.stmt, change.event(), old, new.cloned(), assigned);
        self.run(Box::pin(calls)).await?.ok_or_else(|| {
            let message =
                format!("a trigger of table \"{}\" skips the row that the write meets", self.table.name);
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    /// Calls the AFTER triggers that are not deferred. `all` are the old and the new rows of their transition tables.
    pub(super) async fn after(&self, change: RowChange<'_>, all: &[Vec<TableRow>; 2]) -> Result<()> {
        let [old, new] = [change.old, change.new].map(|row| row.map(from_ref).unwrap_or_default());
        self.run(Box::pin(async {
            self.triggers.keep(&self.stmt, change.event(), &all[0], &all[1])?;
            self.triggers.queue_after(&self.stmt, change.event(), old, new, change.assigned).await?;
            self.stmt.settle().await
        }))
        .await
    }

    /// `true` if [`Self::after`] has deferred a trigger.
    pub(super) fn has_deferred(&self) -> bool {
        self.stmt.deferred.has_calls(self.table.id)
    }

    /// Calls the deferred triggers that the present modes hold back no longer.
    pub(super) async fn deferred(&self) -> Result<()> {
        self.run(Box::pin(self.stmt.call_deferred(false))).await
    }

    /// Whether the triggers have run a statement that writes, and whether such a statement has changed a row.
    pub(super) fn writes(&self) -> (bool, bool) {
        self.stmt.deferred.footprint(|footprint| (footprint.may_hold_locks, footprint.has_new_writes))
    }

    async fn run<T>(&self, calls: impl Future<Output = Result<T>>) -> Result<T> {
        let result = bounded(&self.stmt, calls).await;
        self.inputs.check(&format!("a trigger of table \"{}\"", self.table.name))?;
        result
    }
}
