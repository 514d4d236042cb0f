//! Functions and procedures that users write: which one a call means.

use std::sync::Arc;

use meridian_catalog::{
    Callee, CatalogSnapshot, Mode, Object, Parameter, Privileges, Returns, RoutineDesc, RoutineVolatility,
    SchemaId,
};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, lookup_aggregate, lookup_function};
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::func::CallSyntax;
use super::overload::{Fit, assume_like_others, drop_hidden, fit, prefer_for_literals};
use super::polymorphic::is_polymorphic;
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::text::Choice;
use super::{At, Binder, Resolver};
use crate::expr::Expr;
use crate::needs::Need;
use crate::parse::dotted;
use crate::physical::SetFunction;
use crate::routine::{Routine, Variables, labelled_row};
use crate::session::SessionStatement;

/// See [`Routine::record_types`].
fn record_types(routine: &Routine, args: &[Expr]) -> Vec<(String, DataType)> {
    let records = routine.desc.inputs().zip(args).filter(|(p, _)| p.ty == DataType::Record);
    records
        .filter_map(|(p, argument)| Some((p.name.clone(), super::row::described_type(argument)?)))
        .collect()
}

/// The names of a routine's variables, as if they were columns around the statement.
pub(crate) fn variables_scope(variables: &Variables) -> FromScope {
    let mut scope = FromScope::default();
    let mut index = 0;
    for row in &variables.0 {
        let mut columns = Vec::with_capacity(row.values.len());
        for (at, v) in row.values.iter().enumerate() {
            let expr = Expr::Param { index, ty: v.ty.of_values() };
            index += 1;
            let column =
                ScopeColumn { name: v.name.clone(), expr, hidden: row.hidden.contains(&at), origin: (0, 0) };
            if v.is_bare {
                scope.columns.push((column.clone(), scope.tables.len()));
            }
            columns.push(column);
        }
        columns.extend(row.record.as_ref().and_then(|record| super::row::variable_type(record.ty.as_ref()?)));
        scope.tables.push(ScopeTable {
            alias: row.name.clone(),
            schema: None,
            columns,
            invisible: false,
            is_optional: row.is_absent,
        });
    }
    scope
}

/// `f(integer, text)`
fn shown_call(name: &str, given: &[(Option<String>, DataType)]) -> String {
    let types: Vec<String> = given.iter().map(|(_, ty)| ty.without_modifier().to_string()).collect();
    format!("{name}({})", types.join(", "))
}

/// Named arguments come last, each once.
fn check_names(given: &[(Option<String>, DataType)]) -> Result<()> {
    let first = given.iter().position(|(name, _)| name.is_some()).unwrap_or(given.len());
    for (at, (name, _)) in given.iter().enumerate().skip(first) {
        let message = match name {
            None => "positional argument cannot follow named argument".to_owned(),
            Some(own) if given[..at].iter().any(|(other, _)| other == name) => {
                format!("argument name \"{own}\" used more than once")
            }
            Some(_) => continue,
        };
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    Ok(())
}

/// `true` if `f(VARIADIC ARRAY[a, b])` and `f(a, b)` are one call for a variadic parameter of this type. `ARRAY` makes
/// dimensions of arrays, and a whole array gets the collations of its domain or of its anonymous rows.
pub(super) fn is_plain_list(snapshot: &CatalogSnapshot, ty: &DataType) -> bool {
    let DataType::Array(element) = ty else { return false };
    let base = element.base();
    base.element().is_none()
        && !super::row::is_record(&base)
        && snapshot.type_collation(element) == snapshot.type_collation(&base)
}

/// A procedure as CALL sees it: its OUT parameters take arguments, which are matched but not evaluated.
fn with_placeholders(desc: &Arc<RoutineDesc>) -> Arc<RoutineDesc> {
    if !desc.is_procedure || desc.parameters.iter().all(|p| p.mode != Mode::Out) {
        return desc.clone();
    }
    let mut called = RoutineDesc::clone(desc);
    called.parameters.iter_mut().filter(|p| p.mode == Mode::Out).for_each(|p| p.mode = Mode::InOut);
    Arc::new(called)
}

impl Binder<'_> {
    /// A value over a routine's variables.
    pub(crate) fn value(&mut self, e: &ast::Expr, variables: &Variables) -> Result<Expr> {
        let scope = Scope { from: variables_scope(variables), ..Scope::default() };
        self.typed_expr(e, &mut Cx::new(&scope, Clause::Select))
    }

    /// The record that a routine keeps for a named parameter of a row type. Assignments change only that record.
    pub(super) fn row_parameter(&mut self, index: usize) -> Option<Expr> {
        let variables = self.ctx.variables;
        let level = variables.0.first()?;
        let parameter =
            level.values.get(index).filter(|v| v.ty == DataType::Record || v.ty.is_composite())?;
        let hidden = labelled_row(&level.name, &parameter.name);
        let at = variables.0.iter().position(|row| {
            row.record.as_ref().is_some_and(|record| record.block == level.name)
                && (row.name == parameter.name || *row.name == *hidden)
        })?;
        Some(self.row_value(&variables_scope(variables).tables[at]))
    }

    /// The fields of a `ROW(...)`, with their types.
    pub(crate) fn fields_of_row(&self, value: &Expr) -> Result<Option<DataType>> {
        let settled = |field: meridian_datum::Field| match field.ty {
            DataType::Unknown => meridian_datum::Field { ty: DataType::Text, ..field },
            _ => field,
        };
        Ok(self
            .record_fields(value)?
            .map(|fields| super::row::anonymous(fields.into_iter().map(settled).collect())))
    }

    /// An argument for a parameter of type `record`. It carries its type, because the body names its fields.
    pub(super) fn with_row_type(&mut self, value: Expr, at: u32) -> Result<Expr> {
        let ty = self.fields_of_row(&value)?.unwrap_or_else(|| value.ty());
        let value = self.coerce(value, &DataType::Record, CastContext::Implicit, at)?;
        Ok(if ty.is_composite() { super::row::described(value, ty) } else { value })
    }

    /// Whether a user's function of this name yields rows.
    pub(super) fn yields_rows(&self, name: &str) -> bool {
        self.resolver.routines_named(name).iter().any(|r| r.returns_set)
    }

    /// Resolves a call to a routine, and records the dependency and the EXECUTE privilege that it needs.
    pub(super) fn find_routine(
        &mut self,
        name: &str,
        given: &[(Option<String>, DataType)],
        is_variadic: bool,
        is_call: bool,
        at: u32,
    ) -> Result<Option<Routine>> {
        if self.resolver.stored.is_none() {
            check_names(given).at(at)?;
        }
        let chosen = match is_call {
            true => self.resolver.chosen_procedure(name, given, is_variadic).transpose(),
            false => None,
        };
        // Earlier releases also took a CALL without arguments for its OUT parameters.
        let chosen =
            chosen.or_else(|| self.resolver.chosen_routine(name, given, is_variadic).transpose()).transpose();
        let Some(mut desc) = chosen.at(at)? else { return Ok(None) };
        if is_variadic && given.iter().any(|(name, _)| name.is_some()) {
            self.check_stored_call("VARIADIC before a named argument", at)?;
        }
        if !is_call && let Some(made) = self.made_with_defaults(desc.head.id, given, is_variadic)? {
            desc = made;
        }
        if dotted::split(name).0.is_none() && Callee::marked(name).is_none() {
            self.resolver.check_trust("function", &desc.head).at(at)?;
        }
        let shown = || shown_call(name, given);
        if desc.is_procedure != is_call {
            let (message, hint) = if is_call {
                (format!("{} is not a procedure", shown()), "To call a function, use SELECT.")
            } else {
                (format!("{} is a procedure", shown()), "To call a procedure, use CALL.")
            };
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint(hint).at(at));
        }
        if matches!(desc.returns, Returns::Trigger | Returns::EventTrigger) {
            let message = "trigger functions can only be called as triggers";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        }
        self.effects.note_use(desc.head.id);
        self.chose(|| Choice::Routine(desc.clone()));
        self.effects.needs.push(Need::On(desc.head.id, Privileges::EXECUTE));
        if desc.is_definer {
            self.effects.needs.push(Need::Lookup);
        }
        self.effects.calls_routine = true;
        self.effects.calls_volatile |= desc.volatility == RoutineVolatility::Volatile;
        let row = match desc.returns {
            Returns::RowOf(id) => {
                self.effects.note_type(id);
                Some(
                    self.ctx
                        .snapshot
                        .user_type(id.0)
                        .ok_or_else(|| SqlError::internal("a function's table is gone"))?,
                )
            }
            _ => None,
        };
        let mut routine = Routine::new(desc, row);
        if super::row::is_record(&routine.result) && routine.columns.iter().any(|(_, ty)| ty.is_domain()) {
            // The row of OUT parameters has their base types, and the collations of their domains.
            let field = |(name, ty): &(Arc<str>, DataType)| meridian_datum::Field {
                collation: Some(self.ctx.snapshot.type_collation(ty))
                    .filter(|oid| ty.is_domain() && *oid != 0),
                ..meridian_datum::Field::new(&**name, ty.of_values())
            };
            routine.result = super::row::anonymous(routine.columns.iter().map(field).collect());
        }
        Ok(Some(routine))
    }

    /// The arguments of a call as the routine takes them: one for each parameter that goes in.
    pub(super) fn routine_arguments(
        &mut self,
        routine: &Routine,
        given: Vec<(Option<String>, Expr)>,
        is_variadic: bool,
        at: u32,
    ) -> Result<Vec<Expr>> {
        let inputs: Vec<&Parameter> = routine.desc.inputs().collect();
        let mut places: Vec<Option<Expr>> = vec![None; inputs.len()];
        let mut rest = Vec::new();
        for (i, (name, value)) in given.into_iter().enumerate() {
            let place = match &name {
                Some(name) => inputs.iter().position(|p| p.name == *name).expect("the call fits"),
                None => i,
            };
            let list = inputs.last().filter(|p| p.mode == Mode::Variadic && place + 1 >= inputs.len());
            match (list, value) {
                (Some(_), value) if !is_variadic => rest.push(value),
                // Both spellings give one expression, so that a statement's call matches that of an index.
                (Some(list), Expr::Array { elements, .. })
                    if is_plain_list(self.ctx.snapshot, &list.ty)
                        && !elements.is_empty()
                        && elements.iter().all(|e| !e.ty().is_array()) =>
                {
                    rest = elements;
                }
                (_, value) => places[place] = Some(value),
            }
        }
        let mut args = Vec::with_capacity(inputs.len());
        let last = inputs.len().saturating_sub(1);
        let declared = match self.ctx.snapshot.object(routine.desc.head.id) {
            Some(Object::Routine(declared)) => declared.clone(),
            _ => routine.desc.clone(),
        };
        // A polymorphic parameter has the domain of its typed arguments, which may be the NULLs of an outer join.
        let wanted = |parameter: &Parameter, ty: &DataType, value: &Expr| {
            let place = routine.desc.parameters.iter().position(|p| std::ptr::eq(p, parameter));
            let is_found = place.is_some_and(|at| declared.parameters[at].ty.polymorphic().is_some());
            if is_found && ty.is_domain() && value.ty() != DataType::Unknown {
                ty.of_values()
            } else {
                ty.clone()
            }
        };
        for (i, (parameter, value)) in inputs.iter().copied().zip(places).enumerate() {
            if i == last && !rest.is_empty() {
                let element = parameter.ty.element().unwrap_or(DataType::Text);
                let elements = std::mem::take(&mut rest).into_iter();
                let elements = elements.map(|e| {
                    let to = wanted(parameter, &element, &e);
                    self.coerce(e, &to, CastContext::Implicit, at)
                });
                args.push(Expr::Array {
                    elements: elements.collect::<Result<_>>()?,
                    ty: parameter.ty.clone(),
                });
                continue;
            }
            let value = match (value, &parameter.default) {
                (Some(value), _) => value,
                (None, Some(text)) => {
                    let default = self.load(text, Some(routine.desc.head.id), |b, e| {
                        b.expr(e, &mut Cx::new(&Scope::default(), Clause::Default))
                    })?;
                    let to = wanted(parameter, &parameter.ty, &default).of_values();
                    self.coerce(default, &to, CastContext::Assignment, at)?
                }
                (None, None) => Expr::null(parameter.ty.clone()),
            };
            let to = wanted(parameter, &parameter.ty, &value);
            let value = match to {
                DataType::Record => self.with_row_type(value, at)?,
                _ => self.coerce(value, &to, CastContext::Implicit, at)?,
            };
            let value = self.with_own_collations(value)?;
            args.push(self.collated_as(value, &parameter.ty)?);
        }
        Ok(args)
    }

    /// A call in an expression, if it is one of a user's function.
    pub(super) fn routine_call(
        &mut self,
        call: &CallSyntax<'_>,
        args: &[(Expr, u32)],
    ) -> Result<Option<Expr>> {
        if self.resolver.routines_named(&call.written).is_empty() {
            self.resolver.note_better_overload(&call.written, args.iter().map(|(a, _)| a.ty()));
            return Ok(None);
        }
        let given = args.iter().enumerate().map(|(i, (a, _))| (call.name_of_argument(i), a.clone()));
        let domains: Vec<_> = call.args.iter().map(|arg| self.domain_of(arg)).collect();
        let called = self.function_over_domains(
            &call.written,
            given.collect(),
            &domains,
            call.variadic,
            call.position,
        )?;
        Ok(called.inspect(|_| self.declare_users_call()))
    }

    /// The call of the user's function that has this name and takes these arguments, if there is one.
    pub(super) fn user_function(
        &mut self,
        name: &str,
        given: Vec<(Option<String>, Expr)>,
        is_variadic: bool,
        at: u32,
    ) -> Result<Option<Expr>> {
        self.function_over_domains(name, given, &[], is_variadic, at)
    }

    /// The same for arguments whose domains are known.
    pub(super) fn function_over_domains(
        &mut self,
        name: &str,
        given: Vec<(Option<String>, Expr)>,
        domains: &[Option<DataType>],
        is_variadic: bool,
        at: u32,
    ) -> Result<Option<Expr>> {
        let declared = |(place, (name, a)): (usize, &(Option<String>, Expr))| {
            (name.clone(), domains.get(place).cloned().flatten().unwrap_or_else(|| a.ty()))
        };
        let types: Vec<_> = given.iter().enumerate().map(declared).collect();
        let Some(routine) = self.find_routine(name, &types, is_variadic, false, at)? else {
            // Stored SQL names its function by id, and no other one can stand in for it.
            let marked = Callee::marked(name).and_then(|id| self.ctx.snapshot.object(id));
            let Some(function) = marked else { return Ok(None) };
            let types: Vec<DataType> = types.into_iter().map(|(_, ty)| ty).collect();
            return Err(super::user_type::no_function(&function.head().name, &types).at(at));
        };
        refuse_aggregate(&routine, at)?;
        let args = self.routine_arguments(&routine, given, is_variadic, at)?;
        let (collation, has_unicode_cases) = (self.collation_of_call(&args)?, self.keeps_unicode_cases());
        let routine =
            Routine { collation, has_unicode_cases, record_types: record_types(&routine, &args), ..routine };
        let result = routine.result.clone();
        self.declare_result(&result);
        match self.inlined(&routine, &args) {
            Some(body) => self.collated_result(body, &result, &args).map(Some),
            None => {
                self.note_unseen_reads(&routine);
                self.effects.runs_routines = true;
                self.collated_as(Expr::Routine { routine: Arc::new(routine), args }, &result).map(Some)
            }
        }
    }

    /// A user's function in FROM: its arguments, and its columns, which the alias tells where the function does not.
    pub(super) fn routine_rows(
        &mut self,
        name: &str,
        (args, names, is_variadic): (&[(Expr, u32)], &[Option<String>], bool),
        domains: &[Option<DataType>],
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<Option<(SetFunction, Vec<Expr>, Vec<(Arc<str>, DataType)>)>> {
        let name_of = |i: usize| names.get(i).cloned().flatten();
        let declared = |i: usize, a: &Expr| {
            domains
                .get(i)
                .cloned()
                .flatten()
                .filter(|domain| domain.same_type(&a.ty()))
                .unwrap_or_else(|| a.ty())
        };
        let given: Vec<_> = args.iter().enumerate().map(|(i, (a, _))| (name_of(i), declared(i, a))).collect();
        let Some(mut routine) = self.find_routine(name, &given, is_variadic, false, at)? else {
            return Ok(None);
        };
        refuse_aggregate(&routine, at)?;
        if routine.columns.is_empty() && routine.result == DataType::Record {
            let defined = alias.map_or(&[][..], |a| &a.columns);
            for column in defined {
                let ty = column.data_type.as_ref().map(|ty| self.resolver.data_type(ty)).transpose()?;
                routine.columns.extend(ty.map(|ty| (Arc::from(super::name_of(&column.name)), ty)));
            }
        }
        let given = args.iter().enumerate().map(|(i, (a, _))| (name_of(i), a.clone()));
        let args = self.routine_arguments(&routine, given.collect(), is_variadic, at)?;
        routine.collation = self.collation_of_call(&args)?;
        routine.record_types = record_types(&routine, &args);
        self.effects.runs_routines = true;
        let short = &*dotted::split(name).1;
        let outputs = match routine.columns.as_slice() {
            [] => vec![(Arc::from(routine.output_name().unwrap_or(short)), routine.result.clone())],
            columns => columns.to_vec(),
        };
        Ok(Some((SetFunction::Routine(Arc::new(routine)), args, outputs)))
    }

    pub(super) fn call_procedure(&mut self, call: &ast::Function) -> Result<SessionStatement> {
        let call = super::func::call_syntax(call)?;
        self.params.forget_void_types();
        let scope = Scope { from: variables_scope(self.ctx.variables), ..Scope::default() };
        let mut cx = Cx::new(&scope, Clause::Execute);
        let mut args = Vec::with_capacity(call.args.len());
        for (at, a) in call.args.iter().enumerate() {
            args.push((call.name_of_argument(at), self.expr(a, &mut cx)?));
        }
        let declared = args
            .iter()
            .zip(&call.args)
            .map(|((name, a), written)| (name.clone(), self.domain_of(written).unwrap_or_else(|| a.ty())));
        let given: Vec<_> = declared.collect();
        let found = self.find_routine(&call.name, &given, call.variadic, true, call.position)?;
        let Some(routine) = found else {
            let types: Vec<DataType> = given.iter().map(|(_, ty)| ty.clone()).collect();
            if lookup_function(&call.name, &types).is_ok() || lookup_aggregate(&call.name, &types).is_ok() {
                let message = format!("{} is not a procedure", shown_call(&call.name, &given));
                let error = SqlError::new(SqlState::WRONG_OBJECT_TYPE, message);
                return Err(error.with_hint("To call a function, use SELECT.").at(call.position));
            }
            let types: Vec<String> = given.iter().map(|(_, ty)| ty.without_modifier().to_string()).collect();
            let message = format!("procedure {}({}) does not exist", call.name, types.join(", "));
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
                .with_hint(
                    "No procedure matches the given name and argument types. You might need to add explicit type casts.",
                )
                .at(call.position));
        };
        let has_placeholders = self.resolver.chosen_procedure(&call.name, &given, call.variadic)?.is_some();
        let desc = if has_placeholders { with_placeholders(&routine.desc) } else { routine.desc.clone() };
        let called = Routine { desc, ..routine.clone() };
        let args = self.routine_arguments(&called, args, call.variadic, call.position)?;
        let routine = Routine {
            collation: self.collation_of_call(&args)?,
            record_types: record_types(&called, &args),
            ..routine
        };
        let takes_argument = |p: &&Parameter| has_placeholders || p.mode != Mode::Out;
        let args = args.iter().zip(routine.desc.parameters.iter().filter(takes_argument));
        let args = args.filter(|(_, p)| p.mode != Mode::Out);
        let lowerer = crate::lower::Lowerer::new;
        let args = args.map(|(a, _)| lowerer(self.ctx.snapshot).expr_alone(a)).collect::<Result<_>>()?;
        let target = |(place, parameter): (usize, &Parameter)| {
            let is_its =
                |at: &usize| call.name_of_argument(*at).map_or(*at == place, |name| name == parameter.name);
            match call.args[(0..call.args.len()).find(is_its)?] {
                ast::Expr::Identifier(name) => Some(vec![super::name_of(name)]),
                ast::Expr::CompoundIdentifier(path) => Some(path.iter().map(super::name_of).collect()),
                _ => None,
            }
        };
        let outputs = routine.desc.parameters.iter().enumerate().filter(|(_, p)| p.mode.is_output());
        let targets = outputs.map(target).collect();
        Ok(SessionStatement::Call { routine: Arc::new(routine), args, targets })
    }
}

impl Resolver<'_> {
    /// The routines that a call of a name may mean. A built-in function hides one with the same arguments, unless the search path
    /// has that one's schema before `pg_catalog`: else any role that may create functions could have all others run one.
    pub(super) fn routines_named(&self, name: &str) -> Vec<Arc<RoutineDesc>> {
        let is_bare = || dotted::split(name).0.is_none() && Callee::marked(name).is_none();
        if self.user_names == super::load::UserNames::AtHome && is_bare() {
            return self.routines_at_home(name);
        }
        let mut found = self.routines_on_path(name);
        if !found.is_empty() && is_bare() {
            let path = self.ctx.search_path;
            let earlier = &path[..path.iter().position(|schema| schema == "pg_catalog").unwrap_or(0)];
            let is_earlier = |routine: &RoutineDesc| {
                let schema = self.ctx.snapshot.schema_by_id(routine.head.schema);
                let is_it = |s: &str| {
                    schema.is_some_and(|schema| schema.name == if s == "$user" { self.ctx.user } else { s })
                };
                earlier.iter().any(|s| is_it(s))
            };
            let is_older = |routine: &RoutineDesc| {
                self.gives_way(name, &routine.inputs().map(|p| p.ty.clone()).collect::<Vec<_>>())
            };
            found.retain(|r| !super::builtin::has_signature_of(r) || is_earlier(r) || is_older(r));
            return self.unless_hidden(found);
        }
        if super::spanner_dialect::has_function(name) {
            found.retain(|routine| self.may_replace_built_in(&routine.head.owner));
        }
        found
    }

    /// The routines of a name, which may have its schema in front. One hides those with the same arguments in later schemas.
    pub(super) fn routines_on_path(&self, name: &str) -> Vec<Arc<RoutineDesc>> {
        let snapshot = self.ctx.snapshot;
        if let Some(id) = Callee::marked(name) {
            let Some(Object::Routine(routine)) = snapshot.object(id) else { return Vec::new() };
            return vec![self.with_system_rows(routine)];
        }
        let Some(database) = snapshot.database(self.ctx.database) else { return Vec::new() };
        let (schema, name) = dotted::split(name);
        let (is_qualified, name) = (schema.is_some(), name.as_str());
        let (schemas, name): (Vec<&str>, &str) = match &schema {
            Some(schema) => (vec![schema], name),
            None => {
                let path = self.ctx.search_path.iter();
                (path.map(|s| if s == "$user" { self.ctx.user } else { s.as_str() }).collect(), name)
            }
        };
        let mut found: Vec<Arc<RoutineDesc>> = Vec::new();
        let schema_named = |schema: &str| match schema {
            // Temporary functions are never found by the search path, so that they can't stand in for others.
            "pg_temp" if is_qualified => snapshot.schema_by_id(SchemaId::TEMPORARY),
            _ => snapshot.schema(database.id, schema),
        };
        let mut add = |routine: &Arc<RoutineDesc>| {
            if !found.iter().any(|other| other.signature() == routine.signature()) {
                found.push(self.with_system_rows(routine));
            }
        };
        if let Some(body) = self.own_body().filter(|_| !is_qualified) {
            body.routines(snapshot, self.ctx.search_path, name).into_iter().for_each(add);
            return found;
        }
        for schema in schemas.into_iter().filter_map(schema_named) {
            for routine in snapshot.routines_in(schema.id, name) {
                // A body's own path has `pg_catalog` first, so a stranger's function hides no built-in one.
                if is_qualified
                    || self.is_trusted(&routine.head)
                    || !super::builtin::has_signature_of(routine)
                {
                    add(routine);
                }
            }
        }
        found
    }

    /// The user's routine that a call means, with the types that polymorphic ones stand for; `None` where it means none.
    pub(super) fn chosen_routine(
        &self,
        name: &str,
        given: &[(Option<String>, DataType)],
        is_variadic: bool,
    ) -> Result<Option<Arc<RoutineDesc>>> {
        self.best_routine(self.routines_named(name), name, given, is_variadic)
    }

    /// Like [`Self::chosen_routine`] for CALL, which has an argument for each OUT parameter too.
    fn chosen_procedure(
        &self,
        name: &str,
        given: &[(Option<String>, DataType)],
        is_variadic: bool,
    ) -> Result<Option<Arc<RoutineDesc>>> {
        let named = self.routines_named(name);
        let called = named.iter().map(with_placeholders).collect();
        let Some(chosen) = self.best_routine(called, name, given, is_variadic)? else { return Ok(None) };
        let declared = named.into_iter().find(|r| r.head.id == chosen.head.id).expect("it is one of them");
        if !is_polymorphic(&declared) {
            return Ok(Some(declared));
        }
        let mut made = RoutineDesc::clone(&chosen);
        made.parameters.iter_mut().zip(&declared.parameters).for_each(|(own, p)| own.mode = p.mode);
        Ok(Some(Arc::new(made)))
    }

    fn best_routine(
        &self,
        named: Vec<Arc<RoutineDesc>>,
        name: &str,
        given: &[(Option<String>, DataType)],
        is_variadic: bool,
    ) -> Result<Option<Arc<RoutineDesc>>> {
        if named.is_empty() {
            return Ok(None);
        }
        dotted::split(name).0.map_or(Ok(()), |schema| self.check_schema(&schema))?;
        let (mut fits, mut undetermined) = (Vec::new(), None);
        let declared = given;
        let beneath = |ty: &DataType| if ty.is_domain() { ty.of_values() } else { ty.clone() };
        let given: &[_] = &declared.iter().map(|(name, ty)| (name.clone(), beneath(ty))).collect::<Vec<_>>();
        let is_written = !self.reads_stored_text() && self.own_body().is_none();
        // With names, only a call that says VARIADIC means a variadic routine. Stored definitions may lack the word.
        let needs_fixed = is_written
            && !is_variadic
            && Callee::marked(name).is_none()
            && given.iter().any(|(name, _)| name.is_some());
        for routine in named {
            if needs_fixed && routine.inputs().any(|p| p.mode == Mode::Variadic) {
                continue;
            }
            match fit(self.ctx.snapshot, routine, (given, declared), is_variadic) {
                Ok(found) => fits.extend(found),
                Err(e) => undetermined = Some(e),
            }
        }
        if let Some(e) = undetermined.filter(|_| fits.is_empty()) {
            return Err(e);
        }
        if is_written {
            drop_hidden(&mut fits);
        }
        let best = fits.iter().map(|f| f.score).max();
        fits.retain(|f| Some(f.score) == best);
        prefer_for_literals(&mut fits);
        let best = fits.iter().map(|f| f.domains).max();
        fits.retain(|f| Some(f.domains) == best);
        let best = fits.iter().map(|f| f.rows).max();
        fits.retain(|f| Some(f.rows) == best);
        // A built-in function comes first, unless it fits worse. So does an extension's function in its schema.
        let (shown, (schema, bare)) = (name, dotted::split(name));
        let name = if schema.is_some_and(|schema| self.is_of_extension(&schema, &bare)) {
            bare.as_str()
        } else {
            name
        };
        let types: Vec<DataType> = given.iter().map(|(_, ty)| ty.clone()).collect();
        if (lookup_function(name, &types).is_ok() && !self.is_free_name(name)
            || lookup_aggregate(name, &types).is_ok())
            && !self.gives_way(name, &types)
        {
            // One that takes any types gives way to a user's with the same name, whose types are declared.
            let takes_any = lookup_function(name, &types)
                .is_ok_and(|f| f.def.variadic && f.def.args.last() == Some(&meridian_datum::Ty::Any));
            // A variadic function must not stand in for a built-in one that takes the same arguments.
            let is_fixed = |f: &Fit| f.desc.inputs().all(|p| p.mode != Mode::Variadic);
            // Stored SQL names users' functions by id, so a plain name there has always meant the built-in one.
            let built_in = lookup_function(name, &types).ok().filter(|_| self.stored.is_none());
            let bar = built_in.map(|f| super::builtin::score(f.def, &types));
            let is_better = |f: &Fit| bar.is_some_and(|bar| (f.score.0, f.score.1, f.score.2) > bar);
            fits.retain(|f| (f.is_exact || is_better(f)) && is_fixed(f) || takes_any && f.is_uncast);
        }
        assume_like_others(&mut fits, given);
        if fits.len() > 1 {
            let message = format!("function {} is not unique", shown_call(shown, given));
            return Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).with_hint(
                "Could not choose a best candidate function. You might need to add explicit type casts.",
            ));
        }
        Ok(fits.pop().map(|fit| fit.desc))
    }
}

/// Aggregates have no body that a call could run.
fn refuse_aggregate(routine: &Routine, at: u32) -> Result<()> {
    if routine.desc.aggregate.is_none() {
        return Ok(());
    }
    let message = format!("aggregate function {} is not allowed here", routine.desc.head.name);
    Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(at))
}
