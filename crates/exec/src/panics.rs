//! A panic in SQL fails its statement, and nothing else.

use std::any::Any;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use meridian_datum::{Result, SqlError};

/// Runs a statement or a part of a job, and turns a panic in it into XX000. The caller undoes the work as after any error.
/// The panic hook has logged the place.
///
/// # Errors
/// The errors of the work, and XX000 for a panic.
pub fn contained<T>(work: impl Future<Output = Result<T>>) -> impl Future<Output = Result<T>> {
    AssertUnwindSafe(work).catch_unwind().map(|done| done.unwrap_or_else(|panic| Err(error_of(panic))))
}

fn error_of(panic: Box<dyn Any + Send>) -> SqlError {
    match panic.downcast::<SqlError>() {
        Ok(error) => *error,
        Err(_) => SqlError::internal("this statement has met a bug of the server")
            .with_hint("The log of the node has the place. Please report it with the statement."),
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::{Datum, SqlState};

    use super::*;

    #[tokio::test]
    async fn values_of_two_types_are_not_compared() {
        let compared = contained(async { Ok(Datum::Date(1) < Datum::TimestampTz(1)) }).await;
        assert_eq!(compared.unwrap_err().state, SqlState::INTERNAL_ERROR);
    }

    #[tokio::test]
    async fn rows_with_fields_of_two_types_are_the_statements_mistake() {
        let row = |field| Datum::Record([field].into());
        let compared = contained(async { Ok(row(Datum::Int(1)) == row(Datum::from("1"))) }).await;
        assert_eq!(compared.unwrap_err().state, SqlState::DATATYPE_MISMATCH);
    }
}
