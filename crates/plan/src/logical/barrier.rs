//! Security barriers: no expression that may leak sees a row that a policy or a barrier view hides.
//!
//! A [`Rel::Guard`] stays in the tree until lowering, also when it holds nothing back. A rewrite that does not know it
//! stops there. Two operations pass it: `optimize::barrier::cross` takes leakproof conditions below it, and
//! [`lookup_conditions`] merges a table's conditions with a join's. [`super::Barriers`] validates the outcome.

use super::{Conjuncts, Rel};
use crate::expr::Expr;

/// `true` for the name of a built-in function or operator that reveals nothing about its operands.
pub(super) fn compares(name: &str) -> bool {
    matches!(name, "=" | "<>" | "<" | "<=" | ">" | ">=" | "sort_key" | "^@" | "starts_with")
}

/// `true` if a condition reveals nothing about a row: it has neither errors nor effects, and is quick.
/// `is_harmless` may vouch for further operands of comparisons.
pub(crate) fn is_leakproof(e: &Expr, is_harmless: &dyn Fn(&Expr) -> bool) -> bool {
    let is_safe = |e: &Expr| is_leakproof(e, is_harmless);
    let is_operand = |e: &Expr| is_safe(e) || is_harmless(e);
    match crate::optimize::strip_relabel(e) {
        Expr::Const(..) | Expr::Column { .. } | Expr::Param { .. } | Expr::Outer { .. } => true,
        Expr::Call { function, args } => compares(function.def.name) && args.iter().all(is_operand),
        Expr::AnyAll { function, left, array, .. } => {
            compares(function.def.name) && is_operand(left) && is_operand(array)
        }
        Expr::And(parts) | Expr::Or(parts) => parts.iter().all(is_safe),
        Expr::Not(input) | Expr::IsNull { input, .. } | Expr::IsBool { input, .. } => is_safe(input),
        Expr::InSet { input, .. } => is_safe(input),
        Expr::IsDistinct { left, right, .. } => is_safe(left) && is_safe(right),
        _ => false,
    }
}

/// `true` if an expression may be evaluated beside the conditions of policies.
pub(crate) fn is_harmless(e: &Expr) -> bool {
    is_leakproof(e, &|_| false)
}

/// The conditions of a `table` and then those of the join that looks its rows up, as the parts of one AND. `None` if
/// the join's would then see hidden rows. `keys` are the sides of the join's equalities.
pub(crate) fn lookup_conditions<'e>(
    table: &'e Rel,
    keys: impl Iterator<Item = &'e Expr> + Clone,
    rest: &'e [Expr],
) -> Option<impl FnOnce(Conjuncts) -> Conjuncts> {
    let (_, own) = table.as_table()?;
    let mut of_join = keys.chain(rest);
    let may_leak = matches!(table, Rel::Guard { .. }) && !own.is_empty() && !of_join.clone().all(is_harmless);
    // Beside a volatile part, the executor makes all calls of an AND before it tests any part.
    if may_leak && !(own.iter().all(Expr::may_copy) && of_join.all(Expr::may_copy)) {
        return None;
    }
    // AND goes on after NULL, but a policy that is NULL hides its row.
    let enforced = move |cond: &Expr| match may_leak {
        true => Expr::IsBool { input: Box::new(cond.clone()), value: true, negated: false },
        false => cond.clone(),
    };
    Some(move |on: Conjuncts| own.iter().map(enforced).chain(on.guards_first()).collect::<Conjuncts>())
}

impl Rel {
    /// The tree below the barriers at its root, for estimates and for the choice of indexes.
    pub(crate) fn unguarded(&self) -> &Rel {
        match self {
            Rel::Guard { input } => input.unguarded(),
            other => other,
        }
    }

    /// `true` if a barrier in the tree would stop a leaky condition before it narrows a scan.
    pub(crate) fn hides_rows(&self) -> bool {
        match self {
            Rel::Guard { .. } => return true,
            // This guard only keeps the checks of a partition's bounds above its scan.
            Rel::Filter { input, conds }
                if matches!(**input, Rel::Guard { .. })
                    && !conds.iter().any(|cond| cond.cols().intersects(&input.col_set()))
                    && input.unguarded().as_table().is_some_and(|(get, _)| get.places.is_some()) =>
            {
                return false;
            }
            _ => {}
        }
        let mut found = false;
        self.for_each_input(&mut |input| found = found || input.hides_rows());
        found
    }
}
