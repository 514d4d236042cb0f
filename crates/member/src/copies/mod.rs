//! This node as a copy of databases with available tables (docs/decisions/0091).
//!
//! ```text
//!   catalog, nodes --choice--> SystemKey::Copies --watch--> the placer, horizons
//!                                                    +----> the record in the folder <--bases-- local replicas
//! ```
//! Invariant: no base is handed out before the record in the folder has it (A-5).

mod bases;
mod choice;
mod logs;
mod reads;
mod record;
mod replicas;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::CatalogCache;
use meridian_keys::{local, system_span};
use meridian_kv::Gateway;
use meridian_kv_api::{
    CopyHost, CopyPeer, CopySet, CopyTime, KvError, KvTxn, LogChange, LogRecord, LogWritten,
};
use meridian_node::{CopyStore, Node, machine_time};
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::{CopyMessage, ShardClient};
use meridian_session::ClusterSettings;
use meridian_storage::{Family, StorageError, WriteBatch};
use meridian_types::{Duration, NodeId, SeededRng, Timestamp, TtInterval};
use parking_lot::Mutex;

use self::bases::{Layouts, Pins};
use self::logs::Questions;
use self::reads::BaseTxn;
use self::record::Record;
pub(crate) use choice::{choose, pause_key, watch};
pub use logs::describe_logs;

/// The leaders count as out of reach once the news of the system shard is this old.
const SILENCE: Duration = Duration::from_secs(2);
/// How often the estimate of the time is tied to a sure clock.
const NOTE_TIME_EVERY: Duration = Duration::from_secs(1);
/// A restart forgets at most this much of the running time.
const RECORD_TIME_EVERY: Duration = Duration::from_secs(10);
/// Bounds commit wait under a clock that is about to become unsure.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The implementation of [`CopyHost`] over a node's replicas.
pub struct Copies {
    node: Arc<Node>,
    store: CopyStore,
    gateway: Gateway,
    catalog: Arc<CatalogCache>,
    settings: Arc<ClusterSettings>,
    /// As it is in the folder.
    record: Mutex<Record>,
    /// Held while the record changes.
    recording: tokio::sync::Mutex<()>,
    layouts: Mutex<Layouts>,
    pins: Mutex<Pins>,
    questions: Questions,
    regions: Mutex<BTreeMap<NodeId, String>>,
    /// A time that had passed at a reading of the oscillator, and that reading.
    anchor: Mutex<(Timestamp, Timestamp)>,
    /// The timestamp at which the lists of copies were last read.
    watched: Mutex<Timestamp>,
    rng: Mutex<SeededRng>,
    /// The machine's time means nothing in a simulation.
    is_simulated: bool,
}

fn unavailable(detail: impl ToString) -> KvError {
    KvError::Unavailable { detail: detail.to_string() }
}

impl Copies {
    pub(crate) fn open(
        node: Arc<Node>,
        gateway: &Gateway,
        catalog: Arc<CatalogCache>,
        settings: Arc<ClusterSettings>,
        seed: u64,
        is_simulated: bool,
    ) -> Result<Arc<Copies>, StorageError> {
        let store = node.copy_store();
        let malformed = || StorageError::Corruption { detail: "malformed record of bases".into() };
        let record = store.recorded_bases()?.map(|bytes| Record::decode(&bytes).ok_or_else(malformed));
        let record = record.transpose()?.unwrap_or_default();
        let copies = Arc::new(Copies {
            anchor: Mutex::new((record.time, node.clock().mono())),
            node,
            store,
            gateway: gateway.ungated(),
            catalog,
            settings,
            record: Mutex::new(record),
            recording: Default::default(),
            layouts: Mutex::default(),
            pins: Mutex::default(),
            questions: Questions::default(),
            regions: Mutex::default(),
            watched: Mutex::default(),
            rng: Mutex::new(SeededRng::new(seed)),
            is_simulated,
        });
        let host: Arc<dyn CopyHost> = copies.clone();
        gateway.set_copy_host(Arc::downgrade(&host));
        Ok(copies)
    }

    pub(crate) fn set_known(&self, known: &[NodeAddress]) {
        let others = known.iter().filter(|other| other.node != self.node());
        *self.regions.lock() = others.map(|other| (other.node, other.region.clone())).collect();
    }

    fn set_of(&self, database: u64) -> Option<CopySet> {
        self.record.lock().sets.iter().find(|set| set.database == database).cloned()
    }

    /// The newest base of any database. A node that has one can start from its folder alone.
    pub(crate) fn newest_base(&self) -> Option<Timestamp> {
        self.record.lock().sets.iter().filter_map(|set| set.base).max()
    }

    /// Changes the record, first in the folder and then in memory.
    async fn change(&self, change: impl FnOnce(&mut Vec<CopySet>)) -> Result<(), KvError> {
        let _alone = self.recording.lock().await;
        let known = self.record.lock().clone();
        let mut next = Record { time: self.passed(), ..known.clone() };
        change(&mut next.sets);
        let is_due = self.newest_base().is_some() && next.time >= known.time + RECORD_TIME_EVERY;
        if is_due || next.sets != known.sets {
            self.store.record_bases(next.encode()).await.map_err(|error| match error {
                StorageError::NoSpace { .. } => KvError::DiskFull,
                other => unavailable(other),
            })?;
            *self.record.lock() = next;
        }
        Ok(())
    }

    /// The last sure `earliest`, plus the running time since.
    fn passed(&self) -> Timestamp {
        let now = self.node.clock().now();
        let mut anchor = self.anchor.lock();
        if let Some(tt) = now.tt {
            *anchor = (tt.earliest(), now.mono);
        }
        anchor.0 + now.mono.since(anchor.1)
    }

    /// Records the running time, so that a base ages although the node restarts without a clock.
    pub(crate) async fn keep_time(self: Arc<Self>) {
        loop {
            tokio::time::sleep(NOTE_TIME_EVERY.into()).await;
            if let Err(error) = self.change(|_| {}).await {
                tracing::debug!(%error, "the running time is not recorded");
            }
        }
    }

    /// Answers other nodes for as long as this one runs.
    pub(crate) async fn answer(self: Arc<Self>) {
        loop {
            let (from, message) = self.store.next_message().await;
            let answer = match message {
                CopyMessage::AskBase { database } => self.describe_base(database).await,
                CopyMessage::AskLog { id, after, erase } => {
                    self.own_page(&after, erase).await.ok().map(|records| CopyMessage::Log { id, records })
                }
                CopyMessage::Base { base, slots } => {
                    self.store.learn(from, base, &slots);
                    None
                }
                CopyMessage::Log { id, records } => {
                    self.questions.answer(id, records);
                    None
                }
                CopyMessage::Gossip(_) => None,
            };
            if let Some(answer) = answer {
                self.store.send(from, answer);
            }
        }
    }

    /// Why this node does not serve available transactions in the database of this name, or `None`.
    pub fn obstacle<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            for CopySet { database, base, .. } in self.databases() {
                let Some(base) = base else { continue };
                let layout = match self.layout_at(base).await {
                    Ok((layout, _)) => layout,
                    Err(error) => return Some(error.to_string()),
                };
                if layout.get(&database).is_some_and(|tables| tables.database == name) {
                    let is_old = self.time().aging.since(base) > self.settings.available_max_age();
                    return is_old
                        .then(|| "the base of this copy is older than available.max_age".to_owned());
                }
            }
            Some("this node is no copy of that database".to_owned())
        })
    }
}

#[async_trait]
impl CopyHost for Copies {
    fn node(&self) -> NodeId {
        self.node.local_node()
    }

    fn token(&self) -> u64 {
        // A machine that was set back to a snapshot has the same generator again, and another time.
        self.rng.lock().next_u64() ^ self.node.clock().mono().as_nanos()
    }

    fn databases(&self) -> Vec<CopySet> {
        if self.is_demoted() { Vec::new() } else { self.record.lock().sets.clone() }
    }

    async fn advance(&self, database: u64) -> Result<Option<Timestamp>, KvError> {
        let is_here = |set: &CopySet| set.database == database && set.nodes.contains(&self.node());
        let Some(set) = self.databases().into_iter().find(is_here) else { return Ok(None) };
        if let Some(base) = self.find_base(&set).await? {
            let recorded = self.change(|sets| {
                for set in sets.iter_mut().filter(|set| is_here(set)) {
                    set.base = set.base.max(Some(base));
                }
            });
            match recorded.await {
                // The old base still serves reads.
                Err(KvError::DiskFull) => {}
                recorded => recorded?,
            }
        }
        Ok(self.set_of(database).and_then(|set| set.base))
    }

    fn read_at(&self, base: Timestamp) -> Arc<dyn KvTxn> {
        Arc::new(BaseTxn { store: self.store.clone(), base })
    }

    fn learn_from(&self, database: u64, peer: NodeId) {
        self.store.send(peer, CopyMessage::AskBase { database });
    }

    fn reaches_leaders(&self) -> bool {
        let Some(now) = self.node.clock().now().tt else { return false };
        let is_recent = |at: Timestamp| at + SILENCE > now.earliest();
        let watched = *self.watched.lock();
        let is_unused = self.record.lock().sets.is_empty();
        // Lists are read only once the node has joined, which strict transactions need too.
        is_unused
            || is_recent(watched)
            || (watched > Timestamp::ZERO
                && self.store.complete_through(&[system_span()]).is_some_and(is_recent))
    }

    fn time(&self) -> CopyTime {
        let sure = self.node.clock().now().tt;
        let stamp = sure.map_or_else(|| self.passed(), |tt| tt.latest());
        let aging = if sure.is_some() || self.is_simulated { stamp } else { stamp.max(machine_time()) };
        CopyTime { sure, stamp, aging }
    }

    async fn wait_out(&self, stamp: Timestamp) {
        // A stamp that follows one from before a time shift cannot be waited out.
        let is_near = |now: &TtInterval| now.earliest() < stamp && stamp <= now.latest() + COMMIT_WAIT_MAX;
        while let Some(now) = self.node.clock().now().tt.filter(is_near) {
            meridian_loops::sleep(COMMIT_WAIT_MAX.min(stamp.next().since(now.earliest())).into()).await;
        }
    }

    fn write_log(&self, database: u64, changes: Vec<LogChange>) -> LogWritten {
        let mut batch = WriteBatch::new();
        for LogChange { key, value } in changes {
            match value {
                Some(value) => batch.put(Family::Node, local::tentative(database, &key), value),
                None => batch.delete(Family::Node, local::tentative(database, &key)),
            }
        }
        let written = self.store.write_log(batch);
        Box::pin(async move { written.await.map_err(|_| unavailable("the log can't be written")) })
    }

    fn load_logs(&self) -> Result<Vec<LogRecord>, KvError> {
        self.store.read_log(&[], usize::MAX).map_err(unavailable)?.into_iter().map(logs::record_of).collect()
    }

    fn peers(&self) -> Vec<CopyPeer> {
        let round_trips: BTreeMap<NodeId, Duration> = self.node.round_trips().into_iter().collect();
        let peer = |(node, region): (&NodeId, &String)| CopyPeer {
            node: *node,
            region: region.clone(),
            is_live: self.node.is_live(*node),
            round_trip: round_trips.get(node).copied(),
        };
        self.regions.lock().iter().map(peer).collect()
    }

    fn send(&self, to: NodeId, gossip: Bytes) {
        self.store.send(to, CopyMessage::Gossip(gossip));
    }

    async fn receive(&self) -> (NodeId, Bytes) {
        loop {
            if let (from, CopyMessage::Gossip(gossip)) = self.store.next_gossip().await {
                return (from, gossip);
            }
        }
    }
}
