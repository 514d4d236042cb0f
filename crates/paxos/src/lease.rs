//! The voter's side of leader leases (Spanner, OSDI 2012, appendix A).
//!
//! A voter that grants a vote promises not to vote for another node until `TT.after(now().latest + L)`. The leader
//! counts the lease from its own `now().earliest`, read before it asked, so the vote outlives the lease.
//!
//! ```text
//!            asks                                  lease_end = earliest + L
//!   leader   |earliest ------------------------------------|
//!   voter              |grants ------------------------------------| vote end = latest + L
//! ```
//!
//! Three things stop a voter from granting:
//! - an unexpired *vote* for another node;
//! - a *reservation*: a hand-over releases the old leader's vote to the successor only, because only the successor
//!   knows the old leader's timestamp floor. No other node gets the vote before it would have expired, even if the
//!   successor fails;
//! - *abstention*: extensions are not persisted, so a restarted voter grants nothing for one lease length. Any vote
//!   that it has forgotten was granted before the restart, and expires within that time.
//!
//! Invariant (I-4): at any moment, all of a voter's unexpired votes are for one node.

use meridian_types::{Ballot, Duration, NodeId, Timestamp, TtInterval};

use crate::{LeaseGrant, LeaseRequest};

/// A granted vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Vote {
    ballot: Ballot,
    end: Timestamp,
}

/// A released vote that only one node may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Reservation {
    successor: NodeId,
    until: Timestamp,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Abstention {
    /// No forgotten vote can still be running.
    Over,
    /// After a restart, before the first reading of TrueTime.
    Unmeasured,
    /// After a restart, until this time has passed.
    Until(Timestamp),
}

#[derive(Debug)]
pub(crate) struct LeaseVoter {
    length: Duration,
    vote: Option<Vote>,
    reservation: Option<Reservation>,
    abstention: Abstention,
}

impl LeaseVoter {
    /// `vote` comes from the hard state. `restarted` is false only if this voter has never promised anything.
    pub(crate) fn new(length: Duration, vote: Option<(Ballot, Timestamp)>, restarted: bool) -> Self {
        LeaseVoter {
            length,
            // The stored end lacks the extensions, so the vote lasts until the abstention ends.
            vote: vote.map(|(ballot, _)| Vote { ballot, end: Timestamp::MAX }),
            reservation: None,
            abstention: if restarted { Abstention::Unmeasured } else { Abstention::Over },
        }
    }

    /// Expires the reservation and advances the abstention. Call it with every clock reading.
    pub(crate) fn observe(&mut self, tt: Option<TtInterval>) {
        let Some(tt) = tt else { return };
        if self.reservation.is_some_and(|r| tt.after(r.until)) {
            self.reservation = None;
        }
        match self.abstention {
            Abstention::Over => {}
            Abstention::Unmeasured => {
                let until = tt.latest() + self.length;
                self.abstention = Abstention::Until(until);
                if let Some(vote) = &mut self.vote {
                    vote.end = until;
                }
            }
            Abstention::Until(until) if tt.after(until) => self.abstention = Abstention::Over,
            Abstention::Until(_) => {}
        }
    }

    /// True while this voter may have forgotten votes.
    pub(crate) fn abstains(&self) -> bool {
        self.abstention != Abstention::Over
    }

    /// The holder and the end of a vote or reservation that prevents a vote for `candidate`.
    pub(crate) fn blocked_by(
        &self,
        candidate: NodeId,
        tt: Option<TtInterval>,
    ) -> Option<(NodeId, Timestamp)> {
        let over = |end: Timestamp| tt.is_some_and(|tt| tt.after(end));
        let vote = self.vote.map(|v| (v.ballot.node, v.end));
        let reservation = self.reservation.map(|r| (r.successor, r.until));
        [vote, reservation].into_iter().flatten().find(|(node, end)| *node != candidate && !over(*end))
    }

    /// The node that has the vote, even if it has expired.
    pub(crate) fn holder(&self) -> Option<NodeId> {
        self.vote.map(|v| v.ballot.node)
    }

    /// True when a request of `candidate` would be granted.
    pub(crate) fn would_grant(&self, candidate: NodeId, tt: Option<TtInterval>) -> bool {
        tt.is_some() && !self.abstains() && self.blocked_by(candidate, tt).is_none()
    }

    /// Grants or extends a vote for `ballot`'s node; `None` refuses. The flag is `true` if the ballot is new: the vote
    /// must then be durable before the reply.
    pub(crate) fn grant(
        &mut self,
        ballot: Ballot,
        request: LeaseRequest,
        tt: Option<TtInterval>,
    ) -> Option<(LeaseGrant, bool)> {
        let tt = tt.filter(|tt| !request.is_from_the_future(*tt))?;
        if request.length > self.length || !self.would_grant(ballot.node, Some(tt)) {
            return None;
        }
        let earlier = self.vote.filter(|v| v.ballot.node == ballot.node);
        let end = (tt.latest() + request.length).max(earlier.map_or(Timestamp::ZERO, |v| v.end));
        let is_new = self.vote.is_none_or(|v| v.ballot != ballot);
        self.vote = Some(Vote { ballot, end });
        Some((LeaseGrant { leader_earliest: request.leader_earliest, length: request.length }, is_new))
    }

    /// True when the vote is for this ballot.
    pub(crate) fn is_for(&self, ballot: Ballot) -> bool {
        self.vote.is_some_and(|v| v.ballot == ballot)
    }

    /// Records an extension that a beat granted while this replica rested.
    pub(crate) fn extend(&mut self, ballot: Ballot, end: Timestamp) {
        if let Some(vote) = self.vote.as_mut().filter(|v| v.ballot == ballot) {
            vote.end = vote.end.max(end);
        }
    }

    /// Reserves the old leader's vote for `successor`, which knows the floor. This is safe because the old leader never
    /// acts under `ballot` again. An abstaining voter ignores the release, since it may have forgotten votes.
    pub(crate) fn release_to(&mut self, ballot: Ballot, successor: NodeId) {
        if self.abstains() || self.reservation.is_some_and(|r| r.successor != ballot.node) {
            return;
        }
        let vote = self.vote.filter(|v| v.ballot.node == ballot.node && v.ballot <= ballot);
        let Some(until) = vote.map(|v| v.end).max(self.reservation.map(|r| r.until)) else { return };
        if vote.is_some() {
            self.vote = None;
        }
        self.reservation = Some(Reservation { successor, until });
    }

    /// Forgets the vote for a ballot that never led and never will. A reservation outlives it.
    pub(crate) fn void(&mut self, ballot: Ballot) {
        if self.vote.is_some_and(|v| v.ballot == ballot) {
            self.vote = None;
        }
    }

    /// Forgets everything granted; a planted bug.
    pub(crate) fn forget(&mut self) {
        self.vote = None;
        self.reservation = None;
    }

    /// The vote as stored in the hard state.
    pub(crate) fn durable(&self) -> Option<(Ballot, Timestamp)> {
        self.vote.map(|v| (v.ballot, v.end))
    }
}

#[cfg(test)]
mod tests;
