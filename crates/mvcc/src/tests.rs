mod families;
mod repairs;

use std::collections::BTreeMap;

use meridian_storage::{Durability, Engine, MemoryEngine};
use meridian_types::{Key, KeyValues};
use proptest::prelude::*;

use super::*;

type Model = BTreeMap<Vec<u8>, BTreeMap<u64, Option<Vec<u8>>>>;

fn ts(ns: u64) -> Timestamp {
    Timestamp::from_nanos(ns)
}

fn load(model: &Model) -> MemoryEngine {
    let engine = MemoryEngine::new();
    let mut batch = WriteBatch::new();
    for (key, versions) in model {
        for (at, value) in versions {
            write_version(&mut batch, key, ts(*at), value.as_deref());
        }
    }
    engine.write(batch, Durability::Buffered).unwrap();
    engine
}

/// A row of a test: its key, and its versions with their timestamps.
type Row<'a> = (&'a str, &'a [(u64, Option<&'a str>)]);

fn model(rows: &[Row<'_>]) -> Model {
    let version = |(at, value): &(u64, Option<&str>)| (*at, value.map(|v| v.as_bytes().to_vec()));
    rows.iter()
        .map(|(key, versions)| (key.as_bytes().to_vec(), versions.iter().map(version).collect()))
        .collect()
}

fn sees(versions: &BTreeMap<u64, Option<Vec<u8>>>, at: u64) -> Option<(u64, &[u8])> {
    let (commit, value) = versions.range(..=at).next_back()?;
    Some((*commit, value.as_deref()?))
}

static EVERYTHING: Span = Span::ALL;

fn all(at: u64) -> ScanOptions<'static> {
    ScanOptions {
        span: &EVERYTHING,
        at: ts(at),
        reverse: false,
        limit_rows: usize::MAX,
        limit_bytes: usize::MAX,
        marks: None,
    }
}

fn keys_of(page: &Page) -> Vec<&str> {
    page.rows.iter().map(|(k, _)| std::str::from_utf8(k).unwrap()).collect()
}

#[test]
fn a_read_sees_the_newest_version_at_or_below_its_timestamp() {
    let engine =
        load(&model(&[("a", &[(10, Some("w")), (40, Some("x")), (90, None)]), ("ab", &[(70, Some("y"))])]));
    let get = |key: &str, at| {
        let found = super::get(&engine, key.as_bytes(), ts(at)).unwrap();
        found.map(|(commit, value)| (commit.as_nanos(), String::from_utf8(value.to_vec()).unwrap()))
    };
    assert_eq!(get("a", 9), None);
    assert_eq!(get("a", 10), Some((10, "w".to_owned())));
    assert_eq!(get("a", 89), Some((40, "x".to_owned())));
    assert_eq!(get("a", 90), None, "a tombstone hides what is older");
    assert_eq!(get("ab", 69), None, "the neighbour's versions are not seen");
    assert_eq!(get("b", u64::MAX), None);
    assert_eq!(newest_commit(&engine, b"a").unwrap(), Some(ts(90)));
    assert_eq!(newest_commit_at_or_below(&engine, b"a", ts(50)).unwrap(), Some(ts(40)));
    assert_eq!(newest_commit(&engine, b"b").unwrap(), None);
    let history: Vec<u64> = versions(&engine, b"a").unwrap().iter().map(|(at, _)| at.as_nanos()).collect();
    assert_eq!(history, [90, 40, 10]);
}

#[test]
fn pages_resume_where_they_ended() {
    let rows: &[Row<'_>] = &[
        ("a", &[(1, Some("1"))]),
        ("b", &[(1, Some("1")), (2, None)]),
        ("c", &[(1, Some("1"))]),
        ("d", &[(3, Some("1"))]),
        ("e", &[(1, Some("1"))]),
    ];
    let engine = load(&model(rows));
    let page = scan(&engine, &ScanOptions { limit_rows: 2, ..all(2) }).unwrap();
    assert_eq!(keys_of(&page), ["a", "c"]);
    let rest = page.resume.unwrap();
    let page = scan(&engine, &ScanOptions { span: &rest, ..all(2) }).unwrap();
    assert_eq!((keys_of(&page), page.resume.clone()), (vec!["e"], None));
    let page = scan(&engine, &ScanOptions { limit_bytes: 3, reverse: true, ..all(2) }).unwrap();
    assert_eq!(keys_of(&page), ["e", "c"]);
    let rest = page.resume.unwrap();
    assert_eq!(rest, Span::new(Key::MIN, Some(Key::copy_from(b"c"))));
    let page = scan(&engine, &ScanOptions { limit_bytes: 0, span: &rest, reverse: true, ..all(2) }).unwrap();
    assert_eq!(keys_of(&page), ["a"], "at least one row is returned");
    let none = scan(&engine, &ScanOptions { limit_rows: 0, ..all(2) }).unwrap();
    let expected = Page { rows: KeyValues::default(), resume: Some(Span::ALL), newest: Timestamp::ZERO };
    assert_eq!(none, expected);
}

#[test]
fn a_point_span_is_complete_after_its_row() {
    let engine = load(&model(&[("a", &[(1, Some("1"))])]));
    let span = Span::point(&Key::copy_from(b"a"));
    let page = scan(&engine, &ScanOptions { span: &span, limit_rows: 1, ..all(1) }).unwrap();
    assert_eq!((page.rows.len(), page.resume), (1, None));
}

#[test]
fn corruption_is_reported() {
    let engine = MemoryEngine::new();
    let mut batch = WriteBatch::new();
    batch.put(Family::Data, version::encode(b"a", ts(1)), &b"\x07"[..]);
    batch.put(Family::Data, &b"no version"[..], &b"\x01"[..]);
    engine.write(batch, Durability::Buffered).unwrap();
    let corrupt = |r: Result<_, StorageError>| matches!(r, Err(StorageError::Corruption { .. }));
    assert!(corrupt(super::get(&engine, b"a", ts(1)).map(|_| ())));
    assert!(corrupt(scan(&engine, &all(1)).map(|_| ())));
    assert!(corrupt(scan(&engine, &ScanOptions { reverse: true, ..all(1) }).map(|_| ())));
}

#[test]
fn erasing_a_span_leaves_its_neighbours() {
    let engine = load(&model(&[("a", &[(1, Some("1"))]), ("b", &[(1, Some("1"))]), ("ba", &[(1, None)])]));
    let mut batch = WriteBatch::new();
    erase_span(&mut batch, &Span::new(Key::copy_from(b"b"), Some(Key::copy_from(b"ba"))));
    engine.write(batch, Durability::Buffered).unwrap();
    assert_eq!(keys_of(&scan(&engine, &all(9)).unwrap()), ["a"]);
    assert_eq!(newest_commit(&engine, b"ba").unwrap(), Some(ts(1)));
}

/// Counts what a scan asks of its cursor.
struct Counting<'a>(Box<dyn Cursor + 'a>, std::cell::Cell<u32>);

#[test]
fn long_histories_are_skipped_by_seeks() {
    let mut rows = Model::new();
    for key in [b"a", b"b", b"c"] {
        rows.insert(key.to_vec(), (1..=10_000).map(|at| (at, Some(vec![1]))).collect());
    }
    let engine = load(&rows);
    for reverse in [false, true] {
        for at in [1, 5_000, 10_000] {
            let cursor = engine.cursor(Family::Data, &version::versions_in(&Span::ALL));
            let mut counting = Counting(cursor, std::cell::Cell::new(0));
            let options = ScanOptions { reverse, ..all(at) };
            let mut page = crate::scan::PageBuilder::new(&options, Default::default());
            crate::scan::visit(&mut counting, &mut page).unwrap();
            assert_eq!(page.len(), 3);
            assert!(counting.1.get() <= 3 * 2 * (STEPS_BEFORE_SEEK.get() + 2), "{} moves", counting.1.get());
        }
    }
}

impl Counting<'_> {
    fn moved(&mut self) -> &mut dyn Cursor {
        self.1.set(self.1.get() + 1);
        &mut *self.0
    }
}

impl Cursor for Counting<'_> {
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

fn some_key() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(b'k'), Just(0xff)], 0..4)
}

fn some_model() -> impl Strategy<Value = Model> {
    let value = proptest::option::weighted(0.7, proptest::collection::vec(any::<u8>(), 0..4));
    let few = proptest::collection::btree_map(0u64..60, value.clone(), 1..4);
    let many = proptest::collection::btree_map(0u64..60, value, 1..40);
    proptest::collection::btree_map(some_key(), prop_oneof![3 => few, 1 => many], 0..12)
}

fn scan_of_model(model: &Model, span: &Span, at: u64, reverse: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows: Vec<(Vec<u8>, Vec<u8>)> = model
        .iter()
        .filter(|(key, _)| span.contains(key))
        .filter_map(|(key, versions)| Some((key.clone(), sees(versions, at)?.1.to_vec())))
        .collect();
    if reverse {
        rows.reverse();
    }
    rows
}

proptest! {
    #[test]
    fn gets_match_the_model(model in some_model(), key in some_key(), at in 0u64..64) {
        let engine = load(&model);
        let mut rows = Rows::new(&engine, None);
        for key in model.keys().chain([&key]) {
            let found = super::get(&engine, key, ts(at)).unwrap();
            let found = found.as_ref().map(|(commit, value)| (commit.as_nanos(), &value[..]));
            prop_assert_eq!(found, model.get(key).and_then(|versions| sees(versions, at)));
            prop_assert_eq!(rows.get(key, ts(at)), super::get(&engine, key, ts(at)));
            let newest = model.get(key).and_then(|v| v.keys().next_back()).map(|at| ts(*at));
            prop_assert_eq!(newest_commit(&engine, key).unwrap(), newest);
        }
    }

    #[test]
    fn scans_match_the_model(
        model in some_model(),
        start in some_key(),
        end in proptest::option::of(some_key()),
        at in 0u64..64,
        reverse: bool,
        limit_rows in 1usize..6,
        limit_bytes in 0usize..20,
    ) {
        let engine = load(&model);
        let span = Span::new(Key::new(start), end.map(Key::new));
        let mut rows = Vec::new();
        let mut rest = Some(span.clone());
        while let Some(span) = rest {
            let options = ScanOptions { span: &span, at: ts(at), reverse, limit_rows, limit_bytes, marks: None };
            let page = scan(&engine, &options).unwrap();
            prop_assert!(page.rows.len() <= limit_rows);
            prop_assert!(page.resume.is_none() || !page.rows.is_empty(), "a page makes progress");
            let bytes: usize = page.rows.bytes();
            let last = page.rows.last().map_or(0, |(k, v)| k.len() + v.len());
            prop_assert!(page.rows.len() <= 1 || bytes - last < limit_bytes);
            rows.extend(page.rows.iter().map(|(k, v)| (k.to_vec(), v.to_vec())));
            rest = page.resume;
        }
        prop_assert_eq!(rows, scan_of_model(&model, &span, at, reverse));
        let has_versions = model.iter().any(|(k, versions)| span.contains(k) && !versions.is_empty());
        prop_assert_eq!(is_empty(&engine, &span).unwrap(), !has_versions);
    }

    #[test]
    fn hidden_versions_are_seen_as_their_marks_say(model in some_model(), at in 0u64..64, reverse: bool) {
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        let mut marks = Marks::default();
        let mut seen = Model::new();
        let mut mark = ts(0);
        for (key, versions) in &model {
            for (written, value) in versions {
                mark = mark.next();
                let versions_seen = seen.entry(key.clone()).or_default();
                if written % 3 == 0 {
                    write_version(&mut batch, key, ts(*written), value.as_deref());
                    versions_seen.insert(*written, value.clone());
                    continue;
                }
                // Of one mark in three nothing is known: it came after the read.
                let has_room = !versions.contains_key(&(written + 1));
                let shown = (written % 3 == 1).then_some(written + u64::from(has_room));
                if written % 9 != 2 {
                    marks.shown.insert(mark, shown.map(ts));
                }
                hide_version(&mut batch, key, ts(*written), mark, value.as_deref());
                versions_seen.extend(shown.map(|from| (from, value.clone())));
            }
        }
        engine.write(batch, Durability::Buffered).unwrap();
        for (key, versions) in &seen {
            let found = get_marked(&engine, key, ts(at), Some(&marks)).unwrap();
            prop_assert_eq!(found.map(|(_, value)| value.to_vec()), sees(versions, at).map(|(_, v)| v.to_vec()));
        }
        let page = scan(&engine, &ScanOptions { reverse, marks: Some(&marks), ..all(at) }).unwrap();
        let rows: Vec<_> = page.rows.iter().map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
        prop_assert_eq!(rows, scan_of_model(&seen, &EVERYTHING, at, reverse));
    }

    #[test]
    fn nothing_expires_before_it_is_pending(model in some_model(), first in 0u64..64, wait in 0u64..32, floor in 0u64..64) {
        let engine = load(&model);
        let expiry = |horizon| Expiry::new(ts(horizon), ts(floor));
        let expired = expired_in(&engine, &Span::ALL, None, expiry(first), usize::MAX).unwrap();
        let mut batch = WriteBatch::new();
        expired.versions.into_iter().for_each(|key| batch.delete(Family::Data, key));
        engine.write(batch, Durability::Buffered).unwrap();
        prop_assert!(!expired.pending.is_due(expiry(first)));
        let later = expired_in(&engine, &Span::ALL, None, expiry(first + wait), usize::MAX).unwrap();
        prop_assert!(later.versions.is_empty() || expired.pending.is_due(expiry(first + wait)));
    }

    #[test]
    fn garbage_is_never_seen(model in some_model(), horizon in 0u64..64, at in 0u64..64) {
        let engine = load(&model);
        let expiry = Expiry::new(ts(horizon), ts(horizon));
        let mut batch = WriteBatch::new();
        for key in expired_in(&engine, &Span::ALL, None, expiry, usize::MAX).unwrap().versions {
            batch.delete(Family::Data, key);
        }
        engine.write(batch, Durability::Buffered).unwrap();
        let at = at.max(horizon);
        let page = scan(&engine, &all(at)).unwrap();
        let rows: Vec<_> = page.rows.iter().map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
        prop_assert_eq!(rows, scan_of_model(&model, &Span::ALL, at, false));
    }

    #[test]
    fn hidden_versions_are_seen_from_when_their_mark_says(
        rows in proptest::collection::vec(proptest::collection::vec((0u8..4, any::<bool>()), 0..14), 1..5),
        at in 0u64..160,
        limit_rows in 1usize..4,
    ) {
        // Version n of a row lies at 10 (n + 1). It is plain, undecided, shown five later, or settled.
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        let mut marks = Marks { settled: ts(9), ..Marks::default() };
        let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for (r, versions) in rows.iter().enumerate() {
            let key = vec![b'a' + r as u8];
            for (n, (kind, is_value)) in versions.iter().enumerate() {
                let (written, value) = (10 * (n as u64 + 1), is_value.then_some(&b"v"[..]));
                let mark = ts(if *kind == 3 { n as u64 % 10 } else { 1_000 + (100 * r + n) as u64 });
                let seen_from = match kind {
                    0 => {
                        write_version(&mut batch, &key, ts(written), value);
                        Some(written)
                    }
                    _ => {
                        hide_version(&mut batch, &key, ts(written), mark, value);
                        match kind {
                            1 => { if n % 2 == 0 { marks.shown.insert(mark, None); } None }
                            2 => { marks.shown.insert(mark, Some(ts(written + 5))); Some(written + 5) }
                            _ => Some(written),
                        }
                    }
                };
                if seen_from.is_some_and(|from| from <= at) {
                    match value {
                        Some(value) => model.insert(key.clone(), value.to_vec()),
                        None => model.remove(&key),
                    };
                }
            }
        }
        engine.write(batch, Durability::Buffered).unwrap();
        let mut one_by_one = Rows::new(&engine, Some(&marks));
        for r in 0..rows.len() {
            let key = vec![b'a' + r as u8];
            let expected = model.get(&key).map(|v| v.as_slice());
            let found = get_marked(&engine, &key, ts(at), Some(&marks)).unwrap();
            prop_assert_eq!(found.as_ref().map(|(_, v)| &v[..]), expected);
            let found = one_by_one.get(&key, ts(at)).unwrap();
            prop_assert_eq!(found.as_ref().map(|(_, v)| &v[..]), expected);
            let all = shown_versions(&engine, &key, &marks).unwrap();
            let newest = all.into_iter().find(|(from, _)| *from <= ts(at)).and_then(|(_, value)| value);
            prop_assert_eq!(newest.as_deref(), expected);
        }
        for reverse in [false, true] {
            let mut found = Vec::new();
            let mut rest = Some(Span::ALL);
            while let Some(span) = rest {
                let options = ScanOptions { span: &span, reverse, limit_rows, marks: Some(&marks), ..all(at) };
                let page = scan(&engine, &options).unwrap();
                found.extend(page.rows.iter().map(|(k, v)| (k.to_vec(), v.to_vec())));
                rest = page.resume;
            }
            let mut expected: Vec<_> = model.clone().into_iter().collect();
            if reverse {
                expected.reverse();
            }
            prop_assert_eq!(found, expected);
        }
    }
}
