//! The parts of a read request and of its response.

use bytes::Bytes;
use meridian_types::{ChangePosition, ChangesPage, Key, KeyValues, Labels, Span, Timestamp, VersionsPage};

use super::TxnRef;

/// How strong a lock is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum LockMode {
    /// Keeps a key from being deleted. Needs `Gate::Transactions3`.
    KeyShare,
    /// For reads; compatible with itself.
    Shared,
    /// For a new value of an existing key; compatible with `KeyShare`. Needs `Gate::Transactions3`.
    NoKeyExclusive,
    /// For writes, and for reads that precede one.
    Exclusive,
}

/// What to do when a lock is not free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WaitPolicy {
    /// Wound-wait: wound younger holders, wait for older ones.
    #[default]
    Wait,
    /// Wait for younger holders too. The gateway detects deadlocks (docs/decisions/0068).
    Patient,
    /// `Patient` towards holders below SERIALIZABLE, and `Wait` towards others. Needs `Gate::Replication6`, because
    /// older gateways do not mark their ids.
    Sparing,
    /// Answer [`ShardError::WouldBlock`](super::ShardError::WouldBlock) (SELECT ... FOR UPDATE NOWAIT).
    NoWait,
    /// Leave locked rows out of the result (SKIP LOCKED).
    SkipLocked {
        /// For point reads: lock at most this many free rows, and skip the rest.
        most: u32,
        /// For point reads: also skip rows that changed after this timestamp.
        since: Timestamp,
    },
}

impl WaitPolicy {
    /// Skips locked rows only.
    pub const SKIP_LOCKED: WaitPolicy = WaitPolicy::SkipLocked { most: u32::MAX, since: Timestamp::MAX };
}

/// How a read is isolated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadMode {
    /// Under two-phase locking, at the leader, the newest version. With `below_layer`, the transaction's own hidden
    /// versions count only in lower layers. That needs `Gate::Replication6`, because older leaders would show them all.
    Locking { txn: TxnRef, mode: LockMode, wait: WaitPolicy, below_layer: Option<u32> },
    /// Lock-free at the leader, at a timestamp of its choice that is at or above every transaction answered before
    /// the request. Only when one shard holds all that the statement reads.
    Strong,
    /// Lock-free at any replica whose safe time reaches this timestamp; waits for it, asking the leader if needed.
    At(Timestamp),
    /// Like `At`, but the replica's safe time must also reach `safe`. The read then sees the ingests and rewinds that
    /// were answered with a lesser timestamp. Needs `Gate::Standby`.
    Past { at: Timestamp, safe: Timestamp },
    /// Like `At`, but at the leader, which also shows the transaction's hidden versions of the layers below
    /// `below_layer`. A registration must still be valid. Needs `Gate::Replication6`.
    Own { txn: TxnRef, at: Timestamp, below_layer: u32 },
}

impl ReadMode {
    /// A read at `at` by a replica whose safe time has reached `safe`, in the simplest mode that ensures it.
    pub fn at(at: Timestamp, safe: Timestamp) -> ReadMode {
        if safe <= at { ReadMode::At(at) } else { ReadMode::Past { at, safe } }
    }
}

/// One read of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadOp {
    /// One key.
    Get(Key),
    /// A page of a span. Under locking, the part of the span up to the end of the page is locked.
    Scan {
        span: Span,
        /// Descending order.
        reverse: bool,
        /// At most this many rows; see `limits::SCAN_PAGE_ROWS`.
        limit_rows: usize,
        /// Stop once this many bytes are collected (at least one row is returned).
        limit_bytes: usize,
    },
    /// Checks whether the span has changed since an earlier read at `since`. A locking read locks the whole span, so
    /// that the answer stays true (docs/decisions/0041).
    Changed {
        span: Span,
        /// The timestamp of the earlier read.
        since: Timestamp,
    },
    /// Like `Changed` at a timestamp, but answered from memory: a span counts as changed unless the replica knows better.
    /// Needs `Gate::Reads3`.
    Unchanged { span: Span, since: Timestamp },
    /// The changes committed to a span between two positions. A leader tracks recently written keys, and reads only
    /// those if it can.
    Changes {
        span: Span,
        /// Exclusive lower bound.
        after: ChangePosition,
        /// Inclusive upper bound; not above the timestamp of the read.
        end: ChangePosition,
        /// Size limit of the reply. A single change may exceed it.
        max_bytes: usize,
        /// The reply leaves out the changes that these do not want. Earlier releases send all.
        labels: Labels,
    },
    /// A page of the versions of a span's shared keys, up to the read's timestamp. Needs `Gate::Standby`.
    Versions {
        span: Span,
        /// Exclusive lower bound; `None` selects the newest version of each key.
        after: Option<Timestamp>,
        /// A further upper bound for the span's first key, where an earlier page had its newer versions.
        first_until: Timestamp,
        /// The page ends with the version that reaches this size.
        max_bytes: usize,
    },
    /// A checksum of the first rows of a span, for comparing replicas.
    Digest {
        span: Span,
        /// The digest ends with the row that reaches this size.
        limit_bytes: usize,
    },
}

impl ReadOp {
    /// The span that is read; `None` for a point read.
    pub(crate) fn span(&self) -> Option<&Span> {
        match self {
            ReadOp::Get(_) => None,
            ReadOp::Scan { span, .. }
            | ReadOp::Changed { span, .. }
            | ReadOp::Changes { span, .. }
            | ReadOp::Versions { span, .. }
            | ReadOp::Unchanged { span, .. }
            | ReadOp::Digest { span, .. } => Some(span),
        }
    }
}

/// A checksum over part of a span. Equal replicas give equal digests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Digest {
    /// CRC-32C of the length-prefixed keys and values.
    pub checksum: u32,
    /// How many rows it covers.
    pub rows: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The first row that it does not cover.
    pub rest: Option<Key>,
}

impl Digest {
    /// Extends the digest by that of the following rows, as if all had been read together. `rest` stays.
    pub fn append(&mut self, next: &Digest) {
        // Each key and each value has a length of eight bytes before it.
        let length = next.bytes + 16 * next.rows;
        self.checksum = crc32c::crc32c_combine(self.checksum, next.checksum, length as usize);
        self.rows += next.rows;
        self.bytes += next.bytes;
    }
}

/// What one read found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadResult {
    /// For [`ReadOp::Get`].
    Value(Option<Bytes>),
    /// For [`ReadOp::Scan`]: rows in the order asked for, and what is left of the span.
    Rows {
        rows: KeyValues,
        /// The rest, `None` when the scan is complete.
        resume: Option<Span>,
    },
    /// For [`ReadOp::Changed`] and [`ReadOp::Unchanged`].
    Changed(bool),
    /// For [`ReadOp::Digest`].
    Digest(Digest),
    /// For [`ReadOp::Versions`].
    Versions(VersionsPage),
    /// For [`ReadOp::Changes`]: the first changes of the keys before `rest`.
    Changes {
        /// In the order of changes.
        page: ChangesPage,
        /// Keys that were not looked at.
        rest: Option<Span>,
    },
}
