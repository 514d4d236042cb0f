//! The open transaction, its [`journal`] and the [`retry`] loop. This module does not depend on the session.
//!
//! ```text
//!             statement outside a block
//!   Idle ───────────────────────────────> Implicit ── Sync, end of the query string ──> Idle
//!    |                                       | BEGIN
//!    | BEGIN                                 v
//!    +────────────────────────────────────> Explicit ── COMMIT, ROLLBACK ──> Idle
//!                                            |     ^
//!                                     error  v     | ROLLBACK TO SAVEPOINT
//!                                           Failed ── COMMIT, ROLLBACK ──> Idle
//! ```
//!
//! The store's transaction begins with the first statement that needs it, so `BEGIN` costs nothing and the snapshot is
//! as recent as possible. A failed block keeps the store's transaction only while it has a savepoint.

pub(crate) mod carry;
pub(crate) mod digest;
pub(crate) mod guards;
pub(crate) mod journal;
pub(crate) mod retry;
mod scaffolds;
pub(crate) mod store;
pub(crate) mod turns;

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{Draft, Temporary};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{Deferred, DeferredMark};
use meridian_kv_api::{KvTxn, Reads, Savepoint};
use meridian_plan::session::{Isolation, TransactionModes};
use meridian_schema::{BlockChange, Scaffolds, Unsplit};
use meridian_services::modes::Modes;
use meridian_services::settings::SettingsMark;
use meridian_types::{Timestamp, TxnId};

use crate::api::TransactionStatus;
use crate::catalog_access::Lease;
use crate::transaction_timeout::Timer;
use crate::txn::carry::{CarryState, Origin};
use crate::txn::guards::Guards;
use crate::txn::journal::{Journal, Lost};
use crate::txn::store::Outlook;

/// A transaction as the client sees it. It spans all attempts; each attempt has its own transaction in the store.
pub(crate) struct Txn {
    /// The client has sent `BEGIN`.
    pub(crate) is_explicit: bool,
    /// The transaction began with a query string of several statements.
    pub(crate) is_implicit_block: bool,
    /// More statements of this transaction may follow the current one.
    pub(crate) has_more: bool,
    /// A statement failed.
    pub(crate) is_failed: bool,
    /// Access mode, isolation, snapshot.
    pub(crate) modes: Modes,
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
    /// The store's transaction may take an old snapshot.
    pub(crate) began_stale: bool,
    pub(crate) outlook: Outlook,
    /// The catalog that its statements are planned on.
    pub(crate) lease: Option<Lease>,
    pub(crate) carry: CarryState,
    pub(crate) available: crate::available::Availability,
    /// The settings that a rollback restores.
    pub(crate) settings: SettingsMark,
    /// Oldest first.
    pub(crate) savepoints: Vec<Mark>,
    /// `now()`, in microseconds of the PostgreSQL epoch.
    pub(crate) started: i64,
    /// Enforces `transaction_timeout`.
    pub(crate) timer: Option<Timer>,
    /// A statement has read or written, so SET TRANSACTION comes too late.
    pub(crate) has_run: bool,
    pub(crate) calls: crate::routines::Calls,
    /// The schema changes that the commit must store. `None` until the first one begins; it may stay empty.
    pub(crate) changed_catalog: Option<BlockChange>,
    pub(crate) guards: Guards,
    /// The online work of its schema changes, which outlasts a retry. `None` until the first change begins.
    pub(crate) scaffolds: Option<Arc<Scaffolds>>,
    /// The temporary objects that a rollback restores.
    pub(crate) temporary: Option<Temporary>,
    /// The identifier of a PREPARE TRANSACTION, which takes the place of the commit.
    pub(crate) prepares_as: Option<String>,
    /// New and truncated tables, to be split after the commit.
    pub(crate) new_tables: Vec<Unsplit>,
    /// Work deferred to the commit: constraint checks, triggers, notifications and the change log.
    pub(crate) deferred: Deferred,
    /// An earlier attempt, whose wound-wait age the next one inherits.
    retry_of: Option<TxnId>,
    /// Holds the lock of its [turn](turns), through all attempts.
    turn: Option<Box<dyn KvTxn>>,
    pub(crate) beginning: Beginning,
    pub(crate) journal: Journal,
    /// The number of attempts before the current one.
    retries: u32,
    /// The running routine has already committed a transaction, so it cannot be retried.
    pub(crate) follows_commit: bool,
    /// A statement of the query string, such as PREPARE, has done something that a rollback does not undo.
    pub(crate) has_lasting_effects: bool,
}

/// The state from which a retry starts.
pub(crate) struct Beginning {
    pub(crate) modes: Modes,
    pub(crate) settings: SettingsMark,
    /// The effects of a NOTIFY or LISTEN that came before the journal's first step.
    deferred: Option<DeferredMark>,
}

/// A savepoint.
pub(crate) struct Mark {
    pub(crate) name: String,
    /// The store's savepoint; `None` if no read-write transaction had begun.
    pub(crate) kv: Option<Savepoint>,
    /// `Some` once the transaction has been carried over a schema change since.
    pub(crate) origin: Option<Origin>,
    pub(crate) settings: SettingsMark,
    /// The number of portals created before the savepoint.
    pub(crate) portals: u64,
    /// The uncommitted schema changes at the savepoint.
    pub(crate) draft: Option<Draft>,
    /// The number of guarded tables.
    pub(crate) guards: usize,
    /// The session's temporary objects.
    pub(crate) temporary: Option<Temporary>,
    pub(crate) deferred: DeferredMark,
    /// The access mode at the savepoint. A later READ ONLY ends with the savepoint.
    pub(crate) read_only: bool,
}

impl Txn {
    pub(crate) fn new(
        modes: Modes,
        settings: SettingsMark,
        temporary: Option<Temporary>,
        started: i64,
        is_explicit: bool,
    ) -> Self {
        let beginning = Beginning { modes: modes.clone(), settings: settings.clone(), deferred: None };
        Txn {
            is_explicit,
            is_implicit_block: false,
            has_more: false,
            is_failed: false,
            modes,
            kv: None,
            kv_read_only: false,
            reads: Reads::Locked,
            lock_timeout: None,
            kv_is_spent: false,
            began_stale: false,
            outlook: Outlook::Unknown,
            lease: None,
            carry: CarryState::default(),
            available: Default::default(),
            settings,
            savepoints: Vec::new(),
            started,
            timer: None,
            has_run: false,
            calls: Default::default(),
            changed_catalog: None,
            guards: Guards::default(),
            scaffolds: None,
            temporary,
            new_tables: Vec::new(),
            deferred: Deferred::default(),
            turn: None,
            retry_of: None,
            beginning,
            journal: if is_explicit { Journal::default() } else { Journal::none(Lost::NoBlock) },
            retries: 0,
            prepares_as: None,
            has_lasting_effects: false,
            follows_commit: false,
        }
    }

    /// The timestamp at which all statements read; `None` if there is no common snapshot yet.
    pub(crate) fn snapshot_timestamp(&self) -> Option<Timestamp> {
        let kv = self.kv.as_ref().filter(|_| !self.kv_is_spent)?;
        kv.read_timestamp()
    }

    /// `true` in an explicit or implicit block, and for a utility statement of a routine.
    pub(crate) fn is_block(&self) -> bool {
        self.is_explicit || self.is_implicit_block || self.calls.is_nested()
    }

    /// Makes this the transaction of a query string with several statements.
    pub(crate) fn begin_implicit_block(&mut self) {
        self.is_implicit_block = true;
        self.keep_journal();
    }

    /// Starts an empty journal in an implicit transaction.
    pub(crate) fn keep_journal(&mut self) {
        assert!(!self.has_run, "a journal has everything that the transaction has done");
        self.journal = Journal::default();
    }

    /// Handles BEGIN. The journal starts here, so the block cannot be retried if a statement has run before.
    pub(crate) fn begin_block(&mut self, modes: &TransactionModes, settings: SettingsMark) {
        self.is_explicit = true;
        self.modes.apply(modes);
        self.mark_beginning(settings);
        self.journal = if self.has_run { Journal::none(Lost::NoBlock) } else { Journal::default() };
    }

    /// Makes the present state the one from which a retry starts.
    pub(crate) fn mark_beginning(&mut self, settings: SettingsMark) {
        self.beginning =
            Beginning { modes: self.modes.clone(), settings, deferred: Some(self.deferred.mark()) };
    }

    /// `true` if the journal is still complete. It is given up here if `retries_enabled` is `false`.
    pub(crate) fn is_journaled(&mut self, retries_enabled: bool) -> bool {
        if !retries_enabled || self.follows_commit {
            self.journal.lose(Lost::Off);
        }
        self.journal.lost().is_none()
    }

    pub(crate) fn retries(&self) -> u32 {
        self.retries
    }

    /// The position of the latest savepoint with this name.
    pub(crate) fn find_savepoint(&self, name: &str) -> Result<usize, SqlError> {
        self.savepoints.iter().rposition(|s| s.name == name).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_SAVEPOINT_SPECIFICATION,
                format!("savepoint \"{name}\" does not exist"),
            )
        })
    }

    /// The byte of ReadyForQuery while this transaction is open.
    pub(crate) fn status(&self) -> TransactionStatus {
        match (self.is_explicit, self.is_failed) {
            (true, true) => TransactionStatus::Failed,
            (true, false) => TransactionStatus::InBlock,
            (false, _) => TransactionStatus::Idle,
        }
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

impl Txn {
    /// Checks that the transaction may still change to these modes.
    ///
    /// # Errors
    /// 25001 after the first query or under a savepoint, as in PostgreSQL.
    pub(crate) fn check_modes(&self, wanted: &TransactionModes) -> Result<(), SqlError> {
        let refuse = |message| Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        let has_savepoint = !self.savepoints.is_empty();
        // Clients assume PostgreSQL's default level, so setting that one is not a change.
        let level = self.modes.requested.unwrap_or(Isolation::ReadCommitted);
        if wanted.isolation.is_some_and(|wanted| wanted != level) {
            if self.has_run {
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
            if self.has_run {
                return refuse("transaction read-write mode must be set before any query");
            }
        }
        if wanted.deferrable.is_some() {
            if has_savepoint {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction");
            }
            if self.has_run {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE must be called before any query");
            }
        }
        if wanted.as_of.is_some() && self.has_run {
            return refuse("AS OF SYSTEM TIME must be set before any query");
        }
        Ok(())
    }
}
