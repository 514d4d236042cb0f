//! Schema changes of tables that inherit.
//!
//! | file | what |
//! |---|---|
//! | [`define`] | `CREATE TABLE ... INHERITS`: merges the parents' columns and checks with the table's own |
//! | [`link`] | `ALTER TABLE ... INHERIT` and `NO INHERIT` |
//! | [`alter`] | the actions of ALTER TABLE that reach descendants |

mod alter;
mod define;
mod link;

use meridian_datum::{SqlError, SqlState};

pub(super) use alter::parents_first;
pub(super) use define::{Heritage, copy_hint, merge_hint};

pub(super) fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

pub(super) fn wrong_kind(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

pub(super) fn duplicate_check(name: &str, table: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_OBJECT,
        format!("constraint \"{name}\" for relation \"{table}\" already exists"),
    )
}

/// Two checks have the same name and condition, but one is of a `kind` that prevents their merging.
pub(super) fn conflicting_check(name: &str, kind: &str, table: &str) -> SqlError {
    let message = format!("constraint \"{name}\" conflicts with {kind} constraint on relation \"{table}\"");
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}
