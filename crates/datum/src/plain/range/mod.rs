//! Ranges and multiranges of the six types that have them, and of those that users choose.
//!
//! A range lies between two [`Cut`]s, places beside values: `[3,7)` goes from before 3 to before 7, `(3,7]` from after 3 to
//! after 7. So what PostgreSQL says about inclusive and exclusive bounds becomes comparisons of places, and a range is empty
//! where its places meet.

mod family;
mod functions;
mod sets;
mod text;

use meridian_keys::{Direction, KeyBuilder, KeyReader, Nulls};

use super::{Cast, PlainType, expect_plain, keep, split_hidden};
use crate::cast::CastContext::Explicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty;
use crate::key::{push_key, read_key};
use crate::row::{decode_values, encode_values};
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory, TypeInfo};

pub(crate) use family::{Family, signatures_with};
pub use family::{RANGE_CONSTRUCTOR, is_subtype, range_constructor, user_ranges};
pub(crate) use functions::{FUNCTIONS, OPERATORS};
pub use functions::{range_ends, ranges_cover, ranges_overlap};
pub(crate) use sets::{common, united};

/// What a range is of.
#[derive(Clone, Copy)]
pub(crate) enum Element {
    Int4,
    Int8,
    Numeric,
    Date,
    Timestamp,
    TimestampTz,
    /// The subtype of a user's range. Its values have no neighbours, be they integers.
    Of(&'static Family),
}

/// A place between values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Cut {
    /// Before all of them.
    Start,
    /// Right before a value, or right after it.
    Beside { value: Datum, is_after: bool },
    /// After all of them.
    End,
}

/// The values between two places, of which the first is the lower one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    lower: Cut,
    upper: Cut,
}

/// A range has one span, or none where it is empty; those of a multirange ascend and do not touch.
type Spans = Vec<Span>;

/// The numbers of what makes up a value's bytes.
const EMPTY: u8 = 0;
const SPAN: u8 = 1;
const START: u8 = 0;
const BESIDE: u8 = 1;
const END: u8 = 2;

impl Element {
    /// The type.
    fn data_type(self) -> DataType {
        match self {
            Element::Int4 => DataType::Int4,
            Element::Int8 => DataType::Int8,
            Element::Numeric => DataType::Numeric(None),
            Element::Date => DataType::Date,
            Element::Timestamp => DataType::Timestamp,
            Element::TimestampTz => DataType::TimestampTz,
            Element::Of(family) => family.subtype.clone(),
        }
    }

    /// The value after this one, for types that have neighbours: their ranges have one form, `[a,b)`.
    fn next(self, value: &Datum) -> Result<Option<Datum>> {
        Ok(match (self, value) {
            (Element::Int4, Datum::Int(v)) if *v == i64::from(i32::MAX) => {
                return Err(SqlError::out_of_range("integer"));
            }
            (Element::Int4 | Element::Int8, Datum::Int(v)) => {
                Some(Datum::Int(v.checked_add(1).ok_or_else(|| SqlError::out_of_range("bigint"))?))
            }
            (Element::Date, Datum::Date(v)) if !matches!(*v, i32::MIN | i32::MAX) => {
                if v + 1 >= crate::calendar::END_DATE {
                    return Err(SqlError::datetime_out_of_range("date"));
                }
                Some(Datum::Date(v + 1))
            }
            _ => None,
        })
    }

    /// The place beside a value, in the one form that it has.
    fn beside(self, value: Datum, is_after: bool) -> Result<Cut> {
        if is_after && let Some(next) = self.next(&value)? {
            return Ok(Cut::Beside { value: next, is_after: false });
        }
        Ok(Cut::Beside { value, is_after })
    }

    /// The range between two bounds; `None` is no bound.
    fn span(self, lower: Option<(Datum, bool)>, upper: Option<(Datum, bool)>) -> Result<Option<Span>> {
        if let (Some((low, is_low_in)), Some((high, is_high_in))) = (&lower, &upper) {
            if low > high {
                let message = "range lower bound must be less than or equal to range upper bound";
                return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
            }
            if low == high && !(*is_low_in && *is_high_in) {
                return Ok(None);
            }
        }
        let lower = lower.map_or(Ok(Cut::Start), |(value, is_in)| self.beside(value, !is_in))?;
        let upper = upper.map_or(Ok(Cut::End), |(value, is_in)| self.beside(value, is_in))?;
        Ok(Span::between(lower, upper))
    }

    /// A range as a value.
    fn range(self, span: Option<Span>) -> Datum {
        match span {
            None => self.range_type().value([&[EMPTY], self.hidden(&[]).as_slice()].concat()),
            Some(span) => self.range_type().value(self.bytes(&[span])),
        }
    }

    /// A multirange of spans that ascend and do not touch.
    fn multirange(self, spans: &[Span]) -> Datum {
        assert!(spans.windows(2).all(|pair| pair[0].upper < pair[1].lower), "spans of a multirange touch");
        self.multirange_type().value(self.bytes(spans))
    }

    fn bytes(self, spans: &[Span]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for span in spans {
            bytes.push(SPAN);
            span.lower.push(&mut bytes);
            span.upper.push(&mut bytes);
        }
        bytes.extend(self.hidden(spans));
        bytes
    }

    /// The digits behind the points of numbers, which comparisons leave out: `[1.0,2)` equals `[1,2)`. A user's range whose bounds
    /// lose something in a key has them here once more, as rows store them.
    fn hidden(self, spans: &[Span]) -> Vec<u8> {
        if !self.range_type().has_hidden {
            return Vec::new();
        }
        let mut hidden = Vec::new();
        for cut in spans.iter().flat_map(|span| [&span.lower, &span.upper]) {
            match (self, cut) {
                (Element::Of(_), Cut::Beside { value, .. }) => {
                    let mut stored = Vec::new();
                    encode_values(std::slice::from_ref(value), &mut stored);
                    hidden.extend((stored.len() as u32).to_be_bytes());
                    hidden.extend(stored);
                }
                (_, Cut::Beside { value: Datum::Numeric(value), .. }) => {
                    hidden.extend(value.scale().to_be_bytes())
                }
                _ => {}
            }
        }
        hidden.extend((hidden.len() as u32).to_be_bytes());
        hidden
    }
}

impl Cut {
    fn push(&self, bytes: &mut Vec<u8>) {
        match self {
            Cut::Start => bytes.push(START),
            Cut::End => bytes.push(END),
            Cut::Beside { value, is_after } => {
                bytes.push(BESIDE);
                let mut key = KeyBuilder::new();
                push_key(value, Direction::Ascending, Nulls::Last, &mut key);
                bytes.extend(key.as_bytes());
                bytes.push(u8::from(*is_after));
            }
        }
    }

    /// Reads a place and leaves what is behind it.
    fn read(rest: &mut &[u8], element: &DataType) -> Option<Cut> {
        let (first, behind) = rest.split_first()?;
        *rest = behind;
        Some(match *first {
            START => Cut::Start,
            END => Cut::End,
            _ => {
                let mut key = KeyReader::new(rest);
                let value = read_key(&mut key, element, Direction::Ascending).ok()?;
                let (is_after, behind) = key.rest().split_first()?;
                *rest = behind;
                Cut::Beside { value, is_after: *is_after != 0 }
            }
        })
    }
}

impl Span {
    fn between(lower: Cut, upper: Cut) -> Option<Span> {
        (lower < upper).then_some(Span { lower, upper })
    }
}

/// The parts of a value, from its bytes.
fn spans_of(element: Element, bytes: &[u8]) -> Spans {
    let (mut rest, mut hidden) =
        if element.range_type().has_hidden { split_hidden(bytes) } else { (bytes, &[][..]) };
    let data_type = element.data_type();
    let mut scales = hidden.chunks_exact(4);
    let mut cut = |rest: &mut &[u8]| {
        meridian_budget::tick(64);
        let cut = Cut::read(rest, &data_type).expect("a stored range has the form that it was written in");
        match cut {
            Cut::Beside { value, is_after } if matches!(element, Element::Of(_)) => {
                // A range that comes from a key has nothing hidden.
                let stored = text::take(&mut hidden)
                    .map(|bytes| decode_values(bytes, std::slice::from_ref(&data_type)));
                let exact =
                    stored.and_then(|values| values.expect("a bound is stored as rows store it").pop());
                Cut::Beside { value: exact.unwrap_or(value), is_after }
            }
            Cut::Beside { value: Datum::Numeric(value), is_after } => {
                let scale = scales.next().map(|s| u32::from_be_bytes(s.try_into().expect("four bytes")));
                let value = scale.map_or(value.clone(), |scale| value.round(scale as i32));
                Cut::Beside { value: Datum::Numeric(value), is_after }
            }
            other => other,
        }
    };
    let mut spans = Vec::new();
    while let Some((&SPAN, behind)) = rest.split_first() {
        rest = behind;
        let lower = cut(&mut rest);
        spans.push(Span { lower, upper: cut(&mut rest) });
    }
    spans
}

/// A value's parts.
fn spans(datum: &Datum) -> (Element, Spans) {
    let value = expect_plain(datum);
    let element = Element::of(value.0.of);
    (element, spans_of(element, value.bytes()))
}

macro_rules! range_types {
    ($($element:ident $align:literal
        $range:ident $range_name:literal $range_oid:literal $range_array:literal
        $multi:ident $multi_name:literal $multi_oid:literal $multi_array:literal;)+) => {
        $(
            pub(crate) static $range: PlainType = PlainType {
                info: TypeInfo {
                    oid: $range_oid,
                    array_oid: $range_array,
                    name: $range_name,
                    array_name: concat!("_", $range_name),
                    sql_name: $range_name,
                    len: -1,
                    by_value: false,
                    align: $align,
                    storage: 'x',
                    category: TypeCategory::Range,
                    preferred: false,
                },
                default_modifier: -1,
                has_hidden: matches!(Element::$element, Element::Numeric),
                read: |ctx, literal| text::read_range(ctx, literal, Element::$element),
                write: |ctx, value| text::write_range(ctx, value, Element::$element),
                receive: |wire| text::receive_range(wire, Element::$element),
                send: |value| text::send_range(value, Element::$element),
                fit: keep,
                family: None,
                suffix: super::in_parentheses,
            };

            pub(crate) static $multi: PlainType = PlainType {
                info: TypeInfo {
                    oid: $multi_oid,
                    array_oid: $multi_array,
                    name: $multi_name,
                    array_name: concat!("_", $multi_name),
                    sql_name: $multi_name,
                    len: -1,
                    by_value: false,
                    align: $align,
                    storage: 'x',
                    category: TypeCategory::Range,
                    preferred: false,
                },
                default_modifier: -1,
                has_hidden: matches!(Element::$element, Element::Numeric),
                read: |ctx, literal| text::read_multirange(ctx, literal, Element::$element),
                write: |ctx, value| text::write_multirange(ctx, value, Element::$element),
                receive: |wire| text::receive_multirange(wire, Element::$element),
                send: |value| text::send_multirange(value, Element::$element),
                fit: keep,
                family: None,
                suffix: super::in_parentheses,
            };
        )+

        /// All of them.
        pub(super) const TYPES: &[&PlainType] = &[$(&$range, &$multi,)+];

        impl Element {
            /// What a range or a multirange is of.
            fn of(ty: &PlainType) -> Element {
                if let Some(family) = ty.family {
                    return Element::Of(family);
                }
                match ty.info.oid {
                    $($range_oid | $multi_oid => Element::$element,)+
                    _ => panic!("{} is no range", ty.info.name),
                }
            }

            fn range_type(self) -> &'static PlainType {
                match self {
                    $(Element::$element => &$range,)+
                    Element::Of(family) => &family.types()[0],
                }
            }

            fn multirange_type(self) -> &'static PlainType {
                match self {
                    $(Element::$element => &$multi,)+
                    Element::Of(family) => &family.types()[1],
                }
            }
        }

        pub(super) const CASTS: &[Cast] = &[$(
            Cast { from: Ty::Plain(&$range), to: Ty::Plain(&$multi), context: Explicit, eval: |_, value, _| Ok(many(value)) },
        )+];
    };
}

range_types! {
    Int4 'i' INT4RANGE "int4range" 3904 3905 INT4MULTIRANGE "int4multirange" 4451 6150;
    Numeric 'i' NUMRANGE "numrange" 3906 3907 NUMMULTIRANGE "nummultirange" 4532 6151;
    Timestamp 'd' TSRANGE "tsrange" 3908 3909 TSMULTIRANGE "tsmultirange" 4533 6152;
    TimestampTz 'd' TSTZRANGE "tstzrange" 3910 3911 TSTZMULTIRANGE "tstzmultirange" 4534 6153;
    Date 'i' DATERANGE "daterange" 3912 3913 DATEMULTIRANGE "datemultirange" 4535 6155;
    Int8 'd' INT8RANGE "int8range" 3926 3927 INT8MULTIRANGE "int8multirange" 4536 6157;
}

/// The cast of a user's range to its multirange; `None` for other types.
pub(super) fn user_cast(from: &DataType, to: &DataType) -> Option<&'static Cast> {
    static WIDENING: Cast =
        Cast { from: Ty::Any, to: Ty::Any, context: Explicit, eval: |_, value, _| Ok(many(value)) };
    family::widens(from, to).then_some(&WIDENING)
}

/// A range as a multirange.
fn many(range: &Datum) -> Datum {
    let (element, spans) = spans(range);
    element.multirange(&spans)
}

/// Whether a type is a range, and the multirange of the same values; `None` for other types.
pub fn multirange_of(ty: &DataType) -> Option<DataType> {
    let DataType::Plain(t) = ty else { return None };
    (t.info().category == TypeCategory::Range)
        .then(|| DataType::Plain(Element::of(t.of).multirange_type().plain()))
}

/// The range that a multirange consists of; `None` for other types.
pub fn range_in(ty: &DataType) -> Option<DataType> {
    let DataType::Plain(t) = ty else { return None };
    let is_multirange = multirange_of(ty).is_some_and(|many| many == *ty);
    is_multirange.then(|| DataType::Plain(Element::of(t.of).range_type().plain()))
}

/// What a range or a multirange is of; `None` for other types.
pub fn element_of(ty: &DataType) -> Option<DataType> {
    let DataType::Plain(t) = ty else { return None };
    (t.info().category == TypeCategory::Range).then(|| Element::of(t.of).data_type())
}

/// The least and the greatest value beside the ends of a range or multirange, where it has ends; `None` where it is empty.
pub(crate) fn bounds(range: &Datum) -> Option<(Option<Datum>, Option<Datum>)> {
    let hull = sets::hull(&spans(range).1)?;
    let value = |cut: Cut| match cut {
        Cut::Beside { value, .. } => Some(value),
        Cut::Start | Cut::End => None,
    };
    Some((value(hull.lower), value(hull.upper)))
}

/// The spans of a range or a multirange, each with PostgreSQL's flags and its two bounds.
pub(crate) fn flagged_bounds(range: &Datum) -> Vec<(u8, [Option<Datum>; 2])> {
    // The flags of an upper bound are twice those of a lower one.
    let bound = |cut: Cut, is_upper: bool| match cut {
        Cut::Beside { value, is_after } => (if is_after == is_upper { 2u8 } else { 0 }, Some(value)),
        Cut::Start | Cut::End => (8, None),
    };
    let flagged = |span: Span| {
        let (lower, upper) = (bound(span.lower, false), bound(span.upper, true));
        (lower.0 | upper.0 << 1, [lower.1, upper.1])
    };
    spans(range).1.into_iter().map(flagged).collect()
}

/// The ranges of a multirange, for `unnest`.
pub fn ranges_of(multirange: &Datum) -> Vec<Datum> {
    let (element, spans) = spans(multirange);
    spans.into_iter().map(|span| element.range(Some(span))).collect()
}
