//! Applies user-defined casts.

use std::sync::Arc;

use meridian_catalog::CastDesc;
use meridian_datum::{
    CastContext, Code, DataType, Datum, FunctionDef, ResolvedFunction, Result, Ty, Volatility, to_text,
};
use meridian_types::Gate;

use super::{Binder, Resolver};
use crate::expr::Expr;

impl Resolver<'_> {
    /// The casts of the session's database that take this type.
    fn casts_from(&self, from: &DataType) -> impl Iterator<Item = &Arc<CastDesc>> {
        let (snapshot, from) = (self.ctx.snapshot, from.clone());
        let is_here =
            move |c: &CastDesc| snapshot.database(self.ctx.database).is_some_and(|d| d.id == c.database());
        snapshot.casts().filter(move |c| c.from.same_type(&from) && is_here(c))
    }

    /// `true` if the session's database has a cast to `json` with a function.
    pub(super) fn has_casts_to_json(&self) -> bool {
        self.ctx.snapshot.casts().any(|c| {
            c.to == DataType::Json
                && c.function.is_some()
                && self.user_cast(&c.from, &c.to, CastContext::Explicit).is_some()
        })
    }

    /// The user's cast between two types that applies in a context.
    pub(super) fn user_cast(
        &self,
        from: &DataType,
        to: &DataType,
        context: CastContext,
    ) -> Option<Arc<CastDesc>> {
        let applies = |c: &&Arc<CastDesc>| c.to.same_type(to) && !from.same_type(to) && context >= c.context;
        self.casts_from(from).find(applies).cloned()
    }
}

/// The text of a boolean or a `char(n)` as clients see it.
static PRINTED: FunctionDef = FunctionDef {
    name: "printed",
    args: &[Ty::Any],
    variadic: false,
    result: Ty::Text,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Typed(|ctx, call, args| Ok(Datum::from(to_text(ctx, &args[0], &call.arg_types[0])))),
    kernel: None,
    extension: "",
};

impl Binder<'_> {
    /// A value as its type prints it. The cast to `text` differs: it spells out a boolean, trims a `char(n)`, and adds
    /// the mask of an `inet`. Nodes of version 5 use that cast, and indexes may hold their results.
    pub(super) fn printed_value(&mut self, mut value: Expr, at: u32) -> Result<Expr> {
        if self.ctx.snapshot.has(Gate::Sql6) {
            let ty = value.ty().base();
            if matches!(ty, DataType::Bool | DataType::Char(_)) {
                let function =
                    ResolvedFunction { def: &PRINTED, arg_types: vec![ty], result_type: DataType::Text };
                return Ok(self.folded(function, vec![value]));
            }
            value = self.shown_if_inet(value)?;
        }
        self.built_in_cast(value, &DataType::Text, CastContext::Explicit, at)
    }

    /// A value through a user's cast. `to` may have a modifier, or be a domain over the cast's target.
    pub(super) fn apply_cast(
        &mut self,
        cast: &CastDesc,
        value: Expr,
        to: &DataType,
        context: CastContext,
        at: u32,
    ) -> Result<Expr> {
        self.effects.note_use(cast.head.id);
        if let Some(findings) = &mut self.findings {
            findings.note_cast(cast);
        }
        let value = match &cast.function {
            None => {
                let text = self.printed_value(value, at)?;
                self.built_in_cast(text, &cast.to, CastContext::Explicit, at)?
            }
            Some(function) => {
                // A function may also take the target's modifier, and whether the cast was written.
                let count =
                    self.resolver.routines_named(&function.name()).first().map_or(1, |r| r.inputs().count());
                let modifier = Expr::Const(Datum::Int(i64::from(to.type_modifier())), DataType::Int4);
                let args = [value, modifier, Expr::bool(context == CastContext::Explicit)];
                let value = self.call_callee(function, args.into_iter().take(count).collect(), &[], at)?;
                // A function that takes the modifier fits the value itself. An assignment still checks its length.
                if count > 1 && context == CastContext::Explicit && self.ctx.snapshot.has(Gate::Sql6) {
                    return self.built_in_cast(value, &to.without_modifier(), context, at);
                }
                value
            }
        };
        // Only a written cast cuts a value to the target's length.
        let fitting = if context == CastContext::Explicit { context } else { CastContext::Assignment };
        self.built_in_cast(value, to, fitting, at)
    }

    /// What `lookup` finds once one of the arguments has gone through an implicit cast of a user's, with those arguments.
    pub(super) fn with_user_casts<T>(
        &mut self,
        args: &[Expr],
        at: u32,
        lookup: impl Fn(&[DataType]) -> Option<T>,
    ) -> Result<Option<(T, Vec<Expr>)>> {
        for (place, arg) in args.iter().enumerate() {
            let casts: Vec<_> = self
                .resolver
                .casts_from(&arg.ty())
                .filter(|c| c.context == CastContext::Implicit)
                .cloned()
                .collect();
            for cast in casts {
                let mut types: Vec<DataType> = args.iter().map(Expr::ty).collect();
                types[place] = cast.to.clone();
                if let Some(found) = lookup(&types) {
                    let mut args = args.to_vec();
                    args[place] = self.apply_cast(&cast, arg.clone(), &cast.to, CastContext::Implicit, at)?;
                    return Ok(Some((found, args)));
                }
            }
        }
        Ok(None)
    }
}
