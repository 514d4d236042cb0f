//! Stores on virtual time, each with one processor that every step of a replica occupies for a while.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use meridian_keys::{FIRST_USER_OID, TableId, table_span, user_span};
use meridian_node::{InstantDisk, Node, NodeClock, NodeConfig, NodeOptions, Simulated};
use meridian_paxos::MemberKind;
use meridian_rpc::ShardClient;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{PeerHandler, PeerMessage, SendError, Transport};
use meridian_shard::{ReadMode, ReadOp, ReadSet, Request, Response, ShardDescriptor, TxnRef, Write};
use meridian_storage::MemoryEngine;
use meridian_types::{Duration, GroupId, NodeId, SeededRng, Span, Timestamp, TxnId};

/// Time passes in these steps.
const TICK: Duration = Duration::from_millis(5);

/// Groups that are created in one tick.
const CREATED_AT_ONCE: u64 = 100;

/// The group of the keys below all tables.
pub(super) const SYSTEM: GroupId = GroupId::new(999_999);

#[derive(Default)]
struct Network {
    /// The messages that each host has not handled yet.
    inboxes: Vec<VecDeque<(usize, PeerMessage)>>,
    /// These hosts reach only each other.
    apart: BTreeSet<usize>,
    /// Messages from the first host to the second are lost, and neither notices.
    cut: BTreeSet<(usize, usize)>,
}

struct Port {
    host: usize,
    network: Arc<Mutex<Network>>,
    handler: OnceLock<Weak<dyn PeerHandler>>,
}

fn lock(network: &Mutex<Network>) -> MutexGuard<'_, Network> {
    network.lock().expect("a panic ends the run")
}

fn id(host: usize) -> NodeId {
    NodeId::new(host as u32 + 1)
}

fn span(group: GroupId) -> Span {
    if group == SYSTEM {
        return Span::new(Span::ALL.start, Some(user_span().start));
    }
    table_span(TableId::new(u64::from(FIRST_USER_OID) + group.get()))
}

impl Transport for Port {
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError> {
        let receiver = to.get() as usize - 1;
        let is_cut = lock(&self.network).cut.contains(&(self.host, receiver));
        if !is_cut && self.is_live(to) {
            lock(&self.network).inboxes[receiver].push_back((self.host, message));
        }
        Ok(())
    }

    fn set_peers(&self, _: &[NodeAddress]) {}

    fn is_live(&self, node: NodeId) -> bool {
        let network = lock(&self.network);
        network.apart.contains(&self.host) == network.apart.contains(&(node.get() as usize - 1))
    }

    fn attach(&self, handler: Weak<dyn PeerHandler>) {
        self.handler.get_or_init(|| handler);
    }

    fn shutdown(&self) {}
}

struct Host {
    node: Arc<Node>,
    port: Arc<Port>,
    driver: Arc<Simulated>,
    /// The steps for which processor time has passed.
    paid: u64,
}

pub(super) struct World<'a> {
    hosts: Vec<Option<Host>>,
    /// The data engine and the log engine of each host.
    pub(super) disks: Vec<[Arc<MemoryEngine>; 2]>,
    /// The processor time of a step; zero while the cluster is set up.
    pub(super) step_cost: Duration,
    network: Arc<Mutex<Network>>,
    time: Arc<AtomicU64>,
    clock: Arc<NodeClock>,
    rng: SeededRng,
    prepare: &'a dyn Fn(&Node),
    /// See [`NodeOptions::fails_over_quickly`].
    fails_over_quickly: bool,
    /// Takes the nodes' background work and never runs it, so no snapshot is sent.
    background: tokio::runtime::Runtime,
}

impl<'a> World<'a> {
    /// A host for each of the members. The first leads all groups, which count from 1.
    pub(super) fn new(seed: u64, members: &[MemberKind], groups: u64, prepare: &'a dyn Fn(&Node)) -> Self {
        World::build(seed, members, groups, false, prepare)
    }

    /// Three voters with a server's timers. They also have the group [`SYSTEM`].
    pub(super) fn of_servers(seed: u64, groups: u64, prepare: &'a dyn Fn(&Node)) -> Self {
        World::build(seed, &[MemberKind::Voter; 3], groups, true, prepare)
    }

    fn build(
        seed: u64,
        members: &[MemberKind],
        groups: u64,
        are_servers: bool,
        prepare: &'a dyn Fn(&Node),
    ) -> Self {
        let time = Arc::new(AtomicU64::new(0));
        let inboxes = members.iter().map(|_| VecDeque::new()).collect();
        let mut world = World {
            hosts: members.iter().map(|_| None).collect(),
            disks: members.iter().map(|_| Default::default()).collect(),
            step_cost: Duration::ZERO,
            network: Arc::new(Mutex::new(Network { inboxes, ..Network::default() })),
            clock: NodeClock::set_by_hand(time.clone(), Duration::from_micros(500)),
            time,
            rng: SeededRng::new(seed),
            prepare,
            fails_over_quickly: are_servers,
            background: tokio::runtime::Builder::new_current_thread().build().expect("it needs no I/O"),
        };
        (0..members.len()).for_each(|host| world.start(host));
        world.pass(Duration::from_millis(200));
        for group in (1..=groups).map(GroupId::new).chain(are_servers.then_some(SYSTEM)) {
            let replicas = members.iter().enumerate().map(|(host, kind)| (id(host), *kind)).collect();
            let shard = ShardDescriptor { group, span: span(group), generation: 1, replicas };
            for host in 0..members.len() {
                world.node(host).bootstrap_group(&shard, host == 0).expect("memory does not fail");
            }
            if group.get().is_multiple_of(CREATED_AT_ONCE) {
                world.tick();
            }
        }
        world.pass(Duration::from_secs(4));
        world
    }

    pub(super) fn start(&mut self, host: usize) {
        lock(&self.network).apart.remove(&host);
        let port = Arc::new(Port { host, network: self.network.clone(), handler: OnceLock::new() });
        let [data, log] = self.disks[host].clone();
        let config = NodeConfig {
            node: id(host),
            data,
            log,
            clock: self.clock.clone(),
            transport: port.clone(),
            seed: self.rng.next_u64(),
            options: NodeOptions {
                row_cache_bytes: 1 << 20,
                log_retain: 8,
                fails_over_quickly: self.fails_over_quickly,
                ..NodeOptions::default()
            },
            horizons: Arc::default(),
        };
        let driver = Simulated::new(config.seed, Arc::new(InstantDisk));
        let node = Node::open(config, driver.clone()).expect("memory does not fail");
        (self.prepare)(&node);
        let address = |host| NodeAddress { node: id(host), ..NodeAddress::default() };
        node.set_peers(&(0..self.hosts.len()).map(address).collect::<Vec<_>>());
        self.hosts[host] = Some(Host { node, port, driver, paid: 0 });
    }

    /// Ends a process. Its peers notice only its silence.
    pub(super) fn kill(&mut self, host: usize) {
        self.hosts[host] = None;
        self.set_apart(host);
        lock(&self.network).inboxes[host].clear();
    }

    /// Ends a process on a machine that runs on, so that its peers see their connections break.
    pub(super) fn kill_process(&mut self, host: usize) {
        self.kill(host);
        let _entered = self.background.enter();
        for peer in self.hosts.iter().flatten() {
            peer.port.handler.get().and_then(Weak::upgrade).expect("the host runs").disconnected(id(host));
        }
    }

    pub(super) fn set_apart(&self, host: usize) {
        lock(&self.network).apart.insert(host);
    }

    /// Cuts these directions of links, and heals all others.
    pub(super) fn cut(&self, directions: &[(usize, usize)]) {
        lock(&self.network).cut = directions.iter().copied().collect();
    }

    /// Lets time pass while these hosts stand still. Their messages wait for them.
    pub(super) fn stall(&mut self, hosts: &[usize], time: Duration) {
        let stalled: Vec<_> = hosts.iter().map(|&host| (host, self.hosts[host].take())).collect();
        self.pass(time);
        for (host, process) in stalled {
            self.hosts[host] = process;
        }
    }

    pub(super) fn node(&self, host: usize) -> &Node {
        &self.hosts[host].as_ref().expect("the host runs").node
    }

    /// Adds up a figure of all nodes that run.
    pub(super) fn sum(&self, of: impl Fn(&Node) -> u64) -> u64 {
        self.hosts.iter().flatten().map(|host| of(&host.node)).sum()
    }

    pub(super) fn now(&self) -> Timestamp {
        Timestamp::from_nanos(self.time.load(Ordering::Relaxed))
    }

    fn tick(&mut self) {
        let _entered = self.background.enter();
        self.time.fetch_add(TICK.as_nanos(), Ordering::Relaxed);
        let allowance = TICK.as_nanos().checked_div(self.step_cost.as_nanos()).unwrap_or(u32::MAX.into());
        for host in self.hosts.iter_mut().flatten() {
            let steps = || host.node.counters().steps.get();
            // Idle time is not saved up, and a host that has overdrawn its time stands still.
            host.paid = host.paid.min(steps()) + allowance;
            if steps() >= host.paid {
                continue;
            }
            let handler = host.port.handler.get().and_then(Weak::upgrade).expect("the host runs");
            while steps() < host.paid {
                let Some((from, message)) = lock(&self.network).inboxes[host.port.host].pop_front() else {
                    break;
                };
                handler.receive(id(from), vec![message]);
            }
            host.driver.advance();
        }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        (0..time.as_nanos() / TICK.as_nanos()).for_each(|_| self.tick());
    }

    /// Lets time pass until `is_reached`, and fails with `complaint` at the deadline.
    pub(super) fn until(
        &mut self,
        deadline: Timestamp,
        complaint: &str,
        mut is_reached: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        while !is_reached(self) {
            if self.now() > deadline {
                return Err(complaint.to_owned());
            }
            self.pass(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Makes a strong read at each of the groups, and waits a tick. Returns `true` if the host has served all of them.
    pub(super) fn read(&mut self, host: usize, groups: impl IntoIterator<Item = GroupId>) -> bool {
        let read = |group: GroupId| {
            let ops = vec![ReadOp::Get(span(group).start)];
            self.node(host).call(id(host), group, Request::Read { mode: ReadMode::Strong, ops })
        };
        let calls: Vec<_> = groups.into_iter().map(read).collect();
        self.tick();
        let mut context = Context::from_waker(Waker::noop());
        calls.into_iter().all(|mut call| matches!(Pin::new(&mut call).poll(&mut context), Poll::Ready(Ok(_))))
    }

    /// Commits a row, and asks the hosts in turn as a gateway would.
    pub(super) fn commit(
        &mut self,
        hosts: &[usize],
        group: GroupId,
        deadline: Timestamp,
    ) -> Result<Timestamp, String> {
        for &host in hosts.iter().cycle() {
            let txn =
                TxnId { first_start: self.clock.now().latest(), node: id(host), seq: self.rng.next_u64() };
            let request = Request::Commit {
                txn: TxnRef { id: txn, registration: None },
                writes: vec![Write { key: span(group).start, value: Some(Bytes::from_static(b"row")) }],
                staged_chunks: 0,
                max_ts: Timestamp::MAX,
                since: Timestamp::MAX,
                reads: ReadSet::default(),
            };
            let mut call = self.node(host).call(id(host), group, request);
            loop {
                self.tick();
                match Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop())) {
                    _ if self.now() > deadline => {
                        return Err(format!("a client waits too long for group {group}"));
                    }
                    Poll::Ready(Ok(Response::Committed { commit_ts, .. })) => return Ok(commit_ts),
                    Poll::Ready(_) => break,
                    Poll::Pending => {}
                }
            }
        }
        unreachable!("a client knows a host")
    }
}
