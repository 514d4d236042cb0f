//! A constant that can't be computed, such as `1 / 0`, fails its query even if no row reaches it.
//!
//! The binder leaves such an expression unfolded, since it may stand in a branch that is never taken. This module looks
//! only where no branch can guard it: at the calls in the conditions of the outermost WHERE.

use meridian_datum::{Datum, EvalContext, Result, Volatility};

use crate::expr::Expr;
use crate::logical::Rel;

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
