//! The transaction as one write sees it. It answers from the keys that were locked for the whole batch, and tells
//! failures of the store from faults of the write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    KvError, KvTxn, KvWrite, Locking, ReadLock, Reads, Savepoint, ScanPage, ScanRequest, SpansRequest,
};
use meridian_types::{Key, Timestamp, TxnId};
use parking_lot::Mutex;

/// Keys that the transaction has locked and not written, with their values.
pub(super) type LockedKeys = Arc<Mutex<HashMap<Key, (ReadLock, Option<Bytes>)>>>;

pub(super) struct TurnTxn {
    txn: Arc<dyn KvTxn>,
    locked: LockedKeys,
    /// The locked keys that this write has written. Their known values hold again if it is rejected.
    written: Mutex<HashSet<Key>>,
    failure: Mutex<Option<KvError>>,
}

impl TurnTxn {
    pub(super) fn new(txn: Arc<dyn KvTxn>, locked: LockedKeys) -> Arc<TurnTxn> {
        Arc::new(TurnTxn { txn, locked, written: Mutex::default(), failure: Mutex::default() })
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

#[async_trait]
impl KvTxn for TurnTxn {
    fn id(&self) -> Option<TxnId> {
        self.txn.id()
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.txn.read_timestamp()
    }

    fn reads(&self) -> Reads {
        self.txn.reads()
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        Ok(self.multi_get(vec![key], locking).await?.pop().flatten())
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let known: Vec<_> = keys.iter().map(|key| self.known(key, locking)).collect();
        let rest: Vec<Key> =
            keys.into_iter().zip(&known).filter(|(_, known)| known.is_none()).map(|(k, _)| k).collect();
        let read =
            if rest.is_empty() { Vec::new() } else { self.noted(self.txn.multi_get(rest, locking).await)? };
        let mut read = read.into_iter();
        Ok(known.into_iter().map(|known| known.or_else(|| read.next()).flatten()).collect())
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.noted(self.txn.lock_free(keys, locking, most).await)
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.noted(self.txn.scan(request).await)
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.noted(self.txn.scan_spans(request).await)
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        {
            let locked = self.locked.lock();
            self.written
                .lock()
                .extend(writes.iter().map(|w| &w.key).filter(|key| locked.contains_key(*key)).cloned());
        }
        self.noted(self.txn.write(writes).await)
    }

    fn savepoint(&self) -> Savepoint {
        self.txn.savepoint()
    }

    fn release(&self, savepoint: Savepoint) {
        self.txn.release(savepoint);
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        self.noted(self.txn.rollback_to(savepoint).await)
    }

    fn limit_commit_timestamp(&self, max: Timestamp) {
        self.txn.limit_commit_timestamp(max);
    }

    fn raise_commit_timestamp(&self, min: Timestamp) {
        self.txn.raise_commit_timestamp(min);
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.txn.commit().await
    }

    async fn rollback(&self) {
        self.txn.rollback().await;
    }
}
