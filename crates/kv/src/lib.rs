//! The gateway: how a node reads and writes the shards, wherever they are.
//!
//! It implements `meridian-kv-api` on top of [`meridian_rpc::ShardClient`]. It routes keys to shards, follows splits
//! and leader changes, buffers writes, drives two-phase commit and picks replicas for snapshot reads.
//!
//! It has no durable state. Its shard map is a cache, which redirects from the shards correct. If the node dies, the
//! shards finish its transactions by themselves.
//!
//! ```text
//!   Kv::begin            Kv::begin_read_only          Cluster
//!      |                        |                        |
//!    txn ---- reads ---> read <- snapshot              admin
//!      |                  |                              |
//!    commit, one_round,   |        recovery (called by shards' leaders)
//!    two_phase            |           |                  |
//!      |                  |           |                  |
//!      +-----------> call: one shard, its leader, redirects, pauses
//!                         |
//!                      router: key -> shard, leader hint  <-- meta: the shard map in the system keyspace
//! ```
//!
//! What it deliberately does not know: SQL, locks, logs, and which requests a shard serialises how.
//!
//! Invariants:
//! - a request that may have been carried out is sent again only if it is idempotent; an unanswered `Commit` or
//!   `Decide` is followed by `QueryOutcome`, and only by that;
//! - `Decide` is sent only after every participant has voted, and no participant is told of a commit before the
//!   coordinator answered that it has it on record (I-9);
//! - a transaction aborts if its registration at a shard changes;
//! - the timestamp of a snapshot is chosen once.
//!
//! Sources: Spanner (OSDI 2012) sections 4.1.2 to 4.2.2.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod abandon;
mod added_replicas;
mod admin;
mod admission;
mod ahead;
mod annotations;
mod announce;
mod call;
mod changes;
mod checks;
mod chosen_leaders;
mod commit;
mod conclude;
mod deadlock;
mod departure;
mod fill;
mod fragment;
mod gateway;
mod geography;
mod heartbeat;
mod hedge;
mod ids;
pub mod lessees;
mod limits;
mod load;
mod map_queue;
mod margin;
mod members;
mod membership;
mod merge;
mod meta;
mod metered;
pub mod moves;
mod near;
mod near_quorum;
mod node_admin;
pub mod nodes;
mod one_round;
mod outcome;
mod own_replicas;
mod plain;
mod planted;
pub mod presence;
mod read;
mod recovery;
mod relocation;
mod repair;
mod rescue;
mod reserved;
mod resettle;
mod residence;
mod round;
mod router;
mod scrub;
mod series;
mod shard_update;
mod shifted;
mod show_fills;
mod site;
mod snapshot;
mod split;
mod surveys;
mod sweep;
#[cfg(test)]
mod tests;
mod traffic;
mod trusted;
mod two_phase;
mod txn;
mod unserved;
mod urgency;
mod versions;
mod wait_limits;
mod waits;

pub use added_replicas::AddedReplicas;
pub use admin::ClusterAdmin;
pub use gateway::{Clock, Gateway, GatewayConfig};
pub use meridian_shard::Digest;
pub use meta::{ROOT_GROUP, decode_descriptor, encode_descriptor};
pub use node_admin::{NodeAdmin, NodeLoad, NodeReport};
#[cfg(feature = "planted-bugs")]
pub use planted::Planted;
pub use recovery::Recoverer;
pub use rescue::VOTERS;
pub use resettle::Chooser;
pub use residence::{Placing, Residence};
pub use shifted::ClampRecord;
pub use site::{FrontierNews, SITE_LEASE, SpanRecord, StoredRuns, is_alone_site};
pub use urgency::Urgency;
pub use versions::{LeaseEnd, Rewind};
