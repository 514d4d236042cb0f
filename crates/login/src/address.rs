//! The addresses that a rule names.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use tokio::sync::Semaphore;

use crate::file::Word;
use crate::network::Network;
use crate::{SILENCE, interfaces};

/// The clients that a rule is for.
pub(crate) enum Address {
    All,
    Network(Network),
    /// An address of this machine.
    SameHost,
    /// A network of this machine.
    SameNet,
    /// The addresses to which a name resolves.
    Host(String),
    /// `.example.com`, which would need a reverse lookup. It covers every client, and its rule rejects.
    Domain,
}

impl Address {
    /// `mask` is the next field, if that is an address. An address with neither a prefix nor a mask is a single host.
    pub(crate) fn parse(word: &Word, mask: Option<IpAddr>) -> Result<Address, String> {
        let bad = || {
            format!(
                "address {} is neither a host name nor a network such as 10.0.0.0/8 or fd00::/8",
                word.shown()
            )
        };
        let text = word.text.as_str();
        let (host, bits) = text.split_once('/').map_or((text, None), |(host, bits)| (host, Some(bits)));
        // As in PostgreSQL, the zone of an IPv6 address does not count.
        let host = host
            .split_once('%')
            .filter(|(address, _)| address.contains(':'))
            .map_or(host, |(address, _)| address);
        match (host.parse::<IpAddr>(), bits, mask) {
            (Ok(address), None, Some(mask)) if address.is_ipv4() == mask.is_ipv4() => {
                Ok(Address::Network(Network { address, mask }))
            }
            (_, _, Some(_)) => Err("a netmask must follow a plain address of the same family".to_owned()),
            (Ok(address), bits, None) => {
                let all = if address.is_ipv4() { 32 } else { 128 };
                let bits = bits.map_or(Some(all), |bits| bits.parse::<u32>().ok());
                bits.and_then(|bits| Network::with_prefix(address, bits))
                    .map(Address::Network)
                    .ok_or_else(bad)
            }
            _ if text == "all" => Ok(Address::All),
            _ if word.is("samehost") => Ok(Address::SameHost),
            _ if word.is("samenet") => Ok(Address::SameNet),
            _ if !is_host_name(text) => Err(bad()),
            _ if text.starts_with('.') => Ok(Address::Domain),
            _ => Ok(Address::Host(text.to_owned())),
        }
    }

    /// # Errors
    /// A name does not resolve, or the machine does not tell its addresses.
    pub(crate) async fn covers(&self, client: IpAddr) -> Result<bool, String> {
        match self {
            Address::All | Address::Domain => Ok(true),
            Address::Network(network) => Ok(network.contains(client)),
            Address::SameHost => Ok(own_networks().await?.iter().any(|own| own.address == client)),
            Address::SameNet => Ok(own_networks().await?.iter().any(|own| own.contains(client))),
            Address::Host(name) => match tokio::time::timeout(SILENCE, resolve(name.clone())).await {
                Ok(Ok(found)) => Ok(found.iter().any(|found| found.ip().to_canonical() == client)),
                Ok(Err(error)) => Err(format!("could not resolve \"{name}\": {error}")),
                Err(_) => Err(format!("could not resolve \"{name}\" in time")),
            },
        }
    }
}

/// A mistyped address such as `10.0.0.256` is no name.
pub(crate) fn is_host_name(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        && text.chars().any(|c| c.is_ascii_alphabetic())
}

/// `true` for a host, as a URL has it, to which nothing travels over a network.
pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

async fn resolve(name: String) -> io::Result<Vec<SocketAddr>> {
    // A lookup blocks a thread beyond any time limit, and a silent name server must not take all threads.
    static LOOKUPS: Semaphore = Semaphore::const_new(16);
    let turn = LOOKUPS.acquire().await.expect("the semaphore is never closed");
    let lookup = tokio::task::spawn_blocking(move || -> io::Result<Vec<SocketAddr>> {
        let _turn = turn;
        Ok((name.as_str(), 0_u16).to_socket_addrs()?.collect())
    });
    lookup.await.map_err(io::Error::other)?
}

async fn own_networks() -> Result<Vec<Network>, String> {
    let listed = tokio::task::spawn_blocking(interfaces::networks).await.map_err(io::Error::other);
    listed
        .and_then(|listed| listed)
        .map_err(|error| format!("could not list this machine's addresses: {error}"))
}
