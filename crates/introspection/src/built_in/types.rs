//! The built-in types that `pg_type` lists, among them those that have no values of their own here.

use meridian_catalog::{quote_ident, virtual_table};
use meridian_datum::absent::{self, Kind};
use meridian_datum::{DataType, PostgresVersion, Result, SqlError};

use super::listing::{Line, TYPES};
use crate::pg_catalog::PG_CATALOG;

/// `pg_node_tree`. Stored expressions are SQL texts.
const NODE_TREE: u32 = 194;

/// The type of an operand, unless it stands for many.
pub fn fixed_type(oid: u32) -> Option<DataType> {
    DataType::from_oid(oid, -1).filter(|ty| ty.polymorphic().is_none() && *ty != DataType::Record)
}

fn schema_of(line: Line) -> &'static str {
    if line.number("typnamespace") == PG_CATALOG { "pg_catalog" } else { "information_schema" }
}

/// The oid of a listed type.
pub(crate) fn oid_named(schema: &str, name: &str) -> Option<u32> {
    let found = TYPES.lines().find(|line| line.text("typname") == name && schema_of(*line) == schema);
    found.map(|line| line.number("oid"))
}

/// The oid of the array over a listed type.
pub(crate) fn array_over(oid: u32) -> Option<u32> {
    TYPES.line(oid).map(|line| line.number("typarray")).filter(|array| *array != 0)
}

/// The name in SQL of a listed type that is no [`DataType`].
pub(crate) fn name_of(oid: u32) -> Option<String> {
    let line = TYPES.line(oid)?;
    if line.text("typcategory") == "A" {
        return Some(format!("{}[]", name_of(line.number("typelem"))?));
    }
    let name = quote_ident(line.text("typname"));
    Some(if line.number("typnamespace") == PG_CATALOG { name } else { format!("information_schema.{name}") })
}

/// The type that the values of a listed type have here: a domain's base type, and `text` for `pg_node_tree`.
pub(super) fn of_values(oid: u32) -> Option<DataType> {
    if let Some(own) = DataType::from_oid(oid, -1) {
        return Some(own);
    }
    let line = TYPES.line(oid)?;
    match (line.text("typtype"), line.text("typcategory")) {
        _ if oid == NODE_TREE => Some(DataType::Text),
        ("d", _) => DataType::from_oid(line.number("typbasetype"), line.text("typtypmod").parse().ok()?),
        (_, "A") => of_values(line.number("typelem")).map(DataType::array),
        _ => None,
    }
}

/// The type that a name of `pg_catalog` or `information_schema` means, where [`DataType::from_name`] knows none.
pub fn listed_type_named(schema: &str, name: &str, version: PostgresVersion) -> Option<DataType> {
    match oid_named(schema, name) {
        Some(oid) => of_values(oid).filter(|ty| ty.pg_name() != name),
        None => listed_row_type(schema, name, version, false),
    }
}

/// The row type of a system table, or the array over it, which `_name` means too.
pub(crate) fn listed_row_type(
    schema: &str,
    name: &str,
    version: PostgresVersion,
    is_array: bool,
) -> Option<DataType> {
    match virtual_table(schema, name) {
        Some(table) if is_array => table.row_type(version).map(DataType::array),
        Some(table) => table.row_type(version),
        None => virtual_table(schema, name.strip_prefix('_')?)?.row_type(version).map(DataType::array),
    }
}

/// Refuses the name of a type of `pg_catalog` that no statement can use here.
///
/// # Errors
/// 0A000 with the name, and the reason of its class as the detail.
pub fn refuse_absent_type(name: &str) -> Result<()> {
    let reason = oid_named("pg_catalog", name).and_then(|_| absent::reason(Kind::Support, name));
    reason.map_or(Ok(()), |reason| Err(SqlError::unsupported(format!("type {name}")).with_detail(reason)))
}
