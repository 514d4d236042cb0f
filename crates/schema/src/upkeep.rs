//! Queues the jobs that look after the claims and flags of regional tables.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, DatabaseId, Job, JobWork};
use meridian_datum::Result;
use meridian_exec::large_object::survey_vacancy;
use meridian_exec::{sql_error, transact_sql};
use meridian_kv_api::Attempts;
use meridian_types::{Duration, Gate, Timestamp};
use tokio::task::JoinSet;

use crate::{DdlServices, catalog_error};

/// The least time between the end of a job that sets flags and the next one.
const FLAG_AGAIN: Duration = Duration::from_secs(2);
/// The same after a job that has failed or was cancelled.
const FLAG_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The longest time for which a node trusts that no sweep is due. The setting may change meanwhile.
const SWEEP_LOOK: Duration = Duration::from_secs(600);

/// A node's memory of when it has last read the jobs' records.
#[derive(Debug, Default)]
pub struct RegionalUpkeep {
    /// The catalog version for which the next two fields hold.
    version: u64,
    lacks_flags: bool,
    /// When the node first saw a regional table, or last looked for a sweep. `None` while there is no such table.
    swept: Option<Timestamp>,
    flagged: Option<Timestamp>,
    /// The databases for which it is on record whether they have had a large object.
    surveyed: BTreeSet<DatabaseId>,
    survey: JoinSet<Vec<DatabaseId>>,
}

impl RegionalUpkeep {
    /// Queues the jobs that are due. Sends no message in a cluster without regional tables.
    pub fn queue_due_jobs<'a>(
        &'a mut self,
        services: &'a DdlServices,
        sweep_every: Duration,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = self.look(services, sweep_every).await {
                tracing::debug!(%error, "the upkeep of regional tables could not be queued");
            }
        })
    }

    /// The survey has a task of its own, because a region that is away must not hold up the node's jobs.
    fn survey_databases(&mut self, services: &DdlServices, catalog: &CatalogSnapshot) {
        self.surveyed.extend(self.survey.try_join_next().and_then(Result::ok).unwrap_or_default());
        let homed = catalog.databases().filter(|database| database.has_home()).map(|database| database.id);
        let due: Vec<DatabaseId> = homed.filter(|id| !self.surveyed.contains(id)).collect();
        if !due.is_empty() && self.survey.is_empty() && catalog.has(Gate::Operations5) {
            let kv = services.kv.clone();
            self.survey.spawn(async move {
                let mut done = Vec::new();
                for database in due {
                    done.extend(survey_vacancy(&*kv, database).await.is_ok().then_some(database));
                }
                done
            });
        }
    }

    async fn look(&mut self, services: &DdlServices, sweep_every: Duration) -> Result<()> {
        let (catalog, now) = (services.catalog.latest(), services.timestamp()?);
        if std::mem::replace(&mut self.version, catalog.version()) != catalog.version() {
            let has_tables = catalog.placed_tables().any(|table| table.row_region.is_some());
            self.swept = has_tables.then(|| self.swept.unwrap_or(now));
            self.lacks_flags = has_tables && !catalog.unflagged_tables().is_empty();
        }
        self.survey_databases(services, &catalog);
        if !self.lacks_flags {
            self.flagged = None;
        } else if has_passed(*self.flagged.get_or_insert(now), FLAG_AGAIN, now) {
            // The first wait lets a lone statement set its own flags.
            self.flagged = Some(now);
            let pause = |job: &Job| if job.error.is_some() { FLAG_AFTER_FAILURE } else { FLAG_AGAIN };
            queue(services, JobWork::Flag, "(flag parents)", pause).await?;
        }
        if self.swept.is_some_and(|at| has_passed(at, sweep_every.min(SWEEP_LOOK), now)) {
            self.swept = Some(now);
            queue(services, JobWork::Sweep, "(sweep claims)", |_| sweep_every).await?;
        }
        Ok(())
    }
}

fn has_passed(since: Timestamp, time: Duration, now: Timestamp) -> bool {
    since + time <= now
}

/// Queues a job, unless one of its kind is open, or has ended less than its `pause` ago.
async fn queue(
    services: &DdlServices,
    work: JobWork,
    statement: &str,
    pause: impl Fn(&Job) -> Duration + Sync,
) -> Result<()> {
    let now = services.timestamp()?;
    let is_recent =
        |job: &Job| job.work == work && job.finished.is_none_or(|end| !has_passed(end, pause(job), now));
    if services.jobs().await?.iter().any(&is_recent) {
        return Ok(());
    }
    let job = services.queued(work, None, "", statement).await?;
    // The records are read again under locks, so that of several nodes only one queues the job.
    let (job, is_recent) = (&job, &is_recent);
    transact_sql(&*services.kv, Attempts::ONCE, |txn| async move {
        if !Job::all(&*txn).await.map_err(catalog_error)?.iter().any(is_recent) {
            job.put(&*txn).await.map_err(catalog_error)?;
        }
        txn.commit().await.map_err(sql_error).map(drop)
    })
    .await
}
