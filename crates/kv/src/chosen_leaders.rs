//! The leaders that operators have chosen. The placer leaves them where they are when it evens out idle shards.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use meridian_kv_api::KvError;
use meridian_types::{GroupId, NodeId};
use serde_json::Value;

use crate::admin::ClusterAdmin;
use crate::annotations::{self, Annotation};

impl ClusterAdmin {
    /// Writes in the background, since the hand-over has succeeded whether or not the system shard takes the note.
    pub(crate) fn note_chosen_leader(&self, group: u64, node: NodeId) {
        let (gateway, note) = (self.gateway.clone(), Value::from(node.get()));
        self.gateway.core.background(async move {
            if let Err(error) =
                annotations::put(&gateway, Annotation::Leader, GroupId::new(group), &note).await
            {
                tracing::info!(group, %error, "the choice of a leader is not recorded");
            }
        });
    }

    /// The last choice for each shard that has had one.
    ///
    /// # Errors
    /// The system shard cannot be read.
    pub fn chosen_leaders(&self) -> BoxFuture<'_, Result<BTreeMap<GroupId, NodeId>, KvError>> {
        Box::pin(async move {
            let decode =
                |(group, note): (GroupId, Value)| Some((group, NodeId::new(note.as_u64()?.try_into().ok()?)));
            Ok(annotations::all(&self.gateway, Annotation::Leader)
                .await?
                .into_iter()
                .filter_map(decode)
                .collect())
        })
    }
}
