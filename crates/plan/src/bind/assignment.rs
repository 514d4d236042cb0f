//! The coercion of a value that a routine assigns to a variable, passes to a cursor, or returns.

use meridian_datum::{CastContext, DataType, Result};
use sqlparser::ast;

use super::Binder;
use super::domain::{has_elements_with_units, read_with_units};
use super::expr::strip_nested;
use crate::PlanContext;
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::needs::Needs;

/// Takes a value to another type: it casts, fits lengths and precisions, and checks domains.
#[derive(Debug)]
#[non_exhaustive]
pub struct Coercion {
    /// The result, over a row whose only column is the value.
    pub expr: Expr,
    /// The privileges for the functions of a user's cast and of a domain's checks.
    pub needs: Needs,
}

/// Plans a routine's assignment of a value of type `from` to a place of type `to`. The type `unknown` stands
/// for a literal on the right of `:=`.
///
/// # Errors
/// 42846 if the types do not even meet in text.
pub fn plan_coercion(ctx: &PlanContext<'_>, from: &DataType, to: &DataType) -> Result<Coercion> {
    plan_over(ctx, from, |binder, value| binder.assign_in_routine(value, to, *from == DataType::Unknown))
}

/// `true` if `e`, which has been bound to `value`, is a literal without a type.
pub(crate) fn is_untyped_literal(e: &ast::Expr, value: &Expr) -> bool {
    matches!(strip_nested(e), ast::Expr::Value(_)) && matches!(value, Expr::Const(_, DataType::Text))
}

/// Plans the JSON of a value whose type is known only at run time.
///
/// # Errors
/// Those of binding a user's cast to `json`.
pub fn plan_json(ctx: &PlanContext<'_>, from: &DataType) -> Result<Coercion> {
    plan_over(ctx, from, |binder, value| binder.json_of(value, 0))
}

fn plan_over(
    ctx: &PlanContext<'_>,
    from: &DataType,
    bind: impl FnOnce(&mut Binder<'_>, Expr) -> Result<Expr>,
) -> Result<Coercion> {
    let mut binder = Binder::new(ctx, "");
    let col = binder.draft.new_col();
    let from = if *from == DataType::Unknown { DataType::Text } else { from.of_values() };
    let value = bind(&mut binder, Expr::column(col, from))?;
    let expr = Lowerer::new(ctx.snapshot).expr_over(&value, &[col])?;
    Ok(Coercion { expr, needs: binder.finish().effects.take_needs().into() })
}

impl Binder<'_> {
    /// Like the assignment to a column. Where that has no cast, PL/pgSQL goes through the value's text.
    ///
    /// `is_literal` is for a literal on the right of `:=`. Only there does a single interval count in its fields.
    pub(super) fn assign_in_routine(
        &mut self,
        mut value: Expr,
        to: &DataType,
        is_literal: bool,
    ) -> Result<Expr> {
        if !self.can_assign(&value.ty(), to) {
            // Programs of earlier releases run under 15. They may give a boolean to JSON, or a padded label to an enum.
            let is_lenient = match value.ty().base() {
                DataType::Bool => matches!(to.base(), DataType::Json | DataType::Jsonb),
                _ => to.base().is_enum(),
            };
            let text = if is_lenient && !self.postgres_version().is_18() {
                self.built_in_cast(value, &DataType::Text, CastContext::Explicit, 0)?
            } else {
                self.printed_value(value, 0)?
            };
            value = match to.base() {
                base @ DataType::Rounded(..) if is_literal => read_with_units(text, base),
                base if has_elements_with_units(to) => read_with_units(text, base),
                // The length is left to the assignment below, because an explicit cast would cut the value.
                to => self.built_in_cast(text, &to.without_modifier(), CastContext::Explicit, 0)?,
            };
        }
        self.coerce(value, to, CastContext::Assignment, 0)
    }
}
