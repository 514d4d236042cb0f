//! Constraints on a new column that is NULL in every existing row. No row has to be read for them.

use meridian_catalog::{ColumnId, ForeignKeyDesc, Matching, TableDesc};
use meridian_datum::Datum;
use meridian_exec::Statement;
use meridian_exec::for_schema::Row;
use meridian_plan::Expr;

/// `true` if `table` has this column, `stored` lacks it, and existing rows read it as NULL. No row must have moved.
fn is_null(stored: &TableDesc, table: &TableDesc, id: ColumnId) -> bool {
    stored.columns.iter().all(|c| c.id != id)
        && table.columns.iter().any(|c| c.id == id && c.missing.is_none())
}

/// `true` if no existing row refers to a parent by this key.
pub(crate) fn refers_to_nothing(stored: &TableDesc, table: &TableDesc, key: &ForeignKeyDesc) -> bool {
    let is_null = |id: &ColumnId| is_null(stored, table, *id);
    match key.matching {
        Matching::Simple => key.columns.iter().any(is_null),
        Matching::Full => key.columns.iter().all(is_null),
    }
}

/// `true` if a check reads only such columns, and accepts their NULLs. `ids` has the columns by their ordinals in it.
pub(crate) async fn meet(
    statement: &Statement,
    (stored, table): (&TableDesc, &TableDesc),
    ids: &[ColumnId],
    check: &Expr,
) -> bool {
    let may_vary = check.any(&mut |e| match e {
        Expr::Column { index, .. } => !ids.get(*index).is_some_and(|id| is_null(stored, table, *id)),
        _ => matches!(e, Expr::Routine { .. }),
    });
    if may_vary || check.is_volatile() {
        return false;
    }
    let nulls = vec![Datum::Null; ids.len()];
    statement
        .ctx()
        .value(check, Row::Values(&nulls))
        .await
        .is_ok_and(|value| value.expect_bool() != Some(false))
}
