//! A copy of the shard map at each node that has a replica of it. A shard whose replicas are all gone is in no node's
//! list of replicas, and only the map still names it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_kv::{Gateway, ROOT_GROUP};
use meridian_node::Node;
use meridian_shard::{ReplicaStatus, ShardDescriptor};
use meridian_types::Span;
use parking_lot::Mutex;

/// The pause between two reads of a small map.
const READ_EVERY: Duration = Duration::from_secs(2);

/// Each shard lengthens the pause by this much, which bounds the share of the processor.
const PAUSE_PER_SHARD: Duration = Duration::from_millis(1);

/// The map as of a few seconds ago.
#[derive(Default)]
pub(crate) struct ShardMap(Mutex<Arc<Vec<ShardDescriptor>>>);

impl ShardMap {
    /// Reads the local replica again and again. That needs no quorum and no message.
    pub(crate) async fn follow(self: Arc<Self>, node: Arc<Node>, gateway: Gateway) {
        loop {
            let shards = self.0.lock().len() as u32;
            tokio::time::sleep(READ_EVERY + PAUSE_PER_SHARD * shards).await;
            let read = match node.replica_status(ROOT_GROUP) {
                Some(root) => gateway.local_map(root.safe_time).await,
                None => Ok(Vec::new()),
            };
            match read {
                Ok(map) => *self.0.lock() = Arc::new(map),
                Err(error) => tracing::debug!(%error, "the copy of the shard map stays as it is"),
            }
        }
    }

    /// The shards with keys in `within` that are not among `replicas`.
    pub(crate) fn others(&self, replicas: &[ReplicaStatus], within: &Span) -> Vec<ShardDescriptor> {
        let map = self.0.lock().clone();
        let here: BTreeSet<_> = replicas.iter().map(|replica| replica.descriptor.group).collect();
        map.iter()
            .filter(|shard| shard.span.overlaps(within) && !here.contains(&shard.group))
            .cloned()
            .collect()
    }
}
