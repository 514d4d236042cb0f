//! A cluster with one tiny shard under a steady load, to which nodes are added.

use std::collections::BTreeSet;

use meridian_types::SeededRng;

use super::*;
use crate::{NodeView, Place};

/// The work above which a node is overloaded.
const CAPACITY: u64 = 3_000;

struct Run {
    cluster: Cluster,
    shards: Vec<ShardView>,
    rng: SeededRng,
    now: Timestamp,
}

impl Run {
    fn new(work: u64, is_shared: bool) -> Run {
        let shard = ShardView {
            group: GroupId::new(0),
            members: (0..3).map(|n| (NodeId::new(n), MemberKind::Voter)).collect(),
            leader: Some(NodeId::new(0)),
            policy: Default::default(),
            work,
            is_shared,
            is_loading: false,
            is_steady: true,
            is_changing: false,
            bytes: 1_000,
            rests_until: Timestamp::ZERO,
        };
        Run { cluster: Cluster::new(), shards: vec![shard], rng: SeededRng::new(1), now: Timestamp::ZERO }
    }

    fn grow(&mut self, nodes: u32, zones: u32) {
        for n in 0..nodes {
            let place =
                Place { region: "r".into(), zone: format!("z{}", n % zones), machine: format!("m{n}") };
            let view = NodeView { place, state: NodeState::Live, takes: true, free: 0, total: 0 };
            self.cluster.note_node(NodeId::new(n), view);
        }
    }

    /// Looks every two seconds, and returns the number of changes. Measurements are off by up to a tenth.
    fn run(&mut self, seconds: u64) -> usize {
        (0..seconds / 2).map(|_| self.look()).sum()
    }

    fn look(&mut self) -> usize {
        self.now += Duration::from_secs(2);
        for shard in &self.shards {
            self.cluster.note_shard(ShardView {
                work: shard.work * (90 + self.rng.below(21)) / 100,
                ..shard.clone()
            });
        }
        let overloaded = self.cluster.led().into_iter().filter(|(_, work)| *work > CAPACITY);
        self.cluster.survey(overloaded.map(|(node, _)| node).collect(), self.now);
        let coarse = self.cluster.too_coarse();
        for group in &coarse {
            self.cluster.hold(*group, self.now);
            let (at, group) = (group.get() as usize, GroupId::new(self.shards.len() as u64));
            self.shards[at].work /= 2;
            self.shards.push(ShardView { group, ..self.shards[at].clone() });
        }
        let hand_overs = self.cluster.hand_overs(self.now);
        for (group, to) in &hand_overs {
            self.shards[group.get() as usize].leader = Some(*to);
        }
        let mut moves = Vec::new();
        while let Some(step) = self.cluster.next(self.now) {
            self.cluster.begin(step);
            moves.push(step);
            assert!(moves.iter().filter(|other| other.to == step.to).count() <= 2, "{moves:?}");
        }
        for step in &moves {
            let shard = &mut self.shards[step.group.get() as usize];
            shard.members.retain(|(node, _)| Some(*node) != step.from);
            shard.members.extend(step.to.map(|to| (to, step.kind)));
            shard.leader = if step.why == Why::Busy { step.to } else { shard.leader };
            self.cluster.end(step.group, self.now);
        }
        coarse.len() + hand_overs.len() + moves.len()
    }
}

#[test]
fn a_busy_cluster_spreads_over_new_nodes_within_a_minute_and_stays_so() {
    for (nodes, zones) in [(4, 1), (5, 1), (9, 1), (9, 3), (30, 3)] {
        let mut run = Run::new(4_000, true);
        run.grow(3, zones);
        assert_eq!(run.run(20), 0);
        run.grow(nodes, zones);
        run.run(60);
        let (led, mean) = (run.cluster.led(), 4_000 / u64::from(nodes));
        assert!(led.values().all(|work| (mean / 3..mean * 3 / 2).contains(work)), "{zones} zones: {led:?}");
        assert!(run.shards.len() <= 3 * nodes as usize && run.cluster.crowded.is_empty());
        run.run(120);
        assert!(run.run(600) <= nodes as usize / 4, "{nodes} nodes do not come to rest");
        let voters = |shard: &ShardView| shard.of_kind(MemberKind::Voter).collect::<BTreeSet<_>>();
        let sets: BTreeSet<_> = run.shards.iter().map(voters).collect();
        assert!(nodes % 3 != 0 || sets.len() == nodes as usize / 3, "{sets:?}");
    }
}

#[test]
fn a_light_load_stays_together_and_so_does_that_of_one_node_until_it_is_too_much() {
    for (work, is_shared, spreads) in [(2_500, true, false), (2_500, false, false), (40_000, false, true)] {
        let mut run = Run::new(work, is_shared);
        run.grow(9, 1);
        assert_eq!(run.run(60) > 0, spreads, "{work} rows a second");
    }
}
