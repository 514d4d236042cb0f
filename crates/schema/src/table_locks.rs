//! Locks of whole tables and of sequences (docs/decisions/0118).
//!
//! A lock waits for the open writers, and keeps new ones out until its transaction ends. The lock of the rows alone would
//! stop a writer only after its snapshot, its defaults and its triggers. It would also deadlock with a writer that goes
//! on to another row, and the retry would move that writer behind the lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::boxed;
use meridian_catalog::{CatalogChange, CatalogSnapshot, Claims, Draft, Impact, Object, ObjectId, TableId};
use meridian_datum::Result;
use meridian_exec::{Closure, Heeded};
use meridian_kv_api::{KvTxn, LockWait};
use meridian_types::{Gate, TxnId};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::closing::Manner;
use crate::{DdlServices, catalog_error, scaffold};

/// Nodes open a table whose closure is not renewed within a few of these.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// The objects that a transaction has locked, through all of its attempts.
#[derive(Default)]
pub struct TableLocks {
    tables: Mutex<BTreeSet<TableId>>,
    sequences: Mutex<BTreeSet<ObjectId>>,
    closures: Mutex<Vec<Renewed>>,
}

impl TableLocks {
    /// `true` if the table is locked, and so has no other writer.
    pub fn has(&self, table: ObjectId) -> bool {
        self.tables.lock().contains(&TableId(table.0))
    }

    /// Lets the writers in.
    pub fn release(&self) {
        self.tables.lock().clear();
        self.sequences.lock().clear();
        self.closures.lock().clear();
    }
}

/// A closure that lasts until it is dropped.
struct Renewed {
    _closure: Arc<dyn Closure>,
    _renewal: JoinSet<()>,
}

impl Renewed {
    fn new(closure: Box<dyn Closure>) -> Self {
        let (closure, mut renewal) = (Arc::<dyn Closure>::from(closure), JoinSet::new());
        // An aborted task is dropped only later, so it must not keep the closure.
        let weak = Arc::downgrade(&closure);
        renewal.spawn(async move {
            loop {
                tokio::time::sleep(RENEW_EVERY).await;
                let Some(closure) = weak.upgrade() else { return };
                closure.close(&Heeded::default()).await;
            }
        });
        Renewed { _closure: closure, _renewal: renewal }
    }
}

/// Tables that have no open writer, and get none while this lives.
#[must_use]
pub struct Drained {
    locks: Arc<TableLocks>,
    tables: Vec<TableId>,
    closure: Option<Renewed>,
}

impl Drained {
    /// Records that the rows are locked now. The tables stay closed until the locks are released.
    pub fn locked(self) {
        self.locks.tables.lock().extend(self.tables);
        self.locks.closures.lock().extend(self.closure);
    }
}

impl DdlServices {
    /// Waits for the open writers of tables that `txn` is about to lock, and closes the tables to new ones.
    ///
    /// # Errors
    /// 55P03 after `lock_timeout`, or if it may not wait; a cancellation.
    #[boxed]
    pub async fn drain(&self, mut tables: Vec<TableId>, txn: &dyn KvTxn, wait: LockWait) -> Result<Drained> {
        let catalog = self.catalog.latest();
        // A snapshot takes no locks, and the change of a small table gives up if it meets a writer.
        let is_wanted =
            self.scaffolding.table_locks.is_some() && txn.id().is_some() && catalog.has(Gate::Migrations5);
        let locks = self.scaffolding.table_locks.clone().unwrap_or_default();
        tables.retain(|id| is_wanted && catalog.table(*id).is_some() && !locks.has((*id).into()));
        let objects: Vec<ObjectId> = tables.iter().map(|id| (*id).into()).collect();
        let closure = self.shut_out_writers(&objects, txn.id(), wait).await?;
        Ok(Drained { locks, tables, closure })
    }

    /// Waits for the transactions that have drawn from these sequences, and stops all draws until the block ends. A
    /// statement that commits at once needs no lock, because its change takes effect at one timestamp.
    pub(crate) async fn lock_sequences(&self, mut sequences: Vec<ObjectId>) -> Result<()> {
        let catalog = self.catalog.latest();
        let locks = self.scaffolding.table_locks.as_ref().filter(|_| self.may_lock_sequences());
        let Some(locks) = locks else { return Ok(()) };
        sequences.retain(|id| catalog.sequence(*id).is_some() && !locks.sequences.lock().contains(id));
        let closure = self.shut_out_writers(&sequences, None, LockWait::Wait).await?;
        locks.sequences.lock().extend(sequences);
        locks.closures.lock().extend(closure);
        Ok(())
    }

    /// `false` if [`Self::lock_sequences`] does nothing.
    pub(crate) fn may_lock_sequences(&self) -> bool {
        self.scaffolding.table_locks.is_some()
            && !self.is_last
            && self.catalog.latest().has(Gate::Migrations5)
    }

    async fn shut_out_writers(
        &self,
        objects: &[ObjectId],
        txn: Option<TxnId>,
        wait: LockWait,
    ) -> Result<Option<Renewed>> {
        let impacts = objects.iter().map(|id| (*id, Impact::LOCK)).collect();
        let closing =
            self.closing_of(&impacts, if wait == LockWait::Wait { Manner::Insists } else { Manner::GivesUp });
        self.close_for(&closing, txn).await?;
        Ok(closing.closure.map(Renewed::new))
    }

    /// Like [`Self::drain`], for a change that locks the tables of a tree one by one. The tables above `table` that the
    /// transaction guards are closed too: a writer through them could hold the next table, and wait for this one.
    pub(crate) async fn drain_with_parents(&self, table: TableId, txn: &dyn KvTxn) -> Result<Drained> {
        let (catalog, mut tables, mut next) = (self.catalog.latest(), vec![table], 0);
        while let Some(table) = tables.get(next).and_then(|id| catalog.table(*id)) {
            let parents = catalog.partitioned_parent(table).into_iter().chain(catalog.parents_of(table));
            tables.extend(parents.map(|parent| parent.id).filter(|id| self.scaffolding.guarded.contains(id)));
            next += 1;
        }
        self.drain(tables, txn, LockWait::Wait).await
    }

    /// The tables that get a write barrier whatever the draft does to them: those that its block has locked, and those
    /// that it guards if it replaces a routine. Each gets a new version, so that waiting statements are planned again.
    pub(crate) async fn hold_tables(
        &self,
        txn: &dyn KvTxn,
        draft: &mut Draft,
        committed: &CatalogSnapshot,
    ) -> Result<Vec<TableId>> {
        let Some(locks) = self.scaffolding.table_locks.as_ref() else { return Ok(Vec::new()) };
        if !draft.concerns_plans || !committed.has(Gate::Migrations5) {
            return Ok(Vec::new());
        }
        let (mut held, changes) = (locks.tables.lock().clone(), draft.changes_on(&self.catalog.latest()));
        let replaces_routine = changes.iter().any(|change| match change {
            CatalogChange::ReplaceObject(new @ Object::Routine(_)) => {
                committed.object(new.id()).is_some_and(|old| !old.means_the_same(new))
            }
            CatalogChange::DropObject(id) => matches!(committed.object(*id), Some(Object::Routine(_))),
            _ => false,
        });
        held.extend(self.scaffolding.guarded.iter().filter(|_| replaces_routine));
        let tables = held.iter().filter_map(|id| draft.catalog().table(*id).zip(committed.table(*id)));
        let unchanged = tables.filter(|(own, stored)| own.meaning() == stored.meaning());
        let changes: Vec<_> =
            unchanged.map(|(own, _)| CatalogChange::ReplaceTable(Box::new(own.next()))).collect();
        if !changes.is_empty() {
            let claims = Claims::of(&changes, draft.catalog());
            // Between far regions the commit takes the claims.
            if !self.defers_claims() {
                self.lock_claims(txn, &claims).await?;
            }
            scaffold::wait_for_others(
                scaffold::replaced_tables(&changes),
                &self.catalog.latest(),
                draft.scaffold_job(),
            )?;
            draft.apply(changes, &claims).map_err(catalog_error)?;
        }
        Ok(held.into_iter().collect())
    }
}
