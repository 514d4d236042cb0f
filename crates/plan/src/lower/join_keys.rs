//! Finds the two sides of a join's equalities, and hash keys for sides whose types have different representations.

use meridian_datum::{CastContext, DataType};

use super::join::Pair;
use crate::bounds::{finer_time, time_kind};
use crate::expr::Expr;
use crate::logical::ColSet;

/// The operator's argument types, and the operand of each side, if a condition is an equality between the sides.
pub(super) fn sides<'e>(
    cond: &'e Expr,
    left: &ColSet,
    right: &ColSet,
) -> Option<(&'e [DataType], &'e Expr, &'e Expr)> {
    let Expr::Call { function, args } = cond else { return None };
    let [a, b] = &args[..] else { return None };
    if function.def.name != "=" || cond.has_subquery() {
        return None;
    }
    let (of_a, of_b) = (a.cols(), b.cols());
    let is_of = |x: &ColSet, own: &ColSet, other: &ColSet| x.intersects(own) && !x.intersects(other);
    if is_of(&of_a, left, right) && is_of(&of_b, right, left) {
        Some((&function.arg_types[..], a, b))
    } else if is_of(&of_b, left, right) && is_of(&of_a, right, left) {
        Some((&function.arg_types[..], b, a))
    } else {
        None
    }
}

/// Keys for the equalities between different types of times or of floats. Unequal values may get equal keys, so the
/// join must still test its conditions.
pub(super) fn widened_pairs(on: &[Expr], left: &ColSet, right: &ColSet) -> Vec<Pair> {
    let pair = |cond: &Expr| {
        let (types, l, r) = sides(cond, left, right)?;
        // A key is computed for all rows, also for those that another condition would have kept from failing.
        let is_safe = |e: &Expr| e.may_copy() && (on.len() == 1 || e.may_speculate());
        let ty = wider(types).filter(|_| is_safe(l) && is_safe(r))?;
        Some((widened(l, &ty)?, widened(r, &ty)?))
    };
    on.iter().filter_map(pair).collect()
}

/// The type in which an operator compares its two arguments.
fn wider(types: &[DataType]) -> Option<DataType> {
    if types.iter().all(|ty| matches!(ty, DataType::Float4 | DataType::Float8)) {
        return Some(DataType::Float8);
    }
    let is_zoned = types.iter().any(|ty| ty.same_type(&DataType::TimestampTz));
    let time = if is_zoned { DataType::TimestampTz } else { DataType::Timestamp };
    types.iter().all(|ty| time_kind(ty).is_some()).then_some(time)
}

fn widened(e: &Expr, ty: &DataType) -> Option<Expr> {
    match e.ty().base() {
        own if own.same_type(ty) => Some(e.clone()),
        from @ DataType::Float4 => Some(Expr::Cast {
            input: Box::new(e.clone()),
            from,
            to: ty.clone(),
            context: CastContext::Implicit,
        }),
        _ => finer_time(e, ty),
    }
}
