//! Tunnels to `https://` servers through the proxy in `HTTPS_PROXY`.

use std::io::{Error, ErrorKind};
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{Environment, percent_decoded};

/// The longest answer to CONNECT, in bytes.
const ANSWER_MAX: usize = 16 << 10;

/// What the environment says of proxies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proxies {
    /// The inner `None` stands for a malformed address, which matters only once a request needs it.
    proxy: Option<Option<Proxy>>,
    /// The list in `NO_PROXY`.
    exceptions: String,
}

impl Proxies {
    pub(crate) fn new(variable: Environment<'_>) -> Proxies {
        let either = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
        let proxy = either("HTTPS_PROXY").map(|address| Proxy::parse(&address));
        Proxies { proxy, exceptions: either("NO_PROXY").unwrap_or_default() }
    }

    /// The proxy that leads to a server.
    ///
    /// # Errors
    /// The words for what the environment lacks, where the proxy's address is malformed.
    pub(crate) fn to(&self, server: &Uri) -> Result<Option<Proxy>, String> {
        let (Some("https"), Some(host), Some(proxy)) = (server.scheme_str(), server.host(), &self.proxy)
        else {
            return Ok(None);
        };
        if self.exceptions.split(',').any(|entry| covers(entry, host)) {
            return Ok(None);
        }
        proxy.clone().map(Some).ok_or_else(|| "an address with http:// in HTTPS_PROXY".to_owned())
    }
}

#[derive(Clone)]
pub(crate) struct Proxy {
    /// `host:port`
    address: String,
    /// The header line with user and password, or nothing.
    login: String,
}

/// Leaves the password out.
impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

impl Proxy {
    fn parse(text: &str) -> Option<Proxy> {
        let uri = text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), None | Some("http")))?;
        let login = match uri.authority()?.as_str().rsplit_once('@') {
            Some((login, _)) => {
                format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(percent_decoded(login)?))
            }
            None => String::new(),
        };
        Some(Proxy { address: format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80)), login })
    }

    /// A connection that leads to a server.
    ///
    /// # Errors
    /// Of the kind `InvalidData` where another attempt would be refused, too.
    pub(crate) async fn tunnel(&self, host: &str, port: u16) -> std::io::Result<TcpStream> {
        let named = |kind, what: &str| Error::new(kind, format!("the proxy {}: {what}", self.address));
        let mut stream =
            TcpStream::connect(&self.address).await.map_err(|e| named(e.kind(), &e.to_string()))?;
        let request = format!("CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\n{}\r\n", self.login);
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        // Byte by byte, since all that follows the head belongs to the tunnel.
        while !answer.ends_with(b"\r\n\r\n") {
            if answer.len() == ANSWER_MAX {
                return Err(named(ErrorKind::InvalidData, "its answer is too long"));
            }
            answer.push(stream.read_u8().await?);
        }
        let answer = String::from_utf8_lossy(&answer);
        let status = answer.lines().next().unwrap_or_default();
        match status.split(' ').nth(1).and_then(|code| code.parse::<u16>().ok()) {
            Some(200..300) => Ok(stream),
            Some(408 | 429 | 500..) => Err(named(ErrorKind::ConnectionRefused, status)),
            _ => Err(named(ErrorKind::InvalidData, status)),
        }
    }
}

/// Whether an entry of `NO_PROXY` means a host: `*`, a domain with its subdomains, an address, or a network.
fn covers(entry: &str, host: &str) -> bool {
    let [entry, host] = [entry, host].map(|text| text.trim().trim_matches(['[', ']']).to_lowercase());
    if let Some((network, bits)) = entry.split_once('/') {
        let common = match (network.parse(), host.parse()) {
            (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        return bits.parse().is_ok_and(|bits: u32| bits <= common);
    }
    let domain = entry.trim_start_matches(['*', '.']);
    entry == "*" || host == domain || (!domain.is_empty() && host.ends_with(&format!(".{domain}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_domains_addresses_and_networks() {
        for (entry, host, is_covered) in [
            ("*", "s3.example", true),
            (" .Example", "s3.example", true),
            ("s3.example", "s3.example", true),
            ("ample", "s3.example", false),
            ("", "s3.example.", false),
            ("::1", "[::1]", true),
            ("192.0.2.0/25", "192.0.2.127", true),
            ("192.0.2.0/25", "192.0.2.128", false),
        ] {
            assert_eq!(covers(entry, host), is_covered, "{entry} {host}");
        }
    }
}
