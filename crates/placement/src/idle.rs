//! Evens out the leaders of idle shards. They cost nothing while their node runs, but each needs an election when it
//! dies, and a hand-over when it stops.

use std::collections::BTreeMap;

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, NodeId};

use crate::NodeState;
use crate::cluster::Cluster;

/// A node may lead so many idle shards more than another. Their elections take a moment, and a small database is
/// quicker on one node.
const SURPLUS_MAX: usize = 256;

/// Hand-overs in one look.
const HAND_OVERS_MAX: usize = 64;

impl Cluster {
    /// Idle shards, and the voters in their leaders' regions that had better lead them. The leaders that an operator has
    /// `chosen` stay.
    pub fn even_idle_leaders(&self, chosen: &BTreeMap<GroupId, NodeId>) -> Vec<(GroupId, NodeId)> {
        let idle = self.shards.values().filter(|shard| shard.work == 0);
        let idle = idle.filter_map(|shard| Some((shard, shard.leader?)));
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        idle.clone().for_each(|(_, leader)| *counts.entry(leader).or_default() += 1);
        let mut hand_overs = Vec::new();
        // The newest go first, so the system shard stays with the placer.
        for (shard, leader) in idle.rev() {
            let is_free = counts[&leader] > SURPLUS_MAX
                && shard.is_steady
                && !shard.is_loading
                && !self.moving.contains_key(&shard.group)
                && chosen.get(&shard.group) != Some(&leader);
            if !is_free || !self.is_whole(shard) {
                continue;
            }
            let may_lead = |node: &NodeId| {
                self.state(*node) == NodeState::Live
                    && self.nodes[node].view.takes
                    && self.region(*node) == self.region(leader)
            };
            let takers = shard.of_kind(MemberKind::Voter).filter(may_lead);
            let least = takers.map(|node| (counts.get(&node).copied().unwrap_or_default(), node)).min();
            if let Some((count, to)) = least.filter(|(count, _)| count + SURPLUS_MAX < counts[&leader]) {
                counts.extend([(to, count + 1), (leader, counts[&leader] - 1)]);
                hand_overs.push((shard.group, to));
            }
            if hand_overs.len() == HAND_OVERS_MAX {
                break;
            }
        }
        hand_overs
    }
}
