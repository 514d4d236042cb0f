//! Sights of a transaction whose writes have left its buffer (docs/decisions/0199).
//!
//! The buffer is cut into layers at each open sight. Such a sight is *overtaken*: its locking reads name the first layer
//! above it, and the leaders hide the transaction's versions from that layer on.

use std::ops::Range;

use meridian_kv_api::{KvError, Sight, WriteSeq};
use meridian_types::{Gate, Key, Span, SpanSet};

use super::{Load, Place};
use crate::site::Keys;
use crate::txn::{Txn, TxnState};

/// A sight whose writes are all at the shards.
#[derive(Debug)]
pub(super) struct Overtaken {
    /// The first layer that it does not show.
    layer: u32,
    /// Cover the hidden keys of the lower layers, and those of the others.
    earlier: SpanSet,
    later: SpanSet,
}

fn overlaps(spans: &SpanSet, keys: Keys<'_>) -> bool {
    let has_key = |key: &Key| spans.contains(key);
    match keys {
        Keys::Point(key) => has_key(key),
        Keys::Points(keys) => keys.iter().any(has_key),
        Keys::Span(span) => spans.overlaps(span),
        Keys::Spans(others) => others.iter().any(|span| spans.overlaps(span)),
        Keys::Writes(writes) => writes.iter().any(|write| has_key(&write.key)),
    }
}

impl Load {
    /// Notes the first layer above a sight, before any layer of the buffer is sent.
    pub(super) fn overtake(&mut self, sight: WriteSeq, layer: u32) {
        self.overtaken
            .insert(sight, Overtaken { layer, earlier: self.spans.clone(), later: SpanSet::default() });
    }

    pub(crate) fn close_sight(&mut self, sight: WriteSeq) {
        self.overtaken.remove(&sight);
    }

    /// Forgets the cuts of a buffer whose lowest layer was `first`, and which keeps its writes. Its sights lie
    /// above that layer, and those of earlier buffers below it.
    pub(super) fn forget_overtaken_above(&mut self, first: u32) {
        self.overtaken.retain(|_, sight| sight.layer <= first);
    }

    /// Notes a span in which a layer hides keys.
    pub(super) fn note_span(&mut self, layer: u32, span: Span) {
        for sight in self.overtaken.values_mut() {
            let spans = if layer < sight.layer { &mut sight.earlier } else { &mut sight.later };
            spans.insert(span.clone());
        }
        self.spans.insert(span);
    }

    fn overtaken(&self, sight: Sight) -> Option<&Overtaken> {
        match sight {
            Sight::Before(end) => self.overtaken.get(&end),
            Sight::Latest => None,
        }
    }

    /// The first layer that the sight does not show. While the buffer is being sent, it still has all writes of the
    /// layers on their way, so those are not shown either.
    fn bound(&self, sight: Sight) -> u32 {
        self.overtaken(sight).map_or(self.layer, |sight| sight.layer.min(self.layer))
    }

    /// The sight's [bound](Self::bound), if it may show a hidden write of these keys.
    pub(crate) fn shown_below(&self, keys: Keys<'_>, sight: Sight) -> Option<u32> {
        let spans = self.overtaken(sight).map_or(&self.spans, |sight| &sight.earlier);
        (self.is_begun() && overlaps(spans, keys)).then(|| self.bound(sight))
    }
}

impl TxnState {
    /// The layers that the running statement has hidden, if the buffer was sent since it began.
    fn statement_layers(&self) -> Option<Range<u32>> {
        Some(self.load.overtaken.get(&self.buffer.statement()?)?.layer..self.load.layer)
    }

    /// `false` if the running statement has certainly written nothing.
    pub(crate) fn has_statement_writes(&self) -> bool {
        self.statement_layers().is_some() || self.buffer.has_statement_writes()
    }
}

impl Txn {
    /// The first layer that a leader must hide from a locking read.
    pub(crate) fn layer_bound(&self, sight: Sight) -> Option<u32> {
        (sight != Sight::Latest).then(|| self.live().state.lock().load.bound(sight))
    }

    /// Refuses a locking read whose bound matters, if a leader may ignore it.
    pub(crate) fn check_sight(&self, keys: Keys<'_>, sight: Sight) -> Result<(), KvError> {
        if sight == Sight::Latest || self.core().is_open(Gate::Replication6) {
            return Ok(());
        }
        match self.live().state.lock().load.overtaken(sight) {
            Some(sight) if overlaps(&sight.later, keys) => Err(KvError::SightOvertaken),
            _ => Ok(()),
        }
    }

    /// Runs a locking scan that the buffer will be laid over. It runs again if writes that its sight shows have left the
    /// buffer meanwhile.
    pub(crate) async fn scan_stored<T, F>(
        &self,
        keys: Keys<'_>,
        sight: Sight,
        scan: impl Fn() -> F,
    ) -> Result<T, KvError>
    where
        F: Future<Output = Result<T, KvError>>,
    {
        loop {
            let bound = self.layer_bound(sight);
            let found = self.note(scan().await)?;
            self.check_sight(keys, sight)?;
            if self.layer_bound(sight) == bound {
                return Ok(found);
            }
        }
    }

    /// See [`KvTxn::undo_statement`](meridian_kv_api::KvTxn::undo_statement).
    pub(crate) async fn return_to_statement(&self) -> Result<(), KvError> {
        self.withdraw_unfinished().await?;
        let layers = {
            let mut state = self.open()?;
            if state.has_statement_writes() {
                state.view.note_undo();
            }
            let last = state.buffer.undo_statement();
            for place in &mut state.load.savepoints {
                if let Place::Held(mark, _) = place {
                    *mark = last.min(*mark);
                }
            }
            state.statement_layers()
        };
        match layers {
            Some(layers) => self.withdraw(layers).await,
            None => Ok(()),
        }
    }
}
