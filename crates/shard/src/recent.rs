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

use std::collections::BTreeMap;
use std::ops::Bound;

use meridian_types::{Key, KeyVersion, Span, Timestamp};

use crate::planted::Planted;
use crate::replica::Replica;
use crate::{ReadOp, ReadSet, Write};

/// Most keys tracked. Beyond that, the older half is dropped.
const KEYS_MAX: usize = 16_384;

/// Most keys examined for one commit: about a millisecond of work.
const LOOKED_AT_MAX: usize = 4_096;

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
    by_key: BTreeMap<Key, Timestamp>,
    since: Timestamp,
}

impl Recent {
    /// An empty history that covers the commits above `since`.
    pub(crate) fn new(since: Timestamp) -> Self {
        Recent { by_key: BTreeMap::new(), since }
    }

    /// Records writes that commit at `at`.
    pub(crate) fn wrote(&mut self, writes: &[Write], at: Timestamp) {
        self.record(writes.iter().map(|write| (write.key.clone(), at)));
    }

    /// Records versions of another site. The keys are copied, because each would keep a whole page alive.
    pub(crate) fn ingested(&mut self, versions: &[KeyVersion]) {
        let since = self.since;
        self.record(
            versions.iter().filter(|v| v.at > since).map(|v| (Key::copy_from(v.key.as_bytes()), v.at)),
        );
    }

    fn record(&mut self, written: impl Iterator<Item = (Key, Timestamp)>) {
        for (key, at) in written {
            let newest = self.by_key.entry(key).or_default();
            *newest = at.max(*newest);
        }
        if self.by_key.len() > KEYS_MAX {
            self.forget_half();
        }
    }

    /// Drops the history up to `at`. Older snapshots can no longer be validated from it.
    pub(crate) fn lose(&mut self, at: Timestamp) {
        self.since = self.since.max(at);
        self.by_key.retain(|_, newest| *newest > at);
    }

    fn forget_half(&mut self) {
        let mut times: Vec<Timestamp> = self.by_key.values().copied().collect();
        let middle = times.len() / 2;
        let (_, middle, _) = times.select_nth_unstable(middle);
        let middle = *middle;
        self.lose(middle);
    }

    fn compare(&self, reads: &ReadSet) -> Proof {
        if reads.since < self.since {
            return Proof::Unknown;
        }
        let mut left = LOOKED_AT_MAX;
        for span in reads.spans.iter().filter(|span| !span.is_empty()) {
            for newest in self.newest_in(span) {
                if *newest > reads.since {
                    return Proof::Changed;
                }
                if left == 0 {
                    return Proof::Unknown;
                }
                left -= 1;
            }
        }
        Proof::Holds
    }

    fn newest_in(&self, span: &Span) -> impl Iterator<Item = &Timestamp> {
        self.keys_in(span).map(|(_, newest)| newest)
    }

    fn keys_in(&self, span: &Span) -> impl Iterator<Item = (&Key, &Timestamp)> {
        let end = span.end.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_key.range::<Key, _>((Bound::Included(&span.start), end))
    }

    /// The keys of a span that have a version above `since`, and maybe others; `None` where that is not known.
    fn changed(&self, span: &Span, since: Timestamp) -> Option<Vec<Key>> {
        if since < self.since || span.is_empty() {
            return None;
        }
        let changed = self.keys_in(span).filter(|(_, newest)| **newest > since);
        Some(changed.map(|(key, _)| key.clone()).collect())
    }
}

impl Replica {
    /// The keys to look at for changes, by position in `ops`, as far as this leader remembers them.
    pub(crate) fn changed_keys(&self, ops: &[ReadOp]) -> Vec<(usize, Vec<Key>)> {
        let Some(leader) = &self.leader else { return Vec::new() };
        let keys = ops.iter().enumerate().filter_map(|(at, op)| match op {
            ReadOp::Changes { span, after, .. } => Some((at, leader.recent.changed(span, after.snapshot())?)),
            ReadOp::Versions { span, after, .. } => Some((at, self.keys_written_after(span, (*after)?)?)),
            _ => None,
        });
        keys.collect()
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
        if reads.spans.iter().any(|span| !self.state.descriptor.span.contains_span(span)) {
            return Proof::Unknown;
        }
        let proof = self.leader_mut().recent.compare(reads);
        if proof != Proof::Holds {
            return proof;
        }
        // Prepared and preparing transactions have no commit timestamp yet, so `recent` lacks them.
        let op = |span: &Span| ReadOp::Changed { span: span.clone(), since: reads.since };
        let ops: Vec<ReadOp> = reads.spans.iter().map(op).collect();
        let waits = !self.config.has(Planted::PassOverPrepared)
            && self.is_blocked(&ops, Timestamp::MAX, Timestamp::MAX);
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
        ReadSet { since: ts(since), spans: vec![Span::new(key(from), Some(key(to)))] }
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
    fn what_is_not_remembered_is_not_known() {
        let mut recent = Recent::new(ts(10));
        for n in 0..KEYS_MAX as u64 + 1 {
            recent.wrote(&[Write { key: key(n), value: None }], ts(100 + n));
        }
        assert!(recent.by_key.len() <= KEYS_MAX / 2 + 1);
        let last = 100 + KEYS_MAX as u64;
        assert_eq!(recent.compare(&reads(50, 0, 1)), Proof::Unknown);
        assert_eq!(recent.compare(&reads(last, 0, u64::MAX)), Proof::Unknown, "too many to look at");
        assert_eq!(recent.compare(&reads(last, KEYS_MAX as u64, u64::MAX)), Proof::Holds);
        assert_eq!(recent.compare(&reads(last - 1, KEYS_MAX as u64, u64::MAX)), Proof::Changed);
        assert_eq!(recent.compare(&reads(last - 1, 0, 1)), Proof::Holds);
    }
}
