//! One member.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, join, join_all};
use meridian_catalog::{CatalogCache, Licence, Reinstate};
use meridian_keys::SystemKey;
use meridian_kv::{
    ClampRecord, Clock, ClusterAdmin, Gateway, GatewayConfig, NodeAdmin, Recoverer, lessees, nodes,
};
use meridian_kv_api::{CopyHost, KvError};
use meridian_loops::spawn_permanent;
use meridian_node::{Driver, Horizons, Node, NodeClock, NodeConfig, NodeOptions, RecoveryHandler};
use meridian_rpc::ShardClient;
use meridian_rpc::admin::{BootstrapRequest, CatalogNews, NO_REPLICAS, NodeAddress, NodeStatus};
use meridian_rpc::peer::Transport;
use meridian_session::{ClusterSettings, ServerSettings, SessionFactory, TemporaryFiles};
use meridian_shard::Recovery;
use meridian_site::{Site, SiteConfig};
use meridian_storage::{Engine, StorageError};
use meridian_types::{ClusterVersion, Duration, GroupId, NodeId, TtInterval};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::copies::Copies;
use crate::health::{SETTLED_AFTER_NS, awaits_successor};
use crate::leaders::Leading;
use crate::placement::Placing;
use crate::roles::Host;
use crate::shard_map::ShardMap;
use crate::site::StoredSql;
use crate::versions::Versions;
use crate::{Refused, copies, placement, records, scrubs, succession};

/// How long a node plans on a catalog without having verified it; see decision 14.
const SCHEMA_LEASE: Duration = Duration::from_secs(3);
/// A copy that has not reached the cluster by then admits clients all the same.
const ALONE_AFTER: Duration = Duration::from_secs(1);
/// The pause between two looks at the tentative writes of a leaving node.
const HAND_OFF_PAUSE: Duration = Duration::from_millis(250);

/// A drain waits so long to hear which nodes may lead.
const WILLING_WITHIN: Duration = Duration::from_millis(500);
/// It asks again after so long while it waits for a node that has just restarted.
const SETTLING_PAUSE: Duration = Duration::from_millis(250);

/// A node that stops waits so long for the system shard.
const SIGN_OFF_WITHIN: Duration = Duration::from_millis(750);

const _: () = assert!(
    SCHEMA_LEASE.as_nanos() <= meridian_kv_api::COMMIT_DOUBT.as_nanos()
        && meridian_catalog::autonomy::BORROWED_FOR.as_nanos() <= meridian_kv_api::COMMIT_DOUBT.as_nanos()
);

/// What a member is put together from.
pub struct MemberConfig {
    /// Who and where it is.
    pub me: NodeAddress,
    /// Rows, and the states of replicas.
    pub data: Arc<dyn Engine>,
    /// The log of its replicas.
    pub log: Arc<dyn Engine>,
    /// How far its leaders may raise their horizons.
    pub horizons: Arc<Horizons>,
    /// TrueTime.
    pub clock: Arc<NodeClock>,
    /// The way to the other nodes' replicas.
    pub transport: Arc<dyn Transport>,
    /// The way to the rest of other nodes, and of this one.
    pub nodes: Arc<dyn NodeAdmin>,
    /// The address book at the start, with this node.
    pub known: Vec<NodeAddress>,
    /// Seed of all that is random here. Drawn anew at each start.
    pub seed: u64,
    /// Carries out the work of its store.
    pub driver: Arc<dyn Driver>,
    /// True if the run has to repeat by its seed, and so may use neither the system's randomness nor its time.
    pub is_simulated: bool,
    /// What may be tuned on its store.
    pub options: NodeOptions,
    /// Into how many shards a new table is split where nobody says otherwise.
    pub shards_per_table: u32,
    /// Settings that describe the node, such as `port`, with their values.
    pub described: Vec<(String, String)>,
    /// Where SQL is served.
    pub sql: Option<SocketAddr>,
    /// Threads for the jobs of schema changes; `None` for those of the sessions.
    pub jobs: Option<Handle>,
    /// Threads for statements that compute for long; `None` for those of the sessions.
    pub long_statements: Option<[Handle; 3]>,
    /// Where statements put rows that do not fit into memory.
    pub temporary: Option<TemporaryFiles>,
    /// The versions that this build speaks, and the cluster's.
    pub version: Arc<ClusterVersion>,
    /// Without it the cluster cannot have a second site.
    pub site: Option<SiteConfig>,
}

/// A member of a cluster.
pub struct Member {
    /// The replicas here.
    pub node: Arc<Node>,
    /// Transactions.
    pub gateway: Gateway,
    /// Operators' view of the cluster.
    pub cluster: Arc<ClusterAdmin>,
    /// The schema, as this node plans on it.
    pub catalog: Arc<CatalogCache>,
    /// The drivers for a second site.
    pub site: Option<Arc<Site>>,
    /// The bases and logs of available tables.
    pub copies: Arc<Copies>,
    pub(crate) shard_map: Arc<ShardMap>,
    pub(crate) goals: Arc<crate::goals::Goals>,
    /// The lost replicas that this node replaces as the placer, and as a node's successor.
    pub(crate) mending: Arc<crate::Countdown>,
    pub(crate) inheriting: Arc<crate::Countdown>,
    pub(crate) autonomy: Arc<crate::autonomy::Autonomy>,
    settings: Arc<ClusterSettings>,
    /// The outcome of reaching the cluster, once there is one.
    joined: tokio::sync::watch::Sender<Option<Result<(), Refused>>>,
    me: NodeAddress,
    nodes: Arc<dyn NodeAdmin>,
    horizons: Arc<Horizons>,
    shards_per_table: u32,
    described: Vec<(String, String)>,
    sql: Option<SocketAddr>,
    long_statements: Option<[Handle; 3]>,
    temporary: Option<TemporaryFiles>,
    memory: Arc<meridian_session::NodeMemory>,
    session_seed: Option<u64>,
    version: Arc<ClusterVersion>,
    log: Arc<dyn Engine>,
    /// The total of the folder's time shifts.
    shift: Duration,
    /// Leadership was given away, and is not to come back.
    drained: AtomicBool,
    pub(crate) started: Instant,
}

/// TrueTime of the node, for its gateway.
struct GatewayClock(Arc<NodeClock>);

impl Clock for GatewayClock {
    fn now(&self) -> Option<TtInterval> {
        self.0.now().tt
    }

    fn guess(&self) -> Option<meridian_types::Timestamp> {
        self.0.guess()
    }

    fn has_keepers(&self) -> bool {
        self.0.sources().has_keepers()
    }
}

/// Cross-shard recovery: from the replicas' threads onto the runtime, and by the gateway.
struct Recovering {
    gateway: Gateway,
    runtime: Handle,
}

impl RecoveryHandler for Recovering {
    fn recover(&self, _: GroupId, work: Recovery) {
        let gateway = self.gateway.clone();
        // Bounded by the gateway's own attempts; a replica that is not helped asks again.
        self.runtime.spawn(async move { gateway.recover(work).await });
    }
}

fn reinstate(gateway: Gateway) -> Reinstate {
    Box::new(move |record| {
        if nodes::is_decommissioned(record) || !lessees::is_suspended(record) {
            return None;
        }
        let gateway = gateway.clone();
        Some(Box::pin(async move { lessees::reinstate(&gateway, CatalogCache::TOLD_AHEAD_MAX.into()).await }))
    })
}

impl Member {
    /// Recovers what the engines hold, and starts.
    ///
    /// # Errors
    /// An engine fails.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub fn open(config: MemberConfig) -> Result<Member, StorageError> {
        let MemberConfig { me, clock, horizons, known, seed, .. } = config;
        // The rest is for the caches and buffers of the store, and for what statements use beyond their accounts.
        let memory = Arc::new(meridian_session::NodeMemory::new(config.options.memory_bytes / 4));
        let node_config = NodeConfig {
            node: me.node,
            data: config.data,
            log: config.log.clone(),
            clock: clock.clone(),
            transport: config.transport,
            seed,
            options: config.options,
            horizons: horizons.clone(),
        };
        // A simulated run is to be the same again; values that may not be guessed need the system's randomness.
        let session_seed = config.is_simulated.then_some(seed.rotate_left(16));
        let node = Node::open(node_config, config.driver)?;
        node.set_version(config.version.clone());
        node.set_peers(&known);
        node.allow_repairs(
            config.version.clone(),
            crate::folder_version(&*config.log)?.unwrap_or(meridian_types::Version::FIRST),
        );
        let ids: Vec<NodeId> = known.iter().map(|n| n.node).collect();
        let gateway_config = GatewayConfig { bootstrap: ids, seed: seed.rotate_left(32) };
        let gateway = Gateway::new(node.clone(), Arc::new(GatewayClock(clock)), &gateway_config);
        gateway.set_version(config.version.clone());
        gateway.hold_site();
        node.set_recovery_handler(Arc::new(Recovering {
            gateway: gateway.clone(),
            runtime: Handle::current(),
        }));
        let cluster = Arc::new(ClusterAdmin::new(gateway.clone(), config.nodes.clone(), SCHEMA_LEASE.into()));
        let record = SystemKey::Node(me.node).encode();
        let licence = Licence { record, allows: nodes::may_plan };
        let catalog = CatalogCache::new(Arc::new(gateway.clone()), SCHEMA_LEASE)
            .under(licence)
            .reinstated_by(reinstate(gateway.clone()));
        let catalog = Arc::new(catalog);
        let settings = Arc::new(ClusterSettings::new(config.jobs, config.version.clone()));
        let is_simulated = session_seed.is_some();
        let copies = Copies::open(
            node.clone(),
            &gateway,
            catalog.clone(),
            settings.clone(),
            seed.rotate_left(48),
            is_simulated,
        )?;
        copies.set_known(&known);
        let site = config.site.map(|site| {
            gateway.set_cluster(site.cluster);
            let sql = Arc::new(StoredSql { gateway: gateway.ungated(), copies: copies.clone() });
            let site =
                Site::new(me.node, gateway.clone(), cluster.clone(), sql, config.version.clone(), site);
            site.set_nodes(&known);
            site
        });
        Ok(Member {
            autonomy: Arc::new(crate::autonomy::Autonomy::new(&gateway, catalog.clone(), &me)),
            node,
            gateway,
            cluster,
            catalog,
            site,
            me,
            nodes: config.nodes,
            horizons,
            shards_per_table: config.shards_per_table,
            described: config.described,
            sql: config.sql,
            copies,
            shard_map: Arc::default(),
            goals: Arc::default(),
            mending: Arc::default(),
            inheriting: Arc::default(),
            settings,
            joined: tokio::sync::watch::Sender::new(None),
            long_statements: config.long_statements,
            temporary: config.temporary,
            memory,
            session_seed,
            version: config.version,
            shift: meridian_node::shift::made(&*config.log)?,
            log: config.log,
            drained: AtomicBool::new(false),
            started: Instant::now(),
        })
    }

    /// Returns when this node's plans and commits heed what a schema change has told it.
    ///
    /// # Errors
    /// The catalog or the clock cannot be read.
    pub fn hear(&self, news: CatalogNews) -> BoxFuture<'_, Result<(), meridian_catalog::CatalogError>> {
        Box::pin(async move {
            match news {
                CatalogNews::Version(version) => self.catalog.publish(version).await,
                CatalogNews::Fence(at) => self.catalog.heed_fence(at).await,
                CatalogNews::Records { version, records } => self.catalog.adopt(version, &records).await,
                CatalogNews::Withdrawn(at) => {
                    self.catalog.withdraw_fence(at);
                    Ok(())
                }
            }
        })
    }

    /// Creates the replicas that a new cluster begins with, where they are not here yet.
    ///
    /// # Errors
    /// An engine fails.
    pub fn create_replicas(&self, request: &BootstrapRequest) -> Result<(), StorageError> {
        if let Some(keepers) = crate::keepers::first(request) {
            self.node.found_time(keepers)?;
        }
        for shard in &request.shards {
            self.node.bootstrap_group(shard, request.campaign.contains(&shard.group))?;
        }
        Ok(())
    }

    /// Waits until the cluster works, and serves sessions. `first` are the nodes that the cluster began with, where this
    /// one knows them. What it starts ends with `shutdown`.
    ///
    /// A copy waits only briefly, and then serves available transactions until it has [joined](Member::joined).
    ///
    /// # Errors
    /// The node was decommissioned, or its build is too old.
    pub fn serve<'a>(
        self: &'a Arc<Self>,
        first: Option<Vec<NodeId>>,
        shutdown: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<SessionFactory, Refused>> {
        Box::pin(async move {
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(self.copies.clone().answer()));
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(self.copies.clone().keep_time()));
            spawn_permanent(
                shutdown.clone().run_until_cancelled_owned(self.gateway.clone().probe_suspects()),
            );
            let following = self.shard_map.clone().follow(self.node.clone(), self.gateway.clone());
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(following));
            if self.recall().await {
                self.catalog.hold_until_start();
                let (this, ending) = (self.clone(), shutdown.clone());
                spawn_permanent(shutdown.clone().run_until_cancelled_owned(async move {
                    let joined = this.join(first, &ending).await;
                    this.joined.send_replace(Some(joined));
                }));
                match tokio::time::timeout(ALONE_AFTER.into(), self.joined()).await {
                    Ok(joined) => joined?,
                    Err(_) => {
                        tracing::info!(
                            "the cluster is not reached yet: only available transactions are served"
                        )
                    }
                }
            } else {
                self.join(first, shutdown).await?;
                self.joined.send_replace(Some(Ok(())));
            }
            let sessions = self.open_sessions(shutdown);
            self.answer_draws(&sessions);
            Ok(sessions)
        })
    }

    /// Lets the sequences answer the draws that come on the node's links.
    fn answer_draws(&self, sessions: &SessionFactory) {
        let services = Arc::downgrade(sessions.services());
        self.node.set_draw_handler(Box::new(
            move |message: bytes::Bytes| -> BoxFuture<'static, bytes::Bytes> {
                let services = services.upgrade();
                Box::pin(async move {
                    let Some(services) = services else { return bytes::Bytes::new() };
                    services.serve_draw(message).await
                })
            },
        ));
    }

    /// Returns once the node serves strict transactions too.
    ///
    /// # Errors
    /// As for [`Member::serve`].
    pub fn joined(&self) -> BoxFuture<'_, Result<(), Refused>> {
        Box::pin(async move {
            let mut outcome = self.joined.subscribe();
            let outcome = *outcome.wait_for(Option::is_some).await.expect("the member holds the sender");
            outcome.unwrap_or(Ok(()))
        })
    }

    /// True once [`Member::joined`] has succeeded.
    pub(crate) fn has_joined(&self) -> bool {
        *self.joined.borrow() == Some(Ok(()))
    }

    pub(crate) fn has_gate(&self, gate: meridian_types::Gate) -> bool {
        self.version.has(gate)
    }

    /// Takes the settings and the site's view from the newest base. `false` if there is none that can be read.
    async fn recall(&self) -> bool {
        let Some(base) = self.copies.newest_base() else { return false };
        let base = self.copies.read_at(base);
        let recalled = async {
            self.settings.recall(&*base).await?;
            self.gateway.recall_site(&*base).await
        };
        recalled.await.inspect_err(|error| tracing::warn!(%error, "this copy can't start alone")).is_ok()
    }

    /// Waits until the cluster works, and starts all that needs it.
    async fn join(&self, first: Option<Vec<NodeId>>, shutdown: &CancellationToken) -> Result<(), Refused> {
        let versions = Versions { cluster: self.version.clone(), log: self.log.clone(), node: self.me.node };
        if self.shift > Duration::ZERO {
            let clamp: ClampRecord = |key, record, now, by| match key.encode() == copies::pause_key() {
                true => Ok(None),
                false => meridian_schema::clamp_record(key, record, now, by),
            };
            let complete = || self.gateway.complete_shift(self.shift, clamp);
            records::retry("complete the time shift", complete).await;
        }
        records::ensure(&self.gateway, first, &self.me, &versions).await?;
        records::retry("read the trusted time", || self.gateway.load_trusted_time()).await;
        let keepers = crate::keepers::lead(self.gateway.clone(), self.node.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(keepers));
        let trusting = self.gateway.clone().keep_trusted_time();
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(trusting));
        let settings = self.settings.clone();
        if let Some(site) = &self.site {
            site.start(shutdown);
            // A primary needs its view lease before it can read the catalog.
            let host =
                Host { node: self.node.clone(), gateway: self.gateway.clone(), settings: settings.clone() };
            site.drive_roles(Arc::new(host)).await;
        }
        let (gateway, cluster, catalog) = (self.gateway.clone(), self.cluster.clone(), self.catalog.clone());
        spawn_permanent(catalog.clone().run(shutdown.clone().cancelled_owned()));
        records::retry("load the catalog", || async { catalog.start().await }).await;
        // No session may begin under defaults: it would miss the audit log, and get another isolation level.
        records::retry("read the cluster's settings", || settings.load(&gateway)).await;
        let means = crate::storage::Means {
            node: self.node.clone(),
            gateway: gateway.clone(),
            cluster: cluster.clone(),
            nodes: self.nodes.clone(),
            catalog: catalog.clone(),
            settings: settings.clone(),
        };
        let storage = crate::storage::Storage::start(means, shutdown);
        if !self.me.region.is_empty() {
            let goals = self.goals.clone().watch(self.node.clone(), self.nodes.clone(), catalog.clone());
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(goals));
            let values = crate::statistics::fetch(gateway.clone(), catalog.clone(), self.node.clone());
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(values));
        }
        let salvaged = crate::salvaged::report(self.log.clone(), gateway.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(salvaged));
        let pinning = self.copies.clone();
        let heed = records::heed_settings(
            settings.clone(),
            gateway.clone(),
            self.horizons.clone(),
            self.node.clone(),
            move |horizons| pinning.pin(horizons),
        );
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(heed));
        // A node without a region, as in most simulations, has no use for these.
        if !self.me.region.is_empty() {
            let stock = crate::autonomy::keep_stock(gateway.clone(), cluster.clone(), catalog.clone());
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(stock));
            spawn_permanent(shutdown.clone().run_until_cancelled_owned(self.autonomy.clone().run()));
        }
        let vacuum = crate::vacuum::run(gateway.clone(), self.node.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(vacuum));
        let rising = versions.run(gateway.clone(), settings.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(rising));
        let leading = Leading {
            gateway: self.gateway.clone(),
            node: self.node.clone(),
            cluster: cluster.clone(),
            nodes: self.nodes.clone(),
            catalog: catalog.clone(),
            settings: settings.clone(),
        };
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(leading.run()));
        let splitting = placement::split_large(self.node.clone(), cluster.clone(), settings.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(splitting));
        let scrubbing = scrubs::run(self.node.clone(), cluster.clone(), settings.clone());
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(scrubbing));
        let placing = Placing {
            mending: self.mending.clone(),
            storage,
            copies: self.copies.clone(),
            node: self.node.clone(),
            gateway: gateway.clone(),
            cluster: cluster.clone(),
            nodes: self.nodes.clone(),
            catalog: catalog.clone(),
            settings: settings.clone(),
        };
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(placing.run()));
        let succession = succession::run(
            gateway.clone(),
            cluster.clone(),
            self.nodes.clone(),
            self.me.clone(),
            self.inheriting.clone(),
        );
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(succession));
        spawn_permanent(shutdown.clone().run_until_cancelled_owned(copies::watch(self.copies.clone())));
        spawn_permanent(
            shutdown.clone().run_until_cancelled_owned(copies::choose(self.copies.clone(), cluster)),
        );
        Ok(())
    }

    fn open_sessions(&self, shutdown: &CancellationToken) -> SessionFactory {
        let (gateway, cluster, catalog) = (self.gateway.clone(), self.cluster.clone(), self.catalog.clone());
        let settings = ServerSettings {
            defaults: [
                ("gateway_region".into(), self.me.region.clone()),
                ("shards_per_table".into(), self.shards_per_table.to_string()),
            ]
            .into_iter()
            .chain(self.described.clone())
            .collect(),
            address: self.sql,
            cluster: self.settings.clone(),
            audit: meridian_session::AuditLog::default(),
            long_statements: self.long_statements.clone(),
            temporary: self.temporary.clone(),
            memory: self.memory.clone(),
            seed: self.session_seed,
        };
        let sessions = SessionFactory::new(Arc::new(gateway), cluster, catalog, settings)
            .with_runner(&meridian_background::Jobs);
        meridian_background::start(&sessions, Box::pin(shutdown.clone().cancelled_owned()));
        sessions
    }

    /// Follows the end of the sessions in a clean stop, so that neither `nextval` nor `pg_current_snapshot()` waits for
    /// this node.
    pub fn sign_off<'a>(&'a self, sessions: &'a SessionFactory) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            sessions.services().sequences.drain().await;
            if sessions.services().transaction_ids.close() {
                let noted = meridian_kv::presence::note_stop(&self.gateway);
                // Without the note, readers wait until the node's lease has lapsed.
                tokio::time::timeout(SIGN_OFF_WITHIN.into(), noted).await.ok();
            }
        })
    }

    /// The nodes that were decommissioned.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn gone(&self) -> BoxFuture<'_, Result<BTreeSet<NodeId>, KvError>> {
        Box::pin(async move { nodes::gone(&self.gateway).await })
    }

    /// Sees to it that schema changes need not wait for nodes that were decommissioned: waits until their schema leases are
    /// over, and writes that down.
    ///
    /// # Errors
    /// The system shard can't be read or written.
    pub fn silence_the_gone(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move { nodes::silence(&self.gateway, SCHEMA_LEASE.into()).await })
    }

    /// Moves replicas away from `node`, if it has any, and else marks it as one that is to be no more. How many are left:
    /// `None` at the end.
    ///
    /// # Errors
    /// As for [`ClusterAdmin::move_some_away`].
    pub fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<Option<usize>, KvError>> {
        Box::pin(async move {
            let is_vacated = self.cluster.is_vacated(node).await?;
            // A base must not lose its replicas, nor a tentative write its only log.
            if !self.copies.has_handed_off(node).await? {
                tokio::time::sleep(HAND_OFF_PAUSE.into()).await;
                let shards = self.cluster.descriptors().await?;
                return Ok(Some(
                    shards.iter().flat_map(|shard| &shard.replicas).filter(|(at, _)| *at == node).count(),
                ));
            }
            if !is_vacated {
                return self.cluster.move_some_away(node).await.map(Some);
            }
            // The keepers of time follow the system shard's voters within seconds. A change from UTC waits for
            // every node, so it must not keep a dead one in the cluster.
            let set = self.node.clock().sources();
            let is_running = node == self.me.node || self.node.is_live(node);
            let is_next = set.next().is_some_and(|next| next.keepers().contains(&node));
            if set.current.keepers().contains(&node) || is_running && is_next {
                tokio::time::sleep(HAND_OFF_PAUSE.into()).await;
                return Ok(Some(0));
            }
            nodes::mark(&self.gateway, node).await?;
            Ok(None)
        })
    }

    /// An operator says that the node's time source is right: the clock follows it, and retentions count from it.
    pub fn accept_clock(&self) {
        if let Some(source) = self.node.clock().status().source {
            self.gateway.trust(source);
        }
        self.node.accept_clock();
    }

    /// Other nodes have come or gone.
    pub fn set_known(&self, known: &[NodeAddress]) {
        self.node.set_peers(known);
        self.copies.set_known(known);
        if let Some(site) = &self.site {
            site.set_nodes(known);
        }
        self.gateway.set_nodes(known.iter().map(|n| n.node).collect());
    }

    /// The cluster's settings, as this node knows them.
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// True from when it was asked to give leadership away.
    pub fn is_drained(&self) -> bool {
        self.drained.load(Ordering::Acquire)
    }

    /// This node's status without its replicas and sessions.
    pub fn brief_status(&self) -> NodeStatus {
        let mut status = NodeStatus { node: self.me.clone(), ..NodeStatus::default() };
        self.describe(&mut status, &NO_REPLICAS);
        status
    }

    /// True once one operation of the disk has hung for `disks.exit_after`, while other nodes can do without this one.
    pub fn is_disk_lost(&self) -> bool {
        let disk = self.node.disk_health();
        disk.is_unfit && disk.age >= self.settings.disk_exit_after()
    }

    /// Hands every shard that this node leads to another replica of it, and says how many are left. Shards do not follow
    /// their clients to this node any more, until it starts again.
    pub fn drain(&self) -> BoxFuture<'_, u64> {
        Box::pin(async move {
            let willing = self.begin_drain().await;
            self.node.hand_over_all(&willing, self.gateway.passes_locks()).await;
            self.node.led_groups().len() as u64
        })
    }

    /// Like [`Member::drain`], but no transaction loses a lock. Returns how many shards are too busy for that.
    pub fn drain_quiet_shards(&self) -> BoxFuture<'_, usize> {
        Box::pin(async move { self.node.hand_over_quiet(&self.begin_drain().await).await })
    }

    /// The first step of a drain: balancers and the placer pass over this node until it starts again.
    pub fn fail_readiness(&self) {
        self.drained.store(true, Ordering::Release);
    }

    /// Takes [`Member::fail_readiness`] back, for a drain that is refused before it has begun.
    pub fn restore_readiness(&self) {
        self.drained.store(false, Ordering::Release);
    }

    /// Makes this node unready, and returns the nodes that may lead in its place.
    async fn begin_drain(&self) -> BTreeSet<NodeId> {
        self.fail_readiness();
        self.successors().await
    }

    /// The nodes that may lead. Waits while a shard that is led here has none of them, but a voter that soon may.
    pub fn successors(&self) -> BoxFuture<'_, BTreeSet<NodeId>> {
        let ask = move |node: NodeId| async move {
            let asked = join(self.nodes.may_lead(node), self.nodes.is_settling(node));
            let (may_lead, is_settling) = tokio::time::timeout(WILLING_WITHIN.into(), asked).await.ok()?;
            Some((node, may_lead == Ok(true), is_settling))
        };
        Box::pin(async move {
            let deadline = Instant::now() + std::time::Duration::from_nanos(SETTLED_AFTER_NS);
            loop {
                let mut peers = self.node.known_nodes();
                peers.retain(|node| *node != self.me.node && self.node.is_live(*node));
                let answers = join_all(peers.into_iter().map(ask)).await;
                let (mut willing, mut settling) = (BTreeSet::new(), BTreeSet::new());
                for (node, may_lead, is_settling) in answers.into_iter().flatten() {
                    willing.extend(may_lead.then_some(node));
                    settling.extend(is_settling.then_some(node));
                }
                let awaits =
                    !settling.is_empty() && awaits_successor(&self.node.status(), &willing, &settling);
                if !awaits || Instant::now() >= deadline {
                    return willing;
                }
                tokio::time::sleep(SETTLING_PAUSE.into()).await;
            }
        })
    }
}
