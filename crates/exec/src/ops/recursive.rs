//! `WITH RECURSIVE`.
//!
//! Each run of the step is gathered before its rows go on, since the next run reads them; between two runs the operator
//! rests, so that a query that needs only the first rows of an endless recursion ends.
//!
//! A recursive query within a correlated subquery, or with several readers, is read many times.
//! Its readers share one computation, which goes on only when a reader has seen all rows so far.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use meridian_datum::{Batch, DataType, Result, SqlError};
use meridian_plan::physical::RecursiveUnion;
use meridian_plan::{Expr, Operator as Op, Plan};
use parking_lot::Mutex;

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
        self.ctx.stmt.subqueries.forget_step();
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

/// The shared recursive queries of a statement, by the addresses of their plans.
#[derive(Default)]
pub(crate) struct SharedRecursions(Mutex<HashMap<usize, Arc<tokio::sync::Mutex<Progress>>>>);

impl fmt::Debug for SharedRecursions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedRecursions")
    }
}

/// The rows of a shared recursive query so far.
#[derive(Default)]
struct Progress {
    /// Each part is at least as large as all before it, so there are few, and the large ones spill.
    parts: Vec<Arc<StoredRows>>,
    rows: usize,
    rest: Rest,
}

/// The state from which a shared recursive query goes on.
#[derive(Default)]
enum Rest {
    #[default]
    All,
    /// The fields of a [`RecursiveOp`] in [`State::Step`].
    Steps(Box<(Option<Deduplicator>, StoredRows, usize)>),
    Failed(SqlError),
    Nothing,
}

impl Progress {
    /// Computes another part; `false` if the query has ended.
    async fn advance(&mut self, ctx: Ctx<'_>, union: &RecursiveUnion, types: &[DataType]) -> Result<bool> {
        // This error stays if the future is dropped, so that no later reader takes the rows for complete.
        let lost = Rest::Failed(SqlError::internal("a recursive query was interrupted"));
        let mut op = match std::mem::replace(&mut self.rest, lost) {
            Rest::All => RecursiveOp::new(ctx, union, types)?,
            Rest::Steps(paused) => {
                let (seen, rows, next) = *paused;
                RecursiveOp { ctx, union, seen, state: State::Step(rows, next), spent: Spent::default() }
            }
            Rest::Failed(error) => {
                self.rest = Rest::Failed(error.clone());
                return Err(error);
            }
            Rest::Nothing => {
                self.rest = Rest::Nothing;
                return Ok(false);
            }
        };
        let (mut part, enough) = (RowStore::new(ctx.stmt), 2 * self.rows);
        let rest = loop {
            let batch = match op.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => break Rest::Nothing,
                // The error of a row counts only for a reader that gets so far.
                Err(error) if error.state.code().starts_with("22") => break Rest::Failed(error),
                Err(error) => {
                    self.rest = Rest::Failed(error.clone());
                    return Err(error);
                }
            };
            self.rows += batch.len();
            part.push(ctx.stmt, batch).await?;
            match std::mem::replace(&mut op.state, State::Ended) {
                State::Step(rows, next) if self.rows >= enough => {
                    break Rest::Steps(Box::new((op.seen.take(), rows, next)));
                }
                state => op.state = state,
            }
        };
        self.parts.push(Arc::new(part.finish(ctx.stmt).await?));
        self.rest = rest;
        Ok(true)
    }
}

/// A reading of a WITH query that is just a recursion. It may be endless, so it runs only as far as its readers go.
/// `None` for other queries, and in a statement whose writes or calls could change the later rows.
pub(super) fn lazy_cte(ctx: Ctx<'_>, index: usize) -> Option<BoxOperator<'_>> {
    let stmt = ctx.stmt;
    if !stmt.planned.is_read_only || stmt.planned.has_effects || stmt.planned.runs_routines {
        return None;
    }
    shared_reading(Ctx { stmt, outer: &[], work: None }, &stmt.planned.ctes[index])
}

fn shared_reading<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Option<BoxOperator<'a>> {
    let op: BoxOperator<'a> = match &plan.op {
        Op::RecursiveUnion(union) => Box::new(SharedRecursionOp::new(ctx, union, &plan.types)),
        Op::Project { input, exprs } if exprs.iter().all(|e| matches!(e, Expr::Column { .. })) => {
            super::project_all(ctx, shared_reading(ctx, input)?, exprs)
        }
        _ => return None,
    };
    Some(super::observed(ctx, plan, op))
}

/// One reading of a shared recursive query.
pub(super) struct SharedRecursionOp<'a> {
    ctx: Ctx<'a>,
    union: &'a RecursiveUnion,
    types: &'a [DataType],
    progress: Arc<tokio::sync::Mutex<Progress>>,
    part: Option<BoxOperator<'a>>,
    next_part: usize,
}

impl<'a> SharedRecursionOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, union: &'a RecursiveUnion, types: &'a [DataType]) -> Self {
        let address = std::ptr::from_ref(union).addr();
        let progress = ctx.stmt.subqueries.recursions.0.lock().entry(address).or_default().clone();
        SharedRecursionOp { ctx, union, types, progress, part: None, next_part: 0 }
    }
}

impl Operator for SharedRecursionOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(part) = &mut self.part
                    && let Some(batch) = part.next().await?
                {
                    return Ok(Some(batch));
                }
                let mut progress = self.progress.lock().await;
                let is_ahead = self.next_part == progress.parts.len();
                if is_ahead && !progress.advance(self.ctx, self.union, self.types).await? {
                    return Ok(None);
                }
                self.part = Some(StoredRows::reader(&progress.parts[self.next_part], self.ctx));
                self.next_part += 1;
            }
        })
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
