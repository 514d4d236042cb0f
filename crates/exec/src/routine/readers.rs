//! Keeps a cursor from giving one role the rows that a policy has chosen for another.
//!
//! PostgreSQL tests a policy when it fetches a row, so `current_user` is the role of the fetch. Here rows are read ahead,
//! and those that the policy has hidden are gone.

use meridian_datum::{Result, SqlError};
use meridian_plan::{CommandTag, PlannedStatement};

use crate::Statement;

/// The roles that have read a cursor's rows under a policy that asks for the current role.
#[derive(Clone, Debug, Default)]
pub struct Readers(Vec<String>);

impl Readers {
    /// Notes that the present role of `stmt` reads rows of a `query`.
    pub fn note(&mut self, query: &PlannedStatement, stmt: &Statement) {
        if query.cursors.policy_asks_role && query.tag == CommandTag::Select {
            let role = stmt.session.user().into_owned();
            if !self.0.contains(&role) {
                self.0.push(role);
            }
        }
    }

    /// Precedes a fetch by the present role of `stmt`.
    ///
    /// # Errors
    /// 0A000 if another role has read rows.
    pub fn check(&self, stmt: &Statement) -> Result<()> {
        let Some(other) = self.0.iter().find(|role| stmt.session.user() != role.as_str()) else {
            return Ok(());
        };
        let what = format!("fetching rows that a row-level security policy has chosen for role \"{other}\"");
        Err(SqlError::unsupported(what).with_hint("Open the cursor and fetch from it as the same role."))
    }
}
