//! A node's means for schema changes in a cluster with far regions (docs/decisions/0137): the last list of lessees, a
//! stock of ids, and the messages to the lessees.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use meridian_keys::Counter;
use meridian_kv_api::{
    ChangeAttempt, FAR_ROUND_TRIP, Geography, Kv, KvError, KvTxn, Lessee, LockWait, Locking,
};
use meridian_rpc::admin::CatalogNews;
use meridian_types::Timestamp;
use parking_lot::Mutex;

use crate::admin::ClusterAdmin;
use crate::limits::ID_BLOCK;
use crate::planted::Planted;
use crate::{lessees, nodes};

/// Ids taken at once where the counter may be far away: enough for a long migration.
const FAR_ID_BLOCK: u64 = 256;

/// The answers of the system shard that a node keeps for its next schema change.
#[derive(Default)]
pub(crate) struct Stock {
    lessees: Mutex<Vec<Lessee>>,
    /// The next block of each counter, with the site's epoch.
    spares: Mutex<BTreeMap<Counter, (u64, Range<u64>)>>,
}

impl Stock {
    pub(crate) fn take_spare(&self, counter: Counter, epoch: u64) -> Option<Range<u64>> {
        self.spares.lock().remove(&counter).filter(|(of, _)| *of == epoch).map(|(_, block)| block)
    }
}

impl ClusterAdmin {
    fn has_far_nodes(&self) -> bool {
        self.gateway.core.spans_regions() && self.gateway.core.farthest_round_trip() >= FAR_ROUND_TRIP
    }

    /// The number of ids to take from a counter at once.
    pub(crate) fn id_block(&self, counter: Counter) -> u64 {
        let is_of_schema = matches!(counter, Counter::Descriptor | Counter::Job);
        if is_of_schema && self.has_far_nodes() { FAR_ID_BLOCK } else { ID_BLOCK.get() }
    }

    /// Fetches whatever the stock lacks. Does nothing unless some nodes are far away.
    ///
    /// # Errors
    /// The system shard can't be reached.
    pub fn restock(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if !self.has_far_nodes() || !self.gateway.site_role().writes() {
                return Ok(());
            }
            for counter in [Counter::Descriptor, Counter::Job] {
                let (epoch, is_there) =
                    (self.gateway.site_epoch(), self.stock.spares.lock().contains_key(&counter));
                if !is_there {
                    let block = self.fetch_ids(counter).await?;
                    self.stock.spares.lock().insert(counter, (epoch, block));
                }
            }
            self.usable_lessees().await.map(drop)
        })
    }

    /// See [`meridian_kv_api::Cluster::known_lessees`]. A list that is of no use is read again.
    pub(crate) async fn usable_lessees(&self) -> Result<Option<Vec<Lessee>>, KvError> {
        let core = &self.gateway.core;
        let hears = |lessee: &Lessee| {
            lessee.started.is_some()
                && !lessee.is_suspended
                && (lessee.node == core.node || core.client.is_live(lessee.node))
        };
        let is_usable = |all: &Vec<Lessee>| !all.is_empty() && all.iter().all(hears);
        let mut known = self.stock.lessees.lock().clone();
        if !is_usable(&known) {
            known = lessees::among(&nodes::records(&self.gateway).await?);
            self.stock.lessees.lock().clone_from(&known);
        }
        Ok(Some(known).filter(is_usable))
    }

    /// See [`meridian_kv_api::Cluster::lock_lessees`].
    pub(crate) async fn locked_lessees(
        &self,
        txn: &dyn KvTxn,
        wait: LockWait,
    ) -> Result<Vec<Lessee>, KvError> {
        let found = lessees::among(&nodes::records_in(txn, Locking { wait, ..Locking::SHARED }).await?);
        let mut known = self.stock.lessees.lock();
        if !self.gateway.core.has(Planted::LesseesNotCompared) {
            *known = found;
        }
        Ok(known.clone())
    }

    /// See [`meridian_kv_api::Cluster::tell_lessees`].
    pub(crate) async fn fence_lessees(&self, lessees: &[Lessee], at: Timestamp) -> Result<(), KvError> {
        let told =
            lessees.iter().map(|lessee| self.nodes.publish_catalog(lessee.node, CatalogNews::Fence(at)));
        join_all(told).await.into_iter().collect()
    }

    /// See [`meridian_kv_api::Cluster::tell_outcome`].
    pub(crate) fn send_outcome(&self, lessees: &[Lessee], attempt: ChangeAttempt, has_committed: bool) {
        let (core, ChangeAttempt { at, version, records }) = (&self.gateway.core, attempt);
        let news = match has_committed || core.has(Planted::FailedAttemptIsAdopted) {
            true => CatalogNews::Records { version, records },
            false => CatalogNews::Withdrawn(at),
        };
        for node in lessees.iter().map(|lessee| lessee.node).filter(|node| *node != core.node) {
            let (nodes, news) = (Arc::clone(&self.nodes), news.clone());
            core.background(async move {
                if let Err(error) = nodes.publish_catalog(node, news).await {
                    tracing::debug!(node = node.get(), %error, "a node has missed the outcome of a schema change");
                }
            });
        }
    }
}
