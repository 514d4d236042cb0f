//! One catalog version in use, and the limit on the commit timestamps of transactions planned on it.
//!
//! ```text
//!   limit = min(end of the schema lease, fence - 1)
//! ```
//!
//! The lease grows while this is the stored version. The *fence* is the announced activation time of the next version.
//! A commit that begins after the node has set the fence gets a limit below it. Earlier commits may have greater
//! limits, so the schema change waits for them ([`Version::commits_before_fence`]).
//!
//! Such a commit may itself be waiting for a lock that the schema change holds. To break that deadlock, undecided
//! commits are asked to abort after [`GRACE_PERIOD`] ([`CommitPermit::unwanted`]).
//!
//! Running commits are counted by limit and not by fence, because a slow commit can outlive several fences.
//!
//! Invariant: a commit either has a limit below the fence, or is counted before the waiter checks. It reads its limit
//! and is counted under one lock.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use meridian_types::{Striped, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::snapshot::CatalogSnapshot;

/// How long a fence waits for commits before it asks them to abort. Most commits end sooner.
const GRACE_PERIOD: std::time::Duration = std::time::Duration::from_millis(100);

/// No fence.
const NONE: u64 = u64::MAX;

#[derive(Debug)]
pub(super) struct Version {
    pub(super) snapshot: Arc<CatalogSnapshot>,
    /// The activation time.
    pub(super) valid_from: Timestamp,
    /// The timestamp of the read that first found the version.
    pub(super) found_at: Timestamp,
    /// The lease comes from the node's region, and holds for one database. No fence applies to it.
    pub(super) is_regional: bool,
    lease_end: AtomicU64,
    fence: AtomicU64,
    commits: Striped<Commits>,
    /// A schema change has begun to wait for commits, so their ends are signalled.
    is_awaited: AtomicBool,
    /// The greatest limit of a commit whose caller stopped waiting before the outcome was known.
    abandoned: AtomicU64,
    ended: Notify,
    /// How often commits were asked to abort, and the fence that asked last.
    abort_requests: AtomicU64,
    aborting_fence: AtomicU64,
}

/// The running commits that began on one core.
#[derive(Debug, Default)]
struct Commits {
    by_limit: Mutex<BTreeMap<Timestamp, usize>>,
    abort_requested: Notify,
}

impl Version {
    pub(super) fn new(snapshot: Arc<CatalogSnapshot>, valid_from: Timestamp, lease_end: Timestamp) -> Self {
        Version {
            snapshot,
            valid_from,
            found_at: valid_from,
            is_regional: false,
            lease_end: AtomicU64::new(lease_end.as_nanos()),
            fence: AtomicU64::new(NONE),
            commits: Striped::default(),
            is_awaited: AtomicBool::new(false),
            abandoned: AtomicU64::new(0),
            ended: Notify::new(),
            abort_requests: AtomicU64::new(0),
            aborting_fence: AtomicU64::new(NONE),
        }
    }

    /// The greatest timestamp at which a transaction planned on this version may read or commit.
    pub(super) fn limit(&self) -> Timestamp {
        let fence = self.fence.load(Ordering::SeqCst);
        Timestamp::from_nanos(self.lease_end.load(Ordering::SeqCst).min(fence.saturating_sub(1)))
    }

    pub(super) fn lease_end(&self) -> Timestamp {
        Timestamp::from_nanos(self.lease_end.load(Ordering::SeqCst))
    }

    pub(super) fn fence(&self) -> Option<Timestamp> {
        let fence = self.fence.load(Ordering::SeqCst);
        (fence != NONE).then(|| Timestamp::from_nanos(fence))
    }

    pub(super) fn extend(&self, lease_end: Timestamp) {
        self.lease_end.fetch_max(lease_end.as_nanos(), Ordering::SeqCst);
    }

    /// Limits all commits that begin from now on to timestamps below `at`.
    pub(super) fn set_fence(&self, at: Timestamp) {
        self.fence.fetch_min(at.as_nanos(), Ordering::SeqCst);
    }

    /// Removes a fence whose change has failed. `newest` is the activation time of the newest version as read at
    /// `seen`, so no version took effect at a fence in `(newest, seen]`. `next` replaces it in one step, because a
    /// change may be waiting for the commits before that one.
    pub(super) fn lift_fence(&self, newest: Timestamp, seen: Timestamp, next: Option<Timestamp>) {
        let next = next.map_or(NONE, |at| at.as_nanos());
        let fence = self.fence.load(Ordering::SeqCst);
        if fence > newest.as_nanos() && fence <= seen.as_nanos() {
            // If the value has changed, a later refresh has set another fence, which must stay.
            let _ = self.fence.compare_exchange(fence, next, Ordering::SeqCst, Ordering::SeqCst);
        }
    }

    /// `true` while a running commit could get a timestamp at or above the fence.
    pub(super) fn has_commits_before_fence(&self) -> bool {
        let Some(fence) = self.fence() else { return false };
        self.commits.iter().any(|commits| commits.by_limit.lock().range(fence..).next().is_some())
    }

    /// Waits until no running commit can get a timestamp at or above the fence.
    pub(super) async fn commits_before_fence(&self) {
        if tokio::time::timeout(GRACE_PERIOD, self.commits_end()).await.is_ok() {
            return;
        }
        if let Some(fence) = self.fence() {
            self.aborting_fence.store(fence.as_nanos(), Ordering::SeqCst);
            self.abort_requests.fetch_add(1, Ordering::SeqCst);
            self.commits.iter().for_each(|commits| commits.abort_requested.notify_waiters());
        }
        self.commits_end().await;
    }

    async fn commits_end(&self) {
        self.is_awaited.store(true, Ordering::SeqCst);
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            if !self.has_commits_before_fence() {
                return;
            }
            ended.await;
        }
    }

    /// The greatest timestamp at which an abandoned commit may still succeed.
    pub(super) fn abandoned(&self) -> Timestamp {
        Timestamp::from_nanos(self.abandoned.load(Ordering::SeqCst))
    }
}

/// Registers a running commit. A permit dropped without [`CommitPermit::end`] marks the commit as abandoned.
#[derive(Debug)]
pub struct CommitPermit {
    version: Arc<Version>,
    stripe: usize,
    limit: Timestamp,
    /// The version's `abort_requests` when the commit began.
    abort_requests: u64,
    is_over: bool,
}

impl CommitPermit {
    pub(super) fn new(version: &Arc<Version>) -> Self {
        let stripe = version.commits.index();
        let mut commits = version.commits.at(stripe).by_limit.lock();
        let limit = version.limit();
        *commits.entry(limit).or_default() += 1;
        drop(commits);
        let abort_requests = version.abort_requests.load(Ordering::SeqCst);
        CommitPermit { version: Arc::clone(version), stripe, limit, abort_requests, is_over: false }
    }

    /// The greatest timestamp at which the transaction may commit.
    pub fn limit(&self) -> Timestamp {
        self.limit
    }

    /// Resolves when a fence has waited too long for this commit. The caller should abort, unless the outcome is
    /// decided.
    pub async fn unwanted(&self) {
        let version = &self.version;
        loop {
            let abort_requested = version.commits.at(self.stripe).abort_requested.notified();
            tokio::pin!(abort_requested);
            abort_requested.as_mut().enable();
            let is_requested = version.abort_requests.load(Ordering::SeqCst) != self.abort_requests;
            if is_requested && self.limit.as_nanos() >= version.aborting_fence.load(Ordering::SeqCst) {
                return;
            }
            abort_requested.await;
        }
    }

    /// `true` if the version has a fence, so that extending the lease would not help.
    pub fn is_fenced(&self) -> bool {
        self.version.fence().is_some()
    }

    /// Ends the permit once the outcome of the commit is known.
    pub fn end(mut self) {
        self.is_over = true;
    }
}

impl Drop for CommitPermit {
    fn drop(&mut self) {
        if !self.is_over {
            self.version.abandoned.fetch_max(self.limit.as_nanos(), Ordering::SeqCst);
        }
        let mut commits = self.version.commits.at(self.stripe).by_limit.lock();
        let Entry::Occupied(mut same) = commits.entry(self.limit) else {
            unreachable!("a commit under way is counted")
        };
        *same.get_mut() -= 1;
        if *same.get() == 0 {
            same.remove();
        }
        drop(commits);
        if self.version.is_awaited.load(Ordering::SeqCst) {
            self.version.ended.notify_waiters();
        }
    }
}
