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
//! No range deletion can take a member of a family. Its record stays until [`crate::purge`] has erased it.
//!
//! Invariants: versions go by an entry of the log, on all replicas alike (I-6), and only those that no read may see; every
//! record lies within its shard.

use std::collections::BTreeSet;

use meridian_keys::home::{self, Home, Kind};
use meridian_keys::{change_log, local};
use meridian_mvcc::erase_span;
use meridian_storage::{Family, WriteBatch};
use meridian_types::{GroupId, Span, SpanSet, Timestamp};

use crate::command::Command;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::state::State;
use crate::timestamp::FUTURE_MAX;
use crate::{ReadOp, RequestId, ScanParts, ShardDescriptor, ShardError};

/// Meets whatever touches the span.
fn all_of(span: &Span) -> ReadOp {
    ReadOp::Scan { span: span.clone(), reverse: false, limit_rows: 0, limit_bytes: 0 }
}

/// `true` for abandoned entries of the change log: those in its lanes, those in families, and the rows that lie apart in
/// their regions.
pub(crate) fn is_trim(span: &Span) -> bool {
    // A member's span may begin at a key of any other member.
    if let Some(member) = span.member() {
        return change_log::has_heads(member);
    }
    let start = span.start.as_bytes();
    let lies_apart = |key: home::Parsed| {
        Home::of_database(key.database, &key.region).section(Kind::Changes).contains_span(span)
    };
    change_log::contains(start) || home::parse(start).is_some_and(lies_apart)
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
        if span.mixes_members() {
            return cx.reply(id, Err(ShardError::UnsoundChange));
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
        let span = if self.config.has(Planted::AbandonTakesNeighbours) { span.bounds() } else { span };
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
        self.keep_abandoned(at, span, batch);
        self.prepare_purges(batch);
    }

    pub(crate) fn keep_abandoned(&mut self, at: Timestamp, span: Span, batch: &mut WriteBatch) {
        remember(self.group, at, &span, batch);
        self.abandoned.insert((at, span));
    }

    pub(crate) fn forget_abandoned(&mut self, at: Timestamp, span: &Span, batch: &mut WriteBatch) {
        batch.delete(Family::State, local::abandoned(self.group, at, span));
        self.abandoned.remove(&(at, span.clone()));
    }

    /// Removes the versions that the horizon has taken from their last readers.
    pub(crate) fn erase_abandoned(&mut self, batch: &mut WriteBatch) {
        let horizon = self.gc_horizon;
        let is_due = |(at, span): &&(Timestamp, Span)| *at <= horizon && span.member().is_none();
        let due: Vec<_> = self.abandoned.iter().filter(is_due).cloned().collect();
        for (at, span) in due {
            self.erase(&span, batch);
            self.forget_abandoned(at, &span, batch);
        }
        self.prepare_purges(batch);
    }

    /// Files that are kept may have versions of the span. They are settled first: some replicas have put them in place
    /// ahead, and the others would do so later. A member's versions are left to its purge.
    fn erase(&self, span: &Span, batch: &mut WriteBatch) {
        batch.settle(local::group_span(self.group));
        if span.member().is_none() {
            erase_span(batch, span);
        }
    }

    /// The keys of a span that are not abandoned by `at`.
    pub(crate) fn reachable_parts(&self, span: &Span, at: Timestamp) -> ScanParts {
        let (mut gone, mut except) = (SpanSet::default(), Vec::new());
        let abandoned = self.abandoned.iter().take_while(|(since, _)| *since <= at);
        for (_, keys) in abandoned.filter(|(_, keys)| keys.overlaps(span)) {
            match keys.sole_member() {
                Some(_) => except.push(keys.clone()),
                None => gone.insert(keys.clone()),
            }
        }
        let starts = [span.start.clone()].into_iter().chain(gone.iter().filter_map(|gone| gone.end));
        let ends = gone.iter().map(|gone| Some(gone.start)).chain([None]);
        let parts = starts.zip(ends).map(|(start, end)| Span::new(start, end).intersect(span));
        ScanParts { spans: parts.filter(|part| !part.is_empty()).collect(), except }
    }

    /// Takes back the abandonments of `keys` above `cut`, since the schema changes behind them are rewound.
    pub(crate) fn revoke_abandoned(&mut self, keys: &Span, cut: Timestamp, batch: &mut WriteBatch) {
        let revoked: Vec<_> =
            self.abandoned.extract_if(.., |(at, span)| *at > cut && span.overlaps(keys)).collect();
        for (at, span) in revoked {
            batch.delete(Family::State, local::abandoned(self.group, at, &span));
            let before = span.ending_at(Some(keys.start.clone()));
            let behind = keys.end.clone().map(|start| span.starting_at(start));
            for part in [before].into_iter().chain(behind).filter(|part| !part.is_empty()) {
                self.keep_abandoned(at, part, batch);
            }
        }
    }

    /// The abandoned spans that a new horizon would let go. Members that are being purged need none.
    pub(crate) fn released_by(&self, horizon: Timestamp) -> impl Iterator<Item = &Span> {
        let due = self.abandoned.iter().take_while(move |(at, _)| *at <= horizon);
        due.filter(move |(at, span)| span.member().is_none() || *at > self.gc_horizon).map(|(_, span)| span)
    }

    /// What the right shard of a merge has abandoned comes along with its keys.
    pub(crate) fn absorb_abandoned(&mut self, right: BTreeSet<(Timestamp, Span)>, batch: &mut WriteBatch) {
        for (at, span) in right {
            self.keep_abandoned(at, span, batch);
        }
        self.prepare_purges(batch);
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
                self.keep_abandoned(at, here, batch);
            }
        }
    }
}

fn remember(group: GroupId, at: Timestamp, span: &Span, batch: &mut WriteBatch) {
    batch.put(Family::State, local::abandoned(group, at, span), bytes::Bytes::new());
}
