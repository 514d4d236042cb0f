//! The types of system tables: their row types, and the types that `pg_attribute` lists for their columns.

use std::collections::HashMap;
use std::sync::LazyLock;

use meridian_catalog::{VirtualTable, virtual_tables};

use super::defined::{ROW_TYPE, push_row_type};
use super::maker::{Maker, flag, int, oid, text};
use super::{Context, ROOT_OID, Rows};
use crate::built_in::listing::{COLUMNS, TYPES};

/// The rows of `pg_type` for the row types of system tables.
pub(super) fn row_types(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let version = ctx.scope.session.postgres_version();
    ctx.constant(if version.is_18() { "row types 18" } else { "row types 15" }, || {
        let mut rows = Maker::new(table, ROW_TYPE);
        for v in virtual_tables().filter(|v| v.exists_in(version)) {
            let Some([row, array]) = v.row_type_oids() else { continue };
            let array_name = format!("_{}", v.name);
            push_row_type(
                &mut rows,
                [v.oid, row, array],
                [v.name, array_name.as_str()],
                ctx.virtual_schema(v),
                &oid(ROOT_OID),
            );
        }
        rows.finish()
    })
}

/// PostgreSQL's type of a column whose values have another one here: a domain's base type, or `text` for an `aclitem` and
/// a `pg_node_tree`.
fn listed_type(table: &VirtualTable, column: &str) -> Option<u32> {
    static LISTED: LazyLock<HashMap<(&str, &str), u32>> = LazyLock::new(|| {
        let entries = COLUMNS.lines();
        entries.map(|line| ((line.text("relname"), line.text("attname")), line.number("atttypid"))).collect()
    });
    let types: &HashMap<(&str, &str), u32> = &LISTED;
    types.get(&(table.name, column)).copied().filter(|_| table.schema != "meridian")
}

/// Gives the last row of `pg_attribute` the listed type of its column, if that has one.
pub(super) fn list_type(
    ctx: Context<'_>,
    rows: &mut Maker,
    table: &VirtualTable,
    (of, column): (&VirtualTable, &str),
) {
    let Some(listed) = listed_type(of, column) else { return };
    rows.fill(table, "atttypid atttypmod", [oid(listed), int(-1)]);
    // The domains of `information_schema` are stored as their base types are.
    let version = ctx.scope.session.postgres_version();
    let mut lines = TYPES.lines().take_while(|_| of.schema == "pg_catalog");
    if let Some(ty) = lines.find(|line| line.number("oid") == listed && line.exists_in(version)) {
        let (align, storage) = (text(ty.text("typalign")), text(ty.text("typstorage")));
        rows.fill(table, "attbyval attalign attstorage", [flag(ty.flag("typbyval")), align, storage]);
    }
}
