//! Which conditions go below a policy or a security barrier, where indexes can serve them.
//!
//! In `secret = 5 AND a = f()`, an error or a notice of `f` would tell of a hidden row, although `f` reads none. So such
//! an operand is computed before any row is read, and the comparison goes down with its value.

use super::estimate::Estimator;
use super::push_down::{filter_above, push_down, split};
use super::sample::settled;
use crate::PlanMethod;
use crate::bind::is_leakproof;
use crate::expr::Expr;
use crate::logical::Rel;
use crate::physical::JoinKind;

/// The rows of a barrier's input that meet the conditions.
pub(super) fn cross(input: Rel, conds: Vec<Expr>, est: &Estimator<'_>) -> Rel {
    if let Some(mut notes) = est.guide.notes() {
        notes.has_barrier = true;
    }
    let own = input.col_set();
    let is_known = |e: &Expr| is_about_now(e) && settled(e, &[], &est.guide.eval).as_const().is_some();
    let is_fixed = |e: &Expr| e.cols().is_empty() && !e.calls_volatile();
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
    let mut rel = push_down(input, below, est);
    // Where nothing is held back, the rows are a table's like others.
    if !above.is_empty() {
        rel = filter_above(Rel::Guard { input: Box::new(rel) }, above, est);
    }
    if first.is_empty() {
        return rel;
    }
    let left = Box::new(Rel::Project { input: Box::new(Rel::single_row()), exprs: first });
    Rel::Join { kind: JoinKind::Inner, left, right: Box::new(rel), on: Vec::new(), lateral: true }
}

/// Prepares an optimized plan for further conditions. [`cross`] has dropped the guards that held nothing back, so any
/// filter may be a policy. A condition can be leaky from the start, or become so when an expression replaces a column.
pub(super) fn guarded_again(mut rel: Rel) -> Rel {
    guard_below_expressions(&mut rel);
    Rel::Guard { input: Box::new(rel) }
}

fn guard_below_expressions(rel: &mut Rel) {
    rel.for_each_input_mut(&mut guard_below_expressions);
    let (input, exprs) = match rel {
        Rel::Project { input, exprs } => (&mut **input, &*exprs),
        Rel::Aggregate(aggregate) => {
            let aggregate = &mut **aggregate;
            (&mut aggregate.input, &aggregate.keys)
        }
        _ => return,
    };
    if exprs.iter().any(|(_, e)| !is_harmless(e)) && input.reads_table() {
        *input = Rel::Guard { input: Box::new(std::mem::replace(input, Rel::single_row())) };
    }
}

/// `true` if an expression may be evaluated beside the conditions of policies.
pub(crate) fn is_harmless(e: &Expr) -> bool {
    is_leakproof(e, &|_| false)
}

/// `true` for `now() - interval '1 day'`, which stays in its condition so that estimates see its value.
fn is_about_now(e: &Expr) -> bool {
    let is_now = |e: &Expr| matches!(e, Expr::Call { args, .. } if args.is_empty()) && !e.is_volatile();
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
