//! Parts of values: slices of arrays, and arrays, documents and rows in which one part is another one.
//!
//! ```text
//!   SET a[2] = 5, j['k']['l'] = '1', c.x = 7      a, j and c get new values, made of the old ones
//! ```
//! The functions have no names in SQL. Bounds of slices come in pairs, in one array of `bigint`, in which [`FROM_START`] and
//! [`TO_END`] stand for those that are not written.

use std::borrow::Cow;

use crate::array::{ArrayValue, Dimension, ELEMENTS_MAX, check_dimensions};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::json_access::{Document, position_of};
use crate::func::registry::{FunctionDef, Ty, def};
use crate::jsonb::{Node, Value};
use crate::state::SqlState;
use crate::types::DataType;

/// `a[:n]`
pub const FROM_START: i64 = i64::MIN;
/// `a[n:]`
pub const TO_END: i64 = i64::MAX;

/// Most elements that an assignment fills up in a document.
const GAP_MAX: usize = 10_000_000;

/// `point[0]`: a shape, and the number of one of its parts.
pub static PART: FunctionDef = def("part_of_shape", &[], Ty::Any, |_, a| {
    let number = a[1].expect_int().unwrap_or(-1);
    Ok(crate::plain::geometry::part(&a[0], number).unwrap_or(Datum::Null))
});

/// `array[1:2]`: the array and the bounds.
pub static SLICE: FunctionDef = def("array_slice", &[], Ty::Any, slice);

/// An array, its new element, the subscripts, and an empty array of such elements.
pub static WITH_ELEMENT: FunctionDef = def("array_with_element", &[], Ty::Any, element_assigned).on_null();

/// An array, the elements of a slice of it, the bounds, and an empty array of such elements.
pub static WITH_SLICE: FunctionDef = def("array_with_slice", &[], Ty::Any, slice_assigned).on_null();

/// A document, a part of it, the path to that, and whether a document that is NULL becomes an array.
pub static WITH_MEMBER: FunctionDef = def("jsonb_with_member", &[], Ty::Any, member_assigned).on_null();

/// A row, one of its fields, the number of that, and how many there are.
pub static WITH_FIELD: FunctionDef = def("record_with_field", &[], Ty::Any, field_assigned).on_null();

fn wrong(message: &'static str) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

fn null_subscript(what: &str) -> SqlError {
    let message = format!("{what} subscript in assignment must not be null");
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
}

/// Numbers out of an array; `None` where one is NULL.
fn numbers(datum: &Datum) -> Option<Vec<i64>> {
    datum.expect_array().map_or(&[][..], |a| a.elements()).iter().map(Datum::expect_int).collect()
}

/// Bounds by dimension.
fn pairs(bounds: &[i64]) -> Vec<(i64, i64)> {
    bounds.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect()
}

/// The places in row-major order of what lies within `ranges`: for each dimension the first element, and how many.
fn places(dimensions: &[Dimension], ranges: &[(usize, usize)]) -> Vec<usize> {
    let mut places = vec![0usize];
    for (dimension, (from, count)) in dimensions.iter().zip(ranges) {
        let inner = |place: usize| (*from..from + count).map(move |at| place * dimension.len as usize + at);
        places = places.into_iter().flat_map(inner).collect();
    }
    places
}

fn slice(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (Some(array), Some(bounds)) = (args[0].expect_array(), numbers(&args[1])) else {
        return Ok(Datum::Null);
    };
    let nothing = || Ok(Datum::Array(ArrayValue::new(array.element_type().clone(), Vec::new()).into()));
    let (dimensions, bounds) = (array.dimensions(), pairs(&bounds));
    if dimensions.len() < bounds.len() || dimensions.is_empty() {
        return nothing();
    }
    let mut ranges = Vec::with_capacity(dimensions.len());
    for (at, dimension) in dimensions.iter().enumerate() {
        let (first, last) = ends(dimension);
        let (lower, upper) = bounds.get(at).copied().unwrap_or((FROM_START, TO_END));
        let (lower, upper) = (lower.max(first), upper.min(last));
        if lower > upper {
            return nothing();
        }
        ranges.push(((lower - first) as usize, (upper - lower + 1) as usize));
    }
    let elements = places(dimensions, &ranges).into_iter().map(|at| array.elements()[at].clone()).collect();
    let dimensions = ranges.iter().map(|(_, count)| Dimension { len: *count as i32, lower: 1 }).collect();
    Ok(Datum::Array(ArrayValue::with_dimensions(array.element_type().clone(), dimensions, elements).into()))
}

/// The first and the last subscript.
fn ends(dimension: &Dimension) -> (i64, i64) {
    let first = i64::from(dimension.lower);
    (first, first + i64::from(dimension.len) - 1)
}

/// An array in which one element is another one. One of a single dimension grows where the element is beyond its ends.
///
/// # Errors
/// 2202E for subscripts that the array has not, 54000 for an array that would be too large.
pub fn with_element(
    array: Option<&ArrayValue>,
    element: &DataType,
    subscripts: &[i64],
    value: Datum,
) -> Result<ArrayValue> {
    check_dimensions(subscripts.len())?;
    let Some(array) = array.filter(|a| !a.is_empty()) else {
        let dimension =
            |s: &i64| Ok(Dimension { len: 1, lower: i32::try_from(*s).map_err(|_| too_large())? });
        let dimensions = subscripts.iter().map(dimension).collect::<Result<_>>()?;
        return ArrayValue::with_dimensions(element.clone(), dimensions, vec![value]).checked();
    };
    let dimensions = array.dimensions();
    if dimensions.len() != subscripts.len() {
        return Err(wrong("wrong number of array subscripts"));
    }
    if let ([only], [subscript]) = (dimensions, subscripts) {
        let (mut elements, first) = stretched(array, only, (*subscript, *subscript))?;
        elements[(subscript - first) as usize] = value;
        return one_dimension(element, elements, first);
    }
    let mut at = 0usize;
    for (dimension, subscript) in dimensions.iter().zip(subscripts) {
        let (first, last) = ends(dimension);
        if *subscript < first || *subscript > last {
            return Err(wrong("array subscript out of range"));
        }
        at = at * dimension.len as usize + (subscript - first) as usize;
    }
    let mut elements = array.elements().to_vec();
    elements[at] = value;
    Ok(ArrayValue::with_dimensions(element.clone(), dimensions.to_vec(), elements))
}

fn too_large() -> SqlError {
    let message = format!("array size exceeds the maximum allowed ({ELEMENTS_MAX})");
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}

/// The elements of an array of one dimension, with NULLs around them as far as `wanted` goes beyond, and the first subscript.
fn stretched(array: &ArrayValue, dimension: &Dimension, wanted: (i64, i64)) -> Result<(Vec<Datum>, i64)> {
    let (first, last) = ends(dimension);
    let (from, to) = (first.min(wanted.0), last.max(wanted.1));
    if to.saturating_sub(from) >= ELEMENTS_MAX {
        return Err(too_large());
    }
    meridian_budget::reserve((to - from) as usize * size_of::<Datum>());
    let mut elements = vec![Datum::Null; (first - from) as usize];
    elements.extend_from_slice(array.elements());
    elements.resize((to - from + 1) as usize, Datum::Null);
    Ok((elements, from))
}

fn one_dimension(element: &DataType, elements: Vec<Datum>, first: i64) -> Result<ArrayValue> {
    let lower = i32::try_from(first).map_err(|_| too_large())?;
    let dimension = Dimension { len: elements.len() as i32, lower };
    ArrayValue::with_dimensions(element.clone(), vec![dimension], elements).checked()
}

/// The type of an array's elements, which the last argument has as that of an empty array.
fn element_type(args: &[Datum]) -> DataType {
    let like =
        args.last().and_then(Datum::expect_array).expect("the last argument says what the elements are");
    like.element_type().clone()
}

fn element_assigned(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let subscripts = numbers(&args[2]).ok_or_else(|| null_subscript("array"))?;
    let array = with_element(args[0].expect_array(), &element_type(args), &subscripts, args[1].clone())?;
    Ok(Datum::Array(array.into()))
}

/// The code of [`WITH_SLICE`].
pub fn slice_assigned(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let bounds = numbers(&args[2]).ok_or_else(|| null_subscript("array"))?;
    let Some(source) = args[1].expect_array() else { return Ok(args[0].clone()) };
    let array = with_slice(args[0].expect_array(), &element_type(args), &pairs(&bounds), source)?;
    Ok(Datum::Array(array.into()))
}

/// An array in which a slice has other elements. What the source has more is left out.
fn with_slice(
    array: Option<&ArrayValue>,
    element: &DataType,
    bounds: &[(i64, i64)],
    source: &ArrayValue,
) -> Result<ArrayValue> {
    check_dimensions(bounds.len())?;
    let upside_down = || wrong("upper bound cannot be less than lower bound");
    let too_small = || wrong("source array too small");
    let Some(array) = array.filter(|a| !a.is_empty()) else {
        let mut dimensions = Vec::with_capacity(bounds.len());
        let mut count = 1i64;
        for (lower, upper) in bounds {
            if *lower == FROM_START || *upper == TO_END {
                return Err(wrong("array slice subscript must provide both boundaries").with_detail(
                    "When assigning to a slice of an empty array value, slice boundaries must be fully specified.",
                ));
            }
            let len = upper - lower + 1;
            if len < 0 {
                return Err(upside_down());
            }
            count = count.saturating_mul(len);
            if count > ELEMENTS_MAX {
                return Err(too_large());
            }
            dimensions
                .push(Dimension { len: len as i32, lower: i32::try_from(*lower).map_err(|_| too_large())? });
        }
        let elements = source.elements().get(..count as usize).ok_or_else(too_small)?.to_vec();
        return ArrayValue::with_dimensions(element.clone(), dimensions, elements).checked();
    };
    let dimensions = array.dimensions();
    if dimensions.len() < bounds.len() {
        return Err(wrong("wrong number of array subscripts"));
    }
    let mut wanted = Vec::with_capacity(dimensions.len());
    for (at, dimension) in dimensions.iter().enumerate() {
        let (first, last) = ends(dimension);
        let (lower, upper) = bounds.get(at).copied().unwrap_or((FROM_START, TO_END));
        let lower = if lower == FROM_START { first } else { lower };
        let upper = if upper == TO_END { last } else { upper };
        if lower > upper {
            return Err(upside_down());
        }
        if dimensions.len() > 1 && (lower < first || upper > last) {
            return Err(wrong("array subscript out of range"));
        }
        wanted.push((lower, upper));
    }
    if let [only] = dimensions {
        let (lower, upper) = wanted[0];
        let (mut elements, first) = stretched(array, only, (lower, upper))?;
        let count = (upper - lower + 1) as usize;
        let new = source.elements().get(..count).ok_or_else(too_small)?;
        elements[(lower - first) as usize..][..count].clone_from_slice(new);
        return one_dimension(element, elements, first);
    }
    let range = |(dimension, (lower, upper)): (&Dimension, &(i64, i64))| {
        ((lower - ends(dimension).0) as usize, (upper - lower + 1) as usize)
    };
    let ranges: Vec<(usize, usize)> = dimensions.iter().zip(&wanted).map(range).collect();
    let places = places(dimensions, &ranges);
    let new = source.elements().get(..places.len()).ok_or_else(too_small)?;
    let mut elements = array.elements().to_vec();
    for (at, value) in places.into_iter().zip(new) {
        elements[at] = value.clone();
    }
    Ok(ArrayValue::with_dimensions(element.clone(), dimensions.to_vec(), elements))
}

fn field_assigned(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (Some(number), Some(count)) = (args[2].expect_int(), args[3].expect_int()) else {
        return Err(SqlError::internal("a field has a number"));
    };
    let mut fields = match &args[0] {
        Datum::Record(fields) => fields.to_vec(),
        _ => Vec::new(),
    };
    fields.resize(count as usize, Datum::Null);
    fields[number as usize] = args[1].clone();
    Ok(Datum::Record(fields.into()))
}

/// The code of [`WITH_MEMBER`].
pub fn member_assigned(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let path = args[2].expect_array().map_or(&[][..], |a| a.elements());
    let path: Option<Vec<&str>> = path.iter().map(Datum::expect_str).collect();
    let path = path.ok_or_else(|| null_subscript("jsonb"))?;
    let new = if args[1].is_null() { Value::Null } else { Value::Node(Document::of(&args[1])) };
    let document = match &args[0] {
        Datum::Null if args[3].expect_bool() == Some(true) => {
            let at: i64 = path[0].parse().map_err(|_| not_a_number(0, path[0]))?;
            if at < 0 {
                return Err(before_start(0, at));
            }
            Value::Array(behind_gap(Vec::new(), at, created(&path[1..], new)?)?)
        }
        Datum::Null => Value::Object(vec![(Cow::Borrowed(path[0]), created(&path[1..], new)?)]),
        document => placed(Document::of(document), &path, 0, new)?,
    };
    document.finish().map(Datum::Jsonb)
}

fn not_a_number(level: usize, step: &str) -> SqlError {
    let message = format!("path element at position {} is not an integer: \"{step}\"", level + 1);
    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
}

fn before_start(level: usize, number: i64) -> SqlError {
    SqlError::invalid_parameter(format!("path element at position {} is out of range: {number}", level + 1))
}

/// Puts an element at a place beyond the end, and nulls before it.
fn behind_gap<'a>(mut items: Vec<Value<'a>>, at: i64, new: Value<'a>) -> Result<Vec<Value<'a>>> {
    let at = usize::try_from(at).unwrap_or(0);
    if at > GAP_MAX {
        let message = "total size of jsonb array elements exceeds the maximum of 268435455 bytes";
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    meridian_budget::reserve(at * size_of::<Value<'_>>());
    while items.len() < at {
        items.push(Value::Null);
    }
    items.push(new);
    Ok(items)
}

/// The objects and arrays that a path asks for, around a value.
fn created<'a>(path: &[&'a str], new: Value<'a>) -> Result<Value<'a>> {
    let Some((step, rest)) = path.split_first() else { return Ok(new) };
    let inner = created(rest, new)?;
    Ok(match position_of(step) {
        Some(at) => Value::Array(behind_gap(Vec::new(), i64::from(at), inner)?),
        None => Value::Object(vec![(Cow::Borrowed(*step), inner)]),
    })
}

/// A document in which a path leads to another value. What is missing on the way is made.
fn placed<'a>(document: Node<'a>, path: &[&'a str], level: usize, new: Value<'a>) -> Result<Value<'a>> {
    let (step, rest) = (path[level], &path[level + 1..]);
    match Value::open(document) {
        Value::Object(mut members) => {
            match members.iter().position(|(key, _)| key == step) {
                Some(at) if rest.is_empty() => members[at].1 = new,
                Some(at) => {
                    let old = document.member(step).expect("it was found");
                    members[at].1 = placed(old, path, level + 1, new)?;
                }
                None => members.push((Cow::Borrowed(step), created(rest, new)?)),
            }
            Ok(Value::Object(members))
        }
        Value::Array(mut items) => {
            let number = position_of(step).ok_or_else(|| not_a_number(level, step))?;
            let at = if number < 0 { i64::from(number) + items.len() as i64 } else { i64::from(number) };
            if at < 0 {
                return Err(before_start(level, i64::from(number)));
            }
            match usize::try_from(at).ok().filter(|at| *at < items.len()) {
                Some(at) if rest.is_empty() => items[at] = new,
                Some(at) => items[at] = placed(document.item(at), path, level + 1, new)?,
                None => items = behind_gap(items, at, created(rest, new)?)?,
            }
            Ok(Value::Array(items))
        }
        _ => Err(SqlError::invalid_parameter("cannot replace existing key")
            .with_detail("The path assumes key is a composite object, but it is a scalar value.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn array(lower: i32, elements: &[i64]) -> ArrayValue {
        let dimension = Dimension { len: elements.len() as i32, lower };
        let elements = elements.iter().map(|n| Datum::Int(*n)).collect();
        ArrayValue::with_dimensions(DataType::Int4, vec![dimension], elements)
    }

    fn shown(array: &ArrayValue) -> (Vec<i32>, Vec<Option<i64>>) {
        let lowers = array.dimensions().iter().map(|d| d.lower).collect();
        (lowers, array.elements().iter().map(Datum::expect_int).collect())
    }

    #[test]
    fn an_array_grows_to_both_sides() {
        let old = array(1, &[1, 2]);
        let new = with_element(Some(&old), &DataType::Int4, &[4], Datum::Int(9)).unwrap();
        assert_eq!(shown(&new), (vec![1], vec![Some(1), Some(2), None, Some(9)]));
        let new = with_slice(Some(&old), &DataType::Int4, &[(-1, 0)], &array(1, &[7, 8, 9])).unwrap();
        assert_eq!(shown(&new), (vec![-1], vec![Some(7), Some(8), Some(1), Some(2)]));
        let new = with_element(None, &DataType::Int4, &[2, 3], Datum::Int(9)).unwrap();
        assert_eq!(shown(&new), (vec![2, 3], vec![Some(9)]));
        assert!(with_element(Some(&old), &DataType::Int4, &[i64::from(i32::MAX)], Datum::Null).is_err());
        assert!(with_slice(Some(&old), &DataType::Int4, &[(1, 2)], &array(1, &[7])).is_err());
    }
}
