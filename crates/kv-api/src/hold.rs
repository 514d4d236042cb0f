//! Transactions whose locks outlive their session, for PREPARE TRANSACTION (docs/decisions/0071).

use bytes::Bytes;
use meridian_tuning::tunable;
use meridian_types::Span;

use crate::{KvError, KvTxn, KvWrite, Locking, ReadLock};

tunable! {
    /// Keys in one locking request.
    const KEYS_AT_ONCE: usize = 256, small = 2;
}

/// The state with which any node can finish a transaction.
#[derive(Debug, Default)]
pub struct Held {
    /// The writes, in ascending order.
    pub writes: Vec<KvWrite>,
    /// Spans that cover all of its locks.
    pub spans: Vec<Span>,
    /// The same in the store's own form, to be kept under `SystemKey::Hold` until the locks are released.
    pub reach: Bytes,
}

/// Takes the locks that a commit of these writes needs. They must not be in the transaction's buffer, which would
/// answer the reads.
pub async fn lock_writes(txn: &dyn KvTxn, writes: &[KvWrite]) -> Result<(), KvError> {
    for chunk in writes.chunks(KEYS_AT_ONCE.piece_of(writes.len())) {
        for (deletes, lock) in [(false, ReadLock::NoKeyExclusive), (true, ReadLock::Exclusive)] {
            let keys = chunk.iter().filter(|write| write.value.is_none() == deletes);
            let keys = keys.map(|write| write.key.clone()).collect();
            txn.multi_get(keys, Locking { lock, ..Locking::EXCLUSIVE }).await?;
        }
    }
    Ok(())
}
