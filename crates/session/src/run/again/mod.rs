//! The variant `again`: a client's transaction loses conflicts that no rival has caused.
//!
//! | the conflict meets | what runs again |
//! |---|---|
//! | the request that follows a step of the journal | the journal |
//! | the commit of a lone statement that has written | that statement, in a new attempt |
//! | a statement's first lock of rows that it has found ([`outdated`]) | that statement, in the same attempt |
//!
//! The conflict is an ordinary error, so `run::redo` handles it as any other. A transaction loses only where its retry
//! must be invisible. The session's [`State`] must then be the same after the retry as before the loss.

mod outdated;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use async_trait::boxed;
use meridian_catalog::TableId;
use meridian_datum::{DataType, SqlError};
use meridian_exec::sql_error;
use meridian_kv_api::{KvError, RetryReason};
use meridian_plan::StatementPlan;
use meridian_services::activity::SessionInfo;
use meridian_tuning::Variant;

use super::Part;
use crate::api::{Field, Flow, ResultSink};
use crate::client::{Client, Origin};
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::{Request, Step};
use crate::txn::redo::{Cause, Decision, Output, decide};
use state::State;

/// A longer journal is replayed only when its length has doubled, so the replays cost a multiple of the block.
const STEPS_LOST_SINGLY: usize = 8;

/// The part of the variant that a session shares with its clock and with the store's transaction.
#[derive(Default)]
pub(crate) struct Again {
    /// The last value of `clock_timestamp()` and its like, which no replay repeats.
    last_reading: AtomicI64,
    /// The running statement has yet to meet a newer row.
    expects_newer_row: AtomicBool,
}

impl Again {
    /// `None` without the variant.
    pub(crate) fn if_on() -> Option<Arc<Again>> {
        Variant::Again.is_on().then(Arc::default)
    }

    /// Returns its argument.
    pub(crate) fn note_reading(&self, now: i64) -> i64 {
        self.last_reading.store(now, Relaxed);
        now
    }
}

/// How far a request has come. It loses at most once, and then meets at most one newer row.
#[derive(Default)]
pub(super) enum Stage {
    #[default]
    New,
    /// Has the state from before the loss.
    Lost(Box<State>),
    Over,
}

impl Session {
    /// Takes the place of [`Session::perform`] under the variant.
    ///
    /// # Errors
    /// The conflict; XX000 if the retry has changed the session's state.
    #[boxed]
    pub(super) async fn perform_or_lose(
        &mut self,
        request: &mut Request,
        part: Part,
        stage: &mut Stage,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let again = self.client.again.clone().expect("a session has the variant of its process");
        let meets_newer_row = match std::mem::replace(stage, Stage::Over) {
            Stage::New if self.client.can_hide_loss(&self.txn, &again, request, part, sink) => {
                if part != Part::Lone && self.txn.has_work_to_lose() {
                    self.client.adopt_read_only(&mut self.txn);
                    *stage = Stage::Lost(Box::new(State::of(self)));
                    let conflict = sql_error(KvError::Retry { reason: RetryReason::LocksLost });
                    return Err(conflict.with_detail("The variant \"again\" has caused this conflict."));
                }
                true
            }
            Stage::Lost(before) => {
                before.compare(&State::of(self))?;
                true
            }
            Stage::New | Stage::Over => false,
        };
        again.expects_newer_row.store(meets_newer_row && restarts_at_newer_row(request), Relaxed);
        let result = self.perform(request, sink).await;
        again.expects_newer_row.store(false, Relaxed);
        result
    }
}

impl Client {
    /// `true` if the request is due for a conflict, and no client could notice the retry.
    fn can_hide_loss(
        &self,
        t: &Txn,
        again: &Again,
        request: &Request,
        part: Part,
        sink: &dyn ResultSink,
    ) -> bool {
        let steps = t.journal.steps().len();
        let is_due = match (request, part) {
            (Request::Commit, _) | (Request::Run(_), Part::Lone) => true,
            (Request::Run(_) | Request::Fetch { .. }, Part::Step) => {
                steps <= STEPS_LOST_SINGLY || steps.is_power_of_two()
            }
            _ => false,
        };
        let is_hidden = self.settings.effective().transparent_retries;
        let decision = |output, lost| decide(Cause::Conflict { is_hidden }, t.effects, output, lost);
        let is_ordinary = matches!(self.origin, Origin::Client)
            && !t.is_idle()
            && !t.is_failed()
            && !t.available.is_at_base()
            && self.view.outside_calls() == 0;
        if !is_due || !is_ordinary {
            return false;
        }
        let lone = t.journal.lone_output();
        if part == Part::Lone || lone.is_some() {
            let is_buffered =
                lone.is_none_or(|lone| lone.end == sink.position() && sink.appended(lone.start).is_some());
            // A running statement may be waiting for the locks, and would get them first.
            return is_buffered
                && decision(Output::Buffered, None) == Decision::Restart
                && !self.has_neighbour(|other| other.state == "active");
        }
        // Another session could change the rows between two attempts, or wait for the read locks of the second.
        decision(Output::Earlier, t.journal.lost()) == Decision::Replay
            && again.last_reading.load(Relaxed) < t.started
            && !t.journal.steps().iter().any(explains)
            && !self.has_neighbour(|_| true)
            && !t.shows_new_oids(request)
    }

    /// `true` if the condition holds for another session of this node and database.
    fn has_neighbour(&self, condition: impl Fn(&SessionInfo) -> bool) -> bool {
        let all: Vec<_> = self.shared.sessions.lock().values().cloned().collect();
        all.iter().filter(|other| !Arc::ptr_eq(other, &self.info)).any(|other| {
            let other = other.lock();
            other.database == *self.database && condition(&other)
        })
    }
}

impl Txn {
    /// `true` if a real conflict could undo something now. A later write can make a block lose its earlier reads.
    fn has_work_to_lose(&self) -> bool {
        let Some(kv) = self.attempt.kv.as_ref().filter(|_| !self.attempt.kv_read_only) else { return false };
        match self.journal.lone_output() {
            Some(_) => kv.written_bytes() > 0 || kv.is_large() || self.has_draft(),
            None => !self.journal.steps().is_empty(),
        }
    }

    /// `true` if a step or the request may have the oid of an object that the transaction has created. A retry gives that
    /// object another one.
    fn shows_new_oids(&self, request: &Request) -> bool {
        let attempt = &self.attempt;
        let Some(lease) = attempt.lease.as_ref().filter(|_| attempt.changed_catalog.is_some()) else {
            return false;
        };
        let is_new_type =
            |ty: &DataType| ty.element().unwrap_or_else(|| ty.clone()).is_oid_like() || self.has_created(ty);
        let is_new = |field: &Field| {
            is_new_type(&field.data_type)
                || (field.table_oid != 0 && lease.base().table(TableId(field.table_oid)).is_none())
        };
        let mut requests = self.journal.steps().iter().map(|step| &step.request).chain([request]);
        requests.any(|request| {
            let Request::Run(call) = request else { return false };
            call.rows.iter().any(|rows| rows.fields.iter().any(is_new))
                || call.plan.planned.param_types.iter().any(is_new_type)
        })
    }
}

/// The answer of EXPLAIN has times, and describes the attempt.
fn explains(step: &Step) -> bool {
    matches!(&step.request, Request::Run(call) if matches!(call.plan.planned.plan, StatementPlan::Explain(_)))
}

/// Point statements read the newest row, and a portal may have sent rows before it locks one.
fn restarts_at_newer_row(request: &Request) -> bool {
    matches!(request, Request::Run(call)
        if call.suspends.is_none() && matches!(call.plan.planned.plan, StatementPlan::Query(_)))
}
