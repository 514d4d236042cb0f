//! The nodes of the cluster, as this one can ask them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use meridian_member::health::Seen;
use meridian_rpc::admin::{AdminError, AdminHandler, NO_REPLICAS, NodeAddress, NodeStatus};
use meridian_rpc::{AdminClient, LatencyTable, PeerEndpoint, Security};
use meridian_types::{NodeId, Span};
use parking_lot::RwLock;
use tokio::time::{sleep, timeout};

use crate::peer::{Distance, Peer};

/// A status page waits this long for a node that does not answer.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The list of many thousand replicas may take this long, if their node answers shorter questions meanwhile.
pub(crate) const LONG_STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Longer than a schema lease: publishing waits for transactions on older versions to end.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);

/// The artificial latency of a demo.
pub(crate) struct Delays {
    pub(crate) table: LatencyTable,
    /// The region of each address, also of those at other sites.
    pub(crate) regions: BTreeMap<String, String>,
}

/// The address book with a way to ask each node.
pub(crate) struct Peers {
    me: OnceLock<NodeId>,
    security: Security,
    delays: OnceLock<Arc<Delays>>,
    endpoint: Arc<PeerEndpoint>,
    nodes: RwLock<BTreeMap<NodeId, (NodeAddress, Peer)>>,
}

impl Peers {
    /// An empty book, of nodes that are asked so.
    pub(crate) fn new(security: Security) -> Arc<Peers> {
        let (me, delays, endpoint, nodes) = Default::default();
        Arc::new(Peers { me, security, delays, endpoint, nodes })
    }

    /// Delays all calls from now on. Only the first call counts.
    pub(crate) fn set_delays(&self, delays: Arc<Delays>) {
        self.delays.get_or_init(|| delays);
    }

    /// The distance to the node at an address, which may belong to another site.
    pub(crate) fn distance_to(&self, address: &str) -> Distance {
        let region = self.delays.get().and_then(|delays| delays.regions.get(address));
        region.map(|region| self.distance(&self.nodes.read(), region)).unwrap_or_default()
    }

    fn distance(&self, nodes: &BTreeMap<NodeId, (NodeAddress, Peer)>, region: &str) -> Distance {
        let Some((me, _)) = self.me.get().and_then(|me| nodes.get(me)) else { return Distance::default() };
        Distance {
            abroad: (me.region != region).then(|| region.into()),
            delay: self.delays.get().map_or(Duration::ZERO, |delays| delays.table.get(&me.region, region)),
        }
    }

    /// The place of this node's transport, whose detours the clients of the book follow.
    pub(crate) fn endpoint(&self) -> Arc<PeerEndpoint> {
        self.endpoint.clone()
    }

    fn member_client(&self, member: &NodeAddress) -> Result<AdminClient, AdminError> {
        AdminClient::of_peer(member, self.endpoint(), &self.security, PUBLISH_TIMEOUT)
    }

    /// This node's certificates, as of their last reload.
    pub(crate) fn security(&self) -> &Security {
        &self.security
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
    /// addresses of those that are switched off. So two nodes may stand in the book with one address. Each call
    /// names its node, and any other refuses it.
    pub(crate) fn put(&self, address: NodeAddress, local: Option<Weak<dyn AdminHandler>>) {
        let node = address.node;
        if let Some((known, at)) = self.nodes.read().get(&node) {
            let knows_itself = at.client().is_none() && local.is_none();
            if *known == address || knows_itself {
                return;
            }
        }
        let peer = match local {
            Some(handler) => Peer::local(handler),
            None => match self.member_client(&address) {
                Ok(client) => Peer::remote(client),
                Err(error) => {
                    tracing::warn!(%node, %error, "node has an address that can't be used");
                    return;
                }
            },
        };
        self.nodes.write().insert(node, (address, peer));
    }

    /// Sends the calls for a node of this process to another handler. The demo cuts a node off with one that is gone.
    pub(crate) fn redirect(&self, node: NodeId, handler: Weak<dyn AdminHandler>) {
        if let Some((_, peer)) = self.nodes.write().get_mut(&node) {
            *peer = Peer::local(handler);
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

    /// One entry of the book.
    pub(crate) fn record(&self, node: NodeId) -> Option<NodeAddress> {
        self.nodes.read().get(&node).map(|(address, _)| address.clone())
    }

    /// The youngest node of this cluster that has the address.
    pub(crate) fn node_at(&self, address: &str) -> Option<NodeId> {
        self.nodes.read().values().rfind(|(node, _)| node.address == address).map(|(node, _)| node.node)
    }

    /// Whether a node of this cluster has the address.
    pub(crate) fn has_address(&self, address: &str) -> bool {
        self.node_at(address).is_some()
    }

    /// How to ask `node`.
    pub(crate) fn peer(&self, node: NodeId) -> Option<Peer> {
        let nodes = self.nodes.read();
        let (address, peer) = nodes.get(&node)?;
        let is_me = self.me.get() == Some(&node);
        Some(if is_me { peer.clone() } else { peer.clone().at(self.distance(&nodes, &address.region)) })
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
        let with_peer = |address: NodeAddress| self.peer(address.node).map(|peer| (address, peer));
        let nodes: Vec<(NodeAddress, Peer)> = self.addresses().into_iter().filter_map(with_peer).collect();
        nodes.into_iter().zip(std::iter::repeat(within)).map(|((address, peer), within)| async move {
            let (asked, probe) = (peer.node_status(within), peer.node_status(NO_REPLICAS));
            Seen { status: await_status(address.node, STATUS_TIMEOUT, asked, probe).await, address }
        })
    }
}

/// Waits for a status. A node counts as silent after `patience`, unless it answers the `probe`, which is sent when the
/// status is late. Otherwise the placer would take a node with very many replicas for lost.
pub(crate) async fn await_status(
    node: NodeId,
    patience: Duration,
    asked: impl Future<Output = Result<NodeStatus, AdminError>>,
    probe: impl Future<Output = Result<NodeStatus, AdminError>>,
) -> Option<NodeStatus> {
    let give_up = async {
        sleep(patience / 2).await;
        let (answer, ()) = tokio::join!(timeout(patience / 2, probe), sleep(patience / 2));
        if matches!(answer, Ok(Ok(_))) {
            sleep(LONG_STATUS_TIMEOUT.saturating_sub(patience)).await;
        }
    };
    tokio::select! {
        biased;
        // Another node may answer at the address.
        status = asked => status.ok().filter(|status| status.node.node == node),
        () = give_up => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_status_is_awaited_while_its_node_answers() {
        let node = NodeStatus::default().node.node;
        let after = |millis| async move {
            sleep(Duration::from_millis(millis)).await;
            Ok(NodeStatus::default())
        };
        for (asked, probe, is_seen) in
            [(900, 900, true), (3_000, 10, true), (3_000, 900, false), (9_000, 10, false)]
        {
            assert_eq!(
                await_status(node, STATUS_TIMEOUT, after(asked), after(probe)).await.is_some(),
                is_seen
            );
        }
    }
}
