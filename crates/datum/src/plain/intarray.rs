//! The extension `intarray`: arrays of integers as lists and sets, and the type `query_int`.
//!
//! `&&`, `@>` and `<@` are the operators of all arrays.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::PlainType;
use super::formula::Formula;
use super::textual::{present, received, text_of, textual};
use crate::array::{ArrayValue, Dimension};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty::{Bool, Int4, Int4Array as A, Text};
use crate::func::{FunctionDef, ScalarFn, Ty, def};
use crate::types::DataType;

pub(super) static QUERY_INT: PlainType = PlainType {
    read: |_, text| read(text),
    receive: |wire| read(&received(wire)?),
    ..textual(16_241, "query_int", "_query_int")
};

const Q: Ty = Ty::Plain(&QUERY_INT);

/// Reads a `query_int`.
pub(crate) fn formula(text: &str) -> Result<Formula<i32>> {
    Formula::read(text, number)
}

/// A number of a `query_int`. With a leading zero it is octal, and ends before an 8 or a 9.
fn number(word: &str) -> Option<i32> {
    let digits = word.strip_prefix('-').unwrap_or(word);
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    if digits.starts_with('0') {
        i32::from_str_radix(word.split(['8', '9']).next()?, 8).ok()
    } else {
        word.parse().ok()
    }
}

fn read(text: &str) -> Result<Vec<u8>> {
    formula(text)?.stored()
}

/// The numbers of an array, or a single one.
fn list(value: &Datum) -> Result<Vec<i64>> {
    match value {
        Datum::Int(n) => Ok(vec![*n]),
        array => Ok(present(array)?.iter().filter_map(Datum::expect_int).collect()),
    }
}

fn set(value: &Datum) -> Result<BTreeSet<i64>> {
    list(value).map(BTreeSet::from_iter)
}

fn array(numbers: impl IntoIterator<Item = i64>) -> Result<Datum> {
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Int4, numbers.into_iter().map(Datum::Int).collect()))))
}

/// What is left of an array, with its lower bounds. If elements are gone, the first dimension has all others.
fn shortened(value: &Datum, numbers: Vec<i64>) -> Result<Datum> {
    let Some(whole) = value.expect_array().filter(|_| !numbers.is_empty()) else { return array(numbers) };
    if whole.len() == numbers.len() {
        return Ok(value.clone());
    }
    let mut dimensions: Vec<Dimension> =
        whole.dimensions().iter().map(|d| Dimension { len: 1, ..*d }).collect();
    dimensions[0].len = numbers.len() as i32;
    let elements = numbers.into_iter().map(Datum::Int).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions(DataType::Int4, dimensions, elements))))
}

fn without_repeats(a: &[Datum]) -> Result<Vec<i64>> {
    Ok(list(&a[0])?.chunk_by(|x, y| x == y).map(|run| run[0]).collect())
}

fn without_element(a: &[Datum]) -> Result<Vec<i64>> {
    Ok(list(&a[0])?.into_iter().filter(|n| Some(*n) != a[1].expect_int()).collect())
}

/// The elements in order, in the array's own dimensions.
fn sorted(value: &Datum, descending: bool) -> Result<Datum> {
    let mut numbers = list(value)?;
    numbers.sort_unstable_by_key(|n| if descending { -n } else { *n });
    let dimensions = value.expect_array().map(|array| array.dimensions().to_vec()).unwrap_or_default();
    let elements = numbers.into_iter().map(Datum::Int).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions(DataType::Int4, dimensions, elements))))
}

fn same(a: &[Datum]) -> Result<bool> {
    Ok(list(&sorted(&a[0], false)?)? == list(&sorted(&a[1], false)?)?)
}

fn satisfies(value: &Datum, query: &Datum) -> Result<Datum> {
    let numbers = set(value)?;
    Ok(Datum::Bool(formula(text_of(query))?.holds(&|n| numbers.contains(&i64::from(*n)))))
}

const SUBARRAY: ScalarFn = |_, a| {
    let numbers = list(&a[0])?;
    let (count, int) = (numbers.len() as i64, |at: usize| a.get(at).and_then(Datum::expect_int).unwrap_or(0));
    let start = if int(1) < 0 { count + int(1) } else { (int(1) - 1).max(0) };
    let end = if int(2) > 0 { start + int(2) } else { count + int(2) };
    array(numbers.into_iter().take(end.max(0) as usize).skip(start.max(0) as usize))
};
const COUNT: ScalarFn = |_, a| Ok(Datum::Int(a[0].expect_array().map_or(0, ArrayValue::len) as i64));
const INDEX: ScalarFn =
    |_, a| Ok(Datum::Int(present(&a[0])?.iter().position(|n| *n == a[1]).map_or(0, |at| at as i64 + 1)));
const PUSH: ScalarFn = |_, a| array([list(&a[0])?, list(&a[1])?].concat());
const DELETE: ScalarFn = |_, a| shortened(&a[0], without_element(a)?);
const UNION: ScalarFn = |_, a| array(&set(&a[0])? | &set(&a[1])?);
const INTERSECTION: ScalarFn = |_, a| array(&set(&a[0])? & &set(&a[1])?);
const DIFFERENCE: ScalarFn = |_, a| array(&set(&a[0])? - &set(&a[1])?);

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of("intarray")
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("icount", &[A], Int4, COUNT),
    own("sort", &[A], A, |_, a| sorted(&a[0], false)),
    own("sort", &[A, Text], A, |_, a| match a[1].expect_str().map(str::to_ascii_lowercase).as_deref() {
        Some("asc") => sorted(&a[0], false),
        Some("desc") => sorted(&a[0], true),
        _ => Err(SqlError::invalid_parameter("second parameter must be \"ASC\" or \"DESC\"")),
    }),
    own("sort_asc", &[A], A, |_, a| sorted(&a[0], false)),
    own("sort_desc", &[A], A, |_, a| sorted(&a[0], true)),
    own("uniq", &[A], A, |_, a| shortened(&a[0], without_repeats(a)?)),
    own("idx", &[A, Int4], Int4, INDEX),
    own("subarray", &[A, Int4], A, SUBARRAY),
    own("subarray", &[A, Int4, Int4], A, SUBARRAY),
    own("intset", &[Int4], A, |_, a| array(a[0].expect_int())),
    own("intarray_push_elem", &[A, Int4], A, PUSH),
    own("intarray_push_array", &[A, A], A, PUSH),
    own("intarray_del_elem", &[A, Int4], A, DELETE),
    own("intset_union_elem", &[A, Int4], A, UNION),
    own("intset_subtract", &[A, A], A, DIFFERENCE),
    own("_int_union", &[A, A], A, UNION),
    own("_int_inter", &[A, A], A, INTERSECTION),
    own("_int_contains", &[A, A], Bool, |_, a| Ok(Datum::Bool(set(&a[0])?.is_superset(&set(&a[1])?)))),
    own("_int_contained", &[A, A], Bool, |_, a| Ok(Datum::Bool(set(&a[0])?.is_subset(&set(&a[1])?)))),
    own("_int_overlap", &[A, A], Bool, |_, a| Ok(Datum::Bool(!set(&a[0])?.is_disjoint(&set(&a[1])?)))),
    own("_int_same", &[A, A], Bool, |_, a| same(a).map(Datum::Bool)),
    own("_int_different", &[A, A], Bool, |_, a| Ok(Datum::Bool(!same(a)?))),
    own("boolop", &[A, Q], Bool, |_, a| satisfies(&a[0], &a[1])),
    own("rboolop", &[Q, A], Bool, |_, a| satisfies(&a[1], &a[0])),
];

/// Before cluster version 6, what was left of an array began at 1, and had one dimension.
pub(super) const EARLIER: &[FunctionDef] = &[
    own("uniq", &[A], A, |_, a| array(without_repeats(a)?)),
    own("intarray_del_elem", &[A, Int4], A, |_, a| array(without_element(a)?)),
    own("-", &[A, Int4], A, |_, a| array(without_element(a)?)),
];

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("#", &[A], Int4, COUNT),
    own("#", &[A, Int4], Int4, INDEX),
    own("+", &[A, Int4], A, PUSH),
    own("+", &[A, A], A, PUSH),
    own("-", &[A, Int4], A, DELETE),
    own("-", &[A, A], A, DIFFERENCE),
    own("|", &[A, Int4], A, UNION),
    own("|", &[A, A], A, UNION),
    own("&", &[A, A], A, INTERSECTION),
    own("@@", &[A, Q], Bool, |_, a| satisfies(&a[0], &a[1])),
    own("~~", &[Q, A], Bool, |_, a| satisfies(&a[1], &a[0])),
];
