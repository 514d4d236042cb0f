//! Connections of browsers, scrapers and balancers: over TLS where the node has certificates, and in clear text, on one port.
//!
//! The first byte tells which it is: 0x16 begins a TLS handshake, and no HTTP method.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::Next;
use axum::response::Response;
use axum::serve::{IncomingStream, Listener};
use meridian_loops::listener::{Held, Listener as Port, Pass};
use meridian_pgwire_server::{Attempt, EncryptedStream, PgSecurity};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::either::Either;

/// The record type of a handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Browsers open connections ahead of their use.
const FIRST_BYTE_WITHIN: Duration = Duration::from_secs(60);

/// Connections that have begun, and wait to be served.
const WAITING: usize = 16;

/// The first request of a connection is safe from eviction for this long. A probe may wait a second for a silent node.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The time to send the answer.
const SEND_WITHIN: Duration = Duration::from_millis(20);

type Stream = Either<TcpStream, Box<EncryptedStream>>;

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) is_encrypted: bool,
    /// The user that its certificate names.
    pub(super) user: Option<String>,
    /// The last login. Its logout is logged when the connection ends.
    pub(super) login: Arc<Mutex<Option<Attempt>>>,
    /// Taken by the first request.
    unused_pass: Arc<Mutex<Option<Pass>>>,
}

impl Peer {
    fn clear(address: SocketAddr, pass: Option<Pass>) -> Peer {
        Peer {
            address,
            is_encrypted: false,
            user: None,
            login: Arc::default(),
            unused_pass: Arc::new(Mutex::new(pass)),
        }
    }

    /// Nobody between the two ends can listen.
    pub(super) fn is_private(&self) -> bool {
        self.is_encrypted || self.address.ip().to_canonical().is_loopback()
    }
}

impl Connected<IncomingStream<'_, Connections>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Connections>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Connections that have begun.
pub(super) struct Connections {
    begun: mpsc::Receiver<(Held<Stream>, Peer)>,
    address: SocketAddr,
}

impl Connections {
    /// Accepts until it is dropped.
    pub(super) fn accept_from(listener: Port, security: Option<Arc<PgSecurity>>) -> io::Result<Self> {
        let (sender, begun) = mpsc::channel(WAITING);
        let address = listener.local_addr()?;
        // Ends when the receiver is gone.
        tokio::spawn(accept(listener, security, sender));
        Ok(Connections { begun, address })
    }
}

async fn accept(port: Port, security: Option<Arc<PgSecurity>>, sender: mpsc::Sender<(Held<Stream>, Peer)>) {
    loop {
        let (stream, address, slot) = tokio::select! {
            accepted = port.accept() => accepted,
            () = sender.closed() => return,
        };
        let (security, sender) = (security.clone(), sender.clone());
        let clear = Peer::clear(address, Some(slot.pass().clone()));
        // Ends with the handshake, or after the time for it.
        tokio::spawn(async move {
            let begun = tokio::select! {
                biased;
                begun = tokio::time::timeout(FIRST_BYTE_WITHIN, begin(stream, clear, security)) => begun,
                () = slot.evicted() => return,
            };
            if let Ok(Ok((stream, peer))) = begun {
                // A server that ends wants no more.
                let _unless_ended = sender.send((slot.hold(stream), peer)).await;
            }
        });
    }
}

async fn begin(
    stream: TcpStream,
    clear: Peer,
    security: Option<Arc<PgSecurity>>,
) -> io::Result<(Stream, Peer)> {
    let Some(security) = security else { return Ok((Either::Left(stream), clear)) };
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || first != [TLS_HANDSHAKE] {
        return Ok((Either::Left(stream), clear));
    }
    let (stream, user) = security.accept_browser(stream).await?;
    Ok((Either::Right(Box::new(stream)), Peer { is_encrypted: true, user, ..clear }))
}

/// HTTP needs no login, so its connections never settle. A full port keeps each one just for its first request.
pub(super) async fn protect_first_request(
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let pass = peer.unused_pass.lock().take();
    let Some(pass) = pass else { return next.run(request).await };
    pass.protect_for(ANSWER_WITHIN);
    let response = next.run(request).await;
    pass.protect_for(SEND_WITHIN);
    response
}

impl Listener for Connections {
    type Io = Held<Stream>;
    type Addr = Peer;

    async fn accept(&mut self) -> (Held<Stream>, Peer) {
        match self.begun.recv().await {
            Some(begun) => begun,
            // The runtime ends.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(Peer::clear(self.address, None))
    }
}
