//! A server whose changes are followed, as PostgreSQL's subscribers do: PostgreSQL, or another cluster.
//!
//! ```text
//!   target       where it is, and who asks: host=... dbname=...
//!   connection   login, queries, COPY, the stream of changes      tls   encryption
//!   changes      what the messages of the plugin pgoutput say
//! ```
//! The crate knows nothing of tables and types: values are texts.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod changes;
mod connection;
mod error;
mod target;
#[cfg(test)]
mod tests;
mod tls;

pub use changes::{Change, Column, Remote, Row, Value, commit_time, decode};
pub use connection::{Completion, Connection, Stream, Streamed};
pub use error::PublisherError;
pub use target::{Keepalive, ServerKind, Target, TlsMode};
pub use tls::encrypt;

/// The beginning of the name that an import gives to its subscription, publication and slot.
pub const IMPORT_PREFIX: &str = "meridian_import_";
