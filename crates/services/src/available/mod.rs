//! Available transactions, and the copies that serve them (docs/decisions/0090).
//!
//! ```text
//!   session ── CopyTxn ── commit ──> own ──> log on disk ──> gossip ──> other copies
//!                 |                   |        |     └─────> committer ──> the store
//!                 v                   v        v                              |
//!               State <────────────── + <── follow <──────── Base <───────────+
//! ```
//! A [`state::State`] is immutable. Two tasks replace a copy's state: `own` adds the node's writes, and `follow` adds
//! those of other nodes and moves to newer bases. Nothing on the way of an available statement waits for a leader, a
//! lease or a sure clock, unless the client has asked for a quorum.

mod base;
pub mod committer;
mod copy;
mod follow;
mod gossip;
mod lock_wait;
mod lost;
pub mod merging;
mod monitor;
pub mod node;
pub mod outcome;
pub mod own;
pub mod state;
pub mod txn;

pub use copy::LocalCopy;
pub use lost::{describe_uncommitted, describe_write};
pub use monitor::CopiesStatus;
pub(crate) use node::NodeCopies;
