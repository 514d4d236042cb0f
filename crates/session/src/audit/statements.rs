//! The session's hooks. [`begin`] and [`end`] surround each planned statement. [`fail`] sees every error that goes to
//! the client, so a 42501 has a line whichever stage has raised it.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use super::trail::{Pause, Running};
use super::{AUDIT_LOG, Class};
use crate::session::Session;

/// The depth of a statement in its session's trail; `None` if nothing is audited.
#[must_use]
pub(crate) struct Begun(Option<usize>);

/// The classes that are audited for the session's next statement.
#[inline]
pub(crate) fn classes(session: &Session) -> u8 {
    if session.origin.is_node() { 0 } else { session.view.trail.refresh(session.identity.role_changes) }
}

/// Precedes a statement.
///
/// # Errors
/// 58030 if the statement is audited and the log is stalled. It must not run then.
#[inline]
pub(crate) fn begin(
    session: &Session,
    planned: &Arc<PlannedStatement>,
    text: impl FnOnce() -> Arc<str>,
) -> Result<Begun, SqlError> {
    match classes(session) {
        0 => Ok(Begun(None)),
        audited => enter(session, planned, text(), audited),
    }
}

fn enter(
    session: &Session,
    planned: &Arc<PlannedStatement>,
    text: Arc<str>,
    audited: u8,
) -> Result<Begun, SqlError> {
    let statement = Running::new(planned, session.snapshot(), text, audited);
    // An operator can still turn a stalled log off.
    let sets_classes = matches!(&planned.plan, StatementPlan::Session(s)
        if matches!(&**s, SessionStatement::SetCluster { name, .. } if name == AUDIT_LOG));
    if statement.is_audited() && !sets_classes {
        session.shared.server.audit.check()?;
    }
    Ok(Begun(Some(session.view.trail.enter(statement))))
}

/// Follows a statement. Its line waits for the retry after a conflict, and for the data if it `awaits_data`.
#[inline]
pub(crate) fn end(session: &Session, begun: Begun, error: Option<&SqlError>, awaits_data: bool) {
    let Some(depth) = begun.0 else { return };
    let trail = &session.view.trail;
    match error {
        None if awaits_data => trail.pause(depth, Pause::Data),
        Some(error) if is_retry(error) => trail.pause(depth, Pause::Conflict),
        _ => trail.leave(depth, error),
    }
}

/// Follows the last data of COPY FROM.
pub(crate) fn end_copy(session: &Session, error: Option<&SqlError>) {
    session.view.trail.leave_copy(error);
}

/// Follows a request that has failed, before its transaction is rolled back.
pub(crate) fn fail(session: &Session, error: &SqlError) {
    session.view.trail.fail(error, classes(session));
}

/// Precedes a replication command, which has no plan and may run for ever.
///
/// # Errors
/// As of [`begin`].
pub(crate) fn start_command(session: &Session, class: Class) -> Result<(), SqlError> {
    if classes(session) & (class as u8 | Class::Admin as u8) != 0 {
        session.shared.server.audit.check()?;
        let trail = &session.view.trail;
        trail.push(trail.line_of_request(class.name(), "start"));
    }
    Ok(())
}

/// Waits for the session's lines so far.
///
/// # Errors
/// The statement is cancelled meanwhile.
#[boxed]
pub(crate) async fn await_lines(session: &mut Session) -> Result<(), SqlError> {
    session.cancel.guard(session.view.trail.written()).await
}
