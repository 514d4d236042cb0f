//! Probes this node's links, chooses detours around bad ones, and tells replicas about them (docs/decisions/0125).
//!
//! ```text
//!   probes, and the peers' reports --> a verdict on each link --+--> a detour, if a third node reaches both ends
//!                                                               +--> a mesh, by which replicas give way
//!                                                               +--> this node's report, and its status
//! ```
//! The links to partners are always watched. Another link is watched while a call waits for its peer, while that peer
//! does not answer, and until a fault is over. All of this only moves timers and connections, so no invariant of the
//! store depends on it.

mod link;
mod mesh;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_paxos::MemberKind;
use meridian_rpc::peer::PeerMessage;
use meridian_rpc::probes::{Condition, LinkNote, LinkReport, LinksStatus, Probed, Prober};
use meridian_types::{ClusterVersion, Gate, NodeId};
use parking_lot::Mutex;

use self::link::{Link, SECOND};
pub(crate) use self::mesh::Mesh;
use self::mesh::{Counted, Edge};
use super::Peers;
use super::contacts::Concern;
use crate::counters::Counters;
use crate::planted::{Bugs, Planted};

/// A node with more links than this probes each of them every other second, while none loses packets.
const MANY_LINKS: usize = 16;

/// A sound link is watched for this time after the last reason to.
const WATCHED_FOR: u64 = 10 * SECOND;

/// A node with a bad link watches at least so many others, as candidates for a detour.
const THIRDS_MIN: usize = 3;

/// A peer's report must be this recent for a decision that is new, and for one that stands.
const REPORT_FRESH: u64 = SECOND + 2;
const REPORT_VALID: u64 = 5 * SECOND;

/// A third node must have reached the peer for this time. After a death or a restart, all links agree by then.
const DETOUR_AFTER: u64 = 2 * SECOND;

/// A detour outlasts a cut by this time, since each change of the way breaks the connections.
const DETOUR_LINGERS: u64 = 5 * SECOND;

/// Rounds between two reports on the stream of a lossy link.
const TELL_EVERY: u64 = 3;

#[derive(Default)]
struct Watched {
    link: Link,
    /// The verdict of the last round.
    note: LinkNote,
    wanted_until: u64,
    awaited_until: u64,
    /// See [`Edge::has_cost`].
    has_cost: bool,
    /// The round from which the link has been bad while a third node could bridge it.
    bridgeable_since: Option<u64>,
    detour_until: u64,
}

impl Watched {
    fn is_lossy(&self) -> bool {
        self.note.condition == Condition::Lossy || self.note.is_recovering
    }

    fn is_troubled(&self) -> bool {
        self.note.condition.is_bad() || self.note.is_recovering || self.note.via.is_some()
    }
}

#[derive(Default)]
struct State {
    round: u64,
    links: BTreeMap<NodeId, Watched>,
    report: LinkReport,
    mesh: Option<Arc<Mesh>>,
    /// See [`LinksStatus`].
    is_unfit: bool,
    is_apart: bool,
}

impl State {
    /// Begins and ends the watch over links.
    fn choose_links(&mut self, concerns: &[(NodeId, Concern)], me: NodeId) {
        let round = self.round;
        self.links.retain(|peer, watched| {
            let is_member = concerns.binary_search_by_key(peer, |(node, _)| *node).is_ok();
            is_member
                && (round < watched.wanted_until || watched.is_troubled() || watched.link.has_losses(round))
        });
        let is_bad = |watched: &Watched| watched.note.condition.is_bad();
        let partners = concerns.iter().filter(|(_, concern)| *concern == Concern::Partner);
        let thirds = partners.filter(|(peer, _)| !self.links.get(peer).is_some_and(is_bad)).count();
        let mut lacking = if self.links.values().any(is_bad) { THIRDS_MIN.saturating_sub(thirds) } else { 0 };
        // Each node begins after its own id, so that not all of them choose the same strangers.
        let (below, above) = concerns.split_at(concerns.partition_point(|(node, _)| *node < me));
        for (peer, concern) in above.iter().chain(below) {
            if *concern == Concern::Stranger {
                if lacking == 0 || self.links.get(peer).is_some_and(is_bad) {
                    continue;
                }
                lacking -= 1;
            }
            let watched = self.links.entry(*peer).or_default();
            watched.wanted_until = round + WATCHED_FOR;
            if *concern == Concern::Awaited {
                watched.awaited_until = round + WATCHED_FOR;
            }
        }
    }

    /// True if the links from here to `third`, and from there to `peer`, are at worst in the `tolerated` condition.
    fn bridges(&self, third: &Watched, peer: NodeId, tolerated: Condition) -> bool {
        let report = third.link.report(REPORT_VALID, self.round);
        third.note.peer != peer
            && third.note.condition <= tolerated
            && report.is_some_and(|report| report.about(peer).condition <= tolerated)
    }

    /// Keeps, chooses or ends the detour to one peer.
    fn route(&mut self, peer: NodeId) -> Option<NodeId> {
        let LinkNote { condition, is_recovering, via, .. } = self.links[&peer].note;
        let still_bridges = |third: &NodeId| {
            self.links.get(third).is_some_and(|third| self.bridges(third, peer, Condition::Doubtful))
        };
        let kept = via.filter(still_bridges);
        let thirds = self.links.values().filter(|third| self.bridges(third, peer, Condition::Clean));
        let nearest = thirds.min_by_key(|third| third.link.usual_round_trip()).map(|third| third.note.peer);
        let (round, watched) = (self.round, self.links.get_mut(&peer)?);
        if condition.is_bad() {
            watched.detour_until = round + DETOUR_LINGERS;
        }
        let since = watched.bridgeable_since.unwrap_or(round);
        watched.bridgeable_since = (condition.is_bad() && nearest.is_some()).then_some(since);
        let new = nearest.filter(|_| condition.is_bad() && round >= since + DETOUR_AFTER);
        watched.note.via = kept.filter(|_| is_recovering || round < watched.detour_until).or(new);
        watched.note.via
    }

    fn mesh(&self, me: NodeId, bugs: &Bugs) -> Option<Mesh> {
        if !self.links.values().any(|watched| watched.note.condition == Condition::Lossy || watched.has_cost)
        {
            return None;
        }
        let (age, tolerated) = match self.is_unfit {
            _ if bugs.has(Planted::IgnorePeersLinks) => (REPORT_VALID, Condition::Lossy),
            true => (REPORT_VALID, Condition::Doubtful),
            false => (REPORT_FRESH, Condition::Clean),
        };
        let edge = |watched: &Watched| Edge {
            condition: watched.note.condition,
            has_cost: watched.has_cost,
            report: watched.link.report(age, self.round).cloned(),
        };
        Some(Mesh {
            me,
            edges: self.links.iter().map(|(peer, watched)| (*peer, edge(watched))).collect(),
            tolerated,
        })
    }

    /// See [`LinksStatus::is_apart`]. It takes a sound majority, so it never holds for all nodes.
    fn is_apart(&self, mesh: &Mesh) -> bool {
        let all: Vec<_> =
            self.links.keys().chain([&mesh.me]).map(|node| (*node, MemberKind::Voter)).collect();
        self.links.values().all(|watched| watched.note.via.is_none()) && mesh.is_outdone(&all, Counted::Bad)
    }
}

/// The state of this node's links.
pub(crate) struct LinkHealth {
    me: NodeId,
    state: Mutex<State>,
    /// Some link is lossy or recovering. While none is, steps and reads need not lock the state.
    has_loss: AtomicBool,
    version: OnceLock<Arc<ClusterVersion>>,
    counters: Arc<Counters>,
    bugs: Bugs,
}

impl LinkHealth {
    pub(super) fn new(me: NodeId, counters: Arc<Counters>, bugs: Bugs) -> LinkHealth {
        LinkHealth {
            me,
            state: Mutex::default(),
            has_loss: false.into(),
            version: OnceLock::new(),
            counters,
            bugs,
        }
    }

    pub(crate) fn set_version(&self, version: Arc<ClusterVersion>) {
        assert!(self.version.set(version).is_ok(), "a node has one cluster version");
    }

    /// Takes in the result of a probe.
    pub(crate) fn note(&self, peer: NodeId, probed: Probed) {
        let State { round, links, .. } = &mut *self.state.lock();
        let is_lost =
            links.get_mut(&peer).is_some_and(|watched| watched.link.note(probed, *round, &self.bugs));
        self.counters.link_probes.add(1);
        self.counters.link_probes_lost.add(is_lost.into());
    }

    /// Takes in a peer's report.
    pub(crate) fn hear(&self, from: NodeId, report: LinkReport) {
        let State { round, links, .. } = &mut *self.state.lock();
        let theirs = report.about(self.me);
        if theirs.is_awaited || theirs.condition.is_bad() {
            links.entry(from).or_default().wanted_until = *round + WATCHED_FOR;
        }
        if let Some(watched) = links.get_mut(&from) {
            watched.link.hear(report, *round);
        }
    }

    pub(crate) fn report(&self) -> LinkReport {
        self.state.lock().report.clone()
    }

    pub(crate) fn status(&self) -> LinksStatus {
        let state = self.state.lock();
        LinksStatus {
            troubled: state.links.values().filter(|watched| watched.is_troubled()).map(|w| w.note).collect(),
            is_unfit: state.is_unfit,
            is_apart: state.is_apart,
        }
    }

    /// The links by which replicas give way. `None`, at the cost of one load, while no link is lossy.
    pub(crate) fn mesh(&self) -> Option<Arc<Mesh>> {
        if self.has_loss.load(Ordering::Relaxed) { self.state.lock().mesh.clone() } else { None }
    }

    /// See [`meridian_rpc::ShardClient::is_lossy`].
    pub(crate) fn is_lossy(&self, peer: NodeId) -> bool {
        self.has_loss.load(Ordering::Relaxed)
            && self.state.lock().links.get(&peer).is_some_and(Watched::is_lossy)
    }

    /// Records whether a replica here gives way because of the links. Returns whether the node was unfit, and is.
    pub(crate) fn set_giving_way(&self, gives_way: bool) -> (bool, bool) {
        let state = &mut *self.state.lock();
        let was_unfit = std::mem::replace(&mut state.is_unfit, gives_way || state.is_apart);
        if state.is_unfit {
            state
                .links
                .values_mut()
                .for_each(|watched| watched.has_cost |= watched.note.condition == Condition::Lossy);
        }
        (was_unfit, state.is_unfit)
    }

    /// Judges the links anew, and starts the probes that are due. Returns the peers whose links are lossy.
    fn look(
        &self,
        prober: &dyn Prober,
        round: u64,
        concerns: &[(NodeId, Concern)],
        is_heard: impl Fn(NodeId) -> bool,
        can_lead: bool,
    ) -> Vec<NodeId> {
        let state = &mut *self.state.lock();
        state.round = round;
        state.choose_links(concerns, self.me);
        let mut troubled = Vec::new();
        for (peer, watched) in &mut state.links {
            let before = watched.note;
            let note = watched.link.judge((self.me, *peer), round, || is_heard(*peer), &self.bugs);
            watched.note = LinkNote { is_awaited: round < watched.awaited_until, via: before.via, ..note };
            watched.has_cost &= note.is_recovering;
            log_verdict(before, note);
            troubled.extend(watched.is_troubled().then_some((*peer, before.via)));
        }
        for (peer, before) in troubled.into_iter().filter(|_| !self.bugs.has(Planted::NoDetour)) {
            let via = state.route(peer);
            // In every round, because the transport forgets a detour when the peer's address changes.
            prober.set_detour(peer, via);
            log_detour(peer, before, via);
        }
        let notes = || state.links.values().map(|watched| watched.note);
        let links =
            notes().filter(|note| *note != LinkNote { peer: note.peer, ..LinkNote::default() }).collect();
        let lossy: Vec<_> =
            notes().filter(|note| note.condition == Condition::Lossy).map(|note| note.peer).collect();
        state.report = LinkReport { can_lead, links };
        state.mesh = state.mesh(self.me, &self.bugs).map(Arc::new);
        state.is_apart = state.mesh.as_ref().is_some_and(|mesh| state.is_apart(mesh));
        self.has_loss.store(state.links.values().any(Watched::is_lossy), Ordering::Relaxed);
        let is_calm =
            state.mesh.is_none() && !state.links.values().any(|watched| watched.link.has_losses(round));
        let interval = if is_calm && state.links.len() > MANY_LINKS { 2 * SECOND } else { SECOND };
        for (peer, watched) in &mut state.links {
            let count = watched.link.probes_due(round, interval, || prober.has_resent(*peer));
            if count > 0 {
                prober.probe(*peer, count);
            }
        }
        lossy
    }
}

/// Silence is not logged here: mostly the peer is down, and a cut shows in its detour.
fn log_verdict(before: LinkNote, now: LinkNote) {
    let peer = now.peer.get();
    if now.condition == Condition::Lossy && before.condition != Condition::Lossy {
        let direction = if now.loses_outgoing { "to" } else { "from" };
        tracing::warn!(peer, "the link {direction} node {peer} loses packets");
    } else if before.is_recovering && !now.is_recovering {
        tracing::info!(peer, "the link to node {peer} has lost no packets for half a minute");
    }
}

fn log_detour(peer: NodeId, before: Option<NodeId>, now: Option<NodeId>) {
    let peer = peer.get();
    match now.map(NodeId::get) {
        _ if before == now => {}
        Some(via) => {
            tracing::warn!(peer, via, "the link to node {peer} is bad: calling it by way of node {via}")
        }
        None => tracing::info!(peer, "calling node {peer} directly again"),
    }
}

impl Peers {
    /// One round of housekeeping. Calls wait for the `awaited` nodes. See [`LinkReport::can_lead`] for `can_lead`.
    pub(crate) fn watch_links(&self, round: u64, awaited: &BTreeSet<NodeId>, can_lead: bool) {
        let health = &self.link_health;
        let is_open = health.version.get().is_some_and(|version| version.has(Gate::Machines4));
        let Some(prober) = self.transport.prober().filter(|_| is_open) else { return };
        let concerns = self.contacts.concerns(round, awaited);
        let lossy = health.look(prober, round, &concerns, |peer| self.transport.is_live(peer), can_lead);
        // Where large packets are lost, no new connection for probes gets through its TLS handshake.
        if round.is_multiple_of(TELL_EVERY) {
            lossy.into_iter().for_each(|peer| self.send(peer, PeerMessage::Links(health.report())));
        }
    }
}
