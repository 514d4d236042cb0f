//! Conditions move towards the tables.

use std::collections::HashMap;

use meridian_datum::Datum;

use super::estimate::Estimator;
use super::grouped::Inexact;
use super::{ctid_range, join_order, late, prune, scalar, simplify, unnest};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Crossing, LogicalAction, Rel};
use crate::physical::{JoinKind, SetOpKind};

/// The same rows as `rel` filtered by `conds`, which are over its output.
pub(super) fn push_down(rel: Rel, mut conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    meridian_datum::tick(64);
    if let Some(held) = conds.hold_above(&rel) {
        return filter_above(push_down(rel, conds, est), held, est);
    }
    match rel {
        Rel::Filter { input, conds: more } => {
            push_down(*input, simplify::conditions(more, est).then(conds), est)
        }
        Rel::Project { input, exprs } => project(*input, exprs, conds, est),
        Rel::Join { kind: JoinKind::Inner, left, right, on, lateral: false } => {
            let rel = Rel::Join { kind: JoinKind::Inner, left, right, on, lateral: false };
            join_order::inner_joins(rel, conds, est)
        }
        Rel::Join { kind, left, right, on, lateral } => {
            // IN and EXISTS on the left side alone may leave few of its rows to join.
            let early = conds.postpone(|c| {
                matches!(kind, JoinKind::Left | JoinKind::Inner | JoinKind::Anti)
                    && c.has_subquery()
                    && !c.cols().intersects(&right.col_set())
            });
            let (conds, semis) = unnest::take(conds, est);
            let rel = join(kind, *left, *right, on, lateral, conds.then(early), est);
            unnest::apply(rel, semis, est)
        }
        Rel::Aggregate(mut a) => {
            let keys: HashMap<ColId, Expr> = a.keys.iter().cloned().collect();
            let key_cols = ColSet::from_cols(keys.keys().copied());
            let mut own = ColSet::from_cols(a.aggs.iter().map(|(c, _)| *c));
            own.extend(a.keys.iter().filter(|(_, key)| !key.may_copy()).map(|(c, _)| *c));
            let inexact = Inexact::among(a.keys.iter().map(|(c, key)| (*c, key.ty())));
            let movable = |c: &Expr| {
                a.sets.is_none()
                    && !keys.is_empty()
                    && !c.cols().intersects(&own)
                    && c.cols().intersects(&key_cols)
                    && inexact.are_alike_to(c)
            };
            let below = conds.push_below(Crossing::OtherRows, movable).substituted(&keys);
            let input = std::mem::replace(&mut a.input, Rel::single_row());
            a.input = push_down(input, below, est);
            filter_above(Rel::Aggregate(a), conds, est)
        }
        Rel::Distinct { input } => {
            let below = below_groups(&mut conds, &input, |_| true);
            filter_above(Rel::Distinct { input: Box::new(push_down(*input, below, est)) }, conds, est)
        }
        Rel::Guard { input } => super::barrier::cross(*input, conds, est),
        Rel::DistinctOn { input, keys, order } => {
            let key_cols = ColSet::from_cols(keys.iter().copied());
            let others = ColSet::from_cols(input.cols().into_iter().filter(|col| !key_cols.contains(*col)));
            let is_on = est.guide.enabled.has(crate::PlanMethod::WindowFilter);
            let movable = |c: &Expr| is_on && !c.cols().intersects(&others);
            let below = below_groups(&mut conds, &input, movable);
            let input = Box::new(push_down(*input, below, est));
            filter_above(Rel::DistinctOn { input, keys, order }, conds, est)
        }
        Rel::Lock { input, is_limited } => {
            Rel::Lock { input: Box::new(push_down(*input, conds, est)), is_limited }
        }
        Rel::Sort { input, keys } => Rel::Sort { input: Box::new(push_down(*input, conds, est)), keys },
        Rel::Limit { input, limit, offset } => {
            filter_above(late::limit(*input, limit, offset, est), conds, est)
        }
        Rel::SetOp(mut s) => {
            if let Some(row) = conds.hoist(|conds| prune::subqueries_first(&s, conds, est)) {
                let (left, right) = (Box::new(row), Box::new(push_down(Rel::SetOp(s), conds, est)));
                return Rel::Join { kind: JoinKind::Inner, left, right, on: Vec::new(), lateral: true };
            }
            let types: HashMap<ColId, meridian_datum::DataType> = s.left.typed_cols().into_iter().collect();
            let [l, r] = if s.kind == SetOpKind::Union && s.all {
                conds.copy_into_both(|_| true)
            } else {
                // The operands may have different modifiers.
                let types = s.left_cols.iter().map(|left| types[left].without_modifier());
                let inexact = Inexact::among(s.cols.iter().copied().zip(types));
                // A condition must not fail on a row that EXCEPT removes.
                let is_harmless = |c: &Expr| s.kind != SetOpKind::Except || c.may_speculate();
                conds.copy_into_both(|c| c.may_copy() && inexact.are_alike_to(c) && is_harmless(c))
            };
            let side = |to: &[ColId]| -> HashMap<ColId, Expr> {
                s.cols
                    .iter()
                    .zip(to)
                    .zip(&s.left_cols)
                    .map(|((c, t), left)| (*c, Expr::column(*t, types[left].clone())))
                    .collect()
            };
            let (lmap, rmap) = (side(&s.left_cols), side(&s.right_cols));
            let (l, r) = (l.substituted(&lmap), r.substituted(&rmap));
            s.left = push_down(std::mem::replace(&mut s.left, Rel::single_row()), l, est);
            s.right = push_down(std::mem::replace(&mut s.right, Rel::single_row()), r, est);
            let (no_left, no_right) = (prune::is_nothing(&s.left), prune::is_nothing(&s.right));
            if s.appends && (no_left || no_right) {
                let (input, map) = if no_left { (s.right, rmap) } else { (s.left, lmap) };
                let exprs = s.cols.iter().map(|c| (*c, map[c].clone())).collect();
                return filter_above(Rel::Project { input: Box::new(input), exprs }, conds, est);
            }
            filter_above(Rel::SetOp(s), conds, est)
        }
        Rel::Modify(mut m) => {
            match &mut m.action {
                LogicalAction::Insert { input, .. }
                | LogicalAction::Update { input, .. }
                | LogicalAction::Delete { input, .. }
                | LogicalAction::Merge { input, .. } => {
                    let taken = std::mem::replace(input, Rel::single_row());
                    *input = scalar::join_target(push_down(taken, Conjuncts::none(), est), est);
                }
            }
            filter_above(Rel::Modify(m), conds, est)
        }
        Rel::Window { input, partition, order, functions }
            if est.guide.enabled.has(crate::PlanMethod::WindowFilter) =>
        {
            let mut varying = varying_within(&input, &partition);
            varying.extend(functions.iter().map(|(col, _)| *col));
            let movable = |c: &Expr| !c.cols().intersects(&varying);
            let below = below_groups(&mut conds, &input, movable);
            let input = Box::new(push_down(*input, below, est));
            filter_above(Rel::Window { input, partition, order, functions }, conds, est)
        }
        Rel::Get(get) => {
            let mut conds = simplify::of_table(&get, conds, est).guards_first();
            // Tables that are read through inheritance have no bounds, but may have checks.
            if get.places.as_ref().is_some_and(|places| places.is_empty())
                && est.guide.enabled.has(crate::PlanMethod::ImpliedConditions)
                && crate::lower::partial::is_excluded(est.snapshot, &get, &conds)
            {
                return prune::nothing(&get);
            }
            let mut once = match prune::look(&get, &conds) {
                prune::Verdict::Never => return prune::nothing(&get),
                prune::Verdict::Perhaps(once) => once,
            };
            match ctid_range::implied(&get, &conds) {
                Some(implied) if implied.is_row_independent() => once.push(implied),
                Some(implied) => conds.put_first(implied.conjuncts().iter().cloned()),
                None => {}
            }
            // The checks of a partition's bounds compute the key's value, which other fixed conditions may guard.
            if !once.iter().all(Expr::is_total) {
                let own = ColSet::from_cols(get.cols.iter().copied());
                let guards = conds.copies(|cond| !cond.has_subquery() && !cond.cols().intersects(&own));
                once = guards.into_iter().chain(once).collect();
            }
            let (mut conds, semis) = unnest::take(conds, est);
            // What runs for each row comes after what takes rows away. Where rows are locked, only those that meet all
            // conditions may be.
            let is_plain = !get.for_update;
            let by_row = conds.postpone(|c| is_plain && scalar::runs_by_row(c));
            let rel = unnest::apply(Rel::Get(get).filter(conds), semis, est);
            let rel = filter_by_row(rel, by_row, est);
            // They stay above the scan, which begins where they hold.
            if once.is_empty() { rel } else { Rel::Guard { input: Box::new(rel) }.filter(once) }
        }
        mut other => {
            other.for_each_input_mut(&mut |r| {
                let taken = std::mem::replace(r, Rel::single_row());
                *r = push_down(taken, Conjuncts::none(), est);
            });
            filter_above(other, conds, est)
        }
    }
}

/// The columns that may differ between the rows of one partition of a window.
fn varying_within(input: &Rel, partition: &[ColId]) -> ColSet {
    let mut fixed = ColSet::from_cols(partition.iter().copied());
    if let Rel::Project { exprs, .. } = input {
        for (_, key) in exprs.iter().filter(|(col, _)| partition.contains(col)) {
            fixed.extend(exprs.iter().filter(|(_, e)| crate::same::same_expr(e, key)).map(|(col, _)| *col));
        }
    }
    ColSet::from_cols(input.cols().into_iter().filter(|col| !fixed.contains(*col)))
}

/// Takes the conditions that may move below an operator that groups the rows of `input`.
fn below_groups(conds: &mut Conjuncts, input: &Rel, is_on_keys: impl Fn(&Expr) -> bool) -> Conjuncts {
    if conds.is_empty() {
        return Conjuncts::none();
    }
    let inexact = Inexact::among(input.typed_cols());
    conds.push_below(Crossing::OtherRows, |c| is_on_keys(c) && inexact.are_alike_to(c))
}

/// A filter with what can become a join taken out of it.
pub(super) fn filter_above(rel: Rel, conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    let conds = conds.into_iter().flat_map(split).collect::<Conjuncts>().guards_first();
    if conds.is_empty() {
        return rel;
    }
    let (mut conds, semis) = unnest::take(conds, est);
    let by_row = conds.postpone(scalar::runs_by_row);
    filter_by_row(unnest::apply(rel.filter(conds), semis, est), by_row, est)
}

/// The same with conditions whose subqueries run for each row, unless they become joins.
fn filter_by_row(rel: Rel, mut conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    if conds.is_empty() {
        return rel;
    }
    match scalar::join(rel, conds.iter_mut(), est) {
        Rel::Filter { input, conds: own } => Rel::Filter { input, conds: own.then(conds) },
        other => other.filter(conds),
    }
}

/// The parts of a conjunction; what is always true is dropped, and a common part of all arms of a disjunction is drawn
/// out of it.
pub(super) fn split(e: Expr) -> Vec<Expr> {
    match e {
        Expr::And(parts) => parts.into_iter().flat_map(split).collect(),
        Expr::Const(Datum::Bool(true), _) => Vec::new(),
        Expr::Or(arms) => factor(arms),
        other => vec![other],
    }
}

/// `(a AND b) OR (a AND c)` is `a AND (b OR c)`.
fn factor(arms: Vec<Expr>) -> Vec<Expr> {
    use crate::same::same_expr;
    let parts = |e: &Expr| -> Vec<Expr> {
        match e {
            Expr::And(p) => p.clone(),
            other => vec![other.clone()],
        }
    };
    let lists: Vec<Vec<Expr>> = arms.iter().map(parts).collect();
    let common: Vec<Expr> = lists[0]
        .iter()
        .filter(|c| lists[1..].iter().all(|l| l.iter().any(|x| same_expr(x, c))))
        .cloned()
        .collect();
    if common.is_empty() {
        return vec![Expr::Or(arms)];
    }
    let rest: Vec<Expr> = lists
        .into_iter()
        .map(|l| {
            let left = l.into_iter().filter(|x| !common.iter().any(|c| same_expr(x, c))).collect();
            crate::bind::conjunction(left)
        })
        .collect();
    let mut out = common;
    let or = crate::bind::disjunction(rest);
    if !matches!(or, Expr::Const(Datum::Bool(true), _)) {
        out.push(or);
    }
    out
}

fn project(input: Rel, exprs: Vec<(ColId, Expr)>, mut conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    let mut below = Conjuncts::none();
    if !conds.is_empty() {
        let fixed = ColSet::from_cols(exprs.iter().filter(|(_, e)| !e.is_pure()).map(|(c, _)| *c));
        // As in PostgreSQL, a row that a volatile condition drops has none of the select list's effects.
        let has_effects = exprs.iter().any(|(_, e)| e.has_effects());
        let crossing = if has_effects { Crossing::SameRows } else { Crossing::OtherRows };
        let map: HashMap<ColId, Expr> = exprs.iter().cloned().collect();
        below = conds.push_below(crossing, |c| !c.cols().intersects(&fixed)).substituted(&map);
    }
    let input = push_down(input, below, est);
    let mut exprs = exprs;
    let input = scalar::join(input, exprs.iter_mut().map(|(_, e)| e), est);
    let rel = Rel::Project { input: Box::new(input), exprs };
    filter_above(rel, conds, est)
}

/// Joins other than plain inner ones.
fn join(
    kind: JoinKind,
    left: Rel,
    right: Rel,
    on: Vec<Expr>,
    lateral: bool,
    mut conds: Conjuncts,
    est: &Estimator<'_>,
) -> Rel {
    let on: Vec<Expr> = on.into_iter().flat_map(split).collect();
    // The sides of a plan have no order, so a right join is a left join.
    if kind == JoinKind::Right {
        return join(JoinKind::Left, right, left, on, lateral, conds, est);
    }
    let (lcols, rcols) = (left.col_set(), right.col_set());
    let only = |c: &Expr, own: &ColSet, other: &ColSet| {
        let cols = c.cols();
        cols.intersects(own) && !cols.intersects(other)
    };
    let rejects = |cols: &ColSet| conds.iter().any(|c| rejects_nulls(c, cols));
    let stronger = match kind {
        JoinKind::Left if rejects(&rcols) => Some(JoinKind::Inner),
        JoinKind::Full => match (rejects(&lcols), rejects(&rcols)) {
            (true, true) => Some(JoinKind::Inner),
            (true, false) => Some(JoinKind::Left),
            (false, true) => Some(JoinKind::Right),
            (false, false) => None,
        },
        _ => None,
    };
    if let Some(kind) = stronger {
        let rel = Rel::Join { kind, left: Box::new(left), right: Box::new(right), on, lateral };
        return push_down(rel, conds, est);
    }
    let (of_left, of_right) = (|c: &Expr| only(c, &lcols, &rcols), |c: &Expr| only(c, &rcols, &lcols));
    let mut on = Conjuncts::new(on);
    let (to_left, to_right) = match kind {
        JoinKind::Inner => {
            // Lateral: the right side depends on the left, so that the order stands.
            let mut all = on.then(conds);
            let sides = (all.push_below(Crossing::Join, of_left), all.push_below(Crossing::Join, of_right));
            // Conditions with subqueries stay above joins, where they can become joins of their own. Fixed ones are
            // decided there before the join begins.
            conds = all.postpone(|c| c.has_subquery() || c.is_fixed());
            on = all;
            sides
        }
        JoinKind::Left => {
            (conds.push_below(Crossing::Join, of_left), on.push_below(Crossing::Join, of_right))
        }
        JoinKind::Full | JoinKind::Right => (Conjuncts::none(), Conjuncts::none()),
        JoinKind::Semi => (
            conds.push_below(Crossing::Join, |_| true).then(on.push_below(Crossing::Join, of_left)),
            on.push_below(Crossing::Join, of_right),
        ),
        JoinKind::Anti => {
            (conds.push_below(Crossing::Join, |_| true), on.push_below(Crossing::Join, of_right))
        }
        JoinKind::NullAwareAnti => (conds.push_below(Crossing::Join, |_| true), Conjuncts::none()),
    };
    let left = Box::new(push_down(left, to_left, est));
    let right = Box::new(push_down(right, to_right, est));
    filter_above(Rel::Join { kind, left, right, on: on.into_iter().collect(), lateral }, conds, est)
}

/// Whether a condition can't be true where all of `cols` are NULL.
pub(super) fn rejects_nulls(c: &Expr, cols: &ColSet) -> bool {
    match c {
        Expr::And(parts) => parts.iter().any(|p| rejects_nulls(p, cols)),
        Expr::Or(parts) => parts.iter().all(|p| rejects_nulls(p, cols)),
        Expr::IsNull { input, negated: true } => is_null_on(input, cols),
        Expr::IsBool { input, negated: false, .. } => is_null_on(input, cols),
        // For an empty array this is false rather than NULL, so its negation rejects nothing.
        Expr::AnyAll { function, left, all: false, .. } => function.def.strict && is_null_on(left, cols),
        Expr::Not(inner) => is_null_on(inner, cols),
        other => is_null_on(other, cols),
    }
}

/// Whether an expression is NULL wherever all of `cols` are.
pub(super) fn is_null_on(e: &Expr, cols: &ColSet) -> bool {
    match e {
        Expr::Column { index, .. } => cols.contains(*index),
        Expr::Call { function, args } => function.def.strict && args.iter().any(|a| is_null_on(a, cols)),
        Expr::Cast { input, .. } | Expr::Not(input) => is_null_on(input, cols),
        Expr::InSet { input, .. } => is_null_on(input, cols),
        _ => false,
    }
}
