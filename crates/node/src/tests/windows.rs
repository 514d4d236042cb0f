//! Reads that take no lock, beside commits on other threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::executor::block_on;
use meridian_rpc::ShardClient;
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response};
use meridian_types::Timestamp;

use super::cluster::*;
use crate::{Node, NodeOptions};

fn counter(node: &Node, mode: ReadMode) -> Option<u64> {
    let request = Request::Read { mode, ops: vec![ReadOp::Get(key("k"))] };
    let Response::Read { results, .. } = block_on(node.call(node_id(0), GROUP, request)).ok()? else {
        return None;
    };
    let ReadResult::Value(Some(value)) = &results[0] else { return Some(0) };
    std::str::from_utf8(value).ok()?.parse().ok()
}

#[test]
fn reads_through_a_window_see_exactly_the_commits_below_them() {
    let mut cluster = Cluster::empty(1, NodeOptions { window_reads_min: 0, ..NodeOptions::default() });
    cluster.bootstrap(&[0], GROUP);
    let (node, answered, is_over) = (cluster.node(0).clone(), AtomicU64::new(0), AtomicBool::new(false));
    let read = || {
        let mut seen = Vec::new();
        while !is_over.load(Ordering::SeqCst) {
            let least = answered.load(Ordering::SeqCst);
            assert!(counter(&node, ReadMode::Strong).is_none_or(|value| value >= least));
            let at = node.clock().now().latest();
            seen.extend(counter(&node, ReadMode::At(at)).map(|value| (at, value)));
            std::thread::yield_now();
        }
        seen
    };
    let mut commits = Vec::new();
    std::thread::scope(|scope| {
        let readers = [scope.spawn(read), scope.spawn(read)];
        for _ in 0..200 {
            let (txn, value) = (cluster.txn(0), commits.len() as u64 + 1);
            let mut request = commit_of(txn, vec![write("k", &value.to_string())]);
            if let Request::Commit { since, .. } = &mut request {
                // The earliest timestamp that the leader allows tests its promises best.
                *since = Timestamp::ZERO;
            }
            let Ok(Response::Committed { commit_ts, .. }) = block_on(node.call(node_id(0), GROUP, request))
            else {
                break;
            };
            commits.push(commit_ts);
            answered.store(value, Ordering::SeqCst);
            counter(&node, ReadMode::Strong);
        }
        is_over.store(true, Ordering::SeqCst);
        // A leader that was starved of time may have left the last commit in doubt.
        for (at, value) in readers.into_iter().flat_map(|reader| reader.join().unwrap()) {
            let below = commits.partition_point(|commit| *commit <= at);
            assert!(
                value == below as u64 || below == commits.len(),
                "{value} at {at}, above {below} commits"
            );
        }
    });
    eventually("a read takes no lock", || {
        counter(&node, ReadMode::Strong).filter(|_| node.counters().window_reads.get() > 0)
    });
}
