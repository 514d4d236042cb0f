//! The parts of logical replication that need no connection: its commands' grammar, slots, and the change log.

pub mod command;
pub(crate) mod functions;
pub mod keeper;
pub mod lifecycle;
pub mod plugin;
mod upkeep;
