//! What can go wrong below SQL.

use std::sync::Arc;

use meridian_types::{Key, Timestamp, TxnId};

/// Which transaction took a lock from a younger one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wound {
    /// The older transaction.
    pub by: TxnId,
    /// The key that it needed, or the first one of the span, where that is known.
    pub key: Option<Key>,
}

/// Why a transaction must be tried again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RetryReason {
    /// An older transaction needed a lock that this one held.
    Wounded(Arc<Wound>),
    /// The locks were lost through a leader change, a split, or missed heartbeats.
    LocksLost,
    /// Preparing would have waited for an older transaction.
    WouldDeadlock,
    /// No commit timestamp was possible (lease or schema bound).
    NoTimestamp,
    /// Recovery decided to abort it.
    Recovered,
    /// A row that the transaction read has changed since.
    Changed,
}

impl RetryReason {
    /// See [`Wound`].
    pub fn wounded(by: TxnId, key: Option<Key>) -> Self {
        RetryReason::Wounded(Arc::new(Wound { by, key }))
    }
}

/// An error of the store. A variant exists where SQL reacts differently.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KvError {
    /// The transaction was aborted and may be tried again: 40001.
    #[error("transaction must be retried: {reason:?}")]
    Retry { reason: RetryReason },
    /// Whether the commit took effect could not be learned, or a failover may still lose it: 40003.
    #[error("commit outcome is unknown")]
    Ambiguous,
    /// NOWAIT found a lock: 55P03.
    #[error("lock not available")]
    LockNotAvailable,
    /// A lock was waited for longer than [`KvTxn::set_lock_timeout`](crate::KvTxn::set_lock_timeout) allows: 55P03.
    #[error("lock timeout")]
    LockTimeout,
    /// [`KvTxn::stop_commit`](crate::KvTxn::stop_commit) came in time: the commit had no effect and will have none.
    /// 57014.
    #[error("commit was stopped")]
    Stopped,
    /// A key, a value or a transaction is beyond its limit: 54000.
    #[error("{what} of {size} bytes exceeds the limit of {limit} bytes")]
    TooLarge { what: &'static str, size: usize, limit: usize },
    /// The transaction has loaded rows in bulk, or has too many locks, for PREPARE TRANSACTION: 54000.
    #[error("the transaction is too large to be prepared")]
    TooLargeToHold,
    /// A read must not show writes that have left the buffer, and older leaders cannot hide them: 54000.
    #[error("the statement has written too much to a table that it still reads")]
    SightOvertaken,
    /// The snapshot is below the garbage-collection horizon: 72000.
    #[error("snapshot {at} is older than the garbage-collection horizon {horizon}")]
    SnapshotTooOld {
        at: Timestamp,
        /// The oldest readable.
        horizon: Timestamp,
    },
    /// The snapshot lies in the future: 22023.
    #[error("snapshot {at} is in the future")]
    InFuture { at: Timestamp },
    /// A write in a read-only transaction: 25006.
    #[error("read-only transaction")]
    ReadOnly,
    /// A standby was asked to write or lock shared keys: 25006.
    #[error("cannot write on a standby")]
    Standby,
    /// An available transaction has asked for keys that a copy does not have: 0A000.
    #[error("{what} cannot be used in an available transaction")]
    NeedsMajority { what: String },
    /// Disks are full: only writes that free space are accepted. 53100.
    #[error("the disks that hold these rows are full")]
    DiskFull,
    /// No quorum, no leader, or no bounded clock within the time allowed, or the site is closed: 57P03.
    #[error("store is unavailable: {detail}")]
    Unavailable {
        /// What was tried.
        detail: String,
    },
    /// An operator's command does not fit the shard's replicas, and would not on a retry: 55000.
    #[error("{reason}")]
    Refused {
        /// The message for the operator.
        reason: String,
    },
    /// A bad block has taken keys, and no replica that answers has a sound copy: XX001.
    #[error("data is damaged, and no replica has a sound copy")]
    Damaged {
        /// At or near the first of them; empty if it is not known.
        key: Key,
    },
    /// A bug or a corrupted record: XX000.
    #[error("internal error: {detail}")]
    Internal {
        /// What was found.
        detail: String,
    },
}

/// Refuses a span that has lost its member, before it reads, locks or removes the rows of other tables.
///
/// # Errors
/// [`KvError::Internal`] if the span [mixes members](meridian_types::Span::mixes_members).
pub fn check_member(span: &meridian_types::Span) -> Result<(), KvError> {
    if span.mixes_members() {
        return Err(KvError::Internal { detail: format!("{span:?} lies in a family and names no member") });
    }
    Ok(())
}
