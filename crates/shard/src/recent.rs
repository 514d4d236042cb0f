//! The keys recently written at this leader. They speed up read validation (docs/decisions/0041) and change streams
//! (docs/decisions/0052).
//!
//! ```text
//!   Commit(writes, reads at r) --> lock the writes --> check: no read key written above r --> assign s (same step)
//! ```
//! If the check passes, the read keys have no version in (r, s], and all later versions are above s. The reads
//! therefore need no locks.
//!
//! Invariant: for every commit above `since` that is proposed or applied here, each written key is listed with its
//! greatest timestamp. Transactions that are only prepared are not listed.
//!
//! Older commits, back to `spans_since`, are known by spans around their keys. A standby then scans only those after a
//! large transaction, and not the whole shard (docs/decisions/0082).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, KeyVersion, Span, Timestamp};

use crate::planted::Planted;
use crate::replica::Replica;
use crate::{ReadOp, ReadSet, Write};

tunable! {
    /// Most keys tracked. Beyond that, the older half is dropped.
    const KEYS_MAX: usize = 16_384, small = 4;
    const RESTING_KEYS_MAX: usize = 256, small = 1;
    /// Most bytes of the tracked keys.
    const KEY_BYTES_MAX: usize = 2 << 20, small = 64;

    /// Most spans tracked, and the number of neighbouring keys that make one.
    const SPANS_MAX: usize = 512, small = 2;
    const KEYS_PER_SPAN: usize = 256, small = 2;

    /// Most keys examined for one commit: about a millisecond of work.
    const LOOKED_AT_MAX: usize = 4_096, small = 1;
}

shortcut! {
    /// Validates a read set from memory, and not under locks.
    const PROOF_FROM_MEMORY;
    /// Reads changes only at the keys that were written.
    const CHANGES_BY_KEY;
}

/// The result of validating a read set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Proof {
    Holds,
    Changed,
    /// The reads must be locked and compared with the stored versions.
    Unknown,
}

#[derive(Clone, Debug)]
pub(crate) struct Recent {
    /// The keys are copies, because a key of a request keeps all its values alive.
    by_key: BTreeMap<Key, Timestamp>,
    key_bytes: usize,
    since: Timestamp,
    /// Each with its greatest timestamp, in the order in which they were made.
    spans: VecDeque<(Span, Timestamp)>,
    spans_since: Timestamp,
}

/// The least span around some ascending keys, with their greatest timestamp.
fn summary(keys: &[(&Key, &Timestamp)]) -> (Span, Timestamp) {
    let span = Span::new(Key::copy_from(keys[0].0.as_bytes()), Some(keys[keys.len() - 1].0.next()));
    (span, keys.iter().map(|(_, newest)| **newest).max().unwrap_or_default())
}

impl Recent {
    /// An empty history that covers the commits above `since`.
    pub(crate) fn new(since: Timestamp) -> Self {
        Recent { by_key: BTreeMap::new(), key_bytes: 0, since, spans: VecDeque::new(), spans_since: since }
    }

    /// Records writes that commit at `at`.
    pub(crate) fn wrote(&mut self, writes: &[Write], at: Timestamp) {
        self.record(writes.iter().map(|write| (&write.key, at)));
    }

    /// Records versions of another site.
    pub(crate) fn ingested(&mut self, versions: &[KeyVersion]) {
        let since = self.spans_since;
        self.record(versions.iter().filter(|v| v.at > since).map(|v| (&v.key, v.at)));
    }

    pub(crate) fn record<'k>(&mut self, written: impl Iterator<Item = (&'k Key, Timestamp)>) {
        for (key, at) in written {
            let newest = self.by_key.entry(Key::copy_from(key.as_bytes())).or_insert_with(|| {
                self.key_bytes += key.as_bytes().len();
                at
            });
            *newest = at.max(*newest);
        }
        while KEYS_MAX.is_exceeded_by(self.by_key.len()) || KEY_BYTES_MAX.is_exceeded_by(self.key_bytes) {
            self.forget_half();
        }
    }

    /// Drops the history up to `at`. Older snapshots can no longer be validated from it.
    pub(crate) fn lose(&mut self, at: Timestamp) {
        self.spans_since = self.spans_since.max(at);
        self.summarize(at);
    }

    /// Records a commit at `at` of `writes`, and of unknown keys in `spans`.
    pub(crate) fn wrote_in(&mut self, spans: &[Span], writes: &[Write], at: Timestamp) {
        // The bounds are copied, because each may keep a large message alive.
        let copy = |key: &Key| Key::copy_from(key.as_bytes());
        for span in spans
            .iter()
            .cloned()
            .chain(writes.chunks(KEYS_PER_SPAN.piece_of(writes.len())).map(crate::marks::span_of))
        {
            self.spans.push_back((span.between(copy(&span.start), span.end.as_ref().map(copy)), at));
        }
        self.summarize(at);
    }

    /// Replaces the keys up to `at` by spans.
    fn summarize(&mut self, at: Timestamp) {
        let old: Vec<_> = self.by_key.iter().filter(|(_, newest)| **newest <= at).collect();
        self.spans.extend(old.chunks(KEYS_PER_SPAN.piece_of(old.len())).map(summary));
        for (_, newest) in self.spans.drain(..self.spans.len() - SPANS_MAX.cap(self.spans.len())) {
            self.spans_since = self.spans_since.max(newest);
        }
        self.since = self.since.max(at);
        self.by_key.retain(|_, newest| *newest > at);
        self.key_bytes = self.by_key.keys().map(|key| key.as_bytes().len()).sum();
    }

    /// Frees most of the memory, for a shard that rests. A node has thousands of those.
    pub(crate) fn shrink(&mut self) {
        while RESTING_KEYS_MAX.is_exceeded_by(self.by_key.len()) {
            self.forget_half();
        }
    }

    fn forget_half(&mut self) {
        let mut times: Vec<Timestamp> = self.by_key.values().copied().collect();
        let middle = times.len() / 2;
        let (_, middle, _) = times.select_nth_unstable(middle);
        let middle = *middle;
        self.summarize(middle);
    }

    fn compare(&self, reads: &ReadSet) -> Proof {
        if reads.since < self.since {
            return Proof::Unknown;
        }
        let mut looked_at = 0;
        for span in reads.spans.iter().filter(|span| !span.is_empty()) {
            for (key, newest) in self.keys_between(span) {
                if *newest > reads.since && span.contains(key.as_bytes()) {
                    return Proof::Changed;
                }
                if LOOKED_AT_MAX.is_reached_by(looked_at) {
                    return Proof::Unknown;
                }
                looked_at += 1;
            }
        }
        Proof::Holds
    }

    /// Whether a span has no version above `since`; `None` where that is not known, or would take more than `steps`.
    pub(crate) fn is_unwritten(&self, span: &Span, since: Timestamp, steps: &mut usize) -> Option<bool> {
        if since < self.spans_since || span.is_empty() {
            return None;
        }
        if since < self.since {
            *steps = steps.checked_sub(self.spans.len())?;
            if self.spans.iter().any(|(part, newest)| *newest > since && part.overlaps(span)) {
                return None;
            }
        }
        for (key, newest) in self.keys_between(span) {
            *steps = steps.checked_sub(1)?;
            if *newest > since && span.contains(key.as_bytes()) {
                return Some(false);
            }
        }
        Some(true)
    }

    /// The keys between the bounds of a span. Those of other members take a step too, so the callers count them.
    fn keys_between(&self, span: &Span) -> impl Iterator<Item = (&Key, &Timestamp)> {
        let end = span.end.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_key.range::<Key, _>((Bound::Included(&span.start), end))
    }

    /// Ascending parts of a span that hold all its versions above `since`, if they are known and the keys are not.
    pub(crate) fn changed_parts(&self, span: &Span, since: Timestamp) -> Option<Vec<Span>> {
        if !(self.spans_since..self.since).contains(&since) || span.is_empty() {
            return None;
        }
        let keys: Vec<_> = span.entries(&self.by_key).filter(|(_, newest)| **newest > since).collect();
        let listed = keys.chunks(1 + keys.len() / SPANS_MAX.get()).map(summary);
        let written = self.spans.iter().filter(|(_, newest)| *newest > since).cloned().chain(listed);
        let parts = written.map(|(part, _)| part.intersect(span).bounds());
        let mut parts: Vec<Span> = parts.filter(|part| !part.is_empty()).collect();
        // The parts of different members merge too: the reader goes through the keys once, in their order.
        parts.sort_unstable();
        parts.dedup_by(|next, part| {
            let touches = part.end.as_ref().is_none_or(|end| next.start <= *end);
            if touches {
                part.end = part.hull(next).end;
            }
            touches
        });
        Some(parts)
    }

    /// The keys of a span that have a version above `since`, and maybe others; `None` where that is not known.
    fn changed(&self, span: &Span, since: Timestamp) -> Option<Vec<Key>> {
        if since < self.since || span.is_empty() {
            return None;
        }
        let changed = span.entries(&self.by_key).filter(|(_, newest)| **newest > since);
        Some(changed.map(|(key, _)| key.clone()).collect())
    }
}

impl Replica {
    /// The keys to look at for changes, by position in `ops`, as far as this leader remembers them.
    pub(crate) fn changed_keys(&self, ops: &[ReadOp]) -> Vec<(usize, Vec<Key>)> {
        if self.leader.is_none() {
            return Vec::new();
        }
        let keys = ops.iter().enumerate().filter_map(|(at, op)| match op {
            ReadOp::Changes { span, after, .. } => {
                Some((at, self.keys_written_after(span, after.snapshot())?))
            }
            ReadOp::Versions { span, after, .. } => Some((at, self.keys_written_after(span, (*after)?)?)),
            _ => None,
        });
        keys.filter(|_| CHANGES_BY_KEY.is_allowed()).collect()
    }

    /// The keys of a span with an applied commit above `after`, and maybe others; `None` where only a scan can tell.
    pub(crate) fn keys_written_after(&self, span: &Span, after: Timestamp) -> Option<Vec<Key>> {
        if self.state.last_commit <= after {
            return Some(Vec::new());
        }
        self.leader.as_ref()?.recent.changed(span, after)
    }

    /// Validates a commit's read set. The caller must assign the commit timestamp in the same step.
    pub(crate) fn prove(&mut self, reads: &ReadSet) -> Proof {
        if reads.spans.is_empty() || self.config.has(Planted::BelieveReads) {
            return Proof::Holds;
        }
        if reads.spans.iter().any(|span| !self.state.descriptor.span.contains_span(span))
            || !PROOF_FROM_MEMORY.is_allowed()
        {
            return Proof::Unknown;
        }
        let proof = self.leader_mut().recent.compare(reads);
        if proof != Proof::Holds {
            return proof;
        }
        // Prepared and preparing transactions have no commit timestamp yet, so `recent` lacks them.
        let op = |span: &Span| ReadOp::Changed { span: span.clone(), since: reads.since };
        let ops: Vec<ReadOp> = reads.spans.iter().map(op).collect();
        let waits =
            !self.config.has(Planted::PassOverPrepared) && self.is_blocked_by_undecided(&ops, Timestamp::MAX);
        if waits { Proof::Unknown } else { Proof::Holds }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_nanos(n)
    }

    fn key(n: u64) -> Key {
        Key::new(n.to_be_bytes().to_vec())
    }

    fn reads(since: u64, from: u64, to: u64) -> ReadSet {
        ReadSet { since: ts(since), spans: vec![Span::new(key(from), Some(key(to)))], expected: Vec::new() }
    }

    #[test]
    fn keys_that_have_changed_are_named_as_long_as_they_are_remembered() {
        let mut recent = Recent::new(ts(10));
        let write = |n| Write { key: key(n), value: None };
        recent.wrote(&[write(1), write(2)], ts(20));
        recent.wrote(&[write(2), write(3)], ts(30));
        let span = |from, to| Span::new(key(from), Some(key(to)));
        assert_eq!(recent.changed(&span(0, 3), ts(10)), Some(vec![key(1), key(2)]));
        assert_eq!(recent.changed(&span(0, 9), ts(20)), Some(vec![key(2), key(3)]));
        assert_eq!(recent.changed(&span(0, 9), ts(9)), None);
        recent.lose(ts(25));
        assert_eq!(recent.changed(&span(0, 9), ts(24)), None);
        assert_eq!(recent.changed(&span(0, 9), ts(25)), Some(vec![key(2), key(3)]));
    }

    #[test]
    fn large_commits_are_remembered_by_spans() {
        let mut recent = Recent::new(ts(10));
        let writes =
            |keys: std::ops::Range<u64>| Vec::from_iter(keys.map(|n| Write { key: key(n), value: None }));
        let (staged, point) = ([Span::new(key(5), Some(key(7)))], |n| Span::point(&key(n)));
        recent.wrote(&writes(1..2), ts(20));
        recent.wrote_in(&staged, &writes(8..9), ts(30));
        recent.wrote(&writes(9..10), ts(40));
        let all = [point(1), staged[0].clone(), point(8), point(9)];
        assert_eq!(recent.changed_parts(&Span::ALL, ts(10)).unwrap(), all);
        assert_eq!(recent.changed_parts(&Span::ALL, ts(20)).unwrap(), all[1..]);
        assert_eq!(recent.changed_parts(&Span::ALL, ts(9)), None);
        let many = writes(100..20_000);
        recent.wrote(&many, ts(50));
        let parts = recent.changed_parts(&Span::ALL, ts(40)).unwrap();
        assert!(many.iter().all(|write| parts.iter().any(|part| part.contains(write.key.as_bytes()))));
        (0..SPANS_MAX.get()).for_each(|_| recent.wrote_in(&staged, &[], ts(60)));
        assert_eq!(recent.changed_parts(&Span::ALL, ts(40)), None);
        assert_eq!(recent.changed_parts(&Span::ALL, ts(50)).unwrap(), staged);
    }

    #[test]
    fn what_is_not_remembered_is_not_known() {
        let mut recent = Recent::new(ts(10));
        for n in 0..KEYS_MAX.get() as u64 + 1 {
            recent.wrote(&[Write { key: key(n), value: None }], ts(100 + n));
        }
        assert!(recent.by_key.len() <= KEYS_MAX.get() / 2 + 1);
        let last = 100 + KEYS_MAX.get() as u64;
        assert_eq!(recent.compare(&reads(50, 0, 1)), Proof::Unknown);
        assert_eq!(recent.compare(&reads(last, 0, u64::MAX)), Proof::Unknown, "too many to look at");
        assert_eq!(recent.compare(&reads(last, KEYS_MAX.get() as u64, u64::MAX)), Proof::Holds);
        assert_eq!(recent.compare(&reads(last - 1, KEYS_MAX.get() as u64, u64::MAX)), Proof::Changed);
        assert_eq!(recent.compare(&reads(last - 1, 0, 1)), Proof::Holds);
    }

    #[test]
    fn long_keys_are_bounded_by_their_bytes() {
        let mut recent = Recent::new(Timestamp::ZERO);
        for n in 1..=250_u8 {
            recent.wrote(&[Write { key: Key::new(vec![n; 16 << 10]), value: None }], ts(n.into()));
            assert!(recent.by_key.len() * (16 << 10) <= KEY_BYTES_MAX.get());
        }
        assert_eq!(recent.changed(&Span::ALL, ts(248)).map(|keys| keys.len()), Some(2));
    }

    #[test]
    fn lasting_keys_do_not_keep_their_message_alive() {
        let message: bytes::Bytes = (0..1_000_u16).flat_map(u16::to_be_bytes).collect();
        let write = |n: usize| [Write { key: Key::new(message.slice(2 * n..2 * n + 2)), value: None }];
        let mut recent = Recent::new(Timestamp::ZERO);
        (0..1_000).for_each(|n| recent.wrote(&write(n), Timestamp::from_nanos(1 + n as u64)));
        let first = crate::marks::span_of(&write(0));
        assert!(message.is_unique());
        recent.shrink();
        assert!((1..=RESTING_KEYS_MAX.get()).contains(&recent.by_key.len()));
        assert_eq!(recent.is_unwritten(&first, Timestamp::ZERO, &mut 1_000), None);
    }
}
