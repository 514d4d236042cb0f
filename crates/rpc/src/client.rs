//! How a gateway reaches the shards, on this node or another.

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use meridian_shard::{Request, Response, ShardError, Write};
use meridian_types::{GroupId, KeyVersion, NodeId, SortedKeyValues, Timestamp};
use tokio::sync::{mpsc, oneshot};

/// Why a call has no answer of the shard.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CallError {
    /// The shard refused.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// The node can't be reached, or the connection broke before the answer came. Whether the request was carried out
    /// is not known.
    #[error("node {node} is unreachable")]
    Unreachable {
        /// Which.
        node: NodeId,
    },
}

/// A call under way. A call to a shard on the same node that needs no waiting is `Ready` at once, without a channel,
/// an allocation or a change of thread. Dropping a pending call cancels the wait, not the request.
pub enum Call {
    /// Answered already; `None` once taken.
    Ready(Option<Result<Response, CallError>>),
    /// The answer will come here. A closed channel means [`CallError::Unreachable`].
    Pending {
        /// Whom we asked.
        node: NodeId,
        /// Where the answer comes.
        answer: oneshot::Receiver<Result<Response, CallError>>,
    },
    /// A pending call that its gateway watches, to count its round trips between regions.
    Watched(Pin<Box<dyn Future<Output = Result<Response, CallError>> + Send + Sync>>),
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Call::Ready(answer) => write!(f, "Ready({answer:?})"),
            Call::Pending { node, .. } => write!(f, "Pending({node})"),
            Call::Watched(_) => f.write_str("Watched"),
        }
    }
}

impl Future for Call {
    type Output = Result<Response, CallError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Call::Ready(answer) => Poll::Ready(answer.take().expect("a finished call is not polled again")),
            Call::Pending { node, answer } => {
                Pin::new(answer).poll(cx).map(|r| r.unwrap_or(Err(CallError::Unreachable { node: *node })))
            }
            Call::Watched(call) => call.as_mut().poll(cx),
        }
    }
}

/// Reaches shards by node and group.
pub trait ShardClient: Send + Sync {
    /// The node that this client lives on.
    fn local_node(&self) -> NodeId;

    /// Sends `request` to the replica of `group` on `node`.
    fn call(&self, node: NodeId, group: GroupId, request: Request) -> Call;

    /// Sends one request with a part for each of several replicas on `node`, and returns their calls in the same order.
    /// The parts must be small, and of one transaction. Needs `Gate::Replication5`.
    fn call_all(&self, node: NodeId, parts: Vec<(GroupId, Request)>) -> Vec<Call> {
        parts.into_iter().map(|(group, request)| self.call(node, group, request)).collect()
    }

    /// Sends one of two tied scans. The answer may be [`Response::Yielded`].
    fn call_tied(&self, node: NodeId, request: Request, tie: crate::Tie) -> Call {
        self.call(node, tie.group, request)
    }

    /// Sends a draw to the holder of a sequence, over this loop's link. `None`, and nothing is sent, if there is no
    /// such link or the cluster's version forbids it. The channel closes if the link breaks.
    fn draw(&self, _holder: NodeId, _message: &Bytes) -> Option<oneshot::Receiver<Bytes>> {
        None
    }

    /// Cancels at once the reads at this replica whose [`Call`] was dropped. Otherwise that takes up to a second.
    fn cancel_dropped(&self, _node: NodeId, _group: GroupId) {}

    /// True if both nodes are known to lie in one region.
    fn share_region(&self, a: NodeId, b: NodeId) -> bool {
        self.region_of(a).is_some_and(|region| self.region_of(b) == Some(region))
    }

    /// The nodes of the address book, in ascending order.
    fn known_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn region_of(&self, _node: NodeId) -> Option<Arc<str>> {
        None
    }

    /// True if the address book names more than one region.
    fn spans_regions(&self) -> bool {
        false
    }

    /// The least round trip to another node that was measured lately.
    fn round_trip(&self, _node: NodeId) -> Option<std::time::Duration> {
        None
    }

    /// True when `node` was heard from lately; a hint for the choice of a replica.
    fn is_live(&self, node: NodeId) -> bool;

    /// True if the link to `node` loses packets, or did lately. Another replica is then the better choice.
    fn is_lossy(&self, _node: NodeId) -> bool {
        false
    }

    /// Makes sorted files of versions at `at`, each for one [`Request::FillFile`], beside the caller: of some of the pairs.
    /// The files end early where something fails. `None` from a client without means to do so.
    fn sorted_files(
        &self,
        _at: Timestamp,
        _pairs: &Arc<SortedKeyValues>,
        _some: Range<usize>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        None
    }

    /// The same for [`meridian_shard::Rewrite::IngestFile`], of some versions that are in order.
    fn version_files(
        &self,
        _versions: &Arc<Vec<KeyVersion>>,
        _some: Range<usize>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        None
    }

    /// The same for [`Request::HideFile`], of writes that are in order.
    fn hidden_files(
        &self,
        _mark: Timestamp,
        _writes: &Arc<Vec<Write>>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        None
    }
}

/// Some of the pairs as a file.
#[derive(Debug)]
pub struct SortedFile {
    /// Which of them are in it.
    pub pairs: Range<usize>,
    /// The file.
    pub bytes: Bytes,
}
