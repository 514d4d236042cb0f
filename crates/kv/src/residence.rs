//! The gateway's part of W-1: a row is logged only by replicas that its policy allows (docs/decisions/0131).
//!
//! The gateway knows no policies. It asks a [`Residence`] before a transaction or a fill first uses a span.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use meridian_kv_api::{Geography, KvError};
use meridian_types::{Key, KeyValues, Span};

use crate::commit::Part;
use crate::gateway::{Core, Gateway};
use crate::planted::Planted;
use crate::site::Keys;

/// The wait for new storage to reach its home.
pub type Placing = BoxFuture<'static, Result<(), KvError>>;

/// Knows the spans that have a home, and which of them may be written.
pub trait Residence: Send + Sync {
    /// One of the keys for each span that is not known to be in place.
    fn unplaced(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Vec<Key>;

    /// A key in each such span that overlaps `span`.
    fn unplaced_in(&self, span: &Span) -> Vec<Key>;

    /// Resolves when the spans of these keys are in place, or already have rows.
    fn place(self: Arc<Self>, keys: Vec<Key>) -> Placing;

    /// Whether the key holds values that must stay in some regions.
    fn has_home(&self, key: &Key) -> bool;

    /// Whether the super regions of a shard's keys allow a replica in a region.
    fn tolerates(&self, shard: &Span, region: &str) -> bool;

    /// The most voting members that a placement asks for in a shard; zero if none names a number.
    fn votes_named(&self, shard: &Span) -> usize;
}

impl Gateway {
    /// Makes the first write of each span wait for `residence`. Only the first call counts.
    pub fn set_residence(&self, residence: Weak<dyn Residence>) {
        let _ = self.core.residence.set(residence);
    }
}

impl Core {
    /// `None` in a cluster of one region, where every replica is at home.
    fn residence(&self) -> Option<Arc<dyn Residence>> {
        self.residence.get().filter(|_| self.spans_regions())?.upgrade()
    }

    fn placing_of(&self, find: impl FnOnce(&dyn Residence) -> Vec<Key>) -> Option<Placing> {
        let residence = self.residence().filter(|_| !self.has(Planted::WriteBeforeMove))?;
        let unplaced = find(&*residence);
        (!unplaced.is_empty()).then(|| residence.place(unplaced))
    }

    /// The wait, if any, before an operation of a read-write transaction. Reads wait too, since a move would end their locks.
    pub(crate) fn placing(&self, keys: Keys<'_>) -> Option<Placing> {
        self.placing_of(|residence| match keys {
            Keys::Point(key) => residence.unplaced(&mut std::iter::once(key.as_bytes())),
            Keys::Points(keys) => residence.unplaced(&mut keys.iter().map(Key::as_bytes)),
            Keys::Writes(writes) => residence.unplaced(&mut writes.iter().map(|write| write.key.as_bytes())),
            // A load names its keys later.
            Keys::Span(span) if *span == Span::ALL => Vec::new(),
            Keys::Span(span) => residence.unplaced_in(span),
            Keys::Spans(spans) => spans.iter().flat_map(|span| residence.unplaced_in(span)).collect(),
        })
    }

    /// Precedes a load or a fill.
    pub(crate) async fn await_places(&self, pairs: &[KeyValues]) -> Result<(), KvError> {
        let placing = self.placing_of(|residence| {
            residence.unplaced(&mut pairs.iter().flat_map(|part| part.iter()).map(|(key, _)| key))
        });
        match placing {
            Some(placing) => placing.await,
            None => Ok(()),
        }
    }

    /// Whether the key holds values that must stay in some regions.
    pub(crate) fn has_home(&self, key: &Key) -> bool {
        self.residence().is_some_and(|residence| residence.has_home(key))
    }

    /// See [`Residence::tolerates`].
    pub(crate) fn tolerates(&self, shard: &Span, region: &str) -> bool {
        self.residence().is_none_or(|residence| residence.tolerates(shard, region))
    }

    /// Whether no placement needs all of a shard's `votes`. That is not known without a [`Residence`].
    pub(crate) fn has_unnamed_votes(&self, shard: &Span, votes: usize) -> bool {
        let residence = self.residence.get().and_then(Weak::upgrade);
        residence.is_some_and(|residence| residence.votes_named(shard) < votes)
    }

    /// Names the shards of a commit by their first keys, where their written keys must stay at home. The records of
    /// other shards store these names. A group keeps its first key, and a merge takes its records along with that key.
    pub(crate) fn name_by_borders(&self, parts: &mut [Part]) {
        for part in parts.iter_mut().filter(|part| part.key.as_ref().is_some_and(|key| self.has_home(key))) {
            part.key = Some(part.shard.descriptor.span.start.clone());
        }
    }
}
