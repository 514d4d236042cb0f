//! What casts do to values.

use std::sync::Arc;

use crate::array::ArrayValue;
use crate::calendar::{END_TIMESTAMP, US_PER_DAY, check_timestamp, is_infinite, split};
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::format::{char_from_byte, char_to_byte, parse_text, to_text, write_json};
use crate::interval::Interval;
use crate::jsonb::{Jsonb, Kind};
use crate::plain;
use crate::record::RecordValue;
use crate::state::SqlState;
use crate::types::{DataType, TimeType, TypeCategory};

/// Converts between different types, without the target's modifier.
pub(super) fn convert(
    ctx: &EvalContext,
    value: Datum,
    from: &DataType,
    to: &DataType,
    context: CastContext,
) -> Result<Datum> {
    use DataType as D;
    if *from == D::Unknown {
        return Ok(value);
    }
    if let Some(converted) = plain::convert(ctx, &value, from, to) {
        return converted;
    }
    Ok(match (value, to) {
        (Datum::Int(v), D::Int2) => {
            Datum::Int(int_in(v, "smallint", i64::from(i16::MIN), i64::from(i16::MAX))?)
        }
        (Datum::Int(v), D::Int4) if from.is_oid_like() => Datum::Int(i64::from(v as u32 as i32)),
        (Datum::Int(v), D::Int4) => {
            Datum::Int(int_in(v, "integer", i64::from(i32::MIN), i64::from(i32::MAX))?)
        }
        (Datum::Int(v), D::Int8) => Datum::Int(v),
        (Datum::Int(v), t) if t.is_oid_like() => Datum::Int(to_oid(v, from)?),
        (Datum::Int(v), D::Float4) => Datum::Float4(v as f32),
        (Datum::Int(v), D::Float8) => Datum::Float8(v as f64),
        (Datum::Int(v), D::Numeric(_)) => Datum::Numeric(v.into()),
        (Datum::Int(v), D::Bool) => Datum::Bool(v != 0),
        (Datum::Int(v), D::Bytea) if from.is_integer() => {
            Datum::bytea(&v.to_be_bytes()[8 - from.len() as usize..])
        }
        (Datum::Bytea(v), t) if t.is_integer() => int_of_bytes(&v, t)?,
        (Datum::Int(v), D::InternalChar) => internal_char(v)?,
        (Datum::Bool(v), D::Int4) => Datum::Int(i64::from(v)),
        (Datum::Bool(v), t) if t.is_string() && *t != D::Name => string(if v { "true" } else { "false" }, t),
        (Datum::Bool(v), t) if !t.is_string() && t.category() == TypeCategory::String => {
            parse_text(ctx, if v { "true" } else { "false" }, t)?
        }
        (Datum::Float4(v), D::Float8) => Datum::Float8(f64::from(v)),
        (Datum::Float4(v), D::Numeric(_)) => Datum::Numeric(Decimal::from_f32(v)),
        (Datum::Float4(v), t) if t.is_integer() => float_to_int(f64::from(v), t)?,
        (Datum::Float8(v), D::Float4) => Datum::Float4(narrow(v)?),
        (Datum::Float8(v), D::Numeric(_)) => Datum::Numeric(Decimal::from_f64(v)),
        (Datum::Float8(v), t) if t.is_integer() => float_to_int(v, t)?,
        (Datum::Numeric(v), t) if t.is_integer() => numeric_to_int(&v, t)?,
        (Datum::Numeric(v), D::Float8) => Datum::Float8(numeric_to_f64(&v)?),
        (Datum::Numeric(v), D::Float4) => Datum::Float4(numeric_to_f32(&v)?),
        (Datum::Date(v), D::Timestamp) => Datum::Timestamp(date_to_timestamp(v)?),
        (Datum::Date(v), D::TimestampTz) => {
            Datum::TimestampTz(in_range(ctx.time_zone.to_utc(date_to_timestamp(v)?), context)?)
        }
        (Datum::Timestamp(v), D::TimestampTz) => {
            Datum::TimestampTz(in_range(ctx.time_zone.to_utc(v), context)?)
        }
        (Datum::TimestampTz(v), D::Timestamp) => {
            Datum::Timestamp(in_range(ctx.time_zone.to_local(v), context)?)
        }
        (Datum::Timestamp(v), D::Date) => Datum::Date(timestamp_to_date(v)),
        (Datum::TimestampTz(v), D::Date) => Datum::Date(timestamp_to_date(ctx.time_zone.to_local(v))),
        (Datum::Timestamp(v), D::Time) => time_of(v),
        (Datum::TimestampTz(v), D::Time) => time_of(ctx.time_zone.to_local(v)),
        (Datum::Time(v), D::Interval) => Datum::Interval(Interval::new(0, 0, v)),
        (Datum::Interval(v), D::Time) if !v.is_finite() => {
            let message = "cannot convert infinite interval to time";
            return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
        }
        (Datum::Interval(v), D::Time) => Datum::Time(v.us.rem_euclid(US_PER_DAY)),
        (Datum::Jsonb(v), D::Json) => Datum::from(v.to_string()),
        (Datum::Jsonb(v), t) if !t.is_string() && t.category() != TypeCategory::String => {
            from_jsonb(ctx, &v, t)?
        }
        // The planner asks for this where JSON is made: only here the names of the fields are known.
        (value @ (Datum::Record(_) | Datum::Array(_)), D::Json) => {
            let mut out = String::new();
            write_json(ctx, &value, from, &mut out);
            Datum::from(out)
        }
        (Datum::Record(r), D::Record) => Datum::Record(r),
        (Datum::Record(r), D::User(_)) if r.has_other_fields_than(to) => {
            return Err(crate::changed_fields(to));
        }
        (Datum::Record(r), D::User(_)) if r.len() == to.fields().len() => {
            let fields = r.typed(from).zip(to.fields());
            let values = fields.map(|((value, own), field)| {
                cast(ctx, value.clone(), &own.base(), &field.ty.base(), context)
            });
            Datum::Record(RecordValue::of_type(values.collect::<Result<_>>()?, to.clone()))
        }
        (Datum::Array(a), D::Array(e)) => Datum::Array(convert_array(ctx, &a, e, context)?),
        (Datum::Array(a), D::OidVector | D::Int2Vector) => {
            if a.dimensions().len() > 1 || a.elements().iter().any(Datum::is_null) {
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, format!("array is not a valid {to}")));
            }
            let element = if *to == D::OidVector { D::Oid } else { D::Int2 };
            let elements = convert_array(ctx, &a, &element, context)?.elements().to_vec();
            Datum::Array(Arc::new(ArrayValue::vector(element, elements)))
        }
        (Datum::Char(s), D::Text | D::Varchar(_) | D::Name) => string(s.trim_end_matches(' '), to),
        (Datum::Text(s), D::Text | D::Varchar(_)) => Datum::Text(s),
        (Datum::Text(s), D::Char(_)) => Datum::Char(s),
        (Datum::Text(s), D::Int4) if *from == D::InternalChar => {
            Datum::Int(i64::from(char_to_byte(&s) as i8))
        }
        (Datum::Text(s) | Datum::Char(s), t) => parse_text(ctx, &s, t)?,
        (value, t) if t.is_string() => string(&to_text(ctx, &value, from), t),
        // `citext` is a string of another representation.
        (value, t) if [from, t].iter().any(|t| t.category() == TypeCategory::String) => {
            parse_text(ctx, &to_text(ctx, &value, from), t)?
        }
        _ => return Err(SqlError::cannot_cast(&from.to_string(), &to.to_string())),
    })
}

/// Numbers and booleans out of a document that is nothing else.
fn from_jsonb(ctx: &EvalContext, document: &Jsonb, to: &DataType) -> Result<Datum> {
    let node = document.root();
    match (node.kind(), to) {
        (Kind::Bool(v), DataType::Bool) => Ok(Datum::Bool(v)),
        // Before PostgreSQL 18 this is an error.
        (Kind::Null, _) if ctx.postgres_version().is_18() => Ok(Datum::Null),
        (Kind::Number, t) if t.is_number() => {
            let number = Datum::Numeric(node.number().expect("a number"));
            cast(ctx, number, &DataType::Numeric(None), t, CastContext::Explicit)
        }
        (kind, _) => {
            let kind = match kind {
                Kind::Number => "numeric",
                other => other.name(),
            };
            Err(SqlError::invalid_parameter(format!("cannot cast jsonb {kind} to type {to}")))
        }
    }
}

fn string(text: &str, to: &DataType) -> Datum {
    match to {
        DataType::Char(_) => Datum::Char(text.into()),
        DataType::Name => Datum::Text(text[..text.floor_char_boundary(63)].into()),
        _ => Datum::Text(text.into()),
    }
}

/// Bytes as a big-endian integer in two's complement. Fewer bytes than the type has are its low ones.
fn int_of_bytes(bytes: &[u8], to: &DataType) -> Result<Datum> {
    let width = to.len() as usize;
    if bytes.len() > width {
        return Err(SqlError::out_of_range(to.info().sql_name));
    }
    let unused = 64 - 8 * width;
    let value = bytes.iter().fold(0u64, |value, byte| value << 8 | u64::from(*byte));
    Ok(Datum::Int(((value << unused) as i64) >> unused))
}

fn int_in(v: i64, type_name: &str, min: i64, max: i64) -> Result<i64> {
    if (min..=max).contains(&v) { Ok(v) } else { Err(SqlError::out_of_range(type_name)) }
}

fn to_oid(v: i64, from: &DataType) -> Result<i64> {
    match from {
        // The bits of a smaller integer are taken as they are.
        DataType::Int2 | DataType::Int4 => Ok(i64::from(v as i32 as u32)),
        DataType::Int8 => int_in(v, "OID", 0, i64::from(u32::MAX)),
        _ => Ok(v),
    }
}

fn internal_char(v: i64) -> Result<Datum> {
    if !(i64::from(i8::MIN)..=i64::from(i8::MAX)).contains(&v) {
        return Err(SqlError::out_of_range("\"char\""));
    }
    Ok(char_from_byte(v as i8 as u8))
}

fn bounds(to: &DataType) -> (&'static str, i64, i64) {
    match to {
        DataType::Int2 => ("smallint", i64::from(i16::MIN), i64::from(i16::MAX)),
        DataType::Int4 => ("integer", i64::from(i32::MIN), i64::from(i32::MAX)),
        _ => ("bigint", i64::MIN, i64::MAX),
    }
}

/// Rounds half to even, as C's `rint`.
fn float_to_int(v: f64, to: &DataType) -> Result<Datum> {
    let (name, min, max) = bounds(to);
    let rounded = v.round_ties_even();
    // The upper bound itself is no double for bigint; the next above it is, and is out of range.
    let fits = rounded >= min as f64
        && if *to == DataType::Int8 { rounded < max as f64 } else { rounded <= max as f64 };
    if !fits {
        return Err(SqlError::out_of_range(name));
    }
    Ok(Datum::Int(rounded as i64))
}

/// Rounds half away from zero.
fn numeric_to_int(v: &Decimal, to: &DataType) -> Result<Datum> {
    let (name, min, max) = bounds(to);
    if !v.is_finite() {
        let what = if v.is_nan() { "NaN" } else { "infinity" };
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot convert {what} to {name}"),
        ));
    }
    match v.to_i64() {
        Some(i) => int_in(i, name, min, max).map(Datum::Int),
        None => Err(SqlError::out_of_range(name)),
    }
}

/// A double as a single, or 22003.
pub(crate) fn narrow(v: f64) -> Result<f32> {
    let single = v as f32;
    if single.is_infinite() && !v.is_infinite() {
        return Err(SqlError::float_overflow());
    }
    if single == 0.0 && v != 0.0 {
        return Err(SqlError::float_underflow());
    }
    Ok(single)
}

pub(crate) fn numeric_to_f64(v: &Decimal) -> Result<f64> {
    let double = v.to_f64();
    let lost = v.is_finite() && (double.is_infinite() || (double == 0.0 && !v.is_zero()));
    if lost {
        let message = format!("\"{v}\" is out of range for type double precision");
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    Ok(double)
}

fn numeric_to_f32(v: &Decimal) -> Result<f32> {
    if !v.is_finite() {
        return Ok(v.to_f64() as f32);
    }
    let single: f32 = v.to_string().parse().expect("a numeric's text is a number");
    if single.is_infinite() || (single == 0.0 && !v.is_zero()) {
        let message = format!("\"{v}\" is out of range for type real");
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    Ok(single)
}

pub(crate) fn date_to_timestamp(days: i32) -> Result<i64> {
    match days {
        i32::MIN => Ok(i64::MIN),
        i32::MAX => Ok(i64::MAX),
        _ => {
            let us = i64::from(days).checked_mul(US_PER_DAY).filter(|us| *us < END_TIMESTAMP);
            us.ok_or_else(|| {
                SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "date out of range for timestamp")
            })
        }
    }
}

/// A timestamp that a time zone has moved, or 22008 if no input could give it. Comparisons of different types cast
/// implicitly, and must not fail.
fn in_range(us: i64, context: CastContext) -> Result<i64> {
    if is_infinite(us) || context == CastContext::Implicit { Ok(us) } else { check_timestamp(Some(us)) }
}

pub(crate) fn timestamp_to_date(us: i64) -> i32 {
    match us {
        i64::MIN => i32::MIN,
        i64::MAX => i32::MAX,
        _ => split(us).0 as i32,
    }
}

fn time_of(us: i64) -> Datum {
    if is_infinite(us) { Datum::Null } else { Datum::Time(split(us).1) }
}

fn convert_array(
    ctx: &EvalContext,
    array: &ArrayValue,
    to: &DataType,
    context: CastContext,
) -> Result<Arc<ArrayValue>> {
    let from = array.element_type();
    let elements: Result<Vec<Datum>> =
        array.elements().iter().map(|e| cast(ctx, e.clone(), from, to, context)).collect();
    Ok(Arc::new(ArrayValue::with_dimensions(to.clone(), array.dimensions().to_vec(), elements?)))
}

/// Fits a value of the type to the type's modifier.
pub(super) fn fit(value: Datum, to: &DataType, context: CastContext) -> Result<Datum> {
    Ok(match (value, to) {
        (Datum::Numeric(v), DataType::Numeric(Some(m))) => Datum::Numeric(v.with_modifier(*m)?),
        (Datum::Text(s), DataType::Varchar(Some(n))) => match cut(&s, *n, to, context)? {
            Some(end) => Datum::Text(s[..end].into()),
            None => Datum::Text(s),
        },
        (Datum::Char(s), DataType::Char(Some(n))) => match cut(&s, *n, to, context)? {
            Some(end) => Datum::Char(s[..end].into()),
            None => Datum::Char(pad(s, *n as usize)),
        },
        (Datum::Time(v), DataType::Rounded(_, digits)) => Datum::Time(rounded(v, *digits)),
        (Datum::Timestamp(v), DataType::Rounded(_, digits)) => Datum::Timestamp(rounded(v, *digits)),
        (Datum::TimestampTz(v), DataType::Rounded(_, digits)) => Datum::TimestampTz(rounded(v, *digits)),
        (Datum::Interval(v), DataType::Rounded(t, digits)) if v.is_finite() => {
            let v = if let TimeType::IntervalOf(fields) = t { fields.cut(v) } else { v };
            let half = 10u64.pow(6u32.saturating_sub(u32::from(*digits))) / 2;
            if v.us.unsigned_abs() + half > i64::MAX.unsigned_abs() + u64::from(v.us < 0) {
                return Err(SqlError::datetime_out_of_range("interval"));
            }
            Datum::Interval(Interval::new(v.months, v.days, rounded(v.us, *digits)))
        }
        (Datum::Plain(v), DataType::Plain(t)) => t.fit(&v, context)?,
        (Datum::Array(a), DataType::Array(e)) => {
            let elements: Result<Vec<Datum>> = a
                .elements()
                .iter()
                .map(|v| if v.is_null() { Ok(Datum::Null) } else { fit(v.clone(), e, context) })
                .collect();
            let element_type = (**e).clone();
            let fitted = ArrayValue::with_dimensions(element_type, a.dimensions().to_vec(), elements?);
            Datum::Array(Arc::new(fitted))
        }
        (value, _) => value,
    })
}

/// Microseconds to so many digits behind the point, halves away from zero. The infinities stay.
fn rounded(us: i64, digits: u8) -> i64 {
    if us == i64::MIN || us == i64::MAX || digits >= 6 {
        return us;
    }
    let unit = 10i64.pow(6 - u32::from(digits));
    let half = if us < 0 { -unit / 2 } else { unit / 2 };
    let moved = us.saturating_add(half);
    moved - moved % unit
}

/// Where a string of more than `n` characters must be cut; an error unless the cast was written out or only blanks
/// would go.
fn cut(text: &str, n: u32, to: &DataType, context: CastContext) -> Result<Option<usize>> {
    if text.len() <= n as usize {
        return Ok(None);
    }
    let Some((end, _)) = text.char_indices().nth(n as usize) else { return Ok(None) };
    if context != CastContext::Explicit && !text[end..].bytes().all(|b| b == b' ') {
        return Err(SqlError::value_too_long(&to.to_string()));
    }
    Ok(Some(end))
}

fn pad(text: Arc<str>, n: usize) -> Arc<str> {
    let have = text.chars().count();
    if have >= n {
        return text;
    }
    let mut padded = String::with_capacity(text.len() + n - have);
    padded.push_str(&text);
    crate::compare::pad(&mut padded, n - have);
    padded.into()
}
