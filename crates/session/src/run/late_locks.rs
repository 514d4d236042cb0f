//! When a statement may get its locks late, and the end of such a statement (docs/decisions/0079).

use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{Batching, FarWrites, Reads};
use meridian_plan::modify::ModifyAction;
use meridian_plan::planned::CommandTag;
use meridian_plan::{PlanMethod, PlannedStatement, StatementPlan};
use meridian_services::settings::Effective;
use meridian_tuning::shortcut;

use crate::api::{Flow, ResultSink};
use crate::client::Client;
use crate::txn::Txn;
use crate::txn::journal::{Lost, Request, Step, is_transient};
use crate::txn::redo::Effect;

shortcut! {
    /// A statement takes its locks in batches, after it has used the rows.
    const LATE_LOCKS;
    /// The commit of a lone INSERT checks that its keys are free.
    const CHECKS_AT_COMMIT;
    /// A write of distant rows goes on with a near copy of them.
    const FAR_GUESSES;
}

fn repeats_its_answer(step: &Step) -> bool {
    let Request::Run(call) = &step.request else { return false };
    matches!(call.plan.planned.tag, CommandTag::Plain("BEGIN" | "SET" | "SAVEPOINT"))
}

/// True for an INSERT that fails if a key is taken, and that fires no trigger.
fn is_plain_insert(planned: &PlannedStatement) -> bool {
    let StatementPlan::PointInsert(insert) = &planned.plan else { return false };
    matches!(insert.action, ModifyAction::Insert { on_conflict: None, .. })
        && insert.table.notes.triggers.is_empty()
        && insert.table.partition.is_none()
        && insert.routing.is_none()
}

impl Txn {
    /// A late lock turns a wait into a retry. So only a first attempt has them, and only if a second can follow.
    pub(crate) fn batching(&self, planned: &PlannedStatement, effective: &Effective) -> Batching {
        // Clients at the weaker levels expect no 40001, so the replay must be certain to succeed.
        let is_certain =
            || self.attempt.reads == Reads::Proved || self.journal.steps().iter().all(repeats_its_answer);
        let can_retry = effective.transparent_retries
            // A block that began after other statements has no journal, and can't restart either.
            && self.journal.lost().is_none_or(|why| why == Lost::NoBlock && !self.is_explicit())
            && !self.effects.has(Effect::Session)
            && !self.effects.has(Effect::Output)
            && is_certain();
        let locks = self.calls.takes_late_locks
            && can_retry
            && self.retries() == 0
            && effective.lock_timeout.is_none()
            && !matches!(planned.plan, StatementPlan::Ddl(_))
            && effective.plan_methods.has(PlanMethod::BatchedWrites)
            && LATE_LOCKS.is_allowed();
        let checks = locks
            && !self.is_block()
            && self.calls.is_first
            && !self.has_more
            && self.journal.lost().is_some()
            && (is_plain_insert(planned) || planned.takes_claims())
            && effective.plan_methods.has(PlanMethod::BatchedChecks)
            && CHECKS_AT_COMMIT.is_allowed();
        // Rows for the client of a block would have to wait for the leader anyway. A function may save several waits.
        let guesses = locks
            && !planned.is_read_only
            && !planned.locks_rows
            && !effective.enforces_home_region
            && (self.commits_next() || planned.columns.is_none() || planned.writes_by_calls);
        let far = match &self.attempt.lease {
            Some(lease) if guesses && FAR_GUESSES.is_allowed() => {
                FarWrites::Guess { from: lease.guard().valid_from() }
            }
            _ => FarWrites::Wait,
        };
        // A client that has turned retries off makes its own.
        let is_last_attempt =
            self.is_beyond_retry() && !matches!(self.journal.lost(), Some(Lost::NoBlock | Lost::Off));
        Batching {
            reads: effective.plan_methods.has(PlanMethod::ReadAhead),
            locks,
            checks,
            far,
            is_last_attempt,
            stamps_again: is_last_attempt
                || self.effects.has(Effect::Commit)
                || self.effects.has(Effect::Output),
        }
    }

    /// Makes the statement's guesses of distant rows late locks.
    fn confirm_far_guesses(&mut self) {
        if let (Some(batching), Some(kv)) = (self.calls.far_batching.take(), &self.attempt.kv) {
            kv.set_batching(Batching { far: FarWrites::Confirm, ..batching });
        }
    }

    /// True if the commit follows the current statement, before the client gets its answer.
    fn commits_next(&self) -> bool {
        !self.is_explicit() && !self.has_more
    }
}

impl Txn {
    /// Allows late locks. Returns `false` within another statement, which then takes them.
    pub(crate) fn begin_late_locks(&mut self) -> bool {
        let Some(t) = self.open_mut() else { return false };
        t.calls.is_first = !t.attempt.has_run;
        !std::mem::replace(&mut t.calls.takes_late_locks, true)
    }
}

impl Client {
    /// Takes the locks that are late so far. Output that rests on them should follow, since a retry must withdraw it.
    pub(crate) async fn take_late_locks(&mut self, txn: &Txn) -> Result<(), SqlError> {
        let kv = txn.attempt.kv.as_ref();
        let Some(kv) = kv.filter(|kv| kv.has_late_locks()).cloned() else { return Ok(()) };
        self.cancel.guard(kv.take_late_locks()).await?.map_err(sql_error)
    }

    /// Takes the late locks and allows the statement no more, because it is about to send output.
    pub(crate) async fn stop_late_locks(&mut self, txn: &mut Txn) -> Result<(), SqlError> {
        txn.confirm_far_guesses();
        self.take_late_locks(txn).await?;
        if let Some(t) = txn.open_mut().filter(|t| t.calls.takes_late_locks) {
            t.effects.add(Effect::Output);
            t.attempt.kv.iter().for_each(|kv| kv.end_statement());
        }
        Ok(())
    }

    /// Takes the locks on which a statement's outcome rests, be it a result or an error. Its answer began at `start`.
    pub(crate) async fn end_late_locks(
        &mut self,
        txn: &mut Txn,
        mut outcome: Result<Flow, SqlError>,
        start: u64,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let Some(t) = txn.open_mut() else { return outcome };
        t.calls.takes_late_locks = false;
        t.effects.forget(Effect::Output);
        // A replay hides a wrong guess only if the answer stays the same, as a count of one does.
        let is_count = self.clock.row_count > 0 && self.last_tag.is_some_and(|(tag, _)| tag == start);
        if outcome.is_ok() && (is_count || t.commits_next()) {
            t.calls.far_batching = None;
        }
        t.confirm_far_guesses();
        if !outcome.as_ref().is_err_and(is_transient)
            && let Err(error) = self.take_late_locks(txn).await
        {
            if outcome.is_ok() {
                self.withdraw_tag(sink);
            }
            outcome = Err(error);
        }
        if let Some(kv) = txn.attempt.kv.as_ref() {
            kv.end_statement();
        }
        outcome
    }
}
