//! Undoes work so that it can run again, as [`decide`] says.
//!
//! A replay must repeat every answer, so everything the client has seen is true of the attempt that commits. Replayed
//! statements get their recorded time, random seed and sequence values. `clock_timestamp()` is not recorded: a block
//! that has returned it fails the comparison. So does one that has returned a value which O-2 replaces.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_exec::table::awaits_schema_change;
use meridian_exec::{is_retry, outdated_plan, sql_error};
use meridian_kv_api::KvError;
use meridian_services::conflicts::count;
use tokio::time::Instant;

use super::Part;
use super::meter::Meter;
use crate::api::{Flow, ResultSink};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::run::portal::{Portal, PortalState};
use crate::run::portals::Portals;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::checkpoint::Undo;
use crate::txn::digest::Digesting;
use crate::txn::journal::{Ending, Lost, Request, Step};
use crate::txn::lasting::{Lasting, StatementMark};
use crate::txn::redo::{Cause, Decision, Effect, Output, decide};
use crate::txn::retry::backoff;
use crate::txn::state::Transition;

/// The point from which the caller runs again.
#[derive(Default)]
pub(super) struct Resume {
    /// The position of its answer, if that must be withdrawn.
    output: Option<u64>,
    /// `Some` for a statement that may run again within its attempt.
    statement: Option<StatementMark>,
    /// The state that the client was told of, once a replay has begun.
    told: Option<Lasting>,
    /// The transaction has done nothing before this point.
    is_first: bool,
    /// The statement whose statistics count a retry.
    plan: Option<Arc<CachedPlan>>,
    first_conflict: Option<Instant>,
}

impl Resume {
    pub(super) fn of_statement(output: Option<u64>, statement: StatementMark) -> Resume {
        Resume { output, statement: Some(statement), ..Resume::default() }
    }

    pub(super) fn of_request(request: &Request, part: Part, start: u64, meter: Option<&Meter>) -> Resume {
        let has_answer = !matches!(request, Request::Commit | Request::CopyData(_) | Request::CopyDone);
        Resume {
            output: has_answer.then_some(start),
            is_first: matches!(part, Part::Lone | Part::Whole),
            plan: meter.map(|meter| meter.plan.clone()),
            ..Resume::default()
        }
    }

    fn withdraw(&self, sink: &mut dyn ResultSink) -> bool {
        self.output.is_none_or(|start| sink.rewind(start))
    }
}

impl Client {
    /// Counts a retry, or abandons the transaction if it may have none.
    async fn count_retry(
        &mut self,
        t: &mut Txn,
        resume: &mut Resume,
        decision: Decision,
        conflict: &SqlError,
    ) -> Result<(), SqlError> {
        let waited = resume.first_conflict.get_or_insert_with(Instant::now).elapsed();
        let mut may_go_on = self.cancel.check();
        // These retries are a wait for a table's lock, so `lock_timeout` limits them and their number does not.
        if awaits_schema_change(conflict) {
            t.excuse_retry();
            // No graph shows this wait, so the change must not wait for the transaction in turn.
            t.writes.unlist();
            self.view.write_locks.release();
            if self.settings.effective().lock_timeout.is_some_and(|timeout| waited >= timeout) {
                may_go_on = Err(sql_error(KvError::LockTimeout));
            }
        }
        if may_go_on.is_err() || !t.has_attempts_left() {
            // The last attempt may have stopped in the middle of a replay.
            t.abandon(Lost::Interrupted).await;
            return may_go_on.and(Err(conflict.clone()));
        }
        let counters = &self.shared.retries;
        count(if decision == Decision::Replay { &counters.blocks } else { &counters.statements });
        self.clock.watch_retry(conflict);
        resume.plan.iter().for_each(|plan| plan.note_retry());
        Ok(())
    }

    /// Decides, and withdraws the output that will come again. Only the sink knows whether that has left.
    fn withdraw_for(
        &mut self,
        txn: &mut Txn,
        portals: &Portals,
        resume: &Resume,
        cause: Cause,
        sink: &mut dyn ResultSink,
    ) -> Decision {
        let mut effects = txn.effects;
        if self.view.outside_calls() > resume.statement.as_ref().map_or(0, |mark| mark.outside_calls) {
            effects.add(Effect::Outside);
        }
        // The commit of a lone statement takes its answer along, unless those of other messages lie behind it.
        if let (Cause::Conflict { .. }, Some(lone), false) =
            (cause, txn.journal.lone_output(), resume.is_first)
        {
            let restarts = decide(cause, effects, Output::Buffered, None) == Decision::Restart;
            if restarts && lone.end == sink.position() && sink.rewind(lone.start) {
                return Decision::Restart;
            }
            self.promote_lone(txn, portals, sink);
        }
        // The steps of a query string lie after its start, so a replay does not lead there.
        let has_drawn = self.sequences.drawn_count() > 0;
        let lost = if resume.is_first { Some(Lost::NoBlock) } else { txn.journal.lost_before(has_drawn) };
        let output = if resume.is_first && txn.is_implicit() { Output::Buffered } else { Output::Earlier };
        let may_undo = resume.statement.as_ref().is_some_and(|mark| mark.may_undo_writes(self));
        match decide(cause, effects, output, lost) {
            stays @ (Decision::Keep | Decision::Fail(_)) => stays,
            // The conflict is that of an earlier statement's query, which this statement does not start again.
            Decision::Statement | Decision::Carry if portals.any(Portal::has_met_conflict) => Decision::Keep,
            Decision::Statement if !txn.attempt.kv.as_ref().is_some_and(|kv| kv.begin_again(may_undo)) => {
                Decision::Keep
            }
            decision if resume.withdraw(sink) => decision,
            _ => decide(cause, effects, Output::Sent, lost),
        }
    }
}

impl Session {
    /// Brings the transaction back to `resume`. Returns `false` if a statement's outcome stands.
    ///
    /// # Errors
    /// A `conflict` that cannot be hidden, with the reason; a cancellation.
    #[boxed]
    pub(super) async fn redo_from(
        &mut self,
        resume: &mut Resume,
        cause: Cause,
        conflict: Option<&SqlError>,
        sink: &mut dyn ResultSink,
    ) -> Result<bool, SqlError> {
        let outcome = self.redo(resume, cause, conflict.cloned().unwrap_or_else(outdated_plan), sink).await;
        // After 40001 the client still holds the advisory locks that it was told of, and no others.
        if let (Some(told), Err(_)) = (resume.told.take(), &outcome) {
            self.client.rewind_lasting(&told);
        }
        outcome
    }

    async fn redo(
        &mut self,
        resume: &mut Resume,
        cause: Cause,
        mut conflict: SqlError,
        sink: &mut dyn ResultSink,
    ) -> Result<bool, SqlError> {
        loop {
            let outcome = match self.client.withdraw_for(&mut self.txn, &self.portals, resume, cause, sink) {
                Decision::Keep => return Ok(false),
                Decision::Fail(Lost::NoBlock) => return Err(conflict),
                Decision::Fail(why) => {
                    self.txn.journal.lose(why);
                    return Err(why.explain(conflict));
                }
                decision @ (Decision::Statement | Decision::Carry) => {
                    self.client.rewind_statement(resume.statement.as_ref().expect("a statement has a mark"));
                    match decision {
                        Decision::Carry => crate::carry::undo(self).await?,
                        _ => self.txn.undo_statement().await?,
                    }
                    return Ok(true);
                }
                Decision::Restart => return self.restart(resume, &conflict, sink).await.map(|()| true),
                Decision::Replay => {
                    resume.told.get_or_insert_with(|| self.client.mark_lasting());
                    self.end_attempt(resume, Decision::Replay, &conflict).await?;
                    self.replay(sink).await
                }
            };
            conflict = match outcome {
                Ok(true) => return Ok(true),
                Ok(false) if self.txn.is_barred() => {
                    self.txn.abandon(Lost::PassedOver).await;
                    return Err(Lost::PassedOver
                        .explain(conflict)
                        .with_hint("Run the transaction again from its beginning."));
                }
                Ok(false) => {
                    count(&self.client.shared.retries.blocks_changed);
                    self.txn.abandon(Lost::Changed).await;
                    let hint = "Results that were sent no longer hold. Run the transaction again from its beginning.";
                    return Err(Lost::Changed.explain(conflict).with_hint(hint));
                }
                Err(next) if is_retry(&next) => next,
                Err(error) => {
                    self.txn.abandon(Lost::Interrupted).await;
                    return Err(error);
                }
            };
        }
    }

    /// Counts the retry, rolls back, keeps the age and the sequence values, and backs off.
    async fn end_attempt(
        &mut self,
        resume: &mut Resume,
        decision: Decision,
        conflict: &SqlError,
    ) -> Result<(), SqlError> {
        let t = &mut self.txn;
        self.client.count_retry(t, resume, decision, conflict).await?;
        self.copy = None;
        t.next_attempt().await;
        self.client.view.notices.clear();
        self.client.sequences.run_again(0);
        self.client.sequences.set_written_locks(t.writes.written_locks);
        // A replay keeps its advisory locks, because the client has been told that it holds them.
        if decision == Decision::Restart {
            self.client.locks.end_transaction().await;
            self.client.forget_lapsed_id();
            self.client.info.lock().has_id = false;
            t.forget_statements(self.client.clock.started);
        }
        t.lasting.iter().for_each(|lasting| self.client.rewind_lasting(lasting));
        self.portals.rewind();
        let (first_step, start) = (t.first_step.take(), t.start.take());
        if let Some(checkpoint) = first_step.as_deref().or(start.as_ref()) {
            self.client.restore(
                &mut self.txn,
                &mut self.temporary,
                &mut self.portals,
                checkpoint,
                Undo::Transaction,
            );
        }
        (self.txn.first_step, self.txn.start) = (first_step, start);

        let pause = backoff(self.txn.retries(), &mut self.client.volatile.rng.lock());
        let (catalog, patience) =
            (&self.client.shared.catalog, self.client.settings.effective().lock_timeout);
        let wait = async {
            tokio::time::sleep(pause).await;
            self.txn.yield_scaffolds(conflict, catalog, patience).await
        };
        let slept = self.client.cancel.guard(wait).await.and_then(|waited| waited);
        slept.inspect_err(|_| self.txn.journal.lose(Lost::Interrupted))
    }

    /// Begins an attempt from nothing. Before a commit, it runs the lone statement again.
    async fn restart(
        &mut self,
        resume: &mut Resume,
        conflict: &SqlError,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let mut lone = self.txn.journal.take_lone().filter(|_| !resume.is_first);
        if let Some(Step { request: Request::Run(call), drawn, .. }) = &mut lone {
            resume.plan = Some(call.plan.clone());
            self.client.sequences.begin(std::mem::take(drawn));
        }
        self.client.last_tag = None;
        self.end_attempt(resume, Decision::Restart, conflict).await?;
        // Bind may have made portals for later Executes.
        self.portals.retain(|portal| portal.is_held_over() || matches!(portal.state, PortalState::New));
        self.client.note_cursors(&self.txn, &self.portals);
        self.client.stop_listening(&mut self.listening);
        self.lease().await?;
        let Some(Step { mut request, seed, .. }) = lone else { return Ok(()) };
        self.renew(&mut request, Part::Lone).await?;
        self.client.volatile.pinned = seed;
        Box::pin(self.submit(request, sink)).await.map(drop)
    }

    /// Runs the journal's steps in the new attempt. Returns `false` if one of them answers differently.
    async fn replay(&mut self, sink: &mut dyn ResultSink) -> Result<bool, SqlError> {
        let mut portals = self.portals.split_off(Portal::is_held_over);
        // A routine that opens its cursor again must find the name free.
        self.client.note_cursors(&self.txn, &self.portals);
        // The retry may wait for the very change that they hold off. The replay opens them again.
        portals
            .iter_mut()
            .filter_map(|(_, portal)| portal.as_running())
            .for_each(|running| running.reliance = None);
        let (journal, last_tag) = (std::mem::take(&mut self.txn.journal), self.client.last_tag.take());
        // Every step is followed by more work, so a schema change among them stays inside the transaction.
        let has_more = std::mem::replace(&mut self.txn.has_more, true);
        // These values belong to the request that met the conflict. Each step has its own.
        let reserved = self.client.sequences.take_reserved();
        let created = self.portals.created();

        let query = self.client.info.lock().query.clone();
        // The id stays, but the steps before the one that took it must not see it.
        let had_id = std::mem::take(&mut self.client.info.lock().has_id);
        self.client.sequences.set_replaying(true);
        let outcome = self.compare_steps(journal.steps(), sink).await;
        self.client.sequences.set_replaying(false);
        self.client.info.lock().query = query;
        self.client.info.lock().has_id |= had_id;

        assert!(self.txn.journal.steps().is_empty(), "a replay records no steps");
        (self.txn.journal, self.txn.has_more, self.client.last_tag) = (journal, has_more, last_tag);
        self.client.sequences.begin(reserved);
        self.portals.set_created(created.max(self.portals.created()));
        let has_portals = self.portals.restore(portals);
        self.client.note_cursors(&self.txn, &self.portals);
        outcome.map(|is_same| is_same && has_portals)
    }

    async fn compare_steps(&mut self, steps: &[Step], sink: &mut dyn ResultSink) -> Result<bool, SqlError> {
        for step in steps {
            self.portals.set_created(step.portals);
            self.client.info.lock().query = step.query.clone();
            // An interrupted step is skipped. The ROLLBACK TO that follows it undoes all its effects but these.
            if let Some(locks) = &step.locks {
                self.client.locks.rewind(locks);
                self.client.sequences.recall(&step.drawn);
            }
            if matches!(step.ending, Ending::Done | Ending::Failed) {
                self.lease().await?;
                if self.txn.is_barred() {
                    return Ok(false);
                }
                let mut digest = Digesting::discarding(sink);
                let result = self.repeat(step, &mut digest).await;
                let (answer, weakest) =
                    (digest.finish(&result), self.client.shared.server.cluster.weakest_isolation());
                let settings = self.client.settings.lock().mark();
                if !self.txn.is_repeated(step, result, answer, weakest, &settings, &self.client.clock)? {
                    return Ok(false);
                }
            }
            if matches!(step.ending, Ending::Failed | Ending::Interrupted) {
                self.txn.pass(Transition::Fail);
            }
            for name in &step.closed {
                self.close_portal(name);
            }
        }
        self.client.adopt_read_only(&mut self.txn);
        self.lease().await.map(|()| !self.txn.is_barred())
    }

    /// Runs a step again with its recorded inputs, and with a new plan if the catalog has changed.
    #[boxed]
    pub(super) async fn repeat(&mut self, step: &Step, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        (self.past.current, self.past.dated) = (None, None);
        self.client.sequences.begin(step.drawn.clone());
        let (mut request, start) = (step.request.clone(), sink.position());
        if let Request::Run(call) = &mut request {
            call.refresh(self)?;
        }
        step.seed.into_iter().for_each(|seed| self.client.volatile.repeat(seed));
        let result = self.perform(&mut request, sink).await;
        self.client.volatile.pinned = None;
        let (Some(data), Ok(_)) = (&step.data, &result) else { return result };
        // The client gets no second CopyInResponse.
        sink.rewind(start);
        for piece in data.pieces() {
            self.feed_copy(Some(piece), sink).await?;
        }
        if step.ending == Ending::AwaitsData { result } else { self.feed_copy(None, sink).await }
    }
}
