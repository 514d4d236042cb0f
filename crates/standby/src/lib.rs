//! Primary/backup replication between two clusters, without I/O: the records of a site, and the rules by which they
//! change. `meridian-site` drives the rules, and the gateway enforces the records.
//!
//! Sources: Viewstamped Replication (Oki, Liskov, 1988) for numbered views; Vertical Paxos (Lamport, Malkhi, Zhou,
//! 2009) for a service that decides them; Spanner, section 4.1.1, for leases in TrueTime.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod frontier;
pub mod planted;
mod records;
mod roles;
mod state;
pub mod view;

pub use records::{FrontierRecord, History};
pub use state::{Answering, Role, SiteState, Step};
