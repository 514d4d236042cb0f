//! The session: its state, and simple queries.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use meridian_catalog::{CatalogSnapshot, Job};
use meridian_datum::{Clock, DataType, EvalContext, SqlError, SqlState};
use meridian_exec::copy::CopyIn;
use meridian_exec::{CancelHandle, CompiledPoint, Holding, Supervisor};
use meridian_kv_api::Awaited;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlanContext, PlannedStatement, StatementPlan};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::advisory::SessionLocks;
use crate::api::{Flow, ResultSink, SessionParams, Severity, TransactionStatus};
use crate::block::{Transaction, in_failed_transaction};
use crate::cache::{CachedPlan, PlanCache};
use crate::catalog_access::{Lease, Past};
use crate::copy::KeptCopy;
use crate::extended::Prepared;
use crate::factory::{PreparedInfo, SessionInfo, Shared};
use crate::journal::{PLAN_BYTES_PER_TEXT_BYTE, Seed};
use crate::notify::Listening;
use crate::pipeline::Replay;
use crate::portals::Portals;
use crate::replication::Replication;
use crate::roles::Known;
use crate::sequences::SessionSequences;
use crate::settings::Settings;
use crate::settings::network::NetworkSettings;
use crate::simple::{Query, Simple};
use crate::statistics::Shape;
use crate::temporary::Temporaries;
use crate::view::View;

/// A client's session. One statement runs at a time.
pub struct Session {
    pub(crate) shared: Arc<Shared>,
    id: u64,
    /// The role that has logged in.
    pub(crate) user: Arc<str>,
    /// There was no such role when it did.
    pub(crate) is_unlisted: bool,
    /// It is the node's, whose statements are not counted.
    pub(crate) is_own: bool,
    /// The roles as they were at its last statement.
    pub(crate) roles: Arc<meridian_catalog::Roles>,
    /// Names of its user and its role that have since been dropped or renamed.
    pub(crate) lost_roles: Vec<Arc<str>>,
    /// What the current role may do.
    pub(crate) authority: Option<Known>,
    pub(crate) database: Arc<str>,
    pub(crate) settings: Arc<Mutex<Settings>>,
    /// Counts changes of settings that plans depend on.
    pub(crate) settings_generation: u64,
    pub(crate) view: Arc<View>,
    pub(crate) info: Arc<Mutex<SessionInfo>>,
    pub(crate) locks: Arc<SessionLocks>,
    pub(crate) sequences: Arc<SessionSequences>,
    /// When the request under way came, in microseconds of the PostgreSQL epoch: the time of its statements, and of the
    /// transaction that it begins.
    pub(crate) statement_started: i64,
    /// Of pauses, and of what volatile functions start from.
    pub(crate) rng: Mutex<StdRng>,
    /// The next key for a row of a table without a primary key.
    row_ids: Arc<std::sync::atomic::AtomicU64>,
    /// For `clock_timestamp()`.
    clock: Clock,
    pub(crate) transaction: Option<Transaction>,
    /// Its temporary tables, once it has had one.
    pub(crate) temporary: Option<Temporaries>,
    pub(crate) statements: HashMap<String, Arc<Prepared>>,
    pub(crate) portals: Portals,
    pub(crate) plans: PlanCache,
    /// How long the statement that is to be planned was parsed, in nanoseconds.
    pub(crate) parsing: AtomicU64,
    /// How long the client has taken for rows of the statement under way.
    pub(crate) sending: Duration,
    /// That whose commit is yet to come.
    pub(crate) last_shape: Option<Arc<Shape>>,
    /// The statement at hand, where it is traced or may be logged as slow.
    pub(crate) watch: Mutex<Option<Box<crate::watch::Watch>>>,
    /// The last statement that was parsed with a trace's context, until it is executed.
    pub(crate) parsed_trace: Option<(Arc<str>, meridian_trace::Context)>,
    /// Where in the sink the last command tag is.
    pub(crate) last_tag: Option<(u64, u64)>,
    /// Rows that the statement under way has sent or written.
    pub(crate) row_count: u64,
    /// The only statement of the implicit transaction that Sync will commit.
    pub(crate) replay: Option<Replay>,
    pub(crate) cancel: CancelHandle,
    pub(crate) supervisor: Arc<Supervisor>,
    /// See [`Session::note_held`].
    pub(crate) held: Holding,
    /// An estimate for the named prepared statements.
    pub(crate) prepared_bytes: AtomicUsize,
    pub(crate) copy: Option<CopyState>,
    /// The client has sent Sync behind the Execute at hand.
    pub(crate) sync_follows: bool,
    /// What volatile functions of the running statement start from, where that is written down.
    pub(crate) seed: Option<Seed>,
    /// The moment that the statement at hand reads at, with its catalog.
    pub(crate) past: Option<Past>,
    /// The catalog of the last read of the past, for the next one.
    pub(crate) last_guarded: Option<crate::catalog_access::Guarded>,
    /// Of the last read-write transaction that wrote.
    pub(crate) commit_timestamp: Option<Timestamp>,
    /// Of the last read-only transaction.
    pub(crate) read_timestamp: Option<Timestamp>,
    /// Its place in the queue of notifications, while it listens.
    pub(crate) listening: Option<Listening>,
    /// What it follows, where its client may.
    pub(crate) replication: Option<Replication>,
    /// The job whose statement the session runs.
    pub(crate) statement_job: Option<Arc<Mutex<Option<Job>>>>,
    /// When that statement shall take effect.
    pub(crate) activate_at: Option<Timestamp>,
}

/// A COPY FROM that awaits data.
pub(crate) struct CopyState {
    pub(crate) input: CopyIn,
    /// What it takes to make the copy again, if its transaction is run again.
    pub(crate) kept: Option<KeptCopy>,
    /// Statements of the query string that follow it.
    pub(crate) rest: Vec<Arc<ParsedStatement>>,
    pub(crate) is_simple: bool,
}

impl Session {
    pub(crate) fn new(
        shared: Arc<Shared>,
        (id, seed): (u64, [u8; 32]),
        params: SessionParams,
        settings: Settings,
        is_unlisted: bool,
    ) -> Self {
        let application = settings.show("application_name").map_or_else(|_| "".into(), |(_, v)| v);
        let (now, clock) = (shared.clock.now(), shared.clock.clone());
        let cancel = CancelHandle::default();
        let info = Arc::new(Mutex::new(SessionInfo {
            id,
            pid: params.backend_pid,
            user: params.user.clone(),
            database: params.database.clone(),
            client: params.client_address,
            application,
            state: "idle",
            query: "".into(),
            started: now,
            query_started: now,
            state_changed: now,
            transaction_started: None,
            txn: None,
            awaits: Awaited::Nothing,
            cancel: cancel.clone(),
            transactions: 0,
            has_id: false,
            modes: None,
            prepared: Vec::new(),
            cursors: Vec::new(),
            channels: Vec::new(),
        }));
        shared.sessions.lock().insert(id, info.clone());
        let settings = Arc::new(Mutex::new(settings));
        let user: Arc<str> = params.user.into();
        let database: Arc<str> = params.database.into();
        let locks =
            SessionLocks::new(shared.locks.clone(), id, params.backend_pid, shared.server.memory.holding());
        let sequences = SessionSequences::new(shared.sequences.clone());
        let view = Arc::new(View::new(
            shared.clone(),
            (user.clone(), is_unlisted),
            database.clone(),
            settings.clone(),
            info.clone(),
            locks.clone(),
            sequences.clone(),
        ));
        let mut rng = StdRng::from_seed(seed);
        Session {
            roles: shared.catalog.latest().shared_roles().clone(),
            lost_roles: Vec::new(),
            supervisor: Supervisor::new(cancel.clone(), shared.server.memory.clone()),
            held: shared.server.memory.holding(),
            prepared_bytes: AtomicUsize::new(0),
            shared,
            id,
            user,
            is_unlisted,
            is_own: false,
            authority: None,
            database,
            settings,
            settings_generation: 0,
            view,
            info,
            locks,
            sequences,
            statement_started: now,
            row_ids: Arc::new(rng.random::<u64>().into()),
            clock: Clock::new(move || clock.now()),
            rng: Mutex::new(rng),
            transaction: None,
            temporary: None,
            statements: HashMap::new(),
            portals: Portals::default(),
            plans: PlanCache::default(),
            parsing: AtomicU64::new(0),
            sending: Duration::ZERO,
            last_shape: None,
            watch: Mutex::new(None),
            parsed_trace: None,
            last_tag: None,
            row_count: 0,
            replay: None,
            cancel,
            copy: None,
            sync_follows: true,
            seed: None,
            past: None,
            last_guarded: None,
            commit_timestamp: None,
            read_timestamp: None,
            listening: None,
            replication: None,
            statement_job: None,
            activate_at: None,
        }
    }

    /// Counts the sessions of this node.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Tells the settings that a client is told at start-up.
    pub fn parameter_status(&self, mut tell: impl FnMut(&str, &str)) {
        for (name, value) in self.settings.lock().reported() {
            tell(name, &value);
        }
    }

    /// Cancels what this session runs.
    pub fn cancel_handle(&self) -> CancelHandle {
        self.cancel.clone()
    }

    /// The edge runs each request under it.
    pub fn supervisor(&self) -> Arc<Supervisor> {
        self.supervisor.clone()
    }

    /// The byte of ReadyForQuery.
    pub fn status(&self) -> TransactionStatus {
        self.transaction.as_ref().map_or(TransactionStatus::Idle, Transaction::status)
    }

    /// Ends the session: an open transaction is rolled back, and advisory locks are given up.
    pub async fn terminate(&mut self) {
        self.copy = None;
        self.portals.clear();
        self.roll_back().await;
        self.locks.unlock_all().await;
        self.leave_replication().await;
    }

    /// Runs a query string. After an error the edge sends it and ReadyForQuery.
    ///
    /// # Errors
    /// The first error of a statement; what came before it in the same implicit transaction is undone.
    pub async fn simple_query(&mut self, sql: &str, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let text = self.watch_query(sql);
        self.begin_statement(text.clone());
        let result = self.run_simple(text, sink).await;
        self.end_request(result, sink).await
    }

    /// Makes sure that planning outside a transaction sees a catalog that is not stale.
    pub(crate) async fn fresh_catalog(&mut self) -> Result<(), SqlError> {
        if self.transaction.is_none() {
            self.past = None;
        }
        if self.transaction.as_ref().is_some_and(|t| t.lease.is_some() || t.is_failed) {
            return self.lease().await;
        }
        if !matches!(self.shared.catalog.try_acquire(), Ok(Some(_))) {
            self.cancel
                .guard(Box::pin(self.shared.catalog.acquire()))
                .await?
                .map_err(meridian_exec::sql_error)?;
        }
        Ok(())
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.transaction.as_ref().is_some_and(|t| t.is_failed)
    }

    async fn run_simple(&mut self, text: Arc<str>, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        // A query string destroys the unnamed statement and portal.
        self.portals.remove("");
        self.statements.remove("");
        self.fresh_catalog().await?;
        if self.replication.is_some()
            && let Some(flow) = self.run_replication(&text, sink).await?
        {
            return Ok(flow);
        }
        match self.prepare_simple(text).await? {
            Query::Empty => {
                sink.empty_query();
                Ok(Flow::Done)
            }
            Query::One(statement) => self.run_alone(statement, sink).await,
            Query::Several(statements) => self.run_several(statements, sink).await,
        }
    }

    /// Runs the only statement of a query string; outside a block it is a transaction of its own, and is run again
    /// when it conflicts.
    async fn run_alone(
        &mut self,
        mut statement: Simple,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let flow = if self.transaction.is_some() {
            self.plan_on_lease(&mut statement).await?;
            self.run_in_transaction(&statement.plan, statement.params, sink).await?
        } else {
            self.run_autocommit(statement, sink).await?
        };
        if let Some(copy) = &mut self.copy {
            copy.is_simple = true;
        }
        Ok(flow)
    }

    /// The catalog that is planned on, where it is nobody else's: with temporary tables, or with what the open transaction has
    /// changed in it.
    pub(crate) fn private_catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        (self.temporary.is_some() || self.has_private_catalog() || self.is_guarded()).then(|| self.snapshot())
    }

    /// Whether descriptors were changed by the open transaction.
    pub(crate) fn has_private_catalog(&self) -> bool {
        let lease = self.transaction.as_ref().and_then(|t| t.lease.as_ref());
        lease.and_then(Lease::private).is_some()
    }

    pub(crate) fn cached(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
    ) -> Option<(Arc<ParsedStatement>, Arc<CachedPlan>)> {
        let (catalog, private) = (self.snapshot(), self.private_catalog());
        self.plans.get(text, types, self.settings_generation, &catalog, private.as_ref())
    }

    pub(crate) fn keep(
        &mut self,
        text: &Arc<str>,
        types: &[DataType],
        parsed: &Arc<ParsedStatement>,
        plan: CachedPlan,
    ) -> Arc<CachedPlan> {
        let plan = Arc::new(plan);
        // A catalog that holds this transaction's own changes has a version of its own and is not shared.
        if !self.has_private_catalog() {
            self.plans.put(text, types, self.settings_generation, parsed.clone(), plan.clone());
        }
        plan
    }

    /// Plans a statement.
    pub(crate) fn plan(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
    ) -> Result<CachedPlan, SqlError> {
        self.plan_with(parsed, types, &[])
    }

    /// The same where its parameters are expected to have these values.
    pub(crate) fn plan_with(
        &self,
        parsed: &Arc<ParsedStatement>,
        types: &[DataType],
        values: &[meridian_datum::Datum],
    ) -> Result<CachedPlan, SqlError> {
        if let Some(t) = &self.transaction {
            t.check_alone(parsed)?;
        }
        let begun = Instant::now();
        let snapshot = self.snapshot();
        let effective = self.settings.lock().effective().clone();
        let eval = self.eval_context();
        let search_path = self.open_path(&snapshot, &effective);
        let context = PlanContext {
            snapshot: &snapshot,
            database: &self.database,
            user: &effective.role,
            session_user: &effective.session_user,
            row_security: effective.row_security,
            search_path: &search_path,
            param_types: types,
            eval: &eval,
            variables: &meridian_plan::NO_VARIABLES,
            random_serials: effective.random_serials,
            checks_bodies: effective.checks_bodies,
            steering: meridian_plan::Steering { enabled: effective.plan_methods, values },
        };
        let planned = meridian_plan::plan_statement(&context, parsed);
        let mut planned = planned.map_err(|e| self.of_its_time(e))?;
        let defer = self.defer(parsed, &mut planned, &eval)?;
        let point = CompiledPoint::new(&planned.plan, &snapshot)?;
        let source = Some((parsed.clone(), types.to_vec()));
        let mut plan = CachedPlan::new(planned, source, point, &snapshot, self.private_catalog().as_ref());
        plan.path = Some(effective);
        if let StatementPlan::Session(s) = &plan.planned.plan {
            match s.as_ref() {
                SessionStatement::Fetch { name, is_move: false, .. } => plan.rows = self.cursor_rows(name),
                SessionStatement::Execute { explain: Some(explain), .. } => {
                    plan.rows = self.plan(explain, &[])?.rows
                }
                SessionStatement::Execute { name, .. } => {
                    plan.rows = self.statements.get(name).and_then(|p| p.plan.try_lock()?.rows.clone());
                }
                _ => {}
            }
        }
        let plan = plan.deferred(defer);
        if self.is_own {
            return Ok(plan);
        }
        let plan = plan.counted(&self.shared.statistics);
        let parsing = Duration::from_nanos(self.parsing.swap(0, Ordering::Relaxed));
        self.watch_plan(parsing + begun.elapsed());
        if let Some(shape) = &plan.shape {
            shape.note_plan(parsing, begun.elapsed());
        }
        Ok(plan)
    }

    /// Parses a query string, and notes how long that takes.
    pub(crate) fn parse_text(&self, text: &str) -> Result<Vec<ParsedStatement>, SqlError> {
        let begun = Instant::now();
        let parsed = meridian_plan::parse(text)?;
        self.parsing.store(begun.elapsed().as_nanos() as u64, Ordering::Relaxed);
        Ok(parsed)
    }

    /// Whether a plan is what planning its statement would give now.
    pub(crate) fn is_current(&self, plan: &CachedPlan) -> bool {
        plan.is_current(&self.snapshot(), self.private_catalog().as_ref())
            && plan.is_on_path(self.settings.lock().effective())
    }

    /// In a failed block every error is that the block has failed.
    pub(crate) fn unless_failed(&self, e: SqlError) -> SqlError {
        if self.transaction.as_ref().is_some_and(|t| t.is_failed) && e.state != SqlState::SYNTAX_ERROR {
            in_failed_transaction()
        } else {
            e
        }
    }

    /// Time zone and times of a statement that begins.
    pub(crate) fn eval_context(&self) -> EvalContext {
        let seed = self.seed.unwrap_or_else(|| self.new_seed());
        let settings = self.settings.lock().effective().clone();
        let mut eval = settings.context(seed.now, seed.random).with_key(seed.key);
        if let Some(t) = &self.transaction {
            eval.transaction_timestamp = t.started;
        }
        eval.row_ids = Some(self.row_ids.clone());
        eval.clock = Some(self.clock.clone());
        eval
    }

    /// The time in microseconds of the PostgreSQL epoch.
    pub(crate) fn now(&self) -> i64 {
        self.shared.clock.now()
    }

    /// How long the client may send nothing from now on, and the error with which the connection then ends.
    pub fn idle_timeout(&self) -> Option<(Duration, SqlError)> {
        let effective = self.settings.lock().effective().clone();
        if self.transaction.is_some() {
            let message = "terminating connection due to idle-in-transaction timeout";
            let error = || SqlError::new(SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, message);
            return effective.idle_in_transaction_timeout.map(|timeout| (timeout, error()));
        }
        let message = "terminating connection due to idle-session timeout";
        let error = || SqlError::new(SqlState::IDLE_SESSION_TIMEOUT, message);
        effective.idle_session_timeout.map(|timeout| (timeout, error()))
    }

    /// What the session's settings say of its client's connection.
    pub fn network(&self) -> NetworkSettings {
        self.settings.lock().effective().network
    }

    /// Cancels what runs from here on when `statement_timeout` passes. A statement that is run again unnoticed goes on
    /// under the time of its first attempt.
    pub(crate) fn start_timeout(&self) {
        self.cancel.set_timeout(self.settings.lock().effective().statement_timeout);
    }

    /// A request begins.
    pub(crate) fn begin_statement(&mut self, text: Arc<str>) {
        self.cancel.reset();
        self.start_timeout();
        self.statement_started = self.now();
        self.last_tag = None;
        self.locks.begin_statement();
        self.sequences.begin(Vec::new());
        let mut info = self.info.lock();
        info.enter("active", self.statement_started);
        info.query = text;
        info.query_started = self.statement_started;
    }

    /// A request of the simple protocol ends: the implicit transaction is committed, or undone after an error.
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
            self.send_warnings(sink);
            self.note_error(e);
            self.fail().await;
        }
        self.tell_settings(sink);
        match result {
            // A stream lasts for as long as its subscriber likes.
            Ok(Flow::CopyBoth) => self.end_watch(),
            _ => self.note_idle(),
        }
        result.map_err(|e| self.with_wound(e))
    }

    /// Shows the prepared statements in `pg_prepared_statements`.
    pub(crate) fn note_prepared(&self) {
        let named = self.statements.iter().filter(|(name, _)| !name.is_empty());
        let text_bytes: usize = named.clone().map(|(_, p)| p.text().len()).sum();
        self.prepared_bytes.store(text_bytes * PLAN_BYTES_PER_TEXT_BYTE, Ordering::Relaxed);
        let shown = named.map(|(name, p)| PreparedInfo {
            name: name.clone(),
            statement: p.text().clone(),
            created: p.created,
            types: p.plan.lock().planned.param_types.clone(),
            from_sql: p.from_sql,
        });
        self.info.lock().prepared = shown.collect();
    }

    pub(crate) fn note_idle(&self) {
        self.note_held();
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

    /// ParameterStatus for what changed.
    pub(crate) fn tell_settings(&mut self, sink: &mut dyn ResultSink) {
        let changed = self.settings.lock().changed_reports();
        for (name, value) in &changed {
            sink.parameter_status(name, value);
            if *name == "application_name" {
                self.info.lock().application = value.clone();
            }
        }
    }

    /// A notice, if the client wants to hear of it.
    pub(crate) fn notice(&self, sink: &mut dyn ResultSink, severity: Severity, notice: &SqlError) {
        let effective = self.settings.lock().effective().clone();
        let wanted = match severity {
            Severity::Warning => effective.sends_warnings,
            Severity::Notice => effective.sends_notices,
            Severity::Info => true,
        };
        if wanted {
            sink.notice(severity, notice);
        }
    }

    /// Whether a plan may run in a failed block.
    pub(crate) fn ends_failure(planned: &PlannedStatement) -> bool {
        match &planned.plan {
            StatementPlan::Session(s) => matches!(
                s.as_ref(),
                SessionStatement::Commit { .. }
                    | SessionStatement::Rollback { .. }
                    | SessionStatement::RollbackTo(_)
            ),
            _ => false,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.shared.sessions.lock().remove(&self.id);
    }
}
