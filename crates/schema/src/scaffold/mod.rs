//! Online changes inside a transaction block (docs/decisions/0117).
//!
//! ```text
//!   statement   claims -> the draft gets the final descriptor
//!                      -> a scaffold is committed outside the block -> the job reads the rows -> ready
//!   COMMIT      the final descriptors replace the scaffolds, and the job ends: one commit
//!   otherwise   the scaffolds are undone: by the session, or by the node that adopts the job
//! ```
//!
//! - **M-3.** Other sessions see all of a block or nothing. A scaffold is in no catalog, and never refuses or acts.
//! - **M-4.** No scaffold outlives its block by more than a job's lease and one activation.
//!
//! `method` decides how a statement treats the rows, `design` derives its scaffold, and `job` builds and undoes it.
//! `lone` runs a statement that has no block. This file keeps the block's list of steps, which savepoints shorten and
//! retries reuse.

mod design;
mod job;
mod lone;
mod method;
mod needless;
mod numbers;
mod passing;

pub(crate) use design::compare_alike;
pub(crate) use job::{fence_writers, undo_abandoned};
pub(crate) use method::Obstacle;
pub use passing::Passage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, Claims, Draft, Holds, Numbered, ObjectId, TableDesc, TableId, TableRef,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::table::{check_writable, unfinished_change};
use meridian_exec::{Statement, outdated_plan, sql_error};
use meridian_keys::JobId;
use meridian_plan::ddl::Ddl;
use parking_lot::Mutex;

use self::job::BlockJob;
use self::method::{Method, Site};
use crate::alter::Alteration;
use crate::{DdlOutcome, DdlServices, alter, catalog_error};

/// A schema change's access to scaffolds.
#[derive(Clone, Default)]
pub struct Scaffolding {
    /// The scaffolds of the change's transaction. Without them, a change in a transaction locks its table.
    pub block: Option<Arc<Scaffolds>>,
    /// The tables whose writers the transaction has stopped already.
    pub locked: Vec<TableId>,
    /// The transaction's table locks, once it guards or locks a table.
    pub table_locks: Option<Arc<crate::TableLocks>>,
    /// At a block's commit: the tables that it guards.
    pub guarded: Vec<TableId>,
    /// `schema_change_locking` is `refuse`.
    pub refuses_locking: bool,
    /// The statement is the first of an implicit transaction, which can wait for a job by running again.
    pub may_wait: bool,
    /// The claims of other statements that the change passes.
    pub passage: Passage,
    /// In a block's job: its id. The job changes tables under the block's claims.
    pub job: Option<JobId>,
    /// In a block's job: the catalog and the descriptor by which it reads rows. They have the block's names.
    pub subject: Option<(Arc<CatalogSnapshot>, TableRef)>,
}

/// The scaffolds of one transaction, through all its attempts. Dropping them undoes them in the background.
#[derive(Default)]
pub struct Scaffolds(Mutex<State>);

#[derive(Default)]
struct State {
    job: Option<Arc<BlockJob>>,
    /// The transaction's changes of committed tables, in order. Those from [`Draft::table_changes`] on are left from
    /// before a rollback or a retry.
    steps: Vec<Step>,
    /// The tables that a lone statement has claimed. Empty in a block.
    claimed: BTreeSet<TableId>,
    /// The error of the last step that has failed, for the job's record.
    failure: Option<SqlError>,
}

/// One CREATE INDEX or ALTER TABLE.
#[derive(Clone)]
struct Step {
    statement: Arc<str>,
    /// The stored descriptor before the step.
    host: TableRef,
    /// The next column number and the next index number that the step began with.
    numbers: (u32, u32),
    /// The block's descriptor after the step.
    result: TableRef,
    /// The serial and identity columns that the step adds.
    numbered: Vec<Numbered>,
    progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The step has no scaffold, and takes no lock.
    Direct,
    Locked,
    Building,
    Ready,
}

impl Step {
    fn has_scaffold(&self) -> bool {
        matches!(self.progress, Progress::Building | Progress::Ready)
    }
}

impl Scaffolds {
    /// The job, if the transaction has begun one.
    pub fn job(&self) -> Option<JobId> {
        Some(self.0.lock().job.as_ref()?.id())
    }

    /// The tables that have a scaffold of the transaction. No other session can change them.
    pub fn tables(&self) -> Vec<ObjectId> {
        self.0.lock().job.as_ref().map(|job| job.tables()).unwrap_or_default()
    }

    /// Checks that the scaffolds of `job`, on which a draft relies, still stand.
    ///
    /// # Errors
    /// 57014 after CANCEL JOB. A conflict if the lease has ended; the next attempt then begins a new job.
    pub fn check(&self, job: JobId) -> Result<()> {
        let mut state = self.0.lock();
        match state.job.as_ref().filter(|own| own.id() == job) {
            Some(own) if own.is_cancelled() => return Err(crate::jobs::cancelled()),
            Some(own) if !own.is_lost() => return Ok(()),
            Some(_) => drop(std::mem::take(&mut *state).undo()),
            None => {}
        }
        Err(SqlError::conflict("the job of this transaction's schema changes has lost its lease")
            .with_hint("The transaction might succeed if retried."))
    }

    /// Undoes the scaffolds of all steps but the first `kept`. The tables stay reserved for the transaction.
    pub fn undo_from(&self, kept: usize) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (job, hosts) = {
                let state = self.0.lock();
                // The earliest step of each table comes last, and wins.
                let undone = state.steps.iter().skip(kept).rev().filter(|step| step.has_scaffold());
                let hosts: BTreeMap<TableId, TableRef> =
                    undone.map(|s| (s.host.id, s.host.clone())).collect();
                (state.job.clone(), hosts)
            };
            if let Some(job) = job.filter(|_| !hosts.is_empty()) {
                job.restore(hosts.into_values().collect()).await?;
            }
            self.0.lock().steps.truncate(kept);
            Ok(())
        })
    }

    /// Undoes all scaffolds and ends the job. If that fails, the node that adopts the job does it.
    pub fn undo(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let undoing = std::mem::take(&mut *self.0.lock()).undo();
            if let Some(task) = undoing {
                let _ = task.await;
            }
        })
    }

    /// Adds the end of the job to a draft that is about to commit. The store refuses that commit if another node has
    /// adopted the job.
    pub(crate) async fn end_with(&self, draft: &mut Draft) -> Result<()> {
        let Some(id) = draft.scaffold_job() else { return Ok(()) };
        self.check(id)?;
        self.undo_from(draft.table_changes).await?;
        let state = self.0.lock();
        assert!(state.steps.iter().all(|step| step.progress != Progress::Building), "scaffolds are ready");
        let job = state.job.as_ref().expect("the job was checked");
        // The record tells the outcome of its statement, which may have given up its scaffold and taken locks.
        let statement = job.statement();
        let takes_effect =
            state.steps.iter().any(|step| step.has_scaffold() || *step.statement == *statement);
        let error = (!takes_effect).then(|| state.failure.clone().unwrap_or_else(rolled_back));
        draft.apply(vec![job.ended(error.as_ref())?], &Claims::default()).map_err(catalog_error)
    }

    /// Forgets the scaffolds, which a commit has replaced.
    pub(crate) fn forget(&self) {
        *self.0.lock() = State::default();
    }
}

impl State {
    fn undo(self) -> Option<tokio::task::JoinHandle<()>> {
        Some(self.job?.undo(self.failure.unwrap_or_else(rolled_back)))
    }
}

impl Drop for Scaffolds {
    fn drop(&mut self) {
        drop(std::mem::take(self.0.get_mut()).undo());
    }
}

fn rolled_back() -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, "the schema change was rolled back with its transaction")
}

/// Makes a change wait while one of its tables has a scaffold of another transaction. The claims alone would not do:
/// a block gives them up between its attempts, and its scaffolds outlast it if its node dies.
pub(crate) fn wait_for_others(
    tables: impl IntoIterator<Item = TableId>,
    catalog: &CatalogSnapshot,
    own: Option<JobId>,
) -> Result<()> {
    let mut tables = tables.into_iter().filter_map(|id| catalog.table(id));
    let taken = tables.find(|table| table.scaffold_job().is_some_and(|job| Some(job) != own));
    taken.map_or(Ok(()), |table| Err(unfinished_change(table)))
}

/// The tables whose descriptors the changes replace.
pub(crate) fn replaced_tables(changes: &[CatalogChange]) -> impl Iterator<Item = TableId> + '_ {
    changes.iter().filter_map(|change| match change {
        CatalogChange::ReplaceTable(table) => Some(table.id),
        _ => None,
    })
}

/// A copy of the table that gives out these numbers next.
fn numbered(table: &TableDesc, (next_column, next_index): (u32, u32)) -> TableRef {
    Arc::new(TableDesc { next_column, next_index, ..table.clone() })
}

/// The table without the ids that each attempt allocates anew, and without what a scaffold or an annotation changes.
fn shape(table: &TableDesc) -> TableDesc {
    let mut table = TableDesc { storage: table.id, notes: Default::default(), ..table.clone() };
    (table.version, table.valid_from) = (0, meridian_types::Timestamp::ZERO);
    table.owner.clear();
    for index in std::iter::once(&mut table.primary).chain(&mut table.indexes) {
        (index.oid, index.constraint_oid) = (0, index.constraint_oid.map(|_| 0));
    }
    table.checks.iter_mut().for_each(|check| check.oid = 0);
    table.foreign_keys.iter_mut().for_each(|key| key.oid = 0);
    table
}

/// `true` if two stored descriptors are the same without their scaffolds. With `may_annotate`, annotations may lie between.
fn is_same_host(one: &TableDesc, other: &TableDesc, may_annotate: bool) -> bool {
    let (one, other) = (one.without_scaffold(), other.without_scaffold());
    one.version == other.version || may_annotate && one.is_like(&other)
}

/// `true` for a table that the transaction has made and not written, and that is neither nested nor partitioned.
fn is_new_and_empty(table: &TableDesc, statement: &Statement, committed: &CatalogSnapshot) -> bool {
    let is_apart = table.interleave.is_none() && table.partitioning.is_none() && !table.id.is_temporary();
    is_apart
        && committed.table(table.id).is_none()
        && !table.storage_spans().any(|span| statement.txn.may_have_written(&span))
}

/// A statement with its effect and its method.
struct Chosen {
    table: TableRef,
    alteration: Alteration,
    method: Method,
}

impl DdlServices {
    /// Runs CREATE INDEX or ALTER TABLE as a part of an open transaction.
    pub(crate) async fn change_table(
        &self,
        ddl: &Ddl,
        table: &TableRef,
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<DdlOutcome> {
        check_writable(table)?;
        let mut outcome = DdlOutcome::default();
        let (Some(scaffolds), Some(draft), Some(_)) =
            (&self.scaffolding.block, &self.block, committed.table(table.id))
        else {
            let alteration = method::alteration(self, statement, ddl, table).await?;
            self.apply(statement, committed, alteration.changes(self, table).await?, &mut outcome).await?;
            if self.distances().is_some() && is_new_and_empty(table, statement, committed) {
                crate::rewrite::check_apart(&statement.catalog, table, &alteration)?;
                return Ok(outcome);
            }
            alter::rows_in_transaction(statement, outcome.catalog(), table, &alteration).await?;
            if table.id.is_temporary() && alteration.rewrites {
                crate::rows::truncate(statement, table).await?;
            }
            return Ok(outcome);
        };
        let position = draft.lock().table_changes;
        if let Some(Chosen { table, alteration, .. }) = self.reuse(ddl, table, statement, committed).await? {
            self.apply(statement, committed, alteration.changes(self, &table).await?, &mut outcome).await?;
            draft.lock().table_changes += 1;
            if table.partitioning.is_some() && !alteration.is_metadata_only() {
                alter::rows_in_transaction(statement, outcome.catalog(), &table, &alteration).await?;
            } else {
                catch_up(statement, &alteration).await?;
            }
            return Ok(outcome);
        }
        scaffolds.undo_from(position).await?;
        let site = self.site(statement, committed, table.id, position).await?;
        // The numbers of undone scaffolds are never given out again.
        let numbers =
            (table.next_column.max(site.host.next_column), table.next_index.max(site.host.next_index));
        let Chosen { table, alteration, method } = site.choose(ddl, numbered(table, numbers)).await?;
        if let Method::Locking(obstacle) = &method {
            self.refuse_locking(&table, obstacle)?;
        }
        self.apply(statement, committed, alteration.changes(self, &table).await?, &mut outcome).await?;
        if !matches!(method, Method::Direct) {
            self.confirm_claims(&*statement.txn, table.id, committed).await?;
        }
        draft.lock().table_changes += 1;
        scaffolds.0.lock().steps.push(Step {
            statement: self.statement_text.clone(),
            host: site.host.clone(),
            numbers,
            result: Arc::new(alteration.table.clone()),
            numbered: alteration.numbered(),
            progress: match method {
                Method::Direct => Progress::Direct,
                Method::Locking(_) => Progress::Locked,
                Method::Scaffold(_) => Progress::Building,
                Method::Job(_) => unreachable!("a block builds on scaffolds"),
            },
        });
        if let Method::Locking(obstacle) = &method {
            self.announce_locking(&site.host, obstacle).await?;
            let drained = self.drain_with_parents(table.id, &*statement.txn).await?;
            alter::rows_in_transaction(statement, outcome.catalog(), &table, &alteration).await?;
            drained.locked();
            return Ok(outcome);
        }
        let Method::Scaffold(stages) = method else {
            alter::rows_in_transaction(statement, outcome.catalog(), &table, &alteration).await?;
            return Ok(outcome);
        };
        let built = self.build(scaffolds, stages, committed, outcome.catalog()).await;
        if built.as_ref().is_err_and(numbers::is_held_up) && !alteration.numbered().is_empty() {
            // The successor comes after the numbers, so its storage is still empty.
            let step = scaffolds.0.lock().steps.last().cloned();
            scaffolds.undo_from(position).await?;
            scaffolds.0.lock().steps.extend(step.map(|step| Step { progress: Progress::Locked, ..step }));
            self.refuse_locking(&table, &Obstacle::HeldRow)?;
            self.announce_locking(&site.host, &Obstacle::HeldRow).await?;
            alter::rows_in_transaction(statement, outcome.catalog(), &table, &alteration).await?;
            return Ok(outcome);
        }
        if let Err(error) = built {
            scaffolds.0.lock().failure = Some(error.clone());
            // Writers need not wait for the client's rollback. After a failure here, that rollback tries again.
            let _ = scaffolds.undo_from(position).await;
            return Err(error);
        }
        scaffolds.0.lock().steps.iter_mut().skip(position).for_each(|step| step.progress = Progress::Ready);
        catch_up(statement, &alteration).await?;
        Ok(outcome)
    }

    /// The statement as the attempt before has run it, if it has the same effect now and no job needs to run again.
    async fn reuse(
        &self,
        ddl: &Ddl,
        table: &TableRef,
        statement: &Statement,
        committed: &CatalogSnapshot,
    ) -> Result<Option<Chosen>> {
        let (Some(scaffolds), Some(draft)) = (&self.scaffolding.block, &self.block) else { return Ok(None) };
        let position = draft.lock().table_changes;
        let left: Vec<Step> = scaffolds.0.lock().steps.iter().skip(position).cloned().collect();
        let Some(earlier) = left.first().filter(|_| left.iter().any(|step| step.progress == Progress::Ready))
        else {
            return Ok(None);
        };
        if earlier.host.id != table.id || earlier.statement != self.statement_text {
            return Ok(None);
        }
        // Until a table's first scaffold, other sessions can change it between the attempts.
        let stored = self.site(statement, committed, table.id, position).await?;
        let numbers = |table: &TableDesc| (table.next_column, table.next_index);
        let has_numbers = stored.host.scaffold.is_some() || numbers(&stored.host) == numbers(&earlier.host);
        if !is_same_host(&stored.host, &earlier.host, has_numbers) {
            return Ok(None);
        }
        let site = Site { host: earlier.host.clone(), ..stored };
        let mut chosen = site.choose(ddl, numbered(table, earlier.numbers)).await?;
        // A partitioned table has no rows to work on, and its step may precede the scaffolds of its partitions.
        let is_light = chosen.alteration.is_metadata_only()
            || table.partitioning.is_some() && !chosen.alteration.rewrites;
        let is_alike = match chosen.method {
            Method::Direct => earlier.progress == Progress::Direct && is_light,
            Method::Scaffold(_) => earlier.progress == Progress::Ready,
            Method::Job(_) | Method::Locking(_) => false,
        };
        chosen.alteration.adopt_family(method::actions_of(ddl), &earlier.result);
        let is_alike = is_alike && chosen.alteration.adopt_sequences(&earlier.numbered);
        if !is_alike || shape(&chosen.alteration.table) != shape(&earlier.result) {
            return Ok(None);
        }
        if chosen.alteration.rewrites {
            chosen.alteration.table.storage = earlier.result.storage;
        }
        Ok(Some(chosen))
    }

    /// Builds a statement's scaffold in the transaction's job, which the first scaffold begins.
    async fn build(
        &self,
        scaffolds: &Scaffolds,
        stages: Vec<design::Stage>,
        committed: &CatalogSnapshot,
        catalog: Arc<CatalogSnapshot>,
    ) -> Result<()> {
        let known = scaffolds.0.lock().job.clone();
        let job = async {
            match known {
                Some(job) => Ok(job),
                None => BlockJob::begin(self, &stages[0].subject).await,
            }
        };
        // A block needs its client for the commit.
        let job = if self.is_lone() { self.cancel.record_job(job).await? } else { job.await? };
        scaffolds.0.lock().job = Some(job.clone());
        self.block.iter().for_each(|draft| draft.lock().own_scaffolds(job.id()));
        let holds: Holds =
            stages.iter().flat_map(|stage| Holds::of_scaffold(&stage.host, committed)).collect();
        let plan = passing::plan(&scaffolds.0.lock().claimed);
        job.build(self, stages, catalog, plan).await?;
        // A scaffold has its holds only from its activation on.
        if holds.are_kept(committed, &self.catalog.latest()) { Ok(()) } else { Err(outdated_plan()) }
    }

    /// The surroundings of a change of a committed table, which follows so many other steps.
    async fn site<'a>(
        &'a self,
        statement: &'a Statement,
        committed: &'a CatalogSnapshot,
        table: TableId,
        position: usize,
    ) -> Result<Site<'a>> {
        let (job, is_locked) = self.scaffolding.block.as_ref().map_or((None, false), |scaffolds| {
            let state = scaffolds.0.lock();
            let locks = |step: &Step| step.host.id == table && step.progress == Progress::Locked;
            (state.job.as_ref().map(|job| job.id()), state.steps.iter().take(position).any(locks))
        });
        let mut scaffolded = Vec::new();
        if let Some(job) = job {
            let guard = self.catalog.acquire().await.map_err(sql_error)?;
            scaffolded.extend(guard.snapshot().scaffolded_by(job).cloned());
        }
        let is_locked = is_locked || self.scaffolding.locked.contains(&table);
        let host = method::host_of(&scaffolded, committed, table).expect("the table is committed");
        Ok(Site { services: self, statement, committed, scaffolded, host, is_locked })
    }

    /// Why the change would stop writers until its transaction ends, for EXPLAIN. Empty if they would go on.
    ///
    /// # Errors
    /// Those that the change would have before it reads a row.
    pub fn locking_reasons<'a>(
        &'a self,
        ddl: &'a Ddl,
        statement: &'a Statement,
        committed: &'a CatalogSnapshot,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let position = self.block.as_ref().map_or(0, |draft| draft.lock().table_changes);
            let mut reasons = Vec::new();
            match ddl {
                Ddl::Several(changes) => {
                    for change in changes {
                        reasons.extend(self.locking_reasons(change, statement, committed).await?);
                    }
                    reasons.dedup();
                }
                Ddl::CreateIndex { table, .. } | Ddl::AlterTable { table, .. }
                    if committed.table(table.id).is_some() =>
                {
                    let site = self.site(statement, committed, table.id, position).await?;
                    if let Method::Locking(obstacle) = site.choose(ddl, table.clone()).await?.method {
                        reasons.push(obstacle.to_string());
                    }
                }
                Ddl::AlterDomain(altered) => {
                    let validation = crate::domain::Validation::of(altered, committed);
                    let changes = Ddl::Several(validation.changes);
                    reasons = self.locking_reasons(&changes, statement, committed).await?;
                    if validation.locked.iter().any(|of| committed.table(of.table.id).is_some()) {
                        reasons.push(Obstacle::Domain.to_string());
                    }
                }
                _ => {}
            }
            Ok(reasons)
        })
    }
}

/// Moves the transaction's snapshot past the job's writes, which an older snapshot would miss.
async fn catch_up(statement: &Statement, alteration: &Alteration) -> Result<()> {
    let has_written = alteration.rewrites || !alteration.new_indexes.is_empty();
    if has_written && !statement.wait(statement.txn.catch_up()).await? {
        return Err(sql_error(meridian_kv_api::KvError::Retry {
            reason: meridian_kv_api::RetryReason::Changed,
        }));
    }
    Ok(())
}
