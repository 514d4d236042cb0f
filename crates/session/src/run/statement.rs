//! One statement within one attempt of its transaction.

use std::pin::pin;

use async_trait::boxed;
use meridian_datum::{Datum, SqlError};
use meridian_exec::routine::{Outcome, Query, Wanted, run_statement};
use meridian_exec::{Statement, contained, is_retry};
use meridian_plan::planned::Explain;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::reliances::registry::Courtesy;

use super::begin::Begun;
use super::redo::Resume;
use crate::api::{Flow, ResultSink};
use crate::carry::{self, writers};
use crate::commands::routines::is_routine;
use crate::session::Session;
use crate::txn::journal::Call;
use crate::txn::lasting::StatementMark;
use crate::txn::redo::Cause;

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

impl Task<'_> {
    fn planned(&self) -> &PlannedStatement {
        match self {
            Task::Call(call) => &call.plan.planned,
            Task::Query { query, .. } => &query.planned,
        }
    }
}

/// A point statement reads the newest row, but the statements of its functions and triggers may read snapshots.
fn may_meet_newer_row(plan: &crate::cache::CachedPlan) -> bool {
    plan.point.is_none()
        || plan.planned.runs_routines
        || matches!(&plan.planned.plan, StatementPlan::PointInsert(insert) if insert.has_keys)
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
            let targets = writers::targets(&mut self.txn, &call.plan.planned);
            if !targets.is_empty()
                && writers::try_list(&self.client, &mut self.txn, &targets, Courtesy::Closures).is_some()
            {
                writers::await_opening(self.ddl_services(), &self.client, &mut self.txn, &targets).await?;
                Box::pin(carry::catch_up(self)).await?;
                call.refresh(self)?;
                continue;
            }
            if let Some(impact) =
                carry::exposure_of_statement(&self.client, &self.txn, call, || self.snapshot())
            {
                self.txn.attempt.carry.routine = routine(call);
                Box::pin(carry::rely_ahead(self, impact, &call.plan.planned)).await?;
                call.refresh(self)?;
            }
            self.client.note_commits_apart(&self.txn, &call.plan.planned);
            // A replay runs inside the COMMIT that has met its conflict.
            let is_outermost = self.txn.begin_late_locks();
            let mut mark = None;
            if is_outermost {
                self.txn.attempt.carry.routine = routine(call);
                mark = self.txn.asks_for_mark(call).then(|| self.client.mark_statement(&call.plan.planned));
            }
            let mut outcome = contained(pin!(self.run_task(Task::Call(call), sink))).await;
            if !is_outermost {
                break outcome;
            }
            outcome = self.client.end_late_locks(&mut self.txn, outcome, start, sink).await;
            if matches!(outcome, Ok(Flow::Done))
                && carry::may_need_securing(&self.txn, &self.portals)
                && let Err(error) = Box::pin(carry::secure(self)).await
            {
                self.client.withdraw_tag(sink);
                outcome = Err(error);
            }
            if matches!(outcome, Ok(Flow::Done))
                && writers::try_list(&self.client, &mut self.txn, &[], Courtesy::Closures).is_some()
                && let Err(error) =
                    writers::await_opening(self.ddl_services(), &self.client, &mut self.txn, &[]).await
            {
                self.client.withdraw_tag(sink);
                outcome = Err(error);
            }
            if !carry::end_statement(&mut self.client, &mut self.txn)
                && let Some(overtaken) =
                    carry::overtaken(&mut self.client, &mut self.txn, outcome.as_ref().err()).await
            {
                if let Some(mark) = mark
                    && self.redo_statement(Some(start), mark, Cause::Activation, sink).await?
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
        Err(self.client.confirm_error(&self.txn, error).await)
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
            // A routine restarts its statements one by one.
            Task::Call(Call { plan, .. }) => (
                may_meet_newer_row(plan) && !is_routine(&plan.planned) && !self.txn.calls.is_nested(),
                Some(sink.position()),
            ),
            // To the store, a function's command is a part of the query that has called the function.
            Task::Query { .. } => (self.txn.calls.command.is_none(), None),
        };
        loop {
            let mark = restarts.then(|| self.client.mark_statement(task.planned()));
            let outcome = match &mut task {
                Task::Call(call) => {
                    self.admit(&call.plan.planned, sink)?;
                    // Awaiting a future copies it. Only point statements are not boxed, which keeps that copy small.
                    match call.plan.point.is_some()
                        && call.suspends.is_none()
                        && !crate::walk::applies(&self.client, &self.txn, &call.plan)
                    {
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
            let Some(mark) = mark.filter(|_| outcome.as_ref().is_err_and(is_retry)) else { return outcome };
            if !self.redo_statement(start, mark, Cause::NewerRow, sink).await? {
                return outcome;
            }
        }
    }

    /// Undoes a statement whose answer began at `output`. Returns `false` if its outcome stands.
    #[boxed]
    async fn redo_statement(
        &mut self,
        output: Option<u64>,
        mark: StatementMark,
        cause: Cause,
        sink: &mut dyn ResultSink,
    ) -> Result<bool, SqlError> {
        self.redo_from(&mut Resume::of_statement(output, mark), cause, None, sink).await
    }

    async fn run_point(&mut self, call: &Call, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let begun = self.begin(&call.plan.planned, call.params.clone()).await?;
        match self.txn.reads_stale() && matches!(call.plan.planned.plan, StatementPlan::PointSelect(_)) {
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
            _ if crate::walk::applies(&self.client, &self.txn, plan) => {
                crate::walk::run(self, plan, params, sink).await?
            }
            (_, Some(defer)) => {
                Box::pin(self.client.defer_ddl(self.ddl_services(), &self.txn, defer, call, sink)).await?
            }
            (StatementPlan::Ddl(ddl), None) => {
                self.preserve_cursors(&plan.planned).await?;
                crate::commands::in_use::check_unused(&self.snapshot(), &self.txn, &self.portals, ddl)?;
                self.txn.calls.params = params;
                self.client.adopt_read_only(&mut self.txn);
                match crate::commands::extensions::is_concerned(&self.snapshot(), ddl) {
                    true => crate::commands::extensions::change(self, ddl, plan, sink).await?,
                    false => Box::pin(self.run_ddl_with_triggers(ddl, plan, sink)).await?,
                }
            }
            (StatementPlan::Explain(explain), None) => {
                let begun = self.begin(&plan.planned, params).await?;
                Box::pin(self.run_explain(call, explain, &begun, sink)).await?
            }
            (_, None) => match &call.suspends {
                Some(suspension) => Box::pin(self.suspend(call, suspension, params, sink)).await?,
                None => {
                    let begun = self.begin(&plan.planned, params).await?;
                    self.run_through_cache(call, begun, sink).await?
                }
            },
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
        let exceeded =
            |count: usize| call.suspends.as_deref().filter(|limit| count > limit.max_rows as usize);
        let lines = if explain.analyze {
            let (statement, verdict) = self.explained(plan, explain, outer).await?;
            let analyzed = self.serve(pin!(statement.explain_analyze(explain, verdict))).await?;
            let lines = call.suspends.is_some().then(|| {
                analyzed.lines(&meridian_kv_api::trips::so_far(), crate::trips::spans_regions(&self.client))
            });
            let Some(lines) = lines.filter(|lines| exceeded(lines.len()).is_some()) else {
                call.describe(sink);
                let eval = outer.present_eval();
                return crate::trips::send_analyzed(&mut self.client, &self.txn, analyzed, rows, eval, sink);
            };
            lines
        } else if let StatementPlan::Ddl(ddl) = &explain.statement.plan {
            self.explain_ddl(ddl, explain, outer).await?
        } else {
            self.explain_without_running(plan, explain, outer)
        };
        if let Some(suspension) = exceeded(lines.len()) {
            let lines = lines.iter().map(|line| vec![Datum::from(line.as_str())]).collect();
            return self.suspend_listing(call, suspension, lines, sink).await;
        }
        call.describe(sink);
        crate::trips::send_lines(&lines, &rows, outer.present_eval(), sink)
    }
}
