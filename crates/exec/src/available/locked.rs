//! The transaction as one write sees it. It answers from the keys that were locked for the whole batch, and tells
//! failures of the store from faults of the write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    EarlierRead, FragmentPage, KvError, KvTxn, KvWrite, Loading, Locking, NewRows, ReadLock, Savepoint,
    ScanPage, ScanRequest, SpansRequest, forward,
};
use meridian_types::{Key, Span, Timestamp};
use parking_lot::Mutex;

/// Keys that the transaction has locked and not written, with their values.
pub(super) type LockedKeys = Arc<Mutex<HashMap<Key, (ReadLock, Option<Bytes>)>>>;

pub(super) struct TurnTxn {
    kv: Arc<dyn KvTxn>,
    locked: LockedKeys,
    /// The locked keys that this write has written. Their known values hold again if it is rejected.
    written: Mutex<HashSet<Key>>,
    failure: Mutex<Option<KvError>>,
}

impl TurnTxn {
    pub(super) fn new(kv: Arc<dyn KvTxn>, locked: LockedKeys) -> Arc<TurnTxn> {
        Arc::new(TurnTxn { kv, locked, written: Mutex::default(), failure: Mutex::default() })
    }

    /// The write stays, so the transaction's buffer answers for its keys from now on.
    pub(super) fn keep(&self) {
        let mut locked = self.locked.lock();
        for key in self.written.lock().iter() {
            locked.remove(key);
        }
    }

    /// An error of the store that another attempt need not meet. A function's handler may have hidden it.
    pub(super) fn failure(&self) -> Option<KvError> {
        self.failure.lock().clone()
    }

    fn noted<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error) = &result
            && !matches!(error, KvError::TooLarge { .. } | KvError::NeedsMajority { .. })
        {
            *self.failure.lock() = Some(error.clone());
        }
        result
    }

    fn known(&self, key: &Key, locking: Locking) -> Option<Option<Bytes>> {
        let (lock, value) = self.locked.lock().get(key)?.clone();
        (lock >= locking.locked().lock && !self.written.lock().contains(key)).then_some(value)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl KvTxn for TurnTxn {
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        Ok(self.multi_get(vec![key], locking).await?.pop().flatten())
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let known: Vec<_> = keys.iter().map(|key| self.known(key, locking)).collect();
        let rest: Vec<Key> =
            keys.into_iter().zip(&known).filter(|(_, known)| known.is_none()).map(|(k, _)| k).collect();
        let read =
            if rest.is_empty() { Vec::new() } else { self.noted(self.kv.multi_get(rest, locking).await)? };
        let mut read = read.into_iter();
        Ok(known.into_iter().map(|known| known.or_else(|| read.next()).flatten()).collect())
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.noted(self.kv.lock_free(keys, locking, most).await)
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.noted(self.kv.scan(request).await)
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.noted(self.kv.scan_spans(request).await)
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        {
            let locked = self.locked.lock();
            self.written
                .lock()
                .extend(writes.iter().map(|w| &w.key).filter(|key| locked.contains_key(*key)).cloned());
        }
        self.noted(self.kv.write(writes).await)
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.noted(self.kv.rollback_to(savepoint).await)
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.scan_spans(SpansRequest { spans, reverse: false, limit: usize::MAX, locking }).await
    }

    /// The failures of other nodes could not be noted, so all reads and writes stay here.
    async fn run_fragment(&self, _: ScanRequest, _: Bytes) -> Option<FragmentPage> {
        None
    }

    async fn share_snapshot(&self, _: &[Span]) -> Option<Timestamp> {
        None
    }

    fn knows_changes(&self) -> bool {
        false
    }

    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        Ok(vec![false; reads.len()])
    }

    async fn begin_load(self: Arc<Self>, _: NewRows) -> Result<Loading, KvError> {
        Ok(Box::pin(std::future::ready(Ok(false))))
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
        id, read_timestamp, reads, begin_statement, swap_snapshot, take_snapshot, begin_again, refresh,
        catch_up, may_have_read, take_precedence, set_batching, has_late_locks, take_late_locks,
        end_statement, stretches, savepoint, release, set_lock_timeout, set_hedging, set_tying, read_nearby,
        leave_locks, limit_bytes, limit_commit_timestamp, raise_commit_timestamp, written_bytes,
        may_have_written, buffered, discard_writes, is_large, expect_several_reads, held_bytes, send_buffer,
        send_ahead, lock_for_hold, hold, commit, take_traffic, take_waits, stop_commit, rollback,
        rollback_confirmed
    }
}
