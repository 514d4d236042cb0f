//! The catalog of a node whose cluster has a second site.
//!
//! A standby holds no schema lease, because it commits nothing. Each of its guards is pinned to one frontier, and has
//! the catalog of that timestamp. A node reads the version record once for each frontier that statements use.
//!
//! A former primary may lose its newest versions, and their numbers are then used again. So a node forgets all versions
//! when its role or its epoch changes, and sessions do not outlive a [term](CatalogCache::term).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::boxed;
use meridian_kv_api::{KvError, SiteRole, SiteStatus};

use super::{CatalogCache, CatalogGuard};
use crate::store::{CatalogError, CatalogStore, CatalogVersion};

/// The parts of the site's status on which cached versions depend.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Standing {
    writes: bool,
    view: u64,
    epoch: u64,
}

impl Standing {
    pub(super) fn of(site: &SiteStatus) -> Standing {
        Standing { writes: site.role.writes(), view: site.view, epoch: site.epoch }
    }
}

impl CatalogCache {
    /// `true` once the node has seen a second site. Until then statements need not look at the site's status.
    pub fn was_paired(&self) -> bool {
        self.was_paired.load(Ordering::Acquire)
    }

    /// Counts the times that this node's site has ceased to be the primary.
    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Acquire)
    }

    /// The site's status. Forgets the versions that a change of it has made doubtful.
    pub fn site(&self) -> Arc<SiteStatus> {
        if self.was_paired() {
            let (known, site) = (self.standing.read(), self.kv.site());
            if *known == Standing::of(&site) {
                return site;
            }
        }
        let mut known = self.standing.write();
        let site = self.kv.site();
        let now = Standing::of(&site);
        if matches!(site.role, SiteRole::Primary | SiteRole::Standby) && !self.was_paired() {
            self.was_paired.store(true, Ordering::Release);
        }
        if *known != now {
            // A node that was stalled may have missed a whole view in which the other site led.
            if known.writes && (!now.writes || now.view > known.view + 1) {
                self.was_paired.store(true, Ordering::Release);
                self.term.fetch_add(1, Ordering::AcqRel);
            }
            self.state.write().forget();
            self.history.lock().clear();
            *known = now;
        }
        site
    }

    /// Checks that the site serves statements, as the primary or as a standby.
    ///
    /// # Errors
    /// [`KvError::Unavailable`], with the reason.
    pub fn check_serves(&self) -> Result<(), KvError> {
        let site = self.site();
        let serves = match site.role {
            SiteRole::Alone => true,
            SiteRole::Primary => site.is_open(self.kv.now()?.latest()),
            SiteRole::Standby => site.frontier.is_some(),
            SiteRole::Closed => false,
        };
        if serves { Ok(()) } else { Err(refusal(&site)) }
    }

    /// A guard on the last known catalog, for a site that serves no statements. It suits only queries about the nodes.
    pub fn last_known(&self) -> Result<CatalogGuard, KvError> {
        let now = self.kv.now()?.earliest();
        Ok(self.state.read().pinned_at(now))
    }

    /// The catalog of the frontier of `seen`, or of a later one. `None` if the caller must look again.
    #[boxed]
    pub(super) async fn follow(&self, seen: &SiteStatus) -> Result<Option<CatalogGuard>, CatalogError> {
        let wanted = readable(seen).ok_or_else(|| refusal(seen))?;
        let _serial = self.refreshing.lock().await;
        let site = self.site();
        let Some(frontier) = readable(&site) else { return Ok(None) };
        let known = {
            let state = self.state.read();
            if let Some(guard) = state.mirrored(wanted) {
                return Ok(Some(guard));
            }
            state.trusted()
        };
        let (txn, CatalogVersion { version, .. }) = match self.in_force_at(frontier).await {
            // The first copy was made while a version was pending, and lacks the one before it.
            Err(CatalogError::Kv(KvError::SnapshotTooOld { .. })) => return Ok(None),
            found => found?,
        };
        let snapshot = match version == known.version() {
            true => known,
            false => Arc::new(CatalogStore::load_after(&*txn, &known).await?),
        };
        Ok(self.unless_changed(&site, |state| state.mirror(snapshot, frontier)))
    }

    /// Stores the result of a read that began under `site`, unless the site's standing has changed since.
    pub(super) fn unless_changed<T>(
        &self,
        site: &SiteStatus,
        store: impl FnOnce(&mut super::SchemaLease) -> T,
    ) -> Option<T> {
        self.site();
        let known = self.standing.read();
        (*known == Standing::of(site)).then(|| {
            let mut state = self.state.write();
            let stored = store(&mut state);
            self.note_version(&state);
            stored
        })
    }
}

/// The timestamp at which a standby reads.
pub(super) fn readable(site: &SiteStatus) -> Option<meridian_types::Timestamp> {
    site.frontier.filter(|_| site.role == SiteRole::Standby)
}

#[cold]
fn refusal(site: &SiteStatus) -> KvError {
    let reason = match site.role {
        SiteRole::Standby => "this standby has no complete copy of its primary",
        SiteRole::Closed => "this site is neither the primary nor a standby",
        _ if site.is_paused => "this site is handing over to its standby",
        _ => "this site's lease from the view service has ended",
    };
    KvError::Unavailable { detail: format!("{reason} (state: {})", site.state) }
}
