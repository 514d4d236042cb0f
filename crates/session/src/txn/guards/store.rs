//! [`Guarded`] as a transaction of the store. Reads wait for its locks; everything else passes through.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    EarlierRead, FragmentPage, KvError, KvTxn, KvWrite, Loading, Locking, NewRows, Reads, ScanPage,
    ScanRequest, SpansRequest, forward,
};
use meridian_types::{Key, Span, Timestamp};

use super::Guarded;

impl Guarded {
    /// `true` if other nodes may read `span` for the transaction. They cannot report a failed wait for a lock, so
    /// the caller reads for itself until the locks are taken.
    fn may_delegate(&self, span: &Span) -> bool {
        let has_retaken = self.state.lock().to_retake.is_none();
        has_retaken && !self.is_unprotected(span)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl KvTxn for Guarded {
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.before_read(Some(&Span::point(&key)), locking).await?;
        self.kv.get(key, locking).await
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        // Plain reads ask for the keys of one table.
        self.before_read(keys.first().map(Span::point).as_ref(), locking).await?;
        self.kv.multi_get(keys, locking).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.before_read(keys.first().map(Span::point).as_ref(), locking).await?;
        self.kv.lock_free(keys, locking, most).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.before_read(Some(&request.span), request.locking).await?;
        self.kv.scan(request).await
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.before_read(request.spans.first(), request.locking).await?;
        self.kv.scan_spans(request).await
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        if self.may_delegate(&request.span) { self.kv.run_fragment(request, fragment).await } else { None }
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        if spans.iter().all(|span| self.may_delegate(span)) {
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

    /// A plain read would lock the guarded tables, so callers should not add one to spare a wait.
    fn reads(&self) -> Reads {
        if self.state.lock().has_unlocked() { Reads::Locked } else { self.kv.reads() }
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.scan_spans(SpansRequest { spans, reverse: false, limit: usize::MAX, locking }).await
    }

    /// Only the results of read-only transactions are cached.
    fn knows_changes(&self) -> bool {
        false
    }

    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        Ok(vec![false; reads.len()])
    }

    forward!(
        newest_locked,
        newest_under,
        lead_beside,
        stamp_at_commit,
        undo_statement,
        open_sight,
        close_sight
    );
    forward! {
        id, read_timestamp, begin_statement, swap_snapshot, take_snapshot, begin_again, refresh, catch_up,
        may_have_read, take_precedence, set_batching, has_late_locks, take_late_locks, end_statement,
        stretches, savepoint, release, rollback_to, set_lock_timeout, set_hedging, set_tying, read_nearby,
        leave_locks, limit_bytes, limit_commit_timestamp, raise_commit_timestamp, written_bytes,
        may_have_written, buffered, discard_writes, is_large, expect_several_reads, held_bytes, send_buffer,
        send_ahead, lock_for_hold, hold, commit, take_traffic, take_waits, stop_commit, rollback,
        rollback_confirmed
    }
}
