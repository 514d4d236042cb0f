//! Aggregates that can be had for less: page by page, or once for several that are equal.

use meridian_kv_api::ReadLock;
use meridian_tuning::tunable;

use super::Lowerer;
use crate::PlanMethod;
use crate::expr::Expr;
use crate::physical::{
    Aggregate, AggregateCall, Aggregation, DirectArgument, Operator, Plan, Scan, SpanBound, SpanKey, Spans,
};
use crate::same::same_expr;

tunable! {
    /// With more groups, the states of a page cost more to merge than its rows do to aggregate.
    const GROUPS_OF_A_PAGE_MAX: f64 = 256.0, eager = f64::INFINITY;

    /// Fewer rows are not worth a second step, nor a comparison of plans.
    const ROWS_MIN: f64 = 8_192.0, eager = 0.0;
}

/// Each aggregate is compared with so many others at most.
const KNOWN_MAX: usize = 64;

impl Lowerer<'_> {
    /// See [`Aggregate::partial`].
    pub(super) fn pays_by_pages(&self, input: &Plan, groups: f64) -> bool {
        match &input.op {
            Operator::Project { input, .. } => self.pays_by_pages(input, groups),
            Operator::Scan(scan) => {
                let is_long = ROWS_MIN.is_reached_by(scan.read) && scan.limit.is_none() && !scan.for_update;
                is_long
                    && !GROUPS_OF_A_PAGE_MAX.is_exceeded_by(groups)
                    && self.est.guide.enabled.has(PlanMethod::PartialAggregate)
            }
            _ => false,
        }
    }

    /// Ties an aggregate to an equal one that was lowered before. One over sorted rows is left alone, since it may be asked for
    /// its first groups only.
    pub(super) fn find_twin(&mut self, new: &mut Aggregate) {
        if new.input_sorted
            || !is_costly(&new.input)
            || !self.est.guide.enabled.has(PlanMethod::SharedAggregate)
        {
            return;
        }
        if let Some(known) = self.aggregates.iter().find(|known| same_aggregate(known, new)) {
            known.twins.add();
            new.twins = known.twins.clone();
        } else if self.aggregates.len() < KNOWN_MAX && same_aggregate(new, new) {
            self.aggregates.push(new.clone());
        }
    }
}

/// See [`Aggregate::direct_arguments`].
pub(super) fn direct_arguments(
    keys: &[Expr],
    sets: Option<&[Vec<usize>]>,
    calls: &[AggregateCall],
) -> Vec<DirectArgument> {
    let mut all = Vec::new();
    for (set, kept) in sets.unwrap_or_default().iter().enumerate() {
        for (call, aggregate) in calls.iter().enumerate() {
            for (position, written) in aggregate.direct_arguments().iter().enumerate() {
                let mut value = written.clone();
                if leave_out(&mut value, keys, kept) {
                    all.push(DirectArgument { set, call, position, value });
                }
            }
        }
    }
    all
}

/// Puts NULL in the places of the keys that are not `kept`. Returns `true` if there was one.
fn leave_out(e: &mut Expr, keys: &[Expr], kept: &[usize]) -> bool {
    if kept.iter().any(|at| same_expr(&keys[*at], e)) {
        return false;
    }
    if keys.iter().any(|key| same_expr(key, e)) {
        *e = Expr::null(e.ty());
        return true;
    }
    let mut found = false;
    e.for_each_child_mut(&mut |child| found |= leave_out(child, keys, kept));
    found
}

fn is_costly(plan: &Plan) -> bool {
    match &plan.op {
        Operator::Scan(scan) => ROWS_MIN.is_reached_by(scan.read),
        Operator::Project { input, .. } | Operator::Filter { input, .. } => is_costly(input),
        Operator::HashJoin(join) => is_costly(&join.left) || is_costly(&join.right),
        _ => ROWS_MIN.is_reached_by(plan.rows),
    }
}

/// Values of an enclosing row differ from run to run.
fn same(a: &Expr, b: &Expr) -> bool {
    same_expr(a, b) && !a.any(&mut |e| matches!(e, Expr::Outer { .. }))
}

fn each<T>(a: &[T], b: &[T], same: impl Fn(&T, &T) -> bool) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
}

fn same_option(a: &Option<Expr>, b: &Option<Expr>) -> bool {
    each(a.as_slice(), b.as_slice(), same)
}

fn same_aggregate(a: &Aggregate, b: &Aggregate) -> bool {
    a.grouping_sets == b.grouping_sets
        && each(&a.group_by, &b.group_by, same)
        && each(&a.aggregates, &b.aggregates, same_call)
        && same_plan(&a.input, &b.input)
}

fn same_call(a: &AggregateCall, b: &AggregateCall) -> bool {
    let (Aggregation::BuiltIn(f), Aggregation::BuiltIn(g)) = (&a.function, &b.function) else { return false };
    f.is_mergeable()
        && (f.name, &f.arg_types, a.distinct, &a.order_by) == (g.name, &g.arg_types, b.distinct, &b.order_by)
        && each(&a.args, &b.args, same)
        && each(&a.order_args, &b.order_args, same)
        && same_option(&a.filter, &b.filter)
}

/// Whether two plans yield the same rows whenever the statement runs them. Operators that are not named here never do.
fn same_plan(a: &Plan, b: &Plan) -> bool {
    use Operator as O;
    match (&a.op, &b.op) {
        (O::Scan(a), O::Scan(b)) => same_scan(a, b),
        (O::Project { input: a, exprs: x }, O::Project { input: b, exprs: y }) => {
            each(x, y, same) && same_plan(a, b)
        }
        (O::Filter { input: a, condition: x }, O::Filter { input: b, condition: y }) => {
            same(x, y) && same_plan(a, b)
        }
        (O::Aggregate(a), O::Aggregate(b)) => same_aggregate(a, b),
        (O::IndexJoin(a), O::IndexJoin(b)) => {
            (a.table.id, &a.key, &a.columns, a.locking) == (b.table.id, &b.key, &b.columns, b.locking)
                && a.locking.lock == ReadLock::None
                && same_option(&a.filter, &b.filter)
                && same_option(&a.enough, &b.enough)
                && same_plan(&a.input, &b.input)
        }
        (O::LookupJoin(a), O::LookupJoin(b)) => {
            (a.kind, a.table.id, a.index, &a.columns, a.locking)
                == (b.kind, b.table.id, b.index, &b.columns, b.locking)
                && a.locking.lock == ReadLock::None
                && each(&a.key, &b.key, same)
                && same_option(&a.on, &b.on)
                && same_plan(&a.input, &b.input)
        }
        (O::HashJoin(a), O::HashJoin(b)) => {
            a.kind == b.kind
                && each(&a.left_keys, &b.left_keys, same)
                && each(&a.right_keys, &b.right_keys, same)
                && same_option(&a.on, &b.on)
                && same_plan(&a.left, &b.left)
                && same_plan(&a.right, &b.right)
        }
        _ => false,
    }
}

fn same_scan(a: &Scan, b: &Scan) -> bool {
    (a.table.id, a.index, &a.columns, a.reverse, a.ordered, a.locking)
        == (b.table.id, b.index, &b.columns, b.reverse, b.ordered, b.locking)
        && a.locking.lock == ReadLock::None
        && same_option(&a.filter, &b.filter)
        && same_option(&a.limit, &b.limit)
        && same_spans(&a.spans, &b.spans)
}

fn same_spans(a: &Spans, b: &Spans) -> bool {
    let key = |a: &SpanKey, b: &SpanKey| match (a, b) {
        (SpanKey::Value(a), SpanKey::Value(b)) | (SpanKey::AnyOf(a), SpanKey::AnyOf(b)) => same(a, b),
        _ => matches!((a, b), (SpanKey::Null, SpanKey::Null)),
    };
    let bound = |a: &SpanBound, b: &SpanBound| match (a, b) {
        (SpanBound::Included(a), SpanBound::Included(b))
        | (SpanBound::Excluded(a), SpanBound::Excluded(b)) => same(a, b),
        _ => matches!(
            (a, b),
            (SpanBound::Unbounded, SpanBound::Unbounded) | (SpanBound::NotNull, SpanBound::NotNull)
        ),
    };
    match (a, b) {
        (Spans::Points(a), Spans::Points(b)) => each(a, b, |a, b| each(a, b, key)),
        (Spans::Ranges(a), Spans::Ranges(b)) => each(a, b, |a, b| {
            each(&a.equal, &b.equal, key) && bound(&a.lower, &b.lower) && bound(&a.upper, &b.upper)
        }),
        _ => matches!((a, b), (Spans::All, Spans::All)),
    }
}
