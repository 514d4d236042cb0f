//! Functions with which maintenance scripts bring `brin` and `gin` indexes up to date. Every write keeps the indexes
//! whole here, so they check their arguments and find nothing to do.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{AccessMethod, must_be_owner, objects, relation_name};
use meridian_datum::{Datum, Result, SqlError, SqlState};

use super::{CatalogFunction, Scope};

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    if let Some(block) =
        args.get(1).and_then(Datum::expect_int).filter(|block| u32::try_from(*block).is_err())
    {
        return Err(SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("block number out of range: {block}"),
        ));
    }
    let oid = args[0].expect_int().unwrap_or_default() as u32;
    let method =
        if function == CatalogFunction::CleanPendingList { AccessMethod::Gin } else { AccessMethod::Brin };
    match objects::relation(scope.snapshot, oid) {
        Some(RelationRef::Index(table, index)) if index.method == method => {
            if !scope.authority().is(&table.owner) {
                return Err(must_be_owner("index", &index.name));
            }
            Ok(if function == CatalogFunction::Desummarize { Datum::from("") } else { Datum::Int(0) })
        }
        _ => {
            let name = relation_name(scope.snapshot, oid).unwrap_or_default();
            let message = format!("\"{name}\" is not a {} index", method.name().to_ascii_uppercase());
            Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
        }
    }
}
