//! The priority and the limits of roles: settings that only `ALTER ROLE ... SET` by a superuser changes.
//!
//! They are read from the catalog, for the role that has logged in. A session's own settings only show them. So nothing
//! that a session can set raises them, and a change reaches open sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::{CatalogSnapshot, RoleDesc, RoleId, Roles};
use meridian_datum::{Datum, SqlError, SqlState};
use meridian_exec::Rows;
use meridian_exec::admission::{Admission, RoleAccount, RoleLimits, SessionAccount};
use meridian_kv_api::Awaited;
use meridian_types::Priority;
use parking_lot::Mutex;

use crate::node::Services;
use crate::settings::table;
use crate::settings::table::Access;
use crate::settings::value::{Unit, parse_int};

pub const PRIORITY: &str = "priority";
pub const MEMORY: &str = "role_memory_limit";
pub const TEMP_FILES: &str = "role_temp_file_limit";
pub const STATEMENTS: &str = "role_statement_limit";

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

impl Services {
    /// Gives the node's accounts the limits of its present catalog, which is returned.
    pub(crate) fn read_limits(&self) -> Arc<CatalogSnapshot> {
        // The catalog is taken under the lock, so that an older one never replaces a newer one.
        let mut known = self.limits.roles.lock();
        let (version, catalog) = (self.catalog.version(), self.known_catalog());
        let roles = catalog.shared_roles();
        // A new role without limits needs no account before its first login.
        let concerns_accounts = |known: &Arc<Roles>| {
            known.differing(roles).any(|id| {
                roles.get(id).is_none_or(|role| {
                    limits_of(role) != known.get(id).map(|old| limits_of(old)).unwrap_or_default()
                })
            })
        };
        if known.as_ref().is_none_or(concerns_accounts) {
            self.admission.set_limits(&roles.iter().map(|role| (role.id.0, limits_of(role))).collect());
        }
        *known = Some(roles.clone());
        self.limits.version.store(version, Ordering::Release);
        catalog
    }

    /// The same, only if the catalog has changed.
    #[inline]
    pub fn follow_limits(&self) {
        if self.limits.version.load(Ordering::Acquire) != self.catalog.version() {
            self.read_limits();
        }
    }

    /// The account of a role that logs in. Names without a role share one.
    pub fn role_account(&self, user: &str) -> Arc<RoleAccount> {
        self.admission.role(self.read_limits().roles().named(user).map_or(0, |role| role.id.0))
    }

    /// The account for a role's jobs and schedules. A limited member could have made them after SET ROLE, so a role
    /// without limits of its own takes those of such a member.
    pub fn job_account(&self, user: &str) -> Arc<SessionAccount> {
        let (own, catalog) = (self.role_account(user), self.known_catalog());
        let is_limited_member = |member: &Arc<RoleAccount>| {
            member.limits().restrict() && catalog.roles().may_become(RoleId(member.id()), RoleId(own.id()))
        };
        let is_free = !own.limits().restrict();
        let member = self.admission.roles().into_iter().find(is_limited_member).filter(|_| is_free);
        SessionAccount::new(self.admission.clone(), member.unwrap_or(own))
    }
}

/// Refuses a limit that is given by another route than `ALTER ROLE ... SET`.
pub fn refuse_elsewhere(name: &str) -> Result<(), SqlError> {
    let Some(setting) = table::find(name).filter(|setting| setting.access == Access::Role) else {
        return Ok(());
    };
    let message = format!("parameter \"{}\" can be set only for a role", setting.name);
    Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
        .with_hint(format!("Use ALTER ROLE name SET {} = value, without IN DATABASE.", setting.name)))
}

/// The rows of `meridian.role_usage`.
pub(crate) fn usage_rows(shared: &Services) -> Rows {
    let catalog = shared.read_limits();
    let sessions: Vec<_> = shared
        .sessions
        .lock()
        .values()
        .map(|session| {
            let session = session.lock();
            (session.account.clone(), session.state == "active")
        })
        .collect();
    let row = |role: Arc<RoleAccount>| {
        let (mut tally, mut open, mut running, mut waiting) = (role.ended(), 0_u64, 0_u64, 0_u64);
        for (account, is_active) in sessions.iter().filter(|(account, _)| Arc::ptr_eq(account.role(), &role))
        {
            let waits = account.awaits() != Awaited::Nothing;
            tally += account.tally();
            open += 1;
            running += u64::from(*is_active && !waits);
            waiting += u64::from(waits);
        }
        let name = match catalog.roles().get(RoleId(role.id())) {
            Some(desc) => Datum::from(desc.name.as_str()),
            None if open > 0 => Datum::Null,
            None => return None,
        };
        let int = |count: u64| Datum::Int(count as i64);
        let (memory, temp_files) = role.bytes();
        let mut row = vec![name, Datum::from(role.priority().name())];
        row.extend([open, running, waiting, tally.statements, tally.refused].map(int));
        row.extend([tally.run_nanos, tally.wait_nanos].map(|nanos| Datum::Float8(nanos as f64 / 1e9)));
        row.extend([memory, temp_files].map(int));
        Some(row)
    };
    shared.admission.roles().into_iter().filter_map(row).collect()
}

impl Services {
    /// The admission of this node's statements.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }
}
