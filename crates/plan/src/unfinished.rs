//! Names that an index or a constraint has taken while its schema change may still fail.

use meridian_catalog::{IndexDesc, IndexState, TableDesc};
use meridian_datum::{SqlError, SqlState};

/// The end of the message of [`unfinished`], by which the session knows to wait.
pub const IS_UNFINISHED: &str = "has a constraint that a schema change is still validating";

/// The conflict of a statement whose outcome depends on an unfinished change of a table. The session retries it.
#[cold]
pub fn unfinished(table: &str) -> SqlError {
    SqlError::conflict(format!("relation \"{table}\" {IS_UNFINISHED}"))
        .with_hint("The statement might succeed if retried.")
}

fn is_being_built(index: &IndexDesc) -> bool {
    index.state != IndexState::Public
}

/// Makes a statement wait that would otherwise skip or refuse an index of this name.
pub(crate) fn await_index(table: &TableDesc, name: &str) -> Result<(), SqlError> {
    let is_open = table.indexes.iter().any(|index| index.name == name && is_being_built(index));
    if is_open { Err(unfinished(&table.name)) } else { Ok(()) }
}

/// Replaces the error for a taken name while the table is being changed. Migrations take that error for success.
pub(crate) fn doubt_duplicate(table: &TableDesc, error: SqlError) -> SqlError {
    let mut oids =
        table.checks.iter().map(|check| check.oid).chain(table.foreign_keys.iter().map(|key| key.oid));
    let is_open = oids.any(|oid| table.is_unfinished(oid)) || table.indexes.iter().any(is_being_built);
    let is_duplicate = [SqlState::DUPLICATE_OBJECT, SqlState::DUPLICATE_TABLE].contains(&error.state);
    if is_open && is_duplicate { unfinished(&table.name) } else { error }
}
