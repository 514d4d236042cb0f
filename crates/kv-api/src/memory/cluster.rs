//! The cluster of one node that an in-memory store is.

use async_trait::async_trait;
use meridian_types::{Key, NodeId, Timestamp};

use crate::memory::{MemoryKv, NODE};
use crate::{
    ClockInfo, Cluster, EpsilonInfo, HotRange, KvError, LeaseInfo, LockInfo, MoveInfo, NodeInfo, ReadLock,
    ReplicaChange, SessionStatus, ShardInfo, Signal, TransactionInfo, txn_name,
};

/// Carries the messages of one of several gateways, which a test runs on one store.
#[async_trait]
pub trait MemoryPeers: std::fmt::Debug + Send + Sync {
    fn local_node(&self) -> NodeId;

    fn others(&self) -> Vec<NodeId>;

    /// See [`Cluster::call_session`]. `None` if the node does not answer.
    async fn call(&self, node: NodeId, message: bytes::Bytes) -> Option<bytes::Bytes>;

    /// See [`Cluster::other_sessions`].
    async fn sessions(&self) -> Vec<SessionStatus> {
        Vec::new()
    }
}

impl MemoryKv {
    /// The same store, as the gateway with these peers sees it.
    #[must_use]
    pub fn among(&self, peers: std::sync::Arc<dyn MemoryPeers>) -> MemoryKv {
        MemoryKv { peers: Some(peers), ..self.clone() }
    }
}

#[async_trait]
impl Cluster for MemoryKv {
    fn local_node(&self) -> NodeId {
        self.peers.as_ref().map_or(NODE, |peers| peers.local_node())
    }

    async fn live_peers(&self) -> Vec<NodeId> {
        self.peers.as_ref().map(|peers| peers.others()).unwrap_or_default()
    }

    async fn call_session(&self, node: NodeId, message: bytes::Bytes) -> Result<bytes::Bytes, KvError> {
        let silent = || KvError::Unavailable { detail: format!("node {node} does not answer") };
        self.peers.as_ref().ok_or_else(silent)?.call(node, message).await.ok_or_else(silent)
    }

    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError> {
        Ok(vec![NodeInfo {
            node: NODE,
            address: String::new(),
            sql_address: String::new(),
            http_address: String::new(),
            region: "local".into(),
            zone: "local".into(),
            is_live: true,
            version: env!("CARGO_PKG_VERSION").into(),
        }])
    }

    async fn shards(&self) -> Result<Vec<ShardInfo>, KvError> {
        let state = self.inner.lock();
        let starts: Vec<Key> = std::iter::once(Key::MIN).chain(state.splits.iter().cloned()).collect();
        let ends = starts.iter().skip(1).cloned().map(Some).chain(std::iter::once(None));
        let shards = starts.iter().cloned().zip(ends).zip(1..).map(|((start, end), group)| ShardInfo {
            group,
            start,
            end,
            generation: state.splits.len() as u64,
            replicas: vec![NODE],
            kinds: vec!["voter"],
            leader: Some(NODE),
            bytes: 0,
        });
        Ok(shards.collect())
    }

    async fn hot_ranges(&self) -> Result<Vec<HotRange>, KvError> {
        Ok(Vec::new())
    }

    async fn moves(&self) -> Result<Vec<MoveInfo>, KvError> {
        Ok(Vec::new())
    }

    async fn leases(&self) -> Result<Vec<LeaseInfo>, KvError> {
        let groups = self.shards().await?;
        let now = self.inner.lock().now();
        let lease = |group| LeaseInfo {
            group,
            leader: NODE,
            round: 1,
            lease_end: Timestamp::MAX,
            safe_time: now,
            committed: 0,
            applied: 0,
        };
        Ok(groups.iter().map(|shard| lease(shard.group)).collect())
    }

    async fn locks(&self) -> Result<Vec<LockInfo>, KvError> {
        let state = self.inner.lock();
        let all = state.open.iter().flat_map(|(id, open)| open.locks.iter().map(move |lock| (id, lock)));
        let info = all.map(|(id, (span, mode))| LockInfo {
            group: 1 + state.splits.range(..=span.start.clone()).count() as u64,
            member: span.member(),
            start: span.start,
            end: span.end,
            txn: txn_name(*id),
            mode: if mode >= ReadLock::NoKeyExclusive { "exclusive" } else { "shared" },
            keeps_key: matches!(mode, ReadLock::KeyShare | ReadLock::NoKeyExclusive),
            granted: true,
        });
        Ok(info.collect())
    }

    async fn transactions(&self) -> Result<Vec<TransactionInfo>, KvError> {
        let state = self.inner.lock();
        let info = state.open.iter().map(|(id, open)| TransactionInfo {
            txn: txn_name(*id),
            gateway: NODE,
            started: id.first_start,
            buffered_bytes: open.buffered_bytes,
        });
        Ok(info.collect())
    }

    async fn other_sessions(&self) -> Result<Vec<SessionStatus>, KvError> {
        let Some(peers) = &self.peers else { return Ok(Vec::new()) };
        Ok(peers.sessions().await)
    }

    async fn signal_session(&self, _node: NodeId, _session: u64, _signal: Signal) -> Result<bool, KvError> {
        Ok(false)
    }

    async fn clocks(&self) -> Result<Vec<ClockInfo>, KvError> {
        let now = self.inner.lock().now();
        Ok(vec![ClockInfo {
            node: NODE,
            interval: Some((now, now, 0)),
            unsure: String::new(),
            parts: Some(EpsilonInfo::default()),
            drift_faults: 0,
            detects_migrations: None,
            sources: Vec::new(),
        }])
    }

    async fn split_at(&self, key: Key) -> Result<(), KvError> {
        if key != Key::MIN {
            self.inner.lock().splits.insert(key);
        }
        Ok(())
    }

    async fn split_points(&self, span: meridian_types::Span) -> Result<Vec<Key>, KvError> {
        Ok(self.inner.lock().splits.iter().filter(|key| span.encloses(key.as_bytes())).cloned().collect())
    }

    async fn merge_at(&self, key: Key) -> Result<(), KvError> {
        self.inner.lock().splits.remove(&key);
        Ok(())
    }

    async fn scrubs(&self) -> Result<Vec<crate::ScrubInfo>, KvError> {
        Ok(Vec::new())
    }

    async fn scrub(&self, _group: Option<u64>) -> Result<bool, KvError> {
        // There is one copy of each row.
        Ok(true)
    }

    async fn transfer_leader(&self, group: u64, node: NodeId) -> Result<(), KvError> {
        if node == NODE {
            return Ok(());
        }
        Err(KvError::Refused { reason: format!("group {group} has no voter on node {node}") })
    }

    async fn move_replica(&self, group: u64, from: NodeId, to: NodeId) -> Result<(), KvError> {
        if from == NODE && to == NODE {
            return Ok(());
        }
        Err(KvError::Refused { reason: format!("group {group} lives on node {NODE} alone") })
    }

    async fn change_replica(&self, group: u64, node: NodeId, change: ReplicaChange) -> Result<(), KvError> {
        if node == NODE && change == ReplicaChange::Promote {
            return Ok(());
        }
        Err(KvError::Refused { reason: format!("group {group} lives on node {NODE} alone") })
    }

    async fn allocate_id(&self, counter: &str) -> Result<u64, KvError> {
        let mut state = self.inner.lock();
        let next = state.counters.entry(counter.to_owned()).or_default();
        *next += 1;
        Ok(*next)
    }

    async fn tell_fence(&self, _at: meridian_types::Timestamp) -> Result<(), KvError> {
        Ok(())
    }

    async fn publish_catalog(&self, _version: u64) -> Result<(), KvError> {
        drop(self.inner.publications.lock().await);
        Ok(())
    }
}
