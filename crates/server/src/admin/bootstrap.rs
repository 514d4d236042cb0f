//! `meridian init`: one node gathers the nodes of its `--join` list, and gives each its id and its first replicas.
//!
//! Scripts run `init` at several nodes at once, and each of those makes a plan. One node, the [`chooser`], takes on the
//! first plan that it makes or hears of. No other node is told of a plan before that, so all join the same cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meridian_rpc::admin::{AdminError, BootstrapRequest, InitReply, NodeAddress};
use meridian_types::{ClusterId, FolderId, Span};

use super::{Admin, Membership, Running, failed};
use crate::identity::{Identity, Plan};

/// `init` waits this long for the nodes of its list to make themselves known.
const GATHER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long it waits for an answer of one, and between two rounds.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const GATHER_PAUSE: Duration = Duration::from_millis(100);

impl Admin {
    /// Creates the cluster. The plan is stored first, so a repeated `init` completes the same cluster.
    pub(super) async fn initialise(&self) -> Result<InitReply, AdminError> {
        let _one_at_a_time = self.initialising.lock().await;
        let plan = match self.folder.plan().map_err(failed)? {
            Some(plan) => plan,
            // A node that has joined later, as after the loss of its folder, has no plan.
            None if self.cluster().is_some() => return self.follow_rival(None).await,
            None => {
                let proposed = tokio::select! {
                    nodes = self.gather() => self.propose(nodes?)?,
                    _ = self.member() => None,
                };
                let Some(plan) = proposed else { return self.follow_rival(None).await };
                plan
            }
        };
        if !plan.complete {
            let told = self.carry_out(&plan).await;
            if matches!(told, Err(AdminError::WrongCluster)) {
                return self.follow_rival(Some(plan.cluster)).await;
            }
            told?;
            self.folder.advance_plan(|plan| plan.complete = true).map_err(failed)?;
        }
        Ok(InitReply { cluster: plan.cluster, nodes: plan.nodes })
    }

    /// Stores a plan for these nodes, unless this one has become a member meanwhile.
    fn propose(&self, nodes: Vec<NodeAddress>) -> Result<Option<Plan>, AdminError> {
        let _no_bootstrap = self.late.lock();
        if self.cluster().is_some() {
            return Ok(None);
        }
        let (cluster, nodes) = (ClusterId::new(rand::random()), meridian_member::number(nodes));
        let plan = Plan { cluster, nodes, is_own: true, complete: false, created: false };
        self.folder.set_plan(&plan).map_err(failed)?;
        Ok(Some(plan))
    }

    /// Waits until another node's `init` has made this one a member, and answers with that cluster.
    async fn follow_rival(&self, refused: Option<ClusterId>) -> Result<InitReply, AdminError> {
        let membership = tokio::time::timeout(GATHER_TIMEOUT, self.member()).await;
        match membership.map(|membership| membership.identity.cluster) {
            Ok(cluster) if Some(cluster) != refused => {
                Ok(InitReply { cluster, nodes: self.peers.addresses() })
            }
            _ => Err(AdminError::WrongCluster),
        }
    }

    /// The nodes of the `--join` list in its order, this one among them, once all have been heard of. A name on the
    /// list need not be the address that the node tells others, so whoever has not made itself known under it is asked
    /// there.
    async fn gather(&self) -> Result<Vec<NodeAddress>, AdminError> {
        let me = self.me();
        let mut found: BTreeMap<&String, NodeAddress> = BTreeMap::new();
        let begun = Instant::now();
        loop {
            let mut missing = Vec::new();
            for address in self.join.iter().filter(|address| **address != me.address) {
                if found.contains_key(address) {
                    continue;
                }
                let known = self.gathered.lock().get(address).cloned();
                let node = match known {
                    Some(known) => Ok(known),
                    None => self.who_is_at(address).await,
                };
                match node {
                    Ok(node) => drop(found.insert(address, node)),
                    Err(error) => missing.push(format!("{address} ({error})")),
                }
            }
            if missing.is_empty() {
                break;
            }
            if begun.elapsed() > GATHER_TIMEOUT {
                let detail = format!("nodes of the --join list do not answer: {}", missing.join(", "));
                return Err(AdminError::Failed { detail });
            }
            tokio::time::sleep(GATHER_PAUSE).await;
        }
        let mut nodes: Vec<NodeAddress> = Vec::new();
        let listed = self.join.iter().map(|address| found.remove(address).unwrap_or_else(|| me.clone()));
        for node in listed {
            // Two names of the list may be one node.
            if nodes.iter().all(|other| other.folder != node.folder) {
                nodes.push(node);
            }
        }
        if nodes.iter().all(|node| node.folder != me.folder) {
            nodes.insert(0, me);
        }
        Ok(nodes)
    }

    /// Asks a node that is to be one of the first what it tells others of itself.
    async fn who_is_at(&self, address: &str) -> Result<NodeAddress, AdminError> {
        let status = self.peers.client(address, ASK_TIMEOUT)?.node_status(Span::ALL).await?;
        match status.cluster {
            None => Ok(status.node),
            Some(cluster) => {
                let detail = format!("it is a member of cluster {:032x} already", cluster.get());
                Err(AdminError::Failed { detail })
            }
        }
    }

    /// Becomes a member. Idempotent, and durable before it is answered.
    pub(crate) fn take_bootstrap(&self, request: BootstrapRequest) -> Result<(), AdminError> {
        let identity = Identity { cluster: request.cluster, node: request.node };
        let is_first = !request.shards.is_empty();
        let meant = request.nodes.iter().find(|n| n.node == request.node);
        if meant.is_some_and(|meant| meant.folder != self.folder.id) {
            return Err(AdminError::OtherFolder);
        }
        // Held to the end: `init` and a peer may both tell this node who it is at the same moment, and the one that comes
        // second must find what the first one did.
        let mut late = self.late.lock();
        if let Some(known) = self.membership.borrow().as_ref() {
            if known.identity != identity {
                return Err(AdminError::WrongCluster);
            }
            let plan = self.folder.plan().map_err(failed)?;
            let is_under_way = known.request.as_ref().is_some_and(|r| !r.shards.is_empty()) || late.is_some();
            if !is_first || is_under_way || plan.as_ref().is_some_and(|plan| plan.created) {
                return Ok(());
            }
            // It has learned who it is from a peer before this request came with its replicas.
            if plan.is_none() {
                self.folder.set_plan(&plan_of(&request)).map_err(failed)?;
            }
            return match self.running.get() {
                Some(running) => self.create_first(&request, &**running),
                None => {
                    *late = Some(request);
                    Ok(())
                }
            };
        }
        let own = self.folder.plan().map_err(failed)?;
        // The chooser may have told others of its own plan already. Any other node's plan has lost.
        if own
            .as_ref()
            .is_some_and(|own| own.cluster != request.cluster && chooser(own) == Some(self.folder.id))
        {
            return Err(AdminError::WrongCluster);
        }
        let plan = match own.filter(|own| own.cluster == request.cluster) {
            Some(own) => Some(own),
            None => is_first.then(|| plan_of(&request)),
        };
        self.folder.set_identity(identity, plan).map_err(failed)?;
        self.become_member(identity, request.nodes.clone());
        self.membership.send_replace(Some(Membership { identity, request: Some(request) }));
        Ok(())
    }

    pub(super) fn create_first(
        &self,
        request: &BootstrapRequest,
        running: &dyn Running,
    ) -> Result<(), AdminError> {
        running.create(request)?;
        self.folder.advance_plan(|plan| plan.created = true).map_err(failed)
    }

    /// Tells every node of a plan that has not left: the chooser first, and itself last, so that it is no member while
    /// another one knows of nothing.
    async fn carry_out(&self, plan: &Plan) -> Result<(), AdminError> {
        let requests = meridian_member::requests(plan.cluster, &plan.nodes);
        let gone = self.book.gone.lock().clone();
        let mut others = plan.nodes.clone();
        others.retain(|node| node.folder != self.folder.id && !gone.contains(&node.node));
        // A repeated `init` may come after the nodes have moved.
        for node in &mut others {
            if let Some(known) = self.peers.record(node.node).filter(|known| known.folder == node.folder) {
                node.address = known.address;
            }
        }
        if let Some(at) = others.iter().position(|node| Some(node.folder) == chooser(plan)) {
            let node = others.remove(at);
            self.tell(&node.address, requests[&node.node].clone()).await?;
        }
        let mut telling = Vec::new();
        for node in &others {
            telling.push(self.tell(&node.address, requests[&node.node].clone()));
        }
        for told in futures::future::join_all(telling).await {
            told?;
        }
        match plan.nodes.iter().find(|node| node.folder == self.folder.id) {
            Some(me) => self.take_bootstrap(requests[&me.node].clone()),
            None => Ok(()),
        }
    }

    async fn tell(&self, address: &str, request: BootstrapRequest) -> Result<(), AdminError> {
        let node = request.node;
        let client = self.peers.client(address, GATHER_TIMEOUT)?;
        match client.bootstrap(request).await {
            Err(AdminError::OtherFolder) => {
                // What it had is lost; it will join as a new node.
                tracing::warn!(node = node.get(), "node has lost its directory during init");
                Ok(())
            }
            told => told,
        }
    }
}

/// The folder of the node that chooses among rival plans. It does not depend on the order of `--join`.
fn chooser(plan: &Plan) -> Option<FolderId> {
    plan.nodes.iter().map(|node| node.folder).min()
}

/// The plan that a node learns of by being told.
fn plan_of(request: &BootstrapRequest) -> Plan {
    let (cluster, nodes) = (request.cluster, request.nodes.clone());
    Plan { cluster, nodes, is_own: false, complete: false, created: false }
}
