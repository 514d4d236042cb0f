//! Operators' view and controls, from the shard map and from what each node says about itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meridian_keys::{Counter, SystemKey, meta_span};
use meridian_kv_api::{
    ChangeAttempt, ClockInfo, Cluster, Cuts, DataKeyInfo, FragmentRequest, Holders, HotRange, Kv, KvError,
    KvTxn, KvWrite, LeaseInfo, Lessee, LoadShape, LockInfo, LockWait, Locking, MoveInfo, NodeInfo, ReadBound,
    ReadOnlyOptions, ReplicaChange, ScanRequest, ScrubInfo, SessionStatus, ShardInfo, Signal,
    TransactionInfo, txn_name,
};
use meridian_rpc::admin::CatalogNews;
use meridian_shard::{LockMode, LockStatus, ReplicaStatus, Request, ShardDescriptor};
use meridian_types::{GroupId, Key, NodeId, Span, TxnId};

use crate::call::{Failure, Resend, Tries};
use crate::gateway::Gateway;
use crate::limits::{ID_BLOCK, META_PAGE_ROWS, PAUSE_MAX, SCRUB_RATE, STATUS_ROWS};
use crate::membership::refused;
use crate::meta::{Wanted, decode_descriptor};
use crate::node_admin::NodeAdmin;
use crate::urgency::Urgency;
use crate::{lessees, moves};

/// A node that takes longer to answer counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The [`Cluster`] of a running node.
pub struct ClusterAdmin {
    pub(crate) gateway: Gateway,
    pub(crate) nodes: Arc<dyn NodeAdmin>,
    /// A node that was not heard from for this long plans nothing on a catalog that it may have missed the end of.
    schema_lease: Duration,
    /// Ids taken from a counter and not given out yet. Held while a block is fetched, so that one block is fetched.
    /// Each has the site's epoch, since a rewind may take the counter back.
    blocks: tokio::sync::Mutex<BTreeMap<Counter, (u64, std::ops::Range<u64>)>>,
    pub(crate) stock: crate::announce::Stock,
    /// The whole block from which descriptors now get their ids.
    pub(crate) own_ids: parking_lot::Mutex<std::ops::Range<u64>>,
    /// The first key of each group when the whole map was last read. A group keeps it for as long as it is there.
    pub(crate) starts: parking_lot::Mutex<BTreeMap<GroupId, Key>>,
    /// In bytes a second.
    scrub_rate: AtomicU64,
}

/// The first id that a counter gives out; those below belong to what exists from the start of a cluster.
fn first_id(counter: Counter) -> u64 {
    match counter {
        Counter::Group | Counter::Descriptor => 100,
        Counter::Node | Counter::Job => 1,
    }
}

fn counter_named(name: &str) -> Result<Counter, KvError> {
    match name {
        "group" => Ok(Counter::Group),
        "node" => Ok(Counter::Node),
        "descriptor" => Ok(Counter::Descriptor),
        "job" => Ok(Counter::Job),
        _ => Err(KvError::Internal { detail: format!("there is no counter named {name:?}") }),
    }
}

/// The value of a counter: its next free id, big-endian. Persisted.
pub(crate) fn decode_counter(stored: Option<&Bytes>, counter: Counter) -> Result<u64, KvError> {
    let Some(bytes) = stored else { return Ok(first_id(counter)) };
    let bytes: Result<[u8; 8], _> = bytes.as_ref().try_into();
    let malformed = |_| KvError::Internal { detail: format!("malformed counter {counter:?}") };
    bytes.map(u64::from_be_bytes).map_err(malformed)
}

/// The record of each group that has the greatest generation.
pub(crate) fn newest(records: &[ShardDescriptor]) -> BTreeMap<GroupId, &ShardDescriptor> {
    let mut newest = BTreeMap::new();
    for record in records {
        let known: &mut &ShardDescriptor = newest.entry(record.group).or_insert(record);
        if record.generation > known.generation {
            *known = record;
        }
    }
    newest
}

impl ClusterAdmin {
    /// The view through a gateway. Also gives the gateway the means to repair the shard map.
    pub fn new(gateway: Gateway, nodes: Arc<dyn NodeAdmin>, schema_lease: Duration) -> Self {
        gateway.set_node_admin(Arc::clone(&nodes));
        let scrub_rate = AtomicU64::new(SCRUB_RATE);
        let (blocks, starts, own_ids) = Default::default();
        ClusterAdmin {
            gateway,
            nodes,
            schema_lease,
            blocks,
            stock: Default::default(),
            own_ids,
            starts,
            scrub_rate,
        }
    }

    async fn allocate(&self, counter: Counter) -> Result<u64, KvError> {
        let mut blocks = self.blocks.lock().await;
        let (epoch, block) = blocks.entry(counter).or_default();
        let current = self.gateway.site_epoch();
        if std::mem::replace(epoch, current) != current {
            *block = Default::default();
        }
        if let Some(id) = block.next()
            && self.is_usable(counter, id).await
        {
            return Ok(id);
        }
        if block.end > 0 {
            ID_BLOCK.note_crossing();
        }
        *block = match self.stock.take_spare(counter, current) {
            Some(spare) if self.is_usable(counter, spare.start).await => spare,
            _ => self.fetch_ids(counter).await?,
        };
        if counter == Counter::Descriptor {
            *self.own_ids.lock() = block.clone();
        }
        block.next().ok_or_else(|| KvError::Internal { detail: "a block of ids is empty".into() })
    }

    /// `false` for the id of a descriptor whose keys lie in a shard without a live majority. A table with that id could
    /// take no row, wherever its home is.
    async fn is_usable(&self, counter: Counter, id: u64) -> bool {
        let core = &self.gateway.core;
        let is_live = |node: &NodeId| *node == core.node || core.client.is_live(*node);
        if counter != Counter::Descriptor
            || !self.gateway.geography().spans_regions()
            || core.client.known_nodes().iter().all(is_live)
        {
            return true;
        }
        let key = meridian_keys::table_span(meridian_keys::TableId::new(
            id + u64::from(meridian_keys::FIRST_USER_OID),
        ))
        .start;
        let Ok(Some(shard)) = core.mapped(&key, &mut Tries::new()).await else { return true };
        let voters = || shard.descriptor().replicas.iter().filter(|(_, kind)| kind.votes());
        2 * voters().filter(|(node, _)| is_live(node)).count() > voters().count()
    }

    /// The first number of a descriptor that no node has taken.
    ///
    /// # Errors
    /// The system shard cannot be read.
    pub async fn first_free_id(&self) -> Result<u64, KvError> {
        let txn = self
            .gateway
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let stored = txn.get(SystemKey::Counter(Counter::Descriptor).encode(), Locking::PLAIN).await?;
        decode_counter(stored.as_ref(), Counter::Descriptor)
    }

    /// Takes a block of ids from a stored counter.
    pub(crate) async fn fetch_ids(&self, counter: Counter) -> Result<std::ops::Range<u64>, KvError> {
        let (key, count) = (SystemKey::Counter(counter).encode(), self.id_block(counter));
        let taken = parking_lot::Mutex::new(0);
        let change = |stored: Vec<Option<Bytes>>| {
            let first = decode_counter(stored.first().and_then(Option::as_ref), counter)?;
            *taken.lock() = first;
            let value = Some(Bytes::copy_from_slice(&(first + count).to_be_bytes()));
            Ok(vec![KvWrite { key: key.clone(), value }])
        };
        self.gateway.update(vec![key.clone()], change).await?;
        let first = *taken.lock();
        Ok(first..first + count)
    }

    pub(crate) async fn new_group(&self) -> Result<GroupId, KvError> {
        self.allocate(Counter::Group).await.map(GroupId::new)
    }

    /// Sets how many bytes a second a scrub reads that somebody asks for.
    pub fn set_scrub_rate(&self, rate: u64) {
        self.scrub_rate.store(rate, Ordering::Relaxed);
    }

    pub(crate) fn scrub_rate(&self) -> u64 {
        self.scrub_rate.load(Ordering::Relaxed)
    }

    /// Every shard in the map, in order of keys.
    pub fn descriptors(&self) -> BoxFuture<'_, Result<Vec<ShardDescriptor>, KvError>> {
        Box::pin(async move {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
            let txn = self.gateway.begin_read_only(options);
            let mut all = Vec::new();
            let mut rest = Some(meta_span());
            while let Some(span) = rest {
                let request = ScanRequest {
                    span,
                    reverse: false,
                    limit: META_PAGE_ROWS.get() * 16,
                    locking: Locking::SHARED,
                };
                let page = txn.scan(request).await?;
                for (_, value) in page.rows {
                    all.push(decode_descriptor(&value)?);
                }
                rest = page.resume;
            }
            if all.is_empty() {
                all.push(self.gateway.core.router.root().descriptor.clone());
            }
            Ok(all)
        })
    }

    /// Every shard, each once. Where a split did not get to the map, the record of what was there before stands for
    /// keys that another shard holds by now. The nodes that had them are asked, which mends the map.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where the map can't be read, or none of those nodes knows the shard.
    pub fn whole_map(&self) -> BoxFuture<'_, Result<Vec<ShardDescriptor>, KvError>> {
        Box::pin(async move {
            let core = &self.gateway.core;
            let mut tries = Tries::new();
            loop {
                let all = self.descriptors().await?;
                let newest = newest(&all);
                let newer =
                    |d: &ShardDescriptor| Some(newest[&d.group]).filter(|n| n.generation > d.generation);
                let Some((stale, newer)) = all.iter().find_map(|d| Some((d, newer(d)?))) else {
                    return Ok(all);
                };
                // What a shard has lost lies behind it.
                if let Some(end) = &newer.span.end {
                    core.repair(Wanted::Key(end), stale).await;
                }
                tries.pause(core, "the shard map lacks a shard").await?;
            }
        })
    }

    /// The nodes of the cluster.
    pub(crate) async fn member_nodes(&self) -> Result<Vec<NodeId>, KvError> {
        Ok(self.nodes.places().await?.into_iter().map(|info| info.node).collect())
    }

    /// Gives the leadership of a shard to a node's replica, if that may lead.
    ///
    /// # Errors
    /// It may not or does not answer, it has no voter, the leader is not found, or a transaction would lose its locks.
    pub fn lead_from(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), KvError>> {
        self.transfer_if_fit(group, node, Urgency::Optional)
    }

    /// Like [`ClusterAdmin::lead_from`], and passes the locks of open transactions on.
    ///
    /// # Errors
    /// The same, but only locks that cannot move are in the way.
    pub fn lead_for_load(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), KvError>> {
        self.transfer_if_fit(group, node, Urgency::ForLoad)
    }

    fn transfer_if_fit(
        &self,
        group: GroupId,
        node: NodeId,
        urgency: Urgency,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if !self.gateway.core.while_live(node, self.nodes.may_lead(node)).await? {
                return Err(KvError::Unavailable { detail: format!("node {node} is not fit to lead") });
            }
            self.transfer(group.get(), node, urgency).await
        })
    }

    /// Hands the leadership of a shard to one of its voters that answers.
    pub fn transfer(&self, group: u64, node: NodeId, urgency: Urgency) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            self.await_settled(node).await?;
            let shard = self.named_shard(group, None).await?;
            if shard.voters().all(|voter| voter != node) {
                return refused(format!("group {group} has no voter on node {node}"));
            }
            // The leader stops serving until its successor takes over, or its lease ends.
            if !self.answers(node).await {
                return Err(KvError::Unavailable { detail: format!("node {node} does not answer") });
            }
            let core = &self.gateway.core;
            let make = || Request::TransferLeader { to: node };
            match core.ask_when_quiet(&shard, urgency, &mut Tries::new(), Resend::Always, &make).await {
                Ok(_) => Ok(()),
                Err(Failure::Moved) => {
                    Err(KvError::Unavailable { detail: format!("group {group} has moved") })
                }
                Err(failure) => Err(failure.into()),
            }
        })
    }

    /// The live nodes other than this one.
    async fn live_others(&self) -> Result<Vec<NodeInfo>, KvError> {
        let mut nodes = self.nodes.nodes().await?;
        nodes.retain(|info| info.is_live && info.node != self.gateway.core.node);
        Ok(nodes)
    }

    /// The answers of these nodes in their order, without a wait for silent ones.
    async fn ask_each<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        nodes: &[NodeInfo],
        ask: impl Fn(NodeId) -> F,
    ) -> Vec<Result<T, KvError>> {
        join_all(nodes.iter().map(|info| self.gateway.core.while_live(info.node, ask(info.node)))).await
    }

    /// Asks every live node; those that do not answer are left out, as status pages should show what there is.
    async fn ask_all<T, F: Future<Output = Result<Vec<T>, KvError>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
    ) -> Result<Vec<(NodeId, T)>, KvError> {
        let nodes = self.nodes.nodes().await?;
        let answers = self.ask_each(&nodes, ask).await;
        let rows = nodes
            .iter()
            .zip(answers)
            .flat_map(|(info, rows)| rows.unwrap_or_default().into_iter().map(move |row| (info.node, row)));
        Ok(rows.collect())
    }

    async fn replicas(&self) -> Result<Vec<(NodeId, ReplicaStatus)>, KvError> {
        self.ask_all(|node| self.nodes.replicas(node)).await
    }

    /// Lets the schema lease of a silent node lapse, in the background. Later schema changes then do not wait for it.
    pub fn suspend_lease(&self, node: NodeId) {
        let (gateway, lease) = (self.gateway.clone(), self.schema_lease);
        self.gateway.core.background(async move {
            if let Err(error) = lessees::suspend(&gateway, node, lease).await {
                tracing::debug!(node = node.get(), %error, "a silent node keeps its schema lease");
            }
        });
    }

    /// Tells a node of a catalog version until it has switched, or can't plan on the old one any more: whatever it has
    /// leased or begun to commit before, answering or hanging, is over when a schema lease from now on is.
    async fn publish_to(&self, node: NodeId, news: CatalogNews) -> Result<(), KvError> {
        let over = self.gateway.core.now()?.latest() + self.schema_lease.into();
        let told = async {
            while self.nodes.publish_catalog(node, news.clone()).await.is_err() {
                tokio::time::sleep(self.gateway.core.jitter(PAUSE_MAX * 4)).await;
            }
        };
        if tokio::time::timeout(self.schema_lease, told).await.is_err() {
            tracing::info!(node = node.get(), "a node did not answer within its schema lease");
            self.suspend_lease(node);
            self.gateway.core.wait_past(over).await;
        }
        Ok(())
    }
}

#[async_trait]
impl Cluster for ClusterAdmin {
    fn local_node(&self) -> NodeId {
        self.gateway.core.node
    }

    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError> {
        self.nodes.nodes().await
    }

    async fn node_regions(&self) -> Result<Vec<String>, KvError> {
        Ok(self.nodes.places().await?.into_iter().map(|place| place.region).collect())
    }

    async fn live_peers(&self) -> Vec<NodeId> {
        let (core, places) = (&self.gateway.core, self.nodes.places().await.unwrap_or_default());
        let nodes = places.into_iter().map(|place| place.node);
        nodes.filter(|node| *node != core.node && core.client.is_live(*node)).collect()
    }

    async fn shards(&self) -> Result<Vec<ShardInfo>, KvError> {
        let (descriptors, replicas) = futures::join!(self.descriptors(), self.replicas());
        let mut leaders: BTreeMap<GroupId, (NodeId, u64)> = BTreeMap::new();
        for (node, status) in replicas.unwrap_or_default() {
            if status.is_leader {
                leaders.insert(status.descriptor.group, (node, status.bytes));
            }
        }
        let info = |d: ShardDescriptor| ShardInfo {
            group: d.group.get(),
            start: d.span.start,
            end: d.span.end,
            generation: d.generation,
            replicas: d.replicas.iter().map(|(node, _)| *node).collect(),
            kinds: d.replicas.iter().map(|(_, kind)| kind.name()).collect(),
            leader: leaders.get(&d.group).map(|(node, _)| *node),
            bytes: leaders.get(&d.group).map_or(0, |(_, bytes)| *bytes),
        };
        Ok(descriptors?.into_iter().map(info).collect())
    }

    async fn holders(&self, span: Span, anew: bool) -> Result<Vec<Holders>, KvError> {
        self.gateway.core.holders(span, anew).await
    }

    async fn cut(&self, node: NodeId, span: Span, offsets: Vec<u64>) -> Result<Cuts, KvError> {
        self.gateway.core.while_live(node, self.nodes.cut(node, span, offsets)).await
    }

    async fn call_executor(&self, node: NodeId, message: Bytes) -> Result<Bytes, KvError> {
        let page = self.nodes.run_fragment(node, FragmentRequest::of_message(message));
        Ok(self.gateway.core.while_live(node, page).await?.output)
    }

    async fn call_session(&self, node: NodeId, message: Bytes) -> Result<Bytes, KvError> {
        Ok(self.nodes.run_fragment(node, FragmentRequest::of_statement(message)).await?.output)
    }

    async fn draw(&self, holder: NodeId, message: Bytes) -> Result<Bytes, KvError> {
        let Some(answer) = self.gateway.core.client.draw(holder, &message) else {
            return self.call_session(holder, message).await;
        };
        answer.await.map_err(|_| KvError::Unavailable { detail: format!("the link to node {holder} broke") })
    }

    async fn hot_ranges(&self) -> Result<Vec<HotRange>, KvError> {
        let range = |(node, status): (NodeId, ReplicaStatus)| {
            let (work, shard) = (status.work, status.descriptor);
            let shape = work.shape.map(|shape| match shape {
                meridian_shard::LoadShape::Key(key) => LoadShape::Key(key),
                meridian_shard::LoadShape::Rising(key) => LoadShape::Rising(key),
                meridian_shard::LoadShape::Spread(key) => LoadShape::Spread(key),
            });
            let (group, start, reads, writes) =
                (shard.group.get(), shard.span.start, work.reads, work.writes);
            let is_asked = status.is_leader && reads + writes > 0;
            is_asked.then_some(HotRange { group, start, leader: node, reads, writes, shape })
        };
        Ok(self.replicas().await?.into_iter().filter_map(range).collect())
    }

    async fn moves(&self) -> Result<Vec<MoveInfo>, KvError> {
        moves::recorded(&self.gateway).await
    }

    async fn leases(&self) -> Result<Vec<LeaseInfo>, KvError> {
        let replicas = self.replicas().await?;
        let leader = |(node, status): (NodeId, ReplicaStatus)| {
            let lease_end = status.lease_end.filter(|_| status.is_leader)?;
            Some(LeaseInfo {
                group: status.descriptor.group.get(),
                leader: node,
                round: status.ballot.round,
                lease_end,
                safe_time: status.safe_time,
                committed: status.committed.get(),
                applied: status.applied.get(),
            })
        };
        let mut leases: Vec<LeaseInfo> = replicas.into_iter().filter_map(leader).collect();
        leases.sort_by_key(|lease| (lease.group, lease.round));
        Ok(leases)
    }

    async fn locks(&self) -> Result<Vec<LockInfo>, KvError> {
        let locks = self.ask_all(|node| self.nodes.locks(node, STATUS_ROWS as usize)).await?;
        let info = |(_, lock): (NodeId, LockStatus)| LockInfo {
            group: lock.group.get(),
            member: lock.span.member(),
            start: lock.span.start,
            end: lock.span.end,
            txn: txn_name(lock.txn),
            mode: if lock.mode == LockMode::Exclusive { "exclusive" } else { "shared" },
            keeps_key: lock.keeps_key,
            granted: lock.granted,
        };
        Ok(locks.into_iter().map(info).collect())
    }

    async fn transactions(&self) -> Result<Vec<TransactionInfo>, KvError> {
        let open = self.ask_all(|node| self.nodes.transactions(node, STATUS_ROWS as usize)).await?;
        let info = |(gateway, (id, buffered_bytes)): (NodeId, (TxnId, u64))| TransactionInfo {
            txn: txn_name(id),
            gateway,
            started: id.first_start,
            buffered_bytes,
        };
        Ok(open.into_iter().map(info).collect())
    }

    async fn other_sessions(&self) -> Result<Vec<SessionStatus>, KvError> {
        let answers = self.ask_each(&self.live_others().await?, |node| self.nodes.sessions(node)).await;
        // A node that has just gone has no sessions.
        Ok(answers.into_iter().flatten().flatten().collect())
    }

    async fn other_statements(&self) -> Result<Vec<(NodeId, Bytes)>, KvError> {
        const REPORT_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);
        let others = self.live_others().await?.into_iter();
        let ask = |node| async move {
            Some((node, tokio::time::timeout(REPORT_WITHIN, self.nodes.statements(node)).await.ok()?.ok()?))
        };
        Ok(join_all(others.map(|info| ask(info.node))).await.into_iter().flatten().collect())
    }

    async fn other_usage(&self) -> Result<Vec<meridian_kv_api::Usage>, KvError> {
        let answers = self.ask_each(&self.live_others().await?, |node| self.nodes.usage(node)).await;
        Ok(answers.into_iter().flatten().flatten().collect())
    }

    async fn signal_session(&self, node: NodeId, session: u64, signal: Signal) -> Result<bool, KvError> {
        self.gateway.core.while_live(node, self.nodes.signal_session(node, session, signal)).await
    }

    async fn clocks(&self) -> Result<Vec<ClockInfo>, KvError> {
        let nodes = self.nodes.nodes().await?;
        let clocks = self.ask_each(&nodes, |node| self.nodes.clock(node)).await;
        let silent = |node| ClockInfo {
            node,
            interval: None,
            unsure: "node is unreachable".into(),
            parts: None,
            drift_faults: 0,
            detects_migrations: None,
            sources: Vec::new(),
        };
        Ok(nodes
            .iter()
            .zip(clocks)
            .map(|(info, clock)| clock.unwrap_or_else(|_| silent(info.node)))
            .collect())
    }

    async fn data_keys(&self) -> Result<Vec<(NodeId, Option<Vec<DataKeyInfo>>)>, KvError> {
        let nodes = self.nodes.nodes().await?;
        let keys = self.ask_each(&nodes, |node| self.nodes.data_keys(node)).await;
        Ok(nodes.iter().zip(keys).map(|(info, keys)| (info.node, keys.ok())).collect())
    }

    async fn split_at(&self, key: Key) -> Result<(), KvError> {
        self.split_for_good(key).await
    }

    async fn split_ahead(&self, key: Key) -> Result<(), KvError> {
        self.split_by_itself(key, Urgency::Optional).await
    }

    async fn split_points(&self, span: meridian_types::Span) -> Result<Vec<Key>, KvError> {
        self.lasting_borders(span).await
    }

    async fn merge_at(&self, key: Key) -> Result<(), KvError> {
        self.merge(&key, Urgency::commanded()).await
    }

    async fn await_surveys(&self) -> Result<(), KvError> {
        let places = self.nodes.places().await?;
        join_all(places.iter().map(|place| crate::surveys::wait(&*self.nodes, place.node))).await;
        Ok(())
    }

    async fn scrubs(&self) -> Result<Vec<ScrubInfo>, KvError> {
        self.scrub_infos().await
    }

    async fn scrub(&self, group: Option<u64>) -> Result<bool, KvError> {
        self.scrub_now(group).await
    }

    async fn transfer_leader(&self, group: u64, node: NodeId) -> Result<(), KvError> {
        self.transfer(group, node, Urgency::commanded()).await?;
        self.note_chosen_leader(group, node);
        Ok(())
    }

    async fn move_replica(&self, group: u64, from: NodeId, to: NodeId) -> Result<(), KvError> {
        self.move_replica_of(group, from, to).await
    }

    async fn change_replica(&self, group: u64, node: NodeId, change: ReplicaChange) -> Result<(), KvError> {
        self.change_replica_of(group, node, change).await
    }

    async fn allocate_id(&self, counter: &str) -> Result<u64, KvError> {
        self.allocate(counter_named(counter)?).await
    }

    async fn committers(
        &self,
        at: meridian_types::Timestamp,
        is_autonomous: bool,
    ) -> Result<Vec<NodeId>, KvError> {
        crate::presence::committers(&self.gateway, at, is_autonomous).await
    }

    fn presence(&self) -> meridian_kv_api::Presence {
        *self.gateway.core.presence.lock()
    }

    async fn hold_presence(&self, txn: &dyn KvTxn) -> Result<(), KvError> {
        crate::presence::hold(&self.gateway, txn).await
    }

    async fn silent_lessees(&self) -> Result<Vec<NodeId>, KvError> {
        let ask = |node| async move {
            let answer = tokio::time::timeout(ANSWER_WITHIN, self.nodes.may_lead(node)).await;
            (!matches!(answer, Ok(Ok(_)))).then_some(node)
        };
        let answers = join_all(lessees::all(&self.gateway).await?.into_iter().map(ask)).await;
        let silent: Vec<NodeId> = answers.into_iter().flatten().collect();
        silent.iter().for_each(|node| self.suspend_lease(*node));
        Ok(silent)
    }

    async fn tell_fence(&self, at: meridian_types::Timestamp) -> Result<(), KvError> {
        let lessees = lessees::all(&self.gateway).await?;
        let told = lessees.into_iter().map(|node| self.nodes.publish_catalog(node, CatalogNews::Fence(at)));
        join_all(told).await.into_iter().collect()
    }

    async fn known_lessees(&self) -> Result<Option<Vec<Lessee>>, KvError> {
        self.usable_lessees().await
    }

    async fn lock_lessees(&self, txn: &dyn KvTxn, wait: LockWait) -> Result<Vec<Lessee>, KvError> {
        self.locked_lessees(txn, wait).await
    }

    async fn tell_lessees(&self, lessees: &[Lessee], at: meridian_types::Timestamp) -> Result<(), KvError> {
        self.fence_lessees(lessees, at).await
    }

    fn tell_outcome(&self, lessees: &[Lessee], attempt: ChangeAttempt, has_committed: bool) {
        self.send_outcome(lessees, attempt, has_committed);
    }

    async fn publish_records(&self, lessees: &[Lessee], version: u64, records: Bytes) -> Result<(), KvError> {
        let news = CatalogNews::Records { version, records };
        join_all(lessees.iter().map(|lessee| self.publish_to(lessee.node, news.clone())))
            .await
            .into_iter()
            .collect()
    }

    async fn publish_catalog(&self, version: u64) -> Result<(), KvError> {
        let lessees = lessees::all(&self.gateway).await?;
        let told = lessees.into_iter().map(|node| self.publish_to(node, CatalogNews::Version(version)));
        join_all(told).await.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_decode_or_start() {
        assert_eq!(decode_counter(None, Counter::Group), Ok(100));
        assert_eq!(
            decode_counter(Some(&Bytes::from_static(&[0, 0, 0, 0, 0, 0, 1, 2])), Counter::Group),
            Ok(258)
        );
        assert!(decode_counter(Some(&Bytes::from_static(b"7")), Counter::Job).is_err());
        assert!(counter_named("nonsense").is_err());
    }
}
