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
mod commit;
pub(crate) mod committer;
mod consistency;
mod copy;
mod follow;
mod gossip;
mod lock_wait;
mod lost;
pub(crate) mod merging;
mod monitor;
mod node;
mod outcome;
mod own;
mod refusals;
mod state;
mod txn;

pub(crate) use consistency::Availability;
pub(crate) use copy::LocalCopy;
pub use lost::{describe_uncommitted, describe_write};
pub use monitor::CopiesStatus;
pub(crate) use node::NodeCopies;
