//! What the system catalogs say of themselves, and the system columns of all tables.

use std::sync::LazyLock;

use meridian_catalog::{
    AccessList, Grant, Privileges, Readers, RoleId, Securable, ShownColumn, VirtualTable,
};
use meridian_datum::{DataType, Datum};

use super::maker::{Maker, oid, position};
use super::relations::{ATTRIBUTE, Attribute, push_attribute};
use super::{Context, Rows};

/// The tables that all databases have in common.
const SHARED: &str = "pg_auth_members pg_authid pg_database pg_db_role_setting pg_parameter_acl pg_replication_origin \
    pg_shdepend pg_shdescription pg_shseclabel pg_subscription pg_tablespace";

/// Columns of fixed length are never NULL and the others may be, except for these.
const EXCEPTIONS: &str = "adbin data datcollate datctype defaclacl description ev_action ev_qual extversion initprivs \
    label parname polroles prattrs prosrc provider rolvaliduntil roname srsublsn stxkind subconninfo \
    subpublications subslotname subsynccommit tgargs tgnewtable tgoldtable";

/// `ctid` has the number -1, and the others follow downwards.
static SYSTEM_COLUMNS: LazyLock<[(&str, DataType); 6]> = LazyLock::new(|| {
    [("ctid", "tid"), ("xmin", "xid"), ("cmin", "cid"), ("xmax", "xid"), ("cmax", "cid"), ("tableoid", "oid")]
        .map(|(name, ty)| (name, DataType::from_name(ty).expect("a built-in type")))
});

pub(super) fn is_shared(table: &VirtualTable) -> bool {
    SHARED.split_whitespace().any(|name| name == table.name)
}

/// `attnotnull` of a column of a system table.
pub(crate) fn is_not_null(table: &VirtualTable, column: &ShownColumn) -> bool {
    if table.is_view || table.schema != "pg_catalog" {
        return false;
    }
    let is_fixed = column.ty.len() > 0 || matches!(column.ty, DataType::Int2Vector | DataType::OidVector);
    // PostgreSQL 17 has made the targets of statistics nullable, and narrower.
    let is_target = column.name.ends_with("stattarget") && column.ty == DataType::Int2;
    is_fixed != (is_target || EXCEPTIONS.split_whitespace().any(|name| name == column.name))
}

/// The fixed privileges on a system table.
pub(crate) fn access_list(ctx: Context<'_>, table: &VirtualTable) -> AccessList {
    let mut list = Securable::Table.default_list(RoleId::ROOT);
    let reader = match table.readers {
        Readers::All => Some(RoleId::PUBLIC),
        Readers::Monitors => Some(ctx.scope.snapshot.roles().id_of("pg_monitor")),
        Readers::Statistics => Some(ctx.scope.snapshot.roles().id_of("pg_read_all_stats")),
        Readers::Superusers => None,
    };
    let grant =
        |to| Grant { to, by: RoleId::ROOT, privileges: Privileges::SELECT, options: Privileges::NONE };
    list.0.extend(reader.map(grant));
    list
}

/// The rows of `pg_attribute` for the system columns of tables, sequences and catalogs.
pub(super) fn system_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut pattern = Maker::new(table, ATTRIBUTE);
    for ((name, ty), place) in SYSTEM_COLUMNS.iter().zip(1i64..) {
        let attribute = Attribute { not_null: true, ..Attribute::plain(name, ty, -place) };
        push_attribute(&mut pattern, 0, &attribute);
        pattern.fill(table, "attstattarget", [Datum::Int(0)]);
    }
    let (pattern, relation) = (pattern.finish(), position(table, "attrelid"));
    let stored = ctx.tables().map(|(t, _)| t.id.0).chain(ctx.sequences().map(|(s, _)| s.head.id.0));
    let mut rows = Vec::new();
    for id in stored.chain(ctx.virtual_tables().filter(|v| !v.is_view).map(|v| v.oid)) {
        for row in &pattern {
            let mut row: Vec<Datum> = row.clone();
            row[relation] = oid(id);
            rows.push(row);
        }
    }
    rows
}
