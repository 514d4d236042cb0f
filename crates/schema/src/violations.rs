//! The errors of existing rows that violate a new constraint.

use meridian_catalog::TableDesc;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::Statement;
use meridian_plan::partition::{DEFAULT_PARTITION_CHECK, PARTITION_CHECK, UNREFERENCED_CHECK};

/// 23502: an existing row violates a new NOT NULL.
#[cold]
pub(crate) fn has_nulls(stmt: &Statement, table: &TableDesc, column: &str) -> SqlError {
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    SqlError::new(SqlState::NOT_NULL_VIOLATION, message)
        .with_table(stmt.catalog.schema_name(table), table.name.clone())
        .with_column(column)
}

/// An existing row violates a new CHECK or partition bound (23514), or refers to a partition being removed (23503).
#[cold]
pub(crate) fn is_violated(stmt: &Statement, table: &TableDesc, check: &str) -> SqlError {
    if let Some(column) = check.strip_prefix(meridian_catalog::NOT_NULL_CHECK) {
        return has_nulls(stmt, table, column);
    }
    if let Some((partition, key)) = check.strip_prefix(UNREFERENCED_CHECK).and_then(|c| c.split_once('\0')) {
        let message = format!("removing partition \"{partition}\" violates foreign key constraint \"{key}\"");
        return SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .with_detail(format!("A key in it is still referenced from table \"{}\".", table.name))
            .with_table(stmt.catalog.schema_name(table), table.name.clone())
            .with_constraint(key);
    }
    if check == meridian_plan::partition::EMPTY_CHECK {
        let message = format!("could not convert table \"{}\" to a view because it is not empty", table.name);
        return SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    }
    let own = match check {
        PARTITION_CHECK => {
            Some(format!("partition constraint of relation \"{}\" is violated by some row", table.name))
        }
        DEFAULT_PARTITION_CHECK => Some(format!(
            "updated partition constraint for default partition \"{}\" would be violated by some row",
            table.name
        )),
        _ => None,
    };
    if let Some(message) = own {
        return SqlError::new(SqlState::CHECK_VIOLATION, message)
            .with_table(stmt.catalog.schema_name(table), table.name.clone());
    }
    let message =
        format!("check constraint \"{check}\" of relation \"{}\" is violated by some row", table.name);
    SqlError::new(SqlState::CHECK_VIOLATION, message)
        .with_table(stmt.catalog.schema_name(table), table.name.clone())
        .with_constraint(check)
}
