//! Savepoints, of clients and of the exception blocks of routines.

use meridian_datum::SqlError;

use super::only_in_block;
use crate::session::Session;
use crate::txn::checkpoint::Undo;

impl Session {
    pub(super) fn savepoint(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = &self.txn;
        if !t.is_explicit() {
            return Err(only_in_block("SAVEPOINT"));
        }
        self.mark(name);
        Ok("SAVEPOINT")
    }

    /// Creates a savepoint.
    pub(crate) fn mark(&mut self, name: &str) {
        let (mut mark, t) = (self.checkpoint(), &mut self.txn);
        mark.kv = t.attempt.kv.as_ref().filter(|_| !t.attempt.kv_is_spent).map(|kv| kv.savepoint());
        t.attempt.savepoints.push((name.to_owned(), mark));
    }

    pub(super) fn release(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = &mut self.txn;
        if !t.is_explicit() {
            return Err(only_in_block("RELEASE SAVEPOINT"));
        }
        self.release_mark(name)?;
        Ok("RELEASE")
    }

    /// Releases the latest savepoint of this name, and all later ones.
    pub(crate) fn release_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = &mut self.txn;
        let at = t.find_savepoint(name)?;
        if let (Some(kv), Some(mark)) = (&t.attempt.kv, t.attempt.savepoints[at].1.kv) {
            kv.release(mark);
        }
        t.modes.read_only = t.attempt.savepoints[at].1.modes.read_only;
        t.attempt.savepoints.truncate(at);
        self.note_modes();
        Ok(())
    }

    pub(super) async fn roll_back_to(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = &mut self.txn;
        if !t.is_explicit() {
            return Err(only_in_block("ROLLBACK TO SAVEPOINT"));
        }
        self.roll_back_to_mark(name).await?;
        Ok("ROLLBACK")
    }

    /// Rolls back to the latest savepoint of this name, which stays defined.
    pub(crate) async fn roll_back_to_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = &mut self.txn;
        let at = t.find_savepoint(name)?;
        t.attempt.savepoints.truncate(at + 1);
        let outcome = match (&t.attempt.kv, t.attempt.savepoints[at].1.kv) {
            (Some(kv), Some(to)) => kv.rollback_to(to).await,
            // A snapshot stays. Only rows of temporary tables have been written beside it.
            (Some(_), None) if t.attempt.kv_read_only => {
                self.temporary.iter().for_each(|temporary| temporary.undo_writes());
                Ok(())
            }
            // The store's transaction began after the savepoint, so all of it is undone.
            (Some(_), None) => {
                t.roll_back_kv().await;
                Ok(())
            }
            (None, _) => Ok(()),
        };
        outcome.map_err(meridian_exec::sql_error)?;
        // Without the store's savepoint no row is left, so the transaction keeps its catalog.
        let (name, mut mark) = t.attempt.savepoints.remove(at);
        t.return_to_origin(mark.origin.take().filter(|_| mark.kv.is_some()));
        self.restore(&mark, Undo::Savepoint);
        self.txn.attempt.savepoints.push((name, mark));
        Box::pin(self.txn.trim_scaffolds()).await;
        Ok(())
    }
}
