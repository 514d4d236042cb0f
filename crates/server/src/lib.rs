//! Wiring: a whole node from its parts, the demo cluster, HTTP, and the clients behind `init` and `status`.
//!
//! Nothing is decided here that a lower layer could decide; this crate only knows which part gets which other part.
//!
//! ```text
//!  start --> identity in the folder? --no--> join loop <--> peers ... Init at one of them ... Bootstrap --+
//!              | yes                                                                                      |
//!              v                                                                                          v
//!            engines -> clock -> node (replicas) -> gateway -> catalog -> sessions -> SQL port, HTTP    identity
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
mod advertise;
mod assembly;
mod certificates;
mod clock_commands;
mod clocks;
mod commands;
mod cuts;
mod data_engine;
mod debug;
mod demo;
mod departure;
mod drain;
mod encryption;
mod error;
mod expiries;
mod history;
mod http;
mod identity;
mod joining;
mod latency;
mod login_rules;
mod memory;
mod nodes;
mod odd_rows;
mod open_files;
mod otlp;
mod peer;
mod peers;
mod private;
mod recover;
mod reports;
mod salvage;
mod shift;
mod shutdown;
mod site;
mod standby;
mod start;
mod system_size;
mod upgrade;
mod watchdog;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Handle;

pub use clock_commands::{clock_accept, clock_source};
pub use commands::{Target, init, node_decommission, node_list, status, time_master};
pub use cuts::{demo_cut, demo_heal};
pub use debug::{debug_zip, remember_event};
pub use demo::demo;
pub use departure::print_tentative_writes;
pub use drain::node_drain;
pub use encryption::{KeyOptions, KeyRefusal, key_new, key_rotate};
pub use error::ServerError;
pub use latency::Latency;
pub use memory::{choose_page_size, limit_memory};
pub use meridian_login::Network;
pub use meridian_node::DEFAULT_CHRONYD;
pub use meridian_node::{give_way, give_way_as};
pub use meridian_rpc::admin::DrainOptions;
pub use meridian_rpc::check_address;
pub use meridian_session::AuditLog;
pub use meridian_types::Priority;
pub use odd_rows::{OddRows, salvage_odd_rows};
pub use otlp::Collector;
pub use recover::node_recover;
pub use salvage::salvage;
pub use shift::clock_shift_back;
pub use standby::{Pairing, StandbyCommand, init_standby, standby};
pub use start::start;
pub use upgrade::upgrade_check;

/// The threads that a node has beside its caller's, which serve statements.
#[derive(Clone, Debug)]
pub struct Runtimes {
    /// For what other nodes send, so that a statement which computes for long holds up no vote.
    pub replication: Handle,
    /// For beats and the polls of clocks, so that bulk data holds up no lease.
    pub beats: Handle,
    /// For the jobs of schema changes, which nobody is to notice. These threads [`give_way`].
    pub jobs: Handle,
    /// For statements that have computed for long, so that others of the node need not wait for them. These threads
    /// [give way](give_way_as), too. There is a set for each priority, in ascending order.
    pub long_statements: [Handle; 3],
}

/// The most turns of a node.
pub const TURNS_MAX: usize = meridian_node::NodeOptions::TURNS_MAX;

/// Options of `meridian demo`.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// A new default isolation level for the cluster.
    pub isolation: Option<&'static str>,
    /// A new default of `postgres_version` for the cluster.
    pub postgres_version: Option<String>,
    /// How many nodes, 1 to 9.
    pub nodes: usize,
    /// Also run a standby of as many nodes, and a view service.
    pub standby: bool,
    /// Regions dealt out to the nodes in turn; empty for those of the latency table, or `local`.
    pub regions: Vec<String>,
    /// Delays between regions.
    pub latency: Latency,
    /// Do as `meridian clock accept` does, once the nodes serve.
    pub accepts_clock: bool,
    /// Do as `meridian clock shift-back` does, before the nodes start.
    pub shifts_back: bool,
    /// Where the data stays; `None` for a temporary folder.
    pub data: Option<PathBuf>,
    /// The master key of all nodes.
    pub keys: KeyOptions,
    /// SQL port of the first node.
    pub pg_port: u16,
    /// HTTP port of the first node.
    pub http_port: u16,
    /// Into how many shards a new table is split.
    pub shards_per_table: u32,
    /// The turns of each node: a power of two up to [`TURNS_MAX`], or `None` for half of its cores.
    pub turns: Option<usize>,
    /// Where spans of traced statements go; without it nothing is traced.
    pub otlp: Option<Collector>,
}

/// Options of `meridian start`.
#[derive(Clone, Debug)]
pub struct StartOptions {
    /// The data folder.
    pub data: PathBuf,
    /// Its master key.
    pub keys: KeyOptions,
    /// What other nodes are told to connect to. Without it the node finds that out.
    pub advertise: Option<String>,
    /// Where the node listens for other nodes.
    pub listen: SocketAddr,
    /// Where it listens for SQL clients.
    pub pg: SocketAddr,
    /// The balancers that name their SQL clients by the PROXY protocol.
    pub proxies: Vec<Network>,
    /// Where it serves HTTP.
    pub http: SocketAddr,
    /// Nodes to find the cluster by.
    pub join: Vec<String>,
    /// The node's region.
    pub region: String,
    /// The node's zone.
    pub zone: String,
    /// The name of its machine; `None` for the host name.
    pub machine: Option<String>,
    /// Where time comes from.
    pub clock: ClockSource,
    /// The node follows a jump of that source without an operator.
    pub follows_clock_jumps: bool,
    /// Certificates; without them nothing is encrypted and anybody is let in.
    pub certs: Option<PathBuf>,
    /// Rules for who may connect from where; without them whoever shows who it is.
    pub hba: Option<PathBuf>,
    /// The maps that those rules name.
    pub ident: Option<PathBuf>,
    /// HTTP asks who it is before it tells of nodes and shards, too.
    pub http_login: bool,
    /// SQL clients without TLS may log in by SCRAM.
    pub allows_unencrypted: bool,
    /// Into how many shards a new table is split.
    pub shards_per_table: u32,
    /// The turns of each node: a power of two up to [`TURNS_MAX`], or `None` for half of its cores.
    pub turns: Option<usize>,
    /// A stop begins with a drain, which gives sessions this time to leave.
    pub drain_on_stop: Option<std::time::Duration>,
    /// Where spans of traced statements go; without it nothing is traced.
    pub otlp: Option<Collector>,
}

/// Where a node's time comes from.
#[derive(Clone, Debug)]
pub enum ClockSource {
    /// Time masters at these addresses; those that begin with `https://` are asked over TLS.
    Masters(Vec<String>),
    /// The machine's own clock, as far as its error is known.
    System(MachineClock),
    /// The same while the cluster is on UTC. A new cluster keeps its own time.
    Inherited(MachineClock),
    /// The cluster's keepers alone.
    Cluster,
}

/// The machine's own clock, which a daemon keeps.
#[derive(Clone, Copy, Debug)]
pub struct MachineClock {
    /// Where chronyd answers, if there is one.
    pub chronyd: SocketAddr,
    /// What the operator says that the clock's error never exceeds.
    pub error: Option<Duration>,
}

/// What a time master serves.
#[derive(Clone, Copy, Debug)]
pub enum MasterReference {
    /// The machine's clock as far as its error is known, and nothing else.
    Checked {
        /// Where chronyd answers, if there is one.
        chronyd: SocketAddr,
    },
    /// The machine's time of day as it is. It is absolute time by definition for a cluster that lives on this machine.
    Unchecked,
}

/// Options of `meridian time-master`.
#[derive(Clone, Debug)]
pub struct MasterOptions {
    /// Where it listens.
    pub listen: SocketAddr,
    /// The least error bound that it advertises.
    pub uncertainty: Option<Duration>,
    /// What it serves.
    pub reference: MasterReference,
    /// How far it is off, in nanoseconds.
    pub offset_ns: i64,
    /// How fast it drifts, in parts per million.
    pub drift_ppm: i64,
    /// Seed of its jitter.
    pub seed: u64,
    /// Certificates, where it answers over TLS only.
    pub certs: Option<PathBuf>,
}
