//! The last step of UNDROP TABLE: other tables get back the parts that went with the dropped one.

use futures::future::BoxFuture;
use meridian_datum::{SqlError, SqlState};
use meridian_schema::{DdlServices, LostPart};

use crate::api::SessionParams;
use crate::factory::SessionFactory;
use crate::jobs::NoSink;
use crate::roles::Login;
use crate::session::Session;

/// Runs the statements of the parts in a session of their own, since each is an online change. Every part gets a notice,
/// also if UNDROP is cancelled meanwhile.
pub(crate) fn add_parts<'a>(
    sessions: &'a SessionFactory,
    services: &'a DdlServices,
    parts: &'a [LostPart],
) -> BoxFuture<'a, Result<(), SqlError>> {
    // A statement runs statements here, so the future cannot be a part of the session's.
    Box::pin(add_each(sessions, services, parts))
}

async fn add_each(
    sessions: &SessionFactory,
    services: &DdlServices,
    parts: &[LostPart],
) -> Result<(), SqlError> {
    if parts.is_empty() {
        return Ok(());
    }
    let of_client = &services.job_session;
    let (user, database) = (of_client.user.clone(), of_client.database.clone());
    // The statements were printed under these settings.
    let settings = [
        ("search_path", &of_client.search_path),
        ("timezone", &of_client.time_zone),
        ("datestyle", &of_client.date_style),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.clone())).to_vec();
    let login = Login { is_unlisted: !of_client.is_listed, settings };
    let mut session =
        sessions.open_as(SessionParams { user, database, ..SessionParams::default() }, login)?;
    for LostPart { description, statement, unvalidated } in parts {
        let outcome = match (run(&mut session, services, statement).await, unvalidated) {
            (Ok(()), _) => "is restored too".to_owned(),
            (Err(error), Some(unvalidated))
                if error.state == SqlState::FOREIGN_KEY_VIOLATION
                    && run(&mut session, services, unvalidated).await.is_ok() =>
            {
                format!("is restored as NOT VALID: {}", error.detail.as_deref().unwrap_or(&error.message))
            }
            (Err(error), _) => format!("is not restored: {}. It was: {statement}", error.message),
        };
        if let Some(notices) = &services.notices {
            // The client may have gone.
            let _ = notices.send(format!("{description} {outcome}"));
        }
    }
    session.terminate().await;
    Ok(())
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
