//! Beginning, committing and undoing transactions.

use futures::future::BoxFuture;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{is_retry, sql_error};
use meridian_plan::PlannedStatement;
use meridian_types::TxnId;

use crate::api::{Flow, ResultSink};
use crate::session::Session;
use crate::settings::Effective;
use crate::simple::Simple;
use crate::txn::journal::{Lost, is_transient};
use crate::txn::modes::Modes;
use crate::txn::{Txn, in_failed_transaction};

impl Session {
    /// Begins a transaction of the session; the store's begins with its first statement.
    pub(crate) fn begin(&mut self, is_explicit: bool) {
        let settings = self.settings.lock();
        let (modes, mark) = (Modes::new(settings.effective()), settings.mark());
        drop(settings);
        let mut info = self.info.lock();
        info.transactions += 1;
        info.has_id = false;
        info.modes = Some(modes.clone());
        info.transaction_started = Some(self.clock.started);
        drop(info);
        let temporary = self.temporary_mark();
        self.transaction = Some(Txn::new(modes, mark, temporary, self.clock.started, is_explicit));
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

    /// Begins the store's transaction, unless the open one can serve this statement.
    pub(crate) fn begin_kv(
        &mut self,
        planned: &PlannedStatement,
        effective: &Effective,
    ) -> Result<(), SqlError> {
        let t = self.transaction.as_mut().expect("a transaction of the session is open");
        if !t.needs_new_kv(planned)? {
            return Ok(());
        }
        let past = self.past.current.as_ref().map(|past| past.at);
        let kv = t.new_kv(&*self.shared.kv, &self.shared.server.cluster, effective, planned, past)?;
        self.info.lock().txn = kv.id();
        t.kv = Some(match &self.temporary {
            Some(temporary) => temporary.beside(kv),
            None => kv,
        });
        Ok(())
    }

    /// Runs a statement in the implicit transaction that was opened for it, and commits. Makes one attempt.
    pub(crate) async fn try_autocommit(
        &mut self,
        statement: &mut Simple,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        self.plan_on_lease(statement).await?;
        let flow = self.run_in_transaction(&statement.plan, statement.params.clone(), sink).await?;
        if flow == Flow::Done {
            self.end_implicit(sink).await?;
        }
        Ok(flow)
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
        let told = match t.deferred.news() {
            Some(news) => Some(Box::pin(self.announce(news)).await?),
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
                self.last_timestamps.read = kv.read_timestamp().or(self.last_timestamps.read);
            } else {
                let committed = Box::pin(self.commit_measured(&*kv)).await?;
                self.last_timestamps.commit = committed.or(self.last_timestamps.commit);
            }
        }
        let made = self.transaction.as_mut().map(|t| std::mem::take(&mut t.made)).unwrap_or_default();
        self.transaction = None;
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
        self.clock.watch_error(e);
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
        self.plans.settings_generation = self.settings.lock().generation();
    }
}

/// 25006.
#[cold]
pub(crate) fn read_only_violation(command: &str) -> SqlError {
    let message = format!("cannot execute {command} in a read-only transaction");
    SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message)
}
