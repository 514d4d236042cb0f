//! The first rows or groups of an ordered input.

use meridian_datum::Batch;
use meridian_plan::Expr;
use meridian_plan::physical::SortKey;

use super::cutoff::Cutoff;
use super::filter::limit_value;
use super::{BoxOperator, Next, Operator};
use crate::context::Ctx;

/// Passes rows until there are enough and the keys change.
pub(super) struct HeadOp<'a> {
    ctx: Ctx<'a>,
    /// `None` at the end.
    input: Option<BoxOperator<'a>>,
    keys: &'a [usize],
    /// Not evaluated yet.
    count: Option<&'a Expr>,
    counts_groups: bool,
    left: u64,
    /// The last row that was passed.
    last: Option<Batch>,
}

impl<'a> HeadOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        input: BoxOperator<'a>,
        keys: &'a [usize],
        count: &'a Expr,
        counts_groups: bool,
    ) -> Self {
        HeadOp { ctx, input: Some(input), keys, count: Some(count), counts_groups, left: 0, last: None }
    }

    fn begins_group(&self, batch: &Batch, row: usize) -> bool {
        let before = if row == 0 { self.last.as_ref() } else { Some(batch) };
        before.is_none_or(|before| {
            let differs = |key: &usize| {
                before.column(*key).cmp_rows(row.saturating_sub(1), batch.column(*key), row).is_ne()
            };
            self.keys.iter().any(differs)
        })
    }
}

impl Operator for HeadOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if self.count.is_some() {
                self.left = limit_value(self.ctx, self.count.take()).await?.unwrap_or(u64::MAX);
                // A cutoff without a row drops none, but sort keys are then made for few rows at a time.
                let key = |column: &usize| SortKey { column: *column, descending: false, nulls_first: false };
                let step = usize::try_from(self.left).unwrap_or(usize::MAX).saturating_add(1);
                let cutoff = Cutoff { keys: self.keys.iter().map(key).collect(), last: None, step };
                self.input.iter_mut().for_each(|input| input.cut_off(&cutoff));
            }
            let Some(input) = &mut self.input else { return Ok(None) };
            let Some(mut batch) = input.next().await? else { return Ok(None) };
            for row in 0..batch.len() {
                if (self.counts_groups || self.left == 0) && !self.begins_group(&batch, row) {
                    continue;
                }
                if self.left == 0 {
                    self.input = None;
                    batch.truncate(row);
                    return Ok((row > 0).then_some(batch));
                }
                self.left -= 1;
            }
            self.last = Some(batch.slice(batch.len() - 1..batch.len()));
            Ok(Some(batch))
        })
    }
}
