//! The tasks that fill a node's archive and store it. They are apart, so that neither a silent node nor a hanging disk
//! stops the sampling.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use meridian_node::Node;
use meridian_rpc::admin::{AdminHandler, NO_REPLICAS, NodeAddress};
use meridian_session::SessionFactory;
use meridian_storage::{Durability, Engine, Room, StorageError};
use meridian_storage_rocksdb::RocksEngine;
use meridian_types::NodeId;
use prost::Message;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::archive::{Archive, Saved};
use super::sample::{Reading, Sample};
use super::{Heard, History, PERIOD_MS, Question, ask};
use crate::peers::Peers;

/// So many other nodes of its region keep a copy of a node's samples.
const KEEPERS: usize = 2;
/// A keeper asks this long after a period's end, when the other node has taken its sample.
const COPY_AFTER: Duration = Duration::from_secs(1);

/// Records a node's history. It keeps no part of the node alive.
pub(crate) struct Recorder {
    pub(crate) history: Arc<History>,
    pub(crate) admin: Weak<dyn AdminHandler>,
    pub(crate) node: Weak<Node>,
    pub(crate) log: Weak<RocksEngine>,
    /// Counts the starts on the folder. It is the high half of a sample's number, so numbers rise across restarts.
    pub(crate) incarnation: u64,
    pub(crate) sessions: Arc<OnceLock<SessionFactory>>,
    pub(crate) peers: Arc<Peers>,
}

impl Recorder {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (log, me) = (self.log.clone(), self.history.me);
        let loaded = spawn_blocking(move || log.upgrade().map(|log| Archive::load(me, &*log))).await;
        let mut saved = Saved::new();
        match loaded {
            Ok(Some(Ok((archive, found)))) => {
                *self.history.archive.lock() = archive;
                saved = found;
            }
            Ok(Some(Err(error))) => {
                tracing::warn!(%error, "the history of the console's charts can't be read")
            }
            _ => return,
        }
        let (sampled, changed) = (Notify::new(), Notify::new());
        futures::join!(
            self.sample(&sampled, &changed),
            self.copy(&sampled, &changed),
            self.save(&changed, saved)
        );
    }

    async fn read(&self) -> Option<Reading> {
        let admin = self.admin.upgrade()?;
        let status = admin.node_status(NO_REPLICAS).await.ok()?;
        // The nodes of a demo share one process.
        let share = |of_process: u64| of_process / crate::open_files::nodes().max(1) as u64;
        let sessions = self.sessions.get();
        Some(Reading {
            status,
            cpu_millis: share(cpu_millis().unwrap_or_default()),
            memory: share(crate::memory::resident().unwrap_or_default() as u64),
            memory_limit: share(crate::memory::of_process() as u64),
            active_sessions: sessions.map_or(0, |sessions| sessions.services().active_sessions()) as u64,
            leaders: self.node.upgrade()?.led_groups().len() as u64,
            latencies: sessions.map(|sessions| sessions.services().latency_buckets()).unwrap_or_default(),
        })
    }

    /// Takes a sample at the end of each period.
    async fn sample(&self, sampled: &Notify, changed: &Notify) {
        let Some(mut before) = self.read().await else { return };
        let (mut taken, mut time) = (Instant::now(), super::now_ms(self.node.upgrade().as_deref()));
        for number in (self.incarnation << 32) + 1..u64::MAX {
            tokio::time::sleep(Duration::from_millis(wait_after(time))).await;
            let Some(now) = self.read().await else { return };
            let span = taken.elapsed().as_millis() as u64;
            taken = Instant::now();
            // A node that is unsure of the time counts on from the last that it knew.
            time = self.node.upgrade().and_then(|node| super::sure_ms(&node)).unwrap_or(time + span);
            let sample = Sample::between(&before, &now, time, span).encode_to_vec();
            self.history.archive.lock().add(self.history.me, number, &sample);
            before = now;
            sampled.notify_one();
            changed.notify_one();
        }
    }

    /// Fetches the new samples of the nodes that this one keeps.
    async fn copy(&self, sampled: &Notify, changed: &Notify) {
        loop {
            sampled.notified().await;
            tokio::time::sleep(COPY_AFTER).await;
            for node in kept_by(self.history.me, &self.peers.addresses()) {
                let after = self.history.archive.lock().last(node).unwrap_or_default();
                let question = Question { of: node.get(), after, window: None };
                if let Heard::Answer(answer) = ask(&self.peers, node, question).await {
                    let mut archive = self.history.archive.lock();
                    answer.samples.iter().for_each(|(number, sample)| archive.add(node, *number, sample));
                }
            }
            changed.notify_one();
        }
    }

    /// Writes the archive's changes. On a disk that is short of room they wait in memory.
    async fn save(&self, changed: &Notify, mut saved: Saved) {
        let mut has_failed = false;
        loop {
            changed.notified().await;
            let (batch, kept) = self.history.archive.lock().changes(&saved);
            if batch.is_empty() {
                continue;
            }
            let log = self.log.clone();
            let write = move || -> Result<bool, StorageError> {
                match log.upgrade() {
                    // Synced like all writes of this engine, whose check at a start relies on that.
                    Some(log) if log.space().room == Room::Ample => {
                        log.write(batch, Durability::Synced).map(|()| true)
                    }
                    _ => Ok(false),
                }
            };
            match spawn_blocking(write).await {
                Ok(Ok(true)) => (saved, has_failed) = (kept, false),
                Ok(Err(error)) if !has_failed => {
                    tracing::warn!(%error, "the history of the console's charts was not stored");
                    has_failed = true;
                }
                _ => {}
            }
        }
    }
}

/// Milliseconds until the end of a period, so that all nodes sample together. Whatever the clock says, they are between
/// half a period and one and a half.
fn wait_after(time: u64) -> u64 {
    let rest = PERIOD_MS - time % PERIOD_MS;
    if rest < PERIOD_MS / 2 { rest + PERIOD_MS } else { rest }
}

/// The nodes that `me` keeps copies of: those before it in the ring of its region.
fn kept_by(me: NodeId, nodes: &[NodeAddress]) -> Vec<NodeId> {
    let Some(own) = nodes.iter().find(|address| address.node == me) else { return Vec::new() };
    let neighbours = nodes.iter().filter(|address| address.region == own.region && address.node != me);
    let mut ring: Vec<NodeId> = neighbours.map(|address| address.node).collect();
    ring.sort_by_key(|node| me.get().wrapping_sub(node.get()));
    ring.truncate(KEEPERS);
    ring
}

/// The processor time of all threads of the process.
fn cpu_millis() -> Option<u64> {
    meridian_kernel::ProcessorTimes::read().map(|times| times.used.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_stay_in_their_region() {
        let address = |(node, region): (u32, &str)| NodeAddress {
            node: NodeId::new(node),
            region: region.to_owned(),
            ..NodeAddress::default()
        };
        let nodes =
            [(1, "eu"), (2, "us"), (3, "eu"), (4, "eu"), (5, "eu"), (6, "asia"), (7, "us")].map(address);
        let kept =
            |me: u32| kept_by(NodeId::new(me), &nodes).iter().map(|node| node.get()).collect::<Vec<_>>();
        assert_eq!([1, 3, 4, 5, 2].map(kept), [vec![5, 4], vec![1, 5], vec![3, 1], vec![4, 3], vec![7]]);
        assert!(kept(6).is_empty());
    }

    #[test]
    fn no_time_makes_samples_rare_or_frequent() {
        assert_eq!([0, 2, 5_000, 5_001, 9_999].map(wait_after), [10_000, 9_998, 5_000, 14_999, 10_001]);
    }
}
