//! Begins, commits and rolls back the session's transaction.

use futures::future::BoxFuture;
use meridian_datum::SqlError;
use meridian_exec::{is_retry, sql_error};
use meridian_plan::PlannedStatement;
use meridian_services::audit::Ending;
use meridian_services::modes::Modes;
use meridian_services::receipts::Floors;
use meridian_services::settings::Effective;
use meridian_services::statistics::Event;
use meridian_types::TxnId;

use crate::api::{Flow, ResultSink};
use crate::audit;
use crate::session::Session;
use crate::simple::Simple;
use crate::txn::journal::{Lost, is_transient};
use crate::txn::{Txn, in_failed_transaction};

impl Session {
    /// Opens a transaction. The store's transaction begins later, with the first statement that needs it.
    pub(crate) fn begin(&mut self, is_explicit: bool) {
        let settings = self.settings.lock();
        let (modes, mark) = (Modes::new(settings.effective()), settings.mark());
        drop(settings);
        let mut info = self.info.lock();
        info.transaction_id = None;
        info.has_id = false;
        info.modes = Some(modes.clone());
        info.transaction_started = Some(self.clock.started);
        drop(info);
        self.view.forget_outside_effects();
        self.view.trail.begin_transaction();
        let temporary = self.temporary_mark();
        self.transaction = Some(Txn::new(modes, mark, temporary, self.clock.started, is_explicit));
    }

    /// Publishes the transaction's modes, for `current_setting` and its like.
    pub(crate) fn note_modes(&self) {
        if self.transaction.as_ref().is_some_and(|t| t.modes.names_level()) {
            self.clock.conflict.lock().has_named_level = true;
        }
        self.info.lock().modes = self.transaction.as_ref().map(|t| t.modes.clone());
    }

    /// Applies a `transaction_read_only` from `set_config`, which can change only the published modes.
    pub(crate) fn adopt_read_only(&mut self) {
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
        if (t.calls.command.is_some() && t.kv.is_some()) || !t.needs_new_kv(planned)? {
            return Ok(());
        }
        let past = self.past.current.as_ref().map(|past| past.at);
        // A strong read lies above every commit that has arrived.
        let is_strong = past.is_none() && effective.staleness == Default::default();
        let floors = if is_strong { Floors::default() } else { self.floors()? };
        let t = self.transaction.as_mut().expect("a transaction of the session is open");
        let kv = t.new_kv(&*self.shared.kv, &self.shared.server.cluster, effective, planned, past, floors)?;
        if self.temporary.is_some()
            && t.modes.read_only
            && planned.as_of.is_none()
            && !planned.single_operation
        {
            // Its writes to temporary tables last only if this transaction commits.
            t.kv_is_spent = false;
        }
        self.info.lock().txn = kv.id().filter(|_| !t.available.is_at_base());
        t.kv = Some(match &self.temporary {
            Some(temporary) => temporary.beside(kv),
            None => kv,
        });
        t.begin_guards((&self.shared.kv, &self.view.notices));
        self.note_tentative_reads();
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

    /// The id of the store's current read-write transaction.
    pub(crate) fn attempt_id(&self) -> Option<TxnId> {
        self.transaction.as_ref().filter(|t| !t.available.is_at_base())?.kv.as_ref()?.id()
    }

    /// Commits the implicit transaction, if one is open.
    pub(crate) async fn end_implicit(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        match &self.transaction {
            Some(t) if !t.is_explicit => {
                let committed = self.commit_journaled(sink).await;
                if committed.is_err() {
                    self.withdraw_tag(sink);
                }
                committed.and_then(|()| crate::trips::amend_plan(self, sink))
            }
            _ => Ok(()),
        }
    }

    /// Makes one attempt to commit. If the store refuses, the transaction stays open for a retry or a rollback.
    pub(crate) async fn commit(&mut self) -> Result<(), SqlError> {
        let tables = self.transaction.as_ref().map(crate::carry::tables_with_new_actions).unwrap_or_default();
        // The transaction's own settings end with it.
        let services = (!tables.is_empty()).then(|| Box::new(self.ddl_services()));
        let commit = crate::trips::Commit::begin(self)?;
        let committed = self.commit_store().await;
        if let Err(error) = &committed {
            self.view.trail.note_failed_commit(error);
        }
        committed.map_err(crate::trips::Commit::explain)?;
        self.locks.end_transaction().await;
        if let Some(commit) = commit {
            commit.end(self);
        }
        if let Some(services) = services {
            services.await_carried_rows(&tables).await?;
        }
        Ok(())
    }

    async fn commit_store(&mut self) -> Result<(), SqlError> {
        let Some(t) = &self.transaction else { return Ok(()) };
        if !t.deferred.is_empty() {
            let _reliance = crate::carry::before_deferred_checks(self).await?;
            self.check_deferred(true).await?;
            Box::pin(crate::carry::end_work(self)).await;
        }
        // No crash may leave a commit without its lines.
        if !self.view.trail.is_clear() {
            audit::await_lines(self).await?;
        }
        match self.visit.clone() {
            Some(visit) => visit.before_commit(self).await?,
            None => crate::sent::learn(self),
        }
        if let Some(gid) = self.transaction.as_ref().and_then(|t| t.prepares_as.clone()) {
            self.prepare_store(&gid).await?;
        }
        let Some(t) = &self.transaction else { return Ok(()) };
        let told = match t.deferred.notifications() {
            Some(pending) => Some(self.announce(pending).await?),
            None => None,
        };
        let Some(t) = &self.transaction else { return Ok(()) };
        // A read-only transaction may still have emitted logical messages.
        if (t.kv.is_none() || t.kv_read_only)
            && let Some(log) = t.deferred.log()
        {
            Box::pin(self.cancel.guard(log.commit_alone(&*self.shared.kv))).await??;
        }
        if let Some(kv) = t.kv.clone() {
            if t.kv_read_only {
                kv.commit().await.map_err(sql_error)?;
                self.last_timestamps.read = kv.read_timestamp().or(self.last_timestamps.read);
                self.note_reads();
            } else {
                // The view is read first: a failover may follow the commit at once.
                let view = self.shared.kv.site().view;
                let committed = Box::pin(self.commit_measured(&*kv)).await?;
                self.last_timestamps.commit = committed.or(self.last_timestamps.commit);
                match committed {
                    Some(at) => self.info.lock().causes.note(view, at),
                    None => self.note_reads(),
                }
            }
        }
        // The transaction has committed, so no trip may fail it any more.
        meridian_kv_api::trips::allow();
        let new_tables =
            self.transaction.as_mut().map(|t| std::mem::take(&mut t.new_tables)).unwrap_or_default();
        let stated = self.transaction.as_ref().map(|t| t.deferred.stated_statistics()).unwrap_or_default();
        let gid = self.transaction.as_ref().and_then(|t| t.prepares_as.as_deref());
        self.view.trail.end_transaction(gid.map_or(Ending::Commit, Ending::Prepare));
        self.transaction = None;
        if let Some(temporary) = &mut self.temporary {
            temporary.end_transaction();
        }
        self.stamp_commits_apart();
        self.info.lock().tally.commits += 1;
        self.origin.count(&self.shared, Event::Commit);
        self.close_portals(true);
        self.settings.lock().end_transaction();
        if let Some(told) = told {
            self.tell(told).await?;
        }
        if !new_tables.is_empty() {
            self.split_new_tables(new_tables).await;
        }
        if !stated.is_empty() {
            self.store_statistics(stated).await;
        }
        Ok(())
    }

    /// Rolls back the open transaction, if there is one.
    pub(crate) async fn roll_back(&mut self) {
        self.note_reads();
        let Some(mut t) = self.transaction.take() else { return };
        self.view.trail.end_transaction(Ending::Rollback);
        self.info.lock().tally.rollbacks += 1;
        self.origin.count(&self.shared, Event::Rollback);
        self.close_portals(false);
        self.copy = None;
        if let Some(kv) = t.kv.take() {
            kv.rollback().await;
        }
        // A commit that has failed holds the catalog's version until the store's rollback.
        t.undo_scaffolds().await;
        if let Some(temporary) = &mut self.temporary {
            temporary.restore(t.temporary);
        }
        self.locks.end_transaction().await;
        let mut settings = self.settings.lock();
        settings.restore(&t.settings);
        settings.end_transaction();
        drop(settings);
        self.note_superuser();
        self.stop_listening();
    }

    /// Confirms the reads behind an error before the client gets it. They may have seen a commit that is not decided
    /// yet. If that commit is lost, the error becomes a conflict. A block with a savepoint may continue, so its COMMIT
    /// checks instead.
    pub(crate) fn confirm_error(&mut self, e: SqlError) -> BoxFuture<'_, SqlError> {
        Box::pin(async move {
            let e = self.transaction.as_ref().and_then(|t| t.guards.take_refusal()).unwrap_or(e);
            if is_transient(&e) {
                return e;
            }
            let t = self.transaction.as_ref().filter(|t| t.savepoints.is_empty() && !t.kv_read_only);
            // A function's handler may catch the error. If none does, the outermost statement confirms it.
            let t = t.filter(|t| !t.calls.is_nested());
            let Some(kv) = t.and_then(|t| t.kv.clone()) else { return e };
            match self.cancel.guard(kv.rollback_confirmed()).await {
                Ok(Ok(())) => e,
                Ok(Err(unconfirmed)) => sql_error(unconfirmed),
                Err(cancelled) => cancelled,
            }
        })
    }

    /// Records an error that goes to the client.
    pub(crate) fn note_error(&self, e: &SqlError) {
        audit::fail(self, e);
        self.clock.watch_error(e);
        self.origin.count(&self.shared, Event::Error);
        if is_retry(e) {
            self.shared.retries.note_shown();
            self.note_conflict(e);
        }
    }

    /// After an error, rolls back an implicit transaction or marks a block as failed.
    pub(crate) async fn fail(&mut self) {
        self.copy = None;
        match &mut self.transaction {
            Some(t) if t.is_explicit => {
                // The error is not in the journal, so a replay could not check that it happens again.
                if !t.is_failed && !t.journal.ends_in_failure() {
                    t.journal.lose(Lost::Refused);
                }
                t.is_failed = true;
                // Without a savepoint the block cannot recover, so its locks are released before ROLLBACK.
                let is_over = t.savepoints.is_empty();
                let kv = if is_over { t.kv.take() } else { None };
                if let Some(kv) = kv {
                    kv.rollback().await;
                }
                if is_over {
                    t.carry = Default::default();
                    t.undo_scaffolds().await;
                    self.close_portals(false);
                    self.locks.end_transaction().await;
                }
            }
            Some(_) => self.roll_back().await,
            None => {}
        }
    }

    /// Returns 25P02 for a statement that a failed block does not allow.
    pub(crate) fn check_failed(&self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let failed = self.transaction.as_ref().is_some_and(|t| t.is_failed);
        if failed && !Session::runs_in_failed_block(planned) { Err(in_failed_transaction()) } else { Ok(()) }
    }
}
