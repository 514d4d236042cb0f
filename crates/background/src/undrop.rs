//! The last step of UNDROP TABLE: other tables get back the parts that went with the dropped one.

use futures::future::BoxFuture;
use meridian_catalog::Job;
use meridian_datum::{SqlError, SqlState};
use meridian_schema::{DdlServices, LostParts, Running, is_outage};
use meridian_session::{Origin, Session, SessionFactory};

use crate::jobs::heed_cancellation;
use crate::sink::NoSink;

/// Adds the parts for the client of UNDROP. Every part gets a notice, also if the statement is cancelled meanwhile.
pub(crate) fn add_parts<'a>(
    sessions: &'a SessionFactory,
    services: &'a DdlServices,
    lost: LostParts,
) -> BoxFuture<'a, Result<(), SqlError>> {
    // A statement runs statements here, so the future cannot be a part of the session's.
    Box::pin(async move {
        let Some(id) = lost.job else { return add_each(sessions, services, &lost, false).await.map(drop) };
        // The table is back, so an error must not make the session run UNDROP again.
        let is_done = match services.claim_lost_parts(id).await {
            Ok(Some(job)) => run_job(sessions, services, job).await.is_ok(),
            Ok(None) | Err(_) => false,
        };
        if !is_done {
            tell(services, format!("job {id} goes on to restore the parts of other tables"));
        }
        Ok(())
    })
}

/// Runs the job of a client whose node has died.
pub(crate) async fn adopt(sessions: &SessionFactory, node: DdlServices, job: Job) -> Result<(), SqlError> {
    let services = DdlServices { mandate: job.session.clone(), cancel: Default::default(), ..node };
    Box::pin(run_job(sessions, &services, job)).await
}

/// The job fails if a part stays out. An error leaves it for adoption.
async fn run_job(sessions: &SessionFactory, services: &DdlServices, job: Job) -> Result<(), SqlError> {
    let (lost, is_repeated) = (LostParts::of(&job)?, job.claim > 1);
    let (id, _awaited) = (job.id, services.note_awaited(job.id));
    let running = Running::new(services, job);
    let added = tokio::select! {
        biased;
        added = services.work_for(id, add_each(sessions, services, &lost, is_repeated)) => added,
        error = running.keep() => return Err(error),
        never = heed_cancellation(&running, &services.cancel) => match never {},
    };
    match added {
        Err(error) if is_outage(&error) => Err(error),
        // The node stops, and no client is left to hear which parts are missing.
        Err(error) | Ok(Some(error)) if services.cancel.is_stopped_unattended() => Err(error),
        Err(error) | Ok(Some(error)) => running.end(Some(&error)).await,
        Ok(None) => running.end(None).await,
    }
}

/// Runs the statements in a session of their own, since each is an online change. Returns an error that names the parts
/// that stay out. With `is_repeated`, an earlier runner may have added some.
async fn add_each(
    sessions: &SessionFactory,
    services: &DdlServices,
    lost: &LostParts,
    is_repeated: bool,
) -> Result<Option<SqlError>, SqlError> {
    if lost.parts.is_empty() {
        return Ok(None);
    }
    // The statements were printed under the job's settings.
    let mut session = sessions.open_for(&services.mandate, Origin::Client).await?;
    session.supervisor().account().work_for_admitted();
    let (mut state, mut missing) = (None, Vec::new());
    for part in &lost.parts {
        let (description, statement) = (&part.description, &part.statement);
        let added = match services.await_turn_of(part).await {
            Ok(()) => run(&mut session, services, statement).await,
            Err(error) => Err(error),
        };
        let added = match (added, &part.unvalidated) {
            (Err(error), Some(unvalidated)) if error.state == SqlState::FOREIGN_KEY_VIOLATION => {
                let why = error.detail.as_deref().unwrap_or(&error.message);
                let added = run(&mut session, services, unvalidated).await;
                added.map(|()| format!("is restored as NOT VALID: {why}"))
            }
            (Err(error), _) if !is_repeated || error.state != SqlState::DUPLICATE_OBJECT => Err(error),
            _ => Ok("is restored too".to_owned()),
        };
        match added {
            Ok(outcome) => tell(services, format!("{description} {outcome}")),
            Err(error) if lost.job.is_some() && is_outage(&error) => {
                session.terminate().await;
                return Err(error);
            }
            Err(error) => {
                let told = format!("{description} is not restored: {}. It was: {statement}", error.message);
                tell(services, told.clone());
                missing.push(told);
                state.get_or_insert(error.state);
            }
        }
    }
    session.terminate().await;
    Ok(state.map(|state| SqlError::new(state, missing.join("\n"))))
}

fn tell(services: &DdlServices, text: String) {
    if let Some(notices) = &services.notices {
        // The client may have gone.
        let _ = notices.send(text);
    }
}

async fn run(session: &mut Session, services: &DdlServices, statement: &str) -> Result<(), SqlError> {
    services.cancel.check()?;
    let (cancel, mut sink) = (session.cancel_handle(), NoSink::default());
    let query = session.simple_query(statement, &mut sink);
    tokio::pin!(query);
    match services.cancel.guard(&mut query).await {
        Ok(ran) => ran.map(drop),
        Err(_) => {
            cancel.cancel();
            query.await.map(drop)
        }
    }
}
