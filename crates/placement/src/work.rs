//! Evening out what leaders do.
//!
//! Leadership goes to where a shard's clients are, if they are on one node; each leader sees to that itself. What is left
//! are shards that several nodes ask for: these are led where least is done.

use std::collections::BTreeMap;

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use crate::cluster::Cluster;
use crate::view::NodeState;

/// A node gives leadership away when it does so much more than the mean, in per cent,
const MORE_PER_CENT: u64 = 25;

/// and so many rows a second more than the node that takes it: transactions that hold locks are run again.
const DIFFERENCE_MIN: u64 = 2_000;

/// Leadership that was given for work stays for so long.
const STAY: Duration = Duration::from_secs(60);

impl Cluster {
    /// A shard of the node that does most, and the node that had better lead it.
    pub(crate) fn ease(&self, now: Timestamp) -> Option<(GroupId, NodeId)> {
        let live = self.nodes.iter().filter(|(_, node)| node.view.state == NodeState::Live);
        let mut work: BTreeMap<NodeId, u64> = live.map(|(id, _)| (*id, 0)).collect();
        for shard in self.busy.iter().map(|group| &self.shards[group]) {
            if let Some(sum) = shard.leader.and_then(|leader| work.get_mut(&leader)) {
                *sum += shard.work;
            }
        }
        let (busiest, most) = work.iter().map(|(node, sum)| (*node, *sum)).max_by_key(|(_, sum)| *sum)?;
        let mean = work.values().sum::<u64>() / work.len() as u64;
        if most <= mean + mean / 100 * MORE_PER_CENT {
            return None;
        }
        let rests = |group: &GroupId| self.led_until.get(group).is_some_and(|until| *until > now);
        let mut best = None;
        for shard in self.busy.iter().map(|group| &self.shards[group]) {
            let may_go =
                shard.leader == Some(busiest) && shard.is_shared && !shard.is_loading && !rests(&shard.group);
            if !may_go || self.moving.contains_key(&shard.group) {
                continue;
            }
            for (node, _) in shard.members.iter().filter(|(_, kind)| *kind == MemberKind::Voter) {
                let Some(theirs) = work.get(node).copied().filter(|_| self.can_lead_for(busiest, *node))
                else {
                    continue;
                };
                let is_home = shard.policy.home.as_deref().is_none_or(|home| self.region(*node) == home);
                // The receiver stays the idler one of the two, so that this ends.
                let is_better = theirs + shard.work <= most - shard.work && most - theirs >= DIFFERENCE_MIN;
                if is_home && is_better {
                    best = best.max(Some((shard.work, u64::MAX - theirs, shard.group, *node)));
                }
            }
        }
        best.map(|(.., group, node)| (group, node))
    }

    /// Two nodes on one machine share its processors.
    fn can_lead_for(&self, busy: NodeId, other: NodeId) -> bool {
        let (busy, other) = (&self.nodes[&busy].view, &self.nodes[&other].view);
        other.takes && !busy.place.shares_machine(&other.place)
    }

    /// Leadership was given to a node for its work.
    pub(crate) fn note_eased(&mut self, group: GroupId, now: Timestamp) {
        self.led_until.retain(|_, until| *until > now);
        self.led_until.insert(group, now + STAY);
    }
}
