//! Which nodes get beats, and which count as live (docs/decisions/0100).
//!
//! ```text
//!   partner (shares a group)                   a beat in every round, and this node's marks
//!   a call waits for it, or it is in doubt     a question every half second
//!   any other                                  a question in turn, one node every half second
//! ```
//! So a node's idle traffic does not grow with the cluster. Silence says nothing about a node that was asked nothing:
//! it counts as live until its connection ends, or it leaves a question unanswered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use meridian_rpc::peer::LIVENESS;
use meridian_shard::ShardDescriptor;
use meridian_types::{NodeId, ReadMostly};
use parking_lot::Mutex;

use crate::housekeeping::CLOSE_INTERVAL;

/// Rounds between two questions to a node that is no partner.
const ASK_EVERY: u64 = 5;

const PATIENCE_ROUNDS: u64 = LIVENESS.as_nanos() / CLOSE_INTERVAL.as_nanos();

#[derive(Default)]
struct Contact {
    is_trusted: AtomicBool,
    /// The round of the first beat since it was last heard; zero for none.
    unanswered_since: AtomicU64,
    asked_in: AtomicU64,
}

/// How much another node concerns this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Concern {
    /// It shares a group.
    Partner,
    /// It shares none, and a call waits for it.
    Awaited,
    /// It has left a question unanswered for a second.
    Missing,
    /// None of these.
    Stranger,
}

#[derive(Default)]
pub(crate) struct Contacts {
    all: ReadMostly<BTreeMap<NodeId, Contact>>,
    /// The partners, each with whether a group has named it since the last [`Contacts::renew_partners`] began.
    partners: Mutex<BTreeMap<NodeId, bool>>,
}

impl Contacts {
    pub(crate) fn set_nodes(&self, nodes: &[NodeId]) {
        let mut all = self.all.write();
        let mut before = std::mem::take(&mut *all);
        all.extend(nodes.iter().map(|node| (*node, before.remove(node).unwrap_or_default())));
    }

    /// Makes partners of the members of a group that has a replica here.
    pub(crate) fn meet(&self, shard: &ShardDescriptor) {
        self.partners.lock().extend(shard.replicas.iter().map(|(node, _)| (*node, true)));
    }

    /// Keeps only the partners that are [met](Contacts::meet) while `meet_all` runs.
    pub(crate) fn renew_partners(&self, meet_all: impl FnOnce()) {
        self.partners.lock().values_mut().for_each(|is_met| *is_met = false);
        meet_all();
        self.partners.lock().retain(|_, is_met| *is_met);
    }

    pub(crate) fn is_partner(&self, node: NodeId) -> bool {
        self.partners.lock().contains_key(&node)
    }

    pub(crate) fn heard(&self, node: NodeId) {
        if let Some(contact) = self.all.read().get(&node) {
            contact.unanswered_since.store(0, Relaxed);
            contact.is_trusted.store(true, Relaxed);
        }
    }

    pub(crate) fn doubt(&self, node: NodeId) {
        if let Some(contact) = self.all.read().get(&node) {
            contact.is_trusted.store(false, Relaxed);
        }
    }

    /// True for a node that was heard once, and has given no reason for doubt since.
    pub(crate) fn is_trusted(&self, node: NodeId) -> bool {
        self.all.read().get(&node).is_some_and(|contact| contact.is_trusted.load(Relaxed))
    }

    /// All other nodes, in the order of their ids.
    pub(crate) fn concerns(&self, round: u64, awaited: &BTreeSet<NodeId>) -> Vec<(NodeId, Concern)> {
        let (all, partners) = (self.all.read(), self.partners.lock());
        let concern = |node: &NodeId, contact: &Contact| match contact.unanswered_since.load(Relaxed) {
            _ if partners.contains_key(node) => Concern::Partner,
            _ if awaited.contains(node) => Concern::Awaited,
            since if since > 0 && round >= since + 2 * ASK_EVERY => Concern::Missing,
            _ => Concern::Stranger,
        };
        all.iter().map(|(node, contact)| (*node, concern(node, contact))).collect()
    }

    /// The nodes that get a beat in this round, each with whether it is a partner. Calls wait for the `awaited` ones.
    pub(crate) fn due(&self, round: u64, awaited: &BTreeSet<NodeId>) -> Vec<(NodeId, bool)> {
        let (all, partners) = (self.all.read(), self.partners.lock());
        let turn = round % (ASK_EVERY * all.len() as u64).max(1);
        let mut due = Vec::new();
        for ((node, contact), place) in all.iter().zip(0..) {
            let since = contact.unanswered_since.load(Relaxed);
            if since > 0 && round >= since + PATIENCE_ROUNDS {
                contact.is_trusted.store(false, Relaxed);
            }
            let is_wanted = since > 0 || !contact.is_trusted.load(Relaxed) || awaited.contains(node);
            let asked_in = contact.asked_in.load(Relaxed);
            let is_asked =
                asked_in == 0 || turn == place * ASK_EVERY || (is_wanted && round >= asked_in + ASK_EVERY);
            let is_partner = partners.contains_key(node);
            if is_partner || is_asked {
                contact.asked_in.store(round, Relaxed);
                let _earlier = contact.unanswered_since.compare_exchange(0, round, Relaxed, Relaxed);
                due.push((*node, is_partner));
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_found_out_once_a_call_waits_for_it() {
        let (contacts, silent) = (Contacts::default(), NodeId::new(200));
        contacts.set_nodes(&(1..=300).map(NodeId::new).collect::<Vec<_>>());
        let run = |rounds: std::ops::Range<u64>, awaited: &[NodeId], answers: bool| {
            let due = rounds.flat_map(|round| contacts.due(round, &awaited.iter().copied().collect()));
            due.filter(|(node, _)| answers || *node != silent)
                .inspect(|(node, _)| contacts.heard(*node))
                .count()
        };
        assert_eq!(run(1..2, &[], true), 300);
        assert_eq!(run(2..102, &[], false), 20);
        run(102..102 + PATIENCE_ROUNDS, &[silent], false);
        assert!(contacts.is_trusted(silent));
        run(102 + PATIENCE_ROUNDS..103 + PATIENCE_ROUNDS, &[], false);
        assert!(!contacts.is_trusted(silent));
        run(200..200 + ASK_EVERY, &[], true);
        assert!(contacts.is_trusted(silent));
    }
}
