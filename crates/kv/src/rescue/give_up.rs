//! The store's steps of giving up the shards that have no replica left (docs/decisions/0057).

use async_trait::boxed;
use meridian_kv_api::KvError;
use meridian_paxos::MemberKind;
use meridian_shard::ShardDescriptor;
use meridian_types::{NodeId, Span, Timestamp};

use super::{LEAP, Replicas, keys, plan};
use crate::admin::ClusterAdmin;
use crate::membership::unavailable;

fn is_stored(span: &Span, replicas: &Replicas) -> bool {
    replicas.iter().any(|(_, status)| status.descriptor.span.overlaps(span))
}

impl ClusterAdmin {
    /// The losses of the shards that can be brought back, in words, and the keys of the others.
    ///
    /// # Errors
    /// As for [`ClusterAdmin::recover_from`].
    #[boxed]
    pub async fn losses_without(&self, lost: &[NodeId]) -> Result<(Vec<String>, Vec<Span>), KvError> {
        let known = self.nodes.nodes().await?;
        for node in lost {
            // An earlier run may have barred it.
            if known.iter().all(|info| info.node != *node)
                && !crate::nodes::gone(&self.gateway).await?.contains(node)
            {
                return unavailable(format!("there is no node {node}"));
            }
        }
        let mut plan = plan(&self.survivors(lost).await?, lost);
        plan.check_map()?;
        let gone = std::mem::take(&mut plan.gone);
        Ok((plan.words(self.latest_if_sure()), gone))
    }

    /// Brings back the shards that have a voter, lists all shards of the survivors in the map, and bars the lost nodes.
    ///
    /// # Errors
    /// As for [`ClusterAdmin::recover_from`].
    #[boxed]
    pub async fn go_on_without(&self, lost: &[NodeId]) -> Result<(), KvError> {
        self.carry_out(&plan(&self.survivors(lost).await?, lost), lost).await
    }

    /// Descriptors for new shards on this node, in the place of those whose members are all lost. The history is cut.
    ///
    /// # Errors
    /// Some keys without a voter have a replica left, or a member that is not named as lost.
    #[boxed]
    pub async fn replacements(&self, lost: &[NodeId]) -> Result<Vec<ShardDescriptor>, KvError> {
        let (replicas, map) = (self.survivors(lost).await?, self.descriptors().await?);
        let generation = LEAP + map.iter().map(|shard| shard.generation).max().unwrap_or_default();
        let mut new = Vec::new();
        for span in plan(&replicas, lost).gone {
            // The nodes are asked one after another, so only the map proves that no shard has slipped through.
            let mut members =
                map.iter().filter(|shard| shard.span.overlaps(&span)).flat_map(|shard| &shard.replicas);
            if is_stored(&span, &replicas) || members.any(|(node, _)| !lost.contains(node)) {
                return unavailable(format!(
                    "{}: they have a member that is not lost, so no rows were given up",
                    keys(&span)
                ));
            }
            let replicas = vec![(self.gateway.core.node, MemberKind::Voter)];
            new.push(ShardDescriptor { group: self.new_group().await?, span, generation, replicas });
        }
        if !new.is_empty() {
            self.gateway.cut_history(Timestamp::ZERO).await?;
        }
        Ok(new)
    }
}
