//! A cluster at random, in which nodes come, die and return, and shards grow and get other policies, and an account of what
//! the moves make of it that shares no code with what decides them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, NodeId, SeededRng, Timestamp};

use crate::{Cluster, Move, NodeState, NodeView, Place, Policy, ShardView, Votes, Why};

const MIB: u64 = 1 << 20;

/// Zones are parted among so many regions.
const REGIONS: u64 = 3;

/// A shard as it is.
#[derive(Clone)]
struct Shard {
    members: Vec<(NodeId, MemberKind)>,
    bytes: u64,
    policy: Arc<Policy>,
}

impl Shard {
    fn voters(&self) -> Vec<NodeId> {
        self.members.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node).collect()
    }

    fn count(&self, wanted: MemberKind) -> usize {
        self.members.iter().filter(|(_, kind)| *kind == wanted).count()
    }
}

/// A cluster and what is true of it.
pub struct Trial {
    rng: SeededRng,
    cluster: Cluster,
    nodes: BTreeMap<NodeId, NodeView>,
    shards: BTreeMap<GroupId, Shard>,
    /// Moves so far.
    pub moves: usize,
}

impl Trial {
    /// A cluster with its nodes on machines of `zones` zones, two to a machine at the most, and its shards anywhere.
    pub fn new(seed: u64, cluster: Cluster) -> Trial {
        let mut rng = SeededRng::new(seed);
        let zones = 1 + rng.below(5);
        let (nodes, shards) = (3 + rng.below(20), 1 + rng.below(150));
        let mut trial = Trial { rng, cluster, nodes: BTreeMap::new(), shards: BTreeMap::new(), moves: 0 };
        for id in 1..=nodes {
            trial.add_node(id, zones);
        }
        for group in 1..=shards {
            let mut ids: Vec<NodeId> = trial.nodes.keys().copied().collect();
            let mut any = || (ids.swap_remove(trial.rng.below(ids.len() as u64) as usize), MemberKind::Voter);
            let mut members = vec![any(), any(), any()];
            let (bytes, policy) = (trial.rng.below(512 * MIB), trial.any_policy());
            // Some have lost a voter.
            members.truncate(if group.is_multiple_of(10) { 2 } else { 3 });
            trial.shards.insert(GroupId::new(group), Shard { members, bytes, policy });
            trial.tell(GroupId::new(group));
        }
        trial
    }

    fn any_policy(&mut self) -> Arc<Policy> {
        let home = Some(format!("r{}", self.rng.below(REGIONS)));
        let all: BTreeSet<String> = (0..REGIONS).map(|region| format!("r{region}")).collect();
        let votes =
            |(voters, witnesses)| Policy { votes: Some(Votes { voters, witnesses }), ..Policy::default() };
        Arc::new(match self.rng.below(7) {
            0 => Policy { home, ..votes((3, 0)) },
            1 => Policy { home, spread: all, ..votes((3, 0)) },
            2 => Policy { home, readers: all, ..votes((3, 0)) },
            3 => votes([(2, 1), (5, 0), (3, 2), (4, 3)][self.rng.below(4) as usize]),
            _ => Policy::default(),
        })
    }

    fn add_node(&mut self, id: u64, zones: u64) {
        let zone = self.rng.below(zones);
        let place = Place {
            region: format!("r{}", zone % REGIONS),
            zone: format!("z{zone}"),
            machine: format!("m{}", if self.rng.chance(1, 4) { id / 2 * 2 } else { 1_000 + id }),
        };
        let view = NodeView { place, state: NodeState::Live, takes: true, free: 1 << 40, total: 1 << 40 };
        let id = NodeId::new(id as u32);
        self.cluster.note_node(id, view.clone());
        self.nodes.insert(id, view);
    }

    /// Tells of a shard as it is.
    fn tell(&mut self, group: GroupId) {
        let Shard { members, bytes, policy } = self.shards[&group].clone();
        let (leader, rests_until) = (members.first().map(|(node, _)| *node), Timestamp::ZERO);
        let view = ShardView {
            group,
            members,
            leader,
            policy,
            work: 0,
            is_shared: true,
            is_loading: false,
            is_steady: true,
            is_changing: false,
            bytes,
            rests_until,
        };
        self.cluster.note_shard(view);
    }

    fn set_state(&mut self, node: NodeId, state: NodeState) {
        let view = self.nodes.get_mut(&node).expect("it is there");
        view.state = state;
        self.cluster.note_node(node, view.clone());
    }

    /// Something happens.
    pub fn disturb(&mut self) {
        match self.rng.below(5) {
            0 => {
                let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
                let node = ids[self.rng.below(ids.len() as u64) as usize];
                let state = [NodeState::Live, NodeState::Away, NodeState::Lost][self.rng.below(3) as usize];
                self.set_state(node, state);
            }
            1 => {
                let zone = format!("z{}", self.rng.below(5));
                let there = self.nodes.iter().filter(|(_, view)| view.place.zone == zone).map(|(id, _)| *id);
                for node in there.collect::<Vec<_>>() {
                    self.set_state(node, NodeState::Lost);
                }
            }
            2 => self.add_node(self.nodes.len() as u64 + 1, 5),
            3 => {
                let group = GroupId::new(1 + self.rng.below(self.shards.len() as u64));
                let policy = self.any_policy();
                self.shards.get_mut(&group).expect("it is there").policy = policy;
                self.tell(group);
            }
            _ => {
                let groups: Vec<GroupId> = self.shards.keys().copied().collect();
                let part = 1 + self.rng.below(8) as usize;
                for group in groups.into_iter().step_by(part) {
                    let more = self.rng.below(512 * MIB);
                    self.shards.get_mut(&group).expect("it is there").bytes += more;
                    self.tell(group);
                }
            }
        }
    }

    fn lives(&self, node: NodeId) -> bool {
        self.nodes[&node].state == NodeState::Live
    }

    /// Carries out what is asked for until nothing is.
    ///
    /// # Errors
    /// What was wrong.
    pub fn settle(&mut self) -> Result<(), String> {
        // Each replica may have to go, and then find its place once or twice.
        let most = 20 * self.shards.len() + 100;
        for _ in 0..most {
            let Some(step) = self.cluster.next(Timestamp::MAX) else { return self.judge() };
            self.carry_out(step)?;
        }
        Err(format!("there is no end to it: {most} moves, and more to come"))
    }

    fn carry_out(&mut self, step: Move) -> Result<(), String> {
        let shard = self.shards[&step.group].clone();
        let (members, voters) = (&shard.members, shard.voters());
        let living = voters.iter().filter(|node| self.lives(**node)).count();
        if 2 * living <= voters.len() {
            return Err(format!("{step:?} of a shard whose quorum is away"));
        }
        let kind = |node| members.iter().find(|(member, _)| *member == node).map(|(_, kind)| *kind);
        let (from, to) = (step.from.and_then(kind), step.to.map(kind));
        let is_sound = match (from, to) {
            (None, Some(None)) => step.from.is_none(),
            (None, Some(Some(MemberKind::ReadOnly))) => step.from.is_none() && step.kind == MemberKind::Voter,
            (Some(MemberKind::Voter | MemberKind::Witness), None) => voters.len() > 2,
            (Some(MemberKind::Witness), Some(None)) => true,
            (Some(MemberKind::ReadOnly), None | Some(None)) => true,
            (Some(MemberKind::Voter), Some(None | Some(MemberKind::ReadOnly))) => true,
            _ => false,
        };
        if !is_sound || step.to.is_some_and(|to| !self.lives(to)) {
            return Err(format!("{step:?} of a shard on {members:?}"));
        }
        if step.why == Why::Lost && step.from.is_none_or(|from| self.nodes[&from].state != NodeState::Lost) {
            return Err(format!("{step:?}, but that is not lost"));
        }
        self.cluster.begin(step);
        let shard = self.shards.get_mut(&step.group).expect("it is there");
        shard.members.retain(|(node, _)| Some(*node) != step.from && Some(*node) != step.to);
        shard.members.extend(step.to.map(|to| (to, from.unwrap_or(step.kind))));
        if 2 * shard.count(MemberKind::Witness) > shard.voters().len() {
            return Err(format!("{step:?} leaves a quorum without data: {:?}", shard.members));
        }
        self.cluster.end(step.group, Timestamp::ZERO);
        self.tell(step.group);
        self.moves += 1;
        Ok(())
    }

    /// Pairs of members on one machine.
    fn shared_machines(&self, members: &[NodeId]) -> usize {
        let machines: BTreeSet<&str> = members.iter().map(|n| self.nodes[n].place.machine.as_str()).collect();
        members.len() - machines.len()
    }

    /// How many of three voters are where the policy does not want them.
    fn strangers(&self, policy: &Policy, voters: &[NodeId]) -> usize {
        let Some(home) = &policy.home else { return 0 };
        let regions: Vec<&String> = voters.iter().map(|node| &self.nodes[node].place.region).collect();
        match policy.spread.is_empty() {
            true => regions.iter().filter(|region| **region != home).count(),
            false => {
                let distinct: BTreeSet<&&String> = regions.iter().collect();
                regions.len() - distinct.len() + usize::from(!regions.contains(&home))
            }
        }
    }

    /// What must hold once nothing is asked for any more.
    fn judge(&self) -> Result<(), String> {
        let live: Vec<NodeId> = self.nodes.keys().copied().filter(|node| self.lives(*node)).collect();
        for (group, shard) in &self.shards {
            let (members, voters) = (&shard.members, shard.voters());
            let living = voters.iter().filter(|node| self.lives(**node)).count();
            if 2 * living <= voters.len() {
                continue;
            }
            let is_member = |node: &NodeId| members.iter().any(|(member, _)| member == node);
            let free: Vec<NodeId> = live.iter().copied().filter(|node| !is_member(node)).collect();
            let is_lost = |node: &&NodeId| self.nodes[*node].state == NodeState::Lost;
            if let Some(lost) = members.iter().map(|(node, _)| node).find(is_lost)
                && !free.is_empty()
            {
                return Err(format!("group {group} is left on node {lost}, which is lost"));
            }
            if voters.len() == 2 && !free.is_empty() {
                return Err(format!("group {group} is left with two voters"));
            }
            if let Some(Votes { voters: with_data, witnesses }) = shard.policy.votes {
                let counts = (shard.count(MemberKind::Voter), shard.count(MemberKind::Witness));
                if counts != (with_data, witnesses) {
                    if living == voters.len() && !free.is_empty() {
                        return Err(format!("group {group} has {counts:?} voters and witnesses"));
                    }
                    continue;
                }
            }
            let strangers = self.strangers(&shard.policy, &voters);
            let now = self.shared_machines(&voters);
            for (i, other) in (0..voters.len()).flat_map(|i| free.iter().map(move |other| (i, *other))) {
                let mut moved = voters.clone();
                moved[i] = other;
                let then = self.strangers(&shard.policy, &moved);
                if then < strangers {
                    return Err(format!("group {group} has voters abroad: {voters:?}, not {moved:?}"));
                }
                if then == strangers && self.shared_machines(&moved) < now {
                    return Err(format!(
                        "group {group} has voters on one machine: {voters:?}, not {moved:?}"
                    ));
                }
            }
            self.judge_readers(*group, shard, &free)?;
        }
        Ok(())
    }

    /// Each region that reads has one replica that serves it, if it has a node for that.
    fn judge_readers(&self, group: GroupId, shard: &Shard, free: &[NodeId]) -> Result<(), String> {
        let region = |node: &NodeId| &self.nodes[node].place.region;
        let count = |wanted: &String| shard.members.iter().filter(|(node, _)| region(node) == wanted).count();
        for wanted in &shard.policy.readers {
            if count(wanted) == 0 && free.iter().any(|node| region(node) == wanted) {
                return Err(format!("group {group} is read in region {wanted} and has no replica there"));
            }
        }
        let read_only = shard.members.iter().filter(|(_, kind)| *kind == MemberKind::ReadOnly);
        for (node, _) in read_only.filter(|_| shard.policy.votes.is_some()) {
            if !shard.policy.readers.contains(region(node)) || count(region(node)) > 1 {
                return Err(format!("group {group} has a replica on node {node} that nobody needs"));
            }
        }
        Ok(())
    }
}

/// Disturbs a cluster again and again, and lets it settle each time; how many moves that took.
///
/// # Errors
/// What was wrong.
pub fn run(seed: u64, cluster: Cluster) -> Result<usize, String> {
    let mut trial = Trial::new(seed, cluster);
    trial.settle()?;
    for _ in 0..12 {
        trial.disturb();
        trial.settle()?;
    }
    Ok(trial.moves)
}
