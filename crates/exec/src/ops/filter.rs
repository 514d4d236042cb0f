//! Filter, Project and Limit.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::{Batch, Column, Datum, Result, SqlError, SqlState};
use meridian_plan::{Expr, PlanMethod};

use super::cutoff::Cutoff;
use super::partial::Partial;
use super::{BoxOperator, JoinFilter, Operator};
use super::{Pieces, rows_like};
use crate::context::Ctx;
use crate::eval::{Resolved, Row};
use crate::later_formats::{depend_on_order, is_set_config};

/// An input whose batches are cut to the number of rows that are wanted at a time.
struct Paced<'a> {
    input: BoxOperator<'a>,
    rest: Pieces,
    /// The expressions over the rows have effects, which no row beyond a LIMIT may have.
    has_effects: bool,
    /// Rows that a LIMIT above still takes.
    wanted: usize,
}

impl<'a> Paced<'a> {
    fn new(input: BoxOperator<'a>, has_effects: bool) -> Self {
        Paced { input, rest: Pieces::default(), has_effects, wanted: usize::MAX }
    }

    fn limit(&mut self, rows: usize) {
        if self.has_effects {
            self.wanted = rows.max(1);
        }
        self.input.limit(rows);
    }

    async fn next(&mut self, rows_max: usize) -> Result<Option<Batch>> {
        let rows = rows_max.min(self.wanted);
        if let Some(piece) = self.rest.take(rows) {
            return Ok(Some(piece));
        }
        let Some(batch) = self.input.next().await? else { return Ok(None) };
        self.rest = Pieces::of(batch);
        Ok(self.rest.take(rows))
    }
}

/// Keeps the rows for which a condition is true.
pub(super) struct FilterOp<'a> {
    input: Paced<'a>,
    ctx: Ctx<'a>,
    condition: &'a Expr,
}

impl<'a> FilterOp<'a> {
    pub(super) fn new(input: BoxOperator<'a>, ctx: Ctx<'a>, condition: &'a Expr) -> Self {
        FilterOp { input: Paced::new(input, condition.is_volatile()), ctx, condition }
    }
}

/// The numbers of the rows for which a condition is true.
pub(crate) async fn passing(ctx: Ctx<'_>, condition: Option<&Expr>, batch: &Batch) -> Result<Vec<u32>> {
    match condition.filter(|_| !batch.is_empty()) {
        None => Ok((0..batch.len() as u32).collect()),
        Some(whole @ (Expr::And(parts) | Expr::Or(parts)))
            if parts.iter().skip(1).any(runs_by_row) && !whole.is_volatile() =>
        {
            in_stages(ctx, parts, matches!(whole, Expr::Or(_)), batch).await
        }
        // Calls are made before the evaluation, and would not stop at a part that is NULL.
        Some(Expr::And(parts))
            if parts.iter().skip(1).any(crate::eval::calls)
                && (batch.len() == 1 || !parts.iter().rev().skip(1).any(Expr::is_volatile)) =>
        {
            in_stages(ctx, parts, false, batch).await
        }
        Some(condition) => {
            let resolved = ctx.resolve([condition], batch).await?;
            ctx.scope_with(&resolved).filter(condition, batch)
        }
    }
}

fn runs_by_row(e: &Expr) -> bool {
    e.any(&mut |e| matches!(e, Expr::Subquery(_)) && !e.is_row_independent())
}

/// [`passing`] for the parts of AND or OR. Each part sees only the rows that are still undecided, because its subqueries
/// run for all that it sees.
fn in_stages<'a>(
    ctx: Ctx<'a>,
    parts: &'a [Expr],
    is_or: bool,
    batch: &'a Batch,
) -> futures::future::BoxFuture<'a, Result<Vec<u32>>> {
    Box::pin(async move {
        let mut undecided: Vec<u32> = (0..batch.len() as u32).collect();
        let mut passed = Vec::new();
        for part in parts {
            let some = (undecided.len() < batch.len()).then(|| batch.gather(&undecided));
            let holds = passing(ctx, Some(part), some.as_ref().unwrap_or(batch)).await?;
            let holds: Vec<u32> = holds.into_iter().map(|at| undecided[at as usize]).collect();
            if is_or {
                undecided.retain(|row| holds.binary_search(row).is_err());
                passed.extend(holds);
            } else {
                undecided = holds;
            }
        }
        passed.sort_unstable();
        Ok(if is_or { passed } else { undecided })
    })
}

/// The rows of a batch for which a condition is true.
pub(crate) async fn keep(ctx: Ctx<'_>, condition: &Expr, batch: Batch) -> Result<Batch> {
    let rows = passing(ctx, Some(condition), &batch).await?;
    Ok(if rows.len() == batch.len() { batch } else { batch.gather(&rows) })
}

impl Operator for FilterOp<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        while let Some(batch) = self.input.next(usize::MAX).await? {
            self.ctx.stmt.checkpoint().await?;
            let kept = keep(self.ctx, self.condition, batch).await?;
            if !kept.is_empty() {
                return Ok(Some(kept));
            }
        }
        Ok(None)
    }

    fn limit(&mut self, rows: usize) {
        self.input.limit(rows);
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if !self.condition.is_volatile() {
            self.input.input.narrow(filter);
        }
    }
}

/// `true` if a value may be far larger than its row. The answers of routines and subqueries are kept for a whole batch.
pub(super) fn may_be_wide(e: &Expr) -> bool {
    let varies =
        |e: &Expr| matches!(Column::new(&e.ty()), Column::Text(_) | Column::Char(_) | Column::Datum(_));
    e.expands() || e.any(&mut |e| matches!(e, Expr::Routine { .. } | Expr::Subquery(_)) && varies(e))
}

/// Computes columns.
pub(super) struct ProjectOp<'a> {
    input: Paced<'a>,
    /// Rows that are computed at a time. Where values may be large, it follows the size of those before.
    rows_max: usize,
    ctx: Ctx<'a>,
    exprs: &'a [Expr],
    /// The expressions may change settings that they read.
    is_ordered: bool,
    /// A partial aggregate below has taken the expressions over.
    is_idle: bool,
    out: Pieces,
    /// A batch whose results are large, the answers of its subqueries, and its next row.
    wide: Option<(Batch, Resolved, usize)>,
    /// Set if the expressions make sort keys for a Top-N sort.
    cutoff: Option<Cutoff>,
}

impl<'a> ProjectOp<'a> {
    pub(super) fn new(input: BoxOperator<'a>, ctx: Ctx<'a>, exprs: &'a [Expr]) -> Self {
        let rows_max = if exprs.iter().any(may_be_wide) { 1 } else { usize::MAX };
        ProjectOp {
            input: Paced::new(input, exprs.iter().any(Expr::is_volatile)),
            rows_max,
            ctx,
            exprs,
            is_ordered: depend_on_order(exprs),
            is_idle: false,
            out: Pieces::default(),
            wide: None,
            cutoff: None,
        }
    }

    /// The next input rows that are of use above.
    async fn read(&mut self) -> Result<Option<Batch>> {
        let Some(cutoff) = &mut self.cutoff else { return self.input.next(self.rows_max).await };
        while let Some(batch) = self.input.next(self.rows_max.min(cutoff.step)).await? {
            // An ever smaller part of the rows passes, so ever more of them are needed for a better cutoff.
            cutoff.step = cutoff.step.saturating_mul(2);
            let batch = cutoff.keep(self.ctx.scope(), Some(self.exprs), batch)?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            self.ctx.stmt.checkpoint().await?;
        }
        Ok(None)
    }

    /// The results for the next rows of the input.
    async fn compute(&mut self) -> Result<Option<Batch>> {
        if self.is_ordered {
            // A row is sent under the settings that it has left, so it is a batch of its own.
            let sets = self.exprs.iter().any(|e| e.any(&mut is_set_config));
            let Some(batch) = self.input.next(if sets { 1 } else { self.rows_max }).await? else {
                return Ok(None);
            };
            return Box::pin(rows_in_order(self.ctx, self.exprs, Some(&batch))).await.map(Some);
        }
        let (batch, resolved, mut row) = match self.wide.take() {
            Some(wide) => wide,
            None => {
                let Some(batch) = self.read().await? else { return Ok(None) };
                let resolved = self.ctx.resolve(self.exprs, &batch).await?;
                if let Some(columns) = self.ctx.scope_with(&resolved).narrow_columns(self.exprs, &batch)? {
                    return Ok(Some(Batch::new(columns, batch.len())));
                }
                self.rows_max = self.rows_max.min(batch.len());
                (batch, resolved, 0)
            }
        };
        let scope = self.ctx.scope_with(&resolved);
        let types: Vec<_> = self.exprs.iter().map(Expr::ty).collect();
        let (mut out, mut bytes) = (Batch::with_capacity(&types, 0), 0);
        while row < batch.len() && !super::BATCH_BYTES.is_reached_by(bytes) {
            scope.eval.interruptible(|| {
                let values = self
                    .exprs
                    .iter()
                    .map(|e| scope.datum(e, Row::Batch(&batch, row)))
                    .collect::<Result<Vec<_>>>()?;
                bytes += values.iter().map(Datum::heap_size).sum::<usize>();
                out.push_row(&values);
                Ok(())
            })?;
            row += 1;
        }
        self.wide = (row < batch.len()).then_some((batch, resolved, row));
        Ok(Some(out))
    }
}

/// Computes values row by row and from left to right, each with its own calls. Without an input there is one row.
pub(super) async fn rows_in_order(ctx: Ctx<'_>, exprs: &[Expr], input: Option<&Batch>) -> Result<Batch> {
    let types: Vec<_> = exprs.iter().map(Expr::ty).collect();
    let rows = input.map_or(1, Batch::len);
    let mut out = Batch::with_capacity(&types, rows);
    for at in 0..rows {
        ctx.stmt.checkpoint().await?;
        ctx.stmt.expect_rows((rows - at - 1) as u64);
        let mut values = Vec::with_capacity(exprs.len());
        for e in exprs {
            values.push(ctx.value(e, input.map_or(Row::None, |batch| Row::Batch(batch, at))).await?);
        }
        out.push_row(&values);
    }
    Ok(out)
}

/// The columns of expressions over a batch.
pub(crate) async fn project(ctx: Ctx<'_>, exprs: &[Expr], batch: &Batch) -> Result<Batch> {
    if depend_on_order(exprs) {
        return Box::pin(rows_in_order(ctx, exprs, Some(batch))).await;
    }
    let resolved = ctx.resolve(exprs, batch).await?;
    let scope = ctx.scope_with(&resolved);
    let columns = exprs.iter().map(|e| scope.column(e, batch)).collect::<Result<Vec<_>>>()?;

    Ok(Batch::new(columns, batch.len()))
}

impl Operator for ProjectOp<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        if self.is_idle {
            return self.input.next(usize::MAX).await;
        }
        if let Some(piece) = self.out.take(usize::MAX) {
            return Ok(Some(piece));
        }
        let Some(out) = self.compute().await? else { return Ok(None) };
        if self.rows_max != usize::MAX {
            self.rows_max = rows_like(&out).min(self.rows_max.saturating_mul(8)).min(super::BATCH_ROWS.get());
            self.ctx.stmt.checkpoint().await?;
        }
        self.out = Pieces::of(out);
        Ok(self.out.take(usize::MAX))
    }

    fn limit(&mut self, rows: usize) {
        self.input.limit(rows);
    }

    fn cut_off(&mut self, cutoff: &Cutoff) {
        if let Some(own) = &mut self.cutoff {
            own.last.clone_from(&cutoff.last);
        } else if cutoff.pays_below(self.exprs) && self.ctx.stmt.is_enabled(PlanMethod::LimitPushdown) {
            self.cutoff = Some(cutoff.clone());
        }
    }

    fn aggregate(&mut self, partial: &Arc<Partial>) {
        self.is_idle = true;
        self.input.input.aggregate(partial);
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if let Some(filter) = filter.below(self.exprs).filter(|_| !self.exprs.iter().any(Expr::is_volatile)) {
            self.input.input.narrow(filter);
        }
    }
}

/// The value of LIMIT; `None` is no limit.
pub(super) async fn limit_value(ctx: Ctx<'_>, e: Option<&Expr>) -> Result<Option<u64>> {
    let Some(e) = e else { return Ok(None) };
    let Some(n) = ctx.constant(e).await?.expect_int() else { return Ok(None) };
    u64::try_from(n)
        .map(Some)
        .map_err(|_| SqlError::new(SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT must not be negative"))
}

/// The value of OFFSET.
pub(super) async fn offset_value(ctx: Ctx<'_>, e: Option<&Expr>) -> Result<u64> {
    let Some(e) = e else { return Ok(0) };
    let n = ctx.constant(e).await?.expect_int().unwrap_or(0);
    u64::try_from(n).map_err(|_| {
        SqlError::new(SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET must not be negative")
    })
}

/// LIMIT and OFFSET.
pub(super) struct LimitOp<'a> {
    input: BoxOperator<'a>,
    ctx: Ctx<'a>,
    limit: Option<&'a Expr>,
    offset: Option<&'a Expr>,
    /// Rows still to drop and to pass, once evaluated.
    left: Option<(u64, u64)>,
}

impl<'a> LimitOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        input: BoxOperator<'a>,
        limit: Option<&'a Expr>,
        offset: Option<&'a Expr>,
    ) -> Self {
        LimitOp { input, ctx, limit, offset, left: None }
    }
}

impl Operator for LimitOp<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        let (mut skip, mut pass) = match self.left {
            Some(left) => left,
            None => {
                let pass = limit_value(self.ctx, self.limit).await?.unwrap_or(u64::MAX);
                (offset_value(self.ctx, self.offset).await?, pass)
            }
        };
        let mut out = None;
        while pass > 0 {
            self.input.limit(usize::try_from(skip.saturating_add(pass)).unwrap_or(usize::MAX));
            let Some(batch) = self.input.next().await? else { break };
            let from = skip.min(batch.len() as u64);
            let to = (from + pass.min(u64::MAX - from)).min(batch.len() as u64);
            skip -= from;
            if from == to {
                continue;
            }
            pass -= to - from;
            let whole = from == 0 && to == batch.len() as u64;
            out = Some(if whole { batch } else { batch.slice(from as usize..to as usize) });
            break;
        }
        self.left = Some((skip, if out.is_none() { 0 } else { pass }));
        Ok(out)
    }
}
