//! Obeying policies: voters and leaders in the regions that a policy names, and a replica in each region that reads.

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, NodeId};

use crate::cluster::Cluster;
use crate::planted::Planted;
use crate::view::{Move, NodeState, Policy, ShardView, Why};

/// Leaders that are sent home at a time: transactions that hold locks at them are run again.
const HAND_OVERS_MAX: usize = 16;

impl Policy {
    pub(crate) fn names_regions(&self) -> bool {
        self.home.is_some() || !self.spread.is_empty() || !self.readers.is_empty()
    }

    /// Whether it says anything. Otherwise the members are those that somebody has chosen by hand.
    pub(crate) fn is_set(&self) -> bool {
        self.names_regions() || self.votes.is_some() || !self.copies.is_empty()
    }

    /// How many members that vote are in regions where the policy does not want them, or wants fewer. More where none can
    /// lead at home.
    pub(crate) fn astray<'a>(&self, members: impl Iterator<Item = (&'a str, MemberKind)> + Clone) -> usize {
        let regions = members.clone().map(|(region, _)| region);
        let in_region = |region: &str| regions.clone().filter(|r| *r == region).count();
        let voters = regions.clone().count();
        let is_led = |home: &str| members.clone().any(|(region, kind)| region == home && kind.holds_data());
        let unled = usize::from(voters > 0 && !self.home.as_deref().is_none_or(is_led));
        let escaped = regions.clone().filter(|region| !self.tolerates(region)).count();
        if self.spread.is_empty() {
            return self.home.as_deref().map_or(0, |home| voters - in_region(home) + unled + escaped);
        }
        // Without these the others are a quorum, where there are enough regions for that.
        let most = (voters.saturating_sub(1) / 2).max(voters.div_ceil(self.spread.len()));
        let outside = regions.clone().filter(|r| !self.spread.contains(*r)).count();
        let too_many: usize = self.spread.iter().map(|r| in_region(r).saturating_sub(most)).sum();
        // It counts twice, so that a voter comes home although a witness is there, which then leaves.
        outside + too_many + 2 * unled + escaped
    }
}

impl Cluster {
    /// The region of a node; an empty one is not known.
    pub(crate) fn region(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |node| node.view.place.region.as_str())
    }

    /// Members with data in a region.
    fn readers_in<'a>(&'a self, shard: &'a ShardView, region: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        let has_data = shard.members.iter().filter(|(_, kind)| kind.holds_data());
        has_data.map(|(node, _)| *node).filter(move |node| self.region(*node) == region)
    }

    /// Regions that read a shard and have no replica of it.
    fn unread<'a>(&'a self, shard: &'a ShardView) -> impl Iterator<Item = &'a str> + 'a {
        let regions = shard.policy.readers.iter().map(String::as_str);
        regions.filter(|region| self.readers_in(shard, region).next().is_none())
    }

    /// A read-only replica that a policy does not ask for. Without a policy they are there because somebody wanted them,
    /// and where members are being changed by hand, one may be on its way to become a voter.
    fn unwanted(&self, shard: &ShardView) -> Option<NodeId> {
        let policy = &shard.policy;
        let may_go = |node: &NodeId| {
            policy.leftover.contains(node)
                || (shard.is_steady && (policy.is_set() || policy.spare.contains(node)))
        };
        shard.of_kind(MemberKind::ReadOnly).filter(may_go).filter(|node| !shard.is_pinned(*node)).find(
            |node| {
                let region = self.region(*node);
                let is_better = |other: NodeId| other != *node && (shard.votes(other) || other < *node);
                !shard.policy.readers.contains(region) || self.readers_in(shard, region).any(is_better)
            },
        )
    }

    /// Whether the read-only replicas are others than the policy wants.
    pub(crate) fn is_misread(&self, shard: &ShardView) -> bool {
        shard.uncopied().next().is_some()
            || self.unread(shard).next().is_some()
            || self.unwanted(shard).is_some()
    }

    /// Adds a read-only replica where a region has none, or takes one away that is not needed.
    pub(crate) fn serve_regions(&self) -> Option<Move> {
        self.first_move(self.movable(&self.misread), |shard| {
            let added = self.unread(shard).find_map(|region| {
                let mut emptiest = self.areas.region(region)?.live.iter().map(|(_, id)| *id);
                emptiest.find(|id| shard.kind(*id).is_none() && self.is_fit(&self.nodes[id], shard.bytes))
            });
            let added = added.map(|to| shard.join(to, MemberKind::ReadOnly, Why::Unread));
            self.serve_copies(shard).or(added).or_else(|| {
                let node = self.unwanted(shard)?;
                let why = if shard.policy.leftover.contains(&node) { Why::Leftover } else { Why::Unwanted };
                Some(shard.leave(node, None, why))
            })
        })
    }

    /// Whether a shard is led from another region than its home.
    pub(crate) fn is_led_abroad(&self, shard: &ShardView) -> bool {
        let home = shard.policy.home.as_deref();
        home.zip(shard.leader).is_some_and(|(home, leader)| self.region(leader) != home)
    }

    /// Shards that are led from other regions than their homes, each with a voter at home that can lead it.
    pub fn hand_overs(&self) -> Vec<(GroupId, NodeId)> {
        let successor = |shard: &ShardView| {
            let home = shard.policy.home.as_deref()?;
            let can_lead = |node: &NodeId| {
                let is_fit =
                    self.nodes.get(node).is_some_and(|n| n.view.state == NodeState::Live && n.view.takes);
                is_fit && self.region(*node) == home
            };
            shard.of_kind(MemberKind::Voter).find(can_lead).map(|to| (shard.group, to))
        };
        self.movable(&self.led_abroad).filter_map(successor).take(HAND_OVERS_MAX).collect()
    }

    /// Whether the replicas of a shard stay in their regions when nodes are made even.
    pub(crate) fn is_kept_in_regions(&self, shard: &ShardView) -> bool {
        shard.policy.names_regions() && !self.has(Planted::ForgetHome)
    }

    /// Whether the replica on one node may as well be on another.
    pub(crate) fn suits(&self, shard: &ShardView, from: NodeId, to: NodeId) -> bool {
        if shard.is_pinned(from) || (self.is_kept_in_regions(shard) && self.region(from) != self.region(to)) {
            return false;
        }
        let Some(kind) = shard.kind(from).filter(|kind| kind.votes()) else { return true };
        let (now, then) =
            (self.nearness(shard, None, None), self.nearness(shard, Some(from), Some((to, kind))));
        then.but_astray() <= now.but_astray()
    }
}
