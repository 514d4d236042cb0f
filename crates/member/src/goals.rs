//! The shards that this node leads, and that have not met their policy for long.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::CatalogCache;
use meridian_kv::NodeAdmin;
use meridian_node::Node;
use meridian_placement::Nodes;
use meridian_rpc::ShardClient;
use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::policy::Policies;

/// Moves of ordinary shards end within this time, and so does the wait before a surplus replica goes.
const UNMET_FOR: Duration = Duration::from_secs(90);

/// The pause between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Since when each has not.
#[derive(Debug, Default)]
pub(crate) struct Goals(Mutex<BTreeMap<GroupId, Instant>>);

impl Goals {
    /// Looks for as long as the node runs.
    pub(crate) async fn watch(
        self: Arc<Self>,
        node: Arc<Node>,
        admin: Arc<dyn NodeAdmin>,
        catalog: Arc<CatalogCache>,
    ) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let policies = Policies::new(&catalog.latest());
            if policies.is_empty() {
                self.0.lock().clear();
            } else if let Ok(nodes) = crate::storage::nodes(&*admin, &node).await {
                let groups: BTreeSet<GroupId> = node.led_groups().into_iter().collect();
                let led: Vec<_> =
                    node.descriptors().into_iter().filter(|d| groups.contains(&d.group)).collect();
                self.look(&led, node.local_node(), &policies, &nodes);
            }
        }
    }

    /// Judges the shards that node `here` leads.
    fn look(&self, led: &[ShardDescriptor], here: NodeId, policies: &Policies, nodes: &Nodes) {
        let is_unmet = |shard: &&ShardDescriptor| {
            policies.inside(&shard.span).any(|(_, policy)| !policy.is_met(&shard.replicas, here, nodes))
        };
        let mut unmet = self.0.lock();
        let since = |group: GroupId| (group, unmet.get(&group).copied().unwrap_or_else(Instant::now));
        let next = led.iter().filter(is_unmet).map(|shard| since(shard.group)).collect();
        *unmet = next;
    }

    pub(crate) fn misplaced(&self) -> Vec<GroupId> {
        self.0
            .lock()
            .iter()
            .filter(|(_, since)| since.elapsed() >= UNMET_FOR)
            .map(|(group, _)| *group)
            .collect()
    }
}
