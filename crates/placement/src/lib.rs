//! Where the replicas of shards should be.
//!
//! ```text
//!   reports of the nodes ──> Cluster: sums, and what is to be mended ──> Cluster::next: one move, and why
//! ```
//! A move comes from the first of these that asks for one:
//!
//! 1. a member is on a node that is lost: fewest living voters first,
//! 2. a shard has more or fewer voters or witnesses than its [`Policy`] wants, or fewer than three where that names no number,
//! 3. a voter is in another region than the policy wants,
//! 4. two voters share a machine or a zone although there is another,
//! 5. a copy or a region that reads the shard has no replica, or a read-only one is not needed,
//! 6. a disk is nearly full,
//! 7. a node holds a tenth more than its share of the cluster's bytes, of its region's or of its zone's.
//!
//! Moves for work (`work.rs`) come before the last two. A node sends and takes two copies at a time.
//!
//! All but the first wait while a large transaction writes to the shard.
//!
//! Leaders go home ([`Cluster::hand_overs`]) and leave overloaded nodes ([`Cluster::ease`]) apart from that: that moves no data.
//!
//! There is no clock, no network and no randomness in here, and no plan is kept: each move is decided on the newest reports,
//! and the caller, which carries moves out, says when one begins and ends. Invariants, asserted by [`Cluster::begin`]:
//!
//! - a move goes to a living node that has no member of the shard, or, one that lacks only its vote;
//! - a shard without a living quorum is left alone: moving needs one.
//!
//! Evening out ends: a replica goes only to a node that stays the emptier one of the two, so each move makes the sum of the
//! squares of what nodes hold smaller. Only a nearly full disk gives to any node with room to spare, and it takes nothing
//! that would fill it again.

mod area;
mod cluster;
mod copies;
mod count;
mod even;
mod first;
mod idle;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod load_trial;
mod mend;
mod planted;
mod policy;
mod sets;
mod spare;
mod spread;
#[cfg(any(test, feature = "planted-bugs"))]
pub mod trial;
mod view;
mod work;

pub use cluster::Cluster;
pub use copies::{Candidate, choose_copies};
pub use first::Nodes;
#[cfg(feature = "planted-bugs")]
pub use planted::Planted;
pub use spare::{Followed, has_spare_capacity, part_of_share, share_processors};
pub use view::{Away, Move, NodeState, NodeView, Place, Policy, ShardView, Votes, Why};
pub use work::{Eased, Strain};

#[cfg(test)]
mod lookups;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod tests;
