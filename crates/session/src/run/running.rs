//! The query of a portal that has begun, and a position among its rows.
//!
//! Rows are computed when they are first asked for, and go onto a [`Tape`]. A portal that only moves forward keeps just
//! the last batch there. Rows whose calls are postponed come to it by way of [`Waiting`].
//!
//! The query reads at a snapshot and a sight of its own, whatever the transaction does between two fetches.

use std::sync::Arc;

use meridian_datum::{Batch, Datum, SqlError};
use meridian_exec::routine::{Cursor, Postponed, Readers, only_forward};
use meridian_exec::{CursorPlace, Execution, Source, Statement, Tape, is_retry, statement_snapshot};
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::session::FetchDirection;
use meridian_plan::{Expr, Operator, Plan, StatementPlan};
use meridian_services::reliances::registry::Reliance;
use meridian_tuning::tunable;
use meridian_types::Timestamp;

use super::waiting::Waiting;
use crate::txn::journal::is_transient;

/// Batches that a suspended statement is assumed to hold: the one being fetched, and those that its scan has read
/// ahead.
const BATCHES_HELD: usize = 4;

/// A cursor without SCROLL can go back until it has passed so many bytes of rows.
const BEHIND_BYTES_MAX: usize = 1 << 20;

tunable! {
    /// Rows are copied for the client in pieces of this size.
    const PIECE_BYTES: usize = 1 << 20, small = 128;
    const PIECE_ROWS: usize = 4096, small = 2;
}

pub(crate) struct Running {
    pub(crate) statement: Arc<Statement>,
    /// Computes the rows that are not on the tape yet; `None` once there are no more.
    execution: Option<Execution>,
    /// At READ COMMITTED, the snapshot of the execution. Each later statement gives the transaction a new one.
    snapshot: Option<Timestamp>,
    /// Stands between the execution and the tape, if the query's calls are postponed.
    pub(super) waiting: Option<Box<Waiting>>,
    /// The error that has ended the execution. It is raised when the rows before it have been fetched.
    error: Option<SqlError>,
    tape: Tape,
    /// The number of the current row; 0 is before the first, and one more than there are is behind the last.
    at: u64,
    /// The rows up to `at` that it has [skipped](meridian_exec::CursorScan::skips). An absolute position does not count them.
    skipped: u64,
    /// Whether it can go back; `None` if it can until [`BEHIND_BYTES_MAX`].
    scroll: Option<bool>,
    /// The number of the first key column. These come behind the columns that the client sees.
    first_key: Option<usize>,
    /// Has the key of the last row that was passed.
    place: CursorPlace,
    pub(super) readers: Readers,
    /// The number of batches whose functions have written rows.
    pub(crate) writing_batches: u32,
    /// An estimate for the batches that suspended operators hold.
    pub(crate) batch_bytes: usize,
    /// Holds off the schema changes that would spoil the rows yet to compute.
    pub(crate) reliance: Option<Arc<Reliance>>,
}

/// A position among rows that are all on the tape.
pub(crate) struct Position {
    at: u64,
    skipped: u64,
    place: CursorPlace,
}

pub(super) fn batch_of(
    statement: &Statement,
    rows: impl Iterator<Item = Vec<Datum>>,
) -> Result<Batch, SqlError> {
    let types = statement.planned.columns.iter().flat_map(|columns| columns.iter()).map(|c| &c.ty);
    let mut batch = Batch::with_capacity(types, 0);
    for row in rows {
        batch.push_with(|columns| {
            columns.iter_mut().zip(&row).for_each(|(column, value)| column.push_ref(value));
            Ok::<(), SqlError>(())
        })?;
    }
    Ok(batch)
}

/// `true` if a query has made all of its calls when it gives its first row.
fn calls_before_first_row(plan: &Plan) -> bool {
    match &plan.op {
        Operator::Values { rows } => rows.len() == 1,
        Operator::TableFunction(_) => true,
        Operator::Project { input, exprs } if !exprs.iter().any(Expr::has_effects) => {
            calls_before_first_row(input)
        }
        Operator::Project { input, .. } => matches!(&input.op, Operator::Values { rows } if rows.len() == 1),
        _ => false,
    }
}

/// A value that changes whenever the transaction of a statement writes.
fn written(statement: &Statement) -> impl PartialEq + use<> {
    (statement.txn.written_bytes(), statement.deferred.footprint(|footprint| footprint.writes))
}

impl Running {
    fn new(statement: Arc<Statement>, place: CursorPlace, scroll: Option<bool>) -> Self {
        let columns = statement.planned.columns.as_deref().unwrap_or_default();
        let first_key = columns.iter().position(|c| c.name.starts_with(KEY_COLUMN));
        let tape = Tape::new(&statement);
        Running {
            statement,
            execution: None,
            snapshot: None,
            waiting: None,
            error: None,
            tape,
            at: 0,
            skipped: 0,
            scroll,
            first_key,
            place,
            readers: Readers::default(),
            writing_batches: 0,
            batch_bytes: 0,
            reliance: None,
        }
    }

    /// Stands before the first row of a query that has started.
    pub(crate) fn of(
        statement: Arc<Statement>,
        source: Source,
        place: CursorPlace,
        scroll: Option<bool>,
    ) -> Self {
        match source {
            Source::Tree(execution) => {
                let snapshot = statement_snapshot(&*statement.txn);
                Running { execution: Some(execution), snapshot, ..Running::new(statement, place, scroll) }
            }
            Source::Point { rows, .. } => {
                place.scan.iter().for_each(|scan| scan.note_read(&statement));
                let mut running = Running::over(statement, rows.unwrap_or_default(), (0, place), scroll);
                running.readers.note(&running.statement.planned, &running.statement);
                running
            }
        }
    }

    /// Stands at a place among rows that are all there.
    pub(crate) fn over(
        statement: Arc<Statement>,
        rows: Batch,
        (at, place): (u64, CursorPlace),
        scroll: Option<bool>,
    ) -> Self {
        let mut running =
            Running { at, batch_bytes: rows.heap_size(), ..Running::new(statement, place, scroll) };
        running.tape.replace(rows);
        running
    }

    /// Stands where a routine has left its cursor.
    pub(crate) fn of_cursor(statement: Arc<Statement>, cursor: Cursor) -> Result<Self, SqlError> {
        let rows = batch_of(&statement, cursor.rows())?;
        let mut running =
            Running::over(statement, rows, (cursor.at as u64, cursor.place()), Some(cursor.scrolls));
        running.readers.clone_from(cursor.readers());
        if let (Some((postponed, rows)), StatementPlan::Query(plan)) =
            (cursor.waiting(), &running.statement.planned.plan)
        {
            let mut batch = Batch::with_capacity(plan.types.iter(), rows.len());
            rows.iter().for_each(|row| batch.push_row(row));
            running.batch_bytes += batch.heap_size();
            running.postpone(postponed).refill(batch);
        }
        Ok(running)
    }

    /// Adds the calls that were taken out of its query.
    pub(super) fn postpone(&mut self, postponed: Postponed) -> &mut Waiting {
        self.waiting.insert(Box::new(Waiting::new(self.statement.clone(), postponed)))
    }

    /// `true` if it has read rows whose calls are yet to be made.
    pub(crate) fn has_calls_left(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| !waiting.is_empty())
    }

    /// `true` if all rows of its query are on the tape.
    pub(crate) fn is_complete(&self) -> bool {
        !self.is_reading() && !self.has_calls_left() && self.error.is_none()
    }

    pub(crate) fn is_scrollable(&self) -> bool {
        self.scroll != Some(false)
    }

    /// `true` if it has rows yet to compute.
    pub(crate) fn is_reading(&self) -> bool {
        self.execution.is_some()
    }

    /// `true` if a conflict has ended the execution. Only a new attempt of the transaction computes the other rows.
    pub(crate) fn has_met_conflict(&self) -> bool {
        self.error.as_ref().is_some_and(is_retry)
    }

    /// The number of the current row.
    pub(crate) fn position(&self) -> u64 {
        self.at
    }

    pub(crate) fn mark(&self) -> Position {
        Position { at: self.at, skipped: self.skipped, place: self.place() }
    }

    pub(crate) fn rewind(&mut self, Position { at, skipped, place }: Position) {
        (self.at, self.skipped, self.place) = (at, skipped, place);
    }

    pub(crate) fn is_at_start(&self) -> bool {
        self.at == 0
    }

    pub(crate) fn has_computed_rows(&self) -> bool {
        self.tape.count() > 0
    }

    /// `true` if it has computed rows that are not fetched yet.
    pub(crate) fn is_ahead(&self) -> bool {
        self.at < self.tape.count() || self.has_calls_left()
    }

    pub(crate) fn is_on_row(&self) -> bool {
        (1..=self.tape.count()).contains(&self.at)
    }

    pub(crate) fn has_keys(&self) -> bool {
        self.place.scan.is_some()
    }

    /// The position, for `WHERE CURRENT OF`.
    pub(crate) fn place(&self) -> CursorPlace {
        CursorPlace {
            scan: self.place.scan.clone(),
            key: self.place.key.clone().filter(|_| self.is_on_row()),
        }
    }

    /// The next rows for the tape. Postponed calls are made for `most` of them at most.
    async fn compute(&mut self, most: u64) -> Result<Option<Batch>, SqlError> {
        loop {
            if let Some(waiting) = self.waiting.as_mut().filter(|waiting| !waiting.is_empty()) {
                let rows = Box::pin(waiting.complete(most)).await;
                if waiting.has_ended() {
                    // An error behind the LIMIT is none of the query's, but a conflict still concerns the transaction.
                    let conflict = self.error.take().filter(is_retry);
                    (self.waiting, self.execution, self.error) = (None, None, conflict);
                }
                if let Err(e) = &rows {
                    (self.waiting, self.execution, self.error) = (None, None, Some(e.clone()));
                }
                if rows.as_ref().is_ok_and(Batch::is_empty) {
                    continue;
                }
                return rows.map(Some);
            }
            let Some(batch) = self.read().await? else {
                self.waiting = None;
                return Ok(None);
            };
            let Some(waiting) = &mut self.waiting else { return Ok(Some(batch)) };
            waiting.refill(batch);
            if self.reads_before_calls() {
                while self.is_reading() {
                    Box::pin(self.keep_batch()).await?;
                }
            }
        }
    }

    /// `true` if the query must have read all its rows before a postponed call writes.
    fn reads_before_calls(&self) -> bool {
        let planned = &self.statement.planned;
        planned.runs_routines && !planned.is_read_only && !self.statement.writes_while_reading()
    }

    /// The next rows of the execution.
    async fn read(&mut self) -> Result<Option<Batch>, SqlError> {
        let Some(execution) = &mut self.execution else { return self.error.clone().map_or(Ok(None), Err) };
        let statement = &self.statement;
        let before = statement.planned.calls_volatile.then(|| written(statement));
        let present = statement.txn.swap_snapshot(self.snapshot);
        let rows = execution.next().await;
        execution.leave_place();
        self.readers.note(&statement.planned, statement);
        if before.is_some_and(|before| before != written(statement)) {
            self.writing_batches = self.writing_batches.saturating_add(1);
        }
        match &rows {
            Ok(Some(batch)) => {
                self.batch_bytes = BATCHES_HELD * batch.heap_size();
                self.place.scan.iter().for_each(|scan| scan.note_read(statement));
            }
            Ok(None) => (self.execution, self.batch_bytes) = (None, self.batch_bytes / BATCHES_HELD),
            // The operators cannot go on after an error, and would seem to have no more rows.
            Err(e) => (self.execution, self.error) = (None, Some(e.clone())),
        }
        self.snapshot = match present == self.snapshot {
            true => statement_snapshot(&*statement.txn),
            false => statement.txn.swap_snapshot(present),
        };
        // Postponed calls may still read at the sight.
        if self.execution.is_none() && self.waiting.is_none() {
            statement.close_sight();
        }
        rows
    }

    /// Computes all rows that are left.
    pub(crate) async fn finish(&mut self) -> Result<(), SqlError> {
        while let Some(batch) = self.compute(u64::MAX).await? {
            self.tape.push(&self.statement, batch).await?;
        }
        Ok(())
    }

    /// Reads all rows that are left. Postponed calls and an error of the query wait for the fetch that reaches them.
    pub(crate) async fn keep(&mut self) -> Result<(), SqlError> {
        self.readers.before_reading_ahead(&self.statement);
        while self.is_reading() {
            if self.waiting.as_ref().is_some_and(|waiting| waiting.overruns_limit())
                && !self.reads_before_calls()
            {
                return Box::pin(self.finish_ahead()).await;
            }
            self.keep_batch().await?;
        }
        Ok(())
    }

    /// Makes the postponed calls before their fetches, so that a LIMIT ends the query. Their error waits for its fetch.
    async fn finish_ahead(&mut self) -> Result<(), SqlError> {
        let before = written(&self.statement);
        let outcome = self.finish().await;
        if before != written(&self.statement) {
            self.writing_batches = self.writing_batches.saturating_add(1);
        }
        match outcome {
            Err(e) if is_transient(&e) || self.error.is_none() => Err(e),
            _ => Ok(()),
        }
    }

    async fn keep_batch(&mut self) -> Result<(), SqlError> {
        match self.read().await {
            Ok(Some(batch)) => match &mut self.waiting {
                Some(waiting) => waiting.push(&self.statement, batch).await?,
                None => self.tape.push(&self.statement, batch).await?,
            },
            Ok(None) => {}
            Err(e) if is_transient(&e) => return Err(e),
            Err(_) => {}
        }
        Ok(())
    }

    /// Ends a first fetch. Drivers fetch one row to get a lone result and never come back, so this finds the end of a
    /// function's call. A query that locks rows is not read ahead, because that could wait. Nor is one whose next
    /// row would make calls. It does not matter whether there is a reliance, which a replay may lack.
    pub(crate) async fn end_reliance_if_done(&mut self) -> Result<(), SqlError> {
        let planned = &self.statement.planned;
        let has_called_all =
            matches!(&planned.plan, StatementPlan::Query(plan) if calls_before_first_row(plan));
        let may_read_ahead = planned.writes_by_calls && (self.waiting.is_some() || has_called_all);
        if may_read_ahead && self.tape.count() == 1 && !self.has_calls_left() {
            self.keep_batch().await?;
        }
        if !self.is_reading() && !self.has_calls_left() {
            self.reliance = None;
        }
        Ok(())
    }

    /// Goes to a row, or behind the last one if there are fewer. Returns whether the row exists. The fetch takes so many
    /// `further` rows behind it, whose calls may be made too.
    async fn go(&mut self, row: u64, further: u64) -> Result<bool, SqlError> {
        while self.tape.count() < row
            && let Some(batch) = self.compute((row - self.tape.count()).saturating_add(further)).await?
        {
            if self.scroll.is_none() && self.tape.bytes() > BEHIND_BYTES_MAX {
                self.scroll = Some(false);
            }
            match self.is_scrollable() {
                true => self.tape.push(&self.statement, batch).await?,
                false => self.tape.replace(batch),
            }
        }
        self.at = row.min(self.tape.count() + 1);
        Ok(self.is_on_row())
    }

    /// `true` for a cursor that locks its rows, and so skips those that its transaction has changed.
    fn may_skip(&self) -> bool {
        self.place.scan.as_ref().is_some_and(|scan| scan.locks())
    }

    /// Goes on from the current row to the first that is not skipped. Returns how many rows in a row it can give from
    /// there, `most` at most, and 0 at the end.
    async fn skip_changed(&mut self, most: u64) -> Result<u64, SqlError> {
        let (Some(scan), Some(first_key)) = (self.place.scan.clone(), self.first_key) else {
            return Ok(most);
        };
        let statement = self.statement.clone();
        loop {
            let (batch, first) = self.tape.find(&statement, self.at - 1).await?;
            let is_given = |row: &usize| {
                let key: Vec<_> =
                    (first_key..batch.columns().len()).map(|column| batch.get(column, *row)).collect();
                !scan.skips(&statement, &key)
            };
            let given = (first..batch.len()).take(most as usize).take_while(is_given).count();
            if given > 0 {
                return Ok(given as u64);
            }
            self.skipped += 1;
            if !self.go(self.at + 1, 0).await? {
                return Ok(0);
            }
        }
    }

    /// Passes some rows in one direction, `most` at most, and returns them as the client sees them. `None` at the end.
    pub(crate) async fn next(&mut self, is_forward: bool, most: u64) -> Result<Option<Batch>, SqlError> {
        let row = if is_forward { self.at + 1 } else { self.at.saturating_sub(1) };
        if !self.go(row, most.saturating_sub(1)).await? {
            return Ok(None);
        }
        let most =
            if is_forward && self.may_skip() { Box::pin(self.skip_changed(most)).await? } else { most };
        if most == 0 {
            return Ok(None);
        }
        let (batch, first) = self.tape.find(&self.statement, self.at - 1).await?;
        let there = if is_forward { batch.len() - first } else { first + 1 };
        let places =
            (0..most.min(there as u64) as usize).map(|n| if is_forward { first + n } else { first - n });
        let rows = PIECE_ROWS.cap(places.len());
        let count = batch.rows_within(places.take(rows).map(|at| Some(at as u32)), PIECE_BYTES.get());
        if count < rows {
            PIECE_BYTES.note_crossing();
        }
        let rows = if is_forward {
            self.at += count as u64 - 1;
            batch.slice(first..first + count)
        } else {
            self.at -= count as u64 - 1;
            batch.gather(&(0..=first as u32).rev().take(count).collect::<Vec<_>>())
        };
        let Some(first_key) = self.first_key else { return Ok(Some(rows)) };
        self.place.key =
            Some((first_key..rows.columns().len()).map(|column| rows.get(column, count - 1)).collect());
        Ok(Some(rows.project(&(0..first_key).collect::<Vec<_>>())))
    }

    /// Passes `most` rows at most, and returns them for another portal to send.
    pub(crate) async fn set_aside(&mut self, is_forward: bool, mut most: u64) -> Result<Running, SqlError> {
        let mut passed = Running::new(self.statement.clone(), CursorPlace::default(), Some(false));
        passed.first_key = None;
        while most > 0
            && let Some(rows) = self.next(is_forward, most).await?
        {
            most -= rows.len() as u64;
            passed.tape.push(&self.statement, rows).await?;
        }
        Ok(passed)
    }

    /// Goes to where a FETCH begins. Returns whether it then moves forward, and over how many rows.
    pub(crate) async fn aim(&mut self, direction: FetchDirection) -> Result<(bool, u64), SqlError> {
        use FetchDirection as D;
        let direction = match direction {
            D::Absolute(n @ 1..) => D::Absolute(n.saturating_add_unsigned(self.skipped)),
            other => other,
        };
        let row = match direction {
            D::All => return Ok((true, u64::MAX)),
            D::Forward(n @ 1..) => return Ok((true, n.unsigned_abs())),
            D::Forward(0) | D::Relative(0) if !self.is_on_row() => return Ok((true, 0)),
            D::Absolute(0) if self.at == 0 => return Ok((true, 0)),
            D::Relative(n @ 1..) => self.at.saturating_add_signed(n),
            D::Absolute(n @ 1..) if n.unsigned_abs() > self.at.min(self.tape.count()) => n.unsigned_abs(),
            _ if !self.is_scrollable() => return Err(only_forward()),
            D::AllBackward => return Ok((false, u64::MAX)),
            D::Forward(0) => self.at,
            D::Forward(n) => return Ok((false, n.unsigned_abs())),
            D::Relative(n) => self.at.saturating_add_signed(n),
            D::Absolute(n @ 0..) => n.unsigned_abs(),
            D::Absolute(n) => {
                self.finish().await?;
                (self.tape.count() + 1).saturating_add_signed(n)
            }
        };
        if self.may_skip() && row > self.at {
            let mut left = row - 1 - self.at;
            while left > 0
                && let Some(passed) = Box::pin(self.next(true, left)).await?
            {
                left -= passed.len() as u64;
            }
        } else {
            self.go(row.saturating_sub(1), 0).await?;
        }
        Ok((true, row.min(1)))
    }
}
