//! The other nodes, as this one sees them: the ways to them, the calls under way, their liveness and their histories.
//!
//! [`Peers`] sends, and keeps the books. It knows no replica: [`crate::dispatch`] hands incoming messages to those.

mod calls;
pub(crate) mod contacts;
pub(crate) mod draws;
pub(crate) mod link_health;
pub(crate) mod marks;
pub(crate) mod regions;
pub(crate) mod round_trips;
pub(crate) mod traces;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use meridian_paxos::Envelope;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{
    GroupClosed, Lane, Links, PeerMessage, SendError, ShardCall, Transport, current_turn, request_weight,
    share_of,
};
use meridian_rpc::{Call, CallError, Tie};
use meridian_shard::{Request, RequestId, Response, ShardError};
use meridian_storage::StorageError;
use meridian_types::{ClusterVersion, Gate, GroupId, NodeId, Timestamp};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use self::calls::{Calls, OnReply};
use self::contacts::Contacts;
use self::draws::Holder;
use self::link_health::LinkHealth;
use self::marks::Marks;
use self::regions::Regions;
use self::round_trips::RoundTrips;
use self::traces::Traces;
use crate::NodeConfig;
use crate::clock::NodeClock;
use crate::counters::Counters;
use crate::driver::{Driver, Worker};
use crate::planted::Bugs;
use crate::replicas::cell::Waiter;

type Answer = Result<Response, ShardError>;

pub(crate) struct Peers {
    node: NodeId,
    seed: u64,
    transport: Arc<dyn Transport>,
    /// The direct connections of the turns and loops, if the transport has any.
    links: Option<Box<dyn Links>>,
    turns: usize,
    driver: Arc<dyn Driver>,
    /// The address book without this node.
    others: Mutex<Vec<NodeId>>,
    calls: Calls,
    holder: OnceLock<Holder>,
    contacts: Contacts,
    regions: Regions,
    round_trips: RoundTrips,
    link_health: LinkHealth,
    /// Where this node's history has got to, and the others' as they have said.
    marks: Marks,
    traces: Traces,
    version: OnceLock<Arc<ClusterVersion>>,
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    bugs: Bugs,
}

impl Peers {
    /// Reads the marks back, and has the driver open the links.
    pub(crate) fn new(
        config: &NodeConfig,
        driver: &Arc<dyn Driver>,
        counters: &Arc<Counters>,
        bugs: &Bugs,
    ) -> Result<Peers, StorageError> {
        Ok(Peers {
            node: config.node,
            seed: config.seed,
            transport: config.transport.clone(),
            marks: Marks::load(&*config.log)?,
            links: driver.prepare(config.options.turns, &*config.transport)?,
            turns: config.options.turns,
            driver: driver.clone(),
            others: Mutex::default(),
            calls: Calls::new(config.seed),
            holder: OnceLock::new(),
            contacts: Contacts::default(),
            regions: Regions::default(),
            round_trips: RoundTrips::default(),
            link_health: LinkHealth::new(config.node, counters.clone(), bugs.clone()),
            traces: Traces::default(),
            version: OnceLock::new(),
            clock: config.clock.clone(),
            counters: counters.clone(),
            bugs: bugs.clone(),
        })
    }

    /// Only the first call counts.
    pub(crate) fn set_version(&self, version: Arc<ClusterVersion>) {
        self.version.get_or_init(|| version);
    }

    pub(crate) fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    pub(crate) fn links(&self) -> Option<&dyn Links> {
        self.links.as_deref()
    }

    pub(crate) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    pub(crate) fn regions(&self) -> &Regions {
        &self.regions
    }

    pub(crate) fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    pub(crate) fn link_health(&self) -> &LinkHealth {
        &self.link_health
    }

    pub(crate) fn traces(&self) -> &Traces {
        &self.traces
    }

    /// Takes the complete address book.
    pub(crate) fn set_book(&self, book: &[NodeAddress]) {
        self.transport.set_peers(book);
        let mut others = self.others.lock();
        *others = book.iter().map(|address| address.node).filter(|node| *node != self.node).collect();
        self.contacts.set_nodes(&others);
    }

    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.others.lock().clone()
    }

    pub(crate) fn connected(&self, peer: NodeId) {
        self.marks.connected(peer);
    }

    /// Ends this node's calls to a peer whose connection has ended.
    pub(crate) fn disconnected(&self, peer: NodeId) {
        self.marks.disconnected(peer);
        self.calls.end_if(|_, call| call.node == peer);
    }
}

/// Messages.
impl Peers {
    /// Sends a message, or drops it if there is no connection. The protocols retransmit.
    pub(crate) fn send(&self, to: NodeId, message: PeerMessage) {
        self.try_send(to, message);
    }

    /// Like [`Peers::send`]; returns `false` if the message was dropped.
    pub(crate) fn try_send(&self, to: NodeId, message: PeerMessage) -> bool {
        let group = message.log_group();
        let sent = self.queue(to, message);
        if let Some(group) = group {
            self.send_soon(group);
        }
        sent
    }

    /// Sends closed timestamps, each over the link of its group.
    pub(crate) fn send_closed(&self, to: NodeId, groups: Vec<GroupClosed>) {
        let links = self.links().map_or(1, |links| links.log_links(to));
        let mut by_link: BTreeMap<usize, Vec<GroupClosed>> = BTreeMap::new();
        for closed in groups {
            by_link.entry(share_of(closed.group, links)).or_default().push(closed);
        }
        by_link.into_values().for_each(|groups| self.send(to, PeerMessage::Closed(groups)));
    }

    /// Queues messages without waking their turn, which would miss the log write that follows them.
    pub(crate) fn send_all(&self, envelopes: impl Iterator<Item = Envelope>) {
        for envelope in envelopes {
            self.queue(envelope.to, PeerMessage::Paxos(envelope));
        }
    }

    /// Wakes a group's turn if messages wait for it.
    pub(crate) fn send_soon(&self, group: GroupId) {
        let turn = share_of(group, self.turns);
        if current_turn() != Some(turn) && self.links().is_some_and(|links| links.has_unsent(turn)) {
            self.driver.wake(Worker::Turn(turn));
        }
    }

    fn queue(&self, to: NodeId, message: PeerMessage) -> bool {
        self.traces.sends(to, &message);
        let sent = self.transport.send(to, message).is_ok();
        let counter = if sent { &self.counters.messages_sent } else { &self.counters.messages_dropped };
        counter.add(1);
        sent
    }
}

/// This node's calls to replicas on other nodes.
impl Peers {
    pub(crate) fn call(&self, node: NodeId, group: GroupId, request: Request) -> Call {
        let (part, call) = self.open_call(node, self.lane_to(node, &request), group, request);
        let id = part.id;
        let Err(error) = self.send_request(node, PeerMessage::Call(part)) else { return call };
        self.calls.end(id);
        Call::Ready(Some(Err(error)))
    }

    /// The lane of this thread's calls.
    pub(crate) fn lane_to(&self, node: NodeId, request: &Request) -> Lane {
        self.links().map_or(Lane::STREAM, |links| links.lane_to(node, request_weight(request)))
    }

    /// Registers a call before it is sent, since its answer may arrive before the sending returns. It takes `lane`
    /// unless its transaction is bound to another.
    pub(crate) fn open_call(
        &self,
        node: NodeId,
        lane: Lane,
        group: GroupId,
        request: Request,
    ) -> (ShardCall, Call) {
        let (sender, answer) = oneshot::channel();
        let id = self.calls.begin(node, lane, &request, OnReply::Tell(sender));
        let (trace, is_low) = (meridian_trace::current(), meridian_kernel::is_low_thread());
        (ShardCall { id, group, request, trace, is_low }, Call::Pending { node, answer })
    }

    /// Sends registered calls as one request for each lane. If that fails, their callers get the error.
    pub(crate) fn send_calls(&self, node: NodeId, mut parts: Vec<ShardCall>) {
        while let Some(lane) = parts.first().map(|part| Lane::of_call(part.id)) {
            let others = parts.extract_if(.., |part| Lane::of_call(part.id) != lane).collect();
            let ids: SmallVec<[u64; 16]> = parts.iter().map(|part| part.id).collect();
            if let Err(error) = self.send_request(node, PeerMessage::Calls(parts)) {
                for call in ids.into_iter().filter_map(|id| self.calls.end(id)) {
                    if let OnReply::Tell(sender) = call.then {
                        drop(sender.send(Err(error.clone())));
                    }
                }
            }
            parts = others;
        }
    }

    fn send_request(&self, node: NodeId, request: PeerMessage) -> Result<(), CallError> {
        self.counters.remote_calls.add(1);
        self.counters.link_calls.add((request.calling_lane() != Some(Lane::STREAM)).into());
        self.transport.send(node, request).map_err(|error| match error {
            SendError::Full => ShardError::Overloaded.into(),
            SendError::Disconnected => CallError::Unreachable { node },
        })
    }

    /// Sends one of two tied scans.
    pub(crate) fn call_tied(&self, node: NodeId, request: Request, tie: Tie) -> Call {
        self.counters.remote_calls.add(1);
        let (sender, answer) = oneshot::channel();
        let id = self.calls.begin(node, Lane::STREAM, &request, OnReply::Tell(sender));
        if self.transport.send(node, PeerMessage::TiedCall { id, request, tie }).is_ok() {
            return Call::Pending { node, answer };
        }
        self.calls.end(id);
        Call::Ready(Some(Err(CallError::Unreachable { node })))
    }

    /// Asks the leader to close a timestamp for a local reader. If the request is lost, the replica asks again.
    pub(crate) fn ask_to_close(&self, leader: NodeId, group: GroupId, at: Timestamp) {
        let request = Request::CloseTimestamp { at };
        let id = self.calls.begin(leader, self.lane_to(leader, &request), &request, OnReply::Close(group));
        self.counters.link_calls.add((Lane::of_call(id) != Lane::STREAM).into());
        let message = PeerMessage::Call(ShardCall { id, group, request, trace: None, is_low: false });
        if self.transport.send(leader, message).is_err() {
            self.calls.end(id);
        }
    }

    /// Passes an answer to its caller. The answer to [`Peers::ask_to_close`] is returned with its group instead.
    pub(crate) fn on_answer(&self, id: u64, answer: Answer) -> Option<(GroupId, Answer)> {
        match self.calls.end(id)?.then {
            // The caller may have stopped waiting.
            OnReply::Tell(sender) => drop(sender.send(answer.map_err(Into::into))),
            OnReply::Close(group) => return Some((group, answer)),
            OnReply::Draw(_) => {}
        }
        None
    }

    pub(crate) fn answers_lost(&self, peer: NodeId, lane: Lane) {
        self.calls.end_if(|id, call| call.node == peer && Lane::of_call(id) == lane);
    }

    /// Cancels the calls whose callers have stopped waiting.
    pub(crate) fn cancel_forgotten(&self) {
        for (id, call) in self.calls.end_if(|_, call| call.is_forgotten()) {
            self.send(call.node, PeerMessage::Cancel { id });
        }
    }

    /// The same at once for the losers of hedges and ties at one node.
    pub(crate) fn cancel_losers(&self, node: NodeId) {
        let lost = self
            .calls
            .end_if(|_, call| call.node == node && call.is_forgotten() && !call.is_of_transaction());
        lost.into_iter().for_each(|(id, _)| self.send(node, PeerMessage::Cancel { id }));
    }

    /// The nodes with calls that were unanswered at the last look, too.
    pub(crate) fn awaited(&self) -> BTreeSet<NodeId> {
        self.calls.awaited()
    }

    /// Drops the calls in both directions.
    pub(crate) fn drop_calls(&self) {
        self.calls.clear();
    }
}

/// The calls of other nodes that wait here.
impl Peers {
    pub(crate) fn note_waiting(&self, peer: NodeId, call: u64, group: GroupId, id: RequestId) {
        self.calls.incoming(call).lock().insert((peer, call), (group, id));
    }

    /// Forgets a call, and returns its request at the replica.
    pub(crate) fn take_waiting(&self, peer: NodeId, call: u64) -> Option<(GroupId, RequestId)> {
        self.calls.incoming(call).lock().remove(&(peer, call))
    }

    pub(crate) fn waiting_from(&self, peer: NodeId) -> Vec<u64> {
        self.calls.waiting_from(peer)
    }

    /// Sends a reply, to a gateway here or elsewhere. It is dropped if the waiter is gone.
    pub(crate) fn deliver(&self, waiter: Waiter, answer: Answer) {
        match waiter {
            Waiter::Local(sender) => drop(sender.send(answer.map_err(Into::into))),
            Waiter::Remote { peer, call, is_unhurried } => {
                self.take_waiting(peer, call);
                self.answer(peer, call, answer, is_unhurried);
            }
        }
    }

    /// Answers another node's call. An unhurried answer leaves with the next frame.
    pub(crate) fn answer(&self, peer: NodeId, call: u64, answer: Answer, is_unhurried: bool) {
        // A refusal is urgent: the caller has to try elsewhere.
        let links = self.links().filter(|_| is_unhurried && answer.is_ok());
        let mut message = PeerMessage::Answer { id: call, result: answer };
        if self.version.get().is_some_and(|version| version.has(Gate::Replication6)) {
            message.shorten_answer();
        }
        let Some(links) = links else { return self.send(peer, message) };
        self.traces.sends(peer, &message);
        match links.queue_unhurried(peer, message) {
            Some(message) => self.send(peer, message),
            None => self.counters.messages_sent.add(1),
        }
    }
}
