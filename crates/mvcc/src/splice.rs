//! Replaces some rows of a page within the page's own memory.
//!
//! A scan after scattered updates repairs every page of its table. Copies would need as much fresh memory as the table
//! has, and the kernel takes several times as long to provide that as the scan takes.

use std::ops::Range;

use meridian_types::{HeldBytes, KeyValues};

/// The rows that take the place of some rows of a page. Either may be none.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) old: Range<usize>,
    pub(crate) new: KeyValues,
}

/// Packed rows, as [`KeyValues::new`] takes them.
pub(crate) struct Spliced {
    keys: Vec<u8>,
    values: Vec<u8>,
    ends: Vec<(usize, usize)>,
}

impl Spliced {
    /// The replacements ascend and do not overlap. If another reader still has `page`, its bytes are copied first.
    pub(crate) fn of(page: KeyValues, replacements: &[Replacement]) -> Spliced {
        let (keys, values, mut lengths) = page.into_lengths();
        let (mut keys, mut values) = (Vec::from(keys), Vec::from(values));
        let starts: Vec<(usize, usize)> = [(0, 0)].into_iter().chain(ends_of(&lengths)).collect();
        let new: Vec<_> = replacements.iter().map(|each| each.new.clone().into_lengths()).collect();

        let (mut of_keys, mut of_values, mut of_lengths) = (Vec::new(), Vec::new(), Vec::new());
        for (Replacement { old, .. }, (keys, values, lengths)) in replacements.iter().zip(&new) {
            let (from, to) = (starts[old.start], starts[old.end]);
            of_keys.push((from.0..to.0, &keys[..]));
            of_values.push((from.1..to.1, &values[..]));
            of_lengths.push((2 * old.start..2 * old.end, &lengths[..]));
        }
        splice(&mut keys, &of_keys);
        splice(&mut values, &of_values);
        splice(&mut lengths, &of_lengths);
        Spliced { keys, values, ends: ends_of(&lengths).collect() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.keys.len() + self.values.len()
    }

    /// `held` accounts for the rows if they go into the cache.
    pub(crate) fn finish(self, held: Option<HeldBytes>) -> KeyValues {
        match held {
            Some(held) => KeyValues::kept((self.keys, self.values), self.ends, held),
            None => KeyValues::new(self.keys, self.values, self.ends),
        }
    }
}

/// Where each key and each value end, given their lengths in turn.
fn ends_of(lengths: &[u32]) -> impl ExactSizeIterator<Item = (usize, usize)> {
    let mut end = (0, 0);
    lengths.chunks_exact(2).map(move |pair| {
        end = (end.0 + pair[0] as usize, end.1 + pair[1] as usize);
        end
    })
}

/// [`Vec::splice`] for many ascending ranges, which moves each item at most once.
fn splice<T: Copy + Default>(items: &mut Vec<T>, edits: &[(Range<usize>, &[T])]) {
    // Each run of items that stay, with its new start.
    let mut runs = Vec::with_capacity(edits.len() + 1);
    let (mut from, mut to) = (0, 0);
    for (old, new) in edits {
        assert!(from <= old.start && old.start <= old.end, "the ranges of a splice ascend");
        runs.push((from..old.start, to));
        (from, to) = (old.end, to + (old.start - from) + new.len());
    }
    runs.push((from..items.len(), to));
    let len = to + items.len() - from;
    items.reserve_exact(len.saturating_sub(items.len()));
    items.resize(len.max(items.len()), T::default());

    // In these orders no run lands on one that has yet to move.
    let leftward = runs.iter().filter(|(run, to)| *to < run.start);
    let rightward = runs.iter().rev().filter(|(run, to)| *to > run.start);
    for (run, to) in leftward.chain(rightward) {
        items.copy_within(run.clone(), *to);
    }
    for ((run, to), (_, new)) in runs.iter().zip(edits) {
        items[to + run.len()..][..new.len()].copy_from_slice(new);
    }
    items.truncate(len);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    type Rows = Vec<(Vec<u8>, Vec<u8>)>;

    fn rows() -> impl Strategy<Value = Rows> {
        vec((vec(any::<u8>(), 0..4), vec(any::<u8>(), 0..9)), 0..4)
    }

    fn packed(rows: &Rows) -> KeyValues {
        rows.iter().cloned().collect()
    }

    proptest! {
        #[test]
        fn a_page_gets_its_new_rows_and_its_readers_keep_the_old(
            parts in vec((rows(), rows(), rows()), 0..6),
            is_read: bool,
        ) {
            let (mut before, mut after, mut replacements) = (Rows::new(), Rows::new(), Vec::new());
            for (old, new, kept) in parts {
                replacements.push(Replacement { old: before.len()..before.len() + old.len(), new: packed(&new) });
                before.extend(old.into_iter().chain(kept.clone()));
                after.extend(new.into_iter().chain(kept));
            }
            let page = packed(&before);
            let reader = is_read.then(|| page.clone());
            prop_assert_eq!(Spliced::of(page, &replacements).finish(None), packed(&after));
            prop_assert!(reader.is_none_or(|rows| rows == packed(&before)));
        }
    }

    #[test]
    fn a_page_that_nobody_reads_keeps_its_memory() {
        let page: KeyValues = (0..100_u8).map(|n| ([n], [n; 50])).collect();
        let place = page.get(0).1.as_ptr();
        let new = [([7], [0; 40])].into_iter().collect();
        let spliced = Spliced::of(page, &[Replacement { old: 7..8, new }]);
        assert_eq!(spliced.values.as_ptr(), place);
    }
}
