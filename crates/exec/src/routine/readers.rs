//! Keeps a cursor from giving the rows that a policy has chosen for another role, or under other settings.
//!
//! PostgreSQL tests a policy when it fetches a row, so `current_user` is the role of the fetch. Here rows are read ahead,
//! and those that the policy has hidden are gone. A setting counts as it is at the first fetch, like one that PostgreSQL
//! compares with an index.

use meridian_datum::{Result, SqlError};
use meridian_plan::{CommandTag, PlannedStatement};

use crate::Statement;

/// What a policy has got from the session while a cursor's rows were read.
#[derive(Clone, Debug, Default)]
pub struct Readers {
    /// Each role that has read rows, if a policy asks for it.
    roles: Vec<String>,
    /// The settings that the policies name, with their values after the last read.
    settings: Vec<(String, String)>,
    /// A setting that changed before the remaining rows were read ahead.
    changed: Option<String>,
}

/// A setting that was never set counts as an empty one, because a rollback leaves that behind.
fn value_of(stmt: &Statement, name: &str) -> String {
    stmt.session.setting(name).unwrap_or_default()
}

impl Readers {
    /// Notes that the present role of `stmt` has read rows of a `query`.
    pub fn note(&mut self, query: &PlannedStatement, stmt: &Statement) {
        if query.tag != CommandTag::Select {
            return;
        }
        let inputs = &query.cursors.policy_inputs;
        if inputs.role {
            let role = stmt.session.user().into_owned();
            if !self.roles.contains(&role) {
                self.roles.push(role);
            }
        }
        self.settings = inputs.settings.iter().map(|name| (name.clone(), value_of(stmt, name))).collect();
    }

    /// Precedes a read that no fetch has asked for.
    pub fn before_reading_ahead(&mut self, stmt: &Statement) {
        self.changed = self.changed.take().or_else(|| self.other_setting(stmt).cloned());
    }

    /// A setting whose value is not that of the last read.
    fn other_setting(&self, stmt: &Statement) -> Option<&String> {
        self.settings.iter().find(|(name, value)| value_of(stmt, name) != *value).map(|(name, _)| name)
    }

    /// Precedes a fetch by the present role of `stmt`.
    ///
    /// # Errors
    /// 0A000 if another role has read rows, or if they were read under other settings than those of the first fetch.
    pub fn check(&self, stmt: &Statement, is_first: bool) -> Result<()> {
        const WHAT: &str = "fetching rows that a row-level security policy has chosen";
        if let Some(other) = self.roles.iter().find(|role| stmt.session.user() != role.as_str()) {
            return Err(SqlError::unsupported(format!("{WHAT} for role \"{other}\""))
                .with_hint("Open the cursor and fetch from it as the same role."));
        }
        match self.changed.as_ref().or_else(|| is_first.then(|| self.other_setting(stmt)).flatten()) {
            Some(name) => Err(SqlError::unsupported(format!("{WHAT} under another value of \"{name}\""))
                .with_hint("Leave the setting unchanged while the cursor is open.")),
            None => Ok(()),
        }
    }
}
