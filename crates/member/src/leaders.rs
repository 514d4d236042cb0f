//! What a node does every second for the shards that it leads.
//!
//! - Leaders follow their clients: a shard that another node asks for nearly alone is given to that
//!   node, while the cluster setting `leaders.follow_clients` is on. Rows that are at home in a region are led there.
//! - A shard splits at the key that halves its load if threads wait for its lock. All other load is the placer's matter.
//! - Shards of GLOBAL tables close timestamps ahead (`global.rs`). The gateway learns which replicas here are current.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::CatalogCache;
use meridian_kv::{ClusterAdmin, Gateway, NodeAdmin, Urgency};
use meridian_kv_api::{Kv, KvError};
use meridian_node::{Node, Remedy};
use meridian_session::ClusterSettings;
use meridian_types::{GroupId, NodeId};

use crate::global::{Global, own_replicas};
use crate::policy::{Found, Policies};

/// How often a node looks. What a second has shown is little; [`Node::look_at_load`] wants to see it several times.
const EVERY: Duration = Duration::from_secs(1);

/// What a node looks after its shards with.
pub(crate) struct Leading {
    pub(crate) node: Arc<Node>,
    pub(crate) gateway: Gateway,
    pub(crate) cluster: Arc<ClusterAdmin>,
    pub(crate) nodes: Arc<dyn NodeAdmin>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) settings: Arc<ClusterSettings>,
}

impl Leading {
    /// Looks after them for as long as the node runs.
    pub(crate) async fn run(self) {
        let mut global = Global::default();
        loop {
            tokio::time::sleep(EVERY).await;
            // A standby's frontier would have to wait for timestamps that are closed ahead.
            let ahead = if self.gateway.site_role().writes() {
                self.settings.global_ahead()
            } else {
                Some(Duration::ZERO.into())
            };
            let policies = Policies::new(&self.catalog.latest());
            global.look(&self.node, &policies, ahead);
            self.gateway.probe_own_replicas(own_replicas(&self.node, &policies)).await;
            let rows_max = self.settings.limits_requests().then(|| self.settings.shard_requests_max());
            for (group, remedy) in self.node.look_at_load(rows_max) {
                if let Err(error) = self.ease(group, remedy).await {
                    tracing::debug!(group = group.get(), %error, "a busy shard stays as it is");
                }
            }
        }
    }

    async fn ease(&self, group: GroupId, remedy: Remedy) -> Result<(), KvError> {
        match remedy {
            Remedy::Split(at) => {
                self.cluster.split_near(at, Urgency::ForLoad).await?;
                tracing::info!(group = group.get(), "threads have queued for a shard, and it was split");
            }
            Remedy::LeadFrom(to) => {
                if self.settings.leaders_follow_clients() && self.may_lead(group, to).await? {
                    self.cluster.lead_from(group, to).await?;
                    tracing::info!(group = group.get(), to = to.get(), "leadership follows the clients");
                }
            }
        }
        Ok(())
    }

    /// Whether the policy of a shard lets a node lead it.
    async fn may_lead(&self, group: GroupId, to: NodeId) -> Result<bool, KvError> {
        let policies = Policies::new(&self.catalog.latest());
        if policies.is_empty() {
            return Ok(true);
        }
        let shard = self.node.replica_status(group).map(|status| status.descriptor);
        let Some(Found::One(policy)) = shard.map(|d| policies.look(&d.span)) else { return Ok(false) };
        let Some(home) = &policy.home else { return Ok(true) };
        Ok(self.nodes.places().await?.iter().any(|info| info.node == to && info.region == *home))
    }
}
