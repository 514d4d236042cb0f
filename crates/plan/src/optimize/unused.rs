//! Removes what no result depends on: columns of subqueries and views, and joins that can't change the rows.

use super::push_down::{rejects_nulls, split};
use super::strip_relabel;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Rel};
use crate::lower::partial::comparable;
use crate::physical::{AggregateCall, Aggregation, JoinKind};

/// `false` for the many statements that have neither an outer or lateral join nor a subquery in a select list.
pub(super) fn may_apply(rel: &Rel) -> bool {
    rel.any(&|rel| match rel {
        Rel::Join { kind, lateral, .. } => {
            *lateral || matches!(kind, JoinKind::Left | JoinKind::Right | JoinKind::Full)
        }
        Rel::Project { exprs, .. } => exprs.iter().any(|(_, e)| e.has_subquery()),
        _ => false,
    })
}

/// Trims a tree of which only the columns in `needed` are read.
pub(super) fn trim(rel: &mut Rel, mut needed: ColSet) {
    if ignores_duplicates(rel) {
        let mut read = if let Rel::Distinct { input } = &*rel { input.col_set() } else { ColSet::new() };
        rel.for_each_own_expr(&mut |e| e.collect_cols(&mut read));
        rel.for_each_input_mut(&mut |input| drop_left_joins(input, read.clone()));
    }
    match rel {
        Rel::Project { input, exprs } if adds_unread_witness(exprs, &needed) => {
            *rel = std::mem::replace(&mut **input, Rel::single_row());
            return trim(rel, needed);
        }
        Rel::Project { exprs, .. } => {
            exprs.retain(|(col, e)| needed.contains(*col) || !e.may_drop());
            needed = ColSet::new();
        }
        Rel::Aggregate(_) => needed = ColSet::new(),
        Rel::Join { kind, left, right, on, lateral } => {
            let is_true = |cond: &Expr| matches!(cond, Expr::Const(meridian_datum::Datum::Bool(true), _));
            let keeps_left_rows = *kind == JoinKind::Left
                || (*kind == JoinKind::Inner && *lateral && on.iter().all(is_true) && has_one_row(right));
            if keeps_left_rows && !needed.intersects(&right.col_set()) && is_removable(right, on) {
                *rel = std::mem::replace(&mut **left, Rel::single_row());
                return trim(rel, needed);
            }
            if *lateral {
                needed.union(&right.free_cols());
            }
        }
        Rel::Filter { input, conds } => {
            make_anti_join(input, conds, &needed);
            if conds.is_empty() {
                *rel = std::mem::replace(&mut **input, Rel::single_row());
                return trim(rel, needed);
            }
        }
        Rel::Sort { keys, .. } => needed.extend(keys.iter().map(|key| key.col)),
        Rel::DistinctOn { keys, order, .. } => {
            needed.extend(keys.iter().copied().chain(order.iter().map(|o| o.col)))
        }
        Rel::Limit { .. } | Rel::Guard { .. } => {}
        // Locked rows are read and checked again, by columns that the tree does not name.
        Rel::Lock { .. } => return,
        _ => {
            return rel.for_each_input_mut(&mut |input| {
                let all = input.col_set();
                trim(input, all);
            });
        }
    }
    rel.for_each_own_expr(&mut |e| e.collect_cols(&mut needed));
    rel.for_each_input_mut(&mut |input| trim(input, needed.clone()));
}

/// Drops the ORDER BY and DISTINCT of a query that is only asked whether it has a row. Its first row then ends it.
pub(crate) fn drop_ordering(rel: &mut Rel) {
    match rel {
        Rel::Project { input, .. } | Rel::Limit { input, offset: None, .. } => drop_ordering(input),
        Rel::Sort { input, .. } | Rel::Distinct { input } | Rel::DistinctOn { input, .. }
            if input.may_drop() =>
        {
            *rel = std::mem::replace(&mut **input, Rel::single_row());
            drop_ordering(rel);
        }
        _ => {}
    }
}

/// `true` if an operator has the same result however often each of its input rows is repeated.
fn ignores_duplicates(rel: &Rel) -> bool {
    let ignores = |call: &AggregateCall| {
        matches!(call.function, Aggregation::BuiltIn(_))
            && (call.distinct || matches!(&*call.name, "min" | "max" | "bool_and" | "bool_or"))
    };
    match rel {
        Rel::Distinct { .. } => true,
        Rel::Aggregate(a) => a.aggs.iter().all(|(_, call)| ignores(call)) && !has_own_effects(rel),
        _ => false,
    }
}

/// Drops the left joins without a `needed` column from rows whose number does not count. They only repeat rows.
fn drop_left_joins(rel: &mut Rel, mut needed: ColSet) {
    if has_own_effects(rel) {
        return;
    }
    match rel {
        Rel::Project { .. } => needed = ColSet::new(),
        Rel::Filter { .. } => {}
        Rel::Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, .. }
            if right.may_drop() =>
        {
            if *kind == JoinKind::Left && !needed.intersects(&right.col_set()) {
                *rel = std::mem::replace(&mut **left, Rel::single_row());
                return drop_left_joins(rel, needed);
            }
            needed.union(&right.free_cols());
        }
        _ => return,
    }
    rel.for_each_own_expr(&mut |e| e.collect_cols(&mut needed));
    rel.for_each_input_mut(&mut |input| drop_left_joins(input, needed.clone()));
}

fn has_own_effects(rel: &Rel) -> bool {
    let mut found = false;
    rel.for_each_own_expr(&mut |e| found = found || !e.may_drop());
    found
}

/// `true` for a projection that only adds the constant by which an outer join's missing rows are told, if it is not read.
fn adds_unread_witness(exprs: &[(ColId, Expr)], needed: &ColSet) -> bool {
    let [rest @ .., (col, Expr::Const(meridian_datum::Datum::Bool(true), _))] = exprs else { return false };
    !needed.contains(*col) && rest.iter().all(|(col, e)| e.as_column() == Some(*col))
}

/// Whether the right side of a join matches at most once, and does nothing else.
fn is_removable(right: &Rel, on: &[Expr]) -> bool {
    is_single(right, &fixed_by(on, right)) && right.may_drop() && on.iter().all(Expr::may_drop)
}

/// `true` for an aggregate without groups.
fn has_one_row(rel: &Rel) -> bool {
    match rel {
        Rel::Project { input, .. } => has_one_row(input),
        Rel::Aggregate(a) => a.keys.is_empty() && a.sets.is_none(),
        _ => false,
    }
}

/// The columns of `rel` that conditions equate with a value from outside it.
fn fixed_by(conds: &[Expr], rel: &Rel) -> ColSet {
    let (own, mut fixed) = (rel.col_set(), ColSet::new());
    for cond in conds {
        match cond {
            Expr::And(parts) => fixed.union(&fixed_by(parts, rel)),
            Expr::Call { function, args } if function.def.name == "=" => {
                let ([a, b], [x, y]) = (args.as_slice(), function.arg_types.as_slice()) else { continue };
                let sides = [(a, b), (b, a)]
                    .into_iter()
                    .filter(|(_, value)| comparable(x, y) && !value.cols().intersects(&own));
                fixed.extend(sides.filter_map(|(side, _)| column(side)));
            }
            _ => {}
        }
    }
    fixed
}

/// The column that an expression copies.
fn column(e: &Expr) -> Option<ColId> {
    strip_relabel(e).as_column()
}

/// Whether at most one row has given values, none of them NULL, in the `fixed` columns.
fn is_single(rel: &Rel, fixed: &ColSet) -> bool {
    match rel {
        Rel::Get(get) => get.table.all_indexes().any(|index| {
            index.unique
                && index.state == meridian_catalog::IndexState::Public
                && index.predicate.is_none()
                && get
                    .table
                    .index_ordinals(index)
                    .iter()
                    .all(|at| get.cols.get(*at).is_some_and(|col| fixed.contains(*col)))
        }),
        Rel::Project { input, exprs } => {
            let below = exprs.iter().filter(|(col, _)| fixed.contains(*col)).filter_map(|(_, e)| column(e));
            is_single(input, &ColSet::from_cols(below))
        }
        Rel::Filter { input, conds } => {
            let mut more = fixed_by(conds, input);
            more.union(fixed);
            is_single(input, &more)
        }
        Rel::Limit { limit: Some(Expr::Const(meridian_datum::Datum::Int(1), _)), .. } => true,
        Rel::Guard { input } | Rel::Sort { input, .. } => is_single(input, fixed),
        Rel::Aggregate(a) => a.sets.is_none() && a.keys.iter().all(|(col, _)| fixed.contains(*col)),
        Rel::Distinct { input } => input.col_set().is_subset(fixed),
        Rel::DistinctOn { keys, .. } => keys.iter().all(|col| fixed.contains(*col)),
        _ => false,
    }
}

/// `LEFT JOIN r ... WHERE r.key IS NULL` asks for the rows without a match.
fn make_anti_join(input: &mut Rel, conds: &mut Conjuncts, needed: &ColSet) {
    let Rel::Join { kind, right, on, lateral: false, .. } = input else { return };
    let Rel::Get(get) = &**right else { return };
    let own = right.col_set();
    if *kind != JoinKind::Left || needed.intersects(&own) || right.locks() {
        return;
    }
    let (tests, rest): (Vec<_>, Vec<_>) =
        conds.iter().cloned().flat_map(split).partition(|c| c.cols().intersects(&own));
    let [Expr::IsNull { input: tested, negated: false }] = tests.as_slice() else { return };
    let Expr::Column { index, .. } = &**tested else { return };
    let is_required = get.ordinal(*index).is_some_and(|at| !get.table.columns[at].nullable);
    if on.iter().all(Expr::is_pure)
        && (is_required || on.iter().any(|c| rejects_nulls(c, &ColSet::from_cols([*index]))))
    {
        *kind = JoinKind::Anti;
        *conds = Conjuncts::new(rest);
    }
}
