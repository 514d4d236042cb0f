//! The node's side: values taken ahead.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, Counter, CounterSite, ObjectId, Run, SequenceDesc, StoredCounter};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{Attempts, Kv, KvError, KvWrite, transact, trips};
use meridian_types::{Duration as Span, ReadMostly, Timestamp};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::barging::BargingLock;
use super::store::{self, Record, Source, Target};
use crate::planted::{self, Bug};
use crate::wall_clock::wait_past;

/// How long values may be given that were taken ahead.
const GOOD: Span = Span::from_secs(1);
/// Calls come quickly where the last values were gone within this time: twice as many are taken then.
const QUICK: Duration = Duration::from_millis(50);
/// Values that nobody has asked for within this time are put back.
const IDLE: Duration = Duration::from_millis(100);
/// Most values that are taken at once because calls come quickly. A statement of many rows may ask for more.
const AHEAD_MAX: u64 = 1 << 16;
/// In a cluster of several regions, a counter is far if taking values lasts so long.
const FAR: Duration = Duration::from_millis(40);
/// A node fetches ahead from a far counter once quick calls have made its batches so large.
const FETCH_FROM: u64 = 4;
/// No batch is good for so long, whatever the clocks' uncertainty. A later end in a record is older than a time shift.
const GOOD_MAX: Span = Span::from_secs(15);

/// A pool is dropped when it has taken no values for so long.
const POOL_IDLE: Duration = Duration::from_secs(60);

/// What the sessions of a node share.
pub struct NodeSequences {
    kv: Arc<dyn Kv>,
    pools: ReadMostly<HashMap<ObjectId, Arc<Pool>>>,
}

/// A sequence on this node.
#[derive(Default)]
struct Pool {
    /// Values that calls wait for.
    wanted: AtomicU64,
    ahead: BargingLock<Ahead>,
    /// Charges the trips of a batch to all calls that wait for it.
    trips: trips::Shared,
}

/// What was taken and is not given yet.
#[derive(Default)]
struct Ahead {
    block: Option<Block>,
    /// The next batch from a far counter, and its size.
    fetching: Option<(JoinHandle<Option<Block>>, u64)>,
    /// Since when, and how many, values of a far counter were given after the last fetch began.
    pace: Option<(Instant, u64)>,
    /// How many were taken last, and when.
    last: Option<(u64, Instant)>,
    /// Somebody sees to it that what is left is put back.
    is_tended: bool,
}

struct Block {
    run: Run,
    /// How many values the run had at first.
    size: u64,
    /// The record as this node found it, and as it left it.
    found: Record,
    left: Record,
    /// The end of the values' lease.
    good_until: Timestamp,
    /// How long it took to get them, if the counter is far.
    far: Option<Duration>,
    /// Until when other nodes may give what they have taken.
    others_until: Timestamp,
    /// What the values were taken by: increment, bounds and whether it cycles.
    rule: Rule,
    used: Instant,
}

pub type Rule = (i64, i64, i64, bool);

fn rule(s: &SequenceDesc) -> Rule {
    (s.increment, s.min, s.max, s.cycle)
}

/// Takes what a call waits for off again, however it ends.
struct Wanted<'a>(&'a AtomicU64, u64);

impl Drop for Wanted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Ahead {
    /// How many values to take, beside those that calls wait for.
    fn next_size(&self) -> u64 {
        match self.last {
            Some((size, taken)) if taken.elapsed() < QUICK => (size * 2).min(AHEAD_MAX),
            Some((size, taken)) if taken.elapsed() < QUICK * 4 => size,
            _ => 1,
        }
    }

    /// The next value of the batch, if it is still good.
    fn give(&mut self, of: &SequenceDesc, now: Timestamp) -> Option<i64> {
        let block = self.block.as_mut().filter(|block| block.rule == rule(of))?;
        if now >= block.good_until && !planted::has(Bug::ValueAfterLease) {
            return None;
        }
        let value = block.run.give()?;
        block.used = Instant::now();
        Some(value)
    }

    /// Counts a value that was given from a far counter's batch. Returns how many to fetch now, because half of the
    /// batch is gone or its lease will end.
    fn size_to_fetch(&mut self, now: Timestamp) -> Option<u64> {
        let block = self.block.as_ref()?;
        let trip = Span::from(block.far?);
        let (since, given) = self.pace.get_or_insert((block.used, 0));
        *given += 1;
        let last =
            self.last.map(|(size, _)| size).filter(|size| *size >= FETCH_FROM && self.fetching.is_none())?;
        let (left, elapsed) = (block.run.left(), Span::from(since.elapsed()).as_nanos());
        // The values of one lease, at the pace since the last fetch.
        let needed =
            (given.saturating_mul(GOOD.as_nanos()) / elapsed.max(1)).min(block.size.saturating_mul(4));
        let size = if left <= block.size / 2 {
            needed.max(last.saturating_mul(2))
        } else if now + trip + trip.half_up() < block.good_until {
            return None;
        } else if left > needed.saturating_mul(2) {
            // Earlier batches have left enough, and only their lease is renewed.
            0
        } else {
            needed
        };
        self.pace = None;
        Some(size.clamp(FETCH_FROM, AHEAD_MAX))
    }

    /// Makes the fetched batch the current one. It keeps the rest of the last one if no other change came between them.
    async fn await_fetch(&mut self) {
        let Some((fetch, size)) = &mut self.fetching else { return };
        let (size, fetched) = (*size, fetch.await);
        self.fetching = None;
        let Ok(Some(mut block)) = fetched else { return };
        if let Some(old) = self.block.take().filter(|old| old.left == block.found)
            && let Some(run) = old.run.followed_by(block.run)
        {
            (block.run, block.size, block.others_until) = (run, run.left(), old.others_until);
        }
        (self.block, self.last) = (Some(block), Some((size, Instant::now())));
    }
}

#[cold]
pub(super) fn exhausted(s: &SequenceDesc) -> SqlError {
    let (what, limit) = if s.increment > 0 { ("maximum", s.max) } else { ("minimum", s.min) };
    let message = format!("nextval: reached {what} value of sequence \"{}\" ({limit})", s.head.name);
    SqlError::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
}

/// A record's counter once the node has put back the rest of `block`, if the record is as the node left it.
fn with_rest_of(found: &Record, block: Option<&Block>) -> Counter {
    let counter = found.stored.counter;
    match block {
        Some(block) if block.left == *found => {
            Counter { last: block.run.given(), is_called: true, until: block.others_until, ..counter }
        }
        _ => counter,
    }
}

impl NodeSequences {
    pub(crate) fn new(kv: Arc<dyn Kv>) -> Arc<Self> {
        Arc::new(NodeSequences { kv, pools: ReadMostly::default() })
    }

    fn pool(&self, of: &SequenceDesc) -> Arc<Pool> {
        let known = self.pools.read().get(&of.counter_id()).cloned();
        known.unwrap_or_else(|| self.pools.write().entry(of.counter_id()).or_default().clone())
    }

    /// Drops the pools that have not been used for long, such as those of dropped sequences.
    pub(crate) fn forget_idle(&self) {
        let is_idle =
            |ahead: &Ahead| !ahead.is_tended && ahead.last.is_none_or(|(_, at)| at.elapsed() > POOL_IDLE);
        self.pools
            .write()
            .retain(|_, pool| !Arc::get_mut(pool).is_some_and(|pool| is_idle(pool.ahead.get_mut())));
    }

    /// The next value. `more`: how many the caller is going to ask for next.
    ///
    /// # Errors
    /// 2200H at the sequence's end; those of the store.
    pub(super) async fn next(
        self: &Arc<Self>,
        catalog: &CatalogSnapshot,
        of: &SequenceDesc,
        more: u64,
    ) -> Result<i64, SqlError> {
        let pool = self.pool(of);
        pool.wanted.fetch_add(1 + more, Ordering::Relaxed);
        let _wanted = Wanted(&pool.wanted, 1 + more);
        let mut ahead = match pool.ahead.try_lock() {
            Some(ahead) => ahead,
            None => Box::pin(pool.trips.join(pool.ahead.barge())).await,
        };
        loop {
            let now = self.kv.now().map_err(sql_error)?.latest();
            if let Some(value) = ahead.give(of, now) {
                if let Some(size) = ahead.size_to_fetch(now) {
                    let (node, trips, of) = (self.clone(), pool.trips.clone(), of.clone());
                    let source = Source::of_sequence(&*self.kv, catalog, &of);
                    // A failure is left to the call that needs the values.
                    let fetch = async move { trips.join(node.take(&of, &source, None, size)).await.ok() };
                    ahead.fetching = Some((tokio::spawn(fetch), size));
                }
                return Ok(value);
            }
            if ahead.fetching.is_none() {
                break;
            }
            Box::pin(pool.trips.join(ahead.await_fetch())).await;
        }
        let size = ahead.next_size().max(of.cache.unsigned_abs());
        let wanted = size.max(pool.wanted.load(Ordering::Relaxed));
        let source = Source::of_sequence(&*self.kv, catalog, of);
        // Where the call is given up on the way, what was left goes with it.
        let rest = ahead.block.take();
        let mut block = Box::pin(pool.trips.join(self.take(of, &source, rest, wanted))).await?;
        let value = block.run.give().expect("at least one value was taken");
        (ahead.last, ahead.pace) = (Some((size, Instant::now())), None);
        if block.run.left() > 0 {
            ahead.block = Some(block);
            if !std::mem::replace(&mut ahead.is_tended, true) {
                // Ends with the values, a second after they were taken at the latest.
                tokio::spawn(self.clone().tend(pool.clone()));
            }
        }
        Ok(value)
    }

    /// Takes values. Other regions' buckets are used only when the node's own have none left.
    async fn take(
        &self,
        of: &SequenceDesc,
        source: &Source,
        rest: Option<Block>,
        wanted: u64,
    ) -> Result<Block, SqlError> {
        let change = |records: &[Record]| {
            let offers = records.iter().filter_map(|record| {
                let part = StoredCounter { counter: with_rest_of(record, rest.as_ref()), ..record.stored };
                Some((record, part.counter, of.take_from(&part, record.bucket, wanted)?))
            });
            let way = i128::from(of.increment.signum());
            let best = offers.min_by_key(|(_, _, (run, _))| i128::from(run.peek()) * way);
            let Some((record, found, (run, last))) = best else { return Ok((None, None)) };
            // One that is given at once is nobody's to wait for.
            let good_until = if run.left() > 1 { self.kv.now()?.latest() + GOOD } else { Timestamp::ZERO };
            let until = good_until.max(found.until);
            let left = record.with(Counter { last, is_called: true, until, changes: found.changes + 1 });
            let block = Block {
                run,
                size: run.left(),
                found: record.clone(),
                left: left.clone(),
                good_until,
                far: None,
                others_until: found.until,
                rule: rule(of),
                used: Instant::now(),
            };
            Ok((Some(left), Some(block)))
        };
        let begun = Instant::now();
        let mut block = Target::Source(source).change(&*self.kv, change).await?;
        if block.is_none() && source.buckets != source.site.buckets() {
            block = Target::Source(&source.everywhere()).change(&*self.kv, change).await?;
        }
        let far = Some(begun.elapsed()).filter(|took| *took >= FAR && self.kv.geography().spans_regions());
        // The values are idle from their arrival on, however long the commit has taken.
        Ok(Block { used: Instant::now(), far, ..block.ok_or_else(|| exhausted(of))? })
    }

    /// Puts back the rest of a block, if its record has not changed since.
    async fn put_back(&self, block: Block) -> Result<(), SqlError> {
        let change = |records: &[Record]| {
            let put = records.first().map(|record| {
                let counter = with_rest_of(record, Some(&block));
                record.with(Counter { changes: counter.changes + 1, ..counter })
            });
            Ok((put, ()))
        };
        Target::Unchanged(&block.left).change(&*self.kv, change).await
    }

    /// Puts values back that nobody asks for any more.
    async fn tend(self: Arc<Self>, pool: Arc<Pool>) {
        loop {
            tokio::time::sleep(IDLE).await;
            let mut ahead = pool.ahead.lock().await;
            let is_awaited = ahead.fetching.is_some();
            // Calls wait while values are put back, so those of a far counter are kept as long as that would take.
            let is_used = |block: &Block| {
                (block.run.left() > 0 || is_awaited)
                    && block.used.elapsed() < IDLE.max(block.far.unwrap_or_default())
            };
            if ahead.block.as_ref().is_some_and(is_used) {
                continue;
            }
            ahead.await_fetch().await;
            if let Some(block) = ahead.block.take()
                && block.run.left() > 0
                && let Err(error) = pool.trips.join(self.put_back(block)).await
            {
                tracing::debug!(%error, "a sequence goes on behind values that were taken and not given");
            }
            ahead.is_tended = false;
            return;
        }
    }

    /// Says what a sequence has given last, or gives next. Waits until no node gives any more what it has taken before.
    pub(super) async fn set(
        &self,
        catalog: &CatalogSnapshot,
        of: &SequenceDesc,
        value: i64,
        is_called: bool,
    ) -> Result<(), SqlError> {
        let pool = self.pool(of);
        let mut ahead = pool.ahead.lock().await;
        ahead.await_fetch().await;
        let rest = ahead.block.take();
        let source = Source::of_sequence(&*self.kv, catalog, of).everywhere();
        // The change that an attempt made whose end is not known.
        let unsure = &AtomicU64::new(u64::MAX);
        let (source, rest) = (&source, &rest);
        transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let (records, _) = source.lock(&*txn).await?;
            let (mut until, mut changes) = (Timestamp::ZERO, 0);
            for record in &records {
                let found = with_rest_of(record, rest.as_ref());
                (until, changes) = (until.max(found.until), found.changes.max(changes));
            }
            // Set once more, it would take back what others have drawn since.
            if changes >= unsure.load(Ordering::Relaxed) {
                return Ok(None);
            }
            // Nobody takes values meanwhile, since the records are locked.
            wait_past(&*self.kv, until.min(self.kv.now()?.latest() + GOOD_MAX)).await?;
            let counter = Counter { last: value, is_called, until: Timestamp::ZERO, changes: changes + 1 };
            let stored = StoredCounter::new(counter, source.site, source.increment).encode();
            let mut writes: Vec<KvWrite> = Vec::with_capacity(records.len() + 1);
            for record in records {
                writes.push(KvWrite { key: record.key, value: Some(stored.clone()) });
            }
            // Several parts are joined with their root by the greatest value.
            if matches!(source.site, CounterSite::Buckets { .. }) {
                writes.push(KvWrite { key: CounterSite::root(source.id), value: Some(stored) });
            }
            txn.write(writes).await?;
            let committed = txn.commit().await;
            if matches!(committed, Err(KvError::Ambiguous)) {
                unsure.store(counter.changes, Ordering::Relaxed);
            }
            committed
        })
        .await
        .map(drop)
        .map_err(sql_error)
    }

    /// The counter, without what this node has taken ahead.
    pub(super) async fn counter(&self, of: &SequenceDesc) -> Result<Counter, SqlError> {
        let pool = self.pools.read().get(&of.counter_id()).cloned();
        if let Some(pool) = pool {
            let mut ahead = pool.ahead.lock().await;
            ahead.await_fetch().await;
            if let Some(block) = ahead.block.take().filter(|block| block.run.left() > 0) {
                self.put_back(block).await?;
            }
        }
        let found = store::read(&*self.kv, of.counter_id()).await.map_err(sql_error)?;
        Ok(found.unwrap_or_else(|| of.untouched()))
    }
}
