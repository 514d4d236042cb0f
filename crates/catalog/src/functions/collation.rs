//! Functions about collations.

use meridian_datum::Datum;

use super::reg::search_schemas;
use super::{CatalogFunction, Scope, quote_ident};
use crate::collation::DEFAULT;
use crate::{CatalogSnapshot, DatabaseId, ObjectId};

impl CatalogSnapshot {
    /// The schema and the name of a collation.
    pub(crate) fn collation_name(&self, oid: u32) -> Option<(&str, &str)> {
        let schema = self.object(ObjectId(oid)).and_then(|own| self.schema_by_id(own.head().schema));
        Some((schema.map_or("pg_catalog", |schema| &schema.name), self.collation(oid)?.0))
    }
}

fn is_visible(oid: u32, scope: Scope<'_>) -> Option<bool> {
    let name = [scope.snapshot.collation(oid)?.0.to_owned()];
    Some(
        scope.snapshot.find_collation(scope.session.database(), &search_schemas(scope), "", &name)
            == Some(oid),
    )
}

/// A collation's name, with its schema unless the search path finds it.
pub(super) fn text(oid: u32, scope: Scope<'_>) -> Option<String> {
    let (schema, name) = scope.snapshot.collation_name(oid)?;
    let name = quote_ident(name);
    Some(if is_visible(oid, scope)? { name } else { format!("{}.{name}", quote_ident(schema)) })
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Datum {
    let (snapshot, oid) = (scope.snapshot, args[0].as_int().unwrap_or_default() as u32);
    let locale = match function {
        CatalogFunction::CollationIsVisible => {
            return is_visible(oid, scope).map_or(Datum::Null, Datum::Bool);
        }
        CatalogFunction::DatabaseCollationVersion => {
            snapshot.database_by_id(DatabaseId(oid)).map(|d| d.locale())
        }
        _ if oid == DEFAULT => snapshot.database(scope.session.database()).map(|d| d.locale()),
        _ => snapshot.collation(oid).map(|(_, locale)| locale.clone()),
    };
    locale.and_then(|locale| locale.actual_version()).into()
}
