//! A transaction's hold on its scaffolds (docs/decisions/0117), across statements, savepoints and attempts.

use meridian_catalog::Draft;
use meridian_datum::SqlError;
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
