//! Waits for open transactions whose rows miss a new trigger or default, in a cluster of version 4
//! (docs/decisions/0118). From version 5 on, such a change waits before it takes effect (`closing`).
//!
//! Such rows are carried over the change. If the change answered before they commit, a backfill that follows it would
//! not find them. Sessions list the tables that they have written, so ordinary writers take no lock for this.

use std::time::Duration;

use futures::future::{BoxFuture, join};
use meridian_catalog::{CatalogSnapshot, Claims, TableId};
use meridian_datum::Result;
use meridian_exec::{is_retry, sql_error, transact_sql};
use meridian_kv_api::{Attempts, LockWait, ReadWriteOptions, SessionStatus};
use meridian_plan::ddl::Ddl;
use meridian_types::Gate;
use tokio::time::Instant;

use crate::activate::not_retryable;
use crate::{ATTEMPTS_MAX, DdlServices};

/// The longest pause between two looks at the sessions.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The client is told about a wait that lasts so long.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

impl DdlServices {
    /// Waits until no open or prepared transaction has rows of these tables that it wrote under an older catalog version
    /// than the one in force now. Ignores `lock_timeout`.
    pub(crate) async fn await_older_writers(&self, tables: &[TableId]) -> Result<()> {
        if self.await_open_writers(tables).await? {
            self.await_prepared_writers(tables, None).await
        } else {
            Ok(())
        }
    }

    /// Waits for the open ones among those transactions. Returns `true` if prepared ones may remain.
    async fn await_open_writers(&self, tables: &[TableId]) -> Result<bool> {
        let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        if tables.is_empty() || !catalog.has(Gate::Migrations4) || catalog.has(Gate::Migrations5) {
            return Ok(false);
        }
        let waited = self.watch_writers(tables, catalog.version()).await;
        self.session.note_waits_for(&[]);
        waited?;
        let (txn, claims) = (self.kv.begin(ReadWriteOptions::default()), Claims::awaiting_rows(tables));
        txn.leave_locks(false);
        let (nodes, locked) = join(self.cluster.nodes(), claims.lock_at_once(&*txn, LockWait::NoWait)).await;
        txn.rollback().await;
        // A node that does not answer lists no sessions, and may come back with an open transaction.
        if !nodes.map_err(sql_error)?.iter().all(|node| node.is_live) {
            self.retry_older_writers(tables).await?;
        }
        Ok(locked.is_err())
    }

    async fn await_prepared_writers(&self, tables: &[TableId], timeout: Option<Duration>) -> Result<()> {
        let claims = &Claims::awaiting_rows(tables);
        transact_sql(&*self.kv, Attempts::ONCE, |txn| async move {
            txn.set_lock_timeout(timeout);
            self.lock_claims(&*txn, claims).await
        })
        .await
    }

    /// Ends a committed change that has added triggers or defaults to these tables. If the wait is cancelled or exceeds
    /// `lock_timeout`, the change stays, and the older writers are retried instead. Prepared ones cannot be.
    ///
    /// # Errors
    /// The store is unavailable. Never a conflict.
    pub fn await_carried_rows<'a>(&'a self, tables: &'a [TableId]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let wait = self.await_open_writers(tables);
            let waited = match self.lock_timeout {
                Some(timeout) => tokio::time::timeout(timeout, wait).await,
                None => Ok(wait.await),
            };
            let Ok(Ok(has_prepared)) = waited else {
                self.session.note_waits_for(&[]);
                return self.retry_older_writers(tables).await.map_err(not_retryable);
            };
            if has_prepared && self.await_prepared_writers(tables, self.lock_timeout).await.is_err() {
                self.note(
                    "the change is in force, but a prepared transaction has rows that miss it".to_owned(),
                );
            }
            Ok(())
        })
    }

    /// [`Self::await_carried_rows`] for a lone statement, which began on the catalog `before`.
    pub(crate) async fn await_rows_carried_over(&self, ddl: &Ddl, before: &CatalogSnapshot) -> Result<()> {
        if before.has(Gate::Migrations5) {
            return Ok(());
        }
        let own = ddl.guarded_tables(before);
        if own.is_empty() {
            return Ok(());
        }
        let mut tables = before.tables_with_new_actions(&self.catalog.latest());
        // Other sessions wait for their changes themselves.
        tables.retain(|id| own.contains(id));
        if tables.is_empty() { Ok(()) } else { self.await_carried_rows(&tables).await }
    }

    async fn watch_writers(&self, tables: &[TableId], version: u64) -> Result<()> {
        let is_older = |session: &&SessionStatus| {
            session.written.iter().any(|(table, under)| *under < version && tables.contains(&TableId(*table)))
        };
        let (begun, mut pause, mut has_told) = (Instant::now(), Duration::from_millis(2), false);
        loop {
            let sessions = self.cancel.guard(self.session.sessions()).await??;
            let pids: Vec<i32> = sessions.iter().filter(is_older).map(|session| session.pid).collect();
            let Some(first) = pids.first() else { return Ok(()) };
            self.session.note_waits_for(&pids);
            if !has_told && begun.elapsed() >= NOTICE_AFTER {
                has_told = true;
                self.note(format!(
                    "the change is in force, and waits for the transaction of process {first}"
                ));
            }
            self.cancel.guard(tokio::time::sleep(pause)).await?;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Gives the tables a version that no transaction with uncommitted rows of them outlives.
    async fn retry_older_writers(&self, tables: &[TableId]) -> Result<()> {
        let (services, mut attempt) = (self.detached(), 1);
        loop {
            let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
            let tables = tables.iter().filter_map(|id| catalog.table(*id));
            match services.change(tables.map(|table| table.behind_barrier()).collect()).await {
                Err(error) if is_retry(&error) && attempt < ATTEMPTS_MAX => attempt += 1,
                changed => return changed.map(drop),
            }
        }
    }
}
