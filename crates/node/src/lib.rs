//! The store of one node: the threads and queues around the shard replicas.
//!
//! Replicas are state machines without I/O ([`meridian_shard::Replica`]). This crate supplies the rest: the engines,
//! the clock, the transport, the lock around each replica, and the table of pending requests.
//!
//! ```text
//!   gateway --call--> [cell lock] step ---answer---------------------------> gateway
//!   transport ------> [cell lock] step --+-- send ------------------------> transport
//!   timer ----------> [cell lock] step   +-- persist --> turn: one write, one fsync for all groups
//!   turn -----------> [cell lock] step   +-- apply ----> turn: data engine, buffered (big ones: apply thread)
//! ```
//! A replica has no input queue. A request runs on its caller's thread, or on the loop that reads it from another node.
//! Paxos messages, ticks and the step after an fsync run on the group's *turn*. An uncontended read thus costs a
//! function call. A [`Driver`] carries out what the turns decide: [`Threads`] in production, [`Simulated`] by a seed.
//!
//! What it does not know: transactions, SQL, routing by key (a gateway's business; cross-shard recovery is handed to a
//! [`RecoveryHandler`]), and how a message looks on the wire.
//!
//! Invariants:
//! - a replica's lock is never held across an fsync, an await or another replica's step;
//! - a message that depends on a log write is sent only once the write is durable (**I-3**, see `turn::decide`);
//! - the log is truncated only up to the slot that the data engine has made durable;
//! - no batch is applied once the disk has failed, so the applied slot never passes a batch that is missing (**I-6**);
//! - nothing is written after [`Node::stop`].
//!
//! A panic in a step ends the process.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod actions;
mod background;
mod clock;
mod copies;
mod counters;
mod demand;
mod disk;
mod dispatch;
mod drain;
mod driver;
mod heat;
mod host;
mod housekeeping;
mod inner;
mod load;
mod local;
mod node;
mod peers;
mod planted;
mod repair;
mod replicas;
mod scans;
mod simulated;
mod snapshots;
#[cfg(test)]
mod tests;
mod threads;
mod turn;
mod upkeep;

pub use actions::Work;
pub use background::Hurry;
pub use clock::ceiling::{CeilingFile, CeilingStore};
pub use clock::chronyd::DEFAULT_CHRONYD;
pub use clock::keeping::needs_utc;
pub use clock::oscillator::{Oscillator, detects_migrations};
pub use clock::system_clock::{CheckedMaster, KernelClock};
pub use clock::{ClockPolicy, NodeClock, SimulatedMaster, TimeMaster, machine_time};
pub use copies::CopyStore;
pub use counters::{Counter, Counters};
pub use disk::damage::{record_holes, recorded_holes, verify_log};
pub use disk::health::DiskHealth;
pub use disk::log_store::check_promises;
pub use disk::{lost_entries, odd_rows, shift};
pub use driver::{DiskOp, Driver, Worker};
pub use heat::Remedy;
pub use housekeeping::CLOSE_AHEAD_INTERVAL;
pub use local::{LocalNetwork, LocalTransport};
pub use meridian_kernel::{give_way, give_way_as};
pub use meridian_truetime::{Source, SourceSet};
pub use node::{Node, NodeConfig, NodeOptions};
pub use peers::draws::DrawHandler;
pub use peers::marks::{has_drawn, heard_marks};
#[cfg(feature = "planted-bugs")]
pub use planted::Planted;
pub use repair::Damage;
pub use replicas::RecoveryHandler;
pub use scans::{FragmentTurn, NoTurn};
pub use simulated::{DiskModel, InstantDisk, Simulated};
pub use threads::Threads;
pub use upkeep::garbage::Horizons;
pub use upkeep::vacuum::FillBound;
