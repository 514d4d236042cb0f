//! The replicated state, which is a function of the applied log (I-6), and its layout in the data engine.
//!
//! ```text
//!   family State   applied(group)      slot, greatest commit timestamp, floor, greatest decision, epoch: with
//!                                      every entry
//!                  descriptor(group)   when it changes
//!                  dataless(group)     there, for ever, where the replica has no data (see `membership`)
//!                  prepared(group, t)  prepare record, until resolved
//!                  outcome(group, t')  outcome record; t' is the transaction with a retention class in the place of
//!                                      its first start, see `outcomes`
//!                  abandoned(group, t, span)  keys that nobody reaches at or above t, until they are gone
//!                  mark(group, t)      what hides versions of a load, see `marks`
//!                  hold(group, t)      durable locks, see `holds`
//!                  seal(group), border(group)  of merges, see `absorb`
//!   family Staged  staged(group, t, n) chunk n of an undecided transaction
//!   family Data    versions
//! ```
//! Two positions move through the log. `emitted` is how far entries have become batches for the data engine;
//! `confirmed` is how far the engine has them. What readers and clients see (`shown`, prepared transactions leaving the
//! map, replies, released locks) follows `confirmed`.
//!
//! Invariants: `confirmed <= emitted`; `shown <= last_commit`; every prepared key belongs to one transaction.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use meridian_keys::local;
use meridian_paxos::{HardState, MemberKind, Membership};
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_types::{Ballot, Duration, GroupId, Key, NodeId, Slot, Span, Timestamp, TxnId};
use smallvec::SmallVec;

use crate::absorb::{self, Seal};
use crate::apply::{Effect, QueuedEntry};
use crate::codec::CodecError;
use crate::command::{OutcomeRecord, PrepareRecord, StagedChunk};
use crate::fetch::Values;
use crate::holds::{Hold, Holds};
use crate::marks::{Mark, MarkTable};
use crate::{Epoch, Outcome, ReadOp, Recovered, ShardDescriptor};

/// A prepared transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Prepared {
    pub(crate) record: PrepareRecord,
    /// The emitted entry that resolved it; readers are kept waiting until the data engine has it.
    pub(crate) resolved: Option<Slot>,
}

/// The in-memory part of the replicated state.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) group: GroupId,
    pub(crate) descriptor: ShardDescriptor,
    me: NodeId,
    /// Data is applied here.
    pub(crate) holds_data: bool,
    /// The next entry makes this replica a member with data, but it has none. It needs a snapshot.
    pub(crate) lacks_data: bool,
    pub(crate) emitted: Slot,
    pub(crate) confirmed: Slot,
    /// Greatest commit timestamp emitted.
    pub(crate) last_commit: Timestamp,
    /// Greatest commit timestamp that the data engine has.
    pub(crate) shown: Timestamp,
    /// No leader assigns at or below this; set by a split.
    pub(crate) floor: Timestamp,
    /// Greatest timestamp of any decision, aborts included: the clock by which outcomes expire.
    pub(crate) decided: Timestamp,
    /// The leader epoch whose entries take effect.
    pub(crate) epoch: Epoch,
    pub(crate) gc_horizon: Timestamp,
    pub(crate) prepared: BTreeMap<TxnId, Prepared>,
    /// The prepared writers of each key. There are several only while an earlier one's resolution is emitted but not
    /// confirmed.
    pub(crate) prepared_keys: BTreeMap<Key, SmallVec<[TxnId; 1]>>,
    pub(crate) prepared_spans: Vec<(Span, TxnId)>,
    /// Outcomes that wait for `Forget`.
    pub(crate) awaiting: BTreeMap<TxnId, OutcomeRecord>,
    /// The places of all records of aborts, and perhaps of some that a merge has replaced.
    pub(crate) aborts: BTreeSet<TxnId>,
    /// Spans of the staged chunks of transactions that are not decided.
    pub(crate) staged: BTreeMap<TxnId, BTreeMap<u32, Span>>,
    /// Abandoned spans, each with the timestamp from which it is unreachable. They are erased when the horizon passes
    /// it.
    pub(crate) abandoned: BTreeSet<(Timestamp, Span)>,
    /// The last entry that has settled files for the erasure of a member.
    pub(crate) purges_from: Slot,
    /// Differs between replicas, and is not stored.
    pub(crate) purged: Option<crate::purge::Purged>,
    /// The locks of transactions after PREPARE TRANSACTION.
    pub(crate) holds: Holds,
    /// Kept in memory only, so replicas may differ in it.
    pub(crate) passed: Option<crate::passing::Passed>,
    /// The marks of hidden versions.
    pub(crate) marks: MarkTable,
    /// Set while the shard waits to be merged into its left neighbour.
    pub(crate) seal: Option<Seal>,
    /// The generation at which the shard got its end; zero for a border that is older than all merges here. `None`
    /// where neither this shard nor one that it was split from has absorbed another.
    pub(crate) border_since: Option<u64>,
    /// The next entry absorbs this group, whose replica here the driver has not stopped yet.
    pub(crate) awaits: Option<GroupId>,
    /// The state of that group: `None` until the driver reports its seal, and [`Values::None`] during the read.
    pub(crate) neighbour: Option<Values>,
    /// The driver has stopped that replica in this step.
    pub(crate) is_neighbour_stopped: bool,
    /// No later entry is emitted: see [`crate::Replica::hold_applies`].
    pub(crate) apply_limit: Option<Slot>,
    pub(crate) queue: VecDeque<QueuedEntry>,
    pub(crate) unconfirmed: VecDeque<(Slot, Effect)>,
    /// The commit wait of unconfirmed entries, for statistics.
    pub(crate) gated: VecDeque<(Slot, Duration)>,
    /// How long the gate has held up the entry that was confirmed last.
    pub(crate) waited: Duration,
    pub(crate) watch: crate::unchanged::Watch,
    pub(crate) vouched: crate::base::Vouched,
}

/// The bit that stores `Epoch::is_over`, above the 32-bit node id in the same word.
const EPOCH_OVER_BIT: u32 = 32;

/// What is kept at `applied(group)`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    pub(crate) slot: Slot,
    pub(crate) last_commit: Timestamp,
    pub(crate) floor: Timestamp,
    pub(crate) decided: Timestamp,
    pub(crate) epoch: Epoch,
}

impl Position {
    pub(crate) fn encode(self) -> Bytes {
        let times = [self.last_commit, self.floor, self.decided].map(Timestamp::as_nanos);
        let mut bytes = Vec::with_capacity(48);
        bytes.extend_from_slice(&self.slot.get().to_be_bytes());
        times.iter().for_each(|word| bytes.extend_from_slice(&word.to_be_bytes()));
        let Epoch { leader, is_over } = self.epoch;
        bytes.extend_from_slice(&leader.round.to_be_bytes());
        let node = u64::from(leader.node.get()) | (u64::from(is_over) << EPOCH_OVER_BIT);
        bytes.extend_from_slice(&node.to_be_bytes());
        bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StorageError> {
        let words: [u8; 48] = bytes.try_into().map_err(|_| corrupt("applied position", CodecError::Short))?;
        let word = |i: usize| u64::from_be_bytes(words[i..i + 8].try_into().expect("a word has eight bytes"));
        let time = |i| Timestamp::from_nanos(word(i));
        let is_over = word(40) >> EPOCH_OVER_BIT == 1;
        let node = word(40) & !(u64::from(is_over) << EPOCH_OVER_BIT);
        let node = u32::try_from(node).map_err(|_| corrupt("applied position", CodecError::Tag(0)))?;
        Ok(Position {
            slot: Slot::new(word(0)),
            last_commit: time(8),
            floor: time(16),
            decided: time(24),
            epoch: Epoch { leader: Ballot::new(word(32), NodeId::new(node)), is_over },
        })
    }
}

pub(crate) fn corrupt(what: &str, error: CodecError) -> StorageError {
    StorageError::Corruption { detail: format!("{what}: {error}") }
}

/// The batch that initializes a group in the data engine. For a split-off group, the split entry writes this state.
pub fn initial_state(descriptor: &ShardDescriptor, floor: Timestamp, holds_data: bool) -> WriteBatch {
    let mut batch = WriteBatch::new();
    let position = Position {
        slot: Slot::ZERO,
        last_commit: Timestamp::ZERO,
        floor,
        decided: Timestamp::ZERO,
        epoch: Epoch::default(),
    };
    write_initial(&mut batch, descriptor, position, holds_data);
    batch
}

/// The batch that initializes a group in the place of a lost one, with these rows at `at`. It has no earlier past.
pub fn replacement_state(descriptor: &ShardDescriptor, at: Timestamp, rows: &[crate::Write]) -> WriteBatch {
    let mut batch = initial_state(descriptor, at, true);
    batch.put(Family::State, local::gc_horizon(descriptor.group), at.as_nanos().to_be_bytes().to_vec());
    for row in rows {
        assert!(descriptor.span.contains(row.key.as_bytes()), "a row lies outside of its shard");
        meridian_mvcc::write_version(&mut batch, row.key.as_bytes(), at, row.value.as_deref());
    }
    batch
}

/// The batch that makes a replica pass over its log through `slot`, as if those entries had no effect. The engine may
/// hold some of their versions, so reads begin at the last timestamp that the log shows. The generation passes all that
/// the entries may have announced in the shard map.
pub fn skipped_state(recovered: &Recovered, slot: Slot) -> WriteBatch {
    let position = Position {
        slot,
        last_commit: recovered.latest_commit(),
        floor: recovered.floor,
        decided: recovered.decided,
        epoch: recovered.epoch,
    };
    let mut descriptor = recovered.descriptor.clone();
    descriptor.generation += slot.get() - recovered.applied.get();
    let mut batch = WriteBatch::new();
    write_initial(&mut batch, &descriptor, position, recovered.holds_data);
    batch
}

pub(crate) fn write_initial(
    batch: &mut WriteBatch,
    descriptor: &ShardDescriptor,
    position: Position,
    holds_data: bool,
) {
    if !holds_data {
        batch.put(Family::State, local::dataless(descriptor.group), Bytes::new());
    }
    batch.put(Family::State, local::applied(descriptor.group), position.encode());
    batch.put(Family::State, local::descriptor(descriptor.group), descriptor.encode());
}

/// The snapshot rows for a replica without data: log position, descriptor and horizon.
pub fn dataless_rows(
    reader: &dyn Reader,
    group: GroupId,
) -> Result<Vec<(Family, Bytes, Bytes)>, StorageError> {
    let mut rows = vec![(Family::State, local::dataless(group), Bytes::new())];
    for key in [local::applied(group), local::descriptor(group), local::gc_horizon(group)] {
        if let Some(value) = reader.get(Family::State, &key)? {
            rows.push((Family::State, key, value));
        }
    }
    Ok(rows)
}

/// True for the records of a replica with data that a witness has too: those that describe the group.
pub fn is_kept_by_witness(group: GroupId, family: Family, key: &[u8]) -> bool {
    let keys = [local::applied, local::descriptor, local::gc_horizon, local::seal, local::border];
    family == Family::State && keys.iter().any(|of| of(group) == key)
}

/// The few records that say how far a replica's data has got.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredPosition {
    /// The shard as of `applied`.
    pub descriptor: ShardDescriptor,
    /// The last slot whose effects are stored.
    pub applied: Slot,
    /// Versions at or below it may be collected.
    pub gc_horizon: Timestamp,
    /// `false` for a witness.
    pub holds_data: bool,
    position: Position,
}

/// `None` where the group has no replica here.
pub fn stored_position(reader: &dyn Reader, group: GroupId) -> Result<Option<StoredPosition>, StorageError> {
    let Some(descriptor) = reader.get(Family::State, &local::descriptor(group))? else { return Ok(None) };
    let descriptor = ShardDescriptor::decode(descriptor).map_err(|e| corrupt("descriptor", e))?;
    let position = reader.get(Family::State, &local::applied(group))?;
    let position = Position::decode(position.as_deref().unwrap_or_default())?;
    let horizon = reader.get(Family::State, &local::gc_horizon(group))?;
    let horizon = horizon.as_deref().map(|b| b.try_into().map(u64::from_be_bytes));
    let gc_horizon =
        horizon.transpose().map_err(|_| corrupt("horizon", CodecError::Short))?.unwrap_or_default();
    Ok(Some(StoredPosition {
        descriptor,
        applied: position.slot,
        gc_horizon: Timestamp::from_nanos(gc_horizon),
        holds_data: reader.get(Family::State, &local::dataless(group))?.is_none(),
        position,
    }))
}

/// Loads the part of [`Recovered`] that lives in the data engine; `None` where the group has no replica here. The log
/// engine's part is left empty for the driver to fill in.
pub fn recover(reader: &dyn Reader, group: GroupId) -> Result<Option<Recovered>, StorageError> {
    let Some(StoredPosition { descriptor, gc_horizon, holds_data, position, .. }) =
        stored_position(reader, group)?
    else {
        return Ok(None);
    };
    let mut recovered = Recovered {
        hard: HardState::default(),
        truncated: Slot::ZERO,
        entries: Vec::new(),
        applied: position.slot,
        descriptor,
        holds_data,
        last_commit: position.last_commit,
        floor: position.floor,
        decided: position.decided,
        epoch: position.epoch,
        gc_horizon,
        prepared: Vec::new(),
        outcomes: Vec::new(),
        aborts: Vec::new(),
        staged: Vec::new(),
        abandoned: Vec::new(),
        marks: Vec::new(),
        holds: Vec::new(),
        seal: Seal::read(reader, group)?,
        border_since: absorb::read_border(reader, group)?,
    };
    for_each(reader, Family::State, &local::all_prepared(group), |key, value| {
        let (_, txn) = local::decode_prepared(key).map_err(|e| bad_key(&e.to_string()))?;
        recovered.prepared.push((txn, value));
        Ok(())
    })?;
    for_each(reader, Family::State, &local::all_outcomes(group), |key, value| {
        let record = OutcomeRecord::decode(value.clone()).map_err(|e| corrupt("outcome", e))?;
        if !record.participants.is_empty() {
            recovered.outcomes.push((record.txn, value));
        } else if record.outcome == Outcome::Aborted {
            recovered.aborts.push(local::decode_outcome(key).map_err(|e| bad_key(&e.to_string()))?.1);
        }
        Ok(())
    })?;
    for_each(reader, Family::Staged, &local::group_span(group), |key, value| {
        let (_, txn, chunk) = local::decode_staged(key).map_err(|e| bad_key(&e.to_string()))?;
        let staged = StagedChunk::decode(value).map_err(|e| corrupt("staged chunk", e))?;
        recovered.staged.push((txn, chunk, staged.lock));
        Ok(())
    })?;
    for_each(reader, Family::State, &local::all_abandoned(group), |key, _| {
        let (_, at, span) = local::decode_abandoned(key).map_err(|e| bad_key(&e.to_string()))?;
        recovered.abandoned.push((at, span));
        Ok(())
    })?;
    for_each(reader, Family::State, &local::load_marks(group), |key, value| {
        let (_, at) = local::decode_load_mark(key).map_err(|e| bad_key(&e.to_string()))?;
        recovered.marks.push((at, value));
        Ok(())
    })?;
    for_each(reader, Family::State, &local::all_holds(group), |_, value| {
        recovered.holds.push(value);
        Ok(())
    })?;
    Ok(Some(recovered))
}

fn bad_key(what: &str) -> StorageError {
    StorageError::Corruption { detail: what.to_owned() }
}

pub(crate) fn for_each(
    reader: &dyn Reader,
    family: Family,
    span: &Span,
    mut visit: impl FnMut(&[u8], Bytes) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut cursor = reader.cursor(family, span);
    let mut more = cursor.first()?;
    while more {
        visit(cursor.key(), Bytes::copy_from_slice(cursor.value()))?;
        more = cursor.next()?;
    }
    Ok(())
}

impl Recovered {
    /// The part that the Paxos replica needs.
    pub(crate) fn paxos(&self) -> meridian_paxos::Recovered {
        meridian_paxos::Recovered {
            hard: self.hard.clone(),
            truncated: self.truncated,
            entries: self.entries.clone(),
            membership: Membership { members: self.descriptor.replicas.clone() },
            applied: self.applied,
        }
    }
}

impl State {
    /// # Panics
    /// When a record is damaged: a replica must not go on without knowing what it promised.
    pub(crate) fn new(recovered: Recovered, me: NodeId) -> Self {
        let mark = |(at, bytes)| (at, Mark::decode(bytes).expect("a mark is written whole"));
        let marks = recovered.marks.into_iter().map(mark).collect();
        let mut state = State {
            group: recovered.descriptor.group,
            descriptor: recovered.descriptor,
            me,
            holds_data: recovered.holds_data,
            lacks_data: false,
            emitted: recovered.applied,
            confirmed: recovered.applied,
            last_commit: recovered.last_commit,
            shown: recovered.last_commit,
            floor: recovered.floor,
            decided: recovered.decided,
            epoch: recovered.epoch,
            gc_horizon: recovered.gc_horizon,
            prepared: BTreeMap::new(),
            prepared_keys: BTreeMap::new(),
            prepared_spans: Vec::new(),
            awaiting: BTreeMap::new(),
            aborts: recovered.aborts.into_iter().collect(),
            staged: BTreeMap::new(),
            abandoned: recovered.abandoned.into_iter().collect(),
            purges_from: Slot::ZERO,
            purged: None,
            marks: MarkTable::new(marks, recovered.gc_horizon),
            holds: recovered
                .holds
                .into_iter()
                .map(|b| Hold::decode(b).expect("a hold is written whole"))
                .collect(),
            passed: None,
            seal: recovered.seal,
            border_since: recovered.border_since,
            awaits: None,
            neighbour: None,
            is_neighbour_stopped: false,
            apply_limit: None,
            queue: VecDeque::new(),
            unconfirmed: VecDeque::new(),
            gated: VecDeque::new(),
            waited: Duration::ZERO,
            watch: Default::default(),
            vouched: Default::default(),
        };
        for (txn, chunk, lock) in recovered.staged {
            state.staged.entry(txn).or_default().insert(chunk, lock);
        }
        for (_, bytes) in recovered.prepared {
            state.add_prepared(PrepareRecord::decode(bytes).expect("a prepare record is written whole"));
        }
        for (txn, bytes) in recovered.outcomes {
            let record = OutcomeRecord::decode(bytes).expect("an outcome record is written whole");
            state.awaiting.insert(txn, record);
        }
        state
    }

    pub(crate) fn add_prepared(&mut self, record: PrepareRecord) {
        let txn = record.txn;
        for write in &record.writes {
            let owners = self.prepared_keys.entry(write.key.clone()).or_default();
            let open = |o: &&TxnId| self.prepared.get(*o).is_some_and(|p| p.resolved.is_none());
            let other = owners.iter().find(open);
            assert!(other.is_none(), "{:?} is prepared by {other:?} and {txn}", write.key);
            owners.push(txn);
        }
        for span in self.staged.get(&txn).into_iter().flat_map(BTreeMap::values) {
            self.prepared_spans.push((span.clone(), txn));
        }
        self.prepared_spans.extend(self.marks.spans_of(&txn).into_iter().map(|span| (span, txn)));
        self.prepared.insert(txn, Prepared { record, resolved: None });
    }

    pub(crate) fn remove_prepared(&mut self, txn: &TxnId) {
        let Some(prepared) = self.prepared.remove(txn) else { return };
        for write in &prepared.record.writes {
            if let Some(owners) = self.prepared_keys.get_mut(&write.key) {
                owners.retain(|owner| owner != txn);
                if owners.is_empty() {
                    self.prepared_keys.remove(&write.key);
                }
            }
        }
        self.prepared_spans.retain(|(_, t)| t != txn);
    }

    /// The transaction, if it is prepared and no emitted entry has resolved it.
    pub(crate) fn unresolved(&self, txn: &TxnId) -> Option<&Prepared> {
        self.prepared.get(txn).filter(|p| p.resolved.is_none())
    }

    /// True when some prepared transaction that may commit at or below `t` writes what `op` reads.
    pub(crate) fn prepared_blocks(&self, op: &ReadOp, t: Timestamp) -> bool {
        self.prepared_blocks_among(op, t, |_| true)
    }

    /// The same for the transactions that `counts` selects.
    pub(crate) fn prepared_blocks_among(
        &self,
        op: &ReadOp,
        t: Timestamp,
        counts: impl Fn(&TxnId) -> bool,
    ) -> bool {
        if self.prepared.is_empty() {
            return false;
        }
        let early = |txn: &TxnId| self.prepared[txn].record.prepare_ts <= t && counts(txn);
        match op {
            ReadOp::Get(key) => {
                self.prepared_keys.get(key).is_some_and(|owners| owners.iter().any(early))
                    || self.prepared_spans.iter().any(|(s, txn)| s.contains(key.as_bytes()) && early(txn))
            }
            ReadOp::Scan { span, .. }
            | ReadOp::Changed { span, .. }
            | ReadOp::Changes { span, .. }
            | ReadOp::Versions { span, .. }
            | ReadOp::Unchanged { span, .. }
            | ReadOp::Digest { span, .. } => {
                span.entries(&self.prepared_keys).any(|(_, owners)| owners.iter().any(early))
                    || self.prepared_spans.iter().any(|(s, txn)| s.overlaps(span) && early(txn))
            }
        }
    }

    pub(crate) fn position(&self, slot: Slot) -> Position {
        Position {
            slot,
            last_commit: self.last_commit,
            floor: self.floor,
            decided: self.decided,
            epoch: self.epoch,
        }
    }

    /// True if `membership` expects data on this replica, which has none. That happens when a witness is removed, and
    /// added again as another kind before it has applied its removal.
    pub(crate) fn needs_data_for(&self, membership: &Membership) -> bool {
        !self.holds_data && membership.kind(self.me).is_some_and(MemberKind::holds_data)
    }

    /// True when everything emitted is confirmed and nothing is undecided.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty()
            && self.unconfirmed.is_empty()
            && self.prepared.is_empty()
            && self.awaiting.is_empty()
            && self.staged.is_empty()
            && self.marks.is_at_rest()
            && self.due_member().is_none()
    }

    /// True if versions of a dropped load or of an abandoned member wait for the leader to erase them.
    pub(crate) fn awaits_erasure(&self) -> bool {
        self.marks.dropped().is_some() || self.due_member().is_some()
    }

    pub(crate) fn check_invariants(&self) {
        assert!(
            self.confirmed <= self.emitted,
            "confirmed {} beyond emitted {}",
            self.confirmed,
            self.emitted
        );
        assert!(self.shown <= self.last_commit, "shown {} beyond the last commit", self.shown);
        for (key, owners) in &self.prepared_keys {
            assert!(!owners.is_empty(), "{key:?} is prepared by nobody");
            for txn in owners {
                assert!(self.prepared.contains_key(txn), "{key:?} is prepared by the unknown {txn}");
            }
        }
        for (_, txn) in &self.prepared_spans {
            assert!(self.prepared.contains_key(txn), "a span is prepared by the unknown {txn}");
        }
    }
}
