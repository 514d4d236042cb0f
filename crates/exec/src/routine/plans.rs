//! Plans of a body. A text is planned when it is first reached. The plan is kept beside the text, and serves all calls that
//! have the same catalog, settings and layout of variables.

use std::sync::{Arc, OnceLock, Weak};

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::needs::Needs;
use meridian_plan::routine::syntax::{Found, Kept, Sql, TypeName};
use meridian_plan::routine::{Conflict, Variables};
use meridian_plan::session::SessionStatement;
use meridian_plan::{
    EnabledMethods, Expr, NO_VARIABLES, ParsedStatement, PlanContext, PlannedStatement, StatementPlan,
    Steering, VariableType, plan_statement, plan_type, plan_value,
};

use super::in_place::Assignment;
use super::sql::is_name;
use super::steps::Run;
use super::variables::{Fields, Layout};
use crate::point::CompiledPoint;

/// The longest text of an EXECUTE whose plan is kept. Longer ones hold lists of values, and seldom come twice.
const COMMAND_BYTES_MAX: usize = 4096;

/// The role and the settings that routines depend on, decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoutineSettings {
    /// The current role.
    pub user: Arc<str>,
    /// See [`crate::SessionView::is_unlisted`].
    pub is_unlisted: bool,
    /// `search_path`
    pub schemas: Arc<[String]>,
    /// `row_security`
    pub row_security: bool,
    /// The `enable_*` settings.
    pub methods: EnabledMethods,
    /// `plan_cache_mode` allows plans for particular values.
    pub has_custom_plans: bool,
    /// `plpgsql.variable_conflict`
    pub conflict: Conflict,
    /// `plpgsql.check_asserts`
    pub checks_asserts: bool,
    /// `plpgsql.extra_errors` or `plpgsql.extra_warnings` is set.
    pub has_extra_checks: bool,
}

/// The catalog and settings of a plan. Privileges follow from them, so they are checked when the plan is made.
struct Basis {
    catalog: Weak<CatalogSnapshot>,
    settings: Arc<RoutineSettings>,
}

impl Basis {
    fn is_outdated(&self) -> bool {
        self.catalog.strong_count() == 0
    }
}

/// The plan of a text.
pub(super) struct Planned {
    basis: Basis,
    pub(super) layout: Arc<Layout>,
    pub(super) form: Form,
    /// For the right side of an assignment. `None` inside stands for the general way.
    pub(super) assignment: OnceLock<Option<Assignment>>,
}

pub(super) enum Form {
    Value(Value),
    Statement(Box<Query>),
}

/// The role of a text in its routine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Expression,
    Statement,
    /// The statement that gives an SQL function's value. It may be no more than an expression.
    Result,
}

/// An expression without queries, over the variables as columns.
pub(super) struct Value {
    pub(super) expr: Expr,
    pub(super) ty: DataType,
    pub(super) calls: Calls,
    /// It has nothing but integers, booleans and their operators.
    pub(super) is_integral: bool,
}

/// The kind of an expression's calls, besides functions that only compute.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Calls {
    Nothing,
    Stable,
    Volatile,
}

impl Value {
    pub(super) fn new(expr: Expr) -> Value {
        let sets = expr.any(&mut |e| matches!(e, Expr::Session { function, .. } if function.is_volatile()));
        let calls = match sets || crate::eval::calls(&expr) {
            false => Calls::Nothing,
            true if expr.is_volatile() => Calls::Volatile,
            true => Calls::Stable,
        };
        Value { ty: expr.ty(), is_integral: super::integers::is_integral(&expr), expr, calls }
    }
}

/// A statement of a routine, with all that its runs have in common.
pub struct Query {
    /// Its text.
    pub text: Arc<str>,
    /// Its plan.
    pub planned: Arc<PlannedStatement>,
    pub(super) fields: Fields,
    /// Holds its [`Point`] and its [`Custom`] plans.
    kept: Kept,
    /// The input for planning again, if the values of its parameters may call for other plans.
    source: Option<(ParsedStatement, Variables, Vec<DataType>)>,
}

/// The codecs of a point statement.
pub(super) struct Point {
    catalog: Weak<CatalogSnapshot>,
    pub(super) compiled: CompiledPoint,
}

/// The plan for values whose conditions keep so many rows, in powers of ten.
pub(super) struct Custom {
    magnitudes: Vec<Option<u8>>,
    pub(super) query: Query,
}

impl Query {
    fn new(text: &Arc<str>, planned: PlannedStatement) -> Query {
        Query {
            text: text.clone(),
            fields: fields_of(&planned),
            planned: Arc::new(planned),
            kept: Kept::default(),
            source: None,
        }
    }

    fn is_reusable(&self) -> bool {
        self.planned.cacheable
            || matches!(&self.planned.plan, StatementPlan::Session(statement)
                if matches!(**statement, SessionStatement::Call { .. } | SessionStatement::Notify { .. }))
    }

    pub(super) fn point(&self, catalog: &Arc<CatalogSnapshot>) -> Result<Found<'_, Point>> {
        if let Some(known) =
            self.kept.find(|known: &Point| std::ptr::eq(known.catalog.as_ptr(), Arc::as_ptr(catalog)))
        {
            return Ok(known);
        }
        let compiled = CompiledPoint::new(&self.planned.plan, catalog)?;
        let compiled =
            compiled.ok_or_else(|| SqlError::internal("a function's statement has no operators"))?;
        Ok(self.kept.put(Point { catalog: Arc::downgrade(catalog), compiled }, |_| true))
    }
}

/// A statement that EXECUTE has run.
pub(super) struct Executed {
    basis: Basis,
    variables: Variables,
    types: Vec<DataType>,
    pub(super) query: Query,
}

/// A conversion that needs the catalog. Its value is the first parameter or column.
pub(super) struct PlannedCast {
    basis: Basis,
    types: [DataType; 2],
    pub(super) form: Form,
}

/// A type that a declaration was found to have.
struct PlannedType {
    basis: Basis,
    name: TypeName,
    /// With the collation that `%TYPE` brings.
    ty: (VariableType, Option<u32>),
}

impl<'b> Run<'_, 'b> {
    /// Takes up changes of the catalog and the settings. All planning begins here.
    #[inline]
    pub(super) fn refresh(&mut self) {
        if self.host.catch_up() || self.is_stale {
            self.settings = self.host.statement().session.routine_settings();
            self.is_stale = false;
        }
    }

    fn basis(&self) -> Basis {
        Basis { catalog: Arc::downgrade(&self.host.statement().catalog), settings: self.settings.clone() }
    }

    #[inline]
    fn has_basis(&mut self, basis: &Basis) -> bool {
        if !Arc::ptr_eq(&basis.settings, &self.settings) {
            if basis.settings != self.settings {
                return false;
            }
            // The next comparison is then one of addresses.
            self.settings = basis.settings.clone();
        }
        std::ptr::eq(basis.catalog.as_ptr(), Arc::as_ptr(&self.host.statement().catalog))
    }

    /// The collation that a declaration names.
    pub(super) fn collation(&mut self, name: &[String]) -> Result<u32> {
        self.refresh();
        let path = &self.settings;
        let stmt = self.host.statement();
        stmt.catalog.find_collation(stmt.session.database(), &path.schemas, &path.user, name).ok_or_else(
            || {
                let message =
                    format!("collation \"{}\" for encoding \"UTF8\" does not exist", name.join("."));
                SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            },
        )
    }

    fn with_context<T>(
        &self,
        variables: &Variables,
        types: &[DataType],
        values: &[Datum],
        plan: impl FnOnce(&PlanContext<'_>) -> T,
    ) -> T {
        let (stmt, settings) = (self.host.statement(), &self.settings);
        let (session_user, database) = (stmt.session.session_user(), stmt.session.database());
        let schemas =
            stmt.authority().open_path(&stmt.catalog, database, &settings.user, settings.schemas.to_vec());
        plan(&PlanContext {
            snapshot: &stmt.catalog,
            database,
            user: &settings.user,
            session_user: &session_user,
            row_security: settings.row_security,
            search_path: &schemas,
            param_types: types,
            eval: &stmt.eval,
            variables,
            random_serials: false,
            checks_bodies: stmt.session.setting("check_function_bodies").is_none_or(|value| value == "on"),
            steering: Steering { enabled: settings.methods, values },
        })
    }

    /// Refuses a new plan that the current role may not run.
    fn authorize(&self, needs: &Needs) -> Result<()> {
        if needs.is_empty() {
            return Ok(());
        }
        let stmt = self.host.statement();
        // No session gives this number to an authority.
        needs.check(&stmt.authority(), u64::MAX, &stmt.catalog, stmt.session.database())
    }

    pub(super) fn plan_query(
        &mut self,
        text: &Arc<str>,
        mut statement: ParsedStatement,
        variables: &Variables,
        types: &[DataType],
    ) -> Result<Query> {
        check_not_alone(&statement)?;
        if self.keeps_keys {
            statement = statement.with_keys();
        }
        self.refresh();
        let planned = self.with_context(variables, types, &[], |ctx| plan_statement(ctx, &statement));
        let planned = planned.map_err(|e| in_statement(e, text))?;
        self.authorize(&planned.needs)?;
        let depends = self.settings.has_custom_plans && !planned.probes.is_empty();
        let source = depends.then(|| (statement, variables.clone(), types.to_vec()));
        Ok(Query { source, ..Query::new(text, planned) })
    }

    /// The plan that these values call for, unless it is the general one.
    pub(super) fn custom_plan<'q>(
        &self,
        query: &'q Query,
        values: &[Datum],
    ) -> Result<Option<Found<'q, Custom>>> {
        let Some((statement, variables, types)) = &query.source else { return Ok(None) };
        let catalog = &self.host.statement().catalog;
        let magnitudes: Vec<_> =
            query.planned.probes.iter().map(|probe| probe.magnitude(catalog, values)).collect();
        if magnitudes.iter().all(Option::is_none) {
            return Ok(None);
        }
        if let Some(known) = query.kept.find(|known: &Custom| known.magnitudes == magnitudes) {
            return Ok(Some(known));
        }
        let planned = self.with_context(variables, types, values, |ctx| plan_statement(ctx, statement));
        let planned = planned.map_err(|e| in_statement(e, &query.text))?;
        Ok(Some(query.kept.put(Custom { magnitudes, query: Query::new(&query.text, planned) }, |_| false)))
    }

    fn plan_form(
        &mut self,
        text: &Arc<str>,
        usage: Usage,
        variables: &Variables,
        types: &[DataType],
    ) -> Result<Form> {
        let statement = parse_one(text)?;
        if usage != Usage::Statement
            && let Some(planned) = self.with_context(variables, types, &[], |ctx| plan_value(ctx, &statement))
        {
            let value = Value::new(planned.expr);
            // The functions that a statement calls read that statement's snapshot.
            if usage == Usage::Expression || value.calls == Calls::Nothing {
                self.authorize(&planned.needs)?;
                return Ok(Form::Value(value));
            }
        }
        Ok(Form::Statement(Box::new(self.plan_query(text, statement, variables, types)?)))
    }

    /// The plan of a text of the body.
    #[inline]
    pub(super) fn planned<'s>(&mut self, sql: &'s Sql, usage: Usage) -> Result<Found<'s, Planned>> {
        self.refresh();
        match sql
            .kept
            .find(|known: &Planned| self.has_basis(&known.basis) && self.frame.adopts(&known.layout))
        {
            Some(known) => Ok(known),
            None => self.plan(sql, usage),
        }
    }

    #[cold]
    fn plan<'s>(&mut self, sql: &'s Sql, usage: Usage) -> Result<Found<'s, Planned>> {
        let layout = self.frame.layout();
        let text: Arc<str> =
            if usage == Usage::Expression { format!("SELECT {}", sql.text).into() } else { sql.text.clone() };
        let form = self.plan_form(&text, usage, &layout.variables, &layout.variables.types())?;
        let planned = Planned { basis: self.basis(), layout, form, assignment: OnceLock::new() };
        if matches!(&planned.form, Form::Statement(query) if !query.is_reusable()) {
            return Ok(Found::Shared(Arc::new(planned)));
        }
        Ok(sql.kept.put(planned, |known| known.basis.is_outdated()))
    }

    /// The plan of a text that an EXECUTE has run before.
    pub(super) fn known_command<'s>(
        &mut self,
        kept: &'s Kept,
        text: &str,
        variables: &Variables,
        types: &[DataType],
    ) -> Option<Found<'s, Executed>> {
        self.refresh();
        kept.find(|known: &Executed| {
            *known.query.text == *text
                && known.types == types
                && known.variables == *variables
                && self.has_basis(&known.basis)
        })
    }

    pub(super) fn keep_command<'s>(
        &self,
        kept: &'s Kept,
        query: Query,
        variables: Variables,
        types: Vec<DataType>,
    ) -> Found<'s, Executed> {
        let executed = Executed { basis: self.basis(), variables, types, query };
        if !executed.query.planned.cacheable || executed.query.text.len() > COMMAND_BYTES_MAX {
            return Found::Shared(Arc::new(executed));
        }
        kept.put(executed, |known| known.basis.is_outdated())
    }

    pub(super) fn planned_cast(&mut self, from: &DataType, to: &DataType) -> Result<Found<'b, PlannedCast>> {
        self.refresh();
        let kept = self.casts;
        if let Some(known) = kept
            .find(|known: &PlannedCast| known.types.each_ref() == [from, to] && self.has_basis(&known.basis))
        {
            return Ok(known);
        }
        // A query gives the name of a `regclass`, and a variable holds its number.
        let number = if is_name(to) { "::pg_catalog.oid" } else { "" };
        let text: Arc<str> = format!("SELECT $1::{}{number}", to.stored_name()).into();
        let types = [from.clone(), to.clone()];
        let mut form = self.plan_form(&text, Usage::Result, &NO_VARIABLES, &types[..1])?;
        if let Form::Statement(query) = &mut form {
            query.text = format!("$1::{to}").into();
        }
        Ok(kept.put(PlannedCast { basis: self.basis(), types, form }, |known| known.basis.is_outdated()))
    }

    /// A type that is declared.
    pub(super) fn declared(&mut self, name: &TypeName, kept: &Kept) -> Result<(VariableType, Option<u32>)> {
        // The type of another variable.
        if let TypeName::TypeOf(path) = name
            && let [first, ..] = path.as_slice()
            && self.frame.find(first).is_some()
        {
            let target =
                meridian_plan::routine::syntax::Target { path: path.clone(), subscripts: Vec::new() };
            let place = self.frame.place(&target)?;
            let ty = match place.field {
                None => self.frame.slot(place.slot).ty.clone(),
                Some(_) => VariableType::Value(self.frame.type_at(place).unwrap_or(DataType::Text)),
            };
            return Ok((ty, self.frame.collation_at(place)));
        }
        self.refresh();
        if let Some(known) =
            kept.find(|known: &PlannedType| known.name == *name && self.has_basis(&known.basis))
        {
            return Ok(known.ty.clone());
        }
        let ty = self.with_context(&NO_VARIABLES, &[], &[], |ctx| {
            plan_type(ctx, name).map(|ty| (ty, meridian_plan::plan_type_collation(ctx, name)))
        });
        let ty = ty.map_err(SqlError::without_position)?;
        kept.put(PlannedType { basis: self.basis(), name: name.clone(), ty: ty.clone() }, |known| {
            known.basis.is_outdated()
        });
        Ok(ty)
    }
}

pub(super) fn fields_of(planned: &PlannedStatement) -> Fields {
    let columns = planned.columns.as_deref().unwrap_or_default();
    let fields: Fields = columns.iter().map(|c| (Arc::from(c.name.as_str()), c.ty.clone())).collect();
    fields.with_collations(columns.iter().map(|c| c.collation))
}

/// Says in which statement an error came up.
pub(super) fn in_statement(error: SqlError, text: &str) -> SqlError {
    error.without_position().with_context(|| format!("SQL statement \"{text}\""))
}

/// Refuses a statement that needs a transaction of its own.
fn check_not_alone(statement: &ParsedStatement) -> Result<()> {
    if statement.has_as_of() && !statement.is_about_backups() {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME in a function"));
    }
    let Some(what) = statement.stands_alone() else { return Ok(()) };
    Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} cannot be executed from a function")))
}

/// The one statement of a text.
fn parse_one(text: &str) -> Result<ParsedStatement> {
    let mut statements = meridian_plan::parse(text).map_err(SqlError::without_position)?;
    match (statements.pop(), statements.is_empty()) {
        (Some(statement), true) => Ok(statement),
        (None, _) => Err(SqlError::new(SqlState::SYNTAX_ERROR, "there is no statement to run")),
        (Some(_), false) => {
            let message = "cannot insert multiple commands into a prepared statement";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
        }
    }
}
