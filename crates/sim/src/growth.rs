//! Counts the cost of a transaction in clusters of different sizes: `meridian sim --nodes`.
//!
//! Each node is the server's own store, with its beats, marks and closed timestamps, on virtual time and without
//! faults. It leads [`SHARDS`] shards, half of them idle. Its client writes one or two random shards of the whole
//! cluster, with the requests that a gateway would send. So the load grows with the nodes, and any traffic that grows
//! faster shows in the cost of a transaction.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use meridian_node::{InstantDisk, Node, NodeClock, NodeConfig, NodeOptions, Simulated};
use meridian_paxos::MemberKind;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{PeerHandler, PeerMessage, SendError, Transport};
use meridian_rpc::{Call, CallError, ShardClient};
use meridian_shard::{
    LockMode, Outcome, ReadMode, ReadOp, ReadSet, Request, Response, ShardDescriptor, TxnRef, Vote,
    WaitPolicy, Write,
};
use meridian_storage::MemoryEngine;
use meridian_types::{Duration, GroupId, Key, NodeId, SeededRng, Span, Timestamp, TxnId};

/// Shards that each node leads.
const SHARDS: u32 = 2;

/// Time passes in these steps, and a message takes one.
const TICK: Duration = Duration::from_millis(4);

/// The ticks of each part of a run: long enough for idle groups to come to rest.
const TICKS: u64 = 750;

/// A client begins a transaction once in so many ticks.
const TICKS_A_TRANSACTION: u64 = 25;

/// The counts of one run.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cost {
    /// Transactions that were committed.
    pub transactions: u64,
    /// Messages between nodes for each of them, the background included.
    pub messages: f64,
    /// Log entries for each of them.
    pub entries: f64,
    /// Messages that an idle node sends in a second.
    pub idle_messages: f64,
}

type Packet = (NodeId, NodeId, PeerMessage);

struct Port {
    node: NodeId,
    wire: Sender<Packet>,
    handler: OnceLock<Weak<dyn PeerHandler>>,
}

impl Transport for Port {
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError> {
        self.wire.send((self.node, to, message)).map_err(|_| SendError::Disconnected)
    }

    fn set_peers(&self, _: &[NodeAddress]) {}

    fn is_live(&self, _: NodeId) -> bool {
        true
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
}

struct Cluster {
    hosts: Vec<Host>,
    time: Arc<AtomicU64>,
    wire: Receiver<Packet>,
    messages: u64,
    running: Vec<Pin<Box<dyn Future<Output = Result<(), CallError>>>>>,
}

fn key(shard: u32, row: u64) -> Key {
    Key::new(format!("{shard:08}{row:016x}").into_bytes())
}

fn leader(shard: u32) -> NodeId {
    NodeId::new(shard / SHARDS + 1)
}

fn group(shard: u32) -> GroupId {
    GroupId::new(u64::from(shard) + 1)
}

/// A shard in its leader's set of three nodes. Nodes that are left over join the last ones.
fn descriptor(shard: u32, nodes: u32) -> ShardDescriptor {
    let first = (shard / SHARDS / 3 * 3).min(nodes - 3);
    ShardDescriptor {
        group: group(shard),
        span: Span::new(key(shard, 0), Some(key(shard + 1, 0))),
        generation: 1,
        replicas: (first..first + 3).map(|n| (NodeId::new(n + 1), MemberKind::Voter)).collect(),
    }
}

/// Locks and writes one row in each of the shards.
async fn transaction(node: Arc<Node>, id: TxnId, shards: Vec<u32>) -> Result<(), CallError> {
    let call = |shard: u32, request| node.call(leader(shard), group(shard), request);
    let row = |shard: u32| key(shard, id.seq);
    let others = |shard: u32| {
        shards.iter().filter(|other| **other != shard).map(|other| row(*other)).collect::<Vec<_>>()
    };
    let mut requests = Vec::new();
    for &shard in &shards {
        let txn = TxnRef { id, registration: None };
        let mode =
            ReadMode::Locking { txn, mode: LockMode::Exclusive, wait: WaitPolicy::Wait, below_layer: None };
        let read = call(shard, Request::Read { mode, ops: vec![ReadOp::Get(row(shard))] }).await?;
        let Response::Read { registration, .. } = read else { panic!("a read was answered by {read:?}") };
        let (txn, writes) = (
            TxnRef { id, registration },
            vec![Write { key: row(shard), value: Some(Bytes::from_static(b"row")) }],
        );
        let (staged_chunks, max_ts, since, reads) = (0, Timestamp::MAX, Timestamp::MAX, ReadSet::default());
        if shards.len() == 1 {
            return call(shard, Request::Commit { txn, writes, staged_chunks, max_ts, since, reads })
                .await
                .map(drop);
        }
        let (coordinator, participants) =
            (row(shards[0]), if shard == shards[0] { others(shard) } else { Vec::new() });
        requests.push((
            shard,
            Request::Prepare {
                txn,
                writes,
                staged_chunks,
                coordinator,
                max_ts,
                since,
                participants,
                reads,
                is_prompt: true,
                is_exact: false,
            },
        ));
    }
    let mut common = Vote::ANY;
    for answer in all(requests.into_iter().map(|(shard, request)| call(shard, request))).await? {
        let Response::Voted(vote) = answer else { panic!("a prepare was answered by {answer:?}") };
        common = common.and(vote);
    }
    let Outcome::Committed(at) = common.outcome() else {
        panic!("the votes of {id} have no timestamp in common")
    };
    all(shards
        .iter()
        .map(|&shard| call(shard, Request::Conclude { id, at, key: row(shard), others: others(shard) })))
    .await?;
    // A gateway gathers these for a second. In a large cluster it rarely has two for one shard.
    all(shards.iter().map(|&shard| call(shard, Request::ForgetAll { ids: vec![id] }))).await.map(drop)
}

async fn all(calls: impl Iterator<Item = Call>) -> Result<Vec<Response>, CallError> {
    let (sent, mut answers): (Vec<Call>, _) = (calls.collect(), Vec::new());
    for call in sent {
        answers.push(call.await?);
    }
    Ok(answers)
}

impl Cluster {
    fn new(nodes: u32, rng: &mut SeededRng) -> Cluster {
        let (time, (sender, wire)) = (Arc::new(AtomicU64::new(0)), channel());
        let clock = NodeClock::set_by_hand(time.clone(), Duration::from_micros(500));
        let book: Vec<_> =
            (1..=nodes).map(|n| NodeAddress { node: NodeId::new(n), ..NodeAddress::default() }).collect();
        let host = |address: &NodeAddress| {
            let port = Arc::new(Port { node: address.node, wire: sender.clone(), handler: OnceLock::new() });
            let config = NodeConfig {
                node: address.node,
                data: Arc::new(MemoryEngine::new()),
                log: Arc::new(MemoryEngine::new()),
                clock: clock.clone(),
                transport: port.clone(),
                seed: rng.next_u64(),
                options: NodeOptions { row_cache_bytes: 1 << 20, ..NodeOptions::default() },
                horizons: Arc::default(),
            };
            let driver = Simulated::new(config.seed, Arc::new(InstantDisk));
            let node = Node::open(config, driver.clone()).expect("memory does not fail");
            node.set_peers(&book);
            Host { node, port, driver }
        };
        let hosts: Vec<Host> = book.iter().map(host).collect();
        for shard in 0..nodes * SHARDS {
            let descriptor = descriptor(shard, nodes);
            for (member, _) in &descriptor.replicas {
                let node = &hosts[member.get() as usize - 1].node;
                node.bootstrap_group(&descriptor, *member == leader(shard)).expect("memory does not fail");
            }
        }
        Cluster { hosts, time, wire, messages: 0, running: Vec::new() }
    }

    fn tick(&mut self) {
        self.time.fetch_add(TICK.as_nanos(), Ordering::Relaxed);
        let arrived: Vec<Packet> = self.wire.try_iter().collect();
        self.messages += arrived.len() as u64;
        for (from, to, message) in arrived {
            let handler = self.hosts[to.get() as usize - 1].port.handler.get().and_then(Weak::upgrade);
            handler.expect("no node stops").receive(from, vec![message]);
        }
        self.running.retain_mut(|txn| {
            let state = txn.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(
                !matches!(state, Poll::Ready(Err(_))),
                "a transaction failed without any fault: {state:?}"
            );
            state.is_pending()
        });
        for host in &self.hosts {
            host.driver.advance();
        }
    }

    /// Lets time pass without clients, and returns the messages of it.
    fn idle(&mut self, ticks: u64) -> u64 {
        self.messages = 0;
        (0..ticks).for_each(|_| self.tick());
        std::mem::take(&mut self.messages)
    }

    fn entries(&self) -> u64 {
        let replicas = self.hosts.iter().flat_map(|host| host.node.status());
        replicas.filter(|replica| replica.is_leader).map(|replica| replica.committed.get()).sum()
    }
}

/// Runs a cluster of `nodes` nodes, first idle and then under load.
///
/// # Panics
/// With fewer than three nodes, and if a transaction does not commit.
pub fn run(seed: u64, nodes: u32) -> Cost {
    assert!(nodes >= 3, "a shard has three replicas");
    let rng = &mut SeededRng::new(seed);
    let mut cluster = Cluster::new(nodes, rng);
    cluster.idle(TICKS);
    let idle = cluster.idle(Duration::from_secs(1).as_nanos() / TICK.as_nanos());
    let (before, count, mut transactions) = (cluster.entries(), u64::from(nodes), 0_u64);
    for tick in 0..TICKS {
        for host in cluster
            .hosts
            .iter()
            .skip((tick % TICKS_A_TRANSACTION) as usize)
            .step_by(TICKS_A_TRANSACTION as usize)
        {
            transactions += 1;
            let first = rng.below(count);
            let leaders = [first, (first + 1 + rng.below(count - 1)) % count];
            let shards =
                leaders.iter().take(1 + transactions as usize % 2).map(|n| *n as u32 * SHARDS).collect();
            let id = TxnId {
                first_start: host.node.clock().now().latest(),
                node: host.port.node,
                seq: transactions,
            };
            cluster.running.push(Box::pin(transaction(host.node.clone(), id, shards)));
        }
        cluster.tick();
    }
    let messages = std::mem::take(&mut cluster.messages) + cluster.idle(2 * TICKS_A_TRANSACTION);
    assert!(cluster.running.is_empty(), "{} transactions do not end", cluster.running.len());
    Cost {
        transactions,
        messages: messages as f64 / transactions as f64,
        entries: (cluster.entries() - before) as f64 / transactions as f64,
        idle_messages: idle as f64 / count as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::run;

    #[test]
    fn a_transaction_costs_the_same_on_10_nodes_and_on_300() {
        let (small, large) = (run(1, 10), run(1, 300));
        assert_eq!(small, run(1, 10), "a seed is one run");
        // Of ten nodes, one leads the shard itself, which saves a tenth of the calls.
        let is_flat = large.messages <= 1.1 * small.messages
            && large.entries <= 1.02 * small.entries
            && large.idle_messages <= 1.1 * small.idle_messages;
        assert!(is_flat, "{small:?} {large:?}");
    }
}
