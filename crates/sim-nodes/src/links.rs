//! The links beside the streams of the [network](crate::network): log links between turns, and call links.
//!
//! ```text
//!   wanted --both nodes agree on their marks--> open --breaks, or is stalled for long--> closed --a pause--> wanted
//! ```
//! As in production, a link is dialled when it is first wanted, and its messages take the stream until then. A message
//! for a log link leaves only when its turn flushes, and is read only by the turn at the other end. Each link can stall
//! or break while all others between the same nodes go on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_rpc::peer::{Lane, Links, PeerHandler, PeerMessage, SendError, TURNS_MAX, share_of};
use meridian_types::{Gate, NodeId};
use rand::Rng;

use crate::network::{Arrivals, Network, State};

/// Milliseconds between two dials for one link.
const DIAL_PAUSE: u64 = 250;

/// A link on which nothing is acknowledged for so many milliseconds breaks.
const UNACKNOWLEDGED: u64 = 4_000;

/// Calls take the stream or one of so many lanes, as if their sessions ran on different loops.
const CALL_LANES: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Log(usize),
    Calls(Lane),
}

/// The node that dials, the other one, and the purpose.
type Key = (NodeId, NodeId, Purpose);

#[derive(Default)]
struct Link {
    /// The frames under way from the dialler, and those to it, each with the millisecond of its arrival.
    frames: [VecDeque<(u64, Vec<PeerMessage>)>; 2],
    /// It carries nothing before this millisecond.
    stalled_until: u64,
    stalled_since: Option<u64>,
    was_used: bool,
}

/// The links of all nodes.
#[derive(Default)]
pub(crate) struct AllLinks {
    open: BTreeMap<Key, Link>,
    wanted: BTreeSet<Key>,
    next_dial: BTreeMap<Key, u64>,
    /// The messages that wait for a flush, by their node and turn.
    unsent: BTreeMap<(NodeId, usize), BTreeMap<Key, Vec<PeerMessage>>>,
    /// The frames that wait for their turn, by its node and their link.
    unread: BTreeMap<(NodeId, Key), Vec<Vec<PeerMessage>>>,
    /// The call links whose end a node has yet to hear of. They get no successor before.
    ended: BTreeSet<(NodeId, Key)>,
}

fn log_key(a: NodeId, b: NodeId, number: usize) -> Key {
    (a.min(b), a.max(b), Purpose::Log(number))
}

fn other_end((dialler, acceptor, _): Key, node: NodeId) -> NodeId {
    if node == dialler { acceptor } else { dialler }
}

impl AllLinks {
    /// Closes links, and loses all that is on them.
    fn close(&mut self, is_over: impl Fn(Key) -> bool) {
        for (key, _) in self.open.extract_if(.., |key, _| is_over(*key)) {
            if let (dialler, acceptor, Purpose::Calls(_)) = key {
                self.ended.extend([(dialler, key), (acceptor, key)]);
            }
        }
        self.unsent.values_mut().for_each(|unsent| unsent.retain(|key, _| !is_over(*key)));
        self.unread.retain(|(_, key), _| !is_over(*key));
    }

    /// A stream between two nodes has ended, and takes their links along.
    pub(crate) fn close_between(&mut self, a: NodeId, b: NodeId) {
        self.close(|(dialler, acceptor, _)| (dialler, acceptor) == (a, b) || (dialler, acceptor) == (b, a));
    }

    pub(crate) fn remove_node(&mut self, node: NodeId) {
        self.close(|(dialler, acceptor, _)| node == dialler || node == acceptor);
        self.wanted.retain(|(dialler, ..)| *dialler != node);
        self.ended.retain(|(hears, _)| *hears != node);
    }
}

impl State {
    fn turns_of(&self, node: NodeId) -> usize {
        self.ports.get(&node).map_or(1, |port| port.turns)
    }

    fn log_links(&self, node: NodeId, peer: NodeId) -> usize {
        let is_open = self.ports.get(&node).is_some_and(|port| port.version.has(Gate::Replication4));
        if is_open { self.turns_of(node).max(self.turns_of(peer)) } else { 1 }
    }

    /// Puts a message on its link, or gives it back for the stream.
    pub(crate) fn send_on_link(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: PeerMessage,
    ) -> ControlFlow<Result<(), SendError>, PeerMessage> {
        let group = message.log_group();
        let key = match (&message, message.calling_lane(), group) {
            (.., Some(group)) => log_key(from, to, share_of(group, self.log_links(from, to))),
            (_, Some(lane), _) => (from, to, Purpose::Calls(lane)),
            (PeerMessage::Answer { id, .. } | PeerMessage::Drawn { id, .. }, ..) => {
                (to, from, Purpose::Calls(Lane::of_call(*id)))
            }
            _ => return ControlFlow::Continue(message),
        };
        let Some(link) = self.all_links.open.get_mut(&key) else {
            match key.2 {
                _ if key.0 != from => {}
                Purpose::Log(_) => drop(self.all_links.wanted.insert(key)),
                Purpose::Calls(Lane::STREAM) => {}
                Purpose::Calls(_) => return ControlFlow::Break(Err(SendError::Disconnected)),
            }
            return ControlFlow::Continue(message);
        };
        link.was_used |= key.0 == from;
        match group {
            Some(group) => {
                let turn = share_of(group, self.turns_of(from));
                self.all_links.unsent.entry((from, turn)).or_default().entry(key).or_default().push(message);
            }
            None => self.send_frame(from, key, vec![message]),
        }
        ControlFlow::Break(Ok(()))
    }

    fn send_frame(&mut self, from: NodeId, key: Key, messages: Vec<PeerMessage>) {
        let arrival = self.now + self.delay() + self.wires.cross((from, other_end(key, from))).0;
        let link = self.all_links.open.get_mut(&key).expect("a link takes its unsent messages along");
        link.frames[usize::from(from != key.0)].push_back((arrival, messages));
    }

    /// True if both ends would accept each other's hello.
    fn shakes_hands(&self, (dialler, acceptor, _): Key) -> bool {
        let knows = |node: NodeId, peer: NodeId| {
            let mark = self.handler(node).and_then(|handler| handler.agreed_mark(peer));
            self.passes(node, peer)
                && self.handler(peer).zip(mark).is_some_and(|(handler, mark)| handler.has_mark(mark))
        };
        self.wires.via(dialler, acceptor).is_none() && knows(dialler, acceptor) && knows(acceptor, dialler)
    }

    /// The next millisecond of all links.
    pub(crate) fn tick_links(&mut self, now: u64, arrivals: &mut BTreeMap<NodeId, Arrivals>) {
        for key in std::mem::take(&mut self.all_links.wanted) {
            let is_told = [key.0, key.1].iter().all(|node| !self.all_links.ended.contains(&(*node, key)));
            if is_told && self.all_links.next_dial.get(&key).is_none_or(|at| *at <= now) {
                self.all_links.next_dial.insert(key, now + DIAL_PAUSE);
                if self.shakes_hands(key) {
                    self.all_links.open.entry(key).or_default().was_used = true;
                }
            }
        }
        let (mut open, mut broken) = (std::mem::take(&mut self.all_links.open), Vec::new());
        for (&key, link) in &mut open {
            let mut is_stalled = false;
            for (frames, (from, to)) in link.frames.iter_mut().zip([(key.0, key.1), (key.1, key.0)]) {
                if frames.is_empty() {
                    continue;
                }
                if now < link.stalled_until || !self.passes(from, to) {
                    is_stalled = true;
                    continue;
                }
                while let Some((_, first)) = frames.front().filter(|(at, _)| *at <= now) {
                    if self.wires.swallows((from, to), first) {
                        is_stalled = true;
                        break;
                    }
                    let (_, messages) = frames.pop_front().expect("the front was just seen");
                    self.deliver(key, to, messages, arrivals.entry(to).or_default());
                }
            }
            link.stalled_since = is_stalled.then(|| link.stalled_since.unwrap_or(now));
            broken.extend(link.stalled_since.filter(|since| now - since > UNACKNOWLEDGED).map(|_| key));
        }
        self.all_links.open = open;
        broken.into_iter().for_each(|broken| self.all_links.close(|key| key == broken));
        for (node, key) in self.all_links.ended.extract_if(.., |(node, _)| !self.frozen.contains(node)) {
            if let Purpose::Calls(lane) = key.2 {
                arrivals.entry(node).or_default().ended.push((other_end(key, node), lane, node == key.0));
            }
        }
    }

    fn deliver(&mut self, key: Key, to: NodeId, messages: Vec<PeerMessage>, arrivals: &mut Arrivals) {
        self.delivered += messages.len() as u64;
        let from = other_end(key, to);
        match key.2 {
            Purpose::Calls(_) => arrivals.calls.push((from, messages)),
            Purpose::Log(number) => {
                self.all_links.unread.entry((to, key)).or_default().push(messages);
                arrivals
                    .ready
                    .push((number % self.turns_of(to), from.get() * TURNS_MAX as u32 + number as u32));
            }
        }
    }

    fn any_link(&mut self) -> Option<Key> {
        let count = self.all_links.open.len();
        self.all_links.open.keys().nth(self.rng.random_range(0..count.max(1))).copied()
    }
}

impl Network {
    /// Breaks one link, which is dialled again when it is wanted. Returns `false` if none is open.
    pub(crate) fn break_a_link(&self) -> bool {
        let mut state = self.state.lock();
        state.any_link().inspect(|broken| state.all_links.close(|key| key == *broken)).is_some()
    }

    /// Lets one link carry nothing for so many milliseconds. Returns `false` if none is open.
    pub(crate) fn stall_a_link(&self, millis: u64) -> bool {
        let mut state = self.state.lock();
        let (key, until) = (state.any_link(), state.now + millis);
        key.and_then(|key| state.all_links.open.get_mut(&key))
            .map(|link| link.stalled_until = until)
            .is_some()
    }
}

/// The links of one node.
pub(crate) struct NodeLinks {
    pub(crate) network: Arc<Network>,
    pub(crate) node: NodeId,
}

impl Links for NodeLinks {
    fn lane_to(&self, peer: NodeId, _bytes: usize) -> Lane {
        let mut state = self.network.state.lock();
        let lane = Lane::of_call(state.rng.random_range(0..=CALL_LANES));
        let key = (self.node, peer, Purpose::Calls(lane));
        if lane == Lane::STREAM || state.all_links.open.contains_key(&key) {
            return lane;
        }
        state.all_links.wanted.insert(key);
        Lane::STREAM
    }

    fn log_links(&self, peer: NodeId) -> usize {
        self.network.state.lock().log_links(self.node, peer)
    }

    fn has_unsent(&self, turn: usize) -> bool {
        self.network
            .state
            .lock()
            .all_links
            .unsent
            .get(&(self.node, turn))
            .is_some_and(|unsent| !unsent.is_empty())
    }

    fn flush(&self, turn: usize) {
        let mut state = self.network.state.lock();
        for (key, messages) in state.all_links.unsent.remove(&(self.node, turn)).unwrap_or_default() {
            state.send_frame(self.node, key, messages);
        }
    }

    /// Answers leave at once here, as those of a loop do.
    fn flush_answers(&self, _: usize) {}

    fn serve(&self, _: usize, token: u32, handler: &dyn PeerHandler) {
        let (peer, number) = (NodeId::new(token / TURNS_MAX as u32), token as usize % TURNS_MAX);
        let frames =
            self.network.state.lock().all_links.unread.remove(&(self.node, log_key(self.node, peer, number)));
        frames.into_iter().flatten().for_each(|messages| handler.receive_admitted(peer, messages));
    }

    fn close_idle(&self, awaited: &BTreeSet<NodeId>) {
        let links = &mut self.network.state.lock().all_links;
        let mut idle = BTreeSet::new();
        for (key, link) in
            links.open.iter_mut().filter(|(key, _)| key.0 == self.node && !awaited.contains(&key.1))
        {
            idle.extend((!std::mem::take(&mut link.was_used)).then_some(*key));
        }
        links.close(|key| idle.contains(&key));
    }
}
