//! Jobs: the stored state of long operations, so that they survive the failure of a node.
//!
//! A schema change of several steps creates its job in the transaction of its first step, and ends it in that of its
//! last. In between, the node that runs the job (the *runner*) renews a lease. If the lease expires, another node
//! adopts the job:
//!
//! ```text
//! statement     is planned and run again, because it has had no effect yet
//! add index     continues from the last checkpoint
//! alter table   continues from the last checkpoint
//! rewrite       is rolled back: the table is unlocked, and the statement fails
//! partitioned   continues from its checkpoint, which each batch commits with its rows
//! scaffold      is undone, because its transaction block is gone
//! clean         continues with the items of its last checkpoint
//! backup        writes the parts that no complete file has
//! restore       continues from the last checkpoint
//! flag, sweep   start again; both leave all that is right as it is
//! undrop        adds the parts of other tables that are still missing
//! ```
//!
//! A runner that was wrongly taken for dead can do no harm (docs/decisions/0110):
//!
//! - Its descriptor changes require its claim number in the job's record. So two runners never both end a job.
//! - The store refuses its row writes above the end of its lease (`writes`).
//! - Its files have names that no other runner uses.
//! - It removes data only if the job's record, read under its claim, proves that no runner can publish that data.
//!
//! A change of sites or a recovery cancels the jobs that were filling an index or a storage, because the cluster may
//! lack some of their fills.
//!
//! This file has the runner's side: lease, progress and end. `control` has the operations on job records: adoption,
//! waiting, PAUSE, RESUME and CANCEL. `begin` takes a job's holds, and `deferred` queues statements.

mod begin;
mod control;
pub(crate) mod crew;
mod deferred;
mod schedule;
mod waits;
mod walk;
mod writes;

pub use control::is_outage;
pub(crate) use control::{NOTICE_INTERVAL, POLL_INTERVAL, describe};
pub(crate) use schedule::clamp_schedule;
pub use schedule::{Declaration, RunOutcome, ScheduleSource, ScheduleStatus, Schedules};
pub use waits::AwaitedJob;
pub use walk::{WALK_PATIENCE, Walks};

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, IndexId, Job, JobPhase, JobState, JobWish, JobWork, TableDesc, TableId,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::is_retry;
use meridian_keys::JobId;
use meridian_kv_api::LeaseEnd;
use meridian_types::{Duration, Span, Timestamp};
use parking_lot::Mutex;

use crate::{DdlServices, catalog_error};

/// How long a runner keeps a job without a heartbeat. It outlasts a change of leader of the system shard (3 s), but is
/// short enough for a dead node's jobs to resume soon after its shards.
pub(crate) const LEASE: Duration = Duration::from_secs(8);
/// Time between heartbeats. Each is a small transaction; a cancelled job stops within this time.
const HEARTBEAT: std::time::Duration = std::time::Duration::from_millis(500);

/// The user's request to a runner, from PAUSE, RESUME or CANCEL JOB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Directive {
    /// Continue.
    Go,
    /// Stop at a checkpoint, to be resumed later.
    Pause,
    /// Roll the change back.
    Cancel,
}

/// A job that this node runs.
pub struct Running {
    services: DdlServices,
    state: Arc<Mutex<State>>,
    /// Serialises heartbeats, so that an old checkpoint never overwrites a newer one.
    beat: tokio::sync::Mutex<()>,
    /// The runner stops when this term of its site ends.
    term: u64,
}

struct State {
    job: Job,
    directive: Directive,
    /// The runner's own statement has given up the work.
    is_stopped: bool,
    /// In a block's job that is ready: the phase of its last work.
    last_work: JobPhase,
}

impl Running {
    /// A job that this node has just created in a change that took effect at `at`.
    pub(crate) fn begun(services: &DdlServices, job: Job, at: Timestamp) -> Arc<Self> {
        let lease_end = job.lease_end.max(at + LEASE);
        Running::new(services, Job { lease_end, ..job })
    }

    /// A job that this node has claimed.
    pub fn new(services: &DdlServices, job: Job) -> Arc<Self> {
        let directive = directive(job.wish);
        let term = services.catalog.term();
        let state = Mutex::new(State { job, directive, is_stopped: false, last_work: JobPhase::Waiting });
        let services = services.detached();
        Arc::new(Running { services, state: Arc::new(state), beat: Default::default(), term })
    }

    /// The local copy of the job, which may be ahead of its record.
    pub fn job(&self) -> Job {
        self.state.lock().job.clone()
    }

    pub(crate) fn id(&self) -> JobId {
        self.state.lock().job.id
    }

    pub(crate) fn table(&self) -> Option<TableId> {
        self.state.lock().job.table
    }

    /// The user's request as of the last heartbeat.
    pub fn directive(&self) -> Directive {
        let state = self.state.lock();
        if state.is_stopped || self.services.stranding(&state.job).is_some() {
            Directive::Cancel
        } else {
            state.directive
        }
    }

    pub(crate) fn wish(&self) -> JobWish {
        self.state.lock().job.wish
    }

    /// Makes the current work end as if it were cancelled. The job itself goes on.
    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
    }

    /// Turns a block's job to the next statement.
    pub(crate) fn begin_statement(&self, table: &TableDesc, statement: &str, plan: Bytes) {
        let state = &mut *self.state.lock();
        state.job.plan = plan;
        (state.job.table, state.job.table_name) = (Some(table.id), table.name.clone());
        (state.job.statement, state.job.phase) = (statement.to_owned(), JobPhase::Waiting);
        state.is_stopped = false;
    }

    /// Makes a block's job wait for its block. It keeps the counts of its last work.
    pub(crate) fn set_ready(&self) {
        let state = &mut *self.state.lock();
        if state.job.phase != JobPhase::Ready {
            state.last_work = std::mem::replace(&mut state.job.phase, JobPhase::Ready);
        }
    }

    /// The job's last record. A job that is over is ready for nothing, so it shows the phase of its last work.
    fn ended(&self, error: Option<&SqlError>) -> Result<Job> {
        let (at, is_confined) = (self.services.timestamp()?, self.is_confined());
        let state = self.state.lock();
        let phase = if state.job.phase == JobPhase::Ready { state.last_work } else { state.job.phase };
        let mut job = Job { phase, ..state.job.ended(at, error) };
        if let Some(error) = job.error.as_mut().filter(|_| is_confined) {
            error.withhold_values();
        }
        Ok(job)
    }

    /// Whether the record, which is stored in every region, must hold no value of the job's rows.
    fn is_confined(&self) -> bool {
        let catalog = self.services.catalog.latest();
        match self.table().and_then(|id| catalog.table(id)) {
            Some(table) => catalog.is_confined(table),
            None => {
                let mut regions =
                    catalog.regional_databases().filter_map(|database| database.notes.regions.as_ref());
                regions.any(|regions| !regions.supers.is_empty())
                    && self.job().work == meridian_catalog::JobWork::Restore
            }
        }
    }

    /// The runner's row writes must not take effect above this timestamp.
    pub fn lease_end(&self) -> Timestamp {
        self.state.lock().job.lease_end
    }

    /// The same limit, for a write that may outlast it.
    pub(crate) fn lease(&self) -> LeaseEnd {
        let state = self.state.clone();
        LeaseEnd::new(move || state.lock().job.lease_end)
    }

    /// Starts a phase that has the spans in `rest` to read. The next heartbeat stores it.
    pub(crate) fn begin_phase(&self, phase: JobPhase, rows_total: Option<u64>, rest: Vec<Span>) {
        let job = &mut self.state.lock().job;
        (job.phase, job.rows_done, job.rows_total, job.rest) = (phase, 0, rows_total, rest);
    }

    /// Adds to the number of finished rows.
    pub(crate) fn count(&self, rows: u64) {
        self.state.lock().job.rows_done += rows;
    }

    /// A catalog change that moves the job to `phase`, to commit together with a descriptor.
    pub(crate) fn in_phase(&self, phase: JobPhase) -> CatalogChange {
        let job = Job { phase, rows_done: 0, rest: Vec::new(), ..self.job() };
        CatalogChange::SetJob(Box::new(job))
    }

    /// Counts finished rows, and sets the checkpoint to the spans in `rest`.
    pub(crate) fn advance(&self, rows: u64, rest: Vec<Span>) {
        let is_confined = self.is_confined();
        let job = &mut self.state.lock().job;
        job.rows_done += rows;
        if is_confined {
            // The rest begins at a row's key. Another runner reads the whole of each unfinished span again.
            job.rest.retain(|span| rest.iter().any(|left| left.overlaps(span)));
        } else {
            job.rest = rest;
        }
    }

    /// Counts finished rows, and then pauses as the node's load and the settings require.
    pub(crate) async fn progress(&self, rows: u64) {
        self.count(rows);
        self.services.pace.rest().await;
    }

    /// Sends heartbeats. Returns only if another node has adopted the job, or if the lease expires during an outage.
    pub fn keep(&self) -> BoxFuture<'_, SqlError> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                match self.heartbeat().await {
                    // A job that this runner has ended is not lost: the runner is still waiting for the last activation.
                    Ok(Some(_)) => {}
                    Ok(None) => return lost(),
                    Err(error) => {
                        let now = self.services.kv.now().map(|now| now.latest());
                        if now.is_ok_and(|now| now > self.lease_end()) {
                            return error;
                        }
                    }
                }
            }
        })
    }

    /// Renews the lease, stores the checkpoint and reads the user's request. Returns the job's stored state, or
    /// `None` if the job is lost.
    async fn heartbeat(&self) -> Result<Option<JobState>> {
        let _alone = self.beat.lock().await;
        if self.services.catalog.term() != self.term {
            return Ok(None);
        }
        let mine = self.job();
        let lease_end = self.services.timestamp()? + LEASE;
        let is_ours = |stored: &Job| stored.claim == mine.claim && stored.state == JobState::Running;
        let stored = self
            .services
            .update_job(mine.id, |stored| {
                is_ours(stored).then(|| {
                    let known = if stored.work == mine.work { &mine } else { stored };
                    Job { wish: stored.wish, lease_end, ..known.clone() }
                })
            })
            .await?;
        let is_over = |stored: &Job| stored.claim == mine.claim && stored.state.is_over();
        let Some(stored) = stored.filter(|stored| is_ours(stored) || is_over(stored)) else {
            return Ok(None);
        };
        let mut state = self.state.lock();
        state.job.lease_end = lease_end;
        state.job.wish = stored.wish;
        state.directive = directive(stored.wish);
        Ok(Some(stored.state))
    }

    /// Fails unless the record shows that the job is unfinished and has this runner's claim. After that, no earlier
    /// runner has ended the job or ever will.
    pub(crate) async fn confirm(&self) -> Result<()> {
        if self.heartbeat().await? == Some(JobState::Running) { Ok(()) } else { Err(lost()) }
    }

    /// Fails if the site has ceased to be the primary since the runner began. The job's change may have been rewound.
    pub(crate) fn check_term(&self) -> Result<()> {
        if self.services.catalog.term() == self.term { Ok(()) } else { Err(lost()) }
    }

    /// Stores the state that a later runner would need, under this runner's claim, and waits for the commit.
    pub(crate) async fn set_plan(&self, plan: Bytes) -> Result<()> {
        self.state.lock().job.plan = plan;
        self.confirm().await
    }

    /// A catalog change that ends the job, to commit together with its last descriptor change.
    pub(crate) fn over(&self, error: Option<&SqlError>) -> Result<CatalogChange> {
        let stranded = self.services.stranding(&self.state.lock().job);
        let error = match (&stranded, error) {
            // The loss has come after the runner's last look. The next runner undoes the change.
            (Some(stranded), None) => return Err(stranded.clone()),
            (stranded, error) => stranded.as_ref().or(error),
        };
        Ok(CatalogChange::SetJob(Box::new(self.ended(error)?)))
    }

    /// Commits the job's last step, or one that makes writers enforce its change. Unless it undoes the change, it
    /// `completes` a part and may wait for transactions, so a cancel ends it. Returns `false` then, and the change must
    /// be undone.
    pub(crate) async fn conclude(
        &self,
        services: &DdlServices,
        changes: Vec<CatalogChange>,
        completes: bool,
    ) -> Result<bool> {
        let services = DdlServices { cancel: Default::default(), ..services.clone() };
        let watch = async {
            while !completes || self.directive() != Directive::Cancel {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            services.cancel.cancel();
            std::future::pending().await
        };
        let changed = tokio::select! {
            biased;
            changed = Box::pin(services.change(changes)) => changed,
            never = watch => never,
        };
        match changed {
            Err(error) if completes && error.state == SqlState::QUERY_CANCELED => Ok(false),
            changed => changed.map(|_| true),
        }
    }

    /// `true` if a step has failed by a conflict and this node still has the job. Refreshes the catalog for the retry.
    pub(crate) async fn may_retry(&self, e: &SqlError) -> Result<bool> {
        if !is_retry(e) {
            return Ok(false);
        }
        self.services.catalog.refresh().await.map_err(catalog_error)?;
        let claim = self.job().claim;
        let stored = self.services.job(self.id()).await?;
        Ok(stored.is_some_and(|s| s.claim == claim && s.state == JobState::Running))
    }

    /// Stores the checkpoint and releases the job. Any node can adopt it after RESUME.
    async fn pause(&self) -> Result<()> {
        let mine = self.job();
        self.services
            .update_job(mine.id, |stored| {
                let is_ours = stored.claim == mine.claim && stored.state == JobState::Running;
                // The user may have resumed the job since the last heartbeat.
                let state = if stored.wish == JobWish::Pause { JobState::Paused } else { JobState::Queued };
                is_ours.then(|| Job { state, wish: stored.wish, ..mine.clone() })
            })
            .await
            .map(drop)
    }

    /// Ends the job without a descriptor change.
    pub fn end<'a>(&'a self, error: Option<&'a SqlError>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let ended = self.ended(error)?;
            let is_ours = |stored: &Job| stored.claim == ended.claim && stored.state == JobState::Running;
            // A deferred statement may have turned into another kind of job, whose own runner ends it.
            self.services
                .update_job(ended.id, |stored| {
                    (is_ours(stored) && stored.work == ended.work).then(|| ended.clone())
                })
                .await
                .map(drop)
        })
    }

    /// Fails the job because its table or index was dropped.
    pub(crate) async fn abandon(&self) -> Result<Directive> {
        let name = self.state.lock().job.table_name.clone();
        let e = SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" was dropped"));
        self.end(Some(&e)).await?;
        Err(e)
    }
}

fn directive(wish: JobWish) -> Directive {
    match wish {
        JobWish::Run => Directive::Go,
        JobWish::Pause => Directive::Pause,
        JobWish::Cancel => Directive::Cancel,
    }
}

#[cold]
fn lost() -> SqlError {
    SqlError::new(SqlState::SYSTEM_ERROR, "another node has taken over the schema change")
}

/// 57014, for a cancelled job.
#[cold]
pub(crate) fn cancelled() -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, "the schema change was cancelled")
}

impl DdlServices {
    /// `true` if this site has become the primary since `at`.
    pub(crate) fn is_before_view(&self, at: Timestamp) -> bool {
        self.kv.site().history.last().is_some_and(|change| at < change.beginning)
    }

    /// When the cluster has last given commits up.
    pub(crate) fn last_loss(&self) -> Option<Timestamp> {
        self.kv.site().runs.as_ref()?.last_loss()
    }

    /// The error of a job that was filling a span under an earlier primary, or before a recovery. A restore needs no
    /// such care, since it starts again.
    fn stranding(&self, job: &Job) -> Option<SqlError> {
        let fills = matches!(job.work, JobWork::AddIndexes { .. } | JobWork::Rewrite { .. })
            || job.transition.as_ref().is_some_and(|t| t.moves() || !t.new_indexes().is_empty());
        let begun = job.started.unwrap_or(job.created);
        let reason = if fills && self.is_before_view(begun) {
            "the other site became the primary"
        } else if (fills || job.work == JobWork::Scaffold)
            && self.last_loss().is_some_and(|loss| begun < loss)
        {
            "the cluster may have lost some of its work"
        } else {
            return None;
        };
        let message = format!("the schema change was cancelled because {reason}; run it again");
        Some(SqlError::new(SqlState::QUERY_CANCELED, message))
    }

    /// A copy for background work, without the statement's cancellation, notices, schedule and catalog version.
    pub(crate) fn detached(&self) -> DdlServices {
        let cancel = Default::default();
        let (statement_job, activate_at, planned_on) = (None, None, None);
        DdlServices {
            cancel,
            lock_timeout: None,
            notices: None,
            statement_job,
            activate_at,
            planned_on,
            // A job that held its block's scaffolds would keep them from being dropped.
            scaffolding: crate::Scaffolding { job: self.scaffolding.job, ..Default::default() },
            ..self.clone()
        }
    }

    /// A job claimed by this node, to store with the first step of a change. A deferred statement reuses its own job.
    pub(crate) async fn new_job(&self, work: JobWork, phase: JobPhase, table: &TableDesc) -> Result<Job> {
        let now = self.timestamp()?;
        let job = match self.statement_job.as_ref().and_then(|job| job.lock().clone()) {
            Some(job) => {
                let (table, table_name) = (Some(table.id), table.name.clone());
                Job { work, table, table_name, ..job }
            }
            None => {
                let job = self.queued(work, Some(table.id), &table.name, &self.statement_text).await?;
                Job { state: JobState::Running, started: Some(now), claim: 1, ..job }
            }
        };
        Ok(Job { phase, lease_end: now + LEASE, runner: self.cluster.local_node(), ..job })
    }

    /// Queues a job that deletes a storage or an index that `job` leaves unused. `unread` says that the change was
    /// rolled back, so no query has ever read the data.
    pub(crate) async fn clean_later(
        &self,
        job: &Job,
        table: &TableDesc,
        index: Option<IndexId>,
        unread: bool,
    ) -> Result<CatalogChange> {
        let shared = self.shared_range(table, index);
        self.queue_after(job, JobWork::Clean { storage: table.storage, index, forget: false, unread, shared })
            .await
    }

    /// Queues a clean-up under the table and the statement of `job`.
    pub(crate) async fn queue_after(&self, job: &Job, work: JobWork) -> Result<CatalogChange> {
        let clean = self.queued(work, job.table, &job.table_name, &job.statement).await?;
        Ok(CatalogChange::SetJob(Box::new(clean)))
    }

    /// Queues a job that deletes the data of a dropped table, or of one dropped index.
    pub(crate) async fn clean_table_later(
        &self,
        table: &TableDesc,
        index: Option<IndexId>,
    ) -> Result<CatalogChange> {
        self.clean_of(table, index, index.is_none()).await
    }

    /// Queues a job that deletes the old storage of a table that has got a new one.
    pub(crate) async fn clean_storage_later(&self, table: &TableDesc) -> Result<CatalogChange> {
        self.clean_of(table, None, false).await
    }

    async fn clean_of(
        &self,
        table: &TableDesc,
        index: Option<IndexId>,
        forget: bool,
    ) -> Result<CatalogChange> {
        // The rows of a dropped, nested table are found by its descriptor.
        let shared = self.shared_range(table, index).filter(|_| !forget || table.interleave.is_none());
        let work = JobWork::Clean { storage: table.storage, index, forget, unread: false, shared };
        let clean = self.queued(work, Some(table.id), &table.name, &self.statement_text).await?;
        Ok(CatalogChange::SetJob(Box::new(clean)))
    }
}
