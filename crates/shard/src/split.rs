//! Splitting a shard.
//!
//! ```text
//!   Split{at} --> refused while a load has anything at or above `at`: it may be the work of hours, which nobody can repeat
//!             --> beside a witness, refused until the voters have answered a `roll_call`
//!             --> draining: no new commits, prepares, stages, and no locking reads at or above `at`
//!             --> nothing in flight, prepared or voted: transactions with locks at or above `at` are aborted, unless
//!                 those are passed on (`passing`); requests that wait for one there are put off
//!             --> entry proposed, floor frozen; no more locks or strong reads at or above `at`
//!             --> applied on every replica: descriptor narrowed, right half created with its own group
//!             --> answered; the leader's node campaigns for the right half; who was put off is sent there
//! ```
//! Invariant: while the entry is on its way and after it, the left leader's lock table holds nothing at or above `at`. The
//! right half may have a leader as soon as anybody has applied the entry, which knows nothing of locks that were taken on
//! the left, and a transaction whose locks stand on the left is told that all it read there still holds.
//!
//! The right half's timestamps start above the frozen floor, which covers everything that the left leader assigned,
//! closed or read at, so no read is overtaken. `outcomes` says which outcome records the right half gets.
//! Data needs no move: it is addressed by user key.

use meridian_types::{GroupId, Key, Span, TxnId};

use crate::command::Command;
use crate::leader::{Phase, Splitting, Work};
use crate::passing::Heir;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{RequestId, Response, ShardDescriptor, ShardError};

impl Replica {
    pub(crate) fn split(
        &mut self,
        id: RequestId,
        (at, new_group): (Key, GroupId),
        generation: Option<u64>,
        is_lean: bool,
        cx: &mut Step<'_>,
    ) {
        let span = &self.state.descriptor.span;
        if !span.contains(at.as_bytes()) || at == span.start {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        if self.is_outdated(generation) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::Outdated { descriptor }));
        }
        if self.is_loaded_from(&at) {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        let deadline = cx.now.mono + self.config.stall_patience;
        // A change of members that is under way gives another generation.
        let is_changing = self.paxos.membership().members != self.state.descriptor.replicas;
        let leader = self.leader_mut();
        if leader.is_draining() || is_changing || leader.changing.is_some() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        // Replicas that know no lean split do not know the entry of a roll call either.
        if is_lean && !self.are_voters_present(cx) {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        self.leader_mut().splitting =
            Some(Splitting { id, at, new_group, is_lean, deadline, proposed: false, passes_locks: false });
    }

    /// Carries a split on as far as it gets.
    pub(crate) fn advance_split(&mut self, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_mut() else { return };
        let Some(splitting) = leader.splitting.as_ref().filter(|s| !s.proposed) else { return };
        if cx.now.mono >= splitting.deadline {
            cx.reply(splitting.id, Err(ShardError::Overloaded));
            leader.splitting = None;
            return;
        }
        let busy = !leader.in_flight.is_empty() || leader.txns.values().any(|t| t.phase != Phase::Active);
        let (passes_locks, new_group) = (splitting.passes_locks, splitting.new_group);
        let has_room = self.can_propose() && (!passes_locks || self.paxos.can_propose(cx.now) > 1);
        if busy || !self.state.prepared.is_empty() || !has_room {
            return;
        }
        // A chunk may have been on its way when the split was asked for.
        if self.halves().is_some_and(|(_, right)| self.is_loaded_from(&right.start)) {
            let splitting = self.leader_mut().splitting.take().expect("it has halves");
            return cx.reply(splitting.id, Err(ShardError::WouldBlock));
        }
        if self.clear_right_half(passes_locks, cx) {
            // What that let go on must drain first.
            return self.advance_split(cx);
        }
        if passes_locks && let Some(halves) = self.halves() {
            self.pass_to_right_half(new_group, &halves, cx);
        }
        let leader = self.leader_mut();
        let floor = leader.floor;
        leader.frozen = Some(floor);
        let splitting = leader.splitting.as_mut().expect("nothing was cleared, so it is still there");
        splitting.proposed = true;
        let (at, is_lean) = (splitting.at.clone(), splitting.is_lean);
        self.propose_plain(Command::Split { at, new_group, floor, is_lean }, cx);
    }

    /// True when a load that goes on has hidden versions or locks at or above a key.
    fn is_loaded_from(&self, at: &Key) -> bool {
        let Some(leader) = &self.leader else { return false };
        let right = Span::new(at.clone(), self.state.descriptor.span.end.clone());
        let is_load = |txn: &TxnId| leader.txns.get(txn).is_some_and(|state| state.load.is_some());
        self.state
            .marks
            .locking()
            .any(|mark| mark.span.overlaps(&right) && leader.txns.contains_key(&mark.txn))
            || leader.locks.holders_in(&right).iter().any(is_load)
    }

    /// Aborts the transactions whose locks in the right half cannot move, and puts off its waiters. `false` if none were.
    fn clear_right_half(&mut self, passes_locks: bool, cx: &mut Step<'_>) -> bool {
        let (left, right) = self.halves().expect("the shard is about to be split");
        let leader = self.leader_mut();
        let mut losers: Vec<TxnId> = leader.locks.holders_in(&right).into_iter().collect();
        if passes_locks {
            let passable = leader.passable(&right);
            losers.retain(|txn| passable.get(txn).is_none_or(Vec::is_empty));
        }
        let touches =
            |spans: &std::collections::BTreeMap<u32, Span>| spans.values().any(|s| s.overlaps(&right));
        losers.extend(self.state.staged.iter().filter(|(_, spans)| touches(spans)).map(|(txn, _)| *txn));
        if !losers.is_empty() {
            for txn in losers {
                self.drop_txn(txn, cx);
            }
            self.roll_back_orphans(cx);
            return true;
        }
        if self.config.has(Planted::LockBesideSplit) {
            return false;
        }
        let leader = self.leader_mut();
        let strangers = leader.lock_waits.extract_if(.., |_, work| !work.is_inside(&left));
        let strangers: Vec<_> = strangers.collect();
        let mut events = Vec::new();
        for (ticket, _) in &strangers {
            leader.locks.cancel(*ticket, &mut events);
        }
        let deadline = cx.now.mono + self.config.stall_patience;
        let any = !strangers.is_empty();
        for (ticket, work) in strangers {
            self.defer(RequestId(ticket.0), work, deadline, cx);
        }
        self.on_lock_events(events, cx);
        any
    }

    /// What the shard is to become.
    fn halves(&self) -> Option<(Span, Span)> {
        let at = &self.leader.as_ref()?.splitting.as_ref()?.at;
        let Span { start, end, .. } = self.state.descriptor.span.clone();
        Some((Span::new(start, Some(at.clone())), Span::new(at.clone(), end)))
    }

    /// The keys that stay here, while a split is on its way. The others may have another leader already.
    pub(crate) fn kept_by_split(&self) -> Option<Span> {
        let is_proposed = self.leader.as_ref()?.splitting.as_ref()?.proposed;
        self.halves().filter(|_| is_proposed).map(|(left, _)| left)
    }

    /// True when work would lock what a split takes from this shard.
    ///
    /// A locking read already waits while the shard drains. Its transaction could not commit before the split, which
    /// would end it, or move its locks before its gateway asks for them.
    pub(crate) fn is_beside_split(&self, work: &Work) -> bool {
        let is_read = matches!(work, Work::Read { .. });
        let kept = if is_read { self.halves().map(|(left, _)| left) } else { self.kept_by_split() };
        !self.config.has(Planted::LockBesideSplit) && kept.is_some_and(|left| !work.is_inside(&left))
    }

    pub(crate) fn on_split(&mut self, left: ShardDescriptor, right: ShardDescriptor, cx: &mut Step<'_>) {
        let leader = self.leader.as_mut().expect("the caller made sure that this replica leads");
        assert!(
            self.config.has(Planted::LockBesideSplit) || leader.locks.holders_in(&right.span).is_empty(),
            "a key of {right:?} is locked by the leader of {left:?}"
        );
        leader.frozen = None;
        let heirs = leader.txns.values_mut().filter_map(|state| state.heir.as_mut());
        for heir in heirs.chain(leader.unclaimed.values_mut()).filter(|heir| matches!(heir, Heir::Proposed)) {
            *heir = Heir::Created(Box::new(right.clone()));
        }
        if let Some(splitting) = leader.splitting.take() {
            cx.reply(splitting.id, Ok(Response::Split { left, right }));
        }
        self.wake_behind_holds(cx);
    }
}
