//! Schema changes of partitioned tables.
//!
//! | file | what |
//! |---|---|
//! | [`define`] | `PARTITION BY`, `PARTITION OF`, bounds |
//! | [`attach`] | `ATTACH PARTITION`, `DETACH PARTITION`, what a partition needs to be one |
//! | [`alter`] | `ALTER TABLE`, indexes: changes of the parent that reach its partitions |
//! | [`referred`] | foreign keys that refer to a partition that is detached |

mod alter;
mod attach;
mod define;
mod referred;

use meridian_catalog::TableRef;
use meridian_datum::{Result, SqlError, SqlState};

pub(super) use define::refuse_no_inherit;

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn not_partitioned(table: &TableRef) -> SqlError {
    invalid(format!("table \"{}\" is not partitioned", table.name))
}

/// A partition is temporary exactly if its parent is.
fn check_persistence(verb: &str, is_temporary: bool, parent: &TableRef) -> Result<()> {
    if is_temporary == parent.id.is_temporary() {
        return Ok(());
    }
    let (own, other) = if is_temporary { ("temporary", "permanent") } else { ("permanent", "temporary") };
    let message =
        format!("cannot {verb} a {own} relation as partition of {other} relation \"{}\"", parent.name);
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
}
