//! Records of the system keyspace that are changed by transactions of their own, whatever becomes of the one that a client has open.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_datum::Result;
use meridian_kv_api::{
    Attempts, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest,
};
use meridian_types::{Key, Span};

use crate::kv_error::sql_error;
use crate::kv_error::transact_sql;
use crate::ops::PAGE_ROWS;

fn reading(kv: &dyn Kv) -> Box<dyn KvTxn> {
    kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
}

/// A record.
pub(crate) async fn read(kv: &dyn Kv, key: Key) -> Result<Option<Bytes>> {
    reading(kv).get(key, Locking::PLAIN).await.map_err(sql_error)
}

/// All records of a span.
pub(crate) async fn read_all(kv: &dyn Kv, span: Span) -> Result<Vec<(Key, Bytes)>> {
    let txn = reading(kv);
    let mut rest = Some(span);
    let mut found = Vec::new();
    while let Some(span) = rest {
        let limit = PAGE_ROWS.get();
        let request = ScanRequest { span, reverse: false, limit, locking: Locking::PLAIN };
        let page = txn.scan(request).await.map_err(sql_error)?;
        found.extend(page.rows);
        rest = page.resume;
    }
    Ok(found)
}

/// The least key of a span that has a record.
pub(crate) async fn first_key(kv: &dyn Kv, span: Span) -> Result<Option<Key>> {
    let txn = reading(kv);
    let mut rest = Some(span).filter(|span| !span.is_empty());
    while let Some(span) = rest {
        let request = ScanRequest { span, reverse: false, limit: 1, locking: Locking::PLAIN };
        let page = txn.scan(request).await.map_err(sql_error)?;
        if let Some((key, _)) = page.rows.into_iter().next() {
            return Ok(Some(key));
        }
        rest = page.resume;
    }
    Ok(None)
}

/// Changes some records together. The change is given them as they are, leaves them as they shall be, and is told whether an attempt
/// before may have done it already.
pub(crate) async fn change<const N: usize, T>(
    kv: &dyn Kv,
    keys: [Key; N],
    change: impl Fn(&mut [Option<Bytes>; N], bool) -> Result<T>,
) -> Result<T> {
    let (keys, change, is_again) = (&keys, &change, &AtomicBool::new(false));
    transact_sql(kv, Attempts::IDEMPOTENT, |txn| async move {
        let found = txn.multi_get(keys.to_vec(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
        let found: [Option<Bytes>; N] = found.try_into().expect("each key has an answer");
        let mut records = found.clone();
        let result = change(&mut records, is_again.load(Ordering::Relaxed))?;
        let changed = keys.iter().zip(found.iter().zip(records)).filter(|(_, (old, new))| *old != new);
        let writes: Vec<KvWrite> =
            changed.map(|(key, (_, value))| KvWrite { key: key.clone(), value }).collect();
        if !writes.is_empty() {
            txn.write(writes).await.map_err(sql_error)?;
            let committed = txn.commit().await;
            is_again.fetch_or(committed == Err(KvError::Ambiguous), Ordering::Relaxed);
            committed.map_err(sql_error)?;
        }
        Ok(result)
    })
    .await
}
