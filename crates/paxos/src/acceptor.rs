//! The acceptor: promises, accepts and lease votes, which must survive a crash (I-3).

use meridian_types::{Ballot, NodeId, Slot, TtInterval, limits};

use crate::core::Core;
use crate::planted::Planted;
use crate::replica::{Replica, Role};
use crate::{LeaseGrant, LeaseRequest, LogEntry, Message, Now, Outputs, Persist};

impl LeaseRequest {
    /// True for a pre-vote, which only asks whether a vote would be granted.
    pub(crate) fn is_canvass(&self) -> bool {
        self.length.as_nanos() == 0
    }

    /// True if the request was made well after the voter's `now`, so that one of the two clocks is wrong. It gets no
    /// vote: a leader that is ahead would commit in the future, and all later commits would wait for that time.
    pub fn is_from_the_future(&self, now: TtInterval) -> bool {
        self.leader_earliest > now.latest() + limits::EPSILON_MAX
    }
}

impl Core {
    /// The node whose lease vote or reservation prevents a vote for `candidate`.
    pub(crate) fn blocked_by(&self, candidate: NodeId, now: Now) -> Option<NodeId> {
        if self.planted(Planted::IgnoreLeaseVote) {
            return None;
        }
        self.voter.blocked_by(candidate, now.tt).map(|(node, _)| node)
    }

    fn refuse(&self, to: NodeId, ballot: Ballot, leader: Option<NodeId>, out: &mut Outputs) {
        self.send(to, Message::Refuse { ballot, promised: self.promised, leader }, out);
    }

    /// Grants a lease vote. A vote for another ballot than before is written with this step.
    pub(crate) fn grant(&mut self, ballot: Ballot, request: LeaseRequest, now: Now) -> Option<LeaseGrant> {
        if self.planted(Planted::IgnoreLeaseVote)
            && let Some(holder) = self.voter.holder()
            && holder != ballot.node
        {
            self.voter.forget();
        }
        let (grant, is_new) = self.voter.grant(ballot, request, now.tt)?;
        if is_new {
            self.write_vote();
        }
        Some(grant)
    }

    /// Stores the entries of an accept and writes those that are new.
    fn store(&mut self, mut entries: Vec<LogEntry>, out: &mut Outputs) {
        entries.retain(|entry| self.log.accept(entry));
        if self.is_witness() && self.planted(Planted::WitnessKeepsNothing) {
            return;
        }
        if !entries.is_empty() {
            out.persist.push(Persist::Entries(entries));
        }
    }
}

/// True when the entries are what a leader sends: consecutive, at its ballot.
fn are_well_formed(ballot: Ballot, entries: &[LogEntry]) -> bool {
    entries.iter().all(|e| e.ballot == ballot) && entries.windows(2).all(|w| w[0].slot.next() == w[1].slot)
}

impl Replica {
    pub(crate) fn on_prepare(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        from_slot: Slot,
        lease: LeaseRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        let (core, role) = self.parts();
        if ballot.node != from {
            return;
        }
        // A replica that does not know it is a member must not promise: it may have been removed and added again, and
        // have lost its accepts. Fetch the candidate's log, which may hold the membership change.
        if core.membership.kind(core.node()).is_none() {
            return core.want(from, from_slot.prev(), now, out);
        }
        if lease.is_canvass() {
            return core.on_canvass(from, ballot, from_slot, lease, now, out);
        }
        core.see_round(ballot);
        if ballot < core.promised {
            return core.refuse(from, ballot, core.leader_hint, out);
        }
        // Two candidates that voted for themselves would block each other for a whole lease: the lower ballot yields.
        if let Role::Candidate(candidate) = role
            && candidate.ballot < ballot
        {
            self.abandon(now, out);
        }
        let (core, role) = self.parts();
        if let Some(holder) = core.blocked_by(from, now) {
            return core.refuse(from, ballot, Some(holder), out);
        }
        if core.log.truncated() >= from_slot {
            core.refuse(from, ballot, None, out);
            return core.on_catch_up(from, from_slot, out);
        }
        if role.ballot().is_some_and(|own| own < ballot) {
            role.follow(None, out);
        }
        core.promise(ballot);
        core.await_leader(now);
        let lease = core.grant(ballot, lease, now);
        let chosen = core.log.chosen();
        let accepted = core.log.from(from_slot.max(chosen.next())).cloned().collect();
        core.send_durable(from, Message::Promise { ballot, accepted, chosen, lease }, out);
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    /// Phase 2b: stores the entries, and replies once they are durable (life of a write, step 6).
    pub(crate) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        entries: Vec<LogEntry>,
        commit: Slot,
        lease: Option<LeaseRequest>,
        now: Now,
        out: &mut Outputs,
    ) {
        let (core, role) = self.parts();
        if ballot.node != from || !are_well_formed(ballot, &entries) {
            return;
        }
        core.see_round(ballot);
        if ballot < core.promised {
            core.refuse(from, ballot, core.voter.holder(), out);
            // The commit index of a deposed leader is still valid.
            return core.want(from, commit, now, out);
        }
        assert!(role.ballot() != Some(ballot), "{from} leads with the ballot {ballot} of this replica");
        if ballot > core.promised {
            core.promise(ballot);
            role.follow(Some(from), out);
            // A former leader's vote for itself prevents the grant below, which would postpone its next canvass.
            if core.config.canvasses_at_once && core.voter.holder() == Some(core.node()) {
                core.await_leader(now);
            }
        }
        if let Role::Follower(follower) = role {
            follower.stop_canvass();
        }
        core.leader_hint = Some(from);
        if core.handed_over.is_some_and(|(old, _)| old < ballot) {
            core.handed_over = None;
        }
        let slots = entries.first().zip(entries.last()).map(|(first, last)| (first.slot, last.slot));
        let is_heartbeat = lease.is_some() || (slots.is_none() && !core.membership.is_voting(core.node()));
        core.store(entries, out);
        core.learn_commit(ballot, commit);
        core.want(from, commit, now, out);
        let lease = lease.and_then(|request| core.grant(ballot, request, now));
        // A leader that no longer extends its lease (its clock may be unsure) must not hold up its successor.
        if lease.is_some() {
            core.await_leader(now);
            core.heed_suspicion(now);
        }
        core.heard(now);
        if slots.is_none() {
            core.write_commit();
        }
        core.tell_known(from, ballot, is_heartbeat, out);
        // Otherwise a stall of all disks would end every busy lease, although no other node could do better.
        if let Some(lease) = lease
            && core.config.extends_at_once
            && core.is_vote_ahead_of_writes(out)
        {
            core.send(from, Message::Extended { ballot, lease }, out);
        }
        let chosen = core.learned();
        core.send_durable(from, Message::Accepted { ballot, slots, chosen, lease }, out);
    }

    /// Accepts a release from two senders only: the owner of a ballot that never led, which voids its votes, and the
    /// successor of a hand-over, which knows the floor.
    pub(crate) fn on_release_vote(&mut self, from: NodeId, ballot: Ballot, successor: NodeId) {
        let (core, _) = self.parts();
        if from == ballot.node {
            core.voter.void(ballot);
        } else if from == successor {
            core.voter.release_to(ballot, successor);
        }
    }
}

impl Core {
    fn on_canvass(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        from_slot: Slot,
        lease: LeaseRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        if ballot <= self.promised {
            return self.refuse(from, ballot, self.leader_hint, out);
        }
        if let Some(holder) = self.blocked_by(from, now) {
            return self.refuse(from, ballot, Some(holder), out);
        }
        if self.log.truncated() >= from_slot {
            self.refuse(from, ballot, None, out);
            return self.on_catch_up(from, from_slot, out);
        }
        if !self.voter.abstains() && now.tt.is_some_and(|tt| !lease.is_from_the_future(tt)) {
            let lease = LeaseGrant { leader_earliest: lease.leader_earliest, length: lease.length };
            let chosen = self.log.chosen();
            let promise = Message::Promise { ballot, accepted: Vec::new(), chosen, lease: Some(lease) };
            self.send(from, promise, out);
        }
    }
}
