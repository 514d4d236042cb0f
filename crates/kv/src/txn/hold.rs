//! Makes the locks of a transaction durable, for PREPARE TRANSACTION (docs/decisions/0071).

use futures::future::try_join_all;
use meridian_kv_api::{Held, KvError, KvTxn, KvWrite, lock_writes};
use meridian_shard::{Request, TxnRef};

use super::{Touched, Txn};
use crate::call::{Resend, Tries};

impl Txn {
    /// See [`KvTxn::lock_for_hold`].
    pub(super) async fn lock_all(&self) -> Result<Held, KvError> {
        self.confirm_guesses().await?;
        self.end_statement();
        let is_validated = self.needs_validation() || self.has_read_old();
        let buffer = {
            let mut state = self.open()?;
            if state.load.is_begun() {
                // Hidden writes end with their leader.
                return Err(KvError::TooLargeToHold);
            }
            state.view.leave_locks(false);
            std::mem::take(&mut state.buffer)
        };
        let writes: Vec<KvWrite> = buffer.into_writes().map(|(key, value)| KvWrite { key, value }).collect();
        lock_writes(self, &writes).await?;
        if is_validated {
            self.validate_reads().await?;
        }
        let spans = self.open()?.shards().map(|shard| shard.descriptor.span.clone()).collect();
        Ok(Held { writes, spans })
    }

    /// See [`KvTxn::hold`].
    pub(super) async fn hold_locks(&self) -> Result<(), KvError> {
        let mut touched = self.open()?.touched.to_vec();
        touched.retain(|touched| touched.registration.is_some());
        let asks = touched.into_iter().map(|Touched { shard, registration }| async move {
            let txn = TxnRef { id: self.open_id(), registration };
            let make = || Request::Hold { txn, keys: shard.descriptor.span.clone() };
            self.core.ask(&shard, &mut Tries::new(), Resend::Always, &make).await
        });
        match try_join_all(asks).await.map_err(KvError::from) {
            // The locks must have stood until each shard applied its hold.
            Ok(_) => self.rollback_confirmed().await,
            Err(KvError::LockNotAvailable) => Err(KvError::TooLargeToHold),
            Err(error) => Err(error),
        }
    }
}
