//! The read-only transaction at a base. It asks no router and no other node.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{KvError, KvTxn, KvWrite, Locking, Savepoint, ScanPage, ScanRequest};
use meridian_node::CopyStore;
use meridian_shard::{ReadOp, ReadResult, ShardError};
use meridian_types::{Key, Span, Timestamp, TxnId, limits};

use super::unavailable;

/// Keys are without a serving replica during a split, and while a snapshot is put in place.
const ATTEMPTS: usize = 500;
const PAUSE: Duration = Duration::from_millis(10);

pub(super) struct BaseTxn {
    pub(super) store: CopyStore,
    pub(super) base: Timestamp,
}

impl BaseTxn {
    async fn read(
        &self,
        keys: &Span,
        reverse: bool,
        mut ops: impl FnMut(&Span) -> Vec<ReadOp> + Send,
    ) -> Result<Vec<ReadResult>, KvError> {
        for _ in 0..ATTEMPTS {
            if let Some(answer) = self.store.read(self.base, keys, reverse, &mut ops).await {
                return answer.map_err(|error| match error {
                    ShardError::BelowHorizon { at, horizon } => KvError::SnapshotTooOld { at, horizon },
                    other => unavailable(other),
                });
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(unavailable("this copy lacks a replica of these rows"))
    }
}

#[async_trait]
impl KvTxn for BaseTxn {
    fn id(&self) -> Option<TxnId> {
        None
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        Some(self.base)
    }

    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        Ok(self.multi_get(vec![key], locking).await?.pop().flatten())
    }

    async fn multi_get(&self, keys: Vec<Key>, _locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let mut values = Vec::with_capacity(keys.len());
        while values.len() < keys.len() {
            let rest = &keys[values.len()..];
            let ops = |shard: &Span| {
                let inside =
                    rest.iter().take(limits::SCAN_PAGE_ROWS).take_while(|key| shard.contains(key.as_bytes()));
                inside.cloned().map(ReadOp::Get).collect()
            };
            for result in self.read(&Span::new(rest[0].clone(), None), false, ops).await? {
                let ReadResult::Value(value) = result else { unreachable!("a key has a value or none") };
                values.push(value);
            }
        }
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
        let ScanRequest { span, reverse, limit, .. } = request;
        if span.is_empty() || limit == 0 {
            return Ok(ScanPage {
                resume: Some(span).filter(|span| !span.is_empty()),
                ..ScanPage::default()
            });
        }
        let mut part = span.clone();
        let ops = |shard: &Span| {
            part = span.intersect(shard);
            let (limit_rows, limit_bytes) = (limit.min(limits::SCAN_PAGE_ROWS), limits::SCAN_PAGE_BYTES);
            vec![ReadOp::Scan { span: part.clone(), reverse, limit_rows, limit_bytes }]
        };
        let Some(ReadResult::Rows { rows, resume }) = self.read(&span, reverse, ops).await?.pop() else {
            unreachable!("a scan has rows")
        };
        let rest = match reverse {
            true => Some(Span::new(span.start, resume.map_or(Some(part.start), |rest| rest.end))),
            false => resume.map(|rest| rest.start).or(part.end).map(|start| Span::new(start, span.end)),
        };
        Ok(ScanPage { rows, resume: rest.filter(|rest| !rest.is_empty()) })
    }

    async fn write(&self, _writes: Vec<KvWrite>) -> Result<(), KvError> {
        Err(KvError::ReadOnly)
    }

    fn may_have_written(&self, _span: &Span) -> bool {
        false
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
