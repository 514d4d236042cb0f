//! Which plans can run for many outer rows at once: those that have no effects, and read by the outer row's values.

use meridian_catalog::IndexDesc;
use meridian_kv_api::Locking;
use meridian_plan::physical::{
    AggregateCall, Aggregation, FrameBound, Scan, SetFunction, SetOpKind, SpanBound, SpanKey, Spans,
    WindowCall, WindowFunction,
};
use meridian_plan::{Expr, Operator as Op, Plan};

/// True if evaluating the expression early, twice or in vain goes unnoticed.
pub(crate) fn is_repeatable(e: &Expr) -> bool {
    let acts = |e: &Expr| match e {
        Expr::Routine { .. } => true,
        Expr::Session { function, .. } => function.is_awaited(),
        Expr::Subquery(s) => s.is_volatile || !(s.args.is_empty() || suits(&s.plan)),
        _ => false,
    };
    !e.is_volatile() && !e.any(&mut |e| acts(e))
}

pub(super) fn is_correlated(e: &Expr) -> bool {
    e.any(&mut |e| matches!(e, Expr::Outer { .. }))
}

/// True if the expression can be evaluated without knowing a row's owner.
pub(super) fn is_common(e: &Expr) -> bool {
    is_repeatable(e) && !is_correlated(e) && !e.expands()
}

pub(super) fn suits(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(scan) => scan_suits(scan),
        Op::IndexJoin(join) => {
            join.locking == Locking::PLAIN
                && !join.for_update
                && join.filter.iter().all(is_repeatable)
                && suits(&join.input)
        }
        Op::LookupJoin(join) => {
            join.locking == Locking::PLAIN
                && !join.for_update
                && join.key.iter().all(is_repeatable)
                && join.on.iter().all(is_common)
                && suits(&join.input)
        }
        Op::Apply(apply) => {
            apply.args.iter().all(is_repeatable)
                && apply.on.iter().all(is_common)
                && suits(&apply.left)
                && suits(&apply.right)
        }
        Op::Values { rows } => {
            !super::OWNER_ROWS_MAX.is_exceeded_by(rows.len()) && rows.iter().flatten().all(is_repeatable)
        }
        Op::TableFunction(call) => call.args.iter().all(is_repeatable) && function_suits(&call.function),
        Op::Filter { input, condition } => is_repeatable(condition) && suits(input),
        Op::Project { input, exprs } => exprs.iter().all(is_repeatable) && suits(input),
        Op::Limit { input, limit, offset } => limit.iter().chain(offset).all(is_common) && suits(input),
        Op::TopN { input, limit, offset, .. } => {
            is_common(limit) && offset.iter().all(is_common) && suits(input)
        }
        Op::Head { input, count, .. } => is_common(count) && suits(input),
        Op::Sort { input, .. } | Op::Distinct { input } | Op::DistinctOn { input, .. } => suits(input),
        Op::Window(window) => window.functions.iter().all(window_suits) && suits(&window.input),
        Op::Aggregate(aggregate) => {
            aggregate.grouping_sets.is_none()
                && aggregate.group_by.iter().all(is_repeatable)
                && aggregate.aggregates.iter().all(call_suits)
                && suits(&aggregate.input)
        }
        Op::SetOp { kind: SetOpKind::Union, left, right, .. } => suits(left) && suits(right),
        _ => super::joins::Join::of(plan).is_some_and(|join| join.suits()),
    }
}

fn scan_suits(scan: &Scan) -> bool {
    let (keys, bounds): (Vec<&SpanKey>, Vec<&SpanBound>) = match &scan.spans {
        Spans::Points(points) => (points.iter().flatten().collect(), Vec::new()),
        Spans::Ranges(ranges) => (
            ranges.iter().flat_map(|range| &range.equal).collect(),
            ranges.iter().flat_map(|range| [&range.lower, &range.upper]).collect(),
        ),
        _ => return false,
    };
    let mut exprs = Vec::new();
    for key in keys {
        if let SpanKey::Value(e) | SpanKey::AnyOf(e) = key {
            exprs.push(e);
        }
    }
    for bound in bounds {
        if let SpanBound::Included(e) | SpanBound::Excluded(e) | SpanBound::Prefix(e) = bound {
            exprs.push(e);
        }
    }
    // The order of a hash-sharded index takes a merge of its buckets, and that of a regional one of its regions.
    let is_spread = |index: &IndexDesc| index.buckets > 0 || scan.table.is_regional(index);
    let needs_merge = scan.ordered && scan.table.index(scan.index).is_none_or(is_spread);
    scan.locking == Locking::PLAIN
        && !scan.for_update
        && !needs_merge
        && scan.limit.iter().all(is_common)
        && exprs.iter().copied().any(is_correlated)
        && exprs.into_iter().chain(&scan.filter).all(is_repeatable)
}

fn call_suits(call: &AggregateCall) -> bool {
    matches!(call.function, Aggregation::BuiltIn(_))
        && call.args.iter().chain(&call.order_args).chain(&call.filter).all(is_common)
}

fn window_suits(call: &WindowCall) -> bool {
    let bound_suits = |bound: &FrameBound| match bound {
        FrameBound::Preceding(e) | FrameBound::Following(e) => is_common(e),
        _ => true,
    };
    !matches!(call.function, WindowFunction::Fold(_))
        && call.args.iter().chain(&call.filter).all(is_common)
        && bound_suits(&call.frame.start)
        && bound_suits(&call.frame.end)
}

fn function_suits(function: &SetFunction) -> bool {
    match function {
        SetFunction::GenerateSeries(_)
        | SetFunction::GenerateSubscripts
        | SetFunction::Unnest
        | SetFunction::UnnestCall(_)
        | SetFunction::Rows(_)
        | SetFunction::JsonRecords { .. }
        | SetFunction::Given(_) => true,
        SetFunction::Scalar(e) => is_repeatable(e),
        SetFunction::Lockstep(functions) => functions.iter().all(|(function, _)| function_suits(function)),
        _ => false,
    }
}
