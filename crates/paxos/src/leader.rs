//! Phase 2 and the lease of an established leader.
//!
//! Invariants: every slot above the chosen prefix holds an entry of this leader's ballot, without gaps; at most
//! `PIPELINE_SLOTS_MAX` of them exist beyond those adopted in phase 1; the lease end never decreases, and is what a
//! quorum of votes reached under the membership of the time.

use std::collections::{BTreeMap, VecDeque};

use meridian_types::{Ballot, Duration, NodeId, Slot, Timestamp, limits};

use crate::candidate::Candidate;
use crate::core::Core;
use crate::failover::Terms;
use crate::hand_over::HandingOver;
use crate::log::{entry_bytes, message_len};
use crate::pace::{Pace, RoundTrip, UNSENT_BYTES_MAX};
use crate::planted::Planted;
use crate::progress::Progress;
use crate::{
    Command, LeaderBeats, Leadership, LeaseGrant, LeaseRequest, LogEntry, MemberKind, Membership, Message,
    Now, Outputs, Persist, PersistToken, RoleChange,
};

/// Bytes proposed and not chosen. A promise reports at most about this much, so it also bounds the largest message.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) ballot: Ballot,
    pub(crate) ready_at: Slot,
    pub(crate) floor: Timestamp,
    pub(crate) peers: BTreeMap<NodeId, Progress>,
    pub(crate) handing_over: Option<HandingOver>,
    pub(crate) pace: Pace,
    pub(crate) terms: Terms,
    /// The leader's own accepts are durable up to this slot.
    pub(crate) own_match: Slot,
    /// Own writes in flight: the token that covers them and their last slot.
    own_writes: VecDeque<(PersistToken, Slot)>,
    own_lease_end: Timestamp,
    /// The latest lease end that any quorum has granted. The shard relies on this one.
    pub(crate) lease_end: Timestamp,
    /// The leader steps down here. It is later than `lease_end` if that lease is short.
    office_end: Timestamp,
    /// The lease end that a quorum of the current members has granted. It can be below `lease_end` after a membership
    /// change.
    quorum_lease_end: Timestamp,
    /// `office_end` in monotonic time, used while TrueTime is unavailable.
    lease_end_mono: Timestamp,
    renew_at: Timestamp,
    pub(crate) asked_at: Timestamp,
    notify_at: Option<Timestamp>,
    /// Followers hear at once when slots up to this one are chosen.
    awaited: Slot,
    /// A membership that is proposed and not yet chosen.
    pub(crate) reconfiguring: Option<Slot>,
    /// No witness has truncated its log beyond this slot.
    settled_max: Slot,
    in_flight_bytes: usize,
}

impl Leader {
    /// Starts leading, and proposes again the entries that phase 1 found.
    pub(crate) fn establish(
        core: &mut Core,
        candidate: Candidate,
        lease_end: Timestamp,
        now: Now,
        out: &mut Outputs,
    ) -> Leader {
        let tt = now.tt.expect("a candidate without a clock does not win");
        let chosen = core.log.chosen();
        // This node's lease under an earlier ballot may still run. Its end bounds all timestamps promised then.
        let before = core.handed_over.take().map_or(core.own_lease_end, |(_, floor)| floor);
        let before = if core.planted(Planted::ForgetFloor) { Timestamp::ZERO } else { before };
        let floor = tt.latest().max(before);
        let mut leader = Leader {
            ballot: candidate.ballot,
            ready_at: chosen,
            floor,
            peers: BTreeMap::new(),
            handing_over: None,
            pace: Pace::default(),
            terms: Terms::default(),
            office_end: lease_end,
            own_match: chosen,
            own_writes: VecDeque::new(),
            own_lease_end: candidate.own_lease_end(),
            lease_end,
            quorum_lease_end: lease_end,
            lease_end_mono: now.mono,
            renew_at: now.mono,
            asked_at: now.mono,
            notify_at: None,
            awaited: Slot::ZERO,
            reconfiguring: None,
            settled_max: chosen,
            in_flight_bytes: 0,
        };
        for (node, _) in core.membership.members.iter().filter(|(n, _)| *n != core.node()) {
            let mut progress = Progress::new(chosen);
            progress.lease_end = candidate.lease_end_of(*node);
            leader.peers.insert(*node, progress);
        }
        leader.update_lease(core, now);
        if core.known < core.membership_since {
            core.touch_hard_state();
        }
        let entries = candidate.into_proposals(chosen);
        leader.ready_at = entries.last().map_or(chosen, |e| e.slot);
        leader.settled_max = leader.ready_at;
        out.role_change =
            Some(RoleChange::Leading { ballot: leader.ballot, ready_at: leader.ready_at, floor });
        core.leader_hint = None;
        if entries.is_empty() {
            leader.heartbeat(core, None, now, out);
        } else {
            leader.accept_own(core, entries, now, out);
        }
        leader
    }

    pub(crate) fn propose(&mut self, core: &mut Core, commands: Vec<Command>, now: Now, out: &mut Outputs) {
        let mut room = self.capacity(core);
        let mut entries = std::mem::take(&mut self.pace.held);
        self.pace.release_at = None;
        let mut slot = entries.last().map_or(core.log.last(), |entry| entry.slot);
        for command in commands {
            if room == 0 {
                break;
            }
            room -= 1;
            if let Command::Membership(next) = &command {
                if !self.may_reconfigure(core, next) {
                    break;
                }
                room = 0;
            }
            slot = slot.next();
            out.proposed.push(slot);
            entries.push(LogEntry { slot, ballot: self.ballot, command });
        }
        if !entries.is_empty() {
            self.accept_own(core, entries, now, out);
        }
    }

    pub(crate) fn release_held(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        self.propose(core, Vec::new(), now, out);
    }

    /// How many commands may be proposed.
    pub(crate) fn capacity(&self, core: &Core) -> usize {
        if self.handing_over.is_some()
            || self.reconfiguring.is_some()
            || self.in_flight_bytes >= IN_FLIGHT_BYTES_MAX
        {
            return 0;
        }
        let in_flight = core.log.last().get() - core.log.chosen().get() + self.pace.held.len() as u64;
        limits::PIPELINE_SLOTS_MAX.saturating_sub(in_flight) as usize
    }

    /// True if the membership may change to `next`. A quorum of the current members must cover the running lease, so
    /// that every quorum of `next` intersects the lease's votes. A leader cannot remove itself; it hands over first.
    fn may_reconfigure(&self, core: &Core, next: &Membership) -> bool {
        let may = core.membership.may_become(next)
            && self.quorum_lease_end >= self.lease_end
            && self.is_found_by_next_leader(core, next);
        next.is_voter(core.node()) && (may || core.planted(Planted::ManyMembersAtOnce))
    }

    /// True if every entry that a witness of `next` may have dropped is also settled in `next`. That always holds if
    /// the voting members stay the same.
    fn is_found_by_next_leader(&self, core: &Core, next: &Membership) -> bool {
        let becomes =
            |node: NodeId| next.kind(node) == Some(MemberKind::Witness) && !core.membership.is_voting(node);
        let new = self.peers.iter().filter(|(node, _)| becomes(**node)).map(|(_, peer)| peer.chosen);
        let dropped = new.fold(self.settled_max, Slot::max);
        let votes = |membership: &Membership| {
            let voting = membership.members.iter().filter(|(_, kind)| kind.votes());
            voting.copied().collect::<Vec<_>>()
        };
        !next.has_witness() || votes(next) == votes(&core.membership) || self.settled(core, next) >= dropped
    }

    /// The last slot that witnesses may drop under `membership` (see [`Message::Settled`]).
    pub(crate) fn settled(&self, core: &Core, membership: &Membership) -> Slot {
        membership.settled(|node| match self.peers.get(&node) {
            _ if node == core.node() => core.known,
            Some(peer) => peer.known,
            None => Slot::ZERO,
        })
    }

    /// See [`crate::Replica::is_membership_known`]. A member reports a membership entry as chosen only once that is
    /// durable.
    pub(crate) fn is_membership_known(&self, core: &Core) -> bool {
        let known = core.membership.reached_without(&core.lost, |node| match self.peers.get(&node) {
            _ if node == core.node() => core.known,
            Some(peer) => peer.chosen,
            None => Slot::ZERO,
        });
        known >= core.membership_since
    }

    /// Records a voter's durable commit index.
    pub(crate) fn on_known(&mut self, from: NodeId, through: Slot) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.known = peer.known.max(through);
        }
    }

    /// Tells members without data how far they may truncate. `again` repeats an unchanged message, which may have been
    /// lost. Observers are told too: one that was removed and added again may lag, and still consider itself a witness.
    fn tell_settled(&mut self, core: &Core, again: bool, out: &mut Outputs) {
        if !core.membership.has_dataless() {
            return;
        }
        let through = self.settled(core, &core.membership);
        self.settled_max = self.settled_max.max(through);
        for (node, peer) in &mut self.peers {
            let is_dataless = core.membership.kind(*node).is_some_and(|kind| !kind.holds_data());
            if is_dataless && (again || peer.settled_told < through) {
                peer.settled_told = through;
                core.send(*node, Message::Settled { through }, out);
            }
        }
    }

    /// Accepts the leader's proposals locally and sends them to a quorum at once, so that its fsync overlaps the
    /// network (life of a write, step 6).
    fn accept_own(&mut self, core: &mut Core, entries: Vec<LogEntry>, now: Now, out: &mut Outputs) {
        let mut bytes = 0;
        for entry in &entries {
            let is_new = core.log.accept(entry);
            assert!(is_new, "slot {} is proposed twice at ballot {}", entry.slot, entry.ballot);
            bytes += entry_bytes(entry);
            if matches!(entry.command, Command::Membership(_)) {
                self.reconfiguring = Some(entry.slot);
                self.hurry(core, now);
            }
        }
        self.in_flight_bytes += bytes;
        self.terms.note_proposal(now);
        if UNSENT_BYTES_MAX.is_reached_by(self.in_flight_bytes) {
            // Lease votes queue behind large writes.
            self.terms.keep_full(&core.config, now);
        }
        self.choose_prompt_peers(core, now);
        let last = entries.last().expect("only called with entries").slot;
        self.own_writes.push_back((core.next_token(), last));
        let lease = self.lease_if_due(core, now);
        let ballot = self.ballot;
        for (node, peer) in &mut self.peers {
            let lease = lease.filter(|_| core.membership.is_voting(*node));
            let is_due = peer.is_prompt
                || lease.is_some()
                || UNSENT_BYTES_MAX.is_reached_by(peer.unsent_bytes + bytes);
            if peer.streaming && !is_due {
                peer.unsent_bytes += bytes.max(1);
                self.pace.put_off(core, now);
                if core.planted(Planted::CountUnsent) {
                    peer.skip_to(last);
                }
            } else if peer.streaming {
                send_accept(core, ballot, *node, peer, &entries, lease, now, out);
            } else if lease.is_some() {
                send_accept(core, ballot, *node, peer, &[], lease, now, out);
            }
        }
        out.persist.push(Persist::Entries(entries));
        if core.planted(Planted::CountOwnBeforeDurable) {
            self.own_match = last;
            self.advance_commit(core, now, out);
        }
    }

    /// Counts the leader's own accepts towards the quorum, now that they are durable (I-3).
    pub(crate) fn persisted(&mut self, core: &mut Core, token: PersistToken, now: Now, out: &mut Outputs) {
        while let Some((write, last)) = self.own_writes.front()
            && *write <= token
        {
            self.own_match = self.own_match.max(*last);
            self.own_writes.pop_front();
        }
        self.advance_commit(core, now, out);
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn on_accepted(
        &mut self,
        core: &mut Core,
        from: NodeId,
        slots: Option<(Slot, Slot)>,
        chosen: Slot,
        lease: Option<LeaseGrant>,
        now: Now,
        out: &mut Outputs,
    ) {
        let commit = core.log.chosen();
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let before = peer.matched;
        peer.chosen = peer.chosen.max(chosen);
        peer.skip_to(commit.min(peer.sent));
        if let Some((first, last)) = slots {
            assert!(last <= core.log.last(), "{from} accepted slot {last}, which was never proposed");
            peer.accepted(first, last);
            peer.round_trip.answered(last, now);
        }
        if peer.matched > before || !peer.is_waiting() {
            peer.resend_at = peer.is_waiting().then_some(now.mono + core.config.retransmit);
        }
        if !peer.streaming {
            peer.streaming = true;
            (peer.unsent_bytes, peer.round_trip) = (0, RoundTrip::default());
            peer.skip_to(commit);
            peer.sent = peer.matched;
            let rest: Vec<_> = core.log.from(peer.sent.next()).cloned().collect();
            if !rest.is_empty() {
                send_accept(core, self.ballot, from, peer, &rest, None, now, out);
            }
        } else if peer.sent.get() - peer.matched.get() > 2 * limits::PIPELINE_SLOTS_MAX {
            peer.streaming = false;
        }
        self.voted(core, from, lease, now);
        self.advance_commit(core, now, out);
    }

    /// Counts a lease vote.
    pub(crate) fn voted(&mut self, core: &mut Core, from: NodeId, lease: Option<LeaseGrant>, now: Now) {
        if let Some(grant) = lease
            && let Some(peer) = self.peers.get_mut(&from)
        {
            peer.lease_end = peer.lease_end.max(grant.leader_earliest + grant.length);
            peer.granted = peer.granted.max(grant.leader_earliest);
            self.update_lease(core, now);
            self.time_renewal(core, now);
        }
    }

    /// Marks the slots that a quorum has accepted as chosen. A membership change takes effect at once, so later slots
    /// are counted again under the new members.
    fn advance_commit(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        let before = core.log.chosen();
        loop {
            let node = core.node();
            let matched = |n: NodeId| match self.peers.get(&n) {
                _ if n == node => self.own_match,
                Some(peer) => peer.matched,
                None => Slot::ZERO,
            };
            let reached = core.membership.reached_without(&core.lost, matched);
            let mut is_reconfigured = false;
            while core.log.chosen() < reached && !is_reconfigured {
                is_reconfigured = core.choose_next();
                let bytes = core.log.get(core.log.chosen()).map_or(0, entry_bytes);
                self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
            }
            let chosen = core.log.chosen();
            self.reconfiguring.take_if(|slot| *slot <= chosen);
            if !is_reconfigured {
                break;
            }
            self.adopt_membership(core, now, out);
        }
        if core.log.chosen() > before && !self.peers.is_empty() {
            let at = self.notify_time(core, now);
            self.notify_at = Some(self.notify_at.map_or(at, |earlier| earlier.min(at)));
            if before < self.awaited {
                self.tell_chosen(core, now, out);
            }
        }
    }

    /// See [`Input::Announce`](crate::Input::Announce).
    pub(crate) fn announce(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        self.hurry(core, now);
        self.release_held(core, now, out);
        self.send_unsent(core, now, out);
        self.awaited = core.log.last();
        self.tell_chosen(core, now, out);
    }

    fn send_unsent(&mut self, core: &Core, now: Now, out: &mut Outputs) {
        (self.pace.send_at, self.pace.check_at) = (None, None);
        for (node, peer) in self.peers.iter_mut().filter(|(_, p)| p.streaming && p.unsent_bytes > 0) {
            send_accept(core, self.ballot, *node, peer, &[], None, now, out);
        }
    }

    /// Sends the commit index to the followers that have not had it.
    fn tell_chosen(&mut self, core: &Core, now: Now, out: &mut Outputs) {
        let chosen = core.log.chosen();
        for (node, peer) in self.peers.iter_mut().filter(|(_, p)| p.streaming && p.commit_told < chosen) {
            send_accept(core, self.ballot, *node, peer, &[], None, now, out);
        }
    }

    /// Updates the peers after a membership change is chosen. Removed members get one last Accept with the commit
    /// index.
    fn adopt_membership(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        assert!(core.is_voter(), "a membership without its leader was chosen");
        let (ballot, node) = (self.ballot, core.node());
        for (peer, progress) in &mut self.peers {
            if core.membership.kind(*peer).is_none() {
                send_accept(core, ballot, *peer, progress, &[], None, now, out);
            }
        }
        self.peers.retain(|peer, _| core.membership.kind(*peer).is_some());
        let chosen = core.log.chosen();
        let rest: Vec<_> = core.log.from(chosen.next()).cloned().collect();
        for (peer, _) in core.membership.members.iter().filter(|(n, _)| *n != node) {
            self.peers.entry(*peer).or_insert_with(|| {
                let mut progress = Progress::new(chosen);
                send_accept(core, ballot, *peer, &mut progress, &rest, None, now, out);
                progress
            });
        }
        self.update_lease(core, now);
        // Renew at once, to get the lease vote of a new voter.
        self.renew_at = now.mono;
    }

    pub(crate) fn tick(&mut self, core: &mut Core, now: Now, out: &mut Outputs) {
        // `step` found the lease still valid by TrueTime, so the monotonic estimate of its end was early.
        if now.mono >= self.lease_end_mono {
            self.update_lease(core, now);
        }
        if self.pace.release_at.is_some_and(|at| now.mono >= at) {
            self.release_held(core, now, out);
            self.send_unsent(core, now, out);
        } else if self.are_unsent_due(core, now) {
            self.send_unsent(core, now, out);
        }
        if now.mono >= self.renew_at {
            let lease = self.lease_if_due(core, now);
            self.heartbeat(core, lease, now, out);
            core.write_commit();
            self.tell_settled(core, true, out);
        }
        if self.notify_at.take_if(|at| now.mono >= *at).is_some() {
            self.tell_chosen(core, now, out);
            self.tell_settled(core, false, out);
        }
        for (node, peer) in &mut self.peers {
            if peer.resend_at.take_if(|at| now.mono >= *at).is_some() && peer.streaming {
                peer.streaming = false;
                send_accept(core, self.ballot, *node, peer, &[], None, now, out);
            }
        }
    }

    /// True if every member that is not away has the whole log and knows that it is chosen, so only lease renewals
    /// remain.
    pub(crate) fn is_idle(&self, core: &Core, is_away: impl Fn(NodeId) -> bool) -> bool {
        let last = core.log.last();
        let knows = |p: &Progress| {
            p.streaming && p.matched >= last && p.chosen >= last && p.commit_told >= last && !p.is_waiting()
        };
        self.handing_over.is_none()
            && self.reconfiguring.is_none()
            && self.notify_at.is_none()
            && self.pace.held.is_empty()
            && !self.terms.is_in_demand
            && self.has_full_lease(&core.config)
            && self.own_match == last
            && self.quorum_lease_end >= self.lease_end
            && self.peers.iter().all(|(node, peer)| is_away(*node) || knows(peer))
            && core.membership.has_quorum(|node| !is_away(node))
    }

    /// Adopts the lease votes that beats collected while this leader rested.
    pub(crate) fn take_over(&mut self, core: &mut Core, beats: &LeaderBeats, now: Now) {
        if let Some((lease_end, vote_end)) = beats.own {
            core.voter.extend(self.ballot, vote_end);
            self.own_lease_end = self.own_lease_end.max(lease_end);
        }
        for (node, lease_end) in &beats.votes {
            if let Some(peer) = self.peers.get_mut(node) {
                peer.lease_end = peer.lease_end.max(*lease_end);
            }
        }
        self.update_lease(core, now);
    }

    fn heartbeat(&mut self, core: &Core, lease: Option<LeaseRequest>, now: Now, out: &mut Outputs) {
        for (node, peer) in &mut self.peers {
            let lease = lease.filter(|_| core.membership.is_voting(*node));
            send_accept(core, self.ballot, *node, peer, &[], lease, now, out);
        }
    }

    /// Returns a lease request if a renewal is due, and extends the leader's own vote. Returns `None` while the clock
    /// is unbounded, or the leader gives way.
    fn lease_if_due(&mut self, core: &mut Core, now: Now) -> Option<LeaseRequest> {
        if now.mono < self.renew_at {
            return None;
        }
        self.asked_at = now.mono;
        self.renew_at = now.mono + core.config.retry();
        let tt = now.tt.filter(|_| !core.gives_way)?;
        let length = self.next_lease_length(&core.config, tt, now);
        let lease = LeaseRequest { leader_earliest: tt.earliest(), length };
        if core.grant(self.ballot, lease, now).is_some() {
            self.own_lease_end = self.own_lease_end.max(lease.leader_earliest + lease.length);
        }
        self.update_lease(core, now);
        Some(lease)
    }

    pub(crate) fn renew_now(&mut self, now: Now) {
        (self.asked_at, self.renew_at) = (Timestamp::ZERO, now.mono);
    }

    /// Extends the lease to the latest time that a quorum of votes covers (Spanner, appendix A).
    fn update_lease(&mut self, core: &mut Core, now: Now) {
        let Some(tt) = now.tt else { return };
        let node = core.node();
        let end_of = |n: NodeId| match self.peers.get(&n) {
            _ if n == node => self.own_lease_end,
            Some(peer) => peer.lease_end,
            None => Timestamp::ZERO,
        };
        self.quorum_lease_end = core.membership.reached_without(&core.lost, end_of);
        self.lease_end = self.lease_end.max(self.quorum_lease_end);
        core.own_lease_end = core.own_lease_end.max(self.lease_end);
        self.office_end = self.terms.with_grace(&core.config, self.lease_end);
        self.lease_end_mono = now.mono + self.office_end.since(tt.earliest()) + Duration::from_nanos(1);
        let due = self.quorum_lease_end.saturating_sub(core.config.renew_below).since(tt.latest());
        self.renew_at = (now.mono + due).max(self.asked_at + core.config.retry());
    }

    /// True when the lease and its grace have run out, or may have.
    pub(crate) fn is_over(&self, now: Now) -> bool {
        match now.tt {
            Some(tt) => !tt.before(self.office_end),
            None => now.mono >= self.lease_end_mono,
        }
    }

    pub(crate) fn leadership(&self, now: Now) -> Option<Leadership> {
        let tt = now.tt?;
        tt.before(self.lease_end).then_some(Leadership { ballot: self.ballot, lease_end: self.lease_end })
    }

    /// True if `node` is a peer of this leader, and no hand-over is running.
    pub(crate) fn leads(&self, node: NodeId) -> bool {
        self.handing_over.is_none() && self.peers.contains_key(&node)
    }

    /// The shortest chosen prefix among the peers that have a running lease vote and need no snapshot.
    pub(crate) fn slowest(&self, core: &Core, now: Now) -> Option<Slot> {
        let tt = now.tt?;
        let votes = |p: &Progress| tt.before(self.terms.with_grace(&core.config, p.lease_end));
        let follow = self.peers.values().filter(|p| votes(p) && p.chosen >= core.log.truncated());
        follow.map(|p| p.chosen).min()
    }

    pub(crate) fn progress(&self) -> Vec<(NodeId, Slot)> {
        self.peers.iter().map(|(n, p)| (*n, p.chosen)).collect()
    }

    pub(crate) fn next_wake(&self) -> Timestamp {
        let resend = self.peers.values().filter_map(|p| p.resend_at).min();
        let hand_over = self.handing_over.as_ref().map(|h| h.give_up_at);
        let Pace { send_at, check_at, release_at, .. } = self.pace;
        let others =
            [self.notify_at, send_at, check_at, release_at, resend, hand_over].into_iter().flatten().min();
        let own = self.renew_at.min(self.lease_end_mono);
        others.map_or(own, |t| t.min(own))
    }

    pub(crate) fn check_invariants(&self, core: &Core) {
        assert!(self.ballot == core.promised, "a leader at {} promised {}", self.ballot, core.promised);
        assert!(self.own_match <= core.log.last(), "own accepts beyond the log");
        assert!(self.quorum_lease_end <= self.lease_end, "the lease end went back");
        let mut expected = core.log.chosen();
        for entry in core.log.from(expected.next()) {
            expected = expected.next();
            assert_eq!(entry.slot, expected, "the leader's log has a hole");
            assert_eq!(entry.ballot, self.ballot, "an entry of another ballot is in flight");
        }
        for (node, peer) in &self.peers {
            assert!(peer.matched <= peer.sent, "{node} matched {} but was sent {}", peer.matched, peer.sent);
            assert!(peer.sent <= core.log.last(), "{node} was sent slot {} beyond the log", peer.sent);
            assert!(core.membership.kind(*node).is_some(), "{node} is not a member");
        }
    }
}

/// Sends entries, or a heartbeat, in messages of bounded size; the lease request rides on the first. Entries that
/// were put off go along, or the peer would find a gap below the commit index.
#[expect(clippy::too_many_arguments, reason = "one place that fills the fields of Accept")]
fn send_accept(
    core: &Core,
    ballot: Ballot,
    node: NodeId,
    peer: &mut Progress,
    entries: &[LogEntry],
    mut lease: Option<LeaseRequest>,
    now: Now,
    out: &mut Outputs,
) {
    let commit = core.log.chosen();
    let unsent: Vec<LogEntry>;
    let entries = if peer.streaming && std::mem::take(&mut peer.unsent_bytes) > 0 {
        peer.skip_to(core.log.truncated());
        unsent = core.log.from(peer.sent.next()).cloned().collect();
        &unsent
    } else {
        entries
    };
    let mut rest = entries;
    loop {
        let (head, tail) = rest.split_at(message_len(rest));
        let accept = Message::Accept { ballot, entries: head.to_vec(), commit, lease: lease.take() };
        core.send(node, accept, out);
        rest = tail;
        if rest.is_empty() {
            break;
        }
    }
    peer.commit_told = commit;
    if let Some(last) = entries.last() {
        peer.sent = last.slot;
        peer.round_trip.sent(last.slot, now);
        peer.resend_at.get_or_insert(now.mono + core.config.retransmit);
    }
}
