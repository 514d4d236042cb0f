//! [`Guarded`] as a transaction of the store. Reads wait for its locks; everything else passes through.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    Batching, FragmentPage, Held, KvError, KvTxn, KvWrite, Loading, Locking, NewRows, Reads, Savepoint,
    ScanPage, ScanRequest, SpansRequest, Stretch, Traffic, Waits,
};
use meridian_types::{Key, Span, Timestamp, TxnId};

use super::Guarded;

impl Guarded {
    /// `true` if other nodes may read at `key` for the transaction. They cannot report a failed wait for a lock, so
    /// the caller reads for itself until the locks are taken.
    fn may_delegate(&self, key: &Key) -> bool {
        let has_retaken = self.state.lock().to_retake.is_none();
        has_retaken && !self.is_unprotected(key)
    }
}

#[async_trait]
impl KvTxn for Guarded {
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.before_read(Some(&key), locking).await?;
        self.kv.get(key, locking).await
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        // Plain reads ask for the keys of one table.
        self.before_read(keys.first(), locking).await?;
        self.kv.multi_get(keys, locking).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.before_read(keys.first(), locking).await?;
        self.kv.lock_free(keys, locking, most).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.before_read(Some(&request.span.start), request.locking).await?;
        self.kv.scan(request).await
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.before_read(request.spans.first().map(|span| &span.start), request.locking).await?;
        self.kv.scan_spans(request).await
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        if self.may_delegate(&request.span.start) {
            self.kv.run_fragment(request, fragment).await
        } else {
            None
        }
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        if spans.iter().all(|span| self.may_delegate(&span.start)) {
            self.kv.share_snapshot(spans).await
        } else {
            None
        }
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.retake().await?;
        self.kv.write(writes).await
    }

    async fn begin_load(self: Arc<Self>, rows: NewRows) -> Result<Loading, KvError> {
        self.retake().await?;
        self.kv.clone().begin_load(rows).await
    }

    fn id(&self) -> Option<TxnId> {
        self.kv.id()
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.kv.read_timestamp()
    }

    /// A plain read would lock the guarded tables, so callers should not add one to spare a wait.
    fn reads(&self) -> Reads {
        if self.state.lock().has_unlocked() { Reads::Locked } else { self.kv.reads() }
    }

    fn begin_statement(&self) {
        self.kv.begin_statement();
    }

    fn swap_snapshot(&self, at: Option<Timestamp>) -> Option<Timestamp> {
        self.kv.swap_snapshot(at)
    }

    fn begin_again(&self) -> bool {
        self.kv.begin_again()
    }

    async fn refresh(&self) -> Result<bool, KvError> {
        self.kv.refresh().await
    }

    async fn catch_up(&self) -> Result<bool, KvError> {
        self.kv.catch_up().await
    }

    fn may_have_read(&self, span: &Span) -> bool {
        self.kv.may_have_read(span)
    }

    fn take_precedence(&self) {
        self.kv.take_precedence();
    }

    fn set_batching(&self, batching: Batching) {
        self.kv.set_batching(batching);
    }

    fn has_late_locks(&self) -> bool {
        self.kv.has_late_locks()
    }

    async fn take_late_locks(&self) -> Result<(), KvError> {
        self.kv.take_late_locks().await
    }

    fn end_statement(&self) {
        self.kv.end_statement();
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.kv.stretches(span)
    }

    fn savepoint(&self) -> Savepoint {
        self.kv.savepoint()
    }

    fn release(&self, savepoint: Savepoint) {
        self.kv.release(savepoint);
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.kv.rollback_to(savepoint).await
    }

    fn set_lock_timeout(&self, timeout: Option<Duration>) {
        self.kv.set_lock_timeout(timeout);
    }

    fn leave_locks(&self, on: bool) {
        self.kv.leave_locks(on);
    }

    fn limit_bytes(&self, max: usize) {
        self.kv.limit_bytes(max);
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        self.kv.limit_commit_timestamp(max);
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        self.kv.raise_commit_timestamp(min);
    }

    fn buffered(&self, span: &Span) -> Option<Vec<KvWrite>> {
        self.kv.buffered(span)
    }

    fn discard_writes(&self, span: &Span) {
        self.kv.discard_writes(span);
    }

    fn is_large(&self) -> bool {
        self.kv.is_large()
    }

    fn written_bytes(&self) -> usize {
        self.kv.written_bytes()
    }

    fn may_have_written(&self, span: &Span) -> bool {
        self.kv.may_have_written(span)
    }

    fn held_bytes(&self) -> usize {
        self.kv.held_bytes()
    }

    async fn send_buffer(&self) -> Result<(), KvError> {
        self.kv.send_buffer().await
    }

    async fn send_ahead(&self) -> Result<(), KvError> {
        self.kv.send_ahead().await
    }

    async fn lock_for_hold(&self) -> Result<Held, KvError> {
        self.kv.lock_for_hold().await
    }

    async fn hold(&self) -> Result<Bytes, KvError> {
        self.kv.hold().await
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.kv.commit().await
    }

    fn take_traffic(&self) -> Traffic {
        self.kv.take_traffic()
    }

    fn take_waits(&self) -> Waits {
        self.kv.take_waits()
    }

    fn stop_commit(&self) {
        self.kv.stop_commit();
    }

    async fn rollback(&self) {
        self.kv.rollback().await;
    }

    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        self.kv.rollback_confirmed().await
    }
}
