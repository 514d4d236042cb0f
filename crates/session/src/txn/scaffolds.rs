//! A transaction's hold on its scaffolds (docs/decisions/0117), across statements, savepoints and attempts.

use std::time::Duration;

use meridian_catalog::{CatalogCache, Draft};
use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_exec::table::unfinished_change;
use meridian_kv_api::KvError;
use meridian_schema::BlockChange;
use meridian_services::planted;
use meridian_services::planted::Bug;

use super::Txn;

impl Txn {
    /// Hides the transaction's own scaffolds from it. Their activations are no change of the tables that it has used,
    /// and no other session can change those tables. Call it before the lease advances or permits a commit.
    pub(crate) fn hide_scaffolds(&mut self) {
        let (Some(scaffolds), Some(lease)) = (&self.scaffolds, &mut self.attempt.lease) else { return };
        let Some(job) = scaffolds.job() else { return };
        lease.forget_used(&scaffolds.tables());
        let begin = || BlockChange::new(Draft::new(lease.base().clone()).into());
        let mut draft = self.attempt.changed_catalog.get_or_insert_with(begin).lock();
        // A draft that has lost its job keeps the id, and so can never commit.
        if draft.scaffold_job().is_none() {
            draft.own_scaffolds(job);
        }
    }

    /// Fails if the transaction relies on scaffolds that are being undone.
    pub(crate) fn check_scaffolds(&self) -> Result<(), SqlError> {
        let (Some(scaffolds), Some(draft)) = (&self.scaffolds, &self.attempt.changed_catalog) else {
            return Ok(());
        };
        let job = draft.lock().scaffold_job();
        job.map_or(Ok(()), |job| scaffolds.check(job))
    }

    /// Undoes the scaffolds of the statements that a rollback to a savepoint has undone.
    pub(crate) async fn trim_scaffolds(&self) {
        let (Some(scaffolds), Some(draft)) = (&self.scaffolds, &self.attempt.changed_catalog) else { return };
        let kept = draft.lock().table_changes;
        if let Err(error) = scaffolds.undo_from(kept).await {
            tracing::debug!(%error, "scaffolds stay until the transaction's next schema change or its end");
        }
    }

    /// Gives way to an older block whose scaffold has caused the `conflict`, and waits for its end. Scaffolds outlast an
    /// attempt, so two blocks could otherwise wait for each other's without end (wait-die).
    pub(crate) async fn yield_scaffolds(
        &mut self,
        conflict: &SqlError,
        catalog: &CatalogCache,
        patience: Option<Duration>,
    ) -> Result<(), SqlError> {
        let Some(own) = self.scaffolds.as_ref().and_then(|scaffolds| scaffolds.job()) else { return Ok(()) };
        let older = catalog.latest().scaffolded().find_map(|table| {
            table
                .scaffold_job()
                .filter(|job| *job < own && unfinished_change(table).message == conflict.message)
        });
        let Some(older) = older else { return Ok(()) };
        self.undo_scaffolds().await;
        self.guards.table_locks = None;
        let begun = tokio::time::Instant::now();
        while catalog.latest().scaffolded_by(older).next().is_some() {
            if patience.is_some_and(|patience| begun.elapsed() >= patience) {
                return Err(sql_error(KvError::LockTimeout));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Undoes all scaffolds. Their tables are as before when this returns, unless the store is unavailable.
    pub(crate) async fn undo_scaffolds(&mut self) {
        if planted::has(Bug::ScaffoldsAreKept) {
            std::mem::forget(self.scaffolds.take());
        }
        if let Some(scaffolds) = self.scaffolds.take() {
            scaffolds.undo().await;
        }
    }
}
