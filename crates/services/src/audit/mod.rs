//! The audit log: a JSON line for each login, statement and operator's command of the audited classes
//! (docs/decisions/0152).
//!
//! **U-1. No audited statement or login is answered before its line is written.** Lines are queued without waiting.
//! Every byte for a client then passes its session's [`AuditTrail`], and a commit waits for the lines before it.
//!
//! Strings and numbers are left out of statements, since passwords may be among them.

mod commands;
pub mod line;
pub mod log;
mod logins;
pub mod settings;
mod subject;
pub mod trail;

use meridian_catalog::RoleDesc;

pub use commands::OperatorCommand;
pub use log::AuditLog;
pub use logins::{LoginEvent, LoginOutcome, LoginPort};
pub(crate) use settings::{check_gate, note_adopted};
pub use trail::AuditTrail;
pub use trail::Ending;

/// The cluster setting that names the audited classes.
pub const AUDIT_LOG: &str = "audit.log";

/// The hint for a list with an unknown class.
pub const CLASSES_HINT: &str = "Use a list of admin, connect, ddl, read, role and write.";

/// The setting of a role that adds classes.
pub const OF_ROLE: &str = "audit_log";

/// A class of events, as a bit of a set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Statements that change schemas or settings of the cluster.
    Ddl = 1,
    /// Statements about who may do what.
    Role = 2,
    /// Statements that may write or lock rows.
    Write = 4,
    Read = 8,
    Connect = 16,
    /// Operators' commands, in SQL or not.
    Admin = 32,
    /// Ends and savepoints of transactions that have lines. No setting names this class.
    Transaction = 64,
}

const SETTABLE: [Class; 6] =
    [Class::Admin, Class::Connect, Class::Ddl, Class::Read, Class::Role, Class::Write];

impl Class {
    pub fn name(self) -> &'static str {
        match self {
            Class::Ddl => "ddl",
            Class::Role => "role",
            Class::Write => "write",
            Class::Read => "read",
            Class::Connect => "connect",
            Class::Admin => "admin",
            Class::Transaction => "transaction",
        }
    }
}

/// A list of classes as a set of bits. `None` if one is unknown.
pub fn parse_classes(list: &str) -> Option<u8> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    names
        .map(|name| SETTABLE.into_iter().find(|class| class.name() == name))
        .try_fold(0, |all, class| Some(all | class? as u8))
}

/// `true` for a setting whose change belongs to [`Class::Role`].
pub fn switches_role(setting: &str) -> bool {
    ["role", "session_authorization"].iter().any(|name| name.eq_ignore_ascii_case(setting))
}

/// A role's value of `audit_log`.
pub fn value_of_role(role: &RoleDesc) -> &str {
    role.settings
        .iter()
        .rfind(|setting| setting.name.eq_ignore_ascii_case(OF_ROLE))
        .map_or("", |s| s.value.as_str())
}

fn classes_of_role(role: &RoleDesc) -> u8 {
    parse_classes(value_of_role(role)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_a_list() {
        assert_eq!(parse_classes(""), Some(0));
        assert_eq!(parse_classes("ddl, read"), Some(9));
        assert_eq!(parse_classes("ddl,reed"), None);
        assert_eq!(parse_classes("transaction"), None);
    }
}
