//! What leaves a process: gRPC services and clients, the seam of transports, and the conversion between wire and
//! domain types.
//!
//! ```text
//!   node --PeerMessage--> Transport --------------------------------> PeerHandler
//!                          GrpcTransport: queue -> frames -> stream -> conversion
//!   server --NodeStatus, ...--> AdminHandler        clock driver --> TimeClient
//! ```
//! Generated types leave this crate only through [`site`]. Otherwise it takes and gives the domain types of the crates
//! below, and plain data. The crate knows nothing of what messages mean; it neither retries a call nor matches an
//! answer to one.
//!
//! Invariants: messages on one connection arrive in the order in which they were sent, at most once, or not at all;
//! what waits for a peer is bounded; a malformed message ends its stream with an error and never panics.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod addressee;
pub mod admin;
mod admin_client;
mod caller;
mod client;
mod copy;
pub mod dial;
mod grpc;
mod guard;
mod incoming;
mod latency;
mod mark;
mod on_demand;
pub mod peer;
pub mod probes;
mod queue;
mod repair;
pub mod security;
mod server;
pub mod site;
mod site_grpc;
mod time;
mod wire;

pub use addressee::Addressee;
pub use admin_client::AdminClient;
pub use client::{Call, CallError, ShardClient, SortedFile};
pub use copy::CopyMessage;
pub use grpc::{GrpcConfig, GrpcTransport, PeerEndpoint};
pub use latency::LatencyTable;
pub use meridian_kv_api::Tie;
pub use meridian_loops::listener::{Capacity, Listener};
pub use queue::{Epoch, SendQueue, Taken};
pub use repair::{Piece, PieceAnswer, PieceWanted, RepairMessage};
pub use security::{Credentials, Security};
pub use server::{NodeServices, ServeError, serve_node, serve_time_master};
pub use site_grpc::{Callee, SiteClient, check_address};
pub use time::{PollError, TimeClient, TimeReading, TimeService};
pub use wire::WireError;
