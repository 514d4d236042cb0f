//! Functions about collations.

use meridian_catalog::collation::DEFAULT;
use meridian_catalog::{DatabaseId, quote_ident};
use meridian_datum::Datum;

use super::reg::search_schemas;
use super::{CatalogFunction, Scope};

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
    let (snapshot, oid) = (scope.snapshot, args[0].expect_int().unwrap_or_default() as u32);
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
