//! The server side of the PostgreSQL wire protocol.
//!
//! The crate accepts connections, speaks protocol v3 and drives one [`meridian_session::Session`] per connection. It
//! knows nothing of SQL, transactions or storage. SCRAM is the `pgwire` crate's. Messages, buffering and flushing are
//! ours, because its stock handlers flush after every message: here everything up to Sync (or the end of a simple
//! query) goes out in one packet.
//!
//! ```text
//!  socket -> Input: Frames (length-checked, field-checked, decoded)
//!              -> Exchange: one match over messages
//!                   -> Session::{simple_query, parse, bind, execute, sync, ...}
//!                        -> WireSink (ResultSink): DataRows written straight into the output buffer
//!  socket <- flush at Sync, Flush, end of a simple query, or when the buffer is full
//! ```
//!
//! With certificates, sessions are encrypted (`tls`), and clients prove who they are as the node's rules demand (`login`,
//! `auth`). Without certificates every client that the rules admit is trusted.
//!
//! After an error in the extended protocol the connection skips messages until Sync. A malformed message body is such
//! an error (08P01). After a bad frame length or type the stream cannot be parsed further, so the server reports the
//! error and closes the connection.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod attempt;
mod auth;
mod bodies;
mod cancel;
mod connection;
mod door;
mod early;
pub mod encode;
mod errors;
mod frames;
mod function_call;
mod input;
mod latch;
mod listing;
mod login;
mod moving;
mod progress;
mod proxy;
mod recode;
mod server;
mod sink;
mod socket;
mod startup;
mod streaming;
mod tls;
mod visits;
mod web;

pub use attempt::{Attempt, password_outcome};
pub use cancel::{CancelRegistry, may_be_at};
pub use door::Door;
pub use progress::ClientTransaction;
pub use server::{CancelElsewhere, PgServer, PgServerOptions, PgService, RESERVED};
pub use tls::{CertificateError, PgSecurity};
pub use visits::serve_peer;
pub use web::EncryptedStream;
