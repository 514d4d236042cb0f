//! Large objects in `pg_catalog`.

use std::sync::Arc;

use meridian_catalog::VirtualTable;
use meridian_datum::{ArrayValue, DataType, Datum, Result};
use meridian_keys::large_object::Section;
use meridian_kv_api::Locking;

use super::{Head, Objects};
use crate::context::Statement;
use crate::session_view::Rows;

/// The oid of `pg_largeobject`.
pub(super) const CLASS: i64 = 2613;

/// Whether one of their rows may have one of these values in a column. Most lookups of comments thus need no read.
pub(crate) fn may_have(table: &VirtualTable, column: usize, values: &[Datum]) -> bool {
    table.columns[column].name != "classoid" || values.iter().any(|value| value.expect_int() == Some(CLASS))
}

/// The rows that large objects add to a table.
pub(crate) async fn rows(stmt: &Statement, table: &VirtualTable) -> Result<Rows> {
    let section = match table.name {
        "pg_largeobject" => Section::Pages,
        "pg_largeobject_metadata" => Section::Heads,
        "pg_description" => Section::Comments,
        _ => return Ok(Vec::new()),
    };
    // A read of the past may precede its database.
    let Ok(objects) = Objects::of(stmt) else { return Ok(Vec::new()) };
    let mut entries = objects.entries(objects.space.section(section), Locking::PLAIN);
    let (mut rows, mut memory) = (Vec::new(), stmt.memory.reservation());
    while let Some((oid, page, bytes)) = entries.next().await? {
        memory.grow(2 * bytes.len() + 8 * size_of::<Datum>())?;
        let oid = Datum::Int(oid.into());
        rows.push(match section {
            Section::Pages => vec![oid, Datum::Int(page), Datum::bytea(&*bytes)],
            Section::Comments => {
                vec![oid, Datum::Int(CLASS), Datum::Int(0), Datum::text(&*String::from_utf8_lossy(&bytes))]
            }
            Section::Heads => {
                let head = Head::decode(&bytes)?;
                let grants = head.grants.map_or(Datum::Null, |list| {
                    let items = list.texts(stmt.catalog.roles()).into_iter().map(Datum::from).collect();
                    Datum::Array(Arc::new(ArrayValue::new(DataType::Text, items)))
                });
                vec![oid, Datum::Int(head.owner.0.into()), grants]
            }
        });
    }
    Ok(rows)
}
