//! `bit(n)` and `bit varying(n)`. A value is kept as its digits, a byte each: their order is that of the type.

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, malformed};
use crate::cast::CastContext;
use crate::cast::CastContext::{Explicit, Implicit};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

const fn info(
    (oid, array_oid): (u32, u32),
    name: &'static str,
    array_name: &'static str,
    sql_name: &'static str,
    preferred: bool,
) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name,
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'x',
        category: TypeCategory::BitString,
        preferred,
    }
}

pub(crate) static BIT: PlainType = PlainType {
    info: info((1560, 1561), "bit", "_bit", "bit", false),
    default_modifier: 1,
    has_hidden: false,
    read: |_, text| read(text),
    write: |_, digits| String::from_utf8_lossy(digits).into_owned(),
    receive,
    send,
    fit: |digits, length, context| {
        let length = length as usize;
        if digits.len() == length {
            return Ok(digits.to_vec());
        }
        if context != Explicit {
            let message = format!("bit string length {} does not match type bit({length})", digits.len());
            return Err(SqlError::new(SqlState::STRING_DATA_LENGTH_MISMATCH, message));
        }
        let mut digits = digits.to_vec();
        digits.resize(length, b'0');
        Ok(digits)
    },
    family: None,
    suffix: in_parentheses,
};

pub(crate) static VARBIT: PlainType = PlainType {
    info: info((1562, 1563), "varbit", "_varbit", "bit varying", true),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read(text),
    write: |_, digits| String::from_utf8_lossy(digits).into_owned(),
    receive,
    send,
    fit: |digits, length, context: CastContext| {
        let length = length as usize;
        if digits.len() > length && context != Explicit {
            let message = format!("bit string too long for type bit varying({length})");
            return Err(SqlError::new(SqlState::STRING_DATA_RIGHT_TRUNCATION, message));
        }
        Ok(digits[..digits.len().min(length)].to_vec())
    },
    family: None,
    suffix: in_parentheses,
};

const B: Ty = Ty::Plain(&BIT);
const V: Ty = Ty::Plain(&VARBIT);

/// `101`, `b101`, `x5`
fn read(text: &str) -> Result<Vec<u8>> {
    let wrong = |c: char, kind: &str| {
        let message = format!("\"{c}\" is not a valid {kind} digit");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    };
    if let Some(hex) = text.strip_prefix(['x', 'X']) {
        let mut digits = Vec::with_capacity(hex.len() * 4);
        for c in hex.chars() {
            let value = c.to_digit(16).ok_or_else(|| wrong(c, "hexadecimal"))?;
            digits.extend((0..4).rev().map(|bit| b'0' + (value >> bit & 1) as u8));
        }
        return Ok(digits);
    }
    let binary = text.strip_prefix(['b', 'B']).unwrap_or(text);
    match binary.chars().find(|c| !matches!(c, '0' | '1')) {
        Some(c) => Err(wrong(c, "binary")),
        None => Ok(binary.as_bytes().to_vec()),
    }
}

/// The number of bits, then the bits from the left, eight to a byte.
fn send(digits: &[u8]) -> Vec<u8> {
    let mut out = (digits.len() as u32).to_be_bytes().to_vec();
    for byte in digits.chunks(8) {
        let bits = byte.iter().enumerate().map(|(i, digit)| (digit - b'0') << (7 - i));
        out.push(bits.fold(0, |all, bit| all | bit));
    }
    out
}

fn receive(bytes: &[u8]) -> Result<Vec<u8>> {
    let (length, bits) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed("bit"))?;
    let length = u32::from_be_bytes(*length) as usize;
    if bits.len() != length.div_ceil(8) {
        return Err(malformed("bit"));
    }
    Ok((0..length).map(|i| b'0' + (bits[i / 8] >> (7 - i % 8) & 1)).collect())
}

/// The lowest bits of a number; more than it has repeat its sign.
fn of_int(value: &Datum, width: u32, length: i32) -> Datum {
    let value = value.expect_int().unwrap_or_default();
    let length = length.max(1) as u32;
    meridian_budget::reserve(length as usize);
    let bit = |at: u32| if at < width { value >> at & 1 } else { i64::from(value < 0) };
    BIT.value((0..length).rev().map(|at| b'0' + bit(at) as u8).collect::<Vec<u8>>())
}

fn to_int(value: &Datum, width: usize, name: &str) -> Result<Datum> {
    let digits = expect_plain(value).bytes();
    if digits.len() > width {
        return Err(SqlError::out_of_range(name));
    }
    let value = digits.iter().fold(0u64, |value, digit| value << 1 | u64::from(digit - b'0'));
    Ok(Datum::Int(if width == 32 { i64::from(value as u32 as i32) } else { value as i64 }))
}

fn digits(value: &Datum) -> &[u8] {
    expect_plain(value).bytes()
}

/// A value of the type that another one has.
fn like(value: &Datum, digits: Vec<u8>) -> Datum {
    if expect_plain(value).data_type().same_type(&V.data_type().expect("a definite type")) {
        VARBIT.value(digits)
    } else {
        BIT.value(digits)
    }
}

fn joined(a: &[Datum], name: &str, join: fn(u8, u8) -> u8) -> Result<Datum> {
    let (x, y) = (digits(&a[0]), digits(&a[1]));
    if x.len() != y.len() {
        let message = format!("cannot {name} bit strings of different sizes");
        return Err(SqlError::new(SqlState::STRING_DATA_LENGTH_MISMATCH, message));
    }
    Ok(BIT.value(x.iter().zip(y).map(|(x, y)| b'0' + (join(*x, *y) & 1)).collect::<Vec<u8>>()))
}

fn shifted(a: &[Datum], by: i64) -> Datum {
    let digits = digits(&a[0]);
    let length = digits.len() as i64;
    let at = |i: i64| if (0..length).contains(&(i + by)) { digits[(i + by) as usize] } else { b'0' };
    BIT.value((0..length).map(at).collect::<Vec<u8>>())
}

/// Digits from a place that counts from 1, as in `substring`.
fn part(a: &[Datum]) -> Result<Datum> {
    let all = digits(&a[0]);
    let from = a[1].expect_int().unwrap_or_default();
    let end = match a.get(2).and_then(Datum::expect_int) {
        Some(length) if length < 0 => {
            let message = "negative substring length not allowed";
            return Err(SqlError::new(SqlState::SUBSTRING_ERROR, message));
        }
        Some(length) => from + length,
        None => i64::MAX,
    };
    let clip = |place: i64| (place.clamp(1, all.len() as i64 + 1) - 1) as usize;
    let (from, end) = (clip(from), clip(end));
    Ok(like(&a[0], all[from..end.max(from)].to_vec()))
}

fn overlaid(a: &[Datum]) -> Result<Datum> {
    let (all, new) = (digits(&a[0]), digits(&a[1]));
    let from = a[2].expect_int().unwrap_or_default();
    let length = a.get(3).and_then(Datum::expect_int).unwrap_or(new.len() as i64);
    if from <= 0 {
        let message = "negative substring length not allowed";
        return Err(SqlError::new(SqlState::SUBSTRING_ERROR, message));
    }
    if i32::try_from(from + length).is_err() {
        return Err(SqlError::out_of_range("integer"));
    }
    let clip = |place: i64| place.clamp(0, all.len() as i64) as usize;
    Ok(like(&a[0], [&all[..clip(from - 1)], new, &all[clip(from - 1 + length)..]].concat()))
}

fn bit_at(a: &[Datum]) -> Result<usize> {
    let (length, at) = (digits(&a[0]).len(), a[1].expect_int().unwrap_or_default());
    usize::try_from(at).ok().filter(|at| *at < length).ok_or_else(|| {
        let message = format!("bit index {at} out of valid range (0..{})", length as i64 - 1);
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

fn with_bit(a: &[Datum]) -> Result<Datum> {
    let at = bit_at(a)?;
    let bit = match a[2].expect_int() {
        Some(bit @ (0 | 1)) => bit as u8,
        _ => return Err(SqlError::invalid_parameter("new bit must be 0 or 1")),
    };
    let mut changed = digits(&a[0]).to_vec();
    changed[at] = b'0' + bit;
    Ok(like(&a[0], changed))
}

fn position(a: &[Datum]) -> Datum {
    let (all, part) = (digits(&a[0]), digits(&a[1]));
    if part.is_empty() {
        return Datum::Int(i64::from(!all.is_empty()));
    }
    let found = memchr::memmem::find(all, part);
    Datum::Int(found.map_or(0, |at| at as i64 + 1))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: B, to: V, context: Implicit, eval: |_, v, _| Ok(VARBIT.value(expect_plain(v).bytes())) },
    Cast { from: V, to: B, context: Implicit, eval: |_, v, _| Ok(BIT.value(expect_plain(v).bytes())) },
    Cast { from: Ty::Int4, to: B, context: Explicit, eval: |_, v, length| Ok(of_int(v, 32, length)) },
    Cast { from: Ty::Int8, to: B, context: Explicit, eval: |_, v, length| Ok(of_int(v, 64, length)) },
    Cast { from: B, to: Ty::Int4, context: Explicit, eval: |_, v, _| to_int(v, 32, "integer") },
    Cast { from: B, to: Ty::Int8, context: Explicit, eval: |_, v, _| to_int(v, 64, "bigint") },
];

comparisons!(&[B, B], &[V, V]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("&", &[B, B], B, |_, a| joined(a, "AND", |x, y| x & y)),
    def("|", &[B, B], B, |_, a| joined(a, "OR", |x, y| x | y)),
    def("#", &[B, B], B, |_, a| joined(a, "XOR", |x, y| x ^ y)),
    def("~", &[B], B, |_, a| Ok(BIT.value(digits(&a[0]).iter().map(|d| d ^ 1).collect::<Vec<u8>>()))),
    def("<<", &[B, Ty::Int4], B, |_, a| Ok(shifted(a, a[1].expect_int().unwrap_or_default()))),
    def(">>", &[B, Ty::Int4], B, |_, a| Ok(shifted(a, -a[1].expect_int().unwrap_or_default()))),
    def("||", &[V, V], V, |_, a| Ok(VARBIT.value([digits(&a[0]), digits(&a[1])].concat()))),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("length", &[B], Ty::Int4, |_, a| Ok(Datum::Int(digits(&a[0]).len() as i64))),
    def("bit_length", &[B], Ty::Int4, |_, a| Ok(Datum::Int(digits(&a[0]).len() as i64))),
    def("octet_length", &[B], Ty::Int4, |_, a| Ok(Datum::Int(digits(&a[0]).len().div_ceil(8) as i64))),
    def("bit_count", &[B], Ty::Int8, |_, a| {
        Ok(Datum::Int(digits(&a[0]).iter().filter(|digit| **digit == b'1').count() as i64))
    }),
    def("position", &[B, B], Ty::Int4, |_, a| Ok(position(a))),
    def("substring", &[B, Ty::Int4], B, |_, a| part(a)),
    def("substring", &[B, Ty::Int4, Ty::Int4], B, |_, a| part(a)),
    def("overlay", &[B, B, Ty::Int4], B, |_, a| overlaid(a)),
    def("overlay", &[B, B, Ty::Int4, Ty::Int4], B, |_, a| overlaid(a)),
    def("get_bit", &[B, Ty::Int4], Ty::Int4, |_, a| {
        Ok(Datum::Int(i64::from(digits(&a[0])[bit_at(a)?] - b'0')))
    }),
    def("set_bit", &[B, Ty::Int4, Ty::Int4], B, |_, a| with_bit(a)),
];
