//! Lists the rows that FOR UPDATE and FOR SHARE lock, so that their locks can follow them through a rewrite of the table.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_catalog::ObjectId;
use meridian_kv_api::{
    EarlierRead, FragmentPage, KvError, KvTxn, KvWrite, Loading, Locking, NewRows, ReadLock, ScanPage,
    ScanRequest, SpansRequest, forward,
};
use meridian_types::{Key, Span, Timestamp};

use crate::foreign_keys::Deferred;

/// The store's transaction as a statement with a locking clause sees it.
struct Holding {
    kv: Arc<dyn KvTxn>,
    deferred: Deferred,
}

impl Deferred {
    /// Wraps the store's transaction for a statement that locks rows of these objects.
    pub fn listing_locks(&self, kv: Arc<dyn KvTxn>, objects: &[ObjectId]) -> Arc<dyn KvTxn> {
        self.footprint(|footprint| footprint.note_locked(objects));
        Arc::new(Holding { kv, deferred: self.clone() })
    }
}

impl Holding {
    fn note(&self, locking: Locking, keys: impl Iterator<Item = Key>) {
        if locking.lock != ReadLock::None {
            self.deferred.footprint(|footprint| footprint.note_held(keys, locking.lock));
        }
    }

    fn note_found(&self, locking: Locking, keys: Vec<Key>, values: &[Option<Bytes>]) {
        self.note(
            locking,
            keys.into_iter().zip(values).filter_map(|(key, value)| value.is_some().then_some(key)),
        );
    }

    fn note_page(&self, locking: Locking, page: &ScanPage) {
        self.note(locking, page.rows.iter().map(|(key, _)| Key::copy_from(key)));
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl KvTxn for Holding {
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        let value = self.kv.get(key.clone(), locking).await?;
        self.note(locking, value.is_some().then_some(key).into_iter());
        Ok(value)
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let values = self.kv.multi_get(keys.clone(), locking).await?;
        self.note_found(locking, keys, &values);
        Ok(values)
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        let values = self.kv.lock_free(keys.clone(), locking, most).await?;
        self.note_found(locking.locked(), keys, &values);
        Ok(values)
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        let locking = request.locking;
        let page = self.kv.scan(request).await?;
        self.note_page(locking, &page);
        Ok(page)
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        let locking = request.locking;
        let pages = self.kv.scan_spans(request).await?;
        pages.iter().for_each(|page| self.note_page(locking, page));
        Ok(pages)
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.scan_spans(SpansRequest { spans, reverse: false, limit: usize::MAX, locking }).await
    }

    /// Fragments lock nothing.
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
        id, read_timestamp, reads, begin_statement, swap_snapshot, take_snapshot, begin_again, refresh,
        catch_up, may_have_read, take_precedence, set_batching, has_late_locks, take_late_locks,
        end_statement, stretches, savepoint, release, rollback_to, set_lock_timeout, set_hedging, set_tying,
        read_nearby, leave_locks, limit_bytes, limit_commit_timestamp, raise_commit_timestamp, written_bytes,
        may_have_written, buffered, discard_writes, is_large, expect_several_reads, held_bytes, send_buffer,
        send_ahead, lock_for_hold, hold, commit, take_traffic, take_waits, stop_commit, rollback,
        rollback_confirmed
    }
}
