//! Carries the draws from other nodes' sequences on the call links (docs/decisions/0040).
//!
//! A draw is a call like any other: its id names its lane, and it fails when its link ends. It may be lost, or served
//! after its caller has given up. That only leaves a gap in the sequence.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_rpc::peer::{Lane, PeerMessage};
use meridian_types::{Gate, NodeId};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Peers;
use super::calls::OnReply;

/// Answers the draw of another node. It should hold the node weakly.
pub type DrawHandler = Box<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// This node's sequences.
pub(super) struct Holder {
    handler: DrawHandler,
    /// Serves the draws that do not arrive on a loop.
    runtime: Handle,
}

impl Peers {
    /// Only the first call counts. It must be made within a runtime.
    pub(crate) fn set_draw_handler(&self, handler: DrawHandler) {
        self.holder.get_or_init(|| Holder { handler, runtime: Handle::current() });
    }

    /// See [`ShardClient::draw`](meridian_rpc::ShardClient::draw).
    pub(crate) fn draw(&self, holder: NodeId, message: &Bytes) -> Option<oneshot::Receiver<Bytes>> {
        if holder == self.node || !self.version.get()?.has(Gate::Replication6) {
            return None;
        }
        let lane = self.links()?.lane_to(holder, message.len());
        if lane == Lane::STREAM {
            return None;
        }
        let (caller, answer) = oneshot::channel();
        let id = self.calls.begin_draw(holder, lane, caller);
        if self.transport.send(holder, PeerMessage::Draw { id, message: message.clone() }).is_err() {
            self.calls.end(id);
            return None;
        }
        self.counters.link_calls.add(1);
        Some(answer)
    }

    /// Serves a draw on the loop that has read it. The answer goes to `reply`, because a renewal may delay it.
    pub(crate) fn on_draw(&self, message: Bytes, reply: impl FnOnce(Bytes) + Send + 'static) {
        // A node that has no sessions yet holds no sequence.
        let Some(holder) = self.holder.get() else { return reply(Bytes::new()) };
        let answer = (holder.handler)(message);
        let runtime = meridian_loops::runtime().unwrap_or(&holder.runtime);
        // The task ends with the answer.
        drop(runtime.spawn(async move { reply(answer.await) }));
    }

    /// Passes the holder's answer to its caller, who may have stopped waiting.
    pub(crate) fn on_drawn(&self, id: u64, message: Bytes) {
        if let Some(OnReply::Draw(caller)) = self.calls.end(id).map(|call| call.then) {
            drop(caller.send(message));
        }
    }
}
