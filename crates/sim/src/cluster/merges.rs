//! Merges: who asks for them, the messages between the two shards, and the replicas of groups that are gone.
//!
//! A small copy of `meridian_kv`'s `merge` and `meridian_node`'s `merges`.

use meridian_shard::{Input, NeighbourRead, Request, ShardDescriptor};
use meridian_storage::Engine;
use meridian_types::{GroupId, NodeId};

use super::calls::NodeCall;
use super::checker::Broken;
use super::options::Fault;
use super::world::Cluster;

/// In the place of the generation by which a node has left a group: the group itself is gone.
pub(super) const ABSORBED: u64 = u64::MAX;

impl Cluster {
    /// Asks for a merge of two random neighbours with the same members.
    pub(super) fn merge(&mut self, from: NodeId) {
        let shards: Vec<&ShardDescriptor> = self.shards.values().map(|group| &self.members[group]).collect();
        let pairs: Vec<_> = shards.windows(2).filter(|pair| pair[0].replicas == pair[1].replicas).collect();
        if pairs.is_empty() {
            return;
        }
        let pair = pairs[self.rng.below(pairs.len() as u64) as usize];
        let (left, right, generation) = (pair[0].clone(), pair[1].group, pair[1].generation);
        self.node_call(from, right, Request::Seal { left, generation }, NodeCall::Ignore);
    }

    /// A sealed shard asks whoever holds the keys before it.
    pub(super) fn ask_to_absorb(
        &mut self,
        id: NodeId,
        right: ShardDescriptor,
        left_generation: u64,
        gives_up: bool,
    ) {
        // A merge takes milliseconds, which crashes at random moments would hardly ever hit.
        let victim = self.any_node();
        if self.has(Fault::Crash) && victim != id && self.rng.chance(1, 2) {
            self.crash(victim);
        }
        let before = self.shards.range(..right.span.start.clone()).next_back();
        let left = *before.expect("the first shard is never sealed").1;
        let what = NodeCall::Absorb { right: right.group, left_generation };
        self.node_call(id, left, Request::Absorb { right, left_generation, gives_up }, what);
    }

    /// Stops the neighbour that a replica waits for, if it is ready, and lets the replica absorb it.
    pub(super) fn stop_neighbour(&mut self, id: NodeId, group: GroupId) {
        let replicas = &self.nodes[&id].replicas;
        let Some(left) = replicas.get(&group).map(|hosted| &hosted.replica) else { return };
        let Some(right) = left.awaited_neighbour() else { return };
        if !replicas.get(&right).is_some_and(|hosted| hosted.replica.is_sealed_for(left)) {
            return;
        }
        // A snapshot is installed here in one step, so no read of the neighbour sees half of one.
        match left.neighbour_read() {
            NeighbourRead::NotBegun => return self.step(id, group, Input::NeighbourSealed),
            NeighbourRead::UnderWay => return,
            NeighbourRead::Done => {}
        }
        self.node(id).replicas.remove(&right);
        if self.absorbed.insert(right) {
            self.shards.retain(|_, other| *other != right);
            self.stats.merges += 1;
        }
        self.step(id, group, Input::NeighbourStopped);
        let node = self.node(id);
        node.engine.sync().expect("memory can be synced");
        node.logs.entry(right).or_default().forget(ABSORBED);
    }

    /// Removes the replicas that a snapshot proves to be of absorbed groups.
    pub(super) fn remove_outlived(&mut self, id: NodeId, by: &ShardDescriptor) {
        let outlived =
            self.nodes[&id].replicas.iter().filter(|(_, hosted)| hosted.replica.is_outlived_by(by));
        for group in outlived.map(|(group, _)| *group).collect::<Vec<_>>() {
            assert!(
                self.absorbed.contains(&group),
                "{by:?} is taken for the end of group {group}, which lives"
            );
            let hosted = self.node(id).replicas.remove(&group).expect("it was just found");
            self.node(id).erasing.insert(group, (hosted.replica.descriptor().span.clone(), ABSORBED));
            self.erase(id, group);
            self.stats.merges_by_snapshot += 1;
        }
    }

    /// True while the left neighbour of a replica has not come to the merge yet, and may still absorb it.
    pub(super) fn is_awaited(&self, id: NodeId, right: &ShardDescriptor) -> bool {
        self.nodes[&id].replicas.values().any(|left| left.replica.borders_on(right))
    }

    /// A shard that is still sealed, or a replica of an absorbed group that is still there.
    pub(super) fn merge_unsettled(&self) -> Option<Broken> {
        self.nodes.values().find_map(|node| {
            node.replicas.keys().find_map(|&group| {
                let stored = meridian_shard::recover(&node.engine, group).expect("memory can be read")?;
                if self.absorbed.contains(&group) {
                    return Some(Broken::NotRemoved { group, node: node.id });
                }
                stored.seal.map(|_| Broken::Stuck { group })
            })
        })
    }
}
