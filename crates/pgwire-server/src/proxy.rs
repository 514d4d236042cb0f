//! The PROXY protocol, versions 1 and 2: a balancer names its client before the client's first byte.
//!
//! Invariant: a connection from a listed balancer begins with a header or is closed, and no other connection is read for
//! one. So no client can choose the address that `pg_hba.conf` and the audit log see.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_login::Network;
use tokio::io::{AsyncRead, AsyncReadExt};

/// A balancer sends its header as soon as it has connected.
const HEADER_WITHIN: Duration = Duration::from_secs(10);

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The longest line of version 1, with its end.
const LINE_BYTES_MAX: usize = 107;

/// The version and the command of version 2: the balancer's own connection, or a client's.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;

/// The families of version 2 that have an IP address.
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;

/// The addresses from which the PROXY protocol is expected.
#[derive(Default)]
pub(crate) struct Balancers {
    networks: Vec<Network>,
    refused: AtomicU64,
}

impl Balancers {
    pub(crate) fn new(networks: Vec<Network>) -> Balancers {
        Balancers { networks, refused: AtomicU64::new(0) }
    }

    /// The client of a connection from `peer`. Reads exactly the header. `None` if the connection must be closed.
    pub(crate) async fn client(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        peer: SocketAddr,
    ) -> Option<SocketAddr> {
        if !self.networks.iter().any(|network| network.contains(peer.ip().to_canonical())) {
            return Some(peer);
        }
        match tokio::time::timeout(HEADER_WITHIN, read_header(stream)).await.ok()? {
            Ok(client) => Some(client.unwrap_or(peer)),
            Err(error) => {
                // A check of the port closes without a byte, and is no fault.
                let count = || self.refused.fetch_add(1, Ordering::Relaxed) + 1;
                if error.kind() == ErrorKind::InvalidData && count().is_power_of_two() {
                    tracing::warn!(%peer, "closed a connection from an address of --proxy-from: {error}");
                }
                None
            }
        }
    }
}

fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its header of the PROXY protocol is malformed")
}

/// `None` for a header that names no client.
async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    // PostgreSQL's shortest first message has 8 bytes, so a client without a header is noticed at once.
    let mut start = [0; TEXT_SIGNATURE.len()];
    stream.read_exact(&mut start).await?;
    if start == TEXT_SIGNATURE {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            if start.len() + line.len() == LINE_BYTES_MAX {
                return Err(malformed());
            }
            line.push(stream.read_u8().await?);
        }
        return std::str::from_utf8(&line)
            .ok()
            .and_then(|line| parse_line(line.trim_end()))
            .ok_or_else(malformed);
    }
    let Some(rest) = BINARY_SIGNATURE.strip_prefix(&start[..]) else {
        return Err(io::Error::new(ErrorKind::InvalidData, "it does not begin with the PROXY protocol"));
    };
    let mut head = [0; 10];
    stream.read_exact(&mut head).await?;
    let [signature @ .., command, family, high, low] = head;
    if signature != rest {
        return Err(malformed());
    }
    // Further fields follow the addresses, such as the endpoint of a cloud's balancer.
    let mut body = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut body).await?;
    match (command, family) {
        (PROXY, TCP4) => source::<4>(&body).map(Some).ok_or_else(malformed),
        (PROXY, TCP6) => source::<16>(&body).map(Some).ok_or_else(malformed),
        (LOCAL | PROXY, _) => Ok(None),
        _ => Err(malformed()),
    }
}

/// The words behind `PROXY`. The outer `None` means that they are malformed.
fn parse_line(line: &str) -> Option<Option<SocketAddr>> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => Some(None),
        [family @ ("TCP4" | "TCP6"), source, destination, port, own_port] => {
            let parse =
                |text: &str| text.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == (family == "TCP4"));
            parse(destination).zip(own_port.parse::<u16>().ok())?;
            Some(Some(SocketAddr::new(parse(source)?.to_canonical(), port.parse().ok()?)))
        }
        _ => None,
    }
}

/// The first of two addresses of `N` bytes, with the first of the two ports behind them.
fn source<const N: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let (ip, rest) = body.split_first_chunk::<N>()?;
    let [high, low, _, _] = *rest.get(N..)?.first_chunk::<4>()?;
    Some(SocketAddr::new(IpAddr::from(*ip).to_canonical(), u16::from_be_bytes([high, low])))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BALANCER: &str = "10.0.0.10:9";

    /// The client of a connection that begins with `header`. The bytes behind it must stay unread.
    async fn client(peer: &str, header: &[u8]) -> Option<String> {
        let (balancers, bytes) =
            (Balancers::new(vec!["10.0.0.8/29".parse().unwrap()]), [header, b"start-up"].concat());
        let mut stream = &bytes[..];
        let client = balancers.client(&mut stream, peer.parse().unwrap()).await?;
        assert_eq!(stream, b"start-up");
        Some(client.to_string())
    }

    fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        [BINARY_SIGNATURE, &[command, family, 0, body.len() as u8], body].concat()
    }

    #[tokio::test]
    async fn a_balancer_names_its_client_in_either_version() {
        let v4 = [192, 0, 2, 7, 10, 0, 0, 10, 1, 0, 21, 56];
        let v6 = [&[0xfd; 2][..], &[0; 13], &[7], &[0; 16], &[1, 0, 21, 56]].concat();
        for (header, expected) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.10 256 5432\r\n".to_vec(), "192.0.2.7:256"),
            (b"PROXY TCP6 fdfd::7 ::1 256 5432\r\n".to_vec(), "[fdfd::7]:256"),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 256 5432\r\n".to_vec(), "192.0.2.7:256"),
            (b"PROXY UNKNOWN\r\n".to_vec(), BALANCER),
            (binary(PROXY, TCP4, &v4), "192.0.2.7:256"),
            (binary(PROXY, TCP4, &[&v4[..], b"\x04\0\x01x"].concat()), "192.0.2.7:256"),
            (binary(PROXY, TCP6, &v6), "[fdfd::7]:256"),
            (binary(LOCAL, TCP4, &v4), BALANCER),
        ] {
            assert_eq!(client(BALANCER, &header).await.as_deref(), Some(expected));
        }
        assert_eq!(client("[::ffff:10.0.0.10]:9", &binary(PROXY, TCP4, &v4)).await.unwrap(), "192.0.2.7:256");
    }

    #[tokio::test]
    async fn a_header_is_demanded_of_balancers_and_read_from_no_other_address() {
        for header in [
            Vec::new(),
            b"PROXY TCP4 fdfd::7 ::1 256 5432\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.10 70000 5432\r\n".to_vec(),
            [&b"PROXY UNKNOWN "[..], &[b'x'; 100], b"\r\n"].concat(),
            binary(PROXY, TCP4, &[1; 11]),
            binary(0x31, TCP4, &[1; 12]),
        ] {
            assert_eq!(client(BALANCER, &header).await, None, "{header:?}");
        }
        assert_eq!(client("10.0.0.16:9", b"").await.unwrap(), "10.0.0.16:9");
    }
}
