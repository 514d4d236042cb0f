//! A node's background work for regions: its stock for schema changes, the renewal of its region's leases, and its own
//! leases while the region is cut off (docs/decisions/0137, 0138). In a cluster of one region it sends no message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::autonomy::{self, Leases, Renewal};
use meridian_catalog::{CatalogCache, CatalogError};
use meridian_kv::{ClusterAdmin, Gateway, is_alone_site, lessees};
use meridian_kv_api::{Kv, KvError};
use meridian_rpc::admin::{NodeAddress, RegionAutonomy};
use meridian_types::{Gate, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

const RESTOCK_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A node borrows again once its lease from the region is so old.
const BORROW_EVERY: Duration = Duration::from_secs(1);
/// A step that takes longer has met a cut. Giving it up ends its locks.
const STEP_WITHIN: Duration = Duration::from_secs(4);
/// How often a node reads the ledger for its status.
const LEDGER_EVERY: Duration = Duration::from_secs(5);
/// A region that lacks a lease for so long is reported. Each schema change takes the leases away for a moment.
const UNLEASED_MAX: Duration = Duration::from_secs(30);

/// The regions' leases, as one node keeps and knows them.
pub(crate) struct Autonomy {
    /// Without the site's gate, whose lease may be the one to be extended.
    gateway: Gateway,
    catalog: Arc<CatalogCache>,
    node: NodeId,
    region: String,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The end of each region's first lease to end, and when it last had all of its leases.
    regions: BTreeMap<String, (Timestamp, Instant)>,
    /// The end of the region's leases from which this node has last borrowed.
    borrowed_from: Timestamp,
}

/// Keeps a node ready for schema changes between far regions.
pub(crate) async fn keep_stock(gateway: Gateway, cluster: Arc<ClusterAdmin>, catalog: Arc<CatalogCache>) {
    let mut numbers_starts = false;
    loop {
        if gateway.geography().spans_regions() && catalog.latest().has(Gate::Regions4) {
            numbers_starts = numbers_starts || lessees::number_starts(&gateway).await.is_ok();
            if let Err(error) = cluster.restock().await {
                tracing::debug!(%error, "the stock for schema changes stays as it is");
            }
        }
        sleep(RESTOCK_EVERY).await;
    }
}

impl Autonomy {
    pub(crate) fn new(gateway: &Gateway, catalog: Arc<CatalogCache>, me: &NodeAddress) -> Self {
        Autonomy {
            gateway: gateway.ungated(),
            catalog,
            node: me.node,
            region: me.region.clone(),
            known: Mutex::default(),
        }
    }

    /// Runs for ever. A renewal that hangs at a cut does not delay the borrowing.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_renewing(), self.keep_borrowing(), self.keep_reading());
    }

    fn is_wanted_here(&self) -> bool {
        !self.catalog.latest().autonomous_in(&self.region).is_empty()
    }

    async fn pause(&self) {
        sleep(if self.is_wanted_here() { LOOK_EVERY } else { RESTOCK_EVERY }).await;
    }

    async fn keep_renewing(&self) {
        loop {
            self.pause().await;
            if self.is_wanted_here()
                && !self.catalog.is_lease_ending()
                && let Ok(Err(error)) = timeout(STEP_WITHIN, self.renew()).await
            {
                tracing::debug!(%error, "the region's leases were not renewed");
            }
        }
    }

    async fn renew(&self) -> Result<(), CatalogError> {
        let (kv, region) = (&self.gateway, self.region.as_str());
        // One node suffices. Two that disagree on the live nodes only renew twice.
        let first = kv.geography().nodes_in(region).first().copied();
        if first.is_some_and(|first| first != self.node) {
            return Ok(());
        }
        let mandate = Leases::mandate(kv, region).await?;
        if mandate.is_due(region, &self.catalog.latest(), kv.now()?.earliest())
            && let Some(renewal) = Renewal::begin(kv, &self.catalog, region, &mandate, is_alone_site).await?
        {
            renewal.finish(kv).await?;
        }
        Ok(())
    }

    async fn keep_borrowing(&self) {
        loop {
            self.pause().await;
            while self.is_wanted_here() && self.catalog.is_lease_ending() {
                let is_borrowed = matches!(timeout(STEP_WITHIN, self.borrow()).await, Ok(Ok(())));
                sleep(if is_borrowed { BORROW_EVERY } else { LOOK_EVERY }).await;
            }
        }
    }

    async fn borrow(&self) -> Result<(), KvError> {
        let leases = autonomy::borrow(&self.gateway, &self.region).await?;
        // A statement that has a schema lease does not look at the site's, which therefore comes first.
        if let Some(end) = leases.iter().map(|lease| lease.end).max() {
            self.gateway.hold_site_in_region(end);
        }
        self.catalog.stand_alone(&leases);
        self.known.lock().borrowed_from =
            leases.iter().map(|lease| lease.of.until()).min().unwrap_or_default();
        Ok(())
    }

    async fn keep_reading(&self) {
        loop {
            sleep(LEDGER_EVERY).await;
            let catalog = self.catalog.latest();
            let has_autonomy = catalog.autonomous().next().is_some();
            let ledger =
                if has_autonomy { Leases::ledger(&self.gateway).await } else { Ok(Leases::default()) };
            let (Ok(ledger), Ok(now)) = (ledger, self.gateway.now()) else { continue };
            let mut ends: BTreeMap<String, Timestamp> = BTreeMap::new();
            for (database, regions, _) in catalog.autonomous() {
                for region in &regions.all {
                    let end = ends.entry(region.clone()).or_insert(Timestamp::MAX);
                    *end = ledger.end_of(region, database).min(*end);
                }
            }
            let mut known = self.known.lock();
            let dated = |(region, end): (String, Timestamp)| {
                let last = known.regions.get(&region).filter(|_| end < now.earliest());
                let leased = last.map_or_else(Instant::now, |(_, leased)| *leased);
                (region, (end, leased))
            };
            let regions = ends.into_iter().map(dated).collect();
            known.regions = regions;
        }
    }

    /// The regions' leases for the node's status.
    pub(crate) fn describe(&self) -> Vec<RegionAutonomy> {
        let stands_alone = self.catalog.regional_guard(None).is_some()
            && self.catalog.lease_left() == meridian_types::Duration::ZERO;
        let known = self.known.lock();
        if stands_alone {
            return vec![RegionAutonomy {
                region: self.region.clone(),
                until: known.borrowed_from,
                stands_alone,
            }];
        }
        let now = self.gateway.now().map_or(Timestamp::ZERO, |now| now.earliest());
        let described = |(region, (end, leased)): (&String, &(Timestamp, Instant))| {
            let until = if *end > now {
                *end
            } else {
                (leased.elapsed() > UNLEASED_MAX).then_some(Timestamp::ZERO)?
            };
            Some(RegionAutonomy { region: region.clone(), until, stands_alone })
        };
        known.regions.iter().filter_map(described).collect()
    }
}
