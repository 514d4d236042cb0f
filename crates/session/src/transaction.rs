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

use crate::api::ResultSink;
use crate::audit;
use crate::catalog_access::PastCatalog;
use crate::client::Client;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::temporary::Temporaries;
use crate::txn::checkpoint::Undo;
use crate::txn::journal::{Lost, Request, is_transient};
use crate::txn::state::Transition;
use crate::txn::{Txn, in_failed_transaction};

impl Session {
    /// The id of the store's current read-write transaction.
    pub fn attempt_id(&self) -> Option<TxnId> {
        self.txn.open().filter(|t| !t.available.is_at_base())?.attempt.kv.as_ref()?.id()
    }

    /// Commits the implicit transaction, if one is open.
    pub(crate) async fn end_implicit(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        if !self.txn.is_implicit() {
            return Ok(());
        }
        let committed = self.commit_journaled(sink).await;
        if committed.is_err() {
            self.client.withdraw_tag(sink);
        }
        committed.and_then(|()| crate::trips::amend_plan(&mut self.client, &self.txn, sink))
    }

    /// Commits, after as many retries as it takes.
    pub(crate) async fn commit_journaled(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        let committed = self.submit(Request::Commit, sink).await;
        // Deferred triggers may have raised warnings.
        self.client.send_warnings(sink);
        committed.map(drop)
    }

    /// Makes one attempt to commit. If the store refuses, the transaction stays open for a retry or a rollback.
    pub(crate) async fn commit(&mut self) -> Result<(), SqlError> {
        // A command such as DO may have written without a query of its own.
        if self.has_unlocked_reads() {
            self.validate_unlocked_reads().await?;
        }
        let tables = crate::carry::tables_with_new_actions(&self.txn);
        // The transaction's own settings end with it.
        let services = (!tables.is_empty()).then(|| Box::new(self.ddl_services()));
        let commit = match crate::trips::spans_regions(&self.client) {
            true => crate::trips::Commit::begin(&self.client, &self.snapshot(), &self.txn)?,
            false => crate::trips::Commit::within_region(&self.client, &self.txn),
        };
        let committed = self.commit_store().await;
        if let Err(error) = &committed {
            self.client.view.trail.note_failed_commit(error);
        }
        committed.map_err(crate::trips::Commit::explain)?;
        self.client.locks.end_transaction().await;
        if let Some(commit) = commit {
            commit.end(&mut self.client);
        }
        if let Some(services) = services {
            services.await_carried_rows(&tables).await?;
        }
        Ok(())
    }

    async fn commit_store(&mut self) -> Result<(), SqlError> {
        if self.txn.is_idle() {
            return Ok(());
        }
        if self.portals.any(Portal::delays_commit) {
            self.complete_held_cursors().await?;
        }
        if !self.txn.attempt.deferred.is_empty() {
            let _reliance = crate::carry::before_deferred_checks(self).await?;
            self.check_deferred(true).await?;
            Box::pin(crate::carry::end_work(self)).await;
        }
        // No crash may leave a commit without its lines.
        if !self.client.view.trail.is_clear() {
            audit::await_lines(&mut self.client).await?;
        }
        self.client.view.trail.doubt_outcome();
        match self.client.visit.clone() {
            Some(visit) => visit.before_commit(&mut self.client, &mut self.txn).await?,
            None => crate::sent::learn(&mut self.client, &mut self.txn),
        }
        if let Some(gid) = self.txn.prepares_as.clone() {
            self.prepare_store(&gid).await?;
        }
        let told = match self.txn.attempt.deferred.notifications() {
            Some(pending) => Some(
                Box::pin(self.client.announce(&self.snapshot(), &mut self.txn, &mut self.listening, pending))
                    .await?,
            ),
            None => None,
        };
        let t = &self.txn;
        // A read-only transaction may still have emitted logical messages.
        if (t.attempt.kv.is_none() || t.attempt.kv_read_only)
            && let Some(log) = t.attempt.deferred.log()
        {
            Box::pin(self.client.cancel.guard_write(log.commit_alone(&*self.client.shared.kv))).await?;
        }
        if let Some(kv) = t.attempt.kv.clone() {
            if t.attempt.kv_read_only {
                kv.commit().await.map_err(sql_error)?;
                self.client.last_timestamps.read = kv.read_timestamp().or(self.client.last_timestamps.read);
                self.client.note_reads(&self.txn);
            } else {
                // The view is read first: a failover may follow the commit at once.
                let view = self.client.shared.kv.site().view;
                let committed = Box::pin(self.commit_measured(&*kv)).await?;
                self.client.last_timestamps.commit = committed.or(self.client.last_timestamps.commit);
                match committed {
                    Some(at) => self.client.info.lock().causes.note(view, at),
                    None => self.client.note_reads(&self.txn),
                }
            }
            self.client.note_strict_reads(&self.txn);
        }
        // The transaction has committed, so no trip may fail it any more.
        meridian_kv_api::trips::allow();
        let new_tables = std::mem::take(&mut self.txn.attempt.new_tables);
        let stated = self.txn.attempt.deferred.stated_statistics();
        let gid = self.txn.prepares_as.as_deref();
        self.client.view.trail.end_transaction(gid.map_or(Ending::Commit, Ending::Prepare));
        self.txn.end();
        self.client.view.write_locks.release();
        if let Some(temporary) = &mut self.temporary {
            temporary.end_transaction();
        }
        self.client.stamp_commits_apart();
        self.client.info.lock().tally.commits += 1;
        self.client.origin.count(&self.client.shared, Event::Commit);
        self.client.close_portals(&self.txn, &mut self.portals, true);
        self.client.settings.lock().end_transaction();
        // A listener that wakes must find the transaction finished.
        self.client.end_id().await;
        if let Some(told) = told {
            Box::pin(self.client.tell(&mut self.listening, told)).await?;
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
        self.client.note_reads(&self.txn);
        if self.txn.is_idle() {
            return;
        }
        if self.txn.is_explicit() && !self.txn.is_failed() {
            self.client.note_strict_reads(&self.txn);
        }
        self.client.view.trail.end_transaction(Ending::Rollback);
        self.client.info.lock().tally.rollbacks += 1;
        self.client.origin.count(&self.client.shared, Event::Rollback);
        self.client.close_portals(&self.txn, &mut self.portals, false);
        self.copy = None;
        if let Some(kv) = self.txn.attempt.kv.take() {
            kv.rollback().await;
        }
        self.client.view.write_locks.release();
        // A commit that has failed holds the catalog's version until the store's rollback.
        self.txn.undo_scaffolds().await;
        if let Some(start) = self.txn.start.take() {
            self.client.restore(
                &mut self.txn,
                &mut self.temporary,
                &mut self.portals,
                &start,
                Undo::Transaction,
            );
        }
        self.txn.end();
        self.client.settings.lock().end_transaction();
        self.client.end_id().await;
        self.client.locks.end_transaction().await;
        self.client.stop_listening(&mut self.listening);
    }

    /// Records an error that goes to the client.
    pub(crate) fn note_error(&self, e: &SqlError) {
        audit::fail(self, e);
        self.client.clock.watch_error(e);
        self.client.origin.count(&self.client.shared, Event::Error);
        if is_retry(e) {
            self.client.shared.retries.note_shown();
            self.client.note_conflict(&self.txn, e);
        }
    }

    /// After an error, rolls back an implicit transaction or marks a block as failed.
    pub(crate) async fn fail(&mut self) {
        (self.copy, self.script) = (None, None);
        match self.txn.open_mut() {
            Some(t) if t.is_explicit() => {
                // The error is not in the journal, so a replay could not check that it happens again.
                if !t.is_failed() && !t.journal.ends_in_failure() {
                    t.journal.lose(Lost::Refused);
                }
                t.heed_interruption(&self.portals);
                t.pass(Transition::Fail);
                // Without a savepoint the block cannot recover, so its locks are released before ROLLBACK.
                let is_over = t.attempt.savepoints.is_empty();
                let advisory_locks = t.attempt.savepoints.last().and_then(|(_, mark)| mark.advisory_locks);
                let kv = if is_over { t.attempt.kv.take() } else { None };
                if let Some(kv) = kv {
                    kv.rollback().await;
                }
                if is_over {
                    (t.attempt.carry, t.writes, t.guards) = Default::default();
                    self.client.view.write_locks.release();
                    t.undo_scaffolds().await;
                    self.client.close_portals(&self.txn, &mut self.portals, false);
                    self.client.end_id().await;
                    self.client.locks.end_transaction().await;
                } else if let Some(savepoint) = advisory_locks {
                    // The block can go on only from that savepoint or an earlier one.
                    self.client.locks.roll_back_to(savepoint).await;
                }
            }
            Some(_) => self.roll_back().await,
            None => {}
        }
    }

    /// Returns 25P02 for a statement that a failed block does not allow.
    pub(crate) fn check_failed(&self, planned: &PlannedStatement) -> Result<(), SqlError> {
        let failed = self.txn.is_failed();
        if failed && !Session::runs_in_failed_block(planned) { Err(in_failed_transaction()) } else { Ok(()) }
    }
}

impl Client {
    /// Opens an implicit transaction. The store's transaction begins later, with the first statement that needs it.
    pub(crate) fn open_txn(&mut self, txn: &mut Txn, temporary: &Option<Temporaries>, portals: &Portals) {
        let started = self.clock.told.take().unwrap_or(self.clock.started);
        (txn.modes, txn.started) = (Modes::new(&self.settings.effective()), started);
        txn.start = Some(self.checkpoint(txn, temporary, portals));
        txn.lasting = Some(self.mark_lasting());
        txn.pass(Transition::Open);
        let mut info = self.info.lock();
        (info.transaction_id, info.has_id, info.snapshot) = (None, false, None);
        (info.modes, info.transaction_started) = (Some(txn.modes.clone()), Some(started));
        drop(info);
        self.view.begin_transaction();
        self.volatile.begin_transaction();
    }

    /// Makes the open transaction a block, from whose present state a retry starts.
    pub(crate) fn open_block(&mut self, txn: &mut Txn, temporary: &Option<Temporaries>, portals: &Portals) {
        txn.begin_block();
        self.mark_first_step(txn, temporary, portals);
        self.note_modes(txn);
    }

    /// Makes a retry start from the present state.
    pub(crate) fn mark_first_step(&self, txn: &mut Txn, temporary: &Option<Temporaries>, portals: &Portals) {
        txn.first_step = Some(Box::new(self.checkpoint(txn, temporary, portals)));
        txn.lasting = Some(self.mark_lasting());
    }

    /// Publishes the transaction's modes, for `current_setting` and its like.
    pub(crate) fn note_modes(&self, txn: &Txn) {
        if txn.open().is_some_and(|t| t.modes.names_level()) {
            self.clock.conflict.lock().has_named_level = true;
        }
        self.info.lock().modes = txn.open().map(|t| t.modes.clone());
    }

    /// Applies a `transaction_read_only` from `set_config`, which can change only the published modes.
    pub(crate) fn adopt_read_only(&mut self, txn: &mut Txn) {
        let info = self.info.lock();
        if let (Some(t), Some(published)) =
            (txn.open_mut(), info.modes.as_ref().filter(|modes| modes.read_only))
        {
            t.modes.read_only = true;
            t.modes.may_begin_writing &= published.may_begin_writing;
        }
    }

    /// Begins the store's transaction, unless the open one can serve this statement.
    pub(crate) fn begin_kv(
        &mut self,
        txn: &mut Txn,
        temporary: &Option<Temporaries>,
        past: &PastCatalog,
        planned: &PlannedStatement,
        effective: &Effective,
    ) -> Result<(), SqlError> {
        let moment = past.current.as_ref().map(|past| past.at);
        // A strong read lies above every commit that has arrived.
        let is_strong = moment.is_none() && effective.staleness == Default::default();
        let weakest = self.shared.server.cluster.weakest_isolation();
        if !effective.transparent_retries {
            txn.read_without_journal(effective, weakest);
        }
        if (txn.calls.command.is_some() && txn.attempt.kv.is_some())
            || !txn.needs_new_kv(planned, is_strong, weakest)?
        {
            return Ok(());
        }
        let floors = if is_strong { Floors::default() } else { self.floors(past)? };
        let kv =
            txn.new_kv(&*self.shared.kv, &self.shared.server.cluster, effective, planned, moment, floors)?;
        if temporary.is_some() && txn.modes.read_only && planned.as_of.is_none() && !planned.single_operation
        {
            // Its writes to temporary tables last only if this transaction commits.
            txn.attempt.kv_is_spent = false;
        }
        self.info.lock().txn = kv.id().filter(|_| !txn.available.is_at_base());
        if !txn.attempt.kv_read_only {
            self.settings.lock().limit_waits_of(&kv);
        }
        let kv = match temporary {
            Some(temporary) => temporary.beside(kv),
            None => kv,
        };
        txn.attempt.kv = Some(match &self.again {
            Some(again) if !txn.attempt.kv_read_only => again.clone().outdating(kv),
            _ => kv,
        });
        txn.mark_earlier_savepoints(weakest);
        txn.begin_guards((&self.shared.kv, &self.view.notices));
        self.note_tentative_reads(txn);
        Ok(())
    }

    /// Confirms the reads behind an error before the client gets it. They may have seen a commit that is not decided
    /// yet. If that commit is lost, the error becomes a conflict. A block with a savepoint may continue, so its COMMIT
    /// checks instead.
    pub(crate) fn confirm_error<'a>(&'a self, txn: &'a Txn, e: SqlError) -> BoxFuture<'a, SqlError> {
        Box::pin(async move {
            let e = txn.open().and_then(|t| t.guards.take_refusal()).unwrap_or(e);
            if is_transient(&e) {
                return e;
            }
            let t = txn.open().filter(|t| t.attempt.savepoints.is_empty() && !t.attempt.kv_read_only);
            // A function's handler may catch the error. If none does, the outermost statement confirms it.
            let t = t.filter(|t| !t.calls.is_nested());
            let Some(kv) = t.and_then(|t| t.attempt.kv.clone()) else { return e };
            match self.cancel.guard(kv.rollback_confirmed()).await {
                Ok(Ok(())) => e,
                Ok(Err(unconfirmed)) => sql_error(unconfirmed),
                Err(cancelled) => cancelled,
            }
        })
    }
}
