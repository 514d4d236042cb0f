//! CREATE, ALTER and DROP of functions and procedures.

use std::sync::Arc;

use meridian_catalog::{
    Atomic, Language, Memo, Mode, Object, ObjectId, Parameter, Part, Planning, Returns, RoutineDesc,
    RoutineVolatility, SchemaId, TableId, signature,
};
use meridian_datum::{DataType, Polymorphic, Result, SqlError, SqlState};
use sqlparser::ast;

use super::{BoundDdl, DdlBinder};
use crate::bind::polymorphic::check_result;
use crate::bind::{At, names_of};
use crate::ddl::{Ddl, NewColumn};
use crate::parse::{
    CreateRoutine, ParameterSyntax, ResultType, RoutineChange, RoutineName, RoutineOptions, RoutineSyntax,
    TableName, routine_language, spellings,
};
use crate::routine::syntax::TypeName;

impl DdlBinder<'_> {
    /// Refuses another body for a function that an index reaches: its entries would not be found again.
    pub(super) fn check_replaceable(&self, old: &Arc<RoutineDesc>, new: &RoutineDesc) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let may_differ = |t: &meridian_catalog::TableDesc, c: &meridian_catalog::ColumnDesc| {
            super::reach::keeps_old_values(t, c)
                && new.volatility == RoutineVolatility::Immutable
                && crate::bind::program::only_computes(snapshot, new)
        };
        let is_kept = |(id, part): &(ObjectId, Part)| match part {
            Part::Index(_) => true,
            Part::Default(column) => snapshot.table(TableId(id.0)).is_some_and(|t| {
                t.columns.iter().any(|c| c.id == *column && c.generated && !may_differ(t, c))
            }),
            _ => false,
        };
        let are_bound = old.bound_body().is_some() && new.bound_body().is_some();
        let has_same_body = match are_bound {
            true => old.code() == new.code(),
            false => spellings(&old.body) == spellings(&new.body),
        };
        let traits = |r: &RoutineDesc| (r.language, r.is_strict, r.is_definer);
        let is_same = has_same_body
            && traits(old) == traits(new)
            && old.inputs().zip(new.inputs()).all(|(a, b)| a.default.is_none() || a.default == b.default)
            && [old.volatility, meridian_catalog::RoutineVolatility::Immutable].contains(&new.volatility)
            && (old.settings == new.settings
                || crate::bind::program::is_same_under(snapshot, old, &new.settings));
        if is_same {
            return Ok(());
        }
        let direct = snapshot.users(old.head.id).iter().map(|user| user.from).find(is_kept);
        let Some(user) = direct.or_else(|| self.callers_of(old).find(is_kept)) else {
            return Ok(());
        };
        let (function, user) = (self.describe((old.head.id, Part::Whole)), self.describe(user));
        let message = format!("cannot change {function} because {user} holds its values");
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint("Make a function of another name, and an index or a column with that."))
    }

    /// The type of a parameter or a result, which may be polymorphic.
    pub(super) fn routine_type(&self, ty: &ast::DataType) -> Result<DataType> {
        if let Some(ty) = crate::bind::polymorphic::named(ty)? {
            return Ok(ty);
        }
        if let ast::DataType::Custom(name, modifiers) = ty
            && modifiers.first().is_some_and(|modifier| modifier == crate::parse::TYPE_OF)
        {
            return match crate::bind::plan_type(self.ctx, &TypeName::TypeOf(names_of(name)?))? {
                crate::bind::VariableType::Value(ty) => Ok(ty),
                _ => Err(SqlError::unsupported("%TYPE of a column that holds rows")),
            };
        }
        self.resolver.data_type(ty)
    }

    /// Tells the client that `%TYPE` in a signature is resolved once, and does not follow its column.
    fn note_type_reference(&mut self, written: &ast::DataType, ty: &DataType) {
        if let ast::DataType::Custom(name, modifiers) = written
            && modifiers.first().is_some_and(|modifier| modifier == crate::parse::TYPE_OF)
        {
            let name = names_of(name).unwrap_or_default().join(".");
            self.effects
                .notices
                .push(format!("type reference {name}%TYPE converted to {}", ty.without_modifier()));
        }
    }

    pub(super) fn routine_statement(&mut self, s: &RoutineSyntax) -> Result<Option<BoundDdl>> {
        Ok(Some(match s {
            RoutineSyntax::Create(new) => {
                let tag = if new.is_procedure { "CREATE PROCEDURE" } else { "CREATE FUNCTION" };
                (self.create_routine(new)?, tag)
            }
            RoutineSyntax::Drop { kind, names, if_exists, cascade } => {
                let tag = match *kind {
                    "FUNCTION" => "DROP FUNCTION",
                    "PROCEDURE" => "DROP PROCEDURE",
                    "AGGREGATE" => "DROP AGGREGATE",
                    _ => "DROP ROUTINE",
                };
                let mut roots = Vec::new();
                for name in names {
                    match self.routine_to_change(kind, name) {
                        Ok(routine) => roots.push(routine.head.id),
                        Err(e) if *if_exists && super::drop::is_missing(&e) => {
                            self.effects.notices.push(format!("{}, skipping", e.message));
                        }
                        Err(e) => return Err(e),
                    }
                }
                self.may_drop(&roots)?;
                let ddl = if roots.is_empty() {
                    Ddl::Nothing
                } else {
                    Ddl::Drop(self.with_users_or_refusal(&roots, *cascade)?)
                };
                (ddl, tag)
            }
            RoutineSyntax::Alter { kind, name, change } => {
                let tag = match *kind {
                    "FUNCTION" => "ALTER FUNCTION",
                    "PROCEDURE" => "ALTER PROCEDURE",
                    "AGGREGATE" => "ALTER AGGREGATE",
                    _ => "ALTER ROUTINE",
                };
                (self.alter_routine(kind, name, change)?, tag)
            }
            RoutineSyntax::Call(_) | RoutineSyntax::Do { .. } => return Ok(None),
        }))
    }

    /// The routine of DROP or ALTER, which tell a routine of another kind from none.
    fn routine_to_change(&self, kind: &str, name: &RoutineName) -> Result<Arc<RoutineDesc>> {
        self.routine(kind, name).map_err(|error| {
            let is_missing = error.state == SqlState::UNDEFINED_FUNCTION && name.arguments.is_some();
            match self.routine("ROUTINE", name) {
                Ok(other) if is_missing => {
                    let types: Vec<String> = other.inputs().map(|p| p.ty.to_string()).collect();
                    let article = if kind == "AGGREGATE" { "an" } else { "a" };
                    let (own, kind) = (&other.head.name, kind.to_ascii_lowercase());
                    let message = format!("{own}({}) is not {article} {kind}", types.join(", "));
                    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                }
                _ => error,
            }
        })
    }

    /// The one routine that a statement names.
    pub(super) fn routine(&self, kind: &str, name: &RoutineName) -> Result<Arc<RoutineDesc>> {
        let full = crate::parse::dotted::join(&name.name.parts);
        let word = kind.to_ascii_lowercase();
        if let [.., schema, _] = name.name.parts.as_slice() {
            self.resolver.check_schema(schema)?;
        }
        let mut found = self.resolver.routines_on_path(&full);
        found.retain(|r| match kind {
            "FUNCTION" => !r.is_procedure,
            "PROCEDURE" => r.is_procedure,
            "AGGREGATE" => r.aggregate.is_some(),
            _ => true,
        });
        let mut shown = full.clone();
        if let Some(arguments) = &name.arguments {
            let types = arguments.iter().map(|ty| self.routine_type(ty)).collect::<Result<Vec<_>>>()?;
            let own = name.name.parts.last().map_or("", String::as_str);
            let wanted = signature(own, types.iter());
            // As the standard has it, a procedure may also be named with the types of all its parameters.
            let by_inputs = found.iter().any(|r| r.signature() == wanted);
            found.retain(|r| match by_inputs {
                true => r.signature() == wanted,
                false => r.is_procedure && signature(own, r.parameters.iter().map(|p| &p.ty)) == wanted,
            });
            let types: Vec<String> = types.iter().map(|ty| ty.without_modifier().to_string()).collect();
            shown = format!("{full}({})", types.join(","));
        }
        match found.len() {
            0 if name.arguments.is_none() => {
                let message = format!("could not find a {word} named \"{full}\"");
                Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message))
            }
            0 => {
                let message = format!("{word} {shown} does not exist");
                Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message))
            }
            1 => Ok(found.remove(0)),
            _ => {
                let message = format!("{word} name \"{full}\" is not unique");
                Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message)
                    .with_hint(format!("Specify the argument list to select the {word} unambiguously.")))
            }
        }
    }

    fn alter_routine(&mut self, kind: &str, name: &RoutineName, change: &RoutineChange) -> Result<Ddl> {
        let old = self.routine_to_change(kind, name)?;
        let mut routine = RoutineDesc::clone(&old);
        match change {
            RoutineChange::Rename(to) => routine.head.name.clone_from(to),
            RoutineChange::SetSchema(to) => {
                let database = self.ctx.snapshot.database(self.ctx.database).map(|d| d.id);
                let schema = database.and_then(|d| self.ctx.snapshot.schema(d, to));
                routine.head.schema = schema.ok_or_else(|| crate::bind::resolver::undefined_schema(to))?.id;
            }
            RoutineChange::Options(options) => {
                check_options(options, routine.is_procedure)?;
                routine.volatility = options.volatility.unwrap_or(routine.volatility);
                routine.is_strict = options.is_strict.unwrap_or(routine.is_strict);
                routine.is_definer = options.is_definer.unwrap_or(routine.is_definer);
                self.change_settings(&mut routine, options);
                let Planning { parallel, cost, rows, .. } = options.planning.clone();
                routine.planning.is_leakproof =
                    self.is_leakproof(options.is_leakproof)?.unwrap_or(routine.planning.is_leakproof);
                routine.planning.parallel =
                    if options.has_parallel { parallel } else { routine.planning.parallel };
                routine.planning.cost = cost.or(routine.planning.cost.take());
                routine.planning.rows = rows.or(routine.planning.rows.take());
            }
        }
        self.check_replaceable(&old, &routine)?;
        Ok(Ddl::ReplaceObject(Object::Routine(Arc::new(routine))))
    }

    /// Applies the SET and RESET clauses in their order.
    fn change_settings(&self, routine: &mut RoutineDesc, options: &crate::parse::RoutineOptions) {
        for (name, value) in &options.settings {
            routine.settings.retain(|(known, _)| known != name && !(name == "all" && value.is_none()));
            routine.settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        if !options.takes_path {
            return;
        }
        let schemas: Vec<String> =
            self.ctx.search_path.iter().map(|name| meridian_catalog::quote_ident(name)).collect();
        routine.settings.retain(|(name, _)| name != "search_path");
        routine.settings.push(("search_path".to_owned(), schemas.join(", ")));
    }

    /// A leakproof function sees rows before policies do, so only superusers declare one.
    fn is_leakproof(&self, declared: Option<bool>) -> Result<Option<bool>> {
        if declared == Some(true) && !self.resolver.authority().is_superuser() {
            let message = "only superuser can define a leakproof function";
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(declared)
    }

    /// The schema and the name of a routine to be made.
    fn new_routine_name(&mut self, name: &TableName) -> Result<(SchemaId, String)> {
        self.place_of(&name.parts).at(name.position)
    }

    fn create_routine(&mut self, new: &CreateRoutine) -> Result<Ddl> {
        let (schema, name) = self.new_routine_name(&new.name)?;
        let invalid = |message: &'static str| SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message);
        let language = match &new.language {
            Some(language) if language.eq_ignore_ascii_case("c") && names_built_in_symbol(new) => Language::C,
            Some(language) => routine_language(language)?,
            None => return Err(invalid("no language specified")),
        };
        if new.library.is_some() && language != Language::C {
            return Err(invalid("only one AS item is needed for this language"));
        }
        let body = new.body.clone().ok_or_else(|| invalid("no function body specified"))?;
        check_options(&new.options, new.is_procedure)?;
        let parameters = self.parameters(&new.parameters)?;
        check_order(&parameters, new.is_procedure)?;
        let (returns, returns_set) = self.result_of(new, &parameters)?;
        let types = |is_input: bool| {
            let meant = move |p: &&Parameter| if is_input { p.mode.is_input() } else { p.mode.is_output() };
            parameters.iter().filter(meant).map(|p| &p.ty)
        };
        let result = match &returns {
            Returns::Value(ty) => Some(ty),
            _ => None,
        };
        check_result(types(true), result.into_iter().chain(types(false)))?;
        let mut desc = RoutineDesc {
            head: super::user_type::new_head(schema, name),
            is_procedure: new.is_procedure,
            parameters,
            returns,
            returns_set,
            language,
            body,
            volatility: new.options.volatility.unwrap_or(RoutineVolatility::Volatile),
            is_strict: new.options.is_strict.unwrap_or(false),
            is_definer: new.options.is_definer.unwrap_or(false),
            settings: Vec::new(),
            planning: Planning {
                is_leakproof: self.is_leakproof(new.options.is_leakproof)?.unwrap_or(false),
                ..new.options.planning.clone()
            },
            aggregate: None,
            atomic: None,
            memo: Memo::default(),
        };
        self.change_settings(&mut desc, &new.options);
        if desc.returns == Returns::Trigger && desc.inputs().next().is_some() {
            return Err(invalid("trigger functions cannot have declared arguments").with_hint(
                "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.",
            ));
        }
        if language == Language::C
            && (desc.is_procedure || matches!(desc.returns, Returns::Trigger | Returns::EventTrigger))
        {
            return Err(invalid("this symbol is neither a procedure nor the function of a trigger"));
        }
        if desc.returns == Returns::EventTrigger && language == Language::Sql {
            return Err(invalid("SQL functions cannot return type event_trigger"));
        }
        if desc.returns == Returns::EventTrigger && !desc.parameters.is_empty() {
            return Err(invalid("event trigger functions cannot have declared arguments"));
        }
        let rules = self.ctx.body_rules.within(&desc);
        if language == Language::PlPgSql && self.ctx.checks_bodies {
            let block = crate::routine::parse_body(&rules.conforming(&desc.body)?)?;
            for warning in crate::routine::check_body(&block, Some(&desc), rules)? {
                self.effects.tell(SqlState::DUPLICATE_ALIAS, warning);
            }
        } else if language == Language::Sql && desc.returns == Returns::Trigger {
            return Err(invalid("SQL functions cannot return type trigger"));
        }
        if new.is_atomic {
            let named = self.named_by_body(&desc)?;
            let bound = self.bound_body(&desc, new.is_return);
            desc.body = self.qualified_body(&desc.body, &named)?;
            desc.atomic = Some(bound.map_or(Atomic::Text(named), Atomic::Bound));
        } else if language == Language::Sql && self.ctx.checks_bodies {
            let body = rules.conforming(&desc.body)?.into_owned();
            self.check_sql_body(&RoutineDesc { body, ..desc.clone() })?;
        }
        self.put_routine(desc, new.or_replace)
    }

    /// Makes a routine, or puts it in the place of the one with its signature.
    pub(super) fn put_routine(&mut self, mut desc: RoutineDesc, or_replace: bool) -> Result<Ddl> {
        self.may_create(desc.head.schema.into())?;
        let same = self.ctx.snapshot.routines_in(desc.head.schema, &desc.head.name);
        let Some(old) = same.into_iter().find(|r| r.signature() == desc.signature()).cloned() else {
            return Ok(Ddl::CreateObject(Object::Routine(Arc::new(desc))));
        };
        let shown = || {
            let types: Vec<String> = desc.inputs().map(|p| p.ty.to_string()).collect();
            format!("{}({})", desc.head.name, types.join(", "))
        };
        if !or_replace {
            let message = format!("function \"{}\" already exists with same argument types", desc.head.name);
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        if (old.is_procedure, old.aggregate.is_some()) != (desc.is_procedure, desc.aggregate.is_some()) {
            let message = "cannot change routine kind";
            let kind = if old.is_procedure { "procedure" } else { "function" };
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail(format!("\"{}\" is a {kind}.", old.head.name)));
        }
        // The names of several outputs are those of the result's fields.
        let has_fields = old.outputs().count() > 1;
        if (&old.returns, old.returns_set) != (&desc.returns, desc.returns_set)
            || has_fields && old.outputs().map(|p| &p.name).ne(desc.outputs().map(|p| &p.name))
            || old.outputs().map(|p| &p.ty).ne(desc.outputs().map(|p| &p.ty))
        {
            let message = "cannot change return type of existing function";
            return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
                .with_hint(format!("Use DROP FUNCTION {} first.", shown())));
        }
        for (before, after) in old.inputs().zip(desc.inputs()) {
            if !before.name.is_empty() && before.name != after.name {
                let message = format!("cannot change name of input parameter \"{}\"", before.name);
                return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
                    .with_hint(format!("Use DROP FUNCTION {} first.", shown())));
            }
            if before.default.is_some() && after.default.is_none() {
                let message = "cannot remove parameter defaults from existing function";
                return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
                    .with_hint(format!("Use DROP FUNCTION {} first.", shown())));
            }
        }
        self.may_create(old.head.schema.into())?;
        self.check_replaceable(&old, &desc)?;
        desc.head = old.head.clone();
        Ok(Ddl::ReplaceObject(Object::Routine(Arc::new(desc))))
    }

    /// The parameters of a new routine.
    pub(super) fn parameters(&mut self, written: &[ParameterSyntax]) -> Result<Vec<Parameter>> {
        let invalid = |message: &'static str| SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message);
        let mut parameters = Vec::with_capacity(written.len());
        let mut needs_default = false;
        for p in written {
            let ty = self.routine_type(&p.ty)?;
            self.note_type_reference(&p.ty, &ty);
            let kind = ty.polymorphic();
            if p.mode == Mode::Variadic && !ty.is_array() && !kind.is_some_and(Polymorphic::is_array) {
                return Err(invalid("VARIADIC parameter must be an array"));
            }
            let parameter_name = p.name.clone().unwrap_or_default();
            let is_taken = |other: &Parameter| {
                !parameter_name.is_empty()
                    && other.name == parameter_name
                    && (other.mode.is_input() == p.mode.is_input()
                        || other.mode.is_output() == p.mode.is_output())
            };
            if parameters.iter().any(is_taken) {
                let message = format!("parameter name \"{parameter_name}\" used more than once");
                return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
            }
            let default = match &p.default {
                // Calls will tell its type.
                Some(e) if kind.is_some() => Some(e.to_string()),
                Some(e) => {
                    let column = NewColumn::plain(parameter_name.clone(), ty.clone());
                    Some(self.default_text(e, &column)?.unwrap_or_else(|| "NULL".to_owned()))
                }
                None => None,
            };
            if p.mode.is_input() {
                if needs_default && default.is_none() {
                    return Err(invalid(
                        "input parameters after one with a default value must also have defaults",
                    ));
                }
                needs_default |= default.is_some();
            }
            parameters.push(Parameter {
                name: parameter_name,
                ty: ty.without_modifier(),
                mode: p.mode,
                default,
            });
        }
        Ok(parameters)
    }

    /// What a new routine gives.
    fn result_of(&mut self, new: &CreateRoutine, parameters: &[Parameter]) -> Result<(Returns, bool)> {
        let outputs: Vec<&Parameter> = parameters.iter().filter(|p| p.mode.is_output()).collect();
        let of_outputs = match outputs.as_slice() {
            [] => None,
            [one] if !new.is_procedure => Some(one.ty.clone()),
            _ => Some(DataType::Record),
        };
        if parameters.iter().any(|p| p.mode == Mode::Table) {
            return Ok((Returns::Value(of_outputs.expect("there are columns")), true));
        }
        let Some((result, is_set)) = &new.returns else {
            return match of_outputs {
                Some(ty) => Ok((Returns::Value(ty), false)),
                None if new.is_procedure => Ok((Returns::Value(DataType::Void), false)),
                None => {
                    let message = "function result type must be specified";
                    Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message))
                }
            };
        };
        let ty = match result {
            ResultType::Trigger => return Ok((Returns::Trigger, false)),
            // Dumps may quote the names of these pseudo-types.
            ResultType::Type(ty) if is_named(ty, "trigger") => return Ok((Returns::Trigger, false)),
            ResultType::Type(ty) if is_named(ty, "event_trigger") => {
                return Ok((Returns::EventTrigger, false));
            }
            ResultType::Type(ast) => {
                let ty = self.routine_type(ast)?.without_modifier();
                self.note_type_reference(ast, &ty);
                ty
            }
        };
        if let Some(id) =
            self.ctx.snapshot.relation_of_type(&ty).filter(|_| of_outputs.is_none() && !ty.is_array())
        {
            return Ok((Returns::RowOf(id), *is_set));
        }
        if let Some(expected) = of_outputs.filter(|expected| *expected != ty) {
            let message = format!("function result type must be {expected} because of OUT parameters");
            return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
        }
        Ok((Returns::Value(ty), *is_set))
    }
}

/// Refuses for a procedure the options that only concern calls in queries.
fn check_options(options: &RoutineOptions, is_procedure: bool) -> Result<()> {
    let are_for_queries = options.volatility.is_some()
        || options.is_strict.is_some()
        || options.is_leakproof.is_some()
        || options.has_parallel
        || options.planning.cost.is_some()
        || options.planning.rows.is_some();
    if is_procedure && are_for_queries {
        return Err(SqlError::new(
            SqlState::INVALID_FUNCTION_DEFINITION,
            "invalid attribute in procedure definition",
        ));
    }
    Ok(())
}

/// Refuses parameters that no call could give. CALL has an argument for each output too.
fn check_order(parameters: &[Parameter], is_procedure: bool) -> Result<()> {
    let (mut has_variadic, mut has_default) = (false, false);
    for p in parameters {
        let is_given = p.mode.is_input() || is_procedure;
        let message = if p.default.is_some() && !p.mode.is_input() {
            "only input parameters can have default values"
        } else if has_variadic && is_given {
            "VARIADIC parameter must be the last input parameter"
        } else if has_default && is_given && p.default.is_none() {
            "procedure OUT parameters cannot appear after one with a default value"
        } else {
            has_variadic |= p.mode == Mode::Variadic;
            has_default |= p.default.is_some();
            continue;
        };
        return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
    }
    Ok(())
}

/// `true` for `AS '$libdir/tablefunc', 'crosstab'` and the other symbols that are built in.
fn names_built_in_symbol(new: &CreateRoutine) -> bool {
    let known = new.body.as_deref().and_then(meridian_catalog::Symbol::named);
    known.is_some_and(|(_, library)| {
        new.library.as_deref().map(|path| path.trim_start_matches("$libdir/")) == Some(library)
    })
}

/// `true` if a type is written as this name of `pg_catalog`.
fn is_named(ty: &ast::DataType, name: &str) -> bool {
    let ast::DataType::Custom(written, _) = ty else { return false };
    names_of(written).is_ok_and(|parts| parts == [name] || parts == ["pg_catalog", name])
}
