//! The session's state, planning, and the start and end of a request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::boxed;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Clock, CodePage, DataType, SqlError, SqlState};
use meridian_exec::admission::SessionAccount;
use meridian_exec::copy::CopyIn;
use meridian_exec::{CancelHandle, CompiledPoint, Supervisor};
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlanContext, PlannedStatement, StatementPlan};
use meridian_services::activity::SessionInfo;
use meridian_services::modes::Modes;
use meridian_services::notify::listening::Listening;
use meridian_services::settings::network::NetworkSettings;
use meridian_services::settings::{Settings, SettingsHandle};
use meridian_services::view::View;

use crate::api::{Flow, ResultSink, SessionParams, TransactionStatus};
use crate::cache::{CachedPlan, PlanCache};
use crate::catalog_access::PastCatalog;
use crate::client::{Client, LastTimestamps, Origin};
use crate::custom::Values;
use crate::factory::SessionFactory;
use crate::held::SessionMemory;
use crate::measure::StatementClock;
use crate::protocol::replication::Replication;
use crate::protocol::several::Script;
use crate::protocol::simple::Query;
use crate::protocol::statements::PreparedStatements;
use crate::roles::Identity;
use crate::run::again::Again;
use crate::run::portals::Portals;
use crate::temporary::Temporaries;
use crate::txn::journal::Request;
use crate::txn::{Txn, in_failed_transaction};
use crate::volatile::VolatileSources;

/// A client's session. One statement runs at a time.
pub struct Session {
    pub(crate) client: Client,
    pub(crate) txn: Txn,
    /// `None` until the session creates a temporary object.
    pub(crate) temporary: Option<Temporaries>,
    pub(crate) statements: PreparedStatements,
    pub(crate) portals: Portals,
    pub(crate) plans: PlanCache,
    /// A COPY FROM that awaits data.
    pub(crate) copy: Option<CopyIn>,
    /// The running query string, if it has several statements or waits for the data of a COPY.
    pub(crate) script: Option<Script>,
    /// The client has already sent Sync after the current Execute.
    pub(crate) sync_follows: bool,
    pub(crate) past: PastCatalog,
    /// The position in the notification queue, while the session listens.
    pub(crate) listening: Option<Listening>,
    pub(crate) replication: Replication,
}

meridian_exec::declare_parts!(Session {
    client: (ByParts, ByParts),
    txn: (ByParts, ByParts),
    temporary: (Restored, EndsVisit),
    statements: (Forbids, EndsVisit),
    portals: (Restored, EndsVisit),
    plans: (Unobservable, Unobservable),
    copy: (Repeated, EndsVisit),
    script: (Restored, Unobservable),
    sync_follows: (Unchanged, Unobservable),
    past: (Restored, EndsVisit),
    listening: (Restored, EndsVisit),
    replication: (Unchanged, EndsVisit),
});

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
        let again = Again::if_on();
        let clock = match again.clone() {
            None => Clock::new(move || clock.now()),
            Some(again) => Clock::new(move || again.note_reading(clock.now())),
        };
        let client = Client {
            factory,
            visit: None,
            is_replication: params.replicates,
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
            volatile: VolatileSources::new(seed, clock),
            again,
            last_tag: None,
            cancel,
            last_timestamps: LastTimestamps::default(),
        };
        Session {
            client,
            txn: Txn::idle(modes),
            script: None,
            temporary: None,
            statements: PreparedStatements::default(),
            portals: Portals::default(),
            plans: PlanCache::default(),
            copy: None,
            sync_follows: true,
            past: PastCatalog::default(),
            listening: None,
            replication: Replication::default(),
        }
    }

    /// The session's number, unique on this node.
    pub fn id(&self) -> u64 {
        self.client.info.lock().id
    }

    /// Calls `report` for each setting that start-up sends as ParameterStatus.
    pub fn parameter_status(&self, mut report: impl FnMut(&str, &str)) {
        for (name, value) in self.client.settings.lock().reported() {
            report(name, &value);
        }
    }

    /// A handle that cancels the running statement.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.client.cancel.clone()
    }

    /// The audit state, which the caller must ask before it sends anything to the client (U-1).
    pub fn audit_trail(&self) -> Arc<crate::AuditTrail> {
        self.client.view.trail.clone()
    }

    /// The supervisor under which the caller must run each request.
    pub fn supervisor(&self) -> Arc<Supervisor> {
        self.client.memory.supervisor.clone()
    }

    /// The timestamps of its last transactions.
    pub fn timestamps(&self) -> &LastTimestamps {
        &self.client.last_timestamps
    }

    /// `true` if a query string would run without being planned.
    pub fn has_plan_of(&mut self, text: &Arc<str>) -> bool {
        self.cached(text, &[]).is_some()
    }

    /// When the open transaction block began. It tells chained blocks apart.
    pub fn block_started(&self) -> Option<i64> {
        self.txn.is_explicit().then_some(self.txn.started)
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
        self.client.locks.unlock_all().await;
        self.replication.leave_replication().await;
        self.client.view.drop_temporary_slots().await;
    }

    /// Runs a query string.
    ///
    /// # Errors
    /// The first error of a statement. Its implicit transaction has been rolled back.
    #[boxed]
    pub async fn simple_query(&mut self, sql: &str, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let text = self.client.watch_query(sql);
        self.client.begin_statement(text.clone());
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
        if !matches!(self.client.shared.catalog.try_acquire_in(Some(&self.client.database)), Ok(Some(_))) {
            if self.client.shared.copies.is_used() && Box::pin(self.client.plans_at_base(&self.txn)).await? {
                return Ok(());
            }
            Box::pin(self.client.await_catalog()).await?;
        }
        Ok(())
    }

    async fn run_simple(&mut self, text: Arc<str>, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        // A query string destroys the unnamed statement and portal.
        self.close_portal("");
        self.statements.by_name.remove("");
        self.fresh_catalog().await?;
        if self.client.is_replication
            && let Some(flow) = self
                .client
                .run_replication(&self.snapshot(), &mut self.txn, &mut self.replication, &text, sink)
                .await?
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
        let may_have_tenant = matches!(&query, Query::One(statement) if statement.plan.may_have_tenant);
        if crate::sent::may_send(&self.client, &self.txn, may_have_tenant)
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
                    self.client.open_txn(&mut self.txn, &self.temporary, &self.portals);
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
        (self.temporary.is_some() || self.txn.has_draft() || self.txn.is_guarded(&self.past))
            .then(|| self.snapshot())
    }

    pub(crate) fn cached(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
    ) -> Option<(Arc<ParsedStatement>, Arc<CachedPlan>)> {
        let (catalog, private) = (self.snapshot(), self.private_catalog());
        self.plans.get(text, types, &catalog, private.as_ref(), &self.client.settings.effective().profile)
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
        if !self.txn.has_draft() {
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
        self.plan_with(parsed, types, Values::Expected(&[]))
    }

    /// Plans a statement for these parameter values.
    pub(crate) fn plan_with(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
        values: Values<'_>,
    ) -> Result<CachedPlan, SqlError> {
        let (plan, reads) = meridian_catalog::CatalogReads::record(|| self.make_plan(parsed, types, values));
        let mut plan = plan?;
        plan.depend_on(reads);
        Ok(plan)
    }

    fn make_plan(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
        values: Values<'_>,
    ) -> Result<CachedPlan, SqlError> {
        let are_values_final = matches!(values, Values::Final(_));
        let (Values::Expected(values) | Values::Final(values)) = values;
        if let Some(t) = self.txn.open() {
            t.check_alone(parsed)?;
        }
        let parsed = &self.past.with_moments(parsed);
        let begun = Instant::now();
        let snapshot = self.snapshot();
        // A declared type may be older than the catalog. Looking it up also makes the plan depend on it.
        let current = |ty: &DataType| {
            ty.user_type().and_then(|_| snapshot.user_type(ty.oid())).unwrap_or_else(|| ty.clone())
        };
        let types: Vec<DataType> = types.iter().map(current).collect();
        let context = self.client.context(&self.txn);
        let settings = self.client.settings.lock().for_estimates();
        let (planned, defer, read, has_read_clock) =
            context.plan(&snapshot, &self.client.database, |ctx| {
                let steering =
                    meridian_plan::Steering { values, are_values_final, settings: &settings, ..ctx.steering };
                let planned = meridian_exec::plan_statement(
                    &PlanContext { param_types: &types, steering, ..ctx },
                    parsed,
                );
                let mut planned = planned.map_err(|e| self.past.annotate(e))?;
                let defer = self.client.defer(&self.txn, parsed, &mut planned, ctx.eval)?;
                Ok::<_, SqlError>((
                    planned,
                    defer,
                    meridian_exec::PlanInputs::read_from(&ctx),
                    ctx.eval.has_told_time(),
                ))
            })?;
        let point = CompiledPoint::new(&planned.plan, &snapshot)?;
        let source = Some((parsed.clone(), types));
        let mut plan = CachedPlan::new(planned, source, point, &snapshot, self.private_catalog().as_ref());
        plan.profile = Some(context.profile.clone());
        (plan.read, plan.has_read_clock) = (read, has_read_clock);
        if plan.planned.probes.iter().any(meridian_plan::Probe::reads_setting) {
            plan.magnitudes = Some(crate::custom::magnitudes(&plan, &snapshot, values, &settings));
        }
        if let StatementPlan::Session(s) = &plan.planned.plan {
            match s.as_ref() {
                SessionStatement::Fetch { name, is_move: false, .. } => {
                    plan.rows = self.txn.cursor_rows(&self.portals, name)
                }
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
        if self.client.origin.is_node() {
            return Ok(plan);
        }
        let (profile, application) = (&*context.profile, &*self.client.clock.application);
        let sender = meridian_services::statistics::Sender {
            catalog: &snapshot,
            database: &self.client.database,
            profile,
            application,
        };
        let is_committed = !self.txn.has_draft() && !parsed.has_past_queries();
        let plan = plan.counted(&self.client.shared.statistics, &sender, is_committed);
        self.client.clock.note_plan(begun.elapsed(), plan.shape.as_deref());
        Ok(plan)
    }

    /// `true` if the plan is valid for the current catalog, search path and role.
    pub(crate) fn is_current(&self, plan: &CachedPlan) -> bool {
        if !self.past.has_moments_of(plan) {
            return false;
        }
        plan.is_current(&self.snapshot(), self.private_catalog().as_ref())
            && plan.is_on_path(&self.client.settings.effective().profile)
    }

    /// Returns the plan if it is current, and otherwise plans the statement again. The result type must stay the same.
    pub(crate) fn refresh(&self, plan: &Arc<CachedPlan>) -> Result<Arc<CachedPlan>, SqlError> {
        if self.is_current(plan) {
            return Ok(plan.clone());
        }
        let Some(fresh) = crate::run::replan::plan_again(self, plan)? else { return Ok(plan.clone()) };
        if !fresh.has_same_result(plan) {
            return Err(crate::run::replan::changed_result_type());
        }
        Ok(Arc::new(fresh))
    }

    /// How long the client may stay idle from now on, and the error that then ends the connection.
    pub fn idle_timeout(&self) -> Option<(Duration, SqlError)> {
        let effective = self.client.settings.effective();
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
        self.client.settings.effective().network
    }

    /// The encoding of the client's next message; `None` for UTF-8.
    #[inline]
    pub fn code_page(&self) -> Option<&'static CodePage> {
        self.client.settings.effective().formats.page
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
            self.client.send_notices_before(e, sink);
            self.note_error(e);
            self.fail().await;
        }
        self.client.report_settings(sink);
        self.statements.note_ready(&self.txn);
        match result {
            // The session stays active while it streams, but a stream is not a slow statement.
            Ok(Flow::CopyBoth) => self.client.end_watch(),
            _ => self.note_idle(),
        }
        result.map_err(|e| self.client.for_client(e))
    }

    pub(crate) fn note_idle(&self) {
        self.client.clock.count_latency(&self.client.shared.statistics.totals);
        self.note_held();
        crate::admission::leave(self);
        // A COPY that awaits its data is still active.
        if self.copy.is_some() {
            return;
        }
        self.client.end_watch();
        let state = match self.status() {
            TransactionStatus::Idle => "idle",
            TransactionStatus::InBlock => "idle in transaction",
            TransactionStatus::Failed => "idle in transaction (aborted)",
        };
        self.client.info.lock().enter(state, self.client.now());
    }

    /// `true` if the statement may run in a failed block.
    pub(crate) fn runs_in_failed_block(planned: &PlannedStatement) -> bool {
        matches!(&planned.plan, StatementPlan::Session(s) if s.ends_transaction())
    }
}

impl Txn {
    /// In a failed block, replaces any error except a syntax error by 25P02, as PostgreSQL does.
    pub(crate) fn unless_failed(&self, e: SqlError) -> SqlError {
        if self.is_failed() && e.state != SqlState::SYNTAX_ERROR { in_failed_transaction() } else { e }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // A session that is dropped within a transaction may have been committing.
        self.client.view.trail.end_transaction(meridian_services::audit::Ending::Unknown);
        let id = self.id();
        self.client.shared.end_session(id);
    }
}
