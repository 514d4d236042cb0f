//! The addresses of this machine's interfaces. They come from the kernel by rtnetlink(7), since `getifaddrs` would need
//! unsafe code.

use std::io::{self, Read};
use std::net::IpAddr;

use socket2::{Domain, Socket, Type};

use crate::SILENCE;
use crate::network::Network;

const AF_NETLINK: i32 = 16;
const NLMSG_DONE: u16 = 3;
const RTM_NEWADDR: u16 = 20;
const RTM_GETADDR: u16 = 22;
/// `NLM_F_REQUEST | NLM_F_DUMP`
const DUMP: u16 = 0x301;
/// The peer's address on a point-to-point link, and otherwise the interface's.
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;

/// The sizes of `nlmsghdr` and `ifaddrmsg`.
const HEADER_BYTES: usize = 16;
const BODY_BYTES: usize = 8;

/// Each address with its netmask. It blocks.
pub(crate) fn networks() -> io::Result<Vec<Network>> {
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, None)?;
    socket.set_read_timeout(Some(SILENCE))?;
    let mut request = [0_u8; HEADER_BYTES + BODY_BYTES];
    request[..4].copy_from_slice(&((HEADER_BYTES + BODY_BYTES) as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&RTM_GETADDR.to_ne_bytes());
    request[6..8].copy_from_slice(&DUMP.to_ne_bytes());
    socket.send(&request)?;
    let malformed = || io::Error::other("the kernel's answer is not understood");
    let (mut networks, mut buffer) = (Vec::new(), vec![0_u8; 64 << 10]);
    loop {
        let received = socket.read(&mut buffer)?;
        let mut rest = &buffer[..received];
        while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
            let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
            let body = rest.get(HEADER_BYTES..length).ok_or_else(malformed)?;
            match u16::from_ne_bytes([header[4], header[5]]) {
                NLMSG_DONE => return Ok(networks),
                RTM_NEWADDR => networks.extend(network(body)),
                _ => return Err(malformed()),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// `None` for a family other than IPv4 and IPv6.
fn network(body: &[u8]) -> Option<Network> {
    let prefix = *body.get(1)?;
    let (mut rest, mut found) = (body.get(BODY_BYTES..)?, None);
    while let Some(header) = rest.first_chunk::<4>() {
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = rest.get(4..length)?;
        match u16::from_ne_bytes([header[2], header[3]]) {
            IFA_LOCAL => found = Some(value),
            IFA_ADDRESS => found = found.or(Some(value)),
            _ => {}
        }
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    let bytes: &[u8] = found?;
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?;
    Network::with_prefix(address, u32::from(prefix))
}
