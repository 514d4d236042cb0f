//! A member of a cluster on this machine: its folder, its address book, its SQL port.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration as StdDuration, Instant};

use async_trait::async_trait;
use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest};
use meridian_member::{Decommissioned, Member as Store, MemberConfig};
use meridian_node::{NodeClock, NodeOptions};
use meridian_pgwire_server::{CancelElsewhere, CancelRegistry, PgServer, may_be_at};
use meridian_rpc::admin::{
    AdminError, BootstrapRequest, CatalogNews, Departure, DrainOptions, Drained, NodeAddress, NodeStatus,
    RecoverOptions, SessionStatus, Signal, TransactionStatus, Usage,
};
use meridian_rpc::peer::Transport;
use meridian_session::{SessionFactory, StatementStore};
use meridian_shard::LockStatus;
use meridian_types::{NodeId, Span, TxnId};
use tokio_util::sync::CancellationToken;

use crate::admin::{Admin, Membership, Running};
use crate::drain::Drain;
use crate::history::{History, Recorder};
use crate::identity::Folder;
use crate::nodes::PeerNodes;
use crate::peers::Peers;
use crate::site::SiteHost;
use crate::system_size::SystemSize;
use crate::{Runtimes, ServerError};

/// How often a node looks which others have been decommissioned.
const DEPARTURES_EVERY: StdDuration = StdDuration::from_secs(3);

/// A node that is asked to empty another one answers after so long, and after a move at the least.
const DEPARTURE_ROUND: StdDuration = StdDuration::from_secs(5);

/// A node that stops keeps its leaderships if it has got rid of none for so long. Its sessions wait no longer either.
const HAND_OVER_PATIENCE: StdDuration = StdDuration::from_secs(3);

/// The limit of hand-overs that make progress. A supervisor must allow 15 s for a stop without a drain.
const HAND_OVER_WITHIN: StdDuration = StdDuration::from_secs(11);

/// A successor that was not ready is asked again after so long.
const HAND_OVER_AGAIN: StdDuration = StdDuration::from_millis(50);

/// How often it is looked whether the storage has failed.
const LOOK_AT_STORAGE_EVERY: StdDuration = StdDuration::from_millis(200);
/// Logins wait for a usual start. A node that takes longer may be cut off, and sends its clients on.
const LOGINS_WAIT: StdDuration = StdDuration::from_secs(10);

/// What a member is put together from.
pub(crate) struct Parts {
    pub(crate) folder: Arc<Folder>,
    pub(crate) admin: Arc<Admin>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) site: Arc<SiteHost>,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) pg: PgServer,
    /// If given, SQL clients wait in the port's queue until it is cancelled.
    pub(crate) held_until: Option<CancellationToken>,
    /// Set once strict transactions are served.
    pub(crate) ready: Arc<AtomicBool>,
    /// Set once clients are admitted.
    pub(crate) sessions: Arc<OnceLock<SessionFactory>>,
    pub(crate) shards_per_table: u32,
    pub(crate) turns: Option<usize>,
    pub(crate) runtimes: Runtimes,
    /// The wish that this node stops.
    pub(crate) stop: CancellationToken,
    /// Ends what keeps a node going. It follows when the node has served its clients.
    pub(crate) shutdown: CancellationToken,
}

/// A running member.
pub(crate) struct Member {
    store: Arc<Store>,
    admin: Arc<Admin>,
    ready: Arc<AtomicBool>,
    drain: Arc<Drain>,
    /// Ends the SQL port and its sessions.
    closing: CancellationToken,
    /// Cancelled when they have ended.
    served: CancellationToken,
}

impl Member {
    /// Waits until the node serves strict transactions too, and from then on reports it as ready.
    ///
    /// # Errors
    /// The cluster refuses the node.
    pub(crate) async fn become_ready(&self) -> Result<(), ServerError> {
        self.store.joined().await?;
        self.ready.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns once the node can't write any more: another process has to take its folder over.
    pub(crate) async fn storage_failed(&self) {
        while !self.store.node.is_disk_failed() {
            tokio::time::sleep(LOOK_AT_STORAGE_EVERY).await;
        }
    }

    fn is_alone(&self) -> bool {
        let me = self.admin.me().address;
        self.admin.known_addresses().iter().all(|address| *address == me)
    }

    /// Gives sessions this time to leave for other nodes, unless the node can't serve them meanwhile.
    pub(crate) async fn drain(&self, time: StdDuration) {
        if time.is_zero() || self.is_alone() || self.admin.departed.is_cancelled() {
            return;
        }
        // A signal can't be refused.
        let warning = async {
            if let Some(danger) = self.drain.quorum_at_stake().await {
                tracing::warn!("this node stops on a signal, although {danger}");
            }
        };
        let options = DrainOptions { sessions: Some(time), ..DrainOptions::default() };
        let (left, ()) = tokio::join!(self.drain.run(options), warning);
        for transaction in left.transactions {
            tracing::warn!(transaction, "a transaction has outlasted the drain");
        }
    }

    /// Hands over the leaderships, and ends the sessions. Long hand-overs go on while the sessions end.
    pub(crate) async fn withdraw(&self) {
        let mut handing_over = std::pin::pin!(self.hand_over());
        if tokio::time::timeout(HAND_OVER_PATIENCE, &mut handing_over).await.is_ok() {
            self.end_sessions().await;
        } else {
            tokio::join!(handing_over, self.end_sessions());
        }
        if let Some(sessions) = self.drain.sessions.get() {
            self.store.sign_off(sessions).await;
        }
    }

    /// Gives leadership to other nodes, so that their clients need not wait until its leases are over.
    async fn hand_over(&self) {
        self.ready.store(false, Ordering::Release);
        if self.is_alone() {
            return;
        }
        let handing_over = async {
            while self.store.drain().await > 0 {
                tokio::time::sleep(HAND_OVER_AGAIN).await;
            }
        };
        let led = || self.store.node.led_groups().len();
        let stalled = async {
            // The wait for a successor that has just restarted is no stall.
            self.store.successors().await;
            // Nodes that stop together pass shards back and forth, so only a new low is progress.
            let (mut least, mut since) = (led(), Instant::now());
            while since.elapsed() < HAND_OVER_PATIENCE {
                tokio::time::sleep(HAND_OVER_AGAIN).await;
                let left = led();
                if left < least {
                    (least, since) = (left, Instant::now());
                }
            }
        };
        tokio::select! {
            () = handing_over => {}
            _ = tokio::time::timeout(HAND_OVER_WITHIN, stalled) => {
                tracing::warn!(shards = led(), "no other node took over what this one leads");
            }
        }
    }

    /// Lets transactions end and closes the connections of SQL clients.
    pub(crate) async fn end_sessions(&self) {
        self.ready.store(false, Ordering::Release);
        self.closing.cancel();
        // Bounded by the server itself.
        self.served.cancelled().await;
    }

    /// Stops the store. Safe to be dropped afterwards.
    ///
    /// # Errors
    /// The storage had failed.
    pub(crate) async fn stop(self) -> Result<(), ServerError> {
        let node = self.store.node.clone();
        // Joins threads: not on a thread of the runtime.
        let stopped = tokio::task::spawn_blocking(move || node.stop()).await;
        if let Err(error) = stopped {
            tracing::error!(%error, "the store did not stop cleanly");
        }
        if self.store.node.is_disk_failed() { Err(ServerError::StorageFailed) } else { Ok(()) }
    }
}

/// Starts a member and waits until it serves SQL.
///
/// # Errors
/// The folder's engines fail.
pub(crate) async fn start(parts: Parts, membership: Membership) -> Result<Member, ServerError> {
    let Parts {
        folder,
        admin,
        peers,
        site,
        clock,
        transport,
        pg,
        held_until,
        ready,
        sessions: served,
        shards_per_table,
        turns,
        runtimes,
        stop,
        shutdown,
    } = parts;
    let storage = |error| ServerError::Bootstrap { detail: format!("storage: {error}") };
    let mut described = pg.settings();
    described.push(("shared_buffers".into(), format!("{}kB", crate::identity::block_cache_bytes() / 1024)));
    // The nodes of a demo share the cores.
    let cores = meridian_types::cores() / crate::open_files::nodes();
    clock.keep_ceiling_in(meridian_node::CeilingFile::new(folder.path(), folder.id));
    let driver = meridian_node::Threads::new();
    // The one thread of this runtime takes the calls of other nodes' long statements, and their large requests.
    let watched = driver.clone();
    runtimes.replication.spawn(async move { watched.watch_this_thread() });
    let store = Store::open(MemberConfig {
        me: NodeAddress { node: membership.identity.node, ..admin.me() },
        data: folder.data.clone(),
        log: folder.log.clone(),
        horizons: Arc::default(),
        clock,
        transport,
        nodes: Arc::new(PeerNodes::new(peers.clone())),
        known: peers.addresses(),
        seed: rand::random(),
        driver,
        is_simulated: false,
        options: NodeOptions {
            memory_bytes: crate::memory::of_process(),
            row_cache_bytes: crate::memory::share(NodeOptions::default().row_cache_bytes, 32)
                + crate::memory::spare(10),
            log_bytes: crate::memory::share(NodeOptions::default().log_bytes, 16),
            fails_over_quickly: true,
            turns: turns.unwrap_or_else(|| NodeOptions::turns_for(cores)),
            ..NodeOptions::default()
        },
        shards_per_table,
        described,
        sql: pg.local_addr().ok(),
        jobs: Some(runtimes.jobs),
        long_statements: Some(runtimes.long_statements),
        temporary: Some(folder.temporary()?),
        version: folder.version.clone(),
        site: Some(site.config(membership.identity.cluster)),
    });
    let store = Arc::new(store.map_err(storage)?);
    if let Some(request) = &membership.request {
        store.create_replicas(request).map_err(storage)?;
        // Without shards it is a peer's word, which came before the plan.
        if !request.shards.is_empty() {
            folder.advance_plan(|plan| plan.created = true)?;
        }
    }
    let recorder = Recorder {
        history: History::new(membership.identity.node),
        admin: admin.handler(),
        node: Arc::downgrade(&store.node),
        log: Arc::downgrade(&folder.log),
        incarnation: folder.incarnation,
        sessions: served.clone(),
        peers: peers.clone(),
    };
    let closing = CancellationToken::new();
    let drain = Arc::new(Drain {
        node: membership.identity.node,
        store: store.clone(),
        peers: peers.clone(),
        clients: pg.cancels(membership.identity.node),
        sessions: served.clone(),
        door: pg.door(),
        closing: closing.child_token(),
    });
    let running = RunningMember {
        drain: drain.clone(),
        history: recorder.history.clone(),
        system_size: SystemSize::new(Arc::downgrade(&folder.data)),
        store: store.clone(),
        peers: peers.clone(),
        open_sessions: Box::new(pg.open_sessions()),
        rules: pg.rules(),
        cancels: drain.clients.clone(),
        sessions: served.clone(),
    };
    crate::watchdog::watch_disk(Arc::downgrade(&store))
        .map_err(|error| ServerError::Bootstrap { detail: format!("no thread watches the disk: {error}") })?;
    site.set_member(&store);
    admin.set_running(Arc::new(running));
    // It begins before SQL is served, since a time without a quorum belongs in the charts too.
    meridian_loops::spawn_permanent(shutdown.clone().run_until_cancelled_owned(recorder.run()));
    let first = folder.plan()?.map(|plan| plan.nodes.iter().map(|n| n.node).collect());
    let refusals = async {
        tokio::time::sleep(LOGINS_WAIT).await;
        pg.refuse_logins().await
    };
    let sessions = tokio::select! {
        sessions = store.serve(first, &shutdown) => sessions?,
        never = refusals => match never {},
    };
    sessions.services().memory().measure_by(Box::new(crate::memory::Gauge::new(Arc::downgrade(&store.node))));
    assert!(served.set(sessions.clone()).is_ok(), "a member serves SQL once");
    meridian_loops::spawn_permanent(
        sessions.services().clone().keep_statistics(shutdown.clone().cancelled_owned()),
    );
    meridian_loops::spawn_permanent(
        shutdown.clone().run_until_cancelled_owned(crate::encryption::maintain(folder.clone())),
    );
    // Ends with the shutdown.
    let looking = look_for_departures(store.clone(), admin.clone(), folder.clone(), stop);
    meridian_loops::spawn_permanent(shutdown.run_until_cancelled_owned(looking));

    let served = CancellationToken::new();
    let elsewhere = cancel_elsewhere(peers, admin.me().node);
    let idle = CancellationToken::new();
    let storing = tokio::spawn(StatementStore::new(sessions.services()).run(idle.clone().cancelled_owned()));
    let serving = pg.serve(sessions, elsewhere, drain.closing.clone(), closing.clone());
    let done = served.clone().drop_guard();
    let ending = closing.clone();
    tokio::spawn(async move {
        if let Some(opening) = held_until {
            ending.run_until_cancelled(opening.cancelled()).await;
        }
        serving.await;
        idle.cancel();
        // A panic of the task has been logged.
        let _ = storing.await;
        drop(done);
    });
    Ok(Member { store, admin, ready, drain, closing, served })
}

/// Passes cancel requests on to the nodes whose sessions are meant.
fn cancel_elsewhere(peers: Arc<Peers>, me: NodeId) -> CancelElsewhere {
    Box::new(move |pid, secret: &[u8]| {
        for node in peers.addresses().into_iter().map(|address| address.node) {
            if node != me
                && may_be_at(pid, node)
                && let Some(peer) = peers.peer(node)
            {
                let secret = secret.to_vec();
                // Ends with the answer. As in PostgreSQL, the client does not hear of it.
                tokio::spawn(async move {
                    if let Err(error) = peer.cancel(pid, &secret).await {
                        tracing::debug!(%node, %error, "a cancel request got lost");
                    }
                });
            }
        }
    })
}

/// Learns which nodes have been decommissioned. Where this is one of them, it ends.
async fn look_for_departures(
    store: Arc<Store>,
    admin: Arc<Admin>,
    folder: Arc<Folder>,
    stop: CancellationToken,
) {
    let looking = async {
        loop {
            match store.gone().await {
                Ok(gone) if gone.contains(&admin.me().node) => admin.departed.cancel(),
                Ok(gone) => {
                    admin.forget(gone);
                    if let Err(error) = store.silence_the_gone().await {
                        tracing::debug!(%error, "the records of nodes that have left could not be written");
                    }
                }
                Err(error) => tracing::debug!(%error, "the records of nodes could not be read"),
            }
            // A look reads the records of all nodes, so each node of a large cluster looks less often.
            let pause = DEPARTURES_EVERY * (1 + store.node.peer_count() as u32 / 16);
            tokio::time::sleep(pause).await;
        }
    };
    // The others no longer answer a node that has left, so its look may never end.
    admin.departed.run_until_cancelled(looking).await;
    tracing::error!("{Decommissioned}");
    crate::departure::write_out_logs(&folder);
    stop.cancel();
}

/// The running part of the answers to operators.
struct RunningMember {
    drain: Arc<Drain>,
    history: Arc<History>,
    system_size: SystemSize,
    store: Arc<Store>,
    peers: Arc<Peers>,
    open_sessions: Box<dyn Fn() -> usize + Send + Sync>,
    rules: Arc<meridian_login::AccessRules>,
    cancels: Arc<CancelRegistry>,
    /// Once SQL is served.
    sessions: Arc<OnceLock<SessionFactory>>,
}

#[async_trait]
impl Running for RunningMember {
    fn status(&self, status: &mut NodeStatus, within: &Span) {
        self.store.describe(status, within);
        self.system_size.fill(&mut status.replicas);
        status.sessions = (self.open_sessions)() as u64;
        status.counters.extend(self.rules.counters().map(|(name, count)| (name.to_owned(), count)));
        status.gauges.extend(self.rules.gauges().map(|(name, value)| (name.to_owned(), value)));
        if let Some(sessions) = self.sessions.get() {
            status.counters.extend(sessions.services().counters());
            let background = meridian_session::Background::of(sessions.services());
            status.forked = background.forked();
            status.troubles = meridian_member::health::troubles(&background);
        }
        let is_overloaded =
            self.sessions.get().is_some_and(|sessions| sessions.services().admission().is_overloaded());
        status.gauges.push(("overloaded".to_owned(), is_overloaded.into()));
        status.gauges.push((crate::nodes::LOAD_GAUGE.to_owned(), self.store.node.load_share()));
        let audit_delay = meridian_session::AuditLog::default().delay();
        status.gauges.push(("audit_log_delay_seconds".to_owned(), audit_delay.as_secs()));
    }

    fn locks(&self, limit: usize) -> Vec<LockStatus> {
        self.store.node.locks(limit)
    }

    fn transactions(&self, limit: usize) -> Vec<TransactionStatus> {
        let open = self.store.gateway.local_transactions(limit);
        open.into_iter().map(|(txn, buffered_bytes)| TransactionStatus { txn, buffered_bytes }).collect()
    }

    async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        self.store.hear(news).await.map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    async fn admit(&self, node: &NodeAddress) -> Result<NodeId, AdminError> {
        // The first nodes were numbered without the counter.
        let known = self.peers.addresses().iter().map(|n| n.node).max().unwrap_or_default();
        let id = self.store.cluster.admit(node.folder, known).await;
        let id = id.map_err(|e| AdminError::Failed { detail: e.to_string() })?;
        tracing::info!(id = id.get(), address = node.address, "a node joins");
        Ok(id)
    }

    async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError> {
        if !options.is_forced {
            self.drain.claim_turn().await?;
        }
        Ok(self.drain.run(options).await)
    }

    async fn accept_clock(&self) -> Result<(), AdminError> {
        self.store.accept_clock();
        Ok(())
    }

    fn needs_utc(&self) -> bool {
        self.store.needs_utc()
    }

    async fn set_time_source(&self, is_utc: bool) -> Result<(), AdminError> {
        self.store.set_time_source(is_utc).await.map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    async fn recover(&self, lost: &[NodeId], options: RecoverOptions) -> Result<Vec<String>, AdminError> {
        let losses = match (options.gives_up, self.sessions.get()) {
            (false, _) => self.store.recover(lost, options.is_confirmed).await.map_err(Into::into),
            (true, Some(sessions)) => self.store.give_up(sessions, lost, options.is_confirmed).await,
            (true, None) => {
                Err("this node does not know the schema yet: recover without --give-up first".into())
            }
        };
        let mut losses = losses.map_err(|e| AdminError::Failed { detail: e.to_string() })?;
        losses.extend(lost.iter().flat_map(|node| self.departure_losses(*node)));
        Ok(losses)
    }

    fn departure_losses(&self, node: NodeId) -> Vec<String> {
        self.store.copies.losses_without(node)
    }

    async fn decommission(&self, node: NodeId) -> Result<Departure, AdminError> {
        let until = Instant::now() + DEPARTURE_ROUND;
        loop {
            let left = self.store.decommission(node).await;
            let left = left.map_err(|e| AdminError::Failed { detail: e.to_string() })?;
            let replicas_left = left.unwrap_or_default() as u64;
            if left.is_none() || Instant::now() >= until {
                return Ok(Departure { node, replicas_left, is_out: left.is_none() });
            }
        }
    }

    fn cancel(&self, pid: i32, secret: &[u8]) {
        self.cancels.cancel(pid, secret);
    }

    fn sessions(&self) -> Vec<SessionStatus> {
        self.sessions.get().map(|sessions| sessions.services().sessions_for_peers()).unwrap_or_default()
    }

    fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        self.store.node.waits_for()
    }

    fn settings(&self) -> Option<&meridian_session::ClusterSettings> {
        Some(self.store.settings())
    }

    async fn set_default(&self, name: &str, value: &str) -> Result<(), AdminError> {
        let sessions = self.sessions.get().ok_or(AdminError::NotInitialised)?;
        let statement = format!("SET CLUSTER SETTING {name}.default = '{}'", value.replace('\'', "''"));
        sessions.ask(&statement).await.map(drop).map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    fn statements(&self) -> bytes::Bytes {
        self.sessions.get().map(|sessions| StatementStore::report(sessions.services())).unwrap_or_default()
    }

    fn cut(&self, span: &Span, offsets: &[u64]) -> Cuts {
        let (bytes, keys) = self.store.node.cut(span, offsets);
        Cuts { bytes, keys }
    }

    fn history(&self) -> Option<Arc<History>> {
        Some(self.history.clone())
    }

    fn usage(&self) -> Vec<Usage> {
        self.sessions.get().map(|sessions| sessions.services().usage()).unwrap_or_default()
    }

    async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        let sessions = self.sessions.get().ok_or(AdminError::NotInitialised)?;
        if request.is_statement() {
            let reply = meridian_pgwire_server::serve_peer(sessions, request.fragment).await;
            let output = reply.map_err(|e| AdminError::Failed { detail: e.to_string() })?;
            return Ok(FragmentPage { output, rows_read: 0, resume: None });
        }
        let turn = self.store.node.fragment_turn(
            request.at,
            request.span.clone(),
            request.tie,
            sessions.services().is_low(&request),
        );
        let _turn = match if request.is_message() { Ok(None) } else { turn.await.map(Some) } {
            Ok(turn) => turn,
            Err(meridian_node::NoTurn::Yielded) => {
                return Ok(FragmentPage {
                    output: Default::default(),
                    rows_read: 0,
                    resume: Some(request.span),
                });
            }
            Err(meridian_node::NoTurn::Overloaded) => {
                return Err(AdminError::Failed { detail: "too many fragments wait".into() });
            }
        };
        sessions
            .services()
            .run_fragment(request)
            .await
            .map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    fn signal_session(&self, session: u64, signal: Signal) -> bool {
        self.sessions.get().is_some_and(|sessions| sessions.services().signal(session, signal))
    }

    fn create(&self, request: &BootstrapRequest) -> Result<(), AdminError> {
        self.store.create_replicas(request).map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    fn peers_changed(&self) {
        self.store.set_known(&self.peers.addresses());
    }
}
