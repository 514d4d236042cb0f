//! The outcome of a schema change reaches far nodes by a message, which the change does not wait for
//! (docs/decisions/0137). Between the activation and that message a node is *in doubt*, and plans nothing.

use std::sync::Arc;

use async_trait::boxed;
use meridian_types::Timestamp;

use super::CatalogCache;
use crate::store::{CatalogError, CatalogStore};

impl CatalogCache {
    /// Takes a committed version from its [records](crate::Prefetched::records), or from the store if they don't suffice.
    /// Returns once it is in force here.
    #[boxed]
    pub async fn adopt(&self, version: u64, records: &[u8]) -> Result<(), CatalogError> {
        let (site, now) = (self.site(), self.kv.now()?);
        let known = self.state.read().trusted();
        if let Some((stored, next)) = CatalogStore::successor(&known, records, now.latest()) {
            self.unless_changed(&site, |state| state.adopt(Arc::new(next), stored, now));
            self.outcome_told.notify_waiters();
        }
        let lacks_it = self.state.read().trusted().version() < version;
        if lacks_it {
            self.publish(version).await?;
        }
        if self.latest().version() < version {
            let at = self.state.read().newest().valid_from;
            self.wait_past(at).await?;
            // This makes the pending version the current one.
            self.latest();
        }
        Ok(())
    }

    /// Lifts a told fence whose change has certainly failed.
    pub fn withdraw_fence(&self, at: Timestamp) {
        self.state.write().withdraw_fence(at);
        self.outcome_told.notify_waiters();
    }

    /// Refreshes a cache without a usable version, unless a change tells its outcome first.
    #[boxed]
    pub(super) async fn refresh_or_hear(&self) -> Result<(), CatalogError> {
        tokio::select! {
            biased;
            () = self.outcome_told.notified() => Ok(()),
            refreshed = self.refresh_unless(|now, state| state.usable(now).is_some()) => refreshed,
        }
    }

    /// `true` if a change may have been acknowledged that [`CatalogCache::latest`] lacks, although the lease is valid.
    pub fn is_in_doubt(&self) -> bool {
        if !self.kv.geography().spans_regions() {
            return false;
        }
        let state = self.state.read();
        let activation =
            if state.has_pending() { Some(state.newest().valid_from) } else { state.newest_fence() };
        let is_due =
            |at| self.kv.now().is_ok_and(|now| (at..=state.newest().lease_end()).contains(&now.latest()));
        activation.is_some_and(is_due)
    }

    /// Waits until the node is not [in doubt](CatalogCache::is_in_doubt) any more, at most to the end of its lease.
    #[boxed]
    pub async fn settle(&self) {
        let left = self.lease_left();
        // A caller that needs the lease meets the error itself.
        let _failed = tokio::time::timeout(left.into(), self.acquire()).await;
    }
}
