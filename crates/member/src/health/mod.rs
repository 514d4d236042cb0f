//! Alerts and readiness, as pure functions of the nodes' statuses. The server and the simulation both call them.
//!
//! An *alert* tells an operator about the cluster. An *obstacle* tells a balancer to send clients to another node. Each
//! kind of cause has a file. The texts need no login, so they name no table and no key.

mod autonomy;
mod background;
mod blocks;
mod clocks;
mod disks;
mod forks;
mod gauges;
mod links;
mod nodes;
mod outages;
mod quorums;
mod shards;
#[cfg(test)]
mod testing;
mod trusted;

use std::collections::BTreeMap;
use std::fmt::Display;

use meridian_rpc::admin::{NodeAddress, NodeStatus};
use meridian_shard::ReplicaStatus;
use meridian_types::{GroupId, NodeId};

pub use autonomy::stands_alone;
pub use background::troubles;
pub use disks::unfit_disk;
pub use outages::{catalog_span, vouches_for_catalog};
pub(crate) use quorums::awaits_successor;
pub use quorums::{SETTLED_AFTER_NS, is_fit_to_lead, is_settling, is_well};
pub use shards::{rising_writes, too_few_votes};

/// The sources of alerts, in the order in which an operator reads them.
const ALERTS: &[fn(&Survey<'_>) -> Vec<Alert>] = &[
    // Machines.
    nodes::alerts,
    // Links between them.
    links::alerts,
    autonomy::alerts,
    // Disks.
    disks::alerts,
    blocks::alerts,
    // Time.
    clocks::alerts,
    // Histories.
    forks::alerts,
    trusted::alerts,
    // The consequences for shards.
    outages::alerts,
    shards::alerts,
    // Certificates, keys, logins and the audit log.
    gauges::alerts,
    // Work without a client.
    background::alerts,
];

/// The obstacles that a node finds in its own status. The first one is reported.
const OBSTACLES: &[fn(&NodeStatus) -> Option<Obstacle>] = &[
    // Disks.
    disks::obstacle,
    // Time.
    clocks::obstacle,
    // Links.
    links::obstacle,
    // An operator's wish.
    nodes::obstacle,
];

/// The reason for an alert or an obstacle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Cause {
    /// A node does not answer.
    NodeSilent,
    /// A link between two nodes loses packets.
    LinkLossy,
    /// A link between two running nodes carries nothing.
    LinkCut,
    /// A region is cut off, and goes on under its lease.
    RegionAlone,
    /// A database asks for regional autonomy, and a region holds no lease.
    NoAutonomy,
    /// An operator has drained a node.
    Drained,
    /// A node cannot write its log.
    DiskFailed,
    /// A disk is full, or will be soon.
    DiskFills,
    /// A disk's operations take too long.
    DiskLate,
    /// Bad blocks have taken keys that are not repaired yet.
    DataDamaged,
    /// A clock has no bound.
    ClockUnsure,
    /// Two clocks contradict each other, and both are sure.
    ClocksDiffer,
    /// A keeper of the cluster's time promises nothing.
    KeeperSilent,
    /// A keeper's system clock is far ahead of the cluster's time.
    KeeperAhead,
    /// The cluster's own time is ahead of the system clocks.
    TimeAhead,
    /// Most keepers are in another region than some node, whose commits wait for them.
    KeepersFar,
    /// A follower has met another history.
    Forked,
    /// Expiry and garbage collection have not caught up with a leap of the clock.
    RetentionLags,
    /// The cluster has used a time that its sources have not reached.
    PastAhead,
    /// A shard has no leader.
    NoLeader,
    /// No node that answers has a replica of a shard.
    NoReplica,
    /// A shard has a leader, and one node's calls to it fail.
    Unserved,
    /// A shard would not survive the loss of one node.
    FewVoters,
    /// The system shard would not survive the loss of one region.
    VitalRegion,
    /// A shard has long been elsewhere than its home or its survival goal wants.
    Misplaced,
    /// Rising keys send many writes to one shard.
    RisingKeys,
    /// One of a node's gauges has passed its limit.
    GaugeLimit,
    /// A schedule, a job, a slot, a subscription or a prepared transaction needs an operator.
    Background,
}

/// The part of the cluster that an alert is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// One node.
    Node(NodeId),
    /// One shard.
    Shard(GroupId),
    /// No single node or shard.
    Cluster,
}

/// A condition that an operator should look at.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alert {
    /// The kind of condition.
    pub cause: Cause,
    /// Its place.
    pub subject: Subject,
    /// The sentence that `meridian status` and the console show.
    pub text: String,
}

impl Alert {
    fn of_node(node: NodeId, cause: Cause, text: impl Display) -> Alert {
        Alert { cause, subject: Subject::Node(node), text: format!("node {}: {text}", node.get()) }
    }

    fn of_shard(group: GroupId, cause: Cause, text: impl Display) -> Alert {
        Alert { cause, subject: Subject::Shard(group), text: format!("shard {} {text}", group.get()) }
    }

    fn of_cluster(cause: Cause, text: impl Display) -> Alert {
        Alert { cause, subject: Subject::Cluster, text: text.to_string() }
    }
}

/// A reason to send clients to another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Obstacle {
    /// The kind of reason.
    pub cause: Cause,
    /// The body of the answer of `/readyz`.
    pub text: String,
}

impl Obstacle {
    fn new(cause: Cause, text: impl Display) -> Obstacle {
        Obstacle { cause, text: text.to_string() }
    }
}

/// The first obstacle that a node can tell without asking another node.
pub fn own_obstacle(status: &NodeStatus) -> Option<Obstacle> {
    OBSTACLES.iter().find_map(|find| find(status))
}

/// One node of a survey.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Its record in the address book.
    pub address: NodeAddress,
    /// Its answer, if it gave one.
    pub status: Option<NodeStatus>,
}

/// The answers of all nodes at about one moment.
pub struct Survey<'a> {
    /// Every member, also those that did not answer.
    pub nodes: &'a [Seen],
    /// Each shard as its leader describes it, or else as its most advanced replica does.
    pub shards: BTreeMap<GroupId, &'a ReplicaStatus>,
    /// A planted bug: a node is not ready while any shard fails its calls.
    #[cfg(feature = "planted-bugs")]
    pub leaves_for_any_outage: bool,
    /// A planted bug: a node stays ready although it is cut from a leader that others reach.
    #[cfg(feature = "planted-bugs")]
    pub stays_when_cut_off: bool,
}

impl<'a> Survey<'a> {
    /// Finds the best description of each shard.
    pub fn of(nodes: &'a [Seen]) -> Survey<'a> {
        let mut shards = BTreeMap::new();
        for replica in nodes.iter().filter_map(|seen| seen.status.as_ref()).flat_map(|s| &s.replicas) {
            let known: &mut &ReplicaStatus = shards.entry(replica.descriptor.group).or_insert(replica);
            let rank = |r: &ReplicaStatus| (r.is_leader, r.descriptor.generation, r.applied);
            if rank(replica) > rank(known) {
                *known = replica;
            }
        }
        Survey {
            nodes,
            shards,
            #[cfg(feature = "planted-bugs")]
            leaves_for_any_outage: false,
            #[cfg(feature = "planted-bugs")]
            stays_when_cut_off: false,
        }
    }

    /// The nodes that answered.
    pub fn statuses(&self) -> impl Iterator<Item = (NodeId, &'a NodeStatus)> + use<'a> {
        self.nodes.iter().filter_map(|seen| Some((seen.address.node, seen.status.as_ref()?)))
    }

    /// All that an operator should look at.
    pub fn alerts(&self) -> Vec<Alert> {
        ALERTS.iter().flat_map(|find| find(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::{ClockStatus, DiskStatus};
    use meridian_shard::beats::Room;

    use super::testing::well;
    use super::*;

    #[test]
    fn a_node_names_what_is_wrong_with_it() {
        assert_eq!(own_obstacle(&well()), None);
        let short = DiskStatus { free: 7, total: 70, room: Room::Short, ..DiskStatus::default() };
        assert_eq!(own_obstacle(&NodeStatus { disk: short, ..well() }), None, "others lead for it");
        let says =
            |status: NodeStatus, text: &str| assert!(own_obstacle(&status).unwrap().text.contains(text));
        says(NodeStatus { disk: DiskStatus { room: Room::Full, ..short }, ..well() }, "disk is full");
        says(NodeStatus { disk_failed: true, ..well() }, "disk failed");
        says(NodeStatus { draining: true, ..well() }, "drained");
        says(NodeStatus { clock: ClockStatus::default(), ..well() }, "clock is unsure");
    }
}
