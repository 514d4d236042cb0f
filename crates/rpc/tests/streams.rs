//! Streams between transports over real sockets.

#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use meridian_authority::{Authority, Holder};
use meridian_kernel::Poller;
use meridian_rpc::admin::{CatalogNews, DrainOptions, Drained, RecoverOptions, *};
use meridian_rpc::peer::{
    GroupClosed, Lane, Mark, PeerHandler, PeerMessage, SendError, SnapshotRow, Transport, share_of,
};
use meridian_rpc::*;
use meridian_shard::{ClosedTimestamp, LockStatus};
use meridian_types::{Ballot, ClusterId, ClusterVersion, Gate, GroupId, NodeId, Slot, Timestamp};
use socket2::{SockFilter, SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;

#[derive(Debug, PartialEq)]
enum Event {
    Received(NodeId, Vec<PeerMessage>),
    Disconnected(NodeId),
    RefusedMark,
    CallersLost,
}

/// The flag says that the node has gone back in time.
struct Recorder(mpsc::UnboundedSender<Event>, AtomicBool);

impl PeerHandler for Recorder {
    fn receive(&self, from: NodeId, messages: Vec<PeerMessage>) {
        self.0.send(Event::Received(from, messages)).ok();
    }

    fn agreed_mark(&self, _: NodeId) -> Option<Mark> {
        Some(Mark { number: 1, token: 1 })
    }

    fn has_mark(&self, _: Mark) -> bool {
        let went_back = self.1.load(Ordering::SeqCst);
        if went_back {
            self.0.send(Event::RefusedMark).ok();
        }
        !went_back
    }

    fn callers_lost(&self, _: NodeId, _: Lane) {
        self.0.send(Event::CallersLost).ok();
    }

    fn disconnected(&self, peer: NodeId) {
        self.0.send(Event::Disconnected(peer)).ok();
    }
}

struct NoAdmin(Addressee);

#[async_trait]
impl AdminHandler for NoAdmin {
    fn addressee(&self) -> Option<Addressee> {
        Some(self.0)
    }
    async fn recover(&self, _: Vec<NodeId>, _: RecoverOptions) -> Result<Vec<String>, AdminError> {
        Err(AdminError::NotInitialised)
    }
    async fn init(&self) -> Result<InitReply, AdminError> {
        Err(AdminError::AlreadyInitialised)
    }
    async fn join(&self, request: JoinRequest) -> Result<JoinReply, AdminError> {
        Ok(JoinReply {
            cluster: request.cluster,
            node: None,
            nodes: vec![request.node],
            yours: request.heard[&self.0.node],
        })
    }
    async fn bootstrap(&self, _: BootstrapRequest) -> Result<(), AdminError> {
        Err(AdminError::WrongCluster)
    }
    async fn set_peers(&self, _: Vec<NodeAddress>) -> Result<(), AdminError> {
        Ok(())
    }
    async fn node_status(&self, _: meridian_types::Span) -> Result<NodeStatus, AdminError> {
        let node = NodeAddress { node: self.0.node, ..NodeAddress::default() };
        Ok(NodeStatus { sessions: 3, cluster: Some(self.0.cluster), node, ..NodeStatus::default() })
    }
    async fn locks(&self, _: usize) -> Result<Vec<LockStatus>, AdminError> {
        Err(AdminError::NotInitialised)
    }
    async fn transactions(&self, _: usize) -> Result<Vec<TransactionStatus>, AdminError> {
        Ok(Vec::new())
    }
    async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        Err(AdminError::Failed { detail: format!("{news:?}") })
    }
    async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError> {
        Ok(Drained { leaders_left: 7, sessions: Some(2), transactions: vec![format!("{options:?}")] })
    }
    async fn cancel(&self, _pid: i32, _secret: &[u8]) -> Result<(), AdminError> {
        Ok(())
    }
    async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError> {
        Ok(Vec::new())
    }
    async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError> {
        Ok((session, signal) == (1, Signal::Terminate))
    }
    async fn decommission(&self, node: Option<NodeId>) -> Result<Departure, AdminError> {
        Ok(Departure { node: node.unwrap_or_default(), replicas_left: 3, is_out: false })
    }
}

struct FixedTime;

#[async_trait]
impl TimeService for FixedTime {
    async fn now(&self) -> Result<TimeReading, String> {
        let uncertainty = meridian_types::Duration::from_millis(1);
        Ok(TimeReading { time: Timestamp::from_nanos(42), uncertainty })
    }
}

struct Node {
    transport: Arc<GrpcTransport>,
    endpoint: Arc<PeerEndpoint>,
    address: NodeAddress,
    events: mpsc::UnboundedReceiver<Event>,
    handler: Arc<Recorder>,
    version: Arc<ClusterVersion>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

async fn start(node: u32, cluster: u128) -> Node {
    start_with(node, cluster, Security::none(), Handle::current()).await
}

async fn start_with(node: u32, cluster: u128, security: Security, urgent: Handle) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let version = Arc::new(ClusterVersion::default());
    let transport = GrpcTransport::new(
        GrpcConfig {
            cluster: ClusterId::new(cluster),
            node: NodeId::new(node),
            region: String::new(),
            incarnation: u64::from(node),
            latency: LatencyTable::none(),
            security: security.clone(),
            version: version.clone(),
        },
        Handle::current(),
        urgent.clone(),
    );
    let (sender, events) = mpsc::unbounded_channel();
    let handler = Arc::new(Recorder(sender, false.into()));
    let weak: Weak<Recorder> = Arc::downgrade(&handler);
    transport.attach(weak);
    let endpoint = Arc::new(PeerEndpoint::default());
    endpoint.set(transport.clone());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let time: Arc<dyn TimeService> = Arc::new(FixedTime);
    let admin = Arc::new(NoAdmin(Addressee { cluster: ClusterId::new(cluster), node: NodeId::new(node) }));
    let services = NodeServices { peers: endpoint.clone(), admin, site: None, time: Some(time), urgent };
    tokio::spawn(async move {
        let stop = async move { drop(stopped.await) };
        let listener = meridian_rpc::Listener::new(listener, meridian_rpc::Capacity::new(64, 16));
        serve_node(listener, services, &security, stop).await
    });
    let address = NodeAddress { node: NodeId::new(node), address, ..NodeAddress::default() };
    Node { transport, endpoint, address, events, handler, version, _stop: stop }
}

fn message(n: u64) -> PeerMessage {
    PeerMessage::UnknownGroup { group: GroupId::new(n) }
}

/// Sends until the link is up.
async fn send(node: &Node, to: u32, message: PeerMessage) {
    while node.transport.send(NodeId::new(to), message.clone()) == Err(SendError::Disconnected) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn receive(node: &mut Node, count: usize) -> Vec<PeerMessage> {
    let mut all = Vec::new();
    while all.len() < count {
        match node.events.recv().await.unwrap() {
            Event::Received(_, messages) => all.extend(messages),
            Event::Disconnected(_) | Event::RefusedMark | Event::CallersLost => {}
        }
    }
    all
}

fn introduce(nodes: &[&Node]) {
    let book: Vec<NodeAddress> = nodes.iter().map(|node| node.address.clone()).collect();
    nodes.iter().for_each(|node| node.transport.set_peers(&book));
}

/// The first life of node 1 stands for a machine that has vanished without closing its connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_stream_from_a_peer_ends_its_last_one() {
    let (first_life, second_life, mut receiver) = (start(1, 7).await, start(1, 7).await, start(2, 7).await);
    introduce(&[&first_life, &receiver]);
    send(&first_life, 2, message(1)).await;
    assert_eq!(receive(&mut receiver, 1).await, [message(1)]);
    introduce(&[&second_life, &receiver]);
    send(&second_life, 2, message(2)).await;
    assert_eq!(receiver.events.recv().await, Some(Event::Disconnected(NodeId::new(1))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_not_heard_and_does_not_end_the_stream_of_its_original() {
    let (original, mut copy, mut receiver) = (start(1, 7).await, start(1, 7).await, start(2, 7).await);
    introduce(&[&original, &receiver]);
    send(&original, 2, message(1)).await;
    assert_eq!(receive(&mut receiver, 1).await, [message(1)]);
    copy.transport.set_peers(std::slice::from_ref(&receiver.address));
    send(&copy, 2, message(2)).await;
    assert_eq!(copy.events.recv().await, Some(Event::Disconnected(NodeId::new(2))));
    assert_eq!(copy.endpoint.take_doubters(), std::slice::from_ref(&receiver.address.address));
    send(&original, 2, message(3)).await;
    assert_eq!(receiver.events.recv().await, Some(Event::Received(NodeId::new(1), vec![message(3)])));
}

/// Messages on one connection keep their order, so an answer can pass the chunks only on another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_version_6_on_snapshots_hold_up_no_other_message() {
    for gate in [Gate::Replication5, Gate::Replication6] {
        let (a, mut b) = (start(1, 5).await, start(2, 5).await);
        [&a, &b].iter().for_each(|node| node.version.learn(gate.version()).unwrap());
        introduce(&[&a, &b]);
        send(&a, 2, message(0)).await;
        receive(&mut b, 1).await;
        let row = SnapshotRow { family: 0, key: "k".into(), value: vec![0; 1 << 20].into() };
        let chunk = |sequence| PeerMessage::SnapshotChunk {
            id: 1,
            group: GroupId::new(1),
            sequence,
            rows: vec![row.clone()],
            last: false,
        };
        for sequence in 0..48 {
            send(&a, 2, chunk(sequence)).await;
        }
        send(&a, 2, message(1)).await;
        let mut arrived = receive(&mut b, 49).await;
        assert_eq!(arrived[48].is_snapshot(), gate == Gate::Replication6);
        arrived.retain(PeerMessage::is_snapshot);
        assert!(arrived.into_iter().eq((0..48).map(chunk)));
    }
}

fn bulk_data() -> PeerMessage {
    let closed = ClosedTimestamp { ballot: Ballot::ZERO, closed: Timestamp::ZERO, through: Slot::new(1) };
    PeerMessage::Closed(vec![GroupClosed { group: GroupId::new(1), closed }; 8_000])
}

/// An address that leads to `first` once, and then to `later`. Also returns the sockets that it accepts.
async fn relay(first: &Node, later: &Node) -> (String, mpsc::UnboundedReceiver<Socket>) {
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (name, (accepted, sockets)) = (relay.local_addr().unwrap().to_string(), mpsc::unbounded_channel());
    let (mut next, later) = (first.address.address.clone(), later.address.address.clone());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = relay.accept().await {
            accepted.send(SockRef::from(&near).try_clone().unwrap()).ok();
            let Ok(mut far) = TcpStream::connect(std::mem::replace(&mut next, later.clone())).await else {
                return;
            };
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await.ok() });
        }
    });
    (name, sockets)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_is_seen_on_the_main_socket_and_on_that_of_the_beats() {
    /// The instruction `ret #0` of a socket's filter.
    const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);
    let beat = PeerMessage::Beat(Default::default());
    for (lossy, lost) in [message(1), beat.clone()].into_iter().enumerate() {
        let (a, mut b) = (start(1, 5).await, start(2, 5).await);
        [&a, &b].iter().for_each(|node| node.version.learn(Gate::Replication6.version()).unwrap());
        let (name, mut accepted) = relay(&b, &b).await;
        b.transport.set_peers(std::slice::from_ref(&a.address));
        a.transport.set_peers(&[NodeAddress { address: name, ..b.address.clone() }]);
        send(&a, 2, beat.clone()).await;
        receive(&mut b, 1).await;
        let sockets = [accepted.recv().await.unwrap(), accepted.recv().await.unwrap()];
        let has_resent = || a.transport.prober().unwrap().has_resent(NodeId::new(2));
        // The first look forgets what the dials have sent again.
        has_resent();
        sockets[lossy].attach_filter(&[DROP_ALL]).unwrap();
        while !has_resent() {
            assert!(accepted.is_empty(), "the connection broke before the loss of {lost:?} was seen");
            send(&a, 2, lost.clone()).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A relay stands for a name that leads to the original at first, and then to its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_does_not_get_the_beats_of_its_original() {
    let (sender, mut original, copy) = (start(1, 5).await, start(2, 5).await, start(2, 5).await);
    for node in [&sender, &original, &copy] {
        node.version.learn(Gate::Replication6.version()).unwrap();
    }
    let (name, _) = relay(&original, &copy).await;
    for node in [&original, &copy] {
        node.transport.set_peers(std::slice::from_ref(&sender.address));
    }
    sender.transport.set_peers(&[NodeAddress { address: name.clone(), ..original.address.clone() }]);
    send(&sender, 2, bulk_data()).await;
    receive(&mut original, 1).await;
    while !dial::faults().iter().any(|(at, why)| *at == name && why.contains("a second process")) {
        send(&sender, 2, PeerMessage::Beat(Default::default())).await;
        tokio::time::timeout(Duration::from_secs(10), receive(&mut original, 1)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The first beat opens the beats' connection, so a beat overtakes only in a later round.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_version_6_on_beats_overtake_bulk_data() {
    let heavy = bulk_data();
    for (gate, rounds) in [(Gate::Replication5, 3), (Gate::Replication6, 100)] {
        let (a, mut b) = (start(1, 5).await, start(2, 5).await);
        [&a, &b].iter().for_each(|node| node.version.learn(gate.version()).unwrap());
        introduce(&[&a, &b]);
        send(&a, 2, message(0)).await;
        receive(&mut b, 1).await;
        let mut has_overtaken = false;
        for _ in 0..rounds {
            for _ in 0..16 {
                send(&a, 2, heavy.clone()).await;
            }
            send(&a, 2, PeerMessage::Beat(Default::default())).await;
            has_overtaken = !receive(&mut b, 17).await[16].is_urgent();
            if has_overtaken {
                break;
            }
        }
        assert_eq!(has_overtaken, gate == Gate::Replication6);
    }
}

fn certificates() -> Security {
    let folder = std::env::temp_dir().join(format!("meridian-streams-{}", std::process::id()));
    let (authority, own) = Authority::create(&folder, 30).unwrap();
    let chain = authority.issue(&Holder::Node(vec!["127.0.0.1".into()]), 10).unwrap();
    let key = chain.with_extension("key");
    let [authorities, chain, key] = [own, chain, key].map(|path| std::fs::read(path).unwrap());
    std::fs::remove_dir_all(&folder).unwrap();
    Security::tls(Credentials { authorities, chain, key, sites: Default::default() }, Default::default())
}

/// The runtime for bulk data has no thread, so at both ends it stands still outside of its `block_on`.
#[test]
fn beats_need_the_thread_of_bulk_data_only_until_their_connection_stands() {
    for security in [Security::none(), certificates()] {
        let bulk = Builder::new_current_thread().enable_all().build().unwrap();
        let urgent = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let [a, mut b] =
            [1, 2].map(|node| bulk.block_on(start_with(node, 5, security.clone(), urgent.handle().clone())));
        [&a, &b].iter().for_each(|node| node.version.learn(Gate::Replication6.version()).unwrap());
        introduce(&[&a, &b]);
        bulk.block_on(async {
            send(&a, 2, message(0)).await;
            receive(&mut b, 1).await;
        });
        let has_passed = (0..300).any(|_| {
            a.transport.send(NodeId::new(2), PeerMessage::Beat(Default::default())).unwrap();
            let arrival =
                async { tokio::time::timeout(Duration::from_millis(100), receive(&mut b, 1)).await };
            let has_passed = urgent.block_on(arrival).is_ok();
            if !has_passed {
                bulk.block_on(async {
                    receive(&mut b, 1).await;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                });
            }
            has_passed
        });
        assert!(has_passed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_in_both_directions() {
    let (mut a, mut b) = (start(1, 5).await, start(2, 5).await);
    let peers = [a.address.clone(), b.address.clone()];
    a.transport.set_peers(&peers);
    b.transport.set_peers(&peers);
    for n in 0..1_000 {
        send(&a, 2, message(n)).await;
        send(&b, 1, message(n)).await;
    }
    let expected: Vec<PeerMessage> = (0..1_000).map(message).collect();
    assert_eq!(receive(&mut b, 1_000).await, expected);
    assert_eq!(receive(&mut a, 1_000).await, expected);
    assert!(a.transport.is_live(NodeId::new(2)));
    assert!(!a.transport.is_live(NodeId::new(3)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_stops_is_reported_and_found_again() {
    let (mut a, b) = (start(1, 5).await, start(2, 5).await);
    introduce(&[&a, &b]);
    send(&a, 2, message(1)).await;
    let mut b = b;
    assert_eq!(receive(&mut b, 1).await, [message(1)]);
    b.transport.shutdown();
    assert_eq!(a.events.recv().await, Some(Event::Disconnected(NodeId::new(2))));
    let mut c = start(2, 5).await;
    introduce(&[&a, &c]);
    send(&a, 2, message(2)).await;
    assert_eq!(receive(&mut c, 1).await, [message(2)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_refused() {
    let (mut a, mut b) = (start(1, 5).await, start(2, 6).await);
    introduce(&[&a, &b]);
    while !dial::faults().iter().any(|(at, why)| *at == b.address.address && why.contains("another cluster"))
    {
        a.transport.send(NodeId::new(2), message(1)).ok();
        assert_eq!(a.events.recv().await, Some(Event::Disconnected(NodeId::new(2))));
    }
    let mut events = std::iter::from_fn(|| b.events.try_recv().ok());
    assert!(
        !events.any(|event| matches!(event, Event::Received(..))),
        "nothing may arrive from another cluster"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_for_another_node_or_cluster_is_refused() {
    let (callee, patience) = (start(2, 5).await, Duration::from_secs(10));
    for (cluster, node, is_meant) in [(5, 2, true), (5, 3, false), (6, 2, false)] {
        let (caller, own) = (start(1, cluster).await, Arc::new(PeerEndpoint::default()));
        own.set(caller.transport.clone());
        let meant = NodeAddress { node: NodeId::new(node), ..callee.address.clone() };
        let of_node = AdminClient::of_peer(&meant, own, &Security::none(), patience);
        let member = Addressee { cluster: ClusterId::new(cluster), node: meant.node };
        let of_operator = AdminClient::of_member(member, &meant.address, &Security::none(), patience);
        for client in [of_node.unwrap(), of_operator.unwrap()] {
            // The second call follows the new dial.
            for _ in 0..2 {
                match client.decommission(None).await {
                    Ok(_) => assert!(is_meant, "node {node} of cluster {cluster} has answered"),
                    Err(AdminError::Unreachable { detail, .. }) => {
                        assert!(!is_meant && detail.contains("another node"), "{detail}");
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_successor_at_an_address_refuses_the_rest_of_a_command() {
    let (first, successor) = (start(2, 5).await, start(3, 5).await);
    let at = |node: &Node| node.address.address.parse::<std::net::SocketAddr>().unwrap();
    dial::recall("replaced", vec![at(&first), at(&successor)]);
    let client = AdminClient::of_first("replaced", &Security::none(), Duration::from_secs(60)).await.unwrap();
    client.decommission(None).await.unwrap();
    drop(first);
    for _ in 0..1_000 {
        if client.decommission(None).await.is_err_and(|error| error.to_string().contains("another node")) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the successor has refused no call");
}

/// The names have no port, so their lookups fail without a name server, and the recalled addresses stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_leaves_an_address_of_a_name_that_only_accepts_connections() {
    let (meant, other) = (start(2, 5).await, start(3, 5).await);
    let at = |node: &Node| node.address.address.parse::<std::net::SocketAddr>().unwrap();
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    dial::recall("two-masters", vec![frozen.local_addr().unwrap(), at(&meant)]);
    dial::recall("two-nodes", vec![at(&other), at(&meant)]);
    let mut time = TimeClient::new("two-masters", Security::none());
    let member = Addressee { cluster: ClusterId::new(5), node: meant.address.node };
    let admin =
        AdminClient::of_member(member, "two-nodes", &Security::none(), Duration::from_secs(60)).unwrap();
    let (mut has_time, mut has_node) = (false, false);
    for _ in 0..10 {
        has_time = has_time || time.poll().await.is_ok();
        has_node = has_node || admin.sessions().await.is_ok();
    }
    assert_eq!((has_time, has_node), (true, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administration_and_time_are_answered() {
    let node = start(1, 5).await;
    let client = AdminClient::new(&node.address.address, &Security::none(), Duration::from_secs(10)).unwrap();
    assert_eq!(client.init().await, Err(AdminError::AlreadyInitialised));
    assert_eq!(client.locks(1).await, Err(AdminError::NotInitialised));
    let at = meridian_types::Timestamp::from_nanos(7);
    let records = CatalogNews::Records { version: 9, records: Default::default() };
    for news in [CatalogNews::Version(9), CatalogNews::Fence(at), CatalogNews::Withdrawn(at), records] {
        assert_eq!(
            client.publish_catalog(news.clone()).await,
            Err(AdminError::Failed { detail: format!("{news:?}") })
        );
    }
    let options = DrainOptions {
        sessions: Some(std::time::Duration::from_secs(3)),
        is_forced: true,
        ..Default::default()
    };
    let drained = Drained { leaders_left: 7, sessions: Some(2), transactions: vec![format!("{options:?}")] };
    assert_eq!(client.drain(options).await, Ok(drained));
    let departure = Departure { node: NodeId::new(4), replicas_left: 3, is_out: false };
    assert_eq!(client.decommission(Some(NodeId::new(4))).await, Ok(departure));
    assert_eq!(client.node_status(meridian_types::Span::ALL).await.map(|s| s.sessions), Ok(3));
    let me = NodeAddress { region: "eu".into(), ..node.address.clone() };
    let (cluster, yours) = (Some(ClusterId::new(1 << 100)), Mark { number: 3, token: 4 });
    let reply =
        client.join(JoinRequest { node: me.clone(), cluster, heard: [(me.node, yours)].into() }).await;
    assert_eq!(reply, Ok(JoinReply { cluster, node: None, nodes: vec![me], yours }));
    let mut time = TimeClient::new(&node.address.address, Security::none());
    assert_eq!(time.poll().await.map(|r| r.time), Ok(Timestamp::from_nanos(42)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_request_reaches_the_administration() {
    let node = start(1, 5).await;
    let client = AdminClient::new(&node.address.address, &Security::none(), Duration::from_secs(60)).unwrap();
    let long = NodeAddress { home: "x".repeat(5 << 20), ..NodeAddress::default() };
    assert_eq!(client.set_peers(vec![long]).await, Ok(()));
}

fn closed(group: GroupId) -> PeerMessage {
    let closed = ClosedTimestamp { ballot: Ballot::ZERO, closed: Timestamp::ZERO, through: Slot::ZERO };
    PeerMessage::Closed(vec![GroupClosed { group, closed }])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_has_one_turn_at_each_end_of_its_link_and_below_the_gate_turn_0_reads() {
    let (a, b) = (start(1, 5).await, start(2, 5).await);
    let [(near, _), (far, pollers)] = [(&a, 2), (&b, 4)].map(|(node, turns)| {
        let pollers: Vec<_> = (0..turns).map(|_| Arc::new(Poller::new().unwrap())).collect();
        (node.transport.open_links(turns, &pollers).unwrap(), pollers)
    });
    [&a, &b].iter().for_each(|node| node.transport.set_peers(&[a.address.clone(), b.address.clone()]));
    for (gate, links) in [(Gate::Replication3, 1), (Gate::Replication4, 4)] {
        [&a, &b].iter().for_each(|node| node.version.learn(gate.version()).unwrap());
        for group in (1..=8).map(GroupId::new) {
            let (sender, reader) = (share_of(group, 2), share_of(group, links));
            while !near.has_unsent(sender) {
                tokio::time::sleep(Duration::from_millis(5)).await;
                send(&a, 2, closed(group)).await;
            }
            assert!(!near.has_unsent(1 - sender));
            near.flush(sender);
            let (recorder, mut events) = mpsc::unbounded_channel();
            let (turn, mut ready) = (Recorder(recorder, false.into()), Vec::new());
            while events.is_empty() {
                pollers[reader].wait(|| Duration::MAX, &mut ready);
                ready.drain(..).for_each(|token| far.serve(reader, token, &turn));
            }
            assert_eq!(events.try_recv(), Ok(Event::Received(NodeId::new(1), vec![closed(group)])));
        }
        assert_eq!([near.log_links(b.address.node), far.log_links(a.address.node)], [links; 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_link_needs_the_cluster_version_a_known_history_and_use() {
    let (a, mut b) = (start(1, 5).await, start(2, 5).await);
    let peers = [a.address.clone(), b.address.clone()];
    let [(near, _), (far, poller)] = [&a, &b].map(|node| {
        node.transport.set_peers(&peers);
        let poller = Arc::new(Poller::new().unwrap());
        (node.transport.open_links(1, std::slice::from_ref(&poller)).unwrap(), poller)
    });
    let closed = || closed(GroupId::new(1));
    let takes_link = async || {
        tokio::time::sleep(Duration::from_millis(5)).await;
        send(&a, 2, closed()).await;
        near.has_unsent(0)
    };
    for _ in 0..20 {
        assert!(!takes_link().await, "an older node would not understand it");
    }
    b.handler.1.store(true, Ordering::SeqCst);
    a.version.learn(Gate::Replication3.version()).unwrap();
    for _ in 0..2 {
        while !std::iter::from_fn(|| b.events.try_recv().ok()).any(|event| event == Event::RefusedMark) {
            assert!(!takes_link().await, "the peer has forgotten its promises");
        }
    }
    b.handler.1.store(false, Ordering::SeqCst);
    while !takes_link().await {}
    near.flush(0);
    let (sender, mut events) = mpsc::unbounded_channel();
    let (log_thread, mut ready) = (Recorder(sender, false.into()), Vec::new());
    while events.is_empty() {
        poller.wait(|| Duration::MAX, &mut ready);
        ready.drain(..).for_each(|token| far.serve(0, token, &log_thread));
    }
    assert_eq!(events.try_recv(), Ok(Event::Received(NodeId::new(1), vec![closed()])));

    for _ in 0..3 {
        near.close_idle(&[].into());
        assert!(takes_link().await);
        near.flush(0);
    }
    (0..2).for_each(|_| near.close_idle(&[].into()));
    assert!(!takes_link().await);
    while !takes_link().await {}
}

#[test]
fn an_idle_call_link_is_closed_unless_an_answer_is_awaited() {
    let test = async {
        let (a, mut b) = (start(1, 5).await, start(2, 5).await);
        let [near, _far] = [&a, &b].map(|node| {
            node.version.learn(Gate::Replication3.version()).unwrap();
            node.transport.set_peers(&[a.address.clone(), b.address.clone()]);
            node.transport.open_links(1, &[Arc::new(Poller::new().unwrap())]).unwrap()
        });
        let peer = b.address.node;
        let takes_link = || near.lane_to(peer, 0) != Lane::STREAM;
        for _ in 0..2 {
            while !takes_link() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            for _ in 0..3 {
                near.close_idle(&[].into());
                assert!(takes_link(), "it is in use");
            }
            (0..2).for_each(|_| near.close_idle(&[peer].into()));
            assert!(takes_link(), "a call waits");
            (0..2).for_each(|_| near.close_idle(&[].into()));
            assert!(!takes_link());
            while b.events.recv().await != Some(Event::CallersLost) {}
        }
    };
    let loops = meridian_loops::start(1, 2 << 20).unwrap();
    loops[0].block_on(loops[0].spawn(test)).unwrap();
}

#[tokio::test]
async fn nobody_there_is_unreachable() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let client = AdminClient::new(&address, &Security::none(), Duration::from_secs(10)).unwrap();
    assert!(matches!(client.drain(DrainOptions::default()).await, Err(AdminError::Unreachable { .. })));
    let detail = TimeClient::new(&address, Security::none()).poll().await.unwrap_err().detail;
    assert!(detail.starts_with("Connection refused"), "{detail}");
}
