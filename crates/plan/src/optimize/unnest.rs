//! EXISTS and IN become joins.
//!
//! `EXISTS (q)` keeps a row when `q` has one: a semi join with `q`, if what `q` says about the outer row can be drawn out
//! of it into the join's condition. `x IN (q)` is the same with `x = column` added. Their negations are anti joins; that
//! of IN must heed NULLs unless neither side can be one.

use std::collections::HashMap;

use super::estimate::Estimator;
use super::push_down::push_down;
use crate::bounds::built_in;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Rel, Unplanned, UnplannedKind};
use crate::physical::JoinKind;

/// A semi or anti join that stands for a condition.
pub(super) struct SemiJoin {
    pub(super) kind: JoinKind,
    pub(super) right: Rel,
    pub(super) on: Vec<Expr>,
    /// The right side is rewritten already, with its own conditions in it.
    pub(super) is_done: bool,
}

impl SemiJoin {
    /// Copies of the conditions on the outer row alone, if another condition can fail. A join computes its keys first,
    /// so `EXISTS (... WHERE o.n <> 0 AND id = 10 / o.n)` needs its guard below the join.
    fn outer_guards(&self) -> Vec<Expr> {
        if self.kind != JoinKind::Semi || self.on.iter().all(Expr::may_speculate) {
            return Vec::new();
        }
        let own = self.right.col_set();
        let is_guard = |c: &&Expr| c.is_pure() && c.may_speculate() && !c.cols().intersects(&own);
        self.on.iter().filter(is_guard).cloned().collect()
    }
}

/// Takes the conditions that can become joins.
pub(super) fn take(conds: Conjuncts, est: &Estimator<'_>) -> (Conjuncts, Vec<SemiJoin>) {
    if !est.guide.enabled.has(crate::PlanMethod::SemiJoin) {
        return (conds, Vec::new());
    }
    let mut rest = Vec::with_capacity(conds.len());
    let mut semis = Vec::new();
    // A join would read a setting before another condition has made it for the row.
    let sets = conds.iter().any(|c| c.may_set(est.snapshot));
    for c in conds {
        // A condition that reads no column is decided once, by the subquery's first row.
        match semi_join(&c)
            .filter(|_| c.may_unnest() && !(sets && c.follows_settings()))
            .filter(|semi| !semi.on.is_empty() || !est.guide.enabled.has(crate::PlanMethod::OneTimeFilter))
        {
            Some(s) => {
                rest.extend(s.outer_guards());
                semis.push(s);
            }
            None => rest.push(c),
        }
    }
    (Conjuncts::new(rest), semis)
}

/// Joins them to the rows.
pub(super) fn apply(rel: Rel, semis: Vec<SemiJoin>, est: &Estimator<'_>) -> Rel {
    semis.into_iter().fold(rel, |left, s| {
        if s.is_done {
            let (left, right) = (Box::new(left), Box::new(s.right));
            return Rel::Join { kind: s.kind, left, right, on: s.on, lateral: false };
        }
        let rcols = s.right.col_set();
        let (to_right, on): (Vec<_>, Vec<_>) = s.on.into_iter().partition(|c| {
            let cols = c.cols();
            s.kind != JoinKind::NullAwareAnti && !cols.is_empty() && cols.is_subset(&rcols)
        });
        let right = Box::new(push_down(s.right, Conjuncts::new(to_right), est));
        Rel::Join { kind: s.kind, left: Box::new(left), right, on, lateral: false }
    })
}

fn semi_join(c: &Expr) -> Option<SemiJoin> {
    match c {
        Expr::Unplanned(u) => positive(u),
        Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" => match &**array {
            Expr::Unplanned(u)
                if u.kind == UnplannedKind::Array && u.rel.typed_cols().contains(&(u.cols[0], left.ty())) =>
            {
                by_ctid(left, u, u.cols[0])
            }
            _ => None,
        },
        Expr::Not(inner) => match &**inner {
            Expr::Unplanned(u) => negative(u),
            _ => None,
        },
        _ => None,
    }
}

fn positive(u: &Unplanned) -> Option<SemiJoin> {
    if u.kind == UnplannedKind::Any
        && u.is_equality
        && let Some(join) = by_ctid(u.left.first()?, u, *u.left_cols.first()?)
    {
        return Some(join);
    }
    let (right, on) = match u.kind {
        UnplannedKind::Exists => decorrelate(u.rel.clone(), &[], true)?,
        UnplannedKind::Any => {
            let mut condition = u.condition.clone()?;
            if !u.left.iter().all(Expr::is_pure) {
                return None;
            }
            condition.substitute(&left_map(u));
            let (right, mut on) = decorrelate(u.rel.clone(), &u.cols, true)?;
            on.extend(super::push_down::split(condition));
            (right, on)
        }
        UnplannedKind::Scalar | UnplannedKind::All | UnplannedKind::Array => return None,
    };
    Some(SemiJoin { kind: JoinKind::Semi, right, on, is_done: false })
}

/// `ctid IN (q)` as a join by the primary key, if that is one integer.
/// The keys get the column id `spare`.
fn by_ctid(ctid: &Expr, u: &Unplanned, spare: ColId) -> Option<SemiJoin> {
    let (Expr::Call { function, args }, [col]) = (ctid, u.cols.as_slice()) else { return None };
    let [key @ Expr::Column { .. }] = args.as_slice() else { return None };
    let inverse = crate::bind::system_column::inverse_of_ctid(function.def.name)?;
    if !key.ty().is_integer() || !u.rel.free_cols().is_empty() {
        return None;
    }
    let equal = |a: Expr, b: Expr| {
        let function = meridian_datum::lookup_operator("=", Some(&a.ty()), &b.ty()).ok()?.into();
        Some(Expr::Call { function, args: vec![a, b] })
    };
    let given = Expr::column(*col, function.result_type.clone());
    let sought = built_in(inverse, vec![given.clone()])?;
    // Not every tid is that of a key.
    let is_valid = equal(built_in(function.def.name, vec![sought.clone()])?, given)?;
    let on = vec![equal(key.clone(), Expr::column(spare, sought.ty()))?];
    let value = Expr::Case {
        otherwise: Box::new(Expr::null(sought.ty())),
        ty: sought.ty(),
        branches: vec![(is_valid, sought)],
    };
    let right = Rel::Project { input: Box::new(u.rel.clone()), exprs: vec![(spare, value)] };
    Some(SemiJoin { kind: JoinKind::Semi, right, on, is_done: false })
}

fn negative(u: &Unplanned) -> Option<SemiJoin> {
    match u.kind {
        UnplannedKind::Exists => {
            let (right, on) = decorrelate(u.rel.clone(), &[], true)?;
            Some(SemiJoin { kind: JoinKind::Anti, right, on, is_done: false })
        }
        UnplannedKind::Any => {
            // A NULL anywhere makes NOT IN reject the row, which the null-aware join knows only for one equality
            // and a right side that is the same for all rows.
            if !u.is_equality || u.left.len() != 1 || !u.rel.free_cols().is_empty() {
                return None;
            }
            if !u.left[0].is_pure() {
                return None;
            }
            let mut condition = u.condition.clone()?;
            condition.substitute(&left_map(u));
            Some(SemiJoin {
                kind: JoinKind::NullAwareAnti,
                right: u.rel.clone(),
                on: vec![condition],
                is_done: false,
            })
        }
        UnplannedKind::Scalar | UnplannedKind::All | UnplannedKind::Array => None,
    }
}

fn left_map(u: &Unplanned) -> HashMap<ColId, Expr> {
    u.left_cols.iter().copied().zip(u.left.iter().cloned()).collect()
}

/// The relation without reference to outer columns, and the conditions that referred to them. `keep` are output columns
/// that must stay. `as_set`: only whether there are rows counts, not how many nor in what order.
pub(super) fn decorrelate(rel: Rel, keep: &[ColId], as_set: bool) -> Option<(Rel, Vec<Expr>)> {
    let free = rel.free_cols();
    if free.is_empty() {
        return Some((rel, Vec::new()));
    }
    // Without the conditions on the outer row, the calls would see the rows of all outer rows.
    if !rel.may_move() {
        return None;
    }
    match rel {
        Rel::Filter { input, conds } => {
            let below = kept_below(keep, &conds);
            let (input, mut pulled) = decorrelate(*input, &below, as_set)?;
            let mut stay = Vec::new();
            for c in conds.into_iter().flat_map(super::push_down::split) {
                if c.cols().intersects(&free) {
                    if !c.is_pure() {
                        return None;
                    }
                    pulled.push(c);
                } else {
                    stay.push(c);
                }
            }
            Some((input.filter(stay), pulled))
        }
        Rel::Project { input, exprs } => {
            let kept: Vec<(ColId, Expr)> = exprs.into_iter().filter(|(c, _)| keep.contains(c)).collect();
            if kept.iter().any(|(_, e)| e.cols().intersects(&free)) {
                return None;
            }
            let mut inner_keep = ColSet::new();
            kept.iter().for_each(|(_, e)| e.collect_cols(&mut inner_keep));
            let inner_keep: Vec<ColId> = inner_keep.iter().collect();
            let (input, pulled) = decorrelate(*input, &inner_keep, as_set)?;
            if kept.is_empty() {
                return Some((input, pulled));
            }
            // What the pulled conditions read must pass through.
            let mut exprs = kept;
            let mut used = ColSet::new();
            pulled.iter().for_each(|c| c.collect_cols(&mut used));
            for (c, t) in input.typed_cols() {
                if used.contains(c) && !exprs.iter().any(|(id, _)| *id == c) {
                    exprs.push((c, Expr::column(c, t)));
                }
            }
            Some((Rel::Project { input: Box::new(input), exprs }, pulled))
        }
        Rel::Join { kind: JoinKind::Inner, left, right, on, lateral: false } => {
            let below = kept_below(keep, &on);
            let (left, mut pulled) = decorrelate(*left, &below, as_set)?;
            let (right, more) = decorrelate(*right, &below, as_set)?;
            pulled.extend(more);
            let mut stay = Vec::new();
            for c in on.into_iter().flat_map(super::push_down::split) {
                if c.cols().intersects(&free) {
                    if !c.is_pure() {
                        return None;
                    }
                    pulled.push(c);
                } else {
                    stay.push(c);
                }
            }
            let rel = Rel::Join {
                kind: JoinKind::Inner,
                left: Box::new(left),
                right: Box::new(right),
                on: stay,
                lateral: false,
            };
            Some((rel, pulled))
        }
        Rel::Sort { input, .. } | Rel::Distinct { input } if as_set => decorrelate(*input, keep, as_set),
        Rel::Limit { input, limit, offset: None }
            if as_set && keep.is_empty() && is_positive(limit.as_ref()) =>
        {
            decorrelate(*input, keep, as_set)
        }
        _ => None,
    }
}

/// The columns that must come out below conditions: those wanted above, and those that the conditions read.
fn kept_below(keep: &[ColId], conds: &[Expr]) -> Vec<ColId> {
    let mut cols = ColSet::from_cols(keep.iter().copied());
    conds.iter().for_each(|c| c.collect_cols(&mut cols));
    cols.iter().collect()
}

fn is_positive(limit: Option<&Expr>) -> bool {
    matches!(limit.and_then(Expr::as_const), Some(meridian_datum::Datum::Int(n)) if *n > 0)
}
