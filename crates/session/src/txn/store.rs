//! Chooses the store's transaction: a snapshot or a read-write transaction, and how the latter reads.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, KvError, KvTxn, ReadBound, ReadOnlyOptions, ReadWriteOptions, Reads, RetryReason};
use meridian_plan::session::Isolation;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::cluster_settings::ClusterSettings;
use meridian_services::receipts::Floors;
use meridian_services::settings::Effective;
use meridian_services::settings::staleness::Staleness;
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Span, Timestamp, TtInterval};

use super::Txn;
use super::journal::{Request, Step};
use crate::run::step_kind::may_read_rows;

shortcut! {
    /// A statement of one read lets the leader choose its timestamp.
    const SINGLE_OPERATION;
}

tunable! {
    /// Below SERIALIZABLE, a transaction takes read locks after this many retries.
    const WEAK_ATTEMPTS_MAX: u32 = 8, small = 2;

    /// After this many retries, a transaction locks the rows of GLOBAL tables at their leaders, and so wins eventually.
    const VOTED_RETRIES_MAX: u32 = 3, small = 1;
}

/// The greatest staleness of a read-write transaction's snapshot. Even distant replicas can serve it, and an older
/// snapshot would only cause more retries.
const NEARBY_AGE: meridian_types::Duration = meridian_types::Duration::from_secs(1);

/// The forecast of whether an implicit transaction will write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outlook {
    /// A lone statement or a pipeline. Above READ COMMITTED its reads share a snapshot until the first write.
    Unknown,
    /// All statements only read. Above READ COMMITTED they share one snapshot.
    Reads,
    /// A statement may write, so all run in a read-write transaction.
    MayWrite,
}

impl Txn {
    /// `true` if the statement cannot run in the store's transaction that is open, or none is open. `is_strong`: it
    /// reads the present, without staleness.
    pub(crate) fn needs_new_kv(
        &mut self,
        planned: &PlannedStatement,
        is_strong: bool,
        weakest: Isolation,
    ) -> Result<bool, SqlError> {
        if self.attempt.kv.is_none() {
            return Ok(true);
        }
        if planned.as_of.is_some() {
            return Err(SqlError::unsupported(
                "AS OF SYSTEM TIME after the first statement of a transaction",
            ));
        }
        if !self.attempt.kv_is_spent {
            self.check_write_after_reads(planned)?;
            return Ok(false);
        }
        let is_read = planned.is_read_only && (self.modes.read_only || !self.must_lock_ahead(planned));
        if self.attempt.kv_serves_reads && is_read && is_strong && self.is_strict_client_statement() {
            return Ok(false);
        }
        // At READ COMMITTED a read of the present promises nothing about the time of a later write.
        let binds_reads = !is_strong || self.modes.reads(weakest) != Reads::Statement;
        if binds_reads && (!planned.is_read_only || self.must_lock_ahead(planned)) {
            self.leave_snapshots()?;
        }
        self.attempt.kv = None;
        self.attempt.kv_is_spent = false;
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
        floors: Floors,
    ) -> Result<Arc<dyn KvTxn>, SqlError> {
        self.attempt.kv_serves_reads = false;
        if past.or(self.modes.pinned).is_none()
            && let Some(kv) = self.begin_at_base(effective)
        {
            return Ok(kv);
        }
        let staleness = effective.staleness;
        let as_of = planned.as_of.or(self.modes.as_of);
        let stays_read_only =
            self.modes.read_only && self.attempt.savepoints.iter().all(|(_, mark)| mark.modes.read_only);
        let reads_committed = self.modes.reads(cluster.weakest_isolation()) == Reads::Statement
            && staleness == Staleness::Strong
            && past.or(self.frontier()).is_none();
        // Only a read-write transaction has a snapshot for each statement of a block or a routine, and follows schema
        // changes between them.
        let has_statements =
            self.is_explicit() || planned.writes_by_calls || self.attempt.carry.routine.is_some();
        let needs_snapshots = reads_committed && has_statements;
        let stays_read_only = stays_read_only && self.modes.pinned.is_none();
        let is_read =
            planned.is_read_only && !(staleness == Staleness::Strong && self.must_lock_ahead(planned));
        let only_reads =
            as_of.is_some() || (!needs_snapshots && (stays_read_only || (is_read && !self.may_write())));
        let kv = if only_reads {
            let bound = match past.or(self.frontier()) {
                Some(at) => ReadBound::At(at),
                None if staleness == Default::default() || planned.needs.has_lookups() => ReadBound::Strong,
                None => self.stale_bound(staleness, floors, store.now().map_err(sql_error)?),
            };
            let is_shared = self.is_explicit()
                || (self.outlook != Outlook::Unknown && planned.as_of.is_none() && !reads_committed);
            // The snapshot stays spent, so that a later write or BEGIN replaces it.
            self.attempt.kv_serves_reads = !is_shared
                && self.has_more
                && !reads_committed
                && staleness == Staleness::Strong
                && past.or(self.frontier()).is_none()
                && self.is_strict_client_statement();
            let single_operation = !is_shared
                && !self.attempt.kv_serves_reads
                && planned.single_operation
                && SINGLE_OPERATION.is_allowed();
            self.attempt.kv_is_spent = !is_shared;
            self.attempt.began_stale = matches!(bound, ReadBound::AtLeast(_));
            let options = ReadOnlyOptions { bound, single_operation };
            let kv = match self.attempt.began_stale && store.geography().spans_regions() {
                true => store.begin_read_only_in(options, self.spans_of(planned)),
                false => store.begin_read_only(options),
            };
            if effective.tied_reads {
                kv.set_tying(true);
            }
            if !effective.hedged_reads {
                kv.set_hedging(false);
            }
            kv
        } else {
            self.attempt.reads = match self.modes.reads(cluster.weakest_isolation()) {
                _ if self.modes.pinned.is_some() => Reads::Snapshot,
                // A retry takes read locks, so it cannot fail validation again.
                Reads::Proved if self.retries > 0 => Reads::Locked,
                Reads::Snapshot | Reads::Statement
                    if self.was_large || WEAK_ATTEMPTS_MAX.is_exceeded_by(self.retries) =>
                {
                    Reads::Locked
                }
                reads => reads,
            };
            // Only a first attempt reads a stale snapshot, and never one older than its catalog version.
            let old = match (staleness.age(), &self.attempt.lease) {
                (Some(age), Some(lease)) if self.is_explicit() && self.retries == 0 => {
                    let at = store.now().map_err(sql_error)?.earliest().saturating_sub(age.min(NEARBY_AGE));
                    Some(at.max(lease.guard().valid_from()).max(floors.given))
                }
                _ => None,
            };
            self.attempt.began_stale = old.is_some();
            let has_regions = store.geography().spans_regions()
                && self.attempt.lease.as_ref().is_some_and(|lease| lease.base().has_regional_database());
            let takes_votes = (has_regions || store.geography().has_own_replicas())
                && !VOTED_RETRIES_MAX.is_exceeded_by(self.retries);
            let kv = store.begin(ReadWriteOptions {
                retry_of: self.retry_of,
                reads: self.attempt.reads,
                old,
                pinned: self.modes.pinned,
                takes_votes,
                priority: effective.priority,
                has_session: true,
            });
            kv.limit_bytes(cluster.transaction_bytes_max());
            kv
        };
        self.attempt.kv_read_only = only_reads;
        self.attempt.lock_timeout = None;
        Ok(Arc::from(kv))
    }

    /// `false` for a statement of a routine, and for one that reads a tentative state.
    fn is_strict_client_statement(&self) -> bool {
        !self.calls.is_nested() && !self.available.is_at_base()
    }

    /// The keys of the tables that a statement uses.
    fn spans_of(&self, planned: &PlannedStatement) -> Vec<Span> {
        let Some(lease) = &self.attempt.lease else { return Vec::new() };
        let tables = planned.uses.iter().filter_map(|id| lease.base().table(meridian_catalog::TableId(id.0)));
        tables.flat_map(|table| table.storage_spans()).collect()
    }

    /// A snapshot of bounded staleness must not be older than the plan's catalog, or than the session's receipt.
    pub(crate) fn stale_bound(&self, staleness: Staleness, floors: Floors, now: TtInterval) -> ReadBound {
        let floor = self
            .attempt
            .lease
            .as_ref()
            .map_or(floors.seen, |lease| lease.guard().exists_from().max(floors.seen));
        match staleness.bound(now) {
            // The floor stands for commits that have ended, but may itself lie ahead of the clock's next reading.
            ReadBound::AtLeast(at) if floor > at.max(now.earliest()) => ReadBound::Strong,
            ReadBound::AtLeast(at) => ReadBound::AtLeast(at.max(floor)),
            // An exact staleness comes as `past`, with its catalog. Without that, today's rights would not be checked.
            ReadBound::At(_) | ReadBound::Strong => ReadBound::Strong,
        }
    }

    /// `true` if the store's transaction locks what it reads, as a retry does.
    pub(crate) fn reads_under_locks(&self) -> bool {
        self.attempt.kv.is_some() && !self.attempt.kv_read_only && self.attempt.reads == Reads::Locked
    }

    /// `true` if even reads must run in a read-write transaction.
    pub(crate) fn may_write(&self) -> bool {
        self.is_explicit() || self.outlook == Outlook::MayWrite
    }

    /// Returns a conflict for a write after reads of a shared snapshot. The retry repeats those reads under locks.
    fn check_write_after_reads(&mut self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let is_snapshot = !self.is_explicit() && self.attempt.kv_read_only && !self.attempt.kv_is_spent;
        if !is_snapshot || planned.is_read_only || self.modes.read_only {
            return Ok(());
        }
        self.outlook = Outlook::MayWrite;
        Err(reads_without_locks())
    }

    /// `true` for a read of a pipeline that a later write could not validate, because no replay repeats its answer. It
    /// begins the read-write transaction itself.
    fn must_lock_ahead(&self, planned: &PlannedStatement) -> bool {
        self.has_more
            && self.outlook == Outlook::Unknown
            && (planned.reads_clock
                || matches!(&planned.plan, StatementPlan::Explain(explain) if explain.analyze))
    }

    /// Has a pipeline read in a read-write transaction, because no journal records its reads for a later write.
    pub(crate) fn read_without_journal(&mut self, effective: &Effective, weakest: Isolation) {
        if self.has_more
            && !self.is_block()
            && !self.modes.read_only
            && effective.staleness == Staleness::Strong
            && self.modes.reads(weakest) != Reads::Statement
        {
            self.outlook = Outlook::MayWrite;
        }
    }

    /// Precedes the first write or the BEGIN of a pipeline. Returns a conflict if its reads took no locks, so that the
    /// retry repeats them. If the journal is lost, the read-write transaction validates their tables instead.
    pub(crate) fn leave_snapshots(&mut self) -> Result<(), SqlError> {
        let is_pipeline = !self.is_explicit() && self.outlook == Outlook::Unknown;
        if !is_pipeline || self.modes.read_only {
            return Ok(());
        }
        if self.journal.lost().is_some() {
            if self.attempt.kv_serves_reads {
                self.attempt.unlocked_reads.since = self.snapshot_timestamp();
            }
            return Ok(());
        }
        self.outlook = Outlook::MayWrite;
        let has_read =
            |step: &Step| !matches!(&step.request, Request::Run(call) if !may_read_rows(&call.plan.planned));
        if self.journal.steps().iter().any(has_read) { Err(reads_without_locks()) } else { Ok(()) }
    }
}

/// A row read without a lock may have changed since.
pub(crate) fn reads_without_locks() -> SqlError {
    sql_error(KvError::Retry { reason: RetryReason::LocksLost })
}
