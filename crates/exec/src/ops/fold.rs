//! The states of users' aggregates. Their functions may run statements, so rows are taken in one at a time.

use std::sync::Arc;

use meridian_datum::{Column, Datum, Result, SqlError, SqlState};
use meridian_plan::Expr;
use meridian_plan::physical::Folding;
use meridian_tuning::shortcut;

use crate::context::Ctx;
use crate::eval::Row;

shortcut! {
    /// A user's aggregate appends to its state without a call of its function.
    const APPEND_IN_PLACE;
}

/// What a user's aggregate has gathered.
pub(super) struct Folded {
    value: Datum,
    /// The size of `value`, which takes a walk to measure.
    bytes: usize,
    /// There was no first state, and no row yet.
    is_empty: bool,
    /// How many rows it has taken in, and not undone.
    rows: usize,
}

impl Folded {
    pub(super) fn new(folding: &Folding) -> Self {
        Folded {
            value: folding.initial.clone(),
            bytes: folding.initial.heap_size(),
            is_empty: folding.initial.is_null(),
            rows: 0,
        }
    }

    pub(super) fn heap_size(&self) -> usize {
        self.bytes
    }

    fn set(&mut self, value: Datum) {
        (self.bytes, self.value) = (value.heap_size(), value);
    }

    /// Takes the arguments of one row in.
    pub(super) async fn step(
        &mut self,
        ctx: Ctx<'_>,
        folding: &Folding,
        args: &[Column],
        row: usize,
    ) -> Result<()> {
        let Some(mut values) = arguments(folding, args, row) else { return Ok(()) };
        self.rows += 1;
        if std::mem::take(&mut self.is_empty) && folding.is_strict && values.len() > 1 {
            self.set(values.swap_remove(1));
            return Ok(());
        }
        if appends(&folding.step)
            && APPEND_IN_PLACE.is_allowed()
            && let Datum::Array(array) = &mut self.value
            && Arc::make_mut(array).try_extend(&values[1..2])
        {
            self.bytes += size_of::<Datum>() + values[1].heap_size();
            return Ok(());
        }
        values[0] = std::mem::take(&mut self.value);
        self.set(ctx.value(&folding.step, Row::Values(&values)).await?);
        // Of an inverse step, NULL says that it can't be done.
        if folding.inverse.is_some() && self.value.is_null() {
            let message = "moving-aggregate transition function must not return null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(())
    }

    /// Takes the oldest row out again: whether that was possible. If not, the state is of no further use.
    pub(super) async fn undo(
        &mut self,
        ctx: Ctx<'_>,
        folding: &Folding,
        args: &[Column],
        row: usize,
    ) -> Result<bool> {
        let Some(inverse) = &folding.inverse else { return Ok(false) };
        let Some(mut values) = arguments(folding, args, row) else { return Ok(true) };
        self.rows -= 1;
        if self.rows == 0 {
            *self = Folded::new(folding);
            return Ok(true);
        }
        values[0] = std::mem::take(&mut self.value);
        self.set(ctx.value(inverse, Row::Values(&values)).await?);
        Ok(!self.value.is_null())
    }

    /// The result so far. More rows may follow.
    pub(super) async fn finish(&self, ctx: Ctx<'_>, folding: &Folding) -> Result<Datum> {
        ctx.value(&folding.finish, Row::Values(std::slice::from_ref(&self.value))).await
    }
}

/// `true` for a step that appends its argument to the state, which then need not be copied.
fn appends(step: &Expr) -> bool {
    use meridian_datum::Ty::{AnyArray, AnyElement};
    let Expr::Call { function, args } = step else { return false };
    matches!((function.def.name, function.def.args), ("array_append" | "||", [AnyArray, AnyElement]))
        && matches!(args[..], [Expr::Column { index: 0, .. }, Expr::Column { index: 1, .. }])
}

/// A place for the state, and the arguments of a row; `None` for a row that is left out.
fn arguments(folding: &Folding, args: &[Column], row: usize) -> Option<Vec<Datum>> {
    let mut values = vec![Datum::Null];
    values.extend(args.iter().map(|column| column.get(row)));
    (!folding.is_strict || !values[1..].iter().any(Datum::is_null)).then_some(values)
}
