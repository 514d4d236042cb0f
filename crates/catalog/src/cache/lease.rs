//! The schema lease: which catalog version a node may plan on, and up to which timestamp those plans may commit.
//!
//! This module does no I/O. The caller passes in what it has read and the time, so the simulation (`meridian-sim`) runs
//! the same code.
//!
//! ```text
//!     announced T        next version is known          T has passed
//!   current ------> current, fenced -------> current + pending ------> pending is current
//!                       |  T has passed and there is no next version
//!                       v
//!                   current, fence lifted
//! ```
//!
//! A refresh notes `e = now().earliest`, and reads the version and the fence at a timestamp of at least `e`. The node
//! may then use that version until `e + lease`, or until just below the fence. A change that affects plans takes these
//! steps:
//!
//! ```text
//!   fence T stored -> every node has set it, or its lease has run out -> version stored, committed below T -> T
//! ```
//!
//! So transactions planned on the old version commit below `T`. Those planned on the new one commit above `T`, because
//! a node activates it only when `T` has certainly passed. Nodes load the new version before `T`, so statements need
//! not wait for it. If no version is stored by `T`, the change has failed, and each node sees that at its next refresh.
//!
//! # Special cases
//! - A transaction whose objects are unchanged can cross `T` ([`SchemaLease::advance`], [`SchemaLease::permit`]).
//! - A change that cannot conflict with any plan, such as a new table, takes effect with its commit and needs no fence.
//! - A near fence is not stored, but told to every node ([`SchemaLease::heed_fence`], docs/decisions/0014).
//! - Between far regions any fence is told, and then its outcome ([`SchemaLease::adopt`], docs/decisions/0137).
//! - A refresh reads the node's [`Licence`](super::Licence) in the same snapshot as the version. Once the licence is
//!   withdrawn, the lease is no longer extended, but fences still apply.
//! - A node that has no valid lease and finds a pending version may have missed an earlier activation. It does not know
//!   which version is in force, so it plans nothing until the pending one is. A node with a valid lease cannot have
//!   missed one.
//!
//! # Invariants
//! - A transaction commits at or below the [`CatalogGuard::limit`] of its version.
//! - A version's lease grows only while the store shows it in force and the node has its licence.
//! - A fence is lifted only by a read at or above it that finds no new version, or by the change that has told it.

use std::sync::Arc;

use meridian_types::{Duration, Timestamp, TtInterval};

use super::version::{CommitPermit, Version};
use crate::ids::ObjectId;
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogState, CatalogVersion};

/// A transaction's hold on the catalog version that it is planned on.
#[derive(Clone, Debug)]
pub struct CatalogGuard {
    pub(super) version: Arc<Version>,
    frontier: Option<Timestamp>,
}

impl CatalogGuard {
    /// A guard without a lease, for the catalog of a copy's base. The store commits nothing under it.
    pub fn unleased(snapshot: Arc<CatalogSnapshot>) -> Self {
        CatalogGuard {
            version: Arc::new(Version::new(snapshot, Timestamp::ZERO, Timestamp::ZERO)),
            frontier: None,
        }
    }

    pub(super) fn of(version: &Arc<Version>) -> Self {
        CatalogGuard { version: Arc::clone(version), frontier: None }
    }

    /// The snapshot to plan on.
    pub fn snapshot(&self) -> &Arc<CatalogSnapshot> {
        &self.version.snapshot
    }

    /// When the version took effect.
    pub fn valid_from(&self) -> Timestamp {
        self.version.valid_from
    }

    /// A timestamp from which all objects of the version exist. New tables do not move [`Self::valid_from`], and would
    /// look empty to a snapshot from before their creation.
    pub fn exists_from(&self) -> Timestamp {
        self.version.valid_from.max(self.version.found_at)
    }

    /// The greatest timestamp at which a transaction that was planned on this snapshot may read or commit. It grows for
    /// as long as the version stays current, and shrinks when the next one is announced.
    pub fn limit(&self) -> Timestamp {
        self.frontier.unwrap_or_else(|| self.version.limit())
    }

    /// On a standby, the timestamp at which the transaction reads.
    pub fn frontier(&self) -> Option<Timestamp> {
        self.frontier
    }
}

/// The result of one refresh.
#[derive(Debug)]
pub struct Refresh {
    /// Version and fence, as they were read.
    pub found: CatalogState,
    /// The new catalog, if the stored version differs from the known one.
    pub next: Option<Arc<CatalogSnapshot>>,
    /// The timestamp at which `found` and `next` were read.
    pub read_at: Timestamp,
    /// The new end of the lease, computed from a clock reading taken before the read. `None` without a licence.
    pub lease_end: Option<Timestamp>,
}

/// The catalog versions that a node holds, with their leases and fences.
#[derive(Debug)]
pub struct SchemaLease {
    pub(super) current: Arc<Version>,
    /// A loaded version whose `valid_from` has not certainly passed yet.
    pending: Option<Arc<Version>>,
    /// Older versions that transactions still use, or under which an abandoned commit may still succeed.
    retired: Vec<Arc<Version>>,
    /// Lets reads of the recent past find their catalog without asking the store.
    pub(super) confirmed: Option<Confirmed>,
    /// The licence was withdrawn.
    has_left: bool,
    /// Fences that the store does not know, until a refresh has read above them.
    told: Vec<Timestamp>,
    /// The stored fence that the last refresh found open.
    stored_fence: Option<Timestamp>,
    /// The store may have other contents under the number of `current`.
    pub(super) is_doubtful: bool,
    /// On a standby, the frontier at which `current` was last found in force.
    frontier: Option<Timestamp>,
}

/// A version that refreshes found in force at `from` and at `through`, and therefore at all times in between.
#[derive(Debug)]
pub(super) struct Confirmed {
    pub(super) snapshot: Arc<CatalogSnapshot>,
    pub(super) from: Timestamp,
    pub(super) through: Timestamp,
}

impl Default for SchemaLease {
    /// An empty catalog with an expired lease.
    fn default() -> Self {
        let empty = Version::new(Arc::new(CatalogSnapshot::default()), Timestamp::ZERO, Timestamp::ZERO);
        SchemaLease {
            current: Arc::new(empty),
            pending: None,
            retired: Vec::new(),
            confirmed: None,
            has_left: false,
            told: Vec::new(),
            stored_fence: None,
            is_doubtful: false,
            frontier: None,
        }
    }
}

impl SchemaLease {
    pub(super) fn newest(&self) -> &Arc<Version> {
        self.pending.as_ref().unwrap_or(&self.current)
    }

    /// Makes the pending version current once its activation time has certainly passed.
    pub fn activate(&mut self, now: TtInterval) {
        if let Some(next) = self.pending.take_if(|next| next.valid_from <= now.earliest()) {
            let old = std::mem::replace(&mut self.current, next);
            self.retired.push(old);
        }
    }

    /// The snapshot of the current version, even if its lease has expired.
    pub fn current(&self) -> &Arc<CatalogSnapshot> {
        &self.current.snapshot
    }

    /// The newest version known, which may not have taken effect.
    pub fn newest_version(&self) -> u64 {
        self.newest_snapshot().version()
    }

    /// The snapshot of [`SchemaLease::newest_version`].
    pub fn newest_snapshot(&self) -> &Arc<CatalogSnapshot> {
        &self.newest().snapshot
    }

    /// The greatest commit timestamp allowed so far for transactions planned on the newest version.
    pub fn newest_limit(&self) -> Timestamp {
        self.newest().limit()
    }

    /// The announced activation of a version that is not known yet.
    pub(super) fn newest_fence(&self) -> Option<Timestamp> {
        self.newest().fence()
    }

    /// `true` if the last refresh found the node's licence withdrawn.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// The current version, or `None` if its lease has expired or its fence may have been reached.
    pub fn usable(&mut self, now: TtInterval) -> Option<CatalogGuard> {
        self.activate(now);
        self.guard_at(now)
    }

    pub(super) fn has_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// As [`SchemaLease::usable`], without activating a version.
    pub(super) fn guard_at(&self, now: TtInterval) -> Option<CatalogGuard> {
        let is_usable = now.latest() <= self.current.limit();
        is_usable.then(|| CatalogGuard { version: Arc::clone(&self.current), frontier: None })
    }

    /// Ends the lease, and makes the next refresh load the whole catalog. Fences still reach the versions in use.
    pub(super) fn forget(&mut self) {
        let unleased = Version::new(Arc::clone(self.current()), Timestamp::ZERO, Timestamp::ZERO);
        self.retired.push(std::mem::replace(&mut self.current, Arc::new(unleased)));
        self.retired.extend(self.pending.take());
        self.prune_retired(Timestamp::ZERO);
        (self.confirmed, self.frontier, self.is_doubtful) = (None, None, true);
    }

    /// The snapshot to which a refresh may apply the changes of later versions.
    pub(super) fn trusted(&self) -> Arc<CatalogSnapshot> {
        if self.is_doubtful { Arc::default() } else { Arc::clone(self.newest_snapshot()) }
    }

    /// Records the catalog that a standby has found at its frontier.
    pub(super) fn mirror(&mut self, snapshot: Arc<CatalogSnapshot>, frontier: Timestamp) -> CatalogGuard {
        if !Arc::ptr_eq(&snapshot, self.current()) {
            self.current = Arc::new(Version::new(snapshot, Timestamp::ZERO, Timestamp::ZERO));
        }
        (self.frontier, self.is_doubtful) = (Some(frontier), false);
        self.confirm(frontier);
        self.pinned_at(frontier)
    }

    /// A standby's catalog, if it is known for the frontier `wanted` or a later one.
    pub(super) fn mirrored(&self, wanted: Timestamp) -> Option<CatalogGuard> {
        self.frontier.filter(|known| *known >= wanted).map(|known| self.pinned_at(known))
    }

    pub(super) fn pinned_at(&self, frontier: Timestamp) -> CatalogGuard {
        CatalogGuard { version: Arc::clone(&self.current), frontier: Some(frontier) }
    }

    /// Moves a transaction to the current version; see [`super::CatalogCache::advance`].
    pub fn advance(
        &mut self,
        guard: &CatalogGuard,
        used: &[ObjectId],
        now: TtInterval,
    ) -> Option<CatalogGuard> {
        let newest = self.usable(now).filter(|_| guard.frontier.is_none())?;
        is_same(guard.snapshot(), newest.snapshot(), used).then_some(newest)
    }

    /// Registers a commit. It gets the newest version's limit if the `used` objects are unchanged there, and otherwise
    /// the limit of `guard`. Returns `None` if the limit may have passed.
    pub fn permit(
        &mut self,
        guard: &CatalogGuard,
        used: &[ObjectId],
        now: TtInterval,
    ) -> Option<CommitPermit> {
        self.activate(now);
        self.permit_at(guard, used, now)
    }

    /// As [`SchemaLease::permit`], without activating a version.
    pub(super) fn permit_at(
        &self,
        guard: &CatalogGuard,
        used: &[ObjectId],
        now: TtInterval,
    ) -> Option<CommitPermit> {
        let newest = self.newest();
        let is_newest = Arc::ptr_eq(newest, &guard.version);
        let version = if is_newest || is_same(guard.snapshot(), &newest.snapshot, used) {
            newest
        } else {
            &guard.version
        };
        let permit = CommitPermit::new(version);
        if permit.limit() < now.latest() {
            permit.end();
            return None;
        }
        Some(permit)
    }

    /// Applies the result of a refresh. A result older than the known version is ignored: a faulty clock has made the
    /// node read in the past, which says nothing about the present.
    pub fn apply_refresh(&mut self, refresh: Refresh, now: TtInterval) {
        let Refresh { found, next, read_at, lease_end } = refresh;
        if !self.is_doubtful && found.stored.version < self.newest_version() {
            tracing::debug!(%read_at, "a look at the catalog has found an older version than is known");
            return;
        }
        // The version may have been adopted while the refresh loaded it.
        let next = next.filter(|next| self.is_doubtful || next.version() != self.newest_version());
        (self.has_left, self.is_doubtful) = (lease_end.is_none(), false);
        let lease_end = lease_end.unwrap_or(Timestamp::ZERO);
        match next {
            None => {
                if self.pending.is_none() || self.current.limit() >= read_at {
                    self.current.extend(lease_end);
                }
                self.newest().extend(lease_end);
            }
            Some(snapshot) => self.install(snapshot, found, read_at, lease_end),
        }
        self.confirm(read_at);
        self.apply_fence(found, read_at);
        self.activate(now);
        self.prune_retired(now.earliest());
    }

    /// Forgets the versions under which nothing can commit after `passed`. A later fence must find all others.
    fn prune_retired(&mut self, passed: Timestamp) {
        self.retired.retain(|v| Arc::strong_count(v) > 1 || v.abandoned() > passed);
    }

    /// Records that the newest version was in force at `read_at`, unless it was still pending then.
    fn confirm(&mut self, read_at: Timestamp) {
        let newest = self.newest();
        if newest.valid_from > read_at {
            return;
        }
        let snapshot = Arc::clone(&newest.snapshot);
        match &mut self.confirmed {
            Some(known) if Arc::ptr_eq(&known.snapshot, &snapshot) => {
                known.through = known.through.max(read_at)
            }
            known => *known = Some(Confirmed { snapshot, from: read_at, through: read_at }),
        }
    }

    /// The version in force at `timestamp`, if refreshes before and after it found the same one.
    pub fn confirmed_at(&self, timestamp: Timestamp) -> Option<&Arc<CatalogSnapshot>> {
        let known = self.confirmed.as_ref()?;
        (known.from..=known.through).contains(&timestamp).then_some(&known.snapshot)
    }

    /// Makes a newly loaded version the pending one, and fences older versions at its activation time.
    fn install(
        &mut self,
        snapshot: Arc<CatalogSnapshot>,
        found: CatalogState,
        read_at: Timestamp,
        lease_end: Timestamp,
    ) {
        tracing::debug!(version = snapshot.version(), "the catalog has a new version");
        let valid_from = found.stored.valid_from;
        let mut new = Version::new(snapshot, valid_from, lease_end);
        new.found_at = read_at;
        // Versions with the same activation time differ only by changes that cannot conflict with a plan.
        for old in self.in_use().filter(|old| old.valid_from < valid_from) {
            old.set_fence(valid_from);
        }
        if let Some(replaced) = self.pending.replace(Arc::new(new)) {
            self.retired.push(replaced);
        }
    }

    /// Sets the fence that was read at `read_at`, and lifts earlier fences that have passed without a new version.
    fn apply_fence(&mut self, found: CatalogState, read_at: Timestamp) {
        let newest = found.stored.valid_from;
        let is_open = |fence: &Timestamp| *fence > newest && *fence > read_at;
        self.told.retain(is_open);
        self.stored_fence = found.fence.filter(is_open);
        let announced = self.next_fence();
        for version in self.in_use().chain(&self.pending) {
            version.lift_fence(newest, read_at, announced);
            if let Some(fence) = announced {
                version.set_fence(fence);
            }
        }
    }

    /// Sets a fence that is not stored. It also applies to versions that are loaded before it has passed.
    pub fn heed_fence(&mut self, at: Timestamp) {
        // Otherwise the message was overtaken by a later change, and no refresh would lift its fence.
        if self.newest().valid_from < at {
            self.told.push(at);
            self.in_use().chain(&self.pending).for_each(|version| version.set_fence(at));
        }
    }

    /// The earliest known fence above the activation of the newest version.
    fn next_fence(&self) -> Option<Timestamp> {
        let newest = self.newest().valid_from;
        self.told.iter().copied().chain(self.stored_fence).filter(|fence| *fence > newest).min()
    }

    /// Installs the committed successor of the newest version, without a read. It inherits the lease, because each later
    /// change must tell this node or wait that lease out.
    pub(super) fn adopt(&mut self, snapshot: Arc<CatalogSnapshot>, stored: CatalogVersion, now: TtInterval) {
        if self.is_doubtful || self.newest_version() + 1 != stored.version {
            return;
        }
        self.activate(now);
        let lease_end = self.newest().lease_end();
        self.install(snapshot, CatalogState { stored, fence: None }, now.latest(), lease_end);
        if let Some(fence) = self.next_fence() {
            self.newest().set_fence(fence);
        }
        self.activate(now);
    }

    /// Lifts a told fence whose change has certainly failed.
    pub(super) fn withdraw_fence(&mut self, at: Timestamp) {
        if self.is_doubtful {
            return;
        }
        self.told.retain(|fence| *fence != at);
        let (newest, next) = (self.newest().valid_from, self.next_fence());
        for version in self.in_use().chain(&self.pending).filter(|version| version.fence() == Some(at)) {
            version.lift_fence(newest, at, next);
        }
    }

    /// The fenced versions. A schema change must wait for their commits that began before the fence was set.
    pub fn fences(&self) -> Vec<Fence> {
        let all = self.in_use().chain(&self.pending);
        all.filter(|v| v.fence().is_some()).map(|v| Fence(Arc::clone(v))).collect()
    }

    fn in_use(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.retired.iter().chain([&self.current])
    }

    /// How long to wait if an activation time is inside the clock's uncertainty, when neither version is usable.
    pub fn until_activation(&self, now: TtInterval) -> Option<Duration> {
        let at = self.pending.as_ref().map(|next| next.valid_from).or_else(|| self.current.fence())?;
        (now.earliest() < at && now.latest() >= at).then(|| at.since(now.earliest()))
    }
}

/// A handle for waiting on the commits of a fenced version.
#[derive(Clone, Debug)]
pub struct Fence(Arc<Version>);

impl Fence {
    /// Waits for the running commits that began before the fence was set.
    pub(super) async fn commits_before(&self) {
        self.0.commits_before_fence().await;
    }

    /// `true` while a commit is running that began before the fence was set.
    pub fn has_commits_before(&self) -> bool {
        self.0.has_commits_before_fence()
    }

    /// The greatest limit of an abandoned commit, if it reaches the fence. The outcome of such a commit is unknown, so
    /// the caller must wait until this time has passed.
    pub fn abandoned(&self) -> Option<Timestamp> {
        let (fence, abandoned) = (self.0.fence()?, self.0.abandoned());
        (abandoned >= fence).then_some(abandoned)
    }
}

/// `true` if plans that use these objects are valid in both versions.
fn is_same(old: &CatalogSnapshot, new: &CatalogSnapshot, used: &[ObjectId]) -> bool {
    used.iter().all(|&id| old.means_the_same(new, id))
}
