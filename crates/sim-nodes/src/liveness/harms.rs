//! The faults of a mix, the alerts that name them, and the nodes that must serve in spite of them.

use meridian_member::health::{Alert, Cause, Subject};
use meridian_types::NodeId;
use rand::Rng;
use rand::seq::IndexedRandom;

use super::{Fault, Run};
use crate::bad_blocks::spoil;
use crate::disk::Trouble;
use crate::wires::Ailment;

/// One fault of a mix.
#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    Node(NodeId, Fault),
    /// Nothing passes from the first node to the second.
    Cut(NodeId, NodeId),
    /// The path from the first node to the second loses packets.
    Loss(NodeId, NodeId, Ailment),
    /// The time source of a node is off by so many seconds.
    Clock(NodeId, i64),
    /// A block goes bad at some node. Its rows keep a sound copy, so this excuses no outage.
    BadBlock,
}

impl Harm {
    fn stops(self, node: NodeId) -> bool {
        matches!(self, Harm::Node(victim, Fault::Crash | Fault::Standstill) if victim == node)
    }

    fn unfits(self, node: NodeId) -> bool {
        match self {
            Harm::Node(_, Fault::Isolation) | Harm::Cut(..) | Harm::Loss(..) | Harm::BadBlock => false,
            Harm::Node(victim, _) | Harm::Clock(victim, _) => victim == node,
        }
    }

    fn parts(self, a: NodeId, b: NodeId) -> bool {
        match self {
            Harm::Node(victim, Fault::Isolation) => victim == a || victim == b,
            Harm::Cut(from, to) | Harm::Loss(from, to, _) => (from, to) == (a, b) || (from, to) == (b, a),
            Harm::Node(..) | Harm::Clock(..) | Harm::BadBlock => false,
        }
    }

    fn is_named_by(self, alert: &Alert, has_probes: bool) -> bool {
        let says = |cause, node| alert.cause == cause && alert.subject == Subject::Node(node);
        match self {
            Harm::Node(node, Fault::Crash | Fault::Standstill) => says(Cause::NodeSilent, node),
            Harm::Node(node, Fault::Hang(_) | Fault::Crawl(_)) => says(Cause::DiskLate, node),
            Harm::Clock(node, _) => says(Cause::ClockUnsure, node) || says(Cause::ClocksDiffer, node),
            Harm::BadBlock => alert.cause == Cause::DataDamaged,
            Harm::Node(_, Fault::Isolation) | Harm::Cut(..) | Harm::Loss(..) => {
                matches!(alert.cause, Cause::LinkCut | Cause::LinkLossy | Cause::Unserved)
                    || !has_probes && alert.cause == Cause::NoLeader
            }
        }
    }
}

/// The faults that last at one time.
#[derive(Clone, Debug)]
pub(super) struct Mix {
    pub(super) harms: Vec<Harm>,
    /// Nodes probe their links and take detours. Below the gate they do not.
    pub(super) has_detours: bool,
}

impl Mix {
    /// The part of the mix that these alerts name.
    pub(super) fn named_by(&self, alerts: &[Alert]) -> Mix {
        let is_named = |harm: &Harm| alerts.iter().any(|alert| harm.is_named_by(alert, self.has_detours));
        Mix { harms: self.harms.iter().copied().filter(is_named).collect(), ..*self }
    }

    pub(super) fn runs(&self, node: NodeId) -> bool {
        !self.harms.iter().any(|harm| harm.stops(node))
    }

    pub(super) fn is_sound(&self, node: NodeId) -> bool {
        !self.harms.iter().any(|harm| harm.unfits(node))
    }

    pub(super) fn is_linked(&self, a: NodeId, b: NodeId) -> bool {
        a == b || !self.harms.iter().any(|harm| harm.parts(a, b))
    }

    /// True if the node is sound, and reaches a majority of the voters that are sound and reach each other.
    pub(super) fn must_serve(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let is_sound_majority = |some: &Vec<NodeId>| {
            2 * some.len() > voters.len()
                && some.iter().all(|a| self.is_sound(*a) && some.iter().all(|b| self.is_linked(*a, *b)))
        };
        let subset = |bits: u32| -> Vec<NodeId> {
            voters
                .iter()
                .enumerate()
                .filter(|(at, _)| (bits >> at) & 1 == 1)
                .map(|(_, voter)| *voter)
                .collect()
        };
        let reaches_all = voters.iter().all(|voter| self.is_linked(node, *voter) || !self.runs(*voter));
        let reaches = |some: &Vec<NodeId>| match self.has_detours {
            true => some.iter().any(|voter| self.is_linked(node, *voter)),
            false => reaches_all,
        };
        self.is_sound(node)
            && (0..1 << voters.len()).map(subset).any(|some| is_sound_majority(&some) && reaches(&some))
    }
}

impl Run {
    /// The harms of one fault. Half of the faults strike a leader.
    pub(super) fn draw_harms(&mut self, mix: &Mix) -> Vec<Harm> {
        let (nodes, leaders) =
            (self.world.node_ids(), self.world.leaders().into_values().collect::<Vec<_>>());
        let among = if self.rng.random() && !leaders.is_empty() { &leaders } else { &nodes };
        let victim = *among.choose(&mut self.rng).expect("a cluster has nodes");
        let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != victim).collect();
        let other = *others.choose(&mut self.rng).expect("a cluster has several nodes");
        let has_right_time = !mix.harms.iter().any(|harm| matches!(harm, Harm::Clock(..)));
        match self.rng.random_range(0..19) {
            0 => vec![Harm::Node(victim, Fault::Hang(Trouble::hang(&mut self.rng)))],
            1 => vec![Harm::Node(victim, Fault::Crawl(Trouble::crawl(&mut self.rng)))],
            2 => vec![Harm::Node(victim, Fault::Crash)],
            3 => vec![Harm::Node(victim, Fault::Standstill)],
            4 => vec![Harm::Node(victim, Fault::Isolation)],
            5 => vec![Harm::Cut(victim, other)],
            6 => vec![Harm::Cut(other, victim)],
            7..11 if mix.has_detours => {
                let ailment = if self.rng.random() { Ailment::LosesLarge } else { Ailment::LosesShare(20) };
                let (peers, ways) =
                    (if self.rng.random() { others } else { vec![other] }, self.rng.random_range(1..4));
                let paths = |peer| [(ways & 1 != 0, victim, peer), (ways & 2 != 0, peer, victim)];
                let sick = peers.into_iter().flat_map(paths).filter(|(is_sick, ..)| *is_sick);
                sick.map(|(_, from, to)| Harm::Loss(from, to, ailment)).collect()
            }
            11..13 if has_right_time => {
                vec![Harm::Clock(victim, [-3_600, -5, 5, 3_600][self.rng.random_range(0..4)])]
            }
            13 if has_right_time => {
                let seconds = [-3_600, 60, 3_600][self.rng.random_range(0..3)];
                nodes.into_iter().map(|node| Harm::Clock(node, seconds)).collect()
            }
            16.. => vec![Harm::BadBlock; 3],
            _ => vec![Harm::Cut(victim, other), Harm::Cut(other, victim)],
        }
    }

    pub(super) fn begin_harm(&mut self, harm: Harm) {
        match harm {
            Harm::Node(victim, fault) => self.begin(victim, fault),
            Harm::Cut(from, to) => self.world.network.cut(from, to),
            Harm::Loss(from, to, ailment) => self.world.network.afflict(from, to, ailment),
            Harm::BadBlock => _ = spoil(&mut self.world, &mut self.rng),
            Harm::Clock(node, seconds) => self.world.host(node).set_clock_offset(seconds * 1_000_000_000),
        }
    }

    pub(super) fn heal_harm(&mut self, harm: Harm) {
        match harm {
            Harm::Node(victim, _) => self.heal(victim),
            Harm::Cut(..) | Harm::Loss(..) => self.world.network.mend(),
            Harm::Clock(node, _) => self.world.host(node).set_clock_offset(0),
            Harm::BadBlock => {}
        }
    }
}
