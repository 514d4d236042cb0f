//! A session's side of jobs: their context, their runner, and `PAUSE`, `RESUME` and `CANCEL JOB`.

use futures::future::BoxFuture;
use meridian_catalog::{Job, JobWish, JobWork, Mandate};
use meridian_datum::SqlError;
use meridian_keys::JobId;
use meridian_kv_api::KvTxn;
use meridian_plan::session::JobAction;
use meridian_schema::{DdlServices, LostParts, Running};
use meridian_tuning::tunable;
use meridian_types::Gate;

use crate::client::Client;
use crate::factory::SessionFactory;
use crate::session::Session;

tunable! {
    /// More buffered bytes than this may take a good part of a lease to replicate.
    const BUFFERED_BYTES_MAX: usize = 4 << 20, small = 64;
}

/// Runs the jobs that need sessions of their own.
pub trait JobRunner: Send + Sync {
    /// Runs partitioned DML that this node has claimed.
    fn walk(&self, sessions: SessionFactory, job: Job) -> BoxFuture<'static, Result<(), SqlError>>;

    /// Gives other tables back the parts that went with a dropped one.
    fn add_parts<'a>(
        &self,
        sessions: &'a SessionFactory,
        services: &'a DdlServices,
        lost: LostParts,
    ) -> BoxFuture<'a, Result<(), SqlError>>;
}

/// Bounds a commit by its runner's lease, so that it precedes all work of a later runner.
pub(crate) async fn commit_within_lease(
    running: &Running,
    kv: &dyn KvTxn,
    deferred: &meridian_exec::Deferred,
) -> Result<(), SqlError> {
    if !deferred.has_pending() && BUFFERED_BYTES_MAX.is_exceeded_by(kv.written_bytes()) {
        kv.send_buffer().await.map_err(meridian_exec::sql_error)?;
    }
    kv.limit_commit_timestamp(running.lease_end());
    Ok(())
}

impl Session {}

impl Client {
    /// The context that another node needs to continue this session's job.
    pub(crate) fn mandate(&self) -> Mandate {
        let has_settings = self.shared.server.cluster.has(Gate::Jobs4);
        let parent = self.origin.runner().map(Running::job).filter(|job| job.work == JobWork::Schedule);
        let catalog = self.shared.catalog.latest();
        let schedule = parent.filter(|_| catalog.has(Gate::Migrations4)).map(|job| job.id);
        let pid = if has_settings { self.info.lock().pid } else { 0 };
        let settings = self.settings.lock();
        let show = |name| settings.show(name).map_or_else(|_| String::new(), |(_, value)| value.to_string());
        let role = catalog.roles().named(&settings.effective().role).filter(|_| catalog.has(Gate::Sql6));
        Mandate {
            pid,
            role: role.map(|role| role.id),
            user: settings.effective().role.to_string(),
            is_listed: !settings.effective().is_unlisted,
            database: self.database.to_string(),
            search_path: show("search_path"),
            time_zone: show("timezone"),
            date_style: show("datestyle"),
            settings: if has_settings { settings.for_job() } else { Default::default() },
            schedule,
        }
    }
}

/// `PAUSE JOB`, `RESUME JOB`, `CANCEL JOB`.
pub(crate) async fn control_job(
    services: &DdlServices,
    action: JobAction,
    job: i64,
) -> Result<&'static str, SqlError> {
    let (wish, tag) = match action {
        JobAction::Pause => (JobWish::Pause, "PAUSE JOB"),
        JobAction::Resume => (JobWish::Run, "RESUME JOB"),
        JobAction::Cancel => (JobWish::Cancel, "CANCEL JOB"),
    };
    services.wish(JobId::new(u64::try_from(job).unwrap_or(u64::MAX)), wish).await?;
    Ok(tag)
}
