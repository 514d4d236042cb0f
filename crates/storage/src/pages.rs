//! Pages of rows that stay in memory, because they were scanned or are probed often (docs/decisions/0062).
//!
//! A page has the newest version of every row in its span. So it answers any read at or above the newest of them, without a
//! look at the engine. A write marks its row in the page, and reads of that row go to the engine from then on.
//!
//! ```text
//!   scan                                 writer
//!     begin(a..z) -> filling
//!     reads a..m from the engine         writes k to the engine
//!                                        written(k): a page with k marks it; the filling notes k
//!     keep(page a..m) -> marks k
//! ```
//! Invariants: pages do not overlap. Apart from its marked rows, a page has what the engine has, but for writes that have
//! not returned yet: a read at a timestamp that such a write may reach waits for it before asking (I-8). Spans and keys here
//! are those of versions, unless they are called *rows*.
//!
//! Each member of a family has its own pages, which may overlap those of others. Only its reads find them, and only its
//! writes mark them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use meridian_tuning::tunable;
use meridian_types::{ByMember, FamilyMember, HeldBytes, Key, ReadMostly, Span, limits};
use parking_lot::Mutex;

use crate::KeptPage;

tunable! {
    /// Scans that stop and go on leave small pages between others. A page that is read anew takes their place.
    const SMALL_ROWS: usize = limits::SCAN_PAGE_ROWS / 4, small = 2;
}

/// A page gives way to a new one when scans have read so many times what the cache holds, and not this page. Were the
/// oldest one to go at once, a table that is a little larger than the cache would never be found in it.
const IDLE_ROUNDS: u64 = 8;

tunable! {
    /// Rows that a filling notes. At a further write it gives up the rest of its span.
    const RACED_MAX: usize = 256, small = 1;

    /// The usual least number of rows of a page that is kept, and of a gap.
    pub const PAGE_ROWS_MIN: usize = 64, eager = 1;

    /// A bound on the cache, beside the limit that its owner sets.
    const BYTES_MAX: usize = usize::MAX, small = 32 << 10;
}

#[derive(Debug)]
struct Entry {
    page: Arc<KeptPage>,
    used: AtomicU64,
}

/// A scan that wants to keep its page.
#[derive(Debug)]
struct Pending {
    member: Option<FamilyMember>,
    raced: Mutex<Raced>,
}

/// The writes that have come since a scan began.
#[derive(Debug)]
struct Raced {
    /// From where the scan began, as far as `rows` has all writes.
    known: Span,
    rows: Vec<Key>,
}

#[derive(Debug, Default)]
struct State {
    pages: ByMember<Pages>,
    /// Where the search for a page that can go stopped last.
    hand: (Option<FamilyMember>, Key),
}

/// Disjoint pages by their starts.
#[derive(Debug, Default)]
struct Pages(BTreeMap<Key, Entry>);

impl Pages {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, key: &[u8]) -> Option<&Entry> {
        let (_, entry) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        entry.page.versions.contains(key).then_some(entry)
    }

    /// The page that has the keys just before `end`.
    fn before(&self, end: &[u8]) -> Option<&Entry> {
        let (_, entry) = self.0.range::<[u8], _>((Unbounded, Excluded(end))).next_back()?;
        entry.page.versions.end.as_ref().is_none_or(|own| own.as_bytes() >= end).then_some(entry)
    }

    fn after(&self, key: &[u8]) -> impl Iterator<Item = &Entry> {
        self.0.range::<[u8], _>((Excluded(key), Unbounded)).map(|(_, entry)| entry)
    }

    fn remove(&mut self, span: &Span) {
        let start = span.start.as_bytes();
        let inside =
            self.after(start).take_while(|entry| span.contains(entry.page.versions.start.as_bytes()));
        let starts: Vec<Key> =
            self.at(start).into_iter().chain(inside).map(|entry| entry.page.versions.start.clone()).collect();
        for start in starts {
            self.0.remove(&start);
        }
    }
}

impl State {
    /// Removes a page, unless another has taken its place.
    fn remove_page(&mut self, page: &Arc<KeptPage>) {
        let Pages(own) = self.pages.entry(page.span.member());
        if own.get(&page.versions.start).is_some_and(|entry| Arc::ptr_eq(&entry.page, page)) {
            own.remove(&page.versions.start);
        }
        if own.is_empty() {
            self.pages.prune(Pages::is_empty);
        }
    }

    /// The page after the hand, going round all members.
    fn next_in_turn(&self) -> Option<&Entry> {
        let (member, key) = &self.hand;
        let later = self.pages.iter().filter(|(other, _)| other > member).map(|(_, pages)| pages);
        let own = self.pages.get(*member).and_then(|own| own.after(key.as_bytes()).next());
        own.or_else(|| later.chain(self.pages.values()).find_map(|pages| pages.0.values().next()))
    }

    /// Removes the next page in turn, if it was last used before some tick.
    fn evict(&mut self, before: u64) -> bool {
        let Some(entry) = self.next_in_turn() else { return false };
        let (page, is_idle) = (Arc::clone(&entry.page), entry.used.load(Ordering::Relaxed) < before);
        self.hand = (page.span.member(), page.versions.start.clone());
        if is_idle {
            self.remove_page(&page);
        }
        is_idle
    }

    /// Marks a written row in the pages of its member.
    fn mark_in_family(&self, key: &[u8], row: &[u8], worn: &mut Vec<Arc<KeptPage>>) {
        let Some(member) = FamilyMember::of(row) else { return };
        for entry in self.pages.members_covering(member).filter_map(|(_, pages)| pages.at(key)) {
            entry.mark(row, worn);
        }
    }
}

impl Entry {
    /// Marks a written row, and lists the page in `worn` if that wears it out.
    fn mark(&self, row: &[u8], worn: &mut Vec<Arc<KeptPage>>) {
        if !self.page.is_worn() {
            self.page.mark(row);
            worn.extend(self.page.is_worn().then(|| Arc::clone(&self.page)));
        }
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct PageCache {
    state: ReadMostly<State>,
    /// The fillings have a lock of their own: most scans turn out too short to keep, and must not stop other reads.
    /// Writers read the list while they hold `state`, so no page is kept between that and their marks.
    pending: Mutex<Vec<Arc<Pending>>>,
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
    pending: Arc<Pending>,
    /// The next page, before which this one has to end.
    pub next: Option<Arc<KeptPage>>,
}

impl PageCache {
    /// A cache of so many bytes, for pages of at least so many rows.
    pub fn new(bytes_max: usize, rows_min: usize) -> Self {
        PageCache {
            state: ReadMostly::default(),
            pending: Mutex::default(),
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

    /// The most bytes that it may take.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed).min(BYTES_MAX.get())
    }

    /// Has another limit from now on.
    pub fn resize(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        self.trim();
    }

    fn is_above(&self, more: usize) -> bool {
        self.bytes() + more > self.bytes_max()
    }

    /// Pages grow by what is derived from them.
    fn trim(&self) {
        // Each page takes the lock anew, so that reads and applies go on while gigabytes are freed.
        while self.is_above(0) && self.state.write().evict(u64::MAX) {}
    }

    /// False as long as nothing can be found, and no write matters.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::SeqCst)
    }

    /// The page that speaks for a key.
    pub fn find(&self, member: Option<FamilyMember>, key: &[u8]) -> Option<Arc<KeptPage>> {
        self.state.read().pages.get(member)?.at(key).map(|entry| self.take_up(entry))
    }

    /// The page that speaks for the keys just before `end`.
    pub fn find_before(&self, member: Option<FamilyMember>, end: &[u8]) -> Option<Arc<KeptPage>> {
        self.state.read().pages.get(member)?.before(end).map(|entry| self.take_up(entry))
    }

    fn take_up(&self, entry: &Entry) -> Arc<KeptPage> {
        entry.used.store(self.tick.load(Ordering::Relaxed), Ordering::Relaxed);
        Arc::clone(&entry.page)
    }

    /// Removes a page, so that its rows can be kept anew.
    pub fn discard(&self, page: &Arc<KeptPage>) {
        self.state.write().remove_page(page);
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

    /// To be called before a scan that wants to keep its page looks at the engine. `None` while the cache is off.
    pub fn begin(&self, member: Option<FamilyMember>, versions: &Span) -> Option<Filling<'_>> {
        if self.bytes_max() == 0 {
            return None;
        }
        self.is_in_use.store(true, Ordering::SeqCst);
        let raced = Mutex::new(Raced { known: versions.clone(), rows: Vec::new() });
        let pending = Arc::new(Pending { member, raced });
        self.pending.lock().push(Arc::clone(&pending));
        let state = self.state.read();
        let own = state.pages.get(member).into_iter();
        let mut later = own.flat_map(|own| own.after(versions.start.as_bytes())).take(2);
        let next = later.find(|entry| SMALL_ROWS.is_reached_by(entry.page.rows.len()));
        Some(Filling { cache: self, pending, next: next.map(|entry| Arc::clone(&entry.page)) })
    }

    /// Begins a filling that replaces a page. From then on, each write that the page lacks is marked in it, or reaches
    /// the filling. `None` if the page has left the cache, and so may have missed writes.
    pub fn begin_repair(&self, page: &Arc<KeptPage>) -> Option<Filling<'_>> {
        let member = page.span.member();
        let filling = self.begin(member, &page.versions)?;
        // The exclusive lock waits for the writers that have missed the filling, and are still marking.
        let state = self.state.write();
        let entry = state.pages.get(member).and_then(|own| own.0.get(&page.versions.start));
        entry.is_some_and(|entry| Arc::ptr_eq(&entry.page, page)).then_some(filling)
    }

    /// Versions were written to the engine, or removed. `push_row` appends the row of a version's key to a buffer.
    pub fn written<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, push_row: impl Fn(&mut Vec<u8>, &[u8])) {
        let mut keys = keys.peekable();
        if keys.peek().is_none() || !self.is_in_use() {
            return;
        }
        // Writes share the lock with reads. Only a page that they wear out needs it alone.
        let state = self.state.read();
        // A filling that begins later finds these writes in the engine.
        let fillings = self.pending.lock().clone();
        let (mut row, mut worn) = (Vec::new(), Vec::new());
        // Keys of a batch mostly ascend, and many lie in one page, or between the same two.
        let mut last: Option<&Entry> = None;
        let mut free: Option<(&[u8], Option<&Key>)> = None;
        while let Some(key) = keys.next() {
            for pending in &fillings {
                let mut raced = pending.raced.lock();
                if raced.known.contains(key) {
                    row.clear();
                    push_row(&mut row, key);
                    if pending.member.is_none_or(|member| member.owns(&row)) {
                        raced.note(key, &row);
                    }
                }
            }
            if state.pages.has_members() {
                row.clear();
                push_row(&mut row, key);
                state.mark_in_family(key, &row, &mut worn);
            }
            if free.is_some_and(|(from, to)| from <= key && to.is_none_or(|to| key < to.as_bytes())) {
                continue;
            }
            last =
                last.filter(|entry| entry.page.versions.contains(key)).or_else(|| state.pages.plain.at(key));
            match last {
                Some(entry) if !entry.page.is_worn() => {
                    row.clear();
                    push_row(&mut row, key);
                    entry.mark(&row, &mut worn);
                }
                None if keys.peek().is_some() => {
                    free = Some((
                        key,
                        state.pages.plain.after(key).next().map(|entry| &entry.page.versions.start),
                    ));
                }
                _ => {}
            }
        }
        drop(state);
        if !worn.is_empty() {
            // The pages are freed with the list, when the lock is gone.
            let mut state = self.state.write();
            worn.iter().for_each(|page| state.remove_page(page));
        }
    }

    /// Any version of a span may have been written or removed.
    pub fn forget(&self, versions: &Span) {
        if versions.is_empty() || !self.is_in_use() {
            return;
        }
        let mut state = self.state.write();
        state.pages.values_mut().for_each(|pages| pages.remove(versions));
        state.pages.prune(Pages::is_empty);
        for pending in self.pending.lock().iter() {
            let mut raced = pending.raced.lock();
            if raced.known.overlaps(versions) {
                raced.known.end = Some(versions.start.clone());
            }
        }
    }
}

impl Raced {
    fn note(&mut self, key: &[u8], row: &[u8]) {
        if RACED_MAX.is_reached_by(self.rows.len()) {
            self.known.end = Some(Key::copy_from(key));
        } else {
            self.rows.push(Key::copy_from(row));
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
            BYTES_MAX.note_crossing();
            let mut state = cache.state.write();
            let count: usize = state.pages.values().map(|pages| pages.0.len()).sum();
            let idle = cache.tick.load(Ordering::Relaxed).saturating_sub(IDLE_ROUNDS * count as u64);
            while cache.is_above(bytes) && state.evict(idle) {}
        }
        (!cache.is_above(bytes)).then(|| Arc::clone(&cache.held))
    }

    /// Keeps the page, with marks for the writes since the scan began. False if those were too many.
    pub fn keep(self, page: KeptPage) -> bool {
        let mut state = self.cache.state.write();
        assert_eq!(self.pending.member, page.span.member(), "a filling has watched another member");
        let raced = self.pending.raced.lock();
        raced
            .rows
            .iter()
            .map(Key::as_bytes)
            .filter(|row| page.span.contains(row))
            .for_each(|row| page.mark(row));
        let is_kept = raced.known.contains_span(&page.versions) && !page.is_worn();
        if is_kept {
            PAGE_ROWS_MIN.note_crossing();
            let own = state.pages.entry(page.span.member());
            own.remove(&page.versions);
            let used = AtomicU64::new(self.cache.tick.load(Ordering::Relaxed));
            own.0.insert(page.versions.start.clone(), Entry { page: Arc::new(page), used });
        }
        is_kept
    }
}

impl Drop for Filling<'_> {
    fn drop(&mut self) {
        self.cache.pending.lock().retain(|pending| !Arc::ptr_eq(pending, &self.pending));
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::KeyValues;

    use super::*;
    use crate::Since;

    fn span(page: u8) -> Span {
        Span::new(Key::new(vec![page]), Some(Key::new(vec![page + 1])))
    }

    fn write(cache: &PageCache, keys: &[&[u8]]) {
        cache.written(keys.iter().copied(), |row, key| row.extend_from_slice(key));
    }

    /// Reads a page of one row and 1,000 bytes as a scan does, and says whether it was found unchanged.
    fn scan(cache: &PageCache, page: u8, meanwhile: impl FnOnce()) -> bool {
        let found = cache.find(None, &[page]).is_some_and(|page| page.is_current(&(0..1)));
        cache.note_read(1);
        if !found {
            let filling = cache.begin(None, &span(page));
            meanwhile();
            if let Some(filling) = filling
                && let Some(held) = filling.room(1_000)
            {
                let rows = KeyValues::kept((vec![page], vec![0; 975]), vec![(1, 975)], held);
                filling.keep(KeptPage::new(span(page), span(page), rows, Since::default()));
            }
        }
        found
    }

    fn found_of(cache: &PageCache, pages: std::ops::Range<u8>) -> usize {
        pages.filter(|page| scan(cache, *page, || ())).count()
    }

    #[test]
    fn the_first_scan_keeps_pages_until_writes_wear_them_out() {
        let cache = PageCache::new(1 << 20, 1);
        assert_eq!([0; 3].map(|_| found_of(&cache, 0..10)), [0, 10, 10]);
        write(&cache, &[&[7, 1], &[2], &[2, 9], &[200]]);
        assert_eq!(cache.find(None, &[7]).unwrap().get(&[7]).map(|value| value.is_some()), Some(true));
        assert!(cache.find(None, &[2]).is_none());
        cache.forget(&Span::new(Key::new(vec![4, 5]), Some(Key::new(vec![6]))));
        assert_eq!(cache.bytes(), 7_000);
        assert_eq!([0; 2].map(|_| found_of(&cache, 0..10)), [6, 10]);
    }

    #[test]
    fn a_page_knows_the_writes_that_came_while_it_was_read() {
        let cache = PageCache::new(1 << 20, 1);
        scan(&cache, 0, || cache.forget(&Span::ALL));
        scan(&cache, 1, || write(&cache, &[&[1, 1]]));
        scan(&cache, 2, || write(&cache, &[&[1, 2], &[3]]));
        scan(&cache, 3, || write(&cache, &[&[3, 1][..]; RACED_MAX.usual() + 1]));
        let are_current =
            [0, 1, 2, 3].map(|page| cache.find(None, &[page]).map(|page| page.is_current(&(0..1))));
        assert_eq!(are_current, [None, Some(false), Some(true), None]);
    }

    #[test]
    fn a_table_that_does_not_fit_is_found_in_part_and_gives_way_when_it_is_idle() {
        let cache = PageCache::new(21_000, 1);
        assert_eq!([0; 5].map(|_| found_of(&cache, 0..60)), [0, 20, 20, 20, 20]);
        let later: Vec<usize> = (0..30).map(|_| found_of(&cache, 100..110)).collect();
        assert_eq!(later.last(), Some(&10), "{later:?}");
        assert!(cache.bytes() <= 21_000);
        cache.resize(0);
        assert_eq!((cache.bytes(), found_of(&cache, 100..110)), (0, 0));
    }
}
