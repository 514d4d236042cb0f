//! CREATE, ALTER and DROP SUBSCRIPTION, and the checks that they share with the workers of `meridian_background`.

mod dependents;
pub mod rights;
mod statements;

use meridian_datum::SqlError;
use meridian_datum::SqlState;
use meridian_publisher::PublisherError;

/// What a publisher says, as an error of a statement.
pub fn publisher_error(error: PublisherError) -> SqlError {
    match error {
        PublisherError::Target(message) => {
            let message = format!("invalid connection string syntax: {message}");
            SqlError::new(SqlState::SYNTAX_ERROR, message)
        }
        PublisherError::Io(e) => {
            let message = format!("could not connect to the publisher: {e}");
            SqlError::new(SqlState::CONNECTION_FAILURE, message)
        }
        silent @ PublisherError::Silent => SqlError::new(SqlState::CONNECTION_FAILURE, silent.to_string()),
        other => SqlError::new(
            SqlState::CONNECTION_FAILURE,
            format!("the publisher does not do what it is asked: {other}"),
        ),
    }
}

/// Names in a list that the publisher reads.
pub fn quoted_list(names: &[String], quote: char) -> String {
    let double = format!("{quote}{quote}");
    let quoted = names.iter().map(|name| format!("{quote}{}{quote}", name.replace(quote, &double)));
    quoted.collect::<Vec<_>>().join(", ")
}
