//! Sequences: values that all nodes draw together, and that no ROLLBACK gives back (docs/decisions/0040).
//!
//! The counter is a record of the store (`store`). A rare call commits one value. Under steady use a node leases a range
//! for a second (`lease`), renews it, and puts the rest back when the calls end (`grants`). The lease of an ordered
//! sequence is exclusive: the record names its *holder*, which other nodes ask for values (`node`, `message`, `serve`).
//!
//! **O-1: a draw from an ordered sequence that begins after another has returned continues behind it.** Only the holder
//! gives values, and only within its lease. Any other node that changes the record first locks it, and then recalls the
//! holder or outwaits the lease (`recall`, `set`).
//!
//! In a database with regions the counter lies beside its table, or has a part in each region (`terms`, `warm`).
//!
//! The session knows `currval` and `lastval`, and counts temporary sequences (`session`). A retry reuses the values of
//! the first attempt as far as O-2 allows (`retry`).

mod barging;
mod grants;
mod lease;
mod message;
mod node;
mod pool;
mod recall;
mod retry;
mod row_ids;
mod serve;
mod session;
mod set;
mod store;
mod terms;
mod warm;

pub use message::Request as SequenceRequest;
pub use node::NodeSequences;
pub use retry::Drawn;
pub use row_ids::NodeRowIds;
pub use session::{CurrentValues, SessionSequences};
pub(crate) use warm::Warming;
