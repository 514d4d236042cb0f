//! Calls with effects in the select list and the last conditions of a cursor, a portal or a loop. As in PostgreSQL, each is
//! made when a fetch reaches its row. [`super::split`] chooses them.
//!
//! The rest of the query may run ahead, so that the rows are those of its snapshot. The column of a postponed expression
//! holds the expression's inputs until then.

use std::sync::Arc;

use meridian_datum::{Datum, RecordValue, Result, SqlError};
use meridian_plan::Expr;
use parking_lot::Mutex;

use super::Cursor;
use super::split::shown_columns;
use super::steps::Run;
use crate::Statement;
use crate::eval::Row;

/// The postponed expressions of a cursor, and the rows for which they are computed.
#[derive(Clone, Debug)]
pub struct Postponed {
    /// A row has to pass these first. Their inputs are among those of the first column.
    pub(super) conditions: Arc<[Expr]>,
    /// Each with its column.
    pub(super) exprs: Arc<[(usize, Expr)]>,
    /// The volatile `exprs` still wait if the conditions [can't](super::untested).
    pub(super) calls_wait_alone: bool,
    /// The copies of a cursor in savepoints share the rows. Only the first `count` belong to this copy.
    computed: Arc<Mutex<Computed>>,
    pub(super) count: usize,
    /// How many of the query's rows this copy has computed or rejected.
    tested: usize,
    /// The size of the rows that this copy has computed.
    pub(super) bytes: usize,
}

/// The work of the latest copy of a cursor.
#[derive(Debug, Default)]
struct Computed {
    /// Each with its number among the query's rows.
    rows: Vec<(usize, Vec<Datum>)>,
    tested: usize,
}

impl Postponed {
    pub(super) fn new(conditions: Vec<Expr>, exprs: Vec<(usize, Expr)>, calls_wait_alone: bool) -> Self {
        let (conditions, exprs) = (conditions.into(), exprs.into());
        Postponed {
            conditions,
            exprs,
            calls_wait_alone,
            computed: Arc::default(),
            count: 0,
            tested: 0,
            bytes: 0,
        }
    }

    /// `true` if it may reject some of the query's rows.
    pub(super) fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Replaces the inputs in a portal's next row by the values of the postponed expressions. Returns `false` if a condition
    /// rejects the row.
    ///
    /// # Errors
    /// Those of the calls, and 53200.
    pub async fn complete(&mut self, stmt: &Statement, row: &mut [Datum]) -> Result<bool> {
        // A savepoint may bring back the routine's cursor that the portal began as, which must not repeat the calls.
        let is_shared = Arc::strong_count(&self.computed) > 1;
        for condition in self.conditions.iter() {
            let holds = stmt.ctx().value(condition, Row::Values(inputs_in(&row[0])?)).await?;
            if holds.expect_bool() != Some(true) {
                if is_shared {
                    self.push(None);
                }
                return Ok(false);
            }
        }
        for (at, e) in self.exprs.iter() {
            let value = stmt.ctx().value(e, Row::Values(inputs_in(&row[*at])?)).await?;
            row[*at] = value;
        }
        if is_shared {
            self.push(Some(row[..shown_columns(&stmt.planned)].to_vec()));
            stmt.memory.check(self.bytes)?;
        }
        Ok(true)
    }

    /// Notes the result of the query's next row; `None` if that is rejected.
    fn push(&mut self, row: Option<Vec<Datum>>) {
        let mut computed = self.computed.lock();
        computed.rows.truncate(self.count);
        if let Some(row) = row {
            self.bytes += super::cursors::bytes_of(std::slice::from_ref(&row));
            computed.rows.push((self.tested, row));
            self.count += 1;
        }
        self.tested += 1;
        computed.tested = self.tested;
    }

    /// A row that has been computed, counted from 0.
    pub(super) fn row(&self, at: usize) -> Option<Vec<Datum>> {
        self.computed.lock().rows[..self.count].get(at).map(|(_, row)| row.clone())
    }

    /// The number that a row of the cursor has among the query's rows.
    pub(super) fn origin(&self, at: usize) -> Option<usize> {
        if !self.has_conditions() {
            return Some(at);
        }
        self.computed.lock().rows[..self.count].get(at).map(|(origin, _)| *origin)
    }

    /// Takes the first rows as computed, as far as a later copy has computed them.
    pub(super) fn catch_up(&mut self, count: usize) {
        if count > self.count {
            let computed = self.computed.lock();
            self.count = self.count.max(count.min(computed.rows.len()));
            self.tested = computed.rows.get(count - 1).map_or(computed.tested, |(origin, _)| origin + 1);
        }
    }
}

/// The inputs of a postponed expression, which its column holds.
fn inputs_in(column: &Datum) -> Result<&RecordValue> {
    match column {
        Datum::Record(inputs) => Ok(inputs),
        _ => Err(SqlError::internal("the inputs of a postponed expression are a row")),
    }
}

impl Cursor {
    /// Its postponed expressions, and the rows that wait for them, with all columns that the query has.
    pub fn waiting(&self) -> Option<(Postponed, Vec<Vec<Datum>>)> {
        let postponed = self.postponed.clone()?;
        let rows =
            (postponed.tested..).map_while(|at| Some(self.with_key(self.row_as_read(at)?, at))).collect();
        Some((postponed, rows))
    }
}

impl Run<'_, '_> {
    /// Replaces the inputs in a row by the values of the postponed expressions. `None` if a condition rejects the row.
    pub(super) async fn complete_row(
        &mut self,
        postponed: &Postponed,
        mut row: Vec<Datum>,
    ) -> Result<Option<Vec<Datum>>> {
        self.read_ahead().await?;
        self.is_stale = true;
        for condition in postponed.conditions.iter() {
            let holds = self.host.compute(condition, Row::Values(inputs_in(&row[0])?)).await?;
            if holds.expect_bool() != Some(true) {
                self.host.statement().checkpoint().await?;
                return Ok(None);
            }
        }
        for (at, e) in postponed.exprs.iter() {
            let value = self.host.compute(e, Row::Values(inputs_in(&row[*at])?)).await?;
            row[*at] = value;
        }
        Ok(Some(row))
    }

    /// Computes the postponed expressions of a cursor's first rows.
    pub(super) async fn compute_postponed(&mut self, name: &str, count: usize) -> Result<()> {
        while let Some((mut postponed, row)) = self.cursors(|cursors| {
            let cursor = cursors.open.get(name)?;
            let postponed = cursor.postponed.clone().filter(|postponed| postponed.count < count)?;
            cursor.row_as_read(postponed.tested).map(|row| (postponed, row))
        }) {
            let row = self.complete_row(&postponed, row).await?;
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
