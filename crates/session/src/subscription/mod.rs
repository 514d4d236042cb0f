//! Subscriptions: a database follows what another server publishes.
//!
//! ```text
//!   statements   CREATE, ALTER and DROP SUBSCRIPTION
//!   follow       one node follows each subscription: copies tables, then takes in changes
//!   identity     whether the publisher still has the history that was followed
//!   resent       the same for PostgreSQL, by the transactions that it sends again
//!   lag          how far the tables are behind the publisher
//!   regions      the regions of rows that another Meridian cluster publishes
//!   apply        changes as statements of a session, with the place that they end at
//! ```
//! The rows of a transaction and its place are committed together (see [`Subscription`](meridian_catalog::Subscription)).

mod apply;
mod confirm;
mod follow;
mod identity;
mod lag;
mod regions;
mod resent;
mod rights;
mod statements;
#[cfg(test)]
mod tests;

use meridian_datum::{SqlError, SqlState};
use meridian_publisher::PublisherError;

/// What a publisher says, as an error of a statement.
fn publisher_error(error: PublisherError) -> SqlError {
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
fn quoted_list(names: &[String], quote: char) -> String {
    let double = format!("{quote}{quote}");
    let quoted = names.iter().map(|name| format!("{quote}{}{quote}", name.replace(quote, &double)));
    quoted.collect::<Vec<_>>().join(", ")
}
