//! Sequences: values that are drawn one after another, by all nodes together, and given back by no ROLLBACK.
//!
//! The counter is a record of the store. A node takes values from it in transactions of its own (`node`), one at a time while
//! calls are rare, so that all nodes together count 1, 2, 3. Where calls come quickly it takes more and more at once, and
//! puts back what is left when they end. Values that were taken ahead are good for a second: who sets a sequence locks the
//! record and waits for that, so that no value is given twice.
//!
//! In a database with regions the counter lies beside its table, or has a part in each region (`store`, `warm`).
//!
//! Temporary sequences are counted by their session alone.
//!
//! The session (`session`) knows what `currval` and `lastval` answer, and what the statement at hand has drawn: run again
//! after a conflict, it draws the same.

mod barging;
pub mod node;
mod row_ids;
mod session;
pub mod store;
mod warm;

pub use node::NodeSequences;
pub use row_ids::NodeRowIds;
pub use session::{Drawn, SessionSequences};
pub(crate) use warm::Warming;
