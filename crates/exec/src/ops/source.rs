//! Operators without input: VALUES, common table expressions.

use async_trait::boxed;
use meridian_datum::{Batch, Column, DataType, Result};
use meridian_plan::Expr;

use super::{BATCH_ROWS, BoxOperator, Operator, build};
use crate::context::Ctx;
use crate::eval::Row;
use crate::spill::{RowStore, Spent, StoredRows};

/// Constant rows.
pub(super) struct ValuesOp<'a> {
    ctx: Ctx<'a>,
    rows: &'a [Vec<Expr>],
    types: &'a [DataType],
}

impl<'a> ValuesOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, rows: &'a [Vec<Expr>], types: &'a [DataType]) -> Self {
        ValuesOp { ctx, rows, types }
    }
}

impl Operator for ValuesOp<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        let most = if self.ctx.stmt.takes_single_rows() { 1 } else { BATCH_ROWS.piece_of(self.rows.len()) };
        let chunk = &self.rows[..self.rows.len().min(most)];
        if chunk.is_empty() {
            return Ok(None);
        }
        if let [only] = chunk
            && crate::later_formats::depend_on_order(only)
        {
            self.rows = &self.rows[1..];
            return Box::pin(super::filter::rows_in_order(self.ctx, only, None)).await.map(Some);
        }
        let mut out = Batch::with_capacity(self.types, chunk.len());
        let mut bytes = 0;
        for row in chunk {
            if super::BATCH_BYTES.is_reached_by(bytes) {
                break;
            }
            self.rows = &self.rows[1..];
            if row.is_empty() {
                out.push_empty_row();
                continue;
            }
            let resolved = self.ctx.resolve_row(row, Row::None).await?;
            let scope = self.ctx.scope_with(&resolved);
            scope.eval.interruptible(|| {
                out.push_with(|columns: &mut [Column]| {
                    for (e, c) in row.iter().zip(columns) {
                        let value = scope.datum(e, Row::None)?;
                        bytes += value.heap_size();
                        c.push(value);
                    }
                    Ok(())
                })
            })?;
        }
        Ok(Some(out))
    }
}

/// The rows of a WITH query that is run once.
pub(super) struct CteScanOp<'a> {
    ctx: Ctx<'a>,
    index: usize,
    next: usize,
}

impl<'a> CteScanOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, index: usize) -> Self {
        CteScanOp { ctx, index, next: 0 }
    }
}

/// Runs a WITH query unless it has been.
pub(crate) async fn cte_rows(ctx: Ctx<'_>, index: usize) -> Result<&StoredRows> {
    let stmt = ctx.stmt;
    let run = async {
        let top = Ctx { stmt, outer: &[], work: None };
        RowStore::new(stmt).fill(top, build(top, &stmt.planned.ctes[index])?).await
    };
    stmt.ctes[index].get_or_try_init(|| run).await
}

impl Operator for CteScanOp<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        let rows = cte_rows(self.ctx, self.index).await?;
        self.next += 1;
        rows.get(self.ctx.stmt, self.next - 1).await
    }

    /// That of the WITH query, whichever of its readers has run it.
    fn spent(&self) -> Spent {
        self.ctx.stmt.ctes[self.index].get().map(StoredRows::spent).unwrap_or_default()
    }
}

/// An input that is read to its end before its first row goes on.
pub(super) struct Gathered<'a> {
    ctx: Ctx<'a>,
    input: Option<BoxOperator<'a>>,
    rows: Option<StoredRows>,
    next: usize,
}

impl<'a> Gathered<'a> {
    pub(super) fn new(ctx: Ctx<'a>, input: BoxOperator<'a>) -> Self {
        Gathered { ctx, input: Some(input), rows: None, next: 0 }
    }
}

impl Operator for Gathered<'_> {
    #[boxed]
    async fn next(&mut self) -> Result<Option<Batch>> {
        if let Some(input) = self.input.take() {
            self.rows = Some(RowStore::new(self.ctx.stmt).fill(self.ctx, input).await?);
        }
        let Some(rows) = &mut self.rows else { return Ok(None) };
        self.next += 1;
        rows.take(self.ctx.stmt, self.next - 1).await
    }
}
