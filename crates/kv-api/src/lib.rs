//! The seam between SQL and the distributed store: transactions over ordered keys.
//!
//! SQL above this seam knows nothing of shards, leaders or replicas; the store below knows nothing of tables. The
//! seam has two implementations: the gateway in `meridian-kv`, and [`MemoryKv`] for tests of SQL alone.
//!
//! Two kinds of transaction share one trait:
//!
//! - *read-write*: plain reads see a snapshot and are validated ("proved") at commit. Locking reads take their locks at
//!   the shard leaders. Writes are buffered, are visible to the transaction's own reads, and all take effect at one
//!   commit timestamp;
//! - *read-only*: takes no locks, sees one snapshot, never aborts for a conflict.
//!
//! Both are strictly serializable, unless a transaction asks for a [weaker level](Reads).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod buffer;
mod cluster;
mod copy;
mod earlier;
mod error;
mod forward;
mod fragment;
mod geography;
mod hold;
mod job_waits;
mod lease_end;
mod lessee;
mod locking;
mod memory;
mod overlay;
mod pages;
mod runs;
mod session;
mod sight;
mod site;
mod stamper;
mod swap;
mod tie;
mod transact;
pub mod trips;
mod usage;
mod view;
mod waits;

pub use buffer::{LARGE_TXN_BYTES, Layers, TXN_BYTES_MAX, WriteBuffer, check_sizes, write_bytes};
pub use cluster::{
    ClockInfo, ClockSourceInfo, Cluster, DataKeyInfo, EpsilonInfo, HotRange, LeaseInfo, LoadShape, LockInfo,
    MoveInfo, NodeInfo, ReplicaChange, ScrubInfo, ShardInfo, TransactionInfo, txn_name,
};
pub use copy::{CopyHost, CopyPeer, CopySet, CopyTime, LogChange, LogRecord, LogWritten};
pub use earlier::EarlierRead;
pub use error::{KvError, RetryReason, Wound, check_member};
pub use fragment::{Cuts, FragmentPage, FragmentRequest, Holders, Stretch};
pub use geography::{Geography, OneRegion};
pub use hold::{Held, lock_writes};
pub use job_waits::{JobTxn, JobWaits, merge_jobs};
pub use lease_end::LeaseEnd;
pub use lessee::{COMMIT_DOUBT, ChangeAttempt, FAR_ROUND_TRIP, Lessee, Presence};
pub use locking::{LockWait, Locking, Newer, ReadLock};
pub use memory::{MemoryClock, MemoryCopies, MemoryKv, MemoryPeers};
pub use pages::{first_rows, scan_all};
pub use runs::{Run, Runs, VOUCH_EVERY};
pub use session::{Awaited, SHOWN_BYTES, SessionStatus, Signal};
pub use sight::{Sight, WriteSeq};
pub use site::{SiteRole, SiteStatus, ViewChange};
pub use stamper::{Stamped, Stamper, whole_microsecond};
pub use swap::Swap;
pub use tie::Tie;
pub use transact::{Attempts, TransactError, transact, write_blindly};
pub use usage::{Upkeep, Usage, Use};
pub use view::{ReadCheck, View};
pub use waits::WaitsFor;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
pub use meridian_types::{Change, ChangePosition, ChangesPage, ChangesRequest, SpanSet};
use meridian_types::{Key, KeyValues, Span, Timestamp, TtInterval, TxnId};

/// The store, as one node sees it.
#[async_trait]
pub trait Kv: Send + Sync {
    /// TrueTime on this node.
    fn now(&self) -> Result<TtInterval, KvError>;

    /// [`Kv::now`], or a guess while the node is cut off from the keepers of the cluster's time. It may be shown, but
    /// orders nothing.
    fn estimate(&self) -> Result<TtInterval, KvError> {
        self.now()
    }

    /// True if the cluster keeps its own time, or is changing its source. That time need not be UTC.
    fn keeps_own_time(&self) -> bool {
        false
    }

    /// The time from which code that deletes by age counts back. It trails a clock that has leapt (docs/decisions/0123).
    fn trusted_time(&self) -> Result<Timestamp, KvError> {
        Ok(self.now()?.earliest())
    }

    /// Begins a read-write transaction. Nothing is sent until it reads, locks or commits.
    fn begin(&self, options: ReadWriteOptions) -> Box<dyn KvTxn>;

    /// Begins a read-only transaction.
    fn begin_read_only(&self, options: ReadOnlyOptions) -> Box<dyn KvTxn>;

    /// Writes a key if it is as the caller has seen it, by one command that the leader judges before it proposes.
    /// Needs `Gate::Replication3`.
    ///
    /// # Errors
    /// [`KvError::Retry`] if the key differs or is locked, and any error of a commit.
    async fn swap(&self, swap: Swap) -> Result<Timestamp, KvError> {
        swap.under_lock(self).await
    }

    /// Like [`Kv::begin_read_only`], for a transaction that is expected to read in `spans`. A snapshot of bounded
    /// staleness is then old enough for all of them, also while some have no leader.
    fn begin_read_only_in(&self, options: ReadOnlyOptions, _spans: Vec<Span>) -> Box<dyn KvTxn> {
        self.begin_read_only(options)
    }

    /// Backfills an index: writes versions at the past timestamp `at`, below any newer versions. Takes no locks and is
    /// idempotent. Nothing is written once absolute time may be past `until`, whose renewals during the call count.
    ///
    /// The caller must ensure that no transaction reads these keys at or above `at` yet. On return the versions are
    /// durable, but may not be readable before [`Kv::settle_fills`].
    async fn fill(&self, at: Timestamp, until: LeaseEnd, pairs: Vec<KeyValues>) -> Result<(), KvError>;

    /// Makes earlier fills of a span readable, including fills whose reply was lost. Afterwards reads above the
    /// returned timestamp see them. Each call has a fixed cost on every replica, so call it once after many fills.
    ///
    /// A standby copies the whole span after this call, which must therefore follow the last fill.
    async fn settle_fills(&self, span: Span) -> Result<Timestamp, KvError>;

    /// Like [`Kv::settle_fills`], while more fills of the span will follow. A standby hears nothing of it.
    async fn settle_fills_so_far(&self, span: Span) -> Result<Timestamp, KvError> {
        self.settle_fills(span).await
    }

    /// Reads the changes committed to a span between two timestamps, ordered by timestamp, then by key. Any replica
    /// that can serve a snapshot at `until` can answer, because nothing commits at or below `until` afterwards. Cheap
    /// if few keys changed recently; otherwise it scans the span's files that have newer versions.
    ///
    /// [Fills](Kv::fill) appear as commits at past timestamps, so a reader that follows the changes misses them. Follow
    /// only keys that are not backfilled, such as the rows of a table in use.
    ///
    /// # Errors
    /// [`KvError::SnapshotTooOld`] if `after` is below the garbage-collection horizon, and any error of a snapshot read
    /// at `until`.
    async fn changes(&self, request: ChangesRequest) -> Result<ChangesPage, KvError>;

    /// Like [`Kv::changes`], for as many of the span's first keys as one request covers. Also returns the other keys.
    async fn changes_of_first_keys(
        &self,
        request: ChangesRequest,
    ) -> Result<(ChangesPage, Option<Span>), KvError> {
        Ok((self.changes(request).await?, None))
    }

    /// Removes all versions of all keys in a span with a cheap range deletion. Idempotent.
    ///
    /// `unread` says that no snapshot ever read the keys; they are then removed at once. Otherwise they stay, for older
    /// snapshots, until the garbage-collection horizon passes the time of this call. Newer snapshots would still find
    /// them and must not read them.
    ///
    /// The caller guarantees that no current or future schema version refers to these keys. Later writes to the span
    /// are lost.
    ///
    /// A family's member always waits for the horizon, and is then erased in steps. A span that may hold several members
    /// is refused.
    async fn abandon(&self, span: Span, unread: bool) -> Result<(), KvError>;

    /// Ends the locks that [`KvTxn::hold`] has made durable, and prevents a late call from making them. Idempotent.
    async fn release_hold(&self, id: TxnId, spans: Vec<Span>) -> Result<(), KvError>;

    /// Divides the locks that [`KvTxn::hold`] has returned. `share_of` names the key under which a lock is to be stored
    /// apart. Returns the other locks, which refer to the shares, and the writes of those.
    fn share_locks(
        &self,
        locks: Bytes,
        _share_of: &mut dyn FnMut(&Key) -> Option<Key>,
    ) -> Result<(Bytes, Vec<KvWrite>), KvError> {
        Ok((locks, Vec::new()))
    }

    /// The regions of nodes and leaders, and the distances to them.
    fn geography(&self) -> &dyn Geography {
        &OneRegion
    }

    /// This node's services for available tables. Without them the node is no copy of any database.
    fn copy_host(&self) -> Option<Arc<dyn CopyHost>> {
        None
    }

    /// The cluster's part in a pair of sites. Sends no message.
    fn site(&self) -> Arc<SiteStatus> {
        SiteStatus::alone()
    }

    /// [`SiteStatus::role`], for the price of one atomic load.
    fn site_role(&self) -> SiteRole {
        SiteRole::Alone
    }

    /// [`SiteStatus::epoch`], for the price of one atomic load.
    fn site_epoch(&self) -> u64 {
        0
    }

    /// Resolves once the role, the state or the epoch differs from `known`. A frontier that advances does not count.
    async fn site_changed(&self, _known: &SiteStatus) {
        std::future::pending().await
    }

    /// Resolves once a standby's frontier has reached `at`, or the site is no standby. The caller limits the wait.
    async fn await_frontier(&self, _at: Timestamp) {}

    /// Waits until a commit at `at` could be answered: the standby has it, or the primary may answer alone.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] if neither comes about.
    async fn await_answerable(&self, _at: Timestamp) -> Result<(), KvError> {
        Ok(())
    }

    /// Makes the last run of the history reach the present and `at`, durably, and returns the runs. Call it before a
    /// follower learns of the commits up to `at`. `None` below cluster version 4.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] if the site is not the primary, or the system shard cannot write.
    async fn vouch(&self, _at: Timestamp) -> Result<Option<Runs>, KvError> {
        Ok(None)
    }
}

/// Wait times of a read-write transaction, for statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// Round trips of locking reads, and the waits of those and of a commit for lock holders.
    pub locks: Duration,
    /// Commit wait that remained after replication.
    pub commit: Duration,
    /// Commit wait that overlapped replication, and so added no latency.
    pub hidden: Duration,
}

/// Read traffic of a statement, for EXPLAIN.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Shards that were read.
    pub shards: u64,
    /// Bytes of rows that other nodes have sent.
    pub remote_bytes: u64,
    /// Reads that were sent to two replicas as [tied requests](Tie).
    pub tied: u64,
    /// See [`Waits::locks`].
    pub locks: Duration,
}

/// How a read-write transaction begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadWriteOptions {
    /// The id of an earlier attempt of the same transaction, whose age the new one keeps (wound-wait).
    pub retry_of: Option<TxnId>,
    /// The isolation of plain reads.
    pub reads: Reads,
    /// With [`Reads::Proved`], lets the first snapshot be as old as this, so that a nearby replica can serve it. The
    /// commit then validates the reads even if the transaction wrote nothing.
    pub old: Option<Timestamp>,
    /// With [`Reads::Snapshot`], the snapshot itself, which has passed. It never moves.
    pub pinned: Option<Timestamp>,
    /// Replicas in this region may serve plain reads of GLOBAL tables, also under [`Reads::Locked`], and vote on them at
    /// the commit. They hold no locks, so a transaction that must not fail again goes without.
    pub takes_votes: bool,
    /// Shifts the age of a first attempt.
    pub priority: meridian_types::Priority,
    /// It is a session's transaction, so the [search for deadlocks](WaitsFor) knows the sessions that wait for it. Its
    /// reads then wound a transaction below SERIALIZABLE only in a deadlock, however long they wait.
    pub has_session: bool,
}

/// The isolation of a read-write transaction's plain reads, which are those with [`ReadLock::None`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Reads {
    /// The newest rows, under shared locks. Strictly serializable.
    #[default]
    Locked,
    /// A snapshot without locks; the commit validates that the rows read are unchanged. Strictly serializable.
    Proved,
    /// Snapshot isolation: one snapshot, never validated. Changing a row that is newer than the snapshot is a conflict.
    Snapshot,
    /// A snapshot for each statement.
    Statement,
}

/// How a read-only transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct ReadOnlyOptions {
    /// Which snapshot.
    pub bound: ReadBound,
    /// The caller promises that everything it reads lies in its first operation (one key, one list of keys, or one
    /// span). Where that is within one shard, the shard's leader picks the timestamp and nothing waits.
    pub single_operation: bool,
}

/// How fresh a read-only transaction is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadBound {
    /// Sees every commit that was acknowledged before the transaction began.
    Strong,
    /// At exactly this timestamp.
    At(Timestamp),
    /// Not older than this timestamp; as fresh as the nearest replica has without waiting.
    AtLeast(Timestamp),
}

/// A request for one page of a scan.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    pub span: Span,
    /// Descending.
    pub reverse: bool,
    /// At most this many rows in the page; the store may return fewer.
    pub limit: usize,
    /// Locking, in a read-write transaction.
    pub locking: Locking,
}

/// A page of a scan.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// Rows in order.
    pub rows: KeyValues,
    /// The rest of the span, to be asked for next; `None` at the end. A page may be empty and have a rest.
    pub resume: Option<Span>,
}

impl ScanPage {
    /// The part of `span` that this page covers.
    pub fn covered(&self, span: &Span, reverse: bool) -> Span {
        covered(span, self.resume.as_ref(), reverse)
    }
}

/// The part of `span` that a scan has covered when `resume` remains.
pub fn covered(span: &Span, resume: Option<&Span>, reverse: bool) -> Span {
    match resume {
        None => span.clone(),
        Some(rest) if reverse => {
            let from = rest.end.clone().expect("the rest of a descending scan has an end");
            span.starting_at(from)
        }
        Some(rest) => span.ending_at(Some(rest.start.clone())),
    }
}

/// A request for the first page of each of many short spans.
#[derive(Clone, Debug)]
pub struct SpansRequest {
    pub spans: Vec<Span>,
    /// Each span is read in descending order.
    pub reverse: bool,
    /// At most this many rows of each span; not 0.
    pub limit: usize,
    pub locking: Locking,
}

/// [`KvTxn::scan_spans`], with one span after the other.
pub async fn scan_each<T: KvTxn + ?Sized>(txn: &T, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
    let SpansRequest { spans, reverse, limit, locking } = request;
    let limit = limit.min((meridian_types::limits::SCAN_PAGE_ROWS / spans.len().max(1)).max(64));
    let mut pages = Vec::with_capacity(spans.len());
    for span in spans {
        pages.push(txn.scan(ScanRequest { span, reverse, limit, locking }).await?);
    }
    Ok(pages)
}

/// How a transaction may save requests when it makes many small ones (docs/decisions/0079). By default it does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Batching {
    /// Plain reads may fetch neighbouring rows, and prefer this node's replica.
    pub reads: bool,
    /// Locking reads by key may get their locks later. The caller must be able to retry the transaction, and must call
    /// [`KvTxn::take_late_locks`] before it reports the statement's outcome.
    pub locks: bool,
    /// The statement is an INSERT that ends its transaction. Its checks of unique and foreign keys may be assumed to
    /// pass. The commit then makes them, and fails with [`KvError::Retry`] if one does not (docs/decisions/0096).
    pub checks: bool,
    pub far: FarWrites,
    /// A conflict would reach a client that does not expect one, so the commit spends a request to avoid it. This holds
    /// until the transaction ends.
    pub is_last_attempt: bool,
    /// The caller cannot run the transaction again, so a commit that misses its [chosen timestamp](Stamper) chooses
    /// another. This holds until the transaction ends, and counts only before its first lock.
    pub stamps_again: bool,
}

/// How a statement locks rows that it names by key, if they are led in another region (docs/decisions/0140).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FarWrites {
    /// It waits for each lock.
    #[default]
    Wait,
    /// Until [`KvTxn::end_statement`], it may take them from a near replica, as old as `from`. These guesses outlast
    /// the statement, and the commit proves them. The caller must be able to retry the transaction.
    Guess { from: Timestamp },
    /// Open guesses count as [late locks](KvTxn::has_late_locks), because the client is about to see what rests on them.
    Confirm,
}

/// One write: a value, or a deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvWrite {
    pub key: Key,
    /// The value; `None` deletes.
    pub value: Option<Bytes>,
}

/// Rows for a bulk load, in any order. Their keys are expected not to exist.
#[derive(Clone, Debug, Default)]
pub struct NewRows {
    /// Keys that must not exist yet, nor occur twice.
    pub unique: Vec<KeyValues>,
    /// Keys that need no check: they are new if the `unique` keys are.
    pub others: Vec<KeyValues>,
}

/// The rest of the work of [`KvTxn::begin_load`]. Yields `true` if all rows were written, `false` if none was.
pub type Loading = Pin<Box<dyn Future<Output = Result<bool, KvError>> + Send>>;

/// A mark in the write buffer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Savepoint(pub usize);

/// A transaction. Methods take `&self`, so that several operators of one plan may read through it; calls that write,
/// mark, commit or roll back come from one task only.
///
/// After [`KvError::Retry`], roll the transaction back and begin another with `retry_of`, unless [`KvTxn::begin_again`]
/// returns `true`.
#[async_trait]
pub trait KvTxn: Send + Sync {
    /// `None` for a read-only transaction.
    fn id(&self) -> Option<TxnId>;

    /// The snapshot timestamp, once it is chosen and also binds later statements.
    fn read_timestamp(&self) -> Option<Timestamp>;

    /// How plain reads are isolated.
    fn reads(&self) -> Reads {
        Reads::Snapshot
    }

    /// Marks the start of a statement.
    fn begin_statement(&self) {}

    /// Under [`Reads::Statement`], replaces the statement's snapshot and returns it. With `None`, the next read takes a
    /// new one. A nested statement thus gets its own snapshot, and then puts its caller's back.
    fn swap_snapshot(&self, _at: Option<Timestamp>) -> Option<Timestamp> {
        None
    }

    /// Takes the snapshot now that the next plain read would take.
    fn take_snapshot(&self) {}

    /// An upper bound on the commit timestamps of the rows that locking reads have returned. Late locks count once they
    /// are taken.
    fn newest_locked(&self) -> Timestamp {
        Timestamp::ZERO
    }

    /// The newest version that was read under a lock of at least this strength.
    fn newest_under(&self, _weakest: ReadLock) -> Timestamp {
        Timestamp::ZERO
    }

    /// Called after [`KvError::Retry`]. Returns `true` if only the current statement read stale rows. The caller then
    /// [undoes](KvTxn::undo_statement) and reruns that statement, and the transaction keeps its locks. Without
    /// `may_undo`, a statement that has written does not run again.
    fn begin_again(&self, _may_undo: bool) -> bool {
        false
    }

    /// Undoes the writes since [`KvTxn::begin_statement`]. Savepoints from before these writes stay valid.
    async fn undo_statement(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// A sight of the writes so far. Reads that [name](Locking::sight) it see no later write, until it is closed. A
    /// transaction that cannot write has no need for one, and answers [`Sight::Latest`].
    fn open_sight(&self) -> Sight {
        Sight::Latest
    }

    /// Frees the replaced values that only this sight has shown.
    fn close_sight(&self, _sight: Sight) {}

    /// Tries to advance the snapshot to the present. Returns `false` if earlier reads tie the transaction to its
    /// snapshot.
    async fn refresh(&self) -> Result<bool, KvError> {
        Ok(false)
    }

    /// Moves the snapshot to the present at any level, also within a statement. Returns `false` if rows that were read
    /// have changed since, which is never checked under [`Reads::Statement`].
    async fn catch_up(&self) -> Result<bool, KvError> {
        Ok(false)
    }

    /// `false` if the transaction has certainly read no key of the span without a lock.
    fn may_have_read(&self, _span: &Span) -> bool {
        true
    }

    /// Makes a transaction that has locked nothing yet older than all ordinary ones, so that none wounds it. It then
    /// wounds only in a deadlock (docs/decisions/0104).
    fn take_precedence(&self) {}

    /// Reads one key.
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError>;

    /// Reads several keys at once, one message per shard. Answers in the order of `keys`. Under
    /// [`LockWait::SkipLocked`] a locked row reads as `None`.
    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError>;

    /// SKIP LOCKED: locks and reads up to `most` of `keys`, which a [plain read](Locking::to_find) found. A key reads
    /// as `None` if it is locked, has changed since it was found, or is beyond the limit.
    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError>;

    /// Reads one page of a span.
    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError>;

    /// Reads the first page of each of many short spans. The spans share one size budget, so the pages may be much
    /// shorter than those of [`KvTxn::scan`].
    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        scan_each(self, request).await
    }

    /// [`KvTxn::scan_spans`] in ascending order, for all rows.
    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        self.scan_spans(SpansRequest { spans, reverse: false, limit: usize::MAX, locking }).await
    }

    /// Applies to later reads; [`Batching::locks`] only until [`KvTxn::end_statement`].
    fn set_batching(&self, _batching: Batching) {}

    /// True if locking reads were answered whose locks are not taken yet.
    fn has_late_locks(&self) -> bool {
        false
    }

    /// Takes those locks. Fails with [`KvError::Retry`] if one of the answers no longer holds.
    async fn take_late_locks(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Marks the end of a client's statement. If it still has late locks, they are forgotten, and the caller must undo
    /// the statement.
    fn end_statement(&self) {}

    /// Cuts a span into ascending stretches by the cached shard map. Sends no message.
    fn stretches(&self, span: Span) -> Vec<Stretch> {
        vec![Stretch { span, is_remote: false }]
    }

    /// Runs a plan fragment over the first rows of a scan, on a node that holds them. Returns `None` if that fails for
    /// any reason. The caller then falls back to [`KvTxn::scan`], which reports any real error.
    async fn run_fragment(&self, _request: ScanRequest, _fragment: Bytes) -> Option<FragmentPage> {
        None
    }

    /// The timestamp at which other nodes may read `spans` for this transaction. The spans count as read. `None` if a
    /// snapshot would not show what the transaction sees, or if older nodes remain.
    ///
    /// Call it again after those reads: they are valid only if it returns the same timestamp.
    async fn share_snapshot(&self, _spans: &[Span]) -> Option<Timestamp> {
        None
    }

    /// `true` for a snapshot that implements [`KvTxn::are_unchanged`]. Only its results can be cached.
    fn knows_changes(&self) -> bool {
        false
    }

    /// Tells for each read whether its spans certainly have no version between its timestamp and the snapshot's. It
    /// waits and fails like a read, but scans nothing. Even an empty list fixes the snapshot's timestamp, for all keys.
    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        Ok(vec![false; reads.len()])
    }

    /// Buffers writes. When the buffer outgrows its memory limit, this sends it to the shards and waits for them. There
    /// the writes stay hidden until the commit.
    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError>;

    /// Starts a bulk load, which sends rows straight to the shards. That is much cheaper than checking and buffering
    /// each row. If the load yields `false`, for example because a key exists, the caller falls back to ordinary
    /// writes, which report the reason.
    ///
    /// The returned future may run on another thread. Until it completes, the transaction may only read other keys. If
    /// it is dropped early, the transaction must be rolled back, wholly or to an earlier savepoint.
    async fn begin_load(self: Arc<Self>, _rows: NewRows) -> Result<Loading, KvError> {
        Ok(Box::pin(std::future::ready(Ok(false))))
    }

    /// Marks the write buffer.
    fn savepoint(&self) -> Savepoint;

    /// Releases this savepoint and all later ones.
    fn release(&self, _savepoint: Savepoint) {}

    /// Undoes the writes after the mark; the mark stays. Locks stay too, as in PostgreSQL.
    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError>;

    /// Limits later lock waits; `None` means no limit. The time counts from when the request is sent to a shard.
    fn set_lock_timeout(&self, _timeout: Option<Duration>) {}

    /// Turns hedged reads of a read-only transaction on (the default) or off.
    fn set_hedging(&self, _on: bool) {}

    /// Turns [tied requests](Tie) of a read-only transaction on, or off (the default).
    fn set_tying(&self, _on: bool) {}

    /// Sends later strong reads of a read-only transaction to the nearest replica instead of the leader. The replica
    /// answers at once if the leader closes timestamps ahead of its clock, as for GLOBAL tables. Otherwise it asks the
    /// leader first.
    fn read_nearby(&self, _on: bool) {}

    /// Makes the current statement also read the rows that it will write without locks; the commit validates them. Has
    /// an effect only if the transaction began at an [old](ReadWriteOptions::old) snapshot.
    fn leave_locks(&self, _on: bool) {}

    /// Limits the total size of the writes, as [`write_bytes`] counts it. The default is [`TXN_BYTES_MAX`].
    fn limit_bytes(&self, _max: usize) {}

    /// The transaction may not commit above this timestamp (the end of the schema lease that it was planned under).
    /// The lowest bound given wins.
    fn limit_commit_timestamp(&self, max: Timestamp);

    /// Sets a lower bound for the commit timestamp. It may lie in the future; the transaction then holds its locks
    /// until that time. The greatest bound wins. Has no effect on a transaction without writes.
    fn raise_commit_timestamp(&self, min: Timestamp);

    /// Makes the commit choose its timestamp first, and take the pending rows from `stamper`. All writes must still be
    /// [buffered](KvTxn::buffered), and none may follow.
    fn stamp_at_commit(&self, _stamper: Arc<dyn Stamper>) -> Result<(), KvError> {
        Err(KvError::ReadOnly)
    }

    /// Estimates how much later a commit with a lower bound reaches its coordinator, because of the transaction's reads,
    /// locks and writes so far. `None` if it has none of those but locks in the shard of `key`.
    fn lead_beside(&self, _key: &Key) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// How much the transaction has written and not sent yet, as [`write_bytes`] counts it.
    fn written_bytes(&self) -> usize {
        0
    }

    /// `false` if the transaction has certainly written no key of the span.
    fn may_have_written(&self, _span: &Span) -> bool {
        true
    }

    /// The transaction's writes in a span, in ascending order. `None` if some writes have left the buffer.
    fn buffered(&self, _span: &Span) -> Option<Vec<KvWrite>> {
        None
    }

    /// Takes back the [buffered](KvTxn::buffered) writes in a span. A savepoint brings them back.
    fn discard_writes(&self, _span: &Span) {}

    /// `true` if the transaction is a load, or has buffered more than [`LARGE_TXN_BYTES`].
    fn is_large(&self) -> bool {
        self.written_bytes() > LARGE_TXN_BYTES
    }

    /// Takes back the promise of [`ReadOnlyOptions::single_operation`], before the first read.
    fn expect_several_reads(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Memory used by buffered writes, including old values kept for savepoints.
    fn held_bytes(&self) -> usize {
        self.written_bytes()
    }

    /// Sends the buffered writes to the shards, as [`KvTxn::write`] does with a full buffer. Reads and writes may follow.
    async fn send_buffer(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Stages writes that are too big for the commit message at the shards. Call it before bounding the commit
    /// timestamp, so that the bound cannot expire while the writes replicate. No reads or writes may follow.
    async fn send_ahead(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Locks all that the transaction has written, and validates and locks what it has read, as a commit would. Only
    /// [`KvTxn::hold`] or a rollback may follow.
    async fn lock_for_hold(&self) -> Result<Held, KvError> {
        Err(KvError::ReadOnly)
    }

    /// Ends the transaction without its writes, and makes its locks durable until [`Kv::release_hold`], which must
    /// follow an error too. Only a retry of [`TxnId::finisher`] can write under them.
    ///
    /// Returns the locks, to be kept under `SystemKey::PreparedLocks` for a standby that takes over.
    async fn hold(&self) -> Result<Bytes, KvError> {
        Err(KvError::ReadOnly)
    }

    /// Commits, and returns after commit wait. The timestamp is `None` if the transaction wrote nothing.
    async fn commit(&self) -> Result<Option<Timestamp>, KvError>;

    /// Returns and resets the read traffic. Counting starts with the first call.
    fn take_traffic(&self) -> Traffic {
        Traffic::default()
    }

    /// Returns and resets the wait times.
    fn take_waits(&self) -> Waits {
        Waits::default()
    }

    /// Cancels a running commit. The commit fails with [`KvError::Stopped`] if it can still be aborted, and succeeds if
    /// it was already decided.
    fn stop_commit(&self) {}

    /// Rolls back. Never fails: a shard that cannot be reached lets the locks expire.
    async fn rollback(&self);

    /// Rolls back after confirming that the locking reads were valid. They may have seen a commit that was only
    /// proposed and can still fail. Call this before reporting an error that depends on those reads. Read-only
    /// transactions never see such commits.
    ///
    /// # Errors
    /// [`KvError::Retry`] if the reads were not valid; other errors if that could not be determined.
    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        self.rollback().await;
        Ok(())
    }
}
