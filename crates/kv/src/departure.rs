//! Emptying a node for good.
//!
//! ```text
//!   marked as leaving -> each replica moves to the live node with the fewest, in its region if possible -> empty
//! ```
//! A node that is dead is emptied in the same way: a move adds before it removes, and needs a quorum of the shard, not
//! the node. What was done is not done again, so whoever is interrupted asks again.
//!
//! A node that is leaving is given no replica and no vote. The note runs out unless it is renewed, so that a node whose
//! decommission was broken off is an ordinary one again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use meridian_kv_api::{KvError, KvWrite, NodeInfo};
use meridian_paxos::MemberKind;
use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, NodeId, Timestamp};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::admin::ClusterAdmin;
use crate::annotations::Annotation;
use crate::call::Tries;
use crate::membership::{has_spare_vote, kind_of, unavailable, votes};
use crate::meta::ROOT_GROUP;
use crate::planted::Planted;
use crate::relocation::Ending;
use crate::rescue::VOTERS;
use crate::{annotations, nodes};

/// A node counts as leaving for so long after the note was last renewed.
const LEAVING_FOR: Duration = Duration::from_secs(60);
const RENEW_EVERY: Duration = Duration::from_secs(15);

/// The pause after a move that was refused, before another destination is chosen.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// Moves begin for so long from one look at the shard map. The caller then hears how many are left.
const ROUND: Duration = Duration::from_secs(5);

/// Moves under way. Each writes to the system shard several times.
const MOVES_MAX: usize = 64;

/// The weight of the copies that a node sends at a time, and of those that it takes: two large ones, or many small ones,
/// whose time goes into round trips.
const WEIGHT_MAX: usize = 16;
const SMALL_BYTES: u64 = 4 << 20;

/// The nodes that a note names, each with the time until which it is leaving, where that is after `now`. Persisted.
fn still_leaving(note: Option<Value>, now: Timestamp) -> BTreeMap<u32, u64> {
    let mut all: BTreeMap<u32, u64> =
        note.and_then(|note| serde_json::from_value(note).ok()).unwrap_or_default();
    all.retain(|_, until| *until > now.as_nanos());
    all
}

/// Where a replica goes when its node is decommissioned.
#[derive(Clone, Copy)]
enum Departure {
    To(NodeId),
    /// No node can take it, and the shard does not need it.
    Dropped,
}

/// One move of a round.
struct Errand<'a> {
    shard: &'a ShardDescriptor,
    departure: Departure,
    /// The leader, which sends the copy; `None` if it is unknown.
    sender: Option<NodeId>,
    /// The sender must first take the leadership from the leaving node.
    takes_over: bool,
    weight: usize,
}

/// The weights of the copies under way.
#[derive(Default)]
struct Traffic {
    sent: BTreeMap<Option<NodeId>, usize>,
    taken: BTreeMap<Option<NodeId>, usize>,
}

impl Traffic {
    fn ends(&mut self, errand: &Errand) -> [&mut usize; 2] {
        let to = match errand.departure {
            Departure::To(to) => Some(to),
            Departure::Dropped => None,
        };
        [self.sent.entry(errand.sender).or_default(), self.taken.entry(to).or_default()]
    }

    fn try_begin(&mut self, errand: &Errand) -> bool {
        let ends = self.ends(errand);
        let fits = ends.iter().all(|weight| **weight + errand.weight <= WEIGHT_MAX);
        if fits {
            ends.into_iter().for_each(|weight| *weight += errand.weight);
        }
        fits
    }

    fn end(&mut self, errand: &Errand) {
        self.ends(errand).into_iter().for_each(|weight| *weight -= errand.weight);
    }
}

/// A live voter in the region of `node` that leads in its place, so that one node does not send all copies.
fn relief(shard: &ShardDescriptor, node: NodeId, nodes: &[NodeInfo]) -> Option<NodeId> {
    let region = &nodes.iter().find(|n| n.node == node)?.region;
    let near = nodes.iter().filter(|n| n.is_live && n.node != node && n.region == *region);
    let voters: Vec<NodeId> =
        near.map(|n| n.node).filter(|n| kind_of(shard, *n) == Some(MemberKind::Voter)).collect();
    Some(voters[(shard.group.get() as usize).checked_rem(voters.len())?])
}

/// Picks the destination of the replica on `node`; `None` if the shard needs the replica and none of `nodes` can take
/// it.
fn plan_departure(
    shard: &ShardDescriptor,
    node: NodeId,
    nodes: &[NodeInfo],
    loads: &BTreeMap<NodeId, usize>,
) -> Option<Departure> {
    let kind = kind_of(shard, node)?;
    if let Some(to) = destination(shard, node, nodes, loads) {
        return Some(Departure::To(to));
    }
    if !kind.votes() || has_spare_vote(shard) {
        return Some(Departure::Dropped);
    }
    let learner = if kind.holds_data() { MemberKind::ReadOnly } else { MemberKind::Observer };
    nodes.iter().find(|n| n.is_live && kind_of(shard, n.node) == Some(learner)).map(|n| Departure::To(n.node))
}

/// Where a replica that leaves `node` goes; `None` where every live node has one of the shard.
pub(crate) fn destination(
    shard: &ShardDescriptor,
    node: NodeId,
    nodes: &[NodeInfo],
    loads: &BTreeMap<NodeId, usize>,
) -> Option<NodeId> {
    let region = nodes.iter().find(|n| n.node == node).map(|n| n.region.as_str());
    let has_one = |n: &NodeInfo| shard.replicas.iter().any(|(member, _)| *member == n.node);
    let free = nodes.iter().filter(|n| n.is_live && n.node != node && !has_one(n));
    let cost = |n: &&NodeInfo| {
        let load = loads.get(&n.node).copied().unwrap_or_default();
        (Some(n.region.as_str()) != region, load, n.node)
    };
    free.min_by_key(cost).map(|n| n.node)
}

impl ClusterAdmin {
    /// The nodes that are being decommissioned, or have been.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn leaving(&self) -> BoxFuture<'_, Result<BTreeSet<NodeId>, KvError>> {
        Box::pin(async move {
            if self.gateway.core.has(Planted::ForgetLeaving) {
                return Ok(BTreeSet::new());
            }
            let note = annotations::get(&self.gateway, Annotation::Leaving, ROOT_GROUP).await?;
            let noted = still_leaving(note, self.gateway.core.now()?.earliest());
            let mut leaving = nodes::gone(&self.gateway).await?;
            leaving.extend(noted.into_keys().map(NodeId::new));
            Ok(leaving)
        })
    }

    /// Notes that a node is leaving for so long from now.
    async fn note_leaving(&self, node: NodeId, time: Duration) -> Result<(), KvError> {
        let (key, now) = (Annotation::Leaving.key(ROOT_GROUP), self.gateway.core.now()?.earliest());
        let change = |stored: Vec<Option<Bytes>>| {
            let note = stored.iter().flatten().find_map(|row| serde_json::from_slice(row).ok());
            let mut all = still_leaving(note, now);
            all.insert(node.get(), (now + time.into()).as_nanos());
            Ok(vec![KvWrite { key: key.clone(), value: Some(json!(all).to_string().into()) }])
        };
        self.gateway.update(vec![key.clone()], change).await
    }

    /// Notes that `node` is leaving; `true` if it has no replica, and so will keep none.
    ///
    /// The note is written before the map is read, while a mover writes the map before it reads the note. So either a
    /// new replica is seen here, or its mover takes it back.
    ///
    /// # Errors
    /// The system shard can't be reached.
    pub fn is_vacated(&self, node: NodeId) -> BoxFuture<'_, Result<bool, KvError>> {
        Box::pin(async move {
            self.note_leaving(node, LEAVING_FOR).await?;
            Ok(self.whole_map().await?.iter().all(|shard| kind_of(shard, node).is_none()))
        })
    }

    /// Moves replicas away from `node` for a few seconds, or waits for a move that is in the way; how many are left.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where no live node can take one of them, before anything is moved; and where a shard
    /// has no quorum.
    pub fn move_some_away(&self, node: NodeId) -> BoxFuture<'_, Result<usize, KvError>> {
        Box::pin(async move {
            self.note_leaving(node, LEAVING_FOR).await?;
            let renew = async {
                loop {
                    tokio::time::sleep(RENEW_EVERY).await;
                    if let Err(error) = self.note_leaving(node, LEAVING_FOR).await {
                        return error;
                    }
                }
            };
            tokio::select! {
                biased;
                left = self.vacate_some(node) => left,
                error = renew => Err(error),
            }
        })
    }

    /// The members of a shard among `nodes`, and the nodes that its super regions allow to join it.
    pub(crate) fn allowed_for(&self, shard: &ShardDescriptor, nodes: &[NodeInfo]) -> Vec<NodeInfo> {
        let is_allowed = |info: &&NodeInfo| {
            kind_of(shard, info.node).is_some() || self.gateway.core.tolerates(&shard.span, &info.region)
        };
        nodes.iter().filter(is_allowed).cloned().collect()
    }

    /// Whether a shard keeps the usual voters without `node`, and no placement asks for more. Extra voters outlive the
    /// placement that brought them, also in the system shard and in neighbouring tables.
    fn can_do_without(&self, shard: &ShardDescriptor, node: NodeId) -> bool {
        let staying = shard.replicas.iter().filter(|(at, kind)| *at != node && *kind == MemberKind::Voter);
        staying.count() >= VOTERS && self.gateway.core.has_unnamed_votes(&shard.span, votes(shard))
    }

    /// The leader and the size of each shard, as far as nodes report them.
    async fn leaders_and_sizes(&self) -> BTreeMap<GroupId, (NodeId, u64)> {
        let mut found = BTreeMap::new();
        for report in self.nodes.reports().await.unwrap_or_default() {
            let led = report.load.iter().flat_map(|load| &load.replicas).filter(|replica| replica.is_leader);
            found.extend(led.map(|replica| (replica.descriptor.group, (report.node, replica.bytes))));
        }
        found
    }

    async fn vacate_some(&self, node: NodeId) -> Result<usize, KvError> {
        let reported = self.leaders_and_sizes().await;
        let (mut nodes, leaving) = (self.nodes.nodes().await?, self.leaving().await?);
        nodes.retain(|info| info.node == node || !leaving.contains(&info.node));
        let mut shards = self.whole_map().await?;
        let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (member, _) in shards.iter().flat_map(|s| &s.replicas) {
            *loads.entry(*member).or_default() += 1;
        }
        shards.retain(|shard| kind_of(shard, node).is_some());
        let mut errands = Vec::new();
        for shard in &shards {
            let group = shard.group.get();
            let allowed = self.allowed_for(shard, &nodes);
            let planned = plan_departure(shard, node, &allowed, &loads)
                .or_else(|| self.can_do_without(shard, node).then_some(Departure::Dropped));
            if let Some(departure) = planned {
                if let Departure::To(to) = departure {
                    *loads.entry(to).or_default() += 1;
                }
                let (leader, bytes) = reported.get(&shard.group).copied().unzip();
                let relief = relief(shard, node, &nodes).filter(|_| leader == Some(node));
                let weight = if bytes.is_some_and(|bytes| bytes < SMALL_BYTES) { 1 } else { WEIGHT_MAX / 2 };
                errands.push(Errand {
                    shard,
                    departure,
                    sender: relief.or(leader),
                    takes_over: relief.is_some(),
                    weight,
                });
            } else if self.finish_move(group).await? || self.has_changed(shard).await? {
                return Ok(shards.len());
            } else {
                // The node stays, and has to be able to take replicas.
                self.note_leaving(node, Duration::ZERO).await?;
                return unavailable(format!(
                    "every live node has a replica of group {group} already: start another node first"
                ));
            }
        }
        Ok(shards.len() - self.run_errands(node, errands).await?)
    }

    /// Runs moves side by side for one round, and returns how many have succeeded.
    async fn run_errands(&self, node: NodeId, mut waiting: Vec<Errand<'_>>) -> Result<usize, KvError> {
        let (mut running, mut traffic) = (FuturesUnordered::new(), Traffic::default());
        let (until, mut moved, mut failure) = (Instant::now() + ROUND, 0, None);
        loop {
            let free = MOVES_MAX - running.len();
            for errand in waiting.extract_if(.., |errand| traffic.try_begin(errand)).take(free) {
                running.push(async move { (self.run_errand(node, &errand).await, errand) });
            }
            let Some((outcome, errand)) = running.next().await else { return failure.map_or(Ok(moved), Err) };
            traffic.end(&errand);
            // The moves under way are finished even after a failure, or their shards would keep a member too many.
            if outcome.is_err() || Instant::now() >= until {
                waiting.clear();
            }
            moved += usize::from(outcome == Ok(true));
            failure = failure.or(outcome.err());
        }
    }

    /// Returns `false` if the move has to be planned anew.
    async fn run_errand(&self, node: NodeId, errand: &Errand<'_>) -> Result<bool, KvError> {
        let (shard, group) = (errand.shard, errand.shard.group.get());
        // The destination was chosen for other members, or for a shard that is merged by now.
        if self.finish_move(group).await? || self.has_changed(shard).await? {
            return Ok(false);
        }
        if let Some(sender) = errand.sender.filter(|_| errand.takes_over)
            && let Err(error) = self.lead_from(shard.group, sender).await
        {
            tracing::debug!(group, %error, "a node that leaves sends a copy itself");
        }
        match errand.departure {
            Departure::To(to) => {
                if let Ending::Refused(reason) | Ending::Undone(reason) =
                    self.relocate(group, node, to).await?
                {
                    tracing::info!(
                        group,
                        reason,
                        "a replica of a node that leaves needs another destination"
                    );
                    tokio::time::sleep(REFUSED_PAUSE).await;
                    return Ok(false);
                }
            }
            Departure::Dropped => match self.remove_surplus(group, node, votes(shard) - 1).await {
                Err(_) if self.has_changed(shard).await? => return Ok(false),
                removed => removed?,
            },
        }
        Ok(true)
    }

    async fn has_changed(&self, shard: &ShardDescriptor) -> Result<bool, KvError> {
        let mapped = self.gateway.core.mapped(&shard.span.start, &mut Tries::new()).await?;
        Ok(mapped.is_none_or(|now| {
            (now.descriptor().group, now.descriptor().generation) != (shard.group, shard.generation)
        }))
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::{GroupId, Span};

    use super::*;

    fn node(id: u32, region: &str, is_live: bool) -> NodeInfo {
        NodeInfo {
            node: NodeId::new(id),
            address: String::new(),
            sql_address: String::new(),
            http_address: String::new(),
            region: region.into(),
            zone: String::new(),
            is_live,
            version: String::new(),
        }
    }

    #[test]
    fn the_emptiest_live_node_of_the_region_takes_it() {
        let replicas = [1, 2, 3].map(|n| (NodeId::new(n), MemberKind::Voter)).to_vec();
        let shard = ShardDescriptor { group: GroupId::new(5), span: Span::ALL, generation: 1, replicas };
        let mut nodes = vec![node(1, "a", false), node(2, "b", true), node(3, "c", true)];
        let leaving = NodeId::new(1);
        let chosen = |nodes: &[NodeInfo], loads: &[(u32, usize)]| {
            let loads = loads.iter().map(|(n, load)| (NodeId::new(*n), *load)).collect();
            destination(&shard, leaving, nodes, &loads).map(NodeId::get)
        };
        assert_eq!(chosen(&nodes, &[]), None, "whoever is there has one");
        nodes.push(node(4, "b", true));
        nodes.push(node(5, "c", true));
        assert_eq!(chosen(&nodes, &[(4, 3), (5, 1)]), Some(5));
        nodes.push(node(6, "a", true));
        assert_eq!(chosen(&nodes, &[(4, 3), (5, 1), (6, 9)]), Some(6), "the region counts first");
        nodes.last_mut().unwrap().is_live = false;
        assert_eq!(chosen(&nodes, &[(4, 1), (5, 1)]), Some(4));
    }
}
