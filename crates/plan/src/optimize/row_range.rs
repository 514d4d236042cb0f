//! Ranges between two row comparisons, as in `(a, b) > (1, 2) AND (a, b) <= (5, 6)`.
//!
//! Each comparison is an OR over several columns. Only their bounds on the first column show how narrow the range is.

use meridian_datum::lookup_operator;

use super::strip_relabel;
use crate::expr::Expr;
use crate::lower::partial::comparable;
use crate::same::same_expr;

/// The operator and the operands of `column < value` and its like.
fn bound(cond: &Expr) -> Option<(&'static str, &[Expr])> {
    let Expr::Call { function, args } = cond else { return None };
    let ([column, value], [a, b]) = (args.as_slice(), function.arg_types.as_slice()) else { return None };
    let is_bound = matches!(function.def.name, "<" | "<=" | ">" | ">=")
        && comparable(a, b)
        && strip_relabel(column).as_column().is_some()
        && value.is_pure();
    is_bound.then_some((function.def.name, args.as_slice()))
}

/// The first arm of `a > x OR a = x AND ...`.
fn first_arm(cond: &Expr) -> Option<(&'static str, &[Expr])> {
    let Expr::Or(arms) = cond else { return None };
    let (operator, operands) = bound(arms.first()?)?;
    let is_tie = |arm: &Expr| {
        let Some(Expr::Call { function, args }) = arm.conjuncts().first() else { return false };
        function.def.name == "=" && args.iter().zip(operands).all(|(a, b)| same_expr(a, b))
    };
    arms[1..].iter().all(is_tie).then_some((operator, operands))
}

/// `a >= x` for `(a, b) > (x, y)`, if one of the `others` bounds `a` from the opposite side.
pub(super) fn first_bound<'e>(cond: &Expr, others: impl IntoIterator<Item = &'e Expr>) -> Option<Expr> {
    let (operator, operands) = first_arm(cond)?;
    let is_lower = operator.starts_with('>');
    let mut others = others.into_iter().filter_map(|other| first_arm(other).or_else(|| bound(other)));
    if !others.any(|(other, of)| other.starts_with('<') == is_lower && same_expr(&of[0], &operands[0])) {
        return None;
    }
    let function =
        lookup_operator(if is_lower { ">=" } else { "<=" }, Some(&operands[0].ty()), &operands[1].ty())
            .ok()?;
    Some(Expr::Call { function: function.into(), args: operands.to_vec() })
}

/// Adds the bound of a range's second comparison, because spans are made from only one OR.
pub(super) fn close(conds: &mut Vec<Expr>) {
    for cond in conds.iter_mut() {
        let Expr::Or(arms) = cond else { continue };
        for arm in arms {
            if let Expr::And(parts) = arm {
                close(parts);
            }
        }
    }
    let mut rows = conds.iter().filter(|cond| first_arm(cond).is_some());
    let Some(first) = rows.next() else { return };
    let Some(end) = rows.find_map(|cond| first_bound(cond, [first])) else { return };
    if !conds.iter().any(|known| same_expr(known, &end)) {
        conds.push(end);
    }
}
