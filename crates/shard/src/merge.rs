//! Merging a shard into its left neighbour: the two leaders' parts (docs/decisions/0055).
//!
//! ```text
//!   right   Seal --> drains, ends its transactions --> entry Seal: it serves nothing and promises nothing any more
//!                --> every member has the entry --> Recovery::Merge, again and again
//!   left    Absorb --> drains its log --> entry Absorb: the keys are its own             (`absorb.rs`)
//!                                     \-> entry Outrank: this merge will never happen
//!   right   Unseal, once the left one has said so --> entry Unseal: it serves again
//! ```
//! A seal names a generation of the left shard, and only a left shard of that generation absorbs. So the left log alone
//! decides: any other change of the left shard ends the attempt, and no step depends on the caller staying alive.
//!
//! Invariants: a sealed shard has no undecided transaction; its floor covers every timestamp that it has assigned, closed
//! or read at, and the left shard assigns above that floor; a sealed shard is unsealed only after the left one has passed
//! the named generation without absorbing it.

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, Key, Slot, Timestamp, TxnId};

use crate::command::Command;
use crate::fetch::{Purpose, Values};
use crate::leader::Phase;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{ReadOp, Recovery, RequestId, Response, ShardDescriptor, ShardError};

/// A leader's part in a merge.
#[derive(Debug)]
pub(crate) enum Merging {
    /// The right shard drains.
    Sealing { id: RequestId, left_generation: u64, deadline: Timestamp },
    /// The right shard has proposed its seal, or has found it in the log.
    Sealed { id: Option<RequestId>, since: Timestamp, ask_at: Timestamp, is_unsealing: bool },
    /// The left shard drains.
    Absorbing { id: RequestId, right: GroupId, gives_up: bool, deadline: Timestamp },
    /// The left shard has proposed its decision. Requests wait until the data engine has it.
    Deciding { id: RequestId, slot: Slot, absorbs: bool },
}

impl Merging {
    /// The request that waits for the next step.
    pub(crate) fn request(&self) -> Option<RequestId> {
        match self {
            Merging::Sealing { id, .. } | Merging::Absorbing { id, .. } | Merging::Deciding { id, .. } => {
                Some(*id)
            }
            Merging::Sealed { id, .. } => *id,
        }
    }
}

/// A sealed shard waits this long for a member that lacks the seal, and then asks the left shard to refuse.
const MEMBERS_PATIENCE: Duration = Duration::from_millis(1_000);

impl Replica {
    pub(crate) fn seal(&mut self, id: RequestId, left: &ShardDescriptor, generation: u64, cx: &mut Step<'_>) {
        let own = &self.state.descriptor;
        if self.is_outdated(Some(generation)) {
            return cx.reply(id, Err(ShardError::Outdated { descriptor: own.clone() }));
        }
        // A witness would drop its log of this group when it absorbs, and a voter may still need that log.
        let has_data = |(_, kind): &(_, MemberKind)| kind.holds_data();
        let is_neighbour = left.span.end.as_ref() == Some(&own.span.start);
        if !is_neighbour || left.replicas != own.replicas || !own.replicas.iter().all(has_data) {
            return cx.reply(id, Err(ShardError::UnsoundChange));
        }
        if self.is_changing() || !self.state.marks.is_at_rest() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let deadline = cx.now.mono + self.config.stall_patience;
        self.leader_mut().merging = Some(Merging::Sealing { id, left_generation: left.generation, deadline });
    }

    pub(crate) fn unseal(&mut self, id: RequestId, left_generation: u64, cx: &mut Step<'_>) {
        let is_sealed = self.state.seal.is_some_and(|seal| seal.left_generation == left_generation);
        if !is_sealed {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Ok(Response::Merge { descriptor, is_absorbed: false }));
        }
        let can_propose = self.can_propose();
        match &mut self.leader_mut().merging {
            Some(Merging::Sealed { id: waiter @ None, is_unsealing: is_unsealing @ false, .. })
                if can_propose =>
            {
                (*waiter, *is_unsealing) = (Some(id), true);
                self.propose_plain(Command::Unseal, cx);
            }
            _ => cx.reply(id, Err(ShardError::Overloaded)),
        }
    }

    pub(crate) fn absorb(
        &mut self,
        id: RequestId,
        right: &ShardDescriptor,
        (left_generation, gives_up): (u64, bool),
        cx: &mut Step<'_>,
    ) {
        let descriptor = self.state.descriptor.clone();
        let border = &right.span.start;
        if descriptor.span.start >= *border || descriptor.span.end.as_ref().is_some_and(|end| end < border) {
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        let is_absorbed = !self.borders_on(right);
        if is_absorbed || descriptor.generation > left_generation {
            return cx.reply(id, Ok(Response::Merge { descriptor, is_absorbed }));
        }
        if descriptor.generation < left_generation || self.is_changing() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let deadline = cx.now.mono + self.config.stall_patience;
        self.leader_mut().merging = Some(Merging::Absorbing { id, right: right.group, gives_up, deadline });
    }

    /// True when this shard ends where `right` begins, and not by a border that was made after `right` was absorbed.
    pub fn borders_on(&self, right: &ShardDescriptor) -> bool {
        self.state.descriptor.span.end.as_ref() == Some(&right.span.start)
            && self.state.border_since.unwrap_or_default() <= right.generation
    }

    /// True while a split, a merge, a hand-over or a change of members is under way.
    fn is_changing(&self) -> bool {
        let leader = self.leader.as_ref().expect("the caller made sure that this replica leads");
        leader.is_draining()
            || leader.changing.is_some()
            || self.paxos.membership().members != self.state.descriptor.replicas
    }

    /// True on a leader from the proposal of its seal until the data engine has the entry that lifts it.
    pub(crate) fn leads_sealed(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| matches!(leader.merging, Some(Merging::Sealed { .. })))
    }

    /// A new leader goes on with the seal that it finds.
    pub(crate) fn take_up_seal(&mut self, cx: &Step<'_>) {
        if self.state.seal.is_some() {
            let (since, leader) = (cx.now.mono, self.leader_mut());
            leader.merging = Some(Merging::Sealed { id: None, since, ask_at: since, is_unsealing: false });
            leader.frozen = Some(leader.floor);
        }
    }

    /// Carries a merge on as far as it gets.
    pub(crate) fn advance_merge(&mut self, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_mut() else { return };
        match leader.merging {
            None => {}
            Some(Merging::Sealing { id, deadline, .. } | Merging::Absorbing { id, deadline, .. })
                if cx.now.mono >= deadline =>
            {
                leader.merging = None;
                cx.reply(id, Err(ShardError::Overloaded));
            }
            Some(Merging::Sealing { id, left_generation, .. }) => self.propose_seal(id, left_generation, cx),
            Some(Merging::Sealed { .. }) => self.advance_sealed(cx),
            Some(Merging::Absorbing { id, right, gives_up, .. }) => {
                self.propose_decision(id, right, gives_up, cx)
            }
            Some(Merging::Deciding { id, slot, absorbs }) if slot <= self.state.confirmed => {
                leader.merging = None;
                leader.read_at = leader.read_at.max(cx.now.tt.map_or(Timestamp::ZERO, |tt| tt.latest()));
                let stalled = std::mem::take(&mut leader.stalled);
                // The right shard's records of commits wait for their participants here from now on.
                let waiting = self.state.awaiting.keys().filter(|txn| !leader.recovery.contains_key(txn));
                for txn in waiting.copied().collect::<Vec<_>>() {
                    self.start_recovery_timer(txn, cx);
                }
                let descriptor = self.state.descriptor.clone();
                cx.reply(id, Ok(Response::Merge { descriptor, is_absorbed: absorbs }));
                for (id, request, _) in stalled {
                    self.request(id, request, cx);
                }
            }
            Some(Merging::Deciding { .. }) => {}
        }
    }

    fn propose_seal(&mut self, id: RequestId, left_generation: u64, cx: &mut Step<'_>) {
        let leader = self.leader.as_ref().expect("the caller made sure that this replica leads");
        let is_busy = !leader.in_flight.is_empty() || leader.txns.values().any(|t| t.phase != Phase::Active);
        if is_busy || !self.state.prepared.is_empty() || !self.can_propose() {
            return;
        }
        for txn in leader.txns.keys().copied().collect::<Vec<TxnId>>() {
            self.drop_txn(txn, cx);
        }
        self.roll_back_orphans(cx);
        let leader = self.leader.as_ref().expect("it still leads");
        let is_clear = leader.txns.is_empty() && leader.in_flight.is_empty() && leader.orphans.is_empty();
        if !is_clear || !self.state.staged.is_empty() || !self.state.marks.is_at_rest() || !self.can_propose()
        {
            return;
        }
        let (since, leader) = (cx.now.mono, self.leader_mut());
        // A commit that a strong read here has not seen must get a timestamp above that read.
        let floor = leader.floor.max(leader.read_at);
        leader.frozen = Some(leader.floor);
        leader.merging = Some(Merging::Sealed { id: Some(id), since, ask_at: since, is_unsealing: false });
        self.propose_plain(Command::Seal { left_generation, floor }, cx);
    }

    fn advance_sealed(&mut self, cx: &mut Step<'_>) {
        let leader = self.leader.as_mut().expect("the caller made sure that this replica leads");
        let Some(Merging::Sealed { id, since, ask_at, is_unsealing }) = &mut leader.merging else { return };
        if !leader.in_flight.is_empty() {
            return;
        }
        let descriptor = &self.state.descriptor;
        let Some(seal) = self.state.seal else {
            assert!(*is_unsealing, "the seal of {descriptor:?} is gone, and nobody has lifted it");
            if let Some(id) = id.take() {
                cx.reply(id, Ok(Response::Merge { descriptor: descriptor.clone(), is_absorbed: false }));
            }
            (leader.merging, leader.frozen) = (None, None);
            return;
        };
        if let Some(id) = id.take() {
            cx.reply(id, Ok(Response::Done));
        }
        let now = cx.now.mono;
        if now < *ask_at {
            return;
        }
        // A member without the seal could not absorb by itself, and would need a copy of both shards.
        let all_have_it = self.paxos.progress().iter().all(|(_, learned)| *learned >= seal.slot);
        if all_have_it || now.since(*since) >= MEMBERS_PATIENCE {
            *ask_at = now + self.config.recovery_after;
            let (right, left_generation) = (descriptor.clone(), seal.left_generation);
            cx.out.recovery.push(Recovery::Merge { right, left_generation, gives_up: !all_have_it });
        }
    }

    fn propose_decision(&mut self, id: RequestId, right: GroupId, gives_up: bool, cx: &mut Step<'_>) {
        // With nothing in flight the entry meets the very state that is looked at here.
        if !self.leader_mut().in_flight.is_empty() || !self.can_propose() {
            return;
        }
        let mut absorbs = false;
        if !gives_up {
            let wanted = || self.state.neighbour_to_read(right, false);
            let read = self.fetches.get(Purpose::Merge, self.state.confirmed, wanted, cx);
            let Some(Values::Neighbour(Some(neighbour))) = read else { return };
            let sealed = neighbour.into_sealed();
            absorbs = self.state.fits(&sealed);
            if absorbs {
                if !self.raise_floor(sealed.floor, cx.now) {
                    return;
                }
                self.leader_mut().recent.lose(sealed.floor);
            }
        }
        let generation = self.state.descriptor.generation + 1;
        let command = if absorbs { Command::Absorb { right } } else { Command::Outrank { generation } };
        let slot = self.propose_plain(command, cx);
        self.leader_mut().merging = Some(Merging::Deciding { id, slot, absorbs });
    }

    /// True when `txn` is prepared here, or about to be, and `key` names another of its parts.
    ///
    /// A gateway cuts a transaction into one part for each shard, and recovery finds each part by a key. After a merge two
    /// of these keys lead to one shard, whose record is of one part only. The other part was meant for the group that is
    /// gone, so it has ended or will never begin.
    ///
    /// A part's name is a key that it writes or, where that key must stay in its regions, the first key of its group.
    /// A group keeps its first key, and has no prepare record when it is absorbed. So that key names the record here.
    pub(crate) fn is_of_another_part(&self, txn: &TxnId, key: &Key) -> bool {
        if self.state.border_since.is_none() || self.config.has(Planted::VoteForAbsorbed) {
            return false;
        }
        if let Some(prepared) = self.state.unresolved(txn) {
            let record = &prepared.record;
            if *key == record.coordinator {
                return !record.is_decision();
            }
            if *key == self.state.descriptor.span.start && !self.config.has(Planted::DisownBorder) {
                return false;
            }
            let is_written = record.writes.iter().any(|write| write.key == *key);
            return !is_written && !self.staged_spans(txn).iter().any(|span| span.contains(key.as_bytes()));
        }
        false
    }

    /// The slot of a prepare record in flight that may be of another part than `key` names. The caller waits for it.
    pub(crate) fn preparing_beside(&self, txn: &TxnId, key: &Key) -> Option<Slot> {
        let leader = self.leader.as_ref().filter(|_| self.state.border_since.is_some())?;
        let state = leader.txns.get(txn).filter(|state| state.phase == Phase::Preparing)?;
        let flight = leader.in_flight.get(&state.prepared_in)?;
        (!flight.blocks(&ReadOp::Get(key.clone()), Timestamp::MAX)).then_some(state.prepared_in)
    }
}
