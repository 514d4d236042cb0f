//! The job that follows the restore of UNDROP TABLE, and gives other tables their parts back.
//!
//! The transaction that publishes the table creates the job, so no crash leaves the parts out. The client's session
//! claims it at once. A session runs its statements (`session::undrop`).

use futures::future::BoxFuture;
use meridian_backup::{LostPart, RestorePlan};
use meridian_catalog::{CatalogChange, Job, JobPhase, JobState, JobWork, TableId};
use meridian_datum::{Result, SqlError};
use meridian_exec::is_retry;
use meridian_keys::JobId;
use meridian_types::Gate;

use crate::DdlServices;
use crate::jobs::{LEASE, Running};

/// The parts that other tables have yet to get back.
#[derive(Debug)]
pub struct LostParts {
    /// In the order in which they are added.
    pub parts: Vec<LostPart>,
    /// The job that adds them. There is none before the cluster's upgrade is finalized.
    pub job: Option<JobId>,
}

impl LostParts {
    /// Reads the record of a job of [`JobWork::Undrop`].
    pub fn of(job: &Job) -> Result<LostParts> {
        let plan = RestorePlan::from_bytes(&job.plan)
            .map_err(|e| SqlError::internal(format!("the plan of an UNDROP can't be read: {e}")))?;
        Ok(LostParts { parts: plan.parts, job: Some(job.id) })
    }
}

/// The change that creates the job, for the last transaction of a restore.
pub(super) fn follow_up(
    services: &DdlServices,
    restore: &Running,
    plan: &RestorePlan,
) -> Result<Option<CatalogChange>> {
    if plan.parts_job == 0 {
        return Ok(None);
    }
    let now = services.timestamp()?;
    Ok(Some(CatalogChange::SetJob(Box::new(Job {
        id: JobId::new(plan.parts_job),
        work: JobWork::Undrop,
        state: JobState::Queued,
        phase: JobPhase::Waiting,
        rows_done: 0,
        rows_total: None,
        created: now,
        started: None,
        // Other nodes leave the job to the client's session for a while.
        start_at: Some(now + LEASE),
        claim: 0,
        plan: RestorePlan { parts: plan.parts.clone(), ..Default::default() }.to_bytes(),
        ..restore.job()
    }))))
}

impl DdlServices {
    /// Makes a restore create the job for these parts.
    pub(super) async fn plan_lost_parts(
        &self,
        parts: Vec<LostPart>,
        plan: &mut RestorePlan,
    ) -> Result<LostParts> {
        if parts.is_empty() || !self.catalog.latest().has(Gate::Migrations4) {
            return Ok(LostParts { parts, job: None });
        }
        let id = self.queued(JobWork::Undrop, None, "", "").await?.id;
        (plan.parts, plan.parts_job) = (parts.clone(), id.get());
        Ok(LostParts { parts, job: Some(id) })
    }

    /// Claims the job for this node. Returns `None` if another node has it.
    pub fn claim_lost_parts(&self, id: JobId) -> BoxFuture<'_, Result<Option<Job>>> {
        Box::pin(async move {
            let (now, runner) = (self.timestamp()?, self.cluster.local_node());
            let claim = |stored: &Job| {
                (stored.state == JobState::Queued).then(|| Job {
                    state: JobState::Running,
                    started: Some(now),
                    claim: stored.claim + 1,
                    runner,
                    lease_end: now + LEASE,
                    ..stored.clone()
                })
            };
            Ok(self.update_job(id, claim).await?.and_then(|stored| claim(&stored)))
        })
    }

    /// Waits for the jobs on a part's table. A dead runner's statement may have begun one, which can yet fail.
    pub fn await_turn_of<'a>(&'a self, part: &'a LostPart) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.wait_turn(&[TableId(part.table)]).await {
                Err(error) if is_retry(&error) => self.await_newest_catalog().await,
                waited => waited,
            }
        })
    }
}
