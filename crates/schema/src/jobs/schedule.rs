//! Schedules: of backups, of row TTL, and of pg_cron (docs/decisions/0119).
//!
//! A schedule is a job that is queued until its next time. The node that adopts it runs its statement, and queues it
//! again. A backup's schedule is made by CREATE SCHEDULE. The others are *declared* by a table's parameters or by a row
//! of `cron.job`, and their records follow these declarations.
//!
//! Invariant (J-2): each time of a schedule starts at most one run, and runs don't overlap. The record says that a run
//! has begun before it does, and the next runner does not repeat it. A runner commits only within its lease, and the
//! next run waits for the jobs that the last one has left.

use futures::future::BoxFuture;
use meridian_backup::SchedulePlan;
use meridian_catalog::{Job, JobError, JobPhase, JobState, JobWish, JobWork, Mandate, TableId, Times};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::{Attempts, transact};
use meridian_types::{Duration, Gate, Timestamp};

use super::{Directive, Running};
use crate::{DdlServices, backup, catalog_error};

/// A missed backup or expiry is made up for after this time.
const AGAIN: Duration = Duration::from_secs(60);
/// The errors of an expiry whose table was rewritten or renamed meanwhile. Such an expiry counts as missed.
const BY_SCHEMA_CHANGE: [SqlState; 3] =
    [SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN];
/// The start of a schedule without a next time: the first day of the year 2200.
const NEVER: Timestamp = Timestamp::from_nanos(7_258_118_400_000_000_000);
/// How often a run looks whether the jobs of the run before have ended.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

/// The origin of a schedule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ScheduleSource {
    /// CREATE SCHEDULE.
    Backup,
    /// The row TTL of a table.
    Expiry(TableId),
    /// The row with this `jobid` in this table `cron.job`.
    Cron(TableId, i64),
}

impl ScheduleSource {
    /// The source of a job of [`JobWork::Schedule`].
    pub fn of(job: &Job) -> ScheduleSource {
        match (job.table, plan_of(job)) {
            (Some(table), _) => ScheduleSource::Expiry(table),
            (None, Ok(plan)) if plan.cron_table != 0 => {
                ScheduleSource::Cron(TableId(plan.cron_table), plan.cron_job)
            }
            (None, _) => ScheduleSource::Backup,
        }
    }

    /// Its name in metrics.
    pub fn kind(self) -> &'static str {
        match self {
            ScheduleSource::Backup => "backup",
            ScheduleSource::Expiry(_) => "expiry",
            ScheduleSource::Cron(..) => "cron",
        }
    }
}

/// A schedule as a table's parameters or a row of `cron.job` declare it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Declaration {
    /// The declaring object.
    pub source: ScheduleSource,
    /// Its name in SHOW SCHEDULES.
    pub name: String,
    /// The text of its [`Times`].
    pub times: String,
    /// The statement.
    pub statement: String,
    /// The role that runs it.
    pub user: String,
    /// The database in which it runs.
    pub database: String,
}

impl Declaration {
    /// `true` if the schedule's next time was computed from this declaration.
    pub fn has_times_of(&self, job: &Job) -> bool {
        plan_of(job).is_ok_and(|plan| plan.times == self.times)
    }

    /// The schedule's record with this declaration. New times count from `now`.
    fn applied(&self, job: &Job, now: Timestamp) -> Job {
        let (user, database) = (self.user.clone(), self.database.clone());
        let session = Mandate { user, database, is_listed: true, ..Mandate::default() };
        let mut job =
            Job { table_name: self.name.clone(), statement: self.statement.clone(), session, ..job.clone() };
        if job.start_at.is_none() || !self.has_times_of(&job) {
            // A row of `cron.job` may have been written directly. Its error raises the alert.
            let times = Times::parse(&self.times);
            job.error = times.as_ref().err().map(JobError::from);
            job.start_at = Some(times.ok().and_then(|times| times.next(now, now)).unwrap_or(NEVER));
            let plan = plan_of(&job).unwrap_or_default();
            job.plan = SchedulePlan { times: self.times.clone(), due: 0, ..plan }.to_bytes();
        }
        job
    }
}

/// The outcome of a schedule's turn.
#[derive(Debug)]
pub enum RunOutcome {
    /// The statement has run.
    Ran(Result<()>),
    /// An earlier runner has begun the run, and has not recorded its end.
    Interrupted,
    /// Nothing was run.
    Skipped,
}

/// A schedule's state, for metrics and alerts. Times are seconds since 1970, and durations are seconds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScheduleStatus {
    /// The number of its job.
    pub id: u64,
    /// See [`ScheduleSource::kind`].
    pub kind: &'static str,
    /// The end of its last successful run; 0 if none is recorded.
    pub succeeded: u64,
    /// The end of its last failed run; 0 if none is recorded.
    pub failed: u64,
    /// Its last run has failed.
    pub has_failed: bool,
    /// An operator has paused it, or it is inherited.
    pub is_paused: bool,
    /// How long ago a time passed at which the run before had not ended, or not begun.
    pub overdue: u64,
    /// How long its pause has held up a run that is due.
    pub held_up: u64,
    /// Its age while no run has succeeded, and 0 afterwards.
    pub never_succeeded: u64,
}

impl ScheduleStatus {
    /// The state of a job of [`JobWork::Schedule`].
    pub fn of(job: &Job, now: Timestamp) -> ScheduleStatus {
        let plan = plan_of(job).unwrap_or_default();
        let since = |time: Timestamp| now.since(time).as_millis() / 1_000;
        let (has_failed, is_paused) = (job.error.is_some(), job.state == JobState::Paused);
        let due = job.start_at.filter(|due| *due < now);
        let following = due.filter(|_| !is_paused).and_then(|due| times_of(&plan)?.next(due, due));
        // Below cluster version 4 a success leaves no time, only a schedule that has run and has no error.
        let has_succeeded = plan.succeeded > 0 || (plan.due > 0 && plan.failed == 0 && !has_failed);
        // The removal of old backups follows a successful run, and its failure has no time of its own.
        let failed = if has_failed { plan.failed.max(plan.succeeded) } else { plan.failed };
        ScheduleStatus {
            id: job.id.get(),
            kind: ScheduleSource::of(job).kind(),
            succeeded: plan.succeeded / 1_000_000_000,
            failed: failed / 1_000_000_000,
            has_failed,
            is_paused,
            overdue: following.map_or(0, since),
            held_up: due.filter(|_| is_paused).map_or(0, since),
            never_succeeded: if has_succeeded { 0 } else { since(job.created) },
        }
    }

    /// `true` if CREATE SCHEDULE has made it.
    pub fn is_backup(&self) -> bool {
        self.kind == ScheduleSource::Backup.kind()
    }
}

fn plan_of(job: &Job) -> Result<SchedulePlan> {
    SchedulePlan::from_bytes(&job.plan)
        .map_err(|e| SqlError::internal(format!("the plan of a schedule can't be read: {e}")))
}

fn times_of(plan: &SchedulePlan) -> Option<Times> {
    if plan.every > 0 {
        Some(Times::Every(Duration::from_nanos(plan.every)))
    } else {
        Times::parse(&plan.times).ok()
    }
}

/// When a schedule runs next. Times up to `passed` are left out.
fn next_run(plan: &SchedulePlan, passed: Timestamp, is_missed: bool) -> Timestamp {
    let next =
        times_of(plan).and_then(|times| times.next(Timestamp::from_nanos(plan.due), passed)).unwrap_or(NEVER);
    if is_missed { next.min(passed + AGAIN) } else { next }
}

/// Brings a schedule's next time back from the future, after a time shift.
pub(crate) fn clamp_schedule(job: &mut Job, now: Timestamp) -> Result<()> {
    let mut plan = plan_of(job)?;
    [plan.due, plan.succeeded, plan.failed] =
        [plan.due, plan.succeeded, plan.failed].map(|at| at.min(now.as_nanos()));
    job.start_at = job.start_at.map(|at| at.min(next_run(&plan, now, false)));
    job.plan = plan.to_bytes();
    Ok(())
}

/// The records of schedules.
pub struct Schedules<'a> {
    services: &'a DdlServices,
}

impl DdlServices {
    /// The operations on schedules.
    pub fn schedules(&self) -> Schedules<'_> {
        Schedules { services: self }
    }
}

fn is_schedule(job: &Job) -> bool {
    job.work == JobWork::Schedule && !job.state.is_over()
}

impl Schedules<'_> {
    /// All that have not been dropped.
    pub fn all(&self) -> BoxFuture<'_, Result<Vec<Job>>> {
        Box::pin(async move {
            let mut jobs = self.services.jobs().await?;
            jobs.retain(is_schedule);
            Ok(jobs)
        })
    }

    /// Makes the `known` schedules follow the declarations, which must have been read after them.
    pub fn follow<'r>(&'r self, known: &'r [Job], declared: &'r [Declaration]) -> BoxFuture<'r, Result<()>> {
        Box::pin(async move {
            let (services, now) = (self.services, self.services.timestamp()?);
            let mut missing: std::collections::BTreeMap<_, _> =
                declared.iter().map(|d| (d.source, d)).collect();
            for job in known {
                let source = ScheduleSource::of(job);
                match missing.remove(&source) {
                    // A runner reads the declaration itself.
                    Some(declaration)
                        if job.state != JobState::Running && declaration.applied(job, now) != *job =>
                    {
                        let change = |stored: &Job| (stored == job).then(|| declaration.applied(stored, now));
                        services.update_job(job.id, change).await?;
                    }
                    None if source != ScheduleSource::Backup && job.wish != JobWish::Cancel => {
                        services.wish(job.id, JobWish::Cancel).await?;
                    }
                    _ => {}
                }
            }
            if missing.is_empty() { Ok(()) } else { self.create(missing.into_values().collect()).await }
        })
    }

    /// Stores new schedules. Every node tries this, so the transaction reads all jobs under a lock.
    async fn create(&self, declarations: Vec<&Declaration>) -> Result<()> {
        let (services, mut new) = (self.services, Vec::new());
        for declaration in declarations {
            let mut plan = SchedulePlan { lineage: services.lineage_stamp(), ..SchedulePlan::default() };
            let mut job = services.queued(JobWork::Schedule, None, "", "").await?;
            match declaration.source {
                ScheduleSource::Expiry(table) => job.table = Some(table),
                ScheduleSource::Cron(table, id) => (plan.cron_table, plan.cron_job) = (table.0, id),
                ScheduleSource::Backup => unreachable!("only CREATE SCHEDULE makes those of backups"),
            }
            new.push((declaration, Job { plan: plan.to_bytes(), ..job }));
        }
        let new = &new;
        transact(&*services.kv, Attempts::ONCE, |txn| async move {
            let jobs = Job::all(&*txn).await?;
            // This time is later than the last run of any schedule that the new one replaces.
            let now = services.kv.now()?.latest();
            let taken: Vec<_> = jobs.iter().filter(|job| is_schedule(job)).map(ScheduleSource::of).collect();
            for (declaration, job) in
                new.iter().filter(|(declaration, _)| !taken.contains(&declaration.source))
            {
                declaration.applied(job, now).put(&*txn).await?;
            }
            txn.commit().await?;
            Ok(())
        })
        .await
        .map_err(catalog_error)
    }

    /// Waits for the schedule's time, and for the jobs of its last run. Returns `true` if that run was interrupted.
    pub fn await_turn<'r>(&'r self, running: &'r Running) -> BoxFuture<'r, Result<bool>> {
        Box::pin(async move {
            let mine = running.job();
            self.services.wait_until(mine.start_at.unwrap_or(Timestamp::ZERO)).await?;
            let is_interrupted = plan_of(&mine)?.is_running;
            let is_left = |job: &Job| {
                let only_waits =
                    matches!(job.work, JobWork::Statement | JobWork::Schedule | JobWork::Clean { .. });
                job.session.schedule == Some(mine.id) && !job.state.is_over() && !only_waits
            };
            while (is_interrupted || mine.error.is_some())
                && running.directive() != Directive::Cancel
                && self.services.jobs().await?.iter().any(is_left)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(is_interrupted)
        })
    }

    /// Records that the run begins. Returns `false` if the schedule has been paused or dropped meanwhile.
    pub fn begin_run<'a>(&'a self, running: &'a Running) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            if self.services.catalog.latest().has(Gate::Migrations4) {
                running
                    .set_plan(SchedulePlan { is_running: true, ..plan_of(&running.job())? }.to_bytes())
                    .await?;
            }
            Ok(running.directive() == Directive::Go)
        })
    }

    /// Queues a schedule again after the turn that has `begun` then.
    pub fn end_run<'r>(
        &'r self,
        running: &'r Running,
        begun: Timestamp,
        outcome: RunOutcome,
        declaration: Option<&'r Declaration>,
    ) -> BoxFuture<'r, Result<()>> {
        Box::pin(async move {
            let (services, mine, now) = (self.services, running.job(), self.services.timestamp()?);
            let source = ScheduleSource::of(&mine);
            let has_succeeded = matches!(outcome, RunOutcome::Ran(Ok(())));
            let mut next = self.after(&mine, outcome, (begun, now))?;
            if let Some(declaration) = declaration {
                next = declaration.applied(&next, now);
            }
            let is_undeclared = source != ScheduleSource::Backup && declaration.is_none();
            let is_ours = |stored: &Job| stored.claim == mine.claim && stored.state == JobState::Running;
            let queue = |stored: &Job| {
                is_ours(stored).then(|| match stored.wish {
                    wish if wish == JobWish::Cancel || is_undeclared => {
                        stored.ended(now, Some(&backup::cancelled("schedule")))
                    }
                    JobWish::Pause => Job { state: JobState::Paused, wish: JobWish::Pause, ..next.clone() },
                    wish => Job { state: JobState::Queued, wish, ..next.clone() },
                })
            };
            let before = services.update_job(mine.id, queue).await?;
            // Only the runner that has recorded this end removes old backups, and not for a schedule that was stopped.
            if has_succeeded && before.is_some_and(|job| is_ours(&job) && job.wish == JobWish::Run) {
                services.remove_old_backups(&mine, &plan_of(&next)?, now).await?;
            }
            Ok(())
        })
    }

    /// The record after a turn, with its next time.
    fn after(&self, job: &Job, outcome: RunOutcome, (begun, now): (Timestamp, Timestamp)) -> Result<Job> {
        let mut plan = SchedulePlan { is_running: false, ..plan_of(job)? };
        let (source, has_fields) =
            (ScheduleSource::of(job), self.services.catalog.latest().has(Gate::Migrations4));
        let (error, is_missed) = match outcome {
            RunOutcome::Skipped => return Ok(Job { plan: plan.to_bytes(), ..job.clone() }),
            RunOutcome::Ran(Ok(())) => {
                plan.succeeded = if has_fields { now.as_nanos() } else { 0 };
                (None, false)
            }
            RunOutcome::Ran(Err(error)) => {
                let is_overtaken =
                    matches!(source, ScheduleSource::Expiry(_)) && BY_SCHEMA_CHANGE.contains(&error.state);
                (Some(JobError::from(&error)), is_overtaken || backup::is_away(&error))
            }
            RunOutcome::Interrupted => {
                let error =
                    SqlError::new(SqlState::ADMIN_SHUTDOWN, "the node that ran the schedule has stopped");
                (Some(JobError::from(&error)), true)
            }
        };
        if error.is_some() && has_fields {
            plan.failed = now.as_nanos();
        }
        if plan.due == 0 {
            plan.due = job.start_at.unwrap_or(now).as_nanos();
        }
        let next = match source {
            // As in pg_cron, a time that has come during the run starts the next one at once.
            ScheduleSource::Cron(..) => next_run(&plan, begun, false),
            ScheduleSource::Backup | ScheduleSource::Expiry(_) => next_run(&plan, now, is_missed),
        };
        Ok(Job {
            start_at: Some(next),
            phase: JobPhase::Waiting,
            error,
            plan: plan.to_bytes(),
            ..job.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_backup_is_made_up_for_and_shifts_no_later_one() {
        let (due, day) = (Timestamp::from_nanos(7), Duration::from_secs(86_400));
        let plan = SchedulePlan { every: day.as_nanos(), due: due.as_nanos(), ..SchedulePlan::default() };
        assert_eq!(next_run(&plan, due, true), due + AGAIN);
        assert_eq!(next_run(&plan, due + AGAIN, false), due + day);
    }
}
