//! The data of COPY FROM STDIN.
//!
//! The journal keeps it while the transaction can be retried. Rows are processed in the same order however the data is
//! split, so the same data meets the same error.

use std::pin::pin;

use async_trait::boxed;
use meridian_datum::SqlError;

use crate::api::{CommandTag, Flow, ResultSink};
use crate::session::Session;

impl Session {
    /// Handles a piece of data, or with `None` its end. After a retry it first brings the COPY back to where it was.
    #[boxed]
    pub(super) async fn continue_copy(
        &mut self,
        data: Option<&[u8]>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        if self.copy.is_none() {
            let mut journal = std::mem::take(&mut self.txn.journal);
            let step = journal.open_copy().expect("a COPY is retried only with its data");
            step.drawn = self.client.sequences.take_reserved();
            let repeated = self.repeat(step, sink).await;
            self.txn.journal = journal;
            repeated?;
        }
        self.feed_copy(data, sink).await
    }

    pub(super) async fn feed_copy(
        &mut self,
        data: Option<&[u8]>,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let mut input = self.copy.take().expect("COPY has begun");
        let outcome = if let Some(data) = data {
            let fed = self.serve(pin!(input.feed(data))).await;
            self.copy = fed.is_ok().then_some(input);
            fed.map(|()| Flow::CopyIn)
        } else {
            let finished = self.serve(pin!(input.finish())).await;
            crate::carry::end_work(self).await;
            let rows = finished.and_then(|rows| crate::trips::check().map(|()| rows));
            rows.map(|rows| self.client.complete(sink, CommandTag::Copy(rows))).map(|()| Flow::Done)
        };
        match outcome {
            Err(error) => Err(self.client.confirm_error(&self.txn, error).await),
            done => done,
        }
    }
}
