//! Loads stored SQL. No other module parses a stored expression or query in order to bind it.
//!
//! Stored SQL names users' functions, operators and types by marks, so a bare name in it means a built-in one, whatever
//! the search path is. A descriptor holds it in one of two forms:
//!
//! - The [`Sql`] of a view, a policy or a publication lists what its marks refer to, and is bound without a search path.
//! - A default, a check, an index expression or a trigger's condition is a plain text. Earlier releases have left some
//!   of users' names bare there. A text that cannot be bound without them is bound again among the objects of its owner
//!   and of superusers, and only then by the search path.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_catalog::{Authority, Head, ObjectId, RoutineDesc, SchemaId, Sql, TableId};
use meridian_datum::{DataType, EvalContext, Formats, Result, SqlError, lookup_function};
use sqlparser::ast;

use super::{Binder, Resolver};
use crate::PlanContext;
use crate::parse::{ParsedStatement, parse_definition, parse_stored, too_complex};
use crate::planner::DEEP_STACK;

/// Views within views. Each takes as much stack as a subquery, and more.
const DEPTH_MAX: usize = 200;

/// What has to be left of the stack for views within others: less than a deep statement begins with.
const DEEP_STACK_MIN: usize = 32 << 20;

/// The functions and operators of users that a bare name or a symbol may mean.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UserNames {
    /// Those of the search path, as in any statement.
    OnPath,
    /// None.
    Hidden,
    /// See [`Resolver::at_home`].
    AtHome,
}

/// How expressions are matched with the keys of grouping sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SetKeys {
    /// As they are written.
    Written,
    /// The same, and that has failed.
    Missed,
    /// After inlining and merging. Earlier releases have stored queries that are valid only so.
    Simplified,
}

/// The users' objects that were passed over while a text was bound.
#[derive(Debug, Default)]
pub(super) struct Hidden {
    /// A bare name or a symbol could have meant one on the search path.
    any: bool,
    /// One takes the arguments of a call as they are, where the built-in function needs a cast. Every printer has
    /// shown such casts, so this text was stored as it was written, and meant the user's function.
    has_better: bool,
}

/// Parses a stored expression and runs `bind`, up to three times. `home` is the table or the object that has the
/// definition, unless that is being created or changed.
pub(super) fn load<'a, B, T>(
    binder: &mut B,
    resolver: fn(&mut B) -> &mut Resolver<'a>,
    (text, home): (&str, Option<ObjectId>),
    mut bind: impl FnMut(&mut B, &ast::Expr) -> Result<T>,
) -> Result<T> {
    let (tree, is_deep) = parse_definition(text)?;
    let own = resolver(binder);
    let outer = (
        std::mem::replace(&mut own.is_in_definition, true),
        std::mem::replace(&mut own.home, home),
        std::mem::replace(&mut own.user_names, UserNames::Hidden),
        own.hidden.take(),
    );
    let mut run = |binder: &mut B| match is_deep {
        true => stacker::maybe_grow(DEEP_STACK / 2, DEEP_STACK, || bind(binder, &tree)),
        false => bind(binder, &tree),
    };
    let mut bound = run(binder);
    let Hidden { any, has_better } = resolver(binder).hidden.take();
    if bound.is_err() || has_better {
        for (names, may_help) in [(UserNames::AtHome, home.is_some()), (UserNames::OnPath, any)] {
            if may_help {
                resolver(binder).user_names = names;
                bound = run(binder);
                if bound.is_ok() {
                    resolver(binder).has_guessed = true;
                    break;
                }
            }
        }
    }
    let own = resolver(binder);
    (own.is_in_definition, own.home, own.user_names, *own.hidden.get_mut()) = outer;
    bound
}

impl Binder<'_> {
    /// See [`load`].
    pub(crate) fn load<T>(
        &mut self,
        text: &str,
        home: Option<ObjectId>,
        bind: impl FnMut(&mut Self, &ast::Expr) -> Result<T>,
    ) -> Result<T> {
        load(self, |binder| &mut binder.resolver, (text, home), bind)
    }

    /// Binds a stored query, or parts of it, as parts of this statement. `bind` may run twice.
    pub(super) fn load_query<T>(
        &mut self,
        sql: &Sql,
        bind: impl FnMut(&mut Binder<'_>, &ast::Query) -> Result<T>,
    ) -> Result<T> {
        self.load_sql(sql, Sql::for_parser, bind)
    }

    /// The same for a condition.
    pub(super) fn load_condition<T>(
        &mut self,
        sql: &Sql,
        mut bind: impl FnMut(&mut Binder<'_>, &ast::Expr) -> Result<T>,
    ) -> Result<T> {
        let text = |sql: &Sql| format!("SELECT {}", sql.for_parser());
        self.load_sql(sql, text, |b, query| match &*query.body {
            ast::SetExpr::Select(select) => match select.projection.as_slice() {
                [ast::SelectItem::UnnamedExpr(e)] => bind(b, e),
                _ => Err(SqlError::internal("a stored expression is one")),
            },
            _ => Err(SqlError::internal("a stored expression is one")),
        })
    }

    fn load_sql<T>(
        &mut self,
        sql: &Sql,
        text: impl FnOnce(&Sql) -> String,
        mut bind: impl FnMut(&mut Binder<'_>, &ast::Query) -> Result<T>,
    ) -> Result<T> {
        let parse = || parse_stored(&text(sql)).map(Arc::new);
        let parsed: Arc<ParsedStatement> = sql.memo.get_or_make(parse)?;
        let is_deep = parsed.is_deep || self.nesting.view_depth() > 1;
        let has_room = || stacker::remaining_stack().is_some_and(|left| left >= DEEP_STACK_MIN);
        if self.nesting.view_depth() > DEPTH_MAX || is_deep && !has_room() {
            // The planner tries once more on a larger stack.
            return Err(too_complex());
        }
        let query = parsed.query().ok_or_else(|| SqlError::internal("a stored query is a query"))?;
        let ctx = PlanContext { search_path: &[], unquoted_body: None, param_types: &[], ..self.ctx.clone() };
        let mut set_keys = SetKeys::Written;
        loop {
            let mut inner = Binder::new(&ctx, &parsed.source);
            inner.resolver.stored = Some(sql.refs.as_slice().into());
            inner.clauses = &parsed.clauses;
            inner.names_xmin = super::update_mark::names_xmin(&parsed);
            inner.only_defines = self.only_defines;
            inner.set_keys = set_keys;
            inner.draft = std::mem::take(&mut self.draft);
            inner.nesting = self.nesting.for_stored_sql();
            inner.acting_as.clone_from(&self.acting_as);
            inner.invoker.clone_from(&self.invoker);
            let bound = bind(&mut inner, query);
            self.draft = inner.draft;
            if bound.is_ok() || inner.set_keys != SetKeys::Missed {
                self.effects.absorb(inner.effects);
                return bound;
            }
            set_keys = SetKeys::Simplified;
        }
    }

    /// Runs `bind` while bare names and symbols mean only built-in functions and operators.
    pub(super) fn among_built_ins<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.resolver.user_names, UserNames::Hidden);
        let bound = bind(self);
        self.resolver.user_names = outer;
        bound
    }
}

impl<'a> Resolver<'a> {
    /// The schemas in which a bare name of a relation, a type or a collation is looked for.
    ///
    /// CREATE has bound a body by number without a path, so it needs its caller's as little as a view does. A body that
    /// is stored as text, and the old definitions that a body uses, may need it. Built-in names come first there, and
    /// temporary ones last.
    pub(super) fn search_path(&self) -> Cow<'a, [String]> {
        if self.ctx.unquoted_body.is_none() {
            return Cow::Borrowed(self.ctx.search_path);
        }
        let mut path = vec!["pg_catalog".to_owned()];
        if self.own_body().and_then(|body| body.sql()).is_none() {
            path.extend(
                self.ctx.search_path.iter().filter(|s| *s != "pg_catalog" && *s != "pg_temp").cloned(),
            );
        }
        path.push("pg_temp".to_owned());
        Cow::Owned(path)
    }

    /// The owner and the schema of the definition that is being loaded, if they are known.
    pub(super) fn home(&self) -> Option<(&'a str, SchemaId)> {
        let (id, snapshot) = (self.home?, self.ctx.snapshot);
        match snapshot.table(TableId(id.0)) {
            Some(table) => Some((&table.owner, table.schema)),
            None => snapshot.object(id).map(|object| (object.head().owner.as_str(), object.head().schema)),
        }
    }

    /// `true` if the definition's owner or a superuser owns an object, so that no third role can have planted it.
    fn is_kin(&self, object: &Head) -> bool {
        self.home().is_some_and(|(owner, _)| owner == object.owner)
            || Authority::of(self.ctx.snapshot, &object.owner, self.ctx.database, true).is_superuser()
    }

    /// Of the objects with one name, those that an old text means whatever the search path is. They are
    /// [kin](Self::is_kin), and in the definition's schema, or else in `public`, or else all in one schema.
    pub(super) fn at_home<T>(&self, mut named: Vec<T>, head: fn(&T) -> &Head) -> Vec<T> {
        let snapshot = self.ctx.snapshot;
        let Some(own) = self.home().and_then(|(_, schema)| snapshot.schema_by_id(schema)) else {
            return Vec::new();
        };
        named.retain(|object| {
            let schema = snapshot.schema_by_id(head(object).schema);
            schema.is_some_and(|schema| schema.database == own.database && schema.id != SchemaId::TEMPORARY)
                && self.is_kin(head(object))
        });
        let schemas = || named.iter().map(|object| head(object).schema);
        let near = [Some(own.id), snapshot.schema(own.database, "public").map(|public| public.id)];
        let chosen = near.into_iter().flatten().find(|near| schemas().any(|schema| schema == *near));
        let chosen =
            chosen.or_else(|| schemas().next().filter(|first| schemas().all(|other| other == *first)));
        named.retain(|object| Some(head(object).schema) == chosen);
        named
    }

    /// The routines [at home](Self::at_home) that a bare name means. A built-in function hides one with its arguments.
    pub(super) fn routines_at_home(&self, name: &str) -> Vec<Arc<RoutineDesc>> {
        let (snapshot, (_, name)) = (self.ctx.snapshot, crate::parse::dotted::split(name));
        let named = snapshot.schemas().flat_map(|schema| snapshot.routines_in(schema.id, &name));
        let named = named.filter(|routine| !super::builtin::has_signature_of(routine));
        self.at_home(named.map(|routine| self.with_system_rows(routine)).collect(), |routine| &routine.head)
    }

    /// The users' objects that a bare name may mean, of those that the search path has.
    pub(super) fn unless_hidden<T>(&self, found: Vec<T>) -> Vec<T> {
        if self.user_names != UserNames::Hidden || found.is_empty() {
            return found;
        }
        self.hidden.borrow_mut().any = true;
        Vec::new()
    }

    /// Notes a hidden function that takes arguments of these types better than the built-in one.
    pub(super) fn note_better_overload(&self, name: &str, types: impl Iterator<Item = DataType>) {
        if self.user_names != UserNames::Hidden {
            return;
        }
        let is_beside = |(_, schema)| self.ctx.snapshot.routines_in(schema, name).next().is_some();
        if !self.hidden.borrow().any && !self.home().is_some_and(is_beside) {
            return;
        }
        let types: Vec<DataType> = types.collect();
        let needs_cast = |(from, to): (&DataType, &DataType)| {
            *from != DataType::Unknown && *to != DataType::Record && !from.same_type(to)
        };
        if lookup_function(name, &types).is_ok_and(|own| types.iter().zip(&own.arg_types).any(needs_cast)) {
            let is_exact = |routine: &Arc<RoutineDesc>| {
                routine.inputs().map(|p| p.ty.base().oid()).eq(types.iter().map(DataType::oid))
                    && self.is_kin(&routine.head)
            };
            let named =
                if self.home.is_some() { self.routines_at_home(name) } else { self.routines_on_path(name) };
            self.hidden.borrow_mut().has_better |= named.iter().any(is_exact);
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
