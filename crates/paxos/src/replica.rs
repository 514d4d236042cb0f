//! The replica: dispatches each input to the shared state and to the current role.

use meridian_types::{Ballot, NodeId, Slot, Timestamp};

use crate::candidate::Candidate;
use crate::core::Core;
use crate::follower::Follower;
use crate::leader::Leader;
use crate::log::entry_bytes;
use crate::planted::Planted;
use crate::{Config, Input, Leadership, Membership, Message, Now, Outputs, Recovered, RoleChange};

#[derive(Debug)]
pub(crate) enum Role {
    Follower(Follower),
    Candidate(Box<Candidate>),
    Leader(Box<Leader>),
    /// The log could not be written; nothing is answered until the process starts again.
    Failed,
}

impl Role {
    /// The ballot that this replica leads or campaigns with.
    pub(crate) fn ballot(&self) -> Option<Ballot> {
        match self {
            Role::Follower(_) | Role::Failed => None,
            Role::Candidate(candidate) => Some(candidate.ballot),
            Role::Leader(leader) => Some(leader.ballot),
        }
    }

    /// Becomes a follower. Reports the change to the shard if this replica was the leader.
    pub(crate) fn follow(&mut self, leader: Option<NodeId>, out: &mut Outputs) {
        if let Role::Leader(_) = self {
            out.role_change = Some(RoleChange::Following { leader });
        }
        if !matches!(self, Role::Follower(_)) {
            *self = Role::Follower(Follower::default());
        }
    }
}

/// One member of one group. See the crate's documentation.
#[derive(Debug)]
pub struct Replica {
    pub(crate) core: Core,
    pub(crate) role: Role,
    /// See the `rest` module.
    pub(crate) resting: bool,
}

impl Replica {
    /// A replica as it stands after a start of its process. A replica that has never promised anything
    /// (`recovered.hard` is the default) votes at once; any other abstains from lease votes for one lease length.
    ///
    /// The first step emits the entries that are chosen but not applied; [`Replica::next_wake`] is then due at once.
    pub fn new(config: Config, recovered: Recovered, now: Now) -> Self {
        let core = Core::recovered(config, recovered, now);
        Replica { core, role: Role::Follower(Follower::default()), resting: false }
    }

    /// Takes one input. `out` is cleared first, and keeps its buffers from step to step.
    pub fn step(&mut self, input: Input, now: Now, out: &mut Outputs) {
        out.clear();
        if matches!(self.role, Role::Failed) {
            return;
        }
        self.assert_awake_for(&input);
        let core = &mut self.core;
        let role = &mut self.role;
        core.voter.observe(now.tt);
        if let Role::Leader(leader) = role
            && !self.resting
            && leader.is_over(now)
        {
            core.leave_office(leader.asked_at, now);
            role.follow(None, out);
        }
        match input {
            Input::Tick => self.tick(now, out),
            Input::Receive { from, message } => self.receive(from, message, now, out),
            Input::Persisted(token) => {
                core.persisted(token);
                match role {
                    Role::Leader(leader) => leader.persisted(core, token, now, out),
                    Role::Candidate(candidate) => {
                        candidate.persisted(core, token);
                        self.try_establish(now, out);
                    }
                    Role::Follower(_) | Role::Failed => {}
                }
            }
            Input::Propose(commands) => {
                if let Role::Leader(leader) = role {
                    leader.propose(core, commands, now, out);
                }
            }
            Input::ProposeLater(command) => {
                if let Role::Leader(leader) = role {
                    leader.hold(core, crate::Command::Normal(command), now, out);
                }
            }
            // Each failed attempt to connect repeats the suspicion, which must not restart a canvass.
            Input::Suspect(_) if matches!(role, Role::Follower(f) if f.is_canvassing()) => {}
            Input::Suspect(node) => core.suspect(node, now),
            Input::Applied(slot) => {
                assert!(slot <= core.emitted, "slot {slot} was applied but only {} emitted", core.emitted);
                core.applied = core.applied.max(slot);
            }
            Input::Truncate(slot) => core.truncate(slot, out),
            Input::Announce => {
                if let Role::Leader(leader) = role
                    && !self.resting
                {
                    leader.announce(core, now, out);
                }
            }
            Input::SnapshotInstalled { applied, membership } => {
                core.snapshot_installed(applied, membership, out)
            }
            Input::Campaign => self.campaign_on_request(now, out),
            Input::HandOver { to, floor } => {
                if let Role::Leader(leader) = role {
                    leader.hurry(core, now);
                    leader.release_held(core, now, out);
                    leader.hand_over(core, to, floor, now, out);
                }
            }
            Input::Resign => {
                if let Role::Leader(_) = role {
                    role.follow(None, out);
                    core.leader_hint = None;
                    // Wait two leases, so that the other voters, which wait one lease plus jitter, campaign first.
                    core.election_at = now.mono + core.config.lease + core.config.lease;
                }
            }
            Input::GiveWay(gives_way) => self.give_way(gives_way, now, out),
            Input::StorageFailed => {
                role.follow(None, out);
                *role = Role::Failed;
                return;
            }
        }
        self.after_step(now, out);
        self.core.finish(out);
    }

    /// Makes the role changes that any input can enable: completing a hand-over, or starting a campaign.
    fn after_step(&mut self, now: Now, out: &mut Outputs) {
        if let Role::Leader(leader) = &mut self.role
            && leader.try_hand_over(&mut self.core, now, out)
        {
            self.role.follow(self.core.leader_hint, out);
            self.core.await_leader(now);
        }
        // A group with one voter wins the canvass without any reply.
        if let Role::Follower(follower) = &self.role
            && follower.is_canvass_won(&self.core)
        {
            self.campaign(now, out);
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outputs) {
        if self.resting {
            return;
        }
        self.core.retry_catch_up(now, out);
        match &mut self.role {
            Role::Follower(follower) => follower.tick(&mut self.core, now, out),
            Role::Candidate(candidate) => {
                if candidate.tick(&mut self.core, now, out) {
                    self.abandon(now, out);
                } else {
                    self.try_establish(now, out);
                }
            }
            Role::Leader(leader) => leader.tick(&mut self.core, now, out),
            Role::Failed => {}
        }
    }

    fn receive(&mut self, from: NodeId, message: Message, now: Now, out: &mut Outputs) {
        if from == self.core.node() {
            return;
        }
        match message {
            Message::Prepare { ballot, from_slot, lease } => {
                self.on_prepare(from, ballot, from_slot, lease, now, out)
            }
            Message::Promise { ballot, accepted, chosen, lease } => {
                self.on_promise(from, ballot, accepted, chosen, lease, now, out);
            }
            Message::Refuse { ballot, promised, leader } => {
                self.on_refuse(from, ballot, promised, leader, now, out)
            }
            Message::Accept { ballot, entries, commit, lease } => {
                self.on_accept(from, ballot, entries, commit, lease, now, out);
            }
            Message::Accepted { ballot, slots, chosen, lease } => {
                if let Role::Leader(leader) = &mut self.role
                    && leader.ballot == ballot
                {
                    leader.on_accepted(&mut self.core, from, slots, chosen, lease, now, out);
                }
            }
            Message::Extended { ballot, lease } => {
                if let Role::Leader(leader) = &mut self.role
                    && leader.ballot == ballot
                {
                    leader.voted(&mut self.core, from, Some(lease), now);
                }
            }
            Message::CatchUp { from_slot } => {
                // The sender's chosen prefix is longer than ours, so fetch it. The sender may be a witness, which never
                // leads and has no other way to pass on a membership change that only it still has.
                if !matches!(self.role, Role::Leader(_)) && from_slot > self.core.log.chosen().next() {
                    self.core.want(from, from_slot.prev(), now, out);
                }
                self.core.on_catch_up(from, from_slot, out);
            }
            Message::Learn { entries, chosen } => {
                // A leader caught up before it won, and has determined the chosen prefix itself since.
                if !matches!(self.role, Role::Leader(_)) {
                    self.core.on_learn(from, entries, chosen, now, out);
                    self.try_establish(now, out);
                }
            }
            Message::NeedSnapshot { truncated } => self.core.on_need_snapshot(from, truncated, now),
            Message::Known { through } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.on_known(from, through);
                }
            }
            Message::Settled { through } => self.core.settled = self.core.settled.max(through),
            Message::HandOver { ballot, floor, commit } => {
                self.on_hand_over(from, ballot, floor, commit, now, out)
            }
            Message::ReleaseVote { ballot, successor } => self.on_release_vote(from, ballot, successor),
        }
    }

    /// The time (of the local oscillator) at which a [`Input::Tick`] is needed; earlier ticks do no harm.
    pub fn next_wake(&self) -> Option<Timestamp> {
        if self.core.has_more() {
            return Some(Timestamp::ZERO);
        }
        if self.resting {
            return None;
        }
        let catch_up = self.core.catch_up.as_ref().and_then(|c| c.retry_at());
        let role = match &self.role {
            Role::Follower(_) => self.core.election_timer(),
            Role::Candidate(candidate) => Some(candidate.next_wake()),
            Role::Leader(leader) => Some(leader.next_wake()),
            Role::Failed => return None,
        };
        [catch_up, role].into_iter().flatten().min()
    }

    /// The ballot and the lease, if this replica leads and `TT.before(lease_end)` holds.
    pub fn leadership(&self, now: Now) -> Option<Leadership> {
        match &self.role {
            Role::Leader(leader) => leader.leadership(now),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => None,
        }
    }

    /// How many commands [`Input::Propose`] would take now. Zero without a valid lease, during a hand-over, and while a
    /// membership change is in flight.
    pub fn can_propose(&self, now: Now) -> usize {
        match &self.role {
            Role::Leader(leader) if !leader.is_over(now) && !leader.has_lapsed(now) => {
                leader.capacity(&self.core)
            }
            Role::Leader(_) | Role::Follower(_) | Role::Candidate(_) | Role::Failed => 0,
        }
    }

    /// Who leads, as far as this replica knows.
    pub fn leader_hint(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.core.node()),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => self.core.leader_hint,
        }
    }

    /// Everything up to here is known chosen.
    pub fn commit(&self) -> Slot {
        self.core.log.chosen()
    }

    /// Everything up to here was reported applied.
    pub fn applied(&self) -> Slot {
        self.core.applied
    }

    /// The highest slot in use.
    pub fn last_slot(&self) -> Slot {
        self.core.log.last()
    }

    /// The log starts after this slot.
    pub fn truncated(&self) -> Slot {
        self.core.log.truncated()
    }

    /// How many bytes of log are kept in memory.
    pub fn log_bytes(&self) -> usize {
        self.core.log.bytes()
    }

    /// The bytes of log that the slowest live follower lacks. Zero unless this replica leads.
    pub fn lagging_bytes(&self, now: Now) -> usize {
        let Role::Leader(leader) = &self.role else { return 0 };
        let slowest = leader.slowest(&self.core, now);
        slowest.map_or(0, |slot| self.core.log.from(slot.next()).map(entry_bytes).sum())
    }

    /// The slot through which the log must be truncated to fit into `bytes_max`.
    pub fn too_much_log(&self, bytes_max: usize) -> Slot {
        self.core.log.truncation_point(bytes_max)
    }

    /// The highest ballot promised.
    pub fn promised(&self) -> Ballot {
        self.core.promised
    }

    /// The membership in force for the slot after [`Replica::commit`].
    pub fn membership(&self) -> &Membership {
        &self.core.membership
    }

    /// The last slot that witnesses may drop (see [`Message::Settled`]). The leader computes it and tells them.
    pub fn settled(&self) -> Slot {
        match &self.role {
            Role::Leader(leader) => leader.settled(&self.core, &self.core.membership),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => self.core.settled,
        }
    }

    /// True if a snapshot without data may replace the log up to `slot`. A witness must keep all unsettled entries. So
    /// must an observer, because it may have been promoted to a witness without knowing yet.
    pub fn may_skip_to(&self, slot: Slot) -> bool {
        slot <= self.core.settled
    }

    /// Sets whether this replica stores data. Without data it neither leads nor sends snapshots, whatever its kind.
    pub fn set_holds_data(&mut self, holds_data: bool) {
        self.core.holds_data = holds_data;
    }

    /// Declares nodes permanently lost. If the survivors are not a majority, all of them together count as a quorum.
    /// Entries that only the lost nodes accepted are given up. I-2 and I-4 hold only if those nodes never return.
    pub fn do_without(&mut self, lost: &[NodeId]) {
        self.core.lost = lost.to_vec();
    }

    /// A replica that has learned this slot knows the current membership.
    pub fn membership_since(&self) -> Slot {
        self.core.membership_since
    }

    /// True on a leader once a quorum has durably learned the current membership. Until then the next leader may also
    /// need a quorum of the previous membership, so a removed member must stay alive.
    ///
    /// After that, every quorum of the current members contains one that knows the change is chosen. Every candidate
    /// reaches such a member: it has the membership entry in its log or hears of it in phase 1, and then needs a quorum
    /// of the current members.
    pub fn is_membership_known(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.is_membership_known(&self.core),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => false,
        }
    }

    /// Slots that this leader has proposed and not yet seen chosen.
    pub fn in_flight(&self) -> u64 {
        match &self.role {
            Role::Leader(_) => self.core.log.last().get() - self.core.log.chosen().get(),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => 0,
        }
    }

    /// The chosen prefix that each other member has reported, for placement and the console. Empty unless this replica
    /// leads.
    pub fn progress(&self) -> Vec<(NodeId, Slot)> {
        match &self.role {
            Role::Leader(leader) => leader.progress(),
            Role::Follower(_) | Role::Candidate(_) | Role::Failed => Vec::new(),
        }
    }

    /// Asserts every invariant that can be checked on one replica.
    ///
    /// # Panics
    /// When one is broken.
    pub fn check_invariants(&self) {
        self.core.check_invariants();
        match &self.role {
            Role::Leader(leader) => leader.check_invariants(&self.core),
            Role::Candidate(c) => {
                assert!(c.ballot == self.core.promised, "a candidate promised another ballot")
            }
            Role::Follower(_) | Role::Failed => {}
        }
    }

    pub(crate) fn parts(&mut self) -> (&mut Core, &mut Role) {
        (&mut self.core, &mut self.role)
    }
}

impl Outputs {
    /// Empties the outputs and keeps the buffers.
    pub fn clear(&mut self) {
        self.persist.clear();
        self.send.clear();
        self.send_after_persist.clear();
        self.chosen.clear();
        self.proposed.clear();
        self.snapshot_to.clear();
        self.recalls.clear();
        self.role_change = None;
    }
}

impl Core {
    fn truncate(&mut self, slot: Slot, out: &mut Outputs) {
        let slot = slot.min(self.applied);
        let is_dataless = self.kind().is_some_and(|kind| !kind.holds_data());
        let keeps = is_dataless && !self.planted(Planted::WitnessCutsLog);
        let slot = if keeps { slot.min(self.settled) } else { slot };
        self.cut_log(slot, out);
    }
}
