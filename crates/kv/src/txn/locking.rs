//! Locking reads of a read-write transaction: requests to the leaders, and the registrations in their replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use meridian_kv_api::{KvError, LockWait, Locking, ReadLock};
use meridian_rpc::CallError;
use meridian_shard::{
    AbortReason, LockMode, ReadMode, ReadOp, ReadResult, Registration, Request, Response, ShardError, TxnRef,
    WaitPolicy,
};
use meridian_tuning::shortcut;
use meridian_types::{Gate, Key, Priority, Timestamp};
use tokio::time::Instant;

use super::Txn;
use crate::call::{Failure, Resend, Tries, error_of, is_final, unexpected};
use crate::deadlock::Waiter;
use crate::gateway::Core;
use crate::ids::PRECEDENCE;
use crate::read;
use crate::read::{Reader, value_of};
use crate::router::Shard;
use crate::site::Keys;
use crate::wait_limits::WaitLimits;

shortcut! {
    /// A locking read of one key goes straight to the cached leader.
    const QUICK_GET;
}

fn has_queued(response: &Response) -> bool {
    matches!(response, Response::Read { was_queued: true, .. })
}

fn ends_a_wait(error: &ShardError) -> bool {
    matches!(error, ShardError::LockTimeout | ShardError::Aborted { reason: AbortReason::Wounded { .. } })
}

impl Txn {
    pub(super) fn mode(&self, locking: Locking, registration: Option<Registration>) -> ReadMode {
        let mode = match locking.lock {
            ReadLock::KeyShare if self.core.is_open(Gate::Transactions3) => LockMode::KeyShare,
            ReadLock::NoKeyExclusive if self.core.is_open(Gate::Transactions3) => LockMode::NoKeyExclusive,
            // Older leaders get the next stronger mode.
            ReadLock::None | ReadLock::KeyShare | ReadLock::Shared => LockMode::Shared,
            ReadLock::NoKeyExclusive | ReadLock::Exclusive => LockMode::Exclusive,
        };
        let id = self.open_id();
        let is_patient = self.is_patient || id.first_start == PRECEDENCE || self.voting.is_patient();
        let wait = match locking.wait {
            LockWait::Wait if self.is_deadlocked.load(Ordering::Relaxed) => WaitPolicy::Wait,
            LockWait::Wait if is_patient => WaitPolicy::Patient,
            LockWait::Wait if self.waits_without_limit() && self.live.priority != Priority::High => {
                WaitPolicy::Sparing
            }
            LockWait::Wait => WaitPolicy::Wait,
            LockWait::NoWait => WaitPolicy::NoWait,
            LockWait::SkipLocked => WaitPolicy::SKIP_LOCKED,
        };
        let below_layer = self.layer_bound(locking.sight).filter(|_| self.core.is_open(Gate::Replication6));
        ReadMode::Locking { txn: TxnRef { id, registration }, mode, wait, below_layer }
    }

    fn waits_without_limit(&self) -> bool {
        self.has_session && self.core.is_open(Gate::Replication6)
    }

    /// Resolves if a read in `mode` is part of a deadlock. The caller then sends it again, and it wounds.
    async fn deadlock(&self, mode: ReadMode) {
        let ReadMode::Locking { txn, wait: wait @ (WaitPolicy::Patient | WaitPolicy::Sparing), .. } = mode
        else {
            return std::future::pending().await;
        };
        let waiter = match &self.job {
            _ if self.waits_without_limit() => Waiter::Session,
            Some(_) if self.core.is_open(Gate::Replication6) => Waiter::Job,
            _ => Waiter::Unlisted,
        };
        self.core.deadlock_of(txn.id, wait, waiter).await;
        self.is_deadlocked.store(true, Ordering::Relaxed);
    }

    /// Records the registration in a reply to a locking read. Returns the results and an upper bound of their
    /// timestamps.
    pub(super) fn accept(
        &self,
        shard: &Shard,
        response: Response,
    ) -> Result<(Vec<ReadResult>, Timestamp), KvError> {
        self.live.traffic.note(shard.group(), shard.leader() != Some(self.core.node), &response);
        match response {
            Response::Read { results, registration: Some(registration), read_ts, .. } => {
                let mut state = self.live.state.lock();
                state.bounds.since = self.core.latest();
                state.register(shard.group(), registration)?;
                Ok((results, read_ts))
            }
            other => Err(unexpected("a locking read", &other)),
        }
    }

    /// Counts the time of a locking read. Beyond the way to its leader, a blocked one has waited for another transaction.
    fn note_lock_time(&self, asked: Instant, shard: &Shard, was_blocked: bool) {
        let took = asked.elapsed();
        self.live.waited.note_locks(took);
        if was_blocked {
            let way = shard.leader().and_then(|leader| self.core.client.round_trip(leader));
            meridian_kv_api::trips::note_blocked(took.saturating_sub(way.unwrap_or_default()));
        }
    }

    /// Fast path of a locking point read when the shard and its leader are cached. It boxes no future and allocates
    /// only the request. Returns `None` if the caller must take the general path.
    async fn get_quickly(
        &self,
        key: &Key,
        locking: Locking,
    ) -> Option<Result<(Option<Bytes>, Timestamp), KvError>> {
        let shard = self.core.router.shard(key)?;
        let is_quick = || !self.records_locks.load(Ordering::Relaxed) && QUICK_GET.is_allowed();
        let node = shard.leader().filter(|_| is_quick())?;
        let (registration, wait_limits) = match self.open() {
            Ok(mut state) => (state.touch(&shard), self.wait_limits(&state)),
            Err(error) => return Some(Err(error)),
        };
        let mode = self.mode(locking, registration);
        let request = Request::Read { mode, ops: vec![ReadOp::Get(key.clone())] };
        let asked = Instant::now();
        let answer = tokio::select! {
            biased;
            answer = self.core.call(node, shard.group(), request, &wait_limits) => Some(answer),
            () = self.deadlock(mode) => None,
        };
        let was_blocked = match &answer {
            None => true,
            Some(Some(Ok(response))) => has_queued(response),
            Some(Some(Err(CallError::Shard(error)))) => ends_a_wait(error),
            Some(_) => false,
        };
        self.note_lock_time(asked, &shard, was_blocked);
        let response = match answer?.expect("nothing stops a read but its caller") {
            Ok(response) => response,
            Err(CallError::Shard(error)) if is_final(&error) => return Some(Err(error_of(error))),
            Err(_) => return None,
        };
        let value = self.accept(&shard, response).and_then(|(mut results, newest)| match results.pop() {
            Some(result) if results.is_empty() => Ok((value_of(result)?, newest)),
            other => Err(unexpected("Get", &other)),
        });
        Some(value)
    }

    /// See [`KvTxn::lock_free`](meridian_kv_api::KvTxn::lock_free). Each shard counts for itself, so only a request to
    /// one shard may name more keys than are wanted.
    pub(super) async fn lock_first_free(
        &self,
        keys: &[Key],
        locking: Locking,
        mut wanted: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        let since = self.live.state.lock().view.skip_locked_at();
        let own = |key: &Key| {
            let state = self.live.state.lock();
            let is_too_weak = |value: &Option<Bytes>| {
                value.is_some() && locking.lock == ReadLock::Exclusive && state.weak.has_row(key)
            };
            state.buffer.seen(key, locking.sight).filter(|value| !is_too_weak(value)).cloned()
        };
        let mut values = Vec::with_capacity(keys.len());
        while let Some(first) = keys.get(values.len()).filter(|_| wanted > 0) {
            // A row that this transaction has written is its own, though the shard may not have it.
            if let Some(value) = own(first) {
                let is_free = value.is_none() || self.try_strengthen(first, locking).await?;
                let value = value.filter(|_| is_free);
                wanted -= usize::from(value.is_some());
                values.push(value);
                continue;
            }
            let shard = self.core.router.shard(first);
            let is_near =
                |key: &&Key| shard.as_ref().is_some_and(|s| s.descriptor.span.contains(key.as_bytes()));
            let rest = &keys[values.len()..];
            let count = rest.iter().take_while(is_near).count().max(wanted);
            let count = rest.iter().take(count).take_while(|key| own(key).is_none()).count();
            let reader =
                LockingReader::skipping(self, locking, u32::try_from(wanted).unwrap_or(u32::MAX), since);
            let locked = self.note(read::points(&reader, &rest[..count]).await)?;
            self.check_locked_read(reader.newest(), locking).await?;
            wanted = wanted.saturating_sub(locked.iter().flatten().count());
            let mut state = self.live.state.lock();
            for (key, value) in rest.iter().zip(locked) {
                if value.is_some() {
                    state.weak.note_row(key, locking);
                }
                values.push(value.and_then(|stored| {
                    state.buffer.seen(key, locking.sight).cloned().unwrap_or(Some(stored))
                }));
            }
        }
        values.resize(keys.len(), None);
        Ok(values)
    }

    /// Locks and reads one key at its leader (life of a write, step 3).
    pub(super) async fn get_stored(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.check_sight(Keys::Point(&key), locking.sight)?;
        let keys = [key];
        let (value, newest) = match self.get_quickly(&keys[0], locking).await {
            Some(result) => self.note(result)?,
            None => {
                let reader = LockingReader::new(self, locking);
                let mut values = self.note(Box::pin(read::points(&reader, &keys)).await)?;
                (values.pop().expect("one key has one value"), reader.newest())
            }
        };
        self.check_locked_read(newest, locking).await?;
        if value.is_some() && locking.lock == ReadLock::NoKeyExclusive {
            self.live.state.lock().weak.note_row(&keys[0], locking);
        }
        self.note_held(&keys, std::slice::from_ref(&value), locking, newest);
        Ok(value)
    }
}

/// A transaction together with how one of its reads locks.
pub(crate) struct LockingReader<'a> {
    txn: &'a Txn,
    locking: Locking,
    /// For SKIP LOCKED: the most rows to lock, and the timestamp at which they were found.
    free: Option<(u32, Timestamp)>,
    /// For SKIP LOCKED: the rows that earlier answers have brought.
    found: AtomicU32,
    /// The read validates the read set, so cancelling the commit interrupts it.
    is_validation: bool,
    /// The greatest row timestamp read so far, in nanoseconds.
    newest: AtomicU64,
}

impl<'a> LockingReader<'a> {
    pub(super) fn new(txn: &'a Txn, locking: Locking) -> Self {
        let (found, newest) = (AtomicU32::new(0), AtomicU64::new(0));
        LockingReader { txn, locking, free: None, found, is_validation: false, newest }
    }

    /// A SKIP LOCKED reader that locks at most `most` rows, which were found at `since`.
    pub(super) fn skipping(txn: &'a Txn, locking: Locking, most: u32, since: Timestamp) -> Self {
        LockingReader { free: Some((most, since)), ..LockingReader::new(txn, locking) }
    }

    /// A reader that locks the read set for validation.
    pub(crate) fn validator(txn: &'a Txn) -> Self {
        LockingReader { is_validation: true, ..LockingReader::new(txn, Locking::SHARED) }
    }

    pub(super) fn newest(&self) -> Timestamp {
        Timestamp::from_nanos(self.newest.load(Ordering::Relaxed))
    }
}

impl Reader for LockingReader<'_> {
    fn core(&self) -> &Core {
        &self.txn.core
    }

    async fn read_shard(
        &self,
        shard: &Arc<Shard>,
        ops: Vec<ReadOp>,
        _is_point: bool,
        tries: &mut Tries,
    ) -> Result<Vec<ReadResult>, Failure> {
        let registration = {
            let mut state = self.txn.open().map_err(Failure::GaveUp)?;
            tries.wait_limits = match self.is_validation {
                true => WaitLimits { locks: None, ..self.txn.commit_wait_limits(&state) },
                false => self.txn.wait_limits(&state),
            };
            state.touch(shard)
        };
        let asked = Instant::now();
        let response = loop {
            let mut mode = self.txn.mode(self.locking, registration);
            if let (Some((most, since)), ReadMode::Locking { wait, .. }) = (self.free, &mut mode) {
                let most = most.saturating_sub(self.found.load(Ordering::Relaxed));
                *wait = WaitPolicy::SkipLocked { most, since };
            }
            // Resending is safe: locking under the same registration is idempotent.
            let make = || Request::Read { mode, ops: ops.clone() };
            tokio::select! {
                biased;
                response = self.txn.core.ask(shard, tries, Resend::Always, &make) => break response,
                () = self.txn.deadlock(mode) => {}
            }
        };
        // Validation counts as commit time, not as lock wait.
        if !self.is_validation {
            let was_blocked = match &response {
                Ok(response) => has_queued(response),
                Err(failure) => matches!(failure, Failure::Refused(error) if ends_a_wait(error)),
            };
            self.txn.note_lock_time(asked, shard, was_blocked);
        }
        let response = response?;
        let (results, newest) = self.txn.accept(shard, response).map_err(Failure::GaveUp)?;
        self.txn.record_locked(self.locking, &ops, &results);
        self.newest.fetch_max(newest.as_nanos(), Ordering::Relaxed);
        if self.free.is_some() {
            let rows = results.iter().filter(|result| matches!(result, ReadResult::Value(Some(_)))).count();
            self.found.fetch_add(u32::try_from(rows).unwrap_or(u32::MAX), Ordering::Relaxed);
        }
        Ok(results)
    }
}
