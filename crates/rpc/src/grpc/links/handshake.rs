//! The opening of a link: each end says who it is, and which mark of the other's history it has last heard.
//!
//! A node that does not find that mark in its own history has gone back in time, and drops the link (I-3). So the
//! messages of an open link need no further admission.
//!
//! Connections for probes and tunnels open in the same way. They carry no messages, so they compare no marks.

use std::io;
use std::time::Duration;

use meridian_revocation::Watch;
use meridian_types::NodeId;
use prost::Message;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::Connection;
use tokio_util::either::Either;

use super::link::{Link, malformed};
use super::{Lane, Role};
use crate::grpc::{GrpcTransport, UNACKNOWLEDGED, impostor};
use crate::peer::TURNS_MAX;
use crate::security::{LINK_PROTOCOL, is_node};
use crate::wire::proto::LinkHello;

/// The first byte of a link. HTTP/2 begins with another.
pub(crate) const MAGIC: u8 = 0xD1;

/// An opening that takes longer is given up.
pub(super) const OPEN_WITHIN: Duration = Duration::from_secs(4);

/// An idle link is probed after this time, so that a caller learns of an end that only the peer has seen.
const PROBE_AFTER: Duration = Duration::from_secs(5);

/// A connection in clear text, or an encrypted one.
pub(crate) type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The use of a connection, as the dialler names it and the other end repeats it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Purpose {
    lane: u32,
    log_link: u32,
    probes: bool,
    /// A node, or zero.
    tunnel_to: u32,
}

impl Purpose {
    const LINK: Purpose = Purpose { lane: 0, log_link: 0, probes: false, tunnel_to: 0 };

    pub(crate) const PROBES: Purpose = Purpose { probes: true, ..Purpose::LINK };

    pub(crate) fn tunnel_to(node: NodeId) -> Purpose {
        Purpose { tunnel_to: node.get(), ..Purpose::LINK }
    }

    /// The far end of a tunnel.
    pub(super) fn far_end(self) -> Option<NodeId> {
        (self.tunnel_to != 0).then(|| NodeId::new(self.tunnel_to))
    }

    fn carries_messages(self) -> bool {
        !self.probes && self.tunnel_to == 0
    }

    /// The role of a link at the node that accepts it.
    pub(super) fn role(self) -> io::Result<Role> {
        match self.lane {
            _ if !self.carries_messages() => Err(malformed("a connection has two purposes")),
            0 if (self.log_link as usize) < TURNS_MAX => Ok(Role::Log(self.log_link as u8)),
            0 => Err(malformed("no such log link")),
            lane if (lane as usize) < Lane::COUNT => Ok(Role::Serving(Lane(lane as u8))),
            _ => Err(malformed("no such lane")),
        }
    }
}

pub(super) async fn dial(transport: &GrpcTransport, peer: NodeId, role: Role) -> io::Result<Link> {
    let purpose = match role {
        Role::Calling(lane) | Role::Serving(lane) => Purpose { lane: lane.0.into(), ..Purpose::LINK },
        Role::Log(number) => Purpose { log_link: number.into(), ..Purpose::LINK },
    };
    // No connection is made before the nodes have compared their histories.
    hello_for(transport, peer, purpose)?;
    let address = transport.address_of(peer).ok_or(io::ErrorKind::NotFound)?;
    let opening = async {
        let stream = crate::dial::connect(&address, OPEN_WITHIN).await?;
        into_link(transport, peer, open(transport, peer, stream, purpose, 0).await?)
    };
    tokio::time::timeout(OPEN_WITHIN, opening).await?
}

/// The dialler's part on a new connection. With TLS, its first message has at least `padding` bytes.
pub(crate) async fn open(
    transport: &GrpcTransport,
    peer: NodeId,
    stream: TcpStream,
    purpose: Purpose,
    padding: usize,
) -> io::Result<Socket> {
    let security = &transport.config.security;
    let mut socket: Socket = if security.is_on() {
        let address = transport.address_of(peer).ok_or(io::ErrorKind::NotFound)?;
        let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
        Either::Right(Box::new(security.connect(stream, host, LINK_PROTOCOL, padding).await?.into()))
    } else {
        Either::Left(stream)
    };
    greet(transport, peer, &mut socket, purpose).await?;
    if read(transport, &mut socket).await? != (peer, purpose) {
        return Err(malformed("another node answers"));
    }
    Ok(socket)
}

/// Sends this end's hello.
pub(crate) async fn greet(
    transport: &GrpcTransport,
    peer: NodeId,
    socket: &mut Socket,
    purpose: Purpose,
) -> io::Result<()> {
    write(socket, &hello_for(transport, peer, purpose)?).await
}

fn hello_for(transport: &GrpcTransport, peer: NodeId, purpose: Purpose) -> io::Result<LinkHello> {
    let yours = transport.handler().and_then(|handler| handler.agreed_mark(peer)).map(Into::into);
    if yours.is_none() && purpose.carries_messages() {
        return Err(io::Error::other("the nodes have not compared their histories yet"));
    }
    let Purpose { lane, log_link, probes, tunnel_to } = purpose;
    Ok(LinkHello { hello: Some(transport.hello(peer)), lane, log_link, yours, probes, tunnel_to })
}

async fn write(socket: &mut Socket, hello: &LinkHello) -> io::Result<()> {
    let mut bytes = vec![MAGIC];
    bytes.extend(u16::try_from(hello.encoded_len()).map_err(malformed)?.to_be_bytes());
    hello.encode(&mut bytes)?;
    socket.write_all(&bytes).await?;
    socket.flush().await
}

/// Reads and checks the other end's hello. Returns its node and the purpose of the link.
pub(super) async fn read(transport: &GrpcTransport, socket: &mut Socket) -> io::Result<(NodeId, Purpose)> {
    if let Either::Right(tls) = socket
        && !is_node(tls.get_ref().1.peer_certificates().unwrap_or_default())
    {
        return Err(io::Error::other("the certificate is not a node's"));
    }
    if socket.read_u8().await? != MAGIC {
        return Err(malformed("not a link"));
    }
    let mut bytes = vec![0; socket.read_u16().await?.into()];
    socket.read_exact(&mut bytes).await?;
    let LinkHello { hello, lane, log_link, yours, probes, tunnel_to } = LinkHello::decode(&bytes[..])?;
    let purpose = Purpose { lane, log_link, probes, tunnel_to };
    let hello = hello.ok_or_else(|| malformed("a link has no hello"))?;
    let (peer, route) = transport.check_hello(&hello).map_err(malformed)?;
    // Probes must get through while no stream does.
    let is_peer = if purpose.carries_messages() {
        route.leads_to(hello.process)
    } else {
        !route.contradicts(hello.process)
    };
    if !is_peer {
        return Err(io::Error::other(impostor(peer, &route)));
    }
    transport.peer_turns.hear(peer, hello.turns as usize);
    if purpose.carries_messages()
        && !transport.handler().zip(yours).is_some_and(|(handler, mark)| handler.has_mark(mark.into()))
    {
        return Err(io::Error::other("the peer remembers another history of this node"));
    }
    Ok((peer, purpose))
}

/// Watches the certificate of the other end, if the connection is encrypted.
pub(crate) fn watch_certificate(transport: &GrpcTransport, socket: &Socket) -> Option<Watch> {
    let Either::Right(tls) = socket else { return None };
    transport.config.security.revocations().watch(tls.get_ref().1.peer_certificates())
}

pub(super) fn into_link(transport: &GrpcTransport, peer: NodeId, socket: Socket) -> io::Result<Link> {
    let watch = watch_certificate(transport, &socket);
    let (stream, tls) = into_parts(socket);
    notice_silence(&stream)?;
    Ok(Link::new(peer, stream.into_std()?, tls, watch))
}

pub(crate) fn into_parts(socket: Socket) -> (TcpStream, Option<Connection>) {
    match socket {
        Either::Left(stream) => (stream, None),
        Either::Right(tls) => match *tls {
            TlsStream::Client(tls) => {
                let (stream, tls) = tls.into_inner();
                (stream, Some(tls.into()))
            }
            TlsStream::Server(tls) => {
                let (stream, tls) = tls.into_inner();
                (stream, Some(tls.into()))
            }
        },
    }
}

/// Lets a connection fail when the other machine acknowledges nothing, whether data is under way or not.
pub(crate) fn notice_silence(stream: &TcpStream) -> io::Result<()> {
    let options = SockRef::from(stream);
    options.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    options.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(UNACKNOWLEDGED))
}
