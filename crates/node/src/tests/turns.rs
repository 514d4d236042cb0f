//! The turns of one node under the simulated driver, with a clock that is set by hand.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use meridian_paxos::MemberKind;
use meridian_rpc::peer::share_of;
use meridian_rpc::{Call, LatencyTable, ShardClient};
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response, ShardDescriptor, TxnRef};
use meridian_storage::CrashPoint;
use meridian_types::{Duration, GroupId, SeededRng, Span, TxnId};
use parking_lot::Mutex;

use super::cluster::{Engines, commit_of, key, node_id, write};
use crate::{DiskModel, DiskOp, LocalNetwork, Node, NodeClock, NodeConfig, NodeOptions, Simulated};

const GROUPS: std::ops::Range<u64> = 10..18;

struct Disks {
    rng: Mutex<SeededRng>,
    hanging: Mutex<Option<DiskOp>>,
}

impl DiskModel for Disks {
    fn delay(&self, _: DiskOp) -> Duration {
        let mut rng = self.rng.lock();
        let most = if rng.chance(1, 10) { 30_000 } else { 2_000 };
        Duration::from_micros(rng.below(most))
    }

    fn hangs(&self, op: DiskOp) -> bool {
        *self.hanging.lock() == Some(op)
    }
}

struct Rig {
    node: Arc<Node>,
    driver: Arc<Simulated>,
    disks: Arc<Disks>,
    time: Arc<AtomicU64>,
    clock: Arc<NodeClock>,
    engines: Engines,
    commits: u64,
}

impl Rig {
    fn new(seed: u64, turns: usize) -> Rig {
        let time = Arc::new(AtomicU64::new(0));
        let clock = NodeClock::set_by_hand(time.clone(), Duration::from_micros(300));
        Rig::start(seed, turns, Engines::new(), (time, clock))
    }

    /// Returns once the node leads all groups.
    fn start(
        seed: u64,
        turns: usize,
        engines: Engines,
        (time, clock): (Arc<AtomicU64>, Arc<NodeClock>),
    ) -> Rig {
        let disks = Arc::new(Disks { rng: Mutex::new(SeededRng::new(seed)), hanging: Mutex::default() });
        let driver = Simulated::new(seed, disks.clone());
        let config = NodeConfig {
            node: node_id(0),
            data: engines.data.clone(),
            log: engines.log.clone(),
            clock: clock.clone(),
            transport: LocalNetwork::new(LatencyTable::none()).transport(node_id(0), ""),
            seed,
            options: NodeOptions { turns, ..NodeOptions::default() },
            horizons: Arc::default(),
        };
        let node = Node::open(config, driver.clone()).unwrap();
        for group in GROUPS {
            let start = key(&group.to_string());
            let (span, replicas) =
                (Span::new(start.clone(), start.prefix_end()), vec![(node_id(0), MemberKind::Voter)]);
            let shard = ShardDescriptor { group: GroupId::new(group), span, generation: 1, replicas };
            node.bootstrap_group(&shard, true).unwrap();
        }
        let rig = Rig { node, driver, disks, time, clock, engines, commits: 0 };
        for _ in 0..100 {
            rig.pass(100);
            if rig.node.status().iter().all(|replica| replica.is_leader) {
                rig.pass(200);
                return rig;
            }
        }
        panic!("seed {seed}: the node does not lead");
    }

    fn pass(&self, millis: u64) {
        for _ in 0..2 * millis {
            self.time.fetch_add(500_000, Ordering::Relaxed);
            self.driver.advance();
        }
    }

    /// Writes a new key, which it returns with the call.
    fn commit(&mut self, group: u64) -> (String, Call) {
        self.commit_value(group, "v")
    }

    fn commit_value(&mut self, group: u64, value: &str) -> (String, Call) {
        self.commits += 1;
        let id = TxnId { first_start: self.clock.now().latest(), node: node_id(0), seq: self.commits };
        let row = format!("{group}/{}", self.commits);
        let request = commit_of(TxnRef { id, registration: None }, vec![write(&row, value)]);
        (row, self.node.call(node_id(0), GroupId::new(group), request))
    }

    fn has(&self, row: &str) -> bool {
        let read = Request::Read { mode: ReadMode::Strong, ops: vec![ReadOp::Get(key(row))] };
        let mut call = self.node.call(node_id(0), GroupId::new(row[..2].parse().unwrap()), read);
        for _ in 0..1_000 {
            match (&mut call).now_or_never() {
                Some(Ok(Response::Read { results, .. })) => return results != [ReadResult::Value(None)],
                Some(other) => panic!("{row} was read as {other:?}"),
                None => self.pass(1),
            }
        }
        panic!("{row} is not read");
    }
}

/// Removes the commits that have been answered, and returns their keys.
fn answered(calls: &mut Vec<(String, Call)>) -> Vec<String> {
    let is_committed = |(_, call): &mut (String, Call)| {
        call.now_or_never()
            .inspect(|answer| assert!(matches!(answer, Ok(Response::Committed { .. })), "{answer:?}"))
            .is_some()
    };
    calls.extract_if(.., is_committed).map(|(row, _)| row).collect()
}

#[test]
fn no_commit_is_answered_while_the_log_hangs_and_all_turns_share_the_next_sync() {
    for (seed, turns) in [(1, 1), (2, 2), (3, 4)] {
        let mut rig = Rig::new(seed, turns);
        *rig.disks.hanging.lock() = Some(DiskOp::LogWrite);
        let before = rig.node.counters().log_writes.get();
        let mut calls = vec![rig.commit(GROUPS.start)];
        rig.pass(5);
        calls.extend(GROUPS.map(|group| rig.commit(group)));
        rig.pass(100);
        assert!(answered(&mut calls).is_empty());
        *rig.disks.hanging.lock() = None;
        rig.pass(200);
        assert_eq!(answered(&mut calls).len(), 1 + GROUPS.count());
        assert!(rig.node.counters().log_writes.get() - before <= 3, "with {turns} turns");
    }
}

#[test]
fn slow_writes_of_the_log_count_as_load_only_if_they_are_large() {
    let [small, large] = [100, 40_000].map(|bytes| {
        let (mut rig, mut calls) = (Rig::new(6, 1), Vec::new());
        for group in GROUPS {
            *rig.disks.hanging.lock() = Some(DiskOp::LogWrite);
            calls.push(rig.commit_value(group, &"v".repeat(bytes)));
            rig.pass(200);
            *rig.disks.hanging.lock() = None;
            rig.pass(100);
            rig.node.look_at_load(None);
        }
        rig.node.load_share()
    });
    assert!(small == 0 && large >= 20, "{small} and {large}");
}

#[test]
fn the_deputy_has_the_log_written_while_an_apply_hangs() {
    let mut rig = Rig::new(4, 1);
    *rig.disks.hanging.lock() = Some(DiskOp::Apply);
    let mut calls = Vec::new();
    for group in GROUPS.chain(GROUPS) {
        let before = rig.node.counters().log_writes.get();
        calls.push(rig.commit(group));
        rig.pass(70);
        assert!(rig.node.counters().log_writes.get() > before);
    }
    assert!(answered(&mut calls).is_empty() && rig.node.counters().deputy_turns.get() > 0);
    *rig.disks.hanging.lock() = None;
    rig.pass(500);
    assert_eq!(answered(&mut calls).iter().filter(|row| rig.has(row)).count(), 2 * GROUPS.count());
}

#[test]
fn a_stalled_turn_holds_up_only_its_own_groups() {
    let mut rig = Rig::new(5, 4);
    rig.driver.stall(2, Duration::from_millis(500));
    let mut calls: Vec<_> = GROUPS.map(|group| rig.commit(group)).collect();
    rig.pass(400);
    let others = GROUPS.filter(|group| share_of(GroupId::new(*group), 4) != 2).count();
    assert!(answered(&mut calls).len() == others && !calls.is_empty());
    rig.pass(400);
    assert_eq!(answered(&mut calls).len(), GROUPS.count() - others);
}

#[test]
fn answered_commits_outlast_a_loss_of_power_and_another_number_of_turns() {
    for seed in 1..=6 {
        let (mut rng, mut rig) = (SeededRng::new(seed), Rig::new(seed, 1 << (seed % 3)));
        let (mut calls, mut rows) = (Vec::new(), Vec::new());
        for _ in 0..200 + rng.below(50) {
            calls.push(rig.commit(GROUPS.start + rng.below(GROUPS.end - GROUPS.start)));
            rig.pass(rng.below(3));
            rows.extend(answered(&mut calls));
        }
        rig.node.stop();
        let crash =
            |engine: &meridian_storage::MemoryEngine| Arc::new(engine.crash(CrashPoint::NOTHING_BUFFERED));
        let engines = Engines { data: crash(&rig.engines.data), log: crash(&rig.engines.log) };
        let rig =
            Rig::start(seed + 100, 1 << ((seed + 1) % 3), engines, (rig.time.clone(), rig.clock.clone()));
        assert!(rows.len() > 50 && rows.iter().all(|row| rig.has(row)), "seed {seed}");
    }
}
