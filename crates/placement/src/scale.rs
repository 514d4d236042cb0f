//! Placement in a large cluster: regions of three zones, each shard at home in one of them.
//!
//! ```text
//!   shards grow and shrink, a decision after each change --> moves end --> a zone is lost --> it comes back empty
//! ```
//! With `--nocapture` it prints the moves of each part, and how long decisions have taken. `CHANGES` says how often sizes change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, NodeId, SeededRng, Timestamp};

use crate::{Cluster, Move, NodeState, NodeView, Place, Policy, ShardView, Why};

const ZONES: u64 = 3;
const MB: u64 = 1 << 20;

struct Run {
    cluster: Cluster,
    rng: SeededRng,
    nodes: u64,
    regions: u64,
    /// Where each replica that has moved came from, while sizes and nodes have stayed the same.
    origins: BTreeSet<(GroupId, Option<NodeId>, Option<NodeId>)>,
    /// How long each decision has taken.
    took: Vec<Duration>,
}

impl Run {
    /// Node `n` is in region `n % regions`, and the nodes of a region take its zones in turn.
    fn new(nodes: u64, regions: u64, shards: u64) -> Run {
        let mut run = Run {
            cluster: Cluster::new(),
            rng: SeededRng::new(1),
            nodes,
            regions,
            origins: BTreeSet::new(),
            took: Vec::new(),
        };
        (0..nodes).for_each(|n| run.set_state(n, NodeState::Live));
        let home = |region| Arc::new(Policy { home: Some(format!("r{region}")), ..Policy::default() });
        let policies: Vec<Arc<Policy>> = (0..regions).map(home).collect();
        for group in 0..shards {
            let region = group % regions;
            let mut members: Vec<_> =
                (0..ZONES).map(|zone| (run.any_node(region, zone), MemberKind::Voter)).collect();
            members.sort_unstable();
            run.cluster.note_shard(ShardView {
                group: GroupId::new(group),
                members,
                leader: None,
                policy: policies[region as usize].clone(),
                work: 0,
                is_shared: false,
                is_loading: false,
                is_steady: true,
                is_changing: false,
                bytes: (64 + run.rng.below(448)) * MB,
                rests_until: Timestamp::ZERO,
            });
        }
        run
    }

    fn zone(&self, region: u64, zone: u64) -> Vec<u64> {
        (region + zone * self.regions..self.nodes).step_by((ZONES * self.regions) as usize).collect()
    }

    fn any_node(&mut self, region: u64, zone: u64) -> NodeId {
        let nodes = self.zone(region, zone);
        NodeId::new(nodes[self.rng.below(nodes.len() as u64) as usize] as u32)
    }

    fn set_state(&mut self, n: u64, state: NodeState) {
        self.origins.clear();
        let (region, zone) = (format!("r{}", n % self.regions), format!("z{}", n / self.regions % ZONES));
        let place = Place { region, zone, machine: format!("m{n}") };
        self.cluster
            .note_node(NodeId::new(n as u32), NodeView { place, state, takes: true, free: 0, total: 0 });
    }

    /// Decides once, and carries the move out. No shard ever rests, so only the rules keep moves from going to and fro.
    fn step(&mut self) -> Option<Move> {
        let begun = Instant::now();
        let next = self.cluster.next(Timestamp::ZERO);
        self.took.push(begun.elapsed());
        let step = next?;
        assert!(!self.origins.contains(&(step.group, step.to, step.from)), "{step:?} undoes a move");
        self.origins.insert((step.group, step.from, step.to));
        self.cluster.begin(step);
        let mut shard = self.cluster.shards[&step.group].clone();
        shard.members.retain(|(node, _)| Some(*node) != step.from);
        shard.members.extend(step.to.map(|to| (to, MemberKind::Voter)));
        shard.members.sort_unstable();
        self.cluster.end(step.group, Timestamp::ZERO);
        self.cluster.note_shard(shard);
        Some(step)
    }

    /// Moves until nothing is left to do.
    fn settle(&mut self) -> Vec<Move> {
        let mut moves = Vec::new();
        while let Some(step) = self.step() {
            assert!(moves.len() < self.cluster.shards.len(), "moves do not end");
            moves.push(step);
        }
        moves
    }

    fn bytes_on(&self, n: u64) -> u64 {
        self.cluster.nodes[&NodeId::new(n as u32)].bytes
    }

    /// How much more than the mean of its zone the fullest node holds, in per cent.
    fn unevenness(&self) -> u64 {
        let of_zone = |at: u64| {
            let bytes: Vec<u64> =
                self.zone(at / ZONES, at % ZONES).into_iter().map(|n| self.bytes_on(n)).collect();
            100 * bytes.iter().max().unwrap_or(&0) * bytes.len() as u64 / bytes.iter().sum::<u64>() - 100
        };
        (0..self.regions * ZONES).map(of_zone).max().unwrap_or_default()
    }

    fn report(&mut self, what: &str, moves: usize) {
        let mut took = std::mem::take(&mut self.took);
        took.sort_unstable();
        let [median, p99, p999] = [500, 990, 999].map(|part| took[took.len() * part / 1_000]);
        let decisions = took.len();
        println!(
            "{what}: {moves} moves in {decisions} decisions, median {median:?}, p99 {p99:?}, p99.9 {p999:?}"
        );
    }

    fn go(&mut self, changes: u64) {
        let mut moves = self.settle().len();
        for _ in 0..changes {
            let group = GroupId::new(self.rng.below(self.cluster.shards.len() as u64));
            let bytes = (64 + self.rng.below(448)) * MB;
            self.cluster.note_shard(ShardView { bytes, ..self.cluster.shards[&group].clone() });
            self.origins.clear();
            moves += usize::from(self.step().is_some());
        }
        assert!(
            moves as u64 <= self.cluster.shards.len() as u64 / 4 + changes / 10,
            "{moves} moves chase the sizes"
        );
        moves += self.settle().len();
        self.report("sizes change", moves);

        let zone = self.zone(0, 0);
        let lost: u64 = zone.iter().map(|n| self.bytes_on(*n)).sum();
        zone.iter().for_each(|n| self.set_state(*n, NodeState::Lost));
        let moves = self.settle();
        let mended: u64 = moves.iter().filter(|step| step.why == Why::Lost).map(|step| step.bytes).sum();
        assert_eq!(mended, lost, "each lost replica is copied once");
        assert!(zone.iter().all(|n| self.bytes_on(*n) == 0));
        let copied: u64 = moves.iter().map(|step| step.bytes).sum();
        self.report(
            &format!("a zone of {} MB is lost, {} MB are copied", lost / MB, copied / MB),
            moves.len(),
        );

        zone.iter().for_each(|n| self.set_state(*n, NodeState::Live));
        let moves = self.settle();
        self.report("it comes back empty", moves.len());
        println!("the fullest node has {} % more than the mean of its zone", self.unevenness());
        assert!(self.cluster.crowded.is_empty(), "a shard has two voters in one zone");
        assert!(self.unevenness() <= 20, "{} % more than the mean of a zone", self.unevenness());
    }
}

#[test]
fn a_lost_zone_is_copied_once_and_moves_end() {
    let changes = std::env::var("CHANGES").map_or(50_000, |changes| changes.parse().unwrap());
    Run::new(1_000, 30, 100_000).go(changes);
}
