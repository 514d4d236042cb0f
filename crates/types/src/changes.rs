//! Changes of rows, in the order of their commits.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::time::Timestamp;
use crate::{Key, Labels, Span};

/// What a change takes in memory and in messages beside its key and its values, about.
const CHANGE_BYTES: usize = 64;

/// A place in the order of all changes: first by time, then by key. Everything at or before it has been seen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangePosition {
    /// A commit's timestamp.
    pub at: Timestamp,
    /// The last key of that commit that has been seen; `None` where all have been.
    pub key: Option<Key>,
}

impl ChangePosition {
    /// All changes up to this timestamp have been seen, and so has a snapshot at it.
    pub const fn end_of(at: Timestamp) -> Self {
        ChangePosition { at, key: None }
    }

    /// True for a change at or before this place.
    pub fn includes(&self, at: Timestamp, key: &[u8]) -> bool {
        match at.cmp(&self.at) {
            Ordering::Less => true,
            Ordering::Equal => self.key.as_ref().is_none_or(|last| key <= last.as_bytes()),
            Ordering::Greater => false,
        }
    }

    /// The last moment of which all changes have been seen. Versions as of then are needed to tell what comes next.
    pub const fn snapshot(&self) -> Timestamp {
        match self.key {
            None => self.at,
            Some(_) => Timestamp::from_nanos(self.at.as_nanos().saturating_sub(1)),
        }
    }
}

impl Ord for ChangePosition {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = || match (&self.key, &other.key) {
            (Some(a), Some(b)) => a.cmp(b),
            (a, b) => a.is_none().cmp(&b.is_none()),
        };
        self.at.cmp(&other.at).then_with(by_key)
    }
}

impl PartialOrd for ChangePosition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One committed change of one key. A key that did not exist before nor after has not changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// When it was committed.
    pub at: Timestamp,
    /// What has changed.
    pub key: Key,
    /// The new value; `None` where the key was deleted.
    pub value: Option<Bytes>,
    /// The value that the key had before; `None` where it did not exist.
    pub before: Option<Bytes>,
}

impl Change {
    /// What it takes, about.
    pub fn bytes(&self) -> usize {
        let values = [&self.value, &self.before].into_iter().flatten().map(Bytes::len);
        CHANGE_BYTES + self.key.as_bytes().len() + values.sum::<usize>()
    }

    /// Its place in the order.
    pub fn position(&self) -> ChangePosition {
        ChangePosition { at: self.at, key: Some(self.key.clone()) }
    }
}

/// Changes in order of time and key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangesPage {
    /// The changes.
    pub changes: Vec<Change>,
    /// All changes up to here are in this page and those before it.
    pub seen: ChangePosition,
}

/// Which changes are asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangesRequest {
    /// Of which keys.
    pub span: Span,
    /// Those that come after this place.
    pub after: ChangePosition,
    /// And not after this moment.
    pub until: Timestamp,
    /// Stop before a page has more than this, by [`Change::bytes`]. It has one change at least, where there is one.
    pub max_bytes: usize,
    /// Replicas may leave out the changes whose new values these do not [want](Labels::want).
    pub labels: Labels,
}

impl ChangesRequest {
    /// A request for all changes of a span.
    pub fn new(span: Span, after: ChangePosition, until: Timestamp, max_bytes: usize) -> Self {
        ChangesRequest { span, after, until, max_bytes, labels: Labels::default() }
    }
}

/// Gathers a page of changes from all that there are, which come in any order.
///
/// Invariant: it has the first ones of those that it was shown, and no more bytes of them than a page may have, unless it is a
/// single one. The page ends with `end`, which comes nearer as the page fills.
#[derive(Debug)]
pub struct FirstChanges {
    after: ChangePosition,
    end: ChangePosition,
    max_bytes: usize,
    bytes: usize,
    changes: BTreeMap<(Timestamp, Key), (Option<Bytes>, Option<Bytes>)>,
}

impl FirstChanges {
    /// Those after one place, up to another one.
    pub fn new(after: ChangePosition, end: ChangePosition, max_bytes: usize) -> Self {
        let end = end.max(after.clone());
        FirstChanges { after, end, max_bytes, bytes: 0, changes: BTreeMap::new() }
    }

    /// Up to where the page can reach by now.
    pub fn end(&self) -> &ChangePosition {
        &self.end
    }

    /// Takes in what was found among some of the keys, which tells nothing of what comes behind its end.
    pub fn add(&mut self, found: ChangesPage) {
        if found.seen < self.end {
            self.end = found.seen;
            while let Some(((at, key), _)) = self.changes.last_key_value()
                && !self.end.includes(*at, key.as_bytes())
            {
                self.drop_last();
            }
        }
        found.changes.into_iter().for_each(|change| self.push(change));
    }

    fn drop_last(&mut self) {
        let ((at, key), (value, before)) = self.changes.pop_last().expect("there is one");
        self.bytes -= Change { at, key, value, before }.bytes();
    }

    /// Whether a change belongs to the page, as far as is known by now: spares a look at its values where it does not.
    pub fn wants(&self, at: Timestamp, key: &[u8]) -> bool {
        !self.after.includes(at, key) && self.end.includes(at, key)
    }

    /// Takes a change in, if the page has room for it, or for it rather than for later ones. Each comes once.
    pub fn push(&mut self, change: Change) {
        let is_something = change.value.is_some() || change.before.is_some();
        if !is_something || !self.wants(change.at, change.key.as_bytes()) {
            return;
        }
        self.bytes += change.bytes();
        let Change { at, key, value, before } = change;
        let same = self.changes.insert((at, key), (value, before));
        assert!(same.is_none(), "a key changes once at a time");
        while self.bytes > self.max_bytes && self.changes.len() > 1 {
            self.drop_last();
            let ((at, key), _) = self.changes.last_key_value().expect("it had two");
            self.end = ChangePosition { at: *at, key: Some(key.clone()) };
        }
    }

    /// The page.
    pub fn finish(self) -> ChangesPage {
        let changes = self.changes.into_iter();
        let changes = changes.map(|((at, key), (value, before))| Change { at, key, value, before });
        ChangesPage { changes: changes.collect(), seen: self.end }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change((at, key, size): (u64, u8, usize)) -> Change {
        let value = Some(Bytes::from(vec![key; size]));
        Change { at: Timestamp::from_nanos(at), key: Key::new(vec![key]), value, before: None }
    }

    #[test]
    fn places_are_ordered_by_time_and_then_by_key() {
        let at = |at, key: Option<u8>| ChangePosition {
            at: Timestamp::from_nanos(at),
            key: key.map(|key| Key::new(vec![key])),
        };
        let places = [at(1, None), at(2, Some(1)), at(2, Some(2)), at(2, None), at(3, Some(0))];
        assert!(places.is_sorted());
        assert_eq!(places[3].snapshot(), places[3].at);
        assert_eq!(places[2].snapshot(), places[0].at, "more of the same commit is to come");
        assert!(places[1].includes(places[1].at, &[1]) && !places[1].includes(places[1].at, &[2]));
    }

    proptest! {
        /// Pages that follow each other have all changes in order, whatever the order in which each page was shown them.
        #[test]
        fn pages_have_each_change_once(
            all in prop::collection::btree_map((1_u64..9, 0_u8..9), 0_usize..300, 0..40),
            shuffle: u64,
            max_bytes in 1_usize..1_000,
        ) {
            let all: Vec<Change> = all.into_iter().map(|((at, key), size)| change((at, key, size))).collect();
            let mut rng = crate::SeededRng::new(shuffle);
            let end = ChangePosition::end_of(Timestamp::from_nanos(7));
            let mut after = ChangePosition::end_of(Timestamp::from_nanos(2));
            let expected: Vec<Change> = all.iter().filter(|c| (3..=7).contains(&c.at.as_nanos())).cloned().collect();
            let mut found = Vec::new();
            while after < end {
                let mut page = FirstChanges::new(after, end.clone(), max_bytes);
                let mut shown = all.clone();
                while !shown.is_empty() {
                    let at = usize::try_from(rng.below(shown.len() as u64)).unwrap();
                    page.push(shown.swap_remove(at));
                }
                let page = page.finish();
                let bytes: usize = page.changes.iter().map(Change::bytes).sum();
                prop_assert!(bytes <= max_bytes || page.changes.len() == 1);
                prop_assert!(!page.changes.is_empty() || page.seen == end);
                found.extend(page.changes);
                after = page.seen;
            }
            prop_assert_eq!(found, expected);
        }
    }
}
