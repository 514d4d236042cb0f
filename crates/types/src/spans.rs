//! Sets of keys.

use std::collections::BTreeMap;

use crate::{ByMember, Key, Span};

/// A set of keys as intervals. Those of a family's members are kept apart, and merge only within one.
#[derive(Clone, Debug, Default)]
pub struct SpanSet(ByMember<Intervals>);

impl SpanSet {
    /// Adds keys.
    pub fn insert(&mut self, span: Span) {
        if span.is_empty() {
            return;
        }
        self.0.entry(span.sole_member()).insert(span.start, span.end);
    }

    /// True when some key of the span is in the set.
    pub fn overlaps(&self, span: &Span) -> bool {
        self.0.meeting(span).any(|own| own.overlaps(span))
    }

    /// True when the key is in the set.
    pub fn contains(&self, key: &Key) -> bool {
        self.0.of_key(key.as_bytes()).any(|own| own.contains(key))
    }

    /// Its intervals in the order of their starts. The bounds of different members' intervals may overlap.
    pub fn iter(&self) -> impl Iterator<Item = Span> {
        let of_members =
            self.0.iter().skip(1).flat_map(|(member, own)| own.iter().map(move |s| s.of_member(member)));
        let mut of_members: Vec<Span> = of_members.collect();
        of_members.sort_unstable();
        let (mut plain, mut of_members) = (self.0.plain.iter().peekable(), of_members.into_iter().peekable());
        std::iter::from_fn(move || {
            of_members.next_if(|span| plain.peek().is_none_or(|other| span < other)).or_else(|| plain.next())
        })
    }

    /// True when there is no key in it.
    pub fn is_empty(&self) -> bool {
        self.0.plain.0.is_empty() && !self.0.has_members()
    }

    /// How many intervals it has.
    pub fn len(&self) -> usize {
        self.0.values().map(|own| own.0.len()).sum()
    }

    /// Halves the number of intervals: each two neighbours become one, with all that lies between them. Each member keeps
    /// at least one.
    pub fn coarsen(&mut self) {
        self.0.values_mut().for_each(Intervals::coarsen);
    }
}

/// Ends by their starts. Invariant: intervals neither overlap nor touch.
#[derive(Clone, Debug, Default)]
struct Intervals(BTreeMap<Key, Option<Key>>);

impl Intervals {
    fn insert(&mut self, start: Key, mut end: Option<Key>) {
        // Going down from the new end, one search finds that an interval is apart from the others, or lies within one.
        loop {
            let below = match &end {
                Some(end) => self.0.range_mut::<Key, _>(..=end).next_back(),
                None => self.0.iter_mut().next_back(),
            };
            let Some((s, e)) = below.filter(|(_, e)| e.as_ref().is_none_or(|e| *e >= start)) else { break };
            end = later(end, e.take());
            if *s <= start {
                *e = end;
                return;
            }
            let s = s.clone();
            self.0.remove(&s);
        }
        self.0.insert(start, end);
    }

    fn overlaps(&self, span: &Span) -> bool {
        let before = self.0.range::<Key, _>(..=&span.start).next_back();
        let after = self.0.range::<Key, _>(&span.start..).next();
        before.into_iter().chain(after).any(|(s, e)| span.between(s.clone(), e.clone()).overlaps(span))
    }

    fn contains(&self, key: &Key) -> bool {
        let before = self.0.range::<Key, _>(..=key).next_back();
        before.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    fn iter(&self) -> impl Iterator<Item = Span> {
        self.0.iter().map(|(s, e)| Span::new(s.clone(), e.clone()))
    }

    fn coarsen(&mut self) {
        let mut old = std::mem::take(&mut self.0).into_iter();
        let pair = || old.next().map(|(start, end)| (start, old.next().map_or(end, |(_, end)| end)));
        self.0 = std::iter::from_fn(pair).collect();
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
    use std::ops::Range;

    use super::*;

    fn span(from: &str, to: &str) -> Span {
        let key = |text: &str| Key::new(text.as_bytes().to_vec());
        Span::new(key(from), Some(key(to)))
    }

    #[test]
    fn any_three_spans_give_the_runs_of_their_keys() {
        const END: u8 = 7;
        let bounds = || (0..END).flat_map(|from| (from + 1..=END).map(move |to| from..to));
        let of = |keys: &Range<u8>| {
            Span::new(Key::copy_from(&[keys.start]), (keys.end < END).then(|| Key::copy_from(&[keys.end])))
        };
        let pairs = bounds().flat_map(|a| bounds().map(move |b| (a.clone(), b)));
        for three in pairs.flat_map(|(a, b)| bounds().map(move |c| [a.clone(), b.clone(), c])) {
            let mut set = SpanSet::default();
            three.iter().for_each(|keys| set.insert(of(keys)));
            let keys: Vec<u8> = (0..END).filter(|key| three.iter().any(|keys| keys.contains(key))).collect();
            let runs = keys.chunk_by(|a, b| a + 1 == *b).map(|run| of(&(run[0]..run[run.len() - 1] + 1)));
            assert!(set.iter().eq(runs), "{three:?} gave {set:?}");
        }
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
