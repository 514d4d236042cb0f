//! A read-write transaction at the [gate](crate::site) of its site.

use std::sync::atomic::Ordering;

use meridian_kv_api::{KvError, KvTxn};
use meridian_shard::ReadSet;
use meridian_types::Timestamp;

use super::Txn;
use crate::limits::CHUNK_BYTES;
use crate::site::{Keys, is_shared};

impl Txn {
    /// Precedes each read and write.
    pub(super) async fn enter(&self, keys: Keys<'_>) -> Result<(), KvError> {
        if self.has_guessed_far.load(Ordering::Relaxed) && self.shows_far_guess(keys) {
            Box::pin(self.confirm_far_guesses()).await?;
        }
        if let Some(placing) = self.core.placing(keys) {
            placing.await?;
        }
        match self.epoch {
            Some(epoch) if !self.core.site.is_plain() && keys.has_shared() => {
                self.has_entered.store(true, Ordering::Relaxed);
                Box::pin(self.core.check_writable(epoch)).await
            }
            _ => Ok(()),
        }
    }

    /// The transaction's epoch, if its commit must pass the gate. In a plain cluster the schema lease has bounded most
    /// commits enough.
    pub(super) fn epoch_for_commit(&self, writes: bool, max: Timestamp) -> Option<u64> {
        self.epoch.filter(|_| match writes {
            true => max > self.core.site.plain_until(),
            false => self.has_entered.load(Ordering::Relaxed),
        })
    }

    /// Commits within the site's lease, and answers once the commit would outlive a failover or need not.
    pub(super) async fn commit_gated(
        &self,
        epoch: u64,
        reads: ReadSet,
    ) -> Result<Option<Timestamp>, KvError> {
        let (is_large, writes_shared, bounds, wait_limits) = {
            let state = self.live.state.lock();
            let is_large = state.load.is_begun() || state.buffer.bytes() > CHUNK_BYTES.get();
            let is_sent = state.load.is_begun() || state.sent.is_some();
            let writes_shared = is_sent || state.buffer.iter().any(|(key, _)| is_shared(key));
            (is_large, writes_shared, state.bounds, self.commit_wait_limits(&state))
        };
        let admitted = async {
            if !writes_shared {
                if self.has_entered.load(Ordering::Relaxed) {
                    self.core.check_writable(epoch).await?;
                }
                return Ok(None);
            }
            if is_large {
                // The lease must not run out while the writes replicate.
                self.send_ahead().await?;
            }
            self.core.admit(epoch, bounds.min, bounds.max).await.map(Some)
        };
        let flight = match wait_limits.unless_stopped(admitted).await {
            Ok(Ok(flight)) => flight,
            Ok(Err(error)) | Err(error) => {
                self.abandon();
                return Err(error);
            }
        };
        let Some(flight) = flight else { return self.send_commit(reads).await };
        let (view, limit) = (flight.view, flight.limit);
        self.limit_commit_timestamp(limit);
        let result = self.send_commit(reads).await;
        let at = if result == Err(KvError::Ambiguous) {
            drop(flight);
            // The caller may find the commit by a read, and report success.
            limit
        } else {
            flight.end();
            let Ok(Some(at)) = result else { return result };
            at
        };
        match wait_limits.unless_stopped(self.core.await_answer(view, at)).await {
            Ok(true) => result,
            Ok(false) | Err(_) => Err(KvError::Ambiguous),
        }
    }
}
