//! Roles: `pg_roles`, `pg_authid`, `pg_auth_members` and their kin.

use std::collections::BTreeSet;

use meridian_catalog::objects::derived_oid;
use meridian_catalog::{Attributes, DatabaseId, RoleDesc, RoleGrant, RoleId, VirtualTable};
use meridian_datum::{DataType, Datum};

use super::maker::{Maker, flag, int, oid, text, texts};
use super::{Context, Rows, role_names};

/// What stands for a password that is not shown.
const HIDDEN: &str = "********";

/// The roles that there are, and names that are let in without one, which may do everything.
fn listed(ctx: Context<'_>) -> Vec<RoleDesc> {
    let roles = ctx.scope.snapshot.roles();
    let unlisted = role_names(ctx.scope).into_iter().filter(|name| roles.named(name).is_none());
    let unlisted = unlisted.map(|name| RoleDesc::new(RoleId::of_name(&name), &name, Attributes::ALL));
    roles
        .iter()
        .filter(|role| role.id.since() <= ctx.scope.session.postgres_version())
        .map(|role| RoleDesc::clone(role))
        .chain(unlisted)
        .collect()
}

/// `name=value` for each setting of a role, in all databases or in one.
fn settings(role: &RoleDesc, database: Option<DatabaseId>) -> Datum {
    let own = role.settings.iter().filter(|s| s.database == database);
    let lines: Vec<String> = own.map(|s| format!("{}={}", s.name, s.value)).collect();
    if lines.is_empty() { Datum::Null } else { texts(lines) }
}

fn valid_until(role: &RoleDesc) -> Datum {
    role.valid_until.map_or(Datum::Null, Datum::TimestampTz)
}

/// `pg_roles` and `pg_authid`.
pub(super) fn roles(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let columns = "oid rolname rolsuper rolinherit rolcreaterole rolcreatedb rolcanlogin rolreplication rolbypassrls \
                   rolconnlimit rolpassword rolvaliduntil";
    // The view has a column that the table has not.
    let mut rows = match table.is_view {
        true => Maker::new(table, &format!("{columns} rolconfig")),
        false => Maker::new(table, columns),
    };
    for role in listed(ctx) {
        let a = role.attributes;
        let password = match &role.verifier {
            _ if table.is_view => text(HIDDEN),
            Some(verifier) => text(&**verifier),
            None => Datum::Null,
        };
        let row = [
            oid(role.id.0),
            text(&*role.name),
            flag(a.superuser),
            flag(a.inherit),
            flag(a.create_role),
            flag(a.create_db),
            flag(a.login),
            flag(a.replication),
            flag(a.bypass_rls),
            int(role.connection_limit),
            password,
            valid_until(&role),
        ];
        if table.is_view {
            let [a, b, c, d, e, f, g, h, i, j, k, l] = row;
            rows.push([a, b, c, d, e, f, g, h, i, j, k, l, settings(&role, None)]);
        } else {
            rows.push(row);
        }
    }
    rows.finish()
}

/// `pg_user` and `pg_shadow`: the roles that can log in.
pub(super) fn users(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "usename usesysid usecreatedb usesuper userepl usebypassrls passwd valuntil useconfig",
    );
    for role in listed(ctx).into_iter().filter(|role| role.attributes.login) {
        let a = role.attributes;
        let password = match &role.verifier {
            _ if table.name == "pg_user" => text(HIDDEN),
            Some(verifier) => text(&**verifier),
            None => Datum::Null,
        };
        rows.push([
            text(&*role.name),
            oid(role.id.0),
            flag(a.create_db),
            flag(a.superuser),
            flag(a.replication),
            flag(a.bypass_rls),
            password,
            valid_until(&role),
            settings(&role, None),
        ]);
    }
    rows.finish()
}

/// `pg_group`: the roles that can't, with their members.
pub(super) fn pg_group(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "groname grosysid grolist");
    let all = listed(ctx);
    for group in all.iter().filter(|role| !role.attributes.login) {
        let members = all.iter().filter(|role| role.memberships.iter().any(|m| m.of == group.id));
        let members = members.map(|role| Datum::Int(i64::from(role.id.0))).collect();
        let members = Datum::Array(meridian_datum::ArrayValue::new(DataType::Oid, members).into());
        rows.push([text(&*group.name), oid(group.id.0), members]);
    }
    rows.finish()
}

/// The memberships as the session's version has them, each with its oid.
pub(super) fn memberships(ctx: Context<'_>) -> Vec<(u32, RoleGrant)> {
    let roles = ctx.scope.snapshot.roles();
    let granted: BTreeSet<RoleId> = roles.iter().flat_map(|role| &role.memberships).map(|m| m.of).collect();
    let is_18 = ctx.scope.session.postgres_version().is_18();
    let of = |role: RoleId| if is_18 { roles.grants_of(role).0 } else { roles.stored_grants_of(role).0 };
    let mut all: Vec<RoleGrant> = granted.into_iter().flat_map(of).collect();
    all.sort_by_key(|grant| grant.to);
    let numbered = |grant: RoleGrant| {
        let parts = [grant.membership.of, grant.to, grant.membership.by].map(|role| role.0.to_be_bytes());
        (derived_oid("membership", &parts.each_ref().map(|part| &part[..])), grant)
    };
    all.into_iter().map(numbered).collect()
}

pub(super) fn pg_auth_members(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid roleid member grantor admin_option inherit_option set_option");
    let roles = ctx.scope.snapshot.roles();
    for (id, RoleGrant { to, membership: m }) in memberships(ctx) {
        let inherits = roles.get(to).is_some_and(|member| m.is_inherited_by(member.attributes));
        rows.push([
            oid(id),
            oid(m.of.0),
            oid(to.0),
            oid(m.by.0),
            flag(m.admin),
            flag(inherits),
            flag(m.may_set),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_db_role_setting(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "setdatabase setrole setconfig");
    for database in ctx.scope.snapshot.databases() {
        let own = meridian_catalog::settings_in(&database.notes.hints);
        if !own.is_empty() {
            let own = super::maker::texts(own.iter().map(|(name, value)| format!("{name}={value}")));
            rows.push([oid(database.id.0), oid(0), own]);
        }
    }
    for role in ctx.scope.snapshot.roles().iter() {
        let mut databases: Vec<Option<DatabaseId>> = role.settings.iter().map(|s| s.database).collect();
        databases.sort_unstable();
        databases.dedup();
        for database in databases {
            let id = database.map_or(0, |d| d.0);
            rows.push([oid(id), oid(role.id.0), settings(role, database)]);
        }
    }
    rows.finish()
}

/// The oid that row-level policies and the like get, which have no number of their own.
pub(super) fn default_list_oid(parts: [u32; 3]) -> Datum {
    let parts = parts.map(u32::to_be_bytes);
    oid(derived_oid("default acl", &parts.each_ref().map(|part| &part[..])))
}
