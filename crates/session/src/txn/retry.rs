//! The retry loop. Every transaction of a client that loses a conflict is restarted here.
//!
//! ```text
//!   conflict ──> Txn::next_attempt ──refused──> 40001 for the client, with the reason
//!      ^              v
//!      +──────── replay_journal ──an answer differs──> 40001 for the client
//!      |              v
//!      +──────── Driver::resume ──> the result of the work that met the conflict
//! ```
//! The first attempt runs outside the loop and pays nothing for it.
//!
//! A replay must repeat every answer, so everything the client has seen is true of the attempt that commits. Replayed
//! statements get their recorded time, random seed and sequence values. `clock_timestamp()` is not recorded: a block
//! that has returned it fails the comparison.

use std::time::Duration;

use meridian_datum::{SqlError, SqlState};
use meridian_exec::{CancelHandle, is_retry};
use meridian_kv_api::Reads;
use meridian_plan::session::Isolation;
use meridian_services::advisory::SessionLocks;
use meridian_services::conflicts::{RetryCounters, count};
use meridian_services::sequences::SessionSequences;
use meridian_types::TxnId;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;

use super::Txn;
use super::digest::Digesting;
use super::journal::{Action, Ending, Journal, Lost, Step};
use super::store::Outlook;
use crate::api::{Flow, ResultSink};
use crate::cache::CachedPlan;
use crate::measure::StatementClock;

/// A retry keeps its age, so under wound-wait it wins eventually. This limit only ends retries on a store that does not
/// recover.
const ATTEMPTS_MAX: u32 = 1000;

/// How a retry treats the answers of the failed attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Restart {
    /// The client may have seen the answers of the journal's steps, so the retry must repeat them.
    Replay,
    /// All answers are still buffered. They are dropped with the journal, and the retry may answer differently.
    FromScratch,
}

/// The state outside the transaction that a retry reads or resets.
pub(crate) struct RetryContext<'a> {
    /// The setting `transparent_retries`.
    pub(crate) is_enabled: bool,
    pub(crate) weakest_isolation: Isolation,
    /// The statement whose statistics count the retry.
    pub(crate) plan: Option<&'a CachedPlan>,
    pub(crate) counters: &'a RetryCounters,
    pub(crate) clock: &'a mut StatementClock,
    pub(crate) cancel: &'a CancelHandle,
    pub(crate) locks: &'a SessionLocks,
    pub(crate) sequences: &'a SessionSequences,
    pub(crate) rng: &'a Mutex<StdRng>,
}

/// Runs statements for the retry loop. A driver knows the work that met the conflict.
pub(crate) trait Driver {
    /// The open transaction and its context; `None` if the transaction has ended.
    fn txn(&mut self) -> Option<(&mut Txn, RetryContext<'_>)>;

    /// Returns settings, temporary tables and portals to their state at the start of the transaction.
    fn reset(&mut self, restart: Restart);

    /// Leases the catalog for the next statement.
    async fn lease(&mut self) -> Result<(), SqlError>;

    /// Runs a step again without recording it.
    async fn replay_step(&mut self, step: &Step, sink: &mut dyn ResultSink) -> Result<(), SqlError>;

    /// Gives the client's portals back after a replay. `false` if the replay has not reopened all suspended ones.
    fn end_replay(&mut self) -> bool;

    /// Runs the work that met the conflict, once.
    async fn resume(&mut self, sink: &mut dyn ResultSink) -> Result<Flow, SqlError>;
}

/// Restarts the open transaction until the driver's work ends without a conflict. `output` is the sink position at
/// which the answer of that work begins, if it has one.
///
/// # Errors
/// The work's own error, a cancellation, or the last conflict if no further attempt is possible.
pub(crate) async fn retry(
    driver: &mut impl Driver,
    mut conflict: SqlError,
    restart: Restart,
    output: Option<u64>,
    sink: &mut dyn ResultSink,
) -> Result<Flow, SqlError> {
    let begun = tokio::time::Instant::now();
    loop {
        let Some((txn, context)) = driver.txn() else { return Err(conflict) };
        // These retries are a wait for a table's lock, so `lock_timeout` limits them and their number does not.
        if meridian_exec::table::awaits_schema_change(&conflict) {
            if txn.lock_timeout.is_some_and(|timeout| begun.elapsed() >= timeout) {
                txn.abandon(Lost::Interrupted).await;
                return Err(meridian_exec::sql_error(meridian_kv_api::KvError::LockTimeout));
            }
            txn.retries = txn.retries.min(ATTEMPTS_MAX / 2);
        }
        txn.next_attempt(&conflict, restart, output, context, sink).await?;
        driver.reset(restart);
        conflict = match replay_journal(driver, sink).await {
            Ok(true) => match driver.resume(sink).await {
                Err(e) if is_retry(&e) => e,
                result => return result,
            },
            Ok(false) => {
                let (txn, context) = open(driver);
                count(&context.counters.blocks_changed);
                txn.abandon(Lost::Changed).await;
                let hint =
                    "Results that were sent no longer hold. Run the transaction again from its beginning.";
                return Err(Lost::Changed.explain(conflict).with_hint(hint));
            }
            Err(e) if is_retry(&e) => e,
            Err(e) => {
                open(driver).0.abandon(Lost::Interrupted).await;
                return Err(e);
            }
        };
    }
}

fn open(driver: &mut impl Driver) -> (&mut Txn, RetryContext<'_>) {
    driver.txn().expect("no step of a journal ends the transaction")
}

/// Runs the journal's steps in the new attempt. Returns `false` if one of them answers differently.
async fn replay_journal(driver: &mut impl Driver, sink: &mut dyn ResultSink) -> Result<bool, SqlError> {
    let (txn, context) = open(driver);
    let journal = std::mem::take(&mut txn.journal);
    // Every step is followed by more work, so a schema change among them stays inside the transaction.
    let has_more = std::mem::replace(&mut txn.has_more, true);
    // These values belong to the work that met the conflict. Each step has its own.
    let reserved = context.sequences.take_reserved();

    let outcome = compare_steps(driver, journal.steps(), sink).await;

    let has_portals = driver.end_replay();
    let (txn, context) = open(driver);
    assert!(txn.journal.steps().is_empty(), "a replay records no steps");
    txn.journal = journal;
    txn.has_more = has_more;
    context.sequences.begin(reserved);
    outcome.map(|is_same| is_same && has_portals)
}

async fn compare_steps(
    driver: &mut impl Driver,
    steps: &[Step],
    sink: &mut dyn ResultSink,
) -> Result<bool, SqlError> {
    for step in steps {
        // An interrupted step is skipped: the ROLLBACK TO that follows it undoes its effects anyway.
        if step.ending != Ending::Interrupted {
            driver.lease().await?;
            let mut digest = Digesting::discarding(sink);
            let result = driver.replay_step(step, &mut digest).await;
            let (answer, ending) = (digest.finish(&result), Ending::of(&result));
            let (txn, context) = open(driver);
            if let (Ending::Done, Err(e)) = (step.ending, &result)
                && txn.has_lost_global_parent(e)
            {
                return Err(e.clone());
            }
            if let (Ending::Interrupted, Err(e)) = (ending, result) {
                // A NOWAIT that now fails is a changed answer, not an error of the client's current statement.
                let is_nowait = e.state == SqlState::LOCK_NOT_AVAILABLE && txn.lock_timeout.is_none();
                return if is_nowait { Ok(false) } else { Err(e) };
            }
            let is_same = answer == step.answer || txn.may_differ(step, context.weakest_isolation);
            if ending != step.ending || !is_same {
                if let Action::Run(call) = &step.action {
                    txn.note_stale(call, context.clock.started);
                    context.clock.conflict.lock().stale = Some(call.clone());
                }
                return Ok(false);
            }
        }
        if step.ending != Ending::Done {
            open(driver).0.is_failed = true;
        }
    }
    driver.lease().await?;
    Ok(true)
}

impl Txn {
    /// Ends the attempt that met `conflict` and prepares the next: counts the retry, rolls back, keeps the age, carries
    /// advisory locks and sequence values over, and backs off.
    ///
    /// # Errors
    /// The conflict if the transaction cannot be retried, or 57014 if the statement is cancelled.
    async fn next_attempt(
        &mut self,
        conflict: &SqlError,
        restart: Restart,
        output: Option<u64>,
        context: RetryContext<'_>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let mut withdraw_output = || output.is_none_or(|start| sink.rewind(start));
        match restart {
            Restart::Replay => {
                if self.is_journaled(context.is_enabled) && !withdraw_output() {
                    self.journal.lose(Lost::Sent);
                }
                if let Some(why) = self.journal.lost() {
                    return Err(why.explain(conflict.clone()));
                }
            }
            Restart::FromScratch => {
                let may_restart = context.is_enabled
                    && !self.is_explicit
                    && !self.follows_commit
                    && !self.has_lasting_effects;
                if !may_restart || !withdraw_output() {
                    return Err(conflict.clone());
                }
            }
        }
        let cancelled = context.cancel.check();
        if cancelled.is_err() || self.retries + 1 >= ATTEMPTS_MAX {
            // The last attempt may have stopped in the middle of a replay.
            self.abandon(Lost::Interrupted).await;
            return cancelled.and(Err(conflict.clone()));
        }

        self.retries += 1;
        count(match restart {
            Restart::Replay => &context.counters.blocks,
            Restart::FromScratch => &context.counters.statements,
        });
        context.clock.watch_retry(conflict);
        if let Some(plan) = context.plan {
            plan.note_retry();
        }

        self.roll_back_kv().await;
        self.reset();
        context.sequences.run_again(0);
        // A replay keeps its advisory locks, because the client has been told that it holds them.
        if restart == Restart::FromScratch {
            context.locks.end_transaction().await;
            context.locks.run_again();
            self.forget_statements(context.clock.started);
        }

        let pause = backoff(self.retries, &mut context.rng.lock());
        let slept = context.cancel.guard(tokio::time::sleep(pause)).await;
        slept.inspect_err(|_| self.journal.lose(Lost::Interrupted))
    }

    /// Drops the state that the failed attempt has built up.
    fn reset(&mut self) {
        self.reset_guards();
        self.kv_read_only = false;
        self.kv_is_spent = false;
        self.is_failed = false;
        self.has_run = false;
        self.savepoints.clear();
        self.lease = None;
        self.carry = Default::default();
        self.available.reset();
        self.changed_catalog = None;
        self.new_tables.clear();
        self.deferred = Default::default();
        if let Some(mark) = &self.beginning.deferred {
            self.deferred.restore(mark);
        }
        self.modes = self.beginning.modes.clone();
    }

    /// Empties the journal for a restart from scratch of the request that arrived at `started`.
    fn forget_statements(&mut self, started: i64) {
        self.started = started;
        if self.is_implicit_block {
            self.keep_journal();
            // The forecast that all statements only read may have caused the conflict.
            self.outlook = Outlook::MayWrite;
        } else {
            self.journal = Journal::none(Lost::NoBlock);
        }
    }

    /// Gives up an attempt that does not match what the client has seen. Without savepoints, only ROLLBACK remains.
    async fn abandon(&mut self, why: Lost) {
        self.journal.lose(why);
        self.savepoints.clear();
        self.roll_back_kv().await;
    }

    /// Rolls the store's transaction back. The next one inherits its age.
    pub(crate) async fn roll_back_kv(&mut self) {
        if let Some(kv) = self.kv.take() {
            self.retry_of = kv.id().filter(|_| !self.available.is_at_base()).or(self.retry_of);
            kv.rollback().await;
        }
    }

    /// `true` if a replayed step violates a foreign key whose parents are checked at the commit. The violation is then
    /// the commit's error, as for a deferred constraint.
    fn has_lost_global_parent(&self, error: &SqlError) -> bool {
        let Some(lease) = self.lease.as_ref().filter(|_| error.state == SqlState::FOREIGN_KEY_VIOLATION)
        else {
            return false;
        };
        let catalog = lease.base();
        catalog.tables().filter(|table| error.table.as_deref() == Some(&*table.name)).any(|table| {
            let mut named =
                table.foreign_keys.iter().filter(|key| error.constraint.as_deref() == Some(&*key.name));
            named.any(|key| catalog.is_checked_by_vote(table, key))
        })
    }

    /// `true` if a replayed step need not repeat its answer. At READ COMMITTED a plain read promises nothing about
    /// later times. After a write it does: it may show the transaction's own rows, which the replay has computed again.
    /// So it does under a table's lock, where the client may rely on the rows that it has seen, and beside a routine's
    /// cursor, from which a stable function may have fetched the row of a later WHERE CURRENT OF.
    fn may_differ(&self, step: &Step, weakest: Isolation) -> bool {
        let Action::Run(call) = &step.action else { return false };
        let has_written = self.kv.as_ref().is_some_and(|kv| kv.written_bytes() > 0) || self.has_draft();
        let is_binding = has_written || self.guards.has_table_locks || self.deferred.has_cursors();
        self.modes.reads(weakest) == Reads::Statement && call.plan.planned.is_read_only && !is_binding
    }

    /// Prepares to run only the failed statement again, on a newer snapshot and with the locks that it has taken.
    /// Returns `false` if `error` is no conflict, or the store requires a retry of the whole transaction.
    /// `drawn_before` counts the sequence values of earlier statements, which must not be handed out again.
    pub(crate) fn restart_statement(
        &self,
        error: &SqlError,
        drawn_before: usize,
        locks: &SessionLocks,
        sequences: &SessionSequences,
    ) -> bool {
        let restarts =
            is_retry(error) && !self.calls.has_effects && self.kv.as_ref().is_some_and(|kv| kv.begin_again());
        if restarts {
            self.deferred.restart_statement();
            locks.restart_statement();
            sequences.run_again(drawn_before);
        }
        restarts
    }

    /// Like [`Txn::restart_statement`], for a statement whose writes a savepoint has undone.
    pub(crate) fn forget_undone_statement(
        &self,
        before: &meridian_exec::DeferredMark,
        drawn_before: usize,
        locks: &SessionLocks,
        sequences: &SessionSequences,
    ) {
        self.deferred.restore(before);
        locks.restart_statement();
        sequences.run_again(drawn_before);
    }

    /// Continues a routine after its COMMIT or ROLLBACK, with the id and the retries of the transaction before. A
    /// routine that has committed cannot be retried, so it avoids conflicts as a retry does: by its age and by read
    /// locks.
    pub(crate) fn continue_routine(&mut self, previous: Option<TxnId>, retries: u32) {
        self.retry_of = previous;
        self.retries = retries.max(1);
    }
}

/// The pause before a retry: none for the first two, then random up to a limit that doubles until it is about 100 ms.
fn backoff(retries: u32, rng: &mut StdRng) -> Duration {
    if retries <= 2 {
        return Duration::ZERO;
    }
    Duration::from_micros(rng.random_range(0..=100u64 << retries.min(10)))
}
