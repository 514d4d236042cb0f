//! The variant `checked` of the tests' build: a value that is not of its declared type is XX000 where it first appears.
//!
//! The checks stand at three places: behind each operator, behind each expression, and before a row is encoded.

use std::fmt::Display;
use std::sync::Arc;

use meridian_datum::{Batch, Column, DataType, Datum, Result, SqlError};
use meridian_plan::{Expr, Plan};
use meridian_tuning::Variant;

use crate::fragment::RowsAlong;
use crate::ops::partial::Partial;
use crate::ops::{BoxOperator, Cutoff, JoinFilter, Next, Operator};
use crate::spill::Spent;

fn check<S: Display>(value: &Datum, declared: &DataType, source: impl FnOnce() -> S) -> Result<()> {
    match value.misfit(declared) {
        None => Ok(()),
        Some(found) => {
            Err(SqlError::internal(format!("{} is declared {declared}, but has {found}", source())))
        }
    }
}

/// Checks the value of an expression.
pub(crate) fn value(e: &Expr, value: &Datum) -> Result<()> {
    check(value, &e.ty(), || e.form())
}

/// Checks the values of an expression.
pub(crate) fn column(e: &Expr, column: &Column) -> Result<()> {
    let ty = e.ty();
    (0..column.len()).try_for_each(|row| check(&column.get(row), &ty, || e.form()))
}

/// Checks a row that is about to be stored.
pub(crate) fn row(row: &[Datum], types: &[DataType]) -> Result<()> {
    let mut columns = row.iter().zip(types).enumerate();
    columns.try_for_each(|(at, (value, ty))| check(value, ty, || format!("column {at} of a written row")))
}

/// Checks the batches of an operator against the types of its plan.
pub(crate) struct CheckedOp<'a> {
    op: BoxOperator<'a>,
    plan: &'a Plan,
    /// The operator yields the states of a partial aggregate, which its plan does not describe.
    yields_states: bool,
}

impl<'a> CheckedOp<'a> {
    /// `op` itself, unless the variant is on.
    #[inline]
    pub(crate) fn above(op: BoxOperator<'a>, plan: &'a Plan) -> BoxOperator<'a> {
        if Variant::Checked.is_on() { Box::new(CheckedOp { op, plan, yields_states: false }) } else { op }
    }

    fn check(&self, batch: &Batch) -> Result<()> {
        let (name, types) = (self.plan.op.name(), &self.plan.types);
        if batch.is_empty() || batch.columns().len() != types.len() {
            let (rows, found, declared) = (batch.len(), batch.columns().len(), types.len());
            let message = format!("{name} has {declared} columns, but yields {rows} rows of {found}");
            return Err(SqlError::internal(message));
        }
        for (at, (column, ty)) in batch.columns().iter().zip(types.iter()).enumerate() {
            for row in 0..batch.len() {
                check(&column.get(row), ty, || format!("column {at} of {name}"))?;
            }
        }
        Ok(())
    }
}

impl Operator for CheckedOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            let batch = self.op.next().await?;
            if let Some(batch) = batch.as_ref().filter(|_| !self.yields_states) {
                self.check(batch)?;
            }
            Ok(batch)
        })
    }

    fn spent(&self) -> Spent {
        self.op.spent()
    }

    fn bytes_read(&self) -> (u64, u64) {
        self.op.bytes_read()
    }

    fn narrow(&mut self, filter: JoinFilter) {
        self.op.narrow(filter);
    }

    fn bring_rows(&mut self, along: &Arc<RowsAlong>) {
        self.op.bring_rows(along);
    }

    fn limit(&mut self, rows: usize) {
        self.op.limit(rows);
    }

    fn cut_off(&mut self, cutoff: &Cutoff) {
        self.op.cut_off(cutoff);
    }

    fn aggregate(&mut self, partial: &Arc<Partial>) {
        self.yields_states = true;
        self.op.aggregate(partial);
    }
}
