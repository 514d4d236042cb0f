//! Making sessions, and knowing which there are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::boxed;
use futures::future::{BoxFuture, FutureExt};
use meridian_catalog::collation::{Locale, TEMPLATE};
use meridian_catalog::{CatalogCache, RoleDesc};
use meridian_datum::{DataType, PostgresVersion, SqlError, SqlState};
use meridian_exec::CursorPlace;
use meridian_exec::admission::{Admission, SessionAccount};
use meridian_exec::{CancelHandle, MemoryLimits, TemporaryFiles, sql_error};
use meridian_kv_api::{Awaited, Cluster, Kv, SHOWN_BYTES, SessionStatus, Signal, txn_name};
use meridian_plan::session::Isolation;
use meridian_types::{NodeId, TxnId};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::Handle;

use crate::advisory::NodeLocks;
use crate::api::SessionParams;
use crate::cluster_settings::ClusterSettings;
use crate::notify::NodeNotifications;
use crate::replication::Replication;
use crate::roles::{self, Login};
use crate::sequences::{NodeRowIds, NodeSequences};
use crate::session::Session;
use crate::settings::{Effective, Setter, Settings};
use crate::statistics::{Distribution, Statistics};
use crate::txn::copied::CopyBudget;
use crate::txn::modes::{Modes, isolation_name};
use crate::txn::retry::RetryCounters;
use crate::wall_clock::WallClock;
use crate::watch::conflicts::Conflicts;
use crate::written::Written;

/// Settings of the server that are the defaults of its sessions.
#[derive(Clone, Debug, Default)]
pub struct ServerSettings {
    /// Names and values, as `SET` takes them.
    pub defaults: Vec<(String, String)>,
    /// Where SQL is served, for `inet_server_addr()`.
    pub address: Option<std::net::SocketAddr>,
    /// Those of the whole cluster, as this node knows them. Whoever runs the node keeps them fresh.
    pub cluster: Arc<ClusterSettings>,
    /// Where the lines of the audit log go.
    pub audit: crate::AuditLog,
    /// Threads for statements that compute for long, by ascending priority; `None` for those of the sessions.
    pub long_statements: Option<[Handle; 3]>,
    /// Where statements put rows that do not fit into memory; without it they fail with 53200.
    pub temporary: Option<TemporaryFiles>,
    /// The memory that all statements have together.
    pub memory: Arc<meridian_exec::NodeMemory>,
    /// Seed of all that is random in sessions, so that a run is the same again where all else is. Without one it comes
    /// from the operating system, as it must where values may not be guessed.
    pub seed: Option<u64>,
}

/// Makes sessions. Cheap to clone.
#[derive(Clone)]
pub struct SessionFactory {
    pub(crate) shared: Arc<Shared>,
}

/// What the sessions of a node share.
pub(crate) struct Shared {
    pub(crate) kv: Arc<dyn Kv>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) server: ServerSettings,
    pub(crate) copies: crate::available::NodeCopies,
    pub(crate) locks: Arc<NodeLocks>,
    pub(crate) transaction_ids: crate::transaction_ids::TransactionIds,
    pub(crate) sequences: Arc<NodeSequences>,
    pub(crate) row_ids: NodeRowIds,
    pub(crate) warming: crate::sequences::Warming,
    pub(crate) learner: crate::learner::Learner,
    pub(crate) notifications: Arc<NodeNotifications>,
    pub(crate) sessions: Mutex<BTreeMap<u64, Arc<Mutex<SessionInfo>>>>,
    pub(crate) retries: RetryCounters,
    pub(crate) admission: Arc<Admission>,
    pub(crate) limits: crate::role_limits::KnownLimits,
    pub(crate) background: crate::background::LastLook,
    pub(crate) conflicts: Conflicts,
    pub(crate) copied: CopyBudget,
    pub(crate) statistics: Statistics,
    pub(crate) results: Arc<crate::results::ResultCache>,
    pub(crate) written: Written,
    pub(crate) rule_listing: std::sync::OnceLock<Box<dyn crate::RuleListing>>,
    pub(crate) usage: crate::usage::Counts,
    pub(crate) tasks: meridian_exec::TaskHost,
    pub(crate) sent: crate::sent::Sent,
    pub(crate) reliances: Arc<crate::carry::Registry>,
    pub(crate) clock: Arc<WallClock>,
    next_session: AtomicU64,
    /// Seeds of sessions.
    rng: Mutex<StdRng>,
    /// When the factory was made, in microseconds of the PostgreSQL epoch.
    pub(crate) started: i64,
}

impl Shared {
    /// The number and the seed of a new session.
    pub(crate) fn next_session(&self) -> (u64, [u8; 32]) {
        (self.next_session.fetch_add(1, Ordering::Relaxed), self.rng.lock().random())
    }

    /// What statements under these settings may hold.
    pub(crate) fn memory_limits(&self, settings: &Effective, account: &SessionAccount) -> MemoryLimits {
        let files = self.server.temporary.clone();
        MemoryLimits {
            memory: settings.memory_limit,
            files,
            disk: settings.temp_file_limit,
            node: self.server.memory.clone(),
            role: account.role().clone(),
        }
    }

    /// The sessions of this node, as all nodes see them.
    pub(crate) fn sessions(&self) -> Vec<SessionStatus> {
        let node = self.cluster.local_node();
        self.sessions.lock().values().map(|s| s.lock().status(node)).collect()
    }

    /// Interrupts a session of this node: whether there is one with this number.
    pub(crate) fn signal(&self, session: u64, signal: Signal) -> bool {
        if signal == Signal::ResetCounts {
            self.reset_usage(session as u32);
            return true;
        }
        if signal == Signal::HasReleased {
            return self.locks.has_released(session);
        }
        if signal == Signal::Notified {
            self.notifications.look();
            return true;
        }
        let cancel = self.sessions.lock().get(&session).map(|s| s.lock().cancel.clone());
        match (&cancel, signal) {
            (Some(cancel), Signal::Cancel) => cancel.cancel(),
            (Some(cancel), Signal::Terminate) => cancel.terminate(),
            (Some(_), Signal::Notified | Signal::ResetCounts | Signal::HasReleased) | (None, _) => {}
        }
        cancel.is_some()
    }
}

/// What is shown of a session.
#[derive(Clone, Debug)]
pub struct SessionInfo {
    /// Counts the sessions of the node.
    pub id: u64,
    /// `pg_backend_pid()`
    pub pid: i32,
    /// Who.
    pub user: String,
    /// Where.
    pub database: String,
    /// The peer.
    pub client: Option<std::net::SocketAddr>,
    /// `application_name`
    pub application: Arc<str>,
    /// `idle`, `active`, `idle in transaction`, `idle in transaction (aborted)`
    pub state: &'static str,
    /// The statement that runs, or ran last.
    pub query: Arc<str>,
    /// When the session began, in microseconds of the PostgreSQL epoch.
    pub started: i64,
    /// When the statement began.
    pub query_started: i64,
    /// When the state changed last.
    pub(crate) state_changed: i64,
    /// When the open transaction began.
    pub(crate) transaction_started: Option<i64>,
    /// The store's transaction that it has open.
    pub(crate) txn: Option<TxnId>,
    /// What it waits for, beside locks.
    pub(crate) awaits: Awaited,
    /// Its priority and limits, and its waits for admission.
    pub(crate) account: Arc<SessionAccount>,
    /// The tables that its transaction has written. The list ends with the attempt.
    pub(crate) written: std::sync::Weak<crate::txn::carry::Written>,
    /// The sessions whose transactions its schema change waits for, or whose change it waits for.
    pub(crate) waits_for: Vec<i32>,
    /// Interrupts the session.
    pub(crate) cancel: CancelHandle,
    /// The [term](CatalogCache::term) in which the session began.
    pub(crate) term: u64,
    /// The number of the open transaction, once it has been asked for.
    pub(crate) transaction_id: Option<i64>,
    /// The counts that it adds to `pg_stat_database`.
    pub(crate) tally: crate::usage::Tally,
    /// Whether the open transaction has needed its number.
    pub(crate) has_id: bool,
    /// The modes of the open transaction.
    pub(crate) modes: Option<Modes>,
    /// Prepared statements.
    pub(crate) prepared: Vec<PreparedInfo>,
    /// Cursors.
    pub(crate) cursors: Vec<CursorInfo>,
    /// The channels that it listens to, in the order in which it began.
    pub(crate) channels: Vec<String>,
    /// The commits that its receipt stands for.
    pub(crate) causes: crate::receipts::Causes,
}

impl SessionInfo {
    fn status(&self, node: NodeId) -> SessionStatus {
        let query = meridian_plan::without_passwords(&self.query);
        let written = self.written.upgrade().map(|written| written.lock().clone()).unwrap_or_default();
        SessionStatus {
            node,
            id: self.id,
            pid: self.pid,
            user: self.user.clone(),
            database: self.database.clone(),
            application: self.application.to_string(),
            client: self.client,
            state: self.state.to_owned(),
            query: query[..query.floor_char_boundary(SHOWN_BYTES)].to_owned(),
            started: self.started,
            transaction_started: self.transaction_started,
            query_started: self.query_started,
            state_changed: self.state_changed,
            txn: self.txn.map(txn_name),
            awaits: Some(self.account.awaits())
                .filter(|awaits| *awaits != Awaited::Nothing)
                .unwrap_or(self.awaits),
            written: written.into_iter().map(|(table, version)| (table.0, version)).collect(),
            waits_for: self.waits_for.clone(),
        }
    }

    /// What the session does from now on.
    pub(crate) fn enter(&mut self, state: &'static str, now: i64) {
        if self.state != state {
            self.tally.spend(self.state, now - self.state_changed);
            self.state = state;
            self.state_changed = now;
        }
        if state == "idle" {
            self.transaction_started = None;
            self.txn = None;
        }
    }
}

/// A row of `pg_prepared_statements`.
#[derive(Clone, Debug)]
pub(crate) struct PreparedInfo {
    pub(crate) name: String,
    pub(crate) statement: Arc<str>,
    /// In microseconds of the PostgreSQL epoch.
    pub(crate) created: i64,
    pub(crate) types: Vec<DataType>,
    /// The oids of the types of its result, if it returns rows.
    pub(crate) results: Option<Vec<u32>>,
    /// Made by PREPARE rather than by the protocol.
    pub(crate) from_sql: bool,
}

/// A row of `pg_cursors`.
#[derive(Clone, Debug)]
pub(crate) struct CursorInfo {
    pub(crate) name: String,
    pub(crate) statement: Arc<str>,
    pub(crate) is_holdable: bool,
    pub(crate) is_binary: bool,
    pub(crate) is_scrollable: bool,
    /// In microseconds of the PostgreSQL epoch.
    pub(crate) created: i64,
    /// `None` for a cursor of a routine, whose place the transaction knows.
    pub(crate) place: Option<CursorPlace>,
}

impl SessionFactory {
    /// The account of the node's memory.
    pub fn memory(&self) -> &meridian_exec::NodeMemory {
        &self.shared.server.memory
    }

    /// The bytes of the result cache, which are a part of [`Self::memory`].
    pub fn result_cache_bytes(&self) -> usize {
        self.shared.results.bytes()
    }

    /// A factory of sessions on a store.
    pub fn new(
        kv: Arc<dyn Kv>,
        cluster: Arc<dyn Cluster>,
        catalog: Arc<CatalogCache>,
        server: ServerSettings,
    ) -> Self {
        let rng = Mutex::new(server.seed.map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64));
        server.cluster.report_to(&server.audit, cluster.local_node());
        let clock = Arc::new(WallClock::new(kv.clone()));
        SessionFactory {
            shared: Arc::new(Shared {
                copies: crate::available::NodeCopies::new(),
                transaction_ids: crate::transaction_ids::TransactionIds::new(cluster.local_node().get()),
                locks: NodeLocks::new(kv.clone(), cluster.clone(), catalog.clone()),
                row_ids: NodeRowIds::new(kv.clone(), cluster.local_node()),
                sequences: NodeSequences::new(kv.clone()),
                warming: Default::default(),
                admission: Admission::new(server.cluster.tuning(), server.long_statements.clone()),
                limits: Default::default(),
                learner: Default::default(),
                results: crate::results::ResultCache::new(&server.memory, &server.cluster),
                notifications: NodeNotifications::new(kv.clone(), cluster.clone(), catalog.clone()),
                kv,
                cluster,
                catalog,
                server,
                sessions: Mutex::default(),
                retries: RetryCounters::default(),
                background: Default::default(),
                conflicts: Conflicts::default(),
                copied: CopyBudget::default(),
                statistics: Statistics::default(),
                written: Written::default(),
                rule_listing: Default::default(),
                usage: Default::default(),
                tasks: Default::default(),
                sent: Default::default(),
                reliances: Default::default(),
                next_session: AtomicU64::new(1),
                rng,
                started: clock.now(),
                clock,
            }),
        }
    }

    /// Starts what a node does beside its sessions: jobs, subscriptions, advisory locks and notifications. It ends with `shutdown`.
    pub fn start_background(&self, shutdown: BoxFuture<'static, ()>) {
        let shutdown = shutdown.shared();
        self.start_copies(shutdown.clone());
        tokio::spawn(self.clone().follow_role(shutdown.clone()));
        tokio::spawn(self.shared.results.clone().keep_up(self.shared.kv.clone(), shutdown.clone()));
        tokio::spawn(self.clone().keep_advisory_locks(shutdown.clone()));
        tokio::spawn(self.clone().deliver_notifications(shutdown));
    }

    /// Begins a session.
    ///
    /// # Errors
    /// 3D000 for an unknown database; the errors of `SET` for settings of the start-up packet.
    #[boxed]
    pub async fn open(&self, params: SessionParams) -> Result<Session, SqlError> {
        self.shared.login_step(Some(&params.database), self.check_site(), drop).await?;
        if params.database == TEMPLATE
            && self.shared.kv.site_role().writes()
            && self.shared.catalog.latest().database(TEMPLATE).is_none()
        {
            self.create_template().await?;
        }
        let (catalog, is_cut_off) = self.shared.catalog_for(Some(&params.database)).await?;
        let Some(database) = catalog.database(&params.database).cloned() else {
            let message = format!("database \"{}\" does not exist", params.database);
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        let mut login = self.admit(&params, catalog).await?;
        // Settings of the role come after those of the database, and win.
        login.settings.splice(..0, meridian_catalog::settings_in(&database.notes.hints));
        let replicates = params.replicates;
        let mut session = self.open_as(params, login)?;
        if is_cut_off {
            session.note_cut_off();
        }
        let locale = database.locale();
        if locale != Locale::of_cluster() {
            session.settings.lock().note_locale(&locale.collate, &locale.ctype);
        }
        if replicates {
            session.check_may_replicate()?;
            session.replication = Some(Replication::default());
        }
        Ok(session)
    }

    /// Creates `template1` in a cluster that an earlier release has made.
    fn create_template(&self) -> BoxFuture<'_, Result<String, SqlError>> {
        self.ask("CREATE DATABASE IF NOT EXISTS template1")
    }

    /// Begins a session of a role that is let in.
    pub(crate) fn open_as(&self, params: SessionParams, mut login: Login) -> Result<Session, SqlError> {
        let level = self.shared.server.cluster.default_isolation();
        if level != Isolation::Serializable {
            // It comes first, so that the database, the role and the client override it.
            login
                .settings
                .insert(0, ("default_transaction_isolation".to_owned(), isolation_name(level).to_owned()));
        }
        let version = self.shared.server.cluster.default_postgres_version();
        if version != PostgresVersion::default() {
            login.settings.insert(0, (PostgresVersion::STORED_SETTING.to_owned(), version.name().to_owned()));
        }
        let defaults = &self.shared.server.defaults;
        let catalog = self.shared.known_catalog();
        let at_login = Setter::at_login(&catalog, &params.user, login.is_unlisted);
        let setter = Setter { geography: Some(self.shared.kv.geography()), ..at_login };
        let mut settings = Settings::at_login(setter, defaults, &login.settings, &params.settings)?;
        settings.limit_rights(version);
        let is_open = catalog.has(meridian_types::Gate::Sql4)
            || self.shared.server.cluster.has(meridian_types::Gate::Sql4);
        crate::settings::check_version_is_open(settings.effective().postgres_version, is_open)?;
        params.system_user.iter().for_each(|proven| settings.note_system_user(proven));
        let session = Session::new(
            self.shared.clone(),
            self.shared.next_session(),
            params,
            settings,
            login.is_unlisted,
        );
        session.note_superuser();
        // A copy that has started alone does not know its site's role, but takes writes.
        let is_copy = self.shared.copies.serves(&session.database);
        session.settings.lock().note_standby(!self.shared.catalog.site().role.writes() && !is_copy);
        // The client is told of all settings at start-up.
        session.settings.lock().changed_reports();
        Ok(session)
    }

    /// What is known of the role `name`; `None` where there is no such role.
    ///
    /// # Errors
    /// It can't be read.
    #[boxed]
    pub async fn role(&self, name: &str) -> Result<Option<RoleDesc>, SqlError> {
        let stored = async {
            self.shared.catalog.check_serves().map_err(sql_error)?;
            if self.shared.catalog.latest().serves_logins() {
                let leased =
                    self.shared.catalog.acquire_in(None).await.map_err(sql_error)?.snapshot().clone();
                return Ok(leased.roles().named(name).map(|role| RoleDesc::clone(role)));
            }
            roles::role(&*self.shared.kv, name).await
        };
        let role =
            self.shared.for_login(stored, |known| Some(RoleDesc::clone(known.roles().named(name)?))).await?;
        let now = self.shared.clock.now();
        // A password that is over is none.
        Ok(role.map(|role| match role.valid_until {
            Some(until) if until <= now => RoleDesc { verifier: None, ..role },
            _ => role,
        }))
    }

    /// The names of a role and of all that it is a member of; none where there is no such role.
    ///
    /// # Errors
    /// The catalog can't be read.
    #[boxed]
    pub async fn roles_of(&self, name: &str) -> Result<Vec<String>, SqlError> {
        let catalog = self.shared.login_catalog().await?;
        let roles = catalog.roles();
        let closure = roles.named(name).map(|role| roles.closure(role.id, false)).unwrap_or_default();
        Ok(closure.into_iter().filter_map(|id| roles.get(id)).map(|role| role.name.to_string()).collect())
    }

    /// What the sessions of this node count, by name.
    pub fn counters(&self) -> Vec<(String, u64)> {
        self.shared
            .retries
            .list()
            .into_iter()
            .chain(self.shared.copies_counters())
            .chain(self.shared.results.counters())
            .chain(self.shared.statistics.totals.counters())
            .chain(self.shared.admission.counters())
            .collect::<Vec<_>>()
    }

    /// How the latencies of statements are distributed on this node, by the names of their class and of the part.
    pub fn latencies(&self) -> Vec<(&'static str, &'static str, Distribution)> {
        self.shared.statistics.distributions()
    }

    /// How many statements have had a latency in each of the [buckets](crate::latency_bound), with their own commits.
    pub fn latency_buckets(&self) -> Vec<u64> {
        self.shared.statistics.totals.latencies()
    }

    /// The number of this node's sessions that are running a statement.
    pub fn active_sessions(&self) -> usize {
        self.shared.sessions.lock().values().filter(|session| session.lock().state == "active").count()
    }

    /// The sessions of this node.
    pub fn sessions(&self) -> Vec<SessionStatus> {
        self.shared.sessions()
    }

    /// Interrupts a session of this node: whether there is one with this number.
    pub fn signal(&self, session: u64, signal: Signal) -> bool {
        self.shared.signal(session, signal)
    }
}
