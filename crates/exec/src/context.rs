//! The state of a running statement, shared by its operators and expressions.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use meridian_catalog::{Authority, CatalogSnapshot, IndexId, Locality, ObjectId, SequenceDesc, TableDesc};
use meridian_datum::{Datum, EvalContext, Result};
use meridian_kv_api::{Cluster, Kv, KvError, KvTxn};
use meridian_plan::{PlanMethod, PlanStats, PlannedStatement};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::cancel::CancelHandle;
use crate::eval::SubqueryCache;
use crate::events::Events;
use crate::foreign_keys::Deferred;
use crate::kv_error::sql_error;
use crate::memory::MemoryAccount;
use crate::routine::{AsOwner, Enclosing};
use crate::run_context::{Owner, RunClock, RunContext};
use crate::session_view::SessionView;
use crate::sight::StatementSight;
use crate::spill::StoredRows;

/// A statement's transaction and parameters, and the services of its node. The session supplies them.
pub struct Environment {
    /// All reads and writes of rows go through this transaction.
    pub txn: Arc<dyn KvTxn>,
    /// The store, for TrueTime and for transactions of schema changes.
    pub kv: Arc<dyn Kv>,
    /// Cluster status and administration, for system tables and functions.
    pub cluster: Arc<dyn Cluster>,
    /// The catalog that the statement was planned on.
    pub catalog: Arc<CatalogSnapshot>,
    /// The session's role, settings and sequences.
    pub session: Arc<dyn SessionView>,
    /// Signals a cancel request or a timeout.
    pub cancel: CancelHandle,
    /// The account that the statement's memory is charged to.
    pub memory: MemoryAccount,
    /// Inputs of built-in functions: time zone, date style, timestamps and random numbers.
    pub eval: EvalContext,
    /// Values of `$1`, `$2`, ...
    pub params: Vec<Datum>,
    /// Work postponed until commit: deferred constraints, notifications and the change log.
    pub deferred: Deferred,
}

/// How long a statement computes before it yields its thread to other tasks. It finishes the current batch first.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// One execution of a planned statement.
pub struct Statement {
    /// The plan, which may be shared with the plan cache.
    pub planned: Arc<PlannedStatement>,
    /// The number of enclosing function calls; 0 for a client's statement.
    pub(crate) depth: u32,
    /// How many of the enclosing functions are triggers.
    pub(crate) trigger_depth: u32,
    /// The enclosing actions of foreign keys, which are triggers in PostgreSQL.
    pub(crate) action_depth: u32,
    /// The statement is itself such an action, and has the plan of its cause.
    pub(crate) is_action: bool,
    /// See `take_single_rows`.
    pub(crate) has_single_rows: AtomicBool,
    pub(crate) enclosing: Option<Arc<Enclosing>>,
    /// `Some` while the write of an available transaction is merged.
    pub(crate) turn: Option<Arc<crate::available::Turn>>,
    /// `Some` for a batch of partitioned DML.
    pub(crate) window: Option<Box<crate::walk::Window>>,
    /// How many commands of functions the catalog and the settings reflect.
    pub(crate) commands_seen: u64,
    env: Environment,
    pub(crate) subqueries: SubqueryCache,
    pub(crate) ctes: Vec<OnceCell<StoredRows>>,
    pub(crate) twins: crate::ops::TwinRows,
    pub(crate) distribution: crate::fragment::Distribution,
    pub(crate) large: crate::large::LargeValues,
    pub(crate) catalog_rows: crate::ops::CatalogRows,
    /// The key that each `WHERE CURRENT OF` has found, if its row is still there.
    pub(crate) cursor_rows: OnceLock<Vec<Option<Vec<Datum>>>>,
    /// In a read of the past, the snapshot in which rights are looked up.
    pub(crate) present_rows: OnceLock<Arc<dyn KvTxn>>,
    /// The timestamp of `pg_current_snapshot()`, if the statement reads under locks.
    pub(crate) locked_snapshot: OnceLock<meridian_types::Timestamp>,
    /// Rows written by the statement's own operator (not by those in its WITH list).
    affected: AtomicU64,
    /// Rows that any of its operators has updated or deleted so far.
    pub(crate) changed_rows: AtomicUsize,
    pub(crate) draws: crate::draws::Draws,
    /// Sequences that this statement creates. They are not in its catalog yet.
    new_sequences: Mutex<Vec<Arc<SequenceDesc>>>,
    /// Detects rows that a called function changes before this statement writes them.
    pub(crate) nested_writes: crate::dml::NestedWrites,
    /// Hides the writes of the statement, its functions and its triggers from its operators and stable functions.
    pub(crate) sight: StatementSight,
    pub(crate) later_formats: crate::later_formats::LaterFormats,
    /// Foreign key work and AFTER triggers, queued until the end of the statement.
    pub(crate) events: Events,
    /// Operator statistics; `Some` under EXPLAIN ANALYZE.
    pub(crate) stats: Option<Mutex<PlanStats>>,
    /// A pointer to this statement for the tasks that it spawns.
    shared: OnceLock<Weak<Statement>>,
    begun: Instant,
    /// When the current time slice began, in nanoseconds after `begun`.
    slice_start: AtomicU64,
}

impl std::ops::Deref for Statement {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.env
    }
}

impl Statement {
    /// The privileges of the current role. A user that is not in the catalog has all privileges only if it was already
    /// unlisted at login. Otherwise dropping a role would make its open sessions superusers.
    pub(crate) fn authority(&self) -> Authority {
        let is_unlisted = self.session.is_unlisted();
        Authority::of(&self.catalog, &self.session.user(), self.session.database(), is_unlisted)
    }

    /// The privileges of a table's owner. They count for writes that no statement names, such as referential actions.
    pub(crate) fn owner_of(&self, table: &meridian_catalog::TableDesc) -> Authority {
        Authority::of(&self.catalog, &table.owner, self.session.database(), true)
    }

    /// Prepares an execution of `planned`. Nothing is read yet.
    pub fn new(planned: Arc<PlannedStatement>, mut env: Environment) -> Self {
        env.lend();
        let ctes = planned.ctes.iter().map(|_| OnceCell::new()).collect();
        Statement {
            planned,
            depth: 0,
            trigger_depth: 0,
            action_depth: 0,
            is_action: false,
            has_single_rows: AtomicBool::new(false),
            enclosing: None,
            turn: None,
            window: None,
            commands_seen: env.deferred.commands().count(),
            env,
            subqueries: SubqueryCache::default(),
            ctes,
            twins: crate::ops::TwinRows::default(),
            distribution: crate::fragment::Distribution::default(),
            large: crate::large::LargeValues::default(),
            catalog_rows: crate::ops::CatalogRows::default(),
            cursor_rows: OnceLock::new(),
            present_rows: OnceLock::new(),
            locked_snapshot: OnceLock::new(),
            affected: AtomicU64::new(0),
            changed_rows: AtomicUsize::new(0),
            draws: Default::default(),
            new_sequences: Mutex::default(),
            nested_writes: Default::default(),
            sight: StatementSight::default(),
            later_formats: Default::default(),
            events: Events::default(),
            stats: None,
            shared: OnceLock::new(),
            begun: Instant::now(),
            slice_start: AtomicU64::new(0),
        }
    }

    /// Turns on operator statistics, for EXPLAIN ANALYZE.
    #[must_use]
    pub fn measured(self) -> Self {
        Statement { stats: Some(Mutex::default()), ..self }
    }

    /// Makes the statement read through `txn`, and report its other inputs.
    #[must_use]
    pub fn observed(
        mut self,
        txn: Arc<dyn KvTxn>,
        observer: Option<Arc<dyn meridian_datum::Observer>>,
    ) -> Self {
        (self.env.txn, self.env.eval.observer) = (txn, observer);
        self
    }

    /// The statistics so far. An operator adds its figures when it is dropped.
    pub fn stats(&self) -> PlanStats {
        self.stats.as_ref().map(|stats| stats.lock().clone()).unwrap_or_default()
    }

    /// A statement of a function that this one calls.
    pub(crate) fn nested(&self, planned: Arc<PlannedStatement>, env: Environment, depth: u32) -> Self {
        let mut enclosing = self.enclosing.clone();
        let is_copy = Arc::ptr_eq(&planned, &self.planned);
        if !is_copy {
            enclosing = Some(Arc::new(Enclosing { planned: self.planned.clone(), outer: enclosing }));
        }
        Statement {
            depth,
            enclosing,
            commands_seen: self.commands_seen,
            turn: self.turn.clone(),
            trigger_depth: self.trigger_depth,
            action_depth: self.action_depth,
            nested_writes: self.nested_writes.within(),
            sight: StatementSight::given(self.sight()),
            ..Statement::new(planned, env)
        }
    }

    /// The session's present profile with this statement's clock.
    pub fn context(&self) -> RunContext {
        RunContext { profile: self.session.profile(), clock: RunClock::of(&self.eval) }
    }

    /// A copy of this statement that runs as a table's owner, for a cascade or a merge. The events that it queues go to
    /// this statement, and run as this statement's role.
    pub fn as_role(&self, role: &str) -> Statement {
        self.as_owner(Owner { role: role.into(), is_restricted: self.session.profile().is_restricted })
    }

    /// The statement in which rows of `child` follow their parents.
    pub(crate) fn for_action(&self, child: &TableDesc) -> Statement {
        Statement {
            action_depth: self.action_depth + 1,
            is_action: true,
            sight: StatementSight::default(),
            ..self.as_role(&child.owner)
        }
    }

    pub(crate) fn as_owner(&self, owner: Owner) -> Statement {
        let session = Arc::new(AsOwner { session: self.session.clone(), owner });
        let env = Environment { session, ..self.within(self.params.clone()) };
        Statement { events: self.events.clone(), ..self.nested(self.planned.clone(), env, self.depth) }
    }

    /// Registers the `Arc` that owns this statement, so that operators can pass it to other threads.
    pub(crate) fn share(&self, shared: &Arc<Statement>) {
        self.shared.get_or_init(|| Arc::downgrade(shared));
    }

    /// The `Arc` registered by `share`, if any.
    pub(crate) fn shared(&self) -> Option<Arc<Statement>> {
        self.shared.get()?.upgrade()
    }

    /// Takes the clock and the random numbers from the enclosing statement.
    pub fn drawing_from(mut self, outer: &Statement) -> Self {
        // Its own catalog may have objects that were created since the enclosing statement began.
        let names = self.env.eval.names.take();
        self.env.eval = self.session.profile().govern(outer.eval.within());
        self.env.eval.names = names;
        self
    }

    /// Puts a statement of the session in the place of `command`, which a function has asked the session to run.
    #[must_use]
    pub fn in_place_of(mut self, command: &Statement) -> Self {
        (self.depth, self.trigger_depth) = (command.depth, command.trigger_depth);
        self.action_depth = command.action_depth;
        self.enclosing.clone_from(&command.enclosing);
        self.nested_writes = command.nested_writes.within();
        self.env.memory = command.memory.clone();
        self.drawing_from(command)
    }

    /// Gives a stable function's statement the catalog that suits its sight.
    pub(crate) fn with_read_catalog(mut self, catalog: Arc<meridian_catalog::CatalogSnapshot>) -> Self {
        self.env.catalog = catalog;
        self
    }

    /// Shares the deferred work of `outer`, whose transaction then commits the change log and runs the deferred checks.
    pub fn deferring_to(mut self, outer: &Statement) -> Self {
        self.env.deferred = outer.deferred.clone();
        self.commands_seen = outer.deferred.commands().count();
        self
    }

    /// Overrides the transaction's start time, which `now()` returns.
    #[must_use]
    pub fn begun_at(mut self, time: i64, salt: u64) -> Self {
        (self.env.eval.transaction_timestamp, self.env.eval.session_salt) = (time, salt);
        self
    }

    /// Registers sequences that are not in the catalog yet, so that defaults of new columns can use them.
    pub fn add_sequences(&self, sequences: &[Arc<SequenceDesc>]) {
        self.new_sequences.lock().extend(sequences.iter().cloned());
    }

    /// Finds a sequence in the catalog or among those that this statement creates.
    pub(crate) fn sequence(&self, id: ObjectId) -> Option<Arc<SequenceDesc>> {
        let new = || self.new_sequences.lock().iter().find(|s| s.head.id == id).cloned();
        self.catalog.sequence(id).cloned().or_else(new)
    }

    /// The context of the statement's outermost plan.
    pub fn ctx(&self) -> Ctx<'_> {
        Ctx { stmt: self, outer: &[], work: None }
    }

    /// The number of rows written so far, for the command tag.
    pub fn affected(&self) -> u64 {
        self.affected.load(Ordering::Relaxed)
    }

    pub(crate) fn add_affected(&self, rows: u64) {
        self.affected.fetch_add(rows, Ordering::Relaxed);
    }

    /// Checks for cancellation and lack of memory, and yields the thread if the time slice is used up. Every loop over
    /// rows calls this once per batch.
    pub async fn checkpoint(&self) -> Result<()> {
        self.cancel.check()?;
        crate::supervisor::check_memory()?;
        // Tokio's cooperative budget counts polls. A poll that processes a page of rows is too long for that to work.
        let slice_start = Duration::from_nanos(self.slice_start.load(Ordering::Relaxed));
        if self.begun.elapsed().saturating_sub(slice_start) > TIME_SLICE {
            crate::supervisor::yield_turn(self.txn.id().is_some(), &self.cancel).await?;
            self.slice_start.store(self.begun.elapsed().as_nanos() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Tells the store whether to read at the nearest replica. In a table that release 0.3 made regional by row, a row
    /// is in its own region, but secondary indexes have replicas everywhere. It is only a hint, so concurrent operators
    /// may overwrite it.
    pub(crate) fn read_nearby(&self, table: &TableDesc, index: IndexId) {
        if table.notes.locality == Some(Locality::ByRow) && table.row_region.is_none() {
            self.txn.read_nearby(index != IndexId::PRIMARY);
        }
    }

    /// `true` unless the session has turned the method's `enable_` setting off.
    pub fn is_enabled(&self, method: PlanMethod) -> bool {
        self.session.setting(method.setting()).is_none_or(|value| value != "off") && method.is_allowed()
    }

    /// Waits for the store, unless the statement is cancelled first.
    pub async fn wait<T>(&self, call: impl Future<Output = Result<T, KvError>>) -> Result<T> {
        self.cancel.guard(call).await?.map_err(sql_error)
    }
}

/// The context of an operator or an expression: the statement, and the current row of an enclosing query.
#[derive(Clone, Copy)]
pub struct Ctx<'a> {
    pub stmt: &'a Statement,
    /// Values of [`Expr::Outer`](meridian_plan::Expr::Outer).
    pub outer: &'a [Datum],
    /// The working table of the innermost running recursive query.
    pub(crate) work: Option<&'a Work<'a>>,
}

/// The working table of a recursive query: the rows of its last step. `parent` belongs to the enclosing recursive
/// query.
pub(crate) struct Work<'a> {
    pub(crate) index: usize,
    pub(crate) rows: &'a StoredRows,
    pub(crate) parent: Option<&'a Work<'a>>,
}

impl<'a> Ctx<'a> {
    /// The working table of recursive query `index`.
    ///
    /// # Panics
    /// Outside of that query's recursive term. The binder allows no such reference.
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
