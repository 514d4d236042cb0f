//! Runs schedules, and keeps their records in step with the tables and rows that declare them.
//!
//! `meridian_schema::Schedules` has the records and the invariant J-2. `expiry` declares the schedules of row TTL, `cron`
//! those of pg_cron, and `extension` creates and drops pg_cron's objects.

mod cron;
mod expiry;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, Job};
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_schema::{DdlServices, Declaration, RunOutcome, Running, ScheduleSource, is_outage};
use meridian_services::planted::{Bug, has};
use meridian_session::{CommandTag, Flow, Origin, Session, SessionFactory};
use meridian_types::{Gate, Timestamp};

use crate::jobs::heed_cancellation;
use crate::sink::NoSink;
use cron::CronTables;
pub(crate) use expiry::Rule;

/// How often a node compares the schedules with their declarations.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A node's part in the cluster's schedules. It runs only at a site that writes.
pub struct Scheduler {
    factory: SessionFactory,
}

impl Scheduler {
    /// The scheduler of the factory's node.
    pub fn of(factory: &SessionFactory) -> Self {
        Scheduler { factory: factory.clone() }
    }

    /// Follows the declarations for ever.
    pub(crate) async fn keep(self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if let Err(error) = self.look().await {
                tracing::debug!(%error, "the schedules could not be looked at");
            }
        }
    }

    fn now(&self) -> Result<Timestamp> {
        Ok(self.factory.services().kv.now().map_err(sql_error)?.latest())
    }

    async fn catalog(&self) -> Result<Arc<CatalogSnapshot>> {
        Ok(self.factory.services().catalog.acquire().await.map_err(sql_error)?.snapshot().clone())
    }

    /// Creates, changes and drops the declared schedules once.
    pub async fn look(&self) -> Result<()> {
        let services = self.factory.services().job_services()?;
        let schedules = services.schedules();
        let mut known = schedules.all().await?;
        let catalog = self.catalog().await?;
        if !catalog.has(Gate::Migrations4) {
            return Ok(());
        }
        let mut declared: Vec<Declaration> =
            catalog.expiring_tables().filter_map(|t| expiry::declaration(&catalog, t)).collect();
        for tables in CronTables::all(&self.factory, &catalog) {
            match tables.declarations(None).await {
                Ok(rows) => declared.extend(rows),
                Err(error) => {
                    tracing::warn!(%error, "cron.job could not be read");
                    known.retain(|job| !tables.declares(ScheduleSource::of(job)));
                }
            }
        }
        schedules.follow(&known, &declared).await
    }

    /// Takes one turn of a schedule that this node has claimed.
    pub(crate) fn run(self, services: DdlServices, job: Job) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let running = Running::new(&services, job);
            let (begun, outcome, declaration) = tokio::select! {
                biased;
                turn = self.take_turn(&services, &running) => turn?,
                lost = running.keep() => return Err(lost),
            };
            services.schedules().end_run(&running, begun, outcome, declaration.as_ref()).await
        })
    }

    /// # Errors
    /// An outage. The lease then runs out, and the next runner settles the turn.
    async fn take_turn(
        &self,
        services: &DdlServices,
        running: &Arc<Running>,
    ) -> Result<(Timestamp, RunOutcome, Option<Declaration>)> {
        let (schedules, job) = (services.schedules(), running.job());
        let is_interrupted = schedules.await_turn(running).await? && !has(Bug::InterruptedRunIsRepeated);
        let _room = match ScheduleSource::of(&job) {
            ScheduleSource::Cron(..) => self.factory.services().cron_runs.acquire().await.ok(),
            ScheduleSource::Expiry(_) | ScheduleSource::Backup => None,
        };
        let (begun, catalog, source) = (self.now()?, self.catalog().await?, ScheduleSource::of(&job));
        let tables =
            CronTables::all(&self.factory, &catalog).into_iter().find(|tables| tables.declares(source));
        // The declaration is read again, so that a change counts from its commit.
        let declaration = match (source, &tables) {
            (ScheduleSource::Expiry(table), _) => {
                catalog.table(table).and_then(|t| expiry::declaration(&catalog, t))
            }
            (ScheduleSource::Cron(_, id), Some(tables)) => {
                if is_interrupted {
                    tables.end_interrupted(id).await?;
                }
                tables.declarations(Some(id)).await?.pop()
            }
            (ScheduleSource::Cron(..), None) | (ScheduleSource::Backup, _) => None,
        };
        let is_due =
            source == ScheduleSource::Backup || declaration.as_ref().is_some_and(|d| d.has_times_of(&job));
        if is_interrupted {
            return Ok((begun, RunOutcome::Interrupted, declaration));
        }
        if !is_due || !schedules.begin_run(running).await? {
            return Ok((begun, RunOutcome::Skipped, declaration));
        }
        let ran = match (&declaration, &tables) {
            (Some(declaration), Some(tables)) => tables.run(running, declaration).await?,
            (Some(declaration), None) => {
                let session = self
                    .factory
                    .open_on_behalf(expiry::on_behalf(&catalog, declaration, origin_of(running)))
                    .await;
                let trusted = self.factory.services().kv.trusted_time().map_err(sql_error)?;
                let statement = expiry::statement(&catalog, source, trusted).ok_or_else(|| {
                    SqlError::internal("a schedule is declared by neither a table nor a row")
                })?;
                let ran = async {
                    run_statement(session, running, &statement).await?;
                    expiry::check_hidden_rows(&self.factory, &*self.catalog().await?, declaration, trusted)
                        .await
                };
                unless_outage(ran.await)?
            }
            (None, _) => {
                let session = self.factory.open_for(&job.session, origin_of(running)).await;
                unless_outage(run_statement(session, running, &job.statement).await)?
            }
        };
        Ok((begun, RunOutcome::Ran(ran), declaration))
    }
}

fn unless_outage<T>(ran: Result<T>) -> Result<Result<()>> {
    match ran {
        Err(error) if is_outage(&error) => Err(error),
        ran => Ok(ran.map(drop)),
    }
}

/// A run commits only within its runner's lease (J-2).
fn origin_of(running: &Arc<Running>) -> Origin {
    if has(Bug::RunIsNotFenced) { Origin::Client } else { Origin::Runner(running.clone()) }
}

/// Runs a schedule's statement, and ends the session. Returns the last command tag.
async fn run_statement(
    session: Result<Session>,
    running: &Arc<Running>,
    statement: &str,
) -> Result<Option<CommandTag>> {
    let (mut session, mut sink) = (session?, NoSink::default());
    let (cancel, supervisor) = (session.cancel_handle(), session.supervisor());
    let source = ScheduleSource::of(&running.job());
    // A backup that is under way is completed.
    let can_cancel = source != ScheduleSource::Backup;
    let ran = {
        let mut query = Box::pin(async {
            match source {
                ScheduleSource::Expiry(_) => expiry::run(&mut session, statement, &mut sink).await,
                ScheduleSource::Cron(..) | ScheduleSource::Backup => {
                    session.simple_query(statement, &mut sink).await
                }
            }
        });
        tokio::select! {
            biased;
            ran = supervisor.request(query.as_mut()) => ran,
            never = heed_cancellation(running, &cancel), if can_cancel => match never {},
        }
    };
    session.terminate().await;
    match ran? {
        Flow::Done => Ok(sink.tag),
        _ => Err(SqlError::unsupported("COPY FROM STDIN in a schedule")),
    }
}
