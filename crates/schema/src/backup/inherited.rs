//! Schedules and backup jobs that a detached copy has inherited. They write to the original's location, and delete
//! there, so no node claims them under another lineage (H-2).

use std::collections::BTreeMap;

use meridian_backup::{BackupPlan, SchedulePlan};
use meridian_catalog::{INHERITED, Job, JobError, JobState, JobWish, JobWork};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::JobId;

use crate::DdlServices;

fn inherited(job: &Job) -> SqlError {
    let message = format!("job {} {INHERITED}", job.id);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

impl DdlServices {
    fn is_inherited(&self, job: &Job) -> bool {
        let stamp = match job.work {
            _ if job.state.is_over() => return false,
            JobWork::Schedule => SchedulePlan::from_bytes(&job.plan).ok().map(|plan| plan.lineage),
            JobWork::Backup => {
                BackupPlan::from_bytes(&job.plan).ok().and_then(|plan| plan.provenance).map(|of| of.lineage)
            }
            _ => return false,
        };
        !self.kv.site().owns(stamp.and_then(|bytes| bytes.try_into().ok()).map(u128::from_be_bytes))
    }

    /// The value of [`SchedulePlan::lineage`] for a schedule of this cluster.
    pub(crate) fn lineage_stamp(&self) -> Vec<u8> {
        self.kv.site().stamp().map(|lineage| lineage.to_be_bytes().to_vec()).unwrap_or_default()
    }

    /// The record of an inherited job that is not paused yet, once it is. A cancellation leaves its files alone.
    pub(super) fn held_back(&self, job: &Job) -> Option<Job> {
        match job.wish {
            _ if !self.is_inherited(job) => None,
            JobWish::Cancel => {
                Some(job.ended(self.timestamp().ok()?, Some(&super::cancelled(job.work.name()))))
            }
            _ if job.state == JobState::Paused => None,
            JobWish::Run | JobWish::Pause => {
                let error = Some(JobError::from(&inherited(job)));
                Some(Job { state: JobState::Paused, wish: JobWish::Pause, error, ..job.clone() })
            }
        }
    }

    /// Pauses the inherited jobs, and returns the others.
    pub(crate) async fn without_inherited(&self, mut jobs: Vec<Job>) -> Result<Vec<Job>> {
        let theirs: Vec<Job> = jobs.extract_if(.., |job| self.is_inherited(job)).collect();
        for job in theirs.iter().filter(|job| self.held_back(job).is_some()) {
            self.update_job(job.id, |stored| self.held_back(stored)).await?;
        }
        Ok(jobs)
    }

    /// `PAUSE`, `RESUME` or `CANCEL JOB`, if the job is inherited. Returns `false` if it is not.
    pub(crate) async fn wish_inherited(&self, id: JobId, wish: JobWish) -> Result<bool> {
        if !self.kv.site().is_offshoot {
            return Ok(false);
        }
        let change = |job: &Job| match wish {
            _ if !self.is_inherited(job) => None,
            JobWish::Cancel => self.held_back(&Job { wish, ..job.clone() }),
            // The operator knows of it, which ends the alert.
            JobWish::Pause => Some(Job { state: JobState::Paused, wish, error: None, ..job.clone() }),
            JobWish::Run if job.work == JobWork::Schedule => {
                let plan = SchedulePlan::from_bytes(&job.plan).ok()?;
                let plan = SchedulePlan { lineage: self.lineage_stamp(), ..plan }.to_bytes();
                Some(Job { state: JobState::Queued, wish, error: None, plan, ..job.clone() })
            }
            JobWish::Run => None,
        };
        match self.update_job(id, change).await?.filter(|job| self.is_inherited(job)) {
            Some(job) if wish == JobWish::Run && job.work == JobWork::Backup => {
                Err(inherited(&job)
                    .with_hint("CANCEL JOB ends it here, and leaves its files to that cluster."))
            }
            job => Ok(job.is_some()),
        }
    }

    /// The number of inherited schedules and backups that no operator has dealt with, and the number of locations and
    /// scopes whose last backup has met another history's.
    pub fn forked_backups(&self, jobs: &[Job]) -> (usize, usize) {
        let is_waiting =
            |job: &&Job| self.is_inherited(job) && (job.state != JobState::Paused || job.error.is_some());
        let mut last = BTreeMap::new();
        for job in jobs.iter().filter(|job| job.work == JobWork::Backup && job.state == JobState::Succeeded) {
            if let Ok(BackupPlan { place, scope, provenance, .. }) = BackupPlan::from_bytes(&job.plan) {
                let outcome = (job.created, provenance.is_some_and(|of| of.follows_fork));
                let known = last.entry((place, scope.unwrap_or_default().text())).or_insert(outcome);
                *known = outcome.max(*known);
            }
        }
        let forks = last.values().filter(|(_, follows_fork)| *follows_fork).count();
        (jobs.iter().filter(is_waiting).count(), forks)
    }
}
