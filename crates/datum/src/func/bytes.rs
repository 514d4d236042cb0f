//! Functions and operators of `bytea`.

use super::access::{bytes, int, text};
use super::pattern::LikePattern;
use super::registry::Ty::{Bool, Bytea, Int4, Int8};
use super::registry::{FunctionDef, def};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::interrupt::is_among;
use crate::state::SqlState;

/// The place of an index in something of so many parts.
fn place(at: i64, len: usize) -> Result<usize> {
    usize::try_from(at).ok().filter(|at| *at < len).ok_or_else(|| {
        let message = format!("index {at} out of valid range, 0..{}", len as i64 - 1);
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

/// The CRC-32 of ISO 3309, which zlib and Ethernet use.
fn crc32(bytes: &[u8]) -> u32 {
    static TABLE: std::sync::LazyLock<[u32; 256]> = std::sync::LazyLock::new(|| {
        std::array::from_fn(|byte| (0..8).fold(byte as u32, |crc, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320)))
    });
    let table = &*TABLE;
    !bytes.iter().fold(u32::MAX, |crc, byte| (crc >> 8) ^ table[usize::from(crc as u8 ^ byte)])
}

fn get_bit(a: &[Datum]) -> Result<Datum> {
    let value = bytes(&a[0]);
    let at = place(int(&a[1]), value.len() * 8)?;
    Ok(Datum::Int(i64::from(value[at / 8] >> (at % 8) & 1)))
}

fn set_bit(a: &[Datum]) -> Result<Datum> {
    let mut value = bytes(&a[0]).to_vec();
    let at = place(int(&a[1]), value.len() * 8)?;
    let bit = 1 << (at % 8);
    match int(&a[2]) {
        0 => value[at / 8] &= !bit,
        1 => value[at / 8] |= bit,
        _ => return Err(SqlError::invalid_parameter("new bit must be 0 or 1")),
    }
    Ok(Datum::Bytea(value.into()))
}

fn set_byte(a: &[Datum]) -> Result<Datum> {
    let mut value = bytes(&a[0]).to_vec();
    let at = place(int(&a[1]), value.len())?;
    value[at] = int(&a[2]) as u8;
    Ok(Datum::Bytea(value.into()))
}

/// Where bytes begin in others, from 1; 0 for nowhere.
fn position(a: &[Datum]) -> i64 {
    let (value, wanted) = (bytes(&a[0]), bytes(&a[1]));
    if wanted.is_empty() {
        return 1;
    }
    memchr::memmem::find(value, wanted).map_or(0, |at| at as i64 + 1)
}

/// A value without the bytes of a set at its ends.
fn trimmed(a: &[Datum], front: bool, back: bool) -> Datum {
    let (mut value, set) = (bytes(&a[0]), bytes(&a[1]));
    while let [first, rest @ ..] = value
        && front
        && is_among(first, set)
    {
        value = rest;
    }
    while let [rest @ .., last] = value
        && back
        && is_among(last, set)
    {
        value = rest;
    }
    Datum::Bytea(value.into())
}

/// Puts other bytes from a place on, from 1, over as many as there are of them or as are said.
fn overlay(a: &[Datum]) -> Result<Datum> {
    let (value, new, from) = (bytes(&a[0]), bytes(&a[1]), int(&a[2]));
    let count = a.get(3).map_or(new.len() as i64, int);
    if from < 1 {
        return Err(SqlError::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let end = from.checked_add(count).filter(|end| i32::try_from(*end).is_ok());
    let end =
        end.ok_or_else(|| SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"))?;
    let up_to = |place: i64| usize::try_from(place - 1).unwrap_or(0).min(value.len());
    Ok(Datum::Bytea([&value[..up_to(from)], new, &value[up_to(end)..]].concat().into()))
}

/// LIKE, byte by byte: as if each was a letter.
fn like(a: &[Datum]) -> Result<bool> {
    let letters = |d: &Datum| bytes(d).iter().map(|byte| char::from(*byte)).collect::<String>();
    LikePattern::match_once(&letters(&a[1]), &letters(&a[0]), false)
}

/// `LIKE pattern ESCAPE e`, byte by byte.
fn like_escape(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let letters = |d: &Datum| Datum::from(bytes(d).iter().map(|byte| char::from(*byte)).collect::<String>());
    let pattern = super::pattern::like_escape(ctx, &[letters(&a[0]), letters(&a[1])])?;
    Ok(Datum::Bytea(text(&pattern).chars().map(|letter| letter as u8).collect()))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("~~", &[Bytea, Bytea], Bool, |_, a| like(a).map(Datum::Bool)),
    def("!~~", &[Bytea, Bytea], Bool, |_, a| like(a).map(|is| Datum::Bool(!is))),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("crc32", &[Bytea], Int8, |_, a| Ok(Datum::Int(crc32(bytes(&a[0])).into()))),
    def("crc32c", &[Bytea], Int8, |_, a| Ok(Datum::Int(crc32c::crc32c(bytes(&a[0])).into()))),
    def("reverse", &[Bytea], Bytea, |_, a| Ok(Datum::Bytea(bytes(&a[0]).iter().rev().copied().collect()))),
    def("bit_count", &[Bytea], Int8, |_, a| {
        Ok(Datum::Int(bytes(&a[0]).iter().map(|byte| i64::from(byte.count_ones())).sum()))
    }),
    def("btrim", &[Bytea, Bytea], Bytea, |_, a| Ok(trimmed(a, true, true))),
    def("get_bit", &[Bytea, Int8], Int4, |_, a| get_bit(a)),
    def("get_byte", &[Bytea, Int4], Int4, |_, a| {
        let value = bytes(&a[0]);
        place(int(&a[1]), value.len()).map(|at| Datum::Int(i64::from(value[at])))
    }),
    def("like", &[Bytea, Bytea], Bool, |_, a| like(a).map(Datum::Bool)),
    def("like_escape", &[Bytea, Bytea], Bytea, like_escape),
    def("ltrim", &[Bytea, Bytea], Bytea, |_, a| Ok(trimmed(a, true, false))),
    def("notlike", &[Bytea, Bytea], Bool, |_, a| like(a).map(|is| Datum::Bool(!is))),
    def("overlay", &[Bytea, Bytea, Int4], Bytea, |_, a| overlay(a)),
    def("overlay", &[Bytea, Bytea, Int4, Int4], Bytea, |_, a| overlay(a)),
    def("position", &[Bytea, Bytea], Int4, |_, a| Ok(Datum::Int(position(a)))),
    def("rtrim", &[Bytea, Bytea], Bytea, |_, a| Ok(trimmed(a, false, true))),
    def("set_bit", &[Bytea, Int8, Int4], Bytea, |_, a| set_bit(a)),
    def("set_byte", &[Bytea, Int4, Int4], Bytea, |_, a| set_byte(a)),
];
