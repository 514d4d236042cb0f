//! Holds: the locks of a transaction after PREPARE TRANSACTION, as replicated state (docs/decisions/0071).
//!
//! ```text
//!   Hold --> the transaction's locks are logged --> its gateway ends it, which confirms that they stood until then
//!   ...  leaders change, shards split and merge; conflicting work waits; reads without locks do not
//!   a finisher commits the writes, passing all holds --> Release
//! ```
//! Work waits for a hold before it enters the lock table, so that it takes no lock that the finisher needs.
//!
//! Invariants: a hold lies within its shard; holds that were confirmed do not conflict with each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_keys::local;
use meridian_locks::Mode;
use meridian_storage::{Family, WriteBatch};
use meridian_types::{GroupId, Slot, Span, SpanSet, Timestamp, TxnId};

use crate::codec::{CodecError, Decoder, Encoder};
use crate::command::Command;
use crate::leader::{Blocked, Work};
use crate::replica::{Replica, Step};
use crate::state::State;
use crate::{
    AbortReason, LockMode, ReadOp, ReadResult, RequestId, Response, ShardDescriptor, ShardError, TxnRef,
    WaitPolicy,
};

/// The modes of a hold, in the order in which they are stored.
const MODES: [LockMode; 4] =
    [LockMode::KeyShare, LockMode::Shared, LockMode::NoKeyExclusive, LockMode::Exclusive];

/// A hold is one log entry, which must fit into a message.
const HOLD_BYTES_MAX: usize = 8 << 20;

/// The holds of a shard.
pub(crate) type Holds = BTreeMap<TxnId, Hold>;

/// The keys that one transaction holds, for each of [`MODES`].
#[derive(Debug, Default)]
pub(crate) struct Hold([SpanSet; 4]);

impl Hold {
    fn add(&mut self, span: Span, mode: Mode) {
        let at = match mode {
            Mode::KeyShare => 0,
            Mode::Proof | Mode::Shared => 1,
            Mode::NoKeyExclusive | Mode::NoKeyCertify => 2,
            Mode::Exclusive | Mode::Certify => 3,
        };
        self.0[at].insert(span);
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = (Span, Mode)> {
        self.0.iter().zip(MODES).flat_map(|(spans, mode)| spans.iter().map(move |span| (span, mode.into())))
    }

    fn blocks(&self, span: &Span, mode: Mode) -> bool {
        self.0.iter().zip(MODES).any(|(spans, held)| mode.conflicts(held.into()) && spans.overlaps(span))
    }

    fn within(&self, keys: &Span) -> Hold {
        let mut part = Hold::default();
        self.locks().for_each(|(span, mode)| part.add(span.intersect(keys), mode));
        part
    }

    fn is_empty(&self) -> bool {
        self.0.iter().all(SpanSet::is_empty)
    }

    fn encode(&self, txn: &TxnId) -> Bytes {
        let mut e = Encoder::with_capacity(64);
        e.txn(txn);
        for spans in &self.0 {
            spans.iter().fold(e.varint(spans.len() as u64), |e, span| e.span(&span));
        }
        e.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<(TxnId, Hold), CodecError> {
        let mut d = Decoder::new(bytes)?;
        let (txn, mut hold) = (d.txn()?, Hold::default());
        for spans in &mut hold.0 {
            for _ in 0..d.varint()? {
                spans.insert(d.span()?);
            }
        }
        d.finish((txn, hold))
    }

    fn store(&self, group: GroupId, txn: &TxnId, batch: &mut WriteBatch) {
        if self.is_empty() {
            batch.delete(Family::State, local::hold(group, txn));
        } else {
            batch.put(Family::State, local::hold(group, txn), self.encode(txn));
        }
    }
}

/// A hold as gateways see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeldLocks {
    /// The prepared transaction.
    pub txn: TxnId,
    /// Its locks.
    pub locks: Vec<(Span, LockMode)>,
}

impl HeldLocks {
    /// The stored form, which is that of the log.
    pub fn encode(&self) -> Bytes {
        let mut hold = Hold::default();
        self.locks.iter().for_each(|(span, mode)| hold.add(span.clone(), (*mode).into()));
        hold.encode(&self.txn)
    }

    /// The inverse of [`HeldLocks::encode`].
    ///
    /// # Errors
    /// The bytes are no hold.
    pub fn decode(bytes: Bytes) -> Result<HeldLocks, CodecError> {
        let (txn, hold) = Hold::decode(bytes)?;
        let locks =
            hold.0.iter().zip(MODES).flat_map(|(spans, mode)| spans.iter().map(move |span| (span, mode)));
        Ok(HeldLocks { txn, locks: locks.collect() })
    }
}

impl State {
    /// Replaces a transaction's hold. An empty one releases it.
    pub(crate) fn set_hold(&mut self, txn: TxnId, hold: Hold, batch: &mut WriteBatch) {
        hold.store(self.group, &txn, batch);
        if hold.is_empty() {
            self.holds.remove(&txn);
        } else {
            self.holds.insert(txn, hold);
        }
    }

    /// Releases every hold that has a lock in the span.
    pub(crate) fn drop_holds(&mut self, keys: &Span, batch: &mut WriteBatch) {
        for (txn, _) in self.holds.extract_if(.., |_, hold| !hold.within(keys).is_empty()) {
            batch.delete(Family::State, local::hold(self.group, &txn));
        }
    }

    /// Holds follow their keys in a split. `self` is the left half already.
    pub(crate) fn split_holds(&mut self, right: &ShardDescriptor, batch: &mut WriteBatch) {
        for (txn, hold) in std::mem::take(&mut self.holds) {
            hold.within(&right.span).store(right.group, &txn, batch);
            self.set_hold(txn, hold.within(&self.descriptor.span), batch);
        }
    }

    pub(crate) fn absorb_holds(&mut self, right: Holds, batch: &mut WriteBatch) {
        for (txn, theirs) in right {
            let mut hold = self.holds.remove(&txn).unwrap_or_default();
            theirs.locks().for_each(|(span, mode)| hold.add(span, mode));
            self.set_hold(txn, hold, batch);
        }
    }

    /// Another transaction whose hold keeps `txn` from this lock.
    pub(crate) fn holder(&self, txn: &TxnId, span: &Span, mode: Mode) -> Option<TxnId> {
        self.holds
            .iter()
            .find(|(other, hold)| *other != txn && hold.blocks(span, mode))
            .map(|(other, _)| *other)
    }

    /// The transaction whose hold the work must wait for.
    pub(crate) fn hold_in_the_way(&self, work: &Work) -> Option<TxnId> {
        self.meets_hold(work).map(|(holder, ..)| holder)
    }

    /// The same, with the first lock of the work that the hold conflicts with.
    pub(crate) fn meets_hold(&self, work: &Work) -> Option<(TxnId, Span, Mode)> {
        let txn = work.txn().id;
        if self.holds.is_empty() || txn.is_finisher() {
            return None;
        }
        let meets = |span: &Span, mode: Mode| Some((self.holder(&txn, span, mode)?, span.clone(), mode));
        match work {
            Work::Read { wait: WaitPolicy::SkipLocked { .. }, .. } => None,
            Work::Read { ops, mode, .. } => ops.iter().find_map(|op| match op {
                // A validated read comes before the held writes, which have no timestamp yet.
                ReadOp::Changed { .. } => None,
                ReadOp::Get(key) => meets(&Span::point(key), (*mode).into()),
                _ => meets(op.span()?, (*mode).into()),
            }),
            Work::Stage { lock: keys, by_keys: false, .. } | Work::File { keys, .. } => {
                meets(keys, Mode::Certify)
            }
            Work::Stage { writes, .. }
            | Work::Hide { writes, .. }
            | Work::Commit { writes, .. }
            | Work::Prepare { writes, .. }
            | Work::Decide { writes, .. } => writes.iter().find_map(|write| {
                let mode = if write.value.is_some() { Mode::NoKeyCertify } else { Mode::Certify };
                meets(&Span::point(&write.key), mode)
            }),
        }
    }
}

impl Replica {
    pub(crate) fn hold(&mut self, id: RequestId, txn: TxnRef, keys: &Span, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let mut hold = Hold::default();
        let own = leader.locks.views().into_iter().filter(|lock| lock.granted && lock.txn == txn.id);
        own.for_each(|lock| hold.add(lock.span, lock.mode));
        // The release will look only within `keys`.
        if !leader.is_registered(&txn)
            || leader.has_heir(&txn.id)
            || !hold.locks().all(|(span, _)| keys.contains_span(&span))
        {
            return cx.abort(id, leader.wounds.reason(txn.id));
        }
        self.propose_hold(id, hold.encode(&txn.id), cx);
    }

    pub(crate) fn release_hold(&mut self, id: RequestId, txn: TxnId, keys: &Span, cx: &mut Step<'_>) {
        if !self.has_all(keys) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        // Without its registration, a late `Hold` is refused.
        self.drop_txn(txn, cx);
        self.propose_hold(id, Hold::default().encode(&txn), cx);
    }

    fn propose_hold(&mut self, id: RequestId, record: Bytes, cx: &mut Step<'_>) {
        if record.len() > HOLD_BYTES_MAX {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        if !self.can_propose() || self.leader_mut().is_draining() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let slot = self.propose_plain(Command::Hold(record), cx);
        self.leader_mut().fills.insert(slot, id);
    }

    /// Answers with the locks that are held, as the value of a read. If none are, the answer is that of a fill.
    pub(crate) fn answer_hold(&mut self, slot: Slot, txn: TxnId, cx: &mut Step<'_>) {
        let Some(hold) = self.state.holds.get(&txn) else { return self.on_filled(slot, cx) };
        let results = vec![ReadResult::Value(Some(hold.encode(&txn)))];
        if let Some(id) = self.leader_mut().fills.remove(&slot) {
            cx.reply(
                id,
                Ok(Response::Read {
                    results,
                    read_ts: Timestamp::ZERO,
                    registration: None,
                    was_queued: false,
                }),
            );
        }
    }

    /// Brings the waiting work in line with a hold that was made or released.
    pub(crate) fn on_held(&mut self, txn: TxnId, cx: &mut Step<'_>) {
        let (state, deadline) = (&self.state, cx.now.mono + self.config.stall_patience);
        let leader = self.leader.as_mut().expect("the caller made sure that this replica leads");
        // A writer that has waited must not be dated before the finisher's commit.
        leader.read_at = cx.now.latest();
        let mut events = Vec::new();
        for (ticket, work) in
            leader.lock_waits.extract_if(.., |_, work| state.hold_in_the_way(work).is_some())
        {
            leader.locks.cancel(ticket, &mut events);
            leader.retry.push((RequestId(ticket.0), work, deadline));
        }
        // One has read what the other writes, and their clients could commit them in the wrong order.
        let is_rival =
            |hold: &Hold| hold.locks().any(|(span, mode)| state.holder(&txn, &span, mode).is_some());
        let has_rival = state.holds.get(&txn).is_some_and(is_rival);
        self.on_lock_events(events, cx);
        if has_rival {
            self.drop_txn(txn, cx);
        }
        self.wake_behind_holds(cx);
    }

    /// Lets the work that waits for holds look again.
    pub(crate) fn wake_behind_holds(&mut self, cx: &Step<'_>) {
        let deadline = cx.now.mono + self.config.stall_patience;
        let leader = self.leader_mut();
        let woken = leader.behind_loads.extract_if(.., |b| !leader.txns.contains_key(&b.owner));
        leader.retry.extend(woken.map(|blocked| (blocked.id, blocked.work, deadline)));
    }

    /// Queues or refuses work that conflicts with the hold of `owner`.
    pub(crate) fn meet_hold(&mut self, owner: TxnId, id: RequestId, work: Work, cx: &mut Step<'_>) {
        let is_full = self.leader_mut().behind_loads.len() >= self.config.waiters_max;
        self.leader_mut().begin_block(&work, cx.now.mono);
        match work {
            // A file claims a whole span. Its gateway then sends chunks, which wait only for their own keys.
            Work::Read { wait: WaitPolicy::NoWait, .. } | Work::File { .. } => {
                cx.reply(id, Err(ShardError::WouldBlock));
            }
            // It may be prepared at another shard, where snapshots would wait as long as it does.
            Work::Prepare { txn, .. } | Work::Decide { txn, .. } => {
                self.drop_txn(txn.id, cx);
                cx.abort(id, AbortReason::WouldDeadlock);
            }
            _ if is_full => cx.reply(id, Err(ShardError::Overloaded)),
            work => self.leader_mut().behind_loads.push(Blocked { owner, id, work, hidden: None }),
        }
    }
}
