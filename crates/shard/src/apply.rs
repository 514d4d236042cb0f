//! Application of chosen entries, in slot order, each behind the *apply gate*.
//!
//! An entry with commit timestamp `s` is applied, on any replica, only once that replica's `TT.after(s)`: that is the
//! commit wait (Spanner, section 4.2.1). It overlaps replication, since the clock runs while the quorum answers.
//! Because of it no replica ever shows a version whose timestamp may lie in the future, so whatever a leader has
//! applied is safe to read.
//!
//! ```text
//!   chosen -> queue -> [gate: TT.after(s)] -> batch -> data engine -> confirmed -> replies, locks released
//!                      [barrier: needs to read what earlier entries wrote -> waits for their confirmation]
//!                      [what it reads is not in memory -> waits for a fetch]
//! ```
//! Entries of an ended [epoch](crate::epoch) have no effect.
//!
//! The effect of an entry depends on earlier entries alone, never on the clock, on leadership or on timing (I-6).
//!
//! A witness has no data. It skips data commands and the apply gate, and applies only the entries that describe the
//! group, such as membership changes, splits and new leaders.

use meridian_keys::{local, version};
use meridian_paxos as paxos;
use meridian_storage::{Family, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Ballot, Duration, GroupId, Key, KeyValues, Slot, Span, Timestamp, TtInterval, TxnId};

use crate::command::{Command, OutcomeRecord, StagedChunk};
use crate::fetch::{Fetches, Purpose, Values, Wanted};
use crate::outcomes::outcome_key;
use crate::passing::Passed;
use crate::replica::Step;
use crate::state::{self, State};
use crate::{Apply, CreateReplica, Epoch, Outcome, ShardDescriptor, Write};

/// A chosen entry that waits for its turn.
#[derive(Debug)]
pub(crate) struct QueuedEntry {
    pub(crate) slot: Slot,
    /// The commit wait that remained when the entry was chosen.
    pub(crate) waits: Duration,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    Noop,
    Membership(paxos::Membership),
    Command { origin: Ballot, command: Command },
}

/// The result of an applied entry, from which the leader answers waiting requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    None,
    Committed {
        txn: TxnId,
        s: Timestamp,
    },
    Staged {
        txn: TxnId,
        chunk: u32,
    },
    Hidden,
    Held {
        txn: TxnId,
    },
    Erased,
    Prepared {
        txn: TxnId,
    },
    Resolved {
        txn: TxnId,
        outcome: Outcome,
    },
    AbortRecorded {
        txn: TxnId,
    },
    Forgotten {
        txn: TxnId,
    },
    RolledBack {
        txn: TxnId,
    },
    Filled,
    /// The past has changed. `newest` is zero unless versions were ingested.
    Rewritten {
        newest: Timestamp,
        rest: Option<Key>,
    },
    Split {
        left: ShardDescriptor,
        right: ShardDescriptor,
    },
    /// A step of a merge, or a new generation.
    Reshaped,
    Membership,
}

impl Effect {
    /// The same as [`Command::is_after`] for an entry whose batch the data engine does not have yet.
    fn is_after(&self, t: Timestamp) -> bool {
        match self {
            Effect::Committed { s, .. } | Effect::Resolved { outcome: Outcome::Committed(s), .. } => *s > t,
            Effect::None
            | Effect::Prepared { .. }
            | Effect::Held { .. }
            | Effect::Resolved { outcome: Outcome::Aborted, .. }
            | Effect::AbortRecorded { .. }
            | Effect::Forgotten { .. }
            | Effect::RolledBack { .. } => true,
            Effect::Staged { .. }
            | Effect::Hidden
            | Effect::Erased
            | Effect::Filled
            | Effect::Rewritten { .. }
            | Effect::Split { .. }
            | Effect::Reshaped
            | Effect::Membership => false,
        }
    }
}

/// The output of [`State::emit`].
#[derive(Default)]
pub(crate) struct Emitted {
    pub(crate) apply: Vec<Apply>,
    pub(crate) create: Vec<CreateReplica>,
}

/// Planted bugs that affect this module.
#[derive(Clone, Copy)]
pub(crate) struct Bugs {
    pub(crate) skips_gate: bool,
    pub(crate) counts_behind_holes: bool,
}

tunable! {
    /// From so many writes on, their versions share two buffers instead of having two allocations each.
    const PACKED_WRITES_MIN: usize = 16, small = 2;
}

fn put_versions(batch: &mut WriteBatch, writes: &[Write], s: Timestamp) {
    if !PACKED_WRITES_MIN.is_reached_by(writes.len()) {
        for w in writes {
            meridian_mvcc::write_version(batch, w.key.as_bytes(), s, w.value.as_deref());
        }
        return;
    }
    let value_bytes: usize = writes.iter().map(|w| 1 + w.value.as_ref().map_or(0, bytes::Bytes::len)).sum();
    let key_bytes: usize = writes.iter().map(|w| version::len(w.key.as_bytes())).sum();
    let (mut keys, mut values) = (Vec::with_capacity(key_bytes), Vec::with_capacity(value_bytes));
    let mut ends = Vec::with_capacity(writes.len());
    for w in writes {
        meridian_mvcc::push_version((&mut keys, &mut values), w.key.as_bytes(), s, w.value.as_deref());
        ends.push((keys.len(), values.len()));
    }
    batch.put_rows(KeyValues::new(keys, values, ends));
}

impl State {
    /// Queues a chosen entry.
    ///
    /// # Panics
    /// When it is not the next one, or can't be decoded.
    pub(crate) fn enqueue(&mut self, entry: paxos::LogEntry, tt: Option<TtInterval>) {
        let expected = self.queue.back().map_or(self.emitted, |e| e.slot).next();
        assert!(entry.slot == expected, "entry {} was chosen where {expected} is due", entry.slot);
        let content = match entry.command {
            paxos::Command::Noop => Content::Noop,
            paxos::Command::Membership(membership) => Content::Membership(membership),
            paxos::Command::Normal(bytes) => {
                let decoded = Command::decode(bytes).expect("a chosen command was encoded by a leader");
                Content::Command { origin: decoded.0, command: decoded.1 }
            }
        };
        let gate = match &content {
            Content::Command { command, .. } => command.gate(),
            Content::Noop | Content::Membership(_) => None,
        };
        let waits = gate.zip(tt).filter(|(s, tt)| !tt.after(*s)).map(|(s, tt)| s.since(tt.earliest()));
        let waits = waits.unwrap_or(Duration::ZERO);
        self.queue.push_back(QueuedEntry { slot: entry.slot, waits, content });
    }

    /// The commit timestamp that the first waiting entry waits for.
    pub(crate) fn gated(&self) -> Option<Timestamp> {
        match &self.queue.front()?.content {
            Content::Command { origin, command } if self.epoch.counts(*origin) && self.holds_data => {
                command.gate()
            }
            Content::Command { .. } | Content::Noop | Content::Membership(_) => None,
        }
    }

    /// True if the data engine holds every commit at or below `t` in the slots up to `through`. All those slots must be
    /// chosen here, and no unapplied one may affect a read at `t`.
    pub(crate) fn knows_all(&self, t: Timestamp, through: Slot) -> bool {
        let last = self.queue.back().map_or(self.emitted, |entry| entry.slot);
        let waits = |entry: &QueuedEntry| match &entry.content {
            Content::Command { command, .. } => command.is_after(t),
            Content::Noop | Content::Membership(_) => false,
        };
        last >= through
            && self.unconfirmed.iter().all(|(_, effect)| effect.is_after(t))
            && self.queue.iter().take_while(|entry| entry.slot <= through).all(waits)
    }

    /// Turns chosen entries into write batches, until one must wait (life of a write, steps 7 and 8).
    ///
    /// An entry changes the state as it goes, and cannot stop halfway. So it makes all its reads before it begins.
    pub(crate) fn emit(&mut self, bugs: Bugs, fetches: &mut Fetches, cx: &mut Step<'_>, out: &mut Emitted) {
        let tt = cx.now.tt;
        while let Some(front) = self.queue.front() {
            if self.apply_limit.is_some_and(|limit| front.slot > limit) {
                return;
            }
            if let Content::Membership(membership) = &front.content
                && self.needs_data_for(membership)
            {
                self.lacks_data = true;
                return;
            }
            if let Content::Command { origin, command: Command::Absorb { right } } = &front.content
                && self.epoch.counts(*origin)
                && !std::mem::take(&mut self.is_neighbour_stopped)
            {
                self.awaits = (self.confirmed == self.emitted).then_some(*right);
                if self.neighbour == Some(Values::None) {
                    let wanted = || self.neighbour_to_read(*right, true);
                    self.neighbour =
                        Some(fetches.get(Purpose::Apply, front.slot, wanted, cx).unwrap_or_default());
                }
                return;
            }
            if let Content::Command { origin, command } = &front.content
                && self.epoch.counts(*origin)
                && self.holds_data
            {
                // Commit wait.
                let closed = command.gate().is_some_and(|s| !tt.is_some_and(|tt| tt.after(s)));
                if closed && front.slot > self.vouched.slot && !bugs.skips_gate {
                    return;
                }
                if self.needs_barrier(command) && self.confirmed < self.emitted {
                    return;
                }
            }
            let Some(read) = self.read_for(front, fetches, cx) else { return };
            let QueuedEntry { slot, waits, content } = self.queue.pop_front().expect("it has a front");
            if waits > Duration::ZERO {
                self.gated.push_back((slot, waits));
            }
            let mut batch = WriteBatch::new();
            let before = self.decided;
            let effect = match content {
                Content::Noop => {
                    if !bugs.counts_behind_holes {
                        self.epoch.end();
                    }
                    Effect::None
                }
                Content::Membership(membership) => self.apply_membership(membership, &mut batch),
                Content::Command { origin, .. } if !self.epoch.counts(origin) => Effect::None,
                Content::Command { command: Command::Lead, origin } => {
                    self.epoch = Epoch::of(origin);
                    self.watch.reset();
                    let offer = self.passed.take().and_then(|passed| passed.offered_to(self.group));
                    self.passed = offer.map(|record| Passed::Due(origin, record));
                    Effect::None
                }
                Content::Command { command, .. } if !self.holds_data && command.concerns_data() => {
                    Effect::None
                }
                Content::Command { command, .. } => self.apply_command(command, read, &mut batch, out),
            };
            self.expire_outcomes(before, &mut batch);
            batch.put(Family::State, local::applied(self.group), self.position(slot).encode());
            self.emitted = slot;
            if let Effect::Resolved { txn, .. } = &effect
                && let Some(prepared) = self.prepared.get_mut(txn)
            {
                prepared.resolved.get_or_insert(slot);
            }
            self.unconfirmed.push_back((slot, effect));
            out.apply.push(Apply { slot, batch });
        }
    }

    /// The stored values that an entry needs; `None` while they are being fetched. Only entries change them, and all
    /// entries before this one are applied (see `needs_barrier`).
    fn read_for(&self, entry: &QueuedEntry, fetches: &mut Fetches, cx: &mut Step<'_>) -> Option<Values> {
        let (txn, count) = match &entry.content {
            Content::Command { origin, command } if self.epoch.counts(*origin) => match command {
                Command::Split { is_lean, .. } => {
                    return fetches.get(Purpose::Apply, entry.slot, || self.outcomes_to_split(*is_lean), cx);
                }
                Command::Purge(purge) if self.holds_data => {
                    return fetches.get(Purpose::Apply, entry.slot, || Wanted::Erasure(purge.sections()), cx);
                }
                Command::Commit { txn, staged_chunks, .. } | Command::Decide { txn, staged_chunks, .. } => {
                    (*txn, *staged_chunks)
                }
                Command::Resolve { txn, outcome: Outcome::Committed(_), .. } => {
                    (*txn, self.unresolved(txn).map_or(0, |prepared| prepared.record.staged_chunks))
                }
                _ => return Some(Values::None),
            },
            _ => return Some(Values::None),
        };
        if count == 0 || !self.holds_data {
            return Some(Values::None);
        }
        fetches.get(Purpose::Apply, entry.slot, || Wanted::Chunks { group: self.group, txn, count }, cx)
    }

    /// Confirms the next emitted entry up to `slot`, which the data engine now holds, and returns its effect.
    pub(crate) fn confirm_next(&mut self, slot: Slot) -> Option<(Slot, Effect)> {
        assert!(slot <= self.emitted, "slot {slot} was applied before it was emitted");
        if self.unconfirmed.front().is_none_or(|(s, _)| *s > slot) {
            return None;
        }
        let (slot, effect) = self.unconfirmed.pop_front().expect("it has a front");
        assert!(slot == self.confirmed.next(), "slot {slot} was confirmed after {}", self.confirmed);
        self.confirmed = slot;
        self.waited = Duration::ZERO;
        if let Some((gated, waited)) = self.gated.front()
            && *gated == slot
        {
            self.waited = *waited;
            self.gated.pop_front();
        }
        match &effect {
            Effect::Rewritten { newest: s, .. } | Effect::Committed { s, .. } => {
                self.shown = self.shown.max(*s)
            }
            Effect::Resolved { txn, outcome } => {
                if let Outcome::Committed(s) = outcome {
                    self.shown = self.shown.max(*s);
                }
                if self.prepared.get(txn).is_some_and(|p| p.resolved.is_some_and(|r| r <= slot)) {
                    self.remove_prepared(txn);
                }
            }
            Effect::Erased => self.marks.erasing -= 1,
            _ => {}
        }
        Some((slot, effect))
    }

    fn apply_membership(&mut self, membership: paxos::Membership, batch: &mut WriteBatch) -> Effect {
        self.descriptor.replicas = membership.members;
        // An earlier leader's membership change may be chosen after a seal. The merged shard's generation is derived
        // from this one, so it must not rise until the seal is lifted.
        self.descriptor.generation += u64::from(self.seal.is_none());
        batch.put(Family::State, local::descriptor(self.group), self.descriptor.encode());
        Effect::Membership
    }

    fn apply_command(
        &mut self,
        command: Command,
        read: Values,
        batch: &mut WriteBatch,
        out: &mut Emitted,
    ) -> Effect {
        assert!(self.seal.is_none() || command == Command::Unseal, "{command:?} comes behind a seal");
        let passed = self.passed.take();
        match command {
            Command::PassLocks { to, record } => {
                self.passed = Some(Passed::Offered(to, record));
                Effect::None
            }
            Command::Seal { left_generation, floor } => {
                self.apply_seal(left_generation, floor, batch);
                Effect::Reshaped
            }
            Command::Unseal => {
                self.apply_unseal(batch);
                Effect::Reshaped
            }
            Command::Absorb { right } => {
                self.apply_absorb(right, batch);
                Effect::Reshaped
            }
            Command::Outrank { generation } => {
                self.apply_outrank(generation, batch);
                Effect::Reshaped
            }
            Command::Commit { txn, s, writes, .. } => {
                self.write_versions(&txn, s, &writes, read, batch);
                self.record_outcome(
                    OutcomeRecord { txn, outcome: Outcome::Committed(s), participants: vec![] },
                    s,
                    batch,
                );
                Effect::Committed { txn, s }
            }
            Command::Stage { txn, chunk, staged } => {
                batch.put(Family::Staged, local::staged(self.group, &txn, chunk), staged.encode());
                self.staged.entry(txn).or_default().insert(chunk, staged.lock);
                Effect::Staged { txn, chunk }
            }
            Command::Prepare(record) => {
                let txn = record.txn;
                batch.put(Family::State, local::prepared(self.group, &txn), record.encode());
                if self.unresolved(&txn).is_none() {
                    self.remove_prepared(&txn);
                    self.add_prepared(record);
                }
                Effect::Prepared { txn }
            }
            Command::Decide { txn, s, writes, participants, .. } => {
                self.write_versions(&txn, s, &writes, read, batch);
                self.record_outcome(
                    OutcomeRecord { txn, outcome: Outcome::Committed(s), participants },
                    s,
                    batch,
                );
                Effect::Committed { txn, s }
            }
            Command::Resolve { txn, outcome, others } => {
                self.apply_resolve(txn, outcome, others, read, batch)
            }
            Command::AbortRecord { txn, at } => {
                self.record_outcome(
                    OutcomeRecord { txn, outcome: Outcome::Aborted, participants: vec![] },
                    at,
                    batch,
                );
                self.drop_staged(&txn, batch);
                self.drop_hidden(&txn, batch);
                Effect::AbortRecorded { txn }
            }
            Command::Forget { txn } => {
                self.apply_forget(&txn, batch);
                Effect::Forgotten { txn }
            }
            Command::ForgetAll { txns } => {
                txns.iter().for_each(|txn| self.apply_forget(txn, batch));
                Effect::None
            }
            Command::Rollback { txn } => {
                if self.unresolved(&txn).is_none() {
                    self.drop_staged(&txn, batch);
                    self.drop_hidden(&txn, batch);
                }
                Effect::RolledBack { txn }
            }
            Command::Split { at, new_group, floor, is_lean } => {
                self.split_outcomes(new_group, is_lean, read, batch);
                let locks = passed.and_then(|passed| passed.offered_to(new_group));
                self.apply_split(at, new_group, floor, locks, batch, out)
            }
            Command::Collect { horizon } => {
                self.gc_horizon = self.gc_horizon.max(self.marks.bound(horizon));
                self.write_horizon(self.group, batch);
                self.settle_marks(batch);
                self.erase_abandoned(batch);
                Effect::None
            }
            Command::Fill { at, writes } => {
                for w in &writes {
                    assert!(self.descriptor.span.contains(w.key.as_bytes()), "a fill outside of its shard");
                    meridian_mvcc::write_version(batch, w.key.as_bytes(), at, w.value.as_deref());
                }
                Effect::Filled
            }
            Command::FillFile { file, .. } => {
                batch.put(Family::Files, local::file(self.group, self.emitted.next()), file);
                Effect::Filled
            }
            Command::Settle => {
                batch.settle(local::group_span(self.group));
                Effect::Filled
            }
            Command::Abandon { at, span, unread } => {
                self.apply_abandon(at, span, unread, batch);
                Effect::Filled
            }
            Command::Purge(purge) => {
                self.apply_purge(purge, read, batch);
                Effect::None
            }
            Command::Hold(record) => {
                let (txn, hold) = crate::holds::Hold::decode(record).expect("a hold was encoded by a leader");
                self.set_hold(txn, hold, batch);
                Effect::Held { txn }
            }
            Command::Rewrite(entry) => self.apply_rewrite(entry, batch),
            Command::Hide(hidden) => self.apply_hide(hidden, batch),
            Command::OpenMark { txn, layer, mark, keys } => self.cover(mark, (txn, layer), keys, batch),
            Command::HideFile { mark, keys, file } => self.apply_file(mark, &keys, file, batch),
            Command::Withdraw { txn, layers } => {
                self.withdraw_hidden(&txn, &layers, batch);
                Effect::Filled
            }
            Command::Erase { mark, versions, rest } => {
                self.erase_hidden(mark, &versions, rest, batch);
                Effect::Erased
            }
            Command::Lead => unreachable!("its origin matters, so the caller deals with it"),
        }
    }

    fn apply_forget(&mut self, txn: &TxnId, batch: &mut WriteBatch) {
        if let Some(mut record) = self.awaiting.remove(txn) {
            batch.delete(Family::State, outcome_key(self.group, txn, Timestamp::MAX));
            record.participants.clear();
            self.record_outcome(record, self.decided, batch);
        }
    }

    fn apply_resolve(
        &mut self,
        txn: TxnId,
        outcome: Outcome,
        others: Vec<Key>,
        read: Values,
        batch: &mut WriteBatch,
    ) -> Effect {
        if let Some(prepared) = self.unresolved(&txn) {
            if let Outcome::Committed(s) = outcome {
                let writes = prepared.record.writes.clone();
                self.write_versions(&txn, s, &writes, read, batch);
            } else {
                self.drop_staged(&txn, batch);
                self.drop_hidden(&txn, batch);
            }
            batch.delete(Family::State, local::prepared(self.group, &txn));
            self.settle_decision(&txn, outcome, others, batch);
        }
        Effect::Resolved { txn, outcome }
    }

    /// Turns a staged decision, or a part that knows the `others`, into an outcome record. An abort needs no
    /// acknowledgements, because a query that finds no record also yields an abort.
    fn settle_decision(&mut self, txn: &TxnId, outcome: Outcome, others: Vec<Key>, batch: &mut WriteBatch) {
        let record = &self.unresolved(txn).expect("the caller looked it up").record;
        if !record.is_decision() && others.is_empty() {
            return;
        }
        let (participants, at) = match outcome {
            Outcome::Committed(s) if !record.is_decision() => (others, s),
            Outcome::Committed(s) => (record.others(), s),
            Outcome::Aborted => (Vec::new(), record.prepare_ts),
        };
        // The decision may be so old that outcomes with its timestamp have already expired.
        let at = at.max(self.decided);
        self.record_outcome(OutcomeRecord { txn: *txn, outcome, participants }, at, batch);
    }

    /// Writes a transaction's versions at `s`: staged chunks first, then what came with the decision, which is newer.
    fn write_versions(
        &mut self,
        txn: &TxnId,
        s: Timestamp,
        writes: &[Write],
        read: Values,
        batch: &mut WriteBatch,
    ) {
        let chunks = if let Values::Chunks(chunks) = read { chunks } else { Vec::new() };
        for bytes in chunks {
            let bytes = bytes.expect("chunks precede their commit in the log");
            let chunk = StagedChunk::decode(bytes).expect("a chunk is written whole");
            put_versions(batch, &chunk.writes, s);
        }
        put_versions(batch, writes, s);
        if self.watch.is_listing(s) {
            let mut spans = self.marks.spans_of(txn);
            spans.extend(self.staged.get(txn).into_iter().flat_map(|chunks| chunks.values().cloned()));
            self.watch.wrote_in(&spans, s);
            self.watch.wrote(writes.iter().map(|write| (&write.key, s)));
        }
        self.drop_staged(txn, batch);
        self.show_hidden(txn, s, batch);
        self.last_commit = self.last_commit.max(s);
    }

    fn drop_staged(&mut self, txn: &TxnId, batch: &mut WriteBatch) {
        for chunk in self.staged.remove(txn).unwrap_or_default().into_keys() {
            batch.delete(Family::Staged, local::staged(self.group, txn, chunk));
        }
    }

    fn apply_split(
        &mut self,
        at: Key,
        new_group: GroupId,
        floor: Timestamp,
        locks: Option<bytes::Bytes>,
        batch: &mut WriteBatch,
        out: &mut Emitted,
    ) -> Effect {
        assert!(
            self.descriptor.span.contains(at.as_bytes()),
            "split at {at:?} outside of {:?}",
            self.descriptor.span
        );
        assert!(self.prepared.values().all(|p| p.resolved.is_some()), "split with prepared transactions");
        if self.holds_data {
            // Ingest pending files first: they may hold rows of both halves.
            batch.settle(local::group_span(self.group));
        }
        let end = self.descriptor.span.end.replace(at.clone());
        self.descriptor.generation += 1;
        self.floor = self.floor.max(floor);
        let left = self.descriptor.clone();
        let right = ShardDescriptor { group: new_group, span: Span::new(at, end), ..left.clone() };
        batch.put(Family::State, local::descriptor(self.group), left.encode());
        // The right half's ballots start anew.
        let position = state::Position { epoch: Epoch::default(), ..self.position(Slot::ZERO) };
        state::write_initial(batch, &right, position, self.holds_data);
        self.write_horizon(new_group, batch);
        self.split_abandoned(&right, batch);
        self.split_holds(&right, batch);
        self.split_marks(&right, batch);
        self.split_border(&right, batch);
        out.create.push(CreateReplica {
            descriptor: right.clone(),
            floor: self.floor,
            campaign: false,
            locks,
        });
        Effect::Split { left, right }
    }

    pub(crate) fn write_horizon(&self, group: GroupId, batch: &mut WriteBatch) {
        let horizon = self.gc_horizon.as_nanos().to_be_bytes();
        batch.put(Family::State, local::gc_horizon(group), bytes::Bytes::copy_from_slice(&horizon));
    }

    /// True for entries whose effect needs what earlier entries wrote to the data engine.
    fn needs_barrier(&self, command: &Command) -> bool {
        match command {
            Command::Commit { staged_chunks, .. } | Command::Decide { staged_chunks, .. } => {
                *staged_chunks > 0
            }
            Command::Resolve { txn, .. } => {
                self.prepared.get(txn).is_some_and(|p| p.record.staged_chunks > 0)
            }
            Command::Split { .. }
            | Command::Seal { .. }
            | Command::Absorb { .. }
            | Command::Settle
            | Command::HideFile { .. }
            | Command::Purge(_)
            | Command::Abandon { .. } => true,
            Command::Rewrite(entry) => entry.moves_files(),
            // `Collect` may ingest files. It also retires marks, after which their versions count as committed, so the
            // erasure of aborted versions must be applied first.
            Command::Collect { .. } => {
                !self.abandoned.is_empty() || !self.marks.is_at_rest() || self.marks.iter().next().is_some()
            }
            Command::Stage { .. }
            | Command::Hide(_)
            | Command::PassLocks { .. }
            | Command::Hold(_)
            | Command::OpenMark { .. }
            | Command::Withdraw { .. }
            | Command::Erase { .. }
            | Command::Prepare(_)
            | Command::AbortRecord { .. }
            | Command::Forget { .. }
            | Command::ForgetAll { .. }
            | Command::Rollback { .. }
            | Command::Lead
            | Command::Unseal
            | Command::Outrank { .. }
            | Command::Fill { .. }
            | Command::FillFile { .. } => false,
        }
    }
}
