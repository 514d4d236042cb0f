//! The transport between processes: one gRPC stream per ordered pair of nodes, and [`links`] beside it.
//!
//! [`outgoing`] dials the streams, and this file admits and reads them.
//!
//! Invariant: a stream is read only while its sender's process is the one that has last answered at the sender's
//! address. A copy of a data directory has the id and the certificate of its original, but not its process.
//!
//! Invariant: `disconnected(peer)` is called after every end of a stream from or to the peer, so that nobody waits for
//! an answer that a broken stream took with it.

pub(crate) mod links;
mod outgoing;
mod probing;
pub(crate) mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use meridian_kernel::Poller;
use meridian_types::{ClusterId, ClusterVersion, Gate, NodeId, Spoken, Version};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status, Streaming};

use self::links::{PeerTurns, Socket, TcpLinks};
use self::outgoing::{CONFIRM_WITHIN, Route};
use self::probing::Probing;
use self::tunnels::{Detour, TUNNELS_MAX};
use crate::addressee::Addressee;
use crate::admin::NodeAddress;
use crate::dial::root_cause;
use crate::latency::LatencyTable;
use crate::peer::{LIVENESS, Links, PeerHandler, PeerMessage, SendError, Transport};
use crate::probes::Prober;
use crate::security::{COMMAND_AGENT, Security};
use crate::wire::proto;
use crate::wire::proto::peer_server::Peer;

/// Bytes of the largest frame that is accepted: a frame holds at least one message whatever its size, and a message
/// holds at most one value of 16 MiB, or a promise's log.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// HTTP/2 flow-control window: enough to keep a link of 100 ms busy at 80 MB/s.
pub(crate) const WINDOW_BYTES: u32 = 8 << 20;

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

/// The field of a stream's response that names the answering process.
const PROCESS_FIELD: &str = "meridian-process";

/// The first byte of a connection for urgent messages in clear text. HTTP/2 follows it. Needs `Gate::Replication6`.
pub(crate) const URGENT_MAGIC: u8 = 0xD2;

/// How long a dial may take, and its handshake again.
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
    route: Arc<Route>,
    /// Milliseconds since the transport's start at which the peer was last heard; zero for never.
    heard: AtomicU64,
    /// The node that carries the connections to the peer. Dropping the sender ends the way's task.
    detour: watch::Sender<Option<NodeId>>,
}

/// Streams to and from all other nodes. Its tasks end with [`Transport::shutdown`], or when the peer leaves the address
/// book.
pub struct GrpcTransport {
    config: GrpcConfig,
    /// Drawn at each start, and never zero.
    process: u64,
    started: Instant,
    ways: RwLock<BTreeMap<NodeId, Arc<Way>>>,
    book_changed: watch::Sender<()>,
    /// Ends the stream from each peer.
    incoming: Mutex<BTreeMap<NodeId, oneshot::Sender<()>>>,
    links: OnceLock<Arc<TcpLinks>>,
    peer_turns: Arc<PeerTurns>,
    probing: Probing,
    /// The free places for the tunnels of other nodes.
    tunnels: Arc<Semaphore>,
    handler: OnceLock<Weak<dyn PeerHandler>>,
    runtime: tokio::runtime::Handle,
    urgent_runtime: tokio::runtime::Handle,
    stopped: AtomicBool,
    /// Nodes whose builds are of no use here.
    refused: Mutex<BTreeSet<NodeId>>,
    stop: watch::Sender<()>,
    this: Weak<GrpcTransport>,
}

impl GrpcTransport {
    /// A transport without peers, which will stream to them on `runtime`, and send the
    /// [urgent](PeerMessage::is_urgent) messages on `urgent_runtime`.
    pub fn new(
        config: GrpcConfig,
        runtime: tokio::runtime::Handle,
        urgent_runtime: tokio::runtime::Handle,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| GrpcTransport {
            config,
            process: RandomState::new().hash_one(()).max(1),
            started: Instant::now(),
            ways: RwLock::default(),
            book_changed: watch::Sender::new(()),
            incoming: Mutex::default(),
            links: OnceLock::new(),
            peer_turns: Arc::default(),
            probing: Probing::default(),
            tunnels: Arc::new(Semaphore::new(TUNNELS_MAX)),
            handler: OnceLock::new(),
            runtime,
            urgent_runtime,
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
        Some(self.ways.read().get(&peer)?.route.address.clone())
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
            process: self.process,
            aside: false,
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

    /// Notes a frame. Returns `false` if its sender is not the node any more.
    fn heard(&self, from: NodeId, process: u64) -> bool {
        let ways = self.ways.read();
        let Some(way) = ways.get(&from).filter(|way| way.route.leads_to(process)) else { return false };
        let ms = self.started.elapsed().as_millis() as u64;
        way.heard.store(ms.max(1), Ordering::Relaxed);
        true
    }

    fn connect(&self, peer: NodeId, address: &NodeAddress) -> Arc<Way> {
        let (detour, detours) = watch::channel(None);
        let delay = self.config.latency.get(&self.config.region, &address.region);
        let route = Route::new(self.this.clone(), peer, address.address.clone(), delay);
        // The task is owned by the way: it ends when the way's sender is dropped.
        self.runtime.spawn(route.clone().keep_stream(detours));
        Arc::new(Way { route, heard: AtomicU64::new(0), detour })
    }

    /// Reads one incoming stream to its end.
    async fn read_stream(self: Arc<Self>, mut frames: Streaming<proto::Frame>) -> Result<(), Status> {
        let stop = self.stop.subscribe();
        let first = frames.message().await?.ok_or_else(|| Status::invalid_argument("empty stream"))?;
        if let Some(old) = &first.first_version_hello {
            return Err(self.refuse_version(NodeId::new(old.from), Version::FIRST, Version::FIRST));
        }
        let hello = first.hello.ok_or_else(|| Status::invalid_argument("first frame has no hello"))?;
        self.await_entry(NodeId::new(hello.from)).await;
        let (from, route) = self.check_hello(&hello)?;
        if !route.confirm(hello.process).await {
            return Err(impostor(from, &route));
        }
        let reading = self.read_frames((from, hello.process), first, frames, stop);
        if hello.aside {
            return reading.await;
        }
        tracing::debug!(peer = from.get(), "stream from peer");
        self.peer_turns.hear(from, hello.turns as usize);
        let replaced = self.replace_stream(from);
        if let Some(handler) = self.handler() {
            handler.connected(from);
        }
        let result = tokio::select! {
            biased;
            _ = replaced => return Err(Status::aborted("the node has opened another stream")),
            result = reading => result,
        };
        self.disconnected(from);
        result
    }

    /// Waits a moment for a node that is not in the address book, since its join may be under way.
    async fn await_entry(&self, node: NodeId) {
        let mut book = self.book_changed.subscribe();
        let entered = async { while self.address_of(node).is_none() && book.changed().await.is_ok() {} };
        tokio::time::timeout(CONFIRM_WITHIN, entered).await.ok();
    }

    async fn read_frames(
        &self,
        (from, process): (NodeId, u64),
        mut frame: proto::Frame,
        mut frames: Streaming<proto::Frame>,
        mut stop: watch::Receiver<()>,
    ) -> Result<(), Status> {
        while self.heard(from, process) {
            let messages: Result<Vec<PeerMessage>, _> =
                frame.messages.into_iter().map(PeerMessage::try_from).collect();
            match messages {
                Ok(messages) if messages.is_empty() => {}
                Ok(messages) => match self.handler() {
                    Some(handler) => handler.receive(from, messages),
                    None => return Err(Status::unavailable("node is not serving")),
                },
                Err(error) => {
                    tracing::error!(peer = from.get(), %error, "malformed frame");
                    return Err(Status::invalid_argument(error.to_string()));
                }
            }
            frame = tokio::select! {
                biased;
                _ = stop.changed() => return Err(Status::unavailable("node is stopping")),
                next = frames.message() => match next? {
                    Some(frame) => frame,
                    None => return Ok(()),
                },
            };
        }
        Err(Status::aborted("the node has left its address"))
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

    /// Checks the opening of a stream or a link. Returns its sender, and the route back.
    fn check_hello(&self, hello: &proto::Hello) -> Result<(NodeId, Arc<Route>), Status> {
        Addressee::from(hello).admit(Some(self.identity())).map_err(Status::failed_precondition)?;
        let (from, to) = (Version::new(hello.speaks_from), Version::new(hello.speaks_to));
        let (spoken, sender) = (Spoken { oldest: from, newest: to }, NodeId::new(hello.from));
        if !spoken.includes(self.config.version.get()) {
            return Err(self.refuse_version(sender, from, to));
        }
        match self.ways.read().get(&sender) {
            Some(way) => Ok((sender, way.route.clone())),
            None => Err(Status::not_found(format!("its address book has no node {sender}"))),
        }
    }

    fn identity(&self) -> Addressee {
        Addressee { cluster: self.config.cluster, node: self.config.node }
    }
}

/// The refusal of a process that speaks as a node, and does not answer at that node's address.
fn impostor(node: NodeId, route: &Route) -> Status {
    Status::not_found(format!(
        "it dials node {node} at {}, and does not reach this process there",
        route.address
    ))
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
            Some(way) if !self.config.version.has(Gate::Replication6) => way.route.queue.push(message),
            Some(way) if message.is_snapshot() => {
                way.route.send_snapshot(message, &way.detour, &self.runtime)
            }
            Some(way) => way.route.send(message),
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
            let stays = peers.iter().any(|p| p.node == *node && p.address == way.route.address);
            if !stays {
                gone.push(*node);
                way.route.queue.close();
            }
            stays
        });
        for peer in peers.iter().filter(|p| p.node != self.config.node) {
            ways.entry(peer.node).or_insert_with(|| self.connect(peer.node, peer));
        }
        drop(ways);
        self.book_changed.send_replace(());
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
            way.route.queue.close();
        }
        self.close_links(|_| true);
        self.probing.close(|_| true);
        self.stop.send_replace(());
    }
}

/// Why no stream came about.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("connection failed: {0:?}")]
    Transport(#[from] tonic::transport::Error),
    #[error("refused: {0}")]
    Status(#[from] Status),
}

impl DialError {
    /// The reason, for an operator.
    pub(crate) fn reason(&self) -> String {
        match self {
            DialError::Transport(error) => root_cause(error),
            DialError::Status(status) => {
                std::error::Error::source(status).map_or_else(|| status.message().to_owned(), root_cause)
            }
        }
    }
}

/// How nodes dial each other. The [`Connector`] adds TLS, so the scheme is always `http`.
pub(crate) fn endpoint(address: &str, security: &Security) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    if security.is_command() { endpoint.user_agent(COMMAND_AGENT) } else { Ok(endpoint) }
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
        Some(self.transport.get()?.identity())
    }

    /// True if the process at a member's address was heard from lately. The stream to it must stand too, because the
    /// processes of older builds can't be told apart.
    pub fn hears(&self, node: NodeId) -> bool {
        let Some(transport) = self.transport.get() else { return false };
        let is_reached = transport.ways.read().get(&node).is_some_and(|way| way.route.is_up());
        is_reached && transport.is_live(node)
    }

    /// The addresses of the peers that have refused a stream since the last call, because they don't know where this
    /// node is.
    pub fn take_doubters(&self) -> Vec<String> {
        let Some(transport) = self.transport.get() else { return Vec::new() };
        let ways = transport.ways.read();
        let doubting = ways.values().filter(|way| way.route.is_doubted.swap(false, Ordering::AcqRel));
        doubting.map(|way| way.route.address.clone()).collect()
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
        let ((answer, answers), process) = (mpsc::channel(1), transport.process);
        // The task ends with the stream it reads, or when the transport shuts down.
        tokio::spawn(async move {
            if let Err(status) = transport.read_stream(request.into_inner()).await {
                // The peer may be gone already.
                answer.send(Err(status)).await.ok();
            }
        });
        let mut response = Response::new(ReceiverStream::new(answers));
        response.metadata_mut().insert(PROCESS_FIELD, process.into());
        Ok(response)
    }
}
