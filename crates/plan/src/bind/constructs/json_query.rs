//! `JSON_EXISTS`, `JSON_VALUE` and `JSON_QUERY`, and the clauses that they share with the columns of `JSON_TABLE`.

use meridian_datum::sql_json::{self, PathFunction, PathQuery, Status, Wrapper};
use meridian_datum::{
    CastContext, DataType, Datum, Jsonb, Result, SqlError, SqlState, TypeCategory, can_cast,
};
use sqlparser::ast;

use super::json_build::{Returned, is_string};
use super::{is_present, mismatch, operands, syntax_error, text, when};
use crate::bind::expr::{Cx, conjunction, position, strip_nested};
use crate::bind::func::call_syntax;
use crate::bind::table_function::is_set_returning;
use crate::bind::types::is_immutable_cast;
use crate::bind::{At, Binder, names_of};
use crate::expr::Expr;
use crate::parse::constructs::{Construct, Phrase};

/// The clauses of a query, bound.
pub(super) struct Query {
    pub(super) clauses: PathQuery,
    /// The type of the result, which may be a domain.
    pub(super) declared: DataType,
    /// The results for no item and for an error. `None` where the query fails instead.
    on_empty: Option<Expr>,
    on_error: Option<Expr>,
}

/// The behaviour that a function has without a clause.
pub(super) fn usual_behaviour(function: PathFunction) -> &'static str {
    if function == PathFunction::Exists { "FALSE" } else { "NULL" }
}

pub(super) fn function_of(construct: Construct) -> PathFunction {
    match construct {
        Construct::JsonExists => PathFunction::Exists,
        Construct::JsonValue => PathFunction::Value,
        _ => PathFunction::Query,
    }
}

/// The type of the result without a RETURNING clause.
pub(super) fn usual_type(function: PathFunction) -> DataType {
    match function {
        PathFunction::Exists => DataType::Bool,
        PathFunction::Value => DataType::Text,
        PathFunction::Query => DataType::Jsonb,
    }
}

/// `true` if reading a value of the type depends on settings, as that of a date does.
fn reads_by_settings(ty: &DataType) -> bool {
    let ty = ty.of_values();
    let ty = ty.element().unwrap_or(ty).of_values();
    !is_immutable_cast(&DataType::Text, &ty)
        || ty.category() == TypeCategory::DateTime
        || ty.fields().iter().any(|field| reads_by_settings(&field.ty))
}

/// Refuses a behaviour that the function does not have. `event` is EMPTY or ERROR.
fn check_behaviour(
    function: PathFunction,
    behaviour: &Phrase<'_>,
    event: &str,
    column: Option<&str>,
) -> Result<()> {
    let (kinds, listed, name, columns) = match function {
        PathFunction::Exists => (
            ["ERROR", "TRUE", "FALSE", "UNKNOWN"].as_slice(),
            "ERROR, TRUE, FALSE, or UNKNOWN",
            "JSON_EXISTS()",
            "EXISTS columns",
        ),
        PathFunction::Value => (
            ["ERROR", "NULL", "DEFAULT"].as_slice(),
            "ERROR, NULL, or DEFAULT expression",
            "JSON_VALUE()",
            "scalar columns",
        ),
        PathFunction::Query => (
            ["ERROR", "NULL", "EMPTY ARRAY", "EMPTY OBJECT", "DEFAULT"].as_slice(),
            "ERROR, NULL, EMPTY ARRAY, EMPTY OBJECT, or DEFAULT expression",
            "JSON_QUERY()",
            "formatted columns",
        ),
    };
    if kinds.contains(&behaviour.word) {
        return Ok(());
    }
    let (place, subject) =
        column.map_or((String::new(), name), |own| (format!(" for column \"{own}\""), columns));
    Err(syntax_error(format!("invalid ON {event} behavior{place}"), behaviour.at)
        .with_detail(format!("Only {listed} is allowed in ON {event} for {subject}.")))
}

fn has_status(status: &Expr, wanted: Status) -> Expr {
    let set = [Datum::Int(wanted as i64)].into();
    Expr::InSet { input: Box::new(status.clone()), set, has_null: false, negated: false }
}

impl Binder<'_> {
    /// `written` gets the values of the PASSING clause with their own types.
    pub(super) fn json_path_call(
        &mut self,
        construct: Construct,
        phrase: &Phrase<'_>,
        written: &mut Vec<Expr>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Returned> {
        let [document, path] = operands(phrase)?;
        let function = function_of(construct);
        let format = phrase.get("returning").and_then(|returning| returning.get("output"));
        if let Some(format) = format.filter(|_| function == PathFunction::Value) {
            return Err(syntax_error(
                "cannot specify FORMAT JSON in RETURNING clause of JSON_VALUE()",
                format.at,
            ));
        }
        let query = self.path_query(function, phrase, None, cx)?;
        let document = self.json_document(document, cx)?;
        let (path, at) = (self.expr(path, cx)?, position(path));
        if !can_cast(&path.ty(), &DataType::JsonPath, CastContext::Explicit) {
            let message = format!("JSON path expression must be of type jsonpath, not of type {}", path.ty());
            return Err(mismatch(message, at));
        }
        let path = self.coerce(path, &DataType::JsonPath, CastContext::Explicit, at)?;
        let variables = self.passed(phrase, written, cx)?;
        let types: Vec<(String, DataType)> =
            variables.iter().map(|(name, value)| (name.clone(), value.ty())).collect();
        let is_stable = match path.as_const().and_then(Datum::expect_str) {
            Some(path) => {
                sql_json::path_needs_zone(path, &types, function)? || reads_by_settings(&query.declared)
            }
            None => true,
        };
        let mut args = vec![
            Expr::Const(query.clauses.datum(), DataType::Record),
            self.shared(document),
            self.shared(path),
        ];
        for (name, value) in variables {
            args.extend([text(&name), self.shared(value)]);
        }
        let [value, status] =
            PathQuery::functions(is_stable, self.ctx.snapshot.has(meridian_types::Gate::Sql6));
        let status = self.call_internal(status, args.clone(), DataType::Int4)?;
        let value = self.call_internal(value, args, query.declared.of_values())?;
        let declared = query.declared.clone();
        Ok((self.query_result(query, value, &status)?, Some(declared)))
    }

    /// The document that a path looks into, as a `jsonb`.
    pub(super) fn json_document(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let document = self.typed_expr(e, cx)?;
        self.coerce(document, &DataType::Jsonb, CastContext::Explicit, position(e))
    }

    /// The variables of a PASSING clause. Dates and times stay as they are, and other values become `jsonb`.
    /// `written` gets the values before that.
    pub(super) fn passed(
        &mut self,
        phrase: &Phrase<'_>,
        written: &mut Vec<Expr>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Vec<(String, Expr)>> {
        let mut variables = Vec::new();
        for passing in phrase.all("passing") {
            let [operand] = operands(&passing)?;
            let mut value = self.typed_expr(operand, cx)?;
            written.push(value.clone());
            if value.ty() != DataType::Jsonb && value.ty().category() != TypeCategory::DateTime {
                let json = self.json_operand(value, passing.at)?;
                value = self.coerce(json, &DataType::Jsonb, CastContext::Explicit, passing.at)?;
            }
            variables.push((passing.word.to_owned(), value));
        }
        Ok(variables)
    }

    /// Binds RETURNING, the wrapper, the quotes and the behaviours of a call or of a column.
    pub(super) fn path_query(
        &mut self,
        function: PathFunction,
        phrase: &Phrase<'_>,
        column: Option<&str>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Query> {
        let wrapper = match phrase.word_of("wrapper") {
            "WITH CONDITIONAL" => Wrapper::Conditional,
            "WITH UNCONDITIONAL" => Wrapper::Unconditional,
            _ => Wrapper::Without,
        };
        let omits_quotes = phrase.word_of("quotes") == "OMIT QUOTES";
        if omits_quotes && wrapper != Wrapper::Without {
            let message = "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used";
            return Err(syntax_error(message, phrase.at));
        }
        for (key, event) in [("empty", "EMPTY"), ("error", "ERROR")] {
            phrase
                .get(key)
                .map_or(Ok(()), |behaviour| check_behaviour(function, &behaviour, event, column))?;
        }
        let declared = self.json_returning(phrase, false)?.unwrap_or_else(|| usual_type(function));
        let has_rules = self.satisfies(Expr::null(declared.of_values()), &declared)?.is_some();
        let clauses = PathQuery {
            function,
            wrapper,
            omits_quotes,
            raises_empty: phrase.word_of("empty") == "ERROR",
            raises_errors: phrase.word_of("error") == "ERROR",
            spells_booleans: declared.is_domain() && has_rules,
            column: column.map(Into::into),
            returning: declared.base(),
        };
        let mut query = Query { clauses, declared, on_empty: None, on_error: None };
        if function != PathFunction::Exists {
            query.on_empty = self.behaviour(&query, phrase.get("empty"), "EMPTY", cx)?;
        }
        query.on_error = self.behaviour(&query, phrase.get("error"), "ERROR", cx)?;
        Ok(query)
    }

    /// The result that a behaviour gives; `None` for ERROR. It fails when it is evaluated if the type refuses it.
    fn behaviour(
        &mut self,
        query: &Query,
        clause: Option<Phrase<'_>>,
        event: &str,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Option<Expr>> {
        let kind = clause.as_ref().map_or(usual_behaviour(query.clauses.function), |clause| clause.word);
        let (base, ty) = (&query.clauses.returning, query.declared.of_values());
        let document =
            |json: &str| Jsonb::parse(json).map(|json| Expr::Const(Datum::Jsonb(json), DataType::Jsonb));
        let (value, at) = match (kind, &clause) {
            ("ERROR", _) => return Ok(None),
            ("DEFAULT", Some(clause)) => (self.default_behaviour(clause, &query.declared, cx)?, clause.at),
            ("TRUE" | "FALSE", _) => (Expr::bool(kind == "TRUE"), 0),
            ("EMPTY ARRAY", _) => (document("[]")?, 0),
            ("EMPTY OBJECT", _) => (document("{}")?, 0),
            _ => (Expr::null(ty.clone()), 0),
        };
        let refusal = text(&format!("could not coerce ON {event} expression ({kind}) to the RETURNING type"));
        let from = value.ty();
        let is_read = !from.same_type(base)
            && (from == DataType::Jsonb || from == DataType::Bool && *base != DataType::Int4);
        let value = if value.as_const().is_some_and(Datum::is_null) {
            Expr::null(ty.clone())
        } else if is_read {
            let json = self.json_operand(value, at)?;
            let json = self.coerce(json, &DataType::Jsonb, CastContext::Explicit, at)?;
            let omits_quotes = query.clauses.omits_quotes || query.clauses.function == PathFunction::Value;
            let clauses =
                Expr::Const(PathQuery { omits_quotes, ..query.clauses.clone() }.datum(), DataType::Record);
            self.call_internal(&sql_json::CONVERTED, vec![clauses, json, refusal.clone()], ty.clone())?
        } else {
            // An explicit cast would cut a text that is too long.
            let keeps_length = is_string(base) || base.category() == TypeCategory::BitString;
            let context = if keeps_length { CastContext::Assignment } else { CastContext::Explicit };
            if !can_cast(&from, base, context) && self.resolver.user_cast(&from, base, context).is_none() {
                let (from, to) = (from.without_modifier(), query.declared.without_modifier());
                let message = format!("cannot cast behavior expression of type {from} to {to}");
                return Err(SqlError::new(SqlState::CANNOT_COERCE, message)
                    .with_hint(format!("You will need to explicitly cast the expression to type {to}."))
                    .at(at));
            }
            self.coerce(value, base, context, at)?
        };
        let value = self.shared(value);
        let Some(is_allowed) = self.satisfies(value.clone(), &query.declared)? else {
            return Ok(Some(value));
        };
        let otherwise = match query.clauses.raises_errors {
            true => self.checked(value.clone(), &query.declared)?,
            false => self.call_internal(&sql_json::REFUSED, vec![refusal], ty.clone())?,
        };
        Ok(Some(when(vec![(is_allowed, value)], otherwise, ty)))
    }

    /// `true` for the forms of expression that DEFAULT allows.
    fn is_default_form(&self, e: &ast::Expr) -> bool {
        use ast::Expr as A;
        match e {
            A::Nested(inner) | A::Cast { expr: inner, .. } | A::Collate { expr: inner, .. } => {
                self.is_default_form(inner)
            }
            A::Function(f) => {
                f.over.is_none() && call_syntax(f).is_ok_and(|call| !self.names_aggregate(&call.written))
            }
            A::Value(_) | A::TypedString(_) | A::Interval(_) | A::BinaryOp { .. } | A::UnaryOp { .. } => true,
            A::Extract { .. }
            | A::Position { .. }
            | A::Substring { .. }
            | A::Trim { .. }
            | A::Overlay { .. } => true,
            A::Ceil { .. } | A::Floor { .. } | A::AtTimeZone { .. } => true,
            _ => false,
        }
    }

    /// The expression of a DEFAULT.
    fn default_behaviour(
        &mut self,
        clause: &Phrase<'_>,
        declared: &DataType,
        cx: &Cx<'_, '_>,
    ) -> Result<Expr> {
        let [e] = operands(clause)?;
        let at = position(e);
        if !self.is_default_form(e) {
            let message =
                "can only specify a constant, non-aggregate function, or operator expression for DEFAULT";
            return Err(mismatch(message, at));
        }
        let gives_set = |e: &ast::Expr| match e {
            ast::Expr::Function(f) => call_syntax(f)
                .is_ok_and(|call| is_set_returning(&call.name) || self.yields_rows(&call.written)),
            _ => false,
        };
        if gives_set(strip_nested(e)) {
            return Err(mismatch("DEFAULT expression must not return a set", at));
        }
        if let ast::Expr::Collate { collation, .. } = strip_nested(e)
            && declared.is_collatable()
            && self.resolver.collation(&names_of(collation)?)? != self.ctx.snapshot.type_collation(declared)
        {
            let message = "collation of DEFAULT expression conflicts with RETURNING clause";
            return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message).at(at));
        }
        let mut value = self.expr(e, &mut Cx::new(cx.scope, cx.clause))?;
        if !value.is_row_independent() {
            return Err(mismatch("DEFAULT expression must not contain column references", at));
        }
        crate::collated::unlabel(&mut value);
        // The behaviour checks the domain itself, with another error.
        Ok(match value {
            Expr::Domain { input, rules } if rules.ty == *declared => *input,
            other => other,
        })
    }

    /// A value of the type beneath a domain, checked against the domain and those of its fields.
    pub(super) fn checked(&mut self, value: Expr, declared: &DataType) -> Result<Expr> {
        let value = self.check_fields(value, declared)?;
        if !declared.is_domain() {
            return Ok(value);
        }
        self.make_domain(value, declared, CastContext::Implicit, 0)
    }

    /// The result of a query from its value and its status. It is NULL if the status is.
    pub(super) fn query_result(&mut self, query: Query, value: Expr, status: &Expr) -> Result<Expr> {
        let ty = query.declared.of_values();
        let fallbacks = [(Status::Empty, query.on_empty), (Status::Failed, query.on_error.clone())];
        let mut branches: Vec<(Expr, Expr)> = Vec::new();
        for (event, result) in fallbacks {
            branches.extend(result.map(|result| (has_status(status, event), result)));
        }
        let Some(is_allowed) = self.satisfies(value.clone(), &query.declared)? else {
            // The status is asked for only if there is no value.
            branches.retain(|(_, result)| !result.as_const().is_some_and(Datum::is_null));
            if branches.is_empty() || value.as_const().is_some_and(|value| !value.is_null()) {
                return Ok(value);
            }
            return Ok(Expr::Coalesce {
                args: vec![value, when(branches, Expr::null(ty.clone()), ty.clone())],
                ty,
            });
        };
        branches
            .push((Expr::IsNull { input: Box::new(status.clone()), negated: false }, Expr::null(ty.clone())));
        branches.push((is_allowed, value.clone()));
        let otherwise = match query.on_error {
            Some(result) => result,
            None => self.checked(value, &query.declared)?,
        };
        Ok(when(branches, otherwise, ty))
    }

    /// `jsonb_populate_record_valid(base, document)`; `None` for other calls.
    pub(in crate::bind) fn populate_test(
        &mut self,
        name: &str,
        args: &[Expr],
        at: u32,
    ) -> Result<Option<Expr>> {
        let ("jsonb_populate_record_valid", [base, document]) = (name, args) else { return Ok(None) };
        self.check_construct(name, at)?;
        let (base, declared) = match base {
            Expr::Domain { input, rules } => ((**input).clone(), rules.ty.clone()),
            other => (other.clone(), other.ty()),
        };
        if !declared.base().is_composite() {
            return Err(mismatch(format!("first argument of {name} must be a row type"), at));
        }
        let document = self.coerce(document.clone(), &DataType::Jsonb, CastContext::Implicit, at)?;
        let document = self.shared(document);
        let clauses = PathQuery {
            function: PathFunction::Query,
            wrapper: Wrapper::Without,
            omits_quotes: false,
            raises_empty: false,
            raises_errors: false,
            spells_booleans: false,
            column: None,
            returning: declared.base(),
        };
        let args = vec![Expr::Const(clauses.datum(), DataType::Record), base, document.clone()];
        let row = self.call_internal(&sql_json::FITS_ROW, args, declared.of_values())?;
        let tests = [is_present(row.clone())].into_iter().chain(self.satisfies(row, &declared)?).collect();
        let is_missing = Expr::IsNull { input: Box::new(document), negated: false };
        Ok(Some(when(vec![(is_missing, Expr::null(DataType::Bool))], conjunction(tests), DataType::Bool)))
    }
}
