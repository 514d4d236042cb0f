//! The store of one node.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{PeerHandler, TURNS_MAX, Transport};
use meridian_rpc::{Call, ShardClient, SortedFile};
use meridian_shard::{Input, LockStatus, ReplicaStatus, Request, ShardDescriptor, Write};
use meridian_storage::{Durability, Engine, PAGE_ROWS_MIN, Space, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Duration, GroupId, Key, KeyVersion, NodeId, SortedKeyValues, Span, Timestamp, TxnId};
use tokio::sync::{mpsc, oneshot};

use crate::actions::Work;
use crate::clock::NodeClock;
use crate::counters::Counters;
use crate::disk::log_store::LogState;
use crate::dispatch::{Dispatch, Handler};
use crate::driver::Driver;
use crate::inner::Inner;
use crate::peers::draws::DrawHandler;
use crate::peers::traces::Traces;
use crate::replicas::RecoveryHandler;
use crate::replicas::cell::Cell;
use crate::upkeep::garbage::Horizons;

tunable! {
    /// The default of [`NodeOptions::log_retain`].
    pub(crate) const LOG_RETAIN: u64 = 4_096, small = 8;

    /// The default of [`NodeOptions::window_reads_min`].
    pub(crate) const WINDOW_READS_MIN: u64 = 2_000, eager = 0;
}

/// What a node is made of.
pub struct NodeConfig {
    /// Who it is.
    pub node: NodeId,
    /// Holds what the log leads to. Nobody but the node may write to it.
    pub data: Arc<dyn Engine>,
    /// Holds the log.
    pub log: Arc<dyn Engine>,
    /// The time.
    pub clock: Arc<NodeClock>,
    /// The way to the other nodes.
    pub transport: Arc<dyn Transport>,
    /// Seed of all that is random here. Drawn anew at each start: ids of calls begin at it.
    pub seed: u64,
    /// What may be tuned.
    pub options: NodeOptions,
    /// How far this node's leaders may raise their horizons.
    pub horizons: Arc<Horizons>,
}

/// What may be tuned on a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeOptions {
    /// Applied entries that stay in each log, so that a replica that was away for a moment catches up from the log
    /// instead of by a snapshot.
    pub log_retain: u64,
    /// The memory that all logs together may take for that.
    pub log_bytes: usize,
    /// Older entries stay on disk while a member is away. Tests of snapshots turn this off.
    pub archives_logs: bool,
    /// While more bytes than this wait for the disk, what would add to them is refused.
    pub backlog_bytes: u64,
    /// Bytes of rows that are remembered in front of the data engine.
    pub row_cache_bytes: usize,
    /// The memory of the machine, of which [pages](Node::keep_pages) get a part.
    pub memory_bytes: usize,
    /// A page of fewer rows is not kept, nor a gap of fewer deleted ones.
    pub page_rows_min: usize,
    /// After so many rounds of housekeeping, ten a second, without a chosen entry a leader gives up.
    pub stalled_rounds: u64,
    /// A leader with so many plain reads in a second admits them without its lock.
    pub window_reads_min: u64,
    /// Leaders in demand have short leases without steady writes, and a leader that loses its lease canvasses at once
    /// (docs/decisions/0097). Servers run with it.
    pub fails_over_quickly: bool,
    /// The number of turns that share the groups: a power of two, at most [`NodeOptions::TURNS_MAX`].
    pub turns: usize,
}

impl NodeOptions {
    /// The most turns of a node.
    pub const TURNS_MAX: usize = TURNS_MAX;

    /// The number of turns for a machine: half of its cores, rounded down to a power of two.
    pub fn turns_for(cores: usize) -> usize {
        1 << (cores / 2).clamp(1, TURNS_MAX).ilog2()
    }
}

impl Default for NodeOptions {
    fn default() -> Self {
        NodeOptions {
            log_retain: LOG_RETAIN.get(),
            log_bytes: 256 << 20,
            archives_logs: true,
            backlog_bytes: 64 << 20,
            row_cache_bytes: 64 << 20,
            memory_bytes: 2 << 30,
            page_rows_min: PAGE_ROWS_MIN.get(),
            stalled_rounds: 100,
            window_reads_min: WINDOW_READS_MIN.get(),
            fails_over_quickly: false,
            turns: 1,
        }
    }
}

/// The replicas of one node, and the driver that runs them. Dropping it stops it.
pub struct Node {
    pub(crate) inner: Arc<Inner>,
    /// The transport holds it weakly.
    handler: Arc<dyn PeerHandler>,
}

impl Node {
    /// Recovers every replica that the engines know, and starts on `driver`.
    ///
    /// # Panics
    /// If the driver has had another node, or [`NodeOptions::turns`] is impossible.
    pub fn open(config: NodeConfig, driver: Arc<dyn Driver>) -> Result<Arc<Node>, StorageError> {
        config.clock.open(config.node, &*config.log, config.seed)?;
        let inner = Arc::new(Inner::new(config, driver.clone())?);
        let handler = Arc::new(Handler(inner.clone()));
        // If the recovery fails, dropping the node stops the driver.
        let node = Arc::new(Node { inner: inner.clone(), handler: handler.clone() });
        Self::recover(&inner)?;
        driver.start(Work::new(inner.clone(), handler));
        inner.peers.transport().attach(Arc::downgrade(&node.handler));
        Ok(node)
    }

    fn recover(inner: &Arc<Inner>) -> Result<(), StorageError> {
        inner.repairs.prepare()?;
        inner.disk.recover_chunks()?;
        inner.disk.load_odd_copies()?;
        for group in inner.disk.stored_groups()? {
            let loaded = inner.replicas.load(group);
            // Records without a descriptor are the rest of a snapshot that was dropped.
            let Some(cell) =
                loaded.or_else(|error| inner.repairs.note_unloaded(group, error).map(|()| None))?
            else {
                continue;
            };
            match inner.replicas.removal_of(&cell)? {
                Some(generation) => inner.replicas.finish_removal(inner, &cell, generation)?,
                None => inner.replicas.insert(inner, &cell),
            }
        }
        inner.upkeep.find_garbage(inner);
        inner.keep_marks();
        Ok(())
    }

    /// Creates the replica of a new group on this node. With `campaign` it tries to lead at once. A group that is here
    /// already is left alone, and so is one that this node has voted in before: its state was lost or removed since, and
    /// comes back as a snapshot if at all.
    pub fn bootstrap_group(&self, descriptor: &ShardDescriptor, campaign: bool) -> Result<(), StorageError> {
        self.create_group(
            descriptor,
            &meridian_shard::initial_state(descriptor, Timestamp::ZERO, true),
            campaign,
        )
    }

    /// Like [`Node::bootstrap_group`], for a group that takes over the keys of a lost one. It begins with `rows` at `at`.
    pub fn replace_group(
        &self,
        descriptor: &ShardDescriptor,
        at: Timestamp,
        rows: &[Write],
    ) -> Result<(), StorageError> {
        self.create_group(descriptor, &meridian_shard::replacement_state(descriptor, at, rows), true)
    }

    fn create_group(
        &self,
        descriptor: &ShardDescriptor,
        state: &WriteBatch,
        campaign: bool,
    ) -> Result<(), StorageError> {
        let is_new = self.inner.disk.load_log(descriptor.group)? == LogState::default();
        // Members that were quicker have a leader, which may be sending what it has: then that is the beginning.
        let place = self.inner.snapshots.claim_spans(descriptor.group, vec![descriptor.span.clone()]);
        if place.is_some() && self.inner.replicas.cells().get(descriptor.group).is_none() && is_new {
            self.inner.disk.write_data(state, Durability::Synced)?;
            let cell = self.inner.replicas.load(descriptor.group)?.expect("its state was just written");
            self.inner.replicas.insert(&self.inner, &cell);
        }
        drop(place);
        if campaign && self.inner.clock.is_comparing() {
            self.inner.campaign_after_comparing(descriptor.group);
        } else if campaign && let Some(cell) = self.inner.replicas.cells().get(descriptor.group) {
            self.inner.replicas.step(&self.inner, &cell, Input::Campaign);
        }
        Ok(())
    }

    /// Who does cross-shard recovery. It should hold the node weakly.
    ///
    /// # Panics
    /// When it was set before.
    pub fn set_recovery_handler(&self, handler: Arc<dyn RecoveryHandler>) {
        self.inner.replicas.set_recovery_handler(handler);
    }

    /// Who answers other nodes' draws from sequences. Only the first call counts.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub fn set_draw_handler(&self, handler: DrawHandler) {
        self.inner.peers.set_draw_handler(handler);
    }

    /// The address book, complete.
    pub fn set_peers(&self, peers: &[NodeAddress]) {
        self.inner.peers.set_book(peers);
        self.inner.peers.regions().set(peers);
        self.inner.choose_referees();
    }

    /// The number of other nodes in the address book.
    pub fn peer_count(&self) -> usize {
        self.inner.peers.others().len()
    }

    /// True while a group is led from here.
    pub fn leads(&self, group: GroupId) -> bool {
        self.inner.replicas.cells().get(group).is_some_and(|cell| cell.core.lock().is_leading)
    }

    /// The clock.
    pub fn clock(&self) -> &Arc<NodeClock> {
        &self.inner.clock
    }

    /// How long it takes to other nodes and back, as far as that is known.
    pub fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        self.inner.peers.round_trips().list()
    }

    /// The store under available tables.
    pub fn copy_store(&self) -> crate::CopyStore {
        crate::CopyStore::new(self.inner.copies.clone(), Arc::new(self.inner.clone()))
    }

    /// The counters.
    pub fn counters(&self) -> &Counters {
        &self.inner.counters
    }

    /// True once an engine has failed: this node neither votes nor leads until the process starts again.
    pub fn is_disk_failed(&self) -> bool {
        self.inner.disk.has_failed()
    }

    /// The damage of the data that is not repaired yet.
    pub fn damage(&self) -> crate::Damage {
        self.inner.repairs.damage()
    }

    /// The number of replicas that scrubs have found odd here, and whose rows no operator has dropped yet.
    pub fn odd_copies(&self) -> u64 {
        self.inner.disk.odd_copies() as u64
    }

    /// The number of replicas that can't catch up, because their snapshots do not fit on the disk.
    pub fn replicas_without_room(&self) -> u64 {
        self.inner.snapshots.replicas_without_room() as u64
    }

    /// Tells the node the version of its folder, once, and where it finds the cluster's. Until then it repairs nothing.
    pub fn allow_repairs(
        &self,
        cluster: Arc<meridian_types::ClusterVersion>,
        folder: meridian_types::Version,
    ) {
        self.inner.repairs.set_versions(cluster, folder);
    }

    /// Tells the node its cluster's version, once. Until then it behaves as the oldest release does.
    pub fn set_version(&self, version: Arc<meridian_types::ClusterVersion>) {
        self.inner.peers.set_version(version.clone());
        self.inner.peers.link_health().set_version(version.clone());
        self.inner.disk.health().set_version(version);
    }

    /// How the direct paths to other nodes are doing.
    pub fn links_status(&self) -> meridian_rpc::probes::LinksStatus {
        self.inner.peers.link_health().status()
    }

    /// How the disk is doing. It waits neither for the disk nor for a replica.
    pub fn disk_health(&self) -> crate::DiskHealth {
        self.inner.disk.look(self.inner.clock.mono())
    }

    /// True once another node has shown that this one went back in time: it forgot what it had promised, and neither
    /// votes nor leads any more. Its folder says so at the next start ([`crate::verify_log`]).
    pub fn went_back(&self) -> bool {
        self.inner.peers.went_back()
    }

    /// Gives it a bug for the simulation to find. Once, at its start.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, bug: crate::Planted) {
        assert!(self.inner.planted.set(bug).is_ok(), "one bug at a time");
        if let crate::Planted::Shard(bug) = bug {
            for cell in self.inner.replicas.cells().all() {
                cell.core.lock().replica.plant(bug);
            }
        }
    }

    /// True while the disk is full and writes wait for room.
    pub fn is_out_of_space(&self) -> bool {
        self.inner.disk.rooms().is_waited_for()
    }

    /// From now on copies for new replicas are sent with at most so many bytes a second. At first there is no limit.
    pub fn limit_copies(&self, rate: u64) {
        self.inner.snapshots.limit_rate(rate);
    }

    /// From now on logs are archived for a node until it has been away for this time.
    pub fn archive_logs_for(&self, time: Duration) {
        self.inner.upkeep.archive_for(time);
    }

    /// Lets the page cache take so many percent of the memory. Until the first call it keeps nothing.
    pub fn keep_pages(&self, percent: usize) {
        if let Some(pages) = self.inner.disk.pages() {
            pages.resize(self.inner.options.memory_bytes / 100 * percent);
        }
    }

    /// The number of surveys of deleted rows that have begun; `None` if none is running or due.
    pub fn survey_round(&self) -> Option<u64> {
        self.inner.disk.tombstones().round()
    }

    /// True if [`Node::vacuum`] may find work.
    pub fn wants_vacuum(&self) -> bool {
        self.inner.upkeep.wants_vacuum(&self.inner)
    }

    /// Starts to delete the expired versions below the horizons of this node's replicas.
    pub fn vacuum(&self, fills: crate::FillBound) {
        self.inner.upkeep.vacuum(&self.inner, fills);
    }

    /// Drops pages of so many bytes, for a process that is short of memory. The limit holds until the next [`Node::keep_pages`].
    pub fn shed_pages(&self, bytes: usize) {
        if let Some(pages) = self.inner.disk.pages() {
            pages.resize(pages.bytes().saturating_sub(bytes));
        }
    }

    /// The bytes that pages take.
    pub fn page_bytes(&self) -> usize {
        self.inner.disk.pages().map_or(0, meridian_storage::PageCache::bytes)
    }

    /// The bytes that cached rows take, roughly.
    pub fn row_cache_bytes(&self) -> usize {
        self.inner.disk.row_cache_bytes()
    }

    /// The bytes of the log entries that the replicas keep in memory.
    pub fn log_memory_bytes(&self) -> usize {
        self.inner
            .replicas
            .cells()
            .in_any_order()
            .iter()
            .map(|cell| cell.core.lock().replica.log_bytes())
            .sum()
    }

    /// The disk, as it was a moment ago.
    pub fn space(&self) -> Space {
        self.inner.disk.rooms().space()
    }

    /// The descriptors of the replicas here, by group.
    pub fn descriptors(&self) -> Vec<ShardDescriptor> {
        self.inner
            .replicas
            .cells()
            .all()
            .iter()
            .map(|cell| cell.core.lock().replica.descriptor().clone())
            .collect()
    }

    /// The replica here whose shard holds `key`, with its group's leader as far as is known.
    pub fn locate(&self, key: &Key) -> Option<(ShardDescriptor, Option<NodeId>)> {
        self.inner.replicas.cells().all().iter().find_map(|cell| {
            let core = cell.core.lock();
            let descriptor = core.replica.descriptor();
            let leader = || core.replica.status(self.inner.clock.now()).leader;
            descriptor.span.contains(key.as_bytes()).then(|| (descriptor.clone(), leader()))
        })
    }

    /// The state of all replicas, by group.
    pub fn status(&self) -> Vec<ReplicaStatus> {
        self.status_within(&Span::ALL)
    }

    /// The same of those that have keys in a span.
    pub fn status_within(&self, span: &Span) -> Vec<ReplicaStatus> {
        if span.is_empty() {
            return Vec::new();
        }
        let mut cells: Vec<Arc<Cell>> = self.inner.replicas.cells().in_any_order();
        cells.retain(|cell| cell.core.lock().replica.descriptor().span.overlaps(span));
        cells.sort_unstable_by_key(|cell| cell.group);
        cells.iter().map(|cell| self.status_of(cell)).collect()
    }

    /// The state of one replica.
    pub fn replica_status(&self, group: GroupId) -> Option<ReplicaStatus> {
        self.inner.replicas.cells().get(group).map(|cell| self.status_of(&cell))
    }

    fn status_of(&self, cell: &Cell) -> ReplicaStatus {
        let (now, bytes) = (self.inner.clock.now(), self.inner.upkeep.bytes_of(cell));
        let mut core = cell.core.lock();
        self.inner.replicas.take_over(&mut core, now);
        ReplicaStatus { bytes, work: core.work(), ..core.replica.status(now) }
    }

    /// The work of all leaders here, in microseconds a second.
    pub fn led_work(&self) -> u64 {
        self.inner.replicas.cells().leading().into_iter().map(|cell| cell.core.lock().heat.micros()).sum()
    }

    /// How many replicas rest here: as leaders (or about to), and under leaders elsewhere.
    pub fn resting_groups(&self) -> (usize, usize) {
        self.inner.replicas.resting_groups()
    }

    /// Locks at the leaders here, at most `limit`. Contested ones have priority.
    pub fn locks(&self, limit: usize) -> Vec<LockStatus> {
        let mut all = Vec::new();
        for cell in self.inner.replicas.cells().leading() {
            all.extend(cell.core.lock().replica.locks());
            if all.len() / 2 > limit {
                LockStatus::shorten(&mut all, limit);
            }
        }
        LockStatus::shorten(&mut all, limit);
        all
    }

    /// The edges of the waits-for graph at the leaders here.
    pub fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        self.inner
            .replicas
            .cells()
            .leading()
            .iter()
            .flat_map(|cell| cell.core.lock().replica.waits_for())
            .collect()
    }

    /// Groups that are led from here.
    pub fn led_groups(&self) -> Vec<GroupId> {
        self.inner.replicas.cells().led_groups()
    }

    /// Lets the leader of a group, while it is here, close timestamps ahead of its clock
    /// ([`meridian_shard::Replica::close_ahead`]).
    pub fn close_ahead(&self, group: GroupId, by: Duration) {
        let Some(cell) = self.inner.replicas.cells().get(group) else { return };
        let mut core = cell.core.lock();
        if core.replica.closes_ahead() == by {
            return;
        }
        if by > Duration::ZERO {
            self.inner.replicas.wake(&cell, &mut core, self.inner.clock.now());
        }
        core.replica.close_ahead(by);
        drop(core);
        self.inner.replicas.step(&self.inner, &cell, Input::Tick);
    }

    /// Shards of more than so many bytes that are led from here, with the keys that halve them. One that takes in a load is left
    /// whole, since the load would not outlive the split. Thousands of leaders are looked at in turns.
    pub fn oversized(&self, most: u64) -> Vec<(GroupId, Key)> {
        self.inner
            .replicas
            .cells()
            .leaders_in_turn(&self.inner.size_looks)
            .iter()
            .filter_map(|cell| Some((cell.group, self.inner.upkeep.split_point(cell, most)?)))
            .collect()
    }

    /// The size of a span in the files, and the keys at ascending offsets within it. It may block.
    pub fn cut(&self, span: &Span, offsets: &[u64]) -> (u64, Vec<Key>) {
        self.inner.upkeep.cut(span, offsets)
    }

    /// Makes the data engine durable and truncates logs now, instead of at the next interval.
    pub fn truncate_logs(&self) {
        self.inner.upkeep.truncate_logs(&self.inner, 1);
    }

    /// Stops every thread. Nothing is written to the engines after the return, and whoever waits for an answer is told
    /// that the node is unreachable. Safe to call twice.
    pub fn stop(&self) {
        if self.inner.stopped.swap(true, std::sync::atomic::Ordering::AcqRel) {
            return;
        }
        self.inner.peers.transport().shutdown();
        self.inner.clock.stop_keeping();
        self.inner.snapshots.stop();
        self.inner.replicas.stop();
        self.inner.peers.drop_calls();
        self.inner.turns.close();
        self.inner.driver.stop(&|| !self.inner.snapshots.is_installing());
        self.inner.turns.forget_unwritten();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
    }
}

impl ShardClient for Node {
    fn local_node(&self) -> NodeId {
        self.inner.node
    }

    fn call(&self, node: NodeId, group: GroupId, request: Request) -> Call {
        let me = self.inner.node;
        self.inner.counters.local_calls.add((node == me).into());
        Traces::call((me, node), group, request, |request| match node == me {
            true => Dispatch::new(&self.inner).call_local(group, request),
            false => self.inner.peers.call(node, group, request),
        })
    }

    fn call_all(&self, node: NodeId, parts: Vec<(GroupId, Request)>) -> Vec<Call> {
        let (me, peers) = (self.inner.node, &self.inner.peers);
        self.inner.counters.local_calls.add((node == me).into());
        let mut remote = Vec::with_capacity(if node == me { 0 } else { parts.len() });
        let mut lane = None;
        let mut open = |group, request| {
            if node == me {
                return Dispatch::new(&self.inner).call_local(group, request);
            }
            let lane = *lane.get_or_insert_with(|| peers.lane_to(node, &request));
            let (part, call) = peers.open_call(node, lane, group, request);
            remote.push(part);
            call
        };
        let traced =
            |(group, request)| Traces::call((me, node), group, request, |request| open(group, request));
        let calls = parts.into_iter().map(traced).collect();
        peers.send_calls(node, remote);
        calls
    }

    fn call_tied(&self, node: NodeId, request: Request, tie: meridian_rpc::Tie) -> Call {
        self.inner.peers.call_tied(node, request, tie)
    }

    fn draw(&self, holder: NodeId, message: &Bytes) -> Option<oneshot::Receiver<Bytes>> {
        self.inner.peers.draw(holder, message)
    }

    fn cancel_dropped(&self, node: NodeId, group: GroupId) {
        self.inner.cancel_dropped(node, group);
    }

    fn known_nodes(&self) -> Vec<NodeId> {
        self.inner.peers.regions().nodes()
    }

    fn region_of(&self, node: NodeId) -> Option<Arc<str>> {
        self.inner.peers.regions().of(node)
    }

    fn spans_regions(&self) -> bool {
        self.inner.peers.regions().are_several()
    }

    fn round_trip(&self, node: NodeId) -> Option<std::time::Duration> {
        self.inner.peers.round_trips().to(node).map(Into::into)
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.inner.peers.contacts().is_trusted(node) || self.inner.peers.transport().is_live(node)
    }

    fn is_lossy(&self, node: NodeId) -> bool {
        self.inner.peers.link_health().is_lossy(node)
    }

    fn sorted_files(
        &self,
        at: Timestamp,
        pairs: &Arc<SortedKeyValues>,
        some: Range<usize>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        Some(self.inner.upkeep.fill_files(&self.inner, at, pairs.clone(), some))
    }

    fn version_files(
        &self,
        versions: &Arc<Vec<KeyVersion>>,
        some: Range<usize>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        Some(self.inner.upkeep.version_files(&self.inner, versions.clone(), some))
    }

    fn hidden_files(&self, mark: Timestamp, writes: &Arc<Vec<Write>>) -> Option<mpsc::Receiver<SortedFile>> {
        Some(self.inner.upkeep.load_files(&self.inner, mark, writes.clone()))
    }
}
