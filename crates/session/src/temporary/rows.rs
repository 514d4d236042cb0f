//! The rows of temporary tables: in memory, and no other session's business.
//!
//! A session has one transaction at a time, so that nothing is locked and a write takes effect at once; what it replaced is
//! kept until the transaction ends.

mod undo;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use meridian_catalog::{FIRST_TEMPORARY_OID, LAST_TEMPORARY_OID, TableId};
use meridian_keys::{DescriptorId, SystemKey, table_span};
use meridian_kv_api::{
    EarlierRead, KvError, KvTxn, KvWrite, Locking, Savepoint, ScanPage, ScanRequest, Sight, SpansRequest,
    forward, write_bytes,
};
use meridian_types::limits::SCAN_PAGE_BYTES;
use meridian_types::{Key, Span, Timestamp};
use parking_lot::Mutex;

use undo::Undo;

/// What the temporary tables of one session may take.
const BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
struct Rows {
    map: BTreeMap<Key, Bytes>,
    bytes: usize,
}

impl Rows {
    /// Returns what was there.
    fn put(&mut self, key: Key, value: Option<Bytes>) -> Option<Bytes> {
        let added = value.as_ref().map_or(0, |value| write_bytes(&key, Some(value)));
        let old = match value {
            Some(value) => self.map.insert(key.clone(), value),
            None => self.map.remove(&key),
        };
        let removed = old.as_ref().map_or(0, |old| write_bytes(&key, Some(old)));
        self.bytes = self.bytes + added - removed;
        old
    }
}

/// The rows of a session's temporary tables.
#[derive(Debug)]
pub(super) struct TemporaryRows {
    rows: Mutex<Rows>,
    /// Where their keys are.
    tables: Span,
    sequences: Span,
}

fn storage_span(table: TableId) -> Span {
    table_span(meridian_keys::TableId::new(u64::from(table.0)))
}

impl TemporaryRows {
    pub(super) fn new() -> Self {
        let sequence = |oid: u32| SystemKey::Sequence(DescriptorId::new(u64::from(oid))).encode();
        let (first, last) = (TableId(FIRST_TEMPORARY_OID), TableId(LAST_TEMPORARY_OID));
        TemporaryRows {
            rows: Mutex::default(),
            tables: Span::new(storage_span(first).start, storage_span(last).end),
            sequences: Span::new(sequence(first.0), Some(sequence(last.0))),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.lock().bytes
    }

    fn has(&self, key: &Key) -> bool {
        self.tables.contains(key.as_bytes()) || self.sequences.contains(key.as_bytes())
    }

    /// Empties a table for good.
    pub(super) fn erase(&self, storage: TableId) {
        let span = storage_span(storage);
        let mut rows = self.rows.lock();
        let gone: Vec<Key> = rows.map.range(bounds(&span)).map(|(key, _)| key.clone()).collect();
        gone.into_iter().for_each(|key| drop(rows.put(key, None)));
    }

    fn scan(&self, request: &ScanRequest) -> ScanPage {
        let ScanRequest { span, reverse, limit, .. } = request;
        let rows = self.rows.lock();
        let mut found = rows.map.range(bounds(span)).map(|(key, value)| (key.clone(), value.clone()));
        let (mut page, mut bytes) = (Vec::new(), 0);
        while page.len() < *limit && bytes < SCAN_PAGE_BYTES {
            let Some((key, value)) = (if *reverse { found.next_back() } else { found.next() }) else { break };
            bytes += value.len();
            page.push((key, value));
        }
        let resume =
            page.last().filter(|_| page.len() == *limit || bytes >= SCAN_PAGE_BYTES).map(|(last, _)| {
                match reverse {
                    true => Span::new(span.start.clone(), Some(last.clone())),
                    false => Span::new(last.next(), span.end.clone()),
                }
            });
        ScanPage { rows: page.into_iter().collect(), resume }
    }
}

fn bounds(span: &Span) -> (Bound<Key>, Bound<Key>) {
    let end = span.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
    match &end {
        // The map refuses a range that ends before it begins.
        Bound::Excluded(end) if *end <= span.start => {
            (Bound::Included(span.start.clone()), Bound::Excluded(span.start.clone()))
        }
        _ => (Bound::Included(span.start.clone()), end),
    }
}

/// A transaction of the store, beside which the session reads and writes its temporary tables.
pub(super) struct Beside {
    kv: Arc<dyn KvTxn>,
    own: Arc<TemporaryRows>,
    undo: Mutex<Undo>,
    /// How much there was to undo when the statement at hand began.
    begun: AtomicUsize,
    /// Each savepoint of this transaction: the store's, and how much there was to undo.
    marks: Mutex<Vec<(Savepoint, usize)>>,
}

impl Beside {
    pub(super) fn new(kv: Arc<dyn KvTxn>, own: Arc<TemporaryRows>) -> Self {
        Beside { kv, own, undo: Mutex::default(), begun: AtomicUsize::new(0), marks: Mutex::default() }
    }

    /// Savepoints that there were before: nothing was written beside them.
    pub(super) fn since(self, earlier: &[Savepoint]) -> Self {
        *self.marks.lock() = earlier.iter().map(|mark| (*mark, 0)).collect();
        self
    }

    fn read(&self, key: &Key, sight: Sight) -> Option<Bytes> {
        let earlier = self.undo.lock().replaced(key, sight).cloned();
        earlier.unwrap_or_else(|| self.own.rows.lock().map.get(key).cloned())
    }

    fn undo_to(&self, length: usize) {
        let undone = self.undo.lock().take_from(length);
        let mut rows = self.own.rows.lock();
        undone.into_iter().rev().for_each(|(key, value)| drop(rows.put(key, value)));
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        self.undo_to(0);
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl KvTxn for Beside {
    fn begin_statement(&self) {
        self.begun.store(self.undo.lock().len(), Ordering::Relaxed);
        self.kv.begin_statement();
    }

    fn begin_again(&self, may_undo: bool) -> bool {
        let has_written = self.begun.load(Ordering::Relaxed) < self.undo.lock().len();
        (may_undo || !has_written) && self.kv.begin_again(may_undo)
    }

    async fn undo_statement(&self) -> Result<(), KvError> {
        self.undo_to(self.begun.load(Ordering::Relaxed));
        self.kv.undo_statement().await
    }

    fn open_sight(&self) -> Sight {
        let stores = self.kv.open_sight();
        self.undo.lock().open_sight(stores)
    }

    fn close_sight(&self, sight: Sight) {
        self.undo.lock().close_sight(sight);
        self.kv.close_sight(sight);
    }

    fn may_have_written(&self, span: &Span) -> bool {
        let [first, last] = [FIRST_TEMPORARY_OID, LAST_TEMPORARY_OID].map(|id| storage_span(TableId(id)));
        self.kv.may_have_written(span) || !Span::new(first.start, last.end).intersect(span).is_empty()
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        if keys.first().is_none_or(|first| !self.own.has(first)) {
            return self.kv.lock_free(keys, locking, most).await;
        }
        let mut values = self.multi_get(keys, locking).await?;
        values.iter_mut().filter(|value| value.is_some()).skip(most).for_each(|value| *value = None);
        Ok(values)
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        if self.own.has(&key) {
            return Ok(self.read(&key, locking.sight));
        }
        self.kv.get(key, locking).await
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        // A list of keys is one of one table.
        if keys.first().is_none_or(|first| !self.own.has(first)) {
            return self.kv.multi_get(keys, locking).await;
        }
        Ok(keys.iter().map(|key| self.read(key, locking.sight)).collect())
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        if self.own.has(&request.span.start) {
            let page = self.own.scan(&request);
            Ok(self.undo.lock().set_back(page, &request))
        } else {
            self.kv.scan(request).await
        }
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        if request.spans.iter().any(|span| self.own.has(&span.start)) {
            return meridian_kv_api::scan_each(self, request).await;
        }
        self.kv.scan_spans(request).await
    }

    fn stretches(&self, span: Span) -> Vec<meridian_kv_api::Stretch> {
        if self.own.has(&span.start) {
            return vec![meridian_kv_api::Stretch { span, is_remote: false }];
        }
        self.kv.stretches(span)
    }

    async fn run_fragment(
        &self,
        request: ScanRequest,
        fragment: Bytes,
    ) -> Option<meridian_kv_api::FragmentPage> {
        if self.own.has(&request.span.start) { None } else { self.kv.run_fragment(request, fragment).await }
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        if spans.iter().any(|span| self.own.has(&span.start)) {
            None
        } else {
            self.kv.share_snapshot(spans).await
        }
    }

    async fn begin_load(
        self: Arc<Self>,
        rows: meridian_kv_api::NewRows,
    ) -> Result<meridian_kv_api::Loading, KvError> {
        let any = rows.unique.iter().chain(&rows.others).find_map(|pairs| pairs.last());
        if any.is_some_and(|(key, _)| self.own.has(&Key::copy_from(key))) {
            return Ok(Box::pin(std::future::ready(Ok(false))));
        }
        self.kv.clone().begin_load(rows).await
    }

    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        let (own, others): (Vec<_>, Vec<_>) = writes.into_iter().partition(|write| self.own.has(&write.key));
        if !own.is_empty() {
            let (mut rows, mut undo) = (self.own.rows.lock(), self.undo.lock());
            for KvWrite { key, value } in own {
                undo.push(key.clone(), rows.put(key, value));
            }
            if rows.bytes > BYTES_MAX {
                let what = "data of temporary tables";
                return Err(KvError::TooLarge { what, size: rows.bytes, limit: BYTES_MAX });
            }
        }
        if others.is_empty() { Ok(()) } else { self.kv.write(others).await }
    }

    fn held_bytes(&self) -> usize {
        self.kv.held_bytes() + self.own.bytes()
    }

    fn savepoint(&self) -> Savepoint {
        let mut marks = self.marks.lock();
        marks.push((self.kv.savepoint(), self.undo.lock().len()));
        Savepoint(marks.len() - 1)
    }

    fn release(&self, savepoint: Savepoint) {
        let mut marks = self.marks.lock();
        let (kv, _) = marks[savepoint.0];
        marks.truncate(savepoint.0);
        drop(marks);
        self.kv.release(kv);
    }

    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError> {
        let (kv, length) = self.marks.lock()[savepoint.0];
        self.undo_to(length);
        self.kv.rollback_to(kv).await
    }

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        let committed = self.kv.commit().await?;
        self.undo.lock().take_from(0);
        Ok(committed)
    }

    async fn rollback(&self) {
        self.undo_to(0);
        self.kv.rollback().await;
    }

    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        self.undo_to(0);
        self.kv.rollback_confirmed().await
    }

    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.scan_spans(SpansRequest { spans, reverse: false, limit: usize::MAX, locking }).await
    }

    /// The store knows nothing of the changes of temporary tables.
    fn knows_changes(&self) -> bool {
        false
    }

    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        Ok(vec![false; reads.len()])
    }

    forward!(newest_locked, newest_under, lead_beside, stamp_at_commit);
    forward! {
        id, read_timestamp, reads, swap_snapshot, take_snapshot, refresh, catch_up, may_have_read,
        take_precedence, set_batching, has_late_locks, take_late_locks, end_statement, set_lock_timeout,
        set_hedging, set_tying, read_nearby, leave_locks, limit_bytes, limit_commit_timestamp,
        raise_commit_timestamp, written_bytes, buffered, discard_writes, is_large, expect_several_reads,
        send_buffer, send_ahead, lock_for_hold, hold, take_traffic, take_waits, stop_commit
    }
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::{Kv, MemoryKv, ReadWriteOptions};

    use super::*;

    fn begin(kv: &MemoryKv, own: &Arc<TemporaryRows>) -> Beside {
        Beside::new(Arc::from(kv.begin(ReadWriteOptions::default())), own.clone())
    }

    fn key(table: u32, last: u8) -> Key {
        let mut bytes = storage_span(TableId(table)).start.as_bytes().to_vec();
        bytes.push(last);
        Key::new(bytes)
    }

    fn write(key: &Key, value: &'static [u8]) -> Vec<KvWrite> {
        vec![KvWrite { key: key.clone(), value: Some(Bytes::from_static(value)) }]
    }

    async fn values(txn: &Beside, table: u32, reverse: bool) -> Vec<Bytes> {
        let mut rest = Some(storage_span(TableId(table)));
        let mut found = Vec::new();
        while let Some(span) = rest {
            let page =
                txn.scan(ScanRequest { span, reverse, limit: 2, locking: Locking::SHARED }).await.unwrap();
            found.extend(page.rows.into_iter().map(|(_, value)| value));
            rest = page.resume;
        }
        found
    }

    #[tokio::test]
    async fn they_follow_the_transaction() {
        let (kv, own) = (MemoryKv::new(), Arc::new(TemporaryRows::new()));
        let (table, stored) = (FIRST_TEMPORARY_OID + 1, key(20_000, 1));
        let txn = begin(&kv, &own);
        for (last, value) in [(3, b"c"), (1, b"a"), (2, b"b")] {
            txn.write(write(&key(table, last), value)).await.unwrap();
        }
        txn.write(write(&stored, b"s")).await.unwrap();
        txn.commit().await.unwrap();

        let txn = begin(&kv, &own);
        assert_eq!(values(&txn, table, false).await, ["a", "b", "c"]);
        assert_eq!(values(&txn, table, true).await, ["c", "b", "a"]);
        assert_eq!(txn.get(stored.clone(), Locking::SHARED).await.unwrap(), Some("s".into()));
        txn.write(write(&key(table, 1), b"x")).await.unwrap();
        let mark = txn.savepoint();
        txn.write(write(&key(table, 4), b"d")).await.unwrap();
        txn.write(write(&stored, b"t")).await.unwrap();
        txn.rollback_to(mark).await.unwrap();
        assert_eq!(values(&txn, table, false).await, ["x", "b", "c"]);
        assert_eq!(txn.get(stored, Locking::SHARED).await.unwrap(), Some("s".into()));
        drop(txn);

        let txn = begin(&kv, &own);
        assert_eq!(
            values(&txn, table, false).await,
            ["a", "b", "c"],
            "a transaction without an end is undone"
        );
        own.erase(TableId(table));
        assert!(values(&txn, table, false).await.is_empty());
        assert_eq!(own.rows.lock().bytes, 0);
    }
}
