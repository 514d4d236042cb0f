//! The network between nodes: ordered links with delays, which can stall and break.
//!
//! ```text
//!   open --cut--> stalled --LIVENESS passes--> broken --mended--> open
//!                    +-----------mended----------------------------^
//! ```
//! A stalled link keeps what is sent, as a connection does whose packets are lost. Once it has been silent for too long it
//! breaks, which loses everything on it, and both ends are told.
//!
//! These are the streams. Most replication and calls take [other links](crate::links).
//!
//! Replication, calls, snapshots and all other messages overtake each other, as they do on their separate connections.
//!
//! Nodes dial names. After two nodes have swapped their addresses, each one's name leads to the other for a while.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use meridian_member::SYSTEM_GROUP;
use meridian_node::check_promises;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{LIVENESS, Lane, Links, PeerHandler, PeerMessage, Poller, SendError, Transport};
use meridian_rpc::probes::Prober;
use meridian_storage::MemoryEngine;
use meridian_types::{ClusterVersion, NodeId};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::links::{AllLinks, NodeLinks};
use crate::wires::Wires;

/// Messages on one link; more are refused, as by a full queue.
const LINK_MAX: usize = 100_000;

#[derive(Default)]
struct Link {
    /// In the order of arrival, each with the millisecond of its arrival.
    messages: VecDeque<(u64, PeerMessage)>,
    /// Since when it is stalled.
    stalled: Option<u64>,
    broken: bool,
}

/// A node that runs.
pub(crate) struct Port {
    handler: Option<Weak<dyn PeerHandler>>,
    pub(crate) turns: usize,
    pub(crate) version: Arc<ClusterVersion>,
}

pub(crate) struct State {
    pub(crate) now: u64,
    pub(crate) rng: SmallRng,
    pub(crate) ports: BTreeMap<NodeId, Port>,
    pub(crate) all_links: AllLinks,
    links: BTreeMap<(NodeId, NodeId), Link>,
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    /// The node that a name leads to, if that is not its own.
    late_names: BTreeMap<NodeId, NodeId>,
    pub(crate) wires: Wires,
    /// Nodes that stand still take nothing.
    pub(crate) frozen: BTreeSet<NodeId>,
    /// Who is to be told that a connection ended, and whose.
    lost: BTreeSet<(NodeId, NodeId)>,
    /// See [`Network::starve`].
    starved: Option<NodeId>,
    pub(crate) delivered: u64,
    /// Every message takes a millisecond, beside its distance.
    pub(crate) is_calm: bool,
    /// The first message that promised more than its sender's log held.
    broken_promise: Option<String>,
}

/// What a node is given at one moment.
#[derive(Default)]
pub(crate) struct Arrivals {
    pub(crate) lost: Vec<NodeId>,
    pub(crate) messages: Vec<(NodeId, Vec<PeerMessage>)>,
    /// The frames of call links.
    pub(crate) calls: Vec<(NodeId, Vec<PeerMessage>)>,
    /// The turns with frames on a log link, and its token.
    pub(crate) ready: Vec<(usize, u32)>,
    /// The call links that have ended: the peer, the lane, and whether this node was the caller.
    pub(crate) ended: Vec<(NodeId, Lane, bool)>,
}

/// Connects the nodes of a [`crate::world::World`].
pub(crate) struct Network {
    pub(crate) state: Mutex<State>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Network {
            state: Mutex::new(State {
                now: 0,
                rng: SmallRng::seed_from_u64(seed),
                ports: BTreeMap::new(),
                links: BTreeMap::new(),
                cut: BTreeSet::new(),
                late_names: BTreeMap::new(),
                wires: Wires::default(),
                frozen: BTreeSet::new(),
                lost: BTreeSet::new(),
                starved: None,
                delivered: 0,
                is_calm: false,
                all_links: AllLinks::default(),
                broken_promise: None,
            }),
        })
    }

    /// The end of a node that starts. Its messages are compared with its `log`.
    pub(crate) fn transport(
        self: &Arc<Self>,
        node: NodeId,
        version: Arc<ClusterVersion>,
        log: Arc<MemoryEngine>,
    ) -> Arc<dyn Transport> {
        let mut state = self.state.lock();
        let others: Vec<NodeId> = state.ports.keys().copied().filter(|n| *n != node).collect();
        state.ports.insert(node, Port { handler: None, turns: 1, version });
        for other in others {
            state.links.insert((node, other), Link::default());
            state.links.insert((other, node), Link::default());
        }
        Arc::new(End { network: self.clone(), node, log })
    }

    /// A node is gone, with everything under way to and from it. The others are told.
    pub(crate) fn remove(&self, node: NodeId) {
        let mut state = self.state.lock();
        if state.ports.remove(&node).is_none() {
            return;
        }
        state.frozen.remove(&node);
        state.all_links.remove_node(node);
        state.wires.remove_node(node);
        state.links.retain(|(from, to), _| *from != node && *to != node);
        let others: Vec<NodeId> = state.ports.keys().copied().collect();
        state.lost.extend(others.into_iter().map(|other| (other, node)));
    }

    /// Nothing passes from `from` to `to` any more.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.state.lock().cut.insert((from, to));
    }

    /// Two nodes that are down get each other's address. Their names follow at [`Network::update_names`].
    pub(crate) fn swap_addresses(&self, a: NodeId, b: NodeId) {
        let (at_a, at_b) = (self.resolve(a), self.resolve(b));
        let names = &mut self.state.lock().late_names;
        names.extend([(a, at_b), (b, at_a)]);
        names.retain(|name, node| name != node);
    }

    pub(crate) fn update_names(&self) {
        self.state.lock().late_names.clear();
    }

    /// The node that answers a dial of this node's name.
    pub(crate) fn resolve(&self, name: NodeId) -> NodeId {
        self.state.lock().late_names.get(&name).copied().unwrap_or(name)
    }

    /// Everything passes again.
    pub(crate) fn mend(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.wires.heal();
    }

    /// Drops the replication of user data to one node, which still hears everything else.
    pub(crate) fn starve(&self, node: Option<NodeId>) {
        self.state.lock().starved = node;
    }

    /// A node stands still, or goes on.
    pub(crate) fn freeze(&self, node: NodeId, frozen: bool) {
        let mut state = self.state.lock();
        if frozen {
            state.frozen.insert(node);
        } else {
            state.frozen.remove(&node);
        }
    }

    /// True when a question from `from` to `to` is answered at this moment.
    pub(crate) fn is_reachable(&self, from: NodeId, to: NodeId) -> bool {
        let state = self.state.lock();
        let passes = |from, to| !state.cut.contains(&(from, to));
        from == to
            || state.wires.paths(from, to).all(|(from, to)| {
                state.ports.contains_key(&to)
                    && !state.frozen.contains(&to)
                    && passes(from, to)
                    && passes(to, from)
            })
    }

    /// Messages that arrived so far.
    pub(crate) fn delivered(&self) -> u64 {
        self.state.lock().delivered
    }

    /// The next millisecond: what stalls, breaks or is mended, and what arrives where. Nothing arrives where a node stands
    /// still.
    pub(crate) fn tick(&self, now: u64) -> BTreeMap<NodeId, Arrivals> {
        let liveness = LIVENESS.as_millis();
        let mut state = self.state.lock();
        // Not at the message itself, because a panic in a replica's step ends the process.
        if let Some(broken) = state.broken_promise.take() {
            panic!("I-3: {broken}");
        }
        let State { ports, links, all_links, cut, late_names, wires, frozen, lost, delivered, .. } =
            &mut *state;
        let mut arrivals: BTreeMap<NodeId, Arrivals> = BTreeMap::new();
        for (&(from, to), link) in links.iter_mut() {
            let is_swallowed = |message: &PeerMessage| {
                wires.paths(from, to).any(|path| wires.swallows(path, std::slice::from_ref(message)))
            };
            let is_blocked = |path: (NodeId, NodeId)| {
                // A stream names its addressee, so the node that has the address refuses it.
                cut.contains(&path)
                    || late_names.contains_key(&path.1)
                    || frozen.contains(&path.0)
                    || frozen.contains(&path.1)
                    || !ports.contains_key(&path.1)
            };
            let is_stalled = wires.paths(from, to).any(is_blocked)
                || link.messages.front().is_some_and(|(_, message)| is_swallowed(message));
            match (is_stalled, link.stalled) {
                (false, _) => {
                    link.stalled = None;
                    link.broken = false;
                }
                (true, None) => link.stalled = Some(now),
                (true, Some(since)) if !link.broken && now - since > liveness => {
                    link.broken = true;
                    link.messages.clear();
                    lost.insert((from, to));
                    lost.insert((to, from));
                }
                (true, Some(_)) => {}
            }
            if is_stalled {
                continue;
            }
            let mut due = Vec::new();
            while link.messages.front().is_some_and(|(at, message)| *at <= now && !is_swallowed(message)) {
                due.extend(link.messages.pop_front().map(|(_, message)| message));
            }
            if !due.is_empty() {
                *delivered += due.len() as u64;
                arrivals.entry(to).or_default().messages.push((from, due));
            }
        }
        lost.retain(|(node, _)| ports.contains_key(node));
        // Who stands still hears of it when it goes on.
        for (node, peer) in lost.extract_if(.., |(node, _)| !frozen.contains(node)) {
            arrivals.entry(node).or_default().lost.push(peer);
            all_links.close_between(node, peer);
        }
        state.tick_links(now, &mut arrivals);
        state.tick_probes(now);
        state.now = now;
        arrivals
    }

    /// Who takes what arrives at a node.
    pub(crate) fn handler(&self, node: NodeId) -> Option<Arc<dyn PeerHandler>> {
        self.state.lock().handler(node)
    }
}

impl State {
    pub(crate) fn handler(&self, node: NodeId) -> Option<Arc<dyn PeerHandler>> {
        self.ports.get(&node)?.handler.as_ref()?.upgrade()
    }

    /// True while packets get from one node to the other.
    pub(crate) fn passes(&self, from: NodeId, to: NodeId) -> bool {
        !self.cut.contains(&(from, to))
            && !self.late_names.contains_key(&to)
            && !self.frozen.contains(&from)
            && !self.frozen.contains(&to)
    }

    /// Ends the stream from one node to another, which is dialled again at once. Both are told.
    pub(crate) fn end_stream(&mut self, from: NodeId, to: NodeId) {
        if let Some(link) = self.links.get_mut(&(from, to)) {
            link.messages.clear();
            self.lost.extend([(from, to), (to, from)]);
        }
    }

    /// Mostly a millisecond or two, now and then much longer.
    pub(crate) fn delay(&mut self) -> u64 {
        if self.is_calm {
            return 1;
        }
        if self.rng.random_ratio(1, 500) { self.rng.random_range(5..80) } else { self.rng.random_range(1..3) }
    }
}

/// Messages keep their order only if this is equal.
fn connection_of(message: &PeerMessage) -> u8 {
    match message {
        _ if message.calling_lane().is_some() => 1,
        PeerMessage::Answer { .. } => 2,
        _ if message.log_group().is_some() => 3,
        _ if message.is_snapshot() => 4,
        _ => 0,
    }
}

/// One node's end.
pub(crate) struct End {
    pub(crate) network: Arc<Network>,
    pub(crate) node: NodeId,
    log: Arc<MemoryEngine>,
}

impl Transport for End {
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError> {
        let mut state = self.network.state.lock();
        if let PeerMessage::Paxos(sent) = &message
            && let Err(broken) = check_promises(&*self.log, sent)
        {
            state.broken_promise.get_or_insert(broken);
        }
        if state.starved == Some(to)
            && matches!(&message, PeerMessage::Paxos(sent) if sent.group != SYSTEM_GROUP)
        {
            return Ok(());
        }
        let message = match state.send_on_link(self.node, to, message) {
            ControlFlow::Break(sent) => return sent,
            ControlFlow::Continue(message) => message,
        };
        let delay = state.delay() + state.wires.delay_stream(self.node, to);
        let now = state.now;
        let link = state.links.get_mut(&(self.node, to)).filter(|link| !link.broken);
        let link = link.ok_or(SendError::Disconnected)?;
        if link.messages.len() >= LINK_MAX {
            return Err(SendError::Full);
        }
        let before = link.messages.iter().rfind(|(_, other)| connection_of(other) == connection_of(&message));
        let arrival = (now + delay).max(before.map_or(0, |(at, _)| *at));
        let place = link.messages.partition_point(|(at, _)| *at <= arrival);
        link.messages.insert(place, (arrival, message));
        Ok(())
    }

    fn set_peers(&self, _: &[NodeAddress]) {
        // Names never change.
    }

    fn is_live(&self, node: NodeId) -> bool {
        let state = self.network.state.lock();
        node == self.node || state.links.get(&(node, self.node)).is_some_and(|link| !link.broken)
    }

    fn attach(&self, handler: Weak<dyn PeerHandler>) {
        self.network.state.lock().ports.get_mut(&self.node).expect("the node runs").handler = Some(handler);
    }

    fn open_links(&self, turns: usize, _: &[Arc<Poller>]) -> Option<Box<dyn Links>> {
        self.network.state.lock().ports.get_mut(&self.node)?.turns = turns;
        Some(Box::new(NodeLinks { network: self.network.clone(), node: self.node }))
    }

    fn prober(&self) -> Option<&dyn Prober> {
        self.network.state.lock().wires.are_watched().then_some(self as &dyn Prober)
    }

    fn shutdown(&self) {
        self.network.remove(self.node);
    }
}
