//! Tied requests: one read at two replicas, of which the first to start cancels the other (docs/decisions/0088).

use meridian_types::{GroupId, NodeId};

/// Marks one of the two requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tie {
    /// The node that sends both.
    pub gateway: NodeId,
    /// Names the pair among those of its gateway.
    pub number: u64,
    /// The shard that is read.
    pub group: GroupId,
    /// The node that has the other request.
    pub twin: NodeId,
    /// The second request starts late, so that two idle replicas do not both run.
    pub is_second: bool,
}
