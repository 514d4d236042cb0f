//! How far the voters of a shard are from where they are to be, and where a replica had better be.

use meridian_paxos::MemberKind;
use meridian_types::NodeId;

use crate::area::{Area, Room, Scope};
use crate::cluster::{Cluster, Node};
use crate::planted::Planted;
use crate::view::{Move, NodeState, Policy, ShardView, Why};

/// Of a disk, so much stays free where replicas come, unless they are needed and have no other place.
const FREE_PER_CENT: u64 = 15;

/// Voters in regions where the policy does not want them, and pairs of voters that one failure takes away together. Smaller
/// is better, the first ones first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Nearness {
    astray: usize,
    on_one_machine: usize,
    in_one_zone: usize,
}

impl Nearness {
    /// The same for a shard without a policy.
    pub(crate) fn but_astray(self) -> Self {
        Nearness { astray: 0, ..self }
    }

    /// Whether nothing of it is more than in another.
    fn is_within(self, other: Nearness) -> bool {
        self.astray <= other.astray
            && self.on_one_machine <= other.on_one_machine
            && self.in_one_zone <= other.in_one_zone
    }
}

impl Room {
    /// What no way of placing so many voters can do without.
    fn least(self, voters: usize, policy: &Policy) -> Nearness {
        let is_at_home = policy.home.is_some() && policy.spread.is_empty();
        let inside = if is_at_home { voters.min(self.nodes) } else { voters };
        Nearness {
            astray: voters - inside + usize::from(inside == 0),
            on_one_machine: pairs_at_least(inside, self.machines),
            in_one_zone: pairs_at_least(inside, self.zones),
        }
    }
}

/// How many pairs are together at least where so many voters have so many places.
fn pairs_at_least(voters: usize, places: usize) -> usize {
    let Some(each) = voters.checked_div(places) else { return 0 };
    let pairs = |n: usize| n * n.saturating_sub(1) / 2;
    let more = voters % places;
    more * pairs(each + 1) + (places - more) * pairs(each)
}

impl Cluster {
    /// How near the voters are to each other, without one member and with another one.
    pub(crate) fn nearness(
        &self,
        shard: &ShardView,
        without: Option<NodeId>,
        with: Option<(NodeId, MemberKind)>,
    ) -> Nearness {
        let voters = shard.voting().filter(|(node, _)| Some(*node) != without).chain(with);
        let places: Vec<_> =
            voters.filter_map(|(node, kind)| Some((&self.nodes.get(&node)?.view.place, kind))).collect();
        let astray = shard.policy.astray(places.iter().map(|(place, kind)| (place.region.as_str(), *kind)));
        let mut nearness = Nearness { astray, ..Nearness::default() };
        for (i, (a, _)) in places.iter().enumerate() {
            for (b, _) in &places[i + 1..] {
                let is_one_machine = a.shares_machine(b) && !self.has(Planted::ForgetMachines);
                nearness.on_one_machine += usize::from(is_one_machine);
                nearness.in_one_zone += usize::from(a.shares_zone(b));
            }
        }
        nearness
    }

    /// Whether the voters are nearer than the nodes that there are make them be.
    pub(crate) fn is_crowded(&self, shard: &ShardView) -> bool {
        let room = match shard.policy.home.as_deref().filter(|_| shard.policy.spread.is_empty()) {
            Some(home) => self.areas.region(home).map(Area::room).unwrap_or_default(),
            None => self.areas.cluster().room(),
        };
        !self.nearness(shard, None, None).is_within(room.least(shard.voting().count(), &shard.policy))
    }

    /// Whether a node can take in a shard, which lies there twice for a moment.
    pub(crate) fn is_fit(&self, node: &Node, bytes: u64) -> bool {
        let has_room = node.view.total == 0 || node.view.free / 2 >= node.coming + bytes;
        node.view.state == NodeState::Live && node.view.takes && has_room
    }

    /// Whether it has room to spare after that.
    pub(crate) fn is_roomy(&self, node: &Node, bytes: u64) -> bool {
        let left = node.view.free.saturating_sub(node.coming).saturating_sub(bytes);
        self.is_fit(node, bytes) && left / FREE_PER_CENT >= node.view.total / 100
    }

    /// Where a new replica, or the one that is on `from`, had better be: first where the policy wants it, then where no other voter
    /// is near, then where the disk has room to spare, then in the same region, then where least is.
    pub(crate) fn destination(
        &self,
        shard: &ShardView,
        from: Option<NodeId>,
        kind: MemberKind,
    ) -> Option<NodeId> {
        let region = from.map(|from| self.region(from));
        let cost = |id: NodeId| {
            let is_abroad = region.is_some_and(|region| region != self.region(id));
            let nearness =
                if kind.votes() { self.nearness(shard, from, Some((id, kind))) } else { Nearness::default() };
            let node = &self.nodes[&id];
            (nearness, !self.is_roomy(node, shard.bytes_of(kind)), is_abroad, node.load(), id)
        };
        // What serves a region's reads is of no use in another one.
        let may_leave = kind.votes() || !shard.policy.names_regions();
        let costs = self.candidates(shard, from, kind).into_iter().map(cost);
        costs.filter(|(_, _, is_abroad, ..)| may_leave || !is_abroad).min().map(|(.., id)| id)
    }

    /// Nodes that can take a replica, among which the best one is. Those of a zone differ in their machines and disks alone, so each
    /// zone is searched up to its emptiest node that has room to spare, and no voter on its machine.
    fn candidates(&self, shard: &ShardView, from: Option<NodeId>, kind: MemberKind) -> Vec<NodeId> {
        // A member that is there for the policy, and lacks only its vote, may be given one.
        let learner = match kind {
            MemberKind::Voter if shard.policy.is_set() || shard.lacks_votes() => Some(MemberKind::ReadOnly),
            MemberKind::Witness => Some(MemberKind::Observer),
            _ => None,
        };
        let learners = learner.into_iter().flat_map(|learner| shard.of_kind(learner));
        let mut found: Vec<NodeId> =
            learners.filter(|id| self.nodes.get(id).is_some_and(|node| self.is_fit(node, 0))).collect();
        let others = shard.voting().filter(|(voter, _)| Some(*voter) != from);
        let others: Vec<&Node> = others.filter_map(|(voter, _)| self.nodes.get(&voter)).collect();
        for zone in self.areas.with_scope(Scope::Zone) {
            for (_, id) in &zone.live {
                let node = &self.nodes[id];
                if shard.kind(*id).is_none() && self.is_fit(node, shard.bytes_of(kind)) {
                    found.push(*id);
                    let is_near =
                        others.iter().any(|other| other.view.place.shares_machine(&node.view.place));
                    if !is_near && self.is_roomy(node, shard.bytes_of(kind)) {
                        break;
                    }
                }
            }
        }
        found.retain(|id| shard.policy.tolerates(self.region(*id)));
        found
    }

    /// Moves voters to where the policy wants them, and parts those that are near to each other, where there is a better
    /// place.
    pub(crate) fn spread_out(&self) -> Option<Move> {
        self.first_move(self.movable(&self.crowded), |shard| {
            let now = self.nearness(shard, None, None);
            let better = shard.voting().filter_map(|(from, kind)| {
                // One whose absence makes no difference is not the one to move.
                let matters = now.astray > 0 || self.nearness(shard, Some(from), None) < now;
                let to = matters.then(|| self.destination(shard, Some(from), kind)).flatten()?;
                let then = self.nearness(shard, Some(from), Some((to, kind)));
                let why = if then.astray < now.astray { Why::Astray } else { Why::Crowded };
                (then < now).then(|| (then, shard.leave(from, Some(to), why)))
            });
            better.min_by_key(|(then, step)| (*then, step.from)).map(|(_, step)| step)
        })
    }
}
