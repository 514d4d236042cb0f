//! Scripted interleavings of renewals, borrowers and schema changes. In each, no node may still have a lease on the old
//! schema when a change commits.

use std::cell::Cell;
use std::sync::Arc;

use meridian_kv_api::{MemoryKv, ReadWriteOptions};

use super::*;
use crate::{AutonomyScope, CatalogChange, DEFAULT_DATABASE, DatabaseDesc, Part};

const REGION: &str = "europe";
const HOUR: Duration = Duration::from_secs(3_600);

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

pub(super) fn has(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// A store, and the catalog of a node in the region.
struct World {
    kv: MemoryKv,
    node: CatalogCache,
}

impl World {
    async fn new() -> World {
        let kv = MemoryKv::manual(Timestamp::from_nanos(1_000_000_000));
        let txn = kv.begin(ReadWriteOptions::default());
        CatalogStore::bootstrap(&*txn).await.unwrap();
        let catalog = CatalogStore::load(&*txn).await.unwrap();
        let mut database = DatabaseDesc::clone(catalog.database_by_id(DEFAULT_DATABASE).unwrap());
        database.notes.regions = Some(Regions { autonomy: Some(HOUR), ..Regions::new(REGION.into()) });
        CatalogStore::apply(&*txn, [CatalogChange::ReplaceDatabase(database)]).await.unwrap();
        txn.commit().await.unwrap();
        World { node: CatalogCache::new(Arc::new(kv.clone()), Duration::from_secs(3)), kv }
    }

    async fn renewal(&self) -> Renewal {
        let mandate = Leases::mandate(&self.kv, REGION).await.unwrap();
        Renewal::begin(&self.kv, &self.node, REGION, &mandate, |_| true).await.unwrap().unwrap()
    }

    /// A world whose region has held its lease for so long, while the node has not read the catalog.
    async fn cut_off_for(time: Duration) -> World {
        let world = World::new().await;
        world.renewal().await.finish(&world.kv).await.unwrap();
        world.kv.advance(time);
        world
    }

    /// `true` if the node serves the database after it has asked its region.
    async fn borrow(&self) -> bool {
        self.node.stand_alone(&borrow(&self.kv, REGION).await.unwrap());
        self.serves()
    }

    fn serves(&self) -> bool {
        self.node.try_acquire_in(Some("defaultdb")).unwrap().is_some()
    }

    /// Does all that precedes the commit of a change. Returns `false` if that has to wait for the region.
    async fn recall(&self, reaches_region: bool) -> bool {
        let txn = self.kv.begin(ReadWriteOptions::default());
        for recall in Recall::begin(&self.kv, &*txn, &BTreeSet::from([DEFAULT_DATABASE])).await.unwrap() {
            if !reaches_region {
                txn.rollback().await;
                return false;
            }
            let until = recall.finish(&self.kv).await.unwrap();
            self.kv.advance(
                until.since(self.kv.now().unwrap().earliest().min(until)) + Duration::from_millis(1),
            );
        }
        txn.commit().await.unwrap();
        true
    }
}

async fn change_waits_for_an_absent_region() -> bool {
    let world = World::cut_off_for(Duration::from_secs(10)).await;
    assert!(world.borrow().await);
    assert!(world.node.try_acquire_in(Some("postgres")).unwrap().is_none(), "it has no autonomy");
    !world.recall(false).await
}

async fn node_stops_with_its_region() -> bool {
    let world = World::cut_off_for(HOUR.saturating_sub(Duration::from_secs(1))).await;
    assert!(world.borrow().await);
    world.kv.advance(Duration::from_secs(2));
    assert!(world.recall(false).await, "the lease has ended");
    !world.serves() && !world.borrow().await
}

async fn late_renewal_is_refused() -> bool {
    let world = World::new().await;
    let renewal = world.renewal().await;
    assert!(world.recall(true).await);
    renewal.finish(&world.kv).await.unwrap();
    world.kv.advance(Duration::from_secs(10));
    !world.borrow().await
}

async fn change_waits_for_borrowers() -> bool {
    let world = World::cut_off_for(Duration::from_secs(10)).await;
    assert!(world.borrow().await && world.recall(true).await);
    !world.serves() && !world.borrow().await
}

async fn is_safe(against: Bug) -> bool {
    match against {
        Bug::LeaseLapsesEarly => change_waits_for_an_absent_region().await,
        Bug::NodeOutlastsRegion => node_stops_with_its_region().await,
        Bug::LateRenewalCounts => late_renewal_is_refused().await,
        Bug::BorrowersNotAwaited => change_waits_for_borrowers().await,
    }
}

#[tokio::test]
async fn no_node_outlasts_a_change_and_each_planted_bug_is_found() {
    for bug in
        [Bug::LeaseLapsesEarly, Bug::NodeOutlastsRegion, Bug::LateRenewalCounts, Bug::BorrowersNotAwaited]
    {
        assert!(is_safe(bug).await, "{bug:?}");
        PLANTED.set(Some(bug));
        assert!(!is_safe(bug).await, "{bug:?} is not found");
        PLANTED.set(None);
    }
}

#[tokio::test]
async fn a_region_renews_after_a_recall_and_a_pair_of_sites_grants_nothing() {
    let world = World::cut_off_for(Duration::from_secs(1)).await;
    let (kv, catalog) = (&world.kv, world.node.latest());
    let is_due = async || {
        Leases::mandate(kv, REGION).await.unwrap().is_due(REGION, &catalog, kv.now().unwrap().earliest())
    };
    assert!(!is_due().await && world.recall(true).await && is_due().await);
    assert!(Renewal::begin(kv, &world.node, REGION, &Leases::default(), |_| false).await.unwrap().is_none());
    assert!(Leases::ledger(kv).await.unwrap().all.is_empty());
    world.renewal().await.finish(kv).await.unwrap();
    assert!(!is_due().await);
}

#[tokio::test]
async fn only_changes_of_the_schema_wait_for_regions() {
    let catalog = World::new().await.node.acquire().await.unwrap().snapshot().clone();
    let scope = |name: &str, change: fn(&mut DatabaseDesc)| {
        let mut database = DatabaseDesc::clone(catalog.database(name).unwrap());
        change(&mut database);
        let scope = AutonomyScope::of(&[CatalogChange::ReplaceDatabase(database)], &catalog);
        (scope.schema.len(), scope.rights.len())
    };
    assert_eq!(scope("defaultdb", |d| d.owner = "ann".into()), (0, 1));
    assert_eq!(scope("defaultdb", |d| d.notes.comment(Part::Whole, Some("x".into()))), (1, 0));
    assert_eq!(scope("postgres", |d| d.name = "other".into()), (0, 0));
}
