//! The type input functions.

use std::str::FromStr;
use std::sync::Arc;

use crate::array::ArrayValue;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::format::array::parse_array;
use crate::format::digits::{integer_digits, plain_number};
use crate::format::record::parse_record;
use crate::format::{check_json, parse_date, parse_interval, parse_time, parse_timestamp, parse_timestamptz};
use crate::jsonb::Jsonb;
use crate::jsonb::path::parse_path;
use crate::state::SqlState;
use crate::types::{DataType, EnumValue, UserType};

/// Longest `name`, in bytes (`NAMEDATALEN - 1`).
const MAX_NAME: usize = 63;

/// Reads the text form of a type. The fields of rows get their lengths and precisions, at any depth. The type's own are
/// left to [`crate::cast::cast`], because an explicit cast cuts a text that an assignment refuses.
pub fn parse_text(ctx: &EvalContext, text: &str, data_type: &DataType) -> Result<Datum> {
    Ok(match data_type {
        DataType::Int2 => Datum::Int(parse_int(text, "smallint", i64::from(i16::MIN), i64::from(i16::MAX))?),
        DataType::Int4 => Datum::Int(parse_int(text, "integer", i64::from(i32::MIN), i64::from(i32::MAX))?),
        DataType::Int8 => Datum::Int(parse_int(text, "bigint", i64::MIN, i64::MAX)?),
        DataType::Text | DataType::Varchar(_) | DataType::Unknown => Datum::Text(text.into()),
        DataType::Char(_) => Datum::Char(text.into()),
        DataType::Name => Datum::Text(truncate_name(text).into()),
        DataType::InternalChar => char_from_byte(char_to_byte(text)),
        DataType::Bool => {
            Datum::Bool(parse_bool(text).ok_or_else(|| SqlError::invalid_text("boolean", text))?)
        }
        DataType::Float8 => Datum::Float8(parse_float(text, "double precision")?),
        DataType::Float4 => Datum::Float4(parse_float(text, "real")?),
        DataType::Numeric(_) => Datum::Numeric(parse_numeric(text)?),
        DataType::Bytea => Datum::Bytea(parse_bytea(text)?.into()),
        DataType::Date => Datum::Date(parse_date(ctx, text)?),
        DataType::Time => Datum::Time(parse_time(ctx, text)?),
        DataType::Timestamp => Datum::Timestamp(parse_timestamp(ctx, text)?),
        DataType::TimestampTz => Datum::TimestampTz(parse_timestamptz(ctx, text)?),
        DataType::Interval => {
            Datum::Interval(parse_interval(text, ctx.formats.interval_style, None, ctx.postgres_version())?)
        }
        DataType::Rounded(crate::TimeType::IntervalOf(fields), _) => Datum::Interval(parse_interval(
            text,
            ctx.formats.interval_style,
            Some(*fields),
            ctx.postgres_version(),
        )?),
        DataType::Rounded(t, _) => parse_text(ctx, text, &t.exact())?,
        DataType::Uuid => Datum::Uuid(parse_uuid(text)?),
        DataType::Json => {
            check_json(text)?;
            Datum::Text(text.into())
        }
        DataType::Plain(t) => t.read(ctx, text)?,
        DataType::Jsonb => Datum::Jsonb(Jsonb::parse(text)?),
        DataType::JsonPath => parse_path(text)?,
        DataType::Oid => Datum::Int(parse_oid(ctx, text, "oid")?),
        DataType::RegClass
        | DataType::RegProc
        | DataType::RegNamespace
        | DataType::RegRole
        | DataType::RegProcedure
        | DataType::RegOper
        | DataType::RegOperator
        | DataType::RegCollation
        | DataType::RegType => match &ctx.names {
            Some(names) => Datum::Int(names.oid(text, data_type)?.into()),
            None => parse_reg(ctx, text, data_type)?,
        },
        DataType::Int2Vector => Datum::Array(parse_vector(ctx, text, DataType::Int2)?),
        DataType::OidVector => Datum::Array(parse_vector(ctx, text, DataType::Oid)?),
        DataType::Array(e) => Datum::Array(Arc::new(parse_array(ctx, text, e)?)),
        DataType::Record => return Err(SqlError::unsupported("input of anonymous composite types")),
        DataType::User(t) => match t.base() {
            Some(base) => parse_text(ctx, text, base)?,
            None if data_type.is_composite() => parse_record(ctx, text, data_type)?,
            None => Datum::Enum(parse_label(text, t)?),
        },
        DataType::Void => Datum::void(),
    })
}

/// `enum_in`
pub(crate) fn parse_label(text: &str, of: &Arc<UserType>) -> Result<EnumValue> {
    of.value_named(text).ok_or_else(|| {
        let message = format!("invalid input value for enum {}: \"{text}\"", of.sql_name);
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    })
}

/// The byte that a `"char"` is: written by itself, or as a backslash with three octal digits.
pub(crate) fn char_to_byte(text: &str) -> u8 {
    match text.as_bytes() {
        [b'\\', a @ b'0'..=b'7', b @ b'0'..=b'7', c @ b'0'..=b'7'] => {
            (a - b'0').wrapping_mul(64) | (b - b'0') << 3 | (c - b'0')
        }
        bytes => bytes.first().copied().unwrap_or(0),
    }
}

/// A `"char"` as it is kept and shown: in octal beyond ASCII, and empty for the byte 0.
pub(crate) fn char_from_byte(byte: u8) -> Datum {
    match byte {
        0 => Datum::text(""),
        1..128 => Datum::from(char::from(byte).to_string()),
        _ => Datum::from(format!("\\{byte:03o}")),
    }
}

fn blank(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\u{b}'
}

fn truncate_name(text: &str) -> &str {
    if text.len() <= MAX_NAME {
        return text;
    }
    &text[..text.floor_char_boundary(MAX_NAME)]
}

fn parse_int(text: &str, type_name: &str, min: i64, max: i64) -> Result<i64> {
    let trimmed = text.trim_matches(blank);
    let digits = trimmed.strip_prefix(['-', '+']).unwrap_or(trimmed);
    let value = if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        trimmed.parse::<i64>().ok()
    } else {
        let (digits, radix) =
            integer_digits(digits).ok_or_else(|| SqlError::invalid_text(type_name, text))?;
        let sign = if trimmed.starts_with('-') { "-" } else { "" };
        i64::from_str_radix(&[sign, digits.as_str()].concat(), radix).ok()
    };
    value.filter(|v| (min..=max).contains(v)).ok_or_else(|| SqlError::literal_out_of_range(text, type_name))
}

fn parse_numeric(text: &str) -> Result<Decimal> {
    text.parse::<Decimal>().or_else(|error| match plain_number(text.trim_matches(blank))? {
        Some(plain) => plain.parse::<Decimal>().map_err(|e| if e.state == error.state { error } else { e }),
        None => Err(error),
    })
}

/// Under version 18, a leading `0x` makes the number hexadecimal, and a leading zero octal.
fn parse_oid(ctx: &EvalContext, text: &str, type_name: &str) -> Result<i64> {
    let trimmed = text.trim_matches(blank);
    let digits = trimmed.strip_prefix(['-', '+']).unwrap_or(trimmed);
    let (digits, radix) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] if ctx.postgres_version().is_18() => (&digits[2..], 16),
        [b'0', _, ..] if ctx.postgres_version().is_18() => (digits, 8),
        _ => (digits, 10),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
        return Err(SqlError::invalid_text(type_name, text));
    }
    let sign = if trimmed.starts_with('-') { -1 } else { 1 };
    match i64::from_str_radix(digits, radix).map(|v| sign * v) {
        Ok(v) if (0..=i64::from(u32::MAX)).contains(&v) => Ok(v),
        // As strtoul has it: a negative number wraps.
        Ok(v) if (i64::from(i32::MIN)..0).contains(&v) => Ok(i64::from(v as u32)),
        _ => Err(SqlError::literal_out_of_range(text, type_name)),
    }
}

/// Names of objects need a catalog, so only their numbers are read here; types are known without one.
fn parse_reg(ctx: &EvalContext, text: &str, data_type: &DataType) -> Result<Datum> {
    if text == "-" {
        return Ok(Datum::Int(0));
    }
    if text.bytes().all(|b| b.is_ascii_digit()) && !text.is_empty() {
        return parse_oid(ctx, text, data_type.info().sql_name).map(Datum::Int);
    }
    if *data_type != DataType::RegType {
        return Err(SqlError::unsupported(format!("a name as constant of type {data_type} in this place")));
    }
    let bare = text.trim().strip_prefix("pg_catalog.").unwrap_or(text.trim());
    let (name, is_array) = match bare.strip_suffix("[]") {
        Some(e) => (e, true),
        None => (bare, false),
    };
    let name = name.split_once('(').map_or(name, |(n, _)| n).trim_end();
    let folded = if name.starts_with('"') { name.to_owned() } else { name.to_ascii_lowercase() };
    let found = DataType::from_name(&folded).map(|t| if is_array { DataType::array(t) } else { t });
    found
        .map(|t| Datum::Int(i64::from(t.oid())))
        .ok_or_else(|| SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist")))
}

/// `parse_bool`: any unique prefix of a truth value's name.
fn parse_bool(text: &str) -> Option<bool> {
    let trimmed = text.trim_matches(blank);
    let prefix = |of: &str, least: usize| {
        trimmed.len() >= least
            && trimmed.len() <= of.len()
            && of.as_bytes()[..trimmed.len()].eq_ignore_ascii_case(trimmed.as_bytes())
    };
    if prefix("true", 1) || prefix("yes", 1) || prefix("on", 2) || trimmed == "1" {
        return Some(true);
    }
    if prefix("false", 1) || prefix("no", 1) || prefix("off", 2) || trimmed == "0" {
        return Some(false);
    }
    None
}

fn is_zero_text(trimmed: &str) -> bool {
    let mantissa = trimmed.split(['e', 'E']).next().unwrap_or(trimmed);
    !mantissa.bytes().any(|b| (b'1'..=b'9').contains(&b))
}

fn float_range(text: &str, type_name: &str) -> SqlError {
    let message = format!("\"{text}\" is out of range for type {type_name}");
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// Reads a float in its own precision, because rounding twice could miss the nearest value.
fn parse_float<T: FromStr + Copy + Into<f64>>(text: &str, type_name: &str) -> Result<T> {
    let trimmed = text.trim_matches(blank);
    let bare = trimmed.strip_prefix(['-', '+']).unwrap_or(trimmed);
    // A NaN has no sign.
    let written = if bare.eq_ignore_ascii_case("nan") { bare } else { trimmed };
    let value: T = written.parse().map_err(|_| SqlError::invalid_text(type_name, text))?;
    let wide: f64 = value.into();
    let overflows = wide.is_infinite() && !bare.starts_with(['i', 'I']);
    if overflows || (wide == 0.0 && !is_zero_text(trimmed)) {
        return Err(float_range(trimmed, type_name));
    }
    Ok(value)
}

/// Uses a table, because a branch between digits and letters is often mispredicted in random UUIDs.
fn hex_value(b: u8) -> Option<u8> {
    static VALUES: [u8; 256] = {
        let (mut values, mut byte) = ([u8::MAX; 256], 0_usize);
        while byte < 128 {
            if let Some(digit) = (byte as u8 as char).to_digit(16) {
                values[byte] = digit as u8;
            }
            byte += 1;
        }
        values
    };
    let value = VALUES[usize::from(b)];
    (value < 16).then_some(value)
}

pub(crate) fn decode_hex(text: &str) -> Result<Vec<u8>> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len() / 2);
    let mut at = 0;
    while at < bytes.len() {
        if matches!(bytes[at], b' ' | b'\n' | b'\t' | b'\r') {
            at += 1;
            continue;
        }
        let digit = |at: usize| {
            let c = text[at..].chars().next().expect("the index is a boundary within the text");
            hex_value(bytes[at])
                .ok_or_else(|| SqlError::invalid_parameter(format!("invalid hexadecimal digit: \"{c}\"")))
        };
        let high = digit(at)?;
        if at + 1 >= bytes.len() {
            return Err(SqlError::invalid_parameter("invalid hexadecimal data: odd number of digits"));
        }
        out.push(high << 4 | digit(at + 1)?);
        at += 2;
    }
    Ok(out)
}

/// `byteain`: hex after `\x`, else the escape format.
fn parse_bytea(text: &str) -> Result<Vec<u8>> {
    if let Some(hex) = text.strip_prefix("\\x") {
        return decode_hex(hex);
    }
    decode_escape(text)
}

pub(crate) fn decode_escape(text: &str) -> Result<Vec<u8>> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] != b'\\' {
            out.push(bytes[at]);
            at += 1;
        } else if bytes.get(at + 1) == Some(&b'\\') {
            out.push(b'\\');
            at += 2;
        } else {
            let octal =
                |i: usize, max: u8| bytes.get(at + i).filter(|b| (b'0'..=max).contains(b)).map(|b| b - b'0');
            match (octal(1, b'3'), octal(2, b'7'), octal(3, b'7')) {
                (Some(a), Some(b), Some(c)) => out.push(a << 6 | b << 3 | c),
                _ => {
                    return Err(SqlError::new(
                        SqlState::INVALID_TEXT_REPRESENTATION,
                        "invalid input syntax for type bytea",
                    ));
                }
            }
            at += 4;
        }
    }
    Ok(out)
}

/// `uuid_in`: hex digits, braces around them and a hyphen after any four of them allowed.
fn parse_uuid(text: &str) -> Result<[u8; 16]> {
    let invalid = || SqlError::invalid_text("uuid", text);
    let inner = match text.strip_prefix('{') {
        Some(rest) => rest.strip_suffix('}').ok_or_else(invalid)?,
        None => text,
    };
    let bytes = inner.as_bytes();
    let mut out = [0u8; 16];
    let mut at = 0;
    for (i, byte) in out.iter_mut().enumerate() {
        let digit = |at: usize| bytes.get(at).and_then(|b| hex_value(*b)).ok_or_else(invalid);
        *byte = digit(at)? << 4 | digit(at + 1)?;
        at += 2;
        if i % 2 == 1 && i < 15 && bytes.get(at) == Some(&b'-') {
            at += 1;
        }
    }
    if at == bytes.len() { Ok(out) } else { Err(invalid()) }
}

fn parse_vector(ctx: &EvalContext, text: &str, element: DataType) -> Result<Arc<ArrayValue>> {
    let elements: Result<Vec<Datum>> =
        text.split_ascii_whitespace().map(|t| parse_text(ctx, t, &element)).collect();
    Ok(Arc::new(ArrayValue::vector(element, elements?)))
}
