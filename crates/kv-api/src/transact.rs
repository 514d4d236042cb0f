//! The one retry loop for the transactions that a node runs for itself.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use meridian_types::TxnId;

use crate::{Kv, KvError, KvTxn, KvWrite, ReadWriteOptions};

/// A retry keeps its age, so it wins eventually. This limit only ends retries on a store that does not recover.
const ATTEMPTS_MAX: u64 = 100;
/// So many attempts follow each other without a pause.
const ATTEMPTS_AT_ONCE: u64 = 3;

/// An error of a transaction's work, which may be the store's.
pub trait TransactError {
    /// `true` if the attempt has had no effect, and another may succeed.
    fn is_conflict(&self) -> bool;

    /// `true` if the attempt may have committed.
    fn is_ambiguous(&self) -> bool;
}

impl TransactError for KvError {
    fn is_conflict(&self) -> bool {
        matches!(self, KvError::Retry { .. })
    }

    fn is_ambiguous(&self) -> bool {
        matches!(self, KvError::Ambiguous)
    }
}

/// How [`transact`] begins and repeats its attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempts {
    /// A transaction whose age the first attempt takes.
    pub age_of: Option<TxnId>,
    /// A second commit of the work does no harm, so an attempt of unknown outcome is repeated too.
    pub is_idempotent: bool,
}

impl Attempts {
    /// For work that must commit at most once.
    pub const ONCE: Attempts = Attempts { age_of: None, is_idempotent: false };
    /// For work that may commit twice.
    pub const IDEMPOTENT: Attempts = Attempts { age_of: None, is_idempotent: true };
}

/// Runs `work` in a new transaction until it ends without a conflict. The work commits; a transaction that it leaves
/// open is rolled back. Dropping the future cancels it in the same way.
///
/// # Errors
/// The work's last error.
pub async fn transact<T, E: TransactError, F: Future<Output = Result<T, E>>>(
    kv: &dyn Kv,
    attempts: Attempts,
    mut work: impl FnMut(Arc<dyn KvTxn>) -> F,
) -> Result<T, E> {
    let repeats = |error: &E| error.is_conflict() || (attempts.is_idempotent && error.is_ambiguous());
    let (mut retry_of, mut attempt) = (attempts.age_of, 1);
    loop {
        let txn: Arc<dyn KvTxn> = kv.begin(ReadWriteOptions { retry_of, ..Default::default() }).into();
        let outcome = work(txn.clone()).await;
        retry_of = attempts.age_of.or(txn.id()).or(retry_of);
        txn.rollback().await;
        if attempt == ATTEMPTS_MAX || !outcome.as_ref().is_err_and(repeats) {
            return outcome;
        }
        if attempt >= ATTEMPTS_AT_ONCE {
            // Ids differ between rivals, and are the same in each run of a simulation.
            let jitter = BuildHasherDefault::<DefaultHasher>::default().hash_one((txn.id(), attempt));
            tokio::time::sleep(Duration::from_micros(jitter % (attempt * 1000))).await;
        }
        attempt += 1;
    }
}

/// Commits writes that depend on no read.
///
/// # Errors
/// The store's.
#[async_trait::boxed]
pub async fn write_blindly(kv: &dyn Kv, writes: &[KvWrite]) -> Result<(), KvError> {
    if writes.is_empty() {
        return Ok(());
    }
    let write = |txn: Arc<dyn KvTxn>| async move {
        txn.write(writes.to_vec()).await?;
        txn.commit().await.map(drop)
    };
    transact(kv, Attempts::ONCE, write).await
}

#[cfg(test)]
mod tests {
    use meridian_types::Key;

    use super::*;
    use crate::{Locking, MemoryKv, RetryReason};

    /// Counts the attempts of work that locks a key and fails. A lock that was left behind would refuse the next one.
    async fn attempts_at(error: KvError, attempts: Attempts) -> u64 {
        let (kv, error, mut count) = (MemoryKv::default(), &error, 0);
        let locking = Locking { wait: crate::LockWait::NoWait, ..Locking::EXCLUSIVE };
        let outcome = transact(&kv, attempts, |txn| {
            count += 1;
            async move {
                txn.get(Key::copy_from(b"k"), locking).await?;
                Err::<(), _>(error.clone())
            }
        });
        assert_eq!(outcome.await.as_ref(), Err(error));
        count
    }

    #[tokio::test(start_paused = true)]
    async fn only_idempotent_work_is_repeated_after_an_unknown_outcome() {
        let conflict = KvError::Retry { reason: RetryReason::LocksLost };
        assert_eq!(attempts_at(conflict, Attempts::ONCE).await, ATTEMPTS_MAX);
        assert_eq!(attempts_at(KvError::Ambiguous, Attempts::ONCE).await, 1);
        assert_eq!(attempts_at(KvError::Ambiguous, Attempts::IDEMPOTENT).await, ATTEMPTS_MAX);
        assert_eq!(attempts_at(KvError::DiskFull, Attempts::IDEMPOTENT).await, 1);
    }
}
