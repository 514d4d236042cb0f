//! The seam between SQL and the distributed store: transactions over ordered keys.
//!
//! SQL above this seam knows nothing of shards, leaders or replicas; the store below knows nothing of tables. The
//! seam has two implementations: the gateway in `meridian-kv`, and [`MemoryKv`] for tests of SQL alone.
//!
//! Two kinds of transaction share one trait:
//!
//! - *read-write*: plain reads see a snapshot of which the commit proves that it still holds, others lock at the shard leaders;
//!   writes are buffered and overlaid on the transaction's own later reads, and the commit gives one timestamp at which everything
//!   took effect;
//! - *read-only*: takes no locks, sees one snapshot, never aborts for a conflict.
//!
//! Strict serializability is the promise of both, unless a transaction asks for [less](Reads).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod buffer;
mod cluster;
mod error;
mod fragment;
mod memory;
mod session;
mod usage;
mod view;

pub use buffer::{TXN_BYTES_MAX, WriteBuffer, write_bytes};
pub use cluster::{
    ClockInfo, ClockSourceInfo, Cluster, EpsilonInfo, HotRange, LeaseInfo, LoadShape, LockInfo, MoveInfo,
    NodeInfo, ReplicaChange, ScrubInfo, ShardInfo, TransactionInfo, txn_name,
};
pub use error::{KvError, RetryReason, Wound};
pub use fragment::{FragmentPage, FragmentRequest, Stretch};
pub use memory::{MemoryClock, MemoryKv};
pub use session::{Awaited, SHOWN_BYTES, SessionStatus, Signal};
pub use usage::{Usage, Use};
pub use view::{Met, View};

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

    /// Begins a read-write transaction. Nothing is sent until it reads, locks or commits.
    fn begin(&self, options: ReadWriteOptions) -> Box<dyn KvTxn>;

    /// Begins a read-only transaction.
    fn begin_read_only(&self, options: ReadOnlyOptions) -> Box<dyn KvTxn>;

    /// Writes versions at `at`, a moment of the past, beneath whatever is newer: the backfill of an index. It takes no
    /// locks, conflicts with nobody, and may be done again. Nothing is written any more once absolute time may be past
    /// `until`. The caller sees to it that nobody reads these keys at or above `at` yet. What this has written is durable,
    /// and may be on its way still.
    async fn fill(&self, at: Timestamp, until: Timestamp, pairs: Vec<KeyValues>) -> Result<(), KvError>;

    /// Puts in place what fills have left on their way into a span, also those that were never answered. Readers may come at
    /// timestamps above the one that is returned, once this has returned. It costs every replica something however little
    /// there is, so it comes after many fills.
    async fn settle_fills(&self, span: Span) -> Result<Timestamp, KvError>;

    /// Reads what was committed to the keys of a span between two moments, in order of time, and of keys where the time is the
    /// same. Any replica answers that could serve a snapshot at `until`: nothing commits at or below it afterwards. It is cheap
    /// where little has changed lately, and else as much work as a scan of the span.
    ///
    /// What [fills](Kv::fill) have written counts like commits at their timestamps, which have passed by then: a reader that
    /// follows the changes does not meet it. So follow keys that nothing fills, such as the rows of a table that is in use.
    ///
    /// # Errors
    /// [`KvError::SnapshotTooOld`] where what comes after `after` is not known any more, and those of a snapshot at `until`.
    async fn changes(&self, request: ChangesRequest) -> Result<ChangesPage, KvError>;

    /// Removes all versions of all keys of a span, whatever their number, for little: at once where they are `unread`, that is,
    /// no snapshot at any timestamp ever read them, else once the garbage-collection horizon has passed this moment. Until
    /// then snapshots below this moment read them. Those above it still may, and must not. May be done again.
    ///
    /// The caller promises that no schema version that is in force now, or will be, reaches these keys: nobody writes there any
    /// more, and what somebody writes all the same is lost.
    async fn abandon(&self, span: Span, unread: bool) -> Result<(), KvError>;
}

/// What a read-write transaction has waited for, for statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Waits {
    /// For reads that lock: the way to their leaders, and others that had to end first.
    pub locks: Duration,
    /// For the timestamp of a commit to pass, which was replicated already.
    pub commit: Duration,
    /// For the same while it was being replicated, so that it took no time of its own.
    pub hidden: Duration,
}

/// Where the reads of a statement have gone, for EXPLAIN.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Shards that were read.
    pub shards: u64,
    /// Bytes of rows that other nodes have sent.
    pub remote_bytes: u64,
    /// See [`Waits::locks`].
    pub locks: Duration,
}

/// How a read-write transaction begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadWriteOptions {
    /// The id of an earlier attempt of the same transaction, whose age the new one keeps (wound-wait).
    pub retry_of: Option<TxnId>,
    /// What its plain reads see.
    pub reads: Reads,
    /// Where the commit [proves](Reads::Proved) what was read: the first snapshot may be as old as this, so that a replica
    /// nearby has it. The proof is then made also where nothing was written.
    pub old: Option<Timestamp>,
}

/// What the plain reads of a read-write transaction see, those that ask for [`ReadLock::None`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Reads {
    /// The newest rows, under shared locks. Strictly serializable.
    #[default]
    Locked,
    /// A snapshot without locks, of which the commit proves that it still holds. Strictly serializable.
    Proved,
    /// One snapshot that is never proved. Rows that are newer are not changed: snapshot isolation.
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
    /// Sees everything that was answered before it began.
    Strong,
    /// At exactly this timestamp.
    At(Timestamp),
    /// Not older than this timestamp; as fresh as the nearest replica has without waiting.
    AtLeast(Timestamp),
}

/// How a read of a read-write transaction locks. Ignored by read-only transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReadLock {
    /// A plain read, which locks only where its [transaction](Reads) says so.
    None,
    /// Shared: FOR SHARE, or what a constraint relies on.
    #[default]
    Shared,
    /// Exclusive: the read precedes a write, or FOR UPDATE.
    Exclusive,
}

/// What to do about a lock that is not free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LockWait {
    /// Wait (wound-wait decides who yields).
    #[default]
    Wait,
    /// Fail with [`KvError::LockNotAvailable`].
    NoWait,
    /// Leave the row out.
    SkipLocked,
}

/// Locking of one read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Locking {
    /// How strong.
    pub lock: ReadLock,
    /// If not free.
    pub wait: LockWait,
    /// What if the row is newer than the snapshot of the transaction.
    pub newer: Newer,
}

/// What it means that a row that is locked is newer than the snapshot of a transaction that does not prove its reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Newer {
    /// Nothing: a constraint looks at it.
    #[default]
    Fits,
    /// The client asks for the row by its key: one [snapshot](Reads::Snapshot) does not allow that it is another one by now.
    Counts,
    /// The snapshot has shown the row, which may not be what is wanted any more.
    Conflicts,
}

impl Locking {
    /// A plain read.
    pub const PLAIN: Locking = Locking { lock: ReadLock::None, wait: LockWait::Wait, newer: Newer::Fits };
    /// Shared, waiting.
    pub const SHARED: Locking = Locking { lock: ReadLock::Shared, wait: LockWait::Wait, newer: Newer::Fits };
    /// Exclusive, waiting.
    pub const EXCLUSIVE: Locking =
        Locking { lock: ReadLock::Exclusive, wait: LockWait::Wait, newer: Newer::Fits };
    /// Of a row that the client is about to change.
    pub const ROW: Locking =
        Locking { lock: ReadLock::Exclusive, wait: LockWait::Wait, newer: Newer::Counts };

    /// How rows are looked for that are to be locked like this once they are found.
    #[must_use]
    pub fn to_find(self) -> Locking {
        let newer = if self.lock == ReadLock::Exclusive { Newer::Counts } else { Newer::Fits };
        Locking { lock: ReadLock::None, wait: self.wait, newer }
    }

    /// How they are locked then.
    #[must_use]
    pub fn found(self) -> Locking {
        Locking { newer: Newer::Conflicts, ..self }
    }

    /// How a plain read locks that has to: rows that are about to be changed at once, so that nobody has to wait for others who
    /// have read them, too.
    #[must_use]
    pub fn locked(self) -> Locking {
        let lock = match (self.lock, self.newer) {
            (ReadLock::None, Newer::Fits) => ReadLock::Shared,
            (ReadLock::None, _) => ReadLock::Exclusive,
            (lock, _) => lock,
        };
        Locking { lock, ..self }
    }
}

/// A page of a scan is asked for.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    /// The keys.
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
    /// The part of the scanned span that the page speaks for.
    pub fn covered(&self, span: &Span, reverse: bool) -> Span {
        covered(span, self.resume.as_ref(), reverse)
    }
}

/// What was read of a span, where `resume` is left of it.
pub fn covered(span: &Span, resume: Option<&Span>, reverse: bool) -> Span {
    match resume {
        None => span.clone(),
        Some(rest) if reverse => {
            let from = rest.end.clone().expect("the rest of a descending scan has an end");
            Span::new(from, span.end.clone())
        }
        Some(rest) => Span::new(span.start.clone(), Some(rest.start.clone())),
    }
}

/// [`KvTxn::scan_many`], with one span after the other.
pub async fn scan_each<T: KvTxn + ?Sized>(
    txn: &T,
    spans: Vec<Span>,
    locking: Locking,
) -> Result<Vec<ScanPage>, KvError> {
    let limit = (meridian_types::limits::SCAN_PAGE_ROWS / spans.len().max(1)).max(64);
    let mut pages = Vec::with_capacity(spans.len());
    for span in spans {
        pages.push(txn.scan(ScanRequest { span, reverse: false, limit, locking }).await?);
    }
    Ok(pages)
}

/// One write: a value, or a deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvWrite {
    /// The key.
    pub key: Key,
    /// The value; `None` deletes.
    pub value: Option<Bytes>,
}

/// Many writes that are expected to meet nothing, in any order.
#[derive(Clone, Debug, Default)]
pub struct NewRows {
    /// Keys that must not have a value yet, nor come twice.
    pub unique: Vec<KeyValues>,
    /// Keys that are new if those are.
    pub others: Vec<KeyValues>,
}

/// What is left of [`KvTxn::begin_load`]: whether the rows were written. If not, none of them was.
pub type Loading = Pin<Box<dyn Future<Output = Result<bool, KvError>> + Send>>;

/// A mark in the write buffer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Savepoint(pub usize);

/// A transaction. Methods take `&self`, so that several operators of one plan may read through it; calls that write,
/// mark, commit or roll back come from one task only.
///
/// After [`KvError::Retry`] the transaction is dead, unless [it says otherwise](KvTxn::begin_again): roll it back and begin another
/// with `retry_of`.
#[async_trait]
pub trait KvTxn: Send + Sync {
    /// The id, of a read-write transaction.
    fn id(&self) -> Option<TxnId>;

    /// The snapshot that later statements see, too, once it is known.
    fn read_timestamp(&self) -> Option<Timestamp>;

    /// Another statement of the transaction begins.
    fn begin_statement(&self) {}

    /// After [`KvError::Retry`]: whether the transaction goes on if the statement at hand is run again, since only that has read
    /// what has changed meanwhile. Its locks stay.
    fn begin_again(&self) -> bool {
        false
    }

    /// Whether later statements see the present, for all that the transaction has read before.
    async fn refresh(&self) -> Result<bool, KvError> {
        Ok(false)
    }

    /// Reads one key.
    async fn get(&self, key: Key, locking: Locking) -> Result<Option<Bytes>, KvError>;

    /// Reads several keys at once, one message per shard. Answers in the order of `keys`. Under
    /// [`LockWait::SkipLocked`] a locked row reads as `None`.
    async fn multi_get(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError>;

    /// Locks the first `most` of some rows that are free. They were found by [plain reads](Locking::to_find) that pass over locked
    /// rows. The others read as `None`, and so do those that have changed since they were found.
    async fn lock_free(
        &self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError>;

    /// Reads one page of a span.
    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError>;

    /// Reads the first page of each of many short spans, in ascending order. A page may end much sooner than by itself.
    async fn scan_many(&self, spans: Vec<Span>, locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        scan_each(self, spans, locking).await
    }

    /// Cuts a span, in ascending order, by what this node remembers of the shards. It sends no message.
    fn stretches(&self, span: Span) -> Vec<Stretch> {
        vec![Stretch { span, is_remote: false }]
    }

    /// Has a node with the rows run a fragment on the first of those that [`KvTxn::scan`] would read. `None` wherever that is
    /// not done, and whatever the reason: the caller then reads the rows, and meets the error itself if there is one.
    async fn run_fragment(&self, _request: ScanRequest, _fragment: Bytes) -> Option<FragmentPage> {
        None
    }

    /// Buffers writes. What is too much for the gateway's memory is sent to the shards, where it lies hidden until the commit, and this waits until it is there.
    async fn write(&self, writes: Vec<KvWrite>) -> Result<(), KvError>;

    /// Begins to write rows that go to the shards at once, for much less than it takes to look for each and to buffer it. Where
    /// that does not work, because one is there or for any other reason, the caller does just that, and learns why.
    ///
    /// What is left may run on another thread. Until it has ended the transaction may read other keys, and does nothing else. If it is
    /// dropped before, the transaction can only be rolled back.
    async fn begin_load(self: Arc<Self>, _rows: NewRows) -> Result<Loading, KvError> {
        Ok(Box::pin(std::future::ready(Ok(false))))
    }

    /// Marks the write buffer.
    fn savepoint(&self) -> Savepoint;

    /// Nobody returns to this mark any more, nor to later ones.
    fn release(&self, _savepoint: Savepoint) {}

    /// Undoes the writes after the mark; the mark stays. Locks stay too, as in PostgreSQL.
    async fn rollback_to(&self, savepoint: Savepoint) -> Result<(), KvError>;

    /// A lock is not waited for longer than this, or as long as it takes; a wait that is under way is not changed. Counts
    /// from the moment at which a shard is asked.
    fn set_lock_timeout(&self, _timeout: Option<Duration>) {}

    /// Whether a read-only transaction may send a read that waits to a second replica, as it does unless told otherwise.
    fn set_hedging(&self, _on: bool) {}

    /// Whether strong reads of a read-only transaction are asked of the nearest replica instead of the leader, from now on. It
    /// answers at once where the leader closes timestamps ahead of its clock, as for GLOBAL tables, and asks the leader
    /// otherwise.
    fn read_nearby(&self, _on: bool) {}

    /// Whether rows that the statement at hand is about to write are read without locks, too, and left to the proof. Only
    /// a transaction heeds this that began at an [old](ReadWriteOptions::old) snapshot.
    fn leave_locks(&self, _on: bool) {}

    /// What the transaction writes may take at most this many bytes, as [`write_bytes`] counts them;
    /// [`TXN_BYTES_MAX`] unless told otherwise.
    fn limit_bytes(&self, _max: usize) {}

    /// The transaction may not commit above this timestamp (the end of the schema lease that it was planned under).
    /// The lowest bound given wins.
    fn limit_commit_timestamp(&self, max: Timestamp);

    /// The transaction may not commit below this timestamp, which may be yet to come: what it wrote and read stays locked
    /// until it has passed. The greatest bound given wins. Does nothing to a transaction that writes nothing.
    fn raise_commit_timestamp(&self, min: Timestamp);

    /// How much the transaction has written and not sent yet, as [`write_bytes`] counts it.
    fn written_bytes(&self) -> usize {
        0
    }

    /// Takes back the promise of [`ReadOnlyOptions::single_operation`], before the first read.
    fn expect_several_reads(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// The memory that its writes take on this node, with the values that savepoints keep.
    fn held_bytes(&self) -> usize {
        self.written_bytes()
    }

    /// Sends to the shards ahead of a commit what is too big to travel with it. A bound on the commit timestamp that is
    /// set afterwards need not outlast the sending, which takes as long as it takes to replicate the writes. The
    /// transaction reads and writes nothing more.
    async fn send_ahead(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Commits. Returns the commit timestamp (of a transaction that wrote), once it has passed everywhere.
    async fn commit(&self) -> Result<Option<Timestamp>, KvError>;

    /// Where reads have gone since this was asked last. Nothing is counted before it is asked for the first time.
    fn take_traffic(&self) -> Traffic {
        Traffic::default()
    }

    /// What the transaction has waited for since this was asked last.
    fn take_waits(&self) -> Waits {
        Waits::default()
    }

    /// Nobody wants the commit that is under way any more. It ends as soon as it is known how: without effect
    /// ([`KvError::Stopped`]) where that can still be, with success where it was decided already.
    fn stop_commit(&self) {}

    /// Ends without effect. Never fails: what can't be told to a shard, the shard finds out.
    async fn rollback(&self);

    /// Ends without effect, once it is known whether what was read stands: it may have been another's commit that was decided
    /// only afterwards, or never. Comes before an error that rests on it is told. A read-only transaction reads nothing of that kind.
    ///
    /// # Errors
    /// [`KvError::Retry`] where it does not stand, and others where that could not be learned.
    async fn rollback_confirmed(&self) -> Result<(), KvError> {
        self.rollback().await;
        Ok(())
    }
}
