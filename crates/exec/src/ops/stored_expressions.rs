//! `meridian.stored_expressions()`: the database's indexes and stored columns that depend on more than their rows.

use meridian_catalog::{IndexSettings, quote_ident};
use meridian_datum::{Datum, Result};
use meridian_plan::{ContextReads, generated_columns, index_reads};

use crate::context::Statement;
use crate::table::follows_writer;

/// One row for each object and setting.
pub(super) fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let (catalog, defaults, mut rows) = (&stmt.catalog, IndexSettings::default(), Vec::new());
    let database = catalog.database(stmt.session.database()).map(|database| database.id);
    for table in
        catalog.tables().filter(|t| catalog.schema_by_id(t.schema).map(|schema| schema.database) == database)
    {
        stmt.cancel.check()?;
        let relation = format!("{}.{}", quote_ident(catalog.schema_name(table)), quote_ident(&table.name));
        let mut list = |kind: &str, name: &str, reads: ContextReads, stored: Option<&IndexSettings>| {
            let row = |setting: &str, values: [Datum; 2]| {
                [relation.as_str(), kind, name, setting]
                    .map(Datum::from)
                    .into_iter()
                    .chain(values)
                    .collect::<Vec<_>>()
            };
            for setting in reads.settings() {
                let stored = stored.map_or(Datum::Null, |stored| stored.get(setting).into());
                rows.push(row(setting.name(), [stored, setting.get(stmt.present_eval()).into()]));
            }
            rows.extend(reads.is_unrepeatable().then(|| row("unrepeatable", [Datum::Null, Datum::Null])));
        };
        for index in table.indexes.iter().filter(|index| !index.is_internal) {
            list("index", &index.name, index_reads(catalog, table, index)?, Some(&index.settings));
        }
        if table.columns.iter().any(|column| column.generated) {
            for (at, value) in
                generated_columns(catalog, table)?.iter().filter(|(at, _)| !table.columns[*at].is_virtual)
            {
                let stored = (!follows_writer(table, *at)).then_some(&defaults);
                list("column", &table.columns[*at].name, ContextReads::of([value]), stored);
            }
        }
    }
    rows.sort();
    Ok(rows)
}
