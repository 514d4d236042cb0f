//! Advisory locks of this node's sessions (docs/decisions/0021).
//!
//! ```text
//!   SessionLocks   what one session has and how often, by session and by transaction
//!   NodeLocks      the node's incarnation as a holder, its lease, and what is left to be given up
//!   far            the same in a cluster of several regions: one command for each change, and no wait for a release
//! ```
//! Each acquisition and each release is a small transaction on the lock's row. Sessions wait by looking at the row; who
//! gives a lock up grants it to the next one in the same transaction, and wakes the sessions of its own node.
//!
//! Work that runs again has its locks once. A retry keeps the locks, and sets only their counts back. The next attempt
//! finds its calls done, and the transaction's end releases the locks that it has not asked for again. Locks of a
//! transaction end with it, or with a rollback to a savepoint from before their first call.
//!
//! Invariants: nothing that a session's transactions commit while it has a lock takes effect after its holder's lease; a
//! holder's lease is extended only by a transaction that commits before its end, so that nobody sees it end and grow again.

mod far;
pub mod node;
mod session;

pub use node::NodeLocks;
pub use session::{LockCounts, SessionLocks, Wanted};
