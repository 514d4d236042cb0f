//! Merging a backup's roles into roles that exist already.

use std::collections::BTreeSet;

use crate::role::{RoleDesc, RoleId, Roles};

/// The present form of a role of this cluster's past, under whatever name.
pub(super) fn successor<'a>(then: &RoleDesc, now: &'a Roles) -> Option<&'a RoleDesc> {
    let has_first_name = |role: &RoleDesc| role.id == RoleId::of_name(&role.name);
    // An id follows from the first name. So a new role may have that of one which was renamed and then dropped.
    now.get(then.id).map(|role| &**role).filter(|role| has_first_name(then) || !has_first_name(role))
}

/// What a role of the backup adds to the one of its name here, if anything.
///
/// Every cluster has the built-in roles, so that a restored one (`is_cluster`) can only get them by adding to its own. All other
/// roles are somebody's here, and get nothing but their settings in the `databases` that are restored.
pub(super) fn addition(role: &RoleDesc, databases: &BTreeSet<u32>, is_cluster: bool) -> Option<RoleDesc> {
    let own = Roles::default().get(role.id).cloned().filter(|_| is_cluster);
    if let Some(own) = own {
        return (*own != *role).then(|| role.clone());
    }
    let mut settings = role.settings.clone();
    settings.retain(|setting| setting.database.is_some_and(|id| databases.contains(&id.0)));
    (!settings.is_empty())
        .then(|| RoleDesc { settings, ..RoleDesc::new(role.id, &role.name, role.attributes) })
}

/// A role with an [`addition`], which has this cluster's numbers. Nothing is taken from it. `None` where it was dropped.
pub(super) fn with_addition(roles: &Roles, addition: &RoleDesc) -> Option<RoleDesc> {
    let RoleDesc {
        id,
        created: _,
        name: _,
        attributes: _,
        connection_limit,
        valid_until,
        verifier,
        memberships,
        settings,
        comment,
    } = addition.clone();
    let mut role = RoleDesc::clone(roles.get(id)?);
    if verifier.is_some() {
        (role.verifier, role.valid_until) = (verifier, valid_until);
    }
    if connection_limit >= 0 {
        role.connection_limit = connection_limit;
    }
    role.comment = comment.or(role.comment);
    for membership in memberships {
        let is_circle = roles.closure(membership.of, false).contains(&id);
        if !is_circle && role.memberships.iter().all(|own| (own.of, own.by) != (membership.of, membership.by))
        {
            role.memberships.push(membership);
        }
    }
    for setting in settings {
        role.settings.retain(|own| (own.database, &own.name) != (setting.database, &setting.name));
        role.settings.push(setting);
    }
    Some(role)
}
