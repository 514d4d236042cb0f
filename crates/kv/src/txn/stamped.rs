//! Commits whose rows contain the commit timestamp (docs/decisions/0188).
//!
//! ```text
//!   all other rounds --> s = latest + way + margin --> the rows are encoded --> Prepare [s, s] --> s passes --> Conclude
//!                                                                                 |  a leader is past s
//!                                                                                 v
//!                                                                  a miss: the transaction is retried
//! ```
//! Where SQL cannot run again, a successor [takes the locks](super::relock) and stamps the same rows again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use meridian_kv_api::{
    Geography, KvError, KvTxn, KvWrite, ReadWriteOptions, RetryReason, Stamped, Stamper, whole_microsecond,
};
use meridian_shard::{Expectation, ReadSet};
use meridian_tuning::tunable;
use meridian_types::{Duration, GroupId, Key, Span, Timestamp};
use parking_lot::Mutex;

use super::Txn;
use super::relock::LockedReads;
use crate::call::Tries;
use crate::commit::Bounds;
use crate::gateway::Core;
use crate::margin::Margin;
use crate::plain::CHANGED;
use crate::planted::Planted;
use crate::read;
use crate::router::Shard;
use crate::snapshot::Snapshot;

const MISSED: KvError = KvError::Retry { reason: RetryReason::NoTimestamp };

/// The time that a byte of writes takes to be encoded, staged and locked.
const NANOS_PER_BYTE: u64 = 150;

/// A retry doubles its allowance so often at most.
const DOUBLINGS_MAX: u32 = 8;

/// The limit of a retry's margin.
const RETRY_MARGIN_MAX: Duration = Duration::from_millis(500);

/// A commit gives up after so many successors.
const SUCCESSORS_MAX: u32 = 2 * DOUBLINGS_MAX;

/// A timestamp this near lies within the short lease of a shard that was only read.
const PROMPT: Duration = Duration::from_millis(100);

tunable! {
    /// So many unique keys are checked by the leaders, under their replicas' mutexes. More are read beforehand.
    const EXPECTATIONS_MAX: usize = 32, small = 1;
}

/// The margin of one commit, and where to report its outcome.
struct Allowed<'c> {
    margin: &'c Mutex<Margin>,
    length: Duration,
}

/// A transaction as it was before its rows were stamped.
struct Unstamped {
    writes: Vec<KvWrite>,
    bounds: Bounds,
    locked: Box<LockedReads>,
}

impl Txn {
    /// Commits at a timestamp that the pending rows contain.
    pub(super) async fn commit_stamped(
        &self,
        stamper: Arc<dyn Stamper>,
        reads: ReadSet,
    ) -> Result<Option<Timestamp>, KvError> {
        let Some(unstamped) = self.unstamped() else {
            return self.stamp_and_commit(&*stamper, reads, stamper.failures()).await;
        };
        let wait_limits = self.commit_wait_limits(&self.live.state.lock());
        let mut result = self.stamp_and_commit(&*stamper, reads.clone(), stamper.failures()).await;
        for misses in 1..=SUCCESSORS_MAX {
            if result != Err(MISSED) || self.core.latest() >= unstamped.bounds.max {
                break;
            }
            let options =
                ReadWriteOptions { retry_of: self.id(), priority: self.live.priority, ..Default::default() };
            // This transaction has passed the site's gate, and its bounds keep the successor within the site's lease.
            let successor = Txn::begin(Arc::clone(&self.core), options, None);
            wait_limits.unless_stopped(Box::pin(successor.take_over(&unstamped))).await??;
            result =
                Box::pin(successor.stamp_and_commit(&*stamper, reads.clone(), stamper.failures() + misses))
                    .await;
        }
        result
    }

    /// `None` if the transaction has no record of all its locks.
    fn unstamped(&self) -> Option<Unstamped> {
        let mut state = self.live.state.lock();
        let locked = state.locked_reads.take().filter(|_| !self.has_guessed_far.load(Relaxed))?;
        let writes =
            state.buffer.iter().map(|(key, value)| KvWrite { key: key.clone(), value: value.clone() });
        Some(Unstamped { writes: writes.collect(), bounds: state.bounds, locked })
    }

    /// Puts a new transaction in the place of one that has missed its timestamp.
    async fn take_over(&self, earlier: &Unstamped) -> Result<(), KvError> {
        self.relock(&earlier.locked).await?;
        self.find_moved_locks().await;
        let mut state = self.open()?;
        state.bounds = Bounds { since: earlier.bounds.since.max(self.core.latest()), ..earlier.bounds };
        state.buffer.write(earlier.writes.clone())
    }

    /// Chooses the timestamp, stamps the pending rows, and commits exactly there. See [`Stamper::failures`].
    async fn stamp_and_commit(
        &self,
        stamper: &dyn Stamper,
        mut reads: ReadSet,
        failures: u32,
    ) -> Result<Option<Timestamp>, KvError> {
        let (core, wait_limits) = (&self.core, self.commit_wait_limits(&self.live.state.lock()));
        let allowed = match wait_limits.unless_stopped(self.stamp(stamper, &mut reads, failures)).await {
            Ok(Ok(allowed)) => allowed,
            Ok(Err(error)) | Err(error) => {
                self.abandon();
                return Err(error);
            }
        };
        let bounds = self.live.state.lock().bounds;
        let result = self.commit_buffer(reads).await;
        core.margins.chosen.fetch_add(1, Relaxed);
        if let Ok(at) = result {
            assert!(!bounds.is_exact || at == Some(bounds.max), "O-3: {at:?} is not {}", bounds.max);
            allowed.margin.lock().note_commit();
        } else if result == Err(MISSED) {
            core.margins.missed.fetch_add(1, Relaxed);
            if let (0, Ok(now)) = (failures, core.now()) {
                allowed.margin.lock().note_miss(allowed.length, now.latest().since(bounds.max), now.latest());
            }
        }
        result
    }

    /// Leaves the stamped rows in the buffer, and their timestamp in the bounds.
    async fn stamp(
        &self,
        stamper: &dyn Stamper,
        reads: &mut ReadSet,
        failures: u32,
    ) -> Result<Allowed<'_>, KvError> {
        let core = &self.core;
        let (way, is_local) = self.way_to_leaders(reads, failures > 0).await?;
        let (bounds, bytes) = self.open().map(|state| (state.bounds, state.buffered_bytes()))?;
        let now = core.now()?.latest();
        let margin = if is_local { &core.margins.local } else { &core.margins.remote };
        let length = margin.lock().length(now);
        let doubled = |nanos: u64| Duration::from_nanos(nanos << failures.min(DOUBLINGS_MAX));
        let lead = way + doubled(length.as_nanos()).min(RETRY_MARGIN_MAX) + doubled(bytes * NANOS_PER_BYTE);
        // The clock may have been unsure at the last write.
        let since = if bounds.since == Timestamp::MAX { now } else { bounds.since };
        let least = now.max(bounds.min).max(since).max(bounds.above.next());
        let wanted = (now + lead).min(bounds.max.saturating_sub(Duration::from_micros(1))).max(least);
        let at = if core.has(Planted::StampRoundedLater) { wanted } else { whole_microsecond(wanted) };
        if at > bounds.max {
            return Err(MISSED);
        }
        let Stamped { writes, unique } = stamper.stamp(at)?;
        self.expect_free(unique, now, reads).await?;
        let mut state = self.open()?;
        state.buffer.restamp(stamper, writes)?;
        state.bounds = match core.has(Planted::StampIsLowerBound) {
            true => Bounds { min: at, ..bounds },
            false => Bounds {
                max: at,
                since,
                is_prompt: failures == 0 && at.since(now) <= PROMPT,
                is_exact: true,
                ..Bounds::NONE
            },
        };
        Ok(Allowed { margin, length })
    }

    /// Makes sure that no stored row has one of the stamped keys, as one may after a time shift. A concurrent commit
    /// of the same key needs no check: it has the same timestamp, so the later of the two misses.
    async fn expect_free(&self, keys: Vec<Key>, now: Timestamp, reads: &mut ReadSet) -> Result<(), KvError> {
        if !EXPECTATIONS_MAX.is_exceeded_by(keys.len()) {
            reads.expected.extend(keys.into_iter().map(|key| Expectation { key, exists: false }));
            return Ok(());
        }
        let found = read::points(&Snapshot::new_at(self, now), &keys).await?;
        if found.iter().any(Option::is_some) { Err(CHANGED) } else { Ok(()) }
    }

    /// How far the written shards' timestamps are ahead of this clock when `Prepare` arrives without any delay, and
    /// `true` if this node leads all shards.
    async fn way_to_leaders(&self, reads: &ReadSet, is_retry: bool) -> Result<(Duration, bool), KvError> {
        let core = &self.core;
        let (written, mut read): (Vec<Span>, Vec<Arc<Shard>>) = {
            let state = self.open()?;
            (
                state.buffer.iter().map(|(key, _)| Span::point(key)).collect(),
                state.shards().cloned().collect(),
            )
        };
        let expected = reads.expected.iter().map(|expected| Span::point(&expected.key));
        read.extend(
            core.shards_of(reads.spans.iter().cloned().chain(expected).collect()).await?.into_values(),
        );
        let written = core.shards_of(written).await?;
        read.retain(|shard| !written.contains_key(&shard.group()));
        let trip = |shard: &Arc<Shard>| -> Duration {
            let measured = shard.leader().and_then(|leader| core.round_trip(leader));
            measured.unwrap_or_else(|| core.farthest_round_trip()).into()
        };
        let aheads = join_all(written.values().map(|shard| core.ahead_of(shard, is_retry))).await;
        let to_writers =
            written.values().zip(aheads).map(|(shard, ahead)| trip(shard).half_up() + ahead).max();
        // Shards that were only read vote before the written ones are asked.
        let way = read.iter().map(trip).max().unwrap_or_default() + to_writers.unwrap_or_default();
        Ok((way, read.iter().chain(written.values()).all(|shard| shard.leader() == Some(core.node))))
    }
}

impl Core {
    async fn shards_of(&self, spans: Vec<Span>) -> Result<BTreeMap<GroupId, Arc<Shard>>, KvError> {
        let cut = read::cut_by_shard(self, spans, &mut Tries::new()).await?;
        Ok(cut.into_iter().map(|(shard, _)| (shard.group(), shard)).collect())
    }
}
