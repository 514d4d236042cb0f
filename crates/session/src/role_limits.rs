//! The priority and the limits of roles: settings that only `ALTER ROLE ... SET` by a superuser changes.
//!
//! They are read from the catalog, for the role that has logged in. A session's own settings only show them. So nothing
//! that a session can set raises them, and a change reaches open sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::{CatalogSnapshot, ObjectId, RoleDesc, RoleId, Roles, settings_in};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::admission::{RoleAccount, RoleLimits, SessionAccount};
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_types::{Gate, Priority};
use parking_lot::Mutex;

use crate::factory::Shared;
use crate::held::SessionMemory;
use crate::session::Session;
use crate::settings::table::{self, Access};
use crate::settings::value::{Unit, parse_int};

const PRIORITY: &str = "priority";
const MEMORY: &str = "role_memory_limit";
const TEMP_FILES: &str = "role_temp_file_limit";
const STATEMENTS: &str = "role_statement_limit";

fn limits_of(role: &RoleDesc) -> RoleLimits {
    let value = |name: &str| {
        let mut own = role.settings.iter().filter(|setting| setting.database.is_none());
        own.rfind(|setting| setting.name.eq_ignore_ascii_case(name)).map(|setting| setting.value.trim())
    };
    // -1 is no limit.
    let number = |name: &str, unit: Unit| u64::try_from(parse_int(value(name)?, unit)?).ok();
    RoleLimits {
        priority: value(PRIORITY).and_then(Priority::named).unwrap_or_default(),
        memory: number(MEMORY, Unit::Kilobytes).map(|kilobytes| kilobytes << 10),
        temp_files: number(TEMP_FILES, Unit::Kilobytes).map(|kilobytes| kilobytes << 10),
        statements: number(STATEMENTS, Unit::None),
    }
}

/// The roles whose limits the node's accounts have.
#[derive(Default)]
pub(crate) struct KnownLimits {
    /// The version of their catalog.
    version: AtomicU64,
    roles: Mutex<Option<Arc<Roles>>>,
}

impl Shared {
    /// Gives the node's accounts the limits of its present catalog, which is returned.
    pub(crate) fn read_limits(&self) -> Arc<CatalogSnapshot> {
        // The catalog is taken under the lock, so that an older one never replaces a newer one.
        let mut known = self.limits.roles.lock();
        let (version, catalog) = (self.catalog.version(), self.known_catalog());
        let roles = catalog.shared_roles();
        if !known.as_ref().is_some_and(|known| Arc::ptr_eq(known, roles)) {
            self.admission.set_limits(&roles.iter().map(|role| (role.id.0, limits_of(role))).collect());
            *known = Some(roles.clone());
        }
        self.limits.version.store(version, Ordering::Release);
        catalog
    }

    /// The same, only if the catalog has changed.
    pub(crate) fn follow_limits(&self) {
        if self.limits.version.load(Ordering::Acquire) != self.catalog.version() {
            self.read_limits();
        }
    }

    /// The account of a role that logs in. Names without a role share one.
    pub(crate) fn role_account(&self, user: &str) -> Arc<RoleAccount> {
        self.admission.role(self.read_limits().roles().named(user).map_or(0, |role| role.id.0))
    }

    /// The account for a role's jobs and schedules. A limited member could have made them after SET ROLE, so a role
    /// without limits of its own takes those of such a member.
    pub(crate) fn job_account(&self, user: &str) -> Arc<SessionAccount> {
        let (own, catalog) = (self.role_account(user), self.known_catalog());
        let is_limited_member = |member: &Arc<RoleAccount>| {
            member.limits().restrict() && catalog.roles().may_become(RoleId(member.id()), RoleId(own.id()))
        };
        let is_free = !own.limits().restrict();
        let member = self.admission.roles().into_iter().find(is_limited_member).filter(|_| is_free);
        SessionAccount::new(self.admission.clone(), member.unwrap_or(own))
    }
}

/// Puts a new session under the limits of its role's jobs.
pub(crate) fn of_job(mut session: Session) -> Session {
    let account = session.shared.job_account(&session.identity.user);
    session.info.lock().account = account.clone();
    session.memory = SessionMemory::new(&session.shared, session.cancel.clone(), account);
    follow(&mut session);
    session
}

/// Precedes a statement: takes changed limits, and shows them in the session's settings.
pub(crate) fn follow(session: &mut Session) {
    session.shared.follow_limits();
    let role = session.memory.supervisor.account().role();
    let generation = role.generation();
    if generation == session.memory.shown_limits {
        return;
    }
    let RoleLimits { priority, memory, temp_files, statements } = role.limits();
    let kilobytes = |bytes: Option<u64>| bytes.map(|bytes| (bytes >> 10).to_string());
    session.settings.lock().note_role_limits(&[
        (PRIORITY, (priority != Priority::Normal).then(|| priority.name().to_owned())),
        (MEMORY, kilobytes(memory)),
        (TEMP_FILES, kilobytes(temp_files)),
        (STATEMENTS, statements.map(|count| count.to_string())),
    ]);
    session.memory.shown_limits = generation;
}

/// Refuses a limit that is given by another route than `ALTER ROLE ... SET`.
pub(crate) fn refuse_elsewhere(name: &str) -> Result<(), SqlError> {
    let Some(setting) = table::find(name).filter(|setting| setting.access == Access::Role) else {
        return Ok(());
    };
    let message = format!("parameter \"{}\" can be set only for a role", setting.name);
    Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
        .with_hint(format!("Use ALTER ROLE name SET {} = value, without IN DATABASE.", setting.name)))
}

/// Refuses a schema change that puts a limit into the wrong place, or that gives a limited role another login.
pub(crate) fn check_change(session: &Session, ddl: &Ddl) -> Result<(), SqlError> {
    let catalog = session.snapshot();
    match ddl {
        Ddl::Hint { table: id, hints } if catalog.databases().any(|d| ObjectId::from(d.id) == *id) => {
            settings_in(hints).iter().try_for_each(|(name, _)| refuse_elsewhere(name))
        }
        Ddl::Roles(changes) => changes.iter().try_for_each(|change| {
            check_no_other_login(session, &catalog, change)?;
            let (RoleChange::Create { role, .. } | RoleChange::Replace { role, .. }) = change else {
                return Ok(());
            };
            role.settings.iter().try_for_each(|setting| match refuse_elsewhere(&setting.name) {
                Err(error) if setting.database.is_some() => Err(error),
                Err(_) if !catalog.has(Gate::Operations4) => {
                    Err(SqlError::unsupported(format!("{} below cluster version 4", setting.name))
                        .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 4."))
                }
                _ => Ok(()),
            })
        }),
        _ => Ok(()),
    }
}

/// With CREATEROLE, a limited role could otherwise log in as a role without limits.
fn check_no_other_login(
    session: &Session,
    catalog: &CatalogSnapshot,
    change: &RoleChange,
) -> Result<(), SqlError> {
    let own = session.memory.supervisor.account().role();
    let opens_login = match change {
        RoleChange::Create { .. } | RoleChange::Rename { .. } => true,
        RoleChange::Replace { role, password } => {
            let is_kept = catalog.roles().get(role.id).is_some_and(|before| {
                before.attributes.login == role.attributes.login && before.valid_until == role.valid_until
            });
            role.id.0 != own.id() && (password.is_some() || !is_kept)
        }
        RoleChange::Drop { .. } => false,
    };
    if !opens_login || !own.limits().restrict() || session.is_superuser() {
        return Ok(());
    }
    let message = "permission denied to create a role or to change its login";
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        .with_detail("The session's role has low priority or limits, which the other role would not have."))
}
