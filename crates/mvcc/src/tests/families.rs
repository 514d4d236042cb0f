//! Reads of one member of a family against a model (N-1), with cached pages and gaps; and their cost.

use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, family};
use meridian_storage::{Gaps, PageCache};
use meridian_types::{ChangePosition, FamilyMember, SeededRng};

use super::*;
use crate::member::SKIPS_MAX;
use crate::planted::{PLANTED, Planted};

/// The ids 256 have a zero byte, which the keys of versions escape.
const FAMILY: TableId = TableId::new(256);
const MEMBERS: [(u32, u32); 4] = [(17, 1), (256, 1), (256, 2), (300, 1)];

fn key(tenant: u64, (storage, index): (u32, u32), row: u64) -> Key {
    let mut key = KeyBuilder::index(FAMILY, family::INDEX);
    key.push_int(tenant as i64, Direction::Ascending);
    key.push_child(TableId::new(storage.into()), IndexId::new(index));
    if row > 0 {
        key.push_int(row as i64, Direction::Ascending);
    }
    key.finish()
}

fn span_of((storage, index): (u32, u32)) -> Span {
    family::bounds(FAMILY).of_member(FamilyMember::from_numbers(storage, index))
}

/// An engine with the caches of a node. It counts the moves of its cursors.
struct Store {
    engine: MemoryEngine,
    pages: PageCache,
    gaps: Gaps,
    moves: AtomicUsize,
    model: Model,
    now: u64,
}

impl Store {
    fn new(cache_bytes: usize) -> Self {
        let (pages, gaps) = (PageCache::new(cache_bytes, 1), Gaps::new(cache_bytes, 2));
        Store {
            engine: MemoryEngine::new(),
            pages,
            gaps,
            moves: AtomicUsize::new(0),
            model: Model::new(),
            now: 0,
        }
    }

    fn commit(&mut self, keys: impl Iterator<Item = Key>, is_live: bool) {
        self.now += 1;
        let (mut batch, value) = (WriteBatch::new(), is_live.then(|| self.now.to_be_bytes().to_vec()));
        let push = |out: &mut Vec<u8>, stored: &[u8]| out.extend(version::user_key_around(stored).as_bytes());
        for key in keys {
            write_version(&mut batch, key.as_bytes(), ts(self.now), value.as_deref());
            self.model.entry(key.as_bytes().to_vec()).or_default().insert(self.now, value.clone());
            let stored = version::encode(key.as_bytes(), ts(self.now));
            self.pages.written(std::iter::once(&stored[..]), push);
            self.gaps.written(version::row_prefix(&stored).into_iter(), push);
        }
        self.engine.write(batch, Durability::Buffered).unwrap();
    }

    fn kept(&self, at: Timestamp) -> KeptRows<'_> {
        KeptRows::new(self, at, None, None).unwrap()
    }

    /// The rows of all pages.
    fn rows(&self, options: &ScanOptions<'_>, is_cached: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
        let (mut rest, mut all) = (Some(options.span.clone()), Vec::new());
        while let Some(span) = rest {
            let options = ScanOptions { span: &span, ..*options };
            let page = match is_cached {
                true => self.kept(options.at).scan(&options),
                false => scan(self, &options).map(|page| (page.rows, page.resume)),
            };
            let (rows, resume) = page.unwrap();
            all.extend(rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
            rest = resume;
        }
        all
    }

    /// The numbers of versions above `since` that all pages of the history have, and all pages for a standby.
    fn count_versions(&self, span: &Span, since: u64) -> [usize; 2] {
        let (mut counts, until, max_bytes) = ([0; 2], ts(self.now), 1 << 30);
        let mut rest = Some(span.clone());
        while let Some(span) = rest {
            let (after, end) = (ChangePosition::end_of(ts(since)), ChangePosition::end_of(until));
            let options = HistoryOptions { span: &span, after, end, max_bytes, keys: None, marks: None };
            let (page, left) = history(self, &options).unwrap();
            counts[0] += page.changes.len();
            rest = left;
        }
        let mut rest = Some(span.clone());
        while let Some(span) = rest {
            let (after, keys, parts, marks) = (Some(ts(since)), None, None, None);
            let interval = Interval {
                span: &span,
                after,
                until,
                first_until: until,
                keys,
                parts,
                marks,
                max_bytes,
                max_rows: 20,
            };
            let page = versions_during(self, &interval).unwrap();
            counts[1] += page.versions.len();
            rest = page.resume.map(|resume| span.starting_at(resume.key));
        }
        counts
    }

    fn take_moves(&self) -> usize {
        self.moves.swap(0, Ordering::Relaxed)
    }
}

impl Reader for Store {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        Box::new(Counted(self.engine.cursor(family, span), &self.moves))
    }

    fn pages(&self) -> Option<&PageCache> {
        Some(&self.pages)
    }

    fn gaps(&self) -> Option<&Gaps> {
        Some(&self.gaps)
    }
}

struct Counted<'a>(Box<dyn Cursor + 'a>, &'a AtomicUsize);

impl Counted<'_> {
    fn moved(&mut self) -> &mut dyn Cursor {
        self.1.fetch_add(1, Ordering::Relaxed);
        &mut *self.0
    }
}

impl Cursor for Counted<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        self.moved().seek(key)
    }

    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        self.moved().seek_before(key)
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        self.moved().first()
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        self.moved().last()
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        self.moved().next()
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        self.moved().prev()
    }

    fn key(&self) -> &[u8] {
        self.0.key()
    }

    fn value(&self) -> &[u8] {
        self.0.value()
    }
}

fn any_section(rng: &mut SeededRng) -> (u64, (u32, u32)) {
    ([0, 5, 255, 256][rng.below(4) as usize], MEMBERS[rng.below(4) as usize])
}

fn any_key(rng: &mut SeededRng) -> Key {
    let (tenant, member) = any_section(rng);
    key(tenant, member, rng.below(12))
}

fn any_span(rng: &mut SeededRng) -> Span {
    let (tenant, member) = any_section(rng);
    match rng.below(8) {
        0 => family::bounds(FAMILY),
        1 => span_of((member.0, 0)),
        2 => Span::prefix(&key(tenant, member, 0)),
        3 => span_of(member).starting_at(any_key(rng)),
        4 => span_of(member).ending_at(Some(any_key(rng))),
        _ => span_of(member),
    }
}

/// Makes one read of each kind, and names the first that differs from the model.
fn wrong_read(store: &Store, rng: &mut SeededRng) -> Option<&'static str> {
    let (span, since, point) = (any_span(rng), store.now.saturating_sub(rng.below(6)), any_key(rng));
    let (at, reverse) = (if rng.chance(1, 4) { since } else { store.now }, rng.chance(1, 3));
    let inside = store.model.iter().filter(|(key, _)| span.contains(key));
    let mut rows: Vec<_> =
        inside.clone().filter_map(|(key, row)| Some((key.clone(), sees(row, at)?.1.to_vec()))).collect();
    if reverse {
        rows.reverse();
    }
    let newer: usize = inside.clone().map(|(_, row)| row.range(since + 1..).count()).sum();
    // The deletion of an absent row is a version, but no change.
    let changes = inside.clone().flat_map(|(_, row)| {
        row.range(since + 1..).filter(move |(at, value)| value.is_some() || sees(row, **at - 1).is_some())
    });
    let value = store.model.get(point.as_bytes()).and_then(|row| Some(sees(row, at)?.1));
    let options = ScanOptions { span: &span, reverse, limit_rows: 1 + rng.below(30) as usize, ..all(at) };
    let checks = [
        ("scan", store.rows(&options, false) == rows),
        ("cached scan", store.rows(&options, true) == rows),
        ("cached row", store.kept(ts(at)).get(point.as_bytes()).is_none_or(|kept| kept.as_deref() == value)),
        ("proof", has_changed(store, &span, (ts(since), ts(store.now)), None) == Ok(newer > 0)),
        ("versions", store.count_versions(&span, since) == [changes.count(), newer]),
        ("emptiness", is_empty(store, &span) == Ok(inside.count() == 0)),
    ];
    checks.into_iter().find(|(_, is_right)| !is_right).map(|(read, _)| read)
}

fn first_failure() -> Option<(u64, &'static str)> {
    (0..12).find_map(|seed| {
        let (mut rng, mut store) = (SeededRng::new(seed), Store::new(4_000 << (seed % 6)));
        (0..200).find_map(|_| {
            let ((tenant, member), first) = (any_section(&mut rng), rng.below(12));
            let rows = if rng.chance(1, 2) { 0..12 } else { first..first + 1 };
            store.commit(rows.map(|row| key(tenant, member, row)), rng.chance(1, 2));
            Some((seed, wrong_read(&store, &mut rng)?))
        })
    })
}

#[test]
fn no_read_of_a_member_depends_on_its_neighbours() {
    assert_eq!(first_failure(), None);
}

#[test]
fn the_model_finds_reads_that_mix_members() {
    for bug in [Planted::ScanTakesNeighbours, Planted::PageSpeaksForAll, Planted::GapSpeaksForAll] {
        PLANTED.set(Some(bug));
        let failure = first_failure();
        PLANTED.set(None);
        assert!(failure.is_some(), "{bug:?}");
    }
}

#[test]
fn a_scan_pays_for_directories_and_not_for_the_rows_of_neighbours() {
    let mut store = Store::new(1 << 20);
    let rows = |member| (0..2_000).map(move |n| key(n / 200, member, n % 200));
    MEMBERS.into_iter().for_each(|member| store.commit(rows(member), member == MEMBERS[1]));
    let span = span_of(MEMBERS[1]);
    let cost = |store: &Store, reverse, is_cached| {
        let options = ScanOptions { span: &span, reverse, ..all(store.now) };
        (store.rows(&options, is_cached).len(), store.take_moves())
    };
    let cold = (2_000, 2_001 + 10 * 2 * (STEPS_BEFORE_SEEK.get() as usize + 1));
    assert_eq!([true, false, false].map(|reverse| cost(&store, reverse, true)), [cold, cold, (2_000, 0)]);
    store.commit(rows(MEMBERS[2]), true);
    assert_eq!([true, false].map(|reverse| cost(&store, reverse, true)), [(2_000, 0); 2], "the page stays");

    store.commit(rows(MEMBERS[1]), false);
    assert!(cost(&store, false, false).1 > 2_000);
    store.commit(rows(MEMBERS[0]), true);
    assert!(cost(&store, false, false) < (0, 40), "the gap stays");
}

#[test]
fn a_page_ends_among_directories_that_lack_its_member() {
    let (mut store, span, middle) = (Store::new(1 << 20), span_of(MEMBERS[1]), SKIPS_MAX.get() as u64 + 1);
    store.commit((0..=2 * middle).map(|tenant| key(tenant, MEMBERS[0], 0)), true);
    store.commit(std::iter::once(key(middle, MEMBERS[1], 1)), true);
    for reverse in [true, false] {
        let options = ScanOptions { span: &span, reverse, ..all(store.now) };
        store.take_moves();
        assert!(scan(&store, &options).unwrap().rows.is_empty());
        assert_eq!(store.take_moves(), 1 + SKIPS_MAX.get());
        assert_eq!([0; 3].map(|_| store.rows(&options, true).len()), [1; 3]);
    }
    assert_eq!(store.count_versions(&span, 0), [1; 2]);
    assert_eq!(hidden_in(&store, &span, 10).unwrap().rest, Some(span.starting_at(key(10, MEMBERS[0], 0))));
    let absent = span_of(MEMBERS[2]);
    assert_eq!((is_empty(&store, &absent), is_empty_within(&store, &absent, 10)), (Ok(true), Ok(None)));
}

#[test]
fn an_empty_member_gets_no_cached_page() {
    let mut store = Store::new(1 << 20);
    store.commit((0..300).map(|tenant| key(tenant, MEMBERS[0], 0)), true);
    assert_eq!(store.kept(ts(store.now)).warm(&span_of(MEMBERS[1])), Ok(Warmed::Passed(None)));
}
