//! Connections of other nodes and of operators, encrypted with the certificates of the moment.
//!
//! The gRPC library could shake hands by itself, but it would use the certificates that it was started with for ever.
//! Links share the port, and are told apart here.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::Stream;
use meridian_loops::listener::{Held, Listener};
use meridian_revocation::Revocable;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::rustls;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;
use tracing::{debug, warn};

use crate::caller::Caller;
use crate::grpc::PeerEndpoint;
use crate::grpc::links::{MAGIC, Socket};
use crate::security::{LINK_PROTOCOL, Security, common_name};

/// A handshake that takes longer is given up.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// Connections whose handshake is done and that wait to be served.
const WAITING: usize = 16;

/// A machine's refused certificate is logged once in this time, and for so many machines.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);
const LOGGED_MAX: usize = 64;

type Encrypted = Revocable<TlsStream<TcpStream>>;

/// A gRPC connection.
pub(crate) struct Connection<S> {
    stream: Held<S>,
    caller: Caller,
}

impl<S> Connected for Connection<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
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

/// gRPC connections in clear text.
pub(crate) fn plain(
    listener: Listener,
    peers: Arc<PeerEndpoint>,
) -> impl Stream<Item = io::Result<Connection<TcpStream>>> {
    opened(listener, move |stream| look_ahead(stream, peers.clone()), |_| None)
}

/// gRPC connections whose handshake has succeeded.
pub(crate) fn encrypted(
    listener: Listener,
    security: Security,
    peers: Arc<PeerEndpoint>,
) -> impl Stream<Item = io::Result<Connection<Encrypted>>> {
    let open = move |stream| shake_hands(stream, security.clone(), peers.clone());
    opened(listener, open, |stream| common_name(stream.get_ref().get_ref().1.peer_certificates()?.first()?))
}

/// Connections are opened beside each other, so that a slow client holds up no other. A link gives its slot back once
/// it stands, since each peer has only one link for each use.
fn opened<T: Send + Unpin + 'static, F: Future<Output = Option<T>> + Send + 'static>(
    listener: Listener,
    open: impl Fn(TcpStream) -> F + Send + 'static,
    subject: fn(&T) -> Option<String>,
) -> ReceiverStream<io::Result<Connection<T>>> {
    let (ready, connections) = mpsc::channel(WAITING);
    // Ends with the server, which drops the other end of the channel.
    tokio::spawn(async move {
        loop {
            let (stream, address, slot) = tokio::select! {
                accepted = listener.accept() => accepted,
                () = ready.closed() => return,
            };
            if let Err(error) = stream.set_nodelay(true) {
                debug!(%error, "a caller left at once");
                continue;
            }
            let (opening, ready) = (open(stream), ready.clone());
            tokio::spawn(async move {
                let stream = tokio::select! {
                    biased;
                    opened = opening => opened?,
                    () = slot.evicted() => return None,
                };
                let caller = Caller::new(slot.pass().clone(), address, subject(&stream));
                // The receiver is gone when the server has stopped.
                ready.send(Ok(Connection { stream: slot.hold(stream), caller })).await.ok()
            });
        }
    });
    ReceiverStream::new(connections)
}

async fn look_ahead(stream: TcpStream, peers: Arc<PeerEndpoint>) -> Option<TcpStream> {
    let mut first = [0];
    tokio::time::timeout(HANDSHAKE_WITHIN, stream.peek(&mut first)).await.ok()?.ok()?;
    if first != [MAGIC] {
        return Some(stream);
    }
    peers.accept_link(Socket::Left(stream)).await;
    None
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

async fn shake_hands(stream: TcpStream, security: Security, peers: Arc<PeerEndpoint>) -> Option<Encrypted> {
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
        Ok(Ok(stream)) => {
            let watch = security.revocations().watch(stream.get_ref().1.peer_certificates());
            return Some(Revocable::new(stream, watch));
        }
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
