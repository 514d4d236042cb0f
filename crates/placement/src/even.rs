//! Evening out what nodes hold: in the cluster, in each region and in each zone.
//!
//! Policies keep replicas in their regions, and voters keep apart by zones. So a region or a zone may hold more than others for
//! good, and its nodes are compared with each other.

use meridian_types::{GroupId, NodeId, Timestamp};

use crate::area::{Area, Scope};
use crate::cluster::Cluster;
use crate::planted::Planted;
use crate::view::{Move, NodeView, ShardView, Why};

/// A disk with less free space than this is nearly full.
const FREE_PER_CENT_MIN: u64 = 10;

/// A node gives away when it holds so much more than its share, in per cent, or another one so much less,
const MORE_PER_CENT: u64 = 10;

/// and so much more than the node that would take it: less is not worth a copy.
const DIFFERENCE_MIN: u64 = 64 << 20;

/// A smaller replica frees too little of a full disk to be worth a move.
const FREED_MIN: u64 = 1 << 20;

/// Receivers and replicas that are looked at for one giver, the emptiest and the largest first.
const RECEIVERS: usize = 16;
const REPLICAS: usize = 64;

impl NodeView {
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.total > 0 && self.free / FREE_PER_CENT_MIN < self.total / 100
    }
}

impl Area {
    /// The nodes that have more than their share, the fullest first.
    fn givers(&self) -> impl Iterator<Item = NodeId> {
        let share = self.load / (self.live.len() as u64).max(1);
        let tenth = share / 100 * MORE_PER_CENT;
        let wants_more = self.live.first().is_some_and(|(load, _)| load + tenth < share);
        let limit = if wants_more { share } else { share + tenth };
        self.live.iter().rev().take_while(move |(load, _)| *load > limit).map(|(_, node)| *node)
    }
}

impl Cluster {
    /// Moves a replica from a node that is nearly full, or has more than its share, to one of the emptiest.
    pub(crate) fn even_out(&self, now: Timestamp) -> Option<Move> {
        let relieve = |from: &NodeId| {
            let areas = Scope::ALL.map(|scope| self.areas.around(&self.nodes[from], scope));
            let evening = areas.iter().find_map(|area| self.give(*from, area, Why::Full, now));
            evening.or_else(|| areas.iter().find_map(|area| self.unload(*from, area, now)))
        };
        let level = |area: &Area| area.givers().find_map(|from| self.give(from, area, Why::Uneven, now));
        let mut areas = Scope::ALL.into_iter().flat_map(|scope| self.areas.with_scope(scope));
        self.full.iter().find_map(relieve).or_else(|| areas.find_map(level))
    }

    /// Moves a replica of a node to one of the emptiest of an area.
    fn give(&self, from: NodeId, area: &Area, why: Why, now: Timestamp) -> Option<Move> {
        let giver = &self.nodes[&from];
        let replicas = Some(&giver.replicas[area.scope as usize]).filter(|replicas| !replicas.is_empty())?;
        let emptiest = area.live.iter().take(RECEIVERS);
        let differences = emptiest.map(|(load, to)| (giver.load().saturating_sub(*load), *to));
        differences.take_while(|(difference, _)| *difference >= DIFFERENCE_MIN).find_map(
            |(difference, to)| {
                // The receiver stays the emptier one of the two.
                let most = if self.has(Planted::GiveAll) { difference } else { difference / 2 };
                let least = (most / REPLICAS as u64).max(1);
                let fits = replicas.range((least, GroupId::new(0))..=(most, GroupId::new(u64::MAX)));
                let mut largest: Vec<_> =
                    fits.rev().take(REPLICAS).map(|(_, group)| &self.shards[group]).collect();
                largest.retain(|shard| why == Why::Full || !self.is_placed_by_work(shard.group));
                largest.sort_by_cached_key(|shard| self.scattering(shard, from, to));
                Some(largest.iter().find(|shard| self.may_go(shard, from, to, now))?.leave(
                    from,
                    Some(to),
                    why,
                ))
            },
        )
    }

    /// Moves a replica off a full disk to a node with room to spare, even one that holds more: disks differ in size.
    fn unload(&self, from: NodeId, area: &Area, now: Timestamp) -> Option<Move> {
        let replicas = &self.nodes[&from].replicas[area.scope as usize];
        let roomy = area.live.iter().map(|(_, to)| *to).filter(|to| self.is_roomy(&self.nodes[to], 0));
        roomy.take(RECEIVERS).find_map(|to| {
            let largest = replicas.range((FREED_MIN, GroupId::new(0))..).rev().take(REPLICAS);
            let mut shards = largest.map(|(_, group)| &self.shards[group]);
            Some(shards.find(|shard| self.may_go(shard, from, to, now))?.leave(from, Some(to), Why::Full))
        })
    }

    pub(crate) fn may_go(&self, shard: &ShardView, from: NodeId, to: NodeId, now: Timestamp) -> bool {
        shard.kind(to).is_none()
            && !self.moving.contains_key(&shard.group)
            && self.may_copy(shard.group, Some(to))
            && !shard.is_loading
            && shard.rests_until <= now
            && self.is_roomy(&self.nodes[&to], shard.bytes)
            && self.is_whole(shard)
            && self.suits(shard, from, to)
    }

    /// The widest area of its node in which a replica may find another one that [suits](Cluster::suits) it.
    pub(crate) fn range(&self, shard: &ShardView, member: NodeId) -> Scope {
        let widest = if self.is_kept_in_regions(shard) { Scope::Region } else { Scope::Cluster };
        let Some(node) = self.nodes.get(&member).filter(|_| shard.votes(member)) else { return widest };
        let neighbours = shard.voting().filter_map(|(voter, _)| self.nodes.get(&voter));
        let neighbours =
            neighbours.filter(|other| other.areas[widest as usize] == node.areas[widest as usize]);
        let mut zones = Vec::new();
        for other in neighbours {
            let zone = other.areas[Scope::Zone as usize];
            if other.view.place.zone.is_empty() || zones.contains(&zone) {
                return widest;
            }
            zones.push(zone);
        }
        // Each other zone has a voter already.
        if zones.len() >= self.areas.around(node, widest).room().zones { Scope::Zone } else { widest }
    }
}
