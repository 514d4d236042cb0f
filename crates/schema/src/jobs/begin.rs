//! The beginning of a job that has holds. It takes them all in one commit of the catalog, and waits without any.

use std::time::Duration;

use meridian_catalog::{CatalogChange, Holds, Job, TableDesc};
use meridian_datum::{Result, SqlState};
use meridian_exec::is_retry;
use meridian_types::{Gate, Timestamp};

use super::{Directive, POLL_INTERVAL, Running};
use crate::DdlServices;

/// A running job waits so long at a time for its holds. It sends no heartbeat meanwhile.
const HOLD_PATIENCE: Duration = Duration::from_millis(500);

impl DdlServices {
    /// `true` if records may have holds. An older node would drop them, and does not heed them.
    pub(crate) fn stores_holds(&self) -> bool {
        self.catalog.latest().has(Gate::Sql6)
    }

    /// Commits a new job with `first`, the version of its table in which it begins. The job gets the holds that follow
    /// from these, and those that it has. Returns the job as it is stored, and the activation.
    pub(crate) async fn begin_job(
        &self,
        mut job: Job,
        first: TableDesc,
        related: Vec<CatalogChange>,
    ) -> Result<(Job, Timestamp)> {
        let mut holds = std::mem::take(&mut job.holds);
        holds.extend(job.holds_of_table(&first, &self.catalog.latest()));
        if self.stores_holds() {
            job.holds.clone_from(&holds);
        }
        let own =
            [CatalogChange::ReplaceTable(Box::new(first)), CatalogChange::SetJob(Box::new(job.clone()))];
        let at = self.change_taking(own.into_iter().chain(related).collect(), holds).await?;
        Ok((job, at))
    }

    /// Begins a job that any node can continue, and waits for its end.
    pub(crate) async fn run_new_job(
        &self,
        job: Job,
        first: TableDesc,
        related: Vec<CatalogChange>,
    ) -> Result<()> {
        let (job, at) = self.begin_job(job, first, related).await?;
        let (id, runner) = (job.id, self.detached());
        // The task outlives the statement. It ends when the job ends or its lease is lost.
        let work = async move { runner.drive_job(&Running::begun(&runner, job, at)).await };
        self.follow(id, self.pace.threads().spawn(meridian_kv_api::trips::inherit(work))).await
    }
}

impl Running {
    /// Replaces the job's holds, once no other job forbids that. Returns early if the job is cancelled.
    pub(crate) async fn hold(&self, holds: &Holds) -> Result<()> {
        if !self.services.stores_holds() || self.state.lock().job.holds == *holds {
            return Ok(());
        }
        self.state.lock().job.holds = Holds::default();
        let services = DdlServices { lock_timeout: Some(HOLD_PATIENCE), ..self.services.clone() };
        while !holds.is_empty() && self.directive() == Directive::Go {
            // A heartbeat would store the record without its new holds.
            let alone = self.beat.lock().await;
            let set = CatalogChange::SetJob(Box::new(Job { holds: holds.clone(), ..self.job() }));
            match services.change_taking(vec![set], holds.clone()).await {
                Ok(_) => {
                    self.state.lock().job.holds.clone_from(holds);
                    break;
                }
                Err(error) if is_retry(&error) || error.state == SqlState::LOCK_NOT_AVAILABLE => {}
                Err(error) => return Err(error),
            }
            drop(alone);
            self.confirm().await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
