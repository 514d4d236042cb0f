//! Writes many changes of shards into the shard map by one transaction at a time.
//!
//! New tables split and move dozens of neighbouring shards at once. A transaction for each would hold its locks for
//! several round trips to the system shard, and all would wait for each other.

use bytes::Bytes;
use meridian_kv_api::{KvError, KvWrite};
use meridian_types::GroupId;
use parking_lot::Mutex;

use crate::annotations::Annotation;
use crate::gateway::Gateway;
use crate::repair::{Attempts, settle_all_in_map};
use crate::shard_update::ShardUpdate;

/// A descriptor, and the group that an automatic split has made with it.
type Entry = (ShardUpdate, Option<GroupId>);

/// Invariant: an entry leaves the queue only once the map has it.
#[derive(Default)]
pub(crate) struct MapQueue {
    waiting: Mutex<Vec<Entry>>,
    /// Held by the one writer.
    turn: tokio::sync::Mutex<()>,
}

impl Gateway {
    /// Returns once the map has the descriptor.
    pub(crate) async fn publish_together(&self, update: ShardUpdate) -> Result<(), KvError> {
        self.core.map_queue.waiting.lock().push((update, None));
        self.write_queue().await
    }

    /// If this fails, the next writer of the queue or the next lookup repairs the map.
    pub(crate) fn publish_later(&self, updates: Vec<ShardUpdate>, automatic: Option<GroupId>) {
        let entry = |update: ShardUpdate| {
            let made = automatic.filter(|group| *group == update.descriptor().group);
            (update, made)
        };
        self.core.map_queue.waiting.lock().extend(updates.into_iter().map(entry));
        let gateway = self.clone();
        self.core.background(async move {
            if let Err(error) = gateway.write_queue().await {
                tracing::info!(%error, "new shards are not in the shard map yet");
            }
        });
    }

    async fn write_queue(&self) -> Result<(), KvError> {
        let queue = &self.core.map_queue;
        let _turn = queue.turn.lock().await;
        let batch: Vec<Entry> = queue.waiting.lock().clone();
        if batch.is_empty() {
            return Ok(());
        }
        let (mut updates, mut notes) = (Vec::new(), Vec::new());
        for (update, made) in &batch {
            updates.push(update.descriptor().clone());
            if let Some(group) = made {
                notes.push(KvWrite {
                    key: Annotation::Automatic.key(*group),
                    value: Some(Bytes::from_static(b"true")),
                });
            }
        }
        let mut attempts = Attempts::of(self);
        loop {
            let txn = attempts.begin();
            let written = async {
                settle_all_in_map(&*txn, &updates).await?;
                txn.write(notes.clone()).await
            };
            let written = written.await;
            if attempts.end(&*txn, written).await? {
                queue.waiting.lock().drain(..batch.len());
                return Ok(());
            }
        }
    }
}
