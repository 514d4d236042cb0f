//! The state to which savepoints, exception handlers, statements and retries return.

use std::sync::Arc;

use meridian_catalog::{Draft, Temporary};
use meridian_exec::DeferredMark;
use meridian_kv_api::{KvTxn, Savepoint};
use meridian_services::modes::Modes;
use meridian_services::settings::SettingsMark;

use super::carry::Origin;
use crate::client::Client;
use crate::run::portals::Portals;
use crate::temporary::Temporaries;
use crate::txn::Txn;
use crate::txn::state::Transition;

/// A moment of a transaction. Taking one copies only counters and pointers.
pub(crate) struct Checkpoint {
    /// The store's savepoint; `None` if all of the store's transaction is undone.
    pub(crate) kv: Option<Savepoint>,
    /// The transaction in which a drop releases that savepoint. A statement may wrap it, and a wrapper may number
    /// savepoints differently.
    pub(crate) released_in: Option<Arc<dyn KvTxn>>,
    /// `Some` once the transaction has been carried over a schema change since.
    pub(crate) origin: Option<Origin>,
    /// Set only for a savepoint. A rollback to it releases the advisory locks that the transaction has taken since.
    pub(crate) advisory_locks: Option<u64>,
    pub(crate) modes: Modes,
    settings: SettingsMark,
    /// The number of portals that had been created.
    portals: u64,
    /// See [`Portals::writers`].
    writers: Vec<(u64, u32)>,
    /// The number of earlier savepoints.
    savepoints: usize,
    draft: Option<Box<Draft>>,
    /// The number of guarded tables.
    guards: usize,
    new_tables: usize,
    temporary: Option<Box<Temporary>>,
    /// `None` before the transaction has opened.
    deferred: Option<DeferredMark>,
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let (Some(kv), Some(savepoint)) = (&self.released_in, self.kv) {
            kv.release(savepoint);
        }
    }
}

/// Who returns to a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Undo {
    /// An exception handler inside a query. The executor restores all but the schema itself.
    Handler,
    /// ROLLBACK TO, or a handler of DO or CALL. Cursors and large objects keep their positions.
    Savepoint,
    /// A statement that runs again.
    Statement,
    /// A retry or a rollback, each of which has its own way with portals.
    Transaction,
}

impl Client {
    /// The present state, without a savepoint in the store.
    pub(crate) fn checkpoint(
        &self,
        txn: &Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
    ) -> Checkpoint {
        let t = txn;
        Checkpoint {
            kv: None,
            released_in: None,
            origin: None,
            advisory_locks: None,
            modes: t.modes.clone(),
            settings: self.settings.lock().mark(),
            portals: portals.created(),
            writers: portals.writers(),
            savepoints: t.attempt.savepoints.len(),
            draft: t.draft().map(Box::new),
            guards: t.guards.mark(),
            new_tables: t.attempt.new_tables.len(),
            temporary: temporary.as_ref().map(|temporary| Box::new(temporary.objects.lock().clone())),
            deferred: t.open().map(|t| t.attempt.deferred.mark()),
        }
    }

    /// Returns to a checkpoint. The caller undoes the rows and the locks, for which the first four fields are.
    pub(crate) fn restore(
        &mut self,
        txn: &mut Txn,
        temporary: &mut Option<Temporaries>,
        portals: &mut Portals,
        checkpoint: &Checkpoint,
        undo: Undo,
    ) {
        let Checkpoint {
            kv: _,
            released_in: _,
            origin: _,
            advisory_locks: _,
            modes,
            settings,
            portals: created,
            writers,
            savepoints,
            draft,
            guards,
            new_tables,
            temporary: objects,
            deferred,
        } = checkpoint;
        txn.restore_draft(draft.as_deref().cloned());
        txn.guards.restore(*guards);
        txn.attempt.new_tables.truncate(*new_tables);
        if let Some(temporary) = temporary {
            temporary.restore(objects.as_deref().cloned());
        }
        if undo != Undo::Handler {
            txn.pass(Transition::Undo);
            txn.attempt.savepoints.truncate(*savepoints);
            match deferred {
                Some(mark) if undo == Undo::Savepoint => txn.attempt.deferred.roll_back_to(mark),
                Some(mark) => txn.attempt.deferred.restore(mark),
                None => {}
            }
            if undo == Undo::Transaction {
                txn.modes = modes.clone();
            } else {
                txn.modes.read_only = modes.read_only;
                txn.modes.may_begin_writing = modes.may_begin_writing && txn.modes.pinned.is_none();
                portals.retain(|portal| portal.is_held_over() || portal.serial <= *created);
                portals.fail_undone(writers);
                self.note_cursors(txn, portals);
            }
            self.settings.lock().restore(settings);
            self.note_modes(txn);
        }
        // The statement may have failed because its role has changed.
        self.settings.lock().derive_superuser();
    }
}
