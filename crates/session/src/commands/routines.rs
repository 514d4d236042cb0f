//! DO and CALL. The session runs their statements, so they can also change schemas and settings.

mod commands;

use std::pin::pin;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{Language, ObjectId};
use meridian_datum::{Batch, Datum, EvalContext, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_exec::routine::{Call, Host, Outcome, Query, Row, Wanted, call, leave_early, run_block};
use meridian_plan::routine::Routine;
use meridian_plan::routine::syntax::{Block, Level};
use meridian_plan::session::SessionStatement;
use meridian_plan::{Expr, PlannedStatement, StatementPlan};
use meridian_services::notices::{Notices, severity};
use meridian_services::unattended::write_placeholder;

use crate::api::{CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed};
use crate::run::portal::Portal;
use crate::run::statement::Task;
use crate::session::Session;
use crate::txn::redo::Effect;
pub(crate) use commands::Calls;

/// The savepoint of an exception clause: no client can write such a name.
const MARK: &str = "\0exception";

/// The session as a routine's host.
struct TopLevel<'s> {
    session: &'s mut Session,
    sink: &'s mut dyn ResultSink,
    /// The context in which the routine evaluates expressions.
    statement: Statement,
    /// The routine has SET clauses, is SECURITY DEFINER or is written in SQL. Neither it nor the routines that it calls
    /// may end transactions.
    is_atomic: bool,
    /// The routine has ended a transaction, and has read nothing in the next one.
    has_just_begun: bool,
    /// The role that has called the procedure, and the procedure. Each of its transactions relies on that privilege.
    called: Option<(Arc<str>, ObjectId)>,
}

impl Session {
    /// A context for the routine's expressions, on the current catalog.
    fn routine_statement(&mut self) -> Result<Statement, SqlError> {
        self.statement_with(Vec::new())
    }

    /// Like [`Session::routine_statement`], with parameters.
    fn statement_with(&mut self, params: Vec<Datum>) -> Result<Statement, SqlError> {
        self.client.adopt_read_only(&mut self.txn);
        let t = &self.txn;
        // Evaluating expressions must be allowed in a read-only transaction.
        let planned = PlannedStatement { is_read_only: t.modes.read_only, ..write_placeholder() };
        self.statement(&Arc::new(planned), params)
    }

    /// Calls `run` with this session as the routine's host.
    async fn host<T>(
        &mut self,
        sink: &mut dyn ResultSink,
        is_atomic: bool,
        run: impl AsyncFnOnce(&mut TopLevel<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let t = &mut self.txn;
        // The routine's schema changes must run inside the transaction.
        let has_more = std::mem::replace(&mut t.has_more, true);
        leave_early();
        let done = match self.routine_statement() {
            Ok(statement) => {
                run(&mut TopLevel {
                    session: self,
                    sink,
                    statement,
                    is_atomic,
                    has_just_begun: false,
                    called: None,
                })
                .await
            }
            Err(e) => Err(e),
        };
        if let Some(t) = self.txn.open_mut() {
            t.has_more = has_more;
        }
        if done.is_ok() && !self.txn.calls.is_nested() {
            self.client.take_late_locks(&self.txn).await?;
        }
        done
    }

    /// `DO`
    pub(crate) async fn run_do(&mut self, block: &Block, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.host(sink, false, async |host| run_block(host, block).await).await
    }

    /// `CALL`. Returns the values of the output parameters.
    pub(crate) async fn run_procedure(
        &mut self,
        routine: &Arc<Routine>,
        args: &[Expr],
        params: Vec<Datum>,
        sink: &mut dyn ResultSink,
    ) -> Result<Vec<Datum>, SqlError> {
        // A write in the body would read the rest of a cursor under the procedure's role and settings.
        let desc = &routine.desc;
        if self.portals.any(Portal::has_pending_reads)
            && (desc.is_definer
                || !desc.settings.is_empty()
                || self.snapshot().reach(desc.head.id).shares_session_state)
        {
            Box::pin(self.read_cursors_ahead()).await?;
        }
        let caller = self.statement_with(params)?;
        if args.iter().any(Expr::has_effects) {
            // A stable function among the arguments must not see the writes of the others.
            caller.open_sight();
        }
        let mut values = Vec::with_capacity(args.len());
        for e in args {
            let ctx = caller.ctx();
            values.push(self.serve(pin!(ctx.constant(e))).await?);
        }
        let called = (self.client.role(), routine.desc.head.id);
        let entered = Call::enter(&caller, &routine.desc)?;
        drop(caller);
        let is_atomic =
            !routine.desc.is_procedure || routine.desc.language == Language::Sql || entered.is_some();
        let owner = entered.as_ref().and_then(|call| call.owner.clone());
        let outer = owner.map(|owner| self.client.settings.lock().set_owner(Some(owner)));
        let run = async |host: &mut TopLevel<'_>| {
            host.called = Some(called);
            meridian_exec::contained(call(host, routine, values)).await
        };
        let done = self.host(sink, is_atomic, run).await;
        // The caller's role is restored after an error too.
        if let Some(outer) = outer {
            self.client.settings.lock().set_owner(outer);
        }
        done.map(|mut rows| rows.pop().unwrap_or_default())
    }
}

impl TopLevel<'_> {
    fn note_call(&self) {
        if let Some((role, procedure)) = &self.called {
            self.statement.note_call(role, *procedure);
        }
    }

    /// Hands a statement to the session, and renews the context of expressions after a command.
    async fn hand_over(
        &mut self,
        query: &Query,
        params: Vec<Datum>,
        wanted: Wanted,
    ) -> Result<Outcome, SqlError> {
        let (session, planned) = (&mut *self.session, &query.planned);
        let command =
            if let StatementPlan::Session(command) = &planned.plan { Some(&**command) } else { None };
        self.has_just_begun &=
            matches!(command, Some(SessionStatement::Set { .. } | SessionStatement::SetTransaction(_)));
        if self.has_just_begun
            && matches!(command, Some(SessionStatement::SetTransaction(_)))
            && let Some(t) = session.txn.open_mut()
        {
            // The store's transaction has been begun for the routine's expressions alone. The next one has the new modes.
            Box::pin(t.roll_back_kv()).await;
            t.attempt.has_run = false;
        }
        // A statement that runs again drops the messages that wait, so none may be an earlier one's.
        send_waiting(session, self.sink);
        match &planned.plan {
            StatementPlan::Query(_)
            | StatementPlan::PointSelect(_)
            | StatementPlan::PointInsert(_)
            | StatementPlan::PointUpdate(_)
            | StatementPlan::PointDelete(_) => {
                let (routine, mut outcome) = (&self.statement, Outcome::default());
                let task = Task::Query { query, params: &params, wanted, routine, outcome: &mut outcome };
                return session.run_nested(task, self.sink).await.map(|_| outcome);
            }
            StatementPlan::Explain(explain) if !explain.analyze => {
                return Ok(Outcome::of_explain(&self.statement.explain_lines(explain, None)));
            }
            StatementPlan::Explain(_) | StatementPlan::Session(_) | StatementPlan::Ddl(_) => {}
        }
        if !is_routine(planned)
            && !matches!(command, Some(SessionStatement::Set { .. } | SessionStatement::Show(_)))
        {
            Box::pin(crate::carry::before_command(session)).await?;
        }
        // In PostgreSQL, a procedure that EXECUTE calls can't end transactions. Earlier releases let it, and their programs
        // run under 15.
        let is_atomic =
            self.is_atomic || (query.is_dynamic && self.statement.eval.postgres_version().is_18());
        let outcome =
            Box::pin(session.run_for_routine(planned, params, is_atomic, Some(&mut *self.sink))).await?;
        let next = self.session.routine_statement()?;
        self.statement = next.drawing_from(&self.statement);
        Ok(outcome)
    }
}

#[async_trait]
impl Host for TopLevel<'_> {
    fn statement(&self) -> &Statement {
        &self.statement
    }

    fn adopt(&mut self, statement: Statement) {
        self.statement = statement;
    }

    async fn compute(&mut self, expr: &Expr, variables: Row<'_>) -> Result<Datum, SqlError> {
        self.has_just_begun = false;
        self.note_call();
        let ctx = self.statement.ctx();
        self.session.serve_to(pin!(ctx.value(expr, variables)), Some(&mut *self.sink)).await
    }

    async fn run(&mut self, query: &Query, params: Vec<Datum>, wanted: Wanted) -> Result<Outcome, SqlError> {
        self.note_call();
        let audited = crate::audit::begin(self.session, &query.planned, || query.text.clone())?;
        let result = self.hand_over(query, params, wanted).await;
        crate::audit::end(&self.session.client, audited, result.as_ref().err(), false);
        // A loop must not fill the queue of the audit log faster than it is written.
        if !self.session.client.view.trail.is_clear() {
            crate::audit::await_lines(&mut self.session.client).await?;
        }
        result
    }

    async fn mark(&mut self) -> Result<(), SqlError> {
        self.has_just_begun = false;
        self.session.client.mark(&mut self.session.txn, &self.session.temporary, &self.session.portals, MARK);
        Ok(())
    }

    async fn undo(&mut self) -> Result<(), SqlError> {
        self.session
            .client
            .roll_back_to_mark(
                &mut self.session.txn,
                &mut self.session.temporary,
                &mut self.session.portals,
                MARK,
            )
            .await?;
        self.session.client.release_mark(&mut self.session.txn, MARK)?;
        let next = self.session.routine_statement()?;
        self.statement = next.drawing_from(&self.statement);
        Ok(())
    }

    async fn keep(&mut self) -> Result<(), SqlError> {
        self.session.client.release_mark(&mut self.session.txn, MARK)
    }

    fn is_atomic(&self) -> bool {
        self.is_atomic || self.session.txn.is_block()
    }

    fn may_end(&self) -> bool {
        !self.is_atomic() && self.session.txn.attempt.savepoints.is_empty()
    }

    async fn end(&mut self, commits: bool, chain: bool) -> Result<(), SqlError> {
        let refused =
            |message: &'static str| Err(SqlError::new(SqlState::INVALID_TRANSACTION_TERMINATION, message));
        if !self.may_end() {
            return refused(match commits {
                _ if self.is_atomic() => "invalid transaction termination",
                true => "cannot commit while a subtransaction is active",
                false => "cannot roll back while a subtransaction is active",
            });
        }
        let session = &mut *self.session;
        let t = &session.txn;
        session.client.view.stay()?;
        // These effects last like a commit, because the next transaction no longer knows of them.
        let has_committed = commits
            || t.effects.has(Effect::Commit)
            || t.effects.has(Effect::Session)
            || session.client.view.outside_calls() > 0
            || session.portals.any(Portal::is_moved_by_routine);
        let modes = chain.then(|| t.modes.chained());
        let (age, retries) = (session.attempt_id(), t.retries());
        let routine = t.attempt.carry.routine.clone();
        session.txn.attempt.carry.mark = None;
        // After a ROLLBACK, a retry starts the whole routine again.
        let lasting = session.txn.lasting.take_if(|_| !commits);
        if commits {
            Box::pin(session.commit()).await?;
        } else {
            Box::pin(session.roll_back()).await;
        }
        session.client.open_txn(&mut session.txn, &session.temporary, &session.portals);
        let now = session.client.now();
        let t = &mut session.txn;
        (t.started, t.has_more) = (now, true);
        if has_committed {
            t.effects.add(Effect::Commit);
        }
        t.continue_routine(age, retries);
        t.lasting = lasting.or(t.lasting.take());
        t.attempt.carry.routine = routine;
        if let Some(modes) = modes {
            t.modes = modes;
        }
        session.client.note_modes(&session.txn);
        session.lease().await?;
        Box::pin(crate::carry::continue_routine(session)).await?;
        let next = session.routine_statement()?;
        let salt = next.eval.session_salt;
        self.statement = next.drawing_from(&self.statement).begun_at(now, salt);
        self.has_just_begun = true;
        Ok(())
    }

    fn tell(&mut self, level: Level, message: SqlError) {
        let wanted = severity(level, &self.session.client.settings.effective());
        if let Some(severity) = wanted {
            // Messages of the functions that it has called come first.
            send_waiting(self.session, self.sink);
            self.session.client.notice(self.sink, severity, &message);
            self.session.client.view.notices.alarm.set();
        }
    }

    async fn drain(&mut self) -> Result<(), SqlError> {
        if self.session.client.view.notices.alarm.is_due() {
            crate::commands::routines::commands::send_ahead(&mut self.session.client, self.sink).await;
        }
        if self.sink.is_full() {
            Box::pin(crate::carry::before_lasting_effect(&mut self.session.client, &mut self.session.txn))
                .await?;
            self.session.client.stop_late_locks(&mut self.session.txn).await?;
        }
        crate::run::answer::drain(self.sink).await
    }
}

/// Moves the messages that wait into the answer. Under a function the sink would only put them back, at a cost for each.
fn send_waiting(session: &Session, sink: &mut dyn ResultSink) {
    if session.txn.calls.command.is_none() {
        session.client.send_warnings(sink);
    }
}

/// Refuses the session commands that a routine may not run.
fn refuse(statement: &SessionStatement) -> Result<(), SqlError> {
    use SessionStatement as S;
    match statement {
        S::Begin(_)
        | S::Batch(_)
        | S::Commit { .. }
        | S::Rollback { .. }
        | S::PrepareTransaction(_)
        | S::CommitPrepared(_)
        | S::RollbackPrepared(_)
        | S::Savepoint(_)
        | S::Release(_)
        | S::RollbackTo(_) => {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported transaction command in PL/pgSQL"))
        }
        S::Copy(_) => {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot COPY to/from client in PL/pgSQL"))
        }
        _ => Ok(()),
    }
}

/// A sink that keeps rows for the routine, and sends notices on.
pub(crate) struct Answer<'s> {
    /// `None` within a query, whose notices wait in `notices` until it ends.
    inner: Option<&'s mut dyn ResultSink>,
    notices: Option<Arc<Notices>>,
    outcome: Outcome,
    pub(crate) tag: Option<CommandTag>,
}

impl<'s> Answer<'s> {
    pub(crate) fn new(inner: &'s mut dyn ResultSink) -> Self {
        Answer { inner: Some(inner), notices: None, outcome: Outcome::default(), tag: None }
    }
}

#[async_trait]
impl ResultSink for Answer<'_> {
    fn describe(&mut self, _: &RowDescription) {}

    fn batch(&mut self, _: &RowDescription, batch: &Batch, _: &EvalContext) -> Result<(), SqlError> {
        self.outcome.rows.extend((0..batch.len()).map(|row| batch.row(row)));
        Ok(())
    }

    fn complete(&mut self, tag: CommandTag) {
        self.outcome.affected = tag.rows();
        self.tag = Some(tag);
    }

    fn empty_query(&mut self) {}

    fn suspended(&mut self) {}

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        match &mut self.inner {
            Some(inner) => inner.notice(severity, notice),
            None => self.notices.iter().for_each(|notices| notices.tell(severity, notice.clone())),
        }
    }

    async fn progress(&mut self, notice: &SqlError) {
        // Within a query it would arrive after the work, as a part of the answer.
        if let Some(inner) = &mut self.inner {
            inner.progress(notice).await;
        }
    }

    async fn send_notices_ahead(&mut self, pending: &[(Severity, SqlError)]) {
        if let Some(inner) = &mut self.inner {
            inner.send_notices_ahead(pending).await;
        }
    }

    fn parameter_status(&mut self, name: &str, value: &str) {
        if let Some(inner) = &mut self.inner {
            inner.parameter_status(name, value);
        }
    }

    fn copy_in(&mut self, _: CopyHeader) {}

    fn copy_out(&mut self, _: CopyHeader) {}

    fn copy_both(&mut self) {}

    fn copy_data(&mut self, _: &[u8]) {}

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.inner.as_ref().map_or(0, |inner| inner.position())
    }

    fn rewind(&mut self, position: u64) -> bool {
        self.inner.as_mut().is_some_and(|inner| inner.rewind(position))
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        self.inner.as_ref()?.appended(position)
    }

    fn is_full(&self) -> bool {
        self.inner.as_ref().is_some_and(|inner| inner.is_full())
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        match &mut self.inner {
            Some(inner) => inner.flush().await,
            None => Ok(()),
        }
    }
}

/// `true` for DO and CALL.
pub(crate) fn is_routine(planned: &PlannedStatement) -> bool {
    let StatementPlan::Session(statement) = &planned.plan else { return false };
    matches!(**statement, SessionStatement::Do { .. } | SessionStatement::Call { .. })
}
