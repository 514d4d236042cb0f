//! The end of a one-round commit at each written shard, without a round of its own (docs/decisions/0029).
//!
//! ```text
//!   Conclude(s) --> floor raised to s, locks released, writes in the overlay; the entry is held
//!               --> the entry leaves with the next proposal, when a request waits for it, or after 20 ms
//!               --> applied: versions visible, and an outcome record that names all other parts --> Done
//!   ForgetAll   --> once every part has answered, the records become ordinary outcomes
//! ```
//! The entry has its slot before the locks are free. Whatever the next holder logs therefore follows it, and cannot
//! take effect without it (`overlay.rs`). A leader that loses the entry finds the prepare record and locks again.
//!
//! Invariant (I-9): until every part is resolved, each shard can answer recovery with its vote or with the outcome.

use bytes::Bytes;
use meridian_paxos as paxos;
use meridian_tuning::shortcut;
use meridian_types::{Key, Slot, Timestamp, TxnId};

use crate::command::Command;
use crate::leader::{Await, InFlight};
use crate::planted::Planted;
use crate::reads::At;
use crate::replica::{Replica, Step};
use crate::{Now, Outcome, ReadOp, Request, RequestId, Response, ShardError};

shortcut! {
    /// Serves a read from a concluded commit that is not applied yet.
    const READ_CONCLUDED;
}

/// Values that the data engine lacks, by their position in a read.
type Values = Vec<(usize, Option<Bytes>)>;

impl Replica {
    /// Handles [`Request::Conclude`](crate::Request::Conclude).
    pub(crate) fn conclude(
        &mut self,
        id: RequestId,
        (txn, s): (TxnId, Timestamp),
        key: Key,
        mut others: Vec<Key>,
        cx: &mut Step<'_>,
    ) {
        let outcome = Outcome::Committed(s);
        if !self.state.descriptor.span.contains(key.as_bytes()) {
            return cx.reply(id, Err(ShardError::WrongShard { descriptor: self.state.descriptor.clone() }));
        }
        if let Some(slot) = self.preparing_in(&txn) {
            return self.wait_for_slot(slot, id, Request::Conclude { id: txn, at: s, key, others }, cx);
        }
        let is_open = !self.leader_mut().resolving.contains_key(&txn) && !self.is_of_another_part(&txn, &key);
        let Some(prepared) = self.state.unresolved(&txn).filter(|_| is_open) else {
            // This part has voted, so its record is resolved or about to be.
            return self.resolve(id, txn, outcome, Some(key), cx);
        };
        let writes = prepared.record.writes.clone();
        // Recovery tells the first part before the others.
        if let Some(at) = others.iter().position(|other| *other == prepared.record.coordinator) {
            others[..=at].rotate_right(1);
        }
        if !self.can_propose() || self.leader_mut().frozen.is_some() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        if self.config.has(Planted::ConcludeWithoutRecord) {
            others.clear();
        }
        let spans = self.staged_spans(&txn);
        self.note_written(s, &writes, &spans);
        let leader = self.leader_mut();
        leader.resolving.insert(txn, (outcome, true));
        leader.wait_for(txn, id, Await::Resolve);
        let command = Command::Resolve { txn, outcome, others };
        if spans.is_empty() && self.may_release_early(&writes) && self.raise_floor(s, cx.now) {
            let flight = InFlight { is_concluded: true, ..InFlight::new(s, writes, spans) };
            let slot = self.propose_later(command, flight, cx);
            self.leader_mut()
                .txns
                .get_mut(&txn)
                .expect("a prepared transaction is registered")
                .is_concluded = true;
            self.release_at_proposal(txn, slot);
        } else {
            self.leader_mut().last_resolve = Some(self.propose_plain(command, cx));
        }
    }

    /// Handles [`Request::ForgetAll`](crate::Request::ForgetAll). Recovery deals with the records that are missed.
    pub(crate) fn forget_all(&mut self, id: RequestId, mut txns: Vec<TxnId>, cx: &mut Step<'_>) {
        txns.retain(|txn| self.state.awaiting.contains_key(txn));
        if !txns.is_empty() {
            if !self.can_propose() || self.leader_mut().is_draining() {
                return cx.reply(id, Err(ShardError::Overloaded));
            }
            self.propose_later(Command::ForgetAll { txns }, InFlight::default(), cx);
        }
        cx.reply(id, Ok(Response::Done));
    }

    fn propose_later(&mut self, command: Command, flight: InFlight, cx: &mut Step<'_>) -> Slot {
        let command = command.encode(self.leader_mut().ballot);
        self.propose_as(paxos::Input::ProposeLater(command), flight, cx)
    }

    /// Starts a round for the held entries if a request may be waiting for them.
    pub(crate) fn release_held_entries(&mut self, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_ref().filter(|_| self.paxos.holds_entries()) else { return };
        if !leader.dependants.is_empty()
            || !leader.retry.is_empty()
            || leader.is_draining()
            || leader.quieting.is_some()
            || self.reads.iter().any(|read| self.last_concluded(&read.ops).is_some())
        {
            self.paxos(paxos::Input::Propose(Vec::new()), cx);
        }
    }

    /// The last slot of a concluded commit in flight that writes what `ops` read.
    pub(crate) fn last_concluded(&self, ops: &[ReadOp]) -> Option<Slot> {
        let meets = |f: &InFlight| f.is_concluded && ops.iter().any(|op| f.blocks(op, Timestamp::MAX));
        self.leader.as_ref()?.in_flight.iter().rev().find(|(_, flight)| meets(flight)).map(|(slot, _)| *slot)
    }

    /// Like [`Replica::is_blocked`] at a leader, but passes over concluded commits, whose timestamps are known.
    pub(crate) fn is_blocked_by_undecided(&self, ops: &[ReadOp], t: Timestamp) -> bool {
        let Some(leader) = &self.leader else { return true };
        let counts = |txn: &TxnId| {
            !self.config.has(Planted::ReadBelowPrepared)
                && !leader.txns.get(txn).is_some_and(|t| t.is_concluded)
        };
        ops.iter().any(|op| {
            self.state.prepared_blocks_among(op, t, counts)
                || leader.in_flight.values().any(|flight| !flight.is_concluded && flight.blocks(op, t))
        })
    }

    /// Admits lock-free reads by key that a serving leader has found blocked, if only concluded commits block them.
    /// Those are durable by their prepare records, so their values count once their timestamps have passed.
    pub(crate) fn read_concluded(&mut self, ops: &[ReadOp], at: At, now: Now) -> Option<(Timestamp, Values)> {
        self.last_concluded(ops)?;
        let (mut read_ts, until) = match at {
            At::Exactly(at) => (at, at),
            At::Present(_) => (self.state.shown.max(self.state.gc_horizon), Timestamp::MAX),
        };
        if !self.holds_lease(now) || self.is_blocked_by_undecided(ops, until) || !READ_CONCLUDED.is_allowed()
        {
            return None;
        }
        let (leader, tt) = (self.leader.as_mut()?, now.tt?);
        let mut values = Vec::new();
        for (position, op) in ops.iter().enumerate() {
            let ReadOp::Get(key) = op else { return None };
            let Some(flight) = leader.in_flight.values().rev().find(|f| f.blocks(op, until)) else {
                continue;
            };
            read_ts = read_ts.max(flight.ts.filter(|s| tt.after(*s))?);
            values.push((position, flight.write_of(key)?.value.clone()));
        }
        if matches!(at, At::Present(_)) {
            leader.read_at = now.latest();
        }
        Some((read_ts, values))
    }
}
