//! A leader's part in following another site: it ingests versions, and rewinds them (docs/decisions/0082).
//!
//! Both change the past, as a fill does, and take no locks: no transaction writes shared keys meanwhile. The answer
//! names a timestamp above which every closed timestamp covers the entry. A reader passes a greater one as `safe`
//! ([`crate::ReadMode::Past`]), and so sees the change at any replica.
//!
//! Invariants: nothing is proposed after the end of the request's lease. For `last_commit`, the floor and the recent
//! keys, an ingested version counts as a commit; a rewind lowers none of them.

mod entry;

pub(crate) use entry::Entry;
use meridian_keys::{Scope, scope_of, shared_parts, system_span};
use meridian_mvcc::{Interval, Stored};
use meridian_storage::{Reader, StorageError};
use meridian_tuning::tunable;
use meridian_types::{Key, Slot, Span, Timestamp};

use crate::command::Command;
use crate::fetch::Wanted;
use crate::leader::InFlight;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::timestamp::FUTURE_MAX;
use crate::{AbortReason, Now, ReadOp, Request, RequestId, Response, Rewrite, ScanParts, ShardError};

tunable! {
    /// The limits of one page of a rewind, which is read under the replica's lock.
    const REWIND_ROWS: usize = 4_096, small = 8;
}
const REWIND_BYTES: usize = 128 << 10;

/// The read of the versions that one entry of a rewind erases.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RewindPage {
    span: Span,
    cut: Timestamp,
    upto: Timestamp,
    keys: Option<Vec<Key>>,
    parts: Option<Vec<Span>>,
    marks: Option<std::sync::Arc<meridian_mvcc::Marks>>,
    max_rows: usize,
}

impl RewindPage {
    pub(crate) fn read(&self, reader: &dyn Reader) -> Result<Stored, StorageError> {
        let interval = Interval {
            span: &self.span,
            after: Some(self.cut),
            until: self.upto,
            first_until: Timestamp::MAX,
            keys: self.keys.as_deref(),
            parts: self.parts.as_deref(),
            marks: self.marks.as_deref(),
            max_bytes: REWIND_BYTES,
            max_rows: self.max_rows,
        };
        meridian_mvcc::stored_during(reader, &interval)
    }
}

/// Why a rewrite has no entry.
enum NoEntry {
    Refused(ShardError),
    /// The page of this rewind is not in memory.
    Missed(Rewrite, Box<RewindPage>),
}

impl From<ShardError> for NoEntry {
    fn from(error: ShardError) -> Self {
        NoEntry::Refused(error)
    }
}

impl Replica {
    pub(crate) fn rewrite(
        &mut self,
        id: RequestId,
        keys: Span,
        lease_end: Timestamp,
        how: Rewrite,
        cx: &mut Step<'_>,
    ) {
        if cx.now.latest() > lease_end && !self.config.has(Planted::IngestAfterRewind) {
            return cx.abort(id, AbortReason::NoTimestamp);
        }
        if let Rewrite::Abandon { at, unread } = how {
            return self.abandon(id, at, keys, unread, cx);
        }
        match self.entry_for(id, &keys, how, cx) {
            Err(NoEntry::Refused(error)) => cx.reply(id, Err(error)),
            Err(NoEntry::Missed(how, page)) => {
                self.await_fetch(
                    id,
                    Request::Rewrite { keys, lease_end, how },
                    Wanted::Rewind(page).into(),
                    cx,
                );
            }
            Ok(Entry::Erase { versions, rest }) if versions.is_empty() => {
                cx.reply(id, Ok(Response::Rewritten { closed: self.leader_mut().floor, rest }));
            }
            Ok(entry) => {
                // A rewind and a census must see an ingest from now on.
                let flight = entry
                    .newest()
                    .map(|newest| InFlight::new(newest, Vec::new(), shared_parts(&keys).collect()));
                let slot = self.propose(Command::Rewrite(entry), flight.unwrap_or_default(), cx);
                self.leader_mut().fills.insert(slot, id);
            }
        }
    }

    fn entry_for(
        &mut self,
        id: RequestId,
        keys: &Span,
        how: Rewrite,
        cx: &Step<'_>,
    ) -> Result<Entry, NoEntry> {
        let is_outside = |key: &Key| !keys.contains(key.as_bytes());
        if keys.is_empty()
            || !self.has_all(keys)
            || matches!(&how, Rewrite::Ingest(versions) if versions.iter().any(|v| is_outside(&v.key)))
        {
            return Err(ShardError::WrongShard { descriptor: self.state.descriptor.clone() }.into());
        }
        if !self.can_propose() || self.leader_mut().is_draining() {
            return Err(ShardError::Overloaded.into());
        }
        match how {
            Rewrite::Ingest(versions) => {
                let newest = versions.iter().map(|version| version.at).max().unwrap_or_default();
                let newest = self.admit_ingest(newest, cx.now)?;
                self.leader_mut().recent.ingested(&versions);
                Ok(Entry::Ingest { newest, versions })
            }
            Rewrite::IngestFile { newest, file } => {
                let newest = self.admit_ingest(newest, cx.now)?;
                self.leader_mut().recent.wrote_in(std::slice::from_ref(keys), &[], newest);
                Ok(Entry::IngestFile { newest, keys: keys.clone(), file })
            }
            Rewrite::Rewind { cut, upto, is_full } => {
                self.admit_erasure(keys, Some(cut), cx.now)?;
                let known = if is_full { None } else { self.keys_written_after(keys, cut) };
                let parts = if is_full { None } else { self.leader_mut().recent.changed_parts(keys, cut) };
                let marks = (!self.config.has(Planted::RewindIgnoresShown)).then(|| self.state.marks.all());
                // A page that misses again after its fetch may be too large for the cache.
                let max_rows = (REWIND_ROWS.get() >> (2 * cx.fetches_of(id).saturating_sub(1))).max(1);
                let page = RewindPage { span: keys.clone(), cut, upto, keys: known, parts, marks, max_rows };
                match page.read(cx.reader) {
                    Ok(Stored { versions, rest }) => {
                        Ok(Entry::Erase { versions, rest: rest.inspect(|_| REWIND_ROWS.note_crossing()) })
                    }
                    Err(_) => Err(NoEntry::Missed(Rewrite::Rewind { cut, upto, is_full }, Box::new(page))),
                }
            }
            Rewrite::Reset { cut } => {
                self.admit_erasure(keys, Some(cut), cx.now)?;
                let cut = if self.config.has(Planted::AbandonOutlivesRewind) { Timestamp::MAX } else { cut };
                Ok(Entry::Reset { keys: keys.clone(), cut, erased: Vec::new() })
            }
            Rewrite::Abandon { .. } => unreachable!("the caller deals with it"),
            Rewrite::Clear => {
                self.admit_erasure(keys, None, cx.now)?;
                Ok(Entry::Reset {
                    keys: keys.clone(),
                    cut: Timestamp::ZERO,
                    erased: shared_parts(keys).collect(),
                })
            }
        }
    }

    /// The spans to which reads of versions at `at` can confine their scans, by position in `ops`.
    pub(crate) fn parts_to_scan(&self, ops: &[ReadOp], at: Timestamp) -> Vec<(usize, ScanParts)> {
        let parts = |op: &ReadOp| match op {
            ReadOp::Versions { span, after: Some(after), .. } => {
                let spans = self.leader.as_ref()?.recent.changed_parts(span, *after)?;
                Some(ScanParts { spans, except: Vec::new() })
            }
            // Nothing would tell the standby to remove a table that was dropped before the pairing.
            ReadOp::Versions { span, after: None, .. } => Some(self.state.reachable_parts(span, at)),
            _ => None,
        };
        ops.iter().enumerate().filter_map(|(position, op)| Some((position, parts(op)?))).collect()
    }

    /// Raises the floor for an ingest, and returns the timestamp with which it counts as a commit.
    fn admit_ingest(&mut self, newest: Timestamp, now: Now) -> Result<Timestamp, ShardError> {
        if newest > now.latest() + FUTURE_MAX {
            return Err(ShardError::InFuture { at: newest });
        }
        // Followers that a first copy left behind would need a snapshot once the log is truncated.
        if self.paxos.lagging_bytes(now) > crate::replica::LOG_BYTES_MAX / 2 || !self.raise_floor(newest, now)
        {
            return Err(ShardError::Overloaded);
        }
        Ok(if self.config.has(Planted::IngestLeavesLastCommit) { Timestamp::ZERO } else { newest })
    }

    /// Ensures that the data engine has all commits of the past, and still has the rows as of `cut`.
    fn admit_erasure(&mut self, keys: &Span, cut: Option<Timestamp>, now: Now) -> Result<(), ShardError> {
        // A horizon in flight counts: it precedes the entry in the log, and a replica may vacuum between the two (I-11).
        let horizon = self.state.gc_horizon.max(self.leader_mut().horizon);
        if let Some(at) = cut.filter(|cut| *cut < horizon) {
            return Err(ShardError::BelowHorizon { at, horizon });
        }
        // Without the floor, a late commit could be backdated into the view lease that has just ended.
        if !self.raise_floor(now.latest(), now) || self.is_being_written(keys) {
            return Err(ShardError::Overloaded);
        }
        Ok(())
    }

    /// True if a prepared transaction or an entry in flight writes shared keys of the span.
    fn is_being_written(&self, span: &Span) -> bool {
        shared_parts(span).any(|span| {
            self.is_blocked(
                &[ReadOp::Changed { span, since: Timestamp::ZERO }],
                Timestamp::MAX,
                Timestamp::MAX,
            )
        })
    }

    pub(crate) fn on_rewritten(&mut self, slot: Slot, rest: Option<Key>, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        // The floor also covers the timestamps that earlier leaders have closed.
        if let Some(id) = leader.fills.remove(&slot) {
            cx.reply(id, Ok(Response::Rewritten { closed: leader.floor, rest }));
        }
        self.wake_behind_holds(cx);
    }

    /// True if this replica leads, and no shared key has or will get a commit in `(after, until]`. It does not rouse a
    /// replica at rest.
    pub fn promise_unchanged(&mut self, after: Timestamp, until: Timestamp, now: Now) -> bool {
        let is_serving = self.leader.as_ref().is_some_and(|leader| leader.serving);
        if !is_serving || until > now.latest() + FUTURE_MAX || !self.raise_floor(until, now) {
            return false;
        }
        let span = &self.state.descriptor.span;
        // The system shard commits site keys all the time.
        let are_of_site = |keys: Vec<Key>| keys.iter().all(|key| scope_of(key.as_bytes()) == Scope::Site);
        let is_unwritten = self.state.last_commit <= after
            || (span.overlaps(&system_span())
                && self.keys_written_after(span, after).is_some_and(are_of_site));
        is_unwritten && !self.is_being_written(span)
    }
}
