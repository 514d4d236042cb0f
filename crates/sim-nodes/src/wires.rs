//! The paths below the [network](crate::network)'s connections: their ailments, probes and detours.
//!
//! A lost packet is sent again after a timeout that doubles, as by TCP. A large message on a path that loses large
//! packets stalls its connection until that breaks. A stream with a detour takes two paths; links take none then.
//!
//! Nothing here draws from the network's generator, and nodes probe only after [`Network::watch_links`]. Other runs
//! therefore keep their seeds.

use std::collections::{BTreeMap, BTreeSet};

use meridian_rpc::peer::PeerMessage;
use meridian_rpc::probes::{Probed, Prober};
use meridian_types::{Duration, NodeId};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::network::{End, Network, State};

/// The most bytes that pass a path which loses large packets.
const SMALL_BYTES: usize = 1_400;

/// The milliseconds before the first retransmission.
const TIMEOUT: u64 = 200;

/// A probe is stuck after so many losses, and a message always arrives after them.
const LOSSES_MAX: u32 = 3;

/// The percentage of packets that the full queue of a busy path drops.
const BUSY_LOSS: u32 = 3;

/// The milliseconds after which a probe is given up: stuck, without a connection, and without an answer.
const STUCK_AFTER: u64 = 600;
const UNREACHABLE_AFTER: u64 = 1_500;
const UNANSWERED_AFTER: u64 = 4_000;

/// One direction between two nodes.
type Path = (NodeId, NodeId);

/// The state of one direction of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ailment {
    /// It loses all large packets.
    LosesLarge,
    /// It loses this percentage of all packets.
    LosesShare(u32),
    /// A bulk transfer fills its queue, in which packets wait for so many milliseconds. This is no fault.
    Busy(u64),
}

/// The probes from one node to another.
#[derive(Default)]
struct Probes {
    /// The probes that are left of this series, and the size of the next one.
    left: u32,
    next: u32,
    /// The end of the probe that is under way, and its result.
    due: Option<(u64, Option<Probed>)>,
    is_connected: bool,
}

#[derive(Default)]
pub(crate) struct Wires {
    /// `None` while nodes do not probe.
    rng: Option<SmallRng>,
    ailments: BTreeMap<Path, Ailment>,
    /// Milliseconds that a path takes beyond the usual one or two.
    distances: BTreeMap<Path, u64>,
    detours: BTreeMap<Path, NodeId>,
    /// The streams with a retransmission that their sender has not asked about.
    resent: BTreeSet<Path>,
    probes: BTreeMap<Path, Probes>,
}

impl Wires {
    pub(crate) fn are_watched(&self) -> bool {
        self.rng.is_some()
    }

    pub(crate) fn heal(&mut self) {
        self.ailments.clear();
    }

    pub(crate) fn remove_node(&mut self, node: NodeId) {
        self.detours.retain(|(from, _), _| *from != node);
        self.probes.retain(|(from, _), _| *from != node);
    }

    pub(crate) fn via(&self, from: NodeId, to: NodeId) -> Option<NodeId> {
        self.detours.get(&(from, to)).copied()
    }

    /// The paths of the connections that `from` dials to `to`.
    pub(crate) fn paths(&self, from: NodeId, to: NodeId) -> impl Iterator<Item = Path> + use<> {
        let via = self.via(from, to);
        [(from, via.unwrap_or(to))].into_iter().chain(via.map(|via| (via, to)))
    }

    /// True if these messages, sent at once, do not pass a path.
    pub(crate) fn swallows(&self, path: Path, messages: &[PeerMessage]) -> bool {
        self.ailments.get(&path) == Some(&Ailment::LosesLarge)
            && messages.iter().map(PeerMessage::weight).sum::<usize>() > SMALL_BYTES
    }

    /// The milliseconds that a path adds to a packet, and how often it loses it.
    pub(crate) fn cross(&mut self, path: Path) -> (u64, u32) {
        let (wait, percent) = match self.ailments.get(&path) {
            Some(Ailment::LosesShare(percent)) => (0, *percent),
            Some(Ailment::Busy(wait)) => (*wait, BUSY_LOSS),
            Some(Ailment::LosesLarge) | None => (0, 0),
        };
        let mut losses = 0;
        while losses < LOSSES_MAX
            && self.rng.as_mut().is_some_and(|rng| percent > 0 && rng.random_ratio(percent, 100))
        {
            losses += 1;
        }
        let one_way = wait + self.distances.get(&path).copied().unwrap_or(0);
        (one_way + (TIMEOUT + 2 * one_way) * ((1 << losses) - 1), losses)
    }

    /// The milliseconds that its paths add to a message on a stream.
    pub(crate) fn delay_stream(&mut self, from: NodeId, to: NodeId) -> u64 {
        let mut delay = 0;
        for path in self.paths(from, to) {
            let (more, losses) = self.cross(path);
            delay += more;
            self.resent.extend((losses > 0 && path == (from, to)).then_some(path));
        }
        delay
    }
}

impl State {
    /// Sends a probe. Returns the milliseconds until its end, and its result.
    fn send_probe(&mut self, (from, to): Path, is_connected: bool) -> (u64, Option<Probed>) {
        let is_cut = self.cut.contains(&(from, to)) || self.cut.contains(&(to, from));
        let loses_large = self.wires.ailments.get(&(from, to)) == Some(&Ailment::LosesLarge);
        let ((there, losses), (back, lost_answers)) =
            (self.wires.cross((from, to)), self.wires.cross((to, from)));
        let took = 2 + there + back;
        if !self.ports.contains_key(&to) {
            (1, Some(Probed::Unreachable))
        } else if is_connected && (is_cut || loses_large || losses + lost_answers >= LOSSES_MAX) {
            (STUCK_AFTER, Some(Probed::Stuck))
        } else if is_cut {
            (UNREACHABLE_AFTER, Some(Probed::Unreachable))
        } else if self.frozen.contains(&to) {
            (UNANSWERED_AFTER, None)
        } else {
            (took, Some(Probed::Answered { took: Duration::from_millis(took), was_resent: losses > 0 }))
        }
    }

    /// Tells a node the result of its probe. An answered one has exchanged the reports.
    fn end_probe(&self, (from, to): Path, probed: Probed) {
        let Some(asker) = self.handler(from) else { return };
        asker.probed(to, probed);
        if let (Probed::Answered { .. }, Some(peer)) = (probed, self.handler(to)) {
            peer.hear_links(from, asker.link_report());
            asker.hear_links(to, peer.link_report());
        }
    }

    /// The next millisecond of all probes.
    pub(crate) fn tick_probes(&mut self, now: u64) {
        let mut all = std::mem::take(&mut self.wires.probes);
        for (&path, probes) in &mut all {
            if self.frozen.contains(&path.0) {
                continue;
            }
            if let Some((_, probed)) = probes.due.take_if(|(at, _)| *at <= now) {
                probed.into_iter().for_each(|probed| self.end_probe(path, probed));
                probes.is_connected = matches!(probed, Some(Probed::Answered { .. }));
                if !matches!(probed, Some(Probed::Answered { was_resent: false, .. })) {
                    probes.left = 0;
                }
            }
            if probes.due.is_some() {
                continue;
            }
            if probes.left == 0 {
                probes.left = std::mem::take(&mut probes.next);
            }
            if probes.left > 0 {
                // The first probe of a connection is small, and does not count.
                probes.left -= u32::from(probes.is_connected);
                let (millis, probed) = self.send_probe(path, probes.is_connected);
                probes.due = Some((now + millis, probed));
            }
        }
        self.wires.probes = all;
    }
}

impl Network {
    /// From now on nodes probe their links and take detours, as in production, and paths may lose packets.
    pub(crate) fn watch_links(&self, seed: u64) {
        self.state.lock().wires.rng = Some(SmallRng::seed_from_u64(seed));
    }

    /// Harms the path from one node to another, until [`Network::mend`].
    pub(crate) fn afflict(&self, from: NodeId, to: NodeId, ailment: Ailment) {
        let wires = &mut self.state.lock().wires;
        assert!(wires.are_watched(), "ailments need `watch_links`");
        wires.ailments.insert((from, to), ailment);
    }

    /// Puts two nodes so many milliseconds apart, for good.
    pub(crate) fn set_distance(&self, a: NodeId, b: NodeId, millis: u64) {
        self.state.lock().wires.distances.extend([((a, b), millis), ((b, a), millis)]);
    }

    /// True if the path between two nodes is cut or loses packets, in either direction.
    pub(crate) fn is_link_sick(&self, a: NodeId, b: NodeId) -> bool {
        let state = self.state.lock();
        [(a, b), (b, a)].iter().any(|path| {
            let ailment = state.wires.ailments.get(path);
            state.cut.contains(path) || ailment.is_some_and(|ailment| !matches!(ailment, Ailment::Busy(_)))
        })
    }
}

impl Prober for End {
    fn probe(&self, peer: NodeId, count: u32) {
        let mut state = self.network.state.lock();
        let probes = state.wires.probes.entry((self.node, peer)).or_default();
        if probes.next == 0 {
            probes.next = count;
        }
    }

    fn has_resent(&self, peer: NodeId) -> bool {
        self.network.state.lock().wires.resent.remove(&(self.node, peer))
    }

    fn set_detour(&self, peer: NodeId, via: Option<NodeId>) {
        let (mut state, path) = (self.network.state.lock(), (self.node, peer));
        let before = match via {
            Some(via) => state.wires.detours.insert(path, via),
            None => state.wires.detours.remove(&path),
        };
        if before != via {
            state.end_stream(self.node, peer);
        }
    }
}
