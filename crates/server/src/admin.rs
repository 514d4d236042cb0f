//! A node's answers to operators, to joining nodes and to gateways.
//!
//! **Who is who.** A node without an identity is told one by the folder that it has: the id that this folder was given
//! before, else a new one, whatever node has been at its address. Addresses say nothing about who a node is. So a node
//! whose folder was lost never again votes under the id whose promises it has forgotten (I-3); it joins as a new node
//! and takes the old one's place by changes of members (see `succession`).

mod book;
mod bootstrap;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest};
use meridian_rpc::admin::{
    AdminError, AdminHandler, BootstrapRequest, CatalogNews, Command, DataKeyInfo, Departure, DrainOptions,
    Drained, InitReply, JoinReply, JoinRequest, NodeAddress, NodeStatus, RecoverOptions, Rotation,
    SessionStatus, ShiftStatus, Signal, TransactionStatus, Usage, UtcUse,
};
use meridian_session::{AuditLog, ClusterSettings, OperatorCommand};
use meridian_shard::LockStatus;
use meridian_types::{ClusterId, Duration, FolderId, NodeId, Span, TxnId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::history::History;
use crate::identity::{Folder, Identity};
use crate::peers::Peers;
use crate::{ServerError, encryption};

/// What a running node adds to the answers: everything that needs shards or sessions.
#[async_trait]
pub(crate) trait Running: Send + Sync {
    /// Fills in all but address and cluster.
    fn status(&self, status: &mut NodeStatus, within: &Span);
    fn locks(&self, limit: usize) -> Vec<LockStatus>;
    fn transactions(&self, limit: usize) -> Vec<TransactionStatus>;
    async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError>;
    /// The id of the node that has this folder: the one that it has been given, or a new one.
    async fn admit(&self, node: &NodeAddress) -> Result<NodeId, AdminError>;
    async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError>;
    async fn accept_clock(&self) -> Result<(), AdminError> {
        Ok(())
    }
    /// True if the cluster refuses a node without a source of UTC.
    fn needs_utc(&self) -> bool {
        false
    }
    async fn set_time_source(&self, _is_utc: bool) -> Result<(), AdminError> {
        Err(AdminError::NotInitialised)
    }
    fn cancel(&self, pid: i32, secret: &[u8]);
    fn sessions(&self) -> Vec<SessionStatus>;
    fn usage(&self) -> Vec<Usage>;
    fn statements(&self) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    /// Reads the indexes of files, and so may block.
    fn cut(&self, _span: &Span, _offsets: &[u64]) -> Cuts {
        Cuts::default()
    }
    fn settings(&self) -> Option<&ClusterSettings> {
        None
    }
    fn history(&self) -> Option<Arc<History>> {
        None
    }
    /// Sets the cluster setting `NAME.default`.
    async fn set_default(&self, name: &str, value: &str) -> Result<(), AdminError>;
    fn waits_for(&self) -> Vec<(TxnId, TxnId)>;
    async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError>;
    fn signal_session(&self, session: u64, signal: Signal) -> bool;
    async fn decommission(&self, node: NodeId) -> Result<Departure, AdminError>;
    fn departure_losses(&self, _node: NodeId) -> Vec<String> {
        Vec::new()
    }
    async fn recover(&self, lost: &[NodeId], options: RecoverOptions) -> Result<Vec<String>, AdminError>;
    /// Creates replicas that are not here yet.
    fn create(&self, request: &BootstrapRequest) -> Result<(), AdminError>;
    fn peers_changed(&self);
}

/// What a node knows once it is a member.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub(crate) identity: Identity,
    /// Replicas to create, and those that campaign at once; empty after a restart.
    pub(crate) request: Option<BootstrapRequest>,
}

/// The handler. Lives from the first moment, gets its running part later.
pub(crate) struct Admin {
    /// Itself, for the address book.
    this: Weak<Admin>,
    me: Mutex<NodeAddress>,
    join: Vec<String>,
    folder: Arc<Folder>,
    peers: Arc<Peers>,
    /// Nodes that have made themselves known before there is a cluster, by the address that they tell.
    gathered: Mutex<BTreeMap<String, NodeAddress>>,
    membership: watch::Sender<Option<Membership>>,
    initialising: tokio::sync::Mutex<()>,
    running: OnceLock<Arc<dyn Running>>,
    /// The request with this node's first replicas, where it came after a peer had told the node who it is and before
    /// the node runs. Its replicas are created as soon as it does.
    late: Mutex<Option<BootstrapRequest>>,
    book: book::Book,
    reported: Mutex<crate::reports::Reported>,
    /// Cancelled once this node is one of them.
    pub(crate) departed: CancellationToken,
    /// The source of the debug archive's reports, once HTTP is served.
    pub(crate) pages: OnceLock<Weak<crate::http::Pages>>,
}

impl Admin {
    pub(crate) fn new(
        me: NodeAddress,
        join: Vec<String>,
        folder: Arc<Folder>,
        peers: Arc<Peers>,
    ) -> Arc<Admin> {
        Arc::new_cyclic(|this| Admin {
            this: this.clone(),
            me: Mutex::new(me),
            join,
            folder,
            peers,
            gathered: Mutex::default(),
            membership: watch::Sender::new(None),
            initialising: tokio::sync::Mutex::new(()),
            running: OnceLock::new(),
            late: Mutex::new(None),
            book: book::Book::default(),
            reported: Mutex::default(),
            departed: CancellationToken::new(),
            pages: OnceLock::new(),
        })
    }

    /// The parts behind the answers are up.
    pub(crate) fn set_running(&self, running: Arc<dyn Running>) {
        assert!(self.running.set(running.clone()).is_ok(), "a node starts once");
        // Whoever holds the lock next sees the running part, so that no request stays behind.
        let late = self.late.lock().take();
        if let Some(Err(error)) = late.map(|request| self.create_first(&request, &*running)) {
            tracing::error!(%error, "cannot create the first replicas");
        }
    }

    /// This node's own record.
    pub(crate) fn me(&self) -> NodeAddress {
        self.me.lock().clone()
    }

    /// Takes on an identity that the folder remembers. Where the process ended before it had created its first replicas,
    /// they are to be created now.
    pub(crate) fn resume(&self, identity: Identity, known: Vec<NodeAddress>) -> Result<(), ServerError> {
        let pending = self.folder.plan()?.filter(|plan| !plan.created && plan.cluster == identity.cluster);
        let request = pending
            .and_then(|plan| meridian_member::requests(plan.cluster, &plan.nodes).remove(&identity.node));
        self.become_member(identity, known);
        self.membership.send_replace(Some(Membership { identity, request }));
        Ok(())
    }

    /// Waits until the node is a member.
    pub(crate) async fn member(&self) -> Membership {
        let mut membership = self.membership.subscribe();
        let known = membership.wait_for(Option::is_some).await.expect("the sender lives in self");
        known.clone().expect("waited for")
    }

    /// A peer has told this node who it is: it joins a cluster that exists, without replicas at first.
    pub(crate) fn admitted(&self, identity: Identity, nodes: Vec<NodeAddress>) {
        let Identity { cluster, node } = identity;
        let request = BootstrapRequest { cluster, node, nodes, shards: Vec::new(), campaign: Vec::new() };
        if let Err(error) = self.take_bootstrap(request) {
            tracing::warn!(%error, "cannot take on the identity that a peer knows");
        }
    }

    /// This node's answers, for nodes of the same process.
    pub(crate) fn handler(&self) -> Weak<dyn AdminHandler> {
        self.this.clone()
    }

    fn become_member(&self, identity: Identity, nodes: Vec<NodeAddress>) {
        let me = {
            let mut me = self.me.lock();
            me.node = identity.node;
            me.clone()
        };
        self.peers.set_me(identity.node);
        let handler: Weak<dyn AdminHandler> = self.this.clone();
        self.peers.put(me, Some(handler));
        self.learn(nodes);
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.membership.borrow().as_ref().map(|m| m.identity.cluster)
    }

    fn running(&self) -> Result<&Arc<dyn Running>, AdminError> {
        self.running.get().ok_or(AdminError::NotInitialised)
    }
}

fn failed(error: ServerError) -> AdminError {
    AdminError::Failed { detail: error.to_string() }
}

#[async_trait]
impl AdminHandler for Admin {
    fn addressee(&self) -> Option<meridian_rpc::Addressee> {
        let identity = self.membership.borrow().as_ref()?.identity;
        Some(meridian_rpc::Addressee { cluster: identity.cluster, node: identity.node })
    }

    async fn audit(&self, command: &Command) -> Result<(), AdminError> {
        let command = OperatorCommand {
            port: "node",
            name: &command.name,
            arguments: &command.arguments,
            user: &command.user,
            client: command.client,
            changes: command.changes,
            is_refused: command.is_refused,
        };
        let (log, node) = (AuditLog::default(), self.me().node);
        let logged =
            log.command(self.running.get().and_then(|running| running.settings()), node, &command).await;
        logged.map_err(|error| AdminError::Failed { detail: error.message.to_string() })
    }

    async fn init(&self) -> Result<InitReply, AdminError> {
        self.initialise().await
    }

    async fn join(&self, request: JoinRequest) -> Result<JoinReply, AdminError> {
        let cluster = self.cluster();
        let Some(mine) = cluster else {
            if request.cluster.is_none() {
                let address = request.node.address.clone();
                self.gathered.lock().insert(address, request.node);
            }
            return Ok(JoinReply::default());
        };
        if request.cluster.is_some_and(|theirs| theirs != mine) {
            return Err(AdminError::WrongCluster);
        }
        // A member learns of a change of the source from its peers, and may be ahead of this node.
        let is_new = request.cluster.is_none();
        if is_new
            && request.node.utc == UtcUse::Never
            && self.running().is_ok_and(|running| running.needs_utc())
        {
            return Err(AdminError::NeedsUtc);
        }
        let addresses = self.peers.addresses();
        let known = addresses.iter().find(|n| n.folder == request.node.folder);
        let node = match (request.node.node, known) {
            (_, _) if request.node.folder == FolderId::default() => {
                return Err(AdminError::Failed {
                    detail: "the node does not say which directory it has".into(),
                });
            }
            (id, _) if self.book.gone.lock().contains(&id) => return Err(AdminError::Decommissioned),
            (id, _) if id != NodeId::default() => Some(id),
            (_, Some(known)) => Some(known.node),
            (_, None) => match self.running.get() {
                Some(running) => Some(running.admit(&request.node).await?),
                None => None,
            },
        };
        let Some(id) = node else {
            return Ok(JoinReply { cluster, nodes: addresses, ..JoinReply::default() });
        };
        let memory = request.heard.get(&self.me().node).copied().unwrap_or_default();
        self.hear_claim(NodeAddress { node: id, ..request.node }, memory).await?;
        let yours = self.heard_marks().await.remove(&id).unwrap_or_default();
        Ok(JoinReply { cluster, node, nodes: self.peers.addresses(), yours })
    }

    async fn bootstrap(&self, request: BootstrapRequest) -> Result<(), AdminError> {
        self.take_bootstrap(request)
    }

    async fn set_peers(&self, nodes: Vec<NodeAddress>) -> Result<(), AdminError> {
        self.learn_aside(nodes).await;
        Ok(())
    }

    async fn node_status(&self, within: Span) -> Result<NodeStatus, AdminError> {
        let mut status = NodeStatus {
            node: self.me(),
            cluster: self.cluster(),
            spoken: self.folder.version.spoken(),
            version: self.folder.version.get(),
            gauges: crate::expiries::gauges(self.peers.security(), &self.folder),
            ..NodeStatus::default()
        };
        let Some(running) = self.running.get().cloned() else { return Ok(status) };
        let is_long = within == Span::ALL;
        let describe = move || {
            running.status(&mut status, &within);
            status
        };
        if !is_long {
            return Ok(describe());
        }
        // This thread also answers beats, which must not wait for the sizes of thousands of replicas.
        tokio::task::spawn_blocking(describe)
            .await
            .map_err(|error| AdminError::Failed { detail: error.to_string() })
    }

    async fn node_report(&self, known: u64) -> Result<NodeStatus, AdminError> {
        let mut status = self.node_status(Span::ALL).await?;
        self.reported.lock().shorten(&mut status, known, rand::random());
        Ok(status)
    }

    async fn locks(&self, limit: usize) -> Result<Vec<LockStatus>, AdminError> {
        Ok(self.running()?.locks(limit))
    }

    async fn transactions(&self, limit: usize) -> Result<Vec<TransactionStatus>, AdminError> {
        Ok(self.running()?.transactions(limit))
    }

    async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        self.running()?.publish_catalog(news).await
    }

    async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError> {
        self.running()?.drain(options).await
    }

    async fn accept_clock(&self) -> Result<(), AdminError> {
        self.running()?.accept_clock().await
    }

    async fn set_time_source(&self, is_utc: bool) -> Result<(), AdminError> {
        self.running()?.set_time_source(is_utc).await
    }

    async fn shift_back(&self, total: Duration) -> Result<ShiftStatus, AdminError> {
        // A shift restarts the process.
        self.folder.check_master().await.map_err(|detail| AdminError::Failed { detail })?;
        crate::shift::order(&self.folder, total).map_err(failed)
    }

    async fn data_keys(&self) -> Result<Vec<DataKeyInfo>, AdminError> {
        encryption::in_background(&self.folder, encryption::list).await
    }

    async fn rotate_key(&self, begins: bool, new_key: Option<String>) -> Result<Rotation, AdminError> {
        encryption::rotate(&self.folder, begins, new_key).await
    }

    async fn cancel(&self, pid: i32, secret: &[u8]) -> Result<(), AdminError> {
        self.running()?.cancel(pid, secret);
        Ok(())
    }

    async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError> {
        Ok(self.running()?.sessions())
    }

    fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        self.running().map(|running| running.waits_for()).unwrap_or_default()
    }

    async fn set_isolation(&self, level: &str) -> Result<(), AdminError> {
        self.running()?.set_default("isolation", level).await
    }

    async fn set_postgres_version(&self, version: &str) -> Result<(), AdminError> {
        self.running()?.set_default("postgres_version", version).await
    }

    fn statements(&self) -> bytes::Bytes {
        self.running().map(|running| running.statements()).unwrap_or_default()
    }

    async fn cut(&self, span: Span, offsets: Vec<u64>) -> Cuts {
        let Ok(running) = self.running().cloned() else { return Cuts::default() };
        // A session calls this on its loop. The loop's blocking threads may take it over, so they must not wait for the disk.
        let (send, cuts) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || send.send(running.cut(&span, &offsets)).is_ok());
        cuts.await.unwrap_or_default()
    }

    async fn history(&self, question: bytes::Bytes) -> Result<bytes::Bytes, AdminError> {
        let history = self.running()?.history().ok_or(AdminError::NotInitialised)?;
        history.answer(question).await
    }

    async fn debug_report(&self, part: &str) -> Result<bytes::Bytes, AdminError> {
        let pages = self.pages.get().and_then(Weak::upgrade).ok_or(AdminError::NotInitialised)?;
        let report = crate::http::debug_report(&pages, part).await;
        let report =
            report.ok_or_else(|| AdminError::Failed { detail: "this release has no such report".into() })?;
        Ok(serde_json::to_vec(&report).expect("a report has only strings").into())
    }

    fn usage(&self) -> Vec<Usage> {
        self.running().map(|running| running.usage()).unwrap_or_default()
    }

    async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        self.running()?.run_fragment(request).await
    }

    async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError> {
        Ok(self.running()?.signal_session(session, signal))
    }

    async fn recover(&self, lost: Vec<NodeId>, options: RecoverOptions) -> Result<Vec<String>, AdminError> {
        let losses = self.running()?.recover(&lost, options).await?;
        if options.is_confirmed {
            self.forget(lost.into_iter().collect());
        }
        Ok(losses)
    }

    async fn departure_losses(&self, node: Option<NodeId>) -> Result<Vec<String>, AdminError> {
        Ok(self.running()?.departure_losses(node.unwrap_or_else(|| self.me().node)))
    }

    async fn decommission(&self, node: Option<NodeId>) -> Result<Departure, AdminError> {
        let node = node.unwrap_or_else(|| self.me().node);
        let is_known = self.peers.addresses().iter().any(|known| known.node == node);
        if !is_known && !self.book.gone.lock().contains(&node) {
            return Err(AdminError::Failed { detail: format!("there is no node {node}") });
        }
        let departure = self.running()?.decommission(node).await?;
        if departure.is_out && node == self.me().node {
            self.departed.cancel();
        } else if departure.is_out {
            // While others still talk to it, it can be told; once they do not, it would hear nothing more.
            if let Some(peer) = self.peers.peer(node)
                && let Some(client) = peer.client()
                && let Err(error) = client.decommission(Some(node)).await
            {
                tracing::debug!(%node, %error, "the node that has left was not told");
            }
            self.forget(BTreeSet::from([node]));
        }
        Ok(departure)
    }
}
