//! The item methods that convert a scalar to another type: `.bigint()`, `.boolean()`, `.decimal()` and their kin.

use super::Method;
use super::run::Item;
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::format::parse_text;
use crate::jsonb::{Kind, Value};
use crate::state::SqlState;
use crate::types::DataType;

fn refused(message: String) -> SqlError {
    SqlError::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message)
}

fn invalid(text: &str, method: &str, ty: &str) -> SqlError {
    refused(format!("argument \"{text}\" of jsonpath item method .{method}() is invalid for type {ty}"))
}

fn not_finite(method: &str) -> SqlError {
    refused(format!("NaN or Infinity is not allowed for jsonpath item method .{method}()"))
}

/// The text of a number or a string. `allowed` names the kinds of item that the method takes.
fn text_of(item: &Item<'_>, method: &str, allowed: &str) -> Result<String> {
    let text = item.node().number().map(|n| n.to_string()).or_else(|| item.string().map(str::to_owned));
    text.ok_or_else(|| {
        refused(format!("jsonpath item method .{method}() can only be applied to a {allowed} value"))
    })
}

/// Reads a text as a value of a type whose input does not depend on settings.
fn read(text: &str, ty: &DataType) -> Option<Datum> {
    parse_text(&EvalContext::default(), text, ty).ok()
}

pub(super) fn double(item: &Item<'_>) -> Result<Decimal> {
    let text = text_of(item, "double", "string or numeric")?;
    match read(&text, &DataType::Float8) {
        Some(Datum::Float8(v)) if v.is_finite() => {
            Ok(item.node().number().unwrap_or_else(|| Decimal::from_f64(v)))
        }
        Some(_) => Err(not_finite("double")),
        None => Err(invalid(&text, "double", "double precision")),
    }
}

/// `.bigint()` and `.integer()`. A number is rounded, but a string must spell an integer.
pub(super) fn integer(item: &Item<'_>, method: Method) -> Result<Decimal> {
    let (name, ty) = (method.name(), if method == Method::Integer { DataType::Int4 } else { DataType::Int8 });
    let text = text_of(item, name, "string or numeric")?;
    let rounded = item.node().number().map(|n| n.round(0).to_string());
    let whole = read(rounded.as_deref().unwrap_or(&text), &ty).and_then(|v| v.expect_int());
    whole.map(Decimal::from).ok_or_else(|| invalid(&text, name, name))
}

pub(super) fn boolean(item: &Item<'_>) -> Result<bool> {
    if let Kind::Bool(v) = item.node().kind() {
        return Ok(v);
    }
    let text = text_of(item, "boolean", "boolean, string, or numeric")?;
    let value = match item.node().kind() {
        Kind::Number => read(&text, &DataType::Int4).and_then(|v| v.expect_int()).map(|n| n != 0),
        _ => read(&text, &DataType::Bool).and_then(|v| v.expect_bool()).filter(|_| text.trim() == text),
    };
    value.ok_or_else(|| invalid(&text, "boolean", "boolean"))
}

pub(super) fn string(item: &Item<'_>) -> Result<Value<'static>> {
    let text = match (item.node().kind(), item.node().string()) {
        (Kind::Bool(v), _) => v.to_string(),
        (_, Some(text)) => text.to_owned(),
        _ => text_of(item, "string", "boolean, string, numeric, or datetime")?,
    };
    Ok(Value::String(text.into()))
}

/// `.number()`, and `.decimal()` with its precision and scale.
pub(super) fn decimal(item: &Item<'_>, method: &str, modifiers: &[Decimal]) -> Result<Decimal> {
    let text = text_of(item, method, "string or numeric")?;
    let number: Decimal = text.trim().parse().map_err(|_| invalid(&text, method, "numeric"))?;
    if !number.is_finite() {
        return Err(not_finite(method));
    }
    if modifiers.is_empty() {
        return Ok(number);
    }
    let modifier = |at: usize, what: &str| {
        let whole = modifiers.get(at).map_or(Some(0), Decimal::to_i64).filter(|n| i32::try_from(*n).is_ok());
        whole.ok_or_else(|| {
            refused(format!("{what} of jsonpath item method .{method}() is out of range for type integer"))
        })
    };
    let (precision, scale) = (modifier(0, "precision")?, modifier(1, "scale")?);
    if !(1..=1000).contains(&precision) {
        return Err(SqlError::invalid_parameter(format!(
            "NUMERIC precision {precision} must be between 1 and 1000"
        )));
    }
    if !(-1000..=1000).contains(&scale) {
        return Err(SqlError::invalid_parameter(format!(
            "NUMERIC scale {scale} must be between -1000 and 1000"
        )));
    }
    let (from, to) = (DataType::Numeric(None), DataType::numeric(precision as u16, scale as i16));
    match cast(&EvalContext::default(), Datum::Numeric(number), &from, &to, CastContext::Assignment) {
        Ok(Datum::Numeric(fitted)) => Ok(fitted),
        _ => Err(invalid(&text, method, "numeric")),
    }
}
