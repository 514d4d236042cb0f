//! The setting `postgres_version`, which is fixed at login and decides which other settings exist.

use meridian_datum::{PostgresVersion, SqlError, SqlState};

use super::table::{self, POSTGRES_VERSION};
use super::{Layer, Settings};

/// The version among a session's defaults.
pub(super) fn version_in(defaults: &Layer) -> PostgresVersion {
    defaults.get(POSTGRES_VERSION).and_then(|name| PostgresVersion::named(name)).unwrap_or_default()
}

fn version_given(name: &str, value: &str) -> Option<PostgresVersion> {
    let is_version =
        [POSTGRES_VERSION, PostgresVersion::STORED_SETTING].iter().any(|own| own.eq_ignore_ascii_case(name));
    PostgresVersion::named(value).filter(|_| is_version)
}

/// The last version that these settings name.
pub(super) fn version_at_login<'a>(
    given: impl DoubleEndedIterator<Item = &'a (String, String)>,
) -> PostgresVersion {
    given.rev().find_map(|(name, value)| version_given(name, value)).unwrap_or_default()
}

/// Refuses version 18 while nodes of an earlier release may get the session's work, that is until `Gate::Sql4` is open.
pub fn check_version_is_open(version: PostgresVersion, is_open: bool) -> Result<(), SqlError> {
    if version.is_18() && !is_open {
        return Err(SqlError::unsupported("postgres_version = 18 before the cluster's upgrade is complete"));
    }
    Ok(())
}

impl Settings {
    /// Binds a new session to the limits on rights that the cluster's default version has.
    pub fn limit_rights(&mut self, cluster_version: PostgresVersion) {
        if cluster_version > self.cluster_version {
            self.cluster_version = cluster_version;
            self.recompute();
        }
    }

    /// Refuses to set a mode of the transaction back to its default, as PostgreSQL does since 16.
    pub fn check_reset(&self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        const MODES: [&str; 3] = ["transaction_isolation", "transaction_read_only", "transaction_deferrable"];
        let is_mode = || MODES.iter().any(|mode| mode.eq_ignore_ascii_case(name));
        if value.is_none() && is_mode() && version_in(&self.defaults).is_18() {
            let message = format!("parameter \"{name}\" cannot be reset");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    /// Checks a value that a database or a role is to store. Their sessions may have either version.
    pub fn check_stored(&self, name: &str, value: &str, is_open: bool) -> Result<(), SqlError> {
        check_version_is_open(version_given(name, value).unwrap_or_default(), is_open)?;
        let own = version_in(&self.defaults);
        let has_it = |version: &PostgresVersion| table::find_in(name, *version).is_some();
        let version = [own].into_iter().chain(PostgresVersion::ALL).find(has_it).unwrap_or(own);
        Settings::start_value(&mut Layer::new(), version, name, value)
    }
}
