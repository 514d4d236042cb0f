//! The leases that regions hold on databases with regional autonomy (docs/decisions/0138).
//!
//! ```text
//!   system shard: the ledger --renew--> the region's shard: its mandate --borrow--> a node that is cut off
//!   a schema change: locks the ledger --recall--> empties the mandates, and waits for the borrowers --> commits
//! ```
//! No transaction writes both records: a cut would leave it prepared, with its locks on both sides.
//!
//! Invariants:
//! - each lease of a mandate is in the ledger, with an end that is no earlier, or has ended;
//! - a node's lease ends no later than its region's, and no later than the mandate's `borrowed_until`;
//! - while the ledger has a lease that has not ended, the schema of its database is as in version `since`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::boxed;
use meridian_keys::home::{Home, Kind};
use meridian_keys::{SystemKey, region_leases_key};
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, transact};
use meridian_types::{Duration, Key, Timestamp};
use prost::Message;

use crate::cache::CatalogCache;
use crate::ids::DatabaseId;
use crate::region::Regions;
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogError, CatalogStore};

/// The length of a node's lease from its region. It outlasts a change of leader of the region's shard.
pub const BORROWED_FOR: Duration = Duration::from_secs(5);

/// A region renews a lease after a tenth of its length, or after this time.
const RENEW_AFTER_MAX: Duration = Duration::from_secs(10);

/// The lease of one region on one database. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RegionLease {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(uint32, tag = "2")]
    database: u32,
    /// The first catalog version for which it holds.
    #[prost(uint64, tag = "3")]
    pub(crate) since: u64,
    #[prost(fixed64, tag = "4")]
    until: u64,
    /// The number of the region's renewal that has written it.
    #[prost(uint64, tag = "5")]
    renewal: u64,
}

impl RegionLease {
    pub fn database(&self) -> DatabaseId {
        DatabaseId(self.database)
    }

    /// The end of the lease.
    pub fn until(&self) -> Timestamp {
        Timestamp::from_nanos(self.until)
    }
}

/// The ledger, or the mandate of one region. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Leases {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<RegionLease>,
    /// In a mandate: renewals up to this number come too late.
    #[prost(uint64, tag = "2")]
    renewal: u64,
    /// In a mandate: the end of all leases that nodes have taken from it.
    #[prost(fixed64, tag = "3")]
    borrowed_until: u64,
}

impl CatalogSnapshot {
    /// The databases with regional autonomy, each with its regions and the length of their leases.
    pub fn autonomous(&self) -> impl Iterator<Item = (DatabaseId, &Regions, Duration)> {
        self.regional_databases().filter_map(|database| {
            let regions = database.notes.regions.as_ref()?;
            Some((database.id, regions, regions.autonomy?))
        })
    }

    /// The databases on which a region is to hold leases, with their lengths.
    pub fn autonomous_in(&self, region: &str) -> Vec<(DatabaseId, Duration)> {
        let here = self.autonomous().filter(|(_, regions, _)| regions.all.contains(region));
        here.map(|(database, _, length)| (database, length)).collect()
    }
}

fn mandate_key(region: &str) -> Key {
    Home::of_cluster(region).key(Kind::Leases).finish()
}

fn snapshot(kv: &dyn Kv, single_operation: bool) -> Box<dyn KvTxn> {
    kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation })
}

async fn read(txn: &dyn KvTxn, key: Key) -> Result<Leases, KvError> {
    let stored = txn.get(key, Locking::EXCLUSIVE).await?.unwrap_or_default();
    Leases::decode(stored)
        .map_err(|_| KvError::Internal { detail: "a record of regions' leases is malformed".into() })
}

async fn write(txn: &dyn KvTxn, key: Key, leases: &Leases) -> Result<(), KvError> {
    let value = Some(leases.encode_to_vec()).filter(|bytes| !bytes.is_empty());
    txn.write(vec![KvWrite { key, value: value.map(Into::into) }]).await
}

/// Changes a region's mandate in one transaction, and returns it.
async fn change_mandate(kv: &dyn Kv, region: &str, change: impl Fn(&mut Leases)) -> Result<Leases, KvError> {
    let change = &change;
    transact(kv, Attempts::ONCE, |txn| async move {
        let stored = read(&*txn, mandate_key(region)).await?;
        let mut next = stored.clone();
        change(&mut next);
        if next != stored {
            write(&*txn, mandate_key(region), &next).await?;
        }
        txn.commit().await?;
        Ok(next)
    })
    .await
}

impl Leases {
    /// The leases of all regions, from the system shard.
    #[boxed]
    pub async fn ledger(kv: &dyn Kv) -> Result<Leases, KvError> {
        read(&*snapshot(kv, true), region_leases_key()).await
    }

    /// The leases of one region, from that region.
    #[boxed]
    pub async fn mandate(kv: &dyn Kv, region: &str) -> Result<Leases, KvError> {
        read(&*snapshot(kv, true), mandate_key(region)).await
    }

    /// The end of a region's lease on a database; zero if it has none.
    pub fn end_of(&self, region: &str, database: DatabaseId) -> Timestamp {
        let lease = self.all.iter().find(|lease| lease.region == region && lease.database() == database);
        lease.map_or(Timestamp::ZERO, RegionLease::until)
    }

    /// `true` if this mandate lacks a lease that `catalog` asks for, or has one that is due for renewal.
    pub fn is_due(&self, region: &str, catalog: &CatalogSnapshot, now: Timestamp) -> bool {
        catalog.autonomous_in(region).into_iter().any(|(database, length)| {
            let after = Duration::from_nanos(length.as_nanos() / 10).min(RENEW_AFTER_MAX);
            self.end_of(region, database) + after <= now + length
        })
    }
}

/// A renewal that the ledger has, and the region not yet.
#[derive(Debug)]
pub struct Renewal {
    region: String,
    leases: Leases,
}

impl Renewal {
    /// Enters new leases of a region in the ledger. `mandate` is the region's record, as it was last read. Returns
    /// `None` if `is_alone` finds a pair of sites in the site's record.
    pub async fn begin(
        kv: &dyn Kv,
        catalog: &CatalogCache,
        region: &str,
        mandate: &Leases,
        is_alone: fn(Option<&[u8]>) -> bool,
    ) -> Result<Option<Renewal>, CatalogError> {
        transact(kv, Attempts::ONCE, |txn| async move {
            let stored = read(&*txn, region_leases_key()).await?;
            // Changes of these databases and of the site's role lock the ledger, so a read after the lock misses none.
            let present = snapshot(kv, false);
            let site = present.get(SystemKey::Site.encode(), Locking::PLAIN).await?;
            let version = CatalogStore::version(&*present).await?.version;
            let newest = catalog.newest(version).await?;
            if !is_alone(site.as_deref()) || newest.version() < version {
                return Ok(None);
            }
            let (own, mut all): (Vec<_>, Vec<_>) =
                stored.all.into_iter().partition(|lease| lease.region == region);
            let renewal = own.iter().map(|lease| lease.renewal).fold(mandate.renewal, u64::max) + 1;
            let now = kv.now()?.earliest();
            let renewed = |(database, length): (DatabaseId, Duration)| {
                let last = own.iter().find(|lease| lease.database() == database);
                RegionLease {
                    region: region.to_owned(),
                    database: database.0,
                    since: last.map_or(newest.version(), |last| last.since),
                    until: (now + length).as_nanos().max(last.map_or(0, |last| last.until)),
                    renewal,
                }
            };
            let leases: Vec<RegionLease> = newest.autonomous_in(region).into_iter().map(renewed).collect();
            all.extend(leases.iter().cloned());
            write(&*txn, region_leases_key(), &Leases { all, ..Leases::default() }).await?;
            txn.commit().await?;
            Ok(Some(Renewal {
                region: region.to_owned(),
                leases: Leases { all: leases, renewal, borrowed_until: 0 },
            }))
        })
        .await
    }

    /// Gives the leases to the region, unless a recall or a later renewal has come first.
    #[boxed]
    pub async fn finish(self, kv: &dyn Kv) -> Result<(), KvError> {
        let Leases { all, renewal, .. } = self.leases;
        let install = |mandate: &mut Leases| {
            if mandate.renewal < renewal || has(Bug::LateRenewalCounts) {
                (mandate.all, mandate.renewal) = (all.clone(), renewal);
            }
        };
        change_mandate(kv, &self.region, install).await.map(drop)
    }
}

/// Takes short leases for a node from its region's. None has ended when the call begins.
#[boxed]
pub async fn borrow(kv: &dyn Kv, region: &str) -> Result<Vec<Borrowed>, KvError> {
    let now = kv.now()?.earliest();
    let end = |lease: &RegionLease| match has(Bug::NodeOutlastsRegion) {
        true => now + BORROWED_FOR,
        false => lease.until().min(now + BORROWED_FOR),
    };
    let is_running = |lease: &&RegionLease| lease.until() > now;
    let note = |mandate: &mut Leases| {
        let ends = mandate.all.iter().filter(is_running).map(|lease| end(lease).as_nanos());
        mandate.borrowed_until = ends.fold(mandate.borrowed_until, u64::max);
    };
    let mandate = change_mandate(kv, region, note).await?;
    Ok(mandate
        .all
        .iter()
        .filter(is_running)
        .map(|lease| Borrowed { end: end(lease), of: lease.clone() })
        .collect())
}

/// A node's lease on one database.
#[derive(Clone, Debug)]
pub struct Borrowed {
    /// The lease of its region.
    pub of: RegionLease,
    pub end: Timestamp,
}

/// The end of the leases of one region on some databases.
#[derive(Debug)]
pub struct Recall {
    pub region: String,
    databases: BTreeSet<DatabaseId>,
    renewal: u64,
}

impl Recall {
    /// Takes the leases on these databases out of the ledger, which stays locked. `txn` may commit only after each of
    /// the returned recalls has [finished](Recall::finish).
    #[boxed]
    pub async fn begin(
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        databases: &BTreeSet<DatabaseId>,
    ) -> Result<Vec<Recall>, KvError> {
        let stored = read(txn, region_leases_key()).await?;
        let (recalled, all): (Vec<_>, Vec<_>) =
            stored.all.into_iter().partition(|lease| databases.contains(&lease.database()));
        let now = kv.now()?.earliest();
        if !recalled.is_empty() {
            write(txn, region_leases_key(), &Leases { all, ..Leases::default() }).await?;
        }
        let is_running = |lease: &RegionLease| match has(Bug::LeaseLapsesEarly) {
            true => lease.until() >= now + Duration::from_secs(3_597),
            false => lease.until() >= now,
        };
        // All leases of a region have the number of its last renewal.
        let running: BTreeMap<String, u64> =
            recalled.into_iter().filter(is_running).map(|lease| (lease.region, lease.renewal)).collect();
        Ok(running
            .into_iter()
            .map(|(region, renewal)| Recall { region, databases: databases.clone(), renewal })
            .collect())
    }

    /// Takes the leases away from the region. Returns the time up to which its nodes may still use them.
    #[boxed]
    pub async fn finish(&self, kv: &dyn Kv) -> Result<Timestamp, KvError> {
        let recall = |mandate: &mut Leases| {
            mandate.all.retain(|lease| !self.databases.contains(&lease.database()));
            mandate.renewal = mandate.renewal.max(self.renewal);
        };
        let mandate = change_mandate(kv, &self.region, recall).await?;
        Ok(Timestamp::from_nanos(if has(Bug::BorrowersNotAwaited) { 0 } else { mandate.borrowed_until }))
    }
}

/// Bugs that only tests can switch on, to show that their checks find them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// An hour's lease counts as lapsed after 3 s, like that of a silent node.
    LeaseLapsesEarly,
    NodeOutlastsRegion,
    /// A renewal that a recall has overtaken still reaches the region.
    LateRenewalCounts,
    BorrowersNotAwaited,
}

#[cfg(test)]
use tests::has;

#[cfg(not(test))]
const fn has(_bug: Bug) -> bool {
    false
}
