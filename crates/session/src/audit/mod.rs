//! The audit log: an event for each statement of the classes that the setting `audit.log` names.
//!
//! The events have the target [`AUDIT`], and whoever runs the node decides where they go. Strings and numbers are left out of
//! statements, since passwords may be among them. Statements of procedures and DO blocks have events of their own.

mod commands;
mod line;
mod log;
mod logins;

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_plan::ddl::{CopyDirection, Ddl};
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan, masked};

use crate::session::Session;
pub use commands::OperatorCommand;
pub use log::AuditLog;
pub use logins::{LoginEvent, LoginOutcome, LoginPort};

/// The target of the events.
pub const AUDIT: &str = "audit";

/// Bytes of a statement that are written.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// What a statement does, as a bit of [`Classes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Class {
    /// It changes schemas or settings of the cluster.
    Ddl = 1,
    /// It is about who may do what.
    Role = 2,
    /// It may write or lock rows.
    Write = 4,
    Read = 8,
    Connect = 16,
    Admin = 32,
}

impl Class {
    fn name(self) -> &'static str {
        CLASSES.iter().find(|(_, class)| *class == self).map_or("", |(name, _)| *name)
    }
}

/// The classes that `ALTER ROLE ... SET audit_log` has given a role in a database.
fn classes_of_role(catalog: &CatalogSnapshot, role: &str, database: &str) -> u8 {
    let Some(role) = catalog.roles().named(role) else { return 0 };
    let database = catalog.database(database).map(|database| database.id);
    let own = role.settings.iter().filter(|s| s.name == "audit_log");
    let here = own.filter(|s| s.database.is_none() || s.database == database);
    here.filter_map(|s| parse_classes(&s.value)).fold(0, |all, classes| all | classes)
}

const CLASSES: [(&str, Class); 6] = [
    ("admin", Class::Admin),
    ("connect", Class::Connect),
    ("ddl", Class::Ddl),
    ("role", Class::Role),
    ("write", Class::Write),
    ("read", Class::Read),
];

/// A list of classes as a number, in which each is a bit. `None` if one is unknown.
pub(crate) fn parse_classes(list: &str) -> Option<u8> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    names
        .map(|name| CLASSES.iter().find(|(n, _)| *n == name).map(|(_, class)| *class as u8))
        .try_fold(0, |all, class| Some(all | class?))
}

fn class_of(planned: &PlannedStatement) -> Option<Class> {
    match &planned.plan {
        StatementPlan::Ddl(ddl) if is_about_roles(ddl) => Some(Class::Role),
        StatementPlan::Ddl(_) => Some(Class::Ddl),
        StatementPlan::Explain(explain) if explain.analyze => class_of(&explain.statement),
        StatementPlan::Explain(_) => None,
        StatementPlan::Session(statement) => match &**statement {
            SessionStatement::Set { name, .. } if matches!(&**name, "role" | "session_authorization") => {
                Some(Class::Role)
            }
            SessionStatement::LargeObjects { .. } => Some(Class::Role),
            SessionStatement::SetCluster { .. }
            | SessionStatement::Backup(_)
            | SessionStatement::Job { .. } => Some(Class::Ddl),
            SessionStatement::Copy(copy) if matches!(copy.direction, CopyDirection::From { .. }) => {
                Some(Class::Write)
            }
            SessionStatement::Copy(_) | SessionStatement::Declare { .. } => Some(Class::Read),
            _ => None,
        },
        _ if planned.is_read_only => Some(Class::Read),
        _ => Some(Class::Write),
    }
}

fn is_about_roles(ddl: &Ddl) -> bool {
    match ddl {
        Ddl::Roles(_) | Ddl::Grant(_) | Ddl::ChangeOwner { .. } | Ddl::DropOwned { .. } => true,
        Ddl::Several(all) => all.iter().any(is_about_roles),
        _ => false,
    }
}

impl Session {
    /// Tells of a statement that has ended. One that met a conflict is run again, or has done nothing.
    pub(crate) fn audit<T>(
        &self,
        planned: &PlannedStatement,
        text: impl FnOnce() -> Arc<str>,
        result: &Result<T, SqlError>,
    ) {
        let audited = self.shared.server.cluster.audited();
        if audited == 0 || self.origin.is_node() || result.as_ref().is_err_and(is_retry) {
            return;
        }
        let Some(class) = class_of(planned).filter(|class| audited & *class as u8 != 0) else { return };
        let name = CLASSES.iter().find(|(_, c)| *c == class).map_or("", |(name, _)| *name);
        // Marks of literals in templates.
        let text = text().replace(|c: char| c.is_control() && !c.is_whitespace(), "_");
        let mut statement = masked(&text).unwrap_or_default();
        statement.truncate(statement.floor_char_boundary(TEXT_BYTES_MAX));
        let state = result.as_ref().map_or_else(|error| error.state.code(), |_| "00000");
        let role = self.role();
        let info = self.info.lock();
        let client = info.client.map(|client| client.to_string()).unwrap_or_default();
        tracing::info!(
            target: AUDIT,
            class = name,
            user = &*self.identity.user,
            role = &*role,
            database = &*self.database,
            client,
            application = &*info.application,
            pid = info.pid,
            state,
            statement,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_a_list() {
        assert_eq!(parse_classes(""), Some(0));
        assert_eq!(parse_classes("ddl, read"), Some(9));
        assert_eq!(parse_classes("ddl,reed"), None);
    }
}
