//! Waits for the transactions that could not outlive a change (docs/decisions/0165).
//!
//! ```text
//!   claims -> close the tables on all nodes --no reliance is listed--> version, fence, commit, in force -> open
//!                  ^            `--one is listed--> reopen, and wait for those sessions --.
//!                  `----------------------------------------------------------------------'
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_catalog::{CatalogChange, CatalogSnapshot, Draft};
use meridian_datum::{Result, SqlError};
use meridian_exec::{Closure, Heeded, sessions_behind, sql_error};
use meridian_kv_api::{KvError, KvTxn};
use meridian_types::Gate;
use tokio::time::Instant;

use crate::{DdlServices, placeholder};

/// The longest pause between two looks at the sessions in the way.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The longest time between two searches for a deadlock, each of which reads all lock tables.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
/// So long a change waits for routines that might compute the name of its table.
const DYNAMIC_SQL_PATIENCE: Duration = Duration::from_secs(2);
/// The client is told about a wait that lasts so long.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// How a change treats a session that is in its way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    /// It waits. If that session waits for the change, the change goes on, and the session's transaction is retried.
    Insists,
    /// It waits, and ends such a deadlock by a conflict of its own.
    GivesWay,
    /// It fails, because the table's writers wait for it.
    GivesUp,
}

/// The tables of one attempt at a change. Keep it until the change is in force.
pub(crate) struct Closing {
    /// `None` if the change has no impact.
    closure: Option<Box<dyn Closure>>,
    manner: Manner,
    is_closed: AtomicBool,
}

impl Closing {
    /// Closes the tables by one round of messages, for a change that holds locks with which it must not wait.
    ///
    /// # Errors
    /// A conflict if a session is in the way.
    pub(crate) async fn close_at_once(&self) -> Result<()> {
        let Some(closure) = self.open_closure() else { return Ok(()) };
        if !closure.close(&Heeded { ignored: Vec::new(), fears_dynamic_sql: true }).await.is_empty() {
            return Err(self.refusal());
        }
        self.is_closed.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn open_closure(&self) -> Option<&dyn Closure> {
        self.closure.as_deref().filter(|_| !self.is_closed.load(Ordering::Relaxed))
    }

    fn refusal(&self) -> SqlError {
        match self.manner {
            Manner::GivesUp => sql_error(KvError::LockNotAvailable),
            _ => SqlError::conflict("a transaction relies on a table of the schema change"),
        }
    }
}

impl DdlServices {
    pub(crate) fn closing(
        &self,
        changes: &[CatalogChange],
        before: &CatalogSnapshot,
        manner: Manner,
    ) -> Closing {
        let impacts =
            Some(before.impacts(changes)).filter(|all| !all.is_empty() && before.has(Gate::Migrations4));
        let closure = impacts.and_then(|impacts| self.session.closure(&impacts));
        Closing { closure, manner, is_closed: AtomicBool::new(false) }
    }

    pub(crate) fn closing_of_draft(&self, draft: &Draft, manner: Manner) -> Closing {
        let latest = self.catalog.latest();
        let changes = if draft.concerns_plans { draft.changes_on(&latest) } else { Vec::new() };
        self.closing(&changes, &latest, manner)
    }

    /// Waits until no transaction relies on the tables, and closes them. `txn` has the change's claims, and not yet the
    /// lock of the version.
    pub(crate) async fn close(&self, closing: &Closing, txn: &dyn KvTxn) -> Result<()> {
        let Some(closure) = closing.open_closure() else { return Ok(()) };
        if closing.manner == Manner::GivesUp {
            return self.cancel.guard(closing.close_at_once()).await?;
        }
        let closed = Box::pin(self.await_gap(closing, closure, txn)).await;
        self.session.note_waits_for(&[]);
        closing.is_closed.store(closed.is_ok(), Ordering::Relaxed);
        closed
    }

    async fn await_gap(&self, closing: &Closing, closure: &dyn Closure, txn: &dyn KvTxn) -> Result<()> {
        let (begun, mut heeded) = (Instant::now(), Heeded { ignored: Vec::new(), fears_dynamic_sql: true });
        let (mut next_search, mut has_told) = (Duration::ZERO, false);
        while !self.cancel.guard(closure.close(&heeded)).await?.is_empty() {
            let mut pause = Duration::from_millis(2);
            loop {
                let waited = begun.elapsed();
                heeded.fears_dynamic_sql = waited < DYNAMIC_SQL_PATIENCE;
                let pids = self.cancel.guard(closure.reopen(&heeded)).await?;
                self.check_wait(waited)?;
                let Some(first) = pids.first() else { break };
                self.session.note_waits_for(&pids);
                if !has_told && waited >= NOTICE_AFTER {
                    has_told = true;
                    self.note(format!("the change waits for the transaction of process {first}"));
                }
                if waited >= next_search {
                    next_search = waited + waited.min(SEARCH_EVERY);
                    let behind =
                        sessions_behind(&self.reading(&Arc::new(placeholder())).await?, txn.id()).await?;
                    let deadlocked: Vec<i32> = pids.into_iter().filter(|pid| behind.contains(pid)).collect();
                    if !deadlocked.is_empty() && closing.manner == Manner::GivesWay {
                        return Err(closing.refusal());
                    }
                    heeded.ignored.extend(deadlocked);
                }
                self.cancel.guard(tokio::time::sleep(pause)).await?;
                pause = PAUSE_MAX.min(2 * pause);
            }
        }
        Ok(())
    }
}
