//! The node's side: its incarnation as a holder, and the transactions on locks' rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use meridian_catalog::CatalogCache;
use meridian_catalog::advisory::{
    AdvisoryLock, Holder, LockRequest, UnreadableLock, decode_lease, encode_lease,
};
use meridian_keys::{AdvisoryKey, SystemKey};
use meridian_kv_api::{
    Attempts, Cluster, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, Swap, scan_all,
    transact,
};
use meridian_types::{Duration, Gate, Key, NodeId, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::far::{Far, Row};
use crate::node::Services;

/// How long a node has its sessions' locks without a word: so long that a change of leadership of the system's shard (3 s)
/// does not cost them.
const LEASE: Duration = Duration::from_secs(8);
/// How often the lease is extended.
const EXTEND: std::time::Duration = std::time::Duration::from_secs(1);
/// How long a statement waits for its request to be withdrawn. After that the node does it.
pub(super) const WITHDRAW: std::time::Duration = std::time::Duration::from_secs(2);

/// So many requests are withdrawn side by side.
const WITHDRAWN_AT_ONCE: usize = 32;

/// An incarnation of this node as a holder of locks.
pub(super) struct Incarnation {
    pub(super) holder: Holder,
    lease_end: AtomicU64,
}

impl Incarnation {
    /// Until when it has its locks for certain.
    pub(super) fn lease_end(&self) -> Timestamp {
        Timestamp::from_nanos(self.lease_end.load(Ordering::SeqCst))
    }
}

/// A request that nobody waits for any more.
pub(super) type Left = (AdvisoryKey, LockRequest);

/// Requests that are yet to be withdrawn. A session may be ended in the middle of that, and the node then does the rest.
struct Withdrawal<'a> {
    locks: &'a NodeLocks,
    left: Vec<Left>,
}

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        if !self.left.is_empty() {
            self.locks.left.lock().append(&mut self.left);
        }
    }
}

/// What the sessions of a node share.
pub struct NodeLocks {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) cluster: Arc<dyn Cluster>,
    catalog: Arc<CatalogCache>,
    pub(super) node: NodeId,
    pub(super) far: Far,
    current: Mutex<Option<Arc<Incarnation>>>,
    /// Makes beginnings serial.
    begin: tokio::sync::Mutex<()>,
    left: Mutex<Vec<Left>>,
    /// A lock was given up here.
    pub(super) given_up: Notify,
}

pub(super) fn corrupt(error: UnreadableLock) -> KvError {
    KvError::Internal { detail: error.to_string() }
}

/// Reads all rows of a span.
async fn rows(txn: &dyn KvTxn, span: Span) -> Result<Vec<(Key, Bytes)>, KvError> {
    scan_all(txn, span, Locking::SHARED).await
}

fn lease_key(holder: &Holder) -> Key {
    SystemKey::LockHolder { node: holder.node, start: holder.start }.encode()
}

/// All locks and all holders at one moment.
struct Seen {
    locks: Vec<(Key, AdvisoryLock)>,
    /// Leases with their ends.
    leases: Vec<(Key, Timestamp)>,
}

impl Seen {
    /// The leases of those who seemed alive.
    fn alive(&self, now: Timestamp) -> BTreeSet<&Key> {
        self.leases.iter().filter(|(_, end)| *end >= now).map(|(key, _)| key).collect()
    }
}

impl NodeLocks {
    pub(crate) fn new(kv: Arc<dyn Kv>, cluster: Arc<dyn Cluster>, catalog: Arc<CatalogCache>) -> Arc<Self> {
        Arc::new(NodeLocks {
            kv,
            node: cluster.local_node(),
            cluster,
            catalog,
            far: Far::default(),
            current: Mutex::default(),
            begin: tokio::sync::Mutex::default(),
            left: Mutex::default(),
            given_up: Notify::new(),
        })
    }

    /// True if changes of locks cross regions. Older nodes would not ask about releases that are under way.
    pub(super) fn is_far(&self) -> bool {
        self.kv.geography().spans_regions() && self.catalog.latest().has(Gate::Regions4)
    }

    /// Whether an incarnation's lease may be over.
    pub(super) fn is_over(&self, incarnation: &Incarnation) -> Result<bool, KvError> {
        Ok(self.kv.now()?.latest() > incarnation.lease_end())
    }

    /// The incarnation that sessions take locks as.
    pub(super) async fn incarnation(self: &Arc<Self>) -> Result<Arc<Incarnation>, KvError> {
        let _serial = self.begin.lock().await;
        let known = self.current.lock().clone();
        if let Some(known) = known
            && !self.is_over(&known)?
        {
            return Ok(known);
        }
        let now = self.kv.now()?.latest();
        let holder = Holder { node: self.node, start: now };
        let end = now + LEASE;
        let is_far = self.is_far();
        let write = KvWrite { key: lease_key(&holder), value: Some(encode_lease(end)) };
        if !is_far || self.kv.swap(Swap { write, seen: None, until: end }).await.is_err() {
            self.set_lease(lease_key(&holder), Some(end), |_| Some(end)).await?;
        }
        let lease_end = AtomicU64::new(end.as_nanos());
        let incarnation = Arc::new(Incarnation { holder, lease_end });
        *self.current.lock() = Some(incarnation.clone());
        if is_far {
            let locks = self.clone();
            // The next incarnation of any node sweeps what this one misses.
            tokio::spawn(async move { locks.sweep().await });
        } else {
            self.sweep().await?;
        }
        Ok(incarnation)
    }

    /// Changes a lease, within a bound: what it is then.
    async fn set_lease(
        &self,
        key: Key,
        until: Option<Timestamp>,
        set: impl Fn(Option<Timestamp>) -> Option<Timestamp>,
    ) -> Result<Option<Timestamp>, KvError> {
        let (key, set) = (&key, &set);
        transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let old = txn.get(key.clone(), Locking::EXCLUSIVE).await?.map(|row| decode_lease(&row));
            let new = set(old);
            if new == old {
                return Ok(new);
            }
            txn.write(vec![KvWrite { key: key.clone(), value: new.map(encode_lease) }]).await?;
            until.into_iter().for_each(|until| txn.limit_commit_timestamp(until));
            txn.commit().await?;
            Ok(new)
        })
        .await
    }

    /// Changes a lock, within a bound. Dead holders are forgotten first. Also returns the row, if it has changed.
    pub(super) async fn change<T>(
        &self,
        key: &Key,
        until: Option<Timestamp>,
        change: impl Fn(&mut AdvisoryLock) -> T,
    ) -> Result<(T, Option<Row>), KvError> {
        let change = &change;
        transact(&*self.kv, Attempts::IDEMPOTENT, |txn| async move {
            let row = txn.get(key.clone(), Locking::EXCLUSIVE).await?;
            let mut lock = AdvisoryLock::decode(row.as_deref()).map_err(corrupt)?;
            self.forget_dead(&*txn, &mut lock).await?;
            let result = change(&mut lock);
            let value = lock.encode();
            if value == row {
                return Ok((result, None));
            }
            txn.write(vec![KvWrite { key: key.clone(), value: value.clone() }]).await?;
            until.into_iter().for_each(|until| txn.limit_commit_timestamp(until));
            Ok((result, txn.commit().await?.map(|at| Row { at, value })))
        })
        .await
    }

    /// Forgets the requests of holders whose lease is surely over. The lock on the lease's row makes it sure: an extension
    /// that is under way has come before, or its bound has passed when it comes.
    async fn forget_dead(&self, txn: &dyn KvTxn, lock: &mut AdvisoryLock) -> Result<(), KvError> {
        let mut dead = Vec::new();
        for holder in lock.holders() {
            let lease = txn.get(lease_key(&holder), Locking::SHARED).await?;
            let now = self.kv.now()?.earliest();
            if lease.is_none_or(|row| decode_lease(&row) < now) {
                dead.push(holder);
            }
        }
        lock.retain(|holder| !dead.contains(holder));
        Ok(())
    }

    /// What there is. It may change at once, so that whoever acts on it has to look again under locks.
    async fn look(&self) -> Result<Seen, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let txn = self.kv.begin_read_only(options);
        let mut locks = Vec::new();
        for (key, row) in rows(&*txn, SystemKey::advisory_locks()).await? {
            locks.push((key, AdvisoryLock::decode(Some(&row)).map_err(corrupt)?));
        }
        let leases = rows(&*txn, SystemKey::lock_holders()).await?;
        let leases = leases.into_iter().map(|(key, row)| (key, decode_lease(&row))).collect();
        Ok(Seen { locks, leases })
    }

    /// Forgets what holders have left that are over, so that it does not lie about where nobody asks for it any more.
    async fn sweep(&self) -> Result<(), KvError> {
        let seen = self.look().await?;
        let now = self.kv.now()?.earliest();
        let alive = seen.alive(now);
        for (key, lock) in &seen.locks {
            if lock.holders().iter().any(|holder| !alive.contains(&lease_key(holder))) {
                self.change(key, None, |_| ()).await?;
            }
        }
        for (key, _) in seen.leases.iter().filter(|(_, end)| *end < now) {
            self.set_lease(key.clone(), None, |end| end.filter(|end| *end >= now)).await?;
        }
        Ok(())
    }

    /// Asks for a lock, or looks again. False when others are in the way; then the request stays where it `waits`.
    pub(super) async fn request(
        &self,
        key: AdvisoryKey,
        request: LockRequest,
        waits: bool,
        until: Timestamp,
    ) -> Result<bool, KvError> {
        if self.is_far() {
            return Box::pin(self.request_far(key, request, waits, until)).await;
        }
        let key = SystemKey::AdvisoryLock(key).encode();
        let change = |lock: &mut AdvisoryLock| {
            let is_granted = lock.request(request);
            if !is_granted && !waits {
                lock.withdraw(&request);
            }
            is_granted
        };
        Ok(self.change(&key, Some(until), change).await?.0)
    }

    /// Withdraws a request, or else leaves it to the node.
    async fn withdraw(&self, (key, request): Left) {
        let stored = SystemKey::AdvisoryLock(key).encode();
        let withdrawing = self.change(&stored, None, |lock| lock.withdraw(&request));
        match tokio::time::timeout(WITHDRAW, withdrawing).await {
            Ok(Ok(_)) => self.given_up.notify_waiters(),
            Ok(Err(error)) => {
                tracing::debug!(%error, "an advisory lock is given up later");
                self.leave((key, request));
            }
            Err(_) => self.leave((key, request)),
        }
    }

    /// Gives requests up; what can't be told to the store soon is told later. Across regions it returns at once, and
    /// the requests stay until `doubt` has passed.
    pub(super) async fn give_up(self: &Arc<Self>, left: Vec<Left>, doubt: Timestamp) {
        if !left.is_empty() && self.is_far() {
            return self.release_later(left, doubt);
        }
        let mut rest = Withdrawal { locks: self, left };
        while !rest.left.is_empty() {
            let later = rest.left.len().saturating_sub(WITHDRAWN_AT_ONCE);
            let mut withdrawals = Vec::new();
            for left in &rest.left[later..] {
                withdrawals.push(self.withdraw(*left));
            }
            join_all(withdrawals).await;
            rest.left.truncate(later);
        }
    }

    /// Leaves a request to be given up by the node.
    pub(super) fn leave(&self, left: Left) {
        self.left.lock().push(left);
    }

    /// Whether a request that waits has been granted.
    pub(super) async fn is_granted(&self, key: AdvisoryKey, request: &LockRequest) -> Result<bool, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        let txn = self.kv.begin_read_only(options);
        let row = txn.get(SystemKey::AdvisoryLock(key).encode(), Locking::SHARED).await?;
        Ok(AdvisoryLock::decode(row.as_deref()).map_err(corrupt)?.grants(request))
    }

    /// Extends the lease while there are sessions with locks, and gives up what is left.
    pub async fn tend(self: &Arc<Self>) {
        let left = std::mem::take(&mut *self.left.lock());
        self.far.forget_old();
        let is_kept = |current: &Incarnation| self.far.keeps_lease() && self.is_over(current) == Ok(false);
        let (current, is_used) = {
            let mut current = self.current.lock();
            // Sessions take it under this lock, and others than they have none.
            let is_used =
                !left.is_empty() || current.as_ref().is_some_and(|c| Arc::strong_count(c) > 1 || is_kept(c));
            (if is_used { current.clone() } else { current.take() }, is_used)
        };
        if let Some(current) = &current
            && !is_used
        {
            // What can't be deleted ends by itself.
            let _ = self.set_lease(lease_key(&current.holder), None, |_| None).await;
            return;
        }
        let extend = async {
            if let Some(current) = &current
                && let Err(error) = self.extend(current).await
            {
                tracing::debug!(%error, "the lease of advisory locks could not be extended");
            }
        };
        // The next extension must not wait for thousands of releases. Their rest is left for the next round.
        let releases = tokio::time::timeout(WITHDRAW, self.give_up(left, Timestamp::ZERO));
        let ((), _in_time) = tokio::join!(extend, releases);
    }

    async fn extend(&self, incarnation: &Incarnation) -> Result<(), KvError> {
        let (old, end) = (incarnation.lease_end(), self.kv.now()?.latest() + LEASE);
        // One that somebody has deleted was over.
        let set = |lease: Option<Timestamp>| lease.map(|lease| lease.max(end));
        if self.set_lease(lease_key(&incarnation.holder), Some(old), set).await?.is_some() {
            incarnation.lease_end.fetch_max(end.as_nanos(), Ordering::SeqCst);
        }
        Ok(())
    }
}

impl Services {
    /// Keeps the advisory locks of this node's sessions until `shutdown` resolves. The server spawns it once per node.
    /// Its timer also serves the counters of the node's region, so that an idle node has no second one.
    pub async fn keep_advisory_locks(self: Arc<Self>, shutdown: impl Future<Output = ()> + Send) {
        tokio::pin!(shutdown);
        let locks = self.locks.clone();
        loop {
            tokio::select! {
                () = &mut shutdown => return,
                () = tokio::time::sleep(EXTEND) => self.warming.start(&self),
            }
            tokio::select! {
                () = &mut shutdown => return,
                () = locks.tend() => {}
            }
        }
    }
}
