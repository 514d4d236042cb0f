//! Connections of other nodes and of operators, encrypted with the certificates of the moment.
//!
//! The gRPC library could shake hands by itself, but it would use the certificates that it was started with for ever.
//! Links share the port, and are told apart here.

use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::TcpIncoming;
use tracing::{debug, warn};

use crate::grpc::PeerEndpoint;
use crate::grpc::links::{MAGIC, Socket};
use crate::security::{LINK_PROTOCOL, Security};

/// A handshake that takes longer is given up.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// Connections whose handshake is done and that wait to be served.
const WAITING: usize = 16;

/// gRPC connections in clear text.
pub(crate) fn plain(
    listener: TcpListener,
    peers: Arc<PeerEndpoint>,
) -> impl Stream<Item = std::io::Result<TcpStream>> {
    opened(listener, move |stream| look_ahead(stream, peers.clone()))
}

/// gRPC connections whose handshake has succeeded.
pub(crate) fn encrypted(
    listener: TcpListener,
    security: Security,
    peers: Arc<PeerEndpoint>,
) -> impl Stream<Item = std::io::Result<TlsStream<TcpStream>>> {
    opened(listener, move |stream| shake_hands(stream, security.clone(), peers.clone()))
}

/// Connections are opened beside each other, so that a slow client holds up no other.
fn opened<T: Send + 'static, F: Future<Output = Option<T>> + Send + 'static>(
    listener: TcpListener,
    open: impl Fn(TcpStream) -> F + Send + 'static,
) -> ReceiverStream<std::io::Result<T>> {
    let (ready, connections) = mpsc::channel(WAITING);
    let mut incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    // Ends with the server, which drops the other end of the channel.
    tokio::spawn(async move {
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                () = ready.closed() => return,
            };
            match accepted {
                Some(Ok(stream)) => {
                    let (opening, ready) = (open(stream), ready.clone());
                    tokio::spawn(async move {
                        // The receiver is gone when the server has stopped.
                        ready.send(Ok(opening.await?)).await.ok()
                    });
                }
                Some(Err(error)) => {
                    warn!(%error, "cannot accept a connection of a node");
                    // Without file descriptors, trying again at once would spin.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                None => return,
            }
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

async fn shake_hands(
    stream: TcpStream,
    security: Security,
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
        Ok(Err(error)) => debug!(%error, ?peer, "no encrypted connection came about"),
        Err(_) => debug!(?peer, "a handshake took too long"),
    }
    None
}
