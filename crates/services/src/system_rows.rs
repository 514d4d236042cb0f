//! Rows of the system keyspace that sessions read and change one at a time.

use bytes::Bytes;
use meridian_datum::SqlError;
use meridian_exec::{sql_error, transact_sql};
use meridian_keys::SystemKey;
use meridian_kv_api::{Attempts, Kv, KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, scan_all};
use meridian_types::{Duration, Key, Span, Timestamp};

/// Rows may be this old where all of them are read.
const STALENESS: Duration = Duration::from_secs(1);

/// What becomes of a row.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// It gets this value.
    Put(Bytes),
    /// It goes.
    Delete,
}

/// All rows of `span`, of about now and not from before `since`, at the nearest replica.
pub(crate) async fn read_all(
    kv: &dyn Kv,
    span: Span,
    since: Timestamp,
) -> Result<Vec<(Key, Bytes)>, KvError> {
    let bound = ReadBound::AtLeast(kv.now()?.earliest().saturating_sub(STALENESS).max(since));
    let txn = kv.begin_read_only(ReadOnlyOptions { bound, single_operation: true });
    scan_all(&*txn, span, Locking::SHARED).await
}

/// Changes one row by what it holds, in a transaction of its own, which is tried again where it loses. Returns
/// the timestamp of its commit.
pub(crate) async fn change(
    kv: &dyn Kv,
    key: &SystemKey,
    decide: impl Fn(Option<Bytes>) -> Result<Change, SqlError>,
) -> Result<Timestamp, SqlError> {
    let (key, decide) = (&key.encode(), &decide);
    transact_sql(kv, Attempts::ONCE, |txn| async move {
        let value = match decide(txn.get(key.clone(), Locking::EXCLUSIVE).await.map_err(sql_error)?)? {
            Change::Put(value) => Some(value),
            Change::Delete => None,
        };
        txn.write(vec![KvWrite { key: key.clone(), value }]).await.map_err(sql_error)?;
        Ok(txn.commit().await.map_err(sql_error)?.unwrap_or(Timestamp::ZERO))
    })
    .await
}
