//! The session's settings (PostgreSQL's GUC): values, scopes and what depends on them.
//!
//! # Scopes
//! A value is looked up in three layers: `SET LOCAL` (ends with the transaction), `SET` (undone when its transaction or
//! savepoint rolls back), the default (the start-up packet's value, or the server's). The layers are shared maps, so
//! that a savepoint is two pointers.
//!
//! The few settings that statements consult are kept decoded in [`Effective`], recomputed when a layer changes.

pub mod available;
mod followers;
mod handle;
mod layers;
mod listing;
pub mod network;
mod options;
pub mod profile;
pub mod receipts;
mod release_18;
mod restricted;
pub mod results;
mod rights;
mod server;
mod site;
pub mod staleness;
pub mod table;
pub mod value;
mod version;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_datum::{PostgresVersion, SqlError, SqlState, absent, zone_release};
use meridian_exec::{Owner, RunProfile};

pub use handle::SettingsHandle;
use network::NetworkSettings;
pub use rights::Setter;
use staleness::Staleness;
use table::{Access, Setting};
use value::Unit;
pub use value::parse_bool;
pub use version::check_version_is_open;
use version::{version_at_login, version_in};

type Layer = BTreeMap<String, Arc<str>>;

/// The `session_user` of the client that a job works for. It gives no privileges. No client can set a name with a blank.
const CLIENT_USER: &str = "session user";

/// The names under which a job keeps who its client was.
const OF_CLIENT: [&str; 2] = [CLIENT_USER, meridian_introspection::SYSTEM_USER];

/// The values of a session.
#[derive(Clone, Debug)]
pub struct Settings {
    defaults: Arc<Layer>,
    session: Arc<Layer>,
    local: Arc<Layer>,
    effective: Arc<Effective>,
    /// The last answer of [`Settings::for_results`], and its generation.
    results: Option<(u64, Arc<str>)>,
    /// The owner whose code the session is running, who is the current role meanwhile.
    owner: Option<Owner>,
    /// The name that the client was let in under, if no role has it.
    unlisted: Option<Arc<str>>,
    /// Counts changes.
    generation: u64,
    /// The cluster's default of `postgres_version` at login. No client gets the wider rights of an earlier one.
    cluster_version: PostgresVersion,
    /// Values that the client was last told.
    told: BTreeMap<&'static str, Arc<str>>,
    /// The generation at which it was told.
    told_generation: u64,
    followers: followers::Followers,
}

/// A point to go back to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsMark {
    session: Arc<Layer>,
    local: Arc<Layer>,
}

/// All values at one time. Going back to its mark keeps the custom settings that have been defined since.
pub(crate) struct Moment {
    pub(crate) mark: SettingsMark,
    defaults: Arc<Layer>,
}

/// The settings that statements consult, decoded.
#[derive(Clone, Debug)]
pub struct Effective {
    /// Set once the settings have other values.
    is_outdated: Arc<AtomicBool>,
    /// The roles, and the settings that plans and values depend on. Its fields can be read as fields of this type.
    pub profile: Arc<RunProfile>,
    /// `session_replication_role` is `replica`.
    pub(crate) is_replica: bool,
    /// `event_triggers`
    pub fires_event_triggers: bool,
    /// `statement_timeout`; `None` when 0.
    pub statement_timeout: Option<std::time::Duration>,
    /// `wal_sender_timeout`; `None` when 0.
    pub sender_timeout: Option<std::time::Duration>,
    /// `lock_timeout`; `None` when 0.
    pub lock_timeout: Option<std::time::Duration>,
    /// `log_min_duration_statement`; `None` when -1.
    pub slow_after: Option<std::time::Duration>,
    /// `transaction_timeout`; `None` when 0.
    pub transaction_timeout: Option<std::time::Duration>,
    /// `idle_in_transaction_session_timeout`; `None` when 0.
    pub idle_in_transaction_timeout: Option<std::time::Duration>,
    /// `idle_session_timeout`; `None` when 0.
    pub idle_session_timeout: Option<std::time::Duration>,
    /// `tcp_keepalives_idle` and the others of the client's connection.
    pub network: NetworkSettings,
    /// `statement_memory_limit` in bytes.
    pub(crate) memory_limit: usize,
    /// `temp_file_limit` in bytes; `None` when -1.
    pub(crate) temp_file_limit: Option<u64>,
    /// `priority`
    pub priority: meridian_types::Priority,
    /// `hedged_reads`
    pub hedged_reads: bool,
    /// `tied_reads`
    pub tied_reads: bool,
    /// `send_statements`
    pub sends_statements: bool,
    pub result_cache: crate::results::Mode,
    /// `transparent_retries`
    pub transparent_retries: bool,
    /// `transparent_retry_limit` in bytes.
    pub transparent_retry_limit: usize,
    /// `copy_retry_limit` in bytes.
    pub copy_retry_limit: usize,
    /// `default_transaction_read_only`
    pub(crate) default_read_only: bool,
    /// `spanner.readonly`, which no mode of a transaction overrides.
    pub forbids_writes: bool,
    /// `default_transaction_deferrable`
    pub(crate) default_deferrable: bool,
    /// `default_transaction_isolation`
    pub(crate) default_isolation: Arc<str>,
    /// `read_staleness` or `spanner.read_only_staleness`, whichever is not strong.
    pub staleness: Staleness,
    pub receipts: receipts::ReceiptSettings,
    pub available: available::AvailableSettings,
    /// `shards_per_table`
    pub shards_per_table: usize,
    /// `schema_change_mode` is `async`.
    pub defers_schema_changes: bool,
    /// `autocommit_dml_mode` is `partitioned_non_atomic`, under either of its names.
    pub partitions_dml: bool,
    /// `schema_change_locking` is `refuse`.
    pub refuses_locking: bool,
    pub enforces_home_region: bool,
    /// `plan_cache_mode`
    pub plan_choice: crate::settings::profile::Choice,
    /// `client_min_messages` lets NOTICE through.
    pub sends_notices: bool,
    /// `client_min_messages` lets WARNING through.
    pub(crate) sends_warnings: bool,
    /// `client_min_messages` lets LOG through.
    pub(crate) sends_logs: bool,
    /// `client_min_messages` lets DEBUG through.
    pub(crate) sends_debugging: bool,
}

fn unknown(name: &str) -> SqlError {
    absent::refuse(absent::Kind::Setting, &name.to_ascii_lowercase()).err().unwrap_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
    })
}

/// `true` for a name with Spanner's prefix, which no custom setting may have.
fn is_reserved(name: &str) -> bool {
    name.split_once('.').is_some_and(|(class, _)| class.eq_ignore_ascii_case("spanner"))
}

/// Placeholders: any other two-part name may be set, as in PostgreSQL.
fn is_custom(name: &str) -> bool {
    let Some((class, rest)) = name.split_once('.') else { return false };
    let is_word = |s: &str| {
        s.bytes().next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_' || !b.is_ascii())
            && s.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'$' || !b.is_ascii())
    };
    is_word(class) && rest.split('.').all(is_word) && !is_reserved(name)
}

/// Checks a value and answers its normal form.
fn normalise(setting: &Setting, value: &str, current: &str) -> Result<String, SqlError> {
    let normal = setting.kind.normalise(setting.name, value, current)?;
    if matches!(setting.access, Access::Fixed | Access::Guarded) && normal != setting.default {
        return Err(SqlError::unsupported(format_args!("{} = {value}", setting.name)));
    }
    Ok(normal)
}

fn refuse(setting: &Setting) -> SqlError {
    let message = match setting.access {
        Access::Login => {
            let message = format!("parameter \"{}\" cannot be set after connection start", setting.name);
            return SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message).with_hint(
                "Use ALTER DATABASE, ALTER ROLE or the options of a connection, and connect again.",
            );
        }
        Access::Reloaded => format!("parameter \"{}\" cannot be changed now", setting.name),
        Access::Internal => format!("parameter \"{}\" cannot be changed", setting.name),
        _ => format!("parameter \"{}\" cannot be changed without restarting the server", setting.name),
    };
    SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
}

impl Settings {
    /// The settings of a session that logs in: the server's, then `stored`, which its database and its role have, then
    /// those of the start-up packet. A stored one that is not valid or not allowed is passed over, so that the role can
    /// log in and mend it.
    pub fn at_login(
        setter: Setter<'_>,
        server: &[(String, String)],
        stored: &[(String, String)],
        startup: &[(String, String)],
    ) -> Result<Self, SqlError> {
        let mut defaults = Self::server_defaults(setter.login, server)?;
        // As in PostgreSQL, the packet's own parameters override its `options`.
        let (options, own): (Vec<_>, Vec<_>) =
            startup.iter().partition(|(name, _)| name.eq_ignore_ascii_case("options"));
        let mut startup = Vec::new();
        for (_, text) in options {
            startup.extend(options::parse(text)?);
        }
        startup.extend(own.into_iter().cloned());
        // The version decides which of the others exist.
        let version = version_at_login(stored.iter().chain(&startup));
        for (name, value) in stored {
            if OF_CLIENT.contains(&name.as_str()) {
                defaults.insert(name.clone(), value.as_str().into());
                continue;
            }
            let allowed = setter.check_identity(name, Some(value));
            if let Err(error) = allowed.and_then(|()| Self::start_value(&mut defaults, version, name, value))
            {
                tracing::info!(user = setter.login, %error, "a setting of a role is passed over");
            }
        }
        for (name, value) in &startup {
            setter.check(name, Some(value))?;
            Self::start_value(&mut defaults, version, name, value)?;
        }
        Ok(Self::with_defaults(defaults, setter.is_unlisted.then(|| setter.login.into())))
    }

    fn server_defaults(user: &str, server: &[(String, String)]) -> Result<Layer, SqlError> {
        let mut defaults = Layer::new();
        defaults.insert("session_authorization".to_owned(), user.into());
        defaults.insert("timezone_release".to_owned(), zone_release().into());
        for (name, value) in server {
            let setting = table::find(name).ok_or_else(|| unknown(name))?;
            let normal = normalise(setting, value, setting.default)?;
            defaults.insert(setting.name.to_owned(), normal.into());
        }
        Ok(defaults)
    }

    fn with_defaults(defaults: Layer, unlisted: Option<Arc<str>>) -> Self {
        let empty: Arc<Layer> = Arc::default();
        let mut settings = Settings {
            defaults: Arc::new(defaults),
            session: empty.clone(),
            local: empty,
            effective: Arc::new(Effective::initial()),
            owner: None,
            unlisted,
            cluster_version: PostgresVersion::default(),
            generation: 0,
            told: BTreeMap::new(),
            told_generation: 0,
            results: None,
            followers: Default::default(),
        };
        settings.recompute();
        settings.changed_reports();
        settings
    }

    fn start_value(
        defaults: &mut Layer,
        version: PostgresVersion,
        name: &str,
        value: &str,
    ) -> Result<(), SqlError> {
        restricted::check_lasting(name, Some(value))?;
        match table::find_in(name, version) {
            Some(s) if !s.can_be_given() => Err(refuse(s)),
            Some(s) => {
                let current = defaults.get(s.name).map_or(s.default, |v| &**v);
                let normal = normalise(s, value, current)?;
                defaults.insert(s.name.to_owned(), normal.into());
                Ok(())
            }
            None if is_custom(name) => {
                let key = name.to_ascii_lowercase();
                let normal = value::normal_custom(&key, value)?;
                defaults.insert(key, normal.into());
                Ok(())
            }
            None => Err(unknown(name)),
        }
    }

    /// The decoded values.
    #[inline]
    pub fn effective(&self) -> &Arc<Effective> {
        &self.effective
    }

    /// `true` if the client, its role, its database or the server has given the setting a value.
    pub fn is_given(&self, name: &str) -> bool {
        self.lookup(name).is_some()
    }

    /// `true` if the setting's value ends with the transaction.
    pub(crate) fn is_local(&self, name: &str) -> bool {
        let name = table::find(name).map_or(name, |setting| setting.name);
        self.local.keys().any(|key| key.eq_ignore_ascii_case(name))
    }

    fn lookup(&self, name: &str) -> Option<&Arc<str>> {
        self.local.get(name).or_else(|| self.session.get(name)).or_else(|| self.defaults.get(name))
    }

    /// The value that `SHOW` prints, and the name in its canonical spelling.
    pub fn show(&self, name: &str) -> Result<(String, Arc<str>), SqlError> {
        if let Some(s) = self.find(name) {
            let value = self.lookup(s.name).cloned().unwrap_or_else(|| s.default.into());
            return Ok((s.name.to_owned(), value));
        }
        let lower = name.to_ascii_lowercase();
        match self.lookup(&lower) {
            Some(v) => Ok((lower, v.clone())),
            None => Err(unknown(name)),
        }
    }

    /// The setting of this name in the session's version.
    fn find(&self, name: &str) -> Option<&'static Setting> {
        table::find_in(name, version_in(&self.defaults))
    }

    /// The value of a setting of the table.
    fn value(&self, name: &'static str) -> Arc<str> {
        self.show(name).expect("a setting of the table").1
    }

    /// The value that fills in what `given` leaves out: the one in force, or the default if a date style names it.
    fn basis(&self, setting: &Setting, given: &str) -> Arc<str> {
        let is_default = |word: &str| word.trim().eq_ignore_ascii_case("default");
        if matches!(setting.kind, value::Kind::DateStyle) && given.split(',').any(is_default) {
            return self.defaults.get(setting.name).cloned().unwrap_or_else(|| setting.default.into());
        }
        self.value(setting.name)
    }

    /// `SET [LOCAL] name = value`; `None` is `TO DEFAULT`, which is RESET. A name that comes from a client passes
    /// [`Setter::check`] first.
    pub fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<(), SqlError> {
        self.check_reset(name, value)?;
        // A restricted role's code must not choose the settings of the session's later statements.
        let is_local = is_local || self.restricted_role().is_some();
        if !is_local {
            restricted::check_lasting(name, value)?;
        }
        let (key, normal) = match self.find(name) {
            Some(s) if !s.can_be_set() => return Err(refuse(s)),
            Some(s) => {
                let normal = match value {
                    Some(v) => Some(normalise(s, v, &self.basis(s, v))?),
                    None => None,
                };
                (s.name.to_owned(), normal)
            }
            None if is_custom(name) => {
                let key = name.to_ascii_lowercase();
                let normal = value.map(|given| value::normal_custom(&key, given)).transpose()?;
                // Once it was set, it is there, and empty where nothing else is left.
                if !self.defaults.contains_key(&key) {
                    Arc::make_mut(&mut self.defaults).insert(key.clone(), "".into());
                }
                (key, normal)
            }
            None if name.contains('.') && !is_reserved(name) => {
                let message = format!("invalid configuration parameter name \"{name}\"");
                return Err(SqlError::new(SqlState::INVALID_NAME, message).with_detail(
                    "A custom name consists of two or more simple identifiers with dots between them.",
                ));
            }
            None => return Err(unknown(name)),
        };
        if key == "session_authorization" {
            // Another user begins without a role. A reset goes back to the role that the login began with.
            self.set("role", value.and(Some("none")), is_local)?;
        }
        let (is_path, is_decoded) =
            (key == "search_path", table::find(&key).is_some() || key.starts_with("plpgsql."));
        let is_receipt = key == receipts::AFTER_RECEIPT;
        let default = || -> Arc<str> {
            let initial = table::find_in(&key, version_in(&self.defaults)).map_or("", |s| s.default);
            self.defaults.get(&key).cloned().unwrap_or_else(|| initial.into())
        };
        if is_local {
            let value = normal.map_or_else(default, Into::into);
            Arc::make_mut(&mut self.local).insert(key, value);
        } else {
            if self.local.contains_key(&key) {
                Arc::make_mut(&mut self.local).remove(&key);
            }
            match normal {
                Some(v) => Arc::make_mut(&mut self.session).insert(key, v.into()),
                None => Arc::make_mut(&mut self.session).remove(&key),
            };
        }
        if is_receipt && self.effective.receipts.may_wait {
            return Ok(());
        }
        if is_decoded && !is_path {
            self.recompute();
            return Ok(());
        }
        // Functions set these in each call, so the other settings are not decoded again.
        self.generation += 1;
        if is_path {
            let path = meridian_catalog::split_names(&self.value("search_path")).unwrap_or_default();
            let effective = Arc::make_mut(&mut self.effective);
            std::mem::take(&mut effective.is_outdated).store(true, Ordering::Release);
            Arc::make_mut(&mut effective.profile).search_path = path.into();
        }
        Ok(())
    }

    /// The owner whose code the session is running, or else the role of `restricted_role`.
    pub fn owner(&self) -> Option<Owner> {
        let restricted = || Some(Owner { role: self.restricted_role()?.clone(), is_restricted: true });
        self.owner.clone().or_else(restricted)
    }

    /// Begins or ends an owner's code. Returns the previous owner.
    pub fn set_owner(&mut self, owner: Option<Owner>) -> Option<Owner> {
        let before = std::mem::replace(&mut self.owner, owner);
        self.recompute();
        before
    }

    /// `RESET ALL`, which leaves the session who it is.
    pub fn reset_all(&mut self) {
        for layer in [&mut self.session, &mut self.local] {
            Arc::make_mut(layer).retain(|name, _| matches!(name.as_str(), "role" | "session_authorization"));
        }
        self.recompute();
    }

    /// `DISCARD ALL`
    pub fn discard_all(&mut self) {
        self.session = Arc::default();
        self.local = Arc::default();
        self.recompute();
    }

    /// Shows the locale of the session's database.
    pub fn note_locale(&mut self, collate: &str, ctype: &str) {
        if self.find("lc_collate").is_none() {
            return;
        }
        let both = [("lc_collate", collate), ("lc_ctype", ctype)];
        Arc::make_mut(&mut self.defaults).extend(both.map(|(name, value)| (name.to_owned(), value.into())));
    }

    /// Shows that the session's database has dense transaction ids.
    pub fn note_dense_ids(&mut self) {
        Arc::make_mut(&mut self.defaults)
            .insert(meridian_catalog::TRANSACTION_IDS.to_owned(), "dense".into());
    }

    /// Keeps `SYSTEM_USER`, which thus travels with sent statements.
    pub fn note_system_user(&mut self, proven: &str) {
        Arc::make_mut(&mut self.defaults)
            .insert(meridian_introspection::SYSTEM_USER.to_owned(), proven.into());
    }

    /// The value of `session_user` in SQL.
    pub(crate) fn shown_session_user(&self) -> &str {
        self.defaults.get(CLIENT_USER).unwrap_or(&self.effective.session_user)
    }

    /// The entries for a job's settings with which its statement sees this session's `session_user` and `SYSTEM_USER`.
    pub fn client_for_job(&self) -> impl Iterator<Item = (String, String)> {
        let user = Some(self.shown_session_user()).filter(|user| **user != *self.effective.role);
        let proven = self.defaults.get(meridian_introspection::SYSTEM_USER).map(|proven| &**proven);
        OF_CLIENT
            .into_iter()
            .zip([user, proven])
            .filter_map(|(name, value)| Some((name.into(), value?.into())))
    }

    /// Shows the limits of the session's role; `None` is the default.
    pub fn note_role_limits(&mut self, limits: &[(&'static str, Option<String>)]) {
        let defaults = Arc::make_mut(&mut self.defaults);
        for (name, value) in limits {
            let normal = |value: &String| normalise(table::find(name)?, value, "").ok();
            match value.as_ref().and_then(normal) {
                Some(value) => defaults.insert((*name).to_owned(), value.into()),
                None => defaults.remove(*name),
            };
        }
        self.recompute();
    }

    /// Where a transaction or savepoint begins.
    #[inline]
    pub fn mark(&self) -> SettingsMark {
        SettingsMark { session: self.session.clone(), local: self.local.clone() }
    }

    /// Goes back to a mark.
    pub fn restore(&mut self, mark: &SettingsMark) {
        if Arc::ptr_eq(&self.session, &mark.session) && Arc::ptr_eq(&self.local, &mark.local) {
            return;
        }
        self.session = mark.session.clone();
        self.local = mark.local.clone();
        self.recompute();
    }

    /// The present values, for [`Self::replaced_since`].
    pub(crate) fn moment(&self) -> Moment {
        Moment { mark: self.mark(), defaults: self.defaults.clone() }
    }

    /// The settings that have changed since a moment, by their names in lower case, with their values at that moment.
    pub(crate) fn replaced_since(&self, moment: &Moment) -> BTreeMap<String, Option<String>> {
        let now = [&self.local, &self.session, &self.defaults];
        let then = [&moment.mark.local, &moment.mark.session, &moment.defaults];
        let value = |layers: [&Arc<Layer>; 3], name: &str| {
            let set = layers.into_iter().find_map(|layer| layer.get(name)).map(|value| &**value);
            set.or_else(|| Some(self.find(name)?.default)).map(str::to_owned)
        };
        let changed = now.into_iter().zip(then).filter(|(now, then)| !Arc::ptr_eq(now, then));
        let names = changed.flat_map(|(now, then)| now.keys().chain(then.keys()));
        let replaced = names.filter(|name| value(now, name) != value(then, name));
        replaced.map(|name| (name.to_ascii_lowercase(), value(then, name))).collect()
    }

    /// A transaction ends: `SET LOCAL` is forgotten.
    #[inline]
    pub fn end_transaction(&mut self) {
        if self.local.is_empty() {
            return;
        }
        if std::mem::take(&mut self.local).keys().any(|name| name != receipts::AFTER_RECEIPT) {
            self.recompute();
        }
    }

    /// The reported settings, for start-up.
    pub fn reported(&self) -> Vec<(&'static str, Arc<str>)> {
        table::reported_in(version_in(&self.defaults)).iter().map(|s| (s.name, self.value(s.name))).collect()
    }

    /// Reported settings that changed since this was last called.
    #[inline]
    pub fn changed_reports(&mut self) -> Vec<(&'static str, Arc<str>)> {
        if self.told_generation == self.generation {
            return Vec::new();
        }
        self.told_generation = self.generation;
        let mut changed = self.reported();
        changed.retain(|(name, value)| self.told.get(name) != Some(value));
        for (name, value) in &changed {
            self.told.insert(name, value.clone());
        }
        changed
    }

    fn recompute(&mut self) {
        self.generation += 1;
        let timeout = |name| {
            let millis = value::parse_int(&self.value(name), Unit::Milliseconds).unwrap_or(0).max(0) as u64;
            (millis > 0).then(|| std::time::Duration::from_millis(millis))
        };
        let mut staleness = staleness::parse(&self.value("read_staleness")).unwrap_or_default();
        if staleness == Staleness::Strong {
            staleness =
                staleness::parse_spanner(&self.value("spanner.read_only_staleness")).unwrap_or_default();
        }
        let bytes = |name| {
            let kilobytes = value::parse_int(&self.value(name), Unit::Kilobytes).unwrap_or(0);
            usize::try_from(kilobytes).unwrap_or(0).saturating_mul(1024)
        };
        let level = self.value("client_min_messages");
        let lock_timeout = self.effective.lock_timeout;
        self.effective.is_outdated.store(true, Ordering::Release);
        self.effective = Arc::new(Effective {
            is_outdated: Arc::default(),
            profile: Arc::new(self.profile()),
            is_replica: &*self.value("session_replication_role") == "replica",
            fires_event_triggers: &*self.value("event_triggers") == "on",
            transaction_timeout: timeout("transaction_timeout"),
            statement_timeout: timeout("statement_timeout"),
            sender_timeout: timeout("wal_sender_timeout"),
            lock_timeout: timeout("lock_timeout"),
            slow_after: value::parse_int(&self.value("log_min_duration_statement"), Unit::Milliseconds)
                .and_then(|ms| u64::try_from(ms).ok())
                .map(std::time::Duration::from_millis),
            idle_in_transaction_timeout: timeout("idle_in_transaction_session_timeout"),
            idle_session_timeout: timeout("idle_session_timeout"),
            network: NetworkSettings::read(|name| self.value(name)),
            memory_limit: bytes("statement_memory_limit"),
            temp_file_limit: value::parse_int(&self.value("temp_file_limit"), Unit::Kilobytes)
                .and_then(|kilobytes| u64::try_from(kilobytes).ok())
                .map(|kilobytes| kilobytes * 1024),
            priority: meridian_types::Priority::named(&self.value("priority")).unwrap_or_default(),
            hedged_reads: &*self.value("hedged_reads") == "on",
            tied_reads: &*self.value("tied_reads") == "on",
            sends_statements: &*self.value("send_statements") == "on",
            result_cache: crate::results::Mode::named(&self.value("result_cache")),
            transparent_retries: &*self.value("transparent_retries") == "on",
            transparent_retry_limit: bytes("transparent_retry_limit"),
            copy_retry_limit: bytes("copy_retry_limit"),
            default_read_only: &*self.value("default_transaction_read_only") == "on",
            forbids_writes: &*self.value(table::SPANNER_READONLY) == "on",
            default_deferrable: &*self.value("default_transaction_deferrable") == "on",
            default_isolation: self.value("default_transaction_isolation"),
            staleness,
            receipts: self.receipts(),
            available: self.available(),
            shards_per_table: self.value("shards_per_table").parse().unwrap_or(0),
            defers_schema_changes: &*self.value("schema_change_mode") == "async",
            partitions_dml: ["autocommit_dml_mode", "spanner.autocommit_dml_mode"]
                .into_iter()
                .any(|name| &*self.value(name) == "partitioned_non_atomic"),
            refuses_locking: &*self.value("schema_change_locking") == "refuse",
            enforces_home_region: &*self.value("enforce_home_region") == "on",
            plan_choice: crate::settings::profile::Choice::named(&self.value("plan_cache_mode")),
            sends_notices: !matches!(&*level, "warning" | "error" | "fatal" | "panic"),
            sends_warnings: !matches!(&*level, "error" | "fatal" | "panic"),
            sends_logs: &*level == "log" || level.starts_with("debug"),
            sends_debugging: level.starts_with("debug"),
        });
        self.derive_superuser();
        if self.effective.lock_timeout != lock_timeout {
            self.pass_on_lock_timeout();
        }
    }
}

impl std::ops::Deref for Effective {
    type Target = RunProfile;

    fn deref(&self) -> &RunProfile {
        &self.profile
    }
}

impl Effective {
    fn initial() -> Self {
        Effective {
            is_outdated: Arc::default(),
            profile: Arc::default(),
            is_replica: false,
            fires_event_triggers: true,
            transaction_timeout: None,
            statement_timeout: None,
            sender_timeout: None,
            lock_timeout: None,
            slow_after: None,
            idle_in_transaction_timeout: None,
            idle_session_timeout: None,
            network: NetworkSettings::default(),
            memory_limit: 0,
            temp_file_limit: None,
            priority: Default::default(),
            hedged_reads: true,
            tied_reads: false,
            sends_statements: true,
            result_cache: crate::results::Mode::Auto,
            transparent_retries: true,
            transparent_retry_limit: 0,
            copy_retry_limit: 0,
            default_read_only: false,
            forbids_writes: false,
            default_deferrable: false,
            default_isolation: "serializable".into(),
            staleness: Staleness::Strong,
            receipts: Default::default(),
            available: Default::default(),
            shards_per_table: 0,
            defers_schema_changes: false,
            partitions_dml: false,
            refuses_locking: false,
            enforces_home_region: false,
            plan_choice: crate::settings::profile::Choice::Auto,
            sends_notices: true,
            sends_warnings: true,
            sends_logs: false,
            sends_debugging: false,
        }
    }
}

#[cfg(test)]
mod tests;
