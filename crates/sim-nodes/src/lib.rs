//! Whole nodes under simulated network, disks and time: the code that runs in production from the SQL port down to the
//! engine, in one thread, with seeded faults, and clients that judge what they are told.
//!
//! `meridian-sim` simulates the cores, where every message is a step that the scheduler chooses; it is fast and knows the
//! invariants by name. Here is what it leaves out: the drivers around the cores, gateways, catalog, sessions, the wire.
//!
//! ```text
//!   workload clients --in-process streams--> SQL port, sessions, gateway, node --[`Network`]--> other nodes
//!        |                                        |            |
//!   history checker                      virtual clocks    memory engines, which a crash takes back to the last sync
//! ```
//!
//! *Time.* Every host (a node, or the clients) has an asynchronous runtime of its own, of one thread, whose clock stands
//! still unless it is told to go on. A [`World`] goes from millisecond to millisecond: it delivers what is due on the
//! network, then lets each host do all that it can at this moment, then moves its clock. Computing takes no time; waiting
//! does. A crash drops the runtime: every task ends where it waits.
//!
//! *Faults*, from a seed: crashes with loss of unsynced writes, of one node or of all; two nodes that come back at each
//! other's address; nodes that stand still and go on later without knowing; links that carry nothing in one direction or in both; single links that break or stall; turns that stand
//! still; disks that crawl or hang; messages that take long; clocks that are
//! off and drift; a time master that lies, drifts or stops; and operators who split and merge shards, hand over leadership, move
//! replicas and change the schema meanwhile.
//!
//! *What is checked.* The rules of the workload ([`meridian_workload`]), strict serializability of its history
//! ([`meridian_history`]), indexes against tables (`meridian.check_table`), the cores' assertions, that a node's log
//! holds all that its messages promise (I-3), that the cluster comes to
//! rest after all has healed, and that nothing is left then of what was dropped.
//!
//! *Moves* ([`moves`]) is a run of its own: replicas move at random while nodes die and restart, and each living node
//! must reach each shard that has a quorum. So is *setting back* ([`set_back`]): a node starts on an older copy of its
//! folder. And [`scrubs`]: the rows of one replica change behind its back. In [`voters`] operators move replicas and
//! decommission nodes at the same time, beside the placer.
//! [`copies`] cuts the copies of available tables apart.
//!
//! *Liveness.* [`liveness()`] writes while a fault lasts, and [`equally_slow`] finds leaders that move for nothing.
//! [`no_silent_outage`] mixes faults, and compares what is served with the alerts and with readiness.
//!
//! *Clocks.* In [`wrong_clocks()`] time sources jump, are set back, or differ between nodes. In [`future()`] a cluster
//! starts in the future, destroys nothing there, and comes back by a time shift. With a [`TimeSource`] the usual run
//! has keepers, and checks T-1.
//!
//! *Links.* [`sick_links()`] checks that leaders give way on lossy links alone, and that a third node bridges a cut.
//!
//! *Reads.* [`results`] checks the result cache (C-1), and [`ties`] tied requests (C-2). In [`cold_reads`] reads
//! wait for the disk while their replicas are removed (I-8). [`snapshots()`] checks `pg_current_snapshot()` (O-4).
//!
//! *Disks.* In [`bad_blocks()`] blocks go bad and are repaired from other replicas (I-10).
//!
//! *Regions.* [`globe()`] gives a test three regions with the world's delays, SQL sessions, cuts and the disks.
//! On it [`round_trips`] holds statements to their counts, and [`regional_histories`] cuts regions off.
//!
//! *Borders.* In [`merges()`] shards split and merge behind the backs of gateways, which crash around their commits.
//! [`short_borders()`] builds indexes across borders that are cut from keys.
//!
//! *Two sites.* [`sites`] runs a primary, its standby and a view service, with a network between the three.
//!
//! *Upgrades.* In all runs a node starts with a build that is drawn by lot, this one or the next; [`upgrades`] is a run that looks
//! whether they understand each other.
//!
//! *Determinism.* One seed gives one run as far as the code above the cores allows: there is one thread, and no real time.
//! Sessions draw from the seed, and `select!` is biased; something is left all the same, so that a failing seed nearly always
//! fails again, but may take a second try.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod bad_blocks;
mod cold_reads;
mod copies;
mod disk;
mod faults;
mod future;
mod globe;
mod hiccups;
mod host;
mod leftovers;
mod links;
mod liveness;
mod load_changes;
mod moves;
mod network;
mod operator;
mod own_time;
mod place;
mod planted;
mod poller;
mod results;
mod run;
mod scale;
mod scrubs;
mod set_back;
mod sick_links;
mod sites;
mod snapshots;
mod ties;
mod time;
mod upgrades;
mod voters;
mod wires;
mod world;
mod wrong_clocks;

pub use bad_blocks::bad_blocks;
pub use cold_reads::cold_reads;
pub use copies::{Shopped, copies};
pub use future::future;
pub use globe::residence;
pub use globe::{
    AMERICA, ASIA, EUROPE, Globe, GlobeOptions, REGIONS, Reply, Sent, Sql, globe, regional_histories,
    round_trips,
};
pub use globe::{change_after_a_return, change_that_fails};
pub use globe::{
    failing_holders, far_transactions, global_parents, global_reads, moved_locks, moved_locks_under_faults,
};
pub use globe::{merges, short_borders};
pub use liveness::{equally_slow, liveness, no_silent_outage};
pub use moves::{Moved, Moves, moves};
pub use own_time::TimeSource;
pub use planted::Planted;
pub use poller::poller;
pub use results::results;
pub use run::{Options, Report, Violation, run, run_with_bad_blocks, run_with_bugs};
pub use scale::{
    OrderCost, advised_shop, held_locks, lost_request, placed_reads, placed_writes, sent_to_tenants,
    shared_costs, shared_faults, shared_order, shared_parents, shared_replicas, shop, shown_costs,
};
pub use scrubs::{scrubs, scrubs_beside_changes};
pub use set_back::set_back;
pub use sick_links::{LinkTrial, sick_links};
pub use sites::{Scenario, SitesReport, sites};
pub use snapshots::{SnapshotTrial, snapshots};
pub use ties::ties;
pub use upgrades::upgrades;
pub use voters::voters;
pub use wrong_clocks::wrong_clocks;
