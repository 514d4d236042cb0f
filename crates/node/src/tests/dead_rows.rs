//! Deleted rows: what scans pay for them, and how they leave the replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::executor::block_on;
use meridian_mvcc::{self as mvcc, Marks, ScanOptions, Scanner};
use meridian_rpc::ShardClient;
use meridian_shard::{Request, Write};
use meridian_storage::{
    Cursor, Durability, Engine, Family, Gaps, MemoryEngine, PageCache, Reader, StorageError, WriteBatch,
};
use meridian_types::{Duration, Key, Span, Timestamp};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::cluster::*;
use crate::disk::row_cache::RowCache;
use crate::{FillBound, NodeOptions, machine_time};

fn ts(n: u64) -> Timestamp {
    Timestamp::from_nanos(n)
}

fn row(n: u32) -> Key {
    Key::new([meridian_keys::user_span().start.as_bytes(), &n.to_be_bytes()].concat())
}

fn cached(gaps: Gaps) -> RowCache {
    RowCache::new(Arc::new(MemoryEngine::new()), 0, PageCache::new(0, 1), gaps)
}

/// Counts the versions that lie under the cursors which are opened.
struct Counting(RowCache, AtomicUsize);

impl Reader for Counting {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        let mut cursor = self.0.cursor(family, span);
        let mut more = cursor.first().unwrap();
        while more {
            self.1.fetch_add(1, Ordering::Relaxed);
            more = cursor.next().unwrap();
        }
        cursor
    }

    fn gaps(&self) -> Option<&Gaps> {
        self.0.gaps()
    }
}

fn everything(at: Timestamp, reverse: bool) -> ScanOptions<'static> {
    static ALL: Span = Span::ALL;
    ScanOptions { span: &ALL, at, reverse, limit_rows: 1_000, limit_bytes: 1 << 20, marks: None }
}

#[test]
fn a_queue_costs_the_same_after_many_jobs() {
    const WAITING: u32 = 5;
    // Serial keys, and keys that are scattered like UUIDs.
    for (scatter, reverse) in [(1, false), (1, true), (2_654_435_761, false), (2_654_435_761, true)] {
        let queue = Counting(cached(Gaps::new(1 << 20, 16)), AtomicUsize::new(0));
        let job = |n: u32| row(n.wrapping_mul(scatter));
        for n in WAITING..3_000 {
            let (now, mut batch) = (u64::from(n), WriteBatch::new());
            mvcc::put_version(&mut batch, job(n).as_bytes(), ts(now), b"work");
            mvcc::delete_version(&mut batch, job(n - WAITING).as_bytes(), ts(now));
            queue.0.write(batch, Durability::Buffered).unwrap();
            if n == 2_900 {
                queue.1.store(0, Ordering::Relaxed);
            }
            // The second worker's snapshot is older than the newest deletions.
            for at in [now, now - 3] {
                let page = mvcc::scan(&queue, &everything(ts(at), reverse)).unwrap();
                assert!(n < 20 || page.rows.len() == WAITING as usize);
            }
        }
        let versions = queue.1.into_inner() / 200;
        assert!(versions < 100, "a scan covers {versions} of 6,000 versions");
    }
}

#[test]
fn a_long_run_of_dead_rows_is_read_once_and_in_pages() {
    for reverse in [false, true] {
        let (cache, mut batch) = (cached(Gaps::new(1 << 20, 64)), WriteBatch::new());
        for n in 0..=25_000 {
            let value = [0, 10_001, 14_999, 25_000].contains(&n).then_some(&b"live"[..]);
            mvcc::write_version(&mut batch, row(n).as_bytes(), ts(1), value);
        }
        cache.write(batch, Durability::Buffered).unwrap();
        let pages = || {
            let (mut rest, mut rows) = (Some(Span::ALL), Vec::new());
            while let Some(span) = rest {
                let page =
                    mvcc::scan(&cache, &ScanOptions { span: &span, ..everything(ts(2), reverse) }).unwrap();
                rows.push(page.rows.len());
                rest = page.resume;
            }
            rows
        };
        assert_eq!(pages(), [1, 2, 1]);
        assert_eq!(pages(), [4]);
    }
}

#[test]
fn gaps_and_the_vacuum_change_no_answer() {
    let (mut skipping, mut removed) = (0, 0);
    for seed in 0..30 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let gaps = Gaps::new(rng.random_range(2_000..60_000), rng.random_range(1..5));
        let engine = Arc::new(MemoryEngine::new());
        let cache = RowCache::new(engine.clone(), 0, PageCache::new(0, 1), gaps);
        let (model, mut marks, mut horizon) = (MemoryEngine::new(), Marks::default(), 1);
        let mut open: Option<(Timestamp, u32)> = None;
        for now in 2..1_500 {
            let (n, mut batch) = (rng.random_range(0..50), WriteBatch::new());
            let value = rng.random_bool(0.15).then_some(&b"live"[..]);
            let span = Span::new(row(n), rng.random_bool(0.7).then(|| row(n + rng.random_range(1..40))));
            match (rng.random_range(0..100), open) {
                (0..35, _) if open.is_none_or(|(_, hidden)| hidden != n) => {
                    mvcc::write_version(&mut batch, row(n).as_bytes(), ts(now), value);
                }
                (35..40, None) => {
                    mvcc::hide_version(&mut batch, row(n).as_bytes(), ts(now), ts(now), value);
                    marks.shown.insert(ts(now), None);
                    open = Some((ts(now), n));
                }
                (35..40, Some((mark, _))) => {
                    marks.shown.insert(mark, Some(ts(now)));
                    open = None;
                }
                (40, None) => {
                    horizon = now;
                    let expiry = mvcc::Expiry::new(ts(horizon), ts(horizon));
                    let expired = mvcc::expired_in(&cache, &span, None, expiry, 100).unwrap().versions;
                    let mut some = WriteBatch::new();
                    for key in &expired[..rng.random_range(0..=expired.len())] {
                        some.delete(Family::Data, key.clone());
                        removed += 1;
                    }
                    // Past the caches, as the vacuum does.
                    engine.write(some, Durability::Buffered).unwrap();
                }
                _ => {
                    let since = ts(rng.random_range(horizon..=now));
                    let (at, mut marks) =
                        ([since, ts(now), Timestamp::MAX][rng.random_range(0..3)], marks.clone());
                    if let Some((own, _)) = open.filter(|_| at == Timestamp::MAX) {
                        marks.shown.insert(own, Some(Timestamp::ZERO));
                    }
                    let (limit_rows, marks) = (rng.random_range(1..9), Some(&marks));
                    let options =
                        ScanOptions { span: &span, limit_rows, marks, ..everything(at, rng.random()) };
                    let hull = rng.random_bool(0.5).then_some(Span::ALL);
                    let found = Scanner::new(&cache, hull.as_ref()).scan(&options).unwrap();
                    let wanted = mvcc::scan(&model, &options).unwrap();
                    assert_eq!(
                        (found.rows, found.resume),
                        (wanted.rows, wanted.resume),
                        "seed {seed}, {now}"
                    );
                    assert!(found.newest.max(ts(horizon)) >= wanted.newest, "seed {seed}, {now}");
                    let changed = |reader: &dyn Reader| mvcc::has_changed(reader, &span, (since, at), marks);
                    assert_eq!(changed(&cache), changed(&model), "seed {seed}, {now}");
                    let versions = meridian_keys::version::versions_in(&span);
                    skipping +=
                        usize::from(cache.gaps().unwrap().first_in(None, &versions, at, false).is_some());
                }
            }
            model.write(batch.clone(), Durability::Buffered).unwrap();
            cache.write(batch, Durability::Buffered).unwrap();
        }
    }
    assert!(skipping > 5_000 && removed > 500, "{skipping} scans met a gap, {removed} versions were removed");
}

#[test]
fn the_vacuum_spares_a_tombstone_until_the_backfill_beneath_it_is_over() {
    let mut cluster = Cluster::new(NodeOptions::default());
    let delete = |name: &str| Write { key: key(name), value: None };
    cluster.commit(0, GROUP, &[write("early", "1"), write("live", "1")]);
    let snapshot = cluster.commit(0, GROUP, &[delete("early")]);
    let deleted = cluster.commit(0, GROUP, &[delete("late")]);
    cluster.horizons.set_retention(Duration::from_millis(1));
    let versions = |i: usize, name: &str| mvcc::versions(&*cluster.engines[i].data, name.as_bytes()).unwrap();
    let vacuum_until_gone = |floor: Timestamp, name: &str| {
        for i in 0..3 {
            eventually("the row leaves the replica", || {
                cluster.node(i).vacuum(FillBound { known_at: machine_time(), floor });
                versions(i, name).is_empty().then_some(())
            });
        }
    };
    vacuum_until_gone(snapshot, "early");
    (0..3).for_each(|i| assert_eq!(versions(i, "late"), [(deleted, None)]));
    let fill = Request::Fill { at: snapshot, until: Timestamp::MAX, writes: vec![write("late", "1")] };
    eventually("the fill is applied", || {
        block_on(cluster.node(0).call(node_id(0), GROUP, fill.clone())).ok()
    });
    vacuum_until_gone(machine_time(), "late");
    (0..3).for_each(|i| assert_eq!(versions(i, "live").len(), 1));
}

#[test]
fn the_vacuum_deletes_overwritten_versions_whatever_the_backfills() {
    let mut cluster = Cluster::new(NodeOptions::default());
    cluster.horizons.set_retention(Duration::from_millis(1));
    // The later rounds show that an overwrite alone makes another pass due.
    for round in 0..3 {
        cluster.commit(0, GROUP, &[write("hot", "old")]);
        let newest = cluster.commit(0, GROUP, &[write("hot", &round.to_string())]);
        for i in 0..3 {
            eventually("only the newest version is left", || {
                cluster.node(i).vacuum(FillBound::UNKNOWN);
                let left = mvcc::versions(&*cluster.engines[i].data, b"hot").unwrap();
                (left == [(newest, Some(Bytes::from(round.to_string())))]).then_some(())
            });
        }
    }
}

#[test]
fn the_vacuum_deletes_nothing_that_it_has_found_before_an_erasure() {
    let cluster = Cluster::new(NodeOptions::default());
    let disk = &cluster.node(0).inner.disk;
    let (era, mut copy) = (disk.erasures().era(), WriteBatch::new());
    mvcc::erase_span(&mut copy, &Span::point(&key("k")));
    mvcc::put_version(&mut copy, b"k", ts(10), b"copied");
    disk.write_data(&copy, Durability::Buffered).unwrap();
    let stale = [Bytes::from(meridian_keys::version::encode(b"k", ts(10)))];
    assert_eq!(disk.delete_expired(era, &stale), Ok(false));
    assert_eq!(mvcc::versions(disk.reader(), b"k").unwrap().len(), 1);
}

#[test]
fn the_vacuum_leaves_a_cached_page_unmarked() {
    let cluster = Cluster::new(NodeOptions::default());
    cluster.node(0).keep_pages(10);
    let (disk, mut batch) = (&cluster.node(0).inner.disk, WriteBatch::new());
    mvcc::put_version(&mut batch, b"k", ts(10), b"old");
    mvcc::put_version(&mut batch, b"k", ts(20), b"new");
    disk.write_data(&batch, Durability::Buffered).unwrap();
    let kept = || mvcc::KeptRows::new(disk.reader(), ts(30), None, None).unwrap();
    assert_eq!(kept().warm(&Span::point(&key("k"))), Ok(mvcc::Warmed::Kept(None)));

    let shadowed = [Bytes::from(meridian_keys::version::encode(b"k", ts(10)))];
    eventually("the old version is deleted", || {
        disk.delete_expired(disk.erasures().era(), &shadowed).unwrap().then_some(())
    });
    assert_eq!(mvcc::versions(disk.reader(), b"k").unwrap().len(), 1);
    assert_eq!(kept().get(b"k"), Some(Some(Bytes::from_static(b"new"))));
}

#[test]
fn each_replica_finds_a_long_run_of_dead_rows_without_a_query() {
    let mut cluster = Cluster::new(NodeOptions::default());
    let writes = |rows: std::ops::Range<u32>, value: Option<Bytes>| -> Vec<Write> {
        rows.map(|n| Write { key: row(n), value: value.clone() }).collect()
    };
    cluster.commit(0, GROUP, &writes(0..1_000, Some(Bytes::from_static(b"live"))));
    cluster.commit(0, GROUP, &writes(10..990, None));
    let dead = meridian_keys::version::versions_in(&Span::new(row(10), Some(row(989))));
    for i in 0..3 {
        let node = cluster.node(i);
        eventually("one gap covers the run", || {
            let (gap, _) = node.inner.disk.reader().gaps()?.first_in(None, &dead, Timestamp::MAX, false)?;
            (gap == dead && node.survey_round().is_none()).then_some(())
        });
    }
}
