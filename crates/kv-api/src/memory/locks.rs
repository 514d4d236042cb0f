//! The locks of one transaction, as a set of disjoint intervals for each mode.

use std::collections::BTreeMap;

use meridian_types::Span;

use crate::{ReadLock, SpanSet};

/// What one transaction has locked.
#[derive(Debug, Default)]
pub(super) struct LockSet {
    by_mode: BTreeMap<ReadLock, SpanSet>,
}

impl LockSet {
    /// Adds a lock.
    pub(super) fn add(&mut self, span: &Span, lock: ReadLock) {
        if lock != ReadLock::None {
            self.by_mode.entry(lock).or_default().insert(span.clone());
        }
    }

    /// True when another transaction may not lock `span` like this.
    pub(super) fn conflicts(&self, span: &Span, lock: ReadLock) -> bool {
        let weakest_rival = match lock {
            ReadLock::None | ReadLock::KeyShare => ReadLock::Exclusive,
            ReadLock::Shared => ReadLock::NoKeyExclusive,
            ReadLock::NoKeyExclusive => ReadLock::Shared,
            ReadLock::Exclusive => ReadLock::KeyShare,
        };
        self.by_mode.range(weakest_rival..).any(|(_, held)| held.overlaps(span))
    }

    /// Every locked interval.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Span, ReadLock)> {
        self.by_mode.iter().flat_map(|(lock, spans)| spans.iter().map(|span| (span, *lock)))
    }
}
