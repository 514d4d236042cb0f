//! Shards that grow are split by their leaders, and the node that leads the shard map's group places replicas.
//!
//! ```text
//!   every node     its large shards ──> a split
//!   one of them    catalog ──> policies ──> a split, where they change
//!                  reports, shard map, policies ──> meridian_placement::Cluster ──> moves, some at a time ──> meridian.moves
//!                                                                               ──> leaders that go home
//!                  reports, shard map, policies ──> neighbours that stay small ──> merge_at
//! ```
//! The lease of that group is the placer's lease. A change of members names the generation that the map has, so a placer that
//! was followed by another one without noticing can't undo its moves. A move is recorded before it begins, and the next
//! placer finishes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogCache, FIRST_USER_OID};
use meridian_keys::{TableId, table_span};
use meridian_kv::{AddedReplicas, ClusterAdmin, Gateway, NodeAdmin, NodeReport, ROOT_GROUP, Urgency, moves};
use meridian_kv_api::{Cluster as _, Kv, KvError, MoveInfo, ReplicaChange};
use meridian_node::Node;
use meridian_paxos::MemberKind;
use meridian_placement::{
    Away, Cluster, Eased, Move, NodeState, NodeView, Nodes, Place, Policy, ShardView, Strain, Why,
};
use meridian_session::ClusterSettings;
use meridian_shard::{ShardDescriptor, ShardWork};
use meridian_types::{GroupId, Key, NodeId, Span, Timestamp};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::every_node::EveryNode;
use crate::merges;
use crate::merges::{Limits, Measured, Small};
use crate::policy::{Found, Policies};

/// How often leaders look at the sizes of their shards.
const SPLIT_EVERY: Duration = Duration::from_secs(2);

/// How often replicas are looked at, and more often where a node counts as lost soon.
const PLACE_EVERY: Duration = Duration::from_secs(5);
const LOOKS_BEFORE_LOST: u32 = 4;

/// A look weighs every shard. While all is in its place, looks lie further apart by this much for each shard.
const CALM_PAUSE_A_SHARD: Duration = Duration::from_millis(3);
const CALM_PAUSE_MAX: Duration = Duration::from_secs(60);

/// While work is being shared out, a look follows as soon as the leaders have measured again.
const SHARE_EVERY: Duration = Duration::from_secs(2);

/// The end of a move brings the next look forward, but leaves this pause, and more for each shard.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MIN_A_SHARD: Duration = Duration::from_micros(100);

/// A move for work that has failed is not tried again for so long.
const REST_AFTER_FAILURE: meridian_types::Duration = meridian_types::Duration::from_secs(20);

/// A new leader, or a shard that was split, has measured its work after so long.
const MEASURED_AFTER: meridian_types::Duration = meridian_types::Duration::from_millis(2_000);

/// Attempts to let a replica lead that was moved for work. One fails if a transaction's locks cannot move.
const LEAD_ATTEMPTS: usize = 5;

/// A shard that was moved stays for so long, unless something is wrong.
const REST: meridian_types::Duration = meridian_types::Duration::from_secs(600);

/// Members that have been the same for so long are not being changed by hand.
const STEADY_AFTER: meridian_types::Duration = meridian_types::Duration::from_secs(60);

/// A shard that has lost a voter gets another after so long, so that an operator can put a witness in its place.
const CHANGING_FOR: meridian_types::Duration = meridian_types::Duration::from_secs(10);

/// Shards that are split for their policies at each look.
const SPLITS_MAX: usize = 16;

/// Borders that are looked at for a merge at each look.
const MERGES_MAX: usize = 64;

/// Splits what has grown too large, for as long as the node runs.
pub(crate) async fn split_large(node: Arc<Node>, cluster: Arc<ClusterAdmin>, settings: Arc<ClusterSettings>) {
    loop {
        cluster.split_ahead_of_loads(settings.shard_bytes_max());
        tokio::time::sleep(SPLIT_EVERY).await;
        for (group, key) in node.oversized(settings.shard_bytes_max()) {
            // A shard that never has a quiet moment must not grow without end.
            let is_huge = node
                .replica_status(group)
                .is_some_and(|status| status.bytes / 2 > settings.shard_bytes_max());
            let urgency = if is_huge { Urgency::commanded() } else { Urgency::Optional };
            match cluster.split_near(key, urgency).await {
                Ok(()) => tracing::info!(group = group.get(), "a shard has grown too large and was split"),
                Err(error) => tracing::info!(group = group.get(), %error, "a large shard is not split yet"),
            }
        }
    }
}

/// What a placer works with.
pub(crate) struct Placing {
    pub(crate) mending: Arc<crate::Countdown>,
    pub(crate) storage: Arc<crate::storage::Storage>,
    pub(crate) copies: Arc<crate::Copies>,
    pub(crate) node: Arc<Node>,
    pub(crate) gateway: Gateway,
    pub(crate) cluster: Arc<ClusterAdmin>,
    pub(crate) nodes: Arc<dyn NodeAdmin>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) settings: Arc<ClusterSettings>,
}

/// What the present placer knows.
#[derive(Default)]
struct Placer {
    known: Cluster,
    away: Away,
    /// The nodes at the last look.
    nodes: Nodes,
    /// Moves that go on, and how to stop them.
    running: JoinSet<(GroupId, bool)>,
    stops: BTreeMap<GroupId, (Move, CancellationToken)>,
    /// Moves that have ended since the last look, and whether they were carried out.
    ended: Vec<(GroupId, bool)>,
    has_resumed: bool,
    /// The stored record of replicas for tables on every node, once it is known.
    added: Option<Vec<AddedReplicas>>,
    /// The shard map. It is read again when the leaders report other generations.
    map: BTreeMap<GroupId, ShardDescriptor>,
    work: BTreeMap<GroupId, Work>,
    /// The keys that halve the work of busy shards.
    halves: BTreeMap<GroupId, Key>,
    /// Silent nodes, and when their schema leases were last suspended.
    suspended: BTreeMap<NodeId, Timestamp>,
    /// The number of nodes and the catalog's version at the last look.
    surroundings: (usize, u64),
    /// The last look has moved leaders, or a change for work is being measured.
    is_sharing: bool,
    /// The generation of each shard, and since when it has had it.
    generations: BTreeMap<GroupId, (u64, Timestamp)>,
    small: Small,
    /// The merges of one look, or the adding of voters, while they go on.
    chores: JoinSet<()>,
    /// The last look has found all nodes there, and nothing to do.
    is_calm: bool,
}

/// The work of a shard in microseconds a second, smoothed over the looks.
struct Work {
    micros: u64,
    is_shared: bool,
    leader: Option<NodeId>,
    /// Reports before this moment may be of another leader or span.
    valid_from: Timestamp,
}

impl Placer {
    fn shards(&self) -> u32 {
        u32::try_from(self.generations.len()).unwrap_or(u32::MAX)
    }

    fn is_due(&self, after: Duration, surroundings: (usize, u64)) -> bool {
        let has_ended = self.ended.iter().any(|(_, is_done)| *is_done);
        let pause = if has_ended {
            PAUSE_MIN
        } else if self.is_sharing {
            SHARE_EVERY
        } else if self.is_calm && self.surroundings == surroundings {
            (CALM_PAUSE_A_SHARD * self.shards()).clamp(PLACE_EVERY, CALM_PAUSE_MAX)
        } else {
            PLACE_EVERY
        };
        after >= pause.max(PAUSE_MIN_A_SHARD * self.shards())
    }

    /// Takes in a leader's report, and returns the shard's work and whether several nodes ask for it.
    fn weigh(&mut self, group: GroupId, led: Option<(NodeId, &ShardWork)>, now: Timestamp) -> (u64, bool) {
        // The system shard's work is mostly the cluster's own, and its leader is the placer.
        let led = led.filter(|_| group != ROOT_GROUP);
        let leader = led.map(|(leader, _)| leader);
        let work =
            self.work.entry(group).or_insert(Work { micros: 0, is_shared: false, leader, valid_from: now });
        if work.leader != leader {
            (work.leader, work.valid_from) = (leader, now + MEASURED_AFTER);
        }
        if let Some((_, reported)) = led.filter(|_| now >= work.valid_from) {
            let micros = reported.micros;
            work.micros = if work.micros == 0 || micros == 0 { micros } else { work.micros.midpoint(micros) };
            work.is_shared = reported.is_shared;
            self.halves.extend(reported.split_at.clone().map(|at| (group, at)));
        }
        (work.micros, work.is_shared)
    }
}

pub(crate) fn place(report: &NodeReport) -> Place {
    Place { region: report.region.clone(), zone: report.zone.clone(), machine: report.machine.clone() }
}

fn strain(report: &NodeReport) -> Option<(NodeId, Strain)> {
    let load = report.load.as_ref()?;
    let is_overloaded = load.replicas.iter().any(|replica| replica.work.is_overloaded);
    Some((report.node, Strain { share: load.share, is_overloaded }))
}

impl Placing {
    /// Places replicas whenever this node is the one to do it, for as long as it runs.
    pub(crate) async fn run(self) {
        let begun = Instant::now();
        let this = Arc::new(self);
        let (mut placer, mut looked): (Option<Placer>, _) = (None, begun);
        loop {
            let is_moving = placer.as_ref().is_some_and(|placer| !placer.stops.is_empty());
            let longest = Duration::from(this.settings.lost_after()) / LOOKS_BEFORE_LOST;
            tokio::time::sleep(longest.min(if is_moving { PAUSE_MIN } else { SHARE_EVERY / 2 })).await;
            if !this.settings.places_replicas() || !this.node.leads(ROOT_GROUP) {
                // What goes on stops, and is finished by the next one.
                (placer, looked) = (None, Instant::now());
                this.mending.note(0);
                continue;
            }
            let now = Timestamp::from_nanos(begun.elapsed().as_nanos() as u64);
            let placer = placer.get_or_insert_with(Placer::default);
            while let Some(ended) = placer.running.try_join_next() {
                placer.ended.push(ended.expect("a move ends without a panic"));
            }
            let surroundings = (this.node.peer_count(), this.catalog.version());
            if looked.elapsed() < longest && !placer.is_due(looked.elapsed(), surroundings) {
                continue;
            }
            placer.surroundings = surroundings;
            if let Err(error) = this.look(placer, now).await {
                tracing::debug!(%error, "replicas can't be placed now");
            }
            looked = Instant::now();
        }
    }

    async fn look(self: &Arc<Self>, placer: &mut Placer, now: Timestamp) -> Result<(), KvError> {
        placer.is_calm = false;
        for (group, is_done) in std::mem::take(&mut placer.ended) {
            let rests_until = match placer.stops.remove(&group).map(|(step, _)| step.why) {
                Some(Why::Busy | Why::Follows) if is_done => now,
                Some(Why::Busy | Why::Follows) => now + REST_AFTER_FAILURE,
                _ => now + REST,
            };
            placer.known.end(group, rests_until);
        }
        let reports = self.nodes.reports().await?;
        self.note_nodes(placer, &reports, &self.cluster.leaving().await?, now);
        self.note_shards(placer, &reports, now).await?;
        let divisible = placer.halves.keys().copied().collect();
        placer.known.survey(reports.iter().filter_map(strain).collect(), divisible, now);
        let is_away = |step: &Move| step.to.is_some_and(|to| placer.known.state(to) != NodeState::Live);
        for (step, stop) in placer.stops.values().filter(|(step, _)| is_away(step)) {
            tracing::info!(group = step.group.get(), "a replica's new node is away: the move ends");
            stop.cancel();
        }
        if !placer.has_resumed {
            let recorded = moves::recorded(&self.gateway).await?;
            placer.has_resumed = true;
            for unfinished in recorded.into_iter().filter(|m| m.ended.is_none()) {
                self.resume(placer, unfinished).await;
            }
        }
        let mut hand_overs = placer.known.hand_overs();
        let eased = placer.known.ease();
        // The operators' choices are read only when they matter.
        if hand_overs.is_empty() && !placer.known.even_idle_leaders(&BTreeMap::new()).is_empty() {
            hand_overs = placer.known.even_idle_leaders(&self.cluster.chosen_leaders().await?);
        }
        while let Some(step) = placer.known.next(now) {
            let info = MoveInfo {
                group: step.group.get(),
                from: step.from,
                to: step.to.or(step.from).expect("a move has an end"),
                why: step.why.to_string(),
                bytes: step.bytes,
                begun: Kv::now(&self.gateway)?.latest(),
                ended: None,
                error: None,
            };
            // What is not recorded does not begin.
            moves::record(&self.gateway, &info).await?;
            placer.known.begin(step);
            let votes_min = placer.known.votes(step.group).saturating_sub(1);
            self.start(placer, step, info, votes_min);
        }
        let is_mending = placer.stops.values().any(|(step, _)| step.why == Why::Lost);
        self.mending.note(if is_mending { placer.known.broken() as u64 } else { 0 });
        placer.is_sharing = placer.known.is_measuring() || !hand_overs.is_empty();
        placer.is_calm = !placer.is_sharing
            && placer.stops.is_empty()
            && placer.chores.is_empty()
            && reports.iter().all(|report| report.load.is_some());
        self.ease(placer, eased, now).await;
        for (group, to) in hand_overs {
            match self.cluster.lead_from(group, to).await {
                Ok(()) => tracing::info!(group = group.get(), to = to.get(), "leadership was moved"),
                Err(error) => tracing::debug!(group = group.get(), to = to.get(), %error, "leadership stays"),
            }
        }
        Ok(())
    }

    /// Carries out the splits and hand-overs that relieve overloaded nodes.
    async fn ease(&self, placer: &mut Placer, eased: Eased, now: Timestamp) {
        for group in eased.splits {
            let Some(at) = placer.halves.remove(&group) else { continue };
            if let Err(error) = self.cluster.split_near(at, Urgency::ForLoad).await {
                tracing::debug!(group = group.get(), %error, "a busy shard is not split yet");
                continue;
            }
            tracing::info!(group = group.get(), "a shard was split, so that more nodes share its work");
            placer
                .work
                .entry(group)
                .and_modify(|work| (work.micros, work.valid_from) = (work.micros / 2, now + MEASURED_AFTER));
        }
        for (group, to) in eased.hand_overs {
            match self.cluster.lead_for_load(group, to).await {
                Ok(()) => {
                    tracing::info!(group = group.get(), to = to.get(), "leadership left an overloaded node")
                }
                Err(error) => tracing::debug!(group = group.get(), to = to.get(), %error, "leadership stays"),
            }
        }
    }

    fn note_nodes(
        &self,
        placer: &mut Placer,
        reports: &[NodeReport],
        leaving: &BTreeSet<NodeId>,
        now: Timestamp,
    ) {
        let places: Vec<Place> = reports.iter().map(place).collect();
        let answers = reports.iter().zip(&places).map(|(r, place)| (r.node, place, r.load.is_some()));
        let states = placer.away.judge(&answers.collect::<Vec<_>>(), self.settings.lost_after(), now);
        for ((report, place), state) in reports.iter().zip(places).zip(states) {
            let load = report.load.as_ref();
            if load.is_some() {
                placer.suspended.remove(&report.node);
            } else if placer.suspended.get(&report.node).is_none_or(|at| now.since(*at) >= STEADY_AFTER) {
                placer.suspended.insert(report.node, now);
                self.cluster.suspend_lease(report.node);
            }
            let view = NodeView {
                place,
                state,
                takes: load.is_some_and(|load| load.takes) && !leaving.contains(&report.node),
                free: load.map_or(0, |load| load.free),
                total: load.map_or(0, |load| load.total),
            };
            placer.nodes.insert(report.node, view.clone());
            placer.known.note_node(report.node, view);
        }
        let is_gone = |node: &_| reports.iter().all(|report| report.node != *node);
        let gone: Vec<_> = placer.known.nodes().filter(is_gone).collect();
        gone.into_iter().for_each(|node| placer.known.forget_node(node));
        placer.nodes.retain(|node, _| reports.iter().any(|report| report.node == *node));
    }

    async fn note_shards(
        self: &Arc<Self>,
        placer: &mut Placer,
        reports: &[NodeReport],
        now: Timestamp,
    ) -> Result<(), KvError> {
        let mut sizes: BTreeMap<GroupId, u64> = BTreeMap::new();
        let (mut leaders, mut generations) = (BTreeMap::new(), BTreeMap::new());
        for report in reports {
            for replica in report.load.iter().flat_map(|load| &load.replicas) {
                let group = replica.descriptor.group;
                let size = sizes.entry(group).or_default();
                *size = replica.bytes.max(*size);
                if replica.is_leader {
                    leaders.insert(group, (report.node, &replica.work));
                    generations.insert(group, replica.descriptor.generation);
                }
            }
        }
        let mapped = placer.map.iter().map(|(group, shard)| (group, &shard.generation));
        if placer.map.is_empty() || !mapped.eq(&generations) {
            let mut records = self.cluster.descriptors().await?;
            // A shard that was split may still have an older record for some of its keys.
            records.sort_by_key(|shard| shard.generation);
            placer.map.clear();
            placer.map.extend(records.into_iter().map(|shard| (shard.group, shard)));
        }
        let newest = placer.map.clone();
        placer.work.retain(|group, _| newest.contains_key(group));
        placer.halves.clear();
        let groups: BTreeSet<GroupId> =
            placer.known.shards().filter(|group| !newest.contains_key(group)).collect();
        groups.into_iter().for_each(|group| placer.known.forget_shard(group));
        placer.generations.retain(|group, _| newest.contains_key(group));
        let catalog = self.catalog.latest();
        let (mut policies, needs) = (Policies::new(&catalog), self.copies.needs(&catalog).await?);
        let mut borders = Vec::new();
        let mut measured = Vec::new();
        let is_recovering = self.cluster.is_recovering().await?;
        let has_homes = !policies.is_empty() && self.gateway.geography().spans_regions();
        let unused = match has_homes {
            true => policies.add_unused(self.cluster.first_free_id().await? + u64::from(FIRST_USER_OID)),
            false => None,
        };
        let reserved = if has_homes { self.cluster.reserved().await? } else { BTreeSet::new() };
        let reserved: Vec<Span> = reserved.into_iter().map(|id| table_span(TableId::new(id))).collect();
        let mut every_node = EveryNode::begin(&self.cluster, placer.added.take()).await?;
        for ShardDescriptor { group, span, generation, replicas: members } in newest.into_values() {
            let led = leaders.get(&group).copied();
            let (work, is_shared) = placer.weigh(group, led, now);
            let since = placer.generations.entry(group).or_insert((generation, now));
            if since.0 != generation {
                *since = (generation, now);
            }
            let is_reserved = reserved.iter().any(|storage| storage.overlaps(&span));
            let is_placing = self.storage.is_placing(&span);
            // Rows that the catalog does not name, or that have several policies, may have a home all the same.
            let is_unnamed = has_homes && (is_reserved || policies.inside(&span).next().is_none());
            // The ids below the unused ones may be those of dropped storage, whose rows must not move with them.
            let straddled =
                unused.as_ref().filter(|unused| span.start < unused.start && span.overlaps(unused));
            let policy = match policies.look(&span) {
                Found::One(policy) if straddled.is_some() && !policy.admits(&members, &placer.nodes) => {
                    borders.extend(straddled.map(|unused| vec![unused.start.clone()]));
                    Arc::new(Policy::keeping(&members, &placer.nodes))
                }
                Found::One(policy) if !is_unnamed => policy,
                found => {
                    borders.extend((found == Found::Border).then(|| policies.borders(&span)));
                    Arc::new(if has_homes {
                        Policy::keeping(&members, &placer.nodes)
                    } else {
                        Policy::default()
                    })
                }
            };
            let policy = needs.add_to(policy, &span, &members);
            let is_moving = placer.stops.contains_key(&group);
            let policy =
                every_node.add_to(policy, (&span, members.as_slice()), is_moving, &policies, &placer.nodes);
            let bytes = sizes.get(&group).copied().unwrap_or_default();
            let is_busy = is_reserved || is_placing || is_moving;
            if !is_busy && !placer.known.is_placed_by_work(group) {
                measured.push(Measured {
                    group,
                    span,
                    bytes,
                    work: led.map(|(_, work)| work.reads + work.writes),
                });
            }
            placer.known.note_shard(ShardView {
                group,
                members,
                leader: led.map(|(leader, ..)| leader),
                policy,
                work,
                is_shared,
                is_loading: is_placing || led.is_some_and(|(_, work)| work.is_loading),
                is_steady: now.since(since.1) >= STEADY_AFTER,
                is_changing: is_recovering || now.since(since.1) < CHANGING_FOR,
                bytes,
                rests_until: Timestamp::ZERO,
            });
        }
        placer.added = Some(every_node.end(&self.cluster).await?);
        for mut keys in borders.into_iter().take(SPLITS_MAX) {
            let split = if has_homes {
                self.cluster.split_all(keys, Urgency::Optional).await
            } else {
                self.cluster.split_by_itself(keys.swap_remove(0), Urgency::Optional).await
            };
            if let Err(error) = split {
                tracing::info!(%error, "tables with other localities are not parted yet");
            }
        }
        while let Some(ended) = placer.chores.try_join_next() {
            ended.expect("chores end without a panic");
        }
        measured.sort_by(|a, b| a.span.start.cmp(&b.span.start));
        self.merge_small(placer, &measured, &policies, now);
        if is_recovering && placer.chores.is_empty() {
            let cluster = self.cluster.clone();
            // Ends with the last shard, or with the placer.
            placer.chores.spawn(async move {
                if let Err(error) = cluster.restore_voters().await {
                    tracing::info!(%error, "recovered shards do not have all their voters yet");
                }
            });
        }
        Ok(())
    }

    /// Merges neighbours that have stayed small, one pair after the other, beside the next looks.
    fn merge_small(
        self: &Arc<Self>,
        placer: &mut Placer,
        shards: &[Measured],
        policies: &Policies,
        now: Timestamp,
    ) {
        let settings = &self.settings;
        let limits = Limits {
            bytes: settings.shard_bytes_max(),
            work: settings.shard_requests_max(),
            after: settings.merge_after(),
        };
        let most = if placer.chores.is_empty() { MERGES_MAX } else { 0 };
        let due = placer.small.look(shards, (limits, policies), now, most);
        if due.is_empty() {
            return;
        }
        let (this, tables) = (self.clone(), merges::tables(&self.catalog.latest()));
        let has_homes = !policies.is_empty() && self.gateway.geography().spans_regions();
        // A merge moves the right shard to the nodes of the left one.
        let regions = |group: &GroupId| Policy::keeping(&placer.map[group].replicas, &placer.nodes);
        let crossing = |right: Measured| {
            let left = shards.iter().find(|left| left.span.end.as_ref() == Some(&right.span.start))?;
            let crosses = has_homes && regions(&left.group) != regions(&right.group);
            match policies.inside(&right.span).next() {
                Some((_, policy)) if crosses && policy.has_home() => None,
                // Rows of dropped storage had a home too.
                named => Some((right, crosses && named.is_none())),
            }
        };
        let due: Vec<(Measured, bool)> = due.into_iter().filter_map(crossing).collect();
        // Ends with the last merge, or with the placer.
        placer.chores.spawn(async move {
            for (right, must_be_empty) in due {
                if must_be_empty && this.cluster.is_empty(&right.span).await != Ok(true) {
                    continue;
                }
                match merges::merge(&this.cluster, &right, &tables).await {
                    Ok(true) => tracing::info!(
                        group = right.group.get(),
                        "a small shard was merged into its neighbour"
                    ),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::info!(group = right.group.get(), %error, "a small shard is not merged yet")
                    }
                }
            }
        });
    }

    /// Goes on with what an earlier placer has begun, where that is still possible.
    async fn resume(self: &Arc<Self>, placer: &mut Placer, info: MoveInfo) {
        let (group, from) = (GroupId::new(info.group), info.from);
        let to = Some(info.to).filter(|to| Some(*to) != from);
        match placer.known.resume(group, from, to, info.bytes) {
            // A voter that was one too many for the earlier placer may be needed now, so that is decided anew.
            Some(step) => self.start(placer, step, info, usize::MAX),
            None => self.finish(info, Some("given up: its node or shard is gone".into())).await,
        }
    }

    /// Carries a move out beside the next looks. A member that just goes has to leave `votes_min` votes behind.
    fn start(self: &Arc<Self>, placer: &mut Placer, step: Move, info: MoveInfo, votes_min: usize) {
        let (this, stop) = (self.clone(), CancellationToken::new());
        placer.stops.insert(step.group, (step, stop.clone()));
        let leaves_replica = placer.known.leaves_replica(&step);
        // Ends with the move, with its token, or with the placer.
        placer.running.spawn(async move {
            let carried_out = stop.run_until_cancelled(this.carry_out(step, votes_min, leaves_replica)).await;
            let error = match carried_out {
                Some(Ok(())) => None,
                Some(Err(error)) => Some(error.to_string()),
                None => Some("the new node is away".to_owned()),
            };
            match &error {
                None => tracing::info!(
                    group = info.group,
                    from = info.from.map(NodeId::get),
                    to = info.to.get(),
                    why = info.why,
                    "a replica was moved"
                ),
                Some(error) => tracing::info!(group = info.group, error, "a replica was not moved"),
            }
            let is_done = error.is_none();
            this.finish(info, error).await;
            (step.group, is_done)
        });
    }

    async fn carry_out(&self, step: Move, votes_min: usize, leaves_replica: bool) -> Result<(), KvError> {
        let group = step.group.get();
        match (step.from, step.to) {
            (Some(from), to) if leaves_replica => {
                // A vote that passes to another node is not missed, also in a move that was resumed.
                let votes_min = if to.is_some() {
                    votes_min.saturating_add(1).min(meridian_kv::VOTERS)
                } else {
                    votes_min
                };
                self.cluster.pass_vote(group, from, to, votes_min).await
            }
            (Some(from), Some(to)) if step.why == Why::Busy => {
                self.cluster.move_for_load(group, from, to).await?;
                for _ in 1..LEAD_ATTEMPTS {
                    if self.cluster.lead_for_load(step.group, to).await.is_ok() {
                        return Ok(());
                    }
                    tokio::time::sleep(PAUSE_MIN).await;
                }
                self.cluster.lead_for_load(step.group, to).await
            }
            (Some(from), Some(to)) => self.cluster.move_replica(group, from, to).await,
            (None, Some(to)) => {
                let changes: &[ReplicaChange] = match step.kind {
                    MemberKind::Voter => &[ReplicaChange::Add, ReplicaChange::Promote],
                    MemberKind::Witness | MemberKind::Observer => &[ReplicaChange::AddWitness],
                    MemberKind::ReadOnly => &[ReplicaChange::Add],
                };
                for change in changes {
                    self.cluster.change_replica(group, to, *change).await?;
                }
                Ok(())
            }
            (Some(from), None) => self.cluster.remove_surplus(group, from, votes_min).await,
            (None, None) => panic!("a move of group {group} has no end"),
        }
    }

    /// Records the end of a move. Where that fails, the next placer finds it unfinished, and that there is nothing to do.
    async fn finish(&self, info: MoveInfo, error: Option<String>) {
        let recorded = async {
            let ended = Some(Kv::now(&self.gateway)?.latest());
            moves::record(&self.gateway, &MoveInfo { ended, error, ..info }).await
        };
        if let Err(error) = recorded.await {
            tracing::debug!(%error, "the end of a move is not recorded");
        }
    }
}
