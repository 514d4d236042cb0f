//! The services that the sessions of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::CatalogCache;
use meridian_exec::admission::{Admission, SessionAccount};
use meridian_exec::{MemoryLimits, TemporaryFiles};
use meridian_kv_api::{Cluster, Kv, SessionStatus, Signal};
use meridian_types::Gate;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::Handle;

use crate::activity::SessionInfo;
use crate::advisory::NodeLocks;
use crate::cluster_settings::ClusterSettings;
use crate::conflicts::{Conflicts, RetryCounters};
use crate::copied::CopyBudget;
use crate::notify::NodeNotifications;
use crate::sequences::{NodeRowIds, NodeSequences};
use crate::settings::Effective;
use crate::statistics::{Distribution, Statistics};
use crate::wall_clock::WallClock;
use crate::written::Written;

/// The default of pg_cron's `cron.max_running_jobs`.
const CRON_RUNS_MAX: usize = 32;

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
    pub audit: crate::audit::log::AuditLog,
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

/// What the sessions of a node share.
pub struct Services {
    pub kv: Arc<dyn Kv>,
    pub cluster: Arc<dyn Cluster>,
    pub catalog: Arc<CatalogCache>,
    pub server: ServerSettings,
    pub copies: crate::available::NodeCopies,
    pub locks: Arc<NodeLocks>,
    pub transaction_ids: Arc<crate::transaction_ids::TransactionIds>,
    /// Wakes the task that ends the logging for dropped slots.
    pub(crate) dropped_slot: tokio::sync::Notify,
    pub sequences: Arc<NodeSequences>,
    pub row_ids: NodeRowIds,
    pub(crate) warming: crate::sequences::Warming,
    pub learner: crate::learner::Learner,
    pub notifications: Arc<NodeNotifications>,
    pub sessions: Mutex<BTreeMap<u64, Arc<Mutex<SessionInfo>>>>,
    pub retries: RetryCounters,
    pub admission: Arc<Admission>,
    pub(crate) limits: crate::role_limits::KnownLimits,
    pub(crate) background: crate::background::LastLook,
    pub conflicts: Conflicts,
    pub copied: CopyBudget,
    pub statistics: Statistics,
    pub results: Arc<crate::results::ResultCache>,
    pub written: Written,
    pub(crate) rule_listing: std::sync::OnceLock<Box<dyn crate::access::RuleListing>>,
    pub(crate) usage: crate::usage::Counts,
    pub(crate) tasks: meridian_exec::TaskHost,
    pub reliances: Arc<crate::reliances::registry::Registry>,
    /// Has a permit for each further job of pg_cron that may run here now.
    pub cron_runs: tokio::sync::Semaphore,
    pub clock: Arc<WallClock>,
    next_session: AtomicU64,
    /// Seeds of sessions.
    rng: Mutex<StdRng>,
    /// When the factory was made, in microseconds of the PostgreSQL epoch.
    pub(crate) started: i64,
}

impl Services {
    /// The number and the seed of a new session.
    pub fn next_session(&self) -> (u64, [u8; 32]) {
        (self.next_session.fetch_add(1, Ordering::Relaxed), self.rng.lock().random())
    }

    /// What statements under these settings may hold.
    pub fn memory_limits(&self, settings: &Effective, account: &SessionAccount) -> MemoryLimits {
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
    pub fn sessions(&self) -> Vec<SessionStatus> {
        let node = self.cluster.local_node();
        self.sessions.lock().values().map(|s| s.lock().status(node)).collect()
    }

    /// The work that this node does for jobs.
    pub(crate) fn job_work(&self) -> Vec<SessionStatus> {
        self.server.cluster.pace().job_waits().statuses(self.cluster.local_node())
    }

    /// The answer to another node that asks for the sessions. An older node would show the work of jobs as sessions.
    pub fn sessions_for_peers(&self) -> Vec<SessionStatus> {
        let mut listed = self.sessions();
        if self.server.cluster.has(Gate::Sql6) {
            listed.extend(self.job_work());
        }
        listed
    }

    /// Interrupts a session of this node: whether there is one with this number.
    pub fn signal(&self, session: u64, signal: Signal) -> bool {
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

    /// The services of a node on a store.
    pub fn new(
        kv: Arc<dyn Kv>,
        cluster: Arc<dyn Cluster>,
        catalog: Arc<CatalogCache>,
        server: ServerSettings,
    ) -> Arc<Self> {
        let rng = Mutex::new(server.seed.map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64));
        server.cluster.report_to(&server.audit, cluster.local_node());
        let clock = Arc::new(WallClock::new(kv.clone()));
        Arc::new(Services {
            copies: crate::available::NodeCopies::new(),
            transaction_ids: crate::transaction_ids::TransactionIds::new(
                kv.clone(),
                cluster.clone(),
                catalog.clone(),
            ),
            dropped_slot: tokio::sync::Notify::new(),
            locks: NodeLocks::new(kv.clone(), cluster.clone(), catalog.clone()),
            row_ids: NodeRowIds::new(kv.clone(), cluster.local_node()),
            sequences: NodeSequences::new(kv.clone(), cluster.clone()),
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

            reliances: Default::default(),
            cron_runs: tokio::sync::Semaphore::new(CRON_RUNS_MAX),
            next_session: AtomicU64::new(1),
            rng,
            started: clock.now(),
            clock,
        })
    }

    /// The account of the node's memory.
    pub fn memory(&self) -> &meridian_exec::NodeMemory {
        &self.server.memory
    }

    /// The bytes of the result cache, which are a part of [`Self::memory`].
    pub fn result_cache_bytes(&self) -> usize {
        self.results.bytes()
    }

    /// What the sessions of this node count, by name.
    pub fn counters(&self) -> Vec<(String, u64)> {
        self.retries
            .list()
            .into_iter()
            .chain(self.copies_counters())
            .chain(self.results.counters())
            .chain(self.statistics.totals.counters())
            .chain(self.admission.counters())
            .collect::<Vec<_>>()
    }

    /// How the latencies of statements are distributed on this node, by the names of their class and of the part.
    pub fn latencies(&self) -> Vec<(&'static str, &'static str, Distribution)> {
        self.statistics.distributions()
    }

    /// How many statements have had a latency in each of the [buckets](crate::statistics::totals::latency_bound), with their own commits.
    pub fn latency_buckets(&self) -> Vec<u64> {
        self.statistics.totals.latencies()
    }

    /// The number of this node's sessions that are running a statement.
    pub fn active_sessions(&self) -> usize {
        self.sessions.lock().values().filter(|session| session.lock().state == "active").count()
    }
}
