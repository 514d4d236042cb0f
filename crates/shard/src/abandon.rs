//! Keys that nobody reaches any more: of a dropped table or index, of storage that was replaced, of an index that never came
//! to be. However many rows there are, one log entry per shard removes them (docs/decisions/0030).
//!
//! ```text
//!   the schema without them is in force
//!   ----T--------Abandon{at}---------------------------------Collect{horizon >= at}------> log
//!                 unread: their versions go here              else they go here
//!       <-- reads below T may want them ------------------->| refused
//! ```
//! The caller promises that no schema version at or after `at` reaches these keys. So who reads them reads below `at`, and
//! commits below `at`. The leader sees to the rest: it raises its floor to `at`, and refuses while a transaction that is
//! prepared or in flight may still write there at or below it.
//!
//! What nobody ever read goes at once. The record is kept all the same: what a late message of a backfill still writes there goes
//! when the horizon passes. By then no backfill is on its way any more: versions are kept for longer than its lease lasts.
//!
//! Invariants: versions go by an entry of the log, on all replicas alike (I-6), and only those that no read may see; every
//! record lies within its shard.

use std::collections::BTreeSet;

use meridian_keys::local;
use meridian_mvcc::erase_span;
use meridian_storage::{Family, WriteBatch};
use meridian_types::{GroupId, Span, SpanSet, Timestamp};

use crate::command::Command;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::state::State;
use crate::timestamp::FUTURE_MAX;
use crate::{ReadOp, RequestId, ShardDescriptor, ShardError};

/// Meets whatever touches the span.
fn all_of(span: &Span) -> ReadOp {
    ReadOp::Scan { span: span.clone(), reverse: false, limit_rows: 0, limit_bytes: 0 }
}

impl Replica {
    pub(crate) fn abandon(
        &mut self,
        id: RequestId,
        at: Timestamp,
        span: Span,
        unread: bool,
        cx: &mut Step<'_>,
    ) {
        if !self.has_all(&span) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        if cx.now.tt.is_none_or(|tt| at > tt.latest() + FUTURE_MAX) {
            return cx.reply(id, Err(ShardError::InFuture { at }));
        }
        if !self.can_propose() || self.leader_mut().is_draining() || !self.raise_floor(at, cx.now) {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        if self.is_blocked(&[all_of(&span)], at, at) {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let unread = unread || self.config.has(Planted::EraseReadable);
        let slot = self.propose_plain(Command::Abandon { at, span, unread }, cx);
        self.leader_mut().fills.insert(slot, id);
    }
}

impl State {
    pub(crate) fn apply_abandon(&mut self, at: Timestamp, span: Span, unread: bool, batch: &mut WriteBatch) {
        assert!(self.descriptor.span.contains_span(&span), "{span:?} is abandoned in another shard");
        assert!(
            !self.prepared_blocks(&all_of(&span), at),
            "{span:?} is abandoned at {at}, and may be written below"
        );
        if unread {
            self.erase(&span, batch);
        }
        remember(self.group, at, &span, batch);
        self.abandoned.insert((at, span));
    }

    /// Removes the versions that the horizon has taken from their last readers.
    pub(crate) fn erase_abandoned(&mut self, batch: &mut WriteBatch) {
        while let Some((at, span)) = self.abandoned.pop_first() {
            if at > self.gc_horizon {
                self.abandoned.insert((at, span));
                return;
            }
            self.erase(&span, batch);
            batch.delete(Family::State, local::abandoned(self.group, at, &span));
        }
    }

    /// Files that are kept may have versions of the span. They are settled first: some replicas have put them in place
    /// ahead, and the others would do so later.
    fn erase(&self, span: &Span, batch: &mut WriteBatch) {
        batch.settle(local::group_span(self.group));
        erase_span(batch, span);
    }

    /// The parts of a span that are not abandoned by `at`, in order.
    pub(crate) fn reachable_parts(&self, span: &Span, at: Timestamp) -> Vec<Span> {
        let mut gone = SpanSet::default();
        self.abandoned
            .iter()
            .filter(|(since, _)| *since <= at)
            .for_each(|(_, span)| gone.insert(span.clone()));
        let starts = [span.start.clone()].into_iter().chain(gone.iter().filter_map(|gone| gone.end));
        let ends = gone.iter().map(|gone| Some(gone.start)).chain([None]);
        starts
            .zip(ends)
            .map(|(start, end)| Span::new(start, end).intersect(span))
            .filter(|part| !part.is_empty())
            .collect()
    }

    /// Takes back the abandonments of `keys` above `cut`, since the schema changes behind them are rewound.
    pub(crate) fn revoke_abandoned(&mut self, keys: &Span, cut: Timestamp, batch: &mut WriteBatch) {
        let revoked: Vec<_> =
            self.abandoned.extract_if(.., |(at, span)| *at > cut && span.overlaps(keys)).collect();
        for (at, span) in revoked {
            batch.delete(Family::State, local::abandoned(self.group, at, &span));
            let before = Span::new(span.start, Some(keys.start.clone()));
            let behind = keys.end.clone().map(|start| Span::new(start, span.end));
            for part in [before].into_iter().chain(behind).filter(|part| !part.is_empty()) {
                remember(self.group, at, &part, batch);
                self.abandoned.insert((at, part));
            }
        }
    }

    /// True when a horizon would let abandoned versions go.
    pub(crate) fn has_abandoned(&self, horizon: Timestamp) -> bool {
        self.abandoned.first().is_some_and(|(at, _)| *at <= horizon)
    }

    /// What the right shard of a merge has abandoned comes along with its keys.
    pub(crate) fn absorb_abandoned(&mut self, right: BTreeSet<(Timestamp, Span)>, batch: &mut WriteBatch) {
        for (at, span) in right {
            remember(self.group, at, &span, batch);
            self.abandoned.insert((at, span));
        }
    }

    /// What is abandoned goes to where its keys go in a split. `self` is the left half already.
    pub(crate) fn split_abandoned(&mut self, right: &ShardDescriptor, batch: &mut WriteBatch) {
        for (at, span) in std::mem::take(&mut self.abandoned) {
            batch.delete(Family::State, local::abandoned(self.group, at, &span));
            let (here, there) = (span.intersect(&self.descriptor.span), span.intersect(&right.span));
            if !there.is_empty() {
                remember(right.group, at, &there, batch);
            }
            if !here.is_empty() {
                remember(self.group, at, &here, batch);
                self.abandoned.insert((at, here));
            }
        }
    }
}

fn remember(group: GroupId, at: Timestamp, span: &Span, batch: &mut WriteBatch) {
    batch.put(Family::State, local::abandoned(group, at, span), bytes::Bytes::new());
}
