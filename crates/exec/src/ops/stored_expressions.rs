//! `meridian.stored_expressions()`: the database's definitions that depend on more than their rows, or are invalid.

use meridian_catalog::{IndexSettings, Object, quote_ident};
use meridian_datum::{Datum, Result};
use meridian_plan::{
    ContextReads, check_reads, domain_check_reads, doubtful_definitions, generated_columns, index_reads,
    partition_key_reads,
};

use crate::context::Statement;
use crate::table::follows_writer;

/// One row for each object and setting.
pub(super) fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let (catalog, defaults, mut rows) = (&stmt.catalog, IndexSettings::default(), Vec::new());
    let database = catalog.database(stmt.session.database()).map(|database| database.id);
    let mut list =
        |relation: &str, kind: &str, name: &str, reads: ContextReads, stored: Option<&IndexSettings>| {
            let row = |setting: &str, values: [Datum; 2]| {
                [relation, kind, name, setting].map(Datum::from).into_iter().chain(values).collect::<Vec<_>>()
            };
            for setting in reads.settings() {
                let (stored, own) =
                    (stored.map(|stored| stored.get(setting)), setting.get(stmt.present_eval()));
                // Few sessions change these, and the search for damage passes over each object that is listed.
                let is_usual = own == defaults.get(setting) && stored.as_ref() == Some(&own);
                if !(setting.needs_version_6() && is_usual) {
                    rows.push(row(setting.name(), [stored.map_or(Datum::Null, Datum::from), own.into()]));
                }
            }
            rows.extend(reads.is_unrepeatable().then(|| row("unrepeatable", [Datum::Null, Datum::Null])));
        };
    for schema in catalog.schemas().filter(|schema| Some(schema.database) == database) {
        let qualified = |name: &str| format!("{}.{}", quote_ident(&schema.name), quote_ident(name));
        for object in catalog.objects_in(schema.id) {
            let Object::Type(ty) = object else { continue };
            let Some(domain) = ty.domain() else { continue };
            stmt.cancel.check()?;
            for check in &domain.checks {
                let reads = domain_check_reads(catalog, object.head().id, &domain.base, &check.expr);
                list(&qualified(&object.head().name), "check", &check.name, reads, None);
            }
        }
    }
    for table in
        catalog.tables().filter(|t| catalog.schema_by_id(t.schema).map(|schema| schema.database) == database)
    {
        stmt.cancel.check()?;
        let relation = format!("{}.{}", quote_ident(catalog.schema_name(table)), quote_ident(&table.name));
        for index in table.indexes.iter().filter(|index| !index.is_internal) {
            // An expression that can't be bound is among the doubts below.
            let reads = index_reads(catalog, table, index).unwrap_or_default();
            list(&relation, "index", &index.name, reads, Some(&index.settings));
        }
        if let Ok(generated) = generated_columns(catalog, table) {
            for (at, value) in generated.iter().filter(|(at, _)| !table.columns[*at].is_virtual) {
                let stored = (!follows_writer(table, *at)).then_some(&defaults);
                let reads = ContextReads::of([value]).heeded(catalog);
                list(&relation, "column", &table.columns[*at].name, reads, stored);
            }
        }
        for check in &table.checks {
            list(&relation, "check", &check.name, check_reads(catalog, table, &check.expr), None);
        }
        list(&relation, "partition key", &table.name, partition_key_reads(catalog, table), None);
    }
    let doubts = database.map(|database| doubtful_definitions(catalog, database, &|| stmt.cancel.check()));
    for doubt in doubts.transpose()?.into_iter().flatten() {
        let texts = [doubt.object.as_str(), doubt.kind, &doubt.name, doubt.reason].map(Datum::from);
        let error = doubt.error.map_or(Datum::Null, Datum::from);
        rows.push(texts.into_iter().chain([error, Datum::Null]).collect());
    }
    rows.sort();
    Ok(rows)
}
