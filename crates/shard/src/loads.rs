//! Loads at their leader: transactions that write more than a gateway keeps in memory. Their writes come in chunks ahead of the
//! commit and lie hidden among all other versions (`marks.rs`).
//!
//! ```text
//!   Hide{chunk} --locks its keys--> entry proposed, at a timestamp above all versions of these keys
//!               --applied--> its keys are unlocked in the lock table: the hidden versions lock them from now on
//!               --> Staged
//! ```
//! Where nobody else holds a lock between a chunk's least and greatest key, it takes none in the table. Whoever comes for one of its keys
//! meets it on its way, as it would meet its versions later.
//!
//! So a load of any size takes the memory of a few chunks. Who has the lock of a key, or of a span, looks for hidden versions
//! before it goes on, as long as there are any here. What it finds of a transaction that stands here is a lock of that one, and
//! wound-wait decides: who is older ends the load, who is younger waits for its end.
//!
//! Invariants: no version of a key comes between a hidden one and the end of its transaction here; the versions of one whose end
//! is known without effect lock nothing.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use meridian_keys::family;
use meridian_locks::Event;
use meridian_mvcc::{Marks, hidden_in, marks_of};
use meridian_types::{FamilyMember, Key, Slot, Span, Timestamp, TxnId};

use crate::command::Command;
use crate::fetch::{Missed, Purpose, Values, Wanted};
use crate::leader::{Await, InFlight, Phase, Work};
use crate::marks::{HiddenChunk, span_of};
use crate::planted::Planted;
use crate::replica::{LOG_BYTES_MAX, Replica, Step};
use crate::{AbortReason, ReadOp, Registration, RequestId, Response, ShardError, TxnRef, WaitPolicy};

/// Versions that a lock of a span looks at. What lies beyond counts as locked where it may be.
const LOOKED_AT_MAX: usize = 512;

/// Seeks over other members of a family, after which a span no longer counts as void. They hold the replica's lock.
pub(crate) const VOID_SKIPS_MAX: usize = 16_384;

/// Versions that are looked at for each entry that erases: a millisecond's work.
const ERASED_AT_ONCE: usize = 2_048;

/// What a leader knows of a load.
#[derive(Clone, Debug, Default)]
pub(crate) struct Load {
    /// The marks of the present layer. Each member of a family has its own, whose span holds up no neighbour.
    marks: BTreeMap<(u32, Option<FamilyMember>), Timestamp>,
    /// Chunks that were proposed: a late copy of one would undo what came after it.
    chunks: BTreeSet<u32>,
}

/// A chunk on its way into the data engine.
#[derive(Debug)]
pub(crate) struct Hiding {
    txn: TxnId,
    /// Whose locks it has. The transaction may have lost them and come back since.
    registration: Option<Registration>,
    chunk: u32,
    keys: Keys,
}

/// The keys of a chunk.
#[derive(Debug)]
pub(crate) enum Keys {
    /// Ascending.
    Listed(Vec<Key>),
    /// Any of a span: a file is not looked into.
    InFile(Span),
    /// Those that files will bring under this mark.
    ToCome(Span, Timestamp),
}

impl Hiding {
    fn touches(&self, span: &Span) -> bool {
        match &self.keys {
            Keys::Listed(keys) => {
                let first = keys.partition_point(|key| *key < span.start);
                let mut within = keys[first..].iter().take_while(|key| span.encloses(key.as_bytes()));
                within.any(|key| span.contains(key.as_bytes()))
            }
            Keys::InFile(keys) | Keys::ToCome(keys, _) => keys.overlaps(span),
        }
    }

    fn has(&self, key: &Key) -> bool {
        match &self.keys {
            Keys::Listed(keys) => keys.binary_search(key).is_ok(),
            Keys::InFile(keys) | Keys::ToCome(keys, _) => keys.contains(key.as_bytes()),
        }
    }
}

impl Replica {
    /// Proposes a chunk whose keys are locked.
    pub(crate) fn hide(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let Work::Hide { txn, chunk, layer, writes, into_void } = work else {
            unreachable!("the caller matched")
        };
        if !self.admit_chunk(id, txn.id, chunk, cx) {
            return;
        }
        match into_void.then(|| self.is_void(&span_of(&writes), cx)) {
            None | Some(Ok(true)) => {}
            Some(Err(missed)) if cx.may_fetch(id) => {
                let work = Work::Hide { txn, chunk, layer, writes, into_void };
                return self.await_fetch(id, work.into(), missed, cx);
            }
            Some(Ok(false) | Err(_)) => return cx.reply(id, Err(ShardError::WouldBlock)),
        }
        // Above the present, too: fills have come as far as that.
        let Ok(at) = self.assign(cx.now.latest(), Timestamp::MAX, cx) else {
            return self.defer(id, Work::Hide { txn, chunk, layer, writes, into_void }, deadline, cx);
        };
        let load = self.load_of(&txn.id);
        let member = family::common_member(writes.iter().map(|write| write.key.as_bytes()));
        load.marks.retain(|(other, _), _| *other == layer);
        let mark = *load.marks.entry((layer, member)).or_insert(at);
        let mut keys: Vec<Key> = writes.iter().map(|w| w.key.clone()).collect();
        keys.sort_unstable();
        let hidden = HiddenChunk { txn: txn.id, chunk, layer, mark, at, writes };
        self.propose_chunk(id, (txn.id, chunk), Keys::Listed(keys), Command::Hide(hidden), cx);
    }

    /// False where a chunk is not to be proposed, and its request is dealt with.
    pub(crate) fn admit_chunk(&mut self, id: RequestId, txn: TxnId, chunk: u32, cx: &mut Step<'_>) -> bool {
        // A load has time. Followers that it left behind would need a copy of the whole shard once the log is truncated.
        let is_ahead = self.paxos.lagging_bytes(cx.now) > LOG_BYTES_MAX / 2;
        let leader = self.leader_mut();
        let load = leader.txns.get(&txn).expect("it was admitted").load.as_ref();
        if leader.orphans.contains(&txn) {
            // What an earlier leader has of it is about to be dropped, and this would be, too.
            self.drop_txn(txn, cx);
            cx.abort(id, AbortReason::LocksLost);
        } else if !load.is_some_and(|load| load.chunks.contains(&chunk)) {
            if !is_ahead {
                return true;
            }
            cx.reply(id, Err(ShardError::Overloaded));
        } else if leader.hiding.values().any(|h| h.txn == txn && h.chunk == chunk) {
            leader.wait_for(txn, id, Await::Stage(chunk));
        } else {
            let registration = leader.registration(&txn).expect("it was admitted");
            cx.reply(id, Ok(Response::Staged { registration }));
        }
        false
    }

    fn load_of(&mut self, txn: &TxnId) -> &mut Load {
        let state = self.leader_mut().txns.get_mut(txn).expect("it was admitted");
        state.may_have_staged = true;
        state.load.get_or_insert_default()
    }

    /// The request is answered when the entry is applied.
    pub(crate) fn propose_chunk(
        &mut self,
        id: RequestId,
        (txn, chunk): (TxnId, u32),
        keys: Keys,
        command: Command,
        cx: &mut Step<'_>,
    ) {
        let load = self.load_of(&txn);
        // Another copy of what opens a mark opens another one, which does no harm.
        if !matches!(keys, Keys::ToCome(..)) {
            load.chunks.insert(chunk);
        }
        let slot = self.propose(command, InFlight::default(), cx);
        let leader = self.leader_mut();
        let registration = leader.registration(&txn);
        leader.hiding.insert(slot, Hiding { txn, registration, chunk, keys });
        leader.wait_for(txn, id, Await::Stage(chunk));
    }

    /// True while it is not known which keys of some span a load has. Waiting for that is better than waiting for its end.
    pub(crate) fn has_file_under_way(&self, load: &TxnId) -> bool {
        let mut chunks = self.leader.iter().flat_map(|leader| leader.hiding.values());
        chunks.any(|chunk| chunk.txn == *load && !matches!(chunk.keys, Keys::Listed(_)))
    }

    /// True when no row of a span has a version, and none is about to get one by an entry that is proposed.
    pub(crate) fn is_void(&self, span: &Span, cx: &Step<'_>) -> Result<bool, Missed> {
        let all = ReadOp::Changed { span: span.clone(), since: Timestamp::ZERO };
        Ok(!self.is_hiding_in(span)
            && !self.is_blocked(&[all], Timestamp::MAX, Timestamp::MAX)
            && meridian_mvcc::is_surely_empty(cx.reader, span, VOID_SKIPS_MAX)
                .map_err(|_| Wanted::First(span.clone()))?)
    }

    /// A chunk is applied: its hidden versions are its locks from now on.
    pub(crate) fn on_hidden(&mut self, slot: Slot, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let Some(hiding) = leader.hiding.remove(&slot) else { return };
        let Hiding { txn, registration, chunk, keys } = hiding;
        let Some(registration) = leader.registration(&txn).filter(|known| Some(*known) == registration)
        else {
            return;
        };
        let response = match keys {
            Keys::ToCome(_, mark) => Response::MarkOpened { registration, mark },
            Keys::Listed(_) | Keys::InFile(_) => Response::Staged { registration },
        };
        for id in leader.take_awaits(&txn, |what| what == Await::Stage(chunk)) {
            cx.reply(id, Ok(response.clone()));
        }
        let Keys::Listed(keys) = keys else { return };
        let mut events = Vec::new();
        self.leader_mut().locks.release_points(txn, keys, &mut events);
        self.on_lock_events(events, cx);
    }

    /// A load returns to a savepoint.
    pub(crate) fn withdraw(&mut self, id: RequestId, txn: TxnRef, layers: Range<u32>, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let active = leader.txns.get(&txn.id).is_some_and(|t| t.phase == Phase::Active);
        if !leader.is_registered(&txn) || !active {
            return cx.abort(id, AbortReason::LocksLost);
        }
        if !self.can_propose() || self.leader_mut().is_draining() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let slot = self.propose_plain(Command::Withdraw { txn: txn.id, layers }, cx);
        let leader = self.leader_mut();
        leader.fills.insert(slot, id);
        let load = leader.txns.get_mut(&txn.id).and_then(|state| state.load.as_mut());
        // What is written from now on is not undone.
        load.into_iter().for_each(|load| load.marks.clear());
    }

    /// True while chunks are on their way into the data engine.
    pub(crate) fn is_hiding(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| !leader.hiding.is_empty())
    }

    /// Which versions a locking read sees that is about to be let go. There is always an answer: its transaction may lose the locks to a
    /// load before the read is done, and nobody must see what is not committed.
    pub(crate) fn marks_for(&self, txn: &TxnId) -> Arc<Marks> {
        self.state.marks.for_txn(txn)
    }

    /// The load whose hidden versions lock what this work, which has its other locks, is about to touch.
    /// Without `may_fetch`, keys that are not in memory count as locked by any load whose span has them.
    pub(crate) fn load_in_the_way(
        &self,
        work: &Work,
        may_fetch: bool,
        cx: &Step<'_>,
    ) -> Result<Option<TxnId>, Missed> {
        let Some(leader) = self.leader.as_ref() else { return Ok(None) };
        let me = work.txn().id;
        // One that has committed stands here until its end is in the data engine. Before that others might get a timestamp, or commit
        // what they read at one, below its own.
        let others = || {
            let marks = self.state.marks.iter();
            marks.filter(|mark| mark.txn != me && leader.txns.contains_key(&mark.txn))
        };
        let chunks = || {
            let others = leader.hiding.values().filter(|h| h.txn != me && leader.txns.contains_key(&h.txn));
            others.filter(|_| !self.config.has(Planted::PassOverChunks))
        };
        if (others().next().is_none() && chunks().next().is_none())
            || self.config.has(Planted::OverwriteHidden)
        {
            return Ok(None);
        }
        let owner = |at: Timestamp| {
            let mark = self.state.marks.get(at)?;
            others().any(|other| other.txn == mark.txn).then_some(mark.txn)
        };
        let missed = RefCell::new(Vec::new());
        let miss = |wanted: Wanted, suspect: TxnId| {
            missed.borrow_mut().push(wanted);
            (!may_fetch).then_some(suspect)
        };
        let point = |key: &Key| {
            if let Some(chunk) = chunks().find(|chunk| chunk.has(key)) {
                return Some(chunk.txn);
            }
            let suspect = others().find(|mark| mark.span.contains(key.as_bytes()))?.txn;
            match marks_of(cx.reader, key.as_bytes()) {
                Ok(marks) => marks.into_iter().find_map(owner),
                Err(_) => miss(Wanted::Row(key.clone()), suspect),
            }
        };
        let span = |span: &Span| {
            if let Some(chunk) = chunks().find(|chunk| chunk.touches(span)) {
                return Some(chunk.txn);
            }
            let suspect = others().find(|mark| mark.span.overlaps(span))?.txn;
            let Ok(found) = hidden_in(cx.reader, span, LOOKED_AT_MAX) else {
                return miss(
                    Wanted::Hidden { span: span.clone(), limit: LOOKED_AT_MAX, dropped: None },
                    suspect,
                );
            };
            let rest = || {
                let rest = found.rest.as_ref()?;
                others().find(|mark| mark.span.overlaps(rest)).map(|mark| mark.txn)
            };
            found.versions.iter().find_map(|(_, _, mark)| owner(*mark)).or_else(rest)
        };
        let load = match work {
            Work::Read { ops, .. } => ops.iter().find_map(|op| match op {
                ReadOp::Get(key) => point(key),
                ReadOp::Scan { span: scanned, .. }
                | ReadOp::Changed { span: scanned, .. }
                | ReadOp::Versions { span: scanned, .. }
                | ReadOp::Unchanged { span: scanned, .. }
                | ReadOp::Digest { span: scanned, .. }
                | ReadOp::Changes { span: scanned, .. } => span(scanned),
            }),
            Work::Stage { lock, .. } => span(lock),
            // It goes into a void, or nowhere.
            Work::File { .. } => None,
            Work::Hide { writes, .. }
            | Work::Commit { writes, .. }
            | Work::Prepare { writes, .. }
            | Work::Decide { writes, .. } => writes.iter().find_map(|write| point(&write.key)),
        };
        let missed = missed.into_inner();
        if load.is_none() && !missed.is_empty() { Err(Missed(missed)) } else { Ok(load) }
    }

    /// Work meets the hidden versions of a load.
    pub(crate) fn meet_load(
        &mut self,
        load: TxnId,
        id: RequestId,
        work: Work,
        deadline: Timestamp,
        cx: &mut Step<'_>,
    ) {
        if matches!(work, Work::Read { wait: WaitPolicy::NoWait, .. }) {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        let me = work.txn().id;
        let max = self.config.waiters_max;
        let leader = self.leader_mut();
        let is_pinned =
            leader.txns.get(&load).is_some_and(|t| t.phase != Phase::Active) || leader.locks.is_pinned(&load);
        let is_patient = matches!(work, Work::Read { wait: WaitPolicy::Patient, .. });
        if !is_pinned && !is_patient && me.is_older_than(&load) {
            self.drop_txn_for(load, AbortReason::Wounded { by: me, key: None }, cx);
            return self.restart(id, work, deadline, cx);
        }
        // Who may be prepared elsewhere waits for nobody but those who are as far.
        if !is_pinned && matches!(work, Work::Prepare { .. } | Work::Decide { .. }) {
            self.drop_txn(me, cx);
            return cx.abort(id, AbortReason::WouldDeadlock);
        }
        if leader.behind_loads.len() >= max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        leader.behind_loads.push((load, id, work));
    }

    /// True while a chunk with keys of this span is on its way into the data engine.
    pub(crate) fn is_hiding_in(&self, span: &Span) -> bool {
        self.leader.iter().flat_map(|leader| leader.hiding.values()).any(|chunk| chunk.touches(span))
    }

    /// True when a key may be read or written under its lock.
    pub(crate) fn is_unhidden(&self, txn: TxnRef, key: &Key, cx: &Step<'_>) -> Result<bool, Missed> {
        if self.state.marks.iter().next().is_none() && !self.is_hiding() {
            return Ok(true);
        }
        let ops = vec![ReadOp::Get(key.clone())];
        let mode = crate::LockMode::Exclusive;
        let read = Work::Read { txn, mode, wait: WaitPolicy::SKIP_LOCKED, ops };
        Ok(self.load_in_the_way(&read, true, cx)?.is_none())
    }

    /// Removes the versions of loads that have ended without effect, a part after the other.
    pub(crate) fn erase_dropped(&mut self, cx: &mut Step<'_>) {
        let Some((at, mark)) = self.state.marks.dropped() else { return };
        let Some(leader) = self.leader.as_ref() else { return };
        if !leader.serving || leader.is_draining() || leader.frozen.is_some() || leader.erasing.is_some() {
            return;
        }
        // What drops the mark must be applied, and with it all that was hidden before.
        if self.state.confirmed < self.state.emitted || !self.can_propose() {
            return;
        }
        // A dropped mark gets no more versions, so the result holds at any later slot.
        let wanted = || Wanted::Hidden { span: mark.span.clone(), limit: ERASED_AT_ONCE, dropped: Some(at) };
        let Some(Values::Hidden(found)) = self.fetches.get(Purpose::Erase, Slot::ZERO, wanted, cx) else {
            return;
        };
        let mine = found.versions.into_iter().filter(|(_, _, of)| *of == at);
        let versions = mine.map(|(key, written, _)| (key, written)).collect();
        let rest = found.rest.map(|rest| rest.start);
        let slot = self.propose_plain(Command::Erase { mark: at, versions, rest }, cx);
        self.leader_mut().erasing = Some(slot);
    }

    /// Ends a transaction here that stands in another's way.
    pub(crate) fn drop_txn_for(&mut self, txn: TxnId, reason: AbortReason, cx: &mut Step<'_>) {
        let mut events: Vec<Event> = Vec::new();
        let leader = self.leader_mut();
        for ticket in leader.locks.release(txn, &mut events) {
            leader.lock_waits.remove(&ticket);
            cx.abort(RequestId(ticket.0), reason.clone());
        }
        self.unregister(txn, reason, cx);
        self.on_lock_events(events, cx);
    }
}
