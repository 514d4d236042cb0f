//! A member of a cluster, put together: replicas, gateway, catalog, sessions.
//!
//! What it stands on is given to it: engines, a clock, a network, and the way to other nodes' operators' side
//! ([`meridian_kv::NodeAdmin`]). The server gives it RocksDB, gRPC and the time of this machine; the simulation of whole
//! nodes gives it memory, a network of its own and virtual time. From here up to the SQL port both run the same code.
//!
//! ```text
//!   engines, clock, transport -> node (replicas) -> gateway -> catalog -> sessions -> (SQL port)
//! ```
//! How a cluster comes about, and how a node takes the place of a lost one, is here too: `bootstrap`, `succession`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod autonomy;
mod bootstrap;
mod copies;
mod countdown;
mod every_node;
mod give_up;
mod global;
mod goals;
pub mod health;
mod keepers;
mod leaders;
mod member;
mod merges;
mod placement;
mod policy;
mod records;
mod roles;
mod salvaged;
mod scrubs;
mod shard_map;
mod site;
mod statistics;
mod status;
mod storage;
mod succession;
mod vacuum;
mod versions;

pub use bootstrap::{SYSTEM_GROUP, USER_GROUP, number, requests};
pub use copies::{Copies, describe_logs};
pub use countdown::Countdown;
pub use member::{Member, MemberConfig};
pub use meridian_kv::nodes::Decommissioned;
pub use policy::REGIONS_TO_SURVIVE;
pub use versions::{folder_version, raise_folder};

/// Why a node may not take part in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// It was decommissioned.
    #[error(transparent)]
    Decommissioned(#[from] Decommissioned),
    /// Its build does not speak the cluster's version.
    #[error(transparent)]
    NotSpoken(#[from] meridian_types::NotSpoken),
}
