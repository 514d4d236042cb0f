//! What functions tell of publications.

use std::sync::Arc;

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{PublicationDesc, ReplicaIdentity};
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError, SqlState};

use super::view::shown;
use super::visible::resolve_class;
use super::{CatalogFunction, Scope};
use crate::pg_catalog::maker::{flag, oid, text, vector};

fn named<'a>(name: &Datum, scope: Scope<'a>) -> Result<&'a Arc<PublicationDesc>> {
    let name = name.expect_str().unwrap_or_default();
    let database = scope.snapshot.database(scope.session.database());
    let found = database.and_then(|d| scope.snapshot.publication(d.id, name));
    found.ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"))
    })
}

/// One value for each table that subscribers know a publication to have.
fn tables(function: CatalogFunction, name: &Datum, scope: Scope<'_>) -> Result<Datum> {
    let mut values = Vec::new();
    for (table, published) in named(name, scope)?.published(scope.snapshot) {
        values.push(match function {
            CatalogFunction::PublishedTables => oid(table.id.0),
            CatalogFunction::PublishedColumns => match published.columns {
                Some(columns) => {
                    vector(DataType::Int2, columns.iter().map(|column| i64::from(table.attnum(*column))))
                }
                // Since PostgreSQL 16 the columns are told without a list too.
                None if scope.session.postgres_version().is_18() => {
                    let sent = table.columns.iter().filter(|column| published.sends(column));
                    let mut numbers: Vec<i64> =
                        sent.map(|column| i64::from(table.attnum(column.id))).collect();
                    numbers.sort_unstable();
                    vector(DataType::Int2, numbers)
                }
                None => Datum::Null,
            },
            _ => published.filter.map_or(Datum::Null, |filter| text(shown(filter, &[], scope, false))),
        });
    }
    let element = function.result_type().element().unwrap_or(DataType::Text);
    Ok(Datum::Array(Arc::new(ArrayValue::new(element, values))))
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    Ok(match function {
        CatalogFunction::ReplicaIndex => match resolve_class(&args[0], scope)? {
            Some(RelationRef::Table(table)) => match table.replica_identity() {
                ReplicaIdentity::Index(index) => oid(index.oid),
                ReplicaIdentity::Full | ReplicaIdentity::Nothing => Datum::Null,
            },
            _ => Datum::Null,
        },
        CatalogFunction::IsPublishable => match resolve_class(&args[0], scope)? {
            Some(RelationRef::Table(table)) => flag(table.is_publishable()),
            Some(_) => flag(false),
            None => Datum::Null,
        },
        _ => return tables(function, &args[0], scope),
    })
}
