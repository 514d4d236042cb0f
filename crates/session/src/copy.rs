//! COPY FROM STDIN, from the first CopyData to CopyDone or CopyFail.
//!
//! The session keeps the client's data while the transaction can be retried. After a conflict it replays the journal
//! and feeds the data again. A finished COPY becomes a step of the journal. Rows are processed in the same order
//! however the data is split, so the same data meets the same error.

use async_trait::boxed;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::copy::CopyIn;
use meridian_exec::is_retry;
use meridian_services::copied::Copied;

use crate::api::{CommandTag, Flow, ResultSink};
use crate::rerun::Work;
use crate::session::Session;
use crate::txn::digest::Digesting;
use crate::txn::journal::{Action, Call, Ending, Lost, Step};
use crate::volatile::Seed;

/// The statement and data of a running COPY, kept for a retry.
pub(crate) struct KeptCopy {
    pub(crate) call: Call,
    seed: Seed,
    data: Copied,
    /// How many bytes may be kept.
    limit: usize,
}

fn not_copying() -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "COPY data was sent without COPY")
}

impl Session {
    /// Starts keeping the data of the COPY that has just begun.
    pub(crate) fn keep_copy(&mut self, call: Call, seed: Seed) {
        let data = Copied::new(self.shared.copied.clone());
        let limit = self.settings.effective().copy_retry_limit;
        let earlier = self.transaction.as_ref().map_or(0, |t| t.journal.copied_bytes());
        let limit = limit.saturating_sub(earlier);
        self.copy.as_mut().expect("COPY has begun").kept = Some(KeptCopy { call, seed, data, limit });
    }

    /// Handles CopyData.
    ///
    /// # Errors
    /// An invalid row or a failed write. In a simple query the caller then sends ReadyForQuery and drops the remaining
    /// data. In the extended protocol it skips to Sync.
    #[boxed]
    pub async fn copy_data(&mut self, data: &[u8], sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.keep_data(data);
        let Some(mut copy) = self.copy.take() else { return Err(not_copying()) };
        let mut result = self.serve(std::pin::pin!(copy.input.feed(data))).await;
        self.copy = Some(copy);
        if let Err(e) = result {
            result = Err(self.confirm_error(e).await);
        }
        let result = match result {
            Err(e) if is_retry(&e) => Box::pin(self.retry_copy_data(e, sink)).await,
            result => result,
        };
        if let Err(e) = &result {
            let kept = self.copy.as_mut().and_then(|copy| copy.kept.take());
            self.note_copy(kept, Err(e), sink);
            self.note_error(e);
            self.fail().await;
            self.note_idle();
        }
        result
    }

    /// Keeps the data for a retry. Beyond the limit, gives up the journal.
    fn keep_data(&mut self, data: &[u8]) {
        let Some(copy) = &mut self.copy else { return };
        let Some(kept) = &mut copy.kept else { return };
        if !kept.data.push(data, kept.limit) {
            copy.kept = None;
            self.lose_journal(Lost::CopyTooLong);
        }
    }

    /// Retries the transaction after a CopyData message has met `conflict`.
    async fn retry_copy_data(
        &mut self,
        conflict: SqlError,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let mut copy = self.copy.take().expect("COPY is under way");
        let Some(kept) = &copy.kept else { return self.explain(Err(conflict)) };
        let result = self.retry(conflict, Work::CopyData { kept, input: &mut copy.input }, None, sink).await;
        // After an error too: the kept data then becomes a failed step.
        self.copy = Some(copy);
        result.map(drop)
    }

    /// Writes the last rows, and returns the number of all rows.
    pub(crate) async fn finish_copy(&mut self, input: CopyIn) -> Result<u64, SqlError> {
        let finished = self.serve(std::pin::pin!(input.finish())).await;
        crate::carry::end_work(self).await;
        match finished.and_then(|rows| crate::trips::check().map(|()| rows)) {
            Err(e) => Err(self.confirm_error(e).await),
            rows => rows,
        }
    }

    /// Brings the running COPY back to where it was, in a restarted transaction.
    pub(crate) async fn resume_copy(
        &mut self,
        kept: &KeptCopy,
        sink: &mut dyn ResultSink,
    ) -> Result<CopyIn, SqlError> {
        match self.replay_copy(&kept.call, kept.seed, &kept.data, sink).await {
            Err(e) => Err(self.confirm_error(e).await),
            input => input,
        }
    }

    /// Starts a recorded COPY again and feeds it the kept data. The client gets no second CopyInResponse.
    pub(crate) async fn replay_copy(
        &mut self,
        call: &Call,
        seed: Seed,
        data: &Copied,
        sink: &mut dyn ResultSink,
    ) -> Result<CopyIn, SqlError> {
        let mut dropped = Digesting::discarding(sink);
        let begun = self.replay_call(call, seed, &mut dropped).await;
        dropped.finish(&begun);
        begun?;
        let mut input = self.copy.take().expect("COPY has begun").input;
        for piece in data.pieces() {
            self.serve(std::pin::pin!(input.feed(piece))).await?;
        }
        Ok(input)
    }

    /// Handles CopyDone: completes the COPY and continues the query string.
    ///
    /// # Errors
    /// An error of the last rows or of a following statement.
    #[boxed]
    pub async fn copy_done(&mut self, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let Some(copy) = self.copy.take() else { return Err(not_copying()) };
        let (kept, rest, is_simple) = (copy.kept, copy.rest, copy.is_simple);
        let result = match (self.finish_copy(copy.input).await, &kept) {
            (Err(e), Some(kept)) if is_retry(&e) => {
                let mut rows = 0;
                self.retry(e, Work::CopyDone { kept, rows: &mut rows }, None, sink).await.map(|_| rows)
            }
            (result, _) => self.explain(result),
        };
        self.note_copy(kept, result.as_ref().copied(), sink);
        let result = match result {
            Ok(_) if rest.is_empty() => Ok(Flow::Done),
            Ok(_) => self.run_several(rest, sink).await,
            Err(e) => Err(e),
        };
        if is_simple {
            return self.end_request(result, sink).await;
        }
        if let Err(e) = &result {
            self.note_error(e);
            self.fail().await;
        }
        result
    }

    /// Ends a COPY: sends its tag if it succeeded, and records it in the journal.
    fn note_copy(
        &mut self,
        kept: Option<KeptCopy>,
        result: Result<u64, &SqlError>,
        sink: &mut dyn ResultSink,
    ) {
        crate::audit::end_copy(self, result.err());
        let mut recording = Digesting::recording(sink);
        if let Ok(rows) = result {
            self.complete(&mut recording, CommandTag::Copy(rows));
        }
        let result = result.map_err(Clone::clone);
        let answer = recording.finish(&result);
        // A conflict is not an answer that a replay should repeat.
        if let Some(KeptCopy { call, seed, data, .. }) =
            kept.filter(|_| !result.as_ref().is_err_and(is_retry))
        {
            let ending = Ending::of(&result);
            self.note_step(Step {
                action: Action::Copy { call, data },
                seed,
                drawn: Vec::new(),
                answer,
                ending,
            });
        }
    }

    /// Handles CopyFail.
    ///
    /// # Errors
    /// Always 57014, with the client's message.
    #[boxed]
    pub async fn copy_fail(&mut self, message: &str, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let error = SqlError::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {message}"));
        let mut kept = None;
        if let Some(copy) = self.copy.take() {
            kept = copy.kept;
            copy.input.abandon().await;
        }
        self.note_copy(kept, Err(&error), sink);
        self.fail().await;
        self.note_idle();
        Err(error)
    }
}
