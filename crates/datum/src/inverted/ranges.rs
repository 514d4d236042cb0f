//! `range_ops` and `multirange_ops`: a token for each cell of the line that a range lies in.

use super::cells::{Area, place_of_float, place_of_integer};
use super::{ANY_MULTIRANGE, ANY_RANGE, Class, Method, Search, Tokens};
use crate::datum::Datum;
use crate::error::Result;
use crate::plain::{element_of, range_bounds};

/// The token of an empty range, which lies in every other one.
const EMPTY: &[u8] = &[0];

/// The kind of all other tokens.
const CELL: u8 = 1;

pub(super) static RANGES: Class = Class {
    method: Method::Gist,
    oid: 10_078,
    name: "range_ops",
    family: (3_919, "range_ops"),
    input: ANY_RANGE,
    is_default: true,
    key: 0,
    operators: &["&&", "@>", "<@", "="],
    tokens,
    search,
};

pub(super) static MULTIRANGES: Class = Class {
    oid: 10_082,
    name: "multirange_ops",
    family: (6_158, "multirange_ops"),
    input: ANY_MULTIRANGE,
    key: ANY_RANGE,
    ..RANGES
};

pub(super) static SPACED_RANGES: Class =
    Class { method: Method::SpGist, oid: 10_079, family: (3_474, "range_ops"), ..RANGES };

/// A number that never descends as values ascend.
fn place(value: &Datum) -> u64 {
    match value {
        Datum::Int(v) | Datum::Time(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => place_of_integer(*v),
        Datum::Date(v) => place_of_integer(i64::from(*v)),
        Datum::Numeric(v) => place_of_float(v.to_f64()),
        Datum::Float4(v) => place_of_float(f64::from(*v)),
        Datum::Float8(v) => place_of_float(*v),
        Datum::Bool(v) => u64::from(*v),
        Datum::Interval(v) => place_of_integer(v.span().clamp(i64::MIN.into(), i64::MAX.into()) as i64),
        Datum::Text(v) => place_of_bytes(v.as_bytes()),
        Datum::Char(v) => place_of_bytes(v.trim_end_matches(' ').as_bytes()),
        Datum::Bytea(v) => place_of_bytes(v),
        Datum::Uuid(v) => place_of_bytes(v),
        Datum::Plain(v) => place_of_bytes(v.ordered()),
        other => panic!("{other:?} is in no range"),
    }
}

fn place_of_bytes(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|i| bytes.get(i).copied().unwrap_or(0)))
}

/// The line from the lowest to the highest value; `None` for a range without any.
fn area(range: &Datum) -> Option<Area<1>> {
    let (low, high) = match range {
        Datum::Plain(v) if element_of(&v.data_type()).is_some() => range_bounds(range)?,
        value => (Some(value.clone()), Some(value.clone())),
    };
    Some(Area { low: [low.as_ref().map_or(0, place)], high: [high.as_ref().map_or(u64::MAX, place)] })
}

fn tokens(range: &Datum, out: &mut Tokens) {
    match area(range) {
        Some(area) => area.cells().iter().for_each(|cell| out.push(&[&[CELL], cell.as_slice()].concat())),
        None => out.push(EMPTY),
    }
}

fn search(operator: &str, query: &Datum) -> Result<Search> {
    Ok(match (operator, area(query)) {
        ("@>", None) => Search::All,
        ("&&", None) => Search::Nothing,
        (_, None) => Search::token(EMPTY),
        ("<@", Some(area)) => Search::any([Search::token(EMPTY), area.search(CELL)]),
        (_, Some(area)) => area.search(CELL),
    })
}
