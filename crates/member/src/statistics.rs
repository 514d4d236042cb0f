//! Fetches the values of statistics that are stored with their rows, so that no plan waits for them.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogCache, CatalogStore};
use meridian_kv::{Gateway, ROOT_GROUP};
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions};
use meridian_node::Node;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two looks at the catalog's version.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A region that takes longer must not hold up the tables of others.
const FETCH_WITHIN: Duration = Duration::from_secs(2);

/// The pause before values that were not found are asked for again.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause between two sweeps.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Runs for as long as the node does.
pub(crate) async fn fetch(gateway: Gateway, catalog: Arc<CatalogCache>, node: Arc<Node>) {
    let (mut version, mut retry_at, mut swept) = (0, None::<Instant>, Instant::now());
    loop {
        sleep(LOOK_EVERY).await;
        if !gateway.geography().spans_regions() {
            continue;
        }
        if swept.elapsed() >= SWEEP_EVERY && node.leads(ROOT_GROUP) && gateway.site_role().writes() {
            swept = Instant::now();
            sweep(&gateway).await;
        }
        if catalog.version() == version && retry_at.is_none_or(|at| Instant::now() < at) {
            continue;
        }
        let snapshot = catalog.latest();
        let tables: Vec<_> = snapshot
            .regional_databases()
            .flat_map(|database| snapshot.database_tables(database.id))
            .cloned()
            .collect();
        let mut is_whole = true;
        for table in &tables {
            is_whole &= matches!(
                timeout(FETCH_WITHIN, snapshot.fetch_statistics(&gateway, table)).await,
                Ok(Ok(true))
            );
        }
        (version, retry_at) = (snapshot.version(), (!is_whole).then(|| Instant::now() + RETRY_AFTER));
    }
}

async fn sweep(gateway: &Gateway) {
    let txn = gateway.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
    let Ok(catalog) = CatalogStore::load(&*txn).await else { return };
    if let Err(error) = catalog.sweep_homes(gateway, &*txn).await {
        tracing::debug!(%error, "the values of dropped tables stay for now");
    }
}
