//! XPath 1.0: `xpath`, `xpath_exists` and the rows of `XMLTABLE`.

use std::sync::Arc;

use xpath_eval::{Expr, Node as _, Value};

use super::number::Numbers;
use super::tree::{Node, Tree};
use super::write::{IN_VALUE, escaped, node_text};
use super::{Form, data_type, read, text, value};
use crate::array::ArrayValue;
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::to_text;
use crate::func::{FunctionDef, Ty, def};
use crate::plain::textual::text_of;
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory};

/// How deeply parentheses and brackets may nest in a path, and how many operators it may have. Paths are read and run by
/// recursion.
const NESTING_MAX: usize = 32;
const OPERATORS_MAX: usize = 256;

/// The parser can't be stopped, so a path's length bounds its time, and its memory is reserved ahead.
const PATH_BYTES_MAX: usize = 1 << 20;
/// The parser's memory for a byte of a path, and the further memory for a byte outside quotes.
const MEMORY_PER_BYTE: usize = 32;
const MEMORY_PER_CODE_BYTE: usize = 160;

/// The rows of `XMLTABLE` as an array of records. The arguments are a record of the columns that is NULL except FOR
/// ORDINALITY, the document, the path of the rows, the path of each column, and prefixes and URIs in turn.
pub static TABLE_ROWS: FunctionDef = def("XMLTABLE", &[], Ty::Any, rows).on_null().stable();

/// The value of a column of `XMLTABLE` that is NOT NULL: of the value and the column's name.
pub static NOT_NULL: FunctionDef = def("NOT_NULL", &[], Ty::Any, |_, a| match &a[0] {
    Datum::Null => Err(null(format!("null is not allowed in column \"{}\"", text(&a[1])))),
    present => Ok(present.clone()),
})
.on_null();

/// Prefixes with their URIs.
type Namespaces<'n> = Vec<(&'n str, &'n str)>;

fn null(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message.into())
}

fn invalid(detail: String) -> SqlError {
    SqlError::new(SqlState::INVALID_ARGUMENT_FOR_XQUERY, "invalid XPath expression").with_detail(detail)
}

/// Refuses a path that would exhaust the stack or the memory. Hyphens and stars in names count as operators, too.
fn check_size(path: &str) -> Result<()> {
    if path.len() > PATH_BYTES_MAX {
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "XPath expression is too long")
            .with_hint(format!("A path may have {PATH_BYTES_MAX} bytes.")));
    }
    let (mut depth, mut deepest, mut quote, mut code) = (0usize, 0usize, None::<char>, String::new());
    for c in path.chars() {
        match (quote, c) {
            (Some(open), _) => quote = (open != c).then_some(open),
            (None, '"' | '\'') => quote = Some(c),
            (None, '(' | '[') => depth += 1,
            (None, ')' | ']') => depth = depth.saturating_sub(1),
            (None, _) => code.push(c),
        }
        deepest = deepest.max(depth);
    }
    let symbols = code.matches(['+', '-', '*', '|', '=', '<', '>']).count();
    let words: usize = ["and", "or", "div", "mod"].iter().map(|word| code.matches(word).count()).sum();
    if deepest <= NESTING_MAX && symbols + words <= OPERATORS_MAX {
        meridian_budget::reserve(path.len() * MEMORY_PER_BYTE + code.len() * MEMORY_PER_CODE_BYTE);
        return Ok(());
    }
    Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "XPath expression is too complex")
        .with_detail(format!("A path may nest {NESTING_MAX} deep, and have {OPERATORS_MAX} operators.")))
}

/// `if_empty` is the message for a path without text.
fn compiled(ctx: &EvalContext, path: &str, if_empty: &'static str) -> Result<Expr> {
    if path.is_empty() {
        // PostgreSQL 18 has changed the SQLSTATE.
        let is_18 = ctx.postgres_version().is_18();
        let state = if is_18 { SqlState::INVALID_ARGUMENT_FOR_XQUERY } else { SqlState::DATA_EXCEPTION };
        return Err(SqlError::new(state, if_empty));
    }
    check_size(path)?;
    xpath_eval::parse(path).map_err(|error| invalid(error.message))
}

fn document(xml: &Datum) -> Result<Tree> {
    let refused = |detail| {
        SqlError::new(SqlState::INVALID_XML_DOCUMENT, "could not parse XML document").with_detail(detail)
    };
    match read::read(text_of(xml), Form::Document) {
        Ok(tree) if tree.has_unknown_prefix => Err(refused("A prefix has no declaration.".to_owned())),
        Err(error) if error.state == SqlState::INVALID_XML_DOCUMENT => {
            Err(refused(error.detail.as_deref().unwrap_or_default().to_owned()))
        }
        other => other,
    }
}

fn evaluate<'t>(
    path: &Expr,
    node: Node<'t>,
    namespaces: &[(&str, &str)],
    rules: Numbers,
) -> Result<Value<Node<'t>>> {
    super::evaluate::evaluate(path, node, namespaces, rules).map_err(invalid)
}

/// The third argument of `xpath`.
fn namespaces_of(array: Option<&Datum>) -> Result<Namespaces<'_>> {
    let Some(array) = array.and_then(Datum::expect_array).filter(|array| !array.is_empty()) else {
        return Ok(Vec::new());
    };
    if !matches!(array.dimensions(), [_, pair] if pair.len == 2) {
        return Err(SqlError::new(SqlState::DATA_EXCEPTION, "invalid array for XML namespace mapping")
            .with_detail("The array must be two-dimensional with length of the second axis equal to 2."));
    }
    pairs(array.elements(), "neither namespace name nor URI may be null")
}

fn pairs<'n>(texts: &'n [Datum], if_null: &'static str) -> Result<Namespaces<'n>> {
    texts
        .chunks_exact(2)
        .map(|pair| pair[0].expect_str().zip(pair[1].expect_str()).ok_or_else(|| null(if_null)))
        .collect()
}

/// Runs the path in the arguments of `xpath`, and gives what `result` makes of its value.
fn run(
    ctx: &EvalContext,
    args: &[Datum],
    rules: Numbers,
    result: impl FnOnce(Value<Node<'_>>) -> Datum,
) -> Result<Datum> {
    let namespaces = namespaces_of(args.get(2))?;
    let path = compiled(ctx, text(&args[0]), "empty XPath expression")?;
    let tree = document(&args[1])?;
    evaluate(&path, tree.root(), &namespaces, rules).map(result)
}

pub(crate) fn xpath(ctx: &EvalContext, args: &[Datum], rules: Numbers) -> Result<Datum> {
    run(ctx, args, rules, |found| {
        let values = match found {
            Value::NodeSet(nodes) => nodes.into_iter().map(|node| value(&node_text(node))).collect(),
            Value::Number(n) => {
                vec![value(&to_text(&EvalContext::default(), &Datum::Float8(n), &DataType::Float8))]
            }
            other => vec![value(&escaped(&other.to_xpath_string(), IN_VALUE))],
        };
        Datum::Array(Arc::new(ArrayValue::new(data_type(), values)))
    })
}

/// Any value exists but an empty set of nodes, even `false`.
pub(crate) fn exists(ctx: &EvalContext, args: &[Datum], rules: Numbers) -> Result<Datum> {
    run(ctx, args, rules, |found| Datum::Bool(!matches!(found, Value::NodeSet(nodes) if nodes.is_empty())))
}

/// The value of a column of `XMLTABLE`.
fn column_value(ctx: &EvalContext, found: Value<Node<'_>>, ty: &DataType) -> Result<Datum> {
    let is_xml = *ty == data_type();
    let text = match found {
        Value::NodeSet(nodes) => match nodes.as_slice() {
            [] => return Ok(Datum::Null),
            _ if is_xml => nodes.iter().map(|node| node_text(*node)).collect(),
            [only] => only.string_value(),
            _ => {
                let message = "more than one value returned by column XPath expression";
                return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message));
            }
        },
        Value::Boolean(v) if ty.category() == TypeCategory::Numeric => u8::from(v).to_string(),
        other if is_xml => escaped(&Numbers::Postgres.text(&other), IN_VALUE),
        // No integer could be read from a large number with an exponent.
        Value::Number(n) if ty.is_integer() && n.fract() == 0.0 => n.to_string(),
        other => Numbers::Postgres.text(&other),
    };
    cast(ctx, Datum::from(text), &DataType::Unknown, ty, CastContext::Assignment)
}

fn rows(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (Datum::Record(ordinals), false) = (&args[0], args[1].is_null()) else { return Ok(Datum::Null) };
    let fields = ordinals.type_within(&DataType::Record).fields();
    let (paths, namespaces) = args[3..].split_at(fields.len());
    let tree = document(&args[1])?;
    let namespaces = pairs(namespaces, "namespace URI must not be null")?;
    let of_rows = args[2].expect_str().ok_or_else(|| null("row filter expression must not be null"))?;
    let of_rows = compiled(ctx, of_rows, "row path filter must not be empty string")?;
    let mut columns = Vec::with_capacity(fields.len());
    for (path, ordinal) in paths.iter().zip(ordinals.iter()) {
        let path = path.expect_str().ok_or_else(|| null("column filter expression must not be null"))?;
        let path =
            ordinal.is_null().then(|| compiled(ctx, path, "column path filter must not be empty string"));
        columns.push(path.transpose()?);
    }
    let Value::NodeSet(nodes) = evaluate(&of_rows, tree.root(), &namespaces, Numbers::Postgres)? else {
        return Ok(Datum::Null);
    };
    let mut rows = Vec::with_capacity(nodes.len());
    for (node, ordinal) in nodes.into_iter().zip(1..) {
        let mut row = Vec::with_capacity(fields.len());
        for (path, field) in columns.iter().zip(fields) {
            row.push(match path {
                Some(path) => {
                    column_value(ctx, evaluate(path, node, &namespaces, Numbers::Postgres)?, &field.ty)?
                }
                None => Datum::Int(ordinal),
            });
        }
        rows.push(Datum::Record(row.into()));
    }
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Record, rows))))
}
