//! The tentative writes of available tables, without I/O. A write is bytes to this crate. `meridian-session` drives it.
//!
//! ```text
//!   Author ── write ──> disk ──> Log ── showable ──> the copy's tentative state
//!                        ^        | └── pending ───> the committer
//!                        |        v
//!                        +───── Gossip <──> other copies, and nodes that keep hints
//! ```
//!
//! Sources: Bayou (SOSP 1995) for tentative and committed writes; Dynamo (SOSP 2007) for quorums and hints.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod author;
mod gossip;
mod log;
pub mod merge;
mod message;
pub mod planted;
#[cfg(test)]
mod simulation;
mod vector;
mod write;

pub use author::Author;
pub use gossip::{Gossip, Peer};
pub use log::Log;
pub use message::{Message, Status};
pub use vector::{Context, Dot, Origin, Stamp, VersionVector};
pub use write::{WRITE_BYTES_MAX, Write};
