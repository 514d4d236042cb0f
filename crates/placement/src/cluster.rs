//! What is known of a cluster, with sums that are kept up to date: a move is found without a look at every shard.

use std::collections::{BTreeMap, BTreeSet};

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, NodeId, Timestamp};

use crate::area::{Areas, Scope};
use crate::planted::Planted;
use crate::sets::Sets;
use crate::view::{Move, NodeState, NodeView, ShardView, Why};
use crate::work::Survey;

/// Copies that a node sends at a time, and that it takes.
const COPIES_MAX: usize = 2;

/// So many replacements of small lost replicas count as one copy: their time goes into round trips.
const SMALL_IN_A_COPY: usize = 8;
const SMALL_BYTES: u64 = 4 << 20;

/// A node and what it has.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) view: NodeView,
    /// The areas that it is in, by scope.
    pub(crate) areas: [usize; 3],
    /// By scope, the replicas that may go elsewhere in that area of the node, by size. Within the zone all may.
    pub(crate) replicas: [BTreeSet<(u64, GroupId)>; 3],
    /// What they take together.
    pub(crate) bytes: u64,
    /// What is on its way here.
    pub(crate) coming: u64,
}

impl Node {
    /// What it holds and is about to hold.
    pub(crate) fn load(&self) -> u64 {
        self.bytes + self.coming
    }
}

/// What is known of nodes and shards.
#[derive(Debug, Default)]
pub struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) areas: Areas,
    /// Living nodes whose disks are nearly full.
    pub(crate) full: BTreeSet<NodeId>,
    pub(crate) shards: BTreeMap<GroupId, ShardView>,
    /// Shards with a member on a lost node and a quorum without it, by how many voters live.
    pub(crate) broken: BTreeSet<(usize, GroupId)>,
    /// Shards with more or fewer voters or witnesses than their policy wants.
    pub(crate) miscounted: BTreeSet<GroupId>,
    /// Shards with a voter where their policy does not want it, or with more on one machine or in one zone than need be.
    pub(crate) crowded: BTreeSet<GroupId>,
    /// Shards whose read-only replicas are others than their policy wants.
    pub(crate) misread: BTreeSet<GroupId>,
    /// Shards that are led from another region than their home.
    pub(crate) led_abroad: BTreeSet<GroupId>,
    /// Shards that are asked for anything.
    pub(crate) busy: BTreeSet<GroupId>,
    /// Moves that are under way.
    pub(crate) moving: BTreeMap<GroupId, Move>,
    /// The same by the node that led when they began, and by the node that they go to.
    sending: BTreeSet<(Option<NodeId>, GroupId)>,
    taking: BTreeSet<(Option<NodeId>, GroupId)>,
    pub(crate) sets: Sets,
    pub(crate) survey: Survey,
    #[cfg(feature = "planted-bugs")]
    pub(crate) planted: Option<Planted>,
}

impl Cluster {
    /// One that knows nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes in the newest report of a node.
    pub fn note_node(&mut self, id: NodeId, view: NodeView) {
        self.full.remove(&id);
        self.full.extend((view.state == NodeState::Live && view.is_nearly_full()).then_some(id));
        if let Some(node) = self.nodes.get_mut(&id)
            && (node.view.state, &node.view.place) == (view.state, &view.place)
        {
            node.view = view;
            return;
        }
        let areas = self.areas.of(&view.place);
        let rooms = self.areas.rooms(areas);
        let (node, is_elsewhere) = match self.nodes.remove(&id) {
            Some(known) => {
                self.areas.leave(id, &known);
                let is_elsewhere = known.areas != areas;
                (Node { view, areas, ..known }, is_elsewhere)
            }
            None => {
                let mut node = Node { view, areas, replicas: Default::default(), bytes: 0, coming: 0 };
                for shard in self.shards.values() {
                    let Some(kind) = shard.kind(id) else { continue };
                    node.replicas[Scope::Zone as usize].insert((shard.bytes_of(kind), shard.group));
                    node.bytes += shard.bytes_of(kind);
                }
                (node, false)
            }
        };
        self.areas.enter(id, &node);
        let groups: Vec<GroupId> = match is_elsewhere || self.areas.rooms(areas) != rooms {
            true => self.shards().collect(),
            false => node.replicas[Scope::Zone as usize].iter().map(|(_, group)| *group).collect(),
        };
        self.nodes.insert(id, node);
        groups.into_iter().for_each(|group| self.rank(group));
    }

    /// A node is no member of the cluster any more.
    pub fn forget_node(&mut self, id: NodeId) {
        let Some(node) = self.nodes.remove(&id) else { return };
        self.areas.leave(id, &node);
        self.full.remove(&id);
        self.shards().collect::<Vec<_>>().into_iter().for_each(|group| self.rank(group));
    }

    /// The nodes that are known.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.keys().copied()
    }

    /// Takes in the newest news of a shard.
    pub fn note_shard(&mut self, mut view: ShardView) {
        let known = self.shards.get(&view.group);
        view.rests_until = view.rests_until.max(known.map_or(Timestamp::ZERO, |known| known.rests_until));
        if known == Some(&view) {
            return;
        }
        self.forget_shard(view.group);
        for (member, kind) in &view.members {
            self.reweigh(*member, |node| node.bytes += view.bytes_of(*kind));
        }
        let group = view.group;
        self.shards.insert(group, view);
        self.rank(group);
    }

    /// A shard is no more.
    pub fn forget_shard(&mut self, group: GroupId) {
        self.unrank(group);
        let Some(view) = self.shards.remove(&group) else { return };
        for (member, kind) in &view.members {
            self.reweigh(*member, |node| node.bytes -= view.bytes_of(*kind));
        }
    }

    fn reweigh(&mut self, id: NodeId, change: impl FnOnce(&mut Node)) {
        if let Some(node) = self.nodes.get_mut(&id) {
            self.areas.reweigh(id, node, change);
        }
    }

    /// The shards that are known.
    pub fn shards(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.shards.keys().copied()
    }

    /// The next move, if any is worth it.
    pub fn next(&self, now: Timestamp) -> Option<Move> {
        let repair = self.mend().or_else(|| self.recount()).or_else(|| self.spread_out());
        repair.or_else(|| self.serve_regions()).or_else(|| self.share_work()).or_else(|| self.even_out(now))
    }

    /// True if a shard's leader and a replica's new node both have time for another copy.
    pub(crate) fn may_copy(&self, group: GroupId, to: Option<NodeId>) -> bool {
        let has_time = |copies: &BTreeSet<(Option<NodeId>, GroupId)>, node| {
            let steps = copies
                .range((node, GroupId::new(0))..=(node, GroupId::new(u64::MAX)))
                .map(|(_, group)| &self.moving[group]);
            let weight = |step: &Move| {
                if step.why == Why::Lost && step.bytes < SMALL_BYTES { 1 } else { SMALL_IN_A_COPY }
            };
            steps.map(weight).sum::<usize>() < COPIES_MAX * SMALL_IN_A_COPY
        };
        has_time(&self.sending, self.shards[&group].leader) && (to.is_none() || has_time(&self.taking, to))
    }

    /// The first move that `find` has for one of the shards, and that can begin now.
    pub(crate) fn first_move<'a>(
        &self,
        shards: impl Iterator<Item = &'a ShardView>,
        find: impl Fn(&'a ShardView) -> Option<Move>,
    ) -> Option<Move> {
        let free = shards.filter(|shard| self.may_copy(shard.group, None));
        free.filter_map(find).find(|step| self.may_copy(step.group, step.to))
    }

    /// A move begins.
    ///
    /// # Panics
    /// When it would break an invariant: see the crate's description.
    pub fn begin(&mut self, step: Move) {
        let group = step.group;
        let shard = self.shards.get(&group).expect("a move is of a shard that is known");
        if let Some(to) = step.to {
            let is_free = match shard.kind(to) {
                None => true,
                Some(MemberKind::ReadOnly) => step.kind == MemberKind::Voter,
                Some(MemberKind::Observer) => step.kind == MemberKind::Witness,
                Some(_) => false,
            };
            let may_take = self.state(to) == NodeState::Live && is_free;
            assert!(may_take, "a replica of group {group} can't move to node {to}");
        }
        assert!(self.living_quorum(group).is_some(), "group {group} has no quorum to move by");
        self.note_move(step);
        self.take_up(step);
    }

    /// Goes on with a move that was begun by an earlier placer, which is gone. `None` where its new node is not there any more.
    pub fn resume(
        &mut self,
        group: GroupId,
        from: Option<NodeId>,
        to: Option<NodeId>,
        bytes: u64,
    ) -> Option<Move> {
        let is_possible = self.shards.contains_key(&group)
            && !self.moving.contains_key(&group)
            && to.is_none_or(|to| self.state(to) == NodeState::Live);
        // The kind of a replica that is added is not recorded. One that is to vote gets its vote by a later move.
        let kind = from.and_then(|from| self.shards.get(&group)?.kind(from)).unwrap_or(MemberKind::ReadOnly);
        let step = Move { group, from, to, kind, bytes, why: Why::Lost };
        is_possible.then(|| self.take_up(step))
    }

    fn take_up(&mut self, step: Move) -> Move {
        if let Some(to) = step.to {
            self.reweigh(to, |node| node.coming += step.bytes);
        }
        self.sending.insert((self.shards[&step.group].leader, step.group));
        self.taking.insert((step.to, step.group));
        let before = self.moving.insert(step.group, step);
        assert!(before.is_none(), "group {} moves twice at a time", step.group);
        step
    }

    /// A move has ended, well or not. The shard then rests until `rests_until`; news of where it is comes by itself.
    pub fn end(&mut self, group: GroupId, rests_until: Timestamp) {
        let Some(step) = self.moving.remove(&group) else { return };
        self.sending.retain(|(_, sent)| *sent != group);
        self.taking.remove(&(step.to, group));
        if let Some(to) = step.to {
            self.reweigh(to, |node| node.coming = node.coming.saturating_sub(step.bytes));
        }
        if let Some(shard) = self.shards.get_mut(&group) {
            shard.rests_until = rests_until;
        }
    }

    /// How many members of a shard vote, by the news that moves are decided on.
    pub fn votes(&self, group: GroupId) -> usize {
        self.shards.get(&group).map_or(0, |shard| shard.voting().count())
    }

    /// How many moves are under way.
    pub fn moving(&self) -> usize {
        self.moving.len()
    }

    /// The number of shards that have a quorum, and a replica on a lost node.
    pub fn broken(&self) -> usize {
        self.broken.len()
    }

    /// Whether a node is there.
    pub fn state(&self, node: NodeId) -> NodeState {
        // A node that no report names may just have come.
        self.nodes.get(&node).map_or(NodeState::Away, |node| node.view.state)
    }

    /// How many voters live, if they are a quorum.
    pub(crate) fn living_quorum(&self, group: GroupId) -> Option<usize> {
        let voters = self.shards[&group].members.iter().filter(|(_, kind)| kind.votes());
        let (mut all, mut living) = (0, 0);
        for (member, _) in voters {
            all += 1;
            living += usize::from(self.state(*member) == NodeState::Live);
        }
        (2 * living > all || self.has(Planted::LoseQuorum)).then_some(living)
    }

    /// Whether all members that vote live.
    pub(crate) fn is_whole(&self, shard: &ShardView) -> bool {
        self.living_quorum(shard.group) == Some(shard.voting().count())
    }

    /// The shards of a set that can be changed now, for a reason that may wait for the end of a load.
    pub(crate) fn movable<'a>(
        &'a self,
        groups: &'a BTreeSet<GroupId>,
    ) -> impl Iterator<Item = &'a ShardView> {
        let free =
            groups.iter().filter(|g| !self.moving.contains_key(g) && self.living_quorum(**g).is_some());
        free.map(|group| &self.shards[group]).filter(|shard| !shard.is_loading)
    }

    /// Finds out whether a shard is to be mended, how soon, and how far its replicas may go.
    fn rank(&mut self, group: GroupId) {
        self.unrank(group);
        let shard = &self.shards[&group];
        let has_lost = shard.members.iter().any(|(member, _)| self.state(*member) == NodeState::Lost);
        if has_lost && let Some(living) = self.living_quorum(group) {
            self.broken.insert((living, group));
        }
        let (is_crowded, is_misread) = (self.is_crowded(shard), self.is_misread(shard));
        let is_led_abroad = self.is_led_abroad(shard);
        self.miscounted.extend(shard.is_miscounted().then_some(group));
        self.crowded.extend(is_crowded.then_some(group));
        self.misread.extend(is_misread.then_some(group));
        self.led_abroad.extend(is_led_abroad.then_some(group));
        self.busy.extend((shard.work > 0).then_some(group));
        for (member, kind) in &shard.members {
            let widest = self.range(shard, *member) as usize;
            for replicas in
                self.nodes.get_mut(member).into_iter().flat_map(|node| &mut node.replicas[widest..])
            {
                replicas.insert((shard.bytes_of(*kind), group));
            }
        }
    }

    fn unrank(&mut self, group: GroupId) {
        let Some(shard) = self.shards.get(&group) else { return };
        for living in 0..=shard.members.len() {
            self.broken.remove(&(living, group));
        }
        for set in
            [&mut self.miscounted, &mut self.crowded, &mut self.misread, &mut self.led_abroad, &mut self.busy]
        {
            set.remove(&group);
        }
        for (member, kind) in &shard.members {
            for replicas in self.nodes.get_mut(member).into_iter().flat_map(|node| &mut node.replicas) {
                replicas.remove(&(shard.bytes_of(*kind), group));
            }
        }
    }
}
