//! The gateway, and the state that its transactions and background tasks share.

use std::future::Future;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use meridian_kv_api::{
    ChangesPage, ChangesRequest, CopyHost, Kv, KvError, KvTxn, LeaseEnd, ReadOnlyOptions, ReadWriteOptions,
    Runs, SiteRole, SiteStatus,
};
use meridian_rpc::ShardClient;
use meridian_types::{
    ClusterVersion, Gate, KeyValues, NodeId, SeededRng, Span, Timestamp, TtInterval, TxnId,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::ahead::Splitter;
use crate::changes::Reach;
use crate::deadlock::Detector;
use crate::heartbeat::Live;
use crate::hedge::Hedging;
use crate::ids::IdSource;
use crate::limits::{CHUNK_BYTES, HELD_BYTES_MAX};
use crate::metered::MeteredClient;
use crate::node_admin::NodeAdmin;
use crate::router::Router;
use crate::site::{Fence, SiteGate};
use crate::snapshot::Snapshot;
use crate::txn::Txn;

/// TrueTime as the gateway needs it.
pub trait Clock: Send + Sync {
    /// The interval that holds absolute time, or `None` while the node can't bound its clock.
    fn now(&self) -> Option<TtInterval>;

    /// The last time of the cluster's keepers, carried forward by the oscillator.
    fn guess(&self) -> Option<meridian_types::Timestamp> {
        None
    }

    /// See [`Kv::keeps_own_time`].
    fn has_keepers(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The nodes that hold the root shard, as far as is known at the start.
    pub bootstrap: Vec<NodeId>,
    /// Seed of the back-off jitter.
    pub seed: u64,
}

/// A node's client of all shards. Clones share one gateway.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) core: Arc<Core>,
    /// See [`Gateway::ungated`].
    pub(crate) is_gated: bool,
}

pub(crate) struct Core {
    pub(crate) node: NodeId,
    pub(crate) client: MeteredClient,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) router: Router,
    pub(crate) live: Live,
    /// Until this time, in nanoseconds, commits ask for votes under full leases, because one found no timestamp.
    pub(crate) slow_until: std::sync::atomic::AtomicU64,
    pub(crate) presence: parking_lot::Mutex<meridian_kv_api::Presence>,
    pub(crate) finished: crate::conclude::Finished,
    pub(crate) site: SiteGate,
    pub(crate) trusted: crate::trusted::TrustedTime,
    /// A time shift has given up the past below this timestamp.
    pub(crate) past_begins: OnceLock<Timestamp>,
    pub(crate) hedging: Hedging,
    pub(crate) suspects: crate::unserved::Suspects,
    pub(crate) ties: crate::snapshot::tied::Ties,
    pub(crate) deadlocks: Detector,
    pub(crate) warm_keys: crate::txn::WarmKeys,
    pub(crate) margins: crate::margin::Margins,
    pub(crate) admin: OnceLock<Arc<dyn NodeAdmin>>,
    pub(crate) splitter: Mutex<Option<Splitter>>,
    pub(crate) map_queue: crate::map_queue::MapQueue,
    pub(crate) own_replicas: crate::own_replicas::OwnReplicas,
    pub(crate) residence: OnceLock<Weak<dyn crate::Residence>>,
    version: OnceLock<Arc<ClusterVersion>>,
    copy_host: OnceLock<Weak<dyn CopyHost>>,
    ids: IdSource,
    rng: Mutex<SeededRng>,
    #[cfg(feature = "planted-bugs")]
    pub(crate) planted: OnceLock<crate::Planted>,
    /// Lets `&self` methods start background tasks that own the core.
    pub(crate) me: Weak<Core>,
    runtime: Handle,
}

impl Gateway {
    /// A gateway on the node of `client`. Must be called within a tokio runtime, on which it runs its background
    /// work: heartbeats (they end when the last clone is dropped) and what follows a commit.
    pub fn new(client: Arc<dyn ShardClient>, clock: Arc<dyn Clock>, config: &GatewayConfig) -> Self {
        let node = client.local_node();
        let core = Arc::new_cyclic(|me| Core {
            node,
            client: MeteredClient::new(client, Weak::clone(me)),
            clock,
            router: Router::new(&config.bootstrap),
            live: Live::default(),
            slow_until: Default::default(),
            presence: crate::presence::UNKNOWN.into(),
            finished: Default::default(),
            site: SiteGate::new(),
            trusted: Default::default(),
            past_begins: OnceLock::new(),
            hedging: Hedging::default(),
            suspects: Default::default(),
            ties: Default::default(),
            deadlocks: Detector::default(),
            warm_keys: Default::default(),
            margins: Default::default(),
            admin: OnceLock::new(),
            splitter: Mutex::default(),
            map_queue: Default::default(),
            own_replicas: Default::default(),
            residence: OnceLock::new(),
            version: OnceLock::new(),
            copy_host: OnceLock::new(),
            ids: IdSource::new(node),
            rng: Mutex::new(SeededRng::new(config.seed)),
            #[cfg(feature = "planted-bugs")]
            planted: OnceLock::new(),
            me: Weak::clone(me),
            runtime: Handle::current(),
        });
        core.runtime.spawn(crate::heartbeat::run(Arc::downgrade(&core)));
        Gateway { core, is_gated: true }
    }

    /// Lets the gateway list other nodes' replicas, to repair the shard map if a node died during a split. Only the
    /// first call counts.
    pub fn set_node_admin(&self, admin: Arc<dyn NodeAdmin>) {
        let _ = self.core.admin.set(admin);
    }

    /// Tells the gateway which gates are open. Until then it sends only what the last release understands.
    pub fn set_version(&self, version: Arc<ClusterVersion>) {
        let _ = self.core.version.set(version);
    }

    /// Gives it a bug for the simulation to find. Once, at its start.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, bug: crate::Planted) {
        assert!(self.core.planted.set(bug).is_ok(), "one bug at a time");
    }

    /// Sets the answer of [`Kv::copy_host`]. Only the first call counts.
    pub fn set_copy_host(&self, host: Weak<dyn CopyHost>) {
        let _ = self.core.copy_host.set(host);
    }

    /// Sets the nodes that are searched for the root shard.
    pub fn set_nodes(&self, nodes: Vec<NodeId>) {
        self.core.router.set_nodes(nodes);
    }

    /// What the gateway has counted since its start, by name.
    pub fn counters(&self) -> [(&'static str, u64); 6] {
        let Core { ties, margins, .. } = &*self.core;
        let [tied, unserved, chosen, missed] = [&ties.sent, &ties.unserved, &margins.chosen, &margins.missed]
            .map(|count| count.load(std::sync::atomic::Ordering::Relaxed));
        let (sent, won) = self.core.hedging.counts();
        [
            ("hedged_reads", sent),
            ("hedged_reads_won", won),
            ("tied_reads", tied),
            ("ties_unserved", unserved),
            ("commit_timestamps_chosen", chosen),
            ("commit_timestamps_missed", missed),
        ]
    }

    /// The read-write transactions that are open on this gateway, with the bytes that each has buffered.
    pub fn local_transactions(&self, limit: usize) -> Vec<(TxnId, u64)> {
        self.core.live.list(limit)
    }
}

impl Core {
    /// True once every node understands what is behind the gate.
    pub(crate) fn is_open(&self, gate: Gate) -> bool {
        self.version.get().is_some_and(|version| version.has(gate))
    }

    pub(crate) fn now(&self) -> Result<TtInterval, KvError> {
        let unsure = || KvError::Unavailable { detail: "the node can't bound its clock".into() };
        self.clock.now().ok_or_else(unsure)
    }

    /// `TT.now().latest`, or [`Timestamp::MAX`] if the clock is unbounded.
    pub(crate) fn latest(&self) -> Timestamp {
        self.clock.now().map_or(Timestamp::MAX, |tt| tt.latest())
    }

    /// A new transaction id; `None` if the node has never had a bounded clock. Its age is the midpoint of the TrueTime
    /// interval. With `latest`, transactions of a node with a wide interval would look younger and lose under
    /// wound-wait.
    pub(crate) fn next_id(&self, retry_of: Option<TxnId>) -> Option<TxnId> {
        self.ids.next(self.clock.now().map(TtInterval::midpoint), retry_of)
    }

    /// A random part of `pause`, at least half of it.
    pub(crate) fn jitter(&self, pause: Duration) -> Duration {
        let ns = u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX).max(2);
        let half = ns / 2;
        Duration::from_nanos(half + self.rng.lock().below(ns - half))
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    /// A session's tasks stay on its loop, so that they wake no other thread and use the loop's links.
    fn runtime(&self) -> &Handle {
        meridian_loops::runtime().unwrap_or(&self.runtime)
    }

    /// Spawns a task that is never joined. The task must bound its own retries.
    pub(crate) fn background(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime().spawn(task);
    }

    /// Like [`Core::background`], but runs the task here until it first waits. The requests that it has sent by then
    /// leave before the caller's next ones, which a spawned task does not promise.
    pub(crate) fn start_in_background(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut task = Box::pin(meridian_kv_api::trips::unmetered(meridian_trace::scope(None, task)));
        if task.as_mut().now_or_never().is_none() {
            self.background(task);
        }
    }

    /// Runs a task to its end even when the caller stops waiting for it.
    pub(crate) async fn detached<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, KvError>> + Send + 'static,
    ) -> Result<T, KvError> {
        let task = meridian_kv_api::trips::inherit(task);
        let running = match meridian_trace::current() {
            None => self.runtime().spawn(task),
            traced => self.runtime().spawn(meridian_trace::scope(traced, task)),
        };
        match running.await {
            Ok(result) => result,
            Err(join) => match join.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Err(KvError::Ambiguous),
            },
        }
    }

    /// Precedes a read at a given timestamp, and waits for this node's `latest` to reach it. The present may lie above
    /// `latest`: other nodes have other intervals, and this node's shrinks at each poll of the time masters. Reading
    /// without the wait would be correct too, but would let a reader delay the shard's commits.
    pub(crate) async fn catch_up(&self, at: Timestamp) -> Result<(), KvError> {
        let lead: Duration = at.since(self.now()?.latest()).into();
        if lead > crate::limits::CLOCK_LEAD_MAX {
            return Err(KvError::InFuture { at });
        }
        if !lead.is_zero() {
            Box::pin(meridian_loops::sleep(lead)).await;
        }
        Ok(())
    }

    /// Waits until absolute time is past `t` for certain.
    pub(crate) async fn wait_past(&self, t: Timestamp) {
        loop {
            let pause = match self.clock.now() {
                Some(now) if now.after(t) => return,
                Some(now) => t.since(now.earliest()).into(),
                None => crate::limits::PAUSE_MAX,
            };
            meridian_loops::sleep(pause + Duration::from_nanos(1)).await;
        }
    }
}

#[async_trait]
impl Kv for Gateway {
    fn now(&self) -> Result<TtInterval, KvError> {
        self.core.now()
    }

    fn trusted_time(&self) -> Result<Timestamp, KvError> {
        Ok(self.core.trusted.at(self.core.now()?.earliest()))
    }

    fn begin(&self, mut options: ReadWriteOptions) -> Box<dyn KvTxn> {
        let epoch = self.is_gated.then(|| self.core.site.epoch());
        // An earlier snapshot would need a safe time, which these reads do not name.
        options.old = options.old.map(|old| old.max(self.core.site.beginning()).max(self.past_begins()));
        Box::new(Txn::begin(Arc::clone(&self.core), options, epoch))
    }

    fn begin_read_only(&self, options: ReadOnlyOptions) -> Box<dyn KvTxn> {
        self.begin_read_only_in(options, Vec::new())
    }

    fn begin_read_only_in(&self, options: ReadOnlyOptions, spans: Vec<Span>) -> Box<dyn KvTxn> {
        let mut snapshot = Box::new(Snapshot::new(Arc::clone(&self.core), options));
        snapshot.expect_reads_in(spans);
        if self.is_gated {
            snapshot.gate();
        }
        snapshot
    }

    async fn swap(&self, swap: meridian_kv_api::Swap) -> Result<Timestamp, KvError> {
        // Only a commit that carries its own write carries a check.
        let bytes = meridian_kv_api::write_bytes(&swap.write.key, swap.write.value.as_ref());
        if bytes > CHUNK_BYTES.get().min(HELD_BYTES_MAX.get()) {
            return swap.under_lock(self).await;
        }
        let epoch = self.is_gated.then(|| self.core.site.epoch());
        let txn = Txn::begin(Arc::clone(&self.core), ReadWriteOptions::default(), epoch);
        txn.swap(swap).await
    }

    async fn fill(&self, at: Timestamp, until: LeaseEnd, pairs: Vec<KeyValues>) -> Result<(), KvError> {
        self.core.await_places(&pairs).await?;
        self.core.fill(at, &Fence::new(self, until), pairs).await
    }

    async fn settle_fills(&self, span: Span) -> Result<Timestamp, KvError> {
        self.settle_and_announce(span).await
    }

    async fn settle_fills_so_far(&self, span: Span) -> Result<Timestamp, KvError> {
        self.core.settle(span).await
    }

    async fn changes_of_first_keys(
        &self,
        request: ChangesRequest,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        self.read_changes(request, Reach::FirstKeys).await
    }

    async fn changes(&self, request: ChangesRequest) -> Result<ChangesPage, KvError> {
        Ok(self.read_changes(request, Reach::AllKeys).await?.0)
    }

    fn share_locks(
        &self,
        locks: bytes::Bytes,
        share_of: &mut dyn FnMut(&meridian_types::Key) -> Option<meridian_types::Key>,
    ) -> Result<(bytes::Bytes, Vec<meridian_kv_api::KvWrite>), KvError> {
        crate::site::holds::share(locks, share_of)
    }

    async fn release_hold(&self, id: TxnId, spans: Vec<Span>) -> Result<(), KvError> {
        self.core.release_hold(id, spans).await
    }

    async fn abandon(&self, span: Span, unread: bool) -> Result<(), KvError> {
        self.announce_and_abandon(span, unread).await
    }

    fn estimate(&self) -> Result<TtInterval, KvError> {
        self.core.now().or_else(|unsure| self.core.clock.guess().map(TtInterval::exact).ok_or(unsure))
    }

    fn keeps_own_time(&self) -> bool {
        self.core.clock.has_keepers()
    }

    fn geography(&self) -> &dyn meridian_kv_api::Geography {
        &*self.core
    }

    fn copy_host(&self) -> Option<Arc<dyn CopyHost>> {
        self.core.copy_host.get()?.upgrade()
    }

    fn site(&self) -> Arc<SiteStatus> {
        self.core.site.status()
    }

    fn site_role(&self) -> SiteRole {
        self.core.site.role()
    }

    fn site_epoch(&self) -> u64 {
        self.core.site.epoch()
    }

    async fn site_changed(&self, known: &SiteStatus) {
        self.core.site.await_change(known).await;
    }

    async fn await_frontier(&self, at: Timestamp) {
        self.core.site.await_frontier(at).await;
    }

    async fn await_answerable(&self, at: Timestamp) -> Result<(), KvError> {
        self.core.await_answerable(at).await
    }

    async fn vouch(&self, at: Timestamp) -> Result<Option<Runs>, KvError> {
        self.vouch_until(at).await
    }
}
