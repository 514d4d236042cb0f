//! LISTEN and NOTIFY (docs/decisions/0045).
//!
//! ```text
//!   NOTIFY ── with its transaction ──> queue of the database ── read by each node that listens ──> Feed ──> its sessions
//!     └── after the commit: a hint to these nodes
//! ```
//! - `node`: what the sessions of a node share: its place in the queues, the latest notifications, hints;
//! - `feed`: the notifications of one database as the node has read them;
//! - `lanes`, `merge`: in a database with regions, notifications go into a lane for each region instead of the queue,
//!   and each node that listens merges the lanes (docs/decisions/0045). The queue then only says which nodes
//!   listen;
//! - `channels`: which sessions a notification wakes;
//! - `session`: what a session does around its commits, and what it hands to its client.
//!
//! Invariants: a session is told what was committed after its LISTEN, in the order of the commits, each once, and only between its
//! transactions. A session that may have missed something ends.

mod channels;
pub mod feed;
pub mod lanes;
pub mod listening;
pub mod merge;
pub mod node;

pub use node::NodeNotifications;
