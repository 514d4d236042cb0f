//! Chooses the store's transaction: a snapshot or a read-write transaction, and how the latter reads.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, KvError, KvTxn, ReadBound, ReadOnlyOptions, ReadWriteOptions, Reads, RetryReason};
use meridian_plan::PlannedStatement;
use meridian_types::Timestamp;

use super::Txn;
use crate::cluster_settings::ClusterSettings;
use crate::settings::Effective;

/// So many attempts below SERIALIZABLE read without locks.
const WEAK_ATTEMPTS_MAX: u32 = 8;

/// What every replica has heard of, wherever it is. A read-write transaction looks no further back, since each change that it
/// misses costs it another attempt.
const NEARBY_AGE: meridian_types::Duration = meridian_types::Duration::from_secs(1);

/// What an implicit transaction may still come to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outlook {
    /// It is one statement, or several that come one by one, of which each that only reads has a snapshot of its own.
    Unknown,
    /// Its statements only read: they have one snapshot.
    Reads,
    /// One of its statements may write: all of them read under locks.
    MayWrite,
}

impl Txn {
    /// `true` if the statement cannot run in the store's transaction that is open, or none is open.
    pub(crate) fn needs_new_kv(&mut self, planned: &PlannedStatement) -> Result<bool, SqlError> {
        if self.kv.is_none() {
            return Ok(true);
        }
        if planned.as_of.is_some() {
            return Err(SqlError::unsupported(
                "AS OF SYSTEM TIME after the first statement of a transaction",
            ));
        }
        if !self.kv_is_spent {
            self.check_write_after_reads(planned)?;
            return Ok(false);
        }
        self.check_write_after_snapshots(planned)?;
        self.kv = None;
        self.kv_is_spent = false;
        Ok(true)
    }

    /// Begins a transaction in the store for `planned`. `past` is the timestamp of a read of the past.
    pub(crate) fn new_kv(
        &mut self,
        store: &dyn Kv,
        cluster: &ClusterSettings,
        effective: &Effective,
        planned: &PlannedStatement,
        past: Option<Timestamp>,
    ) -> Result<Arc<dyn KvTxn>, SqlError> {
        let staleness = effective.staleness;
        let as_of = planned.as_of.or(self.modes.as_of);
        let stays_read_only = self.modes.read_only && self.savepoints.iter().all(|mark| mark.read_only);
        let only_reads = as_of.is_some() || stays_read_only || (planned.is_read_only && !self.may_write());
        let kv = if only_reads {
            let bound = match past {
                Some(at) => ReadBound::At(at),
                None if staleness == Default::default() => ReadBound::Strong,
                // What is planned on the present catalog reads nothing from before it.
                None => match (staleness.bound(store.now().map_err(sql_error)?), &self.lease) {
                    (ReadBound::AtLeast(at), Some(lease)) => {
                        ReadBound::AtLeast(at.max(lease.guard().valid_from()))
                    }
                    (bound, _) => bound,
                },
            };
            let is_shared = self.is_explicit || (self.outlook != Outlook::Unknown && planned.as_of.is_none());
            let single_operation = !is_shared && planned.single_operation;
            self.kv_is_spent = !is_shared;
            let kv = store.begin_read_only(ReadOnlyOptions { bound, single_operation });
            if !effective.hedged_reads {
                kv.set_hedging(false);
            }
            kv
        } else {
            self.reads = match self.modes.reads(cluster.weakest_isolation()) {
                // What has failed once is not left to luck again.
                Reads::Proved if self.retries > 0 => Reads::Locked,
                Reads::Snapshot | Reads::Statement if self.retries > WEAK_ATTEMPTS_MAX => Reads::Locked,
                reads => reads,
            };
            // Another attempt looks at the present. What is planned on the present catalog reads nothing from before it.
            let old = match (staleness.age(), &self.lease) {
                (Some(age), Some(lease)) if self.is_explicit && self.retries == 0 => {
                    let at = store.now().map_err(sql_error)?.earliest().saturating_sub(age.min(NEARBY_AGE));
                    Some(at.max(lease.guard().valid_from()))
                }
                _ => None,
            };
            let kv = store.begin(ReadWriteOptions { retry_of: self.retry_of, reads: self.reads, old });
            kv.limit_bytes(cluster.transaction_bytes_max());
            kv
        };
        self.kv_read_only = only_reads;
        self.lock_timeout = None;
        Ok(Arc::from(kv))
    }

    /// Whether what it reads must stay as it is until it commits.
    pub(crate) fn may_write(&self) -> bool {
        self.is_explicit || self.outlook == Outlook::MayWrite
    }

    /// Refuses a write where what was read before has no locks; the transaction is then run again with them.
    fn check_write_after_reads(&mut self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let is_snapshot = !self.is_explicit && self.kv_read_only && !self.kv_is_spent;
        if !is_snapshot || planned.is_read_only || self.modes.read_only {
            return Ok(());
        }
        self.outlook = Outlook::MayWrite;
        Err(reads_without_locks())
    }

    /// The same for a pipeline, which nobody can foresee: its statements come one by one. Where it can't be run again, its reads
    /// stay what they were.
    fn check_write_after_snapshots(&mut self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let is_pipeline = !self.is_explicit && self.outlook == Outlook::Unknown;
        if !is_pipeline || self.journal.lost().is_some() || planned.is_read_only || self.modes.read_only {
            return Ok(());
        }
        self.outlook = Outlook::MayWrite;
        Err(reads_without_locks())
    }
}

/// What has been read may have changed since.
fn reads_without_locks() -> SqlError {
    sql_error(KvError::Retry { reason: RetryReason::LocksLost })
}
