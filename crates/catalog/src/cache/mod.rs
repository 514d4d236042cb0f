//! A node's copy of the catalog. [`SchemaLease`] holds the rules; this module does the reads and the waiting for it.
//!
//! ```text
//!   refresh (every third of a lease, or when told) --store--> SchemaLease --guards, permits--> sessions
//! ```
//!
//! Sources: docs/decisions/0014; Spanner (OSDI 2012), section 4.2.3; "Online, Asynchronous Schema Change in F1" (VLDB
//! 2013), section 3.

mod far;
mod lease;
mod regional;
mod site;
#[cfg(test)]
mod tests;
mod version;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::boxed;
use meridian_kv_api::{Kv, KvError, KvTxn, Locking, ReadBound, ReadOnlyOptions};
use meridian_tuning::tunable;
use meridian_types::{Duration, Key, ReadGuard, ReadMostly, Timestamp, TtInterval};
use parking_lot::Mutex;

use crate::ids::ObjectId;
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogError, CatalogStore, CatalogVersion};
pub use lease::{CatalogGuard, Refresh, SchemaLease};
pub use version::CommitPermit;

/// How long [`CatalogCache::acquire`] waits for a refresh. Longer than a change of leader of the catalog's shard (a
/// lease of 3 s and a round trip), and shorter than the usual client timeouts.
const ACQUIRE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
/// Pause after a refresh that did not yield a usable version.
const ACQUIRE_PAUSE: std::time::Duration = std::time::Duration::from_millis(1);
/// Pause after a standby could not read the catalog of its frontier.
const FOLLOW_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);
tunable! {
    /// Number of old snapshots cached for reads of the past. They share their unchanged descriptors.
    const HISTORY: usize = 8, small = 1;
}
/// Two refreshes may fail before statements have to wait. A commit tries to start with at least one refresh interval of
/// its lease left.
const REFRESHES_PER_LEASE: u64 = 3;

/// A stored record that entitles a node to schema leases. Decommissioning the node withdraws it.
#[derive(Clone, Debug)]
pub struct Licence {
    /// The key of the record, which is written before the node's first lease.
    pub record: Key,
    /// Whether the stored record allows another lease.
    pub allows: fn(Option<&[u8]>) -> bool,
}

/// Looks at the record of a licence that allows no lease. If it is only suspended, returns the work that restores it.
pub type Reinstate =
    Box<dyn Fn(&[u8]) -> Option<Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>>> + Send + Sync>;

/// The catalog versions that one node uses, shared by all its sessions.
pub struct CatalogCache {
    kv: Arc<dyn Kv>,
    lease: Duration,
    licence: Option<Licence>,
    reinstate: Option<Reinstate>,
    pub(crate) placer: std::sync::OnceLock<std::sync::Weak<dyn crate::StoragePlacer>>,
    state: ReadMostly<SchemaLease>,
    /// Snapshots of the past, latest use first.
    history: Mutex<VecDeque<Arc<CatalogSnapshot>>>,
    /// The current version number, readable without locking `state`.
    version: AtomicU64,
    /// Serialises refreshes, so that a slow one cannot overwrite the result of a later one.
    refreshing: tokio::sync::Mutex<()>,
    /// The round trips of refreshes, for the statements that wait behind them.
    refresh_trips: meridian_kv_api::trips::Shared,
    /// Locked before `state`.
    standing: ReadMostly<site::Standing>,
    was_paired: AtomicBool,
    /// See [`CatalogCache::hold_until_start`].
    is_held: AtomicBool,
    term: AtomicU64,
    /// Signals a version that was adopted, or a fence that was withdrawn.
    outcome_told: tokio::sync::Notify,
    regional: regional::Regional,
}

impl std::fmt::Debug for CatalogCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogCache").field("version", &self.version()).finish_non_exhaustive()
    }
}

impl CatalogCache {
    /// The furthest ahead of the true time that a fence may be told without being stored. All nodes must agree on it.
    pub const TOLD_AHEAD_MAX: Duration = Duration::from_millis(50);

    /// An empty cache. The first [`CatalogCache::acquire`] loads the catalog.
    pub fn new(kv: Arc<dyn Kv>, lease: Duration) -> Self {
        CatalogCache {
            standing: ReadMostly::new(site::Standing::of(&kv.site())),
            was_paired: AtomicBool::new(false),
            is_held: AtomicBool::new(false),
            term: AtomicU64::new(0),
            outcome_told: tokio::sync::Notify::new(),
            regional: Default::default(),
            kv,
            lease,
            licence: None,
            reinstate: None,
            placer: Default::default(),
            state: ReadMostly::default(),
            history: Mutex::default(),
            version: AtomicU64::new(0),
            refreshing: tokio::sync::Mutex::new(()),
            refresh_trips: Default::default(),
        }
    }

    /// Makes every renewal of the lease depend on `licence`.
    #[must_use]
    pub fn under(self, licence: Licence) -> Self {
        CatalogCache { licence: Some(licence), ..self }
    }

    /// Lets a refresh restore a suspended licence.
    #[must_use]
    pub fn reinstated_by(self, reinstate: Reinstate) -> Self {
        CatalogCache { reinstate: Some(reinstate), ..self }
    }

    /// Lets no transaction have the catalog before [`CatalogCache::start`] has ended, for a node that admits clients earlier.
    pub fn hold_until_start(&self) {
        self.is_held.store(true, Ordering::Release);
    }

    fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    /// Loads the catalog of a starting node, which must plan nothing before. The node may have missed a told fence, so
    /// it reads again once all such fences have passed. At a site that serves nothing yet, the first statement loads it.
    ///
    /// # Errors
    /// As for [`CatalogCache::acquire`].
    #[boxed]
    pub async fn start(&self) -> Result<(), KvError> {
        let serves = self.check_serves().is_ok();
        if serves && !self.is_held() {
            self.acquire().await?;
        }
        self.wait_past(self.kv.now()?.latest() + Self::TOLD_AHEAD_MAX).await?;
        if !serves && self.check_serves().is_err() {
            self.state.write().forget();
        } else {
            self.refresh().await.map_err(kv_error)?;
        }
        self.is_held.store(false, Ordering::Release);
        Ok(())
    }

    /// The current version number; 0 before the first refresh.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The snapshot in force as far as this node knows, even if its lease has expired. The caller must check again
    /// under a lease before it relies on the contents.
    pub fn latest(&self) -> Arc<CatalogSnapshot> {
        if let Some(state) = self.settled() {
            return Arc::clone(state.current());
        }
        let mut state = self.state.write();
        // Reading the clock is the main cost here, so do it only if a version is pending.
        if state.newest_version() != state.current().version()
            && let Ok(now) = self.kv.now()
        {
            state.activate(now);
            self.note_version(&state);
        }
        Arc::clone(state.current())
    }

    /// The current version, or `None` if its lease has expired or its fence may have been reached.
    pub fn try_acquire(&self) -> Result<Option<CatalogGuard>, KvError> {
        if self.is_held() {
            return Ok(None);
        }
        if self.was_paired() {
            let site = self.site();
            if !site.role.writes() {
                return Ok(site::readable(&site).and_then(|frontier| self.state.read().mirrored(frontier)));
            }
        }
        let now = self.kv.now()?;
        if let Some(state) = self.settled() {
            return Ok(state.guard_at(now));
        }
        let mut state = self.state.write();
        let usable = state.usable(now);
        self.note_version(&state);
        Ok(usable)
    }

    /// The state under a shared lock, unless a version waits for its activation.
    fn settled(&self) -> Option<ReadGuard<'_, SchemaLease>> {
        Some(self.state.read()).filter(|state| !state.has_pending())
    }

    fn note_version(&self, state: &SchemaLease) {
        self.version.store(state.current().version(), Ordering::Release);
    }

    /// The current version, for one transaction. Waits for a refresh or an activation if necessary.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] if the lease has expired and the catalog cannot be read in time, or if the node was
    /// decommissioned.
    pub async fn acquire(&self) -> Result<CatalogGuard, KvError> {
        if let Some(guard) = self.try_acquire()? {
            return Ok(guard);
        }
        let wait = async {
            while self.is_held() {
                self.kv.now()?;
                tokio::time::sleep(FOLLOW_PAUSE).await;
            }
            loop {
                let site = self.site();
                if !site.role.writes() {
                    match self.follow(&site).await? {
                        Some(guard) => return Ok(guard),
                        None => tokio::time::sleep(FOLLOW_PAUSE).await,
                    }
                    continue;
                }
                let pause = self.state.read().until_activation(self.kv.now()?);
                match pause {
                    Some(pause) => tokio::time::sleep(pause.into()).await,
                    None => self.refresh_or_hear().await?,
                }
                if let Some(guard) = self.try_acquire()? {
                    return Ok(guard);
                }
                if self.state.read().has_left() {
                    let detail = "this node was decommissioned and plans nothing any more".to_owned();
                    return Err(CatalogError::Kv(KvError::Unavailable { detail }));
                }
                tokio::time::sleep(ACQUIRE_PAUSE).await;
            }
        };
        match tokio::time::timeout(ACQUIRE_TIMEOUT, wait).await {
            Ok(outcome) => outcome.map_err(kv_error),
            Err(_) => Err(self.unreadable()),
        }
    }

    /// Moves a transaction to the current version. Returns `None` if an object that it has `used` has changed, or if
    /// the current version is not usable now.
    pub fn advance(&self, guard: &CatalogGuard, used: &[ObjectId]) -> Option<CatalogGuard> {
        let now = self.kv.now().ok()?;
        let mut state = self.state.write();
        let newest = state.advance(guard, used, now);
        self.note_version(&state);
        newest
    }

    /// Registers the commit of a transaction that was planned on `guard`. The permit's limit is the last timestamp at
    /// which the `used` objects are known to be unchanged. Returns `None` if that has passed: the transaction must then
    /// be planned again.
    ///
    /// On an overloaded node refreshes come late, and little of the lease may be left. The commit then waits for a
    /// refresh first, so that it does not fail just because the node is slow.
    pub async fn commit_permit(
        &self,
        guard: &CatalogGuard,
        used: &[ObjectId],
    ) -> Result<Option<CommitPermit>, KvError> {
        if let Some(permit) = self.regional_permit(guard)? {
            return Ok(Some(permit));
        }
        let enough = Duration::from_nanos(self.lease.as_nanos() / REFRESHES_PER_LEASE);
        if let Some(permit) = self.try_permit(guard, used)? {
            let now = self.kv.now()?.latest();
            let is_fenced = permit.is_fenced();
            if is_fenced || permit.limit() >= now + enough {
                return Ok(Some(permit));
            }
            // Keep half of the remaining time for the commit, in case the catalog cannot be read.
            let timeout = Duration::from_nanos(permit.limit().since(now).as_nanos() / 2);
            permit.end();
            let is_long =
                |now: TtInterval, state: &mut SchemaLease| state.newest_limit() >= now.latest() + enough;
            let refreshed = tokio::time::timeout(timeout.into(), self.refresh_unless(is_long)).await;
            if !matches!(refreshed, Ok(Ok(()))) {
                tracing::debug!("a commit begins with little of the schema lease left");
            }
        }
        if let Some(permit) = self.try_permit(guard, used)? {
            return Ok(Some(permit));
        }
        self.acquire().await?;
        self.try_permit(guard, used)
    }

    fn try_permit(&self, guard: &CatalogGuard, used: &[ObjectId]) -> Result<Option<CommitPermit>, KvError> {
        let now = self.kv.now()?;
        if let Some(state) = self.settled() {
            return Ok(state.permit_at(guard, used, now));
        }
        let mut state = self.state.write();
        let permit = state.permit(guard, used, now);
        self.note_version(&state);
        Ok(permit)
    }

    /// Reads the stored version and extends the lease.
    #[boxed]
    pub async fn refresh(&self) -> Result<(), CatalogError> {
        self.refresh_unless(|_, _| false).await
    }

    /// If an activation is announced for less than `within` from now, waits until its outcome is known. A commit that
    /// began now would have to end before it.
    #[boxed]
    pub async fn pass_fence(&self, within: Duration) -> Result<(), CatalogError> {
        let Some(fence) = self.state.read().newest_fence() else { return Ok(()) };
        let left = fence.since(self.kv.now()?.earliest().min(fence));
        if left < within {
            tokio::time::sleep(left.into()).await;
            self.refresh_unless(|_, state| state.newest_fence() != Some(fence)).await?;
        }
        Ok(())
    }

    /// The newest stored catalog, which may not be in force yet. Refreshes first, unless `version` is known.
    pub async fn newest(&self, version: u64) -> Result<Arc<CatalogSnapshot>, CatalogError> {
        if self.state.read().newest_version() < version {
            self.refresh_unless(|_, state| state.newest_version() >= version).await?;
        }
        Ok(Arc::clone(self.state.read().newest_snapshot()))
    }

    /// Waits for running refreshes, and then refreshes unless `is_done` holds.
    async fn refresh_unless(
        &self,
        is_done: impl FnOnce(TtInterval, &mut SchemaLease) -> bool,
    ) -> Result<(), CatalogError> {
        self.refresh_trips.join(Box::pin(self.refresh_in_turn(is_done))).await
    }

    async fn refresh_in_turn(
        &self,
        is_done: impl FnOnce(TtInterval, &mut SchemaLease) -> bool,
    ) -> Result<(), CatalogError> {
        let site = self.site();
        if site::readable(&site).is_some() {
            return self.follow(&site).await.map(drop);
        }
        if !site.role.writes() {
            return Ok(());
        }
        let _serial = self.refreshing.lock().await;
        let start = self.kv.now()?;
        let known = {
            let mut state = self.state.write();
            state.activate(start);
            let is_done = is_done(start, &mut state);
            self.note_version(&state);
            if is_done {
                return Ok(());
            }
            state.trusted()
        };
        let lease_end = start.earliest() + self.lease;
        // Read at a fresh timestamp, which sees every commit below it, even an unacknowledged one. Only such a read
        // proves that a fence has passed without a new version.
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let (txn, is_licensed) = loop {
            let txn = self.kv.begin_read_only(options);
            let Some(licence) = &self.licence else { break (txn, true) };
            let record = txn.get(licence.record.clone(), Locking::SHARED).await?;
            if (licence.allows)(record.as_deref()) {
                break (txn, true);
            }
            let (Some(reinstate), Some(record)) = (&self.reinstate, record) else { break (txn, false) };
            let Some(reinstated) = reinstate(&record) else { break (txn, false) };
            reinstated.await?;
        };
        let found = CatalogStore::state(&*txn).await?;
        let read_at = txn.read_timestamp().expect("a snapshot that was read has a timestamp");
        let next = match found.stored.version {
            version if version == known.version() && version > 0 => None,
            _ => Some(Arc::new(CatalogStore::load_after(&*txn, &known).await?)),
        };
        let now = self.kv.now()?;
        let lease_end = is_licensed.then_some(lease_end);
        self.unless_changed(&site, |state| {
            state.apply_refresh(Refresh { found, next, read_at, lease_end }, now)
        });
        self.rejoin();
        Ok(())
    }

    /// Refreshes the cache, and waits until no transaction planned on an earlier version can commit at or above the
    /// fence. A schema change calls this on every node after it announces `version`, and again after it commits.
    #[boxed]
    pub async fn publish(&self, version: u64) -> Result<(), CatalogError> {
        self.refresh_unless(|_, state| !state.is_doubtful && state.newest_version() >= version).await?;
        self.await_fenced_commits().await
    }

    /// Like [`CatalogCache::publish`], for a fence that is told instead of stored. Reads nothing.
    #[boxed]
    pub async fn heed_fence(&self, at: Timestamp) -> Result<(), CatalogError> {
        self.state.write().heed_fence(at);
        self.await_fenced_commits().await
    }

    async fn await_fenced_commits(&self) -> Result<(), CatalogError> {
        let fences = self.state.read().fences();
        for fence in fences {
            fence.commits_before().await;
            if let Some(abandoned) = fence.abandoned() {
                self.wait_past(abandoned).await?;
            }
        }
        Ok(())
    }

    async fn wait_past(&self, at: Timestamp) -> Result<(), KvError> {
        loop {
            let now = self.kv.now()?.earliest();
            if now > at {
                return Ok(());
            }
            tokio::time::sleep((at.since(now) + Duration::from_millis(1)).into()).await;
        }
    }

    /// A snapshot of the store that shows the version in force at a timestamp, and that version's record.
    async fn in_force_at(
        &self,
        timestamp: Timestamp,
    ) -> Result<(Box<dyn KvTxn>, CatalogVersion), CatalogError> {
        let begin = |at| {
            let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
            self.kv.begin_read_only(options)
        };
        let mut txn = begin(timestamp);
        let mut stored = CatalogStore::version(&*txn).await?;
        if stored.valid_from > timestamp {
            // This version was committed but not yet in force at `timestamp`, so read the previous one.
            txn = begin(stored.before.min(timestamp));
            stored = CatalogStore::version(&*txn).await?;
        }
        Ok((txn, stored))
    }

    /// The latest activation at or before a timestamp.
    #[boxed]
    pub async fn activation_at(&self, timestamp: Timestamp) -> Result<Timestamp, CatalogError> {
        Ok(self.in_force_at(timestamp).await?.1.valid_from)
    }

    /// The catalog that transactions at a timestamp use.
    #[boxed]
    pub async fn at(&self, timestamp: Timestamp) -> Result<Arc<CatalogSnapshot>, CatalogError> {
        if let Some(known) = self.state.read().confirmed_at(timestamp) {
            return Ok(Arc::clone(known));
        }
        let site = self.site();
        let (txn, CatalogVersion { version, .. }) = self.in_force_at(timestamp).await?;
        // A change of sites may have given a known version's number to other contents.
        let neighbours = self.unless_changed(&site, |state| {
            let history = self.history.lock();
            let known = (!state.is_doubtful).then(|| state.current()).into_iter().chain(&*history);
            let earlier = known.clone().filter(|s| s.version() < version).max_by_key(|s| s.version());
            let later = known.filter(|s| s.version() >= version).min_by_key(|s| s.version());
            earlier.into_iter().chain(later).cloned().collect::<Vec<_>>()
        });
        let neighbours = neighbours.unwrap_or_default();
        if let Some(known) = neighbours.iter().find(|known| known.version() == version) {
            return Ok(Arc::clone(known));
        }
        let snapshot = Arc::new(CatalogStore::load_near(&*self.kv, &*txn, neighbours).await?);
        self.unless_changed(&site, |_| {
            let mut history = self.history.lock();
            history.retain(|s| s.version() != version);
            let kept = HISTORY.cap(history.len() + 1);
            history.truncate(kept - 1);
            history.push_front(Arc::clone(&snapshot));
        });
        Ok(snapshot)
    }

    /// Keeps the lease alive until `shutdown` resolves. The server spawns it once and owns it.
    pub async fn run(self: Arc<Self>, shutdown: impl Future<Output = ()> + Send) {
        tokio::pin!(shutdown);
        let pause = std::time::Duration::from_nanos(self.lease.as_nanos() / REFRESHES_PER_LEASE);
        let mut failed = false;
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                () = tokio::time::sleep(pause) => {}
            }
            let outcome = tokio::select! {
                biased;
                () = &mut shutdown => return,
                outcome = self.refresh() => outcome,
            };
            match outcome {
                Ok(()) => failed = false,
                Err(error) if !failed => {
                    failed = true;
                    tracing::warn!(%error, "the catalog could not be refreshed; statements wait once its lease ends");
                }
                Err(_) => {}
            }
        }
    }
}

fn kv_error(error: CatalogError) -> KvError {
    match error {
        CatalogError::Kv(error) => error,
        other => KvError::Internal { detail: other.to_string() },
    }
}
