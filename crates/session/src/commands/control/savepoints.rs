//! Savepoints, of clients and of the exception blocks of routines.

use meridian_datum::SqlError;
use meridian_kv_api::Reads;
use meridian_plan::session::Isolation;

use super::only_in_block;
use crate::client::Client;
use crate::run::portals::Portals;
use crate::temporary::Temporaries;
use crate::txn::Txn;
use crate::txn::checkpoint::Undo;

impl Txn {
    /// Gives the savepoints from before the store's transaction a mark at its start, so that a rollback to them undoes
    /// only writes, and keeps the snapshot and the reads. READ COMMITTED needs neither. Its savepoints get no mark, and a
    /// rollback to them ends the store's transaction, which frees the locks as in PostgreSQL.
    pub(crate) fn mark_earlier_savepoints(&mut self, weakest: Isolation) {
        // By the level, and not by the attempt's way of reading, which a retry changes.
        let is_weak = self.modes.pinned.is_none() && self.modes.reads(weakest) == Reads::Statement;
        let attempt = &mut self.attempt;
        let keeps_reads = attempt.kv_read_only || !is_weak;
        for (_, mark) in &mut attempt.savepoints {
            mark.kv = attempt.kv.as_ref().filter(|_| keeps_reads).map(|kv| kv.savepoint());
        }
    }
}

impl Client {
    pub(super) fn savepoint(
        &mut self,
        txn: &mut Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
        name: &str,
    ) -> Result<&'static str, SqlError> {
        if !txn.is_explicit() {
            return Err(only_in_block("SAVEPOINT"));
        }
        self.mark(txn, temporary, portals, name);
        Ok("SAVEPOINT")
    }

    /// Creates a savepoint.
    pub(crate) fn mark(
        &mut self,
        txn: &mut Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
        name: &str,
    ) {
        let (mut mark, t) = (self.checkpoint(txn, temporary, portals), &mut *txn);
        mark.kv = t.attempt.kv.as_ref().map(|kv| kv.savepoint());
        mark.advisory_locks = Some(self.locks.savepoint());
        t.attempt.savepoints.push((name.to_owned(), mark));
    }

    pub(super) fn release(&mut self, txn: &mut Txn, name: &str) -> Result<&'static str, SqlError> {
        if !txn.is_explicit() {
            return Err(only_in_block("RELEASE SAVEPOINT"));
        }
        self.release_mark(txn, name)?;
        Ok("RELEASE")
    }

    /// Releases the latest savepoint of this name, and all later ones.
    pub(crate) fn release_mark(&mut self, txn: &mut Txn, name: &str) -> Result<(), SqlError> {
        let at = txn.find_savepoint(name)?;
        if let (Some(kv), Some(mark)) = (&txn.attempt.kv, txn.attempt.savepoints[at].1.kv) {
            kv.release(mark);
        }
        txn.modes.read_only = txn.attempt.savepoints[at].1.modes.read_only;
        txn.attempt.savepoints.truncate(at);
        self.note_modes(txn);
        Ok(())
    }

    pub(super) async fn roll_back_to(
        &mut self,
        txn: &mut Txn,
        temporary: &mut Option<Temporaries>,
        portals: &mut Portals,
        name: &str,
    ) -> Result<&'static str, SqlError> {
        if !txn.is_explicit() {
            return Err(only_in_block("ROLLBACK TO SAVEPOINT"));
        }
        self.roll_back_to_mark(txn, temporary, portals, name).await?;
        Ok("ROLLBACK")
    }

    /// Rolls back to the latest savepoint of this name, which stays defined.
    pub(crate) async fn roll_back_to_mark(
        &mut self,
        txn: &mut Txn,
        temporary: &mut Option<Temporaries>,
        portals: &mut Portals,
        name: &str,
    ) -> Result<(), SqlError> {
        let at = txn.find_savepoint(name)?;
        txn.attempt.savepoints.truncate(at + 1);
        let outcome = match (&txn.attempt.kv, txn.attempt.savepoints[at].1.kv) {
            (Some(kv), Some(to)) => kv.rollback_to(to).await,
            // See `Txn::mark_earlier_savepoints`.
            (Some(_), None) => {
                txn.roll_back_kv().await;
                txn.guards.release_tables();
                self.view.write_locks.release();
                Ok(())
            }
            (None, _) => Ok(()),
        };
        outcome.map_err(meridian_exec::sql_error)?;
        // Without the store's savepoint no row is left, so the transaction keeps its catalog.
        let (name, mut mark) = txn.attempt.savepoints.remove(at);
        txn.return_to_origin(mark.origin.take().filter(|_| mark.kv.is_some()));
        self.restore(txn, temporary, portals, &mark, Undo::Savepoint);
        let advisory_locks = mark.advisory_locks;
        txn.attempt.savepoints.push((name, mark));
        Box::pin(txn.trim_scaffolds()).await;
        if let Some(savepoint) = advisory_locks {
            self.locks.roll_back_to(savepoint).await;
        }
        Ok(())
    }
}
