//! Connections of other nodes and of operators, encrypted with the certificates of the moment.
//!
//! The gRPC library could shake hands by itself, but it would use the certificates that it was started with for ever.
//! Links and the connections for urgent messages share the port, and are told apart here.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use meridian_loops::listener::{Held, Listener};
use meridian_revocation::Revocable;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_rustls::rustls;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;
use tracing::{debug, warn};

use crate::caller::Caller;
use crate::grpc::links::{MAGIC, Socket};
use crate::grpc::{PeerEndpoint, URGENT_MAGIC};
use crate::security::{LINK_PROTOCOL, Security, URGENT_PROTOCOL, common_name};

/// A handshake that takes longer is given up.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// Connections whose handshake is done and that wait to be served.
const WAITING: usize = 16;

/// A machine's refused certificate is logged once in this time, and for so many machines.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);
const LOGGED_MAX: usize = 64;

type Opened = Either<TcpStream, Box<Revocable<TlsStream<TcpStream>>>>;

type Connections = ReceiverStream<io::Result<Connection>>;

/// A gRPC connection.
pub(crate) struct Connection {
    stream: Held<Opened>,
    caller: Caller,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// The gRPC connections of a port. Both streams end once `usual` is dropped.
pub(crate) struct Incoming {
    pub(crate) usual: Connections,
    /// The connections for urgent messages, whose sockets belong to the runtime for those.
    pub(crate) urgent: Connections,
}

/// Connections are opened beside each other, so that a slow client holds up no other. A link gives its slot back once
/// it stands, since each peer has only one link for each use.
pub(crate) fn accept(
    listener: Listener,
    security: Security,
    peers: Arc<PeerEndpoint>,
    urgent_runtime: Handle,
) -> Incoming {
    let (usual_ready, usual) = mpsc::channel(WAITING);
    let (urgent_ready, urgent) = mpsc::channel(WAITING);
    // Ends with the server, which drops the other end of the channel.
    tokio::spawn(async move {
        loop {
            let (stream, address, slot) = tokio::select! {
                accepted = listener.accept() => accepted,
                () = usual_ready.closed() => return,
            };
            if let Err(error) = stream.set_nodelay(true) {
                debug!(%error, "a caller left at once");
                continue;
            }
            let opening = open(stream, security.clone(), peers.clone(), urgent_runtime.clone());
            let (usual_ready, urgent_ready) = (usual_ready.clone(), urgent_ready.clone());
            tokio::spawn(async move {
                let (stream, is_urgent) = tokio::select! {
                    biased;
                    opened = opening => opened?,
                    () = slot.evicted() => return None,
                };
                let caller = Caller::new(slot.pass().clone(), address, subject(&stream));
                let ready = if is_urgent { urgent_ready } else { usual_ready };
                // The receiver is gone when the server has stopped.
                ready.send(Ok(Connection { stream: slot.hold(stream), caller })).await.ok()
            });
        }
    });
    Incoming { usual: ReceiverStream::new(usual), urgent: ReceiverStream::new(urgent) }
}

fn subject(stream: &Opened) -> Option<String> {
    let Either::Right(tls) = stream else { return None };
    common_name(tls.get_ref().get_ref().1.peer_certificates()?.first()?)
}

/// Returns a gRPC connection, and whether it is for urgent messages.
async fn open(
    stream: TcpStream,
    security: Security,
    peers: Arc<PeerEndpoint>,
    urgent_runtime: Handle,
) -> Option<(Opened, bool)> {
    if !security.is_on() {
        let (mut stream, is_urgent) = look_ahead(stream, peers).await?;
        if is_urgent {
            move_to(&urgent_runtime, &mut stream).ok()?;
        }
        return Some((Either::Left(stream), is_urgent));
    }
    let mut stream = shake_hands(stream, &security, peers).await?;
    let is_urgent = stream.get_ref().1.alpn_protocol() == Some(URGENT_PROTOCOL);
    if is_urgent {
        move_to(&urgent_runtime, stream.get_mut().0).ok()?;
    }
    let watch = security.revocations().watch(stream.get_ref().1.peer_certificates());
    Some((Either::Right(Box::new(Revocable::new(stream, watch))), is_urgent))
}

/// Registers a socket with another runtime, because a busy one reports the readiness of its sockets late.
fn move_to(runtime: &Handle, stream: &mut TcpStream) -> io::Result<()> {
    let copy = std::net::TcpStream::from(stream.as_fd().try_clone_to_owned()?);
    let _entered = runtime.enter();
    *stream = TcpStream::from_std(copy)?;
    Ok(())
}

async fn look_ahead(mut stream: TcpStream, peers: Arc<PeerEndpoint>) -> Option<(TcpStream, bool)> {
    let mut first = [0];
    tokio::time::timeout(HANDSHAKE_WITHIN, stream.peek(&mut first)).await.ok()?.ok()?;
    match first {
        [MAGIC] => {
            peers.accept_link(Socket::Left(stream)).await;
            None
        }
        [URGENT_MAGIC] => {
            stream.read_u8().await.ok()?;
            Some((stream, true))
        }
        _ => Some((stream, false)),
    }
}

/// True for a failure of certificates that the log does not have yet. Callers try again and again.
fn is_news(peer: Option<SocketAddr>, error: &io::Error) -> bool {
    use rustls::Error::{AlertReceived, InvalidCertificate};
    static LOGGED: Mutex<BTreeMap<IpAddr, Instant>> = Mutex::new(BTreeMap::new());
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let (Some(peer), Some(AlertReceived(_) | InvalidCertificate(_))) = (peer, cause) else { return false };
    let mut logged = LOGGED.lock();
    logged.retain(|_, at| at.elapsed() < LOG_AGAIN_AFTER);
    let is_news = logged.len() < LOGGED_MAX && !logged.contains_key(&peer.ip());
    if is_news {
        logged.insert(peer.ip(), Instant::now());
    }
    is_news
}

async fn shake_hands(
    stream: TcpStream,
    security: &Security,
    peers: Arc<PeerEndpoint>,
) -> Option<TlsStream<TcpStream>> {
    let peer = stream.peer_addr().ok();
    // Connections between nodes are few and last, so that the certificates are parsed for each of them.
    let acceptor =
        security.acceptor().inspect_err(|error| warn!(%error, "the certificates are of no use")).ok()?;
    match tokio::time::timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await {
        Ok(Ok(stream))
            if !security.is_vouched_for(stream.get_ref().1.peer_certificates().unwrap_or_default()) =>
        {
            warn!(
                ?peer,
                "refused a certificate: standby-ca.crt must vouch for CN=standby, and ca.crt for all others"
            );
        }
        Ok(Ok(stream)) if stream.get_ref().1.alpn_protocol() == Some(LINK_PROTOCOL) => {
            peers.accept_link(Socket::Right(Box::new(stream.into()))).await;
        }
        Ok(Ok(stream)) => return Some(stream),
        Ok(Err(error)) if meridian_revocation::is_revoked(&error) => {
            warn!(?peer, "refused a certificate that ca.crl revokes");
        }
        Ok(Err(error)) if is_news(peer, &error) => {
            warn!(%error, ?peer, "a handshake has failed: this node or its caller refuses the other's certificate");
        }
        Ok(Err(error)) => debug!(%error, ?peer, "no encrypted connection came about"),
        Err(_) => debug!(?peer, "a handshake took too long"),
    }
    None
}
