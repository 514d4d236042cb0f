//! Shards that do not serve: through no node, or through some (docs/decisions/0126).

use std::collections::{BTreeMap, BTreeSet};

use meridian_keys::SystemKey;
use meridian_rpc::admin::NodeStatus;
use meridian_shard::{ReplicaStatus, ShardDescriptor};
use meridian_types::{GroupId, Key, NodeId, Span};

use super::{Alert, Cause, Obstacle, Survey, own_obstacle};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let lost = survey.lost_shards();
    let mut alerts = Vec::new();
    for shard in &lost {
        let text = format!("has no replica on a node that answers; it had them on {}", members(shard));
        alerts.push(Alert::of_shard(shard.group, Cause::NoReplica, text));
    }
    if lost.is_empty() && !survey.gaps().is_empty() {
        alerts.push(Alert::of_cluster(Cause::NoReplica, "some keys have no replica on a node that answers"));
    }
    let leaderless = survey.shards.iter().filter(|(_, shard)| shard.leader.is_none());
    alerts.extend(leaderless.map(|(group, _)| Alert::of_shard(*group, Cause::NoLeader, "has no leader")));
    for (node, status) in survey.statuses() {
        for shard in &status.unserved {
            let Some(leader) = survey.leader_of(shard.group) else { continue };
            let (group, seconds, leader) = (shard.group.get(), shard.seconds, leader.get());
            let why = if shard.is_refused { "refuses them" } else { "is not reached" };
            let text = format!(
                "its calls to shard {group} have failed for {seconds} s: the leader, node {leader}, {why}"
            );
            alerts.push(Alert::of_node(node, Cause::Unserved, text));
        }
    }
    alerts
}

fn members(shard: &ShardDescriptor) -> String {
    shard.replicas.iter().map(|(node, _)| format!("n{}", node.get())).collect::<Vec<_>>().join(" ")
}

impl<'a> Survey<'a> {
    /// The shards that the shard map names, and whose keys no answering node has.
    pub fn lost_shards(&self) -> Vec<&'a ShardDescriptor> {
        let gaps = self.gaps();
        // A copy of the map may still name a shard that was merged away. Its keys are in no gap.
        let is_lost = |shard: &&ShardDescriptor| {
            !self.shards.contains_key(&shard.group) && gaps.iter().any(|gap| gap.overlaps(&shard.span))
        };
        let mut lost: Vec<_> =
            self.statuses().flat_map(|(_, status)| &status.mapped).filter(is_lost).collect();
        lost.sort_by_key(|shard| shard.generation);
        let newest: BTreeMap<_, _> = lost.into_iter().map(|shard| (shard.group, shard)).collect();
        newest.into_values().collect()
    }

    /// The keys that lie in no replica of the survey.
    fn gaps(&self) -> Vec<Span> {
        let replicas = self.statuses().flat_map(|(_, status)| &status.replicas);
        let spans: BTreeSet<&Span> = replicas.map(|replica| &replica.descriptor.span).collect();
        let (mut gaps, mut covered) = (Vec::new(), Key::MIN);
        for span in spans {
            if covered < span.start {
                gaps.push(Span::new(covered.clone(), Some(span.start.clone())));
            }
            let Some(end) = &span.end else { return gaps };
            covered = covered.max(end.clone());
        }
        gaps.push(Span::new(covered, None));
        gaps
    }

    fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.shards.get(&group)?.leader
    }

    /// The shards that have a leader on another node, which this node does not reach.
    fn cut_off_from(&self, status: &NodeStatus) -> Vec<GroupId> {
        let unreached = status.unserved.iter().filter(|shard| !shard.is_refused).map(|shard| shard.group);
        unreached
            .filter(|group| self.leader_of(*group).is_some_and(|node| node != status.node.node))
            .collect()
    }

    /// The reason why clients of the node with this status had better go elsewhere. The survey is that node's own.
    ///
    /// A shard that is down for all nodes is no obstacle, unless it holds the catalog. Nor is a cut, unless another
    /// node is fit and misses fewer shards. Cuts therefore never take all nodes out of a balancer.
    pub fn obstacle(&self, status: &NodeStatus) -> Option<Obstacle> {
        if let Some(own) = own_obstacle(status) {
            return Some(own);
        }
        // Its clients may be cut off with it.
        if super::stands_alone(status) {
            return None;
        }
        if !self.statuses().any(|(_, other)| vouches_for_catalog(other, status.node.node)) {
            let text = "the catalog has no leader: too many nodes are gone, or it is being elected";
            return Some(Obstacle::new(Cause::NoLeader, text));
        }
        #[cfg(feature = "planted-bugs")]
        if self.leaves_for_any_outage && !status.unserved.is_empty() {
            return Some(Obstacle::new(Cause::Unserved, "a shard does not answer"));
        }
        #[cfg(feature = "planted-bugs")]
        if self.stays_when_cut_off {
            return None;
        }
        let missed = self.cut_off_from(status);
        let first = missed.first()?.get();
        let is_better =
            |other| own_obstacle(other).is_none() && self.cut_off_from(other).len() < missed.len();
        let (better, _) = self.statuses().find(|(_, other)| is_better(*other))?;
        let text = format!(
            "this node does not reach the leader of shard {first} ({} in all): node {} serves more",
            missed.len(),
            better.get()
        );
        Some(Obstacle::new(Cause::Unserved, text))
    }
}

/// The keys that a survey must cover to find the catalog's shard.
pub fn catalog_span() -> Span {
    Span::prefix(&SystemKey::CatalogVersion.encode())
}

/// True if a status shows the node `asker` that the catalog, on which every statement plans, has a leader. Another
/// node's follower counts, since calls can go by way of it. The asker's own does not: it may be cut off from all.
pub fn vouches_for_catalog(status: &NodeStatus, asker: NodeId) -> bool {
    let catalog = catalog_span();
    let is_led = |replica: &ReplicaStatus| {
        replica.is_leader || status.node.node != asker && replica.leader.is_some_and(|leader| leader != asker)
    };
    status.replicas.iter().any(|replica| is_led(replica) && replica.descriptor.span.overlaps(&catalog))
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::UnservedShard;

    use super::super::Seen;
    use super::super::testing::{led_by_one, seen, well};
    use super::*;
    use crate::{SYSTEM_GROUP, USER_GROUP};

    /// Three sound nodes with two shards, both led by node 1.
    fn cluster() -> Vec<Seen> {
        let node = |n| {
            let replica = |replica| ReplicaStatus { is_leader: n == 1, ..replica };
            let replicas = led_by_one(&[1, 2, 3]).into_iter().map(replica).collect();
            seen(n, Some(NodeStatus { replicas, ..well() }))
        };
        (1..=3).map(node).collect()
    }

    fn status(nodes: &mut [Seen], node: usize) -> &mut NodeStatus {
        nodes[node - 1].status.as_mut().unwrap()
    }

    fn fail(nodes: &mut [Seen], node: usize, group: GroupId, is_refused: bool) {
        status(nodes, node).unserved.push(UnservedShard { group, seconds: 9, is_refused });
    }

    fn said(nodes: &[Seen]) -> Vec<String> {
        alerts(&Survey::of(nodes)).into_iter().map(|alert| alert.text).collect()
    }

    fn unready(nodes: &[Seen]) -> Vec<u32> {
        let survey = Survey::of(nodes);
        survey.statuses().filter(|(_, s)| survey.obstacle(s).is_some()).map(|(node, _)| node.get()).collect()
    }

    #[test]
    fn a_shard_without_a_replica_is_named_and_takes_no_node_out() {
        let mut nodes = cluster();
        assert!(said(&nodes).is_empty());
        let gone = [1, 2, 3].map(|node| status(&mut nodes, node).replicas.remove(1).descriptor);
        assert_eq!(said(&nodes), ["some keys have no replica on a node that answers"]);
        status(&mut nodes, 1).mapped = gone.to_vec();
        fail(&mut nodes, 2, USER_GROUP, false);
        assert_eq!(said(&nodes), ["shard 2 has no replica on a node that answers; it had them on n1 n2 n3"]);
        assert!(unready(&nodes).is_empty());
        status(&mut nodes, 1).replicas[0].descriptor.span = Span::ALL;
        assert!(said(&nodes).is_empty(), "the shard was merged into its neighbour");
    }

    #[test]
    fn only_the_catalog_takes_all_nodes_out_when_it_has_no_leader() {
        for (shard, out) in [(0, vec![1, 2, 3]), (1, vec![])] {
            let mut nodes = cluster();
            for node in 1..=3 {
                let replica = &mut status(&mut nodes, node).replicas[shard];
                (replica.leader, replica.is_leader) = (None, false);
            }
            fail(&mut nodes, 3, USER_GROUP, false);
            assert!(said(&nodes).contains(&format!("shard {} has no leader", shard + 1)));
            assert_eq!(unready(&nodes), out);
        }
    }

    #[test]
    fn a_node_leaves_the_balancer_only_for_a_better_one() {
        let mut nodes = cluster();
        fail(&mut nodes, 2, USER_GROUP, true);
        fail(&mut nodes, 3, USER_GROUP, false);
        let alerts = said(&nodes);
        assert_eq!(
            alerts[0],
            "node 2: its calls to shard 2 have failed for 9 s: the leader, node 1, refuses them"
        );
        assert!(alerts[1].starts_with("node 3: ") && alerts[1].ends_with("is not reached"));
        assert_eq!(unready(&nodes), [3], "a leader that refuses does so at every node");
        fail(&mut nodes, 2, SYSTEM_GROUP, false);
        assert_eq!(unready(&nodes), [2, 3]);
        status(&mut nodes, 1).draining = true;
        assert_eq!(unready(&nodes), [1], "the others are equally bad");
    }

    #[test]
    fn a_follower_elsewhere_vouches_for_a_catalog_whose_leader_is_silent() {
        let mut nodes = cluster();
        nodes[0].status = None;
        assert!(unready(&nodes).is_empty());
        nodes[1].status = None;
        assert_eq!(unready(&nodes), [3]);
    }
}
