//! `restricted_role`, under which a superuser runs an owner's code. Unlike `role`, only a rollback or a commit ends it.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};

use super::Settings;
use super::table::RESTRICTED_ROLE;

/// Refuses a `restricted_role` that would outlast its transaction, because nothing could end it.
pub(super) fn check_lasting(name: &str, value: Option<&str>) -> Result<(), SqlError> {
    if name.eq_ignore_ascii_case(RESTRICTED_ROLE) && value.is_some_and(|role| !role.is_empty()) {
        let message = format!("parameter \"{RESTRICTED_ROLE}\" can only be set by SET LOCAL");
        return Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message));
    }
    Ok(())
}

impl Settings {
    pub(super) fn restricted_role(&self) -> Option<&Arc<str>> {
        self.local.get(RESTRICTED_ROLE).filter(|role| !role.is_empty())
    }

    /// Refuses a `RESET ALL` that would end the restriction.
    pub fn check_reset_all(&self) -> Result<(), SqlError> {
        if self.restricted_role().is_some() {
            let message = "cannot execute RESET ALL within security-restricted operation";
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }
}
