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
//! Inside a transaction block a change is a part of the block's transaction, and later statements of the block are
//! planned on a catalog that has it. There it reads the table's rows under shared locks, which the block holds until just
//! below the activation (docs/decisions/0022): whoever writes a row needs its primary key exclusively, so that no row
//! is written on the old schema any more once a change has looked at the table.

mod activate;
mod alter;
mod analyze;
mod backfill;
mod backup;
mod clean;
mod constrain;
mod create;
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

pub use backup::Names;
pub use jobs::{Directive, Running, is_outage};
pub use pace::Pace;

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{
    CatalogCache, CatalogChange, CatalogError, CatalogGuard, CatalogSnapshot, CatalogStore, DatabaseDesc,
    DatabaseId, IndexId, Job, JobSession, Notes, Object, ObjectId, PUBLIC_OWNER, Part, SchemaDesc, SchemaId,
    TableDesc, TableId, TableRef, Temporary, TriggerEvent, TypeKind,
};
use meridian_datum::{DateStyle, EvalContext, Result, SqlError, SqlState, TimeZone};
use meridian_kv_api::{Cluster, Kv, KvTxn, ReadBound, ReadOnlyOptions};
use meridian_plan::ddl::{AlterAction, CreateTable, Ddl, Dropped, NewIndex};
use meridian_plan::planned::CommandTag;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use crate::cancel::CancelHandle;
use crate::context::{Environment, Statement};
use crate::dml::Triggers;
use crate::foreign_keys::Deferred;
use crate::kv_error::sql_error;
use crate::memory::{MemoryAccount, MemoryLimits};
use crate::session_view::SessionView;
use crate::slots::Slots;

/// The mark of a table whose rows are being rewritten.
const LOCKED: &str = "meridian_rewriting";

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

/// Whether a table refuses writes at this version of its descriptor.
pub(crate) fn check_writable(table: &TableDesc) -> Result<()> {
    if table.storage_parameters.iter().any(|(n, _)| n == LOCKED) {
        return Err(SqlError::new(
            SqlState::SERIALIZATION_FAILURE,
            format!("relation \"{}\" is being rewritten by a schema change", table.name),
        )
        .with_hint("The statement might succeed if retried."));
    }
    Ok(())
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
            refuse_fault(table, table.fault())
        }
        _ => Ok(()),
    })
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
        let publish = async {
            self.cluster.publish_catalog(version).await.map_err(sql_error)?;
            self.catalog.publish(version).await.map_err(catalog_error)
        };
        self.cancel.guard(publish).await?
    }

    /// Commits a transaction block that has changed the catalog, and returns once the change is in force. The block was
    /// planned on `guard` and has used the objects `used`; nobody else changes the catalog since its first change, whose
    /// lock it holds. It gets more time where it has lost `attempts` attempts.
    ///
    /// Where plans of others rely on what was changed, the block commits just below the activation and holds its locks
    /// until then (docs/decisions/0022): a writer on the old version that met the locks finds no timestamp left, so that
    /// nobody undoes what the block did to rows, or has done since it looked at them.
    pub async fn commit_block(
        &self,
        txn: &dyn KvTxn,
        change: BlockChange,
        guard: &CatalogGuard,
        used: &[ObjectId],
        attempts: u32,
    ) -> Result<Option<Timestamp>> {
        let needs = self.block_needs(attempts);
        // Where the version before it is yet to take effect, it does so together with that.
        let since = CatalogStore::version(txn).await.map_err(catalog_error)?.valid_from;
        let mut at = None;
        if change.concerns_plans {
            at = Some(self.fence_block(needs, txn.written_bytes()).await?);
        }
        if let Some(at) = at {
            self.stamp(txn, at).await.map_err(catalog_error)?;
        }
        // What takes long comes before the permit, which lasts no longer than the schema lease.
        self.cancel.guard(txn.send_ahead()).await?.map_err(sql_error)?;
        if let Some(at) = at {
            self.cancel.guard(self.wait_until(at.saturating_sub(needs))).await??;
        }
        let permit = self.catalog.commit_permit(guard, used).await.map_err(sql_error)?;
        let permit = permit.ok_or_else(outdated_plan)?;
        txn.limit_commit_timestamp(permit.limit());
        if let Some(at) = at {
            txn.raise_commit_timestamp(at.prev());
        }
        let committed = self.cancel.commit(txn).await;
        if !crate::is_ambiguous(&committed) {
            permit.end();
        }
        let committed = committed?;
        self.in_force(change.version, at.unwrap_or(since)).await.map_err(activate::never_again)?;
        Ok(committed)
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
    pub async fn run(&self, ddl: &Ddl, planned: &Arc<PlannedStatement>) -> Result<DdlOutcome> {
        let mut outcome = DdlOutcome::default();
        self.wait_turn(&self.tables_of(ddl).await?).await?;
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
            Ddl::DropDatabase { database } => {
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
            Ddl::DropDatabase { database } => {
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

    /// Changes of descriptors alone, on a catalog.
    async fn simple_changes(&self, ddl: &Ddl, catalog: &CatalogSnapshot) -> Result<Vec<CatalogChange>> {
        Ok(match ddl {
            Ddl::CreateDatabase { name, owner, regions, hints } => {
                self.check_regions(None, regions.as_ref()).await?;
                let id = DatabaseId(self.allocate().await?);
                let public = SchemaId(self.allocate().await?);
                let owner = owner.clone().unwrap_or_else(|| self.owner.to_string());
                vec![
                    CatalogChange::CreateDatabase(DatabaseDesc {
                        id,
                        name: name.clone(),
                        owner,
                        notes: Notes { regions: regions.clone(), hints: hints.clone(), ..Notes::default() },
                    }),
                    CatalogChange::CreateSchema(SchemaDesc {
                        id: public,
                        database: id,
                        name: "public".to_owned(),
                        owner: PUBLIC_OWNER.to_owned(),
                        notes: Notes::default(),
                    }),
                ]
            }
            Ddl::DropDatabase { database } => {
                let snapshot = catalog;
                let schemas: Vec<SchemaId> =
                    snapshot.schemas().filter(|s| s.database == *database).map(|s| s.id).collect();
                let dropped: Vec<TableRef> =
                    snapshot.tables().filter(|t| schemas.contains(&t.schema)).cloned().collect();
                let objects = snapshot.objects().filter(|o| snapshot.database_of(o) == Some(*database));
                let mut changes: Vec<CatalogChange> =
                    objects.map(|o| CatalogChange::DropObject(o.id())).collect();
                changes.extend(self.drop_tables(&dropped).await?);
                changes.extend(schemas.into_iter().map(CatalogChange::DropSchema));
                changes.push(CatalogChange::DropDatabase(*database));
                changes
            }
            Ddl::CreateSchema { database, name, owner } => vec![CatalogChange::CreateSchema(SchemaDesc {
                id: SchemaId(self.allocate().await?),
                database: *database,
                name: name.clone(),
                owner: owner.clone().unwrap_or_else(|| self.owner.to_string()),
                notes: Notes::default(),
            })],
            Ddl::RenameSchema { schema, name } => {
                vec![CatalogChange::ReplaceSchema(SchemaDesc { name: name.clone(), ..schema.clone() })]
            }
            Ddl::Comment { object, part, text } => {
                let mut notes = catalog.notes(*object).ok_or_else(outdated_plan)?.clone();
                notes.comment(*part, text.clone());
                catalog.annotated(*object, notes).into_iter().collect()
            }
            Ddl::Grant(granted) => roles::grant(catalog, granted)?,
            Ddl::ChangeOwner { objects, owner } => roles::change_owner(catalog, objects, owner)?,
            Ddl::DropOwned { dropped, roles, .. } => {
                let mut changes = self.drop_all(dropped, catalog).await?;
                let tables = dropped.tables.iter().map(|t| t.id.into());
                let schemas = dropped.schemas.iter().map(|id| ObjectId::from(*id));
                let gone = tables.chain(schemas).chain(dropped.objects.iter().map(|o| o.id()));
                let database = &self.job_session.database;
                changes.extend(roles::forget_roles(catalog, database, roles, &gone.collect()));
                changes
            }
            Ddl::Secure { table, security } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.security = security.clone();
                let policies: BTreeSet<u32> = security.policies.iter().map(|p| p.oid).collect();
                notes.comments.retain(|part, _| match part {
                    Part::Policy(oid) => policies.contains(oid),
                    _ => true,
                });
                for policy in notes.security.policies.iter_mut().filter(|p| p.oid == 0) {
                    policy.oid = self.allocate().await?;
                }
                notes.revocations += 1;
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Triggers { table, triggers } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.triggers.clone_from(triggers);
                let known: BTreeSet<u32> = triggers.iter().map(|t| t.oid).collect();
                notes.comments.retain(|part, _| match part {
                    Part::Trigger(oid) => known.contains(oid),
                    _ => true,
                });
                for trigger in notes.triggers.iter_mut().filter(|t| t.oid == 0) {
                    trigger.oid = self.allocate().await?;
                }
                // Whoever writes on an older version would not call them.
                notes.revocations += 1;
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Hint { table, hints } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.hints.clone_from(hints);
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Locality { table, locality } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.locality = Some(locality.clone());
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Regions { database, regions } => {
                let mut notes = catalog.notes((*database).into()).ok_or_else(outdated_plan)?.clone();
                self.check_regions(notes.regions.as_ref(), regions.as_ref()).await?;
                notes.regions.clone_from(regions);
                catalog.annotated((*database).into(), notes).into_iter().collect()
            }
            Ddl::Extensions { database, extensions } => {
                let mut notes = catalog.notes((*database).into()).ok_or_else(outdated_plan)?.clone();
                notes.extensions.clone_from(extensions);
                catalog.annotated((*database).into(), notes).into_iter().collect()
            }
            Ddl::Roles(changes) => self.role_changes(changes, catalog).await?,
            Ddl::Drop(dropped) => self.drop_all(dropped, catalog).await?,
            Ddl::CreateObject(object) => {
                let mut object = object.clone();
                let head = object.head_mut();
                head.id = self.allocate_table(head.schema).await?.into();
                head.owner = self.owner.to_string();
                if let Object::Type(ty) = &mut object {
                    let ty = Arc::make_mut(ty);
                    ty.array_oid = self.allocate().await?;
                    if let TypeKind::Composite(composite) = &mut ty.kind {
                        composite.relation = self.allocate().await?;
                    }
                    if let TypeKind::Range(range) = &mut ty.kind
                        && let Some((schema, name)) = range.new_multirange.take()
                    {
                        range.multirange = self.allocate_table(schema).await?.into();
                        let head =
                            meridian_catalog::Head { id: range.multirange, schema, name, ..ty.head.clone() };
                        let (array_oid, kind) = (self.allocate().await?, TypeKind::Multirange(ty.head.id));
                        let many =
                            Object::Type(Arc::new(meridian_catalog::TypeDesc { head, array_oid, kind }));
                        return Ok(vec![
                            CatalogChange::CreateObject(object),
                            CatalogChange::CreateObject(many),
                        ]);
                    }
                }
                vec![CatalogChange::CreateObject(object)]
            }
            Ddl::ReplaceObject(object) => vec![CatalogChange::ReplaceObject(object.clone())],
            Ddl::AlterSequence { sequence, restart } => vec![self.alter_sequence(sequence, *restart).await?],
            Ddl::RenameIndex { table, index, name } => {
                let mut desc = table.next();
                if *index == desc.primary.id {
                    desc.primary.name = name.clone();
                } else if let Some(i) = desc.indexes.iter_mut().find(|i| i.id == *index) {
                    i.name = name.clone();
                }
                vec![CatalogChange::ReplaceTable(Box::new(desc))]
            }
            _ => return Err(SqlError::internal("this change is not one of descriptors alone")),
        })
    }

    async fn drop_all(&self, dropped: &Dropped, catalog: &CatalogSnapshot) -> Result<Vec<CatalogChange>> {
        let mut changes = self.drop_tables(&dropped.tables).await?;
        changes.extend(dropped.objects.iter().map(|o| CatalogChange::DropObject(o.id())));
        let mut parts = dropped.parts.as_slice();
        while let Some(&(id, _)) = parts.first() {
            let (own, others) = parts.split_at(parts.partition_point(|(other, _)| *other <= id));
            if matches!(catalog.object(id), Some(Object::Publication(_))) {
                changes.extend(without_members(catalog, own));
                parts = others;
                continue;
            }
            if let Some(view) = catalog.object(id) {
                // It has no parts that go by themselves but triggers.
                let mut notes = view.head().notes.clone();
                notes.triggers.retain(|trigger| !own.contains(&(id, Part::Trigger(trigger.oid))));
                notes.revocations += 1;
                changes.extend(catalog.annotated(id, notes));
                parts = others;
                continue;
            }
            let table = catalog.table(TableId(id.0)).ok_or_else(outdated_plan)?;
            let mut next = table.next();
            own.iter().for_each(|(_, part)| next.remove(*part));
            for index in table.indexes.iter().filter(|i| next.index(i.id).is_none()) {
                changes.push(self.clean_table_later(table, Some(index.id)).await?);
            }
            changes.push(CatalogChange::ReplaceTable(Box::new(next)));
            parts = others;
        }
        changes.extend(dropped.schemas.iter().copied().map(CatalogChange::DropSchema));
        Ok(changes)
    }

    /// Descriptors of dropped tables, which give up their names, and the removal of their rows. Until old versions are
    /// collected, the tables can be read as of a time before.
    async fn drop_tables(&self, tables: &[TableRef]) -> Result<Vec<CatalogChange>> {
        let now = self.timestamp()?;
        let mut changes = Vec::with_capacity(tables.len() * 2);
        for table in tables {
            let mut desc = table.next();
            desc.dropped_at = Some(now);
            changes.push(CatalogChange::ReplaceTable(Box::new(desc)));
            changes.push(self.clean_table_later(table, None).await?);
        }
        Ok(changes)
    }

    /// Runs a change as a part of an open transaction. `committed` is the catalog without the transaction's changes.
    pub async fn run_in_transaction(
        &self,
        ddl: &Ddl,
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<DdlOutcome> {
        let mut outcome = DdlOutcome::default();
        self.check_turn(&self.tables_of(ddl).await?).await?;
        match ddl {
            Ddl::Nothing => return Ok(outcome),
            Ddl::Several(changes) => return self.run_several(changes, statement, committed).await,
            Ddl::Truncate { tables, restart } => {
                let triggers: Vec<Triggers> =
                    tables.iter().filter_map(|table| Triggers::of(statement, table)).collect();
                for triggers in &triggers {
                    triggers.before_statement(statement, TriggerEvent::Truncate, &[]).await?;
                }
                for table in tables {
                    check_writable(table)?;
                    rows::truncate(statement, table).await?;
                }
                rows::mark_truncated(statement, tables).await?;
                for triggers in &triggers {
                    triggers.after_statement(statement, TriggerEvent::Truncate, &[]).await?;
                }
                statement.settle().await?;
                if !restart.is_empty() {
                    let changes = self.restart(restart).await?;
                    self.apply(statement, committed, changes, &mut outcome).await?;
                }
                return Ok(outcome);
            }
            Ddl::CreateTable(table) => {
                let (desc, sequences) = create::table(self, table).await?;
                let mut changes = create::changes(&statement.catalog, desc.clone())?;
                changes.extend(sequences);
                self.apply(statement, committed, changes, &mut outcome).await?;
                self.note_on_commit(table, desc.id);
                outcome.made = (!desc.id.is_temporary()).then(|| Box::new(desc));
            }
            Ddl::CreateTableAs { table, query, with_data } => {
                let (desc, _) = create::table(self, table).await?;
                self.apply(
                    statement,
                    committed,
                    vec![CatalogChange::CreateTable(Box::new(desc.clone()))],
                    &mut outcome,
                )
                .await?;
                self.note_on_commit(table, desc.id);
                if *with_data {
                    let snapshot = outcome.catalog();
                    outcome.rows = create::fill(statement, snapshot, desc.id, query).await?;
                }
            }
            Ddl::Refresh { table, query, with_data } => {
                check_writable(table)?;
                // The rows go to a storage that is read from the activation on. Until then readers have the old ones.
                let mut desc = table.next();
                desc.storage = TableId(self.allocate().await?);
                if let Some(view) = desc.materialized.as_deref_mut() {
                    view.is_populated = *with_data;
                }
                let clean = self.clean_storage_later(table).await?;
                let changes = vec![CatalogChange::ReplaceTable(Box::new(desc)), clean];
                self.apply(statement, committed, changes, &mut outcome).await?;
                if *with_data {
                    let snapshot = outcome.changed.as_ref().expect("the catalog was changed").1.clone();
                    outcome.rows = create::fill(statement, snapshot, table.id, query).await?;
                }
            }
            Ddl::CreateIndex { table, index, more, .. } => {
                check_writable(table)?;
                let indexes: Vec<&NewIndex> = std::iter::once(index).chain(more).collect();
                let (desc, ids) = index::add_public(self, table, &indexes).await?;
                self.apply(
                    statement,
                    committed,
                    vec![CatalogChange::ReplaceTable(Box::new(desc.clone()))],
                    &mut outcome,
                )
                .await?;
                let snapshot = outcome.catalog();
                let filled = index::backfill_in_transaction(statement, &snapshot, &desc, &ids).await;
                filled.map_err(hint_at_limit)?;
            }
            Ddl::DropIndex { indexes } => {
                if let Some((table, _)) = apart(indexes).0.first() {
                    let message = format!("a foreign key of table \"{}\" needs the index", table.name);
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_hint("Make another index of the same columns first, or drop this one outside of the block."));
                }
                let changes = index::remove(self, indexes).await?;
                self.apply(statement, committed, changes, &mut outcome).await?;
            }
            Ddl::AlterDomain(altered) => {
                let changes = vec![CatalogChange::ReplaceObject(altered.after.clone())];
                self.apply(statement, committed, changes, &mut outcome).await?;
                domain::check(statement, altered).await?;
            }
            Ddl::AlterTable { table, actions } => {
                check_writable(table)?;
                let alteration = alter::plan(self, statement, table, actions).await?;
                let changes = alteration.changes(self, table).await?;
                self.apply(statement, committed, changes, &mut outcome).await?;
                let snapshot = outcome.catalog();
                let rows = alter::rows_in_transaction(statement, snapshot, table, &alteration).await;
                rows.map_err(hint_at_limit)?;
                if table.id.is_temporary() && alteration.rewrites {
                    rows::truncate(statement, table).await?;
                }
            }
            _ => {
                if let Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } = ddl {
                    // Rows of others are removed by a job.
                    for table in dropped.tables.iter().filter(|table| table.id.is_temporary()) {
                        rows::truncate(statement, table).await?;
                    }
                }
                let changes = self.simple_changes(ddl, &statement.catalog).await?;
                self.apply(statement, committed, changes, &mut outcome).await?;
            }
        }
        Ok(outcome)
    }

    /// Runs changes one after the other, each on the catalog that those before it have left.
    async fn run_several(
        &self,
        changes: &[Ddl],
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<DdlOutcome> {
        let mut all = DdlOutcome::default();
        let mut catalog = statement.catalog.clone();
        for change in changes {
            let step = self.statement(statement.txn.clone(), catalog.clone(), &statement.planned);
            let outcome = Box::pin(self.run_in_transaction(&change.on(&catalog), &step, committed)).await?;
            all.notices.extend(outcome.notices);
            all.made = outcome.made.or(all.made);
            if let Some((change, next)) = outcome.changed {
                let concerned = all.changed.as_ref().is_some_and(|(earlier, _)| earlier.concerns_plans);
                let concerns_plans = change.concerns_plans || concerned;
                catalog = next.clone();
                all.changed = Some((BlockChange { concerns_plans, ..change }, next));
            }
        }
        Ok(all)
    }

    fn note_on_commit(&self, table: &CreateTable, id: TableId) {
        if let Some(objects) = self.temporary.as_ref().filter(|_| id.is_temporary()) {
            objects.lock().set_on_commit(id, table.on_commit);
        }
    }

    /// Buffers changes of descriptors in a transaction and reads the catalog back as the transaction sees it.
    async fn apply(
        &self,
        statement: &Statement,
        committed: &CatalogSnapshot,
        changes: Vec<CatalogChange>,
        outcome: &mut DdlOutcome,
    ) -> Result<()> {
        check_changes(&changes)?;
        let changes = roles::with_default_privileges(changes, &statement.catalog);
        let (temporary, changes): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(CatalogChange::is_temporary);
        let mut catalog = statement.catalog.clone();
        let mut stored = None;
        if !changes.is_empty() {
            let txn = &*statement.txn;
            let concerns_plans = changes.iter().any(|c| activate::concerns_plans(c, committed));
            let version =
                CatalogStore::apply_planned(txn, self.planned_on, changes).await.map_err(catalog_error)?;
            catalog =
                Arc::new(CatalogStore::load_after(txn, &statement.catalog).await.map_err(catalog_error)?);
            stored = Some(BlockChange { version: version.version, concerns_plans });
        }
        if let Some(objects) = &self.temporary {
            let mut objects = objects.lock();
            objects.apply(temporary).map_err(catalog_error)?;
            catalog = objects.over(&catalog);
        }
        match stored {
            Some(change) => outcome.changed = Some((change, catalog)),
            None => outcome.temporary = Some(catalog),
        }
        Ok(())
    }
}

type Indexes = Vec<(TableRef, IndexId)>;

/// Indexes to be dropped: those that a foreign key needs another one for, and the rest.
fn apart(indexes: &[(TableRef, IndexId)]) -> (Indexes, Indexes) {
    indexes.iter().cloned().partition(|(table, id)| foreign_key::needs_another(table, *id))
}

/// A transaction was planned on a version of the catalog that is over.
#[cold]
pub fn outdated_plan() -> SqlError {
    SqlError::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not serialize access due to a concurrent schema change",
    )
    .with_hint("The transaction might succeed if retried.")
}

/// What a transaction writes has a limit, which the jobs of changes outside of blocks do not know.
fn hint_at_limit(e: SqlError) -> SqlError {
    if e.state == SqlState::PROGRAM_LIMIT_EXCEEDED {
        e.with_hint(
            "Run the schema change outside of a transaction block, where it writes in many transactions; several \
             statements that are sent as one are a block, too.",
        )
    } else {
        e
    }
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
        cacheable: false,
        as_of: None,
        notices: Vec::new(),
        probes: Vec::new(),
    }
}
