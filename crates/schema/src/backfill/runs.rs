//! Sorted runs of entries in memory, and their merge.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

use meridian_types::{KeyValues, SortedKeyValues};

/// Entries in key order. Each is three lengths (of the start that its key shares with the one before, of the key's
/// rest, and of its value), that rest, and the value.
pub(super) struct Run(Vec<u8>);

impl Run {
    pub(super) fn of(entries: Vec<KeyValues>) -> Run {
        let sorted = SortedKeyValues::new(entries);
        let mut bytes = Vec::with_capacity(sorted.bytes());
        let mut previous: &[u8] = &[];
        for at in 0..sorted.len() {
            let (key, value) = sorted.get(at);
            let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
            for mut length in [shared, key.len() - shared, value.len()] {
                while length >= 0x80 {
                    bytes.push(length as u8 | 0x80);
                    length >>= 7;
                }
                bytes.push(length as u8);
            }
            bytes.extend_from_slice(&key[shared..]);
            bytes.extend_from_slice(value);
            previous = key;
        }
        // A copy, because the allocator may not give the unused end back.
        Run(bytes.as_slice().to_vec())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// A run and its current entry.
struct Cursor {
    run: Vec<u8>,
    key: Vec<u8>,
    value: Range<usize>,
}

impl Cursor {
    /// Moves to the next entry, and returns the first 16 bytes of its key, padded with zeros.
    fn advance(&mut self) -> Option<u128> {
        let (mut at, mut lengths) = (self.value.end, [0; 3]);
        for length in &mut lengths {
            let mut shift = 0;
            loop {
                let byte = *self.run.get(at)?;
                *length |= usize::from(byte & 0x7f) << shift;
                (at, shift) = (at + 1, shift + 7);
                if byte < 0x80 {
                    break;
                }
            }
        }
        let [shared, rest, value] = lengths;
        self.key.truncate(shared);
        self.key.extend_from_slice(&self.run[at..at + rest]);
        self.value = at + rest..at + rest + value;
        let (mut start, known) = ([0; 16], self.key.len().min(16));
        start[..known].copy_from_slice(&self.key[..known]);
        Some(u128::from_be_bytes(start))
    }
}

/// A cursor in the heap, where the least key is the greatest element. `start` decides most comparisons.
struct Head {
    start: u128,
    cursor: Box<Cursor>,
}

impl Ord for Head {
    #[inline]
    fn cmp(&self, other: &Head) -> Ordering {
        other.start.cmp(&self.start).then_with(|| other.cursor.key.cmp(&self.cursor.key))
    }
}

impl PartialOrd for Head {
    #[inline]
    fn partial_cmp(&self, other: &Head) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Head) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

/// The entries of several runs in key order. A key that several runs have comes once for each.
pub(super) struct Merge(BinaryHeap<Head>);

impl Merge {
    pub(super) fn new(runs: Vec<Run>) -> Merge {
        let head = |run: Run| {
            let mut cursor = Box::new(Cursor { run: run.0, key: Vec::new(), value: 0..0 });
            Some(Head { start: cursor.advance()?, cursor })
        };
        Merge(runs.into_iter().filter_map(head).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next entries, until they have so many bytes.
    pub(super) fn take(&mut self, bytes: usize) -> KeyValues {
        let (mut keys, mut values, mut ends) = (Vec::<u8>::new(), Vec::<u8>::new(), Vec::new());
        while keys.len() + values.len() < bytes {
            let Some(mut head) = self.0.peek_mut() else { break };
            keys.extend_from_slice(&head.cursor.key);
            values.extend_from_slice(&head.cursor.run[head.cursor.value.clone()]);
            ends.push((keys.len(), values.len()));
            match head.cursor.advance() {
                Some(start) => head.start = start,
                None => drop(PeekMut::pop(head)),
            }
        }
        KeyValues::new(keys, values, ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_entries_are_merged_in_order() {
        let entry = |n: usize| {
            ([vec![0; n % 200], (n * 7919).to_string().into_bytes()].concat(), vec![n as u8; n % 300])
        };
        let mut all: Vec<_> = (0..2_000).map(entry).collect();
        let runs = all.chunks(300).map(|some| Run::of(vec![some.iter().cloned().collect()]));
        let mut merge = Merge::new(runs.chain([Run::of(Vec::new())]).collect());
        let mut merged = Vec::new();
        while !merge.is_empty() {
            merged.extend(merge.take(1_000).iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
        }
        all.sort();
        assert_eq!(merged, all);
    }
}
