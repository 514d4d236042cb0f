//! The spans that have a policy each, and whether this node may write them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_keys::{IndexKey, TableId, is_system_key, table_span};
use meridian_placement::Policy;
use meridian_types::{Span, SpanSet};
use tokio::time::Instant;

/// A span with one policy.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) span: Span,
    pub(super) policy: Arc<Policy>,
    /// When this node learned of it.
    pub(super) since: Instant,
    /// It was seen in place, or with rows. Its later moves are the placer's.
    is_admitted: AtomicBool,
    /// A transaction of this node may have locks or writes there.
    is_used: AtomicBool,
    /// Held while it is being placed. A piece shares it with those that it replaces.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

impl Piece {
    /// A piece that replaces `earlier`, if any.
    pub(super) fn new(span: Span, policy: Arc<Policy>, earlier: Option<&Arc<Piece>>) -> Arc<Piece> {
        if let Some(same) = earlier.filter(|earlier| earlier.span == span && earlier.policy == policy) {
            return same.clone();
        }
        let is_free = !policy.has_home() || is_system_key(span.start.as_bytes());
        let turn = earlier.map(|earlier| earlier.turn.clone()).unwrap_or_default();
        let (is_admitted, is_used) = (AtomicBool::new(is_free), AtomicBool::new(false));
        Arc::new(Piece { span, policy, since: Instant::now(), is_admitted, is_used, turn })
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Acquire)
    }

    pub(super) fn admit(&self) {
        self.is_admitted.store(true, Ordering::Release);
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Notes that a transaction uses it, if it is admitted. Returns whether it is.
    pub(super) fn try_use(&self) -> bool {
        let is_admitted = self.is_admitted();
        if is_admitted && !self.is_used() {
            self.is_used.store(true, Ordering::Release);
        }
        is_admitted
    }

    /// Whether it has all keys of its table.
    pub(super) fn is_whole_table(&self) -> bool {
        self.storage().is_some_and(|storage| self.span.end == table_span(TableId::new(storage)).end)
    }

    /// The number under which its table's keys lie.
    pub(super) fn storage(&self) -> Option<u64> {
        IndexKey::parse(self.span.start.as_bytes()).ok().map(|key| key.table.get())
    }
}

/// Invariant: the pieces ascend, and do not overlap.
#[derive(Debug, Default)]
pub(super) struct Pieces(Vec<Arc<Piece>>);

impl Pieces {
    /// Of pieces that overlap, the first stays.
    pub(super) fn new(pieces: impl Iterator<Item = Arc<Piece>>) -> Pieces {
        let (mut taken, mut kept) = (SpanSet::default(), Vec::new());
        for piece in pieces {
            if !taken.overlaps(&piece.span) {
                taken.insert(piece.span.clone());
                kept.push(piece);
            }
        }
        kept.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        Pieces(kept)
    }

    pub(super) fn all(&self) -> &[Arc<Piece>] {
        &self.0
    }

    /// Those that end above a key.
    pub(super) fn above(&self, key: &[u8]) -> &[Arc<Piece>] {
        let is_below = |piece: &Arc<Piece>| piece.span.end.as_ref().is_some_and(|end| end.as_bytes() <= key);
        &self.0[self.0.partition_point(is_below)..]
    }

    pub(super) fn at(&self, key: &[u8]) -> Option<&Arc<Piece>> {
        self.above(key).first().filter(|piece| piece.span.contains(key))
    }

    pub(super) fn within(&self, span: &Span) -> &[Arc<Piece>] {
        let rest = self.above(span.start.as_bytes());
        &rest[..rest.iter().take_while(|piece| piece.span.overlaps(span)).count()]
    }
}

/// All pieces at one moment. No draft overlaps a stored piece.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The version of the catalog that `stored` is from.
    pub(super) version: u64,
    /// The count of changed reservations that `drafts` is from.
    pub(super) epoch: u64,
    pub(super) stored: Arc<Pieces>,
    pub(super) drafts: Pieces,
}

impl Known {
    pub(super) fn at(&self, key: &[u8]) -> Option<&Arc<Piece>> {
        self.stored.at(key).or_else(|| self.drafts.at(key))
    }

    pub(super) fn within<'a>(&'a self, span: &Span) -> impl Iterator<Item = &'a Arc<Piece>> + use<'a> {
        self.stored.within(span).iter().chain(self.drafts.within(span))
    }

    /// The first piece that ends above a key.
    pub(super) fn next(&self, key: &[u8]) -> Option<&Arc<Piece>> {
        let firsts = self.stored.above(key).first().into_iter().chain(self.drafts.above(key).first());
        firsts.min_by(|a, b| a.span.start.cmp(&b.span.start))
    }
}
