//! Operations on job records: creation, adoption, waiting, PAUSE, RESUME and CANCEL.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogStore, IndexId, Job, JobPhase, JobState, JobWish, JobWork, TableId, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{is_retry, sql_error, transact_sql};
use meridian_keys::JobId;
use meridian_kv_api::{Attempts, KvError, Locking, ReadBound, ReadOnlyOptions, transact};
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};
use tokio::task::JoinHandle;

use super::deferred::has_predecessor;
use super::{Directive, LEASE, Running};
use crate::{DdlServices, backup, catalog_error, clean, constrain, index, rewrite};

/// How often a waiting statement checks its job.
pub(crate) const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
/// How often a waiting client gets a progress notice.
pub(crate) const NOTICE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);
/// How long the records of finished jobs are kept.
const KEEP: Duration = Duration::from_secs(24 * 3600);
/// Most finished jobs kept of each kind. Every search for a job reads all records.
const KEEP_MAX: usize = 256;
/// So many replaced storages and dropped indexes count as one dropped table, whose clean-up also changes the catalog.
const STORAGES_PER_DROP: usize = 8;
tunable! {
    /// More waiting clean-up jobs than this are merged.
    const BACKLOG_MAX: usize = 4, small = 1;
}
/// Between far regions a clean-up waits so long for a pause in the schema changes. Each of its commits would cost the
/// next change a round trip.
const CLEAN_DEFERRAL_MAX: Duration = Duration::from_secs(30);

impl DdlServices {
    /// A new job without a runner. It is not stored yet.
    pub(crate) async fn queued(
        &self,
        work: JobWork,
        table: Option<TableId>,
        table_name: &str,
        statement: &str,
    ) -> Result<Job> {
        let id = self.cluster.allocate_id("job").await.map_err(sql_error)?;
        Ok(Job {
            id: JobId::new(id),
            work,
            transition: None,
            table,
            table_name: table_name.to_owned(),
            statement: statement.to_owned(),
            session: self.mandate.clone(),
            state: JobState::Queued,
            wish: JobWish::Run,
            phase: JobPhase::Waiting,
            rows_done: 0,
            rows_total: None,
            created: self.timestamp()?,
            started: None,
            finished: None,
            start_at: None,
            runner: self.cluster.local_node(),
            claim: 0,
            lease_end: Timestamp::ZERO,
            rest: Vec::new(),
            error: None,
            plan: Default::default(),
            holds: Default::default(),
        })
    }

    /// Writes the record of a new job.
    pub(crate) async fn put_job(&self, job: &Job) -> Result<JobId> {
        transact_sql(&*self.kv, Attempts::ONCE, |txn| async move {
            self.cancel.check()?;
            job.put(&*txn).await.map_err(catalog_error)?;
            self.cancel.record_job(async { txn.commit().await.map_err(sql_error) }).await?;
            Ok(job.id)
        })
        .await
    }

    /// Reads a job's record.
    pub(crate) async fn job(&self, id: JobId) -> Result<Option<Job>> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        Job::get(&*self.kv.begin_read_only(options), id, Locking::SHARED).await.map_err(catalog_error)
    }

    /// The records of all jobs, oldest first.
    pub fn jobs(&self) -> BoxFuture<'_, Result<Vec<Job>>> {
        Box::pin(async move {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
            Job::all(&*self.kv.begin_read_only(options)).await.map_err(catalog_error)
        })
    }

    /// Updates a job's record in a transaction, unless `change` returns `None`. Returns the record from before the
    /// update.
    pub(crate) async fn update_job(
        &self,
        id: JobId,
        change: impl Fn(&Job) -> Option<Job>,
    ) -> Result<Option<Job>> {
        let change = &change;
        transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let Some(stored) = Job::get(&*txn, id, Locking::EXCLUSIVE).await? else { return Ok(None) };
            if let Some(next) = change(&stored) {
                next.put(&*txn).await?;
            }
            txn.commit().await?;
            Ok(Some(stored))
        })
        .await
        .map_err(catalog_error)
    }

    /// Waits for a job to end, even if another node adopts it. `task` runs the job here, and outlives the statement.
    /// Cancelling the statement cancels the job.
    pub(crate) async fn follow(&self, id: JobId, task: JoinHandle<Result<()>>) -> Result<()> {
        let mut awaited = Some(self.note_awaited(id));
        let mut task = Some(task);
        let (mut failure, mut has_ended_here) = (None, false);
        let mut interrupted = None;
        let mut last_notice = tokio::time::Instant::now();
        loop {
            let ended = async {
                match &mut task {
                    Some(task) => task.await,
                    None => std::future::pending().await,
                }
            };
            if let Ok(ended) = tokio::time::timeout(POLL_INTERVAL, ended).await {
                (task, has_ended_here) = (None, matches!(ended, Ok(Ok(()))));
                failure = ended.ok().and_then(Result::err);
            }
            if interrupted.is_none()
                && let Err(e) = self.cancel.check()
            {
                // A client would learn of a cancel, and could repeat its statement. Without one, the job is adopted.
                if self.cancel.is_stopped_unattended() {
                    let message = format!("job {id} goes on at another node");
                    return Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message));
                }
                // 55000 means that the job has ended or cannot be cancelled, so keep waiting for its result.
                match self.wish(id, JobWish::Cancel).await {
                    Err(wrong) if wrong.state != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => {
                        let message = format!("job {id} could not be cancelled, and may still succeed");
                        return Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
                            .with_detail(wrong.message.to_string())
                            .with_hint("meridian.jobs shows its state, and CANCEL JOB ends it."));
                    }
                    _ => interrupted = Some(e),
                }
                // A job needs its locks even to undo its work. Without a client, it takes them after a minute.
                drop(awaited.take());
            }
            let is_time = last_notice.elapsed() >= NOTICE_INTERVAL;
            if task.is_some() && !is_time {
                continue;
            }
            let job = match self.job(id).await {
                Ok(Some(job)) => job,
                Ok(None) => return Ok(()),
                // The job survives an outage of the store, so keep waiting.
                Err(_) => continue,
            };
            // The runner of a failed backup is still removing its files.
            if job.state.is_over() && job.work == JobWork::Backup && task.is_some() {
                last_notice = tokio::time::Instant::now();
                continue;
            }
            if job.state.is_over() {
                self.await_newest_catalog().await?;
            }
            match job.state {
                JobState::Succeeded => {
                    // The record is visible before its runner has told all nodes, and another node's runner may have died.
                    if !has_ended_here || job.claim > 1 {
                        self.publish_newest_catalog().await.map_err(crate::activate::not_retryable)?;
                    }
                    // The record can be read before a synchronous standby has it.
                    let answerable = self.kv.await_answerable(self.timestamp()?).await;
                    return answerable.map_err(|_| sql_error(KvError::Ambiguous));
                }
                JobState::Cancelled => {
                    let recorded = job.error.as_ref().map(|e| e.to_sql());
                    return Err(interrupted.or(recorded).unwrap_or_else(super::cancelled));
                }
                JobState::Failed => {
                    let recorded = job.error.as_ref().map(|e| e.to_sql());
                    // The record does not mark conflicts, so the runner's own error is preferred.
                    let is_recorded = |e: &SqlError| recorded.as_ref().is_some_and(|r| r.state == e.state);
                    let known = failure.take().filter(|e| !is_outage(e) || (is_retry(e) && is_recorded(e)));
                    let known = known.or(recorded);
                    return Err(known.unwrap_or_else(|| SqlError::internal("the schema change failed")));
                }
                JobState::Queued | JobState::Running | JobState::Paused => {}
            }
            if is_time {
                last_notice = tokio::time::Instant::now();
                self.note(describe(&job) + &self.absent_regions());
            }
        }
    }

    /// Names the regions of the session's database in which no node answers, since a job may be waiting for them.
    fn absent_regions(&self) -> String {
        let (catalog, geography) = (self.catalog.latest(), self.kv.geography());
        let regions = catalog.database(&self.mandate.database).and_then(|own| own.notes.regions.as_ref());
        let is_away = |region: &&String| geography.spans_regions() && geography.nodes_in(region).is_empty();
        let away = regions.iter().flat_map(|regions| &regions.all).filter(is_away);
        away.map(|region| format!("; no node of region \"{region}\" answers")).collect::<Vec<_>>().concat()
    }

    /// Waits until the newest stored catalog version is in force on every node.
    async fn publish_newest_catalog(&self) -> Result<()> {
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        self.in_force(CatalogStore::version(&*txn).await.map_err(catalog_error)?).await
    }

    /// Waits until the newest stored catalog version is in force on this node. A job's record is visible from its
    /// commit, which is a little before the descriptors of the same transaction take effect.
    pub(crate) async fn await_newest_catalog(&self) -> Result<()> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let txn = self.kv.begin_read_only(options);
        let stored = CatalogStore::version(&*txn).await.map_err(catalog_error)?;
        self.wait_until(stored.valid_from).await?;
        self.catalog.refresh().await.map_err(catalog_error)
    }

    /// Sends a notice to the waiting client.
    pub(crate) fn note(&self, text: String) {
        if let Some(notices) = &self.notices {
            // A client that has gone away does not stop the change.
            let _ = notices.send(text);
        }
    }

    /// Runs a job that this node has claimed, until it ends, is paused, or is lost to another node.
    ///
    /// # Errors
    /// The job has failed, or this node cannot continue it and leaves it for adoption.
    pub fn run_job(&self, job: Job) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.drive_job(&Running::new(self, job)).await })
    }

    /// Runs the work of a job by its kind, with heartbeats.
    pub(crate) async fn drive_job(&self, running: &Running) -> Result<()> {
        let work = async {
            // The job's record is visible a little before its descriptors take effect.
            self.await_newest_catalog().await?;
            match running.job().work {
                JobWork::AddIndexes { first, count } => {
                    let ids: Vec<IndexId> = (first.0..first.0 + count).map(IndexId).collect();
                    index::run(self, running, &ids).await
                }
                JobWork::Alter => constrain::run(self, running).await,
                JobWork::Rewrite { old, new, first_index, family } => {
                    rewrite::undo(self, running, old, new, first_index, family).await
                }
                JobWork::Clean { .. } => clean::run(self, running).await,
                JobWork::Scaffold => crate::scaffold::undo_abandoned(self, running).await,
                JobWork::Flag => crate::flags::run(self, running).await,
                JobWork::Sweep => crate::sweep::run(self, running).await,
                JobWork::Backup => backup::write(self, running).await,
                JobWork::Restore => backup::load(self, running).await,
                JobWork::Statement | JobWork::Schedule | JobWork::PartitionedDml { .. } | JobWork::Undrop => {
                    Err(SqlError::internal("a statement is run by a session"))
                }
            }
        };
        let ran = running.with_lease(work).await;
        if ran.is_err() && running.job().work == JobWork::Backup {
            backup::remove_failed(self, running.id()).await;
        }
        ran
    }

    /// `PAUSE`, `RESUME`, `CANCEL JOB`.
    ///
    /// # Errors
    /// 42704 for a job that does not exist, 55000 for one that is over or can't be stopped.
    pub fn wish(&self, id: JobId, wish: JobWish) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.wish_inherited(id, wish).await? {
                return Ok(());
            }
            let refusal = |job: &Job| {
                let what = match wish {
                    _ if job.state.is_over() => return Some(format!("job {id} has {}", past(job.state))),
                    JobWish::Pause if !job.can_pause() => "paused",
                    JobWish::Cancel if !job.work.can_cancel() => "cancelled",
                    JobWish::Run | JobWish::Pause | JobWish::Cancel => return None,
                };
                Some(format!("job {id} ({}) cannot be {what}", job.work.name()))
            };
            let stored = self
                .update_job(id, |job| {
                    let state = match (job.state, wish) {
                        _ if refusal(job).is_some() => return None,
                        (JobState::Paused, JobWish::Run | JobWish::Cancel) => JobState::Queued,
                        (JobState::Queued, JobWish::Pause) => JobState::Paused,
                        (state, _) => state,
                    };
                    // A statement that has not begun has nothing to undo.
                    let why = match job.work {
                        JobWork::Statement => Some(super::cancelled()),
                        JobWork::Schedule => Some(backup::cancelled("schedule")),
                        _ => None,
                    };
                    if wish == JobWish::Cancel && state == JobState::Queued && why.is_some() {
                        let at = self.timestamp().ok()?;
                        return Some(Job { wish, ..job.ended(at, why.as_ref()) });
                    }
                    // A rollback does not wait for the scheduled start.
                    let start_at = if wish == JobWish::Cancel { None } else { job.start_at };
                    Some(Job { state, wish, start_at, ..job.clone() })
                })
                .await?;
            let Some(job) = stored else {
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("job {id} does not exist")));
            };
            match refusal(&job) {
                Some(message) => Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)),
                None => Ok(()),
            }
        })
    }

    /// Claims jobs that have no runner, with the clean-up of at most `room` drops, and deletes old records. Every
    /// node calls this periodically and runs the returned jobs.
    pub fn adopt_jobs(&self, room: usize) -> BoxFuture<'_, Result<Vec<Job>>> {
        Box::pin(async move {
            let (now, trusted) =
                (self.kv.now().map_err(sql_error)?, self.kv.trusted_time().map_err(sql_error)?);
            let (version, mut jobs) = (self.catalog.version(), self.jobs().await?);
            // This spares the next schema change a round trip.
            self.note_holders(version, &jobs);
            let is_migrating = self.pace.has_new_version(version) && self.distances().is_some();
            let is_deferred = |job: &Job| is_migrating && now.earliest() < job.created + CLEAN_DEFERRAL_MAX;
            let backlog: Vec<&Job> = jobs.iter().filter(|job| job.can_merge() && !is_deferred(job)).collect();
            if backlog.len() > room && BACKLOG_MAX.is_exceeded_by(backlog.len()) {
                clean::merge(self, &backlog).await?;
                jobs = self.jobs().await?;
            }
            let jobs = self.without_inherited(jobs).await?;
            let mut over: Vec<&Job> = jobs.iter().filter(|j| j.state.is_over()).collect();
            over.sort_by_key(|job| std::cmp::Reverse(job.finished));
            // The limit is per kind, so that backups and TRUNCATE do not push out the records that UNDROP TABLE needs
            // before cluster version 5.
            let mut kept: BTreeMap<(&str, bool), usize> = BTreeMap::new();
            let mut expired = Vec::new();
            for job in over {
                let is_drop = matches!(job.work, JobWork::Clean { forget: true, .. });
                let of_kind = kept.entry((job.work.name(), is_drop)).or_default();
                *of_kind += 1;
                if *of_kind > KEEP_MAX || job.finished.is_some_and(|end| end + KEEP < trusted) {
                    // A writer's open transaction may still hold the checkpoint's lock.
                    if matches!(job.work, JobWork::PartitionedDml { .. })
                        && self.walks().forget(job.id).await.is_err()
                    {
                        continue;
                    }
                    expired.push(job.id);
                }
            }
            for some in expired.chunks(KEEP_MAX) {
                self.forget_jobs(some).await?;
            }
            for job in &jobs {
                if job.state == JobState::Paused && self.stranding(job).is_some() {
                    self.wish(job.id, JobWish::Cancel).await?;
                }
            }
            let mut adopted = Vec::new();
            let mut cleans = 0;
            for job in jobs.iter().filter(|j| j.is_adoptable(now.earliest()) && !has_predecessor(j, &jobs)) {
                let weight = match job.work {
                    JobWork::Clean { forget: true, .. } => STORAGES_PER_DROP,
                    JobWork::Clean { .. } => 1,
                    _ => 0,
                };
                if (weight > 0 && is_deferred(job))
                    || cleans + weight > room.saturating_mul(STORAGES_PER_DROP)
                {
                    continue;
                }
                cleans += weight;
                let (runner, lease_end) = (self.cluster.local_node(), now.latest() + LEASE);
                let claim = |stored: &Job| {
                    stored.is_adoptable(now.earliest()).then(|| Job {
                        state: JobState::Running,
                        started: stored.started.or(Some(now.latest())),
                        claim: stored.claim + 1,
                        runner,
                        lease_end,
                        ..stored.clone()
                    })
                };
                let claimed = self.update_job(job.id, claim).await?.and_then(|stored| claim(&stored));
                if let Some(job) = claimed {
                    tracing::info!(
                        job = job.id.get(),
                        work = job.work.name(),
                        claim = job.claim,
                        "took a job"
                    );
                    adopted.push(job);
                }
            }
            Ok(adopted)
        })
    }

    async fn forget_jobs(&self, ids: &[JobId]) -> Result<()> {
        transact(&*self.kv, Attempts::ONCE, |txn| async move {
            for id in ids {
                Job::delete(&*txn, *id).await?;
            }
            txn.commit().await?;
            Ok(())
        })
        .await
        .map_err(catalog_error)
    }

    /// `true` if other tables are interleaved in this one.
    pub(crate) async fn has_children(&self, table: TableId) -> Result<bool> {
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        Ok(guard.snapshot().children(table).next().is_some())
    }

    /// The table's current descriptor, or `None` if it was dropped. A block's job gets the block's descriptor.
    pub(crate) async fn current(&self, table: Option<TableId>) -> Result<Option<TableRef>> {
        if let Some((_, subject)) = &self.scaffolding.subject {
            return Ok(Some(subject.clone()));
        }
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        Ok(table.and_then(|id| guard.snapshot().table(id).cloned()))
    }
}

impl Running {
    /// Runs the job's work while its lease lasts.
    pub(crate) async fn with_lease(&self, work: impl Future<Output = Result<Directive>>) -> Result<()> {
        let worked = tokio::select! {
            biased;
            worked = self.services.work_for(self.id(), work) => worked,
            error = self.keep() => return Err(error),
        };
        match worked? {
            Directive::Pause => self.pause().await,
            Directive::Go | Directive::Cancel => Ok(()),
        }
    }
}

/// `true` for transient errors, after which a job is continued later instead of failed.
pub fn is_outage(e: &SqlError) -> bool {
    is_retry(e)
        || e.state == SqlState::CANNOT_CONNECT_NOW
        || e.state == SqlState::STATEMENT_COMPLETION_UNKNOWN
        || e.state == SqlState::SYSTEM_ERROR
}

fn past(state: JobState) -> &'static str {
    match state {
        JobState::Cancelled => "been cancelled",
        other => other.name(),
    }
}

/// The text of a progress notice.
pub(crate) fn describe(job: &Job) -> String {
    let (id, done) = (job.id, job.rows_done);
    match (job.state, job.rows_total) {
        (JobState::Paused, _) => format!("job {id}: paused"),
        (_, Some(total)) if total > 0 => {
            let percent = done.min(total) * 100 / total;
            format!("job {id}: {}, {done} of {total} rows ({percent}%)", job.phase.name())
        }
        _ => format!("job {id}: {}, {done} rows", job.phase.name()),
    }
}
