//! Checks the body of a SQL routine when the routine is created, and gives a body without quotes its stored form.

use std::ops::ControlFlow::Continue;
use std::sync::Arc;

use meridian_catalog::{
    Atomic, Language, Object, ObjectId, Relation, Returns, RoutineDesc, SchemaId, Sql, TableId, extension_of,
    extension_of_type, quote_ident,
};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, can_cast};
use meridian_types::Gate;
use sqlparser::ast::{self, Statement};

use super::DdlBinder;
use crate::bind::inline::{own_path, variables_of};
use crate::bind::polymorphic::is_polymorphic;
use crate::bind::{function_names, name_of, position_of};
use crate::parse::{Command, ParsedStatement, RoutineSyntax, Syntax, dotted, parse, slice};
use crate::routine::Routine;
use crate::walk::{Step, StepMut, walk, walk_mut};
use crate::{OutputColumn, PlanContext, PlannedStatement};

/// The name of a type that is no key word, or of its elements.
fn type_name(ty: &ast::DataType) -> Option<&ast::ObjectName> {
    match ty {
        ast::DataType::Custom(name, _) => Some(name),
        ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => type_name(element),
        _ => None,
    }
}

impl DdlBinder<'_> {
    /// The body of a routine that was written without quotes, with schemas before its relations, functions and types.
    /// `used` are the objects that its statements use.
    pub(super) fn qualified_body(&self, body: &str, used: &[ObjectId]) -> Result<String> {
        let mut places: Vec<(u32, SchemaId)> = Vec::new();
        for statement in parse(body)? {
            let Syntax::Ast(tree) = &*statement.syntax else { continue };
            let mut ctes = Vec::new();
            let _ = walk_mut(&mut tree.clone(), &mut |step| {
                if let StepMut::Query(query) = step {
                    ctes.extend(
                        query
                            .with
                            .iter()
                            .flat_map(|with| &with.cte_tables)
                            .map(|cte| name_of(&cte.alias.name)),
                    );
                }
                Continue(())
            });
            let _ = walk(tree, &mut |step| {
                places.extend(self.missing_schema(&step, used, &ctes));
                Continue(())
            });
        }
        places.sort_unstable();
        places.dedup();
        let mut out = body.to_owned();
        for (position, schema) in places.into_iter().rev().filter(|(position, _)| *position > 0) {
            if let Some(schema) =
                self.ctx.snapshot.schema_by_id(schema).filter(|s| s.id != SchemaId::TEMPORARY)
            {
                out.insert_str(
                    slice(body, 1, position.into()).len(),
                    &format!("{}.", quote_ident(&schema.name)),
                );
            }
        }
        Ok(out)
    }

    /// The position of a name that the search path has resolved, and the schema in which it was found.
    fn missing_schema(&self, step: &Step<'_>, used: &[ObjectId], ctes: &[String]) -> Option<(u32, SchemaId)> {
        let name = match step {
            Step::Relation(name) => *name,
            Step::Expr(ast::Expr::Function(f)) => &f.name,
            Step::Expr(ast::Expr::Cast { data_type, .. }) => type_name(data_type)?,
            _ => return None,
        };
        let parts = function_names(name).ok().filter(|parts| parts.len() == 1)?;
        let of_extension = |extension| self.ctx.snapshot.extension_schema(self.ctx.database, extension);
        let of_relation = || match self.resolver.find_relation(&parts).ok()?? {
            Relation::Table(table) => Some(table.schema),
            Relation::Object(object) => Some(object.head().schema),
            Relation::Virtual(_) | Relation::Index(..) => None,
        };
        let of_function = || {
            let routine = self
                .resolver
                .routines_named(&dotted::join(&parts))
                .into_iter()
                .find(|r| used.contains(&r.head.id));
            match routine {
                Some(routine) => (!meridian_datum::is_function(&parts[0])).then_some(routine.head.schema),
                None => of_extension(extension_of(&parts[0])?),
            }
        };
        let schema = match step {
            Step::Relation(_) if ctes.contains(&parts[0]) => None,
            Step::Relation(_) => of_relation().or_else(of_function),
            Step::Expr(ast::Expr::Cast { data_type, .. }) => {
                let ty = self.resolver.data_type(data_type).ok()?;
                let own = self.ctx.snapshot.object(ObjectId(ty.named_oid()?)).map(Object::head);
                own.map(|head| head.schema)
                    .or_else(|| of_extension(extension_of_type(&ty)?))
                    .or_else(of_relation)
            }
            _ => of_function(),
        };
        Some((position_of(name), schema?))
    }

    /// Refuses a quoted body with an error of syntax, names or types. Other errors, such as that of a feature which is
    /// not supported, are left to the call.
    pub(super) fn check_sql_body(&self, desc: &RoutineDesc) -> Result<()> {
        let is_certain = |state: SqlState| match state {
            SqlState::SYNTAX_ERROR | SqlState::UNDEFINED_TABLE | SqlState::INVALID_SCHEMA_NAME => true,
            _ => state.code().starts_with("42") && !may_recurse(desc),
        };
        let path = match own_path(desc) {
            Some(own) => {
                self.resolver.authority().open_path(self.ctx.snapshot, self.ctx.database, self.ctx.user, own)
            }
            None => self.ctx.search_path.to_vec(),
        };
        match self.plan_body(desc, &path) {
            Err(e) if is_certain(e.state) => Err(e),
            _ => Ok(()),
        }
    }

    /// Binds a body that was written without quotes; returns the objects that it names.
    pub(super) fn named_by_body(&self, desc: &RoutineDesc) -> Result<Vec<ObjectId>> {
        let invalid = |message| Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
        if desc.language != Language::Sql {
            return invalid("inline SQL function body only valid for language SQL");
        }
        if is_polymorphic(desc) {
            return invalid("SQL function with unquoted function body cannot have polymorphic arguments");
        }
        let snapshot = self.ctx.snapshot;
        let named = self.plan_body(desc, self.ctx.search_path)?.into_iter().flat_map(|planned| planned.uses);
        Ok(named
            .filter(|id| snapshot.object(*id).is_some() || snapshot.table(TableId(id.0)).is_some())
            .collect())
    }

    /// A valid body without quotes, with its names as numbers. `None` if it has to be stored as text.
    pub(super) fn bound_body(&self, desc: &RoutineDesc, is_return: bool) -> Option<Sql> {
        if !self.ctx.snapshot.has(Gate::Catalog4) {
            return None;
        }
        let (variables, statements) = (variables_of(desc, None), parse(&desc.body).ok()?);
        let types = variables.types();
        let ctx = PlanContext {
            param_types: &types,
            variables: &variables,
            row_security: true,
            ..self.ctx.clone()
        };
        let print = || crate::bind::text::bound_body(&ctx, desc, &statements, is_return);
        let sql = stacker::grow(crate::planner::DEEP_STACK, print).ok()?;
        // The stored form has to read back without a search path, as statements with the same results.
        let results = |desc: &RoutineDesc, path: &[String]| {
            let types = |planned: PlannedStatement| {
                planned.columns.map(|all| all.iter().map(|c| c.ty.oid()).collect())
            };
            Some(self.plan_body(desc, path).ok()?.into_iter().map(types).collect::<Vec<Option<Vec<u32>>>>())
        };
        let bound = RoutineDesc { atomic: Some(Atomic::Bound(sql.clone())), ..desc.clone() };
        (results(&bound, &[])? == results(desc, self.ctx.search_path)?).then_some(sql)
    }

    fn plan_body(&self, desc: &RoutineDesc, search_path: &[String]) -> Result<Vec<PlannedStatement>> {
        let statements = parse(&desc.code()).map_err(SqlError::without_position)?;
        // The types are known only at a call.
        if is_polymorphic(desc) {
            return Ok(Vec::new());
        }
        let variables = variables_of(desc, None);
        let types = variables.types();
        let ctx = PlanContext {
            param_types: &types,
            variables: &variables,
            search_path,
            row_security: true,
            ..self.ctx.clone()
        };
        let mut plans = Vec::with_capacity(statements.len());
        for statement in statements.iter().filter(|s| is_analyzed(s)) {
            let statement = ParsedStatement { only_defines: true, ..statement.clone() };
            plans.push(crate::plan_statement(&ctx, &statement).map_err(SqlError::without_position)?);
        }
        let last = plans.last().filter(|_| statements.last().is_some_and(is_analyzed));
        let row = match desc.returns {
            Returns::RowOf(id) => self.ctx.snapshot.user_type(id.0),
            _ => None,
        };
        let routine = Routine::new(Arc::new(desc.clone()), row);
        let Some(detail) = self.result_mismatch(&routine, last.and_then(|last| last.columns.as_deref()))
        else {
            return Ok(plans);
        };
        let message = format!("return type mismatch in function declared to return {}", routine.result);
        Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail))
    }

    /// The reason why the columns of the last statement are not the routine's result, if there is one.
    fn result_mismatch(&self, routine: &Routine, columns: Option<&[OutputColumn]>) -> Option<String> {
        if routine.result == DataType::Void {
            return None;
        }
        let Some(columns) = columns else {
            return Some(
                "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.".to_owned(),
            );
        };
        if !routine.gives_rows() {
            let [only] = columns else {
                return Some("Final statement must return exactly one column.".to_owned());
            };
            return (!self.is_assignable(&only.ty, &routine.result))
                .then(|| format!("Actual return type is {}.", only.ty));
        }
        if routine.columns.is_empty()
            || !routine.desc.is_procedure
                && matches!(columns, [only] if self.is_assignable(&only.ty, &routine.result))
        {
            return None;
        }
        let mut wanted: Vec<_> = routine.columns.iter().collect();
        if let Some(at) = routine.omitted_region(columns.len()) {
            wanted.remove(at);
        }
        if columns.len() != wanted.len() {
            let how = if columns.len() > wanted.len() { "many" } else { "few" };
            return Some(format!("Final statement returns too {how} columns."));
        }
        let mut pairs = columns.iter().zip(wanted).zip(1..);
        let ((given, (_, wanted)), number) =
            pairs.find(|((given, (_, wanted)), _)| !self.is_assignable(&given.ty, wanted))?;
        Some(format!("Final statement returns {} instead of {wanted} at column {number}.", given.ty))
    }

    fn is_assignable(&self, from: &DataType, to: &DataType) -> bool {
        let (from, to, context) = (from.of_values(), to.of_values(), CastContext::Assignment);
        let is_row = |ty: &DataType| ty.is_composite() || *ty == DataType::Record;
        // A query returns object identifier types as text.
        to.is_oid_like()
            || from.same_type(&to)
            || is_row(&from) && is_row(&to) && [&from, &to].into_iter().any(crate::bind::row::is_record)
            || can_cast(&from, &to, context)
            || self.resolver.user_cast(&from, &to, context).is_some()
            || from.element().zip(to.element()).is_some_and(|(from, to)| self.is_assignable(&from, &to))
    }
}

/// `true` for queries, writes and CALL. Other statements resolve their names only when they run.
fn is_analyzed(statement: &ParsedStatement) -> bool {
    use Statement as S;
    match &*statement.syntax {
        Syntax::Ast(s) => matches!(s, S::Query(_) | S::Insert(_) | S::Update(_) | S::Delete(_) | S::Merge(_)),
        Syntax::Command(Command::Routine(routine)) => matches!(**routine, RoutineSyntax::Call(_)),
        Syntax::Command(_) | Syntax::Ddl(_) | Syntax::Explain { .. } => false,
    }
}

/// `true` if the body may call the routine itself, which the catalog does not have yet.
fn may_recurse(desc: &RoutineDesc) -> bool {
    let (body, name) = (desc.body.to_lowercase(), desc.head.name.to_lowercase());
    body.match_indices(&name).any(|(at, _)| {
        !body[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_')
            && body[at + name.len()..].trim_start_matches('"').trim_start().starts_with('(')
    })
}
