mod model;

use std::time::{Duration, Instant};

use meridian_mvcc::{KeptRows, Marks, ScanOptions};
use meridian_storage::{Hole, MemoryEngine};
use meridian_types::KeyValues;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::*;

fn ts(n: u64) -> Timestamp {
    Timestamp::from_nanos(n)
}

fn put(cache: &RowCache, key: &[u8], at: u64, value: &[u8]) {
    let mut batch = WriteBatch::new();
    meridian_mvcc::put_version(&mut batch, key, ts(at), value);
    cache.write(batch, Durability::Buffered).unwrap();
}

fn value(reader: &dyn Reader, key: &[u8], at: u64) -> Option<(Timestamp, Bytes)> {
    meridian_mvcc::get(reader, key, ts(at)).unwrap()
}

fn row(key: &[u8]) -> Vec<u8> {
    let mut row = Vec::new();
    version::push_row_prefix(&mut row, key);
    row
}

#[test]
fn a_read_row_is_remembered_and_a_write_replaces_it() {
    let cache = RowCache::new(
        Arc::new(MemoryEngine::default()),
        1 << 20,
        PageCache::new(1 << 20, 1),
        Gaps::new(1 << 20, 1),
    );
    put(&cache, b"a", 10, b"x");
    assert!(matches!(cache.recall(&row(b"a")), Recall::Unknown(Some(_))));
    assert_eq!(value(&cache, b"a", 50), Some((ts(10), Bytes::from("x"))));
    assert!(matches!(cache.recall(&row(b"a")), Recall::Newest { at, .. } if at == ts(10)));
    put(&cache, b"a", 20, b"y");
    assert!(matches!(cache.recall(&row(b"a")), Recall::Newest { at, .. } if at == ts(20)));
    assert_eq!(value(&cache, b"a", 19), Some((ts(10), Bytes::from("x"))), "the older version is asked for");
    assert_eq!(value(&cache, b"a", 20), Some((ts(20), Bytes::from("y"))));
    assert_eq!(value(&cache, b"a", 9), None);
}

#[test]
fn what_was_overwritten_while_it_was_read_is_not_remembered() {
    let cache = RowCache::new(
        Arc::new(MemoryEngine::default()),
        1 << 20,
        PageCache::new(1 << 20, 1),
        Gaps::new(1 << 20, 1),
    );
    put(&cache, b"a", 10, b"x");
    let Recall::Unknown(Some(ticket)) = cache.recall(&row(b"a")) else { panic!("it was not read yet") };
    put(&cache, b"a", 20, b"y");
    cache.remember(ticket, &row(b"a"), ts(10), b"\x01x");
    assert_eq!(value(&cache, b"a", 50), Some((ts(20), Bytes::from("y"))));
}

#[test]
fn an_erased_span_is_forgotten() {
    let cache = RowCache::new(
        Arc::new(MemoryEngine::default()),
        1 << 20,
        PageCache::new(1 << 20, 1),
        Gaps::new(1 << 20, 1),
    );
    put(&cache, b"a", 10, b"x");
    assert!(value(&cache, b"a", 50).is_some());
    let mut batch = WriteBatch::new();
    meridian_mvcc::erase_span(&mut batch, &Span::ALL);
    cache.write(batch, Durability::Buffered).unwrap();
    assert_eq!(value(&cache, b"a", 50), None);
}

#[test]
fn rows_beside_erased_spans_stay() {
    let engine = Arc::new(MemoryEngine::default());
    let cache = RowCache::new(engine, 1 << 20, PageCache::new(0, 1), Gaps::new(0, 1));
    for key in 0..100 {
        put(&cache, &[key], 10, b"x");
        value(&cache, &[key], 50);
    }
    for key in 1..99 {
        let mut batch = WriteBatch::new();
        meridian_mvcc::erase_span(&mut batch, &Span::new(Key::new(vec![key]), Some(Key::new(vec![key + 1]))));
        cache.write(batch, Durability::Buffered).unwrap();
    }
    let kept = (0..100).filter(|key| matches!(cache.recall(&row(&[*key])), Recall::Newest { .. }));
    assert_eq!(kept.collect::<Vec<u8>>(), [0, 99]);
}

#[test]
fn memory_is_bounded_and_rows_in_demand_stay() {
    let cache = RowCache::new(
        Arc::new(MemoryEngine::default()),
        64 * 2 * 1024,
        PageCache::new(1 << 20, 1),
        Gaps::new(1 << 20, 1),
    );
    put(&cache, b"hot", 10, b"x");
    for i in 0..4_000u32 {
        put(&cache, &i.to_be_bytes(), 10, &[7; 100]);
        assert!(value(&cache, &i.to_be_bytes(), 50).is_some());
        assert!(value(&cache, b"hot", 50).is_some());
    }
    let kept = cache.sum_over_parts(|part| part.young.len() + part.old.len());
    assert!((64..1_000).contains(&kept), "{kept} rows of some 200 bytes in 128 KiB");
    assert!(matches!(cache.recall(&row(b"hot")), Recall::Newest { .. }));
}

#[test]
fn a_large_cache_spreads_its_rows_over_small_tables() {
    let engine = Arc::new(MemoryEngine::default());
    let cache = RowCache::new(engine, 25 << 30, PageCache::new(0, 1), Gaps::new(0, 1));
    assert!(cache.half <= PART_BYTES_MAX / 2);
    for key in (0..5_000u32).map(u32::to_be_bytes) {
        put(&cache, &key, 10, b"x");
        value(&cache, &key, 50);
        put(&cache, &key, 20, b"y");
        assert!(matches!(cache.recall(&row(&key)), Recall::Newest { at, .. } if at == ts(20)));
    }
    assert!(cache.sum_over_parts(|part| usize::from(!part.young.is_empty())) > 2_500);
}

#[test]
fn rows_that_grow_in_the_cache_stay_within_its_memory() {
    const BYTES: usize = 1 << 20;
    // Few rows stay in the young halves, and many fill the old ones too.
    for rows in [2_000u32, 8_000] {
        let engine = Arc::new(MemoryEngine::default());
        let cache = RowCache::new(engine, BYTES, PageCache::new(0, 1), Gaps::new(0, 1));
        let keys = || (0..rows).map(u32::to_be_bytes);
        for key in keys() {
            put(&cache, &key, 10, b"");
            value(&cache, &key, 50);
        }
        keys().for_each(|key| put(&cache, &key, 20, &[7; 1_000]));
        let held_by =
            |part: &Part| part.young.values().chain(part.old.values()).map(|entry| entry.stored.len()).sum();
        let (held, counted) = (cache.sum_over_parts(held_by), cache.bytes());
        assert!(held <= counted && counted <= BYTES + STRIPES * 1_200, "{held} bytes count as {counted}");
        assert!(keys().all(|key| value(&cache, &key, 50).is_some_and(|(at, _)| at == ts(20))));
    }
}

/// A strong read of one shard is at its last commit, and so below an earlier read of several shards.
#[test]
fn a_page_of_loaded_rows_serves_reads_below_the_one_that_kept_it() {
    let engine = Arc::new(MemoryEngine::default());
    let cache = RowCache::new(engine, 0, PageCache::new(1 << 20, 1), Gaps::new(0, 1));
    let mut batch = WriteBatch::new();
    meridian_mvcc::hide_version(&mut batch, b"a", ts(10), ts(10), Some(b"x"));
    cache.write(batch, Durability::Buffered).unwrap();
    KeptRows::new(&cache, ts(90), None, None).unwrap().warm(&Span::ALL).unwrap();
    let get = |at, marks| KeptRows::new(&cache, ts(at), marks, None).unwrap().get(b"a");
    let marks = Marks { shown: [(ts(10), Some(ts(20)))].into(), ..Marks::default() };
    assert_eq!([get(20, None), get(15, Some(&marks))], [Some(Some(Bytes::from("x"))), None]);
}

#[test]
fn a_file_evicts_the_keys_between_its_bounds_and_a_lost_one_all() {
    for (is_placed, is_lost) in [(false, false), (true, false), (false, true), (true, true)] {
        let engine = Arc::new(MemoryEngine::default());
        let cache = RowCache::new(engine.clone(), 1 << 20, PageCache::new(1 << 20, 1), Gaps::new(0, 1));
        let kept = || KeptRows::new(&cache, ts(50), None, None).unwrap();
        for key in 0..6 {
            put(&cache, &[key], 10, b"x");
            value(&cache, &[key], 50);
            kept().warm(&Span::new(Key::new(vec![key]), Some(Key::new(vec![key + 1])))).unwrap();
        }
        let (mut keys, mut batch) = ([2_u8, 4].into_iter(), WriteBatch::new());
        let next = &mut |row: &mut Vec<u8>, stored: &mut Vec<u8>| {
            let Some(key) = keys.next() else { return false };
            meridian_mvcc::push_version((row, stored), &[key], ts(20), None);
            true
        };
        batch.put(Family::Files, "file", cache.sorted_file(usize::MAX, next).unwrap());
        cache.write(batch, Durability::Buffered).unwrap();
        if is_lost {
            engine.spoil(Hole { family: Family::Files, span: Span::ALL }, Vec::new(), false);
        }
        if is_placed {
            cache.place(&Span::ALL).unwrap();
        } else {
            let mut batch = WriteBatch::new();
            batch.settle(Span::ALL);
            cache.write(batch, Durability::Buffered).unwrap();
        }
        let wanted: &[u8] = if is_lost { &[] } else { &[0, 1, 5] };
        let rows = (0..6).filter(|key| matches!(cache.recall(&row(&[*key])), Recall::Newest { .. }));
        assert_eq!(rows.collect::<Vec<u8>>(), wanted);
        assert_eq!((0..6).filter(|key| kept().get(&[*key]).is_some()).collect::<Vec<u8>>(), wanted);
    }
}

/// The executor divides a scan behind a page that has nothing derived.
#[test]
fn the_first_scan_keeps_its_page_unless_it_shares_its_cursor() {
    let engine = Arc::new(MemoryEngine::default());
    let cache = RowCache::new(engine, 0, PageCache::new(1 << 20, 1), Gaps::new(0, 1));
    put(&cache, b"a", 10, b"x");
    let (span, at) = (&Span::ALL, ts(50));
    let options = ScanOptions { span, at, reverse: false, limit_rows: 9, limit_bytes: 999, marks: None };
    let is_cached = |hull: Option<&Span>| {
        let (rows, _) = KeptRows::new(&cache, at, None, hull).unwrap().scan(&options).unwrap();
        rows.derived().is_some()
    };
    let hulls = [Some(span), Some(span), None, None, Some(span)];
    assert_eq!(hulls.map(is_cached), [false, false, false, true, true]);
}

/// In the other order, a scan between the two steps keeps a page that lacks the rows of an ingested file.
#[test]
fn the_gaps_of_a_span_are_forgotten_before_its_pages() {
    let engine = Arc::new(MemoryEngine::default());
    let cache = &RowCache::new(engine, 0, PageCache::new(1 << 20, 1), Gaps::new(1 << 20, 1));
    let mut batch = WriteBatch::new();
    meridian_mvcc::delete_version(&mut batch, b"a", ts(10));
    cache.write(batch, Durability::Buffered).unwrap();
    let (span, at) = (&Span::ALL, ts(50));
    let options = ScanOptions { span, at, reverse: false, limit_rows: 9, limit_bytes: 999, marks: None };
    meridian_mvcc::scan(cache, &options).unwrap();
    let has_gap = || cache.gaps.first_in(None, span, at, false).is_some();
    assert!(has_gap());

    let _filling = cache.pages.begin(None, span).unwrap();
    let key = version::encode(b"b", ts(20));
    std::thread::scope(|scope| {
        // The callback runs under the lock of the pages, so the other thread stops before it forgets them.
        cache.pages.written(std::iter::once(&key[..]), |_, _| {
            scope.spawn(move || cache.forget(span));
            let start = Instant::now();
            while has_gap() {
                assert!(start.elapsed() < Duration::from_secs(30), "the gap outlasts the pages");
                std::thread::sleep(Duration::from_millis(1));
            }
        });
    });
    assert!(!has_gap());
}

/// Whatever is written, hidden and shown, pages answer as the engine does, at any timestamp.
#[test]
fn pages_read_as_the_engine_behind_them() {
    let key = |n: u8| Key::new(vec![n / 4, n % 4]);
    let mut from_pages = 0;
    for seed in 0..40 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
        let cache = RowCache::new(
            engine.clone(),
            0,
            PageCache::new(rng.random_range(300..3_000), 1),
            Gaps::new(1 << 20, 1),
        );
        let (mut marks, mut open) = (Marks::default(), None::<(Timestamp, u8)>);
        let mut shown = Timestamp::ZERO;
        for now in 1..1_500u64 {
            let (n, mut batch) = (rng.random_range(0..40), WriteBatch::new());
            let span = Span::new(key(n), rng.random_bool(0.7).then(|| key(n + rng.random_range(1..30))));
            let value = rng.random_bool(0.8).then_some(now.to_be_bytes());
            let value = value.as_ref().map(|value| &value[..]);
            match (rng.random_range(0..100), open) {
                (0..8, _) if open.is_none_or(|(_, hidden)| hidden != n) => {
                    meridian_mvcc::write_version(&mut batch, key(n).as_bytes(), ts(now), value);
                }
                (8, None) => meridian_mvcc::erase_span(&mut batch, &span),
                (9..12, None) => {
                    meridian_mvcc::hide_version(&mut batch, key(n).as_bytes(), ts(now), ts(now), value);
                    marks.shown.insert(ts(now), None);
                    open = Some((ts(now), n));
                }
                (9..16, Some((mark, _))) => {
                    marks.shown.insert(mark, Some(ts(now)));
                    (open, shown) = (None, ts(now));
                }
                _ => {
                    let at = ts(now - rng.random_range(0..now.min(30)) * u64::from(rng.random_bool(0.3)));
                    let marks = (open.is_some() || at < shown).then_some(&marks);
                    let (limit_rows, limit_bytes) = (rng.random_range(1..12), rng.random_range(1..200));
                    let reverse = rng.random_bool(0.3);
                    let all =
                        ScanOptions { span: &span, at, reverse, limit_rows: 99, limit_bytes: 999, marks };
                    let wanted = meridian_mvcc::scan(&*engine, &all).unwrap().rows;
                    let mut kept =
                        KeptRows::new(&cache, at, marks, (now % 2 == 0).then_some(&Span::ALL)).unwrap();
                    if rng.random_bool(0.1) {
                        kept.warm(&span).unwrap();
                    }
                    if let Some(value) = kept.get(key(n).as_bytes()) {
                        let wanted =
                            meridian_mvcc::get_marked(&*engine, key(n).as_bytes(), at, marks).unwrap();
                        assert_eq!(value, wanted.map(|(_, value)| value), "seed {seed}, {now}");
                        from_pages += 1;
                    }
                    let (mut rest, mut found) = (Some(span.clone()), Vec::new());
                    while let Some(span) = rest {
                        let options = ScanOptions { span: &span, limit_rows, limit_bytes, ..all };
                        let (rows, resume) = kept.scan(&options).unwrap();
                        assert!(rows.len() <= limit_rows);
                        found.extend(rows);
                        rest = resume;
                    }
                    assert_eq!(found.into_iter().collect::<KeyValues>(), wanted, "seed {seed}, {now}");
                }
            }
            cache.write(batch, Durability::Buffered).unwrap();
        }
    }
    assert!(from_pages > 5_000, "only {from_pages} reads found a page");
}

/// Whatever is written and read, the cache answers as the engine does.
#[test]
fn it_reads_as_the_engine_behind_it() {
    for seed in 0..50 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
        let cache =
            RowCache::new(engine.clone(), 16 << 10, PageCache::new(1 << 20, 1), Gaps::new(1 << 20, 1));
        let key = |rng: &mut SmallRng| vec![rng.random_range(0..3u8); rng.random_range(1..4)];
        let mut pending: Vec<(Ticket, Vec<u8>, Timestamp, Vec<u8>)> = Vec::new();
        for now in 1..2_000u64 {
            let k = key(&mut rng);
            match rng.random_range(0..100) {
                0..40 => {
                    let at = rng.random_range(now.saturating_sub(20)..=now);
                    assert_eq!(value(&cache, &k, at), value(&*engine, &k, at), "seed {seed}, {now}");
                    assert_eq!(value(&cache, &k, u64::MAX), value(&*engine, &k, u64::MAX), "seed {seed}");
                }
                // A reader that stops between its look at the engine and telling the cache of it.
                40..50 => {
                    let newest = meridian_mvcc::versions(&*engine, &k).unwrap().into_iter().next();
                    if let (Recall::Unknown(Some(ticket)), Some((at, value))) =
                        (cache.recall(&row(&k)), newest)
                    {
                        let stored = value.map_or(vec![0], |v| [&[1], &v[..]].concat());
                        pending.push((ticket, row(&k), at, stored));
                    }
                }
                50..60 => {
                    for (ticket, row, at, stored) in pending.drain(..) {
                        cache.remember(ticket, &row, at, &stored);
                    }
                }
                60..96 => {
                    let mut batch = WriteBatch::new();
                    for k in [k, key(&mut rng)] {
                        let value = now.to_be_bytes();
                        let value = rng.random_bool(0.8).then_some(&value[..]);
                        meridian_mvcc::write_version(&mut batch, &k, ts(now), value);
                    }
                    cache.write(batch, Durability::Buffered).unwrap();
                }
                96..98 => {
                    let mut batch = WriteBatch::new();
                    batch.delete(Family::Data, version::encode(&k, ts(now - 1)));
                    cache.write(batch, Durability::Buffered).unwrap();
                }
                _ => {
                    let mut batch = WriteBatch::new();
                    let span = Span::new(Key::new(vec![1]), Some(Key::new(vec![2])));
                    meridian_mvcc::erase_span(&mut batch, &span);
                    cache.write(batch, Durability::Buffered).unwrap();
                }
            }
        }
    }
}
