//! Evens out the processor time of leaders, once a load has been too much for a node (docs/decisions/0099).
//!
//! ```text
//!   another voter does much less than the leader        hand-over: nothing is copied
//!   if the cluster has nodes to spare:
//!     another node of the region does much less         a replica moves there, and leads
//!     a follower is outside of its leader's set         it moves into the set
//!     a shard is too much for any one node              it splits
//! ```
//! A shard whose clients are all on one node is led there, and leaves only if that node is overloaded.
//!
//! Evening out ends: work goes only between nodes that differ by one and a half times as much, so the sum of the squares
//! of the nodes' work falls.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use crate::area::Scope;
use crate::cluster::Cluster;
use crate::sets::SET_SIZE;
use crate::view::{Move, NodeState, ShardView, Why};

/// Leadership moves when its node does so much more than the mean, or the node that takes it so much less, in per cent.
const OFF_PER_CENT: u64 = 15;
/// Leadership that was given for work stays for so long, and so long a cluster still counts as busy.
pub(crate) const STAY: Duration = Duration::from_secs(60);

/// A shorter burst moves no replica.
const BUSY_AFTER: Duration = Duration::from_secs(10);

/// The result of the last [`Cluster::survey`].
#[derive(Debug, Default)]
pub(crate) struct Survey {
    above_since: Option<Timestamp>,
    /// When a node was last found overloaded.
    above_at: Timestamp,
    /// The cluster's work when it first overloaded a node, and when it was last half of that or more.
    too_much: Option<(u64, Timestamp)>,
    /// That load goes on.
    is_loaded: bool,
    /// It does, and there are more nodes than one set.
    is_busy: bool,
    overloaded: BTreeSet<NodeId>,
    /// Shards with less work are placed by their bytes.
    work_min: u64,
}

/// The work of each living node.
type Loads = BTreeMap<NodeId, u64>;

/// The least difference between two nodes for which a shard's work goes from one to the other.
fn worthwhile(shard: &ShardView) -> u64 {
    shard.work + shard.work / 2
}

/// The voters that may make room for a new leader, the old one first. It has to go if it would draw the leadership back.
fn yielding(shard: &ShardView) -> impl Iterator<Item = NodeId> {
    let followers = shard.of_kind(MemberKind::Voter).filter(|_| shard.is_shared);
    shard.leader.filter(|leader| shard.votes(*leader)).into_iter().chain(followers)
}

impl Cluster {
    /// Takes stock after the reports of one look, in which these nodes were short of processor time.
    pub fn survey(&mut self, overloaded: BTreeSet<NodeId>, now: Timestamp) {
        self.form_sets();
        let total: u64 = self.working().map(|shard| shard.work).sum();
        let (nodes, survey) = (self.areas.cluster().live.len(), &mut self.survey);
        if !overloaded.is_empty() && total > 0 {
            survey.above_at = now;
            if now.since(*survey.above_since.get_or_insert(now)) >= BUSY_AFTER {
                survey.too_much = Some((survey.too_much.map_or(total, |(work, _)| work.min(total)), now));
            }
        } else if now.since(survey.above_at) >= BUSY_AFTER {
            survey.above_since = None;
        }
        // Spreading ends the overload, so the load's own size tells whether it goes on.
        let lasting = survey.too_much.map(|(work, at)| (work, if total >= work / 2 { now } else { at }));
        survey.too_much = lasting.filter(|(_, at)| now.since(*at) < STAY);
        // The rest of a load that has ended is not worth spreading.
        survey.is_loaded = survey.too_much.is_some_and(|(work, _)| total > work / 4);
        survey.is_busy = survey.is_loaded && nodes > SET_SIZE;
        survey.overloaded = overloaded;
        survey.work_min = total / self.shards.len().max(2 * nodes).max(1) as u64 / 2;
    }

    /// True for a shard whose place its work decides. It is neither merged nor moved for its bytes.
    pub fn is_placed_by_work(&self, group: GroupId) -> bool {
        self.survey.is_busy && self.shards.get(&group).is_some_and(|shard| shard.work > self.survey.work_min)
    }

    /// Leaves a shard alone for the rest of this look, because it is about to split or change its leader.
    pub fn hold(&mut self, group: GroupId, now: Timestamp) {
        self.shards.entry(group).and_modify(|shard| shard.rests_until = shard.rests_until.max(now.next()));
    }

    fn working(&self) -> impl Iterator<Item = &ShardView> {
        self.busy.iter().map(|group| &self.shards[group])
    }

    /// Sums up the work of shards at the nodes that `bearers` names, as if all moves for work had ended.
    fn loads<'a, I: IntoIterator<Item = NodeId>>(
        &'a self,
        bearers: impl Fn(&'a ShardView, Option<&'a Move>) -> I,
    ) -> Loads {
        let live = self.nodes.iter().filter(|(_, node)| node.view.state == NodeState::Live);
        let mut loads: Loads = live.map(|(id, _)| (*id, 0)).collect();
        for shard in self.working() {
            for node in bearers(shard, self.moving.get(&shard.group)) {
                loads.entry(node).and_modify(|sum| *sum += shard.work);
            }
        }
        loads
    }

    fn led(&self) -> Loads {
        self.loads(|shard, step| {
            step.filter(|step| step.why == Why::Busy).map_or(shard.leader, |step| step.to)
        })
    }

    fn replicated(&self) -> Loads {
        self.loads(|shard, step| {
            let (from, to) = step.map_or((None, None), |step| (step.from, step.to));
            shard.of_kind(MemberKind::Voter).filter(move |node| ![from, to].contains(&Some(*node))).chain(to)
        })
    }

    fn stays(&self, shard: &ShardView, now: Timestamp) -> bool {
        self.led_until.get(&shard.group).is_some_and(|until| *until > now)
    }

    /// A shard, and a node that does less than its leader and had better lead it: of the two that differ most.
    pub(crate) fn ease(&self, now: Timestamp) -> Option<(GroupId, NodeId)> {
        let work = self.survey.is_loaded.then(|| self.led())?;
        let mean = work.values().sum::<u64>().checked_div(work.len() as u64)?;
        let off = mean * OFF_PER_CENT / 100;
        let least = if self.survey.is_busy { mean / 2 } else { 2 * off };
        let mut best = None;
        for shard in self.working() {
            let may_go = shard.is_shared && !shard.is_loading && !self.stays(shard, now);
            let Some((giver, given)) = shard.leader.and_then(|leader| work.get_key_value(&leader)) else {
                continue;
            };
            if !may_go || self.moving.contains_key(&shard.group) {
                continue;
            }
            for node in shard.of_kind(MemberKind::Voter) {
                let Some(theirs) = work.get(&node).filter(|_| self.can_lead_for(*giver, node)) else {
                    continue;
                };
                let is_home = shard.policy.home.as_deref().is_none_or(|home| self.region(node) == home);
                let is_off = *given > mean + off || theirs + off < mean;
                let difference = given.saturating_sub(*theirs);
                // A leadership stays for a while, so it must not fill up a node that will have to give.
                let overfills = self.survey.is_busy && *theirs >= mean;
                if is_home && is_off && !overfills && difference >= least.max(worthwhile(shard)) {
                    best = best.max(Some((difference, shard.work, shard.group, node)));
                }
            }
        }
        best.map(|(.., group, node)| (group, node))
    }

    /// Three nodes on one machine only share its processors. More than three were started to be used.
    fn can_lead_for(&self, busy: NodeId, other: NodeId) -> bool {
        let (busy, other) = (&self.nodes[&busy].view, &self.nodes[&other].view);
        let is_spare = self.survey.is_busy && busy.place.region == other.place.region;
        other.takes && (is_spare || !busy.place.shares_machine(&other.place))
    }

    /// Leadership was given to a node for its work.
    pub(crate) fn note_eased(&mut self, group: GroupId, to: NodeId, now: Timestamp) {
        self.led_until.retain(|_, until| *until > now);
        self.led_until.insert(group, now + STAY);
        self.shards.entry(group).and_modify(|shard| shard.leader = Some(to));
        self.hold(group, now);
    }

    /// For each region, the mean work of its nodes, and those that do less, the idlest first.
    fn takers(&self, loads: &Loads) -> BTreeMap<&str, (u64, Vec<(u64, NodeId)>)> {
        let regions = self.areas.with_scope(Scope::Region).filter_map(|area| {
            let mut nodes: Vec<_> = area.live.iter().map(|(_, node)| (loads[node], *node)).collect();
            let region = self.region(nodes.first()?.1);
            let mean = nodes.iter().map(|(load, _)| load).sum::<u64>() / nodes.len() as u64;
            nodes.retain(|(load, node)| *load < mean && self.nodes[node].view.takes);
            nodes.sort_unstable();
            Some((region, (mean, nodes)))
        });
        regions.collect()
    }

    /// The shards whose work may leave their leaders' nodes, with these and their work. The busiest come first.
    fn givers(&self, led: &Loads) -> Vec<(&ShardView, NodeId, u64)> {
        let shards = self.movable(&self.busy).filter(|shard| self.is_placed_by_work(shard.group));
        let mut givers: Vec<_> = shards
            .filter_map(|shard| shard.leader.and_then(|leader| Some((shard, leader, *led.get(&leader)?))))
            .filter(|(shard, leader, _)| shard.is_shared || self.survey.overloaded.contains(leader))
            .collect();
        givers.sort_by_key(|(shard, _, load)| Reverse((*load, shard.work)));
        givers
    }

    /// Moves a replica for the sake of work.
    pub(crate) fn share_work(&self, now: Timestamp) -> Option<Move> {
        self.survey.is_busy.then(|| self.move_leader(now).or_else(|| self.move_follower(now)))?
    }

    fn move_leader(&self, now: Timestamp) -> Option<Move> {
        let led = self.led();
        let takers = self.takers(&led);
        self.givers(&led).into_iter().find_map(|(shard, from, load)| {
            let (mean, takers) = takers.get(self.region(from))?;
            // Measurements are noisy, so a leadership that has just moved goes on only to an idle node.
            let least = worthwhile(shard).max(if self.stays(shard, now) { *mean } else { mean / 2 });
            let mut idler = takers.iter().take_while(|(theirs, _)| theirs + least <= load);
            idler.find_map(|(_, to)| {
                let from = yielding(shard).find(|from| {
                    self.may_go(shard, *from, *to, now) && self.region(*from) == self.region(*to)
                })?;
                Some(shard.leave(from, Some(*to), Why::Busy))
            })
        })
    }

    fn move_follower(&self, now: Timestamp) -> Option<Move> {
        let loads = self.replicated();
        self.movable(&self.busy).filter(|shard| self.is_placed_by_work(shard.group)).find_map(|shard| {
            let leader = shard.leader?;
            shard.of_kind(MemberKind::Voter).filter(|node| *node != leader).find_map(|from| {
                let (set, load) = (self.set_beside(leader, self.region(from)), *loads.get(&from)?);
                let free = set.iter().filter_map(|node| Some((*loads.get(node)?, *node)));
                let (theirs, to) = free.filter(|(_, to)| self.may_go(shard, from, *to, now)).min()?;
                let is_due = !set.contains(&from) || theirs + worthwhile(shard).max(load / 3) <= load;
                is_due.then(|| shard.leave(from, Some(to), Why::Follows))
            })
        })
    }

    /// Shards that should split, because a node of their region is short of work and they are too much to give it.
    pub fn too_coarse(&self) -> Vec<GroupId> {
        let led = self.led();
        let takers = self.takers(&led);
        let is_coarse = |(shard, leader, load): &(&ShardView, NodeId, u64)| {
            takers.get(self.region(*leader)).is_some_and(|(mean, takers)| {
                let could_lead = |to: NodeId| match shard.kind(to) {
                    Some(kind) => kind == MemberKind::Voter && shard.is_shared,
                    None => yielding(shard).any(|from| self.suits(shard, from, to)),
                };
                let mut short =
                    takers.iter().take_while(|(theirs, _)| *theirs < mean / 2 || *load > mean + mean / 3);
                load > mean && worthwhile(shard) > *mean && short.any(|(_, to)| could_lead(*to))
            })
        };
        self.givers(&led).into_iter().filter(is_coarse).map(|(shard, ..)| shard.group).collect()
    }
}

#[cfg(test)]
mod tests;
