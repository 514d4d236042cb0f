//! The operations of [`KvTxn`] for read-write transactions: reads under the write buffer, writes, and commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    Batching, FragmentPage, KvError, KvTxn, KvWrite, Loading, LockWait, Locking, NewRows, Reads, Savepoint,
    ScanPage, ScanRequest, Sight, SpansRequest, Stretch, Traffic, Waits, WriteBuffer, check_member,
};
use meridian_shard::ReadSet;
use meridian_types::{Key, Span, Timestamp, TxnId};

use super::{LockingReader, Phase, Txn};
use crate::commit::Bounds;
use crate::ids::PRECEDENCE;
use crate::limits::{CHUNK_BYTES, HELD_BYTES_MAX};
use crate::plain::CHANGED;
use crate::site::Keys;
use crate::{read, sweep};

/// The locking of a guess. Only keys without hidden writes are guessed, so all statements can share one request.
fn without_sight(locking: Locking) -> Locking {
    Locking { sight: Sight::Latest, ..locking }
}

impl Txn {
    /// The transaction's own write of `key`, or the row that it has locked, if that answers the read. NOWAIT and SKIP
    /// LOCKED reads must still ask the shard, to detect other lock holders.
    fn own_row(&self, key: &Key, locking: Locking) -> Result<Option<Option<Bytes>>, KvError> {
        let state = self.live.state.lock();
        state.check_open()?;
        if locking.wait != LockWait::Wait {
            return Ok(None);
        }
        Ok(state
            .buffer
            .seen(key, locking.sight)
            .cloned()
            .or_else(|| state.held_value(key, locking).map(Some)))
    }

    /// Reports an aborted commit as stopped if it was cancelled, so that the caller does not retry it.
    fn unless_stopped<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        match result {
            Err(KvError::Retry { .. }) if self.live.stop.is_requested() => Err(KvError::Stopped),
            result => result,
        }
    }

    /// Sends the commit, once all reads are validated but those in `reads`.
    pub(super) async fn send_commit(&self, reads: ReadSet) -> Result<Option<Timestamp>, KvError> {
        if self.live.state.lock().load.is_begun() {
            assert!(reads.is_empty(), "the commit of a load makes no checks");
            return self.commit_load().await.map(Some);
        }
        let sent = {
            let mut state = self.live.state.lock();
            let sent = state.sent.take();
            if sent.is_some() {
                state.phase = Phase::Ended;
            }
            sent.map(|sent| (sent, state.bounds, self.commit_wait_limits(&state)))
        };
        if let Some((sent, bounds, wait_limits)) = sent {
            assert!(reads.is_empty(), "the commit of staged writes makes no checks");
            let result = self.core.commit_sent(self.open_id(), sent, bounds, &wait_limits).await;
            self.unlist();
            return self.unless_stopped(result).map(Some);
        }
        let stamper = self.live.state.lock().stamper.take();
        match stamper {
            Some(stamper) => Box::pin(self.commit_stamped(stamper, reads)).await,
            None => self.commit_buffer(reads).await,
        }
    }

    /// Commits a transaction whose writes are all in its buffer.
    pub(super) async fn commit_buffer(&self, reads: ReadSet) -> Result<Option<Timestamp>, KvError> {
        let (buffer, touched, bounds, wait_limits) = {
            let mut state = self.live.state.lock();
            state.check_open()?;
            state.phase = Phase::Ended;
            // The shards stay in the state until the outcome is known, so that heartbeats go on.
            let wait_limits = self.commit_wait_limits(&state);
            (std::mem::take(&mut state.buffer), state.touched.clone(), state.bounds, wait_limits)
        };
        if buffer.is_empty() && touched.is_empty() {
            self.unlist();
            return Ok(None);
        }
        let begun = self.core.now().ok();
        let result = self.core.commit(self.open_id(), buffer, touched, bounds, reads, &wait_limits).await;
        if let (Some(begun), Ok(Some(commit_ts))) = (begun, &result) {
            self.live.waited.note_whole(commit_ts.since(begun.earliest()).into());
        }
        self.unlist();
        self.unless_stopped(result)
    }

    /// Commits a large transaction whose writes are hidden at the shards.
    async fn commit_load(&self) -> Result<Timestamp, KvError> {
        self.hide_buffer().await?;
        let (sent, bounds, wait_limits) = {
            let mut state = self.live.state.lock();
            state.check_open()?;
            state.phase = Phase::Ended;
            let wait_limits = self.commit_wait_limits(&state);
            (state.load.parts(&state.touched), state.bounds, wait_limits)
        };
        let result = self.core.commit_sent(self.open_id(), sent, bounds, &wait_limits).await;
        self.unlist();
        self.unless_stopped(result)
    }
}

#[async_trait]
impl KvTxn for Txn {
    fn id(&self) -> Option<TxnId> {
        self.id.map(|begun| self.live.id(begun))
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.live.state.lock().view.fixed_snapshot()
    }

    fn reads(&self) -> Reads {
        if self.voting.locks_others() { Reads::Locked } else { self.live.state.lock().view.mode() }
    }

    fn swap_snapshot(&self, at: Option<Timestamp>) -> Option<Timestamp> {
        self.live.state.lock().view.swap_snapshot(at)
    }

    fn newest_under(&self, weakest: meridian_kv_api::ReadLock) -> Timestamp {
        self.live.state.lock().view.newest_under(weakest)
    }

    fn newest_locked(&self) -> Timestamp {
        self.live.state.lock().view.newest_seen()
    }

    fn take_snapshot(&self) {
        let mut state = self.live.state.lock();
        // At SERIALIZABLE a load reads under locks.
        if !state.load.is_begun() || state.view.mode() != Reads::Proved {
            state.view.take_snapshot(|| Ok(self.core.now()?.latest()));
        }
    }

    fn begin_statement(&self) {
        self.is_deadlocked.store(false, Ordering::Relaxed);
        let state = &mut *self.live.state.lock();
        state.view.begin_statement();
        state.buffer.statement().into_iter().for_each(|last| state.load.close_sight(last));
        state.buffer.begin_statement();
    }

    async fn undo_statement(&self) -> Result<(), KvError> {
        self.return_to_statement().await
    }

    fn open_sight(&self) -> Sight {
        Sight::Before(self.live.state.lock().buffer.open_sight())
    }

    fn close_sight(&self, sight: Sight) {
        if let Sight::Before(end) = sight {
            let mut state = self.live.state.lock();
            state.buffer.close_sight(end);
            state.load.close_sight(end);
        }
    }

    fn begin_again(&self, may_undo: bool) -> bool {
        let mut state = self.live.state.lock();
        state.phase == Phase::Open && (may_undo || !state.has_statement_writes()) && state.view.begin_again()
    }

    async fn refresh(&self) -> Result<bool, KvError> {
        let mode = {
            let mut state = self.live.state.lock();
            if state.view.is_movable() {
                return Ok(true);
            }
            state.view.mode()
        };
        Ok(mode == Reads::Proved && self.advance_snapshot().await?)
    }

    async fn catch_up(&self) -> Result<bool, KvError> {
        let is_free = self.live.state.lock().view.drop_snapshot();
        Ok(is_free || self.advance_snapshot().await?)
    }

    fn may_have_read(&self, span: &Span) -> bool {
        self.live.state.lock().view.may_have_read(span)
    }

    fn take_precedence(&self) {
        if let Some(begun) = self.id {
            self.live.aged.get_or_init(|| TxnId { first_start: PRECEDENCE, ..begun });
        }
    }

    async fn get(&self, key: Key, mut locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.enter(Keys::Point(&key)).await?;
        let is_deferrable = std::mem::take(&mut locking.is_deferrable);
        let is_child_locked = std::mem::take(&mut locking.is_child_locked);
        if let Some(weak) = self.too_weakly_locked(std::slice::from_ref(&key), locking) {
            Box::pin(self.strengthen(weak)).await?;
        }
        if let Some(value) = self.own_row(&key, locking)? {
            return Ok(value);
        }
        let has_checked_buffer = locking.wait == LockWait::Wait;
        if is_deferrable && Box::pin(self.defer_parents(std::slice::from_ref(&key), is_child_locked)).await? {
            return Ok(Some(Bytes::new()));
        }
        let of_stored = without_sight(locking);
        if let Some(value) = self.assume(std::slice::from_ref(&key), of_stored) {
            return Ok(value);
        }
        if self.may_guess_far(&key, locking)
            && !self.reads_plainly(locking)
            && let Some(value) = Box::pin(self.guess_far(&key, of_stored)).await?
        {
            return Ok(Some(value));
        }
        if !self.reads_plainly(locking)
            && self.may_guess(1, locking)
            && let Some(value) = Box::pin(self.guess(&key, of_stored)).await?
        {
            return Ok(value);
        }
        if self.reads_plainly(locking) {
            if let Some(value) = self.get_plainly(&key, locking).await? {
                return Ok(self.live.state.lock().buffer.seen(&key, locking.sight).cloned().unwrap_or(value));
            }
            locking = Box::pin(self.lock_plainly(locking)).await?;
        }
        if has_checked_buffer {
            return self.get_stored(key, locking).await;
        }
        let stored = self.get_stored(key.clone(), locking).await?;
        Ok(self.live.state.lock().buffer.seen(&key, locking.sight).cloned().unwrap_or(stored))
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.enter(Keys::Points(&keys)).await?;
        self.check_sight(Keys::Points(&keys), locking.sight)?;
        self.lock_first_free(&keys, Locking { wait: LockWait::SkipLocked, ..locking }, most).await
    }

    async fn multi_get(&self, keys: Vec<Key>, mut locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        self.enter(Keys::Points(&keys)).await?;
        let is_deferrable = std::mem::take(&mut locking.is_deferrable);
        let is_child_locked = std::mem::take(&mut locking.is_child_locked);
        if let Some(weak) = self.too_weakly_locked(&keys, locking) {
            Box::pin(self.strengthen(weak)).await?;
        }
        let mut values = vec![None; keys.len()];
        let mut positions = Vec::new();
        let mut stored = Vec::new();
        for (i, key) in keys.into_iter().enumerate() {
            match self.own_row(&key, locking)? {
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
        let has_checked_buffer = locking.wait == LockWait::Wait;
        if is_deferrable && Box::pin(self.defer_parents(&stored, is_child_locked)).await? {
            positions.into_iter().for_each(|i| values[i] = Some(Bytes::new()));
            return Ok(values);
        }
        if let Some(value) = self.assume(&stored, without_sight(locking)) {
            positions.into_iter().for_each(|i| values[i].clone_from(&value));
            return Ok(values);
        }
        let plain = match self.reads_plainly(locking) {
            true => self.multi_get_plainly(&stored, locking).await?,
            false if self.may_guess(stored.len(), locking) => {
                Box::pin(self.guess_all(&stored, without_sight(locking))).await?
            }
            false => None,
        };
        let read = match plain {
            Some(read) => read,
            None => {
                self.check_sight(Keys::Points(&stored), locking.sight)?;
                locking = Box::pin(self.lock_plainly(locking)).await?;
                let reader = LockingReader::new(self, locking);
                let read = self.note(read::points(&reader, &stored).await)?;
                self.check_locked_read(reader.newest(), locking).await?;
                self.note_held(&stored, &read, locking, reader.newest());
                read
            }
        };
        let mut state = self.live.state.lock();
        for ((i, key), value) in positions.into_iter().zip(&stored).zip(read) {
            if value.is_some() {
                state.weak.note_row(key, locking);
            }
            let own = if has_checked_buffer { None } else { state.buffer.seen(key, locking.sight) };
            values[i] = own.cloned().unwrap_or(value);
        }
        Ok(values)
    }

    async fn scan(&self, mut request: ScanRequest) -> Result<ScanPage, KvError> {
        check_member(&request.span)?;
        self.enter(Keys::Span(&request.span)).await?;
        let plain = match self.reads_plainly(request.locking) {
            true => self.scan_plainly(&request).await?,
            false => None,
        };
        let page = match plain {
            Some(page) => page,
            None => {
                request.locking = Box::pin(self.lock_plainly(request.locking)).await?;
                let reader = LockingReader::new(self, request.locking);
                let read = || read::page(&reader, &request);
                let page = self.scan_stored(Keys::Span(&request.span), request.locking.sight, read).await?;
                self.check_locked_read(reader.newest(), request.locking).await?;
                page
            }
        };
        let mut state = self.live.state.lock();
        state.weak.note_span(&request.span, request.locking);
        Ok(state.buffer.overlay(page, &request.span, request.reverse, request.limit, request.locking.sight))
    }

    async fn scan_spans(&self, mut request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        request.spans.iter().try_for_each(check_member)?;
        self.enter(Keys::Spans(&request.spans)).await?;
        let plain = match self.reads_plainly(request.locking) {
            true => self.scan_spans_plainly(&request).await?,
            false if self.may_guess(request.spans.len(), request.locking) => {
                Box::pin(self.guess_spans(&request)).await?
            }
            false => None,
        };
        let pages = match plain {
            Some(pages) => pages,
            None if request.locking.wait == LockWait::SkipLocked => {
                return meridian_kv_api::scan_each(self, request).await;
            }
            None => {
                request.locking = Box::pin(self.lock_plainly(request.locking)).await?;
                let reader = LockingReader::new(self, request.locking);
                let read = || async {
                    match self.series.is_on() {
                        true => sweep::pages(&reader, &request, false).await,
                        false => read::pages(&reader, &request, Vec::new()).await,
                    }
                };
                let pages =
                    self.scan_stored(Keys::Spans(&request.spans), request.locking.sight, read).await?;
                self.check_locked_read(reader.newest(), request.locking).await?;
                pages
            }
        };
        let mut state = self.live.state.lock();
        request.spans.iter().for_each(|span| state.weak.note_span(span, request.locking));
        let overlaid = |(page, span)| {
            state.buffer.overlay(page, span, request.reverse, request.limit, request.locking.sight)
        };
        Ok(pages.into_iter().zip(&request.spans).map(overlaid).collect())
    }

    fn set_batching(&self, batching: Batching) {
        self.series.switch(batching.reads);
        self.guess_series.switch(batching.locks);
        let mut state = self.live.state.lock();
        (state.late.is_allowed, state.late.may_assume) = (batching.locks, batching.checks);
        state.far.mode = batching.far;
        state.is_last_attempt |= batching.is_last_attempt;
        if batching.stamps_again
            && state.touched.is_empty()
            && !self.records_locks.swap(true, Ordering::Relaxed)
        {
            state.locked_reads = Some(Box::default());
        }
    }

    fn has_late_locks(&self) -> bool {
        let state = self.live.state.lock();
        !state.late.is_empty() || state.far.is_due()
    }

    async fn take_late_locks(&self) -> Result<(), KvError> {
        self.confirm_guesses().await
    }

    fn end_statement(&self) {
        let mut state = self.live.state.lock();
        state.late.end_statement();
        state.held.end_statement();
        state.far.mode = Default::default();
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.core.stretches(span)
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        self.enter(Keys::Span(&request.span)).await.ok()?;
        self.run_fragment_plainly(request, fragment).await
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        self.enter(Keys::Spans(spans)).await.ok()?;
        self.share_plainly(spans).await
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.enter(Keys::Writes(&writes)).await?;
        {
            let mut state = self.open()?;
            state.load.check_whole()?;
            // Life of a write, step 4. Advance `since`, because the write may be planned on a schema version that took
            // effect after the last read.
            state.bounds.since = self.core.latest();
            state.buffer.write(writes)?;
            if !HELD_BYTES_MAX.is_exceeded_by(state.buffer.bytes()) {
                return Ok(());
            }
        }
        Box::pin(self.hide_buffer()).await
    }

    async fn send_buffer(&self) -> Result<(), KvError> {
        self.open()?.load.check_whole()?;
        Box::pin(self.hide_buffer()).await
    }

    async fn begin_load(self: Arc<Self>, rows: NewRows) -> Result<Loading, KvError> {
        self.enter(Keys::Span(&Span::ALL)).await?;
        self.load_rows(rows).await
    }

    fn savepoint(&self) -> Savepoint {
        let mut state = self.live.state.lock();
        let mark = (state.buffer.savepoint(), state.buffer.next_seq());
        let savepoint = state.load.savepoint(mark);
        state.parents.mark(savepoint);
        savepoint
    }

    fn release(&self, savepoint: Savepoint) {
        let mut state = self.live.state.lock();
        state.load.release(savepoint);
        if savepoint == Savepoint(0) {
            state.buffer.forget_marks();
        }
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.return_to(savepoint).await?;
        self.live.state.lock().parents.roll_back_to(savepoint);
        Ok(())
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        let mut state = self.live.state.lock();
        state.bounds.max = state.bounds.max.min(max);
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        let mut state = self.live.state.lock();
        state.bounds.min = state.bounds.min.max(min);
    }

    fn stamp_at_commit(&self, stamper: Arc<dyn meridian_kv_api::Stamper>) -> Result<(), KvError> {
        let mut state = self.open()?;
        assert!(!state.load.is_begun(), "placeholders have left the buffer");
        state.stamper = Some(stamper);
        Ok(())
    }

    fn lead_beside(&self, key: &Key) -> Option<Duration> {
        self.estimate_lead(key)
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
        self.live.stop.request();
    }

    fn held_bytes(&self) -> usize {
        self.live.state.lock().buffer.held_bytes()
    }

    fn may_have_written(&self, span: &Span) -> bool {
        let state = self.live.state.lock();
        // Rows that pass the buffer by are noted only once they are sorted.
        state.load.check_whole().is_err()
            || state.load.may_have_hidden(span)
            || state.buffer.range(span).next().is_some()
    }

    fn buffered(&self, span: &Span) -> Option<Vec<KvWrite>> {
        let state = self.live.state.lock();
        (state.check_open().is_ok() && !state.load.is_begun()).then(|| state.buffer.writes_in(span))
    }

    fn discard_writes(&self, span: &Span) {
        self.live.state.lock().buffer.discard(span);
    }

    fn is_large(&self) -> bool {
        let state = self.live.state.lock();
        state.load.is_begun() || state.buffer.bytes() > meridian_kv_api::LARGE_TXN_BYTES
    }

    fn written_bytes(&self) -> usize {
        self.live.state.lock().buffer.bytes()
    }

    async fn send_ahead(&self) -> Result<(), KvError> {
        if self.has_late_locks() {
            self.confirm_guesses().await?;
        }
        if self.live.state.lock().load.is_begun() {
            return self.hide_buffer().await;
        }
        let stays =
            |state: &super::TxnState| state.buffer.bytes() <= CHUNK_BYTES.get() || state.stamper.is_some();
        if stays(&self.live.state.lock()) {
            return Ok(());
        }
        self.live.state.lock().late.stop_assuming();
        self.confirm_guesses().await?;
        self.lock_parents().await?;
        Box::pin(self.validate_reads()).await?;
        self.find_moved_locks().await;
        self.confirm_routes().await;
        let (buffer, touched, wait_limits) = {
            let mut state = self.open()?;
            state.phase = Phase::Sent;
            (std::mem::take(&mut state.buffer), state.touched.clone(), self.wait_limits(&state))
        };
        let sent = self.core.send_ahead(self.open_id(), buffer, touched, &wait_limits).await;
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

    async fn lock_for_hold(&self) -> Result<meridian_kv_api::Held, KvError> {
        self.lock_all().await
    }

    async fn hold(&self) -> Result<Bytes, KvError> {
        self.hold_locks().await
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.live.state.lock().load.check_whole()?;
        self.find_moved_locks().await;
        self.confirm_routes().await;
        if self.has_guessed_far.load(Ordering::Relaxed) {
            let wait_limits = self.commit_wait_limits(&self.live.state.lock());
            let left = wait_limits.unless_stopped(Box::pin(self.leave_far_guesses_to_commit())).await;
            if let Ok(Err(error)) | Err(error) = left {
                self.abandon();
                return self.unless_stopped(Err(error));
            }
        }
        if self.may_need_votes()
            && let Err(error) = Box::pin(self.collect_votes()).await
        {
            self.abandon();
            return self.unless_stopped(Err(error));
        }
        // Confirming a guess may move the snapshot, which needs the read set.
        let checks = if self.has_late_locks() { None } else { self.checks_for_commit() };
        if checks.is_none() {
            self.live.state.lock().late.stop_assuming();
        }
        if self.has_late_locks() {
            let wait_limits = self.commit_wait_limits(&self.live.state.lock());
            if let Ok(Err(error)) | Err(error) = wait_limits.unless_stopped(self.confirm_guesses()).await {
                self.abandon();
                return self.unless_stopped(Err(error));
            }
        }
        let mut reads = checks.unwrap_or_default();
        if self.has_read_old() {
            match self.note(Box::pin(self.advance_snapshot()).await) {
                Ok(true) => {}
                ended => {
                    self.abandon();
                    return self.unless_stopped(ended.and(Err(CHANGED)));
                }
            }
        }
        if self.needs_validation() {
            reads = self.reads_beside_writes().unwrap_or_default();
            if let Err(error) = Box::pin(self.validate_reads()).await {
                self.abandon();
                return self.unless_stopped(Err(error));
            }
        }
        let (unproved, epoch) = {
            let mut state = self.live.state.lock();
            state.bounds.above = state.view.at();
            let is_weak = matches!(state.view.mode(), Reads::Snapshot | Reads::Statement);
            let writes = !state.buffer.is_empty() || state.load.is_begun() || state.sent.is_some();
            let unproved = (is_weak && writes && state.bounds.above > Timestamp::ZERO)
                .then(|| (state.bounds.above, self.commit_wait_limits(&state)));
            (unproved, self.epoch_for_commit(writes, state.bounds.max))
        };
        if let Some((above, wait_limits)) = unproved {
            // The commit must be above the snapshot, which a written shard may never have seen.
            wait_limits.unless_stopped(self.core.wait_past(above)).await?;
        }
        match epoch {
            Some(epoch) => Box::pin(self.commit_gated(epoch, reads)).await,
            None => self.send_commit(reads).await,
        }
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
        self.live.state.lock().late.stop_assuming();
        self.confirm_guesses().await?;
        self.find_moved_locks().await;
        let (touched, wait_limits) = {
            let mut state = self.live.state.lock();
            match &state.phase {
                Phase::Open => {}
                Phase::Dead(error) => return Err(error.clone()),
                // The commit has started or the transaction has ended.
                Phase::Sent | Phase::Ended => return Ok(()),
            }
            state.phase = Phase::Ended;
            state.buffer = WriteBuffer::new();
            (state.touched.clone(), self.commit_wait_limits(&state))
        };
        let ended = match touched.is_empty() {
            true => Ok(None),
            false => {
                let nothing = WriteBuffer::new();
                let (id, reads) = (self.open_id(), ReadSet::default());
                self.core.commit(id, nothing, touched, Bounds::NONE, reads, &wait_limits).await
            }
        };
        self.unlist();
        self.unless_stopped(ended.map(|_| ()))
    }
}
