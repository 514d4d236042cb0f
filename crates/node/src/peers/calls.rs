//! The calls between this node and others that have no answer yet.
//!
//! Each lane has its own tables, so loops share no lock.
//!
//! Invariant: the unanswered calls of a transaction to one node are all in one lane, and so arrive in order. A statement
//! may change its thread at any wait, and a `Rollback` that overtook a request for locks would leave them behind.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_rpc::CallError;
use meridian_rpc::peer::Lane;
use meridian_shard::{Request, RequestId, Response};
use meridian_types::{GroupId, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Independently locked parts of the table of pins. The number is prime, since coarse clocks give round timestamps.
const PIN_STRIPES: u64 = 251;

/// A node that is called, and the first start of the calling transaction. All attempts have the same, so a retry follows
/// the rollback before it.
type Pin = (NodeId, Timestamp);

/// The lane of a transaction's unanswered calls, and their number.
type Pins = BTreeMap<Pin, (Lane, u32)>;

/// The recipient of the reply to a remote call.
pub(super) enum OnReply {
    /// Pass it to the waiting caller.
    Tell(oneshot::Sender<Result<Response, CallError>>),
    /// Feed it to this group as a closed timestamp.
    Close(GroupId),
    /// Pass it to the caller that waits for values of a sequence.
    Draw(oneshot::Sender<Bytes>),
}

/// A call to another node.
pub(super) struct Outgoing {
    pub(super) node: NodeId,
    pub(super) then: OnReply,
    pin: Option<Pin>,
    was_seen: bool,
}

impl Outgoing {
    pub(super) fn is_of_transaction(&self) -> bool {
        self.pin.is_some()
    }

    /// True if the caller has stopped waiting.
    pub(super) fn is_forgotten(&self) -> bool {
        match &self.then {
            OnReply::Tell(sender) => sender.is_closed(),
            OnReply::Draw(sender) => sender.is_closed(),
            OnReply::Close(_) => false,
        }
    }
}

/// The waiting calls of other nodes, by caller and id.
type Incoming = BTreeMap<(NodeId, u64), (GroupId, RequestId)>;

#[repr(align(128))]
struct Tables {
    /// The last id, and the calls by id.
    outgoing: Mutex<(u64, BTreeMap<u64, Outgoing>)>,
    incoming: Mutex<Incoming>,
}

pub(super) struct Calls {
    lanes: Vec<Tables>,
    pins: Vec<Mutex<Pins>>,
}

impl Calls {
    /// Ids must not repeat after a restart, so `seed` differs on each start.
    pub(super) fn new(seed: u64) -> Calls {
        let tables = |lane| Tables {
            outgoing: Mutex::new((seed << 26 | lane, BTreeMap::new())),
            incoming: Mutex::default(),
        };
        Calls {
            lanes: (0..Lane::COUNT as u64).map(tables).collect(),
            pins: std::iter::repeat_with(Mutex::default).take(PIN_STRIPES as usize).collect(),
        }
    }

    /// Registers a call, in `lane` unless its transaction is bound to another, and returns its id.
    pub(super) fn begin(&self, node: NodeId, mut lane: Lane, request: &Request, then: OnReply) -> u64 {
        let pin = request.transaction().map(|txn| (node, txn.first_start));
        if let Some(pin) = pin {
            let mut pins = self.pins(pin).lock();
            let (pinned, count) = pins.entry(pin).or_insert((lane, 0));
            *count += 1;
            lane = *pinned;
        }
        self.insert(lane, Outgoing { node, then, was_seen: false, pin })
    }

    /// Registers a draw, which belongs to no transaction, and returns its id.
    pub(super) fn begin_draw(&self, node: NodeId, lane: Lane, caller: oneshot::Sender<Bytes>) -> u64 {
        self.insert(lane, Outgoing { node, then: OnReply::Draw(caller), was_seen: false, pin: None })
    }

    fn insert(&self, lane: Lane, call: Outgoing) -> u64 {
        let (id, calls) = &mut *self.lanes[lane.index()].outgoing.lock();
        *id = id.wrapping_add(Lane::COUNT as u64);
        calls.insert(*id, call);
        *id
    }

    fn pins(&self, (_, start): Pin) -> &Mutex<Pins> {
        &self.pins[(start.as_nanos() % PIN_STRIPES) as usize]
    }

    fn unpin(&self, call: &Outgoing) {
        let Some(pin) = call.pin else { return };
        let mut pins = self.pins(pin).lock();
        let (_, count) = pins.get_mut(&pin).expect("a pin lasts as long as its calls");
        *count -= 1;
        if *count == 0 {
            pins.remove(&pin);
        }
    }

    /// Removes a call to another node.
    pub(super) fn end(&self, id: u64) -> Option<Outgoing> {
        let call = self.lanes[Lane::of_call(id).index()].outgoing.lock().1.remove(&id)?;
        self.unpin(&call);
        Some(call)
    }

    /// Removes calls to other nodes. Dropping one tells its caller that the node is unreachable.
    pub(super) fn end_if(&self, is_over: impl Fn(u64, &Outgoing) -> bool) -> Vec<(u64, Outgoing)> {
        let mut ended = Vec::new();
        for lane in &self.lanes {
            ended.extend(lane.outgoing.lock().1.extract_if(.., |id, call| is_over(*id, call)));
        }
        ended.iter().for_each(|(_, call)| self.unpin(call));
        ended
    }

    /// The nodes with calls that were unanswered at the last look, too.
    pub(super) fn awaited(&self) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for lane in &self.lanes {
            for call in lane.outgoing.lock().1.values_mut() {
                nodes.extend(std::mem::replace(&mut call.was_seen, true).then_some(call.node));
            }
        }
        nodes
    }

    /// The table for another node's call.
    pub(super) fn incoming(&self, call: u64) -> &Mutex<Incoming> {
        &self.lanes[Lane::of_call(call).index()].incoming
    }

    /// The ids of a peer's calls that wait here.
    pub(super) fn waiting_from(&self, peer: NodeId) -> Vec<u64> {
        let mut calls = Vec::new();
        for lane in &self.lanes {
            calls
                .extend(lane.incoming.lock().range((peer, 0)..=(peer, u64::MAX)).map(|((_, call), _)| *call));
        }
        calls
    }

    pub(super) fn clear(&self) {
        self.end_if(|_, _| true);
        self.lanes.iter().for_each(|lane| lane.incoming.lock().clear());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_types::TxnId;

    #[test]
    fn a_transaction_keeps_its_lane_while_a_call_is_unanswered() {
        let calls = Calls::new(u64::MAX);
        let call = |start, node, lane| {
            let id = TxnId { first_start: Timestamp::from_nanos(start), node: NodeId::new(1), seq: lane };
            let then = OnReply::Close(GroupId::new(1));
            calls.begin(NodeId::new(node), Lane::of_call(lane), &Request::Rollback { id }, then)
        };
        let lane = |id| Lane::of_call(id).index();
        let (first, second) = (call(10, 2, 1), call(10, 2, 2));
        assert_eq!([first, second, call(11, 2, 3), call(10, 3, 4)].map(lane), [1, 1, 3, 4]);
        calls.end(first).unwrap();
        assert_eq!(lane(call(10, 2, 5)), 1);
        assert_eq!(calls.end_if(|id, _| lane(id) == 1).len(), 2);
        assert_eq!(lane(call(10, 2, 5)), 5);
    }
}
