//! Statuses for the tests of this module.

use meridian_rpc::admin::{ClockStatus, NodeAddress, NodeStatus};
use meridian_shard::ReplicaStatus;
use meridian_types::{Ballot, NodeId, Slot, Timestamp};

use super::Seen;

/// The status of a sound node without replicas.
pub(super) fn well() -> NodeStatus {
    let now = (Timestamp::from_nanos(1), Timestamp::from_nanos(2));
    NodeStatus {
        clock: ClockStatus { interval: Some(now), ..ClockStatus::default() },
        ..NodeStatus::default()
    }
}

pub(super) fn seen(node: u32, status: Option<NodeStatus>) -> Seen {
    let address = NodeAddress { node: NodeId::new(node), ..NodeAddress::default() };
    Seen { status: status.map(|status| NodeStatus { node: address.clone(), ..status }), address }
}

/// The replicas on node 1 of the two shards of a cluster that began with these nodes.
pub(super) fn led_by_one(voters: &[u32]) -> Vec<ReplicaStatus> {
    let voters: Vec<_> = voters.iter().copied().map(NodeId::new).collect();
    let replica = |descriptor| ReplicaStatus {
        descriptor,
        leader: Some(NodeId::new(1)),
        is_leader: true,
        lease_end: None,
        ballot: Ballot::ZERO,
        committed: Slot::ZERO,
        applied: Slot::ZERO,
        safe_time: Timestamp::ZERO,
        prepared: 0,
        lock_holders: 0,
        lock_waiters: 0,
        is_distrusted: false,
        bytes: 0,
        work: Default::default(),
    };
    crate::bootstrap::first_shards(&voters).into_iter().map(replica).collect()
}
