//! Runs the utility statements of routines, also of the functions and triggers that a running query calls.

use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures::future::BoxFuture;
use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::routine::{Command, Outcome, Present, Request, grown};
use meridian_exec::{Deferred, Statement};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use super::{Answer, is_routine, refuse};
use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::run::statement::Task;
use crate::session::Session;
use crate::txn::checkpoint::Undo;
use crate::txn::journal::{Call, Lost};
use crate::txn::redo::Effect;

/// Where in routines the transaction's current statement runs.
#[derive(Default)]
pub(crate) struct Calls {
    /// The statement that a function has asked for, while the session runs it in the middle of a query.
    pub(crate) command: Option<Arc<Statement>>,
    /// A routine runs a utility statement other than DO and CALL.
    is_in_utility: bool,
    /// A statement runs whose end takes the [late locks](crate::run::late_locks).
    pub(crate) takes_late_locks: bool,
    /// `Some` if that statement may have guessed rows of another region.
    pub(crate) far_batching: Option<meridian_kv_api::Batching>,
    /// That statement is the first of its transaction.
    pub(crate) is_first: bool,
    /// The parameters of the schema change that is about to run, for the query of CREATE TABLE AS.
    pub(crate) params: Vec<Datum>,
    /// The query of the running EXECUTE, and the statement of its arguments if those may have written.
    pub(crate) executed: Option<(Arc<PlannedStatement>, Weak<Statement>)>,
}

impl Calls {
    /// `true` if the statement is a part of another one, which counts as a transaction block around it.
    pub(crate) fn is_nested(&self) -> bool {
        self.is_in_utility || self.command.is_some()
    }

    /// The plans of the queries that wait for the current command.
    pub(crate) fn waiting_plans(&self) -> impl Iterator<Item = &PlannedStatement> {
        self.command.iter().flat_map(|command| command.enclosing_plans())
    }
}

impl Session {
    /// Awaits work of the executor, and meanwhile runs the commands of the functions that it calls.
    pub(crate) async fn serve<F: Future>(&mut self, work: Pin<&mut F>) -> F::Output {
        self.serve_to(work, None).await
    }

    /// Like [`Session::serve`], and sends the notices of those functions to `sink` if the work takes long.
    pub(crate) async fn serve_to<F: Future>(
        &mut self,
        mut work: Pin<&mut F>,
        mut sink: Option<&mut dyn ResultSink>,
    ) -> F::Output {
        let Some(t) = self.txn.open_mut() else { return work.await };
        // A fetch or a COPY goes on with a statement that has begun earlier.
        t.attempt.carry.is_running = t.attempt.carry.is_on;
        let deferred = t.attempt.deferred.clone();
        let _served = deferred.commands().set_served(true);
        let (has_client, mut timer) = (sink.is_some(), None);
        loop {
            let alarm = &self.client.view.notices.alarm;
            let next = std::future::poll_fn(|cx| match work.as_mut().poll(cx) {
                Poll::Ready(done) => Poll::Ready(ControlFlow::Break(done)),
                Poll::Pending => match deferred.commands().take(cx) {
                    None if !(has_client && alarm.poll_due(&mut timer, cx)) => Poll::Pending,
                    request => Poll::Ready(ControlFlow::Continue(request)),
                },
            });
            let request = match next.await {
                ControlFlow::Break(done) => return done,
                ControlFlow::Continue(request) => request,
            };
            if let Some(request) = request {
                self.answer_request(request, &deferred).await;
            } else if let Some(sink) = &mut sink {
                Box::pin(crate::commands::routines::commands::send_ahead(&mut self.client, &mut **sink))
                    .await;
            }
        }
    }

    #[cold]
    fn answer_request<'a>(&'a mut self, request: Request, deferred: &'a Deferred) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let busy = deferred.commands().set_served(false);
            if let Some(before) = request.before {
                before.get_or_init(|| {
                    Box::new(self.client.checkpoint(&self.txn, &self.temporary, &self.portals))
                });
            }
            let result = match request.command {
                Command::Run(text, command) => {
                    match crate::audit::begin(self, &command.planned, || text.clone()) {
                        Ok(audited) => {
                            let result = grown(self.run_for_function(&command)).await;
                            crate::audit::end(&self.client, audited, result.as_ref().err(), false);
                            result
                        }
                        Err(stalled) => Err(stalled),
                    }
                }
                Command::Undo(before) => {
                    let mark =
                        before.get().and_then(|mark| mark.downcast_ref()).expect("it was filled above");
                    self.client.restore(
                        &mut self.txn,
                        &mut self.temporary,
                        &mut self.portals,
                        mark,
                        Undo::Handler,
                    );
                    Ok(Outcome::default())
                }
                Command::LastingEffect => {
                    crate::carry::before_lasting_effect(&mut self.client, &mut self.txn)
                        .await
                        .map(|()| Outcome::default())
                }
            };
            if let Some(txn) = self.txn.attempt.kv.clone() {
                deferred.commands().publish(Present { txn, catalog: self.snapshot() });
            }
            // A function on another thread may send its next request as soon as it has the reply.
            drop(busy);
            let _unless_abandoned = request.reply.send(result);
        })
    }

    async fn run_for_function(&mut self, command: &Arc<Statement>) -> Result<Outcome, SqlError> {
        let is_repeatable = match &command.planned.plan {
            StatementPlan::Session(statement) => {
                refuse_in_query(statement)?;
                matches!(
                    **statement,
                    SessionStatement::Set { .. }
                        | SessionStatement::Show(_)
                        | SessionStatement::LockTable { .. }
                )
            }
            _ => false,
        };
        if !is_repeatable {
            Box::pin(crate::carry::before_command(self)).await?;
            self.txn.effects.add(Effect::Command);
        }
        let calls = &mut self.txn.calls;
        let outer = calls.command.replace(command.clone());
        let (owner, last_tag) = (command.session.owner(), self.client.last_tag);
        let caller = owner.map(|owner| self.client.settings.lock().set_owner(Some(owner.clone())));
        let done = self.run_for_routine(&command.planned, command.params.clone(), false, None).await;
        if let Some(caller) = caller {
            self.client.settings.lock().set_owner(caller);
        }
        self.client.last_tag = last_tag;
        if let Some(t) = self.txn.open_mut() {
            t.calls.command = outer;
        }
        done
    }

    /// Runs a utility statement of a routine in the open transaction. With `is_atomic`, not even a DO or a CALL may end that.
    pub(super) async fn run_for_routine(
        &mut self,
        planned: &PlannedStatement,
        params: Vec<Datum>,
        is_atomic: bool,
        sink: Option<&mut dyn ResultSink>,
    ) -> Result<Outcome, SqlError> {
        let mut outcome = Outcome::default();
        if let StatementPlan::Session(statement) = &planned.plan {
            refuse(statement)?;
            // A visit has none of the statements and cursors that are looked up here.
            self.client.visit.as_ref().map_or(Ok(()), |visit| visit.admit(planned))?;
            if let SessionStatement::Fetch { name, is_move: false, .. } = &**statement {
                outcome.prepared = self.cursor_query(name)?;
            }
            if let SessionStatement::Execute { name, explain, .. } = &**statement {
                let prepared = self.statements.find(name)?;
                let mut planned = self.current_plan(&prepared)?.planned.clone();
                if let Some((explain, parsed)) = explain.as_deref().zip(prepared.parsed.as_ref()) {
                    planned =
                        self.plan(&Arc::new(explain.of(parsed)?), &planned.param_types)?.planned.clone();
                }
                outcome.prepared = Some(planned);
            }
        }
        let (catalog, private) = (self.snapshot(), self.private_catalog());
        let plan = Arc::new(CachedPlan::new(planned.clone(), None, None, &catalog, private.as_ref()));
        let mut answer =
            Answer { inner: sink, notices: Some(self.client.view.notices.clone()), outcome, tag: None };
        let calls = &mut self.txn.calls;
        let outer = (calls.is_in_utility, std::mem::take(&mut calls.params));
        calls.is_in_utility |= is_atomic || !is_routine(planned);
        let call = Call::new(plan.clone(), params, plan.rows.clone());
        let is_irrevocable = self.portals.is_irrevocable(planned);
        let done = meridian_exec::contained(self.run_nested(Task::Call(&call), &mut answer)).await;
        if let Some(t) = self.txn.open_mut() {
            (t.calls.is_in_utility, t.calls.params) = outer;
            if is_irrevocable && done.is_ok() {
                t.effects.add(Effect::Session);
                t.journal.lose(Lost::SessionState);
            }
        }
        done.map(|_| answer.outcome)
    }
}

/// Refuses the commands that act outside the transaction: a retry of the query would repeat them.
fn refuse_in_query(statement: &SessionStatement) -> Result<(), SqlError> {
    let what = match statement {
        SessionStatement::Backup(_) => "a statement about backups",
        SessionStatement::Subscription(statement) => statement.tag(),
        SessionStatement::SetCluster { .. } => "SET CLUSTER SETTING",
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} cannot be executed from a function")))
}

/// Sends all notices that the answer has so far, or will have.
pub(crate) async fn send_ahead(client: &mut Client, sink: &mut dyn ResultSink) {
    client.view.notices.alarm.clear();
    let effective = client.settings.effective().into_owned();
    let mut pending = client.view.notices.warnings();
    pending.retain(|(severity, _)| effective.sends(*severity));
    sink.send_notices_ahead(&pending).await;
}
