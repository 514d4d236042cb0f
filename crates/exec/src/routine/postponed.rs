//! Calls with effects in the select list of a cursor or a loop. As in PostgreSQL, each is made when its row is fetched.
//!
//! The rest of the query runs at once, so the rows are those of its snapshot. The column of a postponed expression holds
//! the expression's inputs until then.

use std::sync::Arc;

use meridian_catalog::RoutineVolatility;
use meridian_datum::{DataType, Datum, RecordValue, Result, SqlError};
use meridian_plan::{CommandTag, Expr, Operator, PlannedStatement, StatementPlan};
use parking_lot::Mutex;

use super::Cursor;
use super::steps::Run;
use crate::Statement;
use crate::eval::Row;

/// The postponed expressions of a cursor, and the rows for which they are computed.
#[derive(Clone, Debug)]
pub(super) struct Postponed {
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
    pub(super) fn split(
        planned: &PlannedStatement,
        params: &[Datum],
    ) -> Option<(PlannedStatement, Postponed)> {
        let StatementPlan::Query(plan) = &planned.plan else { return None };
        let Operator::Project { exprs, .. } = &plan.op else { return None };
        let is_shared = |e: &Expr| matches!(e, Expr::Shared { id, .. } if *id >= Expr::SHARED_BY_LIST);
        let is_tied = |e: &Expr| e.is_volatile() && (e.has_subquery() || e.any(&mut |part| is_shared(part)));
        if !exprs.iter().any(Expr::has_effects) || exprs.iter().any(is_tied) {
            return None;
        }
        let (mut rest, mut postponed) = (planned.clone(), Vec::new());
        let StatementPlan::Query(plan) = &mut rest.plan else { return None };
        let Operator::Project { exprs, .. } = &mut plan.op else { return None };
        for (at, e) in exprs.iter_mut().enumerate().filter(|(_, e)| e.is_volatile()) {
            let mut inputs = Vec::new();
            take_inputs(e, params, &mut inputs);
            postponed.push((at, std::mem::replace(e, Expr::Row(inputs))));
            Arc::make_mut(&mut plan.types)[at] = DataType::Record;
        }
        Some((rest, Postponed { exprs: postponed.into(), rows: Arc::default(), count: 0, bytes: 0 }))
    }

    /// `true` if a loop's query gives the same values when its calls wait, and so come after all its other work and
    /// after the loop's own writes.
    pub(super) fn suits_loop(planned: &PlannedStatement) -> bool {
        let StatementPlan::Query(plan) = &planned.plan else { return false };
        let Operator::Project { input, exprs } = &plan.op else { return false };
        let would_notice = |e: &Expr| {
            e.any(&mut |part| match part {
                Expr::Session { function, .. } => !function.is_volatile(),
                Expr::Routine { routine, .. } => {
                    routine.desc.volatility == RoutineVolatility::Stable && e.is_volatile()
                }
                _ => false,
            })
        };
        (planned.has_effects || planned.writes_by_calls)
            && planned.tag == CommandTag::Select
            && !planned.writes_in_with
            && !input.has_effects()
            && !exprs.iter().any(would_notice)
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
    /// `true` if some rows still wait for their postponed expressions.
    pub fn has_calls_left(&self) -> bool {
        self.postponed.as_ref().is_some_and(|postponed| postponed.count < self.count_as_read())
    }

    /// Computes the first of those rows for a portal, with all columns that the query has.
    ///
    /// # Errors
    /// Those of the calls, and 53200.
    pub async fn complete_next(&mut self, stmt: &Statement) -> Result<Option<Vec<Datum>>> {
        let Some(mut postponed) = self.postponed.clone() else { return Ok(None) };
        let number = postponed.count;
        let Some(mut row) = self.row_as_read(number) else { return Ok(None) };
        for (at, e) in postponed.exprs.iter() {
            let inputs = inputs_in(&mut row[*at])?;
            row[*at] = stmt.ctx().value(e, Row::Values(&inputs)).await?;
        }
        postponed.push(row);
        stmt.memory.check(self.advance(postponed))?;
        Ok(self.complete_row(number))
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
