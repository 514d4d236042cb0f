//! Order, equality and hashing of values.
//!
//! One total order serves `ORDER BY`, indexes and grouping: NaN equals itself and is above every number, `-0` equals
//! `0`, text is by bytes (the "C" collation), `character(n)` ignores trailing blanks, and NULL is above all. Values of
//! different representations have no order: the planner casts both sides first, and a comparison without that cast
//! panics, which fails its statement instead of giving a wrong answer.
//!
//! Invariant: `a == b` implies equal hashes, so `1.0` and `1.00` group together.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use crate::array::{ArrayValue, Dimension};
use crate::datum::Datum;

/// Floats in PostgreSQL's order.
pub fn compare_f64(a: f64, b: f64) -> Ordering {
    match a.partial_cmp(&b) {
        Some(o) => o,
        None => a.is_nan().cmp(&b.is_nan()),
    }
}

/// Strings without their trailing blanks, as `character(n)` compares.
#[inline]
pub fn trim_blanks(s: &str) -> &str {
    &s[..unpadded(s.as_bytes()).len()]
}

/// The same of bytes.
#[inline]
pub(crate) fn unpadded(mut bytes: &[u8]) -> &[u8] {
    while let Some((rest, b"        ")) = bytes.split_last_chunk() {
        bytes = rest;
    }
    while let [rest @ .., b' '] = bytes {
        bytes = rest;
    }
    bytes
}

/// Appends so many blanks.
#[inline]
pub(crate) fn pad(s: &mut String, mut blanks: usize) {
    meridian_budget::reserve(blanks);
    const BLANKS: &str = "                                                                ";
    while blanks > 0 {
        let some = blanks.min(BLANKS.len());
        s.push_str(&BLANKS[..some]);
        blanks -= some;
    }
}

impl Datum {
    /// The three-valued comparison: `None` when either side is NULL.
    pub fn sql_cmp(&self, other: &Datum) -> Option<Ordering> {
        if self.is_null() || other.is_null() { None } else { Some(self.cmp(other)) }
    }

    pub(crate) fn rank(&self) -> u8 {
        match self {
            Datum::Bool(_) => 0,
            Datum::Int(_) => 1,
            Datum::Float4(_) => 2,
            Datum::Float8(_) => 3,
            Datum::Numeric(_) => 4,
            Datum::Text(_) => 5,
            Datum::Char(_) => 6,
            Datum::Bytea(_) => 7,
            Datum::Date(_) => 8,
            Datum::Time(_) => 9,
            Datum::Timestamp(_) => 10,
            Datum::TimestampTz(_) => 11,
            Datum::Interval(_) => 12,
            Datum::Uuid(_) => 13,
            Datum::Array(_) => 14,
            Datum::Record(_) => 15,
            Datum::Enum(_) => 16,
            Datum::Jsonb(_) => 17,
            Datum::Plain(_) => 18,
            Datum::Null => u8::MAX,
        }
    }
}

impl Ord for Datum {
    fn cmp(&self, other: &Datum) -> Ordering {
        match (self, other) {
            (Datum::Int(a), Datum::Int(b)) => a.cmp(b),
            (Datum::Text(a), Datum::Text(b)) => a.as_bytes().cmp(b.as_bytes()),
            (Datum::Bool(a), Datum::Bool(b)) => a.cmp(b),
            (Datum::Float4(a), Datum::Float4(b)) => compare_f64(f64::from(*a), f64::from(*b)),
            (Datum::Float8(a), Datum::Float8(b)) => compare_f64(*a, *b),
            (Datum::Numeric(a), Datum::Numeric(b)) => a.cmp(b),
            (Datum::Char(a), Datum::Char(b)) => trim_blanks(a).as_bytes().cmp(trim_blanks(b).as_bytes()),
            (Datum::Bytea(a), Datum::Bytea(b)) => a.cmp(b),
            (Datum::Date(a), Datum::Date(b)) => a.cmp(b),
            (Datum::Time(a), Datum::Time(b))
            | (Datum::Timestamp(a), Datum::Timestamp(b))
            | (Datum::TimestampTz(a), Datum::TimestampTz(b)) => a.cmp(b),
            (Datum::Interval(a), Datum::Interval(b)) => a.cmp(b),
            (Datum::Uuid(a), Datum::Uuid(b)) => a.cmp(b),
            (Datum::Array(a), Datum::Array(b)) => a.cmp(b),
            (Datum::Record(a), Datum::Record(b)) => compare_fields(a, b),
            (Datum::Enum(a), Datum::Enum(b)) => a.cmp(b),
            (Datum::Jsonb(a), Datum::Jsonb(b)) => a.cmp(b),
            (Datum::Plain(a), Datum::Plain(b)) => a.cmp(b),
            (Datum::Null, _) | (_, Datum::Null) => self.is_null().cmp(&other.is_null()),
            _ => incomparable(self, other),
        }
    }
}

#[cold]
fn incomparable(a: &Datum, b: &Datum) -> ! {
    // The message goes to the log, so it names types and no values.
    let (a, b) = (a.representation(), b.representation());
    panic!("a value of type {a} is compared with one of type {b} without a cast")
}

/// The planner does not know the types of an anonymous row's fields, so rows that differ in them are the statement's
/// mistake. `Ord` has no errors: this one unwinds, without the panic hook, to where the statement's panics are caught.
fn compare_fields(a: &crate::RecordValue, b: &crate::RecordValue) -> Ordering {
    for (at, (x, y)) in a.iter().zip(b.iter()).enumerate() {
        if are_dissimilar(x, y) {
            let [x, y] = [a, b].map(|row| {
                let own = row.typed(&crate::DataType::Record).nth(at);
                own.map(|(_, ty)| ty.without_modifier().to_string()).unwrap_or_default()
            });
            mismatch(format!(
                "cannot compare dissimilar column types {x} and {y} at record column {}",
                at + 1
            ));
        }
        match x.cmp(y) {
            Ordering::Equal => {}
            order => return order,
        }
    }
    if a.len() != b.len() {
        mismatch("cannot compare record types with different numbers of columns".to_owned());
    }
    Ordering::Equal
}

/// `true` for values of different representations, and for arrays of such values.
fn are_dissimilar(a: &Datum, b: &Datum) -> bool {
    match (a, b) {
        (Datum::Null, _) | (_, Datum::Null) => false,
        (Datum::Array(a), Datum::Array(b)) => {
            let mut pairs = a.elements().iter().zip(b.elements());
            pairs.find(|(x, y)| !x.is_null() && !y.is_null()).is_some_and(|(x, y)| are_dissimilar(x, y))
        }
        _ => a.rank() != b.rank(),
    }
}

#[cold]
fn mismatch(message: String) -> ! {
    std::panic::resume_unwind(Box::new(crate::SqlError::new(crate::SqlState::DATATYPE_MISMATCH, message)))
}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Datum) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Datum {
    /// Equality of grouping and `IS NOT DISTINCT FROM`: NULL equals NULL.
    fn eq(&self, other: &Datum) -> bool {
        match (self, other) {
            (Datum::Int(a), Datum::Int(b)) => a == b,
            (Datum::Text(a), Datum::Text(b)) => a == b,
            (Datum::Array(a), Datum::Array(b)) => **a == **b,
            _ => self.cmp(other) == Ordering::Equal,
        }
    }
}

impl Eq for Datum {}

/// The bits that equal floats share.
fn float_bits(v: f64) -> u64 {
    if v.is_nan() {
        f64::NAN.to_bits()
    } else if v == 0.0 {
        0
    } else {
        v.to_bits()
    }
}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u8(self.rank());
        match self {
            Datum::Null => {}
            Datum::Bool(v) => state.write_u8(u8::from(*v)),
            Datum::Int(v) => state.write_i64(*v),
            Datum::Float4(v) => state.write_u64(float_bits(f64::from(*v))),
            Datum::Float8(v) => state.write_u64(float_bits(*v)),
            Datum::Numeric(v) => v.hash(state),
            Datum::Text(v) => v.hash(state),
            Datum::Char(v) => trim_blanks(v).hash(state),
            Datum::Bytea(v) => v.hash(state),
            Datum::Date(v) => state.write_i32(*v),
            Datum::Time(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => state.write_i64(*v),
            Datum::Interval(v) => v.hash(state),
            Datum::Uuid(v) => v.hash(state),
            Datum::Array(v) => v.hash(state),
            Datum::Record(v) => v.hash(state),
            Datum::Enum(v) => v.hash(state),
            Datum::Jsonb(v) => v.hash(state),
            Datum::Plain(v) => v.hash(state),
        }
    }
}

impl Ord for ArrayValue {
    /// The order of keys: elements first, then their number, then each dimension's length and lower bound.
    fn cmp(&self, other: &ArrayValue) -> Ordering {
        self.elements().cmp(other.elements()).then_with(|| {
            let (a, b) = (self.dimensions(), other.dimensions());
            a.len().cmp(&b.len()).then_with(|| compare_shapes(a, b))
        })
    }
}

/// PostgreSQL compares all lengths before any lower bound, but stored keys alternate between them. Sorts and indexes
/// must agree, so two shapes that these rules order differently fail the statement, as [`compare_fields`] does.
fn compare_shapes(a: &[Dimension], b: &[Dimension]) -> Ordering {
    let order = a.cmp(b);
    if a.iter().map(|d| d.len).cmp(b.iter().map(|d| d.len)).then(order) != order {
        let what = "the order of arrays with equal elements whose lengths and lower bounds both differ";
        std::panic::resume_unwind(Box::new(crate::SqlError::unsupported(what)));
    }
    order
}

impl Datum {
    /// `true` if the value holds an array whose order may be refused. Of two such shapes, one has a lower bound other
    /// than 1 before its last two dimensions.
    pub fn may_lack_order(&self) -> bool {
        match self {
            Datum::Array(array) => {
                array.dimensions().iter().rev().skip(2).any(|d| d.lower != 1)
                    || array.elements().iter().any(Datum::may_lack_order)
            }
            Datum::Record(fields) => fields.iter().any(Datum::may_lack_order),
            _ => false,
        }
    }
}

impl PartialOrd for ArrayValue {
    fn partial_cmp(&self, other: &ArrayValue) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ArrayValue {
    fn eq(&self, other: &ArrayValue) -> bool {
        self.elements().cmp(other.elements()).is_eq() && self.dimensions() == other.dimensions()
    }
}

impl Eq for ArrayValue {}

impl Hash for ArrayValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.elements().hash(state);
        self.dimensions().hash(state);
    }
}
