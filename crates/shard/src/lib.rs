//! One replica of a shard: locks, transactions and safe time over a Paxos group.
//!
//! [`Replica`] is a sans-IO state machine: [`Replica::step`] takes an [`Input`] and the moment, and appends to
//! [`Outputs`] what its driver shall do. It knows nothing of sockets, threads, clocks, disks, SQL or other shards:
//! reading its data engine goes through a `Reader` that is passed in, and work that crosses shards leaves as
//! [`Recovery`].
//!
//! ```text
//!   requests --> locks (volatile, leader) --> timestamps --> log (Paxos) --> apply gate --> data engine --> replies
//!                wound-wait                   I-5            I-2, I-3        commit wait    MVCC            I-7
//! ```
//!
//! | file | subject |
//! |---|---|
//! | `message.rs`, `driver.rs` | the API |
//! | `replica.rs` | dispatch, Paxos plumbing, role changes |
//! | `leader.rs` | the leader's volatile state |
//! | `commit.rs` | registration, locks, one-shard commit, rollback |
//! | `stage.rs`, `loads.rs`, `marks.rs` | writes that come ahead of their commit |
//! | `hidden_locks.rs` | the locks of loads, which the lock table does not list |
//! | `overlay.rs` | locks released at proposal, and reads of proposed writes |
//! | `participant.rs`, `coordinator.rs` | the two sides of two-phase commit |
//! | `checks.rs`, `conclude.rs` | checks that come with a commit; outcomes that cost no round |
//! | `timestamp.rs` | assignment, floor, closed timestamps |
//! | `closed_vote.rs` | votes of followers, and what a replica tells gateways about itself |
//! | `reads.rs` | locking, strong, leader and follower reads |
//! | `skip_locked.rs` | SKIP LOCKED |
//! | `fetch.rs`, `deferred.rs` | reads that need the disk, and the requests that wait for them |
//! | `window.rs` | reads that do not lock the replica |
//! | `recent.rs` | validation of lock-free reads |
//! | `apply.rs`, `state.rs` | the replicated state machine |
//! | `command.rs`, `codec.rs` | what is persisted |
//! | `split.rs`, `hand_over.rs`, `membership.rs` | splits, change of leader, change of members |
//! | `merge.rs`, `absorb.rs` | merges: the leaders' steps, and what their entries do |
//! | `scrub.rs`, `survival.rs` | replicas that differ, and a majority that is lost |
//! | `fill.rs` | versions beneath newer ones: backfills |
//! | `standby` | versions of another site: ingests and rewinds |
//! | `abandon.rs` | removal of unreachable keys |
//! | `garbage.rs` | the horizon below which versions are not kept |
//! | `resting.rs`, `beats` | groups in which nothing happens |
//!
//! Invariants (see ARCHITECTURE.md): I-5 in `timestamp.rs`; I-6 in `apply.rs`, whose effects depend on the log alone;
//! I-7 by commit wait (`apply.rs`) and the Start rule (`timestamp.rs`); I-8 in `reads.rs`; I-9 in `coordinator.rs` and
//! `participant.rs`.
//!
//! Spanner (OSDI 2012), section 4.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod abandon;
mod absorb;
mod accepts;
mod apply;
mod archive;
mod base;
pub mod beats;
mod checks;
mod closed_vote;
mod codec;
mod command;
mod commit;
mod conclude;
mod config;
mod coordinator;
mod deferred;
mod driver;
mod epoch;
mod fetch;
mod fill;
mod garbage;
mod hand_over;
mod hidden_locks;
mod holds;
mod indexes;
mod leader;
mod load_files;
mod loads;
mod marks;
mod membership;
mod merge;
mod message;
mod outcomes;
mod overlay;
mod own_reads;
mod participant;
mod passing;
mod past;
mod planted;
mod purge;
mod quiet;
mod reads;
mod recent;
mod replica;
mod resting;
mod roll_call;
mod scrub;
pub mod shift;
mod sift;
mod skip_locked;
mod split;
mod stage;
mod standby;
mod state;
mod status;
mod survival;
mod timestamp;
mod unchanged;
mod window;
mod wounds;

pub use absorb::{NeighbourRead, Seal};
pub use codec::CodecError;
pub use config::Config;
pub use driver::*;
pub use epoch::Epoch;
pub use fetch::{Fetch, Fetched};
pub use holds::HeldLocks;
pub use membership::Stranger;
pub use meridian_paxos::Now;
pub use message::*;
pub use outcomes::OUTCOME_KEPT;
#[cfg(feature = "planted-bugs")]
pub use planted::Planted;
pub use reads::serve;
pub use replica::Replica;
pub use sift::Sifted;
pub use skip_locked::Picked;
pub use state::{
    StoredPosition, dataless_rows, initial_state, is_kept_by_witness, recover, replacement_state,
    skipped_state, stored_position,
};
pub use window::{Published, Window};
