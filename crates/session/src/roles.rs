//! Login, SET ROLE and the privileges of the current role.
//!
//! Roles are part of the catalog. A login also reads the role's row from the store, so a new password applies at once
//! on every node. Where databases have regions, that would be a trip: the leased catalog answers, and a new password is
//! a fenced change. Without authentication a client may use any name, and a name without a role is a superuser.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use meridian_catalog::{
    Authority, CatalogSnapshot, DatabaseDesc, Object, ObjectId, Part, Privileges, ROOT, RoleDesc, Roles,
    permission_denied, settings_in,
};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, Locking, ReadBound, ReadOnlyOptions};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_services::Services;
use meridian_services::settings::{Setter, SettingsHandle};

use crate::api::SessionParams;
use crate::client::Client;
use crate::factory::SessionFactory;
use crate::txn::Txn;

/// Reads the newest version of a role; `None` if it does not exist.
///
/// # Errors
/// The row is unavailable or corrupt.
pub(crate) async fn role(kv: &dyn Kv, name: &str) -> Result<Option<RoleDesc>, SqlError> {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
    let key = SystemKey::Role(name.to_owned()).encode();
    let row = kv.begin_read_only(options).get(key, Locking::SHARED).await.map_err(sql_error)?;
    match row {
        Some(row) => RoleDesc::decode(name, &row).map(Some).map_err(|problem| {
            let message = format!("the row of role \"{name}\" can't be read");
            SqlError::new(SqlState::DATA_CORRUPTED, message).with_detail(problem)
        }),
        None if name == ROOT => Ok(Some(RoleDesc::root())),
        None => Ok(None),
    }
}

/// A role's privileges, cached for one catalog.
pub(crate) struct CachedAuthority {
    catalog: Weak<CatalogSnapshot>,
    role: Arc<str>,
    /// Unique on the node, so a plan can remember that it has passed the check.
    number: u64,
    pub(crate) authority: Authority,
}

static NUMBERS: AtomicU64 = AtomicU64::new(1);

/// The role that has logged in, and the cached privileges of the current role.
pub(crate) struct Identity {
    pub(crate) user: Arc<str>,
    /// No role of that name existed at login.
    pub(crate) is_unlisted: bool,
    /// The catalog's roles at the last statement.
    roles: Arc<Roles>,
    /// How often they have changed since the login.
    pub(crate) role_changes: u64,
    /// Role names that the session uses, and that have been dropped or renamed since.
    lost_roles: Vec<Arc<str>>,
    /// The roles that the session has made since `roles` last changed.
    made_roles: Vec<String>,
    authority: Option<CachedAuthority>,
}

impl Identity {
    pub(crate) fn new(user: Arc<str>, is_unlisted: bool, roles: Arc<Roles>) -> Self {
        Identity {
            user,
            is_unlisted,
            roles,
            role_changes: 0,
            lost_roles: Vec::new(),
            made_roles: Vec::new(),
            authority: None,
        }
    }

    /// The privileges of `role`, computed again if the role or the catalog has changed.
    pub(crate) fn authority(
        &mut self,
        role: &Arc<str>,
        catalog: &Arc<CatalogSnapshot>,
        database: &str,
    ) -> &CachedAuthority {
        let is_known = |known: &CachedAuthority| {
            std::ptr::eq(known.catalog.as_ptr(), Arc::as_ptr(catalog)) && known.role == *role
        };
        if !self.authority.as_ref().is_some_and(is_known) {
            let is_unlisted = self.is_unlisted && *role == self.user;
            self.authority = Some(CachedAuthority {
                catalog: Arc::downgrade(catalog),
                role: role.clone(),
                number: NUMBERS.fetch_add(1, Ordering::Relaxed),
                authority: Authority::of(catalog, role, database, is_unlisted),
            });
        }
        self.authority.as_ref().expect("it is known by now")
    }

    /// Records which of the session's roles were dropped or renamed since its last statement. Sessions know roles by
    /// name, and must not gain the privileges of a new role with an old name.
    #[inline]
    pub(crate) fn follow_roles(&mut self, now: &Arc<Roles>, settings: &SettingsHandle) {
        if Arc::ptr_eq(&self.roles, now) {
            return;
        }
        let effective = settings.effective().into_owned();
        for name in [&self.user, &effective.session_user, &effective.role] {
            // A block may replace a role, and then become the new one.
            let is_own = self.made_roles.iter().any(|made| made.as_str() == &**name);
            let id = |roles: &Roles| {
                roles.named(name).map(|role| (role.id, if is_own { 0 } else { role.created }))
            };
            if id(&self.roles).is_some_and(|before| id(now) != Some(before))
                && !self.lost_roles.contains(name)
            {
                self.lost_roles.push(name.clone());
            }
        }
        self.roles = now.clone();
        self.role_changes += 1;
        self.made_roles.clear();
    }

    /// Notes the role that a statement of this session has made.
    pub(crate) fn note_made(&mut self, ddl: &Ddl) {
        if let Ddl::Roles(changes) = ddl {
            self.made_roles.extend(changes.iter().filter_map(|change| match change {
                RoleChange::Create { role, .. } => Some(role.name.clone()),
                _ => None,
            }));
        }
    }

    /// True if none of the session's roles was dropped or renamed, so that their names identify them in `now`.
    pub(crate) fn has_its_roles(&mut self, now: &Arc<Roles>, settings: &SettingsHandle) -> bool {
        self.follow_roles(now, settings);
        self.lost_roles.is_empty()
    }

    /// Refuses a session whose user or role was dropped or renamed.
    fn check_not_dropped(&mut self, settings: &SettingsHandle) -> Result<(), SqlError> {
        if self.lost_roles.is_empty() {
            return Ok(());
        }
        let effective = settings.effective().into_owned();
        self.lost_roles.retain(|name| [&self.user, &effective.session_user, &effective.role].contains(&name));
        let Some(name) = self.lost_roles.first() else { return Ok(()) };
        let message = format!("permission denied: role \"{name}\" was dropped or renamed");
        Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Connect again."))
    }
}

impl Client {
    /// The role whose privileges count.
    pub(crate) fn role(&self) -> Arc<str> {
        self.settings.effective().role.clone()
    }

    /// Calls `check` with the session's current right to change settings.
    pub(crate) fn as_setter(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        check: impl FnOnce(Setter<'_>) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let effective = self.settings.effective().into_owned();
        let at_login = Setter::at_login(catalog, &self.identity.user, self.identity.is_unlisted);
        let owner = self.settings.lock().owner();
        check(Setter {
            session_user: &effective.session_user,
            role: &effective.role,
            owner: owner.as_ref(),
            geography: Some(self.shared.kv.geography()),
            ..at_login
        })
    }

    /// Refuses a statement that the current role may not run. An older catalog has the privileges of the present.
    pub(crate) fn authorize(
        &mut self,
        txn: &mut Txn,
        planned: &PlannedStatement,
        role: &Arc<str>,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<(), SqlError> {
        // Catalogs and functions look up the session's role by its name, even if the plan needs no privilege.
        let has_namesake = |name: &Arc<str>| catalog.roles().named(name).is_some();
        if planned.needs.is_empty() && !self.identity.lost_roles.iter().any(has_namesake) {
            return Ok(());
        }
        self.identity.check_not_dropped(&self.settings)?;
        let known = self.identity.authority(role, catalog, &self.database);
        planned.needs.check(&known.authority, known.number, catalog, &self.database)?;
        // A transaction must not outlive the rights that it relies on.
        if !known.authority.is_superuser() {
            let role = ObjectId(known.authority.role.0);
            let lease = txn.open_mut().and_then(|t| t.attempt.lease.as_mut());
            lease.into_iter().for_each(|lease| lease.note_used(&[role]));
        }
        Ok(())
    }

    pub(crate) fn is_superuser(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        let role = self.role();
        Authority::of(catalog, &role, &self.database, self.identity.is_unlisted && role == self.identity.user)
            .is_superuser()
    }

    /// Refuses schema changes by a dropped role. As an owner, its name would count as an unlisted user's.
    pub(crate) fn check_role_exists(&mut self, catalog: &Arc<CatalogSnapshot>) -> Result<(), SqlError> {
        let role = self.role();
        let is_let_in = self.identity.is_unlisted && role == self.identity.user;
        if is_let_in || catalog.roles().named(&role).is_some() {
            return self.identity.check_not_dropped(&self.settings);
        }
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{role}\" does not exist")))
    }

    /// Refuses settings of a role or a database that are unknown, invalid, or for superusers to change. A stored `role`
    /// is checked at each login instead. The SET clauses of a routine are checked here and at each call.
    pub(crate) fn check_settings_of_roles(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        ddl: &Ddl,
    ) -> Result<(), SqlError> {
        match ddl {
            Ddl::Hint { table: id, hints } => {
                let database = catalog.databases().find(|database| ObjectId::from(database.id) == *id);
                let before = database.map(|database| settings_in(&database.notes.hints)).unwrap_or_default();
                self.check_stored_settings(catalog, &before, &settings_in(hints), |(name, value)| {
                    (name, value)
                })
            }
            Ddl::CreateObject(Object::Routine(new)) | Ddl::ReplaceObject(Object::Routine(new)) => {
                let is_kept = |setting| matches!(catalog.object(new.head.id), Some(Object::Routine(old)) if old.settings.contains(setting));
                // A dump creates functions before text search configurations.
                let is_later = |name: &str| name == meridian_datum::plain::text_search::DEFAULT_CONFIG;
                let mut added = new.settings.iter().filter(|s| !is_kept(*s) && !is_later(&s.0));
                self.as_setter(catalog, |setter| {
                    added.try_for_each(|(name, value)| setter.check(name, Some(value)))
                })
            }
            Ddl::Roles(changes) => changes.iter().try_for_each(|change| {
                let (RoleChange::Create { role, .. } | RoleChange::Replace { role, .. }) = change else {
                    return Ok(());
                };
                let before = catalog.roles().get(role.id).map_or(&[][..], |before| &before.settings);
                self.check_stored_settings(catalog, before, &role.settings, |s| (&s.name, &s.value))
            }),
            _ => Ok(()),
        }?;
        crate::role_limits::check_change(self, catalog, ddl)
    }

    fn check_stored_settings<S: PartialEq>(
        &self,
        catalog: &Arc<CatalogSnapshot>,
        before: &[S],
        after: &[S],
        name_and_value: fn(&S) -> (&str, &str),
    ) -> Result<(), SqlError> {
        let is_open = catalog.has(meridian_types::Gate::Sql4);
        // A setting that an earlier release has stored may be invalid now, and must not prevent other changes.
        for (name, value) in after.iter().filter(|s| !before.contains(s)).map(name_and_value) {
            self.settings.lock().check_stored(name, value, is_open)?;
        }
        let mut changed = before.iter().chain(after).filter(|s| !(before.contains(s) && after.contains(s)));
        self.as_setter(catalog, |setter| {
            changed.try_for_each(|s| setter.check_superuser_setting(name_and_value(s).0))
        })
    }
}

/// The result of a successful login.
pub(crate) struct Login {
    /// The client was admitted under a name without a role.
    pub(crate) is_unlisted: bool,
    /// The role's stored settings.
    pub(crate) settings: Vec<(String, String)>,
}

impl SessionFactory {
    /// Checks that a role may open a session on a database.
    ///
    /// # Errors
    /// The role may not log in, has too many sessions on this node, or may not connect to the database.
    pub(crate) async fn admit(
        &self,
        params: &SessionParams,
        mut catalog: Arc<CatalogSnapshot>,
    ) -> Result<Login, SqlError> {
        let shared = &self.shared;
        if catalog.roles().named(&params.user).is_none() {
            // This node's catalog may not have the role yet.
            let stored = async { Ok(role(&*shared.kv, &params.user).await?.is_some()) };
            if catalog.serves_logins()
                || !shared.for_login(stored, |known| known.roles().named(&params.user).is_some()).await?
            {
                // A role that was dropped during its authentication must not become a name with all privileges.
                if params.system_user.is_some() {
                    return Err(unknown(&params.user));
                }
                return Ok(Login { is_unlisted: true, settings: Vec::new() });
            }
            shared.catalog.refresh().await.map_err(|e| e.into_sql(sql_error))?;
            catalog = shared.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        }
        let Some(role) = catalog.roles().named(&params.user) else { return Err(unknown(&params.user)) };
        if !role.attributes.login {
            let message = format!("role \"{}\" is not permitted to log in", role.name);
            return Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message));
        }
        let database = catalog.database(&params.database);
        if !role.attributes.superuser {
            check_role_limit(shared, role)?;
            database.map_or(Ok(()), |database| check_database_limit(shared, database))?;
            let who = Authority::of(&catalog, &role.name, &params.database, false);
            let may = database.map(|d| who.may(&catalog, d.id.into(), Part::Whole));
            if may.is_some_and(|may| !may.has(Privileges::CONNECT)) {
                return Err(permission_denied("database", &format!("\"{}\"", params.database))
                    .with_detail("User does not have CONNECT privilege."));
            }
        }
        let database = database.map(|d| d.id);
        let of = |wanted| role.settings.iter().filter(move |s| s.database == wanted);
        let all = of(None).chain(of(database).filter(|_| database.is_some()));
        let settings = all.map(|s| (s.name.clone(), s.value.clone())).collect();
        Ok(Login { is_unlisted: false, settings })
    }
}

fn unknown(name: &str) -> SqlError {
    let message = format!("role \"{name}\" does not exist");
    SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
}

/// Counts sessions of this node's own clients.
fn connections(shared: &Services, counts: impl Fn(&crate::SessionInfo) -> bool) -> usize {
    let sessions = shared.sessions.lock();
    sessions
        .iter()
        .filter(|(id, session)| !meridian_services::activity::is_visitor(**id) && counts(&session.lock()))
        .count()
}

/// Enforces a database's connection limit, per node.
fn check_database_limit(shared: &Services, database: &DatabaseDesc) -> Result<(), SqlError> {
    let Some(limit) = database.connection_limit() else { return Ok(()) };
    if connections(shared, |session| session.database == database.name) < limit {
        return Ok(());
    }
    let message = format!("too many connections for database \"{}\"", database.name);
    Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message))
}

/// Enforces a role's connection limit, per node.
fn check_role_limit(shared: &Services, role: &RoleDesc) -> Result<(), SqlError> {
    let Ok(limit) = usize::try_from(role.connection_limit) else { return Ok(()) };
    let sessions = connections(shared, |session| session.user == role.name);
    if sessions < limit {
        return Ok(());
    }
    let message = format!("too many connections for role \"{}\"", role.name);
    Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message))
}
