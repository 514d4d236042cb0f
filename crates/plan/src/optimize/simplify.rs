//! Brings conditions into the forms that indexes and joins recognise.
//!
//! Query builders write `NOT (a <> 1)`, `EXISTS (...) = true` and `a = coalesce(5, a)`. Pushing a condition into a view
//! leaves comparisons of constants.

use std::sync::Arc;

use meridian_datum::{Datum, ResolvedFunction, lookup_operator};

use super::Estimator;
use crate::PlanMethod;
use crate::bind::{conjunction, disjunction};
use crate::expr::Expr;
use crate::logical::{Conjuncts, Get};
use crate::lower::partial::{comparable, comparison, contradict};

const OPPOSITES: [(&str, &str); 6] =
    [("<", ">="), ("<=", ">"), (">", "<="), (">=", "<"), ("=", "<>"), ("<>", "=")];

/// The simplified parts of a conjunction.
pub(super) fn conditions(conds: Conjuncts, est: &Estimator<'_>) -> Conjuncts {
    let is_on = est.guide.enabled.has(PlanMethod::SimpleConditions);
    conds
        .into_iter()
        .map(|c| if is_on { condition(c) } else { c })
        .flat_map(super::push_down::split)
        .collect()
}

/// The same for a table's conditions, which become FALSE if they contradict each other or a NOT NULL constraint.
pub(super) fn of_table(get: &Get, conds: Conjuncts, est: &Estimator<'_>) -> Conjuncts {
    let mut conds = conditions(conds, est);
    if est.guide.enabled.has(PlanMethod::DerivedBounds) {
        conds.derive(super::row_range::close);
    }
    let is_on = est.guide.enabled.has(PlanMethod::SimpleConditions);
    if is_on && contradict(get, &conds) { Conjuncts::new(vec![Expr::bool(false)]) } else { conds }
}

/// An expression that is true for the same rows. It may be false where the original is NULL, and the reverse.
pub(crate) fn condition(e: Expr) -> Expr {
    meridian_datum::tick(16);
    match chosen(e) {
        Expr::And(parts) => {
            // Within an OR, only a false part stops a conjunction. So a guard keeps the IS TRUE that makes NULL false.
            let guards = parts.iter().rposition(|part| !part.may_speculate()).unwrap_or(0);
            let simplified = |(at, part): (usize, Expr)| {
                if at < guards && matches!(part, Expr::IsBool { .. }) { part } else { condition(part) }
            };
            conjunction(parts.into_iter().enumerate().map(simplified).collect())
        }
        Expr::Or(arms) => disjunction(arms.into_iter().map(condition).collect()),
        Expr::Const(Datum::Null, _) => Expr::bool(false),
        Expr::IsBool { input, value: true, negated: false } => condition(*input),
        Expr::Not(input) | Expr::IsBool { input, value: false, negated: false } => negation(*input),
        Expr::IsNull { input, negated } => match input.as_const() {
            Some(value) => Expr::bool(value.is_null() != negated),
            None => Expr::IsNull { input, negated },
        },
        Expr::Call { function, args } if opposite(&function).is_some() => {
            compared(function, args.into_iter().map(chosen).collect())
        }
        other => other,
    }
}

/// A condition that is true where `e` is false.
fn negation(e: Expr) -> Expr {
    match e {
        Expr::Not(input) => condition(*input),
        Expr::And(parts) => disjunction(parts.into_iter().map(negation).collect()),
        Expr::Or(arms) => conjunction(arms.into_iter().map(negation).collect()),
        Expr::Const(value, _) => Expr::bool(value.expect_bool() == Some(false)),
        Expr::IsNull { input, negated } => condition(Expr::IsNull { input, negated: !negated }),
        Expr::IsBool { input, value, negated } => condition(Expr::IsBool { input, value, negated: !negated }),
        Expr::InSet { input, set, has_null, negated } => {
            Expr::InSet { input, set, has_null, negated: !negated }
        }
        Expr::Call { function, args } => {
            let types = &function.arg_types;
            let found =
                opposite(&function).and_then(|name| lookup_operator(name, Some(&types[0]), &types[1]).ok());
            match found.filter(|found| found.arg_types == *types) {
                Some(found) => condition(Expr::Call { function: Arc::new(found), args }),
                None => Expr::Not(Box::new(Expr::Call { function, args })),
            }
        }
        other => Expr::Not(Box::new(other)),
    }
}

/// The negator of a comparison within a totally ordered type.
fn opposite(function: &ResolvedFunction) -> Option<&'static str> {
    let (_, name) = OPPOSITES.iter().find(|(own, _)| *own == function.def.name)?;
    matches!(function.arg_types.as_slice(), [a, b] if comparable(a, b)).then_some(*name)
}

fn compared(function: Arc<ResolvedFunction>, mut args: Vec<Expr>) -> Expr {
    let name = function.def.name;
    if let Some(order) = args[0].as_const().zip(args[1].as_const()).and_then(|(a, b)| comparison(a, b))
        && !matches!(args[0], Expr::Const(Datum::Null, _))
    {
        return Expr::bool(name.contains(match order {
            std::cmp::Ordering::Less => '<',
            std::cmp::Ordering::Equal => '=',
            std::cmp::Ordering::Greater => '>',
        }));
    }
    for (constant, other) in [(1, 0), (0, 1)] {
        let is_column = matches!(args[other], Expr::Column { .. });
        match args[constant] {
            Expr::Const(Datum::Null, _) if args[other].may_drop() => return Expr::bool(false),
            // `column = true` is already a key.
            Expr::Const(Datum::Bool(value), _) if name == "<>" || name == "=" && !is_column => {
                let input = args.swap_remove(other);
                return if value == (name == "=") { condition(input) } else { negation(input) };
            }
            _ => {}
        }
    }
    Expr::Call { function, args }
}

/// The arm of a CASE or COALESCE that constants select, or else the expression itself.
fn chosen(e: Expr) -> Expr {
    let arm = match &e {
        Expr::Coalesce { args, .. } => {
            let mut rest = args.iter().filter(|arg| !matches!(arg, Expr::Const(Datum::Null, _)));
            rest.next().filter(|first| first.as_const().is_some() || rest.next().is_none())
        }
        Expr::Case { branches, otherwise, .. } => {
            let holds = |when: &Expr| {
                when.is_row_independent().then(|| condition(when.clone()))?.as_const()?.expect_bool()
            };
            match branches
                .iter()
                .map(|(when, then)| (holds(when), then))
                .find(|(holds, _)| *holds != Some(false))
            {
                Some((holds, then)) => holds.map(|_| then),
                None => Some(&**otherwise),
            }
        }
        _ => None,
    };
    arm.filter(|arm| arm.ty().same_type(&e.ty())).cloned().map_or(e, chosen)
}
