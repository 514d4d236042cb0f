//! Two-phase commit at a participant: prepare, vote, resolve, and recovery if no outcome arrives.
//!
//! ```text
//!   Prepare --locks--> prepare_ts assigned, record proposed --applied--> vote [prepare_ts, max_ts]
//!                                                              |  silence: AskOutcome, with doubling pauses
//!   Resolve --> outcome proposed --applied (after(s))--> versions visible, locks released, Done
//! ```
//! Read locks are lost with the leader's lease. A transaction that read here may therefore commit only below the lease
//! end at the time of the proposal, and the vote's upper bound says so. Write locks survive: the next leader restores
//! them from the record before it serves. A written shard's vote depends on its record alone, because in a one-round
//! commit it counts as soon as the record is durable.
//!
//! A shard that was only read votes without logging. It may forget the vote once it can assign no timestamp at or below
//! the vote's upper bound, since no writer can then commit below the transaction. Either the floor has reached the
//! bound, or the bound is in the past. In the second case `read_at` is raised, because a writer that locked a validated
//! key earlier could otherwise get a backdated timestamp.

use std::collections::BTreeSet;

use meridian_types::{Key, Timestamp, TxnId};

use crate::command::{Command, PrepareRecord};
use crate::leader::{Await, InFlight, Phase, Timer, Work};
use crate::outcomes::OUTCOME_KEPT;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::timestamp::Unassignable;
use crate::{AbortReason, Outcome, Recovery, Request, RequestId, Response, ShardError, Vote};

impl Replica {
    pub(crate) fn prepare(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        // The end of the lease bounds the vote of a transaction that has read here.
        if let Work::Prepare { is_prompt: false, .. } = work
            && !self.paxos.lengthen_lease(cx.now)
        {
            return self.defer(id, work, deadline, cx);
        }
        let Work::Prepare {
            txn,
            writes,
            staged_chunks,
            coordinator,
            max_ts,
            since,
            participants,
            reads,
            is_prompt,
            is_exact,
        } = work
        else {
            unreachable!("the caller matched")
        };
        if !self.has_chunks(&txn, staged_chunks) {
            self.drop_txn(txn.id, cx);
            return cx.abort(id, AbortReason::LocksLost);
        }
        if writes.is_empty() && staged_chunks == 0 && !self.state.marks.is_of(&txn.id) {
            let events = self.pin(txn.id, Phase::Voted { until: Timestamp::ZERO });
            self.vote(id, txn.id, max_ts, cx);
            return self.on_lock_events(events, cx);
        }
        let leased = if is_exact { self.lease_beyond(max_ts, cx) } else { Ok(()) };
        match leased.and_then(|()| self.assign(self.done_at(&txn.id, since, cx.now), max_ts, cx)) {
            Ok(assigned) => {
                // The floor stays at `assigned`, so that other commits need not wait for an exact timestamp.
                let prepare_ts = if is_exact { max_ts } else { assigned };
                let events = self.pin(txn.id, Phase::Preparing);
                let spans = self.staged_spans(&txn.id);
                let flight = InFlight::new(assigned, writes.clone(), spans);
                let txn = txn.id;
                // Recovery may abort this part, and the record of that refuses a late request only until it expires.
                let max_ts = self.bound_by_read_locks(&txn, max_ts.min(prepare_ts + OUTCOME_KEPT), cx);
                assert!(prepare_ts <= max_ts, "{txn} is prepared above the bound of its own vote");
                let record = PrepareRecord {
                    txn,
                    prepare_ts,
                    max_ts,
                    coordinator,
                    writes,
                    staged_chunks,
                    participants,
                };
                let slot = self.propose(Command::Prepare(record), flight, cx);
                self.leader_mut().txns.get_mut(&txn).expect("it was admitted").prepared_in = slot;
                self.leader_mut().wait_for(txn, id, Await::Vote);
                self.on_lock_events(events, cx);
            }
            Err(Unassignable::Later) => {
                let work = Work::Prepare {
                    txn,
                    writes,
                    staged_chunks,
                    coordinator,
                    max_ts,
                    since,
                    participants,
                    reads,
                    is_prompt,
                    is_exact,
                };
                self.defer(id, work, deadline, cx);
            }
            Err(Unassignable::Never) => {
                self.drop_txn(txn.id, cx);
                cx.abort(id, AbortReason::NoTimestamp);
            }
        }
    }

    /// Caps `max_ts` below the end of the lease if the transaction has read locks, which no later leader restores.
    fn bound_by_read_locks(&mut self, txn: &TxnId, max_ts: Timestamp, cx: &Step<'_>) -> Timestamp {
        let has_reads = self.leader_mut().txns.get(txn).expect("it was admitted").has_reads;
        if !has_reads {
            return max_ts;
        }
        let leadership = self.paxos.leadership(cx.now).expect("a timestamp was just assigned");
        max_ts.min(leadership.lease_end.prev())
    }

    /// Votes for a transaction that is prepared, or that only read here.
    pub(crate) fn vote(&mut self, id: RequestId, txn: TxnId, max_ts: Timestamp, cx: &mut Step<'_>) {
        let record = self.state.unresolved(&txn).map(|p| p.record.vote());
        let phase = self.leader_mut().txns.get(&txn).expect("who votes is registered").phase;
        match (phase, record) {
            (Phase::Prepared, Some(vote)) => cx.reply(id, Ok(Response::Voted(vote))),
            // A late duplicate. The outcome is being applied, and `on_resolved` answers the request.
            (Phase::Prepared, None) => self.leader_mut().wait_for(txn, id, Await::Vote),
            (Phase::Voted { until }, _) => self.vote_for_reads(id, txn, until, max_ts, cx),
            (phase, _) => unreachable!("{txn} votes in phase {phase:?}"),
        }
    }

    fn vote_for_reads(
        &mut self,
        id: RequestId,
        txn: TxnId,
        until: Timestamp,
        max_ts: Timestamp,
        cx: &mut Step<'_>,
    ) {
        let Some(leadership) = self.paxos.leadership(cx.now) else {
            let group = self.state.group;
            return cx.reply(id, Err(ShardError::NotLeader { group, leader: None }));
        };
        let max_ts = max_ts.min(leadership.lease_end.prev());
        let vote = Vote { prepare_ts: self.state.shown.next(), max_ts };
        let state = self.leader_mut().txns.get_mut(&txn).expect("who votes is registered");
        state.phase = Phase::Voted { until: until.max(max_ts) };
        if vote.prepare_ts > vote.max_ts {
            return cx.abort(id, AbortReason::NoTimestamp);
        }
        cx.reply(id, Ok(Response::Voted(vote)));
    }

    /// Sends the vote once the prepare record is applied, and resumes the requests that waited for it.
    pub(crate) fn on_prepared(&mut self, txn: TxnId, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let Some(state) = leader.txns.get_mut(&txn) else { return };
        state.phase = Phase::Prepared;
        let waiting = leader.take_awaits(&txn, |what| what == Await::Vote);
        let max_ts = self.state.unresolved(&txn).map_or(Timestamp::ZERO, |p| p.record.max_ts);
        for id in waiting {
            self.vote(id, txn, max_ts, cx);
        }
        self.start_recovery_timer(txn, cx);
        for id in self.leader_mut().take_awaits(&txn, |what| what == Await::Outcome) {
            self.answer_prepared(id, txn, cx);
        }
        if let Some((outcome, false)) = self.leader_mut().resolving.get(&txn).copied() {
            self.propose_resolve(txn, outcome, cx);
        }
    }

    pub(crate) fn resolve(
        &mut self,
        id: RequestId,
        txn: TxnId,
        outcome: Outcome,
        key: Option<Key>,
        cx: &mut Step<'_>,
    ) {
        if let Some(key) = key.as_ref().filter(|key| self.state.descriptor.span.contains(key.as_bytes())) {
            if let Some(slot) = self.preparing_beside(&txn, key) {
                let request = Request::Resolve { id: txn, outcome, key: Some(key.clone()) };
                return self.wait_for_slot(slot, id, request, cx);
            }
            if self.is_of_another_part(&txn, key) {
                return cx.reply(id, Ok(Response::Done));
            }
        }
        // An outdated map may bring the outcome for another part here. Applying it would destroy a vote that the
        // coordinator still needs, and acknowledging it would let the coordinator forget (I-9). Splits wait for prepared
        // transactions, so an unresolved record is always at the shard that holds its key.
        let is_active = self.leader_mut().txns.get(&txn).is_some_and(|t| t.phase == Phase::Active);
        let only_unlocks = is_active && outcome == Outcome::Aborted;
        if let Some(key) = key.filter(|_| !only_unlocks) {
            if !self.state.descriptor.span.contains(key.as_bytes()) {
                let descriptor = self.state.descriptor.clone();
                return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
            }
            // The part may be prepared at the right half of a split that is not applied here yet.
            if self.kept_by_split().is_some_and(|left| !left.contains(key.as_bytes())) {
                return cx.reply(id, Err(ShardError::Overloaded));
            }
        }
        let is_prepared = self.state.unresolved(&txn).is_some();
        let leader = self.leader_mut();
        if leader.resolving.contains_key(&txn) {
            return leader.wait_for(txn, id, Await::Resolve);
        }
        let phase = leader.txns.get(&txn).map(|t| t.phase);
        match phase {
            Some(Phase::Preparing) => {
                leader.resolving.insert(txn, (outcome, false));
                leader.wait_for(txn, id, Await::Resolve);
            }
            _ if is_prepared => {
                leader.wait_for(txn, id, Await::Resolve);
                leader.resolving.insert(txn, (outcome, false));
                self.propose_resolve(txn, outcome, cx);
            }
            Some(Phase::Active | Phase::Voted { .. }) => {
                if let Outcome::Committed(s) = outcome {
                    let raised = self.raise_floor(s, cx.now);
                    let passed = cx.now.tt.is_some_and(|tt| tt.after(s));
                    if !raised && !passed {
                        // Keep the locks until no writer can commit at or below `s`. The gateway retries.
                        return cx.reply(id, Err(ShardError::Overloaded));
                    }
                    if !raised {
                        self.leader_mut().read_at = cx.now.latest();
                    }
                }
                self.drop_txn(txn, cx);
                cx.reply(id, Ok(Response::Done));
            }
            Some(Phase::Deciding | Phase::Prepared) | None => cx.reply(id, Ok(Response::Done)),
        }
    }

    fn propose_resolve(&mut self, txn: TxnId, outcome: Outcome, cx: &mut Step<'_>) {
        // Refusing is safe: the gateway or the recovery timer sends the outcome again.
        if !self.can_propose() || self.leader_mut().frozen.is_some() {
            self.leader_mut().resolving.remove(&txn);
            let refused = ShardError::Overloaded;
            for id in self.leader_mut().take_awaits(&txn, |what| what == Await::Resolve) {
                cx.reply(id, Err(refused.clone()));
            }
            return;
        }
        self.leader_mut().resolving.insert(txn, (outcome, true));
        let prepared = self.state.unresolved(&txn).map(|prepared| prepared.record.writes.clone());
        if let (Outcome::Committed(s), Some(writes)) = (outcome, prepared)
            && !self.config.has(Planted::ForgetResolved)
        {
            let spans = self.staged_spans(&txn);
            self.note_written(s, &writes, &spans);
        }
        let slot = self.propose_plain(Command::Resolve { txn, outcome, others: Vec::new() }, cx);
        self.leader_mut().last_resolve = Some(slot);
    }

    pub(crate) fn on_resolved(&mut self, txn: TxnId, outcome: Outcome, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        leader.resolving.remove(&txn);
        leader.recovery.remove(&txn);
        if self.state.awaiting.contains_key(&txn) {
            self.start_recovery_timer(txn, cx);
        }
        let leader = self.leader_mut();
        for id in leader.take_awaits(&txn, |what| what == Await::Resolve) {
            cx.reply(id, Ok(Response::Done));
        }
        for id in leader.take_awaits(&txn, |what| what == Await::Outcome) {
            cx.reply(id, Ok(Response::Outcome(Some(outcome))));
        }
        for id in leader.take_awaits(&txn, |what| what == Await::Vote) {
            let reason = AbortReason::ByRecovery;
            match outcome {
                Outcome::Aborted => cx.abort(id, reason),
                Outcome::Committed(_) => cx.reply(id, Err(ShardError::AlreadyDecided { outcome })),
            }
        }
        self.drop_txn(txn, cx);
    }

    /// Aborts the commits over several shards that have waited for the same older voter since the last scan. That
    /// voter may wait for their own votes elsewhere, and has no record whose recovery would end the deadlock. Every
    /// cycle has a wait for an older transaction.
    pub(crate) fn yield_to_voters(&mut self, cx: &mut Step<'_>) {
        let yields = self.config.yields_to_voters;
        let leader = self.leader_mut();
        let before = std::mem::take(&mut leader.behind_voters);
        let commits =
            leader.lock_waits.values().filter(|w| matches!(w, Work::Prepare { .. } | Work::Decide { .. }));
        let commits: BTreeSet<TxnId> = commits.map(|work| work.txn().id).collect();
        if !yields || commits.is_empty() {
            return;
        }
        let has_voted =
            |txn: &TxnId| leader.txns.get(txn).is_some_and(|t| matches!(t.phase, Phase::Voted { .. }));
        let mut waits = leader.locks.waits_for();
        waits.retain(|(waiter, holder)| {
            commits.contains(waiter) && holder.is_older_than(waiter) && has_voted(holder)
        });
        leader.behind_voters.clone_from(&waits);
        for (waiter, _) in waits.into_iter().filter(|wait| before.binary_search(wait).is_ok()) {
            // An earlier abort may have let this one go on.
            if self.leader_mut().txns.get(&waiter).is_some_and(|t| t.phase == Phase::Active) {
                self.drop_txn_for(waiter, AbortReason::WouldDeadlock, cx);
            }
        }
    }

    pub(crate) fn start_recovery_timer(&mut self, txn: TxnId, cx: &Step<'_>) {
        let mut pause = self.config.recovery_after;
        if self.leader_mut().txns.get(&txn).is_some_and(|state| state.is_concluded) {
            // The record blocks no request, and gateways gather what is to be forgotten.
            pause = pause + pause + pause;
        }
        let timer = Timer { due: cx.now.mono + pause, pause };
        self.leader_mut().recovery.insert(txn, timer);
    }

    /// Emits recovery work for each transaction whose timer is due, with exponential back-off.
    pub(crate) fn recover_undecided(&mut self, cx: &mut Step<'_>) {
        let now = cx.now.mono;
        let pause_max = self.config.recovery_pause_max;
        let leader = self.leader.as_mut().expect("the caller made sure that this replica leads");
        let state = &self.state;
        leader.recovery.retain(|txn, timer| {
            let record = state.unresolved(txn).map(|p| &p.record);
            let told = state.awaiting.get(txn);
            if record.is_none() && told.is_none() {
                return false;
            }
            if timer.due > now {
                return true;
            }
            timer.pause = (timer.pause + timer.pause).min(pause_max);
            timer.due = now + timer.pause;
            let here = state.descriptor.span.start.clone();
            if let Some(record) = record.filter(|record| record.is_decision()) {
                let participants = record.others();
                let (own, here) = (record.vote(), record.coordinator.clone());
                cx.out.recovery.push(Recovery::CollectVotes { id: *txn, own, participants, here });
            } else if let Some(record) = record {
                let key = record.writes.first().map(|w| w.key.clone());
                let staged = || state.staged.get(txn)?.values().next().map(|span| span.start.clone());
                let hidden = || state.marks.spans_of(txn).into_iter().next().map(|span| span.start);
                let here = key.or_else(staged).or_else(hidden).unwrap_or(here);
                let coordinator = record.coordinator.clone();
                cx.out.recovery.push(Recovery::AskOutcome { id: *txn, coordinator, here });
            } else if let Some(told) = told {
                let participants = told.participants.clone();
                cx.out.recovery.push(Recovery::TellParticipants {
                    id: *txn,
                    outcome: told.outcome,
                    participants,
                    here,
                });
            }
            true
        });
    }
}
