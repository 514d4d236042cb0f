//! The functions and operators of ranges. Ranges and multiranges share their code, which sees spans.

use super::sets::{difference, hull, intersection, joined};
use super::*;
use crate::func::{FunctionDef, ScalarFn, def};
use crate::plain::{EQ, GE, GT, LE, LT, NE};

/// Both sides as the smallest spans around them; `None` where one is empty.
fn hulls(a: &[Datum]) -> Option<(Span, Span)> {
    Some((hull(&spans(&a[0]).1)?, hull(&spans(&a[1]).1)?))
}

fn on_hulls(a: &[Datum], holds: fn(&Span, &Span) -> bool) -> Result<Datum> {
    Ok(Datum::Bool(hulls(a).is_some_and(|(a, b)| holds(&a, &b))))
}

const OVERLAPS: ScalarFn = |_, a| Ok(Datum::Bool(!intersection(&spans(&a[0]).1, &spans(&a[1]).1).is_empty()));
const BEFORE: ScalarFn = |_, a| on_hulls(a, |a, b| a.upper <= b.lower);
const AFTER: ScalarFn = |_, a| on_hulls(a, |a, b| a.lower >= b.upper);
const NOT_RIGHT: ScalarFn = |_, a| on_hulls(a, |a, b| a.upper <= b.upper);
const NOT_LEFT: ScalarFn = |_, a| on_hulls(a, |a, b| a.lower >= b.lower);
const ADJACENT: ScalarFn = |_, a| on_hulls(a, |a, b| a.upper == b.lower || b.upper == a.lower);

fn contains(outer: &[Span], inner: &[Span]) -> Datum {
    let holds = |i: &Span| {
        meridian_budget::tick(16 * outer.len());
        outer.iter().any(|o| o.lower <= i.lower && i.upper <= o.upper)
    };
    Datum::Bool(inner.iter().all(holds))
}

const CONTAINS: ScalarFn = |_, a| Ok(contains(&spans(&a[0]).1, &spans(&a[1]).1));
const WITHIN: ScalarFn = |_, a| Ok(contains(&spans(&a[1]).1, &spans(&a[0]).1));

/// Whether two ranges have a value in common. An empty one has none, not even with itself.
pub fn ranges_overlap(a: &Datum, b: &Datum) -> bool {
    !intersection(&spans(a).1, &spans(b).1).is_empty()
}

/// The lower and the upper end of a range that is not empty, as bytes in their order. Two ranges overlap exactly if
/// each begins below the other's end.
pub fn range_ends(range: &Datum) -> Option<[Vec<u8>; 2]> {
    let Span { lower, upper } = hull(&spans(range).1)?;
    Some([lower, upper].map(|cut| {
        let mut bytes = Vec::new();
        cut.push(&mut bytes);
        bytes
    }))
}

/// `true` if a range or multirange is not empty, and lies within the union of `parts`.
pub fn ranges_cover(parts: &[Datum], whole: &Datum) -> bool {
    let (whole, union) = (spans(whole).1, joined(parts.iter().flat_map(|part| spans(part).1).collect()));
    !whole.is_empty() && difference(&whole, &union).is_empty()
}

/// Whether a value is in a range.
fn has(range: &Datum, value: &Datum) -> Datum {
    let before = Cut::Beside { value: value.clone(), is_after: false };
    Datum::Bool(spans(range).1.iter().any(|span| span.lower <= before && before < span.upper))
}

const HAS: ScalarFn = |_, a| Ok(has(&a[0], &a[1]));
const IS_IN: ScalarFn = |_, a| Ok(has(&a[1], &a[0]));

/// A range of what a set operation gave, which may have left a gap.
fn one(element: Element, spans: Spans, operation: &str) -> Result<Datum> {
    if spans.len() > 1 {
        let message = format!("result of range {operation} would not be contiguous");
        return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
    }
    Ok(element.range(spans.into_iter().next()))
}

fn both(a: &[Datum]) -> (Element, Spans, Spans) {
    let ((element, x), (_, y)) = (spans(&a[0]), spans(&a[1]));
    (element, x, y)
}

const UNION: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    one(element, joined([x, y].concat()), "union")
};
const MINUS: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    one(element, difference(&x, &y), "difference")
};
const INTERSECT: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    one(element, intersection(&x, &y), "intersection")
};
const UNION_OF_MANY: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    Ok(element.multirange(&joined([x, y].concat())))
};
const MINUS_OF_MANY: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    Ok(element.multirange(&difference(&x, &y)))
};
const INTERSECT_OF_MANY: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    Ok(element.multirange(&intersection(&x, &y)))
};

/// A bound's value, NULL where there is none.
fn bound(range: &Datum, is_upper: bool) -> Option<Cut> {
    let span = hull(&spans(range).1)?;
    Some(if is_upper { span.upper } else { span.lower })
}

fn value_of(cut: Option<Cut>) -> Datum {
    match cut {
        Some(Cut::Beside { value, .. }) => value,
        _ => Datum::Null,
    }
}

const LOWER: ScalarFn = |_, a| Ok(value_of(bound(&a[0], false)));
const UPPER: ScalarFn = |_, a| Ok(value_of(bound(&a[0], true)));
const IS_EMPTY: ScalarFn = |_, a| Ok(Datum::Bool(spans(&a[0]).1.is_empty()));
const LOWER_IN: ScalarFn =
    |_, a| Ok(Datum::Bool(matches!(bound(&a[0], false), Some(Cut::Beside { is_after: false, .. }))));
const UPPER_IN: ScalarFn =
    |_, a| Ok(Datum::Bool(matches!(bound(&a[0], true), Some(Cut::Beside { is_after: true, .. }))));
const NO_LOWER: ScalarFn = |_, a| Ok(Datum::Bool(bound(&a[0], false) == Some(Cut::Start)));
const NO_UPPER: ScalarFn = |_, a| Ok(Datum::Bool(bound(&a[0], true) == Some(Cut::End)));

const MERGE: ScalarFn = |_, a| {
    let (element, x, y) = both(a);
    Ok(element.range(hull(&[x, y].concat())))
};
const MERGE_MANY: ScalarFn = |_, a| {
    let (element, spans) = spans(&a[0]);
    Ok(element.range(hull(&spans)))
};

/// `int4range(1, 5, '[]')`
pub(super) fn made(element: Element, a: &[Datum]) -> Result<Datum> {
    let (is_lower_in, is_upper_in) = match a.get(2) {
        None => (true, false),
        Some(Datum::Null) => {
            let message = "range constructor flags argument must not be null";
            return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
        }
        Some(flags) => match flags.expect_str().unwrap_or_default() {
            "[]" => (true, true),
            "[)" => (true, false),
            "(]" => (false, true),
            "()" => (false, false),
            _ => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid range bound flags")
                    .with_hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\"."));
            }
        },
    };
    let given = |value: &Datum, is_in: bool| (!value.is_null()).then(|| (value.clone(), is_in));
    Ok(element.range(element.span(given(&a[0], is_lower_in), given(&a[1], is_upper_in))?))
}

/// `int4multirange(a, b, c)`
pub(super) fn gathered(element: Element, a: &[Datum]) -> Result<Datum> {
    if matches!(a, [Datum::Null]) {
        return Ok(Datum::Null);
    }
    if a.iter().any(Datum::is_null) {
        let message = "multirange values cannot contain null members";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    Ok(element.multirange(&joined(a.iter().flat_map(|range| spans(range).1).collect())))
}

macro_rules! tables {
    ($($element:ident $range:ident $multi:ident $range_name:literal $multi_name:literal;)+) => {
        pub(crate) const OPERATORS: &[&[FunctionDef]] = &[$({
            const R: Ty = Ty::Plain(&$range);
            const M: Ty = Ty::Plain(&$multi);
            const T: Ty = Ty::$element;
            const B: Ty = Ty::Bool;
            &[
                def("=", &[R, R], B, EQ),
                def("<>", &[R, R], B, NE),
                def("<", &[R, R], B, LT),
                def("<=", &[R, R], B, LE),
                def(">", &[R, R], B, GT),
                def(">=", &[R, R], B, GE),
                def("=", &[M, M], B, EQ),
                def("<>", &[M, M], B, NE),
                def("<", &[M, M], B, LT),
                def("<=", &[M, M], B, LE),
                def(">", &[M, M], B, GT),
                def(">=", &[M, M], B, GE),
                def("&&", &[R, R], B, OVERLAPS),
                def("&&", &[R, M], B, OVERLAPS),
                def("&&", &[M, R], B, OVERLAPS),
                def("&&", &[M, M], B, OVERLAPS),
                def("@>", &[R, R], B, CONTAINS),
                def("@>", &[R, M], B, CONTAINS),
                def("@>", &[M, R], B, CONTAINS),
                def("@>", &[M, M], B, CONTAINS),
                def("@>", &[R, T], B, HAS),
                def("@>", &[M, T], B, HAS),
                def("<@", &[R, R], B, WITHIN),
                def("<@", &[R, M], B, WITHIN),
                def("<@", &[M, R], B, WITHIN),
                def("<@", &[M, M], B, WITHIN),
                def("<@", &[T, R], B, IS_IN),
                def("<@", &[T, M], B, IS_IN),
                def("<<", &[R, R], B, BEFORE),
                def("<<", &[R, M], B, BEFORE),
                def("<<", &[M, R], B, BEFORE),
                def("<<", &[M, M], B, BEFORE),
                def(">>", &[R, R], B, AFTER),
                def(">>", &[R, M], B, AFTER),
                def(">>", &[M, R], B, AFTER),
                def(">>", &[M, M], B, AFTER),
                def("&<", &[R, R], B, NOT_RIGHT),
                def("&<", &[R, M], B, NOT_RIGHT),
                def("&<", &[M, R], B, NOT_RIGHT),
                def("&<", &[M, M], B, NOT_RIGHT),
                def("&>", &[R, R], B, NOT_LEFT),
                def("&>", &[R, M], B, NOT_LEFT),
                def("&>", &[M, R], B, NOT_LEFT),
                def("&>", &[M, M], B, NOT_LEFT),
                def("-|-", &[R, R], B, ADJACENT),
                def("-|-", &[R, M], B, ADJACENT),
                def("-|-", &[M, R], B, ADJACENT),
                def("-|-", &[M, M], B, ADJACENT),
                def("+", &[R, R], R, UNION),
                def("-", &[R, R], R, MINUS),
                def("*", &[R, R], R, INTERSECT),
                def("+", &[M, M], M, UNION_OF_MANY),
                def("-", &[M, M], M, MINUS_OF_MANY),
                def("*", &[M, M], M, INTERSECT_OF_MANY),
            ]
        },)+];

        pub(crate) const FUNCTIONS: &[&[FunctionDef]] = &[$({
            const R: Ty = Ty::Plain(&$range);
            const M: Ty = Ty::Plain(&$multi);
            const T: Ty = Ty::$element;
            const B: Ty = Ty::Bool;
            &[
                def($range_name, &[T, T], R, |_, a| made(Element::$element, a)).on_null(),
                def($range_name, &[T, T, Ty::Text], R, |_, a| made(Element::$element, a)).on_null(),
                def($multi_name, &[], M, |_, a| gathered(Element::$element, a)),
                def($multi_name, &[R], M, |_, a| gathered(Element::$element, a)).on_null().variadic(),
                def("multirange", &[R], M, |_, a| Ok(many(&a[0]))),
                def("lower", &[R], T, LOWER),
                def("upper", &[R], T, UPPER),
                def("lower", &[M], T, LOWER),
                def("upper", &[M], T, UPPER),
                def("isempty", &[R], B, IS_EMPTY),
                def("isempty", &[M], B, IS_EMPTY),
                def("lower_inc", &[R], B, LOWER_IN),
                def("lower_inc", &[M], B, LOWER_IN),
                def("upper_inc", &[R], B, UPPER_IN),
                def("upper_inc", &[M], B, UPPER_IN),
                def("lower_inf", &[R], B, NO_LOWER),
                def("lower_inf", &[M], B, NO_LOWER),
                def("upper_inf", &[R], B, NO_UPPER),
                def("upper_inf", &[M], B, NO_UPPER),
                def("range_merge", &[R, R], R, MERGE),
                def("range_merge", &[M], R, MERGE_MANY),
            ]
        },)+];
    };
}

tables! {
    Int4 INT4RANGE INT4MULTIRANGE "int4range" "int4multirange";
    Numeric NUMRANGE NUMMULTIRANGE "numrange" "nummultirange";
    Timestamp TSRANGE TSMULTIRANGE "tsrange" "tsmultirange";
    TimestampTz TSTZRANGE TSTZMULTIRANGE "tstzrange" "tstzmultirange";
    Date DATERANGE DATEMULTIRANGE "daterange" "datemultirange";
    Int8 INT8RANGE INT8MULTIRANGE "int8range" "int8multirange";
}
