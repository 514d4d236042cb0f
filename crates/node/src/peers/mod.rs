//! Calls to local and remote replicas, and the dispatch of incoming messages.

pub(crate) mod calls;
pub(crate) mod contacts;
pub(crate) mod marks;
pub(crate) mod round_trips;

use std::sync::Arc;

use meridian_paxos::Message;
use meridian_rpc::peer::{Lane, Mark, PeerHandler, PeerMessage, SendError, SnapshotPart};
use meridian_rpc::{Call, CallError};
use meridian_shard::{ClosedTimestamp, Input, Request, Response, ShardError};
use meridian_types::{Ballot, GroupId, NodeId, Timestamp};
use tokio::sync::oneshot;

use crate::inner::Inner;
use crate::peers::calls::OnReply;
use crate::replicas::cell::{Cell, Waiter};
use crate::replicas::driver::RequestState;
use crate::turn::lighten;

impl Inner {
    /// A call to a replica on this node: a step on the caller's thread.
    pub(crate) fn call_local(self: &Arc<Self>, group: GroupId, request: Request) -> Call {
        self.counters.local_calls.add(1);
        if let Some(census) = self.answer_census(&request) {
            return Call::Ready(Some(Ok(census)));
        }
        let Some(cell) = self.cells.get(group) else {
            return Call::Ready(Some(Err(ShardError::UnknownGroup { group }.into())));
        };
        let mut receiver = None;
        let begun = self.request(&cell, request, self.node, || {
            let (sender, answer) = oneshot::channel();
            receiver = Some(answer);
            Waiter::Local(sender)
        });
        match begun {
            RequestState::Ready(answer) => Call::Ready(Some(answer.map_err(Into::into))),
            RequestState::Waiting(_) => {
                Call::Pending { node: self.node, answer: receiver.expect("a waiter was asked for") }
            }
        }
    }

    /// A call to a replica on another node.
    pub(crate) fn call_remote(&self, node: NodeId, group: GroupId, request: Request) -> Call {
        self.counters.remote_calls.add(1);
        let (sender, answer) = oneshot::channel();
        // Register first: the reply may arrive before `send` returns.
        let id = self.begin_call(node, &request, OnReply::Tell(sender));
        let trace = meridian_trace::current();
        let error = match self.transport.send(node, PeerMessage::Call { id, group, request, trace }) {
            Ok(()) => return Call::Pending { node, answer },
            Err(SendError::Full) => ShardError::Overloaded.into(),
            Err(SendError::Disconnected) => CallError::Unreachable { node },
        };
        self.calls.end(id);
        Call::Ready(Some(Err(error)))
    }

    /// Chooses the lane of a call, and returns its id.
    pub(crate) fn begin_call(&self, node: NodeId, request: &Request, then: OnReply) -> u64 {
        let links = self.links.as_ref();
        let id = self.calls.begin(
            node,
            links.map_or(Lane::STREAM, |links| links.lane_to(node, request)),
            request,
            then,
        );
        self.counters.link_calls.add((Lane::of_call(id) != Lane::STREAM).into());
        id
    }

    /// Asks the leader to close a timestamp for a local reader. If the request is lost, the replica asks again.
    pub(crate) fn ask_to_close(&self, leader: NodeId, group: GroupId, at: Timestamp) {
        let request = Request::CloseTimestamp { at };
        let id = self.begin_call(leader, &request, OnReply::Close(group));
        let message = PeerMessage::Call { id, group, request, trace: None };
        if self.transport.send(leader, message).is_err() {
            self.calls.end(id);
        }
    }

    fn close_here(self: &Arc<Self>, group: GroupId, answer: Result<Response, ShardError>) {
        if let Ok(Response::Closed { closed, through }) = answer
            && let Some(cell) = self.cells.get(group)
        {
            let closed = ClosedTimestamp { ballot: Ballot::ZERO, closed, through };
            self.step(&cell, Input::Closed(closed));
        }
    }

    /// A call that came from another node.
    pub(crate) fn serve_call(self: &Arc<Self>, peer: NodeId, call: u64, group: GroupId, request: Request) {
        if let Some(census) = self.answer_census(&request) {
            return self.send(peer, PeerMessage::Answer { id: call, result: Ok(census) });
        }
        let Some(cell) = self.cells.get(group) else {
            let result = Err(ShardError::UnknownGroup { group });
            return self.send(peer, PeerMessage::Answer { id: call, result });
        };
        // `request` registers the waiter under the replica's lock, before another thread can reply.
        let begun = self.request(&cell, request, peer, || Waiter::Remote { peer, call });
        match begun {
            RequestState::Ready(result) => self.send(peer, PeerMessage::Answer { id: call, result }),
            RequestState::Waiting(id) => {
                self.calls.incoming(call).lock().insert((peer, call), (group, id));
                // If another thread has already replied, it missed this entry, so remove it here.
                if !cell.core.lock().waiters.contains_key(&id) {
                    self.calls.incoming(call).lock().remove(&(peer, call));
                }
            }
        }
    }

    fn cancel(self: &Arc<Self>, peer: NodeId, call: u64) {
        self.scans.cancel(peer, call);
        let noted = self.calls.incoming(call).lock().remove(&(peer, call));
        let Some((group, id)) = noted else { return };
        let Some(cell) = self.cells.get(group) else { return };
        let waiter = cell.core.lock().waiters.remove(&id);
        if waiter.is_some() {
            self.step(&cell, Input::Cancel(id));
        }
    }

    /// Hands a new replica the candidacy that came before it.
    pub(crate) fn receive_early(self: &Arc<Self>, group: GroupId) {
        let early = self.early.lock().take(group, self.clock.mono());
        if let Some(envelope) = early {
            self.receive_one(envelope.from, PeerMessage::Paxos(envelope), &mut None);
        }
    }

    fn receive_one(self: &Arc<Self>, from: NodeId, message: PeerMessage, last: &mut Option<Arc<Cell>>) {
        self.traces.receives(from, &message);
        match message {
            PeerMessage::Paxos(mut envelope) => {
                if envelope.to != self.node || envelope.from != from {
                    tracing::warn!(from = from.get(), to = envelope.to.get(), "misdirected message");
                    return;
                }
                let is_heavy = matches!(
                    &envelope.message,
                    Message::Accept { entries, .. } | Message::Learn { entries, .. } if !entries.is_empty()
                );
                if is_heavy && (self.turns.is_backlog_full() || !self.disk.rooms().takes_entries()) {
                    self.counters.accepts_lightened.add(1);
                    if !lighten(&mut envelope) {
                        return;
                    }
                }
                if last.as_ref().is_none_or(|cell| cell.group != envelope.group) {
                    *last = self.cells.get(envelope.group);
                }
                match last {
                    Some(cell) if self.is_stranger(cell, from, &envelope.message) => {}
                    Some(cell) => self.step(cell, Input::Paxos { from, message: envelope.message }),
                    None => {
                        let group = envelope.group;
                        let is_expected = self.early.lock().note(envelope, self.clock.mono());
                        if self.cells.get(group).is_some() {
                            // The split has listed the replica meanwhile, and may have missed the note.
                            self.receive_early(group);
                        } else if !is_expected {
                            self.snapshots.report_unknown(self, from, group);
                        }
                    }
                }
            }
            PeerMessage::TiedCall { id, request, tie } => {
                self.queue_scan((from, id), tie.group, request, Some(tie))
            }
            PeerMessage::Started { gateway, number } => self.on_started(gateway, number),
            PeerMessage::Call { id, group, request, trace: None } if crate::scans::is_long(id, &request) => {
                self.queue_scan((from, id), group, request, None);
            }
            PeerMessage::Call { id, group, request, trace: None } => {
                self.serve_call(from, id, group, request)
            }
            PeerMessage::Call { id, group, request, trace: Some(parent) } => {
                self.serve_traced(parent, (from, id), group, request)
            }
            PeerMessage::Answer { id, result } => {
                let waiting = self.calls.end(id);
                match waiting.map(|w| w.then) {
                    // The caller may have stopped waiting.
                    Some(OnReply::Tell(sender)) => drop(sender.send(result.map_err(Into::into))),
                    Some(OnReply::Close(group)) => self.close_here(group, result),
                    None => {}
                }
            }
            PeerMessage::Cancel { id } => self.cancel(from, id),
            PeerMessage::Closed(groups) => {
                for group in groups {
                    if let Some(cell) = self.cells.get(group.group) {
                        self.step(&cell, Input::Closed(group.closed));
                    }
                }
            }
            PeerMessage::Beat(beat) => self.on_beat(from, &beat),
            PeerMessage::BeatAnswer(answer) => self.on_beat_answer(from, &answer),
            PeerMessage::NotMember { group, generation } => self.on_not_member(group, generation),
            PeerMessage::Copy(message) => self.copies.receive(from, message),
            PeerMessage::Marks(marks) => self.on_marks(from, marks),
            PeerMessage::UnknownGroup { group } => self.snapshots.on_unknown_group(self, from, group),
            PeerMessage::SnapshotOffer { id, descriptor, applied, beside, bytes } => {
                self.snapshots.on_offer(self, from, id, SnapshotPart { descriptor, applied }, beside, bytes);
            }
            PeerMessage::SnapshotChunk { id, group, sequence, rows, last } => {
                self.snapshots.on_chunk(self, from, id, group, (sequence, last), &rows);
            }
            PeerMessage::SnapshotReply { id, verdict } => self.snapshots.on_reply(from, id, verdict),
        }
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
        self.0.contacts.heard(from);
        self.0.admit(from, messages, |message| self.0.receive_one(from, message, &mut last));
    }

    fn receive_admitted(&self, from: NodeId, messages: Vec<PeerMessage>) {
        if self.0.is_stopped() || self.0.went_back() {
            return;
        }
        self.0.counters.frames_received.add(1);
        self.0.counters.link_frames.add(1);
        let mut last = None;
        messages.into_iter().for_each(|message| self.0.receive_one(from, message, &mut last));
    }

    fn agreed_mark(&self, peer: NodeId) -> Option<Mark> {
        self.0.marks.agreed(peer)
    }

    fn has_mark(&self, mark: Mark) -> bool {
        self.0.marks.has(mark)
    }

    fn answers_lost(&self, peer: NodeId, lane: Lane) {
        self.0.calls.end_if(|id, call| call.node == peer && Lane::of_call(id) == lane);
    }

    fn callers_lost(&self, peer: NodeId, lane: Lane) {
        let calls = self.0.calls.waiting_from(peer).into_iter();
        calls.filter(|call| Lane::of_call(*call) == lane).for_each(|call| self.0.cancel(peer, call));
    }

    fn connected(&self, peer: NodeId) {
        self.0.marks.connected(peer);
        if !self.0.is_stopped() {
            self.0.ask_for_agreement(peer);
        }
    }

    fn disconnected(&self, peer: NodeId) {
        self.0.marks.disconnected(peer);
        self.0.calls.end_if(|_, call| call.node == peer);
        for call in self.0.calls.waiting_from(peer) {
            self.0.cancel(peer, call);
        }
        self.0.snapshots.peer_lost(peer);
        if !self.0.is_stopped() {
            self.0.beats_lost(peer);
        }
    }
}
