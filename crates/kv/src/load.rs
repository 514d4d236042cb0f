//! Transactions that write more than a gateway keeps in memory (docs/decisions/0037).
//!
//! ```text
//!   write --buffer above HELD_BYTES_MAX--> Hide* at the shards --all applied--> buffer empty, the transaction goes on
//!   commit --> Hide* of what is left --> Commit, or Prepare and Resolve, without writes
//! ```
//! What is hidden locks its keys, and the transaction's own reads see it. The buffer is emptied only when everything is at the
//! shards, so that reads which run meanwhile miss nothing.
//!
//! Rows that are expected to be new pass the buffer by. A shard takes a chunk of them at once where it has nothing between their keys.
//! Otherwise they are looked for first, under locks:
//!
//! ```text
//!   sort --> Hide{into_void} --refused--> Get* --none there--> Hide
//!                                              --one is------> Withdraw of all that went with it
//! ```
//! Many new entries of one index go as [sorted files](files) where their shard has nothing between them.
//!
//! Savepoints cut a buffer into *layers*. What belongs to a savepoint that can still be returned to is hidden by itself:
//!
//! ```text
//!   writes     a b | c | d      hidden as layers 5, 6, 7; returning to the second savepoint withdraws those from 7 on
//!   savepoints     1   2
//! ```
//! Open [sights](sights) cut it too. An undo first withdraws the [unfinished] layers of a cancelled statement.

mod files;
pub(crate) mod reads;
mod sights;
mod unfinished;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_keys::{IndexKey, family, table_span};
use meridian_kv_api::{
    KvError, KvTxn, KvWrite, Loading, Locking, NewRows, RetryReason, Savepoint, WriteSeq, check_sizes,
};
use meridian_shard::{Registration, Request, Response, ShardError, TxnRef, Write};
use meridian_types::{GroupId, Key, KeyValues, Span, SpanSet};

use crate::ahead::Fills;
use crate::call::{Failure, Resend, Tries, unexpected};
use crate::commit::{Part, Sent, cut};
use crate::fill::sorted;
use crate::limits::STAGES_IN_FLIGHT;
use crate::members;
use crate::txn::{Touched, Txn};
use crate::wait_limits::WaitLimits;

/// Where a savepoint lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    /// In the buffer, below the writes with this number.
    Held(Savepoint, WriteSeq),
    /// Below this layer.
    Hidden(u32),
}

/// What a transaction has at the shards.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The number of the next chunk.
    chunk: u32,
    /// The number of the next layer.
    layer: u32,
    /// A hidden key of each shard that has some.
    keys: BTreeMap<GroupId, Key>,
    /// Covers all keys that were ever hidden, by whole storages or members.
    spans: SpanSet,
    pub(crate) fills: Fills,
    savepoints: Vec<Place>,
    /// The open sights that were open when the buffer was sent.
    overtaken: BTreeMap<WriteSeq, sights::Overtaken>,
    /// Discarded writes that were never hidden, each with the hidden places that bring it back.
    withheld: Vec<(Range<u32>, KvWrite)>,
    unfinished: unfinished::Unfinished,
}

/// What is known of the keys that are hidden.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// They may have rows.
    Any,
    /// They must have none, which nobody has looked at yet.
    New,
    /// They belong to rows that are known to be new.
    OfNewRows,
}

/// How hiding has ended.
enum Hidden {
    All,
    /// The keys of these writes are elsewhere. All others are hidden.
    Moved(Vec<Write>),
    /// A key that had to be new is not.
    ReadCheck,
}

impl Hidden {
    /// The end of two chunks together.
    fn and(self, other: Hidden) -> Hidden {
        match (self, other) {
            (Hidden::ReadCheck, _) | (_, Hidden::ReadCheck) => Hidden::ReadCheck,
            (Hidden::All, one) | (one, Hidden::All) => one,
            (Hidden::Moved(mut writes), Hidden::Moved(more)) => {
                writes.extend(more);
                Hidden::Moved(writes)
            }
        }
    }
}

impl Load {
    /// Fails while rows that have passed the buffer by are at the shards in part.
    pub(crate) fn check_whole(&self) -> Result<(), KvError> {
        match self.unfinished.lot {
            Some(_) => Err(KvError::Retry { reason: RetryReason::LocksLost }),
            None => Ok(()),
        }
    }

    pub(crate) fn is_begun(&self) -> bool {
        !self.keys.is_empty()
    }

    /// `true` if a key of the span may be hidden at a shard.
    pub(crate) fn may_have_hidden(&self, span: &Span) -> bool {
        self.spans.overlaps(span)
    }

    /// Notes writes of a layer that are in order, before they are sent.
    fn note_spans(&mut self, layer: u32, mut writes: &[Write]) {
        let storage = |write: &Write| IndexKey::parse(write.key.as_bytes()).ok().map(|key| key.table);
        while let Some(first) = writes.first() {
            let span = match storage(first) {
                Some(table) => table_span(table),
                None => {
                    let last = writes.iter().take_while(|write| storage(write).is_none()).last();
                    Span::new(first.key.clone(), Some(last.unwrap_or(first).key.next()))
                }
            };
            let (own, rest) = writes.split_at(writes.partition_point(|w| span.contains(w.key.as_bytes())));
            match family::of(first.key.as_bytes()) {
                Some(_) => members::spans(own).into_iter().for_each(|member| self.note_span(layer, member)),
                None => self.note_span(layer, span),
            }
            writes = rest;
        }
    }

    /// Names a savepoint that lies at this mark of the buffer.
    pub(crate) fn savepoint(&mut self, (mark, seq): (Savepoint, WriteSeq)) -> Savepoint {
        self.savepoints.push(Place::Held(mark, seq));
        Savepoint(self.savepoints.len() - 1)
    }

    pub(crate) fn release(&mut self, savepoint: Savepoint) {
        self.savepoints.truncate(savepoint.0);
    }

    /// Who takes part in the commit, and who was asked and never answered.
    pub(crate) fn parts(&self, touched: &[Touched]) -> Sent {
        let (known, unanswered) =
            touched.iter().cloned().partition::<Vec<_>, _>(|t| t.registration.is_some());
        let part = |Touched { shard, registration }| {
            let key = self.keys.get(&shard.group()).cloned();
            Part { key, ..Part::new(shard, registration) }
        };
        Sent { parts: known.into_iter().map(part).collect(), unanswered }
    }
}

/// The number of a buffer's layer, if its lowest one is hidden as `first`.
fn layer_at(first: u32, position: usize) -> u32 {
    first + u32::try_from(position).expect("layers are counted by a u32")
}

impl Txn {
    /// Brings all writes that are held to the shards.
    pub(crate) async fn hide_buffer(&self) -> Result<(), KvError> {
        self.live().state.lock().late.stop_assuming();
        self.confirm_guesses().await?;
        self.lock_parents().await?;
        let (mut layers, first, wait_limits) = {
            let mut state = self.open()?;
            let held = state.load.savepoints.iter().filter_map(|place| match place {
                Place::Held(mark, seq) => Some((*mark, *seq)),
                Place::Hidden(_) => None,
            });
            let marks: Vec<(Savepoint, WriteSeq)> = held.collect();
            let mut sights = state.buffer.sights().to_vec();
            sights.retain(|sight| !state.load.overtaken.contains_key(sight));
            let (layers, first) = (state.buffer.layers(&marks, &sights), state.load.layer);
            state.load.unfinished.begin_buffer(layer_at(first, layers.writes.len()));
            for sight in sights {
                state.load.overtake(sight, layer_at(first, layers.above(sight)));
            }
            (layers, first, self.wait_limits(&state))
        };
        let next = layer_at(first, layers.writes.len());
        for (writes, layer) in std::mem::take(&mut layers.writes).into_iter().zip(first..) {
            let writes = writes.into_iter().map(|KvWrite { key, value }| Write { key, value }).collect();
            self.note(self.hide_layer(layer, writes, Keys::Any, &wait_limits).await)?;
        }
        let mut state = self.open()?;
        for place in &mut state.load.savepoints {
            if let Place::Held(_, seq) = *place {
                *place = Place::Hidden(layer_at(first, layers.above(seq)));
            }
        }
        for (above, write) in layers.withheld {
            state.load.withheld.push((layer_at(first, above.start)..layer_at(first, above.end), write));
        }
        state.load.layer = next;
        state.load.unfinished.end_buffer();
        state.buffer.forget_sent();
        Ok(())
    }

    /// See [`KvTxn::begin_load`].
    pub(crate) async fn load_rows(self: Arc<Self>, rows: NewRows) -> Result<Loading, KvError> {
        let parts = || rows.unique.iter().chain(&rows.others);
        if parts().flat_map(KeyValues::iter).any(|(key, value)| check_sizes(key, value).is_err()) {
            return Ok(Box::pin(std::future::ready(Ok(false))));
        }
        self.core().await_places(&rows.unique).await?;
        self.core().await_places(&rows.others).await?;
        self.hide_buffer().await?;
        let (layer, wait_limits, undo_waits) = {
            let mut state = self.open()?;
            state.load.check_whole()?;
            state
                .buffer
                .count_sent(parts().map(KeyValues::len).sum(), parts().map(KeyValues::bytes).sum())?;
            state.bounds.since = self.core().latest();
            let layer = state.load.layer;
            state.load.unfinished.lot = Some(layer);
            state.load.layer += 1;
            (layer, self.wait_limits(&state), state.load.unfinished.delay_undo())
        };
        Ok(Box::pin(async move {
            // The lot may run on another thread, where it outlasts its statement for a moment.
            let _undo_waits = undo_waits;
            let is_written = self.note(self.hide_rows(layer, rows, &wait_limits).await)?;
            if !is_written {
                self.withdraw(layer..layer + 1).await?;
            }
            self.open()?.load.unfinished.end_lot();
            Ok(is_written)
        }))
    }

    /// False where some of the rows are not new.
    async fn hide_rows(&self, layer: u32, rows: NewRows, wait_limits: &WaitLimits) -> Result<bool, KvError> {
        for (pairs, keys) in [(rows.unique, Keys::New), (rows.others, Keys::OfNewRows)] {
            let count: usize = pairs.iter().map(KeyValues::len).sum();
            let pairs = sorted(pairs).await;
            let writes = pairs.shared().map(|(key, value)| Write { key, value: Some(value) }).collect();
            if pairs.len() < count || !self.hide_layer(layer, writes, keys, wait_limits).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Hides writes that are in order. False where some that had to be new are not.
    async fn hide_layer(
        &self,
        layer: u32,
        mut writes: Vec<Write>,
        keys: Keys,
        wait_limits: &WaitLimits,
    ) -> Result<bool, KvError> {
        self.open()?.late.note_hidden(&writes);
        self.open()?.load.note_spans(layer, &writes);
        let (core, id) = (self.core(), self.open_id());
        let mut tries = Tries::with(wait_limits);
        while !writes.is_empty() {
            let touched = self.open()?.touched.clone();
            let parts = core.parts(std::mem::take(&mut writes), &touched, &mut tries).await?;
            if Box::pin(self.split_ahead(&parts)).await {
                writes = parts.into_iter().flat_map(|part| part.writes).collect();
                writes.sort_by(|a, b| a.key.cmp(&b.key));
                continue;
            }
            let parts = parts.into_iter().filter(|part| part.key.is_some());
            let hidden = join_all(parts.map(|part| {
                // Before it is asked: should nobody wait for the answer, it is told of the end.
                core.live.touch(id, part.touched());
                self.hide_part(layer, part, keys, wait_limits)
            }));
            let mut is_met = false;
            for hidden in hidden.await {
                match hidden.map_err(KvError::from)? {
                    Hidden::All => {}
                    Hidden::Moved(moved) => writes.extend(moved),
                    Hidden::ReadCheck => is_met = true,
                }
            }
            if is_met {
                return Ok(false);
            }
            if !writes.is_empty() {
                tries.pause(core, "the shard of a load keeps moving").await?;
                writes.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        Ok(true)
    }

    /// Hides the writes of one shard. The first chunk goes alone where the shard does not know the transaction yet. A chunk whose
    /// keys are elsewhere by then comes back. Nothing of it was hidden, since no shard splits where a load has been.
    async fn hide_part(
        &self,
        layer: u32,
        mut part: Part,
        keys: Keys,
        wait_limits: &WaitLimits,
    ) -> Result<Hidden, Failure> {
        if keys != Keys::Any {
            Box::pin(self.hide_files(layer, &mut part, wait_limits)).await?;
        }
        let Part { shard, mut registration, writes, .. } = part;
        let group = shard.group();
        let hide = |registration, (writes, chunk): (Vec<Write>, u32)| {
            let part = Part::new(shard.clone(), registration);
            async move {
                match self.hide_checked(&part, (layer, chunk), &writes, keys, wait_limits).await {
                    Ok(Some(given)) => {
                        self.note_fill(group, &writes);
                        Ok((Hidden::All, Some(given)))
                    }
                    Ok(None) => Ok((Hidden::ReadCheck, None)),
                    Err(Failure::Moved) => Ok((Hidden::Moved(writes), None)),
                    Err(failure) => Err(failure),
                }
            }
        };
        let chunks = cut(writes);
        let first = self.number_chunks(chunks.len());
        let mut chunks = chunks.into_iter().zip(first..);
        if registration.is_none()
            && let Some(chunk) = chunks.next()
        {
            let (hidden, given) = hide(None, chunk).await?;
            if given.is_none() {
                return Ok(hidden.and(Hidden::Moved(chunks.flat_map(|(writes, _)| writes).collect())));
            }
            registration = given;
        }
        // To the end of all, so that none comes behind what withdraws them.
        let hidden =
            stream::iter(chunks.map(|chunk| hide(registration, chunk))).buffer_unordered(STAGES_IN_FLIGHT);
        hidden.try_fold(Hidden::All, |all, (one, _)| std::future::ready(Ok(all.and(one)))).await
    }

    /// Counts hidden writes towards the next split of their shard.
    fn note_fill(&self, group: GroupId, writes: &[Write]) {
        self.live().state.lock().load.fills.note(group, writes);
    }

    /// Hides one chunk; `None` where a key that had to be new is not.
    async fn hide_checked(
        &self,
        part: &Part,
        place: (u32, u32),
        writes: &[Write],
        keys: Keys,
        wait_limits: &WaitLimits,
    ) -> Result<Option<Registration>, Failure> {
        let hide = |into_void| self.hide_chunk(part, place, (writes, into_void), wait_limits);
        match hide(keys == Keys::New).await {
            Err(Failure::Refused(ShardError::WouldBlock)) => {}
            hidden => return hidden.map(Some),
        }
        let keys = writes.iter().map(|write| write.key.clone()).collect();
        let found = self.multi_get(keys, Locking::EXCLUSIVE).await.map_err(Failure::GaveUp)?;
        if found.iter().any(Option::is_some) { Ok(None) } else { hide(false).await.map(Some) }
    }

    async fn hide_chunk(
        &self,
        part: &Part,
        (layer, chunk): (u32, u32),
        (writes, into_void): (&[Write], bool),
        wait_limits: &WaitLimits,
    ) -> Result<Registration, Failure> {
        let txn = part.txn(self.open_id());
        let request = Request::Hide { txn, chunk, layer, writes: writes.to_vec(), into_void };
        match self.deliver(part, &writes[0].key, request, wait_limits).await? {
            Response::Staged { registration } => Ok(registration),
            other => Err(Failure::GaveUp(unexpected("Hide", &other))),
        }
    }

    /// Takes numbers for so many chunks. Returns the first.
    fn number_chunks(&self, count: usize) -> u32 {
        let mut state = self.live().state.lock();
        let first = state.load.chunk;
        state.load.chunk += u32::try_from(count).expect("a buffer has few chunks");
        first
    }

    /// Undoes what was written after a savepoint.
    pub(crate) async fn return_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.withdraw_unfinished().await?;
        let layers = {
            let mut state = self.open()?;
            let place = *state.load.savepoints.get(savepoint.0).expect("the savepoint was not released");
            state.load.savepoints.truncate(savepoint.0 + 1);
            let from = match place {
                Place::Held(mark, _) => {
                    state.buffer.rollback_to(mark);
                    return Ok(());
                }
                Place::Hidden(from) => from,
            };
            state.buffer.forget_sent();
            let revived = state.load.withheld.iter().filter(|(places, _)| places.contains(&from));
            let revived = revived.map(|(_, write)| write.clone()).collect();
            state.buffer.write(revived)?;
            from..state.load.layer
        };
        self.withdraw(layers).await?;
        // Nothing above the savepoint is hidden any more, so the next return to it needs no message.
        let mut state = self.open()?;
        let place = Place::Held(state.buffer.savepoint(), state.buffer.next_seq());
        state.load.savepoints[savepoint.0] = place;
        Ok(())
    }

    async fn withdraw(&self, layers: Range<u32>) -> Result<(), KvError> {
        let (touched, wait_limits) = {
            let state = self.open()?;
            let touched = state.touched.iter().filter(|t| state.load.keys.contains_key(&t.shard.group()));
            (touched.cloned().collect::<Vec<_>>(), self.wait_limits(&state))
        };
        let withdrawn = touched.iter().map(|Touched { shard, registration }| async {
            let txn = TxnRef { id: self.open_id(), registration: *registration };
            let make = || Request::Withdraw { txn, layers: layers.clone() };
            match self.core().ask(shard, &mut Tries::with(&wait_limits), Resend::Always, &make).await {
                Ok(_) => Ok(()),
                Err(failure) => Err(KvError::from(failure)),
            }
        });
        self.note(join_all(withdrawn).await.into_iter().collect())
    }
}
