//! Read-write transactions of the in-memory store.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_types::{Key, Span, Timestamp, TxnId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::memory::{Inner, State};
use crate::{
    KvError, KvTxn, KvWrite, LockWait, Locking, ReadCheck, ReadLock, Reads, RetryReason, Savepoint, ScanPage,
    ScanRequest, Sight, View, WriteBuffer,
};

/// A read-write transaction. Dropping it releases its locks.
pub(super) struct MemoryTxn {
    inner: Arc<Inner>,
    id: TxnId,
    local: Mutex<Local>,
}

struct Local {
    buffer: WriteBuffer,
    view: View,
    min_commit: Timestamp,
    stamper: Option<Arc<dyn crate::Stamper>>,
    max_commit: Timestamp,
    lock_timeout: Option<Duration>,
    is_stopped: bool,
}

/// What an attempt to lock came to.
enum Attempt {
    Granted,
    /// An older transaction holds it.
    MustWait,
    /// Somebody holds it and the caller does not want to wait.
    Refused,
}

impl MemoryTxn {
    pub(super) fn new(inner: Arc<Inner>, id: TxnId, options: crate::ReadWriteOptions) -> Self {
        let local = Local {
            buffer: WriteBuffer::new(),
            view: View::new(options.reads).pinned_to(options.pinned),
            min_commit: Timestamp::ZERO,
            stamper: None,
            max_commit: Timestamp::MAX,
            lock_timeout: None,
            is_stopped: false,
        };
        MemoryTxn { inner, id, local: Mutex::new(local) }
    }

    /// Runs `step` until it does not have to wait.
    async fn until<T>(
        &self,
        mut step: impl FnMut(&mut State) -> Result<Option<T>, KvError>,
    ) -> Result<T, KvError> {
        let timeout = self.local.lock().lock_timeout;
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        loop {
            let released = self.inner.released.notified();
            tokio::pin!(released);
            released.as_mut().enable();
            {
                let mut state = self.inner.lock();
                state.check_open(self.id)?;
                if let Some(done) = step(&mut state)? {
                    return Ok(done);
                }
            }
            if self.local.lock().is_stopped {
                return Err(KvError::Stopped);
            }
            // A step that waits may have wounded younger transactions first, whose waiters must learn of it.
            match deadline {
                None => released.await,
                Some(at) => {
                    tokio::time::timeout_at(at, released).await.map_err(|_| KvError::LockTimeout)?;
                }
            }
        }
    }

    /// Locks a point or a span; `None` means wait, `Some(false)` means that the row is to be left out.
    fn acquire(&self, state: &mut State, span: &Span, locking: Locking) -> Result<Option<bool>, KvError> {
        let (attempt, wounded) = state.try_lock(self.id, span, locking);
        if wounded {
            self.inner.released.notify_waiters();
        }
        match (attempt, locking.wait) {
            (Attempt::Granted, _) => Ok(Some(true)),
            (Attempt::MustWait, _) => Ok(None),
            (Attempt::Refused, LockWait::SkipLocked) => Ok(Some(false)),
            (Attempt::Refused, _) => Err(KvError::LockNotAvailable),
        }
    }

    /// Reads without locks; `None` where the transaction has to lock. `read` tells what it has read.
    fn read_plainly<T>(
        &self,
        locking: Locking,
        read: impl FnOnce(&State, Timestamp) -> (T, Span),
    ) -> Result<Option<T>, KvError> {
        if locking.lock != ReadLock::None {
            return Ok(None);
        }
        let mut state = self.inner.lock();
        state.check_open(self.id)?;
        let now = state.now();
        let mut local = self.local.lock();
        let skims = locking.wait == LockWait::SkipLocked;
        let at = if skims {
            Some(local.view.skip_locked_snapshot(|| Ok(now))?)
        } else if local.view.must_lock() {
            None
        } else {
            local.view.snapshot(|| Ok(now))?
        };
        let Some(at) = at else { return Ok(None) };
        if at < state.horizon {
            return Err(KvError::SnapshotTooOld { at, horizon: state.horizon });
        }
        let (found, span) = read(&state, at);
        assert!(skims || local.view.note(at, span), "nothing moves the snapshot meanwhile");
        Ok(Some(found))
    }

    /// Something was read under a lock, of which nothing is newer than `newest`.
    fn check_locked_read(
        &self,
        state: &mut State,
        newest: Timestamp,
        locking: Locking,
    ) -> Result<(), KvError> {
        let mut local = self.local.lock();
        let mut check = local.view.note_locked_read(newest, locking);
        if check == ReadCheck::Revalidate {
            check = if state.advance_snapshot(&mut local.view) {
                ReadCheck::Valid
            } else {
                local.view.invalidate()
            };
        }
        match check {
            ReadCheck::Valid => return Ok(()),
            ReadCheck::RestartStatement => {}
            ReadCheck::Revalidate | ReadCheck::RestartTransaction => {
                state.wound(self.id, RetryReason::Changed);
            }
        }
        Err(KvError::Retry { reason: RetryReason::Changed })
    }

    async fn get_stored(&self, key: &Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        let span = Span::point(key);
        let plain = self.read_plainly(locking, |state, at| (state.read(key, at), span.clone()))?;
        if let Some(found) = plain {
            return Ok(found);
        }
        let locking = locking.locked();
        self.until(|state| match self.acquire(state, &span, locking)? {
            None => Ok(None),
            Some(false) => Ok(Some(None)),
            Some(true) => {
                self.check_locked_read(state, state.newest(&span), locking)?;
                Ok(Some(state.read(key, Timestamp::MAX)))
            }
        })
        .await
    }

    /// Locks and reads a page. The locked part of the span ends with the page, so that nothing can appear inside it.
    fn scan_step(&self, state: &mut State, request: &ScanRequest) -> Result<Option<ScanPage>, KvError> {
        let mut page = state.scan(&request.span, request.reverse, request.limit, Timestamp::MAX);
        if request.locking.wait == LockWait::SkipLocked {
            let mut rows = Vec::with_capacity(page.rows.len());
            for (key, value) in page.rows {
                if self.acquire(state, &Span::point(&key), request.locking)? == Some(true) {
                    rows.push((key, value));
                }
            }
            page.rows = rows.into_iter().collect();
            return Ok(Some(page));
        }
        let read = page.covered(&request.span, request.reverse);
        if self.acquire(state, &read, request.locking)?.is_none() {
            return Ok(None);
        }
        self.check_locked_read(state, state.newest(&read), request.locking)?;
        Ok(Some(page))
    }

    fn commit_step(
        &self,
        state: &mut State,
        local: &mut Local,
    ) -> Result<Option<Option<Timestamp>>, KvError> {
        if local.buffer.is_empty() {
            state.open.remove(&self.id);
            return Ok(Some(None));
        }
        for (key, value) in local.buffer.iter() {
            let locking = if value.is_some() { Locking::UPDATE } else { Locking::EXCLUSIVE };
            if self.acquire(state, &Span::point(key), locking)?.is_none() {
                return Ok(None);
            }
        }
        if let Some((at, read_set)) = local.view.take()
            && read_set.iter().any(|span| state.newest(&span) > at)
        {
            return Err(KvError::Retry { reason: RetryReason::Changed });
        }
        let failure = state.next_failure.take();
        if let Some(error) = failure.as_ref().filter(|e| **e != KvError::Ambiguous) {
            return Err(error.clone());
        }
        // Time goes on from there, since nobody waits here.
        let mut commit_ts = state.tick().max(local.min_commit);
        if let Some(stamper) = local.stamper.take() {
            commit_ts = crate::whole_microsecond(commit_ts);
            local.buffer.restamp(&*stamper, stamper.stamp(commit_ts)?.writes)?;
        }
        if commit_ts > local.max_commit {
            return Err(KvError::Retry { reason: RetryReason::NoTimestamp });
        }
        state.last = commit_ts;
        for (key, value) in local.buffer.iter() {
            let versions = state.data.entry(key.clone()).or_default();
            assert!(versions.last().is_none_or(|(ts, _)| *ts < commit_ts), "commit timestamps must ascend");
            versions.push((commit_ts, value.clone()));
        }
        state.open.remove(&self.id);
        failure.map_or(Ok(Some(Some(commit_ts))), Err)
    }

    fn end(&self) {
        self.inner.lock().open.remove(&self.id);
        self.inner.released.notify_waiters();
    }
}

impl State {
    /// Moves a snapshot to the present, if what was read at it is still the same.
    fn advance_snapshot(&mut self, view: &mut View) -> bool {
        let Some((from, read_set, to)) = view.to_compare(self.now()) else { return true };
        read_set.iter().all(|span| self.newest(&span) <= from) && view.advance_snapshot(from, to, &read_set)
    }

    fn check_open(&self, id: TxnId) -> Result<(), KvError> {
        match self.open.get(&id) {
            Some(open) => open.wound.clone().map_or(Ok(()), |reason| Err(KvError::Retry { reason })),
            None => Err(KvError::Internal { detail: format!("transaction {id} was used after its end") }),
        }
    }

    /// Wound-wait: younger holders are wounded, older ones are waited for. The flag tells whether one was wounded.
    fn try_lock(&mut self, id: TxnId, span: &Span, locking: Locking) -> (Attempt, bool) {
        if !id.is_finisher() && self.held.values().any(|locks| locks.conflicts(span, locking.lock)) {
            return (
                if locking.wait == LockWait::Wait { Attempt::MustWait } else { Attempt::Refused },
                false,
            );
        }
        let holders = self
            .open
            .iter()
            .filter(|(other, open)| **other != id && open.locks.conflicts(span, locking.lock));
        let holders: Vec<TxnId> = holders.map(|(other, _)| *other).collect();
        if !holders.is_empty() && locking.wait != LockWait::Wait {
            return (Attempt::Refused, false);
        }
        let younger = holders.iter().filter(|other| id.is_older_than(other));
        let wounded = younger
            .map(|other| self.wound(*other, RetryReason::wounded(id, Some(span.start.clone()))))
            .count();
        if wounded < holders.len() {
            return (Attempt::MustWait, wounded > 0);
        }
        let open = self.open.get_mut(&id).expect("only open transactions lock");
        open.locks.add(span, locking.lock);
        (Attempt::Granted, wounded > 0)
    }
}

impl Drop for MemoryTxn {
    fn drop(&mut self) {
        self.end();
    }
}

#[async_trait]
impl KvTxn for MemoryTxn {
    fn id(&self) -> Option<TxnId> {
        Some(self.id)
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.local.lock().view.fixed_snapshot()
    }

    fn reads(&self) -> Reads {
        self.local.lock().view.mode()
    }

    fn swap_snapshot(&self, at: Option<Timestamp>) -> Option<Timestamp> {
        self.local.lock().view.swap_snapshot(at)
    }

    fn newest_under(&self, weakest: crate::ReadLock) -> Timestamp {
        self.local.lock().view.newest_under(weakest)
    }

    fn newest_locked(&self) -> Timestamp {
        self.local.lock().view.newest_seen()
    }

    fn take_snapshot(&self) {
        let now = self.inner.lock().now();
        self.local.lock().view.take_snapshot(|| Ok(now));
    }

    fn begin_statement(&self) {
        let mut local = self.local.lock();
        local.view.begin_statement();
        local.buffer.begin_statement();
    }

    async fn undo_statement(&self) -> Result<(), KvError> {
        let mut local = self.local.lock();
        if local.buffer.has_statement_writes() {
            local.view.note_undo();
            local.buffer.undo_statement();
        }
        Ok(())
    }

    fn open_sight(&self) -> Sight {
        Sight::Before(self.local.lock().buffer.open_sight())
    }

    fn close_sight(&self, sight: Sight) {
        if let Sight::Before(end) = sight {
            self.local.lock().buffer.close_sight(end);
        }
    }

    fn begin_again(&self, may_undo: bool) -> bool {
        let mut local = self.local.lock();
        (may_undo || !local.buffer.has_statement_writes()) && local.view.begin_again()
    }

    async fn refresh(&self) -> Result<bool, KvError> {
        let mut state = self.inner.lock();
        let view = &mut self.local.lock().view;
        Ok(view.is_movable() || (view.mode() == Reads::Proved && state.advance_snapshot(view)))
    }

    async fn catch_up(&self) -> Result<bool, KvError> {
        let mut state = self.inner.lock();
        let view = &mut self.local.lock().view;
        Ok(view.drop_snapshot() || state.advance_snapshot(view))
    }

    fn may_have_read(&self, span: &Span) -> bool {
        self.local.lock().view.may_have_read(span)
    }

    async fn get(&self, key: Key, mut locking: Locking) -> Result<Option<Bytes>, KvError> {
        let written = self.local.lock().buffer.seen(&key, std::mem::take(&mut locking.sight)).cloned();
        match written {
            // A locking read of an own write still locks: FOR UPDATE NOWAIT must notice who else holds the row.
            Some(value)
                if matches!(locking, Locking::SHARED | Locking::KEY_SHARE)
                    || locking.lock == ReadLock::None =>
            {
                Ok(value)
            }
            written => {
                let stored = self.get_stored(&key, locking).await?;
                Ok(written.unwrap_or(stored))
            }
        }
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            values.push(self.get(key, locking).await?);
        }
        Ok(values)
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        let since = self.local.lock().view.skip_locked_at();
        let locking = Locking { wait: LockWait::SkipLocked, ..locking.locked() };
        let mut found = 0;
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            let span = Span::point(&key);
            let has_changed = self.inner.lock().newest(&span) > since;
            let value = if found == most || has_changed { None } else { self.get(key, locking).await? };
            found += usize::from(value.is_some());
            values.push(value);
        }
        Ok(values)
    }

    async fn scan(&self, mut request: ScanRequest) -> Result<ScanPage, KvError> {
        crate::check_member(&request.span)?;
        if request.span.is_empty() || request.limit == 0 {
            let resume = (!request.span.is_empty()).then(|| request.span.clone());
            return Ok(ScanPage { resume, ..ScanPage::default() });
        }
        let plain = self.read_plainly(request.locking, |state, at| {
            let page = state.scan(&request.span, request.reverse, request.limit, at);
            let covered = page.covered(&request.span, request.reverse);
            (page, covered)
        })?;
        let page = match plain {
            Some(page) => page,
            None => {
                request.locking = request.locking.locked();
                self.until(|state| self.scan_step(state, &request)).await?
            }
        };
        Ok(self.local.lock().buffer.overlay(
            page,
            &request.span,
            request.reverse,
            request.limit,
            request.locking.sight,
        ))
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        let mut local = self.local.lock();
        local.buffer.write(writes)?;
        let bytes = local.buffer.bytes() as u64;
        let mut state = self.inner.lock();
        state.check_open(self.id)?;
        state.open.get_mut(&self.id).expect("it was checked to be open").buffered_bytes = bytes;
        Ok(())
    }

    fn savepoint(&self) -> Savepoint {
        self.local.lock().buffer.savepoint()
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.local.lock().buffer.rollback_to(savepoint);
        Ok(())
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        let mut local = self.local.lock();
        local.max_commit = local.max_commit.min(max);
    }

    fn stamp_at_commit(&self, stamper: Arc<dyn crate::Stamper>) -> Result<(), KvError> {
        self.local.lock().stamper = Some(stamper);
        Ok(())
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        let mut local = self.local.lock();
        local.min_commit = local.min_commit.max(min);
    }

    fn set_lock_timeout(&self, timeout: Option<Duration>) {
        self.local.lock().lock_timeout = timeout;
    }

    fn limit_bytes(&self, max: usize) {
        self.local.lock().buffer.limit_bytes(max);
    }

    fn stop_commit(&self) {
        self.local.lock().is_stopped = true;
        self.inner.released.notify_waiters();
    }

    fn may_have_written(&self, span: &Span) -> bool {
        self.local.lock().buffer.range(span).next().is_some()
    }

    fn buffered(&self, span: &Span) -> Option<Vec<KvWrite>> {
        Some(self.local.lock().buffer.writes_in(span))
    }

    fn discard_writes(&self, span: &Span) {
        self.local.lock().buffer.discard(span);
    }

    fn written_bytes(&self) -> usize {
        self.local.lock().buffer.bytes()
    }

    async fn lock_for_hold(&self) -> Result<crate::Held, KvError> {
        let buffer = std::mem::take(&mut self.local.lock().buffer);
        let writes: Vec<KvWrite> = buffer.into_writes().map(|(key, value)| KvWrite { key, value }).collect();
        crate::lock_writes(self, &writes).await?;
        let reads = self.local.lock().view.take().filter(|_| !writes.is_empty());
        let (at, read_set) = reads.unwrap_or_default();
        let spans: Vec<Span> = read_set.iter().collect();
        for span in spans {
            self.until(|state| self.acquire(state, &span, Locking::SHARED)).await?;
            if self.inner.lock().newest(&span) > at {
                return Err(KvError::Retry { reason: RetryReason::Changed });
            }
        }
        Ok(crate::Held { writes, spans: vec![Span::ALL], reach: Bytes::new() })
    }

    async fn hold(&self) -> Result<Bytes, KvError> {
        let mut state = self.inner.lock();
        state.check_open(self.id)?;
        let open = state.open.remove(&self.id).expect("it was checked to be open");
        state.held.insert(self.id, open.locks);
        Ok(Bytes::new())
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        let result = self.until(|state| self.commit_step(state, &mut self.local.lock())).await;
        // A failed commit ends the transaction too: nobody should wait for locks of which nothing will come.
        self.end();
        result
    }

    async fn rollback(&self) {
        self.end();
    }

    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        let failure = self.inner.lock().next_confirmation.take();
        self.end();
        failure.map_or(Ok(()), Err)
    }
}
