//! Commits a copy's tentative writes in batches (docs/decisions/0089).
//!
//! A batch locks `Applied`, applies the writes that it lacks, and advances it, all in one strict transaction. That alone
//! gives A-1, with any number of committers and after a commit of unknown outcome. The lease only saves work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_available::{Dot, Stamp, VersionVector, Write};
use meridian_catalog::{CatalogGuard, DatabaseId, ObjectId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::available::{Conflict, Merged, Reconciler, Turn};
use meridian_exec::{CancelHandle, contained, is_ambiguous, outdated_plan, sql_error};
use meridian_keys::SystemKey;
use meridian_kv_api::{KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ReadWriteOptions};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, Timestamp, TxnId};
use tokio::time::Instant;

use super::lock_wait::LockWait;
use super::merging::{applied, applied_write, conflict_key, descriptor, read_applied, strong_read};
use super::{LocalCopy, lock_wait};
use crate::node::Services;

const ROUND: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_secs(1);
/// A copy commits a write itself after this time, since the holder of the lease may not get its gossip.
const PATIENCE: Duration = Duration::from_secs(5);
/// A copy takes the lease over if its way to the leaders is half as long, and shorter by this much.
const NEARER_BY: Duration = Duration::from_millis(20);

tunable! {
    const BATCH_WRITES: usize = 8192, small = 2;
    const BATCH_BYTES: usize = 4 << 20, small = 512;
}
shortcut! {
    /// A batch locks the keys of all its writes at once.
    const LOCK_AHEAD;
}
/// A batch takes no more writes after this time, because strict writers wait for its locks.
const BATCH_TIME: Duration = Duration::from_secs(1);

/// Bugs that the tests must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg(any(test, feature = "planted-bugs"))]
pub enum Bug {
    SkipsConstraints,
    RevokedRoleCommits,
}

#[cfg(any(test, feature = "planted-bugs"))]
thread_local! {
    pub static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// The record under `SystemKey::Committer`. Each batch writes it.
struct Lease {
    node: u64,
    until: Timestamp,
    /// The time that a read at the tables' leader takes the holder.
    distance: Duration,
}

impl Lease {
    fn key(database: DatabaseId) -> Key {
        SystemKey::Committer(descriptor(database)).encode()
    }

    fn write(&self, database: DatabaseId) -> KvWrite {
        let fields =
            [self.node, self.until.as_nanos(), self.distance.as_nanos() as u64].map(u64::to_be_bytes);
        KvWrite { key: Lease::key(database), value: Some(fields.concat().into()) }
    }

    fn decode(bytes: &[u8]) -> Option<Lease> {
        let field = |at: usize| Some(u64::from_be_bytes(*bytes.get(8 * at..)?.first_chunk()?));
        Some(Lease {
            node: field(0)?,
            until: Timestamp::from_nanos(field(1)?),
            distance: Duration::from_nanos(field(2)?),
        })
    }
}

struct Committer {
    shared: Arc<Services>,
    copy: Arc<LocalCopy>,
    distance: Duration,
    /// The first pending write, and since when it has been that.
    waiting: Option<(Dot, Instant)>,
    /// How often pending writes have run out of time or memory.
    strikes: BTreeMap<Dot, u32>,
    retry_of: Option<TxnId>,
    lock_wait: Option<LockWait>,
    /// The writes that the last attempt has taken.
    taken: Vec<Dot>,
}

/// Commits the writes of a copy whenever it reaches the leaders. Never returns.
pub(super) async fn run(shared: Arc<Services>, copy: Arc<LocalCopy>) {
    let (distance, waiting, strikes, retry_of, lock_wait, taken) = Default::default();
    let mut committer = Committer { shared, copy, distance, waiting, strikes, retry_of, lock_wait, taken };
    let mut failures = 0u64;
    loop {
        let next = Instant::now() + ROUND;
        let Err(error) = contained(Box::pin(committer.round())).await else {
            failures = 0;
            tokio::time::sleep_until(next).await;
            continue;
        };
        failures += 1;
        if failures >= 16 && failures.is_power_of_two() {
            tracing::warn!(%error, failures, "tentative writes cannot be committed");
        }
        tokio::time::sleep(ROUND).await;
    }
}

impl Committer {
    fn node(&self) -> u64 {
        self.copy.host.node().get().into()
    }

    async fn round(&mut self) -> Result<()> {
        if !self.copy.has_pending() {
            self.end_lock_wait();
            return Ok(());
        }
        if !self.copy.host.reaches_leaders() || !self.is_due().await? {
            return Ok(());
        }
        let (shared, copy, first) =
            (self.shared.clone(), self.copy.clone(), self.waiting.map(|(dot, _)| dot).unwrap_or_default());
        match &mut self.lock_wait {
            Some(wait) if wait.lasts(first) => wait.begin_attempt(&shared).await?,
            _ => self.end_lock_wait(),
        }
        let (retry_of, is_blocked) =
            (self.lock_wait.as_ref().and_then(LockWait::elder).or(self.retry_of), self.lock_wait.is_some());
        let txn: Arc<dyn KvTxn> =
            shared.kv.begin(ReadWriteOptions { retry_of, ..ReadWriteOptions::default() }).into();
        let done = tokio::select! {
            biased;
            done = self.batch(&txn) => done,
            never = lock_wait::watch_holder(&shared, &copy, txn.id(), is_blocked) => match never {},
        };
        let is_retry = done.as_ref().is_err_and(|error| error.is_conflict);
        self.retry_of =
            if is_retry { self.retry_of.or(txn.id().filter(|_| retry_of.is_none())) } else { None };
        if done.is_err() {
            txn.rollback().await;
        }
        match &done {
            Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE => {
                let limit = shared.server.cluster.available_lock_wait_max().into();
                self.lock_wait
                    .get_or_insert_with(|| LockWait::new(first, limit))
                    .note_timeout(&self.taken, copy.lock_holder.lock().clone());
            }
            Ok(()) if !self.lock_wait.as_mut().is_some_and(LockWait::note_commit) => self.end_lock_wait(),
            _ => {}
        }
        done
    }

    fn end_lock_wait(&mut self) {
        self.lock_wait = None;
        *self.copy.lock_holder.lock() = None;
    }

    /// `true` if writes wait, and no other copy is better placed to commit them.
    async fn is_due(&mut self) -> Result<bool> {
        let (kv, database) = (self.shared.kv.clone(), self.copy.database);
        let txn = strong_read(&*kv);
        let lease = async { txn.get(Lease::key(database), Locking::PLAIN).await.map_err(sql_error) };
        let (lease, applied, distance) =
            futures::future::try_join3(lease, applied(&*txn, database), self.measure()).await?;
        // One slow answer must not move the lease.
        self.distance =
            if self.distance.is_zero() { distance } else { distance.min(self.distance + NEARER_BY / 4) };
        self.strikes.retain(|dot, _| !applied.contains(*dot));
        let Some(first) = self.copy.pending(&applied, 1, BATCH_BYTES.get()).first().map(|write| write.dot)
        else {
            return Ok(false);
        };
        let since =
            self.waiting.filter(|(dot, _)| *dot == first).map_or_else(Instant::now, |(_, since)| since);
        self.waiting = Some((first, since));
        let now = kv.now().map_err(sql_error)?;
        Ok(lease.as_deref().and_then(Lease::decode).is_none_or(|lease| {
            lease.node == self.node()
                || now.after(lease.until)
                || self.distance * 2 + NEARER_BY < lease.distance
                || since.elapsed() > PATIENCE
        }))
    }

    /// Times a read at the leader of the first available table.
    async fn measure(&self) -> Result<Duration> {
        let shared = &self.shared;
        let storage = shared.catalog.latest().available_tables(self.copy.database).next().map(|t| t.storage);
        let Some(storage) = storage else { return Ok(Duration::ZERO) };
        let key = meridian_keys::index_span(
            meridian_keys::TableId::new(storage.0.into()),
            meridian_keys::IndexId::PRIMARY,
        )
        .start;
        let txn =
            shared.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let begun = Instant::now();
        txn.get(key, Locking::PLAIN).await.map_err(sql_error)?;
        Ok(begun.elapsed())
    }

    async fn batch(&mut self, txn: &Arc<dyn KvTxn>) -> Result<()> {
        let (kv, database, begun) = (self.shared.kv.clone(), self.copy.database, Instant::now());
        let start = kv.now().map_err(sql_error)?;
        let mut applied = read_applied(&**txn, database, Locking::EXCLUSIVE).await?;
        // Only another committer locks `Applied`, and its own waits are bounded.
        txn.set_lock_timeout(Some(lock_wait::ATTEMPT));
        let most = self.lock_wait.as_ref().map_or(usize::MAX, |wait| wait.writes_max).min(BATCH_WRITES.get());
        let writes = self.copy.pending(&applied, most, BATCH_BYTES.get());
        if writes.len() == BATCH_WRITES.get() {
            BATCH_WRITES.note_crossing();
        }
        self.taken = writes.iter().map(|write| write.dot).collect();
        if writes.is_empty() {
            txn.rollback().await;
            return Ok(());
        }
        // The catalog is taken after the writes, so it has every table, column and role that they have seen.
        let guard = self.shared.catalog.acquire().await.map_err(sql_error)?;
        let mut reconciler = self.shared.reconciler(guard.snapshot().clone(), database, txn.clone())?;
        let mut blocked = BTreeMap::new();
        if let Some(wait) = &self.lock_wait {
            blocked.extend(
                writes.iter().filter_map(|write| Some((write.dot, wait.rejection(&mut reconciler, write)?))),
            );
        }
        let free = writes.iter().filter(|write| !blocked.contains_key(&write.dot));
        if LOCK_AHEAD.is_allowed() {
            reconciler.lock_ahead(&**txn, free.map(|write| &write.payload[..]).collect()).await?;
        }
        let (deadline, mut decided, mut counts) =
            (Instant::now() + BATCH_TIME, VersionVector::default(), [0; 2]);
        for write in &writes {
            let merged = match blocked.remove(&write.dot) {
                Some(error) => reconciler.reject(&write.payload, error),
                None => self.decide(&mut reconciler, txn, write, &applied).await?,
            };
            counts[usize::from(merged.rejection.is_some())] += 1;
            if !merged.conflicts.is_empty() {
                txn.write(conflict_writes(database, write, start.latest(), merged.conflicts))
                    .await
                    .map_err(sql_error)?;
            }
            applied.add(write.dot);
            decided.add(write.dot);
            // Copies take a base for an upper bound of its writes' stamps.
            if !start.after(write.stamp.at) {
                txn.raise_commit_timestamp(Stamp::commit_floor(write.stamp.at, start.latest()));
            }
            if Instant::now() > deadline || BATCH_BYTES.is_exceeded_by(txn.written_bytes().div_ceil(2)) {
                break;
            }
            if (counts[0] + counts[1]) % 16 == 15 {
                tokio::task::yield_now().await;
            }
        }
        let lasts = (LEASE + begun.elapsed() * 2).min(PATIENCE).as_nanos() as u64;
        let until = kv.now().map_err(sql_error)?.latest() + meridian_types::Duration::from_nanos(lasts);
        let lease = Lease { node: self.node(), until, distance: self.distance }.write(database);
        let records = decided.dots().map(|dot| applied_write(database, dot)).chain([lease]).collect();
        txn.write(records).await.map_err(sql_error)?;
        if self.commit(&**txn, &guard, &reconciler).await?.is_some() {
            self.copy.note_committed(counts[0], counts[1]);
        }
        Ok(())
    }

    async fn decide(
        &mut self,
        reconciler: &mut Reconciler,
        txn: &Arc<dyn KvTxn>,
        write: &Write,
        applied: &VersionVector,
    ) -> Result<Merged> {
        let rows = &write.payload[..];
        if !write.follows(applied) {
            let message = "the write follows a commit that was lost in a recovery";
            return Ok(
                reconciler.reject(rows, SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
            );
        }
        let denial = reconciler.authorize(rows).err();
        #[cfg(any(test, feature = "planted-bugs"))]
        let denial = denial.filter(|_| PLANTED.get() != Some(Bug::RevokedRoleCommits));
        if let Some(denial) = denial {
            return Ok(reconciler.reject(rows, denial));
        }
        let merged = reconciler.apply(txn.clone(), rows, Turn::committed(write.stamp)).await;
        merged.or_else(|error| {
            if self.is_hopeless(write.dot, &error) { Ok(reconciler.reject(rows, error)) } else { Err(error) }
        })
    }

    /// A lack of time or memory may be the node's fault. If it keeps hitting one write, that write must not hold up the
    /// others for ever.
    fn is_hopeless(&mut self, dot: Dot, error: &SqlError) -> bool {
        let attempts = match error.state {
            SqlState::QUERY_CANCELED => 2,
            SqlState::OUT_OF_MEMORY => 100,
            _ => return false,
        };
        let count = self.strikes.entry(dot).or_default();
        *count += 1;
        *count >= attempts
    }

    /// Commits at a timestamp at which the available tables are as the batch's catalog has them.
    async fn commit(
        &self,
        txn: &dyn KvTxn,
        guard: &CatalogGuard,
        reconciler: &Reconciler,
    ) -> Result<Option<Timestamp>> {
        let shared = &self.shared;
        let mut id = None;
        if let Some(log) = reconciler.deferred().log() {
            id = shared.transaction_ids.open_dense(self.copy.database).await?;
            let log = log.with_transaction(id.as_ref().map(|id| id.shown_number()));
            log.seal(&*shared.kv, txn, shared.server.cluster.gc_ttl(), None).await?;
        }
        txn.send_ahead().await.map_err(sql_error)?;
        let mut used: Vec<ObjectId> =
            guard.snapshot().available_tables(self.copy.database).map(|t| t.id.into()).collect();
        used.extend(reconciler.deferred().take_used());
        let permit =
            shared.catalog.commit_permit(guard, &used).await.map_err(sql_error)?.ok_or_else(outdated_plan)?;
        txn.limit_commit_timestamp(permit.limit());
        if id.as_ref().is_some_and(|id| id.has_lapsed()) {
            permit.end();
            return Err(outdated_plan());
        }
        id.iter().for_each(|id| id.begin_commit());
        let committed = CancelHandle::default().commit_unless(txn, permit.unwanted()).await;
        if !is_ambiguous(&committed) {
            id.iter().for_each(|id| id.settle(committed.as_ref().ok().copied().flatten()));
            permit.end();
        }
        committed
    }
}

fn conflict_writes(
    database: DatabaseId,
    write: &Write,
    now: Timestamp,
    conflicts: Vec<Conflict>,
) -> Vec<KvWrite> {
    let stored = |(mut conflict, part): (Conflict, u32)| {
        (conflict.decided, conflict.written) = (now.as_nanos(), write.stamp.at.as_nanos());
        KvWrite { key: conflict_key(database, write.dot, part), value: Some(conflict.to_bytes()) }
    };
    conflicts.into_iter().zip(0..).map(stored).collect()
}
