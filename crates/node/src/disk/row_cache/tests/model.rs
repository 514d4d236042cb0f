//! Rows, pages and gaps against the engine behind them, under every kind of change that a node makes to its data.

use meridian_mvcc::Expiry;

use super::*;

const KEYS: u8 = 48;

/// The most by which a read lies in the past.
const PAST_MAX: u64 = 30;

/// A change that the caches are not told of, or not fully.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Planted {
    /// The bounds of a settled file lack its first row.
    BoundsStartLate,
    /// They lack its last row.
    BoundsEndEarly,
    /// Files that were stored before a restart have no bounds.
    RestartLosesBounds,
    /// Files are placed past the caches.
    SilentPlacement,
    /// A rollback is written past the caches, like the vacuum.
    SilentRollback,
    /// A rewind is written past the caches.
    SilentRewind,
    /// A rewind does not declare that it revives rows.
    RewindKeepsGaps,
}

fn key(n: u8) -> Key {
    Key::new(vec![n / 4, n % 4])
}

fn versions_between(first: u8, end: u8) -> Span {
    version::versions_in(&Span::new(key(first), Some(key(end))))
}

struct World {
    rng: SmallRng,
    bug: Option<Planted>,
    engine: Arc<dyn Engine>,
    cache: RowCache,
    now: u64,
    horizon: u64,
    marks: Marks,
    /// The mark and the row of the version that is hidden now.
    hidden: Option<(Timestamp, u8)>,
    /// When the last hidden version became visible.
    shown: u64,
    /// The first and the last row of each unsettled file. Only planted bugs use them.
    files: Vec<(u8, u8)>,
    from_pages: usize,
}

fn empty_cache(engine: &Arc<dyn Engine>, rng: &mut SmallRng) -> RowCache {
    let pages = PageCache::new(rng.random_range(1_000..10_000), 1);
    RowCache::new(engine.clone(), 1 << 20, pages, Gaps::new(1 << 20, 1))
}

impl World {
    fn new(seed: u64, bug: Option<Planted>) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
        let cache = empty_cache(&engine, &mut rng);
        let (marks, files) = (Marks::default(), Vec::new());
        World {
            rng,
            bug,
            engine,
            cache,
            now: 0,
            horizon: 0,
            marks,
            hidden: None,
            shown: 0,
            files,
            from_pages: 0,
        }
    }

    /// The cache, or the engine if this bug is planted.
    fn writer(&self, bug: Planted) -> &dyn Engine {
        if self.bug == Some(bug) { &*self.engine } else { &self.cache }
    }

    /// A file with the rows from `first` to `last`.
    fn file(&self, first: u8, last: u8, value: Option<&[u8]>) -> Bytes {
        let (mut rows, at) = (first..=last, ts(self.now));
        let next = &mut |row: &mut Vec<u8>, stored: &mut Vec<u8>| {
            let Some(n) = rows.next() else { return false };
            meridian_mvcc::push_version((row, stored), key(n).as_bytes(), at, value);
            true
        };
        self.cache.sorted_file(usize::MAX, next).unwrap()
    }

    fn change(&mut self) {
        let (n, now, mut batch) = (self.rng.random_range(0..KEYS), self.now, WriteBatch::new());
        let last = n + self.rng.random_range(0..5_u8);
        let bytes = now.to_be_bytes();
        let value = self.rng.random_bool(0.7).then_some(&bytes[..]);
        match (self.rng.random_range(0..100), self.hidden) {
            (0..40, hidden) if hidden.is_none_or(|(_, row)| row != n) => {
                meridian_mvcc::write_version(&mut batch, key(n).as_bytes(), ts(now), value);
            }
            (40..48, None) => {
                batch.put(Family::Files, bytes.to_vec(), self.file(n, last, value));
                self.files.push((n, last));
            }
            (48..50, None) => batch.ingest(versions_between(n, last + 1), self.file(n, last, value)),
            (50..53, _) => self.writer(Planted::SilentPlacement).place(&Span::ALL).unwrap(),
            (53..58, _) => self.settle(),
            (58..60, _) => self.restart(),
            (60..65, None) => self.vacuum(),
            (65..80, None) => self.rewind(n),
            (80..86, None) => {
                meridian_mvcc::hide_version(&mut batch, key(n).as_bytes(), ts(now), ts(now), value);
                self.marks.shown.insert(ts(now), None);
                self.hidden = Some((ts(now), n));
            }
            (86, None) => meridian_mvcc::erase_span(&mut batch, &Span::new(key(n), Some(key(last + 1)))),
            (60..80, Some((mark, _))) => {
                self.marks.shown.insert(mark, Some(ts(now)));
                (self.hidden, self.shown) = (None, now);
            }
            (80..100, Some((mark, row))) => self.roll_back(mark, row),
            _ => {}
        }
        self.cache.write(batch, Durability::Buffered).unwrap();
    }

    fn settle(&mut self) {
        let (files, mut batch) = (std::mem::take(&mut self.files), WriteBatch::new());
        batch.settle(Span::ALL);
        let (late, early) = match self.bug {
            Some(Planted::BoundsStartLate) => (1, 0),
            Some(Planted::BoundsEndEarly) => (0, 1),
            Some(Planted::RestartLosesBounds) => (0, 0),
            _ => return self.cache.write(batch, Durability::Buffered).unwrap(),
        };
        self.engine.write(batch, Durability::Buffered).unwrap();
        for (first, last) in files {
            self.cache.forget(&versions_between(first + late, last + 1 - early));
        }
    }

    fn restart(&mut self) {
        self.cache = empty_cache(&self.engine, &mut self.rng);
        self.files.clear();
    }

    /// Deletes expired versions past the caches, as a node does.
    fn vacuum(&mut self) {
        let horizon = self.now.saturating_sub(PAST_MAX / 2);
        if horizon < self.shown {
            return;
        }
        self.horizon = horizon;
        let expiry = Expiry::new(ts(horizon), ts(horizon));
        let expired = meridian_mvcc::expired_in(&*self.engine, &Span::ALL, None, expiry, 1_000).unwrap();
        let mut batch = WriteBatch::new();
        for version in expired.versions {
            batch.delete(Family::Data, version);
        }
        self.engine.write(batch, Durability::Buffered).unwrap();
    }

    /// Erases the versions of a row that lie above the horizon.
    fn rewind(&self, n: u8) {
        let (row, mut batch) = (key(n), WriteBatch::new());
        let versions = meridian_mvcc::versions(&*self.engine, row.as_bytes()).unwrap();
        let late = versions.iter().map(|(at, _)| (&row, *at)).filter(|(_, at)| *at > ts(self.horizon));
        meridian_mvcc::erase_versions(&mut batch, late);
        if self.bug != Some(Planted::RewindKeepsGaps) {
            batch.may_revive_rows();
        }
        self.writer(Planted::SilentRewind).write(batch, Durability::Buffered).unwrap();
    }

    fn roll_back(&mut self, mark: Timestamp, n: u8) {
        let (row, mut batch) = (key(n), WriteBatch::new());
        meridian_mvcc::erase_versions(&mut batch, std::iter::once((&row, mark)));
        self.writer(Planted::SilentRollback).write(batch, Durability::Buffered).unwrap();
        self.hidden = None;
    }

    /// Makes one read of each kind, and names the first that differs from the engine's.
    fn wrong_read(&mut self) -> Option<&'static str> {
        let rng = &mut self.rng;
        let (point, first) = (key(rng.random_range(0..KEYS)), rng.random_range(0..KEYS));
        let span = match rng.random_bool(0.5) {
            true => Span::ALL,
            false => Span::new(key(first), Some(key(first + rng.random_range(1..30_u8)))),
        };
        let past = if rng.random_bool(0.3) { rng.random_range(0..PAST_MAX) } else { 0 };
        let at = ts(self.now.saturating_sub(past).max(self.horizon));
        let marks = (self.hidden.is_some() || at < ts(self.shown)).then_some(&self.marks);
        let reverse = rng.random_bool(0.2);
        let all = ScanOptions { span: &span, at, reverse, limit_rows: 99, limit_bytes: 9_999, marks };
        let rows = meridian_mvcc::scan(&*self.engine, &all).unwrap().rows;
        let value = meridian_mvcc::get_marked(&*self.engine, point.as_bytes(), at, marks).unwrap();

        let mut kept = KeptRows::new(&self.cache, at, marks, None).unwrap();
        let from_page = kept.get(point.as_bytes());
        self.from_pages += usize::from(from_page.is_some());
        let (mut rest, mut found, limit_rows) =
            (Some(span.clone()), Vec::new(), rng.random_range(1..40_usize));
        while let Some(span) = rest {
            let (page, resume) = kept.scan(&ScanOptions { span: &span, limit_rows, ..all }).unwrap();
            assert!(page.len() <= limit_rows);
            found.extend(page);
            rest = resume;
        }
        let checks = [
            (
                "hot row",
                meridian_mvcc::get_marked(&self.cache, point.as_bytes(), at, marks).unwrap() == value,
            ),
            ("row of a page", from_page.is_none_or(|kept| kept == value.map(|(_, value)| value))),
            ("scan over gaps", meridian_mvcc::scan(&self.cache, &all).unwrap().rows == rows),
            ("scan of pages", found.into_iter().collect::<KeyValues>() == rows),
        ];
        checks.into_iter().find(|(_, is_right)| !is_right).map(|(read, _)| read)
    }

    /// The time and the kind of the first wrong read.
    fn run(&mut self) -> Option<(u64, &'static str)> {
        (1..600).find_map(|now| {
            self.now = now;
            self.change();
            Some((now, self.wrong_read()?))
        })
    }
}

const SEEDS: u64 = 40;

#[test]
fn no_change_leaves_a_stale_answer_in_a_cache() {
    let mut from_pages = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed, None);
        assert_eq!(world.run(), None, "seed {seed}");
        from_pages += world.from_pages;
    }
    assert!(from_pages > 2_000, "only {from_pages} reads found a page");
}

#[test]
fn the_model_finds_changes_that_a_cache_has_missed() {
    for bug in [
        Planted::BoundsStartLate,
        Planted::BoundsEndEarly,
        Planted::RestartLosesBounds,
        Planted::SilentPlacement,
        Planted::SilentRollback,
        Planted::SilentRewind,
        Planted::RewindKeepsGaps,
    ] {
        assert!((0..SEEDS).any(|seed| World::new(seed, Some(bug)).run().is_some()), "{bug:?}");
    }
}
