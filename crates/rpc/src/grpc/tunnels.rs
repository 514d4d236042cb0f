//! Connections to a peer by way of a third node (docs/decisions/0125).
//!
//! ```text
//!   A --hello: "to B"--> C                 C checks A's certificate, and dials B's address from its own book
//!   A <------hello------ C --connects--> B
//!   A <====== TLS, HTTP/2 ==============> B     C copies bytes, and can neither read nor forge them
//! ```
//! A and B therefore see each other's certificates, and all that they exchange works as on a direct connection.
//!
//! Invariants: the third node dials directly, so a tunnel has one hop. It carries at most [`TUNNELS_MAX`] tunnels, each
//! with two fixed buffers; TCP holds a sender back while they are full.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use meridian_revocation::Revocable;
use meridian_types::NodeId;
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::codegen::{Service, StdError};
use tonic::transport::Uri;

use super::links::handshake::{self, Purpose, Socket};
use super::probing::StreamSocket;
use super::{CONNECT_TIMEOUT, GrpcTransport, UNACKNOWLEDGED, URGENT_MAGIC};
use crate::dial;
use crate::security::{GRPC_PROTOCOL, Security, URGENT_PROTOCOL};

/// A pair of nodes needs four: a stream and a connection for administration in each direction. Snapshots take one more,
/// and so do beats beside bulk data.
pub(super) const TUNNELS_MAX: usize = 128;

const BUFFER_BYTES: usize = 32 << 10;

/// The way to a peer through a third node.
#[derive(Clone)]
pub(crate) struct Detour {
    pub(super) transport: Weak<GrpcTransport>,
    pub(crate) via: NodeId,
    pub(super) to: NodeId,
}

impl Detour {
    async fn dial(self) -> io::Result<TcpStream> {
        let transport = self.transport.upgrade().ok_or(ErrorKind::NotConnected)?;
        let stream = connect(&transport, self.via).await?;
        let socket = handshake::open(&transport, self.via, stream, Purpose::tunnel_to(self.to), 0).await?;
        without_tls(socket)
    }
}

async fn connect(transport: &GrpcTransport, peer: NodeId) -> io::Result<TcpStream> {
    let address = transport.address_of(peer).ok_or(ErrorKind::NotFound)?;
    dial::connect(&address, CONNECT_TIMEOUT).await
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>, name: &str) -> io::Result<T> {
    let late = |_| Err(io::Error::new(ErrorKind::TimedOut, format!("{name} timed out")));
    tokio::time::timeout(CONNECT_TIMEOUT, step).await.unwrap_or_else(late)
}

/// The bare connection, once the hellos have been exchanged. TLS has read nothing beyond them: the dialler is silent
/// until it has the reply, and the far end until it hears from the dialler.
fn without_tls(socket: Socket) -> io::Result<TcpStream> {
    let stream = handshake::into_parts(socket).0;
    handshake::notice_silence(&stream)?;
    Ok(stream)
}

/// Connects the node `from`, whose hello has been read, with the node `to`.
pub(super) async fn carry(
    transport: &GrpcTransport,
    mut socket: Socket,
    from: NodeId,
    to: NodeId,
) -> io::Result<()> {
    let place = transport.tunnels.clone().try_acquire_owned().map_err(io::Error::other)?;
    let mut far = connect(transport, to).await?;
    handshake::notice_silence(&far)?;
    handshake::greet(transport, from, &mut socket, Purpose::tunnel_to(to)).await?;
    let (mut near, mut stop) = (without_tls(socket)?, transport.stop.subscribe());
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = stop.changed() => {}
            _ = tokio::io::copy_bidirectional_with_sizes(&mut near, &mut far, BUFFER_BYTES, BUFFER_BYTES) => {}
        }
        drop(place);
    });
    Ok(())
}

/// Makes the connections of a gRPC client, directly or through a tunnel. TLS comes on top in both cases,
/// with the certificates of the moment.
pub(crate) struct Connector {
    security: Security,
    detour: Option<Detour>,
    /// Gets the socket of a direct connection.
    socket: Option<Arc<StreamSocket>>,
    is_urgent: bool,
}

impl Connector {
    pub(crate) fn new(security: &Security, detour: Option<Detour>) -> Connector {
        Connector { security: security.clone(), detour, socket: None, is_urgent: false }
    }

    pub(super) fn watched_by(self, socket: Option<&Arc<StreamSocket>>) -> Connector {
        Connector { socket: socket.cloned(), ..self }
    }

    /// Tells the peer that the connections are for urgent messages, so that it serves them apart from the others.
    pub(super) fn urgent(self) -> Connector {
        Connector { is_urgent: true, ..self }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Either<TcpStream, Box<Revocable<TlsStream<TcpStream>>>>>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (security, detour, socket) = (self.security.clone(), self.detour.clone(), self.socket.clone());
        let is_urgent = self.is_urgent;
        Box::pin(async move {
            let mut stream = match detour {
                Some(detour) => in_time(detour.dial(), "the detour").await?,
                None => {
                    let address = uri.authority().map_or("", |authority| authority.as_str());
                    let stream = dial::connect(address, CONNECT_TIMEOUT).await?;
                    SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
                    if let Some(socket) = socket {
                        socket.watch(&stream);
                    }
                    stream
                }
            };
            if !security.is_on() {
                if is_urgent {
                    stream.write_u8(URGENT_MAGIC).await?;
                }
                return Ok(TokioIo::new(Either::Left(stream)));
            }
            let protocol = if is_urgent { URGENT_PROTOCOL } else { GRPC_PROTOCOL };
            let handshake = security.connect(stream, uri.host().unwrap_or_default(), protocol, 0);
            let stream = in_time(handshake, "the TLS handshake").await?;
            let watch = security.revocations().watch(stream.get_ref().1.peer_certificates());
            Ok(TokioIo::new(Either::Right(Box::new(Revocable::new(stream, watch)))))
        })
    }
}
