//! What the tests that need a running server share: a client for sqllogictest, and real clusters as child processes.
//!
//! The crate drives the product from outside only: it starts the `meridian` binary and speaks the Postgres protocol.

#![allow(clippy::unwrap_used, reason = "a test harness stops at the first surprise")]

pub mod available_drill;
mod cached;
pub mod chaos;
mod client;
mod cluster;
pub mod differential;
pub mod floor;
pub mod growth;
pub mod isolation;
mod network;
pub mod outages;
mod poller;
mod processes;
mod records;
pub mod regions_drill;
mod routes;
mod score;
mod sites;
mod skips;
pub mod standby_drill;

pub use cached::run_file_cached;
pub use client::{SltClient, SltError, run_file};
pub use cluster::{Cluster, ClusterKind, connect, eventually, meridian_binary, package_folder};
pub use network::Network;
pub use records::record_file;
pub use routes::{Relay, Route};
pub use score::{Score, score_file};
pub use sites::Sites;
pub use skips::{skip, skip_outside_data};
