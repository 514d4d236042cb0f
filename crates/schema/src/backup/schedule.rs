//! CREATE, DROP and SHOW SCHEDULE, and the removal of old chains. `jobs::schedule` runs the schedules.

use futures::future::BoxFuture;
use meridian_backup::{
    BackupPlan, Found, KeyUse, Manifest, RestorePlan, SchedulePlan, Survey, backups, check_sizes, expired,
    is_same_place, remove,
};
use meridian_catalog::{Job, JobError, JobState, JobWish, JobWork};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::timestamptz;
use meridian_exec::sql_error;
use meridian_types::{Duration, Timestamp};

use super::file_error;
use super::keys::{BackupPlace, open_for_job};
use crate::planted::{self, Bug};
use crate::{DdlServices, ScheduleSource};

/// Backups come no more often than this.
const EVERY_MIN: Duration = Duration::from_secs(10);

impl DdlServices {
    /// `CREATE SCHEDULE`: the first backup is made at once.
    pub fn schedule<'a>(
        &'a self,
        name: &'a str,
        statement: &'a str,
        place: &'a BackupPlace<'_>,
        every: Duration,
        keep: Option<Duration>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if every < EVERY_MIN {
                return Err(SqlError::invalid_parameter(
                    "a schedule takes at least 10 seconds from one backup to the next",
                ));
            }
            let location = place.open_to_write().await?;
            self.check_keys_are_known(&location)?;
            if location.key().is_some() {
                // A key that the first run would refuse is refused now.
                self.cancel.guard(location.draw_key()).await?.map_err(file_error)?;
                let survey = Survey::list(&*location, "").await.map_err(file_error)?;
                place.chain_before(&location, &survey).await?;
            }
            if self.schedules().all().await?.iter().any(|job| job.table_name == name) {
                let message = format!("schedule \"{name}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            let (every, keep) = (every.as_nanos(), keep.unwrap_or_default().as_nanos());
            let plan = SchedulePlan {
                place: place.url.to_owned(),
                every,
                keep,
                lineage: self.lineage_stamp(),
                ..SchedulePlan::default()
            }
            .to_bytes();
            let queued = self.queued(JobWork::Schedule, None, name, statement).await?;
            self.put_job(&Job { start_at: Some(self.timestamp()?), plan, ..queued }).await.map(drop)
        })
    }

    /// `DROP SCHEDULE`. A backup that is under way is completed.
    pub fn unschedule<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.schedules().all().await?.iter().find(|job| job.table_name == name) {
                Some(job) if ScheduleSource::of(job) != ScheduleSource::Backup => {
                    let message = format!("schedule \"{name}\" belongs to a table");
                    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint(
                        "ALTER TABLE ... RESET (ttl) ends a row TTL, and cron.unschedule a job of pg_cron.",
                    ))
                }
                Some(job) => self.wish(job.id, JobWish::Cancel).await,
                None => {
                    let message = format!("schedule \"{name}\" does not exist");
                    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
                }
            }
        })
    }

    /// `SHOW SCHEDULES`
    pub fn list_schedules(&self) -> BoxFuture<'_, Result<Vec<Vec<Datum>>>> {
        Box::pin(async move {
            let row = |job: &Job| {
                let error = job.error.as_ref().map_or(Datum::Null, |e| Datum::from(e.message.as_str()));
                let next = job.start_at.filter(|_| job.state != JobState::Paused);
                vec![
                    Datum::from(job.table_name.as_str()),
                    Datum::text(&*meridian_plan::without_passwords(&job.statement)),
                    Datum::from(job.state.name()),
                    next.map_or(Datum::Null, timestamptz),
                    error,
                ]
            };
            let schedules = self.schedules().all().await?;
            Ok(schedules.iter().map(|job| row(self.held_back(job).as_ref().unwrap_or(job))).collect())
        })
    }

    /// Removes the chains that a schedule no longer keeps, after a successful run. A failure shows as its error.
    pub(crate) async fn remove_old_backups(
        &self,
        schedule: &Job,
        plan: &SchedulePlan,
        now: Timestamp,
    ) -> Result<()> {
        if plan.keep == 0 {
            return Ok(());
        }
        let Err(failure) = self.expire(schedule, plan, now).await else { return Ok(()) };
        let report = |stored: &Job| {
            let is_open = stored.claim == schedule.claim && !stored.state.is_over();
            is_open.then(|| Job { error: Some(JobError::from(&failure)), ..stored.clone() })
        };
        self.update_job(schedule.id, report).await?;
        Err(failure)
    }

    /// Removes the chains of what a schedule has backed up that nobody needs to go back for so long.
    async fn expire(&self, schedule: &Job, plan: &SchedulePlan, now: Timestamp) -> Result<()> {
        let jobs = self.jobs().await?;
        let Some(last) = last_backup(&jobs, schedule) else { return Ok(()) };
        let Some(keep) = longest_keep(&jobs, plan, &last) else { return Ok(()) };
        // Chains that the key does not open are of an unknown history, and stay.
        let folder = open_for_job(&plan.place, &last.key, KeyUse::Preferred).await?;
        let found: Vec<Found> = backups(&*folder).await.map_err(file_error)?;
        let found = self.history_owner(Timestamp::ZERO).await?.own_chains(found);
        let scope = last.scope.unwrap_or_default();
        let trusted = self.kv.trusted_time().map_err(sql_error)?;
        let since = now.min(trusted).saturating_sub(keep);
        let old = expired(&found, &last.origin, &scope, since);
        // The chain that replaces the old ones must still have its full backup.
        let is_heir = |m: &&Manifest| {
            m.previous.is_empty() && m.origin == last.origin && m.covers() == scope && m.moment() <= since
        };
        let heir = found.iter().filter_map(Found::whole).rfind(is_heir);
        let Some(heir) = heir.filter(|_| !old.is_empty()) else { return Ok(()) };
        check_sizes(&*folder, std::slice::from_ref(heir)).await.map_err(file_error)?;
        let is_heir_encrypted = folder.is_encrypted(&heir.chain).await.map_err(file_error)?;
        let jobs = self.jobs().await?;
        for chain in old.into_iter().filter(|chain| !jobs.iter().any(|job| uses(job, chain))) {
            // The store could have made a plain chain up, so it replaces no encrypted one.
            if is_heir_encrypted || !folder.is_encrypted(&chain).await.map_err(file_error)? {
                remove(&*folder, &chain).await.map_err(file_error)?;
            }
        }
        Ok(())
    }
}

/// The plan of a schedule's last backup, as long as the record of its job is kept.
fn last_backup(jobs: &[Job], schedule: &Job) -> Option<BackupPlan> {
    let is_own = |job: &&Job| {
        job.work == JobWork::Backup && job.state == JobState::Succeeded && job.statement == schedule.statement
    };
    BackupPlan::from_bytes(&jobs.iter().filter(is_own).max_by_key(|job| job.finished)?.plan).ok()
}

/// The longest KEEP among the schedules that share the chains of `own`; `None` if one of them keeps everything. A
/// schedule of the same location counts unless its last backup shows that it is of other objects.
fn longest_keep(jobs: &[Job], own: &SchedulePlan, last: &BackupPlan) -> Option<Duration> {
    let is_schedule = |job: &&Job| {
        job.work == JobWork::Schedule
            && !job.state.is_over()
            && ScheduleSource::of(job) == ScheduleSource::Backup
    };
    let mut longest = own.keep;
    let heeds_others = !planted::has(Bug::KeepIgnoresOtherSchedules);
    for schedule in jobs.iter().filter(is_schedule).filter(|_| heeds_others) {
        let plan = SchedulePlan::from_bytes(&schedule.plan).ok()?;
        if is_same_place(&plan.place, &own.place)
            && last_backup(jobs, schedule).is_none_or(|other| other.scope == last.scope)
        {
            longest = longest.max(Some(plan.keep).filter(|keep| *keep > 0)?);
        }
    }
    Some(Duration::from_nanos(longest))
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
