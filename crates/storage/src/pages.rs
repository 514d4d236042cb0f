//! Pages of rows that stay in memory, because they are scanned again and again (docs/decisions/0062).
//!
//! A page has the newest version of every row in its span. So it answers any read at or above the newest of them, without a
//! look at the engine, until something is written into the span.
//!
//! ```text
//!   scan                                 writer
//!     begin(from a) -> filling
//!     reads a..m from the engine         writes k to the engine
//!                                        written(k): pages with k go; the filling notes k
//!     keep(page a..m) -> k is in it: not kept
//! ```
//! Invariants: pages do not overlap. A page has what the engine has, but for writes that have not returned yet: whoever reads at
//! a timestamp that such a write may reach waits for it before asking (I-8). All spans and keys here are those of versions.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use meridian_types::{HeldBytes, Key, KeyValues, ReadMostly, Span, SpanSet, Timestamp, limits};

/// Scans that stop and go on leave small pages between others. A page that is read anew takes their place.
const SMALL_ROWS: usize = limits::SCAN_PAGE_ROWS / 4;

/// Spans that are remembered as scanned once.
const SCANNED_MAX: usize = 4_096;

/// A page gives way to a new one when scans have read so many times what the cache holds, and not this page. Were the
/// oldest one to go at once, a table that is a little larger than the cache would never be found in it.
const IDLE_ROUNDS: u64 = 8;

/// The rows of a span as the present sees them.
#[derive(Debug)]
pub struct KeptPage {
    /// The versions of all keys that it speaks for.
    pub versions: Span,
    /// These keys.
    pub span: Span,
    /// By their own keys.
    pub rows: KeyValues,
    /// Reads at or above this see just these rows.
    pub since: Timestamp,
}

#[derive(Debug)]
struct Entry {
    page: Arc<KeptPage>,
    used: AtomicU64,
}

/// A scan that wants to keep its page.
#[derive(Debug)]
struct Pending {
    number: u64,
    /// From where it began, as far as nothing was written since.
    clean: Span,
}

#[derive(Debug, Default)]
struct State {
    pages: BTreeMap<Key, Entry>,
    pending: Vec<Pending>,
    next_number: u64,
    /// What is scanned once, as by a backup, is not worth its memory.
    scanned: SpanSet,
    /// Where the search for a page that can go stopped last.
    hand: Key,
}

impl State {
    fn at(&self, key: &[u8]) -> Option<&Entry> {
        let (_, entry) = self.pages.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        entry.page.versions.contains(key).then_some(entry)
    }

    fn after(&self, key: &[u8]) -> impl Iterator<Item = &Entry> {
        self.pages.range::<[u8], _>((Excluded(key), Unbounded)).map(|(_, entry)| entry)
    }

    fn remove(&mut self, span: &Span) {
        let start = span.start.as_bytes();
        let inside =
            self.after(start).take_while(|entry| span.contains(entry.page.versions.start.as_bytes()));
        let starts: Vec<Key> =
            self.at(start).into_iter().chain(inside).map(|entry| entry.page.versions.start.clone()).collect();
        for start in starts {
            self.pages.remove(&start);
        }
    }

    /// Removes the next page in turn, if it was last used before some tick.
    fn evict(&mut self, before: u64) -> bool {
        let next = self.after(self.hand.as_bytes()).chain(self.pages.values()).next();
        let Some(entry) = next else { return false };
        let is_idle = entry.used.load(Ordering::Relaxed) < before;
        self.hand = entry.page.versions.start.clone();
        is_idle && self.pages.remove(&self.hand).is_some()
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct PageCache {
    state: ReadMostly<State>,
    /// There may be pages, or scans that want to keep one. Until then reads and writes need no lock.
    is_in_use: AtomicBool,
    held: HeldBytes,
    bytes_max: AtomicUsize,
    rows_min: usize,
    /// Counts pages that scans have read, here or at the engine.
    tick: AtomicU64,
}

/// A scan whose page may be kept.
#[derive(Debug)]
pub struct Filling<'a> {
    cache: &'a PageCache,
    number: u64,
    /// The next page, before which this one has to end.
    pub next: Option<Arc<KeptPage>>,
}

impl PageCache {
    /// A cache of so many bytes, for pages of at least so many rows.
    pub fn new(bytes_max: usize, rows_min: usize) -> Self {
        PageCache {
            state: ReadMostly::default(),
            is_in_use: AtomicBool::new(false),
            held: HeldBytes::default(),
            bytes_max: AtomicUsize::new(bytes_max),
            rows_min,
            tick: AtomicU64::new(0),
        }
    }

    /// The bytes of its pages and of what was derived from them.
    pub fn bytes(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Has another limit from now on.
    pub fn resize(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        self.trim();
    }

    fn is_above(&self, more: usize) -> bool {
        self.bytes() + more > self.bytes_max.load(Ordering::Relaxed)
    }

    /// Pages grow by what is derived from them.
    fn trim(&self) {
        if self.is_above(0) {
            let mut state = self.state.write();
            while self.is_above(0) && state.evict(u64::MAX) {}
        }
    }

    /// False as long as nothing can be found, and no write matters.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::SeqCst)
    }

    /// The page that speaks for a key to a read at `at`.
    pub fn find(&self, key: &[u8], at: Timestamp) -> Option<Arc<KeptPage>> {
        let state = self.state.read();
        let entry = state.at(key).filter(|entry| entry.page.since <= at)?;
        entry.used.store(self.tick.load(Ordering::Relaxed), Ordering::Relaxed);
        Some(Arc::clone(&entry.page))
    }

    /// Whether a page of so many rows is worth keeping.
    pub fn counts(&self, rows: usize) -> bool {
        rows >= self.rows_min
    }

    /// A scan has read so many rows, here or at the engine.
    pub fn note_read(&self, rows: usize) {
        if self.counts(rows) {
            self.tick.fetch_add(1, Ordering::Relaxed);
            self.trim();
        }
    }

    /// A span was scanned: the next time its rows are kept.
    pub fn note_scanned(&self, versions: Span) {
        let mut state = self.state.write();
        if state.scanned.len() >= SCANNED_MAX {
            state.scanned = SpanSet::default();
        }
        state.scanned.insert(versions);
    }

    /// To be called before a scan from `start` on looks at the engine. `None` where its page would not be kept.
    pub fn begin(&self, start: &Key) -> Option<Filling<'_>> {
        if self.bytes_max.load(Ordering::Relaxed) == 0 || !self.state.read().scanned.contains(start) {
            return None;
        }
        self.is_in_use.store(true, Ordering::SeqCst);
        let mut state = self.state.write();
        state.next_number += 1;
        let number = state.next_number;
        state.pending.push(Pending { number, clean: Span::new(start.clone(), None) });
        let next = state.after(start.as_bytes()).take(2).find(|entry| entry.page.rows.len() >= SMALL_ROWS);
        Some(Filling { cache: self, number, next: next.map(|entry| Arc::clone(&entry.page)) })
    }

    /// Versions were written to the engine, or removed.
    pub fn written<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut keys = keys.peekable();
        if keys.peek().is_none() || !self.is_in_use() {
            return;
        }
        // Most writes concern no page, and must not hold up scans or each other.
        let state = self.state.read();
        let concerns = |key: &[u8]| {
            state.at(key).is_some() || state.pending.iter().any(|pending| pending.clean.contains(key))
        };
        while keys.next_if(|key| !concerns(key)).is_some() {}
        drop(state);
        if keys.peek().is_none() {
            return;
        }
        // Pages are freed when the lock is gone.
        let mut gone = Vec::new();
        let mut state = self.state.write();
        // Keys of a batch mostly ascend, and many lie between the same two pages.
        let mut free: Option<(&[u8], Option<Key>)> = None;
        for key in keys {
            for pending in state.pending.iter_mut().filter(|pending| pending.clean.contains(key)) {
                pending.clean.end = Some(Key::copy_from(key));
            }
            let is_free = |(from, to): &(&[u8], Option<Key>)| {
                *from <= key && to.as_ref().is_none_or(|to| key < to.as_bytes())
            };
            if free.as_ref().is_some_and(is_free) {
                continue;
            }
            if let Some(start) = state.at(key).map(|entry| entry.page.versions.start.clone()) {
                gone.push(state.pages.remove(&start));
            }
            free = Some((key, state.after(key).next().map(|entry| entry.page.versions.start.clone())));
        }
    }

    /// Any version of a span may have been written or removed.
    pub fn forget(&self, versions: &Span) {
        if versions.is_empty() || !self.is_in_use() {
            return;
        }
        let mut state = self.state.write();
        state.remove(versions);
        for pending in state.pending.iter_mut().filter(|pending| pending.clean.overlaps(versions)) {
            pending.clean.end = Some(versions.start.clone());
        }
    }
}

impl Filling<'_> {
    /// Makes room for a page of so many bytes, if some can be made; returns what counts them.
    pub fn room(&self, bytes: usize) -> Option<HeldBytes> {
        let cache = self.cache;
        // As much again for its columns.
        let bytes = 2 * bytes;
        if cache.is_above(bytes) {
            let mut state = cache.state.write();
            let idle =
                cache.tick.load(Ordering::Relaxed).saturating_sub(IDLE_ROUNDS * state.pages.len() as u64);
            while cache.is_above(bytes) && state.evict(idle) {}
        }
        (!cache.is_above(bytes)).then(|| Arc::clone(&cache.held))
    }

    /// Keeps the page, unless something was written into it since the scan began.
    pub fn keep(self, page: KeptPage) {
        let mut state = self.cache.state.write();
        let is_clean =
            |pending: &Pending| pending.number == self.number && pending.clean.contains_span(&page.versions);
        if state.pending.iter().any(is_clean) {
            state.remove(&page.versions);
            let used = AtomicU64::new(self.cache.tick.load(Ordering::Relaxed));
            state.pages.insert(page.versions.start.clone(), Entry { page: Arc::new(page), used });
        }
    }
}

impl Drop for Filling<'_> {
    fn drop(&mut self) {
        self.cache.state.write().pending.retain(|pending| pending.number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_nanos(10);

    fn span(page: u8) -> Span {
        Span::new(Key::new(vec![page]), Some(Key::new(vec![page + 1])))
    }

    /// Reads a page of 1,000 bytes as a scan does, and says whether it was found.
    fn scan(cache: &PageCache, page: u8, meanwhile: impl FnOnce()) -> bool {
        let found = cache.find(&[page], NOW).is_some();
        cache.note_read(1);
        if !found {
            let filling = cache.begin(&span(page).start);
            meanwhile();
            cache.note_scanned(span(page));
            if let Some(filling) = filling
                && let Some(held) = filling.room(1_000)
            {
                let rows = KeyValues::kept((vec![page], vec![0; 975]), vec![(1, 975)], held);
                filling.keep(KeptPage { versions: span(page), span: span(page), rows, since: NOW });
            }
        }
        found
    }

    fn found_of(cache: &PageCache, pages: std::ops::Range<u8>) -> usize {
        pages.filter(|page| scan(cache, *page, || ())).count()
    }

    #[test]
    fn the_second_scan_keeps_pages_until_something_is_written_into_them() {
        let cache = PageCache::new(1 << 20, 1);
        assert_eq!([0; 3].map(|_| found_of(&cache, 0..10)), [0, 0, 10]);
        assert!(cache.find(&[3], NOW.prev()).is_none(), "an older read may see other rows");
        cache.written([&[7, 1][..], &[2], &[2, 9], &[200]].into_iter());
        cache.forget(&Span::new(Key::new(vec![4, 5]), Some(Key::new(vec![6]))));
        assert_eq!(cache.bytes(), 6_000);
        assert_eq!([0; 2].map(|_| found_of(&cache, 0..10)), [6, 10]);
    }

    #[test]
    fn a_page_that_is_written_while_it_is_read_is_not_kept() {
        let cache = PageCache::new(1 << 20, 1);
        found_of(&cache, 0..3);
        scan(&cache, 0, || cache.written([&[0, 1][..]].into_iter()));
        scan(&cache, 1, || cache.forget(&Span::ALL));
        scan(&cache, 2, || cache.written([&[1][..], &[3]].into_iter()));
        assert_eq!([0, 1, 2].map(|page| cache.find(&[page], NOW).is_some()), [false, false, true]);
    }

    #[test]
    fn a_table_that_does_not_fit_is_found_in_part_and_gives_way_when_it_is_idle() {
        let cache = PageCache::new(21_000, 1);
        assert_eq!([0; 5].map(|_| found_of(&cache, 0..60)), [0, 0, 20, 20, 20]);
        let later: Vec<usize> = (0..30).map(|_| found_of(&cache, 100..110)).collect();
        assert_eq!(later.last(), Some(&10), "{later:?}");
        assert!(cache.bytes() <= 21_000);
        cache.resize(0);
        assert_eq!((cache.bytes(), found_of(&cache, 100..110)), (0, 0));
    }
}
