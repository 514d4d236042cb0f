//! The checks before a statement, in their one order: a failed block, memory, region, rights of a command, open cursors,
//! access mode, rights, locks of the written tables.

use std::sync::Arc;

use meridian_datum::{Datum, SqlError};
use meridian_exec::{Environment, MemoryAccount, Statement};
use meridian_kv_api::Reads;
use meridian_plan::planned::CommandTag as Tag;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::modes::read_only_violation;
use meridian_services::settings::staleness::Staleness;
use meridian_services::unattended::write_placeholder;

use crate::api::ResultSink;
use crate::client::Client;
use crate::run::portal::Portal;
use crate::session::Session;
use crate::txn::Attempt;
use crate::txn::redo::Effect;
use crate::volatile::Seed;

/// A statement that has passed all checks. The executor starts from nothing else.
pub struct Begun(Arc<Statement>);

impl std::ops::Deref for Begun {
    type Target = Statement;

    fn deref(&self) -> &Statement {
        &self.0
    }
}

impl Begun {
    /// Narrows or observes the statement's reads.
    #[must_use]
    pub fn map(self, change: impl FnOnce(Statement) -> Statement) -> Begun {
        Begun(Arc::new(change(Arc::into_inner(self.0).expect("it is shared only when it starts"))))
    }

    pub(super) fn share(self) -> Arc<Statement> {
        self.0
    }
}

fn command_name(planned: &PlannedStatement) -> &'static str {
    match &planned.tag {
        Tag::Select => "SELECT FOR UPDATE",
        Tag::Insert => "INSERT",
        Tag::Update => "UPDATE",
        Tag::Delete => "DELETE",
        Tag::Merge => "MERGE",
        Tag::Copy => "COPY FROM",
        Tag::Plain(s) => s,
    }
}

/// `true` if the statement needs the store's transaction.
fn needs_kv(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        StatementPlan::Session(s) => matches!(
            s.as_ref(),
            SessionStatement::Copy(_) | SessionStatement::LockTable { .. } | SessionStatement::Execute { .. }
        ),
        StatementPlan::Explain(e) => e.analyze,
        _ => true,
    }
}

impl Session {
    /// Precedes every statement and command, also those of routines.
    pub(super) fn admit(
        &mut self,
        planned: &PlannedStatement,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        self.client.settings.catch_up();
        self.check_failed(planned)?;
        if self.client.settings.effective().forbids_writes && !self.txn.is_idle() {
            (self.txn.modes.read_only, self.txn.modes.may_begin_writing) = (true, false);
            self.client.note_modes(&self.txn);
        }
        self.check_room(planned)?;
        self.client.visit.as_ref().map_or(Ok(()), |visit| visit.admit(planned))?;
        self.txn.available.check(planned)?;
        self.client.send_notices(planned, sink);
        if !planned.needs.is_empty() && matches!(planned.plan, StatementPlan::Session(_)) {
            let (role, catalog) = (self.client.role(), self.snapshot());
            self.client.authorize(&mut self.txn, planned, &role, &catalog)?;
        }
        Ok(())
    }

    /// Precedes a query or a write.
    pub(crate) async fn begin(
        &mut self,
        planned: &Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<Begun, SqlError> {
        self.preserve_cursors(planned).await?;
        let (volatile, now) = (&mut self.client.volatile, self.client.clock.started);
        let seed = if self.txn.calls.is_nested() { volatile.inner_seed(now) } else { volatile.seed(now) };
        let begun = {
            let environment = self.environment(planned, params, seed)?;
            // This allocates first, where `Arc::new` would copy the large statement twice.
            Begun(Arc::new_cyclic(|_| Statement::new(planned.clone(), environment)))
        };
        if self.has_unlocked_reads() {
            self.validate_unlocked_reads().await?;
        }
        if !planned.is_read_only && !self.txn.available.is_at_base() {
            begun.lock_targets().await?;
        }
        let executed = self.txn.calls.executed.as_ref().filter(|(query, _)| Arc::ptr_eq(query, planned));
        let begun = match executed.and_then(|(_, arguments)| arguments.upgrade()) {
            Some(arguments) => begun.map(|statement| statement.at_sight_of(arguments)),
            None => begun,
        };
        Ok(match &self.txn.calls.command {
            Some(command) => begun.map(|statement| statement.in_place_of(command)),
            None => begun,
        })
    }

    /// The context for the expressions and reads of a command, which starts no plan. A statement may need several, so
    /// each has a seed of its own.
    pub(crate) fn statement(
        &mut self,
        planned: &Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<Statement, SqlError> {
        let seed = self.client.volatile.inner_seed(self.client.clock.started);
        let statement = Statement::new(planned.clone(), self.environment(planned, params, seed)?);
        Ok(match &self.txn.calls.command {
            Some(command) => statement.in_place_of(command),
            None => statement,
        })
    }

    /// Lets open cursors read their remaining rows before a write, and at READ COMMITTED before any query. Both may carry
    /// the transaction over a schema change. A query with effects may change the role or a setting.
    pub(super) async fn preserve_cursors(&mut self, next: &PlannedStatement) -> Result<(), SqlError> {
        let moves =
            self.txn.open().is_some_and(|t| t.attempt.kv.is_some() && t.attempt.reads == Reads::Statement);
        if (moves || !next.is_read_only) && self.portals.any(Portal::has_pending_reads)
            || next.has_effects && self.portals.any(Portal::reads_under_policy)
        {
            Box::pin(self.read_cursors_ahead()).await?;
        }
        Ok(())
    }

    /// Checks access mode and privileges, and begins the store's transaction if needed.
    fn environment(
        &mut self,
        planned: &PlannedStatement,
        params: Vec<Datum>,
        seed: Seed,
    ) -> Result<Environment, SqlError> {
        if !planned.is_read_only && needs_kv(planned) {
            // The protocol and savepoints move and close cursors too. The statement's functions may name any of them.
            if !self.client.info.lock().cursors.is_empty() {
                self.client.note_cursors(&self.txn, &self.portals);
            }
            self.client.adopt_read_only(&mut self.txn);
            // A standby splits and moves its own shards.
            let is_of_site = |t: &crate::txn::Txn| t.frontier().is_some() && planned.changes_cluster();
            if self.txn.open().is_some_and(|t| t.modes.read_only && !is_of_site(t))
                && !planned.writes_by_calls
                && !planned.writes_only_temporary()
            {
                return Err(read_only_violation(command_name(planned)));
            }
            self.client.info.lock().has_id = true;
            self.txn
                .attempt
                .deferred
                .footprint(|footprint| footprint.may_hold_locks |= !planned.writes_by_calls);
        }
        let effective = self.client.settings.effective().into_owned();
        if effective.receipts.is_monotonic {
            // At READ COMMITTED, each statement of a pipeline may have its own snapshot.
            self.client.note_reads(&self.txn);
        }
        self.client.note_strict_reads(&self.txn);
        self.txn.attempt.has_read_tables |= !planned.uses.is_empty() || planned.runs_routines;
        if effective.enforces_home_region {
            meridian_kv_api::trips::forbid();
        }
        self.client.begin_kv(&mut self.txn, &self.temporary, &self.past, planned, &effective)?;
        if self.txn.attempt.kv_serves_reads {
            self.txn.attempt.unlocked_reads.add(planned);
        }
        let eval = self.client.volatile.eval(&self.client.context(&self.txn), seed);
        let memory = MemoryAccount::new(
            self.client.shared.memory_limits(&effective, self.client.memory.supervisor.account()),
        );
        let catalog = self.snapshot();
        self.client.authorize(&mut self.txn, planned, &effective.role, &catalog)?;
        let is_audited = crate::audit::classes(&self.client) != 0;
        let t = &mut self.txn;
        t.attempt.has_run = true;
        t.available.check(planned)?;
        t.attempt.deferred.check_tentative(planned)?;
        t.attempt.deferred.check_pending_reads(planned, &catalog)?;
        t.check_scaffolds()?;
        t.guards.refuse_locks(effective.refuses_locking);
        if let Some(kv) = &t.attempt.kv
            && effective.lock_timeout != t.attempt.lock_timeout
        {
            kv.set_lock_timeout(effective.lock_timeout);
            t.guards.set_lock_timeout(effective.lock_timeout);
            t.attempt.lock_timeout = effective.lock_timeout;
        }
        if let Some(kv) = &t.attempt.kv {
            let mut batching = t.batching(planned, &effective);
            // The audit log has a statement's outcome before its commit.
            batching.checks &= !is_audited;
            kv.set_batching(batching);
            if batching.far != meridian_kv_api::FarWrites::Wait {
                t.calls.far_batching = Some(batching);
            }
        }
        match &t.attempt.kv {
            // To the store, a function's command is a part of the query that has called the function.
            _ if t.calls.command.is_some() => {}
            Some(kv) if t.attempt.kv_read_only => kv.read_nearby(catalog.are_global(&planned.uses)),
            Some(kv) => {
                kv.begin_statement();
                t.attempt.deferred.begin_statement();
                t.effects.forget(Effect::Command);
                let writes = matches!(planned.tag, Tag::Insert | Tag::Update | Tag::Delete);
                kv.leave_locks(writes && effective.staleness != Staleness::Strong);
            }
            None => {}
        }
        if t.calls.command.is_none() && !t.attempt.kv_read_only && t.begin_carried_statement(planned) {
            let mut mark = Box::new(self.client.checkpoint(&self.txn, &self.temporary, &self.portals));
            (mark.kv, mark.released_in) = self.txn.attempt.kv.clone().map(|kv| (kv.savepoint(), kv)).unzip();
            self.txn.attempt.carry.mark = Some(mark);
            self.txn.effects.forget(Effect::RoutineCommand);
        }
        let t = &mut self.txn;
        let mut txn = t.attempt.kv.clone().expect("the store's transaction has begun");
        if planned.locks_rows && t.attempt.carry.is_on {
            txn = t.attempt.deferred.listing_locks(txn, &planned.uses);
        }
        t.attempt.lease.as_mut().expect("the catalog is leased").note_used(&planned.uses);
        let environment = self.client.environment_of(&self.txn.attempt, txn, catalog, (memory, eval), params);
        environment.note_needs(&planned.needs);
        Ok(environment)
    }

    /// Hands the rows with pending commit timestamps to the store. No statement begins for that, because the checks
    /// that the last one has left to the commit must stay there.
    #[async_trait::boxed]
    pub(crate) async fn stamp_at_commit(&mut self) -> Result<(), SqlError> {
        if self.txn.has_draft() {
            return Err(meridian_exec::pending_with_schema_change());
        }
        let client = &self.client;
        let limits =
            client.shared.memory_limits(&client.settings.effective(), client.memory.supervisor.account());
        let context = (MemoryAccount::new(limits), self.client.eval_context(&self.txn));
        let txn = self.txn.attempt.kv.clone().expect("a transaction that has written has begun");
        let environment =
            self.client.environment_of(&self.txn.attempt, txn, self.snapshot(), context, Vec::new());
        let statement = Statement::new(Arc::new(write_placeholder()), environment);
        self.txn.stamped_commits += 1;
        statement.stamp_at_commit(self.txn.stamped_commits - 1).await
    }
}

impl Client {
    fn environment_of(
        &self,
        attempt: &Attempt,
        txn: Arc<dyn meridian_kv_api::KvTxn>,
        catalog: Arc<meridian_catalog::CatalogSnapshot>,
        (memory, eval): (MemoryAccount, meridian_datum::EvalContext),
        params: Vec<Datum>,
    ) -> Environment {
        Environment {
            txn,
            kv: self.shared.kv.clone(),
            cluster: self.shared.cluster.clone(),
            catalog,
            session: self.view.clone(),
            cancel: self.cancel.clone(),
            memory,
            eval,
            params,
            deferred: attempt.deferred.clone(),
        }
    }
}
