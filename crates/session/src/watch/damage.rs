//! Names the table whose rows a bad block has taken. The store knows only a key.

use meridian_catalog::CatalogSnapshot;
use meridian_datum::SqlError;
use meridian_keys::IndexKey;

/// Puts the table's name into the error of a damaged key.
pub(super) fn with_table(error: SqlError, catalog: &CatalogSnapshot) -> SqlError {
    let Some(key) = error.damaged_key.as_deref().and_then(|key| IndexKey::parse(key).ok()) else {
        return error;
    };
    let storage = key.table.get();
    let Some(table) = catalog.table_of_storage(storage) else {
        return error;
    };
    let message = format!("data of table \"{}\" is damaged, and no replica has a sound copy", table.name);
    error.of_damaged_table(message, table.name.clone())
}
