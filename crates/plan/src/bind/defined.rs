//! Calls the functions that implement user-defined aggregates, operators and casts.

use meridian_catalog::Callee;
use meridian_datum::{CastContext, DataType, Result, can_cast};
use meridian_introspection::{fixed_type, operator_functions};

use super::{At, Binder};
use crate::expr::Expr;

impl Binder<'_> {
    /// A call of such a function. `domains` are those of the arguments, as far as they are known.
    pub(super) fn call_callee(
        &mut self,
        callee: &Callee,
        args: Vec<Expr>,
        domains: &[Option<DataType>],
        at: u32,
    ) -> Result<Expr> {
        let name = callee.name();
        let Some(function) = callee.routine().and_then(|_| self.resolver.routines_named(&name).pop()) else {
            return self.call_named(&name, args, at);
        };
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        let is_variadic = function.inputs().any(|p| p.mode == meridian_catalog::Mode::Variadic);
        let call = self.function_over_domains(
            &name,
            args.into_iter().map(|a| (None, a)).collect(),
            domains,
            is_variadic,
            at,
        )?;
        call.ok_or_else(|| super::user_type::no_function(&function.head.name, &types).at(at))
    }

    /// `int4pl(a, b)` and the other functions that stand behind built-in operators.
    pub(super) fn operator_function(&mut self, name: &str, args: &[Expr], at: u32) -> Result<Option<Expr>> {
        let takes = |(arg, oid): (&Expr, &u32)| {
            fixed_type(*oid).is_none_or(|ty| can_cast(&arg.ty(), &ty, CastContext::Implicit))
        };
        let mut named = operator_functions(name);
        let Some(function) =
            named.find(|f| f.operands.len() == args.len() && args.iter().zip(f.operands).all(takes))
        else {
            return Ok(None);
        };
        let mut operands = Vec::with_capacity(args.len());
        for (arg, oid) in args.iter().cloned().zip(function.operands) {
            operands.push(match fixed_type(*oid) {
                Some(ty) => self.coerce(arg, &ty, CastContext::Implicit, at)?,
                None => arg,
            });
        }
        let types: Vec<DataType> = operands.iter().map(Expr::ty).collect();
        match super::operator::built_in(function.symbol, &types) {
            Ok(operator) => {
                let call = self.call(operator, operands, at)?;
                self.ranked_by_pages(call, None).map(Some)
            }
            Err(_) => Ok(None),
        }
    }
}
