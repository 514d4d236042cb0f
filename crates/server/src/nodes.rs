//! What the gateway asks single nodes, carried by the address book's clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_kv::{NodeAdmin, NodeLoad, NodeReport};
use meridian_kv_api::{
    ClockInfo, ClockSourceInfo, Cuts, EpsilonInfo, FragmentPage, FragmentRequest, KvError, NodeInfo,
    SessionStatus, Signal, Usage,
};
use meridian_member::health::{Seen, is_fit_to_lead, is_settling, is_well};
use meridian_rpc::admin::{AdminError, CatalogNews, NO_REPLICAS, NodeAddress, NodeStatus};
use meridian_shard::{LockStatus, ReplicaStatus};
use meridian_types::{NodeId, Span, TxnId};
use parking_lot::Mutex;

use crate::peer::Peer;
use crate::peers::{Peers, STATUS_TIMEOUT, await_status};
use crate::reports::Reported;

/// The gauge by which a node tells the placer how full it is.
pub(crate) const LOAD_GAUGE: &str = "load_percent";

/// [`NodeAdmin`] over the address book.
pub(crate) struct PeerNodes {
    peers: Arc<Peers>,
    reported: Mutex<BTreeMap<NodeId, Reported>>,
    /// A runtime that is no loop.
    runtime: tokio::runtime::Handle,
}

impl PeerNodes {
    pub(crate) fn new(peers: Arc<Peers>) -> Self {
        PeerNodes { peers, reported: Mutex::default(), runtime: tokio::runtime::Handle::current() }
    }

    /// Asks a node for its changes, and completes them.
    async fn load(&self, node: NodeId) -> Option<NodeLoad> {
        let (peer, mut known) =
            (self.peer(node).ok()?, self.reported.lock().remove(&node).unwrap_or_default());
        let mut status = answer_of(node, &peer, peer.node_report(known.number)).await?;
        if status.report.number != 0 {
            known.complete(&mut status);
            self.reported.lock().insert(node, known);
        }
        Some(NodeLoad {
            takes: !status.draining && is_well(&status),
            free: status.disk.free,
            total: status.disk.total,
            share: share_of(&status),
            replicas: status.replicas,
        })
    }

    fn peer(&self, node: NodeId) -> Result<Peer, KvError> {
        self.peers
            .peer(node)
            .ok_or_else(|| KvError::Unavailable { detail: format!("there is no node {node}") })
    }
}

fn share_of(status: &NodeStatus) -> Option<u64> {
    status.gauges.iter().find(|(name, _)| name == LOAD_GAUGE).map(|(_, share)| *share)
}

/// A status that comes in time, and not from another node at the same address.
async fn answer_of(
    node: NodeId,
    peer: &Peer,
    asked: impl Future<Output = Result<NodeStatus, AdminError>>,
) -> Option<NodeStatus> {
    await_status(node, STATUS_TIMEOUT, asked, peer.node_status(NO_REPLICAS)).await
}

fn unavailable(error: AdminError) -> KvError {
    KvError::Unavailable { detail: error.to_string() }
}

#[async_trait]
impl NodeAdmin for PeerNodes {
    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError> {
        let info = |seen: Seen| NodeInfo {
            node: seen.address.node,
            address: seen.address.address,
            sql_address: seen.address.sql_address,
            http_address: seen.address.http_address,
            region: seen.address.region,
            zone: seen.address.zone,
            is_live: seen.status.is_some(),
            version: seen.address.version,
        };
        Ok(self.peers.all_statuses(NO_REPLICAS).await.into_iter().map(info).collect())
    }

    async fn places(&self) -> Result<Vec<NodeReport>, KvError> {
        let place = |address: NodeAddress| NodeReport {
            node: address.node,
            region: address.region,
            zone: address.zone,
            // "machine:folder"
            machine: address.home.split(':').next().unwrap_or_default().to_owned(),
            load: None,
        };
        Ok(self.peers.addresses().into_iter().map(place).collect())
    }

    async fn answers(&self, node: NodeId) -> Result<bool, KvError> {
        let Ok(peer) = self.peer(node) else { return Ok(false) };
        Ok(answer_of(node, &peer, peer.node_status(NO_REPLICAS)).await.is_some())
    }

    async fn reports(&self) -> Result<Vec<NodeReport>, KvError> {
        let ask =
            |place: NodeReport| async move { NodeReport { load: self.load(place.node).await, ..place } };
        Ok(futures::future::join_all(self.places().await?.into_iter().map(ask)).await)
    }

    async fn replicas(&self, node: NodeId) -> Result<Vec<ReplicaStatus>, KvError> {
        self.replicas_within(node, Span::ALL).await
    }

    async fn replicas_within(&self, node: NodeId, span: Span) -> Result<Vec<ReplicaStatus>, KvError> {
        // A statement asks on its loop, where this node would not measure the sizes of its replicas.
        let peer = self.peer(node)?;
        let status = meridian_kv_api::trips::inherit(async move { peer.node_status(span).await });
        let status = self.runtime.spawn(status).await;
        let status = status.map_err(|error| KvError::Unavailable { detail: error.to_string() })?;
        Ok(status.map_err(unavailable)?.replicas)
    }

    async fn locks(&self, node: NodeId, limit: usize) -> Result<Vec<LockStatus>, KvError> {
        self.peer(node)?.locks(limit).await.map_err(unavailable)
    }

    async fn transactions(&self, node: NodeId, limit: usize) -> Result<Vec<(TxnId, u64)>, KvError> {
        let open = self.peer(node)?.transactions(limit).await.map_err(unavailable)?;
        Ok(open.into_iter().map(|t| (t.txn, t.buffered_bytes)).collect())
    }

    async fn sessions(&self, node: NodeId) -> Result<Vec<SessionStatus>, KvError> {
        self.peer(node)?.sessions().await.map_err(unavailable)
    }

    async fn waits_for(&self, node: NodeId) -> Result<Vec<(TxnId, TxnId)>, KvError> {
        self.peer(node)?.waits_for().await.map_err(unavailable)
    }

    async fn statements(&self, node: NodeId) -> Result<bytes::Bytes, KvError> {
        self.peer(node)?.statements().await.map_err(unavailable)
    }

    async fn cut(&self, node: NodeId, span: Span, offsets: Vec<u64>) -> Result<Cuts, KvError> {
        self.peer(node)?.cut(span, offsets).await.map_err(unavailable)
    }

    async fn usage(&self, node: NodeId) -> Result<Vec<Usage>, KvError> {
        self.peer(node)?.usage().await.map_err(unavailable)
    }

    async fn run_fragment(&self, node: NodeId, request: FragmentRequest) -> Result<FragmentPage, KvError> {
        self.peer(node)?.run_fragment(request).await.map_err(unavailable)
    }

    async fn signal_session(&self, node: NodeId, session: u64, signal: Signal) -> Result<bool, KvError> {
        self.peer(node)?.signal_session(session, signal).await.map_err(unavailable)
    }

    async fn clock(&self, node: NodeId) -> Result<ClockInfo, KvError> {
        let clock = self.peer(node)?.node_status(NO_REPLICAS).await.map_err(unavailable)?.clock;
        let source = |s: meridian_rpc::admin::ClockSourceStatus| ClockSourceInfo {
            master: s.master,
            low_ns: s.low_ns,
            high_ns: s.high_ns,
            accepted: s.accepted,
            reason: s.reason,
            round_trip_ns: s.round_trip_ns,
            uncertainty_ns: s.uncertainty_ns,
            age_ns: s.age_ns,
            failures: s.failures,
        };
        Ok(ClockInfo {
            node,
            interval: clock.interval.map(|(e, l)| (e, l, (l - e).half_up().as_nanos())),
            unsure: clock.unsure,
            parts: clock.parts.map(|p| EpsilonInfo {
                masters_ns: p.masters_ns,
                network_ns: p.network_ns,
                drift_ns: p.drift_ns,
            }),
            drift_faults: clock.drift_faults,
            detects_migrations: clock.detects_migrations,
            sources: clock.sources.into_iter().map(source).collect(),
        })
    }

    async fn data_keys(&self, node: NodeId) -> Result<Vec<meridian_kv_api::DataKeyInfo>, KvError> {
        self.peer(node)?.data_keys().await.map_err(unavailable)
    }

    async fn survey_round(&self, node: NodeId) -> Option<u64> {
        let peer = self.peer(node).ok()?;
        answer_of(node, &peer, peer.node_status(NO_REPLICAS)).await?.survey_round
    }

    async fn may_lead(&self, node: NodeId) -> Result<bool, KvError> {
        let status = self.peer(node)?.node_status(NO_REPLICAS).await.map_err(unavailable)?;
        Ok(is_fit_to_lead(&status))
    }

    async fn load_share(&self, node: NodeId) -> Option<u64> {
        let peer = self.peer(node).ok()?;
        share_of(&answer_of(node, &peer, peer.node_status(NO_REPLICAS)).await?)
    }

    async fn is_settling(&self, node: NodeId) -> bool {
        let Ok(peer) = self.peer(node) else { return false };
        peer.node_status(NO_REPLICAS).await.is_ok_and(|status| is_settling(&status))
    }

    async fn publish_catalog(&self, node: NodeId, news: CatalogNews) -> Result<(), KvError> {
        self.peer(node)?.publish_catalog(news).await.map_err(unavailable)
    }
}
