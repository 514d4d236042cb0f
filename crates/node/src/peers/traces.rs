//! Spans of traced statements below the gateway.
//!
//! ```text
//!   call Commit             at the gateway: from the request to its answer
//!     serve Commit          at the replica, where that is on another node
//!       replicate           at the leader, for each follower: from Accept to Accepted
//! ```
//! An entry belongs to the request in whose step it is sent. A request that first waits for a lock is proposed in a later
//! step, and has no spans of followers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_paxos::{Envelope, Message};
use meridian_rpc::peer::PeerMessage;
use meridian_rpc::{Call, CallError};
use meridian_shard::Request;
use meridian_trace::{Context, Kind, Span};
use meridian_types::{GroupId, NodeId, Slot};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Spans that are open at once. Each message is compared with all of them.
const OPEN_MAX: usize = 256;
/// A span ends without its message after so long.
const PATIENCE: Duration = Duration::from_secs(30);

/// The message that ends a span.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// This node answers the call of a peer.
    Answer(NodeId, u64),
    /// A follower has stored the slot.
    Accepted(NodeId, GroupId, Slot),
}

/// Spans that wait for a message.
#[derive(Default)]
pub(crate) struct Traces {
    /// Spares messages the lock while no span is open.
    is_waiting: AtomicBool,
    open: Mutex<Vec<(End, Span)>>,
}

fn begin(parent: Context, kind: Kind, request: &Request, group: GroupId, node: NodeId) -> Span {
    let what = match request {
        Request::Read { .. } => "Read",
        Request::Stage { .. } | Request::Hide { .. } | Request::HideFile { .. } => "Stage",
        Request::Commit { .. } => "Commit",
        Request::Prepare { .. } => "Prepare",
        Request::Decide { .. } => "Decide",
        Request::Resolve { .. } => "Resolve",
        Request::Rollback { .. } => "Rollback",
        Request::EndReads { .. } => "EndReads",
        _ => "Other",
    };
    let verb = if kind == Kind::Client { "call" } else { "serve" };
    Span::begin(parent, kind, format!("{verb} {what}"), node.get()).number("meridian.shard", group.get())
}

/// The words for a refusal. Those of a shard may show keys, which are values of users' rows.
fn failure(error: &CallError) -> String {
    let text = match error {
        CallError::Shard(error) => format!("{error:?}"),
        CallError::Unreachable { .. } => format!("{error:?}"),
    };
    text.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default().to_owned()
}

impl Traces {
    fn wait_for(&self, end: End, span: Span) {
        let mut open = self.open.lock();
        if open.len() == OPEN_MAX {
            open.remove(0).1.end(Some("too many spans are open to wait for its end".to_owned()));
        }
        open.push((end, span));
        self.is_waiting.store(true, Ordering::Relaxed);
    }

    /// Ends the spans that a message is the end of, and those that have waited too long.
    fn end(&self, is_it: impl Fn(End) -> bool, error: impl Fn() -> Option<String>) {
        let mut open = self.open.lock();
        for (end, span) in open.extract_if(.., |(end, span)| is_it(*end) || span.age() > PATIENCE) {
            span.end(if is_it(end) { error() } else { Some("no answer".to_owned()) });
        }
        self.is_waiting.store(!open.is_empty(), Ordering::Relaxed);
    }

    /// A message leaves the node.
    #[inline]
    pub(crate) fn sends(&self, to: NodeId, message: &PeerMessage) {
        match message {
            PeerMessage::Paxos(Envelope {
                group, from, message: Message::Accept { entries, .. }, ..
            }) => {
                if let (Some(parent), Some(last)) = (meridian_trace::current(), entries.last()) {
                    let span = Span::begin(parent, Kind::Client, "replicate", from.get());
                    let span =
                        span.number("meridian.shard", group.get()).number("meridian.to_node", to.get());
                    self.wait_for(End::Accepted(to, *group, last.slot), span);
                }
            }
            PeerMessage::Answer { id, result } if self.is_waiting.load(Ordering::Relaxed) => {
                let error = || result.as_ref().err().map(|error| failure(&error.clone().into()));
                self.end(|end| end == End::Answer(to, *id), error);
            }
            _ => {}
        }
    }

    /// A message has come in.
    #[inline]
    pub(crate) fn receives(&self, from: NodeId, message: &PeerMessage) {
        if !self.is_waiting.load(Ordering::Relaxed) {
            return;
        }
        match message {
            PeerMessage::Paxos(Envelope {
                group,
                message: Message::Accepted { slots: Some((first, last)), .. },
                ..
            }) => {
                let is_it = |end| matches!(end, End::Accepted(node, of, slot) if (node, of) == (from, *group) && (*first..=*last).contains(&slot));
                self.end(is_it, || None);
            }
            PeerMessage::Cancel { id } => {
                self.end(|end| end == End::Answer(from, *id), || Some("cancelled".to_owned()))
            }
            // Beats never stop, so that spans without an end are noticed.
            PeerMessage::Beat(_) => self.end(|_| false, || None),
            _ => {}
        }
    }

    /// Makes a call between two nodes, in a span of its own if the statement is traced.
    #[inline]
    pub(crate) fn call(
        ends: (NodeId, NodeId),
        group: GroupId,
        request: Request,
        call: impl FnOnce(Request) -> Call,
    ) -> Call {
        match meridian_trace::current() {
            Some(parent) => Traces::traced_call(parent, ends, group, request, call),
            None => call(request),
        }
    }

    /// Makes a call of a traced statement, from node `me`, on a thread of the runtime.
    #[cold]
    fn traced_call(
        parent: Context,
        (me, node): (NodeId, NodeId),
        group: GroupId,
        request: Request,
        call: impl FnOnce(Request) -> Call,
    ) -> Call {
        let span = begin(parent, Kind::Client, &request, group, me).number("meridian.to_node", node.get());
        let mut call = meridian_trace::with(Some(span.context), || call(request));
        if let Call::Ready(answer) = &call {
            span.end(answer.as_ref().and_then(|answer| answer.as_ref().err()).map(failure));
            return call;
        }
        let (mut sender, answer) = oneshot::channel();
        // Ends with the answer, or drops the call as soon as the caller does.
        tokio::spawn(async move {
            tokio::select! {
                biased;
                answer = &mut call => {
                    span.end(answer.as_ref().err().map(failure));
                    drop(sender.send(answer));
                }
                () = sender.closed() => span.text("meridian.answer", "not awaited").end(None),
            }
        });
        Call::Pending { node, answer }
    }

    /// Begins the span of the same call at the node that it was sent to, `me`. Returns the context to serve it in.
    #[cold]
    pub(crate) fn begin_serving(
        &self,
        parent: Context,
        me: NodeId,
        (peer, call): (NodeId, u64),
        group: GroupId,
        request: &Request,
    ) -> Option<Context> {
        meridian_trace::is_on().then(|| {
            let span = begin(parent, Kind::Server, request, group, me);
            let context = span.context;
            self.wait_for(End::Answer(peer, call), span);
            context
        })
    }
}
