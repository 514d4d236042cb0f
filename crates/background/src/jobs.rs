//! Adopts the jobs that nobody runs, and runs them by their kind.

use std::sync::Arc;
use std::time::Duration;

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_catalog::{Job, JobWork};
use meridian_datum::SqlError;
use meridian_exec::CancelHandle;
use meridian_schema::{DdlServices, Directive, LostParts, Running, is_outage};
use meridian_session::{JobRunner, Origin, SessionFactory};
use meridian_tuning::tunable;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::sink::NoSink;
use crate::walk::Walker;

/// How often a node looks for jobs that nobody runs.
const LOOK: Duration = Duration::from_secs(1);

tunable! {
    /// Removals of unreachable rows that a node runs at a time: they are in no hurry.
    const CLEANS_MAX: usize = 4, small = 1;
}

/// Runs the jobs that a client's statement starts.
pub struct Jobs;

impl JobRunner for Jobs {
    fn walk(&self, sessions: SessionFactory, job: Job) -> BoxFuture<'static, Result<(), SqlError>> {
        Walker::run(sessions, job)
    }

    fn add_parts<'a>(
        &self,
        sessions: &'a SessionFactory,
        services: &'a DdlServices,
        lost: LostParts,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        crate::undrop::add_parts(sessions, services, lost)
    }
}

/// Runs jobs that nobody runs, until `shutdown` resolves. The server spawns it once per node.
pub(crate) async fn run_jobs(sessions: SessionFactory, shutdown: impl Future<Output = ()> + Send) {
    tokio::pin!(shutdown);
    let services = match sessions.services().job_services() {
        Ok(services) => services,
        Err(error) => return tracing::error!(%error, "jobs cannot be run on this node"),
    };
    // Dropped with the shutdown, which ends what still runs: another node goes on with it.
    let mut tasks: JoinSet<()> = JoinSet::new();
    // Apart from the others, so that long jobs and schedules leave them room.
    let mut cleans: JoinSet<()> = JoinSet::new();
    let mut upkeep = meridian_schema::RegionalUpkeep::default();
    loop {
        tokio::select! {
            biased;
            () = &mut shutdown => return,
            () = tokio::time::sleep(LOOK) => {}
        }
        while tasks.try_join_next().or_else(|| cleans.try_join_next()).is_some() {}
        let sweep_every = sessions.services().server.cluster.sweep_every();
        tokio::select! {
            biased;
            () = &mut shutdown => return,
            () = upkeep.queue_due_jobs(&services, sweep_every) => {}
        }
        let room = if CLEANS_MAX.is_reached_by(cleans.len()) { 0 } else { CLEANS_MAX.get() - cleans.len() };
        let adopted = tokio::select! {
            biased;
            () = &mut shutdown => return,
            adopted = services.adopt_jobs(room) => adopted,
        };
        match adopted {
            Ok(jobs) => {
                for job in jobs {
                    // Writers may wait for the locks of users' statements, so these get no low priority.
                    let threads = match job.work {
                        JobWork::PartitionedDml { .. } | JobWork::Schedule => Handle::current(),
                        _ => services.pace.threads(),
                    };
                    let set =
                        if matches!(job.work, JobWork::Clean { .. }) { &mut cleans } else { &mut tasks };
                    set.spawn_on(run_at_current_pace(sessions.clone(), services.clone(), job), &threads);
                }
            }
            Err(error) => tracing::debug!(%error, "jobs could not be looked at"),
        }
    }
}

/// An operator may have set a throttle just before the job's statement, through another node.
async fn run_at_current_pace(sessions: SessionFactory, services: DdlServices, job: Job) {
    if !matches!(job.work, JobWork::Clean { .. }) {
        let settings = sessions.services().server.cluster.load(&*services.kv);
        if !matches!(tokio::time::timeout(LOOK, settings).await, Ok(Ok(()))) {
            tracing::debug!(job = job.id.get(), "a job begins with the settings that this node last read");
        }
    }
    run_adopted(sessions, services, job).await;
}

/// Runs a job that this node has claimed.
#[boxed]
pub async fn run_adopted(sessions: SessionFactory, services: DdlServices, job: Job) {
    let id = job.id.get();
    let ran = match job.work {
        JobWork::Statement => run_statement(&sessions, &services, job).await,
        JobWork::PartitionedDml { .. } => Walker::run(sessions, job).await,
        JobWork::Alter | JobWork::AddIndexes { .. } => run_change(&sessions, job).await,
        JobWork::Schedule => crate::Scheduler::of(&sessions).run(services, job).await,
        JobWork::Undrop => crate::undrop::adopt(&sessions, services, job).await,
        JobWork::Scaffold | JobWork::Flag | JobWork::Sweep => services.run_job(job).await,
        JobWork::Rewrite { .. } | JobWork::Clean { .. } | JobWork::Backup | JobWork::Restore => {
            services.run_job(job).await
        }
    };
    if let Err(error) = ran {
        tracing::warn!(%error, job = id, "a job has failed, or goes on elsewhere");
    }
}

/// Continues a change of a table. Its conditions and its error details have the privileges of the job's role.
async fn run_change(sessions: &SessionFactory, job: Job) -> Result<(), SqlError> {
    let statement_text = job.statement.as_str().into();
    DdlServices { statement_text, ..sessions.services().services_for(&job.session)? }.run_job(job).await
}

/// Plans and runs a statement as whoever has scheduled it.
async fn run_statement(sessions: &SessionFactory, services: &DdlServices, job: Job) -> Result<(), SqlError> {
    let running = Running::new(services, job.clone());
    let (statement, activate_at) = (job.statement.clone(), job.start_at);
    let open = Arc::new(Mutex::new(Some(job.clone())));
    let origin = Origin::Job { job: open.clone(), activate_at };
    let mut session = match sessions.open_for(&job.session, origin).await {
        Ok(session) => session,
        Err(e) if is_outage(&e) => return Err(e),
        Err(e) => return running.end(Some(&e)).await,
    };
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

/// Cancels a session's statements from the time that its job is cancelled.
pub(crate) async fn heed_cancellation(running: &Running, cancel: &CancelHandle) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if running.directive() == Directive::Cancel {
            cancel.cancel();
        }
    }
}
