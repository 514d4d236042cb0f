//! The order among schema changes (docs/decisions/0072).
//!
//! ```text
//!   lock the claims -> ... -> close the tables -> lock the version -> check against it -> announce -> commit
//! ```
//! A change may hold its claims for as long as its client likes. It holds the version only while it commits, and asks
//! for no claim then.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogError, CatalogSnapshot, CatalogStore, CatalogVersion, Claims, TableId};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::{KvError, KvTxn, LockWait, ReadBound, ReadOnlyOptions};
use tokio::time::Instant;

use crate::{DdlServices, catalog_error};

/// The longest pause between two tries for the version's lock.
const PAUSE_MAX: Duration = Duration::from_millis(16);
/// A holder of the version's lock that takes longer may be waiting for this transaction.
const COMMIT_MAX: Duration = Duration::from_secs(15);
/// `lock_timeout` is meant for open transactions, so it does not count the time of another change's usual commit.
const COMMIT_USUAL: Duration = Duration::from_secs(1);
/// A request for locks that takes longer has waited for another transaction.
const UNCONTENDED: Duration = Duration::from_millis(100);

impl DdlServices {
    /// Locks the objects and names of a change until `txn` ends. A block's job relies on the locks of its block.
    pub(crate) async fn lock_claims(&self, txn: &dyn KvTxn, claims: &Claims) -> Result<()> {
        if self.scaffolding.job.is_some() {
            return Ok(());
        }
        let begun = Instant::now();
        if let (Some(claimants), Some(id)) = (&self.claimants, txn.id()) {
            // A job outlives its client.
            let _ = claimants.send(id);
        }
        txn.leave_locks(false);
        let locking = async {
            match self.defers_claims() {
                true => self.cancel.guard(claims.lock_at_once(txn, LockWait::Wait)).await,
                false => self.cancel.guard(claims.lock(txn)).await,
            }
        };
        let may_pass = !self.scaffolding.passage.pending.is_empty();
        let locked = tokio::select! {
            biased;
            locked = locking => locked?,
            conflict = Box::pin(self.watch_pending_tables()), if may_pass => return conflict,
        };
        locked.map_err(catalog_error)?;
        self.check_client_since(begun)
    }

    /// Waits for the claims that the block's statements have only sent, and checks them. Work on the rows of a committed
    /// table needs them.
    pub(crate) async fn confirm_claims(
        &self,
        txn: &dyn KvTxn,
        table: TableId,
        committed: &CatalogSnapshot,
    ) -> Result<()> {
        let Some(draft) = self.block.as_ref().filter(|_| self.kv.geography().spans_regions()) else {
            return Ok(());
        };
        let (claims, locks, job) = {
            let draft = draft.lock();
            (draft.claims().clone(), draft.locks(), draft.scaffold_job())
        };
        self.lock_claims(txn, &locks).await?;
        crate::scaffold::wait_for_others([table], &*self.check_claims(&claims, committed).await?, job)
    }

    /// Ends a statement that has had to wait since `begun`, if its client has left.
    pub fn check_client_since(&self, begun: Instant) -> Result<()> {
        if begun.elapsed() > UNCONTENDED { self.cancel.check_client() } else { Ok(()) }
    }

    /// Locks the version record. It polls, because a queued request would wound a younger change with which it has no
    /// conflict. It queues only once the catalog has stood still for long, so that wound-wait ends a deadlock.
    pub(crate) async fn lock_version(&self, txn: &dyn KvTxn) -> Result<CatalogVersion> {
        txn.leave_locks(false);
        let (mut seen, mut since, mut pause) =
            (self.catalog.version(), Instant::now(), Duration::from_millis(1));
        loop {
            let wait = if since.elapsed() < COMMIT_MAX { LockWait::NoWait } else { LockWait::Wait };
            match self.cancel.guard(CatalogStore::lock_version(txn, wait)).await? {
                Err(CatalogError::Kv(KvError::LockNotAvailable)) => {}
                locked => return locked.map_err(catalog_error),
            }
            if seen != self.catalog.version() {
                (seen, since) = (self.catalog.version(), Instant::now());
            }
            if let Some(waited) = since.elapsed().checked_sub(COMMIT_USUAL) {
                self.check_wait(waited)?;
            }
            self.cancel.guard(tokio::time::sleep(pause)).await?;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Ends a wait that has exceeded `lock_timeout`, or whose client has left.
    pub(crate) fn check_wait(&self, waited: Duration) -> Result<()> {
        if self.lock_timeout.is_some_and(|timeout| waited >= timeout) {
            return Err(sql_error(KvError::LockTimeout));
        }
        self.cancel.check_client()
    }

    /// The stored catalog, at `version` or later.
    pub(crate) async fn stored_catalog(&self, version: u64) -> Result<Arc<CatalogSnapshot>> {
        // A locking read may see a commit that is only proposed. If it never shows, it was lost with its leader.
        for _ in 0..crate::ATTEMPTS_MAX {
            let newest = self.cancel.guard(self.catalog.newest(version)).await?.map_err(catalog_error)?;
            if newest.version() >= version {
                return Ok(newest);
            }
            self.cancel.guard(tokio::time::sleep(PAUSE_MAX)).await?;
        }
        Err(outdated_plan())
    }

    /// Checks locked claims against the changes that have committed since `base`, and returns the stored catalog.
    pub(crate) async fn check_claims(
        &self,
        claims: &Claims,
        base: &CatalogSnapshot,
    ) -> Result<Arc<CatalogSnapshot>> {
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let stored = self.cancel.guard(CatalogStore::version(&*txn)).await?.map_err(catalog_error)?;
        let newest = self.stored_catalog(stored.version).await?;
        self.unless_refused(claims.check(base, &newest)).await.map(|()| newest)
    }

    /// Converts the error of a change. After a conflict with another change it first refreshes the catalog, so that the
    /// retry is planned on the new version.
    pub(crate) async fn unless_refused<T>(&self, result: Result<T, CatalogError>) -> Result<T> {
        if matches!(result, Err(CatalogError::Outdated { .. } | CatalogError::Overtaken { .. })) {
            self.cancel.guard(self.await_newest_catalog()).await??;
        }
        result.map_err(catalog_error)
    }
}
