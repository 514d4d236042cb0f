//! The built-in objects of the kinds that users cannot create.

use meridian_catalog::AccessMethod;
use meridian_datum::{DataType, SqlState};

use super::listing::{CONVERSIONS, FAMILIES, LANGUAGES, Listing, METHODS};
use crate::pg_catalog::operator_class;
use crate::pg_catalog::types::OF_EXTENSIONS as ORDERED;

/// `true` if every database, or an extension, has an object of this name. The kind is spelled as in DROP.
pub fn is_built_in_object(kind: &str, name: &str) -> bool {
    const OF_EXTENSIONS: [AccessMethod; 3] = [AccessMethod::Hnsw, AccessMethod::Ivfflat, AccessMethod::Bloom];
    let is_in =
        |listing: &'static Listing, column: &str| listing.lines().any(|line| line.text(column) == name);
    let is_class = |method: AccessMethod| {
        operator_class(method, name, &DataType::Text)
            .err()
            .is_none_or(|e| e.state != SqlState::UNDEFINED_OBJECT)
    };
    match kind {
        "ACCESS METHOD" => {
            is_in(&METHODS, "amname") || OF_EXTENSIONS.iter().any(|method| method.name() == name)
        }
        "CONVERSION" => is_in(&CONVERSIONS, "conname"),
        "LANGUAGE" => is_in(&LANGUAGES, "lanname"),
        "OPERATOR CLASS" | "OPERATOR FAMILY" => {
            is_in(&FAMILIES, "opfname")
                || ORDERED.iter().any(|(_, class)| *class == name)
                || AccessMethod::ALL.into_iter().chain(OF_EXTENSIONS).any(is_class)
        }
        "TABLESPACE" => matches!(name, "pg_default" | "pg_global"),
        "TEXT SEARCH PARSER" => name == "default",
        "TEXT SEARCH TEMPLATE" => matches!(name, "simple" | "snowball"),
        _ => false,
    }
}
