//! Sort and TopN.

use meridian_datum::{Batch, Result};
use meridian_plan::Expr;
use meridian_plan::physical::SortKey;
use meridian_tuning::tunable;

use super::cutoff::Cutoff;
use super::filter::{limit_value, offset_value};
use super::{BoxOperator, Next, Operator};
use crate::context::Ctx;
use crate::spill::{SortedRows, Sorter, Spent, sorted_rows};

tunable! {
    /// A Top-N sort holds so many rows beyond twice the wanted ones.
    const EXCESS_ROWS: usize = 64, small = 1;
}

/// Sorts all rows, stably.
pub(super) struct SortOp<'a> {
    input: Option<BoxOperator<'a>>,
    ctx: Ctx<'a>,
    keys: &'a [SortKey],
    sorted: Option<SortedRows<'a>>,
}

impl<'a> SortOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, input: BoxOperator<'a>, keys: &'a [SortKey]) -> Self {
        SortOp { input: Some(input), ctx, keys, sorted: None }
    }
}

/// Adds the rest of an input to a sorter, and sorts all.
async fn sort_rest<'a>(
    ctx: Ctx<'a>,
    mut sorter: Sorter<'a>,
    mut input: BoxOperator<'a>,
) -> Result<SortedRows<'a>> {
    while let Some(batch) = input.next().await? {
        ctx.stmt.checkpoint().await?;
        sorter.push(ctx.stmt, batch).await?;
    }
    // What is below gives its memory back before the merge.
    drop(input);
    sorter.finish(ctx.stmt).await
}

impl Operator for SortOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some(input) = self.input.take() {
                let sorter = Sorter::new(self.ctx.stmt, self.keys);
                self.sorted = Some(sort_rest(self.ctx, sorter, input).await?);
            }
            match &mut self.sorted {
                Some(sorted) => sorted.next(self.ctx.stmt).await,
                None => Ok(None),
            }
        })
    }

    fn spent(&self) -> Spent {
        self.sorted.as_ref().map(SortedRows::spent).unwrap_or_default()
    }
}

/// Sorts an input that has the order of the first keys. It reads on only until these keys change.
pub(super) struct IncrementalSortOp<'a> {
    /// `None` at its end.
    input: Option<BoxOperator<'a>>,
    ctx: Ctx<'a>,
    keys: &'a [SortKey],
    presorted: usize,
    /// The first rows of a group whose end is not read yet.
    open: Option<Batch>,
    sorted: Option<SortedRows<'a>>,
}

impl<'a> IncrementalSortOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, input: BoxOperator<'a>, keys: &'a [SortKey], presorted: usize) -> Self {
        IncrementalSortOp { input: Some(input), ctx, keys, presorted, open: None, sorted: None }
    }

    /// Sorts the next whole groups.
    async fn sort_groups(&mut self) -> Result<SortedRows<'a>> {
        let (stmt, keys) = (self.ctx.stmt, self.keys);
        let (mut sorter, first_keys) = (Sorter::new(stmt, keys), &keys[..self.presorted]);
        while let Some(input) = &mut self.input {
            stmt.checkpoint().await?;
            let Some(mut batch) = input.next().await? else {
                self.input = None;
                if let Some(open) = self.open.take() {
                    sorter.push(stmt, open).await?;
                }
                break;
            };
            let last = batch.len() - 1;
            let differs = |rows: &Batch, row: usize| {
                first_keys
                    .iter()
                    .any(|key| rows.column(key.column).cmp_rows(row, batch.column(key.column), last).is_ne())
            };
            let whole = (0..last).rfind(|row| differs(&batch, *row)).map_or(0, |row| row + 1);
            let ends_group = whole > 0 || self.open.as_ref().is_some_and(|open| differs(open, 0));
            if let Some(open) = self.open.replace(batch.slice(whole..batch.len())) {
                sorter.push(stmt, open).await?;
            }
            if whole > 0 {
                batch.truncate(whole);
                sorter.push(stmt, batch).await?;
            }
            if ends_group {
                break;
            }
        }
        sorter.finish(stmt).await
    }
}

impl Operator for IncrementalSortOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(sorted) = &mut self.sorted
                    && let Some(batch) = sorted.next(self.ctx.stmt).await?
                {
                    return Ok(Some(batch));
                }
                if self.input.is_none() {
                    return Ok(None);
                }
                // The earlier groups give their memory back first.
                self.sorted = None;
                self.sorted = Some(self.sort_groups().await?);
            }
        })
    }

    fn spent(&self) -> Spent {
        self.sorted.as_ref().map(SortedRows::spent).unwrap_or_default()
    }
}

/// Sorts and keeps the first rows.
pub(super) struct TopNOp<'a> {
    input: Option<BoxOperator<'a>>,
    ctx: Ctx<'a>,
    keys: &'a [SortKey],
    limit: &'a Expr,
    offset: Option<&'a Expr>,
    sorted: Option<SortedRows<'a>>,
    /// Sorted rows that are still to be dropped, and passed.
    skip: usize,
    pass: usize,
}

impl<'a> TopNOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        input: BoxOperator<'a>,
        keys: &'a [SortKey],
        limit: &'a Expr,
        offset: Option<&'a Expr>,
    ) -> Self {
        TopNOp { input: Some(input), ctx, keys, limit, offset, sorted: None, skip: 0, pass: 0 }
    }

    async fn run(&mut self, mut input: BoxOperator<'a>) -> Result<()> {
        let stmt = self.ctx.stmt;
        self.skip = usize::try_from(offset_value(self.ctx, self.offset).await?).unwrap_or(usize::MAX);
        let limit = limit_value(self.ctx, Some(self.limit)).await?;
        self.pass = limit.map_or(usize::MAX, |l| usize::try_from(l).unwrap_or(usize::MAX));
        if self.pass == 0 {
            return Ok(());
        }
        let wanted = self.skip.saturating_add(self.pass);
        let mut sorter = Sorter::new(stmt, self.keys);
        let mut share = stmt.memory.share();
        let (mut kept, mut accounted): (Option<Batch>, usize) = (None, 0);
        // Sorting costs more than holding a few rows too many, so the excess may grow before it is cut.
        let most = wanted.saturating_mul(2).saturating_add(EXCESS_ROWS.get());
        let mut cutoff = Cutoff { keys: self.keys.to_vec(), last: None, step: most };
        input.cut_off(&cutoff);
        while let Some(batch) = input.next().await? {
            stmt.checkpoint().await?;
            let batch = cutoff.keep(self.ctx.scope(), None, batch)?;
            if batch.is_empty() {
                continue;
            }
            let is_full = share.is_full(batch.heap_size());
            let all = match kept.take() {
                None => batch,
                Some(mut k) => {
                    k.append(&batch);
                    k
                }
            };
            if is_full {
                // More rows are wanted than fit. Those at hand are all that can be among them so far.
                drop(share);
                sorter.push(stmt, all).await?;
                self.sorted = Some(sort_rest(self.ctx, sorter, input).await?);
                return Ok(());
            }
            kept = Some(if all.len() >= most {
                EXCESS_ROWS.note_crossing();
                let mut rows = sorted_rows(self.keys, &all);
                rows.truncate(wanted);
                cutoff.last = Some(all.gather(&rows[wanted - 1..]));
                input.cut_off(&cutoff);
                all.gather(&rows)
            } else {
                let size = all.heap_size();
                share.grow(size.saturating_sub(accounted))?;
                accounted = accounted.max(size);
                all
            });
        }
        drop(share);
        if let Some(all) = kept {
            sorter.push(stmt, all).await?;
            self.sorted = Some(sorter.finish(stmt).await?);
        }
        Ok(())
    }
}

impl Operator for TopNOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some(input) = self.input.take() {
                self.run(input).await?;
            }
            let Some(sorted) = &mut self.sorted else { return Ok(None) };
            while self.pass > 0
                && let Some(batch) = sorted.next(self.ctx.stmt).await?
            {
                let from = self.skip.min(batch.len());
                let to = from.saturating_add(self.pass).min(batch.len());
                self.skip -= from;
                self.pass -= to - from;
                if from < to {
                    return Ok(Some(if to - from == batch.len() { batch } else { batch.slice(from..to) }));
                }
            }
            Ok(None)
        })
    }

    fn spent(&self) -> Spent {
        self.sorted.as_ref().map(SortedRows::spent).unwrap_or_default()
    }
}
