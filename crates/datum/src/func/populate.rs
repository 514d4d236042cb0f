//! Rows out of JSON: `json_populate_record`, `json_to_recordset` and their kin.

use std::sync::Arc;

use crate::array::{ArrayValue, Dimension, check_dimensions};
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::json_access::Document;
use crate::func::registry::{FunctionDef, Ty, def};
use crate::func::sets::SetRows;
use crate::jsonb::parse::Written;
use crate::jsonb::{Jsonb, Kind, Node};
use crate::state::SqlState;
use crate::types::{DataType, Field};

/// The rows of a `json` or `jsonb`, with these fields: one of an object, or (`is_set`) those of an array of objects. Fields that
/// an object does not have come from the row `base`. `name` is the function's, for messages.
///
/// # Errors
/// 22023 where the document is neither, and those of the fields' types.
pub fn json_records(
    ctx: &EvalContext,
    name: &str,
    document: &Datum,
    base: &Datum,
    fields: &[Field],
    is_set: bool,
) -> Result<SetRows> {
    let base = values_of(base, fields);
    match document {
        Datum::Null if is_set => Ok(Vec::new()),
        Datum::Null => Ok(vec![base]),
        Datum::Jsonb(document) => rows(ctx, name, document.root(), &base, fields, is_set),
        text => rows::<Written<'_>>(ctx, name, Document::of(text), &base, fields, is_set),
    }
}

/// The function that fills one row, if this is its name. Its arguments are the row with the defaults, the document, and
/// a `record` without values that knows the row's type.
pub fn populating(name: &str) -> Option<&'static FunctionDef> {
    static FUNCTIONS: [FunctionDef; 2] = [
        def("json_populate_record", &[], Ty::Record, populated_row).on_null().stable(),
        def("jsonb_populate_record", &[], Ty::Record, populated_row).on_null().stable(),
    ];
    FUNCTIONS.iter().find(|def| def.name == name)
}

fn populated_row(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let [base, document, Datum::Record(typed)] = args else {
        return Err(SqlError::internal("a row is populated without its type"));
    };
    if document.is_null() {
        return Ok(base.clone());
    }
    let fields = typed.type_within(&DataType::Record).fields();
    let mut rows = json_records(ctx, "populate_composite", document, base, fields, false)?;
    Ok(rows.pop().map_or(Datum::Null, |values| Datum::Record(values.into())))
}

/// A part of a document as a value of a type. The fields that an object lacks come from `base`.
pub(crate) fn populated(ctx: &EvalContext, found: Node<'_>, ty: &DataType, base: &Datum) -> Result<Datum> {
    value(ctx, found, ty, base)
}

/// The values of a row, with NULL for those that it lacks.
fn values_of(row: &Datum, fields: &[Field]) -> Vec<Datum> {
    let mut values = if let Datum::Record(values) = row { values.to_vec() } else { Vec::new() };
    values.resize(fields.len(), Datum::Null);
    values
}

fn rows<'a, D: Document<'a>>(
    ctx: &EvalContext,
    name: &str,
    document: D,
    base: &[Datum],
    fields: &[Field],
    is_set: bool,
) -> Result<SetRows> {
    let wrong = |what: &str| Err(SqlError::invalid_parameter(format!("cannot call {name} on {what}")));
    match (document.kind(), is_set) {
        (Kind::Object, false) => Ok(vec![row(ctx, document, base, fields)?]),
        (Kind::Array, true) => {
            let one = |item: D| {
                if item.kind() != Kind::Object {
                    let message = format!("argument of {name} must be an array of objects");
                    return Err(SqlError::invalid_parameter(message));
                }
                row(ctx, item, base, fields)
            };
            document.items().into_iter().map(one).collect()
        }
        (Kind::Object, true) => wrong("an object"),
        (Kind::Array, false) => wrong("an array"),
        _ => wrong("a scalar"),
    }
}

fn row<'a, D: Document<'a>>(
    ctx: &EvalContext,
    object: D,
    base: &[Datum],
    fields: &[Field],
) -> Result<Vec<Datum>> {
    let members = object.members_named(fields.iter().map(|field| field.name.as_str()))?;
    let value = |((field, old), member): ((&Field, &Datum), Option<D>)| match member {
        Some(found) => value(ctx, found, &field.ty, old),
        None => Ok(old.clone()),
    };
    fields.iter().zip(base).zip(members).map(value).collect()
}

fn value<'a, D: Document<'a>>(ctx: &EvalContext, found: D, ty: &DataType, old: &Datum) -> Result<Datum> {
    let kind = found.kind();
    if kind == Kind::Null {
        return Ok(Datum::Null);
    }
    match ty {
        // The plan checks domains on the finished row.
        _ if ty.is_domain() => value(ctx, found, &ty.base(), old),
        DataType::Json => {
            let text = match found.datum() {
                Datum::Jsonb(document) => Datum::from(document.to_string()),
                text => text,
            };
            Ok(text)
        }
        DataType::Jsonb => match found.datum() {
            text @ Datum::Text(_) => Ok(Datum::Jsonb(Jsonb::parse(text.expect_str().unwrap_or_default())?)),
            document => Ok(document),
        },
        DataType::Array(element) if kind != Kind::String => {
            let (mut dimensions, mut elements) = (lengths_of(found)?, Vec::new());
            gather(ctx, found, element, &dimensions, &mut elements)?;
            if elements.is_empty() {
                dimensions.clear();
            }
            let dimensions = dimensions.into_iter().map(|len| Dimension { len, lower: 1 }).collect();
            let array = ArrayValue::with_dimensions(element.of_values(), dimensions, elements);
            Ok(Datum::Array(Arc::new(array)))
        }
        _ if ty.is_composite() && kind == Kind::Object => {
            let fields = ty.fields();
            let values = row(ctx, found, &values_of(old, fields), fields)?;
            Ok(Datum::Record(crate::RecordValue::of_type(values, ty.clone())))
        }
        _ if ty.is_composite() && !ty.is_array() && kind != Kind::String => {
            let what = if kind == Kind::Array { "an array" } else { "a scalar" };
            Err(SqlError::invalid_parameter(format!("cannot call populate_composite on {what}")))
        }
        _ => cast(ctx, found.text()?, &DataType::Unknown, ty, CastContext::Assignment),
    }
}

fn malformed(message: &'static str) -> SqlError {
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
}

/// The length of each dimension of an array. As in PostgreSQL, the first element at each level decides.
fn lengths_of<'a, D: Document<'a>>(array: D) -> Result<Vec<i32>> {
    let (mut lengths, mut first) = (Vec::new(), Some(array));
    while let Some(level) = first.filter(|found| found.kind() == Kind::Array) {
        lengths.push(level.count() as i32);
        check_dimensions(lengths.len())?;
        first = level.nth(0);
    }
    if lengths.is_empty() { Err(malformed("expected JSON array")) } else { Ok(lengths) }
}

/// Adds the elements of nested arrays that must have these lengths.
fn gather<'a, D: Document<'a>>(
    ctx: &EvalContext,
    found: D,
    element: &DataType,
    lengths: &[i32],
    elements: &mut Vec<Datum>,
) -> Result<()> {
    let Some((length, inner)) = lengths.split_first() else {
        elements.push(value(ctx, found, element, &Datum::Null)?);
        return Ok(());
    };
    if found.kind() != Kind::Array {
        return Err(malformed("expected JSON array"));
    }
    let items = found.items();
    if items.len() as i32 != *length {
        return Err(malformed("malformed JSON array")
            .with_detail("Multidimensional arrays must have sub-arrays with matching dimensions."));
    }
    items.into_iter().try_for_each(|item| gather(ctx, item, element, inner, elements))
}
