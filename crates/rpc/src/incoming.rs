//! Connections of other nodes and of operators, encrypted with the certificates of the moment.
//!
//! The gRPC library could shake hands by itself, but it would use the certificates that it was started with for ever.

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

use crate::security::Security;

/// A handshake that takes longer is given up.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// Connections whose handshake is done and that wait to be served.
const WAITING: usize = 16;

/// Connections in clear text.
pub(crate) fn plain(listener: TcpListener) -> TcpIncoming {
    TcpIncoming::from(listener).with_nodelay(Some(true))
}

/// Connections whose handshake has succeeded. Handshakes go on beside each other, so that a slow client holds up no other.
pub(crate) fn encrypted(
    listener: TcpListener,
    security: Security,
) -> impl Stream<Item = std::io::Result<TlsStream<TcpStream>>> {
    let (ready, connections) = mpsc::channel(WAITING);
    let mut incoming = plain(listener);
    let security = Arc::new(security);
    // Ends with the server, which drops the other end of the channel.
    tokio::spawn(async move {
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                () = ready.closed() => return,
            };
            match accepted {
                Some(Ok(stream)) => {
                    tokio::spawn(shake_hands(stream, security.clone(), ready.clone()));
                }
                Some(Err(error)) => warn!(%error, "cannot accept a connection of a node"),
                None => return,
            }
        }
    });
    ReceiverStream::new(connections)
}

async fn shake_hands(
    stream: TcpStream,
    security: Arc<Security>,
    ready: mpsc::Sender<std::io::Result<TlsStream<TcpStream>>>,
) {
    let peer = stream.peer_addr().ok();
    // Connections between nodes are few and last, so that the certificates are parsed for each of them.
    let acceptor = match security.acceptor() {
        Ok(acceptor) => acceptor,
        Err(error) => return warn!(%error, "the certificates are of no use"),
    };
    match tokio::time::timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await {
        Ok(Ok(stream))
            if !security.is_vouched_for(stream.get_ref().1.peer_certificates().unwrap_or_default()) =>
        {
            warn!(
                ?peer,
                "refused a certificate: standby-ca.crt must vouch for CN=standby, and ca.crt for all others"
            );
        }
        // The receiver is gone when the server has stopped.
        Ok(Ok(stream)) => ready.send(Ok(stream)).await.unwrap_or_default(),
        Ok(Err(error)) => debug!(%error, ?peer, "no encrypted connection came about"),
        Err(_) => debug!(?peer, "a handshake took too long"),
    }
}
