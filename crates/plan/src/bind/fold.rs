//! Calls of user-defined aggregates.

use std::sync::Arc;

use meridian_catalog::{Callee, Fold};
use meridian_datum::{
    CastContext, DataType, Datum, Result, SqlError, is_aggregate, is_ordered_set, parse_text,
};

use super::collation::Derived;
use super::func::CallSyntax;
use super::{At, Binder};
use crate::collated::unlabel;
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::needs::Need;
use crate::physical::Folding;
use crate::routine::Routine;

impl Binder<'_> {
    /// Whether a call of this name is one of an aggregate.
    pub(super) fn names_aggregate(&self, name: &str) -> bool {
        let is_taken = || {
            (self.resolver.gives_way(name, &[]) || is_ordered_set(name))
                && !self.resolver.routines_named(name).is_empty()
        };
        is_aggregate(name.trim_start_matches("pg_catalog.")) && !is_taken()
            || self.resolver.routines_named(name).iter().any(|r| r.aggregate.is_some())
    }

    /// The user's aggregate that a call means, with the arguments as it takes them; `None` where it means none.
    pub(super) fn folding(
        &mut self,
        call: &CallSyntax<'_>,
        args: &[(Expr, u32)],
    ) -> Result<Option<(Arc<Folding>, Vec<Expr>)>> {
        let at = call.position;
        let declared = |(place, (a, _)): (usize, &(Expr, u32))| {
            let domain = call.args.get(place).and_then(|written| self.domain_of(written));
            (None, domain.filter(|domain| domain.same_type(&a.ty())).unwrap_or_else(|| a.ty()))
        };
        let types: Vec<_> = args.iter().enumerate().map(declared).collect();
        let Some(routine) = self.find_routine(&call.written, &types, call.variadic, false, at)? else {
            return Ok(None);
        };
        let Some(aggregate) = &routine.desc.aggregate else { return Ok(None) };
        // The arguments are passed and stored in their written order.
        let mut places = call.names.iter().zip(routine.desc.inputs());
        if places.any(|(name, parameter)| name.as_ref().is_some_and(|name| *name != parameter.name)) {
            let what = "a named argument of an aggregate out of its parameter's place";
            return Err(SqlError::unsupported(what).at(at));
        }
        self.effects.runs_routines = true;
        let given = args.iter().map(|(a, _)| (None, a.clone())).collect();
        let args = self.routine_arguments(&routine, given, call.variadic, at)?;
        if let Some(first) = call.args.first() {
            self.declare_aggregate(first, &routine.result);
        }
        let first_need = self.effects.needs.len();
        let mut folding = self.folding_of(&routine, (&aggregate.forward, None), &args, at)?;
        if let Some((fold, inverse)) = &aggregate.moving {
            folding.moving = Some(Box::new(self.folding_of(&routine, (fold, Some(inverse)), &args, at)?));
        }
        // The aggregate's owner needs EXECUTE on its functions, not the caller.
        let callees: Vec<_> = aggregate.callees().filter_map(Callee::routine).collect();
        for need in &mut self.effects.needs[first_need..] {
            if matches!(need, Need::On(id, _) if callees.contains(id)) {
                *need = Need::Of(routine.desc.head.owner.clone(), Box::new(need.clone()));
            }
        }
        // The calls of its functions have declared their own results.
        self.take_declared();
        Ok(Some((Arc::new(folding), args)))
    }

    /// One form of an aggregate, for the types of some arguments.
    fn folding_of(
        &mut self,
        routine: &Routine,
        (fold, inverse): (&Fold, Option<&Callee>),
        args: &[Expr],
        at: u32,
    ) -> Result<Folding> {
        let cols = self.draft.new_cols(1 + args.len());
        let collation = self.collation_of_call(args)?;
        let types = std::iter::once(fold.state.of_values()).chain(args.iter().map(Expr::ty));
        let row: Vec<Expr> = cols.iter().zip(types).map(|(col, ty)| Expr::column(*col, ty)).collect();
        if let Some(oid) = collation {
            for (col, value) in cols.iter().zip(&row) {
                self.note_collation(*col, &value.ty(), Derived::Implicit(oid));
            }
        }
        let declared = std::iter::once(&fold.state).chain(routine.desc.inputs().map(|p| &p.ty));
        let domains: Vec<_> = declared.map(|ty| ty.is_domain().then(|| ty.clone())).collect();
        // The functions check their own results, and the state of an empty group is NULL in any domain.
        let beneath = |ty: &DataType| if ty.is_domain() { ty.of_values() } else { ty.clone() };
        let state = beneath(&fold.state);
        let mut step = self.call_callee(&fold.step, row.clone(), &domains, at)?;
        unlabel(&mut step);
        let is_strict = match (fold.step.routine().and_then(|id| self.ctx.snapshot.object(id)), &step) {
            (Some(meridian_catalog::Object::Routine(step)), _) => step.is_strict,
            (_, Expr::Call { function, .. }) => function.def.strict,
            _ => false,
        };
        let step = self.coerce(step, &state, CastContext::Assignment, at)?;
        let inverse =
            inverse.map(|inverse| self.call_callee(inverse, row.clone(), &domains, at)).transpose()?;
        let inverse = inverse.map(|e| self.coerce(e, &state, CastContext::Assignment, at)).transpose()?;
        let finish = match &fold.finish {
            Some(finish) => {
                let extra = args.iter().filter(|_| fold.finish_takes_arguments).map(|a| Expr::null(a.ty()));
                self.call_callee(finish, row[..1].iter().cloned().chain(extra).collect(), &domains, at)?
            }
            None => row[0].clone(),
        };
        let finish = self.coerce(finish, &beneath(&routine.result), CastContext::Assignment, at)?;
        let initial =
            fold.initial.as_ref().map(|text| parse_text(self.ctx.eval, text, &fold.state)).transpose()?;
        let lowered = |e: &Expr| {
            let mut e = e.clone();
            unlabel(&mut e);
            Lowerer::new(self.ctx.snapshot).expr_over(&e, &cols)
        };
        Ok(Folding {
            aggregate: routine.desc.head.id,
            collation,
            initial: initial.unwrap_or(Datum::Null),
            step: lowered(&step)?,
            is_strict,
            finish: lowered(&finish)?,
            inverse: inverse.as_ref().map(lowered).transpose()?,
            moving: None,
        })
    }
}
