//! Which conditions go below a policy or a security barrier, where indexes can serve them.
//!
//! In `secret = 5 AND a = f()`, an error or a notice of `f` would tell of a hidden row, although `f` reads none. So such
//! an operand is computed before any row is read, and the comparison goes down with its value.

use super::estimate::Estimator;
use super::push_down::{filter_above, push_down, split};
use super::sample::settled;
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{Conjuncts, Rel, is_leakproof};
use crate::physical::JoinKind;

/// The rows of a barrier's input that meet the conditions.
pub(super) fn cross(input: Rel, conds: Conjuncts, est: &Estimator<'_>) -> Rel {
    let own = input.col_set();
    let is_known = |e: &Expr| is_about_now(e) && settled(e, &[], &est.guide.eval).as_const().is_some();
    let is_fixed = |e: &Expr| e.cols().is_empty() && e.may_copy();
    let (mut below, mut above, mut first) = (Vec::new(), Vec::new(), Vec::new());
    for mut cond in conds.into_iter().flat_map(split) {
        if matches!(cond, Expr::Call { .. } | Expr::AnyAll { .. })
            && est.guide.enabled.has(PlanMethod::DerivedBounds)
            && cond.cols().intersects(&own)
            && is_leakproof(&cond, &is_fixed)
        {
            cond.for_each_child_mut(&mut |operand| {
                if is_fixed(operand)
                    && !(is_known(operand) || is_leakproof(operand, &is_known))
                    && let Some(col) = est.guide.new_col()
                {
                    let column = Expr::column(col, operand.ty());
                    first.push((col, std::mem::replace(operand, column)));
                }
            });
        }
        if is_leakproof(&cond, &is_known) { below.push(cond) } else { above.push(cond) }
    }
    let guard = Rel::Guard { input: Box::new(push_down(input, Conjuncts::new(below), est)) };
    let rel = filter_above(guard, Conjuncts::new(above), est);
    if first.is_empty() {
        return rel;
    }
    let left = Box::new(Rel::Project { input: Box::new(Rel::single_row()), exprs: first });
    Rel::Join { kind: JoinKind::Inner, left, right: Box::new(rel), on: Vec::new(), lateral: true }
}

/// `true` for `now() - interval '1 day'`, which stays in its condition so that estimates see its value.
fn is_about_now(e: &Expr) -> bool {
    let is_now = |e: &Expr| matches!(e, Expr::Call { args, .. } if args.is_empty()) && e.is_pure();
    let is_short = |e: &Expr| match e.as_const() {
        Some(meridian_datum::Datum::Interval(span)) => {
            span.months.unsigned_abs() < 1_200
                && span.days.unsigned_abs() < 36_500
                && span.us.unsigned_abs() < 1 << 51
        }
        _ => false,
    };
    is_now(e)
        || matches!(e, Expr::Call { function, args }
            if matches!((function.def.name, args.as_slice()), ("+" | "-", [now, span]) if is_now(now) && is_short(span)))
}
