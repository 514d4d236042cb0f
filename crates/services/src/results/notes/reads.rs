//! A snapshot that notes the spans that are read through it.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    Batching, FragmentPage, KvError, KvTxn, KvWrite, Locking, Savepoint, ScanPage, ScanRequest, SpansRequest,
    Stretch, covered,
};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, SpanSet, Timestamp, TxnId};
use parking_lot::Mutex;

use crate::results::ResultCache;
use crate::results::planted::Bug;

tunable! {
    /// The spans of a result. Neighbours are joined beyond that, which can only cause misses.
    const SPANS_MAX: usize = 64, small = 2;
}

pub(super) struct Noting {
    snapshot: Arc<dyn KvTxn>,
    spans: Mutex<SpanSet>,
    cache: Arc<ResultCache>,
}

/// Reduces a set to [`SPANS_MAX`] spans. The gaps between keys that differ early stay open, since whole tables lie there.
/// Each member of a family keeps one more span of its own.
fn coarsen(set: &mut SpanSet) {
    let mut spans: Vec<Span> = set.iter().collect();
    spans.sort_by_key(Span::member);
    let alike = |a: &Key, b: &Key| a.as_bytes().iter().zip(b.as_bytes()).take_while(|(a, b)| a == b).count();
    // A gap has the number of the span behind it.
    let gap = |at: usize| Some((alike(spans[at - 1].end.as_ref()?, &spans[at].start), at));
    let mut gaps: Vec<(usize, usize)> =
        (1..spans.len()).filter(|at| spans[at - 1].member() == spans[*at].member()).filter_map(gap).collect();
    gaps.sort_unstable();
    let mut is_closed = vec![false; spans.len() + 1];
    gaps.into_iter().skip(SPANS_MAX.piece_of(spans.len()) - 1).for_each(|(_, at)| is_closed[at] = true);
    *set = SpanSet::default();
    let mut first = 0;
    for behind in (1..=spans.len()).filter(|at| !is_closed[*at]) {
        set.insert(spans[first].ending_at(spans[behind - 1].end.clone()));
        first = behind;
    }
}

/// Copies the keys, because each may keep a page of rows alive.
fn add(set: &mut SpanSet, span: &Span) {
    let copy = |key: &Key| Key::copy_from(key.as_bytes());
    set.insert(span.between(copy(&span.start), span.end.as_ref().map(copy)));
    if set.len() > 4 * SPANS_MAX.get() {
        coarsen(set);
    }
}

impl Noting {
    pub(super) fn new(snapshot: Arc<dyn KvTxn>, cache: Arc<ResultCache>) -> Self {
        Noting { snapshot, spans: Mutex::default(), cache }
    }

    pub(super) fn spans(&self) -> Arc<[Span]> {
        let mut set = self.spans.lock();
        coarsen(&mut set);
        set.iter().collect()
    }

    fn note(&self, span: &Span) {
        let bare = self.cache.has(Bug::MemberIsNotNoted).then(|| span.bounds());
        add(&mut self.spans.lock(), bare.as_ref().unwrap_or(span));
    }

    fn note_keys(&self, keys: &[Key], values: &[Option<Bytes>]) {
        let mut set = self.spans.lock();
        for (key, value) in keys.iter().zip(values) {
            if !set.contains(key) && (value.is_some() || !self.cache.has(Bug::MissingKeyIsNotNoted)) {
                add(&mut set, &Span::point(key));
            }
        }
    }
}

#[async_trait]
impl KvTxn for Noting {
    fn id(&self) -> Option<TxnId> {
        None
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.snapshot.read_timestamp()
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        let value = self.snapshot.get(key.clone(), locking).await?;
        self.note_keys(&[key], std::slice::from_ref(&value));
        Ok(value)
    }

    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let values = self.snapshot.multi_get(keys.clone(), locking).await?;
        self.note_keys(&keys, &values);
        Ok(values)
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        _most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        self.multi_get(keys, locking).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        let page = self.snapshot.scan(request.clone()).await?;
        if request.limit > 0 {
            self.note(&page.covered(&request.span, request.reverse));
        }
        Ok(page)
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        let pages = self.snapshot.scan_spans(request.clone()).await?;
        for (span, page) in request.spans.iter().zip(&pages) {
            self.note(&page.covered(span, request.reverse));
        }
        Ok(pages)
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        let page = self.snapshot.run_fragment(request.clone(), fragment).await?;
        if !self.cache.has(Bug::FragmentIsNotNoted) {
            self.note(&covered(&request.span, page.resume.as_ref(), request.reverse));
        }
        Some(page)
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        let at = self.snapshot.share_snapshot(spans).await?;
        spans.iter().for_each(|span| self.note(span));
        Some(at)
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.snapshot.stretches(span)
    }

    fn set_batching(&self, batching: Batching) {
        self.snapshot.set_batching(batching);
    }

    fn read_nearby(&self, on: bool) {
        self.snapshot.read_nearby(on);
    }

    async fn write(&self, _writes: Vec<KvWrite>) -> Result<(), KvError> {
        Err(KvError::ReadOnly)
    }

    fn savepoint(&self) -> Savepoint {
        Savepoint(0)
    }

    async fn rollback_to(&self, _savepoint: Savepoint) -> Result<(), KvError> {
        Ok(())
    }

    fn limit_commit_timestamp(&self, _max: Timestamp) {}

    fn raise_commit_timestamp(&self, _min: Timestamp) {}

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        Ok(None)
    }

    async fn rollback(&self) {}
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::{EarlierRead, Kv, MemoryKv, ReadBound, ReadOnlyOptions};

    use super::*;
    use crate::results::slow_store::Slow;

    /// Whether the result of a fragment passes for unchanged after an insertion into its span.
    async fn outlives_insertion(bug: Option<Bug>) -> bool {
        let (kv, cache) = (Slow(MemoryKv::new()), ResultCache::new(&Arc::default(), &Arc::default()));
        bug.into_iter().for_each(|bug| cache.planted.set(bug).unwrap());
        let snapshot =
            || kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let noting = Noting::new(snapshot().into(), cache);
        let request = ScanRequest { span: Span::ALL, reverse: false, limit: 10, locking: Locking::PLAIN };
        noting.run_fragment(request, Bytes::new()).await.unwrap();
        let txn = kv.begin(Default::default());
        txn.write(vec![KvWrite { key: Key::copy_from(b"k"), value: Some("v".into()) }]).await.unwrap();
        txn.commit().await.unwrap();
        let read = EarlierRead { spans: noting.spans(), since: noting.read_timestamp().unwrap() };
        snapshot().are_unchanged(&[read]).await.unwrap()[0]
    }

    #[tokio::test]
    async fn the_span_of_a_fragment_is_noted() {
        assert!(!outlives_insertion(None).await);
        assert!(outlives_insertion(Some(Bug::FragmentIsNotNoted)).await);
    }

    #[test]
    fn joined_spans_keep_all_keys_and_spare_the_tables_in_between() {
        let key = |table: u8, row: u32| Key::new([&[table][..], &row.to_be_bytes()].concat());
        let keys: Vec<Key> = (0..3_000).map(|n| key(1 + 2 * (n % 3) as u8, n * 7_919 % 100_000)).collect();
        let mut set = SpanSet::default();
        keys.iter().for_each(|key| add(&mut set, &Span::point(key)));
        coarsen(&mut set);
        assert_eq!(set.len(), SPANS_MAX.get());
        assert!(keys.iter().all(|key| set.contains(key)));
        assert!(!set.contains(&key(2, 0)) && !set.contains(&key(4, 0)));
    }
}
