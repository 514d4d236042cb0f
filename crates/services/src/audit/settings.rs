//! Changes of the audited classes. They are logged whatever the classes are, before and after.

use meridian_datum::SqlError;
use meridian_types::NodeId;

use super::line::Line;
use super::log::AuditLog;
use super::{AUDIT_LOG, Class};

pub fn with_change(line: Line, setting: &str, old: &str, new: &str) -> Line {
    line.text("setting", setting).text("old", old).text("new", new)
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
