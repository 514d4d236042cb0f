//! `to_ascii`. As in PostgreSQL, it reads each byte of a text as a character of the given encoding.

use super::access::{int, text};
use super::registry::Ty::{Int4, Name, Text};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::encoding::Encoding;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// An encoding's name and number, and PostgreSQL's answers for the bytes from 0x80 to 0xf4, the last one of UTF-8.
const LETTERS: &[(&str, i64, &str)] = &[
    (
        "LATIN1",
        8,
        concat!(
            "                                  cL Y  \"Ca  -R     'u .,      ?",
            "  AAAAACEEEEIIII NOOOOOxOUUUUYTBaaaaaaaceeeeiiii nooo"
        ),
    ),
    (
        "LATIN2",
        9,
        concat!(
            "                                 A L LS \"SSTZ-ZZ a,l'ls ,sstz\"zz",
            "  AAALCCCEEEEIIDDNNOOOOxRUUUUYTBraaaalccceeeeiiddnnoo"
        ),
    ),
    (
        "LATIN9",
        16,
        concat!(
            "                                  cL YS sCa  -R     Zu .z   EeY?",
            "  AAAAACEEEEIIII NOOOOOxOUUUUYTBaaaaaaaceeeeiiii nooo"
        ),
    ),
    (
        "WIN1250",
        29,
        concat!(
            "  ' \"    %S<STZZ `'\"\".--  s>stzz   L A  \"CS  -RZ  ,l'u .,as L\"lz",
            "  AAALCCCEEEEIIDDNNOOOOxRUUUUYTBraaaalccceeeeiiddnnoo"
        ),
    ),
];

/// The highest number of an encoding in PostgreSQL.
const LAST_ENCODING: i64 = 41;

fn no_conversion(from: &str) -> SqlError {
    let message = format!("encoding conversion from {from} to ASCII not supported");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn letters_by_name(name: &str) -> Result<&'static str> {
    let Some(encoding) = Encoding::named(name) else {
        let message = format!("{name} is not a valid encoding name");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    let found = encoding.page().and_then(|page| LETTERS.iter().find(|row| row.0 == page.name));
    found.map(|row| row.2).ok_or_else(|| no_conversion(name))
}

fn letters_by_number(number: i64) -> Result<&'static str> {
    if !(0..=LAST_ENCODING).contains(&number) {
        let message = format!("{number} is not a valid encoding code");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    let found = LETTERS.iter().find(|row| row.1 == number);
    found.map(|row| row.2).ok_or_else(|| no_conversion(&format!("encoding {number}")))
}

fn to_ascii(value: &str, letters: &str) -> Datum {
    meridian_budget::reserve(value.len());
    let letter = |byte: u8| match byte.checked_sub(0x80) {
        Some(at) => char::from(letters.as_bytes()[usize::from(at)]),
        None => char::from(byte),
    };
    Datum::from(value.bytes().map(letter).collect::<String>())
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("to_ascii", &[Text], Text, |_, _| Err(no_conversion("UTF8"))),
    def("to_ascii", &[Text, Int4], Text, |_, a| Ok(to_ascii(text(&a[0]), letters_by_number(int(&a[1]))?))),
    def("to_ascii", &[Text, Name], Text, |_, a| Ok(to_ascii(text(&a[0]), letters_by_name(text(&a[1]))?))),
];
