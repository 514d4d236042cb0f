//! Decides from the links of one moment whether a group is better led from another node.
//!
//! Invariant: a replica gives way only to a voter that reaches a quorum over good links, and whose disk lets it lead. A
//! node with lossy links accepts links that are still recovering; a node that is only recovering accepts none. So that
//! voter does not give way itself, and the replicas of a group never all give way to each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_paxos::MemberKind;
use meridian_rpc::probes::{Condition, LinkReport};
use meridian_types::NodeId;

use crate::disk::health::can_elect;

/// One of this node's links.
pub(super) struct Edge {
    pub(super) condition: Condition,
    /// The link has made this node give way, and is lossy or recovering.
    pub(super) has_cost: bool,
    /// The peer's report, if it is recent.
    pub(super) report: Option<Arc<LinkReport>>,
}

/// This node's links, and those between its peers. It exists only while one of the former is lossy or has a cost.
pub(crate) struct Mesh {
    pub(super) me: NodeId,
    pub(super) edges: BTreeMap<NodeId, Edge>,
    /// The worst condition of a good link between peers. A doubt keeps a node from giving way, but does not end that.
    pub(super) tolerated: Condition,
}

/// The links that count against this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Counted {
    Bad,
    BadOrRecovering,
}

impl Mesh {
    /// True if this node's replica of a group with these members should give way.
    pub(crate) fn gives_way(&self, members: &[(NodeId, MemberKind)]) -> bool {
        self.is_outdone(members, Counted::Bad) || self.is_outdone(members, Counted::BadOrRecovering)
    }

    /// True if losses keep this node from a quorum, which another voter has.
    pub(super) fn is_outdone(&self, members: &[(NodeId, MemberKind)], counted: Counted) -> bool {
        let voting = || members.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node);
        let edges = || voting().filter_map(|node| self.edges.get(&node));
        let is_lossy = |edge: &Edge| {
            edge.condition == Condition::Lossy || (counted == Counted::BadOrRecovering && edge.has_cost)
        };
        let lacking = edges().filter(|edge| is_lossy(edge) || edge.condition.is_bad()).count();
        // Silence alone ends a lease by itself, or is bridged by a detour.
        edges().any(is_lossy)
            && 2 * lacking >= voting().count()
            && voting().any(|node| node == self.me)
            && members
                .iter()
                .any(|(node, kind)| *kind == MemberKind::Voter && self.could_lead(*node, members, counted))
    }

    fn could_lead(&self, leader: NodeId, members: &[(NodeId, MemberKind)], counted: Counted) -> bool {
        let Some(report) = self.edges.get(&leader).and_then(|edge| edge.report.as_ref()) else {
            return false;
        };
        let finds_good = |report: &LinkReport, peer: NodeId| {
            let note = report.about(peer);
            report.can_lead
                && !note.is_peer_unable
                && note.condition <= self.tolerated
                && (counted == Counted::Bad || !note.is_recovering)
        };
        // Both ends must find their link good. A follower that is cut from this node can only be vouched for.
        let agrees = |edge: &Edge| match &edge.report {
            Some(theirs) => finds_good(theirs, leader),
            None => edge.condition == Condition::Silent,
        };
        let is_reached = |node: &NodeId| {
            *node == leader || (finds_good(report, *node) && self.edges.get(node).is_some_and(agrees))
        };
        can_elect(&members.iter().map(|(node, _)| *node).filter(is_reached).collect::<Vec<_>>(), members)
    }
}

#[cfg(test)]
mod tests {
    use Condition::{Clean, Doubtful, Lossy, Silent};
    use meridian_rpc::probes::LinkNote;

    use super::*;

    /// Two nodes, the condition of their link, and whether it is recovering.
    type Fault = (u32, u32, Condition, bool);

    fn mesh(me: u32, nodes: u32, faults: &[Fault]) -> Mesh {
        let note = |from: u32, to: u32| {
            let fault = faults.iter().find(|(a, b, ..)| [(*a, *b), (*b, *a)].contains(&(from, to)));
            let (condition, is_recovering) = fault.map_or((Clean, false), |fault| (fault.2, fault.3));
            LinkNote { peer: NodeId::new(to), condition, is_recovering, ..LinkNote::default() }
        };
        let edge = |peer: u32| {
            let LinkNote { condition, is_recovering, .. } = note(me, peer);
            let report = LinkReport { can_lead: true, links: (1..=nodes).map(|to| note(peer, to)).collect() };
            let report = (condition != Silent).then(|| Arc::new(report));
            (NodeId::new(peer), Edge { condition, has_cost: is_recovering, report })
        };
        let edges = (1..=nodes).filter(|peer| *peer != me).map(edge).collect();
        Mesh { me: NodeId::new(me), edges, tolerated: Clean }
    }

    /// The voters that give way.
    fn giving_way(nodes: u32, faults: &[Fault]) -> Vec<u32> {
        let members: Vec<_> = (1..=nodes).map(|node| (NodeId::new(node), MemberKind::Voter)).collect();
        (1..=nodes).filter(|me| mesh(*me, nodes, faults).gives_way(&members)).collect()
    }

    #[test]
    fn a_node_without_a_quorum_gives_way_to_one_that_has_it() {
        let lossy = |a, b| (a, b, Lossy, true);
        assert_eq!(giving_way(3, &[lossy(1, 2)]), [0; 0]);
        assert_eq!(giving_way(3, &[lossy(1, 2), lossy(1, 3)]), [1]);
        assert_eq!(giving_way(3, &[lossy(1, 2), (1, 3, Silent, false)]), [1]);
        assert_eq!(giving_way(3, &[lossy(1, 2), lossy(1, 3), (2, 3, Doubtful, false)]), [0; 0]);
        assert_eq!(giving_way(3, &[lossy(1, 2), (1, 3, Silent, false), (2, 3, Silent, false)]), [0; 0]);
        assert_eq!(giving_way(5, &[lossy(1, 2), lossy(1, 3)]), [0; 0]);
        assert_eq!(giving_way(5, &[lossy(1, 2), lossy(1, 3), lossy(1, 4)]), [1]);
    }

    #[test]
    fn a_recovering_node_gives_way_until_another_one_falls_sick() {
        let (lossy, healed) = (|a, b| (a, b, Lossy, true), |a, b| (a, b, Clean, true));
        assert_eq!(giving_way(3, &[healed(1, 2), healed(1, 3)]), [1]);
        assert_eq!(giving_way(3, &[lossy(1, 2), lossy(2, 3), healed(1, 3)]), [2]);
        assert_eq!(giving_way(3, &[healed(1, 2), healed(1, 3), healed(2, 3)]), [0; 0]);
    }

    #[test]
    fn in_no_state_of_the_links_do_all_voters_give_way() {
        let states = [(Clean, false), (Clean, true), (Doubtful, true), (Silent, false), (Lossy, true)];
        let pairs = [(1, 2), (1, 3), (1, 4), (2, 3), (2, 4), (3, 4)];
        for number in 0..states.len().pow(6) {
            let state = |place: u32| states[number / states.len().pow(place) % states.len()];
            let faults: Vec<Fault> = pairs
                .iter()
                .zip(0..)
                .map(|((a, b), place)| (*a, *b, state(place).0, state(place).1))
                .collect();
            assert!(giving_way(3, &faults).len() < 3 && giving_way(4, &faults).len() < 4, "{faults:?}");
        }
    }
}
