//! The node's side: values taken ahead, and the transactions on counters.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_catalog::{Counter, ObjectId, Run, SequenceDesc};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ReadWriteOptions};
use meridian_types::{Duration as Span, Key, ReadMostly, Timestamp};
use tokio::time::Instant;

/// How long values may be given that were taken ahead.
const GOOD: Span = Span::from_secs(1);
/// Calls come quickly where the last values were gone within this time: twice as many are taken then.
const QUICK: Duration = Duration::from_millis(50);
/// Values that nobody has asked for within this time are put back.
const IDLE: Duration = Duration::from_millis(100);
/// Most values that are taken at once because calls come quickly. A statement of many rows may ask for more.
const AHEAD_MAX: u64 = 1 << 16;
/// Attempts of a change of one counter.
const ATTEMPTS: usize = 50;

/// A pool is dropped when it has taken no values for so long.
const POOL_IDLE: Duration = Duration::from_secs(60);

/// What the sessions of a node share.
pub(crate) struct NodeSequences {
    kv: Arc<dyn Kv>,
    pools: ReadMostly<HashMap<ObjectId, Arc<Pool>>>,
}

/// A sequence on this node.
#[derive(Default)]
struct Pool {
    /// Values that calls wait for.
    wanted: AtomicU64,
    ahead: tokio::sync::Mutex<Ahead>,
}

/// What was taken and is not given yet.
#[derive(Default)]
struct Ahead {
    block: Option<Block>,
    /// How many were taken last, and when.
    last: Option<(u64, Instant)>,
    /// Somebody sees to it that what is left is put back.
    is_tended: bool,
}

struct Block {
    run: Run,
    /// The counter as this node left it.
    left: Counter,
    /// Until when other nodes may give what they have taken.
    others_until: Timestamp,
    /// What the values were taken by: increment, bounds and whether it cycles.
    rule: Rule,
    used: Instant,
}

type Rule = (i64, i64, i64, bool);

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
}

#[cold]
pub(super) fn exhausted(s: &SequenceDesc) -> SqlError {
    let (what, limit) = if s.increment > 0 { ("maximum", s.max) } else { ("minimum", s.min) };
    let message = format!("nextval: reached {what} value of sequence \"{}\" ({limit})", s.head.name);
    SqlError::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
}

/// The counter as it is once a node has put back what it has left of `block`, if nobody has changed it since.
fn with_rest_of(found: Counter, block: Option<&Block>) -> Counter {
    match block {
        Some(block) if block.left == found => {
            Counter { last: block.run.given(), is_called: true, until: block.others_until, ..found }
        }
        _ => found,
    }
}

fn key_of(id: ObjectId) -> Key {
    SystemKey::Sequence(DescriptorId::new(u64::from(id.0))).encode()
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
    pub(super) async fn next(self: &Arc<Self>, of: &SequenceDesc, more: u64) -> Result<i64, SqlError> {
        let pool = self.pool(of);
        pool.wanted.fetch_add(1 + more, Ordering::Relaxed);
        let _wanted = Wanted(&pool.wanted, 1 + more);
        let mut ahead = pool.ahead.lock().await;
        let now = self.kv.now().map_err(sql_error)?.latest();
        if let Some(block) = &mut ahead.block
            && block.rule == rule(of)
            && now < block.left.until
            && let Some(value) = block.run.give()
        {
            block.used = Instant::now();
            return Ok(value);
        }
        let size = ahead.next_size().max(of.cache.unsigned_abs());
        let wanted = size.max(pool.wanted.load(Ordering::Relaxed));
        // Where the call is given up on the way, what was left goes with it.
        let rest = ahead.block.take();
        let mut block = self.take(of, rest, wanted).await?;
        let value = block.run.give().expect("at least one value was taken");
        ahead.last = Some((size, Instant::now()));
        if block.run.left() > 0 {
            ahead.block = Some(block);
            if !std::mem::replace(&mut ahead.is_tended, true) {
                // Ends with the values, a second after they were taken at the latest.
                tokio::spawn(self.clone().tend(pool.clone(), of.counter_id()));
            }
        }
        Ok(value)
    }

    /// Takes values.
    async fn take(&self, of: &SequenceDesc, rest: Option<Block>, wanted: u64) -> Result<Block, SqlError> {
        let taken = self.change(of.counter_id(), |found| {
            let found = with_rest_of(found.unwrap_or_else(|| of.untouched()), rest.as_ref());
            let Some((run, last)) = of.take(&found, wanted) else { return Ok((None, None)) };
            // One that is given at once is nobody's to wait for.
            let until = if run.left() > 1 { self.kv.now()?.latest() + GOOD } else { Timestamp::ZERO };
            let until = until.max(found.until);
            let left = Counter { last, is_called: true, until, changes: found.changes + 1 };
            let used = Instant::now();
            let block = Block { run, left, others_until: found.until, rule: rule(of), used };
            Ok((Some(left), Some(block)))
        });
        taken.await?.ok_or_else(|| exhausted(of))
    }

    /// Changes a counter, or leaves it. The change may be made again, so that its caller alone keeps what it returns.
    pub(super) async fn change<T>(
        &self,
        id: ObjectId,
        change: impl Fn(Option<Counter>) -> Result<(Option<Counter>, T), KvError>,
    ) -> Result<T, SqlError> {
        let key = key_of(id);
        let mut retry_of = None;
        for attempt in 1.. {
            let txn = self.kv.begin(ReadWriteOptions { retry_of, ..Default::default() });
            let step = async {
                let (counter, result) = change(read(&*txn, &key, Locking::EXCLUSIVE).await?)?;
                if let Some(counter) = counter {
                    let value = Some(counter.encode().into());
                    txn.write(vec![KvWrite { key: key.clone(), value }]).await?;
                    txn.commit().await?;
                } else {
                    txn.rollback().await;
                }
                Ok(result)
            };
            let error = match step.await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            retry_of = txn.id().or(retry_of);
            txn.rollback().await;
            // Values that were taken without an answer are left out.
            if !matches!(error, KvError::Retry { .. } | KvError::Ambiguous) || attempt == ATTEMPTS {
                return Err(sql_error(error));
            }
            let pause = rand::random_range(0..=attempt as u64);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
        unreachable!("the last attempt returns")
    }

    /// Puts back what is left of a block, where nobody has changed the counter since.
    async fn put_back(&self, id: ObjectId, block: Block) -> Result<(), SqlError> {
        let change = |found: Option<Counter>| {
            let put = found.filter(|found| *found == block.left);
            let put =
                put.map(|found| with_rest_of(Counter { changes: found.changes, ..found }, Some(&block)));
            Ok((put.map(|counter| Counter { changes: counter.changes + 1, ..counter }), ()))
        };
        self.change(id, change).await
    }

    /// Puts values back that nobody asks for any more.
    async fn tend(self: Arc<Self>, pool: Arc<Pool>, id: ObjectId) {
        loop {
            tokio::time::sleep(IDLE).await;
            let mut ahead = pool.ahead.lock().await;
            let is_used = |block: &Block| block.run.left() > 0 && block.used.elapsed() < IDLE;
            if ahead.block.as_ref().is_some_and(is_used) {
                continue;
            }
            if let Some(block) = ahead.block.take()
                && block.run.left() > 0
                && let Err(error) = self.put_back(id, block).await
            {
                tracing::debug!(%error, "a sequence goes on behind values that were taken and not given");
            }
            ahead.is_tended = false;
            return;
        }
    }

    /// Says what a sequence has given last, or gives next. Waits until no node gives any more what it has taken before.
    pub(super) async fn set(&self, of: &SequenceDesc, value: i64, is_called: bool) -> Result<(), SqlError> {
        let pool = self.pool(of);
        let mut ahead = pool.ahead.lock().await;
        let rest = ahead.block.take();
        let key = key_of(of.counter_id());
        let mut retry_of = None;
        // The change that an attempt made whose end is not known.
        let unsure = AtomicU64::new(u64::MAX);
        for attempt in 1.. {
            let txn = self.kv.begin(ReadWriteOptions { retry_of, ..Default::default() });
            let step = async {
                let found = read(&*txn, &key, Locking::EXCLUSIVE).await?.unwrap_or_else(|| of.untouched());
                // Set once more, it would take back what others have drawn since.
                if found.changes >= unsure.load(Ordering::Relaxed) {
                    txn.rollback().await;
                    return Ok(None);
                }
                let until = with_rest_of(found, rest.as_ref()).until;
                // Nobody takes values meanwhile, since the record is locked.
                self.wait_until(until).await?;
                let counter =
                    Counter { last: value, is_called, until: Timestamp::ZERO, changes: found.changes + 1 };
                txn.write(vec![KvWrite { key: key.clone(), value: Some(counter.encode().into()) }]).await?;
                let committed = txn.commit().await;
                if matches!(committed, Err(KvError::Ambiguous)) {
                    unsure.store(counter.changes, Ordering::Relaxed);
                }
                committed
            };
            let error = match step.await {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            retry_of = txn.id().or(retry_of);
            txn.rollback().await;
            if !matches!(error, KvError::Retry { .. } | KvError::Ambiguous) || attempt == ATTEMPTS {
                return Err(sql_error(error));
            }
        }
        unreachable!("the last attempt returns")
    }

    async fn wait_until(&self, until: Timestamp) -> Result<(), KvError> {
        loop {
            let now = self.kv.now()?.earliest();
            if now > until {
                return Ok(());
            }
            tokio::time::sleep((until.since(now) + Span::from_nanos(1_000)).into()).await;
        }
    }

    /// The counter, without what this node has taken ahead.
    pub(super) async fn counter(&self, of: &SequenceDesc) -> Result<Counter, SqlError> {
        let pool = self.pools.read().get(&of.counter_id()).cloned();
        if let Some(pool) = pool {
            let mut ahead = pool.ahead.lock().await;
            if let Some(block) = ahead.block.take().filter(|block| block.run.left() > 0) {
                self.put_back(of.counter_id(), block).await?;
            }
        }
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let txn = self.kv.begin_read_only(options);
        let found = read(&*txn, &key_of(of.counter_id()), Locking::SHARED).await.map_err(sql_error)?;
        Ok(found.unwrap_or_else(|| of.untouched()))
    }
}

async fn read(txn: &dyn KvTxn, key: &Key, locking: Locking) -> Result<Option<Counter>, KvError> {
    let Some(row) = txn.get(key.clone(), locking).await? else { return Ok(None) };
    let counter = Counter::decode(&row);
    let unreadable = || KvError::Internal { detail: "the counter of a sequence can't be read".to_owned() };
    counter.map(Some).ok_or_else(unreadable)
}
