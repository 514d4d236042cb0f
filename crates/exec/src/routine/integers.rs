//! Counters and their conditions, computed in machine words. Making and moving datums costs more than such arithmetic.
//!
//! These expressions have no effects. So after a NULL or an overflow the general evaluator begins again, and decides.

use meridian_datum::cast::is_no_op;
use meridian_datum::column::kernels::{IntOp, Kernel};
use meridian_datum::{DataType, Datum};
use meridian_plan::Expr;
use meridian_tuning::shortcut;

use super::variables::Frame;
use crate::eval::Columns;

shortcut! {
    /// Expressions over integers are computed without datums.
    const MACHINE_WORDS;
}

/// `true` for an expression that [`Frame::word`] can compute.
pub(super) fn is_integral(e: &Expr) -> bool {
    !e.any(&mut |e| match e {
        Expr::Const(_, ty) | Expr::Column { ty, .. } => !(ty.is_integer() || *ty == DataType::Bool),
        Expr::Call { function, .. } => {
            !matches!(function.def.kernel, Some(Kernel::Int(..) | Kernel::Compare(_)))
        }
        Expr::Cast { from, to, .. } => !is_no_op(from, to),
        _ => !matches!(e, Expr::And(_) | Expr::Or(_) | Expr::Not(_)),
    }) && MACHINE_WORDS.is_allowed()
}

impl Frame<'_> {
    /// The value of an integral expression, with 0 and 1 for booleans. `None` after a NULL or an error.
    #[inline]
    pub(super) fn word(&self, e: &Expr) -> Option<i64> {
        let value = match e {
            Expr::Const(value, _) => value,
            Expr::Column { index, .. } => self.column(*index),
            _ => return self.operation(e),
        };
        match value {
            Datum::Int(n) => Some(*n),
            Datum::Bool(b) => Some(i64::from(*b)),
            _ => None,
        }
    }

    fn operation(&self, e: &Expr) -> Option<i64> {
        match e {
            Expr::Call { function, args } => {
                let [left, right] = &args[..] else { return None };
                let (x, y) = (self.word(left)?, self.word(right)?);
                match function.def.kernel? {
                    Kernel::Compare(comparison) => Some(i64::from(comparison.test(x.cmp(&y)))),
                    Kernel::Int(op, width) => {
                        let result = match op {
                            IntOp::Add => x.checked_add(y),
                            IntOp::Sub => x.checked_sub(y),
                            IntOp::Mul => x.checked_mul(y),
                            IntOp::Div => x.checked_div(y),
                            IntOp::Rem => x.checked_rem(y),
                        };
                        result.filter(|n| width.contains(*n))
                    }
                    _ => None,
                }
            }
            Expr::Cast { input, .. } => self.word(input),
            Expr::Not(input) => Some(1 - self.word(input)?),
            Expr::And(args) => args.iter().try_fold(1, |all: i64, arg| Some(all & self.word(arg)?)),
            Expr::Or(args) => args.iter().try_fold(0, |any: i64, arg| Some(any | self.word(arg)?)),
            _ => None,
        }
    }
}
