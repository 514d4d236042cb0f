//! The transport between processes: one gRPC stream per ordered pair of nodes, and [`links`] beside it.
//!
//! ```text
//!   dialling --connected, Hello--> streaming --broken or closed--> backing off --> dialling
//! ```
//! The stream pulls from the peer's queue when HTTP/2 can take more, so frames grow with load and the queue, not the
//! network buffer, is where the bound is. What was queued when a stream breaks is dropped. Where the node has chosen
//! a detour, the stream is dialled through [`tunnels`].
//!
//! Invariant: `disconnected(peer)` is called after every end of a stream from or to the peer, so that nobody waits for
//! an answer that a broken stream took with it.

pub(crate) mod links;
mod probing;
pub(crate) mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::Stream;
use hyper_util::client::legacy::connect::HttpConnector;
use meridian_kernel::Poller;
use meridian_types::{ClusterId, ClusterVersion, NodeId, Spoken, Version};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Response, Status, Streaming};

use self::links::{PeerTurns, Socket, TcpLinks};
use self::probing::{Probing, StreamSocket};
use self::tunnels::{Connector, Detour, TUNNELS_MAX};
use crate::addressee::Addressee;
use crate::admin::NodeAddress;
use crate::latency::LatencyTable;
use crate::peer::{LIVENESS, Links, PeerHandler, PeerMessage, SendError, Transport};
use crate::probes::Prober;
use crate::queue::{Epoch, SendQueue, Taken};
use crate::security::{COMMAND_AGENT, Security};
use crate::wire::proto::peer_client::PeerClient;
use crate::wire::proto::peer_server::Peer;
use crate::wire::{frame_of, proto};

/// Bytes of the largest frame that is accepted: a frame holds at least one message whatever its size, and a message
/// holds at most one value of 16 MiB, or a promise's log.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// HTTP/2 flow-control window: enough to keep a link of 100 ms busy at 80 MB/s.
pub(crate) const WINDOW_BYTES: u32 = 8 << 20;

/// The first pause after a failed dial; doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// The longest pause between dials: a node that comes back is found within it.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How often a caller pings a silent connection.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// In a large cluster a stream is pinged less often, so that a node's pings do not grow with its peers. They find only a
/// frozen process: beats and [`UNACKNOWLEDGED`] find a lost machine.
const KEEP_ALIVE_PER_PEER: Duration = Duration::from_millis(200);

/// A connection on which nothing answers for this long is broken. The question waits behind the data that is under way:
/// 16 MiB of snapshots take 13 s on a link of 10 Mbit/s. Whether the *node* lives is judged by what is heard of it
/// ([`LIVENESS`]).
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(15);

/// A stream to a peer whose machine acknowledges nothing for this long is broken. A slow link acknowledges what it
/// carries, however long the whole takes.
const UNACKNOWLEDGED: Duration = Duration::from_secs(4);

/// How long a dial may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Who this node is, for a transport.
#[derive(Clone)]
pub struct GrpcConfig {
    /// The cluster; streams of others are refused.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Its region, for the latency table.
    pub region: String,
    /// Drawn at random at each start.
    pub incarnation: u64,
    /// Artificial latency.
    pub latency: LatencyTable,
    /// How peers are dialled.
    pub security: Security,
    /// What this node speaks, and the cluster's version.
    pub version: Arc<ClusterVersion>,
}

/// The stream to one peer.
struct Way {
    address: String,
    queue: Arc<SendQueue>,
    /// Milliseconds since the transport's start at which the peer was last heard; zero for never.
    heard: AtomicU64,
    /// The node that carries the connections to the peer. Dropping the sender ends the way's task.
    detour: watch::Sender<Option<NodeId>>,
    socket: Arc<StreamSocket>,
}

/// Streams to and from all other nodes. Its tasks end with [`Transport::shutdown`], or when the peer leaves the address
/// book.
pub struct GrpcTransport {
    config: GrpcConfig,
    started: Instant,
    ways: RwLock<BTreeMap<NodeId, Arc<Way>>>,
    /// Ends the stream from each peer.
    incoming: Mutex<BTreeMap<NodeId, oneshot::Sender<()>>>,
    links: OnceLock<Arc<TcpLinks>>,
    peer_turns: Arc<PeerTurns>,
    probing: Probing,
    /// The free places for the tunnels of other nodes.
    tunnels: Arc<Semaphore>,
    handler: OnceLock<Weak<dyn PeerHandler>>,
    runtime: tokio::runtime::Handle,
    stopped: AtomicBool,
    /// Nodes whose builds are of no use here.
    refused: Mutex<BTreeSet<NodeId>>,
    stop: watch::Sender<()>,
    this: Weak<GrpcTransport>,
}

impl GrpcTransport {
    /// A transport without peers, which will stream to them on `runtime`.
    pub fn new(config: GrpcConfig, runtime: tokio::runtime::Handle) -> Arc<Self> {
        Arc::new_cyclic(|this| GrpcTransport {
            config,
            started: Instant::now(),
            ways: RwLock::default(),
            incoming: Mutex::default(),
            links: OnceLock::new(),
            peer_turns: Arc::default(),
            probing: Probing::default(),
            tunnels: Arc::new(Semaphore::new(TUNNELS_MAX)),
            handler: OnceLock::new(),
            runtime,
            stopped: AtomicBool::new(false),
            refused: Mutex::default(),
            stop: watch::channel(()).0,
            this: this.clone(),
        })
    }

    /// Lowers the number of tunnels that this node carries for others, each of which takes two files. To be called once,
    /// before the transport serves.
    pub fn limit_tunnels(&self, most: usize) {
        self.tunnels.forget_permits(TUNNELS_MAX.saturating_sub(most));
    }

    fn handler(&self) -> Option<Arc<dyn PeerHandler>> {
        if self.stopped.load(Ordering::Acquire) {
            return None;
        }
        self.handler.get()?.upgrade()
    }

    fn disconnected(&self, peer: NodeId) {
        if let Some(handler) = self.handler() {
            handler.disconnected(peer);
        }
        // The handler has cancelled the peer's calls in all lanes, and the end of their links tells the callers.
        self.close_links(|node| node == peer);
    }

    fn close_links(&self, is_gone: impl Fn(NodeId) -> bool) {
        if let Some(links) = self.links.get() {
            links.close(is_gone);
        }
    }

    fn address_of(&self, peer: NodeId) -> Option<String> {
        Some(self.ways.read().get(&peer)?.address.clone())
    }

    fn detour_to(&self, to: NodeId) -> Option<Detour> {
        let via = (*self.ways.read().get(&to)?.detour.borrow())?;
        Some(Detour { transport: self.this.clone(), via, to })
    }

    fn hello(&self, to: NodeId) -> proto::Hello {
        let cluster: proto::ClusterId = self.config.cluster.into();
        proto::Hello {
            cluster_high: cluster.high,
            cluster_low: cluster.low,
            from: self.config.node.get(),
            to: to.get(),
            incarnation: self.config.incarnation,
            speaks_from: self.config.version.spoken().oldest.get(),
            speaks_to: self.config.version.spoken().newest.get(),
            turns: self.links.get().map_or(0, |links| links.turns() as u32),
        }
    }

    fn ping_interval(&self) -> Duration {
        KEEP_ALIVE.max(KEEP_ALIVE_PER_PEER * self.ways.read().len() as u32)
    }

    /// Makes a new stream the only one from its peer, which may have given up the last one unnoticed. Returns the
    /// signal that the new one is replaced in turn.
    fn replace_stream(&self, from: NodeId) -> oneshot::Receiver<()> {
        let (replace, replaced) = oneshot::channel();
        let former = self.incoming.lock().insert(from, replace);
        if former.is_some_and(|former| former.send(()).is_ok()) {
            self.disconnected(from);
        }
        replaced
    }

    fn heard(&self, from: NodeId) {
        if let Some(way) = self.ways.read().get(&from) {
            let ms = self.started.elapsed().as_millis() as u64;
            way.heard.store(ms.max(1), Ordering::Relaxed);
        }
    }

    fn connect(&self, peer: NodeId, address: &NodeAddress) -> Arc<Way> {
        let (detour, detours) = watch::channel(None);
        let (queue, socket) = (Arc::new(SendQueue::new()), Arc::new(StreamSocket::default()));
        queue.set_delay(self.config.latency.get(&self.config.region, &address.region));
        // The task is owned by the way: it ends when the way's sender is dropped.
        self.runtime.spawn(keep_stream(
            self.this.clone(),
            peer,
            (address.address.clone(), self.config.security.clone()),
            queue.clone(),
            socket.clone(),
            detours,
        ));
        Arc::new(Way { address: address.address.clone(), queue, heard: AtomicU64::new(0), detour, socket })
    }

    /// Reads one incoming stream to its end.
    async fn read_stream(self: Arc<Self>, mut frames: Streaming<proto::Frame>) -> Result<(), Status> {
        let mut stop = self.stop.subscribe();
        let first = frames.message().await?.ok_or_else(|| Status::invalid_argument("empty stream"))?;
        if let Some(old) = &first.first_version_hello {
            return Err(self.refuse_version(NodeId::new(old.from), Version::FIRST, Version::FIRST));
        }
        let from = self.check_hello(first.hello.as_ref())?;
        tracing::debug!(peer = from.get(), "stream from peer");
        let mut replaced = self.replace_stream(from);
        if let Some(handler) = self.handler() {
            handler.connected(from);
        }
        let mut frame = first;
        let result = loop {
            self.heard(from);
            let messages: Result<Vec<PeerMessage>, _> =
                frame.messages.into_iter().map(PeerMessage::try_from).collect();
            match messages {
                Ok(messages) if messages.is_empty() => {}
                Ok(messages) => match self.handler() {
                    Some(handler) => handler.receive(from, messages),
                    None => break Err(Status::unavailable("node is not serving")),
                },
                Err(error) => {
                    tracing::error!(peer = from.get(), %error, "malformed frame");
                    break Err(Status::invalid_argument(error.to_string()));
                }
            }
            frame = tokio::select! {
                biased;
                _ = &mut replaced => return Err(Status::aborted("the node has opened another stream")),
                _ = stop.changed() => break Err(Status::unavailable("node is stopping")),
                next = frames.message() => match next {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break Ok(()),
                    Err(status) => break Err(status),
                },
            };
        };
        self.disconnected(from);
        result
    }

    /// Says that a node's build can't take part in the cluster; once for each node.
    fn refuse_version(&self, node: NodeId, oldest: Version, newest: Version) -> Status {
        let spoken = Spoken { oldest, newest };
        let version = self.config.version.get();
        let refusal = format!(
            "the cluster has version {version}, and node {} runs a build that speaks {spoken}",
            node.get()
        );
        if self.refused.lock().insert(node) {
            tracing::error!("{refusal}: it is refused");
        }
        Status::failed_precondition(refusal)
    }

    fn check_hello(&self, hello: Option<&proto::Hello>) -> Result<NodeId, Status> {
        let hello = hello.ok_or_else(|| Status::invalid_argument("first frame has no hello"))?;
        let mine = self.hello(self.config.node);
        if (hello.cluster_high, hello.cluster_low) != (mine.cluster_high, mine.cluster_low) {
            return Err(Status::failed_precondition("peer belongs to another cluster"));
        }
        if hello.to != self.config.node.get() {
            // It was at this address before, and is elsewhere or gone.
            return Err(Status::not_found("stream is meant for another node"));
        }
        let (from, to) = (Version::new(hello.speaks_from), Version::new(hello.speaks_to));
        let spoken = Spoken { oldest: from, newest: to };
        if !spoken.includes(self.config.version.get()) {
            return Err(self.refuse_version(NodeId::new(hello.from), from, to));
        }
        self.peer_turns.hear(NodeId::new(hello.from), hello.turns as usize);
        Ok(NodeId::new(hello.from))
    }
}

impl Transport for GrpcTransport {
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError> {
        let message = match self.links.get() {
            Some(links) => match links.send(to, message) {
                ControlFlow::Break(sent) => return sent,
                ControlFlow::Continue(message) => message,
            },
            None => message,
        };
        match self.ways.read().get(&to) {
            Some(way) => way.queue.push(message),
            None => Err(SendError::Disconnected),
        }
    }

    fn set_peers(&self, peers: &[NodeAddress]) {
        if self.stopped.load(Ordering::Acquire) {
            return;
        }
        let mut ways = self.ways.write();
        let mut gone = Vec::new();
        ways.retain(|node, way| {
            let stays = peers.iter().any(|p| p.node == *node && p.address == way.address);
            if !stays {
                gone.push(*node);
                way.queue.close();
            }
            stays
        });
        for peer in peers.iter().filter(|p| p.node != self.config.node) {
            ways.entry(peer.node).or_insert_with(|| self.connect(peer.node, peer));
        }
        drop(ways);
        self.close_links(|node| gone.contains(&node));
        self.probing.close(|node| gone.contains(&node));
    }

    fn is_live(&self, node: NodeId) -> bool {
        if node == self.config.node {
            return true;
        }
        let ways = self.ways.read();
        let Some(way) = ways.get(&node) else { return false };
        let heard = way.heard.load(Ordering::Relaxed);
        let now = self.started.elapsed().as_millis() as u64;
        heard != 0 && now.saturating_sub(heard) <= LIVENESS.as_millis()
    }

    fn attach(&self, handler: Weak<dyn PeerHandler>) {
        assert!(self.handler.set(handler).is_ok(), "a transport has one handler");
    }

    fn open_links(&self, turns: usize, pollers: &[Arc<Poller>]) -> Option<Box<dyn Links>> {
        assert_eq!(pollers.len(), turns, "each turn has a poller for its sockets");
        let links = Arc::new(TcpLinks::new(&self.this.upgrade()?, pollers));
        assert!(self.links.set(links.clone()).is_ok(), "a transport serves one node");
        Some(Box::new(links))
    }

    fn prober(&self) -> Option<&dyn Prober> {
        Some(self)
    }

    fn shutdown(&self) {
        self.stopped.store(true, Ordering::Release);
        for way in std::mem::take(&mut *self.ways.write()).into_values() {
            way.queue.close();
        }
        self.close_links(|_| true);
        self.probing.close(|_| true);
        self.stop.send_replace(());
    }
}

/// Keeps one outgoing stream up until the way is dropped.
async fn keep_stream(
    transport: Weak<GrpcTransport>,
    peer: NodeId,
    (address, security): (String, Security),
    queue: Arc<SendQueue>,
    socket: Arc<StreamSocket>,
    mut detours: watch::Receiver<Option<NodeId>>,
) {
    let mut backoff = BACKOFF_MIN;
    let mut refused = false;
    loop {
        let Some((hello, ping_every)) = transport.upgrade().map(|t| (t.hello(peer), t.ping_interval()))
        else {
            return;
        };
        let via = *detours.borrow_and_update();
        let detour = via.map(|via| Detour { transport: transport.clone(), via, to: peer });
        let connector = Connector::new(&security, detour).watched_by(&socket);
        let streamed = tokio::select! {
            streamed = stream_to(&address, &security, connector, hello, ping_every, &queue) => Some(streamed),
            changed = detours.changed() => changed.ok().map(Ok),
        };
        socket.release();
        let Some(streamed) = streamed else { return };
        queue.close();
        match streamed {
            Ok(()) => backoff = BACKOFF_MIN,
            Err(DialError::Status(status)) if status.code() == Code::FailedPrecondition => {
                // Where it refuses this node, only the operator can help.
                if !std::mem::replace(&mut refused, true) {
                    tracing::error!(peer = peer.get(), why = status.message(), "peer refuses this node");
                }
            }
            Err(error) => tracing::debug!(peer = peer.get(), %error, "no stream to peer"),
        }
        match transport.upgrade() {
            Some(transport) => transport.disconnected(peer),
            None => return,
        }
        tokio::select! {
            () = tokio::time::sleep(backoff) => {}
            changed = detours.changed() => if changed.is_err() { return },
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Dials, and streams until the connection breaks. `Ok` when a stream had been established.
async fn stream_to(
    address: &str,
    security: &Security,
    connector: Connector,
    hello: proto::Hello,
    ping_every: Duration,
    queue: &Arc<SendQueue>,
) -> Result<(), DialError> {
    let endpoint = endpoint(address, security)?.http2_keep_alive_interval(ping_every);
    let channel = endpoint.connect_with_connector(connector).await?;
    let mut client = PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let epoch = queue.open();
    let outgoing = Outgoing { hello: Some(hello), queue: queue.clone(), epoch, timer: None };
    let mut incoming = client.exchange(outgoing).await?.into_inner();
    // The response side carries nothing; its end is the end of the stream.
    while let Ok(Some(_)) = incoming.message().await {}
    Ok(())
}

/// Why no stream came about.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("connection failed: {0:?}")]
    Transport(#[from] tonic::transport::Error),
    #[error("refused: {0}")]
    Status(#[from] Status),
}

/// How nodes dial each other. The [`Connector`] adds TLS, so the scheme is always `http`.
pub(crate) fn endpoint(address: &str, security: &Security) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    if security.is_command() { endpoint.user_agent(COMMAND_AGENT) } else { Ok(endpoint) }
}

/// Connects as tonic does by itself, and gives a path up that carries nothing.
fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    // TLS comes on top.
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
    connector
}

/// The frames of one stream, pulled from the queue.
struct Outgoing {
    hello: Option<proto::Hello>,
    queue: Arc<SendQueue>,
    epoch: Epoch,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Stream for Outgoing {
    type Item = proto::Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<proto::Frame>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(frame_of(Some(hello), Vec::new())));
        }
        loop {
            if let Some(timer) = &mut self.timer {
                std::task::ready!(timer.as_mut().poll(cx));
                self.timer = None;
            }
            match std::task::ready!(self.queue.poll_take(self.epoch, cx)) {
                Taken::Messages(messages) => return Poll::Ready(Some(frame_of(None, messages))),
                Taken::NotBefore(due) => self.timer = Some(Box::pin(tokio::time::sleep_until(due.into()))),
                Taken::Empty | Taken::Closed => return Poll::Ready(None),
            }
        }
    }
}

/// Where a server finds the transport. A server listens before its node knows who it is, so the transport comes later;
/// streams that come before it are refused and dialled again.
#[derive(Default)]
pub struct PeerEndpoint {
    transport: OnceLock<Arc<GrpcTransport>>,
}

impl PeerEndpoint {
    /// Streams are accepted from here on.
    pub fn set(&self, transport: Arc<GrpcTransport>) {
        assert!(self.transport.set(transport).is_ok(), "an endpoint has one transport");
    }

    /// This node, once it is a member.
    pub(crate) fn identity(&self) -> Option<Addressee> {
        let config = &self.transport.get()?.config;
        Some(Addressee { cluster: config.cluster, node: config.node })
    }

    /// The detour that this node's connections to a peer take at present.
    pub(crate) fn detour_to(&self, peer: NodeId) -> Option<Detour> {
        self.transport.get()?.detour_to(peer)
    }

    /// Takes a connection that wants to be a link.
    pub(crate) async fn accept_link(&self, socket: Socket) {
        if let Some(links) = self.transport.get().and_then(|transport| transport.links.get()) {
            links.accept(socket).await;
        }
    }
}

/// The server side of the streams.
pub(crate) struct PeerService(pub(crate) Arc<PeerEndpoint>);

#[tonic::async_trait]
impl Peer for PeerService {
    type ExchangeStream = ReceiverStream<Result<proto::Frame, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<proto::Frame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let Some(transport) = self.0.transport.get().cloned() else {
            return Err(Status::unavailable("node is not a member yet"));
        };
        let (answer, answers) = mpsc::channel(1);
        // The task ends with the stream it reads, or when the transport shuts down.
        tokio::spawn(async move {
            if let Err(status) = transport.read_stream(request.into_inner()).await {
                // The peer may be gone already.
                answer.send(Err(status)).await.ok();
            }
        });
        Ok(Response::new(ReceiverStream::new(answers)))
    }
}
