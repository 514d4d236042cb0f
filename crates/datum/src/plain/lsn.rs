//! `pg_lsn`: a place in a log, as two hexadecimal numbers.

use super::{PlainType, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

pub(crate) static PG_LSN: PlainType = PlainType {
    info: TypeInfo {
        oid: 3220,
        array_oid: 3221,
        name: "pg_lsn",
        array_name: "_pg_lsn",
        sql_name: "pg_lsn",
        len: 8,
        by_value: true,
        align: 'd',
        storage: 'p',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| read(text).map(|place| place.to_be_bytes().to_vec()),
    write: |_, bytes| format!("{:X}/{:X}", place(bytes) >> 32, place(bytes) & 0xffff_ffff),
    receive: |bytes| if bytes.len() == 8 { Ok(bytes.to_vec()) } else { Err(malformed("pg_lsn")) },
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const L: Ty = Ty::Plain(&PG_LSN);

fn place(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().expect("a place has eight bytes"))
}

fn read(text: &str) -> Result<u64> {
    let part = |part: &str| {
        let is_valid = (1..=8).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_hexdigit());
        is_valid.then(|| u64::from_str_radix(part, 16).expect("hexadecimal digits"))
    };
    let parts = text.split_once('/').and_then(|(high, low)| Some((part(high)?, part(low)?)));
    parts.map(|(high, low)| high << 32 | low).ok_or_else(|| SqlError::invalid_text("pg_lsn", text))
}

fn of(value: &Datum) -> Decimal {
    match value {
        Datum::Numeric(v) => v.clone(),
        other => Decimal::from(i128::from(place(expect_plain(other).bytes()))),
    }
}

fn at(value: &Decimal) -> Result<Datum> {
    if !value.is_finite() {
        let message = format!("cannot convert {} to pg_lsn", if value.is_nan() { "NaN" } else { "infinity" });
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let whole = value.round(0).to_big_integer().and_then(|v| u64::try_from(v).ok());
    let place = whole.ok_or_else(|| SqlError::invalid_parameter("pg_lsn out of range"))?;
    Ok(PG_LSN.value(place.to_be_bytes()))
}

comparisons!(&[L, L]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("-", &[L, L], Ty::Numeric, |_, a| Ok(Datum::Numeric(of(&a[0]).sub(&of(&a[1]))?))),
    def("+", &[L, Ty::Numeric], L, |_, a| at(&of(&a[0]).add(&of(&a[1]))?)),
    def("+", &[Ty::Numeric, L], L, |_, a| at(&of(&a[0]).add(&of(&a[1]))?)),
    def("-", &[L, Ty::Numeric], L, |_, a| at(&of(&a[0]).sub(&of(&a[1]))?)),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("pg_lsn", &[Ty::Numeric], L, |_, a| at(&of(&a[0]))),
    def("pg_wal_lsn_diff", &[L, L], Ty::Numeric, |_, a| Ok(Datum::Numeric(of(&a[0]).sub(&of(&a[1]))?))),
];
