//! What a cluster keeps about itself: the shard map's first records, the first databases, its nodes; and its settings,
//! which every node reads again and again.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogChange, CatalogError, CatalogStore};
use meridian_keys::SystemKey;
use meridian_kv::Gateway;
use meridian_kv::nodes::{Decommissioned, is_decommissioned, node_record};
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, KvWrite, Locking, transact};
use meridian_node::{Horizons, Node};
use meridian_rpc::admin::NodeAddress;
use meridian_session::ClusterSettings;
use meridian_types::{NodeId, Timestamp};
use tokio::time::Instant;

use crate::Refused;
use crate::bootstrap::first_shards;
use crate::versions::{Versions, seconds};

/// A member that can't reach the system shard for this long at its start gives up waiting quietly and says so.
const PATIENCE: Duration = Duration::from_secs(15);

/// Writes what a new cluster must know of itself, where it is not written yet: the first shards in the shard map (by
/// those that know on which nodes they were made, into an empty map only), the first databases, this node's record.
/// Every node does it at every start; it is a few reads once it is done.
pub(crate) async fn ensure(
    gateway: &Gateway,
    first: Option<Vec<NodeId>>,
    me: &NodeAddress,
    versions: &Versions,
) -> Result<(), Refused> {
    if let Some(first) = first {
        let shards = first_shards(&first);
        retry("write the shard map", || gateway.begin_map(&shards)).await;
    }
    retry("create the first databases", || async {
        // A site of a pair has its catalog already, or copies it.
        if gateway.refresh_site().await?.is_some() {
            return Ok(());
        }
        transact(gateway, Attempts::ONCE, |txn| async move {
            bootstrap(&*txn).await.map_err(kv_error)?;
            txn.commit().await.map(drop)
        })
        .await
    })
    .await;
    write_own(gateway, me, versions).await
}

/// A new cluster has no older build to go back to, so it begins with all gates open.
async fn bootstrap(txn: &dyn KvTxn) -> Result<(), CatalogError> {
    if CatalogStore::bootstrap(txn).await? {
        let upgrade = CatalogChange::Upgrade(meridian_types::Spoken::BUILD.newest);
        CatalogStore::apply(txn, [CatalogChange::BeginChangeLog, upgrade]).await?;
        txn.write(vec![crate::versions::of_new_cluster()]).await?;
    }
    Ok(())
}

/// This node's record, as it is now. A node that is to be no more stays so.
async fn write_own(gateway: &Gateway, me: &NodeAddress, versions: &Versions) -> Result<(), Refused> {
    let (key, record) = (&SystemKey::Node(me.node).encode(), &node_record(me));
    let write = || {
        transact(gateway, Attempts::ONCE, |txn| async move {
            let found = txn.get(key.clone(), Locking::EXCLUSIVE).await?;
            if found.as_deref().is_some_and(is_decommissioned) {
                return txn.commit().await.map(|_| Err(Decommissioned.into()));
            }
            meridian_kv::presence::note_start(gateway, found.as_deref())?;
            let record = match versions.admit(&*txn, record, found.as_ref(), seconds(gateway)?).await? {
                Ok(record) => meridian_kv::lessees::numbered(record, found.as_deref()),
                Err(refused) => return txn.commit().await.map(|_| Err(refused.into())),
            };
            if found.as_ref() != Some(&record) {
                txn.write(vec![KvWrite { key: key.clone(), value: Some(record) }]).await?;
            }
            txn.commit().await.map(|_| Ok(()))
        })
    };
    retry("write the node's record", write).await
}

pub(crate) fn kv_error(error: CatalogError) -> KvError {
    match error {
        CatalogError::Kv(error) => error,
        other => KvError::Internal { detail: other.to_string() },
    }
}

/// Tries until it succeeds: a starting cluster has no leader for a moment.
pub(crate) async fn retry<T, F: Future<Output = Result<T, KvError>>>(
    what: &str,
    mut step: impl FnMut() -> F,
) -> T {
    let start = Instant::now();
    let mut warned = false;
    loop {
        match step().await {
            Ok(done) => return done,
            Err(error) => {
                if !warned && start.elapsed() > PATIENCE {
                    warned = true;
                    tracing::warn!(%error, "still trying to {what}");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Keeps the cluster's settings fresh, and does what the settings say.
pub(crate) async fn heed_settings(
    settings: Arc<ClusterSettings>,
    gateway: Gateway,
    horizons: Arc<Horizons>,
    node: Arc<Node>,
    pin: impl Fn(&Horizons),
) {
    // Retentions count back from the last reading, because a pin or a longer `gc.ttl` may have come since.
    let mut last_read = Timestamp::ZERO;
    let set_ceilings = |last_read: Timestamp| {
        let (all, dropped) = gateway.horizon_ceilings();
        horizons.set_ceilings(all.min(gateway.trusted_ceiling()).min(last_read), dropped);
    };
    loop {
        let asked = Kv::now(&gateway).map_or(last_read, |now| now.earliest());
        let read = settings.refresh(&gateway).await;
        set_ceilings(last_read);
        pin(&horizons);
        match read {
            // Defaults could let versions go that the stored settings keep.
            Ok(()) if !settings.is_complete() => {}
            Ok(()) => {
                let (pins, limits) = settings.backup_pins(&gateway);
                horizons.pin_for_backups(pins.oldest(limits));
                horizons.set_retention(settings.gc_ttl());
                horizons.set_dropped_retention(settings.dropped_ttl());
                last_read = asked;
                set_ceilings(last_read);
            }
            Err(error) => tracing::debug!(%error, "cluster settings could not be read"),
        }
        node.keep_pages(settings.cache_percent());
        node.limit_copies(settings.copy_rate());
        node.archive_logs_for(settings.lost_after());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
