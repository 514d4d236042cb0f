//! Finds the row that has failed a validation, for the error's detail.

use meridian_catalog::TableDesc;
use meridian_datum::{Batch, Result, SqlError};
use meridian_exec::Statement;

/// `true` for an error that a row's values cause: a data exception, a violated constraint, or RAISE in a function.
pub(crate) fn is_of_row(error: &SqlError) -> bool {
    ["22", "23", "P0"].iter().any(|class| error.state.code().starts_with(class))
}

/// Runs `check` on rows of `table`. Checks work on whole columns, so the row of an error is found by bisection.
pub(crate) async fn naming_row<T, F: Future<Output = Result<T>>>(
    statement: &Statement,
    table: &TableDesc,
    rows: &Batch,
    check: impl Fn(Batch) -> F,
) -> Result<T> {
    let error = match check(rows.clone()).await {
        Err(error) if is_of_row(&error) && !rows.is_empty() => error,
        outcome => return outcome,
    };
    let repeats = |outcome: Result<T>| {
        outcome
            .is_err_and(|e| e.state == error.state && e.message == error.message && e.detail == error.detail)
    };
    let mut suspects = 0..rows.len();
    while suspects.len() > 1 {
        let middle = suspects.start + suspects.len() / 2;
        if repeats(check(rows.slice(suspects.start..middle)).await) {
            suspects.end = middle;
        } else {
            suspects.start = middle;
        }
    }
    // A volatile expression may not fail again.
    if !repeats(check(rows.slice(suspects.clone())).await) {
        return Err(error);
    }
    Err(statement.name_row(error, table, &rows.row(suspects.start)))
}
