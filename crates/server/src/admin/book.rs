//! Changes of the address book (docs/decisions/0200).
//!
//! A copy of a data directory has the ids and the certificate of its original. So a member moves to another address only
//! on its own word, and only if no other process answers for it at the old one, and it remembers no mark of this node
//! that this node never drew. A third node's word about a new address is a *rumour*, which this node follows by asking
//! there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use meridian_rpc::admin::{AdminError, JoinReply, NO_REPLICAS, NodeAddress};
use meridian_rpc::peer::Mark;
use meridian_rpc::{Addressee, AdminClient, dial};
use meridian_types::NodeId;
use parking_lot::Mutex;

use super::Admin;
use crate::peers::STATUS_TIMEOUT;

/// The most refused claims that a process logs.
const REFUSALS_MAX: usize = 64;

/// The state of the address book beside its entries.
#[derive(Default)]
pub(super) struct Book {
    /// Nodes that were decommissioned. Held while an entry changes.
    pub(super) gone: Mutex<BTreeSet<NodeId>>,
    rumours: Mutex<BTreeMap<NodeId, String>>,
    /// The claims whose refusal is in the log.
    refused: Mutex<BTreeSet<(NodeId, String)>>,
    /// The addresses of the entries' names as they are stored. Held while the book is stored, so that an older one cannot
    /// overwrite a newer one.
    stored: Mutex<Vec<Vec<SocketAddr>>>,
}

fn is_same_place(a: &NodeAddress, b: &NodeAddress) -> bool {
    a.address == b.address && a.home == b.home
}

fn other_history() -> AdminError {
    let detail = "one of the two nodes has run beside a copy of the other, or was restored from one";
    AdminError::Failed { detail: detail.to_owned() }
}

impl Admin {
    /// Runs work on a thread that may wait for the disk. The caller's also polls the time masters.
    async fn aside<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Admin>) -> T + Send + 'static,
    ) -> T {
        let Some(this) = self.this.upgrade() else { return T::default() };
        let done = tokio::task::spawn_blocking(move || work(this)).await;
        done.inspect_err(|error| tracing::error!(%error, "cannot keep the address book")).unwrap_or_default()
    }

    /// Learns of nodes from a third one. It moves no node that is known.
    pub(super) fn learn(&self, nodes: Vec<NodeAddress>) {
        let me = self.me.lock().node;
        let gone = self.book.gone.lock();
        let is_peer = |node: &NodeAddress| {
            node.node != me && node.node != NodeId::default() && !gone.contains(&node.node)
        };
        for node in nodes.into_iter().filter(is_peer) {
            match self.peers.record(node.node) {
                Some(known) if known.starts > node.starts => {}
                Some(known) if !is_same_place(&known, &node) => {
                    self.book.rumours.lock().insert(node.node, node.address);
                }
                _ => self.peers.put(node, None),
            }
        }
        drop(gone);
        self.book_changed();
    }

    pub(super) async fn learn_aside(&self, nodes: Vec<NodeAddress>) {
        self.aside(move |this| this.learn(nodes)).await;
    }

    /// The addresses at which third nodes know members, and this one does not.
    pub(crate) fn rumours(&self) -> Vec<String> {
        let mut rumours = self.book.rumours.lock();
        rumours
            .retain(|node, address| self.peers.record(*node).is_some_and(|known| known.address != *address));
        rumours.values().cloned().collect()
    }

    /// Takes a member's own word about its place. `memory` is the last mark of this node that it has heard.
    pub(super) async fn hear_claim(&self, claimed: NodeAddress, memory: Mark) -> Result<(), AdminError> {
        let (known, is_me) = (self.peers.record(claimed.node), claimed.node == self.me().node);
        if known.as_ref().is_some_and(|known| is_same_place(known, &claimed)) {
            if !is_me {
                self.learn_aside(vec![claimed]).await;
            }
            return Ok(());
        }
        if let Some(known) = &known
            && (is_me || self.runs_elsewhere(known, &claimed).await)
        {
            let detail = format!(
                "node {} runs at {}, so this is a copy of its data directory",
                known.node, known.address
            );
            return Err(self.refuse(&claimed, AdminError::Failed { detail }));
        }
        if !self.has_drawn(memory).await {
            return Err(self.refuse(&claimed, other_history()));
        }
        let enter = move |this: Arc<Admin>| {
            let gone = this.book.gone.lock();
            if !gone.contains(&claimed.node) {
                this.book.rumours.lock().remove(&claimed.node);
                this.peers.put(claimed, None);
            }
            drop(gone);
            this.book_changed();
        };
        self.aside(enter).await;
        Ok(())
    }

    /// Takes in the reply that this member has got at an address.
    pub(crate) async fn hear_reply(&self, address: &str, reply: JoinReply) -> Result<(), AdminError> {
        if !self.has_drawn(reply.yours).await {
            return Err(other_history());
        }
        let me = self.me().node;
        for there in reply.nodes.iter().filter(|node| node.address == address && node.node != me) {
            let known = self.peers.record(there.node);
            if known.is_some_and(|known| known.starts <= there.starts && !is_same_place(&known, there)) {
                self.hear_claim(there.clone(), reply.yours).await?;
            }
        }
        self.learn_aside(reply.nodes).await;
        Ok(())
    }

    /// True if another process than the claimant answers as the node, or did a moment ago.
    async fn runs_elsewhere(&self, known: &NodeAddress, claimed: &NodeAddress) -> bool {
        let Some(cluster) = self.cluster() else { return false };
        let member = Addressee { cluster, node: known.node };
        let asking = async {
            let client =
                AdminClient::of_member(member, &known.address, self.peers.security(), STATUS_TIMEOUT)?;
            client.node_status(NO_REPLICAS).await
        };
        match asking.await {
            // The old address may be another name of the claimant.
            Ok(status) => status.node.node == known.node && !is_same_place(&status.node, claimed),
            Err(_) => self.peers.endpoint().hears(known.node),
        }
    }

    fn refuse(&self, claimed: &NodeAddress, error: AdminError) -> AdminError {
        let mut refused = self.book.refused.lock();
        if refused.len() < REFUSALS_MAX && refused.insert((claimed.node, claimed.address.clone())) {
            tracing::warn!(
                node = claimed.node.get(),
                address = claimed.address,
                "refused a new address: {error}"
            );
        }
        error
    }

    async fn has_drawn(&self, mark: Mark) -> bool {
        let read = move |this: Arc<Admin>| meridian_node::has_drawn(&*this.folder.log, mark).unwrap_or(false);
        mark == Mark::NONE || self.aside(read).await
    }

    /// The last mark of each other node, as far as it is stored.
    pub(crate) async fn heard_marks(&self) -> BTreeMap<NodeId, Mark> {
        self.aside(|this| meridian_node::heard_marks(&*this.folder.log).unwrap_or_default()).await
    }

    /// Nodes have been decommissioned: whoever still names them is not believed.
    pub(crate) fn forget(&self, nodes: BTreeSet<NodeId>) {
        self.book.gone.lock().extend(&nodes);
        if self.peers.addresses().iter().any(|known| nodes.contains(&known.node)) {
            nodes.iter().for_each(|node| self.peers.remove(*node));
            self.book_changed();
        }
    }

    /// Stores the addresses of the nodes' names if they have changed, so that the next start needs no name server.
    pub(crate) async fn keep_resolved(&self) {
        let store = |this: Arc<Admin>| {
            let is_changed = *this.book.stored.lock() != resolved(&this.peers.addresses());
            if is_changed {
                this.store_book();
            }
        };
        self.aside(store).await;
    }

    fn store_book(&self) {
        let mut stored = self.book.stored.lock();
        let nodes = self.peers.addresses();
        *stored = resolved(&nodes);
        if let Err(error) = self.folder.set_peers(&nodes, &stored) {
            tracing::error!(%error, "cannot remember the address book");
        }
    }

    fn book_changed(&self) {
        self.store_book();
        // An older book must not follow a newer one here either.
        let _turn = self.book.stored.lock();
        if let Some(running) = self.running.get() {
            running.peers_changed();
        }
    }

    /// Where the nodes are that this one has heard of.
    pub(crate) fn known_addresses(&self) -> Vec<String> {
        self.peers.addresses().into_iter().map(|n| n.address).collect()
    }
}

fn resolved(nodes: &[NodeAddress]) -> Vec<Vec<SocketAddr>> {
    nodes.iter().map(|node| dial::resolved(&node.address)).collect()
}
