//! The follower role. When the leader goes silent, a voter starts a canvass (pre-vote). A member that cannot lead asks
//! a peer for the log instead: it may have missed its own removal, after which no leader contacts it.

use std::collections::BTreeSet;

use meridian_types::{Ballot, Duration, NodeId};

use crate::admission::Admission;
use crate::core::Core;
use crate::{LeaseRequest, Message, Now, Outputs};

#[derive(Debug, Default)]
pub(crate) struct Follower {
    canvass: Option<Canvass>,
}

/// A running pre-vote, with the members that have agreed.
#[derive(Debug)]
struct Canvass {
    ballot: Ballot,
    yes: BTreeSet<NodeId>,
}

impl Follower {
    pub(crate) fn stop_canvass(&mut self) {
        self.canvass = None;
    }

    pub(crate) fn tick(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        if now.mono < core.election_at {
            return;
        }
        if core.is_voter()
            && let Some(wait) = core.must_wait(now)
        {
            core.election_at = now.mono + wait;
            return;
        }
        if !core.seek_admission() {
            return;
        }
        if core.is_voter() {
            self.start_canvass(core, now, out);
        } else {
            core.catch_up_from_any(out);
            core.await_leader(now);
        }
        core.set_admission(Admission::Used);
    }

    pub(crate) fn start_canvass(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        let Some(tt) = now.tt else { return };
        let ballot = core.next_ballot();
        let from_slot = core.log.chosen().next();
        let lease = LeaseRequest { leader_earliest: tt.earliest(), length: Duration::ZERO };
        for peer in core.membership.voting().filter(|n| *n != core.node()) {
            core.send(peer, Message::Prepare { ballot, from_slot, lease }, out);
        }
        self.canvass = Some(Canvass { ballot, yes: BTreeSet::from([core.node()]) });
        core.election_at = now.mono + core.config.retransmit + core.jitter();
    }

    pub(crate) fn is_canvassing(&self) -> bool {
        self.canvass.is_some()
    }

    /// Counts a positive reply to the canvass.
    pub(crate) fn count_canvass_vote(&mut self, from: NodeId, ballot: Ballot) {
        if let Some(canvass) = &mut self.canvass
            && canvass.ballot == ballot
        {
            canvass.yes.insert(from);
        }
    }

    /// A voter has promised this ballot or a higher one. Schedules a new canvass with a higher ballot.
    pub(crate) fn outbid(&mut self, core: &mut Core, ballot: Ballot, now: Now) {
        if self.canvass.take_if(|c| c.ballot == ballot).is_some() {
            core.election_at = now.mono + core.jitter();
        }
    }

    pub(crate) fn is_canvass_won(&self, core: &Core) -> bool {
        self.canvass
            .as_ref()
            .is_some_and(|c| core.membership.has_quorum_without(&core.lost, |n| c.yes.contains(&n)))
    }
}

impl Core {
    /// Asks a voting member for chosen entries. The choice is random, because some members may be gone.
    fn catch_up_from_any(&mut self, out: &mut Outputs) {
        let me = self.node();
        let others = self.membership.voting().filter(|n| *n != me).count() as u64;
        if others == 0 {
            return;
        }
        let chosen = self.rng.below(others) as usize;
        if let Some(peer) = self.membership.voting().filter(|n| *n != me).nth(chosen) {
            self.send(peer, Message::CatchUp { from_slot: self.log.chosen().next() }, out);
        }
    }

    /// Records contact with the group. A member that cannot lead postpones its next request for the log.
    pub(crate) fn heard(&mut self, now: Now) {
        if !self.is_voter() {
            self.await_leader(now);
        }
    }

    /// How long to wait before a canvass, if this replica gives way, or cannot grant itself a lease vote yet.
    pub(crate) fn must_wait(&mut self, now: Now) -> Option<Duration> {
        let jitter = self.jitter();
        let Some(tt) = now.tt.filter(|_| !self.voter.abstains() && !self.gives_way) else {
            return Some(self.config.retry());
        };
        self.blocked_by(self.node(), now)?;
        let (_, end) = self.voter.blocked_by(self.node(), now.tt)?;
        Some(end.since(tt.earliest()) + jitter + Duration::from_millis(1))
    }
}
