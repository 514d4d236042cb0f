//! Backups that are made again and again.
//!
//! A schedule is a job that is queued until its next time. Whichever node finds it then runs its statement, removes chains that
//! are too old, and queues it again.

use meridian_backup::{
    BackupPlan, Found, Manifest, RestorePlan, SchedulePlan, backups, check_sizes, expired, open, remove,
};
use meridian_catalog::{Job, JobError, JobPhase, JobState, JobWish, JobWork};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::timestamptz;
use meridian_exec::sql_error;
use meridian_types::{Duration, Timestamp};

use super::file_error;
use super::patience::is_away;
use crate::DdlServices;
use crate::jobs::{Directive, Running};

/// Backups come no more often than this.
const EVERY_MIN: Duration = Duration::from_secs(10);
/// A backup whose store was away is made up for after this time.
const AGAIN: Duration = Duration::from_secs(60);

impl DdlServices {
    /// `CREATE SCHEDULE`: the first backup is made at once.
    pub async fn schedule(
        &self,
        name: &str,
        statement: &str,
        place: &str,
        every: Duration,
        keep: Option<Duration>,
    ) -> Result<()> {
        if every < EVERY_MIN {
            return Err(SqlError::invalid_parameter(
                "a schedule takes at least 10 seconds from one backup to the next",
            ));
        }
        open(place).await.map_err(file_error)?;
        if self.schedules().await?.iter().any(|job| job.table_name == name) {
            let message = format!("schedule \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let (every, keep) = (every.as_nanos(), keep.unwrap_or_default().as_nanos());
        let plan =
            SchedulePlan { place: place.to_owned(), every, keep, lineage: self.lineage_stamp(), due: 0 }
                .to_bytes();
        let queued = self.queued(JobWork::Schedule, None, name, statement).await?;
        self.put_job(&Job { start_at: Some(self.timestamp()?), plan, ..queued }).await.map(drop)
    }

    /// `DROP SCHEDULE`. A backup that is under way is completed.
    pub async fn unschedule(&self, name: &str) -> Result<()> {
        match self.schedules().await?.iter().find(|job| job.table_name == name) {
            Some(job) => self.wish(job.id, JobWish::Cancel).await,
            None => {
                let message = format!("schedule \"{name}\" does not exist");
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }

    /// `SHOW SCHEDULES`
    pub async fn list_schedules(&self) -> Result<Vec<Vec<Datum>>> {
        let row = |job: &Job| {
            let error = job.error.as_ref().map_or(Datum::Null, |e| Datum::from(e.message.as_str()));
            let next = job.start_at.filter(|_| job.state != JobState::Paused);
            vec![
                Datum::from(job.table_name.as_str()),
                Datum::from(job.statement.as_str()),
                Datum::from(job.state.name()),
                next.map_or(Datum::Null, timestamptz),
                error,
            ]
        };
        let schedules = self.schedules().await?;
        Ok(schedules.iter().map(|job| row(self.held_back(job).as_ref().unwrap_or(job))).collect())
    }

    pub(super) async fn schedules(&self) -> Result<Vec<Job>> {
        let mut jobs = self.jobs().await?;
        jobs.retain(|job| job.work == JobWork::Schedule && !job.state.is_over());
        Ok(jobs)
    }

    /// Returns when it is time for a schedule's next backup: jobs are taken up a little before.
    pub async fn wait_for_start(&self, job: &Job) -> Result<()> {
        self.wait_until(job.start_at.unwrap_or(Timestamp::ZERO)).await
    }

    /// Queues a schedule again whose statement has run, and removes chains that are too old.
    pub async fn end_run(&self, running: &Running, error: Option<&SqlError>) -> Result<()> {
        let mine = running.job();
        if running.directive() == Directive::Cancel {
            return running.end(Some(&super::load::cancelled("schedule"))).await;
        }
        let plan = SchedulePlan::from_bytes(&mine.plan);
        let plan =
            plan.map_err(|e| SqlError::internal(format!("the plan of a schedule can't be read: {e}")))?;
        let now = self.kv.now().map_err(sql_error)?.latest();
        let is_missed = error.is_some_and(is_away);
        let error = error.map(JobError::from);
        let due = if plan.due == 0 { mine.start_at.unwrap_or(now).as_nanos() } else { plan.due };
        let plan = SchedulePlan { due, ..plan };
        let next = next_run(&plan, now, is_missed);
        let is_ours = |stored: &Job| stored.claim == mine.claim && stored.state == JobState::Running;
        let queue = |stored: &Job| {
            let state = if stored.wish == JobWish::Pause { JobState::Paused } else { JobState::Queued };
            let (start_at, phase, error) = (Some(next), JobPhase::Waiting, error.clone());
            is_ours(stored).then(|| Job {
                state,
                start_at,
                phase,
                error,
                plan: plan.to_bytes(),
                ..stored.clone()
            })
        };
        let before = self.update_job(mine.id, queue).await?;
        // Only the runner that has recorded the end of this run removes chains, and not for a schedule that was stopped.
        let may_expire = before.is_some_and(|job| is_ours(&job) && job.wish == JobWish::Run);
        if may_expire
            && error.is_none()
            && plan.keep > 0
            && let Err(failure) = self.expire(&mine, &plan, now).await
        {
            let report = |stored: &Job| {
                let is_open = stored.claim == mine.claim && !stored.state.is_over();
                is_open.then(|| Job { error: Some(JobError::from(&failure)), ..stored.clone() })
            };
            self.update_job(mine.id, report).await?;
            return Err(failure);
        }
        Ok(())
    }

    /// Removes the chains of what a schedule has backed up that nobody needs to go back for so long.
    async fn expire(&self, schedule: &Job, plan: &SchedulePlan, now: Timestamp) -> Result<()> {
        let is_last = |job: &&Job| {
            let is_done = job.work == JobWork::Backup && job.state == JobState::Succeeded;
            is_done && job.statement == schedule.statement
        };
        let jobs = self.jobs().await?;
        let last = jobs.iter().filter(is_last).max_by_key(|job| job.finished);
        let Some(last) = last.and_then(|job| BackupPlan::from_bytes(&job.plan).ok()) else { return Ok(()) };
        let folder = open(&plan.place).await.map_err(file_error)?;
        let found: Vec<Found> = backups(&*folder).await.map_err(file_error)?;
        let found = self.history_owner(Timestamp::ZERO).await?.own_chains(found);
        let scope = last.scope.unwrap_or_default();
        let since = now.saturating_sub(Duration::from_nanos(plan.keep));
        let old = expired(&found, &last.origin, &scope, since);
        // The chain that replaces the old ones must still have its full backup.
        let is_heir = |m: &&Manifest| {
            m.previous.is_empty() && m.origin == last.origin && m.covers() == scope && m.moment() <= since
        };
        if let Some(heir) = found.iter().filter_map(Found::whole).rfind(is_heir).filter(|_| !old.is_empty()) {
            check_sizes(&*folder, std::slice::from_ref(heir)).await.map_err(file_error)?;
        }
        let jobs = self.jobs().await?;
        for chain in old.into_iter().filter(|chain| !jobs.iter().any(|job| uses(job, chain))) {
            remove(&*folder, &chain).await.map_err(file_error)?;
        }
        Ok(())
    }
}

/// `true` if an unfinished job continues the chain, or restores from it. The chain then stays until a later run.
fn uses(job: &Job, chain: &str) -> bool {
    let is_restored = |plan: RestorePlan| plan.backup.split('/').next() == Some(chain);
    match job.work {
        _ if job.state.is_over() => false,
        JobWork::Backup => BackupPlan::from_bytes(&job.plan).is_ok_and(|plan| plan.chain == chain),
        JobWork::Restore => RestorePlan::from_bytes(&job.plan).is_ok_and(is_restored),
        _ => false,
    }
}

/// When a schedule runs next. Times that have passed meanwhile are left out.
fn next_run(plan: &SchedulePlan, now: Timestamp, is_missed: bool) -> Timestamp {
    let (every, due) = (plan.every.max(EVERY_MIN.as_nanos()), Timestamp::from_nanos(plan.due));
    let next = due + Duration::from_nanos((now.since(due).as_nanos() / every + 1) * every);
    if is_missed { next.min(now + AGAIN) } else { next }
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
