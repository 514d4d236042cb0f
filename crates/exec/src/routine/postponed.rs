//! Calls with effects in the last operators of a cursor, a portal or a loop. As in PostgreSQL, each is made when a fetch
//! reaches its row. [`super::split`] chooses them.
//!
//! The rest of the query may run ahead, so that the rows are those of its snapshot. Until a row is fetched, its first column
//! holds the inputs of the postponed operators. Only the key columns of a cursor have their values.

use std::sync::Arc;

use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::Expr;
use parking_lot::Mutex;

use super::Cursor;
use super::steps::Run;
use crate::Statement;
use crate::eval::Row;

/// The most rows that wait under a LIMIT, in bytes. The query may need few of them, and can't know how many.
const LIMITED_BYTES_MAX: usize = 1 << 20;

/// A postponed operator.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// Rejects a row unless the condition is true.
    Test(Expr),
    /// Replaces the row's values.
    Compute(Vec<Expr>),
    /// Rejects the first `skipped` rows that reach it, and ends the query with the `last`. That is `u64::MAX` without LIMIT.
    Limit { skipped: u64, last: u64 },
}

impl Stage {
    pub(super) fn rejects(&self) -> bool {
        !matches!(self, Stage::Compute(_))
    }

    pub(super) fn exprs(&self) -> &[Expr] {
        match self {
            Stage::Test(condition) => std::slice::from_ref(condition),
            Stage::Compute(list) => list,
            Stage::Limit { .. } => &[],
        }
    }

    pub(super) fn exprs_mut(&mut self) -> &mut [Expr] {
        match self {
            Stage::Test(condition) => std::slice::from_mut(condition),
            Stage::Compute(list) => list,
            Stage::Limit { .. } => &mut [],
        }
    }
}

/// The postponed operators of a cursor, and the rows that have passed them.
#[derive(Clone, Debug)]
pub struct Postponed {
    pub(super) stages: Arc<[Stage]>,
    /// The number of columns that the stages fill in. Those of a cursor's keys follow.
    pub(super) shown: usize,
    /// The volatile items of the last stage still wait if the conditions [can't](super::untested).
    pub(super) calls_wait_alone: bool,
    /// The copies of a cursor in savepoints share the rows. Only the first `count` belong to this copy.
    computed: Arc<Mutex<Computed>>,
    pub(super) count: usize,
    progress: Progress,
    /// The size of the rows that this copy has computed.
    pub(super) bytes: usize,
}

/// How far a copy of a cursor has got.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// How many of the query's rows it has computed or rejected.
    tested: usize,
    /// By stage, how many rows have reached a limit. It ends at the last limit that has seen a row.
    reached: Vec<u64>,
}

/// The work of the latest copy of a cursor.
#[derive(Debug, Default)]
struct Computed {
    /// Each with the progress just after it.
    rows: Vec<(Progress, Vec<Datum>)>,
    progress: Progress,
}

impl Postponed {
    pub(super) fn new(stages: Vec<Stage>, shown: usize, calls_wait_alone: bool) -> Self {
        Postponed {
            stages: stages.into(),
            shown,
            calls_wait_alone,
            computed: Arc::default(),
            count: 0,
            progress: Progress::default(),
            bytes: 0,
        }
    }

    /// `true` if it may reject some of the query's rows.
    pub(super) fn rejects(&self) -> bool {
        self.stages.iter().any(Stage::rejects)
    }

    /// The most rows that its limits let pass; `None` if there is no LIMIT.
    pub(super) fn limit(&self) -> Option<u64> {
        let count = |stage: &Stage| match stage {
            Stage::Limit { skipped, last } if *last < u64::MAX => Some(last - skipped),
            _ => None,
        };
        self.stages.iter().filter_map(count).min()
    }

    /// `true` if rows of this size are too many to read for a LIMIT that may need few of them. They are then tested at once.
    pub fn overruns_limit(&self, bytes: usize) -> bool {
        bytes > LIMITED_BYTES_MAX && self.limit().is_some()
    }

    /// `true` if a LIMIT has ended the query, so that no further row may be completed.
    pub fn has_ended(&self) -> bool {
        let mut counts = self.stages.iter().zip(&self.progress.reached);
        counts.any(|(stage, reached)| matches!(stage, Stage::Limit { last, .. } if reached >= last))
    }

    /// Applies a stage to a row's `values`, given the `results` of its expressions. Returns `false` if it rejects the row.
    fn apply(&mut self, at: usize, results: Vec<Datum>, values: &mut Vec<Datum>) -> bool {
        match &self.stages[at] {
            Stage::Test(_) => results[0].expect_bool() == Some(true),
            Stage::Compute(_) => {
                *values = results;
                true
            }
            Stage::Limit { skipped, .. } => {
                let reached = &mut self.progress.reached;
                reached.resize(reached.len().max(at + 1), 0);
                reached[at] += 1;
                reached[at] > *skipped
            }
        }
    }

    /// Takes a portal's next row through the stages, and fills in its columns. Returns `false` if the row is rejected.
    ///
    /// # Errors
    /// Those of the calls, and 53200.
    pub async fn complete(&mut self, stmt: &Statement, row: &mut [Datum]) -> Result<bool> {
        // A savepoint may bring back the routine's cursor that the portal began as, which must not repeat the calls.
        let is_shared = Arc::strong_count(&self.computed) > 1;
        let (stages, mut values) = (self.stages.clone(), inputs_in(&row[0])?);
        for (at, stage) in stages.iter().enumerate() {
            let mut results = Vec::with_capacity(stage.exprs().len());
            for e in stage.exprs() {
                results.push(match e {
                    Expr::Column { index, .. } => values[*index].clone(),
                    _ => stmt.ctx().value(e, Row::Values(&values)).await?,
                });
            }
            if !self.apply(at, results, &mut values) {
                if is_shared {
                    self.push(None);
                }
                return Ok(false);
            }
        }
        row[..self.shown].swap_with_slice(&mut values[..self.shown]);
        if is_shared {
            self.push(Some(row[..self.shown].to_vec()));
            stmt.memory.check(self.bytes)?;
        }
        Ok(true)
    }

    /// Notes the result of the query's next row; `None` if that is rejected.
    fn push(&mut self, row: Option<Vec<Datum>>) {
        let mut computed = self.computed.lock();
        computed.rows.truncate(self.count);
        self.progress.tested += 1;
        if let Some(row) = row {
            self.bytes += super::cursors::bytes_of(std::slice::from_ref(&row));
            computed.rows.push((self.progress.clone(), row));
            self.count += 1;
        }
        computed.progress = self.progress.clone();
    }

    /// A row that has been computed, counted from 0.
    pub(super) fn row(&self, at: usize) -> Option<Vec<Datum>> {
        self.computed.lock().rows[..self.count].get(at).map(|(_, row)| row.clone())
    }

    /// The number that a row of the cursor has among the query's rows.
    pub(super) fn origin(&self, at: usize) -> Option<usize> {
        if !self.rejects() {
            return Some(at);
        }
        self.computed.lock().rows[..self.count].get(at).map(|(progress, _)| progress.tested - 1)
    }

    /// Takes the first rows as computed, as far as a later copy has computed them.
    pub(super) fn catch_up(&mut self, count: usize) {
        if count > self.count {
            let computed = self.computed.lock();
            self.count = self.count.max(count.min(computed.rows.len()));
            let progress = computed.rows.get(count - 1).map_or(&computed.progress, |(progress, _)| progress);
            self.progress = progress.clone();
        }
    }
}

/// The inputs of the stages, which the first column of a waiting row holds.
fn inputs_in(column: &Datum) -> Result<Vec<Datum>> {
    match column {
        Datum::Record(inputs) => Ok(inputs.to_vec()),
        _ => Err(SqlError::internal("the inputs of a postponed operator are a row")),
    }
}

impl Cursor {
    /// Its postponed operators, and the rows that wait for them, with all columns that the query has.
    pub fn waiting(&self) -> Option<(Postponed, Vec<Vec<Datum>>)> {
        let postponed = self.postponed.clone().filter(|postponed| !postponed.has_ended())?;
        let first = postponed.progress.tested;
        let rows = (first..).map_while(|at| Some(self.with_key(self.row_as_read(at)?, at))).collect();
        Some((postponed, rows))
    }
}

impl Run<'_, '_> {
    /// Takes the query's next row through the stages, and fills in its columns. `None` if the row is rejected.
    pub(super) async fn complete_row(
        &mut self,
        postponed: &mut Postponed,
        mut row: Vec<Datum>,
    ) -> Result<Option<Vec<Datum>>> {
        self.read_ahead().await?;
        self.is_stale = true;
        let (stages, mut values) = (postponed.stages.clone(), inputs_in(&row[0])?);
        for (at, stage) in stages.iter().enumerate() {
            let mut results = Vec::with_capacity(stage.exprs().len());
            for e in stage.exprs() {
                results.push(match e {
                    Expr::Column { index, .. } => values[*index].clone(),
                    _ => self.host.compute(e, Row::Values(&values)).await?,
                });
            }
            if !postponed.apply(at, results, &mut values) {
                self.host.statement().checkpoint().await?;
                return Ok(None);
            }
        }
        row[..postponed.shown].swap_with_slice(&mut values[..postponed.shown]);
        Ok(Some(row))
    }

    /// Completes the first rows of a cursor.
    pub(super) async fn compute_postponed(&mut self, name: &str, count: usize) -> Result<()> {
        while let Some((mut postponed, row)) = self.cursors(|cursors| {
            let cursor = cursors.open.get(name)?;
            let is_due = |postponed: &Postponed| postponed.count < count && !postponed.has_ended();
            let postponed = cursor.postponed.clone().filter(is_due)?;
            cursor.row_as_read(postponed.progress.tested).map(|row| (postponed, row))
        }) {
            let row = self.complete_row(&mut postponed, row).await?;
            self.hold(row.as_slice())?;
            postponed.push(row);
            self.cursors(|cursors| {
                if let Some(cursor) = cursors.open.get_mut(name) {
                    cursor.advance(postponed);
                }
            });
        }
        Ok(())
    }
}
