//! One page of the [`crate::PageCache`], and its record of the rows that were written since it was read.

use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use meridian_types::{Key, KeyValues, Span, Timestamp};

/// A page is worn out when one part in so many of its rows has changed.
const WORN_PART: usize = 8;

/// The times from which reads see just the rows of a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Since {
    /// For a read from which no version is hidden.
    pub written: Timestamp,
    /// For any read. A large transaction's versions are shown later than they are written.
    pub shown: Timestamp,
}

/// The rows of a span as the present saw them.
///
/// The page has a *slot* for each row, and one for the keys before each row and after the last. A write marks the slot
/// of its key. Invariant: in every unmarked slot, the page has the newest version of each row.
#[derive(Debug)]
pub struct KeptPage {
    /// The versions of all keys that it speaks for.
    pub versions: Span,
    /// These keys. In a family it names their member: the keys of others were skipped, and are not absent.
    pub span: Span,
    /// By their own keys.
    pub rows: KeyValues,
    pub since: Since,
    /// One bit for each slot.
    marked: Box<[AtomicU64]>,
    marked_count: AtomicUsize,
}

impl KeptPage {
    /// A page in which nothing has changed yet.
    pub fn new(versions: Span, span: Span, rows: KeyValues, since: Since) -> Self {
        let marked = (0..=2 * rows.len() / 64).map(|_| AtomicU64::new(0)).collect();
        KeptPage { versions, span, rows, since, marked, marked_count: AtomicUsize::new(0) }
    }

    /// Row `n` has the slot `2n + 1`.
    fn slot_of(&self, key: &[u8]) -> usize {
        let before = self.rows.count_before(key);
        2 * before + usize::from(before < self.rows.len() && self.rows.get(before).0 == key)
    }

    /// Notes that a key of its span has a version which the page lacks.
    pub fn mark(&self, key: &[u8]) {
        if self.is_worn() {
            return;
        }
        let slot = self.slot_of(key);
        let bit = 1 << (slot % 64);
        // The count comes first, so that a second writer of the slot never returns while it is zero.
        if self.marked[slot / 64].load(Ordering::SeqCst) & bit == 0 {
            self.marked_count.fetch_add(1, Ordering::SeqCst);
            self.marked[slot / 64].fetch_or(bit, Ordering::SeqCst);
        }
    }

    /// A page that is worn out answers nothing, and its writes are no longer noted.
    pub fn is_worn(&self) -> bool {
        self.marked_count.load(Ordering::SeqCst) > self.rows.len() / WORN_PART + 1
    }

    fn are_unmarked(&self, slots: RangeInclusive<usize>) -> bool {
        let (first, last) = slots.into_inner();
        let is_clear = |word: usize| {
            let from = if word == first / 64 { u64::MAX << (first % 64) } else { u64::MAX };
            let to = if word == last / 64 { u64::MAX >> (63 - last % 64) } else { u64::MAX };
            self.marked[word].load(Ordering::SeqCst) & from & to == 0
        };
        // Most pages have no mark, and the bits are one more miss of the processor's cache.
        self.marked_count.load(Ordering::SeqCst) == 0
            || (!self.is_worn() && (first / 64..=last / 64).all(is_clear))
    }

    /// The value of a key in its span: `Some(None)` if there is no such row, and `None` if the page does not know.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let slot = self.slot_of(key);
        self.are_unmarked(slot..=slot).then(|| (slot % 2 == 1).then(|| self.rows.get(slot / 2).1))
    }

    /// True if these rows are unchanged, and no row has come between or beside them.
    pub fn is_current(&self, rows: &Range<usize>) -> bool {
        self.are_unmarked(2 * rows.start..=2 * rows.end)
    }

    /// The first key of a slot. Behind the last slot it is the end of the page.
    fn start_of(&self, slot: usize) -> Option<Key> {
        match slot {
            0 => Some(self.span.start.clone()),
            _ if slot > 2 * self.rows.len() => self.span.end.clone(),
            _ if slot % 2 == 1 => Some(Key::copy_from(self.rows.get(slot / 2).0)),
            _ => Some(Key::copy_from(self.rows.get(slot / 2 - 1).0).next()),
        }
    }

    /// Each run of marked slots, in ascending order: its rows in this page, and all its keys. `None` if the page is worn
    /// out, and so lacks marks.
    pub fn changes(&self) -> Option<Vec<(Range<usize>, Span)>> {
        let slots = 2 * self.rows.len() + 1;
        let is_marked = |slot: usize| self.marked[slot / 64].load(Ordering::SeqCst) & (1 << (slot % 64)) != 0;
        let (mut changes, mut from) = (Vec::new(), 0);
        while let Some(first) = (from..slots).find(|slot| is_marked(*slot)) {
            from = (first + 1..slots).find(|slot| !is_marked(*slot)).unwrap_or(slots);
            changes
                .push((first / 2..from / 2, self.span.between(self.start_of(first)?, self.start_of(from))));
        }
        (!self.is_worn()).then_some(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_hides_only_its_own_slot_until_the_page_is_worn_out() {
        let rows: KeyValues = (0..100_u8).map(|n| ([2 * n], [n])).collect();
        let page = KeptPage::new(Span::ALL, Span::ALL, rows, Since::default());
        page.mark(&[62]);
        page.mark(&[127]);
        let unknown: Vec<u8> = (0..=255).filter(|key| page.get(&[*key]).is_none()).collect();
        assert_eq!(unknown, [62, 127]);
        assert_eq!([page.get(&[64]), page.get(&[65])], [Some(Some(&[32][..])), Some(None)]);
        let parts = [0..31, 0..32, 32..63, 32..64, 64..64, 65..100];
        assert_eq!(parts.map(|part| page.is_current(&part)), [true, false, true, false, false, true]);

        (200..=255).for_each(|key| page.mark(&[key]));
        let key = Key::copy_from;
        let changes = vec![
            (31..32, Span::new(key(&[62]), Some(key(&[62, 0])))),
            (64..64, Span::new(key(&[126, 0]), Some(key(&[128])))),
            (100..100, Span::new(key(&[198, 0]), None)),
        ];
        assert_eq!(page.changes(), Some(changes));
        assert!(!page.is_worn(), "keys after the last row share one slot");
        (0..11).for_each(|key| page.mark(&[key]));
        assert!(page.is_worn() && page.get(&[64]).is_none() && !page.is_current(&(65..70)));
        assert_eq!(page.changes(), None);
    }
}
