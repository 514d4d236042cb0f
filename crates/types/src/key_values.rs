//! Many keys with their values, in few allocations.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::derived::{Derived, HeldBytes};
use crate::{Key, Span};

/// Keys with their values, packed one behind the other. Apart, each pair would take a multiple of its bytes. A clone, or a part,
/// shares the bytes.
#[derive(Clone, Default)]
pub struct KeyValues {
    packed: Arc<Packed>,
    /// Which of the packed pairs these are.
    pairs: Range<usize>,
}

#[derive(Default)]
struct Packed {
    keys: Bytes,
    values: Bytes,
    /// Where each key and each value end.
    ends: Vec<(usize, usize)>,
    /// Where the pairs stay in memory.
    kept: Option<Kept>,
}

/// What pairs have that stay in memory, in the order of their keys.
struct Kept {
    derived: Derived,
    /// Bytes that all keys begin with.
    common: usize,
    /// The next eight of each. A search among these meets a few lines of the processor's cache, one among keys two at each step.
    numbers: Vec<u64>,
    /// The last number of each full block of them.
    lasts: Vec<u64>,
}

/// Numbers in a block.
const BLOCK: usize = 64;

impl Kept {
    /// How many numbers are less than this one. Counting fetches all cache lines of a block at once, where a binary
    /// search waits for one after the other.
    fn count_below(&self, number: u64) -> usize {
        let below = |numbers: &[u64]| {
            let eighths = numbers.chunks_exact(8).filter(|eight| eight[7] < number).count();
            8 * eighths + numbers[8 * eighths..].iter().take_while(|other| **other < number).count()
        };
        let start = BLOCK * below(&self.lasts);
        start + below(&self.numbers[start..self.numbers.len().min(start + BLOCK)])
    }
}

impl Packed {
    /// Where a pair begins, and so where the one before it ends.
    #[inline]
    fn start(&self, at: usize) -> (usize, usize) {
        if at == 0 { (0, 0) } else { self.ends[at - 1] }
    }

    #[inline]
    fn key(&self, at: usize) -> &[u8] {
        &self.keys[self.start(at).0..self.ends[at].0]
    }

    /// The pairs among which a key has its place: all before them are less, all behind them greater.
    fn around(&self, key: &[u8]) -> Range<usize> {
        let Some(kept @ Kept { common, numbers, .. }) =
            self.kept.as_ref().filter(|kept| key.starts_with(&self.keys[..kept.common]))
        else {
            return 0..self.ends.len();
        };
        let number = number_at(key, *common);
        let first = kept.count_below(number);
        match numbers.get(first + 1) {
            Some(next) if *next == number => {
                first..number.checked_add(1).map_or(numbers.len(), |above| kept.count_below(above))
            }
            _ => first..first + usize::from(numbers.get(first) == Some(&number)),
        }
    }
}

impl KeyValues {
    /// Pairs that are packed already: keys behind keys, values behind values, and where each key and its value end.
    ///
    /// # Panics
    /// Where the last ends are not those of all bytes.
    pub fn new(keys: impl Into<Bytes>, values: impl Into<Bytes>, ends: Vec<(usize, usize)>) -> Self {
        Self::of(Packed { keys: keys.into(), values: values.into(), ends, kept: None })
    }

    /// The same for pairs that stay in memory, so that what is [derived](KeyValues::derived) from them is worth keeping. Their keys ascend.
    ///
    /// # Panics
    /// Also where there are none.
    pub fn kept(
        (mut keys, mut values): (Vec<u8>, Vec<u8>),
        mut ends: Vec<(usize, usize)>,
        held: HeldBytes,
    ) -> Self {
        keys.shrink_to_fit();
        values.shrink_to_fit();
        ends.shrink_to_fit();
        let mut packed = Packed { keys: keys.into(), values: values.into(), ends, kept: None };
        let (first, last) = (packed.key(0), packed.key(packed.ends.len() - 1));
        let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let numbers: Vec<u64> = (0..packed.ends.len()).map(|at| number_at(packed.key(at), common)).collect();
        let lasts: Vec<u64> = numbers.chunks_exact(BLOCK).map(|block| block[BLOCK - 1]).collect();
        let bytes = packed.keys.len()
            + packed.values.len()
            + size_of_val(&packed.ends[..])
            + size_of_val(&numbers[..])
            + size_of_val(&lasts[..]);
        packed.kept = Some(Kept { derived: Derived::new(bytes, held), common, numbers, lasts });
        Self::of(packed)
    }

    fn of(packed: Packed) -> Self {
        let pairs = 0..packed.ends.len();
        let all = (packed.keys.len(), packed.values.len());
        assert!(packed.start(pairs.end) == all, "the last pair ends with the bytes");
        KeyValues { packed: Arc::new(packed), pairs }
    }

    /// Like [`KeyValues::new`], with how long each key and its value are. `None` where that is more or less than there is.
    pub fn from_lengths(keys: Bytes, values: Bytes, lengths: &[u32]) -> Option<KeyValues> {
        let (pairs, []) = lengths.as_chunks() else { return None };
        let mut end = (0_usize, 0_usize);
        let mut ends = Vec::with_capacity(pairs.len());
        for [key, value] in pairs {
            end = (end.0.checked_add(*key as usize)?, end.1.checked_add(*value as usize)?);
            ends.push(end);
        }
        (end == (keys.len(), values.len())).then(|| KeyValues::new(keys, values, ends))
    }

    /// Keys behind keys, values behind values, and how long each key and its value are.
    ///
    /// # Panics
    /// Where one has 4 GiB.
    pub fn into_lengths(self) -> (Bytes, Bytes, Vec<u32>) {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("keys and values have limits");
        let lengths = self.iter().flat_map(|(key, value)| [length(key), length(value)]).collect();
        let (keys, values) = self.shared(0..self.len());
        (keys, values, lengths)
    }

    /// The keys and the values of some pairs, without a copy.
    fn shared(&self, some: Range<usize>) -> (Bytes, Bytes) {
        let (from, to) = (self.start(some.start), self.start(some.end));
        (self.packed.keys.slice(from.0..to.0), self.packed.values.slice(from.1..to.1))
    }

    /// The same pairs, sharing their bytes, for which [`KeyValues::derived`] is `None`.
    #[must_use]
    pub fn without_derived(&self) -> KeyValues {
        let Packed { keys, values, ends, .. } = &*self.packed;
        let packed = Packed { keys: keys.clone(), values: values.clone(), ends: ends.clone(), kept: None };
        KeyValues { packed: Arc::new(packed), pairs: self.pairs.clone() }
    }

    /// Where these pairs are some of those that stay in memory: all of those, which of them these are, and what was made of them.
    pub fn derived(&self) -> Option<(KeyValues, Range<usize>, &Derived)> {
        let derived = &self.packed.kept.as_ref()?.derived;
        let all = KeyValues { packed: Arc::clone(&self.packed), pairs: 0..self.packed.ends.len() };
        Some((all, self.pairs.clone(), derived))
    }

    /// How many pairs.
    #[inline]
    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    /// True without pairs.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes_before(self.len())
    }

    fn bytes_before(&self, at: usize) -> usize {
        let (from, to) = (self.start(0), self.start(at));
        to.0 - from.0 + to.1 - from.1
    }

    /// A pair.
    ///
    /// # Panics
    /// Where there are not so many.
    #[inline]
    pub fn get(&self, at: usize) -> (&[u8], &[u8]) {
        (self.key(at), self.value(at))
    }

    /// The last pair.
    pub fn last(&self) -> Option<(&[u8], &[u8])> {
        self.len().checked_sub(1).map(|at| self.get(at))
    }

    /// Some of the pairs.
    ///
    /// # Panics
    /// Where there are not so many.
    pub fn slice(&self, some: Range<usize>) -> KeyValues {
        assert!(some.start <= some.end && some.end <= self.len(), "{some:?} of {} pairs", self.len());
        let first = self.pairs.start;
        KeyValues { packed: Arc::clone(&self.packed), pairs: first + some.start..first + some.end }
    }

    /// Leaves no more than so many pairs, the first ones.
    pub fn truncate(&mut self, len: usize) {
        self.pairs.end = self.pairs.start + len.min(self.len());
    }

    /// Leaves the first pair, and the others as far as it takes to have so many bytes.
    pub fn truncate_bytes(&mut self, bytes: usize) {
        if self.bytes() > bytes {
            self.truncate(count_while(self.len(), |at| self.bytes_before(at) < bytes).max(1));
        }
    }

    /// How many of the keys, which ascend, lie before this one.
    pub fn count_before(&self, key: &[u8]) -> usize {
        let around = self.packed.around(key);
        let before = around.start + count_while(around.len(), |at| self.packed.key(around.start + at) < key);
        before.clamp(self.pairs.start, self.pairs.end) - self.pairs.start
    }

    #[inline]
    fn start(&self, at: usize) -> (usize, usize) {
        assert!(at <= self.len(), "there are not so many pairs");
        self.packed.start(self.pairs.start + at)
    }

    #[inline]
    fn key(&self, at: usize) -> &[u8] {
        &self.packed.keys[self.start(at).0..self.start(at + 1).0]
    }

    #[inline]
    fn value(&self, at: usize) -> &[u8] {
        &self.packed.values[self.start(at).1..self.start(at + 1).1]
    }

    /// The pairs in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        let (keys, values, mut from) = (&self.packed.keys[..], &self.packed.values[..], self.start(0));
        self.packed.ends[self.pairs.clone()].iter().map(move |&to| {
            let from = std::mem::replace(&mut from, to);
            (&keys[from.0..to.0], &values[from.1..to.1])
        })
    }
}

/// For how many numbers below `len` something holds that holds for the first ones only.
fn count_while(len: usize, holds: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = low + (high - low) / 2;
        if holds(middle) { low = middle + 1 } else { high = middle }
    }
    low
}

impl PartialEq for KeyValues {
    fn eq(&self, other: &KeyValues) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for KeyValues {}

impl fmt::Debug for KeyValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.clone()).finish()
    }
}

/// Each pair by itself. They keep the bytes of all of them.
impl IntoIterator for KeyValues {
    type Item = (Key, Bytes);
    type IntoIter = IntoPairs;

    fn into_iter(self) -> IntoPairs {
        IntoPairs { left: 0..self.len(), pairs: self }
    }
}

/// See [`KeyValues::into_iter`].
#[derive(Debug)]
pub struct IntoPairs {
    pairs: KeyValues,
    left: Range<usize>,
}

impl Iterator for IntoPairs {
    type Item = (Key, Bytes);

    fn next(&mut self) -> Option<(Key, Bytes)> {
        let at = self.left.next()?;
        let (key, value) = self.pairs.shared(at..at + 1);
        Some((Key::new(key), value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.left.size_hint()
    }
}

impl ExactSizeIterator for IntoPairs {}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(K, V)> for KeyValues {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let (mut keys, mut values, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        for (key, value) in pairs {
            keys.extend_from_slice(key.as_ref());
            values.extend_from_slice(value.as_ref());
            ends.push((keys.len(), values.len()));
        }
        KeyValues::new(keys, values, ends)
    }
}

/// Where a pair is.
#[derive(Clone, Copy, Debug)]
struct Place {
    /// The eight bytes of the key behind those that all keys have in common. Most keys differ there, and these numbers lie
    /// side by side, where a look at each key would be one into another part of memory.
    number: u64,
    part: u32,
    at: u32,
}

/// Pairs of several [`KeyValues`] in the order of their keys, each key once. Nothing is copied for it.
#[derive(Debug, Default)]
pub struct SortedKeyValues {
    parts: Vec<KeyValues>,
    order: Vec<Place>,
}

impl SortedKeyValues {
    /// Orders pairs. Of several with one key any stays.
    ///
    /// # Panics
    /// When one of the parts has 2^32 pairs.
    pub fn new(parts: Vec<KeyValues>) -> Self {
        let Some(first) = parts.iter().find(|part| !part.is_empty()).map(|part| part.key(0)) else {
            return SortedKeyValues::default();
        };
        let mut common = first;
        for (key, _) in parts.iter().flat_map(KeyValues::iter) {
            if !key.starts_with(common) {
                common = &common[..common.iter().zip(key).take_while(|(a, b)| a == b).count()];
            }
        }
        let common = common.len();
        let mut order = Vec::with_capacity(parts.iter().map(KeyValues::len).sum());
        for (number, part) in (0..).zip(&parts) {
            assert!(u32::try_from(part.len()).is_ok(), "a part has 2^32 pairs");
            let places = (0..).zip(part.iter());
            order.extend(places.map(|(at, (key, _))| Place {
                number: number_at(key, common),
                part: number,
                at,
            }));
        }
        let mut sorted = SortedKeyValues { parts, order: Vec::new() };
        let compare = |a: &Place, b: &Place| match a.number.cmp(&b.number) {
            Ordering::Equal => sorted.key_at(a).cmp(sorted.key_at(b)),
            unequal => unequal,
        };
        order.sort_unstable_by(compare);
        order.dedup_by(|a, b| compare(a, b).is_eq());
        sorted.order = order;
        sorted
    }

    fn key_at(&self, place: &Place) -> &[u8] {
        self.parts[place.part as usize].key(place.at as usize)
    }

    /// How many pairs.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// True without pairs.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Bytes of all keys and values, those of dropped pairs included.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(KeyValues::bytes).sum()
    }

    /// A key.
    pub fn key(&self, at: usize) -> &[u8] {
        self.key_at(&self.order[at])
    }

    /// A key with its value.
    pub fn get(&self, at: usize) -> (&[u8], &[u8]) {
        let place = &self.order[at];
        (self.key_at(place), self.parts[place.part as usize].value(place.at as usize))
    }

    /// All pairs in order, each by itself. They keep the bytes of their parts.
    pub fn shared(&self) -> impl ExactSizeIterator<Item = (Key, Bytes)> {
        self.order.iter().map(|place| {
            let (key, value) =
                self.parts[place.part as usize].shared(place.at as usize..place.at as usize + 1);
            (Key::new(key), value)
        })
    }

    /// From the first key of some pairs to the last, `None` for no pairs.
    pub fn span(&self, pairs: &Range<usize>) -> Option<Span> {
        let last = pairs.end.checked_sub(1).filter(|last| *last >= pairs.start)?;
        Some(Span::new(Key::copy_from(self.key(pairs.start)), Some(Key::copy_from(self.key(last)).next())))
    }

    /// How many of some pairs come before the first that lies beyond a span. All lie behind its start.
    pub fn count_in(&self, pairs: &Range<usize>, span: &Span) -> usize {
        self.order[pairs.clone()].partition_point(|place| span.contains(self.key_at(place)))
    }
}

/// Eight bytes from a place on, with zeros where there are fewer.
fn number_at(key: &[u8], from: usize) -> u64 {
    let rest = &key[from..];
    if let Some(all) = rest.first_chunk() {
        return u64::from_be_bytes(*all);
    }
    let mut bytes = [0; 8];
    bytes[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn kept_pairs_are_searched_like_others(
            keys in prop::collection::btree_set("pre(fix-of-ten)?[ab\0]{0,3}", 1..30),
            sought in "p?(re)?(fix-of-ten)?[ab\0]{0,3}",
        ) {
            let mut end = 0;
            let ends = keys.iter().map(|key| { end += key.len(); (end, 0) }).collect();
            let all = keys.iter().flat_map(|key| key.bytes()).collect();
            let kept = KeyValues::kept((all, Vec::new()), ends, HeldBytes::default());
            prop_assert_eq!(kept.count_before(sought.as_bytes()), keys.iter().filter(|key| **key < sought).count());
        }

        /// Keys that differ early, late or only in their length come in the order of a map, each once.
        #[test]
        fn pairs_are_ordered_as_their_keys_are(
            common in "[ab]{0,3}",
            parts in prop::collection::vec(prop::collection::vec("(same|[ab\0]{0,12})[ab\0]{0,3}", 0..40), 0..5),
        ) {
            let keys: Vec<Vec<String>> =
                parts.iter().map(|part| part.iter().map(|key| format!("{common}{key}")).collect()).collect();
            let expected: BTreeMap<&[u8], &[u8]> =
                keys.iter().flatten().map(|key| (key.as_bytes(), key.as_bytes())).collect();
            let pack = |part: &Vec<String>| part.iter().map(|key| (key, key)).collect::<KeyValues>();
            let sorted = SortedKeyValues::new(keys.iter().map(pack).collect());
            let found: Vec<_> = (0..sorted.len()).map(|at| sorted.get(at)).collect();
            prop_assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn long_kept_pages_are_searched_across_their_blocks() {
        // Runs of keys share their eight bytes, and the last run has the greatest number.
        let key =
            |n: usize| [&[255 - u8::try_from((1_500 - n) / 7).unwrap(); 8][..], &n.to_be_bytes()].concat();
        for len in [63, 64, 65, 512, 513, 750] {
            let keys: Vec<Vec<u8>> = (750 - len..750).map(|n| key(2 * n + 1)).collect();
            let ends = (1..=len).map(|n| (16 * n, 0)).collect();
            let kept = KeyValues::kept((keys.concat(), Vec::new()), ends, HeldBytes::default());
            for sought in (0..=1_500).map(key) {
                assert_eq!(kept.count_before(&sought), keys.partition_point(|key| *key < sought), "{len}");
            }
        }
    }

    #[test]
    fn pairs_can_be_cut_off_and_taken_apart() {
        let all: KeyValues = [("a", "1"), ("", "22"), ("ccc", "")].into_iter().collect();
        let pair = |(key, value): (&str, &str)| {
            (Key::copy_from(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()))
        };
        assert_eq!(
            all.clone().into_iter().collect::<Vec<_>>(),
            [("a", "1"), ("", "22"), ("ccc", "")].map(pair)
        );
        for len in 0..5 {
            let mut some = all.clone();
            some.truncate(len);
            assert_eq!(some, all.iter().take(len).collect());
            assert_eq!(some.last(), all.iter().take(len).last());
        }
    }

    #[test]
    fn a_part_is_like_pairs_of_its_own() {
        let all: KeyValues = [("a", "1"), ("b", "22"), ("d", "333"), ("e", "")].into_iter().collect();
        let (part, own) = (all.slice(1..4).slice(0..2), [("b", "22"), ("d", "333")].into_iter().collect());
        assert_eq!(part, own);
        assert_eq!(part.clone().into_lengths(), own.into_lengths());
        assert_eq!([b"a", b"b", b"c", b"e"].map(|key| part.count_before(key)), [0, 0, 1, 2]);
        let within = |bytes| {
            let mut some = all.slice(1..4);
            some.truncate_bytes(bytes);
            some.len()
        };
        assert_eq!([0, 3, 4, 7, 8].map(within), [1, 1, 2, 2, 3]);
    }

    #[test]
    fn lengths_that_are_not_those_of_the_bytes_are_refused() {
        let all: KeyValues = [("a", "1"), ("", "22"), ("ccc", "")].into_iter().collect();
        let (keys, values, lengths) = all.clone().into_lengths();
        assert_eq!(lengths, [1, 1, 0, 2, 3, 0]);
        let read = |lengths: &[u32]| KeyValues::from_lengths(keys.clone(), values.clone(), lengths);
        assert_eq!(read(&lengths), Some(all));
        for wrong in [&[1, 1, 0, 2, 3][..], &[1, 1, 0, 2], &[1, 1, 0, 2, 4, 0], &[1, 1, 0, 1, 3, 0], &[]] {
            assert_eq!(read(wrong), None);
        }
    }

    #[test]
    fn parts_of_the_order_have_spans() {
        let pairs = |keys: &[&str]| keys.iter().map(|key| (key, "")).collect::<KeyValues>();
        let sorted = SortedKeyValues::new(vec![pairs(&["d", "b"]), pairs(&["a", "c"])]);
        let span = Span::new(Key::copy_from(b"a"), Some(Key::copy_from(b"c")));
        assert_eq!(sorted.count_in(&(0..4), &span), 2);
        assert_eq!(sorted.span(&(1..3)), Some(Span::new(Key::copy_from(b"b"), Some(Key::copy_from(b"c\0")))));
        assert_eq!(sorted.span(&(2..2)), None);
    }
}
