//! Waits for the transactions that could not outlive a change (docs/decisions/0165), and for open writers
//! (docs/decisions/0118).
//!
//! ```text
//!   claims -> close the tables on all nodes --no reliance is listed--> version, fence, commit, in force -> open
//!                  ^            `--one is listed--> reopen, and wait for those sessions --.
//!                  `----------------------------------------------------------------------'
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::boxed;
use meridian_catalog::{Barred, CatalogChange, CatalogSnapshot, Draft, Harm, Impact, ObjectId, TableId};
use meridian_datum::{Result, SqlError};
use meridian_exec::{Closure, Heeded, sessions_behind, sql_error};
use meridian_kv_api::{KvError, KvTxn};
use meridian_types::{Gate, TxnId};
use tokio::time::Instant;

use crate::{DdlServices, placeholder};

/// The shortest and the longest pause between two looks at the sessions in the way.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The longest time between two searches for a deadlock, each of which reads all lock tables.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
/// So long the first closure lasts while sessions are in the way. Each later one lasts twice as long.
const FIRST_CLOSURE: Duration = Duration::from_millis(100);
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
    pub(crate) closure: Option<Box<dyn Closure>>,
    /// The objects on which the commit raises a write barrier.
    pub(crate) barred: Barred,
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
        if !closure.close(&Heeded { fears_dynamic_sql: true, ..Heeded::default() }).await.is_empty() {
            return Err(self.refusal());
        }
        self.is_closed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// `true` if it has tables that it has not yet closed.
    pub(crate) fn is_open(&self) -> bool {
        self.open_closure().is_some()
    }

    fn open_closure(&self) -> Option<&dyn Closure> {
        self.closure.as_deref().filter(|_| !self.is_closed.load(Ordering::Relaxed))
    }

    fn refusal(&self) -> SqlError {
        match self.manner {
            Manner::GivesUp => sql_error(KvError::LockNotAvailable),
            _ => SqlError::conflict("an open transaction uses a table of the schema change"),
        }
    }
}

impl DdlServices {
    /// The closing of changes to `before`. It also bars the writers of the `held` tables.
    pub(crate) fn closing(
        &self,
        changes: &[CatalogChange],
        before: &CatalogSnapshot,
        held: &[TableId],
        manner: Manner,
    ) -> Closing {
        let (mut impacts, mut barred) = (before.impacts(changes), before.barred(changes));
        barred.extend(held.iter().map(|id| (ObjectId::from(*id), Harm::Meaning)));
        // The listed writers of a locked table wait for the lock, and have written nothing.
        let locks = self.scaffolding.table_locks.as_ref();
        for id in barred.keys().filter(|id| !locks.is_some_and(|locks| locks.has(**id))) {
            let impact = impacts.entry(*id).or_default();
            *impact = *impact | Impact::WRITES;
        }
        impacts.retain(|_, _| before.has(Gate::Migrations4));
        Closing { barred, ..self.closing_of(&impacts, manner) }
    }

    pub(crate) fn closing_of(&self, impacts: &BTreeMap<ObjectId, Impact>, manner: Manner) -> Closing {
        let closure = if impacts.is_empty() { None } else { self.session.closure(impacts) };
        Closing { closure, barred: Barred::new(), manner, is_closed: AtomicBool::new(false) }
    }

    pub(crate) fn closing_of_draft(&self, draft: &Draft, held: &[TableId], manner: Manner) -> Closing {
        let latest = self.catalog.latest();
        let changes = if draft.concerns_plans { draft.changes_on(&latest) } else { Vec::new() };
        self.closing(&changes, &latest, held, manner)
    }

    /// The pids of the sessions that wait for this one or for `txn`, directly or through others.
    ///
    /// # Errors
    /// The nodes cannot be asked, or the statement is cancelled.
    #[boxed]
    pub async fn sessions_behind(&self, txn: Option<TxnId>) -> Result<BTreeSet<i32>> {
        sessions_behind(&self.reading(&Arc::new(placeholder())).await?, txn).await
    }

    /// Waits until no transaction relies on the tables, and closes them. `txn` has the change's claims, and not yet the
    /// lock of the version.
    pub(crate) async fn close(&self, closing: &Closing, txn: &dyn KvTxn) -> Result<()> {
        self.close_for(closing, txn.id()).await
    }

    /// Like [`Self::close`]. Without `txn`, only waits for the session itself count in a deadlock.
    pub(crate) async fn close_for(&self, closing: &Closing, txn: Option<TxnId>) -> Result<()> {
        let Some(closure) = closing.open_closure() else { return Ok(()) };
        if closing.manner == Manner::GivesUp {
            return self.cancel.guard(closing.close_at_once()).await?;
        }
        let closed = Box::pin(self.await_gap(closing, closure, txn)).await;
        self.session.note_waits_for(&[]);
        closing.is_closed.store(closed.is_ok(), Ordering::Relaxed);
        closed
    }

    /// Closes the tables before `txn` has its claims. PREPARE TRANSACTION needs those, so writers that end with it leave no
    /// gap otherwise. The closure may lapse during the wait for the claims, and so does not replace [`Self::close`].
    pub(crate) async fn close_ahead(&self, closing: &Closing, txn: &dyn KvTxn) -> Result<()> {
        self.close(closing, txn).await?;
        closing.is_closed.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn await_gap(&self, closing: &Closing, closure: &dyn Closure, txn: Option<TxnId>) -> Result<()> {
        let (begun, mut heeded) = (Instant::now(), Heeded { fears_dynamic_sql: true, ..Heeded::default() });
        let (mut next_search, mut has_told, mut pause) = (Duration::ZERO, false, PAUSE_MIN);
        let mut suspects: Vec<i32> = Vec::new();
        let may_pass_over = closing.barred.values().max() == Some(&Harm::Actions);
        // The tables are closed until this time, and open while it is `None`.
        let (mut closed_until, mut lasts) = (Some(begun), FIRST_CLOSURE);
        loop {
            let ask = if closed_until.is_some() { closure.close(&heeded) } else { closure.reopen(&heeded) };
            let pids = self.cancel.guard(ask).await?;
            if pids.is_empty() && closed_until.is_some() {
                return Ok(());
            }
            let waited = begun.elapsed();
            heeded.fears_dynamic_sql = waited < DYNAMIC_SQL_PATIENCE;
            if may_pass_over
                && !heeded.passes_over_writers
                && self.lock_timeout.is_some_and(|limit| waited >= limit)
            {
                (heeded.passes_over_writers, closed_until) = (true, Some(begun));
                continue;
            }
            self.check_wait(waited)?;
            self.session.note_waits_for(&pids);
            let Some(first) = pids.first() else {
                // Transactions that overlap leave no gap, unless a closure outlasts them.
                lasts *= 2;
                (closed_until, pause) = (Some(Instant::now() + lasts), PAUSE_MIN);
                suspects.clear();
                continue;
            };
            if closed_until.take_if(|until| *until <= Instant::now()).is_some() {
                continue;
            }
            if !has_told && waited >= NOTICE_AFTER {
                has_told = true;
                self.note(format!("the change waits for the transaction of process {first}"));
            }
            // A closure runs its time. A session that it has stopped in a deadlock passes it by itself.
            if closed_until.is_none() && waited >= next_search {
                let behind = self.sessions_behind(txn).await?;
                let found: Vec<i32> = pids.into_iter().filter(|pid| behind.contains(pid)).collect();
                // The graph is no snapshot, and may still have the waits for the closure. A deadlock stays.
                suspects.retain(|pid| found.contains(pid));
                if !suspects.is_empty() && closing.manner == Manner::GivesWay {
                    return Err(closing.refusal());
                }
                heeded.ignored.append(&mut suspects);
                next_search = if found.is_empty() { waited + waited.min(SEARCH_EVERY) } else { waited };
                suspects = found;
            }
            self.cancel.guard(tokio::time::sleep(pause)).await?;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}
