//! The binary format: the types' send and receive functions.

use std::sync::Arc;

use bytes::{Buf, BufMut};

use crate::array::{ArrayValue, Dimension, check_dimensions};
use crate::calendar::{END_DATE, END_TIMESTAMP, MIN_DATE, MIN_TIMESTAMP, US_PER_DAY, is_infinite};
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::format::record::{receive_record, send_record};
use crate::format::{char_from_byte, char_to_byte, check_json, parse_label};
use crate::interval::Interval;
use crate::jsonb::Jsonb;
use crate::jsonb::path::parse_path;
use crate::state::SqlState;
use crate::types::DataType;

/// Of the binary forms of `jsonb` and `jsonpath`, which are texts behind it.
const JSONB_VERSION: u8 = 1;

/// Writes the binary form. NULL writes nothing.
///
/// # Panics
/// When the value is not of the type's representation.
pub fn write_binary<B: BufMut>(value: &Datum, data_type: &DataType, out: &mut B) {
    meridian_budget::tick(16);
    // The fields of a composite value keep their domains.
    if let DataType::User(ty) = data_type
        && let Some(base) = ty.base()
    {
        return write_binary(value, base, out);
    }
    match value {
        Datum::Null => {}
        Datum::Int(v) => match data_type {
            DataType::Int2 => out.put_i16(*v as i16),
            DataType::Int8 => out.put_i64(*v),
            DataType::Int4 => out.put_i32(*v as i32),
            t if t.is_oid_like() => out.put_u32(*v as u32),
            t => panic!("an integer cannot be sent as {t}"),
        },
        Datum::Text(s) if *data_type == DataType::InternalChar => out.put_u8(char_to_byte(s)),
        Datum::Text(s) if *data_type == DataType::JsonPath => {
            out.put_u8(JSONB_VERSION);
            out.put_slice(s.as_bytes());
        }
        Datum::Text(s) | Datum::Char(s) => out.put_slice(s.as_bytes()),
        Datum::Bool(v) => out.put_u8(u8::from(*v)),
        Datum::Float4(v) => out.put_f32(*v),
        Datum::Float8(v) => out.put_f64(*v),
        Datum::Numeric(v) => v.write_binary(out),
        Datum::Bytea(b) => out.put_slice(b),
        Datum::Enum(v) => out.put_slice(v.label().as_bytes()),
        Datum::Plain(v) => out.put_slice(&v.send()),
        Datum::Jsonb(v) => {
            out.put_u8(JSONB_VERSION);
            out.put_slice(v.to_string().as_bytes());
        }
        Datum::Date(v) => out.put_i32(*v),
        Datum::Time(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => out.put_i64(*v),
        Datum::Interval(v) => {
            out.put_i64(v.us);
            out.put_i32(v.days);
            out.put_i32(v.months);
        }
        Datum::Uuid(v) => out.put_slice(v),
        Datum::Array(a) => write_array(a, data_type, out),
        Datum::Record(fields) => send_record(fields, data_type, out),
    }
}

fn write_field<B: BufMut>(value: &Datum, data_type: &DataType, out: &mut B) {
    if value.is_null() {
        return out.put_i32(-1);
    }
    let mut bytes = Vec::new();
    write_binary(value, data_type, &mut bytes);
    out.put_i32(bytes.len() as i32);
    out.put_slice(&bytes);
}

fn write_array<B: BufMut>(array: &ArrayValue, data_type: &DataType, out: &mut B) {
    let element = match (array.element_type(), data_type) {
        // The column's type may know the fields of the records.
        (DataType::Record, DataType::Array(described)) => &**described,
        (own, _) => own,
    };
    out.put_i32(array.dimensions().len() as i32);
    out.put_i32(i32::from(array.elements().iter().any(Datum::is_null)));
    out.put_u32(array.element_type().oid());
    for d in array.dimensions() {
        out.put_i32(d.len);
        out.put_i32(d.lower);
    }
    for e in array.elements() {
        write_field(e, element, out);
    }
}

fn incomplete() -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "insufficient data left in message")
}

fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| {
        if bytes.len() < N {
            incomplete()
        } else {
            SqlError::invalid_binary("incorrect binary data format in bind parameter")
        }
    })
}

/// A text that a client has sent. No text has a zero byte.
///
/// # Errors
/// 22021, with the bytes of the character that is wrong.
pub fn client_text(bytes: &[u8]) -> Result<&str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !bytes.contains(&0) => Ok(text),
        checked => Err(bad_text(bytes, checked.err())),
    }
}

#[cold]
fn bad_text(bytes: &[u8], error: Option<std::str::Utf8Error>) -> SqlError {
    let zero = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    let bad = error.map_or(zero, |error| error.valid_up_to().min(zero));
    // As many bytes as the first one says that the character has.
    let length = match bytes[bad] {
        0xc0..=0xdf => 2,
        0xe0..=0xef => 3,
        0xf0..=0xf7 => 4,
        _ => 1,
    };
    let hex: Vec<String> = bytes[bad..].iter().take(length).map(|byte| format!("0x{byte:02x}")).collect();
    SqlError::new(
        SqlState::CHARACTER_NOT_IN_REPERTOIRE,
        format!("invalid byte sequence for encoding \"UTF8\": {}", hex.join(" ")),
    )
}

/// Reads the binary form of a type.
pub fn parse_binary(bytes: &[u8], data_type: &DataType) -> Result<Datum> {
    Ok(match data_type {
        DataType::Bool => Datum::Bool(fixed::<1>(bytes)?[0] != 0),
        DataType::Int2 => Datum::Int(i64::from(i16::from_be_bytes(fixed(bytes)?))),
        DataType::Int4 => Datum::Int(i64::from(i32::from_be_bytes(fixed(bytes)?))),
        DataType::Int8 => Datum::Int(i64::from_be_bytes(fixed(bytes)?)),
        DataType::Oid
        | DataType::RegClass
        | DataType::RegType
        | DataType::RegProc
        | DataType::RegNamespace
        | DataType::RegRole
        | DataType::RegProcedure
        | DataType::RegOper
        | DataType::RegOperator
        | DataType::RegCollation => Datum::Int(i64::from(u32::from_be_bytes(fixed(bytes)?))),
        DataType::Float4 => Datum::Float4(f32::from_be_bytes(fixed(bytes)?)),
        DataType::Float8 => Datum::Float8(f64::from_be_bytes(fixed(bytes)?)),
        DataType::Numeric(_) => Datum::Numeric(Decimal::parse_binary(bytes)?),
        DataType::Text | DataType::Varchar(_) | DataType::Unknown | DataType::Name => {
            Datum::Text(client_text(bytes)?.into())
        }
        DataType::Json => {
            let text = client_text(bytes)?;
            check_json(text)?;
            Datum::Text(text.into())
        }
        DataType::Plain(t) => t.receive(bytes)?,
        DataType::Jsonb => Datum::Jsonb(Jsonb::parse(versioned(bytes, "jsonb")?)?),
        DataType::JsonPath => parse_path(versioned(bytes, "jsonpath")?)?,
        DataType::InternalChar => char_from_byte(fixed::<1>(bytes)?[0]),
        DataType::Char(_) => Datum::Char(client_text(bytes)?.into()),
        DataType::Bytea => Datum::Bytea(bytes.into()),
        DataType::Date => {
            let days = i32::from_be_bytes(fixed(bytes)?);
            if !(MIN_DATE..END_DATE).contains(&days) && days != i32::MIN && days != i32::MAX {
                return Err(SqlError::datetime_out_of_range("date"));
            }
            Datum::Date(days)
        }
        DataType::Time => {
            let us = i64::from_be_bytes(fixed(bytes)?);
            if !(0..=US_PER_DAY).contains(&us) {
                return Err(SqlError::datetime_out_of_range("time"));
            }
            Datum::Time(us)
        }
        DataType::Timestamp => Datum::Timestamp(timestamp(bytes)?),
        DataType::Rounded(t, _) => parse_binary(bytes, &t.exact())?,
        DataType::TimestampTz => Datum::TimestampTz(timestamp(bytes)?),
        DataType::Interval => {
            let mut b = &fixed::<16>(bytes)?[..];
            let (us, days, months) = (b.get_i64(), b.get_i32(), b.get_i32());
            Datum::Interval(Interval::new(months, days, us))
        }
        DataType::Uuid => Datum::Uuid(fixed(bytes)?),
        DataType::Array(_) | DataType::Int2Vector | DataType::OidVector => parse_array(bytes, data_type)?,
        DataType::Record => return Err(SqlError::unsupported("input of anonymous composite types")),
        DataType::User(t) => match t.base() {
            Some(base) => parse_binary(bytes, base)?,
            None if data_type.is_composite() => receive_record(bytes, data_type)?,
            None => Datum::Enum(parse_label(client_text(bytes)?, t)?),
        },
        DataType::Void => Datum::void(),
    })
}

/// The text behind the number of its form.
fn versioned<'a>(bytes: &'a [u8], name: &str) -> Result<&'a str> {
    match bytes.split_first() {
        Some((&JSONB_VERSION, text)) => client_text(text),
        Some((version, _)) => Err(SqlError::new(
            SqlState::INTERNAL_ERROR,
            format!("unsupported {name} version number {version}"),
        )),
        None => Err(incomplete()),
    }
}

fn timestamp(bytes: &[u8]) -> Result<i64> {
    let us = i64::from_be_bytes(fixed(bytes)?);
    if !(MIN_TIMESTAMP..END_TIMESTAMP).contains(&us) && !is_infinite(us) {
        return Err(SqlError::datetime_out_of_range("timestamp"));
    }
    Ok(us)
}

/// Whether the oid in an array or a row shows that it has another type than the expected one. Only built-in types have
/// the same oid in all databases, and a binary COPY may come from another one.
pub(super) fn is_other_type(sent: u32, expected: u32) -> bool {
    const FIXED_OIDS_END: u32 = 10_000;
    sent != expected && sent < FIXED_OIDS_END && expected < FIXED_OIDS_END
}

fn parse_array(mut bytes: &[u8], data_type: &DataType) -> Result<Datum> {
    fn int(bytes: &mut &[u8]) -> Result<i32> {
        if bytes.len() < 4 {
            return Err(incomplete());
        }
        Ok(bytes.get_i32())
    }
    let element_type = data_type.element().expect("only arrays get here");
    let dimension_count = int(&mut bytes)?;
    let count = usize::try_from(dimension_count)
        .map_err(|_| SqlError::invalid_binary(format!("invalid number of dimensions: {dimension_count}")))?;
    check_dimensions(count)?;
    if !matches!(int(&mut bytes)?, 0 | 1) {
        return Err(SqlError::invalid_binary("invalid array flags"));
    }
    let sent = int(&mut bytes)? as u32;
    if is_other_type(sent, element_type.oid()) {
        return Err(SqlError::new(
            SqlState::DATATYPE_MISMATCH,
            format!("binary data has array element type {sent} instead of expected {}", element_type.oid()),
        ));
    }
    let mut dimensions = Vec::with_capacity(count);
    let mut total: usize = usize::from(count > 0);
    for _ in 0..count {
        let (len, lower) = (int(&mut bytes)?, int(&mut bytes)?);
        let size = usize::try_from(len).map_err(|_| SqlError::invalid_binary("invalid array dimension"))?;
        // Every element takes four bytes at least, which bounds what a length may claim.
        total = total.checked_mul(size).filter(|t| *t <= bytes.len()).ok_or_else(incomplete)?;
        dimensions.push(Dimension { len, lower });
    }
    let mut elements = Vec::with_capacity(total);
    for _ in 0..total {
        let len = int(&mut bytes)?;
        if len == -1 {
            elements.push(Datum::Null);
            continue;
        }
        let len = usize::try_from(len).ok().filter(|l| *l <= bytes.len()).ok_or_else(incomplete)?;
        elements.push(parse_binary(&bytes[..len], &element_type)?);
        bytes.advance(len);
    }
    if !bytes.is_empty() {
        return Err(SqlError::invalid_binary("incorrect binary data format in bind parameter"));
    }
    Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions(element_type, dimensions, elements).checked()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Field, UserKind, UserType};

    #[test]
    fn only_the_oids_of_built_in_types_must_agree() {
        let user = |oid: u32, kind: UserKind| {
            let (name, sql_name) = ("t".to_owned(), "t".to_owned());
            DataType::User(Arc::new(UserType { oid, array_oid: oid + 1, name, sql_name, kind }))
        };
        let row_of = |ty: DataType| user(20_002, UserKind::Composite(vec![Field::new("a", ty)]));
        let read = |words: &[u32], ty: DataType| {
            let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
            parse_binary(&bytes, &ty).map(drop).map_err(|error| error.state)
        };
        for (sent, expected) in [(23, Ok(())), (30_000, Ok(())), (700, Err(SqlState::DATATYPE_MISMATCH))] {
            assert_eq!(read(&[1, 0, sent, 1, 1, 4, 7], DataType::array(DataType::Int4)), expected);
            assert_eq!(read(&[1, sent, 4, 7], row_of(DataType::Int4)), expected);
            assert_eq!(
                read(&[1, sent, 4, 7], row_of(user(20_000, UserKind::Domain(DataType::Int4)))),
                Ok(())
            );
        }
    }

    #[test]
    fn a_text_of_a_client_is_utf8_without_zeroes() {
        assert_eq!(client_text("na\u{ef}ve".as_bytes()).unwrap(), "na\u{ef}ve");
        for (bytes, named) in [
            (&b"a\0b"[..], "0x00"),
            (b"a\0\xff", "0x00"),
            (b"\xff\0", "0xff"),
            (b"\xc3(", "0xc3 0x28"),
            (b"x\xe2\x82", "0xe2 0x82"),
        ] {
            let error = client_text(bytes).unwrap_err();
            assert_eq!(error.state, SqlState::CHARACTER_NOT_IN_REPERTOIRE);
            assert!(error.message.ends_with(&format!(": {named}")), "{}", error.message);
        }
    }
}
