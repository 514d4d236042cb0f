//! Calls with effects in the select list of a cursor, a portal or a loop. As in PostgreSQL, each is made when its row is
//! fetched.
//!
//! The rest of the query may run ahead, so that the rows are those of its snapshot. The column of a postponed expression
//! holds the expression's inputs until then.

use std::sync::Arc;

use meridian_catalog::RoutineVolatility;
use meridian_datum::{DataType, Datum, RecordValue, Result, SqlError};
use meridian_plan::routine::KEY_COLUMN;
use meridian_plan::{CommandTag, Expr, Operator, Plan, PlannedStatement, StatementPlan};
use parking_lot::Mutex;

use super::Cursor;
use super::steps::Run;
use crate::Statement;
use crate::eval::Row;

/// The postponed expressions of a cursor, and the rows for which they are computed.
#[derive(Clone, Debug)]
pub struct Postponed {
    /// Each with its column.
    exprs: Arc<[(usize, Expr)]>,
    /// The copies of a cursor in savepoints share the rows. Only the first `count` belong to this copy.
    rows: Arc<Mutex<Vec<Vec<Datum>>>>,
    count: usize,
    /// The size of the rows that this copy has computed.
    pub(super) bytes: usize,
}

impl Postponed {
    /// Takes the volatile expressions out of a query's select list. `None` if they have no effects, or can't wait.
    pub fn split(planned: &PlannedStatement, params: &[Datum]) -> Option<(PlannedStatement, Postponed)> {
        let StatementPlan::Query(plan) = &planned.plan else { return None };
        let (_, exprs) = select_list(plan)?;
        let is_shared = |e: &Expr| matches!(e, Expr::Shared { id, .. } if *id >= Expr::SHARED_BY_LIST);
        let is_tied = |e: &Expr| e.is_volatile() && (e.has_subquery() || e.any(&mut |part| is_shared(part)));
        if !exprs.iter().any(Expr::has_effects) || exprs.iter().any(is_tied) {
            return None;
        }
        let (mut rest, mut postponed) = (planned.clone(), Vec::new());
        let StatementPlan::Query(plan) = &mut rest.plan else { return None };
        take_calls(plan, params, &mut postponed);
        Some((rest, Postponed { exprs: postponed.into(), rows: Arc::default(), count: 0, bytes: 0 }))
    }

    /// `true` if a query gives the same values when its calls wait, and so come after all its other work and after the
    /// writes of its reader.
    pub fn suits(planned: &PlannedStatement) -> bool {
        let StatementPlan::Query(plan) = &planned.plan else { return false };
        let Some((input, exprs)) = select_list(plan) else { return false };
        // The other items are computed first, and a cast, a function or a subquery may read a setting that a call makes.
        let is_computed_first = |e: &Expr| {
            !e.is_volatile() && !matches!(e, Expr::Column { .. } | Expr::Const(..) | Expr::Param { .. })
        };
        let would_notice = |e: &Expr| {
            e.any(&mut |part| match part {
                Expr::Session { function, .. } => !function.is_volatile(),
                Expr::Routine { routine, .. } => {
                    routine.desc.volatility == RoutineVolatility::Stable && e.is_volatile()
                }
                _ => false,
            })
        };
        (planned.has_effects || planned.calls_volatile)
            && planned.tag == CommandTag::Select
            && !planned.writes_in_with
            && !input.has_effects()
            && !exprs.iter().any(would_notice)
            && !exprs.iter().any(is_computed_first)
    }

    /// Replaces the inputs in a portal's next row by the values of the postponed expressions.
    ///
    /// # Errors
    /// Those of the calls, and 53200.
    pub async fn complete(&mut self, stmt: &Statement, row: &mut [Datum]) -> Result<()> {
        for (at, e) in self.exprs.iter() {
            let inputs = inputs_in(&mut row[*at])?;
            row[*at] = stmt.ctx().value(e, Row::Values(&inputs)).await?;
        }
        // A savepoint may bring back the routine's cursor that the portal began as, which must not repeat the calls.
        if Arc::strong_count(&self.rows) > 1 {
            let columns = stmt.planned.columns.as_deref().unwrap_or_default();
            let shown = columns.iter().take_while(|column| !column.name.starts_with(KEY_COLUMN)).count();
            self.push(row[..shown].to_vec());
            stmt.memory.check(self.bytes)?;
        }
        Ok(())
    }

    fn push(&mut self, row: Vec<Datum>) {
        self.bytes += super::cursors::bytes_of(std::slice::from_ref(&row));
        let mut rows = self.rows.lock();
        rows.truncate(self.count);
        rows.push(row);
        self.count += 1;
    }

    /// A row that has been computed, counted from 0.
    pub(super) fn row(&self, at: usize) -> Option<Vec<Datum>> {
        self.rows.lock()[..self.count].get(at).cloned()
    }

    /// Takes the first rows as computed, as far as a later copy has computed them.
    pub(super) fn catch_up(&mut self, count: usize) {
        self.count = self.count.max(count.min(self.rows.lock().len()));
    }
}

/// Takes the inputs of a postponed expression out of its column.
fn inputs_in(column: &mut Datum) -> Result<RecordValue> {
    match std::mem::take(column) {
        Datum::Record(inputs) => Ok(inputs),
        _ => Err(SqlError::internal("the inputs of a postponed expression are a row")),
    }
}

impl Cursor {
    /// Its postponed expressions, and the rows that wait for them, with all columns that the query has.
    pub fn waiting(&self) -> Option<(Postponed, Vec<Vec<Datum>>)> {
        let postponed = self.postponed.clone()?;
        let rows =
            (postponed.count..).map_while(|at| Some(self.with_key(self.row_as_read(at)?, at))).collect();
        Some((postponed, rows))
    }
}

/// The input and the expressions that give a query's rows. OFFSET makes calls for rows that it does not give.
fn select_list(plan: &Plan) -> Option<(&Plan, &[Expr])> {
    match &plan.op {
        Operator::Project { input, exprs } => Some((&**input, &exprs[..])),
        Operator::Limit { input, offset: None, .. } => select_list(input),
        _ => None,
    }
}

/// Moves the volatile expressions of a [`select_list`] to `taken`, and leaves their inputs.
fn take_calls(plan: &mut Plan, params: &[Datum], taken: &mut Vec<(usize, Expr)>) {
    match &mut plan.op {
        Operator::Project { exprs, .. } => {
            for (at, e) in exprs.iter_mut().enumerate().filter(|(_, e)| e.is_volatile()) {
                let mut inputs = Vec::new();
                take_inputs(e, params, &mut inputs);
                taken.push((at, std::mem::replace(e, Expr::Row(inputs))));
                Arc::make_mut(&mut plan.types)[at] = DataType::Record;
            }
        }
        Operator::Limit { input, .. } => {
            take_calls(input, params, taken);
            plan.types = Arc::clone(&input.types);
        }
        _ => {}
    }
}

/// Makes an expression one over a row of `inputs`, without parameters.
fn take_inputs(e: &mut Expr, params: &[Datum], inputs: &mut Vec<Expr>) {
    match e {
        Expr::Param { index, ty } => *e = Expr::Const(params[*index].clone(), ty.clone()),
        Expr::Column { ty, .. } => {
            let field = Expr::column(inputs.len(), ty.clone());
            inputs.push(std::mem::replace(e, field));
        }
        _ => e.for_each_child_mut(&mut |child| take_inputs(child, params, inputs)),
    }
}

impl Run<'_, '_> {
    /// Replaces the inputs in a row by the values of the postponed expressions.
    pub(super) async fn complete_row(&mut self, postponed: &Postponed, row: &mut [Datum]) -> Result<()> {
        self.read_ahead().await?;
        self.is_stale = true;
        for (at, e) in postponed.exprs.iter() {
            let inputs = inputs_in(&mut row[*at])?;
            row[*at] = self.host.compute(e, Row::Values(&inputs)).await?;
        }
        Ok(())
    }

    /// Computes the postponed expressions of a cursor's first rows.
    pub(super) async fn compute_postponed(&mut self, name: &str, count: usize) -> Result<()> {
        while let Some((mut postponed, mut row)) = self.cursors(|cursors| {
            let cursor = cursors.open.get(name)?;
            let postponed = cursor.postponed.clone().filter(|postponed| postponed.count < count)?;
            cursor.row_as_read(postponed.count).map(|row| (postponed, row))
        }) {
            self.complete_row(&postponed, &mut row).await?;
            self.hold(std::slice::from_ref(&row))?;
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
