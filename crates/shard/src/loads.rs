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
//! So a load of any size takes the memory of a few chunks. `hidden_locks.rs` has the rules for other transactions.
//!
//! A chunk becomes one entry for each [`Class`] of its writes, and each class has its own mark.
//!
//! Invariants: no version of a key comes between a hidden one and the end of its transaction here; the versions of one whose end
//! is known without effect lock nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use meridian_locks::{Event, LockTable, Mode, Target};
use meridian_mvcc::Marks;
use meridian_tuning::tunable;
use meridian_types::{Key, Slot, Span, Timestamp, TxnId, limits};

use crate::command::Command;
use crate::fetch::{Missed, Purpose, Values, Wanted};
use crate::indexes::Index;
use crate::leader::{Await, Phase, Work};
use crate::marks::{HiddenChunk, span_of};
use crate::replica::{LOG_BYTES_MAX, Replica, Step};
use crate::{AbortReason, ReadOp, Registration, RequestId, Response, ShardError, TxnRef, Write};

/// The most entries for one chunk. They must fit into the pipeline together, so beyond this its indexes share marks.
const CLASSES_MAX: usize = limits::PIPELINE_SLOTS_MAX as usize / 4;

tunable! {
    /// Seeks over other members of a family, after which a span no longer counts as void. They hold the replica's lock.
    pub(crate) const VOID_SKIPS_MAX: usize = 16_384, small = 2;

    /// Versions that are looked at for each entry that erases: a millisecond's work.
    const ERASED_AT_ONCE: usize = 2_048, small = 16;
}

/// The writes of a layer that share a mark.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Class {
    index: Index,
    /// See [`keeps_key`].
    keeps_keys: bool,
}

/// True for a new value of a row that its transaction has locked for just that. It does not exclude key-share locks.
pub(crate) fn keeps_key(locks: &LockTable, txn: &TxnId, write: &Write) -> bool {
    let row = Target::Point(write.key.clone());
    write.value.is_some()
        && locks.holds(txn, &row, Mode::NoKeyExclusive)
        && !locks.holds(txn, &row, Mode::Exclusive)
}

/// What a leader knows of a load.
#[derive(Clone, Debug, Default)]
pub(crate) struct Load {
    /// The marks of the present layer.
    marks: BTreeMap<(u32, Class), Timestamp>,
    /// The marks of all layers whose versions keep their keys.
    pub(crate) updates: BTreeSet<Timestamp>,
    /// Chunks that were proposed: a late copy of one would undo what came after it.
    chunks: BTreeSet<u32>,
}

/// One entry of a chunk, on its way into the data engine.
#[derive(Debug)]
pub(crate) struct Hiding {
    pub(crate) txn: TxnId,
    /// Whose locks it has. The transaction may have lost them and come back since.
    registration: Option<Registration>,
    chunk: u32,
    keys: Keys,
    pub(crate) keeps_keys: bool,
}

/// An entry that is about to be proposed.
pub(crate) struct Piece {
    pub(crate) keys: Keys,
    pub(crate) keeps_keys: bool,
    pub(crate) command: Command,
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
    pub(crate) fn touches(&self, span: &Span) -> bool {
        self.first_in(span).is_some()
    }

    /// The first of its keys within a span. For a file, the part of the span that it covers.
    pub(crate) fn first_in(&self, span: &Span) -> Option<Span> {
        match &self.keys {
            Keys::Listed(keys) => {
                let first = keys.partition_point(|key| *key < span.start);
                let mut within = keys[first..].iter().take_while(|key| span.encloses(key.as_bytes()));
                within.find(|key| span.contains(key.as_bytes())).map(Span::point)
            }
            Keys::InFile(keys) | Keys::ToCome(keys, _) => keys.overlaps(span).then(|| keys.intersect(span)),
        }
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        match &self.keys {
            Keys::Listed(keys) => keys.binary_search(key).is_ok(),
            Keys::InFile(keys) | Keys::ToCome(keys, _) => keys.contains(key.as_bytes()),
        }
    }
}

fn distinct(classes: &[Class]) -> BTreeSet<Class> {
    classes.chunk_by(|a, b| a == b).map(|run| run[0]).collect()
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
        let classes = self.classes_of(&txn.id, &writes, into_void);
        let Some(mut parts) = self.date_classes(&classes, cx) else {
            return self.defer(id, Work::Hide { txn, chunk, layer, writes, into_void }, deadline, cx);
        };
        for (write, class) in writes.into_iter().zip(&classes) {
            parts.get_mut(class).expect("each class is dated").1.push(write);
        }
        let load = self.load_of(&txn.id);
        load.marks.retain(|(other, _), _| *other == layer);
        let piece = |(class, (at, writes)): (Class, (Timestamp, Vec<Write>))| {
            let mark = *load.marks.entry((layer, class)).or_insert(at);
            load.updates.extend(class.keeps_keys.then_some(mark));
            let mut keys: Vec<Key> = writes.iter().map(|w| w.key.clone()).collect();
            keys.sort_unstable();
            let command = Command::Hide(HiddenChunk { txn: txn.id, chunk, layer, mark, at, writes });
            Piece { keys: Keys::Listed(keys), keeps_keys: class.keeps_keys, command }
        };
        let pieces = parts.into_iter().map(piece).collect();
        self.propose_chunk(id, (txn.id, chunk), pieces, cx);
    }

    /// The class of each write.
    fn classes_of(&mut self, txn: &TxnId, writes: &[Write], are_new: bool) -> Vec<Class> {
        let locks = &self.leader_mut().locks;
        let class = |write: &Write| Class {
            index: Index::of(&write.key),
            keeps_keys: !are_new && keeps_key(locks, txn, write),
        };
        let mut classes: Vec<Class> = writes.iter().map(class).collect();
        if distinct(&classes).len() > CLASSES_MAX {
            classes.iter_mut().for_each(|class| class.index = Index::Other);
        }
        classes
    }

    /// A new timestamp and an empty list for each class; `None` while their entries cannot all be proposed.
    fn date_classes(
        &mut self,
        classes: &[Class],
        cx: &Step<'_>,
    ) -> Option<BTreeMap<Class, (Timestamp, Vec<Write>)>> {
        let classes = distinct(classes);
        if self.paxos.can_propose(cx.now) < classes.len() {
            return None;
        }
        // Above the present, too: fills have come as far as that.
        let date =
            |class| Some((class, (self.assign(cx.now.latest(), Timestamp::MAX, cx).ok()?, Vec::new())));
        classes.into_iter().map(date).collect()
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

    /// The request is answered when all entries are applied.
    pub(crate) fn propose_chunk(
        &mut self,
        id: RequestId,
        (txn, chunk): (TxnId, u32),
        pieces: Vec<Piece>,
        cx: &mut Step<'_>,
    ) {
        let load = self.load_of(&txn);
        // Another copy of what opens a mark opens another one, which does no harm.
        if !matches!(pieces[0].keys, Keys::ToCome(..)) {
            load.chunks.insert(chunk);
        }
        let slots = self.propose_all(pieces.iter().map(|piece| &piece.command), cx);
        let leader = self.leader_mut();
        let registration = leader.registration(&txn);
        for (slot, Piece { keys, keeps_keys, .. }) in slots.into_iter().zip(pieces) {
            leader.hiding.insert(slot, Hiding { txn, registration, chunk, keys, keeps_keys });
        }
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
        if self.is_hiding_in(span) || self.is_blocked(&[all], Timestamp::MAX, Timestamp::MAX) {
            return Ok(false);
        }
        let is_empty = meridian_mvcc::is_empty_within(cx.reader, span, VOID_SKIPS_MAX.get())
            .map_err(|_| Wanted::First(span.clone()))?;
        if is_empty.is_none() {
            VOID_SKIPS_MAX.note_crossing();
        }
        Ok(is_empty == Some(true))
    }

    /// An entry of a chunk is applied: its hidden versions are its locks from now on.
    pub(crate) fn on_hidden(&mut self, slot: Slot, cx: &mut Step<'_>) {
        let deadline = cx.now.mono + self.config.stall_patience;
        let leader = self.leader_mut();
        let Some(hiding) = leader.hiding.remove(&slot) else { return };
        let Hiding { txn, chunk, .. } = hiding;
        let Some(registration) =
            leader.registration(&txn).filter(|known| Some(*known) == hiding.registration)
        else {
            return;
        };
        let response = match hiding.keys {
            Keys::ToCome(_, mark) => Some(Response::MarkOpened { registration, mark }),
            _ if leader.hiding.values().any(|next| next.txn == txn && next.chunk == chunk) => None,
            Keys::Listed(_) | Keys::InFile(_) => Some(Response::Staged { registration }),
        };
        if let Some(response) = response {
            for id in leader.take_awaits(&txn, |what| what == Await::Stage(chunk)) {
                cx.reply(id, Ok(response.clone()));
            }
        }
        let mut events = Vec::new();
        if matches!(hiding.keys, Keys::Listed(_)) {
            leader.turn_away_readers(&hiding, deadline, &mut events);
        }
        if let Keys::Listed(mut keys) = hiding.keys {
            if hiding.keeps_keys {
                // A lock that has become stronger than its version stays in the table.
                keys.retain(|key| !leader.locks.holds(&txn, &Target::Point(key.clone()), Mode::Exclusive));
            }
            leader.locks.release_points(txn, keys, &mut events);
        }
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
    pub(crate) fn marks_for(&self, txn: &TxnId, below_layer: Option<u32>) -> Arc<Marks> {
        self.state.marks.for_txn(txn, below_layer)
    }

    /// True while a chunk with keys of this span is on its way into the data engine.
    pub(crate) fn is_hiding_in(&self, span: &Span) -> bool {
        self.leader.iter().flat_map(|leader| leader.hiding.values()).any(|chunk| chunk.touches(span))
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
        let wanted =
            || Wanted::Hidden { span: mark.span.clone(), limit: ERASED_AT_ONCE.get(), dropped: Some(at) };
        let Some(Values::Hidden(found)) = self.fetches.get(Purpose::Erase, Slot::ZERO, wanted, cx) else {
            return;
        };
        let mine = found.versions.into_iter().filter(|(_, _, of)| *of == at);
        let versions = mine.map(|(key, written, _)| (key, written)).collect();
        let rest = found.rest.map(|rest| rest.start).inspect(|_| ERASED_AT_ONCE.note_crossing());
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
