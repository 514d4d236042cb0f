//! Schema changes of partitioned tables.
//!
//! | file | what |
//! |---|---|
//! | [`define`] | `PARTITION BY`, `PARTITION OF`, bounds |
//! | [`attach`] | `ATTACH PARTITION`, `DETACH PARTITION`, what a partition needs to be one |
//! | [`alter`] | `ALTER TABLE`, indexes: changes of the parent that reach its partitions |
//! | [`constraints`] | new constraints and indexes beside those that a partition has already |
//! | [`referred`] | foreign keys that refer to a partition that is detached |

mod alter;
mod attach;
mod constraints;
mod define;
mod referred;

use meridian_catalog::{ColumnId, PartitionKey, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

pub(super) use define::refuse_no_inherit;

/// `true` if the table's partition key has this column, or an expression that reads it.
pub(super) fn is_in_key(table: &TableRef, column: ColumnId) -> bool {
    let Some(own) = table.columns.iter().find(|c| c.id == column) else { return false };
    let reads =
        |text: &str| super::alter_rename::renamed(text, &own.name, &own.name).is_ok_and(|new| new.is_some());
    table.partitioning.iter().flat_map(|partitioning| &partitioning.keys).any(|part| match part {
        PartitionKey::Column(id) => *id == column,
        PartitionKey::Expression { text, .. } => reads(text),
    })
}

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
