//! The rule that moves work: from an overloaded node to one with capacity to spare (docs/decisions/0099).
//!
//! ```text
//!   a shard fits, and the spare node has a voter        hand-over: nothing is copied
//!   a shard fits, and it has none                       a replica moves there, and leads
//!   the shards are too large                            one splits
//!   then                                                both nodes measure again, and the followers go after the leader
//! ```
//! The nodes' measured shares decide whether work moves. The shards' estimated work decides only which shard does.
//! A shard whose clients are all on one node is led there, so it leaves only together with that node's replica.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use crate::cluster::Cluster;
use crate::planted::Planted;
use crate::spare::share_processors;
use crate::view::{Move, NodeState, ShardView, Why};

/// Work goes only to a node whose share is so many points lower. A spread load costs more, which uses up a lesser gap.
pub(crate) const GAP: u64 = 30;

/// Nodes average their shares over ten seconds, so a share shows all of a change after this time.
pub(crate) const SHARE_MEASURED_AFTER: Duration = Duration::from_secs(12);
/// A split changes no share. The work of its halves is known after this time.
const HALVES_MEASURED_AFTER: Duration = Duration::from_secs(4);
/// Small shards leave a node without a pause, until they add up to this fraction of its work.
const STEP: u64 = 8;

/// Shards keep the places that their work gave them for so long after the load has halved.
const STAY: Duration = Duration::from_secs(60);

/// The most hand-overs and splits of one look.
const CHANGES_MAX: usize = 16;

/// What a node reports of its load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Strain {
    /// The used share of its scarcest resource, in per cent. Nodes of version 5 report none, and get no work.
    pub share: Option<u64>,
    /// The node is full, and its leaders have a part in that.
    pub is_overloaded: bool,
}

/// The changes for work that copy no replica.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Eased {
    /// Shards that are too large for the node that would take them.
    pub splits: Vec<GroupId>,
    /// Shards and their next leaders.
    pub hand_overs: Vec<(GroupId, NodeId)>,
}

enum Relief {
    HandOver(GroupId, NodeId),
    Move(Move),
    /// A half is meant for this node.
    Split(GroupId, NodeId),
}

/// Work that has come to a node or left it, and that its share does not show yet.
#[derive(Debug, Default)]
struct Unmeasured {
    work: u64,
    until: Timestamp,
}

/// The result of the last [`Cluster::survey`].
#[derive(Debug, Default)]
pub(crate) struct Survey {
    at: Timestamp,
    strains: BTreeMap<NodeId, Strain>,
    /// The shards that have a key which halves their work.
    divisible: BTreeSet<GroupId>,
    /// The work of each node's leaders, and their shards.
    led: BTreeMap<NodeId, (u64, Vec<GroupId>)>,
    unmeasured: BTreeMap<NodeId, Unmeasured>,
    /// The old and the new leader of each move for work that is under way.
    relieving: BTreeMap<GroupId, [NodeId; 2]>,
    /// For a spare node, the giver that has split a shard for it, and until when other givers leave it alone.
    promised: BTreeMap<NodeId, (NodeId, Timestamp)>,
    total: u64,
    /// The least total work for which shards have moved, and when the cluster last had half of that.
    spread: Option<(u64, Timestamp)>,
    /// Shards with less work are placed by their bytes.
    work_min: u64,
}

impl Survey {
    fn share(&self, node: NodeId) -> Option<u64> {
        self.strains.get(&node)?.share
    }

    fn work(&self, node: NodeId) -> u64 {
        self.led.get(&node).map_or(0, |(work, _)| *work)
    }

    /// `true` if less than a step of `whole` has come to the node or left it since it was measured.
    fn is_measured(&self, node: NodeId, whole: u64) -> bool {
        self.unmeasured.get(&node).is_none_or(|change| change.work < whole / STEP)
    }

    fn note_change(&mut self, node: NodeId, work: u64, measured_after: Duration) {
        let change = self.unmeasured.entry(node).or_default();
        change.work = change.work.saturating_add(work);
        change.until = change.until.max(self.at + measured_after);
        self.spread = Some((self.spread.map_or(self.total, |(least, _)| least.min(self.total)), self.at));
    }
}

/// The voters that may make room for a new leader, the old one first. It has to go if it would draw the leadership back.
fn yielding(shard: &ShardView) -> impl Iterator<Item = NodeId> {
    let followers = shard.of_kind(MemberKind::Voter).filter(|_| shard.is_shared);
    shard.leader.filter(|leader| shard.votes(*leader)).into_iter().chain(followers)
}

impl Cluster {
    /// Takes stock after the reports of one look. The `divisible` shards have a key which halves their work.
    pub fn survey(
        &mut self,
        strains: BTreeMap<NodeId, Strain>,
        divisible: BTreeSet<GroupId>,
        now: Timestamp,
    ) {
        self.form_sets();
        let mut led: BTreeMap<NodeId, (u64, Vec<GroupId>)> = BTreeMap::new();
        for shard in self.busy.iter().map(|group| &self.shards[group]) {
            let Some(leader) = shard.leader else { continue };
            let (work, groups) = led.entry(leader).or_default();
            *work += shard.work;
            groups.push(shard.group);
        }
        let total: u64 = led.values().map(|(work, _)| *work).sum();
        let parts = self.shards.len().max(2 * self.areas.cluster().live.len()).max(1) as u64;
        let (survey, moving) = (&mut self.survey, &self.moving);
        (survey.at, survey.total, survey.work_min) = (now, total, total / parts / 2);
        (survey.strains, survey.divisible, survey.led) = (strains, divisible, led);
        // The measurement of a move begins at its end.
        for node in survey.relieving.values().flatten() {
            survey.unmeasured.entry(*node).and_modify(|change| change.until = now + SHARE_MEASURED_AFTER);
        }
        survey.relieving.retain(|group, _| moving.contains_key(group));
        survey.unmeasured.retain(|_, change| change.until > now);
        survey.promised.retain(|_, (_, until)| *until > now);
        // Spreading ends the overload, so the load's own size tells whether it goes on.
        let lasting = survey.spread.map(|(work, at)| (work, if total >= work / 2 { now } else { at }));
        survey.spread = lasting.filter(|(_, at)| now.since(*at) < STAY);
    }

    /// `true` for a shard whose place its work decides. It is neither merged nor moved for its bytes.
    pub fn is_placed_by_work(&self, group: GroupId) -> bool {
        self.survey.spread.is_some()
            && self.shards.get(&group).is_some_and(|shard| shard.work > self.survey.work_min)
    }

    /// `true` while the effect of a change for work is being measured. Another change may follow.
    pub fn is_measuring(&self) -> bool {
        !self.survey.unmeasured.is_empty()
    }

    /// The splits and hand-overs that relieve overloaded nodes. They count as carried out, and their shards do not move
    /// in this look.
    pub fn ease(&mut self) -> Eased {
        let (mut eased, now) = (Eased::default(), self.survey.at);
        for giver in self.givers() {
            while eased.splits.len() + eased.hand_overs.len() < CHANGES_MAX {
                let (group, leader) = match self.relief(giver) {
                    Some(Relief::Split(group, to)) => {
                        self.survey.promised.entry(to).or_insert((giver, now + SHARE_MEASURED_AFTER));
                        self.survey.note_change(giver, u64::MAX, HALVES_MEASURED_AFTER);
                        eased.splits.push(group);
                        (group, giver)
                    }
                    Some(Relief::HandOver(group, to)) => {
                        self.note_passing(group, [giver, to]);
                        eased.hand_overs.push((group, to));
                        (group, to)
                    }
                    Some(Relief::Move(_)) | None => break,
                };
                if let Some(shard) = self.shards.get_mut(&group) {
                    shard.leader = Some(leader);
                    shard.rests_until = shard.rests_until.max(now.next());
                }
            }
        }
        eased
    }

    /// Moves a replica for the sake of work.
    pub(crate) fn share_work(&self) -> Option<Move> {
        let for_leader = self.givers().into_iter().find_map(|giver| match self.relief(giver)? {
            Relief::Move(step) => Some(step),
            Relief::HandOver(..) | Relief::Split(..) => None,
        });
        for_leader.or_else(|| self.follow_leader())
    }

    /// A move begins. If its new replica is to lead, both leaders' nodes wait for its effect.
    pub(crate) fn note_move(&mut self, step: Move) {
        if let (Why::Busy, Some(giver), Some(to)) = (step.why, self.shards[&step.group].leader, step.to) {
            self.note_passing(step.group, [giver, to]);
            self.survey.relieving.insert(step.group, [giver, to]);
        }
    }

    fn note_passing(&mut self, group: GroupId, nodes: [NodeId; 2]) {
        let work = self.shards[&group].work;
        for node in nodes {
            self.survey.note_change(node, work, SHARE_MEASURED_AFTER);
        }
    }

    /// The overloaded nodes, the busiest first.
    fn givers(&self) -> Vec<NodeId> {
        let overloaded = self.survey.strains.iter().filter(|(_, strain)| strain.is_overloaded);
        let mut givers: Vec<NodeId> = overloaded.map(|(node, _)| *node).collect();
        givers.sort_by_key(|node| Reverse(self.survey.work(*node)));
        givers
    }

    /// The next change that takes work from an overloaded node, towards the idlest node that can have any of it.
    fn relief(&self, giver: NodeId) -> Option<Relief> {
        let survey = &self.survey;
        let (work, share) = (survey.work(giver), survey.share(giver).unwrap_or(100));
        if !survey.is_measured(giver, work) {
            return None;
        }
        let mut takers: Vec<(bool, bool, u64, NodeId)> = Vec::new();
        for (node, strain) in &survey.strains {
            let Some(theirs) = strain.share else { continue };
            let is_spare = theirs + GAP <= share || self.has(Planted::FullNodeTakesWork);
            let claimant = survey.promised.get(node).map(|(claimant, _)| *claimant);
            let is_free =
                claimant.is_none_or(|claimant| claimant == giver) && survey.is_measured(*node, work);
            if is_spare && is_free && self.can_relieve(giver, *node) {
                takers.push((claimant.is_none(), self.region(*node) != self.region(giver), theirs, *node));
            }
        }
        takers.sort_unstable();
        takers.into_iter().find_map(|(.., theirs, to)| {
            // The first estimate holds for equal machines, and the second where the taker is the larger one.
            let by_work = work.saturating_sub(survey.work(to));
            let by_share = work * share.saturating_sub(theirs) / share.max(1);
            self.relief_by(giver, to, by_work.max(by_share))
        })
    }

    fn can_relieve(&self, giver: NodeId, other: NodeId) -> bool {
        let (Some(busy), Some(idle)) = (self.nodes.get(&giver), self.nodes.get(&other)) else { return false };
        let is_apart = !share_processors(&busy.view.place, &idle.view.place, self.areas.cluster().live.len());
        giver != other && idle.view.state == NodeState::Live && idle.view.takes && is_apart
    }

    /// The change that comes nearest to halving the `difference` between the work of two nodes.
    fn relief_by(&self, giver: NodeId, to: NodeId, difference: u64) -> Option<Relief> {
        let (_, groups) = self.survey.led.get(&giver)?;
        let free = groups.iter().filter(|group| !self.moving.contains_key(*group));
        let shards = free.filter_map(|group| self.shards.get(group));
        // The taker stays the idler of the two by a margin, so that a shard does not come back.
        let (fitting, large): (Vec<&ShardView>, Vec<&ShardView>) = shards
            .filter(|shard| shard.leader == Some(giver) && self.way(shard, giver, to).is_some())
            .partition(|shard| shard.work + shard.work / 2 <= difference);
        let movable: u64 = fitting.iter().map(|shard| shard.work).sum();
        let divisible = large.into_iter().filter(|shard| self.survey.divisible.contains(&shard.group));
        match divisible.max_by_key(|shard| shard.work) {
            Some(shard) if movable < difference / 4 => Some(Relief::Split(shard.group, to)),
            // So little would not relieve the node.
            _ if movable < difference / 16 => None,
            _ => {
                let best = fitting.into_iter().min_by_key(|shard| shard.work.abs_diff(difference / 2))?;
                self.way(best, giver, to)
            }
        }
    }

    /// How a node can come to lead a shard now.
    fn way(&self, shard: &ShardView, giver: NodeId, to: NodeId) -> Option<Relief> {
        let region = self.region(to);
        if shard.is_loading || shard.policy.home.as_deref().is_some_and(|home| home != region) {
            return None;
        }
        if shard.kind(to) == Some(MemberKind::Voter) {
            return shard.is_shared.then_some(Relief::HandOver(shard.group, to));
        }
        let from = yielding(shard)
            .find(|from| self.region(*from) == region && self.may_go(shard, *from, to, self.survey.at))?;
        (self.region(giver) == region).then(|| Relief::Move(shard.leave(from, Some(to), Why::Busy)))
    }

    /// Moves a follower into the set of its leader. Its new node has capacity to spare, or is no fuller than its old one.
    fn follow_leader(&self) -> Option<Move> {
        self.survey.spread?;
        self.movable(&self.busy).filter(|shard| self.is_placed_by_work(shard.group)).find_map(|shard| {
            let leader = shard.leader?;
            shard.of_kind(MemberKind::Voter).filter(|node| *node != leader).find_map(|from| {
                let set = self.set_beside(leader, self.region(from));
                if set.contains(&from) {
                    return None;
                }
                let most = self.survey.share(from).unwrap_or_default().max(100 - GAP);
                let shares = set.iter().filter_map(|node| Some((self.survey.share(*node)?, *node)));
                let spare = shares.filter(|(share, _)| *share <= most);
                let (_, to) = spare.filter(|(_, to)| self.may_go(shard, from, *to, self.survey.at)).min()?;
                Some(shard.leave(from, Some(to), Why::Follows))
            })
        })
    }
}

#[cfg(test)]
mod tests;
