//! The input of a type that a statement names while it runs: `pg_input_is_valid` and `to_regtypemod`.

use meridian_catalog::Authority;
use meridian_datum::{CastContext, DataType, Result};

use super::Binder;
use crate::PlanContext;
use crate::expr::Expr;
use crate::lower::Lowerer;

/// The type that a text names, with its modifier.
///
/// # Errors
/// The text is no name of a type, or there is no such type.
pub fn named_type(ctx: &PlanContext<'_>, name: &str) -> Result<DataType> {
    let found = crate::parse::parse_type(name).and_then(|ty| Binder::new(ctx, name).resolver.data_type(&ty));
    found.map_err(|error| error.without_position())
}

/// An expression that checks column 0 against the domains within a type: its own, its elements' and its fields'.
///
/// # Errors
/// A constraint of a domain can no longer be bound, or calls a function that `who` may not execute.
pub fn plan_input_check(ctx: &PlanContext<'_>, who: &Authority, ty: &DataType) -> Result<Expr> {
    let mut binder = Binder::new(ctx, "");
    let col = binder.draft.new_col();
    let mut checked = binder.check_fields(Expr::column(col, ty.of_values()), ty)?;
    if ty.is_domain() {
        checked = binder.make_domain(checked, ty, CastContext::Assignment, 0)?;
    }
    binder.finish_for(who)?;
    Lowerer::new(ctx.snapshot).expr_over(&checked, &[col])
}
