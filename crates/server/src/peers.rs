//! The nodes of the cluster, as this one can ask them.

use meridian_kv_api::{FragmentPage, FragmentRequest};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use chrono::{DateTime, Utc};
use meridian_member::health::Seen;
use meridian_rpc::admin::{
    AdminError, AdminHandler, CatalogNews, NodeAddress, NodeStatus, SessionStatus, Signal, Usage,
};
use meridian_rpc::{AdminClient, PeerEndpoint, Security};
use meridian_types::{NodeId, Span, TxnId};
use parking_lot::RwLock;

/// A status page waits this long for a node that does not answer.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer than a schema lease: publishing waits for transactions on older versions to end.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);

/// How another node is asked.
#[derive(Clone)]
pub(crate) enum Peer {
    /// It lives in this process (the demo, or this node itself).
    Local(Weak<dyn AdminHandler>),
    /// Over gRPC.
    Remote(AdminClient),
}

/// The address book with a way to ask each node.
pub(crate) struct Peers {
    me: OnceLock<NodeId>,
    security: Security,
    endpoint: Arc<PeerEndpoint>,
    nodes: RwLock<BTreeMap<NodeId, (NodeAddress, Peer)>>,
}

impl Peers {
    /// An empty book, of nodes that are asked so.
    pub(crate) fn new(security: Security) -> Arc<Peers> {
        Arc::new(Peers { me: OnceLock::new(), security, endpoint: Arc::default(), nodes: RwLock::default() })
    }

    /// The place of this node's transport, whose detours the clients of the book follow.
    pub(crate) fn endpoint(&self) -> Arc<PeerEndpoint> {
        self.endpoint.clone()
    }

    fn member_client(&self, member: &NodeAddress) -> Result<AdminClient, AdminError> {
        AdminClient::of_peer(member, self.endpoint(), &self.security, PUBLISH_TIMEOUT)
    }

    /// When this node's certificate ends, if it has one.
    pub(crate) fn certificate_ends(&self) -> Option<DateTime<Utc>> {
        self.security.valid_until()
    }

    /// A client of the node at `address`, member or not.
    pub(crate) fn client(&self, address: &str, timeout: Duration) -> Result<AdminClient, AdminError> {
        AdminClient::new(address, &self.security, timeout)
    }

    /// Tells which of the nodes is this one.
    pub(crate) fn set_me(&self, me: NodeId) {
        // Set twice only with the same id: a folder's identity never changes.
        let _known = self.me.set(me);
    }

    /// Adds a node or corrects its address. An address that can't be dialled is left out.
    ///
    /// Nodes are known by their ids, and an address may have belonged to another node before: machines are given
    /// addresses of those that are switched off. So two nodes may stand in the book with one address. Whoever is
    /// dialled says who it is.
    pub(crate) fn put(&self, address: NodeAddress, local: Option<Weak<dyn AdminHandler>>) {
        let node = address.node;
        if let Some((known, at)) = self.nodes.read().get(&node) {
            let knows_itself = matches!(at, Peer::Local(_)) && local.is_none();
            if *known == address || knows_itself || known.starts > address.starts {
                return;
            }
        }
        let peer = match local {
            Some(handler) => Peer::Local(handler),
            None => match self.member_client(&address) {
                Ok(client) => Peer::Remote(client),
                Err(error) => {
                    tracing::warn!(%node, %error, "node has an address that can't be used");
                    return;
                }
            },
        };
        self.nodes.write().insert(node, (address, peer));
    }

    /// Makes the clients of other nodes anew: they keep the certificates that they were made with.
    pub(crate) fn renew_clients(&self) {
        for (address, peer) in self.nodes.write().values_mut() {
            if matches!(peer, Peer::Remote(_))
                && let Ok(client) = self.member_client(address)
            {
                *peer = Peer::Remote(client);
            }
        }
    }

    /// Sends the calls for a node of this process to another handler. The demo cuts a node off with one that is gone.
    pub(crate) fn redirect(&self, node: NodeId, handler: Weak<dyn AdminHandler>) {
        if let Some((_, peer)) = self.nodes.write().get_mut(&node) {
            *peer = Peer::Local(handler);
        }
    }

    /// Takes a node out of the book.
    pub(crate) fn remove(&self, node: NodeId) {
        self.nodes.write().remove(&node);
    }

    /// The address book.
    pub(crate) fn addresses(&self) -> Vec<NodeAddress> {
        self.nodes.read().values().map(|(address, _)| address.clone()).collect()
    }

    /// Whether a node of this cluster has the address.
    pub(crate) fn has_address(&self, address: &str) -> bool {
        self.nodes.read().values().any(|(node, _)| node.address == address)
    }

    /// How to ask `node`.
    pub(crate) fn peer(&self, node: NodeId) -> Option<Peer> {
        self.nodes.read().get(&node).map(|(_, peer)| peer.clone())
    }

    /// This node's own status.
    pub(crate) async fn local_status(&self) -> Result<NodeStatus, AdminError> {
        let me = self.me.get().ok_or(AdminError::NotInitialised)?;
        let peer = self.peer(*me).ok_or(AdminError::NotInitialised)?;
        peer.node_status(Span::ALL).await
    }

    /// What every node says of itself, asked at the same time.
    pub(crate) async fn all_statuses(&self, within: Span) -> Vec<Seen> {
        futures::future::join_all(self.statuses(within)).await
    }

    /// The questions of [`Peers::all_statuses`].
    pub(crate) fn statuses(
        &self,
        within: Span,
    ) -> impl Iterator<Item = impl Future<Output = Seen> + use<>> + use<> {
        let nodes: Vec<(NodeAddress, Peer)> = self.nodes.read().values().cloned().collect();
        nodes.into_iter().zip(std::iter::repeat(within)).map(|((address, peer), within)| async move {
            let status = tokio::time::timeout(STATUS_TIMEOUT, peer.node_status(within)).await;
            // Another node may answer at the address.
            let is_it = |status: &NodeStatus| status.node.node == address.node;
            Seen { status: status.ok().and_then(Result::ok).filter(is_it), address }
        })
    }
}

fn gone() -> AdminError {
    AdminError::Failed { detail: "node does not answer".into() }
}

impl Peer {
    pub(crate) async fn node_status(&self, within: Span) -> Result<NodeStatus, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.node_status(within).await,
            Peer::Remote(client) => client.node_status(within).await,
        }
    }

    pub(crate) async fn node_report(&self, known: u64) -> Result<NodeStatus, AdminError> {
        match self {
            // Nothing is sent, so nothing is saved by leaving replicas out.
            Peer::Local(_) => self.node_status(Span::ALL).await,
            Peer::Remote(client) => client.node_report(known).await,
        }
    }

    pub(crate) async fn locks(&self, limit: usize) -> Result<Vec<meridian_shard::LockStatus>, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.locks(limit).await,
            Peer::Remote(client) => client.locks(limit).await,
        }
    }

    pub(crate) async fn transactions(
        &self,
        limit: usize,
    ) -> Result<Vec<meridian_rpc::admin::TransactionStatus>, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.transactions(limit).await,
            Peer::Remote(client) => client.transactions(limit).await,
        }
    }

    pub(crate) async fn cancel(&self, pid: i32, secret: i32) -> Result<(), AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.cancel(pid, secret).await,
            Peer::Remote(client) => client.cancel(pid, secret).await,
        }
    }

    pub(crate) async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.sessions().await,
            Peer::Remote(client) => client.sessions().await,
        }
    }

    pub(crate) async fn waits_for(&self) -> Result<Vec<(TxnId, TxnId)>, AdminError> {
        match self {
            Peer::Local(handler) => Ok(handler.upgrade().ok_or_else(gone)?.waits_for()),
            Peer::Remote(client) => client.waits_for().await,
        }
    }

    pub(crate) async fn statements(&self) -> Result<bytes::Bytes, AdminError> {
        match self {
            Peer::Local(handler) => Ok(handler.upgrade().ok_or_else(gone)?.statements()),
            Peer::Remote(client) => client.statements().await,
        }
    }

    pub(crate) async fn usage(&self) -> Result<Vec<Usage>, AdminError> {
        match self {
            Peer::Local(handler) => Ok(handler.upgrade().ok_or_else(gone)?.usage()),
            Peer::Remote(client) => client.usage().await,
        }
    }

    pub(crate) async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.run_fragment(request).await,
            Peer::Remote(client) => client.run_fragment(request).await,
        }
    }

    pub(crate) async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.signal_session(session, signal).await,
            Peer::Remote(client) => client.signal_session(session, signal).await,
        }
    }

    pub(crate) async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        match self {
            Peer::Local(handler) => handler.upgrade().ok_or_else(gone)?.publish_catalog(news).await,
            Peer::Remote(client) => client.publish_catalog(news).await,
        }
    }
}
