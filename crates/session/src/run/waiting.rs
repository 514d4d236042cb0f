//! The rows of a portal that are read, and wait for their [postponed](Postponed) calls until they are fetched.

use std::sync::Arc;

use meridian_datum::{Batch, Datum, SqlError};
use meridian_exec::routine::Postponed;
use meridian_exec::{Statement, Tape};
use meridian_plan::PlannedStatement;

use super::running::batch_of;

/// The calls for one batch end when their rows have this size.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) struct Waiting {
    postponed: Postponed,
    /// The plan of the statements that only make calls.
    pub(super) planned: Arc<PlannedStatement>,
    /// Makes the calls: the query's own statement while that reads, and then one for each fetch.
    pub(super) statement: Arc<Statement>,
    /// They hold the inputs of the calls.
    rows: Tape,
    /// The number of `rows` whose calls are made.
    done: u64,
    /// The size of the rows that were read before a fetch needed them.
    bytes_ahead: usize,
}

impl Waiting {
    pub(super) fn new(statement: Arc<Statement>, postponed: Postponed) -> Self {
        // These checks concern the reads of the query, which has passed them.
        let planned = Arc::new(PlannedStatement {
            needs: Default::default(),
            commit_timestamps_read: Vec::new(),
            ..(*statement.planned).clone()
        });
        let rows = Tape::new(&statement);
        Waiting { postponed, planned, statement, rows, done: 0, bytes_ahead: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.done == self.rows.count()
    }

    /// See [`Postponed::has_ended`].
    pub(super) fn has_ended(&self) -> bool {
        self.postponed.has_ended()
    }

    /// See [`Postponed::overruns_limit`].
    pub(super) fn overruns_limit(&self) -> bool {
        self.postponed.overruns_limit(self.bytes_ahead)
    }

    /// Takes the next rows while it is empty.
    pub(super) fn refill(&mut self, batch: Batch) {
        self.rows.replace(batch);
    }

    /// Takes further rows, which the query's `statement` has read.
    pub(super) async fn push(&mut self, statement: &Statement, batch: Batch) -> Result<(), SqlError> {
        self.bytes_ahead += batch.heap_size();
        self.rows.push(statement, batch).await
    }

    /// Makes the calls for the next rows, until `most` have passed its conditions. Perhaps none does. It must not be empty.
    pub(super) async fn complete(&mut self, most: u64) -> Result<Batch, SqlError> {
        self.statement.checkpoint().await?;
        let (batch, first) = self.rows.find(&self.statement, self.done).await?;
        let (mut rows, mut bytes, mut tested) = (Vec::new(), 0, 0);
        for at in first..batch.len() {
            if self.postponed.has_ended() {
                break;
            }
            let mut row = batch.row(at);
            tested += 1;
            if !self.postponed.complete(&self.statement, &mut row).await? {
                self.statement.checkpoint().await?;
                continue;
            }
            bytes += row.iter().map(Datum::heap_size).sum::<usize>();
            rows.push(row);
            if rows.len() as u64 >= most || bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        self.done += tested;
        batch_of(&self.statement, rows.into_iter())
    }
}
