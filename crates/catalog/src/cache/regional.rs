//! The catalog of a node that is cut off from the system shard, and has leases from its region (docs/decisions/0138).
//!
//! Such a lease holds for one database, so only callers that name their database get it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_kv_api::KvError;
use meridian_types::{Duration, ReadMostly};

use super::version::Version;
use super::{CatalogCache, CatalogGuard, CommitPermit, FOLLOW_PAUSE, REFRESHES_PER_LEASE};
use crate::autonomy::Borrowed;

/// A node's leases from its region. They are dropped at its next refresh.
#[derive(Default)]
pub(super) struct Regional {
    /// `versions` is not empty.
    is_used: AtomicBool,
    /// By the name of the database. Locked after the cache's state.
    versions: ReadMostly<BTreeMap<String, Arc<Version>>>,
}

impl CatalogCache {
    /// The rest of the schema lease, whatever its fences.
    pub fn lease_left(&self) -> Duration {
        let end = self.state.read().newest().lease_end();
        self.kv.now().map_or(Duration::ZERO, |now| end.since(now.latest().min(end)))
    }

    /// `true` if refreshes have failed for so long that statements are about to wait.
    pub fn is_lease_ending(&self) -> bool {
        self.lease_left() < Duration::from_nanos(self.lease.as_nanos() / REFRESHES_PER_LEASE)
    }

    /// Lets the node go on under leases from its region, as far as its catalog is new enough for them.
    pub fn stand_alone(&self, leases: &[Borrowed]) {
        self.latest();
        if !self.is_lease_ending() {
            return;
        }
        let state = self.state.read();
        let (current, mut versions) = (&state.current, self.regional.versions.write());
        let is_usable = |lease: &&Borrowed| {
            lease.of.since <= current.snapshot.version() && !state.is_doubtful && !state.has_left()
        };
        for lease in leases.iter().filter(is_usable) {
            let Some(database) = current.snapshot.database_by_id(lease.of.database()) else { continue };
            match versions.get(&database.name).filter(|known| Arc::ptr_eq(&known.snapshot, &current.snapshot))
            {
                Some(known) => known.extend(lease.end),
                None => {
                    let mut version =
                        Version::new(Arc::clone(&current.snapshot), current.valid_from, lease.end);
                    (version.found_at, version.is_regional) = (current.found_at, true);
                    versions.insert(database.name.clone(), Arc::new(version));
                }
            }
        }
        self.regional.is_used.store(!versions.is_empty(), Ordering::Release);
    }

    /// Returns to the ordinary lease, after a refresh.
    pub(super) fn rejoin(&self) {
        if self.regional.is_used.load(Ordering::Acquire) && !self.is_lease_ending() {
            let mut versions = self.regional.versions.write();
            versions.clear();
            self.regional.is_used.store(false, Ordering::Release);
        }
    }

    /// The current version under a lease from the region. Without a database any lease will do, since roles belong to
    /// none.
    pub fn regional_guard(&self, database: Option<&str>) -> Option<CatalogGuard> {
        if !self.regional.is_used.load(Ordering::Acquire) {
            return None;
        }
        let (current, now) = (self.latest(), self.kv.now().ok()?.latest());
        let versions = self.regional.versions.read();
        let fits = |(name, version): &(&String, &Arc<Version>)| {
            database.is_none_or(|database| database == name.as_str())
                && now <= version.limit()
                && Arc::ptr_eq(&version.snapshot, &current)
        };
        versions.iter().find(fits).map(|(_, version)| CatalogGuard::of(version))
    }

    /// [`CatalogCache::try_acquire`] for work within one database.
    pub fn try_acquire_in(&self, database: Option<&str>) -> Result<Option<CatalogGuard>, KvError> {
        self.regional_guard(database).map_or_else(|| self.try_acquire(), |guard| Ok(Some(guard)))
    }

    /// [`CatalogCache::acquire`] for work within one database.
    pub async fn acquire_in(&self, database: Option<&str>) -> Result<CatalogGuard, KvError> {
        if let Some(guard) = self.try_acquire_in(database)? {
            return Ok(guard);
        }
        let has_autonomy = self.latest().autonomous().next().is_some();
        let regional = async {
            loop {
                tokio::time::sleep(FOLLOW_PAUSE).await;
                if let Some(guard) = self.regional_guard(database) {
                    return guard;
                }
            }
        };
        tokio::select! {
            biased;
            guard = self.acquire() => guard,
            guard = regional, if has_autonomy => Ok(guard),
        }
    }

    /// The permit of a commit under a lease from the region. A schema change waits for that lease, not for the commit.
    pub(super) fn regional_permit(&self, guard: &CatalogGuard) -> Result<Option<CommitPermit>, KvError> {
        let is_regional = guard.version.is_regional && self.regional.is_used.load(Ordering::Acquire);
        Ok((is_regional && self.kv.now()?.latest() <= guard.limit())
            .then(|| CommitPermit::new(&guard.version)))
    }

    /// The error of a wait for the catalog that has timed out.
    #[cold]
    pub(super) fn unreadable(&self) -> KvError {
        let mut detail = "the catalog could not be read in time".to_owned();
        if self.regional.is_used.load(Ordering::Acquire) {
            detail += ": this region is cut off, and serves only the rows of databases whose regional autonomy lasts";
        }
        KvError::Unavailable { detail }
    }
}
