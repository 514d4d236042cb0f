//! Temporary tables of a session: what they are, and what is in them.

mod rows;

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, DatabaseId, Temporary};
use meridian_kv_api::{KvTxn, Savepoint};
use parking_lot::Mutex;

use crate::session::Session;
use crate::txn::Attempt;
use rows::{Beside, TemporaryRows};

/// The temporary objects of a session.
pub(crate) struct Temporaries {
    /// What they are at this moment; schema changes write it.
    pub(crate) objects: Arc<Mutex<Temporary>>,
    rows: Arc<TemporaryRows>,
    /// Counts changes of the objects.
    changes: u64,
    /// The catalog that they were laid over last, after how many changes, and what came of it: plans are good for as long as
    /// this is the same.
    over: Mutex<Option<(Arc<CatalogSnapshot>, u64, Arc<CatalogSnapshot>)>>,
}

impl Temporaries {
    fn new(database: DatabaseId, owner: &str, session: u64) -> Self {
        let objects = Arc::new(Mutex::new(Temporary::new(database, owner, session)));
        let rows = Arc::new(TemporaryRows::new());
        Temporaries { objects, rows, changes: 0, over: Mutex::default() }
    }

    /// The size of their rows.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// A catalog with them.
    fn over(&self, catalog: &Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let mut known = self.over.lock();
        match &*known {
            Some((base, changes, with)) if Arc::ptr_eq(base, catalog) && *changes == self.changes => {
                with.clone()
            }
            _ => {
                let mut objects = self.objects.lock();
                let with = objects.over(catalog);
                objects.note_fields(&with);
                *known = Some((catalog.clone(), self.changes, with.clone()));
                with
            }
        }
    }

    /// A transaction of the store that reads and writes their rows, too.
    pub(crate) fn beside(&self, kv: Arc<dyn KvTxn>) -> Arc<dyn KvTxn> {
        Arc::new(Beside::new(kv, self.rows.clone()))
    }

    /// Lets an attempt that has begun already read and write their rows.
    fn join(&self, attempt: &mut Attempt) {
        // Savepoints from before have the store's numbers.
        let mut earlier = Vec::new();
        for mark in attempt.savepoints.iter_mut().filter_map(|(_, mark)| mark.kv.as_mut()) {
            earlier.push(std::mem::replace(mark, Savepoint(earlier.len())));
        }
        let beside = |kv| -> Arc<dyn KvTxn> { Arc::new(Beside::new(kv, self.rows.clone()).since(&earlier)) };
        attempt.kv = attempt.kv.take().map(beside);
    }

    /// They are others now.
    pub(crate) fn note_change(&mut self) {
        self.changes += 1;
    }

    /// Goes back to what they were.
    pub(crate) fn restore(&mut self, objects: Option<Temporary>) {
        let mut now = self.objects.lock();
        match objects {
            Some(objects) => now.restore(objects),
            None => now.clear(),
        }
        drop(now);
        self.note_change();
    }

    /// A transaction has committed.
    pub(crate) fn end_transaction(&mut self) {
        let emptied = self.objects.lock().end_transaction();
        if !emptied.is_empty() {
            emptied.into_iter().for_each(|storage| self.rows.erase(storage));
            self.note_change();
        }
    }
}

impl Session {
    /// The session is about to have temporary tables, if it has none: the open transaction is to know of their rows.
    pub(crate) fn begin_temporary(&mut self) {
        if self.temporary.is_some() {
            return;
        }
        let database = self
            .client
            .shared
            .catalog
            .latest()
            .database(&self.client.database)
            .map_or(DatabaseId(0), |d| d.id);
        let temporary = Temporaries::new(database, &self.client.identity.user, self.id());
        if let Some(t) = self.txn.open_mut() {
            temporary.join(&mut t.attempt);
        }
        self.temporary = Some(temporary);
    }

    /// The session has none any more.
    pub(crate) fn discard_temporary(&mut self) {
        self.temporary = None;
        self.client.sequences.discard_temporary();
    }

    /// A catalog with the session's temporary objects.
    pub(crate) fn with_temporary(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        match &self.temporary {
            Some(temporary) => temporary.over(&catalog),
            None => catalog,
        }
    }
}
