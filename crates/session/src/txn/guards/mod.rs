//! The table locks of a transaction that changes the schema (docs/decisions/0104).
//!
//! ```text
//!   schema change -> guards its tables, which stops no writer
//!   next plain read of any table -> shared locks on all guarded tables -> the snapshot moves to the present -> the read
//! ```
//! Invariant: while a guarded table is not locked, the transaction reads only rows that it has locked. So no write that
//! PostgreSQL would have kept waiting can commit between one of the block's reads and its commit.
//!
//! [`Guarded`] wraps the store's transaction, so it sees every read: of views, functions, triggers and policies too.

mod store;

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{CatalogError, CatalogSnapshot, Claims, TableDesc, TableId, TableRef};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::lock_span;
use meridian_keys as keys;
use meridian_kv_api::{
    Kv, KvError, KvTxn, LockWait, Locking, Newer, ReadBound, ReadLock, ReadOnlyOptions, RetryReason,
    ScanRequest,
};
use meridian_schema::{DdlServices, Drained, TableLocks};
use meridian_services::notices::Notices;
use meridian_services::planted::{Bug, has};
use meridian_tuning::tunable;
use meridian_types::Span;
use parking_lot::Mutex;

use super::Txn;
use crate::api::Severity;

tunable! {
    /// An UPDATE or DELETE of a table with fewer rows locks that table instead of the guarded ones.
    const SMALL_ROWS: usize = 1_000, small = 3;
}
/// The client is told about the lock of a table with so many rows, because its writers may wait for long.
const NOTICE_ROWS: usize = 50_000;

/// A transaction's guards, and the locks that its earlier attempts needed.
#[derive(Default)]
pub(crate) struct Guards {
    /// Wraps the store's current transaction, once that has a guard or something to retake.
    current: Option<Arc<Guarded>>,
    earlier: Option<Box<Earlier>>,
    /// The client relies on a table's lock, so a replay must repeat every answer.
    pub(crate) has_table_locks: bool,
    /// The tables of LOCK TABLE.
    named: Vec<TableId>,
    /// The tables whose writers it has waited for, and then locked out.
    pub(crate) table_locks: Option<Arc<TableLocks>>,
    /// Holds the rows' locks of LOCK TABLE for a transaction on a snapshot, which cannot lock.
    pub(crate) lock_holder: Option<Arc<dyn KvTxn>>,
}

impl Drop for Guards {
    fn drop(&mut self) {
        self.release_tables();
    }
}

/// The claims and table locks of failed attempts. A retry takes them before anything else.
#[derive(Clone, Default)]
pub(crate) struct Earlier {
    claims: Claims,
    locks: Vec<(Span, Locking)>,
}

/// A transaction of the store that locks its guarded tables before it reads.
pub(crate) struct Guarded {
    kv: Arc<dyn KvTxn>,
    /// Counts the rows of a table outside the transaction.
    store: Arc<dyn Kv>,
    notices: Arc<Notices>,
    state: Mutex<State>,
    /// Held while locks are taken, so that concurrent operators of a statement wait for them.
    turn: tokio::sync::Mutex<()>,
}

struct State {
    /// The committed catalog. Other sessions write the storages that it names.
    catalog: Arc<CatalogSnapshot>,
    /// In the order of the statements, for savepoints.
    guards: Vec<Guard>,
    /// The storages of small tables that are locked for a write.
    small: Vec<Span>,
    /// All table locks that were asked for, granted or not.
    asked: Vec<(Span, Locking)>,
    to_retake: Option<Earlier>,
    /// Waits for the writers of a table before its lock.
    services: Option<DdlServices>,
    /// `schema_change_locking` is `refuse`.
    refuses_locks: bool,
    /// The error of a lock that was refused for that reason, or whose wait has failed. The store's errors cannot carry it.
    refusal: Option<SqlError>,
}

impl State {
    fn has_unlocked(&self) -> bool {
        self.guards.iter().any(|guard| guard.unlocked.is_some())
    }
}

#[derive(Clone)]
struct Guard {
    table: TableRef,
    /// `None` once the rows are locked and the snapshot has moved, or if the table has none of its own.
    unlocked: Option<Span>,
}

/// The node's and the session's services for a [`Guarded`].
type Outlets<'a> = (&'a Arc<dyn Kv>, &'a Arc<Notices>);

impl Txn {
    /// Guards tables. Those that the transaction has created have no other writers, and are passed over. Returns the
    /// transaction that the statement must use from now on.
    pub(crate) fn guard(
        &mut self,
        tables: impl IntoIterator<Item = TableId>,
        services: &DdlServices,
        notices: &Arc<Notices>,
    ) -> Option<Arc<dyn KvTxn>> {
        let lease = self.attempt.lease.as_mut()?;
        let catalog = lease.committed().clone();
        let tables = tables.into_iter().filter_map(|id| catalog.table(id));
        // A materialized view has no writers.
        let tables: Vec<&TableRef> = tables.filter(|table| table.materialized.is_none()).collect();
        if tables.is_empty() {
            return None;
        }
        // A guard names a storage, so the transaction must not outlive a change of the table.
        lease.note_used(&tables.iter().map(|table| table.id.into()).collect::<Vec<_>>());
        let guarded = self.guards.current.clone().or_else(|| self.wrap_kv((&services.kv, notices)))?;
        self.guards.has_table_locks = true;
        let mut state = guarded.state.lock();
        let mut known: BTreeSet<TableId> = state.guards.iter().map(|guard| guard.table.id).collect();
        for table in tables {
            if known.insert(table.id) {
                let unlocked = table.partitioning.is_none().then(|| row_span(&catalog, table));
                let drawn = table
                    .references()
                    .into_iter()
                    .map(|r| r.to.0)
                    .filter(|id| catalog.sequence(*id).is_some());
                // The start of a family names none of its tables.
                let drawn = drawn.map(|sequence| (sequence, rows_apart(table).start));
                self.attempt.deferred.footprint(|footprint| footprint.guarded_sequences.extend(drawn));
                state.guards.push(Guard { table: table.clone(), unlocked });
            }
        }
        (state.catalog, state.services) = (catalog, Some(self.guards.share_with(services.clone())));
        self.attempt.kv.clone()
    }

    /// Called when the store's transaction has begun.
    pub(crate) fn begin_guards(&mut self, services: Outlets<'_>) {
        self.guards.current = None;
        if self.guards.earlier.is_some() {
            self.wrap_kv(services);
        }
    }

    fn wrap_kv(&mut self, (store, notices): Outlets<'_>) -> Option<Arc<Guarded>> {
        let kv =
            self.attempt.kv.clone().filter(|_| !self.attempt.kv_read_only && !self.available.is_at_base())?;
        let state = State {
            catalog: self.attempt.lease.as_ref()?.committed().clone(),
            guards: Vec::new(),
            small: Vec::new(),
            asked: Vec::new(),
            to_retake: self.guards.earlier.as_deref().cloned(),
            services: None,
            refuses_locks: false,
            refusal: None,
        };
        let (store, notices, state) = (store.clone(), notices.clone(), Mutex::new(state));
        let guarded = Arc::new(Guarded { kv, store, notices, state, turn: Default::default() });
        self.attempt.kv = Some(guarded.clone());
        self.guards.current = Some(guarded.clone());
        Some(guarded)
    }

    /// Ends an attempt, and remembers its claims and table locks for the next.
    pub(super) fn reset_guards(&mut self) {
        self.guards.has_table_locks = false;
        self.guards.named.clear();
        let Some(guarded) = self.guards.current.take() else { return };
        let claims = self.draft().map(|draft| draft.locks());
        let earlier = self.guards.earlier.get_or_insert_default();
        claims.iter().for_each(|claims| earlier.claims.add(claims));
        for lock in std::mem::take(&mut guarded.state.lock().asked) {
            if !earlier.locks.contains(&lock) {
                earlier.locks.push(lock);
            }
        }
    }
}

impl Guards {
    pub(crate) fn current(&self) -> Option<Arc<Guarded>> {
        self.current.clone()
    }

    /// Gives a schema change or LOCK TABLE the transaction's table locks.
    pub(crate) fn share_with(&mut self, mut services: DdlServices) -> DdlServices {
        services.scaffolding.table_locks = Some(self.table_locks.get_or_insert_default().clone());
        services
    }

    /// Lets writers in, because the locks of the rows are gone for good.
    pub(crate) fn release_tables(&self) {
        self.table_locks.iter().for_each(|locks| locks.release());
    }

    /// The guarded tables.
    pub(crate) fn tables(&self) -> Vec<TableId> {
        let Some(guarded) = &self.current else { return Vec::new() };
        guarded.state.lock().guards.iter().map(|guard| guard.table.id).collect()
    }

    /// Tells the guards a statement's `lock_timeout`.
    pub(crate) fn set_lock_timeout(&self, timeout: Option<std::time::Duration>) {
        if let Some(guarded) = &self.current {
            guarded.state.lock().services.iter_mut().for_each(|services| services.lock_timeout = timeout);
        }
    }

    /// `true` if the rows of a guarded table are locked.
    pub(crate) fn stop_writers(&self) -> bool {
        !self.locked_guards().is_empty()
    }

    /// The tables that are locked: for a guard, or by LOCK TABLE in any mode.
    pub(crate) fn locked_tables(&self) -> Vec<TableId> {
        [self.locked_guards(), self.named.clone()].concat()
    }

    /// `true` if the transaction has locked or guarded the table's storage.
    pub(crate) fn hold(&self, table: &TableDesc) -> bool {
        self.named.contains(&table.id)
            || self.current.as_ref().is_some_and(|guarded| {
                let state = guarded.state.lock();
                state.guards.iter().any(|guard| guard.table.id == table.id)
                    || table.storage_spans().any(|span| state.small.contains(&span))
            })
    }

    /// Records a LOCK TABLE.
    pub(crate) fn note_lock_table(&mut self, tables: &[TableRef]) {
        self.has_table_locks = true;
        self.named.extend(tables.iter().map(|table| table.id));
    }

    /// Makes the statement fail instead of locking a guarded table.
    pub(crate) fn refuse_locks(&self, refuses: bool) {
        if let Some(guarded) = &self.current {
            let mut state = guarded.state.lock();
            (state.refuses_locks, state.refusal) = (refuses, None);
        }
    }

    /// The error of a statement that has failed for such a lock.
    pub(crate) fn take_refusal(&self) -> Option<SqlError> {
        self.current.as_ref()?.state.lock().refusal.take()
    }

    fn locked_guards(&self) -> Vec<TableId> {
        let Some(guarded) = &self.current else { return Vec::new() };
        let state = guarded.state.lock();
        if state.asked.is_empty() {
            return Vec::new();
        }
        let asked: BTreeSet<_> = state.asked.iter().map(|(span, _)| span).collect();
        let is_locked = |guard: &&Guard| asked.contains(&row_span(&state.catalog, &guard.table));
        state.guards.iter().filter(is_locked).map(|guard| guard.table.id).collect()
    }

    /// The number of guards, for [`Guards::restore`].
    pub(crate) fn mark(&self) -> usize {
        self.current.as_ref().map_or(0, |guarded| guarded.state.lock().guards.len())
    }

    /// Drops the guards after a savepoint. Their locks stay, like those of rows.
    pub(crate) fn restore(&self, mark: usize) {
        self.current.iter().for_each(|guarded| guarded.state.lock().guards.truncate(mark));
    }

    /// The names of the guarded tables in alphabetical order, for SHOW.
    pub(crate) fn names(&self) -> String {
        let Some(guarded) = &self.current else { return String::new() };
        let mut names: Vec<String> =
            guarded.state.lock().guards.iter().map(|g| g.table.name.clone()).collect();
        names.sort();
        names.join(", ")
    }
}

impl Guarded {
    /// Locks the guarded tables that the transaction has read already, as in "copy, then drop".
    pub(crate) async fn lock_tables_read(&self) -> Result<(), KvError> {
        let _turn = self.turn.lock().await;
        if !self.kv.may_have_read(&keys::user_span()) {
            return Ok(());
        }
        let was_read = |guard: &Guard, rows: &Span| {
            self.kv.may_have_read(rows)
                || guard.table.storage_spans().any(|span| self.kv.may_have_read(&span))
        };
        self.lock_guards(was_read).await
    }

    /// Takes the locks that must precede a read of `span`.
    async fn before_read(&self, span: Option<&Span>, locking: Locking) -> Result<(), KvError> {
        self.retake().await?;
        let Some(span) = span.filter(|span| !keeps_rows(locking) && self.is_unprotected(span)) else {
            return Ok(());
        };
        let _turn = self.turn.lock().await;
        let finds_rows_to_write =
            locking.lock == ReadLock::None && locking.newer != Newer::Fits && locking.wait == LockWait::Wait;
        if !self.is_unprotected(span) || (finds_rows_to_write && self.lock_if_small(span).await?) {
            return Ok(());
        }
        self.lock_guards(|_, _| true).await
    }

    /// `true` if a plain read of `span` must wait for locks. Catalogs lie outside the span of tables.
    fn is_unprotected(&self, span: &Span) -> bool {
        let state = self.state.lock();
        state.has_unlocked()
            && keys::user_span().encloses(span.start.as_bytes())
            && !state.small.iter().any(|storage| storage.contains_span(span))
    }

    /// Locks some of the guarded tables, and moves the snapshot past the commits of their last writers.
    async fn lock_guards(&self, is_due: impl Fn(&Guard, &Span) -> bool) -> Result<(), KvError> {
        let guards = self.state.lock().guards.clone();
        let mut due = Vec::new();
        for guard in guards.iter().filter(|_| !has(Bug::GuardsLockNothing)) {
            due.extend(
                guard.unlocked.clone().filter(|rows| is_due(guard, rows)).map(|rows| (&guard.table, rows)),
            );
        }
        let Some((first, _)) = due.first() else { return Ok(()) };
        if self.state.lock().refuses_locks {
            self.state.lock().refusal = Some(refused(first));
            return Err(KvError::LockNotAvailable);
        }
        // Writers list a partitioned table before they know the partition.
        let is_whole = due.len() == guards.iter().filter(|guard| guard.unlocked.is_some()).count();
        let parents =
            guards.iter().map(|guard| &guard.table).filter(|t| is_whole && t.partitioning.is_some());
        let tables = due.iter().map(|(table, _)| *table).chain(parents).map(|table| table.id).collect();
        let drained = self.drain(tables).await?;
        for (table, rows) in &due {
            if self.lock(rows, Locking::SHARED).await? >= NOTICE_ROWS {
                self.notices.tell(Severity::Notice, writers_wait(table));
            }
        }
        drained.locked();
        if !self.kv.catch_up().await? {
            return Err(KvError::Retry { reason: RetryReason::Changed });
        }
        let locked: BTreeSet<TableId> = due.iter().map(|(table, _)| table.id).collect();
        for guard in &mut self.state.lock().guards {
            if locked.contains(&guard.table.id) {
                guard.unlocked = None;
            }
        }
        Ok(())
    }

    /// Waits for the open writers of guarded tables.
    async fn drain(&self, tables: Vec<TableId>) -> Result<Drained, KvError> {
        let services = self.state.lock().services.clone().expect("a guard has come with the services");
        services.drain(tables, &*self.kv, LockWait::Wait).await.map_err(|error| {
            self.state.lock().refusal = Some(error);
            KvError::LockTimeout
        })
    }

    /// Locks the table of `span` for a write if it is small, as a tool's table of versions is.
    async fn lock_if_small(&self, span: &Span) -> Result<bool, KvError> {
        let catalog = self.state.lock().catalog.clone();
        let storage = keys::family::storage_of(span);
        let table = storage.and_then(|storage| catalog.table_of_storage(storage.get())).cloned();
        // Nested tables share their span.
        let Some(table) = table.filter(|t| t.interleave.is_none() && catalog.children(t.id).next().is_none())
        else {
            return Ok(false);
        };
        let rows = row_span(&catalog, &table);
        if !self.is_small(&rows).await? {
            return Ok(false);
        }
        let guarded = |is_meant: &dyn Fn(&TableRef) -> bool| -> Vec<TableId> {
            self.state.lock().guards.iter().map(|g| &g.table).filter(|t| is_meant(t)).map(|t| t.id).collect()
        };
        let own = guarded(&|other| other.id == table.id);
        // A writer of another partition may go on to this one.
        let parents = guarded(&|other| table.partition.is_some() && other.partitioning.is_some());
        drop(self.drain(parents).await?);
        let drained = self.drain(own).await?;
        self.lock(&rows, Locking { newer: Newer::Fits, ..Locking::UPDATE }).await?;
        drained.locked();
        if !self.kv.catch_up().await? {
            // The old snapshot will do if it shows this table as it is. Otherwise this read is a conflict.
            lock_span(&*self.kv, rows, Locking::UPDATE).await?;
        }
        self.state.lock().small.extend(table.storage_spans());
        Ok(true)
    }

    async fn is_small(&self, rows: &Span) -> Result<bool, KvError> {
        let snapshot =
            self.store.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let (mut rest, mut left) = (Some(rows.clone()), SMALL_ROWS.get());
        while let Some(span) = rest.filter(|_| left > 0) {
            let page = snapshot
                .scan(ScanRequest { span, reverse: false, limit: left, locking: Locking::PLAIN })
                .await?;
            (rest, left) = (page.resume, left.saturating_sub(page.rows.len()));
        }
        Ok(!SMALL_ROWS.is_reached_by(SMALL_ROWS.get() - left))
    }

    /// Locks a span, and returns the number of its rows.
    async fn lock(&self, rows: &Span, locking: Locking) -> Result<usize, KvError> {
        self.state.lock().asked.push((rows.clone(), locking));
        lock_span(&*self.kv, rows.clone(), locking).await
    }

    /// Takes the claims and table locks of earlier attempts, so that this one reads everything under them.
    async fn retake(&self) -> Result<(), KvError> {
        if self.state.lock().to_retake.is_none() {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        let earlier = self.state.lock().to_retake.clone();
        let Some(Earlier { claims, locks }) = earlier else { return Ok(()) };
        self.kv.take_precedence();
        claims.lock(&*self.kv).await.map_err(|error| match error {
            CatalogError::Kv(error) => error,
            other => KvError::Internal { detail: other.to_string() },
        })?;
        for (rows, locking) in locks {
            lock_span(&*self.kv, rows, locking).await?;
        }
        self.state.lock().to_retake = None;
        Ok(())
    }
}

/// `true` if a read's own locks keep what it returns from changing. A constraint's key-share lock does, because the
/// constraint relies on the key alone.
fn keeps_rows(locking: Locking) -> bool {
    match locking.lock {
        ReadLock::None => false,
        ReadLock::KeyShare => locking.newer == Newer::Fits,
        ReadLock::Shared | ReadLock::NoKeyExclusive | ReadLock::Exclusive => true,
    }
}

/// Where a table's rows lie unless it is interleaved.
fn rows_apart(table: &TableDesc) -> Span {
    keys::index_span(keys::TableId::new(u64::from(table.storage.0)), keys::IndexId::PRIMARY)
}

/// The span in which every writer of the table locks or writes a key.
fn row_span(catalog: &CatalogSnapshot, table: &TableRef) -> Span {
    let root = catalog.nest_root(table);
    if has(Bug::GuardMissesFamily) { rows_apart(root) } else { root.index_span(&root.primary) }
}

fn refused(table: &TableDesc) -> SqlError {
    let message = format!("the transaction would stop the writers of table \"{}\"", table.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("The transaction changes the table's schema, and reads rows.")
        .with_hint("Commit the schema change by itself, or SET schema_change_locking = 'allow'.")
}

fn writers_wait(table: &TableDesc) -> SqlError {
    let message = format!("writers of table \"{}\" wait until this transaction ends", table.name);
    SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message)
        .with_detail("The transaction has changed the table's schema, and reads rows.")
        .with_hint(
            "To keep writers going, commit the schema change first, and then update the rows with \
             SET autocommit_dml_mode = 'partitioned_non_atomic'.",
        )
}
