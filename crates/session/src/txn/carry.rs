//! A transaction's state for being [carried](crate::carry) over schema changes.

use std::sync::Arc;

use meridian_catalog::{CatalogGuard, Impact, ObjectId};
use meridian_plan::session::SessionStatement;
use meridian_plan::{CommandTag, PlannedStatement, StatementPlan};
use meridian_services::activity::WrittenTables;
use meridian_services::reliances::registry::Reliance;
use meridian_types::Gate;

use super::Txn;
use super::journal::Call;
use crate::cache::CachedPlan;
use crate::commands::routines::is_routine;
use crate::run::step_kind::copies_in;
use crate::txn::checkpoint::Checkpoint;
use crate::txn::redo::Effect;

/// Belongs to one attempt.
#[derive(Default)]
pub(crate) struct CarryState {
    /// The transaction may write and has several statements. A lone statement is simply run again.
    pub(crate) is_on: bool,
    /// The transaction's work is derived from its catalog, so it must not commit under another.
    pub(crate) is_forbidden: bool,
    /// Rows were read or written since the clock was last compared with the catalog's limit.
    pub(crate) is_running: bool,
    /// The catalog version on which a statement has run although a used object had changed.
    pub(crate) late_on: Option<u64>,
    /// The last catalog version to which a carry has failed. Only the commit tries again.
    pub(crate) refused: u64,
    /// The next statement can be run again, so it gets a checkpoint.
    pub(crate) wants_mark: bool,
    /// The state before the statement. It stays until the statement ends, even once it is of no use, because its
    /// release also releases the savepoints of open exception blocks.
    pub(crate) mark: Option<Box<Checkpoint>>,
    /// The catalog version that was outdated already when the last statement began.
    pub(crate) began_late_on: Option<u64>,
    /// So many of the used objects, and of the written tables, belong to statements that have answered.
    pub(crate) answered_uses: usize,
    pub(crate) answered_writes: usize,
    /// It was carried over the conversion or the swap of a table that it had read, so it must not write.
    pub(crate) is_misled: bool,
    /// The written tables, for the changes of a cluster of version 4.
    pub(crate) written: Option<Arc<WrittenTables>>,
    /// So many of the written tables are listed.
    pub(crate) listed: usize,
    /// So many of `written` were listed before any trigger or default that they miss took effect.
    pub(crate) awaited: usize,
    /// Carried rows have missed a trigger or a default.
    pub(crate) has_missed: bool,
    /// How the last statement reads rows.
    pub(crate) reading: Reading,
    /// The changes that would spoil the last statement if it ran past them.
    pub(crate) spoiled_by: Impact,
    /// The running statement has stopped itself, in order to run again on a newer catalog.
    pub(crate) is_overtaken: bool,
    /// So many of the listed row locks are [secured](crate::carry::secure).
    pub(crate) secured: usize,
    /// The running DO or CALL.
    pub(crate) routine: Option<Arc<CachedPlan>>,
    /// Holds off changes while a statement runs that cannot run again.
    pub(crate) running: Option<Arc<Reliance>>,
    /// Holds off other primary keys for the tables of the open cursors.
    pub(crate) cursors: Option<Arc<Reliance>>,
    /// Hold off changes until the transaction ends.
    pub(crate) locks: Vec<Arc<Reliance>>,
}

/// How a statement reads rows, apart from the statements of its functions.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Reading {
    /// It locks rows, and so sees their newest versions.
    #[default]
    Newest,
    /// It reads one snapshot.
    Snapshot,
    /// COPY FROM looks only for the keys of constraints, and the carry does that again.
    Keys,
}

/// The changes that spoil a statement which runs past them.
pub(crate) fn spoils(planned: &PlannedStatement) -> Impact {
    let only_locks = planned.tag == CommandTag::Select && !planned.calls_volatile && !planned.writes_in_with;
    if planned.is_read_only || only_locks { Impact::READS } else { Impact::ALL }
}

/// The catalog that the rows of a savepoint are encoded for, once the transaction has been carried beyond it.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) guard: CatalogGuard,
    pub(crate) late_on: Option<u64>,
}

impl Txn {
    /// The objects of the statements that have answered.
    pub(crate) fn answered_uses(&self) -> &[ObjectId] {
        let used = self.attempt.lease.as_ref().map_or(&[][..], |lease| lease.used_objects());
        &used[..used.len().min(self.attempt.carry.answered_uses)]
    }

    /// `true` if a change has passed over an answered write, so that the transaction can only fail.
    pub(crate) fn is_barred(&self) -> bool {
        self.attempt.lease.as_ref().is_some_and(|lease| self.writes.is_barred(lease.committed()))
    }

    /// Has a client's statement begin with a checkpoint, if it can be undone. Most commands and all schema changes have
    /// effects beside their writes.
    pub(crate) fn asks_for_mark(&mut self, call: &Call) -> bool {
        let planned = &call.plan.planned;
        let can_be_undone = || match &planned.plan {
            StatementPlan::Ddl(_) => false,
            StatementPlan::Session(command) if matches!(**command, SessionStatement::Copy(_)) => {
                !copies_in(planned)
            }
            StatementPlan::Session(_) => is_routine(planned),
            _ => call.suspends.is_none(),
        };
        self.attempt.carry.wants_mark = self.may_be_carried()
            && !self.attempt.kv_read_only
            && call.plan.source.is_some()
            && can_be_undone();
        self.attempt.carry.wants_mark
    }

    /// `true` if the running statement can be undone by its checkpoint.
    pub(crate) fn can_undo_statement(&self) -> bool {
        self.attempt.carry.mark.is_some() && !self.effects.has(Effect::RoutineCommand)
    }

    /// `true` if the transaction is carried, or will be once it writes.
    pub(crate) fn may_be_carried(&self) -> bool {
        self.attempt.carry.is_on || self.is_block() || self.has_more
    }

    /// `false` for a transaction that is never carried. Older nodes record no barriers, and wait for no carried rows.
    fn allows_carry(&self) -> bool {
        self.attempt.lease.as_ref().is_some_and(|lease| lease.committed().has(Gate::Migrations4))
            && !self.attempt.carry.is_forbidden
            && !self.attempt.deferred.is_tentative()
            && !self.available.is_at_base()
    }

    /// `true` if schema changes may be made to wait for the transaction. One with a single snapshot keeps its catalog.
    pub(crate) fn can_rely(&self) -> bool {
        let only_reads = self.attempt.kv_read_only
            || (self.modes.read_only && self.attempt.kv.is_none())
            || self.modes.as_of.is_some();
        !only_reads && !self.is_failed() && self.allows_carry()
    }

    /// `false` if a savepoint for each statement would cost too much.
    pub(crate) fn can_be_marked(&self) -> bool {
        self.attempt.kv.as_ref().is_none_or(|kv| !kv.is_large()) && self.attempt.deferred.is_cheap_to_mark()
    }

    /// Called when a statement of a read-write transaction begins. Returns `true` if it needs a checkpoint.
    pub(crate) fn begin_carried_statement(&mut self, planned: &PlannedStatement) -> bool {
        let wants_mark = std::mem::take(&mut self.attempt.carry.wants_mark);
        self.attempt.carry.is_on = self.attempt.carry.is_on || (self.may_be_carried() && self.allows_carry());
        self.attempt.carry.is_running = self.attempt.carry.is_on;
        if self.attempt.carry.is_on {
            self.attempt.deferred.footprint(|footprint| footprint.has_later_snapshots = false);
            self.attempt.carry.reading = match planned.is_read_only {
                true => Reading::Snapshot,
                false if copies_in(planned) => Reading::Keys,
                false => Reading::Newest,
            };
            // A routine may write, whatever its present statement does.
            self.attempt.carry.spoiled_by =
                if self.attempt.carry.routine.is_some() { Impact::ALL } else { spoils(planned) };
            self.attempt.carry.running.iter().for_each(|reliance| reliance.extend(&planned.uses));
        }
        self.attempt.carry.is_on && wants_mark && self.can_be_marked()
    }

    /// After ROLLBACK TO a savepoint from before a carry, returns to the catalog of its rows. The next statement
    /// repeats the carry.
    pub(crate) fn return_to_origin(&mut self, origin: Option<Origin>) {
        if let (Some(origin), Some(lease)) = (origin, &mut self.attempt.lease) {
            lease.move_to(origin.guard);
            (self.attempt.carry.late_on, self.attempt.carry.refused) = (origin.late_on, 0);
        }
    }
}
