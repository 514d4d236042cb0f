//! Scalar subqueries with an aggregate become joins.
//!
//! ```text
//!   (SELECT avg(x) FROM t WHERE t.k = o.k)   for each row of o
//!   o LEFT JOIN (SELECT k, avg(x) FROM t GROUP BY k) ON t.k = o.k
//! ```
//! A row without a match has NULL there, as the aggregate of no rows is NULL; `count` is 0 then. Where few values are asked
//! for and an index finds their rows, running the subquery for each costs less, and it stays as it is.
//!
//! An EXISTS that cannot be a semi join, as beside an OR, is the same join without an aggregate: it is true where a key is found.
//!
//! The join reads rows that the subquery would never have seen. So it is made only where nothing can fail on them.
//! It may also yield the rows in another order, so it is not made above a sort.

use meridian_datum::{DataType, Datum};

use super::estimate::Estimator;
use super::selectivity::Input;
use super::{cost, push_down, strip_relabel, unnest};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, LogicalAggregate, Rel, Unplanned, UnplannedKind};
use crate::physical::{Aggregation, JoinKind};

/// Aggregates that are NULL of no rows.
const NULL_OF_NOTHING: &[&str] = &[
    "sum",
    "avg",
    "min",
    "max",
    "bool_and",
    "bool_or",
    "every",
    "string_agg",
    "array_agg",
    "stddev",
    "stddev_samp",
    "stddev_pop",
    "variance",
    "var_samp",
    "var_pop",
    "bit_and",
    "bit_or",
];

/// Whether an expression has a subquery that runs for each row.
pub(super) fn runs_by_row(e: &Expr) -> bool {
    e.any(&mut |e| matches!(e, Expr::Unplanned(u) if !u.rel.free_cols().is_empty()))
}

/// `true` if the query has given the rows an order. Volatile and set-returning items of a select list are computed
/// above its own ORDER BY, and queries rely on the order of a sorted subquery.
fn is_sorted(rel: &Rel) -> bool {
    match rel {
        Rel::Sort { .. } | Rel::DistinctOn { .. } => true,
        Rel::Project { input, .. }
        | Rel::Filter { input, .. }
        | Rel::Guard { input }
        | Rel::Lock { input, .. }
        | Rel::Limit { input, .. } => is_sorted(input),
        // The sort for a window's own keys promises nothing above it.
        Rel::Window { input, partition, order, .. } => {
            partition.is_empty() && order.is_empty() && is_sorted(input)
        }
        Rel::Join { left, lateral: true, .. } => is_sorted(left),
        _ => false,
    }
}

/// The rows, joined with what replaces subqueries of the expressions over them.
pub(super) fn join<'e>(rel: Rel, exprs: impl IntoIterator<Item = &'e mut Expr>, est: &Estimator<'_>) -> Rel {
    if !est.guide.enabled.has(crate::PlanMethod::ScalarJoin) || is_sorted(&rel) {
        return rel;
    }
    let (mut by_row, mut sets) = (Vec::new(), false);
    for e in exprs {
        sets |= e.may_set(est.snapshot);
        if runs_by_row(e) {
            by_row.push(e);
        }
    }
    // A join would read a setting before the row has made it.
    if by_row.iter().any(|e| e.follows_settings()) && (sets || rel.may_set(est.snapshot)) {
        by_row.retain(|e| !e.follows_settings());
    }
    by_row.into_iter().fold(rel, |rel, e| join_within(rel, e, est))
}

/// Whether a subquery of the expression is better a join even if it is computed for only so many rows of `rel`.
pub(super) fn prefers_join(e: &Expr, rel: &Rel, rows: f64, est: &Estimator<'_>) -> bool {
    if is_sorted(rel) {
        return false;
    }
    e.any(&mut |e| {
        matches!(e, Expr::Unplanned(u)
            if Grouped::of(u, &rel.col_set()).is_some_and(|made| made.is_cheaper(u, (rel, rows), est)))
    })
}

fn join_within(mut rel: Rel, e: &mut Expr, est: &Estimator<'_>) -> Rel {
    if let Expr::Unplanned(u) = e {
        let there = rel.col_set();
        let Some(made) = Grouped::of(u, &there) else { return rel };
        // An expression that was copied has its subquery twice: one join serves both.
        let own = made.rel.col_set();
        if own.is_subset(&there) {
            *e = made.value;
            return rel;
        }
        if own.intersects(&there) || !made.is_cheaper(u, (&rel, est.rows(&rel)), est) {
            return rel;
        }
        *e = made.value;
        let right = push_down::push_down(made.rel, Conjuncts::none(), est);
        return Rel::Join {
            kind: JoinKind::Left,
            left: Box::new(rel),
            right: Box::new(right),
            on: made.on,
            lateral: false,
        };
    }
    e.for_each_child_mut(&mut |c| {
        let taken = std::mem::replace(&mut rel, Rel::single_row());
        rel = join_within(taken, c, est);
    });
    rel
}

/// A subquery with its rows grouped by what the outer rows are compared with.
struct Grouped {
    rel: Rel,
    on: Vec<Expr>,
    /// The subquery's value over an outer row and its group.
    value: Expr,
}

impl Grouped {
    fn of(u: &Unplanned, outer: &ColSet) -> Option<Grouped> {
        if u.kind == UnplannedKind::Exists {
            return Grouped::of_exists(u, outer);
        }
        let [col] = u.cols.as_slice() else { return None };
        if u.kind != UnplannedKind::Scalar {
            return None;
        }
        let (aggregate, mut value) = match &u.rel {
            Rel::Project { input, exprs } => match &**input {
                Rel::Aggregate(a) => (a, exprs.iter().find(|(c, _)| c == col)?.1.clone()),
                _ => return None,
            },
            Rel::Aggregate(a) => (a, Expr::column(*col, u.ty.clone())),
            _ => return None,
        };
        if !aggregate.keys.is_empty() || aggregate.sets.is_some() || !value.is_pure() {
            return None;
        }
        let mut read = ColSet::new();
        for (c, call) in &aggregate.aggs {
            match &*call.name {
                // A user's aggregate may have one of these names, and any value for no rows.
                _ if !matches!(call.function, Aggregation::BuiltIn(_)) => return None,
                // Arrays that are NULL, empty or of unlike shapes would fail in groups that no row asks for.
                "array_agg" if call.args.iter().any(|arg| arg.ty().is_array()) => return None,
                "count" => or_zero(&mut value, *c),
                name if NULL_OF_NOTHING.contains(&name) => {}
                _ => return None,
            }
            let exprs = || call.args.iter().chain(&call.order_args).chain(&call.filter);
            if exprs().any(|e| e.cols().intersects(outer) || !e.may_speculate()) {
                return None;
            }
            exprs().for_each(|e| e.collect_cols(&mut read));
        }
        if !aggregate.input.may_speculate() {
            return None;
        }
        let keep: Vec<ColId> = read.iter().collect();
        let (input, on) = unnest::decorrelate(aggregate.input.clone(), &keep, false)?;
        let keys = keys_of(&input, &on, outer)?;
        let aggs = aggregate.aggs.clone();
        let rel = Rel::Aggregate(Box::new(LogicalAggregate { input, keys, sets: None, aggs }));
        Some(Grouped { rel, on, value })
    }

    fn of_exists(u: &Unplanned, outer: &ColSet) -> Option<Grouped> {
        if !u.rel.reads_table() || u.rel.locks() || !u.rel.may_copy() {
            return None;
        }
        let (input, on) = unnest::decorrelate(u.rel.clone(), &[], true)?;
        if !input.may_speculate() || !on.iter().all(Expr::may_speculate) {
            return None;
        }
        let keys = keys_of(&input, &on, outer)?;
        let value = Expr::IsNull { input: Box::new(keys[0].1.clone()), negated: true };
        let rel = Rel::Aggregate(Box::new(LogicalAggregate { input, keys, sets: None, aggs: Vec::new() }));
        Some(Grouped { rel, on, value })
    }

    /// Whether the join costs less than running the subquery for each value that it is asked for.
    fn is_cheaper(&self, u: &Unplanned, (outer, rows): (&Rel, f64), est: &Estimator<'_>) -> bool {
        let free = u.rel.free_cols();
        let asked: Vec<Expr> = outer
            .typed_cols()
            .into_iter()
            .filter(|(c, _)| free.contains(*c))
            .map(|(c, ty)| Expr::column(c, ty))
            .collect();
        let values = est.groups(&asked.iter().collect::<Vec<_>>(), Input::Rels(&[outer]), rows);
        let once = est.cost(&push_down::push_down(u.rel.clone(), Conjuncts::none(), est));
        let once = once + cost::RUN;
        let grouped = push_down::push_down(self.rel.clone(), Conjuncts::none(), est);
        est.cost(&grouped) + cost::hash(rows, est.rows(&grouped)) < values * once
    }
}

/// The columns of `input` that the conditions compare with the outer row; `None` unless all are such equalities.
fn keys_of(input: &Rel, on: &[Expr], outer: &ColSet) -> Option<Vec<(ColId, Expr)>> {
    let mut keys: Vec<(ColId, Expr)> = Vec::new();
    for c in on {
        let (key, ty) = compared_column(c, outer)?;
        if !keys.iter().any(|(known, _)| *known == key) {
            keys.push((key, Expr::column(key, ty)));
        }
    }
    let there = input.col_set();
    (!keys.is_empty() && keys.iter().all(|(c, _)| there.contains(*c))).then_some(keys)
}

/// The rows that a write changes, with joins for the subqueries of its conditions. Rows are then locked above these.
pub(super) fn join_target(rel: Rel, est: &Estimator<'_>) -> Rel {
    let Some((get, conds)) =
        rel.as_table().filter(|(get, conds)| get.for_update && conds.iter().any(runs_by_row))
    else {
        return rel;
    };
    let mut plain = conds.clone();
    let mut by_row = plain.postpone(runs_by_row);
    match join(Rel::Get(Box::new(get.clone())).filter(plain), by_row.iter_mut(), est) {
        joined @ Rel::Join { .. } => {
            let (mut input, mut layer) = (Box::new(joined.filter(by_row)), &rel);
            while let Rel::Guard { input: below } = layer {
                input = Box::new(Rel::Guard { input });
                layer = below;
            }
            Rel::Lock { input, is_limited: false }
        }
        _ => rel,
    }
}

/// The column of an equality with something of the outer row.
fn compared_column(c: &Expr, outer: &ColSet) -> Option<(ColId, DataType)> {
    let Expr::Call { function, args } = c else { return None };
    let [a, b] = args.as_slice() else { return None };
    let [x, y] = function.arg_types.as_slice() else { return None };
    let is_alike = x.same_type(y) || x.is_integer() && y.is_integer();
    if function.def.name != "=" || !is_alike || !crate::lower::hashable(&function.arg_types) {
        return None;
    }
    let is_outer = |e: &Expr| {
        let cols = e.cols();
        !cols.is_empty() && cols.is_subset(outer)
    };
    let inner = match (is_outer(a), is_outer(b)) {
        (true, false) => b,
        (false, true) => a,
        _ => return None,
    };
    match strip_relabel(inner) {
        Expr::Column { index, ty } => Some((*index, ty.clone())),
        _ => None,
    }
}

/// Reads a column as 0 where it is NULL.
fn or_zero(e: &mut Expr, col: ColId) {
    if let Expr::Column { index, ty } = e {
        if *index == col {
            let zero = Expr::Const(Datum::Int(0), ty.clone());
            let ty = ty.clone();
            *e = Expr::Coalesce { args: vec![Expr::column(col, ty.clone()), zero], ty };
        }
        return;
    }
    e.for_each_child_mut(&mut |c| or_zero(c, col));
}
