//! Committed changes as PostgreSQL's output plugins send them: `pgoutput` in protocol versions 1 to 4, `wal2json` and
//! `test_decoding`.
//!
//! ```text
//!   changes of each source, by (commit timestamp, key)
//!     -> merge      one sequence of all sources, cut into transactions
//!     -> output     begin, rows, truncations, messages and commit, as a plugin encodes them
//!     -> frames     with their places in the stream, as the body of CopyData
//! ```
//! The crate reads nothing, sends nothing and has no clock. Places in a stream are commit timestamps ([`Lsn`]), so any node can go
//! on with the stream of another.
//!
//! Invariants: all rows of one commit timestamp lie between one Begin and its Commit. The places of commits ascend, and those of a
//! transaction's rows are below the place of its commit, though not above those of earlier commits.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod details;
mod frames;
mod lsn;
mod merge;
mod messages;
mod order;
mod output;
mod pgoutput;
mod plugin;
mod test_decoding;
mod wal2json;

pub use details::{ColumnDetails, TableDetails, TypeWords};
pub use frames::{FeedbackError, Reply, keepalive, parse_reply, xlog_data};
pub use lsn::{Lsn, postgres_micros};
pub use merge::{Merge, Next, Piece, SourceChange};
pub use messages::{Encoder, Relation, RelationColumn, ReplicaIdentity, TypeName, rendered};
pub use order::{Freed, RowChange, UniqueValues, in_order, order_updates};
pub use output::{Output, StreamMessage};
pub use pgoutput::PgOutput;
pub use plugin::Plugin;
pub use test_decoding::TestDecoding;
pub use wal2json::Wal2Json;
