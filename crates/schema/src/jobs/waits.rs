//! The two ends of the edge from a client to its job in the search for deadlocks.

use std::sync::Arc;

use meridian_exec::SessionView;
use meridian_keys::JobId;

use crate::DdlServices;

/// Shows a session as waiting for a job until it is dropped.
pub struct AwaitedJob(Arc<dyn SessionView>);

impl Drop for AwaitedJob {
    fn drop(&mut self) {
        self.0.note_job(None);
    }
}

impl DdlServices {
    /// Makes the waits of a job count as this session's, on whichever node the job runs.
    #[must_use]
    pub fn note_awaited(&self, job: JobId) -> AwaitedJob {
        self.session.note_job(Some(job.get()));
        AwaitedJob(self.session.clone())
    }

    /// Runs `work`, whose waits are those of `job`.
    pub fn work_for<F: Future>(&self, job: JobId, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.pace.job_waits().watch(job.get(), work)
    }
}
