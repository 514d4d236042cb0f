//! The facts about a client that rules and maps match.

use std::net::IpAddr;

/// A client that wants to log in.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// Where it connects from.
    pub address: IpAddr,
    /// The connection has TLS.
    pub is_encrypted: bool,
    /// The common name of its certificate, which the handshake has verified.
    pub certified: Option<&'a str>,
    /// The role that it asks for.
    pub user: &'a str,
    /// The database that it asks for.
    pub database: &'a str,
    /// The role and all that it is a member of. Empty if there is no such role.
    pub roles: &'a [String],
}
