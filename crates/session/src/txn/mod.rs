//! The session's transaction: its [`state`], its current attempt, its [`journal`] and its [`checkpoint`]s.
//!
//! The store's transaction begins with the first statement that needs it, so `BEGIN` costs nothing and the snapshot is
//! as recent as possible. A failed block keeps the store's transaction only while it has a savepoint.

pub(crate) mod carry;
pub(crate) mod checkpoint;
pub(crate) mod digest;
pub(crate) mod guards;
pub(crate) mod journal;
pub(crate) mod lasting;
pub(crate) mod redo;
pub(crate) mod retry;
mod scaffolds;
pub(crate) mod state;
pub(crate) mod store;
pub(crate) mod turns;
pub(crate) mod unlocked_reads;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use meridian_datum::{SqlError, SqlState};
use meridian_exec::Deferred;
use meridian_kv_api::{KvTxn, Reads};
use meridian_plan::session::{Isolation, TransactionModes};
use meridian_schema::{BlockChange, Scaffolds, Unsplit};
use meridian_services::modes::Modes;
use meridian_types::{Timestamp, TxnId};

use crate::api::TransactionStatus;
use crate::catalog_access::Lease;
use crate::transaction_timeout::Timer;
use crate::txn::carry::CarryState;
use crate::txn::checkpoint::Checkpoint;
use crate::txn::guards::Guards;
use crate::txn::journal::{Journal, Lost};
use crate::txn::lasting::Lasting;
use crate::txn::redo::{Effect, Effects};
use crate::txn::state::{State, Transition};
use crate::txn::store::Outlook;
use crate::txn::unlocked_reads::UnlockedReads;

/// A transaction as the client sees it, through all of its attempts.
///
/// Invariant: while it is idle, it has nothing of an earlier transaction.
pub(crate) struct Txn {
    state: State,
    pub(crate) attempt: Attempt,
    pub(crate) journal: Journal,
    pub(crate) effects: Effects,
    /// The state that a rollback restores; `None` while the transaction is idle.
    pub(crate) start: Option<Checkpoint>,
    /// The state from which a retry starts, if commands such as SET have preceded the journal's first step.
    pub(crate) first_step: Option<Box<Checkpoint>>,
    /// The rest of the state from which a retry starts; `None` while the transaction is idle.
    pub(crate) lasting: Option<Lasting>,
    /// The transaction began with a query string of several statements.
    pub(crate) is_implicit_block: bool,
    /// START BATCH has begun the block.
    pub(crate) is_batch: bool,
    /// More statements of this transaction may follow the current one.
    pub(crate) has_more: bool,
    /// Access mode, isolation, snapshot.
    pub(crate) modes: Modes,
    pub(crate) outlook: Outlook,
    pub(crate) available: crate::available::Availability,
    /// `now()`, in microseconds of the PostgreSQL epoch.
    pub(crate) started: i64,
    /// Enforces `transaction_timeout`.
    pub(crate) timer: Option<Timer>,
    pub(crate) calls: crate::commands::routines::Calls,
    pub(crate) guards: Guards,
    pub(crate) writes: writes::Writes,
    /// The online work of its schema changes, which outlasts a retry. `None` until the first change begins.
    pub(crate) scaffolds: Option<Arc<Scaffolds>>,
    /// The identifier of a PREPARE TRANSACTION, which takes the place of the commit.
    pub(crate) prepares_as: Option<String>,
    /// An earlier attempt, whose wound-wait age the next one inherits.
    retry_of: Option<TxnId>,
    /// Holds the lock of its [turn](turns), through all attempts.
    turn: Option<Box<dyn KvTxn>>,
    /// The number of attempts before the current one.
    retries: u32,
    /// An earlier attempt had written so much that the next ones read under locks, rather than lose that work again.
    was_large: bool,
    /// The number of attempts that have reached a commit with pending commit timestamps.
    pub(crate) stamped_commits: u32,
}

// Only an idle session sends a request, and a visit runs a whole transaction.
meridian_exec::declare_parts!(Txn {
    state: (Restored, Carried),
    attempt: (ByParts, ByParts),
    journal: (Unobservable, Unobservable),
    effects: (Forbids, Unobservable),
    start: (Unchanged, Unobservable),
    first_step: (Unchanged, Unobservable),
    lasting: (Unchanged, Unobservable),
    is_implicit_block: (Unchanged, Unobservable),
    is_batch: (Unchanged, EndsVisit),
    has_more: (Restored, Unobservable),
    modes: (Restored, Unobservable),
    outlook: (Unobservable, Unobservable),
    available: (Restored, EndsVisit),
    started: (Repeated, Unobservable),
    timer: (Unchanged, EndsVisit),
    calls: (Restored, Unobservable),
    guards: (Repeated, Unobservable),
    writes: (Repeated, Unobservable),
    scaffolds: (Repeated, EndsVisit),
    prepares_as: (Unchanged, EndsVisit),
    retry_of: (Unobservable, Unobservable),
    turn: (Unobservable, Unobservable),
    retries: (Unobservable, Unobservable),
    was_large: (Unobservable, Unobservable),
    stamped_commits: (Unobservable, Unobservable),
});

/// All that a retry discards. Each attempt has its own transaction in the store.
#[derive(Default)]
pub(crate) struct Attempt {
    /// The store's transaction, once begun.
    pub(crate) kv: Option<Arc<dyn KvTxn>>,
    /// The store's transaction can only read.
    pub(crate) kv_read_only: bool,
    /// How the store's read-write transaction performs plain reads.
    pub(crate) reads: Reads,
    /// How long the store's transaction waits for locks.
    pub(crate) lock_timeout: Option<Duration>,
    /// The store's transaction was a snapshot for one statement. The next statement needs a new one.
    pub(crate) kv_is_spent: bool,
    /// The spent snapshot still serves the later reads of a pipeline.
    pub(crate) kv_serves_reads: bool,
    pub(crate) unlocked_reads: UnlockedReads,
    /// The store's transaction may take an old snapshot.
    pub(crate) began_stale: bool,
    /// A statement may have read a table.
    pub(crate) has_read_tables: bool,
    /// A routine has executed a prepared statement, which a replay looks up by its name.
    pub(crate) has_nested_execute: bool,
    /// The catalog that its statements are planned on.
    pub(crate) lease: Option<Lease>,
    pub(crate) carry: CarryState,
    /// A statement has read or written, so SET TRANSACTION comes too late.
    pub(crate) has_run: bool,
    /// The schema changes that the commit must store. `None` until the first one begins; it may stay empty.
    pub(crate) changed_catalog: Option<BlockChange>,
    /// The least `lock_timeout` under which a schema change has run. The commit makes that change's waits.
    pub(crate) change_timeout: Option<Duration>,
    /// New and truncated tables, to be split after the commit.
    pub(crate) new_tables: Vec<Unsplit>,
    /// Work deferred to the commit: constraint checks, triggers, notifications and the change log.
    pub(crate) deferred: Deferred,
    /// The savepoints by name, oldest first.
    pub(crate) savepoints: Vec<(String, Checkpoint)>,
}

// A retry begins with an empty attempt, which the replay fills again.
meridian_exec::declare_parts!(Attempt {
    kv: (Restored, Unobservable),
    kv_read_only: (Restored, Unobservable),
    reads: (Unobservable, Unobservable),
    lock_timeout: (Restored, Unobservable),
    kv_is_spent: (Restored, Unobservable),
    kv_serves_reads: (Restored, Unobservable),
    unlocked_reads: (Unobservable, Unobservable),
    began_stale: (Unobservable, Unobservable),
    has_read_tables: (Restored, Unobservable),
    has_nested_execute: (Unobservable, Unobservable),
    lease: (Restored, Unobservable),
    carry: (Unobservable, Unobservable),
    has_run: (Restored, Unobservable),
    changed_catalog: (Restored, EndsVisit),
    change_timeout: (Restored, EndsVisit),
    new_tables: (Restored, EndsVisit),
    deferred: (ByParts, ByParts),
    savepoints: (Restored, EndsVisit),
});

impl Txn {
    pub(crate) fn idle(modes: Modes) -> Self {
        Txn {
            state: State::Idle,
            attempt: Attempt::default(),
            journal: Journal::none(Lost::NoBlock),
            effects: Effects::default(),
            start: None,
            first_step: None,
            lasting: None,
            is_implicit_block: false,
            is_batch: false,
            has_more: false,
            modes,
            outlook: Outlook::Unknown,
            available: Default::default(),
            started: 0,
            timer: None,
            calls: Default::default(),
            guards: Guards::default(),
            writes: Default::default(),
            scaffolds: None,
            prepares_as: None,
            retry_of: None,
            turn: None,
            retries: 0,
            was_large: false,
            stamped_commits: 0,
        }
    }

    pub(crate) fn pass(&mut self, transition: Transition) {
        self.state = self.state.after(transition);
    }

    /// Forgets a transaction that has committed or rolled back.
    pub(crate) fn end(&mut self) {
        self.pass(Transition::End);
        *self = Txn::idle(self.modes.clone());
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.state == State::Idle
    }

    pub(crate) fn is_implicit(&self) -> bool {
        self.state == State::Implicit
    }

    /// `true` if the client has sent BEGIN.
    pub(crate) fn is_explicit(&self) -> bool {
        matches!(self.state, State::Block | State::Failed)
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.state == State::Failed
    }

    /// The transaction, unless it is idle.
    pub(crate) fn open(&self) -> Option<&Txn> {
        (!self.is_idle()).then_some(self)
    }

    pub(crate) fn open_mut(&mut self) -> Option<&mut Txn> {
        (!self.is_idle()).then_some(self)
    }

    /// The byte of ReadyForQuery.
    pub(crate) fn status(&self) -> TransactionStatus {
        match self.state {
            State::Idle | State::Implicit => TransactionStatus::Idle,
            State::Block => TransactionStatus::InBlock,
            State::Failed => TransactionStatus::Failed,
        }
    }

    /// Handles BEGIN. The journal starts here, so the block cannot be retried if a statement has run before.
    pub(crate) fn begin_block(&mut self) {
        self.pass(Transition::Begin);
        self.journal = if self.attempt.has_run { Journal::none(Lost::NoBlock) } else { Journal::default() };
    }

    /// The timestamp at which all statements read; `None` if there is no common snapshot yet.
    pub(crate) fn snapshot_timestamp(&self) -> Option<Timestamp> {
        let kv = self.attempt.kv.as_ref().filter(|_| !self.has_own_snapshots())?;
        kv.read_timestamp()
    }

    /// `true` if the next read gets a new snapshot, whatever the last one has seen.
    pub(crate) fn has_own_snapshots(&self) -> bool {
        self.attempt.kv_is_spent && !self.attempt.kv_serves_reads
    }

    /// `true` in an explicit or implicit block, and for a utility statement of a routine.
    pub(crate) fn is_block(&self) -> bool {
        self.is_explicit() || self.is_implicit_block || self.calls.is_nested()
    }

    /// Makes this the transaction of a query string with several statements.
    pub(crate) fn begin_implicit_block(&mut self) {
        self.is_implicit_block = true;
        self.keep_journal();
    }

    /// Starts an empty journal in an implicit transaction.
    pub(crate) fn keep_journal(&mut self) {
        assert!(!self.attempt.has_run, "a journal has everything that the transaction has done");
        self.journal = Journal::default();
    }

    /// `true` if the journal is still complete. It is given up here if `retries_enabled` is `false`.
    pub(crate) fn is_journaled(&mut self, retries_enabled: bool) -> bool {
        if !retries_enabled || self.effects.has(Effect::Commit) {
            self.journal.lose(Lost::Off);
        }
        self.journal.lost().is_none()
    }

    /// Checks that the transaction may still change to these modes.
    ///
    /// # Errors
    /// 25001 after the first query or under a savepoint, as in PostgreSQL.
    pub(crate) fn check_modes(&self, wanted: &TransactionModes) -> Result<(), SqlError> {
        let refuse = |message| Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        let has_savepoint = !self.attempt.savepoints.is_empty();
        // Clients assume PostgreSQL's default level, so setting that one is not a change.
        let level = self.modes.requested.unwrap_or(Isolation::ReadCommitted);
        if wanted.isolation.is_some_and(|wanted| wanted != level) {
            if self.attempt.has_run {
                return refuse("SET TRANSACTION ISOLATION LEVEL must be called before any query");
            }
            if has_savepoint {
                return refuse("SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction");
            }
        }
        if wanted.read_only == Some(false) && self.modes.read_only {
            if self.frontier().is_some() {
                let message = "cannot set transaction read-write mode on a standby";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            if has_savepoint {
                return refuse("cannot set transaction read-write mode inside a read-only transaction");
            }
            if self.attempt.has_run {
                return refuse("transaction read-write mode must be set before any query");
            }
        }
        if wanted.deferrable.is_some() {
            if has_savepoint {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction");
            }
            if self.attempt.has_run {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE must be called before any query");
            }
        }
        if wanted.as_of.is_some() && self.attempt.has_run {
            return refuse("AS OF SYSTEM TIME must be set before any query");
        }
        Ok(())
    }

    pub(crate) fn retries(&self) -> u32 {
        self.retries
    }

    /// The position of the latest savepoint with this name.
    ///
    /// # Errors
    /// 3B001; a conflict if a failed retry has taken all savepoints. Frameworks roll back to one after any error, and
    /// pass on the error of that, so it must still tell the application to retry.
    pub(crate) fn find_savepoint(&self, name: &str) -> Result<usize, SqlError> {
        self.attempt.savepoints.iter().rposition(|(known, _)| known == name).ok_or_else(|| {
            if matches!(self.journal.lost(), Some(Lost::Changed | Lost::PassedOver | Lost::Interrupted)) {
                return SqlError::conflict("the transaction was rolled back with all of its savepoints")
                    .with_hint("Run the transaction again from its beginning.");
            }
            SqlError::new(
                SqlState::INVALID_SAVEPOINT_SPECIFICATION,
                format!("savepoint \"{name}\" does not exist"),
            )
        })
    }
}

/// 25P02.
#[cold]
pub(crate) fn in_failed_transaction() -> SqlError {
    SqlError::new(
        SqlState::IN_FAILED_SQL_TRANSACTION,
        "current transaction is aborted, commands ignored until end of transaction block",
    )
}
