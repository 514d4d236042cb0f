//! A constant that can't be computed, such as `1 / 0`, fails its query even if no row reaches it.
//!
//! The binder leaves such an expression unfolded, since it may stand in a branch that is never taken. This module looks
//! only where no branch can guard it: at the calls in the conditions of the outermost WHERE, and at the casts of
//! inserted values. So an INSERT of a constant that is out of range takes no value from a sequence.

use meridian_datum::{Datum, EvalContext, Result, SqlState, Volatility, cast};

use crate::expr::Expr;
use crate::logical::{LogicalAction, Rel};

pub(crate) fn check(eval: &EvalContext, rel: &Rel) -> Result<()> {
    match rel {
        Rel::Project { input, .. } | Rel::Sort { input, .. } | Rel::Limit { input, .. } => check(eval, input),
        Rel::Aggregate(groups) => check(eval, &groups.input),
        Rel::Filter { conds, .. } => {
            for condition in conds {
                check_calls(eval, condition)?;
                // Only a call over columns is sure not to fold to false, which would guard the later conditions.
                if !matches!(condition, Expr::Call { .. }) || condition.is_row_independent() {
                    break;
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks the constants that an INSERT assigns to columns of another type.
pub(crate) fn check_inserted(eval: &EvalContext, rel: &Rel) -> Result<()> {
    let Rel::Modify(modify) = rel else { return Ok(()) };
    let LogicalAction::Insert { input: Rel::Values { rows, .. }, .. } = &modify.action else { return Ok(()) };
    for value in rows.iter().flatten() {
        if let Expr::Cast { input, from, to, context } = value
            && let Some(constant) = input.as_const()
            && let Err(error) = meridian_datum::fold(|| cast(eval, constant.clone(), from, to, *context))
            && error.state == SqlState::NUMERIC_VALUE_OUT_OF_RANGE
        {
            return Err(error);
        }
    }
    Ok(())
}

fn check_calls(eval: &EvalContext, e: &Expr) -> Result<()> {
    let Expr::Call { function, args } = e else { return Ok(()) };
    if args.iter().any(|arg| arg.as_const().is_none()) {
        return args.iter().try_for_each(|arg| check_calls(eval, arg));
    }
    if function.def.volatility != Volatility::Immutable || function.def.is_costly() {
        return Ok(());
    }
    let values: Vec<Datum> = args.iter().filter_map(Expr::as_const).cloned().collect();
    match meridian_datum::fold(|| function.call(eval, &values)) {
        // Errors other than data exceptions may come from the planner's small allowance of memory.
        Err(error) if error.state.code().starts_with("22") => Err(error),
        _ => Ok(()),
    }
}
