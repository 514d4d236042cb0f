//! All that a job knows of the session that has begun it (docs/decisions/0196).

use std::collections::BTreeMap;

use meridian_datum::{SqlError, SqlState};
use meridian_keys::JobId;

use crate::role::RoleId;
use crate::snapshot::CatalogSnapshot;

/// The role, the database and the settings of a job. It has neither secrets nor timeouts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Mandate {
    /// The process id of the session that began the job; 0 if that is unknown, and until `Gate::Jobs4` opens.
    pub pid: i32,
    /// The role. `None` for a name without one, and until `Gate::Sql6` opens: the name counts then.
    pub role: Option<RoleId>,
    /// The role's name when the job was made.
    pub user: String,
    /// There was such a role when the job was made: what has been dropped since may do nothing.
    pub is_listed: bool,
    /// The database.
    pub database: String,
    /// The setting `search_path`.
    pub search_path: String,
    /// The setting `timezone`.
    pub time_zone: String,
    /// The setting `DateStyle`.
    pub date_style: String,
    /// The other settings that the statement's values may depend on, by name. Empty until `Gate::Jobs4` opens.
    pub settings: BTreeMap<String, String>,
    /// The schedule whose run has started the job. `None` until `Gate::Migrations4` opens.
    pub schedule: Option<JobId>,
}

impl Mandate {
    /// The present name of the role.
    ///
    /// # Errors
    /// 42501 if the role was dropped. A later role of its name is another one.
    pub fn user_in<'a>(&'a self, catalog: &'a CatalogSnapshot) -> Result<&'a str, SqlError> {
        let Some(id) = self.role else { return Ok(&self.user) };
        catalog.roles().get(id).map(|role| role.name.as_str()).ok_or_else(|| {
            let message = format!("permission denied: role \"{}\" of the job was dropped", self.user);
            SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        })
    }
}
