//! The session's hooks. [`begin`] and [`end`] surround each planned statement. [`fail`] sees every error that goes to
//! the client, so a 42501 has a line whichever stage has raised it.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{is_ambiguous, is_retry};
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::audit::settings::with_change;
use meridian_services::audit::trail::{Pause, Running, with_outcome};
use meridian_services::audit::{AUDIT_LOG, CLASSES_HINT, Class, OF_ROLE, parse_classes, value_of_role};

use crate::client::Client;
use crate::session::Session;

/// The depth of a statement in its session's trail; `None` if nothing is audited.
#[must_use]
pub(crate) struct Begun(Option<usize>);

/// The classes that are audited for the session's next statement.
#[inline]
pub(crate) fn classes(client: &Client) -> u8 {
    if client.origin.is_node() { 0 } else { client.view.trail.refresh(client.identity.role_changes) }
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
    match classes(&session.client) {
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
        session.client.shared.server.audit.check()?;
    }
    Ok(Begun(Some(session.client.view.trail.enter(statement))))
}

/// Follows a statement. Its line waits for the retry after a conflict, and for the data if it `awaits_data`.
#[inline]
pub(crate) fn end(client: &Client, begun: Begun, error: Option<&SqlError>, awaits_data: bool) {
    let Some(depth) = begun.0 else { return };
    let trail = &client.view.trail;
    match error {
        None if awaits_data => trail.pause(depth, Pause::Data),
        Some(error) if is_retry(error) => trail.pause(depth, Pause::Conflict),
        _ => trail.leave(depth, error),
    }
}

/// Follows the last data of COPY FROM.
pub(crate) fn end_copy(client: &Client, error: Option<&SqlError>) {
    client.view.trail.leave_copy(error);
}

/// Follows a request that has failed, before its transaction is rolled back.
pub(crate) fn fail(session: &Session, error: &SqlError) {
    let trail = &session.client.view.trail;
    // A lone statement may commit by itself, as a schema change does.
    let is_unsure = match error.state {
        SqlState::CONNECTION_FAILURE => trail.has_unfinished(),
        state => state == SqlState::STATEMENT_COMPLETION_UNKNOWN,
    };
    if is_unsure && session.txn.is_implicit() {
        trail.doubt_outcome();
    }
    trail.fail(error, classes(&session.client));
}

/// Precedes a replication command, which has no plan and may run for ever.
///
/// # Errors
/// As of [`begin`].
pub(crate) fn start_command(client: &Client, class: Class) -> Result<(), SqlError> {
    if classes(client) & (class as u8 | Class::Admin as u8) != 0 {
        client.shared.server.audit.check()?;
        let trail = &client.view.trail;
        trail.push(trail.line_of_request(class.name(), "start"));
    }
    Ok(())
}

/// Waits for the session's lines so far.
///
/// # Errors
/// The statement is cancelled meanwhile.
#[boxed]
pub(crate) async fn await_lines(client: &mut Client) -> Result<(), SqlError> {
    client.cancel.guard(client.view.trail.written()).await
}

/// `SET CLUSTER SETTING`
pub(crate) async fn set_cluster_setting(
    client: &mut Client,
    name: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    let shared = &client.shared;
    let known = shared.server.cluster.show(name)?;
    let result = shared.server.cluster.set(&*shared.kv, name, value).await;
    if name == AUDIT_LOG && (result.is_ok() || is_ambiguous(&result)) {
        let trail = &client.view.trail;
        let line = trail.line_of_request(Class::Admin.name(), "setting");
        let line = with_change(line, AUDIT_LOG, result.as_ref().unwrap_or(&known), value.unwrap_or_default());
        trail.push(with_outcome(line, result.as_ref().err()));
    }
    result.map(drop)
}

/// Checks and logs the changes of `audit_log` in a statement that its role may run.
pub(crate) fn check_role_settings(
    client: &Client,
    catalog: &Arc<CatalogSnapshot>,
    ddl: &Ddl,
) -> Result<(), SqlError> {
    let Ddl::Roles(changes) = ddl else { return Ok(()) };
    for change in changes {
        let RoleChange::Replace { role, .. } = change else { continue };
        let old = catalog.roles().get(role.id).map_or("", |before| value_of_role(before));
        let new = value_of_role(role);
        if old == new {
            continue;
        }
        if parse_classes(new).is_none() {
            let message = format!("invalid value for parameter \"{OF_ROLE}\": \"{new}\"");
            return Err(SqlError::invalid_parameter(message).with_hint(CLASSES_HINT));
        }
        let trail = &client.view.trail;
        let line = trail.line_of_request(Class::Role.name(), "setting");
        trail.push(with_change(line, OF_ROLE, old, new).text("of_role", &role.name));
    }
    Ok(())
}
