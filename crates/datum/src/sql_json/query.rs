//! `JSON_EXISTS`, `JSON_VALUE` and `JSON_QUERY`, which also compute the columns of `JSON_TABLE`.
//!
//! A query gives a value and a [`Status`]. It raises the errors of `ERROR ON EMPTY` and `ERROR ON ERROR` itself. The plan
//! picks the other behaviours by the status, so a DEFAULT is evaluated only when it is needed.

use std::borrow::Cow;
use std::sync::Arc;

use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def, populated};
use crate::jsonb::path::{Item, Path, Run, is_about_document};
use crate::jsonb::{Jsonb, Kind, Node, Value};
use crate::record::RecordValue;
use crate::state::SqlState;
use crate::types::{DataType, Field};

/// The function that a query belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PathFunction {
    /// `JSON_EXISTS`
    Exists,
    /// `JSON_VALUE`
    Value,
    /// `JSON_QUERY`
    Query,
}

/// When `JSON_QUERY` puts its items into an array.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wrapper {
    /// Never.
    Without,
    /// If there are several.
    Conditional,
    /// Always.
    Unconditional,
}

/// How a query has ended. Its number is what the plan sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// With a value, which may be NULL.
    Found,
    /// The path has no items.
    Empty,
    /// The path or the conversion of its items has failed.
    Failed,
}

/// The clauses of a query.
#[derive(Clone, Debug)]
pub struct PathQuery {
    /// The function.
    pub function: PathFunction,
    /// The wrapper of `JSON_QUERY`.
    pub wrapper: Wrapper,
    /// `OMIT QUOTES`
    pub omits_quotes: bool,
    /// `ERROR ON EMPTY`
    pub raises_empty: bool,
    /// `ERROR ON ERROR`
    pub raises_errors: bool,
    /// Booleans become `true` and `false` instead of `t` and `f`, as in PostgreSQL for a domain with constraints.
    pub spells_booleans: bool,
    /// The column of `JSON_TABLE`, for messages.
    pub column: Option<Arc<str>>,
    /// The type of the result, beneath any domain.
    pub returning: DataType,
}

/// The value of a query: of [`PathQuery::datum`], the document, the path, and then names and values of variables in turn.
static VALUES: [FunctionDef; 2] = [
    def("JSON_QUERY", &[], Ty::Any, value).on_null(),
    def("JSON_QUERY", &[], Ty::Any, value).on_null().stable(),
];

/// Its status, of the same arguments.
static STATUSES: [FunctionDef; 2] = [
    def("JSON_STATUS", &[], Ty::Int4, status).on_null(),
    def("JSON_STATUS", &[], Ty::Int4, status).on_null().stable(),
];

/// The immutable ones of both, with the results of cluster version 5.
static EARLIER: [FunctionDef; 2] = [
    def("JSON_QUERY", &[], Ty::Any, |ctx, args| answer(ctx, args, true).map(|(value, _)| value)).on_null(),
    def("JSON_STATUS", &[], Ty::Int4, |ctx, args| {
        answer(ctx, args, true).map(|(_, status)| Datum::Int(status as i64))
    })
    .on_null(),
];

/// The `jsonb` of a behaviour as a result: of [`PathQuery::datum`], that `jsonb`, and the message in case it does not fit.
pub static CONVERTED: FunctionDef = def("JSON_BEHAVIOR", &[], Ty::Any, behaviour);

/// Fails with a message, for a behaviour whose value its domain refuses.
pub static REFUSED: FunctionDef = def("JSON_REFUSAL", &[], Ty::Any, |_, args| Err(unfit(&args[0])));

/// The row that `jsonb_populate_record` would give, or NULL if it would fail: of
/// [`PathQuery::datum`], the row with the defaults, and the document.
pub static FITS_ROW: FunctionDef =
    def("jsonb_populate_record_valid", &[], Ty::Record, fitted_row).on_null().stable();

/// The standard form of a path.
///
/// # Errors
/// 42601 if the text is no path.
pub fn normal_path(text: &str) -> Result<String> {
    Ok(text.parse::<Path>()?.to_string())
}

/// `true` if a path with variables of these types may give other results in another time zone.
///
/// # Errors
/// 42601 if the text is no path.
pub fn path_needs_zone(text: &str, variables: &[(String, DataType)], function: PathFunction) -> Result<bool> {
    Ok(Path::cached(text)?.needs_zone(variables, function == PathFunction::Value))
}

/// The variables of a path, from names and values in turn. A value is NULL, a `jsonb`, a date or a time.
pub(super) fn variables(args: &[Datum]) -> Result<Vec<(&str, Item<'static>)>> {
    args.chunks_exact(2)
        .map(|pair| Ok((pair[0].expect_str().unwrap_or_default(), Item::of(&pair[1])?)))
        .collect()
}

fn answer(ctx: &EvalContext, args: &[Datum], is_earlier: bool) -> Result<(Datum, Status)> {
    let (Datum::Jsonb(document), Some(path)) = (&args[1], args[2].expect_str()) else {
        return Ok((Datum::Null, Status::Found));
    };
    let mut path = Path::cached(path)?;
    if is_earlier {
        path = path.before_version_6().into();
    }
    PathQuery::of(&args[0]).run(ctx, document, &path, &variables(&args[3..])?)
}

fn value(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    answer(ctx, args, false).map(|(value, _)| value)
}

fn status(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    answer(ctx, args, false).map(|(_, status)| Datum::Int(status as i64))
}

fn unfit(message: &Datum) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message.expect_str().unwrap_or_default().to_owned())
}

fn behaviour(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let Datum::Jsonb(document) = &args[1] else { return Ok(Datum::Null) };
    PathQuery::of(&args[0]).converted(ctx, document.root()).map_err(|error| match is_about_value(&error) {
        true => unfit(&args[2]).with_detail(error.message.to_string()),
        false => error,
    })
}

fn fitted_row(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let row = match &args[2] {
        Datum::Jsonb(document) if document.root().kind() == Kind::Object => {
            populated(ctx, document.root(), &PathQuery::of(&args[0]).returning, &args[1])
        }
        _ => return Ok(Datum::Null),
    };
    row.or_else(|error| if is_about_value(&error) { Ok(Datum::Null) } else { Err(error) })
}

/// `true` for the errors of a type's input function, unlike those of a cancellation or a lack of memory.
fn is_about_value(error: &SqlError) -> bool {
    matches!(error.state.class(), "22" | "23" | "42")
}

impl PathQuery {
    /// The functions that give a query's value and its status. Until all nodes have version 6, those that an index may
    /// store keep their earlier results.
    pub fn functions(is_stable: bool, has_version_6: bool) -> [&'static FunctionDef; 2] {
        if !is_stable && !has_version_6 {
            return EARLIER.each_ref();
        }
        [&VALUES[usize::from(is_stable)], &STATUSES[usize::from(is_stable)]]
    }

    /// The clauses as a record. Its last field is NULL, and has the type of the result.
    pub fn datum(&self) -> Datum {
        let flags = [self.omits_quotes, self.raises_empty, self.raises_errors, self.spells_booleans];
        let flags = flags.iter().rev().fold(0, |bits, flag| (bits << 1) | i64::from(*flag));
        let options = self.function as i64 | ((self.wrapper as i64) << 2) | (flags << 4);
        // Constants are compared by their values, so the type is among them by name.
        let values = vec![
            Datum::Int(options),
            self.column.clone().map_or(Datum::Null, Datum::Text),
            Datum::from(self.returning.to_string()),
            Datum::Null,
        ];
        let types = [DataType::Int4, DataType::Text, DataType::Text, self.returning.clone()];
        Datum::Record(RecordValue::of_type(
            values,
            DataType::record_of(types.map(|ty| Field::new("", ty)).into()),
        ))
    }

    pub(super) fn of(datum: &Datum) -> PathQuery {
        let Datum::Record(record) = datum else { panic!("the clauses of a query are a record") };
        let options = record[0].expect_int().unwrap_or_default() as usize;
        let flag = |at: usize| (options >> (4 + at)) & 1 != 0;
        PathQuery {
            function: [PathFunction::Exists, PathFunction::Value, PathFunction::Query][options & 3],
            wrapper: [Wrapper::Without, Wrapper::Conditional, Wrapper::Unconditional][(options >> 2) & 3],
            omits_quotes: flag(0),
            raises_empty: flag(1),
            raises_errors: flag(2),
            spells_booleans: flag(3),
            column: if let Datum::Text(name) = &record[1] { Some(name.clone()) } else { None },
            returning: record.type_within(&DataType::Record).fields()[3].ty.clone(),
        }
    }

    /// The value is NULL unless the status is [`Status::Found`].
    pub(super) fn run(
        &self,
        ctx: &EvalContext,
        document: &Jsonb,
        path: &Path,
        variables: &[(&str, Item<'_>)],
    ) -> Result<(Datum, Status)> {
        let run = Run::new(path, document, None)?.in_session(Some(ctx)).passing(variables);
        let (items, ended) = run.found();
        // A lax test for existence ends with the first item.
        let has_answer = self.function == PathFunction::Exists && run.is_lax() && !items.is_empty();
        let result = match ended {
            Err(error) if !is_about_document(&error) => return Err(error),
            Err(error) if !has_answer => Err(error),
            _ if self.function == PathFunction::Exists => self.existence(ctx, !items.is_empty()),
            _ if items.is_empty() && self.raises_empty => {
                let column =
                    self.column.as_ref().map(|name| format!(" of column \"{name}\"")).unwrap_or_default();
                let message = format!("no SQL/JSON item found for specified path{column}");
                return Err(SqlError::new(SqlState::NO_SQL_JSON_ITEM, message));
            }
            _ if items.is_empty() => return Ok((Datum::Null, Status::Empty)),
            _ if self.function == PathFunction::Value => self.scalar(ctx, &items),
            _ => self.wrapped(ctx, &items),
        };
        match result {
            Ok(value) => Ok((value, Status::Found)),
            Err(error) if self.raises_errors || !is_about_value(&error) => Err(error),
            Err(_) => Ok((Datum::Null, Status::Failed)),
        }
    }

    /// The start of a message about the items of the path.
    fn subject(&self, function: &str) -> String {
        match &self.column {
            Some(name) => format!("JSON path expression for column \"{name}\""),
            None => format!("JSON path expression in {function}"),
        }
    }

    /// Runs the input function of the result's type.
    fn read(&self, ctx: &EvalContext, text: &str) -> Result<Datum> {
        cast(ctx, Datum::from(text), &DataType::Unknown, &self.returning, CastContext::Assignment)
    }

    fn existence(&self, ctx: &EvalContext, exists: bool) -> Result<Datum> {
        match self.returning {
            DataType::Bool => Ok(Datum::Bool(exists)),
            DataType::Int4 => Ok(Datum::Int(exists.into())),
            _ => self.read(ctx, &exists.to_string()),
        }
    }

    /// The result of `JSON_VALUE`.
    fn scalar(&self, ctx: &EvalContext, items: &[Item<'_>]) -> Result<Datum> {
        let refused = |state| {
            Err(SqlError::new(
                state,
                format!("{} must return single scalar item", self.subject("JSON_VALUE")),
            ))
        };
        let [item] = items else { return refused(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM) };
        let node = item.node();
        let text = match node.kind() {
            Kind::Array | Kind::Object => return refused(SqlState::SQL_JSON_SCALAR_REQUIRED),
            Kind::Null => return Ok(Datum::Null),
            _ if matches!(self.returning, DataType::Json | DataType::Jsonb) => Cow::Owned(json_text(node)),
            Kind::Bool(v) if !self.spells_booleans => Cow::Borrowed(if v { "t" } else { "f" }),
            _ => match item.sql_text(ctx)? {
                Some(time) => Cow::Owned(time),
                None => unquoted(node),
            },
        };
        self.read(ctx, &text)
    }

    /// The result of `JSON_QUERY`.
    fn wrapped(&self, ctx: &EvalContext, items: &[Item<'_>]) -> Result<Datum> {
        match (self.wrapper, items) {
            (Wrapper::Without | Wrapper::Conditional, [only]) => self.converted(ctx, only.node()),
            (Wrapper::Without, _) => {
                let message = format!(
                    "{} must return single item when no wrapper is requested",
                    self.subject("JSON_QUERY")
                );
                Err(SqlError::new(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, message)
                    .with_hint("Use the WITH WRAPPER clause to wrap SQL/JSON items into an array."))
            }
            _ => {
                let array =
                    Value::Array(items.iter().map(|item| Value::Node(item.node())).collect()).finish()?;
                self.converted(ctx, array.root())
            }
        }
    }

    /// A JSON value as one of the result's type.
    fn converted(&self, ctx: &EvalContext, node: Node<'_>) -> Result<Datum> {
        let (ty, kind) = (&self.returning, node.kind());
        match ty {
            _ if self.omits_quotes => self.read(ctx, &unquoted(node)),
            DataType::Jsonb => Ok(Datum::Jsonb(node.to_jsonb())),
            DataType::Array(_) if kind.is_scalar() => {
                Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "expected JSON array"))
            }
            _ if ty.is_composite() && kind.is_scalar() => {
                Err(SqlError::invalid_parameter("cannot call populate_composite on a scalar"))
            }
            _ if ty.is_composite() || matches!(ty, DataType::Array(_)) => {
                populated(ctx, node, ty, &Datum::Null)
            }
            _ => self.read(ctx, &json_text(node)),
        }
    }
}

fn json_text(node: Node<'_>) -> String {
    let mut text = String::new();
    node.write(&mut text);
    text
}

fn unquoted(node: Node<'_>) -> Cow<'_, str> {
    node.string().map_or_else(|| Cow::Owned(json_text(node)), Cow::Borrowed)
}
