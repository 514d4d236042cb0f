//! A transaction of the store that reports a row as newer than the snapshot, when the session asks for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    EarlierRead, FragmentPage, KvError, KvTxn, KvWrite, Loading, Locking, NewRows, Newer, Reads, RetryReason,
    ScanPage, ScanRequest, SpansRequest, forward,
};
use meridian_types::{Key, Span, Timestamp};

use super::Again;

struct Outdating {
    kv: Arc<dyn KvTxn>,
    again: Arc<Again>,
    has_begun: AtomicBool,
    /// No earlier statement shares this one's snapshot. The store restarts no other statement.
    may_restart: AtomicBool,
    is_outdated: AtomicBool,
}

impl Again {
    /// Wraps a read-write transaction.
    pub(crate) fn outdating(self: Arc<Self>, kv: Arc<dyn KvTxn>) -> Arc<dyn KvTxn> {
        let [has_begun, may_restart, is_outdated] = [false; 3].map(AtomicBool::new);
        Arc::new(Outdating { kv, again: self, has_begun, may_restart, is_outdated })
    }
}

impl Outdating {
    fn check(&self, locking: Locking) -> Result<(), KvError> {
        if locking.newer == Newer::Conflicts
            && self.may_restart.load(Relaxed)
            && self.again.expects_newer_row.swap(false, Relaxed)
        {
            self.is_outdated.store(true, Relaxed);
            return Err(KvError::Retry { reason: RetryReason::Changed });
        }
        Ok(())
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl KvTxn for Outdating {
    fn begin_statement(&self) {
        let is_first = !self.has_begun.swap(true, Relaxed);
        self.may_restart.store(is_first || self.kv.reads() == Reads::Statement, Relaxed);
        self.is_outdated.store(false, Relaxed);
        self.kv.begin_statement();
    }

    fn begin_again(&self, may_undo: bool) -> bool {
        (self.is_outdated.swap(false, Relaxed) && self.may_restart.load(Relaxed))
            || self.kv.begin_again(may_undo)
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.check(locking)?;
        self.kv.get(key, locking).await
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        self.check(locking)?;
        self.kv.multi_get(keys, locking).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.kv.lock_free(keys, locking, most).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.check(request.locking)?;
        self.kv.scan(request).await
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.check(request.locking)?;
        self.kv.scan_spans(request).await
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.check(locking)?;
        self.kv.scan_many(spans, locking).await
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        self.kv.run_fragment(request, fragment).await
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        self.kv.share_snapshot(spans).await
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.kv.write(writes).await
    }

    async fn begin_load(self: Arc<Self>, rows: NewRows) -> Result<Loading, KvError> {
        self.kv.clone().begin_load(rows).await
    }

    fn knows_changes(&self) -> bool {
        self.kv.knows_changes()
    }

    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        self.kv.are_unchanged(reads).await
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
        id, read_timestamp, reads, swap_snapshot, take_snapshot, refresh, catch_up, may_have_read,
        take_precedence, set_batching, has_late_locks, take_late_locks, end_statement, stretches, savepoint,
        release, rollback_to, set_lock_timeout, set_hedging, set_tying, read_nearby, leave_locks, limit_bytes,
        limit_commit_timestamp, raise_commit_timestamp, written_bytes, may_have_written, buffered,
        discard_writes, is_large, expect_several_reads, held_bytes, send_buffer, send_ahead, lock_for_hold,
        hold, commit, take_traffic, take_waits, stop_commit, rollback, rollback_confirmed
    }
}
