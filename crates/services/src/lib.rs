//! The services of a node that its sessions use: settings, sequences, advisory locks, notifications, the audit log,
//! statistics, cached results and the copies of available tables.
//!
//! [`Services`] has one of each for the node, and a [`view::View`] has one session's share of them. Nothing here knows a
//! session's transaction, portals or plans, and nothing runs a statement.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
pub mod activity;
pub mod advisory;
pub mod audit;
pub mod available;
pub mod background;
pub mod cluster_settings;
pub mod conflicts;
pub mod copied;
mod fragment;
mod learner;
mod links;
pub mod modes;
pub mod node;
pub mod notices;
pub mod notify;
pub mod peers;
pub mod planted;
pub mod receipts;
pub mod reliances;
pub mod replication;
pub mod results;
pub mod role_limits;
pub mod sequences;
pub mod settings;
pub mod statistics;
mod system_rows;
pub mod transaction_ids;
pub mod unattended;
pub mod usage;
pub mod view;
pub mod wall_clock;
pub mod written;

pub use node::{ServerSettings, Services};
