//! What a running statement has at hand.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use meridian_catalog::{Authority, CatalogSnapshot, IndexId, Locality, ObjectId, SequenceDesc, TableDesc};
use meridian_datum::{Datum, EvalContext, Result};
use meridian_kv_api::{Cluster, Kv, KvError, KvTxn};
use meridian_plan::{PlanStats, PlannedStatement};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::cancel::CancelHandle;
use crate::dml::WritesApart;
use crate::eval::SubqueryCache;
use crate::events::Events;
use crate::foreign_keys::Deferred;
use crate::kv_error::sql_error;
use crate::memory::MemoryAccount;
use crate::session_view::SessionView;
use crate::spill::StoredRows;

/// What a statement runs in: its transaction, its parameters and the services of the node.
pub struct Environment {
    /// The transaction.
    pub txn: Arc<dyn KvTxn>,
    /// The store, for TrueTime and for transactions of schema changes.
    pub kv: Arc<dyn Kv>,
    /// What operators see and do.
    pub cluster: Arc<dyn Cluster>,
    /// The catalog that the statement was planned on.
    pub catalog: Arc<CatalogSnapshot>,
    /// The session.
    pub session: Arc<dyn SessionView>,
    /// Cancellation.
    pub cancel: CancelHandle,
    /// Memory.
    pub memory: MemoryAccount,
    /// Time zone and times.
    pub eval: EvalContext,
    /// Values of `$1`, `$2`, ...
    pub params: Vec<Datum>,
    /// What the transaction looks at later.
    pub deferred: Deferred,
}

/// How long a statement keeps its thread: whoever comes next on it waits so long, and for the batch under way.
const TURN: Duration = Duration::from_millis(1);

/// One execution of a planned statement.
pub struct Statement {
    /// What is executed.
    pub planned: Arc<PlannedStatement>,
    /// How many functions it runs within.
    pub(crate) depth: u32,
    /// How many of these triggers have called.
    pub(crate) trigger_depth: u32,
    env: Environment,
    pub(crate) subqueries: SubqueryCache,
    pub(crate) ctes: Vec<OnceCell<StoredRows>>,
    pub(crate) twins: crate::ops::TwinRows,
    /// Rows written by the statement's own operator (not by those in its WITH list).
    affected: AtomicU64,
    /// How many rows come after the one at hand, as far as it is known.
    rows_to_come: AtomicU64,
    /// Sequences that the statement is about to make.
    new_sequences: Mutex<Vec<Arc<SequenceDesc>>>,
    /// Writes that the statement itself does not see.
    pub(crate) apart: WritesApart,
    /// What its functions write behind its back.
    pub(crate) nested_writes: crate::dml::NestedWrites,
    /// What its writes leave to be done.
    pub(crate) events: Events,
    /// What its operators have met, where that is counted.
    pub(crate) stats: Option<Mutex<PlanStats>>,
    /// The statement for threads of its own.
    shared: OnceLock<Weak<Statement>>,
    begun: Instant,
    /// When its turn on the thread began, about, in nanoseconds after `begun`.
    turn: AtomicU64,
}

impl std::ops::Deref for Statement {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.env
    }
}

impl Statement {
    /// What the current role may do. A name without a role may do everything only where the session was let in under it: the role
    /// of an open session may have been dropped.
    pub(crate) fn authority(&self) -> Authority {
        let is_unlisted = self.session.is_unlisted();
        Authority::of(&self.catalog, &self.session.user(), self.session.database(), is_unlisted)
    }

    /// A statement that has not begun.
    pub fn new(planned: Arc<PlannedStatement>, mut env: Environment) -> Self {
        env.eval.budget.get_or_insert_with(|| {
            Arc::new(crate::memory::Limits { memory: env.memory.clone(), cancel: env.cancel.clone() })
        });
        let ctes = planned.ctes.iter().map(|_| OnceCell::new()).collect();
        Statement {
            planned,
            depth: 0,
            trigger_depth: 0,
            env,
            subqueries: SubqueryCache::default(),
            ctes,
            twins: crate::ops::TwinRows::default(),
            affected: AtomicU64::new(0),
            rows_to_come: AtomicU64::new(0),
            new_sequences: Mutex::default(),
            apart: WritesApart::default(),
            nested_writes: Default::default(),
            events: Events::default(),
            stats: None,
            shared: OnceLock::new(),
            begun: Instant::now(),
            turn: AtomicU64::new(0),
        }
    }

    /// The same with its operators' rows and time counted.
    #[must_use]
    pub fn measured(self) -> Self {
        Statement { stats: Some(Mutex::default()), ..self }
    }

    /// What its operators have met. Those that still run are not in it.
    pub fn stats(&self) -> PlanStats {
        self.stats.as_ref().map(|stats| stats.lock().clone()).unwrap_or_default()
    }

    /// A statement of a function that this one calls.
    pub(crate) fn nested(&self, planned: Arc<PlannedStatement>, env: Environment, depth: u32) -> Self {
        Statement {
            depth,
            trigger_depth: self.trigger_depth,
            nested_writes: self.nested_writes.within(),
            ..Statement::new(planned, env)
        }
    }

    /// The rest of the statement as another role: a cascade as the owner of its table, a refresh as the owner of its view.
    /// What its writes leave to be done is this statement's, and runs as this statement's role.
    pub fn as_role(&self, role: &str) -> Statement {
        let session =
            Arc::new(crate::routine::AsOwner { session: self.session.clone(), owner: role.to_owned() });
        let env = Environment { session, ..self.within(self.params.clone()) };
        Statement {
            events: self.events.clone(),
            apart: WritesApart::over(),
            ..self.nested(self.planned.clone(), env, self.depth)
        }
    }

    /// Says under which pointer other threads can hold the statement.
    pub(crate) fn share(&self, shared: &Arc<Statement>) {
        self.shared.get_or_init(|| Arc::downgrade(shared));
    }

    /// The statement for other threads, if it has said so.
    pub(crate) fn shared(&self) -> Option<Arc<Statement>> {
        self.shared.get()?.upgrade()
    }

    /// The same with random numbers that come from another statement around it.
    pub fn drawing_from(mut self, outer: &Statement) -> Self {
        self.env.eval = outer.env.eval.within();
        self
    }

    /// The same as a part of the transaction of `outer`, which commits its change log and runs its deferred checks.
    pub fn deferring_to(mut self, outer: &Statement) -> Self {
        self.env.deferred = outer.deferred.clone();
        self
    }

    /// The same in a transaction that began at another time.
    #[must_use]
    pub fn begun_at(mut self, time: i64) -> Self {
        self.env.eval.transaction_timestamp = time;
        self
    }

    /// Says how many rows come after the next one: so many values more a sequence may be asked for.
    pub(crate) fn expect_rows(&self, rows: u64) {
        self.rows_to_come.store(rows, Ordering::Relaxed);
    }

    pub(crate) fn expected_rows(&self) -> u64 {
        self.rows_to_come.load(Ordering::Relaxed)
    }

    /// Makes sequences known that are not in the catalog yet.
    pub fn add_sequences(&self, sequences: &[Arc<SequenceDesc>]) {
        self.new_sequences.lock().extend(sequences.iter().cloned());
    }

    /// A sequence by id.
    pub(crate) fn sequence(&self, id: ObjectId) -> Option<Arc<SequenceDesc>> {
        let new = || self.new_sequences.lock().iter().find(|s| s.head.id == id).cloned();
        self.catalog.sequence(id).cloned().or_else(new)
    }

    /// The context of the statement's outermost plan.
    pub fn ctx(&self) -> Ctx<'_> {
        Ctx { stmt: self, outer: &[], work: None }
    }

    /// Rows written.
    pub fn affected(&self) -> u64 {
        self.affected.load(Ordering::Relaxed)
    }

    pub(crate) fn add_affected(&self, rows: u64) {
        self.affected.fetch_add(rows, Ordering::Relaxed);
    }

    /// Called once per batch by whatever loops over rows: stops a cancelled statement, and lets other tasks of the
    /// thread run.
    pub async fn checkpoint(&self) -> Result<()> {
        self.cancel.check()?;
        crate::supervisor::check_memory()?;
        // Tokio's own budget counts steps, and a step over a page of rows takes a hundred times as long as it thinks.
        let turn = Duration::from_nanos(self.turn.load(Ordering::Relaxed));
        if self.begun.elapsed().saturating_sub(turn) > TURN {
            tokio::task::yield_now().await;
            self.turn.store(self.begun.elapsed().as_nanos() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Says where an index of a table is read: rows that each have a region are there, and their indexes everywhere. It is a
    /// hint, so that operators at work side by side may overtake each other.
    pub(crate) fn read_nearby(&self, table: &TableDesc, index: IndexId) {
        if table.notes.locality == Some(Locality::ByRow) {
            self.txn.read_nearby(index != IndexId::PRIMARY);
        }
    }

    /// Waits for the store, unless the statement is cancelled first.
    pub async fn wait<T>(&self, call: impl Future<Output = Result<T, KvError>>) -> Result<T> {
        self.cancel.guard(call).await?.map_err(sql_error)
    }
}

/// A statement and the values that an enclosing row passes in.
#[derive(Clone, Copy)]
pub struct Ctx<'a> {
    /// The statement.
    pub stmt: &'a Statement,
    /// Values of [`Expr::Outer`](meridian_plan::Expr::Outer).
    pub outer: &'a [Datum],
    /// Rows that the steps of recursive queries read.
    pub(crate) work: Option<&'a Work<'a>>,
}

/// The rows that the last step of a recursive query added; those of the recursive query around it are its parent's.
pub(crate) struct Work<'a> {
    pub(crate) index: usize,
    pub(crate) rows: &'a StoredRows,
    pub(crate) parent: Option<&'a Work<'a>>,
}

impl<'a> Ctx<'a> {
    /// The rows of a recursive query's last step.
    ///
    /// # Panics
    /// When no such query runs here: the binder lets only its step read them.
    pub(crate) fn work_rows(&self, index: usize) -> &'a StoredRows {
        let mut work = self.work;
        while let Some(w) = work {
            if w.index == index {
                return w.rows;
            }
            work = w.parent;
        }
        panic!("the rows of recursive query {index} are read outside of its step")
    }
}
