//! The faults of a mix, the alerts that name them, and the nodes that must serve in spite of them.

use meridian_member::health::{Alert, Cause, Subject};
use meridian_types::NodeId;
use rand::Rng;
use rand::seq::IndexedRandom;

use super::{Fault, Run};
use crate::disk::Trouble;

/// One fault of a mix.
#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    Node(NodeId, Fault),
    /// Nothing passes from the first node to the second.
    Cut(NodeId, NodeId),
}

impl Harm {
    fn stops(self, node: NodeId) -> bool {
        matches!(self, Harm::Node(victim, Fault::Crash | Fault::Standstill) if victim == node)
    }

    fn unfits(self, node: NodeId) -> bool {
        match self {
            Harm::Node(_, Fault::Isolation) | Harm::Cut(..) => false,
            Harm::Node(victim, _) => victim == node,
        }
    }

    fn parts(self, a: NodeId, b: NodeId) -> bool {
        match self {
            Harm::Node(victim, Fault::Isolation) => victim == a || victim == b,
            Harm::Cut(from, to) => (from, to) == (a, b) || (from, to) == (b, a),
            Harm::Node(..) => false,
        }
    }

    fn is_named_by(self, alert: &Alert) -> bool {
        let says = |cause, node| alert.cause == cause && alert.subject == Subject::Node(node);
        match self {
            Harm::Node(node, Fault::Crash | Fault::Standstill) => says(Cause::NodeSilent, node),
            Harm::Node(node, Fault::Hang(_) | Fault::Crawl(_)) => says(Cause::DiskLate, node),
            Harm::Node(_, Fault::Isolation) | Harm::Cut(..) => {
                matches!(alert.cause, Cause::Unserved | Cause::NoLeader)
            }
        }
    }
}

/// The faults that last at one time.
#[derive(Clone, Default, Debug)]
pub(super) struct Mix {
    pub(super) harms: Vec<Harm>,
}

impl Mix {
    /// The part of the mix that these alerts name.
    pub(super) fn named_by(&self, alerts: &[Alert]) -> Mix {
        let is_named = |harm: &Harm| alerts.iter().any(|alert| harm.is_named_by(alert));
        Mix { harms: self.harms.iter().copied().filter(is_named).collect() }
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
        self.is_sound(node)
            && reaches_all
            && (0..1 << voters.len()).map(subset).any(|some| is_sound_majority(&some))
    }
}

impl Run {
    /// The harms of one fault. Half of the faults strike a leader.
    pub(super) fn draw_harms(&mut self) -> Vec<Harm> {
        let (nodes, leaders) =
            (self.world.node_ids(), self.world.leaders().into_values().collect::<Vec<_>>());
        let among = if self.rng.random() && !leaders.is_empty() { &leaders } else { &nodes };
        let victim = *among.choose(&mut self.rng).expect("a cluster has nodes");
        let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != victim).collect();
        let other = *others.choose(&mut self.rng).expect("a cluster has several nodes");
        match self.rng.random_range(0..9) {
            0 => vec![Harm::Node(victim, Fault::Hang(Trouble::hang(&mut self.rng)))],
            1 => vec![Harm::Node(victim, Fault::Crawl(Trouble::crawl(&mut self.rng)))],
            2 => vec![Harm::Node(victim, Fault::Crash)],
            3 => vec![Harm::Node(victim, Fault::Standstill)],
            4 => vec![Harm::Node(victim, Fault::Isolation)],
            5 => vec![Harm::Cut(victim, other)],
            6 => vec![Harm::Cut(other, victim)],
            _ => vec![Harm::Cut(victim, other), Harm::Cut(other, victim)],
        }
    }

    pub(super) fn begin_harm(&mut self, harm: Harm) {
        match harm {
            Harm::Node(victim, fault) => self.begin(victim, fault),
            Harm::Cut(from, to) => self.world.network.cut(from, to),
        }
    }

    pub(super) fn heal_harm(&mut self, harm: Harm) {
        match harm {
            Harm::Node(victim, _) => self.heal(victim),
            Harm::Cut(..) => self.world.network.mend(),
        }
    }
}
