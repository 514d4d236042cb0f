//! Probes of the direct link to a peer (docs/decisions/0125).
//!
//! Probes have a connection of their own. There they wait behind no snapshot, and a stuck one holds up no message.
//! A probe fills exactly one TCP segment: a path that loses large packets loses it, and the kernel sends a lone segment
//! again only after a timeout that follows the path's own round trip.
//!
//! A frame is the length of its report and of its padding, in two bytes each, then a `LinkReport` and the padding.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_kernel::tcp::sending;
use meridian_revocation::Watch;
use meridian_types::NodeId;
use parking_lot::Mutex;
use prost::Message;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use super::GrpcTransport;
use super::links::handshake::{self, Purpose, Socket};
use super::outgoing::Route;
use crate::probes::{LinkReport, Probed, Prober};
use crate::wire::proto;

/// A connection gets two attempts: the kernel repeats the first after a second.
const CONNECT_WITHIN: Duration = Duration::from_millis(1_500);

/// A probe that has arrived and gets no answer is given up after this time. It says nothing about the link.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// The kernel is asked about an unanswered probe after this time and two round trips.
const LOOK_AFTER: Duration = Duration::from_millis(100);

/// The dialler closes a connection without probes after this time, and the other end after twice as long.
const IDLE: Duration = Duration::from_secs(10);

/// The payload of a jumbo frame. Only loopback has larger segments.
const SEGMENT_BYTES_MAX: usize = 9_000;

/// The lengths at the start of a frame.
const HEADER_BYTES: usize = 4;

/// The header, content type and tag of a record of TLS 1.3.
const TLS_RECORD_BYTES: usize = 22;

/// The tasks at both ends of the connections for probes: at most one in each direction for a peer.
#[derive(Default)]
pub(super) struct Probing {
    asking: Mutex<BTreeMap<NodeId, mpsc::Sender<u32>>>,
    answering: Mutex<BTreeMap<NodeId, AbortHandle>>,
}

impl Probing {
    /// Ends the connections of the nodes that have left.
    pub(super) fn close(&self, is_gone: impl Fn(NodeId) -> bool) {
        self.asking.lock().retain(|peer, _| !is_gone(*peer));
        self.answering.lock().extract_if(.., |peer, _| is_gone(*peer)).for_each(|(_, task)| task.abort());
    }
}

impl Prober for GrpcTransport {
    fn probe(&self, peer: NodeId, count: u32) {
        let mut asking = self.probing.asking.lock();
        if asking.get(&peer).is_none_or(|task| matches!(task.try_send(count), Err(TrySendError::Closed(_)))) {
            let (task, series) = mpsc::channel(1);
            task.try_send(count).expect("a new channel has room");
            self.runtime.spawn(keep_probing(self.this.clone(), peer, series));
            asking.insert(peer, task);
        }
    }

    fn has_resent(&self, peer: NodeId) -> bool {
        // Both are asked, so that each forgets what it has counted.
        let has_resent = |route: &Route| route.socket.has_resent() | route.urgent_socket.has_resent();
        self.ways.read().get(&peer).is_some_and(|way| has_resent(&way.route))
    }

    fn set_detour(&self, peer: NodeId, via: Option<NodeId>) {
        if let Some(way) = self.ways.read().get(&peer) {
            way.detour.send_if_modified(|before| std::mem::replace(before, via) != via);
        }
    }
}

/// The socket of an outgoing stream, whose retransmissions are the first sign of loss.
#[derive(Default)]
pub(super) struct StreamSocket(Mutex<Option<(OwnedFd, u32)>>);

impl StreamSocket {
    pub(super) fn watch(&self, stream: &TcpStream) {
        // Without a spare file the link is still probed, and loss is found a little later.
        *self.0.lock() = stream.as_fd().try_clone_to_owned().ok().map(|socket| (socket, 0));
    }

    /// Must follow the stream's end, because the copy keeps the connection open.
    pub(super) fn release(&self) {
        *self.0.lock() = None;
    }

    fn has_resent(&self) -> bool {
        let mut watched = self.0.lock();
        let Some((socket, seen)) = watched.as_mut() else { return false };
        sending(socket.as_fd()).is_ok_and(|now| std::mem::replace(seen, now.resent) != now.resent)
    }
}

/// Why a probe has no answer: a fault of the link, or `None` for one that may lie in either process.
struct Failure(Option<Probed>);

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Self {
        Failure(None)
    }
}

/// Sends the series of probes to one peer, until none is asked for any more.
async fn keep_probing(transport: Weak<GrpcTransport>, peer: NodeId, mut series: mpsc::Receiver<u32>) {
    let mut connection = None;
    while let Ok(Some(count)) = timeout(IDLE, series.recv()).await {
        let Some(transport) = transport.upgrade() else { return };
        // The first probe of a new connection is small, so it does not count.
        for _ in 0..count + u32::from(connection.is_none()) {
            let probed = probe(&transport, peer, &mut connection).await;
            let probed = probed.map_or_else(|Failure(fault)| fault, Some);
            if let Some((handler, probed)) = transport.handler().zip(probed) {
                handler.probed(peer, probed);
            }
            if !matches!(probed, Some(Probed::Answered { was_resent: false, .. })) {
                break;
            }
        }
    }
}

/// One probe. The connection is kept only if it is answered.
async fn probe(
    transport: &GrpcTransport,
    peer: NodeId,
    kept: &mut Option<Socket>,
) -> Result<Probed, Failure> {
    // A small probe exchanges the reports even where large packets are lost.
    let is_padded = kept.is_some();
    let mut socket = match kept.take() {
        Some(socket) => socket,
        None => dial(transport, peer).await?,
    };
    handshake::watch_certificate(transport, &socket).as_ref().map_or(Ok(()), Watch::check)?;
    let (stream, overhead) = match &socket {
        Socket::Left(stream) => (stream, 0),
        Socket::Right(tls) => (tls.get_ref().0, TLS_RECORD_BYTES),
    };
    let bytes = if is_padded { segment_bytes(stream)?.saturating_sub(overhead) } else { 0 };
    let (watched, sent) = (stream.as_fd().try_clone_to_owned()?, Instant::now());
    let exchange = async {
        write(transport, &mut socket, bytes).await?;
        read(transport, peer, &mut socket).await
    };
    let ((), was_resent) = watch(watched, exchange).await?;
    *kept = Some(socket);
    Ok(Probed::Answered { took: sent.elapsed().into(), was_resent })
}

async fn dial(transport: &GrpcTransport, peer: NodeId) -> Result<Socket, Failure> {
    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
    let address = transport.address_of(peer).ok_or(Failure(None))?;
    let stream = crate::dial::connect(&address, CONNECT_WITHIN).await.map_err(|error| {
        // A name without an address is no fault of the link.
        let is_path =
            matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable | TimedOut);
        Failure(is_path.then_some(Probed::Unreachable))
    })?;
    // The kernel must not go on sending a probe that was given up.
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    // If only the peer's certificate filled a packet, its loss would look like a peer that does not answer.
    let (watched, padding) = (stream.as_fd().try_clone_to_owned()?, segment_bytes(&stream)?);
    Ok(watch(watched, handshake::open(transport, peer, stream, Purpose::PROBES, padding)).await?.0)
}

fn segment_bytes(stream: &TcpStream) -> io::Result<usize> {
    Ok(sending(stream.as_fd())?.segment_bytes.min(SEGMENT_BYTES_MAX))
}

/// Runs an exchange on `socket`, until it ends or is stuck. Also returns whether the kernel sent a packet again.
async fn watch<T>(socket: OwnedFd, work: impl Future<Output = io::Result<T>>) -> Result<(T, bool), Failure> {
    let (before, began) = (sending(socket.as_fd())?, Instant::now());
    let mut work = std::pin::pin!(work);
    let mut was_stuck = false;
    while began.elapsed() < ANSWER_WITHIN {
        let done = timeout(LOOK_AFTER + 2 * before.round_trip, &mut work).await;
        let now = sending(socket.as_fd())?;
        let resent = now.resent.wrapping_sub(before.resent);
        if let Ok(done) = done {
            return Ok((done?, resent > 0));
        }
        // The second retransmission has until the next look to be acknowledged.
        let is_stuck = resent >= 2 && now.unacknowledged > 0;
        if is_stuck && was_stuck {
            return Err(Failure(Some(Probed::Stuck)));
        }
        was_stuck = is_stuck;
    }
    Err(Failure(None))
}

/// Answers the probes on a connection that a peer has opened, in place of its last one.
pub(super) fn answer(transport: &Arc<GrpcTransport>, peer: NodeId, mut socket: Socket) {
    let (weak, certificate) = (Arc::downgrade(transport), handshake::watch_certificate(transport, &socket));
    let task = tokio::spawn(async move {
        while let Some(transport) = weak.upgrade() {
            let exchange = async {
                read(&transport, peer, &mut socket).await?;
                certificate.as_ref().map_or(Ok(()), Watch::check)?;
                write(&transport, &mut socket, 0).await
            };
            if !matches!(timeout(2 * IDLE, exchange).await, Ok(Ok(()))) {
                return;
            }
        }
    });
    if let Some(former) = transport.probing.answering.lock().insert(peer, task.abort_handle()) {
        former.abort();
    }
}

/// Sends this node's report in a frame of at least `bytes`.
async fn write(transport: &GrpcTransport, socket: &mut Socket, bytes: usize) -> io::Result<()> {
    let handler = transport.handler().ok_or(ErrorKind::NotConnected)?;
    let report = proto::LinkReport::from(handler.link_report());
    drop(handler);
    let length = report.encoded_len();
    let padding = bytes.saturating_sub(HEADER_BYTES + length);
    let mut frame = Vec::with_capacity(HEADER_BYTES + length + padding);
    for part in [length, padding] {
        frame.extend(u16::try_from(part).map_err(io::Error::other)?.to_be_bytes());
    }
    report.encode(&mut frame)?;
    frame.resize(frame.len() + padding, 0);
    socket.write_all(&frame).await?;
    socket.flush().await
}

/// Reads a frame, and hands its report to the node.
async fn read(transport: &GrpcTransport, peer: NodeId, socket: &mut Socket) -> io::Result<()> {
    let header = socket.read_u32().await? as usize;
    let (length, padding) = (header >> 16, header & 0xffff);
    let mut body = vec![0; length + padding];
    socket.read_exact(&mut body).await?;
    let report = LinkReport::from(proto::LinkReport::decode(&body[..length])?);
    transport.handler().ok_or(ErrorKind::NotConnected)?.hear_links(peer, report);
    Ok(())
}
