//! Schema changes.
//!
//! A change of descriptors is a transaction on the catalog that takes effect at an announced timestamp (`activate`,
//! docs/decisions/0014): what is planned on the earlier version commits below it, what is planned on the new one above.
//! What needs rows to change takes several such steps:
//!
//! ```text
//!   CREATE INDEX     write-only ─ backfill beneath the writers ─ (unique: validation) ─ public
//!   DROP INDEX       gone ─ entries removed by a job
//!   SET NOT NULL, CHECK   enforced ─ rows looked at beneath the writers ─ relied on
//!   ADD PRIMARY KEY, ALTER TYPE, ADD COLUMN with a volatile default
//!                    rows have successors ─ those of old rows beneath the writers ─ (compared) ─ they are the table
//!   the same with names, or with what only its session can tell
//!                    locked ─ rows copied in batches ─ new storage, unlocked
//! ```
//! The steps after the first belong to a job (`jobs`), which outlives its node. A locked table refuses writes with 40001, so that
//! single statements wait for the change by trying again. The lock is a mark among the table's storage parameters: it is on
//! one version of the descriptor and goes with the next.
//!
//! A small table needs none of these steps: it is changed as a block would change it (`small`).
//!
//! Inside a transaction block a change is a part of the block's transaction, and later statements of the block are
//! planned on a catalog that has it. There it reads the table's rows under shared locks, which the block holds until just
//! below the activation (docs/decisions/0022): whoever writes a row needs its primary key exclusively, so that no row
//! is written on the old schema any more once a change has looked at the table.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod activate;
mod alter;
mod analyze;
mod backfill;
mod backup;
mod block;
mod clean;
mod constrain;
mod create;
mod descriptors;
mod domain;
mod foreign_key;
mod index;
mod jobs;
mod near;
mod pace;
mod partition;
mod regions;
mod replace;
mod rewrite;
mod roles;
mod rows;
mod sequence;
mod small;

pub use backup::Names;
pub use jobs::{Directive, Running, is_outage};
pub use pace::Pace;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogCache, CatalogChange, CatalogError, CatalogSnapshot, CatalogStore, IndexId, Job, JobSession,
    Object, ObjectId, Part, SchemaId, TableDesc, TableId, TableRef, Temporary,
};
use meridian_datum::{DateStyle, EvalContext, Result, SqlError, SqlState, TimeZone};
use meridian_exec::{
    CancelHandle, Deferred, Environment, MemoryAccount, MemoryLimits, SessionView, Slots, Statement,
    sql_error,
};
use meridian_kv_api::{Cluster, Kv, KvTxn, ReadBound, ReadOnlyOptions};
use meridian_plan::ddl::{AlterAction, Ddl, NewIndex};
use meridian_plan::planned::CommandTag;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

/// Attempts of one step of a change. A step conflicts with other schema changes and with writers of the same rows.
const ATTEMPTS_MAX: u32 = 100;

/// What schema changes need of the node and the session.
#[derive(Clone)]
pub struct DdlServices {
    /// The store.
    pub kv: Arc<dyn Kv>,
    /// Ids, publication, splits.
    pub cluster: Arc<dyn Cluster>,
    /// This node's catalog.
    pub catalog: Arc<CatalogCache>,
    /// Cancellation of the statement.
    pub cancel: CancelHandle,
    /// Who owns what is made.
    pub owner: Arc<str>,
    /// Shards that a table begins with; 0 and 1 mean that it is not split.
    pub shards_per_table: usize,
    /// The session.
    pub session: Arc<dyn SessionView>,
    /// The session's time zone, for casts.
    pub time_zone: TimeZone,
    /// The session's way of reading dates, for the same.
    pub date_style: DateStyle,
    /// The statement's time, in microseconds of the PostgreSQL epoch.
    pub now: i64,
    /// What `random()` and its like begin with, for the change's own expressions.
    pub random: u64,
    /// What the statement may hold.
    pub memory: MemoryLimits,
    /// How fast jobs go.
    pub pace: Pace,
    /// The statement, as jobs show it.
    pub statement_text: Arc<str>,
    /// Where and as whom a job's statement is planned.
    pub job_session: JobSession,
    /// What the client is told while it waits.
    pub notices: Option<UnboundedSender<String>>,
    /// The job whose statement this is, until its first change is in force.
    pub statement_job: Option<Arc<Mutex<Option<Job>>>>,
    /// When the first change shall take effect, where that is still to come.
    pub activate_at: Option<Timestamp>,
    /// The session's temporary objects, if it has had any.
    pub temporary: Option<Arc<Mutex<Temporary>>>,
    /// The version of the catalog that the statement was planned on. What a later version contradicts is planned again.
    pub planned_on: Option<u64>,
}

/// What a transaction block has changed in the catalog so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockChange {
    /// The version that its commit makes.
    pub version: u64,
    /// Plans of others rely on what was changed, so that an activation has to be announced.
    pub concerns_plans: bool,
}

/// What a change did.
#[derive(Clone, Debug, Default)]
pub struct DdlOutcome {
    /// Rows of CREATE TABLE AS.
    pub rows: u64,
    /// For the client.
    pub notices: Vec<String>,
    /// Inside a transaction: what its commit has to do, and the catalog that later statements see.
    pub changed: Option<(BlockChange, Arc<CatalogSnapshot>)>,
    /// The catalog that later statements see, where temporary objects alone were changed.
    pub temporary: Option<Arc<CatalogSnapshot>>,
    /// Inside a transaction: the table that CREATE TABLE has made, which its commit may have to split.
    pub made: Option<Box<TableDesc>>,
}

impl DdlOutcome {
    /// The catalog with what the statement has changed in it.
    fn catalog(&self) -> Arc<CatalogSnapshot> {
        let changed = self.changed.as_ref().map(|(_, catalog)| catalog).or(self.temporary.as_ref());
        changed.expect("the catalog was changed").clone()
    }
}

pub(crate) fn catalog_error(e: CatalogError) -> SqlError {
    e.into_sql(sql_error)
}

/// Refuses what would leave a table that is none. The planner knows which actions of a statement go together; should it
/// miss a case, the statement has an error and the table stays as it is.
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

/// Refuses descriptors that are none, whoever has made them.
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

/// Refuses a stored object that needs a temporary one: it would outlive it, and other sessions have others under its id.
fn refuse_temporary(references: &[meridian_catalog::Reference]) -> Result<()> {
    match references.iter().all(meridian_catalog::Reference::holds) {
        true => Ok(()),
        false => Err(SqlError::unsupported("a permanent object that depends on a temporary one")),
    }
}

/// Publications as they are without tables and schemas that go. Other parts are passed over.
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
    /// Tells all nodes of a version of the catalog, or that one is announced; returns when each of them bounds its commits
    /// accordingly.
    async fn publish(&self, version: u64) -> Result<()> {
        let others = async { self.cluster.publish_catalog(version).await.map_err(sql_error) };
        let own = async { self.catalog.publish(version).await.map_err(catalog_error) };
        self.cancel.guard(futures::future::try_join(others, own)).await??;
        Ok(())
    }

    /// An id for a table, or for rows that a table moves to.
    async fn allocate_table(&self, schema: SchemaId) -> Result<TableId> {
        match &self.temporary {
            Some(objects) if schema == SchemaId::TEMPORARY => Ok(TableId(objects.lock().allocate())),
            _ => Ok(TableId(self.allocate().await?)),
        }
    }

    async fn allocate(&self) -> Result<u32> {
        CatalogStore::allocate_oid(&*self.cluster).await.map_err(catalog_error)
    }

    fn timestamp(&self) -> Result<Timestamp> {
        Ok(self.kv.now().map_err(sql_error)?.latest())
    }

    /// A statement for the expressions of a change, on a catalog and in a transaction.
    fn statement(
        &self,
        txn: Arc<dyn KvTxn>,
        catalog: Arc<CatalogSnapshot>,
        planned: &Arc<PlannedStatement>,
    ) -> Statement {
        let mut eval = EvalContext::new(self.time_zone.clone(), self.now, self.random);
        eval.date_style = self.date_style;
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
            deferred: Deferred::default(),
        };
        Statement::new(planned.clone(), environment)
    }

    /// A snapshot of the rows and the catalog as they are.
    async fn reading(&self, planned: &Arc<PlannedStatement>) -> Result<Statement> {
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let txn = Arc::from(self.kv.begin_read_only(options));
        Ok(self.statement(txn, guard.snapshot().clone(), planned))
    }

    /// Splits a table into as many shards as the setting says, once the transaction that has made it is committed.
    ///
    /// # Errors
    /// A shard can't be split now. The table is whole.
    pub async fn split(&self, table: &TableDesc) -> Result<()> {
        create::split(self, table).await
    }

    /// Runs a change outside of transaction blocks.
    pub fn run<'a>(
        &'a self,
        ddl: &'a Ddl,
        planned: &'a Arc<PlannedStatement>,
    ) -> BoxFuture<'a, Result<DdlOutcome>> {
        Box::pin(async move {
            let mut outcome = DdlOutcome::default();
            self.wait_turn(&self.tables_of(ddl).await?).await?;
            if Box::pin(self.change_small_table(ddl, planned)).await? {
                return Ok(outcome);
            }
            match ddl {
                Ddl::Nothing => {}
                Ddl::CreateTable(table) => {
                    let (desc, sequences) = create::table(self, table).await?;
                    let guard = self.catalog.acquire().await.map_err(sql_error)?;
                    let mut changes = create::changes(guard.snapshot(), desc.clone())?;
                    changes.extend(sequences);
                    drop(guard);
                    self.change(changes).await?;
                    create::split(self, &desc).await?;
                }
                Ddl::CreateIndex { table, index, more, .. } => {
                    let indexes: Vec<&NewIndex> = std::iter::once(index).chain(more).collect();
                    index::create(self, table, &indexes).await?;
                }
                Ddl::DropIndex { indexes } => {
                    let (others, indexes) = apart(indexes);
                    for (table, index) in others {
                        // With another one made for the foreign key.
                        alter::online(self, &table, &[AlterAction::DropUnique { index }], planned).await?;
                    }
                    if !indexes.is_empty() {
                        let changes = index::remove(self, &indexes).await?;
                        self.change(changes).await?;
                    }
                }
                Ddl::AlterTable { table, actions } => {
                    alter::online(self, table, actions, planned).await?;
                }
                Ddl::AlterDomain(altered) => domain::online(self, altered, planned).await?,
                Ddl::Several(changes) => partition::in_steps(self, changes, planned).await?,
                Ddl::CreateTableAs { .. } | Ddl::Refresh { .. } | Ddl::Truncate { .. } => {
                    return Err(SqlError::internal("statements with rows run in the session's transaction"));
                }
                Ddl::DropDatabase { database, .. } => {
                    let slots = Slots::new(self.kv.clone(), self.session.retention());
                    let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
                    if let Some(database) = catalog.database_by_id(*database) {
                        slots.check_idle(database).await?;
                    }
                    let changes = self.simple_changes(ddl, &catalog).await?;
                    self.change(changes).await?;
                    slots.drop_all_of(*database).await?;
                }
                _ => {
                    let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
                    let changes = self.simple_changes(ddl, &catalog).await?;
                    self.change(changes).await?;
                }
            }
            outcome.notices.clear();
            Ok(outcome)
        })
    }

    /// Waits until no job has a table of the change for itself.
    ///
    /// # Errors
    /// 40001 where there was one: the change is to be planned again.
    pub async fn wait_for(&self, ddl: &Ddl) -> Result<()> {
        self.wait_turn(&self.tables_of(ddl).await?).await
    }

    /// The tables that a change must have for itself.
    async fn tables_of(&self, ddl: &Ddl) -> Result<Vec<TableId>> {
        Ok(match ddl {
            Ddl::CreateIndex { table, .. }
            | Ddl::Refresh { table, .. }
            | Ddl::RenameIndex { table, .. }
            | Ddl::AlterTable { table, .. } => vec![table.id],
            Ddl::DropIndex { indexes } => indexes.iter().map(|(table, _)| table.id).collect(),
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => {
                let parts = dropped.parts.iter().map(|(id, _)| TableId(id.0));
                dropped.tables.iter().map(|table| table.id).chain(parts).collect()
            }
            Ddl::DropDatabase { database, .. } => {
                let guard = self.catalog.acquire().await.map_err(sql_error)?;
                let snapshot = guard.snapshot();
                let is_in = |t: &&TableRef| {
                    snapshot.schema_by_id(t.schema).is_some_and(|schema| schema.database == *database)
                };
                snapshot.tables().filter(is_in).map(|table| table.id).collect()
            }
            Ddl::Several(changes) => {
                let mut tables = Vec::new();
                for change in changes {
                    tables.extend(Box::pin(self.tables_of(change)).await?);
                }
                tables
            }
            Ddl::Nothing
            | Ddl::ChangeOwner { .. }
            | Ddl::Comment { .. }
            | Ddl::Grant(_)
            | Ddl::Roles(_)
            | Ddl::Secure { .. }
            | Ddl::Triggers { .. }
            | Ddl::Extensions { .. }
            | Ddl::Hint { .. }
            | Ddl::Locality { .. }
            | Ddl::Placement { .. }
            | Ddl::Regions { .. }
            | Ddl::CreateDatabase { .. }
            | Ddl::CreateSchema { .. }
            | Ddl::RenameSchema { .. }
            | Ddl::AlterSequence { .. }
            | Ddl::CreateObject(_)
            | Ddl::ReplaceObject(_)
            | Ddl::AlterDomain(_)
            | Ddl::CreateTableAs { .. }
            | Ddl::Truncate { .. } => Vec::new(),
            // Its rows are to lie among the parent's, wherever those are, or refer to them.
            Ddl::CreateTable(table) => {
                let referenced = table.foreign_keys.iter().filter_map(|k| Some(k.parent.as_ref()?.id));
                let whole = table.partition.iter().map(|(parent, _)| *parent);
                table.interleave.iter().map(|i| i.parent).chain(referenced).chain(whole).collect()
            }
        })
    }
}

type Indexes = Vec<(TableRef, IndexId)>;

/// Indexes to be dropped: those that a foreign key needs another one for, and the rest.
fn apart(indexes: &[(TableRef, IndexId)]) -> (Indexes, Indexes) {
    indexes.iter().cloned().partition(|(table, id)| foreign_key::needs_another(table, *id))
}

/// A statement of nothing, for reads that no statement asks for.
fn placeholder() -> PlannedStatement {
    PlannedStatement {
        plan: StatementPlan::Ddl(Box::new(Ddl::Nothing)),
        param_types: Vec::new(),
        columns: None,
        tag: CommandTag::Plain(""),
        ctes: Vec::new(),
        uses: Vec::new(),
        needs: Default::default(),
        is_read_only: true,
        single_operation: false,
        writes_apart: false,
        locks_for_session: false,
        has_effects: false,
        writes_by_calls: false,
        is_costly: false,
        cacheable: false,
        as_of: None,
        notices: Vec::new(),
        probes: Vec::new(),
    }
}
