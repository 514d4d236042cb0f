//! Reads that do not lock their replica, between commits that take the earliest timestamps allowed. Checks I-7 and I-8.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use meridian_node::{InstantDisk, LocalNetwork, Node, NodeClock, NodeConfig, NodeOptions, Simulated};
use meridian_paxos::MemberKind;
use meridian_rpc::{LatencyTable, ShardClient};
use meridian_shard::{
    LockMode, ReadMode, ReadOp, ReadResult, ReadSet, Request, Response, ShardDescriptor, TxnRef, WaitPolicy,
    Write,
};
use meridian_storage::MemoryEngine;
use meridian_types::{Duration, GroupId, Key, NodeId, SeededRng, Span, Timestamp, TxnId};

const NODE: NodeId = NodeId::new(1);
const GROUP: GroupId = GroupId::new(1);
const STEPS: u64 = 3_000;
const KEYS: u64 = 4;

enum Asked {
    Lock(TxnId),
    Commit(Bytes),
    /// The read must see all commits up to this timestamp, and a snapshot no others.
    Read {
        at: Timestamp,
        is_snapshot: bool,
    },
}

/// Runs one node, after `prepare` has had it, and returns how many reads took no lock.
///
/// # Errors
/// A read has seen the wrong version.
pub fn run(seed: u64, prepare: impl FnOnce(&Node)) -> Result<u64, String> {
    let (mut rng, time) = (SeededRng::new(seed), Arc::new(AtomicU64::new(0)));
    let config = NodeConfig {
        node: NODE,
        data: Arc::new(MemoryEngine::new()),
        log: Arc::new(MemoryEngine::new()),
        clock: NodeClock::set_by_hand(time.clone(), Duration::from_micros(300)),
        transport: LocalNetwork::new(LatencyTable::none()).transport(NODE, ""),
        seed,
        options: NodeOptions { window_reads_min: 0, ..NodeOptions::default() },
        horizons: Arc::default(),
    };
    let driver = Simulated::new(seed, Arc::new(InstantDisk));
    let node = Node::open(config, driver.clone()).expect("memory does not fail");
    prepare(&node);
    let shard = ShardDescriptor {
        group: GROUP,
        span: Span::ALL,
        generation: 1,
        replicas: vec![(NODE, MemberKind::Voter)],
    };
    node.bootstrap_group(&shard, true).expect("memory does not fail");
    let (mut open, mut locked, mut reads) = (Vec::new(), Vec::<(Key, TxnRef)>::new(), Vec::new());
    let mut commits: BTreeMap<(Key, Timestamp), Bytes> = BTreeMap::new();
    for step in 0..2 * STEPS {
        time.fetch_add(rng.below(400_000), Ordering::Relaxed);
        let (now, key) = (node.clock().now().latest(), Key::new(vec![b'a' + rng.below(KEYS) as u8]));
        let read = |mode| node.call(NODE, GROUP, Request::Read { mode, ops: vec![ReadOp::Get(key.clone())] });
        match rng.below(8) {
            0 | 1 if !locked.is_empty() => {
                let ((key, txn), value) = (locked.remove(0), Bytes::from(step.to_string()));
                let writes = vec![Write { key: key.clone(), value: Some(value.clone()) }];
                let (max_ts, since, reads) = (Timestamp::MAX, Timestamp::ZERO, ReadSet::default());
                let commit = Request::Commit { txn, writes, staged_chunks: 0, max_ts, since, reads };
                open.push((node.call(NODE, GROUP, commit), key, Asked::Commit(value)));
            }
            2 if step < STEPS => {
                let txn =
                    TxnRef { id: TxnId { first_start: now, node: NODE, seq: step }, registration: None };
                let call = read(ReadMode::Locking {
                    txn,
                    mode: LockMode::Exclusive,
                    wait: WaitPolicy::Wait,
                    below_layer: None,
                });
                open.push((call, key, Asked::Lock(txn.id)));
            }
            kind @ (3 | 4) => {
                let call = read(if kind == 3 { ReadMode::At(now) } else { ReadMode::Strong });
                open.push((call, key, Asked::Read { at: now, is_snapshot: kind == 3 }));
            }
            _ => {
                driver.advance();
            }
        }
        open.retain_mut(|(call, key, asked)| {
            let Poll::Ready(answer) = Pin::new(call).poll(&mut Context::from_waker(Waker::noop())) else {
                return true;
            };
            match (&*asked, answer) {
                (&Asked::Lock(id), Ok(Response::Read { registration, .. })) => {
                    locked.push((key.clone(), TxnRef { id, registration }))
                }
                (Asked::Commit(value), Ok(Response::Committed { commit_ts, .. })) => {
                    commits.insert((key.clone(), commit_ts), value.clone());
                }
                (&Asked::Read { at, is_snapshot }, Ok(Response::Read { results, read_ts, .. })) => {
                    reads.push((key.clone(), if is_snapshot { at } else { read_ts.max(at.prev()) }, results));
                }
                _ => {}
            }
            false
        });
    }
    for (key, at, results) in reads {
        let newest = commits.range((key.clone(), Timestamp::ZERO)..=(key.clone(), at)).next_back();
        if results != [ReadResult::Value(newest.map(|(_, value)| value.clone()))] {
            return Err(format!("seed {seed}: {key:?} at {at} was read as {results:?}, after {newest:?}"));
        }
    }
    Ok(node.counters().window_reads.get())
}

#[cfg(test)]
mod tests {
    #[test]
    fn reads_without_the_lock_are_exact() {
        (1..=10).for_each(|seed| assert!(super::run(seed, |_| ()).unwrap() > 500));
    }
}
