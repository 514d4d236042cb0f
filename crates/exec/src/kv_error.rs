//! The one table from errors of the store to SQLSTATEs.

use std::sync::Arc;

use futures::TryFutureExt;
use meridian_datum::{SqlError, SqlState, Wounder};
use meridian_kv_api::{Attempts, Kv, KvError, KvTxn, RetryReason, TransactError, transact};

fn reason(r: &RetryReason) -> &'static str {
    match r {
        RetryReason::Wounded(_) => "The transaction yielded a lock to an older one.",
        RetryReason::LocksLost => "The transaction's locks were lost with the leader that held them.",
        RetryReason::WouldDeadlock => "The transaction could not prepare without waiting for an older one.",
        RetryReason::NoTimestamp => "No commit timestamp was possible within the schema or leader lease.",
        RetryReason::Recovered => "Recovery aborted the transaction.",
        RetryReason::Changed => "Rows that the transaction has read were changed meanwhile.",
    }
}

fn wounder(r: &RetryReason) -> Option<Wounder> {
    let RetryReason::Wounded(wound) = r else { return None };
    let key = wound.key.as_ref().map(|key| key.as_bytes().to_vec());
    Some(Wounder { txn: meridian_kv_api::txn_name(wound.by), node: wound.by.node.get(), key })
}

/// Converts an error of the store into the error that the client gets.
#[cold]
pub fn sql_error(e: KvError) -> SqlError {
    match e {
        KvError::Retry { reason: r } => SqlError::conflict("could not serialize access due to concurrent transactions",
        )
        .with_detail(reason(&r))
        .with_wounder(wounder(&r))
        .with_hint("The transaction might succeed if retried."),
        KvError::Ambiguous => {
            SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the outcome of the commit is unknown")
                .with_hint("Check whether the transaction took effect before it is repeated.")
        }
        KvError::LockNotAvailable => {
            SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "could not obtain lock on row in relation")
        }
        KvError::LockTimeout => {
            SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
        }
        KvError::Stopped => {
            SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to user request")
        }
        KvError::SightOvertaken => SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, e.to_string())
            .with_hint("Write fewer rows at a time, or finish the upgrade to cluster version 6."),
        KvError::TooLargeToHold | KvError::TooLarge { .. } => {
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, e.to_string())
        }
        KvError::SnapshotTooOld { .. } => {
            SqlError::new(SqlState::SNAPSHOT_TOO_OLD, "snapshot too old").with_detail(e.to_string())
        }
        KvError::InFuture { .. } => SqlError::new(SqlState::INVALID_PARAMETER_VALUE, e.to_string()),
        KvError::ReadOnly => {
            SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, "cannot write in a read-only transaction")
        }
        KvError::Standby => SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, e.to_string())
            .with_hint("Connect to the primary, for example with target_session_attrs=read-write."),
        KvError::NeedsMajority { .. } => SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, e.to_string())
            .with_hint("It needs a majority. SET consistency = strict for this transaction."),
        KvError::DiskFull => SqlError::new(SqlState::DISK_FULL, e.to_string()).with_hint(
            "Make room with DROP TABLE, TRUNCATE or DELETE, or give the nodes larger disks. The cluster setting \
             \"gc.dropped_ttl\" says for how long dropped tables take room.",
        ),
        KvError::Unavailable { .. } => SqlError::new(SqlState::CANNOT_CONNECT_NOW, e.to_string()),
        KvError::Refused { reason } => SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, reason)
            .with_hint("meridian.replicas lists the replicas of each shard."),
        KvError::Damaged { ref key } => SqlError::new(SqlState::DATA_CORRUPTED, e.to_string())
            .with_damaged_key(key.as_bytes().to_vec())
            .with_hint(
                "Start the nodes that are down. If none is, drop and restore the table, or give the damaged rows up with \
                 \"meridian salvage\".",
            ),
        KvError::Internal { .. } => SqlError::new(SqlState::INTERNAL_ERROR, e.to_string()),
    }
}

/// `true` for a [conflict](SqlError::conflict), after which the transaction may be retried.
pub fn is_retry(e: &SqlError) -> bool {
    e.is_conflict
}

struct Failure(SqlError);

impl TransactError for Failure {
    fn is_conflict(&self) -> bool {
        is_retry(&self.0)
    }

    fn is_ambiguous(&self) -> bool {
        self.0.state == SqlState::STATEMENT_COMPLETION_UNKNOWN
    }
}

/// [`transact`] for work that fails with errors of SQL.
///
/// # Errors
/// The work's last error.
pub async fn transact_sql<T, F: Future<Output = Result<T, SqlError>>>(
    kv: &dyn Kv,
    attempts: Attempts,
    mut work: impl FnMut(Arc<dyn KvTxn>) -> F,
) -> Result<T, SqlError> {
    transact(kv, attempts, move |txn| work(txn).map_err(Failure)).await.map_err(|Failure(error)| error)
}

/// `true` if the outcome of a commit is unknown (40003).
pub fn is_ambiguous<T>(committed: &Result<T, SqlError>) -> bool {
    committed.as_ref().is_err_and(|e| e.state == SqlState::STATEMENT_COMPLETION_UNKNOWN)
}
