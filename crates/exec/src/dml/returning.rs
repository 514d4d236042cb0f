//! The rows over which RETURNING is evaluated. [`Modify::returning`] describes their columns.

use std::convert::Infallible;

use meridian_datum::{Batch, Column, DataType, Datum, Result};
use meridian_plan::Expr;
use meridian_plan::modify::Modify;

use crate::context::Ctx;
use crate::ops::project;

/// Collects written rows, and evaluates RETURNING for them.
pub(crate) struct Returning<'p> {
    exprs: &'p [Expr],
    /// See [`Modify::returns_old`].
    returns_old: Option<&'p [usize]>,
    /// The number of columns of a written row.
    width: usize,
    batch: Batch,
}

impl<'p> Returning<'p> {
    /// `None` if the write has no RETURNING. `input` are the types of its input, if that begins with the table's row.
    pub(super) fn of(plan: &'p Modify, input: &[DataType], rows: usize) -> Option<Self> {
        let exprs = plan.returning.as_deref()?;
        let rest = input.get(plan.width()..).unwrap_or_default();
        Some(Self::new(exprs, plan.returns_old.as_deref(), (plan.row_types(), rest), rows))
    }

    /// `types` are those of a written row, and `rest` those of the other tables' columns.
    pub(crate) fn new(
        exprs: &'p [Expr],
        returns_old: Option<&'p [usize]>,
        (mut types, rest): (Vec<DataType>, &[DataType]),
        rows: usize,
    ) -> Self {
        let width = types.len();
        types.extend_from_slice(rest);
        if let Some(ordinals) = returns_old {
            types.extend([DataType::Bool, DataType::Bool]);
            ordinals.iter().for_each(|at| types.push(types[*at].clone()));
        }
        Returning { exprs, returns_old, width, batch: Batch::with_capacity(&types, rows) }
    }

    /// Adds a row. An inserted one has no `old`, and a deleted one no `new`.
    pub(crate) fn push(&mut self, old: Option<&[Datum]>, new: Option<&[Datum]>, rest: &[Datum]) {
        let row = &new.or(old).expect("a write has a row")[..self.width];
        let returns_old = self.returns_old;
        let Ok(()) = self.batch.push_with(|columns: &mut [Column]| {
            let (own, change) = columns.split_at_mut(row.len() + rest.len());
            own.iter_mut().zip(row.iter().chain(rest)).for_each(|(column, value)| column.push_ref(value));
            if let (Some(ordinals), [has_old, has_new, values @ ..]) = (returns_old, change) {
                has_old.push(Datum::Bool(old.is_some()));
                has_new.push(Datum::Bool(new.is_some()));
                for (column, at) in values.iter_mut().zip(ordinals) {
                    match old {
                        Some(old) => column.push_ref(&old[*at]),
                        None => column.push_null(),
                    }
                }
            }
            Ok::<(), Infallible>(())
        });
    }

    /// The result for the rows that were added; `None` if there were none.
    pub(crate) async fn finish(self, ctx: Ctx<'_>) -> Result<Option<Batch>> {
        if self.batch.is_empty() {
            return Ok(None);
        }
        // The row of a view has its placeholder even if no table has got one.
        if ctx.stmt.catalog.may_have_commit_timestamps() {
            crate::commit_timestamp::check_batch(self.exprs, &self.batch)?;
        }
        project(ctx, self.exprs, &self.batch).await.map(Some)
    }
}
