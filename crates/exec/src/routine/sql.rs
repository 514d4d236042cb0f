//! Runs the statements and expressions of a body.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, to_text};
use meridian_plan::routine::syntax::{Kept, Source, Sql};
use meridian_plan::routine::{KEY_COLUMN, Routine, Variable, VariableRow, Variables};
use meridian_plan::session::SessionStatement;
use meridian_plan::{CommandTag, PlannedStatement, StatementPlan};

use super::feed::Feed;
use super::plans::{Calls, Form, Planned, Query, Usage, Value, in_statement};
use super::postponed::Postponed;
use super::steps::Run;
use super::variables::{Fields, Place};
use super::{Outcome, Wanted, only_reads};
use crate::current_of::CursorScan;
use crate::eval::Row;

/// The rows of a statement with their columns.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    /// The statement, with its text.
    pub(super) query: (Arc<str>, Arc<PlannedStatement>),
    pub(super) fields: Fields,
    pub(super) rows: Vec<Vec<Datum>>,
    pub(super) affected: u64,
    /// It gives rows, whether or not there are any.
    pub(super) has_rows: bool,
    /// See [`Outcome::scan`].
    pub(super) scan: Option<Arc<CursorScan>>,
    /// For a cursor or a loop, the expressions that the rows still lack.
    pub(super) postponed: Option<Box<Postponed>>,
}

impl Rows {
    /// `true` if they come from RETURNING.
    pub(super) fn are_of_write(&self) -> bool {
        matches!(
            self.query.1.tag,
            CommandTag::Insert | CommandTag::Update | CommandTag::Delete | CommandTag::Merge
        )
    }

    /// Refuses a statement without a result for a cursor or a loop. The error undoes what it has done.
    pub(super) fn check_opened(&self) -> Result<()> {
        if self.has_rows {
            return Ok(());
        }
        let message = format!("cannot open {} query as cursor", super::name_of(&self.query.1));
        Err(SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, message))
    }

    /// `true` unless the statement is a query or a write.
    pub(super) fn are_of_utility(&self) -> bool {
        let planned = &self.query.1;
        // CREATE TABLE AS has the tag of its query.
        matches!(planned.plan, StatementPlan::Ddl(_))
            || planned.tag != CommandTag::Select && !self.are_of_write()
    }

    /// Each row as one value, for a function that returns `record` and declares no columns.
    pub(super) fn into_records(self, catalog: &meridian_catalog::CatalogSnapshot) -> Vec<Vec<Datum>> {
        let record = |mut row: Vec<Datum>| match &*self.fields {
            [(_, ty)] if ty.of_values().is_composite() || *ty == DataType::Record => {
                super::returns::with_type(catalog, row.pop().unwrap_or_default(), &ty.of_values())
            }
            _ => super::returns::described(catalog, row, &self.fields),
        };
        self.rows.into_iter().map(|row| vec![record(row)]).collect()
    }

    /// Adds the [region that the function omits](Routine::omitted_region), as NULL.
    pub(super) fn with_region(mut self, routine: &Routine) -> Rows {
        let Some(at) = routine.omitted_region(self.fields.len()) else { return self };
        let mut fields = self.fields.to_vec();
        fields.insert(at, routine.columns[at].clone());
        self.fields = fields.into_iter().collect();
        self.rows.iter_mut().for_each(|row| row.insert(at, Datum::Null));
        self
    }

    /// `true` if the only column has anonymous rows that hold a row of this type, rather than being one.
    fn wraps(&self, inner: &DataType) -> bool {
        let first = self.rows.iter().flatten().find(|value| !value.is_null());
        let Some(Datum::Record(row)) = first else { return false };
        matches!(&**row, [only] if inner.fields().len() > 1 || matches!(only, Datum::Record(_)))
    }

    /// The type of the only column, if each of its values is a whole row of the function's result.
    pub(super) fn whole_row_type(&self, routine: &Routine) -> Option<DataType> {
        let is_row = |ty: &DataType| ty.is_composite() || *ty == DataType::Record;
        let [(_, declared)] = &*self.fields else { return None };
        let ty = &declared.of_values();
        let is_field = match routine.columns.as_slice() {
            [_] if ty.oid() != DataType::Record.oid() && ty.oid() == routine.result.oid() => false,
            [(_, field)] if is_row(field) => !(*ty == DataType::Record && self.wraps(field)),
            _ => false,
        };
        (is_row(ty) && routine.gives_rows() && !is_field).then(|| ty.clone())
    }
}

fn is_call(planned: &PlannedStatement) -> bool {
    matches!(&planned.plan, StatementPlan::Session(command) if matches!(**command, SessionStatement::Call { .. }))
}

impl<'h, 'b> Run<'h, 'b> {
    async fn run(&mut self, query: &Query, params: Vec<Datum>, wanted: Wanted) -> Result<Rows> {
        self.read_ahead().await?;
        // A loop outlives a COMMIT, so the transaction may not know its cursor yet.
        self.list_loop_cursors();
        self.host.statement().checkpoint().await?;
        if self.profile.is_restricted {
            crate::restricted::check(&query.planned).map_err(|e| in_statement(e, &query.text))?;
        }
        let custom = self.custom_plan(query, &params)?;
        let query = custom.as_ref().map_or(query, |custom| &custom.query);
        let split = Postponed::split(&query.planned, &params, &self.host.statement().catalog, wanted);
        // A query that keeps its LIMIT reads no further than that needs. Only the loop of a cursor keeps keys.
        let split = split.filter(|(_, calls)| {
            wanted != Wanted::AsAsked
                || !Feed::takes_at_once(calls, !self.keeps_keys && self.host.is_atomic())
        });
        let opening = split.map(|(rest, calls)| Box::new(query.with_plan(rest, calls)));
        let query = opening.as_deref().unwrap_or(query);
        // It may change settings, also by a function.
        self.is_stale = true;
        let Outcome { rows, affected, prepared, rest, scan, is_tested } =
            self.host.run(query, params, wanted).await.map_err(|e| in_statement(e, &query.text))?;
        self.rest = rest;
        let postponed = match &query.postponed {
            Some(postponed) if is_tested => postponed.in_two_steps().1.map(Box::new),
            postponed => postponed.clone(),
        };
        let (fields, planned) = match prepared {
            Some(planned) => (super::plans::fields_of(&planned), planned),
            None if is_call(&query.planned) => {
                let values = rows.first().map_or(&[][..], Vec::as_slice);
                (self.fields_of_outputs(&query.fields, values), query.planned.clone())
            }
            None => (query.fields.clone(), query.planned.clone()),
        };
        Ok(Rows {
            has_rows: planned.columns.is_some(),
            query: (query.text.clone(), planned),
            fields,
            rows,
            affected,
            scan,
            postponed,
        })
    }

    /// Runs a statement of the body.
    pub(super) async fn statement(&mut self, sql: &Sql, wanted: Wanted) -> Result<Rows> {
        let planned = self.planned(sql, Usage::Statement)?;
        let Form::Statement(query) = &planned.form else {
            return Err(SqlError::internal("a statement is no value"));
        };
        let values = self.frame.values(&planned.layout);
        self.run(query, values, wanted).await
    }

    /// Runs a text that was computed, over values that it names `$1`, `$2` and so on.
    async fn dynamic(&mut self, text: &Sql, using: &[Sql], wanted: Wanted) -> Result<Rows> {
        // The queries that compute the text and the values are not the cursor's.
        let keeps_keys = std::mem::take(&mut self.keeps_keys);
        let (command, ty) = self.value(text).await?;
        if command.is_null() {
            let message = "query string argument of EXECUTE is null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        let command = self.text_of(&command, &ty);
        let (mut types, mut values) = (Vec::new(), Vec::new());
        for sql in using {
            let (value, ty) = self.value(sql).await?;
            types.push(ty);
            values.push(value);
        }
        self.keeps_keys = keeps_keys;
        self.using = values.iter().cloned().zip(types.iter().cloned()).collect();
        self.run_text(&command, &text.kept, types, values, wanted).await
    }

    /// Runs the statements of a text. `kept` holds the plans of earlier ones.
    pub(super) async fn run_text(
        &mut self,
        command: &str,
        kept: &Kept,
        mut types: Vec<DataType>,
        mut values: Vec<Datum>,
        wanted: Wanted,
    ) -> Result<Rows> {
        self.reshape_parameters(&mut values, &mut types)?;
        let command: Arc<str> = self.profile.body_rules.conforming(command)?.into();
        let variables = self.transition_tables(&mut types, &mut values);
        if let Some(known) = self.known_command(kept, &command, &variables, &types) {
            return self.run(&known.query, values, wanted).await;
        }
        let statements = meridian_plan::parse(&command).map_err(SqlError::without_position)?;
        if self.keeps_keys && statements.len() != 1 {
            let message = "cannot open multi-query plan as cursor";
            return Err(SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, message));
        }
        let is_alone = statements.len() == 1;
        let mut last = None;
        // Each is planned after those before it have run, because they may create what it names.
        for statement in statements {
            self.reshape_parameters(&mut values, &mut types)?;
            let mut query = self.plan_query(&command, statement, &variables, &types)?;
            query.is_dynamic = true;
            if is_alone {
                let known = self.keep_command(kept, query, variables, types);
                return self.run(&known.query, values, wanted).await;
            }
            last = Some(self.run(&query, values.clone(), Wanted::All).await?);
        }
        Ok(last.unwrap_or_else(|| Rows {
            query: (command, self.host.statement().planned.clone()),
            fields: Fields::default(),
            rows: Vec::new(),
            affected: 0,
            has_rows: false,
            scan: None,
            postponed: None,
        }))
    }

    /// The only variables that a computed text sees: a trigger's transition tables. They are appended to its parameters.
    fn transition_tables(&mut self, types: &mut Vec<DataType>, values: &mut Vec<Datum>) -> Variables {
        let is_table = |row: &VariableRow| {
            row.name.starts_with('\0')
                && row.values.first().is_some_and(|rows| rows.name.is_empty() && rows.ty.is_array())
        };
        let (all, mut seen) = (self.frame.layout(), Variables(Vec::new(), Default::default()));
        if !all.variables.0.iter().any(is_table) {
            return seen;
        }
        let using = types.iter().map(|ty| Variable {
            name: "".into(),
            ty: ty.clone(),
            is_bare: false,
            collation: None,
        });
        seen.0.push(VariableRow {
            hidden: Vec::new(),
            name: "".into(),
            values: using.collect(),
            is_absent: false,
            record: None,
        });
        let mut held = self.frame.values(&all).into_iter();
        for row in &all.variables.0 {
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
    pub(super) async fn source(&mut self, source: &Source, wanted: Wanted) -> Result<Rows> {
        match source {
            Source::Text(sql) => self.statement(sql, wanted).await,
            Source::Computed { text, using } => Box::pin(self.dynamic(text, using, wanted)).await,
        }
    }

    /// The rows of a cursor's query, and apart from them their keys, where each is a row of one table.
    pub(super) async fn with_keys(&mut self, source: &Source) -> Result<(Rows, Option<Keys>)> {
        self.keeps_keys = true;
        let rows = self.source(source, Wanted::AsFetched).await;
        self.keeps_keys = false;
        rows.and_then(|rows| rows.check_opened().map(|()| apart(rows)))
    }

    /// The value of an expression, and its type.
    pub(super) async fn value(&mut self, sql: &Sql) -> Result<(Datum, DataType)> {
        let planned = self.planned(sql, Usage::Expression)?;
        self.value_by(&planned).await
    }

    /// The same by a plan that has just been found.
    pub(super) async fn value_by(&mut self, planned: &Planned) -> Result<(Datum, DataType)> {
        match &planned.form {
            Form::Value(value) if value.calls == Calls::Nothing => {
                Ok((self.at_once(value)?, value.ty.clone()))
            }
            Form::Value(value) => Ok((self.computed(value).await?, value.ty.clone())),
            Form::Statement(query) => self.queried(planned, query).await,
        }
    }

    /// Computes an expression that calls nothing which waits.
    #[inline]
    pub(super) fn at_once(&self, value: &Value) -> Result<Datum> {
        if value.is_integral
            && let Some(word) = self.frame.word(&value.expr)
        {
            return Ok(if matches!(value.ty, DataType::Bool) {
                Datum::Bool(word != 0)
            } else {
                Datum::Int(word)
            });
        }
        self.host.statement().ctx().scope().datum(&value.expr, Row::Variables(&self.frame))
    }

    /// Computes an expression whose plan has just been found.
    pub(super) async fn computed(&mut self, value: &Value) -> Result<Datum> {
        if value.calls == Calls::Nothing {
            return self.at_once(value);
        }
        self.read_ahead().await?;
        self.is_stale |= value.calls == Calls::Volatile;
        // At READ COMMITTED an expression of a volatile routine has its own snapshot, like each of its statements.
        let is_volatile = self.routine.is_none_or(|routine| !only_reads(&routine.desc));
        let callers = (value.needs_snapshot && is_volatile).then(|| {
            let stmt = self.host.statement();
            stmt.deferred.footprint(|footprint| footprint.has_later_snapshots = true);
            (stmt.txn.clone(), stmt.txn.swap_snapshot(None))
        });
        let computed = self.host.compute(&value.expr, Row::Variables(&self.frame)).await;
        if let Some((txn, snapshot)) = callers {
            txn.swap_snapshot(snapshot);
        }
        computed
    }

    /// The value of an expression that takes a query.
    fn queried<'r>(
        &'r mut self,
        planned: &'r Planned,
        query: &'r Query,
    ) -> BoxFuture<'r, Result<(Datum, DataType)>> {
        Box::pin(async move {
            let values = self.frame.values(&planned.layout);
            let Rows { fields, mut rows, .. } = self.run(query, values, Wanted::First(2)).await?;
            if fields.len() != 1 {
                let message = format!("query returned {} columns", fields.len());
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            if rows.len() > 1 {
                let message = "query returned more than one row";
                return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message));
            }
            let value = rows.pop().and_then(|mut row| row.pop()).unwrap_or_default();
            Ok((value, fields[0].1.of_values()))
        })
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
        if !self.prints_parameters.unwrap_or_else(is_set) {
            return error;
        }
        let shown = |name: &str, value: &Datum, ty: &DataType| match value {
            Datum::Null => format!("{name} = NULL"),
            value => format!("{name} = '{}'", self.text_of(value, ty).replace('\'', "''")),
        };
        let all: Vec<String> = match source {
            Source::Computed { .. } => {
                let numbered = self.using.iter().zip(1..);
                numbered.map(|((value, ty), number)| shown(&format!("${number}"), value, ty)).collect()
            }
            Source::Text(sql) => {
                let text = sql.text.to_ascii_lowercase();
                let words =
                    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
                let named: std::collections::BTreeMap<_, _> =
                    words.filter_map(|word| Some((self.frame.find(word)?, word))).collect();
                let variable = |(slot, name): (usize, &str)| {
                    let place = Place { slot, field: None };
                    Some(shown(name, &self.frame.value_at(place), &self.frame.type_at(place)?))
                };
                named.into_iter().filter_map(variable).collect()
            }
        };
        if all.is_empty() { error } else { error.with_detail(format!("parameters: {}", all.join(", "))) }
    }

    /// Whether a condition holds; NULL does not.
    pub(super) async fn holds(&mut self, sql: &Sql) -> Result<bool> {
        let planned = self.planned(sql, Usage::Expression)?;
        if let Form::Value(value @ Value { ty: DataType::Bool, calls: Calls::Nothing, .. }) = &planned.form {
            return Ok(matches!(self.at_once(value)?, Datum::Bool(true)));
        }
        let (value, ty) = self.value(sql).await?;
        Ok(self.convert(value, &ty, &DataType::Bool).await?.expect_bool() == Some(true))
    }

    pub(super) async fn integer(&mut self, sql: &Sql) -> Result<Option<i64>> {
        let (value, ty) = self.value(sql).await?;
        Ok(self.convert(value, &ty, &DataType::Int4).await?.expect_int())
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
}

/// The keys of the rows of a cursor.
pub(super) type Keys = Vec<Vec<Datum>>;

/// Takes the keys out of the rows of a cursor's query.
pub(super) fn apart(mut all: Rows) -> (Rows, Option<Keys>) {
    let own = all.fields.iter().take_while(|(name, _)| !name.starts_with(KEY_COLUMN)).count();
    if own == all.fields.len() {
        return (all, None);
    }
    let fields: Fields = all.fields[..own].into();
    let rows = all.rows.iter_mut().map(|row| row.split_off(own)).collect();
    all.fields = fields.with_collations(all.fields.collations().take(own));
    (all, Some(rows))
}
