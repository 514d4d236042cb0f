//! The ids of `pg_current_xact_id`, and the snapshots that list them (docs/decisions/0190). The store uses neither.
//!
//! O-4: a transaction that a snapshot calls finished has committed by the snapshot's timestamp, or never will. Later
//! snapshots agree.

mod dense;
mod registry;
pub(crate) mod snapshot;

pub use registry::{TransactionId, TransactionIds};
pub use snapshot::{Taken, serve};
