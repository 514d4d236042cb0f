//! Inheritance, typed tables and column options in `pg_class`, `pg_attribute` and `pg_constraint`.

use meridian_catalog::{CatalogSnapshot, Hint, NamedPart, TableDesc, TableId, VirtualTable};
use meridian_datum::Datum;

use super::Rows;
use super::maker::{flag, int, oid, texts};

/// Completes the rows of these three tables.
pub(super) fn with_lineage(snapshot: &CatalogSnapshot, table: &VirtualTable, mut rows: Rows) -> Rows {
    let at = |name: &str| table.columns.iter().position(|c| c.name == name).expect("a column of the catalog");
    let stored = |id: &Datum| snapshot.table(TableId(u32::try_from(id.expect_int()?).ok()?));
    let origin = |t: &TableDesc, part: &NamedPart| {
        let times = snapshot.times_inherited(t, part);
        (int(times), flag(times == 0 || t.hint(part, Hint::Inherited).is_none()))
    };
    match table.name {
        "pg_class" => {
            let [id, has_heirs, of_type] = ["oid", "relhassubclass", "reloftype"].map(at);
            for row in &mut rows {
                let Some(t) = stored(&row[id]) else { continue };
                row[of_type] = oid(t.notes.lineage.of_type.map_or(0, |ty| ty.0));
                if snapshot.has_heirs(t.id) {
                    row[has_heirs] = flag(true);
                }
            }
        }
        "pg_attribute" => {
            let [id, number, times, is_local, options] =
                ["attrelid", "attnum", "attinhcount", "attislocal", "attoptions"].map(at);
            for row in &mut rows {
                let Some(t) = stored(&row[id]) else { continue };
                let is_child = !t.notes.lineage.parents.is_empty();
                if !is_child && t.notes.hints.is_empty() {
                    continue;
                }
                let Some(column) = t
                    .columns
                    .iter()
                    .find(|c| !c.hidden && row[number].expect_int() == Some(t.attnum(c.id).into()))
                else {
                    continue;
                };
                if is_child {
                    (row[times], row[is_local]) = origin(t, &NamedPart::Column(column.name.clone()));
                }
                let own = t.column_options(column.id);
                if !own.is_empty() {
                    row[options] = texts(own.iter().map(|(name, value)| format!("{name}={value}")));
                }
            }
        }
        "pg_constraint" => {
            let [id, own, times, is_local, no_inherit] =
                ["conrelid", "oid", "coninhcount", "conislocal", "connoinherit"].map(at);
            for row in &mut rows {
                let Some(t) = stored(&row[id]) else { continue };
                let Some(check) = t.checks.iter().find(|c| row[own].expect_int() == Some(c.oid.into()))
                else {
                    continue;
                };
                let part = NamedPart::Check(check.name.clone());
                row[no_inherit] = flag(!t.passes_on(&part));
                if t.partition.is_none() {
                    (row[times], row[is_local]) = origin(t, &part);
                }
            }
        }
        _ => {}
    }
    rows
}
