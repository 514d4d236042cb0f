//! The dialler of all connections to nodes and time masters (docs/decisions/0200).
//!
//! ```text
//!   connect("db2:17000") --> the addresses of the last lookup, the last good one first --> race --> connection
//!            \--> a new lookup on its own thread; its addresses join the race when they come
//! ```
//! Invariant: a dial waits for a name server only if the name has never been resolved.

mod faults;
mod name;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

pub use self::faults::{failed, faults, succeeded};
use self::name::Name;

/// Connects to `host:port`. The kind of the error is `Other` if the name has no address.
pub(crate) async fn connect(address: &str, within: Duration) -> io::Result<TcpStream> {
    let stream = match address.parse::<SocketAddr>() {
        Ok(numeric) => {
            let connected = tokio::time::timeout(within, TcpStream::connect(numeric)).await;
            connected.unwrap_or(Err(ErrorKind::TimedOut.into()))?
        }
        Err(_) => Name::of(address).connect(within).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Waits for the first lookup of a name, however slow the name servers are.
pub(crate) async fn resolve(address: &str) {
    if address.parse::<SocketAddr>().is_err() {
        Name::of(address).resolve().await;
    }
}

/// Lets the next dial of a name begin with another address. A frozen process and a wrong one accept connections too, so
/// each client calls this when its connection has proved useless.
pub(crate) fn pass_over(address: &str) {
    if let Some(name) = Name::known(address) {
        name.pass_over();
    }
}

/// The addresses that a name had at its last lookup, in ascending order.
pub fn resolved(address: &str) -> Vec<SocketAddr> {
    let mut addresses = Name::known(address).map(|name| name.addresses()).unwrap_or_default();
    addresses.sort();
    addresses
}

/// Gives a name the addresses that an earlier process has found. They count until a lookup succeeds.
pub fn recall(address: &str, addresses: Vec<SocketAddr>) {
    Name::of(address).recall(addresses);
}

/// The innermost message of an error. The outer ones only say "transport error".
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
