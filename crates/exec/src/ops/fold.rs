//! The states of users' aggregates. Their functions may run statements, so rows are taken in one at a time.

use meridian_datum::{Column, Datum, Result};
use meridian_plan::physical::Folding;

use crate::context::Ctx;
use crate::eval::Row;

/// What a user's aggregate has gathered.
pub(super) struct Folded {
    value: Datum,
    /// There was no first state, and no row yet.
    is_empty: bool,
}

impl Folded {
    pub(super) fn new(folding: &Folding) -> Self {
        Folded { value: folding.initial.clone(), is_empty: folding.initial.is_null() }
    }

    pub(super) fn heap_size(&self) -> usize {
        self.value.heap_size()
    }

    /// Takes the arguments of one row in.
    pub(super) async fn step(
        &mut self,
        ctx: Ctx<'_>,
        folding: &Folding,
        args: &[Column],
        row: usize,
    ) -> Result<()> {
        let mut values = vec![Datum::Null];
        values.extend(args.iter().map(|column| column.get(row)));
        if folding.is_strict && values[1..].iter().any(Datum::is_null) {
            return Ok(());
        }
        if std::mem::take(&mut self.is_empty) && folding.is_strict && values.len() > 1 {
            self.value = values.swap_remove(1);
            return Ok(());
        }
        values[0] = std::mem::take(&mut self.value);
        self.value = ctx.value(&folding.step, Row::Values(&values)).await?;
        Ok(())
    }

    /// The result so far. More rows may follow.
    pub(super) async fn finish(&self, ctx: Ctx<'_>, folding: &Folding) -> Result<Datum> {
        ctx.value(&folding.finish, Row::Values(std::slice::from_ref(&self.value))).await
    }
}
