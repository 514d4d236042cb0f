//! LATERAL: the right side is run for every left row, for [many of them at once](batched) where it can.

pub(crate) mod batched;

use meridian_datum::{Batch, Column, Datum, Result};
use meridian_plan::physical::{Apply, JoinKind};

use self::batched::{Batcher, is_repeatable};
use super::pairs::{Joined, Pairs, filter_pairs};
use super::{BoxOperator, Next, Operator, build, keep, project};
use crate::context::Ctx;
use crate::eval::Row;
use crate::run::{Producer, Slot, hand_out};

/// Runs the right side for every left row. The right side borrows that row's values, so the loops are a future that
/// hands out each batch as it is made: a LIMIT above ends a long right side early.
pub(super) struct ApplyOp<'a>(parking_lot::Mutex<Producer<'a>>);

impl<'a> ApplyOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, apply: &'a Apply) -> Result<Self> {
        let left = build(ctx, &apply.left)?;
        Ok(ApplyOp(Producer::new(|slot| Box::pin(run(ctx, apply, left, slot))).into()))
    }
}

async fn run(ctx: Ctx<'_>, apply: &Apply, mut left: BoxOperator<'_>, slot: Slot) -> Result<()> {
    let mut batcher = Batcher::new(ctx, &apply.right);
    let may_batch = apply.args.iter().chain(&apply.on).all(|e| is_repeatable(e) && !e.expands());
    while let Some(batch) = left.next().await? {
        let mut row = 0;
        while row < batch.len() {
            ctx.stmt.checkpoint().await?;
            if may_batch
                && let Some(size) = batcher.size(batch.len() - row)
                && Box::pin(run_rows(ctx, apply, &mut batcher, &batch.slice(row..row + size), &slot)).await?
            {
                row += size;
            } else {
                run_row(ctx, apply, &batch, row, &slot).await?;
                row += 1;
            }
        }
    }
    Ok(())
}

/// How many rows of the right side decide the output for a left row.
fn rows_needed(apply: &Apply) -> usize {
    if apply.kind.emits_right() || apply.on.is_some() { usize::MAX } else { 1 }
}

/// Hands out the output for all rows of `left`. Returns `false`, without any output, if they must run one by one.
async fn run_rows(
    ctx: Ctx<'_>,
    apply: &Apply,
    batcher: &mut Batcher<'_>,
    left: &Batch,
    slot: &Slot,
) -> Result<bool> {
    let values = project(ctx, &apply.args, left).await;
    let Some(values) = batcher.unless_failed(values)? else { return Ok(false) };
    let args: Vec<Vec<Datum>> = (0..left.len()).map(|row| values.row(row)).collect();
    let Some(right) = batcher.run(&args, rows_needed(apply)).await? else { return Ok(false) };
    let pairs = Pairs { right: (0..right.rows.len() as u32).collect(), left: right.owners };
    let pairs = filter_pairs(ctx, apply.on.as_ref(), left, &right.rows, pairs).await;
    let Some(pairs) = batcher.unless_failed(pairs)? else { return Ok(false) };
    let mut from = 0;
    while from < left.len() {
        let cut = (from..left.len()).find(|row| right.is_cut[*row]).unwrap_or(left.len());
        let [first, end] = [from, cut].map(|row| pairs.left.partition_point(|of| (*of as usize) < row));
        let own = Pairs { left: pairs.left[first..end].to_vec(), right: pairs.right[first..end].to_vec() };
        let mut joined = Joined::of(apply.kind, from..cut, own);
        while let Some(piece) = joined.next(left, &right.rows) {
            hand_out(slot, piece).await;
        }
        if cut < left.len() {
            run_row(ctx, apply, left, cut, slot).await?;
        }
        from = cut + 1;
    }
    Ok(true)
}

/// Hands out the output for one left row.
async fn run_row(ctx: Ctx<'_>, apply: &Apply, left: &Batch, row: usize, slot: &Slot) -> Result<()> {
    let at = Row::Batch(left, row);
    let resolved = ctx.resolve_row(&apply.args, at).await?;
    let scope = ctx.scope_with(&resolved);
    let args = apply.args.iter().map(|e| scope.datum(e, at)).collect::<Result<Vec<Datum>>>()?;
    let beside = |right: Vec<Column>, len: usize| {
        let repeated = vec![row as u32; len];
        Batch::new(left.columns().iter().map(|c| c.gather(&repeated)).chain(right).collect(), len)
    };
    let width: usize = left.columns().iter().map(|c| c.get(row).heap_size()).sum();
    let rows_max = (super::BATCH_BYTES.get() / width.max(1)).max(1);
    ctx.stmt.subqueries.forget(&apply.shared);
    let mut right = build(Ctx { outer: &args, ..ctx }, &apply.right)?;
    let mut has_match = false;
    'right: while let Some(batch) = right.next().await? {
        let mut pieces = super::Pieces::of(batch);
        while let Some(piece) = pieces.take(rows_max) {
            let len = piece.len();
            let mut pairs = beside(piece.into_columns(), len);
            if let Some(on) = &apply.on {
                pairs = keep(ctx, on, pairs).await?;
            }
            if !pairs.is_empty() {
                has_match = true;
                if !apply.kind.emits_right() {
                    break 'right;
                }
                hand_out(slot, pairs).await;
            }
        }
    }
    if matches!((apply.kind, has_match), (JoinKind::Semi, true) | (JoinKind::Anti, false)) {
        hand_out(slot, beside(Vec::new(), 1)).await;
    }
    if !has_match && apply.kind == JoinKind::Left {
        let nulls = apply.right.types.iter().map(|t| Column::constant(t, &Datum::Null, 1));
        hand_out(slot, beside(nulls.collect(), 1)).await;
    }
    Ok(())
}

impl Operator for ApplyOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(std::future::poll_fn(|cx| self.0.get_mut().poll_next(cx)))
    }
}
