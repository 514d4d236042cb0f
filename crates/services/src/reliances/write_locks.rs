//! The tables and sequences that a session's transaction writes. A lock of a whole table or sequence waits for them, as
//! it waits for ROW EXCLUSIVE in PostgreSQL.
//!
//! Each session has its own slot in the registry, so a write takes no mutex of the node unless something is locked.
//!
//! Invariant: a writer reads `has_locks` under its slot's mutex, and a lock sets it before it looks at the slots. So
//! either the lock finds the writer, or the writer finds the lock.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use meridian_catalog::ObjectId;

use super::registry::{Courtesy, Registry, Slot};

/// A session's hold on its slot.
pub struct WriteLocks {
    registry: Arc<Registry>,
    number: u64,
    slot: Arc<Slot>,
}

impl WriteLocks {
    pub(crate) fn new(registry: Arc<Registry>, pid: i32) -> Self {
        let slot = Arc::new(Slot { pid, written: Default::default() });
        WriteLocks { number: registry.add_slot(slot.clone()), registry, slot }
    }

    /// Begins a transaction. Jobs have none, and take no locks.
    pub(crate) fn begin(&self) {
        self.slot.written.lock().is_in_transaction = true;
    }

    /// Locks an object until [`Self::release`], or returns the pid of a session that has locked out its writers.
    pub fn try_lock(&self, object: ObjectId, courtesy: Courtesy) -> Result<(), i32> {
        let mut written = self.slot.written.lock();
        if !written.is_in_transaction || written.objects.contains(&object) {
            return Ok(());
        }
        if self.registry.has_locks.load(SeqCst) {
            drop(written);
            return self.registry.try_list_in_slot(&self.slot, object, courtesy);
        }
        written.add(object, &self.registry);
        Ok(())
    }

    /// Notes tables that the transaction has locked in SHARE mode. Its writes of them conflict with other locks.
    pub fn note_shared(&self, tables: impl IntoIterator<Item = ObjectId>) {
        self.slot.written.lock().shared.extend(tables);
    }

    /// Notes tables that the transaction guards. Other locks must wait for its writes of them.
    pub fn note_guarded(&self, tables: impl IntoIterator<Item = ObjectId>) {
        self.slot.written.lock().guarded.extend(tables);
    }

    /// Lets the locks go on that wait for the transaction.
    pub fn release(&self) {
        let mut written = self.slot.written.lock();
        written.shared.clear();
        written.guarded.clear();
        if !written.objects.is_empty() {
            written.objects.clear();
            if self.registry.has_locks.load(SeqCst) {
                self.registry.changed.notify_waiters();
            }
        }
    }
}

impl Drop for WriteLocks {
    fn drop(&mut self) {
        self.release();
        self.registry.remove_slot(self.number);
    }
}
