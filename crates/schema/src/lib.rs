//! Schema changes and their jobs, ANALYZE, BACKUP and RESTORE. The entry point is [`DdlServices`].
//!
//! A change of descriptors is a catalog transaction that takes effect at an announced timestamp, its *activation*
//! (`commit`, docs/decisions/0014). Transactions planned on the old version commit below that timestamp, and those
//! planned on the new version above it.
//!
//! # Online changes
//! A change that must read or rewrite rows takes several activations. The steps after the first belong to a job
//! (`jobs`), which another node continues if this one dies. The job holds all that it relies on (`holds`). Every
//! change of a table is drafted, and gets its method, in `scaffold::method` (docs/decisions/0203).
//!
//! - `index`, `backfill`: CREATE INDEX adds a write-only index, backfills it, validates it if it is unique, and then
//!   makes it public.
//! - `constrain`: SET NOT NULL, CHECK and foreign keys are first enforced on writes, and then validated on existing
//!   rows.
//! - `replace`: ADD PRIMARY KEY, ALTER TYPE and ADD COLUMN with a volatile default build a *successor* table. Writers
//!   maintain it, a backfill converts the existing rows, and then it replaces the table.
//! - `rewrite`: if other sessions could not compute the successor's rows, or the statement also renames something, the
//!   table is locked while its rows are copied. The lock is a storage parameter in the descriptor. Writes fail with
//!   40001 meanwhile, so single statements wait by retrying.
//! - `clean`: a dropped table or index disappears at once, and a job deletes its data.
//!
//! # Changes in one transaction
//! In a transaction block (`block`), a change is part of the block's transaction, and later statements are planned on a
//! catalog that includes it. Its work on rows is done by the jobs above, on a *scaffold* that is committed outside the
//! block (`scaffold`, docs/decisions/0117).
//!
//! If a job could not see what the change needs, the change reads the table under shared locks instead, which the block
//! holds until just below the activation (docs/decisions/0022). Writers need exclusive locks, so none can write with the
//! old schema after that read. A small table is changed under such locks outside a block, because that is quicker than a job (`small`).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod activate;
mod afar;
mod alter;
mod analyze;
mod autonomy;
mod backfill;
mod backup;
mod block;
mod claims;
mod clean;
mod closing;
mod commit;
mod constrain;
mod create;
mod descriptors;
mod domain;
mod drops;
mod elements;
mod failed_row;
mod flags;
mod foreign_key;
mod history;
mod holds;
mod index;
mod interleave;
mod jobs;
mod labels;
mod locks;
mod losses;
mod near;
mod null_columns;
mod older;
mod pace;
mod pieces;
pub mod planted;
mod regions;
mod replace;
mod rewrite;
mod roles;
mod rows;
mod scaffold;
mod sequence;
mod shifted;
mod small;
pub mod stored;
mod sweep;
mod table_locks;
mod truncate;
mod upkeep;
mod violations;
mod whole_log;

pub use backup::{BackupPlace, LostParts, Names, check_backup_key, note_salvage, parse_backup_key};
pub use drops::trim_drops;
pub use history::trim_history;
pub use jobs::crew::TaskRequest;
pub use jobs::{AwaitedJob, Directive, Running, WALK_PATIENCE, Walks, is_outage};
pub use jobs::{Declaration, RunOutcome, ScheduleSource, ScheduleStatus, Schedules};
pub use meridian_backup::{PinLimits, Pins};
pub use near::outgrown_indexes;
pub use pace::Pace;
pub use scaffold::{Passage, Scaffolding, Scaffolds};
pub use shifted::clamp_record;
pub use table_locks::{Drained, TableLocks};
pub use upkeep::RegionalUpkeep;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogCache, CatalogChange, CatalogError, CatalogSnapshot, CatalogStore, Job, Mandate, NewStorage,
    Object, ObjectId, Part, SchemaId, TableDesc, TableId, Temporary,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{
    CancelHandle, Deferred, Environment, MemoryAccount, MemoryLimits, RunContext, SessionView, Slots,
    Statement, sql_error,
};
use meridian_kv_api::{Cluster, Kv, KvTxn, ReadBound, ReadOnlyOptions};
use meridian_plan::ddl::Ddl;
use meridian_plan::planned::CommandTag;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

/// Most attempts of one step of a change. A step can conflict with other schema changes and with writers.
const ATTEMPTS_MAX: u32 = 100;

/// The node's services and the session's settings for one schema change.
#[derive(Clone)]
pub struct DdlServices {
    /// Begins the change's own transactions, and has the clock.
    pub kv: Arc<dyn Kv>,
    /// Allocates ids, announces catalog versions and splits shards.
    pub cluster: Arc<dyn Cluster>,
    /// This node's catalog.
    pub catalog: Arc<CatalogCache>,
    /// Cancellation of the statement.
    pub cancel: CancelHandle,
    /// The role that will own new objects.
    pub owner: Arc<str>,
    /// Shards that a table begins with; 0 and 1 mean that it is not split.
    pub shards_per_table: usize,
    /// The session that the change's expressions are evaluated in.
    pub session: Arc<dyn SessionView>,
    /// The role, the settings and the clock of the change's expressions.
    pub context: RunContext,
    /// The seed of volatile functions in the change's expressions.
    pub random: u64,
    /// The statement's memory limits.
    pub memory: MemoryLimits,
    /// Throttles jobs, and estimates how far ahead to announce activations.
    pub pace: Pace,
    /// The SQL text to store in job records.
    pub statement_text: Arc<str>,
    /// The database, role and settings that another node needs to plan a job's statement.
    pub mandate: Mandate,
    /// Sends progress notices to the waiting client.
    pub notices: Option<UnboundedSender<String>>,
    /// Names each transaction that asks for claims, so that its waits show as those of the client's session.
    pub claimants: Option<UnboundedSender<meridian_types::TxnId>>,
    /// The job that runs this statement, if it was deferred. Emptied once the first change is in force.
    pub statement_job: Option<Arc<Mutex<Option<Job>>>>,
    /// The time at which the user wants the first change to take effect.
    pub activate_at: Option<Timestamp>,
    /// The session's temporary objects, if it has had any.
    pub temporary: Option<Arc<Mutex<Temporary>>>,
    /// The catalog version that the statement was planned on. If a later one conflicts, it is planned again.
    pub planned_on: Option<u64>,
    /// Takes the changes of a statement that is a part of a transaction.
    pub block: Option<BlockChange>,
    /// The transaction commits right after this statement.
    pub is_last: bool,
    /// The session's `lock_timeout`.
    pub lock_timeout: Option<std::time::Duration>,
    /// The scaffolds of the change's transaction, or of the job that this is.
    pub scaffolding: Scaffolding,
}

/// The uncommitted catalog changes of a transaction. They are shared, because a function that one change calls may add
/// another.
pub type BlockChange = Arc<Mutex<meridian_catalog::Draft>>;

/// The result of a schema change, for the session.
#[derive(Clone, Debug, Default)]
pub struct DdlOutcome {
    /// The number of rows written by CREATE TABLE AS.
    pub rows: u64,
    /// Notices to send to the client.
    pub notices: Vec<String>,
    /// Inside a transaction: the catalog that later statements see, if it has changed.
    after: Option<Arc<CatalogSnapshot>>,
    /// Inside a transaction: the table that was created, which may have to be split after the commit.
    pub made: Option<Box<TableDesc>>,
    /// The split points of truncated tables, as keys of their new storages. Shards are split there after the commit.
    pub split_points: Vec<meridian_types::Key>,
    /// The tables that the statements inside CREATE SCHEMA guard. They are planned only when they run.
    pub guarded: BTreeSet<TableId>,
}

/// New storage whose shards are split after the commit.
#[derive(Debug)]
pub enum Unsplit {
    /// A new table, which gets `shards_per_table` shards.
    Table(Box<TableDesc>),
    /// A split point that a table had before TRUNCATE.
    At(meridian_types::Key),
}

impl DdlOutcome {
    /// The catalog after this statement.
    fn catalog(&self) -> Arc<CatalogSnapshot> {
        self.after.clone().expect("the catalog was changed")
    }
}

pub(crate) fn catalog_error(e: CatalogError) -> SqlError {
    e.into_sql(sql_error)
}

/// Refuses an inconsistent table descriptor. The binder should reject actions that cannot be combined; if it misses a
/// case, this check fails the statement before the table is damaged.
fn check_sound(table: &TableDesc) -> Result<()> {
    refuse_fault(table, table.fault().or_else(|| name_taken_twice(table)))
}

fn refuse_fault(table: &TableDesc, fault: Option<String>) -> Result<()> {
    let Some(fault) = fault else { return Ok(()) };
    let message = format!("table \"{}\" can't be changed like this in one statement", table.name);
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail(format!("It would break a rule of its descriptor: {fault}."))
        .with_hint("Make the changes one by one."))
}

fn name_taken_twice(table: &TableDesc) -> Option<String> {
    let mut columns = BTreeSet::new();
    let mut relations = BTreeSet::from([&table.name]);
    let column = table.columns.iter().map(|c| &c.name).find(|name| !columns.insert(*name));
    let mut indexes = table.all_indexes().filter(|i| table.is_named(i)).map(|i| &i.name);
    let taken = column.or_else(|| indexes.find(|name| !relations.insert(*name)));
    taken.map(|name| format!("{name} is one thing"))
}

/// The last check of all descriptors before they are stored.
fn check_changes(changes: &[CatalogChange]) -> Result<()> {
    changes.iter().try_for_each(|change| match change {
        CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
            refuse_temporary(&table.references())?;
            refuse_fault(table, table.fault())
        }
        CatalogChange::CreateObject(object) | CatalogChange::ReplaceObject(object) => {
            refuse_temporary(&object.references())
        }
        _ => Ok(()),
    })
}

/// Refuses a permanent object that depends on a temporary one. It would outlive that object, and the same temporary id
/// means something else in other sessions.
fn refuse_temporary(references: &[meridian_catalog::Reference]) -> Result<()> {
    match references.iter().all(meridian_catalog::Reference::holds) {
        true => Ok(()),
        false => Err(SqlError::unsupported("a permanent object that depends on a temporary one")),
    }
}

/// Removes dropped tables and schemas from their publications. Parts of other kinds of object are ignored.
fn without_members(catalog: &CatalogSnapshot, parts: &[(ObjectId, Part)]) -> Vec<CatalogChange> {
    let ids: BTreeSet<ObjectId> = parts.iter().map(|(id, _)| *id).collect();
    let without = |id: ObjectId| {
        let Some(Object::Publication(publication)) = catalog.object(id) else { return None };
        let mut next = publication.clone();
        let own = parts.iter().filter(|(of, _)| *of == id);
        own.for_each(|(_, part)| Arc::make_mut(&mut next).remove(*part));
        Some(CatalogChange::ReplaceObject(Object::Publication(next)))
    };
    ids.into_iter().filter_map(without).collect()
}

impl DdlServices {
    /// Makes all nodes refresh their catalog. Returns when each has applied the new version or fence to its commits.
    async fn publish(&self, version: u64) -> Result<()> {
        let others = async { self.cluster.publish_catalog(version).await.map_err(sql_error) };
        let own = async { self.catalog.publish(version).await.map_err(catalog_error) };
        self.cancel.guard(futures::future::try_join(others, own)).await??;
        Ok(())
    }

    /// An id for a new table, or for the new storage of a rewritten one.
    async fn allocate_table(&self, schema: SchemaId) -> Result<TableId> {
        match &self.temporary {
            Some(objects) if schema == SchemaId::TEMPORARY => Ok(TableId(objects.lock().allocate())),
            _ => Ok(TableId(self.allocate().await?)),
        }
    }

    async fn allocate(&self) -> Result<u32> {
        self.cancel.guard(CatalogStore::allocate_oid(&*self.cluster)).await?.map_err(catalog_error)
    }

    fn timestamp(&self) -> Result<Timestamp> {
        Ok(self.kv.now().map_err(sql_error)?.latest())
    }

    /// An executor context for evaluating the change's expressions and for reading rows in `txn`.
    fn statement(
        &self,
        txn: Arc<dyn KvTxn>,
        catalog: Arc<CatalogSnapshot>,
        planned: &Arc<PlannedStatement>,
    ) -> Statement {
        let mut eval = self.context.eval(self.random);
        // `uuidv7()` ascends from row to row only with this state.
        eval.draws = Some(Arc::default());
        let environment = Environment {
            txn,
            kv: self.kv.clone(),
            cluster: self.cluster.clone(),
            catalog,
            session: self.session.clone(),
            cancel: self.cancel.clone(),
            memory: MemoryAccount::new(self.memory.clone()),
            eval,
            params: Vec::new(),
            deferred: Deferred::of_schema_change(),
        };
        Statement::new(planned.clone(), environment)
    }

    /// An executor context for one of several steps of `outer`, in its transaction. Each step draws other random values.
    fn step_of(
        &self,
        outer: &Statement,
        catalog: Arc<CatalogSnapshot>,
        planned: &Arc<PlannedStatement>,
    ) -> Statement {
        self.statement(outer.txn.clone(), catalog, planned).deferring_to(outer).drawing_from(outer)
    }

    /// An executor context on the current catalog and a fresh read-only snapshot.
    async fn reading(&self, planned: &Arc<PlannedStatement>) -> Result<Statement> {
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let txn = Arc::from(self.kv.begin_read_only(options));
        let catalog = self.scaffolding.subject.as_ref().map_or(guard.snapshot(), |(catalog, _)| catalog);
        Ok(self.statement(txn, catalog.clone(), planned))
    }

    /// Splits new storage into shards. Call it after the commit.
    ///
    /// # Errors
    /// A shard cannot be split now. The table is usable all the same.
    pub fn split(&self, storage: Unsplit) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match storage {
                Unsplit::Table(table) => create::split(self, &table).await,
                Unsplit::At(key) => self.cancel.guard(self.cluster.split_at(key)).await?.map_err(sql_error),
            }
        })
    }

    /// Runs a change outside of transaction blocks.
    pub fn run<'a>(
        &'a self,
        ddl: &'a Ddl,
        planned: &'a Arc<PlannedStatement>,
    ) -> BoxFuture<'a, Result<DdlOutcome>> {
        Box::pin(async move {
            let mut outcome = DdlOutcome::default();
            self.wait_for(ddl).await?;
            if let Ddl::Doubtful { table, error } = ddl {
                return self.end_doubt(Some(table), error.as_ref()).map(|()| outcome);
            }
            let before = self.catalog.latest();
            if Box::pin(self.change_small_table(ddl, planned)).await? {
                self.await_rows_carried_over(ddl, &before).await?;
                self.flag_after(ddl).await;
                outcome.notices.extend(interleave::notice_of_leaving(ddl, &self.catalog.latest()));
                return Ok(outcome);
            }
            match ddl {
                Ddl::Nothing => {}
                Ddl::CreateIndex { table, .. } | Ddl::AlterTable { table, .. } => {
                    Box::pin(self.change_table_alone(ddl, table, planned)).await?;
                }
                Ddl::DropIndex { indexes } => match index::drops_as_alterations(indexes).as_slice() {
                    [change @ Ddl::AlterTable { table, .. }] => {
                        Box::pin(self.change_table_alone(change, table, planned)).await?;
                    }
                    _ => drop(self.change(index::remove(self, indexes).await?).await?),
                },
                Ddl::AlterDomain(altered) => domain::online(self, altered, planned).await?,
                Ddl::Several(_) | Ddl::CreateTableAs { .. } | Ddl::Refresh { .. } | Ddl::Truncate { .. } => {
                    return Err(SqlError::internal("this statement runs in the session's transaction"));
                }
                Ddl::CreateDatabase { name, owner, hints, template: Some(template), .. } => {
                    self.copy_database(*template, name, owner.as_deref(), hints).await?;
                }
                _ => self.change_catalog(ddl).await?,
            }
            if let Ddl::Regions { database, regions, .. } = ddl {
                Box::pin(self.await_first_leases(*database, regions.as_ref())).await;
            }
            self.await_rows_carried_over(ddl, &before).await?;
            self.flag_after(ddl).await;
            outcome.notices.extend(interleave::notice_of_leaving(ddl, &self.catalog.latest()));
            Ok(outcome)
        })
    }

    /// Runs a lone statement that changes only the catalog, as a draft of one step.
    async fn change_catalog(&self, ddl: &Ddl) -> Result<()> {
        let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let slots = Slots::new(self.kv.clone(), self.session.retention());
        let dropped = if let Ddl::DropDatabase { database, .. } = ddl { Some(*database) } else { None };
        if let Some(database) = dropped.and_then(|id| catalog.database_by_id(id)) {
            slots.check_idle(database).await?;
        }
        let changes = self.simple_changes(ddl, &catalog).await?;
        // This catalog may be newer than the plan's.
        if let Ddl::Drop(drop) = ddl
            && drop.narrowed.iter().any(|t| catalog.table(t.id).is_none_or(|now| now.version != t.version))
        {
            return Err(meridian_exec::outdated_plan());
        }
        let made = create::made(&changes).filter(|_| matches!(ddl, Ddl::CreateTable(_))).cloned();
        let _reserved =
            made.as_ref().map(|table| self.catalog.reserve(&catalog, NewStorage::Tables(&[table])));
        self.change(changes).await?;
        // The table is committed and works unsplit, so not even a cancellation fails the statement.
        if let Some(table) = &made
            && let Err(error) = create::split(self, table).await
        {
            tracing::warn!(%error, "a new table was not split");
        }
        if let Some(database) = dropped {
            slots.drop_all_of(database).await?;
        }
        Ok(())
    }
}

/// An empty plan, for jobs that need an executor context but have no statement.
fn placeholder() -> PlannedStatement {
    PlannedStatement {
        plan: StatementPlan::Ddl(Box::new(Ddl::Nothing)),
        param_types: Vec::new(),
        columns: None,
        tag: CommandTag::Plain(""),
        ctes: Vec::new(),
        uses: Vec::new(),
        only_types: Vec::new(),
        needs: Default::default(),
        is_read_only: true,
        single_operation: false,
        writes_in_with: false,
        commit_timestamps_read: Vec::new(),
        grouping_keys: Vec::new(),
        locks_rows: false,
        guarded: Vec::new(),
        has_effects: false,
        runs_routines: false,
        writes_by_calls: false,
        calls_volatile: false,
        stride: Default::default(),
        is_costly: false,
        reads_clock: false,
        cacheable: false,
        as_of: None,
        notices: Vec::new(),
        probes: Vec::new(),
        wire_types: Default::default(),
        cursors: Default::default(),
    }
}
