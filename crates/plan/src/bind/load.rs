//! The one way to bind the stored text of a default, a check, an index expression or a trigger's condition.
//!
//! Such a text names users' functions, operators and types by marks, so a bare name in it means a built-in one,
//! whatever the search path is. Earlier releases have left some of users' names bare. A text that cannot be bound
//! without them is bound again with the search path, as those releases did.

use std::sync::Arc;

use meridian_catalog::{Authority, RoutineDesc};
use meridian_datum::{DataType, EvalContext, Formats, Result, lookup_function};
use sqlparser::ast;

use super::{Binder, Resolver};
use crate::parse::parse_definition;
use crate::planner::DEEP_STACK;

/// The users' objects that were passed over while a text was bound.
#[derive(Debug, Default)]
pub(super) struct Hidden {
    /// A bare name or a symbol could have meant one.
    any: bool,
    /// One takes the arguments of a call as they are, where the built-in function needs a cast. Every printer has
    /// shown such casts, so this text was stored as it was written, and meant the user's function.
    better: Option<Arc<RoutineDesc>>,
}

/// Parses a stored expression and runs `bind`, perhaps twice. `owner` owns the definition, if that is known.
pub(super) fn load<'a, B, T>(
    binder: &mut B,
    resolver: fn(&mut B) -> &mut Resolver<'a>,
    (text, owner): (&str, Option<&str>),
    mut bind: impl FnMut(&mut B, &ast::Expr) -> Result<T>,
) -> Result<T> {
    let (tree, is_deep) = parse_definition(text)?;
    let own = resolver(binder);
    let lender = own.ctx.unquoted_body.and(owner).map(str::to_owned);
    let outer = (
        std::mem::replace(&mut own.is_in_definition, true),
        std::mem::replace(&mut own.definition_owner, lender),
        std::mem::replace(&mut own.hides_users, true),
        own.hidden.take(),
    );
    let mut run = |binder: &mut B| match is_deep {
        true => stacker::maybe_grow(DEEP_STACK / 2, DEEP_STACK, || bind(binder, &tree)),
        false => bind(binder, &tree),
    };
    let mut bound = run(binder);
    let own = resolver(binder);
    let Hidden { any, better } = own.hidden.take();
    let is_meant = |routine: Arc<RoutineDesc>| {
        owner == Some(routine.head.owner.as_str())
            || Authority::of(own.ctx.snapshot, &routine.head.owner, own.ctx.database, true).is_superuser()
    };
    if bound.is_err() && any || better.is_some_and(is_meant) {
        own.hides_users = false;
        bound = run(binder);
    }
    let own = resolver(binder);
    (own.is_in_definition, own.definition_owner, own.hides_users, *own.hidden.get_mut()) = outer;
    bound
}

impl Binder<'_> {
    /// See [`load`].
    pub(crate) fn load<T>(
        &mut self,
        text: &str,
        owner: Option<&str>,
        bind: impl FnMut(&mut Self, &ast::Expr) -> Result<T>,
    ) -> Result<T> {
        load(self, |binder| &mut binder.resolver, (text, owner), bind)
    }

    /// Runs `bind` while bare names and symbols mean only built-in functions and operators.
    pub(super) fn among_built_ins<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.resolver.hides_users, true);
        let bound = bind(self);
        self.resolver.hides_users = outer;
        bound
    }
}

impl Resolver<'_> {
    /// The users' objects that a bare name may mean, of those that the search path has.
    pub(super) fn unless_hidden<T>(&self, found: Vec<T>) -> Vec<T> {
        if !self.hides_users || found.is_empty() {
            return found;
        }
        self.hidden.borrow_mut().any = true;
        Vec::new()
    }

    /// Notes a hidden function that takes arguments of these types better than the built-in one.
    pub(super) fn note_better_overload(&self, name: &str, types: impl Iterator<Item = DataType>) {
        if !self.hidden.borrow().any {
            return;
        }
        let types: Vec<DataType> = types.collect();
        let needs_cast = |(from, to): (&DataType, &DataType)| {
            *from != DataType::Unknown && *to != DataType::Record && !from.same_type(to)
        };
        if lookup_function(name, &types).is_ok_and(|own| types.iter().zip(&own.arg_types).any(needs_cast)) {
            let is_exact = |routine: &Arc<RoutineDesc>| {
                routine.inputs().map(|p| p.ty.base().oid()).eq(types.iter().map(DataType::oid))
            };
            let better = self.routines_on_path(name).into_iter().find(is_exact);
            let mut hidden = self.hidden.borrow_mut();
            hidden.better = hidden.better.take().or(better);
        }
    }

    /// `true` within the text of a view, a policy, a body without quotes or a loaded expression.
    pub(super) fn reads_stored_text(&self) -> bool {
        self.is_in_definition || self.stored.is_some() || self.own_body().and_then(|b| b.sql()).is_some()
    }

    /// The settings under which a literal of a stored text was printed, if the session's would read it otherwise.
    /// Times need none: they are printed in a form that all settings read alike.
    pub(super) fn printers_settings(&self, ty: &DataType) -> Option<EvalContext> {
        if !self.reads_stored_text() || !(ty.is_array() || ty.is_composite() || ty.pg_name() == "xml") {
            return None;
        }
        let formats = Formats { array_nulls: true, xml_is_document: false, ..*self.ctx.eval.formats };
        (formats != *self.ctx.eval.formats).then(|| {
            let mut eval = self.ctx.eval.within();
            eval.formats = meridian_datum::Observed::new(formats);
            eval
        })
    }
}
