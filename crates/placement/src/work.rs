//! Evening out what leaders do.
//!
//! Leadership goes to where a shard's clients are, if they are on one node; each leader sees to that itself. What is left
//! are shards that several nodes ask for: these are led where least is done.

use std::collections::BTreeMap;

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use crate::cluster::Cluster;
use crate::view::NodeState;

/// Leadership moves when its node does so much more than the mean, or the node that takes it so much less, in per cent,
const OFF_PER_CENT: u64 = 15;

/// and the two differ by so many rows a second: transactions that hold locks are run again.
const DIFFERENCE_MIN: u64 = 1_000;

/// Leadership that was given for work stays for so long.
const STAY: Duration = Duration::from_secs(60);

impl Cluster {
    /// A shard, and a node that does less than its leader and had better lead it: of the two that differ most.
    pub(crate) fn ease(&self, now: Timestamp) -> Option<(GroupId, NodeId)> {
        let live = self.nodes.iter().filter(|(_, node)| node.view.state == NodeState::Live);
        let mut work: BTreeMap<NodeId, u64> = live.map(|(id, _)| (*id, 0)).collect();
        for shard in self.busy.iter().map(|group| &self.shards[group]) {
            if let Some(sum) = shard.leader.and_then(|leader| work.get_mut(&leader)) {
                *sum += shard.work;
            }
        }
        let mean = work.values().sum::<u64>().checked_div(work.len() as u64)?;
        let off = mean / 100 * OFF_PER_CENT;
        let rests = |group: &GroupId| self.led_until.get(group).is_some_and(|until| *until > now);
        let mut best = None;
        for shard in self.busy.iter().map(|group| &self.shards[group]) {
            let may_go = shard.is_shared && !shard.is_loading && !rests(&shard.group);
            let Some((giver, given)) = shard.leader.and_then(|leader| work.get_key_value(&leader)) else {
                continue;
            };
            if !may_go || self.moving.contains_key(&shard.group) {
                continue;
            }
            for node in shard.of_kind(MemberKind::Voter) {
                let Some(theirs) = work.get(&node).filter(|_| self.can_lead_for(*giver, node)) else {
                    continue;
                };
                let is_home = shard.policy.home.as_deref().is_none_or(|home| self.region(node) == home);
                let is_off = *given > mean + off || theirs + off < mean;
                // What is left of the difference is half of the shard's work at most if it turns round, so that this ends.
                let difference = given.saturating_sub(*theirs);
                if is_home && is_off && difference >= DIFFERENCE_MIN.max(shard.work + shard.work / 2) {
                    best = best.max(Some((difference, shard.work, shard.group, node)));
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
