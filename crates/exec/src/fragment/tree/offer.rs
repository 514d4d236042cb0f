//! Decides which subtrees run elsewhere. It happens when an operator starts, so cached plans follow moving shards.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use meridian_catalog::IndexId;
use meridian_datum::Result;
use meridian_kv_api::Reads;
use meridian_plan::physical::LookupJoin;
use meridian_plan::{Expr, Operator as Op, Plan, PlanMethod, StatementPlan};
use meridian_tuning::tunable;

use super::cut::{Cutter, Methods};
use super::drive::{self, Subtree};
use super::encode::{Encoder, Index};
use super::place::span_of;
use super::{DEPTH_MAX, inputs_of};
use crate::context::{Ctx, Statement};
use crate::ops::{self, BoxOperator, JoinFilter, Next, Nothing, Operator};
use crate::spill::{Spent, StoredRows};

tunable! {
    /// Fewer rows reach the gateway sooner than stages can run one after another.
    const TRAFFIC_MIN: f64 = 2_000.0, eager = 0.0;
}

/// A row that is read by key comes with all its columns, and so counts as several rows of a scan.
const LOOKUP_WEIGHT: f64 = 4.0;

/// The assumed rows for a key that is not unique.
const ROWS_OF_A_KEY: f64 = 4.0;

tunable! {
    /// A serializable transaction counts an index as read in full if other nodes look up keys in it. With so many keys its
    /// read set would have been coarsened anyway.
    const COARSE_LOOKUPS: f64 = 4_096.0, eager = 0.0;
}

/// The estimated rows that a lookup join reads, before its condition.
pub(super) fn rows_found(join: &LookupJoin) -> f64 {
    join.input.rows * if join.is_point { 1.0 } else { ROWS_OF_A_KEY }
}

/// Calls `f` with each index of a plan, the rows that the gateway would get from it, and whether it reads them by key.
fn each_read<'a>(plan: &'a Plan, depth: usize, f: &mut dyn FnMut(Index<'a>, f64, bool)) {
    let Some(depth) = depth.checked_sub(1) else { return };
    match &plan.op {
        Op::Scan(scan) => f((&scan.table, scan.index), plan.rows, false),
        Op::IndexJoin(join) => f((&join.table, IndexId::PRIMARY), join.input.rows, true),
        Op::LookupJoin(join) => {
            let rows = rows_found(join).max(plan.rows);
            f((&join.table, IndexId::PRIMARY), rows, true);
            if join.index != IndexId::PRIMARY {
                f((&join.table, join.index), rows, true);
            }
        }
        // The scan's own fragments aggregate these rows.
        Op::Aggregate(a) if a.partial && a.aggregates.iter().all(|call| !call.distinct) => return,
        // Most such filters prune partitions.
        Op::Filter { condition, .. } if condition.is_row_independent() => return,
        Op::Filter { input, condition } => each_subquery_read(condition, input.rows, depth, f),
        _ => {}
    }
    inputs_of(plan).into_iter().for_each(|input| each_read(input, depth, f));
}

fn each_subquery_read<'a>(e: &'a Expr, runs: f64, depth: usize, f: &mut dyn FnMut(Index<'a>, f64, bool)) {
    match e {
        Expr::Subquery(s) if !s.args.is_empty() => {
            each_read(&s.plan, depth, &mut |index, rows, _| f(index, rows * runs, true))
        }
        _ => e.for_each_child(&mut |child| each_subquery_read(child, runs, depth, f)),
    }
}

/// The rows that a plan would bring to the gateway, if `share` of each index is elsewhere.
fn traffic(plan: &Plan, share: impl Fn(Index<'_>) -> f64) -> f64 {
    let mut sum = 0.0;
    each_read(plan, DEPTH_MAX, &mut |index, rows, by_key| {
        sum += rows * share(index) * if by_key { LOOKUP_WEIGHT } else { 1.0 }
    });
    sum
}

fn remote_share(stmt: &Statement, index: Index<'_>) -> f64 {
    let Ok(span) = span_of(stmt, index) else { return 0.0 };
    let stretches = stmt.txn.stretches(span);
    stretches.iter().filter(|stretch| stretch.is_remote).count() as f64 / stretches.len().max(1) as f64
}

/// The first operator that is neither a projection nor a filter.
fn core_of(mut plan: &Plan) -> &Plan {
    while let Op::Project { input, .. } | Op::Filter { input, .. } = &plan.op {
        plan = input;
    }
    plan
}

/// `true` if an operator reads all of its input before it yields a row.
fn is_blocking(plan: &Plan) -> bool {
    match &plan.op {
        Op::Aggregate(aggregate) => !aggregate.input_sorted,
        op => matches!(op, Op::TopN { .. } | Op::Sort { presorted: 0, .. }),
    }
}

/// `true` if `target` lies below `plan` and is read to its end. `is_drained` says so of `plan`.
fn drains(plan: &Plan, is_drained: bool, target: &Plan, depth: usize) -> bool {
    if std::ptr::eq(plan, target) {
        return is_drained;
    }
    let Some(depth) = depth.checked_sub(1) else { return false };
    let below = is_blocking(plan) || (is_drained && !matches!(plan.op, Op::Limit { .. }));
    match &plan.op {
        Op::Window(window) => drains(&window.input, below, target, depth),
        Op::DistinctOn { input, .. } => drains(input, below, target, depth),
        Op::HashJoin(join) => {
            drains(&join.left, below, target, depth) || drains(&join.right, true, target, depth)
        }
        _ => inputs_of(plan).into_iter().any(|input| drains(input, below, target, depth)),
    }
}

/// `true` if it costs nothing to compute all rows of a plan before the first one is passed on.
fn is_read_whole(stmt: &Statement, plan: &Plan) -> bool {
    let root = if let StatementPlan::Query(root) = &stmt.planned.plan { Some(root) } else { None };
    is_blocking(core_of(plan))
        || root.into_iter().chain(&stmt.planned.ctes).any(|root| drains(root, true, plan, DEPTH_MAX))
}

/// `true` if an operator above may rely on the order of a plan's rows.
fn has_order(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(scan) => scan.ordered,
        Op::Sort { .. } | Op::TopN { .. } | Op::MergeJoin(_) => true,
        Op::Aggregate(_) | Op::Distinct { .. } | Op::HashJoin(_) | Op::NestedLoopJoin(_) => false,
        _ => inputs_of(plan).into_iter().any(has_order),
    }
}

/// `true` if distribution would give a transaction many more conflicts.
fn widens_read_set(stmt: &Statement, plan: &Plan, cutter: &Cutter<'_>) -> bool {
    let mut keys = 0.0;
    each_read(plan, DEPTH_MAX, &mut |_, rows, by_key| keys += if by_key { rows } else { 0.0 });
    stmt.txn.reads() == Reads::Proved
        && !cutter.encoder.probed.is_empty()
        && !COARSE_LOOKUPS.is_reached_by(keys)
}

/// An operator that has other nodes compute `plan`, if they can and it saves traffic.
pub(crate) fn offer<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Option<BoxOperator<'a>> {
    let (stmt, core) = (ctx.stmt, core_of(plan));
    let runs_once = ctx.outer.is_empty() && ctx.work.is_none();
    // A plain scan has fragments of its own, which stream.
    let combines = !matches!(core.op, Op::Scan(_) | Op::SetOp { .. } | Op::Sort { .. } | Op::Limit { .. });
    let least = TRAFFIC_MIN.get().max(2.0 * plan.rows);
    if !(combines && runs_once && stmt.planned.is_read_only && !stmt.planned.has_effects)
        || traffic(plan, |_| 1.0) < least
        || stmt.distribution.assignment().is_some()
        || stmt.distribution.has_failed.load(Ordering::Relaxed)
        || stmt.session.long_statements().is_none()
        || traffic(plan, |index| remote_share(stmt, index)) < least
        || !is_read_whole(stmt, plan)
    {
        return None;
    }
    TRAFFIC_MIN.note_crossing();
    distribute(ctx, plan)
}

#[cold]
fn distribute<'a>(ctx: Ctx<'a>, plan: &'a Plan) -> Option<BoxOperator<'a>> {
    let methods = Methods {
        broadcast: ctx.stmt.is_enabled(PlanMethod::BroadcastJoin),
        range: ctx.stmt.is_enabled(PlanMethod::RangeJoin),
        exchange: ctx.stmt.is_enabled(PlanMethod::Exchange),
    };
    if !(methods.broadcast || methods.range || methods.exchange) {
        return None;
    }
    let subtree = Subtree { ctx, plan, methods, is_ordered: has_order(plan) };
    let cutter =
        Cutter::new(Encoder::new(ctx, HashMap::new()), methods, Vec::new()).cut(plan, subtree.is_ordered)?;
    if widens_read_set(ctx.stmt, plan, &cutter) {
        return None;
    }
    let rows = Box::new(Nothing);
    Some(Box::new(DistributedOp { subtree, cutter: Some(cutter), joins: Vec::new(), limit: None, rows }))
}

struct DistributedOp<'a> {
    subtree: Subtree<'a>,
    /// `None` once it has begun.
    cutter: Option<Cutter<'a>>,
    /// The filters and the limit that `rows` has not been told yet.
    joins: Vec<JoinFilter>,
    limit: Option<usize>,
    rows: BoxOperator<'a>,
}

impl<'a> DistributedOp<'a> {
    async fn begin(&self, cutter: Cutter<'a>) -> Result<BoxOperator<'a>> {
        let Subtree { ctx, plan, .. } = self.subtree;
        // A join filter or a limit from above may spare the gateway most of the work.
        let is_whole = self.joins.is_empty() && (self.limit.is_none() || is_blocking(core_of(plan)));
        if is_whole && let Some(rows) = drive::run(self.subtree, cutter).await? {
            return Ok(StoredRows::reader(&rows.into(), ctx));
        }
        ops::make(ctx, plan)
    }
}

impl Operator for DistributedOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some(cutter) = self.cutter.take() {
                self.rows = self.begin(cutter).await?;
            }
            if let Some(rows) = self.limit.take() {
                self.rows.limit(rows);
            }
            for filter in std::mem::take(&mut self.joins) {
                self.rows.narrow(filter);
            }
            self.rows.next().await
        })
    }

    fn spent(&self) -> Spent {
        self.rows.spent()
    }

    fn narrow(&mut self, filter: JoinFilter) {
        self.joins.push(filter);
    }

    fn limit(&mut self, rows: usize) {
        self.limit = Some(rows).filter(|rows| *rows != usize::MAX);
    }
}
