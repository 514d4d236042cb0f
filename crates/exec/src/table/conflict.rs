//! Conflicts between a statement and a concurrent schema change. The session retries all of them.

use meridian_catalog::TableDesc;
use meridian_datum::{Result, SqlError, SqlState};

const IS_REWRITTEN: &str = "is being rewritten by a schema change";
const IS_UNFINISHED: &str = "has a constraint that a schema change is still validating";
const IS_HELD: &str = "is held by a job";

/// Fails with 40001 if this version of the descriptor carries [`meridian_catalog::REWRITE_LOCK`].
pub fn check_writable(table: &TableDesc) -> Result<()> {
    if table.is_locked_for_rewrite() {
        return Err(SqlError::conflict(format!("relation \"{}\" {IS_REWRITTEN}", table.name))
            .with_hint("The statement might succeed if retried."));
    }
    Ok(())
}

/// The conflict of a write whose effect depends on a constraint that may still fail its validation.
#[cold]
pub fn unfinished_change(table: &TableDesc) -> SqlError {
    unfinished(&table.name)
}

#[cold]
pub(super) fn unfinished(table: &str) -> SqlError {
    SqlError::conflict(format!("relation \"{table}\" {IS_UNFINISHED}"))
        .with_hint("The statement might succeed if retried.")
}

/// The conflict of a schema change with a job that relies on the object.
#[cold]
pub fn held_by_job(object: &str) -> SqlError {
    SqlError::conflict(format!("{object} {IS_HELD}")).with_hint("The statement might succeed if retried.")
}

/// Replaces the error of a row that does not fit an unfinished change of `table`. The change may still fail, so
/// the writer waits for its end and runs again.
#[cold]
pub(crate) fn misfit(table: &str, error: SqlError) -> SqlError {
    let is_of_statement = error.is_conflict || error.state == SqlState::QUERY_CANCELED;
    if is_of_statement { error } else { unfinished(table) }
}

/// `true` if a conflict lasts until a running schema change ends.
pub fn awaits_schema_change(conflict: &SqlError) -> bool {
    [IS_REWRITTEN, IS_UNFINISHED, IS_HELD].iter().any(|end| conflict.message.ends_with(end))
}

/// The error of a transaction that was planned on a catalog version that is no longer in force.
#[cold]
pub fn outdated_plan() -> SqlError {
    SqlError::conflict("could not serialize access due to a concurrent schema change")
        .with_hint("The transaction might succeed if retried.")
}
