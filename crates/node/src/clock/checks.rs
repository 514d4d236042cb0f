//! The node's part in the checks of its clock: the choice of referees, and their reports (docs/decisions/0122).

use std::sync::Arc;

use meridian_shard::Input;
use meridian_shard::beats::ClockReport;
use meridian_truetime::{ClockInput, ClusterTime, Unsure};
use meridian_types::{GroupId, NodeId};

use super::NodeClock;
use crate::Node;
use crate::background::Hurry;
use crate::inner::Inner;

/// A node with fewer partners takes further referees: one alone could not outvote it.
const PARTNERS_MIN: usize = 2;

/// It then has up to this many, so that its idle traffic does not grow with the cluster.
const REFEREES_FILLED: usize = 4;

/// A first leader that waits for its clock looks this often.
const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(5);

/// The partners among `others`; if they are too few, also the nodes whose ids follow that of `me`.
fn referees(me: NodeId, others: Vec<NodeId>, is_partner: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let (mut partners, mut rest): (Vec<_>, Vec<_>) = others.into_iter().partition(|node| is_partner(*node));
    if partners.len() < PARTNERS_MIN {
        rest.sort_unstable_by_key(|node| (*node < me, *node));
        rest.truncate(REFEREES_FILLED - partners.len());
        partners.extend(rest);
    }
    partners
}

impl NodeClock {
    /// The report for a beat to `peer` that has not left yet.
    pub(crate) fn report(&self, peer: NodeId) -> Option<ClockReport> {
        self.with_clock(|clock, mono| clock.report(peer, mono))
    }

    /// See [`meridian_truetime::DisciplinedClock::addressees`].
    pub(crate) fn addressees(&self, are_referees_due: bool) -> Vec<NodeId> {
        self.with_clock(|clock, _| clock.addressees(are_referees_due)).unwrap_or_default()
    }

    /// True while only the word of the peers or of the keepers is missing.
    pub(crate) fn is_comparing(&self) -> bool {
        self.core_status()
            .is_some_and(|status| matches!(status.unsure, Some(Unsure::Comparing | Unsure::NoKeepers)))
    }

    /// True if only a new process can use the corrected source; see [`Unsure::NeedsRestart`].
    pub fn needs_restart(&self) -> bool {
        self.core_status().is_some_and(|status| matches!(status.unsure, Some(Unsure::NeedsRestart { .. })))
    }

    /// Gives the clock a bug for the simulation to find, before its node opens.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, bug: meridian_truetime::Planted) {
        self.with_clock(|clock, _| clock.plant(bug));
    }
}

impl Inner {
    /// Tells the clock its referees. To be called when the address book changes, and in each round.
    pub(crate) fn choose_referees(&self) {
        let is_partner = |node| self.peers.contacts().is_partner(node);
        self.clock.feed(ClockInput::Referees(referees(self.node, self.peers.others(), is_partner)));
    }

    pub(crate) fn store_clock(self: &Arc<Self>) {
        if let Err(error) = self.clock.store(&self.disk) {
            self.disk_failed(&error);
        }
    }

    /// Lets the first leader of a new cluster's group campaign once the clock is compared, and not a lease later.
    pub(crate) fn campaign_after_comparing(self: &Arc<Self>, group: GroupId) {
        let inner = self.clone();
        self.in_background("first-campaign".to_owned(), Hurry::Some, async move {
            while inner.clock.is_comparing() && !inner.is_stopped() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            if let Some(cell) = inner.replicas.cells().get(group) {
                inner.replicas.step(&inner, &cell, Input::Campaign);
            }
        });
    }
}

impl Node {
    /// An operator says that the time source is right, so the clock follows a jump that it has refused. Its past and
    /// its peers still have to agree.
    pub fn accept_clock(&self) {
        if let Some(by) = self.inner.clock.core_status().and_then(|status| status.jump) {
            tracing::warn!("an operator accepts the time source, which is {by} the node's own count");
        }
        self.inner.clock.feed(ClockInput::Accepted);
        self.inner.clock.with_cluster(ClusterTime::accept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_few_partners_asks_the_nodes_after_it() {
        let chosen = |partners: &[u32]| -> Vec<u32> {
            let others = (1..=9).filter(|n| *n != 7).map(NodeId::new).collect();
            let all = referees(NodeId::new(7), others, |node| partners.contains(&node.get()));
            all.into_iter().map(NodeId::get).collect()
        };
        assert_eq!(chosen(&[3, 5]), [3, 5]);
        assert_eq!(chosen(&[3]), [3, 8, 9, 1]);
        assert_eq!(chosen(&[]), [8, 9, 1, 2]);
    }
}
