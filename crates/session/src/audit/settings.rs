//! Changes of the audited classes. They are logged whatever the classes are, before and after.

use meridian_datum::SqlError;
use meridian_exec::is_ambiguous;
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_types::NodeId;

use super::line::Line;
use super::log::AuditLog;
use super::trail::with_outcome;
use super::{AUDIT_LOG, CLASSES_HINT, Class, OF_ROLE, parse_classes, value_of_role};
use crate::session::Session;

fn with_change(line: Line, setting: &str, old: &str, new: &str) -> Line {
    line.text("setting", setting).text("old", old).text("new", new)
}

/// `SET CLUSTER SETTING`
pub(crate) async fn set_cluster_setting(
    session: &mut Session,
    name: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    let shared = &session.shared;
    let known = shared.server.cluster.show(name)?;
    let result = shared.server.cluster.set(&*shared.kv, name, value).await;
    if name == AUDIT_LOG && (result.is_ok() || is_ambiguous(&result)) {
        let trail = &session.view.trail;
        let line = trail.line_of_request(Class::Admin.name(), "setting");
        let line = with_change(line, AUDIT_LOG, result.as_ref().unwrap_or(&known), value.unwrap_or_default());
        trail.push(with_outcome(line, result.as_ref().err()));
    }
    result.map(drop)
}

/// Logs a value of `audit.log` that has come from another node, from a restore or from the primary.
pub(crate) fn note_adopted(log: &AuditLog, node: NodeId, old: &str, new: &str) {
    log.push(with_change(Line::new(Class::Admin.name(), "adopted", node.get().into()), AUDIT_LOG, old, new));
}

/// Refuses classes that an older node does not know. It would pass over the whole setting, and log nothing.
pub(crate) fn check_gate(classes: u8, is_open: bool) -> Result<(), SqlError> {
    if is_open || classes & (Class::Connect as u8 | Class::Admin as u8) == 0 {
        return Ok(());
    }
    Err(SqlError::unsupported("auditing connect or admin before the cluster's upgrade is complete"))
}

/// Checks and logs the changes of `audit_log` in a statement that its role may run.
pub(crate) fn check_role_settings(session: &Session, ddl: &Ddl) -> Result<(), SqlError> {
    let Ddl::Roles(changes) = ddl else { return Ok(()) };
    let catalog = session.snapshot();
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
        let trail = &session.view.trail;
        let line = trail.line_of_request(Class::Role.name(), "setting");
        trail.push(with_change(line, OF_ROLE, old, new).text("of_role", &role.name));
    }
    Ok(())
}
