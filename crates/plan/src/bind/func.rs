//! Function calls: scalar functions, functions of the catalog, casts in the guise of calls; aggregates and window
//! functions are told apart here.

use meridian_catalog::{FUNCTION_MARK, ObjectId, extension_of};
use meridian_datum::{
    CastContext, Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, TimeType, Ty, Volatility, can_cast, is_ordered_set, lookup_function,
};
use meridian_introspection::lookup_catalog_function;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::arguments::{Named, has_parameters, in_order};
use super::expr::{Cx, position};
use super::extension::{extension_filling, extension_of_rows, is_overloaded_by_citext};
use super::json::makes_json;
use super::key_word_calls::{is_key_word, is_only_syntax};
use super::text::Choice;
use super::{At, Binder, Resolver, function_names, name_of, pos, position_of};
use crate::expr::Expr;
use crate::parse::VARIADIC;
use crate::parse::markers::whole_row;

/// The extension that has a function, which may be one of PostgreSQL's own as well.
pub(super) fn extension_with(function: &str) -> Option<&'static str> {
    match function {
        "gen_random_uuid" => Some("pgcrypto"),
        "pg_stat_statements_reset" => Some("pg_stat_statements"),
        other => {
            let of_rows = || extension_of_rows(other).or_else(|| extension_filling(other));
            extension_of(other).or_else(of_rows).map(|e| e.name)
        }
    }
}

fn no_such_function(parts: &[String], at: u32) -> SqlError {
    let message = format!("function {}() does not exist", parts.join("."));
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at)
}

/// A call with its name resolved.
pub(super) struct CallSyntax<'f> {
    pub(super) name: String,
    /// The name to look for among users' functions. It has `pg_catalog` in front if that was written or the name is a
    /// key word, so that none is found.
    pub(super) written: String,
    pub(super) args: Vec<&'f ast::Expr>,
    pub(super) star: bool,
    /// The names that arguments of a user's function were given.
    pub(super) names: Vec<Option<String>>,
    /// The last argument is an array of further ones.
    pub(super) variadic: bool,
    pub(super) distinct: bool,
    /// An aggregate that makes `json` makes `jsonb` instead if an argument is one.
    pub(super) follows_jsonb: bool,
    pub(super) order_by: &'f [ast::OrderByExpr],
    pub(super) within_group: &'f [ast::OrderByExpr],
    pub(super) filter: Option<&'f ast::Expr>,
    pub(super) over: Option<&'f ast::WindowType>,
    pub(super) position: u32,
}

impl CallSyntax<'_> {
    /// The name that an argument was given.
    pub(super) fn name_of_argument(&self, at: usize) -> Option<String> {
        self.names.get(at).cloned().flatten()
    }
}

/// `ROW(...)`, which is syntax and no name that can be quoted.
pub(super) fn is_row_constructor(f: &ast::Function) -> bool {
    let is_plain = f.over.is_none() && f.filter.is_none() && matches!(f.args, FunctionArguments::List(_));
    match f.name.0.as_slice() {
        [only] if is_plain => {
            only.as_ident().is_some_and(|i| i.quote_style.is_none() && i.value.eq_ignore_ascii_case("row"))
        }
        _ => false,
    }
}

impl Binder<'_> {
    /// The name of a function without its schema, if that is the schema of the function's extension.
    pub(super) fn of_extension<'p>(&self, parts: &'p [String]) -> Option<&'p String> {
        let [schema, name] = parts else { return None };
        self.resolver.is_of_extension(schema, name).then_some(name)
    }

    /// A call. Outside of an extension's schema, the names of its functions are free for those of users.
    pub(super) fn call_of<'f>(&self, f: &'f ast::Function) -> Result<CallSyntax<'f>> {
        let parts = function_names(&f.name)?;
        // A user's function of the same name has its own names of parameters.
        let is_users = || !self.resolver.routines_named(&crate::parse::dotted::join(&parts)).is_empty();
        let mut call = call_with_names(f, &is_users)?;
        let [schema, name] = parts.as_slice() else { return Ok(call) };
        if is_overloaded_by_citext(name) && self.of_extension(&parts).is_some() {
            call.name.clone_from(name);
            call.written = format!("pg_catalog.{name}");
        } else if schema != "pg_catalog"
            && extension_with(name).is_some()
            && self.of_extension(&parts).is_none()
        {
            call.name = crate::parse::dotted::join(&parts);
            call.written.clone_from(&call.name);
            if self.resolver.routines_on_path(&call.name).is_empty() {
                return Err(no_such_function(&parts, call.position));
            }
        } else if self.of_extension(&parts).is_some() && !super::table_function::is_set_returning(name) {
            // Users may overload the function in the extension's schema, which need not be on the path.
            let qualified = crate::parse::dotted::join(&parts);
            if !self.resolver.routines_on_path(&qualified).is_empty() {
                call.written = qualified;
            }
        }
        Ok(call)
    }

    /// `ROW(...)`, in which `t.*` stands for columns.
    pub(super) fn row(&mut self, args: &[&ast::Expr], cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let mut items = Vec::with_capacity(args.len());
        for e in args {
            let is_star = super::stars::is_table_star(e);
            let item = self.expr(e, cx)?;
            match super::row::unpacked(&item).filter(|_| is_star) {
                Some(columns) => items.extend_from_slice(columns),
                None if super::row::is_expanded(e) => {
                    items.extend(self.fields(&item, position(e))?.into_iter().map(|f| f.expr))
                }
                None => items.push(item),
            }
        }
        Ok(Expr::Row(items))
    }

    pub(super) fn function(&mut self, f: &ast::Function, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let at = position_of(&f.name);
        if let FunctionArguments::Subquery(q) = &f.args {
            let names = function_names(&f.name)?;
            if names.last().is_some_and(|n| n == "array") {
                return self.array_subquery(q, cx);
            }
            return Err(SqlError::unsupported("a query as the argument of a function").at(at));
        }
        if let Some(construct) = self.construct(f, cx)? {
            return Ok(construct);
        }
        if let Some(plain) = marked_rows(f) {
            return self.function(&plain, cx);
        }
        let mut call = self.call_of(f)?;
        self.note_shadow(&call.written);
        self.refuse_pending_call(&call.name).at(at)?;
        self.refuse_names(&call)?;
        if is_row_constructor(f) {
            return self.row(&call.args, cx);
        }
        // Without WITHIN GROUP or OVER, a name that needs one of them is free for users.
        let is_users = |b: &Self| !b.resolver.routines_named(&call.written).is_empty();
        if !call.within_group.is_empty() || is_ordered_set(&call.name) && !is_users(self) {
            let refused = |state, message: String| Err(SqlError::new(state, message).at(at));
            if call.within_group.is_empty() {
                let message = format!("WITHIN GROUP is required for ordered-set aggregate {}", call.name);
                return refused(SqlState::WRONG_OBJECT_TYPE, message);
            }
            if call.over.is_some() {
                let message = format!("OVER is not supported for ordered-set aggregate {}", call.name);
                return refused(SqlState::FEATURE_NOT_SUPPORTED, message);
            }
            return self.aggregate(&call, cx);
        }
        if let Some(over) = call.over {
            return self.window_function(&call, over, cx);
        }
        if call.name == "grouping" && !is_users(self) {
            return self.grouping(&call, cx);
        }
        if self.names_aggregate(&call.written) {
            self.chose(|| Choice::Aggregate);
            return self.aggregate(&call, cx);
        }
        if is_window_function(&call.name) && !is_users(self) {
            let message = format!("window function {} requires an OVER clause", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        if call.distinct || call.filter.is_some() {
            // A function that does not exist is reported as that.
            let mut plain = ast::Function { filter: None, ..f.clone() };
            if let FunctionArguments::List(list) = &mut plain.args {
                list.duplicate_treatment = None;
                list.clauses.clear();
            }
            if let Err(error) = self.function(&plain, cx)
                && error.state == SqlState::UNDEFINED_FUNCTION
            {
                return Err(error);
            }
        }
        if call.distinct {
            let message = format!("DISTINCT specified, but {} is not an aggregate function", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        if call.filter.is_some() {
            let message = format!("FILTER specified, but {} is not an aggregate function", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        if call.star {
            let message = format!("{}(*) specified, but {0} is not an aggregate function", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        if matches!(f.args, FunctionArguments::None)
            && let Some(e) = self.value_keyword(&call.name)?
        {
            return Ok(e);
        }
        if let Some(action) = self.merge_action(&call, cx, at)? {
            return Ok(action);
        }
        let bind_args = |b: &mut Self, cx: &mut Cx<'_, '_>| {
            let bind = |a: &&ast::Expr| Ok((b.expr(a, cx)?, position(a)));
            call.args.iter().map(bind).collect::<Result<Vec<_>>>()
        };
        let mut args = if call.name == "coalesce" && !is_users(self) {
            self.without_sets("COALESCE", cx, |b, cx| bind_args(b, cx))?
        } else {
            bind_args(self, cx)?
        };
        if self.gives_set(&call, &args).at(at)? {
            return self.set_returning(&call, args, cx);
        }
        if call.name == "row_to_json"
            && let (Some(written), Some((value, _))) = (call.args.first(), args.first_mut())
            && let Some(row) = self.row_around(written, value, cx.scope)
        {
            *value = row;
        }
        if is_only_syntax(&call.name)
            && let Some(e) = self.routine_call(&call, &args)?
        {
            return Ok(e);
        }
        if let ("nullif", [value, _]) = (call.name.as_str(), call.args.as_slice()) {
            self.refuse_operator_of(self.domain_of(value), "=").at(at)?;
        }
        if matches!(call.name.as_str(), "coalesce" | "nullif" | "greatest" | "least") {
            return self
                .conditional(&call.name, args, at)?
                .ok_or_else(|| SqlError::internal("a conditional"));
        }
        if let ("pg_typeof", [value]) = (call.name.as_str(), call.args.as_slice())
            && let Some(domain) = self.domain_of(value)
        {
            let oid = domain.oid();
            return self.typeof_call(args.swap_remove(0).0, oid);
        }
        if let Some(e) = self.stamps_call(&call, &args, cx.scope)? {
            return Ok(e);
        }
        super::params::drop_out_placeholders(&mut args, &mut call.names);
        // `current_timestamp(3)`, which is no function.
        if let Some(rounded) = rounded_now(&call.name)
            && let [(Expr::Const(Datum::Int(digits @ 0..), _), _)] = args.as_slice()
            && let Some(now) = self.value_keyword(&call.name)?
        {
            let to = DataType::Rounded(rounded, (*digits).min(6) as u8);
            if call.name == "current_time" {
                let moment = self.call_named("now", Vec::new(), at)?;
                let moment = self.coerce(moment, &to, CastContext::Explicit, at)?;
                return self.coerce(moment, &now.ty(), CastContext::Explicit, at);
            }
            let now = self.coerce(now, &to, CastContext::Explicit, at)?;
            self.declare_result(&to);
            return Ok(now);
        }
        if let Some(e) = self.routine_call(&call, &args)? {
            return Ok(e);
        }
        if call.names.iter().any(Option::is_some) {
            let shown: Vec<String> = (0..args.len())
                .map(|i| {
                    let ty = args[i].0.ty().without_modifier();
                    call.name_of_argument(i).map_or_else(|| ty.to_string(), |name| format!("{name} => {ty}"))
                })
                .collect();
            self.refuse_spanner_options(&call, &shown)?;
            let message = format!("function {}({}) does not exist", call.name, shown.join(", "));
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
                .with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
                .at(at));
        }
        if let Some(function) = meridian_datum::func::populating(&call.name) {
            if cx.functions.is_none() {
                self.check_stored_call(&format!("{} outside of a select list", call.name), at)?;
            }
            return self.populated_row(function, args, at);
        }
        if call.variadic {
            return self.variadic_call(&call.name, args.into_iter().map(|(a, _)| a).collect(), at);
        }
        // The error of a cast such as `regclass('x')` is about the literal.
        let at = match args.as_slice() {
            [(Expr::Const(_, DataType::Unknown), own)] if DataType::from_name(&call.name).is_some() => *own,
            _ => at,
        };
        self.call_named(&call.name, args.into_iter().map(|(a, _)| a).collect(), at)
    }

    /// Calls a function by name.
    pub(super) fn call_named(&mut self, name: &str, args: Vec<Expr>, at: u32) -> Result<Expr> {
        if makes_json(name) {
            return self.json_call(name, args, at);
        }
        if let ("pg_typeof", [value]) = (name, args.as_slice()) {
            return self.typeof_call(value.clone(), value.ty().oid());
        }
        if let ("pg_collation_for", [value]) = (name, args.as_slice()) {
            let collation = self.collation_for(value)?;
            return self.after_computing(value.clone(), collation);
        }
        if let Some(size) = super::builtin::fixed_size(name, &args) {
            return Ok(size);
        }
        if let Some(call) = self.populate_test(name, &args, at)? {
            return Ok(call);
        }
        if let Some(call) = self.xml_helper(name, &args, at)? {
            return Ok(call);
        }
        if let Some(call) = self.hstore_call(name, &args, at)? {
            return Ok(call);
        }
        if matches!(name, "enum_first" | "enum_last" | "enum_range") {
            return self.enum_function(name, args, at);
        }
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        self.check_newer_function(name, &types).at(at)?;
        if name == "to_ascii" {
            self.check_stored_call("function to_ascii", at)?;
        }
        self.check_xmin_argument(name, &args, at)?;
        if let Some((function, arg_types)) = lookup_catalog_function(name, &types) {
            let fits = |(from, to): (&DataType, &DataType)| {
                [from, to].contains(&&DataType::Unknown) || can_cast(from, to, CastContext::Assignment)
            };
            if !types.iter().zip(&arg_types).all(fits) {
                return Err(super::user_type::no_function(name, &types).at(at));
            }
            let mut cast = Vec::with_capacity(args.len());
            for (a, t) in args.into_iter().zip(&arg_types) {
                cast.push(if *t == DataType::Unknown {
                    self.settle(a)?
                } else {
                    self.coerce(a, t, CastContext::Assignment, at)?
                });
            }
            let function = self.on_large_objects(function, &cast);
            cast.extend(self.draw_of_id(function));
            self.effects.has_effects |= function.is_volatile();
            if function.is_about_sequences()
                && let Some(Expr::Const(Datum::Int(oid), _)) = cast.first()
            {
                let id = ObjectId(*oid as u32);
                self.effects.note_use(id);
                if self.ctx.snapshot.is_elsewhere(id.0, self.ctx.database) {
                    let message = format!("relation with OID {} does not exist", id.0);
                    return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message).at(at));
                }
                if self.ctx.snapshot.sequence(id).is_some() {
                    use meridian_catalog::Privileges;
                    use meridian_introspection::CatalogFunction;
                    let wanted = match function {
                        CatalogFunction::SetValue => Privileges::UPDATE,
                        CatalogFunction::NextValue => Privileges::USAGE.and(Privileges::UPDATE),
                        _ => Privileges::USAGE.and(Privileges::SELECT),
                    };
                    self.effects.needs.push(crate::needs::Need::On(id, wanted));
                }
            }
            return Ok(Expr::Session { function, args: cast });
        }
        if let Some(range) = self.constructed_range(name) {
            self.chose(|| Choice::Range(range.clone()));
            return self.construct_range(&range, args, at);
        }
        if name == "unique_rowid" && types.is_empty() {
            let function =
                ResolvedFunction { def: &UNIQUE_ROWID, arg_types: Vec::new(), result_type: DataType::Int8 };
            return self.call(function, args, at);
        }
        // As an overload of `age`, this would make `age('2000-01-01')` ambiguous.
        if name == "age" && matches!(types.as_slice(), [ty] if ty.pg_name() == "xid") {
            return self.call_named("mxid_age", args, at);
        }
        // A type's name around a literal is a cast, although a function of that name may convert other types.
        if let [literal @ Expr::Const(_, DataType::Unknown)] = args.as_slice()
            && let Some(to) = DataType::from_name(name)
                .filter(|ty| ty.pg_name() == name && self.resolver.has_type(ty, None))
        {
            self.chose(|| Choice::Cast(to.clone()));
            return self.coerce(literal.clone(), &to, CastContext::Explicit, at);
        }
        // Otherwise `date(day)` would go through the session's time zone, and could not be indexed.
        if name == "date" && types == [DataType::Date] {
            return Ok(args.into_iter().next().expect("there is one"));
        }
        match lookup_function(name, &types) {
            Ok(function) if name == "set_limit" && self.has_function(function.def) => {
                self.set_limit(args, at)
            }
            Ok(function) if name == super::system_column::TID_COMPARE => {
                let call = self.call(function, args, at)?;
                self.ranked_by_pages(call, None)
            }
            Ok(function) => self.call(function, args, at),
            Err(e) => {
                if let Some(call) = self.spanner_function(name, &args, at)? {
                    return Ok(call);
                }
                if let Some(call) = self.operator_function(name, &args, at)? {
                    return Ok(call);
                }
                if let Some((function, args)) =
                    self.with_user_casts(&args, at, |types| lookup_function(name, types).ok())?
                {
                    return self.call(function, args, at);
                }
                // `name(row)` is `(row).name`.
                if let [row] = args.as_slice()
                    && row.ty().fields().iter().any(|field| field.name == name)
                {
                    self.chose(|| Choice::Field(row.ty()));
                    return self.field(row.clone(), name, at);
                }
                // `int4(x)` and `text(x)` are casts.
                // As the name of a function, `char` is not the key word.
                let to = DataType::from_name(if name == "char" { "\"char\"" } else { name });
                let to = to.filter(|ty| self.resolver.has_type(ty, None));
                let of_user = || {
                    self.resolver.user_type(&[name.to_owned()]).ok().flatten().filter(|ty| !ty.is_composite())
                };
                let to = to.or_else(of_user);
                if let ([_], Some(to)) = (args.as_slice(), to) {
                    let arg = args.into_iter().next().expect("one");
                    // The name of a user's type may change, so it is stored as a cast.
                    if to.user_type().is_some() {
                        self.chose(|| Choice::Cast(to.clone()));
                    }
                    let value = self.coerce(arg, &to.without_modifier(), CastContext::Explicit, at)?;
                    self.declare_result(&to);
                    return self.collated_as(value, &to);
                }
                self.call_defined_in_sql(name, &args, at)?.ok_or_else(|| e.at(at))
            }
        }
    }

    /// `CURRENT_DATE` and its kin, which are calls without parentheses.
    pub(super) fn value_keyword(&mut self, name: &str) -> Result<Option<Expr>> {
        let now_as = |b: &mut Self, to: &DataType| -> Result<Option<Expr>> {
            let now = b.call_named("now", Vec::new(), 0)?;
            b.coerce(now, to, CastContext::Explicit, 0).map(Some)
        };
        match name {
            "current_timestamp" => self.call_named("now", Vec::new(), 0).map(Some),
            "current_date" => now_as(self, &DataType::Date),
            "localtimestamp" => now_as(self, &DataType::Timestamp),
            "localtime" => now_as(self, &DataType::Time),
            "current_time" => now_as(self, &DataType::from_name("timetz").expect("a built-in type")),
            "current_user" | "session_user" | "current_role" | "user" => self
                .call_named(if name == "session_user" { name } else { "current_user" }, Vec::new(), 0)
                .map(Some),
            "current_catalog" => self.call_named("current_database", Vec::new(), 0).map(Some),
            "current_schema" => self.call_named("current_schema", Vec::new(), 0).map(Some),
            _ => Ok(None),
        }
    }

    /// Casts between texts and object identifiers that need the catalog. `None`: an ordinary cast.
    pub(super) fn reg_cast(&mut self, expr: &Expr, from: &DataType, to: &DataType) -> Result<Option<Expr>> {
        let named = |t: &DataType| t.is_oid_like() && *t != DataType::Oid;
        if let (Expr::Const(Datum::Text(name), _), DataType::Plain(_)) = (expr, to)
            && to.names_objects()
            && let Ok(value) = self.resolver.reg_literal(name, to)
        {
            return Ok(Some(Expr::Const(value, to.clone())));
        }
        if from.is_string() && named(to) {
            // Only a literal without a type is looked up while binding. A text is looked up at each evaluation.
            let function = meridian_introspection::reg_input(to);
            return Ok(Some(Expr::Session { function, args: vec![expr.clone()] }));
        }
        if named(from) && to.is_string() {
            let function = meridian_introspection::reg_output(from);
            return Ok(Some(Expr::Session { function, args: vec![expr.clone()] }));
        }
        Ok(None)
    }
}

impl Resolver<'_> {
    /// `true` if an extension in this schema has a function of this name.
    pub(super) fn is_of_extension(&self, schema: &str, name: &str) -> bool {
        let snapshot = self.ctx.snapshot;
        // Users give these names to their own functions, too, which are then meant.
        let overloading = || {
            let qualified = crate::parse::dotted::join(&[schema.to_owned(), name.to_owned()]);
            self.routines_on_path(&qualified).is_empty().then_some("citext")
        };
        let home = || {
            let extension =
                if is_overloaded_by_citext(name) { overloading()? } else { extension_with(name)? };
            let made = snapshot.database(self.ctx.database)?.notes.extensions.get(extension)?;
            snapshot.schema_by_id(*made)
        };
        home().is_some_and(|home| home.name == schema)
    }

    /// A name of the catalog as its oid: `'t'::regclass`. PostgreSQL looks literals up while parsing, and so the plan
    /// depends on the catalog's version, which every cached plan is checked against.
    pub(super) fn reg_literal(&self, text: &str, to: &DataType) -> Result<Datum> {
        meridian_introspection::parse_reg(
            self.ctx.snapshot,
            self.ctx.database,
            &self.search_path(),
            (self.ctx.user, self.ctx.is_unlisted),
            text,
            to,
        )
        .map_err(|e| meridian_introspection::in_version(e, text, to, self.ctx.postgres_version()))
        .inspect(|oid| self.note_named(meridian_catalog::ObjectId(*oid)))
        .map(|oid| meridian_datum::plain::text_search::naming(oid, to))
        .inspect(|value| {
            self.note_lookup(|known| known.objects.extend([((text.to_owned(), to.oid()), value.clone())]));
        })
    }
}

/// What an INSERT gives the hidden key of a table.
pub(super) fn next_row_id() -> Expr {
    static NEXT_ROW_ID: FunctionDef = FunctionDef {
        name: "unique_rowid",
        args: &[],
        variadic: false,
        result: Ty::Int8,
        strict: false,
        volatility: Volatility::Volatile,
        eval: Code::Plain(|ctx, _| Ok(Datum::Int(ctx.next_row_id()))),
        kernel: None,
        extension: "",
    };
    let function = ResolvedFunction { def: &NEXT_ROW_ID, arg_types: Vec::new(), result_type: DataType::Int8 };
    Expr::Call { function: std::sync::Arc::new(function), args: Vec::new() }
}

/// `unique_rowid()`: the default of random serial and identity columns. Random, so that the rows of
/// parallel writers spread over a table's shards; 63 bits, so that a second drawing of a number is not to be expected.
static UNIQUE_ROWID: FunctionDef = FunctionDef {
    name: "unique_rowid",
    args: &[],
    variadic: false,
    result: Ty::Int8,
    strict: false,
    volatility: Volatility::Volatile,
    eval: Code::Plain(unique_rowid),
    kernel: None,
    extension: "",
};

fn unique_rowid(ctx: &EvalContext, _args: &[Datum]) -> Result<Datum> {
    Ok(Datum::Int((ctx.next_random() >> 1) as i64))
}

/// The call with each argument `t.*` marked as a whole row, if it has any. In `ROW(t.*, 1)` its columns come in its place.
pub(super) fn marked_rows(f: &ast::Function) -> Option<ast::Function> {
    let FunctionArguments::List(list) = &f.args else { return None };
    let is_star = |a: &FunctionArg| matches!(a, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_)));
    if !list.args.iter().any(is_star) {
        return None;
    }
    let mut marked = f.clone();
    let FunctionArguments::List(list) = &mut marked.args else { return None };
    for argument in &mut list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) = argument else { continue };
        let mut parts: Vec<ast::Ident> = name.0.iter().filter_map(|part| part.as_ident()).cloned().collect();
        parts.push(whole_row());
        *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::CompoundIdentifier(parts)));
    }
    Some(marked)
}

/// Key words for the present time that take a number of digits.
fn rounded_now(name: &str) -> Option<TimeType> {
    Some(match name {
        "current_timestamp" | "current_time" => TimeType::TimestampTz,
        "localtimestamp" => TimeType::Timestamp,
        "localtime" => TimeType::Time,
        _ => return None,
    })
}

/// The parts of a call that have a meaning; others are refused.
pub(super) fn call_syntax(f: &ast::Function) -> Result<CallSyntax<'_>> {
    call_with_names(f, &|| false)
}

/// Like [`call_syntax`]. The named arguments of a user's function stay in their written order.
pub(super) fn call_with_names<'f>(
    f: &'f ast::Function,
    is_users: &dyn Fn() -> bool,
) -> Result<CallSyntax<'f>> {
    let at = position_of(&f.name);
    let parts = function_names(&f.name)?;
    let name = match parts.as_slice() {
        [s, n] if s == "pg_catalog" => n.clone(),
        [s, n] if s == "meridian" => format!("meridian.{n}"),
        // The binder knows whether it is in that schema.
        [_, n] if extension_with(n).is_some() => n.clone(),
        _ => crate::parse::dotted::join(&parts),
    };
    let name = name.strip_prefix(FUNCTION_MARK).map_or_else(|| name.clone(), str::to_owned);
    if !matches!(f.parameters, FunctionArguments::None) || f.uses_odbc_syntax {
        return Err(SqlError::unsupported("a parametric function").at(at));
    }
    if f.null_treatment.is_some() {
        return Err(SqlError::unsupported("IGNORE NULLS").at(at));
    }
    let mut call = CallSyntax {
        written: match parts.len() == 2 && parts[0] == "pg_catalog" || is_key_word(&f.name) {
            true => format!("pg_catalog.{name}"),
            false => name.clone(),
        },
        name,
        args: Vec::new(),
        names: Vec::new(),
        star: false,
        variadic: false,
        distinct: false,
        follows_jsonb: false,
        order_by: &[],
        within_group: &f.within_group,
        filter: f.filter.as_deref(),
        over: f.over.as_ref(),
        position: at,
    };
    if let FunctionArguments::List(list) = &f.args {
        call.distinct = matches!(list.duplicate_treatment, Some(ast::DuplicateTreatment::Distinct));
        let mut args: Vec<Named<'_>> = Vec::with_capacity(list.args.len());
        for a in &list.args {
            match a {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Prefixed { prefix, value }))
                    if prefix.value == VARIADIC =>
                {
                    call.variadic = true;
                    args.push((None, &**value));
                }
                FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) => args.push((None, e)),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => call.star = true,
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(e), .. }
                | FunctionArg::ExprNamed {
                    name: ast::Expr::Identifier(name),
                    arg: FunctionArgExpr::Expr(e),
                    ..
                } => {
                    let (value, is_variadic) = super::arguments::without_variadic(vec![e]);
                    call.variadic |= is_variadic;
                    args.push((Some((name_of(name), pos(name.span))), value[0]));
                }
                _ => return Err(SqlError::unsupported("this form of argument").at(at)),
            }
        }
        if args.iter().all(|(name, _)| name.is_none()) || has_parameters(&call.name) && !is_users() {
            call.args = in_order(&call.name, args, at)?;
        } else {
            // Which place they have, the user's function tells.
            for (name, e) in args {
                if name.is_none() && call.names.iter().any(Option::is_some) {
                    let message = "positional argument cannot follow named argument";
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position(e)));
                }
                call.names.push(name.map(|(name, _)| name));
                call.args.push(e);
            }
        }
        for clause in &list.clauses {
            match clause {
                ast::FunctionArgumentClause::OrderBy(keys) => call.order_by = keys,
                other => return Err(SqlError::unsupported(format!("argument clause {other}")).at(at)),
            }
        }
    }
    Ok(call)
}

/// Functions that exist only with OVER.
pub(super) fn is_window_function(name: &str) -> bool {
    matches!(
        name,
        "row_number"
            | "rank"
            | "dense_rank"
            | "percent_rank"
            | "cume_dist"
            | "ntile"
            | "lag"
            | "lead"
            | "first_value"
            | "last_value"
            | "nth_value"
    )
}
