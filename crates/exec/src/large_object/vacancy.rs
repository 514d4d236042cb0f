//! Records in the system shard that a database has never had a large object, so that DROP ROLE need not reach its region.
//!
//! Invariant: a database whose record is [`VACANT`] has no large object. The first object follows the commit of [`USED`],
//! which nothing replaces. Without a record nothing is known.

use async_trait::boxed;
use bytes::Bytes;
use meridian_catalog::DatabaseId;
use meridian_keys::large_object::{Section, Space};
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{
    Attempts, Kv, KvError, KvTxn, KvWrite, LockWait, Locking, ReadBound, ReadOnlyOptions, first_rows,
    transact,
};
use meridian_types::Key;

const VACANT: &[u8] = &[0];
const USED: &[u8] = &[1];

fn key(database: DatabaseId) -> Key {
    SystemKey::LargeObjects(DescriptorId::new(database.0.into())).encode()
}

async fn has_objects(txn: &dyn KvTxn, database: DatabaseId, locking: Locking) -> Result<bool, KvError> {
    let heads = Space::of(database.0).section(Section::Heads);
    Ok(!first_rows(txn, heads, 1, locking).await?.rows.is_empty())
}

async fn record(txn: &dyn KvTxn, database: DatabaseId, state: &'static [u8]) -> Result<(), KvError> {
    txn.write(vec![KvWrite { key: key(database), value: Some(Bytes::from_static(state)) }]).await?;
    txn.commit().await.map(drop)
}

pub(super) async fn is_vacant(
    txn: &dyn KvTxn,
    database: DatabaseId,
    locking: Locking,
) -> Result<bool, KvError> {
    Ok(txn.get(key(database), locking).await?.as_deref() == Some(VACANT))
}

/// Precedes the creation of a large object. It stays within the database's region once there is one.
///
/// # Errors
/// The store's.
#[boxed]
pub async fn end_vacancy(kv: &dyn Kv, database: DatabaseId) -> Result<(), KvError> {
    let snapshot = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
    if has_objects(&*snapshot, database, Locking::PLAIN).await?
        || snapshot.get(key(database), Locking::PLAIN).await?.as_deref() == Some(USED)
    {
        return Ok(());
    }
    transact(kv, Attempts::IDEMPOTENT, |txn| async move { record(&*txn, database, USED).await }).await
}

/// Gives a database its record, unless it has one.
///
/// # Errors
/// The store's, also while an object is being created.
#[boxed]
pub async fn survey_vacancy(kv: &dyn Kv, database: DatabaseId) -> Result<(), KvError> {
    let snapshot = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
    if snapshot.get(key(database), Locking::PLAIN).await?.is_some() {
        return Ok(());
    }
    transact(kv, Attempts::ONCE, |txn| async move {
        let is_used =
            has_objects(&*txn, database, Locking { wait: LockWait::NoWait, ..Locking::SHARED }).await?;
        if txn.get(key(database), Locking::EXCLUSIVE).await?.is_some() {
            return Ok(());
        }
        record(&*txn, database, if is_used { USED } else { VACANT }).await
    })
    .await
}
