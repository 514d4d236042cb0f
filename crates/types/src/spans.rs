//! Sets of keys.

use std::collections::BTreeMap;

use crate::key::{Key, Span};

/// A set of keys as intervals. Invariant: intervals neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub struct SpanSet {
    by_start: BTreeMap<Key, Option<Key>>,
}

impl SpanSet {
    /// Adds keys.
    pub fn insert(&mut self, span: Span) {
        if span.is_empty() {
            return;
        }
        let Span { mut start, mut end } = span;
        if let Some((s, e)) = self.by_start.range::<Key, _>(..=&start).next_back()
            && e.as_ref().is_none_or(|e| *e >= start)
        {
            start = s.clone();
            end = later(end, e.clone());
        }
        while let Some((s, e)) = self.by_start.range::<Key, _>(&start..).next()
            && end.as_ref().is_none_or(|end| s <= end)
        {
            end = later(end, e.clone());
            let s = s.clone();
            self.by_start.remove(&s);
        }
        self.by_start.insert(start, end);
    }

    /// True when some key of the span is in the set.
    pub fn overlaps(&self, span: &Span) -> bool {
        let before = self.by_start.range::<Key, _>(..=&span.start).next_back();
        let after = self.by_start.range::<Key, _>(&span.start..).next();
        before.into_iter().chain(after).any(|(s, e)| Span::new(s.clone(), e.clone()).overlaps(span))
    }

    /// True when the key is in the set.
    pub fn contains(&self, key: &Key) -> bool {
        let before = self.by_start.range::<Key, _>(..=key).next_back();
        before.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    /// Its intervals in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Span> {
        self.by_start.iter().map(|(s, e)| Span::new(s.clone(), e.clone()))
    }

    /// True when there is no key in it.
    pub fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }

    /// How many intervals it has.
    pub fn len(&self) -> usize {
        self.by_start.len()
    }

    /// Halves the number of intervals: each two neighbours become one, with all that lies between them.
    pub fn coarsen(&mut self) {
        let mut coarse = BTreeMap::new();
        let mut old = std::mem::take(&mut self.by_start).into_iter();
        while let Some((start, end)) = old.next() {
            let end = old.next().map_or(end, |(_, end)| end);
            coarse.insert(start, end);
        }
        self.by_start = coarse;
    }
}

/// The later of two ends, where `None` is the end of the keyspace.
fn later(a: Option<Key>, b: Option<Key>) -> Option<Key> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.max(b)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from: &str, to: &str) -> Span {
        let key = |text: &str| Key::new(text.as_bytes().to_vec());
        Span::new(key(from), Some(key(to)))
    }

    #[test]
    fn neighbours_become_one_with_what_lies_between() {
        let mut set = SpanSet::default();
        for (from, to) in [("a", "b"), ("c", "d"), ("e", "f"), ("g", "h"), ("i", "j"), ("j", "k")] {
            set.insert(span(from, to));
        }
        assert_eq!(set.len(), 5, "the last two touch");
        assert!(!set.overlaps(&span("b", "c")));
        set.coarsen();
        let all: Vec<Span> = set.iter().collect();
        assert_eq!(all, [span("a", "d"), span("e", "h"), span("i", "k")]);
        assert!(set.overlaps(&span("b", "c")));
    }
}
