//! Narrow row ids for tables without a primary key (docs/decisions/0129).
//!
//! Each table has a counter, stored like a sequence's under the table's id. A node reserves a range of numbers from it,
//! and gives them to the rows of all its sessions. No number is reserved twice, so an insertion need not check its row
//! id.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::{try_join, try_join_all};
use meridian_catalog::{CatalogSnapshot, Counter, TableDesc, TableId};
use meridian_datum::{Datum, Result, row_id};
use meridian_exec::sql_error;
use meridian_exec::table::{IndexReader, Prefix, in_region, push_datum};
use meridian_kv_api::{Kv, KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{Gate, NodeId, ReadMostly, Span};
use parking_lot::Mutex;

use super::store::{Record, Source, Target};

tunable! {
    /// A node's first range of a table has so many numbers. Each further one is four times as large, up to a limit.
    const RANGE_MIN: u64 = 1 << 10, small = 2;
    const RANGE_MAX: u64 = 1 << 20, small = 16;
}

/// Nodes with neighbouring ids get lanes that lie so far apart. It has no factor in common with the number of lanes.
const LANE_STEP: u64 = 7;

/// The ranges of a node.
pub struct NodeRowIds {
    kv: Arc<dyn Kv>,
    lane: u64,
    pools: ReadMostly<HashMap<TableId, Arc<Pool>>>,
}

#[derive(Default)]
struct Pool {
    reserve: Mutex<Option<Reserve>>,
    /// Held while the reserve is renewed, so that one session does it for all.
    renewal: tokio::sync::Mutex<()>,
    /// Wakes all that wait for a renewal. On a crowded loop, passing the lock from one to the next takes seconds.
    renewed: tokio::sync::Notify,
}

/// The numbers that a node may give to rows of a table.
struct Reserve {
    /// The table's storage and the site's epoch when the rows were probed. After a failover, the counter may be older.
    probed: (TableId, u64),
    /// `None` if the table has wide ids. It keeps them, because not every comparison of both kinds has an answer.
    numbers: Option<Range<u64>>,
    /// The size of the next range.
    size: u64,
}

impl Pool {
    /// The next number, if the table's present storage is known to have narrow ids.
    fn next(&self, probed: (TableId, u64)) -> Option<u64> {
        let reserve = self.reserve.lock();
        Some(reserve.as_ref().filter(|reserve| reserve.probed == probed)?.numbers.as_ref()?.start)
    }

    /// The first of `count` numbers, or `Some(None)` for a table with wide ids. `None` if the reserve must be renewed.
    fn take(&self, probed: (TableId, u64), count: u64) -> Option<Option<u64>> {
        let mut reserve = self.reserve.lock();
        let reserve = reserve.as_mut().filter(|reserve| reserve.probed == probed)?;
        let Some(numbers) = &mut reserve.numbers else { return Some(None) };
        let first = numbers.start;
        (first + count <= numbers.end).then(|| {
            numbers.start += count;
            Some(first)
        })
    }
}

impl NodeRowIds {
    pub(crate) fn new(kv: Arc<dyn Kv>, node: NodeId) -> Self {
        let lane = u64::from(node.get()).saturating_sub(1) * LANE_STEP % row_id::LANES;
        NodeRowIds { kv, lane, pools: ReadMostly::default() }
    }

    /// Drops the ranges of tables that do not exist. A table that is still being created reserves another one. A table
    /// with wide ids is probed again, because it may be empty by now.
    pub fn keep_those_of(&self, catalog: &CatalogSnapshot) {
        let is_wide =
            |pool: &Pool| pool.reserve.lock().as_ref().is_some_and(|reserve| reserve.numbers.is_none());
        self.pools.write().retain(|table, pool| catalog.table(*table).is_some() && !is_wide(pool));
    }

    /// See [`meridian_exec::SessionView::row_ids`]. `temporary` counts the rows of the session's temporary tables.
    pub(crate) async fn take(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        count: u64,
        temporary: &AtomicU64,
    ) -> Result<Option<i64>> {
        if table.id.is_temporary() {
            let first = row_id::NUMBERS.start + temporary.fetch_add(count, Ordering::Relaxed);
            return Ok(Some(row_id::narrow(0, first)));
        }
        // Older nodes would show another `ctid` for a narrow id.
        if !catalog.has(Gate::Catalog4) {
            return Ok(None);
        }
        let known = self.pools.read().get(&table.id).cloned();
        let pool = known.unwrap_or_else(|| self.pools.write().entry(table.id).or_default().clone());
        let (probed, mut renewal) = ((table.storage, self.kv.site_epoch()), None);
        loop {
            let renewed = pool.renewed.notified();
            if let Some(first) = pool.take(probed, count) {
                return Ok(first.map(|number| row_id::narrow(self.lane, number)));
            }
            match renewal {
                None => {
                    renewal = tokio::select! {
                        biased;
                        () = renewed => None,
                        turn = pool.renewal.lock() => Some(turn),
                    };
                }
                Some(_) => {
                    Box::pin(self.renew(&pool, catalog, table, probed, count)).await?;
                    pool.renewed.notify_waiters();
                }
            }
        }
    }

    /// Makes the reserve hold at least `count` numbers, or finds that the table has wide ids.
    async fn renew(
        &self,
        pool: &Pool,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        probed: (TableId, u64),
        count: u64,
    ) -> Result<()> {
        let highest = self.highest(catalog, table, pool.next(probed)).await?;
        let old = pool.reserve.lock().take().filter(|old| old.probed.1 == probed.1);
        let (rest, size) = old.map_or((None, RANGE_MIN.get()), |old| (old.numbers, old.size));
        let rest = rest.filter(|rest| highest.is_some_and(|highest| highest < rest.start));
        let (numbers, size) = match (highest, rest) {
            (None, _) => (None, size),
            // Only the storage has changed, as by TRUNCATE.
            (_, Some(rest)) if rest.start + count <= rest.end => (Some(rest), size),
            (Some(highest), rest) => {
                if size.max(count) > RANGE_MIN.get() {
                    RANGE_MIN.note_crossing();
                }
                let new = self.reserve(catalog, table, highest, size.max(count)).await?;
                let joined = |new: Range<u64>| match rest {
                    Some(rest) if rest.end == new.start => rest.start..new.end,
                    _ => new,
                };
                (new.map(joined), RANGE_MAX.cap(size * 4))
            }
        };
        *pool.reserve.lock() = Some(Reserve { probed, numbers, size });
        Ok(())
    }

    /// Replaces a reserve that runs low by a large one, while sessions go on with the old one. A table by row needs
    /// this, because its counter and its other rows lie in other regions.
    pub(super) async fn reserve_ahead(&self, catalog: &CatalogSnapshot, table: &TableDesc) -> Result<()> {
        let pool = self.pools.write().entry(table.id).or_default().clone();
        let probed = (table.storage, self.kv.site_epoch());
        let lasts = |reserve: &Reserve| {
            reserve.probed == probed
                && reserve.numbers.as_ref().is_none_or(|left| left.end - left.start > RANGE_MAX.get() / 2)
        };
        if pool.reserve.lock().as_ref().is_some_and(lasts) {
            return Ok(());
        }
        let _renewal = pool.renewal.lock().await;
        let numbers = match self.highest(catalog, table, pool.next(probed)).await? {
            Some(highest) => self.reserve(catalog, table, highest, RANGE_MAX.get()).await?,
            None => None,
        };
        *pool.reserve.lock() = Some(Reserve { probed, numbers, size: RANGE_MAX.get() });
        Ok(())
    }

    /// Takes a range from the counter, above `highest`. `None` if the numbers are used up.
    async fn reserve(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        highest: u64,
        size: u64,
    ) -> Result<Option<Range<u64>>> {
        let change = |records: &[Record]| {
            let found = records[0].stored.counter;
            let last = (found.last as u64).max(highest) + size;
            if !row_id::NUMBERS.contains(&last) {
                return Ok((None, None));
            }
            let counter = Counter { last: last as i64, changes: found.changes + 1, ..found };
            Ok((Some(records[0].with(counter)), Some(last + 1 - size..last + 1)))
        };
        let source = Source::of_row_ids(catalog, table);
        Target::Source(&source, None).change(&*self.kv, change).await
    }

    /// The highest number among the stored rows of this node's lane, or 0; `None` if the table has wide ids. The
    /// counter alone does not tell, because a restored or copied table comes without one.
    ///
    /// Numbers below `next` count as taken, and their rows are not read. Otherwise a load would pass over all its own
    /// uncommitted rows for each range.
    async fn highest(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        next: Option<u64>,
    ) -> Result<Option<u64>> {
        let first = next.unwrap_or(row_id::NUMBERS.start);
        let prefix = Prefix::of(catalog, table, &table.primary)?;
        let reader = IndexReader::new(catalog, table, &table.primary, &table.key_ordinals())?;
        let key = |number: u64| {
            let (mut key, id) = (prefix.start(), row_id::narrow(self.lane, number));
            push_datum(&mut key, &Datum::Int(id), table.primary.columns[0].direction);
            key.finish()
        };
        let bounds = [prefix.start().finish(), key(first), key(row_id::NUMBERS.end)];
        let mut places = Vec::new();
        for region in catalog.regions_of(table).filter(|_| prefix.is_regional()).iter().flat_map(|r| &r.all) {
            let [start, from, to] = bounds.each_ref().map(|bare| in_region(bare, region));
            places.push([start?, from?, to?]);
        }
        if places.is_empty() {
            places.push(bounds);
        }
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let mut probes = Vec::with_capacity(places.len());
        for [start, from, to] in places {
            let (lane, all) = (Some(Span::new(from, Some(to))), next.is_none().then(|| Span::prefix(&start)));
            probes.push(try_join(last_id(&*txn, &reader, lane), last_id(&*txn, &reader, all)));
        }
        let last = try_join_all(probes).await?;
        let is_narrow = last.iter().all(|(_, of_all)| of_all.is_none_or(|id| row_id::number(id).is_some()));
        let highest = last.iter().filter_map(|(of_lane, _)| of_lane.and_then(row_id::number)).max();
        Ok(is_narrow.then(|| highest.unwrap_or(first - 1)))
    }
}

/// The id of the last row of a span.
async fn last_id(txn: &dyn KvTxn, reader: &IndexReader, mut rest: Option<Span>) -> Result<Option<i64>> {
    while let Some(span) = rest {
        let request = ScanRequest { span, reverse: true, limit: 1, locking: Locking::PLAIN };
        let page = txn.scan(request).await.map_err(sql_error)?;
        if let Some((key, value)) = page.rows.iter().next() {
            return Ok(reader.read_row(key, value)?[0].expect_int());
        }
        rest = page.resume;
    }
    Ok(None)
}
