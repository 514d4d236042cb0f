//! Changes of roles, and of what names them: owners and access lists.

use std::sync::Arc;

use meridian_catalog::{
    AccessList, CatalogChange, CatalogSnapshot, DatabaseDesc, HasDependents, Notes, ObjectId, Part,
    Privileges, RoleDesc, RoleId, Securable,
};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};
use meridian_exec::{Subscriptions, outdated_plan};
use meridian_plan::ddl::{GrantList, Granted};
use meridian_plan::role::RoleChange;
use meridian_plan::session::Password;
use meridian_types::Gate;

use crate::DdlServices;

/// What is kept of a password. Clients such as psql's `\password` send the verifier itself. An empty password is none.
fn verifier_of(password: &Password) -> Option<String> {
    let text = password.0.as_str();
    if text.is_empty() {
        return None;
    }
    if is_verifier(text) {
        return Some(text.to_owned());
    }
    Some(postgres_protocol::password::scram_sha_256(text.as_bytes()))
}

/// `true` for `SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey`, whose keys are 32 bytes in base 64.
fn is_verifier(text: &str) -> bool {
    let is_key = |key: &str| key.len() == 44 && key.ends_with('=') && !key.ends_with("==");
    let parts: Vec<&str> = text.split(['$', ':']).collect();
    matches!(parts[..], ["SCRAM-SHA-256", iterations, _, stored, server]
        if iterations.parse::<u32>().is_ok() && is_key(stored) && is_key(server))
}

impl DdlServices {
    /// The changes of the catalog that a statement about roles amounts to.
    pub(crate) async fn role_changes(
        &self,
        changes: &[RoleChange],
        catalog: &CatalogSnapshot,
    ) -> Result<Vec<CatalogChange>> {
        let mut made = RoleId(0);
        let mut out = Vec::with_capacity(changes.len());
        for change in changes {
            match change {
                RoleChange::Create { role, password } => {
                    made = self.new_role_id(&role.name, catalog).await?;
                    let verifier = password.as_ref().and_then(verifier_of);
                    // A node of an earlier release would drop it, and so end the role's sessions.
                    let created = if catalog.has(Gate::Sql6) { self.timestamp()?.as_nanos() } else { 0 };
                    let role = RoleDesc { id: made, created, verifier, ..RoleDesc::clone(role) };
                    out.push(CatalogChange::CreateRole(Box::new(role)));
                }
                RoleChange::Replace { role, password } => {
                    let mut role = RoleDesc::clone(role);
                    role.memberships.iter_mut().filter(|m| m.of == RoleId(0)).for_each(|m| m.of = made);
                    if let Some(password) = password {
                        role.verifier = password.as_ref().and_then(verifier_of);
                    }
                    out.push(CatalogChange::ReplaceRole(Box::new(role)));
                }
                RoleChange::Rename { role, name } => {
                    out.push(CatalogChange::DropRole(role.name.clone()));
                    let renamed = RoleDesc { name: name.clone(), ..RoleDesc::clone(role) };
                    out.push(CatalogChange::CreateRole(Box::new(renamed)));
                    // Objects know their owner by name.
                    for id in owned_by(catalog, &role.name) {
                        let notes = catalog.notes(id).cloned().unwrap_or_default();
                        out.extend(catalog.reowned(id, name.clone(), notes));
                    }
                }
                RoleChange::Drop { name } => out.push(CatalogChange::DropRole(name.clone())),
            }
        }
        Ok(out)
    }

    /// A role's oid follows from its name, as it did before roles had any of their own, unless another role has it. Nor may
    /// it get the id of a dropped role that has left a job or a subscription, which would go on with its privileges.
    async fn new_role_id(&self, name: &str, catalog: &CatalogSnapshot) -> Result<RoleId> {
        let id = RoleId::of_name(name);
        let store = Subscriptions::new(self.kv.clone());
        let (jobs, subscriptions) = futures::future::try_join(self.jobs(), store.list()).await?;
        let is_taken = catalog.roles().get(id).is_some()
            || jobs.iter().any(|job| !job.state.is_over() && job.session.role == Some(id))
            || subscriptions.iter().any(|subscription| subscription.role == Some(id));
        if is_taken { Ok(RoleId(self.allocate().await?)) } else { Ok(id) }
    }
}

/// Whatever a role owns, in all databases.
fn owned_by(catalog: &CatalogSnapshot, owner: &str) -> Vec<ObjectId> {
    let databases = catalog.databases().filter(|d| d.owner == owner).map(|d| d.id.into());
    let schemas = catalog.schemas().filter(|s| s.owner == owner).map(|s| s.id.into());
    let tables = catalog.tables().filter(|t| t.owner == owner).map(|t| t.id.into());
    let objects = catalog.objects().filter(|o| o.head().owner == owner).map(|o| o.id());
    databases.chain(schemas).chain(tables).chain(objects).collect()
}

/// Gives objects another owner, who takes the old one's place in their access lists.
pub(crate) fn change_owner(
    catalog: &CatalogSnapshot,
    objects: &[ObjectId],
    owner: &str,
) -> Result<Vec<CatalogChange>> {
    let roles = catalog.roles();
    let mut changes = Vec::with_capacity(objects.len());
    for &id in objects {
        let (.., old) = catalog.owned(id).ok_or_else(outdated_plan)?;
        if old == owner {
            continue;
        }
        let mut notes = catalog.notes(id).cloned().unwrap_or_default();
        let (from, to) = (roles.id_of(old), roles.id_of(owner));
        notes.grants.values_mut().for_each(|list| *list = list.of_new_owner(from, to));
        // What a superuser may do does not depend on what is theirs.
        if !roles.named(old).is_none_or(|role| role.attributes.superuser) {
            notes.revocations += 1;
        }
        changes.extend(catalog.reowned(id, owner.to_owned(), notes));
    }
    Ok(changes)
}

/// Adds to the changes of REASSIGN OWNED that the extensions of these roles in a database pass to `owner`.
pub(crate) fn reassign_extensions(
    catalog: &CatalogSnapshot,
    database: &str,
    (from, owner): (&[RoleId], &str),
    changes: &mut Vec<CatalogChange>,
) {
    let is_concerned =
        |d: &&Arc<DatabaseDesc>| d.notes.extension_owners.values().any(|role| from.contains(role));
    let Some(database) = catalog.database(database).filter(is_concerned) else { return };
    // The database itself may be among the reassigned objects.
    let mut next = DatabaseDesc::clone(database);
    changes.retain(|change| match change {
        CatalogChange::ReplaceDatabase(changed) if changed.id == database.id => {
            next.clone_from(changed);
            false
        }
        _ => true,
    });
    let owners = next.notes.extension_owners.values_mut().filter(|role| from.contains(role));
    owners.for_each(|role| *role = catalog.roles().id_of(owner));
    changes.push(CatalogChange::ReplaceDatabase(next));
}

/// Applies GRANT and REVOKE to the lists as they are now.
pub(crate) fn grant(catalog: &CatalogSnapshot, granted: &[Granted]) -> Result<Vec<CatalogChange>> {
    let mut objects: Vec<ObjectId> = granted.iter().map(|g| g.object).collect();
    objects.sort_unstable();
    objects.dedup();
    let mut changes = Vec::with_capacity(objects.len());
    for id in objects {
        let before = catalog.notes(id).ok_or_else(outdated_plan)?;
        let mut notes = before.clone();
        for g in granted.iter().filter(|g| g.object == id) {
            apply(catalog, &mut notes, g)?;
        }
        if notes == *before {
            continue;
        }
        if granted.iter().any(|g| g.object == id && g.change.revoke) {
            notes.revocations += 1;
        }
        changes.extend(catalog.annotated(id, notes));
    }
    Ok(changes)
}

/// Changes a stored list. A statement of version 15 that does not concern MAINTAIN leaves it unstated.
fn change(
    list: &mut AccessList,
    g: &Granted,
    owner: RoleId,
    catalog: &CatalogSnapshot,
) -> std::result::Result<(), HasDependents> {
    if !g.version.is_18() && !g.change.privileges.has(Privileges::MAINTAIN) {
        return list.change(&g.change, owner, catalog.roles());
    }
    let mut stated = list.shown(owner, PostgresVersion::V18);
    stated.change(&g.change, owner, catalog.roles())?;
    *list = stated.stored(owner);
    Ok(())
}

fn apply(catalog: &CatalogSnapshot, notes: &mut Notes, g: &Granted) -> Result<()> {
    let dependents = |_: HasDependents| {
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
            .with_hint("Use CASCADE to revoke them too.")
    };
    match g.list {
        GrantList::Of(part) => {
            let (.., owner) = catalog.owned(g.object).ok_or_else(outdated_plan)?;
            let owner = catalog.roles().id_of(owner);
            let default = || catalog.access_list(g.object, part).unwrap_or_default();
            let mut list = notes.grants.get(&part).cloned().unwrap_or_else(default);
            list.refuse_circle(&g.change, owner)?;
            change(&mut list, g, owner, catalog).map_err(dependents)?;
            // A column without grants is like one that never had any.
            match part {
                Part::Column(_) if list.0.is_empty() => drop(notes.grants.remove(&part)),
                _ => drop(notes.grants.insert(part, list)),
            }
        }
        GrantList::ToCome(role, kind) => {
            let is_database = catalog.securable(g.object) == Some(Securable::Database);
            let default = initial_defaults(role, kind, is_database);
            let mut list = notes.defaults.remove(&(role, kind)).unwrap_or_else(|| default.clone());
            change(&mut list, g, role, catalog).map_err(dependents)?;
            if !has_same_entries(&list, &default) {
                notes.defaults.insert((role, kind), list);
            }
        }
    }
    Ok(())
}

/// The default privileges that need no record. Those of a schema only add to those of its database.
fn initial_defaults(role: RoleId, kind: Securable, is_database: bool) -> AccessList {
    if is_database { kind.default_list(role) } else { AccessList::default() }
}

/// An entry that is revoked and granted again has another place in its list.
fn has_same_entries(one: &AccessList, other: &AccessList) -> bool {
    one.0.len() == other.0.len() && one.0.iter().all(|entry| other.0.contains(entry))
}

/// Takes roles out of all access lists of a database and its objects.
pub(crate) fn forget_roles(
    catalog: &CatalogSnapshot,
    database: &str,
    roles: &[RoleId],
) -> Vec<CatalogChange> {
    let here = catalog.database(database).map(|d| d.id);
    let is_here = |id| catalog.schema_by_id(id).map(|s| s.database) == here;
    let databases = catalog.databases().map(|d| ObjectId::from(d.id));
    let schemas = catalog.schemas().filter(|s| Some(s.database) == here).map(|s| s.id.into());
    let tables = catalog.tables().filter(|t| is_here(t.schema)).map(|t| t.id.into());
    let objects = catalog.objects().filter(|o| is_here(o.head().schema)).map(|o| o.id());
    let all = databases.chain(schemas).chain(tables).chain(objects);
    let changed = all.filter_map(|id| {
        let mut notes = catalog.notes(id)?.clone();
        let is_database = catalog.securable(id) == Some(Securable::Database);
        // Another database's default privileges and extensions lie within it. Only the grants on it are shared.
        let is_shared = is_database && Some(id) != here.map(ObjectId::from);
        let is_named = |role: &RoleId| match is_shared {
            true => notes.grants.values().any(|list| list.mentions(*role)),
            false => notes.mention(*role),
        };
        if !roles.iter().any(is_named) {
            return None;
        }
        let owner = catalog.roles().id_of(catalog.owned(id)?.2);
        let mut grants = std::mem::take(&mut notes.grants);
        for &role in roles {
            grants.values_mut().for_each(|list| list.revoke_all_of(role, owner));
            if !is_shared {
                notes.forget(role);
            }
        }
        grants.retain(|part, list| *part == Part::Whole || !list.0.is_empty());
        notes.grants = grants;
        notes
            .defaults
            .retain(|(of, kind), list| !has_same_entries(list, &initial_defaults(*of, *kind, is_database)));
        notes.revocations += 1;
        catalog.annotated(id, notes)
    });
    changed.collect()
}

/// What a role makes begins with what is granted on such things to come.
pub(crate) fn with_default_privileges(
    mut changes: Vec<CatalogChange>,
    catalog: &CatalogSnapshot,
) -> Vec<CatalogChange> {
    // What is restored has the grants that it had.
    if changes
        .iter()
        .any(|c| matches!(c, CatalogChange::SetJob(job) if job.work == meridian_catalog::JobWork::Restore))
    {
        return changes;
    }
    for change in &mut changes {
        match change {
            CatalogChange::CreateTable(t) => {
                let list = default_list(catalog, Securable::Table, &t.owner, Some(t.schema));
                t.notes.grants.extend(list.map(|list| (Part::Whole, list)));
            }
            CatalogChange::CreateObject(o) => {
                let kind = o.securable();
                let head = o.head_mut();
                let list = default_list(catalog, kind, &head.owner, Some(head.schema));
                head.notes.grants.extend(list.map(|list| (Part::Whole, list)));
            }
            CatalogChange::CreateSchema(s) => {
                let list = default_list_in(catalog, Securable::Schema, &s.owner, s.database.into(), None);
                s.notes.grants.extend(list.map(|list| (Part::Whole, list)));
            }
            _ => {}
        }
    }
    changes
}

fn default_list(
    catalog: &CatalogSnapshot,
    kind: Securable,
    owner: &str,
    schema: Option<meridian_catalog::SchemaId>,
) -> Option<AccessList> {
    let schema = catalog.schema_by_id(schema?)?;
    default_list_in(catalog, kind, owner, schema.database.into(), Some(&schema.notes))
}

/// The list of the database, or PostgreSQL's, with what the schema adds; `None` where nobody has said anything.
fn default_list_in(
    catalog: &CatalogSnapshot,
    kind: Securable,
    owner: &str,
    database: ObjectId,
    schema: Option<&Notes>,
) -> Option<AccessList> {
    let owner = catalog.roles().id_of(owner);
    let everywhere = catalog.notes(database).and_then(|notes| notes.defaults.get(&(owner, kind)));
    let added = schema.and_then(|notes| notes.defaults.get(&(owner, kind)));
    if everywhere.is_none() && added.is_none() {
        return None;
    }
    let mut list = everywhere.cloned().unwrap_or_else(|| kind.default_list(owner));
    for entry in added.into_iter().flat_map(|added| &added.0) {
        match list.0.iter_mut().find(|known| known.to == entry.to && known.by == entry.by) {
            Some(known) => {
                known.privileges = known.privileges.and(entry.privileges);
                known.options = known.options.and(entry.options);
            }
            None => list.0.push(*entry),
        }
    }
    Some(list)
}
