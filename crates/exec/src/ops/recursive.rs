//! `WITH RECURSIVE`.
//!
//! Each run of the step is gathered before its rows go on, since the next run reads them; between two runs the operator
//! rests, so that a query that needs only the first rows of an endless recursion ends.

use meridian_datum::{Batch, DataType, Result};
use meridian_plan::physical::RecursiveUnion;

use super::distinct::Deduplicator;
use super::{BoxOperator, Next, Operator, build};
use crate::context::{Ctx, Work};
use crate::spill::{RowStore, Spent, StoredRows};

/// Rows of the base, and of the step over the rows that were added last.
pub(super) struct RecursiveOp<'a> {
    ctx: Ctx<'a>,
    union: &'a RecursiveUnion,
    /// Every row so far, for UNION without ALL.
    seen: Option<Deduplicator>,
    state: State<'a>,
    spent: Spent,
}

enum State<'a> {
    /// The rows of the base go on at once; the first run of the step will read them, too.
    Base(BoxOperator<'a>, RowStore),
    /// What the last run gave, and how many of its batches have gone on.
    Step(StoredRows, usize),
    Ended,
}

impl<'a> RecursiveOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, union: &'a RecursiveUnion, types: &[DataType]) -> Result<Self> {
        Ok(RecursiveOp {
            ctx,
            union,
            seen: (!union.all).then(|| Deduplicator::new(ctx, types)),
            state: State::Base(build(ctx, &union.base)?, RowStore::new(ctx.stmt)),
            spent: Spent::default(),
        })
    }

    /// The next rows of the base; `None` at its end.
    async fn next_of_base(&mut self) -> Result<Option<Batch>> {
        let State::Base(base, added) = &mut self.state else { return Ok(None) };
        while let Some(batch) = base.next().await? {
            let fresh = fresh(&mut self.seen, batch)?;
            if !fresh.is_empty() {
                added.push(self.ctx.stmt, fresh.clone()).await?;
                return Ok(Some(fresh));
            }
        }
        Ok(None)
    }

    /// Runs the step over the rows that were added last.
    async fn step(&mut self, rows: &StoredRows) -> Result<StoredRows> {
        let work = Work { index: self.union.index, rows, parent: self.ctx.work };
        let ctx = Ctx { work: Some(&work), ..self.ctx };
        let mut step = build(ctx, &self.union.step)?;
        let mut added = RowStore::new(self.ctx.stmt);
        while let Some(batch) = step.next().await? {
            self.ctx.stmt.checkpoint().await?;
            let fresh = fresh(&mut self.seen, batch)?;
            if !fresh.is_empty() {
                added.push(self.ctx.stmt, fresh).await?;
            }
        }
        added.finish(self.ctx.stmt).await
    }
}

/// The rows of a batch that are new.
fn fresh(seen: &mut Option<Deduplicator>, batch: Batch) -> Result<Batch> {
    match seen {
        Some(seen) => seen.pass(batch),
        None => Ok(batch),
    }
}

impl Operator for RecursiveOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some(batch) = self.next_of_base().await? {
                return Ok(Some(batch));
            }
            loop {
                if let State::Step(rows, next) = &mut self.state
                    && let Some(batch) = rows.get(self.ctx.stmt, *next).await?
                {
                    *next += 1;
                    return Ok(Some(batch));
                }
                self.ctx.stmt.checkpoint().await?;
                let rows = match std::mem::replace(&mut self.state, State::Ended) {
                    State::Base(_, added) => added.finish(self.ctx.stmt).await?,
                    State::Step(rows, _) => rows,
                    State::Ended => return Ok(None),
                };
                let spent = rows.spent();
                self.spent.memory = self.spent.memory.max(spent.memory);
                self.spent.disk = self.spent.disk.max(spent.disk);
                if rows.is_empty() {
                    return Ok(None);
                }
                self.state = State::Step(self.step(&rows).await?, 0);
            }
        })
    }

    fn spent(&self) -> Spent {
        self.spent
    }
}

/// The rows that the last step added.
pub(super) struct WorkScanOp<'a> {
    ctx: Ctx<'a>,
    rows: &'a StoredRows,
    next: usize,
}

impl<'a> WorkScanOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, rows: &'a StoredRows) -> Self {
        WorkScanOp { ctx, rows, next: 0 }
    }
}

impl Operator for WorkScanOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            self.next += 1;
            self.rows.get(self.ctx.stmt, self.next - 1).await
        })
    }
}
