//! Replacing what is lost.

use meridian_paxos::MemberKind;
use meridian_types::NodeId;

use crate::cluster::Cluster;
use crate::view::{Move, NodeState, ShardView, Why};

/// Shards have odd numbers of voters: another one is there because a move did not come to its end.
fn is_one_too_many(shard: &ShardView, member: NodeId) -> bool {
    let count = shard.voting().count();
    shard.votes(member) && count > 2 && count.is_multiple_of(2)
}

impl Cluster {
    /// Moves a replica away from a node that is lost, of the shard that can afford it least to wait.
    pub(crate) fn mend(&self) -> Option<Move> {
        let waiting = self.broken.iter().filter(|(_, group)| !self.moving.contains_key(group));
        self.first_move(waiting.map(|(_, group)| &self.shards[group]), |shard| {
            let from = self.lost_member(shard)?;
            let is_too_many = is_one_too_many(shard, from);
            let kind = shard.kind(from)?;
            let to = if is_too_many { None } else { self.replacement(shard, from, kind) };
            if to.is_none() && !is_too_many && kind == MemberKind::Witness {
                return self.promote_copy(shard);
            }
            // A replica that served the reads of a region serves nobody in another one.
            let served_region = !shard.votes(from) && shard.policy.names_regions();
            (to.is_some() || is_too_many || served_region).then(|| shard.leave(from, to, Why::Lost))
        })
    }

    /// The node that takes a lost member's place. A read-only replica that no policy asks for gets a voter's place only
    /// if no other node is free.
    fn replacement(&self, shard: &ShardView, from: NodeId, kind: MemberKind) -> Option<NodeId> {
        let may_vote = |id: &NodeId| {
            kind == MemberKind::Voter
                && shard.policy.tolerates(self.region(*id))
                && self.nodes.get(id).is_some_and(|node| self.is_fit(node, 0))
        };
        self.destination(shard, Some(from), kind)
            .or_else(|| shard.of_kind(MemberKind::ReadOnly).find(may_vote))
    }

    /// The member that is to be replaced first: voters before the others.
    fn lost_member(&self, shard: &ShardView) -> Option<NodeId> {
        let lost = shard.members.iter().filter(|(member, _)| self.state(*member) == NodeState::Lost);
        // A copy may be serving its region all the while.
        let lost = lost.filter(|(member, kind)| kind.votes() || !shard.is_pinned(*member));
        lost.min_by_key(|(_, kind)| !kind.votes()).map(|(member, _)| *member)
    }
}
