//! One statement within one attempt of its transaction.

use std::pin::pin;
use std::sync::Arc;

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::copy::{CopyIn, CopyOut};
use meridian_exec::routine::{Outcome, Query, Wanted, run_statement};
use meridian_exec::{Environment, Execution, MemoryAccount, Statement, contained, is_retry};
use meridian_kv_api::Reads;
use meridian_plan::ddl::{Copy, CopyDirection, CopyKind};
use meridian_plan::planned::{CommandTag as Tag, Explain};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::modes::read_only_violation;
use meridian_services::results::{Fill, Reason};
use meridian_services::settings::staleness::Staleness;

use super::begin::Begun;
use super::redo::Resume;
use crate::api::{CommandTag, CopyHeader, Flow, ResultSink, RowDescription, Severity};
use crate::cache::CachedPlan;
use crate::carry;
use crate::commands::routines::is_routine;
use crate::run::portal::Portal;
use crate::run::step_kind::Kind;
use crate::session::Session;
use crate::txn::journal::{Call, Ending, Journal, Lost, Request, Step};
use crate::txn::redo::{Cause, Decision, Effect, Effects, Output, decide};

/// A statement, and where its rows go.
pub(crate) enum Task<'a> {
    /// To the sink.
    Call(&'a Call),
    /// Into the `outcome` of a routine's query, which draws its random numbers from the `routine`.
    Query {
        query: &'a Query,
        params: &'a [Datum],
        wanted: Wanted,
        routine: &'a Statement,
        outcome: &'a mut Outcome,
    },
}

impl Session {
    /// Runs a client's statement, and again if a schema change has overtaken it.
    pub(super) async fn run_call(
        &mut self,
        call: &mut Call,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let start = sink.position();
        let outcome = loop {
            let routine = |call: &Call| is_routine(&call.plan.planned).then(|| call.plan.clone());
            if let Some(impact) = carry::exposure_of_statement(self, call) {
                self.txn.attempt.carry.routine = routine(call);
                Box::pin(carry::rely_ahead(self, impact, &call.plan.planned)).await?;
                call.refresh(self)?;
            }
            self.note_commits_apart(&call.plan.planned);
            // A replay runs inside the COMMIT that has met its conflict.
            let is_outermost = self.begin_late_locks();
            let mut drawn = 0;
            if is_outermost {
                self.txn.attempt.carry.routine = routine(call);
                if self.txn.asks_for_mark(call) {
                    drawn = self.begin_restartable();
                }
            }
            let mut outcome = contained(pin!(self.run_task(Task::Call(call), sink))).await;
            if !is_outermost {
                break outcome;
            }
            outcome = self.end_late_locks(outcome, start, sink).await;
            if matches!(outcome, Ok(Flow::Done))
                && carry::may_need_securing(self)
                && let Err(error) = Box::pin(carry::secure(self)).await
            {
                self.withdraw_tag(sink);
                outcome = Err(error);
            }
            if !carry::end_statement(self)
                && let Some(overtaken) = carry::overtaken(self, outcome.as_ref().err()).await
            {
                if self
                    .redo_from(&mut Resume::of_statement(Some(start), drawn), Cause::Activation, None, sink)
                    .await?
                {
                    call.refresh(self)?;
                    continue;
                }
                overtaken.stands(&mut self.txn);
            }
            carry::release(self);
            self.txn.attempt.carry.routine = None;
            break outcome;
        };
        let Err(error) = outcome else { return outcome };
        if let Some(suspension) = &call.suspends {
            self.portals.remove(&suspension.name);
        }
        Err(self.confirm_error(error).await)
    }

    /// Runs a statement of a routine.
    #[boxed]
    pub(crate) async fn run_nested(
        &mut self,
        task: Task<'_>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        self.run_task(task, sink).await
    }

    /// Runs a statement, and again if the store asks for that. Its error has yet to pass [`Session::confirm_error`].
    async fn run_task(&mut self, mut task: Task<'_>, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let (restarts, start) = match &task {
            // Point statements read the newest row, and a routine restarts its statements one by one.
            Task::Call(Call { plan, .. }) => (
                plan.point.is_none() && !is_routine(&plan.planned) && !self.txn.calls.is_nested(),
                Some(sink.position()),
            ),
            Task::Query { .. } => (true, None),
        };
        loop {
            let drawn = if restarts { self.begin_restartable() } else { 0 };
            let outcome = match &mut task {
                Task::Call(call) => {
                    self.admit(&call.plan.planned, sink)?;
                    // Awaiting a future copies it. Only point statements are not boxed, which keeps that copy small.
                    match call.plan.point.is_some() && !crate::walk::applies(self, &call.plan) {
                        true => self.run_point(call, sink).await,
                        false => self.run_other(call, sink).await,
                    }
                }
                Task::Query { query, params, wanted, routine, outcome } => {
                    self.admit(&query.planned, sink)?;
                    let done = self.collect(query, params, *wanted, routine, sink).await;
                    done.map(|done| **outcome = done).map(|()| Flow::Done)
                }
            };
            let is_conflict = restarts && outcome.as_ref().is_err_and(is_retry);
            if !is_conflict
                || !self
                    .redo_from(&mut Resume::of_statement(start, drawn), Cause::NewerRow, None, sink)
                    .await?
            {
                return outcome;
            }
        }
    }

    /// Marks the start of a statement that may be restarted alone. Returns the number of sequence values drawn so far.
    fn begin_restartable(&self) -> usize {
        self.locks.begin_restartable();
        self.sequences.drawn_count()
    }

    async fn run_point(&mut self, call: &Call, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let begun = self.begin(&call.plan.planned, call.params.clone()).await?;
        match self.reads_stale() && matches!(call.plan.planned.plan, StatementPlan::PointSelect(_)) {
            true => Box::pin(self.run_through_cache(call, begun, sink)).await?,
            false => self.run_query(call, begun, None, sink).await?,
        }
        Ok(Flow::Done)
    }

    #[boxed]
    async fn collect(
        &mut self,
        query: &Query,
        params: &[Datum],
        wanted: Wanted,
        routine: &Statement,
        sink: &mut dyn ResultSink,
    ) -> Result<Outcome, SqlError> {
        let statement =
            self.begin(&query.planned, params.to_vec()).await?.map(|own| own.drawing_from(routine)).share();
        self.serve_to(pin!(run_statement(statement, query, wanted)), Some(sink)).await
    }

    #[boxed]
    async fn run_other(&mut self, call: &Call, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let (plan, params) = (&call.plan, call.params.clone());
        match (&plan.planned.plan, &plan.defer) {
            (StatementPlan::Session(command), _) => match &**command {
                SessionStatement::Copy(copy) => return Box::pin(self.run_copy(call, copy, sink)).await,
                command => return Box::pin(self.run_control(command, call, sink)).await,
            },
            _ if crate::walk::applies(self, plan) => crate::walk::run(self, plan, params, sink).await?,
            (_, Some(defer)) => Box::pin(self.defer_ddl(defer, call, sink)).await?,
            (StatementPlan::Ddl(ddl), None) => {
                self.preserve_cursors(&plan.planned).await?;
                self.check_unused(ddl)?;
                self.txn.calls.params = params;
                self.adopt_read_only();
                match crate::commands::extensions::is_concerned(self, ddl) {
                    true => crate::commands::extensions::change(self, ddl, plan, sink).await?,
                    false => Box::pin(self.run_ddl_with_triggers(ddl, plan, sink)).await?,
                }
            }
            (other, None) => {
                let begun = self.begin(&plan.planned, params).await?;
                match (other, &call.suspends) {
                    (StatementPlan::Explain(explain), _) => {
                        Box::pin(self.run_explain(call, explain, &begun, sink)).await?
                    }
                    (_, Some(suspension)) => Box::pin(self.suspend(call, suspension, begun, sink)).await?,
                    (_, None) => self.run_through_cache(call, begun, sink).await?,
                }
            }
        }
        Ok(Flow::Done)
    }

    async fn run_explain(
        &mut self,
        call: &Call,
        explain: &Explain,
        outer: &Begun,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let (plan, rows) = (&call.plan, call.plan.rows.clone().unwrap_or_default());
        if explain.analyze {
            let (statement, verdict) = self.explained(plan, explain, outer).await?;
            let analyzed = self.serve(pin!(statement.explain_analyze(explain, verdict))).await?;
            call.describe(sink);
            return crate::trips::send_analyzed(self, analyzed, rows, outer.present_eval(), sink);
        }
        let lines = match &explain.statement.plan {
            StatementPlan::Ddl(ddl) => self.explain_ddl(ddl, explain, outer).await?,
            _ => self.explain_without_running(plan, explain, outer),
        };
        call.describe(sink);
        crate::trips::send_lines(&lines, &rows, outer.present_eval(), sink)
    }
}
