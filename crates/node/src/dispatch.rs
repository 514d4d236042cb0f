//! Hands calls and the messages of peers to the parts of the node that they are for. It has no state of its own.

use std::sync::Arc;

use meridian_keys::local;
use meridian_paxos::Message;
use meridian_rpc::Call;
use meridian_rpc::peer::{Lane, Mark, PeerHandler, PeerMessage, ShardCall, SnapshotPart};
use meridian_rpc::probes::{LinkReport, Probed};
use meridian_shard::{ClosedTimestamp, Input, Outcome, ReadMode, ReadOp, Request, Response, ShardError};
use meridian_storage::{Family, WriteBatch};
use meridian_types::{Ballot, GroupId, NodeId};
use tokio::sync::oneshot;

use crate::background::Hurry;
use crate::inner::Inner;
use crate::replicas::cell::{Cell, Waiter};
use crate::replicas::driver::RequestState;
use crate::scans::ScanHost;
use crate::turn::lighten;

#[derive(Clone, Copy)]
pub(crate) struct Dispatch<'a> {
    inner: &'a Arc<Inner>,
}

impl<'a> Dispatch<'a> {
    pub(crate) fn new(inner: &'a Arc<Inner>) -> Self {
        Dispatch { inner }
    }

    /// A call to a replica on this node: a step on the caller's thread.
    pub(crate) fn call_local(self, group: GroupId, request: Request) -> Call {
        if let Some(census) = self.inner.replicas.answer_census(&request) {
            return Call::Ready(Some(Ok(census)));
        }
        let Some(cell) = self.inner.replicas.cells().get(group) else {
            return Call::Ready(Some(Err(self
                .inner
                .repairs
                .refuse_unlisted(self.inner, group, &request)
                .into())));
        };
        let mut receiver = None;
        let begun = self.inner.replicas.request(self.inner, &cell, request, self.inner.node, || {
            let (sender, answer) = oneshot::channel();
            receiver = Some(answer);
            Waiter::Local(sender)
        });
        match begun {
            RequestState::Ready(answer) => Call::Ready(Some(answer.map_err(Into::into))),
            RequestState::Waiting(_) => {
                Call::Pending { node: self.inner.node, answer: receiver.expect("a waiter was asked for") }
            }
        }
    }

    fn close_here(self, group: GroupId, answer: Result<Response, ShardError>) {
        if let Ok(Response::Closed { closed, through }) = answer
            && let Some(cell) = self.inner.replicas.cells().get(group)
        {
            let closed = ClosedTimestamp { ballot: Ballot::ZERO, closed, through };
            self.inner.replicas.step(self.inner, &cell, Input::Closed(closed));
        }
    }

    fn receive_call(self, from: NodeId, ShardCall { id, group, request, trace, is_low }: ShardCall) {
        if let Some(parent) = trace {
            let context =
                self.inner.peers.traces().begin_serving(parent, self.inner.node, (from, id), group, &request);
            meridian_trace::with(context, || self.serve_call(from, id, group, request));
        } else if crate::scans::is_long(id, &request) {
            self.inner.scans.queue_scan(self.inner, (from, id), group, request, None, is_low);
        } else {
            self.serve_call(from, id, group, request);
        }
    }

    /// A call that came from another node.
    pub(crate) fn serve_call(self, peer: NodeId, call: u64, group: GroupId, request: Request) {
        if let Some(census) = self.inner.replicas.answer_census(&request) {
            return self.inner.peers.send(peer, PeerMessage::Answer { id: call, result: Ok(census) });
        }
        let Some(cell) = self.inner.replicas.cells().get(group) else {
            let result = Err(ShardError::UnknownGroup { group });
            return self.inner.peers.send(peer, PeerMessage::Answer { id: call, result });
        };
        let is_unhurried = matches!(
            request,
            Request::Conclude { .. }
                | Request::ForgetAll { .. }
                | Request::Resolve { outcome: Outcome::Committed(_), key: None, .. }
        );
        // `request` registers the waiter under the replica's lock, before another thread can reply.
        let waiter = || Waiter::Remote { peer, call, is_unhurried };
        let begun = self.inner.replicas.request(self.inner, &cell, request, peer, waiter);
        match begun {
            RequestState::Ready(result) => self.inner.peers.answer(peer, call, result, is_unhurried),
            RequestState::Waiting(id) => {
                self.inner.peers.note_waiting(peer, call, group, id);
                // If another thread has already replied, it missed this entry, so remove it here.
                if !cell.core.lock().waiters.contains_key(&id) {
                    self.inner.peers.take_waiting(peer, call);
                }
            }
        }
    }

    fn cancel(self, peer: NodeId, call: u64) {
        self.inner.scans.cancel(peer, call);
        let Some((group, id)) = self.inner.peers.take_waiting(peer, call) else { return };
        let Some(cell) = self.inner.replicas.cells().get(group) else { return };
        let waiter = cell.core.lock().waiters.remove(&id);
        if waiter.is_some() {
            self.inner.replicas.step(self.inner, &cell, Input::Cancel(id));
        }
    }

    /// Hands a new replica the candidacy that came before it.
    pub(crate) fn receive_early(self, group: GroupId) {
        let early = self.inner.replicas.take_early(group);
        if let Some(envelope) = early {
            self.receive_one(envelope.from, PeerMessage::Paxos(envelope), &mut None);
        }
    }

    fn receive_one(self, from: NodeId, message: PeerMessage, last: &mut Option<Arc<Cell>>) {
        self.inner.peers.traces().receives(from, &message);
        match message {
            PeerMessage::Paxos(mut envelope) => {
                if envelope.to != self.inner.node || envelope.from != from {
                    tracing::warn!(from = from.get(), to = envelope.to.get(), "misdirected message");
                    return;
                }
                let is_heavy = matches!(
                    &envelope.message,
                    Message::Accept { entries, .. } | Message::Learn { entries, .. } if !entries.is_empty()
                );
                if is_heavy
                    && (self.inner.turns.is_backlog_full() || !self.inner.disk.rooms().takes_entries())
                {
                    self.inner.counters.accepts_lightened.add(1);
                    if !lighten(&mut envelope) {
                        return;
                    }
                }
                if last.as_ref().is_none_or(|cell| cell.group != envelope.group) {
                    *last = self.inner.replicas.cells().get(envelope.group);
                }
                match last {
                    Some(cell)
                        if self.inner.replicas.is_stranger(self.inner, cell, from, &envelope.message) => {}
                    Some(cell) => self.inner.replicas.step(
                        self.inner,
                        cell,
                        Input::Paxos { from, message: envelope.message },
                    ),
                    None => {
                        let group = envelope.group;
                        let is_expected = self.inner.replicas.note_early(envelope);
                        if self.inner.replicas.cells().get(group).is_some() {
                            // The split has listed the replica meanwhile, and may have missed the note.
                            self.receive_early(group);
                        } else if !is_expected {
                            self.inner.snapshots.report_unknown(self.inner, from, group);
                        }
                    }
                }
            }
            PeerMessage::TiedCall { id, request, tie } => {
                self.inner.scans.queue_scan(self.inner, (from, id), tie.group, request, Some(tie), false)
            }
            PeerMessage::Started { gateway, number } => self.inner.scans.on_started(gateway, number),
            PeerMessage::Call(call) => self.receive_call(from, call),
            PeerMessage::Calls(parts) => parts.into_iter().for_each(|part| self.receive_call(from, part)),
            PeerMessage::Answer { id, result } => {
                if let Some((group, result)) = self.inner.peers.on_answer(id, result) {
                    self.close_here(group, result);
                }
            }
            PeerMessage::Draw { id, message } => {
                let inner = Arc::downgrade(self.inner);
                self.inner.peers.on_draw(message, move |message| {
                    if let Some(inner) = inner.upgrade() {
                        inner.peers.send(from, PeerMessage::Drawn { id, message });
                    }
                });
            }
            PeerMessage::Drawn { id, message } => self.inner.peers.on_drawn(id, message),
            PeerMessage::Cancel { id } => self.cancel(from, id),
            PeerMessage::Closed(groups) => {
                for group in groups {
                    if let Some(cell) = self.inner.replicas.cells().get(group.group) {
                        self.inner.replicas.step(self.inner, &cell, Input::Closed(group.closed));
                    }
                }
            }
            PeerMessage::Beat(beat) => self.inner.replicas.on_beat(self.inner, from, &beat),
            PeerMessage::BeatAnswer(answer) => self.inner.replicas.on_beat_answer(self.inner, from, &answer),
            PeerMessage::NotMember { group, generation } => {
                self.inner.replicas.on_not_member(self.inner, group, generation)
            }
            PeerMessage::Copy(message) => self.inner.copies.receive(from, message),
            PeerMessage::Time(message) => self.inner.on_time(from, message),
            PeerMessage::Links(report) => self.inner.peers.link_health().hear(from, report),
            PeerMessage::Repair(message) => self.inner.repairs.receive(self.inner, from, message),
            PeerMessage::Marks(marks) => {
                if let Err(mark) = self.inner.peers.on_marks(from, marks) {
                    self.stop_voting_for_good(from, mark);
                }
            }
            PeerMessage::UnknownGroup { group } => {
                self.inner.snapshots.send_to_member(self.inner, from, group)
            }
            PeerMessage::SnapshotOffer { id, descriptor, applied, beside, bytes } => {
                self.inner.snapshots.on_offer(
                    self.inner,
                    from,
                    id,
                    SnapshotPart { descriptor, applied },
                    beside,
                    bytes,
                );
            }
            PeerMessage::SnapshotChunk { id, group, sequence, rows, last } => {
                self.inner.snapshots.on_chunk(self.inner, from, id, group, (sequence, last), &rows);
            }
            PeerMessage::SnapshotReply { id, verdict } => self.inner.snapshots.on_reply(from, id, verdict),
        }
    }

    /// This node went back in time. Its part in its groups is lost, as if its folder were.
    fn stop_voting_for_good(self, peer: NodeId, mark: Mark) {
        let detail = format!(
            "node {peer} remembers a later state of this node (mark {}) than its directory has: the directory was restored from a \
             copy, or the machine from a snapshot",
            mark.number
        );
        tracing::error!("{detail}; this node stops voting and leading");
        let mut batch = WriteBatch::new();
        batch.put(Family::Node, local::NODE_WENT_BACK, detail.into_bytes());
        if let Err(error) = self.inner.disk.write_log(&batch) {
            tracing::error!(%error, "it can't be noted for the next start, which will find out again");
        }
        self.inner.disk.mark_failed();
        let inner = Arc::clone(self.inner);
        self.inner.in_background("went-back".to_owned(), Hurry::Some, async move {
            for cell in inner.replicas.cells().all() {
                inner.replicas.step(&inner, &cell, Input::StorageFailed);
            }
        });
    }
}

impl ScanHost for Inner {
    fn serve_call(self: Arc<Self>, peer: NodeId, call: u64, group: GroupId, request: Request) {
        Dispatch::new(&self).serve_call(peer, call, group, request);
    }

    fn could_read(&self, group: GroupId, mode: ReadMode, ops: &[ReadOp]) -> bool {
        self.replicas.could_read(group, mode, ops)
    }

    fn is_stopped(&self) -> bool {
        Inner::is_stopped(self)
    }
}

/// The transport's callbacks into the node.
pub(crate) struct Handler(pub(crate) Arc<Inner>);

impl PeerHandler for Handler {
    fn receive(&self, from: NodeId, messages: Vec<PeerMessage>) {
        if self.0.is_stopped() {
            return;
        }
        self.0.counters.frames_received.add(1);
        let mut last = None;
        self.0
            .peers
            .admit(from, messages, |message| Dispatch::new(&self.0).receive_one(from, message, &mut last));
    }

    fn receive_admitted(&self, from: NodeId, messages: Vec<PeerMessage>) {
        if self.0.is_stopped() || self.0.peers.went_back() {
            return;
        }
        self.0.counters.frames_received.add(1);
        self.0.counters.link_frames.add(1);
        let mut last = None;
        messages.into_iter().for_each(|message| Dispatch::new(&self.0).receive_one(from, message, &mut last));
    }

    fn agreed_mark(&self, peer: NodeId) -> Option<Mark> {
        self.0.peers.agreed_mark(peer)
    }

    fn has_mark(&self, mark: Mark) -> bool {
        self.0.peers.has_mark(mark)
    }

    fn probed(&self, peer: NodeId, probed: Probed) {
        self.0.peers.link_health().note(peer, probed);
    }

    fn link_report(&self) -> LinkReport {
        self.0.peers.link_health().report()
    }

    fn hear_links(&self, from: NodeId, report: LinkReport) {
        self.0.peers.link_health().hear(from, report);
    }

    fn answers_lost(&self, peer: NodeId, lane: Lane) {
        self.0.peers.answers_lost(peer, lane);
    }

    fn callers_lost(&self, peer: NodeId, lane: Lane) {
        let calls = self.0.peers.waiting_from(peer).into_iter();
        calls
            .filter(|call| Lane::of_call(*call) == lane)
            .for_each(|call| Dispatch::new(&self.0).cancel(peer, call));
    }

    fn connected(&self, peer: NodeId) {
        self.0.peers.connected(peer);
        if !self.0.is_stopped() {
            self.0.peers.ask_for_agreement(peer);
        }
    }

    fn disconnected(&self, peer: NodeId) {
        self.0.peers.disconnected(peer);
        for call in self.0.peers.waiting_from(peer) {
            Dispatch::new(&self.0).cancel(peer, call);
        }
        self.0.snapshots.peer_lost(peer);
        if !self.0.is_stopped() {
            self.0.replicas.beats_lost(&self.0, peer);
        }
    }
}
