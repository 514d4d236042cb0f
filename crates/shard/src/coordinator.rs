//! Two-phase commit at the coordinator's shard: the decision, the outcome record, and outcome queries.
//!
//! ```text
//!   two rounds   Decide(votes) --> outcome on record, own writes applied -------------------+--> told, forgotten
//!   one round    Prepare(participants) --> staged decision --Resolve--> outcome on record --+
//!                                             |  timeout or query: CollectVotes, then Resolve
//! ```
//! A staged decision is a prepare record that lists the other participants (docs/decisions/0029). The transaction is
//! committed once all of them are prepared, which this shard cannot see. It therefore reports an outcome only after a
//! `Resolve` has logged one. The first `Resolve` wins.
//!
//! The gateway drives the protocol; this shard only decides, once. A decision is one log entry with the coordinator's
//! own writes. Its record stays until every participant has acknowledged (I-9): after [`Request::Forget`] it becomes an
//! ordinary outcome, which still answers late questions for one to two epochs.
//!
//! A query that finds no record first logs an abort, so that a decision still in transit fails. The record is the only
//! place where commit and abort race.
//!
//! [`Request::Forget`]: crate::Request::Forget

use meridian_types::{Key, Timestamp, TxnId};

use crate::command::Command;
use crate::leader::{Await, InFlight, Phase, Work};
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::timestamp::Unassignable;
use crate::{AbortReason, Outcome, Request, RequestId, Response, ShardError};

impl Replica {
    pub(crate) fn decide(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let Work::Decide { txn, writes, staged_chunks, window, participants, reads } = work else {
            unreachable!("the caller matched")
        };
        if !self.has_chunks(&txn, staged_chunks) {
            self.drop_txn(txn.id, cx);
            return cx.abort(id, AbortReason::LocksLost);
        }
        match self.assign(window.prepare_ts.max(cx.now.latest()), window.max_ts, cx) {
            Ok(s) => {
                assert!(s >= window.prepare_ts && s <= window.max_ts, "{s} is outside of the votes' window");
                let events = self.pin(txn.id, Phase::Deciding);
                let spans = self.staged_spans(&txn.id);
                self.note_written(s, &writes, &spans);
                let flight = InFlight::new(s, writes.clone(), spans);
                self.propose(
                    Command::Decide { txn: txn.id, s, writes, staged_chunks, participants },
                    flight,
                    cx,
                );
                self.leader_mut().wait_for(txn.id, id, Await::Commit);
                self.on_lock_events(events, cx);
            }
            Err(Unassignable::Later) => {
                let work = Work::Decide { txn, writes, staged_chunks, window, participants, reads };
                self.defer(id, work, deadline, cx);
            }
            Err(Unassignable::Never) => {
                self.drop_txn(txn.id, cx);
                cx.abort(id, AbortReason::NoTimestamp);
            }
        }
    }

    pub(crate) fn query_outcome(
        &mut self,
        id: RequestId,
        txn: TxnId,
        key: &Key,
        abort_unknown: bool,
        sent: Option<Timestamp>,
        cx: &mut Step<'_>,
    ) {
        if !self.state.descriptor.span.contains(key.as_bytes()) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        let request = || Request::QueryOutcome { id: txn, key: key.clone(), abort_unknown, sent };
        let horizon = self.state.outcome_horizon();
        let heeds_horizon = !self.config.has(Planted::DroppedCommitIsAborted);
        if let Some(at) = sent.filter(|sent| heeds_horizon && *sent < horizon) {
            // A record of an abort proves nothing either: it may have been logged after that of the commit was dropped.
            return match self.state.known_outcome(cx.reader, &txn) {
                Ok(known @ Some(Outcome::Committed(_))) => cx.reply(id, Ok(Response::Outcome(known))),
                Ok(_) => cx.reply(id, Err(ShardError::BelowHorizon { at, horizon })),
                Err(missed) => self.await_fetch(id, request(), missed, cx),
            };
        }
        if let Some(slot) = self.preparing_beside(&txn, key) {
            return self.wait_for_slot(slot, id, request(), cx);
        }
        if self.is_of_another_part(&txn, key) {
            return match self.state.known_outcome(cx.reader, &txn) {
                Ok(known) => cx.reply(id, Ok(Response::Outcome(known.or(Some(Outcome::Aborted))))),
                Err(missed) => self.await_fetch(id, request(), missed, cx),
            };
        }
        let leader = self.leader_mut();
        let phase = leader.txns.get(&txn).map(|t| t.phase);
        let in_flight = matches!(phase, Some(Phase::Deciding | Phase::Preparing));
        if in_flight || leader.aborting.contains_key(&txn) {
            return leader.wait_for(txn, id, Await::Outcome);
        }
        if phase == Some(Phase::Prepared) {
            if !abort_unknown {
                return cx.reply(id, Ok(Response::Outcome(None)));
            }
            return self.answer_prepared(id, txn, cx);
        }
        match self.state.known_outcome(cx.reader, &txn) {
            Ok(Some(outcome)) => return cx.reply(id, Ok(Response::Outcome(Some(outcome)))),
            Ok(None) => {}
            Err(missed) => return self.await_fetch(id, request(), missed, cx),
        }
        if !abort_unknown {
            return cx.reply(id, Ok(Response::Outcome(None)));
        }
        let at = cx.now.tt.map_or(Timestamp::ZERO, |tt| tt.latest());
        if !self.can_propose() || self.leader_mut().frozen.is_some() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        if self.config.has(Planted::AbortUnrecorded) {
            return cx.reply(id, Ok(Response::Outcome(Some(Outcome::Aborted))));
        }
        let phase = self.leader_mut().txns.get(&txn).map(|t| t.phase);
        if phase == Some(Phase::Active) && !self.config.has(Planted::LateDecide) {
            self.drop_txn(txn, cx);
        }
        // Releasing its locks may have let others fill the pipeline.
        if !self.can_propose() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let slot = self.propose_plain(Command::AbortRecord { txn, at }, cx);
        let leader = self.leader_mut();
        leader.aborting.insert(txn, slot);
        leader.wait_for(txn, id, Await::Outcome);
    }

    /// Answers an outcome query for a prepared transaction. A participant returns its vote. The coordinator waits for
    /// the outcome, and the first query starts recovery at once.
    pub(crate) fn answer_prepared(&mut self, id: RequestId, txn: TxnId, cx: &mut Step<'_>) {
        let record = self.state.unresolved(&txn).map(|p| &p.record);
        match record {
            Some(record) if !record.is_decision() => {
                let vote = record.vote();
                return cx.reply(id, Ok(Response::Voted(vote)));
            }
            Some(_) if self.config.has(Planted::AbortStaged) => {
                return cx.reply(id, Ok(Response::Outcome(Some(Outcome::Aborted))));
            }
            // Without a record the outcome is on its way into the data engine.
            Some(_) | None => {}
        }
        let leader = self.leader_mut();
        let waits = |(_, what): &(RequestId, Await)| *what == Await::Outcome;
        let is_first = !leader.awaits.get(&txn).is_some_and(|awaits| awaits.iter().any(waits));
        leader.wait_for(txn, id, Await::Outcome);
        if is_first && let Some(timer) = leader.recovery.get_mut(&txn) {
            timer.due = cx.now.mono;
            leader.next_scan = cx.now.mono;
        }
    }

    pub(crate) fn on_abort_recorded(&mut self, txn: TxnId, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        leader.aborting.remove(&txn);
        let outcome = Outcome::Aborted;
        for id in leader.take_awaits(&txn, |what| what == Await::Outcome) {
            cx.reply(id, Ok(Response::Outcome(Some(outcome))));
        }
        let deciding = leader.txns.get(&txn).is_some_and(|t| t.phase == Phase::Deciding);
        if !deciding {
            for id in leader.take_awaits(&txn, |what| matches!(what, Await::Commit | Await::Vote)) {
                cx.reply(id, Err(ShardError::AlreadyDecided { outcome }));
            }
        }
    }

    pub(crate) fn forget(&mut self, id: RequestId, txn: TxnId, key: &Key, cx: &mut Step<'_>) {
        if !self.state.awaiting.contains_key(&txn) && !self.leader_mut().forgetting.contains_key(&txn) {
            let descriptor = &self.state.descriptor;
            if !descriptor.span.contains(key.as_bytes()) {
                return cx.reply(id, Err(ShardError::WrongShard { descriptor: descriptor.clone() }));
            }
            return cx.reply(id, Ok(Response::Done));
        }
        if !self.leader_mut().forgetting.contains_key(&txn) {
            if !self.can_propose() || self.leader_mut().frozen.is_some() {
                return cx.reply(id, Err(ShardError::Overloaded));
            }
            let slot = self.propose_plain(Command::Forget { txn }, cx);
            self.leader_mut().forgetting.insert(txn, slot);
        }
        self.leader_mut().wait_for(txn, id, Await::Forget);
    }

    pub(crate) fn on_forgotten(&mut self, txn: TxnId, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        leader.forgetting.remove(&txn);
        leader.recovery.remove(&txn);
        for id in leader.take_awaits(&txn, |what| what == Await::Forget) {
            cx.reply(id, Ok(Response::Done));
        }
    }
}
