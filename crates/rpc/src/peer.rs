//! What nodes say to each other, and the seam over which they say it.
//!
//! A transport carries messages between ordered pairs of nodes. It keeps their order within each [`Lane`], and among
//! those [for the turn](PeerMessage::log_group) of one group except when their link opens. It may lose any of them (the
//! protocols above retransmit), never duplicates one, and bounds what it queues. It implements no protocol itself:
//! calls, answers and snapshots are matched up by the node.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
pub use meridian_kernel::Poller;
use meridian_paxos::{Command, Envelope, LogEntry, Message};
use meridian_shard::beats::{Beat, BeatAnswer, TimeMessage};
use meridian_shard::{
    ClosedTimestamp, ReadResult, Request, Response, Rewrite, ShardDescriptor, ShardError, Write,
};
use meridian_tuning::tunable;
use meridian_types::{Change, Duration, GroupId, KeyVersion, NodeId, Slot, Span};

use crate::admin::NodeAddress;
pub use crate::mark::Mark;
use crate::probes::{LinkReport, Probed, Prober};

/// Bytes that may wait for one peer. A peer that is this far behind gains nothing from older messages.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Messages that may wait for one peer.
pub const QUEUE_MESSAGES_MAX: usize = 65_536;

tunable! {
    /// A frame is closed at this size, so that one decode does not hold up what comes after it for long.
    pub const FRAME_BYTES: usize = 1 << 20, small = 512;

    /// The answer to a read of many keys or spans ends at this size, and the gateway asks for the rest. A larger one would
    /// fill the queue to its peer, and one above the largest message would end the connection.
    const ANSWER_BYTES: usize = 16 << 20, small = 100;
}

/// A node that was silent for this long is not live. Beats alone arrive ten times a second.
pub const LIVENESS: Duration = Duration::from_millis(1_500);

/// The most turns of a node, and so the most log links between two.
pub const TURNS_MAX: usize = 16;

const _: () = assert!(FRAME_BYTES.usual() < QUEUE_BYTES_MAX);

/// The closed timestamp of one group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupClosed {
    /// The group.
    pub group: GroupId,
    /// What its leader closed.
    pub closed: ClosedTimestamp,
}

/// One row of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotRow {
    /// Ordinal of the column family.
    pub family: u32,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

/// One group's part of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotPart {
    /// The shard as of the snapshot.
    pub descriptor: ShardDescriptor,
    /// Covered through.
    pub applied: Slot,
}

/// What comes along with a snapshot that passes a split.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotBeside {
    /// The span that the receiver's replica had when it told it.
    pub span: Span,
    /// All that the sender has in there and the receiver is a member of.
    pub parts: Vec<SnapshotPart>,
}

/// What the receiver of a snapshot says about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SnapshotVerdict {
    /// Chunks below this number are stored: go on. Zero accepts the offer.
    Received(u32),
    /// Not wanted, not possible yet, or out of step: give up.
    Refused,
    /// Installed.
    Installed,
    /// It would pass a split: the receiver's own replica has this span, and needs what else lives in there now. Offer
    /// it again together with that.
    Narrows(Span),
}

/// What two nodes tell each other of their histories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerMarks {
    /// The sender's last one.
    pub latest: Mark,
    /// The last one of the receiver that the sender has heard.
    pub yours: Mark,
    /// This one, which the receiver had heard last, is in the sender's history.
    pub confirms: Option<Mark>,
    /// The sender wants `yours` confirmed.
    pub asks: bool,
    /// The total of the time shifts of the sender's folder. Nodes agree only if theirs are equal.
    pub shift: meridian_types::Duration,
}

/// A request to one replica on another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardCall {
    /// Names the answer; unique over all incarnations of the sender.
    pub id: u64,
    /// Whose replica.
    pub group: GroupId,
    pub request: Request,
    /// The caller's span, where the client traces the statement.
    pub trace: Option<meridian_trace::Context>,
    /// The call serves a statement of low priority. Older nodes ignore it.
    pub is_low: bool,
}

/// A message between two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// Replication.
    Paxos(Envelope),
    /// A request to a shard replica on the receiver.
    Call(ShardCall),
    /// One request for several replicas on the receiver. Each part is answered by itself, so none waits for another.
    /// It has at least one part, and all ids name the same lane. Needs `Gate::Replication5`.
    Calls(Vec<ShardCall>),
    /// A scan that another replica is asked for too. Needs `Gate::Reads3`.
    TiedCall {
        /// Names the answer, as for any call.
        id: u64,
        /// The read.
        request: Request,
        /// Its shard and its twin.
        tie: crate::Tie,
    },
    /// The sender runs a tied request, so the receiver may drop its twin.
    Started {
        /// The node that has sent both.
        gateway: NodeId,
        /// Its number for the pair.
        number: u64,
    },
    /// The answer to a call.
    Answer {
        /// The call that it answers.
        id: u64,
        /// The answer.
        result: Result<Response, ShardError>,
    },
    /// Asks the holder of a sequence for values. It is sent only on a call link. Needs `Gate::Replication6`.
    Draw {
        /// Names the answer, as for any call.
        id: u64,
        /// Only the sequences of the two nodes read it.
        message: Bytes,
    },
    /// The answer to a draw.
    Drawn {
        /// The draw that it answers.
        id: u64,
        /// Empty if the node gives no values.
        message: Bytes,
    },
    /// Nobody waits for this call any more.
    Cancel {
        /// Which.
        id: u64,
    },
    /// Closed timestamps of the groups that the sender leads and that do not rest.
    Closed(Vec<GroupClosed>),
    /// For all groups that the sender leads and that rest. Empty ones are sent too: they say that it lives.
    Beat(Beat),
    /// The answer to a beat that asked for one.
    BeatAnswer(BeatAnswer),
    /// A message came for a group of which the sender of this one has no replica.
    UnknownGroup {
        /// Which.
        group: GroupId,
    },
    /// A message came from a replica that is no member of its group, by a descriptor of this generation. If the
    /// receiver's own is older, it was removed and goes.
    NotMember {
        /// Which group.
        group: GroupId,
        /// Of the sender's descriptor.
        generation: u64,
    },
    /// Where the sender's history has got to, and what it remembers of the receiver's.
    Marks(PeerMarks),
    /// The sender's links, for a peer whose probes may not get through. Needs `Gate::Machines4`.
    Links(LinkReport),
    /// A poll of a keeper of time, or its answer. Needs `Gate::Replication6`.
    Time(TimeMessage),
    /// Between the copies of available tables.
    Copy(crate::CopyMessage),
    /// Between replicas, for the keys of a bad block.
    Repair(crate::RepairMessage),
    /// A snapshot is ready to be streamed.
    SnapshotOffer {
        /// Names the stream.
        id: u64,
        /// The shard as of the snapshot.
        descriptor: ShardDescriptor,
        /// Covered through.
        applied: Slot,
        /// What comes along.
        beside: Option<SnapshotBeside>,
        /// What the rows take on the sender's disk, roughly; zero where that is not known.
        bytes: u64,
    },
    /// A chunk of a snapshot.
    SnapshotChunk {
        /// Of which stream.
        id: u64,
        /// The group, for the receiver's bookkeeping.
        group: GroupId,
        /// Ascending from 0.
        sequence: u32,
        /// The rows.
        rows: Vec<SnapshotRow>,
        /// Nothing follows.
        last: bool,
    },
    /// The receiver's answer to an offer or to chunks.
    SnapshotReply {
        /// Of which stream.
        id: u64,
        /// What it says.
        verdict: SnapshotVerdict,
    },
}

/// Overhead of one message in the accounting of queues.
const MESSAGE_OVERHEAD: usize = 64;

impl PeerMessage {
    /// About how many bytes the message takes; for the bounds of queues and frames.
    pub fn weight(&self) -> usize {
        MESSAGE_OVERHEAD
            + match self {
                PeerMessage::Paxos(envelope) => paxos_weight(&envelope.message),
                PeerMessage::Calls(parts) => {
                    parts.iter().map(|part| MESSAGE_OVERHEAD + request_weight(&part.request)).sum()
                }
                PeerMessage::Call(ShardCall { request, .. }) | PeerMessage::TiedCall { request, .. } => {
                    request_weight(request)
                }
                PeerMessage::Answer { result: Ok(Response::Read { results, .. }), .. } => {
                    results.iter().map(result_weight).sum()
                }
                PeerMessage::Answer { result: Ok(Response::Census(census)), .. } => {
                    48 * (census.changed.len() + census.spans.len())
                }
                PeerMessage::SnapshotChunk { rows, .. } => {
                    rows.iter().map(|r| r.key.len() + r.value.len() + 16).sum()
                }
                PeerMessage::Draw { message, .. } | PeerMessage::Drawn { message, .. } => message.len(),
                PeerMessage::Repair(message) => message.weight(),
                PeerMessage::Copy(message) => message.weight(),
                PeerMessage::Closed(groups) => groups.len() * 32,
                PeerMessage::Links(report) => 8 * report.links.len(),
                PeerMessage::Beat(beat) => 8 * beat.leaves.len() + 32 * beat.joins.len(),
                PeerMessage::BeatAnswer(answer) => 8 * answer.left.len(),
                PeerMessage::Answer { .. }
                | PeerMessage::Cancel { .. }
                | PeerMessage::UnknownGroup { .. }
                | PeerMessage::Started { .. }
                | PeerMessage::NotMember { .. }
                | PeerMessage::Marks(_)
                | PeerMessage::Time(_)
                | PeerMessage::SnapshotOffer { .. }
                | PeerMessage::SnapshotReply { .. } => 0,
            }
    }

    /// Drops the last rows of an answer above `ANSWER_BYTES`. The first result always stays. Needs `Gate::Replication6`.
    pub fn shorten_answer(&mut self) {
        let PeerMessage::Answer { result: Ok(Response::Read { results, .. }), .. } = self else { return };
        let [first @ (ReadResult::Value(_) | ReadResult::Rows { .. }), further @ ..] = &results[..] else {
            return;
        };
        let mut bytes = result_weight(first);
        let is_beyond = |result: &ReadResult| {
            bytes += result_weight(result);
            ANSWER_BYTES.is_exceeded_by(bytes)
        };
        if let Some(fitting) = further.iter().position(is_beyond) {
            results.truncate(1 + fitting);
        }
    }

    /// For the messages that turns exchange over log links: the group that chooses the link.
    pub fn log_group(&self) -> Option<GroupId> {
        match self {
            PeerMessage::Paxos(envelope) => Some(envelope.group),
            PeerMessage::Closed(groups) => groups.first().map(|closed| closed.group),
            _ => None,
        }
    }

    /// For the messages of a caller: the lane that they take.
    pub fn calling_lane(&self) -> Option<Lane> {
        match self {
            PeerMessage::Call(ShardCall { id, .. })
            | PeerMessage::Draw { id, .. }
            | PeerMessage::Cancel { id } => Some(Lane::of_call(*id)),
            PeerMessage::Calls(parts) => parts.first().map(|part| Lane::of_call(part.id)),
            _ => None,
        }
    }

    /// True for the messages of a snapshot's sender. They keep their order among themselves, and no other.
    pub fn is_snapshot(&self) -> bool {
        matches!(self, PeerMessage::SnapshotOffer { .. } | PeerMessage::SnapshotChunk { .. })
    }

    /// True for the messages that leases and clocks wait for. They may overtake any other, also one of their kind.
    pub fn is_urgent(&self) -> bool {
        matches!(self, PeerMessage::Beat(_) | PeerMessage::BeatAnswer(_) | PeerMessage::Time(_))
    }

    /// True for what must not be dropped because a queue is full: it is bounded by what the receiver asked for itself,
    /// and it would wait for it in vain.
    pub fn is_answer(&self) -> bool {
        matches!(
            self,
            PeerMessage::Answer { .. } | PeerMessage::Drawn { .. } | PeerMessage::SnapshotReply { .. }
        )
    }
}

fn entries_weight(entries: &[LogEntry]) -> usize {
    entries
        .iter()
        .map(|e| match &e.command {
            Command::Normal(bytes) => 32 + bytes.len(),
            Command::Noop | Command::Membership(_) => 32,
        })
        .sum()
}

fn paxos_weight(message: &Message) -> usize {
    match message {
        Message::Promise { accepted: entries, .. }
        | Message::Accept { entries, .. }
        | Message::Learn { entries, .. } => entries_weight(entries),
        _ => 0,
    }
}

fn writes_weight(writes: &[Write]) -> usize {
    writes.iter().map(|w| 16 + w.key.as_bytes().len() + w.value.as_ref().map_or(0, Bytes::len)).sum()
}

/// About how many bytes a request's keys and values take.
pub fn request_weight(request: &Request) -> usize {
    match request {
        Request::Stage { writes, .. }
        | Request::Hide { writes, .. }
        | Request::Fill { writes, .. }
        | Request::Commit { writes, .. }
        | Request::Prepare { writes, .. }
        | Request::Decide { writes, .. } => writes_weight(writes),
        Request::Rewrite { how: Rewrite::Ingest(versions), .. } => {
            versions.iter().map(KeyVersion::bytes).sum()
        }
        Request::Rewrite { how: Rewrite::IngestFile { file, .. }, .. }
        | Request::FillFile { file, .. }
        | Request::HideFile { file, .. } => file.len(),
        Request::Read { ops, .. } => ops.len() * 48,
        _ => 0,
    }
}

fn result_weight(result: &ReadResult) -> usize {
    match result {
        ReadResult::Value(value) => 8 + value.as_ref().map_or(0, Bytes::len),
        ReadResult::Rows { rows, .. } => 16 * rows.len() + rows.bytes(),
        ReadResult::Versions(page) => page.versions.iter().map(KeyVersion::bytes).sum(),
        ReadResult::Changed(_) => 8,
        ReadResult::Digest(digest) => 32 + digest.rest.as_ref().map_or(0, |key| key.as_bytes().len()),
        ReadResult::Changes { page, .. } => 16 + page.changes.iter().map(Change::bytes).sum::<usize>(),
    }
}

/// Why a message was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Too much waits already.
    #[error("queue to the peer is full")]
    Full,
    /// There is no connection.
    #[error("peer is not connected")]
    Disconnected,
}

/// The way of a call to its peer. The low bits of a call's id name it, so that its answer and its cancellation find it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Lane(pub(crate) u8);

impl Lane {
    /// The number of lanes. Loops share them on larger machines.
    pub const COUNT: usize = 64;

    /// The gRPC stream.
    pub const STREAM: Lane = Lane(0);

    /// The lane that a call's id names.
    pub fn of_call(id: u64) -> Lane {
        Lane((id % Lane::COUNT as u64) as u8)
    }

    /// A number below [`Lane::COUNT`].
    pub fn index(self) -> usize {
        self.0.into()
    }
}

/// The turn, or the log link, of a group among `count` of them. `count` is a power of two, so all groups of a link have
/// one turn at each end.
///
/// The id is hashed, because the parity of the bare id already deals out leaders. Nodes of one cluster must agree on
/// this function.
pub fn share_of(group: GroupId, count: usize) -> usize {
    // Fibonacci hashing spreads consecutive ids evenly over the high bits.
    group.get().wrapping_mul(0x9E37_79B9_7F4A_7C15).reverse_bits() as usize & (count - 1)
}

thread_local! {
    static CURRENT_TURN: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Declares that the calling thread calls [`Links::flush`] for this turn before it sleeps, so its answers wake no thread.
pub fn set_current_turn(turn: Option<usize>) {
    CURRENT_TURN.set(turn);
}

/// The turn that the calling thread is taking.
pub fn current_turn() -> Option<usize> {
    CURRENT_TURN.get()
}

/// The connections of a transport that the node's own threads drive. One thread at a time flushes and serves for a turn.
pub trait Links: Send + Sync {
    /// The lane for a call of this thread, which [weighs](request_weight) so many bytes.
    fn lane_to(&self, peer: NodeId, bytes: usize) -> Lane;

    /// The number of log links to a peer: the greater number of turns, or one below `Gate::Replication4`.
    fn log_links(&self, peer: NodeId) -> usize;

    /// True if [`Links::flush`] has work. The sender of a message for a log link has to wake its group's turn.
    fn has_unsent(&self, turn: usize) -> bool;

    /// Writes the messages of a turn's groups, and the answers that the turn has given.
    fn flush(&self, turn: usize);

    /// Writes only the answers.
    fn flush_answers(&self, turn: usize);

    /// Queues an answer that leaves with the next message of its link, or at [`Links::send_unhurried`]. Returns the
    /// answer if its call came over no link.
    fn queue_unhurried(&self, _to: NodeId, answer: PeerMessage) -> Option<PeerMessage> {
        Some(answer)
    }

    /// Has the answers written that no other message has taken along. The node calls this at intervals.
    fn send_unhurried(&self) {}

    /// Reads and writes the link that was reported to a turn as `token`.
    fn serve(&self, turn: usize, token: u32, handler: &dyn PeerHandler);

    /// Closes the links that this node has dialled, and has not used since the last call of this method. Links to the
    /// `awaited` nodes stay, because a call may wait for a lock for any time.
    fn close_idle(&self, awaited: &BTreeSet<NodeId>);
}

/// Carries messages to other nodes.
pub trait Transport: Send + Sync {
    /// Queues `message` for `to`. Never blocks, never calls back.
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError>;

    /// The address book, complete. Nodes that are not in it any more are disconnected.
    fn set_peers(&self, peers: &[NodeAddress]);

    /// True when the node was heard from within [`LIVENESS`].
    fn is_live(&self, node: NodeId) -> bool;

    /// Where incoming messages go. Messages that arrive before are dropped.
    fn attach(&self, handler: Weak<dyn PeerHandler>);

    /// Begins to use links, if the transport has any. Each turn waits at its poller; simulated turns have none.
    fn open_links(&self, _turns: usize, _pollers: &[Arc<Poller>]) -> Option<Box<dyn Links>> {
        None
    }

    /// Probes and detours, if the transport has a network below it. Their use needs `Gate::Machines4`.
    fn prober(&self) -> Option<&dyn Prober> {
        None
    }

    /// Ends all connections and drops what is queued. No delivery begins after the return; one under way may still end.
    fn shutdown(&self);
}

/// Receives messages from other nodes. May be called from several threads, but for one connection from one at a time.
pub trait PeerHandler: Send + Sync {
    /// These came, in the order in which they were sent.
    fn receive(&self, from: NodeId, messages: Vec<PeerMessage>);

    /// `peer` has connected: it may have been away, and be another than it was.
    fn connected(&self, _peer: NodeId) {}

    /// A connection from or to `peer` ended: answers that were under way may be lost.
    fn disconnected(&self, peer: NodeId);

    /// As [`PeerHandler::receive`], from a link whose ends have compared their marks.
    fn receive_admitted(&self, from: NodeId, messages: Vec<PeerMessage>) {
        self.receive(from, messages);
    }

    /// The last mark that was heard of `peer`, once both agree on their histories. No link opens before.
    fn agreed_mark(&self, _peer: NodeId) -> Option<Mark> {
        None
    }

    /// True for a mark in this node's own history.
    fn has_mark(&self, _mark: Mark) -> bool {
        false
    }

    /// The result of one of this node's probes.
    fn probed(&self, _peer: NodeId, _probed: Probed) {}

    /// This node's report, for a probe or its answer.
    fn link_report(&self) -> LinkReport {
        LinkReport::default()
    }

    /// A peer's report came with a probe or its answer.
    fn hear_links(&self, _from: NodeId, _report: LinkReport) {}

    /// A link ended, and this node's calls in it get no answer.
    fn answers_lost(&self, _peer: NodeId, _lane: Lane) {}

    /// A link ended, and no gateway waits for the calls that came in it.
    fn callers_lost(&self, _peer: NodeId, _lane: Lane) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fill_weighs_as_much_as_its_rows() {
        let write = Write { key: meridian_types::Key::MIN, value: Some(Bytes::from(vec![0; 1_000])) };
        let fill = Request::Fill { at: Default::default(), until: Default::default(), writes: vec![write] };
        assert!(request_weight(&fill) > 1_000);
    }

    #[test]
    fn a_heavy_answer_keeps_its_first_results() {
        let rows = Bytes::from(vec![0; 20 << 20]);
        let kept = |megabytes: &[usize]| {
            let results =
                megabytes.iter().map(|size| ReadResult::Value(Some(rows.slice(..size << 20)))).collect();
            let read = Response::Read {
                results,
                read_ts: Default::default(),
                registration: None,
                was_queued: false,
            };
            let mut answer = PeerMessage::Answer { id: 1, result: Ok(read) };
            answer.shorten_answer();
            answer.weight() >> 20
        };
        assert_eq!([kept(&[5, 5, 5]), kept(&[5, 5, 7, 1]), kept(&[20, 1]), kept(&[])], [15, 10, 20, 0]);
    }
}
