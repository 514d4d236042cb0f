//! Repairs of cached pages against the engine, with writes and rival scans between their steps.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_storage::PageCache;
use meridian_types::SeededRng;

use super::*;
use crate::planted::{MEANWHILE, PLANTED, Planted};

/// The even keys below this have rows at first.
const KEYS: u8 = 240;

const SEEDS: u64 = 20;

/// An engine with a page cache.
struct Store {
    engine: MemoryEngine,
    pages: PageCache,
    now: AtomicU64,
}

impl Reader for Store {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.engine.cursor(family, span)
    }

    fn pages(&self) -> Option<&PageCache> {
        Some(&self.pages)
    }
}

impl Store {
    fn loaded() -> Store {
        let store =
            Store { engine: MemoryEngine::new(), pages: PageCache::new(1 << 20, 1), now: AtomicU64::new(0) };
        (0..KEYS).step_by(2).for_each(|key| store.commit(key, true));
        store
    }

    fn now(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    fn commit(&self, key: u8, is_live: bool) {
        let (now, mut batch) = (self.now.fetch_add(1, Ordering::Relaxed) + 1, WriteBatch::new());
        write_version(&mut batch, &[key], ts(now), is_live.then_some(&now.to_be_bytes()[..]));
        self.engine.write(batch, Durability::Buffered).unwrap();
        let stored = version::encode(&[key], ts(now));
        self.pages.written(std::iter::once(&stored[..]), |row, _| row.push(key));
    }

    fn commit_any(&self, rng: &mut SeededRng) {
        self.commit(rng.below(KEYS.into()) as u8, rng.chance(2, 3));
    }

    /// `true` if a scan through the cache has the rows of the engine.
    fn scans_right(&self, at: u64, limit_rows: usize) -> bool {
        let (span, at) = (&Span::ALL, ts(at));
        let whole =
            ScanOptions { span, at, reverse: false, limit_rows: 999, limit_bytes: 1 << 20, marks: None };
        let (mut rest, mut found) = (Some(Span::ALL), Vec::new());
        while let Some(span) = rest {
            let options = ScanOptions { span: &span, limit_rows, ..whole };
            let (rows, resume) = KeptRows::new(self, at, None, None).unwrap().scan(&options).unwrap();
            found.extend(rows);
            rest = resume;
        }
        found.into_iter().collect::<KeyValues>() == scan(&self.engine, &whole).unwrap().rows
    }
}

fn is_right(seed: u64) -> bool {
    let (store, mut rng) = (Rc::new(Store::loaded()), SeededRng::new(seed));
    let (rival, mut dice) = (Rc::clone(&store), SeededRng::new(!seed));
    MEANWHILE.set(Some(Box::new(move || {
        if dice.chance(1, 6) {
            rival.scans_right(rival.now(), 999);
        }
        if dice.chance(1, 3) {
            rival.commit_any(&mut dice);
        }
    })));
    let is_right = (0..100).all(|_| {
        if rng.chance(1, 2) {
            store.commit_any(&mut rng);
        }
        let past = if rng.chance(1, 3) { rng.below(4) } else { 0 };
        store.scans_right(store.now() - past, if rng.chance(1, 2) { 40 } else { 999 })
    });
    MEANWHILE.set(None);
    is_right
}

#[test]
fn no_write_is_lost_between_the_steps_of_a_repair() {
    assert_eq!((0..SEEDS).find(|seed| !is_right(*seed)), None);
}

#[test]
fn the_model_finds_repairs_that_leave_stale_rows() {
    for bug in [
        Planted::MarksBeforeFilling,
        Planted::RepairOfFormerPage,
        Planted::RepairKeepsSince,
        Planted::RepairForgetsNewer,
    ] {
        PLANTED.set(Some(bug));
        let is_missed = (0..SEEDS).all(is_right);
        PLANTED.set(None);
        assert!(!is_missed, "{bug:?}");
    }
}

#[test]
fn a_repair_reads_only_the_marked_slots() {
    let store = Store::loaded();
    assert!(store.scans_right(store.now(), 999));
    // The cache is not told, so this row stays in the page unless the engine is asked for it.
    let mut batch = WriteBatch::new();
    erase_span(&mut batch, &Span::new(Key::new(vec![100]), Some(Key::new(vec![101]))));
    store.engine.write(batch, Durability::Buffered).unwrap();
    for (key, is_live) in [(0, false), (99, true), (102, true), (255, true)] {
        store.commit(key, is_live);
    }
    assert!(!store.scans_right(store.now(), 999));
    let mut kept = KeptRows::new(&store, ts(store.now()), None, None).unwrap();
    let exists = [0, 99, 100, 102, 255].map(|key: u8| kept.get(&[key]).map(|value| value.is_some()));
    assert_eq!(exists, [false, true, true, true, true].map(Some));
}

#[test]
fn the_values_of_a_long_fetch_share_allocations_and_keep_no_page_alive() {
    let store = Store::loaded();
    assert!(store.scans_right(store.now(), 999));
    let mut kept = KeptRows::new(&store, ts(store.now()), None, None).unwrap();
    let values: Vec<Bytes> = (0..KEYS).step_by(2).map(|key| kept.get(&[key]).unwrap().unwrap()).collect();
    assert!(values.iter().zip(1_u64..).all(|(value, at)| value[..] == at.to_be_bytes()));

    let alone = values.iter().filter(|value| value.is_unique()).count();
    assert!(values[0].is_unique() && alone < values.len() / 10, "{alone} values have their own allocation");
    let page = store.pages.find(None, &version::encode(&[0], ts(1))).unwrap();
    assert!(values.iter().zip(page.rows.iter()).all(|(value, (_, own))| value.as_ptr() != own.as_ptr()));
}

/// The page is older than a split at the key 120. Only the right shard knows that its version is hidden.
#[test]
fn a_repair_does_not_show_the_hidden_versions_of_another_shard() {
    let store = Store::loaded();
    assert!(store.scans_right(store.now(), 999));
    let (mark, mut batch) = (ts(store.now() + 1), WriteBatch::new());
    crate::hide_version(&mut batch, &[200], mark, mark, Some(&b"hidden"[..]));
    store.engine.write(batch, Durability::Buffered).unwrap();
    let stored = version::encode(&[200], mark);
    store.pages.written(std::iter::once(&stored[..]), |row, _| row.push(200));
    store.commit(10, true);

    let (left, at) = (Span::ALL.ending_at(Some(Key::new(vec![120]))), ts(store.now()));
    let options =
        ScanOptions { span: &left, at, reverse: false, limit_rows: 999, limit_bytes: 1 << 20, marks: None };
    let (rows, _) = KeptRows::new(&store, at, None, None).unwrap().scan(&options).unwrap();
    assert_eq!(rows, scan(&store.engine, &options).unwrap().rows);

    let marks = crate::Marks { shown: [(mark, None)].into(), settled: ts(0) };
    let right = Span::new(Key::new(vec![120]), None);
    let options = ScanOptions { span: &right, marks: Some(&marks), ..options };
    let (rows, _) = KeptRows::new(&store, at, Some(&marks), None).unwrap().scan(&options).unwrap();
    assert_eq!(rows, scan(&store.engine, &options).unwrap().rows);
}
