//! What a node does every second for the shards that it leads.
//!
//! - Leaders follow their clients: a shard that another node asks for nearly alone is given to that
//!   node, while the cluster setting `leaders.follow_clients` is on. Rows that are at home in a region are led there.
//! - A shard splits at the key that halves its load if threads wait for its lock. All other load is the placer's matter.
//! - Both changes need capacity to spare at the node that is to do the work.
//! - Shards of GLOBAL tables close timestamps ahead (`global.rs`). The gateway learns which replicas here are current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::CatalogCache;
use meridian_kv::{ClusterAdmin, Gateway, NodeAdmin, Urgency};
use meridian_kv_api::{Cluster as _, Kv, KvError};
use meridian_node::{Node, Remedy};
use meridian_placement::{Followed, Place, has_spare_capacity, part_of_share, share_processors};
use meridian_session::ClusterSettings;
use meridian_types::{GroupId, Key, NodeId, Span, Timestamp};
use tokio::time::Instant;

use crate::global::{Global, own_replicas};
use crate::placement::place;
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

/// The findings of one look, so that it asks once for all shards.
struct Look {
    at: Timestamp,
    /// The work of all leaders here.
    all_work: Option<u64>,
    /// The shares of other nodes.
    shares: BTreeMap<NodeId, Option<u64>>,
}

impl Leading {
    /// Looks after them for as long as the node runs.
    pub(crate) async fn run(self) {
        let (mut global, mut followed, begun) = (Global::default(), Followed::default(), Instant::now());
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
            let at = Timestamp::from_nanos(begun.elapsed().as_nanos() as u64);
            let mut look = Look { at, all_work: None, shares: BTreeMap::new() };
            for (group, remedy) in self.node.look_at_load(rows_max) {
                let eased = match remedy {
                    Remedy::Split(key) => self.split(group, key).await,
                    Remedy::LeadFrom(to) if self.settings.leaders_follow_clients() => {
                        self.follow(group, to, &mut look, &mut followed).await
                    }
                    Remedy::LeadFrom(_) => Ok(()),
                };
                if let Err(error) = eased {
                    tracing::debug!(group = group.get(), %error, "a busy shard stays as it is");
                }
            }
        }
    }

    /// The halves stay here, so a split gains only the capacity that this node has to spare.
    async fn split(&self, group: GroupId, at: Key) -> Result<(), KvError> {
        if has_spare_capacity(self.node.load_share()) {
            self.cluster.split_near(at, Urgency::ForLoad).await?;
            tracing::info!(group = group.get(), "threads have queued for a shard, and it was split");
        }
        Ok(())
    }

    /// Hands a shard over to its clients' node, if its policy allows that and the node has room for it.
    async fn follow(
        &self,
        group: GroupId,
        to: NodeId,
        look: &mut Look,
        followed: &mut Followed,
    ) -> Result<(), KvError> {
        let Some(status) = self.node.replica_status(group) else { return Ok(()) };
        let places = self.nodes.places().await?;
        let place_of = |node: NodeId| places.iter().find(|report| report.node == node).map(place);
        let (Some(here), Some(there)) = (place_of(self.cluster.local_node()), place_of(to)) else {
            return Ok(());
        };
        if !self.may_lead(&status.descriptor.span, &there) {
            return Ok(());
        }
        let all_work = *look.all_work.get_or_insert_with(|| self.node.led_work());
        let part = part_of_share(self.node.load_share(), status.work.micros, all_work);
        if !share_processors(&here, &there, places.len()) {
            let share = match look.shares.get(&to).copied() {
                Some(known) => known,
                None => self.nodes.load_share(to).await,
            };
            look.shares.insert(to, share);
            if !followed.has_room(to, share, part, look.at) {
                return Ok(());
            }
        }
        self.cluster.lead_from(group, to).await?;
        followed.note(to, part, look.at);
        tracing::info!(group = group.get(), to = to.get(), "leadership follows the clients");
        Ok(())
    }

    /// Whether the policy of a shard lets a node at this place lead it.
    fn may_lead(&self, shard: &Span, place: &Place) -> bool {
        let policies = Policies::new(&self.catalog.latest());
        if policies.is_empty() {
            return true;
        }
        let Found::One(policy) = policies.look(shard) else { return false };
        policy.home.as_ref().is_none_or(|home| place.region == *home)
    }
}
