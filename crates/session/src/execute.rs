//! Running one planned statement in the open transaction.

use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::copy::{CopyIn, CopyOut};
use meridian_exec::{Environment, Execution, MemoryAccount, Statement};
use meridian_kv_api::Reads;
use meridian_plan::ddl::{Copy, CopyDirection, CopyKind};
use meridian_plan::planned::{CommandTag as Tag, Explain};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::modes::read_only_violation;
use meridian_services::results::{Fill, Reason};
use meridian_services::settings::staleness::Staleness;

use crate::api::{CommandTag, CopyHeader, Flow, ResultSink, RowDescription, Severity};
use crate::cache::CachedPlan;
use crate::carry;
use crate::carry::Redo;
use crate::portal::Portal;
use crate::routines::is_routine;
use crate::session::{CopyState, Session};
use crate::txn::journal::Call;

/// The tag of a statement that sent `rows` and wrote `affected` rows.
pub(crate) fn command_tag(tag: &Tag, rows: u64, affected: u64) -> CommandTag {
    match tag {
        Tag::Select => CommandTag::Select(rows),
        Tag::Insert => CommandTag::Insert(affected),
        Tag::Update => CommandTag::Update(affected),
        Tag::Delete => CommandTag::Delete(affected),
        Tag::Merge => CommandTag::Merge(affected),
        Tag::Copy => CommandTag::Copy(rows.max(affected)),
        Tag::Plain(s) => CommandTag::Plain(s),
    }
}

fn command_name(planned: &PlannedStatement) -> &'static str {
    match &planned.tag {
        Tag::Select => "SELECT FOR UPDATE",
        Tag::Insert => "INSERT",
        Tag::Update => "UPDATE",
        Tag::Delete => "DELETE",
        Tag::Merge => "MERGE",
        Tag::Copy => "COPY FROM",
        Tag::Plain(s) => s,
    }
}

/// `true` if the statement needs the store's transaction.
fn needs_kv(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        StatementPlan::Session(s) => matches!(
            s.as_ref(),
            SessionStatement::Copy(_) | SessionStatement::LockTable { .. } | SessionStatement::Execute { .. }
        ),
        StatementPlan::Explain(e) => e.analyze,
        _ => true,
    }
}

/// Flushes the sink if it is full.
pub(crate) async fn drain(sink: &mut dyn ResultSink) -> Result<(), SqlError> {
    if sink.is_full() {
        sink.flush().await.map_err(|e| SqlError::new(SqlState::CONNECTION_FAILURE, e.to_string()))?;
    }
    Ok(())
}

impl Session {
    /// Runs a statement of a simple query in the open transaction.
    pub(crate) async fn run_in_transaction(
        &mut self,
        plan: &Arc<CachedPlan>,
        params: Vec<Datum>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let rows = plan.rows.clone();
        self.run_plan(plan, params, rows, true, sink).await
    }

    /// Runs a statement within the current attempt of the transaction, and restarts the statement alone if the store
    /// allows that. With `describes` it sends RowDescription, as simple queries do.
    pub(crate) async fn run_once(
        &mut self,
        plan: &Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
        describes: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let start = sink.position();
        let (mut params, mut rows) = (params, rows);
        let replanned;
        let mut plan = plan;
        if let Some(impact) = carry::exposure_of_statement(self, &plan.planned) {
            let mut call = Call { plan: plan.clone(), params, rows, describes };
            self.note_routine(Some(plan));
            Box::pin(carry::rely_ahead(self, impact, &plan.planned)).await?;
            call.refresh(self)?;
            (replanned, params, rows) = (call.plan, call.params, call.rows);
            plan = &replanned;
        }
        self.note_commits_apart(&plan.planned);
        let is_outermost = self.begin_late_locks();
        let mut redo = None;
        if is_outermost {
            self.note_routine(Some(plan));
            redo = Redo::prepare(self, plan, (&params, &rows), describes);
        }
        let mut outcome = loop {
            // Point statements read the newest row, and a routine restarts its statements one by one.
            let runs_again = plan.point.is_none() && !is_routine(&plan.planned);
            let again = runs_again.then(|| ((params.clone(), rows.clone()), self.begin_restartable()));
            match (
                meridian_exec::contained(self.run_unconfirmed(plan, params, rows, describes, sink)).await,
                again,
            ) {
                (Err(e), Some((again, drawn))) if self.restart_statement(&e, drawn) && sink.rewind(start) => {
                    (params, rows) = again;
                }
                (outcome, _) => break outcome,
            }
        };
        if is_outermost {
            outcome = self.end_late_locks(outcome, start, sink).await;
            if matches!(outcome, Ok(Flow::Done))
                && carry::may_need_securing(self)
                && let Err(error) = Box::pin(carry::secure(self)).await
            {
                self.withdraw_tag(sink);
                outcome = Err(error);
            }
            if !carry::end_statement(self)
                && let Some(again) =
                    carry::after_activation(self, redo, (outcome.as_ref().err(), start), sink).await
            {
                return again;
            }
            carry::release(self);
            self.note_routine(None);
        }
        match outcome {
            Err(e) => Err(self.confirm_error(e).await),
            done => done,
        }
    }

    /// Remembers the client's running statement if it is a DO or a CALL, whose text tells which tables it may use.
    fn note_routine(&mut self, plan: Option<&Arc<CachedPlan>>) {
        if let Some(t) = &mut self.transaction {
            t.carry.routine = plan.filter(|plan| is_routine(&plan.planned)).cloned();
        }
    }

    /// Marks the start of a statement that may be restarted alone. Returns the number of sequence values drawn so far.
    pub(crate) fn begin_restartable(&self) -> usize {
        self.locks.begin_restartable();
        self.sequences.drawn_count()
    }

    /// See [`Txn::restart_statement`](crate::txn::Txn::restart_statement).
    pub(crate) fn restart_statement(&self, error: &SqlError, drawn_before: usize) -> bool {
        self.transaction
            .as_ref()
            .filter(|_| !self.view.has_outside_effects())
            .is_some_and(|t| t.restart_statement(error, drawn_before, &self.locks, &self.sequences))
    }

    /// Lets open cursors read their remaining rows before a statement that would change them: a write, and at READ
    /// COMMITTED any statement, since it moves the snapshot.
    pub(crate) async fn preserve_cursors(&mut self, next: &PlannedStatement) -> Result<(), SqlError> {
        let moves = self.transaction.as_ref().is_some_and(|t| t.kv.is_some() && t.reads == Reads::Statement);
        if (moves || !next.is_read_only) && self.portals.any(Portal::has_pending_reads) {
            Box::pin(self.materialize_cursors()).await?;
        }
        Ok(())
    }

    /// Runs a statement of a routine.
    pub(crate) fn run_in_routine<'a>(
        &'a mut self,
        plan: &'a Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Flow, SqlError>> {
        Box::pin(self.run_unconfirmed(plan, params, rows, false, sink))
    }

    /// Boxes `run_control`. Otherwise each crate that awaits a statement would compile all commands again.
    fn run_command<'a>(
        &'a mut self,
        command: (&'a SessionStatement, Vec<Datum>),
        describes: bool,
        rows: Option<&'a Arc<RowDescription>>,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Flow, SqlError>> {
        Box::pin(self.run_control(command, describes, rows, sink))
    }

    /// Runs a statement. Its error has yet to pass [`Session::confirm_error`].
    ///
    /// Awaiting a future copies it. All branches except point statements are boxed, which keeps that copy small.
    async fn run_unconfirmed(
        &mut self,
        plan: &Arc<CachedPlan>,
        params: Vec<Datum>,
        rows: Option<Arc<RowDescription>>,
        describes: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let planned = &plan.planned;
        self.check_failed(planned)?;
        self.check_room(planned)?;
        self.visit.as_ref().map_or(Ok(()), |visit| visit.admit(planned))?;
        self.transaction.iter().try_for_each(|t| t.available.check(planned))?;
        self.send_notices(planned, sink);
        if !planned.needs.is_empty() && matches!(planned.plan, StatementPlan::Session(_)) {
            let (role, catalog) = (self.role(), self.snapshot());
            self.authorize(planned, &role, &catalog)?;
        }
        if let StatementPlan::Session(s) = &planned.plan
            && !matches!(s.as_ref(), SessionStatement::Copy(_))
        {
            if let SessionStatement::Declare { name, options, query } = s.as_ref() {
                let text =
                    plan.source.as_ref().map_or_else(|| plan.text(), |(parsed, _)| parsed.query_string());
                Box::pin(self.declare(name, *options, text, query, params)).await?;
                sink.complete(CommandTag::Plain("DECLARE CURSOR"));
                return Ok(Flow::Done);
            }
            return self.run_command((s, params), describes, rows.as_ref(), sink).await;
        }
        if crate::walk::applies(self, plan) {
            return crate::walk::run(self, plan, params, sink).await.map(|()| Flow::Done);
        }
        if let Some(defer) = &plan.defer {
            Box::pin(self.defer_ddl(defer, plan, rows.as_ref(), describes, sink)).await?;
            return Ok(Flow::Done);
        }
        self.preserve_cursors(planned).await?;
        if let StatementPlan::Ddl(ddl) = &planned.plan {
            self.check_unused(ddl)?;
            if let Some(t) = &mut self.transaction {
                t.calls.params = params;
            }
            self.adopt_read_only();
            if crate::extensions::is_concerned(self, ddl) {
                return crate::extensions::change(self, ddl, plan, sink).await.map(|()| Flow::Done);
            }
            Box::pin(self.run_ddl_with_triggers(ddl, plan, sink)).await?;
            return Ok(Flow::Done);
        }
        let statement = self.statement(planned, params)?;
        match &planned.plan {
            StatementPlan::Query(_) | StatementPlan::PointSelect(_)
                if plan.point.is_none() || self.reads_stale() =>
            {
                Box::pin(self.run_through_cache(plan, statement, rows, describes, sink)).await?;
            }
            StatementPlan::Explain(_) => {
                Box::pin(self.run_explain(plan, statement, describes, sink)).await?;
            }
            StatementPlan::Session(_) => return Box::pin(self.run_copy(statement, sink)).await,
            _ => {
                let point =
                    plan.point.as_ref().expect("the codecs of a point statement are made with its plan");
                let (batch, affected) = self.serve_to(pin!(point.run(&statement)), Some(&mut *sink)).await?;
                self.check_read()?;
                if describes && let Some(rows) = &rows {
                    sink.describe(rows);
                }
                let mut sent = 0;
                if let (Some(batch), Some(rows)) = (&batch, &rows) {
                    sent = batch.len() as u64;
                    sink.batch(rows, batch, statement.present_eval())?;
                }
                self.complete(sink, command_tag(&planned.tag, sent, affected));
            }
        }
        Ok(Flow::Done)
    }

    /// Sends a command tag, and remembers its position in case the implicit commit fails.
    pub(crate) fn complete(&mut self, sink: &mut dyn ResultSink, tag: CommandTag) {
        self.send_warnings(sink);
        self.clock.row_count = tag.rows();
        let start = sink.position();
        sink.complete(tag);
        self.last_tag = Some((start, sink.position()));
    }

    /// Sends the notices and warnings of planning.
    pub(crate) fn send_notices(&self, planned: &PlannedStatement, sink: &mut dyn ResultSink) {
        for notice in &planned.notices {
            self.send_notice_of_planning(notice.state, &notice.message, sink);
        }
    }

    /// Sends all that a statement has raised before it failed.
    pub(crate) fn send_notices_before(&self, error: &SqlError, sink: &mut dyn ResultSink) {
        self.send_warnings(sink);
        for (state, message) in &error.notices {
            self.send_notice_of_planning(*state, message, sink);
        }
    }

    fn send_notice_of_planning(&self, state: SqlState, message: &str, sink: &mut dyn ResultSink) {
        // Class 42 has the warnings of a shadowed variable and of an unknown attribute.
        let warns =
            state.class() == "01" || [SqlState::DUPLICATE_ALIAS, SqlState::SYNTAX_ERROR].contains(&state);
        let severity = if warns { Severity::Warning } else { Severity::Notice };
        self.notice(sink, severity, &SqlError::new(state, message.to_owned()));
    }

    /// Sends the warnings and notices that the statement has raised.
    pub(crate) fn send_warnings(&self, sink: &mut dyn ResultSink) {
        for (severity, message) in self.view.notices.take_warnings() {
            self.notice(sink, severity, &message);
        }
    }

    /// Removes the last command tag from the sink after its commit has failed.
    pub(crate) fn withdraw_tag(&mut self, sink: &mut dyn ResultSink) {
        if let Some((start, end)) = self.last_tag.take()
            && sink.position() == end
        {
            sink.rewind(start);
        }
    }

    /// Checks access mode and privileges, begins the store's transaction if needed, and builds the executor's
    /// statement.
    pub(crate) fn statement(
        &mut self,
        planned: &Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<Statement, SqlError> {
        if !planned.is_read_only && needs_kv(planned) {
            // The protocol and savepoints move and close cursors too. The statement's functions may name any of them.
            if !self.info.lock().cursors.is_empty() {
                self.note_cursors();
            }
            self.adopt_read_only();
            // A standby splits and moves its own shards.
            let is_of_site = |t: &crate::txn::Txn| t.frontier().is_some() && planned.changes_cluster();
            if self.transaction.as_ref().is_some_and(|t| t.modes.read_only && !is_of_site(t))
                && !planned.writes_by_calls
                && !planned.writes_only_temporary()
            {
                return Err(read_only_violation(command_name(planned)));
            }
            self.info.lock().has_id = true;
        }
        let effective = self.settings.effective().into_owned();
        if effective.receipts.is_monotonic {
            // Each statement of a pipeline may have its own snapshot.
            self.note_reads();
        }
        if effective.enforces_home_region {
            meridian_kv_api::trips::forbid();
        }
        self.begin_kv(planned, &effective)?;
        let eval = self.eval_context();
        let memory =
            MemoryAccount::new(self.shared.memory_limits(&effective, self.memory.supervisor.account()));
        let catalog = self.snapshot();
        self.authorize(planned, &effective.role, &catalog)?;
        let is_audited = crate::audit::classes(self) != 0;
        let t = self.transaction.as_mut().expect("a transaction of the session is open");
        t.has_run = true;
        t.available.check(planned)?;
        t.deferred.check_tentative(planned)?;
        t.check_scaffolds()?;
        t.guards.refuse_locks(effective.refuses_locking);
        if let Some(kv) = &t.kv
            && effective.lock_timeout != t.lock_timeout
        {
            kv.set_lock_timeout(effective.lock_timeout);
            t.lock_timeout = effective.lock_timeout;
        }
        if let Some(kv) = &t.kv {
            let mut batching = t.batching(planned, &effective);
            // The audit log has a statement's outcome before its commit.
            batching.checks &= !is_audited;
            kv.set_batching(batching);
            if batching.far != meridian_kv_api::FarWrites::Wait {
                t.calls.far_batching = Some(batching);
            }
        }
        match &t.kv {
            // To the store, a function's command is a part of the query that has called the function.
            _ if t.calls.command.is_some() => {}
            Some(kv) if t.kv_read_only => kv.read_nearby(catalog.are_global(&planned.uses)),
            Some(kv) => {
                kv.begin_statement();
                t.deferred.begin_statement();
                t.calls.has_effects = false;
                let writes = matches!(planned.tag, Tag::Insert | Tag::Update | Tag::Delete);
                kv.leave_locks(writes && effective.staleness != Staleness::Strong);
            }
            None => {}
        }
        if t.calls.command.is_none() && !t.kv_read_only {
            t.begin_carried_statement(planned);
        }
        let mut txn = t.kv.clone().expect("the store's transaction has begun");
        if planned.locks_rows && t.carry.is_on {
            txn = t.deferred.listing_locks(txn, &planned.uses);
        }
        t.lease.as_mut().expect("the catalog is leased").note_used(&planned.uses);
        let environment = Environment {
            txn,
            kv: self.shared.kv.clone(),
            cluster: self.shared.cluster.clone(),
            catalog,
            session: self.view.clone(),
            cancel: self.cancel.clone(),
            memory,
            eval,
            params,
            deferred: t.deferred.clone(),
        };
        let statement = Statement::new(planned.clone(), environment);
        Ok(match &t.calls.command {
            Some(command) => statement.in_place_of(command),
            None => statement,
        })
    }

    /// Runs an operator tree or a point query, and sends its rows. `fill` gets them too.
    pub(crate) async fn run_query(
        &mut self,
        plan: &CachedPlan,
        statement: Statement,
        rows: Option<Arc<RowDescription>>,
        describes: bool,
        mut fill: Option<&mut Fill>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        self.note_cursors();
        let statement = Arc::new(statement);
        let mut point = plan.point.as_ref();
        let mut execution = point.is_none().then(|| Execution::start(statement.clone()));
        let mut sent = 0u64;
        let mut described = !describes;
        loop {
            let batch = match (&mut execution, point.take()) {
                (Some(execution), _) => self.serve_to(pin!(execution.next()), Some(&mut *sink)).await?,
                (None, Some(point)) => {
                    let mut run = Box::pin(point.run(&statement));
                    self.serve(run.as_mut()).await?.0
                }
                (None, None) => None,
            };
            // The first batch has chosen the timestamp.
            if sent == 0 {
                self.check_read()?;
            }
            // As in PostgreSQL, an error in the first rows arrives without a RowDescription.
            if !described && let Some(rows) = &rows {
                sink.describe(rows);
            }
            described = true;
            let Some(batch) = batch else { break };
            if let Some(rows) = &rows {
                sent += batch.len() as u64;
                let start = sink.position();
                sink.batch(rows, &batch, statement.present_eval())?;
                let is_kept = fill.as_mut().is_some_and(|fill| fill.collect(sink.appended(start)));
                if !is_kept {
                    self.drain(sink).await?;
                }
            }
        }
        if let Some(fill) = fill.filter(|_| self.view.notices.has_warnings()) {
            fill.refuse(Reason::Notice);
        }
        self.complete(sink, command_tag(&plan.planned.tag, sent, statement.affected()));
        Ok(())
    }

    async fn run_explain(
        &mut self,
        plan: &CachedPlan,
        statement: Statement,
        describes: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let StatementPlan::Explain(explain) = &plan.planned.plan else { panic!("EXPLAIN is explained") };
        let rows = plan.rows.clone().unwrap_or_default();
        if explain.analyze {
            let analyzed = self.analyze(plan, explain, &statement).await?;
            if describes {
                sink.describe(&rows);
            }
            return crate::trips::send_analyzed(self, analyzed, rows, statement.present_eval(), sink);
        }
        let lines = if let StatementPlan::Ddl(ddl) = &explain.statement.plan {
            self.explain_ddl(ddl, explain, &statement).await?
        } else {
            self.explain_without_running(plan, explain, &statement)
        };
        if describes {
            sink.describe(&rows);
        }
        crate::trips::send_lines(&lines, &rows, statement.present_eval(), sink)
    }

    /// Runs the statement of EXPLAIN ANALYZE and discards its rows. Returns the plan with the measured statistics.
    async fn analyze(
        &mut self,
        plan: &CachedPlan,
        explain: &Explain,
        outer: &Statement,
    ) -> Result<meridian_exec::Analyzed, SqlError> {
        let (statement, verdict) = self.explained(plan, explain, outer).await?;
        self.serve(pin!(statement.explain_analyze(explain, verdict))).await
    }

    async fn run_copy(&mut self, statement: Statement, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let statement = Arc::new(statement);
        let StatementPlan::Session(session) = &statement.planned.plan else { panic!("COPY is copied") };
        let SessionStatement::Copy(copy) = session.as_ref() else { panic!("COPY is copied") };
        match &copy.direction {
            CopyDirection::From { .. } => {
                let input = CopyIn::new(statement.clone())?;
                sink.copy_in(CopyHeader { columns: input.columns() as u16, is_binary: input.is_binary() });
                self.copy = Some(CopyState { input, kept: None, rest: Vec::new(), is_simple: false });
                Ok(Flow::CopyIn)
            }
            CopyDirection::To { .. } => {
                self.copy_out(&statement, copy, sink).await?;
                Ok(Flow::Done)
            }
        }
    }

    async fn copy_out(
        &mut self,
        statement: &Arc<Statement>,
        copy: &Copy,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let CopyDirection::To { query, names } = &copy.direction else { panic!("COPY TO is sent") };
        let mut writer = CopyOut::new(&copy.format, &query.types);
        let mut execution = Execution::start(statement.clone());
        let mut lines = Vec::new();
        let mut rows = 0u64;
        let is_binary = copy.format.kind == CopyKind::Binary;
        sink.copy_out(CopyHeader { columns: query.types.len() as u16, is_binary });
        writer.header(&statement.eval, names, &mut lines)?;
        // The binary header shares a message with the first row, because some clients treat each message as a row.
        if !is_binary && !lines.is_empty() {
            sink.copy_data(&lines);
            lines.clear();
        }
        while let Some(batch) = self.serve(pin!(execution.next())).await? {
            if rows == 0 {
                self.check_read()?;
            }
            for row in 0..batch.len() {
                statement
                    .eval
                    .interruptible(|| writer.row(statement.present_eval(), &batch, row, &mut lines))?;
                sink.copy_data(&lines);
                lines.clear();
            }
            rows += batch.len() as u64;
            self.drain(sink).await?;
        }
        writer.trailer(&mut lines);
        if !lines.is_empty() {
            sink.copy_data(&lines);
        }
        sink.copy_out_done();
        sink.complete(CommandTag::Copy(rows));
        Ok(())
    }
}
