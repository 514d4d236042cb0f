//! A past that changes: followers and caches after ingests and rewinds, and the census of leaders at rest.

use std::sync::Arc;

use bytes::Bytes;
use futures::executor::block_on;
use meridian_rpc::ShardClient;
use meridian_shard::{Census, ReadMode, ReadOp, ReadResult, Request, Response, Rewrite};
use meridian_types::{Duration, KeyVersion, Span, Timestamp};

use super::cluster::*;
use super::resting::introduce;
use crate::{NodeOptions, machine_time};

const ROWS: usize = 200;

fn rows(at: Timestamp, value: Option<&'static str>) -> Vec<KeyVersion> {
    (0..ROWS)
        .map(|n| KeyVersion { key: key(&format!("r{n:03}")), at, value: value.map(Bytes::from) })
        .collect()
}

/// Returns the safe time from which replicas show the change.
fn rewrite(cluster: &Cluster, how: &Rewrite) -> Timestamp {
    eventually("a leader changes the past", || {
        let request = Request::Rewrite { keys: Span::ALL, lease_end: Timestamp::MAX, how: how.clone() };
        let leader = cluster.leader(GROUP);
        match block_on(cluster.node(leader).call(node_id(leader), GROUP, request)).ok()? {
            Response::Rewritten { closed, rest: None } => Some(closed.next()),
            other => panic!("{other:?}"),
        }
    })
}

/// Reads several times at each replica, so that rows, pages and gaps are cached.
fn expect_rows(cluster: &Cluster, mode: ReadMode, count: usize) {
    for i in [0, 1, 2].repeat(3) {
        let answer = eventually("the replica serves", || {
            let scan =
                ReadOp::Scan { span: Span::ALL, reverse: false, limit_rows: 999, limit_bytes: 1 << 20 };
            let ops = vec![ReadOp::Get(key("r007")), scan];
            block_on(cluster.node(i).call(node_id(i), GROUP, Request::Read { mode, ops })).ok()
        });
        let Response::Read { results, .. } = answer else { panic!("{answer:?}") };
        let [ReadResult::Value(value), ReadResult::Rows { rows, .. }] = &results[..] else {
            panic!("{results:?}")
        };
        assert_eq!((value.is_some(), rows.len()), (count > 0, count), "node {i}");
    }
}

#[test]
fn every_replica_shows_a_changed_past_from_its_safe_time_on() {
    let cluster = Cluster::new(NodeOptions::default());
    (0..3).for_each(|i| cluster.node(i).keep_pages(10));
    let at = machine_time();
    let cut = at.prev();
    expect_rows(&cluster, ReadMode::At(at), 0);
    let mut files = cluster.node(0).version_files(&Arc::new(rows(cut, Some("v"))), 0..ROWS).unwrap();
    let file = files.blocking_recv().unwrap().bytes;
    for (how, count) in [
        (Rewrite::IngestFile { newest: cut, file }, ROWS),
        (Rewrite::Ingest(rows(at, None)), 0),
        (Rewrite::Rewind { cut, upto: at, is_full: false }, ROWS),
        (Rewrite::Clear, 0),
    ] {
        expect_rows(&cluster, ReadMode::at(at, rewrite(&cluster, &how)), count);
    }
}

#[test]
fn a_follower_that_lacks_an_ingest_does_not_answer() {
    let cluster = Cluster::new(NodeOptions::default());
    let (at, follower) = (machine_time(), (cluster.leader(GROUP) + 1) % 3);
    assert_eq!(cluster.read_at(follower, GROUP, at, "r007"), None);
    cluster.network.isolate(node_id(follower));
    let mode = ReadMode::at(at, rewrite(&cluster, &Rewrite::Ingest(rows(at, Some("v")))));
    assert!(cluster.read(follower, follower, GROUP, mode, "r007").is_err());
    cluster.network.heal();
    expect_rows(&cluster, mode, ROWS);
}

#[test]
fn a_census_binds_a_leader_that_stays_at_rest() {
    let mut cluster = Cluster::new(NodeOptions::default());
    introduce(&cluster);
    let written = cluster.commit(0, GROUP, &[write("a", "1")]);
    let until = eventually("a leader is counted while it rests", || {
        let (leader, until) = (cluster.leader(GROUP), machine_time() + Duration::from_millis(300));
        let census = |after| {
            let request = Request::Census { after, until, lists: false };
            let answer = block_on(cluster.node((leader + 1) % 3).call(node_id(leader), GROUP, request));
            let Ok(Response::Census(census)) = answer else { return None };
            (census.weight == Census::weight_of(&Span::ALL)).then_some(census.changed)
        };
        let rests = || cluster.node(leader).resting_groups().0 == 1;
        let rested = rests();
        std::thread::sleep(std::time::Duration::from_millis(150));
        assert_eq!(census(written.prev())?, [Span::ALL]);
        (census(written)?.is_empty() && rested && rests()).then_some(until)
    });
    assert!(cluster.commit(0, GROUP, &[write("a", "2")]) > until);
}
