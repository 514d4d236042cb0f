//! A store that tells a test of each call which a transaction makes.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_kv_api::{
    ChangesPage, ChangesRequest, Kv, KvError, KvTxn, KvWrite, LeaseEnd, Locking, MemoryKv, ReadOnlyOptions,
    ReadWriteOptions, ScanPage, ScanRequest, SpansRequest, forward,
};
use meridian_types::{Key, KeyValues, Span, Timestamp, TtInterval, TxnId};
use parking_lot::Mutex;

/// Gets the id of the calling transaction. The call waits for the future.
type Hook = Box<dyn FnOnce(Option<TxnId>) -> BoxFuture<'static, ()> + Send>;

#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) count: usize,
    /// Runs before the call with this number.
    pub(crate) hook: Option<(usize, Hook)>,
}

/// The store, or one of its transactions.
pub(crate) struct Watched<T> {
    pub(crate) kv: T,
    pub(crate) calls: Arc<Mutex<Calls>>,
}

#[async_trait]
impl Kv for Watched<MemoryKv> {
    fn now(&self) -> Result<TtInterval, KvError> {
        self.kv.now()
    }

    fn begin(&self, options: ReadWriteOptions) -> Box<dyn KvTxn> {
        Box::new(Watched { kv: self.kv.begin(options), calls: self.calls.clone() })
    }

    fn begin_read_only(&self, options: ReadOnlyOptions) -> Box<dyn KvTxn> {
        Box::new(Watched { kv: self.kv.begin_read_only(options), calls: self.calls.clone() })
    }

    forward!(async fn fill(at: Timestamp, until: LeaseEnd, pairs: Vec<KeyValues>) -> Result<(), KvError>);
    forward!(async fn settle_fills(span: Span) -> Result<Timestamp, KvError>);
    forward!(async fn changes(request: ChangesRequest) -> Result<ChangesPage, KvError>);
    forward!(async fn abandon(span: Span, unread: bool) -> Result<(), KvError>);
    forward!(async fn release_hold(id: TxnId, spans: Vec<Span>) -> Result<(), KvError>);
}

impl Watched<Box<dyn KvTxn>> {
    async fn call(&self) -> &dyn KvTxn {
        let hook = {
            let calls = &mut *self.calls.lock();
            calls.count += 1;
            calls.hook.take_if(|(at, _)| *at == calls.count)
        };
        if let Some((_, hook)) = hook {
            hook(self.kv.id()).await;
        }
        &*self.kv
    }
}

#[async_trait]
impl KvTxn for Watched<Box<dyn KvTxn>> {
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        self.call().await.get(key, locking).await
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        self.call().await.multi_get(keys, locking).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.call().await.lock_free(keys, locking, most).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        self.call().await.scan(request).await
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        self.call().await.scan_spans(request).await
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        self.call().await.write(writes).await
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        self.call().await.commit().await
    }

    forward! {
        id, read_timestamp, reads, newest_locked, newest_under, lead_beside, stamp_at_commit, undo_statement, open_sight, close_sight, begin_statement, swap_snapshot, take_snapshot,
        begin_again, refresh, catch_up, may_have_read, take_precedence, set_batching, has_late_locks,
        take_late_locks, end_statement, stretches, savepoint, release, rollback_to, set_lock_timeout, set_hedging,
        set_tying, read_nearby, leave_locks, limit_bytes, limit_commit_timestamp, raise_commit_timestamp,
        written_bytes, may_have_written, buffered, discard_writes, is_large, expect_several_reads, held_bytes,
        send_buffer, send_ahead, lock_for_hold, hold, take_traffic, take_waits, stop_commit, rollback,
        rollback_confirmed
    }
}
