//! Array functions and operators.
//!
//! A value does not tell its type. So an array that is made of elements alone has the element type `unknown` here, and
//! [`ResolvedFunction::call`](super::ResolvedFunction::call) gives it the resolved one.

use std::sync::Arc;

use crate::array::{ArrayValue, Dimension, ELEMENTS_MAX, MAX_DIMENSIONS};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::{array, int, text};
use crate::func::registry::Ty::{AnyArray, AnyElement, Bool, Int4, Text};
use crate::func::registry::{FunctionDef, Ty, def, typed};
use crate::interrupt::is_among;
use crate::state::SqlState;
use crate::types::DataType;

fn made(a: ArrayValue) -> Result<Datum> {
    Ok(Datum::Array(Arc::new(a.checked()?)))
}

fn append(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    push(&a[0], &a[1], false)
}

fn prepend(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    push(&a[1], &a[0], true)
}

fn push(to: &Datum, element: &Datum, front: bool) -> Result<Datum> {
    let empty;
    let to = match to {
        Datum::Null => {
            empty = ArrayValue::new(DataType::Unknown, Vec::new());
            &empty
        }
        other => array(other),
    };
    if to.dimensions().len() > 1 {
        return Err(SqlError::new(
            SqlState::DATA_EXCEPTION,
            "argument must be empty or one-dimensional array",
        ));
    }
    let mut elements = Vec::with_capacity(to.len() + 1);
    elements.extend_from_slice(to.elements());
    if front {
        elements.insert(0, element.clone());
    } else {
        elements.push(element.clone());
    }
    made(in_place_of(to, elements))
}

/// Other elements in an array of one dimension, whose first subscript stays.
fn in_place_of(array: &ArrayValue, elements: Vec<Datum>) -> ArrayValue {
    let lower = array.dimensions().first().map_or(1, |d| d.lower);
    let len = i32::try_from(elements.len()).expect("an array's elements can be counted");
    ArrayValue::with_dimensions(array.element_type().clone(), vec![Dimension { lower, len }], elements)
}

/// An array without so many of its last elements, or rows. Its first `renumbered` dimensions count from 1.
fn without_last(a: &[Datum], renumbered: usize) -> Result<Datum> {
    let (from, count) = (array(&a[0]), int(&a[1]));
    let len = from.dimensions().first().map_or(0, |d| d.len);
    let Some(left) =
        i32::try_from(count).ok().filter(|count| (0..=len).contains(count)).map(|count| len - count)
    else {
        let message = format!("number of elements to trim must be between 0 and {len}");
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    };
    let mut dimensions = from.dimensions().to_vec();
    if let Some(first) = dimensions.first_mut() {
        first.len = left;
    }
    for dimension in dimensions.iter_mut().take(renumbered) {
        dimension.lower = 1;
    }
    let kept = dimensions.iter().map(|d| d.len as usize).product();
    let elements =
        from.elements().iter().take(if dimensions.is_empty() { 0 } else { kept }).cloned().collect();
    made(ArrayValue::with_dimensions(from.element_type().clone(), dimensions, elements))
}

fn cat(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(a[1].clone());
    }
    if a[1].is_null() {
        return Ok(a[0].clone());
    }
    let (x, y) = (array(&a[0]), array(&a[1]));
    if x.is_empty() {
        return Ok(a[1].clone());
    }
    if y.is_empty() {
        return Ok(a[0].clone());
    }
    let incompatible = || {
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays")
            .with_detail("Arrays with differing dimensions are not compatible for concatenation.")
    };
    let (dx, dy) = (x.dimensions(), y.dimensions());
    let mut dimensions = if dx.len() >= dy.len() { dx.to_vec() } else { dy.to_vec() };
    if dx.len() == dy.len() && dx[1..] == dy[1..] {
        dimensions[0].len += dy[0].len;
    } else if (dx.len() == dy.len() + 1 && dx[1..] == *dy) || (dy.len() == dx.len() + 1 && dy[1..] == *dx) {
        // One is an element of what the other is made of.
        dimensions[0].len += 1;
    } else {
        return Err(incompatible());
    }
    let elements = [x.elements(), y.elements()].concat();
    made(ArrayValue::with_dimensions(x.element_type().clone(), dimensions, elements))
}

/// The dimensions of a value of this type. An empty `int2vector` or `oidvector` has one, unlike an empty array.
fn dimensions_of<'a>(ty: &DataType, value: &'a Datum) -> &'a [Dimension] {
    match array(value).dimensions() {
        [] if matches!(ty, DataType::Int2Vector | DataType::OidVector) => &[Dimension { len: 0, lower: 0 }],
        all => all,
    }
}

fn dimension<'a>(ty: &DataType, a: &'a [Datum]) -> Option<&'a Dimension> {
    usize::try_from(int(&a[1]) - 1).ok().and_then(|n| dimensions_of(ty, &a[0]).get(n))
}

fn last_subscript(d: &Dimension) -> i64 {
    i64::from(d.lower) + i64::from(d.len) - 1
}

fn length(ty: &DataType, a: &[Datum]) -> Datum {
    dimension(ty, a).map_or(Datum::Null, |d| Datum::Int(i64::from(d.len)))
}

fn lower(ty: &DataType, a: &[Datum]) -> Datum {
    dimension(ty, a).map_or(Datum::Null, |d| Datum::Int(i64::from(d.lower)))
}

fn upper(ty: &DataType, a: &[Datum]) -> Datum {
    dimension(ty, a).map_or(Datum::Null, |d| Datum::Int(last_subscript(d)))
}

fn ndims(ty: &DataType, a: &[Datum]) -> Datum {
    match dimensions_of(ty, &a[0]).len() {
        0 => Datum::Null,
        n => Datum::Int(n as i64),
    }
}

fn dims(ty: &DataType, a: &[Datum]) -> Datum {
    let shown = |d: &Dimension| format!("[{}:{}]", d.lower, last_subscript(d));
    match dimensions_of(ty, &a[0]) {
        [] => Datum::Null,
        all => Datum::from(all.iter().map(shown).collect::<String>()),
    }
}

/// For [`super::before_version_6`]: without its type, an empty vector has no dimensions, and `trim_array` keeps the
/// inner bounds.
pub(super) static EARLIER: &[FunctionDef] = &[
    def("array_length", &[AnyArray, Int4], Int4, |_, a| Ok(length(&DataType::Unknown, a))),
    def("array_lower", &[AnyArray, Int4], Int4, |_, a| Ok(lower(&DataType::Unknown, a))),
    def("array_upper", &[AnyArray, Int4], Int4, |_, a| Ok(upper(&DataType::Unknown, a))),
    def("array_ndims", &[AnyArray], Int4, |_, a| Ok(ndims(&DataType::Unknown, a))),
    def("array_dims", &[AnyArray], Text, |_, a| Ok(dims(&DataType::Unknown, a))),
    def("trim_array", &[AnyArray, Int4], AnyArray, |_, a| without_last(a, 1)),
];

fn contains(x: &ArrayValue, y: &ArrayValue) -> bool {
    y.elements().iter().all(|e| !e.is_null() && is_among(e, x.elements()))
}

fn to_string(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() || a[1].is_null() {
        return Ok(Datum::Null);
    }
    let null_text = a.get(2).filter(|d| !d.is_null()).map(text);
    let (elements, ty) = (array(&a[0]).elements(), array(&a[0]).element_type());
    let nulls = elements.iter().filter(|e| e.is_null()).count();
    let shown = if null_text.is_some() { elements.len() } else { elements.len() - nulls };
    ctx.allow(shown.saturating_sub(1) * text(&a[1]).len() + nulls * null_text.map_or(0, str::len))?;
    let parts: Vec<String> = elements
        .iter()
        .filter_map(|e| {
            if e.is_null() { null_text.map(str::to_owned) } else { Some(crate::format::to_text(ctx, e, ty)) }
        })
        .collect();
    Ok(Datum::from(parts.join(text(&a[1]))))
}

fn position(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let x = array(&a[0]);
    if x.dimensions().len() > 1 {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "searching for elements in multidimensional arrays is not supported",
        ));
    }
    // PostgreSQL answers these cases before it checks the initial position.
    if x.elements().is_empty() || (a[1].is_null() && !x.elements().iter().any(Datum::is_null)) {
        return Ok(Datum::Null);
    }
    let lower = x.dimensions().first().map_or(1, |d| i64::from(d.lower));
    let from = match a.get(2) {
        None => lower,
        Some(Datum::Null) => {
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "initial position must not be null"));
        }
        Some(d) => int(d),
    };
    let found = x.elements().iter().enumerate().find(|(i, e)| *i as i64 + lower >= from && **e == a[1]);
    Ok(found.map_or(Datum::Null, |(i, _)| Datum::Int(i as i64 + lower)))
}

fn positions(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let x = array(&a[0]);
    if x.dimensions().len() > 1 {
        let message = "searching for elements in multidimensional arrays is not supported";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let lower = x.dimensions().first().map_or(1, |d| i64::from(d.lower));
    let found = x.elements().iter().zip(lower..).filter(|(e, _)| **e == a[1]);
    made(ArrayValue::new(DataType::Int4, found.map(|(_, at)| Datum::Int(at)).collect()))
}

/// `array_fill(value, lengths [, lower bounds])`
fn fill(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let subscripts = |message: &'static str, detail: &'static str| {
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message).with_detail(detail)
    };
    if a[1..].iter().any(Datum::is_null) {
        let message = "dimension array or low bound array cannot be null";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    if a[1..].iter().any(|list| array(list).dimensions().len() > 1) {
        let detail = "Dimension array must be one dimensional.";
        return Err(subscripts("wrong number of array subscripts", detail));
    }
    let numbers = |of: &ArrayValue| -> Result<Vec<i32>> {
        let number = |d: &Datum| d.expect_int().map(|v| v as i32);
        let all: Option<Vec<i32>> = of.elements().iter().map(number).collect();
        all.ok_or_else(|| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "dimension values cannot be null"))
    };
    let lengths = numbers(array(&a[1]))?;
    let bounds = a.get(2).map(|b| numbers(array(b))).transpose()?.unwrap_or_else(|| vec![1; lengths.len()]);
    if bounds.len() != lengths.len() {
        let detail = "Low bound array has different size than dimensions array.";
        return Err(subscripts("wrong number of array subscripts", detail));
    }
    crate::array::check_dimensions(lengths.len())?;
    let count = lengths
        .iter()
        .try_fold(1i64, |n, len| n.checked_mul(i64::from(*len)).filter(|n| (0..=ELEMENTS_MAX).contains(n)));
    let count = count.filter(|_| lengths.iter().all(|len| *len >= 0)).ok_or_else(|| {
        let message = format!("array size exceeds the maximum allowed ({ELEMENTS_MAX})");
        SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
    })?;
    let element = DataType::Unknown;
    if count == 0 || lengths.is_empty() {
        return made(ArrayValue::new(element, Vec::new()));
    }
    ctx.allow((count as usize).saturating_mul(size_of::<Datum>() + a[0].heap_size()))?;
    let dimensions = lengths.iter().zip(&bounds).map(|(len, lower)| Dimension { len: *len, lower: *lower });
    made(ArrayValue::with_dimensions(element, dimensions.collect(), vec![a[0].clone(); count as usize]))
}

/// `width_bucket(operand, thresholds)`: how many thresholds are not above it.
fn bucket(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let thresholds = array(&a[1]);
    if thresholds.dimensions().len() > 1 {
        let message = "thresholds must be one-dimensional array";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    if thresholds.elements().iter().any(Datum::is_null) {
        let message = "thresholds array must not contain NULLs";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    Ok(Datum::Int(thresholds.elements().partition_point(|t| *t <= a[0]) as i64))
}

fn remove(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let x = array(&a[0]);
    if x.dimensions().len() > 1 {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "removing elements from multidimensional arrays is not supported",
        ));
    }
    let kept = x.elements().iter().filter(|e| **e != a[1]).cloned().collect();
    made(in_place_of(x, kept))
}

fn replace(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let x = array(&a[0]);
    let elements = x.elements().iter().map(|e| if *e == a[1] { a[2].clone() } else { e.clone() }).collect();
    made(ArrayValue::with_dimensions(x.element_type().clone(), x.dimensions().to_vec(), elements))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("||", &[AnyArray, AnyElement], AnyArray, append).on_null(),
    def("||", &[AnyElement, AnyArray], AnyArray, prepend).on_null(),
    def("||", &[AnyArray, AnyArray], AnyArray, cat).on_null(),
    def("@>", &[AnyArray, AnyArray], Bool, |_, a| Ok(Datum::Bool(contains(array(&a[0]), array(&a[1]))))),
    def("<@", &[AnyArray, AnyArray], Bool, |_, a| Ok(Datum::Bool(contains(array(&a[1]), array(&a[0]))))),
    def("&&", &[AnyArray, AnyArray], Bool, |_, a| {
        let (x, y) = (array(&a[0]), array(&a[1]));
        Ok(Datum::Bool(x.elements().iter().any(|e| !e.is_null() && is_among(e, y.elements()))))
    }),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("array_append", &[AnyArray, AnyElement], AnyArray, append).on_null(),
    def("array_prepend", &[AnyElement, AnyArray], AnyArray, prepend).on_null(),
    def("trim_array", &[AnyArray, Int4], AnyArray, |_, a| without_last(a, MAX_DIMENSIONS)),
    def("array_cat", &[AnyArray, AnyArray], AnyArray, cat).on_null(),
    typed("array_length", &[AnyArray, Int4], Int4, |_, call, a| Ok(length(&call.arg_types[0], a))),
    typed("array_lower", &[AnyArray, Int4], Int4, |_, call, a| Ok(lower(&call.arg_types[0], a))),
    typed("array_upper", &[AnyArray, Int4], Int4, |_, call, a| Ok(upper(&call.arg_types[0], a))),
    typed("array_ndims", &[AnyArray], Int4, |_, call, a| Ok(ndims(&call.arg_types[0], a))),
    typed("array_dims", &[AnyArray], Text, |_, call, a| Ok(dims(&call.arg_types[0], a))),
    def("cardinality", &[AnyArray], Int4, |_, a| Ok(Datum::Int(array(&a[0]).len() as i64))),
    def("array_to_string", &[AnyArray, Text], Text, to_string).on_null().stable(),
    def("array_to_string", &[AnyArray, Text, Text], Text, to_string).on_null().stable(),
    def("array_position", &[AnyArray, AnyElement], Int4, position).on_null(),
    def("array_position", &[AnyArray, AnyElement, Ty::Int4], Int4, position).on_null(),
    def("array_positions", &[AnyArray, AnyElement], Ty::Int4Array, positions).on_null(),
    def("array_fill", &[AnyElement, Ty::Int4Array], AnyArray, fill).on_null(),
    def("array_fill", &[AnyElement, Ty::Int4Array, Ty::Int4Array], AnyArray, fill).on_null(),
    def("width_bucket", &[AnyElement, AnyArray], Int4, bucket),
    def("array_remove", &[AnyArray, AnyElement], AnyArray, remove).on_null(),
    def("array_replace", &[AnyArray, AnyElement, AnyElement], AnyArray, replace).on_null(),
];
