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
use meridian_datum::{SqlError, SqlState};

pub(super) use define::refuse_no_inherit;

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn not_partitioned(table: &TableRef) -> SqlError {
    invalid(format!("table \"{}\" is not partitioned", table.name))
}
