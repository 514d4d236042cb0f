//! Classifies catalog functions for the result cache.

use meridian_datum::{Datum, Input};
use meridian_introspection::CatalogFunction as F;

/// The input that a call uses; `None` if the catalog, the role and the built-in settings determine its value. A function
/// that is not listed keeps a result from being cached.
pub(super) fn of_call(function: F, args: &[Datum]) -> Option<Input<'_>> {
    match function {
        F::CurrentSetting => args[0].expect_str().map(Input::Setting),
        F::Version
        | F::CurrentDatabase
        | F::CurrentSchema
        | F::CurrentSchemas
        | F::CurrentUser
        | F::SessionUser
        | F::GatewayRegion
        | F::DatabaseRegion
        | F::HasRole
        | F::TablePrivilege
        | F::ColumnPrivilege
        | F::SchemaPrivilege
        | F::RowSecurityActive
        | F::FormatType
        | F::SizePretty
        | F::RegclassIn
        | F::RegclassOut
        | F::RegtypeIn
        | F::RegtypeOut
        | F::RegroleIn
        | F::RegroleOut => None,
        _ => Some(Input::Session),
    }
}
