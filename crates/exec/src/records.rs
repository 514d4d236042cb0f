//! Records of the system keyspace. They are read outside of the transaction that a client has open, and most are changed
//! outside of it too.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use meridian_datum::Result;
use meridian_kv_api::{
    Attempts, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, first_rows, scan_all,
};
use meridian_types::{Key, Span};

use crate::kv_error::sql_error;
use crate::kv_error::transact_sql;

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
    scan(&*txn, span).await
}

/// All records of a span, with the changes that `txn` has made. Unless it is large, `txn` reads nothing for that, so
/// that other writers of the span cannot make its commit fail.
pub(crate) async fn read_all_with(kv: &dyn Kv, txn: &dyn KvTxn, span: Span) -> Result<Vec<(Key, Bytes)>> {
    let writes = txn.buffered(&span);
    if writes.is_none() && is_written_in(txn, &span) {
        return scan(txn, span).await;
    }
    let mut rows: BTreeMap<Key, Bytes> = read_all(kv, span).await?.into_iter().collect();
    for KvWrite { key, value } in writes.unwrap_or_default() {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
    Ok(rows.into_iter().collect())
}

/// `true` if `txn` has changed a record of the span. A large transaction may only seem to.
pub(crate) fn is_written_in(txn: &dyn KvTxn, span: &Span) -> bool {
    match txn.buffered(span) {
        Some(writes) => !writes.is_empty(),
        None => txn.is_large() && txn.may_have_written(span),
    }
}

async fn scan(txn: &dyn KvTxn, span: Span) -> Result<Vec<(Key, Bytes)>> {
    scan_all(txn, span, Locking::PLAIN).await.map_err(sql_error)
}

/// The least key of a span that has a record.
pub(crate) async fn first_key(kv: &dyn Kv, span: Span) -> Result<Option<Key>> {
    let page = first_rows(&*reading(kv), span, 1, Locking::PLAIN).await.map_err(sql_error)?;
    Ok(page.rows.into_iter().next().map(|(key, _)| key))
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
        let writes = differences(keys, &found, records);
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

/// Like [`change`], as a part of `txn`, which keeps the records locked.
pub(crate) async fn change_in<const N: usize, T>(
    txn: &dyn KvTxn,
    keys: [Key; N],
    change: impl Fn(&mut [Option<Bytes>; N], bool) -> Result<T>,
) -> Result<T> {
    let found = txn.multi_get(keys.to_vec(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
    let found: [Option<Bytes>; N] = found.try_into().expect("each key has an answer");
    let mut records = found.clone();
    let result = change(&mut records, false)?;
    let writes = differences(&keys, &found, records);
    if !writes.is_empty() {
        txn.write(writes).await.map_err(sql_error)?;
    }
    Ok(result)
}

fn differences<const N: usize>(
    keys: &[Key; N],
    found: &[Option<Bytes>; N],
    records: [Option<Bytes>; N],
) -> Vec<KvWrite> {
    let changed = keys.iter().zip(found.iter().zip(records)).filter(|(_, (old, new))| *old != new);
    changed.map(|(key, (_, value))| KvWrite { key: key.clone(), value }).collect()
}
