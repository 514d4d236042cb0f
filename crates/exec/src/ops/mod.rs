//! Operators: each pulls batches from its inputs and yields batches.
//!
//! Operators borrow their plan and never copy it; the whole tree lives inside one future that borrows the statement
//! (see [`crate::run`]). Batches have at most a few thousand rows and are never empty, so that `None` alone means the end.

mod advice;
pub(crate) mod advisory;
mod aggregate;
mod apply;
mod borders;
mod buckets;
mod calls;
mod cluster;
mod cutoff;
mod distinct;
mod encryption;
mod extremes;
mod families;
mod filter;
mod fold;
mod groups;
mod hash_join;
mod head;
mod hot;
mod index_progress;
mod intersection;
mod inverted;
mod jobs;
mod join;
mod join_filter;
mod kept_rows;
mod lock_rows;
mod locks;
mod lookup;
mod measured;
mod merge_join;
mod once;
mod pace;
mod pairs;
pub(crate) mod partial;
mod partitions;
mod points;
mod read_ahead;
mod recursive;
mod regions;
mod scan;
mod scrubs;
mod sequences;
pub(crate) mod sessions;
mod set_op;
mod short_spans;
mod single_rows;
pub(crate) mod slots;
mod sort;
mod source;
pub(crate) mod standby;
mod stored_expressions;
mod subscriptions;
mod table_function;
mod table_statistics;
mod twins;
mod virtual_scan;
pub(crate) mod waits;
mod window;

use std::sync::Arc;

use meridian_datum::{Batch, Result};
use meridian_plan::physical::SetOpKind;
use meridian_plan::{Expr, Operator as Op, Plan};
use meridian_tuning::tunable;

use crate::checked::CheckedOp;
use crate::context::Ctx;
use crate::dml;
use crate::large::{Loaded, address};
use crate::spill::Spent;

pub(crate) use apply::batched;
pub use buckets::Merged;
pub use cluster::timestamptz;
pub(crate) use cluster::virtual_rows;
pub(crate) use cutoff::Cutoff;
pub(crate) use filter::{keep, passing, project};
pub(crate) use groups::hash_rows;
pub(crate) use join_filter::{JoinFilter, Keys as JoinKeys};
pub(crate) use kept_rows::passing_kept;
pub(crate) use recursive::SharedRecursions;
pub(crate) use scan::index_of;
use single_rows::input_of_calls;
pub(crate) use single_rows::single_rows;
pub(crate) use source::cte_rows;
pub(crate) use table_function::computed_rows;
pub(crate) use twins::TwinRows;
pub(crate) use virtual_scan::CatalogRows;

tunable! {
    /// Rows that an operator gathers before it hands them on.
    pub(crate) const BATCH_ROWS: usize = 1024, small = 2;

    /// Rows that a scan asks the store for at once.
    pub(crate) const PAGE_ROWS: usize = meridian_types::limits::SCAN_PAGE_ROWS, small = 2;

    /// Bytes that a batch should not exceed where an operator makes rows larger or more.
    pub(crate) const BATCH_BYTES: usize = 4 << 20, small = 1 << 10;
}

/// How many rows like those of a batch fit into [`BATCH_BYTES`]; one at least.
pub(crate) fn rows_like(batch: &Batch) -> usize {
    (BATCH_BYTES.get() / (batch.heap_size() / batch.len().max(1)).max(1)).max(1)
}

/// An operator's next rows.
pub(crate) type Next<'a> = futures::future::BoxFuture<'a, Result<Option<Batch>>>;

/// A running operator.
pub(crate) trait Operator: Send + Sync {
    /// The next rows; `None` at the end, and from then on. A batch is never empty.
    fn next(&mut self) -> Next<'_>;

    /// What it has needed to hold its rows; asked for at its end.
    fn spent(&self) -> Spent {
        Spent::default()
    }

    /// The bytes that it has read itself: of pages that are kept in memory, and of others.
    fn bytes_read(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Rows that the filter drops are of no use above. It may give them all the same.
    fn narrow(&mut self, _filter: JoinFilter) {}

    /// The operator above reads the rows of its entries. A lookup in another region may leave them in `along`.
    fn bring_rows(&mut self, _along: &Arc<crate::fragment::RowsAlong>) {}

    /// No more than so many further rows are of use above. An operator whose expressions have effects heeds it.
    fn limit(&mut self, _rows: usize) {}

    /// The Top-N sort above has no use for further rows that the cutoff drops. It may give them all the same.
    fn cut_off(&mut self, _cutoff: &Cutoff) {}

    /// From its first rows on it gives what `partial` makes of them instead. Only scans and projections are told so.
    fn aggregate(&mut self, _partial: &Arc<partial::Partial>) {
        panic!("the planner has a partial aggregate above something else than a scan");
    }
}

/// An operator that runs.
pub(crate) type BoxOperator<'a> = Box<dyn Operator + 'a>;

/// An input without rows.
pub(crate) struct Nothing;

impl Operator for Nothing {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move { Ok(None) })
    }
}

/// Starts an operator.
pub(crate) fn build<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Result<BoxOperator<'a>> {
    let op = match crate::fragment::offer(ctx, plan) {
        Some(op) => op,
        None => make(ctx, plan)?,
    };
    Ok(observed(ctx, plan, op))
}

/// Adds the checks of tests and the counts of EXPLAIN ANALYZE to a plan's operator.
fn observed<'a>(ctx: Ctx<'a>, plan: &'a Plan, op: BoxOperator<'a>) -> BoxOperator<'a> {
    let op = CheckedOp::above(op, plan);
    match &ctx.stmt.stats {
        None => op,
        Some(stats) => Box::new(measured::MeasuredOp::new(op, plan, stats)),
    }
}

/// Starts an operator at this node.
pub(crate) fn make<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Result<BoxOperator<'a>> {
    Ok(match &plan.op {
        Op::Scan(scan) => Box::new(scan::ScanOp::new(ctx, scan)?),
        Op::InvertedScan(scan) => Box::new(inverted::InvertedScanOp::new(ctx, scan)?),
        Op::IndexJoin(join) => {
            let op = lookup::IndexJoinOp::new(ctx, join, plan.rows)?;
            Loaded::above(op, ctx.stmt, address(&**join), (&plan.types[..], 0), join.locking)
        }
        Op::LookupJoin(join) => {
            let (op, own) = (lookup::LookupJoinOp::new(ctx, join, plan.rows)?, join.input.types.len());
            Loaded::above(op, ctx.stmt, address(&**join), (&plan.types[..], own), join.locking)
        }
        Op::HashJoin(join) => Box::new(hash_join::HashJoinOp::new(ctx, join)?),
        Op::MergeJoin(join) => Box::new(merge_join::MergeJoinOp::new(ctx, join)?),
        Op::NestedLoopJoin(join) => Box::new(join::NestedLoopOp::new(ctx, join)?),
        Op::Apply(apply) => Box::new(apply::ApplyOp::new(ctx, apply)?),
        Op::Filter { input, condition } if condition.is_row_independent() && !condition.is_volatile() => {
            Box::new(once::OnceOp::new(ctx, input, condition))
        }
        Op::Filter { input, condition } => {
            Box::new(filter::FilterOp::new(input_of_calls(ctx, input, [condition])?, ctx, condition))
        }
        Op::Project { input, exprs } => {
            Box::new(filter::ProjectOp::new(input_of_calls(ctx, input, exprs)?, ctx, exprs))
        }
        Op::Aggregate(aggregate) if aggregate.twins.are_several() => {
            Box::new(twins::TwinOp::new(ctx, aggregate))
        }
        Op::Aggregate(aggregate) => Box::new(aggregate::AggregateOp::new(ctx, aggregate)?),
        Op::Distinct { input } => Box::new(distinct::DistinctOp::new(ctx, build(ctx, input)?, &plan.types)),
        Op::DistinctOn { input, keys } => Box::new(distinct::DistinctOnOp::new(build(ctx, input)?, keys)),
        Op::Sort { input, keys, presorted: presorted @ 1.. } => {
            Box::new(sort::IncrementalSortOp::new(ctx, build(ctx, input)?, keys, *presorted))
        }
        Op::Sort { input, keys, .. } => Box::new(sort::SortOp::new(ctx, build(ctx, input)?, keys)),
        Op::TopN { input, keys, limit, offset } => {
            Box::new(sort::TopNOp::new(ctx, build(ctx, input)?, keys, limit, offset.as_ref()))
        }
        Op::Head { input, keys, count, counts_groups } => {
            Box::new(head::HeadOp::new(ctx, build(ctx, input)?, keys, count, *counts_groups))
        }
        Op::LockRows(lock) => Box::new(lock_rows::LockRowsOp::new(ctx, lock)?),
        Op::Limit { input, limit, offset } => {
            Box::new(filter::LimitOp::new(ctx, build(ctx, input)?, limit.as_ref(), offset.as_ref()))
        }
        Op::SetOp { is_lazy: true, left, right, .. } => {
            Box::new(set_op::LazyUnionOp::new(ctx, build(ctx, left)?, right))
        }
        Op::SetOp { kind, all, left, right, .. } => {
            let (left, right) = (build(ctx, left)?, build(ctx, right)?);
            match kind {
                SetOpKind::Union => Box::new(set_op::UnionOp::new(ctx, *all, left, right, &plan.types)),
                _ => Box::new(set_op::CompareOp::new(ctx, *kind, *all, left, right, &plan.types)),
            }
        }
        Op::Window(window) => Box::new(window::WindowOp::new(ctx, window, &plan.types)?),
        Op::Values { rows } => Box::new(source::ValuesOp::new(ctx, rows, &plan.types)),
        Op::TableFunction(function) => {
            Box::new(table_function::TableFunctionOp::new(ctx, function, &plan.types))
        }
        Op::VirtualScan { table, columns, filter } => {
            Box::new(virtual_scan::VirtualScanOp::new(ctx, table, columns, filter.as_ref()))
        }
        Op::CteScan { index } => match ctx.stmt.distribution.assignment() {
            Some(task) => task.input(ctx.stmt, *index, &plan.types)?,
            None => match recursive::lazy_cte(ctx, *index) {
                Some(op) => op,
                None => Box::new(source::CteScanOp::new(ctx, *index)),
            },
        },
        Op::RecursiveUnion(union) if union.is_shared => {
            Box::new(recursive::SharedRecursionOp::new(ctx, union, &plan.types))
        }
        Op::RecursiveUnion(union) => Box::new(recursive::RecursiveOp::new(ctx, union, &plan.types)?),
        Op::WorkScan { index } => Box::new(recursive::WorkScanOp::new(ctx, ctx.work_rows(*index))),
        Op::Modify(modify) => {
            let is_top = matches!(&ctx.stmt.planned.plan, meridian_plan::StatementPlan::Query(top) if std::ptr::eq(below_projections(top), plan));
            Box::new(dml::ModifyOp::new(ctx, modify, is_top)?)
        }
    })
}

/// The first operator that is no projection. A write has one above it when RETURNING shows an oid as a name.
fn below_projections(mut plan: &Plan) -> &Plan {
    while let Op::Project { input, .. } = &plan.op {
        plan = input;
    }
    plan
}

/// Expressions over the rows of an operator.
pub(crate) fn project_all<'a>(ctx: Ctx<'a>, input: BoxOperator<'a>, exprs: &'a [Expr]) -> BoxOperator<'a> {
    Box::new(filter::ProjectOp::new(input, ctx, exprs))
}

/// The rows of an operator, all of which are read before the first is given.
pub(crate) fn gathered<'a>(ctx: Ctx<'a>, input: BoxOperator<'a>) -> BoxOperator<'a> {
    Box::new(source::Gathered::new(ctx, input))
}

/// The input of a write, which is [gathered] unless the statement may write while it reads.
pub(crate) fn before_writes<'a>(ctx: Ctx<'a>, input: BoxOperator<'a>) -> BoxOperator<'a> {
    if ctx.stmt.writes_while_reading() { input } else { gathered(ctx, input) }
}

/// An input whose first rows may be read before they are asked for.
pub(crate) struct Ahead<'a> {
    input: BoxOperator<'a>,
    /// An error waits here too, since a LIMIT may end the query before this input is read.
    first: Result<Option<Batch>>,
}

impl<'a> Ahead<'a> {
    pub(crate) fn of(input: BoxOperator<'a>) -> Self {
        Ahead { input, first: Ok(None) }
    }

    /// One without rows.
    pub(crate) fn ended() -> Self {
        Ahead::of(Box::new(Nothing))
    }

    /// The next rows; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Batch>> {
        match std::mem::replace(&mut self.first, Ok(None))? {
            Some(batch) => Ok(Some(batch)),
            None => self.input.next().await,
        }
    }

    /// See [`Operator::narrow`].
    pub(crate) fn narrow(&mut self, filter: JoinFilter) {
        self.input.narrow(filter);
    }

    /// Awaits `other`, and reads the first rows meanwhile: inputs on different nodes cost one round trip together, however
    /// many they are. Statements that write, lock or run routines read one input after the other, so that they act in
    /// an order.
    pub(crate) async fn beside<T>(
        &mut self,
        ctx: Ctx<'_>,
        other: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let planned = &ctx.stmt.planned;
        if !planned.is_read_only || planned.has_effects || planned.runs_routines {
            return other.await;
        }
        let read = async {
            self.first = self.input.next().await;
            Ok(())
        };
        let ((), answer) = futures::future::try_join(read, other).await?;
        Ok(answer)
    }
}

/// Batches of the same types as one.
pub(crate) fn concat(batches: Vec<Batch>) -> Option<Batch> {
    let mut batches = batches.into_iter();
    let mut out = batches.next()?;
    for b in batches {
        out.append(&b);
    }
    Some(out)
}

/// Hands out a large batch in pieces.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    batch: Batch,
    next: usize,
}

impl Pieces {
    /// Pieces of a batch.
    pub(crate) fn of(batch: Batch) -> Self {
        Pieces { batch, next: 0 }
    }

    /// The next piece.
    pub(crate) fn next(&mut self) -> Option<Batch> {
        self.take(BATCH_ROWS.piece_of(self.batch.len() - self.next))
    }

    /// The next piece, of so many rows at most, and of about [`BATCH_BYTES`].
    pub(crate) fn take(&mut self, rows: usize) -> Option<Batch> {
        let from = self.next;
        let to = from.saturating_add(rows).min(self.batch.len());
        if from == to {
            return None;
        }
        // A page of a scan stays whole.
        let is_page = to - from == self.batch.len() && self.batch.heap_size() <= 2 * BATCH_BYTES.get();
        let to = if is_page {
            to
        } else {
            from + self.batch.rows_within((from as u32..to as u32).map(Some), BATCH_BYTES.get())
        };
        self.next = to;
        if from == 0 && to == self.batch.len() {
            self.next = 0;
            return Some(std::mem::take(&mut self.batch));
        }
        Some(self.batch.slice(from..to))
    }
}
