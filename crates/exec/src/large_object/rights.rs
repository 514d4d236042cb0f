//! Owners, privileges and comments of large objects.

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, GrantChange, Privileges, RoleId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::large_object::{Section, Space};
use meridian_kv_api::{KvTxn, Locking};
use meridian_plan::session::LargeObjectChange;

use super::{Entries, Head, Objects, denied};
use crate::cancel::CancelHandle;
use crate::context::Statement;

/// Runs ALTER, COMMENT, GRANT or REVOKE on an object.
///
/// # Errors
/// 42704 for an unknown object, 42501 without the right.
#[boxed]
pub async fn alter(stmt: &Statement, oid: u32, change: &LargeObjectChange) -> Result<()> {
    let objects = Objects::of(stmt)?;
    match change {
        LargeObjectChange::Owner(owner) => {
            let mut head = objects.owned(oid).await?;
            stmt.authority().check_gives_to(&stmt.catalog, owner, stmt.eval.postgres_version())?;
            head.give_to(stmt.catalog.roles().id_of(owner));
            objects.put_rights(oid, &head).await
        }
        LargeObjectChange::Comment(text) => {
            objects.owned(oid).await?;
            let text = text.clone().filter(|text| !text.is_empty());
            objects.put(Section::Comments, oid, 0, text.map(bytes::Bytes::from)).await
        }
        LargeObjectChange::Grant(changes) => {
            let mut head = objects.head(oid, Privileges::NONE, Locking::EXCLUSIVE).await?;
            changes.iter().try_for_each(|change| grant(stmt, oid, &mut head, *change))?;
            objects.put_rights(oid, &head).await
        }
    }
}

/// Applies a change as the owner, or else as the role with the most grant options.
fn grant(stmt: &Statement, oid: u32, head: &mut Head, change: GrantChange) -> Result<()> {
    let (who, mut list) = (stmt.authority(), head.list());
    let (by, privileges) = if who.is_member(head.owner) {
        (head.owner, change.privileges)
    } else if head.allows(&who).is_empty() {
        return Err(denied(oid));
    } else {
        let own = list
            .0
            .iter()
            .filter(|g| who.is_member(g.to))
            .map(|g| (g.to, g.options.common(change.privileges)));
        own.max_by_key(|(_, options)| options.each().count()).unwrap_or((who.role, Privileges::NONE))
    };
    if privileges.is_empty() {
        let (state, done) = match change.revoke {
            true => (SqlState::PRIVILEGE_NOT_REVOKED, "could be revoked"),
            false => (SqlState::PRIVILEGE_NOT_GRANTED, "were granted"),
        };
        stmt.session.warn(SqlError::new(state, format!("no privileges {done} for \"large object {oid}\"")));
    }
    let change = GrantChange { by, privileges, ..change };
    list.refuse_circle(&change, head.owner)?;
    list.change(&change, head.owner, stmt.catalog.roles()).map_err(|_| {
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
            .with_hint("Use CASCADE to revoke them too.")
    })?;
    head.grants = Some(list);
    Ok(())
}

/// The next object that one of the roles owns or has a grant on.
async fn next_of(heads: &mut Entries<'_>, roles: &[RoleId]) -> Result<Option<u32>> {
    while let Some((oid, _, bytes)) = heads.next().await? {
        let head = Head::decode(&bytes)?;
        if roles.iter().any(|role| head.owner == *role || head.list().mentions(*role)) {
            return Ok(Some(oid));
        }
    }
    Ok(None)
}

/// The objects of the statement's database; `None` if it has never had one, so that its region need not be reached.
async fn unless_vacant(stmt: &Statement) -> Result<Option<Objects<'_>>> {
    if let Some(database) =
        stmt.catalog.database(stmt.session.database()).filter(|database| database.has_home())
        && stmt.wait(super::vacancy::is_vacant(&*stmt.txn, database.id, Locking::PLAIN)).await?
    {
        return Ok(None);
    }
    Objects::of(stmt).map(Some)
}

/// Runs REASSIGN OWNED on the objects of the statement's database.
///
/// # Errors
/// Errors of the store.
#[boxed]
pub async fn reassign(stmt: &Statement, from: &[RoleId], to: &str) -> Result<()> {
    let Some(objects) = unless_vacant(stmt).await? else { return Ok(()) };
    let mut heads = objects.entries(objects.space.section(Section::Heads), Locking::PLAIN);
    while let Some(oid) = next_of(&mut heads, from).await? {
        let mut head = objects.head(oid, Privileges::NONE, Locking::EXCLUSIVE).await?;
        if from.contains(&head.owner) {
            head.give_to(stmt.catalog.roles().id_of(to));
            objects.put_rights(oid, &head).await?;
        }
    }
    Ok(())
}

/// Runs DROP OWNED on the objects of the statement's database.
///
/// # Errors
/// Errors of the store.
#[boxed]
pub async fn drop_owned(stmt: &Statement, roles: &[RoleId]) -> Result<()> {
    let Some(objects) = unless_vacant(stmt).await? else { return Ok(()) };
    let mut heads = objects.entries(objects.space.section(Section::Heads), Locking::PLAIN);
    while let Some(oid) = next_of(&mut heads, roles).await? {
        let mut head = objects.head(oid, Privileges::NONE, Locking::EXCLUSIVE).await?;
        if roles.contains(&head.owner) {
            objects.unlink(oid).await?;
        } else if let Some(list) = &mut head.grants {
            roles.iter().for_each(|role| list.revoke_all_of(*role, head.owner));
            objects.put_head(oid, &head).await?;
        }
    }
    Ok(())
}

/// Refuses DROP ROLE while an object of any database names the role. Its locks keep that so until `txn` ends.
///
/// # Errors
/// 2BP01.
#[boxed]
pub async fn check_unused(
    txn: &dyn KvTxn,
    cancel: &CancelHandle,
    catalog: &CatalogSnapshot,
    role: &str,
) -> Result<()> {
    // The transaction's snapshot may be old, and its commit far off.
    let locking = Locking::SHARED;
    let databases: Vec<_> = catalog.databases().cloned().collect();
    for database in databases {
        if database.has_home()
            && cancel
                .guard(super::vacancy::is_vacant(txn, database.id, locking))
                .await?
                .map_err(crate::sql_error)?
        {
            continue;
        }
        let mut heads = Entries::new(txn, cancel, Space::of(database.id.0).section(Section::Heads), locking);
        if let Some(oid) = next_of(&mut heads, &[catalog.roles().id_of(role)]).await? {
            let message = format!("role \"{role}\" cannot be dropped because some objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(format!("large object {oid} in database {}", database.name)));
        }
    }
    Ok(())
}
