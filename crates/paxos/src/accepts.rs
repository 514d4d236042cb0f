//! Lets a third party learn that a slot is chosen before the leader does (docs/decisions/0140).
//!
//! The leader knows some durable accepts, and names voters that would complete the quorum. Each of those confirms its
//! own. Together that is what the leader itself waits for: a quorum of durable accepts in one ballot, for the slot and
//! for all unchosen ones before it (I-2, I-3).

use meridian_types::{Ballot, NodeId, Slot};

use crate::planted::Planted;
use crate::replica::{Replica, Role};

/// Slots that a leader has proposed in one ballot. All earlier ones are chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Accepts {
    pub ballot: Ballot,
    /// The leader's chosen prefix.
    pub after: Slot,
    pub through: Slot,
}

impl Replica {
    /// On a leader: the nodes of `offered` whose accepts would choose all slots up to `through`. `None` while they are
    /// too few, and during a change of members.
    pub fn missing_accepts(&self, through: Slot, offered: &[NodeId]) -> Option<(Accepts, Vec<NodeId>)> {
        let (core, Role::Leader(leader)) = (&self.core, &self.role) else { return None };
        if leader.reconfiguring.is_some() || !core.lost.is_empty() {
            return None;
        }
        let own =
            if core.planted(Planted::TellOwnBeforeDurable) { core.log.last() } else { leader.own_match };
        let has_accepted = |node: NodeId| match leader.peers.get(&node) {
            _ if through <= core.log.chosen() => true,
            Some(peer) => peer.matched >= through,
            None => own >= through,
        };
        let is_needed =
            |node: &NodeId| *node != core.node() && core.membership.is_voting(*node) && !has_accepted(*node);
        let mut candidates = offered.iter().copied().filter(is_needed);
        let mut missing = Vec::new();
        while !core.membership.has_quorum(|node| has_accepted(node) || missing.contains(&node)) {
            missing.push(candidates.next()?);
        }
        Some((Accepts { ballot: leader.ballot, after: core.log.chosen().min(through), through }, missing))
    }

    /// True if this replica's durable log has all of these slots in their ballot. A slot that is chosen here under
    /// another ballot does not count, because it may hold another command.
    pub fn has_accepted(&self, accepts: Accepts) -> bool {
        let core = &self.core;
        let Accepts { ballot, after, through } = accepts;
        let after = if core.planted(Planted::ConfirmLastSlotAlone) { through.prev() } else { after };
        let is_of_ballot = |slot: u64| {
            let entry = core.log.get(Slot::new(slot));
            entry.is_some_and(|entry| entry.ballot == ballot || core.planted(Planted::ConfirmAnyBallot))
        };
        !matches!(self.role, Role::Failed)
            && core.is_written(through)
            && (after.get()..through.get()).all(|slot| is_of_ballot(slot + 1))
    }
}
