//! Read-write transactions: their state, and the implementation of [`KvTxn`].
//!
//! ```text
//!   open --Retry from any shard--> dead --rollback, drop--> ended
//!     |                             ^                         ^
//!     +--big writes sent ahead--> sent -----------------------+     very large writes: see `load`
//!     |                                                       |
//!     +--commit (see `commit`) / rollback / drop--------------+
//! ```
//! A shard is recorded before the request is sent. If the caller stops waiting, the shard may still grant the lock, and
//! must then be told when the transaction ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    FragmentPage, KvError, KvTxn, KvWrite, Loading, LockWait, Locking, NewRows, ReadLock, ReadWriteOptions,
    Reads, RetryReason, Savepoint, ScanPage, ScanRequest, Stretch, Traffic, View, Waits, WriteBuffer,
};
use meridian_rpc::CallError;
use meridian_shard::{
    LockMode, ReadMode, ReadOp, ReadResult, ReadSet, Registration, Request, Response, TxnRef, WaitPolicy,
};
use meridian_types::{GroupId, Key, Span, Timestamp, TxnId};
use parking_lot::MutexGuard;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::call::{Failure, Resend, Tries, error_of, is_final, unexpected};
use crate::commit::{Bounds, Sent};
use crate::gateway::Core;
use crate::heartbeat::LiveTxn;
use crate::limits::{CHUNK_BYTES, HELD_BYTES_MAX};
use crate::load::Load;
use crate::patience::Patience;
use crate::plain::CHANGED;
use crate::read::{self, Reader, value_of};
use crate::router::Shard;

/// A shard that was asked for a lock.
#[derive(Clone, Debug)]
pub(crate) struct Touched {
    pub(crate) shard: Arc<Shard>,
    /// `None` until the shard answers. Until then the transaction has read nothing there under locks.
    pub(crate) registration: Option<Registration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    Open,
    /// Its writes are staged at the shards, or are being staged.
    Sent,
    /// It must be retried, or never had an id. Every call returns this error.
    Dead(KvError),
    Ended,
}

/// The mutable part of a transaction.
///
/// Invariant: `touched` has one entry per group.
pub(crate) struct TxnState {
    pub(crate) buffer: WriteBuffer,
    pub(crate) touched: SmallVec<[Touched; 2]>,
    pub(crate) bounds: Bounds,
    /// The snapshot and read set of plain reads.
    pub(crate) view: View,
    /// Writes staged ahead of the commit.
    sent: Option<Sent>,
    /// Writes already hidden at the shards, and the savepoints.
    pub(crate) load: Load,
    lock_timeout: Option<Duration>,
    phase: Phase,
    is_listed: bool,
}

impl TxnState {
    pub(crate) fn buffered_bytes(&self) -> u64 {
        self.buffer.bytes() as u64
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.touched.iter().map(|touched| &touched.shard)
    }

    pub(crate) fn check_open(&self) -> Result<(), KvError> {
        match &self.phase {
            Phase::Open => Ok(()),
            Phase::Dead(error) => Err(error.clone()),
            Phase::Sent | Phase::Ended => {
                Err(KvError::Internal { detail: "a transaction was used after its end".into() })
            }
        }
    }

    /// Records a shard before a request to it. Returns the known registration there.
    fn touch(&mut self, shard: &Arc<Shard>) -> Option<Registration> {
        match self.touched.iter().find(|touched| touched.shard.group() == shard.group()) {
            Some(touched) => touched.registration,
            None => {
                self.touched.push(Touched { shard: Arc::clone(shard), registration: None });
                None
            }
        }
    }

    /// Records a shard's registration. A changed registration means that the earlier locks are lost, so the transaction
    /// must be retried.
    pub(crate) fn register(&mut self, group: GroupId, registration: Registration) -> Result<(), KvError> {
        let touched = self.touched.iter_mut().find(|touched| touched.shard.group() == group);
        let touched = touched.expect("a shard is noted before it is asked");
        match touched.registration {
            Some(known) if known != registration => {
                let error = KvError::Retry { reason: RetryReason::LocksLost };
                self.phase = Phase::Dead(error.clone());
                Err(error)
            }
            _ => {
                touched.registration = Some(registration);
                Ok(())
            }
        }
    }
}

/// A read-write transaction.
pub(crate) struct Txn {
    core: Arc<Core>,
    /// The id assigned at begin. `None` if the node has never had a bounded clock; the transaction then starts in
    /// [`Phase::Dead`].
    id: Option<TxnId>,
    live: Arc<LiveTxn>,
}

impl Txn {
    pub(crate) fn begin(core: Arc<Core>, options: ReadWriteOptions) -> Self {
        let id = core.next_id(options.retry_of);
        let unborn = || KvError::Unavailable { detail: "the node can't bound its clock".into() };
        let state = TxnState {
            buffer: WriteBuffer::new(),
            touched: SmallVec::new(),
            bounds: Bounds::NONE,
            view: View::starting_at(options.reads, options.old),
            sent: None,
            load: Load::default(),
            lock_timeout: None,
            phase: if id.is_some() { Phase::Open } else { Phase::Dead(unborn()) },
            is_listed: false,
        };
        let live = LiveTxn::new(state);
        if let Some(id) = id.filter(|_| options.retry_of.is_some() || options.reads == Reads::Locked) {
            live.aged.get_or_init(|| id);
        }
        Txn { core, id, live }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(crate) fn live(&self) -> &Arc<LiveTxn> {
        &self.live
    }

    fn begun_id(&self) -> TxnId {
        self.id.expect("a transaction without an id is never open")
    }

    /// The id sent to shards. The wound-wait age of a first attempt is the time of its first lock request, not of its
    /// begin. It therefore waits for earlier lock holders instead of wounding them.
    pub(crate) fn open_id(&self) -> TxnId {
        *self.live.aged.get_or_init(|| {
            let begun = self.begun_id();
            let now = self.core.next_id(None).unwrap_or(begun);
            TxnId { first_start: now.first_start, ..begun }
        })
    }

    /// The state of an open transaction. The first use lists it for heartbeats and status pages.
    pub(crate) fn open(&self) -> Result<MutexGuard<'_, TxnState>, KvError> {
        let mut state = self.live.state.lock();
        state.check_open()?;
        if !state.is_listed {
            state.is_listed = true;
            drop(state);
            self.core.live.add(self.begun_id(), Arc::clone(&self.live));
            state = self.live.state.lock();
            state.check_open()?;
        }
        Ok(state)
    }

    fn mode(&self, locking: Locking, registration: Option<Registration>) -> ReadMode {
        let mode = match locking.lock {
            ReadLock::None | ReadLock::Shared => LockMode::Shared,
            ReadLock::Exclusive => LockMode::Exclusive,
        };
        let wait = match locking.wait {
            LockWait::Wait => WaitPolicy::Wait,
            LockWait::NoWait => WaitPolicy::NoWait,
            LockWait::SkipLocked => WaitPolicy::SKIP_LOCKED,
        };
        ReadMode::Locking { txn: TxnRef { id: self.open_id(), registration }, mode, wait }
    }

    /// Wait limits for a read: the lock timeout.
    pub(crate) fn patience(&self, state: &TxnState) -> Patience {
        let locks = state.lock_timeout.map(|timeout| (self.open_id(), timeout));
        Patience { locks, commit: None }
    }

    /// Wait limits for a commit: the lock timeout and cancellation.
    fn commit_patience(&self, state: &TxnState) -> Patience {
        Patience { commit: Some(Arc::clone(&self.live)), ..self.patience(state) }
    }

    /// Reports an aborted commit as stopped if it was cancelled, so that the caller does not retry it.
    fn unless_stopped<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        match result {
            Err(KvError::Retry { .. }) if self.live.stop.is_said() => Err(KvError::Stopped),
            result => result,
        }
    }

    /// Records the registration in a reply to a locking read. Returns the results and an upper bound of their
    /// timestamps.
    fn accept(&self, shard: &Shard, response: Response) -> Result<(Vec<ReadResult>, Timestamp), KvError> {
        self.live.traffic.note(shard.group(), shard.leader() != Some(self.core.node), &response);
        match response {
            Response::Read { results, registration: Some(registration), read_ts } => {
                let mut state = self.live.state.lock();
                state.bounds.since = self.core.latest();
                state.register(shard.group(), registration)?;
                Ok((results, read_ts))
            }
            other => Err(unexpected("a locking read", &other)),
        }
    }

    /// Marks the transaction dead if `result` demands a retry.
    pub(crate) fn note<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error @ KvError::Retry { .. }) = &result {
            let mut state = self.live.state.lock();
            if state.phase == Phase::Open {
                state.phase = Phase::Dead(error.clone());
            }
        }
        result
    }

    /// Fast path of a locking point read when the shard and its leader are cached. It boxes no future and allocates
    /// only the request. Returns `None` if the caller must take the general path.
    async fn get_quickly(
        &self,
        key: &Key,
        locking: Locking,
    ) -> Option<Result<(Option<Bytes>, Timestamp), KvError>> {
        let shard = self.core.router.shard(key)?;
        let node = shard.leader()?;
        let (registration, patience) = match self.open() {
            Ok(mut state) => (state.touch(&shard), self.patience(&state)),
            Err(error) => return Some(Err(error)),
        };
        let mode = self.mode(locking, registration);
        let request = Request::Read { mode, ops: vec![ReadOp::Get(key.clone())] };
        let asked = Instant::now();
        let answer = self.core.call(node, shard.group(), request, &patience).await;
        self.live.waited.note_locks(asked.elapsed());
        let response = match answer.expect("nothing stops a read but its caller") {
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

    /// Locks and reads one key at its leader (life of a write, step 3).
    async fn get_stored(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        if let Some(result) = self.get_quickly(&key, locking).await {
            let (value, newest) = self.note(result)?;
            self.meet(newest, locking).await?;
            return Ok(value);
        }
        let reader = LockingReader::new(self, locking);
        let keys = [key];
        let values = Box::pin(read::points(&reader, &keys)).await;
        let value = self.note(values.map(|mut values| values.pop().expect("one key has one value")))?;
        self.meet(reader.newest(), locking).await?;
        Ok(value)
    }

    /// The transaction's own write of `key`, if that answers the read. NOWAIT and SKIP LOCKED reads must still ask the
    /// shard, to detect other lock holders.
    fn own_write(&self, key: &Key, locking: Locking) -> Result<Option<Option<Bytes>>, KvError> {
        let state = self.live.state.lock();
        state.check_open()?;
        if locking.wait != LockWait::Wait {
            return Ok(None);
        }
        Ok(state.buffer.get(key).cloned())
    }

    /// Sends `Rollback` to all touched shards without waiting. It follows earlier requests on the same connections, and
    /// if it is lost the locks expire.
    fn abandon(&self) {
        let touched = {
            let mut state = self.live.state.lock();
            if state.phase == Phase::Ended {
                return;
            }
            state.phase = Phase::Ended;
            state.buffer = WriteBuffer::new();
            state.sent = None;
            std::mem::take(&mut state.touched)
        };
        self.unlist();
        if let Some(id) = self.id() {
            self.core.roll_back(id, touched);
        }
    }

    fn unlist(&self) {
        if std::mem::take(&mut self.live.state.lock().is_listed) {
            self.core.live.remove(self.begun_id());
        }
    }
}

impl Txn {
    /// Commits a large transaction whose writes are hidden at the shards.
    async fn commit_load(&self) -> Result<Timestamp, KvError> {
        self.hide_buffer().await?;
        let (sent, bounds, patience) = {
            let mut state = self.live.state.lock();
            state.check_open()?;
            state.phase = Phase::Ended;
            let patience = self.commit_patience(&state);
            (state.load.parts(&state.touched), state.bounds, patience)
        };
        let result = self.core.commit_sent(self.open_id(), sent, bounds, &patience).await;
        self.unlist();
        self.unless_stopped(result)
    }
}

impl Core {
    /// Sends `Rollback` to shards without waiting.
    pub(crate) fn roll_back(&self, id: TxnId, touched: impl IntoIterator<Item = Touched>) {
        for Touched { shard, .. } in touched {
            drop(self.client.call(self.leader_or_guess(&shard), shard.group(), Request::Rollback { id }));
        }
    }
}

/// A transaction together with how one of its reads locks.
pub(crate) struct LockingReader<'a> {
    txn: &'a Txn,
    locking: Locking,
    /// For SKIP LOCKED: the most rows to lock, and the timestamp at which they were found.
    free: Option<(u32, Timestamp)>,
    /// The read validates the read set, so cancelling the commit interrupts it.
    is_end: bool,
    /// The greatest row timestamp read so far, in nanoseconds.
    newest: AtomicU64,
}

impl<'a> LockingReader<'a> {
    fn new(txn: &'a Txn, locking: Locking) -> Self {
        LockingReader { txn, locking, free: None, is_end: false, newest: AtomicU64::new(0) }
    }

    /// A reader that locks the read set for validation.
    pub(crate) fn prover(txn: &'a Txn) -> Self {
        LockingReader { is_end: true, ..LockingReader::new(txn, Locking::SHARED) }
    }

    fn newest(&self) -> Timestamp {
        Timestamp::from_nanos(self.newest.load(Ordering::Relaxed))
    }
}

impl Reader for LockingReader<'_> {
    fn core(&self) -> &Core {
        &self.txn.core
    }

    fn before_round(&self, _is_one_shard: bool) -> Result<(), KvError> {
        Ok(())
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
            tries.patience = match self.is_end {
                true => Patience { locks: None, ..self.txn.commit_patience(&state) },
                false => self.txn.patience(&state),
            };
            state.touch(shard)
        };
        let mut mode = self.txn.mode(self.locking, registration);
        if let (Some((most, since)), ReadMode::Locking { wait, .. }) = (self.free, &mut mode) {
            *wait = WaitPolicy::SkipLocked { most, since };
        }
        // Resending is safe: locking under the same registration is idempotent.
        let make = || Request::Read { mode, ops: ops.clone() };
        let asked = Instant::now();
        let response = self.txn.core.ask(shard, tries, Resend::Always, &make).await;
        // Validation counts as commit time, not as lock wait.
        if !self.is_end {
            self.txn.live.waited.note_locks(asked.elapsed());
        }
        let response = response?;
        let (results, newest) = self.txn.accept(shard, response).map_err(Failure::GaveUp)?;
        self.newest.fetch_max(newest.as_nanos(), Ordering::Relaxed);
        Ok(results)
    }
}

impl Drop for Txn {
    fn drop(&mut self) {
        self.abandon();
        // If the commit's future was dropped, the transaction is still listed.
        self.unlist();
    }
}

#[async_trait]
impl KvTxn for Txn {
    fn id(&self) -> Option<TxnId> {
        self.id.map(|begun| self.live.id(begun))
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.live.state.lock().view.lasting()
    }

    fn begin_statement(&self) {
        self.live.state.lock().view.begin_statement();
    }

    fn begin_again(&self) -> bool {
        let mut state = self.live.state.lock();
        state.phase == Phase::Open && state.view.begin_again()
    }

    async fn refresh(&self) -> Result<bool, KvError> {
        let mode = {
            let mut state = self.live.state.lock();
            if state.view.is_movable() {
                return Ok(true);
            }
            state.view.mode()
        };
        Ok(mode == Reads::Proved && self.move_up().await?)
    }

    async fn get(&self, key: Key, mut locking: Locking) -> Result<Option<Bytes>, KvError> {
        if let Some(value) = self.own_write(&key, locking)? {
            return Ok(value);
        }
        if self.reads_plainly(locking) {
            if let Some(value) = self.get_plainly(&key, locking).await? {
                return Ok(self.live.state.lock().buffer.get(&key).cloned().unwrap_or(value));
            }
            locking = Box::pin(self.lock_plainly(locking)).await?;
        }
        if locking.wait == LockWait::Wait {
            return self.get_stored(key, locking).await;
        }
        let stored = self.get_stored(key.clone(), locking).await?;
        Ok(self.live.state.lock().buffer.get(&key).cloned().unwrap_or(stored))
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        let since = self.live.state.lock().view.skimmed();
        let free = Some((u32::try_from(most).unwrap_or(u32::MAX), since));
        let locking = Locking { wait: LockWait::SkipLocked, ..locking };
        let reader = LockingReader { free, ..LockingReader::new(self, locking) };
        let mut values = self.note(read::points(&reader, &keys).await)?;
        self.meet(reader.newest(), locking).await?;
        let state = self.live.state.lock();
        for (key, value) in keys.iter().zip(&mut values).filter(|(_, value)| value.is_some()) {
            if let Some(own) = state.buffer.get(key) {
                value.clone_from(own);
            }
        }
        Ok(values)
    }

    async fn multi_get(&self, keys: Vec<Key>, mut locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let mut values = vec![None; keys.len()];
        let mut positions = Vec::new();
        let mut stored = Vec::new();
        for (i, key) in keys.into_iter().enumerate() {
            match self.own_write(&key, locking)? {
                Some(value) => values[i] = value,
                None => {
                    positions.push(i);
                    stored.push(key);
                }
            }
        }
        if stored.is_empty() {
            return Ok(values);
        }
        let plain = match self.reads_plainly(locking) {
            true => self.multi_get_plainly(&stored, locking).await?,
            false => None,
        };
        let read = match plain {
            Some(read) => read,
            None => {
                locking = Box::pin(self.lock_plainly(locking)).await?;
                let reader = LockingReader::new(self, locking);
                let read = self.note(read::points(&reader, &stored).await)?;
                self.meet(reader.newest(), locking).await?;
                read
            }
        };
        let state = self.live.state.lock();
        for ((i, key), value) in positions.into_iter().zip(&stored).zip(read) {
            values[i] = state.buffer.get(key).cloned().unwrap_or(value);
        }
        Ok(values)
    }

    async fn scan(&self, mut request: ScanRequest) -> Result<ScanPage, KvError> {
        let plain = match self.reads_plainly(request.locking) {
            true => self.scan_plainly(&request).await?,
            false => None,
        };
        let page = match plain {
            Some(page) => page,
            None => {
                request.locking = Box::pin(self.lock_plainly(request.locking)).await?;
                let reader = LockingReader::new(self, request.locking);
                let page = self.note(read::page(&reader, &request).await)?;
                self.meet(reader.newest(), request.locking).await?;
                page
            }
        };
        let state = self.live.state.lock();
        Ok(state.buffer.overlay(page, &request.span, request.reverse, request.limit))
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        if self.reads_plainly(locking)
            && let Some(pages) = self.scan_many_plainly(&spans, locking).await?
        {
            let state = self.live.state.lock();
            let overlaid = |(page, span)| state.buffer.overlay(page, span, false, usize::MAX);
            return Ok(pages.into_iter().zip(&spans).map(overlaid).collect());
        }
        meridian_kv_api::scan_each(self, spans, locking).await
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.core.stretches(span)
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        self.run_fragment_plainly(request, fragment).await
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        {
            let mut state = self.open()?;
            state.load.check_whole()?;
            // Life of a write, step 4. Advance `since`, because the write may be planned on a schema version that took
            // effect after the last read.
            state.bounds.since = self.core.latest();
            state.view.wrote();
            state.buffer.write(writes)?;
            if state.buffer.bytes() <= HELD_BYTES_MAX {
                return Ok(());
            }
        }
        Box::pin(self.hide_buffer()).await
    }

    async fn begin_load(self: Arc<Self>, rows: NewRows) -> Result<Loading, KvError> {
        self.load_rows(rows).await
    }

    fn savepoint(&self) -> Savepoint {
        let mut state = self.live.state.lock();
        let mark = state.buffer.savepoint();
        state.load.savepoint(mark)
    }

    fn release(&self, savepoint: Savepoint) {
        self.live.state.lock().load.release(savepoint);
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.return_to(savepoint).await
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        let mut state = self.live.state.lock();
        state.bounds.max = state.bounds.max.min(max);
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        let mut state = self.live.state.lock();
        state.bounds.min = state.bounds.min.max(min);
    }

    fn set_lock_timeout(&self, timeout: Option<Duration>) {
        self.live.state.lock().lock_timeout = timeout;
    }

    fn leave_locks(&self, on: bool) {
        self.live.state.lock().view.leave_locks(on);
    }

    fn limit_bytes(&self, max: usize) {
        self.live.state.lock().buffer.limit_bytes(max);
    }

    fn stop_commit(&self) {
        self.live.stop.say();
    }

    fn held_bytes(&self) -> usize {
        self.live.state.lock().buffer.held_bytes()
    }

    fn written_bytes(&self) -> usize {
        self.live.state.lock().buffer.bytes()
    }

    async fn send_ahead(&self) -> Result<(), KvError> {
        if self.live.state.lock().load.is_begun() {
            return self.hide_buffer().await;
        }
        if self.live.state.lock().buffer.bytes() <= CHUNK_BYTES {
            return Ok(());
        }
        Box::pin(self.prove()).await?;
        let (buffer, touched, patience) = {
            let mut state = self.open()?;
            state.phase = Phase::Sent;
            (std::mem::take(&mut state.buffer), state.touched.clone(), self.patience(&state))
        };
        let sent = self.core.send_ahead(self.open_id(), buffer, touched, &patience).await;
        let mut state = self.live.state.lock();
        match sent {
            Ok(sent) => {
                state.sent = Some(sent);
                Ok(())
            }
            Err(error) => {
                state.phase = Phase::Dead(error.clone());
                Err(error)
            }
        }
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.live.state.lock().load.check_whole()?;
        let mut reads = ReadSet::default();
        if self.has_read_old() {
            match self.note(Box::pin(self.move_up()).await) {
                Ok(true) => {}
                ended => {
                    self.abandon();
                    return self.unless_stopped(ended.and(Err(CHANGED)));
                }
            }
        }
        if self.has_to_prove() {
            reads = self.reads_beside_writes().unwrap_or_default();
            if let Err(error) = Box::pin(self.prove()).await {
                self.abandon();
                return self.unless_stopped(Err(error));
            }
        }
        let unproved = {
            let mut state = self.live.state.lock();
            state.bounds.above = state.view.at();
            let is_weak = matches!(state.view.mode(), Reads::Snapshot | Reads::Statement);
            let writes = !state.buffer.is_empty() || state.load.is_begun() || state.sent.is_some();
            (is_weak && writes && state.bounds.above > Timestamp::ZERO)
                .then(|| (state.bounds.above, self.commit_patience(&state)))
        };
        if let Some((above, patience)) = unproved {
            // The commit must be above the snapshot, which a written shard may never have seen.
            patience.unless_stopped(self.core.wait_past(above)).await?;
        }
        if self.live.state.lock().load.is_begun() {
            return self.commit_load().await.map(Some);
        }
        let sent = {
            let mut state = self.live.state.lock();
            let sent = state.sent.take();
            if sent.is_some() {
                state.phase = Phase::Ended;
            }
            sent.map(|sent| (sent, state.bounds, self.commit_patience(&state)))
        };
        if let Some((sent, bounds, patience)) = sent {
            let result = self.core.commit_sent(self.open_id(), sent, bounds, &patience).await;
            self.unlist();
            return self.unless_stopped(result).map(Some);
        }
        let (buffer, touched, bounds, patience) = {
            let mut state = self.live.state.lock();
            state.check_open()?;
            state.phase = Phase::Ended;
            // The shards stay in the state until the outcome is known, so that heartbeats go on.
            let patience = self.commit_patience(&state);
            (std::mem::take(&mut state.buffer), state.touched.clone(), state.bounds, patience)
        };
        if buffer.is_empty() && touched.is_empty() {
            self.unlist();
            return Ok(None);
        }
        let begun = self.core.now().ok();
        let result = self.core.commit(self.open_id(), buffer, touched, bounds, reads, &patience).await;
        if let (Some(begun), Ok(Some(commit_ts))) = (begun, &result) {
            self.live.waited.note_whole(commit_ts.since(begun.earliest()).into());
        }
        self.unlist();
        self.unless_stopped(result)
    }

    fn take_traffic(&self) -> Traffic {
        Traffic { locks: self.live.waited.locks(), ..self.live.traffic.take() }
    }

    fn take_waits(&self) -> Waits {
        self.live.waited.take()
    }

    async fn rollback(&self) {
        self.abandon();
    }

    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        let (touched, patience) = {
            let mut state = self.live.state.lock();
            match &state.phase {
                Phase::Open => {}
                Phase::Dead(error) => return Err(error.clone()),
                // The commit has started or the transaction has ended.
                Phase::Sent | Phase::Ended => return Ok(()),
            }
            state.phase = Phase::Ended;
            state.buffer = WriteBuffer::new();
            (state.touched.clone(), self.commit_patience(&state))
        };
        let ended = match touched.is_empty() {
            true => Ok(None),
            false => {
                let nothing = WriteBuffer::new();
                let (id, reads) = (self.open_id(), ReadSet::default());
                self.core.commit(id, nothing, touched, Bounds::NONE, reads, &patience).await
            }
        };
        self.unlist();
        self.unless_stopped(ended.map(|_| ()))
    }
}
