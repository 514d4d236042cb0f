//! The rows that a FOR loop has yet to visit.
//!
//! A query is read as far as its loop gets, while the loop only computes. Any other statement may write or take a new
//! snapshot, which the query must not notice, so its remaining rows are read before that.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::{Batch, Datum, Result, SqlError};
use meridian_kv_api::KvTxn;
use meridian_types::Timestamp;

use super::postponed::Postponed;
use super::sql::Rows;
use super::steps::Run;
use crate::run::Execution;

/// How many rows PostgreSQL fetches for a loop over a query: first, and each time after that.
const PREFETCH: (usize, usize) = (10, 50);

/// A query that may have more rows.
pub struct Rest {
    pub(super) execution: Execution,
    /// Rows that it has given already.
    pub(super) first: Option<Batch>,
    /// The snapshot of the calling statement, which its transaction gets back when the query ends.
    pub(super) callers: Option<(Arc<dyn KvTxn>, Option<Timestamp>)>,
}

impl std::fmt::Debug for Rest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Rest").field(&self.execution).finish()
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        if let Some((txn, snapshot)) = &self.callers {
            txn.swap_snapshot(*snapshot);
        }
    }
}

/// The rows of one loop, in the order of the fields.
pub(super) struct Feed {
    /// Rows whose postponed calls are made.
    complete: VecDeque<Vec<Datum>>,
    rows: std::vec::IntoIter<Vec<Datum>>,
    batches: VecDeque<Batch>,
    /// The next row of the first batch.
    at: usize,
    rest: Option<Box<Rest>>,
    /// Waits for the loop, so that no handler inside the loop catches it.
    error: Option<SqlError>,
    /// What `rows` still lack. A query with effects has run to its end, so it has left no batches.
    postponed: Option<Box<Postponed>>,
    /// How many rows the next fetch completes, and each one after it.
    fetched: (usize, usize),
}

impl Feed {
    /// Takes the rows out of a query's result.
    pub(super) fn new(result: &mut Rows, mut rest: Option<Box<Rest>>, prefetches: bool) -> Feed {
        let batches = rest.as_mut().and_then(|rest| rest.first.take()).into_iter().collect();
        let (rows, postponed) = (std::mem::take(&mut result.rows).into_iter(), result.postponed.take());
        let fetched = if prefetches { PREFETCH } else { (1, 1) };
        Feed { rows, batches, at: 0, rest, error: None, postponed, complete: VecDeque::new(), fetched }
    }

    /// `true` if the first fetch of a loop takes all the rows that a LIMIT lets pass.
    pub(super) fn takes_at_once(postponed: &Postponed, prefetches: bool) -> bool {
        let first = if prefetches { PREFETCH.0 } else { 1 };
        postponed.limit().is_some_and(|limit| limit <= first as u64)
    }

    /// How many rows to [complete](Run::complete_rows) before the next one is taken, if any.
    pub(super) fn due(&mut self) -> Option<usize> {
        let is_due = self.postponed.is_some() && self.complete.is_empty();
        is_due.then(|| std::mem::replace(&mut self.fetched.0, self.fetched.1))
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<Datum>>> {
        if let Some(row) = self.complete.pop_front().or_else(|| self.rows.next()) {
            return Ok(Some(row));
        }
        loop {
            match self.batches.front() {
                Some(batch) if self.at < batch.len() => {
                    self.at += 1;
                    return Ok(Some(batch.row(self.at - 1)));
                }
                Some(_) => {
                    self.batches.pop_front();
                    self.at = 0;
                }
                None if self.rest.is_none() => return self.error.take().map_or(Ok(None), Err),
                None => {
                    self.read().await?;
                }
            }
        }
    }

    /// Reads one more batch, and returns its size.
    fn read(&mut self) -> BoxFuture<'_, Result<usize>> {
        Box::pin(async move {
            let Some(mut rest) = self.rest.take() else { return Ok(0) };
            let Some(batch) = rest.execution.next().await? else { return Ok(0) };
            // The loop may take any time over these rows.
            rest.execution.leave_place();
            let bytes = batch.heap_size();
            self.batches.push_back(batch);
            self.rest = Some(rest);
            Ok(bytes)
        })
    }
}

impl Run<'_, '_> {
    /// Makes the postponed calls for so many of the rows that a loop has yet to visit.
    pub(super) async fn complete_rows(&mut self, feed: usize, count: usize) -> Result<()> {
        let Some(mut postponed) = self.feeds[feed].postponed.clone() else { return Ok(()) };
        let mut memory = self.host.statement().memory.reservation();
        while self.feeds[feed].complete.len() < count && !postponed.has_ended() {
            let Some(row) = self.feeds[feed].rows.next() else { break };
            let Some(row) = self.complete_row(&mut postponed, row).await? else { continue };
            memory.grow(row.iter().map(Datum::heap_size).sum())?;
            self.feeds[feed].complete.push_back(row);
        }
        if postponed.has_ended() {
            self.feeds[feed].rows = Vec::new().into_iter();
        }
        self.feeds[feed].postponed = Some(postponed);
        Ok(())
    }

    /// Reads the queries of the running loops and cursors to their ends.
    pub(super) async fn read_ahead(&mut self) -> Result<()> {
        if self.open_query.is_some() {
            Box::pin(self.fill_cursor(usize::MAX)).await?;
        }
        // Each query has ended those before it, so only one can be running.
        let Some(feed) = self.feeds.iter_mut().find(|feed| feed.rest.is_some()) else { return Ok(()) };
        let mut memory = self.host.statement().memory.reservation();
        while feed.rest.is_some() {
            match feed.read().await.and_then(|bytes| memory.grow(bytes)) {
                Ok(()) => {}
                Err(error) if crate::is_retry(&error) => return Err(error),
                Err(error) => (feed.rest, feed.error) = (None, Some(error)),
            }
        }
        Ok(())
    }
}
