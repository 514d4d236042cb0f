//! As many voters and witnesses as a policy wants.
//!
//! Members are added before others go, and those with data before those without, so that a shard is never weaker than both what
//! it was and what it is to be. Where there is no node to spare, one member goes first and makes room.
//!
//! Where no policy names a number, a shard keeps the members that it has, and gets voters until [`VOTES_MIN`] members vote.

use meridian_paxos::MemberKind::{self, Observer, Voter, Witness};
use meridian_types::NodeId;

use crate::cluster::Cluster;
use crate::planted::Planted;
use crate::view::{Move, NodeState, ShardView, Votes, Why};

/// With fewer members that vote, the loss of one node stops a shard.
pub(crate) const VOTES_MIN: usize = 3;

impl ShardView {
    fn count(&self) -> Votes {
        Votes { voters: self.of_kind(Voter).count(), witnesses: self.of_kind(Witness).count() }
    }

    pub(crate) fn lacks_votes(&self) -> bool {
        self.voting().count() < VOTES_MIN
    }

    pub(crate) fn is_miscounted(&self) -> bool {
        match self.policy.votes {
            Some(wanted) => wanted != self.count() || self.of_kind(Observer).next().is_some(),
            None => self.lacks_votes() && !self.is_changing,
        }
    }
}

impl Cluster {
    /// Adds a member that votes, or takes one away.
    pub(crate) fn recount(&self) -> Option<Move> {
        self.first_move(self.movable(&self.miscounted), |shard| {
            let Some(wanted) = shard.policy.votes else { return self.replenish(shard) };
            let now = shard.count();
            let missing = match (now.voters < wanted.voters, now.witnesses < wanted.witnesses) {
                (true, _) => Some(Voter),
                (false, true) => Some(Witness),
                (false, false) => None,
            };
            let added = missing
                .and_then(|kind| Some(shard.join(self.destination(shard, None, kind)?, kind, Why::TooFew)));
            let (votes, votes_wanted) = (now.voters + now.witnesses, wanted.voters + wanted.witnesses);
            if votes < votes_wanted {
                return added.or_else(|| self.promote_copy(shard));
            }
            let surplus = match (now.witnesses > wanted.witnesses, now.voters > wanted.voters) {
                (true, _) => Witness,
                (false, true) => Voter,
                // One that was on its way to become a witness when that was still wanted.
                (false, false) => Observer,
            };
            // One that makes room has to be able to come back as what is missing.
            let can_return = |step: &Move| {
                let node = step.from.and_then(|from| self.nodes.get(&from));
                missing.is_none_or(|kind| node.is_some_and(|node| self.is_fit(node, shard.bytes_of(kind))))
            };
            // A copy keeps its replica when it loses its vote, and so makes no room for a witness.
            let makes_room = missing == Some(Witness) && votes == votes_wanted;
            added.or_else(|| {
                self.dismiss(shard, surplus, |node| !(makes_room && shard.is_pinned(node)))
                    .filter(|step| self.is_whole(shard) && can_return(step))
            })
        })
    }

    /// Adds a voter to a shard whose policy names no number. A second one is added only where a third can follow, since two
    /// stop more often than one.
    fn replenish(&self, shard: &ShardView) -> Option<Move> {
        let others = self.nodes.iter().filter(|(id, _)| !shard.votes(**id));
        let takers = others.filter(|(_, node)| node.view.state == NodeState::Live && node.view.takes);
        let missing = VOTES_MIN - shard.voting().count();
        if takers.take(missing).count() < missing || self.has(Planted::CountNamedOnly) {
            return None;
        }
        let to = self.destination(shard, None, Voter)?;
        // A node at home that is merely away is waited for.
        let is_awaited = |node: &NodeId| {
            self.state(*node) == NodeState::Away
                && !shard.votes(*node)
                && shard.policy.wants_voters_in(self.region(*node))
        };
        if !shard.policy.wants_voters_in(self.region(to)) && self.nodes.keys().any(is_awaited) {
            return None;
        }
        Some(shard.join(to, Voter, Why::TooFew))
    }

    /// Gives a copy's read-only replica the vote of a witness for which no node is free.
    pub(crate) fn promote_copy(&self, shard: &ShardView) -> Option<Move> {
        let to = self.destination(shard, None, Voter).filter(|to| shard.is_pinned(*to))?;
        Some(shard.join(to, Voter, Why::TooFew))
    }

    /// Takes away the member of a kind that is missed least, of those that may go.
    fn dismiss(&self, shard: &ShardView, kind: MemberKind, may_go: impl Fn(NodeId) -> bool) -> Option<Move> {
        let loss = |node: &_| (self.nearness(shard, Some(*node), None), shard.leader == Some(*node), *node);
        let node = shard.of_kind(kind).filter(|node| may_go(*node)).min_by_key(loss)?;
        Some(shard.leave(node, None, Why::TooMany))
    }
}
