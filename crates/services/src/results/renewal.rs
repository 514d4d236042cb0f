//! Keeps the results of stale readers within their bound, so that a hit needs no message.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration as Wait;

use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions};
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::look::Freshness;
use super::store::{Entry, ResultCache};

/// Half of a shorter bound leaves no time for a closed timestamp to cross the world.
const AGE_MIN: Duration = Duration::from_secs(1);

/// A result is renewed for this long after its last hit.
const LATELY: Duration = Duration::from_secs(30);

const BUSY_TICK: Wait = Wait::from_millis(100);
const IDLE_TICK: Wait = Wait::from_secs(1);

/// A shard that is out of reach holds a round up no longer.
const PATIENCE: Wait = Wait::from_secs(1);

tunable! {
    /// The results in one request to a shard.
    const BATCH: usize = 256, small = 2;
}

/// One stripe ages at this interval, so that unused results go after 10 to 20 minutes.
const AGE_EVERY: Wait = Wait::from_secs(10);

/// The stale readers of one entry.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// Their tightest bound, in nanoseconds; zero before the first.
    age: AtomicU64,
    last_hit: AtomicU64,
    /// Stays set once the rows have changed, so that the shards are not asked again.
    is_listed: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    listed: Mutex<Vec<Weak<Entry>>>,
    begun: Notify,
    pub(super) count: AtomicU64,
}

impl ResultCache {
    pub fn note_hit(&self, entry: &Arc<Entry>, freshness: Option<Freshness>) {
        entry.is_used.store(true, Relaxed);
        let Some(Freshness { age, arrival, .. }) = freshness.filter(|freshness| freshness.age >= AGE_MIN)
        else {
            return;
        };
        let demand = &entry.demand;
        demand.last_hit.store(arrival.as_nanos(), Relaxed);
        if !(1..=age.as_nanos()).contains(&demand.age.load(Relaxed)) {
            demand.age.store(age.as_nanos(), Relaxed);
        }
        if !demand.is_listed.swap(true, Relaxed) {
            let mut listed = self.renewals.listed.lock();
            listed.push(Arc::downgrade(entry));
            if listed.len() == 1 {
                self.renewals.begun.notify_one();
            }
        }
    }

    /// Renews results, and gives memory back, until `shutdown`.
    pub async fn keep_up(self: Arc<Self>, kv: Arc<dyn Kv>, shutdown: impl Future<Output = ()> + Send) {
        tokio::pin!(shutdown);
        let mut aged = Instant::now();
        loop {
            let tick = if self.renewals.listed.lock().is_empty() { IDLE_TICK } else { BUSY_TICK };
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                _ = timeout(tick, self.renewals.begun.notified()) => {}
            }
            if self.bytes() > 0 {
                if aged.elapsed() >= AGE_EVERY {
                    aged = Instant::now();
                    self.age();
                }
                self.shrink();
            }
            let due = kv.now().map(|now| self.take_due(now.earliest())).unwrap_or_default();
            let rounds: Vec<_> =
                due.chunks(BATCH.piece_of(due.len())).map(|entries| self.renew(&*kv, entries)).collect();
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                _ = futures::future::join_all(rounds) => {}
            }
        }
    }

    /// Takes the entries off the list that have reached half of their bound. Those near it come along, so that results
    /// fall into step and share their messages.
    fn take_due(&self, now: Timestamp) -> Vec<Arc<Entry>> {
        let is_past = |entry: &Entry, part: u64| {
            entry.through() + Duration::from_nanos(entry.demand.age.load(Relaxed) / part) <= now
        };
        let listed = std::mem::take(&mut *self.renewals.listed.lock());
        let mut entries: Vec<Arc<Entry>> = listed.iter().filter_map(Weak::upgrade).collect();
        entries.retain(|entry| {
            let is_wanted = Timestamp::from_nanos(entry.demand.last_hit.load(Relaxed)) + LATELY > now;
            entry.demand.is_listed.store(is_wanted, Relaxed);
            is_wanted
        });
        let is_time = entries.iter().any(|entry| is_past(entry, 2));
        let (due, later): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| is_time && is_past(entry, 4));
        self.renewals.listed.lock().extend(later.iter().map(Arc::downgrade));
        due
    }

    async fn renew(&self, kv: &dyn Kv, entries: &[Arc<Entry>]) {
        let snapshot = kv.begin_read_only(ReadOnlyOptions {
            bound: ReadBound::AtLeast(Timestamp::ZERO),
            single_operation: false,
        });
        let reads: Vec<_> = entries.iter().map(|entry| entry.read()).collect();
        let answer = timeout(PATIENCE, snapshot.are_unchanged(&reads)).await;
        let (Ok(Ok(holds)), Some(at)) = (answer, snapshot.read_timestamp()) else {
            // The next hit lists an entry again. Those whose shards are out of reach soon have none.
            entries.iter().for_each(|entry| entry.demand.is_listed.store(false, Relaxed));
            return;
        };
        for (entry, _) in entries.iter().zip(holds).filter(|(_, holds)| *holds) {
            entry.extend(at);
            self.renewals.count.fetch_add(1, Relaxed);
            self.renewals.listed.lock().push(Arc::downgrade(entry));
        }
    }
}
