//! Oids of the parts that PostgreSQL numbers and descriptors do not.

use crate::descriptor::TableDesc;
use crate::ids::{ColumnId, ObjectId};
use crate::objects::derived_oid;

/// The oid of the rule that PostgreSQL would have behind a view.
pub fn rule_oid(view: ObjectId) -> u32 {
    derived_oid("rule", &[&view.0.to_be_bytes()])
}

/// The oid of a column's default, which has no number of its own.
pub fn default_oid(relation: ObjectId, column: ColumnId) -> u32 {
    derived_oid("default", &[&relation.0.to_be_bytes(), &column.0.to_be_bytes()])
}

/// The oid of a primary key that has no number of its own.
pub fn primary_key_oid(table: &TableDesc) -> u32 {
    derived_oid("primary key", &[&table.id.0.to_be_bytes()])
}

/// The oid of the foreign key that an interleaved table shows.
pub fn interleave_oid(table: &TableDesc) -> u32 {
    derived_oid("interleave", &[&table.id.0.to_be_bytes()])
}

/// The name of that foreign key.
pub fn interleave_name(table: &TableDesc) -> String {
    format!("{}_parent_fkey", table.name)
}

/// The oids of the four triggers by which PostgreSQL would enforce a foreign key.
pub fn key_trigger_oids(key: u32) -> [u32; 4] {
    [0, 1, 2, 3].map(|number: u8| derived_oid("key trigger", &[&key.to_be_bytes(), &[number]]))
}

/// The oid and the name of the TOAST table that shows a table's `toast.` parameters. `None` if it has no such parameter.
pub fn toast_table(table: &TableDesc) -> Option<(u32, String)> {
    let has_some = table.storage_parameters.iter().any(|(name, _)| name.starts_with("toast."));
    has_some.then(|| (derived_oid("toast", &[&table.id.0.to_be_bytes()]), format!("pg_toast_{}", table.id.0)))
}
