//! Trees of inner joins and filters, taken apart into inputs and conditions.
//!
//! Conditions on one input go down into it; equalities with constants spread along equalities between columns; and what each
//! arm of a disjunction says of an input is a condition on it, too. [`search`](super::search) puts the inputs together again.

use super::estimate::{Estimator, equality_columns, strip_relabel};
use super::flatten::Flat;
use super::push_down::{filter_above, push_down, split};
use super::search::{self, Part};
use super::unnest;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Rel};
use crate::same::same_expr;

/// Orders a tree of inner joins, filtered by `conds`.
pub(super) fn inner_joins(rel: Rel, conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    let mut flat = Flat { conds: conds.into_iter().flat_map(split).collect(), ..Flat::default() };
    flat.take_apart(rel, est.guide.enabled.has(crate::PlanMethod::JoinFlattening));
    let Flat { inputs, conds: all, after } = flat;
    let (mut all, semis) = unnest::take(all, est);
    all.derive(spread_constants);
    let cols: Vec<ColSet> = inputs.iter().map(Rel::col_set).collect();
    let mut own: Vec<Vec<Expr>> = inputs.iter().map(|_| Vec::new()).collect();
    let mut joins = Vec::new();
    let mut above = Vec::new();
    for c in all {
        let used = c.cols();
        let touched: Vec<usize> = (0..cols.len()).filter(|i| used.intersects(&cols[*i])).collect();
        match touched.as_slice() {
            [one] if c.may_cross_join() => own[*one].push(c),
            [] => above.push(c),
            _ if !c.is_pure() => above.push(c),
            touched => {
                for i in touched {
                    own[*i].extend(said_by_all_arms(&c, &cols[*i]));
                }
                joins.push(c);
            }
        }
    }
    let parts: Vec<Part> = inputs
        .into_iter()
        .zip(own)
        .zip(cols)
        .map(|((rel, conds), cols)| {
            let rel = push_down(rel, Conjuncts::new(conds), est);
            Part { rows: est.rows(&rel), cost: est.cost(&rel), rel, cols }
        })
        .collect();
    let (rel, semis) = search::order(parts, joins, semis, est);
    after.apply(filter_above(unnest::apply(rel, semis, est), Conjuncts::new(above), est), est)
}

/// `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` says of `a` that `a.x = 1 OR a.x = 3`.
pub(crate) fn said_by_all_arms(c: &Expr, cols: &ColSet) -> Option<Expr> {
    let Expr::Or(arms) = c else { return None };
    let mut said = Vec::with_capacity(arms.len());
    for arm in arms {
        let parts = match arm {
            Expr::And(parts) => parts.as_slice(),
            single => std::slice::from_ref(single),
        };
        let own: Vec<Expr> = parts
            .iter()
            .filter(|p| {
                let used = p.cols();
                !used.is_empty() && used.is_subset(cols) && p.may_speculate()
            })
            .cloned()
            .collect();
        if own.is_empty() {
            return None;
        }
        said.push(crate::bind::conjunction(own));
    }
    Some(crate::bind::disjunction(said))
}

/// From `a = b` and `a = 1` follows `b = 1`.
fn spread_constants(conds: &mut Vec<Expr>) {
    let pairs: Vec<(ColId, ColId, Expr)> =
        conds.iter().filter_map(|c| equality_columns(c).map(|(a, b)| (a, b, c.clone()))).collect();
    if pairs.is_empty() {
        return;
    }
    // Bounded: each round spreads one step along the equalities.
    for _ in 0..pairs.len().min(16) {
        let mut added = Vec::new();
        for c in conds.iter() {
            let Expr::Call { function, args } = c else { continue };
            if function.def.name != "=" || args.len() != 2 {
                continue;
            }
            let (Expr::Column { index, ty }, value @ (Expr::Const(..) | Expr::Param { .. })) =
                (&args[0], &args[1])
            else {
                continue;
            };
            for (a, b, pair) in &pairs {
                let other = if a == index {
                    *b
                } else if b == index {
                    *a
                } else {
                    continue;
                };
                let Expr::Call { args: sides, .. } = pair else { continue };
                let same_types =
                    sides.iter().all(|s| matches!(s, Expr::Column { ty: t, .. } if t.same_type(ty)));
                if !same_types || !ty.is_comparable() {
                    continue;
                }
                let other_ty = sides
                    .iter()
                    .find_map(|s| match strip_relabel(s) {
                        Expr::Column { index, ty } if *index == other => Some(ty.clone()),
                        _ => None,
                    })
                    .unwrap_or_else(|| ty.clone());
                let implied = Expr::Call {
                    function: function.clone(),
                    args: vec![Expr::column(other, other_ty), value.clone()],
                };
                if !conds.iter().chain(&added).any(|k| same_expr(k, &implied)) {
                    added.push(implied);
                }
            }
        }
        if added.is_empty() {
            return;
        }
        conds.extend(added);
    }
}
