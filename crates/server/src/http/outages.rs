//! Metrics of the alerts that no node can tell from its own replicas.

use meridian_member::SYSTEM_GROUP;
use meridian_member::health::{Cause, Seen, Survey};
use meridian_rpc::admin::NodeStatus;
use meridian_types::Span;

use super::metrics::write_gauge;
use crate::peers::Peers;

/// The leader of the system shard reports for the cluster, and all other nodes report 0.
pub(super) async fn metrics(peers: &Peers, status: &NodeStatus) -> String {
    let leads = status.replicas.iter().any(|r| r.is_leader && r.descriptor.group == SYSTEM_GROUP);
    let (mut lost, mut has_vital_region) = (0, false);
    if leads {
        let nodes = survey(peers, status).await;
        let survey = Survey::of(&nodes);
        lost = survey.lost_shards().len();
        has_vital_region = survey.alerts().iter().any(|alert| alert.cause == Cause::VitalRegion);
    }
    let mut out = String::new();
    let mut gauge = |name, help, value: usize| write_gauge(&mut out, name, help, value as f64);
    gauge("shards_unserved", "Shards whose calls from this node have failed for 7 s.", status.unserved.len());
    gauge("shards_without_replica", "Shards without a replica on a node that answers.", lost);
    gauge(
        "system_shard_needs_region",
        "1 if the loss of one region would stop the system shard, although it need not.",
        usize::from(has_vital_region),
    );
    out
}

/// A node with a replica of every shard asks no other, so that a silent one does not delay the scrape.
async fn survey(peers: &Peers, status: &NodeStatus) -> Vec<Seen> {
    if !status.mapped.is_empty() {
        return peers.all_statuses(Span::ALL).await;
    }
    let own = |address: meridian_rpc::admin::NodeAddress| Seen {
        status: (address.node == status.node.node).then(|| status.clone()),
        address,
    };
    peers.addresses().into_iter().map(own).collect()
}
