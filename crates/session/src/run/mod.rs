//! The one way in which requests run. Nothing else calls the executor for a client.
//!
//! ```text
//!   submit ── meter, journal ──> perform ──> statement: reliance, late locks ──> admit, begin, start, advance
//!      ^                            |            ^                                        |
//!      +── redo_from <── conflict ──+            +── redo_from <── newer row, activation ─+
//! ```
//! [`crate::txn::redo`] decides what runs again. A first attempt pays only for its entry in the journal.

pub(crate) mod again;
pub(crate) mod answer;
pub(crate) mod begin;
mod bound;
mod copy;
pub(crate) mod late_locks;
mod meter;
pub(crate) mod portal;
pub(crate) mod portals;
mod redo;
pub(crate) mod replan;
pub(crate) mod rows;
pub(crate) mod running;
pub(crate) mod statement;
pub(crate) mod step_kind;
pub(crate) mod unlocked_reads;
mod waiting;

use std::ops::Range;

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_services::copied::Copied;
use meridian_tuning::Variant;

use crate::api::{Flow, ResultSink};
use crate::cache::CachedPlan;
use crate::carry::writers;
use crate::client::Client;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::run::step_kind::{Kind, copies_in, restarts_alone};
use crate::session::Session;
use crate::temporary::Temporaries;
use crate::txn::Txn;
use crate::txn::digest::{Digesting, digest_of};
use crate::txn::journal::{Ending, Journal, Lost, Request, Step};
use crate::txn::redo::{Cause, Effect};
use crate::volatile::Seed;
use redo::Resume;

/// A request's part in its transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// The first statement of an implicit transaction.
    Lone,
    /// It makes up the whole transaction, with the commit.
    Whole,
    /// A step of the journal.
    Step,
    /// It is no step, but a conflict is its own: the commit, or a statement of a transaction whose journal is lost.
    Unrecorded,
    /// It does not depend on the transaction, or submits the requests that do.
    Apart,
}

impl Session {
    /// Runs a request in the session's transaction, and again for as long as a conflict can be hidden.
    pub(crate) async fn submit(
        &mut self,
        mut request: Request,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        if let Request::Run(call) = &mut request
            && self.overtakes_portal(&call.plan.planned)
        {
            self.start_portals(call, sink).await?;
        }
        let start = sink.position();
        let meter = self.start_meter(&request)?;
        let part = self.part_of(&request, sink);
        // The data of a COPY continues its step.
        if part == Part::Step && !matches!(request, Request::CopyData(_) | Request::CopyDone) {
            self.client.sequences.begin(Vec::new());
            if let Request::Run(call) = &request
                && self.txn.claims_turn(call, self.client.shared.server.cluster.weakest_isolation())
            {
                let catalog = self.client.shared.catalog.latest();
                Box::pin(self.txn.take_turn(&*self.client.shared.kv, &catalog, &self.client.database, call))
                    .await;
            }
        }
        let (mut seed, mut resume) = (self.client.volatile.pinned, None);
        let mut stage = again::Stage::default();
        let result = loop {
            seed = self.client.seed_for(&request, part, seed);
            self.client.volatile.pinned = seed;
            let (was_failed, portals) = (self.txn.is_failed(), self.portals.created());
            let mut digest = None;
            let out: &mut dyn ResultSink =
                match part == Part::Step || (part == Part::Lone && self.txn.has_more) {
                    true => digest.insert(Digesting::recording(sink)),
                    false => sink,
                };
            let result = match Variant::Again.is_on() {
                true => self.perform_or_lose(&mut request, part, &mut stage, out).await,
                false => self.perform(&mut request, out).await,
            };
            let answer = digest.map(|digest| digest.finish(&result));
            self.client.volatile.pinned = None;
            self.client.heed_released_locks(&mut self.txn);
            match result {
                Err(conflict) if is_retry(&conflict) && part != Part::Apart => {
                    let resume = resume
                        .get_or_insert_with(|| Resume::of_request(&request, part, start, meter.as_ref()));
                    let cause =
                        Cause::Conflict { is_hidden: self.client.settings.effective().transparent_retries };
                    let renewed = match self.redo_from(resume, cause, Some(&conflict), sink).await {
                        Ok(_) => self.renew(&mut request, part).await,
                        Err(error) => Err(error),
                    };
                    if let Err(error) = renewed {
                        break Err(error);
                    }
                }
                // A statement that a failed block refuses has no effect.
                Err(error) if was_failed => break Err(error),
                // The journal has ended with its transaction.
                result if self.txn.is_idle() => break result,
                result => {
                    let ending = if matches!(result, Ok(Flow::CopyIn)) {
                        Ending::AwaitsData
                    } else {
                        Ending::of(&result)
                    };
                    let query = self.client.info.lock().query.clone();
                    let step = Step {
                        request,
                        query,
                        data: None,
                        seed,
                        drawn: Vec::new(),
                        locks: (ending == Ending::Interrupted).then(|| self.client.locks.mark()),
                        portals,
                        closed: Vec::new(),
                        answer,
                        ending,
                        loose_under: None,
                    };
                    self.client.record(
                        &mut self.txn,
                        &self.temporary,
                        &self.portals,
                        step,
                        part,
                        start..sink.position(),
                    );
                    break result;
                }
            }
        };
        match meter {
            Some(meter) => self.stop_meter(meter, result, start, sink),
            None => result,
        }
    }

    /// Makes one attempt at a request.
    async fn perform(&mut self, request: &mut Request, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let flow = match request {
            Request::Run(call) => self.run_call(call, sink).await,
            Request::Fetch { portal, max_rows } => self.fetch(portal, *max_rows, sink).await,
            Request::CopyData(data) => self.continue_copy(Some(data), sink).await,
            Request::CopyDone => self.continue_copy(None, sink).await,
            Request::Script { first, .. } => self.run_statements(*first, sink).await,
            Request::Login => {
                crate::commands::event_triggers::try_login(self, sink).await.map(|()| Flow::Done)
            }
            Request::Commit => {
                self.client.visit.iter().for_each(|visit| visit.note_output(sink));
                self.commit().await.map(|()| Flow::Done)
            }
        }?;
        if !writers::confirm(&self.client, &mut self.txn) {
            let confirmed = writers::confirm_late(&mut self.client, &mut self.txn).await;
            confirmed.inspect_err(|_| self.client.withdraw_tag(sink))?;
        }
        Ok(flow)
    }

    /// Finds a request's part, and prepares the journal for it.
    fn part_of(&mut self, request: &Request, sink: &dyn ResultSink) -> Part {
        if !matches!(request, Request::Commit) {
            self.client.promote_lone(&mut self.txn, &self.portals, sink);
        }
        let is_first = self.txn.is_implicit()
            && !self.txn.attempt.has_run
            && self.txn.journal.lost() == Some(Lost::NoBlock);
        let kind = match request {
            Request::Run(call) if is_first && restarts_alone(&call.plan.planned) => return Part::Lone,
            Request::Run(call) if is_first && copies_in(&call.plan.planned) => {
                // The client will not send its data twice.
                self.txn.keep_journal();
                Kind::Step
            }
            Request::Run(call) => {
                if self.txn.may_store_new_oid(call) {
                    self.txn.journal.lose(Lost::NewObject);
                }
                self.txn.kind_of(&self.portals, &call.plan, || self.snapshot())
            }
            Request::Fetch { portal, .. } => self.portals.get(portal).map_or(Kind::NoStep, Portal::kind),
            Request::CopyData(_) | Request::CopyDone => Kind::Step,
            Request::Script { begins: true, .. } | Request::Login => return Part::Whole,
            Request::Script { .. } => Kind::NoStep,
            Request::Commit => return Part::Unrecorded,
        };
        match kind {
            Kind::Step if self.txn.is_journaled(self.client.settings.effective().transparent_retries) => {
                Part::Step
            }
            Kind::Step => Part::Unrecorded,
            Kind::NoStep => Part::Apart,
            Kind::Once(why) => {
                self.txn.journal.lose(why);
                Part::Apart
            }
        }
    }

    /// Gives a request that runs again the plan for its new attempt.
    #[boxed]
    async fn renew(&mut self, request: &mut Request, part: Part) -> Result<(), SqlError> {
        match request {
            Request::Run(call) if part == Part::Lone && call.describes => {
                return self.plan_on_lease(call).await;
            }
            Request::Run(call) => {
                if let Some((parsed, _)) = call.plan.source.as_ref().filter(|_| part == Part::Lone) {
                    self.load_past_catalog(parsed).await?;
                }
                call.refresh(self)?;
            }
            Request::Fetch { .. } | Request::CopyData(_) | Request::CopyDone => {}
            // Sequence values are tracked from the start of a statement, so other requests draw new ones.
            _ => self.client.sequences.begin(Vec::new()),
        }
        Ok(())
    }
}

impl Client {
    /// Enters a request into the journal of an open transaction. `output` is the position of its answer.
    fn record(
        &mut self,
        t: &mut Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
        mut step: Step,
        part: Part,
        output: Range<u64>,
    ) {
        match (&step.request, part) {
            (Request::CopyData(_) | Request::CopyDone, _) => {
                if let Request::CopyData(data) = &step.request {
                    t.journal.add_data(data, self.settings.effective().copy_retry_limit);
                }
                if step.ending != Ending::AwaitsData {
                    t.journal.add_drawn(self.sequences.drawn());
                }
                t.journal.end_copy(step.answer, step.ending);
            }
            (_, Part::Lone) => {
                // An EXECUTE takes the place of its prepared statement, which has drawn the values.
                let prepared = t.journal.take_lone();
                step.drawn = prepared.map_or_else(|| self.sequences.drawn(), |inner| inner.drawn);
                t.journal.push_lone(step, output);
            }
            (_, Part::Step) => {
                step.drawn = self.sequences.drawn();
                step.data =
                    (step.ending == Ending::AwaitsData).then(|| Copied::new(self.shared.copied.clone()));
                self.push_step(t, step);
            }
            // No journal has the commands that precede a lone statement, so its retry starts from what they have left.
            _ if t.is_implicit() && !t.attempt.has_run && t.journal.lost() == Some(Lost::NoBlock) => {
                self.mark_first_step(t, temporary, portals)
            }
            _ => {}
        }
    }

    /// Makes a lone statement an ordinary step, because its answer can no longer be withdrawn.
    ///
    /// Pipelined statements arrive one by one, so they read without locks until the first write. That write
    /// replays the reads under locks. If their answers are the same, the transaction is serializable.
    fn promote_lone(&mut self, txn: &mut Txn, portals: &Portals, sink: &dyn ResultSink) {
        let Some(output) = txn.journal.lone_output() else { return };
        let Some(mut step) = txn.journal.take_lone() else { return };
        let buffered =
            || sink.appended(output.start)?.get(..(output.end - output.start) as usize).map(digest_of);
        step.answer = step.answer.or_else(buffered);
        // A schema change that has run online has left the transaction untouched.
        let kind = |plan: &CachedPlan| txn.kind_of(portals, plan, || self.unleased_catalog(txn));
        let is_step = matches!(&step.request, Request::Run(call) if txn.attempt.has_run && kind(&call.plan) == Kind::Step);
        if is_step && step.answer.is_some() && step.seed.is_some() && !txn.effects.has(Effect::Session) {
            txn.journal = Journal::default();
            self.push_step(txn, step);
        }
    }

    /// The seed of an attempt that may have to be replayed. A lone statement keeps its `last` one.
    fn seed_for(&self, request: &Request, part: Part, last: Option<Seed>) -> Option<Seed> {
        let new = || self.volatile.new_seed(self.clock.started);
        match (request, part) {
            (Request::Run(_) | Request::Fetch { .. }, Part::Step) => Some(new()),
            // The variant compares the session's state after two attempts, so both must draw the same numbers.
            (Request::Run(call), Part::Lone) if !call.describes || Variant::Again.is_on() => {
                Some(last.unwrap_or_else(new))
            }
            _ => last,
        }
    }

    fn push_step(&mut self, txn: &mut Txn, mut step: Step) {
        step.drawn.iter_mut().for_each(meridian_services::sequences::Drawn::show);
        step.loose_under = txn.is_loose_read(&step.request).then(|| self.settings.lock().mark());
        txn.count_written_locks();
        // An implicit transaction keeps its journal, because a later write replays its reads.
        if txn.attempt.kv_read_only && txn.is_explicit() {
            txn.journal.lose(Lost::Snapshot);
        }
        if self.view.outside_calls() > 0 {
            txn.journal.lose(Lost::Outside);
        }
        self.heed_released_locks(txn);
        txn.journal.push(step, self.settings.effective().transparent_retry_limit);
    }

    /// Forbids a retry once the transaction has released an advisory lock from before it, under which it has worked.
    fn heed_released_locks(&self, txn: &mut Txn) {
        if txn.lasting.as_ref().is_some_and(|lasting| self.locks.has_released(&lasting.locks)) {
            txn.journal.lose(Lost::SessionLock);
            if txn.attempt.deferred.footprint(|footprint| footprint.may_hold_locks) {
                txn.effects.add(Effect::Session);
            }
        }
    }
}
