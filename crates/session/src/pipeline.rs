//! Executes before one Sync, outside a block. Together they are one implicit transaction.
//!
//! ```text
//!   first Execute ──Sync──> committed                    a conflict restarts it from scratch
//!        | second Execute
//!        v
//!   journal of both ── Execute ... Sync ──> committed    a conflict replays the journal
//! ```
//! Pipelined statements arrive one by one, so later writes are unknown. Each read therefore gets its own snapshot until
//! the first write, which replays those reads under locks. If their answers are the same, the transaction is
//! serializable.

use meridian_datum::SqlError;
use meridian_exec::is_retry;
use meridian_plan::PlannedStatement;

use crate::api::{Flow, ResultSink};
use crate::rerun::Work;
use crate::session::Session;
use crate::step_kind::{Kind, restarts_alone};
use crate::txn::digest::digest_of;
use crate::txn::journal::{Ending, Journal, LoneRequest, LoneStep, Lost, Step};

impl Session {
    /// `true` for the first statement of an implicit transaction, if a conflict may restart it from scratch.
    pub(crate) fn is_lone(&self, planned: &PlannedStatement) -> bool {
        self.transaction.as_ref().is_some_and(|t| !t.is_explicit && !t.has_run) && restarts_alone(planned)
    }

    /// Fixes the seed of a lone statement that is about to run.
    pub(crate) fn begin_lone(&mut self, request: LoneRequest, sink: &dyn ResultSink) -> LoneStep {
        let (seed, start) = (self.volatile.new_seed(self.clock.started), sink.position());
        self.volatile.pinned = Some(seed);
        LoneStep { request, seed, drawn: Vec::new(), output: start..start }
    }

    /// Retries a lone statement if its `result` is a conflict, and keeps it for a conflict at Sync.
    pub(crate) async fn end_lone(
        &mut self,
        mut lone: Option<LoneStep>,
        result: Result<Flow, SqlError>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let Some(step) = &mut lone else { return result };
        self.volatile.pinned = None;
        let start = step.output.start;
        let flow = match result {
            Err(e) if is_retry(&e) => {
                self.retry(e, Work::Lone { step, commits: false }, Some(start), sink).await?
            }
            result => result?,
        };
        if let Some(t) = &mut self.transaction {
            (step.drawn, step.output.end) = (self.sequences.drawn(), sink.position());
            t.journal.lone = lone;
        }
        Ok(flow)
    }

    fn take_lone_step(&mut self) -> Option<LoneStep> {
        self.transaction.as_mut()?.journal.lone.take()
    }

    /// Commands such as SET may precede the first statement, and no journal has them. A retry therefore starts from the
    /// settings, modes and notifications that they have left.
    pub(crate) fn keep_leading_commands(&mut self) {
        let Some(t) = self.transaction.as_mut().filter(|t| !t.has_run) else { return };
        if t.journal.lost() == Some(Lost::NoBlock) {
            t.mark_beginning(self.settings.lock().mark());
        }
    }

    /// At the second Execute before a Sync, digests the answer of the first and makes it an ordinary step.
    pub(crate) fn begin_pipeline(&mut self, sink: &mut dyn ResultSink) {
        let Some(LoneStep { request, seed, drawn, output }) = self.take_lone_step() else { return };
        if self.lost() != Some(Lost::NoBlock) || self.kind(request.plan()) != Kind::Step {
            return;
        }
        let Some(t) = self.transaction.as_mut().filter(|t| !t.is_explicit) else { return };
        let Some(sent) = sink.appended(output.start) else { return };
        let answer = digest_of(&sent[..(output.end - output.start) as usize]);
        t.journal = Journal::default();
        self.note_step(Step { action: request.into(), seed, drawn, answer, ending: Ending::Done });
    }

    /// Retries a lone statement whose commit at Sync has met `conflict`. `end` is the sink position when Sync arrived.
    pub(crate) async fn retry_at_sync(
        &mut self,
        conflict: SqlError,
        end: u64,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        // Withdrawing the statement's answer must not drop the answers to later messages.
        let Some(mut step) = self.take_lone_step().filter(|step| step.output.end == end) else {
            return Err(conflict);
        };
        self.sequences.begin(std::mem::take(&mut step.drawn));
        let start = step.output.start;
        self.retry(conflict, Work::Lone { step: &mut step, commits: true }, Some(start), sink).await
    }

    /// Runs a lone statement once more, in its restarted transaction.
    pub(crate) async fn rerun_lone(
        &mut self,
        step: &mut LoneStep,
        commits: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        if let Some((parsed, _)) = &step.request.plan().source {
            self.load_past_catalog(parsed).await?;
        }
        let result = match &mut step.request {
            LoneRequest::Run(call) => {
                call.refresh(self)?;
                self.volatile.pinned = Some(step.seed);
                self.run_plan(&call.plan, call.params.clone(), call.rows.clone(), false, sink).await
            }
            LoneRequest::Fetch { portal, max_rows, opens } => {
                self.volatile.pinned = Some(step.seed);
                self.execute_part(portal, opens.open(), *max_rows, sink).await
            }
        };
        self.volatile.pinned = None;
        result?;
        if commits { self.end_implicit(sink).await } else { Ok(()) }
    }
}
