//! A cluster with one tiny shard under a steady load, to which nodes are added. Its measurements are noisy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, SeededRng, Timestamp};

use crate::{Cluster, NodeState, NodeView, Place, ShardView, Strain, Why};

/// The work that takes all of a node's time.
pub const CAPACITY: u64 = 1_000;

/// A look takes two seconds, and a node averages its share over ten.
const LOOKS: usize = 5;

/// A cluster under load, and what is true of it.
pub struct LoadTrial {
    /// The shards, by their groups' numbers, with their true work.
    pub shards: Vec<ShardView>,
    /// The nodes that report no share.
    pub of_version_5: BTreeSet<NodeId>,
    pub(crate) cluster: Cluster,
    /// Each node's work at the last looks.
    measured: BTreeMap<NodeId, VecDeque<u64>>,
    rng: SeededRng,
    now: Timestamp,
}

impl LoadTrial {
    /// The first of three nodes leads the shard. [`LoadTrial::grow`] brings the nodes.
    pub fn new(cluster: Cluster, work: u64, is_shared: bool) -> LoadTrial {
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
        LoadTrial {
            shards: vec![shard],
            of_version_5: BTreeSet::new(),
            cluster,
            measured: BTreeMap::new(),
            rng: SeededRng::new(1),
            now: Timestamp::ZERO,
        }
    }

    /// Adds nodes until there are so many.
    pub fn grow(&mut self, nodes: u32, zones: u32) {
        for n in 0..nodes {
            let place =
                Place { region: "r".into(), zone: format!("z{}", n % zones), machine: format!("m{n}") };
            let view = NodeView { place, state: NodeState::Live, takes: true, free: 0, total: 0 };
            self.cluster.note_node(NodeId::new(n), view);
            self.measured.entry(NodeId::new(n)).or_default();
        }
    }

    /// The true work of each node that leads.
    pub fn led(&self) -> BTreeMap<NodeId, u64> {
        let mut led: BTreeMap<NodeId, u64> = BTreeMap::new();
        for shard in &self.shards {
            *led.entry(shard.leader.expect("each shard is led")).or_default() += shard.work;
        }
        led
    }

    /// Lets time pass, and returns the number of changes.
    ///
    /// # Errors
    /// Work went to a node without spare capacity.
    pub fn run(&mut self, seconds: u64) -> Result<usize, String> {
        (0..seconds / 2).map(|_| self.look()).sum()
    }

    /// Reports each shard's work, which is off by up to a third, and returns the nodes' reports.
    fn measure(&mut self) -> BTreeMap<NodeId, Strain> {
        let mut sums: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
        for shard in &self.shards {
            let work = shard.work * (67 + self.rng.below(67)) / 100;
            *sums.entry(shard.leader).or_default() += work;
            self.cluster.note_shard(ShardView { work, ..shard.clone() });
        }
        let mut strains = BTreeMap::new();
        for (node, looks) in &mut self.measured {
            looks.push_front(sums.get(&Some(*node)).copied().unwrap_or_default());
            looks.truncate(LOOKS);
            let share = (looks.iter().sum::<u64>() * 100 / (CAPACITY * LOOKS as u64)).min(100);
            let reported = (!self.of_version_5.contains(node)).then_some(share);
            strains.insert(*node, Strain { share: reported, is_overloaded: share > 85 });
        }
        strains
    }

    fn look(&mut self) -> Result<usize, String> {
        self.now += Duration::from_secs(2);
        let strains = self.measure();
        self.cluster.survey(strains.clone(), self.shards.iter().map(|shard| shard.group).collect(), self.now);
        let eased = self.cluster.ease();
        for group in &eased.splits {
            let (at, group) = (group.get() as usize, GroupId::new(self.shards.len() as u64));
            self.shards[at].work /= 2;
            self.shards.push(ShardView { group, ..self.shards[at].clone() });
        }
        let mut moves = Vec::new();
        while let Some(step) = self.cluster.next(self.now) {
            self.cluster.begin(step);
            moves.push(step);
            assert!(moves.iter().filter(|other| other.to == step.to).count() <= 2, "{moves:?}");
        }
        let mut leaders = eased.hand_overs.clone();
        for step in &moves {
            let shard = &mut self.shards[step.group.get() as usize];
            shard.members.retain(|(node, _)| Some(*node) != step.from);
            shard.members.extend(step.to.map(|to| (to, step.kind)));
            leaders.extend(step.to.filter(|_| step.why == Why::Busy).map(|to| (step.group, to)));
            self.cluster.end(step.group, self.now);
        }
        for (group, to) in leaders {
            if strains[&to].share.is_none_or(|share| share > 70) {
                return Err(format!(
                    "node {to} takes work, but has no capacity to spare: {:?}",
                    strains[&to]
                ));
            }
            self.shards[group.get() as usize].leader = Some(to);
        }
        Ok(eased.splits.len() + eased.hand_overs.len() + moves.len())
    }
}
