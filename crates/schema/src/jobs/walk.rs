//! The start and the end of partitioned DML. A session runs the batches in between (docs/decisions/0119).
//!
//! ```text
//!   checkpoint "starting" -> tables marked -> older writers ended -> last keys read -> batches -> marks removed
//! ```
//! The mark makes writers note the keys that they change (see [`Checkpoint`]). An expiry needs none, because its next
//! run finds a row that it has missed.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, Checkpoint, Holds, Intent, Job, JobPhase, JobState, JobWork, TableDesc, TableId, WalkPlan,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::table::Prefix;
use meridian_exec::{is_retry, sql_error};
use meridian_keys::JobId;
use meridian_kv_api::{Attempts, KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanRequest, transact};
use meridian_types::{Key, Span, limits};
use tokio::task::JoinHandle;

use super::{Directive, LEASE, Running, is_outage};
use crate::{DdlServices, backfill, catalog_error};

/// The longest wait of a walk for a lock. Writers may queue behind the walk meanwhile, so it gives up and tries again.
pub const WALK_PATIENCE: Duration = Duration::from_millis(100);

/// The life of the jobs of partitioned DML.
pub struct Walks<'a> {
    services: &'a DdlServices,
}

impl DdlServices {
    /// The operations on jobs of partitioned DML.
    pub fn walks(&self) -> Walks<'_> {
        Walks { services: self }
    }
}

impl Walks<'_> {
    /// Waits until a job could take these holds.
    ///
    /// # Errors
    /// 40001 if it had to wait, because the statement must then be planned again.
    pub fn await_holds<'a>(&'a self, holds: &'a Holds) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.services.await_holders(&Intent::taking(holds.clone()), None).await })
    }

    /// Stores the job of the current statement, claimed by this node. `parent` is the schedule whose run this is.
    ///
    /// Only a client's job takes its `holds`. A run of a schedule gives way to changes, and the next run goes on.
    pub fn create<'a>(
        &'a self,
        table: &'a TableDesc,
        work: JobWork,
        plan: &'a WalkPlan,
        holds: &'a Holds,
        parent: Option<&'a Running>,
    ) -> BoxFuture<'a, Result<Job>> {
        Box::pin(async move {
            let services = self.services;
            let queued = services.queued(work, Some(table.id), &table.name, &services.statement_text).await?;
            let claimed = || {
                let now = services.timestamp()?;
                let (state, started, lease_end) = (JobState::Running, Some(now), now + LEASE);
                let job =
                    Job { state, started, claim: 1, lease_end, plan: plan.to_bytes(), ..queued.clone() };
                Ok::<_, SqlError>(job)
            };
            while parent.is_none() && services.stores_holds() {
                let job = Job { holds: holds.clone(), ..claimed()? };
                let set = CatalogChange::SetJob(Box::new(job.clone()));
                match services.change_taking(vec![set], holds.clone()).await {
                    // Another job has begun since `await_holds`. The first batch finds out what that has changed.
                    Err(error) if is_retry(&error) => {
                        services.cancel.guard(tokio::time::sleep(WALK_PATIENCE)).await?
                    }
                    stored => return stored.map(|_| job),
                }
            }
            let job = claimed()?;
            let Some(parent) = parent else { return services.put_job(&job).await.map(|_| job) };
            // A runner that has lost its schedule must start no work beside the next run (J-2).
            let mut step = parent.step();
            loop {
                let put = job.put(step.txn()).await.map(|()| Vec::new()).map_err(catalog_error);
                if step.commit(put).await? {
                    return Ok(job);
                }
            }
        })
    }

    /// An open job that runs the current statement on the same table, with the same parameters.
    pub fn equal<'a>(&'a self, table: TableId, plan: &'a WalkPlan) -> BoxFuture<'a, Result<Option<JobId>>> {
        Box::pin(async move {
            let is_equal = |job: &&Job| {
                job.work == JobWork::PartitionedDml { is_expiry: false }
                    && !job.state.is_over()
                    && (job.table, job.statement.as_str()) == (Some(table), &*self.services.statement_text)
                    && WalkPlan::of(job).is_ok_and(|other| other.parameters == plan.parameters)
            };
            Ok(self.services.jobs().await?.iter().find(is_equal).map(|job| job.id))
        })
    }

    /// Waits for the end of a job that `task` runs here. Returns the number of changed rows.
    ///
    /// # Errors
    /// Never a conflict, since a retry of the statement would change rows twice.
    pub fn follow(&self, id: JobId, task: JoinHandle<Result<()>>) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let followed = async {
                self.services.follow(id, task).await?;
                self.checkpoint(id).await
            };
            let error = match followed.await {
                Ok(checkpoint) => return Ok(checkpoint.map_or(0, |checkpoint| checkpoint.rows_changed)),
                Err(error) if is_retry(&error) => {
                    let message = format!("the outcome of job {id} is unknown");
                    SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
                        .with_hint("meridian.jobs shows how far it is. Do not repeat the statement before.")
                }
                Err(error) => error,
            };
            // The error of a cancelled statement knows nothing of its job.
            let recorded = self.services.job(id).await.ok().flatten().and_then(|job| job.error?.detail);
            Err(match recorded {
                Some(detail) if error.detail.is_none() => error.with_detail(detail),
                _ => error,
            })
        })
    }

    /// The committed checkpoint of a job.
    pub fn checkpoint(&self, id: JobId) -> BoxFuture<'_, Result<Option<Checkpoint>>> {
        Box::pin(async move {
            Checkpoint::get(&*self.snapshot(), id, Locking::SHARED).await.map_err(catalog_error)
        })
    }

    fn snapshot(&self) -> Box<dyn KvTxn> {
        self.services
            .kv
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
    }

    /// Runs a job's `batches` while its lease lasts, and ends the job unless it is paused or left to another node.
    pub fn drive<'r>(
        &'r self,
        running: &'r Running,
        batches: BoxFuture<'r, Result<Directive>>,
    ) -> BoxFuture<'r, Result<()>> {
        Box::pin(running.with_lease(async move {
            let error = match batches.await {
                Ok(Directive::Go) => return self.end(running, None).await.map(|()| Directive::Go),
                Ok(Directive::Pause) => return Ok(Directive::Pause),
                Err(error) if running.directive() != Directive::Cancel => error,
                Ok(Directive::Cancel) | Err(_) => {
                    SqlError::new(SqlState::QUERY_CANCELED, "the job was cancelled")
                }
            };
            if is_outage(&error) {
                return Err(error);
            }
            let rows = self.settled_rows(running).await?;
            let stays = format!("Job {} has changed {rows} rows, and they stay changed.", running.id());
            let detail = error.detail.as_ref().map_or_else(|| stays.clone(), |own| format!("{own} {stays}"));
            let error = error.with_detail(detail);
            self.end(running, Some(&error)).await?;
            if error.state == SqlState::QUERY_CANCELED { Ok(Directive::Cancel) } else { Err(error) }
        }))
    }

    /// The number of changed rows. The lock waits for a batch whose commit had an unknown outcome.
    async fn settled_rows(&self, running: &Running) -> Result<u64> {
        let mut step = running.step();
        loop {
            let stored =
                Checkpoint::get(step.txn(), running.id(), Locking::SHARED).await.map_err(catalog_error);
            let rows = stored.as_ref().map_or(0, |stored| stored.as_ref().map_or(0, |c| c.rows_changed));
            if step.commit(stored.map(|_| Vec::new())).await? {
                return Ok(rows);
            }
        }
    }

    /// Makes the job ready for batches over `spans` of `tables`, unless an earlier runner has done so.
    pub fn start<'r>(
        &'r self,
        running: &'r Running,
        tables: &'r BTreeSet<TableId>,
        spans: &'r [Span],
    ) -> BoxFuture<'r, Result<Checkpoint>> {
        Box::pin(async move {
            loop {
                self.services.cancel.check()?;
                match self.try_start(running, tables, spans).await {
                    Err(e) if e.state == SqlState::LOCK_NOT_AVAILABLE => {
                        tokio::time::sleep(WALK_PATIENCE).await
                    }
                    Err(e) if running.may_retry(&e).await? => {}
                    started => return started,
                }
            }
        })
    }

    async fn try_start(
        &self,
        running: &Running,
        tables: &BTreeSet<TableId>,
        spans: &[Span],
    ) -> Result<Checkpoint> {
        let (services, job) = (self.services, running.job());
        let mut checkpoint = self.checkpoint(job.id).await?;
        if checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.is_starting) {
            let homes = checkpoint.map_or_else(|| self.homes(job.id, tables, spans), |started| started.homes);
            let first = Checkpoint { homes, ..Checkpoint::default() };
            if job.work == (JobWork::PartitionedDml { is_expiry: false }) {
                self.store(running, Checkpoint { is_starting: true, ..first.clone() }).await?;
                self.mark(job.id, tables).await?;
            }
            let ahead = self.up_to_last_keys(spans).await?;
            checkpoint = Some(self.store(running, Checkpoint { ahead, ..first }).await?);
        }
        let checkpoint = checkpoint.unwrap_or_default();
        let total = match job.rows_total {
            None => self.estimate(tables, spans).await?,
            known => known,
        };
        running.begin_phase(JobPhase::Batches, total, Vec::new());
        running.count(checkpoint.rows_seen);
        services.cancel.check().map(|()| checkpoint)
    }

    fn homes(&self, id: JobId, tables: &BTreeSet<TableId>, spans: &[Span]) -> Vec<(Span, Key)> {
        let catalog = self.services.catalog.latest();
        let schema = tables.iter().find_map(|table| catalog.schema_by_id(catalog.table(*table)?.schema));
        schema.map_or_else(Vec::new, |schema| Checkpoint::homes_of(&catalog, schema.database, id, spans))
    }

    /// Stores a first checkpoint, unless the batches have begun. Returns the checkpoint that counts.
    async fn store(&self, running: &Running, first: Checkpoint) -> Result<Checkpoint> {
        let (id, first) = (running.id(), &first);
        transact(&*self.services.kv, Attempts::ONCE, |txn| async move {
            txn.set_lock_timeout(Some(WALK_PATIENCE));
            let stored = Checkpoint::get(&*txn, id, Locking::EXCLUSIVE).await?;
            let begun = stored.filter(|stored| !stored.is_starting);
            if begun.is_none() {
                // While the job was starting, writers have noted all rows that they moved. Those ahead need no note.
                let noted = first.noted_keys(&*txn, id, None, usize::MAX).await?;
                let needless = noted.iter().filter(|key| first.is_ahead(key));
                let writes = needless.map(|key| first.note(id, key, false)).chain(first.writes(id));
                txn.write(writes.collect()).await?;
            }
            txn.limit_commit_timestamp(running.lease_end());
            txn.commit().await?;
            Ok(begun.unwrap_or_else(|| first.clone()))
        })
        .await
        .map_err(catalog_error)
    }

    /// Marks the tables, and waits for the writers that have not seen the mark.
    async fn mark(&self, id: JobId, tables: &BTreeSet<TableId>) -> Result<()> {
        let services = self.services;
        services.await_newest_catalog().await?;
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let unmarked =
            tables.iter().filter_map(|id| catalog.table(*id)).filter(|t| !t.notes.walks.contains(&id));
        let marked = unmarked.map(|table| {
            let mut next = table.next();
            next.notes.walks.insert(id);
            CatalogChange::ReplaceTable(Box::new(next))
        });
        let changes: Vec<CatalogChange> = marked.collect();
        if !changes.is_empty() {
            services.change(changes).await?;
        }
        // Rows that are carried over the mark have noted no keys.
        services.await_older_writers(&tables.iter().copied().collect::<Vec<_>>()).await
    }

    /// Cuts each span off behind its last key, so that new rows cannot keep the job going for ever.
    async fn up_to_last_keys(&self, spans: &[Span]) -> Result<Vec<Span>> {
        let (snapshot, mut ahead) = (self.snapshot(), Vec::new());
        for span in spans {
            let mut rest = Some(span.clone());
            while let Some(part) = rest.take() {
                let request = ScanRequest { span: part, reverse: true, limit: 1, locking: Locking::SHARED };
                let page = snapshot.scan(request).await.map_err(sql_error)?;
                match page.rows.last() {
                    Some((key, _)) => ahead.push(span.ending_at(Some(Key::copy_from(key).next()))),
                    None => rest = page.resume,
                }
            }
        }
        Ok(ahead)
    }

    /// The rows to visit, for progress reports.
    async fn estimate(&self, tables: &BTreeSet<TableId>, spans: &[Span]) -> Result<Option<u64>> {
        let statement = self.services.reading(&std::sync::Arc::new(crate::placeholder())).await?;
        let mut total = 0;
        for table in tables.iter().filter_map(|id| statement.catalog.table(*id)) {
            let whole = Prefix::of(&statement.catalog, table, &table.primary)?.span();
            let own: Vec<Span> = spans.iter().filter(|span| span.overlaps(&whole)).cloned().collect();
            if !own.is_empty() {
                let Some(rows) = backfill::count(self.services, &statement, table, &own).await? else {
                    return Ok(None);
                };
                total += rows;
            }
        }
        Ok(Some(total))
    }

    /// Counts visited rows, and rests as the node's load and the settings require.
    pub fn progress<'a>(&'a self, running: &'a Running, rows: u64) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            running.progress(rows).await;
        })
    }

    /// Ends the job, and removes its marks in the same transaction.
    async fn end(&self, running: &Running, error: Option<&SqlError>) -> Result<()> {
        let (services, id) = (self.services.detached(), running.id());
        loop {
            services.await_newest_catalog().await?;
            let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
            let marked = catalog.tables().filter(|t| t.dropped_at.is_none() && t.notes.walks.contains(&id));
            let unmarked = marked.filter_map(|table| {
                let mut notes = table.notes.clone();
                notes.walks.remove(&id);
                catalog.annotated(table.id.into(), notes)
            });
            let mut changes: Vec<CatalogChange> = unmarked.collect();
            if changes.is_empty() {
                return running.end(error).await;
            }
            changes.push(running.over(error)?);
            match services.change(changes).await {
                Err(e) if running.may_retry(&e).await? => {}
                changed => return changed.map(drop),
            }
        }
    }

    /// Deletes the checkpoint and the notes of a job that is over. Without a checkpoint, no writer adds a note.
    pub(super) async fn forget(&self, id: JobId) -> Result<()> {
        let mut last = Checkpoint::default();
        loop {
            let known = &last;
            let (stored, notes) = transact(&*self.services.kv, Attempts::ONCE, |txn| async move {
                txn.set_lock_timeout(Some(WALK_PATIENCE));
                let last =
                    Checkpoint::get(&*txn, id, Locking::EXCLUSIVE).await?.unwrap_or_else(|| known.clone());
                let noted = last.noted_keys(&*txn, id, None, limits::SCAN_PAGE_ROWS).await?;
                let writes = noted.iter().map(|key| last.note(id, key, false)).chain(last.removals(id));
                txn.write(writes.collect()).await?;
                txn.commit().await?;
                Ok((last, noted.len()))
            })
            .await
            .map_err(catalog_error)?;
            if notes < limits::SCAN_PAGE_ROWS {
                return Ok(());
            }
            last = stored;
        }
    }
}
