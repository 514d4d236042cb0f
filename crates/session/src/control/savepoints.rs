//! Savepoints, of clients and of the exception blocks of routines.

use meridian_datum::SqlError;

use super::only_in_block;
use crate::session::Session;
use crate::txn::Mark;

impl Session {
    pub(super) fn savepoint(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_ref().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("SAVEPOINT"));
        }
        self.mark(name);
        Ok("SAVEPOINT")
    }

    /// Creates a savepoint.
    pub(crate) fn mark(&mut self, name: &str) {
        let settings = self.settings.lock().mark();
        let portals = self.portals.created();
        let temporary = self.temporary_mark();
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let kv = t.kv.as_ref().filter(|_| !t.kv_is_spent).map(|kv| kv.savepoint());
        let draft = t.draft();
        let (guards, deferred) = (t.guards.mark(), t.deferred.mark());
        t.savepoints.push(Mark {
            name: name.to_owned(),
            kv,
            origin: None,
            settings,
            portals,
            draft,
            guards,
            temporary,
            deferred,
            read_only: t.modes.read_only,
        });
    }

    pub(super) fn release(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("RELEASE SAVEPOINT"));
        }
        self.release_mark(name)?;
        Ok("RELEASE")
    }

    /// Releases the latest savepoint of this name, and all later ones.
    pub(crate) fn release_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let at = t.find_savepoint(name)?;
        if let (Some(kv), Some(mark)) = (&t.kv, t.savepoints[at].kv) {
            kv.release(mark);
        }
        t.modes.read_only = t.savepoints[at].read_only;
        t.savepoints.truncate(at);
        self.note_modes();
        Ok(())
    }

    pub(super) async fn roll_back_to(&mut self, name: &str) -> Result<&'static str, SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        if !t.is_explicit {
            return Err(only_in_block("ROLLBACK TO SAVEPOINT"));
        }
        self.roll_back_to_mark(name).await?;
        Ok("ROLLBACK")
    }

    /// Rolls back to the latest savepoint of this name, which stays defined.
    pub(crate) async fn roll_back_to_mark(&mut self, name: &str) -> Result<(), SqlError> {
        let t = self.transaction.as_mut().expect("every statement runs in a transaction of the session");
        let at = t.find_savepoint(name)?;
        t.savepoints.truncate(at + 1);
        let mark = &t.savepoints[at];
        let (settings, portals) = (mark.settings.clone(), mark.portals);
        let outcome = match (&t.kv, mark.kv) {
            (Some(kv), Some(to)) => kv.rollback_to(to).await,
            // A snapshot stays. Only rows of temporary tables have been written beside it.
            (Some(_), None) if t.kv_read_only => {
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
        let has_rows = t.savepoints[at].kv.is_some();
        let origin = t.savepoints[at].origin.take().filter(|_| has_rows);
        t.return_to_origin(origin);
        let mark = &t.savepoints[at];
        t.restore_draft(mark.draft.clone());
        t.guards.restore(mark.guards);
        t.deferred.roll_back_to(&mark.deferred);
        if let Some(temporary) = &mut self.temporary {
            temporary.restore(mark.temporary.clone());
        }
        t.is_failed = false;
        t.modes.read_only = mark.read_only;
        Box::pin(t.trim_scaffolds()).await;
        self.note_modes();
        self.portals.retain(|portal| portal.is_held_over() || portal.serial <= portals);
        self.settings.lock().restore(&settings);
        Ok(())
    }
}
