//! Runs statements, fetches and commits, and records them in the journal of the open transaction. A conflict goes to
//! [`Session::retry`].
//!
//! Invariant: between two requests the journal holds everything that the transaction has done, or it is lost.

use std::sync::Arc;

use meridian_datum::{Datum, SqlError};
use meridian_exec::is_retry;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::api::{Flow, ResultSink, RowDescription};
use crate::cache::CachedPlan;
use crate::portal::Portal;
use crate::rerun::Work;
use crate::session::Session;
use crate::step_kind::{Kind, copies_in};
use crate::txn::digest::Digesting;
use crate::txn::journal::{Action, Call, Ending, Lost, Step};

/// The outcome of one attempt at a step.
pub(crate) enum Tried {
    Ended(Result<Flow, SqlError>),
    /// Nothing was recorded. The call is handed back for the retry.
    Conflict(SqlError, Call),
}

impl Session {
    pub(crate) fn lost(&self) -> Option<Lost> {
        self.transaction.as_ref().map_or(Some(Lost::NoBlock), |t| t.journal.lost())
    }

    /// `true` if the open transaction records its steps.
    fn is_journaled(&mut self) -> bool {
        let is_enabled = self.settings.effective().transparent_retries;
        self.transaction.as_mut().is_some_and(|t| t.is_journaled(is_enabled))
    }

    pub(crate) fn lose_journal(&mut self, why: Lost) {
        if let Some(t) = &mut self.transaction {
            t.journal.lose(why);
        }
    }

    pub(crate) fn note_step(&mut self, step: Step) {
        let limit = self.settings.effective().transparent_retry_limit;
        // A statement may have ended its transaction.
        let Some(t) = &mut self.transaction else { return };
        // An implicit transaction keeps its journal, because a later write replays its reads.
        if t.kv_read_only && t.is_explicit {
            t.journal.lose(Lost::Snapshot);
        }
        if self.view.has_outside_effects() {
            t.journal.lose(Lost::Outside);
        }
        t.journal.push(step, limit);
    }

    /// Adds to a conflict the reason why the transaction is not retried.
    pub(crate) fn explain<T>(&self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        result.map_err(|e| match self.lost() {
            Some(why) => why.explain(e),
            None => e,
        })
    }

    /// Runs a statement in the open transaction, with statistics, audit log and journal. With `describes` it sends
    /// RowDescription, as simple queries do.
    pub(crate) async fn run_plan(
        &mut self,
        plan: &Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
        describes: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let audited = crate::audit::begin(self, &plan.planned, || plan.text())?;
        let start = sink.position();
        let Some(shape) = &plan.shape else {
            self.clock.last_shape = None;
            crate::trips::begin_command(self, plan);
            let result = self.run_planned(plan, params, rows, describes, sink).await;
            let result = crate::trips::check_statement(self, plan, result, start, sink);
            crate::audit::end(self, audited, result.as_ref().err(), matches!(result, Ok(Flow::CopyIn)));
            // Other changes of the name count from the next request on.
            if matches!(plan.planned.tag, meridian_plan::CommandTag::Plain("SET" | "RESET"))
                && let Ok((_, name)) = self.settings.lock().show("application_name")
            {
                self.clock.application = name;
            }
            return result;
        };
        let other = self.shared.statistics.of_other_application(shape, &self.clock.application);
        let shape = other.as_ref().unwrap_or(shape);
        let begun = self.clock.begin_run();
        let result = self.run_planned(plan, params, rows, describes, sink).await;
        let result = crate::trips::check_statement(self, plan, result, start, sink);
        let took = self.clock.end_run(begun, shape, self.transaction.as_ref());
        shape.note(&result, true, self.clock.row_count, took);
        shape.note_under(plan.counts.as_deref(), &result, true, took, self.clock.started);
        crate::audit::end(self, audited, result.as_ref().err(), matches!(result, Ok(Flow::CopyIn)));
        result
    }

    async fn run_planned(
        &mut self,
        plan: &Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
        describes: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        if self.lost() == Some(Lost::NoBlock) && !self.begins_with_copy(&plan.planned) {
            return self.run_once(plan, params, rows, describes, sink).await;
        }
        let is_step = match self.kind(plan) {
            Kind::Step => self.concerns_block(&plan.planned),
            Kind::NoStep => false,
            Kind::Once(why) => {
                self.lose_journal(why);
                false
            }
        };
        if is_step && self.is_journaled() {
            let (call, start) = (Call { plan: plan.clone(), params, rows, describes }, sink.position());
            let weakest = self.shared.server.cluster.weakest_isolation();
            if let Some(t) = self.transaction.as_mut().filter(|t| t.claims_turn(&call, weakest)) {
                let catalog = self.shared.catalog.latest();
                Box::pin(t.take_turn(&*self.shared.kv, &catalog, &self.database, &call)).await;
            }
            self.sequences.begin(Vec::new());
            let (conflict, call) = match self.try_step(call, sink).await {
                Tried::Ended(result) => return result,
                Tried::Conflict(conflict, call) => (conflict, call),
            };
            return self.retry(conflict, Work::Step(call), Some(start), sink).await;
        }
        let result = self.run_once(plan, params, rows, describes, sink).await;
        // A conflict of COMMIT already has its reason from the retry loop.
        if is_step { self.explain(result) } else { result }
    }

    /// Starts a journal if the transaction begins with COPY FROM STDIN, whose data the client will not send twice.
    fn begins_with_copy(&mut self, planned: &PlannedStatement) -> bool {
        let Some(t) = self.transaction.as_mut().filter(|t| !t.has_run) else { return false };
        if !copies_in(planned) {
            return false;
        }
        t.keep_journal();
        true
    }

    /// `false` for FETCH or CLOSE of a cursor held from an earlier transaction. Its rows are already materialized.
    fn concerns_block(&self, planned: &PlannedStatement) -> bool {
        let StatementPlan::Session(statement) = &planned.plan else { return true };
        let (SessionStatement::Fetch { name, .. } | SessionStatement::Close(Some(name))) = &**statement
        else {
            return true;
        };
        self.portals.get(name).is_none_or(|portal| !portal.is_held_over())
    }

    /// Runs a statement once, and records it unless it meets a conflict.
    pub(crate) async fn try_step(&mut self, call: Call, sink: &mut dyn ResultSink) -> Tried {
        let was_failed = self.is_failed();
        let seed = self.volatile.new_seed(self.clock.started);
        let mut recording = Digesting::recording(sink);
        self.volatile.pinned = Some(seed);
        let result = self
            .run_once(&call.plan, call.params.clone(), call.rows.clone(), call.describes, &mut recording)
            .await;
        self.volatile.pinned = None;
        let answer = recording.finish(&result);
        match result {
            Err(e) if is_retry(&e) => return Tried::Conflict(e, call),
            Ok(Flow::CopyIn) => self.keep_copy(call, seed),
            // A statement that a failed block refuses has no effect.
            Err(_) if was_failed => {}
            _ => {
                let (drawn, ending) = (self.sequences.drawn(), Ending::of(&result));
                self.note_step(Step { action: Action::Run(call), seed, drawn, answer, ending });
            }
        }
        Tried::Ended(result)
    }

    /// Fetches from a portal as a step of the journal. The caller has removed the portal from the session; this puts it
    /// back.
    pub(crate) async fn fetch_journaled(
        &mut self,
        name: &str,
        mut portal: Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        if let Kind::Once(why) = portal.kind() {
            self.lose_journal(why);
        }
        if !portal.reads() || !self.is_journaled() {
            let mut result = self.fetch(name, &mut portal, max_rows, sink).await;
            crate::carry::end_work(self).await;
            if let Err(e) = result {
                result = Err(self.confirm_error(e).await);
            }
            self.put_back(name, portal, &result);
            return self.explain(result);
        }
        let (start, plan, opens) = (sink.position(), portal.plan.clone(), portal.unopened());
        self.sequences.begin(Vec::new());
        match self.try_fetch(name, portal, max_rows, sink).await {
            Err(e) if is_retry(&e) => {
                let work = Work::Fetch { name, max_rows, opens, plan };
                self.retry(e, work, Some(start), sink).await.map(drop)
            }
            result => result,
        }
    }

    /// Fetches from a portal once, and records the fetch unless it meets a conflict.
    pub(crate) async fn try_fetch(
        &mut self,
        name: &str,
        mut portal: Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let seed = self.volatile.new_seed(self.clock.started);
        let opens = portal.unopened();
        let mut recording = Digesting::recording(sink);
        self.volatile.pinned = Some(seed);
        let mut result = self.fetch(name, &mut portal, max_rows, &mut recording).await;
        crate::carry::end_work(self).await;
        if let Err(e) = result {
            result = Err(self.confirm_error(e).await);
        }
        self.volatile.pinned = None;
        let answer = recording.finish(&result);
        if !result.as_ref().is_err_and(is_retry) {
            let action = Action::Fetch { portal: name.to_owned(), max_rows, opens };
            let (drawn, ending) = (self.sequences.drawn(), Ending::of(&result));
            self.note_step(Step { action, seed, drawn, answer, ending });
        } else if opens.is_some() {
            // No step of the journal knows this portal, so the retry opens it again itself.
            return result;
        }
        self.put_back(name, portal, &result);
        result
    }

    /// Commits. After a conflict, replays the journal and commits again.
    pub(crate) async fn commit_journaled(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        if let Some(visit) = self.visit.as_ref() {
            visit.note_output(sink);
        }
        let result = match self.commit().await {
            Err(e) if is_retry(&e) => self.retry(e, Work::Commit, None, sink).await.map(drop),
            result => result,
        };
        // Deferred triggers may have raised warnings.
        self.send_warnings(sink);
        result
    }
}
