//! Partitioned tables: their definition, their changes, their rows.
//!
//! | file | what |
//! |---|---|
//! | [`define`] | `PARTITION BY`, `PARTITION OF`, bounds |
//! | [`attach`] | `ATTACH PARTITION`, `DETACH PARTITION`, what a partition needs to be one |
//! | [`alter`] | `ALTER TABLE`, indexes: changes of the parent that reach its partitions |
//! | [`referred`] | foreign keys that refer to a partition that is detached |
//! | [`rows`] | queries and writes |

mod alter;
mod attach;
mod define;
mod referred;
mod rows;

use meridian_catalog::TableRef;
use meridian_datum::{SqlError, SqlState};

pub(super) use define::{checks, refuse_own_checks};

use super::Binder;

impl Binder<'_> {
    /// Whether a name has ONLY before it.
    pub(super) fn is_only(&self, at: u32) -> bool {
        at > 0 && self.only.contains(&at)
    }

    /// Whether a write to the table goes to its partitions.
    pub(super) fn spreads(&self, table: &TableRef) -> bool {
        table.partitioning.is_some() && !self.writes_only
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn not_partitioned(table: &TableRef) -> SqlError {
    invalid(format!("table \"{}\" is not partitioned", table.name))
}
