//! Plans of a body. A text is planned when it is first reached. The plan is kept beside the text, and serves all calls that
//! have the same catalog and layout of variables, and agree in the settings that planning has read. A plan that has
//! read the clock serves one transaction at most.

use std::sync::{Arc, OnceLock, Weak};

use meridian_catalog::{CatalogSnapshot, FIRST_USER_OID, RoutineVolatility};
use meridian_datum::{CastContext, DataType, Datum, Input, Result, SqlError, SqlState};
use meridian_plan::needs::Needs;
use meridian_plan::routine::syntax::{Found, Kept, Sql, Target, TypeName};
use meridian_plan::routine::{BodyNames, Variables};
use meridian_plan::session::SessionStatement;
use meridian_plan::{
    Coercion, Expr, NO_VARIABLES, ParsedStatement, PlanContext, PlannedStatement, StatementPlan, Steering,
    VariableType, plan_coercion, plan_type, plan_value,
};
use meridian_tuning::tunable;

use super::Host;
use super::in_place::Assignment;
use super::postponed::Postponed;
use super::split::reads_tables;
use super::steps::Run;
use super::variables::{Fields, Layout};
use crate::point::CompiledPoint;
use crate::run_context::{PlanInputs, RunClock, RunContext, RunProfile};

tunable! {
    /// The longest text of an EXECUTE whose plan is kept. Longer ones hold lists of values, and seldom come twice.
    const COMMAND_BYTES_MAX: usize = 4096, small = 32;
}

/// Everything that a plan's planning has observed. Privileges follow from it, so they are checked when the plan is
/// made.
struct Basis {
    catalog: Weak<CatalogSnapshot>,
    profile: Arc<RunProfile>,
    /// The parts of `profile` that planning has read.
    read: PlanInputs,
    /// The value of `now()`, if planning has read it, as for the literal `'today'`.
    now: Option<i64>,
}

impl Basis {
    /// `true` if a newer plan may take the place of this one.
    fn is_outdated(&self) -> bool {
        self.catalog.strong_count() == 0 || self.now.is_some()
    }
}

/// The session's profile. The host's statement is made to evaluate under it.
pub(super) fn present_profile(host: &mut dyn Host) -> Arc<RunProfile> {
    let profile = host.statement().session.profile();
    if let Some(statement) = host.statement().under(&profile) {
        host.adopt(statement);
    }
    profile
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
    pub(super) domain: Option<DataType>,
    /// The fields of a `ROW(...)`.
    pub(super) row: Option<Fields>,
    /// It is written as a literal without a type, which `:=` reads as one of its target's type.
    pub(super) is_literal: bool,
    pub(super) calls: Calls,
    /// It has nothing but integers, booleans and their operators.
    pub(super) is_integral: bool,
    /// It calls a STABLE routine, which reads the snapshot of the expression.
    pub(super) needs_snapshot: bool,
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
        Value {
            ty: expr.ty(),
            domain: None,
            row: None,
            is_literal: false,
            is_integral: super::integers::is_integral(&expr),
            needs_snapshot: expr.any(&mut is_stable_call),
            expr,
            calls,
        }
    }
}

fn is_stable_call(e: &Expr) -> bool {
    matches!(e, Expr::Routine { routine, .. } if routine.desc.volatility == RoutineVolatility::Stable)
}

/// `true` if an expression calls a routine that may write to a table.
fn may_write(e: &Expr, catalog: &CatalogSnapshot) -> bool {
    e.any(&mut |part| match part {
        Expr::Routine { routine, .. } if routine.desc.volatility == RoutineVolatility::Volatile => {
            !catalog.reach(routine.desc.head.id).only_reads()
        }
        _ => false,
    })
}

/// `true` if a STABLE routine may read a table after a write, which it must not see. Only a query hides its own writes.
/// Other expressions avoid a query, because it costs several times as much and copies each array that it appends to.
fn reads_after_write(e: &Expr, follows_write: bool, catalog: &CatalogSnapshot) -> bool {
    if is_stable_call(e) && (follows_write || may_write(e, catalog)) && reads_tables(e, catalog) {
        return true;
    }
    let (mut follows_write, mut reads) = (follows_write, false);
    e.for_each_child(&mut |operand| {
        reads = reads || reads_after_write(operand, follows_write, catalog);
        follows_write = follows_write || may_write(operand, catalog);
    });
    reads
}

/// A statement of a routine, with all that its runs have in common.
pub struct Query {
    /// Its text.
    pub text: Arc<str>,
    /// Its plan.
    pub planned: Arc<PlannedStatement>,
    /// EXECUTE has computed its text.
    pub is_dynamic: bool,
    pub(super) fields: Fields,
    /// What was taken out of its plan.
    pub(super) postponed: Option<Box<Postponed>>,
    /// Holds its [`Point`] and its [`Custom`] plans.
    kept: Kept,
    read: PlanInputs,
    has_read_clock: bool,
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
    /// Its planning may have read more of the profile than that of the general plan.
    profile: Arc<RunProfile>,
    pub(super) query: Query,
}

impl Query {
    fn new(text: &Arc<str>, planned: PlannedStatement, read: PlanInputs) -> Query {
        Query {
            text: text.clone(),
            fields: fields_of(&planned),
            planned: Arc::new(planned),
            is_dynamic: false,
            postponed: None,
            kept: Kept::default(),
            read,
            has_read_clock: false,
            source: None,
        }
    }

    /// The same statement under another plan.
    pub(super) fn with_plan(&self, planned: PlannedStatement, postponed: Postponed) -> Query {
        let postponed = Some(Box::new(postponed));
        Query { is_dynamic: self.is_dynamic, postponed, ..Query::new(&self.text, planned, self.read) }
    }

    fn is_reusable(&self) -> bool {
        self.planned.cacheable
            || !self.has_read_clock
                && matches!(&self.planned.plan, StatementPlan::Session(statement)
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

/// A [`Coercion`] between two types.
pub(super) struct KeptCoercion {
    basis: Basis,
    types: [DataType; 2],
    pub(super) value: Value,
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
        if self.is_stale || self.host.statement().is_behind() {
            self.catch_up();
        }
    }

    fn catch_up(&mut self) {
        if let Some(statement) = self.host.statement().caught_up() {
            self.host.adopt(statement);
        }
        let profile = present_profile(self.host);
        if !Arc::ptr_eq(&profile, &self.profile) {
            (self.profile, self.compared) = (profile, None);
        }
        self.is_stale = false;
    }

    fn basis(&self, read: PlanInputs) -> Basis {
        let catalog = Arc::downgrade(&self.host.statement().catalog);
        Basis { catalog, profile: self.profile.clone(), read, now: None }
    }

    #[inline]
    fn has_basis(&mut self, basis: &Basis) -> bool {
        if !Arc::ptr_eq(&basis.profile, &self.profile)
            && !basis.read.is_disjoint(self.differences(&basis.profile))
        {
            return false;
        }
        let stmt = self.host.statement();
        std::ptr::eq(basis.catalog.as_ptr(), Arc::as_ptr(&stmt.catalog))
            && basis.now.is_none_or(|now| now == stmt.eval.now())
    }

    /// The parts in which a plan's profile differs from this run's. The next comparison with it is one of addresses.
    #[inline]
    fn differences(&mut self, other: &Arc<RunProfile>) -> PlanInputs {
        if let Some((known, differences)) = &self.compared
            && Arc::ptr_eq(known, other)
        {
            return *differences;
        }
        let differences = self.profile.differences(other);
        if differences == PlanInputs::NONE {
            self.profile = other.clone();
        } else {
            self.compared = Some((other.clone(), differences));
        }
        differences
    }

    /// The collation that a declaration names.
    pub(super) fn collation(&mut self, name: &[String]) -> Result<u32> {
        self.refresh();
        let profile = &self.profile;
        let stmt = self.host.statement();
        stmt.catalog
            .find_collation(stmt.session.database(), &profile.search_path, &profile.role, name)
            .ok_or_else(|| {
                let message =
                    format!("collation \"{}\" for encoding \"UTF8\" does not exist", name.join("."));
                SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            })
    }

    /// Returns the result of `plan`, and the parts of the profile that it has read.
    fn with_context<T>(
        &self,
        variables: &Variables,
        types: &[DataType],
        values: &[Datum],
        plan: impl FnOnce(&PlanContext<'_>) -> T,
    ) -> (T, PlanInputs) {
        let stmt = self.host.statement();
        let context = RunContext { profile: self.profile.clone(), clock: RunClock::of(&stmt.eval) };
        context.plan(&stmt.catalog, stmt.session.database(), |ctx| {
            let unquoted_body = self.routine.and_then(|routine| BodyNames::of(&routine.desc));
            let is_built_in_body =
                self.routine.is_some_and(|routine| routine.desc.head.id.0 < FIRST_USER_OID);
            let steering = Steering { values, ..ctx.steering };
            let planned = plan(&PlanContext {
                param_types: types,
                variables,
                steering,
                unquoted_body,
                is_built_in_body,
                ..ctx
            });
            if ctx.eval.has_told_time() {
                // The calling query's result depends on the clock too.
                stmt.eval.note(Input::Clock);
            }
            (planned, PlanInputs::read_from(&ctx))
        })
    }

    /// Refuses a new plan that the current role may not run.
    fn authorize(&self, needs: &Needs) -> Result<()> {
        if needs.is_empty() {
            return Ok(());
        }
        let stmt = self.host.statement();
        needs.check_anew(&stmt.authority(), &stmt.catalog, stmt.session.database())
    }

    pub(super) fn plan_query(
        &mut self,
        text: &Arc<str>,
        mut statement: ParsedStatement,
        variables: &Variables,
        types: &[DataType],
    ) -> Result<Query> {
        check_not_alone(&statement)?;
        statement = statement.in_routine();
        if self.keeps_keys {
            statement = statement.with_keys();
        }
        self.refresh();
        let plan = |ctx: &PlanContext<'_>| (crate::plan_statement(ctx, &statement), ctx.eval.has_told_time());
        let ((planned, has_read_clock), read) = self.with_context(variables, types, &[], plan);
        if planned.is_err()
            && let Some((variables, types)) = self.with_anonymous_rows(variables, types)
            && let Ok(query) = self.plan_query(text, statement.clone(), &variables, &types)
        {
            return Ok(query);
        }
        let planned = planned.map_err(|e| in_statement(e, text))?;
        // The binder infers the types of further parameters, as for a client, but nothing would give them values.
        if planned.param_types.len() > types.len() {
            let message = format!("there is no parameter ${}", planned.param_types.len());
            return Err(in_statement(SqlError::new(SqlState::UNDEFINED_PARAMETER, message), text));
        }
        self.authorize(&planned.needs)?;
        let depends = self.profile.has_custom_plans && !planned.probes.is_empty();
        let source = depends.then(|| (statement, variables.clone(), types.to_vec()));
        Ok(Query { source, has_read_clock, ..Query::new(text, planned, read) })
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
            query.planned.probes.iter().map(|probe| probe.magnitude(catalog, values, &[])).collect();
        if magnitudes.iter().all(Option::is_none) {
            return Ok(None);
        }
        let serves = |known: &Custom| {
            known.magnitudes == magnitudes && known.query.read.are_equal_in(&known.profile, &self.profile)
        };
        if let Some(known) = query.kept.find(serves) {
            return Ok(Some(known));
        }
        let (planned, read) =
            self.with_context(variables, types, values, |ctx| crate::plan_statement(ctx, statement));
        let planned = planned.map_err(|e| in_statement(e, &query.text))?;
        let custom = Custom {
            magnitudes,
            profile: self.profile.clone(),
            query: Query::new(&query.text, planned, read),
        };
        Ok(Some(query.kept.put(custom, |_| false)))
    }

    fn plan_form(
        &mut self,
        text: &Arc<str>,
        usage: Usage,
        variables: &Variables,
        types: &[DataType],
    ) -> Result<(Form, Basis)> {
        let statement = parse_one(text)?;
        let value = |ctx: &PlanContext<'_>| Some((plan_value(ctx, &statement)?, ctx.eval.has_told_time()));
        if usage != Usage::Statement
            && let (Some((planned, has_read_clock)), read) = self.with_context(variables, types, &[], value)
        {
            let row = planned.row.as_ref().map(Fields::of_type);
            let mut value = Value {
                domain: planned.domain,
                row,
                is_literal: planned.is_literal,
                ..Value::new(planned.expr)
            };
            if let (Expr::Row(_), Some(to)) = (&value.expr, planned.row) {
                // Under this cast the values share the plan's type, and do not each build their own.
                let (input, from) = (Box::new(value.expr), DataType::Record);
                value.expr = Expr::Cast { input, from, to, context: CastContext::Implicit };
            }
            // The functions that a statement calls read that statement's snapshot.
            let needs_query =
                value.needs_snapshot && reads_after_write(&value.expr, false, &self.host.statement().catalog);
            if usage == Usage::Expression && !needs_query || value.calls == Calls::Nothing {
                self.authorize(&planned.needs)?;
                let now = has_read_clock.then(|| self.host.statement().eval.now());
                return Ok((Form::Value(value), Basis { now, ..self.basis(read) }));
            }
        }
        let query = self.plan_query(text, statement, variables, types)?;
        let basis = self.basis(query.read);
        Ok((Form::Statement(Box::new(query)), basis))
    }

    /// The plan of a text of the body.
    #[inline]
    pub(super) fn planned<'s>(&mut self, sql: &'s Sql, usage: Usage) -> Result<Found<'s, Planned>> {
        self.refresh();
        match self.kept_plan(sql) {
            Some(known) => Ok(known),
            None => self.plan(sql, usage),
        }
    }

    #[inline]
    fn kept_plan<'s>(&mut self, sql: &'s Sql) -> Option<Found<'s, Planned>> {
        sql.kept.find(|known: &Planned| self.has_basis(&known.basis) && self.frame.adopts(&known.layout))
    }

    #[cold]
    fn plan<'s>(&mut self, sql: &'s Sql, usage: Usage) -> Result<Found<'s, Planned>> {
        if self.reshape_variables()?
            && let Some(known) = self.kept_plan(sql)
        {
            return Ok(known);
        }
        let layout = self.frame.layout();
        let text: Arc<str> =
            if usage == Usage::Expression { format!("SELECT {}", sql.text).into() } else { sql.text.clone() };
        let (form, basis) = self.plan_form(&text, usage, &layout.variables, &layout.variables.types())?;
        let planned = Planned { basis, layout, form, assignment: OnceLock::new() };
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
                // Anonymous rows are of equal types whatever their fields are called.
                && known.types.len() == types.len()
                && known.types.iter().zip(types).all(|(a, b)| a.is_identical(b))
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
        let executed = Executed { basis: self.basis(query.read), variables, types, query };
        if !executed.query.planned.cacheable || COMMAND_BYTES_MAX.is_exceeded_by(executed.query.text.len()) {
            return Found::Shared(Arc::new(executed));
        }
        kept.put(executed, |known| known.basis.is_outdated())
    }

    /// Asks the binder for a coercion. Returns the parts of the profile that it has read, too.
    pub(super) fn plan_coercion(&self, from: &DataType, to: &DataType) -> Result<(Coercion, PlanInputs)> {
        let (coercion, read) = self.with_context(&NO_VARIABLES, &[], &[], |ctx| plan_coercion(ctx, from, to));
        Ok((coercion.map_err(SqlError::without_position)?, read))
    }

    /// The body's coercion between two types.
    pub(super) fn coercion(&mut self, from: &DataType, to: &DataType) -> Result<Found<'b, KeptCoercion>> {
        self.refresh();
        let kept = self.coercions;
        if let Some(known) = kept.find(|known: &KeptCoercion| {
            known.types[0].is_identical(from)
                && known.types[1].is_identical(to)
                && self.has_basis(&known.basis)
        }) {
            return Ok(known);
        }
        let (coercion, read) = self.plan_coercion(from, to)?;
        self.authorize(&coercion.needs)?;
        let (types, value) = ([from.clone(), to.clone()], Value::new(coercion.expr));
        Ok(kept
            .put(KeptCoercion { basis: self.basis(read), types, value }, |known| known.basis.is_outdated()))
    }

    /// A type that is declared.
    pub(super) fn declared(&mut self, name: &TypeName, kept: &Kept) -> Result<(VariableType, Option<u32>)> {
        if let TypeName::ArrayOf(element) = name {
            let (element, collation) = self.declared(element, kept)?;
            return Ok((element.array()?, collation));
        }
        // The type of another variable.
        if let TypeName::TypeOf(path) = name
            && let Ok(place) = self.frame.place(&Target { path: path.clone(), subscripts: Vec::new() })
        {
            let ty = match (place.field, &self.frame.slot(place.slot).ty) {
                (Some(_), _) | (_, VariableType::Value(_)) => {
                    VariableType::Value(self.frame.declared_at(place).unwrap_or(DataType::Text))
                }
                (None, ty) => ty.clone(),
            };
            return Ok((ty, self.frame.collation_at(place)));
        }
        self.refresh();
        if let Some(known) =
            kept.find(|known: &PlannedType| known.name == *name && self.has_basis(&known.basis))
        {
            return Ok(known.ty.clone());
        }
        let (ty, read) = self.with_context(&NO_VARIABLES, &[], &[], |ctx| {
            plan_type(ctx, name).map(|ty| (ty, meridian_plan::plan_type_collation(ctx, name)))
        });
        let ty = ty.map_err(SqlError::without_position)?;
        kept.put(PlannedType { basis: self.basis(read), name: name.clone(), ty: ty.clone() }, |known| {
            known.basis.is_outdated()
        });
        Ok(ty)
    }
}

/// The columns of a statement with their domains, which a record takes over.
pub(super) fn fields_of(planned: &PlannedStatement) -> Fields {
    let columns = planned.columns.as_deref().unwrap_or_default();
    let fields: Fields = columns
        .iter()
        .map(|c| (Arc::from(c.name.as_str()), c.declared.as_ref().unwrap_or(&c.ty).clone()))
        .collect();
    fields.with_collations(columns.iter().map(|c| c.collation))
}

/// Says in which statement an error came up.
pub(super) fn in_statement(error: SqlError, text: &str) -> SqlError {
    // A body without quotes is run from a text with marks, which no client can be sent.
    if text.contains('\0') {
        return error.without_position();
    }
    error.without_position().with_outer_context(format!("SQL statement \"{text}\""))
}

/// Refuses a statement that needs a transaction of its own.
fn check_not_alone(statement: &ParsedStatement) -> Result<()> {
    if statement.has_as_of() && !statement.is_about_backups() {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME in a function"));
    }
    if statement.is_scheduled() {
        return Err(SqlError::unsupported("AT TIMESTAMP in a function"));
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
