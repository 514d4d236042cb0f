//! SQL of a body: planned when it is first reached, and kept while the catalog and the variables stay as they are.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use meridian_catalog::{Authority, CatalogSnapshot};
use meridian_datum::natural_type;
use meridian_datum::{
    CastContext, DataType, Datum, Result, SqlError, SqlState, can_cast, cast, parse_text, to_text,
};
use meridian_plan::needs::Needs;
use meridian_plan::routine::Routine;
use meridian_plan::routine::syntax::{Kept, Source, Sql, TypeName};
use meridian_plan::routine::{KEY_COLUMN, Variable, VariableRow, Variables};
use meridian_plan::{
    NO_VARIABLES, ParsedStatement, PlanContext, PlannedStatement, PlannedValue, VariableType, plan_statement,
    plan_type, plan_value,
};

use super::Outcome;
use super::steps::Run;
use super::variables::{Fields, Place, RowValue};
use crate::eval::Row;

/// Where names are looked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Path {
    user: String,
    schemas: Vec<String>,
    row_security: bool,
}

/// What was made of a text.
struct Planned {
    catalog: Weak<CatalogSnapshot>,
    path: Arc<Path>,
    variables: Arc<Variables>,
    form: Form,
}

#[derive(Clone)]
enum Form {
    Value(Arc<PlannedValue>),
    Statement(Arc<PlannedStatement>),
}

/// A type that a declaration was found to have.
struct PlannedType {
    catalog: Weak<CatalogSnapshot>,
    path: Arc<Path>,
    ty: VariableType,
}

/// The rows of a statement with their columns.
#[derive(Debug)]
pub(super) struct Rows {
    /// The statement, with its text.
    pub(super) query: (Arc<str>, Arc<PlannedStatement>),
    pub(super) fields: Fields,
    pub(super) rows: Vec<Vec<Datum>>,
    pub(super) affected: u64,
    /// It gives rows, whether or not there are any.
    pub(super) has_rows: bool,
}

impl Rows {
    /// The rows as a function gives them: the fields of its result may come as columns, or as one value.
    pub(super) fn shaped_for(mut self, routine: &Routine) -> Rows {
        let is_row = |ty: &DataType| ty.is_composite() || *ty == DataType::Record;
        let is_one_row = matches!(&*self.fields, [(_, ty)] if is_row(ty));
        let wanted = routine.output_types();
        if is_one_row
            && routine.gives_rows()
            && !matches!(routine.columns.as_slice(), [(_, ty)] if is_row(ty))
        {
            for row in &mut self.rows {
                *row = match row.pop() {
                    Some(Datum::Record(fields)) => fields.to_vec(),
                    _ => vec![Datum::Null; wanted.len()],
                };
            }
            // Nothing but the values tells the types of `ROW(...)`.
            let found = |(at, ty): (usize, &DataType)| match self.fields[0].1.fields().get(at) {
                Some(field) => field.ty.clone(),
                None => {
                    let known = self.rows.iter().filter_map(|row| row.get(at)).find(|value| !value.is_null());
                    known.map_or_else(|| ty.clone(), natural_type)
                }
            };
            let width =
                self.rows.iter().map(Vec::len).find(|len| *len != wanted.len()).unwrap_or(wanted.len());
            let types = wanted.iter().cycle().take(width).enumerate().map(found);
            self.fields = types.map(|ty| (Arc::from(""), ty)).collect();
        }
        self
    }
}

impl<'h, 'b> Run<'h, 'b> {
    /// Where names are looked for now. All planning begins here, so this also takes up changes of the catalog.
    pub(super) fn path(&mut self) -> Arc<Path> {
        if self.host.catch_up() {
            (self.path, self.authority) = (None, None);
        }
        if let Some(path) = &self.path {
            return path.clone();
        }
        let session = &self.host.statement().session;
        let path = Arc::new(Path {
            user: session.user().into_owned(),
            schemas: session.search_path(),
            row_security: session.setting("row_security").is_none_or(|value| value == "on"),
        });
        self.path = Some(path.clone());
        path
    }

    /// The collation that a declaration names.
    pub(super) fn collation(&mut self, name: &[String]) -> Result<u32> {
        let path = self.path();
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
        path: &Path,
        variables: &Variables,
        types: &[DataType],
        plan: impl FnOnce(&PlanContext<'_>) -> T,
    ) -> T {
        let stmt = self.host.statement();
        let session_user = stmt.session.session_user();
        let schemas = stmt.authority().open_path(
            &stmt.catalog,
            stmt.session.database(),
            &path.user,
            path.schemas.clone(),
        );
        plan(&PlanContext {
            snapshot: &stmt.catalog,
            database: stmt.session.database(),
            user: &path.user,
            session_user: &session_user,
            row_security: path.row_security,
            search_path: &schemas,
            param_types: types,
            eval: &stmt.eval,
            variables,
            random_serials: false,
            checks_bodies: stmt.session.setting("check_function_bodies").is_none_or(|value| value == "on"),
            steering: Default::default(),
        })
    }

    fn plan(&mut self, text: &str, is_value: bool, variables: &Variables) -> Result<Form> {
        let path = self.path();
        let types = variables.types();
        let source = if is_value { format!("SELECT {text}") } else { text.to_owned() };
        let mut statement = parse_one(&source)?;
        check_not_alone(&statement)?;
        if self.keeps_keys {
            statement = statement.with_keys();
        }
        self.with_context(&path, variables, &types, |ctx| {
            if is_value && let Some(value) = plan_value(ctx, &statement) {
                return Ok(Form::Value(Arc::new(value)));
            }
            plan_statement(ctx, &statement).map(|planned| Form::Statement(Arc::new(planned)))
        })
        .map_err(|e| e.without_position().with_context(|| format!("SQL statement \"{text}\"")))
    }

    /// The plan of a text of the body.
    fn planned(&mut self, sql: &Sql, is_value: bool) -> Result<Form> {
        let (path, variables) = (self.path(), self.frame.names());
        if let Some(known) = sql.kept.get::<Planned>() {
            let is_current =
                std::ptr::eq(known.catalog.as_ptr(), Arc::as_ptr(&self.host.statement().catalog));
            let is_same = Arc::ptr_eq(&known.variables, &variables) || known.variables == variables;
            if is_current && is_same && (Arc::ptr_eq(&known.path, &path) || known.path == path) {
                return Ok(known.form.clone());
            }
        }
        let form = self.plan(&sql.text, is_value, &variables)?;
        let keeps = match &form {
            Form::Value(_) => true,
            Form::Statement(planned) => planned.cacheable,
        };
        if keeps {
            let catalog = Arc::downgrade(&self.host.statement().catalog);
            sql.kept.put(Arc::new(Planned { catalog, path, variables, form: form.clone() }));
        }
        Ok(form)
    }

    /// Refuses what the current role may not do.
    fn authorize(&mut self, needs: &Needs) -> Result<()> {
        if needs.is_empty() {
            return Ok(());
        }
        let path = self.path();
        let stmt = self.host.statement();
        let is_known = |(of, ..): &(Arc<Path>, u64, Authority)| *of == path;
        if !self.authority.as_ref().is_some_and(is_known) {
            // Apart from those that sessions give.
            static NUMBERS: AtomicU64 = AtomicU64::new(1 << 63);
            self.authority = Some((path, NUMBERS.fetch_add(1, Ordering::Relaxed), stmt.authority()));
        }
        let (_, number, who) = self.authority.as_ref().expect("worked out above");
        needs.check(who, *number, &stmt.catalog, stmt.session.database())
    }

    async fn run(
        &mut self,
        text: &Arc<str>,
        planned: Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<Rows> {
        self.authorize(&planned.needs)?;
        let Outcome { rows, affected, prepared } = self
            .host
            .run(text, planned.clone(), params)
            .await
            .map_err(|e| e.without_position().with_context(|| format!("SQL statement \"{text}\"")))?;
        // It may have set where names are looked for, also by a function.
        self.path = None;
        let planned = prepared.unwrap_or(planned);
        let (columns, query) = (planned.columns.as_deref(), (text.clone(), planned.clone()));
        let fields = columns.unwrap_or_default().iter().map(|c| (Arc::from(c.name.as_str()), c.ty.clone()));
        Ok(Rows { query, fields: fields.collect(), rows, affected, has_rows: columns.is_some() })
    }

    /// Runs a statement of the body.
    pub(super) async fn statement(&mut self, sql: &Sql) -> Result<Rows> {
        let Form::Statement(planned) = self.planned(sql, false)? else {
            return Err(SqlError::internal("a statement is no value"));
        };
        let values = self.frame.values();
        self.run(&sql.text, planned, values).await
    }

    /// Runs a text that was computed, over values that it names `$1`, `$2` and so on.
    pub(super) async fn dynamic(&mut self, text: &Sql, using: &[Sql]) -> Result<Rows> {
        let (command, ty) = self.value(text).await?;
        if command.is_null() {
            let message = "query string argument of EXECUTE is null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        let command: Arc<str> = self.text_of(&command, &ty).into();
        let (mut types, mut values) = (Vec::new(), Vec::new());
        for sql in using {
            let (value, ty) = self.value(sql).await?;
            types.push(ty);
            values.push(value);
        }
        let statements = meridian_plan::parse(&command).map_err(SqlError::without_position)?;
        if self.keeps_keys && statements.len() != 1 {
            let message = "cannot open multi-query plan as cursor";
            return Err(SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, message));
        }
        let variables = self.transition_tables(&mut types, &mut values);
        let mut last = None;
        // Each is planned after those before it have run, because they may create what it names.
        for mut statement in statements {
            self.host.statement().checkpoint().await?;
            check_not_alone(&statement)?;
            if self.keeps_keys {
                statement = statement.with_keys();
            }
            let path = self.path();
            let planned = self.with_context(&path, &variables, &types, |ctx| plan_statement(ctx, &statement));
            let planned = planned
                .map_err(|e| e.without_position().with_context(|| format!("SQL statement \"{command}\"")))?;
            last = Some(self.run(&command, Arc::new(planned), values.clone()).await?);
        }
        Ok(last.unwrap_or_else(|| Rows {
            query: (command, self.host.statement().planned.clone()),
            fields: Vec::new().into(),
            rows: Vec::new(),
            affected: 0,
            has_rows: false,
        }))
    }

    /// The only variables that a computed text sees: a trigger's transition tables. They are appended to its parameters.
    fn transition_tables(&mut self, types: &mut Vec<DataType>, values: &mut Vec<Datum>) -> Variables {
        let is_table = |row: &VariableRow| {
            row.name.starts_with('\0')
                && row.values.first().is_some_and(|rows| rows.name.is_empty() && rows.ty.is_array())
        };
        let (all, mut seen) = (self.frame.names(), Variables(Vec::new(), Default::default()));
        if !all.0.iter().any(is_table) {
            return seen;
        }
        let using = types.iter().map(|ty| Variable {
            name: "".into(),
            ty: ty.clone(),
            is_bare: false,
            collation: None,
        });
        seen.0.push(VariableRow { name: "".into(), values: using.collect(), is_absent: false });
        let mut held = self.frame.values().into_iter();
        for row in &all.0 {
            let own: Vec<Datum> = held.by_ref().take(row.values.len()).collect();
            if is_table(row) {
                types.extend(row.values.iter().map(|variable| variable.ty.clone()));
                values.extend(own);
                seen.0.push(row.clone());
            }
        }
        seen
    }

    /// The rows of a query, however it is written.
    pub(super) async fn source(&mut self, source: &Source) -> Result<Rows> {
        match source {
            Source::Text(sql) => self.statement(sql).await,
            Source::Computed { text, using } => self.dynamic(text, using).await,
        }
    }

    /// The rows of a cursor's query, and apart from them their keys, where each is a row of one table.
    pub(super) async fn with_keys(&mut self, source: &Source) -> Result<(Rows, Option<Keys>)> {
        self.keeps_keys = true;
        let rows = self.source(source).await;
        self.keeps_keys = false;
        rows.map(apart)
    }

    /// The value of an expression, and its type.
    pub(super) async fn value(&mut self, sql: &Sql) -> Result<(Datum, DataType)> {
        match self.planned(sql, true)? {
            Form::Value(planned) => {
                self.authorize(&planned.needs)?;
                let values = self.frame.values();
                let value = match planned.expr.is_volatile() {
                    true => self.host.compute(&planned.expr, &values).await?,
                    false => compute(self.host.statement(), &planned.expr, &values).await?,
                };
                Ok((value, planned.expr.ty()))
            }
            Form::Statement(planned) => {
                let values = self.frame.values();
                let text: Arc<str> = format!("SELECT {}", sql.text).into();
                let Rows { fields, mut rows, .. } = self.run(&text, planned, values).await?;
                if fields.len() != 1 {
                    let message = format!("query returned {} columns", fields.len());
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                if rows.len() > 1 {
                    let message = "query returned more than one row";
                    return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message));
                }
                let value = rows.pop().and_then(|mut row| row.pop()).unwrap_or_default();
                Ok((value, fields[0].1.clone()))
            }
        }
    }

    /// Adds the variables that a query names to the error of its INTO STRICT, if `print_strict_params` asks for that.
    pub(super) fn with_parameters(&self, error: SqlError, source: &Source) -> SqlError {
        let is_set = || {
            self.host
                .statement()
                .session
                .setting("plpgsql.print_strict_params")
                .is_some_and(|value| matches!(&*value, "on" | "true"))
        };
        let (Source::Text(sql), true) = (source, self.prints_parameters.unwrap_or_else(is_set)) else {
            return error;
        };
        let text = sql.text.to_ascii_lowercase();
        let words = text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
        let named: std::collections::BTreeMap<_, _> =
            words.filter_map(|word| Some((self.frame.find(word)?, word))).collect();
        let shown = |(slot, name)| {
            let place = Place { slot, field: None };
            Some(match (self.frame.value_at(place), self.frame.type_at(place)?) {
                (Datum::Null, _) => format!("{name} = NULL"),
                (value, ty) => format!("{name} = '{}'", self.text_of(&value, &ty).replace('\'', "''")),
            })
        };
        let all: Vec<String> = named.into_iter().filter_map(shown).collect();
        if all.is_empty() { error } else { error.with_detail(format!("parameters: {}", all.join(", "))) }
    }

    /// Whether a condition holds; NULL does not.
    pub(super) async fn holds(&mut self, sql: &Sql) -> Result<bool> {
        let (value, ty) = self.value(sql).await?;
        Ok(self.convert(value, &ty, &DataType::Bool).await?.as_bool() == Some(true))
    }

    pub(super) async fn integer(&mut self, sql: &Sql) -> Result<Option<i64>> {
        let (value, ty) = self.value(sql).await?;
        Ok(self.convert(value, &ty, &DataType::Int4).await?.as_int())
    }

    pub(super) fn text_of(&self, value: &Datum, ty: &DataType) -> String {
        to_text(&self.host.statement().eval, value, ty)
    }

    /// The value of an expression for a message: a `regclass` and its like come as names.
    pub(super) async fn shown_value(&mut self, sql: &Sql) -> Result<(Datum, DataType)> {
        let (value, ty) = self.value(sql).await?;
        if !ty.is_oid_like() {
            return Ok((value, ty));
        }
        Ok((self.convert(value, &ty, &DataType::Text).await?, DataType::Text))
    }

    /// A value as one of another type, as by an assignment. What no cast takes there goes by its text, as in PostgreSQL.
    pub(super) async fn convert(&mut self, value: Datum, from: &DataType, to: &DataType) -> Result<Datum> {
        let is_domain = to.is_domain() || from != to && !value.is_null() && has_domain(to);
        if !is_domain && (value.is_null() || from == to) {
            return Ok(value);
        }
        let is_name = |ty: &DataType| ty.is_oid_like() && *ty != DataType::Oid;
        if is_domain || is_name(to) && from.is_string() || is_name(from) && to.is_string() {
            // These need the catalog.
            // A query gives the name of a `regclass`, and a variable holds its number.
            let number = if is_name(to) { "::pg_catalog.oid" } else { "" };
            let statement = parse_one(&format!("SELECT $1::{}{number}", to.stored_name()))?;
            let path = self.path();
            let types = [from.clone()];
            let planned =
                self.with_context(&path, &NO_VARIABLES, &types, |ctx| plan_statement(ctx, &statement))?;
            let mut rows = self.run(&format!("$1::{to}").into(), Arc::new(planned), vec![value]).await?.rows;
            return Ok(rows.pop().and_then(|mut row| row.pop()).unwrap_or_default());
        }
        let eval = &self.host.statement().eval;
        if can_cast(from, to, CastContext::Assignment) {
            return eval.interruptible(|| cast(eval, value, from, to, CastContext::Assignment));
        }
        eval.interruptible(|| parse_text(eval, &to_text(eval, &value, from), to))
    }

    /// A type that is declared.
    pub(super) fn declared(&mut self, name: &TypeName, kept: &Kept) -> Result<VariableType> {
        // Of another variable.
        if let TypeName::TypeOf(path) = name
            && let [first, ..] = path.as_slice()
            && self.frame.find(first).is_some()
        {
            let target =
                meridian_plan::routine::syntax::Target { path: path.clone(), subscripts: Vec::new() };
            let place = self.frame.place(&target)?;
            if place.field.is_none() {
                return Ok(self.frame.slot(place.slot).ty.clone());
            }
            return Ok(VariableType::Value(self.frame.type_at(place).unwrap_or(DataType::Text)));
        }
        let path = self.path();
        if let Some(known) = kept.get::<PlannedType>()
            && std::ptr::eq(known.catalog.as_ptr(), Arc::as_ptr(&self.host.statement().catalog))
            && (Arc::ptr_eq(&known.path, &path) || known.path == path)
        {
            return Ok(known.ty.clone());
        }
        let ty = self.with_context(&path, &NO_VARIABLES, &[], |ctx| plan_type(ctx, name));
        let ty = ty.map_err(SqlError::without_position)?;
        let catalog = Arc::downgrade(&self.host.statement().catalog);
        kept.put(Arc::new(PlannedType { catalog, path, ty: ty.clone() }));
        Ok(ty)
    }
}

/// The value of an expression over the variables of a routine.
///
/// # Errors
/// Those of the expression.
pub async fn compute(
    statement: &crate::Statement,
    expr: &meridian_plan::Expr,
    variables: &[Datum],
) -> Result<Datum> {
    let (ctx, row) = (statement.ctx(), Row::Values(variables));
    let resolved = ctx.resolve_row([expr], row).await?;
    ctx.scope_with(&resolved).datum(expr, row)
}

/// Refuses a statement that needs a transaction of its own.
fn check_not_alone(statement: &ParsedStatement) -> Result<()> {
    let Some(what) = statement.stands_alone() else { return Ok(()) };
    Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} cannot be executed from a function")))
}

/// `true` if a type is a domain, or has one among its fields at any depth.
fn has_domain(ty: &DataType) -> bool {
    ty.is_domain() || ty.element().as_ref().unwrap_or(ty).fields().iter().any(|field| has_domain(&field.ty))
}

/// The keys of the rows of a cursor.
#[derive(Debug)]
pub(super) struct Keys {
    pub(super) fields: Fields,
    pub(super) rows: Vec<Vec<Datum>>,
}

impl Keys {
    /// The key of a row, counted from 0; NULLs where there is none.
    pub(super) fn at(&self, row: Option<usize>) -> RowValue {
        let values = row.and_then(|row| self.rows.get(row)).cloned();
        let values = values.unwrap_or_else(|| vec![Datum::Null; self.fields.len()]);
        RowValue { fields: self.fields.clone(), values }
    }
}

/// Takes the keys out of the rows of a cursor's query.
pub(super) fn apart(mut all: Rows) -> (Rows, Option<Keys>) {
    let own = all.fields.iter().take_while(|(name, _)| !name.starts_with(KEY_COLUMN)).count();
    if own == all.fields.len() {
        return (all, None);
    }
    let (fields, key) = all.fields.split_at(own);
    let (fields, key): (Fields, Fields) = (fields.into(), key.into());
    let rows = all.rows.iter_mut().map(|row| row.split_off(own)).collect();
    all.fields = fields;
    (all, Some(Keys { fields: key, rows }))
}

/// The one statement of a text.
pub(super) fn parse_one(text: &str) -> Result<ParsedStatement> {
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
