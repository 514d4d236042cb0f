//! A conditional write of one key.

use bytes::Bytes;
use meridian_types::{Key, Timestamp};

use crate::{Kv, KvError, KvWrite, Locking, ReadWriteOptions, RetryReason};

/// The argument of [`Kv::swap`].
#[derive(Clone, Debug)]
pub struct Swap {
    pub write: KvWrite,
    /// A timestamp and the key's value at it, which must not have been written since. `None` if the key must be absent.
    pub seen: Option<(Timestamp, Bytes)>,
    /// The upper bound of the commit timestamp.
    pub until: Timestamp,
}

impl Swap {
    /// Locks the key, compares and writes. For stores and writes that have no command for all three.
    pub async fn under_lock<K: Kv + ?Sized>(self, kv: &K) -> Result<Timestamp, KvError> {
        let txn = kv.begin(ReadWriteOptions::default());
        let key: Key = self.write.key.clone();
        let swapped = async {
            if txn.get(key, Locking::EXCLUSIVE).await? != self.seen.map(|(_, value)| value) {
                return Err(KvError::Retry { reason: RetryReason::Changed });
            }
            txn.write(vec![self.write]).await?;
            txn.limit_commit_timestamp(self.until);
            txn.commit().await
        };
        let swapped = swapped.await;
        if swapped.is_err() {
            txn.rollback().await;
        }
        Ok(swapped?.expect("a transaction that has written has a timestamp"))
    }
}
