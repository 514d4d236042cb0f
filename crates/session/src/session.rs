//! The session's state, planning, and the start and end of a request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, Job};
use meridian_datum::{Clock, DataType, EvalContext, SqlError, SqlState};
use meridian_exec::admission::SessionAccount;
use meridian_exec::copy::CopyIn;
use meridian_exec::{CancelHandle, CompiledPoint, RunContext, Supervisor, is_retry};
use meridian_kv_api::Awaited;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlanContext, PlannedStatement, StatementPlan};
use meridian_services::Services;
use meridian_services::activity::SessionInfo;
use meridian_services::advisory::SessionLocks;
use meridian_services::modes::Modes;
use meridian_services::notify::listening::Listening;
use meridian_services::sequences::SessionSequences;
use meridian_services::settings::network::NetworkSettings;
use meridian_services::settings::{Settings, SettingsHandle};
use meridian_services::view::View;
use meridian_types::Timestamp;
use parking_lot::Mutex;

use crate::api::{Flow, ResultSink, SessionParams, Severity, TransactionStatus};
use crate::cache::{CachedPlan, PlanCache};
use crate::catalog_access::PastCatalog;
use crate::factory::SessionFactory;
use crate::held::SessionMemory;
use crate::measure::StatementClock;
use crate::protocol::replication::Replication;
use crate::protocol::several::Script;
use crate::protocol::simple::Query;
use crate::protocol::statements::PreparedStatements;
use crate::roles::Identity;
use crate::run::portals::Portals;
use crate::run::step_kind::restarts_alone;
use crate::temporary::Temporaries;
use crate::txn::journal::Request;
use crate::txn::{Txn, in_failed_transaction};
use crate::volatile::VolatileSources;

/// A client's session. One statement runs at a time.
pub struct Session {
    pub(crate) shared: Arc<Services>,
    pub(crate) factory: SessionFactory,
    pub(crate) origin: Origin,
    /// Set if the session runs a request of another node's client.
    pub(crate) visit: Option<Arc<crate::sent::Visit>>,
    pub(crate) identity: Identity,
    pub(crate) database: Arc<str>,
    pub(crate) settings: SettingsHandle,
    /// The executor's access to this session.
    pub(crate) view: Arc<View>,
    /// The state that other sessions see, as in `pg_stat_activity`.
    pub(crate) info: Arc<Mutex<SessionInfo>>,
    /// Advisory locks.
    pub(crate) locks: Arc<SessionLocks>,
    pub(crate) sequences: Arc<SessionSequences>,
    pub(crate) clock: StatementClock,
    pub(crate) volatile: VolatileSources,
    pub(crate) txn: Txn,
    /// `None` until the session creates a temporary object.
    pub(crate) temporary: Option<Temporaries>,
    pub(crate) statements: PreparedStatements,
    pub(crate) portals: Portals,
    pub(crate) plans: PlanCache,
    /// Start and end of the last command tag in the sink. The tag is withdrawn if the implicit commit fails.
    pub(crate) last_tag: Option<(u64, u64)>,
    pub(crate) cancel: CancelHandle,
    pub(crate) memory: SessionMemory,
    /// A COPY FROM that awaits data.
    pub(crate) copy: Option<CopyIn>,
    /// The running query string, if it has several statements or waits for the data of a COPY.
    pub(crate) script: Option<Script>,
    /// The client has already sent Sync after the current Execute.
    pub(crate) sync_follows: bool,
    pub(crate) past: PastCatalog,
    pub(crate) last_timestamps: LastTimestamps,
    /// The position in the notification queue, while the session listens.
    pub(crate) listening: Option<Listening>,
    /// `Some` on a replication connection.
    pub(crate) replication: Option<Replication>,
}

/// The source of a session's statements.
pub enum Origin {
    Client,
    /// The node's own queries. They are not counted, audited or logged as slow.
    Node,
    /// A deferred schema change, which takes effect at `activate_at` if that is set.
    Job {
        job: Arc<Mutex<Option<Job>>>,
        activate_at: Option<Timestamp>,
    },
    /// A schedule's run, or the batches of partitioned DML. The session commits only within the job's lease.
    Runner(Arc<meridian_schema::Running>),
}

impl Origin {
    /// Counts an event of a session, unless the node itself has opened that.
    pub(crate) fn count(&self, shared: &Services, event: meridian_services::statistics::Event) {
        if !self.is_node() {
            shared.statistics.totals.note(event);
        }
    }

    pub(crate) fn is_node(&self) -> bool {
        matches!(self, Origin::Node)
    }

    pub(crate) fn runner(&self) -> Option<&meridian_schema::Running> {
        if let Origin::Runner(running) = self { Some(running) } else { None }
    }
}

/// The values of `SHOW commit_timestamp` and `SHOW read_timestamp`.
#[derive(Default)]
pub struct LastTimestamps {
    /// Commit timestamp of the last transaction that wrote.
    pub commit: Option<Timestamp>,
    /// Snapshot timestamp of the last read-only transaction.
    pub read: Option<Timestamp>,
}

impl Session {
    pub(crate) fn new(
        factory: SessionFactory,
        (id, seed): (u64, [u8; 32]),
        params: SessionParams,
        settings: Settings,
        is_unlisted: bool,
    ) -> Self {
        let shared = factory.shared.clone();
        let application = settings.show("application_name").map_or_else(|_| "".into(), |(_, v)| v);
        let (now, clock) = (shared.clock.now(), shared.clock.clone());
        let account = SessionAccount::new(shared.admission.clone(), shared.role_account(&params.user));
        let info = SessionInfo {
            id,
            pid: params.backend_pid,
            client: params.client_address,
            application: application.clone(),
            ..SessionInfo::new(&shared, params.user, params.database, account.clone())
        };
        let modes = Modes::new(settings.effective());
        let cancel = info.cancel.clone();
        let view = Arc::new(View::new(shared.clone(), info, is_unlisted, settings));
        shared.sessions.lock().insert(id, view.info.clone());
        Session {
            factory,
            visit: None,
            origin: Origin::Client,
            identity: Identity::new(
                view.user.clone(),
                is_unlisted,
                shared.known_catalog().shared_roles().clone(),
            ),
            memory: SessionMemory::new(&shared, cancel.clone(), account),
            shared,
            database: view.database.clone(),
            settings: SettingsHandle::new(view.settings.clone()),
            info: view.info.clone(),
            locks: view.locks.clone(),
            sequences: view.sequences.clone(),
            view,
            clock: StatementClock::new(now, application),
            volatile: VolatileSources::new(seed, Clock::new(move || clock.now())),
            txn: Txn::idle(modes),
            script: None,
            temporary: None,
            statements: PreparedStatements::default(),
            portals: Portals::default(),
            plans: PlanCache::default(),
            last_tag: None,
            cancel,
            copy: None,
            sync_follows: true,
            past: PastCatalog::default(),
            last_timestamps: LastTimestamps::default(),
            listening: None,
            replication: None,
        }
    }

    /// The session's number, unique on this node.
    pub fn id(&self) -> u64 {
        self.info.lock().id
    }

    /// Calls `report` for each setting that start-up sends as ParameterStatus.
    pub fn parameter_status(&self, mut report: impl FnMut(&str, &str)) {
        for (name, value) in self.settings.lock().reported() {
            report(name, &value);
        }
    }

    /// A handle that cancels the running statement.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.cancel.clone()
    }

    /// The audit state, which the caller must ask before it sends anything to the client (U-1).
    pub fn audit_trail(&self) -> Arc<crate::AuditTrail> {
        self.view.trail.clone()
    }

    /// The supervisor under which the caller must run each request.
    pub fn supervisor(&self) -> Arc<Supervisor> {
        self.memory.supervisor.clone()
    }

    /// The timestamps of its last transactions.
    pub fn timestamps(&self) -> &LastTimestamps {
        &self.last_timestamps
    }

    /// The services with which it would run a schema change now.
    pub fn schema_services(&self) -> meridian_schema::DdlServices {
        self.ddl_services()
    }

    /// `true` if a query string would run without being planned.
    pub fn has_plan_of(&mut self, text: &Arc<str>) -> bool {
        self.cached(text, &[]).is_some()
    }

    /// The byte of ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        self.txn.status()
    }

    /// Ends the session: an open transaction is rolled back, and advisory locks are given up.
    #[boxed]
    pub async fn terminate(&mut self) {
        crate::audit::fail(self, &SqlError::new(SqlState::CONNECTION_FAILURE, "the session has ended"));
        self.copy = None;
        self.portals.clear();
        self.roll_back().await;
        self.locks.unlock_all().await;
        self.leave_replication().await;
    }

    /// Runs a query string.
    ///
    /// # Errors
    /// The first error of a statement. Its implicit transaction has been rolled back.
    #[boxed]
    pub async fn simple_query(&mut self, sql: &str, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let text = self.watch_query(sql);
        self.begin_statement(text.clone());
        let result = self.run_simple(text, sink).await;
        self.end_request(result, sink).await
    }

    /// Waits for a valid schema lease, so that planning does not use a stale catalog.
    pub(crate) async fn fresh_catalog(&mut self) -> Result<(), SqlError> {
        if self.txn.is_idle() {
            self.past.current = None;
        }
        if self.txn.open().is_some_and(|t| t.attempt.lease.is_some() || t.is_failed()) {
            return self.lease().await;
        }
        if !matches!(self.shared.catalog.try_acquire_in(Some(&self.database)), Ok(Some(_))) {
            if self.shared.copies.is_used() && Box::pin(self.plans_at_base()).await? {
                return Ok(());
            }
            Box::pin(self.await_catalog()).await?;
        }
        Ok(())
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.txn.is_failed()
    }

    async fn run_simple(&mut self, text: Arc<str>, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        // A query string destroys the unnamed statement and portal.
        self.portals.remove("");
        self.statements.by_name.remove("");
        self.fresh_catalog().await?;
        if self.replication.is_some()
            && let Some(flow) = self.run_replication(&text, sink).await?
        {
            return Ok(flow);
        }
        let asks_first = crate::admission::needs_no_plan(&text);
        if asks_first && let Some(admitted) = crate::admission::enter(self, None, &text) {
            admitted.await?;
            // The schema lease may have ended during the wait.
            self.fresh_catalog().await?;
        }
        let query = self.prepare_simple(text.clone()).await?;
        let planned = if let Query::One(statement) = &query { Some(&*statement.plan.planned) } else { None };
        if !asks_first && let Some(admitted) = crate::admission::enter(self, planned, &text) {
            admitted.await?;
        }
        if crate::sent::may_send(self)
            && let Some(request) = crate::sent::of_query(self, &query, sink)
            && request.send(self, sink).await?
        {
            return Ok(Flow::Done);
        }
        match query {
            Query::Empty => {
                sink.empty_query();
                Ok(Flow::Done)
            }
            Query::One(mut call) => {
                if self.txn.is_idle() {
                    self.open_txn();
                }
                self.plan_on_lease(&mut call).await?;
                let flow = self.submit(Request::Run(call), sink).await?;
                self.script = (flow == Flow::CopyIn).then(Script::default);
                Ok(flow)
            }
            Query::Several(statements) => {
                self.script = Some(Script::new(statements));
                self.run_script(sink).await
            }
        }
    }

    /// The catalog for planning, if it differs from the shared one by temporary tables, uncommitted changes or newer
    /// privileges.
    pub(crate) fn private_catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        (self.temporary.is_some() || self.has_private_catalog() || self.is_guarded()).then(|| self.snapshot())
    }

    /// `true` if the open transaction has changed descriptors.
    pub(crate) fn has_private_catalog(&self) -> bool {
        self.txn.has_draft()
    }

    pub(crate) fn cached(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
    ) -> Option<(Arc<ParsedStatement>, Arc<CachedPlan>)> {
        let (catalog, private) = (self.snapshot(), self.private_catalog());
        self.plans.get(text, types, &catalog, private.as_ref(), &self.settings.effective().profile)
    }

    pub(crate) fn cache_plan(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
        parsed: &Arc<ParsedStatement>,
        plan: CachedPlan,
    ) -> Arc<CachedPlan> {
        let plan = Arc::new(plan);
        // A plan on uncommitted schema changes must not outlive its transaction.
        if !self.has_private_catalog() {
            self.plans.put(text, types, parsed.clone(), plan.clone());
        }
        plan
    }

    /// Makes the generic plan of a statement.
    pub(crate) fn plan(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
    ) -> Result<CachedPlan, SqlError> {
        self.plan_with(parsed, types, &[])
    }

    /// Plans a statement, with estimates for these parameter values.
    pub(crate) fn plan_with(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
        values: &[meridian_datum::Datum],
    ) -> Result<CachedPlan, SqlError> {
        if let Some(t) = self.txn.open() {
            t.check_alone(parsed)?;
        }
        let parsed = &self.past.with_moments(parsed);
        let begun = Instant::now();
        let snapshot = self.snapshot();
        let context = self.context();
        let settings = self.settings.lock().for_estimates();
        let (planned, defer, read, has_read_clock) = context.plan(&snapshot, &self.database, |ctx| {
            let steering = meridian_plan::Steering { values, settings: &settings, ..ctx.steering };
            let planned =
                meridian_exec::plan_statement(&PlanContext { param_types: types, steering, ..ctx }, parsed);
            let mut planned = planned.map_err(|e| self.past.annotate(e))?;
            let defer = self.defer(parsed, &mut planned, ctx.eval)?;
            Ok::<_, SqlError>((
                planned,
                defer,
                meridian_exec::PlanInputs::read_from(&ctx),
                ctx.eval.has_told_time(),
            ))
        })?;
        let point = CompiledPoint::new(&planned.plan, &snapshot)?;
        let source = Some((parsed.clone(), types.to_vec()));
        let mut plan = CachedPlan::new(planned, source, point, &snapshot, self.private_catalog().as_ref());
        plan.profile = Some(context.profile.clone());
        (plan.read, plan.has_read_clock) = (read, has_read_clock);
        if plan.planned.probes.iter().any(meridian_plan::Probe::reads_setting) {
            plan.magnitudes = Some(crate::custom::magnitudes(&plan, &snapshot, values, &settings));
        }
        if let StatementPlan::Session(s) = &plan.planned.plan {
            match s.as_ref() {
                SessionStatement::Fetch { name, is_move: false, .. } => plan.rows = self.cursor_rows(name),
                SessionStatement::Execute { explain: Some(explain), .. } => {
                    plan.rows = self.plan(explain, &[])?.rows
                }
                SessionStatement::Execute { name, .. } => {
                    plan.rows =
                        self.statements.by_name.get(name).and_then(|p| p.plan.try_lock()?.rows.clone());
                }
                _ => {}
            }
        }
        let plan = plan.deferred(defer);
        if self.origin.is_node() {
            return Ok(plan);
        }
        let (profile, application) = (&*context.profile, &*self.clock.application);
        let sender = meridian_services::statistics::Sender {
            catalog: &snapshot,
            database: &self.database,
            profile,
            application,
        };
        let is_committed = !self.has_private_catalog() && !parsed.has_past_queries();
        let plan = plan.counted(&self.shared.statistics, &sender, is_committed);
        self.clock.note_plan(begun.elapsed(), plan.shape.as_deref());
        Ok(plan)
    }

    /// Parses a query string, and notes how long that takes.
    pub(crate) fn parse_text(&self, text: &str) -> Result<Vec<ParsedStatement>, SqlError> {
        let begun = Instant::now();
        let parsed = meridian_plan::parse(text)?;
        self.clock.note_parse(begun.elapsed());
        Ok(parsed)
    }

    /// `true` if the plan is valid for the current catalog, search path and role.
    pub(crate) fn is_current(&self, plan: &CachedPlan) -> bool {
        if !self.past.has_moments_of(plan) {
            return false;
        }
        plan.is_current(&self.snapshot(), self.private_catalog().as_ref())
            && plan.is_on_path(&self.settings.effective().profile)
    }

    /// Returns the plan if it is current, and otherwise plans the statement again. The result type must stay the same.
    pub(crate) fn refresh(&self, plan: &Arc<CachedPlan>) -> Result<Arc<CachedPlan>, SqlError> {
        if self.is_current(plan) {
            return Ok(plan.clone());
        }
        let Some(fresh) = crate::run::replan::plan_again(self, plan)? else { return Ok(plan.clone()) };
        if !fresh.has_same_types(plan) {
            return Err(crate::run::replan::changed_result_type());
        }
        Ok(Arc::new(fresh))
    }

    /// In a failed block, replaces any error except a syntax error by 25P02, as PostgreSQL does.
    pub(crate) fn unless_failed(&self, e: SqlError) -> SqlError {
        if self.txn.is_failed() && e.state != SqlState::SYNTAX_ERROR { in_failed_transaction() } else { e }
    }

    /// The role, the settings and the clock of the current statement.
    pub(crate) fn context(&self) -> RunContext {
        let transaction = self.txn.open().map(|t| t.started);
        let profile = self.settings.effective().profile.clone();
        RunContext { profile, clock: self.volatile.clock(self.clock.started, transaction) }
    }

    /// The inputs of the current statement's built-in functions.
    pub(crate) fn eval_context(&self) -> EvalContext {
        self.volatile.eval(&self.context())
    }

    /// The time in microseconds of the PostgreSQL epoch.
    pub(crate) fn now(&self) -> i64 {
        self.shared.clock.now()
    }

    /// How long the client may stay idle from now on, and the error that then ends the connection.
    pub fn idle_timeout(&self) -> Option<(Duration, SqlError)> {
        let effective = self.settings.effective();
        if !self.txn.is_idle() {
            let message = "terminating connection due to idle-in-transaction timeout";
            let error = || SqlError::new(SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, message);
            return effective.idle_in_transaction_timeout.map(|timeout| (timeout, error()));
        }
        let message = "terminating connection due to idle-session timeout";
        let error = || SqlError::new(SqlState::IDLE_SESSION_TIMEOUT, message);
        effective.idle_session_timeout.map(|timeout| (timeout, error()))
    }

    /// The settings that apply to the client's socket.
    pub fn network(&self) -> NetworkSettings {
        self.settings.effective().network
    }

    /// Starts `statement_timeout`. All attempts of a statement share that time.
    pub(crate) fn start_timeout(&self) {
        self.cancel.set_timeout(self.settings.effective().statement_timeout);
    }

    /// Resets the per-statement state and shows the session as active.
    pub(crate) fn begin_statement(&mut self, text: Arc<str>) {
        self.settings.catch_up();
        self.cancel.reset();
        self.start_timeout();
        self.clock.started = self.now();
        self.clock.habit = None;
        self.last_tag = None;
        crate::trips::begin_request(self);
        self.locks.begin_statement();
        self.view.notices.clear();
        self.view.notices.alarm.clear();
        self.sequences.begin(Vec::new());
        let mut info = self.info.lock();
        info.enter("active", self.clock.started);
        info.query = text;
        info.query_started = self.clock.started;
    }

    /// Ends a simple query: commits the implicit transaction, or fails the transaction after an error.
    pub(crate) async fn end_request(
        &mut self,
        result: Result<Flow, SqlError>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let result = match result {
            Ok(Flow::Done) => self.end_implicit(sink).await.map(|()| Flow::Done),
            other => other,
        };
        if let Err(e) = &result {
            self.send_notices_before(e, sink);
            self.note_error(e);
            self.fail().await;
        }
        self.report_settings(sink);
        match result {
            // The session stays active while it streams, but a stream is not a slow statement.
            Ok(Flow::CopyBoth) => self.end_watch(),
            _ => self.note_idle(),
        }
        result.map_err(|e| self.for_client(e))
    }

    /// Updates `pg_prepared_statements` and the memory estimate after a named statement was added or removed.
    pub(crate) fn note_prepared(&mut self) {
        let listed = self.statements.recount();
        self.info.lock().prepared = listed;
    }

    pub(crate) fn note_idle(&self) {
        self.clock.count_latency(&self.shared.statistics.totals);
        self.note_held();
        crate::admission::leave(self);
        if self.copy.is_none() {
            self.end_watch();
        }
        let state = match self.status() {
            TransactionStatus::Idle => "idle",
            TransactionStatus::InBlock => "idle in transaction",
            TransactionStatus::Failed => "idle in transaction (aborted)",
        };
        self.info.lock().enter(state, self.now());
    }

    /// Sends ParameterStatus for the settings that have changed.
    pub(crate) fn report_settings(&mut self, sink: &mut dyn ResultSink) {
        self.report_receipt(sink);
        let changed = self.settings.lock().changed_reports();
        for (name, value) in &changed {
            sink.parameter_status(name, value);
            if *name == "application_name" {
                self.info.lock().application = value.clone();
                self.clock.application = value.clone();
            }
        }
    }

    /// Sends a notice, unless `client_min_messages` suppresses it.
    pub(crate) fn notice(&self, sink: &mut dyn ResultSink, severity: Severity, notice: &SqlError) {
        let wanted = self.settings.effective().sends(severity);
        if wanted {
            sink.notice(severity, notice);
        }
    }

    /// `true` if the statement may run in a failed block.
    pub(crate) fn runs_in_failed_block(planned: &PlannedStatement) -> bool {
        match &planned.plan {
            StatementPlan::Session(s) => matches!(
                s.as_ref(),
                SessionStatement::Commit { .. }
                    | SessionStatement::Rollback { .. }
                    | SessionStatement::PrepareTransaction(_)
                    | SessionStatement::RollbackTo(_)
            ),
            _ => false,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // A session that is dropped within a transaction may have been committing.
        self.view.trail.end_transaction(meridian_services::audit::Ending::Unknown);
        let id = self.id();
        self.shared.end_session(id);
    }
}
