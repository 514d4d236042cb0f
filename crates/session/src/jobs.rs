//! The jobs of schema changes on this node, beside all sessions; and `PAUSE`, `RESUME`, `CANCEL JOB`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_catalog::{Job, JobSession, JobWish, JobWork};
use meridian_datum::{Batch, EvalContext, SqlError};
use meridian_exec::CancelHandle;
use meridian_keys::JobId;
use meridian_kv_api::KvTxn;
use meridian_plan::session::JobAction;
use meridian_schema::{DdlServices, Directive, Running, is_outage};
use meridian_services::unattended::settings_of;
use meridian_types::Gate;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::api::{CommandTag, CopyHeader, ResultSink, RowDescription, SessionParams, Severity, SinkClosed};
use crate::factory::SessionFactory;
use crate::roles::Login;
use crate::session::{Origin, Session};
use crate::walk::walker::Walker;

/// How often a node looks for jobs that nobody runs.
const LOOK: Duration = Duration::from_secs(1);
/// Removals of unreachable rows that a node runs at a time: they are in no hurry.
const CLEANS_MAX: usize = 4;
/// More buffered bytes than this may take a good part of a lease to replicate.
const BUFFERED_BYTES_MAX: usize = 4 << 20;

impl SessionFactory {
    /// Runs jobs that nobody runs, until `shutdown` resolves. The server spawns it once per node.
    pub(crate) async fn run_jobs(self, shutdown: impl Future<Output = ()> + Send) {
        tokio::pin!(shutdown);
        let services = match self.shared.job_services() {
            Ok(services) => services,
            Err(error) => return tracing::error!(%error, "jobs cannot be run on this node"),
        };
        // Dropped with the shutdown, which ends what still runs: another node goes on with it.
        let mut tasks: JoinSet<()> = JoinSet::new();
        let mut upkeep = meridian_schema::RegionalUpkeep::default();
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = tokio::time::sleep(LOOK) => {}
            }
            while tasks.try_join_next().is_some() {}
            let sweep_every = self.shared.server.cluster.sweep_every();
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = upkeep.queue_due_jobs(&services, sweep_every) => {}
            }
            let adopted = tokio::select! {
                biased;
                () = &mut shutdown => return,
                adopted = services.adopt_jobs(CLEANS_MAX.saturating_sub(tasks.len())) => adopted,
            };
            match adopted {
                Ok(jobs) => {
                    for job in jobs {
                        // Writers may wait for the locks of users' statements, so these get no low priority.
                        let threads = match job.work {
                            JobWork::PartitionedDml { .. } | JobWork::Schedule => Handle::current(),
                            _ => services.pace.threads(),
                        };
                        tasks.spawn_on(self.clone().run_adopted(services.clone(), job), &threads);
                    }
                }
                Err(error) => tracing::debug!(%error, "jobs could not be looked at"),
            }
        }
    }

    /// Runs a job that this node has claimed.
    pub(crate) async fn run_adopted(self, services: DdlServices, job: Job) {
        let id = job.id.get();
        let ran = match job.work {
            JobWork::Statement => self.run_statement(&services, job).await,
            JobWork::PartitionedDml { .. } => Walker::run(self, job).await,
            JobWork::Alter | JobWork::AddIndexes { .. } => self.run_change(job).await,
            JobWork::Schedule => crate::Scheduler::of(&self).run(services, job).await,
            JobWork::Undrop => crate::undrop::adopt(&self, services, job).await,
            JobWork::Scaffold | JobWork::Flag | JobWork::Sweep => services.run_job(job).await,
            JobWork::Rewrite { .. } | JobWork::Clean { .. } | JobWork::Backup | JobWork::Restore => {
                services.run_job(job).await
            }
        };
        if let Err(error) = ran {
            tracing::warn!(%error, job = id, "a job has failed, or goes on elsewhere");
        }
    }

    /// A session of the role that has made the job, with its settings.
    pub(crate) fn open_for(&self, job: &Job) -> Result<Session, SqlError> {
        let JobSession { user, is_listed, database, .. } = job.session.clone();
        let login = Login { is_unlisted: !is_listed, settings: settings_of(&job.session) };
        self.open_as(SessionParams { user, database, ..SessionParams::default() }, login)
            .map(crate::role_limits::of_job)
    }

    /// Continues a change of a table. Its conditions and its error details have the privileges of the job's role.
    async fn run_change(&self, job: Job) -> Result<(), SqlError> {
        let statement_text = job.statement.as_str().into();
        DdlServices { statement_text, ..self.shared.services_for(&job.session)? }.run_job(job).await
    }

    /// Plans and runs a statement as whoever has scheduled it.
    async fn run_statement(&self, services: &DdlServices, job: Job) -> Result<(), SqlError> {
        let running = Running::new(services, job.clone());
        let mut session = match self.open_for(&job) {
            Ok(session) => session,
            Err(e) if is_outage(&e) => return Err(e),
            Err(e) => return running.end(Some(&e)).await,
        };
        let (statement, activate_at) = (job.statement.clone(), job.start_at);
        let open = Arc::new(Mutex::new(Some(job)));
        session.origin = Origin::Job { job: open.clone(), activate_at };
        let cancel = session.cancel_handle();
        let mut sink = NoSink::default();
        let ran = {
            let query = session.simple_query(&statement, &mut sink);
            tokio::pin!(query);
            // From its first change on the statement is a job of another kind, which is kept and stopped as that.
            let is_begun = || open.lock().is_none();
            let heed = async {
                loop {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    if running.directive() == Directive::Cancel && !is_begun() {
                        cancel.cancel();
                    }
                }
            };
            tokio::select! {
                biased;
                ran = &mut query => ran,
                () = heed => unreachable!("nobody ends the loop"),
                lost = running.keep() => if is_begun() { query.await } else { return Err(lost) },
            }
        };
        session.terminate().await;
        match ran {
            Ok(_) => running.end(None).await,
            Err(e) if is_outage(&e) => Err(e),
            Err(e) => {
                running.end(Some(&e)).await?;
                Err(e)
            }
        }
    }
}

/// Cancels a session's statements from the time that its job is cancelled.
pub(crate) async fn heed_cancellation(running: &Running, cancel: &CancelHandle) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if running.directive() == Directive::Cancel {
            cancel.cancel();
        }
    }
}

/// Bounds a commit by its runner's lease, so that it precedes all work of a later runner.
pub(crate) async fn commit_within_lease(running: &Running, kv: &dyn KvTxn) -> Result<(), SqlError> {
    if kv.written_bytes() > BUFFERED_BYTES_MAX {
        kv.send_buffer().await.map_err(meridian_exec::sql_error)?;
    }
    kv.limit_commit_timestamp(running.lease_end());
    Ok(())
}

impl Session {
    /// The context that another node needs to continue this session's job.
    pub(crate) fn job_session(&self) -> JobSession {
        let has_settings = self.shared.server.cluster.has(Gate::Jobs4);
        let parent = self.origin.runner().map(Running::job).filter(|job| job.work == JobWork::Schedule);
        let schedule =
            parent.filter(|_| self.shared.catalog.latest().has(Gate::Migrations4)).map(|job| job.id);
        let pid = if has_settings { self.info.lock().pid } else { 0 };
        let settings = self.settings.lock();
        let show = |name| settings.show(name).map_or_else(|_| String::new(), |(_, value)| value.to_string());
        JobSession {
            pid,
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

    /// `PAUSE JOB`, `RESUME JOB`, `CANCEL JOB`.
    pub(crate) async fn control_job(
        &mut self,
        action: JobAction,
        job: i64,
    ) -> Result<&'static str, SqlError> {
        let (wish, tag) = match action {
            JobAction::Pause => (JobWish::Pause, "PAUSE JOB"),
            JobAction::Resume => (JobWish::Run, "RESUME JOB"),
            JobAction::Cancel => (JobWish::Cancel, "CANCEL JOB"),
        };
        self.ddl_services().wish(JobId::new(u64::try_from(job).unwrap_or(u64::MAX)), wish).await?;
        Ok(tag)
    }
}

/// Nobody waits for the results of a job's statement.
#[derive(Default)]
pub(crate) struct NoSink {
    /// How many rows the last statement was about.
    pub(crate) rows: u64,
    /// The tag of the last statement.
    pub(crate) tag: Option<CommandTag>,
    /// The rows of all results, for a caller that asks for them with `Some`.
    pub(crate) kept: Option<Vec<Vec<meridian_datum::Datum>>>,
}

#[async_trait]
impl ResultSink for NoSink {
    fn describe(&mut self, _: &RowDescription) {}

    fn batch(&mut self, _: &RowDescription, batch: &Batch, _: &EvalContext) -> Result<(), SqlError> {
        if let Some(kept) = &mut self.kept {
            kept.extend((0..batch.len()).map(|row| batch.row(row)));
        }
        Ok(())
    }

    fn complete(&mut self, tag: CommandTag) {
        (self.rows, self.tag) = (tag.rows(), Some(tag));
    }

    fn empty_query(&mut self) {}

    fn suspended(&mut self) {}

    fn notice(&mut self, _: Severity, _: &SqlError) {}

    fn parameter_status(&mut self, _: &str, _: &str) {}

    fn copy_in(&mut self, _: CopyHeader) {}

    fn copy_out(&mut self, _: CopyHeader) {}

    fn copy_both(&mut self) {}

    fn copy_data(&mut self, _: &[u8]) {}

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.kept.as_ref().map_or(0, |kept| kept.len() as u64)
    }

    fn rewind(&mut self, position: u64) -> bool {
        self.kept.iter_mut().for_each(|kept| kept.truncate(position as usize));
        true
    }

    fn appended(&self, _: u64) -> Option<&[u8]> {
        Some(&[])
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        Ok(())
    }
}
