//! Beginning, committing and undoing transactions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{is_retry, sql_error};
use meridian_kv_api::{KvTxn, ReadBound, ReadOnlyOptions, ReadWriteOptions, Reads};
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_types::TxnId;
use rand::Rng;

use crate::api::{Flow, ResultSink};
use crate::block::{Transaction, in_failed_transaction};
use crate::cache::CachedPlan;
use crate::journal::{Lost, is_transient};
use crate::modes::Modes;
use crate::routines::is_routine;
use crate::session::Session;
use crate::several::Outlook;
use crate::simple::Simple;

/// Attempts of a statement that conflicts. Its age grows with every one, so that it wins in the end; the number only
/// bounds a store that does not recover.
pub(crate) const ATTEMPTS_MAX: u32 = 1000;

/// So many attempts below SERIALIZABLE read without locks.
const WEAK_ATTEMPTS_MAX: u32 = 8;

/// What every replica has heard of, wherever it is. A read-write transaction looks no further back, since each change that it
/// misses costs it another attempt.
const NEARBY_AGE: meridian_types::Duration = meridian_types::Duration::from_secs(1);

impl Session {
    /// The pause before an attempt: none at first, then up to a tenth of a second, at random.
    pub(crate) fn backoff(&self, attempt: u32) -> Duration {
        if attempt <= 2 {
            return Duration::ZERO;
        }
        let ceiling = 1u64 << attempt.min(10);
        Duration::from_micros(self.rng.lock().random_range(0..=ceiling * 100))
    }

    /// Begins a transaction of the session; the store's begins with its first statement.
    pub(crate) fn begin(&mut self, is_explicit: bool) {
        let settings = self.settings.lock();
        let effective = settings.effective().clone();
        let mark = settings.mark();
        drop(settings);
        let modes = Modes::new(&effective);
        let mut info = self.info.lock();
        info.transactions += 1;
        info.has_id = false;
        info.modes = Some(modes.clone());
        info.transaction_started = Some(self.statement_started);
        drop(info);
        let temporary = self.temporary_mark();
        self.transaction = Some(Transaction {
            temporary,
            ..Transaction::new(modes, mark, self.statement_started, is_explicit)
        });
    }

    /// Shows the modes of the open transaction in settings.
    pub(crate) fn note_modes(&self) {
        self.info.lock().modes = self.transaction.as_ref().map(|t| t.modes.clone());
    }

    /// Makes the transaction read-only where `set_config` has said so, which reaches only the modes that are shown.
    pub(crate) fn take_up_read_only(&mut self) {
        if let Some(t) = &mut self.transaction {
            t.modes.read_only |= self.info.lock().modes.as_ref().is_some_and(|modes| modes.read_only);
        }
    }

    /// Begins the store's transaction, if the session's has none.
    pub(crate) fn begin_kv(&mut self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let shared = self.shared.clone();
        let effective = self.settings.lock().effective().clone();
        let staleness = effective.staleness;
        let t = self.transaction.as_mut().expect("a transaction of the session is open");
        if t.kv.is_some() {
            if planned.as_of.is_some() {
                return Err(SqlError::unsupported(
                    "AS OF SYSTEM TIME after the first statement of a transaction",
                ));
            }
            if !t.kv_is_spent {
                return if t.modes.read_only { Ok(()) } else { t.check_write_after_reads(planned) };
            }
            t.check_write_after_snapshots(planned)?;
            // The statement before was to be alone. What follows reads a snapshot of its own.
            t.kv = None;
            t.kv_is_spent = false;
        }
        let as_of = planned.as_of.or(t.modes.as_of);
        let stays_read_only = t.modes.read_only && t.savepoints.iter().all(|mark| mark.read_only);
        let only_reads = as_of.is_some() || stays_read_only || (planned.is_read_only && !t.may_write());
        let kv = if only_reads {
            let bound = match &self.past {
                Some(past) => ReadBound::At(past.at),
                None if staleness == Default::default() => ReadBound::Strong,
                // What is planned on the present catalog reads nothing from before it.
                None => match (staleness.bound(shared.kv.now().map_err(sql_error)?), &t.lease) {
                    (ReadBound::AtLeast(at), Some(lease)) => {
                        ReadBound::AtLeast(at.max(lease.guard().valid_from()))
                    }
                    (bound, _) => bound,
                },
            };
            let is_shared = t.is_explicit || (t.outlook != Outlook::Unknown && planned.as_of.is_none());
            let single_operation = !is_shared && planned.single_operation;
            t.kv_is_spent = !is_shared;
            let kv = shared.kv.begin_read_only(ReadOnlyOptions { bound, single_operation });
            if !effective.hedged_reads {
                kv.set_hedging(false);
            }
            kv
        } else {
            t.reads = match t.modes.reads(shared.server.cluster.weakest_isolation()) {
                // What has failed once is not left to luck again.
                Reads::Proved if t.attempts > 0 => Reads::Locked,
                Reads::Snapshot | Reads::Statement if t.attempts > WEAK_ATTEMPTS_MAX => Reads::Locked,
                reads => reads,
            };
            // Another attempt looks at the present. What is planned on the present catalog reads nothing from before it.
            let old = match (staleness.age(), &t.lease) {
                (Some(age), Some(lease)) if t.is_explicit && t.attempts == 0 => {
                    let at =
                        shared.kv.now().map_err(sql_error)?.earliest().saturating_sub(age.min(NEARBY_AGE));
                    Some(at.max(lease.guard().valid_from()))
                }
                _ => None,
            };
            let kv = shared.kv.begin(ReadWriteOptions { retry_of: t.retry_of, reads: t.reads, old });
            kv.limit_bytes(shared.server.cluster.transaction_bytes_max());
            kv
        };
        t.kv_read_only = only_reads;
        t.lock_timeout = None;
        let kv: Arc<dyn KvTxn> = Arc::from(kv);
        self.info.lock().txn = kv.id();
        t.kv = Some(match &self.temporary {
            Some(temporary) => temporary.beside(kv),
            None => kv,
        });
        Ok(())
    }

    /// Runs one statement as a transaction of its own, again and again while it conflicts and nothing of its result has
    /// left the buffer.
    pub(crate) async fn run_autocommit(
        &mut self,
        mut statement: Simple,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let start = sink.position();
        let mut retry_of: Option<TxnId> = None;
        for attempt in 1.. {
            self.begin(false);
            if let Some(t) = &mut self.transaction {
                t.retry_of = retry_of;
                t.attempts = attempt - 1;
            }
            self.plan_on_lease(&mut statement).await?;
            let params = statement.params.clone();
            let result = match self.run_in_transaction(&statement.plan, params, sink).await {
                Ok(Flow::Done) => self.end_implicit(sink).await.map(|()| Flow::Done),
                other => other,
            };
            let Err(e) = result else { return result };
            let can_retry = is_retry(&e)
                && self.retries_transparently()
                && attempt < ATTEMPTS_MAX
                && !self.cancel.is_cancelled();
            if !can_retry || !self.is_own_transaction(&statement.plan) || !sink.rewind(start) {
                return Err(e);
            }
            self.shared.retries.note_statement();
            statement.plan.note_retry();
            self.watch_retry(&e);
            retry_of = self.attempt_id().or(retry_of);
            self.roll_back().await;
            self.locks.run_again();
            self.sequences.run_again();
            self.cancel.guard(tokio::time::sleep(self.backoff(attempt))).await?;
        }
        unreachable!("the loop returns")
    }

    /// A statement that is not itself about transactions.
    pub(crate) fn is_own_transaction(&self, plan: &CachedPlan) -> bool {
        !matches!(plan.planned.plan, StatementPlan::Session(_)) || is_routine(&plan.planned)
    }

    /// The id of the attempt under way.
    pub(crate) fn attempt_id(&self) -> Option<TxnId> {
        self.transaction.as_ref().and_then(|t| t.kv.as_ref()).and_then(|kv| kv.id())
    }

    /// Commits the implicit transaction, if one is open.
    pub(crate) async fn end_implicit(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        match &self.transaction {
            Some(t) if !t.is_explicit => {
                let committed = self.commit_journaled(sink).await;
                if committed.is_err() {
                    self.take_tag_back(sink);
                }
                committed
            }
            _ => Ok(()),
        }
    }

    /// Commits. On an error the transaction is gone.
    pub(crate) async fn commit(&mut self) -> Result<(), SqlError> {
        self.commit_store().await?;
        self.locks.end_transaction().await;
        Ok(())
    }

    async fn commit_store(&mut self) -> Result<(), SqlError> {
        // The implicit transaction of a retried statement must still be known when its commit fails.
        let Some(t) = &self.transaction else { return Ok(()) };
        if !t.deferred.is_empty() {
            Box::pin(self.look_at_deferred(true)).await?;
        }
        let Some(t) = &self.transaction else { return Ok(()) };
        let told = match t.deferred.notifications() {
            Some(pending) => Some(Box::pin(self.announce(pending)).await?),
            None => None,
        };
        let Some(t) = &self.transaction else { return Ok(()) };
        // A transaction that only reads may have emitted messages.
        if (t.kv.is_none() || t.kv_read_only)
            && let Some(log) = t.deferred.log()
        {
            Box::pin(self.cancel.guard(log.commit_alone(&*self.shared.kv))).await??;
        }
        if let Some(kv) = t.kv.clone() {
            if t.kv_read_only {
                kv.commit().await.map_err(sql_error)?;
                self.read_timestamp = kv.read_timestamp().or(self.read_timestamp);
            } else {
                let committed = Box::pin(self.commit_measured(&*kv)).await?;
                self.commit_timestamp = committed.or(self.commit_timestamp);
            }
        }
        let made = self.transaction.take().map(|t| t.made).unwrap_or_default();
        if let Some(temporary) = &mut self.temporary {
            temporary.end_transaction();
        }
        self.close_portals(true);
        self.settings.lock().end_transaction();
        self.bump_settings();
        if let Some(told) = told {
            Box::pin(self.tell(told)).await?;
        }
        if !made.is_empty() {
            // Apart, so that the future of every other commit stays small.
            Box::pin(self.split_new_tables(made)).await;
        }
        Ok(())
    }

    /// Undoes the open transaction, if there is one.
    pub(crate) async fn roll_back(&mut self) {
        let Some(t) = self.transaction.take() else { return };
        self.close_portals(false);
        self.copy = None;
        if let Some(kv) = t.kv {
            kv.rollback().await;
        }
        if let Some(temporary) = &mut self.temporary {
            temporary.restore(t.temporary);
        }
        self.locks.end_transaction().await;
        let mut settings = self.settings.lock();
        settings.restore(&t.settings);
        settings.end_transaction();
        drop(settings);
        self.bump_settings();
        self.note_superuser();
        self.stop_listening();
    }

    /// The error of a statement as it may be told. It says something about rows that the statement has read, and these may be of a
    /// transaction whose own commit is not decided yet: the store knows, and where they turn out never to have been, the
    /// statement is to be run again. A block that goes on from a savepoint learns that at its COMMIT.
    pub(crate) fn confirmed(&mut self, e: SqlError) -> BoxFuture<'_, SqlError> {
        Box::pin(async move {
            if is_transient(&e) {
                return e;
            }
            let t = self.transaction.as_ref().filter(|t| t.savepoints.is_empty() && !t.kv_read_only);
            let Some(kv) = t.and_then(|t| t.kv.clone()) else { return e };
            match self.cancel.guard(kv.rollback_confirmed()).await {
                Ok(Ok(())) => e,
                Ok(Err(unconfirmed)) => sql_error(unconfirmed),
                Err(cancelled) => cancelled,
            }
        })
    }

    /// An error goes to the client.
    pub(crate) fn note_error(&self, e: &SqlError) {
        self.watch_error(e);
        if is_retry(e) {
            self.shared.retries.note_shown();
        }
    }

    /// An error: an implicit transaction is undone, a block fails.
    pub(crate) async fn fail(&mut self) {
        self.copy = None;
        match &mut self.transaction {
            Some(t) if t.is_explicit => {
                // Nobody looks whether it would be refused again.
                if !t.is_failed && !t.journal.ends_in_failure() {
                    t.journal.lose(Lost::Refused);
                }
                t.is_failed = true;
                // Nothing can bring the block back without a savepoint, so its locks need not wait for ROLLBACK.
                let is_over = t.savepoints.is_empty();
                let kv = if is_over { t.kv.take() } else { None };
                if let Some(kv) = kv {
                    kv.rollback().await;
                }
                if is_over {
                    self.close_portals(false);
                    self.locks.end_transaction().await;
                }
            }
            Some(_) => self.roll_back().await,
            None => {}
        }
    }

    /// Refuses what a failed block does not allow.
    pub(crate) fn check_failed(&self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let failed = self.transaction.as_ref().is_some_and(|t| t.is_failed);
        if failed && !Session::ends_failure(planned) { Err(in_failed_transaction()) } else { Ok(()) }
    }

    /// Plans made under other settings are not found any more.
    pub(crate) fn bump_settings(&mut self) {
        self.settings_generation = self.settings.lock().generation();
    }
}

/// 25006.
#[cold]
pub(crate) fn read_only_violation(command: &str) -> SqlError {
    let message = format!("cannot execute {command} in a read-only transaction");
    SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message)
}
