//! Tells the cluster that `meridian salvage` has changed rows of this node, which no incremental backup would notice.

use std::sync::Arc;
use std::time::Duration;

use meridian_keys::local::NODE_SALVAGED;
use meridian_kv::Gateway;
use meridian_storage::{Durability, Engine, Family, WriteBatch};

/// Tries until the site writes. The node's own note goes last, so a crash only repeats the report.
pub(crate) async fn report(log: Arc<dyn Engine>, gateway: Gateway) {
    if !matches!(log.get(Family::Node, NODE_SALVAGED), Ok(Some(_))) {
        return;
    }
    while let Err(error) = meridian_schema::note_salvage(&gateway).await {
        tracing::debug!(%error, "the salvage is not recorded yet");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let mut batch = WriteBatch::new();
    batch.delete(Family::Node, NODE_SALVAGED);
    if let Err(error) = log.write(batch, Durability::Synced) {
        tracing::warn!(%error, "the salvage will be reported again at the next start");
    }
}
