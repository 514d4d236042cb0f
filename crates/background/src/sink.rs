//! The sink of statements whose results nobody waits for.

use async_trait::async_trait;
use meridian_datum::{Batch, EvalContext, SqlError};
use meridian_session::{CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed};

/// Nobody waits for the results of a job's statement.
#[derive(Default)]
pub(crate) struct NoSink {
    /// How many rows the last statement was about.
    pub(crate) rows: u64,
    /// The tag of the last statement.
    pub(crate) tag: Option<CommandTag>,
    /// The rows of all results, for a caller that asks for them with `Some`.
    pub(crate) kept: Option<Vec<Vec<meridian_datum::Datum>>>,
}

#[async_trait]
impl ResultSink for NoSink {
    fn describe(&mut self, _: &RowDescription) {}

    fn batch(&mut self, _: &RowDescription, batch: &Batch, _: &EvalContext) -> Result<(), SqlError> {
        if let Some(kept) = &mut self.kept {
            kept.extend((0..batch.len()).map(|row| batch.row(row)));
        }
        Ok(())
    }

    fn complete(&mut self, tag: CommandTag) {
        (self.rows, self.tag) = (tag.rows(), Some(tag));
    }

    fn empty_query(&mut self) {}

    fn suspended(&mut self) {}

    fn notice(&mut self, _: Severity, _: &SqlError) {}

    fn parameter_status(&mut self, _: &str, _: &str) {}

    fn copy_in(&mut self, _: CopyHeader) {}

    fn copy_out(&mut self, _: CopyHeader) {}

    fn copy_both(&mut self) {}

    fn copy_data(&mut self, _: &[u8]) {}

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.kept.as_ref().map_or(0, |kept| kept.len() as u64)
    }

    fn rewind(&mut self, position: u64) -> bool {
        self.kept.iter_mut().for_each(|kept| kept.truncate(position as usize));
        true
    }

    fn appended(&self, _: u64) -> Option<&[u8]> {
        Some(&[])
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        Ok(())
    }
}
