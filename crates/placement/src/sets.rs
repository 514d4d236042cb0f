//! Sets of three nodes that keep the same shards (docs/decisions/0099).
//!
//! If replicas went to any node, each node would replicate to all others, in ever smaller batches. So the nodes of a
//! region are parted into sets, and a shard's voters prefer one of them. A shard that spans regions prefers the sets
//! with the same number.
//!
//! Nothing is stored. The sets follow from where the shards are, so the next placer finds much the same.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_types::NodeId;

use crate::cluster::Cluster;
use crate::view::{NodeState, ShardView};

pub(crate) const SET_SIZE: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Sets {
    by_region: BTreeMap<String, Vec<Vec<NodeId>>>,
    numbers: BTreeMap<NodeId, usize>,
}

impl Cluster {
    /// Forms the sets anew if nodes have come or gone.
    pub(crate) fn form_sets(&mut self) {
        let present = self.nodes.iter().filter(|(_, node)| node.view.state != NodeState::Lost);
        let mut free: BTreeSet<NodeId> = present.map(|(id, _)| *id).collect();
        if self.sets.numbers.keys().eq(&free) {
            return;
        }
        let mut sets = Sets::default();
        for set in self.usual_voters() {
            if set.iter().all(|node| free.contains(node)) {
                free.retain(|node| !set.contains(node));
                sets.by_region.entry(self.region(set[0]).to_owned()).or_default().push(set);
            }
        }
        while let Some(first) = free.pop_first() {
            let mut set = vec![first];
            while set.len() < SET_SIZE
                && let Some(next) = self.farthest(&set, &free)
            {
                free.remove(&next);
                set.push(next);
            }
            let of_region = sets.by_region.entry(self.region(first).to_owned()).or_default();
            match of_region.last_mut() {
                Some(last) if set.len() < SET_SIZE => last.extend(set),
                _ => of_region.push(set),
            }
        }
        for of_region in sets.by_region.values_mut() {
            of_region.sort();
            for (number, set) in of_region.iter().enumerate() {
                sets.numbers.extend(set.iter().map(|node| (*node, number)));
            }
        }
        self.sets = sets;
    }

    /// The triples of one region on which shards have their voters, the most frequent first.
    fn usual_voters(&self) -> Vec<Vec<NodeId>> {
        let mut counts: BTreeMap<Vec<NodeId>, usize> = BTreeMap::new();
        for shard in self.shards.values().filter(|shard| !self.crowded.contains(&shard.group)) {
            let mut voters: Vec<NodeId> = shard.voting().map(|(node, _)| node).collect();
            voters.sort_unstable();
            if voters.len() == SET_SIZE
                && voters.iter().all(|node| self.region(*node) == self.region(voters[0]))
            {
                *counts.entry(voters).or_default() += 1;
            }
        }
        let mut usual: Vec<_> = counts.into_iter().collect();
        usual.sort_by_key(|(_, count)| Reverse(*count));
        usual.into_iter().map(|(voters, _)| voters).collect()
    }

    /// The free node of a set's region that shares the fewest machines and zones with it.
    fn farthest(&self, set: &[NodeId], free: &BTreeSet<NodeId>) -> Option<NodeId> {
        let place = |node: &NodeId| &self.nodes[node].view.place;
        let nearness = |node: &NodeId| {
            let machines = set.iter().filter(|other| place(other).shares_machine(place(node))).count();
            (machines, set.iter().filter(|other| place(other).shares_zone(place(node))).count())
        };
        free.iter().copied().filter(|node| self.region(*node) == self.region(set[0])).min_by_key(nearness)
    }

    /// The set in a region that goes with a node's.
    pub(crate) fn set_beside(&self, node: NodeId, region: &str) -> &[NodeId] {
        let found = self.sets.numbers.get(&node).zip(self.sets.by_region.get(region));
        found.map_or(&[], |(number, sets)| &sets[number % sets.len()])
    }

    /// How many more of a shard's other voters are outside of a replica's set after its move than before.
    pub(crate) fn scattering(&self, shard: &ShardView, from: NodeId, to: NodeId) -> i32 {
        let is_with =
            |a: NodeId, b: NodeId| i32::from(self.sets.numbers.get(&a) == self.sets.numbers.get(&b));
        let others = shard.voting().filter(|(node, _)| *node != from);
        others.map(|(node, _)| is_with(node, from) - is_with(node, to)).sum()
    }
}
