//! Large values that functions such as `repeat` make of constants. Plans do not hold them, so the statement does.

use meridian_datum::{Datum, FunctionDef, ResolvedFunction, Result, Volatility};
use meridian_plan::{Expr, same_value};
use parking_lot::Mutex;

use super::{Row, Scope};
use crate::memory::Reservation;

/// A smaller value is computed again.
const BYTES_MIN: usize = 16 << 10;
/// The number of kept values. Together they may take a quarter of the statement's memory.
const KEPT_MAX: usize = 4;

#[derive(Debug)]
struct Kept {
    function: &'static FunctionDef,
    args: Vec<Datum>,
    value: Datum,
    bytes: usize,
    _memory: Reservation,
}

#[derive(Debug, Default)]
pub(super) struct Expansions(Mutex<Vec<Kept>>);

/// `true` for a call that has one value for the whole statement, which may be large.
#[inline]
pub(super) fn is_expansion(function: &ResolvedFunction, args: &[Expr]) -> bool {
    args.iter().all(|arg| matches!(arg, Expr::Const(..) | Expr::Param { .. }))
        && function.def.volatility == Volatility::Immutable
        && function.def.expands()
        // Equal datums of different types would give arrays of different types.
        && !function.result_type.is_array()
}

impl Scope<'_> {
    /// The value of a call that [`is_expansion`].
    #[inline(never)]
    pub(super) fn expansion(&self, function: &ResolvedFunction, args: &[Expr]) -> Result<Datum> {
        let args = args.iter().map(|arg| self.scalar(arg, Row::None)).collect::<Result<Vec<Datum>>>()?;
        let Some(stmt) = self.stmt else { return function.call(self.eval, &args) };
        let all = &stmt.subqueries.expansions.0;
        let is_same = |kept: &&Kept| {
            std::ptr::eq(kept.function, function.def)
                && kept.args.len() == args.len()
                && kept.args.iter().zip(&args).all(|(a, b)| same_value(a, b))
        };
        let known = all.lock().iter().find(is_same).map(|kept| kept.value.clone());
        if let Some(value) = known {
            return Ok(value);
        }
        let value = function.call(self.present_eval(), &args)?;
        let bytes = value.heap_size() + args.iter().map(Datum::heap_size).sum::<usize>();
        if bytes >= BYTES_MIN {
            let (mut all, mut memory) = (all.lock(), stmt.memory.reservation());
            let total = bytes + all.iter().map(|kept| kept.bytes).sum::<usize>();
            if all.len() < KEPT_MAX && total <= stmt.memory.limits().0 / 4 && memory.grow(bytes).is_ok() {
                all.push(Kept { function: function.def, args, value: value.clone(), bytes, _memory: memory });
            }
        }
        Ok(value)
    }
}
