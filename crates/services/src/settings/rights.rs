//! Which role may give a setting which value.
//!
//! Every route by which a client names a setting asks [`Setter::check`]: SET and RESET, `set_config`, a function's SET
//! clause, the options of a connection, and the settings of roles and databases.

use std::collections::BTreeSet;

use meridian_catalog::{Authority, CatalogSnapshot};
use meridian_datum::plain::text_search::{DEFAULT_CONFIG, SearchKind};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::Owner;
use meridian_kv_api::Geography;

use super::table;

/// The roles of a session that changes a setting.
#[derive(Clone, Copy)]
pub struct Setter<'a> {
    pub catalog: &'a CatalogSnapshot,
    /// The name that the client logged in with.
    pub login: &'a str,
    /// The client was let in although `login` is no role, and may do everything under that name.
    pub is_unlisted: bool,
    pub session_user: &'a str,
    pub role: &'a str,
    /// The owner whose code is running. Its privileges count instead of those of `role`.
    pub owner: Option<&'a Owner>,
    /// The regions of the nodes, where a client names the setting.
    pub geography: Option<&'a dyn Geography>,
}

fn denied(message: String) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

impl<'a> Setter<'a> {
    /// A session that has just logged in.
    pub fn at_login(catalog: &'a CatalogSnapshot, login: &'a str, is_unlisted: bool) -> Self {
        Setter { catalog, login, is_unlisted, session_user: login, role: login, owner: None, geography: None }
    }

    fn authority(&self, role: &str) -> Authority {
        Authority::of(self.catalog, role, "", self.is_unlisted && role == self.login)
    }

    /// Refuses a value that the session may not give; `None` is the default. Unknown names pass, unless reserved.
    pub fn check(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        if super::is_reserved(name) && table::find(name).is_none() {
            return Err(super::unknown(name));
        }
        self.check_superuser_setting(name)?;
        crate::role_limits::refuse_elsewhere(name)?;
        self.check_region(name, value)?;
        self.check_search_config(name, value)?;
        self.check_identity(name, value)
    }

    /// Refuses a `gateway_region` that no database and no node has. Rows would silently go to the primary region.
    fn check_region(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        let value = value.filter(|value| !value.is_empty() && name.eq_ignore_ascii_case("gateway_region"));
        let Some((region, geography)) = value.zip(self.geography) else { return Ok(()) };
        let (own, regions) = (
            geography.own_region(),
            self.catalog.regional_databases().filter_map(|d| d.notes.regions.as_ref()),
        );
        let mut known: BTreeSet<&str> =
            regions.flat_map(|regions| &regions.all).map(String::as_str).collect();
        known.extend(own.as_deref());
        if known.is_empty() || known.contains(region) || !geography.nodes_in(region).is_empty() {
            return Ok(());
        }
        let known: Vec<&str> = known.into_iter().collect();
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("region \"{region}\" does not exist"))
            .with_hint(format!("There are these: {}.", known.join(", "))))
    }

    /// Refuses a name that no text search configuration has. Each use resolves it in the session's database.
    fn check_search_config(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        let Some(value) = value.filter(|_| name.eq_ignore_ascii_case(DEFAULT_CONFIG)) else { return Ok(()) };
        let (kind, mut parts) =
            (SearchKind::Configuration, meridian_introspection::split_name(value).unwrap_or_default());
        let (own, schema) = (parts.pop().unwrap_or_default(), parts.pop());
        let of_users = self.catalog.search_objects_named(kind, &own);
        let schemas = of_users.iter().filter_map(|config| self.catalog.schema_by_id(config.head.schema));
        let built_in = kind.built_in().any(|(_, name)| name == own).then_some("pg_catalog");
        if schemas
            .map(|s| s.name.as_str())
            .chain(built_in)
            .any(|found| schema.as_deref().is_none_or(|s| s == found))
        {
            return Ok(());
        }
        let message = format!("invalid value for parameter \"{DEFAULT_CONFIG}\": \"{value}\"");
        Err(SqlError::invalid_parameter(message)
            .with_detail(format!("{} \"{value}\" does not exist", kind.word())))
    }

    /// Refuses a setting that only superusers change. Roles and databases are asked when they get such a setting, and
    /// not at login, so that a superuser can set it for others.
    pub fn check_superuser_setting(&self, name: &str) -> Result<(), SqlError> {
        let Some(setting) = table::find(name).filter(|s| s.is_for_superusers()) else {
            return Ok(());
        };
        if self.authority(self.owner.map_or(self.role, |owner| &owner.role)).is_superuser() {
            return Ok(());
        }
        Err(denied(format!("permission denied to set parameter \"{}\"", setting.name)))
    }

    /// Refuses a `role`, `session_authorization` or `restricted_role` that the session may not take.
    pub(super) fn check_identity(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        let Some(name @ ("role" | "session_authorization" | table::RESTRICTED_ROLE)) =
            table::find(name).map(|s| s.name)
        else {
            return Ok(());
        };
        if let Some(owner) = self.owner {
            let place = if owner.is_restricted {
                "security-restricted operation"
            } else {
                "security-definer function"
            };
            return Err(denied(format!("cannot set parameter \"{name}\" within {place}")));
        }
        let is_role = name == "role";
        let own = if is_role { self.session_user } else { self.login };
        let value = value.filter(|wanted| !(name == table::RESTRICTED_ROLE && wanted.is_empty()));
        let Some(wanted) = value.filter(|wanted| *wanted != own && !(is_role && *wanted == "none")) else {
            return Ok(());
        };
        let roles = self.catalog.roles();
        let Some(role) = roles.named(wanted) else {
            return Err(SqlError::invalid_parameter(format!("role \"{wanted}\" does not exist")));
        };
        let who = self.authority(own);
        if who.is_superuser() || is_role && roles.may_become(who.role, role.id) {
            return Ok(());
        }
        Err(denied(match is_role {
            true => format!("permission denied to set role \"{wanted}\""),
            false => "permission denied to set session authorization".to_owned(),
        }))
    }
}
