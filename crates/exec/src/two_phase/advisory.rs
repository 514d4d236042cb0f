//! The advisory locks of a prepared transaction.
//!
//! They pass from the session to a holder of their own, whose lease has no end. The commit or rollback deletes that
//! lease, and the next request for each lock then forgets the holder, as it does that of a dead node.

use meridian_catalog::advisory::{AdvisoryLock, Holder, LockRequest, encode_lease};
use meridian_datum::{Result, SqlError};
use meridian_keys::{AdvisoryKey, SystemKey};
use meridian_kv_api::{KvTxn, KvWrite, Locking};
use meridian_types::{Key, Timestamp};

use crate::sql_error;

/// The granted requests of a session's transaction-level locks.
pub type AdvisoryLocks = [(AdvisoryKey, LockRequest)];

fn lease_key(holder: Holder) -> Key {
    SystemKey::LockHolder { node: holder.node, start: holder.start }.encode()
}

/// The writes that give the locks to `holder`; `None` if the session has lost one.
pub(super) async fn hand_over(
    txn: &dyn KvTxn,
    locks: &AdvisoryLocks,
    holder: Holder,
) -> Result<Option<Vec<KvWrite>>> {
    let mut writes = Vec::new();
    // A lock that is held in both modes has two requests, which must pass together.
    for requests in locks.chunk_by(|(a, _), (b, _)| a == b) {
        let key = SystemKey::AdvisoryLock(requests[0].0).encode();
        let row = txn.get(key.clone(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
        let mut lock = AdvisoryLock::decode(row.as_deref()).map_err(|e| SqlError::internal(e.to_string()))?;
        if !requests.iter().all(|(_, request)| lock.hand_over(request, holder)) {
            return Ok(None);
        }
        writes.push(KvWrite { key, value: lock.encode() });
    }
    if !locks.is_empty() {
        writes.push(KvWrite { key: lease_key(holder), value: Some(encode_lease(Timestamp::MAX)) });
    }
    Ok(Some(writes))
}

/// The write that ends all locks of `holder`.
pub(super) fn release(holder: Holder) -> KvWrite {
    KvWrite { key: lease_key(holder), value: None }
}
