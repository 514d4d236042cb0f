//! Applies the [limits of a role](meridian_services::role_limits) to its sessions, and checks changes of them.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ObjectId, settings_in};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::admission::RoleLimits;
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_services::role_limits::{MEMORY, PRIORITY, STATEMENTS, TEMP_FILES, refuse_elsewhere};
use meridian_types::{Gate, Priority};

use crate::client::Client;
use crate::held::SessionMemory;

/// Puts a new session under the limits of its role's jobs.
pub(crate) fn of_job(client: &mut Client) {
    let account = client.shared.job_account(&client.identity.user);
    client.info.lock().account = account.clone();
    client.memory = SessionMemory::new(&client.shared, client.cancel.clone(), account);
    follow(client);
}

/// Precedes a statement: takes changed limits, and shows them in the session's settings.
pub(crate) fn follow(client: &mut Client) {
    client.shared.follow_limits();
    let role = client.memory.supervisor.account().role();
    let generation = role.generation();
    if generation == client.memory.shown_limits {
        return;
    }
    let RoleLimits { priority, memory, temp_files, statements } = role.limits();
    let kilobytes = |bytes: Option<u64>| bytes.map(|bytes| (bytes >> 10).to_string());
    client.settings.lock().note_role_limits(&[
        (PRIORITY, (priority != Priority::Normal).then(|| priority.name().to_owned())),
        (MEMORY, kilobytes(memory)),
        (TEMP_FILES, kilobytes(temp_files)),
        (STATEMENTS, statements.map(|count| count.to_string())),
    ]);
    client.memory.shown_limits = generation;
}

/// Refuses a schema change that puts a limit into the wrong place, or that gives a limited role another login.
pub(crate) fn check_change(
    client: &Client,
    catalog: &Arc<CatalogSnapshot>,
    ddl: &Ddl,
) -> Result<(), SqlError> {
    match ddl {
        Ddl::Hint { table: id, hints } if catalog.databases().any(|d| ObjectId::from(d.id) == *id) => {
            settings_in(hints).iter().try_for_each(|(name, _)| refuse_elsewhere(name))
        }
        Ddl::Roles(changes) => changes.iter().try_for_each(|change| {
            check_no_other_login(client, catalog, change)?;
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
    client: &Client,
    catalog: &Arc<CatalogSnapshot>,
    change: &RoleChange,
) -> Result<(), SqlError> {
    let own = client.memory.supervisor.account().role();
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
    if !opens_login || !own.limits().restrict() || client.is_superuser(catalog) {
        return Ok(());
    }
    let message = "permission denied to create a role or to change its login";
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        .with_detail("The session's role has low priority or limits, which the other role would not have."))
}
